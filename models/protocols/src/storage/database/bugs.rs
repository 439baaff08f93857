//! Seeded bugs of the database.
//!
//! A *cell* is a replica's value or tombstone for one key, and a *stamp* is the timestamp of a
//! write. A *hint* is a write that its coordinator keeps for the replicas that have not
//! acknowledged it. Replicas that have *collected* (removed) tombstones keep a *fence*: a stamp up
//! to which they reject writes.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_protocols::storage::database::{
    Call, Cell, Database, Durable, Event, Fence, Hint, Level, Message, OperationId, Pending, Phase,
    Placement, Repair, Stamp, Table, Task, Timer, Transaction, Volatile, Write,
};

use super::KEY;
use crate::common::prelude::*;

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// Each replica gives a write its own stamp.
    StampPerReplica,
    /// Each replica forwards a write to all nodes, and they store it.
    ForwardsToAllNodes,
    /// An answer without a value does not count.
    IgnoresEmptyReplies,
    /// Quorums are counted from the nodes that are not suspected.
    QuorumOfTheUnsuspected,
    /// A read returns first and repairs afterwards.
    RepairAfterTheAnswer,
    /// A replica stores the cell that arrives last, whatever its stamp.
    StoreUnconditionally,
    /// Of two cells with one time, a replica keeps the first, whichever nodes wrote them.
    NoTieBreak,
    /// Lost messages are not sent again.
    NoRetries,
    /// A write at QUORUM waits for all replicas.
    WritesWaitForAll,
    /// A read returns the first answer, whatever its level.
    FirstAnswerSuffices,
    /// After a restart, operation numbers are reused.
    IncarnationForgotten,
    /// A hint is stored only after the first timeout, not when the write begins.
    HintsOnlyOnTimeout,
    /// The hint of a batch is dropped once any replica has acknowledged its part.
    HintDroppedEarly,
    /// A delete removes the key, and leaves no tombstone.
    NoTombstones,
    /// Tombstones are collected after a timeout, even if some replicas lack them.
    CollectedByTime,
    /// Tombstones are collected when all replicas have them, and older writes are still stored.
    CollectedWithoutFence,
    /// A replica stores writes that are older than its fence.
    FenceIgnored,
    /// A read by a transaction does not finish an accepted proposal that it finds.
    SerialReadDoesNotFinish,
    /// A coordinator proposes its own change, whatever was accepted before.
    IgnoresAcceptedValue,
    /// A replica accepts a ballot that is older than the one it has promised.
    AcceptsLowerBallot,
    /// A transaction that changes nothing returns without a propose phase.
    NoOpSkipsPropose,
    /// A replica that stores a chosen version forgets the ballot in which it accepted it.
    CommitForgetsBallot,
}

impl Mutation<Database> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Database>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Database>,
    ) -> Volatile {
        let volatile = correct(durable, out);
        if *self == Self::IncarnationForgotten {
            durable.incarnation = 1;
        }
        volatile
    }

    fn modify_input(
        &self,
        correct: &Database,
        state: &mut State<Database>,
        input: Input<Database>,
        out: &mut Outbox<Database>,
    ) -> Option<Input<Database>> {
        match (self, input) {
            (Self::QuorumOfTheUnsuspected, input) => {
                let members = correct.placement.members();
                let suspects = state.volatile.suspects;
                let present = Database {
                    placement: Placement::Full(members.difference(suspects)),
                    ..correct.clone()
                };
                match input {
                    Input::Call(call) => present.on_call(state, call, out),
                    Input::Message { from, message } => {
                        present.on_message(state, from, message, out);
                    }
                    Input::Timer(timer) => present.on_timer(state, timer, out),
                }
                None
            }
            (Self::NoRetries, Input::Timer(Timer::Retry(_))) => None,
            (Self::WritesWaitForAll, Input::Call(mut call)) => {
                if let Call::Write { level, .. } = &mut call {
                    *level = Level::All;
                }
                Some(Input::Call(call))
            }
            (Self::FirstAnswerSuffices, Input::Call(mut call)) => {
                if let Call::Read { level, .. } = &mut call {
                    *level = Level::One;
                }
                Some(Input::Call(call))
            }
            (Self::CollectedByTime, Input::Timer(Timer::Collect)) => {
                let cells = &mut state.durable.table.cells;
                cells.retain(|_, cell| !cell.is_tombstone());
                None
            }
            (Self::HintsOnlyOnTimeout, Input::Timer(Timer::Retry(number))) => {
                keep_hint(correct, state, number, out);
                Some(Input::Timer(Timer::Retry(number)))
            }
            (Self::HintDroppedEarly, Input::Message { from, message }) => {
                if let Message::Written { operation } = &message {
                    state.durable.hints.remove(operation);
                }
                Some(Input::Message { from, message })
            }
            (Self::NoTieBreak, Input::Message { from, mut message }) => {
                keep_first_of_tie(&state.durable, &mut message);
                Some(Input::Message { from, message })
            }
            (_, Input::Message { from, message }) => {
                let message = self.modify_message(correct, state, from, message, out)?;
                let message = self.modify_ballot(state, message);
                Some(Input::Message { from, message })
            }
            (_, input) => Some(input),
        }
    }

    fn modify_output(
        &self,
        _: &Database,
        before: &State<Database>,
        state: &mut State<Database>,
        mut outputs: Vec<Output<Database>>,
    ) -> Vec<Output<Database>> {
        match self {
            Self::RepairAfterTheAnswer => answer_before_repair(before, state, &mut outputs),
            Self::HintsOnlyOnTimeout if before.durable.hints.len() < state.durable.hints.len() => {
                state.durable.hints = before.durable.hints.clone();
            }
            Self::CollectedWithoutFence => {
                let forget = |(group, fence): (&NodeSet, &Fence)| {
                    (
                        *group,
                        Fence {
                            swept: None,
                            ..*fence
                        },
                    )
                };
                state.durable.fences = state.durable.fences.iter().map(forget).collect();
            }
            Self::CommitForgetsBallot => {
                if let Some(promise) = state.durable.promises.get_mut(&KEY.to_owned()) {
                    promise.accepted = promise
                        .accepted
                        .take()
                        .filter(|accepted| accepted.version.is_some());
                }
            }
            Self::NoOpSkipsPropose => answer_without_proposal(before, state, &mut outputs),
            _ => {}
        }
        outputs
    }
}

