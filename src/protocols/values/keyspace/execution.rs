//! The execution of operations and batches.

use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::glob::{is_match, spend};
use super::rows::{ROW_BYTES, Rows, Table, split_number};
use super::{Keyspace, Limits, QUOTA_BYTES_DEFAULT, deadline_bytes, row};
use crate::bytes::Bytes;
use crate::kv::{Operation, Reply};
use crate::transaction::{Abort, Action, Batch, Condition, Expiry, Outcome, Step, Verdict, writes};

/// The cost of looking at one watched key in a flush.
const FLUSH_COST_PER_WATCH: usize = 16;

/// A number that is attached to some keys, such as a deadline. It is stored in two tables: the
/// first is sorted by key, and the second is an index that is sorted by number and then by key.
type Mark = (Table, Table);
const DEADLINE: Mark = (Table::Deadlines, Table::ByDeadline);
const STAMP: Mark = (Table::Stamps, Table::ByStamp);

fn number(number: impl TryInto<i64>) -> Outcome {
    Outcome::Number(number.try_into().unwrap_or(i64::MAX))
}

fn encode(numbers: &[u64]) -> Bytes {
    let bytes = numbers.iter().flat_map(|number| number.to_be_bytes());
    Bytes::from(&bytes.collect::<Vec<u8>>())
}

/// Extracts the key from a row of an index. The key follows the table's two-byte prefix and the
/// eight-byte number.
fn indexed_key(row: &[u8]) -> Bytes {
    row.get(10..).unwrap_or_default().into()
}

/// Returns an upper bound on the bytes that a step adds, or `None` if the quota does not apply to
/// the step. As in Redis, a full keyspace still accepts deadlines, because they are a way to free
/// space.
fn growth_max((key, action): &Step) -> Option<u64> {
    let value_bytes = match action {
        Action::Set { value, .. } | Action::Append(value) => value.len(),
        Action::Increment(_) => "-9223372036854775808".len(),
        Action::Get
        | Action::Length
        | Action::Delete(_)
        | Action::Expire(..)
        | Action::TimeToLive
        | Action::Deadline
        | Action::Watch
        | Action::Unchanged(_)
        | Action::Scan(..)
        | Action::Count
        | Action::Flush
        | Action::Sweep
        | Action::SetQuota(_) => return None,
    };
    // A key with a deadline has three rows, each with at most a table prefix and a number besides
    // the key.
    Some(3 * (ROW_BYTES + 10 + key.len() as u64) + value_bytes as u64)
}

/// One operation in progress.
pub(super) struct Execution<'a> {
    keyspace: &'a mut Keyspace,
    limits: &'a Limits,
    /// The time of the batch, or that of the backlog if it is later or the batch has none.
    now: u64,
    /// The cost of the batch so far.
    cost: usize,
    /// The part of the quota that is available to keys, values and deadlines.
    data_bytes_max: u64,
}

impl<'a> Execution<'a> {
    pub(super) fn new(keyspace: &'a mut Keyspace, limits: &'a Limits) -> Self {
        Self {
            now: keyspace.backlog().time,
            data_bytes_max: keyspace.data_bytes_max(),
            keyspace,
            limits,
            cost: 0,
        }
    }

    pub(super) fn execute(mut self, operation: &Operation) -> Reply {
        if let Operation::Batch(batch) = operation {
            return Reply::Batch(self.run(batch).into());
        }
        let key = operation.key().into();
        self.free_if_expired(&key);
        let stored = self.keyspace.stored_value(&key);
        let old = stored.map(|old| String::from_utf8_lossy(&old).into_owned());
        let (new, reply) = operation.apply(old.as_ref());
        if new == old && reply != Reply::Done {
            return reply;
        }
        let new = new.map(Bytes::from);
        let set = |new| Action::Set {
            value: new,
            condition: Condition::Always,
            expiry: Expiry::Never,
        };
        let action = new.clone().map_or(Action::Delete(Condition::Always), set);
        let written = self.atomically(&[(key.clone(), action)], |execution| {
            execution.write(&key, new, None);
            Ok(())
        });
        written.map_or(Reply::OverQuota, |()| reply)
    }

