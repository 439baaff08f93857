//! Draws the server with its log and the outcomes that it remembers, and a batcher with its queue.
//! An item has the same colour everywhere, and `#2` is its serial number at its batcher.

use crate::common::state_view::{colour_of, short, with_facts};
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_protocols::clients::batch::{Batch, Durable, Outcome, Volatile};

use crate::common::prelude::*;

pub(super) fn draw(node: &Drawn<'_, Variant<Batch>>) -> StateView {
    let batch = node.machine.machine();
    if node.id == batch.server {
        return of_server(batch, node.durable, node.volatile);
    }
    let queue = node.volatile.into_iter().flat_map(|memory| {
        (0..).zip(memory.queue.iter()).map(|(place, (_, value))| {
            let is_sent = place < u64::from(memory.in_flight);
            let stage = if is_sent { ",sent" } else { "" };
            item(value).note(format!("#{}{stage}", memory.first + place))
        })
    });
    StateView::default().of_kind("batcher").row("queue", queue)
}

fn of_server(batch: &Batch, durable: &Durable, volatile: Option<&Volatile>) -> StateView {
    let is_full = volatile.is_some_and(|volatile| batch.room <= volatile.taken);
    let log = (0..).zip(durable.log.iter());
    let log = log.map(|(index, value)| item(value).settled(true).at(index));
    let state_view = with_facts([is_full.then(|| "no capacity".to_owned())])
        .of_kind("server")
        .row("log", log);
    let outcomes = durable.batchers.iter().flat_map(|(id, batcher)| {
        batcher.outcomes.iter().map(move |(serial, outcome)| {
            let text = match outcome {
                Outcome::Appended(index) => format!("{id}#{serial}→log{index}"),
                Outcome::TooLong => format!("{id}#{serial}→long"),
            };
            Tile::new(text).settled(true)
        })
    });
    state_view.row_if_any("outcomes", outcomes)
}

fn item(value: &str) -> Tile {
    Tile::new(short(value)).colour(colour_of(value))
}
