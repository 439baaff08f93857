//! Anomalies, their names, and the weakest level that forbids each.

use super::level::{ClientOrder, Isolation, Reads};

/// The reason why the transaction [`Dependency::from`] precedes the transaction
/// [`Dependency::to`]. A number is the key concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DependencyKind {
    /// `to` wrote a later version of the key than `from` did.
    WriteWrite(usize),
    /// `to` read a value that `from` wrote.
    WriteRead(usize),
    /// `to` wrote a later version of the key than `from` read: an anti-dependency.
    ReadWrite(usize),
    /// One client ran `from`, and later `to`.
    Session,
    /// `to` was called after `from` had returned.
    RealTime,
}

/// The evidence for the order of two versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The order follows from the reads and writes of the dependency's two transactions, or from
    /// those of the transaction whose version was read.
    Direct,
    /// The transaction with this index read the list, and its read shows the order.
    ReadBy(usize),
    /// The order is assumed, as one case of "either ... or ...". The assumption is that the
    /// transaction with this index wrote the key before the dependency's `to` did.
    SupposedAfter(usize),
    /// No read shows the order, but the opposite order leads to another anomaly.
    Inferred,
}

/// An edge between transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// The index of the earlier transaction.
    pub from: usize,
    /// The index of the later transaction.
    pub to: usize,
    /// The reason why `from` precedes `to`.
    pub kind: DependencyKind,
    /// The evidence for the order of versions on which the dependency relies.
    pub evidence: Evidence,
}

/// The class of a cycle by its dependencies on data, from grave to mild (Adya, and Elle).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CycleClass {
    /// Only write-write dependencies.
    #[default]
    G0,
    /// No anti-dependency.
    G1c,
    /// One anti-dependency.
    GSingle,
    /// Several anti-dependencies, but no two in a row.
    GNonadjacent,
    /// Two anti-dependencies in a row, as in write skew.
    G2Item,
}

/// The properties of a cycle that decide which levels forbid it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shape {
    /// Whether the cycle relies on session order, on real-time order, or on neither.
    pub order: ClientOrder,
    /// The class of the cycle by its dependencies on data.
    pub class: CycleClass,
}

impl Shape {
    pub(super) fn of(cycle: &[Dependency]) -> Self {
        let mut shape = Self::default();
        let mut has_anti = false;
        for (edge, next) in cycle.iter().zip(cycle.iter().cycle().skip(1)) {
            let mut own = Self::default();
            match edge.kind {
                DependencyKind::WriteWrite(_) => {}
                DependencyKind::WriteRead(_) => own.class = CycleClass::G1c,
                DependencyKind::ReadWrite(_) => {
                    own.class = if matches!(next.kind, DependencyKind::ReadWrite(_)) {
                        CycleClass::G2Item
                    } else if has_anti {
                        CycleClass::GNonadjacent
                    } else {
                        CycleClass::GSingle
                    };
                    has_anti = true;
                }
                DependencyKind::Session => own.order = ClientOrder::Session,
                DependencyKind::RealTime => own.order = ClientOrder::RealTime,
            }
            shape = shape.or(own);
        }
        shape
    }

    /// The shape to report for a cycle that has one of two shapes, if it is not known which. Takes
    /// the milder class and the stronger order of clients.
    pub(super) fn or(self, other: Self) -> Self {
        Self {
            order: self.order.max(other.order),
            class: self.class.max(other.class),
        }
    }

    pub(super) fn forbidden_by(self) -> Isolation {
        let reads = match self.class {
            CycleClass::G0 => Reads::Uncommitted,
            CycleClass::G1c => Reads::Committed,
            CycleClass::GSingle | CycleClass::GNonadjacent => Reads::Snapshot,
            CycleClass::G2Item => Reads::Serial,
        };
        Isolation::weakest_with(reads, self.order)
    }
}

/// The rule that an anomaly breaks. G1a, G1b and P4 are the names of phenomena in the literature on
/// isolation levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AnomalyKind {
    /// A read returns a value that nobody wrote, or lacks the key's initial value.
    GarbageRead,
    /// A list has a value more often than it was appended.
    DuplicateAppend,
    /// A list has a value that a transaction appended, but that transaction's earlier appends do
    /// not all precede it.
    ReorderedAppends,
    /// A read contradicts the writes of its own transaction.
    Internal,
    /// Of two reads of a list, neither is a prefix of the other.
    IncompatibleOrder,
    /// A read has a value of an aborted transaction: G1a.
    AbortedRead,
    /// A read sees a state of a key that the writing transaction went on to change: G1b.
    IntermediateRead,
    /// A transaction reads a key twice, and sees different writes of other transactions.
    NonRepeatableRead,
    /// A transaction sees one write of another transaction, but misses a second write of it.
    FracturedRead,
    /// A fractured read in which only the order of sessions shows that the missed write is later
    /// than the version that was read.
    FracturedReadBySessions,
    /// A transaction misses a write of its own session.
    StaleSessionRead,
    /// A transaction misses a write that precedes it by a chain of reads and sessions.
    CausalityViolation,
    /// A transaction reads a key and then writes it, and misses a write that another transaction
    /// made in between: P4.
    LostUpdate,
    /// Each transaction precedes the next, and the last precedes the first.
    Cycle(Shape),
    /// Values were written more than once, and every choice of their writers leaves an anomaly.
    NoPossibleWriter,
}

