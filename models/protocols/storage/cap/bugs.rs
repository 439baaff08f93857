//! Seeded bugs of the CAP store. The checks in `mod.rs` describe them.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::variant::Modification;
use quorate_machine::{Input, Machine as _, NodeId, NodeSet, Outbox, Output, State};
use quorate_storage::cap::{
    Call, Cap, Durable, Effect, Epoch, Event, Goal, Message, Operation, Phase, Tag, Timer, Version,
    Volatile,
};
use quorate_values::clock::Stamp;
use quorate_values::kv::Records;

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    // Bugs of the CP setting.
    CountsOnlyReachable,
    ReadsLocally,
    NoWriteBack,
    AcknowledgesDiscarded,
    UnknownReportedAsFailed,
    FixedLeader,
    IgnoresEmptyReplies,
    ForgetsEpoch,
    ForgetsVersions,
    ForgetsIncarnation,
    RewritesUnderLaterEpoch,
    AnswersTwice,
    NoTimers,
    // Bugs of the AP setting.
    LocalCounter,
    StoresUnconditionally,
    PhysicalClock,
    NoTieBreak,
    SpreadsOnce,
    StopsSpreading,
    NoTombstones,
}

impl Modification<Cap> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Cap>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Cap>,
    ) -> Volatile {
        match self {
            Self::ForgetsEpoch => durable.epoch = Epoch::default(),
            Self::ForgetsVersions => durable.versions = Durable::default().versions,
            _ => {}
        }
        let volatile = correct(durable, out);
        if *self == Self::ForgetsIncarnation {
            durable.incarnation = 1;
        }
        volatile
    }

    fn modify_input(
        &self,
        correct: &Cap,
        state: &mut State<Cap>,
        input: Input<Cap>,
        out: &mut Outbox<Cap>,
    ) -> Option<Input<Cap>> {
        match input {
            Input::Call(call) => self.modify_call(correct, state, call, out),
            Input::Message { from, message } => {
                self.modify_message(correct, state, (from, message), out)
            }
            Input::Timer(Timer::Retry(number)) if *self == Self::CountsOnlyReachable => {
                assume_agreement(correct, state, number, out);
                None
            }
            Input::Timer(timer) => Some(Input::Timer(timer)),
        }
    }

    fn modify_output(
        &self,
        correct: &Cap,
        before: &State<Cap>,
        state: &mut State<Cap>,
        mut outputs: Vec<Output<Cap>>,
    ) -> Vec<Output<Cap>> {
        if self.counts_own_writes() {
            state.durable.time = before.durable.time;
        }
        outputs.retain(|output| match (self, output) {
            (
                Self::FixedLeader,
                Output::Send {
                    to,
                    message: Message::Query { .. },
                },
            ) => *to == NodeId(0) || correct.me == NodeId(0),
            (Self::NoTimers, Output::SetTimer(_))
            | (Self::SpreadsOnce, Output::SetTimer(Timer::Spread(_))) => false,
            _ => true,
        });
        for output in &mut outputs {
            if let Output::Event(Event::Refused { effect, .. }) = output {
                match self {
                    Self::UnknownReportedAsFailed => *effect = Effect::None,
                    // This bug restarts operations, so the node no longer knows whether it has sent
                    // the write.
                    Self::RewritesUnderLaterEpoch => *effect = Effect::Unknown,
                    _ => {}
                }
            }
        }
        if *self == Self::NoWriteBack {
            answer_gets(&before.durable, state, &mut outputs);
        }
        outputs
    }
}

impl Bug {
    /// True if the clock advances with the node's own writes alone.
    fn counts_own_writes(self) -> bool {
        matches!(
            self,
            Self::LocalCounter | Self::StoresUnconditionally | Self::PhysicalClock
        )
    }

    fn modify_call(
        self,
        correct: &Cap,
        state: &mut State<Cap>,
        call: Call,
        out: &mut Outbox<Cap>,
    ) -> Option<Input<Cap>> {
        match call {
            Call::Get { call_id, key } if self == Self::ReadsLocally => {
                let Version { tag, value, .. } = state.durable.version(&key);
                out.emit(Event::Got {
                    call_id,
                    tag,
                    value,
                });
            }
            Call::Delete { call_id, key } if self == Self::NoTombstones => {
                let tag = self.mint(correct, state);
                state.durable.versions.remove(&key);
                out.emit(Event::Done { call_id, tag });
            }
            Call::Put {
                call_id,
                key,
                value,
            } if self.counts_own_writes() => {
                let tag = self.mint(correct, state);
                let is_later = state.durable.version(&key).tag < tag;
                if is_later || self == Self::StoresUnconditionally {
                    let version = Version {
                        tag,
                        value: Some(value),
                        sessions: Records::default(),
                    };
                    state.durable.versions.insert(key, version);
                }
                out.emit(Event::Done { call_id, tag });
            }
            call => return Some(Input::Call(call)),
        }
        None
    }

