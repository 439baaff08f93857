//! Random draws whose outcomes the search chooses.
//!
//! A step of the library is given a list of outcomes for its draws. If it draws more often than
//! that, it unwinds, and is run again later with a longer list. In a simulation, it is given coins
//! instead, and runs once.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Decides a draw, given the number of its outcomes. `None` leaves the draw undecided.
pub(crate) type Decide = Box<dyn FnMut(usize) -> Option<usize>>;

thread_local! {
    /// The function that decides the draws of the running step, or `None` outside a step. It is
    /// thread-local because a library's node usually owns its random generator, so the generator
    /// cannot borrow it from the step's `Io`.
    static DECIDE: RefCell<Option<Decide>> = const { RefCell::new(None) };
    /// The running step's first draw that had no outcome. It is kept here so that it is noticed
    /// even if the library catches the unwinding.
    static UNDECIDED: Cell<Option<Undecided>> = const { Cell::new(None) };
}

/// The payload with which a step unwinds at a draw whose outcome is not decided yet.
#[derive(Clone, Copy)]
pub(crate) struct Undecided {
    pub(crate) outcomes: usize,
}

/// Returns a number below `outcomes`. The search tries every one.
///
/// Call this wherever the library needs randomness, also inside a generator that the library owns.
/// A `recovers` property is the exception to trying every outcome: it follows a single schedule, in
/// which the outcomes are pseudo-random. More than 16 draws in one step, or more than 1,024
/// outcomes of them together, end the check without a verdict.
///
/// ```
/// use quorate_hosting::prelude::*;
///
/// fn gossip<L: Library>(peers: &[NodeId], rumour: L::Message, io: &mut Io<L>) {
///     io.send(peers[choose(peers.len())], rumour);
/// }
/// ```
///
/// # Panics
///
/// If `outcomes` is 0, or if neither `start` nor `step` is running.
pub fn choose(outcomes: usize) -> usize {
    assert!(outcomes > 0, "`choose` needs at least one outcome");
    if outcomes == 1 {
        return 0;
    }
    let next = DECIDE.with_borrow_mut(|decide| decide.as_mut().map(|decide| decide(outcomes)));
    let next = next.expect("`choose` may be called only during `start` and `step`");
    next.unwrap_or_else(|| {
        let first = UNDECIDED.get().unwrap_or(Undecided { outcomes });
        UNDECIDED.set(Some(first));
        resume_unwind(Box::new(first))
    })
}

/// Runs `step`, whose calls of [`choose`] return `outcomes` in order.
pub(crate) fn with_outcomes<T>(outcomes: Vec<usize>, step: impl FnOnce() -> T) -> T {
    let mut left = outcomes.into_iter();
    deciding(Box::new(move |_| left.next()), step)
}

/// Runs `step`, whose calls of [`choose`] return what `decide` says.
pub(crate) fn deciding<T>(decide: Decide, step: impl FnOnce() -> T) -> T {
    DECIDE.set(Some(decide));
    let result = catch_unwind(AssertUnwindSafe(step));
    DECIDE.set(None);
    if let Some(undecided) = UNDECIDED.take() {
        resume_unwind(Box::new(undecided));
    }
    result.unwrap_or_else(|payload| resume_unwind(payload))
}
