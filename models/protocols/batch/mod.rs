//! The model of [`quorate_protocols::clients::batch`].

use quorate_protocols::clients::batch::{Batch, Call, Event, Message};

mod history;
mod mutants;

use history::{History, Reached};
use mutants::Mutant;

use crate::prelude::*;

/// No item is appended twice.
const DONE_ONCE: &str = "executed at most once";
/// The items of one batcher are appended in the order of its calls.
const ORDER: &str = "order is kept";
/// No call returns twice.
const ANSWERED_ONCE: &str = "answered once";
/// The index in a reply is that of the call's own item, and only an item that is too long is refused as such.
const ITS_OWN: &str = "each item gets its own outcome";
/// No batch exceeds its limits of items and bytes.
const BOUNDS: &str = "bounds are kept";
/// A page is a part of the log, at its index and without gaps.
const READ: &str = "reads return appended items";
/// In a recovery every call at a live batcher returns.
const CALLS_RETURN: &str = "calls return";

const SERVER: NodeId = NodeId(0);
const ITEM_BYTES_MAX: u32 = 1;
const ITEMS_MAX: u32 = 2;
const BYTES_MAX: u32 = 3;

/// The most timers of a recovery: for each item one that sends it, and one that restores the capacity.
const ROUNDS: u32 = 12;

type Model = World<Variant<Batch>, History>;

