//! The nodes, clients and bounds of a model.

use quorate_checker::bounds::Bound;
use quorate_machine::Quorums;
use quorate_protocols::commit::paxos_commit::{PaxosCommit, Phase, Timeouts, Timer};
use quorate_protocols::commit::two_phase_commit::VOTING_MAX;

use super::Model;
use super::abstraction::refinement;
use crate::commit::two_phase_commit::script::Script;
use crate::commit::two_phase_commit::{History, TINY_VOTING_MAX, with_clients};
use crate::common::prelude::*;

/// The roles of the nodes, and the bounds of a model. The participants are the first nodes. They
/// are followed by the coordinator and the acceptors, if those are separate nodes.
#[derive(Clone, Copy)]
pub(super) struct Cluster {
    pub(super) participants: usize,
    pub(super) coordinator: Coordinator,
    pub(super) acceptors: Acceptors,
    /// The highest round number that a ballot may have.
    pub(super) rounds: u64,
    pub(super) crashes: u32,
    /// The sizes of the phase 1 and phase 2 quorums. `None` means majorities.
    pub(super) quorums: Option<(usize, usize)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Coordinator {
    /// A node without another role.
    Apart,
    /// Any of the first participants may coordinate. The field says how many.
    Among(usize),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Acceptors {
    /// The given number of nodes, which have no other role.
    Apart(usize),
    /// The given number of nodes, counted from n0, whatever their other roles are.
    First(usize),
}

/// Two participants, one of which coordinates, and a third node. All three nodes are acceptors.
pub(super) const PAIR: Cluster = Cluster {
    participants: 2,
    coordinator: Coordinator::Among(1),
    acceptors: Acceptors::First(3),
    rounds: 1,
    crashes: 0,
    quorums: None,
};

/// Three participants, one of which coordinates. All three nodes are acceptors.
pub(super) const ALL: Cluster = Cluster {
    participants: 3,
    ..PAIR
};

/// Two participants and a coordinator. All three nodes are acceptors.
pub(super) const THREE: Cluster = Cluster {
    coordinator: Coordinator::Apart,
    ..PAIR
};

/// Two participants, one of which coordinates, and three acceptors.
pub(super) const FIVE: Cluster = Cluster {
    acceptors: Acceptors::Apart(3),
    ..PAIR
};

/// A participant, a coordinator, and three acceptors.
pub(super) const LONE: Cluster = Cluster {
    participants: 1,
    coordinator: Coordinator::Apart,
    ..FIVE
};

/// Two participants, one of which coordinates, and one acceptor.
pub(super) const DUO: Cluster = Cluster {
    acceptors: Acceptors::Apart(1),
    ..FIVE
};

/// A participant, a coordinator, and one acceptor.
pub(super) const TRIO: Cluster = Cluster {
    acceptors: Acceptors::Apart(1),
    ..LONE
};

/// A participant, a coordinator, and two acceptors.
pub(super) const TWO_ACCEPTORS: Cluster = Cluster {
    acceptors: Acceptors::Apart(2),
    ..LONE
};

/// A participant, a coordinator, and two acceptors. Phase 1 needs one acceptor, and phase 2 needs
/// both.
pub(super) const FLEXIBLE: Cluster = TWO_ACCEPTORS.with_quorums(1, 2);

/// Two participants, a coordinator, and one acceptor.
pub(super) const QUARTET: Cluster = Cluster {
    participants: 2,
    ..TRIO
};

impl Cluster {
    pub(super) const fn with_crashes(self, crashes: u32) -> Self {
        Self { crashes, ..self }
    }

    pub(super) const fn with_rounds(self, rounds: u64) -> Self {
        Self { rounds, ..self }
    }

    /// Lets any participant begin a transaction.
    pub(super) const fn open(self) -> Self {
        Self {
            coordinator: Coordinator::Among(self.participants),
            ..self
        }
    }

    /// Sets the sizes of the phase 1 and phase 2 quorums.
    pub(super) const fn with_quorums(self, promise: usize, choose: usize) -> Self {
        Self {
            quorums: Some((promise, choose)),
            ..self
        }
    }

    /// The number of nodes that may lead.
    fn leaders(self) -> usize {
        match self.coordinator {
            Coordinator::Apart => self.participants + 1,
            Coordinator::Among(_) => self.participants,
        }
    }

    pub(super) fn all(self) -> NodeSet {
        match self.acceptors {
            Acceptors::Apart(count) => NodeSet::first(self.leaders() + count),
            Acceptors::First(count) => NodeSet::first(self.leaders().max(count)),
        }
    }

    pub(super) fn acceptors(self) -> NodeSet {
        match self.acceptors {
            Acceptors::Apart(_) => self.all().difference(NodeSet::first(self.leaders())),
            Acceptors::First(count) => NodeSet::first(count),
        }
    }

    pub(super) fn contacts(self) -> NodeSet {
        let participants = NodeSet::first(self.participants);
        match self.coordinator {
            Coordinator::Apart => NodeSet::first(self.leaders()).difference(participants),
            Coordinator::Among(count) => NodeSet::first(count),
        }
    }

    /// The number of acceptors that may fail without blocking either phase.
    pub(super) fn tolerated(self) -> usize {
        let acceptors = self.acceptors();
        acceptors.len()
            - self
                .quorums
                .map_or(acceptors.majority(), |(promise, choose)| {
                    promise.max(choose)
                })
    }

    fn machine(self, me: NodeId) -> PaxosCommit {
        let acceptors = self.acceptors();
        let majority = acceptors.majority();
        let (promise, choose) = self.quorums.unwrap_or((majority, majority));
        PaxosCommit {
            me,
            members: self.all(),
            // Unchecked, because some models have quorums that are too small.
            acceptors: Quorums::unchecked(acceptors, promise, choose),
            voting_max: VOTING_MAX,
            timeouts: Timeouts::DEFAULT,
        }
    }

    /// A model with the nodes and clients of this cluster, and no property but refinement yet.
    pub(super) fn model(
        self,
        name: &str,
        clients: &[Script],
        make: Make<'_, PaxosCommit>,
    ) -> Model {
        let machines = self
            .all()
            .iter()
            .map(|me| make(self.machine(me)).within(LastRound(self.rounds)));
        let model = ClusterModel::new(name, machines.collect(), History::default())
            .state_view(crate::commit::state_view::of_paxos_commit)
            .contacts(self.contacts())
            .crashes(self.all(), self.crashes)
            .random_settings(|rng, node| node.voting_max = rng.any_of(TINY_VOTING_MAX))
            .refines(refinement());
        with_clients(model, self.participants, clients)
    }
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
