//! The served database with agreed writes in a [simulation](quorate_simulation), with changes of
//! its ring. Steps are checked against the specification only until the ring changes.

use std::sync::Arc;

use quorate_checker::refinement::Oracle;
use quorate_machine::protocol::Answer;
use quorate_simulation::{
    Attempt, Bug, Dice, Member, Promises, Retries, Simulation, Subject, Tolerance, ms,
};
use quorate_storage::database::{
    self, Accepted, Failure, Hints, Limits, Phase, Stamp, Task, Tombstones, moment,
};
use quorate_storage::rebalance::{Call, Event, Message, Proposal, Rebalance, View};
use quorate_values::kv::{Operation, Reply};
use quorate_values::merkle::keyed::Shape;

use super::{Regression, refinement};
use crate::prelude::*;
use crate::workload::{self, KeyValues};

const RETRIES_MAX: u32 = 12;

/// The served database with agreed writes, as a subject of simulations.
#[derive(Clone, Copy, Debug)]
pub struct SimulatedDatabase;

fn view(member: &Member<Rebalance>) -> View {
    member.machine.view(&member.state.durable)
}

impl Subject for SimulatedDatabase {
    type Machine = Rebalance;
    type Workload = KeyValues;

    const NAME: &'static str = "database";
    const RARE_EVENTS: &'static [&'static str] = &[
        "event Streamed",
        "message Database Preempted",
        "message Database Recalled",
        "message Database Swept",
    ];

    fn workload(&self, dice: &mut Dice) -> KeyValues {
        KeyValues::any_mix(dice)
    }

    fn machines(&self, dice: &mut Dice, members: Option<usize>) -> Vec<Rebalance> {
        let drawn = dice.any_of(&[
            (1, 1),
            (2, 2),
            (3, 2),
            (3, 3),
            (3, 3),
            (3, 3),
            (4, 3),
            (5, 3),
            (5, 5),
        ]);
        let (size, factor) = members.map_or(drawn, |size| (size, size.min(3)));
        let factor = u32::try_from(factor).expect("a small factor");
        let members = NodeSet::first(size);
        let all = NodeSet::first(size + dice.any_of(&[0, 0, 0, 1]));
        let limits = Limits {
            pending_max: dice.any_of(&[4, 8, 8]),
            commands_max: dice.any_of(&[1, 2, 8]),
            delivered_max: dice.any_of(&[1, 8]),
            handover_keys_max: dice.any_of(&[1, 2, 8]),
            chunk_keys_max: dice.any_of(&[2, 8]),
            collected_keys_max: dice.any_of(&[1, 2, 8]),
        };
        let hints_max = dice.any_of(&[0, 2, 100]);
        let clients_max = dice.any_of(&[1, 2, 16]);
        let collect_ms = dice.any_of(&[20, 60, 300]);
        let member = |me| {
            let served =
                Rebalance::in_racks(me, members, all.difference(members), factor, vec![all]);
            let mut machine = served.expect("there are enough members").with_agreement();
            let database = &mut machine.database;
            database.limits = limits;
            database.hints = Hints::Kept { max: hints_max };
            database.clients_max = clients_max;
            database.anti_entropy = Some(Shape {
                fan_bits: 1,
                bucket_max: 1,
            });
            database.retries_max = Some(RETRIES_MAX);
            database.timeouts.retry_ms = 25;
            database.timeouts.collect_ms = collect_ms;
            database.timeouts.finish_ms = 2 * 25 * (RETRIES_MAX + 1);
            machine
        };
        all.iter().map(member).collect()
    }

    fn promises(&self, machine: &Rebalance) -> Promises {
        let timeouts = &machine.database.timeouts;
        let retry = ms(timeouts.retry_ms.into());
        // A timeout is up to twice its setting.
        let all_retries = 2 * retry * (RETRIES_MAX + 1);
        let poll = ms(machine.timeouts.poll_ms.into());
        let compare = ms(timeouts.compare_ms.into());
        Promises {
            // With tiny limits, replicas converge by a few keys in each comparison.
            recovery: 20 * 2 * compare,
            latency: retry,
            // A transaction gets half of its retries back when it first proposes.
            deadline: Some(2 * all_retries),
            idle_interval: Some(poll.min(compare) / 4),
            retries: Retries::AtAnyNode,
        }
    }

    fn oracle(&self) -> Option<Arc<dyn Oracle<Rebalance>>> {
        Some(Arc::new(refinement()))
    }

    fn position(&self, member: &Member<Rebalance>, _: &Operation) -> u64 {
        moment(member.state.durable.database.time)
    }

    fn call(&self, attempt: Attempt<Operation>) -> Call {
        Call::Database(database::Call::Transact {
            call_id: attempt.call_id,
            now: attempt.now,
            request_id: attempt
                .may_be_retried
                .then(|| workload::request_id(&attempt)),
            operation: attempt.operation,
        })
    }

    fn answer(&self, event: Event) -> Option<(CallId, Answer<Reply>)> {
        use database::Event::{Failed, Read, Refused, Replied, Wrote};
        Some(match event {
            Event::Database(Replied { call_id, reply }) => (call_id, workload::answer(reply)),
            Event::Database(
                Refused { call_id, .. }
                | Failed {
                    call_id,
                    failure: Failure::NoEffect,
                },
            )
            | Event::Refused { call_id, .. }
            | Event::Decided {
                call_id,
                is_chosen: false,
            } => (call_id, Answer::Refused),
            Event::Database(
                Failed { call_id, .. } | Wrote { call_id, .. } | Read { call_id, .. },
            ) => (call_id, Answer::Unknown),
            Event::Decided { call_id, .. } => (call_id, Answer::Reply(Reply::Done)),
            Event::Proposed { .. } | Event::Learned { .. } | Event::Streamed { .. } => return None,
        })
    }

    /// Adds a node to the ring, or removes one. If that node is just joining or leaving, this
    /// aborts the change.
    fn operate(
        &self,
        dice: &mut Dice,
        member: &Member<Rebalance>,
        call_id: CallId,
    ) -> Option<Call> {
        let node = dice.any_node(member.machine.nodes)?;
        let proposal = if view(member).next().members().contains(node) {
            Proposal::Leave { node }
        } else {
            member.machine.join(node)
        };
        Some(Call::Change { call_id, proposal })
    }

    fn tolerance(&self, cluster: &Simulation<Rebalance>) -> Tolerance {
        match cluster.members.values().next().map(view) {
            Some(view) if view.next().factor() >= 3 => Tolerance::Cut(cluster.live()),
            Some(_) | None => Tolerance::Nothing,
        }
    }

    fn unfinished(&self, cluster: &Simulation<Rebalance>) -> Option<String> {
        let first = cluster.members.values().next()?;
        let ring = view(first);
        let keeps_tombstones = first.machine.database.tombstones == Tombstones::Kept;
        cluster.members.iter().find_map(|(node, member)| {
            let disk = &member.state.durable.database;
            let memory = &member.state.volatile.database;
            let may_keep = |key: &String| {
                ring.readers(key).contains(*node) && (keeps_tombstones || disk.table.has_value(key))
            };
            let is_everywhere = |key: &String| {
                ring.readers(key).iter().all(|replica| {
                    let theirs = &cluster.members[&replica].state.durable.database;
                    theirs.table.cell(key) == disk.table.cell(key)
                })
            };
            let is_at_rest = matches!(ring, View::Settled(_))
                && view(member) == ring
                && member.state.durable.vote.accepted.is_none()
                && disk
                    .table
                    .cells
                    .keys()
                    .all(|key| may_keep(key) && is_everywhere(key))
                && disk.promises.keys().all(may_keep)
                && disk.promises.values().all(|it| it.open_version().is_none())
                && disk.hints.is_empty()
                && memory.pending.is_empty()
                && memory.queues.is_empty()
                && memory.collections.is_empty();
            (!is_at_rest).then(|| format!("{node} has {:?}", member.state))
        })
    }

    fn bugs(&self) -> Vec<Bug<Rebalance>> {
        vec![
            Bug::new(
                "ranked-by-stamp",
                "a coordinator ranks accepted proposals by their stamp, and not by their ballot",
                RanksByStamp,
            ),
            Bug::new(
                "promise-across-collection",
                "a tombstone is collected between two promises of a ballot",
                Regression::PromiseAcrossCollection,
            ),
            Bug::new(
                "own-proposal-forgotten",
                "a transaction remembers only its latest proposal",
                Regression::OwnProposalForgotten,
            ),
        ]
    }
}

