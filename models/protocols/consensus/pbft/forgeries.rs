//! The messages that a correct node must refuse, in the worlds of [`super::served`].
//!
//! Each forgery has one defect and is otherwise valid, so that only a single check keeps it from
//! having an effect. For the valid parts the adversary may use the signature of any node, even a
//! signature that the node never made. A real Byzantine node cannot do that. It causes no false
//! violations here, because none of these messages may have an effect, and it makes the lists of
//! forgeries independent of the run.
//!
//! An *order* is a pre-prepare. An *answer* is a replica's reply to an ordered request, and a
//! *reading* is its reply to an optimistic read.

use quorate_checker::state::Envelope;
use quorate_checker::variant::Variant;
use quorate_checker::world::Byzantine;
use quorate_consensus::pbft::{
    Answer, Assignment, Batch, Call, Certificate, Checkpoint, Commit, Digest, Entry, Message,
    NewView, OPERATION_BYTES_MAX, Operation, Page, PrePrepare, Prepare, Proof, Reading, Reply,
    Request, RequestId, Sequence, Signed, Snapshot, Stable, Statement, View, ViewChange,
    ViewStatus,
};
use quorate_machine::{Map, NodeId, NodeSet};

use super::Replica;
use super::symbolic::{forged, signature};
use super::validity::{digest, orders};

/// A Byzantine node that is not a replica. The four replicas are nodes 0 to 3.
pub(super) const OUTSIDER: NodeId = NodeId(4);

/// A digest that matches no batch and no state.
pub(super) const UNKNOWN: Digest = Digest([0xFF; 32]);

/// The messages of a Byzantine replica, with their receivers. [`OUTSIDER`] sends the same receivers
/// a `Status` and a `Fetch`, which only replicas may send.
pub(super) struct Forgeries {
    pub(super) messages: Vec<(NodeId, Message)>,
    /// The stable checkpoint of the correct replicas.
    pub(super) checkpoint: Checkpoint,
}

impl Byzantine<Variant<Replica>> for Forgeries {
    fn forge(
        &self,
        me: NodeId,
        _: &mut dyn Iterator<Item = Envelope<'_, Message>>,
    ) -> Vec<(NodeId, Message)> {
        if me != OUTSIDER {
            return self.messages.clone();
        }
        let status = Message::Status {
            view: View(0),
            status: ViewStatus::Active,
            executed: Sequence(0),
            long_batches: Vec::new(),
            declined: NodeSet::EMPTY,
        };
        let fetch = Message::Fetch {
            checkpoint: self.checkpoint,
            index: 0,
        };
        let mut receivers: Vec<NodeId> = self.messages.iter().map(|(to, _)| *to).collect();
        receivers.sort_unstable();
        receivers.dedup();
        let both = |to| [(to, status.clone()), (to, fetch.clone())];
        receivers.into_iter().flat_map(both).collect()
    }
}

