//! The properties of the cache, and the model that has them.

use quorate_protocols::clients::cache::{
    Cache, Call, Event, Fallback, Message, Need, RequestId, Waiting,
};

use super::history::{
    AGE, ANSWERS_FIT, BOUND, CURRENT, EVERYWHERE, History, KEY, NEVER_BACK, Reached, WHAT_WAS_PUT,
    value_of,
};
use super::{refinement, state_view};
use crate::common::prelude::*;
use crate::common::probes;
use crate::common::properties::CALLS_RETURN;

pub(super) const HITS: Property = Property {
    name: "hits do not wait",
    meaning: "No get waits for the store while its cache has a value that would serve it.",
};
pub(super) const OVERTAKEN: Property = Property {
    name: "an overtaken put is executed",
    meaning: "The store executes a put exactly once, even if a later put of its cache arrives \
        first.",
};

pub(super) const STORE: NodeId = NodeId(0);

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property. These are the ticks while a client request is in progress, and the timeout of each
/// request.
const ROUNDS: u32 = 40;

pub(super) type Model = ClusterModel<Variant<Cache>, History>;

/// A request in a script. The protocol's own requests cannot limit the age of a fallback.
#[derive(Clone, Copy, Debug)]
pub(super) enum Op {
    /// A put of a value that no other put has.
    Put,
    Get,
    /// A get of a key that is never put.
    GetOther,
    GetCurrent,
    /// A get of the current value, which may fall back to one that is at most so many ticks old.
    GetCurrentOrAged(u32),
}

pub(super) fn call(op: Op, call_id: CallId) -> Call {
    let get = |key: &str, need, fallback| Call::Get {
        call_id,
        key: key.into(),
        need,
        fallback,
    };
    match op {
        Op::Put => Call::Put {
            call_id,
            key: KEY.into(),
            value: value_of(call_id),
        },
        Op::Get => get(KEY, Need::Cached, Fallback::Never),
        Op::GetOther => get("other", Need::Cached, Fallback::Never),
        Op::GetCurrent => get(KEY, Need::Current, Fallback::Never),
        Op::GetCurrentOrAged(ticks) => get(KEY, Need::Current, Fallback::Within(ticks)),
    }
}

/// The model of a row, with all properties that every model has. `machine` is as [`Cache::new`].
pub(super) fn model(bounds: &Bounds<Cache, Op>, machine: fn(NodeId, NodeSet) -> Cache) -> Model {
    let settings = bounds.configured(machine(STORE, bounds.all()));
    let caches = settings.caches;
    let mut ids = 0..;
    let mut model = bounds
        .model(
            History::new(settings),
            |me| bounds.variant(machine(me, bounds.all())),
            |_, script| {
                script
                    .iter()
                    .zip(&mut ids)
                    .map(|(op, id)| call(*op, id))
                    .collect()
            },
        )
        .state_view(state_view::draw)
        .contacts(caches)
        .refines(refinement());
    for property in [
        AGE,
        BOUND,
        CURRENT,
        EVERYWHERE,
        NEVER_BACK,
        WHAT_WAS_PUT,
        ANSWERS_FIT,
    ] {
        model = model.always(observed(property), move |seen| {
            !seen.ghost.violations.of(property)
        });
    }
    model.always(HITS, no_hit_waits).recovers_with(
        CALLS_RETURN.means("Once faults end, every call at a live cache returns."),
        ROUNDS,
        |state| nobody_waits(state.clients),
        |suffix| {
            suffix
                .without_history()
                .despite_if_any(caches.len() - 1, caches)
                .then_serves(caches, call(Op::Put, 99), |event| {
                    matches!(event, Event::Put { .. })
                })
        },
    )
}

fn no_hit_waits(model: &Snapshot<'_, Variant<Cache>, History>) -> Result<(), Evidence> {
    let lifetime = model.ghost.settings.lifetime_ticks;
    for (id, state) in model.running() {
        for (call_id, waiting) in &state.volatile.waiting {
            if let Waiting::Get { key, .. } = waiting
                && model.ghost.accepts_cached(*call_id)
                && let Some(entry) = state.volatile.entries.get(key)
            {
                require!(
                    entry.ticks > lifetime,
                    "Call {call_id} waits for the store, although {id} has {:?} of {key:?} within \
                     its lifetime.",
                    entry.version
                )?;
            }
        }
    }
    Ok(())
}

/// Requires that some run reaches a situation.
pub(super) fn reaching(name: &'static str, what: Reached) -> impl Fn(Model) -> Model {
    move |model| {
        model.sometimes(observed(name), move |seen| {
            seen.ghost.reached.contains(&what)
        })
    }
}

/// Requires that the store is sometimes down with a newer version than one that a cache holds.
pub(super) fn crashing_before_an_invalidation(model: Model) -> Model {
    let name = "the store crashes before it has invalidated a stale value";
    model.sometimes(name, |snapshot| {
        crashed(snapshot)
            .filter_map(|(_, store)| store.values.get(KEY))
            .any(|(stored, _)| {
                snapshot
                    .running()
                    .filter_map(|(_, cache)| cache.volatile.entries.get(KEY))
                    .any(|entry| entry.version < *stored)
            })
    })
}

/// Adds [`OVERTAKEN`]. In each state, a copy of the store gets puts of a new incarnation in reverse
/// order, and then again after the window has moved past them.
pub(super) fn with_overtaking(model: Model) -> Model {
    probes::always(model, OVERTAKEN, |node| {
        let window = node.machine().waiting_max as u64;
        let known = node.machine().window_start(&node.state.durable, NodeId(1));
        let mut store = node.clone();
        let mut executes = |number| {
            let write = Message::Write {
                request: RequestId {
                    incarnation: known.incarnation + 1,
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
