//! Copies of a model that exceed its bounds. A simulation model has more nodes, Byzantine nodes,
//! calls and crashes, and no bounds. It is explored by random runs, and never searched
//! exhaustively. Another copy differs only in the ids of its calls, which descend.
//!
//! The name of a copy says how it was made, as in `chain+9-nodes-8-rounds`. So a saved run of it
//! can be replayed and explored by a program that knows only the original model.
//!
//! A *round* is one repetition of the workload: every client's script of calls, and the model's
//! crashes. To *draw* calls is to generate them from a random seed. The *prefix* is the fixed
//! sequence of steps after which a model's search starts.

use std::sync::Arc;

use quorate_machine::{CallId, NodeSet};

use crate::error::CheckError;
use crate::models::DynModel;
use crate::models::describe_bounds::counted;
use crate::models::mode::{Mode, Workload};
use crate::nodes::panics::guarded;
use crate::properties::property::{Kind, Within};
use crate::runs::playground::Switches;
use crate::states::action::Action;
use crate::states::state::Client;

/// The number of rounds of a model that can repeat its calls, unless another is asked for.
const ROUNDS: usize = 8;
/// The most rounds. The history of more calls takes too long to check after each answer.
const ROUNDS_MAX: usize = 100;

/// The end of the name of the copy whose calls have descending ids.
const DESCENDING_IDS: &str = "+descending-ids";
/// Follows the size in the name of the simulation model that keeps its scripts, although it has
/// random calls.
const SCRIPTED: &str = "-scripted";

/// The size of a simulation model. A field that is `None` gets its default from the model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scaling {
    /// The number of nodes, up to 63. The default is that of the model.
    pub nodes: Option<usize>,
    /// The number of Byzantine nodes. By default they keep their share: 1 of 4 become 2 of 7, and 3
    /// of 10. If they are no minority in the model, their number stays.
    pub byzantine: Option<usize>,
    /// The most times that each client makes all its calls, and that the model's crashes happen.
    /// The default is eight, or one if the model does not number its calls itself. With
    /// `ClusterModel::random_calls`, a round is up to sixteen calls that the seed draws.
    pub rounds: Option<usize>,
}

impl Scaling {
    /// The most nodes of a simulation. A set of nodes holds 64, and some protocols need one more
    /// node, which is no member.
    pub const NODES_MAX: usize = 63;
}

impl Scaling {
    /// Reads a size such as `7-nodes-2-byzantine-8`, which is followed by `-rounds` in a name.
    fn parse(size: &str) -> Option<Self> {
        let (nodes, rest) = size.split_once("-nodes-")?;
        let (byzantine, rounds) = rest.split_once("-byzantine-").unwrap_or(("0", rest));
        Some(Self {
            nodes: Some(nodes.parse().ok()?),
            byzantine: byzantine.parse().ok().filter(|count| *count > 0),
            rounds: Some(rounds.parse().ok()?),
        })
    }
}

impl DynModel {
    /// A copy of this size, without bounds. If the model has [random
    /// calls](crate::models::random_calls), its scripts are empty, until a run draws them.
    ///
    /// A client that could call every node can call the new ones too, and if every correct node
    /// could crash, so can they. The Byzantine nodes attack the new nodes, of which the last may
    /// join them. The properties that hold only within the bounds are dropped, and so are those
    /// that no finite run can refute.
    ///
    /// # Errors
    ///
    /// If the model is not valid, or cannot be scaled in this way.
    pub fn simulation_model(&self, size: Scaling) -> Result<Self, CheckError> {
        self.validate()?;
        if self.prefix.is_skipped_in_simulations && !self.prefix.steps.is_empty() {
            let mut from_boot = self.clone();
            from_boot.prefix.steps.clear();
            return from_boot.simulation_model(size);
        }
        let nodes = size.nodes.unwrap_or(self.len());
        let refuse = |why: String| CheckError::InvalidModel(format!("{} {why}", self.name));
        let rounds = self.checked_rounds(size.rounds).map_err(refuse)?;
        let mut model = self.resized(nodes, size.byzantine).map_err(refuse)?;
        model.name += &match model.faults.byzantine.len() {
            0 => format!("+{nodes}-nodes-{rounds}-rounds"),
            byzantine => format!("+{nodes}-nodes-{byzantine}-byzantine-{rounds}-rounds"),
        };
        guarded(|| model.use_full_machines())?;
        model.original = guarded(|| self.scaled_original(nodes))?.map(Arc::new);
        model.faults.crashes = guarded(|| self.crashes_in(rounds))?;
        model.reductions.symmetric.clear();
        model.lift_bounds();
        // `lift_bounds` keeps these properties if the machines cannot drop their bounds. But they
        // may also assume the scripted calls or the budgets of faults, which grow here.
        model.drop_bounded_properties();
        model
            .properties
            .retain(|property| property.kind != Kind::Eventually);
        model.mode = Mode::Simulation(Workload {
            rounds,
            drawn: None,
        });
        if model.random_calls.is_some() {
            model.clear_scripts(rounds)?;
        } else {
            model.repeat(rounds);
        }
        Ok(model)
    }

