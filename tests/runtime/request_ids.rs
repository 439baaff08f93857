//! Commands with request ids take effect once, however often they are sent.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorate_protocols::clients::service::Tenant;
use quorate_server::caller::{CallError, Policy};
use quorate_server::member::Value;
use quorate_server::ports::redis::remote::Remote;
use quorate_server::ports::redis::simulated::NOT_THIS_ATTEMPT;
use quorate_server::served::IssuedId;

use crate::SetOnDrop;
use crate::levels::{COMMANDS, NIL};
use crate::members::{AGREED, LONG_DEADLINE, Members, ask, eventually, request_id};
use crate::observed::ObservedCaller;
use crate::operations::acquainted;

/// The stores that have request ids, each with a number of members.
const STORES: [(&str, usize); 3] = [(AGREED, 3), ("raft", 3), ("pbft", 4)];
const TIMEOUT: Duration = Duration::from_secs(60);
const CLIENTS: usize = 4;

/// The wait between the restart of one member and the killing of the next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pace {
    /// The next member is killed after a fixed pause, even if the cluster does not serve yet. On a
    /// busy machine, one command may then see every member restart.
    Hurried,
    /// The next member is killed only after every client has had a further reply, as in a rolling
    /// restart.
    Rolling,
}

/// Kills one member after the other, at least four times and until a command was retried, while
/// clients increment one number.
fn increment_while_members_restart(protocol: &str, count: usize, pace: Pace) {
    // `database` keeps all but the last 16 ids of a key only in memory, so several restarts can
    // lose one. See "How long an id is good" in `models/book/reference/errors.md`.
    let may_forget = pace == Pace::Hurried && protocol == AGREED;
    let mut members = Members::start(protocol, count, "");
    let policy = Policy::of(members.cluster.protocol, TIMEOUT);
    let caller = ObservedCaller::start(&members.cluster, policy);
    let stop = AtomicBool::new(false);
    let replies = [const { AtomicUsize::new(0) }; CLIENTS];
    let forgotten = AtomicUsize::new(0);
    let increment = |tenant, replies: &AtomicUsize| {
        let mut client = caller.client(Tenant(tenant));
        let mut sums = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            let called = Instant::now();
            match client.call(&["INCR", "n"], TIMEOUT) {
                Ok(Value::Number(sum)) => sums.push(sum),
                Err(CallError::Unknown) if may_forget && called.elapsed() < TIMEOUT => {
                    forgotten.fetch_add(1, Ordering::Relaxed);
                }
                other => panic!("{protocol}: {other:?}"),
            }
            replies.store(sums.len(), Ordering::Relaxed);
            thread::sleep(Duration::from_millis(3));
        }
        sums
    };
    let progress = || replies.iter().map(|it| it.load(Ordering::Relaxed));
    let outage = Duration::from_millis(300);
    let sums: Vec<Vec<i64>> = thread::scope(|scope| {
        let stopper = SetOnDrop(&stop);
        let increment = &increment;
        let clients = (0..).zip(&replies);
        let clients = clients.map(|(tenant, own)| scope.spawn(move || increment(tenant, own)));
        let clients: Vec<_> = clients.collect();
        let started = Instant::now();
        let has_failed = || clients.iter().any(thread::ScopedJoinHandle::is_finished);
        for kills in 0.. {
            let is_enough = kills >= 4 && caller.counts().retries > 0;
            if is_enough || has_failed() || started.elapsed() > TIMEOUT {
                break;
            }
            thread::sleep(outage);
            let before: Vec<usize> = progress().collect();
            let is_served = || progress().zip(&before).all(|(now, before)| now > *before);
            // A client that is not served in time fails, which ends this wait.
            while pace == Pace::Rolling && !is_served() && !has_failed() {
                thread::sleep(Duration::from_millis(10));
            }
            members.kill(kills % count);
            thread::sleep(outage);
            members.serve(kills % count, "");
        }
        drop(stopper);
        clients.into_iter().map(|it| it.join().unwrap()).collect()
    });
    let counts = caller.counts();
    assert!(0 < counts.retries, "{protocol}: {counts:?}");
    assert_each_took_effect_once(protocol, sums, forgotten.into_inner());
    let mut client = caller.client(Tenant(0));
    for (words, reply) in [
        (["SET", "own", "1"].as_slice(), Value::Simple("OK".into())),
        (&["INCR", "own"], Value::Number(2)),
        (&["DEL", "own"], Value::Number(1)),
        (&["GET", "own"], Value::Nil),
        (&["INCR", "own"], Value::Number(1)),
    ] {
        assert_eq!(client.call(words, TIMEOUT), Ok(reply), "{words:?}");
    }
    for id in 0..count {
        members.signal(id, "TERM");
        let last = members.await_stop(id);
        assert!(last.contains(" stopped as requested: "), "{last}");
    }
}

