//! The properties of Raft: Figure 3 of the paper, and those of replication, clients and extensions.

use quorate_checker::ghost::Ghost;
use quorate_checker::state::{Node, Snapshot};
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::raft::{
    Durable, Index, Log, Membership, Position, Role, Volatile,
};

use super::Member;
pub(super) use super::history::{ELECTION_SAFETY, OWN_TERM, STATE_MACHINE_SAFETY};
use super::history::{History, TermLeader};

/// A leader only appends to its log.
pub(super) const LEADER_APPEND_ONLY: &str = "Leader Append-Only";
/// Two logs that have an entry of one index and term are equal up to it.
pub(super) const LOG_MATCHING: &str = "Log Matching";
/// The logs of the leaders of later terms have the entries that were committed in a term.
pub(super) const LEADER_COMPLETENESS: &str = "Leader Completeness";
/// A majority of disks has every entry that a running node knows to be committed.
pub(super) const SURVIVES: &str = "committed entries survive";
/// A follower has every entry that the leader of its term believes it to have.
pub(super) const MATCH_INDEX: &str = "match index is sound";
/// Clients see one store, and each command takes effect once.
pub(super) const LINEARIZABLE: &str = "linearizable";
/// In a recovery, a leader is elected and commits its whole log, and every member that runs receives it.
pub(super) const A_LEADER_COMMITS: &str = "a leader commits";
/// A leader commits its log at all members in whatever order messages arrive and timers fire, once elections have ended.
pub(super) const FAIR_RUNS: &str = "logs converge on every fair run";
/// The store of a running node, with its sessions, is the result of the committed entries.
pub(super) const STORES: &str = "stores match the log";
/// Any two nodes that could be elected have majorities that intersect.
pub(super) const SECOND_MAJORITY: &str = "no second majority";
/// In a recovery, a leader that transfers its leadership completes the transfer or gives it up.
pub(super) const TRANSFER_ENDS: &str = "a transfer ends";
/// A node that receives nothing from a leader does not depose it while a majority does.
pub(super) const NOT_DEPOSED: &str = "a healthy leader is not deposed";
/// Nobody else is elected while a leader has a lease.
pub(super) const LEASE_EXCLUSIVE: &str = "no other leader during a lease";

pub(super) fn is_leader(volatile: &Volatile) -> bool {
    matches!(volatile.role, Role::Leader(_))
}

fn leaders<'a, G: Ghost<Member>>(
    snapshot: &Snapshot<'a, Member, G>,
) -> impl Iterator<Item = (NodeId, &'a Durable)> {
    let leaders = snapshot
        .running()
        .filter(|(_, state)| is_leader(&state.volatile));
    leaders.map(|(id, state)| (id, &state.durable))
}

fn every_pair<T>(items: &[T], is_sound: impl Fn(&T, &T) -> bool) -> bool {
    let mut places = items.iter().enumerate();
    places.all(|(place, one)| items[..place].iter().all(|other| is_sound(one, other)))
}

pub(super) fn two_leaders<G: Ghost<Member>>(snapshot: &Snapshot<'_, Member, G>) -> bool {
    leaders(snapshot).count() > 1
}

pub(super) fn log_matching(nodes: &[&Node<Member>]) -> bool {
    let logs = nodes.iter().filter_map(|node| Some(&node.durable()?.log));
    every_pair(&logs.collect::<Vec<_>>(), |one, other| {
        are_matching(one, other)
    })
}

fn are_matching(one: &Log, other: &Log) -> bool {
    let last = one.last().index.min(other.last().index);
    let base = one.base().index.max(other.base().index);
    let mut are_equal = one.position(base) == other.position(base);
    // From the front: once the logs differ, no later entry may have one position in both.
    (base.0 + 1..=last.0).map(Index).all(|index| {
        let is_shared = one.position(index) == other.position(index);
        let is_sound = !is_shared || (are_equal && one.get(index) == other.get(index));
        are_equal &= is_shared;
        is_sound
    })
}

