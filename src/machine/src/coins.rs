//! The source of a step's random choices.

use alloc::rc::Rc;
use alloc::vec::Vec;
use core::cell::RefCell;

use crate::{Input, Machine, Outbox, Sealed, State, Step, boot_into, handle, step_into};

/// One call of [`Outbox::choose`] that had several outcomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The number that the call returned.
    pub outcome: usize,
    /// The number of outcomes that the call could have had.
    pub outcomes: usize,
}

/// Decides the outcomes of [`Outbox::choose`], and remembers them.
///
/// The coins are an input of a step, so a step stays a pure function: a deployed node supplies
/// seeded coins, a replay supplies the recorded outcomes, and the checker supplies every list of
/// outcomes in turn. Clones share one sequence of outcomes.
///
/// ```
/// use quorate_machine::Coins;
///
/// let coins = Coins::seeded(7);
/// let thrown = [coins.choose(6), coins.choose(6)];
/// let again = Coins::given(&coins.outcomes());
/// assert_eq!([again.choose(6), again.choose(6)], thrown);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coins(Rc<RefCell<Sequence>>);

#[derive(Debug, PartialEq, Eq)]
struct Sequence {
    /// The outcomes of the first choices.
    given: Vec<usize>,
    /// The state of the generator that decides all later choices.
    generator: u64,
    made: Vec<Choice>,
}

impl Coins {
    /// Creates coins whose outcomes are pseudo-random. The generator is not cryptographic, so do
    /// not make keys or secrets from them.
    pub fn seeded(seed: u64) -> Self {
        Self::new(Vec::new(), seed)
    }

    /// Creates coins that return `outcomes` in order, and pseudo-random outcomes after those. An
    /// outcome that is too large for its choice wraps around.
    pub fn given(outcomes: &[usize]) -> Self {
        Self::new(outcomes.to_vec(), 0)
    }

    fn new(given: Vec<usize>, generator: u64) -> Self {
        Self(Rc::new(RefCell::new(Sequence {
            given,
            generator,
            made: Vec::new(),
        })))
    }

    /// Returns a number below `outcomes`. With fewer than two outcomes there is no choice to make,
    /// and the result is 0.
    pub fn choose(&self, outcomes: usize) -> usize {
        if outcomes < 2 {
            return 0;
        }
        let mut sequence = self.0.borrow_mut();
        let outcome = match sequence.given.get(sequence.made.len()) {
            Some(given) => given % outcomes,
            None => below(outcomes, splitmix(&mut sequence.generator)),
        };
        sequence.made.push(Choice { outcome, outcomes });
        outcome
    }

    /// The choices so far, in order.
    pub fn choices(&self) -> Vec<Choice> {
        self.0.borrow().made.clone()
    }

    /// The outcomes so far, in order, as [`Coins::given`] takes them.
    pub fn outcomes(&self) -> Vec<usize> {
        let sequence = self.0.borrow();
        sequence.made.iter().map(|choice| choice.outcome).collect()
    }

    /// Creates an empty outbox whose choices these coins decide.
    pub fn outbox<M: Machine>(&self) -> Outbox<M> {
        Outbox {
            outputs: Vec::new(),
            coins: Some(self.clone()),
            origins: None,
        }
    }

    /// As [`boot`](crate::boot), for a machine that may choose.
    pub fn boot<M: Machine>(&self, machine: &M, durable: M::Durable) -> Step<M> {
        boot_into(self.outbox(), machine, durable)
    }

    /// As [`step`](crate::step), for a machine that may choose.
    pub fn step<M: Machine>(&self, machine: &M, mut state: State<M>, input: Input<M>) -> Step<M> {
        let sealed = self.step_with(&mut state, |state, out| handle(machine, state, input, out));
        Step { state, sealed }
    }

    /// As [`Coins::step`], but in place and with any handler, such as [`handle`] or one with a
    /// seeded bug. The outputs are withheld until the changes are durable, as in any step.
    pub fn step_with<M: Machine>(
        &self,
        state: &mut State<M>,
        handler: impl FnOnce(&mut State<M>, &mut Outbox<M>),
    ) -> Sealed<M> {
        step_into(self.outbox(), state, handler)
    }
}

/// Splitmix64 (Steele, Lea, Flood, *Fast Splittable Pseudorandom Number Generators*, OOPSLA 2014).
fn splitmix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut mixed = *state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Scales a random word to a number below `bound`.
fn below(bound: usize, word: u64) -> usize {
    usize::try_from((u128::from(word) * bound as u128) >> 64).unwrap_or(0)
}
