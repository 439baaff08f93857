//! # Raft
//!
//! A replicated log, and a state machine that every member builds from it. Members elect a leader
//! for a term. The leader appends commands to its log and replicates them. Once a majority stores
//! an entry of the leader's own term, that entry and all entries before it are committed. Every
//! member applies the committed entries in order.
//!
//! The state machine is a key-value store by default. To replicate your own, implement
//! [`StateMachine`] and wrap it in [`Replicated`], which is a protocol that you can check and
//! deploy.
//!
//! - **Source.** Ongaro and Ousterhout, *In Search of an Understandable Consensus Algorithm
//!   (Extended Version)*, 2014, cited as §; Ongaro, *Consensus: Bridging Theory and Practice*,
//!   2014, cited as thesis §.
//! - **Guarantees.** Figure 3 of the paper: *Election Safety*, over the whole history: at most one
//!   leader per term. *Leader Append-Only*. *Log Matching*. *Leader Completeness*. *State Machine
//!   Safety*.
//!   - For any size, State Machine Safety is proved of a specification, and the worlds check that
//!     *each step refines the specification*: see `cargo model prove raft`.
//!   - Replication: *committed entries survive* on a majority of disks. *match index is sound*: a
//!     follower has all entries that its leader believes it to have. *only entries of its own term
//!     are counted* when a leader commits. *a leader commits*: once a majority is up and the
//!     network recovers, a leader is elected and commits its log, which all running members
//!     receive, even during a membership change. *logs converge on every fair run* in which
//!     elections end.
//!   - Clients: *linearizable*: clients see one store, and each command takes effect once, however
//!     often it is sent. A command has no effect if its request id was used for another command, or
//!     if its session has been dropped ([`quorate_values::kv::Records`]).
//!   - Snapshots (§7): *stores match the log*: the store and its sessions equal the result of the
//!     committed entries, applied one by one or installed at once. *the log outlasts a snapshot
//!     transfer*: the leader keeps the entries that follow the snapshot, up to a limit.
//!   - Membership changes (§6; thesis chapter 4): *no second majority*: any two nodes that could be
//!     elected have intersecting majorities. *a learner that keeps pace is promoted*, although
//!     writes commit before it has them, and *a learner that falls behind is refused* (thesis
//!     §4.2.1). Both need quorum checks, whose timer measures the [rounds](CatchUp).
//!   - Leadership transfers (thesis §3.10): *a transfer ends*: after recovery, the leader has
//!     handed over or continues to lead.
//!   - Pre-votes (thesis §4.2.3, §9.6): *a healthy leader is not deposed*: while a leader and a
//!     majority communicate in time, a member that was partitioned, crashed or unknowingly removed
//!     starts no term.
//!   - Slow networks and disks: *election timeouts grow with failed elections*, up to
//!     [`Raft::election_doublings_max`], and are short again once a leader is heard. *the window
//!     bounds the bytes in flight* to each follower ([`Raft::window_bytes_max`]).
//!   - Leases (thesis §6.4.1): *no other leader during a lease*: while a leader has a lease, no
//!     other is elected.
//!   - A [served member](server) (the form of Raft that is deployed) has further guarantees. *each
//!     answer is due*: a call gets one answer, and a membership change is answered only once the
//!     change is committed. *a call has one entry*, however often it is forwarded. *calls are
//!     refused for their reasons only*: see [`Refusal`]. *snapshots and members match the log*.
//!     *memory stays within its limits* and *messages stay within their limits*, where the settings
//!     define the limits. *timers fit the role*. *each step sends what is due*: a leader keeps its
//!     pipelines full, and sends no unnecessary message. *impossible messages are ignored*: these
//!     are messages from unknown nodes, and messages that contradict themselves. Once faults end,
//!     *a leader without a quorum steps down*, *a leader with a quorum stays*, *followers catch up
//!     within a few heartbeats*, and in an idle cluster *no call waits for a timer*.
//!   - A served cluster *serves while a cut lasts*: if one link or one direction is down
//!     permanently, or one member is deaf, mute or cut off, a leader is elected and stays, and
//!     every member that is connected to all possible leaders serves. *operators cannot stop the
//!     cluster*: the leader refuses a change of the voters unless a majority of the new voters
//!     answers the leader after the call ([`server::Poll`]), and gives up a transfer to a dead
//!     member.
//! - **Assumes.** Disks keep what they acknowledged; members crash and restart, but are not
//!   Byzantine. Safety assumes nothing about the network. Nor does it assume anything about time,
//!   except with
//!   [`Reads::Lease`]: a leader's clock may lag only as far as the configured drift, while a
//!   follower's clock measures the shortest election timeout, and a lease timer must fire no later
//!   than its delay allows. A process that is paused past its timers violates this assumption.
//!   Liveness (*a leader commits*, *a transfer ends*) needs timely messages. Without pre-votes, a
//!   cluster can stop while one voter is down, if a learner has a later entry than the voter that
//!   has appended its promotion. [`Raft`] without a server accepts a change even if fewer than a
//!   majority of the new voters are running, and the cluster then stops. A cut that begins during a
//!   change must leave a majority of the new voters connected, too.
//! - **Leaves out.** Messages that refuse a vote: their only use would be to report a higher term,
//!   which [`Message::Stale`] does. Addresses: a membership change names nodes, and the runtime
//!   knows where they are. Incremental snapshots. Learners that request their own promotion.
//!   Relaying: a member whose link to the leader is down serves no call, although another member
//!   could pass the call on.
//! - **Limits of the check.** The worlds `raft/served-*` have the settings of
//!   [`server::Server::new`], with smaller sizes. No search exhausts all features at once with
//!   three members. Most of those worlds begin after the first commit, give a second term one
//!   candidate, and fire quorum checks, and often heartbeats, only in the recovery phase after
//!   faults have ended. Snapshots, membership changes, transfers, reads, leases and crashes are
//!   checked all together only in a cluster that grows from one member to two. Five members with
//!   all of these features except leases are tested by random walks. Joint consensus, which is not
//!   served, is never checked with leases. Lasting cuts begin in the states of the small worlds
//!   `raft/served-cuts*`, and a leader counts as staying after one second. Only
//!   `raft/served-window*` have a window in bytes, and only in `raft/served-backoff` do election
//!   timeouts grow. No world has the nine messages in flight from which a leader collects entries
//!   into batches. `tests/laws/raft_timing.rs` tests the window, the growing timeouts and the
//!   batches with the sizes of a deployment.
//!
//! # What is stored, and what frees it
//!
//! In every world of a server, *a leader commits* also requires that no state remains of any call,
//! message or snapshot that was in progress. The bounds in the table are part of *memory stays
//! within its limits*.
//!
//! | item | what frees or bounds it |
//! |---|---|
//! | log entries | Each snapshot compacts the log to the `kept` earlier entries of [`Snapshots::Every`], or `kept_max` for a follower that catches up. A served member also bounds their size: [`server::Server::kept_bytes_max`], which no world reaches. No member waits for a dead one. |
//! | the snapshot | The next one replaces it. An idle cluster takes none, so deleted values stay on disk until enough further entries are applied. |
//! | sessions | At most [`Raft::clients_max`]; the oldest is dropped (*stores match the log*). |
//! | calls that a member took | The reply, or a timeout of 2.7 seconds: *unanswered calls are freed*, also at a member that is cut off. At most [`Raft::pending_max`]. |
//! | commands and reads at the leader | Their commit or confirmation, or the end of the leadership: *unanswered calls are freed*. |
//! | a poll, a transfer | One of each. A timeout ends it: *operators cannot stop the cluster*, *a transfer ends*. |
//! | outgoing snapshots | One per follower, until the follower has it (*a leader commits*). That of a dead follower is replaced when the log is compacted past it. |
//! | an incoming snapshot | One, until it is complete, another one arrives, or its last entry is committed. |
//! | deadlines and watches | They belong to the [keyspace](quorate_values::keyspace). |

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::marker::PhantomData;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, State};
use quorate_values::kv::CLIENTS_MAX;
use quorate_values::timeouts::spread;

