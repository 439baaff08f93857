//! The properties of a replica with the deployed settings (those of `quorate serve`), apart from
//! those about permanent partitions.

use quorate_checker::scope::{observed, of_nodes};
use quorate_checker::state::{NodeState, nobody_waits};
use quorate_checker::variant::Variant;
use quorate_machine::{Machine as _, NodeId, NodeSet, Outbox, Output, State};
use quorate_protocols::consensus::pbft::{
    Batch, Call, Durable, Event, Message, OPERATION_BYTES_MAX, Reply, Request, Sequence, Signed,
    Timer, Watermarks,
};

use super::Model;
use crate::consensus::pbft::properties::{is_supported, with_safety};
use crate::consensus::pbft::{EXECUTED, LINEARIZABLE, MEMORY, Replica, SERVES, STABLE};

type Node = NodeState<Variant<Replica>>;

/// The number of timers that may fire in the fair, fault-free run that checks liveness: enough to
/// replace two primaries.
const TIMER_FIRINGS_MAX: u32 = 400;

/// Adds the safety properties of every model with the deployed settings. All replicas have the
/// sizes of `replica`.
pub(super) fn with_deployed_safety(model: Model, replica: &Replica) -> Model {
    let honest = replica.sizes.honest;
    let replica = replica.clone();
    with_safety(model, replica.watermarks.window)
        .always(observed(LINEARIZABLE), |seen| {
            seen.ghost.clients.0.is_linearizable()
        })
        .always(of_nodes(STABLE), move |nodes| is_supported(nodes, honest))
        .always(of_nodes(MEMORY), move |nodes| {
            let replicas = nodes.iter().take(replica.sizes.replicas.len());
            let mut states = replicas.filter_map(|node| node.up());
            states.all(|state| keeps_limits(&replica, state))
        })
}

/// Adds that every call returns, and that `contact` then serves the new call `probe`, even if any
/// one of the replicas `may_fail` stays down.
pub(super) fn with_liveness(
    model: Model,
    may_fail: NodeSet,
    contact: NodeId,
    probe: Call,
) -> Model {
    let is_done =
        |event: &Event| matches!(event, Event::Replied { reply, .. } if *reply == Reply::Done);
    model
        .recovers(EXECUTED, TIMER_FIRINGS_MAX, |now| nobody_waits(now.clients))
        .recovers_with(
            SERVES,
            TIMER_FIRINGS_MAX,
            |now| nobody_waits(now.clients),
            |suffix| {
                let suffix = suffix.without_messages().without_history();
                suffix
                    .despite_if_any(1, may_fail)
                    .then_serves(contact.into(), probe, is_done)
            },
        )
}

/// True if the replica stores no more than the table in its page of the book says.
fn keeps_limits(replica: &Replica, State { durable, volatile }: &State<Variant<Replica>>) -> bool {
    let Watermarks { interval, window } = replica.watermarks;
    let is_within = |count: usize, limit: u64| count as u64 <= limit;
    let fits = |request: &Signed<Request>| request.value.operation.bytes() <= OPERATION_BYTES_MAX;
    let is_small = |batch: &Batch| match &batch.0[..] {
        [request] => fits(request),
        several => {
            is_within(several.len(), replica.batch_requests_max.into())
                && batch.bytes() <= replica.batch_bytes_max
        }
    };
    let checkpoints_max = window / interval + 1;
    let has_few_checkpoints = |by: NodeId| {
        let votes = volatile.checkpoints.values();
        is_within(
            votes.filter(|voters| voters.contains_key(&by)).count(),
            checkpoints_max,
        )
    };
    let is_current = |sequence: &Sequence| durable.low() < *sequence;
    let mut batches = durable.batches.values();
    let mut requests = volatile.pending.values().chain(volatile.reads.values());
    batches.all(|(last, batch)| is_current(last) && is_small(batch))
        && durable.certificates.keys().all(is_current)
        && volatile.votes.keys().all(is_current)
        && volatile.checkpoints.keys().all(is_current)
        && durable.snapshots.keys().all(|at| durable.low() <= *at)
        && volatile.trees.len() <= durable.snapshots.len().max(1)
        && replica.sizes.replicas.iter().all(has_few_checkpoints)
        && requests.all(fits)
        && volatile.pending.len() <= replica.pending_max
        && volatile.arrivals.len() <= replica.pending_max
        && volatile.reads.len() <= replica.pending_max
}

/// True unless a replica fetches a state that its source, a running and correct replica, no longer
/// has.
pub(super) fn sources_keep_their_states(nodes: &[&Node]) -> bool {
    let mut receivers = nodes.iter().filter_map(|node| node.up());
    receivers.all(|State { volatile, .. }| {
        let (Some(fetching), Some(source)) = (&volatile.fetching, &volatile.source) else {
            return true;
        };
        let index = usize::try_from(source.node.0).expect("a node of the model");
        nodes[index].up().is_none_or(|source| {
            let lent = source.volatile.loans.values().map(|loan| &loan.tree);
            let mut kept = source.volatile.trees.values().chain(lent);
            kept.any(|tree| tree.checkpoint() == fetching.stable.checkpoint)
        })
    })
}

/// True if the replica, as a primary, leaves room on its links for votes. `machine` is the replica
/// without the bounds of a model.
pub(super) fn spares_links(machine: &Variant<Replica>, state: &State<Variant<Replica>>) -> bool {
    let replica = machine.machine();
    if replica.sizes.primary(state.durable.view) != replica.me {
        return true;
    }
    let sizes = sizes_in_flight(&state.durable);
    if sizes.len() > 1 && sizes.iter().sum::<usize>() > replica.flight_bytes_max {
        return false;
    }
    if sizes.iter().all(|bytes| *bytes <= replica.short_bytes_max) {
        return true;
    }
    // A copy of the replica must not repeat a long batch at two successive timeouts.
    let mut copy = state.clone();
    let mut repeats_long_batch = || {
        let mut out = Outbox::default();
        machine.on_timer(&mut copy, Timer::Resend, &mut out);
        out.drain().any(|output| {
            matches!(output, Output::Send { message: Message::PrePrepare { batch, .. }, .. }
                if batch.bytes() > replica.short_bytes_max)
        })
    };
    let first = repeats_long_batch();
    let second = repeats_long_batch();
    !(first && second)
}

/// The sizes of the batches that are not executed, without those that a view had to start with.
fn sizes_in_flight(durable: &Durable) -> Vec<usize> {
    let last = durable
        .new_view
        .iter()
        .flat_map(|new_view| &new_view.value.pre_prepares)
        .map(|(order, _)| order.sequence)
        .fold(durable.service.executed, Sequence::max);
    let slots = durable.slots.range(last.next()..);
    let batches = slots.filter_map(|(_, slot)| durable.batches.get(&slot.digest));
    batches.map(|(_, batch)| batch.bytes()).collect()
}
