//! Safety properties and their models. These models have Byzantine replicas and clients, and record
//! the history of the correct replicas.

use quorate_checker::check::Check;
use quorate_checker::model::{ClusterModel, kind};
use quorate_checker::property::Property;
use quorate_checker::scope::{observed, of_nodes};
use quorate_checker::state::NodeState;
use quorate_checker::variant::Variant;
use quorate_machine::NodeSet;
use quorate_protocols::consensus::pbft::{Durable, Message, Sequence, Sizes, View};

use super::abstraction::refinement_with_keys;
use super::bounds::Scope;
use super::fault_effects::with_effects_of_faults;
use super::history::History;
use super::state_view;
use super::{
    AGREEMENT, BOUNDED, Cluster, IN_ORDER, ONE_STATE, REPLACED, Replica, STABLE, Symbolic, UNIQUE,
    VALIDITY,
};

pub(super) type Model = ClusterModel<Variant<Replica>, History>;
type Nodes<'a> = [&'a NodeState<Variant<Replica>>];

/// A model about safety, without reductions: it keeps every message, and uses no symmetry.
pub(super) fn safety(name: &str, cluster: &Cluster) -> Model {
    let Cluster {
        sizes, byzantine, ..
    } = *cluster;
    let clients: NodeSet = cluster.requests.iter().map(|request| request.by).collect();
    let machines = cluster.machines(Scope::Safety, clients);
    let mut model = ClusterModel::new(name, machines, History::default())
        .state_view(state_view::draw)
        .byzantine(byzantine.union(clients), cluster.adversary())
        // Byzantine clients need no answers, and nobody requests retransmission.
        .never(kind!(deliver Message::Answer))
        .never(kind!(deliver Message::Status));
    let last_view = cluster.last_view.0;
    let has_byzantine_primaries = |mut views: std::ops::RangeInclusive<u64>| {
        views.all(|view| byzantine.contains(sizes.primary(View(view))))
    };
    if has_byzantine_primaries(0..=last_view) {
        // A Byzantine primary orders the listed batches.
        model = model.never(kind!(deliver Message::Request));
    }
    if 0 < last_view && has_byzantine_primaries(1..=last_view) {
        // Only the adversary uses them, for new views.
        model = model.never(kind!(deliver Message::ViewChange));
    }
    model = with_safety(model, cluster.watermarks.window)
        .bounded_by(&cluster.describe_lies())
        .sometimes(observed("a batch is executed"), |seen| {
            seen.ghost.has_executed()
        });
    let has_conflicts = 1 < cluster.requests.len();
    model = with_effects_of_faults(model, cluster);
    if 0 < last_view {
        model = model.sometimes(
            observed("a batch is prepared again in a later view"),
            |seen| seen.ghost.is_prepared_again(PartialEq::eq),
        );
    }
    if 0 < last_view && has_conflicts {
        model = model.sometimes(observed(REPLACED), |seen| {
            seen.ghost.is_prepared_again(PartialEq::ne)
        });
    }
    if cluster.has_checkpoints() {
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
    if 0 < cluster.crashes {
        model = model.crashes(sizes.replicas.difference(byzantine), cluster.crashes);
    }
    cluster
        .recovering(model, Scope::Safety)
        .refines(refinement_with_keys(|keys: &Symbolic| keys.verifying()))
}

/// Adds the properties of the history, and those of the disks. `window` is the distance between the
/// watermarks.
pub(super) fn with_safety(mut model: Model, window: u64) -> Model {
    for property in [AGREEMENT, UNIQUE, IN_ORDER, VALIDITY] {
        model = model.always(observed(property), move |seen| {
            !seen.ghost.violates(property)
        });
    }
    model
        .always(of_nodes(ONE_STATE), have_one_state)
        .always(of_nodes(BOUNDED), move |nodes| is_bounded(nodes, window))
}

/// A [`safety`] model with reductions: obsolete messages are dropped, and correct replicas that are
/// never primary are symmetric.
pub(super) fn reduced(name: &str, cluster: &Cluster) -> Model {
    let obsolete = cluster.obsolete(Scope::Safety);
    let model = safety(name, cluster).drop_obsolete(
        |_, _| true,
        move |envelope, to| obsolete.holds(envelope, to),
    );
    match cluster.symmetric() {
        symmetric if 1 < symmetric.len() => model.symmetric(symmetric),
        _ => model,
    }
}

/// A builder for a check of safety. Giving the expected result turns it into a [`Check`].
#[derive(Clone)]
pub(super) struct Safety {
    model: fn(&str, &Cluster) -> Model,
    name: &'static str,
    summary: &'static str,
    cluster: Cluster,
}

/// A check with the reductions of [`reduced`].
pub(super) fn check(name: &'static str, cluster: Cluster) -> Safety {
    Safety {
        model: reduced,
        name,
        summary: "",
        cluster,
    }
}

/// A check without reductions, because the conditions for dropping messages assume a correct
/// replica.
pub(super) fn unreduced(name: &'static str, cluster: Cluster) -> Safety {
    Safety {
        model: safety,
        ..check(name, cluster)
    }
}

impl Safety {
    pub(super) fn describe(self, summary: &'static str) -> Self {
        Self { summary, ..self }
    }

    fn build(&self) -> Model {
        (self.model)(self.name, &self.cluster).describe(self.summary)
    }

    pub(super) fn holds(self) -> Check {
        Check::holds(move || self.build())
    }

    /// A check with fused steps: to save states, each step that sends and emits nothing is merged
    /// into the visible step that it leads to. The check keeps only the properties of the history,
    /// such as *agreement*.
    pub(super) fn holds_fused(self) -> Check {
        Check::holds(move || {
            self.build()
                .only_observed()
                .fuse_invisible_steps()
                .named(&format!("fused-{}", self.name))
                .describe(&format!("{}; fused steps", self.summary))
        })
    }

    /// As [`Self::violates`], for a cluster whose mistake is the size of a quorum.
    #[track_caller]
    pub(super) fn violates_by_sizes(self, property: Property) -> Check {
        let usual = Cluster {
            sizes: Sizes::of(self.cluster.sizes.replicas.len()),
            ..self.cluster.clone()
        };
        Check::violates(property, move || {
            self.build().compared_with((self.model)("", &usual))
        })
    }

    #[track_caller]
    pub(super) fn violates(self, property: Property) -> Check {
        Check::violates(property, move || self.build())
    }
}

fn disks<'a>(nodes: &'a Nodes<'_>) -> impl Iterator<Item = &'a Durable> + Clone {
    nodes.iter().filter_map(|node| node.durable())
}

fn have_one_state(nodes: &Nodes<'_>) -> bool {
    disks(nodes).all(|one| {
        disks(nodes).all(|other| {
            one.service.executed != other.service.executed || one.service == other.service
        })
    })
}

fn is_bounded(nodes: &Nodes<'_>, window: u64) -> bool {
    disks(nodes).all(|one| {
        let last = one.slots.last().map(|(sequence, _)| sequence.0);
        last.unwrap_or_default() <= one.low().0 + window
    })
}

/// True if at least `count` correct replicas have executed up to each stable checkpoint.
pub(super) fn is_supported(nodes: &Nodes<'_>, count: usize) -> bool {
    let mut stable = disks(nodes).filter_map(|one| one.stable.as_ref());
    stable.all(|stable| {
        let reached =
            disks(nodes).filter(|other| stable.checkpoint.sequence <= other.service.executed);
        count <= reached.count()
    })
}
