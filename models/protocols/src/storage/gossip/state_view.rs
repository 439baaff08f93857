//! Draws a node of the gossip store: its versions with their dots (origin and logical time), the
//! writes that it counts as seen, the repairs under way, and the neighbours' acknowledgements
//! (*reports*) by which it decides to remove tombstones.
//!
//! A tile such as `n1≤2` stands for the writes of n1 up to time 2.

use crate::common::state_view::list;
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_checker::variant::Variant;
use quorate_machine::NodeId;
use quorate_protocols::storage::gossip::{Durable, Gossip, Sweep, Volatile};

use crate::storage::state_view::{captioned, written};

pub(super) fn draw(node: &Drawn<'_, Variant<Gossip>>) -> StateView {
    of_node(node.durable, node.volatile)
}

/// The state view of a node. `volatile` is `None` while the node is down.
pub(crate) fn of_node(durable: &Durable, volatile: Option<&Volatile>) -> StateView {
    let stored = durable.cells.iter().flat_map(|(key, cell)| {
        cell.versions().iter().map(move |version| {
            let tile = written(key, version.value.as_deref());
            tile.note(format!("{:?}", version.dot)).settled(true)
        })
    });
    let state_view = captioned(volatile.into_iter().flat_map(facts))
        .row_if_any("stores", stored)
        .row_if_any("seen", times(durable.seen.iter()));
    let Some(volatile) = volatile else {
        return state_view;
    };
    let repairs = volatile.repairs.iter().map(|(origin, repair)| {
        Tile::new(format!("{origin}'s")).note(format!("from:{}", repair.peer))
    });
    with_sweep(state_view.row_if_any("fetching", repairs), &volatile.sweep)
}

fn facts(volatile: &Volatile) -> [Option<String>; 3] {
    let Sweep {
        stable, is_overdue, ..
    } = volatile.sweep;
    let bypassed = &volatile.bypassed;
    [
        (!bypassed.is_empty()).then(|| format!("bypasses {}", list(bypassed))),
        (stable > 0).then(|| format!("stable time {stable}")),
        is_overdue.then(|| "sweep overdue".to_owned()),
    ]
}

/// Adds the times up to which other members make no more writes, and have seen all writes. A node
/// learns them from the reports of its neighbours, and from polls.
fn with_sweep(state_view: StateView, sweep: &Sweep) -> StateView {
    let sides = || sweep.sides.iter();
    let closed = sides()
        .map(|(neighbour, side)| (*neighbour, side.closed))
        .chain(sweep.tally.closed.iter());
    let acknowledged = sides()
        .map(|(neighbour, side)| (*neighbour, side.acknowledged))
        .chain(sweep.tally.acknowledged.iter());
    state_view
        .row_if_any("closed", times(closed))
        .row_if_any("acked", times(acknowledged))
}

fn times(times: impl Iterator<Item = (NodeId, u64)>) -> impl Iterator<Item = Tile> {
    let begun = times.filter(|(_, time)| *time > 0);
    begun.map(|(node, time)| Tile::new(format!("{node}≤{time}")))
}