/// Checks that no increment of a number took effect twice, and that no answered one was lost.
/// `sums` has each client's replies in order. `forgotten` is the number of further increments that
/// ended with an unknown outcome, and so may or may not have taken effect.
fn assert_each_took_effect_once(protocol: &str, sums: Vec<Vec<i64>>, forgotten: usize) {
    assert!(sums.iter().all(|sums| sums.is_sorted()), "{protocol}");
    let answered = sums.iter().map(Vec::len).sum::<usize>();
    let sums: BTreeSet<i64> = sums.into_iter().flatten().collect();
    assert_eq!(sums.len(), answered, "{protocol}: a sum is repeated");
    // A sum that no client got belongs to a forgotten increment, which explains at most one.
    let possible = 1..=i64::try_from(answered + forgotten).unwrap();
    let impossible = sums.iter().find(|sum| !possible.contains(sum));
    assert_eq!(impossible, None, "{protocol}: the sums are in {possible:?}");
}

/// Runs a test for all stores at once, because they mostly wait.
fn at_every_store(test: fn(&str, usize)) {
    thread::scope(|scope| {
        for (protocol, count) in STORES {
            scope.spawn(move || test(protocol, count));
        }
    });
}

#[test]
fn each_increment_takes_effect_once_while_members_restart() {
    at_every_store(|store, count| increment_while_members_restart(store, count, Pace::Rolling));
}

#[test]
fn no_increment_takes_effect_twice_while_members_restart_in_quick_succession() {
    at_every_store(|store, count| increment_while_members_restart(store, count, Pace::Hurried));
}

/// Sends a command until its reply is not `UNKNOWN`, as the book tells clients to.
fn until_known(client: &mut Remote, command: &str) -> String {
    let started = Instant::now();
    loop {
        let reply = ask(client, command);
        if !reply.starts_with("UNKNOWN") || started.elapsed() > TIMEOUT {
            return reply;
        }
    }
}

/// Returns the words that give a command on `key` a new request id, followed by the command.
fn named(client: &mut Remote, key: &str, command: &str) -> String {
    format!("ONCE {} {command}", request_id(client, key))
}

/// Sends a command under a request id of its own, until it has a reply.
fn once(client: &mut Remote, key: &str, command: &str) -> String {
    let command = named(client, key, command);
    until_known(client, &command)
}

/// Between a command and its repetitions, another client overwrites the key.
#[test]
fn every_command_gets_its_first_reply_again_at_every_member() {
    at_every_store(|protocol, count| {
        let members = Members::start(protocol, count, LONG_DEADLINE);
        let mut client = members.connect_patiently(members.leader());
        let mut others: Vec<_> = (0..count).map(|id| members.connect_patiently(id)).collect();
        for (row, (command, _, before, reply, after)) in COMMANDS.into_iter().enumerate() {
            let key = &format!("k{row}");
            let command = command.replace("KEY", key);
            if before != NIL {
                once(&mut client, key, &format!("SET {key} {before}"));
            }
            let named = named(&mut client, key, &command);
            let first = until_known(&mut client, &named);
            // Only the stores with a keyspace tell whether a deleted key had existed.
            let is_count = before == NIL && command.starts_with("DEL");
            assert!(first == reply || is_count, "{protocol}: {command}: {first}");
            let get = format!("GET {key}");
            assert_eq!(once(&mut client, key, &get), after, "{protocol}: {command}");
            once(&mut client, key, &format!("SET {key} 77"));
            for other in &mut others {
                assert_eq!(until_known(other, &named), first, "{protocol}: {command}");
            }
            assert_eq!(once(&mut client, key, &get), "77", "{protocol}: {command}");
        }
    });
}

