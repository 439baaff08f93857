//! # The CAP store
//!
//! A key-value store, fully replicated at every node, that can be configured to be either
//! consistent (CP) or available (AP). During a partition no configuration is both. That is the CAP
//! theorem, and the model checker demonstrates it.
//!
//! **CP** ([`Setting::Leader`]). Only the leader executes calls. A node becomes the leader by
//! claiming a new *epoch* (a Paxos ballot) that is later than any it has seen. A member that joins
//! an epoch rejects the leaders of earlier epochs, and persists the epoch before it answers. Once a
//! majority has joined, the leader writes by storing at a majority. To read a key that it wrote in
//! its own epoch, the leader stores the same version at a majority again, which confirms that it
//! still leads. To read a version from an earlier epoch, it first queries a majority, and then
//! rewrites the version in its own epoch. A node that cannot reach a majority refuses the call
//! after a timeout, and says whether the call may still take effect.
//!
//! A node that has joined another node's epoch passes its calls to that leader, and claims an epoch
//! only if no reply comes in time. So clients may use all nodes at once: see `passing.rs`.
//!
//! A command with a request id ([`Call::Command`]) takes effect at most once, however often it is
//! retried and whichever node leads. Its reply is stored in the key's version as a *completion
//! record* ([`quorate_values::kv::Records`]), and later writes carry that record along. So a key
//! can safely be a counter. A leader queries a key before each write, so that it finds out whether
//! it has been deposed before it has stored anything. The leader remembers the records that
//! [expire](crate::expired) in its epoch, so *a new command is not forgotten*, however many others
//! write the key between the choice of its request id and its execution.
//!
//! **AP** ([`Setting::AP`]). Every node answers at once from its own copy. Anti-entropy later sends
//! the copy to the other nodes, a batch at a time. Of two versions of a key the later wins, by
//! Lamport time and then by node.
//!
//! **In between**, [`Setting::Leaderless`] sets how many nodes a get and a put must reach: one, a
//! majority or all. Local gets with local puts are AP. The CAP matrix of the models checks all nine
//! combinations.
//!
//! - **Source.** Gilbert and Lynch, *Brewer's Conjecture and the Feasibility of Consistent,
//!   Available, Partition-Tolerant Web Services*, SIGACT News 33(2), 2002. Epochs are the ballots
//!   of Lamport, *The Part-Time Parliament*, TOCS 16(2), 1998, with one sequence for all keys. The
//!   levels generalize Attiya, Bar-Noy, Dolev, *Sharing Memory Robustly in Message-Passing
//!   Systems*, JACM 42(1), 1995. AP orders versions as in Lamport, *Time, Clocks, and the Ordering
//!   of Events in a Distributed System*, CACM 21(7), 1978.
//! - **Guarantees.** In CP: *linearizable*: each operation takes effect at one moment between call
//!   and return, and each command at most once. *a minority never acknowledges*: an acknowledged
//!   version, or a later one, is on the disks of a majority. *failed calls have no effect*. *an
//!   epoch begins once*: no two elections share an epoch. *a majority serves*: a node connected to
//!   a live majority answers in spite of cuts and crashes, if calls come one at a time, and unless
//!   the fault begins while the node has passed a write without a request id to the leader. *calls
//!   return*: once faults have ended, every call at a live node is answered or refused. In AP:
//!   *answers locally*: a live node answers every call in the step that receives it. *acknowledged
//!   writes stay*: an acknowledged version, or a later one, is on the disk of its node. *answers do
//!   not go back*: a node never answers with an earlier version than before. *effects are later*: a
//!   write has a later tag than everything its node had answered. *convergence*: once all nodes are
//!   up and faults have ended, all copies become equal. In both: *a tag names one value*; *calls
//!   return at most once*. [`Setting::CP`] *serves while a cut lasts*: if one node cannot receive,
//!   cannot send or is isolated, or one link is down in one or both directions, every node that is
//!   connected to a majority serves, and the epoch stops changing. In AP, *versions spread while a
//!   cut lasts*, by any path. *pending operations are freed*. *a healthy cluster needs no timer* to
//!   serve a get in CP.
//! - **Assumes.** The set of members is fixed, and every node is a member. Disks keep what they
//!   acknowledged. Members crash and restart, and are not Byzantine. Nothing is assumed about the
//!   network or about time.
//! - **Leaves out.** CP is not *available*: a node in a minority does not answer
//!   (`cap/cp-in-a-minority`). AP is not linearizable (`cap/ap-is-not-linearizable`). A client that
//!   moves between AP nodes has neither *read your writes* (`cap/ap-moving-writer`) nor *reads of a
//!   client do not go back* (`cap/ap-moving-reader`). Neither setting is *linearizable and
//!   available* during a cut. Also left out: handing the expired completion records to the next
//!   leader, which refuses a request id that is older than any of them; leases; removing
//!   tombstones, and digests instead of whole versions, for which see [`crate::gossip`].
//! - **Limits of the check.** The worlds `cap/served-*` use [`Setting::CP`] and [`Setting::AP`]
//!   unchanged, with up to three nodes and one crash, or five nodes and one put. Only in a cluster
//!   of two do competing nodes use up all eight claims of a call, the first four in a fixed
//!   beginning. In CP, the worlds of lasting cuts begin with a put under way; cuts that heal, and
//!   the expiry of request ids, are checked with smaller limits. Two writers and a reader on three
//!   nodes are checked only in a deep world. Worlds with commands check the replies, but not the
//!   tags. No world has oversized calls, a full node or invalid messages: `cargo test --test laws
//!   cap::` tests those, and the size of the batches of anti-entropy. Progress is checked on one
//!   fair schedule from each state.
//!
//! # What is stored, and what frees it
//!
//! | item | what frees or bounds it |
//! |---|---|
//! | pending operations | The answer, or a timeout: *pending operations are freed*, and *serves while a cut lasts*. At most [`PENDING_MAX`]. |
//! | replies to passed commands, at a leader | The end of the epoch, or the follower's next command once it waits for no earlier one. |
//! | positions of anti-entropy | The end of a round. At most one key for each peer. |
//! | completion records | A newer client displaces the oldest. At most `clients_max` for each key. |
//! | expired completion records, at a leader | The end of the epoch, or newer ones. At most twice [`EXPIRED_MIN`](crate::expired::EXPIRED_MIN). |
//! | tombstones | Nothing: one stays for each deleted key. Its tag outranks the value at a node that missed the delete (`cap/no-tombstones`). |

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::expired::Expired;
use crate::register::too_long;
pub use crate::register::{KEY_BYTES_MAX, Phase, VALUE_BYTES_MAX};
use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, State};
use quorate_values::kv::{self, Reply, RequestId};
pub use quorate_values::operation_id::OperationId as Operation;
use quorate_values::timeouts::spread;

