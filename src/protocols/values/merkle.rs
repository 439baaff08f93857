//! # Merkle trees
//!
//! One short digest, the *root*, commits to a whole list of entries, and short proofs relate lists
//! to it. An [`Inclusion`] proves that an entry is in the list at its index. A [`Consistency`]
//! proves that a list was only appended to. A client that keeps only a [`Head`], which is a size
//! and a root, can thus audit the operator of the [`Log`], as in Certificate Transparency.
//!
//! Hashes come from a [`Hasher`]. At run time that is SHA-256. The checker uses symbolic hashes (a
//! free term algebra), which cannot collide. The module [`keyed`] has trees over maps.
//!
//! - **Source.** Merkle, *A Digital Signature Based on a Conventional Encryption Function*, CRYPTO
//!   1987; the tree, the proofs and the names are those of RFC 6962, *Certificate Transparency*,
//!   2013, §2.1, unchanged in RFC 9162, 2021, §2.1. Verification computes the length of a proof
//!   before it reads any of it, as `transparency-dev/merkle` does, and accepts exactly what RFC
//!   9162 §2.1.3.2 and §2.1.4.2 accept.
//! - **Guarantees.** *a root has one list of entries*: no two lists have the same root. *inclusion
//!   proofs are sound*: for a given head and index, only one entry can be proved. *a proof has one
//!   form*: the only inclusion proof accepted is the one that the log computes. *accepted heads are
//!   append-only*: a client that keeps its head and asks for consistency proofs accepts only
//!   extensions of that head. *clients that agree share a history*: two clients that compared their
//!   heads, with a proof if the sizes differ, have seen prefixes of one list. *a fork is found*: if
//!   two clients have seen diverging lists and compare their heads, they either end up with two
//!   heads of the same size and different roots, which is evidence against the log, or wait for a
//!   proof that does not exist. *an honest log is never accused*. *clients catch up* with an honest
//!   log that is reachable; such *clients catch up while a cut lasts* elsewhere in the network.
//! - **Assumes.** The hash function is collision-resistant. A head is signed, or comes over an
//!   authenticated channel, and clients forward only what the log signed: a client that can invent
//!   heads can make others accuse an honest log. Different entries are encoded as different bytes.
//!   The log itself is not trusted.
//! - **Leaves out.** The clients, which exist only in the models. Signatures, times and the maximum
//!   merge delay of Certificate Transparency. Proofs for several entries at once. Proofs of
//!   absence, which need a tree sorted by key.
//!
//! # What is stored, and what frees it
//!
//! | item | what frees or bounds it |
//! |---|---|
//! | the hashes of a [`Log`] | nothing: a log only grows, and has O(1) hashes for each entry |
//! | the heads of a client | a client keeps its own head, and at most one head of another client while it waits for a proof |

mod hasher;
pub mod keyed;
mod log;
mod proof;
#[cfg(feature = "sha256")]
mod sha256;

pub use hasher::Hasher;
pub use log::{InvalidLevels, Log};
pub use proof::{Consistency, Head, Inclusion, Refusal};
#[cfg(feature = "sha256")]
pub use sha256::{Sha256, Sha256Digest};

/// Returns the number of entries in the left subtree of a tree with `size` entries: the largest
/// power of two that is smaller than `size` (`k` in RFC 9162 §2.1.1). `size` must be at least 2.
fn split(size: u64) -> u64 {
    debug_assert!(size > 1, "a tree of one entry has no two sides");
    1 << (size - 1).ilog2()
}
