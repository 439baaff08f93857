//! The types of signatures.

use alloc::vec::Vec;
use core::fmt::{self, Debug, Write as _};

use serde::{Deserialize, Serialize};

use crate::NodeId;

/// A signature of one statement.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Signature(#[serde(with = "byte_string")] pub Vec<u8>);

/// In a format with names, a signature is one string of bytes instead of a list of 64 numbers.
mod byte_string {
    use alloc::vec::Vec;
    use core::{fmt, iter};

    use serde::de::{SeqAccess, Visitor};
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        if to.is_human_readable() {
            to.serialize_bytes(bytes)
        } else {
            to.collect_seq(bytes)
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        if from.is_human_readable() {
            from.deserialize_any(BytesVisitor)
        } else {
            Vec::deserialize(from)
        }
    }

    struct BytesVisitor;

    impl<'de> Visitor<'de> for BytesVisitor {
        type Value = Vec<u8>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("the bytes of a signature")
        }

        fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
            Ok(bytes.into())
        }

        /// JSON writes bytes as a list.
        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<u8>, A::Error> {
            iter::from_fn(|| list.next_element().transpose()).collect()
        }
    }
}

/// Prints a slash and the first four bytes in hexadecimal. Prints nothing if the signature is empty
/// or begins with four zeros, as the checker's do, which keeps traces readable.
impl Debug for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() || self.0.starts_with(&[0; 4]) {
            return Ok(());
        }
        f.write_char('/')?;
        let first = self.0.iter().take(4);
        first.copied().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// A statement, its author and the signature. After a change of any field, the signature no longer
/// verifies.
///
/// A Byzantine author can sign one statement in many valid ways, which are unequal values. So count
/// the distinct authors in a set of signed values, and not its elements.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Signed<T> {
    /// The author.
    pub by: NodeId,
    /// The content that `signature` covers.
    pub value: T,
    /// The author's signature.
    pub signature: Signature,
}

/// Prints one line, which ends with what [`Signature`] prints.
impl<T: Debug> Debug for Signed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} by {}{:?}", self.value, self.by, self.signature)
    }
}

/// One node's secret key, and the public keys of all members.
///
/// Both methods must be pure functions. A signature must verify only for the node that made it, for
/// the same bytes, and in the same protocol and cluster.
pub trait Signer: Debug + Send + Sync + 'static {
    /// This node's signature of `statement`.
    fn sign(&self, statement: &[u8]) -> Signature;

    /// True if the member `by` signed `statement`.
    fn verify(&self, by: NodeId, statement: &[u8], signature: &Signature) -> bool;
}
