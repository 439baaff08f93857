//! A cache: its values, fetches and waiting client requests.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Age, Cache, Event, Fallback, Message, Need, Reach, RequestId, Timer, Version};
use quorate_machine::{CallId, Outbox, State};

/// A cached value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Entry {
    /// The version of the value.
    pub version: Version,
    /// The value, if one was put.
    pub value: Option<String>,
    /// The number of ticks since the value was requested.
    pub ticks: u32,
}

/// A fetch in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fetch {
    /// The number of the request.
    pub number: u64,
    /// The number of ticks since the request.
    pub ticks: u32,
    /// The version of the latest invalidation known to precede this request, or 0. An invalidation
    /// with a higher version replaces the fetch.
    pub floor: Version,
}

/// A client request in progress.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Waiting {
    /// A get that waits for the store's answer to a fetch of its key.
    Get {
        key: String,
        /// The number of the earliest fetch whose answer is recent enough for this get.
        since: u64,
        /// [`Need::Current`] if that fetch was sent after the get began, so that its answer is
        /// current.
        need: Need,
        /// The accepted staleness if the store does not answer.
        fallback: Fallback,
    },
    /// A put that was sent to the store, and waits for the store's answer.
    Put {
        /// The number of the request.
        number: u64,
    },
}

impl Cache {
    /// Answers a get from the cache if possible, and otherwise makes it wait for a fetch.
    pub(super) fn get(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        key: String,
        (need, fallback): (Need, Fallback),
        out: &mut Outbox<Self>,
    ) {
        let volatile = &mut state.volatile;
        let entry = volatile.entries.get(&key);
        if let (Need::Cached, Some(entry)) = (need, entry)
            && entry.ticks <= self.lifetime_ticks
        {
            return out.emit(got(call_id, entry, Age::Ticks(entry.ticks)));
        }
        let fetch = volatile.fetches.get(&key).copied();
        let (since, need) = match (need, fetch) {
            // Several gets share one request.
            (Need::Cached, Some(fetch)) => (fetch.number, Need::Cached),
            // The store may have answered the running fetch before this client request began, so
            // wait for a later fetch.
            (Need::Current, Some(_)) => (volatile.requests + 1, Need::Current),
            (Need::Cached | Need::Current, None) => {
                let number = self.send_fetch(state, &key, Version::default(), out);
                (number, Need::Current)
            }
        };
        let waiting = Waiting::Get {
            key,
            since,
            need,
            fallback,
        };
        state.volatile.waiting.insert(call_id, waiting);
        out.set_timer(Timer::Timeout(call_id));
    }

    pub(super) fn put(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        key: String,
        value: String,
        out: &mut Outbox<Self>,
    ) {
        let request = Self::new_request(state);
        let number = request.number;
        let write = Message::Write {
            request,
            key,
            value,
        };
        out.send(self.store, write);
        out.set_timer(Timer::Timeout(call_id));
        state
            .volatile
            .waiting
            .insert(call_id, Waiting::Put { number });
    }

    /// The id of a new request.
    fn new_request(state: &mut State<Self>) -> RequestId {
        state.volatile.requests += 1;
        RequestId {
            incarnation: state.durable.incarnation,
            number: state.volatile.requests,
        }
    }

    /// Sends a fetch and returns its request number. Answers to earlier fetches of the key are
    /// ignored from then on.
    fn send_fetch(
        &self,
        state: &mut State<Self>,
        key: &str,
        floor: Version,
        out: &mut Outbox<Self>,
    ) -> u64 {
        let request = Self::new_request(state);
        let number = request.number;
        // The age counts from the request: the store may answer at once, and the answer arrive
        // late.
        let fetch = Fetch {
            number,
            ticks: 0,
            floor,
        };
        let volatile = &mut state.volatile;
        // Set the tick timer only if the cache was idle. Otherwise the timer is already set, and
        // setting it again would restart its delay, so that under steady misses no value would ever
        // age or be dropped.
        let is_idle = volatile.entries.is_empty() && volatile.fetches.is_empty();
        volatile.fetches.insert(key.into(), fetch);
        let key = key.into();
        out.send(self.store, Message::Fetch { request, key });
        if is_idle {
            out.set_timer(Timer::Tick);
        }
        number
    }

    /// Caches the store's answer to a fetch, and answers the gets for which it is recent enough.
    pub(super) fn on_fetched(
        &self,
        state: &mut State<Self>,
        request: RequestId,
        key: String,
        (version, value): (Version, Option<String>),
        out: &mut Outbox<Self>,
    ) {
        let volatile = &mut state.volatile;
        let Some(fetch) = volatile.fetches.get(&key).copied() else {
            return;
        };
        let present = (state.durable.incarnation, fetch.number);
        if (request.incarnation, request.number) != present {
            return; // A later fetch has replaced this one, for example after an invalidation.
        }
        let entry = Entry {
            version,
            value,
            ticks: fetch.ticks,
        };
        let served: Vec<(u64, Need)> = volatile
            .waiting
            .iter()
            .filter_map(|(call_id, waiting)| match waiting {
                Waiting::Get {
                    key: of,
                    since,
                    need,
                    ..
                } => (*of == key && *since <= fetch.number).then_some((*call_id, *need)),
                Waiting::Put { .. } => None,
            })
            .collect();
        for (call_id, need) in served {
            let age = match need {
                Need::Current => Age::Current,
                Need::Cached if entry.ticks <= self.lifetime_ticks => Age::Ticks(entry.ticks),
                // The answer is already too old for this get, so the key is fetched
                // again below.
                Need::Cached => continue,
            };
            volatile.waiting.remove(&call_id);
            out.cancel_timer(Timer::Timeout(call_id));
            out.emit(got(call_id, &entry, age));
        }
        if entry.ticks <= self.kept_ticks {
            volatile.entries.insert(key.clone(), entry);
        }
        self.fetch_again(state, &key, fetch.floor, out);
    }

