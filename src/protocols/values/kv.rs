//! The key-value state machine of the replicated stores: its operations, their replies, and the
//! request ids by which a retried command takes effect once.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::values::ring::murmur3;
use crate::values::transaction::{self, Action, Batch, Condition, Expiry, Outcome, Verdict};
use quorate_machine::Map;

mod records;

pub use records::{Record, Records, Seen};

/// Limit on the clients whose last command a store remembers; they take some ten megabytes.
pub const CLIENTS_MAX: u32 = 65_536;

/// Identifies one command of one client. A retry carries the same request id, through whichever
/// member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// The client.
    pub client: u64,
    /// Sequence number of the command. A client has one command under way at a time.
    pub serial: u64,
    /// Logical time of the store when the client chose this id, as some replica reported it.
    /// [`Records`] compares it with what has expired, to tell a new command from a forgotten one.
    pub since: u64,
}

/// Hash of an operation. Two different operations collide with probability 2^-64; a client that
/// provokes a collision harms only itself, as its request ids are its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(pub u64);

/// A command on one key, or a batch. Deterministic: equal stores become equal stores.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Operation {
    /// Reads the value.
    Get {
        /// The key.
        key: String,
    },
    /// Writes the value.
    Put {
        /// The key.
        key: String,
        /// The value.
        value: String,
    },
    /// Deletes the key.
    Delete {
        /// The key.
        key: String,
    },
    /// Writes `new` if the current value is `expected`.
    CompareAndSwap {
        /// The key.
        key: String,
        /// Required value; `None` requires an absent key.
        expected: Option<String>,
        /// The new value.
        new: String,
    },
    /// Adds to the value as a number; an absent key counts as 0.
    Increment {
        /// The key.
        key: String,
        /// Summand.
        by: i64,
    },
    /// Transactions, which only a [keyspace](super::keyspace) executes. To other stores they are a
    /// mismatch.
    Batch(Batch),
}

/// Result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reply {
    /// Success.
    Done,
    /// Value of the key, `None` if absent. For an increment, the new value.
    Value(Option<String>),
    /// The current value is not the expected one. Nothing changed.
    Mismatched,
    /// The value is not a number, or the sum overflows an `i64`. Nothing changed.
    NotANumber,
    /// Another command was executed under this request id. This one was not, and never will be.
    Conflict,
    /// Unknown outcome: the client has sent a later command since, or its record has expired. The
    /// command may have been executed; it will not be executed from now on.
    Forgotten,
    /// The verdicts of a batch.
    Batch(Arc<[Verdict]>),
    /// The write would take a [keyspace](super::keyspace) beyond its quota. Nothing changed.
    OverQuota,
}

