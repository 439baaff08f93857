//! The versions of each key, their order as far as reads show it, and the version of each read.
//!
//! A read or a dependency that is to blame for an anomaly is *excused* at the levels that the
//! anomaly refutes. The check continues without the excused constraint, so it finds further
//! anomalies instead of the same anomaly under milder names. Leaving out a constraint never creates
//! an anomaly.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use super::anomaly::Tally;
use super::history::{History, Map, NONE, narrow};
use super::level::{Isolation, Levels};

/// A history, with the order of its transactions by time and within each session.
pub(super) struct Timeline<'a> {
    pub(super) history: &'a History,
    /// The transactions, in the order in which they probably took effect.
    pub(super) by_time: Vec<u32>,
    /// For each transaction, the committed one before it in its session, or [`NONE`].
    pub(super) predecessors: Vec<u32>,
}

impl<'a> Timeline<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        let mut by_time: Vec<u32> = (0..narrow(history.headers.len())).collect();
        by_time.sort_by_key(|&at| history.header(at).likely_time());
        Self {
            history,
            by_time,
            predecessors: history.session_predecessors(),
        }
    }
}

/// The levels at which a constraint is left out.
#[derive(Default)]
pub(super) struct Excuse(Cell<Levels>);

impl Excuse {
    pub(super) fn applies_at(&self, level: Isolation) -> bool {
        self.0.get().contains(level)
    }

    pub(super) fn grant_from(&self, weakest: Isolation) {
        let mut levels = self.0.get();
        levels.add_from(weakest);
        self.0.set(levels);
    }
}

/// The state of a key after all writes of one transaction, or before any write.
pub(super) struct Version {
    /// [`NONE`] for the initial version.
    pub(super) writer: u32,
    /// The position of this version in the known part of the key's order. The initial version has
    /// rank 0, and the versions in the longest read of a list follow. All other versions are
    /// *unplaced*: they come later, in an unknown order, and have the rank [`NONE`].
    pub(super) rank: u32,
    /// The version that directly follows this one. This is the version of the next rank, if there
    /// is one. Otherwise, if exactly one transaction read this version and then wrote the key, it
    /// is that transaction's version. Otherwise it is [`NONE`].
    pub(super) next: u32,
    pub(super) first_read: u32,
    /// The levels at which this version is left out of the search for an order.
    pub(super) excuse: Excuse,
}

/// A read by a committed transaction of a version that it did not write.
pub(super) struct Read {
    pub(super) reader: u32,
    pub(super) version: u32,
    pub(super) key: u32,
    /// The levels at which the reader need not follow the writer.
    pub(super) excuse_for_seeing: Excuse,
    /// The levels at which the reader need not precede the writers of later versions.
    pub(super) excuse_for_missing: Excuse,
}

/// The fact that `earlier` appended to the list at `key` before `later` did. Either the longest
/// read shows both appends in this order, or it ends with the append of `earlier` and lacks that of
/// `later`.
pub(super) struct Overwrite {
    pub(super) key: u32,
    pub(super) earlier: u32,
    pub(super) later: u32,
    pub(super) excuse: Excuse,
}

pub(super) struct KeyVersions {
    pub(super) name: usize,
    pub(super) is_list: bool,
    /// The indices of the key's versions: first the initial one, then the others sorted by writer.
    pub(super) versions: Range<u32>,
    /// The version of the highest rank.
    pub(super) last_placed: u32,
    /// The transaction with the longest read of a list.
    pub(super) witness: u32,
    /// The levels at which this key is left out of the search for an order.
    pub(super) excuse: Excuse,
}

/// The occurrence of a value in a read.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Place {
    /// All reads of a value from a register by one transaction.
    Register { key: u32, reader: u32, value: usize },
    /// An index in the longest read of a list, and so in all its prefixes.
    List { key: u32, index: usize },
    /// An index in one read of a list, at read uncommitted.
    DirtyList { key: u32, read: usize, index: usize },
}

/// A value that was read, and that more than one transaction may have written.
#[derive(Clone)]
pub(super) struct Question {
    pub(super) place: Place,
    pub(super) key: usize,
    pub(super) value: usize,
    pub(super) reader: u32,
    /// The possible writers. [`NONE`] stands for the initial value.
    pub(super) writers: Rc<[u32]>,
}

/// The writer that was chosen for each occurrence of a value with several possible writers.
pub(super) type Answers = Map<Place, u32>;

pub(super) struct Observations<'a> {
    pub(super) timeline: &'a Timeline<'a>,
    /// True in the check of read uncommitted, which records only the order of committed appends.
    pub(super) is_dirty: bool,
    pub(super) keys: Vec<KeyVersions>,
    pub(super) versions: Vec<Version>,
    /// The reads, sorted by the version that they saw.
    pub(super) reads: Vec<Read>,
    pub(super) overwrites: Vec<Overwrite>,
    /// True for a transaction that is known to have committed, or whose write was read. The others
    /// are taken as aborted, which cannot cause an anomaly.
    pub(super) is_committed: Vec<bool>,
    /// The anomalies that show on a single key, without a dependency graph.
    pub(super) anomalies: Tally,
    /// The values whose writer has not been chosen yet. The reads of these values are left out.
    pub(super) questions: Vec<Question>,
}

impl Observations<'_> {
    pub(super) fn version(&self, index: u32) -> &Version {
        &self.versions[index as usize]
    }

    pub(super) fn read(&self, index: u32) -> &Read {
        &self.reads[index as usize]
    }

    pub(super) fn key(&self, index: u32) -> &KeyVersions {
        &self.keys[index as usize]
    }

    pub(super) fn has_committed(&self, transaction: u32) -> bool {
        transaction != NONE && self.is_committed[transaction as usize]
    }

    /// True if the times say little about the order of commits, as in a file that lists one session
    /// after the other. This is assumed if over a tenth of the reads appear to happen no later than
    /// the write that they read.
    pub(super) fn has_useless_times(&self) -> bool {
        let history = self.timeline.history;
        let is_early = |read: &&Read| {
            let writer = self.version(read.version).writer;
            if writer == NONE {
                return false;
            }
            let reader = history.header(read.reader);
            let writer = history.header(writer);
            reader.returned_at() <= Some(writer.called_at)
                || reader.likely_time() == writer.likely_time()
        };
        self.reads.iter().filter(is_early).count() > self.reads.len() / 10
    }

    /// The reads of `version` that are not excused at this level, and so must precede all later
    /// versions.
    pub(super) fn binding_reads(
        &self,
        version: u32,
        level: Isolation,
    ) -> impl Iterator<Item = u32> {
        let next = self.versions.get(version as usize + 1);
        let end = next.map_or(narrow(self.reads.len()), |next| next.first_read);
        (self.version(version).first_read..end)
            .filter(move |&read| !self.read(read).excuse_for_missing.applies_at(level))
    }

    /// The committed versions of a key whose position in the order no read shows.
    pub(super) fn unplaced(&self, key: &KeyVersions) -> impl Iterator<Item = u32> {
        key.versions.clone().filter(|&at| {
            self.version(at).rank == NONE && self.has_committed(self.version(at).writer)
        })
    }
}
