//! PBFT under load: who keeps a view and who loses it, and what a flood may cost.

use quorate_machine::{Durable as _, NodeId};
use quorate_models::consensus::pbft::{empty_view_change, signed};
use quorate_protocols::consensus::pbft::{
    Checkpoint, Digest, Message, OPERATION_BYTES_MAX, Pbft, Sequence, Service, View,
};
use quorate_protocols::values::kv::Operation;
use quorate_simulation::encoded_bytes;

use super::replicas::{OUTSIDER, Replicas, get, increment, put, request, small};

/// The backups always wait for some batch, for longer than the timeout of a view. The requests are
/// exactly as large as the limits allow, alone and in batches.
#[test]
fn a_busy_primary_keeps_its_view_and_no_call_waits_for_a_timer() {
    let mut cluster = Replicas::new(small());
    cluster.call(cluster.client(), put(0, OPERATION_BYTES_MAX - 1));
    cluster.expect_answers_within(10);
    for key in 0..6 {
        cluster.call(NodeId(key % 5), put(key, small().batch_bytes_max / 2 - 1));
    }
    cluster.expect_answers_within(19);
    (0..6).for_each(|_| cluster.call(cluster.client(), increment()));
    cluster.expect_answers_within(19);
    for round in 0..120 {
        cluster.call(NodeId(round % 5), increment());
        cluster.run(2);
    }
    cluster.expect_answers_within(10);
    cluster.expect_rest_in(View(0));
}

#[test]
fn a_primary_that_ignores_one_request_loses_its_view_however_many_others_it_serves() {
    for (censors, pause_ms) in [(1, 1_000), (2, 10)] {
        let mut cluster = Replicas::new(small());
        cluster.simulation.lose(move |_, to, message| {
            let is_ignored = matches!(message, Message::Request(signed)
                if signed.value.operation == increment());
            is_ignored && to.0 < censors
        });
        // A request for a distant view must not get into the start of the next one.
        let distant = Message::ViewChange(empty_view_change(NodeId(0), View(9)));
        cluster.simulation.inject(NodeId(0), NodeId(1), distant);
        cluster.call(cluster.client(), increment());
        for _ in 0..550_u32.div_ceil(pause_ms) {
            cluster.call(cluster.client(), put(0, 1));
            cluster.run(pause_ms);
        }
        cluster.expect_answers_within(1);
        // The client has learned who the primary is, and reads need none.
        cluster.write(0..1, 10);
        cluster.expect_within(10, "the next view serves", |cluster| {
            cluster
                .states()
                .all(|state| state.durable.view == View(censors))
        });
        cluster.simulation.crash(NodeId(censors));
        cluster.call(NodeId(3), get());
        cluster.expect_answers_within(10);
    }
}

/// The replica that gets no request has no timer, and must follow the others.
#[test]
fn a_request_at_just_enough_backups_replaces_a_dead_primary() {
    for backups in [[1, 2], [2, 3]] {
        let mut cluster = Replicas::new(small());
        cluster.simulation.crash(NodeId(0));
        for backup in backups {
            let request = Message::Request(request(0, 1, put(0, 1)));
            cluster.simulation.inject(OUTSIDER, NodeId(backup), request);
        }
        cluster.expect_within(260, "it is executed", |cluster| {
            cluster.executed() == Sequence(1)
        });
    }
}

/// The backups learn of each other's requests only after they have begun to wait for their own.
#[test]
fn the_calls_of_the_backups_themselves_replace_a_dead_primary() {
    let mut cluster = Replicas::new(small());
    cluster.simulation.crash(NodeId(0));
    cluster.simulation.lose(|_, _, _| true);
    (1..4).for_each(|node| cluster.call(NodeId(node), increment()));
    cluster.run(70);
    cluster.simulation.interceptor = None;
    cluster.expect_answers_within(300);
}

