//! Keeps cores alive after their steps, so that a later step need not replay their inputs.
//!
//! A *core* is one node of a third-party library. It cannot be cloned, so it serves only one of the
//! steps that can follow. It need not be `Send` either, so each thread keeps its own cores.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::instances::replay::Core;

/// The most cores that a thread keeps, for all nodes together. The oldest is dropped first.
const CORES_MAX: usize = 1_024;

thread_local! {
    /// The cores of this thread, oldest first. They are dropped at the latest when the thread ends.
    static KEPT: RefCell<VecDeque<Kept>> = const { RefCell::new(VecDeque::new()) };
}

struct Kept {
    owner: u64,
    /// The hash of the list of all inputs that the core has had.
    inputs: u128,
    /// `None` once the core has been taken out.
    core: Option<Core>,
}

impl Drop for Kept {
    fn drop(&mut self) {
        // No run drops a core, so a panic of its destructor is no counterexample. At the end of a
        // thread, that panic would even abort the process.
        _ = catch_unwind(AssertUnwindSafe(|| drop(self.core.take())));
    }
}

/// The living cores of one node of one world.
pub(crate) struct Alive {
    /// A number that no other node of any world has.
    pub(crate) owner: u64,
}

impl Alive {
    pub(crate) fn new() -> Self {
        static OWNERS: AtomicU64 = AtomicU64::new(0);
        Self {
            owner: OWNERS.fetch_add(1, Ordering::Relaxed),
        }
    }

    /// Keeps a core that has had exactly the list of inputs with this hash.
    pub(crate) fn keep(&self, inputs: u128, core: Core) {
        KEPT.with_borrow_mut(|kept| {
            if kept.len() == CORES_MAX {
                kept.pop_front();
            }
            kept.push_back(Kept {
                owner: self.owner,
                inputs,
                core: Some(core),
            });
        });
    }

    /// Takes out a core that has had exactly the list of inputs with this hash, if this thread has
    /// one.
    pub(crate) fn take(&self, inputs: u128) -> Option<Core> {
        KEPT.with_borrow_mut(|kept| {
            let matches = |it: &Kept| it.inputs == inputs && it.owner == self.owner;
            let index = kept.iter().rposition(matches)?;
            kept.remove(index)?.core.take()
        })
    }

    /// Drops the cores that this thread has.
    pub(crate) fn clear(&self) {
        _ = KEPT.try_with(|kept| kept.borrow_mut().retain(|it| it.owner != self.owner));
    }
}

impl Drop for Alive {
    fn drop(&mut self) {
        self.clear();
    }
}
