//! The options of a search, and its results.
//!
//! A search *by subsumption* skips a state if another one has the same [core](crate::subsumption)
//! and more messages. The states that remain are *maximal*. A *fair suffix* is the fair run, once
//! faults end, that checks a `recovers` property.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::ControlFlow;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::engine::choice::{Choice, Reason};
use crate::engine::coverage::{self, Influence, TransitionCount};
use crate::engine::space::Sizes;
use crate::engine::storage::ids_and_hashes::bits;
use crate::models::DynModel;
use crate::properties::property::{DynProperty, Kind};
use crate::states::action::Action;

/// The condition under which a search stops early.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stop {
    /// Search every state.
    #[default]
    Never,
    /// Stop at the end of the level of the first violation.
    AtViolation,
    /// Stop like `AtViolation`, but save memory by discarding earlier levels. A second search then
    /// finds the trace.
    AtUnexpectedViolation,
}

/// Whether to [search by subsumption](crate::subsumption), which skips a state if
/// another one differs from it only by having more messages. A model with an [`Obstacle`] is never
/// searched that way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Subsumption {
    /// Visit every state.
    #[default]
    Never,
    /// Visit every state if there are at most [`SMALL`], and otherwise search by subsumption.
    IfLarge,
    /// Search by subsumption, however small the model is.
    Always,
    /// Search by subsumption with a seeded bug, to test the [comparison with a full
    /// search](crate::subsumption::compare).
    WithBug(SubsumptionBug),
}

/// [`Subsumption::IfLarge`] visits every state of a model that has at most this many.
pub const SMALL: usize = 100_000;

/// The largest number of permutations of symmetric nodes for which subsumption is used. Six
/// interchangeable nodes have this many.
pub(crate) const PERMUTATIONS_MAX: usize = 720;

/// A seeded bug in the search by subsumption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubsumptionBug {
    /// The first state of a core subsumes all later ones, whatever their messages.
    IgnoresMessages,
    /// The environment is left out of the core.
    IgnoresEnvironment,
    /// The messages to Byzantine nodes are left out of the core.
    TrustsAdversaries,
    /// A property that reads the messages does not count as an obstacle.
    TrustsProperties,
    /// Of the permutations that lead to a canonical core, only one is applied to the messages.
    TriesOnePermutation,
}

/// The reason why a model cannot be searched by subsumption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The search is [exact](Options::exact).
    Exact,
    /// The model fuses invisible steps with later ones (`ClusterModel::fuse_invisible_steps`).
    Fused,
    /// The model has more than 720 permutations of its symmetric nodes.
    Permutations,
    /// The model has this `eventually` property.
    Eventually(&'static str),
    /// The property with this name has read the messages of a state. For a `recovers` property, its
    /// `when` condition has read them.
    Property(&'static str),
    /// The boundary has read the messages of a state.
    Boundary,
    /// The network delivers in order, so a message on a link holds up later ones.
    OrderedLinks,
    /// The network delivers at most once, and the model declares no capacity for its links.
    NoLinkCapacity,
}

impl Obstacle {
    /// The obstacle that the network of `model` poses, if any. Subsumption is unsound if more
    /// messages in flight can disable a step.
    ///
    /// A network that delivers at most once is no obstacle if its links have a capacity: an extra
    /// copy of a message need never arrive, and a full link prevents no step. Copies are numbered
    /// from 0, so a state with fewer copies has a subset of the envelopes.
    pub fn of_network(model: &DynModel) -> Option<Self> {
        if model.faults.network.is_ordered() {
            return Some(Self::OrderedLinks);
        }
        model.queue_boundary().map(|_| Self::NoLinkCapacity)
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact => f.write_str("an exact search keeps every state"),
            Self::Fused => f.write_str("more messages may mean fewer fused steps"),
            Self::Permutations => write!(
                f,
                "the symmetric nodes have more than {PERMUTATIONS_MAX} permutations"
            ),
            Self::Eventually(property) => write!(f, "{property:?} needs the graph of all states"),
            Self::Property(property) => write!(f, "{property:?} reads the messages"),
            Self::Boundary => f.write_str("the boundary reads the messages"),
            Self::OrderedLinks => f.write_str("a message on an ordered link holds up later ones"),
            Self::NoLinkCapacity => f.write_str("the model declares no `.link_capacity(..)`"),
        }
    }
}

/// The size of a model that was searched by subsumption. Both numbers are up to symmetry. If the
/// search was complete, they depend neither on its order nor on the number of workers.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
pub struct Subsumed {
    /// The distinct cores: the nodes and the environment of a state, and the messages to Byzantine
    /// nodes.
    pub cores: usize,
    /// The maximal states: those for which no other state has the same core and a superset of the
    /// messages.
    pub maximal: usize,
}

