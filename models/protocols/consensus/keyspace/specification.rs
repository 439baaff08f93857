//! The sequential specification of the keyspace: ordered maps with the semantics of Redis.
//!
//! Nothing here calls the keyspace's own code, so that a mistake there is not repeated here.

use std::collections::{BTreeMap, BTreeSet};

use quorate_checker::histories::Specification as _;
use quorate_values::bytes::Bytes;
use quorate_values::keyspace::Limits;
use quorate_values::kv::{Operation, Record, Reply, RequestId};
use quorate_values::transaction::{
    Abort, Action, Batch, Condition, Expiry, Outcome, Step, Verdict,
};

use super::glob;
use crate::kv::OneStore;

/// The keys of a keyspace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Keys {
    pub(super) values: BTreeMap<Bytes, Bytes>,
    pub(super) deadlines: BTreeMap<Bytes, u64>,
    /// The stamp of each key that was watched and has not been written since. A stamp is the number
    /// that a watch returns, by which a later transaction checks that the key is unchanged. A key
    /// without a value may have a stamp too.
    pub(super) stamps: BTreeMap<Bytes, u64>,
    /// For each key that has a stamp, the serial number of its latest watch. The keys with the
    /// oldest watches lose their stamps first.
    latest_watches: BTreeMap<Bytes, u64>,
    last_watch: u64,
    /// The expired keys that still take memory. These keys have no value, so no command can see
    /// them.
    pub(super) backlog: BTreeMap<Bytes, Unfreed>,
    /// While there is a backlog, the time of the latest logged batch. A batch with an earlier time
    /// runs at this time instead. 0 if there is no backlog.
    backlog_time: u64,
    quota: Option<u64>,
    /// The total size of the replies of more than 128 bytes that sessions remember for retries.
    pub(super) reply_bytes: u64,
}

/// An expired key that waits for its removal.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Unfreed {
    deadline: u64,
    bytes: usize,
}

/// True if the action may change a key, its deadline or its stamp.
pub(super) fn is_write(action: &Action) -> bool {
    match action {
        Action::Set { .. }
        | Action::Delete(_)
        | Action::Expire(..)
        | Action::Increment(_)
        | Action::Append(_)
        | Action::Watch
        | Action::Flush
        | Action::Sweep
        | Action::SetQuota(_) => true,
        Action::Get
        | Action::Length
        | Action::TimeToLive
        | Action::Deadline
        | Action::Unchanged(_)
        | Action::Scan(..)
        | Action::Count => false,
    }
}

fn number(number: impl TryInto<i64>) -> Outcome {
    Outcome::Number(number.try_into().unwrap_or(i64::MAX))
}

/// Parses a value as an integer. As in Redis, the value must be spelled exactly as the server would
/// print that integer.
fn integer(value: &[u8]) -> Option<i64> {
    let integer: i64 = str::from_utf8(value).ok()?.parse().ok()?;
    (integer.to_string().as_bytes() == value).then_some(integer)
}

/// The cost of returning an outcome.
fn cost_of(outcome: &Outcome) -> usize {
    let content = match outcome {
        Outcome::Value(value) => value.len(),
        Outcome::Keys(keys, next) => keys.iter().chain(next).map(|key| 4 + key.len()).sum(),
        Outcome::Nil
        | Outcome::Flag(_)
        | Outcome::Number(_)
        | Outcome::NotANumber
        | Outcome::TooLong => 0,
    };
    11 + content
}

impl Keys {
    pub fn execute(&mut self, operation: &Operation, limits: &Limits) -> Reply {
        if let Operation::Batch(batch) = operation {
            return Reply::Batch(self.run(batch, limits).into());
        }
        let key = Bytes::from(OneStore::key_of(operation));
        self.free(&key);
        let old = self.values.get(&key);
        let old = old.map(|value| String::from_utf8_lossy(value).into_owned());
        let (new, reply) = OneStore::apply(&old, operation);
        // Putting the value that a key already has counts as a write, because it ends a watch.
        if reply == Reply::Done || new != old {
            let mut after = self.clone();
            after.remove(&key);
            after.values.extend(new.map(|value| (key, value.into())));
            if after.has_outgrown(self) {
                return Reply::OverQuota;
            }
            *self = after;
        }
        reply
    }

