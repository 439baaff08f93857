//! The properties of Raft: Figure 3 of the paper, and those of replication, clients and extensions.

use quorate_checker::clocks::{Timed, Timing};
use quorate_checker::ghost::Ghost;
use quorate_checker::model::ClusterModel;
use quorate_checker::property::Property;
use quorate_checker::scope::{observed, of_nodes};
use quorate_checker::state::{NodeState, Observed, Snapshot};
use quorate_machine::{Machine, NodeId, NodeSet};
use quorate_protocols::consensus::raft::{
    Durable, Index, Log, Membership, Position, Role, Volatile,
};

use super::Member;
pub(super) use super::history::{ELECTION_SAFETY, OWN_TERM, STATE_MACHINE_SAFETY};
use super::history::{History, TermLeader};

pub(super) const LEADER_APPEND_ONLY: Property = Property {
    name: "Leader Append-Only",
    meaning: "A leader only appends to its log.",
};
pub(super) const LOG_MATCHING: Property = Property {
    name: "Log Matching",
    meaning: "Two logs that have an entry with the same index and term are equal up to it.",
};
pub(super) const LEADER_COMPLETENESS: Property = Property {
    name: "Leader Completeness",
    meaning: "An entry committed in a term is in the log of every leader of a later term.",
};
pub(super) const SURVIVES: Property = Property {
    name: "committed entries survive",
    meaning: "A majority of disks has every entry that a running node knows to be committed.",
};
pub(super) const MATCH_INDEX: Property = Property {
    name: "match index is sound",
    meaning: "A follower has every entry that the leader of its term believes it to have.",
};
pub(super) const LINEARIZABLE: Property = Property {
    name: "linearizable",
    meaning: "Clients see one store, and each command takes effect once.",
};
pub(super) const A_LEADER_COMMITS: Property = Property {
    name: "a leader commits",
    meaning: "Once faults end, an elected leader commits its whole log, and every running member \
        receives it.",
};
pub(super) const FAIR_RUNS: Property = Property {
    name: "logs converge on every fair run",
    meaning: "Once elections have ended, a leader commits its log at all members.",
    // This holds in whatever order messages arrive and timers fire.
};
pub(super) const STORES: Property = Property {
    name: "stores match the log",
    meaning: "The store of a running node, with its sessions, is the result of the committed \
        entries.",
};
pub(super) const SECOND_MAJORITY: Property = Property {
    name: "no second majority",
    meaning: "Any two nodes that could be elected need majorities that share a member.",
};
pub(super) const TRANSFER_ENDS: Property = Property {
    name: "a transfer ends",
    meaning: "Once faults end, a leader that transfers its leadership completes the transfer or \
        gives it up.",
};
pub(super) const NOT_DEPOSED: Property = Property {
    name: "a healthy leader is not deposed",
    meaning: "One node that misses the leader cannot depose it while a majority still hears from \
        it.",
};
pub(super) const LEASE_EXCLUSIVE: Property = Property {
    name: "no other leader during a lease",
    meaning: "While a leader holds a lease, no other node is elected.",
};

/// A machine that contains a Raft member, so that the properties of this module apply to it.
pub(super) trait HasRaft: Machine<Durable = Durable> {
    /// The volatile state of the Raft member.
    fn raft(volatile: &Self::Volatile) -> &Volatile;

    /// The in-memory log, if the node is a leader that has sent entries which are not on its disk
    /// yet. Otherwise `None`.
    fn unwritten(volatile: &Self::Volatile) -> Option<&Log>;
}

impl HasRaft for Member {
    fn raft(volatile: &Volatile) -> &Volatile {
        volatile
    }

    fn unwritten(_: &Volatile) -> Option<&Log> {
        None
    }
}

impl<M: HasRaft, C: Timing<M>> HasRaft for Timed<M, C> {
    fn raft(timed: &Self::Volatile) -> &Volatile {
        M::raft(&timed.volatile)
    }

    fn unwritten(timed: &Self::Volatile) -> Option<&Log> {
        M::unwritten(&timed.volatile)
    }
}

/// A ghost (the checker's record of a run) that includes the [`History`] of the cluster.
pub(super) trait HasHistory<M: HasRaft>: Ghost<M> + AsRef<History> {}