mod backoff;
mod catch_up;
mod durable;
mod election;
mod log;
mod membership;
mod message;
pub mod obsolete;
mod reading;
mod replicated;
mod replication;
pub mod server;
mod settings;
mod snapshot;
mod store;
mod transfer;
mod whole;
mod window;

pub use catch_up::CatchUp;
pub use durable::{Change, Durable};
use election::Campaign;
pub use log::{Command, Entry, Index, Log, Position, Term};
pub use membership::{CurrentMembership, MemberChange, Membership};
pub use message::{Message, Rest};
pub use quorate_values::kv::{Operation, Reply, RequestId};
pub use reading::{Lease, Read};
pub use replicated::{COMMAND_BYTES_MAX, InvalidTimeouts, Replicated, ReplicatedVolatile};
pub use settings::{
    ELECTION_MIN_MS, Elections, FirstEntry, Flow, Leadership, MemberChanges, Reads, Snapshots,
    Timeouts,
};
pub use snapshot::{Ahead, Chunk, Cursor, Piece, Receiving, Sending, Snapshot};
pub use store::{Application, KeyValues, Parts, Store};
pub use transfer::{Outcome, Transfer};
pub use whole::{Applied, StateMachine, Whole};
pub use window::{InFlight, NO_WINDOW};

/// The value of [`Raft::pending_max`] in a deployment.
pub const PENDING_MAX: usize = 1024;

