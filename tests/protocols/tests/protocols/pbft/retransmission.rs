//! PBFT: retransmission repairs any one fault, without the help of a further view change.
//!
//! A view change or a later checkpoint hides nearly every failure of retransmission, so random runs
//! do not show them. Here one replica is down, so each of the others is needed, and the timeout of
//! a view is long. Each situation is repeated for each kind of message and each of its receivers.

use std::collections::{HashMap, HashSet};
use std::mem::{Discriminant, discriminant};

use quorate_machine::NodeId;
use quorate_protocols::consensus::pbft::{Message, Sequence, View};

use super::replicas::{Replicas, get, put, small};

/// A kind of message, and its receiver.
type Target = (Discriminant<Message>, NodeId);

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The first of these messages is lost, and so are those of the next 50 ms.
    Loss(Target),
    /// The receiver restarts just after the first of these messages.
    Restart(Target),
    /// The same loss hits all receivers, and ends with a restart of all replicas.
    Blackout(Target),
}

/// Makes some writes and a read, and waits for the answers. Returns the targets of all messages.
fn serve(mut cluster: Replicas, bytes: usize, fault: Option<Fault>, view: View) -> Vec<Target> {
    println!("{fault:?} with values of {bytes} bytes");
    let mut replicas: Vec<NodeId> = cluster.simulation.members.keys().copied().collect();
    replicas.retain(|node| *node != cluster.client());
    cluster.simulation.lose(move |_, to, message| match fault {
        Some(Fault::Loss(target)) => (discriminant(message), to) == target,
        Some(Fault::Blackout((kind, _))) => discriminant(message) == kind,
        Some(Fault::Restart(_)) | None => false,
    });
    cluster.call(replicas[0], get());
    cluster.call(replicas[0], put(9, bytes));
    let mut first_sent = HashMap::new();
    let mut targets = Vec::new();
    for ms in 1..600 {
        if ms < 30 && ms % 5 == 0 {
            cluster.call(cluster.client(), put(ms, bytes));
        }
        for (_, to, message) in cluster.tick() {
            let target = (discriminant(&message), to);
            if cluster.simulation.members.contains_key(&to) && !targets.contains(&target) {
                targets.push(target);
                first_sent.insert(target, ms);
            }
        }
        let began = |target, ago| {
            first_sent
                .get(&target)
                .is_some_and(|sent_ms| sent_ms + ago == ms)
        };
        let restarted = match fault {
            Some(Fault::Loss(target)) if began(target, 50) => Vec::new(),
            Some(Fault::Restart(target)) if began(target, 1) => vec![target.1],
            Some(Fault::Blackout(target)) if began(target, 50) => replicas.clone(),
            Some(_) | None => continue,
        };
        cluster.simulation.interceptor = None;
        restarted
            .iter()
            .for_each(|node| cluster.simulation.restart(*node));
    }
    cluster.expect_answers_within(1);
    cluster.expect_one_state_within(1);
    cluster.expect_rest_in(view);
    targets
}

fn assert_survives_each_fault(situation: fn(&mut Replicas, usize), bytes: usize, view: View) {
    let start = || {
        let mut settings = small();
        // A transfer may have to wait for timeouts of its own.
        settings.timeouts.suspect_ms = if view == View(0) { 400 } else { 120 };
        let mut cluster = Replicas::new(settings);
        situation(&mut cluster, bytes);
        cluster
    };
    let mut kinds = HashSet::new();
    for target in serve(start(), bytes, None, view) {
        let blackout = kinds.insert(target.0).then_some(Fault::Blackout(target));
        let faults = [Fault::Loss(target), Fault::Restart(target)];
        for fault in faults.into_iter().chain(blackout) {
            serve(start(), bytes, Some(fault), view);
        }
    }
}

const SHORT: usize = 1;
const LONG: usize = 200;

fn a_backup_is_down(cluster: &mut Replicas, _: usize) {
    cluster.simulation.crash(NodeId(3));
}

/// The new view must carry a batch that its primary has executed, and that n3 has never seen.
fn the_primary_dies(cluster: &mut Replicas, bytes: usize) {
    cluster.simulation.isolate(NodeId(3));
    cluster.call(cluster.client(), put(0, bytes));
    cluster.expect_answers_within(10);
    cluster.simulation.heal();
    cluster.simulation.crash(NodeId(0));
}

fn the_next_primary_is_down(cluster: &mut Replicas, bytes: usize) {
    cluster.simulation.isolate(NodeId(0));
    cluster.simulation.crash(NodeId(1));
    cluster.call(cluster.client(), put(0, bytes));
    cluster.run(220);
    cluster.simulation.heal();
    cluster.simulation.crash(NodeId(1));
}

