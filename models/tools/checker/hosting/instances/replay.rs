//! Takes a step of an instance of a third-party library. An instance cannot be cloned,
//! so unless one in the right state is still alive, it is built anew and its inputs are replayed.

use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use quorate_checker::error::CheckError;
use quorate_checker::tooling::panic_message;
use quorate_machine::{NodeId, NodeSet, state};

use crate::instances::random_draws::{Undecided, with_outcomes};
use crate::library::{Mistake, Output, mistake};
use crate::values::opaque_value::fingerprint;
use crate::{Fallible, Input, Io, Library, Opaque};

state! {
    /// An input without the library's types. A start, with or without a disk, also counts as an
    /// input.
    pub(crate) enum Cause {
        Start(Option<Opaque>),
        Call(Opaque),
        Message(NodeId, Opaque),
        Timer(Opaque),
    }

    /// An input, and the outcomes of the random draws that it leads to.
    pub(crate) struct Step {
        pub(crate) cause: Cause,
        pub(crate) draws: Vec<usize>,
    }
}

/// The message by which the checker tells a node that its connection to the sender has broken.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ConnectionBroke;

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.cause)?;
        if !self.draws.is_empty() {
            write!(f, ", drawing {:?}", self.draws)?;
        }
        Ok(())
    }
}

