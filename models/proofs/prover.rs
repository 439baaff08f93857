//! Proves that the invariants of a specification are inductive, for sorts of any size.
//!
//! A proof passes through four files: `lowering.rs` removes functions and quorums, `obligations.rs`
//! says what has to be shown, `normal_form.rs` moves negations inward, and `grounding.rs` turns
//! instances into clauses for the SAT solver.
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
//! that it is about something. If it fails, the runs try to tell why.

mod conjuncts;
mod counterexample;
mod flat;
mod grounding;
mod instances;
mod lowering;
mod normal_form;
mod obligations;
mod smtlib;
mod solver;
mod structure;
mod vacuity;
mod work;

use std::fmt;

use crate::logic::System;
use crate::runs::{self, Evidence, Run};
use crate::source::Source;
pub use counterexample::Counterexample;
use lowering::Theory;
use obligations::Obligation;
use solver::Answer;
pub use solver::Effort;
use structure::Structure;
use vacuity::Vacuity;
use work::Work;

/// The result of a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every safety property holds in every reachable state, for sorts of any size that the axioms
    /// allow. And runs show that each action happens, and that each promise says something.
    Proved,
    /// A run breaks a safety property.
    Unsafe,
    /// A run breaks another invariant. No run was found that breaks a safety property.
    FalseInvariant,
    /// Some step breaks an invariant, but no run was found that does. The step may begin in a state
    /// that is not reachable, so the specification may be safe all the same.
    NotProved,
    /// The promises hold, but perhaps only because the axioms allow too little, an action never
    /// happens, or a promise says nothing.
    Vacuous,
    /// The prover found neither a proof nor a counterexample within its limits.
    GaveUp,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Proved => "PROVED",
            Self::Unsafe => "UNSAFE",
            Self::FalseInvariant => "FALSE INVARIANT",
            Self::NotProved => "NOT PROVED",
            Self::Vacuous => "VACUOUS",
            Self::GaveUp => "GAVE UP",
        })
    }
}

/// The result of trying all proof obligations of a specification. Prints as the verdict, a list of
/// the failures, and the first of them in full.
#[derive(Clone, Debug)]
pub struct Report {
    /// The names of the safety properties.
    pub safety: Vec<String>,
    /// The number of obligations: one for each lemma, and one for each invariant and each step that
    /// could change its truth.
    pub obligations: usize,
    /// The number of runs which show that the proof is not vacuous. None are sought unless all
    /// obligations are proved.
    pub runs: usize,
    /// The sorts whose size the axioms limit to six members or fewer, each with that limit.
    pub limited_sorts: Vec<(String, usize)>,
    /// The reasons why the verdict is not PROVED. If a run breaks a promise or an invariant, the
    /// obligations that fail are left out.
    pub failures: Vec<Failure>,
}

/// One reason why a specification is not proved.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The name of an action, `init` for the initial state, `axioms`, `promises` or `runs`.
    pub step: String,
    /// The name of the invariant or the lemma, or a word for what was to be shown.
    pub formula: String,
    /// The reason why there is no proof.
    pub cause: Cause,
}

/// The kind of a failure, with what shows it.
#[derive(Clone, Debug)]
pub enum Cause {
    /// A run breaks a safety property.
    Unsafe(Run),
    /// A run breaks another invariant.
    FalseInvariant(Run),
    /// An obligation is false.
    Counterexample(Counterexample),
    /// No structure satisfies the axioms and has a quorum of each kind. Anything would follow.
    Contradiction,
    /// Some part of the specification says nothing, or no run shows that it says something.
    Vacuous {
        /// The finding, in one clause.
        headline: String,
        /// The part of the text that it concerns, and what to do.
        advice: String,
    },
    /// The prover reached one of its limits. The text says what to try.
    GaveUp(String),
}

impl Report {
    /// The verdict. One counterexample outweighs any number of searches that gave up.
    pub fn verdict(&self) -> Verdict {
        self.gravest().map_or(Verdict::Proved, Failure::verdict)
    }

    fn gravest(&self) -> Option<&Failure> {
        let decided = self.failures.iter().find(|it| !it.is_undecided());
        decided.or(self.failures.first())
    }
}

impl Failure {
    pub(crate) fn new(step: &str, formula: &str, cause: Cause) -> Self {
        let (step, formula) = (step.into(), formula.into());
        Self {
            step,
            formula,
            cause,
        }
    }

