//! The server's view of each protocol: its settings, and the translation of clients' commands and
//! answers.
//!
//! Each protocol has one small file that implements [`Served`] for its machine.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::ParseError;
use crate::configuration::{Cluster, ConfigurationError, LocalMember, ServedProtocol};
use crate::keys::KeyRing;
use crate::timeouts::{self, TimeoutError};
use quorate_machine::{CallId, NodeId, State};
use quorate_protocols::clients::batch::Batch;
use quorate_protocols::clients::cache::Cache;
use quorate_protocols::consensus::pbft::Pbft;
use quorate_protocols::consensus::raft::{MemberChange, server::Server};
use quorate_protocols::membership::Membership;
use quorate_protocols::storage::cap::Cap;
use quorate_protocols::storage::causal::Causal;
use quorate_protocols::storage::database::Stamp;
use quorate_protocols::storage::gossip::Gossip;
use quorate_protocols::storage::rebalance::Rebalance;
use quorate_protocols::storage::register::Register;
use quorate_protocols::storage::store::server::Server as StoreServer;
use quorate_protocols::timeouts::Timeout;
use quorate_protocols::values::clock::Vector;
use quorate_protocols::values::keyspace::{Keyspace, WATCHES_MAX};
use quorate_protocols::values::transaction::{self, Verdict};
use quorate_protocols::values::wall_clock::{Proposal, Witnesses};
use quorate_runtime::Identity;

mod cache;
pub mod calls;
mod cap;
mod causal;
pub(crate) mod database;
mod gossip;
mod log;
mod membership;
mod operated;
pub mod pbft;
mod raft;
mod register;
pub(crate) mod request_ids;
mod store;

pub use operated::{Entries, Operated, Rebuilder, RememberedRequest, Requests};

/// A machine that a cluster runs for clients outside the cluster.
pub trait Served: Operated {
    /// The protocol's name, as in `quorate serve --protocol`.
    const NAME: &'static str;
    /// The label of datagrams and journals. Raise its version whenever their encoding changes.
    const VERSION: &'static str;
    /// The revision of the message format. Raise it instead of the version if only the messages
    /// change. Journals stay readable; members of two revisions ignore each other.
    const REVISION: u32 = 0;
    /// The settings on which all members must agree, beside the protocol.
    type ClusterParameters: Serialize;
    /// The state that a client carries from command to command, also to other connections and
    /// members.
    type Session: Clone + Serialize + DeserializeOwned;

