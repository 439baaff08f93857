//! Commands with request ids take effect once, however often they are sent.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use quorate_machine::{Machine, NodeId, boot};
use quorate_protocols::clients::service::Tenant;
use quorate_protocols::consensus::pbft::Pbft;
use quorate_server::caller::Policy;
use quorate_server::member::Value;
use quorate_server::served::pbft::KeyRing;
use quorate_server::served::{Calls as _, Command, FromSettings as _, RequestIds as _};

use crate::members::{Members, ask};
use crate::observed::ObservedCaller;

const TIMEOUT: Duration = Duration::from_secs(60);
const CLIENTS: u32 = 4;

/// Kills one member after the other, at least four times and until a command was retried, while
/// clients increment one number.
fn increment_while_members_restart(protocol: &str, count: usize) {
    let mut members = Members::start(protocol, count, "");
    let policy = Policy::of(members.cluster.protocol, TIMEOUT);
    let caller = ObservedCaller::start(&members.cluster, policy);
    let stop = AtomicBool::new(false);
    let increment = |tenant| {
        let mut client = caller.client(Tenant(tenant));
        let mut sums = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            match client.call(&["INCR", "n"], TIMEOUT) {
                Ok(Value::Number(sum)) => sums.push(sum),
                other => panic!("{protocol}: {other:?}"),
            }
            thread::sleep(Duration::from_millis(3));
        }
        sums
    };
    let outage = Duration::from_millis(300);
    let sums: Vec<Vec<i64>> = thread::scope(|scope| {
        let increment = &increment;
        let clients = (0..CLIENTS).map(|tenant| scope.spawn(move || increment(tenant)));
        let clients: Vec<_> = clients.collect();
        let started = Instant::now();
        for kills in 0.. {
            let is_enough = kills >= 4 && caller.counts().retries > 0;
            let has_failed = clients.iter().any(thread::ScopedJoinHandle::is_finished);
            if is_enough || has_failed || started.elapsed() > TIMEOUT {
                break;
            }
            thread::sleep(outage);
            members.kill(kills % count);
            thread::sleep(outage);
            members.serve(kills % count, "");
        }
        stop.store(true, Ordering::Relaxed);
        clients.into_iter().map(|it| it.join().unwrap()).collect()
    });
    let counts = caller.counts();
    assert!(0 < counts.retries, "{protocol}: {counts:?}");
    assert!(sums.iter().all(|sums| sums.is_sorted()));
    let total = i64::try_from(sums.iter().map(Vec::len).sum::<usize>()).unwrap();
    let sums: BTreeSet<i64> = sums.into_iter().flatten().collect();
    assert!(sums.into_iter().eq(1..=total), "{protocol}: {counts:?}");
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

/// Runs all protocols at once, because they mostly wait.
#[test]
fn each_increment_takes_effect_once_while_members_restart() {
    let clusters = [("store", 3), ("database", 3), ("raft", 3), ("pbft", 4)];
    thread::scope(|scope| {
        for (protocol, count) in clusters {
            scope.spawn(move || increment_while_members_restart(protocol, count));
        }
    });
}

/// More clients than the database remembers per key. The outcome of each increment is known all the
/// same.
#[test]
fn many_clients_increment_one_key_of_the_database() {
    const CLIENTS: usize = 24;
    const INCREMENTS: usize = 8;
    let members = Members::start("database", 3, "");
    let increment = |client| {
        let mut remote = members.connect_patiently(usize::from(client == 0));
        let mut sums = Vec::new();
        let started = Instant::now();
        while sums.len() < INCREMENTS {
            match remote.ask(&["INCR", "n"]).unwrap() {
                Value::Number(sum) => sums.push(sum),
                // The member was too busy to start it.
                Value::Error(error) if error.starts_with("UNANSWERED") => {}
                other => panic!("{other:?}"),
            }
            assert!(started.elapsed() < 2 * TIMEOUT);
        }
        sums
    };
    let sums: BTreeSet<i64> = thread::scope(|scope| {
        let increment = &increment;
        let clients = (0..CLIENTS).map(|client| scope.spawn(move || increment(client)));
        let clients: Vec<_> = clients.collect();
        clients
            .into_iter()
            .flat_map(|it| it.join().unwrap())
            .collect()
    });
    let total = i64::try_from(CLIENTS * INCREMENTS).unwrap();
    assert!(sums.into_iter().eq(1..=total));
}

/// The request id is remembered per client. As after a lost reply, a second connection continues
/// the session and sends the command again.
#[test]
fn raft_executes_a_repeated_command_once() {
    let members = Members::start("raft", 1, "");
    let leader = members.leader();
    let [mut one, mut two] = [0, 1].map(|_| members.connect(leader));
    let session = ask(&mut one, "SESSION");
    assert_eq!(ask(&mut one, "INCR n"), "1");
    assert_eq!(ask(&mut two, &format!("SESSION {session}")), "OK");
    assert_eq!(ask(&mut two, "INCR n"), "1");
    assert_eq!(ask(&mut two, "INCR n"), "2");
    // Another command with a used id is refused.
    let session = ask(&mut two, "SESSION");
    assert_eq!(ask(&mut two, "INCR n"), "3");
    assert_eq!(ask(&mut one, &format!("SESSION {session}")), "OK");
    let refusal = ask(&mut one, "SET n 0");
    let expected = "REFUSED this session already used";
    assert!(refusal.starts_with(expected), "{refusal}");
    assert_eq!(ask(&mut one, "GET n"), "3");
}

