//! A cache in front of a slow store.

use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::clients::cache::{Cache, Call, Event, Fallback, Need};
use quorate_simulation::{FAST, Simulation};

use crate::harness::pick;

const STORE: NodeId = NodeId(0);
const CACHE: NodeId = NodeId(1);
const KEY: &str = "a";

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
    cluster.submit(CACHE, |call_id| Call::Get {
        call_id,
        key: KEY.into(),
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
    cluster.faults.partitions.insert((STORE, CACHE));
    cluster.submit(CACHE, |call_id| Call::Put {
        call_id,
        key: KEY.into(),
        value: "new".into(),
    });
    cluster.run_for(Duration::from_millis(5));
    cluster.heal();
    cluster.speed.round_trip = Duration::from_millis(120);
    let new = [Some("new".to_owned())];
    assert_eq!(get(&mut cluster, Need::Current, 130), new);
    assert_eq!(get(&mut cluster, Need::Cached, 130), new);
}
