//! Finds the writer of each value that was read, and the anomalies that show on a single key.
//!
//! A *version* is the state of a key after all writes of one transaction. If several transactions
//! wrote a value, its writer is an open *question* until the caller supplies an *answer*. The pass
//! for read uncommitted is called *dirty*.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::ops::Range;
use std::rc::Rc;

use super::anomaly::{Anomaly, AnomalyKind, Tally};
use super::history::{History, Key, Map, NONE, Outcome, narrow};
use super::level::Isolation;
use super::observations::{
    Answers, Excuse, KeyVersions, Observations, Overwrite, Place, Question, Read, Timeline, Version,
};

/// Finds the version that each read saw. `answers` gives the chosen writers of values that were
/// written more than once.
pub(super) fn observe<'a>(
    timeline: &'a Timeline<'a>,
    is_dirty: bool,
    answers: &Answers,
) -> Observations<'a> {
    let history = timeline.history;
    let mut all = Observations {
        timeline,
        is_dirty,
        keys: Vec::with_capacity(history.keys.len()),
        versions: Vec::new(),
        reads: Vec::new(),
        overwrites: Vec::new(),
        is_committed: history
            .headers
            .iter()
            .map(|header| header.returned_at().is_some())
            .collect(),
        anomalies: Tally::default(),
        questions: Vec::new(),
    };
    for key in &history.keys {
        let (mut resolver, mut sightings) = Resolver::new(&mut all, key, answers);
        if key.is_list == Some(true) {
            resolver.resolve_list(&mut sightings);
        } else {
            sightings.retain_mut(|sighting| resolver.resolve_register(sighting));
        }
        resolver.finish(&sightings);
    }
    all
}

/// One write of the key.
#[derive(Clone, Copy)]
struct Write {
    value: usize,
    writer: u32,
    version: u32,
    /// The number of earlier writes of the key by the same transaction.
    ordinal: u32,
    is_final: bool,
}

/// One read of the key.
struct Sighting<'a> {
    reader: u32,
    /// The index among the reads of the key.
    index: usize,
    result: &'a [usize],
    /// The values of `result` that are matched with writes. For a list, the initial values are
    /// removed, and the dirty pass also removes the values that may have been rolled back.
    values: Cow<'a, [usize]>,
    /// The earlier writes of the reader, as indices of [`Resolver::writes`].
    own: Range<usize>,
    /// The version of another transaction that was read, or [`NONE`] while it is undetermined.
    version: u32,
}

impl Sighting<'_> {
    /// The values that other transactions wrote.
    fn foreign(&self) -> &[usize] {
        &self.values[..self.values.len() - self.own.len()]
    }
}

/// Matches the reads of one key with its writes.
struct Resolver<'r, 'a> {
    all: &'r mut Observations<'a>,
    history: &'a History,
    answers: &'r Answers,
    /// The index of the key.
    key: u32,
    /// The index of the key's initial version.
    initial: u32,
    /// The writes, by transaction and then in their order.
    writes: Vec<Write>,
    by_value: Vec<Write>,
    /// A cache of the possible writers of each register value that has more than one.
    writers_of: Map<usize, Rc<[u32]>>,
}

impl<'r, 'a> Resolver<'r, 'a> {
    /// Adds the key and its versions to the observations, and collects its reads.
    fn new(
        all: &'r mut Observations<'a>,
        key: &'a Key,
        answers: &'r Answers,
    ) -> (Self, Vec<Sighting<'a>>) {
        let history = all.timeline.history;
        let initial = narrow(all.versions.len());
        let version = |writer, rank| Version {
            writer,
            rank,
            next: NONE,
            first_read: 0,
            excuse: Excuse::default(),
        };
        all.versions.push(version(NONE, 0));
        let mut writes: Vec<Write> = Vec::new();
        let mut sightings = Vec::new();
        for step in history.steps_on(key) {
            let previous = writes
                .last_mut()
                .filter(|last| last.writer == step.transaction);
            let ordinal = previous.as_ref().map_or(0, |last| last.ordinal + 1);
            if let Some(value) = step.written() {
                match previous {
                    Some(previous) => previous.is_final = false,
                    None => all.versions.push(version(step.transaction, NONE)),
                }
                let version = narrow(all.versions.len() - 1);
                writes.push(Write {
                    value,
                    writer: step.transaction,
                    version,
                    ordinal,
                    is_final: true,
                });
            } else if let Some(result) = history.read_by(step) {
                sightings.push(Sighting {
                    reader: step.transaction,
                    index: sightings.len(),
                    result,
                    values: result.into(),
                    own: writes.len() - ordinal as usize..writes.len(),
                    version: NONE,
                });
            }
        }
        all.keys.push(KeyVersions {
            name: key.name,
            is_list: key.is_list == Some(true),
            versions: initial..narrow(all.versions.len()),
            last_placed: initial,
            witness: NONE,
            excuse: Excuse::default(),
        });
        let mut by_value = writes.clone();
        by_value.sort_by_key(|write| write.value);
        let key = narrow(all.keys.len() - 1);
        let writers_of = Map::default();
        (
            Self {
                all,
                history,
                answers,
                key,
                initial,
                writes,
                by_value,
                writers_of,
            },
            sightings,
        )
    }

