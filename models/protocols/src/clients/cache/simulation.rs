//! The cache in a [simulation](quorate_simulation). Unlike the models, it has several keys, and
//! ages are measured in real time.

use std::sync::Arc;

use quorate_checker::refinement::Oracle;
use quorate_protocols::clients::cache::client::Reply;
use quorate_protocols::clients::cache::{
    Age, Cache, Call, Demand, Durable, Event, Fallback, Need, Reach, Timer,
};
use quorate_simulation::{
    Attempt, Bug, Collection, Guarantees, Observer, Rng, Simulation, SystemUnderTest, Tolerance, ms,
};

use super::refinement;
use crate::common::prelude::*;
use crate::common::workload::ordered::{Access, Freshness, Level, Observed, Order, Rule};
use crate::common::workload::{self, WeakStore};

/// The cache, as a system under test. The first node is the store.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedCache;

impl SystemUnderTest for SimulatedCache {
    type Machine = Cache;
    type Workload = WeakStore;
    type Observer = Ages;

    const NAME: &'static str = "cache";
    const RARE_EVENTS: &'static [&'static str] = &["event Unanswered", "event Unknown"];

    fn workload(&self, rng: &mut Rng, _: &Cache) -> WeakStore {
        let mut workload = WeakStore::any_mix(rng, Rule::of(Order::CACHED), false);
        workload.levels = vec![Level::One, Level::Two, Level::Quorum, Level::All];
        workload
    }

    fn machines(&self, rng: &mut Rng, members: Option<usize>) -> Vec<Cache> {
        let members = NodeSet::first(members.unwrap_or_else(|| rng.any_of(&[2, 3, 3])).max(2));
        let cache = Cache {
            lifetime_ticks: rng.any_of(&[0, 1, 2]),
            kept_ticks: rng.any_of(&[2, 4]),
            tick_ms: 100,
            waiting_max: rng.any_of(&[2, 4, 12]),
            ..Cache::new(NodeId(0), members)
        };
        members
            .iter()
            .map(|me| Cache {
                me,
                ..cache.clone()
            })
            .collect()
    }

    fn guarantees(&self, cache: &Cache) -> Guarantees {
        let call = cache.delay(&Timer::Timeout(0)).end;
        let kept = cache.delay(&Timer::Tick).end * (cache.kept_ticks + 1);
        // While a cache is down, the put at each other one waits for it.
        let caches = u32::try_from(cache.caches.len()).unwrap_or(u32::MAX);
        Guarantees {
            deadline: Some(call),
            collection: Some(Collection {
                within: kept,
                frees_deleted_keys: false,
                survives_a_broken_link: true,
            }),
            ..Guarantees::new(
                caches * call + kept,
                ms(cache.timeouts.settle_ms.into()) / 2,
            )
        }
    }

    fn oracle(&self) -> Option<Arc<dyn Oracle<Cache>>> {
        Some(Arc::new(refinement()))
    }

    fn accepts(&self, cache: &Cache, _: &Access) -> bool {
        cache.me != cache.store
    }

    /// The four levels stand for the four kinds of get, from the one that is served most readily.
    fn call(&self, attempt: Attempt<'_, Self>) -> Call {
        let Access { operation, level } = attempt.operation;
        let (need, fallback) = match level {
            Level::One => (Need::Cached, Fallback::Within(2)),
            Level::Two => (Need::Cached, Fallback::Never),
            Level::Quorum => (Need::Current, Fallback::Within(2)),
            Level::All => (Need::Current, Fallback::Never),
        };
        workload::call(attempt.call_id, operation, Demand { need, fallback })
    }

    fn reply(reply: Reply, event: &Event) -> Option<Observed> {
        let (value, freshness) = match reply {
            Reply::Got {
                value,
                age: Age::Current,
            } => (value, Freshness::Current),
            Reply::Got { value, .. } => (value, Freshness::Usual),
            Reply::Put {
                reach: Reach::Store,
            } => (None, Freshness::OnlyStored),
            Reply::Put { .. } => (None, Freshness::Usual),
        };
        let mut observed = Observed {
            freshness,
            ..Observed::of(value)
        };
        if let Event::Got { version, .. } = event {
            observed.rank = Some([version.0, 0, 0]);
        }
        Some(observed)
    }

    fn serving(&self, cluster: &Simulation<Cache>) -> NodeSet {
        let any = cluster.members.values().next();
        any.map_or(NodeSet::EMPTY, |member| member.machine.caches)
    }

    fn tolerance(&self, cluster: &Simulation<Cache>) -> Tolerance {
        match self.serving(cluster) {
            caches if caches.len() >= 2 => Tolerance::Crash(caches),
            _ => Tolerance::Nothing,
        }
    }

    fn unfinished(&self, cluster: &Simulation<Cache>) -> Option<String> {
        cluster.members.iter().find_map(|(node, member)| {
            let memory = &member.state.volatile;
            let is_empty = memory.entries.is_empty()
                && memory.fetches.is_empty()
                && memory.waiting.is_empty()
                && memory.invalidations.is_empty();
            (!is_empty).then(|| format!("{node} has {memory:?}"))
        })
    }

    fn violated_property(cache: &Cache, _: &Durable, state: &State<Cache>) -> Option<&'static str> {
        let is_bounded = state.durable.executed.len() <= cache.caches.len() * cache.waiting_max;
        (!is_bounded).then_some("the store remembers few puts")
    }

    fn bugs(&self) -> Vec<Bug<Cache>> {
        let suite = super::protocol();
        vec![
            Bug::new(
                "accepts-stale-reply",
                "a cache takes the answer to an earlier request",
                suite.seeded::<Cache>("accepts-stale-reply"),
            ),
            Bug::new(
                "no-deduplication",
                "the store executes a repeated put again",
                suite.seeded::<Cache>("no-deduplication"),
            ),
            Bug::new(
                "always-falls-back",
                "a cache falls back to a value of any age",
                suite.seeded::<Cache>("always-falls-back"),
            ),
        ]
    }
}