    fn run(&mut self, batch: &Batch, limits: &Limits) -> Vec<Verdict> {
        let mut verdicts = Vec::new();
        let stamp = if batch.is_time_trusted { batch.now } else { 0 };
        let now = stamp.max(self.backlog_time);
        let expired = self.expired(now);
        if !batch.is_logged && !expired.is_empty() {
            return verdicts;
        }
        if batch.is_logged {
            self.expire(expired, now, limits.expired_max);
        }
        let mut batch_cost = 0;
        for steps in batch.transactions.iter() {
            let needs_log = steps.iter().any(|(_, action)| is_write(action));
            if limits.batch_cost_max <= batch_cost || needs_log && !batch.is_logged {
                break;
            }
            steps.iter().for_each(|(key, _)| self.free(key));
            if !batch.is_time_trusted && steps.iter().any(|step| self.needs_time(step)) {
                verdicts.push(Err(Abort::NoTime));
                continue;
            }
            let mut transaction = Transaction {
                keys: self.clone(),
                now,
                limits,
                cost: 2,
            };
            let mut verdict: Verdict = steps.iter().map(|step| transaction.take(step)).collect();
            batch_cost += transaction.cost;
            let stores = steps.iter().any(|(_, action)| {
                matches!(
                    action,
                    Action::Set { .. } | Action::Increment(_) | Action::Append(_)
                )
            });
            if verdict.is_ok() && stores && transaction.keys.has_outgrown(self) {
                verdict = Err(Abort::OverQuota);
            }
            if verdict.is_ok() {
                *self = transaction.keys;
            }
            verdicts.push(verdict);
        }
        verdicts
    }

    /// True if a step sets a deadline, or looks at a key that has one.
    fn needs_time(&self, (key, action): &Step) -> bool {
        if let Action::Set { expiry, .. } | Action::Expire(_, expiry) = action
            && let Expiry::In(_) | Expiry::At(_) = expiry
        {
            return true;
        }
        if let Action::Scan(..) | Action::Count = action {
            return !self.deadlines.is_empty() || !self.backlog.is_empty();
        }
        let is_blind = matches!(
            action,
            Action::Set {
                condition: Condition::Always,
                expiry: Expiry::Never,
                ..
            } | Action::Flush
                | Action::Sweep
                | Action::SetQuota(_)
        );
        !is_blind && self.deadlines.contains_key(key)
    }

    /// Deletes all expired keys at once. Their memory is freed later, at most `slice` keys in each
    /// batch.
    fn expire(&mut self, expired: Vec<Bytes>, now: u64, slice: usize) {
        for key in expired {
            let bytes = self.bytes_of(&key);
            self.values.remove(&key);
            let deadline = self.deadlines.remove(&key).unwrap_or_default();
            self.backlog.insert(key, Unfreed { deadline, bytes });
        }
        self.backlog_time = if self.backlog.is_empty() { 0 } else { now };
        let mut keys: Vec<Bytes> = self.backlog.keys().cloned().collect();
        keys.sort_by_key(|key| self.backlog[key].deadline);
        keys.iter().take(slice).for_each(|key| self.free(key));
    }

    /// Frees a key of the backlog, together with its stamp. Each step frees its key first, so no
    /// step sees the stamp of an expired key.
    fn free(&mut self, key: &Bytes) {
        if self.backlog.remove(key).is_some() {
            self.remove(key);
        }
        if self.backlog.is_empty() {
            self.backlog_time = 0;
        }
    }

    fn flush(&mut self) {
        for key in self.values.clone().keys() {
            self.remove(key);
        }
        for key in self.backlog.clone().keys() {
            self.free(key);
        }
    }

    fn bytes_of(&self, key: &Bytes) -> usize {
        let escape = if key.starts_with(&[0xff]) { 2 } else { 0 };
        let deadline = self.deadlines.get(key).map_or(0, |_| 2 * key.len() + 52);
        key.len() + self.values[key].len() + 16 + escape + deadline
    }

    pub fn data_bytes(&self) -> u64 {
        let live = self.values.keys().map(|key| self.bytes_of(key));
        let unfreed = self.backlog.values().map(|key| key.bytes);
        live.chain(unfreed).sum::<usize>() as u64
    }

    pub fn watch_bytes(&self) -> u64 {
        let sizes = self.stamps.iter().map(|(key, stamp)| {
            let is_renewed = self.latest_watches[key] != *stamp;
            2 * key.len() as u64 + 52 + if is_renewed { 8 } else { 0 }
        });
        sizes.sum()
    }

