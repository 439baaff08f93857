//! A follower that lags behind the log: its snapshot arrives, whatever happens meanwhile, and the
//! leader keeps only a bounded log for it.

use quorate_machine::{Durable as _, NodeId};
use quorate_protocols::consensus::raft::server::{Message, Server};
use quorate_protocols::consensus::raft::{FirstEntry, Flow, MemberChange, NO_WINDOW, Snapshots};
use quorate_simulation::{FAST, encoded_bytes, ms};

use super::members::{Cluster, Members as _, SPARE, is_heartbeat, start};

const KEYS: u64 = 100;
const VALUE_BYTES: usize = 600;
const STORE_BYTES: usize = 100 * VALUE_BYTES;
const KEPT_MAX: u32 = 120;

type Configure = fn(&mut Server);

/// The limits that make a member compact its log, each with the number of entries that a leader
/// may then keep for a follower.
const COMPACTIONS: [(Configure, usize); 3] = [
    (|server| server.raft.snapshots = every(5), KEPT_MAX as usize),
    (|server| server.snapshot_bytes = 3 * VALUE_BYTES, 32 * 3),
    (
        |server| {
            server.snapshot_bytes = 3 * VALUE_BYTES;
            server.kept_bytes_max = VALUE_BYTES;
        },
        STORE_BYTES / 2 / VALUE_BYTES,
    ),
];

/// The deployed policy for a snapshot every so many entries, with smaller limits.
fn every(entries: u32) -> Snapshots {
    Snapshots::Every {
        entries,
        kept: 2 * entries,
        kept_max: KEPT_MAX,
        pieces_max: 1,
    }
}

fn has_pieces(message: &Message) -> bool {
    matches!(message, Message::InstallSnapshot { chunk, .. } if !chunk.pieces.is_empty())
}

/// Writes a value at the leader, `count` times, with a pause after each.
fn write(cluster: &mut Cluster, count: u64, pause_ms: u64) {
    for key in 0..count {
        let leader = cluster.await_leader(ms(1000));
        cluster.put(leader, key % KEYS, VALUE_BYTES);
        cluster.run(ms(pause_ms));
    }
}

/// Returns a cluster with its leader, a follower, and a second follower that has begun to receive
/// a snapshot. The rest takes about a second, which is several election timeouts.
fn during_a_transfer(configure: impl Fn(&mut Server)) -> (Cluster, [NodeId; 3]) {
    let mut cluster = start(3, 0, |server| {
        server.raft.batch_bytes_max = 1000;
        server.raft.flow = Flow::Pipelined { messages_max: 3 };
        server.raft.clients_max = 10;
        server.raft.timeouts.snapshot_resend_ms = 100;
        configure(server);
    });
    // To refine a step takes time in proportion to the log, which is long here.
    cluster.simulation.rules.oracle = None;
    let roles @ [_, _, lagging] = cluster.roles();
    cluster.simulation.crash(lagging);
    write(&mut cluster, KEYS, 4);
    cluster.simulation.speed.round_trip = ms(30);
    cluster.simulation.restart(lagging);
    cluster.within(ms(1000), |cluster| {
        cluster.overhead(lagging) > STORE_BYTES / 10
    });
    (cluster, roles)
}

/// If the leader dropped the entries after the snapshot, the follower would need one snapshot after
/// another for as long as the writes go on.
#[test]
fn one_snapshot_is_enough_while_writes_go_on() {
    let deployed: Configure = |server| {
        let raft = &mut server.raft;
        raft.snapshots = <Server>::deployed(raft.me, raft.members, 5, None)
            .raft
            .snapshots;
    };
    for configure in COMPACTIONS
        .map(|compaction| compaction.0)
        .into_iter()
        .chain([deployed])
    {
        // A new leader sends its latest snapshot, whereas the first one may send an older one.
        for has_new_leader in [false, true] {
            let (mut cluster, [mut leader, other, lagging]) = during_a_transfer(configure);
            if has_new_leader {
                cluster.transfer(leader, other);
                cluster.run(ms(200));
                leader = other;
            }
            write(&mut cluster, 70, 30);
            assert!(cluster.commit(leader) - cluster.commit(lagging) < 5);
            assert_eq!(cluster.installed_snapshots(), 1);
        }
    }
}

