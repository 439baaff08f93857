//! PBFT under every fault at once: a bad network, crashes, Byzantine replicas and a faulty client.
//!
//! The seed draws the size of the cluster and its limits. `cluster.rs` checks safety all along. The
//! Byzantine replicas here tell lies that are properly signed; `forgeries.rs` has the other kind.

use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};
use quorate_models::pbft::Symbolic;
use quorate_protocols::consensus::pbft::{
    Answer, Assignment, Batch, Checkpoint, Commit, Digest, Keys as _, Message, Pbft, PrePrepare,
    Prepare, Reading, Reads, Sequence, Sizes, View, Watermarks,
};
use quorate_protocols::values::kv::{CLIENTS_MAX, Operation, Reply};

use super::cluster::{
    Cluster, OUTSIDER, Replica, Sent, empty_view_change, get, increment, put, request, signed,
    small,
};
use crate::simulation::{FAST, Simulation};

fn any_settings(seed: u64) -> Replica {
    let mut dice = Simulation::<Replica>::new([], FAST, seed);
    let interval = *dice.any_of(&[1, 2, 3]);
    Pbft {
        sizes: Sizes::of(*dice.any_of(&[4, 4, 4, 4, 4, 4, 5, 7])),
        watermarks: Watermarks {
            interval,
            window: 2 * interval,
        },
        orders_max: *dice.any_of(&[1, 2, 4]),
        short_bytes_max: *dice.any_of(&[90, 1_000]),
        page_bytes_max: *dice.any_of(&[150, 400, 1_000]),
        reads: *dice.any_of(&[Reads::Optimistic, Reads::Optimistic, Reads::Ordered]),
        clients_max: *dice.any_of(&[3, CLIENTS_MAX]),
        pending_max: *dice.any_of(&[3, 100]),
        ..small()
    }
}

/// Another message that the Byzantine sender of `message` can sign. Its lies fit together: it votes
/// for the batch that it has made up as a primary.
fn lie(me: NodeId, mut message: Message) -> Message {
    let made_up = |it: Assignment| Batch(vec![request(0, it.sequence.0, put(0, 1))]);
    let other = |it: Assignment| Assignment {
        digest: Symbolic::Checked.digest(&made_up(it)),
        ..it
    };
    let wrong = |answer: &Answer| Answer {
        view: answer.view.next(),
        reply: Reply::Value(None),
        ..answer.clone()
    };
    match &mut message {
        Message::PrePrepare { order, batch } => {
            *batch = made_up(order.value.0);
            *order = signed(me, PrePrepare(other(order.value.0)));
        }
        Message::Prepare(vote) => *vote = signed(me, Prepare(other(vote.value.0))),
        Message::Commit(vote) => *vote = signed(me, Commit(other(vote.value.0))),
        Message::Answer(it) => *it = signed(me, wrong(&it.value)),
        Message::Reading(it) => *it = signed(me, Reading(wrong(&it.value.0))),
        Message::Checkpoint(vote) => {
            let digest = Digest([7; 32]);
            let sequence = vote.value.sequence;
            *vote = signed(me, Checkpoint { sequence, digest });
        }
        Message::ViewChange(change) => *change = empty_view_change(me, change.value.view),
        Message::NewView(start) => {
            start.value.pre_prepares.pop();
            *start = signed(me, start.value.clone());
        }
        Message::Status { executed, .. } => *executed = Sequence(0),
        Message::Fetch { index, .. } => *index += 1,
        Message::State { page, .. } | Message::Page { page, .. } => page.entries.clear(),
        Message::Patches { patches, .. } => patches[0].pieces.clear(),
        Message::Request(it) | Message::Read(it) => it.value.operation = increment(),
    }
    message
}

/// Lets the Byzantine replicas tell some nodes the truth, some a lie, some both, and some nothing.
fn equivocate(cluster: &mut Cluster) {
    let faulty = cluster.faulty;
    let manners: Vec<u64> = (0..=OUTSIDER.0).map(|_| cluster.net.below(6)).collect();
    cluster.intercept(
        move |from, to, message| match manners[usize::try_from(to.0).unwrap()] {
            0 | 1 if faulty.contains(from) => vec![lie(from, message)],
            2 if faulty.contains(from) => vec![lie(from, message.clone()), message],
            3 if faulty.contains(from) => Vec::new(),
            _ => vec![message],
        },
    );
}

