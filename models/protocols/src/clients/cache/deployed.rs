//! Models of the cache with the settings that `quorate serve` uses: those of [`Cache::new`], but
//! with smaller limits.

use quorate_protocols::clients::cache::{
    Cache, Call, Event, Fallback, Message, Need, Reach, RequestId, Timer, Version,
};

use super::bugs::is_fetch;
use super::history::{KEY, Reached};
use super::obsolete;
use super::properties::Op::{self, Get, GetCurrent, GetCurrentOrAged, GetOther, Put};
use super::properties::{self, Model, STORE, call, reaching};
use crate::common::prelude::*;
use crate::common::probes::{self, CALL_ID, Probe};
use crate::common::properties::{CALLS_RETURN, SERVES_WHILE_PARTITION};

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
/// A node that is not a member.
const STRANGER: NodeId = NodeId(3);

fn model(bounds: &Bounds<Cache, Op>) -> Model {
    properties::model(bounds, |me, members| Cache {
        lifetime_ticks: 1,
        kept_ticks: KEPT_TICKS,
        waiting_max: 2,
        ..Cache::new(me, members)
    })
}

pub(super) fn add(suite: &mut Suite) {
    models(suite);
    bugs(suite);
}

/// A put at one cache races with a get at another.
fn race() -> Bounds<Cache, Op> {
    nodes(3)
        .client_at(NodeId(1), [Put])
        .client_at(NodeId(2), [Get])
}

fn models(suite: &mut Suite) {
    let mut table = suite
        .table(model)
        .about("deployed settings with small limits");
    let falling_back = || reaching("a get falls back", Reached::FellBack);
    table
        .holds("deployed-partition", race())
        .about("each at its own cache; then a partition lasts")
        .with(under_partitions)
        .with(obsolete::dropped);
    // Clients of `quorate serve` accept any age with the request `GetCurrentOrStale`.
    let gets = [Get, Get, GetCurrentOrAged(KEPT_TICKS)];
    table
        .holds("deployed-ages", nodes(2).client([Put]).client(gets))
        .with(obsolete::dropped)
        .with(falling_back())
        .with(reaching(
            "a get is behind, and within its bound",
            Reached::Behind,
        ))
        .long();
    table
        .holds(
            "deployed-fallback",
            nodes(2).client([Get, GetCurrentOrAged(0)]),
        )
        .about("a value ages only while it is in the cache")
        .with(|model| {
            obsolete::dropped(model)
                .timers_fire_if("no tick passes during a fetch", |state, timer| {
                    *timer != Timer::Tick || state.volatile.fetches.is_empty()
                })
                .sometimes("a value is kept as long as allowed", |model| {
                    let mut entries = model
                        .running()
                        .flat_map(|(_, node)| node.volatile.entries.values());
                    model.ghost.has_ticks() && entries.any(|entry| entry.ticks == KEPT_TICKS)
                })
        })
        .with(falling_back());
    // The other models drop obsolete messages, such as copies of an answered request, and so never
    // run the code that must ignore them.
    table
        .holds("deployed-repeats", nodes(2).client([Put, Put]).crashes(1))
        .about("no message is dropped as obsolete");
    let crowd = nodes(2).client([Put]).client([GetCurrent]);
    table
        .holds("deployed-busy", crowd.client([GetOther]))
        .about("the cache has no room for all calls, and a further client calls the store")
        .with(|model| obsolete::dropped(model).client_at(STORE, [call(Put, 50)]))
        .with(reaching("a cache is busy", Reached::Busy))
        .long();
    let two_caches = nodes(4).set(|cache: &mut Cache| _ = cache.caches.remove(STRANGER));
    table
        .holds("stranger", two_caches.client([Put, Get]))
        .about("a node that is no member lies")
        .with(obsolete::dropped)
        .with(with_stranger);
}

fn bugs(suite: &mut Suite) {
    let mut table = suite.table(|bounds| under_partitions(model(bounds)));
    table
        .bug(
            "fetch-postpones-tick",
            "each miss puts off the next tick, so under load no value ages",
        )
        .changes("reader::send_fetch")
        .after_step(|node| {
            if node.outputs.iter().any(is_fetch) {
                node.outputs.push(Output::SetTimer(Timer::Tick));
            }
        })
        .breaks(STEADY_TICKS, race())
        .long();
    table
        .bug(
            "waits-for-all-caches",
            "one cache that is cut off makes the puts of all others time out",
        )
        .changes("origin::on_settle")
        .on_timer(|node, timer| {
            let settles = matches!(timer, Timer::Settle(..));
            if settles {
                node.out.set_timer(timer.clone());
            }
            Handling::ignore_if(settles)
        })
        .breaks(SERVES_WHILE_PARTITION, race())
        .with(|model| model.except(CALLS_RETURN))
        .long();
    table
        .bug(
            "keeps-expired-values",
            "a value stays in the cache when it is too old for every fallback",
        )
        .changes("reader::on_tick")
        .after_step(|node| {
            if node.outputs.contains(&Output::Event(Event::Ticked)) {
                let entries = &mut node.state.volatile.entries;
                for (key, entry) in &node.before.volatile.entries {
                    if !entries.contains_key(key) {
                        entries.insert(key.clone(), entry.clone());
                        node.outputs.push(Output::SetTimer(Timer::Tick));
                    }
                }
            }
        })
        .breaks(FREED, race())
        .long();
    table
        .bug(
            "ticks-once",
            "a cache stops counting ticks after the first, so nothing ages any more",
        )
        .changes("reader::on_tick")
        .after_step(|node| {
            if node.outputs.contains(&Output::Event(Event::Ticked)) {
                node.outputs
                    .retain(|output| *output != Output::SetTimer(Timer::Tick));
            }
        })
        .breaks(FREED, race())
        .long();
}

/// Lets the stranger forge requests and answers. Their request ids match those of the client's
/// requests, so only their sender gives them away.
fn with_stranger(model: Model) -> Model {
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
    model
        .contacts(NodeId(1).into())
        .byzantine_any_of(STRANGER, forged)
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

/// Adds the properties for partitions that last, and for the ticks that free a cache meanwhile.
fn under_partitions(model: Model) -> Model {
    let members = NodeSet::first(model.len());
    let caches = members.difference(STORE.into());
    let within = Duration::from_secs(2);
    probes::always(model, STEADY_TICKS, keeps_its_tick)
        .tolerates_partitions(
            SERVES_WHILE_PARTITION.means(
                "While a partition lasts, all calls end, and each cache that reaches the store \
                 can put.",
            ),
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
                    .then_serves(connected, call(Put, 99), is_stored)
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
