//! Clients of a cluster of full Raft are answered promptly, also under a permanent fault.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_machine::{Machine as _, NodeId};
use quorate_protocols::consensus::raft::server::{Call, Event, Message, Request, Server};
use quorate_protocols::consensus::raft::{
    Command, Entry, Flow, Index, Operation, Position, Reads, Refusal, Term,
};
use quorate_simulation::{Simulation, ms};

use super::LEASE;
use super::members::{Members as _, is_heartbeat, start};

const READS: [Reads; 2] = [Reads::ReadIndex, LEASE];

#[test]
fn without_faults_no_call_waits_for_a_timer_and_an_idle_cluster_is_quiet() {
    for (voters, reads) in [1, 2, 5]
        .into_iter()
        .flat_map(|voters| READS.map(|reads| (voters, reads)))
    {
        let mut cluster = start(voters, 0, |server| server.raft.reads = reads);
        for node in (0..voters as u64).map(NodeId) {
            let write = cluster.increment(node);
            cluster.await_reply(ms(8), write);
            for read in [cluster.read(node), cluster.read(node)] {
                cluster.await_reply(ms(4), read);
            }
        }
        let before = cluster.simulation.traffic.messages;
        cluster.run(ms(900));
        // At most 31 heartbeats to each follower, and their answers.
        assert!(cluster.simulation.traffic.messages - before <= 62 * (voters - 1));
        assert_eq!(cluster.elections(), 1);
    }
}

#[test]
fn a_read_index_follows_a_write_at_another_member_without_waiting_for_a_heartbeat() {
    for reads in READS {
        let mut cluster = start(3, 0, |server| server.raft.reads = reads);
        let [leader, follower, _] = cluster.roles();
        for node in [leader, follower].repeat(10) {
            let write = cluster.increment(leader);
            cluster.await_reply(ms(8), write);
            let written = cluster.commit(leader);
            let read = cluster.send(node, None, |call_id| Call::ReadIndex { call_id });
            let answer = cluster.await_answer(ms(4), read);
            assert!(matches!(answer, Event::ReadIndex { .. }), "{answer:?}");
            assert_eq!(cluster.commit(node), written);
        }
    }
}

#[test]
fn a_long_command_is_forwarded_again_later_or_not_at_all() {
    // A short one goes at once, and after 100, 200 and 400 ms more, each up to a fifth later.
    for (bytes, expected) in [(100, 4), (70_000, 2), (300_000, 2), (2_000_000, 1)] {
        let mut cluster = start(3, 0, |server| server.command_bytes_max = u32::MAX);
        let [_, follower, _] = cluster.roles();
        let count = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&count);
        cluster.simulation.lose(move |_, _, message| {
            let is_forward = matches!(message, Message::Forward(_));
            counted.fetch_add(is_forward.into(), Ordering::Relaxed);
            is_forward
        });
        cluster.put(follower, 1, bytes);
        cluster.run(ms(1100));
        assert_eq!(count.load(Ordering::Relaxed), expected, "{bytes}");
    }
}

#[test]
fn an_unanswered_request_is_forwarded_less_and_less_often() {
    let forwards = |doublings_max| {
        let mut cluster = start(3, 0, |server| {
            server.resend_doublings_max = doublings_max;
            server.timeouts.give_up_ms = 10_000;
        });
        let [_, follower, _] = cluster.roles();
        let count = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&count);
        cluster.simulation.lose(move |_, _, message| {
            let is_forward = matches!(message, Message::Forward(_));
            counted.fetch_add(is_forward.into(), Ordering::Relaxed);
            is_forward
        });
        cluster.increment(follower);
        cluster.run(ms(2000));
        count.load(Ordering::Relaxed)
    };
    // At once, and after 100, 200, 400 and 800 ms more, each up to a fifth later.
    assert_eq!(
        forwards(Server::new(NodeId(0), NodeId(0).into()).resend_doublings_max),
        5
    );
    assert!(forwards(0) >= 17);
}

#[test]
fn a_steady_load_is_served_promptly_whichever_follower_is_down() {
    for flow in [Flow::StopAndWait, Flow::Pipelined { messages_max: 8 }] {
        for dead in [1, 2] {
            let mut cluster = start(3, 0, |server| server.raft.flow = flow);
            let roles @ [leader, _, _] = cluster.roles();
            cluster.simulation.crash(roles[dead]);
            cluster.simulation.speed.round_trip = ms(20);
            let before = cluster.simulation.traffic.messages;
            for _ in 0..100 {
                cluster.increment(leader);
                cluster.run(ms(10));
                assert!(cluster.unanswered().len() <= 4);
            }
            let messages = cluster.simulation.traffic.messages - before;
            assert!(messages < 1000, "{messages} messages");
        }
    }
}

