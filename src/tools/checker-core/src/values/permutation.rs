//! Permutations of node ids, applied to any value.
//!
//! Messages and states are [`Value`]s, so serde can turn them into a tree that shows where each
//! [`NodeId`] and [`NodeSet`] is. A value is permuted in that form: every node id, every member of
//! a set, and the keys of maps, which are then sorted again. So no protocol needs its own code for
//! permutations.
//!
//! In return, a protocol must not store a node id as a bare number, or use a sorted list of ids as
//! a set. The `audit` command, which tests a model's symmetry, detects such mistakes.

use quorate_machine::{NodeId, NodeSet, Value};
use serde_content::{Data, Number, Serializer};

pub(crate) type Content = serde_content::Value<'static>;

/// A permutation of the nodes of a model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Permutation(Vec<NodeId>);

impl Permutation {
    /// The number of nodes.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Creates the permutation that maps node *i* to `images[i]`. Nodes beyond the list keep their
    /// ids.
    ///
    /// # Panics
    ///
    /// If `images` is not a permutation of the ids from 0 to `images.len() - 1`.
    pub fn new(images: Vec<NodeId>) -> Self {
        let distinct: NodeSet = images.iter().copied().collect();
        assert_eq!(
            distinct,
            NodeSet::first(images.len()),
            "every node has an image of its own"
        );
        Self(images)
    }

    /// Swaps two of `count` nodes.
    pub fn swap(count: usize, one: NodeId, other: NodeId) -> Self {
        let swapped = |id| match id {
            id if id == one => other,
            id if id == other => one,
            id => id,
        };
        Self::new(NodeSet::first(count).iter().map(swapped).collect())
    }

    /// The id to which the permutation maps `id`.
    pub fn node(&self, id: NodeId) -> NodeId {
        let place = usize::try_from(id.0).unwrap_or(usize::MAX);
        self.0.get(place).copied().unwrap_or(id)
    }

    /// Permutes each member of a set of nodes.
    pub fn set(&self, nodes: NodeSet) -> NodeSet {
        nodes.iter().map(|id| self.node(id)).collect()
    }

    /// Returns a copy of `value` in which every node id is permuted.
    ///
    /// # Panics
    ///
    /// If postcard cannot decode the value, as with serde's `untagged` and `flatten`.
    pub fn value<T: Value>(&self, value: &T) -> T {
        match self.encode(content(value)) {
            Some(bytes) => {
                postcard::from_bytes(&bytes).expect("a value has an encoding that gives it back")
            }
            None => value.clone(),
        }
    }

    /// Permutes `content` and encodes it. Returns `None` if the permutation changes nothing. The
    /// caller decodes the bytes, because deserializing from the tree itself would add a fifth to
    /// the compiled code of the models.
    fn encode(&self, mut content: Content) -> Option<Vec<u8>> {
        let changed = self.permute(&mut content);
        changed.then(|| postcard::to_vec(&content).expect("a value has an encoding"))
    }

    /// Permutes every node in `content`. False if that changes nothing.
    fn permute(&self, content: &mut Content) -> bool {
        if let Some(id) = node_id(content) {
            return match self.node(id) {
                same if same == id => false,
                new => set_number(content, new.0),
            };
        }
        if let Some(set) = node_set(content) {
            return match self.set(set) {
                same if same == set => false,
                new => set_number(content, bits(new)),
            };
        }
        let mut changed = false;
        match content {
            Content::Seq(values) | Content::Tuple(values) => {
                for value in values {
                    changed |= self.permute(value);
                }
            }
            Content::Map(entries) => {
                let mut moved = false;
                for (key, value) in &mut *entries {
                    moved |= self.permute(key);
                    changed |= self.permute(value);
                }
                // The decoder of `Map` refuses keys that do not increase.
                if moved {
                    let by_key = |a: &(Content, Content), b: &(Content, Content)| {
                        a.0.partial_cmp(&b.0).expect("keys have an order")
                    };
                    entries.sort_by(by_key);
                }
                changed |= moved;
            }
            Content::Option(Some(value)) => changed = self.permute(value),
            Content::Struct(value) => changed = self.permute_data(&mut value.data),
            Content::Enum(value) => changed = self.permute_data(&mut value.data),
            Content::Option(None)
            | Content::Unit
            | Content::Bool(_)
            | Content::Number(_)
            | Content::Char(_)
            | Content::String(_)
            | Content::Bytes(_) => {}
        }
        changed
    }

    fn permute_data(&self, data: &mut Data<'static>) -> bool {
        let mut changed = false;
        match data {
            Data::Unit => {}
            Data::NewType { value } => changed = self.permute(value),
            Data::Tuple { values } => {
                for value in values {
                    changed |= self.permute(value);
                }
            }
            Data::Struct { fields } => {
                for (_, value) in fields {
                    changed |= self.permute(value);
                }
            }
        }
        changed
    }
}

/// The encoding of a value, as a tree.
pub(crate) fn content<T: Value>(value: &T) -> Content {
    try_content(value).expect("a value has an encoding")
}

/// As [`content`], for a value that may have none, such as the state of a seeded bug.
pub(crate) fn try_content<T: Value>(value: &T) -> Result<Content, serde_content::Error> {
    Serializer::new().serialize(value)
}

pub(crate) fn node_id(content: &Content) -> Option<NodeId> {
    number(content, "NodeId").map(NodeId)
}

pub(crate) fn node_set(content: &Content) -> Option<NodeSet> {
    let bits = number(content, "NodeSet")?;
    let members = (0..64).filter(|bit| bits >> bit & 1 == 1).map(NodeId);
    Some(members.collect())
}

pub(crate) fn bits(set: NodeSet) -> u64 {
    set.iter().fold(0, |bits, id| bits | 1 << id.0)
}

/// The number inside `content`, if `content` is a newtype struct with this `name` around a `u64`.
fn number(content: &Content, name: &str) -> Option<u64> {
    let Content::Struct(value) = content else {
        return None;
    };
    match &value.data {
        Data::NewType {
            value: Content::Number(Number::U64(number)),
        } if value.name == name => Some(*number),
        Data::NewType { .. } | Data::Unit | Data::Tuple { .. } | Data::Struct { .. } => None,
    }
}

/// Replaces the number inside a newtype struct. Always returns true, which callers pass on as
/// "changed".
fn set_number(content: &mut Content, number: u64) -> bool {
    if let Content::Struct(value) = content {
        value.data = Data::NewType {
            value: Content::Number(Number::U64(number)),
        };
    }
    true
}
