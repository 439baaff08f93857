//! Seeded bugs of the strong store. Most are mistakes of the textbook's chapter. Each wraps the
//! correct handlers, so `strong_store.rs` has no switch for any. The checks in `mod.rs` describe
//! them.

use quorate_checker::prefix::N0;
use quorate_checker::variant::Mutation;
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_machine::{Input, Machine as _, NodeId, NodeSet, Outbox, Output, State};
use quorate_papers::strong_store::{
    Call, Disk, Key, Memory, Message, Phase, Record, Role, Round, Store, Timer,
};

use crate::bug_helpers::report_unknown_as_refused;

type Replica = Member<Store>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    // Of elections.
    LeadsWithoutVotes,
    FixedLeader,
    VoteForgotten,
    TermForgotten,
    LeadsAfterRestart,
    NoFencing,
    // Of the query.
    GetsUnconfirmed,
    NewLeaderSkipsQuery,
    IgnoresPrepared,
    PresumesCommit,
    HighestVersionWins,
    // Of the prepare and the commit.
    IgnoresReplies,
    CountsOnlyReachable,
    PrepareStoresNothing,
    ArrivalWins,
    NoDecisionLog,
    VersionsFromClock,
    // Of client requests that do not reach a majority.
    NoRetries,
    UnknownReportedAsFailed,
    AbortByKey,
}

impl Mutation<Replica> for Bug {
    fn reads_obsolete_messages(&self) -> bool {
        matches!(
            self,
            Self::VoteForgotten
                | Self::TermForgotten
                | Self::LeadsAfterRestart
                | Self::NoFencing
                | Self::ArrivalWins
                | Self::AbortByKey
        )
    }

    fn boot(
        &self,
        correct: &dyn Fn(&mut Disk, &mut Outbox<Replica>) -> Memory,
        disk: &mut Disk,
        out: &mut Outbox<Replica>,
    ) -> Memory {
        if matches!(self, Self::VoteForgotten | Self::TermForgotten) {
            disk.voted_for = None;
        }
        if *self == Self::TermForgotten {
            disk.term = 0;
        }
        // In the models of the next two bugs, only the leader n0 crashes.
        if *self == Self::NoDecisionLog {
            disk.records.retain(|_, record| record.term != disk.term);
        }
        if *self == Self::LeadsAfterRestart && disk.voted_for == Some(N0) {
            out.set_timer(Timer::Heartbeat);
            return Memory {
                role: Role::Leader { last_round: 0 },
                ..Memory::default()
            };
        }
        correct(disk, out)
    }

    fn modify_input(
        &self,
        correct: &Replica,
        state: &mut State<Replica>,
        mut input: Input<Replica>,
        out: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        let is_handled = match &mut input {
            Input::Call(call) => self.on_call(state, call, out),
            Input::Message { from, message } => {
                self.on_message(correct, state, *from, message, out)
            }
            Input::Timer(timer) => self.on_timer(correct, state, timer, out),
        };
        (!is_handled).then_some(input)
    }

    fn modify_output(
        &self,
        correct: &Replica,
        _: &State<Replica>,
        state: &mut State<Replica>,
        mut outputs: Vec<Output<Replica>>,
    ) -> Vec<Output<Replica>> {
        let mut out = Outbox::default();
        for (round, operation) in state.volatile.pending.clone() {
            let is_skipped = match operation.phase {
                Phase::Query => *self == Self::NewLeaderSkipsQuery,
                Phase::Prepare { .. } => *self == Self::IgnoresReplies,
            };
            if is_skipped {
                assume_agreement(correct, state, round, &mut out);
            }
        }
        outputs.extend(out.drain());
        if *self == Self::VersionsFromClock {
            stop_the_clock(state, &mut outputs);
        }
        if *self == Self::UnknownReportedAsFailed {
            report_unknown_as_refused(&mut outputs);
        }
        outputs
    }
}

impl Bug {
    /// Returns true if the bug has handled the client request in place of the correct code.
    fn on_call(
        self,
        state: &State<Replica>,
        Numbered(id, call): &Numbered<Call>,
        out: &mut Outbox<Replica>,
    ) -> bool {
        match (self, call, state.volatile.role) {
            (Self::GetsUnconfirmed, Call::Get(key), Role::Leader { .. }) => {
                let value = state.durable.record(key).value;
                out.emit(Numbered(*id, Answer::Reply(value)));
                true
            }
            _ => false,
        }
    }

