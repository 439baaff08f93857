//! The history of a cluster as `quorate serve` runs it: the history of Raft and its clients, plus
//! the requests in progress. Their answers are judged by what was committed at the time, which a
//! history of calls does not record.

use std::collections::BTreeMap;
use std::fmt;

use quorate_checker::ghost::Ghost;
use quorate_checker::property::Property;
use quorate_checker::require;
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
pub(super) const FRESH: Property = Property {
    name: "a read index covers earlier writes",
    meaning: "A member answers a request for a read index only once it has applied all that was \
        committed when it took the request.",
};

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct ServerHistory {
    pub(super) clients: ClientHistory,
    /// The calls in progress. Each has the member that received it and, for a membership call, the
    /// requested change.
    waiting: BTreeMap<CallId, (NodeId, Option<MemberChange>)>,
    /// The index of the last entry that some leader has found on a majority.
    decided: Index,
    /// The requests for a read index that are in progress, each with `decided` when it was made.
    reading: BTreeMap<CallId, Index>,
}

impl fmt::Debug for ServerHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.clients.fmt(f)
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
            let is_decided = require!(
                *index <= self.decided,
                "{node} applies index {index:?}, but no leader has found an entry after index \
                 {:?} on a majority.",
                self.decided
            );
            self.clients.cluster.violated.check(ANSWERS, is_decided);
        }
        let Some(call_id) = Self::finished(event) else {
            return Ghost::<Member>::on_event(&mut self.clients, node, event);
        };
        let (taker, change) = self.waiting.remove(&call_id).unzip();
        let is_open = require!(
            taker == Some(node),
            "{node} emits {event:?} for a call that it has answered before, or has never received."
        );
        self.clients.cluster.violated.check(ANSWERS, is_open);
        if let (Event::Replied { .. }, Some(change)) = (event, change.flatten()) {
            let is_due = require!(
                self.has_committed(change),
                "{node} answers that {change:?} is done, but that change is not committed."
            );
            self.clients.cluster.violated.check(ANSWERS, is_due);
        }
        if let (Some(decided), Event::ReadIndex { index, .. }) =
            (self.reading.remove(&call_id), event)
        {
            let is_fresh = require!(
                decided <= *index,
                "{node} gives the read index {index:?}, but index {decided:?} was committed \
                 before the request."
            );
            self.clients.cluster.violated.check(FRESH, is_fresh);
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
