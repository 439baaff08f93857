//! Liveness of a cluster, as `quorate serve` runs it, while a member stays dead or a partition
//! lasts. A partition is a set of links that are down.
//!
//! A *fair suffix* is the fair run without further faults that the checker starts from every
//! reachable state, to check liveness.

use std::time::Duration;

use quorate_checker::action::Partition;
use quorate_checker::property::FairSuffix;
use quorate_checker::property::Property;
use quorate_checker::state::{NodeState, Snapshot};
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::raft::{Role, Term};

use super::super::clients::{NEW_CLIENT, first_put};
use super::super::model::settings;
use super::super::properties::{Running, running};
use super::history::ServerHistory;
use super::{Member, Model, SOON};
use crate::common::properties::SERVES_WHILE_PARTITION;

pub(super) const STAYS_ALIVE: Property = Property {
    name: "operators cannot stop the cluster",
    meaning: "While one node stays dead, the others serve, whatever changes and transfers the \
        operator has requested since.",
};
pub(super) const FREED: Property = Property {
    name: "unanswered calls are freed",
    meaning: "While one link or node is cut off, every member eventually frees the state of its \
        calls.",
    // This holds even for a member that cannot reach a leader.
};

/// The time for which a leader must stay in office. This is three times the longest timeout that
/// can end a leadership, which is that of the quorum check.
const STEADY: Duration = Duration::from_secs(1);

type State<'a> = Snapshot<'a, Member, ServerHistory>;

/// Adds [`SERVES_WHILE_PARTITION`]. `last_voters` is the set of voters after all membership changes
/// of the model.
///
/// A membership takes effect as soon as it is appended. So a partition that leaves no majority of
/// `last_voters` connected may stop even a correct cluster, and such partitions are not checked.
pub(super) fn with_permanent_partitions(model: Model, last_voters: NodeSet) -> Model {
    let all = NodeSet::first(model.len());
    let lasting_members = settings(&model).raft.members.intersection(last_voters);
    let mut partitions = Partition::partial(all);
    partitions.retain(|partition| !partition.with_majority(last_voters).is_empty());
    model.tolerates_partitions(
        // Every member that is connected to all possible leaders then serves a new command.
        SERVES_WHILE_PARTITION.means(
            "While one link or node is cut off, some leader commits its log and remains the \
             leader.",
        ),
        SOON,
        partitions,
        |state, partition| working_leader(state, partition).is_some(),
        |suffix, partition| {
            let contacts = partition.well_connected(all).intersection(lasting_members);
            then_stays_and_serves(suffix, partition, contacts)
        },
    )
}

/// Adds [`STAYS_ALIVE`]. The model's prefix must end with the crash of the `dead` node.
///
/// The property is checked from every state in which that node is still down. The checker restarts
/// all nodes before it checks liveness, so a partition that isolates the node stands in for its
/// death.
pub(super) fn with_dead_node(model: Model, dead: NodeId) -> Model {
    // New commands go to node 0, because it is the only node that the operator never tries to
    // remove.
    let contacts = NodeSet::first(1);
    let is_dead = move |state: &State<'_>| state.running().all(|(id, _)| id != dead);
    model.tolerates_partitions(
        STAYS_ALIVE,
        SOON,
        vec![Partition::Isolate(dead)],
        |state, partition| working_leader(state, partition).is_some(),
        |suffix, partition| then_stays_and_serves(suffix.when(is_dead), partition, contacts),
    )
}

/// Adds [`FREED`]. Its time limit is just above the three seconds after which a member gives up a
/// client request.
pub(super) fn with_freed_calls(model: Model) -> Model {
    let is_free = |state: &State<'_>, _: &Partition| {
        state.running().all(|(_, node)| {
            let volatile = &node.volatile;
            let is_waiting = matches!(&volatile.raft.role, Role::Leader(leader)
                if !leader.waiting.is_empty() || !leader.reads.is_empty());
            !is_waiting && volatile.pending.is_empty() && volatile.origins.is_empty()
        })
    };
    let partitions = Partition::partial(NodeSet::first(model.len()));
    let within = Duration::from_millis(3_200);
    model.tolerates_partitions(FREED, within, partitions, is_free, |suffix, _| {
        suffix.without_history()
    })
}

/// Extends the fair suffix: once a leader works, it must stay in office for `STEADY`, and each of
/// the `contacts` must then serve a new command.
fn then_stays_and_serves(
    suffix: FairSuffix<Member, ServerHistory>,
    partition: &Partition,
    contacts: NodeSet,
) -> FairSuffix<Member, ServerHistory> {
    assert!(
        !contacts.is_empty(),
        "no member must serve while {partition}"
    );
    // The time limit is shorter than the timeout after which a member abandons a client request. So
    // a request that is no longer pending was answered.
    let is_served = move |nodes: &[&NodeState<Member>]| {
        let mut called = (0..).map(NodeId).zip(nodes);
        called.all(|(id, node)| {
            !contacts.contains(id)
                || node.up().is_some_and(|state| {
                    let sessions = &state.volatile.raft.store.sessions;
                    state.volatile.pending.is_empty() && sessions.get(&NEW_CLIENT).is_some()
                })
        })
    };
    let partition = partition.clone();
    suffix
        .without_history()
        .then_keeps(STEADY, move |state| working_leader(state, &partition))
        .then_reaches(contacts, first_put(NEW_CLIENT), is_served)
}

/// Returns the working leader and its term, if there is one. A working leader is connected to a
/// quorum despite the `partition`, and is not transferring its leadership. It has committed its
/// whole log at every member that it is connected to, and these members have no pending request. If
/// leases are on, the leader also holds its lease.
fn working_leader(state: &State<'_>, partition: &Partition) -> Option<(NodeId, Term)> {
    let mut leaders = running(state).filter(|node| {
        let Running {
            id,
            durable,
            volatile,
        } = node;
        let Role::Leader(leader) = &volatile.role else {
            return false;
        };
        let members = volatile.members.membership;
        let connected: NodeSet = members
            .everyone()
            .iter()
            .filter(|member| partition.connects(*id, *member))
            .collect();
        let mut nodes = state
            .running()
            .filter(|(node, _)| connected.contains(*node));
        let uses_leases = leader.lease.pending.or(leader.lease.held).is_some();
        members.is_quorum(connected)
            && leader.transfer.is_none()
            && (!uses_leases || leader.lease.held.is_some())
            && nodes.all(|(_, node)| {
                node.durable.term == durable.term
                    && node.volatile.raft.commit == durable.log.last().index
                    && node.volatile.pending.is_empty()
                    && node.volatile.poll.is_none()
            })
    });
    leaders
        .next()
        .map(|Running { id, durable, .. }| (id, durable.term))
}
