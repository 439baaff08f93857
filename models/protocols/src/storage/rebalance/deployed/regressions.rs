//! Wrong answers that the full database once gave, put back as seeded bugs. They work for any
//! keys and members, so the simulator of clusters uses them too.

use quorate_protocols::storage::database::{self, Cell, Promise, Read, Stamp, Task};
use quorate_protocols::storage::rebalance::{Message, Rebalance};

use crate::common::prelude::*;

/// A bug that the full database had, although all its models passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Regression {
    /// A tombstone is collected between two promises of one ballot. The coordinator then takes the
    /// deleted value in the first promise for the current one (compare ScyllaDB's issue 20916).
    PromiseAcrossCollection,
    /// A transaction remembers only its latest proposal. If an earlier one is chosen, it takes its
    /// own value for that of another client (compare ScyllaDB's issue 25602).
    OwnProposalForgotten,
    /// A read concludes that a key was deleted, because a replica that lacks the key has collected
    /// later tombstones (compare Weaviate's issue 12361).
    AbsentTakenForDeleted,
}

/// A seeded bug of the full database that can describe itself.
pub(super) trait Described: Mutation<Rebalance> + Copy {
    /// The bug in a sentence.
    fn description(self) -> &'static str;
}

impl Described for Regression {
    fn description(self) -> &'static str {
        match self {
            Self::PromiseAcrossCollection => {
                "a tombstone is collected between two promises of a ballot"
            }
            Self::OwnProposalForgotten => "a transaction remembers only its latest proposal",
            Self::AbsentTakenForDeleted => "a read takes a missing key for a collected one",
        }
    }
}

impl Mutation<Rebalance> for Regression {
    fn modifies_outputs(&self) -> bool {
        false
    }

    fn modify_input(
        &self,
        correct: &Rebalance,
        state: &mut State<Rebalance>,
        input: Input<Rebalance>,
        out: &mut Outbox<Rebalance>,
    ) -> Option<Input<Rebalance>> {
        match self {
            Self::PromiseAcrossCollection => {
                let has_no_proposal = |promise: &Promise, _| promise.open_version().is_none();
                return fence_ignoring(correct, state, input, out, has_no_proposal);
            }
            Self::OwnProposalForgotten => retain_proposals(state, |own, latest| own == latest),
            Self::AbsentTakenForDeleted => forget_value_if_absent(state, &input),
        }
        Some(input)
    }
}

/// The message between databases that this input delivers, if any.
fn received(input: &Input<Rebalance>) -> Option<&database::Message> {
    let Input::Message {
        message: Message::Database { message, .. },
        ..
    } = input
    else {
        return None;
    };
    Some(message)
}

/// Handles the first message of a tombstone collection (`Message::Fence`). A Paxos promise normally
/// keeps its key from being collected, but here it does not if `is_ignored` is true of it. That
/// function also gets the stamp of the collection. Any other input is returned.
pub(super) fn fence_ignoring(
    correct: &Rebalance,
    state: &mut State<Rebalance>,
    input: Input<Rebalance>,
    out: &mut Outbox<Rebalance>,
    is_ignored: impl Fn(&Promise, Stamp) -> bool,
) -> Option<Input<Rebalance>> {
    let Some(database::Message::Fence { upto, cells, .. }) = received(&input).cloned() else {
        return Some(input);
    };
    let mut outputs = out.nested();
    quorate_machine::handle(correct, state, input, &mut outputs);
    let durable = &state.durable.database;
    for mut output in outputs.drain() {
        if let Output::Send {
            message: Message::Database { message, .. },
            ..
        } = &mut output
            && let database::Message::Fenced { in_use, .. } = message
        {
            in_use.retain(|key| {
                !cells.contains(&(key.clone(), durable.table.cell(key)))
                    || !durable
                        .promises
                        .get(key)
                        .is_some_and(|promise| is_ignored(promise, upto))
            });
        }
        out.push(output);
    }
    None
}

/// Makes each transaction forget its own proposals, except those that `is_kept`. That function gets
/// the stamps of a proposal and of the transaction's latest one.
pub(super) fn retain_proposals(
    state: &mut State<Rebalance>,
    is_kept: impl Fn(Stamp, Stamp) -> bool,
) {
    let all = &mut state.volatile.database.pending;
    for (number, pending) in &all.clone() {
        if let Task::Transact(transaction) = &pending.task
            && let Some(latest) = transaction.proposed.last().map(|own| own.stamp)
            && !transaction
                .proposed
                .iter()
                .all(|own| is_kept(own.stamp, latest))
            && let Some(pending) = all.get_mut(number)
            && let Task::Transact(transaction) = &mut pending.task
        {
            transaction
                .proposed
                .retain(|own| is_kept(own.stamp, latest));
        }
    }
}

/// Drops what a read has found, if the input is the answer of a replica that lacks the key and has
/// collected later tombstones.
fn forget_value_if_absent(state: &mut State<Rebalance>, input: &Input<Rebalance>) {
    if let Some(database::Message::Data {
        operation,
        cell: Cell::Empty,
        fence: Some(fence),
    }) = received(input)
        && operation.incarnation == state.durable.database.incarnation
        && let Some(pending) = state.volatile.database.pending.get_mut(&operation.number)
        && let Task::Read(Read { cell, holders, .. }) = &mut pending.task
        && cell.stamp() < fence.swept
    {
        *cell = Cell::Empty;
        *holders = NodeSet::EMPTY;
    }
}
