//! Seeded bugs of back-off.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_protocols::clients::backoff::{Backoff, Event, Message, Timer};

use crate::common::prelude::*;

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// Delays are not random: after equally many attempts, all clients wait equally long.
    NoJitter,
    /// Delays do not double.
    NeverDoubles,
    /// A client waits for an answer without a timeout.
    NoTimeout,
    /// Delays double without a bound.
    UnboundedDelay,
    /// The server executes every request of a time slot, even if several collide in it.
    ExecutesCollisions,
}

impl Mutation<Backoff> for Bug {
    fn modify_input(
        &self,
        correct: &Backoff,
        state: &mut State<Backoff>,
        input: Input<Backoff>,
        out: &mut Outbox<Backoff>,
    ) -> Option<Input<Backoff>> {
        if let (Self::NeverDoubles | Self::UnboundedDelay, Input::Timer(timer @ Timer::Retry(..))) =
            (self, &input)
        {
            let other = Backoff {
                doublings_max: if *self == Self::NeverDoubles { 0 } else { 5 },
                ..correct.clone()
            };
            other.on_timer(state, *timer, out);
            return None;
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &Backoff,
        _: &State<Backoff>,
        state: &mut State<Backoff>,
        mut outputs: Vec<Output<Backoff>>,
    ) -> Vec<Output<Backoff>> {
        match self {
            Self::NoTimeout => {
                outputs.retain(|output| !matches!(output, Output::SetTimer(Timer::Lost(_))));
            }
            Self::ExecutesCollisions => {
                for output in &mut outputs {
                    match output {
                        Output::Event(Event::Tried {
                            from,
                            call_id,
                            done,
                            ..
                        }) => {
                            *done = true;
                            state.durable.done.insert((*from, *call_id), ());
                        }
                        Output::Send { message, .. } => {
                            if let Message::Overlapped { call_id } = *message {
                                *message = Message::Done { call_id };
                            }
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
        outputs
    }

    fn delay(&self, correct: &Backoff, timer: &Timer) -> Range<Duration> {
        let range = correct.delay(timer);
        match (self, timer) {
            (Self::NoJitter, Timer::Retry(..)) => range.end..range.end + Duration::from_nanos(1),
            _ => range,
        }
    }
}
