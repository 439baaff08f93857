//! The Ed25519 keys with which members authenticate each other.

use std::fmt;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use ed25519_dalek::{Signer as _, SigningKey, VerifyingKey};
use ring::hmac;
use serde::Serialize;
use zeroize::Zeroizing;

/// The bytes that precede the key itself in the DER encodings of an Ed25519 secret key (PKCS #8)
/// and public key (SPKI), as given in RFC 8410.
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
const SPKI_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";

/// A secret key. It is erased from memory when dropped, and never printed.
#[derive(Clone)]
pub struct SecretKey(SigningKey);

/// A public key, which verifies the signatures of its secret key.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct PublicKey(VerifyingKey);

/// The reason why a key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file cannot be read.
    #[error("cannot read the secret {path}: {1}", path = .0.display())]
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
    /// The file's permissions, given here, let users other than its owner access it.
    #[error(
        "others can read {path} (its permissions are {1:o}): chmod 600 it, and if someone may have \
         read it, make another",
        path = .0.display()
    )]
    Exposed(PathBuf, u32),
    /// The file does not have the format that [`SecretKey::write`] produces.
    #[error("{path} is no key: give a file that `SecretKey::write` wrote", path = .0.display())]
    Malformed(PathBuf),
    /// A password file has no password on its first line.
    #[error("{path} has no password: write it on the first line", path = .0.display())]
    Empty(PathBuf),
    /// The operating system could not provide random numbers.
    #[error("no random numbers: {0}")]
    Random(io::Error),
    /// The text is not a public key.
    #[error("`{0}` is no public key: give the 64 hexadecimal digits that a `PublicKey` displays")]
    NotPublic(String),
}

/// Prints only the public key, so that the secret cannot end up in a log.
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

    /// The key with these 32 secret bytes (RFC 8032, §5.1.5).
    pub fn from_seed(seed: &[u8; 32]) -> Self {
        Self(SigningKey::from_bytes(seed))
    }

    /// Returns the fixed key that all members use for their sessions when they run without keys. It
    /// is publicly known, so it gives no security.
    pub(super) fn well_known() -> Self {
        Self::from_seed(&[0; 32])
    }

    /// The public half of this key, with which other members verify what it signs.
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.verifying_key())
    }

    /// Signs a message, for a protocol that needs signatures. Begin the message with a label that
    /// is unique to the protocol (domain separation), because the same key signs TLS handshakes.
    pub fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.sign(message).to_bytes()
    }

    /// Derives a key that only the owners of this key and of `other` can compute. An Ed25519 key
    /// may safely be used for X25519 too (Thormarker, IACR ePrint 2021/509).
    pub(super) fn shared_with(&self, other: &PublicKey) -> hmac::Key {
        let point = other
            .0
            .to_montgomery()
            .mul_clamped(self.0.to_scalar_bytes());
        let salt = hmac::Key::new(hmac::HMAC_SHA256, b"quorate tickets");
        let derived = hmac::sign(&salt, point.as_bytes());
        hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref())
    }

    pub(super) fn pkcs8(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new([PKCS8_PREFIX, self.0.as_bytes()].concat())
    }

    /// Generates a key, and writes it to a new file that only its owner can read.
    ///
    /// # Errors
    ///
    /// The errors of [`Self::generate`] and [`Self::write`].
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
    /// If the file cannot be read, does not contain a key, or is accessible to users other than its
    /// owner.
    pub fn read(path: &Path) -> Result<Self, KeyError> {
        Self::decode(&read_secret(path)?).ok_or_else(|| KeyError::Malformed(path.into()))
    }

    /// The key in the text of a key's file, or `None` if the text is no key.
    pub fn decode(text: &str) -> Option<Self> {
        let digits = text.trim().strip_prefix("secret = \"")?.strip_suffix('"')?;
        let mut seed = Zeroizing::new([0; 32]);
        hex::decode_to_slice(digits, seed.as_mut_slice()).ok()?;
        Some(Self::from_seed(&seed))
    }
}

/// Writes and flushes a new file that only its owner can read.
///
/// # Errors
///
/// If the file exists, or cannot be written.
pub fn write_secret(path: &Path, text: &str) -> Result<(), KeyError> {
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

/// Reads a file that holds a secret. On Unix, the file must be accessible only to its owner.
///
/// # Errors
///
/// If the file cannot be read, or others can read it.
pub fn read_secret(path: &Path) -> Result<Zeroizing<String>, KeyError> {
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
    /// True if the owner of this key signed the message. Verification is strict: beyond the checks
    /// of RFC 8032, it rejects keys and nonces of small order. So a third party cannot turn a valid
    /// signature into another valid one.
    pub fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        let signature = ed25519_dalek::Signature::from_slice(signature);
        signature.is_ok_and(|signature| self.0.verify_strict(message, &signature).is_ok())
    }

    pub(super) fn subject_public_key_info(&self) -> Vec<u8> {
        [SPKI_PREFIX, self.0.as_bytes()].concat()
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
        // A weak key (one of small order) has signatures that are valid for almost any message.
        let key = key.filter(|key| !key.is_weak());
        key.map(Self)
            .ok_or_else(|| KeyError::NotPublic(text.chars().take(80).collect()))
    }
}
