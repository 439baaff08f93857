//! The signatures that protocols make with their members' Ed25519 keys.

use std::collections::BTreeMap;

use quorate_machine::signatures::Signer;
use quorate_machine::{NodeId, Signature};

use super::keys::{PublicKey, SecretKey};
use crate::Identity;

/// A node's secret key and the public keys of all members, for one protocol in one cluster.
///
/// A signature covers a *context* and then the statement. The context keeps it from being valid in
/// another protocol, in another cluster, or in the handshakes for which the same key is used.
#[derive(Clone, Debug)]
pub struct Ed25519 {
    context: Vec<u8>,
    secret: Option<SecretKey>,
    public: BTreeMap<NodeId, PublicKey>,
}

impl Ed25519 {
    /// Keys for statements in `context`, which must not be a prefix of another context of the same
    /// keys. Without a secret, signatures are empty, and never verify.
    pub fn new(
        context: Vec<u8>,
        secret: Option<SecretKey>,
        public: BTreeMap<NodeId, PublicKey>,
    ) -> Self {
        Self {
            context,
            secret,
            public,
        }
    }

    /// The keys of a [`Protocol`](quorate_machine::protocol::Protocol)'s node with this identity.
    /// `public` must have the keys of the members, and no others.
    ///
    /// | bytes | context, with numbers little-endian |
    /// |---|---|
    /// | 19 | `quorate/protocol/1` and a line feed |
    /// | 8 | the cluster |
    /// | 4 | the digest of the parameters |
    /// | 8 | the length of the next field |
    /// | any | the protocol's name |
    pub fn for_protocol(
        identity: &Identity,
        secret: SecretKey,
        public: BTreeMap<NodeId, PublicKey>,
    ) -> Self {
        let mut context = b"quorate/protocol/1\n".to_vec();
        context.extend(identity.cluster.to_le_bytes());
        context.extend(identity.parameters_digest.to_le_bytes());
        context.extend((identity.protocol.len() as u64).to_le_bytes());
        context.extend(identity.protocol.as_bytes());
        Self::new(context, Some(secret), public)
    }

    /// True if these keys can sign.
    pub fn has_secret(&self) -> bool {
        self.secret.is_some()
    }

    fn in_context(&self, statement: &[u8]) -> Vec<u8> {
        [&self.context, statement].concat()
    }
}

impl Signer for Ed25519 {
    fn sign(&self, statement: &[u8]) -> Signature {
        let Some(secret) = &self.secret else {
            return Signature::default();
        };
        Signature(secret.sign(&self.in_context(statement)).to_vec())
    }

    fn verify(&self, by: NodeId, statement: &[u8], signature: &Signature) -> bool {
        let key = self.public.get(&by);
        key.is_some_and(|key| key.verify(&self.in_context(statement), &signature.0))
    }
}
