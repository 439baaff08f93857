//! The messages that a Byzantine node of a `Protocol` can send in a random run.
//!
//! A search must list what a Byzantine node sends, so a model bounds that list. A random run need
//! not list anything. There the node can send **any** message in which each signature is its own or
//! one that it has received. [`message_corruption`](crate::faults::message_corruption) makes such
//! messages.

use std::sync::Arc;

use quorate_machine::Value;

use crate::values::permutation::{Content, content};
use crate::values::value::DynValue;

/// True for a statement that the Byzantine nodes are assumed not to sign.
pub(super) type IsUnsigned = Arc<dyn Fn(&Content) -> bool + Send + Sync>;

/// The functions that convert a protocol's messages to trees and back.
#[derive(Clone)]
pub(crate) struct Tampering {
    tree: fn(&DynValue) -> Content,
    decode: fn(&[u8]) -> Option<DynValue>,
    /// The conditions of [`Domains::never_signs`](crate::model::Domains::never_signs).
    pub(crate) unsigned: Vec<IsUnsigned>,
    /// The forged messages of one run. A replay finds each step among the listed actions, so the
    /// model of a saved run lists these beside the messages of its adversary.
    pub(crate) listed: Vec<DynValue>,
}

impl Tampering {
    /// The functions for messages of the type `M`.
    pub(crate) fn of<M: Value>() -> Self {
        Self {
            tree: |message| content(message.typed::<M>()),
            decode: |bytes| postcard::from_bytes::<M>(bytes).ok().map(DynValue::new),
            unsigned: Vec::new(),
            listed: Vec::new(),
        }
    }

    pub(crate) fn tree(&self, message: &DynValue) -> Content {
        (self.tree)(message)
    }

    pub(crate) fn decode(&self, bytes: &[u8]) -> Option<DynValue> {
        (self.decode)(bytes)
    }
}
