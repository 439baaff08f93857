//! The world in which an expired key is freed although no command names it again.

use quorate_consensus::raft::Role;
use quorate_consensus::raft::server::{Call, Server};
use quorate_values::kv::RequestId;
use quorate_values::transaction::Action;

use super::commands::{logged, on};
use super::history::{History, TIME_TO_LIVE};
use super::script::Op::SetWithDeadline;
use super::{Client, Model, raft};
use crate::prelude::*;

pub(super) const FREED: Promise = Promise {
    name: "expired keys are freed",
    meaning: "After a key's deadline, any later write removes that key at every running member.",
    // Even a command on another key removes all rows of the expired key, after any failure that
    // Raft tolerates.
};
pub(super) const FREED_UNDER_CUTS: Promise = Promise {
    name: "expired keys are freed while a cut lasts",
    meaning: "While some links stay down, members that reach the leader still free expired keys.",
    // This is required of the members that are connected to every possible leader.
};

type Member = Variant<Server>;

/// A write of `y`, after the deadline of `x`.
fn later_write() -> Call {
    Call::Command {
        call_id: 99,
        request_id: RequestId::new(9, 1),
        operation: logged(2 * TIME_TO_LIVE, &[on("y", Action::Increment(1))]),
    }
}

/// True if the member holds `y` and nothing else.
fn has_only_later_write(member: &NodeState<Member>) -> bool {
    member.up().is_none_or(|state| {
        let keyspace = &state.volatile.raft.store.values;
        keyspace.get(&"y".into()).is_some() && keyspace.rows().len() == 1
    })
}

/// True if all running `members` know a leader, and no node has a pending call. The second
/// condition covers all nodes, because even one that receives nothing could forward a pending write
/// of `x` after the write of `y`.
fn are_idle(world: &Snapshot<'_, Member, History>, members: NodeSet) -> bool {
    world.running().all(|(id, state)| {
        let role = &state.volatile.raft.role;
        let knows_leader = matches!(role, Role::Leader(_) | Role::Follower { leader: Some(_) });
        (knows_leader || !members.contains(id)) && state.volatile.pending.is_empty()
    })
}

const WITHIN: Duration = Duration::from_secs(5);

fn writing() -> Model<Server> {
    raft(3, &[Client::at(NodeId(0), &[SetWithDeadline])], false)
        .crashes(0..1, 1)
        .sometimes("a member has the key with its deadline", |it| {
            let mut keyspaces = it.running().map(|(_, it)| &it.volatile.raft.store.values);
            keyspaces.any(|keyspace| keyspace.deadline(&"x".into()).is_some())
        })
}

/// A key with a deadline is written, while the leader may change or crash.
pub(super) fn world() -> Model<Server> {
    under_cuts(after_failures(writing()))
}

fn after_failures(world: Model<Server>) -> Model<Server> {
    let all = NodeSet::first(3);
    world.recovers_with(
        FREED,
        WITHIN,
        move |it| are_idle(it, all),
        |options| {
            options
                .despite(1, all)
                .without_history()
                .without_messages()
                .then_reaches(all, later_write(), |members| {
                    members.iter().all(|it| has_only_later_write(it))
                })
        },
    )
}

fn under_cuts(world: Model<Server>) -> Model<Server> {
    let all = NodeSet::first(3);
    world.tolerates_cuts(
        FREED_UNDER_CUTS,
        WITHIN,
        Cut::partial(all),
        move |it, cut| are_idle(it, cut.well_connected(all)),
        move |options, cut| {
            let connected = cut.well_connected(all);
            options
                .without_history()
                .then_reaches(connected, later_write(), move |members| {
                    let mut members = (0..).map(NodeId).zip(members);
                    members.all(|(id, it)| !connected.contains(id) || has_only_later_write(it))
                })
        },
    )
}