impl quorate_machine::Data for Operation {}
impl quorate_machine::Data for Reply {}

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
        matches!(
            self,
            Self::Get { .. }
                | Self::Batch(Batch {
                    is_logged: false,
                    ..
                })
        )
    }

    /// The write on one key that a batch amounts to, if any. Either counts as a retry of the other,
    /// so that request ids outlast a move to another protocol.
    pub fn single(&self) -> Option<Self> {
        let Self::Batch(batch) = self else {
            return None;
        };
        let [steps] = &*batch.transactions else {
            return None;
        };
        let [(key, action)] = &**steps else {
            return None;
        };
        let key = key.text()?.into();
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "no other action has an operation"
        )]
        let (expected, new) = match action {
            Action::Increment(by) => return Some(Self::Increment { key, by: *by }),
            Action::Delete(Condition::Always) => return Some(Self::Delete { key }),
            Action::Set(new, Condition::Always, Expiry::Never) => {
                return new
                    .text()
                    .map(String::from)
                    .map(|value| Self::Put { key, value });
            }
            Action::Set(new, Condition::Absent, Expiry::Never) => (None, new),
            Action::Set(new, Condition::Equals(old), Expiry::Never) => {
                (Some(old.text()?.into()), new)
            }
            _ => return None,
        };
        let new = new.text()?.into();
        Some(Self::CompareAndSwap { key, expected, new })
    }

    /// Key that the operation reads or writes; empty for a batch.
    pub fn key(&self) -> &String {
        match self {
            Self::Batch(_) => const { &String::new() },
            Self::Get { key }
            | Self::Put { key, .. }
            | Self::Delete { key }
            | Self::CompareAndSwap { key, .. }
            | Self::Increment { key, .. } => key,
        }
    }

    /// Maps the current value to the next one, and to the reply.
    pub fn apply(&self, value: Option<&String>) -> (Option<String>, Reply) {
        match self {
            Self::Get { .. } => (value.cloned(), Reply::Value(value.cloned())),
            Self::Put { value, .. } => (Some(value.clone()), Reply::Done),
            Self::Batch(_) => (value.cloned(), Reply::Mismatched),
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
        }
    }

    /// Hashes kind, key and values, but not the time of a batch: a retry has a later one.
    pub fn digest(&self) -> Digest {
        let (kind, parts) = match self {
            Self::Batch(batch) => {
                let encoded =
                    || postcard::to_allocvec(&(5_u8, &batch.transactions)).unwrap_or_default();
                return self
                    .single()
                    .map_or_else(|| Digest(murmur3(&encoded()).0), |it| it.digest());
            }
            Self::Get { key } => (0, [Some(key.as_str()), None, None]),
            Self::Put { key, value } => (1, [Some(key.as_str()), Some(value), None]),
            Self::Delete { key } => (2, [Some(key.as_str()), None, None]),
            Self::CompareAndSwap { key, expected, new } => {
                (3, [Some(key.as_str()), Some(new), expected.as_deref()])
            }
            Self::Increment { key, .. } => (4, [Some(key.as_str()), None, None]),
        };
        let by = match self {
            Self::Increment { by, .. } => *by,
            Self::Get { .. }
            | Self::Put { .. }
            | Self::Delete { .. }
            | Self::Batch(_)
            | Self::CompareAndSwap { .. } => 0,
        };
        let mut bytes = Vec::with_capacity(self.bytes() + 40);
        bytes.push(kind);
        bytes.extend(by.to_le_bytes());
        for part in parts {
            // Each part is prefixed by its length, so that the encoding is injective.
            let length = part.map_or(u64::MAX, |part| part.len() as u64);
            bytes.extend(length.to_le_bytes());
            bytes.extend(part.unwrap_or_default().as_bytes());
        }
        Digest(murmur3(&bytes).0)
    }

    /// Length of key and values, in bytes.
    pub fn bytes(&self) -> usize {
        let values = match self {
            Self::Batch(batch) => batch
                .transactions
                .iter()
                .map(|it| transaction::size(it))
                .sum(),
            Self::Get { .. } | Self::Delete { .. } | Self::Increment { .. } => 0,
            Self::Put { value, .. } => value.len(),
            Self::CompareAndSwap { expected, new, .. } => {
                new.len() + expected.as_ref().map_or(0, String::len)
            }
        };
        self.key().len() + values
    }

    /// Executes the operation on a map of values.
    pub fn execute(&self, values: &mut Map<String, String>) -> Reply {
        let key = self.key();
        let (value, reply) = self.apply(values.get(key));
        match value {
            Some(value) => {
                values.insert(key.clone(), value);
            }
            None => {
                values.remove(key);
            }
        }
        reply
    }
}

impl Reply {
    /// Length of the returned value, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Batch(verdicts) => {
                let outcomes = verdicts.iter().flatten().flatten();
                4 * verdicts.len() + outcomes.map(Outcome::bytes).sum::<usize>()
            }
            Self::Value(value) => value.as_ref().map_or(0, String::len),
            Self::Done
            | Self::Mismatched
            | Self::NotANumber
            | Self::Conflict
            | Self::Forgotten
            | Self::OverQuota => 0,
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
