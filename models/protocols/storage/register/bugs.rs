//! Seeded bugs of the register.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::variant::Modification;
use quorate_machine::{Input, Machine as _, NodeId, Outbox, Output, State};
use quorate_storage::register::{
    Durable, Event, Goal, Message, Operation, Phase, Register, Tag, Timer, Version, Volatile,
};

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// A get returns before it writes its value back.
    RepairAfterTheAnswer,
    /// A replica stores the version that arrives last, whatever its tag.
    StoreUnconditionally,
    /// A put does not query the newest tag.
    NoQueryPhase,
    /// A put reuses the newest tag that it saw.
    VersionNotIncremented,
    /// Tags with equal numbers are equal, whoever wrote them.
    NoTieBreak,
    /// A coordinator does not store the version that it writes, so its next write may get the same
    /// tag.
    CoordinatorSkipsStore,
    /// An answer to an earlier operation counts for the current one.
    LateReplyCounted,
    /// Operation ids repeat after a restart.
    IncarnationForgotten,
    /// An answer without a value does not count.
    IgnoresEmptyReplies,
    /// A repeated answer counts again.
    ReplyCountedTwice,
    /// Members that have not answered when the retry timer fires count as if they had.
    MajorityOfTheReachable,
    /// Every late answer makes a call return again.
    AnswerTwice,
    /// Lost messages are not sent again.
    NoRetries,
    /// A coordinator asks only the next replica.
    AsksOneQuorum,
    /// An operation stays pending after its call has returned.
    AnsweredOperationKept,
}

impl Modification<Register> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Register>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Register>,
    ) -> Volatile {
        let volatile = correct(durable, out);
        if *self == Self::IncarnationForgotten {
            durable.incarnation = 1;
        }
        volatile
    }

    fn modify_input(
        &self,
        correct: &Register,
        state: &mut State<Register>,
        input: Input<Register>,
        out: &mut Outbox<Register>,
    ) -> Option<Input<Register>> {
        match (self, input) {
            (Self::NoRetries, Input::Timer(_)) => None,
            (Self::MajorityOfTheReachable, Input::Timer(Timer::Retry(number))) => {
                self.assume_agreement(correct, state, number, out);
                None
            }
            (_, Input::Message { from, message }) => {
                modify_message(*self, correct, state, (from, message), out)
            }
            (_, input) => Some(input),
        }
    }

    fn modify_output(
        &self,
        correct: &Register,
        before: &State<Register>,
        state: &mut State<Register>,
        mut outputs: Vec<Output<Register>>,
    ) -> Vec<Output<Register>> {
        if *self == Self::AnsweredOperationKept {
            state.volatile.pending.merge_left(&before.volatile.pending);
        }
        if *self == Self::AsksOneQuorum {
            let next = NodeId((correct.me.0 + 1) % correct.quorums.members().len() as u64);
            outputs.retain(|output| match output {
                Output::Send {
                    to,
                    message: Message::Query { .. } | Message::Store { .. },
                } => *to == next,
                _ => true,
            });
        }
        let numbers = state.volatile.pending.keys().copied();
        let begun: Vec<u64> = numbers
            .filter(|number| is_storing(state, *number) && !is_storing(before, *number))
            .collect();
        for number in begun {
            self.modify_store(correct, before, state, number, &mut outputs);
        }
        if *self == Self::RepairAfterTheAnswer {
            // With this bug, a get that is writing back has already returned, so its second answer
            // is removed.
            let calls = before.volatile.pending.iter();
            let repaired: Vec<u64> = calls
                .filter(|(_, pending)| {
                    pending.goal == Goal::Get && matches!(pending.phase, Phase::Store { .. })
                })
                .map(|(_, pending)| pending.call_id)
                .collect();
            outputs.retain(|output| {
                !matches!(
                    output,
                    Output::Event(Event::Got { call_id, .. }) if repaired.contains(call_id)
                )
            });
        }
        let called = before.volatile.next;
        let Some(pending) = state.volatile.pending.get_mut(&called) else {
            return outputs;
        };
        match (&mut pending.phase, self) {
            (Phase::Query { answered, .. }, Self::IgnoresEmptyReplies)
                if pending.version.tag == Tag::default() =>
            {
                answered.remove(correct.me);
            }
            (Phase::Query { .. }, Self::NoQueryPhase) if pending.goal != Goal::Get => {
                // Discard the query, and continue as if all members had answered it.
                outputs.retain(|output| matches!(output, Output::SetTimer(_)));
                let mut out = Outbox::default();
                self.assume_agreement(correct, state, called, &mut out);
                outputs.extend(out.drain());
            }
            (Phase::Query { .. } | Phase::Store { .. }, _) => {}
        }
        outputs
    }
}

