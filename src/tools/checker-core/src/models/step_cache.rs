//! A memo table: each distinct step of a node and each distinct update of a ghost (history
//! variable) is computed once.
//!
//! A step is a pure function of one node's state and one input, so it can be cached. That pays,
//! because a model of a million states may have only a few thousand distinct steps.
//!
//! A key that stands for one of several kinds of thing is the derived hash of an enum, which begins
//! with the kind. The content alone would not do: a message such as `()` adds nothing to a hash, so
//! its envelope could have the same bytes as a timer.

use std::sync::{Arc, PoisonError, RwLock};

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use quorate_machine::NodeId;

use crate::models::DynModel;
use crate::nodes::input::NodeInput;
use crate::nodes::node::{Detail, DynNode, Effect};
use crate::properties::explanation::is_recording;
use crate::states::ghost::DynGhost;
use crate::states::state::DynEnvelope;
use crate::values::value::{DynValue, Shared, fingerprint};

/// The cause of an update of a ghost.
#[derive(Hash)]
enum Seen<'a> {
    Call {
        client: usize,
        node: NodeId,
        call: &'a DynValue,
    },
    Event {
        node: NodeId,
        event: &'a DynValue,
    },
    Crash(NodeId),
}

/// The known effect of an input on a node.
enum Known {
    /// The node cannot take the input in this state.
    Impossible,
    /// The node stays the same, and sends and emits nothing. At most, it restarts timers that are
    /// already set.
    Idle(Arc<Effect>),
    /// The node changes, sends, emits or fails.
    Busy(Arc<Effect>),
}

impl Known {
    fn new(before: &DynNode, effect: Option<Effect>) -> Self {
        let Some(effect) = effect else {
            return Self::Impossible;
        };
        let is_silent =
            effect.sent.is_empty() && effect.events.is_empty() && effect.failure.is_none();
        if is_silent && effect.after == *before {
            Self::Idle(Arc::new(effect))
        } else {
            Self::Busy(Arc::new(effect))
        }
    }
}

type Table<V> = RwLock<HashMap<(u64, u64), V, FixedState>>;

/// The sender or the receiver of a message.
#[derive(Clone, Copy)]
pub(crate) enum End {
    Sender,
    Receiver,
}

/// The steps of nodes and the updates of ghosts computed so far, by content hash.
pub(crate) struct Memo {
    enabled: bool,
    effects: Table<Known>,
    /// Cached answers to whether the state of a message's sender, or of its receiver, makes the
    /// message obsolete.
    obsolete: Table<bool>,
    ghosts: Table<DynGhost>,
    /// The signatures in each message that a Byzantine node has received.
    signatures: Table<Vec<u64>>,
}

impl Default for Memo {
    fn default() -> Self {
        Self {
            enabled: true,
            effects: RwLock::default(),
            obsolete: RwLock::default(),
            ghosts: RwLock::default(),
            signatures: RwLock::default(),
        }
    }
}

/// The node that takes an input: its model, its id and its state.
#[derive(Clone, Copy)]
pub(crate) struct At<'a> {
    pub(crate) model: &'a DynModel,
    pub(crate) id: NodeId,
    pub(crate) node: &'a DynNode,
    /// The outcomes of the first random choices of its step.
    pub(crate) outcomes: &'a [usize],
}

impl Memo {
    /// A table that remembers only which steps make choices, so that a hash collision cannot affect
    /// the result of any step.
    pub(crate) fn disabled() -> Self {
        Self {
            enabled: false,
            ..Self::default()
        }
    }

    /// The effect of an input, or `None` if the node cannot take the input in this state.
    pub(crate) fn effect(&self, at: At<'_>, input: &NodeInput<'_>) -> Option<Arc<Effect>> {
        self.look_up(at, input, self.enabled, |known| match known {
            Known::Impossible => None,
            Known::Idle(effect) | Known::Busy(effect) => Some(Arc::clone(effect)),
        })
    }

