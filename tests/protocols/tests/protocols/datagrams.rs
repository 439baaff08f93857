//! With the deployed settings, batches, digests and chunks fit a datagram of plain UDP.
//!
//! The protocols count the bytes of keys and values, while the encoding also names every field. So
//! the longest messages are those with many tiny items.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_machine::encoding::encode;
use quorate_machine::protocol::{Answer, Calls};
use quorate_machine::{Machine, NodeId, NodeSet};
use quorate_protocols::clients::batch::{self, Batch};
use quorate_protocols::membership::swim::Swim;
use quorate_protocols::storage::causal::{self, Causal};
use quorate_protocols::storage::gossip::{self, Gossip};
use quorate_protocols::storage::merkle_sync::{self, Sync};
use quorate_protocols::storage::rebalance::client::{Request, Timed};
use quorate_protocols::storage::rebalance::{Rebalance, Step};
use quorate_protocols::values::clock::Vector;
use quorate_protocols::values::merkle::Sha256;
use quorate_simulation::Simulation;

/// `Udp::MESSAGE_BYTES_MAX`.
const MESSAGE_BYTES_MAX: usize = 65_000;
const MINUTE: Duration = Duration::from_secs(60);
const N0: NodeId = NodeId(0);
const N1: NodeId = NodeId(1);

/// Checks every message from now on, and returns the length of the longest so far.
fn measure<M: Machine>(cluster: &mut Simulation<M>) -> Rc<Cell<usize>> {
    let longest = Rc::new(Cell::new(0));
    let shared = Rc::clone(&longest);
    cluster.interceptor = Some(Box::new(move |_, _, message| {
        let bytes = encode(&message).unwrap().len();
        assert!(bytes <= MESSAGE_BYTES_MAX, "a message has {bytes} bytes");
        shared.set(shared.get().max(bytes));
        vec![message]
    }));
    longest
}

/// Different keys of `bytes` bytes, which must be at least two.
fn keys(count: usize, bytes: usize) -> impl Iterator<Item = String> {
    let pairs = ('!'..='~').flat_map(|first| ('!'..='~').map(move |second| [first, second]));
    pairs
        .take(count)
        .map(move |pair| format!("{:bytes$}", String::from_iter(pair)))
}

/// Many tiny items, and then fewer of the largest size.
fn items(key_bytes: usize, value_bytes: usize) -> impl Iterator<Item = (String, String)> {
    let tiny = keys(1_000, 2).map(|key| (key, String::new()));
    tiny.chain(keys(200, key_bytes).map(move |key| (key, "v".repeat(value_bytes))))
}

#[track_caller]
fn succeed<M, T, E>(cluster: &mut Simulation<M>, node: NodeId, request: M::Request)
where
    M: Calls<Reply = Result<T, E>>,
{
    assert!(matches!(cluster.call(node, request), Answer::Reply(Ok(_))));
}

/// Makes the writes at one node while the other is down, and lets that one catch up.
fn catch_up<M, T, E>(
    machine: fn(NodeId, NodeSet) -> M,
    writes: impl Iterator<Item = M::Request>,
    stored: fn(&M::Durable) -> usize,
) where
    M: Calls<Reply = Result<T, E>>,
{
    let mut cluster = Simulation::of(2, machine);
    measure(&mut cluster);
    cluster.crash(N1);
    let written = writes.map(|write| succeed(&mut cluster, N0, write)).count();
    cluster.restart(N1);
    cluster.run_for(MINUTE);
    assert_eq!(stored(&cluster.members[&N1].state.durable), written);
}

#[test]
fn the_repairs_of_gossip_fit() {
    let items = items(gossip::KEY_BYTES_MAX, gossip::VALUE_BYTES_MAX);
    let put = |(key, value)| gossip::client::Request::Put {
        key,
        value,
        context: None,
    };
    let machine = |me, members: NodeSet| Gossip::new(me, members.into());
    catch_up(machine, items.map(put), |disk| disk.cells.len());
}

#[test]
fn the_backlog_of_the_causal_store_fits() {
    let items = items(causal::KEY_BYTES_MAX, causal::VALUE_BYTES_MAX);
    let put = |(key, value)| causal::client::Request::Put {
        key,
        value,
        token: Vector::new(),
    };
    catch_up(Causal::new, items.map(put), |disk| disk.store.len());
}

#[test]
fn the_comparisons_of_merkle_trees_fit() {
    let items = items(merkle_sync::KEY_BYTES_MAX, merkle_sync::VALUE_BYTES_MAX);
    let put = |(key, value)| merkle_sync::client::Request::Put { key, value };
    let machine = |me, members| Sync::new(me, members, Sha256);
    catch_up(machine, items.map(put), |disk| disk.entries.len());
}

#[test]
fn the_batches_of_the_log_fit() {
    let mut cluster = Simulation::of(2, Batch::new);
    measure(&mut cluster);
    for (_, value) in items(2, batch::ITEM_BYTES_MAX as usize) {
        cluster.submit(N1, |call_id| batch::Call::Append { call_id, value });
    }
    cluster.run_for(MINUTE);
    assert_eq!(cluster.members[&N0].state.durable.log.len(), 1_200);
}

#[test]
fn the_views_of_the_largest_swim_group_fit() {
    let mut cluster = Simulation::of(64, |me, members| Swim::new(me, members.into()));
    let longest = measure(&mut cluster);
    cluster.crash(N1);
    cluster.restart(N1);
    cluster.run_for(Duration::from_secs(3));
    assert!(longest.get() > 64 * 30, "some message has a whole view");
}

/// Three members with agreed writes, whose keys carry the most besides their values.
fn database(spares: usize) -> Simulation<Rebalance> {
    Simulation::of(3 + spares, |me, all| {
        let members = NodeSet::first(3);
        let machine = Rebalance::new(me, members, all.difference(members));
        machine.unwrap().with_agreement()
    })
}

fn execute(cluster: &mut Simulation<Rebalance>, node: u64, request: Request) {
    let now = 1_800_000_000_000;
    succeed(cluster, NodeId(node), Timed { now, request });
}

/// Each coordinator that has written a key adds to its tombstone.
#[test]
fn a_collection_of_tombstones_fits() {
    let mut cluster = database(0);
    for key in keys(300, 24) {
        for node in 0..2 {
            let value = node.to_string();
            execute(
                &mut cluster,
                node,
                Request::Put {
                    key: key.clone(),
                    value,
                },
            );
        }
        execute(&mut cluster, 2, Request::Delete { key });
    }
    let longest = measure(&mut cluster);
    cluster.run_for(MINUTE);
    assert!(
        cluster.members[&N0]
            .state
            .durable
            .database
            .table
            .cells
            .is_empty()
    );
    assert!(
        longest.get() > MESSAGE_BYTES_MAX / 3,
        "a collection is full"
    );
}

/// The read of an absent key leaves a Paxos promise, of which a chunk counts only the key.
#[test]
fn the_stream_to_a_joining_node_fits() {
    let mut cluster = database(1);
    for key in keys(800, 2) {
        execute(&mut cluster, 0, Request::Get { key });
    }
    for key in keys(100, 128) {
        let value = "v".repeat(768);
        execute(&mut cluster, 0, Request::Put { key, value });
    }
    let longest = measure(&mut cluster);
    execute(&mut cluster, 0, Request::Join { node: NodeId(3) });
    cluster.run_for(MINUTE / 6);
    let view = cluster.members[&N0].state.durable.view.as_ref().unwrap();
    assert_eq!(view.stage().step, Step::Settled);
    assert!(longest.get() > MESSAGE_BYTES_MAX / 4, "a chunk is full");
}