/// As in a pool, the connections of both attempts stay open, and serve other commands later.
#[test]
fn a_repetition_leaves_nothing_behind_on_its_connections() {
    at_every_store(|protocol, count| {
        let members = Members::start(protocol, count, LONG_DEADLINE);
        let leader = members.leader();
        let mut pool = [0, 1].map(|_| members.connect_patiently(leader));
        let first = named(&mut pool[0], "n", "INCR n");
        for client in &mut pool {
            assert_eq!(until_known(client, &first), "1", "{protocol}");
        }
        for sum in 2..=21 {
            let reply = ask(&mut pool[sum % 2], "INCR n");
            assert_eq!(reply, sum.to_string(), "{protocol}");
        }
        let locked = pool.each_mut().map(|it| ask(it, "SET lock 1 NX"));
        assert_eq!(locked, ["OK", NIL], "{protocol}");
    });
}

#[test]
fn an_id_that_names_one_command_executes_no_other() {
    at_every_store(|protocol, count| {
        let members = Members::start(protocol, count, LONG_DEADLINE);
        let mut client = members.connect_patiently(members.leader());
        let id = named(&mut client, "n", "");
        assert_eq!(until_known(&mut client, &format!("{id}INCR n")), "1");
        for other in ["SET n 0", "INCRBY n 2", "GET n", "INCR m"] {
            let reply = until_known(&mut client, &format!("{id}{other}"));
            let is_refused = reply.starts_with("REFUSED that request id");
            assert!(is_refused, "{protocol}: {other}: {reply}");
        }
        assert_eq!(once(&mut client, "n", "GET n"), "1", "{protocol}");
        assert_eq!(once(&mut client, "m", "GET m"), NIL, "{protocol}");
    });
}

#[test]
fn a_transaction_has_one_id_unless_it_watches_keys() {
    let members = Members::start("raft", 1, LONG_DEADLINE);
    let mut client = members.connect_patiently(members.leader());
    let exec = named(&mut client, "n", "EXEC");
    let mut transact = |before: &[&str], exec: &str| {
        for command in [before, &["MULTI", "INCR n", "INCR m"]].concat() {
            ask(&mut client, command);
        }
        ask(&mut client, exec)
    };
    assert_eq!(transact(&[], &exec), "1\n1");
    assert_eq!(transact(&[], &exec), "1\n1");
    let refusal = transact(&["WATCH n"], &exec);
    assert!(refusal.contains("watches keys cannot have"), "{refusal}");
    let refusal = transact(&[], "ONCE nonsense EXEC");
    assert!(refusal.starts_with("EXECABORT"), "{refusal}");
    assert_eq!(transact(&[], "EXEC"), "2\n2");
}

#[test]
fn a_failed_watch_does_not_abort_the_next_transaction() {
    let mut members = Members::prepare("raft", 3, "");
    members.serve(0, "");
    let mut client = members.connect_patiently(0);
    assert_ne!(ask(&mut client, "WATCH n"), "OK", "there is no majority");
    members.serve(1, "");
    members.leader();
    let exec = named(&mut client, "n", "EXEC");
    eventually("a known outcome", || {
        ask(&mut client, "MULTI");
        ask(&mut client, "INCR n");
        let reply = ask(&mut client, &exec);
        assert!(reply == "1" || reply.starts_with("UNKNOWN"), "{reply}");
        reply == "1"
    });
}

