//! Models of the batching protocol with the settings that `quorate serve` uses: those of
//! [`Batch::new`], but with smaller size limits.

use quorate_checker::model::Byzantine;
use quorate_protocols::clients::batch::{Batch, Call, Event, Message, Outcome, Refusal};

use super::bugs::Bug;
use super::history::Reached;
use super::{
    Model, ONE, SERVER, Scripts, TIDY, TWO, any_call, buggy, is_obsolete, model_of, reaches,
    with_crash_effects,
};
use crate::common::prelude::*;

const SERVES: Property = Property {
    name: "serves while a partition lasts",
    meaning: "While a partition lasts, each batcher that reaches the server empties its queue, and \
        can append.",
};

fn machine(me: NodeId, members: NodeSet, room: u32) -> Variant<Batch> {
    Variant::correct(Batch {
        items_max: 2,
        bytes_max: 4,
        item_bytes_max: 3,
        room,
        queue_max: 3,
        page_items_max: 3,
        page_bytes_max: 2,
        ..Batch::new(me, members)
    })
}

fn deployed(name: &str, batchers: usize, room: u32, scripts: Scripts) -> Model {
    let members = NodeSet::first(1 + batchers);
    let machines = members.iter().map(|me| machine(me, members, room));
    model_of(name, machines.collect(), batchers, scripts).drop_obsolete(|_, _| true, is_obsolete)
}

fn read(call_id: CallId, first: u64, count: u32) -> Call {
    Call::Read {
        call_id,
        first,
        count,
    }
}

fn bytes() -> Model {
    let scripts: Scripts = &[&["a"], &["bbb"], &["cc"], &["dddd", "eeeee"]];
    let model = deployed("deployed-bytes", 1, 9, scripts);
    let model = reaches(model, "the server refuses an item", Reached::TooLong);
    let model = reaches(
        model,
        "no batch fits an item",
        Reached::Refused(Refusal::TooLong),
    );
    reaches(model, "the queue is full", Reached::Refused(Refusal::Full)).sometimes(
        "the first batch has waited for a second item",
        |model| {
            let mut nodes = model.running();
            nodes.any(|(_, node)| node.volatile.first == 1 && node.volatile.in_flight == 2)
        },
    )
}

/// A model with an extra client that reads the log. Its reads are cut short by the limits of a page
/// or by the requested count, or start beyond the end of the log.
fn pages(name: &str, scripts: Scripts) -> Model {
    let reads = [
        read(100, 0, 9),
        read(101, 1, 9),
        read(102, 0, 1),
        read(103, 9, 9),
    ];
    let model = deployed(name, 1, 9, scripts).client_at(SERVER, reads);
    reaches(model, "something is read", Reached::Page)
}

fn crash() -> Model {
    let append = Call::Append {
        call_id: 100,
        value: "x".into(),
    };
    let model = deployed("deployed-crash", 2, 1, TWO)
        .client_at(SERVER, [append])
        .random_calls(|draw| any_call(draw, TWO.len()))
        .crashes(NodeSet::first(3), 1)
        .sometimes("the server is at its capacity", |model| {
            model.running().any(|(_, node)| node.volatile.taken == 1)
        });
    reaches(
        with_crash_effects(model),
        "the server is called",
        Reached::Refused(Refusal::NoBatcher),
    )
}

/// A model that keeps obsolete messages, such as copies of an answered batch. The other models drop
/// them to save states, and so never run the code that must ignore them.
fn repeats() -> Model {
    let members = NodeSet::first(2);
    let machines = members.iter().map(|me| machine(me, members, 9));
    model_of(
        "deployed-repeats",
        machines.collect(),
        1,
        &[&["a", "b", "c"]],
    )
    .crashes(members, 1)
}

/// A batcher that sends malformed batches.
const FAULTY: NodeId = NodeId(3);
/// A node that is not a member.
const STRANGER: NodeId = NodeId(4);

/// The behaviour of the two Byzantine nodes. They send only messages that the receivers must
/// ignore.
struct Misfits;

