//! Proves that the invariants of a specification are inductive, for sorts of any size.
//!
//! A proof passes through four files: `lowering.rs` removes functions and quorums (which leaves
//! *flat* formulas), `obligations.rs` says what has to be shown, `normal_form.rs` moves negations
//! inward, and `grounding.rs` turns instances of quantified formulas into clauses for the SAT
//! solver.
//!
//! None of them loses a counterexample. If a step leads from a state with all invariants to one
//! without, then the first state satisfies the flat formulas of some obligation, hence their normal
//! form, and hence all clauses. So if the clauses of each obligation contradict each other, there
//! is no such step.
//!
//! `instances.rs` and `solver.rs` choose the instances, and a wrong choice proves nothing false.
//! `solver.rs` is trusted for two things only: to name the 0 of each sort first, and to report no
//! contradiction that rests on a limit of the sizes.
//!
//! An induction that succeeds is not yet PROVED: `vacuity.rs` and the [runs](crate::runs) must show
//! that it is not vacuous, and `dependencies.rs` says what it rests on. If it fails, the runs try
//! to tell why.

mod conjuncts;
mod counterexample;
mod dependencies;
mod flat_formula;
mod grounding;
mod instances;
mod lowering;
mod normal_form;
mod obligations;
mod smtlib;
mod solver;
mod structure;
mod vacuity;
mod work_limit;

use crate::logic::System;
use crate::remarks::Remark;
use crate::report::{Cause, Counterexample, Failure, GuardReport, Report, Run};
use crate::runs::{self, Evidence, Refutation};
use crate::source::Source;
use crate::work_meter::Meter;
use dependencies::Dependencies;
use grounding::Clauses;
use lowering::Theory;
use obligations::Obligation;
use solver::Answer;
pub use solver::Effort;
use structure::Structure;
use vacuity::Vacuity;

/// The rough cost of stating one obligation, in steps of work.
const STEPS_PER_OBLIGATION: u64 = 500;

/// The obligations of a specification, and the means to try them.
pub(crate) struct Prover<'a> {
    source: &'a Source,
    system: &'a System,
    theory: Theory,
    effort: Effort,
    /// The work on all obligations together.
    meter: Meter,
    /// The premises that the obligations so far have needed, if remarks are wanted.
    needs: Option<Dependencies>,
}

impl<'a> Prover<'a> {
    pub(crate) fn new(source: &'a Source, system: &'a System, effort: Effort) -> Self {
        let theory = Theory::new(system);
        Self {
            source,
            system,
            theory,
            effort,
            meter: Meter::default(),
            needs: None,
        }
    }

    /// Adds the work on the obligations to a meter.
    pub(crate) fn metered(self, meter: &Meter) -> Self {
        let meter = meter.clone();
        Self { meter, ..self }
    }

    /// Tries the induction, and then either shows that it is not vacuous, or looks for a run that
    /// explains why it fails.
    pub(crate) fn prove(mut self) -> Report {
        self.needs = Some(Dependencies::default());
        let source = self.source;
        let system = self.system;
        self.prove_or(|_| runs::refute(source, system))
    }

    /// As [`Prover::prove`], with the same verdict, but spends no work on remarks.
    pub(crate) fn prove_without_remarks(self) -> Report {
        let source = self.source;
        let system = self.system;
        self.prove_or(|_| runs::refute(source, system))
    }

    /// As [`Prover::prove`], but reports only the first obligation that fails, and looks for no
    /// run that breaks a safety property.
    pub(crate) fn prove_up_to_failure(mut self) -> Report {
        self.needs = Some(Dependencies::default());
        self.prove_or(|first| Refutation {
            broken: vec![first.clone()],
            gave_up: None,
        })
    }

