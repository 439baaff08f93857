//! Models, properties and seeded bugs of [`quorate_protocols::clients::batch`].
//!
//! A *batcher* collects the items that clients append, and sends them in batches to a *server*,
//! which appends them to its log. A read returns a *page* of that log.

use quorate_checker::model::Draw;
use quorate_protocols::clients::batch::client::Request;
use quorate_protocols::clients::batch::{Batch, Call, Message};

mod abstraction;
mod bugs;
mod deployed;
mod history;
mod properties;
mod simulation;
mod state_view;

pub use abstraction::{SPECIFICATION, refinement};
pub use simulation::SimulatedLog;

use crate::common::prelude::*;
use history::Reached;
use properties::{BatchBounds, Model, SERVER, reaching, reading, with_crash_effects};

/// Batching, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let summary = "batching: no item is appended twice, and each batcher's items keep their order";
    let mut suite = Suite::named("batch", summary)
        .source("src/protocols/src/clients/batch.rs")
        .keywords(&["request batching"]);
    deployed::add(&mut suite);
    models(&mut suite);
    bugs::add(&mut suite);
    suite
}

fn append(value: &str) -> Request {
    let value = value.into();
    Request::Append { value }
}

/// A read from the index `first`, of more items than any log has.
fn read(first: u64) -> Request {
    Request::Read { first, count: 9 }
}

/// `count` nodes, and one client for each item.
fn writers(count: usize, items: &[&str]) -> BatchBounds {
    items
        .iter()
        .fold(nodes(count), |bounds, item| bounds.client([append(item)]))
}

/// `count` nodes, and one client that appends all items.
fn writer(count: usize, items: &[&str]) -> BatchBounds {
    nodes(count).client(items.iter().copied().map(append))
}

/// The server has capacity for one item at a time.
fn little_room(batch: &mut Batch) {
    batch.room = 1;
}

/// The model of a row, with tiny batches.
fn model(bounds: &BatchBounds) -> Model {
    let small = |me, members| Batch {
        items_max: 2,
        bytes_max: 3,
        item_bytes_max: 1,
        room: 9,
        linger_ms: 5,
        ..Batch::new(me, members)
    };
    let appends = |script: &&Vec<Request>| matches!(script[..], [Request::Append { .. }, ..]);
    let writers = bounds.scripts.iter().filter(appends).count();
    properties::model(bounds, small).random_calls(move |draw| any_call(draw, writers))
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

fn models(suite: &mut Suite) {
    let mut table = suite
        .table(|bounds| reduced(model(bounds)))
        .about("batches of 2 items of 1 byte");
    table
        .holds("too-long", writers(2, &["a", "bb", "c"]).set(little_room))
        .with(reaching("a batch is full", Reached::FullBatch))
        .with(reaching(
            "a call returns while another waits",
            Reached::Partial,
        ))
        .with(reaching("an item is refused", Reached::TooLong));
    let reader = writer(2, &["a", "b"]).client_at(SERVER, [read(0), read(1)]);
    table.holds("read", reader.crashes(1)).with(reading);
    let competing = || writers(2, &["a", "b"]).set(little_room);
    table
        .holds("crash", competing().crashes(2))
        .with(with_crash_effects);

    let obsolete = SoundnessCheck::obsolete;
    table.sound(obsolete, "obsolete partial batches", competing());
    table.sound(
        obsolete,
        "obsolete with a crash",
        writer(2, &["a", "b"]).crashes(1),
    );
}

fn reduced(model: Model) -> Model {
    // The sender never matters: an obsolete message has no effect, whoever sent it.
    model.drop_obsolete(|_, _| true, is_obsolete)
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
