//! The database as real processes: a collection of tombstones inside a call, competing clients, and
//! steady load.
//!
//! The tests use only what an operator has: the Redis port, `INFO`, `CHAOS` and the timeouts. So
//! they hold for any design of the protocol. The long ones are ignored:
//! `cargo test --test runtime database::long -- --ignored --test-threads 1 --nocapture`.

use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorate_machine::NodeId;
use quorate_protocols::storage::rebalance::Rebalance;
use quorate_protocols::values::ring::Token;
use quorate_server::ports::redis::remote::Remote;
use quorate_server::served::FromSettings as _;

use crate::SetOnDrop;
use crate::members::{AGREED, LONG_DEADLINE, Members, ask, eventually};
use crate::operations::acquainted;

const NIL: &str = "(nothing)";
/// Options with which a call lasts for at least 20 seconds. A test can then stage several steps
/// inside one call, and a busy machine fails no call.
const PATIENT: &str = "--timeout=retry_ms=1000 --timeout=finish_ms=42000";
/// The time that a message is given to arrive, where nothing shows that it has.
const IN_FLIGHT: Duration = Duration::from_millis(500);
/// The longest wait for a collection inside a call. A correct database may put it off.
const COLLECTION_MAX: Duration = Duration::from_secs(10);

fn start(count: usize, options: &str) -> Members {
    acquainted(&format!("database --chaos {options}"), count)
}

fn start_agreed(count: usize) -> Members {
    acquainted(&format!("{AGREED} --chaos"), count)
}

/// The replicas of a key in a cluster of five, and the other two members.
fn placement(members: &Members, key: &str) -> ([usize; 3], [usize; 2]) {
    let ring = Rebalance::machine(&members.cluster, NodeId(0)).first;
    let replicas = ring.replica_set(Token::of(key.as_bytes()));
    let (replicas, others): (Vec<_>, Vec<_>) =
        (0..5).partition(|id| replicas.contains(NodeId(*id as u64)));
    (replicas.try_into().unwrap(), others.try_into().unwrap())
}

/// Cuts a member off from exactly these others, and heals its other cuts.
fn cut(members: &Members, id: usize, others: &[usize]) {
    let others: Vec<String> = others.iter().map(usize::to_string).collect();
    let command = format!("CHAOS CUT {}", others.join(" "));
    assert_eq!(members.ask(id, &command), "OK");
}

fn heal(members: &Members, id: usize) {
    assert_eq!(members.ask(id, "CHAOS HEAL"), "OK");
}

/// Delays each datagram of every member by a random time up to this one.
fn delay(members: &Members, ms_max: u16) {
    for id in members.running() {
        assert_eq!(members.ask(id, &format!("CHAOS DELAY {ms_max}")), "OK");
    }
}

fn count(members: &Members, id: usize, field: &str) -> usize {
    members.info(id, field).parse().unwrap()
}

/// Waits until the replicas have no tombstone and each has this number of keys, until the call has
/// ended, or for [`COLLECTION_MAX`].
fn await_collection<T>(members: &Members, keys: [(usize, usize); 3], call: &thread::JoinHandle<T>) {
    let is_clean = |(id, keys): &(usize, usize)| {
        count(members, *id, "keys") == *keys && count(members, *id, "stored_tombstones") == 0
    };
    let started = Instant::now();
    eventually("the end of the wait", || {
        keys.iter().all(is_clean) || call.is_finished() || started.elapsed() > COLLECTION_MAX
    });
}

/// Sends a command in the background, and gives its first messages time to arrive.
fn begin(members: &Members, id: usize, command: &'static str) -> thread::JoinHandle<String> {
    let mut client = members.connect_patiently(id);
    let call = thread::spawn(move || ask(&mut client, command));
    thread::sleep(IN_FLIGHT);
    call
}

