//! A tree of digests covers the state (thesis §5.3.1). With it, a checkpoint hashes only what has
//! changed, and a replica that lags fetches only what differs.
//!
//! The *position* of an entry is the digest of its key, read as digits from 0 to 3. The node at the
//! path 20 covers all entries whose positions begin with 2 and 0. If those entries fit on one
//! *page*, the node is that page. Otherwise, the node lists the digests of its children.
//!
//! In this example, a page has room for two entries. A client adds the key e, at position 2031….
//!
//! ```text
//! before                          after
//! root ─┬─ 0: page of a, b        root* ─┬─ 0: page of a, b
//!       └─ 2: page of c, d               └─ 2* ─┬─ 20*: page of c, e
//!                                               └─ 23*: page of d
//! ```
//!
//! The next checkpoint hashes the four nodes that have a star, and shares the page at 0 with the
//! earlier tree. A replica that has the earlier tree fetches the same four nodes. If e is deleted,
//! c and d share a page again. So the tree depends only on the entries, and replicas agree on it
//! whether they have executed, fetched or recovered their state.
//!
//! **Long pages.** An entry that is larger than a page gets a *long page* of its own. That page
//! moves down when a neighbour is added, as d did above, and up when the neighbour is deleted. Its
//! digest stays the same, so it is neither hashed nor fetched again.
//!
//! **Chosen keys.** The thesis adds up the digests of the children. Here they are hashed together,
//! because a client that chooses many values can make two sums collide. Nor can a client overfill a
//! page, since a full page is split. It can only deepen a branch, by searching for keys with
//! similar positions, and each further level at least doubles the cost of that search. The keyed
//! tree of `crate::values::merkle` does not fit here, because it assumes that nobody does so.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::{array, fmt};

use serde::{Deserialize, Serialize};

use super::keys::{Digest, Keys};
use super::service::Service;
use super::statements::{Checkpoint, Client, Entry, FAN_OUT, Node, Part, Path, Root};
use quorate_machine::Map;

/// The number of digits in a position. Only keys whose digests collide share all of them.
const DEPTH_MAX: usize = 128;

/// A state with its tree of digests. A clone shares the memory of both.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StateTree {
    /// The digest of the [`Root`].
    digest: Digest,
    service: Service,
    /// The whole tree, or `None` if the state has no entries.
    top: Option<Arc<Subtree>>,
    /// The key on each long page, by the digest of the page.
    long_pages: Map<Digest, Key>,
}

/// A node with everything below it. It covers at least one entry.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Subtree {
    /// The digest of the [`Node`].
    pub(super) digest: Digest,
    entry_count: usize,
    /// The total size of the entries.
    bytes: usize,
    content: Content,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Content {
    /// The keys of a page, in order. Their values are only in the [`Service`].
    Page(Vec<Key>),
    Children([Option<Arc<Subtree>>; FAN_OUT]),
}

/// The key of an [`Entry`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Key {
    Value(String),
    Session(Client),
}

impl StateTree {
    /// Builds the tree of a state. Only the pages that differ from those of `base` are hashed.
    ///
    /// The result is the same for any `base` that was built with the same `page_bytes_max`.
    pub fn of(
        keys: &impl Keys,
        service: Service,
        base: Option<&Self>,
        page_bytes_max: usize,
    ) -> Self {
        let mut builder = Builder {
            keys,
            service: &service,
            page_bytes_max,
            long_pages: base.map_or_else(Map::new, |tree| tree.long_pages.clone()),
        };
        let changed = service
            .keys_changed_since(base.map_or(&Service::default(), Self::service))
            .map(|key| builder.place(key))
            .collect();
        let top = builder.update(base.and_then(|tree| tree.top.as_ref()), 0, changed);
        Self {
            digest: keys.digest(&service.root(top.as_deref())),
            long_pages: builder.long_pages,
            service,
            top,
        }
    }

    /// The state that this tree covers.
    pub fn service(&self) -> &Service {
        &self.service
    }

