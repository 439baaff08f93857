//! Mistakes in the strong store, each with the property that it must break. Most are those of the
//! textbook's chapter. Each wraps the correct handlers, so `strong_store.rs` has no switch for any.

use std::mem;

use quorate_checker::calls::SERVES_WHILE_PARTITION;
use quorate_checker::check::{After, Before};
use quorate_checker::prefix::{N0, N1};
use quorate_checker::prelude::*;
use quorate_machine::Output;
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_papers::strong_store::{
    Call, Disk, Key, Message, Phase, Record, Role, Round, Store, Timer,
};

use super::beginnings::{
    after_lost_versions, after_rival_records, during_a_call, leaderless, led_by_n0,
};
use super::properties::{
    ONE_LEADER, ONE_VALUE, SURVIVES, model, returning_before_a_timeout, serving_despite,
};
use super::{
    Limits, get, lost_versions, one_term, put, put_and_get, put_and_swap, rival_records, swap,
    timeouts, two_puts, two_swaps, two_terms,
};

type Replica = Member<Store>;

pub(super) fn add(suite: &mut Suite) {
    of_elections(suite);
    of_queries(suite);
    of_writes(suite);
    of_timeouts(suite);
    of_assumptions(suite);
}

fn one_put() -> BoundsOf<Store, Limits> {
    one_term(3).client([put("A")])
}

fn of_elections(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "leads-without-votes",
            "a node without a leader leads at once, without votes",
        )
        .changes("start_election")
        .on_timer(|node, timer| {
            if *timer != Timer::Election {
                return Handling::Pass;
            }
            node.machine.on_timer(node.state, Timer::Election, node.out);
            let term = node.state.durable.term;
            receive_from_all(node, &Message::Vote { term });
            Handling::Ignore
        })
        .breaks(ONE_LEADER, one_put());
    table
        .bug(
            "fixed-leader",
            "n0 is the leader, and no other node ever takes its place",
        )
        .changes("on_timer")
        .on_timer(|node, timer| {
            Handling::ignore_if(*timer == Timer::Election && node.machine.id != N0)
        })
        .breaks(TOLERATES, one_put());
    table
        .bug(
            "vote-forgotten",
            "the vote is not on disk, so a node votes again after a restart",
        )
        .changes("on_message")
        .before_boot(|disk| disk.voted_for = None)
        .reads_obsolete_messages()
        .breaks(ONE_LEADER, two_puts().crashes(1))
        .with(leaderless)
        .long();
    table
        .bug("term-forgotten", "neither the vote nor the term is on disk")
        .changes("on_message")
        .before_boot(|disk| (disk.voted_for, disk.term) = (None, 0))
        .reads_obsolete_messages()
        .breaks(ONE_LEADER, two_puts().crashes(1))
        .with(leaderless);
    table
        .bug(
            "leads-after-restart",
            "a leader goes on after a restart, and counts old answers for a new round",
        )
        .changes("on_start")
        .after_boot(|node| {
            // Only the leader n0 crashes.
            if node.durable.voted_for == Some(N0) {
                node.volatile.role = Role::Leader { last_round: 0 };
                *node.outputs = vec![Output::SetTimer(Timer::Heartbeat)];
            }
        })
        .reads_obsolete_messages()
        .breaks(SURVIVES, two_puts().crashes_of(N0, 1))
        .with(led_by_n0);
    let at_n0 = two_terms(3).client_at(N0, [swap(None, "A")]);
    table
        .bug(
            "no-fencing",
            "nodes obey leaders of earlier terms, so that two write at once",
        )
        .changes("on_message")
        .on_message(|node, from, message| {
            let is_request = matches!(message, Message::Query { .. } | Message::Prepare { .. });
            if !is_request || is_current(node, message) {
                return Handling::Pass;
            }
            let own_term = mem::replace(&mut node.state.durable.term, message.term());
            node.machine
                .on_message(node.state, from, message.clone(), node.out);
            node.state.durable.term = own_term;
            Handling::Ignore
        })
        .reads_obsolete_messages()
        .breaks(LINEARIZABLE, at_n0.client_at(N1, [swap(None, "B")]))
        .with(led_by_n0);
}