#[test]
fn a_client_that_asks_for_a_session_is_told_what_to_do_instead() {
    let members = Members::start("database", 1, "");
    for command in ["SESSION", "SESSION 0000"] {
        let refusal = members.ask(0, command);
        let is_refused = refusal.starts_with("ERR this cluster has no sessions");
        let has_advice = refusal.contains("causal") && refusal.contains("read and write at QUORUM");
        assert!(is_refused && has_advice, "{refusal}");
    }
}

/// Runs the lines under "What a read at `ONE` may return" in the book.
#[test]
fn a_read_at_one_may_miss_a_write_that_a_quorum_finds() {
    let page = include_str!("../../models/book/protocols/database.md");
    let (_, section) = page.split_once("### What a read at `ONE`").unwrap();
    let (_, rest) = section.split_once("```text\n").unwrap();
    let (lines, _) = rest.split_once("```").unwrap();
    let members = start(3, LONG_DEADLINE);
    cut(&members, 2, &[0, 1]);
    members.check_replies(lines);
    assert_eq!(members.ask(1, "GET colour"), "green");
}

/// The increment hears of the old value from one replica, before that replica learns of the delete.
/// It hears from the others only after the tombstone is gone. Compare ScyllaDB's issue 20916.
#[test]
fn an_increment_that_spans_a_collection_does_not_revive_a_deleted_value() {
    increment_across_a_collection(200);
    // A second collection, begun by the replica that has heard of the increment, can make the
    // increment start again and so hide the mistake. Here that replica begins none.
    increment_across_a_collection(600_000);
}

/// Stages that increment. `collect_ms` is the timeout of the replica that misses the delete.
fn increment_across_a_collection(collect_ms: u32) {
    let options = format!("--chaos {LONG_DEADLINE} {PATIENT}");
    let mut members = Members::prepare(AGREED, 5, &options);
    let ([stale, second, third], [calling, idle]) = placement(&members, "k");
    for id in 0..5 {
        let ms = if id == stale { collect_ms } else { 200 };
        members.serve(id, &format!("--timeout=collect_ms={ms}"));
    }
    let mut client = members.connect_patiently(second);
    assert_eq!(ask(&mut client, "SET k 100"), "OK");
    eventually("the value at all replicas", || {
        [stale, second, third]
            .iter()
            .all(|id| count(&members, *id, "keys") == 1)
    });

    cut(&members, stale, &[second, third, idle]);
    cut(&members, calling, &[second, third, idle]);
    assert_eq!(ask(&mut client, "DEL k"), "1");
    assert_eq!(ask(&mut client, "GET k"), NIL);

    let increment = begin(&members, calling, "INCR k");
    heal(&members, stale);
    await_collection(&members, [(stale, 0), (second, 0), (third, 0)], &increment);
    heal(&members, calling);

    assert_eq!(increment.join().unwrap(), "1");
    assert_eq!(ask(&mut client, "GET k"), "1");
}

/// One replica never gets the key, and answers the read last, after it has collected the tombstone
/// of another key. Compare Weaviate's issue 12361.
#[test]
fn a_read_that_spans_the_collection_of_another_key_finds_its_value() {
    // Anti-entropy would bring the key to the replica that is to miss it.
    let timeouts = "--timeout=collect_ms=200 --timeout=compare_ms=600000";
    let members = start(5, &format!("{LONG_DEADLINE} {PATIENT} {timeouts}"));
    let ([first, second, stale], [reading, writing]) = placement(&members, "k");
    let mut keys = (0..1000).map(|number| format!("other{number}"));
    let neighbour = keys.find(|key| placement(&members, key).0 == [first, second, stale]);
    let mut writer = members.connect_patiently(writing);

    cut(&members, writing, &[stale]);
    assert_eq!(ask(&mut writer, "SET k 1"), "OK");
    cut(&members, reading, &[second, stale]);
    let read = begin(&members, reading, "GET k");
    let delete = format!("DEL {}@ALL", neighbour.unwrap());
    assert_eq!(ask(&mut members.connect_patiently(first), &delete), "1");
    assert_eq!(ask(&mut writer, "SET k 2"), "OK");
    await_collection(&members, [(first, 1), (second, 1), (stale, 0)], &read);
    cut(&members, reading, &[second]);

    let value = read.join().unwrap();
    assert!(value == "1" || value == "2", "{value}");
}