    /// The checkpoint that a replica with this state signs.
    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            sequence: self.service.executed,
            digest: self.digest,
        }
    }

    /// The root, which has the digest of the checkpoint.
    pub fn root(&self) -> Root {
        self.service.root(self.top.as_deref())
    }

    /// Returns the nodes below the root that `base` lacks, each before its children.
    pub fn parts<'a>(&'a self, base: Option<&'a Self>) -> impl Iterator<Item = Part> {
        self.parts_from(Path::default(), base).skip(1)
    }

    /// Returns the nodes at and below `start` that `base` lacks, each before its children.
    pub(super) fn parts_from<'a>(
        &'a self,
        start: Path,
        base: Option<&'a Self>,
    ) -> impl Iterator<Item = Part> {
        let lacking = move |path: Path| {
            let subtree = self.subtree(&path)?;
            let is_known = base.is_some_and(|tree| tree.has(&path, subtree.digest));
            (!is_known).then_some((path, subtree))
        };
        let mut stack = Vec::from_iter(lacking(start));
        core::iter::from_fn(move || {
            let (path, subtree) = stack.pop()?;
            for digit in Path::DIGITS.into_iter().rev() {
                stack.extend(lacking(path.child(digit)));
            }
            let mut node = self.service.node(&subtree.content);
            // A long page has nothing in common with another node, and may be costly to copy.
            let old = base.and_then(|tree| tree.short_node(&path));
            let kept = old.map_or(0, |old| node.remove_kept(old));
            Some(Part { path, node, kept })
        })
    }

    /// True if a replica with this tree need not fetch the node that has `digest` at `path`.
    fn has(&self, path: &Path, digest: Digest) -> bool {
        self.subtree(path)
            .is_some_and(|subtree| subtree.digest == digest)
            || self.long_pages.contains_key(&digest)
    }

    /// Returns the long page with this digest, wherever it is in the tree.
    pub(super) fn long_page(&self, digest: Digest) -> Option<Node> {
        let entry = self.service.entry(self.long_pages.get(&digest)?)?;
        Some(Node::Page(Vec::from([entry])))
    }

    /// The total size of the entries.
    pub(super) fn bytes(&self) -> usize {
        self.top.as_ref().map_or(0, |top| top.bytes)
    }

    /// Returns the node at `path`, unless it is a long page.
    pub(super) fn short_node(&self, path: &Path) -> Option<Node> {
        let subtree = self.subtree(path)?;
        let is_long = self.long_pages.contains_key(&subtree.digest);
        (!is_long).then(|| self.service.node(&subtree.content))
    }

    pub(super) fn subtree(&self, path: &Path) -> Option<&Subtree> {
        let mut digits = path.0.iter();
        digits.try_fold(self.top.as_deref()?, |subtree, digit| subtree.child(*digit))
    }
}

/// Prints only the checkpoint, to keep traces readable.
impl fmt::Debug for StateTree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.checkpoint().fmt(f)
    }
}

impl Subtree {
    pub(super) fn is_page(&self) -> bool {
        matches!(self.content, Content::Page(_))
    }

    pub(super) fn child(&self, digit: u8) -> Option<&Self> {
        match &self.content {
            Content::Page(_) => None,
            Content::Children(children) => children.get(usize::from(digit))?.as_deref(),
        }
    }

    /// The keys on all pages of this subtree.
    pub(super) fn keys(&self) -> Vec<Key> {
        match &self.content {
            Content::Page(keys) => keys.clone(),
            Content::Children(children) => children
                .iter()
                .flatten()
                .flat_map(|child| child.keys())
                .collect(),
        }
    }
}

/// A key with the facts that determine its page.
struct Placed {
    key: Key,
    position: Digest,
    /// The size of the entry, or `None` if the entry has been removed.
    bytes: Option<usize>,
    /// The entry's page in the base, if the entry was alone there and has not changed.
    own_page: Option<Arc<Subtree>>,
}

/// Builds the subtrees of one state.
struct Builder<'a, K> {
    keys: &'a K,
    service: &'a Service,
    page_bytes_max: usize,
    /// Becomes [`StateTree::long_pages`].
    long_pages: Map<Digest, Key>,
}

