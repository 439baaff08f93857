//! The messages between members.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Application, Call, Chunk, Entry, Index, KeyValues, Position, Term};

/// A message between members. The paper's `candidateId` and `leaderId` are the message's sender.
///
/// A request carries the sender's current `term`, and a reply repeats the `term` of its request,
/// unless the field says otherwise. The forwarded client requests of a server and their answers
/// have no term. A follower's reply also repeats the `round` of its request: a counter by which the
/// leader tells new replies from old ones.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
#[expect(missing_docs, reason = "`term` and `round` are explained once, above")]
pub enum Message<A: Application = KeyValues> {
    /// Asks whether the receiver would vote for the sender in the next term.
    RequestPreVote {
        /// The term in which the sender would campaign: its current term plus one.
        term: Term,
        /// The last entry of the sender's log.
        last: Position,
    },
    /// Grants a [`Message::RequestPreVote`]: the sender would vote for the receiver. A refusal has
    /// no message of its own.
    PreVote { term: Term },
    /// From a candidate: asks for the receiver's vote in the candidate's term (§5.2).
    RequestVote {
        term: Term,
        /// `lastLogIndex` and `lastLogTerm`: the last entry of the candidate's log.
        last: Position,
    },
    /// Requests a vote for the target of a leadership transfer. The leader has given up its lease,
    /// so a follower may grant this vote even if it has promised the leader not to vote. This
    /// message is used only with leases.
    RequestVoteAsTransferee {
        term: Term,
        /// The last entry of the candidate's log.
        last: Position,
    },
    /// Grants a vote: `voteGranted` is true. A refusal has no message of its own.
    Vote { term: Term },
    /// Tells a node whose term is out of date about a higher term.
    Stale {
        /// The current term of the node that sends this message.
        term: Term,
    },
    /// From a leader: replicates entries (§5.3). Without entries it is a heartbeat (§5.2).
    AppendEntries {
        term: Term,
        /// `prevLogIndex` and `prevLogTerm`: the entry before the new ones, in the leader's log.
        previous: Position,
        /// `entries[]`: the entries to store.
        entries: Vec<Entry<A>>,
        /// `leaderCommit`: the leader's commit index.
        commit: Index,
        /// The number of the leader's current round of heartbeats, or 0 if it has not begun one.
        /// The reply repeats the number, which lets the leader confirm reads and leases.
        round: u64,
    },
    /// Confirms that the follower's log matches the leader's up to an index: `success` is true.
    Appended {
        term: Term,
        /// The last matching index.
        matching: Index,
        round: u64,
    },
    /// Rejects an `AppendEntries`, because the follower's log does not contain its `previous`
    /// entry: `success` is false.
    Conflict {
        term: Term,
        /// The index of `previous` in the rejected message.
        at: Index,
        /// The last entry at which the follower's log might still match (§5.3): see
        /// `conflict_hints.rs`.
        hint: Position,
        round: u64,
    },
    /// Sends a chunk of a snapshot to a follower whose next entry is compacted (§7).
    InstallSnapshot {
        term: Term,
        /// A part of the snapshot, with its offset and the last entry that the snapshot includes.
        chunk: Chunk<A>,
    },
    /// Reports how much of an incomplete snapshot the follower has.
    Received {
        term: Term,
        /// The last entry that the snapshot includes.
        position: Position,
        /// The number of pieces (values and sessions) of the snapshot that the follower has.
        offset: u64,
        round: u64,
    },
    /// Asks the receiver to campaign at once, to take over the leadership (thesis §3.10).
    TimeoutNow { term: Term },
    /// Forwards a client's request to the leader: see [`super::server`]. Raft itself ignores this
    /// message.
    Forward(Call<A>),
    /// Answers [`Message::Forward`].
    Answer(quorate_machine::CallId, A::Reply),
    /// Answers a forwarded [`Call::ReadIndex`].
    ReadIndex(quorate_machine::CallId, Index),
}

/// Tells whether more chunks of a snapshot follow this chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Rest {
    /// More chunks follow.
    More,
    /// This is the last chunk.
    Nothing,
}