/// The outcome of one round in which a client at each member sent `SET lock ID NX`.
#[derive(Debug)]
struct Race {
    /// The reply to each client. Its position is its id.
    replies: Vec<String>,
    /// The lock's value after all replies.
    holder: String,
}

impl Race {
    /// True if the replies fit the holder: only the holder is told `OK`, the holder is told `OK` or
    /// `UNKNOWN`, and nobody is turned away from a free lock.
    fn is_truthful(&self) -> bool {
        self.replies.iter().enumerate().all(|(id, reply)| {
            if self.holder == id.to_string() {
                reply == "OK" || reply.starts_with("UNKNOWN")
            } else {
                reply != "OK" && (reply != NIL || self.holder != NIL)
            }
        })
    }

    fn has_error(&self) -> bool {
        self.replies.iter().any(|it| it != "OK" && it != NIL)
    }
}

/// Lets a client at each member race for a lock, once for each of these keys.
fn race(members: &Members, keys: impl Iterator<Item = String>) -> Vec<Race> {
    let ids = members.running().into_iter();
    let mut clients: Vec<Remote> = ids.map(|id| members.connect_patiently(id)).collect();
    let start = &Barrier::new(clients.len());
    let round = |key: String| {
        let key = &key;
        let replies = thread::scope(|scope| {
            let calls = clients.iter_mut().enumerate().map(|(id, client)| {
                scope.spawn(move || {
                    start.wait();
                    ask(client, &format!("SET {key} {id} NX"))
                })
            });
            let calls: Vec<_> = calls.collect();
            calls.into_iter().map(|it| it.join().unwrap()).collect()
        });
        let mut holder = String::new();
        eventually("a read of the lock", || {
            holder = ask(&mut clients[0], &format!("GET {key}"));
            holder == NIL || holder.parse::<usize>().is_ok()
        });
        Race { replies, holder }
    };
    keys.map(round).collect()
}

/// Fails if any race is wrong, and shows the first that is.
#[track_caller]
fn assert_none(races: &[Race], what: &str, is_wrong: impl Fn(&Race) -> bool) {
    let wrong: Vec<&Race> = races.iter().filter(|it| is_wrong(it)).collect();
    if let Some(first) = wrong.first() {
        panic!("{} of {} races {what}: {first:?}", wrong.len(), races.len());
    }
}

#[test]
fn three_members_race_for_a_lock_without_errors() {
    let members = start_agreed(3);
    let races = race(&members, (0..100).map(|round| format!("lock{round}")));
    assert_none(&races, "have a wrong reply", |it| !it.is_truthful());
    assert_none(&races, "have an error", Race::has_error);
}

/// Runs the lines under "What a wrong clock costs" in the book.
#[test]
fn what_a_wrong_clock_costs() {
    let page = include_str!("../../models/book/protocols/database.md");
    let (_, section) = page.split_once("### What a wrong clock costs").unwrap();
    let (_, rest) = section.split_once("```text\n").unwrap();
    let (lines, _) = rest.split_once("```").unwrap();
    for members in [start(5, ""), start_agreed(5)] {
        eventually("a comparison", || members.info(2, "clock") == "agrees");
        assert_eq!(members.ask(2, "CHAOS CLOCK -60000"), "OK");
        members.check_replies(lines);
    }
}

/// If a clock stamped the delete, the delete would be older than the lock, which would stay.
#[test]
fn an_agreed_delete_frees_a_lock_at_a_member_whose_clock_is_behind() {
    let members = start_agreed(3);
    assert_eq!(members.ask(1, "CHAOS CLOCK -900"), "OK");
    for _ in 0..20 {
        members.check_replies(
            "n0: SET lock A NX -> OK
             n1: DEL lock -> 1
             n2: GET lock -> (nothing)",
        );
    }
}

