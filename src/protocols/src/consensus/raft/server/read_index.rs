//! Linearizable reads of any member's own store (thesis §6.4).
//!
//! The member asks the leader only for a read index, and waits until it has applied that entry. Its
//! store then has every write that was complete when it asked. So one round of heartbeats serves
//! any number of reads, and no value crosses the network.

use alloc::vec::Vec;

use quorate_machine::{CallId, NodeId, Outbox, State};

use super::{Application, Call, Event, Index, Message, Server, Volatile};

impl<A: Application> Server<A> {
    /// Passes a read index that this leader has confirmed to the member that asked for it.
    pub(super) fn give_read_index(
        &self,
        volatile: &mut Volatile<A>,
        call_id: CallId,
        index: Index,
        out: &mut Outbox<Self>,
    ) {
        match volatile.origins.remove(&call_id) {
            Some(origin) if origin == self.raft.me => Self::await_index(volatile, call_id, index),
            Some(origin) => out.send(origin, Message::ReadIndex(call_id, index)),
            None => {}
        }
    }

    /// Notes the read index of a pending client request. A repeated request may get a higher index,
    /// but the first one is high enough.
    pub(super) fn await_index(volatile: &mut Volatile<A>, call_id: CallId, index: Index) {
        if let Some((Call::ReadIndex { .. }, _)) = volatile.pending.get(&call_id)
            && !volatile.read_indices.contains_key(&call_id)
        {
            volatile.read_indices.insert(call_id, index);
        }
    }

    /// Answers the client requests whose read index this member has applied.
    pub(super) fn answer_read_indices(&self, volatile: &mut Volatile<A>, out: &mut Outbox<Self>) {
        let index = volatile.raft.commit;
        let awaited = volatile.read_indices.iter();
        let applied = awaited.filter(|(_, awaited)| **awaited <= index);
        for call_id in applied.map(|(call_id, _)| *call_id).collect::<Vec<_>>() {
            self.finish(volatile, Event::ReadIndex { call_id, index }, call_id, out);
        }
    }

    /// A leader that holds a lease confirms a read without heartbeats. The member that has asked
    /// would then learn only from the next one that its read index is committed.
    pub(super) fn send_commit_index(
        &self,
        state: &mut State<Self>,
        origin: NodeId,
        out: &mut Outbox<Self>,
    ) {
        if self.raft.reads.by_lease() && origin != self.raft.me {
            self.run(state, out, |state, out| {
                if let Some(mut leading) = self.raft.leading(state) {
                    leading.send_append(origin, 0, out);
                }
            });
        }
    }
}
