//! The steps of a simulation, which keeps one living *instance*, a node of a third-party library,
//! for each node of its world.
//!
//! A search must recognise a state that it has seen, so it [prints, hashes and
//! audits](crate::instances::states) what each step leaves behind. A random run only goes forward.
//! Here a state is simply its list of inputs, and a step is one call of the glue on the instance
//! that the last step has left. No digest is asked for, and neither the view nor the disk is
//! printed.
//!
//! Shrinking, a trace and a check of progress do take several steps from one state. Only the first
//! of them finds the instance, and the others replay the list. To test that the library is
//! deterministic, the checker repeats no single step, but takes some whole runs twice.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use quorate_machine::NodeId;

use crate::instances::pool::Alive;
use crate::instances::random_draws::{deciding, with_outcomes};
use crate::instances::replay::{Cause, Effect, Instance, Outcome, Seeded, Step, attempt};
use crate::instances::states::Inputs;
use crate::{Fallible, Io, Library, Opaque};

/// The number of distinct timers that a node remembers, so that it need not print them again.
const TIMERS_MAX: usize = 16;
/// The number of a node's messages that are kept, to test that different ones print differently.
const MESSAGES_COMPARED: usize = 2_000;

/// The instance of one node.
pub(crate) struct Live<L: Library> {
    seeded: Arc<Seeded<L>>,
    id: NodeId,
    alive: Alive,
    timers: Mutex<Vec<Opaque>>,
    /// The number of messages that the node has sent, in all runs.
    messages: AtomicUsize,
}

impl<L: Library> Live<L> {
    pub(crate) fn new(seeded: Arc<Seeded<L>>, id: NodeId) -> Self {
        Self {
            seeded,
            id,
            alive: Alive::new(),
            timers: Mutex::default(),
            messages: AtomicUsize::new(0),
        }
    }

    /// Takes a step after `inputs`, and appends it to them if it finishes. `view` is the view
    /// before the step, and `toss` decides its draws.
    pub(crate) fn step(
        &self,
        inputs: &mut Inputs,
        view: Option<&Opaque>,
        cause: &Cause,
        mut toss: impl FnMut(usize) -> usize + 'static,
    ) -> Outcome {
        #[cfg(feature = "tokio")]
        crate::panics::watch();
        let finished = attempt(|| {
            let instance = self.instance_after(inputs)?;
            let mut io = Io::new(self.id, self.seeded.nodes);
            let draws = Rc::new(RefCell::new(Vec::new()));
            let noted = Rc::clone(&draws);
            let decide = Box::new(move |outcomes| {
                let outcome = toss(outcomes);
                noted.borrow_mut().push(outcome);
                Some(outcome)
            });
            let instance = deciding(decide, || self.seeded.take(cause, instance, &mut io))?;
            let longer = inputs.then(&Step {
                cause: cause.clone(),
                draws: draws.take(),
            });
            let effect = self.effect(&instance, io, view, &longer);
            self.alive.keep(longer.hash, Instance::new(instance));
            *inputs = longer;
            Ok(effect)
        });
        finished.map_or_else(|outcome| outcome, Outcome::Finished)
    }

    /// The instance that has had these inputs, or `None` if there are none.
    fn instance_after(&self, inputs: &Inputs) -> Fallible<Option<L::Instance>> {
        if let Some(instance) = self.alive.take(inputs.hash) {
            return Ok(Some(instance.typed()));
        }
        self.alive.clear();
        let mut instance = None;
        for step in inputs.steps() {
            let mut io = Io::new(self.id, self.seeded.nodes);
            let take = || self.seeded.take(&step.cause, instance, &mut io);
            instance = Some(with_outcomes(step.draws.clone(), take)?);
        }
        Ok(instance)
    }

    /// The effect of the last of `inputs`. The node and its inputs determine the view and the disk,
    /// and so serve as their keys.
    fn effect(
        &self,
        instance: &L::Instance,
        io: Io<L>,
        old: Option<&Opaque>,
        inputs: &Inputs,
    ) -> Effect {
        let library = &self.seeded.library;
        let view = library.view(instance);
        let same = old.filter(|old| *old.get::<L::View>() == view).cloned();
        let message = |message| {
            let description = self.seeded.description(&message);
            // This fails if another message prints alike, as it would in a search.
            if self.messages.fetch_add(1, Ordering::Relaxed) < MESSAGES_COMPARED {
                Opaque::described(L::Message::clone(&message), description.clone());
            }
            Opaque::printed(message, description)
        };
        Effect {
            outputs: io.erased_outputs(message, |timer| self.timer(timer)),
            view: same.unwrap_or_else(|| Opaque::keyed(view, inputs.hash ^ 1)),
            durable: library
                .durable(instance)
                .map(|disk| Opaque::keyed(disk, inputs.hash ^ 2)),
            digest: None,
        }
    }

    fn timer(&self, timer: L::Timer) -> Opaque {
        let mut known = self.timers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = known.iter().find(|it| *it.get::<L::Timer>() == timer) {
            return known.clone();
        }
        let timer = Opaque::new(timer);
        if known.len() < TIMERS_MAX {
            known.push(timer.clone());
        }
        timer
    }

    /// The list of an instance that has not started. Its hash is unlike that of any other node's
    /// list, in this world or another, so that no two views or disks have one key.
    pub(crate) fn no_inputs(&self) -> Inputs {
        let mut inputs = Inputs::default();
        inputs.hash = self.alive.owner.into();
        inputs
    }
}
