//! # The strong store
//!
//! A linearizable key-value store with compare-and-swap, fully replicated at every member. A
//! majority elects a *leader* for a *term*, and from then on rejects requests of older terms. The
//! leader writes in two phases. First it *prepares* a record at the members. Once a majority has
//! the record on disk, the write is decided, and the leader tells the members to *commit*.
//!
//! Unlike Raft there is no log: each key has one record, and writes to different keys are not
//! ordered. Any member can win an election, however stale its records are. So before a new leader
//! serves a key, it *inquires*: it asks a majority for their records of that key, and takes the
//! newest one. Every get inquires too, because the answers confirm that the leader was not deposed
//! before the get was called.
//!
//! - **Source.** Gray, *Notes on Data Base Operating Systems*, 1978, for the two phases. Lamport,
//!   *The Part-Time Parliament*, TOCS 16(2), 1998, for their safety: a term is a ballot, an inquiry
//!   its first phase, a prepare its second. Rystsov, *`CASPaxos`: Replicated State Machines without
//!   Logs*, 2018, keeps one record per key; here one election serves as the first phase of all
//!   keys, except for their records. Ongaro and Ousterhout, *In Search of an Understandable
//!   Consensus Algorithm*, 2014, §5.2, for the election, and Ongaro's thesis, §6.4, for reads that
//!   confirm the term. The thesis also has the quorum checks (§6.2) and the pre-votes (§9.6) of a
//!   [`server`].
//! - **Guarantees.** Each call takes effect at one moment between its call and its return. A
//!   refused call never takes effect, and a call of unknown outcome does so at most once. A command
//!   with a request id takes effect at most once, however often it is retried and whichever member
//!   leads. Calls are served again once a majority is up and faults have ended.
//! - **Assumes.** Disks keep what they acknowledged. Members crash and restart, and are not
//!   Byzantine. Nothing is assumed about the network or about time: no clock is read, and no lease
//!   is held.
//! - **Leaves out.** Writes of several keys, changing the members, and removing the records of
//!   deleted keys. A member whose own link to the leader is down serves no call.
//!
//! The book's page `models/book/protocols/store.md` has the promises, assumptions and limits, and
//! says what frees each thing that a node stores.
//!
//! # An example
//!
//! The table shows each member's record of one key. `B v2@t1` is the value B as version 2, prepared
//! in term 1, and `?` marks a record that is not committed. n0 leads term 1, and has written A.
//!
//! ```text
//! n0         n1         n2
//! A v1@t1    A v1@t1    A v1@t1    A client puts B at n0.
//! B v2@t1?   B v2@t1?   A v1@t1    `Prepare` reaches only n1. n0 crashes before it hears back.
//! down                             n2 wins term 2 with the vote of n1. A client gets at n2.
//! down                             n2 sends `Inquire`. n1 reports B, which is newer than A.
//! down       B v2@t2?   B v2@t2?   B may have been decided, so n2 prepares it in its own term.
//! down       B v2@t2    B v2@t2    n1 answers `Prepared`. n2 sends `Commit`, and returns B.
//! ```
//!
//! n2 cannot tell whether n0 had already acknowledged B to its client, so it must finish the write.
//! Had B reached neither n1 nor n2, the get would have returned A at once. B would then stay
//! undecided on the disk of n0, until a later inquiry finds and finishes it, or a write of a later
//! term supersedes it. That is why the outcome of such a put is [`Event::Unknown`] or no answer at
//! all, and never a refusal.
//!
//! # The names of Paxos
//!
//! | in Paxos | here |
//! |---|---|
//! | ballot | a [`Term`], which covers all keys |
//! | phase 1: the promise | [`Durable::term`], which any request of a later term raises |
//! | phase 1: the last accepted value | [`Message::Inquire`] and [`Message::Report`], for one key |
//! | phase 2 | [`Message::Prepare`] and [`Message::Prepared`]. Paxos uses "prepare" for phase 1 |
//! | an accepted value, with its ballot | a [`Record`] |
//! | learning the chosen value | [`Message::Commit`] |
//!
//! Two more names appear in the code:
//!
//! - A key has one round of messages in progress at a time. The requests that arrive meanwhile form
//!   a *group* ([`Work::group`]), which shares the next round and whose effects become one version.
//! - A *completion record* ([`quorate_values::kv::Records`]) is the reply to a [`Call::Command`].
//!   It is written together with the value, and later writes carry it along, so that any leader
//!   recognizes a retry. A key keeps only a few, so such a command ends its group. Each member
//!   remembers the ones that it has seen [expire](crate::expired).
//!
//! # The files
//!
//! This file has the types, and passes each input to its handler.
//!
//! | file | subject |
//! |---|---|
//! | `record.rs` | records, and the order that says which is newer |
//! | `election.rs` | elections, and the promises that fence off old leaders |
//! | `serving.rs` | the leader's side: inquiring, preparing and committing |
//! | `replica.rs` | the other members' side |
//! | `work.rs` | the queue of each key, and executing a group |
//! | `server.rs` | the store as `quorate serve` runs it, with forwarding, pre-votes and quorum checks |
//!
//! `models/book/proofs/store.md` explains the specification, which is proved for any size.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::expired::Expired;
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, State};
use quorate_values::kv::{FromOperation, IntoReply};
use quorate_values::timeouts::spread;

