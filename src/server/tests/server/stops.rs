//! Stops: a node answers what it has taken, Raft's leader hands over, and `vsr` keeps its log.

use std::net::{TcpListener, UdpSocket};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use quorate::server::Failure;
use quorate::server::client::Client;
use quorate::server::config::Config;

use crate::cluster::{Cluster, PATIENCE, QUORATE, eventually, free_address};

const STATUS: &str = "status --config c/n0.toml";

pub(crate) fn stop(cluster: &mut Cluster, id: u64) {
    cluster.signal(id, "TERM");
    await_clean_end(cluster, id);
}

fn await_clean_end(cluster: &mut Cluster, id: u64) {
    let mut process = cluster.nodes.remove(&id).unwrap();
    let status = eventually("the node stops", || process.0.try_wait().unwrap());
    assert!(status.success(), "{}", cluster.log(id));
}

fn restart_all(cluster: &mut Cluster) {
    (0..3).for_each(|id| stop(cluster, id));
    (0..3).for_each(|id| cluster.serve(id));
}

fn await_health(cluster: &Cluster) {
    eventually("all nodes serve", || {
        let output = cluster.command(STATUS).output().unwrap();
        output.status.success().then_some(())
    });
}

/// Waits until `status` fails with these words.
pub(crate) fn await_obstacle(cluster: &Cluster, words: &str) {
    eventually(words, || {
        let output = cluster.command(STATUS).output().unwrap();
        let has_words = String::from_utf8_lossy(&output.stderr).contains(words);
        (has_words && !output.status.success()).then_some(())
    });
}

/// Adds 1 to the counter at the node of `config`, and returns the sum.
fn increment(config: &Config) -> Result<usize, Failure> {
    let mut client = Client::connect(config, config.peer(config.node).unwrap(), PATIENCE)?;
    let reply = client.request(&["CALL", "Increment", "n", "1"], PATIENCE)?;
    let digits = reply.unwrap().replace(|c: char| !c.is_ascii_digit(), "");
    Ok(digits.parse().unwrap())
}

/// Runs `faults` while a client of each node increments a counter. No reply may be lost or
/// repeated, and no refused increment may count.
fn under_load(cluster: &mut Cluster, faults: impl FnOnce(&mut Cluster)) {
    struct Finish<'a>(&'a AtomicBool);
    impl Drop for Finish<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_over = &AtomicBool::new(false);
    let outcomes: Vec<_> = thread::scope(|scope| {
        let clients = [0, 1, 2].map(|id| {
            let config = cluster.config(id);
            scope.spawn(move || {
                let mut outcomes = Vec::new();
                // The bound keeps the log of `vsr` from filling on a slow machine.
                while !is_over.load(Ordering::Relaxed) && outcomes.len() < 10_000 {
                    outcomes.push(increment(&config));
                    thread::sleep(std::time::Duration::from_millis(10));
                }
                outcomes
            })
        });
        let finish = Finish(is_over);
        faults(cluster);
        drop(finish);
        let outcomes = clients.into_iter().map(|client| client.join().unwrap());
        outcomes.flatten().collect()
    });
    let is_unknown = |outcome: &&Result<_, _>| matches!(outcome, Err(Failure::Unknown(_)));
    let unknown = outcomes.iter().filter(is_unknown).count();
    let mut sums: Vec<usize> = outcomes.into_iter().flatten().collect();
    sums.sort_unstable();
    let last = increment(&cluster.config(0)).unwrap();
    sums.push(last);
    assert!(sums.is_sorted_by(|one, next| one < next), "{sums:?}");
    assert!(last <= sums.len() + unknown, "{unknown} unknown: {sums:?}");
}

#[test]
fn vsr_serves_its_data_after_all_nodes_stop_cleanly_and_after_all_are_killed() {
    let mut cluster = Cluster::start(3, "--protocol vsr");
    for (id, sum) in (0..3).zip(1..) {
        assert_eq!(increment(&cluster.config(id)), Ok(sum));
        restart_all(&mut cluster);
    }
    restart_all(&mut cluster);
    assert_eq!(increment(&cluster.config(0)), Ok(4));
    await_health(&cluster);

    for sum in 5..=6 {
        (0..3).for_each(|id| cluster.kill(id));
        (0..3).for_each(|id| cluster.serve(id));
        assert_eq!(increment(&cluster.config(1)), Ok(sum));
    }
    await_health(&cluster);
}

