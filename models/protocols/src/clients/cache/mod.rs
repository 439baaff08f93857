//! The model of [`quorate_protocols::clients::cache`].
//!
//! *Caches* answer gets from memory, and *fetch* missing values from one *store*. They count the
//! age of a value in *ticks* of a timer. If the store does not answer, a get may *fall back* to an
//! older cached value.

use quorate_checker::refinement::REFINES;
use quorate_checker::state::Snapshot;
use quorate_protocols::clients::cache::{
    Cache, Call, Event, Fallback, Message, Need, RequestId, Waiting,
};

mod abstraction;
mod bugs;
mod deployed;
mod history;
mod simulation;
mod state_view;

pub use abstraction::{SPECIFICATION, refinement};
pub use simulation::SimulatedCache;

use bugs::Bug;
use history::{History, Reached};

use crate::common::prelude::*;
use crate::common::probes;

const AGE: Property = Property {
    name: "reported age is an upper bound",
    meaning: "A value is never older than the age that the cache reports for it.",
    // A value with age `a` was the store's current value less than `a + 1` ticks ago.
};
const BOUND: Property = Property {
    name: "bounded staleness",
    meaning: "No get returns a value older than the configured lifetime, unless its caller \
        allowed that.",
    // Even then, the value is within the caller's bound.
};
const CURRENT: Property = Property {
    name: "current reads are not stale",
    meaning: "An answer marked current is at least as new as the store's value when the call \
        began.",
};
const EVERYWHERE: Property = Property {
    name: "acknowledged invalidation is complete",
    meaning: "Once a put is reported as invalidated at all caches, no later get returns an older \
        value.",
};
const NEVER_BACK: Property = Property {
    name: "a cache never goes back",
    meaning: "No get at a cache returns an older value than an earlier get there.",
};
const WHAT_WAS_PUT: Property = Property {
    name: "gets return written values",
    meaning: "The value that a get returns is the one that was put under the returned version.",
};
const ANSWERS_FIT: Property = Property {
    name: "answers fit their calls",
    meaning: "Each call gets at most one fitting answer, and a put succeeds only if it was \
        stored.",
    // The answer matches the kind of the request, and comes from the node that got the request. A
    // request is refused if and only if its node is not a cache, or has too many requests in
    // progress.
};
const HITS: Property = Property {
    name: "hits do not wait",
    meaning: "No get waits for the store while its cache has a value that would serve it.",
};
const CALLS_RETURN: Property = Property {
    name: "calls return",
    meaning: "Once faults end, every call at a live cache returns.",
};

const OVERTAKEN: Property = Property {
    name: "an overtaken put is executed",
    meaning: "The store executes a put exactly once, even if a later put of its cache arrives \
        first.",
};

const STORE: NodeId = NodeId(0);
const KEY: &str = "k";

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property. These are the ticks while a client request is in progress, and the timeout of each
/// request.
const ROUNDS: u32 = 40;

type Model = ClusterModel<Variant<Cache>, History>;

#[derive(Clone, Copy)]
enum Operation {
    Put,
    Get(Need, Fallback),
    /// A get of a key that is never put.
    GetOther,
}

const PUT: Operation = Operation::Put;
const GET: Operation = Operation::Get(Need::Cached, Fallback::Never);
const GET_CURRENT: Operation = Operation::Get(Need::Current, Fallback::Never);
/// A get of the current value, which may fall back to a cached value that is at most one tick old.
const GET_OR_OLD: Operation = Operation::Get(Need::Current, Fallback::Within(1));
/// A get of the current value, which may fall back to a cached value that is zero ticks old.
const GET_OR_FRESH: Operation = Operation::Get(Need::Current, Fallback::Within(0));

/// The requests of each client, one after the other.
type Scripts = &'static [&'static [Operation]];

