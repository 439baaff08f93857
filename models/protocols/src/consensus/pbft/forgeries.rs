//! The messages of Byzantine nodes in the models of [`super::deployed`].
//!
//! A *lie* is a valid message with false content, which a correct node counts. A *forgery* is an
//! invalid message. No property demands that a forgery is ignored. But a node that uses one
//! violates refinement, stores too much, gives a wrong reply or gets stuck.
//!
//! Each forgery has one defect and is otherwise valid, so that only a single check keeps it from
//! having an effect. For the valid parts the adversary may use the signature of any node, even a
//! signature that the node never made. A real Byzantine node cannot do that. It causes no false
//! violations here, because none of these messages may have an effect, and it makes the lists of
//! forgeries independent of the run.
//!
//! An *order* is a pre-prepare. An *answer* is a replica's reply to an ordered request, and a
//! *reading* is its reply to an optimistic read.

use quorate_checker::model::Byzantine;
use quorate_checker::state::Envelope;
use quorate_checker::variant::Variant;
use quorate_machine::{Map, NodeId};
use quorate_protocols::consensus::pbft::{
    Answer, Assignment, Batch, Certificate, Checkpoint, Commit, Digest, Entry, Fetching, Keys as _,
    Message, NewView, Node, OPERATION_BYTES_MAX, Operation, Part, Path, PrePrepare, Prepare, Proof,
    Reading, Reply, Request, RequestId, Root, Sequence, Signed, Stable, StateTree, Statement, View,
    ViewChange,
};

use super::Replica;
use super::symbolic::{Symbolic, empty_view_change, forged, signature, signed};

/// A Byzantine node that is not a replica. The four replicas are nodes 0 to 3.
pub(super) const OUTSIDER: NodeId = NodeId(4);

/// A digest that matches no batch and no state.
const UNKNOWN: Digest = Digest([0xFF; 32]);

/// The messages that the Byzantine node `by` may send, with their receivers.
pub(super) struct Forgeries {
    pub(super) by: NodeId,
    pub(super) messages: Vec<(NodeId, Message)>,
}

impl Byzantine<Variant<Replica>> for Forgeries {
    fn forge(
        &self,
        me: NodeId,
        _: &mut dyn Iterator<Item = Envelope<'_, Message>>,
    ) -> Vec<(NodeId, Message)> {
        if me == self.by {
            self.messages.clone()
        } else {
            Vec::new()
        }
    }
}

fn digest(batch: &Batch) -> Digest {
    Symbolic::Checked.digest(batch)
}

/// A statement in the name of `by`, with a signature that does not verify.
fn missigned<T>(by: NodeId, value: T) -> Signed<T> {
    Signed {
        by,
        value,
        signature: forged(),
    }
}

/// A copy of `value` to which `change` was applied.
fn altered<T: Clone>(value: &T, change: impl FnOnce(&mut T)) -> T {
    let mut copy = value.clone();
    change(&mut copy);
    copy
}

/// A correct backup of view 0 that is not the receiver. A forgery in its name would, if it counted,
/// add to the lies that `faulty` signs itself.
fn victim(faulty: NodeId, to: NodeId) -> NodeId {
    let mut backups = (1..4).map(NodeId);
    let victim = backups.find(|node| ![faulty, to].contains(node));
    victim.expect("two nodes leave one of three")
}

/// A put by a client at [`OUTSIDER`]. Its key and value together are `bytes` long.
fn put(client: u64, bytes: usize) -> Request {
    Request {
        request_id: RequestId::new(client, 1),
        operation: Operation::Put {
            key: "f".into(),
            value: "v".repeat(bytes - 1),
        },
    }
}

/// A read by a client at [`OUTSIDER`], of a key that is `bytes` long.
fn get(client: u64, bytes: usize) -> Request {
    Request {
        request_id: RequestId::new(client, 1),
        operation: Operation::Get {
            key: "f".repeat(bytes),
        },
    }
}