pub(super) fn signed<T: Statement>(by: NodeId, value: T) -> Signed<T> {
    Signed {
        by,
        signature: signature(by, &value),
        value,
    }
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

/// A backup of view 0 that is not the receiver.
fn other_backup(to: NodeId) -> NodeId {
    NodeId(if to == NodeId(3) { 2 } else { 3 })
}

/// A put by a client at [`OUTSIDER`]. Its key and value together are `bytes` long.
pub(super) fn request(client: u64, bytes: usize) -> Request {
    Request {
        request_id: RequestId::new(client, 1),
        operation: Operation::Put {
            key: "o".into(),
            value: "v".repeat(bytes - 1),
        },
    }
}

/// The assignment of a batch to the first sequence number in view 0.
fn first(batch: &Batch) -> Assignment {
    Assignment {
        view: View(0),
        sequence: Sequence(1),
        digest: digest(batch),
    }
}

/// The pre-prepare of the first primary for this batch, at the first sequence number.
pub(super) fn order(batch: Batch) -> Message {
    let order = signed(NodeId(0), PrePrepare(first(&batch)));
    Message::PrePrepare { order, batch }
}

/// Requests and reads that are unsigned or too large, and a write that poses as a read.
pub(super) fn requests() -> Vec<Message> {
    let read = |bytes| Request {
        request_id: RequestId::new(0, 1),
        operation: Operation::Get {
            key: "k".repeat(bytes),
        },
    };
    vec![
        Message::Request(missigned(OUTSIDER, request(0, 2))),
        Message::Request(signed(OUTSIDER, request(0, OPERATION_BYTES_MAX + 1))),
        Message::Read(missigned(OUTSIDER, read(1))),
        Message::Read(signed(OUTSIDER, read(OPERATION_BYTES_MAX + 1))),
        Message::Read(signed(OUTSIDER, request(0, 2))),
    ]
}

/// Invalid pre-prepares for the first sequence number, and pre-prepares of malformed batches.
pub(super) fn false_orders(replica: &Replica) -> Vec<Message> {
    let put = |client, bytes| signed(OUTSIDER, request(client, bytes));
    let unsigned = missigned(OUTSIDER, request(1, 1));
    let too_many = (0..=replica.batch_requests_max).map(|client| put(client.into(), 1));
    let malformed = [
        vec![unsigned.clone()],
        vec![put(0, 1), unsigned],
        vec![put(0, 1), put(0, 2)],
        vec![put(0, 1), put(1, 1), put(0, 2)],
        vec![put(0, 1), put(1, replica.batch_bytes_max)],
        vec![put(0, OPERATION_BYTES_MAX + 1)],
        too_many.collect(),
    ];
    let batch = Batch(vec![put(0, 1)]);
    let good = first(&batch);
    let beyond = Sequence(replica.watermarks.window + 1);
    let by_primary = |assignment| signed(NodeId(0), PrePrepare(assignment));
    let orders = [
        missigned(NodeId(0), PrePrepare(good)),
        signed(NodeId(3), PrePrepare(good)),
        by_primary(altered(&good, |it| it.digest = UNKNOWN)),
        by_primary(altered(&good, |it| it.sequence = Sequence(0))),
        by_primary(altered(&good, |it| it.sequence = beyond)),
        // The first primary also leads view 4.
        by_primary(altered(&good, |it| it.view = View(4))),
    ];
    let with_batch = |order| Message::PrePrepare {
        order,
        batch: batch.clone(),
    };
    let orders = orders.into_iter().map(with_batch);
    orders.chain(malformed.map(Batch).map(order)).collect()
}

/// Invalid prepares and commits for a batch at the first sequence number.
pub(super) fn false_votes(to: NodeId, batch: &Batch) -> Vec<Message> {
    fn false_ones<T: Statement>(
        to: NodeId,
        good: Assignment,
        vote: fn(Assignment) -> T,
    ) -> [Signed<T>; 5] {
        let backup = other_backup(to);
        [
            missigned(backup, vote(good)),
            signed(OUTSIDER, vote(good)),
            // The receiver's own vote, sent back to it. A replica counts its own vote anyway, so
            // this copy would count twice.
            signed(to, vote(good)),
            signed(backup, vote(altered(&good, |it| it.digest = UNKNOWN))),
            signed(backup, vote(altered(&good, |it| it.view = View(4)))),
        ]
    }
    let good = first(batch);
    let prepare_as_commit = altered(&signed(other_backup(to), Commit(good)), |commit| {
        commit.signature = signature(commit.by, &Prepare(good));
    });
    let mut messages = vec![
        Message::Prepare(signed(NodeId(0), Prepare(good))),
        Message::Commit(prepare_as_commit),
    ];
    messages.extend(false_ones(to, good, Prepare).map(Message::Prepare));
    messages.extend(false_ones(to, good, Commit).map(Message::Commit));
    messages
}

/// An answer to a call at node `to`, with a reply that no correct replica gives.
pub(super) fn wrong_answer(to: NodeId, call: &Call) -> Answer {
    Answer {
        view: View(0),
        client: to,
        request_id: call.request_id,
        of: call.operation.digest(),
        reply: Reply::Value(Some("wrong".into())),
    }
}

/// Invalid answers and readings for a call. The receiver must not count any of them.
pub(super) fn false_replies(to: NodeId, call: &Call) -> Vec<Message> {
    fn false_ones<T: Statement>(good: &Answer, reply: fn(Answer) -> T) -> [Signed<T>; 5] {
        let backup = other_backup(good.client);
        let with = |change: fn(&mut Answer)| signed(backup, reply(altered(good, change)));
        [
            missigned(backup, reply(good.clone())),
            signed(OUTSIDER, reply(good.clone())),
            with(|it| it.client = OUTSIDER),
            with(|it| it.request_id.serial += 100),
            with(|it| it.of = request(0, 1).operation.digest()),
        ]
    }
    let good = wrong_answer(to, call);
    let mut messages = Vec::from(false_ones(&good, |answer| answer).map(Message::Answer));
    messages.extend(false_ones(&good, Reading).map(Message::Reading));
    if !call.operation.is_read() {
        messages.push(Message::Reading(signed(other_backup(to), Reading(good))));
    }
    messages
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
        altered(&proof(statement, signers), |it| it.0[1].1 = forged()),
        proof(foreign, signers),
    ]
}

