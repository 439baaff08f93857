//! Partial views, which keep the number of a node's peers small in a large group.
//!
//! A *partial view* has O(log N) members: the node's children in all the broadcast trees. The node
//! compares digests mostly with those members. About every four seconds it also *visits* (compares
//! digests with) one member of the whole group, taking them in turn, so that survivors find each
//! other even if all members of their views have died.
//!
//! Three things still grow as O(N): the list of members; the digest, which has an entry for each
//! member that has written; and the digest's hashes, which take N / 4 bytes.

use super::{Gossip, Timer};
use crate::values::group::Group;
use quorate_machine::{NodeId, Outbox, State};

impl Gossip {
    /// This node and its regular peers: its children in all trees if the view is partial, or else
    /// all members.
    pub fn view(&self) -> Group {
        if !self.is_partial {
            return self.members.clone();
        }
        let children = self.members.children(self.radix, self.me, self.me);
        children.into_iter().chain([self.me]).collect()
    }

    /// Sets the timer of the first visit. A node with a full view needs no visits.
    pub(super) fn schedule_first_visit(&self, out: &mut Outbox<Self>) {
        if self.is_partial {
            self.schedule_exchange(Timer::Visit, &self.members, None, out);
        }
    }

    /// Begins an exchange with a member that may be outside the view.
    pub(super) fn visit(&self, state: &mut State<Self>, peer: NodeId, out: &mut Outbox<Self>) {
        self.schedule_exchange(Timer::Visit, &self.members, Some(peer), out);
        self.begin_exchange(state, peer, out);
        self.poll(state, peer, out);
    }
}