/// To start again with each newer snapshot would leave the follower with none of them.
#[test]
fn a_transfer_ends_under_load_although_the_leader_keeps_no_entries_for_it() {
    let (mut cluster, _) = during_a_transfer(|server| {
        server.raft.snapshots = Snapshots::Every {
            entries: 5,
            kept: 10,
            kept_max: 10,
            pieces_max: 1,
        };
    });
    write(&mut cluster, 70, 30);
    assert!(cluster.installed_snapshots() > 0);
}

/// While long chunks occupy a narrow link, a transport lets only heartbeats pass.
#[test]
fn heartbeats_alone_keep_the_leader_in_office_during_a_transfer() {
    let (mut cluster, [leader, other, _]) =
        during_a_transfer(|server| server.raft.snapshots = every(5));
    cluster.simulation.crash(other);
    cluster
        .simulation
        .lose(|_, _, message| !is_heartbeat(message));
    cluster.run(ms(1000));
    assert!(cluster.leads(leader));
}

/// At one chunk per round trip, the second attempt would take three seconds.
#[test]
fn a_follower_that_restarts_late_in_a_transfer_gets_the_snapshot_at_full_speed() {
    let (mut cluster, [_, _, lagging]) =
        during_a_transfer(|server| server.raft.snapshots = every(5));
    cluster.within(ms(1000), |cluster| {
        cluster.overhead(lagging) > STORE_BYTES * 3 / 4
    });
    cluster.simulation.restart(lagging);
    cluster.within(ms(1500), |cluster| cluster.is_level(lagging));
}

#[test]
fn a_follower_keeps_no_second_copy_of_a_repeated_chunk() {
    let (mut cluster, [_, _, lagging]) = during_a_transfer(|server| {
        server.raft.snapshots = every(5);
        server.raft.flow = Flow::Pipelined { messages_max: 100 };
        server.raft.window_bytes_max = 2000;
    });
    cluster.simulation.faults.repeated_percent = 100;
    cluster.within(ms(2000), |cluster| {
        assert!(cluster.overhead(lagging) < STORE_BYTES * 5 / 4);
        cluster.is_level(lagging)
    });
}

/// The number of messages in flight is limited, so tiny chunks would make a transfer crawl.
#[test]
fn small_values_share_a_chunk() {
    let mut cluster = start(1, 0, |server| server.snapshot_bytes = 100);
    let [leader, learner] = [0, 1].map(NodeId);
    for key in 0..KEYS {
        cluster.put(leader, key, 1);
    }
    cluster.run(ms(10));
    let before = cluster.simulation.traffic.messages;
    cluster.make(MemberChange::AddLearner(learner));
    cluster.within(ms(200), |cluster| cluster.is_level(learner));
    assert!(cluster.simulation.traffic.messages - before < 30);
}

/// A member must not need memory for two whole stores when it recovers.
#[test]
fn an_installed_snapshot_does_not_double_the_memory_of_a_recovery() {
    let mut cluster = start(3, 0, |server| server.raft.snapshots = every(5));
    let [leader, _, lagging] = cluster.roles();
    write(&mut cluster, 20, 4);
    let mut disk = cluster.state(lagging).durable.clone();
    cluster.simulation.isolate(lagging);
    for _ in 0..30 {
        cluster.increment(leader);
        cluster.run(ms(4));
    }
    cluster.simulation.heal();
    cluster.within(ms(1000), |cluster| cluster.installed_snapshots() > 0);

    // Recovery holds the state so far together with the next change.
    let after = &cluster.state(lagging).durable;
    for change in after.changes_since(&disk) {
        let bytes = encoded_bytes(&disk.snapshot) + encoded_bytes(&change);
        assert!(bytes < encoded_bytes(&after.snapshot) * 5 / 4);
        disk.apply(change);
    }
}

#[test]
fn a_follower_that_receives_a_snapshot_keeps_its_leader_in_office() {
    for window_bytes_max in [NO_WINDOW, 2000] {
        let (mut cluster, [leader, other, lagging]) = during_a_transfer(|server| {
            server.raft.snapshots = every(5);
            server.raft.window_bytes_max = window_bytes_max;
        });
        cluster.simulation.crash(other);
        let term = cluster.state(leader).durable.term;
        let read = cluster.read(lagging);
        cluster.await_reply(ms(200), read);
        cluster.within(ms(2000), |cluster| cluster.is_level(lagging));
        assert!(cluster.leads(leader) && cluster.state(leader).durable.term == term);
    }
}

