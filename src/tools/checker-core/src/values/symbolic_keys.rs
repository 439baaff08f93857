//! The signatures of a protocol in the checker, after Dolev and Yao.

use quorate_machine::signatures::Signer;
use quorate_machine::{NodeId, Signature};

use crate::values::value::fingerprint;

/// The key of this node. A signature is a hash of the signer and the statement.
///
/// The type is private to the checker, so a model gets a valid signature only from the node that
/// owns the key. Only a collision of 64-bit hashes could make a changed statement verify.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Symbolic(pub(crate) NodeId);

impl Signer for Symbolic {
    fn sign(&self, statement: &[u8]) -> Signature {
        // A signature that begins with four zeros is not printed.
        let mut bytes = vec![0; 4];
        bytes.extend(fingerprint(&(self.0, statement)).to_le_bytes());
        Signature(bytes)
    }

    fn verify(&self, by: NodeId, statement: &[u8], signature: &Signature) -> bool {
        signature.0.starts_with(&Self(by).sign(statement).0)
    }
}

/// Makes another valid signature of the same statement, for each `form` above 0. The owner of an
/// Ed25519 key can do that too, by choosing another nonce.
pub(crate) fn in_form(mut signature: Signature, form: u8) -> Signature {
    signature.0.extend((form > 0).then_some(form));
    signature
}
