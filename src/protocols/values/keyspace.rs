//! # The keyspace
//!
//! The state machine that deployed Raft and PBFT replicate: a map of byte strings, with
//! transactions, watches and expiry in the style of Redis.
//!
//! The keyspace reads no clock. Each [batch](super::transaction::Batch) of transactions in the log
//! carries a time, and a key has expired once a logged batch is later than the key's *deadline*. So
//! all replicas agree on which keys exist, and a slow clock cannot bring a key back. The
//! [quota](Keyspace::quota) is set through the log too, so all replicas refuse the same writes.
//!
//! - **Source.** The Redis documentation: *Transactions*, and the commands on strings and keys.
//! - **Guarantees.** Each replica behaves as a plain ordered map with the semantics of Redis,
//!   within the keyspace's [`Limits`]. Each transaction takes effect atomically and at most once,
//!   and only if no key that it watches was written since. A key expires at most ε early or late,
//!   and stays expired whatever the clocks show.
//! - **Assumes.** The clocks of all members whose times are trusted differ by at most ε, and no
//!   clock jumps by more than ε. The server enforces such a bound by [comparing
//!   clocks](super::wall_clock).
//! - **Leaves out.** Data types other than strings. Eviction. A constant bound on the work of one
//!   step: counting newly expired keys walks over their index, and a flush frees all keys at once.
//!   Both take time in proportion to the number of keys, though far less than removing the keys one
//!   by one.
//!
//! The book's page `models/book/protocols/keyspace.md` has the promises and the limits of the
//! check, and says what frees each thing that a node stores.
//!
//! # An example
//!
//! Five batches go through the log, each with one transaction on the same key, which serves as a
//! lock. A *watch* gives a key a number, its *stamp*, which the key loses when it is written or
//! expires.
//!
//! ```text
//! time  value  deadline  stamp
//! 1000  A      1500      -      `Set` A if the key is `Absent`, to expire `In` 500 ms.
//! 1200  A      1500      1      `Watch` returns the stamp 1.
//! 1400  A      1500      1      `Set` B if the key is `Absent`. It is not, so nothing is written.
//! 1600  -      -         -      The batch first expires the key. Then its `Get` returns `Nil`.
//! 1450  -      -         -      `Unchanged(1)`, and then `Set` C. This aborts with `Changed`.
//! ```
//!
//! The last batch comes from a member with a slow clock. Its time is before the deadline, but the
//! log has already passed that, so the key stays expired and the watcher learns that it has
//! changed.
//!
//! Two things can differ from this example:
//!
//! - If many keys expire together, all become invisible at once, but each batch frees only
//!   [`Limits::expired_max`] of them. The others form the [`Backlog`].
//! - A member whose clock the others do not [confirm](super::wall_clock) marks the time of its
//!   batches as not trusted. Such a batch makes no key expire. Those of its transactions that
//!   [depend on time](Keyspace::depends_on_time) are refused, and all others are executed.
//!
//! # The files
//!
//! The whole state is stored as *rows*, which are pairs of byte strings: one row for each key, and
//! further rows for deadlines, stamps and other bookkeeping. This file has the limits, and the
//! queries on the rows.
//!
//! | file | subject |
//! |---|---|
//! | `../transaction.rs` | the inputs and results: each [`Step`] is a key and an [`Action`] |
//! | `execution.rs` | executing a batch: expiry, each action, and rolling back an aborted transaction |
//! | `rows.rs` | the rows, and how short ones are packed to save memory |
//! | `replies.rs` | counting the long replies that sessions remember towards the quota |
//! | `glob.rs` | the patterns of `SCAN` and `KEYS` |

use core::fmt;
use core::ops::Range;

use quorate_machine::FastMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::bytes::Bytes;
use super::kv::{Operation, Reply};
use super::transaction::{Action, BYTES_MAX, Condition, Expiry, Step, VALUE_BYTES_MAX};
use execution::Execution;
use rows::{ESCAPE, ROW_BYTES, Rows, Table, Value, split_number};

mod execution;
mod glob;
mod replies;
mod rows;

pub use replies::SHORT_REPLY_BYTES_MAX;
pub use rows::Packing;

/// The deployed [`Limits::expired_max`].
pub const EXPIRED_MAX: usize = 1024;
/// The deployed [`Limits::watches_max`].
pub const WATCHES_MAX: u64 = 65_536;
/// The quota that applies until a log entry sets another, in bytes. etcd has the same default.
pub const QUOTA_BYTES_DEFAULT: u64 = 2 << 30;

