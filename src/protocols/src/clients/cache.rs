//! # A read-through cache, and graceful degradation
//!
//! A *cache* sits in front of a *store*, and answers from memory within declared bounds on
//! staleness. The cache serves a value for a limited *lifetime*, which is counted in ticks of the
//! cache's timer, starting when the cache requested the value. A put makes the store *invalidate*
//! the key at every cache, and the put's reply says whether all caches have confirmed that.
//!
//! If the store does not answer, a get fails or, *only if the caller allows it*, returns an older
//! value. Every answer carries its [`Age`], a bound on its staleness.
//!
//! - **Source.** Nishtala et al., *Scaling Memcache at Facebook*, NSDI 2013, §3.2.1 (leases: stale
//!   sets, and one fetch for many readers); Gray and Cheriton, *Leases*, SOSP 1989 (the term is
//!   counted from before the request); Nottingham, *HTTP Cache-Control Extensions for Stale
//!   Content*, RFC 5861, 2010 (`stale-if-error`).
//! - **Guarantees.** A value is never staler than its answer says, nor older than the lifetime or
//!   the larger bound that its caller allowed. Once a put is reported to be everywhere, no later
//!   get returns anything older. No get at a cache returns an older value than an earlier get
//!   there. A put is executed at most once, and every client request ends.
//! - **Assumes.** The store's disk keeps what it acknowledged, and a cache's disk its incarnation.
//!   Ticks are counted on the cache's clock alone, so clocks need not agree. But time for which a
//!   cache is frozen together with its clock does not count towards the age of a value.
//! - **Leaves out.** Eviction: a dropped value is fetched again, which is always correct. Retries
//!   of puts and gets (see [`crate::clients::retries`]). A store of several nodes.
//!
//! The book's page `src/book/protocols/cache.md` has the properties and the limits of the check,
//! and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! n0 is the store, and n1 and n2 are caches. `A@1` is the value A in version 1 of the key.
//!
//! ```text
//! n0   n1
//! A@1  -    A get at n1 misses, so n1 sends `Fetch` 1. The answer, A@1, is delayed.
//! B@2  -    n2 puts B. The store sends `Invalidate` for version 2 to both caches.
//! B@2  -    n1 has nothing to drop. It replaces its fetch by `Fetch` 2, and confirms.
//! B@2  -    n2 confirms too, so the put returns with the reach `Everywhere`.
//! B@2  -    The answer to fetch 1 arrives. n1 no longer waits for it, and discards it.
//! B@2  B@2  The answer to fetch 2 arrives. n1 keeps it, and the get returns B.
//! ```
//!
//! Had n1 kept the first answer, it would have served A for a whole lifetime after the put had
//! returned. The memcache paper calls this a *stale set*, and prevents it by a *lease*, which here
//! is the number of the current [`Fetch`]. Had the invalidation to n1 been lost, the put would have
//! returned after a timeout with [`Reach::Store`], and n1 could have served A until its lifetime
//! was over.
//!
//! # The files
//!
//! This file has the types and the settings, and passes each input to its handler. A get says by
//! its [`Need`] whether a cached value will do, and by its [`Fallback`] what it accepts if the
//! store is silent.
//!
//! | file | subject |
//! |---|---|
//! | `reader.rs` | a cache: hits, fetches that several gets share, invalidations, ticks and timeouts |
//! | `origin.rs` | the store: executing each put once, and collecting the confirmations |

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::values::kv::{FromOperation, Operation};
use crate::values::timeouts::{Timeout, spread};
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Codec, Machine, Map, NodeId, NodeSet, Outbox, State};

pub use crate::values::operation_id::OperationId as RequestId;

pub mod client;
mod origin;
mod reader;

pub use origin::Invalidation;
pub use reader::{Entry, Fetch, Waiting};

/// The default length of a tick, in milliseconds. A paused cache does not count ticks.
pub const TICK_MS: u32 = 250;
/// The default lifetime of cached values: one second, with the default tick.
pub const LIFETIME_TICKS: u32 = 4;
/// The default age at which values are discarded: one minute, with the default tick.
pub const KEPT_TICKS: u32 = 240;

