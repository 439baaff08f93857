//! Signed statements, certificates, and the messages that carry them.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::keys::{Digest, Kind, Proof, Signature, Signed, Statement};
use crate::values::kv::{self, Operation, Record, Reply, RequestId};
use quorate_machine::{Map, NodeId, NodeSet};

/// The number of a view. Each view has one primary (§4.1).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct View(pub u64);

/// A sequence number: the position of a batch in the order of execution. The first is 1.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Sequence(pub u64);

impl View {
    /// The next view.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl Sequence {
    /// The next sequence number.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "view {}", self.0)
    }
}

impl fmt::Debug for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seq {}", self.0)
    }
}

/// ⟨REQUEST, o, t, c⟩ (§4.1). The timestamp t is the serial number of the request id. It increases
/// for each client, so that each request is executed once.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Request {
    /// t: identifies the request.
    pub request_id: RequestId,
    /// o: the operation.
    pub operation: Operation,
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} ({:?})", self.operation, self.request_id)
    }
}

/// Requests that are ordered together. The empty batch is the null request of §4.4, which has no
/// effect.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Batch(pub Vec<Signed<Request>>);

impl Batch {
    /// The size of the keys and values of all requests, in bytes.
    pub fn bytes(&self) -> usize {
        self.0.iter().map(|one| one.value.operation.bytes()).sum()
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.0).finish()
    }
}

/// The assignment of a batch to a sequence number in a view. The paper calls the fields v, n and d.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Assignment {
    /// v: the view.
    pub view: View,
    /// n: the sequence number.
    pub sequence: Sequence,
    /// d: the digest of the batch.
    pub digest: Digest,
}

impl fmt::Debug for Assignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?} at {:?} in {:?}",
            self.digest, self.sequence, self.view
        )
    }
}

/// ⟨PRE-PREPARE, v, n, d⟩ (§4.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PrePrepare(pub Assignment);

/// ⟨PREPARE, v, n, d, i⟩ (§4.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Prepare(pub Assignment);

/// ⟨COMMIT, v, n, d, i⟩ (§4.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Commit(pub Assignment);

/// ⟨REPLY, v, t, c, i, r⟩ (§4.1): the answer of a replica to a client.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Answer {
    /// v: the replica's view. It tells the client the current primary.
    pub view: View,
    /// c: the client's node.
    pub client: NodeId,
    /// t: the id of the request that this answers.
    pub request_id: RequestId,
    /// The digest of the requested operation. In the paper, t alone identifies the request, because
    /// correct clients never use a timestamp twice. Here a client may reuse a request id, and must
    /// not mistake a late answer to the first request for an answer to the second.
    pub of: kv::Digest,
    /// r: the result.
    pub reply: Reply,
}

impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            view,
            client,
            request_id,
            of: _,
            reply,
        } = self;
        write!(f, "{reply:?} to {client}'s {request_id:?}, in {view:?}")
    }
}

/// The answer to an optimistic read (§5.1). It is signed as a separate kind of statement, so that
/// it cannot pass for the answer to an ordered request, which needs fewer matching answers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Reading(pub Answer);

/// ⟨CHECKPOINT, n, d, i⟩ (§4.3).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Checkpoint {
    /// n: the last sequence number that the state includes.
    pub sequence: Sequence,
    /// d: the digest of the state, which is the digest of its [`Root`].
    pub digest: Digest,
}

impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "state {:?} at {:?}", self.digest, self.sequence)
    }
}

/// A stable checkpoint (§4.3).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stable {
    /// The sequence number and the state digest that `proof` vouches for.
    pub checkpoint: Checkpoint,
    /// The signatures of a quorum.
    pub proof: Proof,
}

impl fmt::Debug for Stable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}, vouched for by {:?}", self.checkpoint, self.proof)
    }
}

/// The proof that a batch was prepared: an element of the set P of §4.4.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Certificate {
    /// The prepared assignment.
    pub assignment: Assignment,
    /// The primary's signature on its pre-prepare for the assignment.
    pub pre_prepare: Signature,
    /// The signatures of enough backups on a prepare for the same assignment.
    pub prepares: Proof,
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            assignment,
            pre_prepare,
            prepares,
        } = self;
        write!(f, "{assignment:?}, ordered{pre_prepare:?}")?;
        write!(f, " and prepared by {prepares:?}")
    }
}

/// ⟨VIEW-CHANGE, v, n, C, P, i⟩ (§4.4).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ViewChange {
    /// v: the requested view.
    pub view: View,
    /// n and C: the last stable checkpoint with its proof, or `None` if no checkpoint is stable
    /// yet.
    pub stable: Option<Stable>,
    /// P: one certificate for each sequence number after that checkpoint at which the sender
    /// prepared a batch. Each certificate is from the latest view in which it did.
    pub prepared: Vec<Certificate>,
}

impl fmt::Debug for ViewChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "to {:?} with {:?}", self.view, Known(self))
    }
}

/// The checkpoint and certificates in a view change.
struct Known<'a>(&'a ViewChange);