    /// The model [with which this one is compared](DynModel::compare_with), with the machines of a
    /// simulation model. Returns `None` if there is no such model, or if it cannot have that size.
    fn scaled_original(&self, nodes: usize) -> Option<Self> {
        let original = self.original_like_this()?;
        let mut scaled = original.resized(nodes, None).ok()?;
        scaled.use_full_machines();
        Some(scaled)
    }

    /// As [`DynModel::simulation_model`] for a model with random calls, and with the same
    /// properties, but the clients follow their scripts. They do so once, since a property may rely
    /// on no value being written twice.
    ///
    /// # Errors
    ///
    /// As [`DynModel::simulation_model`].
    pub fn simulation_model_with_scripts(&self, size: Scaling) -> Result<Self, CheckError> {
        let mut scripted = self.clone();
        scripted.random_calls = None;
        scripted.drop_properties_of_calls();
        let rounds = Some(1);
        let mut model = scripted.simulation_model(Scaling { rounds, ..size })?;
        model.name += SCRIPTED;
        Ok(model)
    }

    /// Removes the properties that hold only within the bounds.
    pub(super) fn drop_bounded_properties(&mut self) {
        let bounded = &self.only_within_bounds;
        self.properties
            .retain(|property| !bounded.contains(&property.name));
    }

    /// The budget of crashes for so many rounds. Those of the prefix count once: they may stage a
    /// fault that the protocol survives only at that moment, such as the loss of a disk.
    fn crashes_in(&self, rounds: usize) -> u32 {
        if self.faults.is_crash_stop {
            // Permanent crashes add up, and more of them may be more than the protocol tolerates.
            return self.faults.crashes;
        }
        let (_, prefix) = self.begin();
        let staged = prefix
            .iter()
            .filter(|action| matches!(action, Action::Crash(_)))
            .count();
        let free = (self.faults.crashes as usize).saturating_sub(staged);
        u32::try_from(free.saturating_mul(rounds).saturating_add(staged)).unwrap_or(u32::MAX)
    }

    /// The number of rounds that is `wanted`, or the default. The error ends a sentence about the
    /// model.
    fn checked_rounds(&self, wanted: Option<usize>) -> Result<usize, String> {
        // Only a model that numbers its calls itself has reruns.
        let can_repeat = !self.liveness.reruns.is_empty() || self.random_calls.is_some();
        let rounds = wanted.unwrap_or(if can_repeat { ROUNDS } else { 1 });
        if !(1..=ROUNDS_MAX).contains(&rounds) {
            Err(format!(
                "cannot have {rounds} rounds: choose 1 to {ROUNDS_MAX}"
            ))
        } else if rounds > 1 && !can_repeat {
            Err("has no calls that can be repeated: choose one round".into())
        } else {
            Ok(rounds)
        }
    }

