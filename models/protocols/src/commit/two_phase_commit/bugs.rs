//! The seeded bugs of two-phase commit.

use quorate_protocols::commit::two_phase_commit::{
    Branch, Branches, Call, Commit, Event, Message, Outcome, Timer, Transaction, Vote,
};

use super::atomic_commit::{AC5, CALLS_RETURN, FINISHED, ONE_LOCK, UNDER_PARTITIONS};
use super::history::{AC1, AC2, AC3, AC4, ONE_ORDER, READS, VETO};
use super::properties::{
    TERMINATION, crash_stop, model, on_fair_runs, survivors_have_decided, with_application,
    with_permanent_partitions,
};
use super::{coordinated, rivals, two_in_a_row};
use crate::common::prelude::*;

pub(super) fn add(suite: &mut Suite) {
    of_votes(suite);
    of_decisions(suite);
    of_liveness(suite);
    of_locks(suite);
    of_assumptions(suite);
}

fn of_votes(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "counts-only-reachable",
            "the coordinator commits without the participants that do not vote in time",
        )
        .changes("on_timer")
        .on_timer(|node, timer| {
            let Timer::TimeOut(transaction) = *timer else {
                return Handling::Pass;
            };
            let voting = node.state.volatile.voting.get(&transaction);
            let missing = voting.map(|voting| voting.participants().difference(voting.yes));
            for other in missing.unwrap_or_default() {
                let vote = Vote::Yes;
                let yes = Message::Vote { transaction, vote };
                node.machine.on_message(node.state, other, yes, node.out);
            }
            Handling::Ignore
        })
        .breaks(AC2, coordinated(2));
    table
        .bug(
            "vote-not-logged",
            "a participant votes yes without a durable record",
        )
        .changes("on_prepare")
        .on_message(|node, from, message| {
            let Message::Prepare { transaction, .. } = *message else {
                return Handling::Pass;
            };
            let vote = Vote::Yes;
            node.out.emit(Event::Voted { transaction, vote });
            node.out.send(from, Message::Vote { transaction, vote });
            Handling::Ignore
        })
        .breaks(AC4, coordinated(2));
    table
        .bug(
            "vote-forgotten",
            "a participant forgets its yes votes in a crash",
        )
        .changes("branches::Branches::vote")
        .before_boot(|disk| forget_votes(&mut disk.branches))
        .breaks(AC1, coordinated(2).crashes(1))
        .long();
    table
        .bug(
            "abort-in-doubt",
            "a participant aborts after a time-out although it voted yes",
        )
        .changes("on_timer")
        .on_timer(|node, timer| {
            let Timer::Inquire(transaction) = *timer else {
                return Handling::Pass;
            };
            abort(node, transaction);
            Handling::Ignore
        })
        .breaks(AC1, coordinated(2));
    table
        .bug(
            "prepares-again",
            "a participant that has aborted votes again when it is asked again",
        )
        .changes("branches::Branches::vote")
        .on_message(|node, _, message| {
            let branches = &mut node.state.durable.branches;
            if let Message::Prepare { transaction, .. } = message
                && branches.outcome(*transaction) == Some(Outcome::Abort)
            {
                branches.known.remove(transaction);
            }
        })
        .breaks(AC4, coordinated(2))
        .long();
    table
        .bug(
            "no-retries",
            "the coordinator sends the request to prepare once, and has no time-out",
        )
        .changes("on_timer")
        .on_timer(|_, timer| {
            Handling::ignore_if(matches!(timer, Timer::Retry(_) | Timer::TimeOut(_)))
        })
        .breaks(CALLS_RETURN, coordinated(2))
        .long();
}

