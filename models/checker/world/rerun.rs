//! The last phase of the recovery of [`World::tolerates`](crate::world::World::tolerates): a new
//! client makes all scripted calls once more, one at a time, and needs a real reply to each.
//!
//! Without this phase, a protocol that gives up on every call would tolerate any failure. The calls
//! of the first phase cannot be held to the same standard, since a correct protocol may give up on
//! a call that meets the failure before anybody has noticed it.

use std::sync::Arc;

use quorate_machine::{CallId, NodeId, NodeSet};

use crate::world::value::AnyValue;

/// The first id of the calls that recoveries add. It is far above the ids of scripted calls, which
/// count from 1.
pub(crate) const NEW_CALL: CallId = 1_000_000;

/// Tells whether an event answers a call of the new client, and if so, whether with a real reply.
pub(crate) type Answers = Arc<dyn Fn(&AnyValue) -> Option<bool> + Send + Sync>;

/// The progress of the new client.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Rerun {
    /// The number of calls that have had a reply.
    next: u32,
    /// The number of contacts at which the client has tried its present call.
    tried: u8,
    is_waiting: bool,
}

impl Rerun {
    /// Makes the next attempt, if one is due. Returns the index of the call, and its node.
    pub(crate) fn call(&mut self, calls: usize, contacts: NodeSet) -> Option<(usize, NodeId)> {
        if self.is_waiting || self.is_done(calls, contacts) {
            return None;
        }
        let node = contacts.iter().nth(self.tried.into())?;
        self.tried += 1;
        self.is_waiting = true;
        Some((self.next as usize, node))
    }

    pub(crate) fn on_answer(&mut self, is_reply: bool) {
        if std::mem::take(&mut self.is_waiting) && is_reply {
            self.next += 1;
            self.tried = 0;
        }
    }

    /// A client that has tried all its contacts waits until a timer fires, and then starts over.
    pub(crate) fn on_timer(&mut self) {
        if !self.is_waiting {
            self.tried = 0;
        }
    }

    /// True if all `calls` have had a reply, or if no running node may be called.
    pub(crate) fn is_done(self, calls: usize, contacts: NodeSet) -> bool {
        self.next as usize == calls || contacts.is_empty()
    }

    /// The progress as one number, for hashes.
    pub(crate) fn word(self) -> u32 {
        self.next << 9 | u32::from(self.tried) << 1 | u32::from(self.is_waiting)
    }
}
