//! The calls of a `Simulation` that wait for their answers, as a user of the library makes them.

use quorate_protocols::consensus::raft::server::{Request, Server};
use quorate_protocols::consensus::raft::{Operation, Reply, RequestId};
use quorate_protocols::membership::detector::{Call, Detector, Event};
use quorate_simulation::{Answer, CALL_TIMEOUT, NodeId, Simulation, ms};

#[test]
fn a_node_that_is_down_or_absent_gives_no_answer_and_no_event_is_lost_meanwhile() {
    let mut cluster = Simulation::of(2, Detector::new);
    let peer = NodeId(1);
    cluster.crash(peer);
    for node in [peer, NodeId(70)] {
        let answer = cluster.call_with(node, |call_id| Call::Suspects { call_id });
        assert_eq!(answer, None);
    }
    assert_eq!(cluster.now, 2 * CALL_TIMEOUT);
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
        let request = Request::Command(RequestId::new(7, serial), operation);
        // The first attempt may reach a leader that has just been cut off.
        if serial % 20 == 0 {
            cluster.isolate(NodeId(serial % 3));
        }
        let reply = loop {
            match cluster.call(NodeId(serial % 3), request.clone()) {
                Answer::Reply(reply) => break reply,
                Answer::Refused | Answer::Unknown => failed_attempts += 1,
            }
            cluster.faults.cuts.clear();
        };
        assert_eq!(reply, Reply::Value(Some(serial.to_string())));
    }
    assert!(failed_attempts >= 10);
}