    fn modify_message(
        self,
        correct: &Cap,
        state: &mut State<Cap>,
        (from, mut message): (NodeId, Message),
        out: &mut Outbox<Cap>,
    ) -> Option<Input<Cap>> {
        match (self, &mut message) {
            (Self::IgnoresEmptyReplies, Message::Answer { version, .. })
                if version.value.is_none() =>
            {
                return None;
            }
            (
                Self::AcknowledgesDiscarded,
                Message::Store {
                    operation, version, ..
                },
            ) if version.tag.epoch < state.durable.epoch => {
                let operation = *operation;
                out.send(from, Message::Stored { operation });
                return None;
            }
            (Self::RewritesUnderLaterEpoch, Message::Behind { operation, .. }) => {
                // Begin the operation again, as if no member had stored the version.
                if let Some(pending) = state.volatile.pending.get_mut(&operation.number) {
                    pending.phase = Phase::Query {
                        answered: NodeSet::EMPTY,
                        holders: NodeSet::EMPTY,
                    };
                }
            }
            (Self::AnswersTwice, Message::Stored { .. }) if state.volatile.pending.is_empty() => {
                let call_id = 0;
                let tag = Tag::default();
                out.emit(Event::Done { call_id, tag });
                return None;
            }
            (Self::NoTieBreak, Message::Spread { versions }) => {
                versions.retain(|(key, version)| {
                    state.durable.version(key).tag.time() < version.tag.time()
                });
            }
            (Self::StopsSpreading, Message::Spread { .. }) => {
                for peer in correct.peers() {
                    out.cancel_timer(Timer::Spread(peer));
                }
            }
            _ => {}
        }
        Some(Input::Message { from, message })
    }

    /// Creates a tag from the buggy node's clock.
    fn mint(self, correct: &Cap, state: &mut State<Cap>) -> Tag {
        let ahead = match (self, correct.me) {
            (Self::PhysicalClock, NodeId(1)) => 10,
            _ => 0,
        };
        state.durable.time = state.durable.time.max(ahead) + 1;
        Tag {
            epoch: state.durable.epoch,
            stamp: Some(Stamp {
                time: state.durable.time,
                node: correct.me,
            }),
        }
    }
}

/// Answers every get that begins its store phase, and skips that phase.
fn answer_gets(before: &Durable, state: &mut State<Cap>, outputs: &mut Vec<Output<Cap>>) {
    let pending = state.volatile.pending.iter();
    let gets = pending.filter(|(_, pending)| {
        pending.goal == Goal::Get && matches!(pending.phase, Phase::Store { .. })
    });
    for number in gets.map(|(number, _)| *number).collect::<Vec<_>>() {
        let Some(pending) = state.volatile.pending.remove(&number) else {
            continue;
        };
        let timers = [Timer::Retry(number), Timer::GiveUp(number)];
        outputs.retain(|output| match output {
            Output::Send {
                message: Message::Store { operation, .. },
                ..
            } => operation.number != number,
            Output::SetTimer(timer) => !timers.contains(timer),
            _ => true,
        });
        outputs.extend(timers.map(Output::CancelTimer));
        outputs.push(Output::Event(Event::Got {
            call_id: pending.call_id,
            tag: pending.version.tag,
            value: pending.version.value,
        }));
        state.durable = Durable {
            epoch: state.durable.epoch,
            ..before.clone()
        };
    }
}

/// Counts every member that has not answered as one that agreed.
fn assume_agreement(correct: &Cap, state: &mut State<Cap>, number: u64, out: &mut Outbox<Cap>) {
    let operation = Operation {
        incarnation: state.durable.incarnation,
        number,
    };
    let is_querying = |state: &State<Cap>| {
        let pending = state.volatile.pending.get(&number);
        pending.map(|pending| matches!(pending.phase, Phase::Query { .. }))
    };
    let phase = is_querying(state);
    let agreement = match phase {
        None => return,
        Some(true) => Message::Answer {
            operation,
            version: Version::default(),
        },
        Some(false) => Message::Stored { operation },
    };
    out.set_timer(Timer::Retry(number));
    for other in correct.peers() {
        if is_querying(state) == phase {
            correct.on_message(state, other, agreement.clone(), out);
        }
    }
}
