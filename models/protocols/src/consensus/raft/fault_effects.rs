//! The typical effects of faults, which the models that are named after a fault must reach.

use quorate_checker::model::ClusterModel;
use quorate_checker::state::Snapshot;
use quorate_machine::NodeId;
use quorate_papers_models::faults::{crashed, sometimes_cut_off};
use quorate_protocols::consensus::raft::{Command, Index, Role, Term};

use super::history::History;
use super::properties::{HasHistory, HasRaft, Running, is_leader, running};

fn has_led(history: &History, node: NodeId, term: Term) -> bool {
    let mut leaders = history.leaders.iter();
    leaders.any(|leader| (leader.node, leader.term) == (node, term))
}

fn last_committed(history: &History) -> Index {
    Index(history.committed.len() as u64)
}

/// True if an entry of a later term than `term` is committed.
fn has_successor_committed(history: &History, term: Term) -> bool {
    history.committed.iter().any(|(entry, _)| entry.term > term)
}

/// The voters that were elected in their current term, and do not lead. Unless a quorum check can
/// fail, they have crashed since.
fn restarted_leaders<'a, M: HasRaft, G: HasHistory<M>>(
    state: &Snapshot<'a, M, G>,
) -> impl Iterator<Item = Running<'a>> {
    running(state).filter(|node| {
        has_led(state.ghost.as_ref(), node.id, node.durable.term)
            && !is_leader(node.volatile)
            && node.volatile.members.membership.has_voter(node.id)
    })
}

pub(super) fn restarting_a_leader<M: HasRaft, G: HasHistory<M>>(
    model: ClusterModel<M, G>,
) -> ClusterModel<M, G> {
    model.sometimes("a leader restarts with its committed entries", |state| {
        let committed = last_committed(state.ghost.as_ref());
        committed > Index(0)
            && restarted_leaders(state).any(|node| node.durable.log.last().index >= committed)
    })
}

pub(super) fn restarting_after_a_change<M: HasRaft, G: HasHistory<M>>(
    model: ClusterModel<M, G>,
) -> ClusterModel<M, G> {
    let name = "a leader restarts, and takes a committed change of the members from its log";
    model.sometimes(name, |state| {
        let committed = Index(1)..=last_committed(state.ghost.as_ref());
        restarted_leaders(state).any(|node| committed.contains(&node.volatile.members.index))
    })
}

pub(super) fn replacing_a_crashed_leader<M: HasRaft, G: HasHistory<M>>(
    model: ClusterModel<M, G>,
) -> ClusterModel<M, G> {
    model.sometimes(
        "a leader crashes, and its successor commits an entry",
        |state| {
            let history = state.ghost.as_ref();
            crashed(state).any(|(node, disk)| {
                has_led(history, node, disk.term) && has_successor_committed(history, disk.term)
            })
        },
    )
}

/// Requires that a change of the leader keeps a command which was committed before it.
pub(super) fn inheriting_a_command<M: HasRaft, G: HasHistory<M>>(
    model: ClusterModel<M, G>,
) -> ClusterModel<M, G> {
    let name = "a follower applies a command, and is then elected with it";
    model.sometimes(name, |state| {
        // A leader that has no entry of its own term has committed nothing itself.
        running(state).any(|node| {
            let last = node.durable.log.last();
            is_leader(node.volatile)
                && node.volatile.commit > Index(0)
                && !has_led(state.ghost.as_ref(), node.id, last.term)
        })
    })
}

pub(super) fn crashing_a_majority<M: HasRaft, G: HasHistory<M>>(
    model: ClusterModel<M, G>,
) -> ClusterModel<M, G> {
    model.sometimes("all members that have a committed entry crash", |state| {
        let committed = last_committed(state.ghost.as_ref());
        running(state).all(|node| node.durable.log.last().index < committed)
    })
}

pub(super) fn replacing_a_cut_off_leader<M: HasRaft, G: HasHistory<M>>(
    model: ClusterModel<M, G>,
) -> ClusterModel<M, G> {
    let name = "a leader is cut off, and its successor commits an entry";
    sometimes_cut_off(model, name, |state, cut_off| {
        running(state).any(|node| {
            node.id == cut_off
                && is_leader(node.volatile)
                && has_successor_committed(state.ghost.as_ref(), node.durable.term)
        })
    })
}

pub(super) fn reading_at_a_deposed_leader<M: HasRaft, G: HasHistory<M>>(
    model: ClusterModel<M, G>,
) -> ClusterModel<M, G> {
    let name = "a deposed leader holds a read, and its successor has committed a command";
    model.sometimes(name, |state| {
        running(state).any(|node| {
            let mut committed = state.ghost.as_ref().committed.iter();
            matches!(&node.volatile.role, Role::Leader(leader) if !leader.reads.is_empty())
                && committed.any(|(entry, _)| {
                    entry.term > node.durable.term && matches!(entry.command, Command::Apply { .. })
                })
        })
    })
}

pub(super) fn restarting_under_a_lease<M: HasRaft, G: HasHistory<M>>(
    model: ClusterModel<M, G>,
) -> ClusterModel<M, G> {
    let name = "a follower restarts during a lease, and still refuses to vote";
    model.sometimes(name, |state| {
        let mut holders = running(state).filter(|node| {
            let role = &node.volatile.role;
            matches!(role, Role::Leader(leader) if leader.lease.held.is_some())
        });
        // A voter promises in answer to its leader, and knows that leader until it crashes.
        holders.any(|holder| {
            running(state).any(|voter| {
                let is_leaderless = matches!(voter.volatile.role, Role::Follower { leader: None });
                voter.durable.term == holder.durable.term
                    && voter.durable.vote == Some(holder.id)
                    && voter.volatile.promised
                    && is_leaderless
            })
        })
    })
}

pub(super) fn removing_a_dead_voter<M: HasRaft, G: HasHistory<M>>(
    model: ClusterModel<M, G>,
) -> ClusterModel<M, G> {
    model.sometimes("the others remove a dead voter", |state| {
        let mut memberships = state.ghost.as_ref().memberships();
        memberships.any(|members| crashed(state).any(|(dead, _)| !members.has_voter(dead)))
    })
}
