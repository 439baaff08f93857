//! A model with the types of its machine and its ghost (history variable) erased.
//!
//! The methods that concern one subject, such as faults, stand in that subject's file in `builder`.

use std::any::Any;
use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use quorate_machine::encoding::Unencodable;
use quorate_machine::{Machine, NodeId, NodeSet};

use crate::faults::budget::Faults;
use crate::nodes::node::{AnyMachine, DynNode};
use crate::nodes::suspension::{Part, without};
use crate::properties::named::Property;
use crate::properties::property::{Condition, Kind, Plan, DynProperty, Scope};
use crate::properties::refinement::REFINES;
use crate::states::ghost::DynGhost;
use crate::states::state::{FailureKind, Parts};
use crate::states::symmetry_signature::Permute;
use crate::states::transition_kind::TransitionKind;
use crate::values::permutation::Permutation;
use crate::values::value::DynValue;
#[cfg(doc)]
use crate::models::ClusterModel;
use crate::models::builder::bounds::{Assumption, LateTimers};
use crate::models::builder::reductions::{Obsolete, Steps};
use crate::models::builder::refinement::Tie;
use crate::models::state_view::Draw;
use crate::models::playground_calls::Menu;
use crate::models::prefix::AnyStep;
use crate::models::random_calls::{Drawn, RandomCalls};
use crate::models::step_cache::Memo;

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
pub(super) type Resize = fn(&[Arc<dyn AnyMachine>], usize) -> Vec<Arc<dyn AnyMachine>>;

/// Tests that values survive [the encoding](quorate_machine::encoding) of a deployed protocol. It
/// refuses a few values that postcard gives back, such as `Some(None)`.
#[derive(Clone, Copy)]
pub(crate) struct NamedEncoding {
    pub(crate) of_message: fn(&DynValue) -> Result<(), Unencodable>,
    pub(crate) of_durable_state: fn(&DynNode) -> Result<(), Unencodable>,
}