#[test]
fn an_interrupted_transfer_ends_soon_and_sends_little_twice() {
    let interruptions: [fn(&mut Cluster, [NodeId; 3]); 4] = [
        |cluster, [_, _, lagging]| cluster.simulation.restart(lagging),
        |cluster, [leader, ..]| cluster.simulation.restart(leader),
        |cluster, [_, _, lagging]| cluster.simulation.isolate(lagging),
        |cluster, _| cluster.simulation.faults.repeated_percent = 100,
    ];
    for window_bytes_max in [NO_WINDOW, 2000] {
        for interrupt in interruptions {
            let (mut cluster, roles @ [_, _, lagging]) = during_a_transfer(|server| {
                server.raft.snapshots = every(5);
                server.raft.window_bytes_max = window_bytes_max;
            });
            let before = cluster.simulation.traffic.bytes;
            interrupt(&mut cluster, roles);
            cluster.run(ms(200));
            cluster.simulation.heal();
            cluster.within(ms(2000), |cluster| cluster.commit(lagging) > KEYS);
            let store = |node| &cluster.state(node).volatile.raft.store;
            assert_eq!(store(lagging), store(cluster.find_leader().unwrap()));
            let bytes = cluster.simulation.traffic.bytes - before;
            assert!(bytes < 2 * STORE_BYTES, "{bytes} bytes");
        }
    }
}

/// The leader cannot tell lost chunks from slow ones, and must not flood a narrow link with copies.
#[test]
fn chunks_are_repeated_rarely_and_then_a_whole_window_at_once() {
    const WINDOW_BYTES: u32 = 10_000;
    let (mut cluster, [_, _, lagging]) = during_a_transfer(|server| {
        server.raft.snapshots = every(5);
        server.raft.flow = Flow::Pipelined { messages_max: 100 };
        server.raft.window_bytes_max = WINDOW_BYTES;
        server.raft.timeouts.snapshot_resend_ms = 300;
    });
    let before = cluster.simulation.traffic.bytes;
    cluster.simulation.lose(|_, _, message| has_pieces(message));
    cluster.run(ms(1000));
    let bytes = cluster.simulation.traffic.bytes - before;
    assert!(bytes < 2 * WINDOW_BYTES as usize, "{bytes} bytes");
    cluster.simulation.interceptor = None;
    cluster.within(ms(700), |cluster| cluster.is_level(lagging));
}

/// A snapshot on its way keeps an old version of the whole store alive.
#[test]
fn a_follower_that_dies_during_a_transfer_holds_nothing_back() {
    for (configure, _) in COMPACTIONS {
        let (mut cluster, [leader, other, lagging]) = during_a_transfer(configure);
        cluster.simulation.crash(lagging);
        cluster.simulation.speed.round_trip = ms(1);
        write(&mut cluster, 2 * u64::from(KEPT_MAX), 4);
        for node in [leader, other] {
            assert!(cluster.state(node).durable.log.entries().count() < 20);
        }
        cluster.simulation.restart(lagging);
        cluster.within(ms(1000), |cluster| cluster.installed_snapshots() > 0);
        let age = cluster.commit(leader) - cluster.commit(lagging);
        assert!(age < 20, "the leader kept a snapshot for {age} entries");
    }
}

/// Only a follower that is catching up may make the leader keep more than its usual log.
#[test]
fn the_log_stays_short_while_a_follower_is_dead() {
    let deaths: [fn(&mut Cluster, [NodeId; 3]); 3] = [
        // The follower dies during its transfer.
        |cluster, [_, _, lagging]| {
            cluster.simulation.crash(lagging);
            write(cluster, u64::from(KEPT_MAX) + 10, 4);
        },
        // It dies after it has caught up.
        |cluster, [_, _, lagging]| {
            write(cluster, 40, 4);
            cluster.simulation.crash(lagging);
        },
        // It dies before the leader is elected.
        |cluster, [leader, other, lagging]| {
            cluster.simulation.crash(lagging);
            cluster.transfer(leader, other);
            cluster.run(ms(100));
        },
    ];
    // The entries that stay are those of two intervals between snapshots, or of one if the limit
    // on their size is low.
    for ((configure, _), kept) in COMPACTIONS.into_iter().zip([10, 6, 3]) {
        for die in deaths {
            let (mut cluster, roles) = during_a_transfer(configure);
            cluster.simulation.speed = FAST;
            cluster.run(ms(30));
            die(&mut cluster, roles);
            write(&mut cluster, 10, 4);
            for _ in 0..10 {
                write(&mut cluster, 3, 4);
                let disk = &cluster.state(cluster.find_leader().unwrap()).durable;
                assert!(disk.snapshot.position.index.0 - disk.log.base().index.0 <= kept);
            }
        }
    }
}

