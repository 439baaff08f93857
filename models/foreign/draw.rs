//! Random draws whose outcomes the search chooses.

use std::cell::RefCell;
use std::panic::resume_unwind;

thread_local! {
    /// The outcomes that the running step has not drawn yet, or `None` outside a step. They are
    /// thread-local because a core usually owns its generator, which thus cannot borrow the `Io`.
    static OUTCOMES: RefCell<Option<std::vec::IntoIter<usize>>> = const { RefCell::new(None) };
}

/// The payload with which a step unwinds at a draw whose outcome is not decided yet.
pub(crate) struct Undecided {
    pub(crate) outcomes: usize,
}

/// Returns a number below `outcomes`. The search tries every one.
///
/// Call this wherever the library needs randomness, also inside a generator that the core owns.
/// A check of progress follows a single schedule, in which the outcomes are pseudo-random.
///
/// ```
/// use quorate_foreign::prelude::*;
///
/// fn gossip<L: Library>(peers: &[NodeId], rumour: L::Message, io: &mut Io<L>) {
///     io.send(peers[choose(peers.len())], rumour);
/// }
/// ```
///
/// # Panics
///
/// If `outcomes` is not between 1 and 64, or if neither `start` nor `step` is running.
pub fn choose(outcomes: usize) -> usize {
    assert!(
        (1..=64).contains(&outcomes),
        "`choose` takes 1 to 64 outcomes, not {outcomes}"
    );
    if outcomes == 1 {
        return 0;
    }
    let next = OUTCOMES.with_borrow_mut(|left| left.as_mut().map(Iterator::next));
    let next = next.expect("`choose` may be called only during `start` and `step`");
    next.unwrap_or_else(|| resume_unwind(Box::new(Undecided { outcomes })))
}

/// Runs `step`, whose calls of [`choose`] return `outcomes` in order.
pub(crate) fn with_outcomes<T>(outcomes: Vec<usize>, step: impl FnOnce() -> T) -> T {
    /// Ends the step's draws even if the step unwinds.
    struct Reset;

    impl Drop for Reset {
        fn drop(&mut self) {
            OUTCOMES.set(None);
        }
    }

    OUTCOMES.set(Some(outcomes.into_iter()));
    let _reset = Reset;
    step()
}
