//! Seeded bugs of the CAP store. Most are mistakes of the textbook's chapter. Each wraps the
//! correct handlers, so `cap_store.rs` has no switch for any. The checks in `mod.rs` describe them.

use quorate_checker::variant::Mutation;
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_machine::{CallId, Input, Machine as _, NodeId, Outbox, Output, State};
use quorate_papers::cap_store::{Call, Cap, Disk, Level, Memory, Message, Phase, Record, Timer};

use crate::bug_helpers::report_unknown_as_refused;

type Replica = Member<Cap>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    // Of both modes.
    RecordsInMemory,
    // Of the consistent mode.
    CountsOnlyReachable,
    ReadsLocally,
    NoWriteBack,
    PutsWithoutQuery,
    UnknownReportedAsFailed,
    FixedLeader,
    IgnoresEmptyReplies,
    NumbersInMemory,
    AcknowledgesWithoutStoring,
    AnswersTwice,
    NeverGivesUp,
    AsksOnlyNextNode,
    // Of the available mode.
    LocalCounter,
    StoresUnconditionally,
    WallClock,
    NoTieBreak,
    SpreadsOnce,
    StopsSpreading,
    SpreadsOnlyOwnWrites,
    NoTombstones,
}

impl Mutation<Replica> for Bug {
    fn reads_obsolete_messages(&self) -> bool {
        matches!(
            self,
            Self::RecordsInMemory | Self::NumbersInMemory | Self::AnswersTwice | Self::NoTombstones
        )
    }

    fn boot(
        &self,
        correct: &dyn Fn(&mut Disk, &mut Outbox<Replica>) -> Memory,
        disk: &mut Disk,
        out: &mut Outbox<Replica>,
    ) -> Memory {
        if *self == Self::RecordsInMemory {
            disk.records.clear();
        }
        if *self == Self::NumbersInMemory {
            disk.last_operation = 0;
        }
        correct(disk, out)
    }

    fn modify_input(
        &self,
        correct: &Replica,
        state: &mut State<Replica>,
        input: Input<Replica>,
        out: &mut Outbox<Replica>,
    ) -> Option<Input<Replica>> {
        let is_handled = match &input {
            Input::Call(Numbered(id, call)) => self.on_call(correct, state, *id, call, out),
            Input::Message { from, message } => self.on_message(state, *from, message, out),
            Input::Timer(Timer::Retry(number)) if *self == Self::CountsOnlyReachable => {
                assume_agreement(correct, state, *number, out);
                true
            }
            Input::Timer(Timer::GiveUp(_)) => *self == Self::NeverGivesUp,
            Input::Timer(Timer::AntiEntropy) => *self == Self::SpreadsOnce,
            Input::Timer(Timer::Retry(_)) => false,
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
        outputs.retain(|output| match output {
            Output::Send { to, message } => self.sends(correct, *to, message),
            Output::SetTimer(_) | Output::CancelTimer(_) | Output::Event(_) => true,
        });
        if *self == Self::UnknownReportedAsFailed {
            report_unknown_as_refused(&mut outputs);
        }
        if *self == Self::NoWriteBack {
            skip_write_backs(state, &mut outputs);
        }
        if *self == Self::NoTombstones {
            let records = &mut state.durable.records;
            records.retain(|_, record| record.value.is_some());
        }
        outputs
    }
}

impl Bug {
    /// Returns true if the bug has handled the client request in place of the correct code.
    fn on_call(
        self,
        correct: &Replica,
        state: &mut State<Replica>,
        id: CallId,
        call: &Call,
        out: &mut Outbox<Replica>,
    ) -> bool {
        let numbered = Numbered(id, call.clone());
        match (self, call) {
            (Self::FixedLeader, _) if correct.id != NodeId(0) => {
                out.emit(Numbered(id, Answer::Refused));
            }
            (Self::ReadsLocally, Call::Get(_)) => {
                let mut hasty = correct.clone();
                hasty.protocol.reads = Level::Local;
                hasty.on_call(state, numbered, out);
            }
            (Self::PutsWithoutQuery, Call::Put(..)) => {
                correct.on_call(state, numbered, out);
                assume_agreement(correct, state, state.durable.last_operation, out);
            }
            (Self::LocalCounter | Self::StoresUnconditionally | Self::WallClock, _) => {
                let record = self.execute_by_own_clock(correct, &mut state.durable, call, out);
                out.emit(Numbered(id, Answer::Reply(record)));
            }
            _ => return false,
        }
        true
    }