/// One node: the store, or a cache.
///
/// ```
/// use quorate::protocols::clients::cache::{Age, Cache, Call, Event, Fallback, Need};
/// use quorate::simulation::{NodeId, Simulation};
///
/// // n0 is the store, and n1 is a cache in front of it.
/// let mut cluster = Simulation::of(2, Cache::new);
/// let (key, value) = ("x".into(), "blue".into());
/// cluster.call_with(NodeId(1), |call_id| Call::Put { call_id, key, value });
/// let (need, fallback) = (Need::Cached, Fallback::Never);
/// let get = |call_id| Call::Get { call_id, key: "x".into(), need, fallback };
/// cluster.call_with(NodeId(1), get);
///
/// cluster.crash(NodeId(0)); // The cache still answers, and says how old its value may be.
/// let cached = cluster.call_with(NodeId(1), get);
/// assert!(matches!(cached, Some(Event::Got { value: Some(_), age: Age::Ticks(_), .. })));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cache {
    /// This node.
    pub me: NodeId,
    /// The id of the store, which holds the authoritative values.
    pub store: NodeId,
    /// The nodes that cache values. The store invalidates keys at all of them.
    pub caches: NodeSet,
    /// The greatest age, in ticks, at which a cached value is served without asking the store. A
    /// longer lifetime saves fetches, and serves staler values after a lost invalidation.
    pub lifetime_ticks: u32,
    /// The greatest age, in ticks, at which a value is still kept as a fallback for when the store
    /// does not answer. It must not be less than the lifetime.
    pub kept_ticks: u32,
    /// The length of a tick, in milliseconds.
    pub tick_ms: u32,
    /// The maximum number of client requests in progress at a cache. Further ones are refused. This
    /// is also the size of the window in which the store detects duplicate puts, so the store must
    /// not be restarted with a larger value while old messages are in flight.
    pub waiting_max: usize,
    /// Delays of the timers, except for the tick.
    pub timeouts: Timeouts,
}

crate::timeouts! {
    /// The timeouts of client requests. Safety depends on none of them.
    pub struct Timeouts {
        /// The time for which a cache waits for the store, plus up to 50% at random. Nothing is
        /// resent within that time. With a value below one round trip, every cache miss fails; a
        /// put also needs time for a disk flush and for its invalidations. A larger value delays
        /// the fallback to a stale value.
        call_ms = 200,
        /// The time for which the store waits for all caches to confirm an invalidation, plus up to
        /// 50% at random. With a value below one round trip, no put is reported to have reached
        /// every cache. A larger value slows every put while a cache is down.
        settle_ms = 100,
    }
}

impl Cache {
    /// Creates a node with the default settings. The member with the lowest id is the
    /// store, and the others are caches.
    pub fn new(me: NodeId, members: NodeSet) -> Self {
        let store = members.iter().next().unwrap_or(me);
        let mut caches = members;
        caches.remove(store);
        Self {
            me,
            store,
            caches,
            lifetime_ticks: LIFETIME_TICKS,
            kept_ticks: KEPT_TICKS,
            tick_ms: TICK_MS,
            waiting_max: 4096,
            timeouts: Timeouts::DEFAULT,
        }
    }

    /// Returns every timeout with its name, so that a caller can list or change the timeouts.
    pub fn timeouts_by_name(&mut self) -> Vec<Timeout<'_>> {
        let mut all = self.timeouts.by_name();
        all.push(Timeout {
            name: "tick_ms",
            about: "The unit in which a cache counts ages. A value is served for 4 ticks, and \
                    kept as a fallback for 240. Less sends more reads to the store. More serves \
                    older values.",
            ms: &mut self.tick_ms,
        });
        all
    }

    /// Returns an explanation if the timeouts are inconsistent with each other, and otherwise
    /// `None`.
    pub fn conflict(&self) -> Option<&'static str> {
        if self.tick_ms < 100 {
            return Some(
                "tick_ms must be at least 100: a tick may be 1 ms late, and reported ages would \
                 be more than 1 % too low",
            );
        }
        if u64::from(self.timeouts.call_ms) * 2 <= u64::from(self.timeouts.settle_ms) * 3 {
            return Some(
                "call_ms must be more than 1.5 times settle_ms, or puts time out while any \
                 cache is down",
            );
        }
        None
    }
}

/// The version of a key's value at the store. Later values have larger versions. Version 0 means
/// that the key has never been put.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version(pub u64);

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}", self.0)
    }
}

/// The freshness that a get requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Need {
    /// The store's value at the time of the client request, or a later one.
    Current,
    /// A cached value within its lifetime.
    Cached,
}

/// The staleness that a get accepts if the store does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Fallback {
    /// No stale value is acceptable, so the get fails.
    Never,
    /// A value of at most this age, in ticks.
    Within(u32),
}

