//! The messages that a Byzantine node of a `Protocol` can send in a random run.
//!
//! A search must list what a Byzantine node sends, so a world bounds that list. A random run need
//! not list anything. There the node can send **any** message in which each signature is its own or
//! one that it has received. [`damage`](crate::faults::damage) makes such messages.

use std::sync::Arc;

use quorate_machine::Value;

use crate::values::permutation::{Content, content};
use crate::values::value::AnyValue;

/// True for a statement that the Byzantine nodes are assumed not to sign.
pub(super) type IsUnsigned = Arc<dyn Fn(&Content) -> bool + Send + Sync>;

/// The means to take a protocol's messages apart, and to put them together again.
#[derive(Clone)]
pub(crate) struct Tampering {
    tree: fn(&AnyValue) -> Content,
    decode: fn(&[u8]) -> Option<AnyValue>,
    /// The conditions of [`Domains::never_signs`](crate::world::Domains::never_signs).
    pub(crate) unsigned: Vec<IsUnsigned>,
    /// The forged messages of one run. A replay finds each step among the listed actions, so the
    /// world of a saved run lists these beside the messages of its forger.
    pub(crate) listed: Vec<AnyValue>,
}

impl Tampering {
    /// The means for messages of the type `M`.
    pub(crate) fn of<M: Value>() -> Self {
        Self {
            tree: |message| content(message.typed::<M>()),
            decode: |bytes| postcard::from_bytes::<M>(bytes).ok().map(AnyValue::new),
            unsigned: Vec::new(),
            listed: Vec::new(),
        }
    }

    pub(crate) fn tree(&self, message: &AnyValue) -> Content {
        (self.tree)(message)
    }

    pub(crate) fn decode(&self, bytes: &[u8]) -> Option<AnyValue> {
        (self.decode)(bytes)
    }
}
