//! The options of a search, and its results.

use std::fmt;
use std::ops::ControlFlow;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::coverage::{self, TransitionCount};
use super::space::Sizes;
use super::table::BITS;
use crate::action::Action;
use crate::property::{Kind, Property};

/// The condition under which a search stops early.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stop {
    /// Search every state.
    #[default]
    Never,
    /// Stop at the end of the level of the first violation.
    AtViolation,
    /// The same without the memory for earlier levels: a second search finds the trace.
    AtUnexpectedViolation,
}

/// Options of a search.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The condition under which it stops early.
    pub stop: Stop,
    /// Keep whole state vectors instead of fingerprints, so that no two states are confused.
    pub exact: bool,
    /// Stop at about this number of states. If some were not expanded, the world is BOUNDED.
    pub states_max: Option<usize>,
    /// Bytes of memory for states that wait to be expanded; 256 MB by default. The others wait in temporary files.
    /// The set of visited states stays in memory.
    pub memory: Option<usize>,
    /// Report the violated property and the number of steps, but no trace.
    pub without_trace: bool,
    /// The number of distinct steps, counted from the first, that each worker computes again to
    /// test [determinism](crate::error::Rule::Deterministic) and symmetry. One in 1,024 of the later
    /// steps is tested whatever this number is. A test costs as much as 20 to 100 steps. From
    /// 5,000 on, all other steps are computed twice; below that, a share of them.
    pub samples: usize,
}

/// The progress of a search.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// Distinct states so far.
    pub unique: usize,
    /// Those of them that came from a checkpoint.
    pub resumed: usize,
    /// The level that is being expanded. The initial state is level 1.
    pub depth: usize,

    /// Time since the start.
    pub elapsed: Duration,
}

/// Learns how far a search is, and may stop it.
pub type Watch<'a> = dyn FnMut(&Progress) -> ControlFlow<()> + Send + 'a;

/// The result of a search.
#[derive(Debug)]
pub struct Outcome {
    /// Distinct states.
    pub unique: usize,
    /// Transitions within the boundary, plus one for the initial state.
    pub generated: usize,
    /// Levels: states on the longest of the shortest paths.
    pub depth: usize,
    /// Transitions that lead outside the boundary and were not followed.
    pub cut_off: usize,
    /// States that were not expanded.
    pub waiting: usize,
    /// Duration of the search.
    pub elapsed: Duration,
    /// Numbers of distinct nodes, messages, environments and steps.
    pub sizes: Sizes,
    /// Transitions by kind of event, including the kinds that never changed a state. An invisible step of
    /// a fused world counts once for each worker that computes it.
    pub coverage: Vec<TransitionCount>,
    /// Size of the set of visited states, in bytes.
    pub bytes: usize,
    /// Findings for each property, in the world's order.
    pub findings: Vec<Finding>,
    /// The verdict.
    pub verdict: Verdict,
    /// A shortest path to a violation, if there is one.
    pub trace: Option<Vec<Action>>,
}

/// The finding about one property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Name of the property.
    pub property: &'static str,
    /// Kind of the property.
    pub kind: Kind,
    /// Length of a shortest path to a counterexample, or to an example of a `sometimes`, if there is one. A
    /// step of a reduced world may stand for several.
    pub steps: Option<usize>,
}

/// The verdict of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every state of the world was explored, and every property holds.
    Exhausted,
    /// Every property holds in the states that were explored.
    Bounded {
        /// Transitions that the boundary cut off.
        cut_off: usize,
        /// States that were not expanded when the search stopped.
        waiting: usize,
    },
    /// A property is violated, or a `sometimes` is never reached.
    Refuted {
        /// Name of the property.
        property: &'static str,
    },
}

impl Verdict {
    /// The verdict of a search that found a `violated` property and left a `sometimes` property
    /// `unreached`, if it did either.
    pub(crate) fn new(
        violated: Option<&'static str>,
        unreached: Option<&'static str>,
        cut_off: usize,
        waiting: usize,
    ) -> Self {
        match (violated, unreached, cut_off, waiting) {
            // An incomplete search cannot refute a `sometimes`.
            (Some(property), ..) | (None, Some(property), 0, 0) => Self::Refuted { property },
            (None, None, 0, 0) => Self::Exhausted,
            (None, ..) => Self::Bounded { cut_off, waiting },
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exhausted => f.pad("EXHAUSTED"),
            Self::Bounded { .. } => f.pad("BOUNDED"),
            Self::Refuted { .. } => f.pad("REFUTED"),
        }
    }
}

/// An upper bound on the probability that two of `unique` states share a fingerprint, or two of their `parts` a 64-bit hash.
pub fn collision(unique: usize, parts: usize) -> f64 {
    #[expect(clippy::cast_precision_loss, reason = "a bound for people")]
    let (unique, parts) = (unique as f64, parts as f64);
    unique * unique / 2_f64.powi(BITS + 1) + parts * parts / 2_f64.powi(65)
}

/// The counts of one worker, or of all. [`Outcome`] explains them.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Tally {
    pub(super) unique: usize,
    /// Transitions, with those that are cut off.
    pub(super) generated: usize,
    pub(super) depth: usize,
    pub(super) cut_off: usize,
    pub(super) waiting: usize,
    /// True if the last level was left unfinished.
    pub(super) is_halted: bool,
    pub(super) sizes: Sizes,
    pub(super) coverage: Vec<TransitionCount>,
    /// The level at which each property was decided.
    pub(super) decided: Vec<Option<usize>>,
}

impl Tally {
    pub(super) fn new(properties: usize) -> Self {
        Self {
            decided: vec![None; properties],
            ..Self::default()
        }
    }

    pub(super) fn join(mut self, other: Self) -> Self {
        self.unique += other.unique;
        self.generated += other.generated;
        self.depth = self.depth.max(other.depth);
        self.cut_off += other.cut_off;
        self.waiting += other.waiting;
        self.is_halted |= other.is_halted;
        self.sizes = self.sizes.max(other.sizes);
        self.coverage = coverage::join(self.coverage, other.coverage);
        for (one, other) in self.decided.iter_mut().zip(other.decided) {
            *one = [*one, other].into_iter().flatten().min();
        }
        self
    }

    /// The level of the first violation, and the index of its property.
    pub(super) fn violation(&self, properties: &[Property]) -> Option<(usize, usize)> {
        let violable = (0..properties.len()).filter(|at| properties[*at].kind != Kind::Sometimes);
        violable
            .filter_map(|at| Some((self.decided[at]?, at)))
            .min()
    }

    /// The outcome, without a trace.
    pub(super) fn outcome(
        self,
        properties: &[Property],
        elapsed: Duration,
        bytes: usize,
    ) -> Outcome {
        let findings: Vec<Finding> = (properties.iter().zip(&self.decided))
            .map(|(property, steps)| Finding {
                property: property.name,
                kind: property.kind,
                steps: *steps,
            })
            .collect();
        let violated = self.violation(properties).map(|(_, at)| &findings[at]);
        let vacuous = findings
            .iter()
            .find(|finding| finding.kind == Kind::Sometimes && finding.steps.is_none());
        let [violated, vacuous] = [violated, vacuous].map(|it| it.map(|finding| finding.property));
        let verdict = Verdict::new(violated, vacuous, self.cut_off, self.waiting);
        Outcome {
            unique: self.unique,
            generated: self.generated - self.cut_off,
            depth: self.depth,
            cut_off: self.cut_off,
            waiting: self.waiting,
            elapsed,
            sizes: self.sizes,
            coverage: self.coverage,
            bytes,
            findings,
            verdict,
            trace: None,
        }
    }
}
