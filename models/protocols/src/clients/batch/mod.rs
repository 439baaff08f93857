//! The model of [`quorate_protocols::clients::batch`].
//!
//! A *batcher* collects the items that clients append, and sends them in batches to a *server*,
//! which appends them to its log. A read returns a *page* of that log.

use quorate_checker::model::Draw;
use quorate_checker::state::Snapshot;
use quorate_protocols::clients::batch::{Batch, Call, Event, Message};

mod abstraction;
mod bugs;
mod deployed;
mod history;
mod simulation;
mod state_view;

pub use abstraction::{SPECIFICATION, refinement};
pub use simulation::SimulatedLog;

use bugs::Bug;
use history::{History, Reached};

use crate::common::prelude::*;

const DONE_ONCE: Property = Property {
    name: "executed at most once",
    meaning: "No item is appended twice.",
};
const ORDER: Property = Property {
    name: "order is kept",
    meaning: "The items of one batcher are appended in the order of its calls.",
};
const ANSWERED_ONCE: Property = Property {
    name: "answered once",
    meaning: "No call returns twice.",
};
const ITS_OWN: Property = Property {
    name: "each item gets its own outcome",
    meaning: "The index in a reply is the index of the call's own item.",
    // An item is refused as too long only if it exceeds the limit.
};
const BOUNDS: Property = Property {
    name: "bounds are kept",
    meaning: "No batch or page exceeds its limits of items and bytes.",
    // As an exception, a page always has room for one item.
};
const READ: Property = Property {
    name: "reads return appended items",
    meaning: "A page is a contiguous part of the log that starts at the requested index.",
};
const TIDY: Property = Property {
    name: "nothing is left over",
    meaning: "The server remembers outcomes of only one batch for each batcher, and queues stay \
        within their limit.",
};
const CALLS_RETURN: Property = Property {
    name: "calls return",
    meaning: "Once faults end, every call at a live batcher returns.",
};

const SERVER: NodeId = NodeId(0);

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property. Each item takes one timer that sends it, and one that restores the server's capacity.
const ROUNDS: u32 = 12;

type Model = ClusterModel<Variant<Batch>, History>;