/// Sends one node an old message, a request with any id, or a claim to be far ahead.
fn meddle(cluster: &mut Cluster, overheard: &[Sent]) {
    let from = cluster.faulty.iter().next().unwrap_or(OUTSIDER);
    let to = cluster.client();
    let net = &mut cluster.net;
    let to = NodeId(net.below(to.0 + 1));
    let message = match net.below(8) {
        0 => {
            let mut request = request(net.below(3), net.below(4), put(net.below(2), 1)).value;
            request.request_id.since = *net.any_of(&[0, 5, u64::MAX]);
            Message::Request(signed(OUTSIDER, request))
        }
        1 => Message::ViewChange(empty_view_change(from, View(net.below(9)))),
        2 => {
            let sequence = Sequence(6 * net.below(9));
            let digest = Digest([7; 32]);
            Message::Checkpoint(signed(from, Checkpoint { sequence, digest }))
        }
        _ if overheard.is_empty() => return,
        _ => net.any_of(overheard).2.clone(),
    };
    net.inject(from, to, message);
}

fn call_anywhere(cluster: &mut Cluster) {
    let up = cluster.net.members.keys().copied();
    let nodes: Vec<NodeId> = up.filter(|it| !cluster.faulty.contains(*it)).collect();
    let node = *cluster.net.any_of(&nodes);
    let key = cluster.net.below(8);
    let operation = match cluster.net.below(8) {
        0..3 => increment(),
        3..5 => get(),
        5..7 => put(key, *cluster.net.any_of(&[100, 100, 300])),
        _ => Operation::Delete {
            key: key.to_string(),
        },
    };
    cluster.call(node, operation);
}

fn storm(seed: u64) {
    println!("seed {seed}");
    let mut cluster = Cluster::new(any_settings(seed), seed);
    let Sizes { honest, .. } = cluster.settings.sizes;
    let first = cluster.net.below(3);
    let doomed: NodeSet = (first..).map(NodeId).take(honest - 1).collect();
    if cluster.net.below(3) > 0 {
        cluster.faulty = doomed;
    }
    let mut overheard = Vec::new();
    for _ in 0..5 {
        cluster.net.shake(Duration::from_millis(100));
        cluster.abandon_lost_calls();
        equivocate(&mut cluster);
        for _ in 0..3 {
            for _ in 0..cluster.net.below(4) {
                call_anywhere(&mut cluster);
                meddle(&mut cluster, &overheard);
                meddle(&mut cluster, &overheard);
            }
            let ms = *cluster.net.any_of(&[3, 10, 60]);
            overheard.extend(cluster.run(ms));
        }
    }

    // The network heals, and the lies go on.
    cluster.net.heal();
    cluster.expect_answers_within(5_000);

    // As many replicas as may fail do so for good, so that each of the others is needed.
    for node in doomed {
        cluster.net.crash(node);
    }
    cluster.write(0..cluster.settings.watermarks.window, 5_000);
    cluster.call(cluster.client(), get());
    cluster.expect_answers_within(5_000);
    cluster.run(500);
    cluster.expect_one_state_within(1);
    let view = cluster.correct().next().unwrap().durable.view;
    cluster.expect_rest_in(view);
    for state in cluster.correct() {
        let volatile = &state.volatile;
        assert!(volatile.pending.is_empty() && volatile.reads.is_empty());
        assert!(volatile.votes.is_empty() && volatile.fetching.is_none());
    }
}

macro_rules! storms {
    ($($name:ident: $seeds:expr,)+) => {
        $(#[test]
        fn $name() {
            for seed in $seeds {
                storm(seed);
            }
        })+
    };
}

storms! {
    the_promises_outlast_storms_1: 0..8,
    the_promises_outlast_storms_2: 8..16,
    the_promises_outlast_storms_3: 16..24,
    the_promises_outlast_storms_4: 24..32,
    the_promises_outlast_storms_5: 32..40,
    the_promises_outlast_storms_6: 40..48,
}
