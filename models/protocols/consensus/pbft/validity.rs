//! The specification of a valid message, whatever the state of its receiver.
//!
//! This file uses none of the protocol's verification code, so that a mistake there cannot hide
//! itself. It reads only the settings of a [`Replica`]. Signatures are those of [`Symbolic::Of`].

use std::collections::{BTreeMap, BTreeSet};

use quorate_consensus::pbft::{
    Assignment, Batch, Certificate, Digest, Entry, Keys as _, Message, NewView,
    OPERATION_BYTES_MAX, Operation, Page, PrePrepare, Prepare, Proof, Request, Sequence, Signed,
    Stable, Statement, View, ViewChange,
};
use quorate_machine::{Map, NodeId, NodeSet};
use quorate_values::transaction;
use serde::Serialize;

use super::Replica;
use super::symbolic::{Symbolic, signature};

pub(super) fn digest(value: &impl Serialize) -> Digest {
    Symbolic::Checked.digest(value)
}

pub(super) fn primary(replica: &Replica, view: View) -> NodeId {
    NodeId(view.0 % replica.sizes.replicas.len() as u64)
}

/// True if the sequence number is between the watermarks that begin at `low`.
pub(super) fn is_in_window(replica: &Replica, low: Sequence, sequence: Sequence) -> bool {
    (low.0 + 1..=low.0 + replica.watermarks.window).contains(&sequence.0)
}

pub(super) fn is_too_large(operation: &Operation) -> bool {
    if matches!(operation, Operation::Batch(_)) {
        transaction::BYTES_MAX < operation.bytes()
    } else {
        OPERATION_BYTES_MAX < operation.bytes()
    }
}

/// True if a replica in a suitable state may act on the message.
pub(super) fn is_valid(replica: &Replica, message: &Message) -> bool {
    match message {
        Message::Request(request) => is_valid_request(request),
        Message::Read(request) => request.value.operation.is_read() && is_valid_request(request),
        Message::PrePrepare { order, batch } => {
            order.by == primary(replica, order.value.0.view)
                && is_genuine(order)
                && order.value.0.digest == digest(batch)
                && is_valid_batch(replica, batch)
        }
        Message::Prepare(prepare) => {
            prepare.by != primary(replica, prepare.value.0.view) && is_by_replica(replica, prepare)
        }
        Message::Commit(commit) => is_by_replica(replica, commit),
        Message::Answer(answer) => is_by_replica(replica, answer),
        Message::Reading(reading) => is_by_replica(replica, reading),
        Message::Checkpoint(vote) => {
            is_checkpoint(replica, vote.value.sequence) && is_by_replica(replica, vote)
        }
        Message::ViewChange(change) => is_valid_change(replica, change),
        Message::NewView(new_view) => is_valid_new_view(replica, new_view),
        Message::State { stable, page } => {
            page.executed == stable.checkpoint.sequence
                && digest(page) == stable.checkpoint.digest
                && fits(replica, page)
                && is_proven_stable(replica, stable)
        }
        Message::Page { page, .. } => fits(replica, page),
        // Only the receiver's earlier state tells whether a patch is true.
        Message::Patches { stable, .. } => is_proven_stable(replica, stable),
        Message::Status { .. } | Message::Fetch { .. } => true,
    }
}

fn is_genuine<T: Statement>(signed: &Signed<T>) -> bool {
    signed.signature == signature(signed.by, &signed.value)
}

fn is_by_replica<T: Statement>(replica: &Replica, signed: &Signed<T>) -> bool {
    replica.sizes.replicas.contains(signed.by) && is_genuine(signed)
}

fn is_checkpoint(replica: &Replica, sequence: Sequence) -> bool {
    sequence.0.is_multiple_of(replica.watermarks.interval)
}

fn is_valid_request(request: &Signed<Request>) -> bool {
    !is_too_large(&request.value.operation) && is_genuine(request)
}

fn is_valid_batch(replica: &Replica, Batch(requests): &Batch) -> bool {
    let clients = requests
        .iter()
        .map(|one| (one.by, one.value.request_id.client));
    let bytes: usize = requests.iter().map(|one| one.value.operation.bytes()).sum();
    let is_one_request = matches!(requests.as_slice(), [one] if is_valid_request(one));
    requests.len() <= replica.batch_requests_max as usize
        && clients.collect::<BTreeSet<_>>().len() == requests.len()
        && (is_one_request || bytes <= replica.batch_bytes_max)
        && requests.iter().all(is_genuine)
}