    /// If an obligation fails, `explain` may return the failures to report in place of all others.
    fn prove_or(mut self, explain: impl Fn(&Failure) -> Refutation) -> Report {
        let source = self.source;
        let system = self.system;
        let mut report = self.try_induction(explain);
        // A small cluster shows that the axioms are satisfiable. Without one, the solver has to
        // show that.
        if !runs::has_cluster(system) {
            report.failures.splice(..0, self.try_axioms());
        }
        if !report.failures.is_empty() {
            return report;
        }
        let sorts = &system.vocabulary.sorts;
        let mut vacuity = Vacuity::new(&mut self);
        let limits = vacuity.limited_sorts();
        report.failures = vacuity.failures(&limits);
        report.limited_sorts = limits
            .iter()
            .map(|&(sort, limit)| (sorts[sort].name.clone(), limit))
            .collect();
        if !report.failures.is_empty() {
            return report;
        }
        let alarms = vacuity.alarms();
        let mut evidence = Evidence::seek(source, system, &alarms, &vacuity.modes());
        report.runs = evidence.count();
        report.failures = evidence.failures();
        // If an action never happens, remarks would only list the consequences of that.
        if !report.failures.is_empty() {
            return report;
        }
        report.failures = runs::unguarded::failures(source, system, &alarms);
        // The premise of a property that nothing can break often never holds, for the same reason.
        if report.failures.is_empty() {
            report.failures = evidence.failures_of_modes_and_premises();
            if !report.failures.is_empty() {
                return report;
            }
        }
        if let Some(needs) = &self.needs {
            evidence.seek_details();
            report.remarks = evidence.remarks();
            // A vacuous safety property needs nothing, and to list all that would bury the cause.
            if report.failures.is_empty() {
                report.remarks.extend(needs.remarks(source, system));
            }
            let marked = system
                .invariants
                .iter()
                .filter(|invariant| invariant.is_by_construction);
            let names = marked.map(|property| property.formula.name.clone());
            report.remarks.extend(names.map(Remark::ByConstruction));
            report.remarks.sort();
            report.remarks.dedup();
        }
        report
    }

    /// The runs which show that the specification does something.
    pub(crate) fn runs(mut self) -> Vec<Run> {
        let mut vacuity = Vacuity::new(&mut self);
        let alarms = vacuity.alarms();
        let modes = vacuity.modes();
        Evidence::seek(self.source, self.system, &alarms, &modes).runs()
    }

    /// The first obligation of one invariant that fails. All obligations are stated, since that
    /// extends the theory, and the solver should get the same question as in a whole proof.
    pub(crate) fn try_invariant(mut self, name: &str) -> Option<Failure> {
        let obligations = obligations::all(self.system, &mut self.theory);
        self.meter
            .add(obligations.len() as u64 * STEPS_PER_OBLIGATION);
        let mut own = obligations
            .iter()
            .filter(|obligation| obligation.formula.name == name);
        own.find_map(|obligation| {
            self.attempt_and_shrink(obligation)
                .err()
                .map(|failure| *failure)
        })
    }

    pub(crate) fn induction_alone(&mut self) -> Report {
        let mut report = self.try_induction(|_| Refutation::default());
        // Contradictory axioms would make every obligation contradictory too, and so "proved".
        report.failures.splice(..0, self.try_axioms());
        report
    }

    /// Tries the obligations, and calls `explain` at the first that fails. If that finds
    /// something broken, no other obligation is reported, since they could take long to no purpose.
    fn try_induction(&mut self, explain: impl Fn(&Failure) -> Refutation) -> Report {
        let obligations = obligations::all(self.system, &mut self.theory);
        let mut failures = Vec::new();
        let mut gave_up = None;
        // The invariants are proved by one joint induction, in which each may assume the others
        // before the step. So none is reported as proved unless all are.
        for obligation in &obligations {
            let failure = match self.attempt_and_shrink(obligation) {
                Ok(clauses) => {
                    if let Some(needs) = self.needs.as_mut().filter(|_| failures.is_empty()) {
                        needs.add(obligation, &clauses);
                    }
                    continue;
                }
                Err(failure) => *failure,
            };
            if failures.is_empty() {
                Refutation {
                    broken: failures,
                    gave_up,
                } = explain(&failure);
                if !failures.is_empty() {
                    break;
                }
            }
            failures.push(failure);
        }
        // An invariant that joins several by `&` has an obligation for each, but fails only once.
        failures.dedup_by(|later, first| later.headline() == first.headline());
        failures.extend(gave_up);
        let safety = self
            .system
            .invariants
            .iter()
            .filter(|invariant| invariant.is_safety);
        Report {
            safety: safety
                .map(|invariant| invariant.formula.name.clone())
                .collect(),
            obligations: obligations.len(),
            runs: 0,
            limited_sorts: Vec::new(),
            failures,
            remarks: Vec::new(),
        }
    }

