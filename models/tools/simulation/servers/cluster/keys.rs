//! Signatures for a simulation in which no member forges a signature.

use quorate_checker::value::fingerprint;
use quorate_machine::NodeId;
use quorate_protocols::consensus::pbft::{Digest, Keys, Signature, Statement};
use quorate_server::served::pbft::KeyStats;
use quorate_server::served::pbft::MemberKeys;
use quorate_server::settings::{Cluster, ConfigurationError, LocalMember};
use serde::Serialize;

/// Signs with hashes that anyone could compute. Real signatures would take most of the time of a
/// run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct HashKeys {
    cluster: u64,
    node: NodeId,
}

impl HashKeys {
    fn signature<T: Statement>(self, by: NodeId, statement: &T) -> Signature {
        let signed = (self.cluster, by, T::KIND, encode(statement));
        Signature(fingerprint(&signed).to_le_bytes().into())
    }
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_stdvec(value).expect("plain data in memory always has an encoding")
}

impl Keys for HashKeys {
    fn digest<T: Serialize>(&self, value: &T) -> Digest {
        let encoding = encode(value);
        let mut digest = [0; 32];
        for (number, part) in digest.chunks_exact_mut(8).enumerate() {
            part.copy_from_slice(&fingerprint(&(number, &encoding)).to_le_bytes());
        }
        Digest(digest)
    }

    fn sign<T: Statement>(&self, statement: &T) -> Signature {
        self.signature(self.node, statement)
    }

    fn verify<T: Statement>(&self, by: NodeId, statement: &T, signature: &Signature) -> bool {
        *signature == self.signature(by, statement)
    }
}

impl MemberKeys for HashKeys {
    fn without_secret(cluster: &Cluster, node: NodeId) -> Self {
        let cluster = cluster.id;
        Self { cluster, node }
    }

    fn with_secret(cluster: &Cluster, local: &LocalMember) -> Result<Self, ConfigurationError> {
        Ok(Self::without_secret(cluster, local.node))
    }

    fn stats(&self) -> KeyStats {
        KeyStats::default()
    }
}