/// The demands of a get on the age of its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    /// The freshness that the get asks for.
    pub need: Need,
    /// The staleness that it accepts if the store does not answer.
    pub fallback: Fallback,
}

/// Requests from the local application at a cache.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Reads a key.
    Get {
        call_id: CallId,
        key: String,
        /// The required freshness.
        need: Need,
        /// The accepted staleness if the store does not answer.
        fallback: Fallback,
    },
    /// Writes a key.
    Put {
        call_id: CallId,
        key: String,
        value: String,
    },
}

impl FromOperation for Call {
    /// A put ignores the demand, because it always goes to the store.
    type Context = Demand;

    fn from_operation(call_id: CallId, operation: Operation, demand: Demand) -> Option<Self> {
        let Demand { need, fallback } = demand;
        match operation {
            Operation::Get { key } => Some(Self::Get {
                call_id,
                key,
                need,
                fallback,
            }),
            Operation::Put { key, value } => Some(Self::Put {
                call_id,
                key,
                value,
            }),
            Operation::Delete { .. }
            | Operation::CompareAndSwap { .. }
            | Operation::Increment { .. }
            | Operation::Exchange { .. }
            | Operation::Batch(_)
            | Operation::Group(_) => None,
        }
    }
}

/// Messages between nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Message {
    /// To the store: a request for a key's value.
    Fetch { request: RequestId, key: String },
    /// From the store: the answer to a fetch.
    Fetched {
        request: RequestId,
        key: String,
        /// The version of the value.
        version: Version,
        /// The value, if one was put.
        value: Option<String>,
    },
    /// To the store: a put.
    Write {
        request: RequestId,
        key: String,
        value: String,
    },
    /// From the store: the answer to a put.
    Written {
        request: RequestId,
        /// Whether all caches have confirmed the put's invalidation.
        reach: Reach,
    },
    /// From the store: a request to drop older values.
    Invalidate {
        /// The key whose older values must be dropped.
        key: String,
        /// The lowest version to keep.
        version: Version,
    },
    /// To the store: confirms that the cache holds no older value of the key.
    Invalidated {
        key: String,
        /// The lowest version kept.
        version: Version,
    },
}

/// The extent to which a put is known to be visible when it returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reach {
    /// Every cache has confirmed that it holds no older value.
    Everywhere,
    /// The store has the value, but some caches may still serve older values within their bounds on
    /// staleness.
    Store,
}

/// Timers of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// At a cache: ages every value by one tick.
    Tick,
    /// At a cache: ends the client request with this id, because the store has not answered.
    Timeout(u64),
    /// At the store: stops waiting for the caches to invalidate older versions.
    Settle(String, Version),
}

/// Events for observers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// A cache counted a tick.
    Ticked,
    /// The store has a new value.
    Stored {
        /// The cache that sent the put.
        from: NodeId,
        request: RequestId,
        key: String,
        /// The new version.
        version: Version,
        value: String,
    },
    /// The reply to [`Call::Get`].
    Got {
        call_id: CallId,
        /// The version of the value.
        version: Version,
        /// The value, if one was put.
        value: Option<String>,
        /// The bound on its staleness.
        age: Age,
    },
    /// The reply to a get that failed: the store did not answer, and no cached value was acceptable
    /// as a fallback.
    Unanswered { call_id: CallId },
    /// The reply to [`Call::Put`].
    Put {
        call_id: CallId,
        /// Whether all caches have confirmed the put's invalidation.
        reach: Reach,
    },
    /// The reply to a put with an unknown outcome. It may take effect later.
    Unknown { call_id: CallId },
    /// The reply to a client request that was not executed, because too many requests are in
    /// progress, a request with this id is in progress, or this node is not a cache.
    Refused { call_id: CallId },
}

/// A bound on the staleness of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Age {
    /// The store answered a fetch that was sent after the get began.
    Current,
    /// The value was requested this many ticks ago. With `Ticks(n)`, it was the store's current
    /// value less than n + 1 ticks ago.
    Ticks(u32),
}

quorate_machine::state! {
    /// State that survives a crash: the store's data, and a cache's incarnation.
    #[derive(Default)]
    pub struct Durable {
        /// A cache's number of boots. Answers to earlier incarnations are ignored.
        pub incarnation: u64,
        /// The store's values, by key.
        pub values: Map<String, (Version, String)>,
        /// The recent puts that the store has executed for each cache: see [`Cache::is_new_put`].
        pub executed: Map<(NodeId, RequestId), ()>,
    }
}

