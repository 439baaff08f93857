//! The last phase of the fair suffix of
//! [`ClusterModel::tolerates`](crate::model::ClusterModel::tolerates): a new client makes all
//! scripted calls once more, one at a time, and needs a real reply to each.
//!
//! Without this phase, a protocol that gives up on every call would tolerate any failure. The calls
//! of the first phase cannot be held to the same standard, since a correct protocol may give up on
//! a call that is affected by the failure before anybody has noticed it.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property. A client's
//! *contacts* are the nodes that it may call.

use quorate_machine::{NodeId, NodeSet};

use crate::models::DynModel;

/// The progress of the new client.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Rerun {
    /// The number of calls that have had a reply.
    next: u32,
    /// The number of attempts at the present call, modulo the number of its contacts.
    turn: u8,
    /// The number of those attempts since a timer last fired.
    recent: u8,
    is_waiting: bool,
}

impl Rerun {
    /// The first call that still needs a reply, with the `running` nodes that its client may call.
    /// A call whose contacts are all down is left out.
    fn pending(self, model: &DynModel, running: NodeSet) -> Option<(u32, NodeSet)> {
        let contacts = (0..model.scripts.len()).flat_map(|client| {
            std::iter::repeat_n(
                model.contacts_of(client).intersection(running),
                model.calls_per_round(client),
            )
        });
        (0..)
            .zip(contacts)
            .find(|(call, nodes)| *call >= self.next && !nodes.is_empty())
    }

    /// Makes the next attempt, if one is due. Returns the index of the call, and its node.
    pub(crate) fn call(&mut self, model: &DynModel, running: NodeSet) -> Option<(usize, NodeId)> {
        let (call, contacts) = self.pending(model, running)?;
        // A client that has just tried all its contacts waits until a timer fires.
        if self.is_waiting || usize::from(self.recent) >= contacts.len() {
            return None;
        }
        let node = contacts.iter().nth(self.turn.into())?;
        self.next = call;
        self.turn = (self.turn + 1) % u8::try_from(contacts.len()).ok()?;
        self.recent += 1;
        self.is_waiting = true;
        Some((call as usize, node))
    }

    pub(crate) fn on_answer(&mut self, is_reply: bool) {
        if std::mem::take(&mut self.is_waiting) && is_reply {
            self.next += 1;
            self.turn = 0;
            self.recent = 0;
        }
    }

    pub(crate) fn on_timer(&mut self) {
        self.recent = 0;
    }

    /// True if every call that can be made has had a reply.
    pub(crate) fn is_done(self, model: &DynModel, running: NodeSet) -> bool {
        self.pending(model, running).is_none()
    }

    /// The progress as one number, for hashes.
    pub(crate) fn word(self) -> u32 {
        self.next << 17
            | u32::from(self.turn) << 9
            | u32::from(self.recent) << 1
            | u32::from(self.is_waiting)
    }
}
