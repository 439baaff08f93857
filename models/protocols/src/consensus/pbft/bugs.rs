//! The seeded bugs of PBFT. Each is a mistake, and the property that it must break.
//!
//! This file has those of quorums, signatures, votes and execution. The bugs that need the deployed
//! settings stand beside their models, in [`super::deployed`].

use quorate_machine::handle;
use quorate_protocols::consensus::pbft::{
    Assignment, Commit, Keys as _, Message, PrePrepare, Prepare, Sequence, Signed, Timer, Volatile,
};
use quorate_protocols::values::kv::Records;

use super::limits::{
    Behaviour, checkpoints, four, one_request, put, quorums, request, rivals, sending, sequences,
};
use super::properties::{
    AGREEMENT, BOUNDED, IN_ORDER, ONE_STATE, SERVES, STABLE, UNIQUE, VALIDITY,
};
use super::symbolic::{enough, forged};
use super::{Replica, Symbolic, safety};
use crate::common::prelude::*;

mod clients;
mod view_changes;

pub(super) use view_changes::each_change;

pub(super) fn add(suite: &mut Suite) {
    of_quorums(suite);
    of_signatures(suite);
    of_votes(suite);
    view_changes::add(suite);
    of_execution(suite);
    clients::add(suite);
}

/// Handles an input as a replica with other settings would. Unlike [`Bug::set`], this leaves the
/// settings to which the properties hold the replica as they are.
pub(super) fn handle_as(
    node: &mut Before<'_, Replica>,
    input: Input<Replica>,
    change: impl FnOnce(&mut Replica),
) -> Handling {
    let mut other = node.machine.clone();
    change(&mut other);
    handle(&other, node.state, input, node.out);
    Handling::Ignore
}

/// If `is_ignored`, the timer has no effect but that it is set again.
pub(super) fn ignore_timer(
    node: &mut Before<'_, Replica>,
    timer: Timer,
    is_ignored: bool,
) -> Handling {
    if is_ignored {
        node.out.set_timer(timer);
    }
    Handling::ignore_if(is_ignored)
}

fn of_quorums(suite: &mut Suite) {
    let mut table = suite.table(safety::reduced);
    table
        .bug(
            "two-byzantine",
            "two of four replicas are Byzantine, the primary among them",
        )
        .breaks(AGREEMENT, rivals(4, &[0, 1], 1))
        .long();
    table
        .bug(
            "two-byzantine-backups",
            "two of four replicas are Byzantine, neither of them ever primary",
        )
        .breaks(AGREEMENT, rivals(4, &[2, 3], 2))
        .long();
    table
        .bug("three-replicas", "three replicas have quorums of n - f = 2")
        .breaks(AGREEMENT, rivals(3, &[0], 1).set(quorums(1, 2)))
        .long();
    table
        .bug(
            "three-replicas-no-faults",
            "three replicas have quorums of 2f + 1 = 1, with f = 0",
        )
        .breaks(AGREEMENT, rivals(3, &[0], 1).set(quorums(0, 1)));
    table
        .bug(
            "five-replicas",
            "five replicas have quorums of 2f + 1 = 3, not 4",
        )
        .changes("settings::against")
        .set(quorums(1, 3))
        .breaks(AGREEMENT, rivals(5, &[0], 1));
    table
        .again("five-replicas")
        .named(
            "six-replicas",
            "six replicas have quorums of 2f + 1 = 3, not 4",
        )
        .breaks(AGREEMENT, rivals(6, &[0], 1));
    table
        .bug(
            "few-prepares",
            "a backup's own prepare makes a batch prepared",
        )
        .changes("ordering::certificate")
        .set(|replica| replica.sizes.prepares = 1)
        .breaks(UNIQUE, four(0, 1))
        .long();
    table
        .bug("few-commits", "2f commits make a batch committed")
        .changes("ordering::has_enough_commits")
        .set(|replica| replica.sizes.commits = 2)
        .breaks(AGREEMENT, four(0, 2))
        .long();
    table
        .bug("few-view-changes", "f + 1 view changes start a view")
        .changes("view_change::try_begin_view")
        .set(|replica| replica.sizes.view_changes = 2)
        .breaks(AGREEMENT, four(0, 2))
        .long();
    suite
        .table(safety::model)
        .bug(
            "few-checkpoints",
            "f + 1 checkpoint messages make a checkpoint stable",
        )
        .changes("checkpoints::count_checkpoint")
        .set(|replica| replica.sizes.checkpoints = 2)
        .breaks(STABLE, four(3, 1).set(checkpoints))
        .long();
}

fn of_signatures(suite: &mut Suite) {
    let mut table = suite.table(safety::model);
    let forging = || four(0, 1).limit(sending(Behaviour::Forgeries));
    table
        .bug(
            "signatures-ignored",
            "signatures are not verified, and the primary votes for others",
        )
        .changes("ordering::on_prepare")
        .set(|replica| replica.keys = Symbolic::Ignored)
        .breaks(UNIQUE, forging());
    let mut invented = request(NodeId(4), put("C"));
    invented.signature = forged();
    let inventing = forging().limit(|limits| limits.invented = Some(invented));
    table
        .again("signatures-ignored")
        .named(
            "clients-impersonated",
            "signatures are not verified, and the primary invents a request",
        )
        .changes("batching::is_well_formed")
        .breaks(VALIDITY, inventing)
        .long();
}

