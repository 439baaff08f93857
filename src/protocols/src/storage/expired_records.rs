//! Completion records that have expired from their keys, but that one node still knows. A
//! *completion record* is a client's last command and its reply, by which a retry is detected.
//!
//! In the [database](crate::storage::database), the completion records of a key travel in every
//! message that writes the key, so a key keeps only a few. Once a record from after
//! [`RequestId::since`] has expired, these records cannot tell a new command from a retry. On a
//! busy key that takes milliseconds.
//!
//! But a replica of the key stores one version after the other, so it sees each record expire. It
//! keeps those records in memory, where they cost neither messages nor disk space:
//!
//! ```text
//! moment     1 2 3 | 4 5 6 7 | 8 9     A request id with `since` of 3 or more is either found, and
//!            lost  | node    | key     so is a retry, or is new. One with a smaller `since` may be
//!                                      among the lost records, and is refused.
//! ```
//!
//! Two rules ensure that a command still takes effect at most once.
//!
//! 1. **No gaps.** Records are kept with the interval of *moments* (logical times) that they cover
//!    completely. A command is new only if those intervals reach from its `since` to the key's own
//!    records.
//! 2. **One history.** The records must come from versions on which the key's present version
//!    builds. So a replica takes them only from versions that it knows to be chosen.
//!
//! Such records stay valid at any other node. A coordinator that lacks them asks the replicas for
//! an [`Excerpt`].

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::mem::take;

use serde::{Deserialize, Serialize};

use crate::values::kv::{self, Operation, Record, Records, RequestId, Seen};
use quorate_machine::Map;

/// The default for [`Limits::expired_min`](crate::storage::database::Limits::expired_min).
pub const EXPIRED_MIN: usize = kv::CLIENTS_MAX as usize;

/// The most recently expired completion records, by key.
///
/// The records are in two generations, and the older one is dropped as a whole when the younger one
/// is full.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Expired {
    young: Generation,
    old: Generation,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Generation {
    by_key: Map<String, Interval>,
    /// The number of records in `by_key`.
    len: usize,
}

/// The expired records of one key, from after their [`Records::forgotten`] up to `end`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Interval {
    records: Records<u64>,
    end: u64,
}

/// All that one node knows about the commands of some clients on one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Excerpt {
    /// The node knows every command that was executed after this moment, up to `upto`.
    pub after: u64,
    /// The last moment that the excerpt covers.
    pub upto: u64,
    /// The record of each client's latest command among those, if there is any.
    pub latest: Vec<(u64, Record)>,
}

impl Expired {
    /// The records of a node that knows nothing but this excerpt. They can tell only about the
    /// commands of the clients for which the excerpt was made.
    pub(super) fn from_excerpt(key: &str, excerpt: Excerpt) -> Self {
        let mut records = Records::default();
        records.forget(excerpt.after);
        for (client, latest) in excerpt.latest {
            records.insert(client, latest);
        }
        let mut expired = Self::default();
        expired.young.len = records.len();
        let end = excerpt.upto;
        let interval = Interval { records, end };
        expired.young.by_key.insert(key.into(), interval);
        expired
    }

    /// Sums up the records of these clients: those that are `kept` by the key's version of the
    /// moment `upto`, and the expired ones before them, as far back as there is no gap.
    pub fn excerpt(&self, key: &str, clients: &[u64], kept: &Records<u64>, upto: u64) -> Excerpt {
        let mut after = kept.forgotten();
        let mut sources = alloc::vec![kept];
        for older in self.intervals(key) {
            if older.end < after {
                break;
            }
            after = after.min(older.records.forgotten());
            sources.push(&older.records);
        }
        let latest = clients.iter().filter_map(|client| {
            let records = sources.iter().filter_map(|source| source.get(client));
            Some((*client, records.max_by_key(|record| record.serial)?.clone()))
        });
        Excerpt {
            after,
            upto,
            latest: latest.collect(),
        }
    }

    /// The intervals of a key, youngest first.
    fn intervals(&self, key: &str) -> impl Iterator<Item = &Interval> + use<'_> {
        let intervals = [&self.young, &self.old].map(|interval| interval.by_key.get(key));
        intervals.into_iter().flatten()
    }

    /// The number of records.
    pub fn len(&self) -> usize {
        self.young.len + self.old.len
    }

    /// True if there are no records.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Like [`Records::look`] on the records `kept` by the command's key, but also consults the
    /// records that the key has expired.
    pub fn look<'a>(
        &'a self,
        kept: &'a Records<u64>,
        id: RequestId,
        operation: &Operation,
        now: u64,
    ) -> Seen<'a> {
        let mut intervals = self.intervals(operation.key());
        let mut records = kept;
        loop {
            let seen = records.look(&id.client, id, operation, now);
            if seen != Seen::Forgotten || has_later(records, id.client, id.serial) {
                return seen;
            }
            match intervals.next() {
                Some(older) if older.end >= records.forgotten() => records = &older.records,
                Some(_) | None => return Seen::Forgotten,
            }
        }
    }

    /// Keeps the records that `key` has expired between two of its versions, which have the records
    /// `before` and `after`. No command that was executed between these versions may have expired
    /// in `after`. A generation is full at `generation_max` records, which is [`EXPIRED_MIN`] in
    /// a deployed database.
    pub fn note(
        &mut self,
        key: &str,
        before: &Records<u64>,
        after: &Records<u64>,
        generation_max: usize,
    ) {
        // A key that keeps no records at all expires each within the write that makes it. Such a
        // record is not in `before`, so the key must have nothing here.
        if after.is_empty() || after.forgotten() <= before.forgotten() {
            return;
        }
        if self.young.len >= generation_max {
            self.old = take(&mut self.young);
        }
        let empty = || {
            let mut records = Records::default();
            let end = before.forgotten();
            records.forget(end);
            Interval { records, end }
        };
        let Generation { by_key, len } = &mut self.young;
        let interval = by_key.entry_or_insert_with(key.into(), empty);
        *len -= interval.records.len();
        if interval.end < before.forgotten() {
            *interval = empty(); // Some records have expired unseen.
        }
        interval.end = interval.end.max(after.forgotten());
        for (&client, record) in before.range(..) {
            // A record also stands for the client's earlier commands, so the latest one must stay.
            let is_superseded = has_later(&interval.records, client, record.serial);
            if record.moment <= after.forgotten() && !is_superseded {
                interval.records.insert(client, record.clone());
            }
        }
        *len += interval.records.len();
    }
}

