//! The signatures of PBFT, made with the members' Ed25519 keys.
//!
//! The machine of [`quorate_protocols::consensus::pbft`] signs and verifies its statements with a
//! [`KeyRing`]. The public keys of all members are therefore part of the cluster's parameters.
//!
//! # Signed bytes
//!
//! | bytes | content |
//! |---|---|
//! | 15 | `quorate/pbft/1` and a line feed, to separate these from other uses of the key |
//! | 8 | the cluster, little-endian, so that a signature is valid in one cluster alone |
//! | 1 | the kind of statement, so that no prepare passes as a commit |
//! | any | the statement, in postcard |
//!
//! The transport drops messages that are not in canonical encoding, so the verified bytes are the
//! bytes that arrived. Verification is strict (RFC 8032, and no key or nonce of small order), so a
//! third party cannot turn a valid signature into another valid one.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_machine::NodeId;
use quorate_machine::signatures::Signer as _;
use quorate_protocols::consensus::pbft::{Digest, Keys, Kind, Signature, Statement};
use quorate_runtime::net::{Ed25519, PublicKey, SecretKey};
use serde::Serialize;
use sha2::{Digest as _, Sha256};

const CONTEXT: &[u8; 15] = b"quorate/pbft/1\n";

/// Counters shared by the clones of a key ring.
#[derive(Debug, Default)]
struct Counts {
    made: AtomicU64,
    verified: AtomicU64,
    refused: AtomicU64,
    nanos: AtomicU64,
}

/// Counters of a key ring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyStats {
    /// Signatures made.
    pub made: u64,
    /// Signatures that were checked and found valid.
    pub verified: u64,
    /// Signatures that were checked and found invalid. The statements that carried them were
    /// dropped.
    pub refused: u64,
    /// Time spent on signatures and digests.
    pub time: Duration,
}

/// The identity of a key ring, for comparison.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct KeyRingId {
    cluster: u64,
    node: NodeId,
    public: BTreeMap<NodeId, PublicKey>,
}

/// A node's secret key and the public keys of all members of one cluster. Clones share their
/// counters.
#[derive(Clone)]
pub struct KeyRing(Arc<Ring>);

struct Ring {
    id: KeyRingId,
    keys: Ed25519,
    counts: Counts,
}

impl KeyRing {
    /// The key ring of `node`, with its secret key.
    pub fn new(
        cluster: u64,
        node: NodeId,
        secret: SecretKey,
        public: BTreeMap<NodeId, PublicKey>,
    ) -> Self {
        Self::make(cluster, node, Some(secret), public)
    }

    /// A key ring that can verify but not sign.
    pub fn without_secret(cluster: u64, node: NodeId, public: BTreeMap<NodeId, PublicKey>) -> Self {
        Self::make(cluster, node, None, public)
    }

    fn make(
        cluster: u64,
        node: NodeId,
        secret: Option<SecretKey>,
        public: BTreeMap<NodeId, PublicKey>,
    ) -> Self {
        let context = [&CONTEXT[..], &cluster.to_le_bytes()].concat();
        let keys = Ed25519::new(context, secret, public.clone());
        let id = KeyRingId {
            cluster,
            node,
            public,
        };
        Self(Arc::new(Ring {
            id,
            keys,
            counts: Counts::default(),
        }))
    }

    /// The numbers of signatures that this key ring has made and checked so far, and the time that
    /// it has spent.
    pub fn stats(&self) -> KeyStats {
        let counts = &self.0.counts;
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        KeyStats {
            made: read(&counts.made),
            verified: read(&counts.verified),
            refused: read(&counts.refused),
            time: Duration::from_nanos(read(&counts.nanos)),
        }
    }

    /// Runs `act`, and counts its duration.
    fn timed<T>(&self, act: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let done = act();
        let nanos = u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.0.counts.nanos.fetch_add(nanos, Ordering::Relaxed);
        done
    }
}

/// The signed bytes that follow the context and the cluster.
fn encode<T: Statement>(statement: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(256);
    bytes.push(tag(T::KIND));
    postcard::to_extend(statement, bytes).expect("plain data in memory always has an encoding")
}

/// Returns the byte that stands for `kind` in the signed bytes. A number must never be reused for
/// another kind.
fn tag(kind: Kind) -> u8 {
    match kind {
        Kind::Request => 1,
        Kind::Answer => 2,
        Kind::PrePrepare => 3,
        Kind::Prepare => 4,
        Kind::Commit => 5,
        Kind::Checkpoint => 6,
        Kind::ViewChange => 7,
        Kind::NewView => 8,
        Kind::Reading => 9,
    }
}

impl Keys for KeyRing {
    fn digest<T: Serialize>(&self, value: &T) -> Digest {
        self.timed(|| {
            let bytes = postcard::to_stdvec(value);
            let bytes = bytes.expect("plain data in memory always has an encoding");
            Digest(Sha256::digest(bytes).into())
        })
    }

    fn sign<T: Statement>(&self, statement: &T) -> Signature {
        if !self.0.keys.has_secret() {
            return Signature::default();
        }
        self.0.counts.made.fetch_add(1, Ordering::Relaxed);
        self.timed(|| self.0.keys.sign(&encode(statement)))
    }

    fn verify<T: Statement>(&self, by: NodeId, statement: &T, signature: &Signature) -> bool {
        let genuine = self.timed(|| self.0.keys.verify(by, &encode(statement), signature));
        let counts = &self.0.counts;
        let count = if genuine {
            &counts.verified
        } else {
            &counts.refused
        };
        count.fetch_add(1, Ordering::Relaxed);
        genuine
    }
}

/// Two key rings are equal if they have the same node, cluster and public keys, and either both or
/// neither have a secret key. The public keys determine the secret key, and the counters do not
/// matter.
impl PartialEq for KeyRing {
    fn eq(&self, other: &Self) -> bool {
        self.0.id == other.0.id && self.0.keys.has_secret() == other.0.keys.has_secret()
    }
}

impl Eq for KeyRing {}

impl Hash for KeyRing {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.id.hash(state);
    }
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let KeyRingId { cluster, node, .. } = &self.0.id;
        write!(f, "the keys of {node} in cluster {cluster}")
    }
}