mod election;
mod record;
mod replica;
pub mod server;
mod serving;
mod work;

pub use quorate_values::kv::{Operation, Reply, RequestId};
pub use record::{Record, Status, Term, Write};
pub use work::{Action, Leader, Phase, Purpose, Request, Work};

/// The maximum length of a key, in bytes. The longest key and the longest value together fit in one
/// datagram, not counting completion records.
pub const KEY_BYTES_MAX: usize = 128;
/// The maximum length of a value, in bytes.
pub const VALUE_BYTES_MAX: usize = 768;
/// The maximum number of keys with pending requests at a leader. Calls for further keys are refused
/// with [`Refusal::Busy`].
pub const KEYS_MAX: usize = 1024;
/// The maximum number of pending requests for one key. Further calls are refused with
/// [`Refusal::Busy`].
pub const REQUESTS_MAX: usize = 1024;
/// The maximum number of pending commands with request ids for one key. Each takes a round of its
/// own, so a longer queue would outlast its clients' patience. Further ones are refused with
/// [`Refusal::Busy`].
pub const COMMANDS_MAX: usize = 64;
/// The default for [`Store::clients_max`]. Each remembered client adds about 60 bytes to every
/// message that writes the key.
pub const CLIENTS_MAX: u32 = 16;
/// The [`Store::election_doublings_max`] of a deployment.
pub const ELECTION_DOUBLINGS_MAX: u32 = 4;

quorate_values::timeouts! {
    /// The timeouts of a member. Safety depends on none of them, and members may use different
    /// values.
    pub struct Timeouts {
        /// The shortest time without a message from the leader after which a member starts an
        /// election. The member waits for a random time of up to twice this value, and longer after
        /// failed elections. A small value deposes healthy leaders, and a large one delays each
        /// failover.
        election_ms = 150,
        /// The time after which an election timeout that has grown returns to `election_ms`,
        /// provided that the longer timeout was not needed meanwhile. A small value lets a slow
        /// cluster lose its leader again.
        election_reset_ms = 10_000,
        /// The interval at which a leader sends heartbeats, and repeats unanswered requests.
        heartbeat_ms = 40,
        /// The time in which a majority must answer a heartbeat, or the leader steps down. It
        /// should cover ten heartbeats, so that a few lost replies depose no leader.
        quorum_check_ms = 500,
        /// The time after which a member forwards an unanswered call to the leader again.
        resend_ms = 100,
        /// The time after which a member gives up on a call that no leader has answered. If the
        /// call is a write that was already forwarded, its outcome is then unknown.
        give_up_ms = 2_700,
    }
}

impl Timeouts {
    /// Returns advice on what to change if the timeouts are inconsistent with each other, and
    /// otherwise `None`.
    pub fn conflict(&self) -> Option<&'static str> {
        if self.heartbeat_ms > self.election_ms / 2 {
            Some("make election_ms at least twice heartbeat_ms, or followers depose their leader")
        } else if self.heartbeat_ms > self.quorum_check_ms / 2 {
            Some("make quorum_check_ms at least twice heartbeat_ms, or leaders step down")
        } else if self.give_up_ms <= self.resend_ms {
            Some("make give_up_ms longer than resend_ms, or no lost call is forwarded again")
        } else {
            None
        }
    }
}