impl<M: HasRaft, G: Ghost<M> + AsRef<History>> HasHistory<M> for G {}

/// Adds the properties of Figure 3 and of replication. `first` is the set of initial members.
pub(super) fn with_safety<M: HasRaft, G: HasHistory<M>>(
    model: ClusterModel<M, G>,
    first: NodeSet,
) -> ClusterModel<M, G> {
    model
        .always(observed(ELECTION_SAFETY), is_unviolated(ELECTION_SAFETY))
        .always(
            observed(STATE_MACHINE_SAFETY),
            is_unviolated(STATE_MACHINE_SAFETY),
        )
        .always(observed(OWN_TERM), is_unviolated(OWN_TERM))
        .always(of_nodes(LOG_MATCHING), log_matching)
        .always(of_nodes(MATCH_INDEX), match_index_is_sound)
        .always(of_nodes(SURVIVES), move |nodes| survives(nodes, first))
        .always(LEADER_APPEND_ONLY, leader_append_only)
        .always(LEADER_COMPLETENESS, leader_completeness)
}

/// Returns a condition that holds while the history has recorded no violation of `property`.
pub(super) fn is_unviolated<G: AsRef<History>>(
    property: Property,
) -> impl Fn(&Observed<'_, G>) -> bool + use<G> {
    move |seen| !seen.ghost.as_ref().violated.of(property)
}

pub(super) fn is_leader(volatile: &Volatile) -> bool {
    matches!(volatile.role, Role::Leader(_))
}

/// The state of Raft at a running node.
pub(super) struct Running<'a> {
    pub(super) id: NodeId,
    pub(super) durable: &'a Durable,
    pub(super) volatile: &'a Volatile,
}

/// The running nodes, each with its durable state and the volatile state of its Raft member.
pub(super) fn running<'a, M: HasRaft, G: Ghost<M>>(
    snapshot: &Snapshot<'a, M, G>,
) -> impl Iterator<Item = Running<'a>> + use<'a, M, G> {
    let running = snapshot.running();
    running.map(|(id, state)| Running {
        id,
        durable: &state.durable,
        volatile: M::raft(&state.volatile),
    })
}

fn every_pair<T>(items: &[T], is_sound: impl Fn(&T, &T) -> bool) -> bool {
    let mut places = items.iter().enumerate();
    places.all(|(place, one)| items[..place].iter().all(|other| is_sound(one, other)))
}

pub(super) fn two_leaders<M: HasRaft, G: Ghost<M>>(snapshot: &Snapshot<'_, M, G>) -> bool {
    running(snapshot)
        .filter(|node| is_leader(node.volatile))
        .count()
        > 1
}

fn log_matching<M: HasRaft>(nodes: &[&NodeState<M>]) -> bool {
    let logs = nodes.iter().filter_map(|node| Some(&node.durable()?.log));
    every_pair(&logs.collect::<Vec<_>>(), |one, other| {
        are_matching(one, other)
    })
}

fn are_matching(one: &Log, other: &Log) -> bool {
    let last = one.last().index.min(other.last().index);
    let base = one.base().index.max(other.base().index);
    let mut are_equal = one.position(base) == other.position(base);
    // Compare from the front. Once the logs differ, they must not agree on the term of any later
    // index.
    (base.0 + 1..=last.0).map(Index).all(|index| {
        let is_shared = one.position(index) == other.position(index);
        let is_sound = !is_shared || (are_equal && one.get(index) == other.get(index));
        are_equal &= is_shared;
        is_sound
    })
}

fn match_index_is_sound<M: HasRaft>(nodes: &[&NodeState<M>]) -> bool {
    nodes.iter().filter_map(|node| node.up()).all(|state| {
        let Role::Leader(leader) = &M::raft(&state.volatile).role else {
            return true;
        };
        leader.progress.iter().all(|(follower, progress)| {
            let place = usize::try_from(follower.0).ok();
            let Some(durable) = place.and_then(|place| nodes.get(place)?.durable()) else {
                return true;
            };
            // In a later term the follower may follow another leader.
            let position = state.durable.log.position(progress.matching);
            durable.term != state.durable.term
                || progress.matching < state.durable.log.base().index
                || position.is_some_and(|position| has(durable, position))
        })
    })
}

