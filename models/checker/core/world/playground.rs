//! The playground of a world: the same nodes and clients, with faults at will.
//!
//! A world is as small as its search needs it to be. A person who clicks through it in the Explorer
//! needs no such bounds. A playground is never searched.

use std::sync::Arc;

use quorate_machine::NodeSet;

use crate::world::action::Cut;
use crate::world::bounded::Unbounded;
use crate::world::{AnyWorld, DiskModel};

/// More crashes and cuts than anybody will click.
const FAULTS: u32 = 100;

impl AnyWorld {
    /// The end of the name of a playground, after the name of its world.
    #[doc(hidden)]
    pub const PLAYGROUND: &str = "+playground";

    /// Lets every correct node crash, and every node or link be cut off, again and again. Lifts the
    /// world's bounds too.
    #[doc(hidden)]
    #[must_use]
    pub fn playground(mut self) -> Self {
        let world = self.changing();
        world.name += Self::PLAYGROUND;
        world.faults.can_crash = world.correct_nodes();
        world.faults.crashes = FAULTS;
        world.faults.cut_budget = FAULTS;
        for cut in Cut::partial(NodeSet::first(world.len())) {
            let is_plain = matches!(cut, Cut::Isolate(_) | Cut::Link(..));
            if is_plain && !world.faults.cuts.contains(&cut) {
                world.faults.cuts.push(cut);
            }
        }
        world.lift_bounds();
        self
    }

    /// Lifts the world's bounds. Those inside its machines stay if it has a prefix, whose steps may
    /// rely on them, or lying disks, which a machine without bounds does not have.
    pub(super) fn lift_bounds(&mut self) {
        self.boundary = None;
        if self.prefix.is_empty() && self.faults.disk == DiskModel::Honest {
            // A message that is obsolete within the bounds may matter beyond them.
            self.obsolete = None;
            self.late = None;
            for machine in &mut self.machines {
                *machine = Arc::new(Unbounded(Arc::clone(machine)));
            }
            let bounded = self.only_within_bounds.clone();
            self.properties.retain(|it| !bounded.contains(&it.name));
        }
    }
}