mod operation;
mod passing;
mod store;

pub use operation::Role;
pub use passing::{Origin, Taken};
pub use store::{Change, Durable, Epoch, Tag, Version};

/// The maximum estimated size of the versions in one anti-entropy message, in bytes. A message with
/// a single version may exceed it.
pub const SPREAD_BYTES_MAX: usize = 900;
/// The maximum number of pending operations at one node. Further calls are refused with
/// [`Refusal::Busy`].
pub const PENDING_MAX: usize = 1024;

/// One node of the store.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cap {
    /// This node.
    pub me: NodeId,
    /// All nodes.
    pub members: NodeSet,
    /// Whether the store stays consistent or available during a partition.
    pub setting: Setting,
    /// Delays of the timers.
    pub timeouts: Timeouts,
}

quorate_values::timeouts! {
    /// The timeouts of a node. Safety depends on none of them.
    pub struct Timeouts {
        /// The time that an operation waits before it resends unanswered requests, or restarts
        /// because its node has been deposed. Each wait is drawn at random between this value and
        /// twice this value. A value below one round trip plus one disk flush causes needless
        /// retransmissions. A larger value makes each lost message cause a longer delay. AP does
        /// not use this timeout.
        retry_ms = 100,
        /// The time after which an operation that has not reached a majority is refused, plus up to
        /// 20% at random. A write in CP takes two round trips, each with up to two disk flushes; if
        /// they take longer than this, every write fails. A larger value keeps the clients of a
        /// minority waiting for longer. A node also waits this long for a leader to which it has
        /// passed a call, before it claims an epoch of its own. AP does not use this timeout.
        give_up_ms = 1_000,
        /// In AP, the interval between two batches of anti-entropy to one peer. Each interval is
        /// drawn at random between this value and four times this value. A shorter interval costs
        /// more traffic, even in an idle cluster. A longer one leaves the copies different for
        /// longer.
        spread_ms = 500,
    }
}