fn of_decisions(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "refusal-not-logged",
            "a participant answers an inquiry with an abort, and votes yes later",
        )
        .changes("on_inquire")
        .on_message(|node, from, message| {
            if let Message::Inquire { transaction } = *message
                && transaction.coordinator != node.machine.me
                && !node.state.durable.branches.known.contains_key(&transaction)
            {
                let outcome = Outcome::Abort;
                node.out.send(
                    from,
                    Message::Decision {
                        transaction,
                        outcome,
                    },
                );
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(AC1, coordinated(2))
        .long();
    table
        .bug(
            "record-not-forced",
            "the coordinator sends the decision before the commit record is durable",
        )
        .changes("end_voting")
        .before_boot(|disk| disk.commits = Map::default())
        .breaks(AC1, coordinated(2).crashes(1));
    table
        .bug(
            "incarnation-forgotten",
            "a coordinator that restarts uses earlier transaction ids again",
        )
        .changes("boot")
        .after_boot(|node| node.durable.incarnation = 1)
        .breaks(AC2, two_in_a_row().crashes(1))
        .long();
}

fn of_liveness(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "decision-sent-once",
            "the coordinator sends the decision once, and no participant asks for it",
        )
        .changes("on_timer")
        .on_timer(|node, timer| {
            let unacknowledged = &node.state.volatile.unacknowledged;
            Handling::ignore_if(match timer {
                Timer::Retry(transaction) => unacknowledged.contains_key(transaction),
                Timer::Inquire(_) => true,
                Timer::TimeOut(_) => false,
            })
        })
        .breaks(FINISHED, coordinated(2));
    table
        .bug(
            "no-inquiry",
            "a participant in doubt does not ask for the outcome",
        )
        .changes("on_timer")
        .on_timer(|_, timer| Handling::ignore_if(matches!(timer, Timer::Inquire(_))))
        .breaks(FINISHED, coordinated(2))
        .long();
    table
        .bug(
            "record-never-ended",
            "the coordinator keeps a commit record that all have acknowledged",
        )
        .changes("on_acknowledge")
        .on_message(|_, _, message| {
            Handling::ignore_if(matches!(message, Message::Acknowledge { .. }))
        })
        .breaks(FINISHED, coordinated(2))
        .long();
    table
        .bug(
            "asks-only-the-coordinator",
            "a participant in doubt does not ask the other participants",
        )
        .changes("on_timer")
        .on_timer(|node, timer| {
            let Timer::Inquire(transaction) = *timer else {
                return Handling::Pass;
            };
            node.out.set_timer(Timer::Inquire(transaction));
            node.out
                .send(transaction.coordinator, Message::Inquire { transaction });
            Handling::Ignore
        })
        .breaks(UNDER_PARTITIONS, coordinated(2))
        .with(with_permanent_partitions)
        .long();
    table
        .again("no-inquiry")
        .named(
            "in-doubt-for-ever",
            "nobody in doubt asks, and the coordinator forgets the transaction in a crash",
        )
        .breaks(TERMINATION, coordinated(2).crashes(1))
        .with(on_fair_runs);
}

fn of_locks(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "veto-forgotten",
            "a participant forgets its application's veto in a crash",
        )
        .changes("branches::Branches::on_veto")
        .before_boot(|disk| disk.branches.vetoed = Map::default())
        .breaks(VETO, coordinated(2).crashes(1))
        .with(with_application);
    table
        .bug(
            "read-ignores-lock",
            "a participant in doubt answers a read with the old value",
        )
        .changes("branches::Branches::on_get")
        .on_call(|node, call| {
            let Call::Get { call_id, ref key } = *call else {
                return Handling::Pass;
            };
            let value = node.state.durable.branches.values.get(key).cloned();
            node.out.emit(Event::Value { call_id, value });
            Handling::Ignore
        })
        .breaks(READS, coordinated(2))
        .with(with_application);
    table
        .bug(
            "abort-by-key",
            "an abort names a key, and ends whichever transaction holds it",
        )
        .changes("on_decision")
        // All transactions of the model write the same key.
        .on_message(|node, _, message| {
            if matches!(*message, Message::Decision { outcome, .. } if outcome == Outcome::Abort) {
                for transaction in Vec::from_iter(node.state.durable.branches.in_doubt()) {
                    abort(node, transaction);
                }
            }
        })
        .breaks(AC3, rivals(2));
    table
        .bug(
            "locks-nothing",
            "a participant votes yes although another transaction holds the keys",
        )
        .changes("branches::Branches::vote")
        .on_message(|node, from, message| {
            let Message::Prepare { .. } = message else {
                return Handling::Pass;
            };
            let all = node.state.durable.branches.known.clone();
            forget_votes(&mut node.state.durable.branches);
            node.machine
                .on_message(node.state, from, message.clone(), node.out);
            node.state.durable.branches.known.merge_left(&all);
            Handling::Ignore
        })
        .breaks(ONE_LOCK, rivals(2));
    table
        .again("locks-nothing")
        .named(
            "last-writer-wins",
            "without locks, commits overwrite each other in the order of their arrival",
        )
        .breaks(ONE_ORDER, rivals(2));
}

/// The correct code fails too, if an assumption is false.
fn of_assumptions(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "coordinator-stays-down",
            "every participant has voted yes, and the coordinator crashes permanently",
        )
        .breaks(AC5, coordinated(3).crashes(1))
        .with(crash_stop);
    table
        .bug(
            "blocked-for-ever",
            "the coordinator stays down, and the survivors stay in doubt forever",
        )
        .breaks(TERMINATION, coordinated(3).crashes(1))
        .with(|model| crash_stop(model).eventually(TERMINATION, survivors_have_decided));
    table
        .bug("lying-disk", "a disk loses an acknowledged vote")
        .breaks(AC1, coordinated(2).crashes(1))
        .with(|model| {
            let model = model.disk(DiskModel::Lying);
            model.outside_specification("a disk loses a write that it has acknowledged")
        })
        .long();
}

fn forget_votes(branches: &mut Branches) {
    let known = &mut branches.known;
    known.retain(|_, branch| !matches!(branch, Branch::Prepared { .. }));
}

/// Aborts at this participant, whatever the others do.
fn abort(node: &mut Before<'_, Commit>, transaction: Transaction) {
    let outcome = Outcome::Abort;
    if node.state.durable.branches.decide(transaction, outcome) {
        node.out.cancel_timer(Timer::Inquire(transaction));
        node.out.emit(Event::Decided {
            transaction,
            outcome,
        });
    }
}