impl fmt::Debug for Known<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(stable) = &self.0.stable {
            write!(f, "{stable:?}, and ")?;
        }
        match self.0.prepared.as_slice() {
            [] => write!(f, "nothing prepared"),
            prepared => write!(f, "{prepared:?}"),
        }
    }
}

/// ⟨NEW-VIEW, v, V, O⟩ (§4.4).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NewView {
    /// v: the new view.
    pub view: View,
    /// V: the view-change messages of a quorum, by sender.
    pub changes: Map<NodeId, Signed<ViewChange>>,
    /// O: the assignments that follow from V, sorted by sequence number. Each has the new primary's
    /// signature on its pre-prepare.
    pub pre_prepares: Vec<(Assignment, Signature)>,
}

impl fmt::Debug for NewView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.view)?;
        let separators = core::iter::once(" because").chain(core::iter::repeat(","));
        for (change, separator) in self.changes.values().zip(separators) {
            write!(
                f,
                "{separator} {} left with {:?}",
                change.by,
                Known(&change.value)
            )?;
        }
        match self.pre_prepares.as_slice() {
            [] => write!(f, "; so nothing is ordered"),
            orders => {
                let orders: Vec<_> = orders.iter().map(|(order, _)| order).collect();
                write!(f, "; so {orders:?} is ordered")
            }
        }
    }
}

impl Statement for Request {
    const KIND: Kind = Kind::Request;
}
impl Statement for Answer {
    const KIND: Kind = Kind::Answer;
}
impl Statement for Reading {
    const KIND: Kind = Kind::Reading;
}
impl Statement for PrePrepare {
    const KIND: Kind = Kind::PrePrepare;
}
impl Statement for Prepare {
    const KIND: Kind = Kind::Prepare;
}
impl Statement for Commit {
    const KIND: Kind = Kind::Commit;
}
impl Statement for Checkpoint {
    const KIND: Kind = Kind::Checkpoint;
}
impl Statement for ViewChange {
    const KIND: Kind = Kind::ViewChange;
}
impl Statement for NewView {
    const KIND: Kind = Kind::NewView;
}

/// A client: its node, and the client id that the node uses.
pub type Client = (NodeId, u64);

/// One element of the replicated state, as it is sent in a state transfer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Entry {
    /// A key and its value.
    Value(String, String),
    /// A client and its last request.
    Session(Client, Record),
}

/// The maximum number of children of a node in the tree of digests. With more, a transfer would
/// take fewer round trips, but would send more digests for each page that has changed.
pub const FAN_OUT: usize = 4;

/// A node in the tree of digests over a state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Node {
    /// A leaf. Values precede sessions, each in the order of their keys.
    Page(Vec<Entry>),
    /// The digest of each child, or `None` where a child would have no entries.
    Digests([Option<Digest>; FAN_OUT]),
}

/// The top of the tree of digests. Its digest authenticates the whole state.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Root {
    /// The last sequence number that the state includes.
    pub executed: Sequence,
    /// The sequence number up to which sessions may be forgotten: [`kv::Records::forgotten`].
    pub forgotten: u64,
    /// The node that covers all entries.
    pub node: Node,
}

impl fmt::Debug for Root {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.node.fmt(f)
    }
}

/// The way from the root to a node. Each digit selects a child.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Path(pub Vec<u8>);

impl Path {
    pub(super) const DIGITS: [u8; FAN_OUT] = [0, 1, 2, 3];

    pub(super) fn child(&self, digit: u8) -> Self {
        Self([&self.0[..], &[digit]].concat())
    }
}

impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/")?;
        self.0.iter().try_for_each(|digit| write!(f, "{digit}"))
    }
}

/// A node below the root, as it is sent in a state transfer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Part {
    /// The place of the node in the tree.
    pub path: Path,
    /// The node, without the entries or digests that `kept` names.
    pub node: Node,
    /// Bit i is set if the node keeps entry or digest i of the node at the same path in the
    /// receiver's earlier state. Sending those too would multiply the bytes for each write.
    pub kept: u64,
}

impl fmt::Debug for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {:?}", self.node, self.path)?;
        if self.kept != 0 {
            write!(f, " keeping {:#b}", self.kept)?;
        }
        Ok(())
    }
}