impl<K: Keys> Builder<'_, K> {
    fn place(&self, key: Key) -> Placed {
        // The checker's digest of a value below 32 bytes is that value itself. This label is
        // longer, so that positions are spread evenly there too.
        const LABEL: &str = "the position of a key in the tree";
        Placed {
            position: self.keys.digest(&(LABEL, &key)),
            bytes: self.service.entry(&key).map(|entry| entry.bytes()),
            own_page: None,
            key,
        }
    }

    /// Returns the subtree that replaces `old`, in which the keys `changed` have been written or
    /// removed. Returns `None` if no entry is left.
    fn update(
        &mut self,
        old: Option<&Arc<Subtree>>,
        depth: usize,
        mut changed: Vec<Placed>,
    ) -> Option<Arc<Subtree>> {
        if changed.is_empty() {
            return old.cloned();
        }
        if let Some(replaced) = old {
            self.long_pages.remove(&replaced.digest);
        }
        match old.map(|subtree| &subtree.content) {
            Some(Content::Children(children)) => {
                return self.update_children(children, depth, changed);
            }
            // The page is built anew, so its other keys count as changed too.
            Some(Content::Page(keys)) => {
                for key in keys {
                    if changed.iter().all(|placed| placed.key != *key) {
                        changed.push(Placed {
                            own_page: old.filter(|_| keys.len() == 1).cloned(),
                            ..self.place(key.clone())
                        });
                    }
                }
            }
            None => {}
        }
        changed.retain(|placed| placed.bytes.is_some());
        let bytes = changed.iter().filter_map(|placed| placed.bytes).sum();
        if let [only] = &changed[..] {
            let page = only
                .own_page
                .clone()
                .or_else(|| self.page(Vec::from([only.key.clone()]), bytes))?;
            if bytes > self.page_bytes_max {
                self.long_pages.insert(page.digest, only.key.clone());
            }
            Some(page)
        } else if bytes <= self.page_bytes_max || depth == DEPTH_MAX {
            // `into_iter` would reuse the far larger allocation of `changed` for the page.
            self.page(
                changed.iter().map(|placed| placed.key.clone()).collect(),
                bytes,
            )
        } else {
            self.update_children(&Default::default(), depth, changed)
        }
    }

    /// Passes each changed key to its child. Joins the children if they then fit on one page.
    fn update_children(
        &mut self,
        old: &[Option<Arc<Subtree>>; FAN_OUT],
        depth: usize,
        changed: Vec<Placed>,
    ) -> Option<Arc<Subtree>> {
        let mut shares: [Vec<Placed>; FAN_OUT] = Default::default();
        for placed in changed {
            // Each byte of a position has four digits of two bits.
            let digit = (placed.position.0[depth / 4] >> (2 * (depth % 4))) & 0b11;
            shares[usize::from(digit)].push(placed);
        }
        let children = array::from_fn(|digit| {
            let share = core::mem::take(&mut shares[digit]);
            self.update(old[digit].as_ref(), depth + 1, share)
        });
        let present = || children.iter().flatten();
        let entry_count = present().map(|child| child.entry_count).sum();
        let bytes = present().map(|child| child.bytes).sum();
        if entry_count == 1 {
            // The only page moves up, and keeps its digest.
            present().next().cloned()
        } else if bytes <= self.page_bytes_max {
            self.page(present().flat_map(|child| child.keys()).collect(), bytes)
        } else {
            Some(self.hash(Content::Children(children), entry_count, bytes))
        }
    }

    fn page(&self, mut keys: Vec<Key>, bytes: usize) -> Option<Arc<Subtree>> {
        keys.sort_unstable();
        let entry_count = keys.len();
        (entry_count > 0).then(|| self.hash(Content::Page(keys), entry_count, bytes))
    }

    fn hash(&self, content: Content, entry_count: usize, bytes: usize) -> Arc<Subtree> {
        Arc::new(Subtree {
            digest: self.keys.digest(&self.service.node(&content)),
            entry_count,
            bytes,
            content,
        })
    }
}

