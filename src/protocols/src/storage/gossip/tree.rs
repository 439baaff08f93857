//! Eager push along the broadcast tree of a write's *origin* (the node that made it), and the
//! repair of that tree.
//!
//! With direct mail (Demers et al., §1.2), the origin sends a write to every site. Here it sends
//! the write only to its children, which pass it on, in a tree that each member computes alone
//! (El-Ansary et al., IPTPS 2003). A node *bypasses* a child that does not acknowledge: it pushes
//! directly to that child's children. A node that notices a gap in the pushes begins a
//! [repair](super::repair).

use alloc::vec::Vec;

use super::{Gossip, Message, Timer, Update, Volatile};
use quorate_machine::{NodeId, Outbox, State};

impl Gossip {
    fn children(&self, update: &Update, node: NodeId) -> Vec<NodeId> {
        self.members.children(self.radix, update.origin, node)
    }

    /// Pushes an update to this node's children.
    pub(super) fn forward(&self, volatile: &mut Volatile, update: &Update, out: &mut Outbox<Self>) {
        if self.is_eager {
            for child in self.children(update, self.me) {
                self.push(volatile, child, update, out);
            }
        }
    }

    /// Pushes an update to `child`. If that child is bypassed, also pushes the update to the
    /// child's children.
    fn push(
        &self,
        volatile: &mut Volatile,
        child: NodeId,
        update: &Update,
        out: &mut Outbox<Self>,
    ) {
        out.send(child, Message::Push(update.clone()));
        let below = self.children(update, child);
        if volatile.bypassed.contains(&child) {
            for grandchild in below {
                self.push(volatile, grandchild, update, out);
            }
        } else if !below.is_empty() {
            let link = (child, update.origin);
            let waiting = volatile.unacknowledged.get(&link).map(|pushed| pushed.upto);
            if waiting.is_none() {
                out.set_timer(Timer::Bypass(child, update.origin));
            }
            // Keeping only the latest update is enough: it shows the receiver that earlier ones are
            // missing, and the receiver then fetches them.
            if waiting < Some(update.upto) {
                volatile.unacknowledged.insert(link, update.clone());
            }
        }
    }

    /// Stores and forwards an update. Leaves do not acknowledge it: no other node depends on them.
    pub(super) fn on_push(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        update: &Update,
        out: &mut Outbox<Self>,
    ) {
        if !self.children(update, self.me).is_empty() {
            out.send(from, Message::Ack(update.origin));
        }
        let seen = state.durable.seen.get(update.origin);
        if update.upto <= seen {
            return; // A duplicate.
        }
        let is_new = self.store(state, update, out);
        if update.after <= seen {
            self.advance(state, update.origin, update.upto, out);
        } else {
            Self::on_gap(&mut state.volatile, from, update.origin, out);
        }
        if is_new || update.after <= seen {
            self.forward(&mut state.volatile, update, out);
        }
    }

    /// Handles a child's acknowledgement. If the child was bypassed, it forwards pushes itself
    /// again.
    pub(super) fn on_ack(
        volatile: &mut Volatile,
        child: NodeId,
        origin: NodeId,
        out: &mut Outbox<Self>,
    ) {
        volatile.bypassed.remove(&child);
        volatile.unacknowledged.remove(&(child, origin));
        out.cancel_timer(Timer::Bypass(child, origin));
    }

    /// Starts pushing directly to the children of an unresponsive child, unless
    /// [`Gossip::bypassed_max`] children are bypassed already.
    pub(super) fn bypass(
        &self,
        volatile: &mut Volatile,
        child: NodeId,
        origin: NodeId,
        out: &mut Outbox<Self>,
    ) {
        if let Some(update) = volatile.unacknowledged.remove(&(child, origin))
            && (volatile.bypassed.len() < self.bypassed_max || volatile.bypassed.contains(&child))
        {
            volatile.bypassed.insert(child);
            self.push(volatile, child, &update, out);
        }
    }
}
