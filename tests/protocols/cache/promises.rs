//! The promises of the cache, in simulated clusters whose seed draws tiny limits and the faults.
//! Unlike the worlds, these have several keys, and ages are measured in real time.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_machine::{CallId, Machine, NodeId, NodeSet};
use quorate_protocols::clients::cache::{
    Age, Cache, Call, Durable, Event, Fallback, Need, Reach, Timer,
};
use quorate_simulation::{FAST, Simulation};

use crate::harness::pick;
use crate::shake::Shake as _;

const STORE: NodeId = NodeId(0);
const CACHES: [NodeId; 2] = [NodeId(1), NodeId(2)];
const KEYS: [&str; 3] = ["a", "b", "c"];

/// An unanswered call.
struct Pending {
    call: Call,
    node: NodeId,
    incarnation: u64,
    began: Duration,
}

/// A value that the store had.
struct Stored {
    value: Option<String>,
    /// The time of the next put of the key, or `Duration::MAX`.
    replaced: Duration,
    /// The time at which a later put was reported to have reached every cache. Until then, this is
    /// `Duration::MAX`.
    invalidated: Duration,
}

impl Stored {
    fn new(value: Option<String>) -> Self {
        Self {
            value,
            replaced: Duration::MAX,
            invalidated: Duration::MAX,
        }
    }
}

/// All that an observer of the whole cluster knows.
struct Observer {
    limits: Cache,
    pending: BTreeMap<CallId, Pending>,
    /// The values of each key, by version.
    history: BTreeMap<String, Vec<Stored>>,
    /// The last version of each key that each cache has returned.
    returned: BTreeMap<(NodeId, String), u64>,
    /// The number of replies that show a fault: fallbacks, failures and incomplete invalidations.
    degraded: usize,
}

impl Observer {
    /// Makes a random call at a random cache, unless that is down.
    fn call(&mut self, cluster: &mut Simulation<Cache>) {
        let node = cluster.dice.any_of(&CACHES);
        let key = cluster.dice.any_of(&KEYS).to_owned();
        let is_put = cluster.dice.below(4) == 0;
        let need = cluster
            .dice
            .any_of(&[Need::Cached, Need::Cached, Need::Current]);
        let fallback = cluster.dice.any_of(&[Fallback::Never, Fallback::Within(2)]);
        let Some(member) = cluster.members.get(&node) else {
            return;
        };
        let incarnation = member.state.durable.incarnation;
        let began = cluster.now;
        cluster.call(node, |call_id| {
            let call = if is_put {
                let value = call_id.to_string();
                Call::Put {
                    call_id,
                    key,
                    value,
                }
            } else {
                Call::Get {
                    call_id,
                    key,
                    need,
                    fallback,
                }
            };
            let pending = Pending {
                call: call.clone(),
                node,
                incarnation,
                began,
            };
            self.pending.insert(call_id, pending);
            call
        });
    }

    /// Runs for a while, and judges the events.
    fn run_for(&mut self, cluster: &mut Simulation<Cache>, duration: Duration) {
        // A cache that has crashed owes no reply.
        self.pending.retain(|_, call| {
            let member = cluster.members.get(&call.node);
            member.is_some_and(|it| it.state.durable.incarnation == call.incarnation)
        });
        cluster.run_until(cluster.now + duration, |cluster, node, event| {
            self.judge(cluster.now, node, event);
        });
        let timeout = self.limits.delay(&Timer::Timeout(0)).end;
        assert!(
            self.pending
                .values()
                .all(|it| cluster.now <= it.began + timeout)
        );
        assert!(
            cluster
                .members
                .values()
                .all(|it| it.machine.holds(&it.state))
        );
    }

    fn judge(&mut self, now: Duration, node: NodeId, event: Event) {
        match event {
            Event::Ticked => {}
            Event::Stored { key, value, .. } => {
                let history = self.history.get_mut(&key).unwrap();
                let value = Some(value);
                assert!(history.iter().all(|it| it.value != value), "executed twice");
                history.last_mut().unwrap().replaced = now;
                history.push(Stored::new(value));
            }
            Event::Got {
                call_id,
                version,
                value,
                age,
            } => {
                let Pending { call, began, .. } = self.pending.remove(&call_id).unwrap();
                let Call::Get {
                    key,
                    need,
                    fallback,
                    ..
                } = call
                else {
                    panic!("{call:?} is no get");
                };
                let stored = &self.history[&key][usize::try_from(version.0).unwrap()];
                assert_eq!(value, stored.value);
                assert!(began <= stored.invalidated);
                assert!(self.returned.insert((node, key), version.0) <= Some(version.0));
                let Age::Ticks(ticks) = age else {
                    return assert!(began <= stored.replaced, "not current");
                };
                let tick = self.limits.delay(&Timer::Tick).end;
                assert!(now.saturating_sub(stored.replaced) < tick * (ticks + 1));
                if need == Need::Current || ticks > self.limits.lifetime_ticks {
                    assert!(matches!(fallback, Fallback::Within(most) if ticks <= most));
                    self.degraded += 1;
                }
            }
            Event::Put { call_id, reach } => {
                let Call::Put { key, value, .. } = self.pending.remove(&call_id).unwrap().call
                else {
                    panic!("{call_id} is no put");
                };
                let history = self.history.get_mut(&key).unwrap();
                let version = history
                    .iter()
                    .position(|it| it.value.as_ref() == Some(&value));
                let older = &mut history[..version.expect("an acknowledged put was stored")];
                match reach {
                    Reach::Store => self.degraded += 1,
                    Reach::Everywhere => {
                        older
                            .iter_mut()
                            .for_each(|it| it.invalidated = it.invalidated.min(now));
                    }
                }
            }
            Event::Unanswered { call_id } | Event::Unknown { call_id } => {
                self.pending.remove(&call_id).unwrap();
                self.degraded += 1;
            }
            Event::Refused { call_id } => {
                self.pending.remove(&call_id).unwrap();
                let waiting = self.pending.values().filter(|it| it.node == node);
                assert_eq!(waiting.count(), self.limits.waiting_max);
            }
        }
    }

