//! Settings of the machines that are generated at random (*drawn*) from a seed, for one run of a
//! [simulation model](crate::runs::scaling).
//!
//! The seed is noted in the name of the model, as in `log+3-nodes-8-rounds-settings-7`, so that a
//! saved run can be replayed. The values are noted in its summary, so that a replay can tell if the
//! seed still draws them.

use std::sync::Arc;

use quorate_drawing::Edit;
use quorate_machine::Machine;

use crate::models::{ClusterModel, DynModel};
use crate::nodes::node::DynMachine;
use crate::nodes::variant::Variant;
use crate::states::ghost::Ghost;
use crate::values::rng::Rng;
use crate::values::value::fingerprint;

/// The part of a model's name that precedes the seed of its settings.
const SETTINGS: &str = "-settings-";

/// The function of [`ClusterModel::random_settings`], without its type. It changes one machine.
pub(super) type RandomSettings = Arc<dyn Fn(Rng, &mut Arc<dyn DynMachine>) + Send + Sync>;

/// # Random settings
impl<M: Machine, G: Ghost<Variant<M>>> ClusterModel<Variant<M>, G> {
    /// Lets a simulation change the settings of the machines at random, from the seed of each run.
    /// A short run never reaches a limit that suits a deployment, so draw each limit tiny. About
    /// one seed in four keeps the declared settings. So do all seeds if the simulation begins after
    /// a [prefix](ClusterModel::begins_after), whose steps may rely on those settings.
    ///
    /// `draw` is called for each node, with a generator that gives the same numbers for all of
    /// them, and must depend on nothing but its arguments. The machines keep their seeded bugs.
    /// The model's properties must hold for whatever is drawn.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// state! { struct Log { batch_max: u64 } }
    /// # impl Protocol for Log {
    /// #     type Call = ();
    /// #     type Reply = ();
    /// #     type Message = ();
    /// #     type Timer = ();
    /// #     type Durable = ();
    /// #     type Volatile = ();
    /// #     fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) { node.reply(id, ()); }
    /// #     fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
    /// # }
    ///
    /// // A search has batches of 1,000 entries, and most random runs have batches of one to three.
    /// let model = ClusterModel::of("log", 3, Log { batch_max: 1_000 })
    ///     .random_settings(|rng, member| member.protocol.batch_max = 1 + rng.below(3));
    /// ```
    #[must_use]
    pub fn random_settings(self, draw: impl Fn(&mut Rng, &mut M) + Send + Sync + 'static) -> Self {
        let erased = move |mut rng: Rng, machine: &mut Arc<dyn DynMachine>| {
            if let Some(declared) = machine.as_any().downcast_ref::<Variant<M>>() {
                let mut drawn = declared.clone();
                draw(&mut rng, drawn.machine_mut());
                *machine = machine.with_same_switches(Arc::new(drawn));
            }
        };
        self.with(|model| model.random_settings = Some(Arc::new(erased)))
    }
}

impl DynModel {
    /// A copy of this simulation model with the settings that `seed` draws. No call may have been
    /// drawn yet. Returns `None` if the model draws no settings.
    pub fn with_drawn_settings(&self, seed: u64) -> Option<Self> {
        let draw = self.random_settings.as_ref()?;
        if self.has_prefix() {
            return None;
        }
        let rng = Rng::of_run(fingerprint(&("settings", seed)));
        let redrawn = |declared: &Self| {
            let mut model = declared.clone();
            let for_fair_suffixes = model.liveness.machines.iter_mut().flatten();
            for machine in model.machines.iter_mut().chain(for_fair_suffixes) {
                draw(rng.clone(), machine);
            }
            model
        };
        let mut model = redrawn(self);
        // A trace would otherwise mark the effects of the drawn settings as mistakes.
        model.original = self.original.as_deref().map(redrawn).map(Arc::new);
        model.name = format!("{}{SETTINGS}{seed}", self.name);
        if let Some(calls) = model.mode.drawn_mut() {
            calls.name.clone_from(&model.name);
        }
        let mut values = Vec::new();
        for change in model.settings_changed_from(self) {
            if let Edit::Replaced { new, .. } = change.edit {
                values.push(format!("{} = {new}", change.field));
            }
        }
        // The brackets keep one list from being the beginning of another.
        let clause = format!("drawn settings [{}]", values.join(", "));
        model.summary = format!("{}; {clause}", model.summary);
        model.drawn_settings = Some(clause);
        Some(model)
    }

    /// The clause of the summary that lists the drawn settings that differ from the declared ones,
    /// such as `drawn settings [limit = 1]`. Returns `None` if no settings were drawn.
    pub fn drawn_settings(&self) -> Option<&str> {
        self.drawn_settings.as_deref()
    }

    /// True if the random runs of this simulation model may draw its settings.
    pub(super) fn draws_settings(&self) -> bool {
        self.is_simulation() && self.random_settings.is_some() && !self.has_prefix()
    }

    /// Draws the settings that the end of a name begins with, as `-settings-7-seed-7-calls-19`
    /// does, and returns the rest of that text too. Returns `None` if they cannot be drawn.
    pub(crate) fn with_settings_named(self, end: &str) -> Option<(Self, &str)> {
        let Some(end) = end.strip_prefix(SETTINGS) else {
            return Some((self, end));
        };
        let (seed, rest) = end.split_at(end.find('-').unwrap_or(end.len()));
        Some((self.with_drawn_settings(seed.parse().ok()?)?, rest))
    }
}