/// One member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Raft<A: Application = KeyValues> {
    /// The id of this node.
    pub me: NodeId,
    /// The initial voters. If the membership may change, this node need not be one of them.
    pub members: NodeSet,
    /// Nodes that may join later.
    pub spares: NodeSet,
    /// Whether a node asks for pre-votes before it raises its term (thesis §9.6). Without them, a
    /// node that returns from a partition deposes a healthy leader.
    pub elections: Elections,
    /// Whether a new leader appends a no-op. Without one, the entries of earlier terms are not
    /// committed until a client sends a command.
    pub first_entry: FirstEntry,
    /// Whether a leader steps down when no majority answers it (thesis §6.2).
    pub leadership: Leadership,
    /// The method for linearizable reads: through the log, by a round of heartbeats, or by a lease.
    pub reads: Reads,
    /// The maximum number of entries in one message. It must not be 0.
    pub batch_entries_max: u32,
    /// The maximum total size of the entries, or snapshot pieces, in one message, in bytes. An
    /// entry or piece that exceeds this size is sent in a message of its own.
    pub batch_bytes_max: u32,
    /// Whether the leader waits for each acknowledgement, or keeps several messages in flight.
    pub flow: Flow,
    /// The number of bytes in flight to one follower, in entries or snapshot chunks, at which a
    /// pipelining leader stops sending. It must not be 0. A follower receives about this much per
    /// round trip.
    ///
    /// With a window, the leader also avoids retransmitting messages, since they may be long and
    /// still in flight. [`NO_WINDOW`] turns off both behaviours, which suits messages that fit into
    /// a datagram.
    pub window_bytes_max: u32,
    /// The policy for taking snapshots and compacting the log.
    pub snapshots: Snapshots,
    /// The store keeps the sessions of at least this many clients. The value must be the same at
    /// all members, since it determines the content of the replicated state.
    pub clients_max: u32,
    /// The maximum number of commands in progress at the leader, which refuses further ones as
    /// [`Refusal::Busy`]. The same limit applies separately to reads. It must not be 0.
    pub pending_max: usize,
    /// The permitted membership changes.
    pub changes: MemberChanges,
    /// The delays of the timers.
    pub timeouts: Timeouts,
    /// The number of times that the election timeout may double, once for each election that has
    /// failed since the last entry of the log. With 0, no leader is elected if a round trip and two
    /// flushes take longer than twice [`Timeouts::election_ms`].
    pub election_doublings_max: u8,
    /// Marks the type of the replicated state. Set this field to `PhantomData`.
    pub application: PhantomData<A>,
}

