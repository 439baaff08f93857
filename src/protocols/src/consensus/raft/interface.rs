//! The inputs and outputs of a node besides its messages: client requests, timers and events.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{
    Application, Entry, Index, KeyValues, MemberChange, Operation, Outcome, Position, Raft,
    RequestId, Term,
};
use quorate_machine::protocol::{Answer, CallIds, Calls};
use quorate_machine::{CallId, Machine, NodeId, NodeSet, State};

/// A request from the application. The event that answers it repeats the `call_id`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
#[expect(missing_docs, reason = "the types of the other fields explain them")]
pub enum Call<A: Application = KeyValues> {
    /// Execute a command. The command takes effect at most once, however often it is retried.
    Command {
        call_id: CallId,
        /// Identifies the command. A client that retries sends the same id.
        request_id: RequestId,
        operation: A::Operation,
    },
    /// Read without a log entry. Refused with [`Reads::Log`](super::Reads::Log).
    Read {
        call_id: CallId,
        /// The query. For the key-value store, this is a key.
        key: A::Query,
    },
    /// Change the membership.
    Members {
        call_id: CallId,
        change: MemberChange,
    },
    /// Transfer the leadership.
    Transfer {
        call_id: CallId,
        /// The voter that is to become leader.
        to: NodeId,
    },
    /// Wait until the node's own store has every write that is complete by now. The answer is
    /// [`Event::ReadIndex`]. Refused with [`Reads::Log`](super::Reads::Log).
    ReadIndex { call_id: CallId },
}

/// A command or a read, without its ids. The method `call` of a deployed node, and that of a
/// simulation, make a [`Call`] of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request<A: Application = KeyValues> {
    /// Executes an operation through the log, at most once.
    Command(A::Operation),
    /// Reads without a log entry.
    Read(A::Query),
    /// Waits until the node's own store has every write that is complete by now. Whatever is read
    /// from that store after the reply is linearizable.
    ReadIndex,
}

impl Request {
    /// Writes a key. The reply is [`Reply::Done`](super::Reply::Done).
    pub fn put(key: impl Into<String>, value: impl Into<String>) -> Self {
        let (key, value) = (key.into(), value.into());
        Self::Command(Operation::Put { key, value })
    }

    /// Reads a key. The reply is [`Reply::Value`](super::Reply::Value).
    pub fn get(key: impl Into<String>) -> Self {
        Self::Read(key.into())
    }
}

impl<A: Application> Request<A> {
    /// The `Call` for this request, at a node whose commit index is `commit`.
    pub(super) fn into_call(self, ids: CallIds, commit: Index) -> Call<A> {
        let call_id = ids.call;
        match self {
            Self::Command(operation) => Call::Command {
                call_id,
                request_id: RequestId {
                    client: ids.client,
                    serial: ids.serial,
                    since: commit.0,
                },
                operation,
            },
            Self::Read(key) => Call::Read { call_id, key },
            Self::ReadIndex => Call::ReadIndex { call_id },
        }
    }
}

impl<A: Application> Calls for Raft<A> {
    type Request = Request<A>;
    type Reply = A::Reply;

    fn call(&self, state: &State<Self>, ids: CallIds, request: Request<A>) -> Call<A> {
        request.into_call(ids, state.volatile.commit)
    }

    fn answer(event: Event<A>) -> Answer<A::Reply> {
        let answer = Self::answered(&event).map(|(_, answer)| answer);
        match (answer, event) {
            (Some(Answer::Refused), _) => Answer::Refused,
            (_, Event::Replied { reply, .. }) if reply != A::FORGOTTEN => Answer::Reply(reply),
            (_, Event::ReadIndex { .. }) => Answer::Reply(A::DONE),
            _ => Answer::Unknown,
        }
    }
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// No message of a leader arrived within an election timeout. The delays are random, so that
    /// usually one member campaigns first (§5.2).
    Election,
    /// The leader sends heartbeats.
    Heartbeat,
    /// The leader checks that a majority answered.
    Quorum,
    /// The leader gives up a transfer of its leadership.
    Transfer,
    /// Ends the lease that this round of heartbeats granted, or could still grant.
    Lease(u64),
    /// Replaces [`Timer::Election`] after failed elections. The field is the number of times that
    /// the election timeout is doubled.
    LongElection(u8),
    /// Frees the pieces of an incoming snapshot that the journal has got. It fires at once.
    Spooled {
        /// The number of the transfer.
        attempt: u64,
        /// The number of its pieces that the [spool](super::Spool) had when the timer was set.
        pieces: u64,
    },
}