/// True if the page has a single entry, or respects the size limit.
fn fits(replica: &Replica, page: &Page) -> bool {
    /// The allowance for the numbers and lengths of an entry, in bytes.
    const OVERHEAD: usize = 64;
    let sizes = page.entries.iter().map(|entry| match entry {
        Entry::Value(key, value) => OVERHEAD + key.len() + value.len(),
        Entry::Session(_, last) => OVERHEAD + last.reply.bytes(),
    });
    page.entries.len() == 1 || sizes.sum::<usize>() <= replica.page_bytes_max
}

/// True if the proof consists of the signatures of exactly `count` different nodes of `allowed`.
fn is_proof(proof: &Proof, statement: &impl Statement, allowed: NodeSet, count: usize) -> bool {
    let entries = proof.0.iter();
    let genuine = entries.filter(|(by, given)| *given == signature(*by, statement));
    let signers: NodeSet = genuine.map(|(by, _)| *by).collect();
    proof.0.len() == count && signers.intersection(allowed).len() == count
}

pub(super) fn is_proven_stable(replica: &Replica, Stable { checkpoint, proof }: &Stable) -> bool {
    let sizes = replica.sizes;
    is_checkpoint(replica, checkpoint.sequence)
        && is_proof(proof, checkpoint, sizes.replicas, sizes.checkpoints)
}

fn is_proven_prepared(replica: &Replica, certificate: &Certificate) -> bool {
    let assignment = certificate.assignment;
    let primary = primary(replica, assignment.view);
    let backups = replica.sizes.replicas.difference(primary.into());
    let count = replica.sizes.prepares;
    certificate.pre_prepare == signature(primary, &PrePrepare(assignment))
        && is_proof(&certificate.prepares, &Prepare(assignment), backups, count)
}

/// The sequence number of the stable checkpoint in a view change.
fn low(change: &ViewChange) -> Sequence {
    let stable = change.stable.as_ref();
    stable.map_or(Sequence(0), |stable| stable.checkpoint.sequence)
}

fn is_valid_change(replica: &Replica, signed: &Signed<ViewChange>) -> bool {
    let change = &signed.value;
    let mut stable = change.stable.iter();
    let ascends =
        |one: &Certificate, next: &Certificate| one.assignment.sequence < next.assignment.sequence;
    is_by_replica(replica, signed)
        && stable.all(|stable| is_proven_stable(replica, stable))
        && change.prepared.is_sorted_by(ascends)
        && change.prepared.iter().all(|certificate| {
            certificate.assignment.view < change.view
                && is_in_window(replica, low(change), certificate.assignment.sequence)
                && is_proven_prepared(replica, certificate)
        })
}

/// The latest stable checkpoint in these view changes.
pub(super) fn latest_stable(changes: &Map<NodeId, Signed<ViewChange>>) -> Sequence {
    let lows = changes.values().map(|change| low(&change.value));
    lows.max().unwrap_or_default()
}

/// The set O of §4.4: the assignments of the pre-prepares with which a view must start.
pub(super) fn orders(view: View, changes: &Map<NodeId, Signed<ViewChange>>) -> Vec<Assignment> {
    let certificates = changes.values().flat_map(|change| &change.value.prepared);
    let mut prepared: Vec<Assignment> = certificates.map(|one| one.assignment).collect();
    // In the map, the certificate of a later view replaces that of an earlier one.
    prepared.sort_by_key(|assignment| assignment.view);
    let latest: BTreeMap<Sequence, Digest> = prepared
        .iter()
        .map(|assignment| (assignment.sequence, assignment.digest))
        .collect();
    let last = latest.keys().next_back().copied().unwrap_or_default();
    let null = digest(&Batch::default());
    let sequences = (latest_stable(changes).0 + 1..=last.0).map(Sequence);
    let order = |sequence| Assignment {
        view,
        sequence,
        digest: latest.get(&sequence).copied().unwrap_or(null),
    };
    sequences.map(order).collect()
}

fn is_valid_new_view(replica: &Replica, signed: &Signed<NewView>) -> bool {
    let NewView {
        view,
        changes,
        pre_prepares,
    } = &signed.value;
    let signed_order = |order| (order, signature(signed.by, &PrePrepare(order)));
    let required = orders(*view, changes).into_iter().map(signed_order);
    signed.by == primary(replica, *view)
        && changes.len() == replica.sizes.view_changes
        && required.eq(pre_prepares.iter().cloned())
        && is_genuine(signed)
        && changes.iter().all(|(node, change)| {
            change.by == *node && change.value.view == *view && is_valid_change(replica, change)
        })
}
