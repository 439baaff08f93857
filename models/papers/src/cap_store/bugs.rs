//! Mistakes in the CAP store, each with the property that it must break. Most are those of the
//! textbook's chapter. Each wraps the correct handlers, so `cap_store.rs` has no switch for any.

use quorate_checker::calls::{RETURNS_ONCE, SERVES_WHILE_PARTITION};
use quorate_checker::check::{After, Before};
use quorate_checker::prefix::{N0, N1};
use quorate_checker::prelude::*;
use quorate_machine::Output;
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_papers::cap_store::{Call, Cap, Level, Message, Phase, Record, Timer};

use super::properties::{
    CONVERGE, ENDS_WHILE_PARTITION, ON_A_MAJORITY, READ_YOUR_WRITES, SPREADS_WHILE_PARTITION,
    STAYS, WRITES_ARE_NEWER, available, consistent, model, of_sessions, serving_despite_partitions,
    spreading_despite_partitions,
};
use super::{
    KEY, Limits, WRITE_ALL, delete, get, put, put_and_delete, put_and_get, rival_puts, timeouts,
    two_sessions,
};
use crate::faults::of_each;

type Replica = Member<Cap>;

pub(super) fn add(suite: &mut Suite) {
    of_membership(suite);
    of_phases(suite);
    of_disks_and_late_messages(suite);
    of_liveness(suite);
    of_clocks(suite);
    of_spreading(suite);
}

fn one_put() -> BoundsOf<Cap, Limits> {
    nodes(3).client([put("A")])
}

// ---- The consistent mode ----

fn of_membership(suite: &mut Suite) {
    suite
        .table(consistent)
        .bug(
            "majority-of-the-reachable",
            "nodes that do not answer in time are not counted as members",
        )
        .changes("enough")
        .on_timer(|node, timer| {
            let Timer::Retry(operation) = *timer else {
                return Handling::Pass;
            };
            assume_agreement(node, operation);
            Handling::Ignore
        })
        .breaks(ON_A_MAJORITY, one_put());
    suite
        .table(|bounds| of_sessions(model(WRITE_ALL, bounds)))
        .again("majority-of-the-reachable")
        .named(
            "all-of-the-reachable",
            "gets are local, and a put needs all nodes but those that do not answer in time",
        )
        .breaks(READ_YOUR_WRITES, nodes(3).client([put("A"), get()]));
}

fn of_phases(suite: &mut Suite) {
    let mut table = suite.table(consistent);
    let isolations = of_each(3, Partition::Isolate);
    table
        .bug(
            "reads-locally",
            "a get does not count the answers, so the node's own copy is enough",
        )
        .changes("enough")
        .on_call(|node, call| {
            let mut hasty = node.machine.clone();
            hasty.protocol.reads = Level::Local;
            hasty.on_call(node.state, call.clone(), node.out);
            Handling::Ignore
        })
        .breaks(LINEARIZABLE, put_and_get().partitions(isolations, 1));
    table
        .bug(
            "no-write-back",
            "a get returns a value without writing it back to a majority",
        )
        .changes("advance")
        .after_step(skip_write_backs)
        .breaks(LINEARIZABLE, one_put().client([get(), get()]));
    table
        .bug(
            "discarded-is-acknowledged",
            "a put takes its time from its own node; the others discard it, and acknowledge it",
        )
        .changes("on_call")
        .on_call(|node, call| {
            let Numbered(_, Call::Put(..)) = call else {
                return Handling::Pass;
            };
            node.machine.on_call(node.state, call.clone(), node.out);
            assume_agreement(node, node.state.durable.last_operation);
            Handling::Ignore
        })
        .breaks(LINEARIZABLE, nodes(3).client([put("A"), put("B"), get()]));
    let impatient = nodes(3).client([put("A"), get()]).limit(timeouts);
    table
        .bug(
            "unknown-reported-as-failed",
            "a put whose record is already stored is refused as if it had no effect",
        )
        .changes("give_up")
        .after_step(|node| {
            for output in node.outputs.iter_mut() {
                if let Output::Event(Numbered(_, answer @ Answer::Unknown)) = output {
                    *answer = Answer::Refused;
                }
            }
        })
        .breaks(LINEARIZABLE, impatient);
}

/// Ends the present phase of an operation, as if every other node had answered and had nothing new.
fn assume_agreement(node: &mut Before<'_, Replica>, operation: u64) {
    let Some(pending) = node.state.volatile.pending.get(&operation) else {
        return;
    };
    let agreement = match pending.phase {
        Phase::Query(_) => Message::Answer {
            operation,
            record: Record::NONE,
        },
        Phase::Store => Message::Stored { operation },
    };
    let correct = node.machine;
    for other in correct.members.difference(correct.id.into()) {
        correct.on_message(node.state, other, agreement.clone(), node.out);
    }
}

