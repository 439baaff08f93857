//! The seeded bugs of Paxos Commit. A node handles messages to itself without the network, so those
//! messages are not modified.

use quorate_checker::refinement::REFINES;
use quorate_machine::{Quorums, handle};
use quorate_protocols::commit::paxos_commit::{
    Ballot, Durable, Leading, Message, PaxosCommit, Phase, Timer, Values, unchecked,
};
use quorate_protocols::commit::two_phase_commit::{Branch, Event, Outcome, Transaction, Vote};

use super::properties::{VOTES_KEPT, restarting, stopping, with_permanent_partitions};
use super::{
    apart, coordinated_by, lone_with, obsolete, pair, pair_with, rounds, symmetric, with_rival,
};
use crate::commit::two_phase_commit::atomic_commit::{
    AC5, CALLS_RETURN, FINISHED, ONE_LOCK, UNDER_PARTITIONS, write,
};
use crate::commit::two_phase_commit::history::{AC1, AC2, AC3, AC4, ONE_ORDER};
use crate::common::prelude::*;

pub(super) fn add(suite: &mut Suite) {
    of_acceptors(suite);
    of_proposals(suite);
    of_counting(suite);
    of_leaders_that_stall(suite);
    of_votes(suite);
    of_participants(suite);
    of_locks(suite);
    of_assumptions(suite);
}

fn of_acceptors(suite: &mut Suite) {
    let mut table = suite.table(restarting);
    table
        .bug(
            "acceptor-forgets",
            "an acceptor forgets its promises and values in a crash",
        )
        .changes("boot")
        .before_boot(|disk| disk.acceptances = Map::default())
        .breaks(AC1, pair().crashes(1));
    table
        .bug(
            "accepts-lower-ballot",
            "an acceptor accepts values in lower ballots than it has promised",
        )
        .changes("acceptor::Acceptance::promise")
        // The acceptor does not record its promise.
        .on_message(|node, from, message| {
            let Message::Phase1a { transaction, .. } = *message else {
                return Handling::Pass;
            };
            let known = node.state.durable.acceptances.get(&transaction).copied();
            node.machine
                .on_message(node.state, from, message.clone(), node.out);
            let acceptances = &mut node.state.durable.acceptances;
            acceptances.insert(transaction, known.unwrap_or_default());
            Handling::Ignore
        })
        .breaks(AC1, pair());
    table
        .bug(
            "ballots-shared",
            "two leaders of one round have the same ballot",
        )
        .changes("leader::begin")
        // An acceptor treats all ballots of one round as equal, whichever node leads them.
        .on_message(|node, _, message| {
            if let Message::Phase1a {
                transaction,
                ballot,
            }
            | Message::Phase2a {
                transaction,
                ballot,
                ..
            } = *message
                && let Some(known) = node.state.durable.acceptances.get_mut(&transaction)
            {
                for other in [&mut known.promised, &mut known.accepted] {
                    if other.round() == ballot.round() {
                        *other = ballot;
                    }
                }
            }
        })
        .breaks(AC1, pair())
        .long();
    table
        .bug(
            "refuses-silently",
            "an acceptor does not answer a preempted leader, which waits forever",
        )
        .changes("acceptor::on_phase_1a")
        .after_step(|node| {
            node.outputs
                .retain(|output| !matches!(sent(output), Some(Message::Overtaken { .. })));
        })
        .breaks(FINISHED, pair())
        .long();
}

fn of_proposals(suite: &mut Suite) {
    let mut table = suite.table(restarting);
    table
        .bug(
            "no-phase-one",
            "a leader proposes without asking for accepted values",
        )
        .changes("leader::begin")
        .after_step(|node| {
            let asks = |output: &_| matches!(sent(output), Some(Message::Phase1a { .. }));
            let first = node.outputs.iter().find(|output| asks(output));
            let Some(&Message::Phase1a { transaction, .. }) = first.and_then(sent) else {
                return;
            };
            node.outputs.retain(|output| !asks(output));
            if let Some(leading) = node.state.volatile.leading.get_mut(&transaction) {
                let aborted = Values::default().or_aborted(leading.participants);
                unchecked::begin_phase_2(leading, aborted);
            }
            // Firing the timer makes the leader send the request of its new phase.
            let (timer, mut out) = (Timer::Lead(transaction), Outbox::default());
            node.machine.on_timer(node.state, timer, &mut out);
            node.outputs.extend(out.drain());
        })
        .breaks(AC1, lone_with(1));
    table
        .bug(
            "aborts-what-was-chosen",
            "a leader proposes to abort whatever values were accepted before",
        )
        .changes("leader::Leading::promised")
        .on_message(|_, _, message| {
            if let Message::Phase1b { values, .. } = message {
                *values = Values::default();
            }
        })
        .breaks(AC1, lone_with(1))
        .long();
    table
        .bug(
            "prepared-without-vote",
            "a leader proposes \"prepared\" for participants that have not voted",
        )
        .changes("leader::Leading::promised")
        .on_message(|node, _, message| {
            if let Message::Phase1b {
                transaction,
                values,
                ..
            } = message
                && let Some(leading) = node.state.volatile.leading.get(transaction)
            {
                *values = values.or(all_prepared(leading));
            }
        })
        .breaks(AC2, lone_with(1))
        .long();
    table
        .bug(
            "lowest-ballot",
            "a leader proposes the value accepted in the lowest ballot",
        )
        .changes("leader::Leading::promised")
        .on_message(|node, _, message| {
            if let Message::Phase1b {
                transaction,
                accepted,
                values,
                ..
            } = message
                && let Some(leading) = node.state.volatile.leading.get_mut(transaction)
            {
                prefer_lowest(leading, accepted, values);
            }
        })
        .breaks(AC1, pair())
        .long();
}