/// A [`ClusterModel`] with the types of its machine and its ghost erased.
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct DynModel {
    pub(crate) name: String,
    pub(crate) summary: String,
    pub(crate) machines: Vec<Arc<dyn AnyMachine>>,
    /// The nodes that a client calls, unless it has its own entry in `own_contacts`.
    pub(crate) contacts: NodeSet,
    pub(crate) own_contacts: Vec<Option<NodeSet>>,
    /// The calls of each client, in order.
    pub scripts: Vec<Vec<DynValue>>,
    /// The number of times that each script repeats its first calls: see [`DynModel::simulation_model`].
    pub(crate) rounds: usize,
    /// The function of [`ClusterModel::random_calls`].
    pub(crate) random_calls: Option<RandomCalls>,
    /// In a simulation model with such a function, the calls that it has drawn.
    pub(crate) drawn: Option<Drawn>,
    /// True if [`DynModel::simulation_model`] or [`DynModel::playground`] has made this model.
    pub(crate) is_simulation: bool,
    /// True if [`DynModel::playground`] has made this model.
    pub(crate) is_playground: bool,
    /// The calls that new clients can make in the playground.
    pub(crate) menu: Option<Menu>,
    /// In a playground whose machines have bounds, the copy whose machines have none.
    pub(crate) lifted: Option<Arc<Self>>,
    /// Makes the machines of a larger cluster, if the model knows how to.
    pub(crate) resize: Option<Resize>,
    /// The tests of the encoding with names, if the nodes are deployed with that.
    pub(crate) named_encoding: Option<NamedEncoding>,
    /// The network, and the faults that may happen.
    pub faults: Faults,
    pub(crate) ghost: DynGhost,
    pub(crate) properties: Vec<DynProperty>,
    pub(crate) boundary: Option<Condition>,
    pub(crate) boundary_words: Option<String>,
    pub(crate) obsolete: Option<Obsolete>,
    pub(crate) steps: Steps,
    pub(crate) late: Option<LateTimers>,
    /// In a copy without bounds, the timers that were late in the model itself.
    pub(crate) formerly_late: Option<LateTimers>,
    /// The sets of interchangeable nodes: see [`ClusterModel::symmetric`].
    pub symmetric: Vec<NodeSet>,
    pub(crate) permute: Option<Arc<dyn Permute>>,
    /// The kinds of transitions that [`ClusterModel::never`] has declared.
    pub never: Vec<TransitionKind>,
    /// The steps that precede the initial state: see [`ClusterModel::begins_after`].
    pub(crate) prefix: Vec<AnyStep>,
    /// The description of the prefix.
    pub(crate) beginning: String,
    /// True if an enlarged copy leaves the prefix out: see [`ClusterModel::simulated_from_boot`].
    pub(crate) is_simulated_from_boot: bool,
    /// The assumption of [`ClusterModel::assuming`].
    pub assumption: Option<Assumption>,
    pub(crate) memo: Memo,
    /// The extra calls that fair suffixes make after reaching their goals, to test that the
    /// cluster still answers: see [`FairSuffix::then_serves`].
    pub(crate) new_calls: Vec<DynValue>,
    /// The scripted calls with new ids, for a [rerun](crate::steps::rerun).
    pub(crate) reruns: Vec<DynValue>,
    /// The names of the properties about failures of nodes, such as [`NO_PANIC`].
    pub(crate) about_failures: Vec<&'static str>,
    /// The names of the properties that no author has asked for.
    pub(super) built_in: Vec<&'static str>,
    /// The names of all properties that were ever added, including those that were removed since.
    pub(super) promised: Vec<&'static str>,
    /// The names of [`ClusterModel::only_within_bounds`].
    pub only_within_bounds: Vec<&'static str>,
    /// In the copy in which fair suffixes run, the safety properties that they must keep.
    pub(crate) kept_in_fair_suffixes: Vec<DynProperty>,
    /// In the same copy, the assumption on which those properties are promised.
    pub(crate) assumed_in_fair_suffixes: Option<Assumption>,
    /// In the model of a seeded bug, the properties that were
    /// [set aside](DynModel::only_to_violate).
    pub set_aside: Vec<DynProperty>,
    /// The function of [`ClusterModel::state_view`].
    pub(super) draw: Option<Draw>,
    /// The narrations of the protocol's seeded bugs, as Markdown. Only a trace reads them.
    pub narrations: &'static str,
    pub(crate) fair_suffix_machines: Option<Vec<Arc<dyn AnyMachine>>>,
    /// The copy of this model in which fair suffixes run, built on first use.
    pub(super) for_fair_suffixes: OnceLock<Box<Self>>,
    /// The permutations under which properties are audited, computed on first use.
    pub(crate) audited: OnceLock<Vec<Permutation>>,
    /// True if this model is the copy in which fair suffixes run.
    pub(crate) is_fair_suffix: bool,
    /// The [`HistoryCheck`](crate::calls::HistoryCheck), if there is one.
    pub(crate) specification: Option<Arc<dyn Any + Send + Sync>>,
    /// The oracle of [`ClusterModel::refines`], or the reason of [`ClusterModel::outside_specification`].
    pub(super) tie: Option<Tie>,
    /// True for the model of a seeded bug, whose steps and reductions are not tested against the
    /// [rules](crate::error::Rule). A bug may break those rules on purpose, say by erasing the
    /// disk. Skipping the tests is safe, because such a model passes only with a counterexample,
    /// which is verified by replaying it.
    pub expects_violation: bool,
    /// The model of which this one is a faulty copy: see [`DynModel::compare_with`].
    pub(crate) original: Option<Arc<Self>>,
    /// The model of [`ClusterModel::with_members`].
    pub(super) members: Option<Arc<Self>>,
    /// True if this model's nodes are the members of a timed cluster.
    pub(crate) is_timed: bool,
    /// The words of [`ClusterModel::simulates`].
    pub(super) simulated: Option<String>,
    /// The bounds that [`ClusterModel::bounded_by`] has added.
    pub(crate) declared_bounds: Vec<String>,
    /// Those of them that [`ClusterModel::bounded_by_setting`] has added.
    pub(crate) bounds_of_settings: Vec<String>,
    /// Set by the first step that makes a random choice. All copies of a model share the flag.
    pub(crate) has_chosen: Arc<AtomicBool>,
    /// The premises that [`ClusterModel::rests_on`] has added.
    pub premises: Vec<String>,
    /// The misuses of builder methods so far. [`DynModel::validate`] reports the first.
    pub(super) mistakes: Vec<String>,
}