/// Replies to a get that has just begun its store phase, instead of sending its requests.
fn skip_write_backs(node: &mut After<'_, Replica>) {
    node.state.volatile.pending.retain(|number, operation| {
        if operation.call.is_write() || operation.phase != Phase::Store {
            return true;
        }
        let reply = Answer::Reply(operation.record.clone());
        *node.outputs = vec![
            Output::CancelTimer(Timer::Retry(*number)),
            Output::CancelTimer(Timer::GiveUp(*number)),
            Output::Event(Numbered(operation.id, reply)),
        ];
        false
    });
}

fn of_disks_and_late_messages(suite: &mut Suite) {
    let mut table = suite.table(consistent);
    table
        .bug("nothing-persisted", "a restart forgets all records")
        .changes("keep")
        .before_boot(|disk| disk.records.clear())
        .reads_obsolete_messages()
        .breaks(ON_A_MAJORITY, one_put().crashes(1))
        .long();
    let two_puts = nodes(3).client([put("A"), put("B")]);
    table
        .bug(
            "numbers-reused",
            "operations are numbered anew after a restart, so an old acknowledgement counts again",
        )
        .changes("on_call")
        .before_boot(|disk| disk.last_operation = 0)
        .reads_obsolete_messages()
        .breaks(ON_A_MAJORITY, two_puts.crashes_of(N0, 1))
        .with(|model| model.contacts(N0.into()))
        .long();
    table
        .bug(
            "acknowledged-before-stored",
            "a node acknowledges a record that is not on its disk",
        )
        .changes("on_message")
        .on_message(|node, from, message| {
            let Message::Store { operation, .. } = *message else {
                return Handling::Pass;
            };
            node.out.send(from, Message::Stored { operation });
            Handling::Ignore
        })
        .breaks(REFINES, one_put())
        .long();
    table
        .bug(
            "answered-twice",
            "a call is answered again by every late acknowledgement",
        )
        .changes("advance")
        .on_message(|node, _, message| {
            if matches!(message, Message::Stored { .. }) && node.state.volatile.pending.is_empty() {
                // The only client request has the id 1.
                let record = node.state.durable.record(KEY);
                node.out.emit(Numbered(1, Answer::Reply(record)));
            }
        })
        .reads_obsolete_messages()
        .breaks(RETURNS_ONCE, one_put())
        .long();
}

fn of_liveness(suite: &mut Suite) {
    let mut table = suite.table(consistent);
    table
        .bug(
            "fixed-leader",
            "only the leader n0 executes calls, and no other node ever takes its place",
        )
        .changes("on_call")
        .on_call(|node, Numbered(id, _)| {
            if node.machine.id == N0 {
                return Handling::Pass;
            }
            node.out.emit(Numbered(*id, Answer::Refused));
            Handling::Ignore
        })
        .breaks(TOLERATES, one_put());
    table
        .bug(
            "ignores-empty-replies",
            "an answer without a value does not count",
        )
        .changes("count_answer")
        .on_message(|_, _, message| {
            Handling::ignore_if(
                matches!(message, Message::Answer { record, .. } if record.value.is_none()),
            )
        })
        .breaks(RETURNS, one_put());
    table
        .bug(
            "never-gives-up",
            "a node in a minority keeps its clients waiting for as long as the partition lasts",
        )
        .changes("on_timer")
        .on_timer(|_, timer| Handling::ignore_if(matches!(timer, Timer::GiveUp(_))))
        .breaks(ENDS_WHILE_PARTITION, put_and_get())
        .with(serving_despite_partitions)
        .long();
    table
        .bug(
            "fixed-majority",
            "a node always asks the same majority, instead of all nodes",
        )
        .changes("send_requests")
        .after_step(|node| {
            let next = NodeId((node.machine.id.0 + 1) % node.machine.members.len() as u64);
            node.outputs.retain(|output| {
                let Output::Send { to, message } = output else {
                    return true;
                };
                *to == next || !matches!(message, Message::Query { .. } | Message::Store { .. })
            });
        })
        .breaks(SERVES_WHILE_PARTITION, put_and_get())
        .with(serving_despite_partitions)
        .long();
}

// ---- The available mode ----

