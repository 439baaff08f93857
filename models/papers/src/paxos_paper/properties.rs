//! The properties of Paxos, and the model that has them.

use quorate_checker::prelude::*;
use quorate_checker::state::NodeState;
use quorate_papers::paxos::Call::Propose;
use quorate_papers::paxos::{Paxos, Phase, Timer, Value};

use super::{Limits, abstraction, obsolete, state_view};
use crate::faults::crashed;

pub(super) const ONE_VALUE: Property = Property {
    name: "only a single value is chosen",
    meaning: "All values that processes have ever learned are the same.",
};

type Model = ModelOf<Paxos>;

/// The model of a row, with all properties that every model has.
pub(super) fn model(bounds: &BoundsOf<Paxos, Limits>) -> Model {
    let Limits { rounds } = bounds.limits;
    let mut model = bounds
        .model_of(Paxos)
        .state_view(state_view::draw)
        // Random runs may make these requests in place of the scripts.
        .random_calls(|draw| Propose(draw.rng.any_of(&['A', 'B', 'C', 'D', 'E'])))
        // A reduction: a message is obsolete once its delivery can no longer have any effect.
        .drop_obsolete(obsolete::for_sender, obsolete::for_receiver)
        // This compares any two moments of a run, since a crash erases what a process has learned.
        .always_between(ONE_VALUE, learned, |(a, one), (b, other)| {
            require!(
                one == other,
                "{a} has learned {one:?}, but {b} has learned {other:?}."
            )
        })
        // The first request to take effect chooses its value, and all requests return that value.
        .linearizable(|chosen: &mut Option<Value>, Propose(value)| *chosen.get_or_insert(value))
        .refines(abstraction::refinement());
    // The only process of a cluster chooses a value in the step of the client request.
    if bounds.nodes > 1 {
        let words = format!("no timeout after round {rounds}");
        model = model.timers_fire_if(&words, move |state, _| {
            state.durable.promised.round < rounds
        });
    }
    if rounds == 1 {
        // `never` exempts a kind of step from the check that each kind changes some state.
        model = model.never(kind!(fire Timer::Retry));
    }
    match bounds.nodes - bounds.all().majority() {
        0 => model,
        minority => model.tolerates(bounds.all(), minority),
    }
}

fn learned(process: &NodeState<MachineOf<Paxos>>) -> Option<Value> {
    let Phase::Learned(value) = process.up()?.volatile.phase else {
        return None;
    };
    Some(value)
}

/// Requires two proposers to learn a value, each from a proposal of its own in another round.
pub(super) fn keeping_a_chosen_value(model: Model) -> Model {
    let name = "a value is chosen, and another proposer gets it chosen again in a later round";
    model.sometimes(of_nodes(name), |processes| {
        let own_rounds = processes.running().filter_map(|(id, process)| {
            let number = process.durable.accepted?.number;
            let has_learned = matches!(process.volatile.phase, Phase::Learned(_));
            (has_learned && number.proposer == id).then_some(number.round)
        });
        own_rounds.collect::<BTreeSet<_>>().len() > 1
    })
}

/// Requires the typical effect of a crash.
pub(super) fn finishing_for_a_crashed_proposer(model: Model) -> Model {
    let name = "a proposer crashes, and another gets its value chosen";
    model.sometimes(name, |state| {
        crashed(state).any(|(id, acceptor)| {
            let own = acceptor.accepted.filter(|one| one.number.proposer == id);
            // Only a proposer learns a value.
            own.is_some_and(|proposal| {
                let mut others = state.running();
                others.any(|(_, other)| other.volatile.phase == Phase::Learned(proposal.value))
            })
        })
    })
}

/// Requires a new client request to be served under each permanent partition that leaves some
/// process connected to a majority.
pub(super) fn serving_despite_partitions(model: Model) -> Model {
    let partitions = Partition::partial(NodeSet::first(model.len()));
    model.serves_despite(partitions, Duration::ZERO, Propose('B'))
}
