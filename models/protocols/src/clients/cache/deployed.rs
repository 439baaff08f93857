//! Models of the cache with the settings that `quorate serve` uses: those of [`Cache::new`], but
//! with smaller limits.

use quorate_protocols::clients::cache::{
    Cache, Call, Event, Fallback, Message, Need, Reach, RequestId, Timer, Version,
};

use super::bugs::Bug;
use super::history::Reached;
use super::{
    ANSWERS_FIT, GET, GET_AND_FRESH, GET_CURRENT, HITS, KEY, Model, Operation, PUT, PUT_ALONE,
    PUT_AND_GETS, STORE, Scripts, buggy, model_of, obsolete_at_receiver, obsolete_at_sender,
    reaches, value_of,
};
use crate::common::prelude::*;
use crate::common::probes::{self, CALL_ID, Probe};

const SERVES: Property = Property {
    name: "serves while a partition lasts",
    meaning: "While a partition lasts, all calls end, and each cache that reaches the store can \
              put.",
};
const FREED: Property = Property {
    name: "cached values are freed",
    meaning: "Once calls stop, all cached values, fetches, calls and invalidations are freed, \
        even while a partition lasts.",
};
const STEADY_TICKS: Property = Property {
    name: "ticks are not postponed",
    meaning: "A call never restarts the timer by which a cache ages its values and fetches.",
};

const KEPT_TICKS: u32 = 2;
/// A get of the current value that falls back to any cached value if the store does not answer.
/// Clients of `quorate serve` ask for this with the call `GetCurrentOrStale`.
const GET_STALE: Operation = Operation::Get(Need::Current, Fallback::Within(KEPT_TICKS));

fn machine(me: NodeId, members: NodeSet) -> Variant<Cache> {
    Variant::correct(Cache {
        lifetime_ticks: 1,
        kept_ticks: KEPT_TICKS,
        waiting_max: 2,
        ..Cache::new(me, members)
    })
}

