//! Seeded bugs of batching.
//!
//! A *batcher* collects the items that clients append, and sends them to the server in batches.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Outbox, Output, State};
use quorate_protocols::clients::batch::{Batch, Batcher, Event, Message, Outcome, Timer, Volatile};

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// The server ignores serial numbers, and so appends an item again if it is resent.
    NoSerials,
    /// Items that the server had no capacity for go to the end of the queue.
    RequeuesAtTheEnd,
    /// A batcher mistakes the answer to an earlier batch for the answer to the current batch.
    AcceptsStaleReply,
    /// A batcher replies to its client requests once for each answer that arrives.
    RepliesTwice,
    /// A batcher sends its whole queue in one batch.
    UnboundedBatch,
    /// A batch that is not full waits for more items without a timer.
    NeverLingers,
    /// A batcher does not send a lost batch again.
    NoRetry,
    /// The server keeps the outcomes that a batcher has acknowledged.
    KeepsAllOutcomes,
}

impl Mutation<Batch> for Bug {
    fn modify_input(
        &self,
        _: &Batch,
        state: &mut State<Batch>,
        input: Input<Batch>,
        out: &mut Outbox<Batch>,
    ) -> Option<Input<Batch>> {
        let Input::Message { from, mut message } = input else {
            return Some(input);
        };
        match &mut message {
            Message::Items {
                incarnation, first, ..
            } if *self == Self::NoSerials => {
                let batcher = Batcher {
                    incarnation: *incarnation,
                    first: *first,
                    next: *first,
                    ..Batcher::default()
                };
                state.durable.batchers.insert(from, batcher);
            }
            Message::Items { .. } => {}
            Message::Taken {
                incarnation,
                first,
                outcomes,
            } => self.modify_taken(state, (*incarnation, first), outcomes, out),
        }
        Some(Input::Message { from, message })
    }

    fn modify_output(
        &self,
        _: &Batch,
        before: &State<Batch>,
        state: &mut State<Batch>,
        mut outputs: Vec<Output<Batch>>,
    ) -> Vec<Output<Batch>> {
        let any = |is_it: fn(&Output<Batch>) -> bool| outputs.iter().any(is_it);
        match self {
            Self::NeverLingers => {
                outputs.retain(|output| *output != Output::SetTimer(Timer::Linger));
            }
            Self::NoRetry => outputs.retain(|output| *output != Output::SetTimer(Timer::Retry)),
            Self::KeepsAllOutcomes => {
                for (node, old) in &before.durable.batchers {
                    if let Some(record) = state.durable.batchers.get_mut(node) {
                        record.outcomes.merge_left(&old.outcomes);
                    }
                }
            }
            Self::UnboundedBatch
                if any(|output| matches!(output, Output::Event(Event::Returned { .. }))) =>
            {
                send_queue(&mut state.volatile, &mut outputs);
            }
            _ => {}
        }
        outputs
    }
}

impl Bug {
    /// Modifies a batcher's handling of an answer.
    fn modify_taken(
        self,
        state: &mut State<Batch>,
        (incarnation, first): (u64, &mut u64),
        outcomes: &[Outcome],
        out: &mut Outbox<Batch>,
    ) {
        let volatile = &mut state.volatile;
        let sent = volatile.in_flight as usize;
        let is_present = (incarnation, *first) == (state.durable.incarnation, volatile.first);
        let is_partial = is_present && (1..sent).contains(&outcomes.len());
        match self {
            Self::RequeuesAtTheEnd if is_partial => {
                let mut items: Vec<_> = volatile.queue.iter().cloned().collect();
                let failed: Vec<_> = items.drain(outcomes.len()..sent).collect();
                items.extend(failed);
                volatile.queue = items.into_iter().collect();
            }
            Self::AcceptsStaleReply if incarnation == state.durable.incarnation => {
                *first = volatile.first;
            }
            Self::RepliesTwice if !is_present && *first < volatile.first => {
                // In this model an item's call id is its serial number minus one.
                for (call_id, outcome) in (*first - 1..).zip(outcomes) {
                    let outcome = *outcome;
                    out.emit(Event::Returned { call_id, outcome });
                }
            }
            _ => {}
        }
    }
}

/// Replaces the batch that is sent by the whole queue.
fn send_queue(volatile: &mut Volatile, outputs: &mut [Output<Batch>]) {
    let queue = volatile.queue.iter();
    let all: Vec<String> = queue.map(|(_, value)| value.clone()).collect();
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    for output in outputs {
        match output {
            Output::Event(Event::Sent { items, bytes, .. }) => {
                *items = count(all.len());
                *bytes = count(all.iter().map(String::len).sum());
            }
            Output::Send {
                message: Message::Items { values, .. },
                ..
            } => {
                values.clone_from(&all);
                volatile.in_flight = count(all.len());
            }
            _ => {}
        }
    }
}