/// A message between nodes. A signed statement is attributed to its signer, whichever node sent the
/// message.
///
/// All messages are bounded: requests by [`super::OPERATION_BYTES_MAX`], batches by
/// [`super::BATCH_BYTES_MAX`], lists of sequence numbers by the watermarks, and parts of a state by
/// [`super::TRANSFER_BYTES`] plus one node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// A request of a client, possibly forwarded.
    Request(Signed<Request>),
    /// A request that only reads, and need not be ordered (§5.1).
    Read(Signed<Request>),
    /// The primary's assignment of a sequence number to a batch, also called an order.
    PrePrepare {
        /// The signed assignment.
        order: Signed<PrePrepare>,
        /// The batch with the assigned digest.
        batch: Batch,
    },
    /// The vote of a backup for a pre-prepare.
    Prepare(Signed<Prepare>),
    /// The vote of a replica for a prepared batch.
    Commit(Signed<Commit>),
    /// The answer to an executed request.
    Answer(Signed<Answer>),
    /// The answer to an optimistic read.
    Reading(Signed<Reading>),
    /// The digest of a replica's state.
    Checkpoint(Signed<Checkpoint>),
    /// The request for a new view.
    ViewChange(Signed<ViewChange>),
    /// The start of a view.
    NewView(Signed<NewView>),
    /// The progress of a replica that is waiting for messages. The receivers reply with the
    /// messages that it lacks.
    Status {
        /// The replica's view.
        view: View,
        /// Whether that view has started at the replica.
        status: ViewStatus,
        /// The sequence number up to which the replica has executed and needs no more votes. During
        /// a state transfer, this is the sequence number of the state that it is receiving.
        executed: Sequence,
        /// The sequence numbers after `executed` for which the replica already has the pre-prepare
        /// and a long batch. The receivers do not retransmit those batches.
        long_batches: Vec<Sequence>,
        /// The replicas that must not offer a state, because a transfer is in progress.
        declined: NodeSet,
    },
    /// The beginning of a state at a stable checkpoint, for a replica that lags too far behind
    /// (thesis §5.3.2).
    State {
        /// The checkpoint, with its proof.
        stable: Stable,
        /// The root, which has the digest of the checkpoint.
        root: Root,
        /// The earlier state that the sender expects the receiver to have, if any.
        base: Option<Checkpoint>,
        /// Further nodes that differ from that state, each before its children.
        parts: Vec<Part>,
    },
    /// Requests nodes of a state's tree.
    Fetch {
        /// The checkpoint whose state is being transferred.
        checkpoint: Checkpoint,
        /// The earlier state that the sender already has, if any.
        base: Option<Checkpoint>,
        /// The nodes to send, in increasing order, and none below another. If there are none, the
        /// sender has the whole state, and requests the next stable one.
        wanted: Vec<Path>,
    },
    /// The answer to a request for nodes.
    Parts {
        /// The checkpoint whose state is being transferred.
        checkpoint: Checkpoint,
        /// The nodes, each before its children.
        parts: Vec<Part>,
    },
}

/// Prints the message on one line, without repeating the name of the variant for its content.
impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(request) => write!(f, "Request {request:?}"),
            Self::Read(request) => write!(f, "Read {request:?}"),
            Self::PrePrepare { order, batch } => {
                let signed = signed(order, order.value.0);
                write!(f, "PrePrepare {signed:?}: it is {batch:?}")
            }
            Self::Prepare(prepare) => write!(f, "Prepare {:?}", signed(prepare, prepare.value.0)),
            Self::Commit(commit) => write!(f, "Commit {:?}", signed(commit, commit.value.0)),
            Self::Answer(answer) => write!(f, "Answer {answer:?}"),
            Self::Reading(reading) => write!(f, "Reading {:?}", signed(reading, &reading.value.0)),
            Self::Checkpoint(checkpoint) => write!(f, "Checkpoint {checkpoint:?}"),
            Self::ViewChange(change) => write!(f, "ViewChange {change:?}"),
            Self::NewView(new_view) => write!(f, "NewView {new_view:?}"),
            Self::Status {
                view,
                status,
                executed,
                long_batches,
                declined,
            } => {
                write!(f, "Status {status:?} in {view:?}, executed {executed:?}")?;
                if !long_batches.is_empty() {
                    write!(f, ", has {long_batches:?}")?;
                }
                if !declined.is_empty() {
                    write!(f, ", wants no state from {declined:?}")?;
                }
                Ok(())
            }
            Self::State {
                stable,
                root,
                base,
                parts,
            } => {
                write!(f, "State {stable:?}: {root:?}")?;
                if let Some(base) = base {
                    write!(f, ", changed since {base:?}")?;
                }
                parts.iter().try_for_each(|part| write!(f, ", {part:?}"))
            }
            Self::Fetch {
                checkpoint, wanted, ..
            } if wanted.is_empty() => write!(f, "Fetch what follows {checkpoint:?}"),
            Self::Fetch {
                checkpoint,
                base,
                wanted,
            } => {
                write!(f, "Fetch {wanted:?} of {checkpoint:?}")?;
                base.iter().try_for_each(|base| write!(f, ", has {base:?}"))
            }
            Self::Parts { checkpoint, parts } => write!(f, "Parts of {checkpoint:?}: {parts:?}"),
        }
    }
}

/// Returns `value` with the author and signature of `one`. The result is only for printing.
fn signed<T, U>(one: &Signed<T>, value: U) -> Signed<U> {
    Signed {
        by: one.by,
        value,
        signature: one.signature.clone(),
    }
}

/// Whether a replica's current view has started.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum ViewStatus {
    /// The view has started.
    #[default]
    Active,
    /// The replica has left the previous view and waits for this one to start. It accepts no
    /// pre-prepares meanwhile (§4.4).
    Changing,
}
