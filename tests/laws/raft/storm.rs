//! Served clusters with random features and tiny limits, under random calls and faults.

use quorate_machine::{Durable as _, NodeId, NodeSet};
use quorate_protocols::consensus::raft::server::{Message, Server};
use quorate_protocols::consensus::raft::{
    Durable, Flow, Leadership, MemberChange, MemberChanges, NO_WINDOW, Reads, Snapshots,
};

use super::LEASE;
use super::cluster::{Cluster, encoded_bytes, ms};
use crate::simulation::{FAST, Simulation};

const COUNTERS: u64 = 3;
const BATCH_ENTRIES_MAX: u32 = 4;
const BATCH_BYTES_MAX: u32 = 200;
const PIECES_MAX: u32 = 3;
/// The most that a message takes besides its entries or pieces.
const HEADER_BYTES: usize = 24;

/// Returns a cluster whose size and settings the seed has drawn.
fn any_cluster(seed: u64) -> Cluster {
    let mut dice = Simulation::<Server>::new([], FAST, seed);
    let pipelined = |messages_max| Flow::Pipelined { messages_max };
    let flow = *dice.any_of(&[Flow::StopAndWait, pipelined(2), pipelined(16)]);
    let window_bytes_max = *dice.any_of(&[NO_WINDOW, 100, 1000]);
    let reads = *dice.any_of(&[Reads::ReadIndex, LEASE]);
    let changes = *dice.any_of(&[MemberChanges::OneByOne, MemberChanges::Joint]);
    let leadership = *dice.any_of(&[Leadership::CheckQuorum, Leadership::UntilDeposed]);
    let snapshots = Snapshots::Every {
        entries: *dice.any_of(&[2, 5]),
        kept: *dice.any_of(&[0, 2, 10]),
        kept_max: *dice.any_of(&[0, 20]),
        pieces_max: PIECES_MAX,
    };
    let snapshot_bytes = *dice.any_of(&[150, 10_000]);
    let kept_bytes_max = *dice.any_of(&[150, 10_000]);
    let clients_max = *dice.any_of(&[4, 12]);
    Cluster::new(*dice.any_of(&[2, 3, 3, 4]), seed, |server| {
        server.snapshot_bytes = snapshot_bytes;
        server.kept_bytes_max = kept_bytes_max;
        server.timeouts.give_up_ms = 600;
        let raft = &mut server.raft;
        raft.flow = flow;
        raft.window_bytes_max = window_bytes_max;
        raft.reads = reads;
        raft.changes = changes;
        raft.leadership = leadership;
        raft.snapshots = snapshots;
        raft.clients_max = clients_max;
        raft.batch_entries_max = BATCH_ENTRIES_MAX;
        raft.batch_bytes_max = BATCH_BYTES_MAX;
        raft.pending_max = 6;
        raft.timeouts.snapshot_resend_ms = 100;
    })
}

fn assert_within_limits(message: &Message) {
    let (items, items_max) = if let Message::AppendEntries { entries, .. } = message {
        (entries.len(), BATCH_ENTRIES_MAX)
    } else if let Message::InstallSnapshot { chunk, .. } = message {
        (chunk.pieces.len(), PIECES_MAX)
    } else {
        return;
    };
    assert!(items <= items_max as usize, "{message:?}");
    let bytes_max = BATCH_BYTES_MAX as usize + HEADER_BYTES;
    assert!(items <= 1 || encoded_bytes(message) <= bytes_max);
}

/// Makes a random call at a random member. An operator prefers the leader.
fn any_call(cluster: &mut Cluster) {
    let nodes: Vec<NodeId> = cluster.simulation.members.keys().copied().collect();
    let node = *cluster.simulation.any_of(&nodes);
    let leader = cluster.find_leader().unwrap_or(node);
    let key = cluster.simulation.below(COUNTERS);
    match cluster.simulation.below(12) {
        0 => cluster.transfer(leader, node),
        1 | 2 => {
            let voters: NodeSet = (0..4).map(|_| *cluster.simulation.any_of(&nodes)).collect();
            let change = *cluster.simulation.any_of(&[
                MemberChange::AddLearner(node),
                MemberChange::Promote(node),
                MemberChange::Remove(node),
                MemberChange::Replace(voters),
            ]);
            cluster.change(leader, change)
        }
        3 | 4 => {
            let bytes = *cluster.simulation.any_of(&[10, 90, 300]);
            cluster.put(node, key, bytes)
        }
        5..8 => cluster.read(node, key),
        _ => cluster.increment(node, key),
    };
}

/// Draws new faults. The calls at a member that crashes get no answer.
fn shake(cluster: &mut Cluster) {
    let members = cluster.simulation.members.iter();
    let before: Vec<_> = members.map(|(id, it)| (*id, it.state.clone())).collect();
    cluster.simulation.shake(ms(200));
    for (node, state) in before {
        let member = cluster.simulation.members.get(&node);
        if member.is_none_or(|member| member.state != state) {
            cluster.observed.waiting.retain(|_, at| *at != node);
        }
    }
}

fn storm(seed: u64) {
    println!("seed {seed}");
    let mut cluster = any_cluster(seed);
    cluster.lose(|_, _, message| {
        assert_within_limits(message);
        false
    });
    // One member keeps a journal of its changes.
    let journaled = NodeId(0);
    let mut recovered = Durable::default();
    for _ in 0..6 {
        shake(&mut cluster);
        for _ in 0..16 {
            any_call(&mut cluster);
            let pause = *cluster.simulation.any_of(&[1, 1, 10, 80]);
            cluster.run(ms(pause));
            if let Some(member) = cluster.simulation.members.get(&journaled) {
                for change in member.state.durable.changes_since(&recovered) {
                    recovered.apply(change);
                }
                assert_eq!(recovered, member.state.durable);
                assert_eq!(member.state.durable.changes_since(&recovered), []);
            }
        }
    }
    cluster.simulation.heal();
    cluster.run(ms(400));
    cluster.await_leader(ms(5000));
    cluster.within(ms(1000), |it| it.observed.waiting.is_empty());
    assert_recovered(&mut cluster);
}

/// Every member serves, has the same store, and keeps nothing of the calls and the faults.
fn assert_recovered(cluster: &mut Cluster) {
    let leader = cluster.await_leader(ms(5000));
    let members = cluster.state(leader).volatile.raft.members.membership;
    cluster.within(ms(1000), |it| {
        members.everyone().iter().all(|node| it.is_level(node))
    });
    for node in members.everyone() {
        let calls = [
            cluster.read(node, node.0 % COUNTERS),
            cluster.increment(node, 0),
        ];
        for call in calls {
            cluster.await_reply(ms(300), call);
        }
    }
    cluster.run(ms(100));
    for node in members.everyone() {
        let store = |node| &cluster.state(node).volatile.raft.store;
        assert_eq!(store(node), store(leader));
        assert!(cluster.overhead(node) < 100, "{:?}", cluster.state(node));
    }
}

/// Spreads the seeds over several tests, which can run in parallel.
macro_rules! storms {
    ($($name:ident: $seeds:expr,)+) => {
        $(#[test]
        fn $name() {
            $seeds.for_each(storm);
        })+
    };
}

storms! {
    replies_are_right_and_all_members_recover_1: 0..25,
    replies_are_right_and_all_members_recover_2: 25..50,
    replies_are_right_and_all_members_recover_3: 50..75,
    replies_are_right_and_all_members_recover_4: 75..100,
    replies_are_right_and_all_members_recover_5: 100..125,
}
