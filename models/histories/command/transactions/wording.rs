//! Anomalies of transactions in words, with the keys and values that show them.

use std::collections::BTreeSet;

use super::{Codec, name_of, steps};
use crate::history::Record;
use crate::isolation::{Anomaly, AnomalyKind, CycleClass, Dependency, DependencyKind, Evidence};
use crate::report::{Case, Finding};
use crate::value::{Value, brief, shortened};

/// The maximum number of candidates that a finding lists as writers of a value.
const WRITERS_LISTED: usize = 8;

pub(super) struct Wording<'a> {
    pub(super) records: &'a [Record],
    pub(super) codec: &'a Codec<'a>,
}

/// The number of transactions for which the "either ... or ..." cases of an anomaly assume an order
/// of writes.
fn supposed_writers(anomaly: &Anomaly) -> usize {
    let mut writers = BTreeSet::new();
    for edge in anomaly.cycles.iter().flatten() {
        if let Evidence::SupposedAfter(earlier) = edge.evidence {
            writers.extend([earlier, edge.to]);
        }
    }
    writers.len()
}

fn cycle_summary(anomaly: &Anomaly, class: CycleClass) -> String {
    let is_anti = |edge: &Dependency| matches!(edge.kind, DependencyKind::ReadWrite(_));
    let kind = match class {
        CycleClass::G0 => "a cycle of writes",
        CycleClass::G1c => "a circular flow of information",
        CycleClass::GSingle => "a cycle with one missed write",
        CycleClass::GNonadjacent => "a cycle with several missed writes, no two in a row",
        CycleClass::G2Item => "a cycle with two missed writes in a row",
    };
    match &anomaly.cycles[..] {
        [only] if only.len() == 2 && only.iter().all(is_anti) => {
            "write skew; each of two transactions missed a write of the other".into()
        }
        [_] => format!("{kind}; each transaction precedes the next, and the last the first"),
        _ if supposed_writers(anomaly) > 2 => {
            "no read shows the order of two runs of writes, in which each writer read the one \
             before, and each order closes a cycle"
                .into()
        }
        _ => "no read shows the order of two writes, and each order closes a cycle".into(),
    }
}

