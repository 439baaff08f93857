//! The refinement mapping: the meaning of the cache's states, messages and replies in the terms of
//! `cache.spec`.

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::{CallId, NodeId};
use quorate_protocols::clients::cache::{
    Age, Cache, Call, Durable, Event, Fallback, Message, Need, Reach, Volatile, Waiting,
};
use quorate_prover::{
    Abstraction, Refinement, Suggestions, Trusted, Value, View, auxiliary, hashed, pair,
};
pub use quorate_specs::CACHE as SPECIFICATION;

use crate::common::request_ids::{id, own_id};

/// Checks that [`Cache`] refines [`SPECIFICATION`], for any caches, keys and limits.
pub fn refinement() -> Refinement<OneStep> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Cache>| {
        let cache = step.machine.clone();
        let call = step.call.cloned();
        [OneStep { cache, call }]
    })
    .allow_untaken_actions()
}

/// The store and its caches, during one step of one node.
#[derive(Hash)]
pub struct OneStep {
    /// The settings of the node.
    cache: Cache,
    /// The client request that caused the step. The specification is told of no other client
    /// request, so a get or a put can begin only in the step that receives its request.
    call: Option<Call>,
}

impl Abstraction for OneStep {
    type Machine = Cache;

    /// A step knows only its own client request.
    const TRUSTED: &'static [Trusted] = &[
        Trusted::Name("client_puts"),
        Trusted::Name("client_gets"),
        Trusted::Name("client_allows"),
    ];

    fn state(&self, state: &StateRef<'_, Cache>, view: &mut View<'_>) {
        let incarnation = state.durable.incarnation;
        self.add_disk(state.durable, view);
        let Some(volatile) = state.volatile else {
            // A crash uses up all ids of its incarnation.
            let has_crashed = incarnation > 0;
            let used = pair(incarnation + u64::from(has_crashed), 0);
            return view.local("latest", auxiliary("request", used));
        };
        view.local(
            "latest",
            auxiliary("request", pair(incarnation, volatile.requests)),
        );
        add_values(incarnation, volatile, view);
        self.add_calls(incarnation, volatile, view);
        for ((key, version), put) in &volatile.invalidations {
            let key = hashed(key);
            view.fact("stored", (put.from, id(put.request), key, version.0));
            for cache in self.cache.caches.difference(put.missing) {
                view.fact("invalidated", (cache, key, version.0));
            }
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        match message {
            Message::Fetch { request, key } => {
                view.fact("fetch", (from, id(*request), hashed(key)));
            }
            Message::Fetched {
                request,
                key,
                version,
                value,
            } => {
                view.fact("fetched", (to, id(*request), hashed(key), version.0));
                view.fact("holds", (hashed(key), version.0, hashed(value)));
            }
            Message::Write {
                request,
                key,
                value,
            } => view.fact("write", (from, id(*request), hashed(key), present(value))),
            Message::Written { request, reach } => match reach {
                Reach::Everywhere => view.fact("written_everywhere", (to, id(*request))),
                Reach::Store => view.fact("written", (to, id(*request))),
            },
            Message::Invalidate { key, version } => {
                view.fact("invalidate", (hashed(key), version.0));
            }
            Message::Invalidated { key, version } => {
                view.fact("invalidated", (from, hashed(key), version.0));
            }
        }
    }

    fn event(&self, event: &Event, step: &Step<'_, Cache>, view: &mut View<'_>) {
        let me = self.cache.me;
        match event {
            // A key without a value or a fetch has no age that a tick could change.
            Event::Ticked => {
                let memories = step.before.volatile.into_iter();
                for key in memories
                    .flat_map(|volatile| volatile.entries.keys().chain(volatile.fetches.keys()))
                {
                    view.fact("ticked", (me, hashed(key)));
                }
            }
            Event::Stored {
                from,
                request,
                key,
                version,
                value,
            } => {
                view.fact("stored", (*from, id(*request), hashed(key), version.0));
                view.fact("holds", (hashed(key), version.0, present(value)));
            }
            Event::Got {
                call_id,
                version,
                value,
                age,
            } => {
                let key = key_of_get(*call_id, step);
                let value = hashed(value);
                match *age {
                    Age::Current => view.fact("got_current", (me, *call_id, key, version.0, value)),
                    Age::Ticks(ticks) => {
                        let age = u64::from(ticks);
                        view.fact("got_cached", (me, *call_id, key, version.0, value, age));
                    }
                }
            }
            Event::Put { call_id, reach } => match reach {
                Reach::Everywhere => view.fact("put_everywhere", (me, id_of_put(*call_id, step))),
                Reach::Store => view.fact("put_stored", (me, id_of_put(*call_id, step))),
            },
            Event::Unanswered { .. } | Event::Unknown { .. } | Event::Refused { .. } => {}
        }
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        Some(match (name, &self.call) {
            ("is_cache", _) => {
                let mut caches = self.cache.caches.iter();
                caches.any(|cache| arguments == [cache.0.into()])
            }
            (
                "client_puts",
                Some(Call::Put {
                    call_id,
                    key,
                    value,
                }),
            ) => arguments == [(*call_id).into(), hashed(key), present(value)],
            ("client_gets", Some(Call::Get { call_id, key, .. })) => {
                arguments == [(*call_id).into(), hashed(key)]
            }
            (
                "client_allows",
                Some(Call::Get {
                    call_id,
                    need,
                    fallback,
                    ..
                }),
            ) => {
                let &[call, age] = arguments else {
                    return None;
                };
                let oldest = self.oldest(*need, *fallback);
                call == (*call_id).into() && oldest.is_some_and(|oldest| age <= oldest)
            }
            ("client_puts" | "client_gets" | "client_allows", _) => false,
            _ => return None,
        })
    }

    fn function(&self, name: &str, _: &[Value]) -> Option<Value> {
        match name {
            "store" => Some(self.cache.store.0.into()),
            "nothing" => Some(hashed(&None::<String>)),
            "kept" => Some(self.cache.kept_ticks.into()),
            _ => None,
        }
    }

    /// Names the first action of a step, whose effect the rest of the step may hide: a hit ends the
    /// get that it begins, and the answer to a fetch may be followed by the next fetch.
    fn suggest(&self, step: &Step<'_, Cache>, suggestions: &mut Suggestions<'_>) {
        if let Some(Call::Get { call_id, key, .. }) = step.call {
            suggestions.action("get", (*call_id, hashed(key)));
        }
        if let Some((
            _,
            Message::Fetched {
                request,
                key,
                version,
                value,
            },
        )) = step.received
        {
            let answer = (hashed(key), id(*request), version.0, hashed(value));
            suggestions.action("receive", answer);
        }
    }
}

