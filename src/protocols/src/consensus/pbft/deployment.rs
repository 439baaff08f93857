//! PBFT for a real network: real signatures, messages that fit a datagram, and any replica as a
//! client's proxy.
//!
//! The replica that takes a client request acts as the client of §4.1. It signs the request in its
//! own name, and waits for enough equal answers. So the caller has to trust this replica, and no
//! other.
//!
//! A session belongs to the signer of its requests, so that no replica can use up the request ids
//! of another. Hence a request takes effect once only if it is retried at the *same* replica.

use alloc::sync::Arc;
use core::hash::{Hash, Hasher};

use crate::values::kv::{Operation, Reply, RequestId};
use crate::values::merkle::{Hasher as _, Sha256};
use quorate_machine::protocol::{Answer, CallIds, Calls};
use quorate_machine::signatures::{self, Signer};
use quorate_machine::{NodeId, NodeSet, State};
use serde::Serialize;

use super::batching::is_too_large;
use super::keys::{Digest, Keys, Signature, Signed, Statement};
use super::{Call, Event, Pbft, Sizes, Watermarks, WhenIdle};

/// The longest [encoded](quorate_machine::encoding) message of a deployment, in bytes. Plain UDP
/// carries no more.
pub const MESSAGE_BYTES_MAX: usize = 65_000;
/// The largest cluster whose new-view message fits [`MESSAGE_BYTES_MAX`].
pub const REPLICAS_MAX: usize = 24;
/// A longer interval between checkpoints would save little hashing, and lengthen view changes.
const INTERVAL_MAX: u64 = 32;

impl Pbft<DeployedKeys> {
    /// Returns the node `me` of a cluster whose replicas are `members`. Pass this function to
    /// `Deployment::signing` of the UDP adapter.
    ///
    /// It takes four replicas to tolerate a fault. With more than [`REPLICAS_MAX`], or with
    /// signatures of more than 64 bytes, a view change needs a transport for long messages.
    ///
    /// # Panics
    ///
    /// If the members are not numbered from 0 without a gap, as the choice of primaries requires.
    pub fn deployed(me: NodeId, members: NodeSet, signer: impl Signer) -> Self {
        let sizes = Sizes::of(members.len());
        assert!(
            members == sizes.replicas,
            "number the replicas of PBFT from 0, without a gap"
        );
        let keys = DeployedKeys(Arc::new(signer));
        Self {
            when_idle: WhenIdle::SendsStatus,
            ..Self::new(me, sizes, Watermarks::deployed(&sizes), keys)
        }
    }
}

impl Watermarks {
    /// The widest watermarks with which a new-view message fits [`MESSAGE_BYTES_MAX`].
    pub fn deployed(sizes: &Sizes) -> Self {
        let interval = (1..=INTERVAL_MAX)
            .rfind(|interval| new_view_bytes_max(sizes, 2 * interval) <= MESSAGE_BYTES_MAX)
            .unwrap_or(1);
        Self {
            interval,
            window: 2 * interval,
        }
    }
}

/// An upper bound on the encoded size of a new-view message. It holds a quorum of view changes,
/// each with a stable checkpoint and a window of certificates, and the resulting pre-prepares.
///
/// All replicas must arrive at the same watermarks, so a change of these numbers needs a new
/// cluster. They include the names of fields, and the longest encoding of each integer.
fn new_view_bytes_max(sizes: &Sizes, window: u64) -> usize {
    const VOTE: usize = 68;
    const PRE_PREPARE: usize = 141;
    const CERTIFICATE_WITHOUT_VOTES: usize = 176;
    const VIEW_CHANGE_WITHOUT_VOTES: usize = 210;
    const REST: usize = 140;
    let window = usize::try_from(window).expect("a window is at most twice `INTERVAL_MAX`");
    let certificate = CERTIFICATE_WITHOUT_VOTES + sizes.prepares * VOTE;
    let view_change = VIEW_CHANGE_WITHOUT_VOTES + sizes.checkpoints * VOTE + window * certificate;
    REST + sizes.view_changes * view_change + window * PRE_PREPARE
}

/// The [`Keys`] of a deployed node: SHA-256, and the [`signatures`] of a [`Signer`].
///
/// A signature covers the name of the statement's type, so a prepare does not pass for a commit.
#[derive(Clone, Debug)]
pub struct DeployedKeys(Arc<dyn Signer>);

impl Keys for DeployedKeys {
    fn digest<T: Serialize>(&self, value: &T) -> Digest {
        let bytes = postcard::to_vec(value).expect("the types of PBFT are plain data");
        Digest(Sha256.leaf(&bytes).0)
    }

    fn sign<T: Statement>(&self, statement: &T) -> Signature {
        signatures::sign(&*self.0, statement)
    }

    fn verify<T: Statement>(&self, by: NodeId, statement: &T, signature: &Signature) -> bool {
        let signed = Signed {
            by,
            value: statement,
            signature: signature.clone(),
        };
        signatures::is_genuine(&*self.0, &signed)
    }
}

/// Nodes are compared without their keys: within a cluster, the id determines the key.
impl PartialEq for DeployedKeys {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for DeployedKeys {}

impl Hash for DeployedKeys {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl<K: Keys> Calls for Pbft<K> {
    type Request = Operation;
    type Reply = Reply;

    fn call(&self, state: &State<Self>, ids: CallIds, operation: Operation) -> Call {
        Call {
            call_id: ids.call,
            request_id: RequestId {
                client: ids.client,
                serial: ids.serial,
                since: state.durable.service.executed.0,
            },
            operation,
        }
    }

    fn answer(event: Event) -> Answer<Reply> {
        match event {
            // After a conflict, the id belongs to another request, so this one never takes effect.
            Event::Refused { .. }
            | Event::Replied {
                reply: Reply::Conflict,
                ..
            } => Answer::Refused,
            Event::Replied { reply, .. } if reply != Reply::Forgotten => Answer::Reply(reply),
            Event::Replied { .. }
            | Event::Prepared { .. }
            | Event::Executed { .. }
            | Event::Stabilised { .. }
            | Event::Transferred { .. }
            | Event::Entered { .. } => Answer::Unknown,
        }
    }

    /// Every request has a request id. One that is too large would only be refused again.
    fn is_retryable(&self, call: &Call) -> bool {
        !is_too_large(&call.operation)
    }
}