/// True if the disk has the entry, or a snapshot that includes it. Compacted entries are committed,
/// and [`STATE_MACHINE_SAFETY`] checks that they are equal everywhere.
fn has(durable: &Durable, position: Position) -> bool {
    position.index < durable.log.base().index || durable.log.contains(position)
}

fn survives<M: HasRaft>(nodes: &[&NodeState<M>], first: NodeSet) -> bool {
    let disks: Vec<_> = nodes.iter().map(|node| node.durable()).collect();
    let mut running = nodes.iter().filter_map(|node| node.up());
    running.all(|state| {
        is_on_quorum(
            &disks,
            first,
            &state.durable,
            M::raft(&state.volatile).commit,
        )
    })
}

/// True if the entry at index `commit` of the log in `own` is on the `disks` of a quorum of the
/// membership in force at that index. `first` is the initial membership.
pub(super) fn is_on_quorum(
    disks: &[Option<&Durable>],
    first: NodeSet,
    own: &Durable,
    commit: Index,
) -> bool {
    let Some(position) = own.log.position(commit) else {
        return false;
    };
    let holders = (0..)
        .map(NodeId)
        .zip(disks)
        .filter(|(_, durable)| durable.is_some_and(|durable| has(durable, position)));
    let changed = own.log.members_at(commit).or(own.snapshot.members);
    let members = changed.map_or(Membership::of(first), |current| current.membership);
    members.is_quorum(holders.map(|(id, _)| id).collect())
}

fn leader_append_only<M: HasRaft, G: HasHistory<M>>(snapshot: &Snapshot<'_, M, G>) -> bool {
    let mut leaders = snapshot
        .running()
        .filter(|(_, state)| is_leader(M::raft(&state.volatile)));
    leaders.all(|(id, state)| {
        let log = M::unwritten(&state.volatile).unwrap_or(&state.durable.log);
        let is_own = |leader: &&TermLeader| (leader.node, leader.term) == (id, state.durable.term);
        let own = snapshot.ghost.as_ref().leaders.iter().find(is_own);
        own.is_some_and(|TermLeader { last, end, .. }| {
            log.last().index == *end && (last.index < log.base().index || log.contains(*last))
        })
    })
}

fn leader_completeness<M: HasRaft, G: HasHistory<M>>(snapshot: &Snapshot<'_, M, G>) -> bool {
    let mut leaders = running(snapshot).filter(|Running { volatile, .. }| is_leader(volatile));
    leaders.all(|Running { durable, .. }| {
        let mut committed = (1..).map(Index).zip(&snapshot.ghost.as_ref().committed);
        committed.all(|(index, (entry, since))| {
            let term = entry.term;
            durable.term < *since || has(durable, Position { term, index })
        })
    })
}

/// True if a voter leads, and all running members have that leader's term, log and commit index.
/// The log must also be fully committed, and all reads answered. That is not required if the log
/// ends in an earlier term, because the leader cannot commit such entries until it has one of its
/// own term.
pub(super) fn has_converged<'a>(running: impl Iterator<Item = Running<'a>>) -> bool {
    let running: Vec<_> = running.collect();
    running.iter().any(|node| {
        let Running {
            id,
            durable,
            volatile,
        } = node;
        let last = durable.log.last();
        let members = volatile.members.membership;
        let mut followers = running
            .iter()
            .filter(|Running { id, .. }| members.everyone().contains(*id));
        let Role::Leader(leader) = &volatile.role else {
            return false;
        };
        let is_settled =
            !members.is_joint() && !is_transferring(volatile) && members.has_voter(*id);
        let is_done =
            last.term < durable.term || last.index == volatile.commit && leader.reads.is_empty();
        // A follower may have a longer log: entries of a deposed leader stay until new ones replace
        // them.
        let has_log = |follower: &Running<'_>| {
            follower.durable.term == durable.term
                && has(follower.durable, last)
                && volatile.commit <= follower.volatile.commit
        };
        is_settled && is_done && followers.all(has_log)
    })
}

