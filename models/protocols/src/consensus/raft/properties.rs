//! The properties of Raft: Figure 3 of the paper, and those of replication, clients and extensions.

use quorate_checker::clocks::{Timed, Timing};
use quorate_checker::state::Observed;
use quorate_papers_models::raft_paper::properties::{
    ELECTION_SAFETY, LEADER_COMPLETENESS, LOG_MATCHING, STATE_MACHINE_SAFETY,
};
use quorate_protocols::consensus::raft::{
    Durable, Index, Log, Membership, Position, Role, Store, Volatile,
};

use super::Member;
use super::history::{ClientHistory, History, OWN_TERM, TermLeader};
use crate::common::prelude::*;
use crate::common::properties::LINEARIZABLE;

pub(super) const LEADER_APPEND_ONLY: Property = Property {
    name: "Leader Append-Only",
    meaning: "A leader only appends to its log.",
};
pub(super) const SURVIVES: Property = Property {
    name: "committed entries survive",
    meaning: "A majority of disks has every entry that any node has known to be committed.",
};
pub(super) const MATCH_INDEX: Property = Property {
    name: "match index is sound",
    meaning: "A follower has every entry that the leader of its term believes it to have.",
};
pub(super) const A_LEADER_COMMITS: Property = Property {
    name: "a leader commits",
    meaning: "Once faults end, an elected leader commits its whole log, and every running member \
        receives it.",
};
pub(super) const LOGS_CONVERGE: Property = Property {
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

/// A history variable that includes the [`History`] of the cluster.
pub(super) trait HasHistory<M: HasRaft>: Ghost<M> + AsRef<History> {}

impl<M: HasRaft, G: Ghost<M> + AsRef<History>> HasHistory<M> for G {}

/// Adds the properties of Figure 3 and of replication. `first` is the set of initial members.
pub(super) fn with_safety<M: HasRaft, G: HasHistory<M>>(
    model: ClusterModel<M, G>,
    first: NodeSet,
) -> ClusterModel<M, G> {
    let completeness = LEADER_COMPLETENESS
        .means("An entry committed in a term is in the log of every leader of a later term.");
    with_safety_of_events(model)
        .always_between(
            LOG_MATCHING,
            |node| Some(node.durable()?.log.clone()),
            log_matching,
        )
        .always(of_nodes(MATCH_INDEX), match_index_is_sound)
        .always(SURVIVES, move |state| {
            survives(state, running(state), first)
        })
        .always(LEADER_APPEND_ONLY, leader_append_only)
        .always(completeness, leader_completeness)
}

/// Adds the properties that the [`History`] judges at each event.
pub(super) fn with_safety_of_events<M: Machine, G: Ghost<M> + AsRef<History>>(
    model: ClusterModel<M, G>,
) -> ClusterModel<M, G> {
    let same = STATE_MACHINE_SAFETY.means("No two nodes apply different entries at one index.");
    with_election_safety(model)
        .always(observed(same), is_unviolated(same))
        .always(observed(OWN_TERM), is_unviolated(OWN_TERM))
}

pub(super) fn with_election_safety<M: Machine, G: Ghost<M> + AsRef<History>>(
    model: ClusterModel<M, G>,
) -> ClusterModel<M, G> {
    let one_leader = ELECTION_SAFETY.means("At most one leader is elected in a term.");
    model.always(observed(one_leader), is_unviolated(one_leader))
}

/// Adds [`LINEARIZABLE`]. `clients` finds the history of the clients in that of the model.
pub(super) fn linearizable<M: Machine, G: Ghost<M>>(
    model: ClusterModel<M, G>,
    clients: fn(&G) -> &ClientHistory,
) -> ClusterModel<M, G> {
    let once = LINEARIZABLE.means("Clients see one store, and each command takes effect once.");
    model.always(observed(once), move |seen| {
        clients(seen.ghost).calls.is_linearizable()
    })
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

/// The running nodes with their ids, for a condition [`of_nodes`].
pub(super) fn up<'a, M: Machine>(
    nodes: &[&'a NodeState<M>],
) -> impl Iterator<Item = (NodeId, &'a State<M>)> {
    let all = (0..).map(NodeId).zip(nodes);
    all.filter_map(|(id, node)| Some((id, node.up()?)))
}

fn every_pair<T>(
    items: &[T],
    condition: impl Fn(&T, &T) -> Result<(), Evidence>,
) -> Result<(), Evidence> {
    items.iter().enumerate().try_for_each(|(place, later)| {
        items[..place]
            .iter()
            .try_for_each(|earlier| condition(earlier, later))
    })
}

pub(super) fn two_leaders<M: HasRaft, G: Ghost<M>>(snapshot: &Snapshot<'_, M, G>) -> bool {
    running(snapshot)
        .filter(|node| is_leader(node.volatile))
        .count()
        > 1
}

fn log_matching(
    (one, ours): (NodeId, &Log),
    (other, theirs): (NodeId, &Log),
) -> Result<(), Evidence> {
    let base = ours.base().index.max(theirs.base().index);
    let mut are_equal = ours.position(base) == theirs.position(base);
    // Compare from the front. Once the logs differ, they must not agree on the term of any later
    // index.
    for index in (base.0 + 1..).map(Index) {
        let Some((our, their)) = ours.get(index).zip(theirs.get(index)) else {
            break;
        };
        let is_shared = our.term == their.term;
        require!(
            !is_shared || (are_equal && our == their),
            "The entries of {one} and {other} at index {index:?} have the same term, but their \
             logs differ up to there: {one} has {ours:?}, and {other} has {theirs:?}."
        )?;
        are_equal &= is_shared;
    }
    Ok(())
}

fn match_index_is_sound<M: HasRaft>(nodes: &[&NodeState<M>]) -> Result<(), Evidence> {
    for (id, state) in up(nodes) {
        let Role::Leader(leader) = &M::raft(&state.volatile).role else {
            continue;
        };
        let log = &state.durable.log;
        for (follower, progress) in &leader.progress {
            let place = usize::try_from(follower.0).ok();
            let Some(disk) = place.and_then(|place| nodes.get(place)?.durable()) else {
                continue;
            };
            let matching = progress.matching;
            // In a later term the follower may follow another leader.
            require!(
                disk.term != state.durable.term
                    || matching < log.base().index
                    || log
                        .position(matching)
                        .is_some_and(|position| has(disk, position)),
                "The leader {id} believes that {follower} has its log {log:?} up to index \
                 {matching:?}, but {follower} has {:?}.",
                disk.log
            )?;
        }
    }
    Ok(())
}

/// True if the disk has the entry, or a snapshot that includes it. Compacted entries are committed,
/// and [`STATE_MACHINE_SAFETY`] checks that they are equal everywhere.
fn has(durable: &Durable, position: Position) -> bool {
    position.index < durable.log.base().index || durable.log.contains(position)
}

/// The condition of [`SURVIVES`]. `first` is the initial membership.
pub(super) fn survives<'a, M: Machine<Durable = Durable>, G: Ghost<M> + AsRef<History>>(
    snapshot: &Snapshot<'_, M, G>,
    running: impl Iterator<Item = Running<'a>>,
    first: NodeSet,
) -> Result<(), Evidence> {
    for node in running {
        let (id, log, commit) = (node.id, &node.durable.log, node.volatile.commit);
        let Some(position) = log.position(commit) else {
            let sentence = format!("{id} has committed index {commit:?}, but its log is {log:?}.");
            return Err(sentence.into());
        };
        let changed = log.members_at(commit).or(node.durable.snapshot.members);
        let members = changed.map_or(Membership::of(first), |current| current.membership);
        on_quorum(snapshot, &id, position, members)?;
    }
    last_commit_survives(snapshot, first)
}

/// The last entry that was ever committed is on a quorum of disks. A crash makes a node forget its
/// commit index, so only the history may know of that entry.
pub(super) fn last_commit_survives<M: Machine<Durable = Durable>, G: Ghost<M> + AsRef<History>>(
    snapshot: &Snapshot<'_, M, G>,
    first: NodeSet,
) -> Result<(), Evidence> {
    let history = snapshot.ghost.as_ref();
    let Some((position, _)) = history.commits().last() else {
        return Ok(());
    };
    let members = history.memberships().last();
    let members = members.unwrap_or(Membership::of(first));
    on_quorum(snapshot, &"A node", position, members)
}

/// The entry that `who` has committed is on the disks of a quorum of the `members`.
fn on_quorum<M: Machine<Durable = Durable>, G: Ghost<M>>(
    snapshot: &Snapshot<'_, M, G>,
    who: &dyn fmt::Display,
    position: Position,
    members: Membership,
) -> Result<(), Evidence> {
    let disks = snapshot.durable_states();
    let holders = disks.filter(|(_, disk)| has(disk, position));
    let holders: NodeSet = holders.map(|(id, _)| id).collect();
    require!(
        members.is_quorum(holders),
        "{who} has committed the entry {position:?}, but only the disks of {holders} have it, \
         which are no majority of the {members:?}."
    )
}

fn leader_append_only<M: HasRaft, G: HasHistory<M>>(
    snapshot: &Snapshot<'_, M, G>,
) -> Result<(), Evidence> {
    let mut leaders = snapshot
        .running()
        .filter(|(_, state)| is_leader(M::raft(&state.volatile)));
    leaders.try_for_each(|(id, state)| {
        let term = state.durable.term;
        let log = M::unwritten(&state.volatile).unwrap_or(&state.durable.log);
        let is_own = |leader: &&TermLeader| (leader.node, leader.term) == (id, term);
        let own = snapshot.ghost.as_ref().leaders.iter().find(is_own);
        let Some(TermLeader { last, end, .. }) = own else {
            return Err(format!("{id} leads {term:?}, for which it was never elected.").into());
        };
        require!(
            log.last().index == *end && (last.index < log.base().index || log.contains(*last)),
            "{id} was elected with a log that ended at {last:?}, and has appended entries up to \
             index {end:?}, but its log is {log:?}."
        )
    })
}

fn leader_completeness<M: HasRaft, G: HasHistory<M>>(
    snapshot: &Snapshot<'_, M, G>,
) -> Result<(), Evidence> {
    let history = snapshot.ghost.as_ref();
    for Running { id, durable, .. } in running(snapshot).filter(|node| is_leader(node.volatile)) {
        for (index, (entry, since)) in (1..).map(Index).zip(&history.committed) {
            let term = entry.term;
            require!(
                durable.term < *since || has(durable, Position { term, index }),
                "{id} leads {:?} without the entry {entry:?} at index {index:?}, which was \
                 committed in {since:?}.",
                durable.term
            )?;
        }
    }
    // A leader may have crashed or stepped down before an earlier term commits the entry. The end
    // of its log is enough to tell: if that is late enough, and the entry is missing all the same,
    // then the leader who created that end has lacked the entry too.
    for (position, since) in history.commits() {
        for TermLeader {
            term, node, last, ..
        } in &history.leaders
        {
            require!(
                *term <= since || position <= *last,
                "{node} was elected for {term:?} with a log that ended at {last:?}, and so without \
                 the entry {position:?}, which was committed in {since:?}."
            )?;
        }
    }
    Ok(())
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
) -> Result<(), Evidence> {
    running(snapshot).try_for_each(|Running { id, volatile, .. }| {
        let (commit, store) = (volatile.commit, &volatile.store);
        let due = committed_store(snapshot.ghost.as_ref(), id, commit, clients_max)?;
        require!(
            *store == due,
            "{id} has the store {store:?}, but the committed entries up to index {commit:?} \
             result in {due:?}."
        )
    })
}

/// The store that a node must have once it has applied the log up to `index`.
pub(super) fn committed_store(
    history: &History,
    id: NodeId,
    index: Index,
    clients_max: u32,
) -> Result<Store, Evidence> {
    let store = history.store(index, clients_max);
    store.ok_or_else(|| format!("{id} has applied index {index:?}, which is not committed.").into())
}

/// Any two nodes that could be elected now, given all logs, have majorities that intersect.
///
/// This condition is stronger than "two leaders never decide independently", so a bug violates it
/// sooner. A node with an outdated log is harmless if no majority of the membership that it knows
/// would vote for it.
pub(super) fn no_second_majority<M: HasRaft>(nodes: &[&NodeState<M>]) -> Result<(), Evidence> {
    let last = |node: &&NodeState<M>| node.durable().map(|durable| durable.log.last());
    let ends: Vec<_> = nodes
        .iter()
        .map(|node| last(node).unwrap_or_default())
        .collect();
    let candidates = up(nodes).filter_map(|(id, state)| {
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
        (campaigns && members.is_quorum(voters)).then_some((id, (members, voters)))
    });
    every_pair(
        &candidates.collect::<Vec<_>>(),
        |(one, ours), (other, theirs)| {
            require!(
                ours.0 == theirs.0 || intersect(*ours, *theirs),
                "{one} counts votes among the {:?}, and {other} among the {:?}. Both could be \
             elected, with no voter in common.",
                ours.0,
                theirs.0
            )
        },
    )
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
