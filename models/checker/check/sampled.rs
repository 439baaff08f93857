//! The rule by which a simulation chooses among the worlds of a protocol.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use quorate_machine::NodeSet;

use super::{Check, Suite};
use crate::world::property::Kind;
use crate::world::{AnyWorld, Enlargement};

/// Something that the random runs of one world meet, and those of another may not.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Feature {
    Promise(&'static str),
    Liars(NodeSet),
    Crashes,
    SeveralClients,
}

fn features(world: &AnyWorld) -> BTreeSet<Feature> {
    let properties = world.properties().iter();
    let promises = properties.filter(|it| it.kind != Kind::Sometimes);
    let mut all: BTreeSet<Feature> = promises.map(|it| Feature::Promise(it.name)).collect();
    let liars = NodeSet::first(world.len()).difference(world.correct_nodes());
    all.extend((!liars.is_empty()).then_some(Feature::Liars(liars)));
    all.extend((world.fault_budget().crashes > 0).then_some(Feature::Crashes));
    all.extend((world.scripts.len() > 1).then_some(Feature::SeveralClients));
    all
}

/// A world that may be chosen.
struct Candidate<'a> {
    check: &'a Check,
    features: BTreeSet<Feature>,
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
    /// A few worlds whose random runs together meet all that those of any world would: each
    /// promise, each set of Byzantine nodes, crashes, and several clients at once. After the first
    /// world, the one that adds most of these is taken, again and again. Among equals, that is the
    /// harshest, the largest, and then the first. A world with a prefix is taken only for what no
    /// other has.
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
        let mut met = BTreeSet::new();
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
