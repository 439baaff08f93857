//! Completion records: the last command of each client and its reply, so that a retry is answered
//! and not executed again.

use core::fmt;
use core::ops::RangeBounds;

use serde::{Deserialize, Serialize};

use super::{Digest, Operation, Reply, RequestId};
use quorate_machine::{Element, Map, MapIter};

/// The number of records up to which the oldest is searched for. To keep an index costs more than
/// to execute a command, and a store with so few clients seldom has to expire one.
const UNINDEXED_MAX: usize = 256;

/// The last command of each recent client: its digest, its reply, and when it was executed. The
/// records of the clients that have been idle longest expire, which bounds the size.
///
/// Records are part of the replicated state. So a crash cannot separate an effect from its record,
/// and every replica expires the same records at the same point of the log.
///
/// - **Source.** Ongaro's thesis, §6.3, where a client registers through the log, so that an
///   expired client can be told from a new one. Here the request id serves that purpose: it carries
///   the logical time at which the client chose it ([`RequestId::since`]). A client without a
///   record is new if no record from after that time has expired; otherwise its command may have
///   been executed, and is refused. RIFL (Lee et al., SOSP 2015, §3) keeps records while a client
///   holds a lease, and so needs a clock.
/// - **Moments** are logical times that never decrease from one executed command to the next: a log
///   index, a batch number, the version of a key, or a Lamport time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "Kept<C, R>", into = "Kept<C, R>")]
#[serde(bound(
    serialize = "C: Element + Ord + Serialize, R: Serialize",
    deserialize = "C: Element + Ord + Deserialize<'de>, R: Deserialize<'de>"
))]
pub struct Records<C: Element + Ord, R: Element + Ord = Reply> {
    of: Map<C, Record<R>>,
    /// An index of the records in `of`, sorted by moment, which finds the oldest record. It is
    /// empty unless there are more than [`UNINDEXED_MAX`].
    by_moment: Map<(u64, C), ()>,
    forgotten: u64,
}

/// Serialized form, without the index.
#[derive(Serialize, Deserialize)]
#[serde(bound(
    serialize = "C: Element + Ord + Serialize, R: Serialize",
    deserialize = "C: Element + Ord + Deserialize<'de>, R: Deserialize<'de>"
))]
struct Kept<C: Element + Ord, R: Element + Ord> {
    of: Map<C, Record<R>>,
    forgotten: u64,
}

impl<C: Element + Ord, R: Element + Ord> From<Records<C, R>> for Kept<C, R> {
    fn from(Records { of, forgotten, .. }: Records<C, R>) -> Self {
        Self { of, forgotten }
    }
}

impl<C: Element + Ord, R: Element + Ord> From<Kept<C, R>> for Records<C, R> {
    fn from(Kept { of, forgotten }: Kept<C, R>) -> Self {
        let mut records = Self::default();
        for (client, record) in &of {
            records.insert(client.clone(), record.clone());
        }
        records.forget(forgotten);
        records
    }
}

/// Last command of a client.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Record<R = Reply> {
    /// [`RequestId::serial`] of the command.
    pub serial: u64,
    /// Digest of the operation.
    pub digest: Digest,
    /// Reply that a retry gets.
    pub reply: R,
    /// Logical time of the execution.
    pub moment: u64,
}

impl<R: fmt::Debug> fmt::Debug for Record<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            serial,
            digest,
            reply,
            moment,
        } = self;
        write!(f, "#{serial} {digest:?} -> {reply:?} at {moment}")
    }
}

/// The result of looking up a command by its request id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Seen<'a, R = Reply> {
    /// The command is new, and should be executed.
    Fresh,
    /// The command has been executed, with this reply.
    Done(&'a R),
    /// Another command was executed under this request id. Refuse this one.
    Conflict,
    /// The client has sent a later command, or its record may have expired. Refuse the command: it
    /// may have been executed already.
    Forgotten,
}

