//! Clusters of four members on loopback.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use quorate_machine::NodeId;
use quorate_protocols::consensus::pbft::{Call, Durable, Event, Pbft, Sequence, Sizes};
use quorate_protocols::values::kv::{Operation, Reply, RequestId};
use quorate_runtime::journal::Journal;
use quorate_runtime::net::Transport;
use quorate_server::member::Value;
use quorate_server::served::FromSettings as _;
use quorate_server::served::pbft::KeyRing;
use quorate_server::served::pbft::watermarks;
use quorate_server::settings::keys::{SecretKey, read_key};
use quorate_server_simulation::recordings::{Protocols, check_history, replay};

use super::Machine;
use super::byzantine::ByzantineReplica;
use crate::SetOnDrop;
use crate::blocking::BlockingNode;
use crate::members::{LONG_DEADLINE, Members, eventually};

const CLIENTS: usize = 4;
const REQUESTS: usize = 500;

fn key_file(members: &Members, id: usize) -> PathBuf {
    members.settings[id].with_extension("key")
}

fn secret(members: &Members, id: usize) -> SecretKey {
    read_key(&key_file(members, id)).unwrap()
}

/// Increments a counter at members 1 to 3 in turn, and returns the sums.
fn increment(members: &Members, client: usize) -> Vec<i64> {
    let mut remotes = [1, 2, 3].map(|id| members.connect_patiently(id));
    let mut increment = |request: usize| {
        let reply = remotes[(client + request) % 3].ask(&["INCR", "n"]).unwrap();
        let Value::Number(sum) = reply else {
            panic!("{reply:?}");
        };
        sum
    };
    (0..REQUESTS).map(&mut increment).collect()
}

#[test]
fn two_thousand_requests_execute_in_one_order_despite_a_byzantine_primary() {
    let mut members = Members::prepare("pbft", 4, LONG_DEADLINE).recorded();
    let byzantine = ByzantineReplica::start(&members.cluster, NodeId(0), secret(&members, 0));
    let byzantine = byzantine.unwrap();
    for id in 1..4 {
        members.serve(id, "");
    }
    let sums: Vec<Vec<i64>> = thread::scope(|scope| {
        let members = &members;
        let start = |client| scope.spawn(move || increment(members, client));
        let clients: Vec<_> = (0..CLIENTS).map(start).collect();
        clients.into_iter().map(|it| it.join().unwrap()).collect()
    });
    // Each increment took effect once.
    assert!(sums.iter().all(|sums| sums.is_sorted()));
    let sums: BTreeSet<i64> = sums.into_iter().flatten().collect();
    let total = i64::try_from(CLIENTS * REQUESTS).unwrap();
    assert!(sums.into_iter().eq(1..=total));
    let faults = byzantine.counters().summary();
    let equivocations = byzantine.counters().orders.load(Ordering::Relaxed);
    assert!(0 < equivocations, "{faults}");
    for id in 1..4 {
        assert_ne!(members.info(id, "view"), "0", "the primary was replaced");
        assert_ne!(members.info(id, "signatures_refused"), "0", "{faults}");
    }
    // Replicas that are behind catch up.
    eventually("one state", || {
        let state = |id| ["executed", "stable", "stable_digest"].map(|it| members.info(id, it));
        state(1) == state(2) && state(2) == state(3)
    });
    for id in 1..4 {
        assert_eq!(members.ask(id, "GET n"), total.to_string());
    }
    drop(byzantine);
    for id in 1..4 {
        members.signal(id, "TERM");
        let last = members.await_stop(id);
        assert!(last.contains(" stopped as requested: "), "{last}");
        assert!(!last.contains("too long to send"), "{last}");
    }
    let recordings = members.stop_recording();
    let verdict = check_history(&recordings, 0, &Protocols::built_in()).unwrap();
    let one_order = "all members executed the same commands";
    assert!(verdict.contains(one_order), "{verdict}");
    let count = total + 3; // With a read at each member.
    let answered = format!("{count} operations of clients, of which {count} were answered, are");
    assert!(verdict.contains(&answered), "{verdict}");
    // A replay needs the member's own key.
    let key = key_file(&members, 1);
    fs::remove_file(&key).unwrap();
    let error = replay(&recordings[0], &Protocols::built_in())
        .unwrap_err()
        .to_string();
    assert!(error.contains("cannot read the key"), "{error}");
    fs::copy(key_file(&members, 2), &key).unwrap();
    let error = replay(&recordings[0], &Protocols::built_in())
        .unwrap_err()
        .to_string();
    assert!(error.contains("is not that of n1"), "{error}");
}