impl Bug {
    /// Applies the bug to a message of a plain read, a write or a repair. Returns the message,
    /// possibly altered, for the correct machine to handle, or `None` if the bug has consumed it.
    fn modify_message(
        self,
        correct: &Database,
        state: &mut State<Database>,
        from: NodeId,
        mut message: Message,
        out: &mut Outbox<Database>,
    ) -> Option<Message> {
        let table = &mut state.durable.table;
        match (self, &mut message) {
            (Self::StampPerReplica, Message::Write { writes, .. }) => {
                for (key, cell) in writes {
                    let is_here = table.cell(key).values() == cell.values();
                    if let (false, Cell::Last(version)) = (is_here, cell) {
                        state.durable.time.counter += 1;
                        let time = state.durable.time;
                        let writer = correct.me;
                        version.stamp = Stamp { time, writer };
                    }
                }
            }
            (Self::ForwardsToAllNodes, Message::Write { writes, .. }) => {
                if writes.iter().any(|(key, cell)| table.merge(key, cell)) {
                    let others = NodeSet::first(3).iter().filter(|node| *node != correct.me);
                    out.broadcast(others, &message);
                }
            }
            (Self::IgnoresEmptyReplies, Message::Data { cell, .. }) if *cell == Cell::Empty => {
                return None;
            }
            (
                Self::StoreUnconditionally | Self::FenceIgnored | Self::NoTombstones,
                Message::Write {
                    operation, writes, ..
                },
            ) if self != Self::NoTombstones
                || writes.iter().all(|(_, cell)| cell.is_tombstone()) =>
            {
                for (key, cell) in writes.drain(..) {
                    self.store(table, key, cell);
                }
                let operation = *operation;
                out.send(from, Message::Written { operation });
                return None;
            }
            _ => {}
        }
        Some(message)
    }

    /// Applies a write to `table` as a replica with this bug does: without comparing stamps, by
    /// removing the key in place of storing a tombstone, or without checking the fence.
    fn store(self, table: &mut Table, key: String, cell: Cell) {
        match self {
            Self::StoreUnconditionally => {
                table.cells.insert(key, cell);
            }
            Self::NoTombstones => {
                if table.cell(&key).stamp() <= cell.stamp() {
                    table.cells.remove(&key);
                }
            }
            _ => {
                table.merge(&key, &cell);
            }
        }
    }

    /// Applies the bug to a message of a transaction, which the correct machine then handles.
    fn modify_ballot(self, state: &mut State<Database>, mut message: Message) -> Message {
        let transaction = |operation: &OperationId| {
            let pending = state.volatile.pending.get(&operation.number)?;
            match &pending.task {
                Task::Transact(transaction) => Some(&**transaction),
                _ => None,
            }
        };
        match (self, &mut message) {
            (
                Self::SerialReadDoesNotFinish,
                Message::Promised {
                    operation,
                    accepted,
                    ..
                },
            ) => {
                let only_reads = |transaction: &Transaction| {
                    transaction
                        .commands
                        .iter()
                        .all(|command| command.operation.is_read())
                };
                if transaction(operation).is_some_and(only_reads) {
                    *accepted = None;
                }
            }
            (Self::IgnoresAcceptedValue, Message::Promised { accepted, .. }) => *accepted = None,
            (Self::AcceptsLowerBallot, Message::Propose { key, ballot, .. }) => {
                if let Some(promise) = state.durable.promises.get_mut(key) {
                    promise.promised = promise.promised.min(*ballot);
                }
            }
            _ => {}
        }
        message
    }
}

