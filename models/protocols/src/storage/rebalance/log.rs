//! Models of the replicated log, and of aborted changes. Node 3 joins, and clients call node 1.
//!
//! A change has three steps: it is announced, reads *switch* to the new ring, and the ring is
//! *settled*: the old ring is given up. Until the switch, proposing the opposite change aborts it.
//! The members choose each step by Paxos. A *stage* is the ring's epoch together with the last
//! step.

use quorate_checker::model::Draw;
use quorate_checker::prefix::{N0, N1, N2, N3, PrefixStep, client_calls, deliver, pattern};
use quorate_protocols::storage::database::{Database, Level};
use quorate_protocols::storage::rebalance::{
    Call, Durable, Log, Message, Proposal, Stage, Step, Timer, View,
};

use super::cluster::{
    FIRST_CHANGE, OVER, RingBounds, ballots, calls_at, changing, dead, factor, get, log, proposal,
    put, ready_is_lost,
};
use super::obsolete::{reduced, with_idle_deliveries};
use super::{ENDS, Model, ROUNDS, is_quiescent, join, leave, models, stage_on};
use crate::common::prelude::*;
use crate::storage::database::History;
use crate::storage::database::properties::SERVED;
use crate::storage::database::reads_and_writes::any_call;

pub(super) const AGREE: Property = Property {
    name: "nodes learn the same steps",
    meaning: "No two nodes ever learn different steps after the same stage.",
};
pub(super) const TRUE: Property = Property {
    name: "answers to changes are true",
    meaning: "A call is acknowledged if and only if its change is chosen.",
};
pub(super) const CAN_CHANGE: Property = Property {
    name: "the ring can change",
    meaning: "Once faults end a node can join, even if a member fails permanently.",
};
pub(super) const CAN_ABORT: Property = Property {
    name: "a change can be aborted",
    meaning: "Once faults end the join of a dead node can be aborted, even if a member fails \
        permanently.",
};

const MEMBERS: NodeSet = NodeSet::first(3);
const SPARE: NodeId = NodeId(3);

/// The prefix (fixed steps) after which the models of `race` begin. At its end all nodes know of
/// the join. Node 3 has its keys and proposes the switch, while node 1 proposes to abort.
const RACE: &[PrefixStep<Message, Timer>] = &[
    client_calls(0, N1),
    deliver(N1, N0, pattern!(Message::Prepare { .. })),
    deliver(N0, N1, pattern!(Message::Voted { .. })),
    deliver(N1, N0, pattern!(Message::Accept { .. })),
    deliver(N0, N1, pattern!(Message::Voted { .. })),
    deliver(N1, N0, pattern!(Message::Learn { .. })),
    deliver(N1, N2, pattern!(Message::Learn { .. })),
    deliver(N1, N3, pattern!(Message::Learn { .. })),
    deliver(N3, N0, pattern!(Message::Pull { .. })),
    deliver(N3, N2, pattern!(Message::Pull { .. })),
    deliver(N0, N3, pattern!(Message::Chunk { .. })),
    deliver(N2, N3, pattern!(Message::Chunk { .. })),
    client_calls(1, N1),
];

/// The members replicate the log, and each may begin one ballot in each stage.
pub(super) fn replicated(count: usize) -> RingBounds {
    nodes(count)
        .set(log(Log::Members))
        .limit(calls_at(1))
        .limit(ballots(1))
}

pub(super) fn model(bounds: &RingBounds) -> Model<History> {
    let model = if bounds.requests().all(|one| proposal(one).is_some()) {
        changing(bounds, History::default())
    } else {
        with_idle_deliveries(models::model(bounds))
    };
    let join = bounds.requests().find_map(proposal).expect("a node joins");
    logged(can_propose(reduced(model, bounds), CAN_CHANGE, join))
}

/// The changes in the scripts, by the ids of their calls.
fn proposals<G: Ghost<Variant<Database>>>(model: &Model<G>) -> BTreeMap<CallId, Proposal> {
    let calls = model.clients().flat_map(|(_, calls)| calls);
    calls
        .filter_map(|call| match call {
            Call::Change { call_id, proposal } => Some((*call_id, *proposal)),
            Call::Database(_) => None,
        })
        .collect()
}

