//! The rule by which a simulation chooses among the worlds of a protocol.

use std::cmp::Reverse;
use std::collections::HashSet;

use quorate_checker_core::tooling::{AnyWorld, Enlargement};
use quorate_machine::NodeSet;

use crate::Network;
use crate::check::{Check, Suite};
use crate::property::Kind;
use crate::world::{DiskModel, TransitionKind};

/// Something that the random runs of one world meet, and those of another may not.
#[derive(PartialEq, Eq, Hash)]
enum Feature {
    Promise(&'static str),
    Byzantine(NodeSet),
    Network(Network),
    Crashes,
    LyingDisks,
    SeveralClients,
    /// The summary of a world without clients, which differs from others only by its settings.
    Settings(String),
}

fn features(world: &AnyWorld) -> HashSet<Feature> {
    let properties = world.properties().iter();
    let promises = properties.filter(|it| it.kind != Kind::Sometimes);
    let mut all: HashSet<Feature> = promises.map(|it| Feature::Promise(it.name)).collect();
    let byzantine = NodeSet::first(world.len()).difference(world.correct_nodes());
    let mut never = world.never.iter();
    let is_silent = never.any(|it| it.name() == TransitionKind::FORGE.name());
    all.extend((!byzantine.is_empty() && !is_silent).then_some(Feature::Byzantine(byzantine)));
    all.extend((world.fault_budget().crashes > 0).then_some(Feature::Crashes));
    all.extend((world.faults.disk == DiskModel::Lying).then_some(Feature::LyingDisks));
    all.insert(Feature::Network(world.chosen_network()));
    all.extend((world.scripts.len() > 1).then_some(Feature::SeveralClients));
    let settings = || Feature::Settings(world.summary().to_owned());
    all.extend(world.scripts.is_empty().then(settings));
    all
}

/// A world that may be chosen.
struct Candidate<'a> {
    check: &'a Check,
    features: HashSet<Feature>,
    /// False if the world keeps its prefix, and so the bounds inside its machines.
    begins_at_boot: bool,
    rank: Rank,
}

/// Of two worlds that add equally many features, the one of greater rank is chosen.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    features: usize,
    nodes: usize,
    place: Reverse<usize>,
}

impl Suite {
    /// A few worlds that together have each promise, each set of Byzantine nodes, each network,
    /// crashes, lying disks, and several clients at once. Worlds that differ in anything else, such
    /// as the settings of their machines, are not told apart.
    ///
    /// After the first world, the one that adds most of these is taken, again and again. Among
    /// equals, that is the harshest, the largest, and then the first. A world with a prefix is
    /// taken only for what no other has.
    ///
    /// Worlds with fused steps are left out, and so are those that cannot have this `size`. If none
    /// remains, the result is the first world, whose simulation then says what is wrong.
    pub fn worlds_to_simulate(&self, size: Enlargement) -> Vec<&Check> {
        let mut candidates = Vec::new();
        for (place, check) in self.worlds.iter().enumerate() {
            let enlarged = check.world().enlarged(size).ok();
            let Some(world) = enlarged.filter(|it| !it.is_fused()) else {
                continue;
            };
            let features = features(&world);
            let rank = Rank {
                features: features.len(),
                nodes: world.len(),
                place: Reverse(place),
            };
            candidates.push(Candidate {
                check,
                features,
                begins_at_boot: world.begin().1.is_empty(),
                rank,
            });
        }
        let mut met = HashSet::new();
        let mut chosen = Vec::new();
        loop {
            let gain = |candidate: &Candidate<'_>| candidate.features.difference(&met).count();
            let is_first = |candidate: &Candidate<'_>| candidate.rank.place == Reverse(0);
            candidates.retain(|it| is_first(it) || gain(it) > 0);
            candidates.sort_by_key(|it| (is_first(it), it.begins_at_boot, gain(it), it.rank));
            let Some(best) = candidates.pop() else {
                break;
            };
            met.extend(best.features);
            chosen.push(best.check);
        }
        if chosen.is_empty() {
            chosen.extend(self.worlds.first());
        }
        chosen
    }
}