    fn verdict(&self) -> Verdict {
        match self.cause {
            Cause::Unsafe(_) => Verdict::Unsafe,
            Cause::FalseInvariant(_) => Verdict::FalseInvariant,
            Cause::Counterexample(_) => Verdict::NotProved,
            Cause::Contradiction | Cause::Vacuous { .. } => Verdict::Vacuous,
            Cause::GaveUp(_) => Verdict::GaveUp,
        }
    }

    pub(crate) fn is_undecided(&self) -> bool {
        matches!(self.cause, Cause::GaveUp(_))
    }

    /// The failure in one clause.
    pub fn headline(&self) -> String {
        let Self {
            step,
            formula,
            cause,
        } = self;
        match cause {
            Cause::Unsafe(run) | Cause::FalseInvariant(run) => match run.steps.len() {
                0 => format!("the initial state breaks `{formula}`"),
                1 => format!("a run of one step breaks `{formula}`"),
                count => format!("a run of {count} steps breaks `{formula}`"),
            },
            Cause::Vacuous { headline, .. } => headline.clone(),
            Cause::Counterexample(_) => format!("`{step}` breaks `{formula}`"),
            Cause::Contradiction => "the axioms contradict each other".into(),
            Cause::GaveUp(_) if step == "axioms" => "undecided: whether the axioms can hold".into(),
            Cause::GaveUp(_) if step == "runs" => "undecided: whether anything can happen".into(),
            Cause::GaveUp(_) => format!("undecided: `{formula}` for `{step}`"),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Cause::Unsafe(run) => write!(
                f,
                "{run}\n\nNo invariant can help. Correct an action, an axiom or the promise."
            ),
            Cause::FalseInvariant(run) => write!(
                f,
                "{run}\n\nNo run was found that breaks a promise. If this run is as it should be, \
                 weaken the\ninvariant. If not, correct the action that goes wrong."
            ),
            Cause::Counterexample(counterexample) => counterexample.fmt(f),
            Cause::Contradiction => f.write_str(
                "No cluster with a quorum of each kind satisfies all axioms, so a proof would say \
                 nothing. Remove axioms until this message goes away.",
            ),
            Cause::Vacuous { advice, .. } | Cause::GaveUp(advice) => f.write_str(advice),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(first) = self.gravest() else {
            let limits = self.limited_sorts.iter();
            let limits = limits.map(|(sort, limit)| format!("at most {limit} of `{sort}`"));
            let sizes = match limits.collect::<Vec<_>>().join(" and ").as_str() {
                "" => "any size".to_owned(),
                limits => format!("{limits}, as the axioms allow no more"),
            };
            return write!(f, "PROVED for {sizes}: {}", self.safety.join(", "));
        };
        write!(f, "{}", self.verdict())?;
        if self.verdict() == Verdict::NotProved {
            write!(f, ": not inductive, and no run was found")?;
        }
        writeln!(f)?;
        for failure in &self.failures {
            writeln!(f, "  - {}", failure.headline())?;
        }
        write!(f, "\n{first}")
    }
}

/// A guard of an action, and whether the proof needs it.
#[derive(Clone, Debug)]
pub struct GuardReport {
    /// The name of the action.
    pub action: String,
    /// The text of the guard.
    pub guard: String,
    /// The first obligation that fails without the guard, or `None` if the proof still succeeds.
    pub failure: Option<Failure>,
    /// The reason that the proof gives by `unneeded`, if it gives one.
    pub excuse: Option<String>,
}

impl GuardReport {
    /// True if the guard is either needed or excused, and not both.
    pub fn is_accounted_for(&self) -> bool {
        self.failure.is_some() != self.excuse.is_some()
    }
}

/// The obligations of a specification, and the means to try them.
pub(crate) struct Prover<'a> {
    source: &'a Source,
    system: &'a System,
    theory: Theory,
    effort: Effort,
}

impl<'a> Prover<'a> {
    pub(crate) fn new(source: &'a Source, system: &'a System, effort: Effort) -> Self {
        let theory = Theory::new(system);
        Self {
            source,
            system,
            theory,
            effort,
        }
    }