/// All that can be observed of a finished step.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Effect {
    pub(crate) outputs: Vec<Output<Opaque, Opaque>>,
    pub(crate) view: Opaque,
    pub(crate) durable: Option<Opaque>,
    /// The hash of the text that `Library::digest` returns. Keeping the text itself would take most
    /// of the search's memory.
    pub(crate) digest: Option<u128>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Outcome {
    Finished(Effect),
    /// The step needs a further random draw, which has this number of outcomes.
    Draws(usize),
    /// The step panicked or returned an error, with this message.
    Failed(String),
    /// The world and its glue do not fit together. The text says what to change.
    Mistake(&'static str),
}

/// An instance without its type.
pub(crate) struct Instance {
    value: Box<dyn Any>,
    /// With `Library::DIGESTS_INPUTS`, the hash of the list of the inputs that it has not ignored.
    heeded: u128,
}

impl Instance {
    /// Wraps the instance of a simulation, which has no digest.
    pub(crate) fn new<T: Any>(instance: T) -> Self {
        let value = Box::new(instance);
        Self { value, heeded: 0 }
    }

    pub(crate) fn typed<T: Any>(self) -> T {
        *self
            .value
            .downcast()
            .expect("the instance is of this library")
    }
}

/// A library without its types, so that the code that drives it is compiled once.
pub(crate) trait Replay: Send + Sync {
    /// Takes `steps` on `instance`, which is `None` before a start and after an unfinished step,
    /// and always if the library keeps no instances alive. Returns the outcome of the last step,
    /// and the text of the digest after it.
    fn resume(
        &self,
        id: NodeId,
        instance: &mut Option<Instance>,
        steps: &[&Step],
    ) -> (Outcome, Option<String>);

    /// As [`Replay::resume`] on a new instance, so the first step is a start.
    fn replay(&self, id: NodeId, steps: &[&Step]) -> (Outcome, Option<String>) {
        self.resume(id, &mut None, steps)
    }
}

/// A library with the bugs that a world seeds into it.
pub(crate) struct Seeded<L: Library> {
    pub(crate) library: Arc<L>,
    pub(crate) nodes: NodeSet,
    pub(crate) at_restart: fn(&mut L::Durable),
    pub(crate) before_step: fn(&mut L::Instance, &mut Input<L>),
}

impl<L: Library> Seeded<L> {
    /// Gives an input to an instance, which is `None` before a start.
    pub(crate) fn take(
        &self,
        cause: &Cause,
        instance: Option<L::Instance>,
        io: &mut Io<L>,
    ) -> Fallible<L::Instance> {
        io.call = None;
        let mut input = match cause {
            Cause::Start(durable) => {
                let mut durable = durable.as_ref().map(|it| it.get::<L::Durable>().clone());
                if let Some(durable) = &mut durable {
                    (self.at_restart)(durable);
                }
                return self.library.start(durable, io);
            }
            Cause::Call(call) => {
                let (id, call) = call.as_call::<L::Call>();
                io.call = id;
                Input::Call(call.clone())
            }
            Cause::Message(peer, sent) if sent.downcast::<ConnectionBroke>().is_some() => {
                let mut instance = instance.expect("the first step is a start");
                self.library.on_disconnect(&mut instance, *peer, io)?;
                return Ok(instance);
            }
            Cause::Message(from, sent) => Input::Message(*from, sent.get::<L::Message>().clone()),
            Cause::Timer(timer) => Input::Timer(timer.get::<L::Timer>().clone()),
        };
        let mut instance = instance.expect("the first step is a start");
        (self.before_step)(&mut instance, &mut input);
        self.library.step(&mut instance, input, io)?;
        Ok(instance)
    }

    fn run(
        &self,
        id: NodeId,
        instance: Option<Instance>,
        steps: &[&Step],
    ) -> Fallible<(Effect, Option<String>, Instance)> {
        let mut io = Io::new(id, self.nodes);
        let mut heeded = instance.as_ref().map_or(0, |it| it.heeded);
        let mut instance = instance.map(Instance::typed);
        for step in steps {
            io.outputs.clear();
            io.ignores_input = false;
            let take = || self.take(&step.cause, instance, &mut io);
            instance = Some(with_outcomes(step.draws.clone(), take)?);
            if L::DIGESTS_INPUTS && (!io.ignores_input || matches!(step.cause, Cause::Start(_))) {
                heeded = fingerprint(&(heeded, step));
            }
        }
        let instance = instance.expect("there is at least a start");
        let digest = self.digest(&instance, heeded);
        let effect = Effect {
            outputs: io.erased_outputs(|it| self.erase_message(it), Opaque::new),
            view: Opaque::new(self.library.view(&instance)),
            durable: self.library.durable(&instance).map(Opaque::new),
            digest: digest.as_ref().map(fingerprint),
        };
        let value = Box::new(instance);
        Ok((effect, digest, Instance { value, heeded }))
    }

    /// The glue's own digest, or else the ready-made one. `heeded` is the hash of the list of the
    /// inputs that the instance has not ignored.
    fn digest(&self, instance: &L::Instance, heeded: u128) -> Option<String> {
        let own = self.library.digest(instance);
        if !L::DIGESTS_INPUTS {
            return own;
        }
        if own.is_some() {
            mistake("the glue has two digests: remove either `digest` or `DIGESTS_INPUTS`");
        }
        Some(format!(
            "{heeded:x}, a hash of the inputs without `ignore_input`"
        ))
    }

    /// The description is part of a message's identity, so honest and forged messages must both be
    /// wrapped here.
    pub(crate) fn erase_message(&self, message: L::Message) -> Opaque {
        let description = self.description(&message);
        let description = description.unwrap_or_else(|| format!("{message:?}"));
        Opaque::described(message, Some(description))
    }

    /// The glue's own description of a message, if it has one.
    pub(crate) fn description(&self, message: &L::Message) -> Option<String> {
        Some(self.library.describe(message)).filter(|it| !it.is_empty())
    }
}

impl<L: Library> Replay for Seeded<L> {
    fn resume(
        &self,
        id: NodeId,
        instance: &mut Option<Instance>,
        steps: &[&Step],
    ) -> (Outcome, Option<String>) {
        match attempt(|| self.run(id, instance.take(), steps)) {
            Ok((effect, digest, after)) => {
                if L::KEEPS_INSTANCES_ALIVE {
                    *instance = Some(after);
                } else {
                    // No run drops an instance, so a panic of its destructor is no counterexample.
                    _ = catch_unwind(AssertUnwindSafe(|| drop(after)));
                }
                (Outcome::Finished(effect), digest)
            }
            Err(outcome) => (outcome, None),
        }
    }
}

/// Runs code of the glue. If that does not finish, the error is the outcome of the step.
pub(crate) fn attempt<T>(work: impl FnOnce() -> Fallible<T>) -> Result<T, Outcome> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(result) => {
            result.map_err(|error| Outcome::Failed(format!("the glue returns an error: {error}")))
        }
        Err(payload) => Err(interrupted(&*payload)),
    }
}

/// The outcome of a step that unwound with this payload.
fn interrupted(payload: &(dyn Any + Send)) -> Outcome {
    if let Some(error) = payload.downcast_ref::<CheckError>() {
        error.clone().raise();
    }
    if let Some(Mistake(advice)) = payload.downcast_ref() {
        return Outcome::Mistake(advice);
    }
    if let Some(Undecided { outcomes }) = payload.downcast_ref() {
        return Outcome::Draws(*outcomes);
    }
    Outcome::Failed(panic_message(payload))
}