/// Options of a search.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The search that explores the model. By default that is stateright's.
    pub engine: Choice,
    /// The condition under which the search stops early.
    pub stop: Stop,
    /// Whether to search by subsumption. By default every state is visited.
    pub subsumption: Subsumption,
    /// Keep whole state vectors instead of fingerprints, so that no two states are confused.
    pub exact: bool,
    /// Stop after finding about this number of states, including those that subsumption skips. If
    /// states are left unexpanded and no violation was found, the verdict is INCONCLUSIVE.
    pub states_max: Option<usize>,
    /// Stop in the same way at the states that are this many transitions away from the initial one.
    /// With subsumption, quorate's own search counts rounds instead.
    pub depth_max: Option<usize>,
    /// Bytes of memory for states that wait to be expanded. Further states spill to temporary
    /// files. The set of visited states stays in memory. This selects quorate's own search, whose
    /// default is 256 MB.
    pub memory: Option<usize>,
    /// Report the violated property and the number of steps, but no trace.
    pub without_trace: bool,
    /// The effort spent on testing [determinism](crate::error::Rule::Deterministic) and symmetry.
    /// Each worker fully tests its first `samples` distinct steps, every second of the next as
    /// many, every third of the next, and so on down to one in 1,024. A full test costs as much as
    /// 20 to 100 steps.
    ///
    /// The other steps get a cheaper test, in which they are computed twice. With 5,000 samples or
    /// more, all of them get it, and with fewer, a proportional share does.
    pub samples: usize,
    /// In a symmetric model, evaluate each property in the images (permutations of node ids) of
    /// each state too, and fail if it has another value there. Each worker stops doing so after
    /// about this number of images.
    pub audited_images: usize,
    /// Count every failing fair suffix against its `recovers` property, even one that fails by
    /// violating safety. The findings are then those of [`DynModel::satisfies`], and can be
    /// compared with those of a brute-force search.
    pub blames_fair_suffixes: bool,
}

/// The progress of a search.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// Distinct states so far.
    pub unique: usize,
    /// The states that were found and are yet to be expanded. quorate's own search counts them when
    /// a level begins.
    pub waiting: usize,
    /// The number of distinct states that were restored from a checkpoint.
    pub resumed: usize,
    /// The level that is being expanded, where the initial state is level 1. In a depth-first
    /// search, the length of the longest path so far.
    pub depth: usize,
    /// The resident memory of the other processes together, in megabytes, if there are any.
    pub megabytes_elsewhere: Option<u64>,
    /// Time since the start.
    pub elapsed: Duration,
    /// Set when a violation is found, before the search for its trace begins. Set again if a first
    /// trace is known, while the search for a shortest one goes on.
    pub violation: Option<Violation>,
    /// Set once, when stateright's search gives way to quorate's own, which starts anew.
    pub handover: Option<Reason>,
}

/// A violation whose trace is still being looked for.
///
/// The property is not named, because the verdict may name another. The search for a shortest
/// trace may meet another violation first. And a fair suffix that violates safety counts against
/// its liveness property, until a later search finds the safety property to blame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Violation {
    /// True if some trace is known, which is the result if the search is stopped now.
    pub has_trace: bool,
}

/// A callback that receives the progress of a search, and may stop the search.
pub type Watch<'a> = dyn FnMut(&Progress) -> ControlFlow<()> + Send + 'a;

