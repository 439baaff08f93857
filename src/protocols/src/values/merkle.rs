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
//! The book's page `src/book/protocols/merkle.md` has the properties and the limits of the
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

/// Roots and proofs by SHA-256, against the tests of Certificate Transparency and `ct_merkle`.
#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn hex(text: &str) -> Vec<u8> {
        let digits = text.as_bytes().chunks(2);
        let byte = |pair| u8::from_str_radix(core::str::from_utf8(pair).expect("it is ASCII"), 16);
        digits
            .map(|pair| byte(pair).expect("it is hexadecimal"))
            .collect()
    }

    fn digest(text: &str) -> Sha256Digest {
        Sha256Digest(hex(text).try_into().expect("a digest has 32 bytes"))
    }

    /// The log in the tests of Certificate Transparency.
    fn reference_log() -> (Vec<Vec<u8>>, Log<Sha256Digest>) {
        let entries: Vec<Vec<u8>> = [
            "",
            "00",
            "10",
            "2021",
            "3031",
            "40414243",
            "5051525354555657",
            "606162636465666768696a6b6c6d6e6f",
        ]
        .into_iter()
        .map(hex)
        .collect();
        let mut log = Log::new();
        for entry in &entries {
            log.append(&Sha256, entry);
        }
        (entries, log)
    }

    #[test]
    fn the_roots_are_those_of_certificate_transparency() {
        let (_, log) = reference_log();
        let roots = [
            "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
            "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d",
            "fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125",
            "aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77",
            "d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7",
            "4e3bbb1f7b478dcfe71fb631631519a3bca12c9aefca1612bfce4c13a86264d4",
            "76e67dadbcdf1e10e1b74ddc608abd2f98dfb16fbce75277b5232a127f2087ef",
            "ddb89be403809e325750d3d263cd78929c2942b7942a34b77e122c9594a74c8c",
            "5dc9da79a70659a9ad559cb701ded9a2ab9d823aad2f4960cfe370eff4604328",
        ];
        for (size, root) in (0..).zip(roots) {
            let root = digest(root);
            assert_eq!(log.head(&Sha256, size), Some(Head { size, root }));
        }
    }

    #[test]
    fn the_proofs_are_those_of_certificate_transparency() {
        let (entries, log) = reference_log();
        let second = "96a296d224f285c67bee93c30f8a309157f0daa35dc5b87e410b78630a09cfc7";
        let fifth = "bc1a0643b12e4d2d7c77918f44e0f4f79a838b6cf9ec5b5c283e1f4d88599e6b";
        let first_two = "fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125";
        let second_two = "5f083f0a1a33ca076a95279832580db3e0ef4584bdff1f54c8a360f50de3031e";
        let third_two = "0ebc5d3437fbe2db158b9f126a1d118e308181031d0a949f8dededebc558ef6a";
        let last_two = "ca854ea128ed050b41b35ffc1b87b8eb2bde461e9e3b5596ece6b9d5975a0ae0";
        let first_four = "d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7";
        let last_four = "6b47aaf29ee3c2af9af889bc1fb9254dabd31177f16232dd6aab035ca39bf6e4";
        let first = "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d";
        let of =
            |path: &[&str]| -> Vec<Sha256Digest> { path.iter().map(|hex| digest(hex)).collect() };
        let head = |size| log.head(&Sha256, size).expect("the log has eight");

        let paths: [(u64, u64, &[&str]); 5] = [
            (0, 1, &[]),
            (0, 8, &[second, second_two, last_four]),
            (5, 8, &[fifth, last_two, first_four]),
            (2, 3, &[first_two]),
            (1, 5, &[first, second_two, fifth]),
        ];
        for (at, size, path) in paths {
            let proof = Inclusion(of(path));
            assert_eq!(log.inclusion(&Sha256, at, size), Some(proof.clone()));
            let entry = &entries[usize::try_from(at).expect("the index is small")];
            let verdict = proof.verify(&Sha256, entry, at, &head(size));
            assert_eq!(verdict, Ok(()));
        }
        let proofs: [(u64, u64, &[&str]); 4] = [
            (1, 1, &[]),
            (1, 8, &[second, second_two, last_four]),
            (6, 8, &[third_two, last_two, first_four]),
            (2, 5, &[second_two, fifth]),
        ];
        for (older, newer, proof) in proofs {
            let proof = Consistency(of(proof));
            assert_eq!(log.consistency(&Sha256, older, newer), Some(proof.clone()));
            let verdict = proof.verify(&Sha256, &head(older), &head(newer));
            assert_eq!(verdict, Ok(()));
        }
    }

    type Theirs = ct_merkle::mem_backed_tree::MemoryBackedTree<sha2::Sha256, Vec<u8>>;
    type TheirRoot = ct_merkle::RootHash<sha2::Sha256>;
    type TheirPath = ct_merkle::InclusionProof<sha2::Sha256>;
    type TheirProof = ct_merkle::ConsistencyProof<sha2::Sha256>;

    /// A proof in the encoding of `ct_merkle`.
    fn bytes(digests: &[Sha256Digest]) -> Vec<u8> {
        digests.iter().flat_map(|digest| digest.0).collect()
    }

    fn their_root(head: &Head<Sha256Digest>) -> TheirRoot {
        TheirRoot::new(head.root.0.into(), head.size)
    }

    /// One change of a proof.
    #[derive(Clone, Debug)]
    enum Damage {
        None,
        Dropped(usize),
        Doubled(usize),
        Swapped(usize),
        Changed(usize),
    }

    fn damage() -> impl Strategy<Value = Damage> {
        prop_oneof![
            Just(Damage::None),
            (0..20_usize).prop_map(Damage::Dropped),
            (0..20_usize).prop_map(Damage::Doubled),
            (0..20_usize).prop_map(Damage::Swapped),
            (0..20_usize).prop_map(Damage::Changed),
        ]
    }

    fn damaged(mut path: Vec<Sha256Digest>, damage: &Damage) -> Vec<Sha256Digest> {
        let len = path.len();
        if len == 0 {
            if let Damage::Doubled(_) = damage {
                path.push(Sha256Digest([0; 32]));
            }
            return path;
        }
        match damage {
            Damage::None => {}
            Damage::Dropped(at) => {
                path.remove(at % len);
            }
            Damage::Doubled(at) => path.insert(at % len, path[at % len]),
            Damage::Swapped(at) => path.swap(at % len, (at + 1) % len),
            Damage::Changed(at) => path[at % len].0[31] ^= 1,
        }
        path
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn roots_and_proofs_are_those_of_ct_merkle(
            entries in vec(vec(any::<u8>(), 0..4), 1..70),
            at in any::<prop::sample::Index>(),
            older in any::<prop::sample::Index>(),
            damage in damage(),
        ) {
            let mut ours = Log::new();
            let mut theirs = Theirs::new();
            for entry in &entries {
                ours.append(&Sha256, entry);
                theirs.push(entry.clone());
            }
            let size = ours.len();
            let head = ours.head(&Sha256, size).expect("the log has that size");
            let root = theirs.root();
            prop_assert_eq!(&root.as_bytes()[..], &head.root.0[..]);

            let at = at.index(entries.len());
            let path = ours.inclusion(&Sha256, at as u64, size).expect("the entry exists");
            let given = theirs.prove_inclusion(at);
            prop_assert_eq!(given.as_bytes(), &bytes(&path.0)[..]);
            prop_assert_eq!(path.verify(&Sha256, &entries[at], at as u64, &head), Ok(()));

            let older = older.index(entries.len()) + 1;
            let proof =
                ours.consistency(&Sha256, older as u64, size).expect("the log had that size");
            let then = ours.head(&Sha256, older as u64).expect("the log had that size");
            let added = entries.len() - older;
            let given = theirs.prove_consistency(added);
            prop_assert_eq!(given.as_bytes(), &bytes(&proof.0)[..]);
            prop_assert_eq!(proof.verify(&Sha256, &then, &head), Ok(()));

            // Both refuse the same damaged proofs.
            let path = damaged(path.0, &damage);
            let theirs = TheirPath::from_bytes(bytes(&path));
            let verdict = their_root(&head).verify_inclusion(&entries[at], at as u64, &theirs);
            let ours = Inclusion(path).verify(&Sha256, &entries[at], at as u64, &head);
            prop_assert_eq!(ours.is_ok(), verdict.is_ok());
            let proof = damaged(proof.0, &damage);
            let theirs = TheirProof::try_from_bytes(bytes(&proof)).expect("whole digests");
            let verdict = their_root(&head).verify_consistency(&their_root(&then), &theirs);
            let ours = Consistency(proof).verify(&Sha256, &then, &head);
            prop_assert_eq!(ours.is_ok(), verdict.is_ok(), "{:?}", ours);
        }
    }
}