    /// A copy with so many `nodes`, of which so many are `byzantine`. The error ends a sentence
    /// about the model.
    fn resized(&self, nodes: usize, byzantine: Option<usize>) -> Result<Self, String> {
        if nodes != self.len() && !self.can_grow() {
            return Err(format!(
                "has a fixed size of {}: build another model for another size. Nodes are \
                 added only to a model of `ClusterModel::of`, which needs \
                 `.simulated_from_boot()` if it has `.begins_after(..)`",
                counted(self.len(), "node", "nodes")
            ));
        } else if nodes != self.len() && !(self.len()..=Scaling::NODES_MAX).contains(&nodes) {
            return Err(format!(
                "cannot have {nodes} nodes: choose {} to {}",
                self.len(),
                Scaling::NODES_MAX
            ));
        }
        let added = NodeSet::first(nodes).difference(NodeSet::first(self.len()));
        let byzantine = byzantine.unwrap_or_else(|| self.share_of_byzantine(nodes));
        let new_byzantine = self.new_byzantine(added, byzantine)?;
        let mut model = self.clone();
        if nodes != self.len() {
            model.build_machines(nodes);
            model.summary = format!("{}, scaled to {nodes} nodes", self.summary);
            let attack = model.extend_attack(added, new_byzantine);
            attack.map_err(|why| format!("cannot have {nodes} nodes, since {why}"))?;
            model.include_new_nodes(self.correct_nodes());
            model.adapt_liveness(nodes.div_ceil(self.len()));
            // The new machines have no bounds, on which this reduction may rely.
            model.reductions.obsolete = None;
        }
        Ok(model)
    }

    /// True if the model can make the machines of a larger cluster, and has no prefix to repeat.
    fn can_grow(&self) -> bool {
        self.resize.is_some() && self.prefix.steps.is_empty()
    }

    /// Builds the machines of a cluster with so many `nodes` anew, from the protocol's settings.
    /// They have the model's seeded bugs, and none of its bounds.
    fn build_machines(&mut self, nodes: usize) {
        let Some(resize) = self.resize else {
            return;
        };
        let without_bounds = self.liveness.machines.take();
        self.machines = resize(without_bounds.as_ref().unwrap_or(&self.machines), nodes);
        if without_bounds.is_some() {
            self.drop_bounds_of_settings();
        }
    }

    /// The number of Byzantine nodes among so many `nodes`. A protocol that tolerates f of them
    /// among kf + 1 nodes tolerates one more for every k further nodes.
    fn share_of_byzantine(&self, nodes: usize) -> usize {
        let byzantine = self.faults.byzantine.len();
        if byzantine == 0 || self.len() <= 2 * byzantine {
            return byzantine;
        }
        byzantine * (nodes - 1) / (self.len() - 1)
    }

    /// The `added` nodes that must become Byzantine, so that so many are `byzantine` in all.
    fn new_byzantine(&self, added: NodeSet, byzantine: usize) -> Result<NodeSet, String> {
        let least = self.faults.byzantine.len();
        let most = least + added.len();
        if least == 0 && byzantine > 0 {
            Err("has no Byzantine node: give it one with `.byzantine_any_of(..)`".to_owned())
        } else if (least..=most).contains(&byzantine) {
            Ok(added.iter().skip(most - byzantine).collect())
        } else {
            let mut advice = format!("choose {least}");
            if most > least {
                advice = format!("{advice} to {most}");
            }
            if byzantine > most && self.can_grow() {
                advice += ", or add nodes with `--nodes`";
            }
            Err(format!(
                "cannot have {byzantine} Byzantine nodes at this size: {advice}"
            ))
        }
    }

    /// Extends each set of nodes that had all of `old` to all correct nodes.
    fn include_new_nodes(&mut self, old: NodeSet) {
        let new = self.correct_nodes();
        let sets = [&mut self.contacts, &mut self.faults.can_crash];
        for set in self.own_contacts.iter_mut().flatten().chain(sets) {
            if old.is_subset(*set) {
                *set = set.union(new);
            }
        }
        for property in &mut self.properties {
            property.plan.include(old, new.difference(old));
            for case in &mut property.cases {
                case.plan.include(old, new.difference(old));
            }
        }
    }

    /// Adapts the liveness properties to a cluster that is up to `factor` times as large. Those
    /// about permanent partitions are dropped, since a side that had a majority may no longer have
    /// one.
    fn adapt_liveness(&mut self, factor: usize) {
        let factor = u32::try_from(factor).unwrap_or(u32::MAX);
        let scale = |kind: &mut Kind| {
            // The timers of all nodes count.
            if let Kind::Recovers {
                within: Within::Timers(count),
            } = kind
            {
                *count = count.saturating_mul(factor);
            }
        };
        self.properties
            .retain(|property| property.permanent_partitions().is_empty());
        for property in &mut self.properties {
            scale(&mut property.kind);
            property
                .cases
                .iter_mut()
                .for_each(|case| scale(&mut case.kind));
        }
    }

