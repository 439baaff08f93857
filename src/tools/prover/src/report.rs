//! The verdict on a specification, with the reasons for it.

use std::fmt;

use crate::remarks::{self, Remark};

/// The result of a proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every safety property holds in every reachable state, for sorts of any size that the axioms
    /// allow. And runs show that each action happens in each of its modes, that the premise of each
    /// property occurs, and that each property needs the guards.
    Proved,
    /// A run breaks a safety property.
    Violation,
    /// A run breaks another invariant. No run was found that breaks a safety property.
    FalseInvariant,
    /// Some step breaks an invariant, but no run was found that does. The step may begin in a state
    /// that is not reachable, so the specification may be safe all the same.
    NotProved,
    /// The properties hold, but perhaps only because the axioms allow too little, an action never
    /// happens in some mode, a premise never holds, or a property holds even without the guards.
    Vacuous,
    /// The prover found neither a proof nor a counterexample within its limits.
    GaveUp,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Proved => "PROVED",
            Self::Violation => "VIOLATION",
            Self::FalseInvariant => "FALSE INVARIANT",
            Self::NotProved => "NOT PROVED",
            Self::Vacuous => "VACUOUS",
            Self::GaveUp => "GAVE UP",
        })
    }
}

/// The result of trying all proof obligations of a specification. Prints as the verdict, a list of
/// the failures, the remarks, the first failure in full, and why a search for runs gave up.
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
    /// The reasons why the verdict is not PROVED. If a run breaks a property or an invariant, the
    /// obligations that fail are left out.
    pub failures: Vec<Failure>,
    /// Remarks on what never happened in the runs, and on what the proof did not need. There are
    /// none unless all obligations are proved, and all actions happen.
    pub remarks: Vec<Remark>,
}

/// One reason why a specification is not proved.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The name of an action, `init` for the initial state, `axioms`, `properties` or `runs`.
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
    Violation(Run),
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
    /// The prover reached one of its limits on an obligation or on the axioms. The text says what
    /// to try.
    GaveUp(String),
    /// The search for runs reached one of its limits, so a run that it has not found may exist.
    RunsGaveUp {
        /// The question that is left open, in one clause.
        headline: String,
        /// The limit, and what to try.
        advice: String,
    },
}

impl Report {
    /// The verdict. It is GAVE UP only if every failure is a search that gave up.
    pub fn verdict(&self) -> Verdict {
        self.gravest().map_or(Verdict::Proved, Failure::verdict)
    }

    fn gravest(&self) -> Option<&Failure> {
        let decided = self.failures.iter().find(|failure| !failure.is_undecided());
        decided.or(self.failures.first())
    }

    /// The sizes for which a proof holds, or `None` if it holds for any size.
    pub(crate) fn size_limits(&self) -> Option<String> {
        let limits: Vec<String> = self
            .limited_sorts
            .iter()
            .map(|(sort, limit)| format!("at most {limit} of `{sort}`"))
            .collect();
        (!limits.is_empty())
            .then(|| format!("{}, as the axioms allow no more", limits.join(" and ")))
    }

    /// The search for runs that gave up, if one did.
    fn open_search(&self) -> Option<&Failure> {
        self.failures
            .iter()
            .find(|failure| failure.is_open_search())
    }

    /// The clause that follows the verdict NOT PROVED.
    pub(crate) fn qualification(&self) -> Option<&'static str> {
        (self.verdict() == Verdict::NotProved).then(|| match self.open_search() {
            Some(_) => "not inductive, and the search for a run gave up",
            None => "not inductive, and no run was found",
        })
    }

    /// The lines below the verdict, each preceded by its line break.
    pub(crate) fn explanation(&self) -> String {
        let mut text = String::new();
        for failure in &self.failures {
            text += &format!("\n  - {}", failure.headline());
        }
        for line in remarks::lines(&self.remarks) {
            text += &format!("\n{line}");
        }
        if let Some(first) = self.gravest() {
            text += &format!("\n\n{first}");
            if let Some(search) = self.open_search().filter(|_| !first.is_open_search()) {
                text += &format!("\n\n{search}");
            }
        }
        text
    }
}

impl Failure {
    pub(crate) fn new(step: &str, formula: &str, cause: Cause) -> Self {
        let step = step.into();
        let formula = formula.into();
        Self {
            step,
            formula,
            cause,
        }
    }

