//! Pre-votes (thesis §4.2.3, §9.6): a member that has lost contact with the leader must not depose
//! it while a majority still follows that leader.
//!
//! Each model begins once node 0 leads and node 1 follows it. From then on the election timers of
//! these two nodes do not fire, because they receive each other's messages in time. Node 2 may be
//! partitioned, crash, restart or be removed, and its election timer may fire at any time.

use quorate_checker::prefix::{N0, N1, N2, PrefixStep, deliver, fire, pattern};
use quorate_protocols::consensus::raft::MemberChange::Remove;
use quorate_protocols::consensus::raft::{Elections, Message, Role, Timer};

use super::bounds::{Candidates, RaftBounds, no_ops, pre_votes, terms};
use super::clients::Op::Change;
use super::members::{changing, one_by_one};
use super::model::{drop_obsolete, settings, with_one_leader};
use super::properties::{NOT_DEPOSED, is_leader};
use super::{Member, Model};
use crate::common::prelude::*;

const CAMPAIGNS: &str = "the isolated member requests votes";

/// The steps with which a model begins: node 1 elects node 0, and receives its first entry.
const ELECTION: [PrefixStep<Message, Timer>; 6] = [
    fire(N0, pattern!(Timer::Election)),
    deliver(N0, N1, pattern!(Message::RequestPreVote { .. })),
    deliver(N1, N0, pattern!(Message::PreVote { .. })),
    deliver(N0, N1, pattern!(Message::RequestVote { .. })),
    deliver(N1, N0, pattern!(Message::Vote { .. })),
    deliver(N0, N1, pattern!(Message::AppendEntries { .. })),
];

/// The steps of `ELECTION` for a cluster without pre-votes.
const DIRECT_ELECTION: [PrefixStep<Message, Timer>; 4] =
    [ELECTION[0], ELECTION[3], ELECTION[4], ELECTION[5]];

fn healthy(bounds: &RaftBounds) -> Model {
    let model = changing(bounds);
    let election = match settings(&model).elections {
        Elections::PreVote => &ELECTION[..],
        Elections::Direct => &DIRECT_ELECTION,
    };
    with_one_leader(model)
        .contacts(N0.into())
        .begins_after("n1 elects n0, and receives its first entry", election)
        .always(of_nodes(NOT_DEPOSED), is_led_by_first)
        // The run that checks liveness may keep node 0 or node 1 down, and the leader is not
        // healthy then.
        .only_within_bounds(NOT_DEPOSED)
        .sometimes(CAMPAIGNS, |snapshot| {
            let mut running = snapshot.running();
            running.any(|(_, state)| match state.volatile.role {
                Role::PreCandidate { .. } | Role::Candidate { .. } => true,
                Role::Follower { .. } | Role::Leader(_) => false,
            })
        })
}

/// Node 0 leads, and node 1 is in its term.
fn is_led_by_first(nodes: &[&NodeState<Member>]) -> Result<(), Evidence> {
    let [Some(leader), Some(follower)] = [0, 1].map(|place| nodes.get(place)?.up()) else {
        return Err("The leader n0 or its follower n1 is down."
            .to_owned()
            .into());
    };
    let (term, later) = (leader.durable.term, follower.durable.term);
    require!(
        is_leader(&leader.volatile),
        "n0 has stepped down and is in {term:?}, although n1 still heard from it."
    )?;
    require!(
        term == later,
        "n0 leads {term:?}, but its follower n1 has moved on to {later:?}."
    )
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(healthy);
    let cluster = || {
        nodes(3)
            .crashes_of(N2, 1)
            .limit(terms(3))
            .limit(|limits| limits.candidates = Candidates::FirstAndLast)
            .set(no_ops)
            .set(pre_votes)
            .set(one_by_one)
    };
    table
        .holds("removed-member", cluster().client([Change(Remove(N2))]))
        .about("n0 leads, n1 follows, and n2 may not learn of its removal")
        .with(|model| {
            drop_obsolete(model)
                // The election is over.
                .never(kind!(deliver Message::PreVote))
                .never(kind!(deliver Message::Vote))
        });
    table
        .bug(
            "no-pre-vote",
            "a member starts a term as soon as its election timer fires, as in the paper",
        )
        .changes("election::on_election_timeout")
        .set(|raft| raft.elections = Elections::Direct)
        .breaks(NOT_DEPOSED, cluster());
    table
        .bug(
            "pre-votes-for-anyone",
            "a member that follows a leader would vote for another all the same",
        )
        .changes("pre_vote::on_request_pre_vote")
        .on_message(|node, _, message| {
            if let Message::RequestPreVote { .. } = message
                && let Role::Follower { leader } = &mut node.state.volatile.role
            {
                *leader = None;
            }
        })
        .breaks(NOT_DEPOSED, cluster());
}
