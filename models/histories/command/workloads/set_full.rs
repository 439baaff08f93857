//! The model `set-full`.

use quorate_histories::Verdict;

use super::{by_key, refute};
use crate::error::ModelError;
use crate::history::{History, Outcome, Record};
use crate::invariants::set_full::{self, Add, Fate, Read, Timeline, Witness};
use crate::models::{numbered, unknown};
use crate::report::{Finding, Report, counted, listed};
use crate::value::{Numbers, Value};

/// The operations on one set.
#[derive(Default)]
struct Operations<'a> {
    elements: Numbers<'a>,
    adds: Vec<Add>,
    reads: Vec<Read>,
    /// The record of each add.
    add_records: Vec<usize>,
    /// The record of each read.
    read_records: Vec<usize>,
}

impl<'a> Operations<'a> {
    fn add(&mut self, index: usize, record: &'a Record) -> Result<(), ModelError> {
        match (record.function.name(), record.result()) {
            ("add" | "broadcast", _) if record.outcome == Outcome::Failed => {}
            ("add" | "broadcast", result) => {
                self.adds.push(Add {
                    element: self.elements.of(&record.argument),
                    called_at: record.called,
                    returned_at: result.map(|_| record.returned),
                });
                self.add_records.push(index);
            }
            ("read" | "get", None) => {}
            ("read" | "get", Some(result)) => {
                self.reads.push(Read {
                    elements: numbered(result, &mut self.elements)?,
                    called_at: record.called,
                    returned_at: record.returned,
                });
                self.read_records.push(index);
            }
            (_, _) => return unknown(record, "add or read"),
        }
        Ok(())
    }

    fn witness(&self, timeline: &Timeline) -> Option<usize> {
        Some(match timeline.known?.witness {
            Witness::Add(add) => self.add_records[add],
            Witness::Read(read) => self.read_records[read],
        })
    }

    /// One finding for `all` the elements that have this fault. It shows the operations that prove
    /// the fault for the first element.
    fn finding(&self, records: &[Record], fault: Fault, all: &[&Timeline]) -> Option<Finding> {
        let first = *all.first()?;
        let element = self.elements.values[first.element];
        let read = |read: Option<usize>| read.map(|read| self.read_records[read]);
        let witness = self.witness(first);
        let seen = read(first.last_seen);
        let missed = read(first.last_missed);
        let (name, summary, shown) = match fault {
            Fault::Lost => (
                "lost",
                "known to be added, but gone by the last read",
                [witness, seen, missed],
            ),
            Fault::Stale => (
                "stale",
                "known to be added, but missing for a time",
                [witness, missed, None],
            ),
            Fault::Duplicated => (
                "duplicated",
                "more than once in one read",
                [read(first.duplicated), None, None],
            ),
            Fault::Unexpected => {
                let key = &records[witness?].key;
                let is_add = |one: &Record| {
                    one.function.names_addition() && one.argument == *element && one.key == *key
                };
                let add = records.iter().position(is_add);
                (
                    "unexpected",
                    "read, but not added by then",
                    [witness, add, None],
                )
            }
        };
        let mut operations: Vec<usize> = shown.into_iter().flatten().collect();
        operations.dedup();
        let remark = |&at: &usize| match fault {
            _ if records[at].function.names_addition() => String::new(),
            Fault::Duplicated => format!("has {element} more than once"),
            Fault::Lost if Some(at) == missed => format!("lacks {element}"),
            Fault::Lost if Some(at) == seen => format!("the last read that has {element}"),
            Fault::Stale if Some(at) == missed => format!("the last read that lacks {element}"),
            Fault::Lost | Fault::Stale | Fault::Unexpected => format!("has {element}"),
        };
        let mut values: Vec<Value> = all
            .iter()
            .map(|one| self.elements.values[one.element].clone())
            .collect();
        values.sort_unstable();
        Some(Finding {
            name: format!("{name}-element"),
            key: records[operations[0]].key.clone(),
            summary: format!("{summary}: {}", listed(&values)),
            remarks: operations.iter().map(remark).collect(),
            operations,
            count: all.len(),
            values,
            ..Finding::default()
        })
    }
}