/// Copies the model. The copy starts with empty caches.
impl Clone for DynModel {
    fn clone(&self) -> Self {
        Self {
            name: self.name.clone(),
            summary: self.summary.clone(),
            machines: self.machines.clone(),
            contacts: self.contacts,
            own_contacts: self.own_contacts.clone(),
            scripts: self.scripts.clone(),
            rounds: self.rounds,
            random_calls: self.random_calls.clone(),
            drawn: self.drawn.clone(),
            is_simulation: self.is_simulation,
            is_playground: self.is_playground,
            menu: self.menu.clone(),
            lifted: self.lifted.clone(),
            resize: self.resize,
            named_encoding: self.named_encoding,
            faults: self.faults.clone(),
            ghost: self.ghost.clone(),
            properties: self.properties.clone(),
            boundary: self.boundary.clone(),
            obsolete: self.obsolete.clone(),
            steps: self.steps,
            late: self.late.clone(),
            formerly_late: self.formerly_late.clone(),
            symmetric: self.symmetric.clone(),
            permute: self.permute.clone(),
            never: self.never.clone(),
            prefix: self.prefix.clone(),
            beginning: self.beginning.clone(),
            is_simulated_from_boot: self.is_simulated_from_boot,
            boundary_words: self.boundary_words.clone(),
            assumption: self.assumption.clone(),
            new_calls: self.new_calls.clone(),
            reruns: self.reruns.clone(),
            about_failures: self.about_failures.clone(),
            built_in: self.built_in.clone(),
            promised: self.promised.clone(),
            only_within_bounds: self.only_within_bounds.clone(),
            kept_in_fair_suffixes: self.kept_in_fair_suffixes.clone(),
            assumed_in_fair_suffixes: self.assumed_in_fair_suffixes.clone(),
            set_aside: self.set_aside.clone(),
            draw: self.draw.clone(),
            narrations: self.narrations,
            fair_suffix_machines: self.fair_suffix_machines.clone(),
            is_fair_suffix: self.is_fair_suffix,
            specification: self.specification.clone(),
            tie: self.tie.clone(),
            expects_violation: self.expects_violation,
            original: self.original.clone(),
            members: self.members.clone(),
            is_timed: self.is_timed,
            simulated: self.simulated.clone(),
            declared_bounds: self.declared_bounds.clone(),
            bounds_of_settings: self.bounds_of_settings.clone(),
            has_chosen: Arc::clone(&self.has_chosen),
            premises: self.premises.clone(),
            mistakes: self.mistakes.clone(),
            for_fair_suffixes: OnceLock::new(),
            audited: OnceLock::new(),
            memo: Memo::default(),
        }
    }
}

impl DynModel {
    pub(super) fn new(name: &str, machines: Vec<Arc<dyn AnyMachine>>, ghost: DynGhost) -> Self {
        let mut model = Self {
            name: name.into(),
            summary: String::new(),
            contacts: NodeSet::first(machines.len()),
            own_contacts: Vec::new(),
            machines,
            scripts: Vec::new(),
            rounds: 1,
            random_calls: None,
            drawn: None,
            is_simulation: false,
            is_playground: false,
            menu: None,
            lifted: None,
            resize: None,
            named_encoding: None,
            faults: Faults::NONE,
            ghost,
            properties: Vec::new(),
            boundary: None,
            boundary_words: None,
            beginning: String::new(),
            is_simulated_from_boot: false,
            obsolete: None,
            steps: Steps::Single,
            late: None,
            formerly_late: None,
            symmetric: Vec::new(),
            permute: None,
            never: Vec::new(),
            prefix: Vec::new(),
            assumption: None,
            new_calls: Vec::new(),
            reruns: Vec::new(),
            about_failures: Vec::new(),
            built_in: vec![NO_PANIC.name, INVARIANTS.name],
            promised: Vec::new(),
            only_within_bounds: Vec::new(),
            kept_in_fair_suffixes: Vec::new(),
            assumed_in_fair_suffixes: None,
            set_aside: Vec::new(),
            draw: None,
            narrations: "",
            fair_suffix_machines: None,
            is_fair_suffix: false,
            specification: None,
            tie: None,
            expects_violation: false,
            original: None,
            members: None,
            is_timed: false,
            simulated: None,
            declared_bounds: Vec::new(),
            bounds_of_settings: Vec::new(),
            has_chosen: Arc::default(),
            premises: Vec::new(),
            mistakes: Vec::new(),
            for_fair_suffixes: OnceLock::new(),
            audited: OnceLock::new(),
            memo: Memo::default(),
        };
        model.forbid_failure(NO_PANIC, |kind| matches!(kind, FailureKind::Panic(_)));
        model.forbid_failure(INVARIANTS, |kind| *kind == FailureKind::Invariant);
        model
    }