    /// Removes each guard in turn, and tries the obligations of its action.
    pub(crate) fn guards(mut self) -> Vec<GuardReport> {
        let mut reports = Vec::new();
        for (index, action) in self.system.actions.iter().enumerate() {
            for (place, guard) in action.guards.iter().enumerate() {
                // No other action's obligations contain this guard, so they need not be tried
                // again.
                let weakened = obligations::without(self.system, &mut self.theory, index, place);
                let attempt = |obligation| self.attempt(obligation, |model| model).err();
                reports.push(GuardReport {
                    action: action.name.clone(),
                    guard: self.source.quote(guard.span),
                    failure: weakened.iter().find_map(attempt).map(|failure| *failure),
                    excuse: guard.excuse.clone(),
                });
            }
        }
        reports
    }

    /// One script with all obligations, each of which must be `unsat`.
    pub(crate) fn smtlib(mut self) -> String {
        let obligations = obligations::all(self.system, &mut self.theory);
        let scripts = obligations.iter().map(|obligation| {
            let mut formulas = obligation.formulas.clone();
            // That functions are total can make a solver search forever, so only an obligation that
            // needs these axioms gets them.
            if !solver::is_contradictory_without_totality(&self.theory, &formulas) {
                formulas.extend(self.theory.totality.iter().cloned());
            }
            let title = format!("{} {}", obligation.step_name(), obligation.formula.name);
            smtlib::script(&self.theory, &title, &formulas)
        });
        scripts.collect()
    }

    fn try_axioms(&mut self) -> Option<Failure> {
        let formulas = obligations::assumptions(self.system, &mut self.theory);
        let cause = match solver::decide(&self.theory, &formulas, self.effort) {
            // Unlike an obligation, these formulas must have a model.
            Answer::Model(_) => return None,
            Answer::Contradiction(_) => Cause::Contradiction,
            Answer::GaveUp(_) => Cause::GaveUp(
                "The prover found no small finite cluster that satisfies the axioms, so it cannot \
                 rule out\nthat they contradict each other. Remove those that need an infinite \
                 sort."
                    .into(),
            ),
        };
        Some(Failure::new("axioms", "satisfiable", cause))
    }

    fn attempt_and_shrink(&self, obligation: &Obligation<'_>) -> Result<Clauses, Box<Failure>> {
        self.attempt(obligation, |model| {
            let work = self.effort.work(None);
            let formulas = &obligation.formulas;
            let smaller = solver::shrink(&self.theory, formulas, model, self.effort, &work);
            self.meter.add(work.steps());
            smaller
        })
    }

    /// Tries one obligation, and returns the clauses that prove it. `prepare` may replace a
    /// counterexample by one that is easier to read.
    fn attempt(
        &self,
        obligation: &Obligation<'_>,
        prepare: impl FnOnce(Structure) -> Structure,
    ) -> Result<Clauses, Box<Failure>> {
        let on_slow = || {
            (self.effort.on_slow)(&format!(
                "slow: `{}` ({}) for `{}`",
                obligation.formula.name,
                self.source.place(obligation.formula.span),
                obligation.step_name()
            ));
        };
        let work = self.effort.work(Some(&on_slow));
        let answer =
            solver::decide_counting(&self.theory, &obligation.formulas, self.effort, &work);
        self.meter.add(work.steps());
        let cause = match answer {
            Answer::Contradiction(clauses) => return Ok(clauses),
            Answer::Model(model) => {
                let model = prepare(model);
                let shown = Counterexample::new(self.source, &self.theory, obligation, &model);
                Cause::Counterexample(shown)
            }
            Answer::GaveUp(cycle) => {
                let limit = work.was_cut_short().then_some(self.effort.units());
                Cause::GaveUp(advice(cycle.as_deref(), limit))
            }
        };
        let name = &obligation.formula.name;
        Err(Box::new(Failure::new(obligation.step_name(), name, cause)))
    }
}

/// Says what to try. `limit` is the limit of work, if that has ended a search.
fn advice(cycle: Option<&str>, limit: Option<u64>) -> String {
    let reason = match cycle {
        Some(cycle) => format!("The search need not end, because {cycle}."),
        None => "The search would end, but it is too large.".to_owned(),
    };
    let last_resort = match limit {
        Some(limit) => format!("Or allow more work than `--limit {limit}`."),
        None => "A higher `--limit` would not help.".to_owned(),
    };
    format!(
        "{reason}\n\
         Write `using only NAME, ..` after the formula, with the few invariants that it needs.\n\
         Mark invariants with `exists` as `hidden`, or split the step by a `lemma`.\n\
         If an invariant applies a function to the members of a quorum, use a ghost relation \
         instead.\n{last_resort}"
    )
}
