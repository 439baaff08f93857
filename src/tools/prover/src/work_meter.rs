//! Adds up the work of the prover, the SAT solver and the random runs, for one search.

use std::cell::Cell;
use std::rc::Rc;

/// A count of steps of work, which all its clones share.
///
/// Whoever does some work adds a number that depends only on what was done, and never on the time
/// that it took. So a search that ends at some count ends at the same point on every machine.
#[derive(Clone, Debug, Default)]
pub struct Meter {
    steps: Rc<Cell<u64>>,
}

impl Meter {
    /// The steps in one unit of work. A step is about as long as giving one value to a variable,
    /// and a unit takes about a second.
    pub const UNIT: u64 = 10_000_000;

    /// Counts some more steps.
    pub fn add(&self, steps: u64) {
        self.steps.set(self.steps.get() + steps);
    }

    /// The steps so far.
    pub fn steps(&self) -> u64 {
        self.steps.get()
    }
}