/// The kinds of findings, the gravest first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    Lost,
    Unexpected,
    Duplicated,
    Stale,
}

impl Fault {
    fn is_in(self, timeline: &Timeline) -> bool {
        match self {
            Self::Lost => timeline.fate == Fate::Lost,
            Self::Unexpected => timeline.fate == Fate::Unexpected,
            Self::Duplicated => timeline.duplicated.is_some(),
            Self::Stale => timeline.fate == Fate::Stale,
        }
    }
}

/// Counts of the elements of all sets, by what happened to them.
#[derive(Default)]
struct Census {
    /// For each element that was read and not lost, how long reads kept missing it after it was
    /// known to be added. This is 0 if no read missed it.
    latencies: Vec<usize>,
    stale: usize,
    lost: usize,
    never_read: usize,
}

impl Census {
    fn count(&mut self, history: &History, reads: &[Read], timeline: &Timeline) {
        let clock = |time: usize| history.clock.get(time).copied().unwrap_or(time);
        match timeline.fate {
            Fate::Stable | Fate::Stale => {
                let missed = timeline.last_missed.zip(timeline.known);
                self.stale += usize::from(missed.is_some());
                self.latencies.push(missed.map_or(0, |(read, known)| {
                    clock(reads[read].called_at).saturating_sub(clock(known.time))
                }));
            }
            Fate::Lost => self.lost += 1,
            Fate::NeverRead => self.never_read += 1,
            Fate::Unexpected => {}
        }
    }

    fn remarks(mut self, is_linearizable: bool) -> Vec<String> {
        let stable = self.latencies.len();
        let mut remarks = vec![format!(
            "{} stable ({} of them stale), {} lost, {} never read",
            counted(stable, "element"),
            self.stale,
            self.lost,
            self.never_read
        )];
        if self.stale > 0 {
            self.latencies.sort_unstable();
            let [median, high, higher, longest] = [50, 95, 99, 100]
                .map(|percent| self.latencies[(stable * percent / 100).min(stable - 1)]);
            remarks.push(format!(
                "stable latencies, in the history's unit of time, or else in events: \
                 median {median}, 95 % {high}, 99 % {higher}, longest {longest}"
            ));
            if !is_linearizable {
                remarks.push("--linearizable makes a stale element a violation".into());
            }
        }
        remarks
    }
}

pub(crate) fn check(history: &History, is_linearizable: bool) -> Result<Report<'_>, ModelError> {
    let records = &history.records;
    let criterion = if is_linearizable {
        "linearizable by element"
    } else {
        "eventually consistent"
    };
    let mut report = Report::new(history, "set-full", criterion);
    let mut census = Census::default();
    let mut has_read = false;
    for part in by_key(records) {
        let mut set = Operations::default();
        for index in part {
            let added = set.add(index, &records[index]);
            added.map_err(|error| error.at(records[index].place()))?;
        }
        has_read |= !set.reads.is_empty();
        let timelines = set_full::check(&set.adds, &set.reads);
        for timeline in &timelines {
            census.count(history, &set.reads, timeline);
        }
        let faults = [Fault::Lost, Fault::Unexpected, Fault::Duplicated];
        for fault in faults
            .into_iter()
            .chain(is_linearizable.then_some(Fault::Stale))
        {
            let all: Vec<_> = timelines.iter().filter(|one| fault.is_in(one)).collect();
            if let Some(finding) = set.finding(records, fault, &all) {
                refute(&mut report, finding);
            }
        }
    }
    if has_read {
        if report.verdict == Verdict::Valid && census.latencies.is_empty() {
            report.declare_vacuous("no read has an element, and none had to have one".into());
        }
        report.remarks = census.remarks(is_linearizable);
    }
    Ok(report)
}