fn of_counting(suite: &mut Suite) {
    let mut table = suite.table(restarting);
    // Some traces are too long to find without the reductions, which are justified only for the
    // correct machine. But the network could have lost any dropped message, so each trace is still
    // a real run of the buggy machine.
    let reduced = |model| symmetric(obsolete::dropped_except_acceptances(model));
    table
        .bug(
            "counted-twice",
            "a leader counts each acceptance for two acceptors",
        )
        .changes("leader::on_phase_2b")
        .on_message(|node, from, message| {
            let others = node.machine.acceptors.members().difference(from.into());
            if let Message::Phase2b {
                transaction,
                ballot,
                values,
            } = *message
                && let Some(leading) = node.state.volatile.leading.get_mut(&transaction)
                && leading.ballot == ballot
                && let Some(other) = others.iter().next()
            {
                unchecked::record_acceptance(leading, other, values);
            }
        })
        .breaks(AC1, lone_with(3))
        .long();
    table
        .bug(
            "counts-earlier-ballots",
            "a leader counts acceptances of its earlier ballots",
        )
        .changes("leader::on_phase_2b")
        .on_message(|node, _, message| {
            if let Message::Phase2b {
                transaction,
                ballot,
                ..
            } = message
                && let Some(leading) = node.state.volatile.leading.get(transaction)
            {
                *ballot = leading.ballot;
            }
        })
        .breaks(AC1, lone_with(3).limit(rounds(2)))
        .with(reduced)
        .long();
    table
        .bug(
            "one-instance",
            "a leader commits when one participant is prepared",
        )
        .changes("leader::Leading::outcome")
        .on_message(|node, _, message| {
            if let Message::Phase2b {
                transaction,
                values,
                ..
            } = message
                && let Some(leading) = node.state.volatile.leading.get(transaction)
                && !values.prepared.is_empty()
            {
                *values = all_prepared(leading);
            }
        })
        .breaks(AC2, pair_with(1))
        .long();
    table
        .bug(
            "ballots-reused",
            "a leader that restarts uses the ballots of its last incarnation again",
        )
        .changes("leader::begin")
        .on_timer(|node, timer| {
            let incarnation = std::mem::replace(&mut node.state.durable.incarnation, 1);
            node.machine.on_timer(node.state, timer.clone(), node.out);
            node.state.durable.incarnation = incarnation;
            Handling::Ignore
        })
        .breaks(AC1, lone_with(2).set(quorums(1, 2)).crashes(1))
        .with(reduced)
        .long();
}

