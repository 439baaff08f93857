//! Pre-votes (thesis §4.2.3, §9.6): a member that has lost contact with the leader must not depose
//! it while a majority still follows that leader.
//!
//! Each model begins once node 0 leads and node 1 follows it. From then on the election timers of
//! these two nodes do not fire, because they receive each other's messages in time. Node 2 may be
//! partitioned, crash, restart or be removed, and its election timer may fire at any time.

use quorate_checker::check::Check;
use quorate_checker::model::kind;
use quorate_checker::prefix::{N0, N1, PrefixStep, deliver, fire, pattern};
use quorate_checker::scope::of_nodes;
use quorate_checker::state::NodeState;
use quorate_checker::variant::{Make, Variant};
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::raft::{
    Elections, MemberChange, MemberChanges, Message, Raft, Role, Timer,
};

use super::bugs::Bug;
use super::members::changing;
use super::properties::{NOT_DEPOSED, is_leader};
use super::{
    Candidates, Cluster, INDIRECTLY, Member, Model, NO_OPS, OVERWRITTEN, TWO_LEADERS, drop_obsolete,
};
use crate::common::prelude::with;

const CAMPAIGNS: &str = "the isolated member requests votes";

const HEALTHY: Cluster = Cluster {
    terms: 3,
    crashes: 1,
    elections: Elections::PreVote,
    changes: MemberChanges::OneByOne,
    candidates: Candidates::FirstAndLast,
    ..NO_OPS
};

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

fn healthy(name: &str, cluster: Cluster, changes: &[MemberChange], make: Make<'_, Raft>) -> Model {
    let election = match cluster.elections {
        Elections::PreVote => &ELECTION[..],
        Elections::Direct => &DIRECT_ELECTION,
    };
    changing(name, cluster, &[changes], make)
        .contacts(NodeSet::first(1))
        .without_crashes()
        .crashes(NodeSet::from_iter([NodeId(2)]), cluster.crashes)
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
        .except(TWO_LEADERS)
        .except(OVERWRITTEN)
        .except(INDIRECTLY)
}

/// True if node 0 leads and node 1 is in its term.
fn is_led_by_first(nodes: &[&NodeState<Member>]) -> bool {
    let [Some(leader), Some(follower)] = [0, 1].map(|place| nodes.get(place)?.up()) else {
        return false;
    };
    is_leader(&leader.volatile) && leader.durable.term == follower.durable.term
}

pub(super) fn models() -> Vec<Check> {
    vec![Check::holds(|| {
        let changes = [MemberChange::Remove(NodeId(2))];
        let model = healthy("removed-member", HEALTHY, &changes, &Variant::correct);
        drop_obsolete(model, HEALTHY)
            // The election is over.
            .never(kind!(deliver Message::PreVote))
            .never(kind!(deliver Message::Vote))
            .describe(
                "three members; one leads, one follows, the third is out of reach, crashes once, \
                 and may be removed without learning that",
            )
    })]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(NOT_DEPOSED, || {
            let cluster = Cluster {
                elections: Elections::Direct,
                ..HEALTHY
            };
            healthy("no-pre-vote", cluster, &[], &Variant::correct)
                .compared_with(healthy("", HEALTHY, &[], &Variant::correct))
                .describe(
                    "a member starts a term as soon as its election timer fires, as in the paper",
                )
        }),
        Check::violates(NOT_DEPOSED, || {
            let make = with(Bug::PreVotesForAnyone);
            healthy("pre-votes-for-anyone", HEALTHY, &[], &make)
                .describe("a member that follows a leader would vote for another all the same")
        }),
    ]
}
