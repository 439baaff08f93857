//! The memory that all connections share for their buffers.
//!
//! A connection may always hold [`OWN_BYTES`] of requests, and as much of replies. It *borrows*
//! anything beyond that from a pool. Requests and replies have separate pools, and nobody waits for
//! the pool of requests, so connections cannot wait for each other in a circle:
//!
//! - While the pool of requests is exhausted, long requests are refused with `BUSY`.
//! - While the pool of replies is exhausted, long replies wait.
//! - While either happens, connections that have borrowed and have stalled are closed.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Instant;

use crate::ports::connections::WRITE_TIMEOUT;
use crate::settings::connections::OWN_BYTES;

pub(super) struct Buffers {
    pub(super) requests: Rc<Pool>,
    pub(super) replies: Rc<Pool>,
    /// An input buffer that no connection uses. Connections pass it on as soon as they have parsed
    /// its content, so an idle connection has none, and a read neither allocates nor zeroes one.
    pub(super) spare_input: Cell<Vec<u8>>,
}

impl Buffers {
    /// Creates two pools of `shared_bytes` each.
    pub(super) fn new(shared_bytes: usize) -> Self {
        let pool = || {
            Rc::new(Pool {
                limit: shared_bytes,
                used: Cell::new(0),
                last_denial: Cell::new(None),
            })
        };
        Self {
            requests: pool(),
            replies: pool(),
            spare_input: Cell::default(),
        }
    }
}

/// A count of borrowed bytes, with its limit. The last loan may exceed the limit.
pub(super) struct Pool {
    limit: usize,
    pub(super) used: Cell<usize>,
    last_denial: Cell<Option<Instant>>,
}

impl Pool {
    pub(super) fn is_exhausted(&self) -> bool {
        self.used.get() >= self.limit
    }
}

/// The bytes that one connection has borrowed from a pool. Dropping this returns them.
pub(super) struct Loan {
    pool: Rc<Pool>,
    bytes: usize,
}

impl Loan {
    pub(super) fn new(pool: &Rc<Pool>) -> Self {
        let pool = Rc::clone(pool);
        Self { pool, bytes: 0 }
    }

    /// Records that the connection now holds this many bytes, including its own.
    pub(super) fn hold(&mut self, held: usize) {
        let bytes = held.saturating_sub(OWN_BYTES);
        self.pool.used.update(|used| used - self.bytes + bytes);
        self.bytes = bytes;
    }

    /// True if the connection may hold this many bytes, including its own.
    pub(super) fn allows(&self, held: usize) -> bool {
        let is_denied = held > OWN_BYTES && self.pool.is_exhausted();
        if is_denied {
            self.pool.last_denial.set(Some(Instant::now()));
        }
        !is_denied
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// True if the connection has borrowed, and the pool has lately had no room for someone.
    pub(super) fn is_wanted_back(&self) -> bool {
        let denial = self.pool.last_denial.get();
        !self.is_empty() && denial.is_some_and(|at| at.elapsed() < WRITE_TIMEOUT)
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.hold(0);
    }
}
