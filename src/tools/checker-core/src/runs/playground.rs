//! The playground of a model: the same nodes and clients, with faults and calls at will.
//!
//! A model is as small as its search needs it to be. A person who plays with it needs no such
//! bounds. A playground is never searched.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property. The
//! *prefix* is the fixed sequence of steps after which a model's search starts. To *lift* a bound
//! is to switch it off.

use std::sync::Arc;

use quorate_machine::NodeSet;

use crate::faults::network::Network;
use crate::models::DynModel;
use crate::models::mode::Menu;
use crate::models::mode::{Mode, Workload};
use crate::nodes::node::{DiskModel, DynMachine, DynNode};
use crate::nodes::variant_switches::{Part, as_correct, without};
use crate::properties::property::{Condition, DynProperty, Kind};
use crate::states::action::Partition;
use crate::states::state::ModelState;

/// More crashes, partitions and resets than anybody will click.
const FAULTS: u8 = 100;

/// The ways in which the playground of a seeded bug may differ from the usual one. Its name lists
/// them, so that a saved path can be replayed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Switches {
    /// Keeps the model's own machines, and not those of its fair suffixes. Some bounds also add
    /// steps, such as a timeout at any time, and a counterexample may take them. Its fair
    /// schedule then begins by lifting the bounds.
    pub has_own_machines: bool,
    /// Switches the [seeded code](DynModel::has_seeded_code) off. A prefix that the playground
    /// keeps may need the bug, and then the model has no initial state.
    pub is_fixed: bool,
}

impl Switches {
    const OWN_MACHINES: &str = "+own-machines";
    const FIXED: &str = "+without-bug";

    /// The name of the model from which the playground with this name is made. Returns `None` for
    /// the name of any other model.
    pub fn model_of_playground(name: &str) -> Option<&str> {
        let name = name.strip_suffix(DynModel::PLAYGROUND)?;
        Some(
            name.trim_end_matches(Self::OWN_MACHINES)
                .trim_end_matches(Self::FIXED),
        )
    }

    /// The switches of the playground with this name.
    pub fn named(name: &str) -> Self {
        Self {
            has_own_machines: name.contains(Self::OWN_MACHINES),
            is_fixed: name.contains(Self::FIXED),
        }
    }
}

impl DynModel {
    /// The end of the name of a playground, after the name of its model.
    pub const PLAYGROUND: &str = "+playground";

    /// Lets every correct node crash, and every node or link be cut off, again and again. Lifts the
    /// model's bounds too, lets a refused call be retried any number of times, and admits
    /// [new clients](crate::models::playground_calls).
    ///
    /// The playground begins when the nodes boot, and not after the model's prefix, unless a safety
    /// property is false until then. The model's properties may still rely on that prefix.
    ///
    /// The playground of a timed cluster has its
    /// [members](crate::model::ClusterModel::with_members) as its nodes.
    #[must_use]
    pub fn playground(self) -> Self {
        self.playground_with(Switches::default())
    }

    /// A [playground](Self::playground) with these switches.
    #[must_use]
    pub fn playground_with(mut self, switches: Switches) -> Self {
        if let Some(members) = self.of_members() {
            return members.playground_with(switches);
        }
        // A property that runs handlers to probe a node caches its results, so it must not see the
        // bug first.
        if switches.is_fixed {
            self.changing().switch_off_bugs();
        }
        let menu = Menu::of(&self);
        if self.is_safe_at_boot() {
            self.prefix.steps.clear();
        }
        let has_full_machines = match self.liveness.machines {
            None => self.can_lift_bounds(),
            Some(_) => !switches.has_own_machines && self.full_machines().is_some(),
        };
        // If only one of the two models had its bounds lifted, they would differ in correct steps.
        let keeps_settings = has_full_machines || self.liveness.machines.is_none();
        let original = self.original_like_this();
        self.original = original
            .filter(|_| keeps_settings && !switches.is_fixed)
            .map(|mut original| {
                original.use_full_machines();
                Arc::new(original)
            });
        if switches.has_own_machines {
            self.name += Switches::OWN_MACHINES;
        } else {
            self.use_full_machines();
        }
        let model = self.changing();
        model.name += Self::PLAYGROUND;
        model.allow_faults_at_will();
        model.lift_bounds();
        model.faults.link_capacity = None;
        let bounded = &model.only_within_bounds;
        model
            .set_aside
            .retain(|property| !bounded.contains(&property.name));
        model.mode = Mode::Playground {
            workload: Workload {
                rounds: model.mode.rounds(),
                drawn: model.mode.drawn().cloned(),
            },
            menu,
            unbounded: model.mode.unbounded().cloned().map(Arc::new),
        };
        model.bounds.late = None;
        if !has_full_machines {
            let mut lifted = model.clone();
            lifted
                .machines
                .clone_from(&model.for_fair_suffixes().machines);
            if let Mode::Playground { unbounded, .. } = &mut model.changing().mode {
                *unbounded = Some(Arc::new(lifted));
            }
        }
        self
    }

