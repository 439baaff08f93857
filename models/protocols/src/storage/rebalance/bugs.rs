//! Seeded bugs of ring changes.
//!
//! A change has three *steps*: announced, switched (reads move to the new ring) and settled. A
//! node's *stage* is the ring's epoch together with the last step that the node has learned. A
//! *pending* replica is a node that gains keys in the change, and streams them from the old
//! replicas. A *cell* is the stored value of a key, and a *hint* is a write that is kept for
//! replicas that missed it.

use quorate_protocols::storage::database::{
    self, Cleanup, OperationId, Pending, Phase, Repair, Task, Write,
};
use quorate_protocols::storage::rebalance::{
    Call, Event, Log, Message, Rebalance, Refusal, Step, Stream, Timer, View,
};

use super::cluster::{self, calls_at, factor, put, retrying};
use super::log::{self, AGREE, CAN_ABORT, CAN_CHANGE, TRUE};
use super::models::{compared, hinted, model, one_read, repairing, two_reads, with_late_timers};
use super::obsolete::{Droppable, dropped_unfenced};
use super::{ENDS, IN_ORDER, join, transactions};
use crate::common::prelude::*;
use crate::common::properties::{CALLS_RETURN, LINEARIZABLE, REGULAR};
use crate::storage::database::properties::{CONVERGE, HINTED, MONOTONIC};

pub(super) fn add(suite: &mut Suite) {
    of_rules(suite);
    of_steps(suite);
    of_cleanup(suite);
    of_transactions(suite);
    of_the_log(suite);
}

/// Each of these bugs leaves out one rule of ring changes, or the whole stream.
fn of_rules(suite: &mut Suite) {
    let mut table = suite.table(|bounds| dropped_unfenced(model(bounds), bounds));
    table
        .bug(
            "unfenced-writes",
            "a replica that knows of the change stores a write of an earlier stage",
        )
        .changes("on_message")
        .on_message(|node, from, message| {
            admit(node, from, message, |late| {
                matches!(late, database::Message::Write { .. })
            })
        })
        .breaks(REGULAR, one_read())
        .long();
    table
        .bug(
            "unfenced-reads",
            "a replica that knows of the switch answers reads by the old ring",
        )
        .changes("on_message")
        .on_message(|node, from, message| {
            admit(node, from, message, |late| {
                matches!(late, database::Message::Read { .. })
            })
        })
        .breaks(REGULAR, one_read())
        .long();
    table
        .bug(
            "pending-not-counted",
            "a quorum of the old replicas acknowledges a write, without the pending one",
        )
        .changes("super::database::view::Writers::is_enough")
        .after_step(|node| {
            assume(node, |node| {
                answer_of_pending(node, |task| matches!(task, Task::Write(_)))
            });
        })
        .breaks(REGULAR, one_read())
        .long();
    table
        .bug(
            "streamed-from-one",
            "a pending replica streams its keys from one old replica",
        )
        .changes("streaming::take")
        .after_step(|node| assume(node, |node| end_of_stream(node, 1)))
        .breaks(REGULAR, one_read())
        .long();
    table
        .bug(
            "pending-not-repaired",
            "a read repairs a quorum of the old replicas, and not the pending one",
        )
        .changes("super::database::read_repair::is_repaired")
        .after_step(|node| {
            drop_repairs_of_pending(node);
            assume(node, |node| {
                answer_of_pending(node, |task| matches!(task, Task::Repair(_)))
            });
        })
        .breaks(MONOTONIC, two_reads())
        .long();
    table
        .bug(
            "no-barrier",
            "the old ring is given up as soon as reads have switched",
        )
        .changes("super::database::view::may_advance")
        .after_step(|node| assume(node, report_of_switch))
        .breaks(REGULAR, one_read())
        .long();
    table
        .bug(
            "nothing-streamed",
            "the ring has one more node, and no keys are streamed to it",
        )
        .changes("streaming::opened")
        .after_step(|node| assume(node, |node| end_of_stream(node, 0)))
        .breaks(REGULAR, one_read());
}

