//! The layer between a member's event loop and its machine. It counts the kinds of inputs, draws
//! the delays of timers, and applies a seeded bug of the protocol.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_checker::variant::{Modification, handle_modified};
use quorate_machine::{Input, Machine, Outbox, State, handle};
use quorate_runtime::Interceptor;
use quorate_simulation::{Tally, kind_of};

use super::chance::about;

#[derive(Debug)]
pub(super) struct Observer<M: Machine> {
    seed: u64,
    inputs: Arc<Mutex<Tally>>,
    bug: Option<Arc<dyn Modification<M>>>,
}

impl<M: Machine> Observer<M> {
    /// An observer that counts into `inputs`.
    pub(super) fn new(
        seed: u64,
        inputs: Arc<Mutex<Tally>>,
        bug: Option<Arc<dyn Modification<M>>>,
    ) -> Self {
        Self { seed, inputs, bug }
    }
}

impl<M: Machine> Interceptor<M> for Observer<M> {
    fn handle(&mut self, machine: &M, state: &mut State<M>, input: Input<M>, out: &mut Outbox<M>) {
        let kind = match &input {
            Input::Call(call) => kind_of("call", call),
            Input::Message { message, .. } => kind_of("message", message),
            Input::Timer(timer) => kind_of("timer", timer),
        };
        if let Ok(mut inputs) = self.inputs.lock() {
            inputs.count(&kind);
        }
        match &self.bug {
            None => handle(machine, state, input, out),
            Some(bug) => handle_modified(machine, &**bug, state, input, out),
        }
    }

    /// Draws the delay from the timer's kind and the time alone, so that it does not depend on the
    /// number of timers that were set before.
    fn delay(&mut self, machine: &M, timer: &M::Timer, now: Duration) -> Range<Duration> {
        let range = match &self.bug {
            None => machine.delay(timer),
            Some(bug) => bug.delay(machine, timer),
        };
        let kind = kind_of("timer", timer);
        let mut rng = about(self.seed, (kind, now.as_millis()));
        let width = range.end.saturating_sub(range.start);
        let delay = range.start + width / 1024 * rng.u32(..1024);
        delay..delay
    }
}
