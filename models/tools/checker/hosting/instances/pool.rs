//! Keeps instances alive after their steps, so that a later step need not replay their inputs.
//!
//! An *instance* is one node of a third-party library. It cannot be cloned, so it serves only one
//! of the steps that can follow. It need not be `Send` either, so each thread keeps its own
//! instances.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

use crate::instances::replay::Instance;

/// The most instances that a thread keeps, for all nodes together. The oldest is dropped first.
const CORES_MAX: usize = 1_024;

thread_local! {
    /// The instances of this thread, oldest first. They are dropped at the latest when the thread
    /// ends.
    static KEPT: RefCell<VecDeque<Kept>> = const { RefCell::new(VecDeque::new()) };
}

struct Kept {
    owner: u64,
    /// The hash of the list of all inputs that the instance has had.
    inputs: u128,
    /// `None` once the instance has been taken out.
    instance: Option<Instance>,
}

impl Drop for Kept {
    fn drop(&mut self) {
        // No run drops an instance, so a panic of its destructor is no counterexample. At the end
        // of a thread, that panic would even abort the process.
        _ = catch_unwind(AssertUnwindSafe(|| drop(self.instance.take())));
    }
}

/// The living instances of one node of one world.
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

    /// Keeps an instance that has had exactly the list of inputs with this hash.
    pub(crate) fn keep(&self, inputs: u128, instance: Instance) {
        KEPT.with_borrow_mut(|kept| {
            if kept.len() == CORES_MAX {
                kept.pop_front();
            }
            kept.push_back(Kept {
                owner: self.owner,
                inputs,
                instance: Some(instance),
            });
        });
    }

    /// Takes out an instance that has had exactly the list of inputs with this hash, if this thread
    /// has one.
    pub(crate) fn take(&self, inputs: u128) -> Option<Instance> {
        KEPT.with_borrow_mut(|kept| {
            let matches = |it: &Kept| it.inputs == inputs && it.owner == self.owner;
            let index = kept.iter().rposition(matches)?;
            kept.remove(index)?.instance.take()
        })
    }

    /// Drops the instances that this thread has.
    pub(crate) fn clear(&self) {
        _ = KEPT.try_with(|kept| kept.borrow_mut().retain(|it| it.owner != self.owner));
    }
}

impl Drop for Alive {
    fn drop(&mut self) {
        self.clear();
    }
}
