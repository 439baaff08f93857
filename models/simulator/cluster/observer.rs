//! The layer between a member's event loop and its machine. It counts the kinds of inputs, draws
//! the delays of timers, applies a seeded bug of the protocol, and shows each step to the checker
//! of refinement.

use std::fmt::{self, Debug, Write as _};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_checker::variant::{Modification, handle_modified};
use quorate_machine::{Coins, Input, Machine, Outbox, State, Step, handle};
use quorate_runtime::Interceptor;

use super::chance::about;
use super::step_checker::StepChecker;
use super::tally::Tally;

/// The bytes at the start of a value's `Debug` text in which the names of its variants are sought.
const PREFIX_BYTES: usize = 64;

#[derive(Debug)]
pub(super) struct Observer<M: Machine> {
    seed: u64,
    inputs: Arc<Mutex<Tally>>,
    bug: Option<Arc<dyn Modification<M>>>,
    checker: Option<StepChecker<M>>,
    namer: Namer,
}

impl<M: Machine> Observer<M> {
    /// An observer that counts into `inputs`.
    pub(super) fn new(
        seed: u64,
        inputs: Arc<Mutex<Tally>>,
        bug: Option<Arc<dyn Modification<M>>>,
        checker: Option<StepChecker<M>>,
    ) -> Self {
        let namer = Namer::default();
        Self {
            seed,
            inputs,
            bug,
            checker,
            namer,
        }
    }
}

impl<M: Machine> Interceptor<M> for Observer<M> {
    fn step(&mut self, machine: &M, state: State<M>, input: Input<M>, coins: &Coins) -> Step<M> {
        let kind = match &input {
            Input::Call(call) => self.namer.kind("call", call),
            Input::Message { message, .. } => self.namer.kind("message", message),
            Input::Timer(timer) => self.namer.kind("timer", timer),
        };
        if let Ok(mut inputs) = self.inputs.lock() {
            inputs.count(kind);
        }
        let handler = |state: &mut State<M>, input, out: &mut Outbox<M>| match &self.bug {
            None => handle(machine, state, input, out),
            Some(bug) => handle_modified(machine, &**bug, state, input, out),
        };
        coins.step_with(state, |state, out| match &self.checker {
            None => handler(state, input, out),
            Some(checker) => checker.step(machine, state, input, out, handler),
        })
    }

    /// Draws the delay from the timer's kind and the time alone, so that it does not depend on the
    /// number of timers that were set before.
    fn delay(&mut self, machine: &M, timer: &M::Timer, now: Duration) -> Range<Duration> {
        let range = match &self.bug {
            None => machine.delay(timer),
            Some(bug) => bug.delay(machine, timer),
        };
        let kind = self.namer.kind("timer", timer);
        let mut rng = about(self.seed, (kind, now.as_millis()));
        let width = range.end.saturating_sub(range.start);
        let delay = range.start + width / 1024 * rng.u32(..1024);
        delay..delay
    }
}

/// Buffers for finding the kinds of values in their `Debug` texts.
#[derive(Debug, Default)]
struct Namer {
    prefix: String,
    kind: String,
}

impl Namer {
    /// A name such as `message Raft Append`: the word, the variant of `value`, and the variant that
    /// this wraps, either directly or in a field `message`.
    fn kind(&mut self, word: &str, value: &dyn Debug) -> &str {
        self.prefix.clear();
        // The writer fails on purpose, to stop the formatting.
        let _ = write!(self, "{value:?}");
        self.kind.clear();
        self.kind += word;
        let mut text = self.prefix.as_str();
        while text.starts_with(|letter: char| letter.is_ascii_uppercase()) {
            let end = text.find(|letter: char| !letter.is_ascii_alphanumeric());
            let (name, rest) = text.split_at(end.unwrap_or(text.len()));
            self.kind.push(' ');
            self.kind += name;
            let field = || rest.split(',').find_map(|it| it.strip_prefix(" message: "));
            text = rest.strip_prefix('(').or_else(field).unwrap_or_default();
        }
        &self.kind
    }
}

impl fmt::Write for Namer {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.prefix += text;
        if self.prefix.len() < PREFIX_BYTES {
            Ok(())
        } else {
            Err(fmt::Error)
        }
    }
}
