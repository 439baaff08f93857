//! PBFT: a replica that lacks a state gets it, whatever the sources do, and never goes back.

use std::collections::BTreeMap;

use quorate_machine::NodeId;
use quorate_models::consensus::pbft::signed;
use quorate_protocols::consensus::pbft::{Message, Pbft, ROUNDS_MAX, Signature, Sizes, View};
use quorate_protocols::values::kv::Operation;

use super::replicas::{OUTSIDER, Replica, Replicas, increment, put, request, small};
use crate::harness::is_ignored;

const SOURCE: NodeId = NodeId(1);
const LAGGARD: NodeId = NodeId(3);

/// A cluster whose laggard has missed several pages of writes. The laggard waits for the last of
/// them, and can learn only from the state that it is done.
fn lagging(settings: Replica) -> Replicas {
    let mut cluster = Replicas::new(settings);
    cluster.simulation.isolate(LAGGARD);
    cluster.write(0..7, 10);
    for node in [NodeId(0), LAGGARD] {
        let key = "long key".repeat(10);
        let value = "v".into();
        let last = Message::Request(request(0, 1, Operation::Put { key, value }));
        cluster.simulation.inject(OUTSIDER, node, last);
    }
    cluster.run(10);
    cluster.simulation.heal();
    cluster
}

fn is_page(message: &Message) -> bool {
    matches!(message, Message::State { .. } | Message::Parts { .. })
}

/// The messages that transfer the stable state, which any replica can keep and send at any time.
fn pages(cluster: &Replicas) -> impl Iterator<Item = Message> + use<> {
    let durable = &cluster.state(SOURCE).durable;
    let stable = durable.stable.clone().unwrap();
    let checkpoint = stable.checkpoint;
    let trees = &cluster.state(SOURCE).volatile.trees;
    let tree = trees.get(&checkpoint.sequence).unwrap();
    let mut messages = vec![Message::State {
        stable,
        root: tree.root(),
        base: None,
        parts: Vec::new(),
    }];
    // Four nodes of these states fill a message.
    for chunk in tree.parts(None).collect::<Vec<_>>().chunks(4) {
        let parts = chunk.to_vec();
        messages.push(Message::Parts { checkpoint, parts });
    }
    messages.into_iter()
}

fn send_to_laggard(cluster: &mut Replicas, messages: impl Iterator<Item = Message>) {
    messages.for_each(|message| cluster.simulation.inject(SOURCE, LAGGARD, message));
    cluster.run(2);
}

/// The laggard must not blame the primary for its wait: alone in a later view, it could not vote.
#[test]
fn any_one_replica_can_finish_a_transfer_after_a_long_silence() {
    for helper in (0..3).map(NodeId) {
        let mut cluster = lagging(small());
        cluster.simulation.isolate(LAGGARD);
        let begun = pages(&cluster).take(2);
        send_to_laggard(&mut cluster, begun);
        cluster.run(600);
        cluster.simulation.heal();
        cluster
            .simulation
            .lose(move |from, _, message| is_page(message) && from != helper);
        cluster.expect_one_state_within(200);
        cluster.expect_rest_in(View(0));
    }
}

/// The senders still keep states for the first round, which the laggard no longer needs.
#[test]
fn a_replica_that_restarts_between_two_rounds_catches_up() {
    for helper in [SOURCE, NodeId(2)] {
        let mut cluster = lagging(small());
        cluster
            .simulation
            .lose(|from, _, message| is_page(message) && from != SOURCE);
        cluster.run(50);
        cluster.simulation.isolate(LAGGARD);
        cluster.write(0..4, 10);
        cluster.simulation.heal();
        cluster.simulation.restart(LAGGARD);
        cluster
            .simulation
            .lose(move |from, _, message| is_page(message) && from != helper);
        cluster.write(0..2, 10);
        cluster.expect_one_state_within(200);
    }
}

/// The Byzantine n2 offers its latest state and never sends the rest. In the name of the laggard,
/// it also tells the other sources that they need not keep their states.
fn interfere(cluster: &mut Replicas) {
    let me = NodeId(2);
    let stable = |node| cluster.state(node).durable.stable.as_ref();
    let mut forged = signed(LAGGARD, stable(me).unwrap().checkpoint);
    forged.signature = Signature::default();
    let replayed = stable(LAGGARD).map(|stable| signed(LAGGARD, stable.checkpoint));
    for vote in replayed.into_iter().chain([forged]) {
        for source in [NodeId(0), NodeId(1)] {
            let vote = Message::Checkpoint(vote.clone());
            cluster.simulation.inject(me, source, vote);
        }
    }
    let mut pages = pages(cluster);
    if let (Some(offer), Some(_)) = (pages.next(), pages.next()) {
        cluster.simulation.inject(me, LAGGARD, offer);
    }
}