/// Adds the properties of the replicated log.
pub(super) fn logged<G: Ghost<Variant<Database>>>(model: Model<G>) -> Model<G> {
    let proposals = proposals(&model);
    model
        .always_between(AGREE, |node| node.durable().map(Learned::on), agree)
        .always(TRUE, move |state| {
            for (call_id, answer) in &state.ghost.answers {
                let (node, stage, asked) = (answer.node, answer.stage, proposals.get(call_id));
                let durable = state.node(node).and_then(NodeState::durable);
                let chosen = durable.and_then(|durable| durable.changes.get(&stage));
                require!(
                    answer.is_chosen == (chosen == asked),
                    "{node} answers that {} is {}, but after the stage {stage:?} \
                     its log has {}.",
                    in_words(asked),
                    if answer.is_chosen {
                        "chosen"
                    } else {
                        "not chosen"
                    },
                    in_words(chosen)
                )
                .map_err(|why| why.with_calls([*call_id]))?;
            }
            Ok::<(), Evidence>(())
        })
}

/// The steps that a node has learned.
#[derive(PartialEq)]
struct Learned {
    stage: Stage,
    /// The proposal after each earlier stage that had one.
    changes: Map<Stage, Proposal>,
}

impl Learned {
    fn on(durable: &Durable) -> Self {
        Self {
            stage: stage_on(durable),
            changes: durable.changes.clone(),
        }
    }
}

/// A node that has left a stage has learned the proposal that any node has ever learned after it.
fn agree(earlier: (NodeId, &Learned), later: (NodeId, &Learned)) -> Result<(), Evidence> {
    for ((one, ours), (other, theirs)) in [(earlier, later), (later, earlier)] {
        let changes = ours.changes.iter();
        for (stage, proposal) in changes.filter(|(stage, _)| theirs.stage > **stage) {
            let learned = theirs.changes.get(stage);
            require!(
                learned == Some(proposal),
                "After the stage {stage:?}, {one} has learned {proposal:?}, and {other} has gone \
                 on with {}.",
                in_words(learned)
            )?;
        }
    }
    Ok(())
}

fn in_words(change: Option<&Proposal>) -> String {
    change.map_or_else(|| "no proposal".to_owned(), |change| format!("{change:?}"))
}

/// Adds the property `name`: once faults end, `proposal` leads to a settled ring, even if one
/// member stays down. That ring must contain node 3 exactly if the proposal is a join.
fn can_propose(model: Model<History>, name: Property, proposal: Proposal) -> Model<History> {
    let joins = matches!(proposal, Proposal::Join { .. });
    let is_wanted = move |view: &View| {
        view.stage().step == Step::Settled && view.members().contains(SPARE) == joins
    };
    let call_id = 2 * FIRST_CHANGE;
    model.recovers_with(name, ROUNDS, is_quiescent, |suffix| {
        suffix
            .without_history()
            .without_calls()
            .without_messages()
            .despite(1, MEMBERS)
            .then_reaches(MEMBERS, Call::Change { call_id, proposal }, move |nodes| {
                let mut running = nodes.iter().filter_map(|node| node.up());
                running.all(|state| state.durable.view.as_ref().map_or(!joins, is_wanted))
            })
    })
}

/// A join and its abort, after which no ring is settled.
pub(super) fn race() -> RingBounds {
    replicated(4)
        .limit(ready_is_lost)
        .client([join(3)])
        .client([leave(3)])
}

