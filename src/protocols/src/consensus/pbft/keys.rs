//! Signatures and digests. They are a parameter of the protocol, so that the checker can treat them
//! symbolically.
//!
//! §2 of the paper assumes that replicas and clients sign their messages, that public keys are
//! known, and that the adversary can neither forge signatures nor find two values with the same
//! digest. An implementation of [`Keys`] must satisfy these assumptions. Ed25519 and SHA-256 are
//! believed to satisfy them. The checker's keys satisfy them by construction: its Byzantine nodes
//! cannot create messages with forged signatures.
//!
//! Signing is a pure function: an Ed25519 signature depends only on the key and the content.

use alloc::vec::Vec;
use core::fmt::{self, Debug};
use core::hash::Hash;

use serde::{Deserialize, Serialize};

use quorate_machine::{NodeId, NodeSet};
pub use quorate_machine::{Signature, Signed};

/// A collision-resistant digest of a value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(#[serde(with = "byte_string")] pub [u8; 32]);

/// In a format with names, a digest is one string of bytes. A list of numbers is up to twice as
/// long, and a new-view message has hundreds of digests.
mod byte_string {
    use crate::values::bytes::Bytes;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8; 32], to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() {
            to.serialize_bytes(bytes)
        } else {
            bytes.serialize(to)
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<[u8; 32], D::Error> {
        if !from.is_human_readable() {
            return <[u8; 32]>::deserialize(from);
        }
        let bytes = Bytes::deserialize(from)?;
        <[u8; 32]>::try_from(&*bytes).map_err(|_| D::Error::invalid_length(bytes.len(), &"32"))
    }
}

/// Prints a 32-bit hash of the digest, to keep traces readable.
impl Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let folded = self.0.iter().fold(0x811c_9dc5_u32, |hash, byte| {
            (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
        });
        write!(f, "#{folded:08x}")
    }
}

/// The signatures of several nodes on the same statement, at most one per node. A third party can
/// verify them.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Proof(pub Vec<(NodeId, Signature)>);

/// Prints the signers. The checker's proofs name no signers, and are only valid ("enough") or
/// invalid ("nobody").
impl Debug for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_slice() {
            [] => write!(f, "nobody"),
            [(NodeId(u64::MAX), _)] => write!(f, "enough"),
            signers => {
                let names = signers.iter().map(|(by, _)| by);
                f.debug_list().entries(names).finish()
            }
        }
    }
}

/// A type of value that nodes sign. Its kind distinguishes it from statements of other types that
/// have the same encoding.
pub trait Statement: Serialize {
    /// A signature covers this tag as well as the value, so each type needs a different one.
    const KIND: Kind;
}

/// The kinds of statements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Kind {
    /// A request of a client.
    Request,
    /// The answer to an executed request.
    Answer,
    /// The answer to an optimistic read.
    Reading,
    /// The primary's assignment of a sequence number to a batch.
    PrePrepare,
    /// The vote of a backup for a pre-prepare.
    Prepare,
    /// The vote of a replica for a prepared batch.
    Commit,
    /// The digest of a replica's state.
    Checkpoint,
    /// The request for a new view.
    ViewChange,
    /// The start of a view.
    NewView,
}

/// The cryptographic operations of a node, with its own secret key and all public ones.
///
/// An implementation must guarantee that:
///
/// - two values with the same digest are equal;
/// - a signature that verifies was created by the owner of the key, for this statement;
/// - a valid proof was built from signatures that verify.
pub trait Keys: Clone + Debug + Eq + Hash + Send + Sync + 'static {
    /// The digest of a value.
    fn digest<T: Serialize>(&self, value: &T) -> Digest;

    /// This node's signature of a statement.
    fn sign<T: Statement>(&self, statement: &T) -> Signature;

    /// True if `by` signed the statement.
    fn verify<T: Statement>(&self, by: NodeId, statement: &T, signature: &Signature) -> bool;

    /// Combines verified signatures of different nodes on the same statement into a proof.
    fn join(&self, mut signatures: Vec<(NodeId, Signature)>) -> Proof {
        signatures.sort_unstable();
        Proof(signatures)
    }

    /// True if `proof` shows that `at_least` of `nodes` signed the statement.
    fn proves<T: Statement>(
        &self,
        proof: &Proof,
        statement: &T,
        nodes: NodeSet,
        at_least: usize,
    ) -> bool {
        let mut signers = NodeSet::EMPTY;
        // A proof must have exactly as many signatures as needed, each by a different node. This
        // bounds the cost of refusing a forged proof.
        proof.0.len() == at_least
            && proof.0.iter().all(|(by, signature)| {
                nodes.contains(*by) && signers.insert(*by) && self.verify(*by, statement, signature)
            })
    }

    /// Signs a statement. `me` is this node.
    fn signed<T: Statement>(&self, me: NodeId, value: T) -> Signed<T> {
        let signature = self.sign(&value);
        Signed {
            by: me,
            value,
            signature,
        }
    }

    /// True if the signature is the author's.
    fn is_genuine<T: Statement>(&self, signed: &Signed<T>) -> bool {
        self.verify(signed.by, &signed.value, &signed.signature)
    }
}
