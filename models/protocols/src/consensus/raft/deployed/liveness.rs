//! Liveness properties of a cluster, as `quorate serve` runs it, that are stricter than
//! *a leader commits*: they require progress sooner, or for longer.
//!
//! A cluster is *at rest* if a leader has committed its log, and no client request, message or
//! snapshot transfer is in progress.

use std::time::Duration;

use quorate_checker::property::Property;
use quorate_checker::state::Snapshot;
use quorate_machine::NodeSet;
use quorate_protocols::consensus::raft::Role;

use super::super::properties::{Running, is_leader, running};
use super::history::ServerHistory;
use super::properties::is_at_rest;
use super::{Member, Model};

pub(super) const STEPS_DOWN: Property = Property {
    name: "a leader without a quorum steps down",
    meaning: "If a majority stays down, the leader steps down within two quorum checks.",
    // The time is longer if the leader was elected with a doubled election timeout.
};
pub(super) const STAYS: Property = Property {
    name: "a leader with a quorum stays",
    meaning: "Once faults end, some leader stays in office through two quorum checks, even with \
        one member down.",
};
pub(super) const PROMPT: Property = Property {
    name: "no call waits for a timer",
    meaning: "If no message is lost, calls return and logs catch up without waiting for any \
        timer.",
    // This is required once the cluster is at rest. The timers meant are heartbeats and timeouts.
};
pub(super) const CATCHES_UP: Property = Property {
    name: "followers catch up within a few heartbeats",
    meaning: "Once faults end, a cluster that has a leader comes to rest within a few \
        heartbeats.",
    // So no election timer fires before then.
};

type State<'a> = Snapshot<'a, Member, ServerHistory>;

/// Adds [`STEPS_DOWN`], which must happen within this number of quorum checks.
pub(super) fn with_stepping_down(model: Model, checks: u32) -> Model {
    let all = NodeSet::first(model.len());
    let has_stepped_down = move |state: &State<'_>| {
        state.running().count() >= all.majority()
            || !running(state).any(|Running { volatile, .. }| is_leader(volatile))
    };
    let within = checks * Duration::from_millis(325);
    model.recovers_with(STEPS_DOWN, within, has_stepped_down, |suffix| {
        let too_many = all.len() - all.majority() + 1;
        suffix
            .without_history()
            .without_messages()
            .despite(too_many, all)
    })
}

/// Adds [`STAYS`] to a model of three members with leases.
///
/// The property must know how long a leader has led, but cannot read the time. With leases each
/// heartbeat begins a round, so the round number serves as a clock: 25 heartbeats take at least
/// 750 ms.
pub(super) fn with_staying(model: Model) -> Model {
    let has_stayed = |state: &State<'_>| {
        running(state)
            .any(|node| matches!(&node.volatile.role, Role::Leader(leader) if leader.round >= 25))
    };
    model.recovers_with(STAYS, Duration::from_secs(2), has_stayed, |suffix| {
        suffix
            .without_history()
            .without_messages()
            .despite(1, NodeSet::first(3))
    })
}

/// Adds [`PROMPT`]. Its time limit of one millisecond lets only one timer fire: the one after which
/// a leader writes its log to disk.
pub(super) fn with_prompt_answers(model: Model) -> Model {
    let is_done = |state: &State<'_>| {
        running(state).any(|member| {
            let Role::Leader(leader) = &member.volatile.role else {
                return false;
            };
            // A node that is not a member has no leader to forward its client requests to.
            let members = member.volatile.members.membership.everyone();
            let mut waiting = state.clients.iter().filter_map(|client| client.waiting);
            !waiting.any(|node| members.contains(node))
                && leader
                    .progress
                    .values()
                    .all(|progress| progress.matching == member.durable.log.last().index)
        })
    };
    let is_idle = |state: &State<'_>| {
        let knows_leader =
            |role: &Role<_>| matches!(role, Role::Leader(_) | Role::Follower { leader: Some(_) });
        let mut members = running(state).filter(|Running { id, volatile, .. }| {
            volatile.members.membership.everyone().contains(*id)
        });
        is_at_rest(state)
            && state.running().count() == state.nodes().count()
            && members.all(|Running { volatile, .. }| knows_leader(&volatile.role))
    };
    model.recovers_with(PROMPT, Duration::from_millis(1), is_done, |suffix| {
        suffix.without_history().without_messages().when(is_idle)
    })
}

/// Adds [`CATCHES_UP`], for the states in which the latest term has a leader.
pub(super) fn with_catching_up(model: Model, within: Duration) -> Model {
    let has_leader = |state: &State<'_>| {
        let latest = state
            .durable_states()
            .map(|(_, durable)| durable.term)
            .max();
        running(state).any(|node| is_leader(node.volatile) && Some(node.durable.term) == latest)
    };
    model.recovers_with(CATCHES_UP, within, is_at_rest, |suffix| {
        suffix
            .without_history()
            .without_calls()
            .without_messages()
            .when(has_leader)
    })
}