    /// Ends the fetch of a key, and sends another if client requests wait for the key.
    fn fetch_again(
        &self,
        state: &mut State<Self>,
        key: &str,
        floor: Version,
        out: &mut Outbox<Self>,
    ) {
        state.volatile.fetches.remove(&String::from(key));
        if !state.volatile.waiting.values().any(|one| one.is_for(key)) {
            return;
        }
        let number = self.send_fetch(state, key, floor, out);
        let mut waiting = state.volatile.waiting.clone();
        let call_ids: Vec<u64> = waiting
            .iter()
            .filter(|(_, one)| one.is_for(key))
            .map(|(call_id, _)| *call_id)
            .collect();
        for call_id in call_ids {
            if let Some(Waiting::Get { since, need, .. }) = waiting.get_mut(&call_id) {
                *since = number;
                *need = Need::Current;
            }
        }
        state.volatile.waiting = waiting;
    }

    /// Handles an invalidation: drops the cached value if it is older than `version`. Also replaces
    /// a fetch that was sent before the invalidation, because its answer may be older too.
    pub(super) fn on_invalidate(
        &self,
        state: &mut State<Self>,
        key: String,
        version: Version,
        out: &mut Outbox<Self>,
    ) {
        let entries = &mut state.volatile.entries;
        let is_old = entries
            .get(&key)
            .is_some_and(|entry| entry.version < version);
        let is_new = entries
            .get(&key)
            .is_some_and(|entry| entry.version >= version);
        if is_old {
            entries.remove(&key);
        }
        let fetch = state.volatile.fetches.get(&key);
        let is_late = fetch.is_some_and(|fetch| fetch.floor < version);
        // If the cached value is new enough, the answer to a later fetch is too.
        if is_late && !is_new {
            self.fetch_again(state, &key, version, out);
        }
        out.send(self.store, Message::Invalidated { key, version });
    }

    pub(super) fn on_written(
        state: &mut State<Self>,
        request: RequestId,
        reach: Reach,
        out: &mut Outbox<Self>,
    ) {
        if request.incarnation != state.durable.incarnation {
            return;
        }
        let waiting = &mut state.volatile.waiting;
        let number = request.number;
        let of = |(_, one): &(&u64, &Waiting)| **one == Waiting::Put { number };
        let Some(call_id) = waiting.iter().find(of).map(|(call_id, _)| *call_id) else {
            return;
        };
        waiting.remove(&call_id);
        out.cancel_timer(Timer::Timeout(call_id));
        out.emit(Event::Put { call_id, reach });
    }

    /// Ages all values and fetches by one tick, and drops values that are too old for every
    /// fallback.
    pub(super) fn on_tick(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let volatile = &mut state.volatile;
        let kept = self.kept_ticks;
        let older = |ticks: u32| ticks.saturating_add(1).min(kept.saturating_add(1));
        let entries = volatile
            .entries
            .iter()
            .map(|(key, entry)| {
                let entry = Entry {
                    ticks: older(entry.ticks),
                    ..entry.clone()
                };
                (key.clone(), entry)
            })
            .filter(|(_, entry)| entry.ticks <= kept);
        volatile.entries = entries.collect();
        let fetches = volatile.fetches.iter().map(|(key, fetch)| {
            let fetch = Fetch {
                ticks: older(fetch.ticks),
                ..*fetch
            };
            (key.clone(), fetch)
        });
        volatile.fetches = fetches.collect();
        out.emit(Event::Ticked);
        if !volatile.entries.is_empty() || !volatile.fetches.is_empty() {
            out.set_timer(Timer::Tick);
        }
    }

    /// Ends a client request that the store has not answered in time. A get returns a cached value
    /// if its fallback allows one, and otherwise fails. A put's outcome is unknown.
    pub(super) fn on_timeout(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        out: &mut Outbox<Self>,
    ) {
        let volatile = &mut state.volatile;
        let Some(waiting) = volatile.waiting.remove(&call_id) else {
            return;
        };
        let (key, fallback) = match waiting {
            Waiting::Put { .. } => return out.emit(Event::Unknown { call_id }),
            Waiting::Get { key, fallback, .. } => (key, fallback),
        };
        let allowed = match fallback {
            Fallback::Never => None,
            Fallback::Within(ticks) => Some(ticks),
        };
        let entry = volatile
            .entries
            .get(&key)
            .filter(|entry| allowed.is_some_and(|ticks| entry.ticks <= ticks));
        match entry {
            Some(entry) => out.emit(got(call_id, entry, Age::Ticks(entry.ticks))),
            None => out.emit(Event::Unanswered { call_id }),
        }
        // The fetch may be lost, so it is sent again for the other client requests, or dropped if
        // there are none.
        let fetch = volatile.fetches.get(&key);
        let floor = fetch.map_or_else(Version::default, |fetch| fetch.floor);
        self.fetch_again(state, &key, floor, out);
    }
}

impl Waiting {
    fn is_for(&self, key: &str) -> bool {
        match self {
            Self::Get { key: of, .. } => of == key,
            Self::Put { .. } => false,
        }
    }
}

fn got(call_id: CallId, entry: &Entry, age: Age) -> Event {
    Event::Got {
        call_id,
        version: entry.version,
        value: entry.value.clone(),
        age,
    }
}