impl Timeouts {
    /// Returns an explanation if the timeouts are inconsistent with each other, and otherwise
    /// `None`.
    pub fn conflict(&self) -> Option<&'static str> {
        if self.give_up_ms <= self.retry_ms.saturating_mul(2) {
            return Some(
                "give_up_ms must be more than twice retry_ms, or an operation may be refused \
                 before a lost request is sent again",
            );
        }
        None
    }
}

/// The guarantees that the cluster keeps during a partition. All nodes have the same setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Setting {
    /// CP: one leader at a time, and operations need a majority.
    Leader {
        /// The maximum number of epochs that one call may claim, at least 1. If competing leaders
        /// depose the node more often than that, the call is refused with [`Refusal::Deposed`].
        /// Passing a call to a leader counts as one claim, so with 1 no call is passed.
        claims_max: u32,
        /// The maximum number of clients for which each key keeps a completion record. With 0,
        /// commands are refused, no call is passed, and a leader puts without a query; if that
        /// leader has been deposed without knowing it, the put times out.
        clients_max: u32,
    },
    /// Each operation needs a fixed number of replies, and there is no leader.
    Leaderless {
        /// The number of nodes that a get must reach.
        reads: Level,
        /// The number of nodes that a put must reach. With [`Level::Local`], anti-entropy spreads
        /// the writes later.
        writes: Level,
    },
}

/// Number of nodes that must answer each phase of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Level {
    /// Only the node that received the call.
    Local,
    /// A majority of the members, including the node itself.
    Quorum,
    /// All members.
    All,
}

impl Setting {
    /// Consistent: linearizable, and unavailable in a minority.
    pub const CP: Self = Self::Leader {
        claims_max: 8,
        clients_max: 16,
    };
    /// Available: any node answers alone, and the copies converge.
    pub const AP: Self = Self::Leaderless {
        reads: Level::Local,
        writes: Level::Local,
    };
}

/// An operation of the local application. The event that answers repeats its `call_id`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Writes a value.
    Put {
        call_id: CallId,
        /// The key, at most [`KEY_BYTES_MAX`] bytes long.
        key: String,
        /// The value, at most [`VALUE_BYTES_MAX`] bytes long.
        value: String,
    },
    /// Deletes the key.
    Delete {
        call_id: CallId,
        /// The key, at most [`KEY_BYTES_MAX`] bytes long.
        key: String,
    },
    /// Reads the value.
    Get {
        call_id: CallId,
        /// The key, at most [`KEY_BYTES_MAX`] bytes long.
        key: String,
    },
    /// Executes a command at most once. Only CP supports commands that write. A command that is a
    /// get is answered like a [`Call::Get`].
    Command {
        call_id: CallId,
        /// The request id, which is the same in every retry. Its field `since` is the Lamport time
        /// of the key's version that the client knew when it chose the id.
        request_id: RequestId,
        /// The operation, with the same limits on key and values.
        operation: kv::Operation,
    },
    /// Executes a command that its client will not send again. The command needs no request id, and
    /// displaces no completion record. Only CP supports it. It is answered by [`Event::Replied`].
    Apply {
        call_id: CallId,
        /// The operation, with the same limits on key and values.
        operation: kv::Operation,
    },
}