    fn writes_of(&self, value: usize) -> &[Write] {
        let first = self.by_value.partition_point(|write| write.value < value);
        let rest = &self.by_value[first..];
        &rest[..rest.partition_point(|write| write.value == value)]
    }

    fn version_by(&self, writer: u32) -> Option<u32> {
        let found = self
            .writes
            .binary_search_by_key(&writer, |write| write.writer);
        found.ok().map(|at| self.writes[at].version)
    }

    /// True if this pass may treat the write as committed. The dirty pass does not do so for a
    /// write of unknown outcome: at read uncommitted, reading a value does not prove that it
    /// committed.
    fn may_last(&self, write: &Write) -> bool {
        match self.history.header(write.writer).outcome {
            Outcome::Committed(_) => true,
            Outcome::Unknown => !self.all.is_dirty,
            Outcome::Aborted => false,
        }
    }

    /// Builds the anomaly for the wrong read `sighting`. The anomaly is recorded as a violation of
    /// read uncommitted in the dirty pass, and as a violation of read committed otherwise.
    fn anomaly(&self, kind: AnomalyKind, sighting: &Sighting<'_>) -> Anomaly {
        let level = if self.all.is_dirty {
            Isolation::ReadUncommitted
        } else {
            Isolation::ReadCommitted
        };
        Anomaly {
            transactions: vec![sighting.reader as usize],
            key: Some(self.all.key(self.key).name),
            reads: vec![sighting.result.to_vec()],
            ..Anomaly::new(kind, level)
        }
    }

    /// Like [`Self::anomaly`], but also names the value and the transaction of the write concerned.
    fn anomaly_of(&self, kind: AnomalyKind, sighting: &Sighting<'_>, write: &Write) -> Anomaly {
        let mut anomaly = self.anomaly(kind, sighting);
        anomaly.value = Some(write.value);
        anomaly
            .transactions
            .extend((write.writer != sighting.reader).then_some(write.writer as usize));
        anomaly
    }

    fn anomaly_between(
        &self,
        kind: AnomalyKind,
        one: &Sighting<'_>,
        other: &Sighting<'_>,
    ) -> Anomaly {
        let mut anomaly = self.anomaly(kind, one);
        anomaly
            .transactions
            .extend((other.reader != one.reader).then_some(other.reader as usize));
        anomaly.reads.push(other.result.to_vec());
        anomaly
    }

    /// Records an anomaly. Always returns false, which callers pass on to discard the wrong read.
    fn reject(&mut self, anomaly: Anomaly) -> bool {
        self.all.anomalies.add(anomaly);
        false
    }

    /// The writer that `answers` gives for this occurrence of a value. If there is none, records an
    /// open question and returns none.
    fn ask(&mut self, place: Place, reader: u32, value: usize, writers: Rc<[u32]>) -> Option<u32> {
        let answer = self.answers.get(&place).copied();
        if answer.is_none() {
            let key = self.all.key(self.key).name;
            self.all.questions.push(Question {
                place,
                key,
                value,
                reader,
                writers,
            });
        }
        answer
    }

