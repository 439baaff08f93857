//! The request table: pending calls, and the sessions of connections.

use std::sync::mpsc::sync_channel;
use std::time::Duration;

use quorate_machine::{NodeId, boot};
use quorate_protocols::storage::causal::Causal;
use quorate_protocols::storage::rebalance::{self, Rebalance};
use quorate_protocols::storage::register::{self, Register};
use quorate_server::clock::with_clock_at;
use quorate_server::member::requests::{CALL_TIMEOUT, Reply, RequestTable, WAITING_MAX};
use quorate_server::served::{Answer, Command, FromSettings as _};

use crate::members::{Members, ask};

#[test]
fn pending_calls_are_limited_in_number_and_time() {
    let cluster = Members::prepare("register", 1, "").cluster.clone();
    let machine = Register::machine(&cluster, NodeId(0));
    let state = boot(&machine, register::Durable::default()).state;
    let mut requests: RequestTable<Register> = RequestTable::new(1);
    let mut get = |now| {
        let (sender, receiver) = sync_channel(1);
        let key = "key".to_owned();
        let read = (None, Command::Get { key });
        let call = requests.begin((&machine, &state), now, 1, read, sender);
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
    let members = Members::start("causal", 1, "");
    let mut client = members.connect(0);
    ask(&mut client, "SET colour green");
    let token = ask(&mut client, "SESSION");
    // The port adds the cluster's checksum.
    let (token, _) = token.split_once('.').unwrap();

    let machine = &Causal::machine(&members.cluster, NodeId(0));
    let mut requests = RequestTable::new(1);
    let empty = requests.session_token(machine, 1).unwrap();
    assert_ne!(token, empty);
    assert!(requests.resume(machine, 1, token).is_ok());
    for wrong in ["", "0", "zz", &format!("{token}00"), "+1"] {
        assert!(requests.resume(machine, 1, wrong).is_err(), "{wrong}");
    }
    assert_eq!(requests.session_token(machine, 1).unwrap(), token);
    assert_eq!(requests.session_token(machine, 2).unwrap(), empty);
    requests.disconnect(1);
    assert_eq!(requests.session_token(machine, 1).unwrap(), empty);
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
            let write = (None, Command::Delete { key: "key".into() });
            requests.watch_clock(now);
            let call = is_taken
                .map(|_| requests.begin((&machine, &state), now, 1, write, sync_channel(1).0));
            assert_eq!(call.map(|call| call.is_some()), is_taken, "at {seconds} s");
        });
    }
}
