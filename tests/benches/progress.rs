//! The time until real clusters serve again after faults that once stopped them, and until a
//! follower catches up by a snapshot while clients write. Takes three minutes.
//!
//! ```sh
//! cargo bench --bench progress
//! ```

use std::thread;
use std::time::{Duration, Instant};

#[expect(dead_code, reason = "other benchmarks need more of it")]
mod measure;

use measure::members::{Members, ask};

const RUNS: u64 = 20;
/// The time after which a cluster counts as stopped.
const LIMIT: Duration = Duration::from_secs(30);

/// The time until a condition holds, if it does within the limit.
fn time_until(mut holds: impl FnMut() -> bool) -> Option<Duration> {
    let started = Instant::now();
    while started.elapsed() < LIMIT {
        if holds() {
            return Some(started.elapsed());
        }
        thread::sleep(Duration::from_millis(20));
    }
    None
}

/// The leader of two members refuses to remove itself while the other is down.
fn removed_leader() -> Option<Duration> {
    let mut members = Members::start("raft", 2, "");
    let leader = members.leader();
    let other = 1 - leader;
    members.kill(other);
    let reply = members.ask(leader, &format!("MEMBERS REMOVE {leader}"));
    assert!(!reply.starts_with("UNKNOWN") && reply != "OK", "{reply}");
    members.serve(other, "");
    time_until(|| members.ask(other, "SET key value") == "OK")
}

/// One of four members is cut off for 20 seconds with a request, and two minutes later another
/// dies.
fn isolated_replica() -> Option<Duration> {
    let mut members = Members::start("pbft", 4, "--chaos");
    assert_eq!(members.ask(3, "CHAOS CUT 0 1 2"), "OK");
    let cut = Instant::now();
    assert_ne!(members.ask(3, "SET key value"), "OK");
    thread::sleep(Duration::from_secs(20).saturating_sub(cut.elapsed()));
    assert_eq!(members.ask(3, "CHAOS HEAL"), "OK");
    thread::sleep(Duration::from_secs(120));
    members.kill(2);
    time_until(|| members.ask(0, "SET key value") == "OK")
}

/// A follower 10 ms away lacks 1,000 values of 800 bytes, and the log keeps 200 entries.
fn lagging_follower() -> Option<Duration> {
    let mut members = Members::start("raft", 3, "--chaos --snapshot-entries=100");
    let leader = members.leader();
    let late = (leader + 1) % 3;
    members.kill(late);
    let mut client = members.connect(leader);
    for key in 0..1_000 {
        assert_eq!(ask(&mut client, &format!("SET {key} {key:0800}")), "OK");
    }
    members.serve(late, "");
    assert_eq!(members.ask(late, "CHAOS DELAY 10"), "OK");
    let commit = |id| members.info(id, "commit").parse::<u64>().unwrap();
    time_until(|| {
        (0..20).for_each(|_| assert_eq!(ask(&mut client, "SET key value"), "OK"));
        commit(leader) < commit(late) + 100
    })
}

/// Runs clusters side by side, since they mostly wait.
fn report(what: &str, runs: u64, scenario: fn() -> Option<Duration>) {
    let start = |_| {
        thread::sleep(Duration::from_millis(700));
        thread::spawn(scenario)
    };
    let clusters: Vec<_> = (0..runs).map(start).collect();
    let times: Vec<_> = clusters
        .into_iter()
        .filter_map(|run| run.join().unwrap())
        .collect();
    let longest = times
        .iter()
        .max()
        .map(|time| format!(", in {time:.1?} at most"));
    println!(
        "{what}: {} of {runs} within {LIMIT:?}{}",
        times.len(),
        longest.unwrap_or_default()
    );
}

fn main() {
    report(
        "raft serves after its leader's removal",
        RUNS,
        removed_leader,
    );
    report(
        "pbft serves after an isolation and a crash",
        RUNS,
        isolated_replica,
    );
    report("a raft follower catches up under load", 1, lagging_follower);
}
