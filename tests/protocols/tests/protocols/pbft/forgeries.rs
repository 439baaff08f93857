//! PBFT: a message that does not prove what it claims has no effect.
//!
//! A cluster goes through ordering, reads, a state transfer and a view change. Just before a useful
//! message arrives, its receiver is offered copies that have one defect each. The adversary may use
//! any key, because any author could be the Byzantine one.

use std::collections::HashSet;
use std::mem::discriminant;

use quorate_machine::{Input, NodeId, State};
use quorate_models::consensus::pbft::signed;
use quorate_protocols::consensus::pbft::{
    Answer, Assignment, Batch, Certificate, Checkpoint, Commit, Digest, Keys as _, Message,
    NewView, Node, OPERATION_BYTES_MAX, Part, PrePrepare, Prepare, Proof, Reading, Request,
    Sequence, Signature, Signed, Stable, Statement, Timer, View, ViewChange,
};
use quorate_protocols::values::kv::{self, Operation};

use super::replicas::{OUTSIDER, Replica, Replicas, Sent, get, increment, put, request, small};
use crate::harness::{give, is_ignored};

const FALSE_DIGEST: Digest = Digest([7; 32]);

/// A copy of the value, changed by `change`.
fn with<T: Clone>(value: &T, change: impl FnOnce(&mut T)) -> T {
    let mut copy = value.clone();
    change(&mut copy);
    copy
}

fn garbled<T: Clone>(genuine: &Signed<T>) -> Signed<T> {
    with(genuine, |forged| forged.signature = Signature::default())
}

/// The statement with a false signature, as signed by each of `unfit`, and with each of the
/// `defects` under its author's signature.
fn spoiled<T: Statement + Clone>(
    genuine: &Signed<T>,
    unfit: &[NodeId],
    defects: impl IntoIterator<Item = T>,
) -> impl Iterator<Item = Signed<T>> {
    let mut all = vec![garbled(genuine)];
    all.extend(unfit.iter().map(|by| signed(*by, genuine.value.clone())));
    all.extend(defects.into_iter().map(|defect| signed(genuine.by, defect)));
    all.into_iter()
}

fn false_proofs(proof: &Proof) -> [Proof; 4] {
    [
        with(proof, |proof| proof.0.push(proof.0[0].clone())),
        with(proof, |proof| proof.0.truncate(1)),
        with(proof, |proof| proof.0[0] = proof.0[1].clone()),
        with(proof, |proof| proof.0[0].1 = Signature::default()),
    ]
}

fn false_stables(stable: &Stable) -> [Stable; 4] {
    false_proofs(&stable.proof).map(|proof| with(stable, |stable| stable.proof = proof))
}

const FALSE_NODES: [Node; 2] = [
    Node::Page(Vec::new()),
    Node::Digests([Some(FALSE_DIGEST), None, None, None]),
];

/// Copies of the parts, in each of which one node is false.
fn false_parts(parts: &[Part]) -> impl Iterator<Item = Vec<Part>> {
    (0..parts.len()).flat_map(|index| {
        FALSE_NODES.map(|node| {
            with(&parts.to_vec(), |parts| {
                parts[index].node = node;
                parts[index].kept = 0;
            })
        })
    })
}

fn too_large(request: &Request) -> Request {
    let key = "k".repeat(OPERATION_BYTES_MAX + 1);
    with(request, |request| {
        request.operation = Operation::Get { key }
    })
}

fn answers_to_other_calls(answer: &Answer) -> [Answer; 3] {
    [
        with(answer, |answer| answer.client = OUTSIDER),
        with(answer, |answer| answer.request_id.serial -= 1),
        with(answer, |answer| answer.of = kv::Digest(7)),
    ]
}

/// A view has the same primary as the view that is four later.
fn other_assignments(assignment: &Assignment) -> [Assignment; 3] {
    [
        with(assignment, |assignment| assignment.view.0 += 4),
        with(assignment, |assignment| assignment.sequence.0 += 100),
        with(assignment, |assignment| assignment.digest = FALSE_DIGEST),
    ]
}

fn false_orders(receiver: &Replica, order: &Signed<PrePrepare>, batch: &Batch) -> Vec<Message> {
    let unfit = [NodeId((order.by.0 + 1) % 4), OUTSIDER];
    let defects = other_assignments(&order.value.0).map(PrePrepare);
    let orders = spoiled(order, &unfit, defects).map(|order| (order, batch.clone()));
    let puts = |count, bytes| {
        (0..count)
            .map(|client| request(client, 1, put(0, bytes)))
            .collect()
    };
    let malformed = [
        vec![request(0, 1, get()), garbled(&request(1, 1, get()))],
        puts(u64::from(receiver.batch_requests_max) + 1, 1),
        puts(2, receiver.batch_bytes_max / 2),
        puts(1, OPERATION_BYTES_MAX),
    ];
    let batches = malformed.map(Batch).map(|batch| {
        let assignment = with(&order.value.0, |assignment| {
            assignment.digest = receiver.keys.digest(&batch);
        });
        (signed(order.by, PrePrepare(assignment)), batch)
    });
    let all = orders.chain(batches);
    all.map(|(order, batch)| Message::PrePrepare { order, batch })
        .collect()
}

