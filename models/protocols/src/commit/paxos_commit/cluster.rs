//! The roles of the nodes, and the bound on ballots.
//!
//! The participants are the first nodes. Unless a row says otherwise, n0 coordinates, and every
//! node is an acceptor.

use quorate_checker::bounds::Bound;
use quorate_machine::Quorums;
use quorate_protocols::commit::paxos_commit::{PaxosCommit, Phase, Timeouts, Timer};
use quorate_protocols::commit::two_phase_commit::VOTING_MAX;
use quorate_protocols::commit::two_phase_commit::client::Request;

use super::refinement;
use crate::commit::two_phase_commit::atomic_commit::{
    TINY_VOTING_MAX, any_call, calls_on_one_key, participants,
};
use crate::commit::two_phase_commit::history::History;
use crate::common::prelude::*;

pub(super) type Model = ClusterModel<Variant<PaxosCommit>, History>;
pub(super) type Member = NodeState<Variant<PaxosCommit>>;
pub(super) type CommitBounds = Bounds<PaxosCommit, Request, Limits>;

#[derive(Clone, Debug)]
pub(super) struct Limits {
    /// The nodes that clients call.
    pub(super) coordinators: NodeSet,
    /// The highest round number that a ballot may have.
    pub(super) last_round: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            coordinators: NodeSet::first(1),
            last_round: 1,
        }
    }
}

fn machine(me: NodeId, members: NodeSet) -> PaxosCommit {
    PaxosCommit {
        me,
        members,
        acceptors: Quorums::majority(members).expect("there are nodes"),
        voting_max: VOTING_MAX,
        timeouts: Timeouts::DEFAULT,
    }
}

/// The acceptors of a row, and their quorums.
pub(super) fn acceptors(bounds: &CommitBounds) -> Quorums {
    bounds
        .configured(machine(NodeId(0), bounds.all()))
        .acceptors
}

/// A model with the nodes and the clients of a row, and no property but refinement.
pub(super) fn model(bounds: &CommitBounds) -> Model {
    let (all, participants) = (bounds.all(), participants(bounds));
    let Limits {
        coordinators,
        last_round,
    } = bounds.limits;
    let calls = numbered(machine(NodeId(0), all));
    let bounded = |me| {
        bounds
            .variant(machine(me, all))
            .within(LastRound(last_round))
    };
    bounds
        .model(History::default(), bounded, calls)
        .state_view(crate::commit::state_view::of_paxos_commit)
        .contacts(coordinators)
        .random_calls(move |draw| any_call(draw, participants))
        .playground_calls(move |id| calls_on_one_key(id, participants))
        .random_settings(|rng, node| node.voting_max = rng.any_of(TINY_VOTING_MAX))
        .refines(refinement())
}

/// The highest round number that a ballot may have. Only a timer begins a ballot, so bounding the
/// timers is enough.
#[derive(Debug)]
struct LastRound(u64);

impl Bound<PaxosCommit> for LastRound {
    fn describe(&self) -> String {
        format!("no ballot begins after round {}", self.0)
    }

    fn is_beyond(&self, state: &State<PaxosCommit>, timer: &Timer) -> bool {
        let Timer::Lead(transaction) = timer else {
            return false;
        };
        let next = match state.volatile.leading.get(transaction) {
            None => 1,
            Some(leading) => match leading.phase {
                Phase::Overtaken { round } => round.saturating_add(1),
                Phase::One { .. } | Phase::Two { .. } => leading.ballot.round().max(1),
            },
        };
        self.0 < next
    }
}
