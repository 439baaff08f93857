//! The request table: pending calls, and the sessions of connections.

use std::sync::mpsc::sync_channel;
use std::time::Duration;

use quorate_machine::{NodeId, boot};
use quorate_protocols::consensus::raft::{self, server::Server};
use quorate_protocols::storage::rebalance::{self, Rebalance};
use quorate_protocols::storage::register::{self, Register};
use quorate_server::clock::with_clock_at;
use quorate_server::member::requests::{CALL_TIMEOUT, Reply, RequestTable, WAITING_MAX};
use quorate_server::served::{Answer, Command, FromSettings as _};

use crate::members::Members;

#[test]
fn pending_calls_are_limited_in_number_and_time() {
    let cluster = Members::prepare("register", 1, "").cluster.clone();
    let machine = Register::machine(&cluster, NodeId(0));
    let state = boot(&machine, register::Durable::default()).state;
    let mut requests: RequestTable<Register> = RequestTable::new(1);
    let mut get = |now| {
        let (sender, receiver) = sync_channel(1);
        let key = "key".to_owned();
        let call = requests.begin((&machine, &state), now, 1, Command::Get { key }, sender);
        (call.is_some(), receiver.try_recv().ok())
    };
    for _ in 0..WAITING_MAX {
        assert_eq!(get(Duration::ZERO), (true, None));
    }
    let busy = Reply::Answer(Answer::Busy);
    assert_eq!(get(Duration::ZERO), (false, Some(busy)));
    assert_eq!(get(CALL_TIMEOUT), (true, None), "the others timed out");
}

#[test]
fn each_connection_has_a_session_until_it_closes() {
    let cluster = Members::prepare("raft", 1, "").cluster.clone();
    let machine = Server::machine(&cluster, NodeId(0));
    let state = boot(&machine, raft::Durable::default()).state;
    let node = (&machine, &state);
    let mut requests: RequestTable<Server> = RequestTable::new(1);
    let one = requests.session_token(1, node, None);
    let two = requests.session_token(2, node, None);
    assert_ne!(one, two);
    let command = Command::Delete { key: "key".into() };
    let call = requests.begin(node, Duration::ZERO, 1, command, sync_channel(1).0);
    assert!(call.is_some());
    let next = requests.session_token(1, node, None);
    assert_ne!(next, one, "a command used the request id");
    requests.disconnect(1);
    assert_eq!(requests.session_token(1, node, None), one);
    assert!(requests.resume(1, &two).is_ok());
    for wrong in ["", "0", "zz", &two.replacen('-', "00-", 1), "+1"] {
        assert!(requests.resume(1, wrong).is_err(), "{wrong}");
    }
    assert_eq!(requests.session_token(1, node, None), two);
}

#[test]
fn a_step_of_the_clock_is_believed_after_a_minute_in_either_direction() {
    let machine = Rebalance::machine(&Members::prepare("database", 1, "").cluster, NodeId(0));
    let state = boot(&machine, rebalance::Durable::default()).state;
    let mut requests = with_clock_at(0, 0, || RequestTable::new(1));
    // The uptime in seconds, the clock's error in hours, and whether a write is taken, if there is
    // one.
    for (seconds, hours, is_taken) in [
        (1, 2, None),
        (61, 2, Some(true)),
        (62, 0, Some(true)),
        (63, 2, Some(true)),
        (64, 0, None),
        (124, 0, None),
        (125, 1, Some(false)),
        (184, 5, Some(false)),
        (186, 5, Some(false)),
        (244, 5, Some(true)),
    ] {
        with_clock_at(seconds * 1000, hours * 3_600_000, || {
            let now = Duration::from_secs(seconds);
            let write = Command::Delete { key: "key".into() };
            requests.watch_clock(now);
            let call = is_taken
                .map(|_| requests.begin((&machine, &state), now, 1, write, sync_channel(1).0));
            assert_eq!(call.map(|call| call.is_some()), is_taken, "at {seconds} s");
        });
    }
}