    /// The settings on which all members of this cluster must agree.
    fn cluster_parameters(cluster: &Cluster) -> Self::ClusterParameters;
    /// The machine that `node` runs in the cluster, without secrets and with default timeouts.
    fn machine(cluster: &Cluster, node: NodeId) -> Self;
    /// The machine with the secrets of this member, such as its signing key.
    ///
    /// # Errors
    ///
    /// If a secret is missing or wrong. Nothing was started.
    fn machine_with_keys(
        cluster: &Cluster,
        local: &LocalMember,
    ) -> Result<Self, ConfigurationError> {
        Ok(Self::machine(cluster, local.node))
    }
    /// The machine's timeouts, which the settings may change by name.
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        Vec::new()
    }
    /// The reason why the machine's timeouts do not fit each other, if they do not.
    fn timeouts_conflict(&self) -> Option<&'static str> {
        None
    }
    /// This machine with the timeouts that the cluster's settings give.
    ///
    /// # Errors
    ///
    /// If a name is unknown, a value is out of range, or the timeouts conflict.
    fn with_timeouts(mut self, cluster: &Cluster) -> Result<Self, ConfigurationError> {
        timeouts::apply(&cluster.timeouts, &mut self.timeouts())?;
        match self.timeouts_conflict() {
            Some(conflict) => Err(TimeoutError::Conflict(conflict).into()),
            None => Ok(self),
        }
    }
    /// The machine as this member runs it: with its secrets and the configured timeouts.
    ///
    /// # Errors
    ///
    /// If a secret or a timeout is not valid. Nothing was started.
    fn configured(cluster: &Cluster, local: &LocalMember) -> Result<Self, ConfigurationError> {
        Self::machine_with_keys(cluster, local)?.with_timeouts(cluster)
    }
    /// Returns the boot count in the durable state, if the protocol's members ignore requests with
    /// a lower boot count than they have seen before. On a new disk, the server sets the count to
    /// the current time in milliseconds, so that it exceeds the count of a lost disk.
    fn boots<'a>(&self, _: &'a mut Self::Durable) -> Option<&'a mut u64> {
        None
    }
    /// A new session, for a client with this unique number.
    fn session(unique: u64) -> Self::Session;
    /// Assigns a request id to the client's next command, so that the client can retry it here or
    /// at another member. Where request ids are per key, `key` selects the key; without one, the
    /// previous key is used.
    fn assign_request_id(&self, _: &mut Self::Session, _: &State<Self>, _key: Option<&str>) {}
    /// Formats the request id that is assigned to the next command, in a form that all protocols
    /// share: the client id, the serial number and, if the id is for one key, that key. The parts
    /// are in hexadecimal, and joined by `-`.
    fn next_request(_: &Self::Session) -> Option<String> {
        None
    }
    /// Sets the consistency of the client's later commands that do not name one.
    ///
    /// # Errors
    ///
    /// If there is no such level, or the protocol has only one. Nothing was changed.
    fn set_consistency(_: &mut Self::Session, _consistency: &str) -> Result<(), ParseError> {
        Err(ParseError::FixedConsistency {
            protocol: Self::NAME,
        })
    }

    /// Translates a command into a call with this `call_id`, for a node in this state.
    ///
    /// # Errors
    ///
    /// The answer, if no call is needed to give it: mostly because the protocol does not support
    /// the command.
    fn call(
        &self,
        call_id: CallId,
        session: &mut Self::Session,
        state: &State<Self>,
        command: Command,
    ) -> Result<Self::Call, Answer>;
    /// The call that an event answers, if it answers one.
    fn call_id(event: &Self::Event) -> Option<u64>;
    /// Translates an event into the client's answer, and updates the client's session.
    fn answer(event: Self::Event, session: &mut Self::Session, state: &State<Self>) -> Answer;
    /// If the event reports that the node executed a command, returns that command's position and
    /// description. This is for protocols whose members all execute commands in the same order.
    /// Positions only grow until the node restarts.
    fn executed(_: &Self::Event) -> Option<(u64, String)> {
        None
    }

    /// Returns true for a heartbeat: a short message that is worth repeating while the disk holds
    /// back new messages.
    fn is_heartbeat(_: &Self::Message) -> bool {
        false
    }

    /// True if the writes of each key are totally ordered, and quorum reads never return an older
    /// write than before.
    const ORDERED: bool = false;
    /// True if call ids must differ from those of other members and of earlier boots.
    const UNIQUE_CALL_IDS: bool = false;
    /// True if writes get their timestamps from the wall clock. The member then refuses writes for
    /// a while after its clock has jumped far ahead.
    const STAMPS_WRITES: bool = false;

    /// The members with which this one compares its clock, or `None` if the protocol puts no
    /// timestamps into a replicated log.
    fn clock_witnesses(&self, _: &State<Self>) -> Option<Witnesses> {
        None
    }

    /// The latest timestamp among the requests that the machine has accepted but not executed yet.
    /// If the clocks are set back to well before it, the server restarts the machine, which would
    /// otherwise keep waiting for that request.
    fn latest_awaited_time(_: &State<Self>) -> Option<u64> {
        None
    }

    /// The timestamp that a message would put into the log, for protocols in which the sender may
    /// be Byzantine. The server drops the message if the timestamp is too far in the future.
    fn proposal(&self, _: &State<Self>, _: &Self::Message) -> Option<Proposal> {
        None
    }

    /// For a protocol that is [`ORDERED`](Self::ORDERED), the position of the value that an event
    /// wrote or read in the order of the key's writes. Returns `None` if there is no value.
    fn version(_: &Self::Event, _key: &str) -> Option<Stamp> {
        None
    }

    /// The node's state as operators see it, in `INFO` and the metrics.
    fn status(state: &State<Self>) -> Vec<(&'static str, String)>;

    /// The node's view of who leads, if the protocol has leaders. The server logs each change. This
    /// is called after every batch, so it must take constant time.
    fn leadership(&self, _: &State<Self>) -> Option<Leadership> {
        None
    }

    /// A description of the membership, if it can change. This is called ten times a second, and
    /// each change of the text is logged.
    fn describe_members(_: &State<Self>) -> Option<String> {
        None
    }

    /// The items that the node keeps besides live data, for `INFO` and the metrics.
    fn stored(&self, _: &State<Self>) -> Vec<Stored> {
        Vec::new()
    }

    /// The machine's own counters, for operators.
    fn counters(&self) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    /// The labels that `node` puts on its datagrams and its journal.
    fn identity(cluster: &Cluster, node: NodeId) -> Identity {
        let parameters = Self::cluster_parameters(cluster);
        Identity {
            revision: Self::REVISION,
            ..Identity::new(cluster.id, Self::VERSION, &parameters, node)
        }
    }
}