/// The answers to client requests, each with the `call_id` of its request, and events for
/// observers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
#[expect(missing_docs, reason = "the types of the other fields explain them")]
pub enum Event<A: Application = KeyValues> {
    /// This node became the leader of `term`.
    Elected {
        term: Term,
        /// The last entry of its log.
        last: Position,
    },
    /// The leader appended an entry to its own log.
    Proposed { position: Position },
    /// The leader found an entry to be stored by a majority.
    Decided {
        /// The leader's term.
        term: Term,
        /// The committed entry. All entries before it are committed too.
        position: Position,
    },
    /// This node applied a committed entry.
    Committed {
        /// The term of the node.
        term: Term,
        index: Index,
        /// The applied command, with the term of the leader that created the entry.
        entry: Entry<A>,
    },
    /// This node installed a snapshot of the leader, in place of applying entries.
    Installed {
        /// The last entry that the snapshot includes.
        position: Position,
    },
    /// The leader obtained or extended a lease.
    Leased {
        /// The round of heartbeats that granted the lease.
        round: u64,
    },
    /// The leader's lease ended.
    LeaseEnded {
        /// The round of heartbeats that had granted the lease.
        round: u64,
    },
    /// A client request to transfer the leadership returned.
    Transferred {
        call_id: CallId,
        /// Whether this node gave up the leadership, or the transfer timed out.
        outcome: Outcome,
    },
    /// A command, read or membership change returned.
    Replied { call_id: CallId, reply: A::Reply },
    /// This node lost its leadership during the client request. The command may or may not take
    /// effect.
    Abandoned { call_id: CallId },
    /// The client request was refused, and will have no effect.
    Refused { call_id: CallId, refusal: Refusal },
    /// Answers [`Call::ReadIndex`].
    ReadIndex {
        call_id: CallId,
        /// An entry that this node has applied. No write that preceded the request is after it.
        index: Index,
    },
}

/// The reason why a client request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the other fields explain them")]
pub enum Refusal {
    /// This node is not the leader.
    NotLeader,
    /// [`Raft::pending_max`](super::Raft::pending_max) client requests are in progress.
    Busy,
    /// This cluster reads through the log ([`Reads::Log`](super::Reads::Log)).
    NoReads,
    /// The leader is transferring its leadership.
    TransferUnderWay,
    /// This cluster has a fixed membership.
    FixedMembers,
    /// The previous membership change is not complete.
    ChangeUnderWay,
    /// The leader has not committed an entry of its own term yet, which a membership change
    /// requires.
    NoCommitInTerm,
    /// The request does not fit the current membership. For example, it names an unknown node, adds
    /// a member or removes a non-member, or would leave no voter. A kind of change that
    /// [`Raft::changes`](super::Raft::changes) does not permit is invalid too.
    Invalid,
    /// Too few of the new voters have answered the leader, so the change would stop the cluster.
    /// Only a [member that runs as a `Server`](super::server::Poll) checks this.
    NoQuorumAfterChange {
        /// The voters after the change.
        voters: NodeSet,
        /// The new voters that did not answer.
        silent: NodeSet,
    },
    /// The learner that is to be promoted has not [caught up](super::CatchUp), or cannot keep pace.
    LearnerBehind {
        learner: NodeId,
        /// The last entry that the learner is known to have.
        matching: Index,
        /// The leader's commit index.
        commit: Index,
    },
    /// The command exceeds
    /// [`Server::command_bytes_max`](super::server::Server::command_bytes_max).
    TooLong { bytes_max: u32 },
}