fn of_leaders_that_stall(suite: &mut Suite) {
    let mut table = suite.table(restarting);
    table
        .bug(
            "never-raises-ballot",
            "a leader that was preempted tries the same ballot again",
        )
        .changes("leader::on_overtaken")
        .on_message(|node, _, message| {
            if let Message::Overtaken {
                transaction,
                ballot,
                ..
            } = *message
                && let Some(leading) = node.state.volatile.leading.get_mut(&transaction)
                && leading.ballot == ballot
            {
                *leading = Leading::phase_1(leading.participants, ballot);
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(FINISHED, pair())
        .long();
    table
        .bug(
            "one-leader-restarts",
            "only the coordinator leads, and it forgets the transaction in a crash",
        )
        .changes("leader::lead")
        .on_timer(|node, timer| {
            let me = node.machine.me;
            Handling::ignore_if(matches!(timer, Timer::Lead(of) if of.coordinator != me))
        })
        .breaks(FINISHED, pair().limit(coordinated_by(2..3)).crashes(1))
        .long();
    table
        .again("one-leader-restarts")
        .named(
            "one-leader-cut-off",
            "only the coordinator leads, and a participant cannot hear it",
        )
        .breaks(UNDER_PARTITIONS, pair())
        .with(|model| with_permanent_partitions(model).only(&[UNDER_PARTITIONS.name, REFINES.name]))
        .long();
    table
        .bug("no-retries", "no message is sent again")
        .changes("on_timer")
        .on_timer(|node, timer| {
            Handling::ignore_if(match *timer {
                Timer::Retry(_) => true,
                Timer::Lead(transaction) => matches!(
                    later_phase(node.state, transaction),
                    Some(Phase::One { .. } | Phase::Two { .. })
                ),
            })
        })
        .breaks(CALLS_RETURN, pair())
        .long();
}

fn of_votes(suite: &mut Suite) {
    let mut table = suite.table(restarting);
    table
        .bug(
            "abort-in-doubt",
            "a participant aborts after a time-out although it voted yes",
        )
        .changes("leader::lead")
        .on_timer(|node, timer| {
            if let Timer::Lead(transaction) = *timer
                && node.state.durable.branches.prepared(transaction).is_some()
            {
                abort(node, transaction);
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(AC1, pair())
        .long();
    table
        .bug(
            "proposes-twice",
            "a participant proposes both values in ballot 0: to abort, after a time-out",
        )
        .changes("leader::lead")
        .on_timer(|node, timer| {
            if let Timer::Lead(transaction) = *timer
                && later_phase(node.state, transaction).is_none()
                && let Some(participants) = node.state.durable.branches.prepared(transaction)
            {
                let proposal = Message::Phase2a {
                    transaction,
                    participants,
                    ballot: Ballot::Zero,
                    values: Values::vote(node.machine.me, Vote::No),
                };
                node.out
                    .broadcast(node.machine.acceptors.members(), &proposal);
            }
        })
        .breaks(AC1, lone_with(3))
        .long();
    table
        .bug(
            "vote-forgotten",
            "a participant forgets its yes votes in a crash",
        )
        .changes("on_prepare")
        .before_boot(forget_votes)
        .breaks(AC1, pair_with(1).client([write("B", 2)]).crashes(1))
        .long();
}

fn of_participants(suite: &mut Suite) {
    let mut table = suite.table(restarting);
    table
        .bug(
            "no-timer-after-restart",
            "a participant that restarts in doubt sets no timer",
        )
        .changes("boot")
        .after_boot(|node| node.outputs.clear())
        .breaks(FINISHED, pair().crashes(1))
        .long();
    table
        .again("vote-forgotten")
        .named(
            "yes-vote-not-durable",
            "a participant does not write its yes vote to disk",
        )
        .breaks(VOTES_KEPT, pair().crashes(1))
        .long();
    table
        .bug(
            "duplicate-resets-timer",
            "each repeated request to prepare restarts the timer of a participant in doubt",
        )
        .changes("on_prepare")
        // A retry repeats the coordinator's request to itself.
        .on_input(|node, input| {
            if let Input::Message {
                message: Message::Prepare { transaction, .. },
                ..
            }
            | Input::Timer(Timer::Retry(transaction)) = *input
                && node.state.durable.branches.prepared(transaction).is_some()
            {
                handle(node.machine, node.state, input.clone(), node.out);
                node.out.set_timer(Timer::Lead(transaction));
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(FINISHED, pair())
        .long();
    let in_a_row = apart(1).client([write("A", 2), write("B", 2)]);
    table
        .bug(
            "incarnation-forgotten",
            "a coordinator that restarts uses earlier transaction ids again",
        )
        .changes("boot")
        .after_boot(|node| node.durable.incarnation = 1)
        .breaks(AC2, in_a_row.crashes(1))
        .long();
    table
        .bug(
            "prepares-again",
            "a participant that has aborted votes again when it is asked again",
        )
        .changes("on_prepare")
        .on_message(|node, _, message| {
            let branches = &mut node.state.durable.branches;
            if let Message::Prepare { transaction, .. } = message
                && branches.outcome(*transaction) == Some(Outcome::Abort)
            {
                branches.known.remove(transaction);
            }
        })
        .breaks(AC4, pair_with(1))
        .long();
}

fn of_locks(suite: &mut Suite) {
    let mut table = suite.table(restarting);
    table
        .bug(
            "abort-by-key",
            "an abort names a key, and ends whichever transaction holds it",
        )
        .changes("learn")
        // All transactions of the model write the same key.
        .on_message(|node, _, message| {
            if matches!(*message, Message::Decision { outcome, .. } if outcome == Outcome::Abort) {
                for transaction in Vec::from_iter(node.state.durable.branches.in_doubt()) {
                    abort(node, transaction);
                }
            }
        })
        .breaks(AC3, with_rival(pair_with(1)));
    table
        .bug(
            "locks-nothing",
            "a participant votes yes although another transaction holds the keys",
        )
        .changes("super::two_phase_commit::branches::Branches::vote")
        .on_message(|node, from, message| {
            let Message::Prepare { .. } = message else {
                return Handling::Pass;
            };
            let all = node.state.durable.branches.known.clone();
            forget_votes(&mut node.state.durable);
            node.machine
                .on_message(node.state, from, message.clone(), node.out);
            node.state.durable.branches.known.merge_left(&all);
            Handling::Ignore
        })
        .breaks(ONE_LOCK, with_rival(pair()))
        .long();
    table
        .again("locks-nothing")
        .named(
            "last-writer-wins",
            "without locks, commits overwrite each other in the order of their arrival",
        )
        .breaks(ONE_ORDER, with_rival(pair()).limit(rounds(0)));
}

/// The correct code fails too, if a setting is wrong or an assumption is false.
fn of_assumptions(suite: &mut Suite) {
    let mut table = suite.table(restarting);
    let disjoint = "the quorums of the two phases need not meet";
    table
        .bug(
            "small-phase-one-quorum",
            "F promises are enough to propose, and F + 1 acceptances to choose",
        )
        .changes("leader::Leading::promised")
        .set(quorums(1, 2))
        .breaks(AC1, pair())
        .with(move |model| model.outside_specification(disjoint))
        .long();
    table
        .bug(
            "small-phase-two-quorum",
            "F + 1 promises are enough to propose, and F acceptances to choose",
        )
        .changes("leader::Leading::outcome")
        .set(quorums(2, 1))
        .breaks(AC1, pair())
        .with(move |model| model.outside_specification(disjoint))
        .long();
    table
        .bug("lying-disk", "a disk loses an acknowledged write")
        .breaks(AC1, pair().crashes(1))
        .with(|model| {
            let model = model.disk(DiskModel::Lying);
            model.outside_specification("a disk loses a write that it has acknowledged")
        })
        .long();

    // Every crash is permanent, and may be that of an acceptor.
    let mut table = suite.table(|bounds| stopping(bounds, bounds.crashes as usize));
    table
        .bug("majority-stays-down", "F + 1 acceptors crash permanently")
        .breaks(AC5, pair().crashes(2))
        .long();
    table
        .bug(
            "only-acceptor-stays-down",
            "with F = 0, as in two-phase commit, the only acceptor crashes permanently",
        )
        .breaks(AC5, pair_with(1).crashes(1))
        .long();
    table
        .again("one-leader-restarts")
        .named(
            "only-leader-stays-down",
            "only the coordinator leads, and it crashes permanently",
        )
        .breaks(AC5, pair().crashes(1));
}

/// Phase 1 needs `promise` acceptors, and phase 2 needs `choose`.
fn quorums(promise: usize, choose: usize) -> impl Fn(&mut PaxosCommit) {
    move |node| node.acceptors = Quorums::unchecked(node.acceptors.members(), promise, choose)
}

fn sent(output: &Output<PaxosCommit>) -> Option<&Message> {
    let Output::Send { message, .. } = output else {
        return None;
    };
    Some(message)
}

fn all_prepared(leading: &Leading) -> Values {
    Values {
        prepared: leading.participants,
        aborted: NodeSet::EMPTY,
    }
}

/// The phase of the ballot above 0 that the node leads, if there is one.
fn later_phase(state: &State<PaxosCommit>, transaction: Transaction) -> Option<&Phase> {
    let leading = state.volatile.leading.get(&transaction)?;
    (leading.ballot != Ballot::Zero).then_some(&leading.phase)
}

fn forget_votes(durable: &mut Durable) {
    let known = &mut durable.branches.known;
    known.retain(|_, branch| !matches!(branch, Branch::Prepared { .. }));
}

/// Aborts at this participant, whatever the others do.
fn abort(node: &mut Before<'_, PaxosCommit>, transaction: Transaction) {
    let outcome = Outcome::Abort;
    if node.state.durable.branches.decide(transaction, outcome) {
        node.state.volatile.leading.remove(&transaction);
        node.out.cancel_timer(Timer::Lead(transaction));
        node.out.emit(Event::Decided {
            transaction,
            outcome,
        });
    }
}

/// Makes a leader prefer the values of the lowest ballot. Compares a new promise (`accepted` and
/// `values`) with the best one so far, and overwrites the one of the higher ballot with the other.
/// The correct machine then proposes the values of the lower ballot.
fn prefer_lowest(leading: &mut Leading, accepted: &mut Ballot, values: &mut Values) {
    let Phase::One {
        accepted: highest,
        values: found,
        ..
    } = &mut leading.phase
    else {
        return;
    };
    if *accepted < *highest && !values.instances().is_empty() {
        *highest = *accepted;
        *found = *values;
    } else if *highest < *accepted && !found.instances().is_empty() {
        *accepted = *highest;
        *values = *found;
    }
}