    pub(super) fn quota(&self) -> u64 {
        self.quota.unwrap_or(2 << 30)
    }

    /// True if the data has grown since `before`, and exceeds the quota together with the
    /// remembered replies.
    fn has_outgrown(&self, before: &Self) -> bool {
        let used = self.data_bytes() + self.reply_bytes.min(self.quota() / 4);
        before.data_bytes() < self.data_bytes() && self.quota() < used
    }

    /// The keys whose deadline has passed, the earliest first.
    fn expired(&self, now: u64) -> Vec<Bytes> {
        let mut keys: Vec<Bytes> = self.deadlines.keys().cloned().collect();
        keys.retain(|key| self.deadlines[key] < now);
        keys.sort_by_key(|key| self.deadlines[key]);
        keys
    }

    fn remove(&mut self, key: &Bytes) {
        self.values.remove(key);
        self.deadlines.remove(key);
        self.stamps.remove(key);
        self.latest_watches.remove(key);
    }

    /// Changes a value, and keeps its deadline.
    fn replace(&mut self, key: &Bytes, value: Bytes) {
        self.values.insert(key.clone(), value);
        self.stamps.remove(key);
        self.latest_watches.remove(key);
    }

    fn watch(&mut self, key: &Bytes, limits: &Limits) -> u64 {
        if self.latest_watches.get(key) != Some(&self.last_watch) {
            self.last_watch += 1;
        }
        let last = self.last_watch;
        self.stamps.entry(key.clone()).or_insert(last);
        let latest = &mut self.latest_watches;
        latest.insert(key.clone(), last);
        latest.retain(|_, watch| last - *watch < limits.watches_max);
        self.stamps.retain(|key, _| latest.contains_key(key));
        let stamp = self.stamps[key];
        let mut older: Vec<Bytes> = self.stamps.keys().cloned().collect();
        older.retain(|other| other != key);
        older.sort_by_key(|key| self.latest_watches[key]);
        for key in older {
            if limits.watch_bytes_max < self.watch_bytes() {
                self.stamps.remove(&key);
                self.latest_watches.remove(&key);
            }
        }
        stamp
    }
}

/// A transaction in progress, on a copy of the keys.
struct Transaction<'a> {
    keys: Keys,
    now: u64,
    limits: &'a Limits,
    cost: usize,
}