    /// The failure that a run breaks a property, or else another invariant.
    pub(crate) fn of_run(run: Run, breaks_property: bool) -> Self {
        let step = run.steps.last().map_or("init", |(name, _)| name).to_owned();
        let formula = run.about.clone();
        let cause = if breaks_property {
            Cause::Violation
        } else {
            Cause::FalseInvariant
        };
        Self::new(&step, &formula, cause(run))
    }

    fn verdict(&self) -> Verdict {
        match self.cause {
            Cause::Violation(_) => Verdict::Violation,
            Cause::FalseInvariant(_) => Verdict::FalseInvariant,
            Cause::Counterexample(_) => Verdict::NotProved,
            Cause::Contradiction | Cause::Vacuous { .. } => Verdict::Vacuous,
            Cause::GaveUp(_) | Cause::RunsGaveUp { .. } => Verdict::GaveUp,
        }
    }

    /// True if an obligation is false or undecided, so that other invariants might help.
    pub fn is_about_induction(&self) -> bool {
        let is_open = matches!(self.cause, Cause::Counterexample(_) | Cause::GaveUp(_));
        is_open && (&*self.step, &*self.formula) != ("axioms", "satisfiable")
    }

    fn is_open_search(&self) -> bool {
        matches!(self.cause, Cause::RunsGaveUp { .. })
    }

    pub(crate) fn is_undecided(&self) -> bool {
        self.verdict() == Verdict::GaveUp
    }

    /// The failure in one clause.
    pub fn headline(&self) -> String {
        let Self {
            step,
            formula,
            cause,
        } = self;
        match cause {
            Cause::Violation(run) | Cause::FalseInvariant(run) => match run.steps.len() {
                0 => format!("the initial state breaks `{formula}`"),
                1 => format!("a run of one step breaks `{formula}`"),
                count => format!("a run of {count} steps breaks `{formula}`"),
            },
            Cause::Vacuous { headline, .. } | Cause::RunsGaveUp { headline, .. } => {
                headline.clone()
            }
            Cause::Counterexample(_) => format!("`{step}` breaks `{formula}`"),
            Cause::Contradiction => "the axioms contradict each other".into(),
            Cause::GaveUp(_) if step == "axioms" => "undecided: whether the axioms can hold".into(),
            Cause::GaveUp(_) => format!("undecided: `{formula}` for `{step}`"),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Cause::Violation(run) => write!(
                f,
                "{run}\n\nNo invariant can help. Correct an action, an axiom or the property."
            ),
            Cause::FalseInvariant(run) => write!(
                f,
                "{run}\n\nNo run was found that breaks a property. If this run is as it should be, \
                 weaken the\ninvariant. If not, correct the action that goes wrong."
            ),
            Cause::Counterexample(counterexample) => counterexample.fmt(f),
            Cause::Contradiction => f.write_str(
                "No cluster with a quorum of each kind satisfies all axioms, so a proof would say \
                 nothing. Remove axioms until this message goes away.",
            ),
            Cause::Vacuous { advice, .. }
            | Cause::RunsGaveUp { advice, .. }
            | Cause::GaveUp(advice) => f.write_str(advice),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.verdict() == Verdict::Proved {
            let sizes = self.size_limits().unwrap_or_else(|| "any size".to_owned());
            write!(f, "PROVED for {sizes}: {}", self.safety.join(", "))?;
        } else {
            write!(f, "{}", self.verdict())?;
        }
        if let Some(qualification) = self.qualification() {
            write!(f, ": {qualification}")?;
        }
        f.write_str(&self.explanation())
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

/// A state that satisfies the invariants, and a step from it that breaks one. The state need not be
/// reachable. Each sort is as small as the prover could make it.
#[derive(Clone, Debug)]
pub struct Counterexample {
    /// The name of each sort, with the number of its members.
    pub sizes: Vec<(String, usize)>,
    pub(crate) text: String,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A sequence of actions from the initial state of a small cluster. Prints as the cluster, each
/// step with its effects, and what holds at the end.
#[derive(Clone, Debug)]
pub struct Run {
    /// The name of the action, the property or the invariant that the run was sought for.
    pub about: String,
    /// The name of each sort, with the number of its members.
    pub sizes: Vec<(String, usize)>,
    /// The name of each step's action, with its arguments. The members of a sort count from 0.
    pub steps: Vec<(String, Vec<usize>)>,
    pub(crate) text: String,
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