/// Valid requests and reads of two clients, and votes for four checkpoints beyond the window.
pub(super) fn flood(faulty: NodeId) -> Vec<Message> {
    let vote = |sequence| Checkpoint {
        sequence: Sequence(sequence),
        digest: UNKNOWN,
    };
    let votes = [10, 12, 14, 16].map(|at| Message::Checkpoint(signed(faulty, vote(at))));
    let mut messages = Vec::from(votes);
    for client in 0..2 {
        messages.push(Message::Request(signed(OUTSIDER, put(client, 2))));
        messages.push(Message::Read(signed(OUTSIDER, get(client, 1))));
    }
    messages
}

/// Lies and forgeries about the `write` that has got the number `sequence` in view 0.
pub(super) fn about_ordering(
    faulty: NodeId,
    to: &Replica,
    sequence: Sequence,
    write: &Signed<Request>,
) -> Vec<Message> {
    let good = Assignment {
        view: View(0),
        sequence,
        digest: digest(&Batch(vec![write.clone()])),
    };
    let mut messages = false_orders(faulty, to, good);
    messages.extend(false_votes(victim(faulty, to.me), to.me, good));
    messages.extend(wrong_replies(faulty, write, |answer| answer).map(Message::Answer));
    // Only a read may return without an order, however many replicas agree.
    let reading = |by| Message::Reading(signed(NodeId(by), Reading(wrong_answer(write))));
    messages.extend((0..4).map(reading));
    messages
}

/// Invalid pre-prepares in place of `good`, and pre-prepares of malformed batches. A Byzantine
/// primary also sends a valid one, whose batch is as large as it may be.
fn false_orders(faulty: NodeId, to: &Replica, good: Assignment) -> Vec<Message> {
    let by_primary = |assignment| signed(NodeId(0), PrePrepare(assignment));
    let assigned = |batch: &Batch| altered(&good, |order| order.digest = digest(batch));
    let request = |client, bytes| signed(OUTSIDER, put(client, bytes));
    let unsigned = missigned(OUTSIDER, put(1, 1));
    let too_many = (0..=to.batch_requests_max).map(|client| request(client.into(), 1));
    let mut batches = vec![
        vec![unsigned.clone()],
        vec![request(0, 1), unsigned],
        vec![request(0, 1), request(1, to.batch_bytes_max)],
        vec![request(0, OPERATION_BYTES_MAX + 1)],
        too_many.collect(),
    ];
    if faulty == NodeId(0) {
        batches.push(vec![request(0, 2), request(1, 2)]);
    }
    let with_order = |batch| Message::PrePrepare {
        order: by_primary(assigned(&batch)),
        batch,
    };
    let batch = Batch(vec![request(0, 1)]);
    let other = assigned(&batch);
    let beyond = Sequence(good.sequence.0 + to.watermarks.window);
    let orders = [
        missigned(NodeId(0), PrePrepare(other)),
        signed(NodeId(3), PrePrepare(other)),
        // The order is for another batch than the one that comes with it.
        by_primary(good),
        by_primary(altered(&other, |order| order.sequence = Sequence(0))),
        by_primary(altered(&other, |order| order.sequence = beyond)),
        // The first primary also leads view 4.
        by_primary(altered(&other, |order| order.view = View(4))),
    ];
    let with_batch = |order| Message::PrePrepare {
        order,
        batch: batch.clone(),
    };
    let orders = orders.into_iter().map(with_batch);
    let batches = batches.into_iter().map(Batch);
    orders.chain(batches.map(with_order)).collect()
}

/// Invalid prepares and commits for the assignment `good`.
fn false_votes(victim: NodeId, to: NodeId, good: Assignment) -> Vec<Message> {
    fn false_ones<T: Statement>(
        [victim, to]: [NodeId; 2],
        good: Assignment,
        vote: fn(Assignment) -> T,
    ) -> [Signed<T>; 5] {
        [
            missigned(victim, vote(good)),
            signed(OUTSIDER, vote(good)),
            // The receiver's own vote, sent back to it. A replica counts its own vote anyway, so
            // this copy would count twice.
            signed(to, vote(good)),
            signed(
                victim,
                vote(altered(&good, |assignment| assignment.digest = UNKNOWN)),
            ),
            signed(
                victim,
                vote(altered(&good, |assignment| assignment.view = View(4))),
            ),
        ]
    }
    let prepare_as_commit = altered(&signed(victim, Commit(good)), |commit| {
        commit.signature = signature(commit.by, &Prepare(good));
    });
    let mut messages = vec![
        Message::Prepare(signed(NodeId(0), Prepare(good))),
        Message::Commit(prepare_as_commit),
    ];
    messages.extend(false_ones([victim, to], good, Prepare).map(Message::Prepare));
    messages.extend(false_ones([victim, to], good, Commit).map(Message::Commit));
    messages
}

