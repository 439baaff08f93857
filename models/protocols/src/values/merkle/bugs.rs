//! The rules of clients and the construction of a log's tree, each either correct or with one
//! seeded bug. The checks in `mod.rs` describe each bug.
//!
//! A *head* is the size and the root hash of a list of entries, signed by the log.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_protocols::values::merkle::keyed::Place;
use quorate_protocols::values::merkle::{Consistency, Hasher, Head};

use super::specification::{included_root, path, root, roots};
use super::symbolic_hash::{Proven, SymbolicHash, Term, joined};

/// The rules of a client that follows a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FollowerRules {
    Correct,
    SizeFromTheProof,
    AcceptsReversedProof,
    OlderRootUnchecked,
    NewerRootUnchecked,
    EqualNeedsAProof,
    HeadForgotten,
    LargerIsNewer,
    ComparesOnlySizes,
    NewerIsAFork,
    NoGossip,
}

/// The relation between the lists of two heads.
pub(super) enum Relation {
    /// The heads belong to the same list.
    Agree,
    /// The heads belong to different lists, and the log signed both heads.
    Forked,
    /// The sizes differ, so only a consistency proof can tell.
    Unknown,
}

impl FollowerRules {
    /// True if these rules accept `proof` as showing that the list of `older` is a prefix of the
    /// list of `newer`. `claimed` is the older size for which the log says that it made the proof.
    pub(super) fn extends(
        self,
        older: &Head<Term>,
        newer: &Head<Term>,
        claimed: u64,
        proof: &Consistency<Term>,
    ) -> bool {
        let verifies = |older: &Head<Term>, newer| {
            claimed == older.size && proof.verify(&SymbolicHash, older, newer).is_ok()
        };
        let led_to = || {
            let roots = roots(&SymbolicHash, older, newer.size, &proof.0);
            roots.filter(|_| claimed == older.size)
        };
        match self {
            Self::SizeFromTheProof => claimed == 0 || verifies(older, newer),
            Self::AcceptsReversedProof => verifies(older, newer) || verifies(newer, older),
            Self::OlderRootUnchecked => led_to().is_some_and(|(_, new)| new == newer.root),
            Self::NewerRootUnchecked => led_to().is_some_and(|(old, _)| old == older.root),
            _ => verifies(older, newer),
        }
    }

    /// Compares the head of a client with that of another.
    pub(super) fn compare(self, mine: &Head<Term>, theirs: &Head<Term>) -> Relation {
        let correct = if mine.size != theirs.size {
            Relation::Unknown
        } else if mine.root == theirs.root {
            Relation::Agree
        } else {
            Relation::Forked
        };
        match (self, correct) {
            (Self::LargerIsNewer, Relation::Unknown)
            | (Self::ComparesOnlySizes, Relation::Forked) => Relation::Agree,
            (Self::NewerIsAFork, Relation::Unknown) => Relation::Forked,
            (Self::EqualNeedsAProof, Relation::Agree) => Relation::Unknown,
            (_, correct) => correct,
        }
    }
}

/// The tree of a log, and the verification of its proofs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Tree {
    Correct,
    SidesFromThePath,
    SizeFromThePath,
    IgnoresTrailingDigests,
    DuplicatesLastNode,
    NoDomainSeparation,
    JoinedFields,
    /// The bugs `SidesFromThePath`, `DuplicatesLastNode` and `NoDomainSeparation` together.
    AllThree,
}

/// [`SymbolicHash`], or a hash function without domain separation, for which an inner node hashes
/// like the entry whose bytes are its two digests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct TreeHash {
    nodes_like_entries: bool,
}

impl Hasher for TreeHash {
    type Digest = Term;

    fn empty(&self) -> Term {
        SymbolicHash.empty()
    }

    fn leaf(&self, bytes: &[u8]) -> Term {
        SymbolicHash.leaf(bytes)
    }

    fn node(&self, left: &Term, right: &Term) -> Term {
        if self.nodes_like_entries {
            self.leaf(joined(left, right).as_bytes())
        } else {
            SymbolicHash.node(left, right)
        }
    }
}

impl Tree {
    fn hasher(self) -> TreeHash {
        TreeHash {
            nodes_like_entries: matches!(self, Self::NoDomainSeparation | Self::AllThree),
        }
    }

    fn encode(self, entry: &str) -> Vec<u8> {
        match self {
            Self::JoinedFields => entry.replace('|', ":").into(),
            _ => entry.into(),
        }
    }

