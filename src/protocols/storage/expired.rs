//! The completion records that keys have expired under one leader, which that leader still knows.
//!
//! In the [strong store](crate::store) and the [CAP store](crate::cap), the completion records of a
//! key travel in every message that writes the key, so a key keeps only a few. Once a record from
//! after [`RequestId::since`] has expired, these records cannot tell a new command from a retry. On
//! a busy key that takes milliseconds.
//!
//! But a leader makes every write of its term, so it sees each record expire. It keeps those
//! records in its memory, where they cost neither messages nor disk space:
//!
//! ```text
//! moment     1 2 3 | 4 5 6 7 | 8 9     A request id with `since` of 3 or more is either found, and
//!            lost  | leader  | key     so is a retry, or is new. One with a smaller `since` may be
//!                                      among the lost records, and is refused.
//! ```
//!
//! The records are valid only while the same node leads, because another leader expires records
//! that this one never sees. A protocol must drop them when its term or epoch ends.

use alloc::string::String;
use core::fmt;
use core::mem::take;

use serde::{Deserialize, Serialize};

use quorate_machine::Map;
use quorate_values::kv::{self, Operation, Records, RequestId, Seen};

/// The number of expired records that a leader of a store keeps at least, for all keys together. It
/// keeps at most twice as many.
pub const EXPIRED_MIN: usize = kv::CLIENTS_MAX as usize;

/// The most recently expired completion records, by key.
///
/// The records are in two generations, and the older one is dropped as a whole when the younger one
/// is full. For each key, a generation has the records from its own [`Records::forgotten`] up to
/// that of the next younger generation, or of the key itself. So there are no gaps.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Expired {
    young: Generation,
    old: Generation,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Generation {
    by_key: Map<String, Records<u64>>,
    /// The number of records in `by_key`.
    len: usize,
}

impl Expired {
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
        let expired = [&self.young, &self.old].map(|it| it.by_key.get(operation.key()));
        for records in [kept].into_iter().chain(expired.into_iter().flatten()) {
            let seen = records.look(&id.client, id, operation, now);
            if seen != Seen::Forgotten || has_later(records, id.client, id.serial) {
                return seen;
            }
        }
        Seen::Forgotten
    }

    /// Keeps the records that one write of `key` expires. `before` and `after` are the key's
    /// records around that write, which executes at most one command with a request id. The leader
    /// must note every write that expires a record. A generation is full at `generation_max`
    /// records, which is [`EXPIRED_MIN`] in the stores.
    pub fn note(
        &mut self,
        key: &str,
        before: &Records<u64>,
        after: &Records<u64>,
        generation_max: usize,
    ) {
        // A key that keeps no records at all expires each within the write that makes it. Such a
        // record is not in `before`, so the key must have nothing here.
        if after.is_empty() || after.forgotten() == before.forgotten() {
            return;
        }
        if self.young.len >= generation_max {
            self.old = take(&mut self.young);
        }
        for (&client, record) in before.range(..) {
            if record.moment > after.forgotten() {
                continue;
            }
            let records = self.young.by_key.entry_or_insert_with(key.into(), || {
                let mut records = Records::default();
                records.forget(before.forgotten());
                records
            });
            // A record also stands for the client's earlier commands, so the latest one must stay.
            if !has_later(records, client, record.serial) {
                self.young.len += usize::from(records.get(&client).is_none());
                records.insert(client, record.clone());
            }
        }
    }
}

/// True if the client's record is of a later command than `serial`.
fn has_later(records: &Records<u64>, client: u64, serial: u64) -> bool {
    records.get(&client).is_some_and(|it| it.serial > serial)
}

/// Prints each record with its key and client, which keeps traces readable.
impl fmt::Debug for Expired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut list = f.debug_list();
        for (key, records) in self.old.by_key.iter().chain(&self.young.by_key) {
            for (client, record) in records.range(..) {
                list.entry(&format_args!("{key}: c{client}{record:?}"));
            }
        }
        list.finish()
    }
}