/// Messages between members.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Message {
    /// Asks for the receiver's version of a key. In CP, it also asks the receiver to join the
    /// sender's epoch.
    Query {
        operation: Operation,
        /// Epoch of the sender; the default if there are no leaders.
        epoch: Epoch,
        key: String,
    },
    /// Answers a query. The sender has joined the epoch.
    Answer {
        operation: Operation,
        /// The sender's current version of the key.
        version: Version,
    },
    /// Asks to store a version, unless a later one is present.
    Store {
        operation: Operation,
        key: String,
        /// The version to store. Its tag has the epoch of the sender.
        version: Version,
    },
    /// Acknowledges a store: this version or a later one is on disk.
    Stored { operation: Operation },
    /// Rejects a request: the sender has joined a later epoch, or has ceased to lead its own.
    Behind {
        operation: Operation,
        /// The epoch that the sender has joined.
        epoch: Epoch,
    },
    /// Anti-entropy: a batch of the sender's versions.
    Spread {
        /// Versions by key.
        versions: Vec<(String, Version)>,
    },
    /// Asks the leader to execute a command. A node that does not lead `epoch` answers with
    /// [`Message::Behind`].
    Pass {
        /// Identifies the operation at the sender.
        operation: Operation,
        /// The number of the oldest passed operation for which the sender still waits.
        oldest: u64,
        /// The epoch in which the receiver may execute the command.
        epoch: Epoch,
        /// The request id of the command, if it has one.
        request_id: Option<RequestId>,
        /// The command to execute.
        command: kv::Operation,
    },
    /// Returns the result of a passed command.
    Return {
        /// The operation id, copied from the request.
        operation: Operation,
        /// Tag of the version that records the reply.
        tag: Tag,
        /// The result of the command.
        reply: Reply,
    },
}

/// Timers of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Resends the requests of a pending operation.
    Retry(u64),
    /// Refuses the pending operation with this number, because it has taken too long. A call that
    /// was passed to the leader is taken back instead, if that is safe.
    GiveUp(u64),
    /// Sends the next batch of anti-entropy to a peer.
    Spread(NodeId),
}

/// Replies and elections.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// A majority has joined this node's epoch.
    Elected {
        /// The epoch that this node now leads.
        epoch: Epoch,
    },
    /// The put or the delete took effect.
    Done {
        call_id: CallId,
        /// Tag of the new version.
        tag: Tag,
    },
    /// The get returned.
    Got {
        call_id: CallId,
        /// Tag of the version read.
        tag: Tag,
        /// The value; `None` if the key is absent.
        value: Option<String>,
    },
    /// The result of a command, from this call or an earlier one with the same request id.
    Replied {
        call_id: CallId,
        /// Tag of the version that records the reply.
        tag: Tag,
        reply: Reply,
    },
    /// The call was refused.
    Refused {
        call_id: CallId,
        refusal: Refusal,
        /// Whether the refused call may still take effect.
        effect: Effect,
    },
}

/// Reason to refuse a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// [`PENDING_MAX`] operations are pending at this node.
    Busy,
    /// The key or the value is too long for a datagram.
    TooLong,
    /// Too few nodes answered in time.
    Unavailable,
    /// Other nodes kept claiming later epochs. A retry may succeed.
    Deposed,
    /// The call is a command, but the setting keeps no completion records.
    CommandsUnsupported,
}

/// Effect of a refused call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Effect {
    /// No effect, now or later.
    None,
    /// Unknown: some node may have stored the write, so it may take effect now, later or never.
    Unknown,
}

/// State lost in a crash. The callers of pending operations get no reply.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// Role in the current epoch.
    pub role: Role,
    /// Number of the next operation.
    pub next: u64,
    /// Pending operations, by number.
    pub pending: Map<u64, Pending>,
    /// The calls that this node has passed to the leader, by number. They count as pending.
    pub passed: Map<u64, Pending>,
    /// The commands that followers have passed to this node in the current epoch, by follower.
    pub taken: Map<NodeId, Taken>,
    /// Progress of anti-entropy: the last key sent to each peer.
    pub spread: Map<NodeId, String>,
    /// The completion records that this node has expired as the leader of the current epoch.
    pub expired: Expired,
}

