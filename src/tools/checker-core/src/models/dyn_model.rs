//! A model with the types of its machine and its ghost (history variable) erased.
//!
//! The methods that concern one subject, such as faults, stand in that subject's file in `builder`.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property. A
//! *simulation model* is the larger copy of a model that random runs use. A *playground* is the
//! copy of a model that a person steps through in the browser.

use std::any::Any;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use quorate_machine::encoding::Unencodable;
use quorate_machine::{Machine, NodeId, NodeSet};

use crate::faults::budget::Faults;
#[cfg(doc)]
use crate::models::ClusterModel;
use crate::models::builder::bounds::{Assumption, LateTimers};
use crate::models::builder::reductions::{Obsolete, Steps};
use crate::models::builder::refinement::Conformance;
use crate::models::builder::steps::StepProperty;
use crate::models::mode::Mode;
use crate::models::playground_calls::PlaygroundCalls;
use crate::models::prefix::DynStep;
use crate::models::random_calls::RandomCalls;
use crate::models::random_settings::RandomSettings;
use crate::models::state_view::Draw;
use crate::models::step_cache::Memo;
use crate::nodes::node::{DynMachine, DynNode};
use crate::nodes::variant_switches::{Part, without};
use crate::properties::property::{Condition, DynProperty, Kind, Plan, Property, Scope};
use crate::properties::refinement::REFINES;
use crate::states::ghost::DynGhost;
use crate::states::memory::Between;
use crate::states::state::{FailureKind, Parts};
use crate::states::symmetry_signature::Permute;
use crate::states::transition_kind::TransitionKind;
use crate::values::permutation::Permutation;
use crate::values::value::DynValue;

/// A property that every model has: no handler panics, whatever its input.
pub const NO_PANIC: Property = Property {
    name: "no machine panics",
    meaning: "No input makes a handler panic.",
};
/// A property that every model has: [`Machine::holds`] is true of every state of every
/// node.
pub const INVARIANTS: Property = Property {
    name: "local invariants hold",
    meaning: "The state of each node passes the node's own check.",
};

/// Given the machines of a model, makes those of a cluster with so many nodes.
pub(super) type Resize = fn(&[Arc<dyn DynMachine>], usize) -> Vec<Arc<dyn DynMachine>>;

/// Tests that values survive [the encoding](quorate_machine::encoding) that real nodes use. That
/// encoding rejects a few values that survive postcard, such as `Some(None)`.
#[derive(Clone, Copy)]
pub(crate) struct NamedEncoding {
    pub(crate) of_message: fn(&DynValue) -> Result<(), Unencodable>,
    pub(crate) of_durable_state: fn(&DynNode) -> Result<(), Unencodable>,
}

/// A [`ClusterModel`] with the types of its machine and its ghost erased.
#[derive(Clone)]
pub struct DynModel {
    pub(crate) name: String,
    pub(crate) summary: String,
    pub(crate) mode: Mode,

    // The nodes and their faults.
    pub(crate) machines: Vec<Arc<dyn DynMachine>>,
    /// Makes the machines of a larger cluster, if the model knows how to.
    pub(crate) resize: Option<Resize>,
    /// The function of [`ClusterModel::random_settings`].
    pub(super) random_settings: Option<RandomSettings>,
    /// See [`DynModel::drawn_settings`].
    pub(super) drawn_settings: Option<String>,
    /// The tests of the encoding that stores field names, if real nodes use that encoding.
    pub(crate) named_encoding: Option<NamedEncoding>,
    /// If the only node simulates a whole cluster, a model with a node for each of its members, in
    /// which counterexamples are shown: see [`ClusterModel::with_members`].
    pub(super) members: Option<Arc<Self>>,
    /// True if this model's nodes are the members of a
    /// [`TimedCluster`](crate::clocks::TimedCluster), which runs them with a common clock.
    pub(crate) is_timed: bool,
    /// The network, and the faults that may happen.
    pub faults: Faults,

    // The clients.
    /// The calls of each client, in order.
    pub scripts: Vec<Vec<DynValue>>,
    /// The nodes that a client calls, unless it has its own entry in `own_contacts`.
    pub(crate) contacts: NodeSet,
    pub(crate) own_contacts: Vec<Option<NodeSet>>,
    /// The function of [`ClusterModel::random_calls`].
    pub(crate) random_calls: Option<RandomCalls>,
    /// The function of [`ClusterModel::playground_calls`].
    pub(super) playground_calls: Option<PlaygroundCalls>,

