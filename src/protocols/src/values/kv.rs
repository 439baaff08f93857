//! The key-value state machine of the replicated stores: its operations, their replies, and the
//! request ids by which a retried command takes effect once.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::values::ring::murmur3;
use quorate_machine::Map;

mod batch;
mod calls;
mod records;

pub use batch::{BATCH_REPLY_BYTES_MAX, GROUP_REPLY_BYTES};
pub use calls::FromOperation;
pub use records::{Record, Records, Seen};

/// The maximum number of clients whose last command a deployed store remembers. That many records
/// take about ten megabytes.
pub const CLIENTS_MAX: u32 = 65_536;

/// Identifies one command of one client. A retry carries the same request id, whichever member it
/// is sent to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// The id of the client that issued the command.
    pub client: u64,
    /// The sequence number of the command among those of its client. A client has only one command
    /// in progress at a time.
    pub serial: u64,
    /// The logical time of the store when the client chose this id, as reported by any replica.
    /// [`Records`] compares it with the time up to which records have expired, to distinguish a new
    /// command from a forgotten one. With Raft, it is the index of a recent `Event::Committed`.
    pub since: u64,
}

/// The hash of an operation. Two different operations collide with probability 2^-64. A client that
/// provokes a collision harms only itself, because digests are compared only within one request id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(pub u64);

/// A command on one key, or a batch of them. Execution is deterministic: the same operation turns
/// equal stores into equal stores.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Operation {
    /// Reads the value.
    Get { key: String },
    /// Writes the value.
    Put { key: String, value: String },
    /// Deletes the key. The reply is [`Reply::Mismatched`] if it had no value.
    Delete { key: String },
    /// Writes `new` if the current value is `expected`.
    CompareAndSwap {
        key: String,
        /// The value that the key must have; `None` requires an absent key.
        expected: Option<String>,
        new: String,
    },
    /// Adds to the value as a number; an absent key counts as 0.
    Increment {
        /// The key whose value is a decimal number.
        key: String,
        /// The amount to add, which may be negative.
        by: i64,
    },
    /// Returns the value, and replaces it by `new` if the key's presence is as required.
    Exchange {
        key: String,
        new: String,
        presence: Presence,
    },
    /// Executes these operations in order, as far as their replies fit [`BATCH_REPLY_BYTES_MAX`].
    /// This is no transaction: the client sends the rest again, and other commands may come
    /// between. Only a store with one log for all keys takes a batch.
    Batch(Arc<[Operation]>),
    /// A larger batch, which always executes its first operation, and ends once its replies exceed
    /// [`GROUP_REPLY_BYTES`]. Its reply is a [`Reply::Batch`].
    Group(Arc<[Operation]>),
}

/// The state of a key in which an [`Operation::Exchange`] writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Presence {
    /// The key may have a value or none.
    Any,
    /// The key has no value.
    Absent,
    /// The key has a value.
    Present,
}

impl Presence {
    /// True if a key with this value is in the required state.
    pub fn allows<T>(self, value: Option<T>) -> bool {
        match self {
            Self::Any => true,
            Self::Absent => value.is_none(),
            Self::Present => value.is_some(),
        }
    }
}

/// Result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reply {
    /// The write took effect.
    Done,
    /// Value of the key, `None` if absent. For an increment it is the new value, and for an
    /// exchange the previous one.
    Value(Option<String>),
    /// The current value is not the expected one, or there is none to delete. Nothing changed.
    Mismatched,
    /// The value is not a number, or the sum overflows an `i64`. Nothing changed.
    NotANumber,
    /// Another command was executed under this request id. This one was not, and never will be.
    Conflict,
    /// Unknown outcome: the client has sent a later command since, or its record has expired. The
    /// command may have been executed. This attempt is not executed.
    Forgotten,
    /// The replies to the first operations of a batch. The other operations were not executed.
    Batch(Arc<[Reply]>),
}

impl quorate_machine::Data for Operation {}
impl quorate_machine::Data for Reply {}

impl Digest {
    /// Hashes the encoding of a value, which is the same on all platforms.
    pub fn of(value: &impl Serialize) -> Self {
        Self(murmur3(&postcard::to_vec(value).unwrap_or_default()).0)
    }
}

impl RequestId {
    /// The id of a client's `serial`-th command on a store that has executed nothing yet.
    pub const fn new(client: u64, serial: u64) -> Self {
        Self {
            client,
            serial,
            since: 0,
        }
    }
}

impl Operation {
    /// True if the operation changes nothing.
    pub fn is_read(&self) -> bool {
        matches!(self, Self::Get { .. })
    }

    /// Key that the operation reads or writes. That of a batch is empty.
    pub fn key(&self) -> &String {
        match self {
            Self::Get { key }
            | Self::Put { key, .. }
            | Self::Delete { key }
            | Self::CompareAndSwap { key, .. }
            | Self::Increment { key, .. }
            | Self::Exchange { key, .. } => key,
            Self::Batch(_) | Self::Group(_) => const { &String::new() },
        }
    }

