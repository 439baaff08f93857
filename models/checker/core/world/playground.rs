//! The playground of a world: the same nodes and clients, with faults at will.
//!
//! A world is as small as its search needs it to be. A person who plays with it needs no such
//! bounds. A playground is never searched.

use std::sync::Arc;

use quorate_machine::NodeSet;

use crate::world::action::Cut;
use crate::world::bounded::Unbounded;
use crate::world::network::Network;
use crate::world::node::{AnyMachine, AnyNode};
use crate::world::property::{Kind, Property};
use crate::world::value::AnyValue;
use crate::world::{AnyWorld, DiskModel};

/// More crashes, cuts and resets than anybody will click.
const FAULTS: u8 = 100;
/// The least number of calls in a playground that can repeat its scripts. A much longer history
/// with many unknown outcomes would take too long to check after each step.
const CALLS: usize = 24;

impl AnyWorld {
    /// The end of the name of a playground, after the name of its world.
    #[doc(hidden)]
    pub const PLAYGROUND: &str = "+playground";

    /// Lets every correct node crash, and every node or link be cut off, again and again. Lifts the
    /// world's bounds too, and repeats the scripts of its clients if it numbers their calls itself.
    ///
    /// The playground begins when the nodes boot, and not after the world's prefix, unless a safety
    /// property is false until then, or the prefix makes choices. The world's promises may still
    /// rely on that prefix.
    #[doc(hidden)]
    #[must_use]
    pub fn playground(mut self) -> Self {
        // The browser replays a prefix that is removed here, but it cannot make the coins fall
        // as they did in the prefix. So a prefix that tosses coins must stay.
        let has_choices = self.begin().1.iter().any(|it| !it.outcomes().is_empty());
        if self.is_safe_at_boot() && !has_choices {
            self.prefix.clear();
        }
        self.use_whole_machines();
        let world = self.changing();
        world.name += Self::PLAYGROUND;
        // Only a world that numbers its calls itself has reruns. Drawn calls have taken the ids
        // that a repetition would use.
        if !world.reruns.is_empty() && !world.draws_calls() {
            world.repeat(CALLS.div_ceil(world.reruns.len()));
        }
        world.allow_faults_at_will();
        world.lift_bounds();
        let bounded = &world.only_within_bounds;
        world.set_aside.retain(|it| !bounded.contains(&it.name));
        world.is_enlarged = true;
        self
    }

    /// True if the event ends a call, so that a playground shows it as a reply.
    #[doc(hidden)]
    pub fn is_answer(&self, event: &AnyValue) -> bool {
        self.ghost.finished(event).is_some()
    }

    fn is_safe_at_boot(&self) -> bool {
        let booted = self.booted();
        let is_kept =
            |it: &&Property| it.kind == Kind::Always && !self.only_within_bounds.contains(&it.name);
        let mut safety = self.properties.iter().filter(is_kept);
        safety.all(|it| self.satisfies(it, &booted))
    }

    /// The machines of the quiet suffixes, which lack even the bounds that cannot be lifted.
    /// Returns `None` if there are none, or if they cannot replace the world's own.
    fn whole_machines(&self) -> Option<Vec<Arc<dyn AnyMachine>>> {
        let mut whole = self.clone();
        whole.machines = self.quiet_suffix_machines.clone()?;
        // Some bounds put something on the first disk, and the properties may rely on that.
        let disks = |world: &Self| -> Vec<u64> {
            let nodes = world.booted().nodes;
            nodes.iter().map(AnyNode::durable_fingerprint).collect()
        };
        (self.can_lift_bounds() && disks(&whole) == disks(self)).then_some(whole.machines)
    }

    /// Puts the machines of the quiet suffixes in place of the world's own, if that is possible.
    pub(super) fn use_whole_machines(&mut self) {
        if let Some(machines) = self.whole_machines() {
            let world = self.changing();
            world.machines = machines;
            let lifted = &world.bounds_of_settings;
            world.declared_bounds.retain(|it| !lifted.contains(it));
        }
    }

    fn allow_faults_at_will(&mut self) {
        self.faults.can_crash = self.correct_nodes();
        self.faults.crashes = FAULTS.into();
        self.faults.cut_budget = FAULTS.into();
        if self.faults.network.is_ordered() {
            self.faults.network = Network::Ordered { resets: FAULTS };
        }
        for cut in Cut::partial(NodeSet::first(self.len())) {
            let is_plain = matches!(cut, Cut::Isolate(_) | Cut::Link(..));
            if is_plain && !self.faults.cuts.contains(&cut) {
                self.faults.cuts.push(cut);
            }
        }
    }

    /// False if the world has a prefix, whose steps may rely on the bounds inside its machines, or
    /// lying disks, which a machine without bounds does not have.
    fn can_lift_bounds(&self) -> bool {
        self.prefix.is_empty() && self.faults.disk == DiskModel::Honest
    }

    /// Lifts the world's boundary, and [if it can](Self::can_lift_bounds), its other bounds.
    pub(super) fn lift_bounds(&mut self) {
        self.boundary = None;
        self.boundary_words = None;
        if self.can_lift_bounds() {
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