    /// Makes calls, singly and in bursts.
    fn load(&mut self, cluster: &mut Simulation<Cache>, calls: usize) {
        for _ in 0..calls {
            self.call(cluster);
            let pause = cluster.dice.any_of(&[10, 300, 2_000, 60_000]);
            self.run_for(cluster, Duration::from_micros(pause));
        }
    }
}

fn storm(seed: u64) {
    println!("seed {seed}");
    let mut cluster = Simulation::new([], FAST, seed);
    let limits = Cache {
        lifetime_ticks: cluster.dice.any_of(&[0, 1, 2]),
        kept_ticks: cluster.dice.any_of(&[2, 4]),
        tick_ms: 100,
        waiting_max: cluster.dice.any_of(&[2, 4, 12]),
        ..Cache::new(STORE, NodeSet::first(3))
    };
    for me in NodeSet::first(3) {
        let limits = limits.clone();
        cluster.start(me, Cache { me, ..limits }, Durable::default());
    }
    let mut observer = Observer {
        limits,
        pending: BTreeMap::new(),
        history: KEYS.map(|key| (key.into(), vec![Stored::new(None)])).into(),
        returned: BTreeMap::new(),
        degraded: 0,
    };
    for _ in 0..12 {
        cluster.shake(Duration::from_millis(400));
        observer.load(&mut cluster, 25);
    }
    cluster.heal();
    observer.run_for(&mut cluster, Duration::from_secs(1));
    observer.degraded = 0;
    observer.load(&mut cluster, 60);
    observer.run_for(&mut cluster, Duration::from_secs(1));
    assert_eq!(observer.degraded, 0, "without faults every call succeeds");

    assert_eq!(cluster.run_for(Duration::from_secs(1)), []);
    for cache in CACHES {
        assert!(cluster.members[&cache].footprint() < 12);
    }
    let remembered_puts = CACHES.len() * observer.limits.waiting_max;
    let store = &cluster.members[&STORE];
    assert!(store.state.durable.executed.len() <= remembered_puts);
    assert!(store.footprint() < 40 + 4 * remembered_puts);
}

#[test]
fn no_answer_is_staler_than_it_says_and_all_is_freed_whatever_the_faults() {
    (0..48).for_each(storm);
}

/// A store and one cache, whose values live and are kept for one tick of 100 ms.
fn patient_pair() -> Simulation<Cache> {
    let machines = NodeSet::first(2).iter().map(|me| {
        let mut cache = Cache::new(me, NodeSet::first(2));
        (cache.lifetime_ticks, cache.kept_ticks, cache.tick_ms) = (1, 1, 100);
        cache.timeouts.call_ms = 1_000;
        cache
    });
    Simulation::new(machines, FAST, 0)
}

/// Gets a key, and runs for a while. Returns the values of all gets that succeed meanwhile.
fn get(cluster: &mut Simulation<Cache>, need: Need, wait_ms: u64) -> Vec<Option<String>> {
    cluster.call(CACHES[0], |call_id| Call::Get {
        call_id,
        key: KEYS[0].into(),
        need,
        fallback: Fallback::Never,
    });
    let events = cluster.run_for(Duration::from_millis(wait_ms));
    pick!(events, (_, Event::Got { value, .. }) => value)
}

/// Each answer is too old for the gets that began after its request, but the next one serves them.
#[test]
fn gets_succeed_although_the_store_takes_longer_to_answer_than_a_value_lives() {
    let mut cluster = patient_pair();
    cluster.speed.round_trip = Duration::from_millis(300);
    let mut values = get(&mut cluster, Need::Cached, 50);
    values.extend(get(&mut cluster, Need::Cached, 1_000));
    assert_eq!(values.len(), 2);
}

/// The invalidation is lost, and the new value arrives in the last tick of the old one.
#[test]
fn a_cache_does_not_go_back_after_a_slow_answer() {
    let mut cluster = patient_pair();
    assert_eq!(get(&mut cluster, Need::Cached, 5), [None]);
    cluster.faults.cuts.insert((STORE, CACHES[0]));
    cluster.call(CACHES[0], |call_id| Call::Put {
        call_id,
        key: KEYS[0].into(),
        value: "new".into(),
    });
    cluster.run_for(Duration::from_millis(5));
    cluster.heal();
    cluster.speed.round_trip = Duration::from_millis(120);
    let new = [Some("new".to_owned())];
    assert_eq!(get(&mut cluster, Need::Current, 130), new);
    assert_eq!(get(&mut cluster, Need::Cached, 130), new);
}

#[test]
fn the_length_of_a_tick_can_be_set_by_name() {
    let mut machine = Cache::new(STORE, NodeSet::first(2));
    let timeouts = machine.timeouts_by_name();
    assert!(timeouts.iter().any(|it| it.name == "tick_ms"));
}
