//! A symbolic hash function. A digest is the hashed term itself, so there are no collisions.

use std::sync::Arc;

use quorate_protocols::values::merkle::{Hasher, Head, Inclusion};

use crate::common::prelude::*;

/// A symbolic digest: the term that was hashed.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Term {
    /// The digest of the empty list.
    #[default]
    Empty,
    /// The digest of an entry.
    Leaf(Arc<[u8]>),
    /// The digest of an inner node with two children.
    Node(Arc<(Term, Term)>),
}

/// Prints entries in brackets and pairs of digests in parentheses. This text also serves as the
/// digest's bytes.
impl fmt::Debug for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => write!(f, "nothing"),
            Self::Leaf(bytes) => write!(f, "[{}]", bytes.escape_ascii()),
            Self::Node(sides) => write!(f, "({:?} {:?})", sides.0, sides.1),
        }
    }
}

impl Term {
    /// The entries that this digest covers, from left to right.
    pub fn entries(&self) -> Vec<&[u8]> {
        match self {
            Self::Empty => Vec::new(),
            Self::Leaf(bytes) => vec![bytes],
            Self::Node(sides) => [sides.0.entries(), sides.1.entries()].concat(),
        }
    }
}

/// The bytes from which an inner node's digest is computed: the digests of its two children,
/// concatenated.
pub fn joined(left: &Term, right: &Term) -> String {
    format!("{left:?}{right:?}")
}

/// The hash function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SymbolicHash;

impl Hasher for SymbolicHash {
    type Digest = Term;

    fn empty(&self) -> Term {
        Term::Empty
    }

    fn leaf(&self, bytes: &[u8]) -> Term {
        Term::Leaf(bytes.into())
    }

    fn node(&self, left: &Term, right: &Term) -> Term {
        Term::Node(Arc::new((left.clone(), right.clone())))
    }
}

/// An entry and its proof.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Proven {
    pub(super) head: Head<Term>,
    /// The index that the log claims the path is for; `size` is the claimed size of the list. Only
    /// seeded bugs rely on these two fields, because a correct client already knows both values.
    pub(super) index: u64,
    pub(super) size: u64,
    pub(super) entry: String,
    pub(super) path: Inclusion<Term>,
}