pub(super) fn match_index_is_sound(nodes: &[&Node<Member>]) -> bool {
    nodes.iter().filter_map(|node| node.up()).all(|state| {
        let Role::Leader(leader) = &state.volatile.role else {
            return true;
        };
        leader.progress.iter().all(|(follower, progress)| {
            let place = usize::try_from(follower.0).ok();
            let Some(disk) = place.and_then(|place| nodes.get(place)?.durable()) else {
                return true;
            };
            // In a later term it may follow another leader.
            let position = state.durable.log.position(progress.matching);
            disk.term != state.durable.term
                || progress.matching < state.durable.log.base().index
                || position.is_some_and(|position| has(disk, position))
        })
    })
}

/// True if the disk has the entry, or a snapshot that includes it. Compacted entries are committed, and
/// [`STATE_MACHINE_SAFETY`] is that they are equal everywhere.
fn has(disk: &Durable, position: Position) -> bool {
    position.index < disk.log.base().index || disk.log.contains(position)
}

pub(super) fn survives(nodes: &[&Node<Member>], first: NodeSet) -> bool {
    let disks: Vec<_> = nodes.iter().map(|node| node.durable()).collect();
    let mut running = nodes.iter().filter_map(|node| node.up());
    running.all(|state| is_on_quorum(&disks, first, &state.durable, state.volatile.commit))
}

/// True if a quorum of the members as of the entry at `commit` have it on disk. `first` are the initial
/// members.
pub(super) fn is_on_quorum(
    disks: &[Option<&Durable>],
    first: NodeSet,
    own: &Durable,
    commit: Index,
) -> bool {
    let Some(position) = own.log.position(commit) else {
        return false;
    };
    let holders = (0..).map(NodeId).zip(disks);
    let holders = holders.filter(|(_, disk)| disk.is_some_and(|disk| has(disk, position)));
    let changed = own.log.members_at(commit).or(own.snapshot.members);
    let members = changed.map_or(Membership::of(first), |current| current.membership);
    members.is_quorum(holders.map(|(id, _)| id).collect())
}

pub(super) fn leader_append_only<G: Ghost<Member> + AsRef<History>>(
    snapshot: &Snapshot<'_, Member, G>,
) -> bool {
    leaders(snapshot).all(|(id, Durable { term, log, .. })| {
        let own = |leader: &&TermLeader| (leader.node, leader.term) == (id, *term);
        let own = snapshot.ghost.as_ref().leaders.iter().find(own);
        own.is_some_and(|TermLeader { last, end, .. }| {
            log.last().index == *end && (last.index < log.base().index || log.contains(*last))
        })
    })
}

pub(super) fn leader_completeness<G: Ghost<Member> + AsRef<History>>(
    snapshot: &Snapshot<'_, Member, G>,
) -> bool {
    leaders(snapshot).all(|(_, disk)| {
        let committed = &snapshot.ghost.as_ref().committed;
        let mut committed = (1..).map(Index).zip(committed);
        committed.all(|(index, (entry, since))| {
            let term = entry.term;
            disk.term < *since || has(disk, Position { term, index })
        })
    })
}

/// True if a voter leads, and all its members that run are in its term and have its log and its commit index.
/// The log is committed and all reads are answered, unless it ends in an earlier term.
pub(super) fn has_converged<'a>(
    running: impl Iterator<Item = (NodeId, &'a Durable, &'a Volatile)>,
) -> bool {
    let running: Vec<_> = running.collect();
    running.iter().any(|(id, disk, memory)| {
        let (last, members) = (disk.log.last(), memory.members.membership);
        let mut followers = running
            .iter()
            .filter(|(id, ..)| members.everyone().contains(*id));
        let Role::Leader(leader) = &memory.role else { return false; }; !members.is_joint() && !is_transferring(memory) && members.has_voter(*id)
            && (last.term < disk.term || last.index == memory.commit && leader.reads.is_empty())
            // Entries of a deposed leader stay until new ones replace them.
            && followers.all(|(_, other, known)| other.term == disk.term && has(other, last) && memory.commit <= known.commit)
    })
}