/// Each message of the first round takes as long as four checkpoints, so only later rounds can
/// close the gap. These are lost for a while, which must not cost the pages that have arrived.
fn assert_catches_up_under_load(settings: Replica, duration_ms: u64) {
    let mut cluster = lagging(settings);
    cluster.simulation.lose(|_, _, message| is_page(message));
    let mut on_their_way = Vec::new();
    let mut second_round_ms = None;
    let mut asked = BTreeMap::new();
    for ms in 0..duration_ms {
        if ms % 10 == 0 {
            // One value is larger than a small page.
            let key = ms / 10 % 8;
            cluster.call(LAGGARD, put(key, if key == 0 { 500 } else { 100 }));
        }
        if ms > 110 && ms % 3 == 0 {
            interfere(&mut cluster);
        }
        for (from, to, message) in cluster.tick() {
            let loan = cluster.state(from).volatile.loans.get(&to);
            let is_later_round = loan.is_some_and(|loan| loan.base.is_some());
            if let Message::Fetch {
                checkpoint, wanted, ..
            } = message
            {
                let times = asked.entry((to, checkpoint, wanted)).or_insert(0);
                *times += 1;
                assert!(*times <= 2, "copies of a page would fill a slow link");
            } else if is_page(&message) && is_later_round {
                if ms > *second_round_ms.get_or_insert(ms) + 50 {
                    on_their_way.push((ms, from, to, message));
                }
            } else if is_page(&message) && from != NodeId(2) {
                on_their_way.push((ms + 80, from, to, message));
            }
        }
        for (_, from, to, page) in on_their_way.extract_if(.., |in_flight| in_flight.0 == ms) {
            cluster.simulation.inject(from, to, page);
        }
    }
    cluster.expect_one_state_within(1);
    cluster.expect_rest_in(View(0));
}

#[test]
fn a_slow_transfer_of_many_pages_ends_despite_writes_and_a_byzantine_rival() {
    let mut settings = small();
    settings.timeouts.resend_long_ms = settings.timeouts.resend_ms;
    assert_catches_up_under_load(settings, 700);
}

#[test]
fn a_slow_transfer_of_one_page_ends_despite_writes_and_a_byzantine_rival() {
    let settings = Pbft {
        page_bytes_max: 4_000,
        transfer_bytes: 4_000,
        ..small()
    };
    assert_catches_up_under_load(settings, 300);
}

/// The Byzantine source needs no request, and never lets a timeout pass.
#[test]
fn a_source_that_keeps_sending_outdated_states_loses_its_turn() {
    let mut cluster = lagging(small());
    cluster
        .simulation
        .lose(|from, _, message| from == SOURCE && is_page(message));
    let first = pages(&cluster).take(1);
    send_to_laggard(&mut cluster, first);
    cluster.write(0..2, 10);
    for _ in 0..ROUNDS_MAX + 9 {
        let outdated = pages(&cluster);
        cluster.write(0..6, 10);
        send_to_laggard(&mut cluster, outdated);
    }
    cluster.expect_one_state_within(1);
}

/// The laggard hears the checkpoint votes of only f + 1 replicas, more often than `resend_ms`.
#[test]
fn a_replica_catches_up_under_load_although_one_link_is_cut() {
    let mut cluster = Replicas::new(small());
    cluster.simulation.isolate(LAGGARD);
    cluster.write(0..8, 10);
    cluster.simulation.faults.partitions = [(SOURCE, LAGGARD)].into();
    (0..25).for_each(|_| cluster.write(0..8, 10));
    cluster.expect_one_state_within(1);
}