    /// As `effect`, but also returns `None` if the input changes nothing.
    pub(crate) fn busy_effect(&self, at: At<'_>, input: &NodeInput<'_>) -> Option<Arc<Effect>> {
        self.look_up(at, input, self.enabled, |known| match known {
            Known::Impossible | Known::Idle(_) => None,
            Known::Busy(effect) => Some(Arc::clone(effect)),
        })
    }

    /// True if the node makes a random choice when it takes the input.
    pub(crate) fn chooses(&self, at: At<'_>, input: &NodeInput<'_>) -> bool {
        self.look_up(at, input, true, |known| match known {
            Known::Impossible => false,
            Known::Idle(effect) | Known::Busy(effect) => !effect.choices.is_empty(),
        })
    }

    fn look_up<T>(
        &self,
        at: At<'_>,
        input: &NodeInput<'_>,
        remembers: bool,
        take: impl FnOnce(&Known) -> T,
    ) -> T {
        let step = || {
            at.model
                .step(at.id, at.node, input, at.outcomes, Detail::Quick)
        };
        let compute = || Known::new(at.node, step());
        if !remembers {
            return take(&compute());
        }
        // Nodes may be configured differently, so equal states of two nodes need different keys.
        let place = at.id.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let key = (
            at.node.fingerprint() ^ place,
            fingerprint(&(input, at.outcomes)),
        );
        recall(&self.effects, key, compute, take)
    }

    /// Returns the cached result of `is_obsolete` for a message and the `node` at one `end` of it.
    pub(crate) fn is_obsolete(
        &self,
        end: End,
        envelope: &Shared<DynEnvelope>,
        node: &DynNode,
        is_obsolete: &dyn Fn(&DynEnvelope, &DynNode) -> bool,
    ) -> bool {
        let compute = || is_obsolete(envelope, node);
        if !self.enabled {
            return compute();
        }
        let place = (end as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let key = (node.fingerprint() ^ place, envelope.fingerprint());
        recall(&self.obsolete, key, compute, |is_obsolete| *is_obsolete)
    }

    /// True if `signature` is among the cached result of `signatures` for a message.
    pub(crate) fn has_signature(
        &self,
        envelope: &Shared<DynEnvelope>,
        signature: u64,
        signatures: impl FnOnce() -> Vec<u64>,
    ) -> bool {
        let key = (envelope.fingerprint(), 0);
        recall(&self.signatures, key, signatures, |known| {
            known.contains(&signature)
        })
    }

    pub(crate) fn on_call(
        &self,
        ghost: &DynGhost,
        client: usize,
        node: NodeId,
        call: &DynValue,
    ) -> DynGhost {
        let seen = Seen::Call { client, node, call };
        self.fold(ghost, &seen, || ghost.on_call(client, node, call))
    }

    pub(crate) fn on_event(&self, ghost: &DynGhost, node: NodeId, event: &DynValue) -> DynGhost {
        self.fold(ghost, &Seen::Event { node, event }, || {
            ghost.on_event(node, event)
        })
    }

    pub(crate) fn on_crash(&self, ghost: &DynGhost, node: NodeId) -> DynGhost {
        self.fold(ghost, &Seen::Crash(node), || ghost.on_crash(node))
    }

    fn fold(
        &self,
        ghost: &DynGhost,
        seen: &Seen<'_>,
        compute: impl FnOnce() -> DynGhost,
    ) -> DynGhost {
        // A ghost gives its evidence only while it is computed.
        if !self.enabled || is_recording() {
            return compute();
        }
        let key = (ghost.fingerprint(), fingerprint(seen));
        recall(&self.ghosts, key, compute, DynGhost::clone)
    }
}

fn recall<V, T>(
    known: &Table<V>,
    key: (u64, u64),
    compute: impl FnOnce() -> V,
    take: impl FnOnce(&V) -> T,
) -> T {
    if let Some(value) = known
        .read()
        .unwrap_or_else(PoisonError::into_inner)
        .get(&key)
    {
        return take(value);
    }
    let value = compute();
    let mut known = known.write().unwrap_or_else(PoisonError::into_inner);
    // Another thread may have inserted the key meanwhile. Its value is equal, so either will do.
    take(known.entry(key).or_insert(value))
}