/// The items that each client appends, one after the other.
type Scripts = &'static [&'static [&'static str]];

const THREE: Scripts = &[&["a"], &["b"], &["c"]];
const FOUR: Scripts = &[&["a"], &["b"], &["c"], &["d"]];
const TWO_EACH: Scripts = &[&["a", "b"], &["c", "d"]];
const ONE_TOO_LONG: Scripts = &[&["a"], &["bb"], &["c"]];
const TWO: Scripts = &[&["a"], &["b"]];
const ONE: Scripts = &[&["a", "b"]];

fn world(name: &str, batchers: usize, room: u32, scripts: Scripts, make: Make<'_, Batch>) -> Model {
    let nodes = NodeSet::first(1 + batchers);
    let batchers: NodeSet = nodes.iter().filter(|node| *node != SERVER).collect();
    let machines = nodes.iter().map(|me| {
        make(Batch {
            me,
            server: SERVER,
            batchers,
            items_max: ITEMS_MAX,
            bytes_max: BYTES_MAX,
            item_bytes_max: ITEM_BYTES_MAX,
            room,
            linger_ms: 5,
        })
    });
    let mut world = World::new(name, machines.collect(), History::default()).contacts(batchers);
    let mut call_ids = 0..;
    for values in scripts {
        let calls = values.iter().zip(&mut call_ids);
        world = world.client(calls.map(|(value, call_id)| Call::Append {
            call_id,
            value: (*value).to_owned(),
        }));
    }
    for property in [DONE_ONCE, ORDER, ANSWERED_ONCE, ITS_OWN, BOUNDS, READ] {
        world = world.always_observed(property, move |seen| !seen.ghost.violated.of(property));
    }
    world
        .recovers_with(
            CALLS_RETURN,
            ROUNDS,
            |state| nobody_waits(state.clients),
            |recovery| {
                let (call_id, value) = (99, "z".into());
                recovery
                    .without_history()
                    .despite(batchers.len() - 1, batchers)
                    .then_serves(batchers, Call::Append { call_id, value }, |event| {
                        matches!(event, Event::Returned { .. })
                    })
            },
        )
        .sometimes_observed("all calls return", |seen| {
            let calls: usize = scripts.iter().map(|script| script.len()).sum();
            seen.ghost.returned.len() == calls
        })
}

/// Adds a client that reads at the server, from each of these places on.
fn with_reads(world: Model, places: &[u64]) -> Model {
    let calls = places.iter().zip(100..).map(|(first, call_id)| Call::Read {
        call_id,
        first: *first,
        count: 9,
    });
    let world = world.client_at(SERVER, calls);
    reaches(world, "something is read", Reached::Page)
}

fn reaches(world: Model, name: &'static str, what: Reached) -> Model {
    world.sometimes_observed(name, move |seen| seen.ghost.reached.contains(&what))
}

/// True if the message belongs to a batch that was answered, or to an earlier incarnation of the batcher.
fn is_obsolete(sent: &Envelope<'_, Message>, to: &Node<Variant<Batch>>) -> bool {
    let Some(disk) = to.durable() else {
        return false;
    };
    match sent.message {
        Message::Items {
            incarnation, first, ..
        } => disk
            .batchers
            .get(&sent.from)
            .is_some_and(|batcher| (*incarnation, *first) < (batcher.incarnation, batcher.first)),
        Message::Taken {
            incarnation, first, ..
        } => to
            .up()
            .is_none_or(|state| *incarnation < disk.incarnation || *first < state.volatile.first),
    }
}

fn correct(name: &str, batchers: usize, room: u32, scripts: Scripts) -> Model {
    // The sender never matters: an obsolete message has no effect, whoever sent it.
    world(name, batchers, room, scripts, &Variant::correct).drop_obsolete(|_, _| true, is_obsolete)
}

fn mutant(mutant: Mutant, room: u32, scripts: Scripts) -> Model {
    world(&name_of(mutant), 1, room, scripts, &with(mutant))
}

/// Batching, its worlds and its mutants.
pub fn protocol() -> Protocol {
    Protocol {
        name: "batch",
        summary: "batching: each item is appended once, in order, and answered once",
        worlds: worlds(),
        mutants: [mutants(), weakened()].into_iter().flatten().collect(),
        obligations: vec![
            Obligation::obsolete("obsolete partial batches", || correct("", 1, 1, TWO)),
            Obligation::obsolete("obsolete with a crash", || {
                correct("", 1, 9, ONE).crashes(NodeSet::first(2), 1)
            }),
        ],
    }
}

fn worlds() -> Vec<Check> {
    let full = |world| {
        let world = reaches(world, "a batch is full", Reached::FullBatch);
        reaches(
            world,
            "a call returns while another waits",
            Reached::Partial,
        )
    };
    vec![
        Check::holds(821, 1_965, move || {
            full(correct("two-clients", 1, 9, TWO_EACH))
                .describe("one batcher; two clients append two items each")
        }),
        Check::holds(1_015, 2_593, move || {
            full(correct("partial", 1, 1, THREE))
                .describe("one batcher; the server has capacity for one item at a time")
        })
        .cross_checked(),
        Check::holds(655, 1_577, move || {
            let world = full(correct("too-long", 1, 1, ONE_TOO_LONG));
            reaches(world, "an item is refused", Reached::TooLong)
                .describe("the same, and one of the items is too long")
        }),
        Check::holds(8_413, 27_613, move || {
            full(correct("two-batchers", 2, 1, THREE))
                .describe("two batchers; the server has capacity for one item at a time")
        }),
        Check::holds(563, 1_431, || {
            with_reads(correct("read", 1, 9, ONE), &[0, 1])
                .describe(
                    "one batcher; a client appends, another reads the log; one crash of any node",
                )
                .crashes(NodeSet::first(2), 1)
        }),
        Check::holds(2_043, 4_749, || {
            correct("crash", 1, 1, TWO)
                .describe(
                    "one batcher; the server has capacity for one item at a time; two crashes",
                )
                .crashes(NodeSet::first(2), 2)
        })
        .cross_checked(),
    ]
}

fn mutants() -> Vec<Check> {
    vec![
        Check::violates(DONE_ONCE, 6, || {
            mutant(Mutant::RetryWithNewSerials, 1, TWO)
                .describe("a batcher sends all of a partly appended batch again, under new serials")
        }),
        Check::violates(DONE_ONCE, 4, || {
            mutant(Mutant::NoSerials, 9, ONE).describe("the server appends repeated items")
        }),
        Check::violates(DONE_ONCE, 6, || {
            mutant(Mutant::SerialsNotPersisted, 9, ONE)
                .describe("the server forgets in a crash which items it appended")
                .crashes(NodeSet::first(1), 1)
        }),
        Check::violates(ORDER, 10, || {
            mutant(Mutant::RequeuesAtTheEnd, 1, THREE)
                .describe("items that the server had no capacity for go to the end of the queue")
        }),
        Check::violates(ORDER, 3, || {
            mutant(Mutant::NewestFirst, 9, TWO).describe("a batcher sends the newest item first")
        }),
        Check::violates(ITS_OWN, 4, || {
            mutant(Mutant::IgnoresPartialAppend, 1, TWO)
                .describe("a batcher takes a partly appended batch for complete")
        }),
        Check::violates(ITS_OWN, 7, || {
            mutant(Mutant::AcceptsStaleReply, 9, ONE)
                .describe("a batcher takes the answer to an earlier batch for the present one's")
        }),
        Check::violates(ITS_OWN, 4, || {
            mutant(Mutant::OneFailsAll, 9, ONE_TOO_LONG)
                .describe("the server refuses a whole batch because one item is too long")
        }),
        Check::violates(ITS_OWN, 8, || {
            mutant(Mutant::IncarnationForgotten, 9, ONE)
                .describe("a batcher that restarts uses the serials of its last incarnation again")
                .crashes(NodeSet::first(2), 1)
        }),
        Check::violates(ANSWERED_ONCE, 5, || {
            mutant(Mutant::RepliesTwice, 9, ONE)
                .describe("a batcher replies to its calls once for each answer that arrives")
        }),
        Check::violates(BOUNDS, 7, || {
            mutant(Mutant::UnboundedBatch, 9, FOUR)
                .describe("a batcher sends its whole queue in one batch")
        }),
        Check::violates(CALLS_RETURN, 0, || {
            mutant(Mutant::NeverLingers, 9, ONE)
                .named("waits-until-full")
                .describe("a batch that is not full waits for more items without a timer")
        }),
        Check::violates(CALLS_RETURN, 2, || {
            mutant(Mutant::NoRetry, 9, ONE).describe("a batcher does not send a lost batch again")
        }),
    ]
}

/// The correct machine without something that it assumes.
fn weakened() -> Vec<Check> {
    vec![
        Check::violates(CALLS_RETURN, 6, || {
            world("lying-disk", 1, 9, ONE, &Variant::correct)
                .describe("the server's disk loses an answered item, and the server waits for it")
                .crashes(NodeSet::first(1), 1)
                .disk(Disk::Lying)
        }),
        Check::violates(READ, 9, || {
            with_reads(world("lying-disk-read", 2, 9, TWO, &Variant::correct), &[0])
                .describe(
                    "the server's disk loses an item that was read, and another takes its place",
                )
                .crashes(NodeSet::first(1), 1)
                .disk(Disk::Lying)
        }),
    ]
}