impl Wording<'_> {
    pub(super) fn finding(&self, anomaly: &Anomaly) -> Finding {
        let mut finding = Finding {
            name: anomaly.name(),
            key: anomaly
                .key
                .map(|key| self.codec.value(key))
                .unwrap_or_default(),
            summary: self.summary(anomaly),
            count: anomaly.count,
            refutes: Some(name_of(anomaly.level)),
            ..Finding::default()
        };
        if anomaly.cycles.is_empty() {
            finding.operations = anomaly
                .transactions
                .iter()
                .copied()
                .take(1 + WRITERS_LISTED)
                .collect();
        }
        for (cycle, word) in anomaly.cycles.iter().zip(["either", "or"]) {
            finding.cases.extend(cycle.iter().find_map(|edge| {
                let heading = format!("{word} {}, and then:", self.supposition(edge)?);
                Some(Case {
                    heading,
                    first: finding.operations.len(),
                })
            }));
            finding
                .operations
                .extend(cycle.iter().map(|edge| edge.from));
            finding
                .edges
                .extend(cycle.iter().map(|edge| self.reason(edge)));
        }
        finding
    }

    fn summary(&self, anomaly: &Anomaly) -> String {
        let read = |at: usize| {
            anomaly
                .reads
                .get(at)
                .map_or(String::new(), |read| self.content(read))
        };
        let first = read(0);
        let second = read(1);
        // The reader is listed before the writer, although it usually ran later.
        let writer = anomaly.transactions.get(1).map_or(String::new(), |&at| {
            format!(" ({})", self.records[at].place())
        });
        let value = anomaly.value.map(|value| brief(&self.codec.value(value)));
        let has_value = value.is_some();
        let value = value.unwrap_or_default();
        match anomaly.kind {
            AnomalyKind::GarbageRead if has_value => {
                format!("a read returned {value}, which nobody appended")
            }
            AnomalyKind::GarbageRead if self.codec.has_lists => {
                format!("a read returned {first}, which no appends can make of the initial list")
            }
            AnomalyKind::GarbageRead => format!("a read returned {first}, which nobody wrote"),
            AnomalyKind::DuplicateAppend => {
                format!("{value} occurs in the read {first} more often than it was appended")
            }
            AnomalyKind::ReorderedAppends => {
                format!("in the read {first}, {value} is out of its transaction's order of appends")
            }
            AnomalyKind::Internal => {
                format!("a read returned {first}, which contradicts its own transaction's writes")
            }
            AnomalyKind::IncompatibleOrder => {
                format!("of the reads {first} and {second}, neither is a prefix of the other")
            }
            AnomalyKind::AbortedRead => {
                format!("a read returned {value}, the write of a transaction that failed{writer}")
            }
            AnomalyKind::IntermediateRead => {
                format!("a read saw {value}, an intermediate write of a transaction{writer}")
            }
            AnomalyKind::NonRepeatableRead => {
                format!("one transaction read {first}, and then {second}")
            }
            AnomalyKind::FracturedRead | AnomalyKind::FracturedReadBySessions => {
                "a transaction saw one write of another, and missed a second".into()
            }
            AnomalyKind::StaleSessionRead => {
                "a transaction missed a write of its own session".into()
            }
            AnomalyKind::CausalityViolation => {
                "a transaction missed a write that causally precedes it".into()
            }
            AnomalyKind::LostUpdate if anomaly.cycles.is_empty() => {
                format!("both transactions read {first}, and then both wrote the key")
            }
            AnomalyKind::LostUpdate => {
                "a transaction read the key and wrote it, and missed a write in between".into()
            }
            AnomalyKind::NoPossibleWriter => format!(
                "values were written more than once, and every choice of their writers leaves an \
                 anomaly; the search ended at {value}, whose reader and writers follow"
            ),
            AnomalyKind::Cycle(shape) => cycle_summary(anomaly, shape.class),
        }
    }

    fn content(&self, read: &[usize]) -> String {
        let values: Vec<String> = read
            .iter()
            .map(|&number| self.codec.value(number).to_string())
            .collect();
        let values = values.join(" ");
        shortened(
            if self.codec.has_lists {
                format!("[{values}]")
            } else {
                values
            },
            60,
        )
    }

    /// The values that a transaction read from a key if `of_reads` is set, and otherwise the values
    /// that it wrote to the key.
    fn values(&self, transaction: usize, key: &Value, of_reads: bool) -> Vec<&Value> {
        let steps = steps(&self.records[transaction]).unwrap_or_default().iter();
        let steps = steps.filter_map(|step| step.tuple("").ok());
        let matching =
            steps.filter(|[function, own, _]| own == key && function.names_read_step() == of_reads);
        matching.map(|[_, _, value]| value).collect()
    }

    /// The writes of a transaction to a key that others can see, as text: all its appends to a
    /// list, or its last write of a register.
    fn written(&self, transaction: usize, key: &Value) -> String {
        let values = self.values(transaction, key, false);
        let visible = if self.codec.has_lists {
            0
        } else {
            values.len().saturating_sub(1)
        };
        let values: Vec<String> = values[visible..].iter().map(ToString::to_string).collect();
        shortened(values.join(" and "), 60)
    }

    /// The result of a read of `key` by `reader`, as text. Prefers a read that contains the last
    /// write of `writer` if `has_write` is set, and otherwise a read that lacks that write.
    fn read(&self, reader: usize, key: &Value, writer: usize, has_write: bool) -> String {
        let reads = self.values(reader, key, true);
        let last_write = self.values(writer, key, false).pop();
        let has = |read: &Value| match read.items("") {
            Ok(items) if self.codec.has_lists => {
                last_write.is_some_and(|value| items.contains(value))
            }
            Ok(_) | Err(_) => Some(read) == last_write,
        };
        let read = reads
            .iter()
            .find(|read| has(read) == has_write)
            .or(reads.first());
        read.map_or(String::new(), |read| brief(read))
    }

    /// Describes the order of two writes that this dependency assumes. None if it assumes no order.
    fn supposition(&self, edge: &Dependency) -> Option<String> {
        let Evidence::SupposedAfter(earlier) = edge.evidence else {
            return None;
        };
        let (DependencyKind::WriteWrite(key) | DependencyKind::ReadWrite(key)) = edge.kind else {
            return None;
        };
        let key = self.codec.value(key);
        let write =
            |at: usize| format!("{} ({})", self.written(at, &key), self.records[at].place());
        Some(format!(
            "{} was written before {}",
            write(earlier),
            write(edge.to)
        ))
    }

    /// The reason why a transaction precedes the next. The first two letters become the label of
    /// the edge on the HTML page.
    fn reason(&self, edge: &Dependency) -> String {
        let Dependency {
            from,
            to,
            kind,
            evidence,
        } = *edge;
        let wrote = if self.codec.has_lists {
            "appended"
        } else {
            "wrote"
        };
        let reason = match kind {
            DependencyKind::WriteWrite(key) => {
                let key = self.codec.value(key);
                let first = self.written(from, &key);
                let second = self.written(to, &key);
                format!(
                    "ww: {wrote} {first} to key {}, before the next {wrote} {second}",
                    brief(&key)
                )
            }
            DependencyKind::WriteRead(key) => {
                let key = self.codec.value(key);
                let written = self.written(from, &key);
                let read = self.read(to, &key, from, true);
                format!(
                    "wr: {wrote} {written} to key {}, and the next read {read}",
                    brief(&key)
                )
            }
            DependencyKind::ReadWrite(key) => {
                let key = self.codec.value(key);
                let read = self.read(from, &key, to, false);
                let written = self.written(to, &key);
                format!(
                    "rw: read {read} from key {}, before the next {wrote} {written}",
                    brief(&key)
                )
            }
            DependencyKind::Session => format!(
                "so: process {} ran this one before the next",
                self.records[from].client
            ),
            DependencyKind::RealTime => "rt: returned before the next was called".into(),
        };
        match (evidence, kind) {
            (Evidence::ReadBy(reader), DependencyKind::WriteWrite(key)) => {
                let reads = self
                    .values(reader, &self.codec.value(key), true)
                    .into_iter();
                let longest = reads.max_by_key(|read| read.items("").map_or(0, <[Value]>::len));
                let longest = longest.map_or(String::new(), brief);
                format!(
                    "{reason}, as the read {longest} shows ({})",
                    self.records[reader].place()
                )
            }
            (Evidence::Inferred, _) => reason + " (the other order of these writes fails too)",
            (Evidence::Direct | Evidence::SupposedAfter(_) | Evidence::ReadBy(_), _) => reason,
        }
    }
}
