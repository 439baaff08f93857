//! The state of a node that is kept only in memory.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::fetching::Fetching;
use super::keys::{Signature, Signed};
use super::service::{Service, client};
use super::statements::{Checkpoint, Client, Request, Sequence, View, ViewChange};
use super::transfer::{Loan, Source};
use super::tree::StateTree;
use crate::values::kv::Reply;
use quorate_machine::{CallId, Map, NodeId, NodeSet};

/// The state that is lost in a crash. Other nodes retransmit the messages that rebuild it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// The latest request of each client that is not executed yet.
    pub pending: Map<Client, Signed<Request>>,
    /// The clients of the pending requests, in the order in which the requests arrived.
    pub arrivals: Vec<Client>,
    /// Votes for the sequence numbers of this view that are not committed yet.
    pub votes: Map<Sequence, Votes>,
    /// Checkpoint messages above the stable checkpoint, by sequence number and sender.
    pub checkpoints: Map<Sequence, Map<NodeId, Signed<Checkpoint>>>,
    /// The latest view change of each replica, if it is for a later view than this node's, or for
    /// the view that this node waits for.
    pub view_changes: Map<NodeId, Signed<ViewChange>>,
    /// The number of views that this replica has left since it was last in a view that worked: see
    /// [`TimeoutReset`](super::TimeoutReset).
    pub failed_views: u32,
    /// The view that the last accepted answer reported. This node sends new requests to the primary
    /// of that view first.
    pub client_view: View,
    /// The client requests in progress at this node, by client.
    pub waiting: Map<u64, Waiting>,
    /// Optimistic reads that wait until all prepared batches are executed.
    pub reads: Map<Client, Signed<Request>>,
    /// The tree of digests of each [snapshot](super::Durable::snapshots). The latest tree outlives
    /// its snapshot, because the next tree is built from it.
    pub trees: Map<Sequence, StateTree>,
    /// The state that is being received.
    pub fetching: Option<Fetching>,
    /// The replica that sends states to this one, until this one has caught up.
    pub source: Option<Source>,
    /// The states that this replica is sending, by receiver.
    pub loans: Map<NodeId, Loan>,
    /// The number of times that [`Timer::Resend`](super::Timer::Resend) has held back a long
    /// message or the request for long parts, since the last progress or the last repetition.
    pub held_rounds: u32,
}

impl Volatile {
    pub(super) fn latest_tree(&self) -> Option<&StateTree> {
        self.trees.last().map(|(_, tree)| tree)
    }

    /// The pending requests, oldest first.
    pub(super) fn queue(&self) -> impl Iterator<Item = &Signed<Request>> {
        self.arrivals
            .iter()
            .filter_map(|client| self.pending.get(client))
    }

    /// Makes a request the pending one of its client, unless that client has one that is at least
    /// as new. Returns false if there is no room for another client.
    pub(super) fn enqueue(&mut self, request: &Signed<Request>, pending_max: usize) -> bool {
        let client = client(request);
        let serial = request.value.request_id.serial;
        match self.pending.get(&client) {
            // Of two different requests with the same id, which only a faulty client sends, the
            // first is kept.
            Some(known) if serial <= known.value.request_id.serial => {}
            None if self.pending.len() >= pending_max => return false,
            Some(_) | None => {
                self.pending.insert(client, request.clone());
                self.arrivals.retain(|other| *other != client);
                self.arrivals.push(client);
            }
        }
        true
    }

    /// Drops the pending requests that [are done](Service::is_done).
    pub(super) fn drop_done_requests(&mut self, service: &Service) {
        self.pending.retain(|_, request| !service.is_done(request));
        self.arrivals
            .retain(|client| self.pending.contains_key(client));
    }

    /// The votes for a sequence number, to which the caller adds one.
    pub(super) fn votes_for(&mut self, sequence: Sequence) -> &mut Votes {
        self.votes.entry_or_insert_with(sequence, Votes::default)
    }
}

/// Votes of other replicas for the batch at one sequence number.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Votes {
    /// The prepares of other backups. They are dropped once the batch is prepared.
    pub prepares: Map<NodeId, Signature>,
    /// The replicas that sent a commit.
    pub commits: NodeSet,
}

/// A client request in progress.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Waiting {
    /// The client request to answer.
    pub call_id: CallId,
    /// The request as this node signed it, kept so that it can be sent again.
    pub request: Signed<Request>,
    /// The answers of replicas that executed the request.
    pub answers: Map<NodeId, Reply>,
    /// The answers of replicas to an optimistic read.
    pub readings: Map<NodeId, Reply>,
}