/// The request id is remembered per key.
#[test]
fn the_store_executes_a_repeated_command_once() {
    let members = Members::start("store", 1, "");
    let leader = members.leader();
    let [mut one, mut two] = [0, 1].map(|_| members.connect(leader));
    let session = ask(&mut one, "SESSION KEY n");
    assert_eq!(ask(&mut one, "INCR n"), "1");
    assert_eq!(ask(&mut two, &format!("SESSION {session}")), "OK");
    assert_eq!(ask(&mut two, "INCR n"), "1");
    assert_eq!(ask(&mut two, "INCR n"), "2");
    // An old id has no effect on its key, and does not concern others.
    assert_eq!(ask(&mut one, &format!("SESSION {session}")), "OK");
    assert_eq!(ask(&mut one, "INCR other"), "1");
    let outcome = ask(&mut one, "SET n 0");
    assert!(outcome.starts_with("UNKNOWN "), "{outcome}");
    let session = ask(&mut two, "SESSION");
    assert_eq!(ask(&mut two, "INCR n"), "3");
    assert_eq!(ask(&mut one, &format!("SESSION {session}")), "OK");
    let refusal = ask(&mut one, "SET n 0");
    let expected = "REFUSED this session already used";
    assert!(refusal.starts_with(expected), "{refusal}");
    assert_eq!(ask(&mut one, "GET n"), "3");
}

/// The request id is remembered per key, at any member, until a plain write replaces the value.
#[test]
fn the_database_executes_a_repeated_command_once() {
    let members = Members::start("database", 3, "");
    let mut one = members.connect(0);
    let mut two = members.connect(1);
    let session = ask(&mut one, "SESSION KEY n");
    assert_eq!(ask(&mut one, "INCR n"), "1");
    assert_eq!(ask(&mut two, &format!("SESSION {session}")), "OK");
    assert_eq!(ask(&mut two, "INCR n"), "1");
    assert_eq!(ask(&mut two, "INCR n"), "2");
    for (command, reply) in [
        ("SET n 7", "OK"),
        ("DEL n", "1"),
        ("SET n 5 NX", "OK"),
        ("CAS n 5 6", "1"),
    ] {
        let mut one = members.connect(0);
        let session = ask(&mut one, "SESSION KEY n@ONE");
        assert_eq!(ask(&mut one, command), reply, "{command}");
        assert_eq!(ask(&mut two, &format!("SESSION {session}")), "OK");
        assert_eq!(ask(&mut two, command), reply, "{command}, repeated");
    }
    assert_eq!(ask(&mut one, "GET n"), "6");
    let refusal = ask(&mut one, "INCR n@ONE");
    assert!(
        refusal.starts_with("REFUSED a majority agrees on"),
        "{refusal}"
    );
    let mut one = members.connect(0);
    let session = ask(&mut one, "SESSION KEY n");
    assert_eq!(ask(&mut one, "INCR n"), "7");
    assert_eq!(members.ask(1, "SET n@ALL 40"), "OK");
    assert_eq!(ask(&mut two, &format!("SESSION {session}")), "OK");
    let outcome = ask(&mut two, "INCR n");
    assert!(outcome.starts_with("UNKNOWN "), "{outcome}");
    assert_eq!(ask(&mut two, "INCR n"), "41");
}

/// The replicas record a read that they have to order. If its id came from the token, the same read
/// would get the old reply after the token is resumed, and the write would count as overtaken.
#[test]
fn reads_of_pbft_take_no_ids_from_a_session_token() {
    type Replica = Pbft<KeyRing>;
    let members = Members::start("pbft", 4, "");
    let replica = Replica::machine(&members.cluster, NodeId(0));
    let state = boot(&replica, <Replica as Machine>::Durable::default()).state;
    let mut session = Replica::session(7);
    replica.assign_request_id(&mut session, &state, None);
    let token = postcard::to_stdvec(&session).unwrap();
    let read_and_write = |call_id| {
        let mut resumed = postcard::from_bytes(&token).unwrap();
        let key = String::from("key");
        let commands = [Command::Get { key: key.clone() }, Command::Delete { key }];
        commands.map(|command| {
            let call = replica.call(call_id, &mut resumed, &state, command);
            call.unwrap().request_id
        })
    };
    let [first_read, write] = read_and_write(100);
    let [second_read, repeated_write] = read_and_write(200);
    assert_eq!(write, repeated_write);
    assert_ne!(first_read, second_read);
    assert_ne!(first_read.client, write.client);
}