#[test]
fn vsr_says_that_it_lacks_a_majority_and_serves_once_it_has_one() {
    let mut cluster = Cluster::start(3, "--protocol vsr");
    assert_eq!(increment(&cluster.config(1)), Ok(1));
    cluster.kill(0);
    stop(&mut cluster, 1);
    await_obstacle(&cluster, "a majority of the replicas runs");
    cluster.serve(0);
    assert_eq!(increment(&cluster.config(0)), Ok(2));
}

#[test]
fn a_hangup_is_a_clean_stop_and_a_second_signal_changes_nothing() {
    let mut cluster = Cluster::init(3, "--protocol vsr");
    for id in 0..3 {
        // The tests themselves may run under `nohup`.
        let mut serve = Command::new("env");
        serve.args(["--default-signal=HUP", QUORATE, "serve", "--config"]);
        serve.arg(cluster.path(&format!("n{id}.toml")));
        cluster.spawn(id, serve);
    }
    assert_eq!(increment(&cluster.config(1)), Ok(1));
    for (id, signals) in (0..).zip([&["HUP"][..], &["INT", "TERM"], &["HUP", "INT", "TERM"]]) {
        // A paused process gets them all at once.
        cluster.signal(id, "STOP");
        signals.iter().for_each(|name| cluster.signal(id, name));
        cluster.signal(id, "CONT");
        await_clean_end(&mut cluster, id);
    }
    (0..3).for_each(|id| cluster.serve(id));
    assert_eq!(increment(&cluster.config(0)), Ok(2));
}

#[test]
fn a_node_under_nohup_outlives_its_terminal() {
    let mut cluster = Cluster::init(1, "");
    let mut nohup = Command::new("nohup");
    nohup.args([QUORATE, "serve", "--config"]);
    nohup.arg(cluster.path("n0.toml"));
    cluster.spawn(0, nohup);
    for sum in 1..=20 {
        cluster.signal(0, "HUP");
        assert_eq!(increment(&cluster.config(0)), Ok(sum));
    }
    stop(&mut cluster, 0);
}

#[test]
fn a_start_of_vsr_that_fails_on_a_busy_port_does_not_count() {
    let mut cluster = Cluster::init(3, "--protocol vsr");
    // First on an empty journal, and then after a clean stop.
    for sum in 1..=2 {
        for id in 0..3 {
            let own = cluster.config(id).peer(id).unwrap().clone();
            let serve = format!("serve --config c/n{id}.toml");
            let busy = UdpSocket::bind(&own.address).unwrap();
            cluster.expect(&serve, 1, "cannot listen");
            drop(busy);
            let busy = TcpListener::bind(&own.clients).unwrap();
            cluster.expect(&serve, 1, "`clients`");
            drop(busy);
            let metrics = free_address();
            let _busy = TcpListener::bind(&metrics).unwrap();
            cluster.expect(&format!("{serve} --metrics {metrics}"), 1, "`--metrics`");
            // Two sockets that do not listen yet can share a port, so this fails after the boot.
            let shared = format!("{serve} --metrics {}", own.clients);
            cluster.expect(&shared, 1, "cannot listen");
        }
        (0..3).for_each(|id| cluster.serve(id));
        assert_eq!(increment(&cluster.config(1)), Ok(sum));
        (0..3).for_each(|id| stop(&mut cluster, id));
    }
}

#[test]
fn vsr_loses_nothing_while_its_nodes_are_stopped_and_killed_under_load() {
    let mut cluster = Cluster::start(3, "--protocol vsr");
    under_load(&mut cluster, |cluster| {
        for id in 0..3 {
            stop(cluster, id);
            cluster.serve(id);
            cluster.kill((id + 1) % 3);
            cluster.serve((id + 1) % 3);
            restart_all(cluster);
            await_health(cluster);
        }
    });
}

#[test]
fn vsr_refuses_requests_while_its_log_still_fits_a_recovery_and_a_view_change() {
    let mut cluster = Cluster::start(3, "--protocol vsr");
    let value = "v".repeat(100_000);
    let put = |key: u64| cluster.request(key % 3, &format!("CALL Put {key} {value}"));
    let accepted = (0..60).take_while(|key| put(*key).is_ok()).count();
    assert!((50..=52).contains(&accepted), "{accepted}");
    let assert_full = |cluster: &Cluster| {
        for id in 0..3 {
            await_obstacle(cluster, &format!("n{id}: the log is full"));
            let refusal = cluster.request(id, "CALL Get 0");
            assert!(matches!(refusal, Err(Failure::Failed(text)) if text.contains("is full")));
        }
    };
    assert_full(&cluster);
    cluster.kill(0);
    cluster.serve(0);
    assert_full(&cluster);
    restart_all(&mut cluster);
    assert_full(&cluster);
}