impl OneStep {
    /// Adds the store's values, and what it remembers of the puts.
    fn add_disk(&self, durable: &Durable, view: &mut View<'_>) {
        for (key, (version, value)) in &durable.values {
            view.local("version", (hashed(key), version.0));
            view.fact("holds", (hashed(key), version.0, present(value)));
        }
        for (cache, request) in durable.executed.keys() {
            view.local("executed", (*cache, id(*request)));
        }
        for cache in self.cache.caches {
            let start = self.cache.window_start(durable, cache);
            view.local("window", (cache, id(start)));
        }
    }

    /// Adds a cache's client requests in progress.
    fn add_calls(&self, incarnation: u64, volatile: &Volatile, view: &mut View<'_>) {
        for (call_id, waiting) in &volatile.waiting {
            match waiting {
                Waiting::Put { number } => {
                    view.local("putting", (*call_id, own_id(incarnation, *number)));
                }
                Waiting::Get {
                    key,
                    since,
                    need,
                    fallback,
                } => {
                    view.local("getting", (*call_id, hashed(key)));
                    let fetch = volatile.fetches.get(key);
                    if *need == Need::Current && fetch.is_some_and(|fetch| *since <= fetch.number) {
                        view.local("covered", (*call_id, hashed(key)));
                    }
                    if let Some(age) = self.oldest(*need, *fallback) {
                        view.fact("allows", (self.cache.me, *call_id, age));
                    }
                }
            }
        }
    }

    /// The greatest age that a get accepts, or `None` if it accepts only the current value.
    fn oldest(&self, need: Need, fallback: Fallback) -> Option<Value> {
        let of_hit = (need == Need::Cached).then_some(self.cache.lifetime_ticks);
        let of_fallback = match fallback {
            Fallback::Never => None,
            Fallback::Within(ticks) => Some(ticks),
        };
        of_hit.max(of_fallback).map(Value::from)
    }
}

/// Adds a cache's values and fetches.
fn add_values(incarnation: u64, volatile: &Volatile, view: &mut View<'_>) {
    for (key, entry) in &volatile.entries {
        let key = hashed(key);
        view.local("entry", (key, entry.version.0));
        view.local("age", (key, u64::from(entry.ticks)));
        view.fact("holds", (key, entry.version.0, hashed(&entry.value)));
    }
    for (key, fetch) in &volatile.fetches {
        let key = hashed(key);
        view.local("fetching", (key, own_id(incarnation, fetch.number)));
        view.local("waited", (key, u64::from(fetch.ticks)));
        view.local("floor", (key, fetch.floor.0));
        if fetch.floor.0 > 0 {
            view.fact("invalidate", (key, fetch.floor.0));
        }
    }
}

/// A value that was put, as a get would return it.
fn present(value: &str) -> Value {
    hashed(&Some(value))
}

/// The key of the get to which the step replies. Without such a get, no action gives the reply.
fn key_of_get(call_id: CallId, step: &Step<'_, Cache>) -> Value {
    let waiting = step
        .before
        .volatile
        .and_then(|volatile| volatile.waiting.get(&call_id));
    match (waiting, step.call) {
        (Some(Waiting::Get { key, .. }), _) | (None, Some(Call::Get { key, .. })) => hashed(key),
        (Some(Waiting::Put { .. }), _) | (None, Some(Call::Put { .. }) | None) => 0,
    }
}

/// The id of the put to which the step replies. Without such a put, no action gives the reply.
fn id_of_put(call_id: CallId, step: &Step<'_, Cache>) -> Value {
    match step
        .before
        .volatile
        .and_then(|volatile| volatile.waiting.get(&call_id))
    {
        Some(Waiting::Put { number }) => own_id(step.before.durable.incarnation, *number),
        Some(Waiting::Get { .. }) | None => 0,
    }
}
