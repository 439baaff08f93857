//! The limits of the models that begin with empty disks, and the bounds that several rows share.
//!
//! The `nodes` of a row are its replicas. The model adds the nodes of the clients.

use quorate_protocols::consensus::pbft::{
    Operation, Reads, Reply, Request, RequestId, Signature, Signed, Sizes,
};

use super::Replica;
use crate::common::prelude::*;

pub(super) type PbftBounds = Bounds<Replica, Operation, Limits>;

/// The replica that alone suspects the primary, in [`isolated`].
pub(super) const ISOLATED: NodeId = NodeId(3);

#[derive(Clone, Debug, Default)]
pub(super) struct Limits {
    pub(super) byzantine_replicas: NodeSet,
    pub(super) behaviour: Behaviour,
    /// The reply that Byzantine replicas give to ordered requests.
    pub(super) false_reply: Option<Reply>,
    /// A request that no client makes, and that a Byzantine primary may order.
    pub(super) invented: Option<Signed<Request>>,
    pub(super) last_view: u64,
    /// The only replica that may suspect a primary before the fair suffix. `None` means that every
    /// replica may.
    pub(super) isolated: Option<NodeId>,
    /// A model with correct clients takes this from their scripts.
    pub(super) last_sequence: u64,
    pub(super) request_ids: RequestIds,
}

/// The messages that Byzantine replicas send. Models about safety have one of the last two.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Behaviour {
    /// No messages, as if the replica had crashed permanently.
    Silent,
    /// Replies to clients.
    Replies,
    /// Pre-prepares, prepares and commits, in addition to replies.
    Votes,
    /// Everything that Byzantine replicas can sign.
    #[default]
    All,
    /// All that, and messages that correct replicas refuse, such as those with forged signatures.
    Forgeries,
}

/// The request ids that a correct client uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum RequestIds {
    #[default]
    Distinct,
    /// Different requests have one id, which is a bug of the client.
    Shared,
    /// Every call retries the same request.
    Retried,
}

pub(super) fn put(value: &str) -> Operation {
    let (key, value) = ("x".into(), value.into());
    Operation::Put { key, value }
}

pub(super) fn get() -> Operation {
    Operation::Get { key: "x".into() }
}

pub(super) fn increment() -> Operation {
    let key = "x".into();
    Operation::Increment { key, by: 1 }
}

/// The reply to an increment.
pub(super) fn sum(sum: i64) -> Reply {
    Reply::Value(Some(sum.to_string()))
}

/// A request of a Byzantine node. All its requests have one id.
pub(super) fn request(by: NodeId, operation: Operation) -> Signed<Request> {
    let value = Request {
        request_id: RequestId::new(0, 1),
        operation,
    };
    Signed {
        by,
        value,
        signature: Signature::default(),
    }
}

pub(super) fn sequences(count: u64) -> impl FnOnce(&mut Limits) {
    move |limits| limits.last_sequence = count
}

pub(super) fn sending(behaviour: Behaviour) -> impl FnOnce(&mut Limits) {
    move |limits| limits.behaviour = behaviour
}

pub(super) fn one_id(limits: &mut Limits) {
    limits.request_ids = RequestIds::Shared;
}

pub(super) fn retries(limits: &mut Limits) {
    limits.request_ids = RequestIds::Retried;
}

/// Each sequence number has a checkpoint, which must be stable before the next number is used.
pub(super) fn checkpoints(replica: &mut Replica) {
    replica.watermarks.interval = 1;
    replica.watermarks.window = 1;
}

/// The replicas expect `faults` Byzantine ones, and every quorum has this size.
pub(super) fn quorums(faults: usize, size: usize) -> impl Fn(&mut Replica) {
    move |replica| replica.sizes = Sizes::with_quorum(replica.sizes.replicas.len(), faults, size)
}

pub(super) fn optimistic_reads(replica: &mut Replica) {
    replica.reads = Reads::Optimistic;
}

/// `count` replicas in `views` views, without clients. Those with these ids are Byzantine.
pub(super) fn replicas(count: usize, byzantine: &[u64], views: u64) -> PbftBounds {
    nodes(count).limit(|limits: &mut Limits| {
        limits.byzantine_replicas = byzantine.iter().copied().map(NodeId).collect();
        limits.last_view = views - 1;
    })
}

/// As [`replicas`], with one sequence number, for which the requests of two clients compete.
pub(super) fn rivals(count: usize, byzantine: &[u64], views: u64) -> PbftBounds {
    let bounds = replicas(count, byzantine, views).limit(sequences(1));
    bounds.client([put("A")]).client([put("B")])
}

/// As [`rivals`], with four replicas. The one with the id `byzantine` is Byzantine.
pub(super) fn four(byzantine: u64, views: u64) -> PbftBounds {
    rivals(4, &[byzantine], views)
}

/// As [`four`], with three replicas and quorums of three.
pub(super) fn three(byzantine: u64, views: u64) -> PbftBounds {
    rivals(3, &[byzantine], views).set(quorums(1, 3))
}

/// As [`four`], with one request and `count` sequence numbers.
pub(super) fn one_request(byzantine: u64, views: u64, count: u64) -> PbftBounds {
    let bounds = replicas(4, &[byzantine], views).limit(sequences(count));
    bounds.client([put("A")])
}

/// Four replicas in one view. The last replica is Byzantine, and sends this reply to clients.
pub(super) fn replying(reply: Reply) -> PbftBounds {
    let bounds = replicas(4, &[3], 1).limit(sending(Behaviour::Replies));
    bounds.limit(|limits| limits.false_reply = Some(reply))
}

/// One increment at four replicas in two views. The first primary is Byzantine.
pub(super) fn first_primary(behaviour: Behaviour) -> PbftBounds {
    let bounds = replicas(4, &[0], 2).limit(sending(behaviour));
    bounds.client([increment()])
}

/// One increment at four correct replicas, the last of which may time out five times.
pub(super) fn isolated() -> PbftBounds {
    let bounds = replicas(4, &[], 6).limit(|limits| limits.isolated = Some(ISOLATED));
    bounds.client([increment()])
}

/// Two correct replicas that keep the session of one client only.
pub(super) fn one_session() -> PbftBounds {
    replicas(2, &[], 1).set(|replica| {
        replica.clients_max = 1;
        // A retry may also come after a checkpoint has discarded its first batch.
        replica.watermarks.interval = 2;
    })
}

/// A client retries, while another one takes its place in [`one_session`].
pub(super) fn expiring_session() -> PbftBounds {
    one_session()
        .limit(retries)
        .client_at(NodeId(2), [increment(), increment()])
        .client_at(NodeId(3), [increment()])
}