impl Service {
    /// Returns the keys that were written or removed since `old`. Memory that both states share is
    /// not inspected.
    fn keys_changed_since<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = Key> {
        let values = self
            .values
            .differences(&old.values)
            .map(|(name, _)| Key::Value(name.clone()));
        let sessions = self
            .sessions
            .differences(&old.sessions)
            .map(|(client, _)| Key::Session(*client));
        values.chain(sessions)
    }

    fn entry(&self, key: &Key) -> Option<Entry> {
        Some(match key {
            Key::Value(name) => Entry::Value(name.clone(), self.values.get(name)?.clone()),
            Key::Session(client) => Entry::Session(*client, self.sessions.get(client)?.clone()),
        })
    }

    /// Returns a node of this state's tree, in the form in which it is hashed and sent.
    fn node(&self, content: &Content) -> Node {
        match content {
            Content::Page(keys) => {
                Node::Page(keys.iter().filter_map(|key| self.entry(key)).collect())
            }
            Content::Children(children) => Node::Digests(
                children
                    .each_ref()
                    .map(|child| Some(child.as_ref()?.digest)),
            ),
        }
    }

    fn root(&self, top: Option<&Subtree>) -> Root {
        Root {
            executed: self.executed,
            forgotten: self.sessions.forgotten(),
            node: top.map_or(Node::Page(Vec::new()), |subtree| {
                self.node(&subtree.content)
            }),
        }
    }
}

/// The allowance for the numbers and length prefixes of an entry or a node, in bytes. It leaves out
/// the names of fields: see [`TRANSFER_BYTES`](super::TRANSFER_BYTES).
const NUMBERS: usize = 64;

impl Entry {
    /// The size with which the entry counts towards a full page, in bytes.
    fn bytes(&self) -> usize {
        let chosen = match self {
            Self::Value(key, value) => key.len() + value.len(),
            Self::Session(_, last) => last.reply.bytes(),
        };
        NUMBERS + chosen
    }
}

/// The masks of the bits of a [`Part::kept`], from the lowest.
fn bits() -> impl Iterator<Item = u64> {
    (0..u64::BITS).map(|index| 1 << index)
}

impl Node {
    /// Removes the entries or digests that `old` has too. Returns them as a [`Part::kept`].
    fn remove_kept(&mut self, old: Self) -> u64 {
        let mut kept = 0;
        match (self, old) {
            (Self::Page(entries), Self::Page(old)) => {
                for (bit, old) in bits().zip(old) {
                    if let Ok(index) = entries.binary_search(&old) {
                        entries.remove(index);
                        kept |= bit;
                    }
                }
            }
            (Self::Digests(digests), Self::Digests(old)) => {
                for ((bit, old), digest) in bits().zip(old).zip(digests) {
                    if *digest == old {
                        *digest = None;
                        kept |= bit;
                    }
                }
            }
            (Self::Page(_), Self::Digests(_)) | (Self::Digests(_), Self::Page(_)) => {}
        }
        kept
    }

    /// Undoes [`Node::remove_kept`]. Whatever `kept` is, the node grows by no more than `old`.
    pub(super) fn restore_kept(&mut self, old: Self, kept: u64) {
        match (self, old) {
            (Self::Page(entries), Self::Page(old)) => {
                for (bit, old) in bits().zip(old) {
                    if kept & bit != 0 {
                        entries.push(old);
                    }
                }
                entries.sort_unstable();
            }
            (Self::Digests(digests), Self::Digests(old)) => {
                for ((bit, old), digest) in bits().zip(old).zip(digests) {
                    if kept & bit != 0 {
                        *digest = old;
                    }
                }
            }
            (Self::Page(_), Self::Digests(_)) | (Self::Digests(_), Self::Page(_)) => {}
        }
    }

    /// The size of the entries or digests, in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Page(entries) => entries.iter().map(Entry::bytes).sum(),
            Self::Digests(digests) => {
                NUMBERS + digests.iter().flatten().count() * size_of::<Digest>()
            }
        }
    }
}

impl Part {
    /// The size with which the part counts towards a full message, in bytes.
    pub(super) fn bytes(&self) -> usize {
        // This covers `kept` and the length prefixes, even of a page without new entries.
        const FRAME: usize = 16;
        FRAME + self.path.0.len() + self.node.bytes()
    }
}
