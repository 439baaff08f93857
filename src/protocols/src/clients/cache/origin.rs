//! The store behind the caches.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Cache, Durable, Event, Message, Reach, RequestId, Timer, Version};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

/// An invalidation in progress, after a put.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub struct Invalidation {
    /// The cache that sent the put.
    pub from: NodeId,
    pub request: RequestId,
    /// The caches that have not confirmed the invalidation.
    pub missing: NodeSet,
}

impl Cache {
    /// True if the store is to execute this put of the cache `from`.
    ///
    /// The network may duplicate and reorder puts. As in the replay window of RFC 4303, §3.4.3, the
    /// store remembers the puts within a window that ends at the cache's latest executed one, and
    /// ignores all puts before that window.
    pub fn is_new_put(&self, durable: &Durable, from: NodeId, request: RequestId) -> bool {
        self.window_start(durable, from) <= request
            && !durable.executed.contains_key(&(from, request))
    }

    /// The earliest put of a cache that the store would still execute.
    pub fn window_start(&self, durable: &Durable, from: NodeId) -> RequestId {
        let end = RequestId {
            incarnation: u64::MAX,
            number: u64::MAX,
        };
        let mut puts = durable
            .executed
            .range((from, RequestId::default())..=(from, end));
        let latest = puts.next_back().map_or_default(|((_, latest), ())| *latest);
        let earlier = (self.waiting_max as u64).saturating_sub(1);
        RequestId {
            number: latest.number.saturating_sub(earlier),
            ..latest
        }
    }

    /// Records an executed put, and forgets the puts that it pushes out of the window.
    fn remember_put(&self, durable: &mut Durable, from: NodeId, request: RequestId) {
        durable.executed.insert((from, request), ());
        let before = (from, RequestId::default())..(from, self.window_start(durable, from));
        let old: Vec<_> = durable
            .executed
            .range(before)
            .map(|(put, ())| *put)
            .collect();
        for put in old {
            durable.executed.remove(&put);
        }
    }

    pub(super) fn on_fetch(
        state: &State<Self>,
        from: NodeId,
        request: RequestId,
        key: String,
        out: &mut Outbox<Self>,
    ) {
        let stored = state.durable.values.get(&key).cloned();
        let (version, value) = match stored {
            Some((version, value)) => (version, Some(value)),
            None => (Version::default(), None),
        };
        let fetched = Message::Fetched {
            request,
            key,
            version,
            value,
        };
        out.send(from, fetched);
    }

    /// Executes a put at the store, and asks all caches to invalidate the key.
    pub(super) fn on_write(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        request: RequestId,
        (key, value): (String, String),
        out: &mut Outbox<Self>,
    ) {
        let durable = &mut state.durable;
        if !self.is_new_put(durable, from, request) {
            return;
        }
        let previous = durable.values.get(&key).map_or(0, |(version, _)| version.0);
        let version = Version(previous.saturating_add(1));
        self.remember_put(durable, from, request);
        durable.values.insert(key.clone(), (version, value.clone()));
        out.emit(Event::Stored {
            from,
            request,
            key: key.clone(),
            version,
            value,
        });
        // Invalidate only after the write. Otherwise a cache could fetch the old value again in
        // between.
        let invalidate = Message::Invalidate {
            key: key.clone(),
            version,
        };
        out.broadcast(self.caches, &invalidate);
        out.set_timer(Timer::Settle(key.clone(), version));
        let invalidation = Invalidation {
            from,
            request,
            missing: self.caches,
        };
        state
            .volatile
            .invalidations
            .insert((key, version), invalidation);
    }

    pub(super) fn on_invalidated(
        state: &mut State<Self>,
        from: NodeId,
        put: (String, Version),
        out: &mut Outbox<Self>,
    ) {
        let invalidations = &mut state.volatile.invalidations;
        let Some(invalidation) = invalidations.get_mut(&put) else {
            return; // The invalidation has already completed or timed out.
        };
        invalidation.missing.remove(from);
        if invalidation.missing.is_empty() {
            out.cancel_timer(Timer::Settle(put.0.clone(), put.1));
            Self::finish(state, put, Reach::Everywhere, out);
        }
    }

    /// Answers a put without waiting any longer for confirmations. A cache that has not confirmed
    /// may serve an older value until that value reaches its bound on staleness.
    pub(super) fn on_settle(
        state: &mut State<Self>,
        put: (String, Version),
        out: &mut Outbox<Self>,
    ) {
        Self::finish(state, put, Reach::Store, out);
    }

    fn finish(
        state: &mut State<Self>,
        put: (String, Version),
        reach: Reach,
        out: &mut Outbox<Self>,
    ) {
        if let Some(Invalidation { from, request, .. }) = state.volatile.invalidations.remove(&put)
        {
            out.send(from, Message::Written { request, reach });
        }
    }
}