fn of_votes(suite: &mut Suite) {
    let mut table = suite.table(safety::model);
    table
        .bug(
            "primary-prepares",
            "the primary's own prepare counts besides its pre-prepare",
        )
        .changes("ordering::on_prepare")
        .on_message(|node, _, message| {
            if let Message::Prepare(prepare) = message
                && prepare.by == node.machine.sizes.primary(prepare.value.0.view)
            {
                count_for_another(node, prepare);
            }
        })
        .breaks(UNIQUE, four(0, 1));
    table
        .bug("votes-count-twice", "a repeated vote counts again")
        .changes("ordering::on_prepare")
        .on_message(|node, _, message| {
            if let Message::Prepare(prepare) = message
                && has_voted(&node.state.volatile, prepare.value.0.sequence, prepare.by)
            {
                count_for_another(node, prepare);
            }
        })
        // With five replicas a batch needs three prepares, and the Byzantine replica's prepare
        // counts for two of them.
        .breaks(UNIQUE, rivals(5, &[0], 1));
    table
        .bug(
            "votes-without-digest",
            "a vote counts for any batch at its sequence number",
        )
        .changes("ordering::slot_of")
        .on_message(|node, _, message| {
            if let Message::Prepare(Signed {
                value: Prepare(vote),
                ..
            })
            | Message::Commit(Signed {
                value: Commit(vote),
                ..
            }) = message
                && let Some(slot) = node.state.durable.slots.get(&vote.sequence)
            {
                vote.digest = slot.digest;
            }
        })
        .breaks(UNIQUE, four(0, 1));
    table
        .bug(
            "second-order-replaces",
            "a second pre-prepare for a sequence number replaces the first",
        )
        .changes("ordering::on_pre_prepare")
        .on_message(|node, _, message| {
            let State { durable, volatile } = node.state;
            if let Message::PrePrepare { order, .. } = message
                && let PrePrepare(new) = order.value
                && let Some(slot) = durable.slots.get(&new.sequence)
                && slot.digest != new.digest
            {
                durable.slots.remove(&new.sequence);
                durable.certificates.remove(&new.sequence);
                volatile.votes.remove(&new.sequence);
            }
        })
        .breaks(UNIQUE, four(0, 1));
    table
        .bug(
            "stale-orders",
            "a pre-prepare of an earlier view is accepted in this view",
        )
        .changes("ordering::on_pre_prepare")
        .on_message(|node, _, message| {
            if let Message::PrePrepare { order, .. } = message {
                order.by = node.machine.sizes.primary(node.state.durable.view);
                order.value.0.view = node.state.durable.view;
            }
        })
        .breaks(UNIQUE, four(0, 2))
        .long();
    table
        .bug("orders-forgotten", "a restart forgets the accepted orders")
        .changes("boot")
        .before_boot(|durable| durable.slots = Map::default())
        .breaks(UNIQUE, four(0, 1).crashes_of(1..4, 1));
}

fn has_voted(volatile: &Volatile, sequence: Sequence, backup: NodeId) -> bool {
    let votes = volatile.votes.get(&sequence);
    votes.is_some_and(|votes| votes.prepares.contains_key(&backup))
}

/// Counts a prepare as if it came from a backup that has not voted.
fn count_for_another(node: &Before<'_, Replica>, prepare: &mut Signed<Prepare>) {
    let Assignment { view, sequence, .. } = prepare.value.0;
    let sizes = &node.machine.sizes;
    let other = sizes.replicas.iter().find(|other| {
        *other != node.machine.me
            && *other != sizes.primary(view)
            && !has_voted(&node.state.volatile, sequence, *other)
    });
    prepare.by = other.unwrap_or(prepare.by);
}

fn of_execution(suite: &mut Suite) {
    let mut table = suite.table(safety::model);
    table
        .bug(
            "executes-out-of-order",
            "a committed batch is executed before earlier ones",
        )
        .changes("execution::ready")
        .on_message(|node, _, message| {
            if let Message::Commit(commit) = message {
                let previous = commit.value.0.sequence.0.saturating_sub(1);
                let executed = &mut node.state.durable.service.executed;
                *executed = (*executed).max(Sequence(previous));
            }
        })
        .breaks(IN_ORDER, four(0, 1).limit(sequences(2)));
    table
        .bug(
            "requests-forgotten",
            "a request that is ordered twice is executed twice",
        )
        .changes("service::execute")
        .on_input(|node, _| node.state.durable.service.sessions = Records::default())
        .breaks(IN_ORDER, one_request(0, 1, 2));
    table
        .bug(
            "no-watermarks",
            "pre-prepares are accepted for any sequence number",
        )
        .changes("ordering::on_pre_prepare")
        .on_input(|node, input| {
            let Input::Message {
                message: Message::PrePrepare { .. },
                ..
            } = input
            else {
                return Handling::Pass;
            };
            handle_as(node, input.clone(), |replica| {
                replica.watermarks.window = u64::MAX;
            })
        })
        .breaks(BOUNDED, four(0, 1).limit(sequences(2)).set(checkpoints));
    let forging = four(3, 1).limit(sending(Behaviour::Forgeries));
    table
        .bug(
            "state-unchecked",
            "a transferred state is not compared with its checkpoint",
        )
        .changes("transfer::on_state")
        .on_message(|node, _, message| {
            if let Message::State { stable, root, .. } = message {
                stable.checkpoint.digest = node.machine.keys.digest(root);
                stable.proof = enough();
            }
        })
        .breaks(ONE_STATE, forging.set(checkpoints))
        .long();
    table
        .bug(
            "checkpoint-vote-forgotten",
            "replicas that restart do not count their own checkpoints, and stop at the high \
             watermark",
        )
        .changes("checkpoints::restore_checkpoint_votes")
        .after_boot(|node| node.volatile.checkpoints = Map::default())
        .breaks(SERVES, one_request(3, 1, 1).set(checkpoints))
        .long();
}