    /// Executes the transactions of a batch in order, and returns their verdicts. Stops early at
    /// the cost limit, or at a write in a batch that is not logged.
    fn run(&mut self, batch: &Batch) -> Vec<Verdict> {
        let mut verdicts = Vec::new();
        self.now = self.now.max(batch.trusted_time().unwrap_or_default());
        if batch.is_logged {
            self.expire();
        } else if self.newly_expired().next().is_some() {
            // A batch outside the log cannot expire keys. Returning no verdict tells the caller to
            // send the batch again through the log.
            return verdicts;
        }
        let has_backlog = self.keyspace.backlog().keys > 0;
        for steps in batch.transactions.iter() {
            if self.cost >= self.limits.batch_cost_max || !batch.is_logged && writes(steps) {
                break;
            }
            if has_backlog {
                steps.iter().for_each(|(key, _)| self.free_if_expired(key));
            }
            if !batch.is_time_trusted && self.keyspace.depends_on_time(steps) {
                verdicts.push(Err(Abort::NoTime));
                continue;
            }
            verdicts.push(self.atomically(steps, |execution| execution.transaction(steps)));
        }
        verdicts
    }

    /// The rows of the index for the keys whose deadline has passed, and which are not yet part of
    /// the backlog.
    fn newly_expired(&self) -> impl Iterator<Item = &[u8]> {
        let since = self.keyspace.backlog().time;
        self.keyspace.expiring(since..self.now)
    }

    /// Expires all keys whose deadline has passed, and removes up to `expired_max` of them. The
    /// rest form the backlog.
    fn expire(&mut self) {
        let newly = self.newly_expired().count() as u64;
        let expired = self.keyspace.backlog().keys.saturating_add(newly);
        if expired == 0 {
            return;
        }
        let slice = self.keyspace.expiring(0..self.now);
        let slice = slice.take(self.limits.expired_max).map(indexed_key);
        let slice: Vec<Bytes> = slice.collect();
        for key in &slice {
            self.write(key, None, None);
        }
        self.set_backlog(expired.saturating_sub(slice.len() as u64));
    }

    /// Removes a key at once if it is in the backlog, so that no step sees its value.
    fn free_if_expired(&mut self, key: &Bytes) {
        let deadline = self.keyspace.stored_deadline(key);
        if deadline.is_some_and(|deadline| deadline < self.now) {
            self.write(key, None, None);
            self.set_backlog(self.keyspace.backlog().keys.saturating_sub(1));
        }
    }

    fn set_backlog(&mut self, keys: u64) {
        let backlog = (keys > 0).then(|| encode(&[self.now, keys]));
        self.set_row(&Table::Backlog.row(&[]), backlog);
    }

    /// Runs `work`, which executes `steps`. Rolls the keyspace back if `work` fails or exceeds the
    /// quota.
    fn atomically<T>(
        &mut self,
        steps: &[Step],
        work: impl FnOnce(&mut Self) -> Result<T, Abort>,
    ) -> Result<T, Abort> {
        let bytes = self.keyspace.data_bytes();
        let ceiling = self.limits.ceiling_bytes;
        let (growth, bytes_max) = match steps.iter().find_map(growth_max) {
            Some(growth) => (growth, self.data_bytes_max.min(ceiling)),
            None => (
                steps.first().map_or(0, |(key, _)| deadline_bytes(key)),
                ceiling,
            ),
        };
        let may_exceed = bytes.saturating_add(growth) > bytes_max;
        // Keep a copy for the rollback only if one may be needed, because a shared copy makes the
        // next write slow. A single step can fail after writing only by exceeding the quota.
        let before = (steps.len() > 1 || may_exceed).then(|| self.keyspace.clone());
        let mut result = work(self);
        // If the quota was lowered below the size of the data, writes that do not grow the data are
        // still allowed.
        let is_over = self.keyspace.data_bytes() > bytes.max(bytes_max);
        if result.is_ok() && is_over {
            result = Err(Abort::OverQuota);
        }
        if let (Err(_), Some(before)) = (&result, before) {
            *self.keyspace = before;
            self.data_bytes_max = self.keyspace.data_bytes_max();
        }
        result
    }

    /// Executes the steps of one transaction. The caller rolls them back if this fails.
    fn transaction(&mut self, steps: &[Step]) -> Verdict {
        let limit = self.cost + self.limits.transaction_cost_max;
        self.cost += 2;
        let outcomes = steps.iter().map(|step| {
            let outcome = self.step(step)?;
            self.cost += outcome.bytes();
            if self.cost <= limit {
                Ok(outcome)
            } else {
                Err(Abort::TooLarge)
            }
        });
        outcomes.collect()
    }

