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

use std::fmt;

use crate::logic::System;
use crate::source::Source;
pub use counterexample::Counterexample;
use lowering::Theory;
use obligations::Obligation;
use solver::Answer;
pub(crate) use solver::Effort;
use structure::Structure;

/// The result of a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every safety property holds in every reachable state, for sorts of any size.
    Proved,
    /// Some step breaks an invariant, or the axioms contradict each other. The step may begin in a
    /// state that is not reachable, so the specification may be safe all the same.
    NotProved,
    /// The prover found neither a proof nor a counterexample within its limits.
    GaveUp,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Proved => "PROVED",
            Self::NotProved => "NOT PROVED",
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
    /// The obligations that were not proved, in the order of the actions.
    pub failures: Vec<Failure>,
}

/// An obligation that was not proved.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The name of an action, `init` for the initial state, or `axioms`.
    pub step: String,
    /// The name of the invariant or the lemma, or `satisfiable` for the axioms.
    pub formula: String,
    /// The reason why there is no proof.
    pub cause: Cause,
}

/// The reason why an obligation was not proved.
#[derive(Clone, Debug)]
pub enum Cause {
    /// The obligation is false.
    Counterexample(Counterexample),
    /// No structure satisfies the axioms and has a quorum of each kind. Anything would follow.
    Contradiction,
    /// The prover reached one of its limits. The text says what to try.
    GaveUp(String),
}

impl Report {
    /// The verdict. One counterexample outweighs any number of searches that gave up.
    pub fn verdict(&self) -> Verdict {
        if self.failures.is_empty() {
            Verdict::Proved
        } else if self.failures.iter().all(Failure::is_undecided) {
            Verdict::GaveUp
        } else {
            Verdict::NotProved
        }
    }
}

impl Failure {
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
            Cause::Counterexample(_) => format!("`{step}` breaks `{formula}`"),
            Cause::Contradiction => "the axioms contradict each other".into(),
            Cause::GaveUp(_) => format!("undecided: `{formula}` for `{step}`"),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Cause::Counterexample(counterexample) => counterexample.fmt(f),
            Cause::Contradiction => f.write_str(
                "No cluster with a quorum of each kind satisfies all axioms, so a proof would say \
                 nothing. Remove axioms until this message goes away.",
            ),
            Cause::GaveUp(advice) => f.write_str(advice),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let refuted = self.failures.iter().find(|it| !it.is_undecided());
        let Some(first) = refuted.or(self.failures.first()) else {
            let safety = self.safety.join(", ");
            return write!(f, "PROVED for any size: {safety}");
        };
        writeln!(f, "{}", self.verdict())?;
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

    pub(crate) fn prove(mut self) -> Report {
        let obligations = obligations::all(self.system, &mut self.theory);
        // Contradictory axioms would make every obligation contradictory too, and so "proved".
        let mut failures = Vec::from_iter(self.try_axioms());
        // The invariants are proved by one joint induction, in which each may assume the others
        // before the step. So none is reported as proved unless all are.
        for obligation in &obligations {
            let shrink =
                |model| solver::shrink(&self.theory, &obligation.formulas, model, self.effort);
            failures.extend(self.attempt(obligation, shrink));
        }
        let safety = self.system.invariants.iter().filter(|it| it.is_safety);
        Report {
            safety: safety.map(|it| it.formula.name.clone()).collect(),
            obligations: obligations.len(),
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
                 rule out that they contradict each other. Remove those that need an infinite sort."
                    .into(),
            ),
        };
        Some(Failure {
            step: "axioms".into(),
            formula: "satisfiable".into(),
            cause,
        })
    }

    /// Tries one obligation. `prepare` may replace a counterexample by one that is easier to read.
    fn attempt(
        &self,
        obligation: &Obligation<'_>,
        prepare: impl FnOnce(Structure) -> Structure,
    ) -> Option<Failure> {
        let cause = match solver::decide(&self.theory, &obligation.formulas, self.effort) {
            Answer::Contradiction => return None,
            Answer::Model(model) => {
                let model = prepare(model);
                let shown = Counterexample::new(self.source, &self.theory, obligation, &model);
                Cause::Counterexample(shown)
            }
            Answer::GaveUp(cycle) => Cause::GaveUp(advice(cycle.as_deref())),
        };
        Some(Failure {
            step: obligation.step_name().into(),
            formula: obligation.formula.name.clone(),
            cause,
        })
    }
}

fn advice(cycle: Option<&str>) -> String {
    let remedy = "Mark invariants with `exists` as `hidden`, or split the step by a `lemma` that \
                  is `using only` a few invariants.\n\
                  If an invariant applies a function to the members of a quorum, use a ghost \
                  relation instead.";
    match cycle {
        Some(cycle) => format!("The search need not end, because {cycle}.\n{remedy}"),
        None => format!("The search would end, but it is too large.\n{remedy}"),
    }
}