    /// Tries the induction, and then either shows that it says something, or looks for a run that
    /// explains why it fails.
    pub(crate) fn prove(mut self) -> Report {
        let (source, system) = (self.source, self.system);
        if !runs::has_cluster(system) {
            let report = self.induction_alone();
            if !report.failures.is_empty() {
                return report;
            }
        }
        let mut report = self.try_induction(|| runs::refute(source, system));
        if !report.failures.is_empty() {
            return report;
        }
        let sorts = &system.vocabulary.sorts;
        let mut vacuity = Vacuity::new(&mut self);
        let limits = vacuity.limited_sorts();
        report.failures = vacuity.failures(&limits);
        report.limited_sorts = limits
            .iter()
            .map(|it| (sorts[it.0].name.clone(), it.1))
            .collect();
        if report.failures.is_empty() {
            let mut evidence = Evidence::seek(source, system);
            report.runs = evidence.count();
            report.failures = evidence.failures();
        }
        report
    }

    pub(crate) fn induction_alone(&mut self) -> Report {
        let mut report = self.try_induction(Vec::new);
        // Contradictory axioms would make every obligation contradictory too, and so "proved".
        report.failures.splice(..0, self.try_axioms());
        report
    }

    /// Tries the obligations, and calls `refute` at the first that fails. If that returns failures,
    /// they are all that is reported, since the other obligations could take long to no purpose.
    fn try_induction(&mut self, refute: impl Fn() -> Vec<Failure>) -> Report {
        let obligations = obligations::all(self.system, &mut self.theory);
        let mut failures = Vec::new();
        // The invariants are proved by one joint induction, in which each may assume the others
        // before the step. So none is reported as proved unless all are.
        for obligation in &obligations {
            let shrink =
                |model| solver::shrink(&self.theory, &obligation.formulas, model, self.effort);
            let Some(failure) = self.attempt(obligation, shrink) else {
                continue;
            };
            if failures.is_empty() {
                failures = refute();
                if !failures.is_empty() {
                    break;
                }
            }
            failures.push(failure);
        }
        // An invariant that joins several by `&` has an obligation for each, but fails only once.
        failures.dedup_by(|later, first| later.headline() == first.headline());
        let safety = self.system.invariants.iter().filter(|it| it.is_safety);
        Report {
            safety: safety.map(|it| it.formula.name.clone()).collect(),
            obligations: obligations.len(),
            runs: 0,
            limited_sorts: Vec::new(),
            failures,
        }
    }

    /// Removes each guard in turn, and tries the obligations of its action.
    pub(crate) fn guards(mut self) -> Vec<GuardReport> {
        let mut reports = Vec::new();
        for action in &self.system.actions {
            for (place, guard) in action.guards.iter().enumerate() {
                // No other action's obligations contain this guard, so they need not be tried
                // again.
                let weakened = obligations::without(self.system, &mut self.theory, action, place);
                reports.push(GuardReport {
                    action: action.name.clone(),
                    guard: self.source.quote(guard.span),
                    failure: weakened
                        .iter()
                        .find_map(|it| self.attempt(it, |model| model)),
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
            Answer::Contradiction => Cause::Contradiction,
            Answer::GaveUp(_) => Cause::GaveUp(
                "The prover found no small finite cluster that satisfies the axioms, so it cannot \
                 rule out\nthat they contradict each other. Remove those that need an infinite sort."
                    .into(),
            ),
        };
        Some(Failure::new("axioms", "satisfiable", cause))
    }

    /// Tries one obligation. `prepare` may replace a counterexample by one that is easier to read.
    fn attempt(
        &self,
        obligation: &Obligation<'_>,
        prepare: impl FnOnce(Structure) -> Structure,
    ) -> Option<Failure> {
        let on_slow = || {
            (self.effort.on_slow)(&format!(
                "slow: `{}` ({}) for `{}`",
                obligation.formula.name,
                self.source.place(obligation.formula.span),
                obligation.step_name()
            ));
        };
        let work = Work::new(self.effort.limit, Some(&on_slow));
        let answer =
            solver::decide_counting(&self.theory, &obligation.formulas, self.effort, &work);
        let cause = match answer {
            Answer::Contradiction => return None,
            Answer::Model(model) => {
                let model = prepare(model);
                let shown = Counterexample::new(self.source, &self.theory, obligation, &model);
                Cause::Counterexample(shown)
            }
            Answer::GaveUp(cycle) => {
                let limit = work.was_cut_short().then_some(self.effort.limit);
                Cause::GaveUp(advice(cycle.as_deref(), limit))
            }
        };
        Some(Failure {
            step: obligation.step_name().into(),
            formula: obligation.formula.name.clone(),
            cause,
        })
    }
}

/// Says what to try. `limit` is the limit of work, if that has ended a search.
fn advice(cycle: Option<&str>, limit: Option<u32>) -> String {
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