    fn step(&mut self, (key, action): &Step) -> Result<Outcome, Abort> {
        let keyspace = &*self.keyspace;
        // The commonest write does not depend on the old value, and saves the lookup.
        let is_blind = matches!(
            action,
            Action::Set {
                condition: Condition::Always,
                ..
            }
        );
        let old = (!is_blind).then(|| keyspace.stored_value(key)).flatten();
        let until = |start| match (&old, keyspace.stored_deadline(key)) {
            (None, _) => number(-2),
            (_, None) => number(-1),
            (_, Some(deadline)) => number(deadline.saturating_sub(start)),
        };
        Ok(match action {
            Action::Get => old.map_or(Outcome::Nil, Outcome::Value),
            Action::Length => old.map_or(Outcome::Nil, |old| number(old.len())),
            Action::TimeToLive => until(self.now),
            Action::Deadline => until(0),
            Action::Count => number(keyspace.count()),
            Action::Set { value: new, .. } if new.len() > self.limits.value_bytes_max => {
                Outcome::TooLong
            }
            Action::Set {
                value: new,
                condition,
                expiry,
            } => self.write_if(key, [old, Some(new.clone())], condition, *expiry),
            Action::Delete(_) | Action::Expire(..) if old.is_none() => Outcome::Flag(false),
            Action::Delete(condition) => self.write_if(key, [old, None], condition, Expiry::Never),
            Action::Expire(condition, expiry) => {
                self.write_if(key, [old.clone(), old], condition, *expiry)
            }
            Action::Increment(by) => {
                let Some(sum) = old.map_or(Some(*by), |old| old.number()?.checked_add(*by)) else {
                    return Ok(Outcome::NotANumber);
                };
                let deadline = keyspace.stored_deadline(key);
                self.write(key, Some(sum.to_string().into()), deadline);
                number(sum)
            }
            Action::Append(more) => {
                let new = [&*old.unwrap_or_default(), more].concat();
                self.cost += new.len() / 64;
                if new.len() > self.limits.value_bytes_max {
                    return Ok(Outcome::TooLong);
                }
                let deadline = keyspace.stored_deadline(key);
                self.write(key, Some(Bytes::from(&new)), deadline);
                number(new.len())
            }
            Action::Watch => number(self.watch(key)),
            Action::Unchanged(stamp) if keyspace.stamp(key) == Some(stamp.cast_unsigned()) => {
                Outcome::Nil
            }
            Action::Unchanged(_) => return Err(Abort::Changed),
            Action::Scan(count, pattern) => self.scan(key, *count, pattern)?,
            Action::Flush => {
                self.flush();
                Outcome::Nil
            }
            Action::Sweep => number(keyspace.backlog().keys),
            Action::SetQuota(bytes) => {
                let quota = (*bytes != QUOTA_BYTES_DEFAULT).then(|| encode(&[*bytes]));
                self.set_row(&Table::Quota.row(&[]), quota);
                self.data_bytes_max = self.keyspace.data_bytes_max();
                Outcome::Nil
            }
        })
    }

    /// Examines up to `count` keys from `first` on, and returns those that match `pattern`. Expired
    /// keys count as examined, so that the work of a scan is bounded.
    fn scan(&mut self, first: &Bytes, count: u64, pattern: &[u8]) -> Result<Outcome, Abort> {
        let mut stored = self.keyspace.stored_from(first);
        let mut found = Vec::new();
        for (_, entry) in (0..count).zip(&mut stored) {
            if entry.is_expired {
                spend(1, &mut self.cost, self.limits)?;
            } else if is_match(pattern, entry.key, &mut self.cost, self.limits)? {
                found.push(entry.key.into());
            }
        }
        let next = stored.next().map(|entry| entry.key.into());
        Ok(Outcome::Keys(found, next))
    }

    /// Deletes all keys. It copies the few rows that survive a flush, instead of removing the
    /// others one by one.
    fn flush(&mut self) {
        let rows = &self.keyspace.rows;
        self.cost += FLUSH_COST_PER_WATCH * self.keyspace.watches();
        // As in Redis, the watch of an absent key stays valid, because the flush does not change
        // that key.
        let stamps = rows.range(Table::Stamps.rows_from(&[]));
        let ended = stamps.filter(|(stamp, _)| rows.get(&row(&stamp[2..].into())).is_some());
        let ended: BTreeSet<&[u8]> = ended.map(|(stamp, _)| &stamp[2..]).collect();
        let is_ended = |row: &[u8]| {
            Table::Stamps.has(row) && ended.contains(&row[2..])
                || Table::ByStamp.has(row) && row.get(10..).is_some_and(|key| ended.contains(key))
        };
        let kept = rows.range(Table::Stamps.row(&[])..Table::Backlog.row(&[]));
        let kept = kept.filter(|(row, _)| !is_ended(row));
        self.keyspace.rows = Rows::from_sorted(kept, self.limits.packing);
    }

