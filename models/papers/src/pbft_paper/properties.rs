//! The properties, and the two kinds of models that have them.

use quorate_checker::calls::RETURNS_ONCE;
use quorate_checker::prelude::*;
use quorate_checker::state::NodeState;
use quorate_machine::Seq;
use quorate_machine::protocol::{Answer, Numbered};
use quorate_papers::pbft::{Digest, Durable, Operation, Pbft, Phase, Timer};

use super::abstraction::refinement;
use super::limits::{Limits, Timeouts, members};

pub(super) const AGREEMENT: Property = Property {
    name: "Agreement",
    meaning: "No two correct replicas ever execute different requests at one sequence number.",
};
pub(super) const SERVES: Property = Property {
    name: "a quorum serves",
    meaning: "Once faults end, a new call gets a reply, although the Byzantine replica stays \
        silent.",
};
pub(super) const NOT_DEPOSED: Property = Property {
    name: "f replicas cannot depose a correct primary",
    meaning: "As long as no correct replica times out, all of them stay in the view of a correct \
        primary, whatever the Byzantine replica sends.",
};

pub(super) type Model = ModelOf<Pbft>;
type Nodes<'a> = [&'a NodeState<MachineOf<Pbft>>];

/// The model of a row, whose replicas must agree and refine the specification.
pub(super) fn replicas(bounds: &BoundsOf<Pbft, Limits>) -> Model {
    let limits = bounds.limits;
    let model = bounds
        .model_of(Pbft::default())
        // In some models the only client is Byzantine. The others get these from `answering`.
        .except(RETURNS)
        .except(RETURNS_ONCE)
        .state_view(super::state_view::draw)
        .restricted_by(&limits.describe(), limits)
        .simulated_from_boot()
        .random_calls(|draw| draw.rng.any_of(&[Operation::Add(draw.id), Operation::Read]))
        .random_settings(|rng, member| {
            member.protocol.window = 1 + rng.below(4);
            member.protocol.doublings_max = rng.any_of(&[0, 1, 2]);
        })
        .drop_obsolete(|_, _| true, move |sent, to| limits.is_obsolete(sent, to))
        .always_between(AGREEMENT, executed, agree)
        .refines(refinement());
    match limits.timeouts {
        Timeouts::AtWill => model.fires_only_in_fair_suffix("all retransmissions", |timer| {
            !matches!(timer, Timer::Suspect(_))
        }),
        // This timer fires, but changes no state: it only repeats a message, as the network does.
        Timeouts::OfProtocol => model.never(kind!(fire Timer::RepeatViewChange)),
    }
}

/// Adds the properties that clients observe: each request returns, once, and the results are
/// linearizable.
pub(super) fn answering(model: Model) -> Model {
    model
        .expects_answers()
        .linearizable(|counter, operation: Operation| operation.execute(counter))
}

/// Adds [`SERVES`] for a new request at n2, to a model whose only client is Byzantine.
pub(super) fn serving(model: Model) -> Model {
    let call = Numbered(1, Operation::Read);
    let is_reply = |event: &Numbered<Answer<u64>>| matches!(event.1, Answer::Reply(_));
    model.recovers_with(
        SERVES,
        Duration::from_secs(60),
        |_| true,
        |suffix| {
            let suffix = suffix.without_history().without_messages();
            suffix.then_serves(NodeId(2).into(), call, is_reply)
        },
    )
}

/// Adds [`NOT_DEPOSED`] to a model in which n0 is correct, and no correct replica times out.
pub(super) fn keeping_the_primary(model: Model) -> Model {
    let name = "a replica has executed a request, and holds a Byzantine view-change message";
    model
        .always(of_nodes(NOT_DEPOSED), |nodes| {
            nodes.durable_states().try_for_each(|(id, durable)| {
                require!(
                    durable.view == 0,
                    "{id} has moved to view {}, although the primary of view 0 is correct, and no \
                     correct replica has timed out.",
                    durable.view
                )
            })
        })
        .only_within_bounds(NOT_DEPOSED)
        .sometimes(name, |state| {
            state.running().any(|(_, node)| {
                !node.volatile.view_changes.is_empty() && !node.durable.executed.is_empty()
            })
        })
}

fn disks<'a>(nodes: &'a Nodes<'_>) -> impl Iterator<Item = &'a Durable> {
    nodes.iter().filter_map(|node| node.durable())
}

fn for_some_pair(nodes: &Nodes<'_>, holds: impl Fn(&Durable, &Durable) -> bool) -> bool {
    disks(nodes).any(|one| disks(nodes).any(|other| holds(one, other)))
}

fn executed(replica: &NodeState<MachineOf<Pbft>>) -> Option<Seq<Digest>> {
    let executed = &replica.durable()?.executed;
    (!executed.is_empty()).then(|| executed.clone())
}

fn agree(
    (a, one): (NodeId, &Seq<Digest>),
    (b, other): (NodeId, &Seq<Digest>),
) -> Result<(), Evidence> {
    let common = one.shared_prefix(other);
    let Some((first, second)) = one.get(common).zip(other.get(common)) else {
        return Ok(());
    };
    Err(Evidence::from(format!(
        "At sequence number {}, {a} has executed {first:?}, but {b} has executed {second:?}.",
        common + 1
    )))
}

/// Requires a run in which a request is executed although the primary equivocates.
pub(super) fn equivocating(model: Model) -> Model {
    let name = "a replica executes a request, and another has accepted its rival";
    model.sometimes(of_nodes(name), |nodes| {
        for_some_pair(nodes, |one, other| {
            let both = one.executed.first().zip(other.accepted(1));
            both.is_some_and(|(executed, accepted)| *executed != accepted.digest)
        })
    })
}

/// Requires a run in which a view change carries over a request that has been executed.
pub(super) fn carrying_over(model: Model) -> Model {
    let name = "a request is executed in one view, and commits again in a later one";
    model.sometimes(of_nodes(name), |nodes| {
        for_some_pair(nodes, |one, other| {
            let is_committed = |durable: &Durable| {
                let entry = durable.log.get(&1);
                entry.is_some_and(|entry| entry.phase == Phase::CommittedLocal)
            };
            let prepared_in = one
                .prepared
                .get(&1)
                .map(|certificate| certificate.pre_prepare.value.0.view);
            // A replica's log has only the entries of its present view.
            let is_earlier = prepared_in.is_some_and(|view| view < other.view)
                || one.view == other.view && !is_committed(one);
            !one.executed.is_empty() && is_committed(other) && is_earlier
        })
    })
}

/// Requires a run in which a null request fills a gap, and the request after it is executed.
pub(super) fn filling_a_gap(model: Model) -> Model {
    model.sometimes(of_nodes("a null request fills a gap"), |nodes| {
        disks(nodes).any(|durable| {
            let nulls = durable
                .executed
                .iter()
                .map(|digest| *digest == Digest::Null);
            nulls.eq([true, false])
        })
    })
}

/// Requires client requests to return while any one replica stays down, and under each partial
/// partition.
pub(super) fn tolerating(model: Model) -> Model {
    let partitions = Partition::partial(members());
    model.tolerates(members(), 1).serves_despite(
        partitions,
        Duration::from_secs(5),
        Operation::Read,
    )
}