#[test]
fn an_agreed_write_is_not_lost_beside_the_increments_of_another_client() {
    const STEP: usize = 1_000_000;
    let members = acquainted(&format!("{AGREED} {LONG_DEADLINE}"), 3);
    let stop = &AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = SetOnDrop(stop);
        let mut counter = members.connect_patiently(1);
        scope.spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                ask(&mut counter, "INCR n");
            }
        });
        let mut client = members.connect_patiently(0);
        for round in 1..=100 {
            assert_eq!(ask(&mut client, &format!("SET n {}", round * STEP)), "OK");
            let value: usize = ask(&mut client, "GET n").parse().unwrap();
            assert_eq!(value / STEP, round);
        }
    });
}

#[test]
fn a_client_at_a_member_that_is_no_replica_gets_its_share_of_a_key() {
    const TOTAL: usize = 1000;
    let members = start_agreed(5);
    let ([replica, ..], [other, _]) = placement(&members, "n");
    let sent = &AtomicUsize::new(0);
    let start = &Barrier::new(2);
    let replies: [Vec<String>; 2] = thread::scope(|scope| {
        let clients = [replica, other].map(|id| {
            let mut client = members.connect_patiently(id);
            scope.spawn(move || {
                let mut replies = Vec::new();
                start.wait();
                while sent.fetch_add(1, Ordering::Relaxed) < TOTAL {
                    replies.push(ask(&mut client, "INCR n"));
                }
                replies
            })
        });
        clients.map(|it| it.join().unwrap())
    });
    let number = |reply: &String| reply.parse().unwrap_or_else(|_| panic!("{reply}"));
    let mut sums: Vec<usize> = replies.iter().flatten().map(number).collect();
    sums.sort_unstable();
    assert!(sums.into_iter().eq(1..=TOTAL));
    // Equal turns would give each a half. The rest allows for the longer way to the replicas.
    let shares = replies.map(|it| it.len());
    assert!(shares.iter().all(|it| *it >= TOTAL / 4), "{shares:?}");
}

/// A load of 200 overwrites and 10 deletes a second, or less if the members cannot keep up.
struct Load {
    /// The number of keys that are overwritten in turn. The deletes are of other keys.
    keys: usize,
    deletes: AtomicUsize,
    /// The longest time that a command has taken, in milliseconds.
    slowest_ms: AtomicUsize,
}

impl Load {
    const WRITERS: usize = 20;
    /// The interval between two commands of one client.
    const INTERVAL: Duration = Duration::from_millis(100);

    /// Writes the keys that the load overwrites.
    fn prepare(members: &Members, keys: usize) -> Self {
        thread::scope(|scope| {
            for writer in 0..Self::WRITERS {
                let mut client = members.connect_patiently(writer % 3);
                scope.spawn(move || {
                    for key in (writer..keys).step_by(Self::WRITERS) {
                        assert_eq!(ask(&mut client, &format!("SET k{key}@ALL first")), "OK");
                    }
                });
            }
        });
        Self {
            keys,
            deletes: AtomicUsize::new(0),
            slowest_ms: AtomicUsize::new(0),
        }
    }

    /// Runs the load for as long as `watch` does. No command may fail.
    fn during(&self, members: &Members, watch: impl FnOnce()) {
        let stop = &AtomicBool::new(false);
        thread::scope(|scope| {
            let _stop = SetOnDrop(stop);
            for writer in 0..Self::WRITERS {
                let client = members.connect_patiently(writer % 3);
                scope.spawn(move || {
                    // The writers start one after the other, to spread their commands.
                    thread::sleep(Duration::from_millis(5 * writer as u64));
                    self.repeat(client, stop, "OK", |turn| {
                        let key = (writer + turn * Self::WRITERS) % self.keys;
                        format!("SET k{key} {turn}")
                    });
                });
            }
            let client = members.connect_patiently(0);
            scope.spawn(move || {
                self.repeat(client, stop, "1", |turn| {
                    self.deletes.store(turn, Ordering::Relaxed);
                    format!("DEL gone{turn}")
                });
            });
            watch();
        });
    }