    /// Finds the version that a read of a register saw. Returns false if the read is to be
    /// discarded, because it is an anomaly or says nothing about the order of transactions.
    fn resolve_register(&mut self, sighting: &mut Sighting<'_>) -> bool {
        if let Some(own) = self.writes[sighting.own.clone()].last() {
            return sighting.result != [own.value]
                && self.reject(self.anomaly(AnomalyKind::Internal, sighting));
        }
        let reader = sighting.reader;
        let is_initial = sighting.result == self.history.initial;
        let writes = if let [value] = *sighting.result {
            self.writes_of(value)
        } else {
            &[]
        };
        let mut foreign = writes.iter().filter(|write| write.writer != reader);
        if self.all.is_dirty && (is_initial || foreign.clone().next().is_some()) {
            return false;
        }
        let is_readable = |write: &&Write| write.is_final && self.may_last(write);
        let initial = is_initial.then_some(NONE).into_iter();
        let mut possible = initial.clone().chain(
            foreign
                .clone()
                .filter(is_readable)
                .map(|write| write.writer),
        );
        let writer = match (possible.next(), possible.next()) {
            (Some(only), None) => Some(only),
            (Some(_), Some(_)) => {
                let value = sighting.result[0];
                let writers = self.writers_of.get(&value).cloned().unwrap_or_else(|| {
                    initial
                        .chain(writes.iter().filter(is_readable).map(|write| write.writer))
                        .collect()
                });
                self.writers_of.insert(value, Rc::clone(&writers));
                self.ask(
                    Place::Register {
                        key: self.key,
                        reader,
                        value,
                    },
                    reader,
                    value,
                    writers,
                )
            }
            (None, _) => {
                let anomaly =
                    if let Some(write) = foreign.clone().find(|write| self.may_last(write)) {
                        self.anomaly_of(AnomalyKind::IntermediateRead, sighting, write)
                    } else if let Some(write) = foreign.next() {
                        self.anomaly_of(AnomalyKind::AbortedRead, sighting, write)
                    } else if writes.is_empty() {
                        self.anomaly(AnomalyKind::GarbageRead, sighting)
                    } else {
                        self.anomaly(AnomalyKind::Internal, sighting)
                    };
                return self.reject(anomaly);
            }
        };
        if let Some(writer) = writer {
            sighting.version = self.version_by(writer).unwrap_or(self.initial);
            if writer != NONE {
                self.all.is_committed[writer as usize] = true;
            }
        }
        true
    }

    /// Orders the versions of a list by its longest sound read, and finds the version that each
    /// read saw. A read is *sound* if it has no impossible value.
    fn resolve_list(&mut self, sightings: &mut Vec<Sighting<'a>>) {
        // The longest reads go first: a prefix of a sound read is sound too, and so need not be
        // searched for impossible values.
        sightings.sort_by_key(|sighting| Reverse(sighting.result.len()));
        let mut sound: &[usize] = &[];
        sightings.retain_mut(|sighting| {
            let Some(appended) = sighting.result.strip_prefix(&self.history.initial[..]) else {
                return self.reject(self.anomaly(AnomalyKind::GarbageRead, sighting));
            };
            sighting.values = appended.into();
            if !sound.starts_with(appended) {
                if let Some(anomaly) = self.impossible_value(sighting) {
                    return self.reject(anomaly);
                }
                if sound.is_empty() {
                    sound = appended;
                }
            }
            let own = self.writes[sighting.own.clone()]
                .iter()
                .map(|write| &write.value);
            let ends_with_own = own.rev().eq(appended.iter().rev().take(sighting.own.len()));
            ends_with_own || self.reject(self.anomaly(AnomalyKind::Internal, sighting))
        });
        if self.all.is_dirty && !self.writes.iter().all(|write| self.may_last(write)) {
            sightings.retain_mut(|sighting| self.keep_committed(sighting));
            sightings.sort_by_key(|sighting| Reverse(sighting.values.len()));
        }
        let Some(longest) = sightings.first() else {
            return;
        };
        let placed = self.place(longest);
        let mut versions = Vec::with_capacity(sightings.len());
        for sighting in &*sightings {
            let version = if longest.values.starts_with(&sighting.values) {
                self.version_in(&placed, sighting)
            } else {
                Err(self
                    .anomaly_between(AnomalyKind::IncompatibleOrder, sighting, longest)
                    .into())
            };
            versions.push(version.map_err(|anomaly| self.reject(*anomaly)));
        }
        let mut versions = versions.into_iter();
        sightings.retain_mut(|sighting| {
            let version = versions.next().and_then(Result::ok);
            sighting.version = version.unwrap_or(NONE);
            version.is_some() && !self.all.is_dirty
        });
        sightings.sort_unstable_by_key(|sighting| sighting.index);
    }

    /// The gravest anomaly among the values in a read of a list: a value that nobody appended, that
    /// occurs too often, or that an aborted transaction appended.
    fn impossible_value(&self, sighting: &Sighting<'_>) -> Option<Anomaly> {
        let mut values = sighting.values.to_vec();
        values.sort_unstable();
        let cases = values.chunk_by(usize::eq).filter_map(|same| {
            let writes = self.writes_of(same[0]);
            let mut aborted = writes.iter().filter(|write| !self.may_last(write));
            if writes.is_empty() {
                Some((AnomalyKind::GarbageRead, same[0], None))
            } else if same.len() > writes.len() {
                Some((AnomalyKind::DuplicateAppend, same[0], writes.first()))
            } else if !self.all.is_dirty && same.len() + aborted.clone().count() > writes.len() {
                Some((AnomalyKind::AbortedRead, same[0], aborted.next()))
            } else {
                None
            }
        });
        let (kind, value, write) = cases.min_by_key(|(kind, ..)| *kind)?;
        Some(match write {
            Some(write) => self.anomaly_of(kind, sighting, write),
            None => Anomaly {
                value: Some(value),
                ..self.anomaly(kind, sighting)
            },
        })
    }

