//! Removal of tombstones: Golding's acknowledgements, aggregated over one spanning tree. This
//! aggregation is called a *sweep*.
//!
//! A tombstone keeps an older value from returning from a node that missed the delete (Demers et
//! al., §2). It is removed once every member is known to have seen all writes up to its time, which
//! is then *stable*. From then on, no write that the tombstone deleted is new to any node, and a
//! late copy of such a write is recognized by its time.
//!
//! Each link of the tree divides the members into two sides. A node reports to a neighbour about
//! its own side of their link: itself, and what its other neighbours have reported. So a node
//! learns about all members from a few neighbours. Without deletes, nothing is sent.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::store::latest_tombstone;
use super::{Durable, Gossip, Message, Tally, Timer, Volatile};
use crate::values::clock::Vector;
use quorate_machine::{Map, NodeId, Outbox, State};

/// Knowledge of the members on one side of a link.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Side {
    /// The time up to which those members will make no further write, and up to which this node has
    /// seen all their writes.
    pub closed: u64,
    /// The time up to which those members have seen the writes of all members.
    pub acknowledged: u64,
}

/// Progress towards the removal of tombstones.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Sweep {
    /// The time of the latest tombstone known here or at a neighbour.
    pub wanted: u64,
    /// The time up to which all members are known to have seen all writes. Older tombstones are
    /// removed.
    pub stable: u64,
    /// The last usable report of each neighbour about its side of the tree.
    pub sides: Map<NodeId, Side>,
    /// Reports that are not usable yet, each with the writes that this node must see first.
    pub pending: Map<NodeId, (Side, Vector)>,
    /// True if the stable time has not advanced for so long, while a tombstone waits, that this
    /// node polls its peers.
    pub is_overdue: bool,
    /// The knowledge gathered from the answers to polls.
    pub tally: Tally,
}

impl Sweep {
    /// The last usable report of a neighbour, or zeros if there is none.
    pub fn side(&self, neighbour: NodeId) -> Side {
        self.sides.get(&neighbour).copied().unwrap_or_default()
    }
}

impl Gossip {
    /// Begins to sweep after a boot, if the disk has tombstones.
    pub(super) fn resume_sweep(&self, durable: &Durable, out: &mut Outbox<Self>) -> Sweep {
        let mut sweep = Sweep::default();
        self.want(&mut sweep, latest_tombstone(durable.cells.values()), out);
        sweep
    }

    /// Starts or extends sweeping, so that it continues until `time` is stable.
    pub(super) fn want(&self, sweep: &mut Sweep, time: u64, out: &mut Outbox<Self>) {
        if sweep.wanted <= sweep.stable && time > sweep.stable {
            out.set_timer(Timer::Sweep);
            if self.has_polls {
                out.set_timer(Timer::Overdue);
            }
        }
        sweep.wanted = sweep.wanted.max(time);
    }

    /// The parent and the children of this node in the sweep tree, which is the broadcast tree of
    /// the member with the lowest id.
    fn neighbours(&self) -> Vec<NodeId> {
        let root = self.members.ids().first().copied().unwrap_or(self.me);
        let mut neighbours = self.members.children(self.radix, root, self.me);
        neighbours.extend(self.members.parent(self.radix, root, self.me));
        neighbours
    }

    /// Computes the report on this node's side of the link to `neighbour`. With `None`, the report
    /// covers all members.
    fn own_side(&self, state: &State<Self>, neighbour: Option<NodeId>) -> Side {
        let sweep = &state.volatile.sweep;
        let clock = Self::clock(state);
        let mut closed = clock;
        let mut acknowledged = clock;
        for other in self.neighbours() {
            let side = sweep.side(other);
            // This node has seen all writes only up to the lowest `closed` time of all sides.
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

    /// Asks for a report from each neighbour whose side has not yet acknowledged the wanted time.
    pub(super) fn sweep(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        self.collect(state, out);
        let Volatile { sweep, .. } = &state.volatile;
        if sweep.wanted <= sweep.stable {
            return;
        }
        out.set_timer(Timer::Sweep);
        for neighbour in self.neighbours() {
            let wanted = sweep.wanted;
            let known = sweep.side(neighbour);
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
            let seen = if side.closed > known.closed {
                state.durable.seen.clone()
            } else {
                Vector::new()
            };
            out.send(from, Message::Report { known, side, seen });
        }
    }

    /// Stores a neighbour's report, unless it is outdated or an earlier report is still pending. If
    /// each report replaced the pending one, then under steady writes none might ever become
    /// usable.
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

    /// Applies the reports that have become usable, and removes the tombstones that every member
    /// has seen.
    ///
    /// Demers et al., §2, remove a death certificate once every node has it. Here every node must
    /// also have all the writes that the tombstone deletes.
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
        // Return to sweeping over the tree. Otherwise, polls would never end under steady deletes.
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