fn of_queries(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "gets-unconfirmed",
            "a leader answers gets from its own disk, without a query",
        )
        .changes("on_call")
        .on_call(|node, Numbered(id, call)| {
            let (Call::Get(key), Role::Leader { .. }) = (call, node.state.volatile.role) else {
                return Handling::Pass;
            };
            let value = node.state.durable.record(key).value;
            node.out.emit(Numbered(*id, Answer::Reply(value)));
            Handling::Ignore
        })
        .breaks(LINEARIZABLE, two_terms(3).client([put("A"), get()]))
        .with(leaderless);
    table
        .bug(
            "new-leader-skips-query",
            "a new leader goes by its own disk, and overwrites what was committed",
        )
        .changes("on_call")
        .after_step(|node| skip(node, |phase| *phase == Phase::Query))
        .breaks(LINEARIZABLE, two_swaps())
        .with(during_a_call)
        .long();
    table
        .bug(
            "ignores-prepared",
            "a new leader takes the prepared records of other nodes for aborted ones",
        )
        .changes("on_message")
        .on_message(|_, _, message| {
            if let Message::Answer { record, .. } = message
                && !record.is_committed
            {
                *record = Record::NONE;
            }
        })
        .breaks(LINEARIZABLE, put_and_get())
        .with(during_a_call);
    table
        .bug(
            "presumes-commit",
            "a new leader takes the prepared records of other nodes for committed ones",
        )
        .changes("execute")
        .on_message(|_, _, message| {
            if let Message::Answer { record, .. } = message {
                record.is_committed = true;
            }
        })
        .breaks(LINEARIZABLE, rival_records())
        .with(after_rival_records);
    table
        .bug(
            "highest-version-wins",
            "a query takes the record with the highest version, whatever its term",
        )
        .changes("keep")
        .on_message(|node, _, message| {
            if is_current(node, message)
                && let Message::Answer { round, record, .. } = message
                && let Some(operation) = node.state.volatile.pending.get(round)
                && operation.phase == Phase::Query
                && record.version > node.state.durable.record(operation.call.key()).version
            {
                node.state.durable.records.remove(operation.call.key());
            }
        })
        .breaks(LINEARIZABLE, lost_versions())
        .with(after_lost_versions)
        .long();
}

