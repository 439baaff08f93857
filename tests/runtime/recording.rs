//! Clusters under faults: the recordings of all members prove what their clients were promised.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use quorate_server::member::Value;
use quorate_server::ports::redis::remote::{Remote, display};
use quorate_server_simulation::recordings::{Protocols, check_history, examine};

use crate::SetOnDrop;
use crate::members::{Finished, Members, eventually, quorate, run};

const CLIENT_TIMEOUT: Duration = Duration::from_secs(3);

/// The increments of a client.
#[derive(Default)]
struct Increments {
    sums: Vec<i64>,
    unknown: i64,
}

/// Increments `key` at one member until that fails, then at the next. Reads the key of another
/// client after each increment.
fn increment(
    members: &[SocketAddr],
    [key, other]: [&str; 2],
    done: &AtomicUsize,
    stop: &AtomicBool,
) -> Increments {
    let mut increments = Increments::default();
    for member in members.iter().cycle() {
        let Ok(mut remote) = Remote::connect(*member, CLIENT_TIMEOUT) else {
            continue;
        };
        loop {
            if stop.load(Ordering::Relaxed) {
                return increments;
            }
            thread::sleep(Duration::from_millis(2));
            match remote.ask(&["INCR", key]) {
                Ok(Value::Number(sum)) => increments.sums.push(sum),
                Ok(reply) => {
                    increments.unknown += i64::from(display(&reply).starts_with("UNKNOWN"));
                    break;
                }
                Err(_) => {
                    increments.unknown += 1;
                    break;
                }
            }
            done.fetch_add(1, Ordering::Relaxed);
            if let Ok(Value::Error(_)) | Err(_) = remote.ask(&["GET", other]) {
                break;
            }
        }
    }
    increments
}

/// Kills the leader of three members `kills` times while clients increment, and checks all
/// histories. In the end the leader's `INFO` must contain `status`.
fn kill_leaders(kills: usize, options: &str, status: &str) {
    let mut members = Members::prepare("raft", 3, options)
        .recorded()
        .bootstrapped();
    let addresses = members.addresses();
    let keys = ["n0", "n1", "n2", "n3"];
    let done = AtomicUsize::new(0);
    let stop = AtomicBool::new(false);
    let increments = thread::scope(|scope| {
        let addresses = &addresses;
        let done = &done;
        let stop = &stop;
        let clients = [0, 1, 2, 3].map(|client| {
            let keys = [keys[client], keys[(client + 1) % 4]];
            scope.spawn(move || increment(addresses, keys, done, stop))
        });
        let stopper = SetOnDrop(stop);
        for _ in 0..kills {
            let target = done.load(Ordering::Relaxed) + 20;
            eventually("progress", || target <= done.load(Ordering::Relaxed));
            let leader = members.leader();
            members.kill(leader);
            members.serve(leader, "");
        }
        drop(stopper);
        clients.map(|client| client.join().unwrap())
    });
    let leader = members.leader();
    for (key, Increments { sums, unknown }) in keys.iter().zip(increments) {
        assert!(sums.is_sorted_by(|one, next| one < next), "{key}");
        let acknowledged = i64::try_from(sums.len()).unwrap();
        let sum: i64 = members.ask(leader, &format!("GET {key}")).parse().unwrap();
        let possible = acknowledged..=acknowledged + unknown;
        assert!(possible.contains(&sum), "{key}: {sum} of {possible:?}");
    }
    eventually(status, || {
        members.ask(members.leader(), "INFO").contains(status)
    });
    let verdict = check_history(&members.stop_recording(), 0, &Protocols::built_in()).unwrap();
    let one_order = "all members executed the same commands";
    assert!(verdict.contains(one_order), "{verdict}");
    assert!(verdict.ends_with("are linearizable"), "{verdict}");
}

/// Two clusters at once, since each mostly waits for elections.
#[test]
fn raft_is_linearizable_while_fifty_leaders_are_killed() {
    thread::scope(|scope| {
        scope.spawn(|| kill_leaders(25, "", "role:leader"));
        scope.spawn(|| kill_leaders(25, "", "role:leader"));
    });
}

#[test]
fn raft_with_lease_reads_is_linearizable_while_leaders_are_killed() {
    kill_leaders(10, "--lease-drift-ms=30", "lease:held");
}

/// Injects a fault into one of the first `count` members, and ends it.
fn inject_fault(members: &mut Members, rng: &mut Rng, count: usize) {
    let id = rng.usize(..count);
    let outage = Duration::from_millis(150);
    match rng.u8(..3) {
        0 => members.kill(id),
        1 => {
            members.kill(id);
            thread::sleep(outage);
        }
        _ => {
            let others = (0..members.settings.len()).filter(|other| *other != id);
            let others: String = others.map(|other| format!(" {other}")).collect();
            assert_eq!(members.ask(id, &format!("CHAOS CUT{others}")), "OK");
            thread::sleep(outage);
            assert_eq!(members.ask(id, "CHAOS HEAL"), "OK");
            return;
        }
    }
    members.serve(id, "");
}

/// Lets eight clients do `operations` operations at the first `servers` members, while `fault`
/// injects faults.
fn run_clients(
    members: &mut Members,
    servers: usize,
    operations: usize,
    mut fault: impl FnMut(&mut Members),
) {
    let addresses = &members.addresses()[..servers];
    let done = AtomicUsize::new(0);
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let done = &done;
        let stop = &stop;
        for client in 0..8 {
            scope.spawn(move || write_and_read(addresses, client, done, stop));
        }
        let _stopper = SetOnDrop(stop);
        while done.load(Ordering::Relaxed) < operations {
            fault(members);
            let before = done.load(Ordering::Relaxed);
            eventually("progress", || before < done.load(Ordering::Relaxed));
        }
    });
}

