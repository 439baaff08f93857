//! The part of the symmetry reduction that knows a machine's types. It permutes the node ids in
//! values, and computes *signatures*: hashes by which the engine sorts symmetric nodes to find the
//! canonical form of a state.

use std::hash::{Hash, Hasher};
use std::marker::PhantomData;

use quorate_machine::{Machine, NodeId, NodeSet, State, Value};
use serde_content::{Data, Number};

use crate::nodes::node::{DynNode, NodeState};
use crate::states::state::Environment;
use crate::values::permutation::{Content, Permutation, bits, content, node_id, node_set};
use crate::values::value::{DynValue, fingerprint};

/// Permutes the type-erased values of a machine. An implementation knows the machine's types.
pub(crate) trait Permute: Send + Sync {
    fn node(&self, permutation: &Permutation, node: &DynNode) -> DynNode;
    fn message(&self, permutation: &Permutation, message: &DynValue) -> DynValue;
    fn timer(&self, permutation: &Permutation, timer: &DynValue) -> DynValue;
    fn event(&self, permutation: &Permutation, event: &DynValue) -> DynValue;
    fn node_signature(&self, signature: &Signature<'_>, place: NodeId, node: &DynNode) -> u64;
    fn message_signature(&self, signature: &Signature<'_>, message: &DynValue) -> u64;
}

/// The implementation of [`Permute`] for the machine `M`.
pub(crate) struct Typed<M>(PhantomData<fn(M)>);

impl<M> Default for Typed<M> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<M: Machine> Permute for Typed<M> {
    fn node(&self, permutation: &Permutation, node: &DynNode) -> DynNode {
        let disks = |disks: &[M::Durable]| {
            let disks = disks.iter();
            disks.map(|disk| permutation.value(disk)).collect()
        };
        DynNode::new(match node.typed::<M>() {
            NodeState::Up {
                state,
                timers,
                unflushed,
                turn,
            } => {
                let mut timers: Vec<M::Timer> = timers
                    .iter()
                    .map(|timer| permutation.value(timer))
                    .collect();
                // A node keeps its timers sorted, and renaming the ids in them may change their
                // order.
                timers.sort_unstable();
                NodeState::Up {
                    state: State {
                        durable: permutation.value(&state.durable),
                        volatile: permutation.value(&state.volatile),
                    },
                    timers,
                    unflushed: disks(unflushed),
                    turn: *turn,
                }
            }
            NodeState::Down { durable, unflushed } => NodeState::<M>::Down {
                durable: permutation.value(durable),
                unflushed: disks(unflushed),
            },
            NodeState::Byzantine => NodeState::Byzantine,
        })
    }

    fn message(&self, permutation: &Permutation, message: &DynValue) -> DynValue {
        DynValue::new(permutation.value::<M::Message>(message.typed()))
    }

    fn timer(&self, permutation: &Permutation, timer: &DynValue) -> DynValue {
        DynValue::new(permutation.value::<M::Timer>(timer.typed()))
    }

    fn event(&self, permutation: &Permutation, event: &DynValue) -> DynValue {
        DynValue::new(permutation.value::<M::Event>(event.typed()))
    }

    fn node_signature(&self, signature: &Signature<'_>, place: NodeId, node: &DynNode) -> u64 {
        signature.of_node::<M>(place, node.typed())
    }

    fn message_signature(&self, signature: &Signature<'_>, message: &DynValue) -> u64 {
        signature.of::<M::Message>(message.typed())
    }
}

/// Computes signatures: hashes of values from the viewpoint of one symmetric node, `me`. In a
/// signature, the id `me` hashes as a special value, any other symmetric id hashes as the index of
/// its set, and all remaining ids hash as themselves. Permuting both a value and `me` therefore
/// leaves the signature unchanged.
pub(crate) struct Signature<'a> {
    /// The sets of symmetric nodes.
    pub(crate) kinds: &'a [NodeSet],
    /// The node from whose viewpoint values are hashed.
    pub(crate) me: NodeId,
    /// True if lists with the same items in another order get the same signature.
    pub(crate) ignores_order: bool,
}

impl Signature<'_> {
    /// The signature that tells all nodes apart, and ignores only the order of lists.
    pub(crate) const UNORDERED: Signature<'static> = Signature {
        kinds: &[],
        me: NodeId(u64::MAX),
        ignores_order: true,
    };

    /// The signature of `node`, whose id is `place`.
    fn of_node<M: Machine>(&self, place: NodeId, node: &NodeState<M>) -> u64 {
        let id = self.of_id(place);
        // The first number in each hash tells the variants apart.
        match node {
            NodeState::Up {
                state,
                timers,
                unflushed,
                ..
            } => {
                let state = Some((self.of(&state.durable), self.of(&state.volatile)));
                // A permutation may reorder the timers, so combine them by a sum, which ignores
                // order.
                let timers = timers
                    .iter()
                    .map(|timer| self.of(timer))
                    .fold(0, u64::wrapping_add);
                fingerprint(&(0, id, state, timers, self.of_all(unflushed)))
            }
            NodeState::Down { durable, unflushed } => {
                fingerprint(&(1, id, self.of(durable), self.of_all(unflushed)))
            }
            NodeState::Byzantine => {
                let state: Option<(u64, u64)> = None;
                let timers = 0_u64;
                let unflushed: &[M::Durable] = &[];
                fingerprint(&(2, id, state, timers, self.of_all(unflushed)))
            }
        }
    }

    /// The signature of an environment. Only the nodes that clients wait for and the node that
    /// failed are hashed; the history variables are left out.
    pub(crate) fn of_environment(&self, environment: &Environment) -> u64 {
        let clients = &environment.clients;
        let waiting = clients
            .iter()
            .map(|client| client.waiting.map(|node| self.of_id(node)));
        let failure = environment
            .failure
            .as_ref()
            .map(|failure| self.of_id(failure.node));
        fingerprint(&(4, waiting.collect::<Vec<_>>(), failure))
    }

    fn of_all<T: Value>(&self, values: &[T]) -> Vec<u64> {
        values.iter().map(|value| self.of(value)).collect()
    }

    fn of<T: Value>(&self, value: &T) -> u64 {
        self.of_content(&content(value))
    }

    pub(crate) fn of_id(&self, id: NodeId) -> u64 {
        if id == self.me {
            return u64::MAX;
        }
        match self.kinds.iter().position(|kind| kind.contains(id)) {
            Some(kind) => u64::MAX - 1 - kind as u64,
            None => id.0,
        }
    }

    fn of_set(&self, set: NodeSet) -> u64 {
        // A permutation changes which symmetric nodes are in the set, but not how many of each
        // kind.
        let counts = self.kinds.iter().map(|kind| {
            let here: NodeSet = kind.iter().filter(|id| set.contains(*id)).collect();
            here.len()
        });
        let others = self
            .kinds
            .iter()
            .fold(set, |rest, kind| rest.difference(*kind));
        let counts: Vec<usize> = counts.collect();
        fingerprint(&(set.contains(self.me), counts, bits(others)))
    }

    fn of_content(&self, content: &Content) -> u64 {
        let mut hasher = crate::values::value::hasher();
        self.put(content, &mut hasher);
        hasher.finish()
    }

    fn put(&self, content: &Content, into: &mut impl Hasher) {
        if let Some(id) = node_id(content) {
            return self.of_id(id).hash(into);
        }
        if let Some(set) = node_set(content) {
            return self.of_set(set).hash(into);
        }
        std::mem::discriminant(content).hash(into);
        match content {
            Content::Unit | Content::Option(None) => {}
            Content::Bool(value) => value.hash(into),
            Content::Number(number) => put_number(*number, into),
            Content::Char(value) => value.hash(into),
            Content::String(value) => value.hash(into),
            Content::Bytes(value) => value.hash(into),
            Content::Seq(values) if self.ignores_order => {
                let items = values.iter().map(|value| self.of_content(value));
                items.fold(0, u64::wrapping_add).hash(into);
            }
            Content::Seq(values) | Content::Tuple(values) => self.put_all(values, into),
            Content::Map(entries) => {
                // The order of the entries may depend on node ids, so combine them by a sum.
                let entry = |(key, value): &(Content, Content)| {
                    fingerprint(&(self.of_content(key), self.of_content(value)))
                };
                let sum = entries.iter().map(entry).fold(0, u64::wrapping_add);
                (entries.len(), sum).hash(into);
            }
            Content::Option(Some(value)) => self.put(value, into),
            Content::Struct(value) => self.put_data(&value.data, into),
            Content::Enum(value) => {
                value.variant_index.hash(into);
                self.put_data(&value.data, into);
            }
        }
    }

    fn put_all(&self, values: &[Content], into: &mut impl Hasher) {
        values.len().hash(into);
        for value in values {
            self.put(value, into);
        }
    }

    fn put_data(&self, data: &Data<'static>, into: &mut impl Hasher) {
        match data {
            Data::Unit => {}
            Data::NewType { value } => self.put(value, into),
            Data::Tuple { values } => self.put_all(values, into),
            Data::Struct { fields } => {
                for (_, value) in fields {
                    self.put(value, into);
                }
            }
        }
    }
}

fn put_number(number: Number, into: &mut impl Hasher) {
    if let Number::U64(number) = number {
        number.hash(into);
    } else if let Number::U32(number) = number {
        number.hash(into);
    } else {
        format!("{number:?}").hash(into);
    }
}