/// The items that each client appends, one after the other.
type Scripts = &'static [&'static [&'static str]];

const THREE: Scripts = &[&["a"], &["b"], &["c"]];
const FOUR: Scripts = &[&["a"], &["b"], &["c"], &["d"]];
const ONE_TOO_LONG: Scripts = &[&["a"], &["bb"], &["c"]];
const TWO: Scripts = &[&["a"], &["b"]];
const ONE: Scripts = &[&["a", "b"]];

/// The settings of a node: a batch has at most two items and three bytes, and the server refuses
/// items longer than one byte. `room` is the number of items that the server has capacity for at a
/// time.
fn small(me: NodeId, members: NodeSet, room: u32) -> Batch {
    Batch {
        items_max: 2,
        bytes_max: 3,
        item_bytes_max: 1,
        room,
        linger_ms: 5,
        ..Batch::new(me, members)
    }
}

fn model(name: &str, batchers: usize, room: u32, scripts: Scripts, make: Make<'_, Batch>) -> Model {
    let members = NodeSet::first(1 + batchers);
    let machines = members.iter().map(|me| make(small(me, members, room)));
    model_of(name, machines.collect(), batchers, scripts)
        .random_calls(move |draw| any_call(draw, scripts.len()))
}

/// A random client request. The first clients are `writers`, and any further one reads at the
/// server.
fn any_call(draw: &mut Draw, writers: usize) -> Call {
    let call_id = draw.id;
    if writers <= draw.client {
        return Call::Read {
            call_id,
            first: draw.rng.below(3),
            count: 9,
        };
    }
    // The history tells items apart by their values, and most servers take only those of one byte.
    let unscripted = ('A'..='Z').chain('0'..='9').chain('e'..='w');
    let own = (1..).zip(unscripted).find(|(id, _)| *id == call_id);
    let value = match own {
        Some((_, letter)) if !draw.rng.one_in(4) => letter.to_string(),
        Some(_) | None => format!("{call_id:02}"),
    };
    Call::Append { call_id, value }
}

/// A model of these machines, with all properties. Clients call the first `batchers` batchers.
fn model_of(name: &str, machines: Vec<Variant<Batch>>, batchers: usize, scripts: Scripts) -> Model {
    let settings = machines[0].machine().clone();
    let batchers: NodeSet = settings.batchers.iter().take(batchers).collect();
    let items = scripts.iter().copied().flatten();
    let fitting = items
        .filter(|item| item.len() <= settings.bytes_max as usize)
        .count();
    let mut model = ClusterModel::new(name, machines, History::new(settings))
        .state_view(state_view::draw)
        .contacts(batchers)
        .refines(refinement());
    let mut call_ids = 0..;
    for values in scripts {
        let calls = values.iter().zip(&mut call_ids);
        model = model.client(calls.map(|(value, call_id)| Call::Append {
            call_id,
            value: (*value).to_owned(),
        }));
    }
    for property in [DONE_ONCE, ORDER, ANSWERED_ONCE, ITS_OWN, BOUNDS, READ] {
        // `observed`: the property reads only the history variable, the clients and the remaining
        // faults.
        model = model.always(observed(property), move |seen| {
            !seen.ghost.violated.of(property)
        });
    }
    model
        .always(TIDY, nothing_is_left_over)
        .recovers_with(
            CALLS_RETURN,
            ROUNDS,
            |state| nobody_waits(state.clients),
            |suffix| {
                let call_id = 99;
                let value = "z".into();
                suffix
                    .without_history()
                    .despite_if_any(batchers.len() - 1, batchers)
                    .then_serves(batchers, Call::Append { call_id, value }, |event| {
                        matches!(event, Event::Returned { .. })
                    })
            },
        )
        .sometimes(observed("all calls return"), move |seen| {
            seen.ghost.returned.len() == fitting
        })
}

fn nothing_is_left_over(model: &Snapshot<'_, Variant<Batch>, History>) -> bool {
    let settings = &model.ghost.settings;
    model.running().all(|(_, state)| {
        let mut records = state.durable.batchers.values();
        records.all(|record| record.outcomes.len() <= settings.items_max as usize)
            && state.volatile.queue.len() <= settings.queue_max
    })
}

/// Adds a client that reads at the server, starting at each of the given indices.
fn with_reads(model: Model, places: &[u64]) -> Model {
    let calls = places.iter().zip(100..).map(|(first, call_id)| Call::Read {
        call_id,
        first: *first,
        count: 9,
    });
    let model = model.client_at(SERVER, calls);
    reaches(model, "something is read", Reached::Page)
}

fn reaches(model: Model, name: &'static str, what: Reached) -> Model {
    model.sometimes(observed(name), move |seen| {
        seen.ghost.reached.contains(&what)
    })
}

/// Requires the crashes against which the serial numbers and the incarnations guard.
fn with_crash_effects(model: Model) -> Model {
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

/// True if the message can no longer affect its receiver, because it belongs to a batch that was
/// answered, or to an earlier incarnation of the batcher.
fn is_obsolete(sent: &Envelope<'_, Message>, to: &NodeState<Variant<Batch>>) -> bool {
    let Some(durable) = to.durable() else {
        return false;
    };
    match sent.message {
        Message::Items {
            incarnation, first, ..
        } => durable
            .batchers
            .get(&sent.from)
            .is_some_and(|batcher| (*incarnation, *first) < (batcher.incarnation, batcher.first)),
        Message::Taken {
            incarnation, first, ..
        } => to.up().is_none_or(|state| {
            *incarnation < durable.incarnation || *first < state.volatile.first
        }),
    }
}

fn correct(name: &str, batchers: usize, room: u32, scripts: Scripts) -> Model {
    // The sender never matters: an obsolete message has no effect, whoever sent it.
    model(name, batchers, room, scripts, &Variant::correct).drop_obsolete(|_, _| true, is_obsolete)
}

fn buggy(bug: Bug, room: u32, scripts: Scripts) -> Model {
    model(&name_of(bug), 1, room, scripts, &with(bug))
}

/// Batching, its models and its seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: [models(), deployed::models()]
            .into_iter()
            .flatten()
            .collect(),
        bugs: [bugs(), deployed::bugs(), weakened()]
            .into_iter()
            .flatten()
            .collect(),
        soundness_checks: vec![
            SoundnessCheck::obsolete("obsolete partial batches", || correct("", 1, 1, TWO)),
            SoundnessCheck::obsolete("obsolete with a crash", || {
                correct("", 1, 9, ONE).crashes(NodeSet::first(2), 1)
            }),
        ],
        ..Suite::named(
            "batch",
            "batching: no item is appended twice, and each batcher's items keep their order",
        )
    }
}

fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            let model = correct("too-long", 1, 1, ONE_TOO_LONG);
            let model = reaches(model, "a batch is full", Reached::FullBatch);
            let model = reaches(
                model,
                "a call returns while another waits",
                Reached::Partial,
            );
            reaches(model, "an item is refused", Reached::TooLong)
                .describe("one batcher; the server takes one item at a time; one item is too long")
        }),
        Check::holds(|| {
            with_reads(correct("read", 1, 9, ONE), &[0, 1])
                .describe(
                    "one batcher; a client appends, another reads the log; one crash of any node",
                )
                .crashes(NodeSet::first(2), 1)
        }),
        Check::holds(|| {
            let model = correct("crash", 1, 1, TWO)
                .describe(
                    "one batcher; the server has capacity for one item at a time; two crashes",
                )
                .crashes(NodeSet::first(2), 2);
            with_crash_effects(model)
        }),
    ]
}

fn bugs() -> Vec<Check> {
    vec![
        Check::violates(DONE_ONCE, || {
            buggy(Bug::NoSerials, 9, ONE).describe("the server appends repeated items")
        }),
        Check::violates(ORDER, || {
            buggy(Bug::RequeuesAtTheEnd, 1, THREE)
                .describe("items that the server had no capacity for go to the end of the queue")
        }),
        Check::violates(ITS_OWN, || {
            buggy(Bug::AcceptsStaleReply, 9, ONE)
                .describe("a batcher takes the answer to an earlier batch for the present one's")
        }),
        Check::violates(ANSWERED_ONCE, || {
            buggy(Bug::RepliesTwice, 9, ONE)
                .describe("a batcher replies to its calls once for each answer that arrives")
        }),
        Check::violates(BOUNDS, || {
            buggy(Bug::UnboundedBatch, 9, FOUR)
                .describe("a batcher sends its whole queue in one batch")
        }),
        Check::violates(CALLS_RETURN, || {
            buggy(Bug::NeverLingers, 9, ONE)
                .named("waits-until-full")
                .describe("a batch that is not full waits for more items without a timer")
        }),
        Check::violates(CALLS_RETURN, || {
            buggy(Bug::NoRetry, 9, ONE).describe("a batcher does not send a lost batch again")
        }),
    ]
}

/// Models in which the correct machine fails, because one of its assumptions does not hold.
fn weakened() -> Vec<Check> {
    vec![
        Check::violates(CALLS_RETURN, || {
            model("lying-disk", 1, 9, ONE, &Variant::correct)
                .describe("the server's disk loses an answered item, and the server waits for it")
                .crashes(NodeSet::first(1), 1)
                .disk(DiskModel::Lying)
                .outside_specification("a disk loses writes that it acknowledged")
        }),
        Check::violates(READ, || {
            with_reads(model("lying-disk-read", 2, 9, TWO, &Variant::correct), &[0])
                .describe(
                    "the server's disk loses an item that was read, and another takes its place",
                )
                .crashes(NodeSet::first(1), 1)
                .disk(DiskModel::Lying)
                .outside_specification("a disk loses writes that it acknowledged")
        }),
    ]
}
