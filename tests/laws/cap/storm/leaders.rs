//! The cost of a call under a stable leader, and its fate when the leader changes.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quorate_machine::NodeId;
use quorate_protocols::storage::cap::{Call, Message, Setting, Timeouts};
use quorate_protocols::values::kv::{Operation, Reply, RequestId};

use super::{Cluster, PATIENCE, put};

fn milliseconds(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A cluster of three in which node 0 has written the key `x`, and so leads if anyone does.
fn led_by_node_0(setting: Setting) -> Cluster {
    let mut cluster = Cluster::new(3, setting, 0);
    cluster.submit(NodeId(0), put("x"), false);
    cluster.run_for(PATIENCE);
    cluster
}

#[test]
fn calls_in_a_healthy_cluster_take_the_documented_round_trips() {
    let without_records = Setting::Leader {
        claims_max: 8,
        clients_max: 0,
    };
    let get = || Operation::Get { key: "x".into() };
    let leader = NodeId(0);
    let follower = NodeId(1);
    for (setting, node, operation, round_trips) in [
        (Setting::CP, leader, get(), 1),
        (Setting::CP, leader, put("x"), 2),
        (Setting::CP, follower, get(), 2),
        (Setting::CP, follower, put("x"), 5),
        (without_records, leader, put("x"), 1),
    ] {
        let mut cluster = led_by_node_0(setting);
        cluster.simulation.speed.round_trip = milliseconds(10);
        cluster.simulation.speed.flush = Duration::ZERO;
        cluster.submit(node, operation, false);
        cluster.run_for(milliseconds(10 * round_trips + 1));
        assert!(cluster.waiting.is_empty() && cluster.failures == 0);
    }
}

/// Node 2 has missed an election, and passes its call to the former leader.
#[test]
fn a_call_at_a_stale_follower_reaches_the_new_leader_at_once_and_does_not_depose_it() {
    let mut cluster = led_by_node_0(Setting::CP);
    cluster.get(NodeId(2), "x");
    cluster.run_for(PATIENCE);
    cluster.simulation.isolate(NodeId(2));
    cluster.lose(|it| matches!(it, Message::Pass { .. }));
    cluster.get(NodeId(1), "x");
    cluster.run_for(PATIENCE);
    let former_leader = &cluster.simulation.members[&NodeId(0)].state.volatile;
    assert!(former_leader.taken.is_empty(), "its replies are freed");

    cluster.simulation.heal();
    cluster.simulation.interceptor = None;
    cluster.get(NodeId(2), "x");
    let within_first_retry = Timeouts::DEFAULT.retry_ms - 1;
    cluster.run_for(milliseconds(within_first_retry.into()));
    assert!(cluster.waiting.is_empty() && cluster.failures == 0);
    assert_eq!(cluster.epochs.len(), 2);
}

/// Node 1 takes over while the leader's command is on the leader's disk alone.
#[test]
fn a_command_with_a_request_id_is_answered_although_its_leader_is_deposed_while_storing_it() {
    let mut cluster = led_by_node_0(Setting::CP);
    cluster.lose(|it| matches!(it, Message::Pass { .. } | Message::Store { .. }));
    cluster.get(NodeId(1), "x");
    cluster.run_for(milliseconds(700));
    cluster.calls += 1;
    let call_id = cluster.calls;
    let command = Call::Command {
        call_id,
        request_id: RequestId::new(call_id, 1),
        operation: put("y"),
    };
    cluster.ledger.called(call_id, put("y"));
    cluster.send(NodeId(0), call_id, command, false);
    cluster.run_for(milliseconds(600));
    assert_eq!((cluster.epochs.len(), cluster.waiting.len()), (2, 2));
    cluster.simulation.interceptor = None;
    cluster.run_for(PATIENCE);
    assert!(cluster.waiting.is_empty() && cluster.failures == 0);
}

/// Node 1 passes a put on to the leader, which takes two requests: a get, and then the write. The
/// reply to one of them arrives only after node 2 has taken over and died. The client must still
/// learn the outcome of its put.
#[test]
fn a_passed_write_succeeds_although_a_reply_arrives_after_a_change_of_leader() {
    for late_reply in [Reply::Value(None), Reply::Done] {
        let mut cluster = led_by_node_0(Setting::CP);
        let withheld = Rc::new(RefCell::new(Vec::new()));
        let recorder = Rc::clone(&withheld);
        cluster.simulation.interceptor = Some(Box::new(move |from, _, message| {
            if matches!(&message, Message::Return { reply, .. } if *reply == late_reply) {
                recorder.borrow_mut().push(message);
                return vec![];
            }
            let is_lost = from == NodeId(2) && matches!(message, Message::Pass { .. });
            if is_lost { vec![] } else { vec![message] }
        }));
        cluster.get(NodeId(2), "x");
        cluster.run_for(milliseconds(900));
        cluster.submit(NodeId(1), put("y"), false);
        let put_id = cluster.calls;
        while cluster.epochs.len() < 2 {
            assert!(cluster.simulation.now < 2 * PATIENCE, "node 2 takes over");
            cluster.run_for(milliseconds(1));
        }
        cluster.simulation.crash(NodeId(2));
        cluster.simulation.interceptor = None;
        let reply = withheld.take().pop().expect("the leader has replied");
        cluster.simulation.inject(NodeId(0), NodeId(1), reply);
        cluster.run_for(PATIENCE);
        assert!(!cluster.waiting.contains_key(&put_id) && cluster.failures == 0);
    }
}