fn of_clocks(suite: &mut Suite) {
    let mut table = suite.table(available);
    // n1 puts twice. The client of n0 may read either value, and then puts one of its own.
    let overwrite = || {
        let reader = nodes(2).client_at(N0, [get(), put("C")]);
        reader.client_at(N1, [put("A"), put("B")])
    };
    table
        .bug(
            "local-counter",
            "the time of a record is the number of its writer's own writes",
        )
        .changes("begin_store")
        .on_call(|node, call| put_by_own_clock(node, call, 0))
        .breaks(WRITES_ARE_NEWER, overwrite());
    table
        .bug(
            "puts-do-not-compare",
            "times as in local-counter, and a put replaces even a newer record",
        )
        .changes("begin_store")
        .on_call(|node, call| {
            if let Numbered(_, Call::Put(key, _)) = call {
                node.state.durable.records.remove(key);
            }
            put_by_own_clock(node, call, 0)
        })
        .breaks(STAYS, overwrite());
    table
        .bug(
            "wall-clock",
            "times are physical, and the clock of n1 is ahead",
        )
        .changes("begin_store")
        .on_call(|node, call| {
            let ahead = if node.machine.id == N1 { 10 } else { 0 };
            put_by_own_clock(node, call, ahead)
        })
        .breaks(WRITES_ARE_NEWER, overwrite());
    table
        .bug(
            "no-tie-break",
            "of two records with the same time, each node keeps the one that it has",
        )
        .changes("keep")
        .on_message(|node, _, message| {
            Handling::ignore_if(matches!(message, Message::Spread { key, record }
                if record.time == node.state.durable.record(key).time))
        })
        .breaks(CONVERGE, rival_puts());
}

/// Executes a put with a time that no message advances, and any other request as a get. The clock
/// is `last_operation`, plus the time by which it is `ahead`.
fn put_by_own_clock(
    node: &mut Before<'_, Replica>,
    Numbered(id, call): &Numbered<Call>,
    ahead: u64,
) -> Handling {
    let (me, disk) = (node.machine.id, &mut node.state.durable);
    let mut record = disk.record(call.key());
    if let Call::Put(key, value) = call.clone() {
        disk.last_operation += 1;
        record = Record {
            time: disk.last_operation + ahead,
            writer: me,
            value: Some(value),
        };
        if record.version() > disk.record(&key).version() {
            disk.records.insert(key.clone(), record.clone());
        }
        let (others, record) = (node.machine.members.difference(me.into()), record.clone());
        node.out.broadcast(others, &Message::Spread { key, record });
    }
    node.out.emit(Numbered(*id, Answer::Reply(record)));
    Handling::Ignore
}

fn of_spreading(suite: &mut Suite) {
    let mut table = suite.table(available);
    table
        .bug(
            "spreads-once",
            "a write is sent to the others once, and there is no anti-entropy",
        )
        .changes("on_timer")
        .on_timer(|_, timer| Handling::ignore_if(*timer == Timer::AntiEntropy))
        .breaks(CONVERGE, rival_puts());
    table
        .bug(
            "stops-spreading",
            "a node that hears from another empties its list of reachable nodes",
        )
        .changes("on_message")
        .on_message(|node, _, message| {
            if let Message::Spread { .. } = message {
                node.out.cancel_timer(Timer::AntiEntropy);
            }
        })
        .breaks(CONVERGE, rival_puts());
    table
        .bug(
            "spreads-only-own-writes",
            "anti-entropy does not pass on the records of other writers",
        )
        .changes("spread")
        .after_step(|node| {
            let me = node.machine.id;
            spread_only(node, |record| record.writer == me);
        })
        .breaks(SPREADS_WHILE_PARTITION, put_and_delete())
        .with(spreading_despite_partitions)
        .long();
    let deleting = nodes(2).client_at(N0, [put("A"), delete(), get()]);
    table
        .bug(
            "no-tombstones",
            "a delete removes the key and leaves no tombstone",
        )
        .changes("begin_store")
        .after_step(|node| {
            let records = &mut node.state.durable.records;
            records.retain(|_, record| record.value.is_some());
            spread_only(node, |record| record.value.is_some());
        })
        .reads_obsolete_messages()
        .breaks(READ_YOUR_WRITES, deleting);
    table
        .again("nothing-persisted")
        .named("nothing-persisted-in-ap", "a restart forgets all records")
        .breaks(STAYS, two_sessions())
        .long();
}

/// Leaves out each `Spread` of the step whose record is not `wanted`.
fn spread_only(node: &mut After<'_, Replica>, wanted: impl Fn(&Record) -> bool) {
    node.outputs.retain(|output| {
        let Output::Send { message, .. } = output else {
            return true;
        };
        !matches!(message, Message::Spread { record, .. } if !wanted(record))
    });
}
