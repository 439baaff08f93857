//! Logs and clients that send whatever they can forge.
//!
//! A *head* is the size and the root hash of a list of entries, signed by the log.

use quorate_checker::model::Byzantine;
use quorate_protocols::values::merkle::{Head, Inclusion};

use super::LETTERS;
use super::follower::{self, Follower, empty_head};
use super::reader::{self, Reader};
use super::specification::lists;
use super::symbolic_hash::{Proven, Term, joined};
use super::tree::Tree;
use crate::common::prelude::*;

/// A Byzantine log. It sends the head of any list of at most `size_max` entries, claims any older
/// size, and attaches any consistency proof that exists between two such lists.
pub(super) struct ForkingLog(Vec<(NodeId, follower::Message)>);

impl ForkingLog {
    pub(super) fn new(size_max: usize, clients: usize) -> Self {
        let mut heads = BTreeSet::new();
        let mut proofs = BTreeSet::new();
        let lists = lists(&LETTERS, size_max);
        for answer in lists.iter().flat_map(|list| follower::answers(list)) {
            if let follower::Message::Answer { head, proof, .. } = answer {
                heads.insert(head);
                proofs.insert(proof);
            }
        }
        let mut messages = Vec::new();
        for head in &heads {
            for older in 0..=size_max as u64 {
                for proof in &proofs {
                    let head = head.clone();
                    let proof = proof.clone();
                    let answer = follower::Message::Answer { older, head, proof };
                    let clients = (1..=clients as u64).map(NodeId);
                    messages.extend(clients.map(|to| (to, answer.clone())));
                }
            }
        }
        Self(messages)
    }
}

impl Byzantine<Variant<Follower>> for ForkingLog {
    fn forge(
        &self,
        _: NodeId,
        _: &mut dyn Iterator<Item = Envelope<'_, follower::Message>>,
    ) -> Vec<(NodeId, follower::Message)> {
        self.0.clone()
    }
}

/// A Byzantine client. It forwards any head that the log signed, and also forged heads if heads are
/// not signed.
pub(super) struct Accuser {
    /// The maximum length of a list whose head the client can forge.
    pub(super) forged_max: usize,
}

impl Byzantine<Variant<Follower>> for Accuser {
    fn forge(
        &self,
        _: NodeId,
        seen: &mut dyn Iterator<Item = Envelope<'_, follower::Message>>,
    ) -> Vec<(NodeId, follower::Message)> {
        let signed = seen.map(|envelope| match envelope.message {
            follower::Message::Answer { head, .. } | follower::Message::Gossip(head) => {
                head.clone()
            }
        });
        let mut heads: BTreeSet<Head<Term>> = signed.chain([empty_head()]).collect();
        let forged = lists(&LETTERS, self.forged_max);
        heads.extend(forged.iter().map(|list| Tree::default().head(list)));
        let messages = heads.into_iter().map(follower::Message::Gossip);
        messages.map(|message| (NodeId(1), message)).collect()
    }
}

/// A Byzantine log, which answers readers with anything it can derive from lists of at most
/// `size_max` entries. If it is created with `any_size`, it also signs heads whose size differs
/// from the length of their list.
pub(super) struct LyingLog(BTreeSet<reader::Message>);

impl LyingLog {
    pub(super) fn new(tree: Tree, letters: &[&str], size_max: usize, any_size: bool) -> Self {
        let lists = lists(letters, size_max);
        let mut messages = BTreeSet::new();
        for list in &lists {
            for entries in [list.clone()].into_iter().chain(with_nodes(tree, list)) {
                messages.insert(reader::Message::List(tree.head(&entries), entries));
            }
            for proven in proofs(tree, list) {
                let damaged = damaged(tree, list, &proven).into_iter();
                messages.extend(damaged.map(reader::Message::Entry));
                let under = |head| {
                    reader::Message::Entry(Proven {
                        head,
                        ..proven.clone()
                    })
                };
                messages.extend(lists.iter().map(|other| under(tree.head(other))));
                if any_size {
                    let root = &proven.head.root;
                    messages.extend((1..=size_max as u64).map(|size| {
                        let root = root.clone();
                        under(Head { size, root })
                    }));
                }
            }
        }
        Self(messages)
    }
}

impl Byzantine<Variant<Reader>> for LyingLog {
    fn forge(
        &self,
        _: NodeId,
        _: &mut dyn Iterator<Item = Envelope<'_, reader::Message>>,
    ) -> Vec<(NodeId, reader::Message)> {
        let messages = self.0.iter().cloned();
        messages.map(|message| (NodeId(1), message)).collect()
    }
}

/// The correct proof of each entry.
fn proofs(tree: Tree, list: &[String]) -> Vec<Proven> {
    let entries = list.iter().enumerate();
    let proofs = entries.map(|(index, entry)| Proven {
        head: tree.head(list),
        index: index as u64,
        size: list.len() as u64,
        entry: entry.clone(),
        path: Inclusion(tree.path(index, list)),
    });
    proofs.collect()
}

/// The variants of a list in which two sibling entries are replaced by one entry, whose bytes are
/// their two digests. Without domain separation, such a list has the same root as the original.
fn with_nodes(tree: Tree, list: &[String]) -> Vec<Vec<String>> {
    let pairs = (0..list.len() / 2).map(|pair| {
        let [left, right] = [0, 1].map(|side| tree.root(&list[2 * pair + side..=2 * pair + side]));
        let mut entries = list.to_vec();
        entries.splice(2 * pair..2 * pair + 2, [joined(&left, &right)]);
        entries
    });
    pairs.collect()
}

/// A proof, and its variants with one defect each.
fn damaged(tree: Tree, list: &[String], proven: &Proven) -> Vec<Proven> {
    let Proven { index, path, .. } = proven;
    let mut all = vec![proven.clone()];
    let with = |path: &[Term]| Proven {
        path: Inclusion(path.to_vec()),
        ..proven.clone()
    };
    if let [first, rest @ ..] = path.0.as_slice() {
        all.push(with(rest));
        all.push(with(&path.0[..rest.len()]));
        all.push(with(&path.0.iter().rev().cloned().collect::<Vec<_>>()));
        // Pass off the parent node of the entry as an entry.
        let own = tree.root(std::slice::from_ref(&proven.entry));
        let (left, right) = if index & 1 == 0 {
            (&own, first)
        } else {
            (first, &own)
        };
        all.push(Proven {
            index: index >> 1,
            entry: joined(left, right),
            ..with(rest)
        });
    }
    all.extend(
        [proven.size + 1, proven.size.saturating_sub(1)].map(|size| Proven {
            size,
            ..proven.clone()
        }),
    );
    let longer = path.0.iter().cloned().chain([tree.root(list)]);
    all.push(with(&longer.collect::<Vec<_>>()));
    all
}
