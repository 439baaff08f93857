//! The check of all levels in one run, with the most effort for the requested level.

use std::collections::{BTreeMap, BTreeSet};

use quorate_histories::{Budget, Limit, Limits, Verdict};

use super::anomaly::{Anomaly, AnomalyKind, CycleClass, Shape, Tally};
use super::decision::{self, Order};
use super::effort::{Effort, modest_work};
use super::history::History;
use super::level::{ClientOrder, Isolation};
use super::observations::{Answers, Observations, Timeline};
use super::resolution::observe;
use super::writers;

/// The result of a check of isolation. Transactions are named by their index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The verdict at the requested level.
    pub verdict: Verdict,
    /// If valid, the transactions that took effect, in an order of commits that explains all reads.
    pub order: Vec<usize>,
    /// If invalid, each kind of anomaly that was found and that the level forbids, gravest first.
    pub anomalies: Vec<Anomaly>,
    /// False if a search for further anomalies ended early, so that there may be more.
    pub is_complete: bool,
    /// The verdict at every level. Levels other than the requested one get a bounded amount of
    /// work. If that is not enough, their verdict is unknown with [`Limit::Time`].
    pub levels: BTreeMap<Isolation, Verdict>,
}

impl Report {
    /// The result of a check that could not begin.
    pub fn unknown(limit: Limit) -> Self {
        Self {
            verdict: Verdict::Unknown(limit),
            order: Vec::new(),
            anomalies: Vec::new(),
            is_complete: false,
            levels: Isolation::ALL
                .map(|level| (level, Verdict::Unknown(limit)))
                .into(),
        }
    }

    /// The levels that hold and are not implied by a stronger level that holds. There can be
    /// several, since the levels are only partially ordered.
    pub fn strongest_levels(&self) -> Vec<Isolation> {
        let holds = |level: &Isolation| self.levels[level] == Verdict::Valid;
        let is_implied = |level: Isolation| {
            Isolation::ALL
                .iter()
                .any(|other| *other > level && holds(other) && other.implies(level))
        };
        Isolation::ALL
            .into_iter()
            .filter(|level| holds(level) && !is_implied(*level))
            .collect()
    }
}

/// Checks a history against an isolation level. The history itself counts towards the memory limit,
/// as estimated by [`History::bytes_to_check`].
pub fn check_history(history: &History, isolation: Isolation, limits: Limits) -> Report {
    if history.bytes_to_check() > limits.memory_bytes {
        return Report::unknown(Limit::Memory);
    }
    let budget = Budget::start(limits).without(history.bytes_to_check());
    let timeline = Timeline::new(history);
    let mut survey = Survey {
        asked: isolation,
        budget,
        modest_work: modest_work(history.size()),
        found: Tally::default(),
        cut_short: BTreeSet::new(),
        report: Report::unknown(Limit::Time),
    };
    let all = observe(&timeline, false, &Answers::default());
    survey.take_anomalies(&all);
    // Real time and sessions leave few orders open, and most stores respect them even where they
    // need not. So the strong levels are often the fastest way to show that a weak one holds.
    for level in [
        Isolation::StrictSerializable,
        Isolation::StrongSnapshot,
        Isolation::StrongSessionSerializable,
        Isolation::StrongSessionSnapshot,
    ] {
        survey.decide(&all, level, survey.modest_work);
    }
    for level in Isolation::ALL {
        if !matches!(
            level,
            Isolation::ReadUncommitted | Isolation::RepeatableRead
        ) {
            survey.examine(&all, level, survey.modest_work);
        }
    }
    if isolation != Isolation::ReadUncommitted {
        survey.insist(&all);
    }
    drop(all);
    if survey.verdict(Isolation::ReadUncommitted) != Verdict::Valid {
        let dirty = observe(&timeline, true, &Answers::default());
        survey.take_anomalies(&dirty);
        let is_asked = isolation == Isolation::ReadUncommitted;
        let work = if is_asked {
            usize::MAX
        } else {
            survey.modest_work
        };
        survey.examine(&dirty, Isolation::ReadUncommitted, work);
    }
    survey.finish()
}

struct Survey {
    asked: Isolation,
    budget: Budget,
    modest_work: usize,
    found: Tally,
    /// The levels at which the latest search for anomalies ended early.
    cut_short: BTreeSet<Isolation>,
    report: Report,
}

impl Survey {
    fn verdict(&self, level: Isolation) -> Verdict {
        self.report.levels[&level]
    }

    fn is_open(&self, level: Isolation) -> bool {
        matches!(self.verdict(level), Verdict::Unknown(_))
    }

