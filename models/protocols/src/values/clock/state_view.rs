//! Draws a process with its clocks, and a replica with its siblings.

use crate::common::state_view::list;
use quorate_checker::state_view::{Drawn, StateView, Tile};
use quorate_protocols::values::clock::{Hybrid, Lamport, Vector};

use super::siblings::{Replica, Write};
use super::timestamping::{Process, Rules};
use super::tla_abstraction::Abstraction;
use crate::common::prelude::*;

/// A logical clock that can be drawn.
pub(super) trait DrawnClock {
    /// The caption of a process among `nodes`, whose physical clock shows `now`.
    fn caption(&self, nodes: NodeSet, now: u64) -> String;
}

impl DrawnClock for Lamport {
    fn caption(&self, _: NodeSet, _: u64) -> String {
        format!("clock {}", self.time())
    }
}

impl DrawnClock for Vector {
    fn caption(&self, nodes: NodeSet, _: u64) -> String {
        format!("clock {}", counts(self, nodes))
    }
}

/// A hybrid time is drawn as its physical part and its counter, such as `2.1`.
impl DrawnClock for Hybrid {
    fn caption(&self, _: NodeSet, now: u64) -> String {
        format!("clock {:?}, physical {now}", self.latest())
    }
}

pub(super) fn of_process<R: Rules<Clock: DrawnClock>>(
    process: &Drawn<'_, Variant<Process<R>>>,
) -> StateView {
    let nodes = process.machine.machine().nodes;
    StateView::new(process.durable.clock.caption(nodes, process.durable.now))
}

/// The one node of the abstraction simulates all processes, so each row has a tile for each.
pub(super) fn of_abstraction(node: &Drawn<'_, Abstraction>) -> StateView {
    let processes = || (0..).map(NodeId).zip(node.volatile.into_iter().flatten());
    let hybrid = processes().map(|(id, process)| Tile::new(format!("{id}:{:?}", process.time)));
    let physical = processes().map(|(id, process)| Tile::new(format!("{id}:{}", process.now)));
    let inboxes = processes().map(|(id, process)| Tile::new(format!("{id}:{:?}", process.message)));
    StateView::default()
        .row("clock", hybrid)
        .row("physical", physical)
        .row("inbox", inboxes)
}

/// A replica is drawn with its siblings and the context that a read returns. Two more rows compare
/// the siblings with the writes that have reached the replica.
pub(super) fn of_replica(replica: &Drawn<'_, Variant<Replica>>) -> StateView {
    let kept: Vec<Write> = replica.durable.versions.values().copied().collect();
    let current: Vec<Write> = replica.durable.known.current().collect();
    let context = counts(
        &replica.durable.versions.context(),
        replica.machine.machine().nodes,
    );
    let state_view =
        StateView::new(format!("context {context}")).row("siblings", kept.iter().map(write));
    let lost = current.iter().filter(|version| !kept.contains(version));
    let overwritten = kept.iter().filter(|version| !current.contains(version));
    state_view
        .row_if_any("lost", lost.map(write))
        .row_if_any("overwritten", overwritten.map(write))
}

fn write(write: &Write) -> Tile {
    Tile::new(format!("{write:?}")).colour(write.node.0 * 3 + write.number)
}

/// The count of each of the nodes, such as `⟨1,0,2⟩`.
fn counts(vector: &Vector, nodes: NodeSet) -> String {
    format!("⟨{}⟩", list(nodes.iter().map(|node| vector.get(node))))
}