/// Writes and reads random keys at one member until that fails, then at the next.
fn write_and_read(members: &[SocketAddr], client: usize, done: &AtomicUsize, stop: &AtomicBool) {
    let mut rng = Rng::with_seed(client as u64);
    for (connection, member) in members.iter().cycle().skip(client).enumerate() {
        let mut remote = Remote::connect(*member, CLIENT_TIMEOUT).ok();
        for count in 0.. {
            if stop.load(Ordering::Relaxed) {
                return;
            }
            let Some(remote) = &mut remote else {
                thread::sleep(Duration::from_millis(5));
                break;
            };
            let key = format!("k{}", rng.u8(..20));
            let value = format!("{client}-{connection}-{count}");
            let reply = if rng.bool() {
                remote.ask(&["SET", &key, &value])
            } else {
                remote.ask(&["GET", &key])
            };
            if let Ok(Value::Error(_)) | Err(_) = reply {
                break;
            }
            done.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Checks the recordings. Returns the numbers of acknowledged writes and of reads.
fn check_quorum_reads(members: &mut Members) -> (usize, usize) {
    let verdict = check_history(&members.stop_recording(), 0, &Protocols::built_in()).unwrap();
    let number_before = |text: &str| -> usize {
        let (before, _) = verdict.split_once(text).expect(&verdict);
        before.split_whitespace().last().unwrap().parse().unwrap()
    };
    let writes = number_before(" quorum writes were acknowledged");
    (writes, number_before(" quorum reads returned"))
}

#[test]
fn the_database_loses_no_quorum_write_in_ten_thousand_operations() {
    const OPERATIONS: usize = 10_000;
    let mut rng = Rng::with_seed(5);
    let members = Members::prepare("database", 5, "--chaos").recorded();
    let mut members = members.bootstrapped();
    run_clients(&mut members, 5, OPERATIONS, |members| {
        inject_fault(members, &mut rng, 5);
    });
    let boots = members.recordings.as_ref().map_or(0, Vec::len);
    let (writes, reads) = check_quorum_reads(&mut members);
    assert!(
        OPERATIONS <= writes + reads,
        "{writes} writes, {reads} reads"
    );
    let fewer = writes.min(reads);
    assert!(OPERATIONS / 4 < fewer, "{writes} writes, {reads} reads");
    assert!(8 < boots, "{boots} boots");
}

/// Member 5 joins the ring and leaves it again. Member 0, which orders the steps, is killed like
/// the others.
#[test]
fn the_database_loses_no_quorum_write_while_its_ring_changes() {
    let mut rng = Rng::with_seed(6);
    let members = Members::prepare("database", 6, "--chaos").with_settings("spares = [5]");
    let mut members = members.recorded().bootstrapped();
    run_clients(&mut members, 5, 500, |members| {
        inject_fault(members, &mut rng, 5);
    });
    for (epoch, change) in (2..).zip(["ADD 5", "REMOVE 1", "ADD 1", "REMOVE 5"]) {
        let change = format!("MEMBERS {change}");
        run_clients(&mut members, 5, 500, |members| {
            // A request can fail, and can be repeated.
            members.ask(0, &change);
            inject_fault(members, &mut rng, 5);
        });
        let settled = format!("ring:e{epoch} settled");
        eventually("the change of the ring", || {
            members.ask(0, &change);
            members.ask(0, "INFO").contains(&settled)
        });
    }
    let (writes, reads) = check_quorum_reads(&mut members);
    assert!(500 < writes.min(reads), "{writes} writes, {reads} reads");
}

/// Two clusters are checked as if they were one.
#[test]
fn a_read_of_an_older_version_is_found() {
    let start = || {
        Members::prepare("database", 3, "")
            .recorded()
            .bootstrapped()
    };
    let [mut one, mut other] = [start(), start()];
    assert_eq!(one.ask(0, "SET k v"), "OK");
    assert_eq!(other.ask(0, "GET k"), "(nothing)");
    let recordings: Vec<PathBuf> = [one.stop_recording(), other.stop_recording()].concat();
    let violation = check_history(&recordings, 0, &Protocols::built_in())
        .unwrap_err()
        .to_string();
    let expected = "n0 read k as None, version None, after ";
    assert!(violation.starts_with(expected), "{violation}");
}

#[test]
fn recordings_without_a_read_have_nothing_to_check() {
    for (commands, is_vacuous) in [("SET k v", true), ("SET k v,GET k", false)] {
        let mut members = Members::prepare("raft", 1, "").recorded().bootstrapped();
        // `Members::leader` would find the leader by a read.
        eventually("a leader", || members.ask(0, "SET k u") == "OK");
        for command in commands.split(',') {
            members.ask(0, command);
        }
        let checked = examine(&members.stop_recording(), 0, &Protocols::built_in()).unwrap();
        assert_eq!(checked.is_vacuous, is_vacuous, "{}", checked.report);
    }
}

#[test]
fn a_recording_never_replaces_a_file() {
    let members = Members::prepare("register", 1, "");
    let file = members.directory.path().join("recording");
    std::fs::write(&file, "something else").unwrap();
    let mut command = quorate("serve --config");
    command.arg(&members.settings[0]).arg("--record").arg(&file);
    let Finished { status, errors, .. } = run(&mut command);
    assert_eq!(status, 2);
    assert!(errors.contains("give --record a new file"), "{errors}");
    assert_eq!(std::fs::read(&file).unwrap(), b"something else");
}
