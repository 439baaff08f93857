//! Seeded bugs of batching.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::variant::Modification;
use quorate_clients::batch::{Batch, Batcher, Durable, Event, Message, Outcome, Timer, Volatile};
use quorate_machine::{Input, Machine as _, NodeId, Outbox, Output, State};

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// A batcher sends all of a partly appended batch again, under new serial numbers.
    RetryWithNewSerials,
    /// The server ignores serial numbers, and so appends an item again if it is resent.
    NoSerials,
    /// In a crash, the server keeps its log, but forgets the serial numbers of the items that it
    /// appended.
    SerialsNotPersisted,
    /// Items that the server had no capacity for go to the end of the queue.
    RequeuesAtTheEnd,
    /// A batcher sends the newest item first.
    NewestFirst,
    /// A batcher treats a partly appended batch as complete.
    IgnoresPartialAppend,
    /// A batcher mistakes the answer to an earlier batch for the answer to the current batch.
    AcceptsStaleReply,
    /// The server refuses a whole batch because one item is too long.
    OneFailsAll,
    /// A batcher that restarts uses the serial numbers of its last incarnation again.
    IncarnationForgotten,
    /// A batcher replies to its calls once for each answer that arrives.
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

impl Modification<Batch> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Batch>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Batch>,
    ) -> Volatile {
        match self {
            Self::SerialsNotPersisted => durable.batchers = Durable::default().batchers,
            Self::IncarnationForgotten => durable.incarnation = 0,
            _ => {}
        }
        correct(durable, out)
    }

    fn modify_input(
        &self,
        correct: &Batch,
        state: &mut State<Batch>,
        input: Input<Batch>,
        out: &mut Outbox<Batch>,
    ) -> Option<Input<Batch>> {
        let Input::Message { from, mut message } = input else {
            return Some(input);
        };
        let is_handled = match &mut message {
            Message::Items {
                incarnation,
                first,
                values,
            } => self.modify_items(correct, state, from, (*incarnation, *first), values, out),
            Message::Taken {
                incarnation,
                first,
                outcomes,
            } => self.modify_taken(correct, state, (*incarnation, first), outcomes, out),
        };
        (!is_handled).then_some(Input::Message { from, message })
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
            Self::NewestFirst
                if any(|output| matches!(output, Output::Event(Event::Queued { .. }))) =>
            {
                let mut items: Vec<_> = state.volatile.queue.iter().cloned().collect();
                if any(|output| matches!(output, Output::Send { .. })) {
                    items.reverse();
                } else if state.volatile.in_flight == 0 {
                    items.rotate_right(1);
                }
                state.volatile.queue = items.into_iter().collect();
                send_queue(&mut state.volatile, &mut outputs);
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
    /// Modifies the server's handling of a batch. Returns true if the message was fully handled
    /// here.
    fn modify_items(
        self,
        correct: &Batch,
        state: &mut State<Batch>,
        from: NodeId,
        (incarnation, first): (u64, u64),
        values: &[String],
        out: &mut Outbox<Batch>,
    ) -> bool {
        match self {
            Self::NoSerials => {
                let batcher = Batcher {
                    incarnation,
                    first,
                    next: first,
                    ..Batcher::default()
                };
                state.durable.batchers.insert(from, batcher);
            }
            Self::OneFailsAll => {
                let is_long = |value: &String| value.len() > correct.item_bytes_max as usize;
                if values.iter().any(is_long) {
                    let taken = Message::Taken {
                        incarnation,
                        first,
                        outcomes: vec![Outcome::TooLong; values.len()],
                    };
                    out.send(from, taken);
                    return true;
                }
            }
            _ => {}
        }
        false
    }

    /// Modifies a batcher's handling of an answer. Returns true if the message was fully handled
    /// here.
    fn modify_taken(
        self,
        correct: &Batch,
        state: &mut State<Batch>,
        (incarnation, first): (u64, &mut u64),
        outcomes: &mut Vec<Outcome>,
        out: &mut Outbox<Batch>,
    ) -> bool {
        let volatile = &mut state.volatile;
        let sent = volatile.in_flight as usize;
        let is_present = (incarnation, *first) == (state.durable.incarnation, volatile.first);
        let is_partial = is_present && (1..sent).contains(&outcomes.len());
        match self {
            Self::RetryWithNewSerials if is_partial => {
                // All items are still queued. Their serials continue from the server's next serial.
                volatile.first += outcomes.len() as u64;
                volatile.in_flight = 0;
                correct.on_timer(state, Timer::Retry, out);
                return true;
            }
            Self::RequeuesAtTheEnd if is_partial => {
                let mut items: Vec<_> = volatile.queue.iter().cloned().collect();
                let failed: Vec<_> = items.drain(outcomes.len()..sent).collect();
                items.extend(failed);
                volatile.queue = items.into_iter().collect();
            }
            Self::IgnoresPartialAppend if is_partial => {
                let last = outcomes.last().copied();
                outcomes.extend(std::iter::repeat_n(last, sent - outcomes.len()).flatten());
            }
            Self::AcceptsStaleReply if incarnation == state.durable.incarnation => {
                *first = volatile.first;
            }
            Self::RepliesTwice if !is_present && *first < volatile.first => {
                // In this world an item's call id is its serial number minus one.
                for (call_id, outcome) in (*first - 1..).zip(outcomes) {
                    let outcome = *outcome;
                    out.emit(Event::Returned { call_id, outcome });
                }
            }
            _ => {}
        }
        false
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