fn a_replica_is_needed_that_lacks_the_state(cluster: &mut Replicas, _: usize) {
    cluster.simulation.isolate(NodeId(3));
    cluster.write(0..5, 10);
    cluster.simulation.heal();
    cluster.simulation.crash(NodeId(2));
}

#[test]
fn short_requests_are_ordered_despite_any_fault() {
    assert_survives_each_fault(a_backup_is_down, SHORT, View(0));
}

#[test]
fn long_requests_are_ordered_despite_any_fault() {
    assert_survives_each_fault(a_backup_is_down, LONG, View(0));
}

#[test]
fn the_next_view_starts_despite_any_fault() {
    assert_survives_each_fault(the_primary_dies, LONG, View(1));
}

#[test]
fn a_state_is_transferred_despite_any_fault() {
    assert_survives_each_fault(a_replica_is_needed_that_lacks_the_state, SHORT, View(0));
}

#[test]
fn a_view_without_a_primary_is_skipped_despite_any_fault() {
    assert_survives_each_fault(the_next_primary_is_down, SHORT, View(2));
}

/// The old primary has orders that nobody else has seen, and must drop them to vote again.
#[test]
fn a_primary_that_missed_the_end_of_its_view_joins_the_next() {
    let mut cluster = Replicas::new(small());
    cluster.simulation.isolate(NodeId(0));
    (0..2).for_each(|key| cluster.call(NodeId(0), put(key, SHORT)));
    cluster.run(1);
    cluster.simulation.crash(NodeId(0));
    cluster.write(0..1, 300);
    cluster.simulation.heal();
    cluster.simulation.crash(NodeId(3));
    cluster.write(1..3, 100);
}

/// Had it gone on from view to view alone, the others would need as long to reach it.
#[test]
fn a_replica_that_was_cut_off_for_long_is_of_use_after_one_view_change() {
    let mut cluster = Replicas::new(small());
    cluster.simulation.isolate(NodeId(3));
    cluster.call(NodeId(3), put(0, SHORT));
    cluster.run(2_000);
    cluster.simulation.heal();
    cluster.simulation.crash(NodeId(0));
    cluster.expect_answers_within(300);
}

/// The cluster checks that the low watermark of n3 does not fall.
#[test]
fn a_view_may_start_before_the_stable_checkpoint_of_a_backup() {
    let mut cluster = Replicas::new(small());
    cluster.write(0..3, 10);
    cluster.simulation.lose(|from, to, message| {
        matches!(message, Message::Checkpoint(_)) && to != NodeId(3)
            || matches!(message, Message::ViewChange(_)) && from == NodeId(3)
            || matches!(message, Message::Request(signed) if signed.value.operation == put(9, 100))
                && to == NodeId(0)
    });
    cluster.write(3..4, 10);
    cluster.write(9..10, 300);
}

#[test]
fn a_node_is_served_if_it_reaches_one_replica_more_than_may_be_faulty() {
    for caller in [NodeId(1), NodeId(4)] {
        let mut cluster = Replicas::new(small());
        cluster
            .simulation
            .lose(|from, _, message| matches!(message, Message::Answer(_)) && from.0 > 1);
        cluster.call(caller, put(0, SHORT));
        cluster.expect_answers_within(10);
    }
}

/// Only the backups can supply the batch, and they send a long one only on request. They must also
/// vote for it again, although they have executed it and no client waits any more.
#[test]
fn a_new_primary_executes_a_carried_batch_that_it_has_never_seen() {
    let mut cluster = Replicas::new(small());
    cluster.simulation.lose(|_, to, message| {
        if let Message::PrePrepare { order, .. } = message {
            return to == NodeId(1) && order.value.0.view == View(0);
        }
        matches!(message, Message::Prepare(vote)
            if vote.value.0.view == View(1) && vote.value.0.sequence == Sequence(1))
    });
    cluster.write(0..1, 10);
    cluster.simulation.crash(NodeId(0));
    cluster.write(1..2, 400);
    cluster.simulation.interceptor = None;
    cluster.expect_one_state_within(100);
    cluster.expect_rest_in(View(1));
}

/// The others answer the client without n3, and no checkpoint follows that would alert it.
#[test]
fn a_backup_that_knows_of_an_order_executes_it_without_further_calls() {
    for later_writes in [0, 1] {
        let mut settings = small();
        settings.watermarks.interval = 4;
        settings.watermarks.window = 8;
        let mut cluster = Replicas::new(settings);
        // It misses the commits of the last write, or everything about the last but one.
        cluster.simulation.lose(move |_, to, message| {
            to == NodeId(3) && (later_writes > 0 || matches!(message, Message::Commit(_)))
        });
        cluster.write(0..1, 10);
        cluster.simulation.interceptor = None;
        cluster.write(0..later_writes, 10);
        cluster.expect_one_state_within(100);
    }
}