/// One member of the store.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Store {
    /// This node.
    pub me: NodeId,
    /// All members. Majorities are counted against this set, not against the reachable members.
    pub members: NodeSet,
    /// The maximum number of clients for which each key keeps a completion record. When a further
    /// client writes the key, the oldest record is dropped. All members must use the same limit.
    pub clients_max: u32,
    /// The delays of the timers.
    pub timeouts: Timeouts,
    /// The maximum number of times that a [`server`] doubles its election timeout. With 0 the
    /// timeout is constant, and no leader can be elected if an election takes longer than that
    /// timeout.
    pub election_doublings_max: u32,
}

/// An operation of the local application. The event that answers repeats its `call_id`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Reads the value.
    Get {
        call_id: CallId,
        /// The key, at most [`KEY_BYTES_MAX`] bytes long.
        key: String,
    },
    /// Writes a value.
    Put {
        call_id: CallId,
        /// The key, at most [`KEY_BYTES_MAX`] bytes long.
        key: String,
        /// The value, at most [`VALUE_BYTES_MAX`] bytes long.
        value: String,
    },
    /// Writes `new` if the current value is `expected`.
    CompareAndSwap {
        call_id: CallId,
        /// The key, at most [`KEY_BYTES_MAX`] bytes long.
        key: String,
        /// Required value; `None` requires an absent key.
        expected: Option<String>,
        /// The new value, at most [`VALUE_BYTES_MAX`] bytes long.
        new: String,
    },
    /// Executes a command at most once. Its reply is recorded even if it only reads.
    Command {
        call_id: CallId,
        /// The request id, which is the same in every retry. Its field `since` is the version of
        /// the key that the client knew when it chose the id.
        request_id: RequestId,
        /// The operation, with the same limits on key and values.
        operation: Operation,
    },
    /// Executes a command that its client will not send again. The command needs no request id, and
    /// displaces no completion record. It is answered by [`Event::Replied`]. If a [`server`]
    /// forwards a get in this form, its leader also sends it the key's record, so that the member
    /// can choose a request id that is not forgotten already.
    Apply {
        call_id: CallId,
        /// The operation, with the same limits on key and values.
        operation: Operation,
    },
}

/// Messages between members. Each carries a term, by which stale messages are recognized.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Message {
    /// From a candidate: asks for a vote.
    RequestVote {
        /// The term for which the sender campaigns.
        term: Term,
    },
    /// To a candidate: grants the vote, and promises to reject older terms.
    Vote {
        /// The term for which the vote is cast.
        term: Term,
    },
    /// From the leader: announces that it leads.
    Heartbeat {
        /// The leader's term.
        term: Term,
    },
    /// From the leader: asks for the receiver's record of a key.
    Inquire {
        /// The leader's term.
        term: Term,
        /// Number of the round, unique within the term.
        number: u64,
        key: String,
    },
    /// To the leader: answers an inquiry, and confirms that the sender has promised no later term.
    Report {
        /// Term of the inquiry.
        term: Term,
        /// The number of the round, copied from the request.
        number: u64,
        key: String,
        /// The record on disk, if any.
        record: Option<Record>,
    },
    /// From the leader, in the first phase: asks the receiver to persist a record.
    Prepare {
        /// The leader's term.
        term: Term,
        /// Number of the round, unique within the term.
        number: u64,
        key: String,
        /// The key's new version, value and completion records.
        write: Write,
    },
    /// To the leader: the sender has the prepared record, or a newer one, on disk.
    Prepared {
        /// Term of the prepare.
        term: Term,
        /// The number of the round, copied from the request.
        number: u64,
        key: String,
    },
    /// From the leader, in the second phase: the write is decided. This message is not answered,
    /// since a majority already has the record on disk, and the commit only saves the next leader
    /// some work.
    Commit {
        /// The leader's term.
        term: Term,
        key: String,
        /// The key's new version, value and completion records.
        write: Write,
    },
    /// From a follower: forwards a call to the leader. Only a [`server`] handles this message.
    Forward {
        /// The follower's term. A receiver in any other term ignores the message.
        term: Term,
        /// The follower's slot that the call occupies, below [`server::SLOTS`].
        slot: u16,
        /// The number of the call within its slot, from 1. The leader executes the call only if
        /// this is the slot's next number, so a duplicate is not executed again.
        serial: u64,
        /// The call as the client made it at the follower.
        call: Call,
    },
    /// From the leader: answers the last call forwarded in a slot.
    Answer {
        /// The leader's term. A receiver in any other term ignores the message.
        term: Term,
        /// The receiver's slot in which the answered call was forwarded.
        slot: u16,
        /// The number of the last call that the leader accepted in the slot. The follower forwards
        /// the slot's next call with the number after it.
        serial: u64,
        /// The outcome of that call, which may be an earlier one than the call that now occupies
        /// the slot.
        event: Event,
    },
    /// From a [`server`] that has no leader: asks whether it may campaign. The request changes no
    /// term.
    RequestPreVote {
        /// The present term of the sender.
        term: Term,
    },
    /// From a [`server`]: grants a pre-vote, because the sender has no leader either.
    PreVote {
        /// The later of the two members' terms. The campaign must be for a term after it.
        term: Term,
    },
    /// From a [`server`]: answers a heartbeat.
    HeartbeatReply {
        /// The term of the sender. If it is later than the heartbeat's, the leader is deposed.
        term: Term,
    },
}