/// A certificate with the prepares of `voters`.
fn certificate(view: u64, sequence: u64, voters: [u64; 2]) -> Certificate {
    let assignment = Assignment {
        view: View(view),
        sequence: Sequence(sequence),
        digest: FALSE_DIGEST,
    };
    let vote = |by| (by, signed(by, Prepare(assignment)).signature);
    Certificate {
        assignment,
        pre_prepare: signed(NodeId(view % 4), PrePrepare(assignment)).signature,
        prepares: Proof(voters.map(NodeId).map(vote).into()),
    }
}

fn false_view_changes(change: &ViewChange) -> Vec<ViewChange> {
    let stable = change.stable.as_ref().expect("a checkpoint is stable");
    let low = stable.checkpoint.sequence.0;
    let valid = certificate(0, low + 1, [1, 2]);
    let mut unproved = vec![
        certificate(0, low + 1, [0, 1]),
        certificate(0, low + 1, [1, OUTSIDER.0]),
        certificate(0, low, [1, 2]),
        certificate(0, low + 100, [1, 2]),
        certificate(change.view.0, low + 1, [2, 3]),
        with(&valid, |certificate| {
            certificate.pre_prepare = Signature::default();
        }),
    ];
    let proofs = false_proofs(&valid.prepares);
    unproved.extend(proofs.map(|proof| with(&valid, |certificate| certificate.prepares = proof)));
    let later = certificate(0, low + 2, [1, 2]);
    let mut lists: Vec<_> = unproved
        .into_iter()
        .map(|certificate| vec![certificate, later.clone()])
        .collect();
    // Copies would make the new view too large to send.
    lists.push(vec![valid.clone(), later.clone(), later]);
    lists.push(vec![valid.clone(), valid]);
    let lists = lists.into_iter();
    let changes = lists.map(|list| with(change, |change| change.prepared = list));
    let stables =
        false_stables(stable).map(|stable| with(change, |change| change.stable = Some(stable)));
    changes.chain(stables).collect()
}

fn false_new_views(receiver: &Replica, primary: NodeId, start: &NewView) -> Vec<NewView> {
    let order = |assignment| {
        (
            assignment,
            signed(primary, PrePrepare(assignment)).signature,
        )
    };
    // These have the orders that follow from their view changes, so only the latter are wrong.
    let from_changes = |changes| {
        let (_, obligations) = receiver.carried_over(&changes);
        let view = start.view;
        let assignments = obligations
            .into_iter()
            .map(|(sequence, digest)| Assignment {
                view,
                sequence,
                digest,
            });
        NewView {
            view,
            changes,
            pre_prepares: assignments.map(order).collect(),
        }
    };
    let (node, change) = start.changes.last().unwrap();
    let mut defects = false_view_changes(&change.value);
    defects.push(with(&change.value, |change| {
        change.view = change.view.next();
    }));
    let counted_twice = start.changes.first().unwrap().1.clone();
    let replacements = spoiled(change, &[OUTSIDER], defects).chain([counted_twice]);
    let replaced = |change| {
        with(&start.changes, |changes| {
            drop(changes.insert(*node, change));
        })
    };
    let mut all: Vec<_> = replacements.map(replaced).map(from_changes).collect();
    let too_few = with(&start.changes, |changes| {
        changes.retain(|other, _| other != node);
    });
    all.push(from_changes(too_few));

    let last = start.pre_prepares.len() - 1;
    let (assignment, _) = start.pre_prepares[last];
    for other in other_assignments(&assignment) {
        all.push(with(start, |start| start.pre_prepares[last] = order(other)));
        all.push(with(start, |start| start.pre_prepares[last].0 = other));
        all.push(with(start, |start| start.pre_prepares.push(order(other))));
    }
    all.push(with(start, |start| start.pre_prepares.truncate(last)));
    all.push(with(start, |start| start.pre_prepares[last].1.0.clear()));
    all
}

