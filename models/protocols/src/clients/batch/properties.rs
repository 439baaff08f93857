//! The properties of batching, and the model that has them.

use quorate_protocols::clients::batch::client::Request;
use quorate_protocols::clients::batch::{Batch, Call, Event};

use super::history::{ANSWERED_ONCE, BOUNDS, History, ITS_OWN, ORDER, READ, Reached};
use super::{refinement, state_view};
use crate::common::prelude::*;
use crate::common::properties::{CALLS_RETURN, EXECUTED_ONCE, SERVES_WHILE_PARTITION};

pub(super) const TIDY: Property = Property {
    name: "nothing is left over",
    meaning: "The server remembers outcomes of only one batch for each batcher, and queues stay \
        within their limit.",
};

pub(super) const SERVER: NodeId = NodeId(0);

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property. Each item takes one timer that sends it, and one that restores the server's capacity.
const ROUNDS: u32 = 12;

pub(super) type Model = ClusterModel<Variant<Batch>, History>;
pub(super) type BatchBounds = Bounds<Batch, Request, Limits>;

#[derive(Clone, Debug, Default)]
pub(super) struct Limits {
    /// No client calls these nodes, and liveness asks nothing of them.
    pub(super) byzantine: NodeSet,
}

/// The model of a row, with all properties that every model has. `machine` is as [`Batch::new`].
pub(super) fn model(bounds: &BatchBounds, machine: fn(NodeId, NodeSet) -> Batch) -> Model {
    let settings = bounds.configured(machine(SERVER, bounds.all()));
    let batchers = settings.batchers.difference(bounds.limits.byzantine);
    let bytes_max = settings.bytes_max as usize;
    let fits =
        |one: &&Request| matches!(one, Request::Append { value } if value.len() <= bytes_max);
    let fitting = bounds.requests().filter(fits).count();
    let mut model = bounds
        .model(
            History::new(settings.clone()),
            |me| bounds.variant(machine(me, bounds.all())),
            numbered_by_kind(settings),
        )
        .state_view(state_view::draw)
        .contacts(batchers)
        .refines(refinement());
    let appended_once = EXECUTED_ONCE.means("No item is appended twice.");
    for property in [appended_once, ORDER, ANSWERED_ONCE, ITS_OWN, BOUNDS, READ] {
        model = model.always(observed(property), move |seen| {
            !seen.ghost.violations.of(property)
        });
    }
    model
        .always(TIDY, nothing_is_left_over)
        .recovers_with(
            CALLS_RETURN.means("Once faults end, every call at a live batcher returns."),
            ROUNDS,
            |state| nobody_waits(state.clients),
            |suffix| {
                suffix
                    .without_history()
                    .despite_if_any(batchers.len() - 1, batchers)
                    .then_serves(batchers, append_call(99, "z"), |event| {
                        matches!(event, Event::Returned { .. })
                    })
            },
        )
        .sometimes(observed("all calls return"), move |seen| {
            seen.ghost.returned.len() == fitting
        })
}

/// Makes the calls of each script. Appends are numbered from 0, and reads from 100.
fn numbered_by_kind(batch: Batch) -> impl FnMut(usize, &[Request]) -> Vec<Call> {
    let (mut appends, mut reads) = (0, 100);
    move |_, script| {
        let calls = script.iter().map(|request| {
            let next = match request {
                Request::Append { .. } => &mut appends,
                Request::Read { .. } => &mut reads,
            };
            *next += 1;
            call_of(&batch, *next - 1, request.clone())
        });
        calls.collect()
    }
}

pub(super) fn append_call(call_id: CallId, value: &str) -> Call {
    let value = value.into();
    Call::Append { call_id, value }
}

fn nothing_is_left_over(model: &Snapshot<'_, Variant<Batch>, History>) -> Result<(), Evidence> {
    let Batch {
        items_max,
        queue_max,
        ..
    } = model.ghost.settings;
    for (id, state) in model.running() {
        for (batcher, record) in &state.durable.batchers {
            let kept = record.outcomes.len();
            require!(
                kept <= items_max as usize,
                "{id} keeps {kept} outcomes for {batcher}, and a batch has at most {items_max}."
            )?;
        }
        let queued = state.volatile.queue.len();
        require!(
            queued <= queue_max,
            "{id} has queued {queued} items, and may queue {queue_max}."
        )?;
    }
    Ok(())
}

/// Requires that some run reaches a situation.
pub(super) fn reaching(name: &'static str, what: Reached) -> impl Fn(Model) -> Model {
    move |model| {
        model.sometimes(observed(name), move |seen| {
            seen.ghost.reached.contains(&what)
        })
    }
}

pub(super) fn reading(model: Model) -> Model {
    reaching("something is read", Reached::Page)(model)
}

/// Requires the crashes against which the serial numbers and the incarnations guard.
pub(super) fn with_crash_effects(model: Model) -> Model {
    model
        .sometimes(
            "the server crashes after it has appended an item that a batcher will send again",
            |snapshot| {
                crashed(snapshot).any(|(_, server)| {
                    snapshot.running().any(|(id, batcher)| {
                        server.batchers.get(&id).is_some_and(|known| {
                            known.incarnation == batcher.durable.incarnation
                                && batcher.volatile.first < known.next
                        })
                    })
                })
            },
        )
        .sometimes(
            "the server takes a batch from a restarted batcher",
            |snapshot| {
                snapshot
                    .durable_states()
                    .flat_map(|(_, durable)| durable.batchers.values())
                    .any(|known| known.incarnation > 1)
            },
        )
}

/// Adds the property for partitions that last: each one that cuts one link or isolates one node,
/// and leaves a batcher connected to the server.
pub(super) fn under_partitions(model: Model) -> Model {
    let members = NodeSet::first(model.len());
    let connected = move |partition: &Partition| connected_to(SERVER, members, partition);
    let mut partitions = Partition::partial(members);
    partitions.retain(|partition| !connected(partition).is_empty());
    model.tolerates_partitions(
        SERVES_WHILE_PARTITION.means(
            "While a partition lasts, each batcher that reaches the server empties its queue, and \
             can append.",
        ),
        Duration::from_secs(1),
        partitions,
        move |state, partition| {
            let mut batchers = state
                .running()
                .filter(|(id, _)| connected(partition).contains(*id));
            batchers.all(|(_, node)| node.volatile.queue.is_empty())
        },
        |suffix, partition| {
            suffix.without_history().then_serves(
                connected(partition),
                append_call(99, "z"),
                |event| matches!(event, Event::Returned { call_id: 99, .. }),
            )
        },
    )
}