/// True if the client's record is of a later command than `serial`.
fn has_later(records: &Records<u64>, client: u64, serial: u64) -> bool {
    records
        .get(&client)
        .is_some_and(|record| record.serial > serial)
}

/// Prints each interval and each record with its key, which keeps traces readable.
impl fmt::Debug for Expired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut list = f.debug_list();
        for (key, interval) in self.old.by_key.iter().chain(&self.young.by_key) {
            let after = interval.records.forgotten();
            list.entry(&format_args!(
                "{key}: all after {after} up to {}",
                interval.end
            ));
            for (client, record) in interval.records.range(..) {
                list.entry(&format_args!("{key}: c{client}{record:?}"));
            }
        }
        list.finish()
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use alloc::string::ToString;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::values::kv::{Digest, Reply};

    const KEYS: [&str; 2] = ["x", "y"];

    proptest! {
        /// Each step names a request id by its key, client and serial number. The first such step
        /// only takes the id, and the later ones send its command. So ids grow old, and are used in
        /// any order. No command takes effect twice, and the memory is bounded. A command is
        /// forgotten only if its client has sent a later one, or if a whole generation of records
        /// has expired since, or if the node has missed a write since. An excerpt tells another
        /// node the same.
        #[test]
        fn a_node_tells_new_commands_from_retries_in_bounded_memory(
            clients_max in 0..3_usize,
            generation_max in 1..8_usize,
            steps in vec((0..2_usize, 0..5_u64, 0..3_u64), 0..200),
            missed in vec(1..30_u64, 0..3),
        ) {
            let mut expired = Expired::default();
            let mut kept = KEYS.map(|_| Records::<u64>::default());
            let mut taken = BTreeMap::new();
            let mut executed = BTreeMap::new();
            for step @ (key, client, serial) in steps {
                let last = executed.len() as u64;
                let Some(&since) = taken.get(&step) else {
                    taken.insert(step, last);
                    continue;
                };
                let id = RequestId { client, serial, since };
                let operation = Operation::Delete { key: KEYS[key].into() };
                let moment = last + 1;
                let excerpt = expired.excerpt(KEYS[key], &[client], &kept[key], last);
                let recalled = Expired::from_excerpt(KEYS[key], excerpt);
                let seen = expired.look(&kept[key], id, &operation, moment);
                let seen_by_another = recalled.look(&kept[key], id, &operation, moment);
                let mut later = executed.range(step..=(key, client, u64::MAX));
                let is_superseded = later.any(|(other, _)| *other != step);
                if !is_superseded || seen_by_another != Seen::Forgotten {
                    prop_assert_eq!(&seen_by_another, &seen);
                }
                match seen {
                    Seen::Fresh => {
                        let reply = Reply::Value(Some(moment.to_string()));
                        prop_assert!(executed.insert(step, reply.clone()).is_none(), "only once");
                        let before = kept[key].clone();
                        let record = Record { serial, digest: operation.digest(), reply, moment };
                        kept[key].record(client, record, clients_max);
                        if !missed.contains(&moment) {
                            expired.note(KEYS[key], &before, &kept[key], generation_max);
                        }
                    }
                    Seen::Done(reply) => prop_assert_eq!(executed.get(&step), Some(reply)),
                    Seen::Conflict => prop_assert!(false, "each id has one command"),
                    Seen::Forgotten => {
                        let is_old = last - since > generation_max as u64;
                        let has_gap = missed.iter().any(|number| (since..=last).contains(number));
                        prop_assert!(is_superseded || is_old || has_gap || clients_max == 0);
                    }
                }
                prop_assert!(expired.len() <= 2 * generation_max);
            }
        }
    }

    /// Nothing tells a node that a key has been deleted, so only the limit on records can free
    /// memory.
    #[test]
    fn memory_does_not_grow_with_the_number_of_keys() {
        for clients in 1..=2 {
            let mut expired = Expired::default();
            for key in 0..500 {
                let mut kept = Records::default();
                for client in 1..=clients {
                    let before = kept.clone();
                    let record = Record {
                        serial: 1,
                        digest: Digest(0),
                        reply: Reply::Done,
                        moment: client,
                    };
                    kept.record(client, record, 1);
                    expired.note(&key.to_string(), &before, &kept, 4);
                }
            }
            assert!(postcard::to_vec(&expired).unwrap().len() < 500);
        }
    }
}