fn forgeries(receiver: &Replica, message: &Message) -> Vec<Message> {
    match message.clone() {
        Message::Request(request) => {
            let all = spoiled(&request, &[], [too_large(&request.value)]);
            all.map(Message::Request).collect()
        }
        Message::Read(read) => {
            let write = with(&read.value, |request| request.operation = increment());
            let all = spoiled(&read, &[], [too_large(&read.value), write]);
            all.map(Message::Read).collect()
        }
        Message::PrePrepare { order, batch } => false_orders(receiver, &order, &batch),
        Message::Prepare(prepare) => {
            let unfit = [
                OUTSIDER,
                receiver.me,
                receiver.sizes.primary(prepare.value.0.view),
            ];
            let all = spoiled(
                &prepare,
                &unfit,
                other_assignments(&prepare.value.0).map(Prepare),
            );
            all.map(Message::Prepare).collect()
        }
        Message::Commit(commit) => {
            let all = spoiled(
                &commit,
                &[OUTSIDER],
                other_assignments(&commit.value.0).map(Commit),
            );
            all.map(Message::Commit).collect()
        }
        Message::Answer(answer) => {
            let all = spoiled(&answer, &[OUTSIDER], answers_to_other_calls(&answer.value));
            all.map(Message::Answer).collect()
        }
        Message::Reading(reading) => {
            let others = answers_to_other_calls(&reading.value.0).map(Reading);
            let all = spoiled(&reading, &[OUTSIDER], others);
            all.map(Message::Reading).collect()
        }
        Message::Checkpoint(vote) => {
            let between: Checkpoint = with(&vote.value, |checkpoint| checkpoint.sequence.0 += 1);
            let all = spoiled(&vote, &[OUTSIDER], [between]);
            all.map(Message::Checkpoint).collect()
        }
        Message::ViewChange(change) => {
            let all = spoiled(&change, &[OUTSIDER], false_view_changes(&change.value));
            all.map(Message::ViewChange).collect()
        }
        Message::NewView(start) => {
            let defects = false_new_views(receiver, start.by, &start.value);
            let all = spoiled(&start, &[NodeId(0), OUTSIDER], defects);
            all.map(Message::NewView).collect()
        }
        Message::Status { .. } | Message::Fetch { .. } => Vec::new(),
        Message::State { .. } | Message::Parts { .. } => false_parts_of_states(message),
    }
}

fn false_parts_of_states(message: &Message) -> Vec<Message> {
    let mut all = Vec::new();
    if let Message::State {
        stable,
        root,
        base,
        parts,
    } = message
    {
        let state = |stable, root, parts| Message::State {
            stable,
            root,
            base: *base,
            parts,
        };
        let false_roots = FALSE_NODES.map(|node| with(root, |root| root.node = node));
        all.extend(false_stables(stable).map(|stable| state(stable, root.clone(), parts.clone())));
        all.extend(false_roots.map(|root| state(stable.clone(), root, parts.clone())));
        all.extend(false_parts(parts).map(|parts| state(stable.clone(), root.clone(), parts)));
    } else if let &Message::Parts {
        checkpoint,
        ref parts,
    } = message
    {
        let lists = false_parts(parts).chain([Vec::new()]);
        all.extend(lists.map(|parts| Message::Parts { checkpoint, parts }));
    }
    all
}

fn assert_ignores_forgeries(node: &Replica, state: &State<Replica>, from: NodeId, real: &Message) {
    for forgery in forgeries(node, real) {
        assert!(
            is_ignored(node, state, from, forgery.clone()),
            "{forgery:?}"
        );
    }
    let is_unsigned = matches!(
        real,
        Message::Status { .. } | Message::Fetch { .. } | Message::State { .. }
    );
    if is_unsigned {
        assert!(is_ignored(node, state, OUTSIDER, real.clone()), "{real:?}");
    }
}

/// A message that was handled changes no disk when it comes again, even after a later view change.
fn assert_replay_is_futile(cluster: &Replicas, (from, to, message): &Sent) {
    let Some(member) = cluster.simulation.members.get(to) else {
        return;
    };
    let mut later = member.state.clone();
    let timeout = Input::Timer(Timer::Suspect { failed_views: 0 });
    give(&member.machine, &mut later, timeout);
    for before in [&member.state, &later] {
        let mut after = before.clone();
        let from = *from;
        let message = message.clone();
        give(
            &member.machine,
            &mut after,
            Input::Message { from, message },
        );
        assert_eq!(after.durable, before.durable);
    }
}

#[test]
fn a_replayed_message_or_one_with_any_defect_has_no_effect() {
    let mut cluster = Replicas::new(small());
    let mut tried = HashSet::new();
    let mut overheard = Vec::new();
    let mut step = |cluster: &mut Replicas, operation: Operation, ms: u32| {
        cluster.call(cluster.client(), operation);
        for _ in 0..ms {
            for (from, to, message) in cluster.tick() {
                let is_later_round = matches!(message, Message::State { base: Some(_), .. });
                let kind = ((discriminant(&message), is_later_round), to);
                if let Some(member) = cluster.simulation.members.get(&to)
                    && !tried.contains(&kind)
                    && !is_ignored(&member.machine, &member.state, from, message.clone())
                {
                    assert_ignores_forgeries(&member.machine, &member.state, from, &message);
                    tried.insert(kind);
                    overheard.push((from, to, message));
                }
            }
        }
        overheard
            .iter()
            .for_each(|message| assert_replay_is_futile(cluster, message));
    };
    step(&mut cluster, get(), 6);
    cluster.simulation.crash(NodeId(3));
    for key in 0..16 {
        if key == 6 {
            cluster.simulation.restart(NodeId(3));
        }
        step(&mut cluster, put(key, 100), 6);
    }
    step(&mut cluster, increment(), 50);
    cluster.simulation.crash(NodeId(0));
    step(&mut cluster, increment(), 400);
    step(&mut cluster, increment(), 10);
    cluster.expect_answers_within(1);
    let kinds: HashSet<_> = tried.iter().map(|(kind, _)| kind).collect();
    assert_eq!(kinds.len(), 15, "each kind of message was forged");
}