/// Timers of a member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Election timeout: no leader was active for too long.
    Election,
    /// The leader sends heartbeats and resends unanswered requests.
    Heartbeat,
    /// A [`server`] forwards the call in this slot again.
    Resend(u16),
    /// A [`server`] gives up on the call in this slot.
    GiveUp(u16),
    /// A [`server`] that leads steps down, unless a majority has answered since the last check.
    QuorumCheck,
    /// The extra wait of a [`server`] whose election timeout has grown. When [`Timer::Election`]
    /// fires or [`Timer::QuorumCheck`] finds no majority, the server sets this timer, and acts only
    /// if this timer fires too. Its delay is the amount by which the timeout has grown.
    Extension {
        /// The number of times that the timeout was doubled.
        doublings: u32,
    },
    /// A [`server`] returns to the shortest election timeout, because it has not needed an
    /// extension for a long time.
    Shrink,
}

/// Replies, elections and decisions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// This member has persisted the promise of a term, and rejects leaders of older ones.
    Promised {
        /// The term that was promised.
        term: Term,
    },
    /// This member was elected.
    Elected {
        /// The term that this member leads.
        term: Term,
    },
    /// A majority has the record on disk, and the leader has logged the decision.
    Decided {
        /// The leader's term.
        term: Term,
        key: String,
        /// The key's version number after this write.
        version: u64,
        /// The value; `None` if the key was deleted.
        value: Option<String>,
    },
    /// The put or the swap took effect.
    Done { call_id: CallId },
    /// The get returned.
    Got {
        call_id: CallId,
        /// The value; `None` if the key is absent.
        value: Option<String>,
    },
    /// The current value was not the expected one. The swap has no effect.
    Mismatched { call_id: CallId },
    /// The result of a command, from this call or an earlier one with the same request id.
    Replied { call_id: CallId, reply: Reply },
    /// The call has no effect and never will.
    Refused { call_id: CallId, refusal: Refusal },
    /// The outcome of a write is unknown: it may take effect now, later or never. Either the leader
    /// was deposed during the write, or it did not answer the [`server`] that forwarded the write.
    Unknown { call_id: CallId },
}

impl Call {
    /// The id of the call, which its answer also carries.
    pub fn id(&self) -> CallId {
        let (Self::Get { call_id, .. }
        | Self::Put { call_id, .. }
        | Self::CompareAndSwap { call_id, .. }
        | Self::Command { call_id, .. }
        | Self::Apply { call_id, .. }) = self;
        *call_id
    }
}

impl FromOperation for Call {
    /// The request id, if the client may send the operation again.
    type Context = Option<RequestId>;

    fn from_operation(
        call_id: CallId,
        operation: Operation,
        request_id: Option<RequestId>,
    ) -> Option<Self> {
        if let Some(request_id) = request_id {
            return Some(Self::Command {
                call_id,
                request_id,
                operation,
            });
        }
        Some(match operation {
            Operation::Get { key } => Self::Get { call_id, key },
            Operation::Put { key, value } => Self::Put {
                call_id,
                key,
                value,
            },
            Operation::CompareAndSwap { key, expected, new } => Self::CompareAndSwap {
                call_id,
                key,
                expected,
                new,
            },
            Operation::Delete { .. }
            | Operation::Increment { .. }
            | Operation::Exchange { .. }
            | Operation::Batch(_) => Self::Apply { call_id, operation },
        })
    }
}

impl Event {
    /// The call that the event answers, if any.
    pub fn call_id(&self) -> Option<CallId> {
        Store::answered(self).map(|(call_id, _)| call_id)
    }
}