    /// Returns true if the bug has handled the message in place of the correct code.
    fn on_message(
        self,
        correct: &Replica,
        state: &mut State<Replica>,
        from: NodeId,
        message: &mut Message,
        out: &mut Outbox<Replica>,
    ) -> bool {
        let term = message.term();
        let own_term = state.durable.term;
        match (self, &mut *message) {
            (Self::NoFencing, Message::Query { .. } | Message::Prepare { .. })
                if term < own_term =>
            {
                state.durable.term = term;
                correct.on_message(state, from, message.clone(), out);
                state.durable.term = own_term;
                return true;
            }
            _ if term < own_term => {}
            (Self::IgnoresPrepared, Message::Answer { record, .. }) if !record.is_committed => {
                *record = Record::NONE;
            }
            (Self::PresumesCommit, Message::Answer { record, .. }) => record.is_committed = true,
            (Self::HighestVersionWins, Message::Answer { round, record, .. }) => {
                if let Some(operation) = state.volatile.pending.get(round)
                    && operation.phase == Phase::Query
                    && record.version > state.durable.record(operation.call.key()).version
                {
                    state.durable.records.remove(operation.call.key());
                }
            }
            (Self::PrepareStoresNothing, &mut Message::Prepare { round, .. }) => {
                out.send(from, Message::Prepared { term, round });
                return true;
            }
            (Self::ArrivalWins, Message::Prepare { key, .. } | Message::Commit { key, .. }) => {
                state.durable.records.remove(key);
            }
            (Self::AbortByKey, Message::Prepare { key, record, .. }) if record.version == 0 => {
                remove_prepared(&mut state.durable, key);
                return true;
            }
            _ => {}
        }
        false
    }

    /// Returns true if the bug has handled the timer in place of the correct code.
    fn on_timer(
        self,
        correct: &Replica,
        state: &mut State<Replica>,
        timer: &Timer,
        out: &mut Outbox<Replica>,
    ) -> bool {
        match (self, timer) {
            (Self::FixedLeader, Timer::Election) if correct.id != N0 => {}
            (Self::LeadsWithoutVotes, Timer::Election) => {
                correct.on_timer(state, Timer::Election, out);
                let term = state.durable.term;
                for other in others(correct) {
                    correct.on_message(state, other, Message::Vote { term }, out);
                }
            }
            (Self::NoRetries, Timer::Heartbeat) => {
                let term = state.durable.term;
                out.broadcast(others(correct), &Message::Heartbeat { term });
                out.set_timer(Timer::Heartbeat);
            }
            (Self::CountsOnlyReachable, Timer::GiveUp(round)) => {
                out.set_timer(Timer::GiveUp(*round));
                assume_agreement(correct, state, *round, out);
            }
            (Self::AbortByKey, Timer::GiveUp(round)) => {
                abort(correct, state, *round, out);
                return false;
            }
            _ => return false,
        }
        true
    }
}

fn others(correct: &Replica) -> NodeSet {
    correct.members.difference(correct.id.into())
}

/// Ends the present phase of an operation as if all nodes had answered, and none had a record.
fn assume_agreement(
    correct: &Replica,
    state: &mut State<Replica>,
    round: Round,
    out: &mut Outbox<Replica>,
) {
    let term = state.durable.term;
    let answer = match state.volatile.pending[&round].phase {
        Phase::Query => Message::Answer {
            term,
            round,
            record: Record::NONE,
        },
        Phase::Prepare { .. } => Message::Prepared { term, round },
    };
    for other in others(correct) {
        correct.on_message(state, other, answer.clone(), out);
    }
}

/// Gives each new record the version 1, as if all writes were made in the same millisecond.
fn stop_the_clock(state: &mut State<Replica>, outputs: &mut [Output<Replica>]) {
    for operation in state.volatile.pending.values_mut() {
        if let Phase::Prepare { record, .. } = &mut operation.phase
            && record.version > 1
        {
            record.version = 1;
            let key = operation.call.key().clone();
            state.durable.records.insert(key, record.clone());
        }
    }
    for output in outputs {
        if let Output::Send { message, .. } = output
            && let Message::Prepare { record, .. } = message
        {
            record.version = 1;
        }
    }
}

/// Tells all nodes to remove what is prepared of an operation's key. The correct store has no such
/// message, so a prepare of version 0 stands for it.
fn abort(correct: &Replica, state: &mut State<Replica>, round: Round, out: &mut Outbox<Replica>) {
    let operation = &state.volatile.pending[&round];
    // Only the first write of a key can be undone without restoring an earlier record.
    if !matches!(&operation.phase, Phase::Prepare { record, .. } if record.version == 1) {
        return;
    }
    let key = operation.call.key().clone();
    remove_prepared(&mut state.durable, &key);
    let record = Record {
        term: state.durable.term,
        is_committed: false,
        ..Record::NONE
    };
    out.broadcast(others(correct), &Message::Prepare { round, key, record });
}

fn remove_prepared(disk: &mut Disk, key: &Key) {
    if !disk.record(key).is_committed {
        disk.records.remove(key);
    }
}
