//! Clean stops of real protocols, as a user of the library makes them.

use std::thread;
use std::time::Instant;

use quorate_machine::Machine;
use quorate_protocols::consensus::raft::server::{Request, Server};
use quorate_protocols::consensus::vsr::Vsr;
use quorate_protocols::values::kv::{Operation, Reply};
use quorate_udp::{CallError, Deployment, Handle, Pending, Udp};
use tempfile::TempDir;

use crate::clusters::{bootstrap_all, start_all};
use crate::{PATIENCE, cluster, ms};

fn await_obstacle<M: Machine>(node: &Handle<M>, words: &str) {
    let deadline = Instant::now() + PATIENCE;
    while !node
        .obstacle()
        .wait()
        .unwrap()
        .is_some_and(|text| text.contains(words))
    {
        assert!(Instant::now() < deadline, "no obstacle says: {words}");
        thread::sleep(ms(20));
    }
}

#[test]
fn vsr_fills_a_datagram_with_exactly_the_acknowledged_requests_and_keeps_them() {
    let folder = TempDir::new().unwrap();
    let options = cluster(3, folder.path());
    let vsr = Deployment::protocol("vsr", &Vsr::default());
    let mut nodes = bootstrap_all(&vsr, &options);
    let (key, value) = ("k".into(), "v".repeat(65_000));
    let too_long = nodes[1].call(Operation::Put { key, value });
    assert_eq!(too_long.wait(), Err(CallError::Refused));

    let increment = || Operation::Increment {
        key: "n".into(),
        by: 1,
    };
    let mut outcomes: Vec<Result<Reply, _>> = Vec::new();
    for _ in 0..50 {
        let calls = nodes.iter().cycle().take(30);
        let calls: Vec<_> = calls.map(|node| node.call(increment())).collect();
        outcomes.extend(calls.into_iter().map(Pending::wait));
    }
    let accepted = outcomes.iter().flatten().count();
    assert!((1000..1500).contains(&accepted), "{accepted}");
    let mut errors = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
    assert!(errors.all(|error| *error == CallError::Refused));

    nodes.clear();
    nodes = start_all(&vsr, &options);
    // A panic on its thread ends the primary as a crash does.
    let crash = nodes[0].inspect(|_, _| panic!("a crash")).wait();
    assert_eq!(crash, Err::<(), _>(CallError::Unknown));
    nodes[0].join().unwrap_err();
    nodes[0] = vsr.start(&options[0], Udp::bind).unwrap();
    for node in &nodes {
        await_obstacle(node, "the log is full");
        let sum = node.inspect(|state, _| state.volatile.store.get("n").cloned());
        assert_eq!(sum.wait(), Ok(Some(accepted.to_string())));
    }
}

/// Each answer renews the second for which a stop waits, so only a stalled machine loses one.
#[test]
fn a_replica_of_vsr_that_is_shut_down_first_answers_what_it_has_taken() {
    let folder = TempDir::new().unwrap();
    let options = cluster(3, folder.path());
    let vsr = Deployment::protocol("vsr", &Vsr::default());
    let mut nodes = bootstrap_all(&vsr, &options);
    let get = || Operation::Get { key: "k".into() };
    let is_all_answered = |id: usize| {
        nodes[id].call(get()).wait().unwrap();
        let calls: Vec<_> = (0..50).map(|_| nodes[id].call(get())).collect();
        nodes[id].shutdown().unwrap();
        assert_eq!(nodes[id].call(get()).wait(), Err(CallError::Stopped));
        nodes[id] = vsr.start(&options[id], Udp::bind).unwrap();
        calls.into_iter().all(|call| call.wait().is_ok())
    };
    assert!((0..3).any(is_all_answered));
}

#[test]
fn a_member_of_raft_that_is_shut_down_takes_no_new_request_and_misreports_none() {
    let folder = TempDir::new().unwrap();
    let options = cluster(3, folder.path());
    let raft = Deployment::machine("raft", Server::new);
    let mut nodes = bootstrap_all(&raft, &options);
    let mut replies = 0;
    // One of the rounds stops the leader.
    for id in 0..3 {
        assert_eq!(
            nodes[id].call(Request::put("k", "v")).wait(),
            Ok(Reply::Done)
        );
        let keys = (0..20).map(|number| format!("{id}/{number}"));
        let puts = keys.map(|key| (nodes[id].call(Request::put(&key, "v")), key));
        let puts: Vec<_> = puts.collect();
        nodes[id].shutdown().unwrap();
        let late = nodes[id].call(Request::put("k", "late"));
        assert_eq!(late.wait(), Err(CallError::Stopped));
        for (put, key) in puts {
            // A busy machine may need more than the second that a stop waits.
            let outcome = put.wait();
            if outcome != Err(CallError::Unknown) {
                assert_eq!(outcome, Ok(Reply::Done));
                let read = nodes[(id + 1) % 3].call(Request::get(key)).wait();
                assert_eq!(read, Ok(Reply::Value(Some("v".into()))));
                replies += 1;
            }
        }
        nodes[id] = raft.start(&options[id], Udp::bind).unwrap();
    }
    assert!(replies > 0, "no stop has waited for a reply");
}