impl Byzantine<Variant<Batch>> for Misfits {
    fn forge(
        &self,
        me: NodeId,
        _: &mut dyn Iterator<Item = Envelope<'_, Message>>,
    ) -> Vec<(NodeId, Message)> {
        let items = |first, count| Message::Items {
            incarnation: 1,
            first,
            values: vec!["x".into(); count],
        };
        if me == STRANGER {
            return vec![(SERVER, items(1, 1))];
        }
        let taken = Message::Taken {
            incarnation: 1,
            first: 1,
            outcomes: vec![Outcome::Appended(7)],
        };
        vec![
            // An empty batch, a batch that is too large, and a batch that follows a gap.
            (SERVER, items(1, 0)),
            (SERVER, items(1, 3)),
            (SERVER, items(2, 1)),
            // A batch to a node that is not the server, and an answer from a node that is not the
            // server.
            (NodeId(1), items(1, 1)),
            (NodeId(1), taken),
        ]
    }
}

fn misfits() -> Model {
    let members = NodeSet::first(4);
    let machines = NodeSet::first(5).iter().map(|me| machine(me, members, 9));
    let model = model_of("misfits", machines.collect(), 2, ONE)
        .drop_obsolete(|_, _| true, is_obsolete)
        .client_at(NodeId(1), [read(100, 0, 9)])
        .byzantine(NodeSet::from_iter([FAULTY, STRANGER]), Misfits)
        .bounded_by("the Byzantine nodes forge only six messages, all malformed or misdirected")
        .outside_specification("two nodes forge messages")
        .never(TransitionKind::FORGE);
    reaches(
        model,
        "a batcher is read",
        Reached::Refused(Refusal::NotHere),
    )
}

/// Adds the property [`SERVES`] to a model of two batchers, under every partition that cuts one
/// link or isolates one node that leaves a batcher connected to the server.
fn under_partitions(model: Model) -> Model {
    let members = NodeSet::first(3);
    let connected = move |partition: &Partition| connected_to(SERVER, members, partition);
    let mut partitions = Partition::partial(members);
    partitions.retain(|partition| !connected(partition).is_empty());
    model.tolerates_partitions(
        SERVES,
        Duration::from_secs(1),
        partitions,
        move |state, partition| {
            let mut batchers = state
                .running()
                .filter(|(id, _)| connected(partition).contains(*id));
            batchers.all(|(_, node)| node.volatile.queue.is_empty())
        },
        |suffix, partition| {
            let append = Call::Append {
                call_id: 99,
                value: "z".into(),
            };
            suffix
                .without_history()
                .then_serves(connected(partition), append, |event| {
                    matches!(event, Event::Returned { call_id: 99, .. })
                })
        },
    )
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            under_partitions(deployed("deployed-partition", 2, 1, TWO))
                .describe("two batchers compete for a capacity of one item, and a partition lasts")
        }),
        Check::holds(|| {
            bytes().describe(
                "one batcher with a queue of three; four clients append items of one to five bytes",
            )
        }),
        Check::holds(|| {
            pages("deployed-pages", &[&["a", "", "b", "c"]])
                .describe("one batcher; a client appends four items, and another reads four pages")
        }),
        Check::holds(|| {
            pages("deployed-long-items", &[&["", "aaa", "b"]])
                .describe("the same with an empty item, and one that is longer than a page")
        }),
        Check::holds(|| {
            crash()
                .describe("two batchers; the server has capacity for one item at a time; one crash")
        })
        .for_playground(),
        Check::holds(|| {
            repeats().describe(
                "one batcher; a client appends three items; one crash; no message is dropped",
            )
        }),
        Check::holds(|| {
            misfits().describe(
                "two correct batchers; a third, and a node that is no member, send what must be \
                 ignored",
            )
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(SERVES, || {
            let model = super::model("no-retry-under-a-partition", 2, 9, ONE, &with(Bug::NoRetry));
            under_partitions(model.except(super::CALLS_RETURN))
                .describe("a batcher that still reaches the server does not repeat a lost batch")
        }),
        Check::violates(TIDY, || {
            buggy(Bug::KeepsAllOutcomes, 9, &[&["a", "b", "c"]])
                .describe("the server keeps the outcome of every item forever")
        }),
    ]
}