/// The bounds on the work and the memory of a keyspace. Replicas with different limits diverge, so
/// every deployment has [`Limits::DEPLOYED`]. The models scale them down.
///
/// The *cost* of a transaction measures its work. The cost is the sum of 2, the
/// [size](super::transaction::Outcome::bytes) of each outcome, 1 for every 64 bytes of the result
/// of an append, and the work of matching patterns. A scan also costs 1 for each expired key that
/// it skips, and a flush costs 16 for each watched key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Limits {
    /// The maximum number of expired keys that one batch removes, not counting expired keys that
    /// its own steps name.
    pub expired_max: usize,
    /// A key loses its stamp, as if it had been written, once this many watches have followed its
    /// latest watch. Consecutive watches of one key count once. It must not be 0.
    pub watches_max: u64,
    /// The maximum [size of all stamps](Usage::watch_bytes). Above this size, the keys with the
    /// oldest watches lose their stamps.
    pub watch_bytes_max: u64,
    /// The hard limit on the [size of the data](Usage::data_bytes), whatever the quota. Beyond it,
    /// even setting a deadline is refused. The limit exists because a snapshot, with its replies,
    /// must fit in one journal record of at most 4 GiB.
    pub ceiling_bytes: u64,
    /// The maximum length of a value, in bytes.
    pub value_bytes_max: usize,
    /// The cost above which a transaction is aborted. Any single write must cost less.
    pub transaction_cost_max: usize,
    /// Once a batch has reached this cost, it begins no further transaction.
    pub batch_cost_max: usize,
    /// The thresholds for packing several rows into one entry of the underlying map.
    pub packing: Packing,
}

impl Limits {
    /// The limits of every deployment.
    pub const DEPLOYED: Self = Self {
        expired_max: EXPIRED_MAX,
        watches_max: WATCHES_MAX,
        watch_bytes_max: 32 << 20,
        ceiling_bytes: 3 << 30,
        value_bytes_max: VALUE_BYTES_MAX,
        transaction_cost_max: BYTES_MAX,
        batch_cost_max: 256 << 10,
        packing: Packing {
            entries_min: 64,
            page_bytes_max: 1024,
        },
    };
}

/// The memory use of a keyspace, in bytes. The numbers are computed from the content, not measured,
/// so all replicas agree on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Usage {
    /// The size of all keys, values and deadlines, including expired keys that have not been
    /// removed yet. A key counts as its length, plus the length of its value, plus 16, plus 2 if
    /// the key begins with 0xff. A deadline counts as twice the length of its key, plus 52.
    pub data_bytes: u64,
    /// The size of the long replies that sessions remember, capped at their share of the quota.
    pub reply_bytes: u64,
    /// The size of all stamps, which does not count towards the quota. A stamp counts as much as a
    /// deadline, plus 8 once its key has been watched again.
    pub watch_bytes: u64,
}

impl Usage {
    /// The bytes that one key adds to [`Usage::data_bytes`].
    pub fn of_key(key: &Bytes, value: &[u8], has_deadline: bool) -> u64 {
        let value_bytes = ROW_BYTES + (row(key).len() + value.len()) as u64;
        value_bytes + u64::from(has_deadline) * deadline_bytes(key)
    }
}

/// Returns the size of a key's deadline, in bytes. A deadline takes two rows, each with a two-byte
/// table prefix, an eight-byte number and the key.
fn deadline_bytes(key: &[u8]) -> u64 {
    2 * (ROW_BYTES + 10 + key.len() as u64)
}

/// The keys that have expired but have not been removed yet. No command sees them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Backlog {
    /// The number of such keys.
    pub keys: u64,
    /// The keys with a deadline before this time have expired. It is 0 if there is no backlog. A
    /// batch with an earlier time runs at this time instead, so that a slow clock cannot bring the
    /// keys back.
    pub time: u64,
}

/// The replicated keys and values, with their deadlines and watches. Everything is stored in one
/// map, [`Keyspace::rows`], so journals, snapshots and state transfers need to handle only that
/// map.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Keyspace {
    rows: Rows,
}

/// A stored key with its value. The key may have expired.
struct Stored<'a> {
    key: &'a [u8],
    value: Value<'a>,
    is_expired: bool,
}

