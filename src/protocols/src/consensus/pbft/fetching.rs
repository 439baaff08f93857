//! A state that is being received, from the root of its tree of digests down (thesis §5.3.2).
//!
//! The receiver begins with a copy of its own latest checkpoint, the *base*. Suppose that the root
//! arrives and lists the digests A, B and C, where the base has A, X and C. Then only the second
//! child is missing, and only a node with the digest B is accepted for it. If that node is a *page*
//! (a leaf), its entries replace those that the base has there, and the state is complete.
//!
//! Nothing is kept before it is verified. So whatever a faulty replica sends, the receiver stores
//! no more than its base and the true state.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::keys::{Digest, Keys};
use super::service::Service;
use super::statements::{Entry, Message, Node, Part, Path, Root, Stable};
use super::tree::{Key, StateTree, Subtree};
use quorate_machine::Map;

/// A state that is received node by node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fetching {
    /// The checkpoint, with its proof.
    pub stable: Stable,
    /// The root of its tree, which is kept in case the transfer must begin again without the base.
    pub root: Root,
    /// The receiver's own earlier state, whose nodes need not be fetched.
    pub base: Option<StateTree>,
    /// The state of the base, changed by the nodes that have arrived.
    pub service: Service,
    /// The digests of the nodes that are still needed, and whose parents have arrived.
    pub missing: Map<Path, Digest>,
}

impl Fetching {
    /// Begins with the root, which the caller has verified.
    pub(super) fn new(stable: Stable, root: Root, base: Option<StateTree>) -> Self {
        let mut service = base
            .as_ref()
            .map_or_else(Service::default, |tree| tree.service().clone());
        service.executed = root.executed;
        service.sessions.forget(root.forgotten);
        let mut fetching = Self {
            stable,
            root: root.clone(),
            base,
            service,
            missing: Map::new(),
        };
        fetching.add_node(&Path::default(), root.node);
        fetching
    }

    /// The nodes to ask for next.
    pub(super) fn wanted(&self, wanted_max: usize) -> impl Iterator<Item = &Path> {
        self.missing.keys().take(wanted_max)
    }

    pub(super) fn request(&self, wanted_max: usize) -> Message {
        Message::Fetch {
            checkpoint: self.stable.checkpoint,
            base: self.base.as_ref().map(StateTree::checkpoint),
            wanted: self.wanted(wanted_max).cloned().collect(),
        }
    }

    /// Adds those of the parts that are missing, and returns their total size. Returns `None` if
    /// one of them is false.
    pub(super) fn add(&mut self, keys: &impl Keys, parts: Vec<Part>) -> Option<usize> {
        let mut bytes = 0;
        for part in parts {
            let Some(expected) = self.missing.get(&part.path) else {
                continue; // The sender does not always know what the base has.
            };
            bytes += part.bytes();
            let Part {
                path,
                mut node,
                kept,
            } = part;
            if kept != 0 {
                node.restore_kept(self.base.as_ref()?.short_node(&path)?, kept);
            }
            if keys.digest(&node) != *expected {
                return None;
            }
            self.missing.remove(&path);
            self.add_node(&path, node);
        }
        Some(bytes)
    }

    fn add_node(&mut self, path: &Path, node: Node) {
        let service = &mut self.service;
        let mut differing = Vec::new();
        let old = self.base.as_ref().and_then(|base| base.subtree(path));
        match node {
            Node::Page(entries) => {
                remove_values(service, old);
                for entry in entries {
                    match entry {
                        Entry::Value(key, value) => _ = service.values.insert(key, value),
                        Entry::Session(client, last) => service.sessions.insert(client, last),
                    }
                }
            }
            Node::Digests(digests) => {
                // If a page has been split, its remaining entries will arrive with the children.
                remove_values(service, old.filter(|subtree| subtree.is_page()));
                for (digit, digest) in Path::DIGITS.into_iter().zip(digests) {
                    let old_child = old.and_then(|subtree| subtree.child(digit));
                    match digest {
                        None => remove_values(service, old_child),
                        Some(digest) if old_child.is_some_and(|child| child.digest == digest) => {}
                        Some(digest) => differing.push((path.child(digit), digest)),
                    }
                }
            }
        }
        for (child, digest) in differing {
            if let Some(moved) = self.base.as_ref().and_then(|tree| tree.long_page(digest)) {
                self.add_node(&child, moved);
            } else {
                self.missing.insert(child, digest);
            }
        }
    }
}

/// Removes the values that a subtree of the base covers. A session ends only by being forgotten, so
/// [`Fetching::new`] has already removed the sessions that the later state lacks. If the base has
/// diverged, a stray session may remain. The digest of the complete state then shows that.
fn remove_values(service: &mut Service, subtree: Option<&Subtree>) {
    for key in subtree.into_iter().flat_map(Subtree::keys) {
        if let Key::Value(name) = key {
            service.values.remove(&name);
        }
    }
}
