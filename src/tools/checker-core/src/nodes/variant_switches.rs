//! Switches off the seeded bugs of machines, or switches off (*lifts*) their bounds: on this
//! thread, or in a wrapper.
//!
//! A thread-local flag switches them off, so that those nested in a machine of any type are
//! switched off too.

use std::any::Any;
use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::NodeId;

use crate::nodes::input::{NodeInput, Outcomes};
use crate::nodes::node::{Detail, DiskModel, DynMachine, DynNode, Effect};
use crate::values::value::DynValue;

thread_local! {
    pub(super) static CORRECT: Cell<bool> = const { Cell::new(false) };
    /// Set whenever [`as_correct`] has switched a bug off.
    pub(crate) static HAS_SKIPPED_BUG: Cell<bool> = const { Cell::new(false) };
    /// True during a step of a machine whose bounds are lifted.
    pub(crate) static LIFTED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `act` with all seeded bugs switched off on this thread. Traces use this to find the step at
/// which a buggy machine deviates from the correct machine.
pub fn as_correct<T>(act: impl FnOnce() -> T) -> T {
    let before = CORRECT.replace(true);
    let done = act();
    CORRECT.set(before);
    done
}

/// Runs `act` with all bounds lifted on this thread.
pub(crate) fn as_unbounded<T>(act: impl FnOnce() -> T) -> T {
    let before = LIFTED.replace(true);
    let done = act();
    LIFTED.set(before);
    done
}

/// The part of a machine that is switched off.
#[derive(Clone, Copy)]
pub(crate) enum Part {
    Bounds,
    SeededBugs,
}

/// The same machine, with this `part` switched off.
pub(crate) fn without(part: Part, machine: &Arc<dyn DynMachine>) -> Arc<dyn DynMachine> {
    let machine = Arc::clone(machine);
    Arc::new(Without { part, machine })
}

struct Without {
    part: Part,
    machine: Arc<dyn DynMachine>,
}

impl Without {
    fn run<T>(&self, act: impl FnOnce() -> T) -> T {
        match self.part {
            Part::Bounds => as_unbounded(act),
            Part::SeededBugs => as_correct(act),
        }
    }
}

impl DynMachine for Without {
    fn as_any(&self) -> &dyn Any {
        self.machine.as_any()
    }

    fn settings(&self) -> String {
        self.machine.settings()
    }

    fn with_same_switches(&self, other: Arc<dyn DynMachine>) -> Arc<dyn DynMachine> {
        without(self.part, &self.machine.with_same_switches(other))
    }

    fn unbooted(&self) -> DynNode {
        self.machine.unbooted()
    }

    fn byzantine(&self) -> DynNode {
        self.machine.byzantine()
    }

    fn step(
        &self,
        disk: DiskModel,
        me: NodeId,
        before: &DynNode,
        input: &NodeInput<'_>,
        outcomes: Outcomes<'_>,
        detail: Detail,
    ) -> Option<Effect> {
        let disk = match self.part {
            // A model with lying disks lifts its bounds only once faults have ended.
            Part::Bounds => DiskModel::Honest,
            Part::SeededBugs => disk,
        };
        self.run(|| self.machine.step(disk, me, before, input, outcomes, detail))
    }

    fn still_holds(&self, before: &DynNode, after: &DynNode) -> bool {
        self.machine.still_holds(before, after)
    }

    fn delay(&self, timer: &DynValue) -> Range<Duration> {
        self.run(|| self.machine.delay(timer))
    }
}