fn stable(checkpoint: Checkpoint) -> Stable {
    let proof = proof(&checkpoint, &[0, 1, 2]);
    Stable { checkpoint, proof }
}

fn false_stables(checkpoint: Checkpoint) -> Vec<Stable> {
    let foreign = altered(&checkpoint, |it| it.digest = UNKNOWN);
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

/// Invalid view changes of node 1 for view 4, and a view change in the name of the receiver.
pub(super) fn false_view_changes(
    replica: &Replica,
    to: NodeId,
    checkpoint: Checkpoint,
) -> Vec<Message> {
    let good = view_change(View(4), checkpoint);
    let low = checkpoint.sequence.0;
    let last = &good.prepared[1];
    let prepare = Prepare(last.assignment);
    let mut proofs = false_proofs(&prepare, &Prepare(good.prepared[0].assignment), &[1, 2], 3);
    // The primary's order is its vote, so its prepare must not count too.
    proofs.push(proof(&prepare, &[0, 1]));
    let with_proof = |proof| altered(last, |it| it.prepares = proof);
    let certificates = proofs.into_iter().map(with_proof).chain([
        altered(last, |it| it.pre_prepare = forged()),
        certificate(4, low + 2),
        certificate(0, low + 1),
        certificate(0, low + replica.watermarks.window + 1),
    ]);
    let with_last = |last| altered(&good, |it| it.prepared[1] = last);
    let with_stable = |stable| altered(&good, |it| it.stable = Some(stable));
    let between_checkpoints = altered(&checkpoint, |it| it.sequence = Sequence(low - 1));
    let changes = certificates
        .map(with_last)
        .chain(false_stables(checkpoint).into_iter().map(with_stable))
        .chain([
            with_stable(stable(between_checkpoints)),
            altered(&good, |it| it.prepared[0] = certificate(0, low)),
            altered(&good, |it| it.prepared.push(certificate(0, low + 1))),
        ]);
    let changes = changes.map(|change| signed(NodeId(1), change)).chain([
        missigned(NodeId(1), good.clone()),
        signed(OUTSIDER, good.clone()),
        signed(to, good.clone()),
    ]);
    changes.map(Message::ViewChange).collect()
}

/// A new-view message with the orders that follow from these view changes.
fn new_view(view: View, changes: Map<NodeId, Signed<ViewChange>>) -> NewView {
    let primary = NodeId(view.0 % 4);
    let with_signature = |order| (order, signature(primary, &PrePrepare(order)));
    let orders = orders(view, &changes).into_iter();
    NewView {
        view,
        changes,
        pre_prepares: orders.map(with_signature).collect(),
    }
}

/// Invalid new-view messages for view 1, whose primary is node 1. The last message is a new-view
/// message in the name of the receiver.
pub(super) fn false_new_views(to: NodeId, checkpoint: Checkpoint) -> Vec<Message> {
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
        altered(&good, |it| it.pre_prepares[1] = (order, signature))
    };
    let change = view_change(view, checkpoint);
    let unproven = altered(&change, |it| it.prepared[1].prepares.0.truncate(1));
    let starts = [
        // These two leave out prepared requests.
        altered(&good, |it| it.pre_prepares.clear()),
        altered(&good, |it| it.pre_prepares.truncate(1)),
        altered(&good, |it| {
            it.pre_prepares.push(good.pre_prepares[1].clone());
        }),
        altered(&good, |it| it.pre_prepares[1].1 = forged()),
        altered(&good, |it| {
            it.pre_prepares[1].0.digest = digest(&Batch::default());
        }),
        with_last_order(|it| it.digest = digest(&Batch::default())),
        with_last_order(|it| it.sequence = it.sequence.next()),
        with_last_order(|it| it.view = View(0)),
        new_view(view, changes(view, 2)),
        new_view(view, changes(view, 4)),
        with_third(signed(primary, change.clone())),
        with_third(missigned(NodeId(2), change)),
        with_third(signed(NodeId(2), view_change(View(2), checkpoint))),
        with_third(signed(NodeId(2), unproven)),
    ];
    let own_view = View(4 + to.0);
    let starts = starts
        .into_iter()
        .map(|start| signed(primary, start))
        .chain([
            missigned(primary, good.clone()),
            signed(other_backup(to), good.clone()),
            signed(to, new_view(own_view, changes(own_view, 3))),
        ]);
    starts.map(Message::NewView).collect()
}