/// Returns the name of the row that holds a key's value. A key that begins with [`ESCAPE`] is
/// escaped, so that it cannot be mistaken for a row of a table.
fn row(key: &Bytes) -> Bytes {
    if key.first() == Some(&ESCAPE) {
        Table::Escaped.row(key)
    } else {
        key.clone()
    }
}

impl Keyspace {
    /// Returns the value of a key, or `None` if the key is absent or has expired.
    pub fn get(&self, key: &Bytes) -> Option<Bytes> {
        // `deadline` hides an expired deadline, so the two differ only for an expired key.
        let is_expired = self.stored_deadline(key) != self.deadline(key);
        self.stored_value(key).filter(|_| !is_expired)
    }

    /// The deadline of a key, in milliseconds since 1970.
    pub fn deadline(&self, key: &Bytes) -> Option<u64> {
        self.stored_deadline(key)
            .filter(|deadline| self.backlog().time <= *deadline)
    }

    /// The stamp of a key, if a watch has given it one.
    pub fn stamp(&self, key: &Bytes) -> Option<u64> {
        let numbers = self.rows.get(&Table::Stamps.row(key))?;
        let (latest, rest) = split_number(&numbers)?;
        Some(split_number(rest).map_or(latest, |(first, _)| first))
    }

    /// The number of keys that have not expired.
    pub fn count(&self) -> u64 {
        self.rows.totals().keys.saturating_sub(self.backlog().keys)
    }

    /// The number of keys that have a stamp, whether or not they exist.
    pub fn watches(&self) -> usize {
        usize::try_from(self.rows.totals().watches).unwrap_or(usize::MAX)
    }

    /// The keys from `first` on, in order, with their values.
    pub fn entries(&self, first: &Bytes) -> impl Iterator<Item = (Bytes, Bytes)> {
        let live = self.stored_from(first).filter(|entry| !entry.is_expired);
        live.map(|entry| (entry.key.into(), entry.value.to_bytes()))
    }