    /// Adds the safety property that no node ever fails in the way that `is_it` selects.
    pub(super) fn forbid_failure(&mut self, property: Property, is_it: fn(&FailureKind) -> bool) {
        let condition = move |parts: &Parts<'_>| {
            let failure = parts.environment.failure.as_ref();
            failure.is_none_or(|failure| !is_it(&failure.kind))
        };
        let condition = Condition::Of(Scope::Observed, Arc::new(condition));
        self.about_failures.push(property.name);
        self.add_property(property, Kind::Always, condition);
    }

    /// Clears the caches that were derived from this model, before the model is changed.
    pub(crate) fn changing(&mut self) -> &mut Self {
        self.for_fair_suffixes.take();
        self.audited.take();
        self.memo = Memo::default();
        self
    }

    /// Records a mistake for [`DynModel::validate`] to report.
    pub(crate) fn note_mistake(&mut self, mistake: String) {
        self.mistakes.push(mistake);
    }

    /// The model in which fair suffixes run: a copy of this model with its bounds lifted.
    pub fn for_fair_suffixes(&self) -> &Self {
        self.for_fair_suffixes.get_or_init(|| {
            let machines = self
                .fair_suffix_machines
                .as_ref()
                .unwrap_or(&self.machines);
            let unbounded = |machine| without(Part::Bounds, machine);
            let kept = self.safety_in_fair_suffixes();
            Box::new(Self {
                machines: machines.iter().map(unbounded).collect(),
                properties: self.refinement_in_fair_suffixes(),
                prefix: Vec::new(),
                obsolete: None,
                assumption: None,
                assumed_in_fair_suffixes: self.assumption.clone().filter(|_| !kept.is_empty()),
                kept_in_fair_suffixes: kept,
                is_fair_suffix: true,
                ..self.clone()
            })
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
                && !self.about_failures.contains(&property.name)
                && !self.only_within_bounds.contains(&property.name)
        });
        kept
    }

    /// The property of refinement, if the steps of fair suffixes must keep it.
    fn refinement_in_fair_suffixes(&self) -> Vec<DynProperty> {
        let mut kept = self.properties.clone();
        kept.retain(|it| it.name == REFINES && !self.only_within_bounds.contains(&REFINES.name));
        kept.retain(|_| self.withholds_steps());
        kept
    }

    /// In the copy in which fair suffixes run, true if a fair suffix with this `plan` updates the
    /// ghost: for its goal, for the safety properties that it must keep, or for their assumption.
    pub fn tracks_history(&self, plan: &Plan) -> bool {
        let mut kept = self.kept_in_fair_suffixes.iter();
        plan.has_history
            || self.assumed_in_fair_suffixes.is_some()
            || kept.any(|it| !it.condition.is_of_nodes())
    }

    /// True if some safety property is checked along fair suffixes.
    pub(crate) fn checks_fair_suffixes(&self) -> bool {
        let copy = self.for_fair_suffixes();
        let is_checked = !copy.kept_in_fair_suffixes.is_empty() || !copy.properties.is_empty();
        is_checked && self.has_fair_suffixes()
    }

    /// Checks safety only in the states of the search, so that a fair suffix fails only if it
    /// misses its goal.
    #[must_use]
    pub fn without_safety_in_fair_suffixes(mut self) -> Self {
        let is_safety = |it: &&DynProperty| it.kind == Kind::Always;
        let names = self
            .properties
            .iter()
            .filter(is_safety)
            .map(|it| it.name)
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
        self.memo = Memo::disabled();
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

    /// True if the nodes run a `Protocol`, and not a bare `Machine`.
    pub(crate) fn is_of_protocol(&self) -> bool {
        self.named_encoding.is_some()
    }

    /// True for an enlarged copy or a playground, which have far too many states for a search.
    pub fn is_simulation(&self) -> bool {
        self.is_simulation
    }

    /// The number of nodes.
    pub fn len(&self) -> usize {
        self.machines.len()
    }

    /// True if there are no nodes.
    pub fn is_empty(&self) -> bool {
        self.machines.is_empty()
    }

    pub(crate) fn machine(&self, node: NodeId) -> Option<&dyn AnyMachine> {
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