/// Invalid votes for a checkpoint, and invalid pages of its state.
pub(super) fn false_state(replica: &Replica, to: NodeId, snapshot: &Snapshot) -> Vec<Message> {
    let checkpoint = snapshot.checkpoint();
    let backup = other_backup(to);
    let at = |sequence| altered(&checkpoint, |it| it.sequence = Sequence(sequence));
    let later = at(checkpoint.sequence.0 + replica.watermarks.interval);
    let votes = [
        missigned(backup, later),
        signed(OUTSIDER, later),
        signed(to, later),
        signed(backup, at(later.sequence.0 - 1)),
        signed(backup, at(0)),
    ];
    let mut messages = Vec::from(votes.map(Message::Checkpoint));
    let pages = (0..).map_while(|index| snapshot.page(index, replica.page_bytes_max));
    for (index, page) in (0..).zip(pages) {
        let false_entry = vec![Entry::Value("x".into(), "wrong".into())];
        let false_pages = [
            altered(&page, |it| it.entries = false_entry),
            altered(&page, |it| it.forgotten += 1),
            // The state ends too early, or continues after its last page.
            altered(&page, |it| it.rest = it.rest.xor(Some(UNKNOWN))),
        ];
        let first = |stable, page: Page| Message::State { stable, page };
        let next = |checkpoint, index, page| Message::Page {
            checkpoint,
            index,
            page,
        };
        if index == 0 {
            let stables = false_stables(checkpoint).into_iter().chain([stable(later)]);
            messages.extend(stables.map(|stable| first(stable, page.clone())));
            messages.extend(false_pages.map(|page| first(stable(checkpoint), page)));
        } else {
            messages.extend(false_pages.map(|page| next(checkpoint, index, page)));
            messages.push(first(stable(checkpoint), page.clone()));
            messages.push(next(checkpoint, index + 1, page.clone()));
            messages.push(next(later, index, page));
        }
    }
    messages
}