/// The guarantees about the age of an answer: it is no staler than its get allows, and no staler
/// than it says. The specification counts ticks, so only this check measures an age in real time.
#[derive(Debug, Default)]
pub struct Ages {
    calls: BTreeMap<CallId, Call>,
    /// The time at which the store got each version of each key. The first version is 1.
    stored_at: BTreeMap<String, Vec<Duration>>,
}

impl Observer<Cache> for Ages {
    fn on_call(&mut self, _: &Simulation<Cache>, _: u64, call: &Call) {
        self.calls
            .extend(Cache::call_id(call).map(|id| (id, call.clone())));
    }

    fn on_event(&mut self, cluster: &Simulation<Cache>, node: NodeId, event: &Event) {
        if let Event::Stored { key, .. } = event {
            self.stored_at
                .entry(key.clone())
                .or_default()
                .push(cluster.now);
        } else if let Event::Got {
            call_id,
            version,
            age: Age::Ticks(ticks),
            ..
        } = event
            && let Call::Get {
                key,
                need,
                fallback,
                ..
            } = &self.calls[call_id]
        {
            let cache = &cluster.members[&node].machine;
            let is_hit = *need == Need::Cached && *ticks <= cache.lifetime_ticks;
            let is_fallback = matches!(fallback, Fallback::Within(most) if ticks <= most);
            assert!(
                is_hit || is_fallback,
                "an answer is as fresh as its get asks: {event:?}"
            );
            let next = usize::try_from(version.0).unwrap_or(usize::MAX);
            let replaced = self.stored_at.get(key).and_then(|times| times.get(next));
            let stale_for = replaced.map_or(Duration::ZERO, |at| cluster.now.saturating_sub(*at));
            assert!(
                stale_for < cache.delay(&Timer::Tick).end * (ticks + 1),
                "no answer is staler than it says: {event:?} is stale for {stale_for:?}"
            );
        }
    }
}