fn of_writes(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "ignores-replies",
            "a leader commits without waiting for acknowledgements",
        )
        .changes("count_answer")
        .after_step(|node| skip(node, |phase| *phase != Phase::Query))
        .breaks(SURVIVES, one_put());
    table
        .bug(
            "prepare-stores-nothing",
            "a node acknowledges a prepare, and stores nothing",
        )
        .changes("on_message")
        .on_message(|node, from, message| {
            if is_current(node, message)
                && let Message::Prepare { round, .. } = *message
            {
                let term = message.term();
                node.out.send(from, Message::Prepared { term, round });
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(SURVIVES, one_put());
    table
        .bug("arrival-wins", "a node keeps whichever record arrives last")
        .changes("keep")
        .on_message(|node, _, message| {
            if is_current(node, message)
                && let Message::Prepare { key, .. } | Message::Commit { key, .. } = message
            {
                node.state.durable.records.remove(key);
            }
        })
        .reads_obsolete_messages()
        .breaks(SURVIVES, two_puts())
        .with(led_by_n0);
    table
        .bug(
            "no-decision-log",
            "a leader keeps its own writes only in memory",
        )
        .changes("execute")
        // Only the leader n0 crashes.
        .before_boot(|disk| disk.records.retain(|_, record| record.term != disk.term))
        .breaks(SURVIVES, two_puts().crashes_of(N0, 1))
        .with(led_by_n0);
    table
        .bug(
            "versions-from-clock",
            "versions are milliseconds, and two writes may share one",
        )
        .changes("execute")
        .after_step(stop_the_clock)
        .breaks(ONE_VALUE, two_puts())
        .with(led_by_n0);
}

/// Gives each new record the version 1, as if all writes were made in the same millisecond.
fn stop_the_clock(node: &mut After<'_, Replica>) {
    for operation in node.state.volatile.pending.values_mut() {
        if let Phase::Prepare { record, .. } = &mut operation.phase
            && record.version > 1
        {
            record.version = 1;
            let key = operation.call.key().clone();
            node.state.durable.records.insert(key, record.clone());
        }
    }
    for output in node.outputs.iter_mut() {
        if let Output::Send { message, .. } = output
            && let Message::Prepare { record, .. } = message
        {
            record.version = 1;
        }
    }
}

/// Mistakes about client requests that do not reach a majority.
fn of_timeouts(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "no-retries",
            "a lost request is not sent again, so its call waits until it times out",
        )
        .changes("send_heartbeats")
        .on_timer(|node, timer| {
            if *timer != Timer::Heartbeat {
                return Handling::Pass;
            }
            let term = node.state.durable.term;
            node.out
                .broadcast(others(node.machine), &Message::Heartbeat { term });
            node.out.set_timer(Timer::Heartbeat);
            Handling::Ignore
        })
        .breaks(RETURNS, put_and_swap())
        .with(leaderless)
        .with(returning_before_a_timeout)
        .long();
    table
        .bug(
            "counts-only-reachable",
            "nodes that do not answer in time are not counted as members",
        )
        .changes("count_answer")
        .on_timer(|node, timer| {
            let Timer::GiveUp(round) = *timer else {
                return Handling::Pass;
            };
            node.out.set_timer(Timer::GiveUp(round));
            receive_from_all(node, &agreement(node.state, round));
            Handling::Ignore
        })
        .breaks(SURVIVES, two_puts().limit(timeouts))
        .with(leaderless);
    let impatient = one_term(3).client([put("A"), get()]).limit(timeouts);
    table
        .bug(
            "abort-undoes-nothing",
            "after a timeout a leader reports a write as failed, and does not undo it",
        )
        .changes("give_up")
        .after_step(|node| {
            for output in node.outputs.iter_mut() {
                if let Output::Event(Numbered(_, answer @ Answer::Unknown)) = output {
                    *answer = Answer::Refused;
                }
            }
        })
        .breaks(LINEARIZABLE, impatient)
        .with(leaderless);
    table
        .again("abort-undoes-nothing")
        .named(
            "unknown-reported-as-failed",
            "a deposed leader reports a write of unknown outcome as failed",
        )
        .breaks(LINEARIZABLE, put_and_get())
        .with(during_a_call);
    table
        .bug(
            "abort-by-key",
            "an abort, sent as a prepare of version 0, removes whatever is prepared of its key",
        )
        .changes("give_up")
        .on_timer(|node, timer| {
            if let Timer::GiveUp(round) = *timer {
                abort(node, round);
            }
        })
        .on_message(|node, _, message| {
            if is_current(node, message)
                && let Message::Prepare { key, record, .. } = message
                && record.version == 0
            {
                remove_prepared(&mut node.state.durable, key);
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .reads_obsolete_messages()
        .breaks(SURVIVES, two_puts().limit(timeouts))
        .with(led_by_n0);
}

/// Tells all nodes to remove what is prepared of an operation's key. The correct store has no such
/// message, so a prepare of version 0 stands for it.
fn abort(node: &mut Before<'_, Replica>, round: Round) {
    let operation = &node.state.volatile.pending[&round];
    // Only the first write of a key can be undone without restoring an earlier record.
    if !matches!(&operation.phase, Phase::Prepare { record, .. } if record.version == 1) {
        return;
    }
    let key = operation.call.key().clone();
    remove_prepared(&mut node.state.durable, &key);
    let record = Record {
        term: node.state.durable.term,
        is_committed: false,
        ..Record::NONE
    };
    let abort = Message::Prepare { round, key, record };
    node.out.broadcast(others(node.machine), &abort);
}

fn remove_prepared(disk: &mut Disk, key: &Key) {
    if !disk.record(key).is_committed {
        disk.records.remove(key);
    }
}

/// The correct code fails too, under faults that it is not designed to tolerate.
fn of_assumptions(suite: &mut Suite) {
    let mut table = suite.table(model);
    let lost = "a disk loses acknowledged writes";
    table
        .bug("lying-disk", lost)
        .reads_obsolete_messages()
        .breaks(SURVIVES, one_put().crashes(1))
        .with(|model| model.disk(DiskModel::Lying).outside_specification(lost))
        .long();
    table
        .bug(
            "deaf-node",
            "no bug: a node that hears nothing begins one election after another",
        )
        .breaks(SERVES_WHILE_PARTITION, two_terms(3).client([put("A")]))
        .with(leaderless)
        .with(|model| serving_despite(model, Partition::Deaf));
}

/// False for a message of an earlier term, which the correct code ignores.
fn is_current(node: &Before<'_, Replica>, message: &Message) -> bool {
    message.term() >= node.state.durable.term
}

fn others(correct: &Replica) -> NodeSet {
    correct.members.difference(correct.id.into())
}

/// Lets the correct code handle this message, as if each other node had sent it.
fn receive_from_all(node: &mut Before<'_, Replica>, message: &Message) {
    for other in others(node.machine) {
        node.machine
            .on_message(node.state, other, message.clone(), node.out);
    }
}

/// The answer to the present phase of an operation, from a node that has no record.
fn agreement(state: &State<Replica>, round: Round) -> Message {
    let (term, record) = (state.durable.term, Record::NONE);
    match state.volatile.pending[&round].phase {
        Phase::Query => Message::Answer {
            term,
            round,
            record,
        },
        Phase::Prepare { .. } => Message::Prepared { term, round },
    }
}

/// Ends each phase that `is_skipped` at once, as if all nodes had answered, and none had a record.
fn skip(node: &mut After<'_, Replica>, is_skipped: fn(&Phase) -> bool) {
    let mut out = Outbox::default();
    for (round, operation) in node.state.volatile.pending.clone() {
        if is_skipped(&operation.phase) {
            let answer = agreement(node.state, round);
            for other in others(node.machine) {
                node.machine
                    .on_message(node.state, other, answer.clone(), &mut out);
            }
        }
    }
    node.outputs.extend(out.drain());
}
