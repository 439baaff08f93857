//! The methods of a `Simulation` that make client requests and wait for their answers, as a user of
//! the library calls them.

use quorate_machine::protocol::Calls;
use quorate_papers::strong_store::{self, Store};
use quorate_protocols::consensus::raft::server::{self, Server};
use quorate_protocols::consensus::raft::{Operation, Reply, RequestId};
use quorate_protocols::membership::failure_detector::{Call, Detector, Event};
use quorate_protocols::storage::database::{Database, Placement};
use quorate_simulation::{Answer, CALL_TIMEOUT, NodeId, Simulation, ms};

#[test]
fn a_node_that_is_down_gives_no_answer_and_no_event_is_lost_meanwhile() {
    let mut cluster = Simulation::of(2, Detector::new);
    let peer = NodeId(1);
    cluster.crash(peer);
    let answer = cluster.call_with(peer, |call_id| Call::Suspects { call_id });
    assert_eq!((answer, cluster.now), (None, CALL_TIMEOUT));
    let suspicion = (NodeId(0), Event::Suspected { peer });
    assert_eq!(cluster.run_for(ms(1)), [suspicion]);
    assert_eq!(cluster.run_for(ms(1)), []);
}

#[test]
fn a_request_that_is_repeated_until_it_has_a_reply_takes_effect_once() {
    let mut cluster = Simulation::of(3, Server::new);
    cluster.faults.lost_percent = 30;
    let mut failed_attempts = 0;
    for serial in 1..=200 {
        let operation = Operation::Increment {
            key: "x".into(),
            by: 1,
        };
        let call = |call_id| server::Call::Command {
            call_id,
            request_id: RequestId::new(7, serial),
            operation: operation.clone(),
        };
        // The first attempt may reach a leader that has just been cut off.
        if serial % 20 == 0 {
            cluster.isolate(NodeId(serial % 3));
        }
        let reply = loop {
            let event = cluster.call_with(NodeId(serial % 3), call);
            match event.map_or(Answer::Unknown, Server::answer) {
                Answer::Reply(reply) => break reply,
                Answer::Refused | Answer::Unknown => failed_attempts += 1,
            }
            cluster.faults.partitions.clear();
        };
        assert_eq!(reply, Reply::Value(Some(serial.to_string())));
    }
    assert!(failed_attempts >= 10);
}

#[test]
fn time_passes_in_a_loop_of_refused_calls() {
    let mut cluster = Simulation::of_protocol(3, Store);
    let get = strong_store::Call::Get("x".into());
    let mut attempts = (0..10_000).map(|index| cluster.call(NodeId(index % 3), get.clone()));
    assert!(attempts.any(|answer| answer == Answer::Reply(None)));
}

#[test]
#[should_panic = "this simulation has no node n3"]
fn a_fault_at_a_node_that_does_not_exist_is_refused() {
    Simulation::of(3, Detector::new).crash(NodeId(3));
}

#[test]
#[should_panic = "time stands still"]
fn a_timer_without_a_delay_does_not_hang_the_simulation() {
    let mut cluster = Simulation::of(2, |me, members| {
        let mut node = Database::new(me, Placement::Full(members));
        node.timeouts.collect_ms = 0;
        node.timeouts.compare_ms = 0;
        node
    });
    cluster.run_for(ms(10));
}