/// An answer to a request, with a reply that no correct replica gives.
fn wrong_answer(request: &Signed<Request>) -> Answer {
    Answer {
        view: View(0),
        client: request.by,
        request_id: request.value.request_id,
        of: request.value.operation.digest(),
        reply: Reply::Value(Some("wrong".into())),
    }
}

/// A wrong reply of `faulty`, and forgeries that support it. Each forgery comes in the names of two
/// nodes, so that together with the lie they would be a quorum.
fn wrong_replies<T: Statement>(
    faulty: NodeId,
    request: &Signed<Request>,
    reply: fn(Answer) -> T,
) -> impl Iterator<Item = Signed<T>> {
    let wrong = wrong_answer(request);
    let mut replies = vec![signed(faulty, reply(wrong.clone()))];
    let others = (0..4).map(NodeId);
    for by in others.filter(|node| ![faulty, request.by].contains(node)) {
        let with = |change: fn(&mut Answer)| signed(by, reply(altered(&wrong, change)));
        replies.extend([
            missigned(by, reply(wrong.clone())),
            signed(NodeId(OUTSIDER.0 + by.0), reply(wrong.clone())),
            with(|reply| reply.client = OUTSIDER),
            with(|reply| reply.request_id.serial += 100),
            with(|reply| reply.of = put(0, 1).operation.digest()),
        ]);
    }
    replies.into_iter()
}

/// Wrong replies to an optimistic `read`, and a read that is too large.
pub(super) fn about_read(faulty: NodeId, read: &Signed<Request>) -> Vec<Message> {
    let too_large = Message::Read(signed(OUTSIDER, get(0, OPERATION_BYTES_MAX + 1)));
    let replies = wrong_replies(faulty, read, Reading).map(Message::Reading);
    replies.chain([too_large]).collect()
}

fn proof(statement: &impl Statement, signers: &[u64]) -> Proof {
    let signers = signers.iter().copied().map(NodeId);
    Proof(signers.map(|by| (by, signature(by, statement))).collect())
}

/// Proofs that each differ in one respect from the valid proof by `signers`. `spare` is a further
/// node that may sign, and `foreign` is another statement.
fn false_proofs<T: Statement>(
    statement: &T,
    foreign: &T,
    signers: &[u64],
    spare: u64,
) -> Vec<Proof> {
    let all_but_first = &signers[1..];
    let with_first = |first| proof(statement, &[&[first], all_but_first].concat());
    vec![
        Proof::default(),
        proof(statement, all_but_first),
        proof(statement, &[signers, &[spare]].concat()),
        with_first(signers[1]),
        with_first(OUTSIDER.0),
        altered(&proof(statement, signers), |proof| proof.0[1].1 = forged()),
        proof(foreign, signers),
    ]
}

fn stable(checkpoint: Checkpoint) -> Stable {
    let proof = proof(&checkpoint, &[0, 1, 2]);
    Stable { checkpoint, proof }
}

fn false_stables(checkpoint: Checkpoint) -> Vec<Stable> {
    let foreign = altered(&checkpoint, |checkpoint| checkpoint.digest = UNKNOWN);
    let proofs = false_proofs(&checkpoint, &foreign, &[0, 1, 2], 3).into_iter();
    proofs.map(|proof| Stable { checkpoint, proof }).collect()
}

/// A valid certificate of a view whose primary is node 0.
fn certificate(view: u64, sequence: u64) -> Certificate {
    let assignment = Assignment {
        view: View(view),
        sequence: Sequence(sequence),
        digest: UNKNOWN,
    };
    Certificate {
        assignment,
        pre_prepare: signature(NodeId(0), &PrePrepare(assignment)),
        prepares: proof(&Prepare(assignment), &[1, 2]),
    }
}

/// A valid view change, with certificates for the two sequence numbers after the checkpoint.
fn view_change(view: View, checkpoint: Checkpoint) -> ViewChange {
    let low = checkpoint.sequence.0;
    ViewChange {
        view,
        stable: Some(stable(checkpoint)),
        prepared: vec![certificate(0, low + 1), certificate(0, low + 2)],
    }
}

