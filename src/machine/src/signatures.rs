//! Signed values, which a third party can verify and pass on.
//!
//! A [`Protocol`](crate::protocol::Protocol) signs with [`Node::sign`](crate::protocol::Node::sign)
//! and never verifies, since [`is_genuine`] has accepted each message that its handlers get. The
//! cryptography is a parameter, the [`Signer`]: it is symbolic in the checker, and Ed25519 in a
//! deployed node.

mod encoder;
mod signed;

use serde::Serialize;

pub use signed::{Signature, Signed, Signer};

/// Signs `value` with the key of `signer`.
///
/// The signature covers the names of the value's types and variants as well as its data, so a
/// `Prepare` does not pass for a `Commit` with the same fields. A value that cannot be encoded gets
/// an empty signature, which does not verify.
pub fn sign(signer: &dyn Signer, value: &impl Serialize) -> Signature {
    encoder::encode(value, None).map_or_else(|_| Signature::default(), |bytes| signer.sign(&bytes))
}

/// True if every [`Signed`] in `value`, however deeply it is nested, has the signature that its
/// author makes with [`sign`]. Stops at the first one that does not.
pub fn is_genuine(signer: &dyn Signer, value: &impl Serialize) -> bool {
    encoder::encode(value, Some(signer)).is_ok()
}