#[test]
fn vsr_drops_the_requests_that_wait_while_it_has_no_majority() {
    let mut cluster = Cluster::init(3, "--protocol vsr");
    cluster.edit(0, |config| config.call_timeout_ms = 500);
    cluster.serve(0);
    await_obstacle(&cluster, "a majority of the replicas runs");
    // Together these would fill the log twice.
    let put = format!("CALL Put k {}", "v".repeat(100_000));
    thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| (0..5).for_each(|_| drop(cluster.request(0, &put).unwrap_err())));
        }
    });
    (1..3).for_each(|id| cluster.serve(id));
    await_health(&cluster);
    eventually("n0 serves", || cluster.request(0, &put).ok());
    assert_eq!(increment(&cluster.config(1)), Ok(1));
}

pub(crate) fn leader(cluster: &Cluster) -> u64 {
    eventually("a node leads", || {
        let mut rows = cluster.status().into_iter();
        rows.find(|row| row["role"] == "leader")?["node"].as_u64()
    })
}

#[test]
fn the_leader_of_raft_hands_over_to_a_live_voter() {
    let mut cluster = Cluster::start(5, "");
    // After their restart, the followers would wait for an hour before they campaign.
    let first = leader(&cluster);
    for id in 0..5 {
        cluster.edit(id, |config| {
            let timeouts = "timeouts = { election_ms = 3600000, quorum_check_ms = 3600000 }";
            config.settings = timeouts.parse().unwrap();
        });
    }
    let others = (0..5).filter(|id| *id != first);
    others.clone().for_each(|id| cluster.kill(id));
    others.clone().for_each(|id| cluster.serve(id));
    assert_eq!(increment(&cluster.config(first)), Ok(1));
    await_health(&cluster);

    cluster.kill(others.max().unwrap());
    let mut old = first;
    for sum in 2..6 {
        // A handover has a second, which a busy machine may miss. `first` then campaigns.
        stop(&mut cluster, old);
        let mut rows = cluster.status().into_iter();
        if rows.any(|row| row["role"] == "leader") {
            let new = leader(&cluster);
            assert_eq!(increment(&cluster.config(new)), Ok(sum));
            return;
        }
        cluster.edit(old, |config| config.settings.clear());
        cluster.serve(old);
        old = leader(&cluster);
        assert_eq!(increment(&cluster.config(old)), Ok(sum));
    }
    panic!("no leader has handed over");
}

#[test]
fn raft_gives_right_answers_while_its_leaders_are_stopped_under_load() {
    let mut cluster = Cluster::start(3, "");
    under_load(&mut cluster, |cluster| {
        for _ in 0..4 {
            let old = leader(cluster);
            stop(cluster, old);
            cluster.serve(old);
            await_health(cluster);
        }
    });
}

#[test]
fn raft_stops_without_a_successor_and_status_says_that_no_node_leads() {
    let mut alone = Cluster::start(1, "");
    assert_eq!(increment(&alone.config(0)), Ok(1));
    stop(&mut alone, 0);

    let mut cluster = Cluster::start(3, "");
    let last = leader(&cluster);
    let others = (0..3).filter(|id| *id != last);
    others.for_each(|id| cluster.kill(id));
    stop(&mut cluster, last);
    cluster.serve(last);
    cluster.expect(STATUS, 1, &format!("n{last}: it knows no leader"));
}

/// An idle replica writes nothing, so no flush would notice.
#[test]
fn a_replica_of_vsr_stops_when_its_directory_is_moved() {
    let cluster = Cluster::start(3, "--protocol vsr");
    eventually("n2 serves", || cluster.request(2, "CALL Put x a").ok());
    std::fs::rename(cluster.path("n2"), cluster.path("elsewhere")).unwrap();
    eventually("n2 has ended", || cluster.request(2, "NODE").err());
    let value = eventually("n0 serves", || cluster.request(0, "CALL Get x").ok());
    assert!(format!("{value:?}").contains("Value"), "{value:?}");
}