    fn take_anomalies(&mut self, all: &Observations<'_>) {
        for anomaly in &all.anomalies.0 {
            self.add(anomaly.clone());
        }
    }

    fn add(&mut self, anomaly: Anomaly) {
        self.conclude(anomaly.level, Ok(None));
        self.found.add(anomaly);
    }

    /// Records the result at one level, and propagates it. If the level holds, so does every level
    /// that it implies. If it is violated, so is every level that implies it.
    fn conclude(&mut self, level: Isolation, result: Result<Option<Order>, Limit>) {
        if let Ok(Some(order)) = &result
            && level.implies(self.asked)
            && self.is_open(self.asked)
        {
            self.report.order = order.iter().map(|&at| at as usize).collect();
        }
        for (&other, verdict) in &mut self.report.levels {
            let is_open = matches!(verdict, Verdict::Unknown(_));
            *verdict = match result {
                Ok(Some(_)) if level.implies(other) => Verdict::Valid,
                Ok(None) if other.implies(level) => Verdict::Invalid,
                Err(limit) if is_open && other.implies(level) && level.implies(other) => {
                    Verdict::Unknown(limit)
                }
                Ok(_) | Err(_) => *verdict,
            };
        }
    }

    /// Searches for the verdict at a level, without collecting anomalies.
    fn decide(&mut self, all: &Observations<'_>, level: Isolation, work: usize) {
        if self.is_open(level) {
            let effort = &mut Effort::new(self.budget, work);
            let result = if all.questions.is_empty() {
                decision::decide(all, level, effort)
            } else {
                writers::search(all, level, effort).map(Result::ok)
            };
            self.conclude(level, result);
        }
    }

    /// Seeks the verdict at a level, and its anomalies if the requested level forbids them.
    fn examine(&mut self, all: &Observations<'_>, level: Isolation, work: usize) {
        if !self.asked.implies(level) {
            return self.decide(all, level, work);
        }
        if self.verdict(level) == Verdict::Valid {
            return;
        }
        let effort = &mut Effort::new(self.budget, work);
        let mut result = decision::explain(all, level, effort, &mut |anomaly, effort| {
            // One anomaly settles the verdict, and further ones are not worth a long search.
            effort.restrict(self.modest_work);
            self.add(anomaly);
        });
        if result.is_ok() && !all.questions.is_empty() && !self.found.refutes(level) {
            result = writers::search(all, level, effort)
                .map(|found| found.map_err(|anomaly| self.add(anomaly)).ok());
        }
        if result.is_ok() {
            self.cut_short.remove(&level);
        } else {
            self.cut_short.insert(level);
        }
        if !self.found.refutes(level) {
            self.conclude(level, result);
        }
    }

    /// Searches until the requested level holds, or has an anomaly, or a limit is reached.
    fn insist(&mut self, all: &Observations<'_>) {
        let asked = self.asked;
        let with_sessions = Isolation::weakest_with(asked.reads(), ClientOrder::Session);
        let mut work = self.modest_work;
        // The requested level also holds if its variant with sessions does. Either of the two may
        // be much easier to decide, so their searches take turns while both are undecided.
        while asked.client_order() == ClientOrder::None
            && self.verdict(asked) == Verdict::Unknown(Limit::Time)
            && self.verdict(with_sessions) == Verdict::Unknown(Limit::Time)
            && self.budget.check_time().is_ok()
        {
            work = work.saturating_mul(4);
            self.decide(all, with_sessions, work);
            self.examine(all, asked, work);
        }
        if !self.found.refutes(asked) {
            self.examine(all, asked, usize::MAX);
        }
    }

    fn finish(mut self) -> Report {
        // If the check of read uncommitted found no G0, a cycle of writes may depend on a write
        // that was rolled back. The cycle is then reported as G1c, a weaker claim that includes G0.
        let g0 = AnomalyKind::Cycle(Shape::default());
        let mut found = Tally::default();
        let is_g0_certain = self
            .found
            .0
            .iter()
            .any(|anomaly| anomaly.kind == g0 && anomaly.level == Isolation::ReadUncommitted);
        for mut anomaly in std::mem::take(&mut self.found.0) {
            if anomaly.kind == g0 && !is_g0_certain {
                anomaly.kind = AnomalyKind::Cycle(Shape {
                    class: CycleClass::G1c,
                    ..Shape::default()
                });
            }
            found.add(anomaly);
        }
        Report {
            verdict: self.verdict(self.asked),
            is_complete: self
                .cut_short
                .iter()
                .all(|&level| self.verdict(level) == Verdict::Valid),
            anomalies: found.forbidden_by(self.asked),
            ..self.report
        }
    }
}