/// Lies and forgeries about the views after `checkpoint`. The lie is a view change for view 2.
pub(super) fn about_views(faulty: NodeId, to: &Replica, checkpoint: Checkpoint) -> Vec<Message> {
    let lie = empty_view_change(faulty, View(2));
    let mut messages = vec![Message::ViewChange(lie)];
    messages.extend(false_view_changes(to, checkpoint));
    messages.extend(false_new_views(to, checkpoint));
    messages
}

/// Invalid view changes of node 0 for view 1, and a view change in the name of the receiver.
fn false_view_changes(replica: &Replica, checkpoint: Checkpoint) -> Vec<Message> {
    let good = view_change(View(1), checkpoint);
    let low = checkpoint.sequence.0;
    let last = &good.prepared[1];
    let prepare = Prepare(last.assignment);
    let mut proofs = false_proofs(&prepare, &Prepare(good.prepared[0].assignment), &[1, 2], 3);
    // The primary's order is its vote, so its prepare must not count too.
    proofs.push(proof(&prepare, &[0, 1]));
    let with_proof = |proof| altered(last, |certificate| certificate.prepares = proof);
    let certificates = proofs.into_iter().map(with_proof).chain([
        altered(last, |certificate| certificate.pre_prepare = forged()),
        certificate(4, low + 2),
        certificate(0, low + 1),
        certificate(0, low + replica.watermarks.window + 1),
    ]);
    let with_last = |last| altered(&good, |change| change.prepared[1] = last);
    let with_stable = |stable| altered(&good, |change| change.stable = Some(stable));
    let between_checkpoints = altered(&checkpoint, |checkpoint| {
        checkpoint.sequence = Sequence(low - 1);
    });
    certificates
        .map(with_last)
        .chain(false_stables(checkpoint).into_iter().map(with_stable))
        .chain([
            with_stable(stable(between_checkpoints)),
            altered(&good, |change| change.prepared[0] = certificate(0, low)),
            altered(&good, |change| {
                change.prepared.push(certificate(0, low + 1));
            }),
        ])
        .map(|change| signed(NodeId(0), change))
        .chain([
            missigned(NodeId(0), good.clone()),
            signed(OUTSIDER, good.clone()),
            signed(replica.me, good.clone()),
        ])
        .map(Message::ViewChange)
        .collect()
}

/// A new-view message with the orders that follow from these view changes.
fn new_view(replica: &Replica, view: View, changes: Map<NodeId, Signed<ViewChange>>) -> NewView {
    let (_, carried) = replica.carried_over(&changes);
    let order = |(sequence, digest)| {
        let order = Assignment {
            view,
            sequence,
            digest,
        };
        (
            order,
            signature(replica.sizes.primary(view), &PrePrepare(order)),
        )
    };
    NewView {
        view,
        changes,
        pre_prepares: carried.into_iter().map(order).collect(),
    }
}

