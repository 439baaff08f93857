//! Raft assumes that members fail only by stopping (paper, §2). This model shows what happens
//! without that assumption.

use quorate_checker::check::Check;
use quorate_checker::model::Byzantine;
use quorate_checker::state::Envelope;
use quorate_checker::variant::Variant;
use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::Message;

use super::properties::ELECTION_SAFETY;
use super::{Member, Model, ONE_TERM, model};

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

pub(super) fn bugs() -> Vec<Check> {
    vec![Check::violates(ELECTION_SAFETY, || {
        let model: Model = model("byzantine-voter", ONE_TERM, &[], &Variant::correct);
        model
            .byzantine(NodeId(2).into(), VotesForAll)
            .outside_specification("a voter lies")
            .describe("one of three members is Byzantine, and votes for every candidate")
    })]
}