const PUT_AND_GETS: Scripts = &[&[PUT], &[GET, GET]];
const PUT_AND_CURRENT: Scripts = &[&[PUT], &[GET_CURRENT], &[GET]];
const PUT_AND_OLD: Scripts = &[&[PUT], &[GET, GET_OR_OLD]];
const GET_AND_FRESH: Scripts = &[&[GET, GET_OR_FRESH]];
const GETS: Scripts = &[&[GET, GET_CURRENT]];
const PUT_AND_GET: Scripts = &[&[PUT], &[GET_CURRENT]];
const PUT_THEN_GET: Scripts = &[&[PUT, GET], &[GET]];
const TWO_PUTS: Scripts = &[&[PUT], &[PUT]];
const PUT_ALONE: Scripts = &[&[PUT]];
const TWO_CURRENT: Scripts = &[&[PUT], &[GET_CURRENT, GET_CURRENT]];

/// The value that a client request puts.
fn value_of(call_id: CallId) -> String {
    format!("put{call_id}")
}

fn call(operation: Operation, call_id: CallId) -> Call {
    let key = KEY.to_owned();
    match operation {
        Operation::Put => Call::Put {
            call_id,
            key,
            value: value_of(call_id),
        },
        Operation::Get(need, fallback) => Call::Get {
            call_id,
            key,
            need,
            fallback,
        },
        Operation::GetOther => Call::Get {
            call_id,
            key: "other".into(),
            need: Need::Cached,
            fallback: Fallback::Never,
        },
    }
}

/// A model of one store and `caches` caches. A cached value serves gets until the next tick, and is
/// kept for one more tick as a fallback.
fn model(name: &str, caches: usize, scripts: Scripts, make: Make<'_, Cache>) -> Model {
    let members = NodeSet::first(1 + caches);
    let machines = members.iter().map(|me| {
        make(Cache {
            lifetime_ticks: 0,
            kept_ticks: 1,
            tick_ms: 50,
            ..Cache::new(me, members)
        })
    });
    model_of(name, machines.collect(), scripts).random_calls(|draw| {
        let operations = [PUT, GET, GET_CURRENT, GET_OR_OLD, GET_OR_FRESH];
        call(draw.rng.any_of(&operations), draw.id)
    })
}

/// A model of these machines, with all properties.
fn model_of(name: &str, machines: Vec<Variant<Cache>>, scripts: Scripts) -> Model {
    let settings = machines[0].machine().clone();
    let caches = settings.caches;
    let mut model = ClusterModel::new(name, machines, History::new(settings))
        .state_view(state_view::draw)
        .contacts(caches)
        .refines(refinement());
    let mut call_ids = 0..;
    for script in scripts {
        let calls = script.iter().zip(&mut call_ids);
        model = model.client(calls.map(|(operation, call_id)| call(*operation, call_id)));
    }
    let properties = [
        AGE,
        BOUND,
        CURRENT,
        EVERYWHERE,
        NEVER_BACK,
        WHAT_WAS_PUT,
        ANSWERS_FIT,
    ];
    for property in properties {
        // `observed`: the property reads only the history variable, the clients and the remaining
        // faults.
        model = model.always(observed(property), move |seen| {
            !seen.ghost.violated.of(property)
        });
    }
    model.always(HITS, no_hit_waits).recovers_with(
        CALLS_RETURN,
        ROUNDS,
        |state| nobody_waits(state.clients),
        |suffix| {
            let call_id = 99;
            let key = KEY.into();
            let value = value_of(99);
            suffix
                .without_history()
                .despite_if_any(caches.len() - 1, caches)
                .then_serves(
                    caches,
                    Call::Put {
                        call_id,
                        key,
                        value,
                    },
                    |event| matches!(event, Event::Put { .. }),
                )
        },
    )
}

fn no_hit_waits(model: &Snapshot<'_, Variant<Cache>, History>) -> bool {
    let lifetime = model.ghost.settings.lifetime_ticks;
    model.running().all(|(_, state)| {
        let is_hit = |(call_id, waiting): (&CallId, &Waiting)| {
            let Waiting::Get { key, .. } = waiting else {
                return false;
            };
            let entry = state.volatile.entries.get(key);
            model.ghost.accepts_cached(*call_id)
                && entry.is_some_and(|entry| entry.ticks <= lifetime)
        };
        !state.volatile.waiting.iter().any(is_hit)
    })
}

