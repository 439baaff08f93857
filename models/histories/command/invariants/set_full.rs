//! Jepsen's `set-full` test: clients add elements to a set and read all of it, and each element is
//! judged by its own timeline. The check takes time linear in the size of the history, after
//! sorting the reads.
//!
//! An element is *known* once its add, or a read that has it, has returned. A read that is called
//! after that and lacks the element *misses* it. The element is *lost* if some read that misses it
//! was called after every read that has it. Otherwise it is *stable* if any read has it, and also
//! *stale* if any read misses it. If one operation returns at the very time at which another is
//! called, the two count as concurrent.
//!
//! Jepsen's checker differs from this one in three ways. It ignores elements that nobody added, or
//! whose add failed. It ignores staleness of less than a millisecond. And if the last read lacks an
//! element but was called before the element was known, Jepsen classifies the element as "never
//! read" even if an earlier read has it.

use std::cmp::Reverse;

/// An add that did not fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Add {
    /// The element. Elements are numbered from 0, and the check keeps a table up to the largest.
    pub element: usize,
    /// The time of the call.
    pub called_at: usize,
    /// The time of the acknowledgement, or none if the outcome is unknown.
    pub returned_at: Option<usize>,
}

/// A read that completed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Read {
    /// The elements, in any order.
    pub elements: Vec<usize>,
    /// The time of the call.
    pub called_at: usize,
    /// The time of the reply.
    pub returned_at: usize,
}

/// The operation that made an element known, by its index among the adds or among the reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Witness {
    /// This add of the element was acknowledged before any read returned the element.
    Add(usize),
    /// This read was the first to return the element.
    Read(usize),
}

/// The moment from which every read should have an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Known {
    /// The time at which the witness returned.
    pub time: usize,
    /// The operation that showed the element to exist.
    pub witness: Witness,
}

/// The verdict on one element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Some read has the element, and no read misses it.
    Stable,
    /// Some read misses the element, but the element reappears: a read that has it was called at
    /// the same time or later.
    Stale,
    /// The last read misses the element.
    Lost,
    /// No read has the element, and no read misses it.
    NeverRead,
    /// A read returned the element before any add of it was called, apart from adds that failed.
    Unexpected,
}

/// The timeline of one element. Reads are given by their indices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timeline {
    /// The number of the element.
    pub element: usize,
    /// The verdict on the element.
    pub fate: Fate,
    /// The moment from which reads should have the element, if there is one.
    pub known: Option<Known>,
    /// Of the reads that contain the element, the one that was called last.
    pub last_seen: Option<usize>,
    /// Of the reads that miss the element, the one that was called last. The time from
    /// [`Self::known`] to its call is the *stable latency* of a stale element.
    pub last_missed: Option<usize>,
    /// Of the reads that contain the element more than once, the one that was called first.
    pub duplicated: Option<usize>,
}

/// The facts about one element that a pass over the history collects.
#[derive(Clone, Default)]
struct Facts {
    first_add: Option<usize>,
    known: Option<Known>,
    last_seen: Option<usize>,
    duplicated: Option<usize>,
    /// The number of consecutive reads that have the element, counted backwards from the last read.
    streak: usize,
    /// The read in which the pass met the element most recently.
    met_in: Option<usize>,
}

impl Facts {
    fn learn(&mut self, time: usize, witness: Witness) {
        if self.known.is_none_or(|known| time < known.time) {
            self.known = Some(Known { time, witness });
        }
    }
}

/// The timeline of each element that was added or read, in the order of the elements.
pub fn check(adds: &[Add], reads: &[Read]) -> Vec<Timeline> {
    let read_elements = reads.iter().flat_map(|read| &read.elements);
    let elements = adds.iter().map(|add| &add.element).chain(read_elements);
    let mut all = vec![Facts::default(); elements.max().map_or(0, |largest| largest + 1)];
    for (index, add) in adds.iter().enumerate() {
        let facts = &mut all[add.element];
        facts.first_add = Some(add.called_at.min(facts.first_add.unwrap_or(usize::MAX)));
        if let Some(time) = add.returned_at {
            facts.learn(time, Witness::Add(index));
        }
    }
    let mut latest_first: Vec<usize> = (0..reads.len()).collect();
    latest_first.sort_by_key(|&read| Reverse(reads[read].called_at));
    for (rank, &read) in latest_first.iter().enumerate() {
        for &element in &reads[read].elements {
            let facts = &mut all[element];
            if facts.met_in.replace(read) == Some(read) {
                facts.duplicated = Some(read);
            }
            facts.learn(reads[read].returned_at, Witness::Read(read));
            facts.last_seen.get_or_insert(read);
            facts.streak += usize::from(facts.streak == rank);
        }
    }
    let called = |read: usize| reads[read].called_at;
    let timeline = |(element, facts): (usize, Facts)| {
        // The streak ends at the last read that lacks the element. This finds that read without
        // testing every read for every element.
        let last_lacking = latest_first.get(facts.streak).copied();
        let last_missed =
            last_lacking.filter(|&read| facts.known.is_some_and(|known| known.time < called(read)));
        let is_unexpected = facts
            .known
            .is_some_and(|known| facts.first_add.is_none_or(|added| known.time < added));
        let fate = match (facts.last_seen, last_missed) {
            _ if is_unexpected => Fate::Unexpected,
            (Some(seen), Some(missed)) if called(missed) <= called(seen) => Fate::Stale,
            (_, Some(_)) => Fate::Lost,
            (Some(_), None) => Fate::Stable,
            (None, None) => facts.first_add.map(|_| Fate::NeverRead)?,
        };
        Some(Timeline {
            element,
            fate,
            known: facts.known,
            last_seen: facts.last_seen,
            last_missed,
            duplicated: facts.duplicated,
        })
    };
    all.into_iter().enumerate().filter_map(timeline).collect()
}
