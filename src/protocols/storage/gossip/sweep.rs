//! Removal of tombstones: Golding's acknowledgements, aggregated over one spanning tree.
//!
//! Each link divides the members into two sides. A node reports on its side: itself, and what its other
//! neighbours have reported. So it learns of all members from a few. Without deletes nothing is sent.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Gossip, Message, Tally, Timer, Volatile};
use crate::values::clock::Vector;
use quorate_machine::{Map, NodeId, Outbox, State};

/// Knowledge of the members on one side of a link.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Side {
    /// The time up to which they will write no more, and this node has seen what they wrote.
    pub closed: u64,
    /// The time up to which they have seen the writes of all members.
    pub acknowledged: u64,
}

/// Progress towards the removal of tombstones.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Sweep {
    /// The time of the latest tombstone known here or at a neighbour.
    pub wanted: u64,
    /// The time up to which all members are known to have seen all writes. Older tombstones are removed.
    pub stable: u64,
    /// The side of each neighbour.
    pub sides: Map<NodeId, Side>,
    /// Reports that count once this node has seen the writes that their senders had seen.
    pub pending: Map<NodeId, (Side, Vector)>,
    /// True if a tombstone has waited so long since the stable time last advanced that this node
    /// polls its peers.
    pub is_overdue: bool,
    /// The answers to those polls.
    pub tally: Tally,
}

impl Sweep {
    /// The side of a neighbour.
    pub fn side(&self, neighbour: NodeId) -> Side {
        self.sides.get(&neighbour).copied().unwrap_or_default()
    }
}

impl Gossip {
    /// Sweeps until `time` is stable.
    pub(super) fn want(&self, sweep: &mut Sweep, time: u64, out: &mut Outbox<Self>) {
        if sweep.wanted <= sweep.stable && sweep.stable < time {
            out.set_timer(Timer::Sweep);
            if self.has_polls {
                out.set_timer(Timer::Overdue);
            }
        }
        sweep.wanted = sweep.wanted.max(time);
    }

    /// The parent and the children of this node in the tree of the first member.
    fn neighbours(&self) -> Vec<NodeId> {
        let root = self.members.ids().first().copied().unwrap_or(self.me);
        let mut neighbours = self.members.children(self.radix, root, self.me);
        neighbours.extend(self.members.parent(self.radix, root, self.me));
        neighbours
    }

    /// This node's side of the link to `neighbour`; without one, all members.
    pub fn own_side(&self, state: &State<Self>, neighbour: Option<NodeId>) -> Side {
        let sweep = &state.volatile.sweep;
        let clock = Self::clock(state);
        let (mut closed, mut acknowledged) = (clock, clock);
        for other in self.neighbours() {
            let side = sweep.side(other);
            // This node has seen all writes only as far as every side is closed.
            acknowledged = acknowledged.min(side.closed);
            if Some(other) != neighbour {
                closed = closed.min(side.closed);
                acknowledged = acknowledged.min(side.acknowledged);
            }
        }
        Side {
            closed,
            acknowledged,
        }
    }

    /// Asks the neighbours whose sides are behind.
    pub(super) fn sweep(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        self.collect(state, out);
        let Volatile { sweep, .. } = &state.volatile;
        if sweep.wanted <= sweep.stable {
            return;
        }
        out.set_timer(Timer::Sweep);
        for neighbour in self.neighbours() {
            let (wanted, known) = (sweep.wanted, sweep.side(neighbour));
            if known.acknowledged < wanted && !sweep.pending.contains_key(&neighbour) {
                out.send(neighbour, Message::Sweep { wanted, known });
            }
        }
    }

    /// Reports on this node's side, if the neighbour knows less.
    pub(super) fn on_sweep(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        wanted: u64,
        known: Side,
        out: &mut Outbox<Self>,
    ) {
        // This node may have removed the tombstone, and lost its reports in a crash.
        self.want(&mut state.volatile.sweep, wanted, out);
        let mut side = self.own_side(state, Some(from));
        side.closed = side.closed.max(known.closed);
        side.acknowledged = side.acknowledged.max(known.acknowledged);
        if side != known {
            let seen = if known.closed < side.closed {
                state.durable.seen.clone()
            } else {
                Vector::new()
            };
            out.send(from, Message::Report { known, side, seen });
        }
    }

    /// Keeps the first answer to the present question. Under steady writes, later ones would never count.
    pub(super) fn on_report(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        known: Side,
        report: (Side, Vector),
        out: &mut Outbox<Self>,
    ) {
        let sweep = &mut state.volatile.sweep;
        if known == sweep.side(from) && !sweep.pending.contains_key(&from) {
            sweep.pending.insert(from, report);
            self.collect(state, out);
        }
    }

    /// Removes tombstones that every member has seen. Demers et al., §2: a death certificate may be removed
    /// once every node has it; here, once every node also has all that it deletes.
    fn collect(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let sweep = &mut state.volatile.sweep;
        for (neighbour, (side, seen)) in &sweep.pending.clone() {
            if state.durable.seen.dominates(seen) {
                sweep.sides.insert(*neighbour, *side);
                sweep.pending.remove(neighbour);
            }
        }
        let stable = self.own_side(state, None).acknowledged;
        self.stabilize(state, stable, out);
    }

    /// Advances the stable time, and removes the tombstones up to it.
    pub(super) fn stabilize(&self, state: &mut State<Self>, stable: u64, out: &mut Outbox<Self>) {
        let Volatile { sweep, index, .. } = &mut state.volatile;
        if stable <= sweep.stable {
            return;
        }
        sweep.stable = stable;
        state.durable.collect(stable, index);
        // The tree gets another chance, or polls would never end under steady deletes.
        sweep.is_overdue = false;
        sweep.tally = Tally::default();
        if sweep.wanted <= stable {
            out.cancel_timer(Timer::Sweep);
            if self.has_polls {
                out.cancel_timer(Timer::Overdue);
            }
        } else if self.has_polls {
            out.set_timer(Timer::Overdue);
        }
    }
}