    fn repeat(
        &self,
        mut client: Remote,
        stop: &AtomicBool,
        reply: &str,
        command: impl Fn(usize) -> String,
    ) {
        let mut turn = 0;
        while !stop.load(Ordering::Relaxed) {
            let sent = Instant::now();
            assert_eq!(ask(&mut client, &command(turn)), reply);
            let took = sent.elapsed();
            let ms = usize::try_from(took.as_millis()).unwrap();
            self.slowest_ms.fetch_max(ms, Ordering::Relaxed);
            thread::sleep(Self::INTERVAL.saturating_sub(took));
            turn += 1;
        }
    }
}

/// The largest number of tombstones at one member.
fn tombstones(members: &Members) -> usize {
    let ids = members.running().into_iter();
    let counts = ids.map(|id| count(members, id, "stored_tombstones"));
    counts.max().unwrap()
}

#[test]
fn tombstones_are_collected_while_other_keys_are_overwritten() {
    let options = format!("{LONG_DEADLINE} {PATIENT} --timeout=collect_ms=500");
    let members = start(3, &options);
    let load = Load::prepare(&members, 2000);
    // With delays, some overwrites fall into every exchange between the replicas.
    delay(&members, 50);
    load.during(&members, || {
        eventually("the collection of most tombstones", || {
            thread::sleep(Load::INTERVAL);
            let deletes = load.deletes.load(Ordering::Relaxed);
            deletes >= 50 && tombstones(&members) <= deletes / 2
        });
    });
}

/// These tests have the default timeouts, so they need a machine that is otherwise idle.
mod long {
    use super::*;

    /// Compare ScyllaDB's issue 25602.
    #[test]
    #[ignore = "takes minutes: a wrong reply needs a rare order of three ballots"]
    fn the_holder_of_a_lock_is_never_told_that_it_lost() {
        const LANES: usize = 30;
        let members = &start_agreed(5);
        delay(members, 120);
        // Races for different keys are independent, so many run side by side.
        let races: Vec<Race> = thread::scope(|scope| {
            let lanes = (0..LANES).map(|lane| {
                let keys = (0..100).map(move |round| format!("lock{lane}.{round}"));
                scope.spawn(move || race(members, keys))
            });
            let lanes: Vec<_> = lanes.collect();
            lanes
                .into_iter()
                .flat_map(|it| it.join().unwrap())
                .collect()
        });
        let has_winner = |race: &&Race| race.replies.iter().any(|it| it == "OK");
        let won = races.iter().filter(has_winner).count();
        let errors = races.iter().filter(|it| it.has_error()).count();
        println!(
            "of {} races, {won} had an OK and {errors} an error",
            races.len()
        );
        assert_none(&races, "have a wrong reply", |it| !it.is_truthful());
        assert!(won > races.len() / 2, "UNKNOWN alone would be truthful too");
    }

    #[test]
    #[ignore = "takes three minutes, and measures the time of commands"]
    fn tombstones_level_off_among_20_000_keys_and_no_command_stalls() {
        let members = start(3, "");
        let load = Load::prepare(&members, 20_000);
        let mut counts = Vec::new();
        load.during(&members, || {
            for _ in 0..30 {
                thread::sleep(Duration::from_secs(5));
                counts.push(tombstones(&members));
            }
        });
        let deletes = load.deletes.into_inner();
        let slowest_ms = load.slowest_ms.into_inner();
        println!("{deletes} deletes; tombstones every 5 s: {counts:?}; slowest: {slowest_ms} ms");
        // Half of the deletes take 75 s, which is almost four of the longest intervals between two
        // collections.
        assert!(counts.iter().all(|count| *count < deletes / 2));
        assert!(slowest_ms < 200);
    }
}