/// Invalid new-view messages for view 1, whose primary is node 1. The last message is a new-view
/// message in the name of the receiver.
fn false_new_views(replica: &Replica, checkpoint: Checkpoint) -> Vec<Message> {
    let new_view = |view, changes| new_view(replica, view, changes);
    let view = View(1);
    let primary = NodeId(1);
    let changes = |view, count| -> Map<NodeId, Signed<ViewChange>> {
        let change = |by| (by, signed(by, view_change(view, checkpoint)));
        (0..count).map(NodeId).map(change).collect()
    };
    let good = new_view(view, changes(view, 3));
    let with_third = |third| {
        let mut changes = changes(view, 2);
        changes.insert(NodeId(2), third);
        new_view(view, changes)
    };
    let with_last_order = |change: fn(&mut Assignment)| {
        let order = altered(&good.pre_prepares[1].0, change);
        let signature = signature(primary, &PrePrepare(order));
        altered(&good, |start| start.pre_prepares[1] = (order, signature))
    };
    let change = view_change(view, checkpoint);
    let unproven = altered(&change, |change| change.prepared[1].prepares.0.truncate(1));
    let starts = [
        // These two leave out prepared requests.
        altered(&good, |start| start.pre_prepares.clear()),
        altered(&good, |start| start.pre_prepares.truncate(1)),
        altered(&good, |start| {
            start.pre_prepares.push(good.pre_prepares[1].clone());
        }),
        altered(&good, |start| start.pre_prepares[1].1 = forged()),
        altered(&good, |start| {
            start.pre_prepares[1].0.digest = digest(&Batch::default());
        }),
        with_last_order(|order| order.digest = digest(&Batch::default())),
        with_last_order(|order| order.sequence = order.sequence.next()),
        with_last_order(|order| order.view = View(0)),
        new_view(view, changes(view, 2)),
        new_view(view, changes(view, 4)),
        with_third(signed(primary, change.clone())),
        with_third(missigned(NodeId(2), change)),
        with_third(signed(NodeId(2), view_change(View(2), checkpoint))),
        with_third(signed(NodeId(2), unproven)),
    ];
    let own_view = View(4 + replica.me.0);
    let starts = starts
        .into_iter()
        .map(|start| signed(primary, start))
        .chain([
            missigned(primary, good.clone()),
            signed(NodeId(3), good.clone()),
            signed(replica.me, new_view(own_view, changes(own_view, 3))),
        ]);
    starts.map(Message::NewView).collect()
}

/// A vote for a state that does not exist, and invalid votes for `checkpoint`.
pub(super) fn about_checkpoint(
    faulty: NodeId,
    to: &Replica,
    checkpoint: Checkpoint,
) -> Vec<Message> {
    let at = |sequence| {
        altered(&checkpoint, |checkpoint| {
            checkpoint.sequence = Sequence(sequence);
        })
    };
    let votes = [
        signed(
            faulty,
            altered(&checkpoint, |checkpoint| checkpoint.digest = UNKNOWN),
        ),
        missigned(victim(faulty, to.me), checkpoint),
        signed(OUTSIDER, checkpoint),
        signed(faulty, at(checkpoint.sequence.0 + 1)),
        signed(faulty, at(0)),
    ];
    votes.map(Message::Checkpoint).into()
}

/// The message that begins a transfer, without any node below the root.
pub(super) fn offer(stable: Stable, root: Root) -> Message {
    Message::State {
        stable,
        root,
        base: None,
        parts: Vec::new(),
    }
}

/// The true root of each of these states, which begins a transfer that never continues, and invalid
/// roots and parts of the last state.
pub(super) fn about_states(replica: &Replica, states: &[(Stable, StateTree)]) -> Vec<Message> {
    let mut messages: Vec<Message> = states
        .iter()
        .map(|(stable, tree)| offer(stable.clone(), tree.root()))
        .collect();
    let (_, tree) = states.last().expect("a stable checkpoint");
    let checkpoint = tree.checkpoint();
    let later = altered(&checkpoint, |checkpoint| {
        checkpoint.sequence.0 += replica.watermarks.interval;
    });
    let false_nodes = [
        Node::Page(vec![Entry::Value("x".into(), "wrong".into())]),
        // The tree ends too early, or continues below a page.
        Node::Page(Vec::new()),
        Node::Digests([Some(UNKNOWN), None, None, None]),
    ];

    let root = tree.root();
    let parts: Vec<Part> = tree.parts(None).collect();
    let stables = false_stables(checkpoint).into_iter().chain([stable(later)]);
    messages.extend(stables.map(|stable| offer(stable, root.clone())));
    let false_roots = false_nodes
        .iter()
        .chain(parts.iter().map(|part| &part.node))
        .map(|node| altered(&root, |part| part.node = node.clone()))
        .chain([altered(&root, |part| part.forgotten += 1)]);
    messages.extend(false_roots.map(|root| offer(stable(checkpoint), root)));

    // Each list has all parts, so that it can be refused only for its one false node.
    for index in 0..parts.len() {
        let misplaced = &parts[(index + 1) % parts.len()].node;
        for node in false_nodes.iter().chain([misplaced]) {
            let parts = altered(&parts, |parts| parts[index].node = node.clone());
            messages.push(Message::State {
                stable: stable(checkpoint),
                root: root.clone(),
                base: None,
                parts: parts.clone(),
            });
            messages.push(Message::Parts { checkpoint, parts });
        }
    }
    messages.push(Message::Parts {
        checkpoint: later,
        parts,
    });
    messages
}