/// The client sends its requests once, and only to some replicas, whose next messages are lost.
#[test]
fn a_faulty_client_cannot_depose_a_correct_primary() {
    let depose = |settings, receivers: &[u64], bytes, loss_ms| {
        let mut cluster = Replicas::new(settings);
        cluster.simulation.lose(|_, _, _| true);
        for client in 0..4 {
            for receiver in receivers {
                let request = Message::Request(request(client, 1, put(0, bytes)));
                cluster
                    .simulation
                    .inject(OUTSIDER, NodeId(*receiver), request);
            }
        }
        cluster.run(loss_ms);
        cluster.simulation.interceptor = None;
        cluster.run(200);
        assert_eq!(cluster.state(NodeId(3)).durable.service.sessions.len(), 4);
        cluster.expect_rest_in(View(0));
    };
    for bytes in [1, 100, 1_000] {
        depose(small(), &[0], bytes, 30);
        depose(small(), &[1, 2], bytes, 30);
    }
    // The pause between the copies of one long request must not hold back the next request.
    let mut sparing = small();
    sparing.timeouts.resend_long_ms = 2 * sparing.timeouts.suspect_ms;
    depose(sparing, &[1, 2], 1_000, 5);
}

/// Otherwise each checkpoint would stall a replica for as long as its disk needs for the state.
#[test]
fn a_checkpoint_does_not_write_the_state_to_the_journal_again() {
    let mut cluster = Replicas::new(small());
    for key in 10..20 {
        cluster.call(cluster.client(), put(key, 1_000));
        cluster.expect_answers_within(10);
    }
    let before = cluster.state(NodeId(1)).durable.clone();
    cluster.write(0..cluster.settings.watermarks.interval, 10);
    let changes = cluster.state(NodeId(1)).durable.changes_since(&before);
    assert!(encoded_bytes(&changes) < encoded_bytes(&before.service) / 2);
}

/// Nothing commits, so everything waits. The cluster checks the limits on memory. On a slow link,
/// more copies of long messages would only delay the first.
#[test]
fn a_flood_during_a_standstill_costs_bounded_memory_and_few_long_messages() {
    let mut settings = Pbft {
        pending_max: 8,
        orders_max: 4,
        ..small()
    };
    settings.timeouts.suspect_ms = 1_000;
    let mut cluster = Replicas::new(settings);
    cluster.monitor().byzantine.insert(NodeId(3));
    cluster
        .simulation
        .lose(|_, to, message| to == NodeId(2) || matches!(message, Message::Commit(_)));
    let mut sent = Vec::new();
    for round in 0..20 {
        let checkpoint = Checkpoint {
            sequence: Sequence(2 * round),
            digest: Digest([7; 32]),
        };
        for node in (0..3).map(NodeId) {
            let messages = [
                Message::Request(request(round % 10, round, put(0, 140))),
                Message::Read(request(round, 1, get())),
                Message::Checkpoint(signed(NodeId(3), checkpoint)),
            ];
            for message in messages {
                cluster.simulation.inject(NodeId(3), node, message);
            }
        }
        sent.extend(cluster.run(1));
    }
    sent.extend(cluster.run(400));
    let pauses = 420 / cluster.settings.timeouts.resend_long_ms as usize;
    for link in [(0, 1), (1, 0), (1, 3), (2, 0)] {
        let mut bytes = 0;
        for (_, _, message) in sent
            .iter()
            .filter(|envelope| (envelope.0.0, envelope.1.0) == link)
        {
            if let Message::PrePrepare { batch, .. } = message {
                bytes += batch.bytes();
            } else if let Message::Request(request) = message {
                bytes += request.value.operation.bytes();
            }
        }
        let limit = (pauses + 1) * cluster.settings.flight_bytes_max;
        assert!(bytes <= limit, "{bytes} bytes on {link:?}");
    }
}

/// Other clients evict the session again and again.
#[test]
fn a_request_takes_effect_at_most_once_whatever_time_its_id_claims() {
    for since in 0..6 {
        let mut claim = request(0, 1, increment());
        claim.value.request_id.since = since;
        let mut service = Service::default();
        let mut effects = 0;
        for sequence in 1..8 {
            service.executed = Sequence(sequence);
            let mut other = request(sequence, 1, Operation::Delete { key: "x".into() });
            other.value.request_id.since = sequence - 1;
            service.execute(&other, 1);
            effects += u32::from(service.execute(&claim, 2));
        }
        assert!(effects <= 1, "since {since}");
    }
}
