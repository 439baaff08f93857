//! The properties of a replica with the deployed settings (those of `quorate serve`), apart from
//! those about permanent partitions.

use quorate_checker::state::NodeStates as _;
use quorate_protocols::consensus::pbft::{
    Call, Durable, Event, Message, OPERATION_BYTES_MAX, Reply, Sequence, Timer, Watermarks,
};

use super::Model;
use super::prefix::index;
use crate::common::prelude::*;
use crate::consensus::pbft::Replica;
use crate::consensus::pbft::properties::{
    EXECUTED, LINEARIZABLE_STORE, Nodes, SERVES, STABLE, is_supported,
};
use crate::consensus::pbft::safety::with_safety;

pub(super) const MEMORY: Property = Property {
    name: "memory is bounded",
    meaning: "A replica stores no more requests, batches, votes and states than its settings \
        allow.",
};
pub(super) const OUTLASTS: Property = Property {
    name: "a state outlasts its transfer",
    meaning: "A correct replica that stays up can finish sending any state that it has begun to \
        send.",
};
pub(super) const SPARES_LINKS: Property = Property {
    name: "a primary does not flood its links",
    meaning: "A primary limits the bytes of its batches in flight, and rarely repeats a long \
        batch.",
};

/// The number of timers that may fire in the fair, fault-free run that checks liveness: enough to
/// replace two primaries.
const TIMER_FIRINGS_MAX: u32 = 400;

/// Adds the safety properties of every model with the deployed settings. All replicas have the
/// sizes of `replica`.
pub(super) fn with_deployed_safety(model: Model, replica: &Replica) -> Model {
    let honest = replica.sizes.honest;
    let replica = replica.clone();
    with_safety(model, replica.watermarks.window)
        .always(observed(LINEARIZABLE_STORE), |seen| {
            seen.ghost.clients.0.is_linearizable()
        })
        .always(of_nodes(STABLE), move |nodes| is_supported(nodes, honest))
        .always(of_nodes(MEMORY), move |nodes| {
            let replicas = &nodes[..replica.sizes.replicas.len()];
            replicas.running().try_for_each(|(node, state)| {
                keeps_small_items(&replica, node, state)?;
                keeps_few_items(&replica, node, state)
            })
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

type ReplicaState = State<Variant<Replica>>;

/// No batch or request is larger than the settings allow.
fn keeps_small_items(
    replica: &Replica,
    node: NodeId,
    state: &ReplicaState,
) -> Result<(), Evidence> {
    let State { durable, volatile } = state;
    let batches = || durable.batches.values().map(|(_, batch)| batch);
    let (count_max, bytes_max) = (replica.batch_requests_max, replica.batch_bytes_max);
    for batch in batches().filter(|batch| batch.0.len() != 1) {
        let (count, bytes) = (batch.0.len(), batch.bytes());
        require!(
            count <= count_max as usize && bytes <= bytes_max,
            "{node} stores a batch of {count} requests and {bytes} bytes, but the limits are \
             {count_max} and {bytes_max}."
        )?;
    }
    let alone = batches().filter(|batch| batch.0.len() == 1);
    let waiting = volatile.pending.values().chain(volatile.reads.values());
    let mut requests = alone.flat_map(|batch| &batch.0).chain(waiting);
    requests.try_for_each(|request| {
        let bytes = request.value.operation.bytes();
        require!(
            bytes <= OPERATION_BYTES_MAX,
            "{node} stores a request of {bytes} bytes, but the limit is {OPERATION_BYTES_MAX}."
        )
    })
}

/// The replica stores no more than the table in its page of the book says.
fn keeps_few_items(replica: &Replica, node: NodeId, state: &ReplicaState) -> Result<(), Evidence> {
    let State { durable, volatile } = state;
    let low = durable.low();
    let batches = durable.batches.values().map(|(last, _)| last);
    let snapshots = durable.snapshots.keys().filter(|at| **at != low);
    for (item, first) in [
        ("a batch", batches.min()),
        ("a certificate", durable.certificates.keys().next()),
        ("votes", volatile.votes.keys().next()),
        ("checkpoint votes", volatile.checkpoints.keys().next()),
        ("a snapshot", snapshots.min()),
    ] {
        let Some(first) = first else { continue };
        require!(
            low < *first,
            "{node} keeps {item} for {first:?}, although its checkpoint at {low:?} is stable."
        )?;
    }
    let Watermarks { interval, window } = replica.watermarks;
    for by in replica.sizes.replicas {
        let votes = volatile.checkpoints.values();
        let count = votes.filter(|voters| voters.contains_key(&by)).count();
        let limit = window / interval + 1;
        require!(
            count as u64 <= limit,
            "{node} keeps the votes of {by} for {count} checkpoints, but the limit is {limit}."
        )?;
    }
    let room = replica.pending_max;
    for (items, count, limit) in [
        (
            "trees",
            volatile.trees.len(),
            durable.snapshots.len().max(1),
        ),
        ("pending requests", volatile.pending.len(), room),
        ("arrivals of requests", volatile.arrivals.len(), room),
        ("waiting reads", volatile.reads.len(), room),
    ] {
        require!(
            count <= limit,
            "{node} keeps {count} {items}, but the limit is {limit}."
        )?;
    }
    Ok(())
}

/// The condition of [`OUTLASTS`].
pub(super) fn sources_keep_their_states(nodes: &Nodes<'_>) -> Result<(), Evidence> {
    for (node, State { volatile, .. }) in nodes.running() {
        if let (Some(fetching), Some(source)) = (&volatile.fetching, &volatile.source)
            && let Some(sender) = nodes[index(source.node)].up()
        {
            let checkpoint = fetching.stable.checkpoint;
            let lent = sender.volatile.loans.values().map(|loan| &loan.tree);
            let mut kept = sender.volatile.trees.values().chain(lent);
            require!(
                kept.any(|tree| tree.checkpoint() == checkpoint),
                "{node} is fetching {checkpoint:?} from {}, which has dropped that state.",
                source.node
            )?;
        }
    }
    Ok(())
}

/// The condition of [`SPARES_LINKS`]: a primary leaves room on its links for votes. `machine` is
/// the replica without the bounds of a model.
pub(super) fn spares_links(
    machine: &Variant<Replica>,
    state: &ReplicaState,
) -> Result<(), Evidence> {
    let replica = machine.machine();
    let (me, limit) = (replica.me, replica.flight_bytes_max);
    if replica.sizes.primary(state.durable.view) != me {
        return Ok(());
    }
    let sizes = sizes_in_flight(&state.durable);
    let (count, bytes) = (sizes.len(), sizes.iter().sum::<usize>());
    require!(
        count <= 1 || bytes <= limit,
        "The primary {me} has {count} batches of {bytes} bytes in all in flight, but the limit is \
         {limit}."
    )?;
    let short = replica.short_bytes_max;
    if sizes.iter().all(|bytes| *bytes <= short) {
        return Ok(());
    }
    let mut copy = state.clone();
    let mut repeats_long_batch = || {
        let mut out = Outbox::default();
        machine.on_timer(&mut copy, Timer::Resend, &mut out);
        out.drain().any(|output| {
            matches!(output, Output::Send { message: Message::PrePrepare { batch, .. }, .. }
                if batch.bytes() > short)
        })
    };
    let first = repeats_long_batch();
    let second = repeats_long_batch();
    require!(
        !(first && second),
        "The primary {me} would repeat a batch of more than {short} bytes at each of the next two \
         firings of its timer Resend."
    )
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