impl Transaction<'_> {
    fn take(&mut self, (key, action): &Step) -> Result<Outcome, Abort> {
        let value = self.keys.values.get(key).cloned();
        let deadline = self.keys.deadlines.get(key).copied();
        let outcome = match (action, value) {
            (Action::Get | Action::Length, None) => Outcome::Nil,
            (Action::Get, Some(value)) => Outcome::Value(value),
            (Action::Length, Some(value)) => number(value.len()),
            (Action::TimeToLive | Action::Deadline, None) => number(-2),
            (Action::TimeToLive, Some(_)) => {
                deadline.map_or(number(-1), |deadline| number(deadline - self.now))
            }
            (Action::Deadline, Some(_)) => deadline.map_or(number(-1), number),
            (Action::Count, _) => number(self.keys.values.len()),
            (Action::Set { value: new, .. }, _) if self.limits.value_bytes_max < new.len() => {
                Outcome::TooLong
            }
            (
                Action::Set {
                    value: new,
                    condition,
                    expiry,
                },
                _,
            ) => self.set(key, new, condition, *expiry),
            (Action::Delete(_) | Action::Expire(..), None) => Outcome::Flag(false),
            (Action::Expire(condition, expiry), Some(value)) => {
                self.set(key, &value, condition, *expiry)
            }
            (Action::Delete(condition), Some(_)) => {
                let is_met = self.is_met(condition, key, None);
                if is_met {
                    self.keys.remove(key);
                }
                Outcome::Flag(is_met)
            }
            (Action::Increment(by), value) => {
                self.increment(key, &value.unwrap_or_else(|| "0".into()), *by)
            }
            (Action::Append(more), value) => self.append(key, &value.unwrap_or_default(), more),
            (Action::Watch, _) => number(self.keys.watch(key, self.limits)),
            (Action::Unchanged(stamp), _) => {
                let present = self.keys.stamps.get(key).ok_or(Abort::Changed)?;
                if i128::from(*present) != i128::from(*stamp) {
                    return Err(Abort::Changed);
                }
                Outcome::Nil
            }
            (Action::Scan(count, pattern), _) => self.scan(key, *count, pattern),
            (Action::Flush, _) => {
                self.cost += 16 * self.keys.stamps.len();
                self.keys.flush();
                Outcome::Nil
            }
            (Action::Sweep, _) => number(self.keys.backlog.len()),
            (Action::SetQuota(bytes), _) => {
                self.keys.quota = Some(*bytes);
                Outcome::Nil
            }
        };
        self.cost += cost_of(&outcome);
        if self.limits.transaction_cost_max < self.cost {
            return Err(Abort::TooLarge);
        }
        Ok(outcome)
    }

    /// True if the condition holds for a write that would give the key the deadline `new`.
    fn is_met(&self, condition: &Condition, key: &Bytes, new: Option<u64>) -> bool {
        let value = self.keys.values.get(key);
        let old = self.keys.deadlines.get(key).copied();
        match condition {
            Condition::Always => true,
            Condition::Absent => value.is_none(),
            Condition::Present => value.is_some(),
            Condition::Equals(expected) => value == Some(expected),
            Condition::Persistent => old.is_none(),
            Condition::Expiring => old.is_some(),
            // For GT and LT, Redis treats a key without a deadline as having an infinite deadline.
            Condition::Later => old.is_some_and(|old| new.is_none_or(|new| old < new)),
            Condition::Earlier => new.is_some_and(|new| old.is_none_or(|old| new < old)),
            Condition::ExpiringAndEarlier => new.zip(old).is_some_and(|(new, old)| new < old),
        }
    }

    fn set(
        &mut self,
        key: &Bytes,
        value: &Bytes,
        condition: &Condition,
        expiry: Expiry,
    ) -> Outcome {
        let old = self.keys.deadlines.get(key).copied();
        if old.is_none() && matches!(expiry, Expiry::Extend(_) | Expiry::Renew(_)) {
            return Outcome::Flag(false);
        }
        let new = match expiry {
            Expiry::Never => None,
            Expiry::Keep => old,
            Expiry::In(time) | Expiry::Renew(time) => Some(self.now + time),
            Expiry::At(time) => Some(time),
            Expiry::Extend(time) => old.map(|old| old + time),
        };
        if !self.is_met(condition, key, new) {
            return Outcome::Flag(false);
        }
        self.keys.remove(key);
        // A key lives through the millisecond of its deadline. But a command that sets a deadline
        // of now or earlier deletes the key at once.
        let is_over = expiry != Expiry::Keep && new.is_some_and(|new| new <= self.now);
        if !is_over {
            self.keys.values.insert(key.clone(), value.clone());
            self.keys
                .deadlines
                .extend(new.map(|new| (key.clone(), new)));
        }
        Outcome::Flag(true)
    }

    fn increment(&mut self, key: &Bytes, value: &Bytes, by: i64) -> Outcome {
        let Some(sum) = integer(value).and_then(|old| old.checked_add(by)) else {
            return Outcome::NotANumber;
        };
        self.keys.replace(key, sum.to_string().into());
        Outcome::Number(sum)
    }

    fn append(&mut self, key: &Bytes, value: &[u8], more: &[u8]) -> Outcome {
        let joined = [value, more].concat();
        self.cost += joined.len() / 64;
        if self.limits.value_bytes_max < joined.len() {
            return Outcome::TooLong;
        }
        self.keys.replace(key, Bytes::from(&joined));
        number(joined.len())
    }

    fn scan(&mut self, first: &Bytes, count: u64, pattern: &[u8]) -> Outcome {
        // As in Redis, a page may have fewer keys than were asked for.
        let Keys {
            values, backlog, ..
        } = &self.keys;
        let keys: BTreeSet<&Bytes> = values.keys().chain(backlog.keys()).collect();
        let mut keys = keys.into_iter().filter(|key| first <= *key);
        let page = keys.by_ref().take(count.try_into().unwrap_or(usize::MAX));
        let found = page.filter(|key| values.contains_key(*key) && glob::matches(pattern, key));
        let found: Vec<Bytes> = found.cloned().collect();
        // The work of matching depends on the algorithm. The specification charges the minimum that
        // any algorithm needs, so a world may only have scans that are clearly within the limits,
        // or clearly beyond them.
        if !pattern.contains(&b'*') {
            self.cost += found.iter().map(|key| key.len()).sum::<usize>();
        }
        Outcome::Keys(found, keys.next().cloned())
    }
}