    // The properties, and the assumptions under which they hold.
    pub(crate) ghost: DynGhost,
    pub(crate) properties: Vec<DynProperty>,
    pub(crate) property_names: PropertyNames,
    /// The conditions of those properties that [`ClusterModel::each_step`] has added.
    pub(super) step_properties: Vec<StepProperty>,
    /// The properties that [`ClusterModel::always_between`] has added.
    pub(crate) between: Vec<Arc<dyn Between>>,
    pub(crate) liveness: Liveness,
    /// The [`HistoryCheck`](crate::calls::HistoryCheck), if there is one.
    pub(crate) specification: Option<Arc<dyn Any + Send + Sync>>,
    /// The refinement check of [`ClusterModel::refines`], or the reason of
    /// [`ClusterModel::outside_specification`].
    pub(super) conformance: Option<Conformance>,
    /// The names of [`ClusterModel::only_within_bounds`].
    pub only_within_bounds: Vec<&'static str>,
    /// The assumption of [`ClusterModel::assuming`].
    pub assumption: Option<Assumption>,
    /// The assumptions that are only documented, and not checked: see [`ClusterModel::rests_on`].
    pub premises: Vec<String>,

    // The extent of the search.
    pub(crate) prefix: Prefix,
    pub(crate) bounds: ModelBounds,
    pub(crate) reductions: Reductions,
    /// The kinds of transitions that [`ClusterModel::never`] has declared.
    pub never: Vec<TransitionKind>,

    // Seeded bugs and counterexamples.
    /// True for the model of a seeded bug, whose steps and reductions are not tested against the
    /// [rules](crate::error::Rule). A bug may break those rules on purpose, say by erasing the
    /// disk. Skipping the tests is safe, because such a model passes only with a counterexample,
    /// which is verified by replaying it.
    pub expects_violation: bool,
    /// The model of which this one is a faulty copy: see [`DynModel::compare_with`].
    pub(crate) original: Option<Arc<Self>>,
    /// In the model of a seeded bug, the properties that were
    /// [set aside](DynModel::only_to_violate).
    pub set_aside: Vec<DynProperty>,
    /// The narrations of the protocol's seeded bugs, as Markdown. Only a trace reads them.
    pub narrations: &'static str,
    /// The function of [`ClusterModel::state_view`].
    pub(super) draw: Option<Draw>,

    // Bookkeeping.
    /// The misuses of builder methods so far. [`DynModel::validate`] reports the first.
    pub(super) mistakes: Vec<String>,
    /// Set by the first step that makes a random choice. All copies of a model share the flag.
    pub(crate) has_chosen: Arc<AtomicBool>,
    pub(crate) caches: Caches,
}

/// The names of the properties that are treated specially.
#[derive(Clone)]
pub(crate) struct PropertyNames {
    /// The properties about failures of nodes, such as [`NO_PANIC`].
    pub(crate) about_failures: Vec<&'static str>,
    /// The built-in properties.
    pub(super) built_in: Vec<&'static str>,
    /// All properties that were ever added, including those that were removed since.
    pub(super) ever_added: Vec<&'static str>,
}

/// The inputs of the fair suffixes by which liveness is checked.
#[derive(Clone, Default)]
pub(crate) struct Liveness {
    /// The machines that fair suffixes run, if they are not the model's own.
    pub(crate) machines: Option<Vec<Arc<dyn DynMachine>>>,
    /// The extra calls that fair suffixes make after reaching their goals, to test that the
    /// cluster still answers: see
    /// [`FairSuffix::then_serves`](crate::property::FairSuffix::then_serves).
    pub(crate) new_calls: Vec<DynValue>,
    /// The scripted calls with new ids, for a [rerun](crate::steps::rerun).
    pub(crate) reruns: Vec<DynValue>,
    /// True if this model is [the copy in which fair suffixes run](DynModel::for_fair_suffixes).
    pub(crate) is_fair_suffix: bool,
    /// In that copy, the safety properties that fair suffixes must keep.
    pub(crate) kept_properties: Vec<DynProperty>,
    /// In that copy, the assumption under which those properties must hold.
    pub(crate) assumption: Option<Assumption>,
}

/// The fixed steps that lead to the initial state: see [`ClusterModel::begins_after`].
#[derive(Clone, Default)]
pub(crate) struct Prefix {
    pub(crate) steps: Vec<DynStep>,
    pub(crate) description: String,
    /// True if a simulation model leaves the steps out: see [`ClusterModel::simulated_from_boot`].
    pub(crate) is_skipped_in_simulations: bool,
}

/// The bounds that a model declares, besides its scripts and its budget of faults.
#[derive(Clone, Default)]
pub(crate) struct ModelBounds {
    /// The condition outside of which states are not searched.
    pub(crate) boundary: Option<Condition>,
    /// The description of the boundary.
    pub(crate) boundary_words: Option<String>,
    pub(crate) late: Option<LateTimers>,
    /// In a copy without bounds, the timers that the original model fires only in fair suffixes.
    pub(crate) formerly_late: Option<LateTimers>,
    /// The bounds that [`ClusterModel::bounded_by`] has added.
    pub(crate) declared: Vec<String>,
    /// The declared bounds that [`ClusterModel::bounded_by_setting`] has added.
    pub(crate) of_settings: Vec<String>,
    /// The description of the cluster that the only node simulates: see
    /// [`ClusterModel::simulates`].
    pub(super) simulated: Option<String>,
}