    /// The levels of the tree, from the leaves up, for the seeded bugs that pair a last node
    /// without a sibling with itself. Returns `None` for all other kinds of tree.
    fn levels_with_last_twice(self, entries: &[Vec<u8>]) -> Option<Vec<Vec<Term>>> {
        if !matches!(self, Self::DuplicatesLastNode | Self::AllThree) {
            return None;
        }
        let hasher = self.hasher();
        let mut level: Vec<Term> = entries.iter().map(|entry| hasher.leaf(entry)).collect();
        let mut levels = vec![level.clone()];
        while level.len() > 1 {
            let pairs = level.chunks(2);
            let above = pairs.map(|pair| hasher.node(&pair[0], pair.last().unwrap_or(&pair[0])));
            level = above.collect();
            levels.push(level.clone());
        }
        Some(levels)
    }

    pub(super) fn root(self, entries: &[String]) -> Term {
        let encoded: Vec<_> = entries.iter().map(|entry| self.encode(entry)).collect();
        match self.levels_with_last_twice(&encoded) {
            Some(levels) => levels.concat().pop().unwrap_or_default(),
            None => root(&self.hasher(), &encoded),
        }
    }

    pub(super) fn head(self, entries: &[String]) -> Head<Term> {
        Head {
            size: entries.len() as u64,
            root: self.root(entries),
        }
    }

    /// The inclusion proof of the entry at `index`.
    pub(super) fn path(self, index: usize, entries: &[String]) -> Vec<Term> {
        let encoded: Vec<_> = entries.iter().map(|entry| self.encode(entry)).collect();
        let Some(levels) = self.levels_with_last_twice(&encoded) else {
            return path(&self.hasher(), index, &encoded);
        };
        let below = levels.iter().take(levels.len() - 1).enumerate();
        let siblings = below.map(|(height, level)| {
            let own = index >> height;
            level.get(own ^ 1).unwrap_or(&level[own]).clone()
        });
        siblings.collect()
    }

    /// True if the proof shows that the entry is at `index`.
    pub(super) fn includes(self, index: u64, proven: &Proven) -> bool {
        let hasher = self.hasher();
        let entry = self.encode(&proven.entry);
        let Proven { head, path, .. } = proven;
        let leads_to_root = |size, path: &[Term]| {
            included_root(&hasher, &entry, index, size, path).as_ref() == Some(&head.root)
        };
        match self {
            // In this tree every path is as long as the tree is high, so the bits of the index say
            // on which side each digest is.
            Self::DuplicatesLastNode => sided_root(hasher, &entry, index, &path.0) == head.root,
            Self::SidesFromThePath | Self::AllThree => {
                sided_root(hasher, &entry, proven.index, &path.0) == head.root
            }
            Self::SizeFromThePath => leads_to_root(proven.size, &path.0),
            Self::IgnoresTrailingDigests => {
                (0..=path.0.len()).any(|needed| leads_to_root(head.size, &path.0[..needed]))
            }
            _ => path.verify(&hasher, &entry, index, head).is_ok(),
        }
    }
}

/// Computes the root from an entry and its inclusion path. If bit `i` of `sides` is set, the path's
/// digest `i` is the left sibling; otherwise it is the right sibling.
fn sided_root(hasher: TreeHash, entry: &[u8], sides: u64, path: &[Term]) -> Term {
    let levels = path.iter().enumerate();
    levels.fold(hasher.leaf(entry), |root, (level, digest)| {
        if sides >> level & 1 == 1 {
            hasher.node(digest, &root)
        } else {
            hasher.node(&root, digest)
        }
    })
}

/// The rule by which a replica descends its tree in a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Descent {
    /// Follows every place (position of a subtree) whose digests differ.
    Correct,
    /// Follows only the first such place of each level, as a binary search would.
    FollowsOneChild,
    /// Sends each question once, and waits for ever if the question or its answer is lost.
    AsksOnce,
}

impl Descent {
    /// Those of the places that differ below which the comparison goes on.
    pub(super) fn followed(self, mut differing: Vec<Place>) -> Vec<Place> {
        if self == Self::FollowsOneChild {
            differing.truncate(1);
        }
        differing
    }

    /// True if a question is repeated until it has an answer.
    pub(super) fn repeats_questions(self) -> bool {
        self != Self::AsksOnce
    }
}