/// The results of a replica that runs in a thread.
struct Ran {
    executed: Vec<Sequence>,
    unsendable: u64,
}

/// Runs a replica in this thread until `stop` is set. Keeps `values` equal to the number of values
/// that the replica stores.
fn run(
    members: &Members,
    id: usize,
    calls: &Receiver<(Call, Sender<Reply>)>,
    stop: &AtomicBool,
    values: &AtomicU64,
) -> Ran {
    let cluster = &members.cluster;
    let node = NodeId(id as u64);
    let secret = secret(members, id);
    let socket = UdpSocket::bind(cluster.members[&node]).unwrap();
    let identity = Machine::identity(cluster, node);
    let transport = Transport::new(socket, &identity, cluster.members.clone());
    let transport = transport
        .unwrap()
        .with_keys(secret.clone(), cluster.public_keys.clone());
    let machine = Pbft {
        // A small state takes many of these messages.
        transfer_bytes: 32 << 10,
        keys: KeyRing::new(cluster.id, node, secret, cluster.public_keys.clone()),
        ..Machine::machine(cluster, node)
    };
    let journal = members.directory.path().join(node.to_string());
    let journal = Journal::create(&journal, &identity).unwrap();
    let durable = Durable::default();
    let booted = BlockingNode::boot(machine, node, durable, journal, transport, node.0);
    let (mut node, _) = booted.unwrap();
    let mut pending: BTreeMap<u64, Sender<Reply>> = BTreeMap::new();
    let mut executed = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let new: Vec<_> = calls.try_iter().collect();
        pending.extend(
            new.iter()
                .map(|(call, reply)| (call.call_id, reply.clone())),
        );
        let calls = new.into_iter().map(|(call, _)| call);
        for event in node.run_batch(calls, Duration::from_millis(1)).unwrap() {
            match event {
                Event::Executed { sequence, .. } => executed.push(sequence),
                Event::Replied { call_id, reply } => {
                    let _ = pending.remove(&call_id).unwrap().send(reply);
                }
                Event::Refused { refusal, .. } => panic!("{refusal:?}"),
                Event::Prepared { .. }
                | Event::Stabilised { .. }
                | Event::Transferred { .. }
                | Event::Entered { .. } => {}
            }
        }
        let service = &node.state().durable.service;
        values.store(service.values.count(), Ordering::Relaxed);
    }
    Ran {
        executed,
        unsendable: node.counters().messages_unsendable,
    }
}

#[test]
fn a_replica_that_was_down_receives_a_state_of_many_pages() {
    let members = Members::prepare("pbft", 4, "");
    let stop = AtomicBool::new(false);
    let values: [AtomicU64; 4] = Default::default();
    let interval = watermarks(&Sizes::of(4)).interval;
    let large = 2 * interval + 5;
    thread::scope(|scope| {
        let members = &members;
        let stop = &stop;
        let stopper = SetOnDrop(stop);
        let start = |id: usize| {
            let values = &values[id];
            let (sender, calls) = channel();
            (
                sender,
                scope.spawn(move || run(members, id, &calls, stop, values)),
            )
        };
        // Three replicas are a quorum.
        let replicas: Vec<_> = (0..3).map(start).collect();
        let (sender, replies) = channel();
        let call = |serial, operation| {
            let call = Call {
                call_id: serial,
                request_id: RequestId::new(1, serial),
                operation,
            };
            replicas[1].0.send((call, sender.clone())).unwrap();
            replies.recv_timeout(Duration::from_secs(60)).unwrap()
        };
        for serial in 1..=large {
            let operation = Operation::Put {
                key: format!("key {serial}"),
                value: "v".repeat(3_900),
            };
            assert_eq!(call(serial, operation), Reply::Done);
        }
        // Messages wait four seconds for a session, and the replica could catch up from those.
        thread::sleep(Duration::from_millis(4500));
        let (_calls, late) = start(3);
        // It learns that it is behind from the next checkpoint.
        for serial in large + 1..=large + interval + 1 {
            let key = "n".into();
            call(serial, Operation::Increment { key, by: 1 });
        }
        eventually("the transfer", || {
            large <= values[3].load(Ordering::Relaxed)
        });
        drop(stopper);
        let late = late.join().unwrap();
        for (_, replica) in replicas {
            assert_eq!(replica.join().unwrap().unsendable, 0);
        }
        let first = late.executed.first();
        assert!(first.is_none_or(|first| Sequence(1) < *first));
    });
}