/// A call of the application. The event that answers it repeats the `call_id`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Call<A: Application = KeyValues> {
    /// Execute a command. The command takes effect at most once, however often it is retried.
    Command {
        /// The id that the answering event repeats.
        call_id: CallId,
        /// Identifies the command. A client that retries sends the same id.
        request_id: RequestId,
        /// The operation on the store.
        operation: A::Operation,
    },
    /// Read without a log entry. Refused with [`Reads::Log`].
    Read {
        /// The id that the answering event repeats.
        call_id: CallId,
        /// The query. For the key-value store, this is a key.
        key: A::Query,
    },
    /// Change the membership.
    Members {
        /// The id that the answering event repeats.
        call_id: CallId,
        /// The requested change.
        change: MemberChange,
    },
    /// Transfer the leadership.
    Transfer {
        /// The id that the answering event repeats.
        call_id: CallId,
        /// The voter that is to become leader.
        to: NodeId,
    },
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
}

/// Events for observers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Event<A: Application = KeyValues> {
    /// This node became the leader.
    Elected {
        /// The new term.
        term: Term,
        /// The last entry of its log.
        last: Position,
    },
    /// The leader appended an entry to its own log.
    Proposed {
        /// The new entry.
        position: Position,
    },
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
        /// The index of the entry.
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
    /// A call to transfer the leadership returned.
    Transferred {
        /// The id of the call that this event answers.
        call_id: CallId,
        /// Whether this node gave up the leadership, or the transfer timed out.
        outcome: Outcome,
    },
    /// A command, read or membership change returned.
    Replied {
        /// The id of the call that this event answers.
        call_id: CallId,
        /// The reply of the store.
        reply: A::Reply,
    },
    /// This node lost its leadership during the call. The command may or may not take effect.
    Abandoned {
        /// The id of the call that this event answers.
        call_id: CallId,
    },
    /// The call was refused, and will have no effect.
    Refused {
        /// The id of the call that this event answers.
        call_id: CallId,
        /// The reason for the refusal.
        refusal: Refusal,
    },
}

/// The reason why a call was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// This node is not the leader.
    NotLeader,
    /// [`Raft::pending_max`] calls are in progress.
    Busy,
    /// This cluster reads through the log ([`Reads::Log`]).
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
    /// [`Raft::changes`] does not permit is invalid too.
    Invalid,
    /// Too few of the new voters have answered the leader, so the change would stop the cluster.
    /// Only a [served member](server::Poll) checks this.
    NoQuorumAfterChange {
        /// The voters after the change.
        voters: NodeSet,
        /// The new voters that did not answer.
        silent: NodeSet,
    },
    /// The learner that is to be promoted has not [caught up](CatchUp), or cannot keep pace.
    LearnerBehind {
        /// The learner that the call names.
        learner: NodeId,
        /// The last entry that the learner is known to have.
        matching: Index,
        /// The leader's commit index.
        commit: Index,
    },
}

/// The state that a crash destroys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Volatile<A: Application = KeyValues> {
    /// The role in the current term.
    pub role: Role<A>,
    /// The commit index. All entries up to it are applied.
    pub commit: Index,
    /// The result of the applied entries.
    pub store: Store<A>,
    /// The membership in use: from the log, the snapshot or the configuration, in this order.
    pub members: CurrentMembership,
    /// The snapshot that is being received.
    pub receiving: Option<Box<Receiving<A>>>,
    /// True while a leader may hold a lease that relies on this node. The node then votes for
    /// nobody until its election timer fires. The flag is true after a restart, because the node
    /// may have made a promise before the crash. Without leases, it is always false.
    pub promised: bool,
    /// The number of times that the timeout of the current election timer is doubled: see
    /// [`Timer::election`].
    pub doublings: u8,
}