#[test]
fn the_leader_keeps_a_bounded_record_of_its_messages_to_a_dead_follower() {
    let mut cluster = start(3, 0, |server| {
        server.raft.flow = Flow::Pipelined { messages_max: 4 };
        server.raft.batch_entries_max = 1;
    });
    let [leader, _, dead] = cluster.roles();
    cluster.simulation.crash(dead);
    for _ in 0..50 {
        let write = cluster.increment(leader);
        cluster.await_reply(ms(10), write);
    }
    assert!(cluster.overhead(leader) < 100);
}

#[test]
fn a_follower_that_only_rejects_entries_still_confirms_reads() {
    let mut cluster = start(3, 0, |_| {});
    let [leader, _, dead] = cluster.roles();
    cluster.simulation.crash(dead);
    cluster.simulation.lose(|_, _, message| {
        matches!(message, Message::AppendEntries { .. }) && !is_heartbeat(message)
    });
    cluster.increment(leader);
    cluster.run(ms(1000));
    let read = cluster.read(leader);
    cluster.await_reply(ms(100), read);
}

#[test]
fn a_command_that_waits_at_two_members_during_a_failover_is_answered_at_both() {
    let mut cluster = start(3, 0, |_| {});
    let [leader, second, third] = cluster.roles();
    // Both followers store the command, but nobody can commit it yet.
    cluster
        .simulation
        .lose(|_, _, message| matches!(message, Message::Appended { .. }));
    let request = cluster.call(second, Operation::Delete { key: "x".into() }, true);
    cluster.retry(third, request);
    let calls = cluster.unanswered();
    assert_eq!(calls.len(), 2);
    cluster.run(ms(10));
    cluster.simulation.crash(leader);
    cluster.await_leader(ms(1000));
    cluster.run(ms(10));
    cluster.simulation.interceptor = None;
    for call in calls {
        cluster.await_reply(ms(200), call);
    }
}

#[test]
fn a_member_without_a_leader_keeps_few_calls_and_refuses_them_in_the_end() {
    let mut cluster = start(3, 0, |server| server.raft.pending_max = 2);
    let [_, alone, _] = cluster.roles();
    cluster.simulation.isolate(alone);
    cluster.run(ms(400));
    let kept = [cluster.increment(alone), cluster.read(alone)];
    for excess in [cluster.increment(alone), cluster.read(alone)] {
        assert_eq!(cluster.await_refusal(ms(10), excess), Refusal::Busy);
    }
    for call in kept {
        assert_eq!(cluster.await_refusal(ms(3000), call), Refusal::NotLeader);
    }
}

/// Otherwise each command would wait for two flushes, one after the other.
#[test]
fn the_leader_writes_an_entry_without_waiting_for_its_followers() {
    let mut cluster = start(3, 0, |_| {});
    let [leader, _, _] = cluster.roles();
    cluster.simulation.isolate(leader);
    let before = cluster.state(leader).durable.log.last();
    cluster.increment(leader);
    cluster.run(ms(1));
    assert!(cluster.state(leader).durable.log.last() > before);
}

/// Only a disk that has lost acknowledged writes can bring such a leader about.
#[test]
fn a_member_gives_up_if_its_leader_lacks_a_committed_entry() {
    let mut cluster = Simulation::of(3, Server::new);
    let [member, leader] = [0, 1].map(NodeId);
    cluster.call(member, Request::put("x", "A"));
    // The commit index reaches the journal once writes pause, and so outlasts a restart.
    cluster.run_for(ms(1000));
    cluster.isolate(member);
    cluster.run_for(ms(10));
    cluster.restart(member);
    let remedy = |cluster: &Simulation<Server>| {
        let member = &cluster.members[&member];
        member.machine.remedy(&member.state)
    };
    assert_eq!(remedy(&cluster), None);

    let term = Term(9);
    let command = Command::NoOp;
    let message = Message::AppendEntries {
        term,
        previous: Position::default(),
        entries: vec![Entry { term, command }],
        commit: Index(0),
        round: 0,
    };
    cluster.inject(leader, member, message);
    cluster.run_for(ms(1));
    let advice = remedy(&cluster).expect("advice");
    assert!(advice.contains("index 1 that the leader n1 lacks"));
}