/// A node's view of who leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The node's own role, such as `follower`.
    pub role: &'static str,
    /// The leader, which may be the node itself. `None` if the node knows of none.
    pub leader: Option<NodeId>,
    /// The number that grows with each election.
    pub term: u64,
    /// The protocol's word for that number, such as `term` or `view`.
    pub term_name: &'static str,
}

/// The number of items of one kind that a node keeps besides live data, such as its tombstones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The name of the items, as a plural in snake case. `INFO` and the metrics show it after
    /// `stored_`.
    pub name: &'static str,
    /// The number of items now.
    pub count: usize,
    /// The reason why the number does not grow without end.
    pub limit: Limit,
}

/// The reason why the number of some [`Stored`] items does not grow without end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The protocol frees them: none is left in an idle cluster whose members all run and reach
    /// each other.
    Freed,
    /// Some may stay in an idle cluster, but never more than this.
    AtMost(usize),
    /// Nothing frees them. Each key that was ever written may keep a bounded number of them.
    PerKey,
}

impl Stored {
    /// The number of items that the protocol has yet to free.
    pub fn uncollected(&self) -> usize {
        match self.limit {
            Limit::Freed => self.count,
            Limit::AtMost(bound) => self.count.saturating_sub(bound),
            Limit::PerKey => 0,
        }
    }

    /// Items that are [freed](Limit::Freed).
    pub fn freed(name: &'static str, count: usize) -> Self {
        let limit = Limit::Freed;
        Self { name, count, limit }
    }

    /// Items of which [at most](Limit::AtMost) `bound` stay.
    pub fn at_most(name: &'static str, count: usize, bound: usize) -> Self {
        let limit = Limit::AtMost(bound);
        Self { name, count, limit }
    }

    /// Items that stay [for each key](Limit::PerKey).
    pub fn per_key(name: &'static str, count: usize) -> Self {
        let limit = Limit::PerKey;
        Self { name, count, limit }
    }
}

/// Counts the keys for which a keyspace keeps a version stamp because of `WATCH`.
fn stored_watches(keyspace: &Keyspace) -> Stored {
    let bound = usize::try_from(WATCHES_MAX).unwrap_or(usize::MAX);
    Stored::at_most("watches", keyspace.watches(), bound)
}

/// A client's command, for any protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Reads a key.
    Get {
        /// The key whose value is returned.
        key: String,
    },
    /// Writes a key.
    Set {
        /// The key to create or overwrite.
        key: String,
        /// The value that replaces the previous one, if there was one.
        value: String,
    },
    /// Writes a key if it has the expected value. `None` expects that the key has no value.
    CompareAndSwap {
        /// The key whose current value is compared with `expected`.
        key: String,
        /// The expected value.
        expected: Option<String>,
        /// The new value.
        new: String,
    },
    /// Deletes a key.
    Delete {
        /// The key whose value is removed.
        key: String,
    },
    /// Adds to the integer that a key holds.
    Add {
        /// The key that holds the integer. A key without a value counts as 0.
        key: String,
        /// The amount to add.
        by: i64,
    },
    /// Changes the membership; for operators.
    Members(MemberChange),
    /// Transfers leadership to a member; for operators.
    TransferLeadership(NodeId),
    /// Appends an item to a log.
    Append {
        /// The log's name.
        key: String,
        /// The item to add at the end of the log.
        value: String,
    },
    /// Reads items of a log.
    Page {
        /// The log's name.
        key: String,
        /// The position of the first item, from 0.
        first: u64,
        /// The maximum number of items.
        count: u32,
    },
    /// A call of a registered protocol, as text: see [`calls::parse`].
    Call(String),
    /// Transactions on a keyspace.
    Batch(transaction::Batch),
}

impl Command {
    /// True if the command changes nothing.
    pub fn is_read(&self) -> bool {
        match self {
            Self::Get { .. } | Self::Page { .. } => true,
            Self::Batch(batch) => !batch.is_logged,
            Self::Set { .. }
            | Self::CompareAndSwap { .. }
            | Self::Delete { .. }
            | Self::Add { .. }
            | Self::Append { .. }
            | Self::Members(_)
            | Self::Call(_)
            | Self::TransferLeadership(_) => false,
        }
    }