/// The result of a search, or of a [sample](crate::tooling::Sample) of random runs, which counts
/// no states.
///
/// After a search by subsumption, the counts in `subsumed` and the set of properties with an
/// example or a counterexample depend only on the model. The other numbers measure the work done,
/// and vary with the order of the search. There is one exception: if a fair suffix fails only from
/// states that are not maximal, the order determines whether that failure is found.
#[derive(Debug)]
pub struct Outcome {
    /// The reasons for which quorate's own search was used. Unless one of them
    /// [replaces stateright](Reason::replaces_stateright), stateright has explored the model.
    pub own_search: BTreeSet<Reason>,
    /// The size of the model, if it was searched by subsumption.
    pub subsumed: Option<Subsumed>,
    /// The reason why the model cannot be searched by subsumption, if one is known.
    pub obstacle: Option<Obstacle>,
    /// The distinct states that the search found.
    pub unique: usize,
    /// Transitions within the boundary, plus one for the initial state.
    pub generated: usize,
    /// The number of levels, which is the number of states on the longest of the shortest paths.
    /// With subsumption, the length of stateright's longest path, or the number of rounds of
    /// quorate's own search.
    pub depth: usize,
    /// Transitions that lead outside the boundary and were not followed.
    pub cut_off: usize,
    /// States that were not expanded.
    pub waiting: usize,
    /// Duration of the search.
    pub elapsed: Duration,
    /// Numbers of distinct nodes, messages, environments and steps.
    pub sizes: Sizes,
    /// Transitions by kind of event, including the kinds that never changed a state. In a model
    /// that fuses invisible steps, each worker counts such a step when it computes it, not in every
    /// state. If the search has ended early, these counts depend on its order.
    pub coverage: Vec<TransitionCount>,
    /// A clause for each input filter and Byzantine node that had no effect in the states of the
    /// search.
    pub without_effect: Vec<String>,
    /// The liveness properties whose goals were already true in all those states.
    pub always_met: Vec<&'static str>,
    /// The ids to which messages were sent, although the model has no node with such an id.
    pub unknown_receivers: BTreeSet<u64>,
    /// An upper bound on the probability that a hash collision made two states count as one.
    pub collision: f64,
    /// Findings for each property, in the model's order.
    pub findings: Vec<Finding>,
    /// Whether a property was refuted and, if none was, whether all states were explored.
    pub verdict: Verdict,
    /// A path to a violation, if there is one and the search for the path was not stopped.
    pub trace: Option<Vec<Action>>,
    /// False if the model is too large to find a shortest trace, so that `trace` is a longer one.
    pub is_trace_shortest: bool,
}

/// The finding about one property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Name of the property.
    pub property: &'static str,
    /// Kind of the property.
    pub kind: Kind,
    /// Length of a shortest path to a counterexample, or to an example of a `sometimes`, if there
    /// is one. A fused step may count as one although it stands for several actions. With
    /// subsumption this is instead the `depth` at which the state was found.
    pub steps: Option<usize>,
}

/// The verdict of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every state of the model was explored, and every property holds.
    Pass,
    /// Every property holds in the states that were explored.
    Inconclusive {
        /// Transitions that the boundary cut off.
        cut_off: usize,
        /// States that were not expanded when the search stopped.
        waiting: usize,
    },
    /// Every property holds in some random runs, which proves nothing of the others.
    PassRandomRuns {
        /// The number of runs.
        runs: u64,
    },
    /// A property is violated, or a `sometimes` is never reached.
    Violation {
        /// Name of the property.
        property: &'static str,
    },
}

impl Verdict {
    /// Computes the verdict of a search. `violated` names a violated property, and `unreached`
    /// names a `sometimes` property without an example, if there are such properties.
    pub fn new(
        violated: Option<&'static str>,
        unreached: Option<&'static str>,
        cut_off: usize,
        waiting: usize,
    ) -> Self {
        match (violated, unreached, cut_off, waiting) {
            // An incomplete search cannot refute a `sometimes`.
            (Some(property), ..) | (None, Some(property), 0, 0) => Self::Violation { property },
            (None, None, 0, 0) => Self::Pass,
            (None, ..) => Self::Inconclusive { cut_off, waiting },
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pass => f.pad("PASS"),
            Self::Inconclusive { .. } => f.pad("INCONCLUSIVE"),
            Self::PassRandomRuns { .. } => f.pad("PASS (random runs)"),
            Self::Violation { .. } => f.pad("VIOLATION"),
        }
    }
}

/// An upper bound on the probability that two of `unique` states share a fingerprint of so many
/// `bits`, or that two of `parts` distinct nodes, messages and other parts of states share a 64-bit
/// hash.
#[expect(clippy::cast_precision_loss, reason = "a bound for people")]
fn collision(unique: usize, bits: i32, parts: usize) -> f64 {
    let unique = unique as f64;
    let parts = parts as f64;
    unique * unique / 2_f64.powi(bits + 1) + parts * parts / 2_f64.powi(65)
}

/// The counts of one worker, or the sums over all workers. [`Outcome`] explains the fields.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub(crate) unique: usize,
    /// The number of transitions, including those that the boundary cuts off.
    pub(crate) generated: usize,
    pub(crate) depth: usize,
    pub(crate) cut_off: usize,
    pub(crate) waiting: usize,
    /// True if the last level was left unfinished.
    pub(crate) is_halted: bool,
    pub(crate) sizes: Sizes,
    pub(crate) coverage: Vec<TransitionCount>,
    pub(crate) influence: Influence,
    /// The properties whose goals were always met, a bit for the index of each. `None` until a
    /// worker has reported.
    pub(crate) always_met: Option<u64>,
    pub(crate) unknown_receivers: BTreeSet<u64>,
    /// For each property, the level of its first counterexample, or of its first example in the
    /// case of a `sometimes`.
    pub(crate) decided: Vec<Option<usize>>,
    /// The properties that have read the messages of a state, a bit for the index of each.
    pub(crate) read_messages: u64,
    pub(crate) boundary_read_messages: bool,
    /// The counts of the shared antichains, in a search by subsumption.
    pub(crate) subsumed: Option<Subsumed>,
    /// The least rank of a waiting state, in a search by subsumption.
    pub(crate) least_rank: Option<u32>,
    /// True if it is time to write a checkpoint, in a search by subsumption.
    pub(crate) wants_checkpoint: bool,
}

