//! Seeded bugs of the register.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Machine as _, NodeId, Outbox, Output, State};
use quorate_protocols::storage::quorum_register::{
    Durable, Event, Goal, Message, Operation, Phase, Register, Tag, Timer, Version, Volatile,
};

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// A replica stores the version that arrives last, whatever its tag.
    StoreUnconditionally,
    /// A put does not query the newest tag.
    NoQueryPhase,
    /// A coordinator does not store the version that it writes, so its next write may get the same
    /// tag.
    CoordinatorSkipsStore,
    /// Operation ids repeat after a restart.
    IncarnationForgotten,
    /// An answer without a value does not count.
    IgnoresEmptyReplies,
    /// Members that have not answered when the retry timer fires count as if they had.
    MajorityOfTheReachable,
    /// Every late answer makes a client request return again.
    AnswerTwice,
    /// Lost messages are not sent again.
    NoRetries,
    /// A coordinator asks only the next replica.
    AsksOneQuorum,
    /// An operation stays pending after its client request has returned.
    AnsweredOperationKept,
}

impl Mutation<Register> for Bug {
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
                modify_message(*self, state, (from, message), out)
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
        if *self == Self::CoordinatorSkipsStore {
            skip_own_store(correct, before, state);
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
    state: &mut State<Register>,
    (from, message): (NodeId, Message),
    out: &mut Outbox<Register>,
) -> Option<Input<Register>> {
    match (bug, &message) {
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
        (Bug::AnswerTwice, Message::Answer { version, .. })
            if state.volatile.pending.is_empty() =>
        {
            out.emit(Event::Got {
                call_id: 0,
                value: version.value.clone(),
            });
            return None;
        }
        _ => {}
    }
    Some(Input::Message { from, message })
}

/// Undoes the coordinator's own store, for each put that has just entered its store phase.
fn skip_own_store(correct: &Register, before: &State<Register>, state: &mut State<Register>) {
    let numbers: Vec<u64> = state.volatile.pending.keys().copied().collect();
    for number in numbers {
        if !is_storing(before, number)
            && let Some(pending) = state.volatile.pending.get_mut(&number)
            && pending.goal != Goal::Get
            && let Phase::Store { stored } = &mut pending.phase
        {
            stored.remove(correct.me);
            state.durable = before.durable.clone();
        }
    }
}

fn is_storing(state: &State<Register>, number: u64) -> bool {
    let pending = state.volatile.pending.get(&number);
    pending.is_some_and(|pending| matches!(pending.phase, Phase::Store { .. }))
}