    /// The number of calls in the script of a client, before it was repeated or drawn.
    pub(crate) fn calls_per_round(&self, client: usize) -> usize {
        match self.mode.drawn() {
            Some(drawn) => drawn.scripted[client],
            None => self.scripts[client].len() / self.mode.rounds(),
        }
    }

    /// For each client, the place in its script at which its present round ends.
    pub(crate) fn ends_of_rounds(&self, clients: &[Client]) -> Vec<usize> {
        let end = |(client, at): (usize, &Client)| {
            let round = self.calls_per_round(client).max(1);
            let end = (at.next as usize / round + 1) * round;
            end.min(self.scripts[client].len())
        };
        clients.iter().enumerate().map(end).collect()
    }

    /// Repeats the scripts. The first round keeps the ids of its calls, to which properties refer.
    /// The later ids descend, since no protocol may rely on their order.
    fn repeat(&mut self, rounds: usize) {
        let mut next_id = (self.scripts.iter().flatten().count() * rounds) as CallId;
        let first_round = self.scripts.clone();
        for _ in 1..rounds {
            for (script, calls) in self.scripts.iter_mut().zip(&first_round) {
                for call in calls {
                    script.push(self.ghost.with_id(call, next_id));
                    next_id -= 1;
                }
            }
        }
    }

    /// A copy in which the ids of the scripted calls descend. Ids are unique, but a deployment
    /// guarantees no order, so a protocol that relies on one must fail here. The properties that
    /// hold only within the bounds are dropped, and so are the `sometimes` properties, which name
    /// calls.
    ///
    /// Returns `None` if the model has fewer than two calls, if it does not number them itself, or
    /// if it has a prefix, whose steps may name ids.
    pub fn with_descending_ids(&self) -> Option<Self> {
        // Only a model that numbers its calls itself has reruns, one for each call.
        if self.liveness.reruns.len() < 2 || !self.prefix.steps.is_empty() {
            return None;
        }
        let mut model = self.clone();
        model.name += DESCENDING_IDS;
        for (id, call) in (1..).zip(model.scripts.iter_mut().flatten().rev()) {
            *call = self.ghost.with_id(call, id);
        }
        model.drop_bounded_properties();
        model
            .properties
            .retain(|property| property.kind != Kind::Sometimes);
        Some(model)
    }

    /// The copy of this model that has the given name: a playground, a simulation model, or that
    /// with descending ids. For any other name, this is the model itself.
    ///
    /// # Errors
    ///
    /// As [`DynModel::simulation_model`].
    pub fn copy_named(&self, name: &str) -> Result<Self, CheckError> {
        if let Some(played) = Switches::model_of_playground(name) {
            // The playground of a random run is that of a simulation model.
            let model = self.copy_named(played)?;
            return Ok(model.playground_with(Switches::named(name)));
        }
        let size = || {
            let (size, end) = name.rsplit_once('+')?.1.split_once("-rounds")?;
            Some((Scaling::parse(size)?, end))
        };
        match size() {
            Some((size, end)) => {
                let (model, drawn) = match end.strip_prefix(SCRIPTED) {
                    Some(drawn) => (self.simulation_model_with_scripts(size)?, drawn),
                    None => (self.simulation_model(size)?, end),
                };
                let cannot_draw = |what: &str| {
                    CheckError::InvalidModel(format!(
                        "{name} names {what} that {} cannot draw: restore that name, or the \
                         model's `.random_{what}(..)`",
                        self.name
                    ))
                };
                let (model, calls) = model
                    .with_settings_named(drawn)
                    .ok_or_else(|| cannot_draw("settings"))?;
                model
                    .with_calls_named(calls)
                    .ok_or_else(|| cannot_draw("calls"))
            }
            None if name.ends_with(DESCENDING_IDS) => {
                Ok(self.with_descending_ids().unwrap_or_else(|| self.clone()))
            }
            None => Ok(self.clone()),
        }
    }
}
