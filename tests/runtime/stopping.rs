//! A member that is asked to stop, and the guide's restart of one member after the other.

use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;
use std::time::Duration;

use quorate_protocols::clients::service::Tenant;
use quorate_server::caller::{Caller, Policy};
use quorate_server::member::Value;
use quorate_server::ports::redis::remote::display;

use crate::SetOnDrop;
use crate::members::{AGREED, LONG_DEADLINE, Members, ask, eventually};
use crate::operations::{acquainted, get, put};

#[test]
fn a_leader_of_raft_hands_over_before_it_stops() {
    // With these timeouts, a busy machine causes no election.
    let members = &mut acquainted("raft --timeout=election_ms=1500", 3);
    put(members, "colour green");
    let leader = members.leader();
    eventually("a spare", || members.info(leader, "may_stop") == "yes");
    members.signal(leader, "TERM");
    members.await_stop(leader);
    let log = members.log(leader);
    let mut survivors = members.running().into_iter();
    let successor = survivors.find(|id| members.info(*id, "role") == "leader");
    let line = format!("event=handed_over leader=n{} ", successor.expect(&log));
    assert!(log.contains(&line), "{log}");
    assert!(
        members
            .running()
            .iter()
            .all(|id| members.info(*id, "may_stop") == "no")
    );
}

/// Sends a write to a member that is cut off, and SIGTERM once that write is in progress. Calls
/// `then` when the member has closed its port and an idle connection. Returns the reply to the
/// write, if any.
fn stop_during_a_write(
    members: &mut Members,
    id: usize,
    then: impl FnOnce(&mut Members),
) -> Option<String> {
    // The others cut the links, because the member itself will take no command to heal them.
    for other in members.running().into_iter().filter(|it| *it != id) {
        members.ask(other, &format!("CHAOS CUT {id}"));
    }
    let mut client = members.connect_patiently(id);
    let write = thread::spawn(move || client.ask(&["SET", "colour", "green"]));
    let pending = match members.cluster.protocol.name {
        "raft" => "stored_pending_calls",
        "pbft" => "stored_calls",
        _ => "stored_pending_operations",
    };
    eventually("the write", || members.info(id, pending) != "0");
    let mut idle = members.connect(id);
    members.signal(id, "TERM");
    eventually("the end of the connection", || idle.ask(&["PING"]).is_err());
    eventually("the closing of the port", || {
        TcpStream::connect(members.addresses()[id]).is_err()
    });
    then(members);
    let reply = write.join().unwrap().ok();
    reply.map(|it| display(&it))
}

#[test]
fn a_stopping_member_answers_the_commands_in_progress() {
    for (protocol, count) in [("raft", 3), ("pbft", 4), ("register", 3)] {
        let options = format!("{protocol} --chaos {LONG_DEADLINE}");
        let mut members = acquainted(&options, count);
        put(&members, "shape round");
        let id = (members.leader() + 1) % count;
        let heal = |members: &mut Members| {
            for other in (0..count).filter(|it| *it != id) {
                members.ask(other, "CHAOS HEAL");
            }
        };
        let reply = stop_during_a_write(&mut members, id, heal);
        assert_eq!(reply.as_deref(), Some("OK"), "{protocol}");
        members.await_stop(id);
        assert_eq!(get(&members, "colour"), "green");
    }
}

#[test]
fn a_member_without_a_quorum_stops_too_and_a_second_signal_does_not_wait() {
    let mut members = acquainted("register --chaos", 3);
    let reply = stop_during_a_write(&mut members, 0, |_| {}).unwrap();
    assert!(reply.starts_with("UN"), "{reply}");
    members.await_stop(0);

    let reply = stop_during_a_write(&mut members, 1, |members| members.signal(1, "TERM"));
    assert_eq!(reply, None);
    assert_eq!(members.await_exit(1).unwrap().code(), Some(128 + 15));
}

#[test]
fn a_rolling_restart_under_load_and_with_delays_fails_no_command() {
    const PATIENCE: Duration = Duration::from_secs(30);
    for (protocol, count) in [("raft", 3), ("pbft", 4), (AGREED, 3)] {
        let mut members = acquainted(&format!("{protocol} --chaos"), count);
        let delay = |members: &Members, id| ask(&mut members.connect(id), "CHAOS DELAY 10");
        (0..count).for_each(|id| drop(delay(&members, id)));
        let policy = Policy::of(members.cluster.protocol, PATIENCE);
        let caller = Caller::start(&members.cluster, policy).unwrap();
        let is_over = AtomicBool::new(false);
        let sums = [(); 3].map(|()| AtomicI64::new(0));
        thread::scope(|scope| {
            let _over = SetOnDrop(&is_over);
            for (key, sum) in ["a", "b", "c"].into_iter().zip(&sums) {
                let mut client = caller.client(Tenant(0)).unwrap();
                let is_over = &is_over;
                scope.spawn(move || {
                    while !is_over.load(Ordering::Relaxed) {
                        let reply = client.call(&["INCR", key], PATIENCE).expect(protocol);
                        let expected = sum.fetch_add(1, Ordering::Relaxed) + 1;
                        assert_eq!(reply, Value::Number(expected));
                    }
                });
            }
            for id in 0..count {
                let before = sums[0].load(Ordering::Relaxed);
                eventually("writes", || sums[0].load(Ordering::Relaxed) > before);
                eventually("a spare", || members.info(id, "may_stop") == "yes");
                members.signal(id, "TERM");
                members.await_stop(id);
                members.serve(id, "");
                delay(&members, id);
                eventually("its return", || members.info(id, "ready") == "yes");
            }
        });
    }
}

/// A client that finds its connection closed connects elsewhere. It must never be told `BUSY`.
#[test]
fn a_stopping_member_refuses_no_command() {
    for protocol in ["raft", "gossip", AGREED] {
        let mut members = acquainted(&format!("{protocol} {LONG_DEADLINE}"), 3);
        let id = members.leader();
        let writes = AtomicI64::new(0);
        let clients: Vec<_> = (0..8).map(|_| members.connect_patiently(id)).collect();
        thread::scope(|scope| {
            for (number, mut client) in clients.into_iter().enumerate() {
                let writes = &writes;
                scope.spawn(move || {
                    while let Ok(reply) = client.ask(&["SET", &format!("key{number}"), "a"]) {
                        assert_eq!(display(&reply), "OK", "{protocol}");
                        writes.fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
            eventually("some writes", || 50 < writes.load(Ordering::Relaxed));
            members.signal(id, "TERM");
        });
        members.await_stop(id);
    }
}
