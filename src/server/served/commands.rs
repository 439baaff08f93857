//! The commands of clients and their answers, in one form for all protocols.

use quorate_machine::NodeId;
pub use quorate_protocols::consensus::raft::MemberChange;
use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::kv::Presence;
use quorate_protocols::values::transaction::{self, Verdict};
use serde::{Deserialize, Serialize};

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
    /// A call of a machine without Redis commands, as text: see [`own::parse`](super::own::parse).
    Call(String),
    /// Transactions on a keyspace.
    Batch(transaction::Batch),
    /// Returns a key's value, and replaces it.
    Exchange {
        /// The key whose previous value is returned.
        key: String,
        /// The new value.
        new: String,
        /// The state in which the key is written. In any other it keeps its value.
        presence: Presence,
    },
    /// An instruction for [a state of your own](super::state) from this process, in its encoding.
    Encoded(Bytes),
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
            | Self::Exchange { .. }
            | Self::Append { .. }
            | Self::Members(_)
            | Self::Call(_)
            | Self::Encoded(_)
            | Self::TransferLeadership(_) => false,
        }
    }

    /// The key that the command names, if it names exactly one.
    pub fn key_mut(&mut self) -> Option<&mut String> {
        match self {
            Self::Get { key }
            | Self::Set { key, .. }
            | Self::CompareAndSwap { key, .. }
            | Self::Delete { key }
            | Self::Add { key, .. }
            | Self::Exchange { key, .. }
            | Self::Append { key, .. }
            | Self::Page { key, .. } => Some(key),
            Self::Members(_)
            | Self::TransferLeadership(_)
            | Self::Call(_)
            | Self::Encoded(_)
            | Self::Batch(_) => None,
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
            Self::Exchange { .. } => "exchange",
            Self::Members(_) => "change of members",
            Self::TransferLeadership(_) => "transfer of leadership",
            Self::Append { .. } | Self::Page { .. } => "log",
            Self::Call(_) | Self::Encoded(_) => "CALL",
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
    /// True if a compare-and-swap found the expected value and replaced it. A delete that has found
    /// no value is answered by false too.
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
    /// The command was not executed, for this reason. Like [`Answer::Busy`], the reason may pass.
    Declined(String),
    /// The store no longer remembers the request id, and even this attempt may have taken effect.
    /// No later attempt will.
    UnknownForGood,
    /// The reply of a state of your own, in its encoding.
    Encoded(Bytes),
    /// A machine without glue has ended the call with an unknown outcome. The text is what it said.
    GivenUp(String),
    /// The command of a user's machine has taken effect, but its reply cannot be encoded.
    ReplyLost,
    /// A machine without glue has refused the call and named no reason, as a follower does. Another
    /// member may accept it.
    RefusedHere,
}

impl Answer {
    /// This answer in the form that `command` calls for. The replies of a key-value store do not
    /// tell a swap from a write, or a sum from a value.
    #[must_use]
    pub fn to(self, command: &Command) -> Self {
        match (self, command) {
            (Self::Done, Command::CompareAndSwap { .. }) => Self::Swapped(true),
            (Self::Value(sum), Command::Add { .. }) => {
                let sum = sum.and_then(|sum| sum.parse().ok());
                sum.map_or(Self::Unknown, Self::Number)
            }
            (answer, _) => answer,
        }
    }
}