    /// The command's name in messages.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Get { .. } => "get",
            Self::Set { .. } => "set",
            Self::CompareAndSwap { .. } => "compare-and-swap",
            Self::Delete { .. } => "delete",
            Self::Add { .. } => "increment",
            Self::Members(_) => "change of members",
            Self::TransferLeadership(_) => "transfer of leadership",
            Self::Append { .. } | Self::Page { .. } => "log",
            Self::Call(_) => "CALL",
            Self::Batch(_) => "transaction",
        }
    }
}

/// The answer to a client's command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The command took effect.
    Done,
    /// The write is stored, but some caches may still return the previous value.
    Stored,
    /// The key's value, if it has one.
    Value(Option<String>),
    /// The key's value, if it has one, and its maximum age.
    Aged {
        /// `None` if the key had no value.
        value: Option<String>,
        /// The value was current less than this many milliseconds ago; 0 if it was current when the
        /// read began.
        age_ms: u64,
    },
    /// The key's values: several, if concurrent writes conflict.
    Siblings(Vec<String>),
    /// The key's new integer value, or the new length of a log.
    Number(i64),
    /// True if a compare-and-swap found the expected value and replaced it.
    Swapped(bool),
    /// This node did not execute the command. The given member may be able to.
    NotLeader(Option<NodeId>),
    /// The node did not execute the command, because it is overloaded or doubts its clock.
    Busy,
    /// The command was not executed, for this reason.
    Refused(String),
    /// No quorum answered in time. The command has no visible effect.
    Unanswered,
    /// The outcome is unknown: the command may have taken effect, may take effect later, or never.
    Unknown,
    /// The command did not take effect now. An earlier attempt with the same request id may have:
    /// the store no longer remembers that id.
    Forgotten,
    /// Items of a log.
    Items(Vec<String>),
    /// The result of each transaction of a batch that was executed.
    Batch(std::sync::Arc<[Verdict]>),
}

/// A generic operation on the machine of a protocol that is chosen at run time.
pub trait ServedVisitor {
    /// The operation's result.
    type Output;

    /// Runs the operation with machine `M`.
    fn visit<M: Served>(self) -> Self::Output;
}

/// Returns the output of `visitor` for a protocol's machine, which is typically a function pointer.
/// For a built-in protocol, the visitor is run. For a registered protocol, the output must have
/// been [attached](ServedProtocol::attach) when the protocol was registered.
#[doc(hidden)] // For the simulator.
pub fn functions<V: ServedVisitor<Output: Copy + 'static>>(
    protocol: ServedProtocol,
    visitor: V,
) -> V::Output {
    #[cfg(feature = "built-in")]
    if ServedProtocol::ALL.contains(&protocol) {
        return visit(protocol, visitor);
    }
    *protocol
        .attachment()
        .expect("the protocol was registered for this")
}

/// Runs an operation with the machine of a built-in protocol.
pub fn visit<V: ServedVisitor>(protocol: ServedProtocol, visitor: V) -> V::Output {
    match protocol {
        ServedProtocol::Register => visitor.visit::<Register>(),
        ServedProtocol::Raft => visitor.visit::<Server>(),
        ServedProtocol::Pbft => visitor.visit::<Pbft<KeyRing>>(),
        ServedProtocol::Store => visitor.visit::<StoreServer>(),
        ServedProtocol::CapCp | ServedProtocol::CapAp => visitor.visit::<Cap>(),
        ServedProtocol::Gossip => visitor.visit::<Gossip>(),
        ServedProtocol::Causal => visitor.visit::<Causal>(),
        ServedProtocol::Membership => visitor.visit::<Membership>(),
        ServedProtocol::Database => visitor.visit::<Rebalance>(),
        ServedProtocol::Cache => visitor.visit::<Cache>(),
        ServedProtocol::Log => visitor.visit::<Batch>(),
        ServedProtocol::Registered(_) => panic!("{} is not built in", protocol.name()),
    }
}

/// A version vector as text for operators.
fn format_vector(vector: &Vector) -> String {
    let counts = vector
        .iter()
        .map(|(node, count)| std::format!("{node} {count}"));
    let counts: Vec<String> = counts.collect();
    if counts.is_empty() {
        return "nothing".into();
    }
    counts.join("; ")
}

/// The answer to a command that the protocol does not support.
fn unsupported<M: Served>(command: &Command, why: &str) -> Answer {
    let name = M::NAME;
    let what = command.name();
    let why = match what {
        "log" => "use log",
        "CALL" => "that is for protocols of your own",
        _ => why,
    };
    Answer::Refused(std::format!("{name} has no {what}: {why}"))
}
