//! Real protocols on real sockets and disks.

use std::thread;
use std::time::Instant;

use quorate_machine::Machine;
use quorate_protocols::consensus::pbft::Pbft;
use quorate_protocols::consensus::raft::server::{Request, Server};
use quorate_protocols::consensus::raft::{Operation, Reply};
use quorate_udp::{Deployment, Handle, Options, Udp};
use tempfile::TempDir;

use crate::{PATIENCE, add_keys, cluster, ms};

pub(crate) fn bootstrap_all<M: Machine>(
    deployment: &Deployment<M>,
    options: &[Options],
) -> Vec<Handle<M>> {
    for options in options {
        deployment.bootstrap(options).unwrap();
    }
    start_all(deployment, options)
}

pub(crate) fn start_all<M: Machine>(
    deployment: &Deployment<M>,
    options: &[Options],
) -> Vec<Handle<M>> {
    options
        .iter()
        .map(|options| deployment.start(options, Udp::bind).unwrap())
        .collect()
}

fn increment() -> Request {
    let key = "counter".into();
    Request::Command(Operation::Increment { key, by: 1 })
}

#[test]
fn each_increment_takes_effect_once_while_nodes_and_the_whole_cluster_restart() {
    let folder = TempDir::new().unwrap();
    let options = cluster(3, folder.path());
    let raft = Deployment::machine("raft", Server::new);
    let mut nodes = bootstrap_all(&raft, &options);
    let mut replies = Vec::new();
    for round in 0..6 {
        // Each node is restarted twice, while another has client requests in progress.
        let victim = round % 3;
        let caller = &nodes[(victim + 1) % 3];
        let pending: Vec<_> = (0..50).map(|_| caller.call(increment())).collect();
        nodes[victim].shutdown().unwrap();
        replies.extend(pending.into_iter().map(|call| call.wait().unwrap()));
        nodes[victim] = raft.start(&options[victim], Udp::bind).unwrap();
        if round == 2 {
            nodes.clear();
            nodes = start_all(&raft, &options);
        }
    }
    let mut expected: Vec<_> = (1..=300)
        .map(|count| Reply::Value(Some(count.to_string())))
        .collect();
    expected.sort();
    replies.sort();
    assert_eq!(replies, expected);
}

#[test]
fn concurrent_blocking_and_async_calls_each_get_their_own_reply() {
    let folder = TempDir::new().unwrap();
    let raft = Deployment::machine("raft", Server::new);
    let node = &bootstrap_all(&raft, &cluster(1, folder.path()))[0];
    thread::scope(|scope| {
        for client in 0..8 {
            scope.spawn(move || {
                for serial in 0..20 {
                    let key = format!("{client}/{serial}");
                    assert_eq!(node.call(Request::put(&key, &key)).wait(), Ok(Reply::Done));
                    let read = pollster::block_on(node.call(Request::get(&key)));
                    assert_eq!(read, Ok(Reply::Value(Some(key))));
                }
            });
        }
    });
}

#[test]
fn pbft_signs_over_plain_udp_and_a_replica_catches_up_although_no_client_calls() {
    let folder = TempDir::new().unwrap();
    let mut options = cluster(4, folder.path());
    add_keys(&mut options);
    let deployment = Deployment::signing("pbft", Pbft::deployed);
    let mut nodes = bootstrap_all(&deployment, &options);
    nodes[3].shutdown().unwrap();

    // The others pass a checkpoint, whose state takes several datagrams, and execute a few more.
    let value = "v".repeat(4_000);
    for key in 0..32 {
        let put = Operation::Put {
            key: key.to_string(),
            value: value.clone(),
        };
        assert_eq!(nodes[key % 3].call(put).wait(), Ok(Reply::Done));
    }

    // On a busy machine the replica may suspect the primary alone, and then gets no further than
    // the checkpoint. So this waits only for that.
    nodes[3] = deployment.start(&options[3], Udp::bind).unwrap();
    let deadline = Instant::now() + PATIENCE;
    let count_keys = || nodes[3].inspect(|state, _| state.durable.service.values.len());
    while count_keys().wait().unwrap() < 16 {
        assert!(Instant::now() < deadline, "the replica stays behind");
        thread::sleep(ms(20));
    }

    // From now on the replica is needed for a quorum.
    nodes[0].shutdown().unwrap();
    let get = Operation::Get { key: "31".into() };
    assert_eq!(nodes[3].call(get).wait(), Ok(Reply::Value(Some(value))));
}