/// A pending operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub struct Pending {
    /// Unused for the command of a follower.
    pub call_id: CallId,
    pub origin: Origin,
    pub key: String,
    /// Whether the operation is a get, a put or a command.
    pub goal: Goal,
    /// The number of further epochs that the operation may claim.
    pub claims_left: u32,
    /// The epoch in which the operation sends its requests, or to whose leader it is passed.
    pub epoch: Epoch,
    /// Current phase.
    pub phase: Phase,
    /// In the query phase, the latest version received so far; in the store phase, the version
    /// being stored.
    pub version: Version,
    /// The reply to a [`Goal::Once`] or a [`Goal::Apply`], from the store phase on.
    pub reply: Option<Reply>,
}

/// Kind of the operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Goal {
    /// Writes this value, or a tombstone if `None`.
    Put(Option<String>),
    /// Reads the key's value.
    Get,
    /// Executes a command at most once.
    Once {
        request_id: RequestId,
        operation: kv::Operation,
    },
    /// Executes a command that is not retried.
    Apply(kv::Operation),
}

impl Goal {
    /// The goal of a command. A get changes nothing, so it needs no completion record.
    fn of_command(request_id: Option<RequestId>, operation: kv::Operation) -> Self {
        match request_id {
            _ if matches!(operation, kv::Operation::Get { .. }) => Self::Get,
            Some(request_id) => Self::Once {
                request_id,
                operation,
            },
            None => Self::Apply(operation),
        }
    }
}

