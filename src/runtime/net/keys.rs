//! The Ed25519 keys with which members authenticate each other.

use std::fmt;
use std::io;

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

/// The error for a text that is not a public key.
#[derive(Debug, thiserror::Error)]
#[error("`{0}` is no public key: give the 64 hexadecimal digits that a `PublicKey` displays")]
pub struct NotPublic(pub String);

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
    pub fn generate() -> io::Result<Self> {
        let mut seed = Zeroizing::new([0; 32]);
        getrandom::fill(seed.as_mut_slice())
            .map_err(|error| io::Error::other(format!("{error}")))?;
        Ok(Self(SigningKey::from_bytes(&seed)))
    }

    /// The key with these 32 secret bytes (RFC 8032, §5.1.5).
    pub fn from_seed(seed: &[u8; 32]) -> Self {
        Self(SigningKey::from_bytes(seed))
    }

    /// The 32 secret bytes, from which [`Self::from_seed`] makes this key again. Store them where
    /// nobody else can read them.
    pub fn seed(&self) -> &[u8; 32] {
        self.0.as_bytes()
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
    type Err = NotPublic;

    fn from_str(text: &str) -> Result<Self, NotPublic> {
        let mut bytes = [0; 32];
        let key = match hex::decode_to_slice(text, &mut bytes) {
            Ok(()) => VerifyingKey::from_bytes(&bytes).ok(),
            Err(_) => None,
        };
        // A weak key (one of small order) has signatures that are valid for almost any message.
        let key = key.filter(|key| !key.is_weak());
        key.map(Self)
            .ok_or_else(|| NotPublic(text.chars().take(80).collect()))
    }
}
