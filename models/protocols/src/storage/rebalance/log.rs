//! Models of the replicated log, and of aborted changes. Node 3 joins, and clients call node 1.
//!
//! A change has three steps: it is announced, reads *switch* to the new ring, and the ring is
//! *settled*: the old ring is given up. Until the switch, proposing the opposite change aborts it.
//! The members choose each step by Paxos. A *stage* is the ring's epoch together with the last
//! step.

use quorate_checker::bounds::Bound;
use quorate_checker::prefix::{N0, N1, N2, N3, PrefixStep, client_calls, deliver, pattern};
use quorate_protocols::storage::database::{self, Database};
use quorate_protocols::storage::rebalance::{
    Call, Durable, Log, Message, Proposal, Rebalance, Step, Timer, View, Volatile,
};

use super::bugs::Bug;
use super::script::Op::{Read, Write};
use super::script::Script;
use super::{
    Change, ENDS, FIRST_CHANGE, Model, OVER, ROUNDS, SERVED, Scenario, changing, is_quiescent,
    models, scenario,
};
use crate::common::prelude::*;
use crate::storage::database::History;

const AGREE: Property = Property {
    name: "nodes learn the same steps",
    meaning: "No two nodes learn different steps after the same stage.",
};
const TRUE: Property = Property {
    name: "answers to changes are true",
    meaning: "A call is acknowledged if and only if its change is chosen.",
};
const CAN_CHANGE: Property = Property {
    name: "the ring can change",
    meaning: "Once faults end a node can join, even if a member fails permanently.",
};
const CAN_ABORT: Property = Property {
    name: "a change can be aborted",
    meaning: "Once faults end the join of a dead node can be aborted, even if a member fails \
        permanently.",
};

const MEMBERS: NodeSet = NodeSet::first(3);
const CALLED: NodeId = NodeId(1);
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

/// A bound on the ballot numbers that a timer may begin.
#[derive(Debug)]
struct Ballots(u64);

impl Bound<Rebalance> for Ballots {
    fn describe(&self) -> String {
        format!(
            "no timer begins a ballot of the log beyond number {}",
            self.0
        )
    }

    fn is_beyond(&self, state: &State<Rebalance>, timer: &Timer) -> bool {
        let promised = state.durable.vote.promised;
        *timer == Timer::Ballot && promised.is_some_and(|(number, _)| self.0 <= number)
    }
}

/// A bound that loses all `Ready` messages, so that the steps which wait for them happen only after
/// faults end, when liveness is checked.
#[derive(Debug)]
pub(super) struct ReadyIsLost;

impl Bound<Rebalance> for ReadyIsLost {
    fn describe(&self) -> String {
        "reports that a node is ready are lost, so no new ring is settled".to_owned()
    }

    fn is_beyond(&self, _: &State<Rebalance>, _: &Timer) -> bool {
        false
    }

    fn is_lost(&self, _: NodeId, message: &Message) -> bool {
        matches!(message, Message::Ready { .. })
    }
}

/// A node that never starts, not even after faults end.
#[derive(Debug)]
struct Dead;

impl Mutation<Rebalance> for Dead {
    fn boot(
        &self,
        _: &dyn Fn(&mut Durable, &mut Outbox<Rebalance>) -> Volatile,
        _: &mut Durable,
        _: &mut Outbox<Rebalance>,
    ) -> Volatile {
        Volatile::default()
    }

    fn modify_input(
        &self,
        _: &Rebalance,
        _: &mut State<Rebalance>,
        _: Input<Rebalance>,
        _: &mut Outbox<Rebalance>,
    ) -> Option<Input<Rebalance>> {
        None
    }
}

fn replicated(change: Change, clients: &'static [Script]) -> Scenario {
    Scenario {
        log: Some(Log::Members),
        ..scenario(change, clients).at(CALLED.0)
    }
}

/// A model in which node 1 may begin `ballots` ballots in each stage, and every other node one
/// ballot.
fn model(
    name: &str,
    scenario: Scenario,
    ballots: u64,
    make: Make<'_, Rebalance>,
) -> Model<History> {
    let make = |machine: Rebalance| {
        let is_called = machine.database.me == CALLED;
        make(machine).within(Ballots(if is_called { ballots } else { 1 }))
    };
    let model = if matches!(scenario.clients, [[]]) {
        changing(name, scenario, vec![Vec::new()], History::default(), &make)
    } else {
        models::model(name, scenario, &make)
            .never(kind!(fire Timer::Database, database::Timer::Deliver))
    };
    logged(can_propose(
        scenario.reduce(model),
        CAN_CHANGE,
        scenario.proposals()[0],
    ))
}

/// Adds the properties of the replicated log.
pub(super) fn logged<G: Ghost<Variant<Database>>>(model: Model<G>) -> Model<G> {
    let calls = model.clients().flat_map(|(_, calls)| calls);
    let proposals: BTreeMap<CallId, Proposal> = calls
        .filter_map(|call| match call {
            Call::Change { call_id, proposal } => Some((*call_id, *proposal)),
            Call::Database(_) => None,
        })
        .collect();
    model
        .always(of_nodes(AGREE), agree)
        .always(TRUE, move |state| {
            let mut answers = state.ghost.answers.iter();
            answers.all(|(call_id, answer)| {
                let durable = state.node(answer.node).and_then(NodeState::durable);
                let chosen = durable.and_then(|durable| durable.changes.get(&answer.stage));
                answer.is_chosen == (chosen == proposals.get(call_id))
            })
        })
}