/// The issuer's clock is ahead, so another member cannot execute the command yet. It must not call
/// the id forgotten, since the issuer still executes it.
#[test]
fn an_id_from_the_future_is_declined_only_for_the_time_being() {
    let members = acquainted(&format!("{AGREED} --chaos {LONG_DEADLINE}"), 3);
    let mut client = members.connect_patiently(0);
    let mut id: IssuedId = request_id(&mut client, "n").parse().unwrap();
    // The field counts from 1970, so a thousandth more is about three weeks ahead.
    id.since += id.since / 1000;
    let reply = ask(&mut client, &format!("ONCE {id} INCR n"));
    let is_declined = reply.starts_with(NOT_THIS_ATTEMPT) && reply.contains("the clock of n0");
    assert!(is_declined, "{reply}");

    assert_eq!(members.ask(1, "CHAOS CLOCK 100000"), "OK");
    eventually("a refusal", || {
        let reply = members.ask(1, "REQUESTID n");
        reply.starts_with("BUSY") && reply.contains("this member's clock is")
    });
}

/// The member still counts as ready at first, so it must find out by trying. An id of the agreed
/// database is a time, which any member executes, so there the member may issue ids until it knows.
#[test]
fn a_member_that_is_cut_off_issues_no_id() {
    at_every_store(|protocol, count| {
        let members = acquainted(
            &format!("{protocol} --chaos --timeout=command_ms=900"),
            count,
        );
        once(&mut members.connect_patiently(0), "n", "INCR n");
        let others: Vec<String> = (1..count).map(|id| id.to_string()).collect();
        assert_eq!(
            members.ask(0, &format!("CHAOS CUT {}", others.join(" "))),
            "OK"
        );
        if protocol == AGREED {
            eventually("its notice", || members.info(0, "ready") != "yes");
        }
        let reply = members.ask(0, "REQUESTID n");
        assert!(reply.parse::<IssuedId>().is_err(), "{protocol}: {reply}");
        assert_eq!(once(&mut members.connect_patiently(1), "n", "INCR n"), "2");
    });
}

#[test]
fn of_many_clients_that_delete_a_key_one_is_told_so() {
    at_every_store(|protocol, count| {
        let members = acquainted(&format!("{protocol} {LONG_DEADLINE}"), count);
        once(
            &mut members.connect_patiently(0),
            "voucher",
            "SET voucher 5",
        );
        let delete = |id| {
            once(
                &mut members.connect_patiently(id % count),
                "voucher",
                "DEL voucher",
            )
        };
        let mut replies: Vec<String> = thread::scope(|scope| {
            let clients: Vec<_> = (0..10).map(|id| scope.spawn(move || delete(id))).collect();
            clients.into_iter().map(|it| it.join().unwrap()).collect()
        });
        replies.sort();
        assert_eq!(replies.concat(), "0000000001", "{protocol}");
        members.check_replies(
            "n0: UNLINK voucher -> 0
             n1: SET voucher 6 -> OK
             n2: DEL voucher -> 1",
        );
    });
}

/// Long replies are dropped once they exceed a quarter of the quota.
#[test]
fn raft_says_when_it_has_forgotten_an_id() {
    let members = Members::start("raft", 1, &format!("--quota-bytes=4000000 {LONG_DEADLINE}"));
    let mut client = members.connect_patiently(members.leader());
    eventually("the quota", || members.info(0, "maxmemory") == "4000000");
    once(&mut client, "k", &format!("SET k {}", "v".repeat(300_000)));
    let first = named(&mut client, "k", "GET k");
    until_known(&mut client, &first);
    for _ in 0..8 {
        once(&mut client, "k", "GET k");
    }
    assert!(ask(&mut client, &first).starts_with("UNKNOWN forgotten"));
}

#[test]
fn misuse_of_request_ids_is_refused_with_advice() {
    let members = Members::start(AGREED, 1, "");
    members.leader();
    members.check_replies(
        "n0: REQUESTID -> ERR name the key of the command
         n0: ONCE -> ERR wrong number of arguments
         n0: ONCE 1-2-3 INCR n -> ERR that is no request id
         n0: ONCE 1-2-3-4-5 PING -> ERR ONCE takes the EXEC
         n0: ONCE 1-2-3-4-5 INCR n -> UNKNOWN forgotten
         n0: SESSION -> ERR this cluster has no sessions
         n0: GET n -> (nothing)",
    );
    Members::start("database", 1, "").check_replies("n0: REQUESTID n -> REFUSED");
}