impl<C: Element + Ord, R: Element + Ord> Default for Records<C, R> {
    fn default() -> Self {
        Self {
            of: Map::default(),
            by_moment: Map::default(),
            forgotten: 0,
        }
    }
}

impl<C: Element + Ord, R: Element + Ord> Records<C, R> {
    /// Number of clients with a record.
    pub fn len(&self) -> usize {
        self.of.len()
    }

    /// True if no client has a record.
    pub fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// Moment up to which records have expired.
    pub fn forgotten(&self) -> u64 {
        self.forgotten
    }

    /// Last command of a client.
    pub fn get(&self, client: &C) -> Option<&Record<R>> {
        self.of.get(client)
    }

    /// Records of the clients in this range, by client.
    pub fn range(&self, clients: impl RangeBounds<C>) -> MapIter<'_, C, Record<R>> {
        self.of.range(clients)
    }

    /// Returns the records that were added or changed since `older`, an earlier version of these
    /// records.
    pub fn changed_since<'a>(
        &'a self,
        older: &'a Self,
    ) -> impl Iterator<Item = (&'a C, &'a Record<R>)> {
        self.of.changed_since(&older.of)
    }

    /// Returns each client whose record differs from that in `older`, with its record here if it
    /// has one.
    pub fn differences<'a>(
        &'a self,
        older: &'a Self,
    ) -> impl Iterator<Item = (&'a C, Option<&'a Record<R>>)> {
        self.of.differences(&older.of)
    }

    /// Returns the clients whose records have expired since `older`, an earlier version of these
    /// records.
    pub fn removed_since<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = &'a C> {
        self.of.removed_since(&older.of)
    }

    /// Looks up a command that would be executed at moment `now`.
    pub fn look(
        &self,
        client: &C,
        request_id: RequestId,
        operation: &Operation,
        now: u64,
    ) -> Seen<'_, R> {
        self.look_up(client, request_id, || operation.digest(), now)
    }

    /// Like [`Records::look`], but for a command of any type. `digest` is called only if the
    /// client's last command has the same serial number.
    pub fn look_up(
        &self,
        client: &C,
        request_id: RequestId,
        digest: impl FnOnce() -> Digest,
        now: u64,
    ) -> Seen<'_, R> {
        match self.of.get(client) {
            Some(last) if request_id.serial == last.serial => {
                if last.digest == digest() {
                    Seen::Done(&last.reply)
                } else {
                    Seen::Conflict
                }
            }
            Some(last) if request_id.serial < last.serial => Seen::Forgotten,
            // If `since` is before the moment up to which records have expired, the command's
            // record may have been dropped. If `since` is not in the past, no store issued it, and
            // the command would still look new after its record expired.
            _ if request_id.since < self.forgotten || now <= request_id.since => Seen::Forgotten,
            Some(_) | None => Seen::Fresh,
        }
    }

    /// Records an executed command. Then expires the records of the longest-idle clients, until at
    /// most `clients_max` records are left.
    pub fn record(&mut self, client: C, record: Record<R>, clients_max: usize) {
        self.insert(client, record);
        while self.len() > clients_max
            && let Some((oldest, _)) = self.oldest()
        {
            self.forget(oldest);
        }
    }

    /// The moment and the client of the oldest record.
    fn oldest(&self) -> Option<(u64, C)> {
        if let Some((entry, ())) = self.by_moment.first() {
            return Some(entry.clone());
        }
        let (client, record) = self.of.iter().min_by_key(|(_, record)| record.moment)?;
        Some((record.moment, client.clone()))
    }

    /// Inserts a record unless its moment has expired.
    pub fn insert(&mut self, client: C, record: Record<R>) {
        if record.moment <= self.forgotten {
            return;
        }
        if !self.by_moment.is_empty() {
            if let Some(before) = self.of.get(&client) {
                self.by_moment.remove(&(before.moment, client.clone()));
            }
            self.by_moment.set((record.moment, client.clone()), ());
        }
        self.of.set(client, record);
        if self.by_moment.is_empty() && self.len() > UNINDEXED_MAX {
            let entry = |(client, record): (&C, &Record<R>)| ((record.moment, client.clone()), ());
            self.by_moment = self.of.iter().map(entry).collect();
        }
    }

    /// Expires all records up to this moment.
    pub fn forget(&mut self, moment: u64) {
        if moment <= self.forgotten {
            return;
        }
        self.forgotten = moment;
        while let Some(oldest) = self.oldest().filter(|(at, _)| *at <= moment) {
            self.of.remove(&oldest.1);
            self.by_moment.remove(&oldest);
        }
        if self.len() <= UNINDEXED_MAX {
            self.by_moment.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// No client made an id of the future. If the store accepted one, its command could take effect
    /// twice.
    #[test]
    fn an_id_of_the_future_is_refused() {
        let records: Records<u64> = Records::default();
        let request_id = RequestId {
            client: 1,
            serial: 1,
            since: 5,
        };
        let operation = Operation::Get { key: "x".into() };
        assert_eq!(records.look(&1, request_id, &operation, 5), Seen::Forgotten);
        assert_eq!(records.look(&1, request_id, &operation, 6), Seen::Fresh);
    }

    fn record(serial: u64, moment: u64) -> Record {
        Record {
            serial,
            digest: Digest(0),
            reply: Reply::Done,
            moment,
        }
    }

    #[test]
    fn equal_records_are_equal_on_both_sides_of_the_limit_of_the_index() {
        let limit = UNINDEXED_MAX as u64;
        for clients_max in UNINDEXED_MAX - 1..=UNINDEXED_MAX + 1 {
            let mut records: Records<u64> = Records::default();
            for moment in 1..=limit + 20 {
                records.record(moment % (limit + 9), record(1, moment), clients_max);
            }
            assert_eq!(records.len(), clients_max);
            assert_eq!(records.forgotten(), limit + 20 - clients_max as u64);
            assert_eq!(Records::from(Kept::from(records.clone())), records);
        }
    }

    proptest! {
        /// The commands of one batch of PBFT share a moment, so their records expire together.
        #[test]
        fn a_command_whose_record_has_expired_with_its_moment_is_not_executed_again(
            clients_max in 1..4_usize,
            commands_per_moment in 1..5_usize,
            clients in vec(0..5_u64, 0..20),
        ) {
            let operation = Operation::Get { key: "x".into() };
            let mut records: Records<u64> = Records::default();
            let mut executed = Vec::new();
            for (moment, batch) in (1..).zip(clients.chunks(commands_per_moment)) {
                for &client in batch {
                    let serial = executed.len() as u64;
                    let request_id = RequestId { client, serial, since: moment - 1 };
                    if records.look(&client, request_id, &operation, moment) == Seen::Fresh {
                        records.record(client, record(serial, moment), clients_max);
                        executed.push(request_id);
                    }
                    prop_assert!(records.len() <= clients_max);
                    for earlier in &executed {
                        let seen = records.look(&earlier.client, *earlier, &operation, moment);
                        prop_assert_ne!(seen, Seen::Fresh);
                    }
                }
            }
        }

        /// A state transfer or a journal delivers records and expiries in any order.
        #[test]
        fn records_and_expiries_commute(
            moments in vec(1..5_u64, 0..4),
            forgotten in 0..5_u64,
            place in 0..4_u64,
        ) {
            let mut records: Records<u64> = Records::default();
            for (client, moment) in (0..).zip(&moments) {
                if client == place {
                    records.forget(forgotten);
                }
                records.insert(client, record(1, *moment));
            }
            records.forget(forgotten);
            records.forget(0);
            let kept = records.range(..).map(|(_, record)| record.moment);
            prop_assert!(kept.eq(moments.into_iter().filter(|moment| *moment > forgotten)));
            prop_assert_eq!(records.forgotten(), forgotten);
        }
    }
}