/// Begins when the switch competes with the abort.
pub(super) fn racing(model: Model<History>) -> Model<History> {
    let answers = |history: &super::History<History>, is_chosen| {
        history
            .answers
            .get(&(FIRST_CHANGE + 1))
            .is_some_and(|answer| answer.is_chosen == is_chosen)
    };
    let prefix = "the join is announced, n3 has its keys and proposes the switch, and n1 \
                  proposes to abort";
    model
        .begins_after(prefix, RACE)
        .except(OVER)
        .never(kind!(call Call::Change))
        .never(kind!(deliver Message::Chunk))
        .never(kind!(deliver Message::Ready))
        .sometimes(observed("the abort wins"), move |seen| {
            answers(seen.ghost, true)
        })
        .sometimes(observed("the switch wins"), move |seen| {
            answers(seen.ghost, false)
        })
}

/// True if the spare has never started, and the log has chosen both its join and the abort.
fn has_aborted_dead_join(snapshot: &super::State<'_, History>) -> bool {
    let spare = snapshot.node(SPARE).and_then(NodeState::durable);
    let is_chosen = |call_id| {
        let answer = snapshot.ghost.answers.get(&call_id);
        answer.is_some_and(|answer| answer.is_chosen)
    };
    spare.is_some_and(|durable| durable.database.incarnation == 0)
        && is_chosen(FIRST_CHANGE)
        && is_chosen(FIRST_CHANGE + 1)
}

pub(super) fn dead_spare() -> RingBounds {
    replicated(4)
        .limit(dead(SPARE))
        .client([join(3), put(), get()])
        .client([leave(3)])
}

/// Adds [`CAN_ABORT`], in place of the properties that need node 3, or the abort that only an
/// operator asks for.
pub(super) fn aborting(model: Model<History>) -> Model<History> {
    let model = model
        .except(ENDS)
        .except(OVER)
        .except(SERVED)
        .except(CAN_CHANGE);
    can_propose(model, CAN_ABORT, Proposal::Leave { node: SPARE })
}

/// Lets random runs read, write, and propose the changes of the scripts.
fn with_random_calls(model: Model<History>) -> Model<History> {
    let proposals = Vec::from_iter(proposals(&model).into_values());
    model.random_calls(move |draw: &mut Draw| {
        if draw.rng.one_in(4) {
            let (call_id, proposal) = (draw.id, draw.rng.any_of(&proposals));
            return Call::Change { call_id, proposal };
        }
        Call::Database(any_call(draw, Level::Quorum, Level::Quorum))
    })
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model);
    let in_one_ballot = |model: Model<History>| model.never(kind!(fire Timer::Ballot));
    table
        .holds("replicated", replicated(4).client([join(3), put(), get()]))
        .with(in_one_ballot)
        .by_subsumption()
        .long();
    table
        .holds("race", race().limit(ballots(2)))
        .about("the switch competes with the abort")
        .with(racing)
        .by_subsumption();
    table
        .holds("race-crash", race().crashes_of(0..1, 1))
        .about("the switch competes with the abort")
        .with(racing)
        .with(in_one_ballot)
        .with(|model| {
            model.sometimes(
                "an acceptor crashes with a step that it has accepted",
                |state| crashed(state).any(|(_, durable)| durable.vote.accepted.is_some()),
            )
        });
    table
        .holds("dead-spare", dead_spare())
        .with(aborting)
        .with(in_one_ballot)
        .with(|model| {
            model.sometimes(
                "the join of the dead node is aborted",
                has_aborted_dead_join,
            )
        });
    let small = replicated(3).limit(factor(2)).limit(ready_is_lost);
    let small = small.client([join(2)]).client([leave(2)]);
    table.sound(
        SoundnessCheck::obsolete,
        "obsolete in the replicated log",
        small,
    );

    let streaming = models::one_read().limit(calls_at(1)).limit(ready_is_lost);
    suite
        .table(|bounds| reduced(models::model(bounds), bounds))
        .about(models::SINGLE_LOG)
        .holds("aborted", streaming.client([leave(3)]))
        .about("the join is aborted while the node streams its keys")
        .with(with_random_calls)
        .with(|model| model.except(OVER).never(kind!(deliver Message::Ready)))
        .by_subsumption()
        // In the playground a person may abort a change, which the history variables of most other
        // models would report as a violation.
        .for_playground()
        .long();
}