impl Tally {
    pub(crate) fn new(properties: usize) -> Self {
        Self {
            decided: vec![None; properties],
            ..Self::default()
        }
    }

    pub(crate) fn join(mut self, other: Self) -> Self {
        self.unique += other.unique;
        self.generated += other.generated;
        self.depth = self.depth.max(other.depth);
        self.cut_off += other.cut_off;
        self.waiting += other.waiting;
        self.is_halted |= other.is_halted;
        self.read_messages |= other.read_messages;
        self.boundary_read_messages |= other.boundary_read_messages;
        // The workers of a process count the same shared antichains, so these must not be added.
        self.subsumed = self.subsumed.or(other.subsumed);
        self.least_rank = self.least_rank.into_iter().chain(other.least_rank).min();
        self.wants_checkpoint |= other.wants_checkpoint;
        self.sizes = self.sizes.max(other.sizes);
        self.coverage = coverage::join(self.coverage, other.coverage);
        self.influence.join(other.influence);
        let always_met = self.always_met.into_iter().chain(other.always_met);
        self.always_met = always_met.reduce(|one, other| one & other);
        self.unknown_receivers.extend(other.unknown_receivers);
        for (one, other) in self.decided.iter_mut().zip(other.decided) {
            *one = [*one, other].into_iter().flatten().min();
        }
        self
    }

    /// Joins the tallies of two processes. Unlike workers, processes have antichains of their own.
    pub(crate) fn join_process(self, other: Self) -> Self {
        let message_sets = self.sizes.message_sets + other.sizes.message_sets;
        let subsumed = self
            .subsumed
            .into_iter()
            .chain(other.subsumed)
            .reduce(|one, other| Subsumed {
                cores: one.cores + other.cores,
                maximal: one.maximal + other.maximal,
            });
        let mut joined = self.join(other);
        joined.sizes.message_sets = message_sets;
        joined.subsumed = subsumed;
        joined
    }

    /// The level of the first violation, and the index of its property.
    pub(crate) fn violation(&self, properties: &[DynProperty]) -> Option<(usize, usize)> {
        let violable = (0..properties.len()).filter(|at| properties[*at].kind != Kind::Sometimes);
        violable
            .filter_map(|at| Some((self.decided[at]?, at)))
            .min()
    }

    /// The obstacle to subsumption that the states so far have revealed, if there is one.
    pub(crate) fn obstacle(&self, properties: &[DynProperty]) -> Option<Obstacle> {
        if self.boundary_read_messages {
            return Some(Obstacle::Boundary);
        }
        // An example of a `sometimes` property is a real state, whichever states were skipped. Such
        // a property is an obstacle only if the search ends without an example, because a skipped
        // state may have been one.
        let is_obstacle = |at: &usize| {
            properties[*at].kind != Kind::Sometimes
                || self.waiting == 0 && self.decided[*at].is_none()
        };
        let first = bits(self.read_messages).find(is_obstacle)?;
        Some(Obstacle::Property(properties[first].name))
    }

    /// The outcome, without a trace, of a search that tells states apart by so many bits.
    pub(crate) fn outcome(
        self,
        properties: &[DynProperty],
        elapsed: Duration,
        fingerprint_bits: i32,
    ) -> Outcome {
        let findings: Vec<Finding> = properties
            .iter()
            .zip(&self.decided)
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
        let [violated, vacuous] =
            [violated, vacuous].map(|first| first.map(|finding| finding.property));
        let verdict = Verdict::new(violated, vacuous, self.cut_off, self.waiting);
        let always_met = bits(self.always_met.unwrap_or(0)).map(|at| properties[at].name);
        Outcome {
            own_search: BTreeSet::new(),
            subsumed: self.subsumed,
            obstacle: self.obstacle(properties),
            unique: self.unique,
            generated: self.generated - self.cut_off,
            depth: self.depth,
            cut_off: self.cut_off,
            waiting: self.waiting,
            elapsed,
            sizes: self.sizes,
            coverage: self.coverage,
            without_effect: self.influence.without_effect(),
            always_met: always_met.collect(),
            unknown_receivers: self.unknown_receivers,
            collision: collision(self.unique, fingerprint_bits, self.sizes.hashed()),
            findings,
            verdict,
            trace: None,
            is_trace_shortest: true,
        }
    }
}
