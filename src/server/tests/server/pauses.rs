//! Processes that are paused, and then asked at once.

use std::thread::{scope, sleep};
use std::time::Duration;

use quorate::server::Failure;

use crate::cluster::{Cluster, eventually};

/// Makes a request to a paused node, and wakes it. The others are paused first, so that it can
/// learn nothing new, however slow the machine is. Its socket still holds their old messages.
fn ask_on_waking(cluster: &Cluster, id: u64, line: &str) -> Result<Option<String>, Failure> {
    let others = || cluster.nodes.keys().filter(|other| **other != id);
    others().for_each(|other| cluster.signal(*other, "STOP"));
    let outcome = scope(|threads| {
        let request = threads.spawn(|| cluster.request(id, line));
        cluster.signal(id, "CONT");
        request.join().unwrap()
    });
    others().for_each(|other| cluster.signal(*other, "CONT"));
    outcome
}

#[test]
fn a_node_of_split_brain_steps_aside_after_a_long_pause_and_then_rejoins() {
    let cluster = Cluster::start(3, "--protocol split_brain");
    let all_serve = || {
        let serves = |id| cluster.request(id, "CALL MayServe").is_ok();
        eventually("all nodes serve", || (0..3).all(serves).then_some(()));
    };
    all_serve();
    cluster.signal(2, "STOP");
    // The others cannot take over any sooner.
    sleep(Duration::from_millis(5_500));
    let refusal = ask_on_waking(&cluster, 2, "CALL MayServe").unwrap_err();
    assert!(refusal.to_string().contains("stepped aside"), "{refusal}");
    all_serve();
}

#[test]
fn a_leader_of_raft_does_not_read_under_a_lease_that_ended_in_a_pause() {
    let mut cluster = Cluster::init(3, "--protocol raft --set lease_drift_ms=20");
    for id in 0..3 {
        cluster.edit(id, |config| config.call_timeout_ms = 2_000);
        cluster.serve(id);
    }
    eventually("a write", || cluster.request(0, "SET k old").ok());
    let leader = eventually("a leader", || {
        let rows = (0..).zip(cluster.status());
        let mut leaders = rows.filter(|(_, row)| row["role"] == "leader");
        leaders.next().map(|(id, _)| id)
    });
    cluster.signal(leader, "STOP");
    let other = (leader + 1) % 3;
    eventually("a new write", || cluster.request(other, "SET k new").ok());
    let read = ask_on_waking(&cluster, leader, "GET k");
    assert_ne!(read.ok().flatten().as_deref(), Some("old"));
}

#[test]
fn status_fails_for_a_node_of_split_brain_that_has_stepped_aside() {
    let mut cluster = Cluster::init(3, "--protocol split_brain");
    cluster.serve(0);
    cluster.expect("status --config c/n0.toml", 1, "n0: it has stepped aside");
}
