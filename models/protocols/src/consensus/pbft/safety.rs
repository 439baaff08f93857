//! The models about safety. They have Byzantine replicas and clients, and record the history of the
//! correct replicas.

use quorate_protocols::consensus::pbft::{Message, Operation, Sequence, View};

use super::abstraction::refinement_with_keys;
use super::bounds::Scope;
use super::cluster::{self, basic_replica};
use super::fault_effects::with_effects_of_faults;
use super::history::History;
use super::limits::{PbftBounds, request};
use super::obsolete::Obsolete;
use super::properties::{
    AGREEMENT, BOUNDED, IN_ORDER, ONE_STATE, REPLACED, STABLE, UNIQUE, VALIDITY, have_one_state,
    is_bounded, is_supported,
};
use super::{Replica, Symbolic, state_view};
use crate::common::prelude::*;

pub(super) type Model = ClusterModel<Variant<Replica>, History>;

fn first_replica(bounds: &PbftBounds) -> Variant<Replica> {
    bounds.variant(basic_replica(bounds.nodes, bounds.limits.last_sequence))
}

/// A model without reductions, for the bugs that break the conditions for dropping messages.
///
/// Each client is a Byzantine node after the replicas, which sends the requests of its script to
/// anyone and in any order.
pub(super) fn model(bounds: &PbftBounds) -> Model {
    let (limits, first) = (&bounds.limits, first_replica(bounds));
    let replica = first.machine();
    let (sizes, byzantine) = (replica.sizes, limits.byzantine_replicas);
    let mut all = bounds.clone();
    let scripts = std::mem::take(&mut all.scripts);
    all.nodes += scripts.len();
    let clients = all.all().difference(sizes.replicas);
    let signed = |(by, script): (NodeId, Vec<Operation>)| {
        script.into_iter().map(move |one| request(by, one))
    };
    let requests = clients.iter().zip(scripts).flat_map(signed).collect();
    let mut model = cluster::model(&all, &first, Scope::Safety, |_, _| Vec::new())
        .state_view(state_view::draw)
        .byzantine(
            byzantine.union(clients),
            limits.adversary(replica, requests),
        )
        // Byzantine clients need no answers, and nobody requests retransmission.
        .never(kind!(deliver Message::Answer))
        .never(kind!(deliver Message::Status));
    let last_view = limits.last_view;
    let has_byzantine_primaries = |first_view| {
        (first_view..=last_view).all(|view| byzantine.contains(sizes.primary(View(view))))
    };
    if has_byzantine_primaries(0) {
        // A Byzantine primary orders the listed batches.
        model = model.never(kind!(deliver Message::Request));
    }
    if 0 < last_view && has_byzantine_primaries(1) {
        // Only the adversary uses them, for new views.
        model = model.never(kind!(deliver Message::ViewChange));
    }
    model = with_safety(model, replica.watermarks.window)
        .sometimes(observed("a batch is executed"), |seen| {
            seen.ghost.has_executed()
        });
    model = with_effects_of_faults(model, bounds, sizes);
    if 0 < last_view {
        model = model.sometimes(
            observed("a batch is prepared again in a later view"),
            |seen| seen.ghost.is_prepared_again(PartialEq::eq),
        );
    }
    if 0 < last_view && 1 < bounds.requests().count() {
        model = model.sometimes(observed(REPLACED), |seen| {
            seen.ghost.is_prepared_again(PartialEq::ne)
        });
    }
    if limits.has_checkpoints(replica) {
        model = model
            .always(of_nodes(STABLE), move |nodes| {
                is_supported(nodes, sizes.honest)
            })
            .sometimes("a checkpoint discards what led to it", |now| {
                now.running().any(|(_, state)| {
                    Sequence::default() < state.durable.low() && state.durable.slots.is_empty()
                })
            });
    } else {
        // The window is what bounds this model, and fair suffixes widen it.
        model = model.only_within_bounds(BOUNDED);
    }
    limits
        .serving(model, &first, Scope::Safety, NodeSet::EMPTY)
        .refines(refinement_with_keys(|keys: &Symbolic| keys.verifying()))
}

/// Adds the properties of the history, and those of the disks. `window` is the distance between the
/// watermarks.
pub(super) fn with_safety(mut model: Model, window: u64) -> Model {
    for property in [AGREEMENT, UNIQUE, IN_ORDER, VALIDITY] {
        model = model.always(observed(property), move |seen| {
            !seen.ghost.violations.of(property)
        });
    }
    model
        .always_between(
            ONE_STATE,
            |node| Some(node.durable()?.service.clone()),
            have_one_state,
        )
        .always(of_nodes(BOUNDED), move |nodes| is_bounded(nodes, window))
}

/// The messages that [`reduced`] drops.
pub(super) fn obsolete(bounds: &PbftBounds) -> Obsolete {
    cluster::obsolete(bounds, first_replica(bounds).machine(), Scope::Safety)
}

/// A [`model`] with reductions: obsolete messages are dropped, and correct replicas that are never
/// primary are symmetric.
pub(super) fn reduced(bounds: &PbftBounds) -> Model {
    let symmetric = bounds.limits.symmetric(first_replica(bounds).machine());
    cluster::reduced(model(bounds), obsolete(bounds), symmetric)
}

/// A [`reduced`] model with fused steps: to save states, each step that sends and emits nothing is
/// merged into the visible step that it leads to. The model keeps only the properties of the
/// history, such as *agreement*.
pub(super) fn fused(bounds: &PbftBounds) -> Model {
    reduced(bounds).only_observed().fuse_invisible_steps()
}