/// These bugs forget steps or lose messages.
fn of_steps(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "older-step",
            "a node goes back to an earlier step that arrives again",
        )
        .changes("steps::on_learn")
        .on_message(|node, _, message| {
            let view = node.machine.view(&node.state.durable);
            if let Message::Learn { stage, .. } = *message
                && stage < view.stage()
            {
                node.state.durable.view = Some(earlier_view(node.machine, view, stage.step));
                node.out.emit(Event::Learned { stage });
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(IN_ORDER, nodes(5).client([join(3)]))
        .with(|model| Droppable::Database.drop_from(model, false))
        .long();
    table
        .bug("lying-disk", "a disk loses what it acknowledged")
        .breaks(REGULAR, one_read().limit(calls_at(0)).crashes_of(0..1, 1))
        .with(|model| model.disk(DiskModel::Lying))
        .long();

    let mut table = suite.table(|bounds| dropped_unfenced(model(bounds), bounds));
    table
        .bug("no-polls", "nodes do not poll for lost steps")
        .changes("steps::poll")
        .on_timer(|_, timer| Handling::ignore_if(*timer == Timer::Poll))
        .breaks(ENDS, nodes(5).client([join(3)]))
        .long();
    table
        .bug(
            "no-retries",
            "lost messages of the database are not sent again",
        )
        .changes("super::database::operation::retry")
        .on_timer(|_, timer| {
            Handling::ignore_if(matches!(timer, Timer::Database(database::Timer::Retry(_))))
        })
        .breaks(
            CALLS_RETURN,
            nodes(5).set(retrying).client([join(3), put()]),
        )
        .long();
}

/// These bugs keep or lose cells and hints when a node learns a step.
fn of_cleanup(suite: &mut Suite) {
    suite
        .table(|bounds| dropped_unfenced(repairing(bounds, HINTED), bounds))
        .bug(
            "hints-not-redirected",
            "a hint stays addressed to the replicas of its time",
        )
        .changes("super::database::ring_change::on_placement_change")
        .after_step(|node| {
            if node.state.durable.view != node.before.durable.view {
                node.state.durable.database.hints = node.before.durable.database.hints.clone();
            }
        })
        .breaks(HINTED, hinted())
        .long();
    suite
        .table(|bounds| dropped_unfenced(model(bounds), bounds))
        .bug(
            "not-handed-over",
            "a node keeps the cells that it no longer replicates",
        )
        .changes("steps::adopt")
        .after_step(|node| {
            if node.state.durable.view != node.before.durable.view {
                node.state.volatile.cleanup = Cleanup::Done;
            }
        })
        .breaks(ENDS, nodes(4).limit(factor(2)).client([join(2), put()]))
        .long();
    suite
        .table(|bounds| dropped_unfenced(repairing(bounds, CONVERGE), bounds))
        .bug(
            "drops-only-copy",
            "a node drops a write that no other node has, since it no longer replicates it",
        )
        .changes("super::database::hints::hand_over")
        .after_step(|node| {
            if node.state.durable.view != node.before.durable.view {
                let view = node.machine.view(&node.state.durable);
                let cells = &mut node.state.durable.database.table.cells;
                cells.retain(|key, _| view.writers(key).all().contains(node.machine.database.me));
            }
        })
        .breaks(CONVERGE, compared())
        .with(with_late_timers)
        .long();
}

fn of_transactions(suite: &mut Suite) {
    use database::Message::{Commit, Prepare, Propose};
    let mut table = suite.table(|bounds| dropped_unfenced(transactions::model(bounds), bounds));
    table
        .bug(
            "promises-not-streamed",
            "a pending replica gets the cell of each key, and no acceptor state",
        )
        .changes("super::database::ring_change::merge_streamed")
        .on_message(|_, _, message| {
            if let Message::Chunk { items, .. } = message {
                for item in items {
                    item.promise = None;
                }
            }
        })
        .breaks(LINEARIZABLE, transactions::superseded())
        .with(transactions::after_superseding);
    table
        .bug(
            "unfenced-ballots",
            "a replica that knows of the change takes part in ballots of an earlier stage",
        )
        .changes("on_message")
        .on_message(|node, from, message| {
            admit(node, from, message, |late| {
                matches!(late, Prepare { .. } | Propose { .. } | Commit { .. })
            })
        })
        .breaks(LINEARIZABLE, transactions::continued())
        .with(transactions::after_promise)
        .long();
    table
        .bug(
            "old-majority-alone",
            "until reads switch, a transaction needs a majority of the old replicas alone",
        )
        .changes("super::database::placement::is_agreed")
        .after_step(|node| {
            assume(node, |node| {
                answer_of_pending(node, |task| matches!(task, Task::Transact(_)))
            });
        })
        .breaks(LINEARIZABLE, transactions::during_switch())
        .with(transactions::after_stream)
        .long();
}

fn of_the_log(suite: &mut Suite) {
    let mut table = suite.table(log::model);
    table
        .bug("single-log", "the first member alone orders the steps")
        .changes("steps::propose")
        .set(cluster::log(Log::Node(NodeId(0))))
        .breaks(CAN_CHANGE, log::replicated(4).client([join(3)]))
        .long();
    table
        .bug("no-abort", "an announced change cannot be aborted")
        .changes("steps::propose")
        .on_call(|node, call| {
            if let Call::Change { call_id, .. } = *call
                && node.machine.view(&node.state.durable).stage().step != Step::Settled
            {
                let refusal = Refusal::Busy;
                node.out.emit(Event::Refused { call_id, refusal });
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(CAN_ABORT, log::dead_spare())
        .with(log::aborting)
        .long();
    table
        .bug(
            "answered-at-once",
            "a change is acknowledged when it is proposed",
        )
        .changes("steps::propose")
        .on_call(|node, call| {
            if let Call::Change { call_id, .. } = *call {
                let is_chosen = true;
                node.out.emit(Event::Decided { call_id, is_chosen });
            }
        })
        .breaks(TRUE, log::dead_spare())
        .with(log::aborting)
        .long();
    table
        .bug(
            "accepted-ignored",
            "a proposer ignores the steps that others have accepted",
        )
        .changes("log::on_voted")
        .on_message(|_, _, message| {
            if let Message::Voted { vote, .. } = message {
                vote.accepted
                    .take_if(|(ballot, _)| Some(*ballot) < vote.promised);
            }
        })
        .breaks(AGREE, log::race())
        .with(log::racing)
        .long();
}

/// Handles a message of the database although it comes from an earlier stage, if `is_admitted`.
/// The answers carry that stage, so that the sender accepts them.
pub(super) fn admit(
    node: &mut Before<'_, Rebalance>,
    from: NodeId,
    message: &Message,
    is_admitted: impl Fn(&database::Message) -> bool,
) -> Handling {
    let Message::Database {
        stage: theirs,
        message,
    } = message
    else {
        return Handling::Pass;
    };
    let stage = node.machine.view(&node.state.durable).stage();
    if *theirs >= stage || !is_admitted(message) {
        return Handling::Pass;
    }
    let message = message.clone();
    let message = Message::Database { stage, message };
    let mut outputs = node.run(Input::Message { from, message });
    for output in &mut outputs {
        if let Output::Send { message, .. } = output
            && let Message::Database { stage, .. } = message
        {
            *stage = *theirs;
        }
    }
    node.output(outputs);
    Handling::Ignore
}

/// A message for which a node waits, with its sender.
type Awaited = Option<(NodeId, Message)>;

/// Skips a wait: the node goes on as if each message that `awaited` returns had arrived.
pub(super) fn assume(
    node: &mut After<'_, Rebalance>,
    awaited: impl Fn(&After<'_, Rebalance>) -> Awaited,
) {
    while let Some((from, message)) = awaited(node) {
        let mut out = Outbox::default();
        node.machine.on_message(node.state, from, message, &mut out);
        node.outputs.extend(out.drain());
    }
}

/// At the log, the report of an old replica that it knows of the switch.
pub(super) fn report_of_switch(node: &After<'_, Rebalance>) -> Awaited {
    let view = node.machine.view(&node.state.durable);
    let stage = view.stage();
    let is_log = node.machine.log == Log::Node(node.machine.database.me);
    let missing = view.old().members().difference(node.state.volatile.ready);
    let from = missing.iter().next()?;
    (is_log && stage.step == Step::Switched).then_some((from, Message::Ready { stage }))
}

/// An empty last chunk from a further source, once `enough` sources have sent all their keys.
pub(super) fn end_of_stream(node: &After<'_, Rebalance>, enough: usize) -> Awaited {
    let Stream::Pulling { complete, .. } = &node.state.volatile.stream else {
        return None;
    };
    let view = node.machine.view(&node.state.durable);
    let missing = view.sources(node.machine.database.me).difference(*complete);
    let chunk = Message::Chunk {
        stage: view.stage(),
        after: None,
        items: Vec::new(),
        next: None,
    };
    (complete.len() >= enough).then_some((missing.iter().next()?, chunk))
}

/// The answer of a further replica to a task for which `is_hasty` is true, once enough of the
/// replicas that serve reads have answered. So the task does not wait for the pending replicas.
pub(super) fn answer_of_pending(
    node: &After<'_, Rebalance>,
    is_hasty: impl Fn(&Task) -> bool,
) -> Awaited {
    let view = node.machine.view(&node.state.durable);
    let (stage, incarnation) = (view.stage(), node.state.durable.database.incarnation);
    let all = node.state.volatile.database.pending.iter();
    let mut hasty = all.filter(|(_, pending)| is_hasty(&pending.task));
    hasty.find_map(|(&number, pending)| {
        let (key, done, message) = wait_of(
            pending,
            OperationId {
                incarnation,
                number,
            },
        )?;
        let from = view.writers(key).all().difference(done).iter().next()?;
        let is_enough = pending.level.is_met(done, view.readers(key));
        is_enough.then_some((from, Message::Database { stage, message }))
    })
}

/// The key of an operation, the replicas that have answered, and the answer of a further one.
fn wait_of(
    pending: &Pending,
    operation: OperationId,
) -> Option<(&str, NodeSet, database::Message)> {
    use database::Message::{Accepted, Committed, Promised, Written};
    let transaction = match &pending.task {
        Task::Write(Write { writes, stored }) => {
            return Some((&writes.first()?.0, *stored, Written { operation }));
        }
        Task::Repair(Repair { key, holders, .. }) => {
            return Some((key, *holders, Written { operation }));
        }
        Task::Read(_) => return None,
        Task::Transact(transaction) => transaction,
    };
    let (key, ballot) = (&transaction.key, transaction.ballot);
    match transaction.phase {
        Phase::Wait | Phase::Recall { .. } => None,
        Phase::Prepare { promised, .. } => {
            let answer = Promised {
                operation,
                ballot,
                accepted: None,
                version: None,
                swept: None,
            };
            Some((key, promised, answer))
        }
        Phase::Propose { accepted, .. } => Some((key, accepted, Accepted { operation, ballot })),
        Phase::Commit { stored, .. } => Some((key, stored, Committed { operation, ballot })),
    }
}

/// Drops the outputs that repair a replica which does not serve reads yet.
pub(super) fn drop_repairs_of_pending(node: &mut After<'_, Rebalance>) {
    let view = node.machine.view(&node.state.durable);
    node.outputs.retain(|output| {
        if let Output::Send { to, message } = output
            && let Message::Database { message, .. } = message
            && let database::Message::Write { operation, .. } = message
            && let Some(pending) = node.state.volatile.database.pending.get(&operation.number)
            && let Task::Repair(Repair { key, .. }) = &pending.task
        {
            return view.readers(key).contains(*to);
        }
        true
    });
}

/// The view at an earlier step.
fn earlier_view(correct: &Rebalance, view: View, step: Step) -> View {
    let (old, new) = match view {
        View::Settled(ring) => (correct.first.clone(), ring),
        View::Announced { old, new } | View::Switched { old, new } => (old, new),
    };
    match step {
        Step::Settled => View::Settled(old),
        Step::Announced => View::Announced { old, new },
        Step::Switched => View::Switched { old, new },
    }
}