    /// The values that the operation writes, or compares with the key's value. A batch has none.
    pub fn values(&self) -> impl Iterator<Item = &String> {
        let values = match self {
            Self::Get { .. }
            | Self::Delete { .. }
            | Self::Increment { .. }
            | Self::Batch(_)
            | Self::Group(_) => [None, None],
            Self::Put { value, .. } | Self::Exchange { new: value, .. } => [Some(value), None],
            Self::CompareAndSwap { expected, new, .. } => [Some(new), expected.as_ref()],
        };
        values.into_iter().flatten()
    }

    /// Applies the operation to a key's current value. Returns the key's new value and the reply.
    /// A batch needs [the whole store](Operation::execute), so none of its operations is applied.
    pub fn apply(&self, value: Option<&String>) -> (Option<String>, Reply) {
        match self {
            Self::Get { .. } => (value.cloned(), Reply::Value(value.cloned())),
            Self::Put { value, .. } => (Some(value.clone()), Reply::Done),
            Self::Delete { .. } if value.is_none() => (None, Reply::Mismatched),
            Self::Delete { .. } => (None, Reply::Done),
            Self::CompareAndSwap { expected, new, .. } => {
                if value == expected.as_ref() {
                    (Some(new.clone()), Reply::Done)
                } else {
                    (value.cloned(), Reply::Mismatched)
                }
            }
            Self::Increment { by, .. } => {
                let number = value.map_or(Some(0_i64), |value| value.parse().ok());
                match number.and_then(|number| number.checked_add(*by)) {
                    Some(sum) => (Some(sum.to_string()), Reply::Value(Some(sum.to_string()))),
                    None => (value.cloned(), Reply::NotANumber),
                }
            }
            Self::Exchange { new, presence, .. } => {
                let next = presence.allows(value).then_some(new).or(value);
                (next.cloned(), Reply::Value(value.cloned()))
            }
            Self::Batch(_) | Self::Group(_) => (value.cloned(), Reply::Batch([].into())),
        }
    }

    /// Hashes the kind of operation, its key and its values.
    pub fn digest(&self) -> Digest {
        let (kind, parts) = match self {
            Self::Get { key } => (0, [Some(key.as_str()), None, None]),
            Self::Put { key, value } => (1, [Some(key.as_str()), Some(value), None]),
            Self::Delete { key } => (2, [Some(key.as_str()), None, None]),
            Self::CompareAndSwap { key, expected, new } => {
                (3, [Some(key.as_str()), Some(new), expected.as_deref()])
            }
            Self::Increment { key, .. } => (4, [Some(key.as_str()), None, None]),
            Self::Exchange { key, new, .. } => (6, [Some(key.as_str()), Some(new), None]),
            Self::Batch(_) | Self::Group(_) => return Digest::of(self),
        };
        let number = match self {
            Self::Increment { by, .. } => *by,
            Self::Exchange { presence, .. } => *presence as i64,
            Self::Get { .. }
            | Self::Put { .. }
            | Self::Delete { .. }
            | Self::CompareAndSwap { .. }
            | Self::Batch(_)
            | Self::Group(_) => 0,
        };
        let mut bytes = Vec::with_capacity(self.bytes() + 40);
        bytes.push(kind);
        bytes.extend(number.to_le_bytes());
        for part in parts {
            // Each part is prefixed by its length, so that the encoding is injective.
            let length = part.map_or(u64::MAX, |part| part.len() as u64);
            bytes.extend(length.to_le_bytes());
            bytes.extend(part.unwrap_or_default().as_bytes());
        }
        Digest(murmur3(&bytes).0)
    }

    /// Length of key and values, in bytes. For a batch, it includes the encoding around them.
    pub fn bytes(&self) -> usize {
        if let Self::Batch(operations) | Self::Group(operations) = self {
            return Self::batch_bytes(operations);
        }
        self.key().len() + self.values().map(String::len).sum::<usize>()
    }

    /// Executes the operation on a map of values.
    pub fn execute(&self, values: &mut Map<String, String>) -> Reply {
        if let Self::Batch(operations) = self {
            return batch::execute(operations, values);
        }
        if let Self::Group(operations) = self {
            return batch::execute_group(operations, values);
        }
        let key = self.key();
        let old = if let Self::Put { .. } = self {
            // A put does not depend on the old value, which saves a search.
            None
        } else {
            values.get(key)
        };
        if self.is_read() {
            return Reply::Value(old.cloned());
        }
        let (value, reply) = self.apply(old);
        match value {
            Some(value) => values.set(key.clone(), value),
            None => _ = values.remove(key),
        }
        reply
    }
}

impl Reply {
    /// Length of the returned value, in bytes. For a batch, it includes the encoding around each.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Value(value) => value.as_ref().map_or(0, String::len),
            Self::Batch(replies) => {
                let bytes = |reply: &Self| batch::REPLY_BYTES + reply.bytes();
                replies.iter().map(bytes).sum()
            }
            Self::Done | Self::Mismatched | Self::NotANumber | Self::Conflict | Self::Forgotten => {
                0
            }
        }
    }
}

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}#{}", self.client, self.serial)?;
        if self.since > 0 {
            write!(f, " since {}", self.since)?;
        }
        Ok(())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