fn agree(nodes: &[&NodeState<Variant<Rebalance>>]) -> bool {
    let disks = || nodes.iter().filter_map(|node| node.durable());
    disks()
        .flat_map(|durable| durable.changes.iter())
        .all(|(stage, proposal)| {
            disks().all(|durable| {
                super::stage_on(durable) <= *stage || durable.changes.get(stage) == Some(proposal)
            })
        })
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

/// A model in which the switch competes with an abort, and node 0 crashes up to `crashes` times.
fn race(name: &str, ballots: u64, crashes: u32, make: Make<'_, Rebalance>) -> Model<History> {
    let scenario = Scenario {
        can_crash: NodeSet::first(1),
        crashes,
        ..replicated(Change::JoinAndLeave, &[&[]])
    };
    let answers = |history: &super::History<History>, is_chosen| {
        history
            .answers
            .get(&(FIRST_CHANGE + 1))
            .is_some_and(|answer| answer.is_chosen == is_chosen)
    };
    model(name, scenario, ballots, &|machine| {
        make(machine).within(ReadyIsLost)
    })
    .begins_after(
        "the join is announced, n3 has its keys and proposes the switch, and n1 proposes to abort",
        RACE,
    )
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

fn dead_spare(name: &str, make: Make<'_, Rebalance>) -> Model<History> {
    let make = |machine: Rebalance| {
        if machine.database.me == SPARE {
            make(machine).bounded("the node never starts, not even once faults end", Dead)
        } else {
            make(machine)
        }
    };
    let model = model(
        name,
        replicated(Change::JoinAndLeave, &[&[Write, Read]]),
        1,
        &make,
    );
    // These properties need node 3, or the abort that only an operator asks for.
    let model = [ENDS.name, OVER, SERVED.name, CAN_CHANGE.name]
        .into_iter()
        .fold(model, Model::except);
    can_propose(model, CAN_ABORT, Proposal::Leave { node: SPARE })
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            model(
                "replicated",
                replicated(Change::Join, &[&[Write, Read]]),
                1,
                &Variant::correct,
            )
            .never(kind!(fire Timer::Ballot))
            .describe("a node joins three, which replicate the log; a client writes and reads")
        }),
        Check::holds_by_subsumption(|| {
            race("race", 2, 0, &Variant::correct)
                .describe("the switch competes with an abort, in three ballots")
        }),
        Check::holds(|| {
            race("race-crash", 1, 1, &Variant::correct)
                .never(kind!(fire Timer::Ballot))
                .describe("the switch competes with an abort, in two ballots; an acceptor crashes")
                .sometimes(
                    "an acceptor crashes with a step that it has accepted",
                    |snapshot| {
                        crashed(snapshot).any(|(_, durable)| durable.vote.accepted.is_some())
                    },
                )
        }),
        Check::holds(|| {
            dead_spare("dead-spare", &Variant::correct)
                .never(kind!(fire Timer::Ballot))
                .describe(
                    "a node that never starts is added and removed; a client writes and reads",
                )
                .sometimes(
                    "the join of the dead node is aborted",
                    has_aborted_dead_join,
                )
        }),
        Check::holds_by_subsumption(|| {
            let scenario = scenario(Change::JoinAndLeave, &[&[Write, Read]]).at(CALLED.0);
            let make = |machine| Variant::correct(machine).within(ReadyIsLost);
            scenario
                .reduce(models::model("aborted", scenario, &make))
                .random_calls(move |draw| scenario.any_call(draw))
                .except(OVER)
                .never(kind!(deliver Message::Ready))
                .describe(
                    "a node streams its keys, and its join is aborted; a client writes and reads",
                )
        })
        // In the playground a person may abort a change, which the history variables of most other
        // models would report as a violation.
        .for_playground(),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(CAN_CHANGE, || {
            let single = Scenario {
                log: Some(Log::Node(NodeId(0))),
                ..replicated(Change::Join, &[&[]])
            };
            model("single-log", single, 1, &Variant::correct)
                .describe("the first member alone orders the steps")
        }),
        Check::violates(CAN_ABORT, || {
            dead_spare("no-abort", &with(Bug::NoAbort))
                .describe("an announced change cannot be aborted")
        }),
        Check::violates(TRUE, || {
            dead_spare("answered-at-once", &with(Bug::AnsweredAtOnce))
                .describe("a change is acknowledged when it is proposed")
        }),
        Check::violates(AGREE, || {
            race("accepted-ignored", 1, 0, &with(Bug::AcceptedIgnored))
                .describe("a proposer ignores the steps that others have accepted")
        }),
    ]
}

pub(super) fn soundness_check() -> SoundnessCheck {
    SoundnessCheck::obsolete("obsolete in the replicated log", || {
        let two = Scenario {
            factor: 2,
            ..replicated(Change::JoinAndLeave, &[&[]])
        };
        model("", two, 1, &|machine| {
            Variant::correct(machine).within(ReadyIsLost)
        })
    })
}