/// The two orders differ only once a ballot has finished the proposal of an earlier one, while a
/// proposal in between is still open at another replica.
#[derive(Clone, Copy, Debug)]
struct RanksByStamp;

impl Modification<Rebalance> for RanksByStamp {
    fn modifies_outputs(&self) -> bool {
        false
    }

    fn modify_input(
        &self,
        _: &Rebalance,
        state: &mut State<Rebalance>,
        mut input: Input<Rebalance>,
        _: &mut Outbox<Rebalance>,
    ) -> Option<Input<Rebalance>> {
        let rank =
            |it: &Accepted| -> Stamp { it.version.as_ref().map_or(it.ballot, |it| it.stamp) };
        if let Input::Message {
            from,
            message: Message::Database { message, .. },
        } = &mut input
            && let database::Message::Promised {
                operation,
                ballot,
                accepted: Some(theirs),
                ..
            } = message
            && let Some(pending) = state.volatile.database.pending.get_mut(&operation.number)
            && let Task::Transact(transaction) = &mut pending.task
            && transaction.ballot == *ballot
            && let Phase::Prepare {
                promised,
                accepted: Some(own),
                ..
            } = &mut transaction.phase
            && !promised.contains(*from)
        {
            // The correct machine then has only one proposal to choose from.
            if rank(theirs) > rank(own) {
                own.clone_from(theirs);
            } else if rank(theirs) < rank(own) {
                theirs.clone_from(own);
            }
        }
        Some(input)
    }
}