impl Bug {
    /// Applies the bug to an operation that has just entered its store phase.
    fn modify_store(
        self,
        correct: &Register,
        before: &State<Register>,
        state: &mut State<Register>,
        number: u64,
        outputs: &mut Vec<Output<Register>>,
    ) {
        let Some(pending) = state.volatile.pending.get_mut(&number) else {
            return;
        };
        let put = pending.goal != Goal::Get;
        match self {
            Self::RepairAfterTheAnswer if !put => outputs.push(Output::Event(Event::Got {
                call_id: pending.call_id,
                value: pending.version.value.clone(),
            })),
            Self::VersionNotIncremented if put => {
                let tag = Tag {
                    number: pending.version.tag.number.saturating_sub(1),
                    ..pending.version.tag
                };
                retag(before, state, number, tag, outputs);
            }
            Self::NoTieBreak if put => {
                let tag = Tag {
                    writer: Some(NodeId(0)),
                    ..pending.version.tag
                };
                retag(before, state, number, tag, outputs);
            }
            Self::CoordinatorSkipsStore if put => {
                if let Phase::Store { stored } = &mut pending.phase {
                    stored.remove(correct.me);
                }
                state.durable = before.durable.clone();
            }
            _ => {}
        }
    }

    /// Completes the current phase of an operation, as if every member had answered.
    fn assume_agreement(
        self,
        correct: &Register,
        state: &mut State<Register>,
        number: u64,
        out: &mut Outbox<Register>,
    ) {
        let operation = Operation {
            incarnation: state.durable.incarnation,
            number,
        };
        let Some(pending) = state.volatile.pending.get(&number) else {
            return;
        };
        let agreement = match pending.phase {
            Phase::Query { .. } => Message::Answer {
                operation,
                version: Version::default(),
            },
            Phase::Store { .. } => Message::Stored { operation },
        };
        let storing = is_storing(state, number);
        for other in correct.quorums.members() {
            if is_storing(state, number) == storing && state.volatile.pending.contains_key(&number)
            {
                let before = state.clone();
                let mut inner = Outbox::default();
                correct.on_message(state, other, agreement.clone(), &mut inner);
                let outputs = inner.drain().collect();
                for output in self.modify_output(correct, &before, state, outputs) {
                    out.push(output);
                }
            }
        }
    }
}

/// Applies the bug to an incoming message. Returns the input, possibly altered, that the correct
/// machine should handle, or `None` if the bug has consumed the message.
fn modify_message(
    bug: Bug,
    correct: &Register,
    state: &mut State<Register>,
    (mut from, mut message): (NodeId, Message),
    out: &mut Outbox<Register>,
) -> Option<Input<Register>> {
    match (bug, &mut message) {
        (
            Bug::StoreUnconditionally,
            Message::Store {
                operation,
                key,
                version,
            },
        ) => {
            state.durable.versions.insert(key.clone(), version.clone());
            out.send(
                from,
                Message::Stored {
                    operation: *operation,
                },
            );
            return None;
        }
        (Bug::IgnoresEmptyReplies, Message::Answer { version, .. }) if version.value.is_none() => {
            return None;
        }
        (
            Bug::LateReplyCounted,
            Message::Answer { operation, .. } | Message::Stored { operation },
        ) => {
            if let Some((number, _)) = state.volatile.pending.first() {
                *operation = Operation {
                    incarnation: state.durable.incarnation,
                    number: *number,
                };
            }
        }
        (Bug::AnswerTwice, Message::Answer { version, .. })
            if state.volatile.pending.is_empty() =>
        {
            out.emit(Event::Got {
                call_id: 0,
                value: version.value.clone(),
            });
            return None;
        }
        (
            Bug::ReplyCountedTwice,
            Message::Answer { operation, .. } | Message::Stored { operation },
        ) => {
            let pending = state.volatile.pending.get(&operation.number);
            let counted = match pending.map(|pending| pending.phase) {
                Some(Phase::Query { answered, .. }) => answered,
                Some(Phase::Store { stored }) => stored,
                None => return Some(Input::Message { from, message }),
            };
            let members = correct.quorums.members();
            if counted.contains(from)
                && let Some(other) = members.difference(counted).iter().next()
            {
                from = other;
            }
        }
        _ => {}
    }
    Some(Input::Message { from, message })
}

fn is_storing(state: &State<Register>, number: u64) -> bool {
    let pending = state.volatile.pending.get(&number);
    pending.is_some_and(|pending| matches!(pending.phase, Phase::Store { .. }))
}

/// Replaces the tag of the version that an operation begins to store: in the pending operation, on
/// the disk, and in the outgoing messages.
fn retag(
    before: &State<Register>,
    state: &mut State<Register>,
    number: u64,
    tag: Tag,
    outputs: &mut [Output<Register>],
) {
    let Some(pending) = state.volatile.pending.get_mut(&number) else {
        return;
    };
    pending.version.tag = tag;
    state.durable = before.durable.clone();
    if state.durable.version(&pending.key).tag < tag {
        let version = pending.version.clone();
        state.durable.versions.insert(pending.key.clone(), version);
    }
    for output in outputs {
        if let Output::Send {
            message: Message::Store { version, .. },
            ..
        } = output
        {
            version.tag = tag;
        }
    }
}
