//! The tree over a list of entries, on which a log and its readers agree.

use quorate_protocols::values::merkle::{Hasher, Head};

use super::specification::{path, root};
use super::symbolic_hash::{Proven, SymbolicHash, Term, joined};

/// The design of a tree. The default is that of RFC 9162, and each field is a known flaw. The flaws
/// are settings, because the log builds its answers by the design that the reader verifies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Tree {
    /// An inner node hashes like the entry whose bytes are its two digests.
    pub(super) hashes_nodes_like_entries: bool,
    /// A last node without a sibling is paired with itself.
    pub(super) duplicates_last_node: bool,
    /// The fields of an entry, which are written with `|` between them, are joined by colons.
    pub(super) joins_fields: bool,
}

impl Hasher for Tree {
    type Digest = Term;

    fn empty(&self) -> Term {
        SymbolicHash.empty()
    }

    fn leaf(&self, bytes: &[u8]) -> Term {
        SymbolicHash.leaf(bytes)
    }

    fn node(&self, left: &Term, right: &Term) -> Term {
        if self.hashes_nodes_like_entries {
            self.leaf(joined(left, right).as_bytes())
        } else {
            SymbolicHash.node(left, right)
        }
    }
}

impl Tree {
    pub(super) fn encode(self, entry: &str) -> Vec<u8> {
        if self.joins_fields {
            entry.replace('|', ":").into()
        } else {
            entry.into()
        }
    }

    /// The levels of the tree, from the leaves up, if it duplicates last nodes.
    fn levels_with_last_twice(self, entries: &[Vec<u8>]) -> Option<Vec<Vec<Term>>> {
        if !self.duplicates_last_node {
            return None;
        }
        let mut level: Vec<Term> = entries.iter().map(|entry| self.leaf(entry)).collect();
        let mut levels = vec![level.clone()];
        while level.len() > 1 {
            let pairs = level.chunks(2);
            let above = pairs.map(|pair| self.node(&pair[0], pair.last().unwrap_or(&pair[0])));
            level = above.collect();
            levels.push(level.clone());
        }
        Some(levels)
    }

    pub(super) fn root(self, entries: &[String]) -> Term {
        let encoded: Vec<_> = entries.iter().map(|entry| self.encode(entry)).collect();
        match self.levels_with_last_twice(&encoded) {
            Some(levels) => levels.concat().pop().unwrap_or_default(),
            None => root(&self, &encoded),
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
            return path(&self, index, &encoded);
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
        if self.duplicates_last_node {
            // In this tree every path is as long as the tree is high, so the bits of the index say
            // on which side each digest is.
            return self.leads_to_root(index, proven);
        }
        let entry = self.encode(&proven.entry);
        proven
            .path
            .verify(&self, &entry, index, &proven.head)
            .is_ok()
    }

    /// True if the path leads from the entry to the root. If bit `i` of `sides` is set, the path's
    /// digest `i` is the left sibling; otherwise it is the right sibling.
    pub(super) fn leads_to_root(self, sides: u64, proven: &Proven) -> bool {
        let leaf = self.leaf(&self.encode(&proven.entry));
        let levels = proven.path.0.iter().enumerate();
        let root = levels.fold(leaf, |root, (level, digest)| {
            if sides >> level & 1 == 1 {
                self.node(digest, &root)
            } else {
                self.node(&root, digest)
            }
        });
        root == proven.head.root
    }
}
