//! The typical effects of faults, which the models about safety must reach.
//!
//! A model with fused steps keeps only the properties of the history, so the effects that the
//! history shows are stated in its terms.

use quorate_protocols::consensus::pbft::{Durable, Sequence, Sizes, View, ViewStatus};

use super::Replica;
use super::history::History;
use super::limits::PbftBounds;
use crate::common::prelude::*;

type Model = ClusterModel<Variant<Replica>, History>;

fn has_executed(durable: &Durable) -> bool {
    durable.service.executed > Sequence(0)
}

/// Requires the effects of the cluster's Byzantine replicas and of its crashes.
pub(super) fn with_effects_of_faults(mut model: Model, bounds: &PbftBounds, sizes: Sizes) -> Model {
    let (limits, crashes) = (&bounds.limits, bounds.crashes);
    let byzantine = limits.byzantine_replicas;
    let is_byzantine = move |view| byzantine.contains(sizes.primary(view));
    let has_byzantine_primary = (0..=limits.last_view).map(View).any(is_byzantine);
    let has_conflicts = 1 < bounds.requests().count();
    let changes_views = 0 < limits.last_view;
    if has_byzantine_primary && has_conflicts {
        model = model.sometimes("a Byzantine primary equivocates", has_equivocation);
    }
    if has_byzantine_primary && !has_conflicts && 1 < limits.last_sequence {
        let name = "a Byzantine primary gets one batch prepared at two sequence numbers";
        model = model.sometimes(observed(name), |seen| seen.ghost.is_prepared_twice());
    }
    if has_byzantine_primary && changes_views {
        let name = "a batch is prepared under a Byzantine primary, and under a correct one";
        model = model.sometimes(observed(name), move |seen| {
            seen.ghost.is_prepared_in_both(is_byzantine)
        });
    }
    if !has_byzantine_primary && !byzantine.is_empty() {
        model = model.sometimes(
            "a Byzantine backup completes a quorum of commits",
            move |now| {
                let disks = || now.durable_states().map(|(_, durable)| durable);
                // A stable checkpoint discards certificates.
                let prepared = disks()
                    .filter(|durable| !durable.certificates.is_empty() || durable.stable.is_some());
                disks().any(has_executed) && prepared.count() < sizes.commits
            },
        );
    }
    if 0 < crashes {
        let name = "a replica crashes with a prepared batch, which another executes";
        model = model.sometimes(name, |now| {
            crashed(now)
                .any(|(_, durable)| !durable.certificates.is_empty() && !has_executed(durable))
                && now.running().any(|(_, state)| has_executed(&state.durable))
        });
    }
    if 0 < crashes && changes_views {
        let name = "one run has a crash, and carries a batch into a later view";
        model = model.sometimes(observed(name), move |seen| {
            seen.adversary.crashes < crashes && seen.ghost.is_prepared_again(PartialEq::eq)
        });
    }
    model
}

pub(super) fn leaving_a_replica_behind(model: Model) -> Model {
    let name = "a replica is cut off, and the others execute a batch without it";
    sometimes_cut_off(model, name, |now, cut_off| {
        let is_behind =
            |(node, durable): (_, &Durable)| node == cut_off && durable.slots.is_empty();
        now.durable_states().any(is_behind)
            && now
                .durable_states()
                .any(|(_, durable)| has_executed(durable))
    })
}

/// True if two replicas accepted different pre-prepares for one sequence number of one view.
fn has_equivocation(now: &Snapshot<'_, Variant<Replica>, History>) -> bool {
    let active = || {
        let disks = now.running().map(|(_, state)| &state.durable);
        disks.filter(|durable| durable.status == ViewStatus::Active)
    };
    active().any(|one| {
        active().any(|other| {
            let differs = one.slots.iter().any(|(sequence, slot)| {
                let there = other.slots.get(sequence);
                there.is_some_and(|other| other.digest != slot.digest)
            });
            one.view == other.view && differs
        })
    })
}