/// Applies [`has_converged`] to the running nodes of a model.
pub(super) fn a_leader_committed<M: HasRaft, G: Ghost<M>>(snapshot: &Snapshot<'_, M, G>) -> bool {
    has_converged(running(snapshot))
}

/// True if more nodes have failed than the membership tolerates: the running nodes are not a quorum
/// for the candidate with the most up-to-date log, or for a committed membership in the most
/// up-to-date log of all. The second case is that of a removed node, which does not campaign.
pub(super) fn lacks_quorum<M: HasRaft, G: Ghost<M>>(snapshot: &Snapshot<'_, M, G>) -> bool {
    let up = snapshot.running().map(|(id, _)| id).collect();
    let is_short = |node: &Running<'_>| !node.volatile.members.membership.is_quorum(up);
    let candidates = running(snapshot).filter(|node| may_campaign(node.id, node.volatile));
    let best_candidate = candidates.max_by_key(|node| node.durable.log.last());
    let best = running(snapshot).max_by_key(|node| node.durable.log.last());
    best_candidate.is_none_or(|node| is_short(&node))
        || best.is_some_and(|node| {
            node.volatile.members.index <= node.volatile.commit && is_short(&node)
        })
}

/// True for a voter, and for a removed node that does not yet know that its removal is committed.
fn may_campaign(id: NodeId, volatile: &Volatile) -> bool {
    let members = volatile.members.membership;
    members.has_voter(id)
        || volatile.commit < volatile.members.index && !members.learners.contains(id)
}

pub(super) fn is_transferring(volatile: &Volatile) -> bool {
    matches!(&volatile.role, Role::Leader(leader) if leader.transfer.is_some())
}

pub(super) fn stores<M: HasRaft, G: HasHistory<M>>(
    snapshot: &Snapshot<'_, M, G>,
    clients_max: u32,
) -> bool {
    let store_at = |index| snapshot.ghost.as_ref().store(index, clients_max);
    running(snapshot)
        .all(|Running { volatile, .. }| store_at(volatile.commit).as_ref() == Some(&volatile.store))
}

/// True if any two nodes that could be elected now, given all logs, have majorities that intersect.
///
/// This condition is stronger than "two leaders never decide independently", so a bug violates it
/// sooner. A node with an outdated log is harmless if no majority of the membership that it knows
/// would vote for it.
pub(super) fn no_second_majority<M: HasRaft>(nodes: &[&NodeState<M>]) -> bool {
    let last = |node: &&NodeState<M>| node.durable().map(|durable| durable.log.last());
    let ends: Vec<_> = nodes
        .iter()
        .map(|node| last(node).unwrap_or_default())
        .collect();
    let candidates = (0..).map(NodeId).zip(nodes).filter_map(|(id, node)| {
        let state = node.up()?;
        let volatile = M::raft(&state.volatile);
        let members = volatile.members.membership;
        let own = state.durable.log.last();
        let voters: NodeSet = (0..)
            .map(NodeId)
            .zip(&ends)
            .filter(|(_, end)| **end <= own)
            .map(|(id, _)| id)
            .collect();
        // With pre-votes even a learner may campaign. It does so after refusing its pre-vote to a
        // voter whose log is behind its own.
        let campaigns = may_campaign(id, volatile) || members.learners.contains(id);
        (campaigns && members.is_quorum(voters)).then_some((members, voters))
    });
    every_pair(&candidates.collect::<Vec<_>>(), |one, other| {
        one.0 == other.0 || intersect(*one, *other)
    })
}

/// True if two candidates cannot win with disjoint quorums. Each candidate is given as its
/// membership and the nodes that would vote for it.
fn intersect(one: (Membership, NodeSet), other: (Membership, NodeSet)) -> bool {
    let voters: Vec<NodeId> = one.1.intersection(one.0.everyone()).iter().collect();
    // Try each way to give some voters to the first candidate, and the rest to the second. Each
    // voter is one bit of `subset`.
    (0..1_u32 << voters.len()).all(|subset| {
        let subset: NodeSet = voters
            .iter()
            .enumerate()
            .filter(|(place, _)| subset & (1 << place) != 0)
            .map(|(_, voter)| *voter)
            .collect();
        !one.0.is_quorum(subset) || !other.0.is_quorum(other.1.difference(subset))
    })
}
