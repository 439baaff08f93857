//! Suspends the seeded bugs or the bounds of all machines on this thread.

use std::cell::Cell;

thread_local! {
    pub(super) static CORRECT: Cell<bool> = const { Cell::new(false) };
    /// Set whenever [`as_correct`] has switched a bug off.
    pub(in crate::world) static HAS_MENDED: Cell<bool> = const { Cell::new(false) };
    /// True during a step of a machine whose bounds are lifted.
    pub(in crate::world) static LIFTED: Cell<bool> = const { Cell::new(false) };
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
pub(in crate::world) fn as_unbounded<T>(act: impl FnOnce() -> T) -> T {
    let before = LIFTED.replace(true);
    let done = act();
    LIFTED.set(before);
    done
}