    /// Executes a get or a put with times that no message advances. `last_operation` is the clock.
    fn execute_by_own_clock(
        self,
        correct: &Replica,
        disk: &mut Disk,
        call: &Call,
        out: &mut Outbox<Replica>,
    ) -> Record {
        let held = disk.record(call.key());
        let Call::Put(key, value) = call.clone() else {
            return held;
        };
        disk.last_operation += 1;
        let is_ahead = self == Self::WallClock && correct.id == NodeId(1);
        let record = Record {
            time: disk.last_operation + if is_ahead { 10 } else { 0 },
            writer: correct.id,
            value: Some(value),
        };
        if record.version() > held.version() || self == Self::StoresUnconditionally {
            disk.records.insert(key.clone(), record.clone());
        }
        let spread = Message::Spread {
            key,
            record: record.clone(),
        };
        out.broadcast(correct.members.difference(correct.id.into()), &spread);
        record
    }

    /// Returns true if the bug has handled the message in place of the correct code.
    fn on_message(
        self,
        state: &State<Replica>,
        from: NodeId,
        message: &Message,
        out: &mut Outbox<Replica>,
    ) -> bool {
        match (self, message) {
            (Self::IgnoresEmptyReplies, Message::Answer { record, .. }) => record.value.is_none(),
            (Self::AcknowledgesWithoutStoring, &Message::Store { operation, .. }) => {
                out.send(from, Message::Stored { operation });
                true
            }
            // The model of this bug has only the client request with id 1.
            (Self::AnswersTwice, Message::Stored { .. }) if state.volatile.pending.is_empty() => {
                out.emit(Numbered(1, Answer::Reply(state.durable.record(super::KEY))));
                true
            }
            (Self::NoTieBreak, Message::Spread { key, record }) => {
                record.time == state.durable.record(key).time
            }
            (Self::StopsSpreading, Message::Spread { .. }) => {
                out.cancel_timer(Timer::AntiEntropy);
                false
            }
            _ => false,
        }
    }

    /// False if the bug leaves out a message that the correct code sends.
    fn sends(self, correct: &Replica, to: NodeId, message: &Message) -> bool {
        match (self, message) {
            (Self::AsksOnlyNextNode, Message::Query { .. } | Message::Store { .. }) => {
                to.0 == (correct.id.0 + 1) % correct.members.len() as u64
            }
            (Self::SpreadsOnlyOwnWrites, Message::Spread { record, .. }) => {
                record.writer == correct.id
            }
            (Self::NoTombstones, Message::Spread { record, .. }) => record.value.is_some(),
            _ => true,
        }
    }
}

/// Ends the present phase of an operation, as if every other node had answered and had nothing new.
fn assume_agreement(
    correct: &Replica,
    state: &mut State<Replica>,
    operation: u64,
    out: &mut Outbox<Replica>,
) {
    let Some(pending) = state.volatile.pending.get(&operation) else {
        return;
    };
    let agreement = match pending.phase {
        Phase::Query(_) => Message::Answer {
            operation,
            record: Record::NONE,
        },
        Phase::Store => Message::Stored { operation },
    };
    for other in correct.members.difference(correct.id.into()) {
        correct.on_message(state, other, agreement.clone(), out);
    }
}

/// Replies to a get that has just begun its store phase, instead of sending its requests.
fn skip_write_backs(state: &mut State<Replica>, outputs: &mut Vec<Output<Replica>>) {
    state.volatile.pending.retain(|number, operation| {
        if operation.call.is_write() || operation.phase != Phase::Store {
            return true;
        }
        let reply = Answer::Reply(operation.record.clone());
        *outputs = vec![
            Output::CancelTimer(Timer::Retry(*number)),
            Output::CancelTimer(Timer::GiveUp(*number)),
            Output::Event(Numbered(operation.id, reply)),
        ];
        false
    });
}
