//! Models of the batching protocol with the settings that `quorate serve` uses: those of
//! [`Batch::new`], but with smaller size limits.

use quorate_checker::model::Byzantine;
use quorate_protocols::clients::batch::client::Request;
use quorate_protocols::clients::batch::{Batch, Message, Outcome, Refusal};

use super::history::Reached;
use super::properties::{
    self, BatchBounds, Model, SERVER, append_call, reaching, reading, under_partitions,
    with_crash_effects,
};
use super::{any_call, append, little_room, read, reduced, writer, writers};
use crate::common::prelude::*;

/// A batcher that sends malformed batches.
const FAULTY: NodeId = NodeId(3);
/// A node that is not a member.
const STRANGER: NodeId = NodeId(4);

fn model(bounds: &BatchBounds) -> Model {
    properties::model(bounds, |me, members| Batch {
        items_max: 2,
        bytes_max: 4,
        item_bytes_max: 3,
        room: 9,
        queue_max: 3,
        page_items_max: 3,
        page_bytes_max: 2,
        ..Batch::new(me, members)
    })
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite
        .table(model)
        .about("deployed settings with small sizes");
    let refusing = |name, refusal| reaching(name, Reached::Refused(refusal));
    let competing = || writers(3, &["a", "b"]).set(little_room);
    table
        .holds("deployed-crash", competing().crashes(1))
        .about("a further client appends at the server")
        .with(|model| {
            reduced(model)
                .client_at(SERVER, [append_call(100, "x")])
                .random_calls(|draw| any_call(draw, 2))
                .sometimes("the server is at its capacity", |model| {
                    model.running().any(|(_, node)| node.volatile.taken == 1)
                })
        })
        .with(reaching("a batch is full", Reached::FullBatch))
        .with(with_crash_effects)
        .with(refusing("the server is called", Refusal::NoBatcher))
        .for_playground();
    table
        .holds("deployed-partition", competing())
        .about("then a partition lasts")
        .with(reduced)
        .with(under_partitions);
    let long = [append("dddd"), append("eeeee")];
    table
        .holds(
            "deployed-bytes",
            writers(2, &["a", "bbb", "cc"]).client(long),
        )
        .with(reduced)
        .with(reaching("the server refuses an item", Reached::TooLong))
        .with(refusing("no batch fits an item", Refusal::TooLong))
        .with(refusing("the queue is full", Refusal::Full))
        .with(|model| {
            model.sometimes("the first batch has waited for a second item", |model| {
                let mut nodes = model.running();
                nodes.any(|(_, node)| node.volatile.first == 1 && node.volatile.in_flight == 2)
            })
        });
    // The reads are cut short by the limits of a page or by the requested count, or start beyond
    // the end of the log.
    let pages = |items| {
        let one = Request::Read { first: 0, count: 1 };
        writer(2, items).client_at(SERVER, [read(0), read(1), one, read(9)])
    };
    table
        .holds("deployed-pages", pages(&["a", "", "b", "c"]))
        .with(reduced)
        .with(reading);
    table
        .holds("deployed-long-items", pages(&["", "aaa", "b"]))
        .about("one item is longer than a page")
        .with(reduced)
        .with(reading);
    // The other models drop obsolete messages, such as copies of an answered batch, and so never
    // run the code that must ignore them.
    table
        .holds("deployed-repeats", writer(2, &["a", "b", "c"]).crashes(1))
        .about("no message is dropped as obsolete");
    let misfits = NodeSet::from_iter([FAULTY, STRANGER]);
    let bounds = writer(5, &["a", "b"])
        .client_at(NodeId(1), [read(0)])
        .set(|batch| _ = batch.batchers.remove(STRANGER))
        .limit(|limits| limits.byzantine = misfits);
    table
        .holds("misfits", bounds)
        .about("a batcher, and a node that is no member, send what must be ignored")
        .with(move |model| {
            reduced(model)
                .byzantine(misfits, Misfits)
                .bounded_by(
                    "the Byzantine nodes forge only six messages, all malformed or misdirected",
                )
                .outside_specification("two nodes forge messages")
                .never(TransitionKind::FORGE)
        })
        .with(refusing("a batcher is read", Refusal::NotHere));
}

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