#[test]
fn a_follower_that_answers_but_never_catches_up_holds_back_a_bounded_log() {
    for (configure, kept_max) in COMPACTIONS {
        let (mut cluster, [leader, ..]) = during_a_transfer(configure);
        cluster.simulation.lose(|_, _, message| has_pieces(message));
        cluster.simulation.speed.round_trip = ms(1);
        for _ in 0..30 {
            write(&mut cluster, 10, 4);
            let entries = cluster.state(leader).durable.log.entries().count();
            assert!(entries <= kept_max + 10, "{entries} entries");
        }
    }
}

/// To write the whole store every few entries would bring a large store to a standstill.
#[test]
fn the_cost_of_a_write_does_not_grow_with_the_store() {
    for (configure, _) in COMPACTIONS {
        let mut cluster = start(1, 0, configure);
        let [leader] = cluster.roles();
        let mut journal_bytes = 0;
        let mut snapshots = 0;
        for key in 0..KEYS {
            let before = cluster.state(leader).durable.clone();
            cluster.put(leader, key, VALUE_BYTES);
            cluster.run(ms(2));
            let after = &cluster.state(leader).durable;
            journal_bytes += encoded_bytes(&after.changes_since(&before));
            snapshots += u64::from(after.snapshot.position != before.snapshot.position);
        }
        assert!(journal_bytes < STORE_BYTES * 3 / 2, "{journal_bytes} bytes");
        assert!(snapshots <= KEYS / 3, "{snapshots} snapshots");
    }
}

#[test]
fn a_follower_that_lags_a_little_needs_no_snapshot_even_from_a_new_leader() {
    // Without a no-op, the new leader has no entry of its own to send.
    let without_no_op: Configure = |server| server.raft.first_entry = FirstEntry::Client;
    for configure in [COMPACTIONS[0].0, COMPACTIONS[1].0, without_no_op] {
        let mut cluster = start(3, 0, configure);
        let [leader, successor, lagging] = cluster.roles();
        write(&mut cluster, 20, 4);
        cluster.simulation.crash(lagging);
        write(&mut cluster, 4, 4);
        cluster.transfer(leader, successor);
        cluster.run(ms(100));
        cluster.simulation.restart(lagging);
        cluster.within(ms(200), |cluster| cluster.is_level(lagging));
        assert_eq!(cluster.installed_snapshots(), 0);
    }
}

#[test]
fn the_snapshot_of_an_empty_store_arrives_too() {
    let mut cluster = start(3, 0, |server| {
        server.raft.snapshots = Snapshots::Every {
            entries: 1,
            kept: 0,
            kept_max: 0,
            pieces_max: 1,
        };
    });
    cluster.make(MemberChange::AddLearner(SPARE));
    cluster.within(ms(200), |cluster| cluster.is_level(SPARE));
}

/// The leader then sends entries that the follower has applied and compacted.
#[test]
fn a_follower_that_compacts_sooner_than_its_leader_survives_lost_replies() {
    let mut cluster = start(3, 0, |server| server.raft.flow = Flow::StopAndWait);
    let [_, _, follower] = cluster.roles();
    let member = cluster.simulation.members.get_mut(&follower).unwrap();
    member.machine.snapshot_bytes = 1;
    cluster.simulation.lose(move |from, _, _| from == follower);
    write(&mut cluster, 10, 4);
    cluster.simulation.interceptor = None;
    write(&mut cluster, 1, 4);
    cluster.within(ms(200), |cluster| cluster.is_level(follower));
}