/// The sessions of clients, by which a retried command takes effect once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Sessions {
    pub(super) of: BTreeMap<u64, Session>,
    /// The moment (the position in the log) up to which sessions have expired.
    pub(super) forgotten: u64,
}

/// The last command of a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Session {
    pub(super) serial: u64,
    /// The operation, or `None` for a session that came from a state transfer or a journal, which
    /// keep only a digest of the operation.
    pub(super) operation: Option<Operation>,
    pub(super) reply: Reply,
    pub(super) moment: u64,
}

impl Sessions {
    /// The reply to a command that must not be executed, or `None` if the command is new.
    pub(super) fn known(&self, id: RequestId, operation: &Operation, now: u64) -> Option<Reply> {
        if let Some(last) = self.of.get(&id.client) {
            if id.serial < last.serial {
                return Some(Reply::Forgotten);
            }
            if id.serial == last.serial {
                let is_retry = last.operation.as_ref().map(as_batch) == Some(as_batch(operation));
                return Some(if is_retry {
                    last.reply.clone()
                } else {
                    Reply::Conflict
                });
            }
        }
        // An id from before `forgotten` may belong to an expired session, and an id from `now` or
        // later cannot have been issued yet.
        let is_new = (self.forgotten..now).contains(&id.since);
        (!is_new).then_some(Reply::Forgotten)
    }

    /// Records an executed command. If there are then too many sessions, all sessions of the oldest
    /// moment expire together.
    pub(super) fn note(&mut self, client: u64, session: Session, clients_max: usize) {
        self.of.insert(client, session);
        if clients_max < self.of.len() {
            let oldest = self.of.values().map(|session| session.moment).min();
            self.forget(oldest.unwrap_or_default());
        }
    }

    /// Forgets long replies from before `now`, the oldest first, until the remaining ones fit into
    /// `bytes_max`. Returns the size of the remaining long replies.
    pub(super) fn trim_replies(&mut self, now: u64, bytes_max: u64) -> u64 {
        let mut long: Vec<&mut Session> = self.of.values_mut().collect();
        long.retain(|session| 128 < session.reply.bytes());
        long.sort_by_key(|session| session.moment);
        let mut bytes: u64 = long.iter().map(|it| it.reply.bytes() as u64).sum();
        for session in long {
            if bytes_max < bytes && session.moment < now {
                bytes -= session.reply.bytes() as u64;
                session.reply = Reply::Forgotten;
            }
        }
        bytes
    }

    pub(super) fn install(&mut self, client: u64, record: &Record) {
        if self.forgotten < record.moment {
            let session = Session {
                serial: record.serial,
                operation: None,
                reply: record.reply.clone(),
                moment: record.moment,
            };
            self.of.insert(client, session);
        }
    }

    pub(super) fn forget(&mut self, moment: u64) {
        self.forgotten = self.forgotten.max(moment);
        self.of.retain(|_, session| moment < session.moment);
    }
}

/// Normalizes a command, so that a retry compares equal to its original: a write becomes a batch,
/// and the time of a batch is set to 0.
fn as_batch(operation: &Operation) -> Operation {
    let set = |value: &String, condition| Action::Set {
        value: value.into(),
        condition,
        expiry: Expiry::Never,
    };
    let alone = |key: &String, action| [[(Bytes::from(key), action)].into()].into();
    let transactions = match operation {
        Operation::Get { .. } | Operation::Exchange { .. } => return operation.clone(),
        Operation::Batch(batch) => batch.transactions.clone(),
        Operation::Put { key, value } => alone(key, set(value, Condition::Always)),
        Operation::Delete { key } => alone(key, Action::Delete(Condition::Always)),
        Operation::Increment { key, by } => alone(key, Action::Increment(*by)),
        Operation::CompareAndSwap { key, expected, new } => {
            let equals = expected.as_ref().map(|old| Condition::Equals(old.into()));
            alone(key, set(new, equals.unwrap_or(Condition::Absent)))
        }
    };
    Operation::Batch(Batch {
        now: 0,
        is_time_trusted: true,
        is_logged: true,
        transactions,
    })
}
