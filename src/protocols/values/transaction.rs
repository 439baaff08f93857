//! Transactions on a [keyspace](super::keyspace), and their results.

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::bytes::Bytes;

/// The maximum length of a value, in bytes.
pub const VALUE_BYTES_MAX: usize = 2 << 20;
/// The maximum [`size`] of a batch, and the maximum size of the outcomes of one transaction, in
/// bytes.
pub const BYTES_MAX: usize = 4 << 20;

/// Transactions that share a log entry.
///
/// The reply has the verdicts of a prefix of the transactions, usually of all of them. The
/// remaining transactions were not executed, and should be sent again. If the reply has no verdict
/// at all, send them in a batch with `is_logged` set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Batch {
    /// The [stamp](super::wall_clock) of the member that collected the batch from its clients, in
    /// milliseconds since 1970.
    pub now: u64,
    /// False if other members have not [confirmed](super::wall_clock) `now`. The batch then makes
    /// no key expire, and each transaction that depends on time ends with [`Abort::NoTime`].
    pub is_time_trusted: bool,
    /// True if the batch goes through the log. A batch that does not can neither write nor expire
    /// keys.
    pub is_logged: bool,
    /// The transactions, in the order of execution.
    pub transactions: Arc<[Transaction]>,
}

/// Steps that take effect at one instant. As in Redis, a step that fails does not undo the others.
pub type Transaction = Arc<[Step]>;

/// One step of a transaction: a key, and the action on that key.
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
    Set {
        /// The key's new value. If it is longer than the keyspace allows, nothing is written and
        /// the outcome is [`Outcome::TooLong`].
        value: Bytes,
        /// The condition of the write. If it is false, the key keeps its value and its deadline.
        condition: Condition,
        /// The deadline that the key has after the write.
        expiry: Expiry,
    },
    /// Deletes the key. Returns whether it existed and the condition held.
    Delete(Condition),
    /// Changes the key's deadline. Returns whether the key existed and the condition held.
    Expire(Condition, Expiry),
    /// Adds to the value as a decimal number; an absent key counts as 0. Returns the sum.
    Increment(i64),
    /// Appends to the value. Returns the new length.
    Append(Bytes),
    /// Returns the milliseconds until the deadline: -1 if there is none, -2 if the key is absent.
    TimeToLive,
    /// Returns the deadline in milliseconds since 1970: -1 if there is none, -2 if the key is
    /// absent.
    Deadline,
    /// Returns the key's stamp, for a later [`Self::Unchanged`]. The key loses its stamp when it is
    /// written or expires, or when [`watches_max`](super::keyspace::Limits::watches_max) watches of
    /// other keys have followed its latest watch.
    Watch,
    /// Aborts the transaction unless the key has this stamp.
    Unchanged(i64),
    /// Examines at most the given number of keys, starting at the step's key, and returns those
    /// that match the glob pattern.
    Scan(u64, Bytes),
    /// Returns the number of keys.
    Count,
    /// Deletes all keys. Returns nil.
    Flush,
    /// Forces a log entry. Like every logged batch, that entry removes some of the expired keys.
    /// Returns the number of expired keys that are left.
    Sweep,
    /// Sets the [quota](super::keyspace::Keyspace::quota), in bytes. Returns nil.
    SetQuota(u64),
}

/// A condition of a write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Condition {
    /// The write is unconditional.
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
    /// The new deadline is later than the current one. Having no deadline counts as later than any
    /// deadline.
    Later,
    /// The new deadline is earlier than the current one.
    Earlier,
    /// The key has a deadline, and the new one is earlier.
    ExpiringAndEarlier,
}

/// The deadline that a write gives its key, in milliseconds. A deadline that has already been
/// reached deletes the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Expiry {
    /// The key has no deadline.
    Never,
    /// The key keeps its current deadline, if it has one.
    Keep,
    /// The key expires this long after [`Batch::now`].
    In(u64),
    /// The key expires at this time, counted from 1970.
    At(u64),
    /// The current deadline is postponed by this much. If the key has no deadline, nothing is
    /// written.
    Extend(u64),
    /// Like [`Expiry::In`], but nothing is written if the key has no deadline.
    Renew(u64),
}

/// The result of a step.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// No value.
    Nil,
    /// Whether a conditional write took effect.
    Flag(bool),
    /// An integer, such as a length, a sum or a time.
    Number(i64),
    /// The value of the key.
    Value(Bytes),
    /// The keys that a scan found, and the key at which to continue, or `None` if the scan is
    /// complete.
    Keys(Vec<Bytes>, Option<Bytes>),
    /// The value is not a number, or the sum overflows. The step changed nothing.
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
    /// The steps [depend on time](super::keyspace::Keyspace::depends_on_time), and the time of
    /// their batch is not trusted.
    NoTime,
}

impl Batch {
    /// Creates a batch with a trusted time. It goes through the log only if one of its transactions
    /// may write.
    pub fn new(now: u64, transactions: Arc<[Transaction]>) -> Self {
        let is_logged = transactions.iter().any(|steps| writes(steps));
        Self {
            now,
            is_time_trusted: true,
            is_logged,
            transactions,
        }
    }

    /// The time by which keys expire when this batch is executed, if there is one.
    pub fn trusted_time(&self) -> Option<u64> {
        self.is_time_trusted.then_some(self.now)
    }

    /// True if a step converts between a deadline and a time to live. With a time from the past,
    /// such a step would make a key expire sooner than its client is told.
    pub fn counts_from_now(&self) -> bool {
        let mut steps = self.transactions.iter().flat_map(|steps| steps.iter());
        steps.any(|(_, action)| {
            *action == Action::TimeToLive
                || matches!(action.expiry(), Some(Expiry::In(_) | Expiry::Renew(_)))
        })
    }
}

impl Action {
    /// The deadline that this action gives its key, if it is an action that names one.
    pub fn expiry(&self) -> Option<Expiry> {
        if let Self::Set { expiry, .. } | Self::Expire(_, expiry) = self {
            Some(*expiry)
        } else {
            None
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

/// Returns an upper bound on the encoded size of a transaction, in bytes.
pub fn size(steps: &[Step]) -> usize {
    postcard::serialize_with_flavor(steps, postcard::ser_flavors::Size::default())
        .map_or(usize::MAX, |bytes: usize| bytes + 16 * steps.len())
}

impl Outcome {
    /// Returns an upper bound on the encoded size of the outcome, in bytes.
    pub fn bytes(&self) -> usize {
        11 + match self {
            Self::Value(value) => value.len(),
            Self::Keys(keys, next) => keys.iter().chain(next).map(|key| key.len() + 4).sum(),
            Self::Nil | Self::Flag(_) | Self::Number(_) | Self::NotANumber | Self::TooLong => 0,
        }
    }
}