/// True if the store is down with a newer version than one that a cache holds.
fn has_crashed_before_invalidation(snapshot: &Snapshot<'_, Variant<Cache>, History>) -> bool {
    crashed(snapshot)
        .filter_map(|(_, store)| store.values.get(KEY))
        .any(|(stored, _)| {
            snapshot
                .running()
                .filter_map(|(_, cache)| cache.volatile.entries.get(KEY))
                .any(|entry| entry.version < *stored)
        })
}

fn reaches(model: Model, name: &'static str, what: Reached) -> Model {
    model.sometimes(observed(name), move |seen| {
        seen.ghost.reached.contains(&what)
    })
}

/// True if the cache runs and waits for the answer to this request.
fn waits_for(cache: &NodeState<Variant<Cache>>, request: RequestId) -> bool {
    cache.up().is_some_and(|state| {
        let number = request.number;
        let mut fetches = state.volatile.fetches.values();
        let mut waiting = state.volatile.waiting.values();
        request.incarnation == state.durable.incarnation
            && (fetches.any(|fetch| fetch.number == number)
                || waiting.any(|one| *one == Waiting::Put { number }))
    })
}

/// True if the sender no longer waits for an answer to the message. A message is dropped from the
/// search if it is obsolete both at its sender and at its receiver.
fn obsolete_at_sender(sent: &Envelope<'_, Message>, from: &NodeState<Variant<Cache>>) -> bool {
    match sent.message {
        Message::Fetch { request, .. } => !waits_for(from, *request),
        Message::Fetched { .. }
        | Message::Write { .. }
        | Message::Written { .. }
        | Message::Invalidate { .. }
        | Message::Invalidated { .. } => true,
    }
}

/// True if the message can no longer change its receiver's state: the receiver ignores it, or only
/// answers it.
fn obsolete_at_receiver(sent: &Envelope<'_, Message>, to: &NodeState<Variant<Cache>>) -> bool {
    match sent.message {
        Message::Fetch { .. } => true,
        Message::Fetched { request, .. } | Message::Written { request, .. } => {
            !waits_for(to, *request)
        }
        Message::Write { request, .. } => to.durable().is_some_and(|durable| {
            // No model has a longer window than a deployment.
            !Cache::new(STORE, STORE.into()).is_new_put(durable, sent.from, *request)
        }),
        Message::Invalidated { key, version } => to.up().is_none_or(|state| {
            let put = (key.clone(), *version);
            !state.volatile.invalidations.contains_key(&put)
        }),
        Message::Invalidate { .. } => false,
    }
}

/// Adds [`OVERTAKEN`]. In each state, a copy of the store gets puts of a new incarnation in reverse
/// order, and then again after the window has moved past them.
fn with_overtaking(model: Model) -> Model {
    probes::always(model, OVERTAKEN, |node| {
        let window = node.machine().waiting_max as u64;
        let mut store = node.clone();
        let mut executes = |number| {
            let write = Message::Write {
                request: RequestId {
                    incarnation: u64::MAX,
                    number,
                },
                key: KEY.into(),
                value: value_of(number),
            };
            !store.receive(NodeId(1), write).events.is_empty()
        };
        node.machine().me != STORE
            || [window, 1, 1, window + 1, 1, window].map(&mut executes)
                == [true, true, false, true, false, false]
    })
}