/// State lost in a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// At a cache: the number of requests since boot.
    pub requests: u64,
    /// At a cache: the cached values, by key.
    pub entries: Map<String, Entry>,
    /// At a cache: the fetches in progress, by key. Several client requests may wait for one.
    pub fetches: Map<String, Fetch>,
    /// At a cache: the client requests in progress, by id.
    pub waiting: Map<u64, Waiting>,
    /// At the store: the invalidations in progress, by key and version.
    pub invalidations: Map<(String, Version), Invalidation>,
}

impl Machine for Cache {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    const CODEC: Codec = Codec::Vouched;

    fn boot(&self, durable: &mut Durable, _: &mut Outbox<Self>) -> Volatile {
        if self.caches.contains(self.me) {
            durable.incarnation = durable.incarnation.saturating_add(1);
        }
        Volatile::default()
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let (Call::Get { call_id, .. } | Call::Put { call_id, .. }) = call;
        let waiting = &state.volatile.waiting;
        let has_room = waiting.len() < self.waiting_max && !waiting.contains_key(&call_id);
        if !self.caches.contains(self.me) || !has_room {
            return out.emit(Event::Refused { call_id });
        }
        match call {
            Call::Get {
                call_id,
                key,
                need,
                fallback,
            } => self.get(state, call_id, key, (need, fallback), out),
            Call::Put {
                call_id,
                key,
                value,
            } => self.put(state, call_id, key, value, out),
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let is_store = self.me == self.store && self.caches.contains(from);
        let is_cache = self.caches.contains(self.me) && from == self.store;
        match message {
            Message::Fetch { request, key } if is_store => {
                Self::on_fetch(state, from, request, key, out);
            }
            Message::Write {
                request,
                key,
                value,
            } if is_store => self.on_write(state, from, request, (key, value), out),
            Message::Invalidated { key, version } if is_store => {
                Self::on_invalidated(state, from, (key, version), out);
            }
            Message::Fetched {
                request,
                key,
                version,
                value,
            } if is_cache => self.on_fetched(state, request, key, (version, value), out),
            Message::Written { request, reach } if is_cache => {
                Self::on_written(state, request, reach, out);
            }
            Message::Invalidate { key, version } if is_cache => {
                self.on_invalidate(state, key, version, out);
            }
            // The message is meant for the other kind of node, or its sender has the wrong role.
            Message::Fetch { .. }
            | Message::Fetched { .. }
            | Message::Write { .. }
            | Message::Written { .. }
            | Message::Invalidate { .. }
            | Message::Invalidated { .. } => {}
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Tick => self.on_tick(state, out),
            Timer::Timeout(call_id) => self.on_timeout(state, call_id, out),
            Timer::Settle(key, version) => Self::on_settle(state, (key, version), out),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let tick = Duration::from_millis(self.tick_ms.into());
        match timer {
            Timer::Tick => tick..tick + Duration::from_millis(1),
            Timer::Timeout(_) => spread(self.timeouts.call_ms, 50),
            Timer::Settle(..) => spread(self.timeouts.settle_ms, 50),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let volatile = &state.volatile;
        let is_asked = |waiting: &Waiting| match waiting {
            Waiting::Get { key, .. } => volatile.fetches.contains_key(key),
            Waiting::Put { .. } => true,
        };
        volatile.waiting.values().all(is_asked)
            && volatile.waiting.len() <= self.waiting_max
            && volatile
                .entries
                .values()
                .all(|entry| entry.ticks <= self.kept_ticks)
    }

    fn call_id(call: &Call) -> Option<CallId> {
        let (Call::Get { call_id, .. } | Call::Put { call_id, .. }) = call;
        Some(*call_id)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Got { call_id, .. } | Event::Put { call_id, .. } => {
                Some((*call_id, Answer::Reply(())))
            }
            Event::Unanswered { call_id } | Event::Refused { call_id } => {
                Some((*call_id, Answer::Refused))
            }
            Event::Unknown { call_id } => Some((*call_id, Answer::Unknown)),
            Event::Ticked | Event::Stored { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_length_of_a_tick_can_be_set_by_name() {
        let mut machine = Cache::new(NodeId(0), NodeSet::first(2));
        let timeouts = machine.timeouts_by_name();
        assert!(timeouts.iter().any(|timeout| timeout.name == "tick_ms"));
    }
}