/// [`has_converged`], of plain members.
pub(super) fn a_leader_committed<G: Ghost<Member>>(snapshot: &Snapshot<'_, Member, G>) -> bool {
    has_converged(
        snapshot
            .running()
            .map(|(id, state)| (id, &state.durable, &state.volatile)),
    )
}

/// True if more nodes have failed than the membership tolerates: those that run are no quorum for the candidate with the
/// most up-to-date log.
pub(super) fn lacks_quorum(snapshot: &Snapshot<'_, Member, History>) -> bool {
    let running = snapshot.running().map(|(id, _)| id).collect();
    let candidates = snapshot
        .running()
        .filter(|(id, state)| may_campaign(*id, &state.volatile));
    let best = candidates.max_by_key(|(_, state)| state.durable.log.last());
    best.is_none_or(|(_, state)| !state.volatile.members.membership.is_quorum(running))
}

/// True of a voter, and of a node that does not know its removal to be committed.
fn may_campaign(id: NodeId, volatile: &Volatile) -> bool {
    let members = volatile.members.membership;
    members.has_voter(id)
        || volatile.commit < volatile.members.index && !members.learners.contains(id)
}

pub(super) fn is_transferring(volatile: &Volatile) -> bool {
    matches!(&volatile.role, Role::Leader(leader) if leader.transfer.is_some())
}

pub(super) fn stores<G: Ghost<Member> + AsRef<History>>(
    snapshot: &Snapshot<'_, Member, G>,
    clients_max: u32,
) -> bool {
    let history = snapshot.ghost.as_ref();
    snapshot.running().all(|(_, state)| {
        let expected = history.store(state.volatile.commit, clients_max);
        expected.is_some_and(|expected| expected == state.volatile.store)
    })
}

/// True if any two nodes that could be elected now, given all logs, have majorities that intersect.
///
/// This is stronger than that two leaders never decide independently, and is violated sooner. A node whose
/// members have gone on without it is harmless: no majority of the members that it knows would vote for it.
pub(super) fn no_second_majority(nodes: &[&Node<Member>]) -> bool {
    let last = |node: &&Node<Member>| node.durable().map(|disk| disk.log.last());
    let ends: Vec<_> = nodes
        .iter()
        .map(|node| last(node).unwrap_or_default())
        .collect();
    let candidates = (0..).map(NodeId).zip(nodes).filter_map(|(id, node)| {
        let state = node.up()?;
        let members = state.volatile.members.membership;
        let own = state.durable.log.last();
        let voters = (0..).map(NodeId).zip(&ends).filter(|(_, end)| **end <= own);
        let voters: NodeSet = voters.map(|(id, _)| id).collect();
        (may_campaign(id, &state.volatile) && members.is_quorum(voters))
            .then_some((members, voters))
    });
    every_pair(&candidates.collect::<Vec<_>>(), |one, other| {
        one.0 == other.0 || intersect(*one, *other)
    })
}

/// True if no majority among the voters of the one leaves a majority to the other.
fn intersect(one: (Membership, NodeSet), other: (Membership, NodeSet)) -> bool {
    let voters: Vec<NodeId> = one.1.intersection(one.0.everyone()).iter().collect();
    (0..1_u32 << voters.len()).all(|subset| {
        let subset = voters
            .iter()
            .enumerate()
            .filter(|(place, _)| subset & (1 << place) != 0);
        let subset: NodeSet = subset.map(|(_, voter)| *voter).collect();
        !one.0.is_quorum(subset) || !other.0.is_quorum(other.1.difference(subset))
    })
}
