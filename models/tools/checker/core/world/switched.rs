//! A machine that runs without its bounds, or without its seeded bugs. A thread-local flag switches
//! them off, so that those nested inside wrapper machines are switched off too.

use std::any::Any;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::NodeId;

use crate::world::encoded::EncodedMachine;
use crate::world::input::{NodeInput, Outcomes};
use crate::world::node::{AnyMachine, AnyNode, Detail, DiskModel, Effect};
use crate::world::value::AnyValue;
use crate::world::variant::suspension::{as_correct, as_unbounded};

/// The part of a machine that is switched off.
#[derive(Clone, Copy)]
pub(super) enum Part {
    Bounds,
    SeededBugs,
}

/// The same machine, with this `part` switched off.
pub(super) fn without(part: Part, machine: &Arc<dyn AnyMachine>) -> Arc<dyn AnyMachine> {
    let machine = Arc::clone(machine);
    Arc::new(Without { part, machine })
}

struct Without {
    part: Part,
    machine: Arc<dyn AnyMachine>,
}

impl Without {
    fn run<T>(&self, act: impl FnOnce() -> T) -> T {
        match self.part {
            Part::Bounds => as_unbounded(act),
            Part::SeededBugs => as_correct(act),
        }
    }
}

impl AnyMachine for Without {
    fn as_any(&self) -> &dyn Any {
        self.machine.as_any()
    }

    fn settings(&self) -> String {
        self.machine.settings()
    }

    fn unbooted(&self) -> AnyNode {
        self.machine.unbooted()
    }

    fn byzantine(&self) -> AnyNode {
        self.machine.byzantine()
    }

    fn step(
        &self,
        disk: DiskModel,
        me: NodeId,
        before: &AnyNode,
        input: &NodeInput<'_>,
        outcomes: Outcomes<'_>,
        detail: Detail,
    ) -> Option<Effect> {
        let disk = match self.part {
            // A world with lying disks lifts its bounds only once faults have ended.
            Part::Bounds => DiskModel::Honest,
            Part::SeededBugs => disk,
        };
        self.run(|| self.machine.step(disk, me, before, input, outcomes, detail))
    }

    fn still_holds(&self, before: &AnyNode, after: &AnyNode) -> bool {
        self.machine.still_holds(before, after)
    }

    fn delay(&self, timer: &AnyValue) -> Range<Duration> {
        self.run(|| self.machine.delay(timer))
    }

    fn encoded_machine(&self) -> Arc<dyn EncodedMachine> {
        self.machine.encoded_machine()
    }
}