/// A kind of violation, with the smallest case that was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anomaly {
    /// The rule that the case breaks.
    pub kind: AnomalyKind,
    /// The weakest level that the case refutes.
    pub level: Isolation,
    /// The number of cases. Each read or dependency is blamed for at most one case at a level, so
    /// overlapping cycles may be counted as one.
    pub count: usize,
    /// The transactions on the cycles. Without a cycle: the reader, followed by any other
    /// transactions that are involved.
    pub transactions: Vec<usize>,
    /// The key of the wrong read, or the key whose order of writes is unknown.
    pub key: Option<usize>,
    /// The value to blame, if there is one.
    pub value: Option<usize>,
    /// The results of the wrong read, and of the read that it conflicts with, if any.
    pub reads: Vec<Vec<usize>>,
    /// The cycle that shows the anomaly, if it has one. If no read shows the order of two writes,
    /// there may be one cycle for each of the two orders.
    pub cycles: Vec<Vec<Dependency>>,
}

impl Anomaly {
    pub(super) fn new(kind: AnomalyKind, level: Isolation) -> Self {
        Self {
            kind,
            level,
            count: 1,
            transactions: Vec::new(),
            key: None,
            value: None,
            reads: Vec::new(),
            cycles: Vec::new(),
        }
    }

    /// Adds a cycle, rotated so that it begins with its earliest transaction.
    pub(super) fn with_cycle(mut self, mut cycle: Vec<Dependency>) -> Self {
        let first = (0..cycle.len()).min_by_key(|&at| cycle[at].from);
        cycle.rotate_left(first.unwrap_or(0));
        let known = self.transactions.len();
        for edge in &cycle {
            if !self.transactions[..known].contains(&edge.from) {
                self.transactions.push(edge.from);
            }
        }
        self.cycles.push(cycle);
        self
    }

    /// The name of the anomaly, after Adya and Elle where they have one.
    pub fn name(&self) -> String {
        let name = match self.kind {
            AnomalyKind::GarbageRead => "garbage-read",
            AnomalyKind::DuplicateAppend => "duplicate-elements",
            AnomalyKind::ReorderedAppends => "reordered-appends",
            AnomalyKind::Internal => "internal",
            AnomalyKind::IncompatibleOrder => "incompatible-order",
            AnomalyKind::AbortedRead => "G1a",
            AnomalyKind::IntermediateRead => "G1b",
            AnomalyKind::NonRepeatableRead => "non-repeatable-read",
            AnomalyKind::FracturedRead => "fractured-read",
            AnomalyKind::FracturedReadBySessions => "fractured-read-process",
            AnomalyKind::StaleSessionRead => "stale-session-read",
            AnomalyKind::CausalityViolation => "causality-violation",
            AnomalyKind::LostUpdate => "lost-update",
            AnomalyKind::NoPossibleWriter => "no-possible-writer",
            AnomalyKind::Cycle(Shape { class, order }) => {
                let class = match class {
                    CycleClass::G0 => "G0",
                    CycleClass::G1c => "G1c",
                    CycleClass::GSingle => "G-single",
                    CycleClass::GNonadjacent => "G-nonadjacent",
                    CycleClass::G2Item => "G2-item",
                };
                let order = match order {
                    ClientOrder::None => "",
                    ClientOrder::Session => "-process",
                    ClientOrder::RealTime => "-realtime",
                };
                return [class, order].concat();
            }
        };
        name.into()
    }

    /// A sort key for how hard the case is to understand. Inferred dependencies weigh most, because
    /// no read shows them.
    fn size(&self) -> impl Ord + use<> {
        let edges = || self.cycles.iter().flatten();
        let inferred = edges()
            .filter(|edge| edge.evidence == Evidence::Inferred)
            .count();
        let values: usize = self.reads.iter().map(Vec::len).sum();
        (inferred, self.transactions.len(), edges().count(), values)
    }
}

/// One anomaly for each kind and level that was found.
#[derive(Clone, Default)]
pub(super) struct Tally(pub(super) Vec<Anomaly>);

impl Tally {
    pub(super) fn add(&mut self, case: Anomaly) {
        let is_alike = |known: &&mut Anomaly| known.kind == case.kind && known.level == case.level;
        let Some(known) = self.0.iter_mut().find(is_alike) else {
            return self.0.push(case);
        };
        let count = known.count + case.count;
        if case.size() < known.size() {
            *known = case;
        }
        known.count = count;
    }

    pub(super) fn refutes(&self, level: Isolation) -> bool {
        self.0.iter().any(|anomaly| level.implies(anomaly.level))
    }

    /// The anomalies that a level forbids, one of each kind, the gravest first.
    pub(super) fn forbidden_by(mut self, level: Isolation) -> Vec<Anomaly> {
        self.0.retain(|anomaly| level.implies(anomaly.level));
        self.0.sort_by_key(|anomaly| (anomaly.level, anomaly.kind));
        let mut kinds: Vec<Anomaly> = Vec::new();
        for anomaly in self.0 {
            // The same cycle can be found at two levels, neither of which implies the other. If it
            // is the only case of this anomaly, it is not reported a second time.
            let is_told =
                |known: &Anomaly| !known.cycles.is_empty() && known.cycles == anomaly.cycles;
            if anomaly.count == 1 && kinds.iter().any(is_told) {
                continue;
            }
            // A kind appears at two levels if read uncommitted, which has a pass of its own, finds
            // the same cases again. So the counts are not added.
            match kinds.iter_mut().find(|known| known.kind == anomaly.kind) {
                Some(known) => known.count = known.count.max(anomaly.count),
                None => kinds.push(anomaly),
            }
        }
        kinds
    }
}
