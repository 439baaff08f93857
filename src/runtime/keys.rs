//! Ed25519 keys of members, and signatures for Byzantine fault tolerance.
//!
//! A member's secret key is in a file that only its owner can read. The public keys of all members are in the
//! settings, and part of the cluster's parameters. [`super::channel`] authenticates members by them, whatever
//! the protocol. The machine of [`quorate_protocols::consensus::pbft`] signs and verifies with a [`KeyRing`].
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
//! [`super::wire`] drops messages that are not in canonical encoding, so the verified bytes are those that
//! arrived. Verification is strict (RFC 8032, and no key or nonce of small order): each statement has one
//! valid signature by each key.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ed25519_dalek::{Signer as _, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use quorate_machine::NodeId;
use quorate_protocols::consensus::pbft::{Digest, Keys, Kind, Signature, Statement};
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

const CONTEXT: &[u8; 15] = b"quorate/pbft/1\n";

/// A secret key. It is erased from memory when dropped, and never printed.
#[derive(Clone)]
pub struct SecretKey(SigningKey);

/// The file of a secret key.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyFile {
    secret: Zeroizing<String>,
}

/// A public key, which verifies the signatures of its secret key.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct PublicKey(VerifyingKey);

/// The reason why a key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file cannot be read.
    #[error(
        "cannot read the key or password {path}: {1} (`quorate keygen` makes keys)",
        path = .0.display()
    )]
    Unreadable(PathBuf, io::Error),
    /// The file cannot be written. Nothing was changed.
    #[error("cannot write the key {path}: {1}", path = .0.display())]
    Unwritable(PathBuf, io::Error),
    /// The file exists already, and was left unchanged.
    #[error(
        "{path} exists, and a key that is in use must not be replaced: name another file",
        path = .0.display()
    )]
    Exists(PathBuf),
    /// Others than its owner can access the file, which has these permissions.
    #[error(
        "others can read {path} (its permissions are {1:o}): chmod 600 it, and if someone may have \
         read it, make another",
        path = .0.display()
    )]
    Exposed(PathBuf, u32),
    /// The file was not written by `quorate keygen`.
    #[error("{path} is no key: give a file that `quorate keygen` wrote", path = .0.display())]
    Malformed(PathBuf),
    /// The file has no password.
    #[error("{path} has no password: write it on the first line", path = .0.display())]
    Empty(PathBuf),
    /// The operating system gives no random numbers.
    #[error("no random numbers: {0}")]
    Random(io::Error),
    /// The text is not a public key.
    #[error(
        "`{0}` is no public key: give the 64 hexadecimal digits that `quorate keygen` \
         printed"
    )]
    NotPublic(String),
}

/// Prints the public key alone.
impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the secret of {}", self.public())
    }
}

impl SecretKey {
    /// Generates a key.
    ///
    /// # Errors
    ///
    /// If the operating system gives no random numbers.
    pub fn generate() -> Result<Self, KeyError> {
        let mut seed = Zeroizing::new([0; 32]);
        getrandom::fill(seed.as_mut_slice())
            .map_err(|error| KeyError::Random(io::Error::other(format!("{error}"))))?;
        Ok(Self(SigningKey::from_bytes(&seed)))
    }

    /// The key of all members that are `--insecure`. It is no secret.
    pub(super) fn well_known() -> Self {
        Self(SigningKey::from_bytes(&[0; 32]))
    }

    /// The public key.
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.verifying_key())
    }

    /// Converts the key to X25519 for [`super::channel`].
    pub(super) fn agreement(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(self.0.to_scalar_bytes())
    }

    /// Generates a key, and writes it to a new file that only its owner can read.
    ///
    /// # Errors
    ///
    /// As [`Self::generate`] and [`Self::write`].
    pub fn create(path: &Path) -> Result<Self, KeyError> {
        let secret = Self::generate()?;
        secret.write(path)?;
        Ok(secret)
    }

    /// Writes the key to a new file that only its owner can read, and flushes the file.
    ///
    /// # Errors
    ///
    /// If the file exists, or cannot be written. An existing file is left unchanged.
    pub fn write(&self, path: &Path) -> Result<(), KeyError> {
        let digits = Zeroizing::new(hex::encode(self.0.as_bytes()));
        let text = Zeroizing::new(format!("secret = \"{}\"\n", *digits));
        write_secret(path, &text)
    }

    /// Reads a key from its file.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, is not a key, or can be read by others than its owner.
    pub fn read(path: &Path) -> Result<Self, KeyError> {
        let text = read_secret(path)?;
        let malformed = || KeyError::Malformed(path.into());
        let file: KeyFile = toml::from_str(&text).map_err(|_| malformed())?;
        let mut seed = Zeroizing::new([0; 32]);
        hex::decode_to_slice(file.secret.as_str(), seed.as_mut_slice()).map_err(|_| malformed())?;
        Ok(Self(SigningKey::from_bytes(&seed)))
    }
}

/// Writes and flushes a new file that only its owner can read.
fn write_secret(path: &Path, text: &str) -> Result<(), KeyError> {
    let file = crate::files::private().create_new(true).open(path);
    let written = file.and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    written.map_err(|error| {
        if error.kind() == io::ErrorKind::AlreadyExists {
            KeyError::Exists(path.into())
        } else {
            KeyError::Unwritable(path.into(), error)
        }
    })
}