/// A swap that fails has a reply, and a write whose outcome is unknown has none.
///
/// ```
/// use quorate_storage::store::Event;
/// use quorate_values::kv::{IntoReply, Reply};
///
/// assert_eq!(Event::Mismatched { call_id: 7 }.into_reply(), Some(Reply::Mismatched));
/// assert_eq!(Event::Unknown { call_id: 8 }.into_reply(), None);
/// ```
impl IntoReply for Event {
    fn into_reply(self) -> Option<Reply> {
        match self {
            Self::Done { .. } => Some(Reply::Done),
            Self::Got { value, .. } => Some(Reply::Value(value)),
            Self::Mismatched { .. } => Some(Reply::Mismatched),
            Self::Replied { reply, .. } => Some(reply),
            Self::Refused { .. }
            | Self::Unknown { .. }
            | Self::Promised { .. }
            | Self::Elected { .. }
            | Self::Decided { .. } => None,
        }
    }
}

/// Reason to refuse a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// This member is not the leader. From a [`server`], it means that no leader could be reached.
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The leader has pending requests for [`KEYS_MAX`] keys, or [`REQUESTS_MAX`] for this one; or
    /// a [`server`] has no free slot.
    Busy,
    /// The key or the value is too long for a datagram.
    TooLong,
}

/// State that survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Durable {
    /// The latest promised term. Requests of older terms are rejected.
    pub term: Term,
    /// The candidate that got this member's vote in the term.
    pub vote: Option<NodeId>,
    /// The newest known record of each key.
    pub records: Map<String, Record>,
}

impl Durable {
    /// The latest version of a key that this member knows to be decided. A client takes it as the
    /// field `since` of a new request id.
    pub fn decided_version(&self, key: &str) -> u64 {
        self.records
            .get(key)
            .map_or(0, |record| match record.status {
                Status::Committed => record.version,
                // The leader that prepared this version knew the previous version to be decided.
                Status::Prepared => record.version.saturating_sub(1),
            })
    }
}

/// One journal entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Change {
    /// New term and vote. They change together, as a vote is for a term.
    Ballot(Term, Option<NodeId>),
    /// New record of a key.
    Record(String, Record),
}

impl quorate_machine::Durable for Durable {
    type Change = Change;

    fn changes_since(&self, older: &Self) -> Vec<Change> {
        let mut changes = Vec::new();
        if (self.term, self.vote) != (older.term, older.vote) {
            changes.push(Change::Ballot(self.term, self.vote));
        }
        let records = self.records.changed_since(&older.records);
        changes.extend(records.map(|(key, record)| Change::Record(key.clone(), record.clone())));
        changes
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Ballot(term, vote) => {
                self.term = term;
                self.vote = vote;
            }
            Change::Record(key, record) => {
                self.records.insert(key, record);
            }
        }
    }
}

/// State lost in a crash.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// Role in the current term.
    pub role: Role,
    /// The completion records that this member has seen expire.
    pub expired: Expired,
}

/// Role of a member. A restarted member is a follower: it has lost the pending requests, and so
/// never leads a term twice.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// Follows the leader of the term.
    Follower {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// Campaigns for the term.
    Candidate {
        /// The members that have voted for this one, including itself.
        votes: NodeSet,
    },
    /// Leads the term.
    Leader(Leader),
}

