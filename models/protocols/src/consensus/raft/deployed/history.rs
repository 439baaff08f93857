//! The history of a cluster as `quorate serve` runs it: the history of Raft and its clients, plus
//! the requests in progress.

use std::collections::BTreeMap;
use std::fmt;

use quorate_checker::ghost::Ghost;
use quorate_checker::property::Property;
use quorate_checker::symmetry::Permutation;
use quorate_machine::{CallId, NodeId};
use quorate_protocols::consensus::raft::server::{Call, Event};
use quorate_protocols::consensus::raft::{Index, MemberChange};

use super::super::history::{ClientHistory, History, operation_id};
use super::Member;

pub(super) const ANSWERS: Property = Property {
    name: "each answer is due",
    meaning: "A call is answered at most once, and a change of the members only when committed.",
    // The answer comes from the member that received the client request. The whole change must be
    // committed, and a node emits `Event::Committed` for an entry only after a leader has emitted
    // an `Event::Decided` that covers the entry.
};

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct ServerHistory {
    pub(super) clients: ClientHistory,
    /// The calls in progress. Each has the member that received it and, for a membership call, the
    /// requested change.
    waiting: BTreeMap<CallId, (NodeId, Option<MemberChange>)>,
    /// The index of the last entry that some leader has found on a majority.
    decided: Index,
    pub(super) has_wrong_answer: bool,
    /// The requests for a read index that are in progress, each with `decided` when it was made.
    reading: BTreeMap<CallId, Index>,
    pub(super) has_stale_read_index: bool,
}

impl fmt::Debug for ServerHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.clients.fmt(f)?;
        if self.has_wrong_answer {
            write!(f, "; violated: {ANSWERS}")?;
        }
        Ok(())
    }
}

impl AsRef<History> for ServerHistory {
    fn as_ref(&self) -> &History {
        &self.clients.cluster
    }
}

impl ServerHistory {
    /// True if the latest committed membership is the result of this change. Models have one
    /// operator, who waits for each answer, so no later change can have undone this one.
    fn has_committed(&self, change: MemberChange) -> bool {
        let latest = self.clients.cluster.memberships().last();
        latest.is_some_and(|members| match change {
            _ if members.is_joint() => false,
            MemberChange::AddLearner(node) => members.learners.contains(node),
            MemberChange::Promote(node) => members.voters.contains(node),
            MemberChange::Remove(node) => !members.everyone().contains(node),
            MemberChange::Replace(voters) => members.voters == voters,
        })
    }
}

impl Ghost<Member> for ServerHistory {
    fn on_call(&mut self, client: usize, node: NodeId, call: &Call) {
        let change = match call {
            Call::Members { change, .. } => Some(*change),
            Call::ReadIndex { call_id } => {
                self.reading.insert(*call_id, self.decided);
                None
            }
            Call::Command { .. } | Call::Read { .. } | Call::Transfer { .. } => None,
        };
        let call_id = Self::call_id(call);
        self.waiting.extend(call_id.map(|id| (id, (node, change))));
        Ghost::<Member>::on_call(&mut self.clients, client, node, call);
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        if let Event::Decided { position, .. } = event {
            self.decided = self.decided.max(position.index);
        } else if let Event::Committed { index, .. } = event {
            self.has_wrong_answer |= self.decided < *index;
        }
        let Some(call_id) = Self::finished(event) else {
            return Ghost::<Member>::on_event(&mut self.clients, node, event);
        };
        let (taker, change) = self.waiting.remove(&call_id).unzip();
        self.has_wrong_answer |= taker != Some(node);
        if let (Event::Replied { .. }, Some(change)) = (event, change.flatten()) {
            self.has_wrong_answer |= !self.has_committed(change);
        }
        if let (Some(decided), Event::ReadIndex { index, .. }) =
            (self.reading.remove(&call_id), event)
        {
            self.has_stale_read_index |= *index < decided;
        }
        if let Event::Refused { .. } = event {
            self.clients.calls.refused(operation_id(call_id));
        }
        Ghost::<Member>::on_event(&mut self.clients, node, event);
    }

    fn on_crash(&mut self, node: NodeId) {
        self.waiting.retain(|_, (taker, _)| *taker != node);
        self.reading
            .retain(|call_id, _| self.waiting.contains_key(call_id));
    }

    /// Renames the members that received client requests. The node ids in the changes need no
    /// renaming, because models that change their members are not symmetric.
    fn permuted(&self, permutation: &Permutation) -> Self {
        let mut permuted = self.clone();
        permuted.clients = Ghost::<Member>::permuted(&self.clients, permutation);
        for (taker, _) in permuted.waiting.values_mut() {
            *taker = permutation.node(*taker);
        }
        permuted
    }
}