    /// Replaces the value `old` by `new` and applies `expiry`, if `condition` holds. Returns
    /// whether it held.
    fn write_if(
        &mut self,
        key: &Bytes,
        [old, new]: [Option<Bytes>; 2],
        condition: &Condition,
        expiry: Expiry,
    ) -> Outcome {
        let before = self.keyspace.stored_deadline(key);
        let after = match (expiry, before) {
            (Expiry::Never, _) => None,
            (Expiry::Keep, _) => before,
            (Expiry::In(time), _) | (Expiry::Renew(time), Some(_)) => {
                Some(self.now.saturating_add(time))
            }
            (Expiry::At(time), _) => Some(time),
            (Expiry::Extend(time), Some(before)) => Some(before.saturating_add(time)),
            (Expiry::Extend(_) | Expiry::Renew(_), None) => return Outcome::Flag(false),
        };
        let is_earlier = after.unwrap_or(u64::MAX) < before.unwrap_or(u64::MAX);
        let holds = match condition {
            Condition::Always => true,
            Condition::Absent => old.is_none(),
            Condition::Present => old.is_some(),
            Condition::Equals(value) => old.as_ref() == Some(value),
            Condition::Persistent => before.is_none(),
            Condition::Expiring => before.is_some(),
            Condition::Later => before.unwrap_or(u64::MAX) < after.unwrap_or(u64::MAX),
            Condition::Earlier => is_earlier,
            Condition::ExpiringAndEarlier => before.is_some() && is_earlier,
        };
        if holds {
            let lives = expiry == Expiry::Keep || after.is_none_or(|deadline| self.now < deadline);
            self.write(key, new.filter(|_| lives), after.filter(|_| lives));
        }
        Outcome::Flag(holds)
    }

    /// Sets or removes the value and the deadline of a key, and ends any watch of the key.
    fn write(&mut self, key: &Bytes, value: Option<Bytes>, deadline: Option<u64>) {
        self.set_row(&row(key), value);
        let old = self.keyspace.stored_deadline(key);
        self.change_mark(DEADLINE, key, old, deadline);
        self.end_watch(key);
    }

    /// Records a new watch of `key`, and returns the key's stamp. A key that already has a stamp
    /// keeps it, because earlier watchers still rely on it.
    fn watch(&mut self, key: &Bytes) -> u64 {
        let last_row = Table::LastWatch.row(&[]);
        let last = self.keyspace.rows.number(&last_row).unwrap_or_default();
        let kept = self.keyspace.stamp(key);
        let old = self.latest_watch(key);
        if let Some(stamp) = kept
            && old == Some(last)
        {
            return stamp;
        }
        let latest = last.wrapping_add(1);
        self.set_row(&last_row, Some(encode(&[latest])));
        self.change_mark(STAMP, key, old, Some(latest));
        if let Some(stamp) = kept {
            self.set_row(&Table::Stamps.row(key), Some(encode(&[latest, stamp])));
        }
        // Drop the oldest stamps while there are too many watches or the stamps take too much
        // space.
        let older = Table::ByStamp.row(&[])..Table::ByStamp.row(&latest.to_be_bytes());
        while let Some(oldest) = self.keyspace.first_row(older.clone())
            && let Some((watch, key)) = split_number(&oldest[2..])
            && (latest - watch >= self.limits.watches_max
                || self.keyspace.rows.totals().watch_bytes > self.limits.watch_bytes_max)
        {
            self.change_mark(STAMP, key, Some(watch), None);
        }
        kept.unwrap_or(latest)
    }

    fn latest_watch(&self, key: &[u8]) -> Option<u64> {
        let has_any = self.keyspace.watches() > 0;
        has_any.then(|| self.keyspace.rows.number(&Table::Stamps.row(key)))?
    }

    fn end_watch(&mut self, key: &[u8]) {
        self.change_mark(STAMP, key, self.latest_watch(key), None);
    }

    /// Changes the number that is attached to `key` from `old` to `new`, in both of its tables.
    fn change_mark(
        &mut self,
        (table, index): Mark,
        key: &[u8],
        old: Option<u64>,
        new: Option<u64>,
    ) {
        if old == new {
            return;
        }
        let indexed = |mark: u64| index.row(&[&mark.to_be_bytes(), key].concat());
        if let Some(old) = old {
            self.set_row(&indexed(old), None);
        }
        if let Some(new) = new {
            self.set_row(&indexed(new), Some(Bytes::default()));
        }
        self.set_row(&table.row(key), new.map(|new| encode(&[new])));
    }

    fn set_row(&mut self, row: &Bytes, value: Option<Bytes>) {
        self.keyspace.rows.set(row, value, self.limits.packing);
    }
}
