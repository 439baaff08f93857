//! Signatures for a simulation in which no member forges a signature.

use quorate_checker::value::fingerprint;
use quorate_machine::signatures::Signer;
use quorate_machine::{NodeId, Signature};

/// Signs for this node with hashes that anyone could compute. Real signatures would take most of
/// the time of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HashSigner(pub(crate) NodeId);

impl Signer for HashSigner {
    fn sign(&self, statement: &[u8]) -> Signature {
        Signature(fingerprint(&(self.0, statement)).to_le_bytes().into())
    }

    fn verify(&self, by: NodeId, statement: &[u8], signature: &Signature) -> bool {
        Self(by).sign(statement) == *signature
    }
}
