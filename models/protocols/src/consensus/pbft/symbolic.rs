//! Symbolic cryptography, after Dolev and Yao: nothing is computed, and nothing can be forged by
//! accident.

use quorate_checker::value::fingerprint;
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::pbft::{
    Digest, Keys, Proof, Signature, Signed, Statement, View, ViewChange,
};
use serde::Serialize;

/// Symbolic keys. A digest is the encoded value itself, if that is short. A genuine signature is
/// empty, except with [`Symbolic::Of`].
///
/// The model decides who can sign: a correct machine signs for itself, and the model lists the
/// messages that a [`Byzantine`](quorate_checker::model::Byzantine) node may send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Symbolic {
    /// Signatures are verified.
    Checked,
    /// Every signature is accepted.
    Ignored,
    /// The key of this node. A signature is a hash of the signer and the statement, and a proof
    /// lists its signers, so that the protocol's own [`Keys::join`] and [`Keys::proves`] run. The
    /// price is more states, since states that differ only in who signed a proof are no longer
    /// equal.
    Of(NodeId),
}

impl Symbolic {
    /// The keys that tell which signatures are genuine, in a model whose replicas have these keys.
    pub(super) fn verifying(self) -> Self {
        match self {
            Self::Checked | Self::Ignored => Self::Checked,
            Self::Of(_) => self,
        }
    }
}

/// The keys of [`Symbolic::Of`]. They are a separate type so that they can use the default methods
/// of [`Keys`], which [`Symbolic`] overrides.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Named(NodeId);

impl Keys for Named {
    fn digest<T: Serialize>(&self, value: &T) -> Digest {
        Symbolic::Checked.digest(value)
    }

    fn sign<T: Statement>(&self, statement: &T) -> Signature {
        signature(self.0, statement)
    }

    fn verify<T: Statement>(&self, by: NodeId, statement: &T, given: &Signature) -> bool {
        *given == signature(by, statement)
    }
}

/// The signature that a node makes with [`Symbolic::Of`].
pub(super) fn signature<T: Statement>(by: NodeId, statement: &T) -> Signature {
    let encoding = postcard::to_vec(statement).expect("statements can be encoded");
    Signature(fingerprint(&(by, T::KIND, encoding)).to_le_bytes().into())
}

/// Signs a statement with the key [`Symbolic::Of`] of its author.
pub fn signed<T: Statement>(by: NodeId, value: T) -> Signed<T> {
    Symbolic::Of(by).signed(by, value)
}

/// A [`signed`] view change that reports no checkpoint and no prepared batch.
pub fn empty_view_change(by: NodeId, view: View) -> Signed<ViewChange> {
    let change = ViewChange {
        view,
        stable: None,
        prepared: Vec::new(),
    };
    signed(by, change)
}

/// A signature that does not verify.
pub(super) fn forged() -> Signature {
    Signature(vec![0x0B, 0xAD])
}

/// A valid proof. The proof does not name its signers, since all valid proofs are equivalent.
pub(super) fn enough() -> Proof {
    Proof(vec![(NodeId(u64::MAX), Signature::default())])
}

impl Keys for Symbolic {
    fn digest<T: Serialize>(&self, value: &T) -> Digest {
        let mut encoding = postcard::to_vec(value).expect("statements can be encoded");
        let mut digest = [0; 32];
        if digest.len() <= encoding.len() {
            // Values this large occur only with `Symbolic::Of`, and in the long runs that check
            // liveness.
            encoding = fingerprint(&encoding).to_le_bytes().into();
        }
        digest[..encoding.len()].copy_from_slice(&encoding);
        // The length distinguishes encodings that differ only in trailing zeros.
        digest[31] = u8::try_from(encoding.len()).expect("less than 32");
        Digest(digest)
    }

    fn sign<T: Statement>(&self, statement: &T) -> Signature {
        match self {
            Self::Checked | Self::Ignored => Signature::default(),
            Self::Of(me) => Named(*me).sign(statement),
        }
    }

    fn verify<T: Statement>(&self, by: NodeId, statement: &T, signature: &Signature) -> bool {
        match self {
            Self::Checked => signature.0.is_empty(),
            Self::Ignored => true,
            Self::Of(me) => Named(*me).verify(by, statement, signature),
        }
    }

    fn join(&self, signatures: Vec<(NodeId, Signature)>) -> Proof {
        match self {
            Self::Checked | Self::Ignored => enough(),
            Self::Of(me) => Named(*me).join(signatures),
        }
    }

    fn proves<T: Statement>(
        &self,
        proof: &Proof,
        statement: &T,
        nodes: NodeSet,
        at_least: usize,
    ) -> bool {
        match self {
            Self::Checked => *proof == enough(),
            Self::Ignored => true,
            Self::Of(me) => Named(*me).proves(proof, statement, nodes, at_least),
        }
    }
}
