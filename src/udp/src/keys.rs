//! Ed25519 keys (RFC 8032), for protocols that sign their messages and for QUIC.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::{fmt, io};

use ed25519_dalek::{Signer as _, SigningKey, VerifyingKey};
use quorate_machine::signatures::Signer;
use quorate_machine::{NodeId, Signature};

/// A node's secret key, and the public keys of all nodes.
#[derive(Clone, Debug)]
pub struct Keys {
    /// This node's key.
    pub secret: SecretKey,
    /// The key of every node, including this one.
    pub public: BTreeMap<NodeId, PublicKey>,
}

/// A secret key. It is erased from memory when dropped, and `Debug` does not print it.
#[derive(Clone, Debug)]
pub struct SecretKey(pub SigningKey);

/// A public key. It is printed and parsed as 64 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublicKey(pub VerifyingKey);

/// The error for a text that is not a key. It does not quote the text, which may be secret.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("expected an Ed25519 key as 64 hexadecimal digits")]
pub struct InvalidKey;

impl SecretKey {
    /// Generates a key.
    ///
    /// # Errors
    ///
    /// If the operating system gives no random numbers.
    pub fn generate() -> io::Result<Self> {
        Ok(Self(SigningKey::from_bytes(&random_bytes()?)))
    }

    /// The 64 hexadecimal digits from which `parse` makes this key again. Keep them secret.
    pub fn to_hex(&self) -> String {
        hex::encode(self.0.as_bytes())
    }

    /// The key with which others verify this key's signatures.
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.verifying_key())
    }
}

pub(crate) fn random_bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(bytes)
}

fn from_hex(text: &str) -> Result<[u8; 32], InvalidKey> {
    hex::FromHex::from_hex(text.trim()).map_err(|_| InvalidKey)
}

impl FromStr for SecretKey {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        Ok(Self(SigningKey::from_bytes(&from_hex(text)?)))
    }
}

impl FromStr for PublicKey {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        let key = VerifyingKey::from_bytes(&from_hex(text)?).ok();
        // A weak key (one of small order) has signatures that are valid for almost any message.
        key.filter(|key| !key.is_weak()).map(Self).ok_or(InvalidKey)
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0.as_bytes()))
    }
}

/// The [`Signer`] of a deployed node. Its signatures are valid only for one protocol in one
/// cluster, and never in a TLS handshake that uses the same keys.
#[derive(Clone, Debug)]
pub struct Ed25519 {
    pub(crate) keys: Keys,
    /// Precedes each statement. No context is a prefix of another.
    pub(crate) context: Vec<u8>,
}

impl Signer for Ed25519 {
    fn sign(&self, statement: &[u8]) -> Signature {
        let signed = [&self.context, statement].concat();
        Signature(self.keys.secret.0.sign(&signed).to_bytes().to_vec())
    }

    fn verify(&self, by: NodeId, statement: &[u8], signature: &Signature) -> bool {
        let signed = [&self.context, statement].concat();
        let signature = ed25519_dalek::Signature::from_slice(&signature.0).ok();
        // Strict verification keeps a third party from turning one valid signature into another.
        let key = self.keys.public.get(&by);
        key.zip(signature)
            .is_some_and(|(key, signature)| key.0.verify_strict(&signed, &signature).is_ok())
    }
}