/// The reductions that make a model's search smaller.
#[derive(Clone)]
pub(crate) struct Reductions {
    pub(crate) obsolete: Option<Obsolete>,
    pub(crate) steps: Steps,
    /// The sets of interchangeable nodes: see [`ClusterModel::symmetric`].
    pub(crate) symmetric: Vec<NodeSet>,
    pub(crate) permute: Option<Arc<dyn Permute>>,
}

impl Reductions {
    const NONE: Self = Self {
        obsolete: None,
        steps: Steps::Single,
        symmetric: Vec::new(),
        permute: None,
    };
}

/// The values that are derived from a model on first use.
#[derive(Default)]
pub(crate) struct Caches {
    pub(crate) memo: Memo,
    /// The copy of the model in which fair suffixes run.
    pub(super) for_fair_suffixes: OnceLock<Box<DynModel>>,
    /// The permutations of nodes with which the symmetry of the properties is tested.
    pub(crate) audited: OnceLock<Vec<Permutation>>,
}

/// The copy of a model starts with empty caches, since it is usually changed next.
impl Clone for Caches {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl DynModel {
    pub(super) fn new(name: &str, machines: Vec<Arc<dyn DynMachine>>, ghost: DynGhost) -> Self {
        let contacts = NodeSet::first(machines.len());
        let mut model = Self {
            name: name.into(),
            summary: String::new(),
            mode: Mode::Declared,
            machines,
            resize: None,
            random_settings: None,
            drawn_settings: None,
            named_encoding: None,
            members: None,
            is_timed: false,
            faults: Faults::NONE,
            scripts: Vec::new(),
            contacts,
            own_contacts: Vec::new(),
            random_calls: None,
            playground_calls: None,
            ghost,
            properties: Vec::new(),
            property_names: PropertyNames {
                about_failures: Vec::new(),
                built_in: vec![NO_PANIC.name, INVARIANTS.name],
                ever_added: Vec::new(),
            },
            step_properties: Vec::new(),
            between: Vec::new(),
            liveness: Liveness::default(),
            specification: None,
            conformance: None,
            only_within_bounds: Vec::new(),
            assumption: None,
            premises: Vec::new(),
            prefix: Prefix::default(),
            bounds: ModelBounds::default(),
            reductions: Reductions::NONE,
            never: Vec::new(),
            expects_violation: false,
            original: None,
            set_aside: Vec::new(),
            narrations: "",
            draw: None,
            mistakes: Vec::new(),
            has_chosen: Arc::default(),
            caches: Caches::default(),
        };
        model.forbid_failure(NO_PANIC, |kind| matches!(kind, FailureKind::Panic(_)));
        model.forbid_failure(INVARIANTS, |kind| *kind == FailureKind::Invariant);
        model
    }

    /// Adds the safety property that no node ever fails in the way that `is_forbidden` selects.
    pub(super) fn forbid_failure(
        &mut self,
        property: Property,
        is_forbidden: impl Fn(&FailureKind) -> bool + Send + Sync + 'static,
    ) {
        let condition = move |parts: &Parts<'_>| {
            let failure = parts.environment.failure.as_ref();
            failure.is_none_or(|failure| !is_forbidden(&failure.kind))
        };
        let condition = Condition::Of(Scope::Observed, Arc::new(condition));
        self.property_names.about_failures.push(property.name);
        self.add_property(property, Kind::Always, condition);
    }

    /// Clears the caches that were derived from this model, before the model is changed.
    pub(crate) fn changing(&mut self) -> &mut Self {
        self.caches = Caches::default();
        self
    }

    /// Records a mistake for [`DynModel::validate`] to report.
    pub(crate) fn note_mistake(&mut self, mistake: String) {
        self.mistakes.push(mistake);
    }

    /// The model in which fair suffixes run: a copy of this model with its bounds lifted.
    pub fn for_fair_suffixes(&self) -> &Self {
        self.caches.for_fair_suffixes.get_or_init(|| {
            let machines = self.liveness.machines.as_ref().unwrap_or(&self.machines);
            let unbounded = |machine| without(Part::Bounds, machine);
            let kept = self.safety_in_fair_suffixes();
            let mut copy = Box::new(self.clone());
            copy.machines = machines.iter().map(unbounded).collect();
            copy.properties = self.steps_in_fair_suffixes();
            copy.prefix.steps.clear();
            copy.reductions.obsolete = None;
            copy.liveness.assumption = copy.assumption.take().filter(|_| !kept.is_empty());
            copy.liveness.kept_properties = kept;
            copy.liveness.is_fair_suffix = true;
            copy
        })
    }