/// The cluster checks that no replica executes a sequence number twice.
#[test]
fn a_state_that_execution_has_reached_is_not_installed() {
    let mut cluster = Replicas::new(small());
    cluster.simulation.isolate(LAGGARD);
    let mut sent = Vec::new();
    // The laggard will execute all three at once, and its journal must have the deletion too.
    let delete = Operation::Delete { key: "0".into() };
    for operation in [put(0, 300), put(1, 300), delete] {
        cluster.call(cluster.client(), operation);
        sent.extend(cluster.run(10));
    }
    let mut state = pages(&cluster);
    send_to_laggard(&mut cluster, state.by_ref().take(1));
    sent.retain(|(_, to, message)| *to == LAGGARD && !matches!(message, Message::Checkpoint(_)));
    send_to_laggard(&mut cluster, sent.into_iter().map(|(.., message)| message));
    send_to_laggard(&mut cluster, state);
    cluster.expect_one_state_within(1);

    // A replica that fetches does not suspect the primary, which could use that to keep its view.
    cluster.write(0..1, 10);
    cluster.run(5);
    let backup = &cluster.simulation.members[&NodeId(2)];
    let offer = pages(&cluster).next().unwrap();
    assert!(is_ignored(&backup.machine, &backup.state, NodeId(0), offer));
}

/// The view starts at the checkpoint of the state, or at a later one. In that case the old pages
/// arrive after all, and the cluster checks that the low watermark does not fall.
#[test]
fn a_transfer_survives_a_view_change() {
    for (pages_before, writes) in [(0, 2), (1, 2), (1, 0)] {
        let mut cluster = lagging(small());
        cluster.simulation.isolate(LAGGARD);
        let mut state = pages(&cluster);
        send_to_laggard(&mut cluster, state.by_ref().take(pages_before));
        cluster.write(0..writes, 10);
        cluster.run(5);
        cluster.simulation.heal();
        cluster.simulation.crash(NodeId(0));
        // Without commits, nothing but the new view can end the transfer.
        cluster
            .simulation
            .lose(|_, _, message| is_page(message) || matches!(message, Message::Commit(_)));
        cluster.call(cluster.client(), increment());
        cluster.expect_within(400, "the next view starts", |cluster| {
            cluster.state(LAGGARD).durable.stable.is_some()
        });
        if writes > 0 {
            send_to_laggard(&mut cluster, state);
        }
        cluster.run(10);
        cluster.simulation.interceptor = None;
        cluster.expect_one_state_within(500);
    }
}

/// The laggard waits for a request that the others have long executed, and no state reaches it.
#[test]
fn a_replica_does_not_blame_the_primary_for_a_wait_between_two_rounds() {
    let mut cluster = lagging(small());
    cluster.expect_one_state_within(50);
    cluster
        .simulation
        .lose(|_, to, message| to == LAGGARD && !matches!(message, Message::Checkpoint(_)));
    let awaited = Message::Request(request(0, 2, put(0, 1)));
    cluster.simulation.inject(OUTSIDER, LAGGARD, awaited);
    // These end at a checkpoint, since nothing would tell the laggard of a later batch.
    cluster.write(0..3, 10);
    cluster.run(600);
    cluster.simulation.interceptor = None;
    cluster.expect_one_state_within(200);
    cluster.expect_rest_in(View(0));
}

#[test]
fn a_replica_passes_on_a_state_that_it_has_only_received() {
    let sizes = Sizes::of(7);
    let mut cluster = Replicas::new(Pbft { sizes, ..small() });
    let second = NodeId(4);
    cluster.simulation.isolate(LAGGARD);
    cluster.simulation.isolate(second);
    cluster.write(0..7, 10);
    cluster.simulation.heal();
    cluster
        .simulation
        .lose(move |from, to, message| is_page(message) && to == second && from != LAGGARD);
    cluster.write(7..8, 10);
    cluster.expect_one_state_within(200);
}

/// A source that could send one true node before each timeout would keep its turn almost forever.
#[test]
fn an_answer_that_is_neither_complete_nor_full_is_ignored() {
    let mut cluster = lagging(small());
    cluster.simulation.isolate(LAGGARD);
    let mut state = pages(&cluster);
    send_to_laggard(&mut cluster, state.by_ref().take(1));
    let laggard = &cluster.simulation.members[&LAGGARD];
    let ignores = |message| is_ignored(&laggard.machine, &laggard.state, SOURCE, message);
    let mut answer = state.next().unwrap();
    assert!(!ignores(answer.clone()));
    if let Message::Parts { parts, .. } = &mut answer {
        parts.truncate(1);
    }
    assert!(ignores(answer));
}
