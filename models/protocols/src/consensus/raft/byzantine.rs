//! Raft assumes that members fail only by stopping (paper, §2). This model shows what happens
//! without that assumption.

use quorate_checker::model::Byzantine;
use quorate_papers_models::raft_paper::properties::ELECTION_SAFETY;
use quorate_protocols::consensus::raft::Message;

use super::Member;
use super::bounds::one_term;
use super::model::model;
use crate::common::prelude::*;

/// A Byzantine member that grants its vote to every candidate that asks.
struct VotesForAll;

impl Byzantine<Member> for VotesForAll {
    fn forge(
        &self,
        _: NodeId,
        seen: &mut dyn Iterator<Item = Envelope<'_, Message>>,
    ) -> Vec<(NodeId, Message)> {
        let votes = seen.filter_map(|request| {
            let Message::RequestVote { term, .. } = *request.message else {
                return None;
            };
            Some((request.from, Message::Vote { term }))
        });
        votes.collect()
    }
}

pub(super) fn add(suite: &mut Suite) {
    suite
        .table(model)
        .bug(
            "byzantine-voter",
            "one of three members is Byzantine, and votes for every candidate",
        )
        .breaks(ELECTION_SAFETY, one_term(3))
        .with(|model| {
            model
                .byzantine(NodeId(2).into(), VotesForAll)
                .outside_specification("a voter lies")
        })
        .long();
}