/// Reads a file, if only its owner can read it.
fn read_secret(path: &Path) -> Result<Zeroizing<String>, KeyError> {
    let unreadable = |error| KeyError::Unreadable(path.into(), error);
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt as _;
        let mode = fs::metadata(path).map_err(unreadable)?.permissions().mode() & 0o777;
        if mode & 0o077 != 0 {
            return Err(KeyError::Exposed(path.into(), mode));
        }
    }
    fs::read_to_string(path)
        .map(Zeroizing::new)
        .map_err(unreadable)
}

/// The password of clients on TCP. It is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(Zeroizing<String>);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a password")
    }
}

impl Password {
    /// Writes a password of 128 random bits to a new file that only its owner can read.
    ///
    /// # Errors
    ///
    /// If the file exists, or cannot be written.
    pub fn create(path: &Path) -> Result<(), KeyError> {
        let half = || crate::random().map_err(KeyError::Random);
        let text = Zeroizing::new(format!("{:016x}{:016x}\n", half()?, half()?));
        write_secret(path, &text)
    }

    /// Reads the password from the first line of a file that only its owner can read.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, can be read by others than its owner, or begins with an empty line.
    pub fn read(path: &Path) -> Result<Self, KeyError> {
        let text = read_secret(path)?;
        match text.lines().next() {
            None | Some("") => Err(KeyError::Empty(path.into())),
            Some(line) => Ok(Self(Zeroizing::new(line.into()))),
        }
    }

    /// True if `given` is the password. Comparing digests hides from timing how much of it is right.
    pub fn is(&self, given: &str) -> bool {
        Sha256::digest(given.as_bytes()) == Sha256::digest(self.0.as_bytes())
    }

    /// The password as text.
    pub(super) fn text(&self) -> &str {
        &self.0
    }
}

/// Prints 64 hexadecimal digits.
impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0.as_bytes()))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl PublicKey {
    /// Converts the key to X25519.
    pub(super) fn agreement(&self) -> [u8; 32] {
        self.0.to_montgomery().to_bytes()
    }
}

impl Serialize for PublicKey {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.as_bytes().serialize(serializer)
    }
}

impl std::str::FromStr for PublicKey {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let mut bytes = [0; 32];
        let key = match hex::decode_to_slice(text, &mut bytes) {
            Ok(()) => VerifyingKey::from_bytes(&bytes).ok(),
            Err(_) => None,
        };
        // For weak keys there are signatures that fit almost any statement.
        let key = key.filter(|key| !key.is_weak());
        key.map(Self)
            .ok_or_else(|| KeyError::NotPublic(text.chars().take(80).collect()))
    }
}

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
    /// Valid signatures.
    pub verified: u64,
    /// Invalid signatures. Whatever they signed was dropped.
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

/// A node's secret key and the public keys of all members of one cluster. Clones share their counters.
#[derive(Clone)]
pub struct KeyRing(Arc<Ring>);

struct Ring {
    id: KeyRingId,
    /// Without one the signatures are invalid.
    secret: Option<SecretKey>,
    counts: Counts,
}

impl KeyRing {
    /// Keys that anybody can compute, for a test without Byzantine members.
    pub(crate) fn predictable(
        cluster: u64,
        node: NodeId,
        members: quorate_machine::NodeSet,
    ) -> Self {
        let key = |node: NodeId| SecretKey(SigningKey::from_bytes(&[node.0.to_le_bytes()[0]; 32]));
        let public = members.iter().map(|node| (node, key(node).public()));
        Self::new(cluster, node, key(node), public.collect())
    }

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
        let id = KeyRingId {
            cluster,
            node,
            public,
        };
        Self(Arc::new(Ring {
            id,
            secret,
            counts: Counts::default(),
        }))
    }

    /// The counters.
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

    fn signed_bytes<T: Statement>(&self, statement: &T) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(256);
        bytes.extend(CONTEXT);
        bytes.extend(self.0.id.cluster.to_le_bytes());
        bytes.push(tag(T::KIND));
        postcard::to_extend(statement, bytes).expect("plain data in memory always has an encoding")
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

/// The signed number of each kind. Numbers are never reused.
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
        let Some(secret) = &self.0.secret else {
            return Signature::default();
        };
        self.0.counts.made.fetch_add(1, Ordering::Relaxed);
        self.timed(|| {
            let signature = secret.0.sign(&self.signed_bytes(statement));
            Signature(signature.to_bytes().to_vec())
        })
    }

    fn verify<T: Statement>(&self, by: NodeId, statement: &T, signature: &Signature) -> bool {
        let genuine = self.timed(|| {
            let key = self.0.id.public.get(&by);
            let signature = ed25519_dalek::Signature::from_slice(&signature.0).ok();
            key.zip(signature).is_some_and(|(key, signature)| {
                let bytes = self.signed_bytes(statement);
                key.0.verify_strict(&bytes, &signature).is_ok()
            })
        });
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

/// Key ring equality: the same node, cluster and public keys, from which the secret key follows. Counters do
/// not matter.
impl PartialEq for KeyRing {
    fn eq(&self, other: &Self) -> bool {
        self.0.id == other.0.id && self.0.secret.is_some() == other.0.secret.is_some()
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