/// The role of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Role<A: Application = KeyValues> {
    /// Follows the leader of its term, if there is one.
    Follower {
        /// The leader whose message arrived since the election timer was last set. Kept only with
        /// [`Elections::PreVote`], to refuse pre-votes.
        leader: Option<NodeId>,
    },
    /// Asks whether it could win an election.
    PreCandidate {
        /// The nodes that would vote for it.
        votes: NodeSet,
    },
    /// Campaigns for the leadership.
    Candidate {
        /// The nodes that voted for it.
        votes: NodeSet,
    },
    /// Leads the term.
    Leader(Leader<A>),
}

/// The state of a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Leader<A: Application = KeyValues> {
    /// Replication progress of each other member.
    pub progress: Map<NodeId, Progress<A>>,
    /// The members that answered since the last quorum check. Empty without
    /// [`Leadership::CheckQuorum`].
    pub heard: NodeSet,
    /// The number of quorum checks that may still fail before the first one passes. A leader whose
    /// election needed a longer timeout has to wait as long for the first answers to its entries.
    pub grace_checks: u32,
    /// The ids of the unanswered calls, by the index of the entry whose application answers them.
    pub waiting: Map<Index, u64>,
    /// Reads in progress, oldest first.
    pub reads: Vec<Read<A>>,
    /// The number of the latest round of heartbeats.
    pub round: u64,
    /// The members that have answered the latest round.
    pub confirmed: NodeSet,
    /// The lease that allows reads without a round.
    pub lease: Lease,
    /// The transfer in progress.
    pub transfer: Option<Transfer>,
}

/// Replication progress of one follower (`matchIndex` and `nextIndex` of Figure 2).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Progress<A: Application = KeyValues> {
    /// The last entry that the follower is known to have.
    pub matching: Index,
    /// The next entry to send.
    pub next: Index,
    /// The flow control state, with [`Flow::Pipelined`].
    pub pace: Pace,
    /// The unanswered messages with entries, oldest first, with [`Flow::Pipelined`].
    pub in_flight: Vec<InFlight>,
    /// The snapshot to send before any entry.
    pub sending: Option<Box<Sending<A>>>,
    /// True from the follower's first answer to a snapshot until it lacks only recent entries.
    /// Meanwhile, compaction keeps the entries that the follower needs, up to `kept_max`.
    pub is_catching_up: bool,
    /// The round of heartbeats in which the follower was added. Its answers to earlier rounds are
    /// ignored, because they may describe a disk that has since been replaced.
    pub first_round: u64,
    /// For a learner, the round by which the leader decides whether it may be promoted.
    pub catch_up: Option<CatchUp>,
}

impl<A: Application> Progress<A> {
    fn new(next: Index, first_round: u64) -> Self {
        Self {
            matching: Index::default(),
            next,
            pace: Pace::Probing,
            in_flight: Vec::new(),
            sending: None,
            is_catching_up: false,
            first_round,
            catch_up: None,
        }
    }
}

/// Flow control state of a pipelined follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Pace {
    /// One message at a time, while it is unknown where the follower's log diverges.
    Probing,
    /// Several messages at a time.
    Streaming,
}

impl<A: Application> Machine for Raft<A> {
    type Call = Call<A>;
    type Message = Message<A>;
    type Timer = Timer;
    type Event = Event<A>;
    type Durable = Durable<A>;
    type Volatile = Volatile<A>;