    /// The safety properties that fair suffixes must keep. There are none if the search itself
    /// takes every step that a fair suffix could take.
    fn safety_in_fair_suffixes(&self) -> Vec<DynProperty> {
        if !self.withholds_steps() {
            return Vec::new();
        }
        let mut kept = self.properties.clone();
        kept.retain(|property| {
            property.kind == Kind::Always
                && !self.property_names.about_failures.contains(&property.name)
                && !self.only_within_bounds.contains(&property.name)
        });
        kept
    }

    /// Refinement and the other properties of steps, if fair suffixes must keep them.
    fn steps_in_fair_suffixes(&self) -> Vec<DynProperty> {
        let mut kept = self.properties.clone();
        kept.retain(|property| {
            (property.name == REFINES || self.is_of_steps(property.name))
                && !self.only_within_bounds.contains(&property.name)
        });
        kept.retain(|_| self.withholds_steps());
        kept
    }

    /// In the copy in which fair suffixes run, true if a fair suffix with this `plan` updates the
    /// ghost: for its goal, for the safety properties that it must keep, or for their assumption.
    pub fn tracks_history(&self, plan: &Plan) -> bool {
        let mut kept = self.liveness.kept_properties.iter();
        plan.has_history
            || self.liveness.assumption.is_some()
            || kept.any(|property| !property.condition.is_of_nodes())
    }

    /// True if some safety property is checked along fair suffixes.
    pub(crate) fn checks_fair_suffixes(&self) -> bool {
        let copy = self.for_fair_suffixes();
        let is_checked = !copy.liveness.kept_properties.is_empty() || !copy.properties.is_empty();
        is_checked && self.has_fair_suffixes()
    }

    /// Checks safety only in the states of the search, so that a fair suffix fails only if it
    /// misses its goal.
    #[must_use]
    pub fn without_safety_in_fair_suffixes(mut self) -> Self {
        let is_safety = |property: &&DynProperty| property.kind == Kind::Always;
        let names = self
            .properties
            .iter()
            .filter(is_safety)
            .map(|property| property.name)
            .collect();
        self.changing().only_within_bounds = names;
        self
    }

    /// Restores the properties that were [set aside](DynModel::only_to_violate).
    #[must_use]
    pub fn with_set_aside(mut self) -> Self {
        self.properties.append(&mut self.set_aside);
        self
    }

    /// Computes every step anew, instead of caching steps by their hashes, so that a hash collision
    /// cannot affect the result. This is slow, and meant for brute-force checks.
    #[must_use]
    pub(crate) fn without_memo(mut self) -> Self {
        self.caches.memo = Memo::disabled();
        self
    }

    /// The name, unique within a protocol.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// A description in a sentence.
    pub fn summary(&self) -> &str {
        &self.summary
    }

    /// Gives the model this name and this description.
    #[must_use]
    pub fn titled(mut self, name: &str, summary: String) -> Self {
        name.clone_into(&mut self.changing().name);
        self.summary = summary;
        self
    }

    /// The settings, the bounds and the seeded bugs of each machine, as `Debug` prints them.
    pub fn settings(&self) -> impl Iterator<Item = String> {
        self.machines.iter().map(|machine| machine.settings())
    }

    /// True if the nodes run a `Protocol`, and not a bare `Machine`.
    pub(crate) fn is_of_protocol(&self) -> bool {
        self.named_encoding.is_some()
    }

    /// True for a simulation model or a playground, which have far too many states for a search.
    pub fn is_simulation(&self) -> bool {
        !matches!(self.mode, Mode::Declared)
    }

    /// True if [`DynModel::playground`] has made this model.
    pub fn is_playground(&self) -> bool {
        matches!(self.mode, Mode::Playground { .. })
    }

    /// The sets of interchangeable nodes: see [`ClusterModel::symmetric`].
    pub fn symmetric_sets(&self) -> &[NodeSet] {
        &self.reductions.symmetric
    }

    /// The number of nodes.
    pub fn len(&self) -> usize {
        self.machines.len()
    }

    /// True if there are no nodes.
    pub fn is_empty(&self) -> bool {
        self.machines.is_empty()
    }

    pub(crate) fn machine(&self, node: NodeId) -> Option<&dyn DynMachine> {
        let place = usize::try_from(node.0).ok()?;
        self.machines.get(place).map(|machine| &**machine)
    }

    /// The machine of the first node, if it is of this type.
    pub fn first_machine<M: Machine>(&self) -> Option<&M> {
        (&**self.machines.first()? as &dyn Any).downcast_ref()
    }
}

impl fmt::Debug for DynModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "model {}: {}", self.name, self.summary)
    }
}