    /// The expired keys that wait for their removal.
    pub fn backlog(&self) -> Backlog {
        let decode = |numbers: Value<'_>| {
            let (time, rest) = split_number(&numbers)?;
            let (keys, _) = split_number(rest)?;
            Some(Backlog { keys, time })
        };
        let numbers = self.rows.get(&Table::Backlog.row(&[]));
        numbers.and_then(decode).unwrap_or_default()
    }

    /// The limit on the total size of the data and the remembered replies, in bytes: see [`Usage`].
    /// A write that would grow the keyspace beyond it is refused.
    pub fn quota(&self) -> u64 {
        let quota = self.rows.number(&Table::Quota.row(&[]));
        quota.unwrap_or(QUOTA_BYTES_DEFAULT)
    }

    /// Returns the current memory use.
    pub fn usage(&self) -> Usage {
        let totals = self.rows.totals();
        Usage {
            data_bytes: self.data_bytes(),
            reply_bytes: totals.reply_bytes.min(self.reply_bytes_max()),
            watch_bytes: totals.watch_bytes,
        }
    }

    /// True if the outcomes or the effects of these steps could differ with the time: the steps set
    /// a deadline, or look at a key that has one.
    pub fn depends_on_time(&self, steps: &[Step]) -> bool {
        steps.iter().any(|(key, action)| match action {
            _ if matches!(action.expiry(), Some(Expiry::In(_) | Expiry::At(_))) => true,
            // These do the same to a key whether or not it has expired.
            Action::Set {
                condition: Condition::Always,
                expiry: Expiry::Never,
                ..
            }
            | Action::Flush
            | Action::Sweep
            | Action::SetQuota(_) => false,
            Action::Scan(..) | Action::Count => self.rows.totals().deadline_bytes > 0,
            Action::Get
            | Action::Length
            | Action::Set { .. }
            | Action::Delete(_)
            | Action::Expire(..)
            | Action::Increment(_)
            | Action::Append(_)
            | Action::TimeToLive
            | Action::Deadline
            | Action::Watch
            | Action::Unchanged(_) => self.deadline(key).is_some(),
        })
    }

    /// Returns the maintenance step, if any, that a member should submit without a client's
    /// request: setting the quota, or removing expired keys. `now` is the member's clock, or 0 if
    /// that is not trusted, and `quota` is the quota in the member's settings.
    pub fn chore(&self, now: u64, quota: u64) -> Option<Step> {
        let action = if self.quota() != quota {
            Action::SetQuota(quota)
        } else if self.backlog().keys > 0 || self.expiring(0..now).next().is_some() {
            Action::Sweep
        } else {
            return None;
        };
        Some((Bytes::default(), action))
    }

    /// Returns the whole state as one map, to be stored or transferred. One entry of the map may
    /// hold many keys.
    pub fn rows(&self) -> &FastMap<Bytes, Bytes> {
        self.rows.entries()
    }

    /// Sets or removes an entry of [`Keyspace::rows`]. Use this to rebuild a keyspace from its
    /// stored or transferred entries.
    pub fn restore_row(&mut self, name: &Bytes, content: Option<Bytes>) {
        self.rows.set_entry(name, content);
    }

    /// Answers an operation that [only reads](Operation::is_read).
    pub fn read(&self, operation: &Operation) -> Reply {
        self.clone().execute(operation)
    }

    /// Executes an operation. Only batches can set deadlines: any other write removes the key's
    /// deadline.
    pub fn execute(&mut self, operation: &Operation) -> Reply {
        self.execute_within(operation, &Limits::DEPLOYED)
    }

    /// Like [`Keyspace::execute`], but with the given limits.
    pub fn execute_within(&mut self, operation: &Operation, limits: &Limits) -> Reply {
        Execution::new(self, limits).execute(operation)
    }

    fn data_bytes(&self) -> u64 {
        let totals = self.rows.totals();
        totals.key_bytes.saturating_add(totals.deadline_bytes)
    }

    /// Returns the part of the quota that is not taken by remembered replies.
    fn data_bytes_max(&self) -> u64 {
        self.quota() - self.usage().reply_bytes
    }

    /// Returns the value of a key, even if the key has expired.
    fn stored_value(&self, key: &Bytes) -> Option<Bytes> {
        self.rows.get(&row(key)).map(Value::to_bytes)
    }

    /// Returns the deadline of a key, even if the key has expired.
    fn stored_deadline(&self, key: &[u8]) -> Option<u64> {
        let has_any = self.rows.totals().deadline_bytes > 0;
        has_any.then(|| self.rows.number(&Table::Deadlines.row(key)))?
    }

    /// The keys from `first` on, in order, including the expired ones.
    fn stored_from(&self, first: &Bytes) -> impl Iterator<Item = Stored<'_>> + use<'_> {
        let expired_below = self.backlog().time;
        // Deadlines are sorted by key too, so walking both in step saves a lookup for each key.
        let mut deadlines = self
            .rows
            .range(Table::Deadlines.rows_from(first))
            .peekable();
        let rows = self.rows.range(row(first)..Table::Deadlines.row(&[]));
        rows.map(move |(row, value)| {
            let ([ESCAPE, _, key @ ..] | key) = row;
            let own = deadlines.next_if(|(row, _)| row.get(2..) == Some(key));
            let deadline = own.and_then(|(_, number)| Some(split_number(&number)?.0));
            Stored {
                key,
                value,
                is_expired: deadline.is_some_and(|deadline| deadline < expired_below),
            }
        })
    }

    /// Returns the rows of the deadline index whose deadlines are in `times`, earliest first.
    fn expiring(&self, times: Range<u64>) -> impl Iterator<Item = &[u8]> {
        let bound = |time: u64| Table::ByDeadline.row(&time.to_be_bytes());
        let has_any = self.rows.totals().deadline_bytes > 0;
        let rows = has_any.then(|| self.rows.range(bound(times.start)..bound(times.end)));
        rows.into_iter().flatten().map(|(row, _)| row)
    }

    fn first_row(&self, rows: Range<Bytes>) -> Option<Bytes> {
        self.rows.range(rows).next().map(|(row, _)| row.into())
    }
}

/// Restores the keyspace that had these [rows](Keyspace::rows).
impl From<FastMap<Bytes, Bytes>> for Keyspace {
    fn from(rows: FastMap<Bytes, Bytes>) -> Self {
        Self { rows: rows.into() }
    }
}

impl Serialize for Keyspace {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.rows().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Keyspace {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        FastMap::deserialize(deserializer).map(Self::from)
    }
}

impl fmt::Debug for Keyspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.rows().fmt(f)
    }
}