fn deployed(name: &str, caches: usize, scripts: Scripts) -> Model {
    let members = NodeSet::first(1 + caches);
    let machines = members.iter().map(|me| machine(me, members));
    model_of(name, machines.collect(), scripts)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

fn ages() -> Model {
    let model = deployed("deployed-ages", 1, &[&[PUT], &[GET, GET, GET_STALE]]);
    let model = reaches(model, "a get falls back", Reached::FellBack);
    reaches(
        model,
        "a get is behind, and within its bound",
        Reached::Behind,
    )
}

/// A model in which a get falls back to a cached value. No tick passes during a fetch, so a value
/// ages only while it is in the cache.
fn fallback() -> Model {
    let model = deployed("deployed-fallback", 1, GET_AND_FRESH)
        .timers_fire_if("no tick passes during a fetch", |state, timer| {
            *timer != Timer::Tick || state.volatile.fetches.is_empty()
        })
        .sometimes("a value is kept as long as allowed", |model| {
            let mut entries = model
                .running()
                .flat_map(|(_, node)| node.volatile.entries.values());
            model.ghost.has_ticks() && entries.any(|entry| entry.ticks == KEPT_TICKS)
        });
    reaches(model, "a get falls back", Reached::FellBack)
}

/// A model that keeps obsolete messages, such as copies of an answered request. The other models
/// drop them to save states, and so never run the code that must ignore them.
fn repeats() -> Model {
    let members = NodeSet::first(2);
    let machines = members.iter().map(|me| machine(me, members));
    model_of("deployed-repeats", machines.collect(), &[&[PUT, PUT]]).crashes(members, 1)
}

fn busy() -> Model {
    let at_store = Call::Put {
        call_id: 50,
        key: KEY.into(),
        value: value_of(50),
    };
    let scripts: Scripts = &[&[PUT], &[GET_CURRENT], &[Operation::GetOther]];
    let model = deployed("deployed-busy", 1, scripts).client_at(STORE, [at_store]);
    reaches(model, "a cache is busy", Reached::Busy)
}

/// A model in which a node that is not a member forges requests and answers. Their request ids
/// match those of the client's requests, so only their sender gives them away.
fn stranger() -> Model {
    let members = NodeSet::first(3);
    let machines = NodeSet::first(4).iter().map(|me| machine(me, members));
    let request = |number| RequestId {
        incarnation: 1,
        number,
    };
    let forged = [
        Message::Write {
            request: request(1),
            key: KEY.into(),
            value: "forged".into(),
        },
        Message::Written {
            request: request(1),
            reach: Reach::Everywhere,
        },
        Message::Fetched {
            request: request(2),
            key: KEY.into(),
            version: Version(9),
            value: Some("forged".into()),
        },
    ];
    model_of("stranger", machines.collect(), &[&[PUT, GET]])
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        .contacts(NodeId(1).into())
        .byzantine_any_of(NodeId(3), forged)
        .bounded_by("the stranger forges only one put, one answer to a put and one to a fetch")
        .outside_specification("a node that is no member forges messages")
        .never(TransitionKind::FORGE)
}

fn keeps_its_tick(node: &Probe<Cache>) -> bool {
    let volatile = &node.state.volatile;
    let miss = Call::Get {
        call_id: CALL_ID,
        key: "missing".into(),
        need: Need::Cached,
        fallback: Fallback::Never,
    };
    (volatile.entries.is_empty() && volatile.fetches.is_empty())
        || !node.clone().call(miss).started.contains(&Timer::Tick)
}

/// Two caches: a client puts at the first, and another gets at the second. Liveness is checked
/// under each permanent partition.
fn under_partitions(name: &str, make: Make<'_, Cache>) -> Model {
    let members = NodeSet::first(3);
    let caches = members.difference(STORE.into());
    let machines = members
        .iter()
        .map(|me| make(machine(me, members).machine().clone()));
    let put = |call_id| Call::Put {
        call_id,
        key: KEY.into(),
        value: value_of(call_id),
    };
    let get = Call::Get {
        call_id: 1,
        key: KEY.into(),
        need: Need::Cached,
        fallback: Fallback::Never,
    };
    let model = model_of(name, machines.collect(), &[])
        .client_at(NodeId(1), [put(0)])
        .client_at(NodeId(2), [get]);
    let within = Duration::from_secs(2);
    probes::always(model, STEADY_TICKS, keeps_its_tick)
        .tolerates_partitions(
            SERVES,
            within,
            Partition::partial(members),
            |state, _| {
                state
                    .running()
                    .all(|(_, node)| node.volatile.waiting.is_empty())
            },
            |suffix, partition| {
                let connected = connected_to(STORE, caches, partition);
                if connected.is_empty() {
                    return suffix.without_history();
                }
                let is_stored = |event: &Event| matches!(event, Event::Put { .. });
                suffix
                    .without_history()
                    .then_serves(connected, put(99), is_stored)
            },
        )
        .tolerates_partitions(
            FREED,
            within,
            Partition::partial(members),
            |state, _| {
                state.running().all(|(_, State { volatile, .. })| {
                    volatile.entries.is_empty()
                        && volatile.fetches.is_empty()
                        && volatile.waiting.is_empty()
                        && volatile.invalidations.is_empty()
                })
            },
            |suffix, _| suffix.without_history(),
        )
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            under_partitions("deployed-partition", &Variant::correct)
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
                .describe(
                    "two caches; a put at one races with a get at the other, and a partition lasts",
                )
        }),
        Check::holds(|| {
            ages().describe("one cache; one client puts; another gets twice, then accepts any age")
        }),
        Check::holds(|| {
            fallback().describe("one cache; a client gets, then accepts a value that has not aged")
        }),
        Check::holds(|| {
            repeats().describe("one cache; a client puts twice; one crash; no message is dropped")
        }),
        Check::holds(|| {
            busy().describe(
                "one cache that takes two calls; three clients call it about two keys, and a \
                 fourth calls the store",
            )
        }),
        Check::holds(|| {
            stranger().describe("two caches; a client puts and gets; a node that is no member lies")
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(ANSWERS_FIT, || {
            buggy(Bug::TimeoutCountsAsStored, PUT_ALONE)
                .describe("a put that has timed out is reported as stored")
        }),
        Check::violates(HITS, || {
            buggy(Bug::NeverHits, PUT_AND_GETS)
                .describe("a cache asks the store although it has a value within its lifetime")
        }),
        Check::violates(STEADY_TICKS, || {
            under_partitions("fetch-postpones-tick", &with(Bug::FetchPostponesTick))
                .describe("each miss puts off the next tick, so under load no value ages")
        }),
        Check::violates(SERVES, || {
            under_partitions("waits-for-all-caches", &with(Bug::WaitsForAllCaches))
                .except(super::CALLS_RETURN)
                .describe("one cache that is cut off makes the puts of all others time out")
        }),
        Check::violates(FREED, || {
            under_partitions("keeps-expired-values", &with(Bug::KeepsExpiredValues))
                .describe("a value stays in the cache when it is too old for every fallback")
        }),
        Check::violates(FREED, || {
            under_partitions("ticks-once", &with(Bug::TicksOnce))
                .describe("a cache stops counting ticks after the first, so nothing ages any more")
        }),
    ]
}
