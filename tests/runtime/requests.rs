//! The request table: pending calls, and the sessions of connections.

use std::sync::mpsc::sync_channel;
use std::time::Duration;

use quorate_machine::{NodeId, boot};
use quorate_protocols::storage::causal::Causal;
use quorate_protocols::storage::register::{self, Register};
use quorate_server::member::requests::{CALL_TIMEOUT, Order, Reply, RequestTable, WAITING_MAX};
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
        let read = Order::new(1, Command::Get { key }, sender);
        let call = requests.begin(&machine, &state, now, read);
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