fn correct(name: &str, caches: usize, scripts: Scripts) -> Model {
    model(name, caches, scripts, &Variant::correct)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

fn buggy(bug: Bug, scripts: Scripts) -> Model {
    model(&name_of(bug), 1, scripts, &with(bug))
}

/// The cache, its models and its seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: [models(), deployed::models()]
            .into_iter()
            .flatten()
            .collect(),
        bugs: [bugs(), deployed::bugs(), weakened()]
            .into_iter()
            .flatten()
            .collect(),
        soundness_checks: vec![
            SoundnessCheck::obsolete("obsolete put and get", || correct("", 1, PUT_AND_GET)),
            SoundnessCheck::obsolete("obsolete with a crash", || {
                correct("", 1, PUT_ALONE).crashes(NodeSet::first(2), 1)
            }),
        ],
        ..Suite::named(
            "cache",
            "a read-through cache: values of known age, and stale ones only if allowed",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            let model = correct("two-caches", 2, PUT_THEN_GET)
                .describe("two caches; one client puts and then gets, another gets");
            reaches(model, "a put is everywhere", Reached::Everywhere)
        })
        .deep(),
        Check::holds(|| {
            let model = correct("current", 1, PUT_AND_CURRENT).describe(
                "one cache; one client puts, another gets the current value, a third a cached one",
            );
            let model = reaches(model, "a put is everywhere", Reached::Everywhere);
            let model = reaches(model, "a put is not everywhere", Reached::NotEverywhere);
            reaches(model, "a get is not answered", Reached::Unanswered)
        }),
        Check::holds(|| {
            let model = correct("crash", 1, PUT_AND_OLD)
                .describe("one cache; one client puts, another accepts an older value; one crash")
                .crashes(NodeSet::first(2), 1)
                .sometimes(
                    "the store crashes before it has invalidated a stale value",
                    has_crashed_before_invalidation,
                );
            reaches(model, "a get falls back", Reached::FellBack)
        }),
        Check::holds(|| {
            correct("two-puts", 2, TWO_PUTS)
                .describe("two caches; two clients put; one crash of any node")
                .crashes(NodeSet::first(3), 1)
        }),
        Check::holds(|| {
            with_overtaking(correct("overtaking", 1, TWO_PUTS))
                .describe("one cache; two clients put, and the store gets the puts in any order")
        }),
    ]
}

fn bugs() -> Vec<Check> {
    vec![
        Check::violates(EVERYWHERE, || {
            buggy(Bug::StaleSet, PUT_AND_GETS)
                .describe("a cache keeps the answer to a fetch that it sent before an invalidation")
        }),
        Check::violates(EVERYWHERE, || {
            buggy(Bug::AckBeforeInvalidation, PUT_AND_GETS).describe(
                "the store reports a put to be everywhere before the caches have invalidated",
            )
        }),
        Check::violates(AGE, || {
            buggy(Bug::AgeFromAnswer, PUT_AND_GETS)
                .describe("the age counts from the store's answer, not from the request")
        }),
        Check::violates(BOUND, || {
            buggy(Bug::AlwaysFallsBack, GETS)
                .describe("if the store does not answer, every get falls back to a cached value")
        }),
        Check::violates(CURRENT, || {
            buggy(Bug::IncarnationForgotten, TWO_CURRENT)
                .describe(
                    "a cache that restarts uses the request ids of its last incarnation again",
                )
                .crashes(NodeSet::first(2), 1)
        }),
        Check::violates(CURRENT, || {
            buggy(Bug::JoinsRunningFetch, PUT_AND_CURRENT)
                .describe("a get of the current value shares a fetch that was sent before the call")
        }),
        Check::violates(NEVER_BACK, || {
            buggy(Bug::AcceptsStaleReply, TWO_CURRENT)
                .describe("a cache accepts the answer to an earlier fetch")
        }),
        Check::violates(REFINES, || {
            buggy(Bug::NoDeduplication, PUT_ALONE).describe("the store executes repeated puts")
        }),
        Check::violates(OVERTAKEN, || {
            with_overtaking(buggy(Bug::DropsOvertakenPuts, TWO_PUTS))
                .describe("the store remembers only the latest put of each cache")
        }),
        Check::violates(CALLS_RETURN, || {
            buggy(Bug::NoTimeout, PUT_AND_GET)
                .describe("a cache waits for the store without a time-out")
        }),
    ]
}

/// Models in which the correct machine fails, because one of its assumptions does not hold.
fn weakened() -> Vec<Check> {
    vec![Check::violates(WHAT_WAS_PUT, || {
        model("lying-disk", 1, TWO_PUTS, &Variant::correct)
            .describe(
                "the store's disk loses an acknowledged write, and another value gets its version",
            )
            .crashes(NodeSet::first(1), 1)
            .disk(DiskModel::Lying)
            .outside_specification("a disk loses writes that it acknowledged")
    })]
}
