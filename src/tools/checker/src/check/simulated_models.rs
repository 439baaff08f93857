//! Chooses which of a protocol's models to simulate, so that few models cover all their features.
//!
//! The *prefix* is the fixed sequence of steps after which a model's search starts.

use std::cmp::Reverse;
use std::collections::HashSet;

use quorate_checker_core::tooling::{DynModel, Scaling};
use quorate_machine::NodeSet;

use crate::Network;
use crate::check::{Check, Suite};
use crate::model::{DiskModel, TransitionKind};
use crate::property::Kind;

/// A feature that the random runs of one model exercise, and those of another may not.
#[derive(PartialEq, Eq, Hash)]
enum Feature {
    Property(&'static str),
    Byzantine(NodeSet),
    Network(Network),
    Crashes,
    LyingDisks,
    SeveralClients,
    /// The summary of a model without clients, which differs from others only by its settings.
    Settings(String),
}

fn features(model: &DynModel) -> HashSet<Feature> {
    let mut all: HashSet<Feature> = model
        .properties()
        .iter()
        .filter(|property| property.kind != Kind::Sometimes)
        .map(|property| Feature::Property(property.name))
        .collect();
    let byzantine = NodeSet::first(model.len()).difference(model.correct_nodes());
    let mut never = model.never.iter();
    let is_silent = never.any(|kind| kind.name() == TransitionKind::FORGE.name());
    all.extend((!byzantine.is_empty() && !is_silent).then_some(Feature::Byzantine(byzantine)));
    all.extend((model.fault_budget().crashes > 0).then_some(Feature::Crashes));
    all.extend((model.faults.disk == DiskModel::Lying).then_some(Feature::LyingDisks));
    all.insert(Feature::Network(model.chosen_network()));
    all.extend((model.scripts.len() > 1).then_some(Feature::SeveralClients));
    let settings = || Feature::Settings(model.summary().to_owned());
    all.extend(model.scripts.is_empty().then(settings));
    all
}

/// A model that may be chosen.
struct Candidate<'a> {
    check: &'a Check,
    features: HashSet<Feature>,
    /// False if the model keeps its prefix, and so the bounds inside its machines.
    begins_at_boot: bool,
    rank: Rank,
}

/// Of two models that add equally many features, the one of greater rank is chosen.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    features: usize,
    nodes: usize,
    place: Reverse<usize>,
}

impl Suite {
    /// A few models that together have each property, each set of Byzantine nodes, each network,
    /// crashes, lying disks, and several clients at once. Models that differ in anything else, such
    /// as the settings of their machines, are not told apart.
    ///
    /// After the first model, the one that adds most of these is taken, again and again. Among
    /// equals, that is the harshest, the largest, and then the first. A model with a prefix is
    /// taken only for what no other has.
    ///
    /// Models with fused steps are left out, and so are those that cannot have this `size`. If none
    /// remains, the result is the first model, whose simulation then says what is wrong.
    pub fn models_to_simulate(&self, size: Scaling) -> Vec<&Check> {
        let mut candidates = Vec::new();
        for (place, check) in self.models.iter().enumerate() {
            let scaled = check.model().simulation_model(size).ok();
            let Some(model) = scaled.filter(|model| !model.is_fused()) else {
                continue;
            };
            let features = features(&model);
            let rank = Rank {
                features: features.len(),
                nodes: model.len(),
                place: Reverse(place),
            };
            candidates.push(Candidate {
                check,
                features,
                begins_at_boot: model.begin().1.is_empty(),
                rank,
            });
        }
        let mut met = HashSet::new();
        let mut chosen = Vec::new();
        loop {
            let gain = |candidate: &Candidate<'_>| candidate.features.difference(&met).count();
            let is_first = |candidate: &Candidate<'_>| candidate.rank.place == Reverse(0);
            candidates.retain(|candidate| is_first(candidate) || gain(candidate) > 0);
            candidates.sort_by_key(|candidate| {
                (
                    is_first(candidate),
                    candidate.begins_at_boot,
                    gain(candidate),
                    candidate.rank,
                )
            });
            let Some(best) = candidates.pop() else {
                break;
            };
            met.extend(best.features);
            chosen.push(best.check);
        }
        if chosen.is_empty() {
            chosen.extend(self.models.first());
        }
        chosen
    }
}