impl Machine for Cap {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        durable.incarnation = durable.incarnation.saturating_add(1);
        if self.spreads() {
            for peer in self.peers() {
                out.set_timer(Timer::Spread(peer));
            }
        }
        Volatile::default()
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let (call_id, key, goal) = match call {
            Call::Put {
                call_id,
                key,
                value,
            } => (call_id, key, Goal::Put(Some(value))),
            Call::Delete { call_id, key } => (call_id, key, Goal::Put(None)),
            Call::Get { call_id, key } => (call_id, key, Goal::Get),
            Call::Command {
                call_id,
                request_id,
                operation,
            } => {
                let key = operation.key().clone();
                (call_id, key, Goal::of_command(Some(request_id), operation))
            }
            Call::Apply { call_id, operation } => {
                (call_id, operation.key().clone(), Goal::Apply(operation))
            }
        };
        if let Some(refusal) = self.refusal(&state.volatile, &key, &goal) {
            let effect = Effect::None;
            out.emit(Event::Refused {
                call_id,
                refusal,
                effect,
            });
            return;
        }
        let claims_left = self.claims_max().saturating_sub(1);
        self.pass_or_begin(state, Pending::new(call_id, key, goal, claims_left), out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        if !self.peers().contains(from) {
            return; // Not a member.
        }
        match message {
            Message::Query {
                operation,
                epoch,
                key,
            } => self.on_query(state, from, operation, epoch, &key, out),
            Message::Store {
                operation,
                key,
                version,
            } => self.on_store(state, from, operation, &key, &version, out),
            Message::Answer { operation, version } => {
                if operation.incarnation == state.durable.incarnation {
                    self.on_answer(state, from, operation.number, version, out);
                }
            }
            Message::Stored { operation } => {
                if operation.incarnation == state.durable.incarnation {
                    self.on_stored(state, from, operation.number, out);
                }
            }
            Message::Behind { operation, epoch } => {
                if operation.incarnation == state.durable.incarnation {
                    self.on_behind(state, operation.number, epoch, out);
                }
            }
            Message::Spread { versions } => self.on_spread(state, &versions),
            Message::Pass {
                operation,
                oldest,
                epoch,
                request_id,
                command,
            } => {
                let command = (request_id, command);
                self.on_pass(state, (from, operation), (oldest, epoch), command, out);
            }
            Message::Return {
                operation,
                tag,
                reply,
            } => {
                if operation.incarnation == state.durable.incarnation {
                    self.on_return(state, operation.number, tag, reply, out);
                }
            }
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Retry(number) if state.volatile.passed.contains_key(&number) => {
                self.retry_passed(state, number, out);
            }
            Timer::GiveUp(number) if state.volatile.passed.contains_key(&number) => {
                self.take_back(state, number, out);
            }
            Timer::Retry(number) => {
                if self.retry(state, number, out) {
                    out.set_timer(Timer::Retry(number));
                    self.send(state, number, out);
                }
            }
            Timer::GiveUp(number) => Self::give_up(state, number, out),
            Timer::Spread(peer) => Self::spread(state, peer, out),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let timeouts = &self.timeouts;
        match timer {
            Timer::Retry(_) => spread(timeouts.retry_ms, 100),
            Timer::Spread(_) => spread(timeouts.spread_ms, 300),
            Timer::GiveUp(_) => spread(timeouts.give_up_ms, 20),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        self.is_sound(state, state.durable.versions.values())
    }

    fn still_holds(&self, before: &State<Self>, after: &State<Self>) -> bool {
        let old = &before.durable;
        let new = &after.durable;
        let changed = new.versions.changed_since(&old.versions);
        let versions = changed.map(|(_, version)| version);
        old.epoch <= new.epoch && old.time <= new.time && self.is_sound(after, versions)
    }
}

impl Cap {
    /// Checks the invariant. Of the stored versions, only those in `looked_at` are examined.
    fn is_sound<'a>(
        &self,
        state: &State<Self>,
        mut looked_at: impl Iterator<Item = &'a Version>,
    ) -> bool {
        let Volatile {
            role,
            next,
            pending,
            passed,
            spread,
            taken: _,
            expired: _,
        } = &state.volatile;
        let epoch = state.durable.epoch;
        let led = match self.setting {
            Setting::Leader { .. } => *role == Role::Follower || epoch.leader == Some(self.me),
            Setting::Leaderless { .. } => *role == Role::Follower && epoch == Epoch::default(),
        };
        led && looked_at.all(|version| state.durable.has_observed(version.tag))
            && pending.len() + passed.len() <= PENDING_MAX
            && spread
                .keys()
                .all(|peer| self.spreads() && self.peers().contains(*peer))
            && pending
                .iter()
                .all(|(number, pending)| number < next && self.pending_holds(pending, epoch))
    }

    /// The other members.
    pub fn peers(&self) -> NodeSet {
        let mut peers = self.members;
        peers.remove(self.me);
        peers
    }

    /// True if anti-entropy runs.
    pub(crate) fn spreads(&self) -> bool {
        match self.setting {
            Setting::Leader { .. } => false,
            Setting::Leaderless { writes, .. } => writes == Level::Local,
        }
    }

    /// Number of epochs that a call may claim; 0 without leaders.
    fn claims_max(&self) -> u32 {
        match self.setting {
            Setting::Leader { claims_max, .. } => claims_max.max(1),
            Setting::Leaderless { .. } => 0,
        }
    }

    /// Number of clients with a completion record per key.
    pub(crate) fn clients_max(&self) -> u32 {
        match self.setting {
            Setting::Leader { clients_max, .. } => clients_max,
            Setting::Leaderless { .. } => 0,
        }
    }

    fn refusal(&self, volatile: &Volatile, key: &str, goal: &Goal) -> Option<Refusal> {
        let is_too_long = match goal {
            Goal::Put(value) => too_long(key, value.as_deref().unwrap_or_default()),
            Goal::Get => too_long(key, ""),
            Goal::Once { .. } | Goal::Apply(_) if self.clients_max() == 0 => {
                return Some(Refusal::CommandsUnsupported);
            }
            Goal::Once { operation, .. } | Goal::Apply(operation) => match operation {
                kv::Operation::Get { .. }
                | kv::Operation::Delete { .. }
                | kv::Operation::Increment { .. }
                | kv::Operation::Batch(_) => too_long(key, ""),
                kv::Operation::Put { value, .. } => too_long(key, value),
                kv::Operation::CompareAndSwap { expected, new, .. } => {
                    let expected = expected.as_deref().unwrap_or_default();
                    too_long(key, new) || too_long(key, expected)
                }
            },
        };
        if is_too_long {
            return Some(Refusal::TooLong);
        }
        (volatile.pending.len() + volatile.passed.len() >= PENDING_MAX).then_some(Refusal::Busy)
    }
}