    /// The model [with which this one is compared](DynModel::compare_with), with this one's prefix
    /// and disks. Both models must choose their machines in the same way, or correct steps would be
    /// marked as mistakes.
    pub(super) fn original_like_this(&self) -> Option<Self> {
        let mut original = Self::clone(self.original.as_ref()?);
        original.prefix.steps.clone_from(&self.prefix.steps);
        original.faults.disk = self.faults.disk;
        Some(original)
    }

    /// The model whose machines take the steps from `state`: see
    /// [`Action::LiftBounds`](crate::action::Action::LiftBounds).
    pub(crate) fn with_machines_of(&self, state: &ModelState) -> &Self {
        self.mode
            .unbounded()
            .filter(|_| state.environment.adversary.has_lifted_bounds)
            .unwrap_or(self)
    }

    fn switch_off_bugs(&mut self) {
        self.name += Switches::FIXED;
        self.summary = format!("without the bug, which was: {}", self.summary);
        self.switch_off_bugs_of_machines();
        // Some properties probe a node: they give inputs to a machine of their own.
        for property in self.properties.iter_mut().chain(&mut self.set_aside) {
            if let Condition::Of(_, holds) = &mut property.condition {
                let with_bug = Arc::clone(holds);
                *holds = Arc::new(move |parts| as_correct(|| with_bug(parts)));
            }
        }
    }

    /// True if the model's fair suffixes have machines of their own, which a playground prefers.
    pub fn has_other_machines(&self) -> bool {
        self.liveness.machines.is_some()
    }

    /// True if the model [begins after](crate::model::ClusterModel::begins_after) a prefix.
    pub fn has_prefix(&self) -> bool {
        !self.prefix.steps.is_empty()
    }

    fn is_safe_at_boot(&self) -> bool {
        let booted = self.booted();
        let is_kept = |property: &&DynProperty| {
            property.kind == Kind::Always && !self.only_within_bounds.contains(&property.name)
        };
        let mut safety = self.properties.iter().filter(is_kept);
        safety.all(|property| self.satisfies(property, &booted))
    }

    /// The machines of the fair suffixes, which lack even the bounds that cannot be lifted.
    /// Returns `None` if there are none, or if they cannot replace the model's own.
    fn full_machines(&self) -> Option<Vec<Arc<dyn DynMachine>>> {
        let mut full = self.clone();
        full.machines = self.liveness.machines.clone()?;
        // Some bounds put something on the first disk, and the properties may rely on that.
        let disks = |model: &Self| -> Vec<u64> {
            let nodes = model.booted().nodes;
            nodes.iter().map(DynNode::durable_fingerprint).collect()
        };
        (self.can_lift_bounds() && disks(&full) == disks(self)).then_some(full.machines)
    }

    /// Puts the machines of the fair suffixes in place of the model's own, if that is possible.
    pub(super) fn use_full_machines(&mut self) {
        if let Some(machines) = self.full_machines() {
            self.changing().machines = machines;
            self.drop_bounds_of_settings();
        }
    }

    /// Removes from the verdict the bounds that the machines of the fair suffixes do not have.
    pub(super) fn drop_bounds_of_settings(&mut self) {
        let lifted = &self.bounds.of_settings;
        self.bounds.declared.retain(|bound| !lifted.contains(bound));
    }

    fn allow_faults_at_will(&mut self) {
        self.faults.can_crash = self.correct_nodes();
        self.faults.crashes = FAULTS.into();
        self.faults.partition_budget = FAULTS.into();
        if self.faults.network.is_ordered() {
            self.faults.network = Network::Ordered { resets: FAULTS };
        }
        for partition in Partition::partial(NodeSet::first(self.len())) {
            let is_plain = matches!(partition, Partition::Isolate(_) | Partition::Link(..));
            if is_plain && !self.faults.partitions.contains(&partition) {
                self.faults.partitions.push(partition);
            }
        }
    }

    /// False if the model has a prefix, whose steps may rely on the bounds inside its machines, or
    /// lying disks, which a machine without bounds does not have.
    fn can_lift_bounds(&self) -> bool {
        self.prefix.steps.is_empty() && self.faults.disk == DiskModel::Honest
    }

    /// Lifts the model's boundary, and [if it can](Self::can_lift_bounds), its other bounds.
    pub(super) fn lift_bounds(&mut self) {
        self.bounds.boundary = None;
        self.bounds.boundary_words = None;
        if self.can_lift_bounds() {
            // A message that is obsolete within the bounds may matter beyond them.
            self.reductions.obsolete = None;
            self.bounds.formerly_late = self.bounds.late.take();
            for machine in &mut self.machines {
                *machine = without(Part::Bounds, machine);
            }
            self.drop_bounded_properties();
        }
    }
}