/// Stores the hint that the correct machine would have stored when the write began.
fn keep_hint(
    correct: &Database,
    state: &mut State<Database>,
    number: u64,
    out: &mut Outbox<Database>,
) {
    let operation = OperationId {
        incarnation: state.durable.incarnation,
        number,
    };
    let pending = state.volatile.pending.get(&number);
    let Some(Task::Write(Write { writes, stored })) = pending.map(|pending| &pending.task) else {
        return;
    };
    let hint = Hint {
        lasts: false,
        writes: writes.clone(),
        missing: correct.placement.members().difference(*stored),
    };
    out.set_timer(Timer::Deliver);
    state.durable.hints.insert(operation, hint);
}

/// If a transaction is about to propose no change, ends it at once and answers its client request.
fn answer_without_proposal(
    before: &State<Database>,
    state: &mut State<Database>,
    outputs: &mut Vec<Output<Database>>,
) {
    let changes_nothing = |(number, pending): (&u64, &Pending)| match &pending.task {
        Task::Transact(transaction)
            if matches!(transaction.phase, Phase::Propose { .. })
                && transaction
                    .proposed
                    .iter()
                    .all(|own| own.stamp != transaction.ballot) =>
        {
            let reply = transaction.replies.as_ref()?.first()?;
            Some((
                *number,
                transaction.commands.first()?.call_id,
                reply.clone(),
            ))
        }
        _ => None,
    };
    let mut pending = state.volatile.pending.iter();
    let Some((number, call_id, reply)) = pending.find_map(changes_nothing) else {
        return;
    };
    state.volatile.pending.remove(&number);
    state.durable.promises = before.durable.promises.clone();
    outputs.clear();
    outputs.push(Output::CancelTimer(Timer::Retry(number)));
    outputs.push(Output::Event(Event::Replied { call_id, reply }));
}

/// Answers a read when its repair begins instead of when the repair is complete.
fn answer_before_repair(
    before: &State<Database>,
    state: &State<Database>,
    outputs: &mut Vec<Output<Database>>,
) {
    let is_repair = |(_, pending): &(&u64, &Pending)| matches!(pending.task, Task::Repair(_));
    let repairs = before.volatile.pending.iter().filter(is_repair);
    let answered: Vec<CallId> = repairs.map(|(_, pending)| pending.call_id).collect();
    outputs.retain(|output| {
        let Output::Event(Event::Read { call_id, .. }) = output else {
            return true;
        };
        !answered.contains(call_id)
    });
    for (number, pending) in &state.volatile.pending {
        let earlier = before.volatile.pending.get(number);
        let Task::Repair(Repair { cell, .. }) = &pending.task else {
            continue;
        };
        if !earlier.is_some_and(|earlier| is_repair(&(number, earlier))) {
            outputs.push(Output::Event(Event::Read {
                call_id: pending.call_id,
                values: cell.values(),
                stamp: cell.stamp(),
                context: cell.context(),
            }));
        }
    }
}

/// The seeded bug in which a read does not repair the replica that coordinates it. For the steps in
/// which a repair happens, the node takes itself for a node that is no replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct CoordinatorNotRepaired;

impl Mutation<Database> for CoordinatorNotRepaired {
    fn modify_input(
        &self,
        correct: &Database,
        state: &mut State<Database>,
        input: Input<Database>,
        out: &mut Outbox<Database>,
    ) -> Option<Input<Database>> {
        let (Input::Timer(_)
        | Input::Message {
            message: Message::Data { .. },
            ..
        }) = input
        else {
            return Some(input);
        };
        let outsider = Database {
            me: NodeId(9),
            ..correct.clone()
        };
        let mut outputs = out.nested();
        quorate_machine::handle(&outsider, state, input, &mut outputs);
        for output in outputs.drain() {
            if !matches!(output, Output::Send { to, .. } if to == correct.me) {
                out.push(output);
            }
        }
        None
    }
}

/// Replaces each cell of a write by the stored one, if the two have the same time.
fn keep_first_of_tie(durable: &Durable, message: &mut Message) {
    let Message::Write { writes, .. } = message else {
        return;
    };
    for (key, cell) in writes {
        if let Some(stored) = durable.table.cells.get(key)
            && stored.stamp().map(|stamp| stamp.time) == cell.stamp().map(|stamp| stamp.time)
        {
            *cell = stored.clone();
        }
    }
}