    /// In the dirty pass, removes from a read of a list the values that may have been rolled back.
    /// Returns false if the read proves to be an anomaly.
    fn keep_committed(&mut self, sighting: &mut Sighting<'_>) -> bool {
        let mut kept = Vec::new();
        let mut dropped: Map<usize, usize> = Map::default();
        for (index, &value) in sighting.foreign().iter().enumerate() {
            let writes = self.writes_of(value);
            let mut doubtful = writes.iter().filter(|write| !self.may_last(write));
            let most_dropped = doubtful.clone().count();
            let is_kept = match (
                writes.iter().find(|write| self.may_last(write)),
                doubtful.next(),
            ) {
                (
                    Some(&Write {
                        writer: lasting, ..
                    }),
                    Some(doubtful),
                ) => {
                    let place = Place::DirtyList {
                        key: self.key,
                        read: sighting.index,
                        index,
                    };
                    let writers = [lasting, doubtful.writer].into();
                    let Some(writer) = self.ask(place, sighting.reader, value, writers) else {
                        // Until this value's writer is chosen, only the values before it are
                        // checked.
                        sighting.values = kept.into();
                        sighting.own = 0..0;
                        return true;
                    };
                    writer == lasting
                }
                (lasting, _) => lasting.is_some(),
            };
            if is_kept {
                kept.push(value);
            } else if *dropped
                .entry(value)
                .and_modify(|count| *count += 1)
                .or_insert(1)
                > most_dropped
            {
                return self.reject(self.anomaly(AnomalyKind::DuplicateAppend, sighting));
            }
        }
        kept.extend(
            self.writes[sighting.own.clone()]
                .iter()
                .map(|write| write.value),
        );
        sighting.values = kept.into();
        true
    }

    /// Ranks the versions in the longest read of a list. Returns the write of each of its values,
    /// up to the first value whose writer is undetermined or impossible.
    fn place(&mut self, longest: &Sighting<'_>) -> Vec<Write> {
        let mut placed: Vec<Write> = Vec::new();
        // The number of placed writes of each version.
        let mut counts = vec![0; self.all.key(self.key).versions.len()];
        let initial = self.initial;
        let mut last = initial;
        for index in 0..longest.values.len() {
            let Some(write) = self.write_at(longest, index, &counts) else {
                break;
            };
            counts[(write.version - initial) as usize] += 1;
            self.all.is_committed[write.writer as usize] = true;
            if write.ordinal == 0 {
                self.all.versions[last as usize].next = write.version;
                self.all.versions[write.version as usize].rank = self.all.version(last).rank + 1;
                last = write.version;
            }
            if let Some(previous) = placed.last() {
                self.overwrite(previous.writer, write.writer);
            }
            placed.push(write);
        }
        if let Some(previous) = placed.last() {
            // A list only grows, so the appends that were not placed come after the last placed
            // one. One dependency for each transaction is enough, at its first such append.
            for at in 0..self.writes.len() {
                let write = self.writes[at];
                if write.ordinal == counts[(write.version - initial) as usize] {
                    self.overwrite(previous.writer, write.writer);
                }
            }
        }
        let key = &mut self.all.keys[self.key as usize];
        key.last_placed = last;
        key.witness = longest.reader;
        placed
    }

    /// The write that appended the value at `index` of the longest read. `counts` has, for each
    /// version, the number of its writes that occur before that index.
    fn write_at(&mut self, longest: &Sighting<'_>, index: usize, counts: &[u32]) -> Option<Write> {
        let value = longest.values[index];
        let lasting = self
            .writes_of(value)
            .iter()
            .filter(|write| self.may_last(write));
        // A transaction's appends appear in the order in which it made them, so only its next
        // append can have supplied this value.
        let is_due =
            |write: &&Write| write.ordinal == counts[(write.version - self.initial) as usize];
        let mut due = lasting.clone().filter(is_due).copied();
        match (due.next(), due.next()) {
            (Some(only), None) => Some(only),
            (Some(_), Some(_)) => {
                let due: Vec<Write> = lasting.filter(is_due).copied().collect();
                let writers = due.iter().map(|write| write.writer).collect();
                let place = Place::List {
                    key: self.key,
                    index,
                };
                let writer = self.ask(place, longest.reader, value, writers)?;
                due.into_iter().find(|write| write.writer == writer)
            }
            (None, _) => {
                let write = lasting.clone().next()?;
                self.reject(self.anomaly_of(AnomalyKind::ReorderedAppends, longest, write));
                None
            }
        }
    }