/// A false page that fills a message on its own.
fn full_page(replica: &Replica, path: Path) -> Part {
    let entry = Entry::Value("x".into(), "w".repeat(replica.transfer_bytes));
    Part {
        path,
        node: Node::Page(vec![entry]),
        kept: 0,
    }
}

/// The parts of a tree down to `depth` levels below its root.
fn upper_parts(tree: &StateTree, depth: usize) -> Vec<Part> {
    let parts = tree.parts(None);
    parts.filter(|part| part.path.0.len() <= depth).collect()
}

/// True offers and answers, with which the sender leads the transfer of any of these states to any
/// level of its tree, and abandons it there.
pub(super) fn unfinished_transfers(states: &[(Stable, StateTree)]) -> Vec<Message> {
    let mut messages = Vec::new();
    for (stable, tree) in states {
        messages.push(offer(stable.clone(), tree.root()));
        messages.extend([1, 2].map(|depth| Message::Parts {
            checkpoint: stable.checkpoint,
            parts: upper_parts(tree, depth),
        }));
    }
    messages
}

/// Forgeries of `replica` about the trees of the last two of these states.
///
/// The false answers are full and leave nodes missing, so a receiver that took one would have to
/// store it.
pub(super) fn about_trees(replica: &Replica, states: &[(Stable, StateTree)]) -> Vec<Message> {
    let [.., (_, earlier), (stable, last)] = states else {
        panic!("the prefix has fewer than two checkpoints");
    };
    let mut messages = Vec::new();
    for (tree, other) in [(earlier, last), (last, earlier)] {
        let checkpoint = tree.checkpoint();
        let parts: Vec<Part> = tree.parts(None).collect();
        let before_first_level = |part| [vec![part], upper_parts(tree, 1)].concat();
        let mut answers = vec![other.parts(None).collect()];
        for (part, next) in parts.iter().zip(parts.iter().cycle().skip(1)) {
            answers.push(vec![full_page(replica, part.path.clone())]);
            let misplaced = altered(part, |part| part.node = next.node.clone());
            answers.push(before_first_level(misplaced));
            if let Node::Digests(digests) = part.node {
                let false_children = digests.map(|digest| digest.and(Some(UNKNOWN)));
                let parent = altered(part, |part| part.node = Node::Digests(false_children));
                answers.push(before_first_level(parent));
            }
        }
        let answer = |parts| Message::Parts { checkpoint, parts };
        messages.extend(answers.into_iter().map(answer));
    }

    // A second round that claims to keep too much or too little of the state before it.
    let changes: Vec<Part> = last.parts(Some(earlier)).collect();
    for index in 0..changes.len() {
        let mut parts = changes[..=index].to_vec();
        parts[index].kept = if parts[index].kept == 0 { u64::MAX } else { 0 };
        messages.push(Message::State {
            stable: stable.clone(),
            root: last.root(),
            base: Some(earlier.checkpoint()),
            parts,
        });
    }

    // A root that no quorum has signed, with the true proof and with one of the sender alone.
    let root = altered(&last.root(), |root| root.node = earlier.root().node);
    let checkpoint = altered(&stable.checkpoint, |checkpoint| {
        checkpoint.digest = Symbolic::Checked.digest(&root);
    });
    let proof = proof(&checkpoint, &[replica.me.0; 3]);
    messages.push(offer(stable.clone(), root.clone()));
    messages.push(offer(Stable { checkpoint, proof }, root));
    messages
}

/// Messages that look like the progress of a transfer, but bring no node: the same offer again, an
/// empty answer, and full answers with a page that was not asked for, or with a false one.
pub(super) fn stalling(replica: &Replica, fetching: &Fetching) -> Vec<Message> {
    let checkpoint = fetching.stable.checkpoint;
    let answer = |parts| Message::Parts { checkpoint, parts };
    let wanted = fetching.missing.keys().take(1).cloned();
    vec![
        offer(fetching.stable.clone(), fetching.root.clone()),
        answer(Vec::new()),
        answer(vec![full_page(replica, Path::default())]),
        answer(wanted.map(|path| full_page(replica, path)).collect()),
    ]
}
