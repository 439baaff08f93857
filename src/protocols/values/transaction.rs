//! Transactions on a [keyspace](super::keyspace), and their results.

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::bytes::Bytes;

/// The longest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 2 << 20;
/// The largest [`size`] of a batch, and of the outcomes of one transaction, in bytes.
pub const BYTES_MAX: usize = 4 << 20;

/// Transactions that share a log entry. The reply has the verdicts of the first few, usually of
/// all. The others were not executed: send them again, as logged if there is no verdict at all.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Batch {
    /// The clock of the member that took the batch from its clients, in milliseconds since 1970.
    pub now: u64,
    /// True if the batch needs a log entry. Otherwise it can neither write nor let keys expire.
    pub is_logged: bool,
    /// The transactions, in the order of execution.
    pub transactions: Arc<[Transaction]>,
}

/// Steps that take effect at one instant. As in Redis, a step that fails does not undo the others.
pub type Transaction = Arc<[Step]>;

/// An action, with its key.
pub type Step = (Bytes, Action);

/// The outcome of each step of a transaction, or the reason why none took effect.
pub type Verdict = Result<Vec<Outcome>, Abort>;

/// An action on a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Action {
    /// Returns the value, or nil.
    Get,
    /// Returns the length of the value, or nil.
    Length,
    /// Writes a value. Returns whether the condition held.
    Set(Bytes, Condition, Expiry),
    /// Deletes the key. Returns whether it existed and the condition held.
    Delete(Condition),
    /// Changes the deadline. Returns as `Delete` does.
    Expire(Condition, Expiry),
    /// Adds to the value as a number, 0 if absent. Returns the sum.
    Increment(i64),
    /// Appends to the value. Returns the new length.
    Append(Bytes),
    /// Returns the milliseconds until the deadline: -1 if there is none, -2 if the key is absent.
    TimeToLive,
    /// Returns the deadline, or -1 or -2 likewise.
    Deadline,
    /// Returns the key's stamp, for a later [`Self::Unchanged`]. The key loses its stamp when it is
    /// written or expires, or when [`watches_max`](super::keyspace::Limits::watches_max) watches of
    /// other keys have followed its latest watch.
    Watch,
    /// Aborts the transaction unless the key has this stamp.
    Unchanged(i64),
    /// Looks at so many keys from this one on, and returns those that match a glob pattern.
    Scan(u64, Bytes),
    /// Returns the number of keys.
    Count,
    /// Deletes all keys. Returns nil.
    Flush,
    /// Asks for a log entry, which removes a slice of the expired keys as any other does. Returns
    /// the number of those that are left.
    Sweep,
    /// Sets the [quota](super::keyspace::Keyspace::quota), in bytes. Returns nil.
    SetQuota(u64),
}

/// A condition of a write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Condition {
    /// None.
    Always,
    /// The key has no value.
    Absent,
    /// The key has a value.
    Present,
    /// The key has this value.
    Equals(Bytes),
    /// The key has no deadline.
    Persistent,
    /// The key has a deadline.
    Expiring,
    /// The new deadline is later. None is the latest.
    Later,
    /// The new deadline is earlier.
    Earlier,
    /// The key has a deadline, and the new one is earlier.
    ExpiringAndEarlier,
}

/// A new deadline, in milliseconds. One that has been reached deletes the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Expiry {
    /// None.
    Never,
    /// The present one, if any.
    Keep,
    /// So long after [`Batch::now`].
    In(u64),
    /// So long after 1970.
    At(u64),
    /// So long after the present one, without which nothing is written.
    Extend(u64),
    /// As `In`, but nothing is written without a present one.
    Renew(u64),
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// No value.
    Nil,
    /// Yes or no.
    Flag(bool),
    /// A number.
    Number(i64),
    /// A value.
    Value(Bytes),
    /// Keys, and the next one to look at.
    Keys(Vec<Bytes>, Option<Bytes>),
    /// The value is no number, or the sum overflows. The step changed nothing.
    NotANumber,
    /// The value would exceed [`VALUE_BYTES_MAX`]. The step changed nothing.
    TooLong,
}

/// The reason why a transaction had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Abort {
    /// A watched key has lost its stamp.
    Changed,
    /// The outcomes exceed [`BYTES_MAX`], or the steps take too much work.
    TooLarge,
    /// The steps store a value, and would make the data grow beyond the quota.
    OverQuota,
}

impl Batch {
    /// A batch that is logged if it writes.
    pub fn new(now: u64, transactions: Arc<[Transaction]>) -> Self {
        let is_logged = transactions.iter().any(|steps| writes(steps));
        Self {
            now,
            is_logged,
            transactions,
        }
    }
}

/// True if the steps may change the keyspace.
pub fn writes(steps: &[Step]) -> bool {
    use Action::{Count, Deadline, Get, Length, Scan, TimeToLive, Unchanged};
    !steps.iter().all(|(_, action)| {
        matches!(
            action,
            Get | Length | TimeToLive | Deadline | Unchanged(_) | Scan(..) | Count
        )
    })
}

/// An upper bound of the encoded size of a transaction, in bytes.
pub fn size(steps: &[Step]) -> usize {
    postcard::serialize_with_flavor(steps, postcard::ser_flavors::Size::default())
        .map_or(usize::MAX, |bytes: usize| bytes + 16 * steps.len())
}

impl Outcome {
    /// An upper bound of the encoded size, in bytes.
    pub fn bytes(&self) -> usize {
        11 + match self {
            Self::Value(value) => value.len(),
            Self::Keys(keys, next) => keys.iter().chain(next).map(|key| key.len() + 4).sum(),
            Self::Nil | Self::Flag(_) | Self::Number(_) | Self::NotANumber | Self::TooLong => 0,
        }
    }
}