    fn overwrite(&mut self, earlier: u32, later: u32) {
        if earlier != later {
            self.all.overwrites.push(Overwrite {
                key: self.key,
                earlier,
                later,
                excuse: Excuse::default(),
            });
        }
    }

    /// The version that `sighting` saw, which must be a prefix of the longest read. `placed` is the
    /// result of [`Self::place`]. Returns [`NONE`] if the read is longer than `placed`.
    fn version_in(&self, placed: &[Write], sighting: &Sighting<'_>) -> Result<u32, Box<Anomaly>> {
        let Some(seen) = placed.get(..sighting.values.len()) else {
            return Ok(NONE);
        };
        let (foreign, own) = seen.split_at(sighting.foreign().len());
        let is_own = |write: &Write| write.writer == sighting.reader;
        let writes_key = self.version_by(sighting.reader).is_some();
        if writes_key && (foreign.iter().any(is_own) || !own.iter().all(is_own)) {
            return Err(self.anomaly(AnomalyKind::Internal, sighting).into());
        }
        match foreign.last() {
            Some(last) if !last.is_final && !self.all.is_dirty => Err(self
                .anomaly_of(AnomalyKind::IntermediateRead, sighting, last)
                .into()),
            Some(last) => Ok(last.version),
            None => Ok(self.initial),
        }
    }

    /// Adds the reads to the observations, and finds non-repeatable reads and lost updates.
    fn finish(mut self, sightings: &[Sighting<'_>]) {
        let mut reads = Vec::new();
        // The last read of each transaction before its first write.
        let mut updates: Vec<&Sighting<'_>> = Vec::new();
        for own in sightings.chunk_by(|one, other| one.reader == other.reader) {
            let changed = own.iter().find(|later| later.foreign() != own[0].foreign());
            if let Some(changed) = changed {
                let anomaly =
                    self.anomaly_between(AnomalyKind::NonRepeatableRead, &own[0], changed);
                self.reject(Anomaly {
                    level: Isolation::ReadAtomic,
                    ..anomaly
                });
            }
            for sighting in own.iter().filter(|sighting| sighting.version != NONE) {
                let read = Read {
                    reader: sighting.reader,
                    version: sighting.version,
                    key: self.key,
                    excuse_for_seeing: Excuse::default(),
                    excuse_for_missing: Excuse::default(),
                };
                if changed.is_some() {
                    read.excuse_for_missing.grant_from(Isolation::ReadAtomic);
                }
                reads.push(read);
            }
            if self.version_by(own[0].reader).is_some() {
                let last = own.iter().rfind(|sighting| sighting.own.is_empty());
                updates.extend(last.filter(|sighting| sighting.version != NONE));
            }
        }
        reads.sort_by_key(|read| read.version);
        reads.dedup_by_key(|read| (read.version, read.reader));
        updates.sort_by_key(|update| update.version);
        for rivals in updates.chunk_by(|one, other| one.version == other.version) {
            self.note_updates(rivals, &reads);
        }
        for version in self.all.key(self.key).versions.clone() {
            let earlier = reads.partition_point(|read| read.version < version);
            self.all.versions[version as usize].first_read = narrow(self.all.reads.len() + earlier);
        }
        self.all.reads.append(&mut reads);
    }

    /// Handles `rivals`, the transactions that read the same version and then wrote the key. Two or
    /// more are a lost update. If there is only one, its version directly follows the one that it
    /// read.
    fn note_updates(&mut self, rivals: &[&Sighting<'_>], reads: &[Read]) {
        let version = rivals[0].version;
        if let [first, second, ..] = rivals {
            let anomaly = self.anomaly_between(AnomalyKind::LostUpdate, first, second);
            self.reject(Anomaly {
                level: Isolation::Snapshot,
                count: rivals.len() - 1,
                ..anomaly
            });
            for rival in rivals {
                let sought = (version, rival.reader);
                if let Ok(at) =
                    reads.binary_search_by_key(&sought, |read| (read.version, read.reader))
                {
                    reads[at].excuse_for_missing.grant_from(Isolation::Snapshot);
                }
            }
        } else if let Some(own) = self.version_by(rivals[0].reader)
            && self.all.version(version).next == NONE
            && self.all.version(own).rank == NONE
        {
            self.all.versions[version as usize].next = own;
        }
    }
}