impl Machine for Store {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, _: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        if self.members.contains(self.me) {
            out.set_timer(Timer::Election);
        }
        let role = Role::Follower { leader: None };
        Volatile {
            role,
            expired: Expired::default(),
        }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let (call_id, key, action) = match call {
            Call::Get { call_id, key } => (call_id, key, Action::Get),
            Call::Put {
                call_id,
                key,
                value,
            } => (call_id, key, Action::Put(value)),
            Call::CompareAndSwap {
                call_id,
                key,
                expected,
                new,
            } => (call_id, key, Action::CompareAndSwap { expected, new }),
            Call::Command {
                call_id,
                request_id,
                operation,
            } => {
                let key = operation.key().clone();
                let action = Action::Once {
                    request_id,
                    operation,
                };
                (call_id, key, action)
            }
            Call::Apply { call_id, operation } => {
                (call_id, operation.key().clone(), Action::Apply(operation))
            }
        };
        self.on_request(state, key, Request { call_id, action }, out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        if !self.others().contains(from) || !self.members.contains(self.me) {
            return; // Not a member.
        }
        match message {
            Message::RequestVote { term } => Self::on_request_vote(state, from, term, out),
            Message::Vote { term } => self.on_vote(state, from, term, out),
            Message::Heartbeat { term } => Self::on_heartbeat(state, from, term, out),
            Message::Inquire { term, number, key } => {
                Self::on_inquire(state, from, term, number, key, out);
            }
            Message::Report {
                term,
                number,
                key,
                record,
            } => self.on_report(state, from, (term, number), &key, record, out),
            Message::Prepare {
                term,
                number,
                key,
                write,
            } => {
                let record = Record::prepared(term, write);
                self.on_prepare(state, from, number, key, record, out);
            }
            Message::Prepared { term, number, key } => {
                self.on_prepared(state, from, (term, number), &key, out);
            }
            Message::Commit { term, key, write } => {
                let record = Record::prepared(term, write).committed();
                self.on_commit(state, key, record, out);
            }
            Message::Forward { .. }
            | Message::Answer { .. }
            | Message::RequestPreVote { .. }
            | Message::PreVote { .. }
            | Message::HeartbeatReply { .. } => {}
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Election => self.on_election_timeout(state, out),
            Timer::Heartbeat => self.on_heartbeat_timer(state, out),
            Timer::Resend(_)
            | Timer::GiveUp(_)
            | Timer::QuorumCheck
            | Timer::Extension { .. }
            | Timer::Shrink => {}
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let timeouts = &self.timeouts;
        match timer {
            Timer::Election => spread(timeouts.election_ms, 100),
            Timer::Heartbeat => spread(timeouts.heartbeat_ms, 25),
            Timer::Resend(_) => spread(timeouts.resend_ms, 20),
            Timer::GiveUp(_) => {
                let shortest = Duration::from_millis(timeouts.give_up_ms.into());
                shortest..shortest + Duration::from_millis(100)
            }
            Timer::QuorumCheck => spread(timeouts.quorum_check_ms, 20),
            Timer::Extension { doublings } => {
                // One election timeout has passed when the extension begins.
                let factor = 2_u32.saturating_pow(*doublings) - 1;
                spread(timeouts.election_ms.saturating_mul(factor), 100)
            }
            Timer::Shrink => spread(timeouts.election_reset_ms, 10),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        self.is_sound(state, state.durable.records.values())
    }

    fn still_holds(&self, before: &Self::Durable, after: &State<Self>) -> bool {
        let changed = after.durable.records.changed_since(&before.records);
        let records = changed.map(|(_, record)| record);
        before.term <= after.durable.term && self.is_sound(after, records)
    }

    fn call_id(call: &Call) -> Option<CallId> {
        Some(call.id())
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Done { call_id }
            | Event::Got { call_id, .. }
            | Event::Mismatched { call_id }
            | Event::Replied { call_id, .. } => Some((*call_id, Answer::Reply(()))),
            Event::Refused { call_id, .. } => Some((*call_id, Answer::Refused)),
            Event::Unknown { call_id } => Some((*call_id, Answer::Unknown)),
            Event::Promised { .. } | Event::Elected { .. } | Event::Decided { .. } => None,
        }
    }
}

impl Store {
    /// Checks the invariant. Of the stored records, only those in `looked_at` are examined.
    fn is_sound<'a>(
        &self,
        state: &State<Self>,
        mut looked_at: impl Iterator<Item = &'a Record>,
    ) -> bool {
        let Durable {
            term,
            vote,
            records,
        } = &state.durable;
        // No record has a later term than the one that this member has promised.
        looked_at.all(|record| record.term <= *term)
            && match &state.volatile.role {
                Role::Follower { .. } => true,
                Role::Candidate { votes } => {
                    *vote == Some(self.me) && votes.contains(self.me) && !self.is_majority(*votes)
                }
                Role::Leader(leader) => {
                    *vote == Some(self.me)
                        && leader.work.len() <= KEYS_MAX
                        && leader.work.iter().all(|(key, work)| {
                            self.work_holds(leader.next, work, *term, records.get(key))
                        })
                }
            }
    }

    /// The other members.
    pub(crate) fn others(&self) -> NodeSet {
        let me = NodeSet::from_iter([self.me]);
        self.members.difference(me)
    }

    /// True if `nodes` include more than half of all members.
    pub(crate) fn is_majority(&self, nodes: NodeSet) -> bool {
        self.members.majority() <= nodes.intersection(self.members).len()
    }
}