    fn boot(&self, durable: &mut Durable<A>, out: &mut Outbox<Self>) -> Volatile<A> {
        out.set_timer(Timer::Election);
        let snapshot = &durable.snapshot;
        Volatile {
            role: Role::Follower { leader: None },
            commit: snapshot.position.index,
            store: snapshot.store.clone(),
            members: self.members_at(durable, durable.log.last().index),
            receiving: None,
            // A promise not to vote is not durable, so assume that one was made before the crash.
            promised: self.reads.by_lease(),
            doublings: 0,
        }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call<A>, out: &mut Outbox<Self>) {
        match call {
            Call::Command {
                call_id,
                request_id,
                operation,
            } => self.on_command(state, call_id, request_id, operation, out),
            Call::Read { call_id, key } => self.on_read(state, call_id, key, out),
            Call::Members { call_id, change } => self.on_change(state, call_id, change, out),
            Call::Transfer { call_id, to } => self.on_transfer(state, call_id, to, out),
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message<A>,
        out: &mut Outbox<Self>,
    ) {
        // Only the initial members and the spares take part. The receiver's current membership is
        // not consulted, because it may be older than the sender's (thesis §4.1).
        if !self.members.union(self.spares).contains(from)
            || from == self.me
            || precedes_joining(state, from, &message)
        {
            return;
        }
        match message {
            Message::RequestPreVote { term, last } => {
                self.on_request_pre_vote(state, from, term, last, out);
            }
            Message::PreVote { term } => self.on_pre_vote(state, from, term, out),
            Message::RequestVote { term, last } => {
                self.on_request_vote(state, from, (term, last), Campaign::Timeout, out);
            }
            Message::RequestVoteAsTransferee { term, last } => {
                self.on_request_vote(state, from, (term, last), Campaign::Transfer, out);
            }
            Message::Vote { term } => self.on_vote(state, from, term, out),
            Message::Stale { term } => self.adopt_term(state, term, out),
            Message::AppendEntries {
                term,
                previous,
                entries,
                commit,
                round,
            } => {
                let sent = replication::AppendBody {
                    previous,
                    entries,
                    commit,
                    round,
                };
                self.on_append_entries(state, from, term, sent, out);
            }
            Message::Appended {
                term,
                matching,
                round,
            } => self.on_appended(state, from, term, matching, round, out),
            Message::Conflict {
                term,
                at,
                hint,
                round,
            } => self.on_conflict(state, from, term, (at, hint), round, out),
            Message::InstallSnapshot { term, chunk } => {
                self.on_install_snapshot(state, from, term, chunk, out);
            }
            Message::Received {
                term,
                position,
                offset,
                round,
            } => self.on_received(state, from, term, (position, offset), round, out),
            Message::TimeoutNow { term } => self.on_timeout_now(state, from, term, out),
            // Only a `Server` sends these messages, and it handles them before Raft sees them.
            Message::Forward(_) | Message::Answer(..) => {}
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Election | Timer::LongElection(_) => self.on_election_timeout(state, out),
            Timer::Heartbeat => self.on_heartbeat(state, out),
            Timer::Quorum => self.on_quorum_check(state, out),
            Timer::Transfer => Self::on_transfer_timeout(state, out),
            Timer::Lease(round) => Self::on_lease_timeout(state, round, out),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let milliseconds = |count: u32| Duration::from_millis(count.into());
        let up_to_a_part_more = |ms: u32, parts: u32| {
            let shortest = milliseconds(ms);
            shortest..shortest + shortest / parts
        };
        let timeouts = &self.timeouts;
        match timer {
            Timer::Election => spread(timeouts.election_ms, 100),
            Timer::LongElection(doublings) => {
                let factor = backoff::factor(*doublings);
                spread(timeouts.election_ms.saturating_mul(factor), 100)
            }
            Timer::Transfer => spread(timeouts.transfer_ms, 100),
            // This timer must not fire late, or the leader would serve reads under an expired
            // lease.
            Timer::Lease(_) => {
                let most = self.reads.lease_ms(timeouts.election_ms);
                milliseconds(most.saturating_sub(1))..milliseconds(most)
            }
            Timer::Heartbeat => up_to_a_part_more(timeouts.heartbeat_ms, 3),
            Timer::Quorum => up_to_a_part_more(timeouts.quorum_check_ms, 30),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let Durable {
            term,
            vote,
            snapshot,
            log,
        } = &state.durable;
        let last = log.last();
        let members = &state.volatile.members.membership;
        let sound = match &state.volatile.role {
            Role::Follower { .. } | Role::PreCandidate { .. } => true,
            // §5.2: a candidate votes for itself, and with a quorum of votes it becomes the leader.
            Role::Candidate { votes } => {
                *vote == Some(self.me) && votes.contains(self.me) && !members.is_quorum(*votes)
            }
            Role::Leader(leader) => {
                leader.lease.holds(leader.round)
                    && leader.progress.values().all(|progress| {
                        progress.matching < progress.next && progress.matching <= last.index
                    })
            }
        };
        let commit = state.volatile.commit;
        // Compacted entries are in the snapshot, and the snapshot is committed.
        let compacted = log.base().index <= snapshot.position.index
            && snapshot.position.index <= commit
            && log.contains(snapshot.position);
        sound && compacted && last.term <= *term && commit <= last.index
    }
}

/// True if `message` is a follower's reply to a round from before this leader added the follower.
fn precedes_joining<A: Application>(
    state: &State<Raft<A>>,
    from: NodeId,
    message: &Message<A>,
) -> bool {
    let (Message::Appended { round, .. }
    | Message::Conflict { round, .. }
    | Message::Received { round, .. }) = message
    else {
        return false;
    };
    let Role::Leader(leader) = &state.volatile.role else {
        return false;
    };
    (leader.progress.get(&from)).is_some_and(|progress| *round < progress.first_round)
}

impl<A: Application> Raft<A> {
    /// Returns a member with the settings of a deployment, which takes a snapshot every
    /// `snapshot_entries` entries.
    ///
    /// Its batches fit into a datagram and its timeouts are fixed, which suits a local network.
    /// [`Raft::for_slow_links`] adds a window and growing election timeouts.
    pub fn new(me: NodeId, members: NodeSet, snapshot_entries: u32) -> Self {
        Self {
            me,
            members,
            spares: NodeSet::EMPTY,
            elections: Elections::PreVote,
            first_entry: FirstEntry::NoOp,
            leadership: Leadership::CheckQuorum,
            reads: Reads::ReadIndex,
            batch_entries_max: 256,
            // A datagram has 1,200 bytes, of which the frame and the other fields take less
            // than 120.
            batch_bytes_max: 1080,
            flow: Flow::Pipelined { messages_max: 8 },
            window_bytes_max: NO_WINDOW,
            // Entries since the previous snapshot stay in the log. So the journal need not store
            // each snapshot in full, and a follower that lags a little needs none.
            snapshots: Snapshots::Every {
                entries: snapshot_entries,
                kept: snapshot_entries.saturating_mul(2),
                // Half a minute of 10,000 writes a second.
                kept_max: snapshot_entries.saturating_mul(4).max(300_000),
                pieces_max: 256,
            },
            clients_max: CLIENTS_MAX,
            pending_max: PENDING_MAX,
            changes: MemberChanges::OneByOne,
            timeouts: Timeouts::DEFAULT,
            election_doublings_max: 0,
            application: PhantomData,
        }
    }

    /// Gives the member long batches, a window of bytes and growing election timeouts, which suit
    /// links between sites and slow disks.
    #[must_use]
    pub fn for_slow_links(mut self) -> Self {
        self.batch_bytes_max = 64 << 10;
        self.flow = Flow::Pipelined { messages_max: 1024 };
        // At most 100 MB/s to a follower whose answers take 20 ms.
        self.window_bytes_max = 2 << 20;
        // Up to 16 times the timeout: by default 2.4 to 4.8 s.
        self.election_doublings_max = 4;
        if let Snapshots::Every { pieces_max, .. } = &mut self.snapshots {
            // Small values should fill a chunk, too.
            *pieces_max = 2048;
        }
        self
    }

    /// Returns advice on what to change if the timeouts contradict each other or the lease, and
    /// `None` if they are consistent.
    pub fn timeouts_conflict(&self) -> Option<&'static str> {
        if self.reads.by_lease() && self.reads.lease_ms(self.timeouts.election_ms) == 0 {
            return Some("`lease_drift_ms` must be less than `election_ms`, or no lease is left");
        }
        self.timeouts.conflict()
    }

    /// Returns all voters and learners except this node.
    fn others(&self, state: &State<Self>) -> NodeSet {
        let mut others = state.volatile.members.membership.everyone();
        others.remove(self.me);
        others
    }

    /// §5.1: a node that sees a higher term adopts it and becomes a follower.
    fn adopt_term(&self, state: &mut State<Self>, term: Term, out: &mut Outbox<Self>) {
        if state.durable.term < term {
            state.durable.term = term;
            // A vote belongs to one term, so the node may vote again in the new term.
            state.durable.vote = None;
            self.become_follower(state, None, out);
        }
    }

    /// True if the message belongs to an earlier term than this node's.
    ///
    /// The paper always answers such a message. With plain elections that is unnecessary: the node
    /// with the higher term will campaign, or announce its term if it has no vote. The other
    /// settings need the answer ([`Message::Stale`]). Pre-votes do not spread terms, a leader that
    /// checks its quorum should not have to wait, and a member that promised a leader not to vote
    /// ignores requests for votes. Without the answer, a member of a higher term could neither
    /// follow nor lead.
    fn is_stale(
        &self,
        state: &State<Self>,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) -> bool {
        let stale = term < state.durable.term;
        if stale && self.answers_stale() {
            let term = state.durable.term;
            out.send(from, Message::Stale { term });
        }
        stale
    }

    fn answers_stale(&self) -> bool {
        self.elections == Elections::PreVote
            || self.leadership == Leadership::CheckQuorum
            || self.reads.by_lease()
    }

    /// Follows the leader that sent a message. With leases, this also promises not to vote until
    /// the election timer fires.
    fn follow(&self, state: &mut State<Self>, leader: NodeId, out: &mut Outbox<Self>) {
        self.become_follower(state, Some(leader), out);
        state.volatile.promised = self.reads.by_lease();
        Self::set_election_timer(state, 0, out);
    }

    /// Becomes a follower. A leader abandons its calls.
    fn become_follower(
        &self,
        state: &mut State<Self>,
        leader: Option<NodeId>,
        out: &mut Outbox<Self>,
    ) {
        // The leader is remembered only in order to refuse pre-votes.
        let leader = match self.elections {
            Elections::Direct => None,
            Elections::PreVote => leader,
        };
        let before = core::mem::replace(&mut state.volatile.role, Role::Follower { leader });
        match before {
            Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } => {}
            Role::Leader(mut was_leader) => {
                // A later leader may still commit these entries, so the calls are not refused.
                for call_id in was_leader.waiting.values() {
                    out.emit(Event::Abandoned { call_id: *call_id });
                }
                for read in &was_leader.reads {
                    out.emit(Event::Abandoned {
                        call_id: read.call_id,
                    });
                }
                was_leader.lease.end(out);
                if let Some(Transfer { call_id, .. }) = was_leader.transfer {
                    let outcome = Outcome::Yielded;
                    out.emit(Event::Transferred { call_id, outcome });
                    out.cancel_timer(Timer::Transfer);
                }
                out.cancel_timer(Timer::Heartbeat);
                out.cancel_timer(Timer::Quorum);
                out.set_timer(Timer::Election);
            }
        }
    }
}
