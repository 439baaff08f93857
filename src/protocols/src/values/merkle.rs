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
//! - **Guarantees.** No two lists have the same root. For a given head and index, only one entry
//!   can be proved, and by only one proof. A client that asks for consistency proofs accepts only
//!   extensions of its head. Clients that compare their heads do not accept diverging lists as one,
//!   and never accuse an honest log.
//! - **Assumes.** The hash function is collision-resistant. A head is signed, or comes over an
//!   authenticated channel, and clients forward only what the log signed: a client that can invent
//!   heads can make others accuse an honest log. Different entries are encoded as different bytes.
//!   The log itself is not trusted.
//! - **Leaves out.** The clients, which exist only in the models. Signatures, times and the maximum
//!   merge delay of Certificate Transparency. Proofs for several entries at once. Proofs of
//!   absence, which need a tree sorted by key.
//!
//! The book's page `src/book/protocols/merkle.md` has the promises and the limits of the
//! check, and says what is stored.
//!
//! # An example
//!
//! A log has the entries a, b and c, and then appends d. `A` is the hash of the leaf a, and `AB` is
//! the hash of the node with the children `A` and `B`. A left subtree is always complete.
//!
//! ```text
//!    size 3            size 4
//!
//!     ABC               ABCD
//!    /   \             /    \
//!   AB    C           AB     CD
//!  /  \              /  \   /  \
//! A    B            A    B C    D
//! ```
//!
//! The proof that c is at index 2 of the larger log is `D`, `AB`: the siblings on the way up. The
//! client hashes c to `C`, `C` with `D` to `CD`, and `AB` with `CD` to `ABCD`, which must be the
//! root of its head. The index and the size tell it on which side each sibling belongs.
//!
//! The proof that the larger log extends the smaller is `C`, `D`, `AB`. From `AB` and `C` the
//! client computes the old root, and from all three the new one. Had the log replaced b, no one
//! digest in the place of `AB` would lead to both roots.
//!
//! # The names of RFC 9162
//!
//! | in the RFC | here | file |
//! |---|---|---|
//! | the hashes of a leaf and of a node (§2.1.1) | [`Hasher`] | `hasher.rs`, `sha256.rs` |
//! | `MTH`, the Merkle tree hash (§2.1.1) | [`Log::head`] | `log.rs` |
//! | `PATH` (§2.1.3.1) | [`Log::inclusion`] | `log.rs` |
//! | `PROOF` (§2.1.4.1) | [`Log::consistency`] | `log.rs` |
//! | verifying them (§2.1.3.2, §2.1.4.2) | [`Inclusion::verify`], [`Consistency::verify`] | `proof.rs` |

mod hasher;
pub mod keyed;
mod log;
mod proof;
mod sha256;

pub use hasher::Hasher;
pub use log::{InvalidLevels, Log};
pub use proof::{Consistency, Head, Inclusion, Refusal};
pub use sha256::{Sha256, Sha256Digest};

/// Returns the number of entries in the left subtree of a tree with `size` entries: the largest
/// power of two that is smaller than `size` (`k` in RFC 9162 §2.1.1). `size` must be at least 2.
fn split(size: u64) -> u64 {
    debug_assert!(size > 1, "a tree of one entry has no two sides");
    1 << (size - 1).ilog2()
}
