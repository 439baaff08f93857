//! Seeded bugs of the cache.
//!
//! A *fetch* is a cache's request for a value from the store. Caches count the age of a value in
//! *ticks* of a timer.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::variant::Mutation;
use quorate_machine::{Input, NodeId, Outbox, Output, State};
use quorate_protocols::clients::cache::{
    Cache, Call, Durable, Event, Fallback, Message, Need, Reach, Timer, Volatile, Waiting,
};

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// A cache accepts the answer to a fetch that was sent before an invalidation.
    StaleSet,
    /// The store reports that all caches have invalidated a put's key before they have done so.
    AckBeforeInvalidation,
    /// A value's age is counted from the arrival of the answer instead of from the request.
    AgeFromAnswer,
    /// A cache returns any cached value if the store does not answer.
    AlwaysFallsBack,
    /// A cache that restarts uses the request ids of its last incarnation again.
    IncarnationForgotten,
    /// A cache accepts the answer to any earlier fetch.
    AcceptsStaleReply,
    /// A get of the current value shares a fetch that was sent before the client request.
    JoinsRunningFetch,
    /// The store executes repeated puts.
    NoDeduplication,
    /// A cache waits for the store without a timeout.
    NoTimeout,
    /// A cache reports a put that has timed out as stored.
    TimeoutCountsAsStored,
    /// A cache asks the store although it has a value within its lifetime.
    NeverHits,
    /// A cache does not set its timer again after a tick.
    TicksOnce,
    DropsOvertakenPuts,
    /// Each fetch restarts the tick timer.
    FetchPostponesTick,
    /// The store answers a put only when all caches have confirmed the invalidation.
    WaitsForAllCaches,
    /// A value that is too old for every fallback stays in the cache.
    KeepsExpiredValues,
}

impl Mutation<Cache> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Cache>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Cache>,
    ) -> Volatile {
        if *self == Self::IncarnationForgotten {
            durable.incarnation = 0;
        }
        correct(durable, out)
    }

    fn modify_input(
        &self,
        _: &Cache,
        state: &mut State<Cache>,
        mut input: Input<Cache>,
        out: &mut Outbox<Cache>,
    ) -> Option<Input<Cache>> {
        match &mut input {
            Input::Call(Call::Get { need, .. }) if *self == Self::NeverHits => {
                *need = Need::Current;
            }
            Input::Message {
                from,
                message: Message::Write { request, .. },
            } if *self == Self::DropsOvertakenPuts => {
                let mut executed = state.durable.executed.keys();
                if executed.any(|(cache, later)| cache == from && *request < *later) {
                    return None;
                }
            }
            Input::Message { from, message } => self.modify_message(state, *from, message, out),
            Input::Timer(timer @ Timer::Settle(..)) if *self == Self::WaitsForAllCaches => {
                out.set_timer(timer.clone());
                return None;
            }
            Input::Timer(Timer::Timeout(call_id)) if *self == Self::AlwaysFallsBack => {
                if let Some(Waiting::Get { fallback, .. }) = state.volatile.waiting.get_mut(call_id)
                {
                    *fallback = Fallback::Within(u32::MAX);
                }
            }
            _ => {}
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &Cache,
        before: &State<Cache>,
        state: &mut State<Cache>,
        mut outputs: Vec<Output<Cache>>,
    ) -> Vec<Output<Cache>> {
        let before = &before.volatile;
        match self {
            Self::NoTimeout => {
                outputs.retain(|output| !matches!(output, Output::SetTimer(Timer::Timeout(_))));
            }
            Self::FetchPostponesTick if outputs.iter().any(is_fetch) => {
                outputs.push(Output::SetTimer(Timer::Tick));
            }
            Self::KeepsExpiredValues if outputs.contains(&Output::Event(Event::Ticked)) => {
                for (key, entry) in &before.entries {
                    if !state.volatile.entries.contains_key(key) {
                        state.volatile.entries.insert(key.clone(), entry.clone());
                        outputs.push(Output::SetTimer(Timer::Tick));
                    }
                }
            }
            Self::TicksOnce if outputs.contains(&Output::Event(Event::Ticked)) => {
                outputs.retain(|output| *output != Output::SetTimer(Timer::Tick));
            }
            Self::TimeoutCountsAsStored => {
                for output in &mut outputs {
                    if let Output::Event(Event::Unknown { call_id }) = *output {
                        let reach = Reach::Store;
                        *output = Output::Event(Event::Put { call_id, reach });
                    }
                }
            }
            Self::JoinsRunningFetch => join_running_fetches(&mut state.volatile),
            // The cache drops its value, and keeps waiting for the answer to its fetch.
            Self::StaleSet if outputs.iter().any(is_invalidated) => {
                state.volatile.fetches = before.fetches.clone();
                state.volatile.waiting = before.waiting.clone();
                state.volatile.requests = before.requests;
                outputs.retain(|output| !is_fetch(output));
            }
            _ => {}
        }
        outputs
    }
}

impl Bug {
    fn modify_message(
        self,
        state: &mut State<Cache>,
        from: NodeId,
        message: &mut Message,
        out: &mut Outbox<Cache>,
    ) {
        match (self, message) {
            (Self::AgeFromAnswer, Message::Fetched { key, .. }) => {
                if let Some(fetch) = state.volatile.fetches.get_mut(key) {
                    fetch.ticks = 0;
                }
            }
            (Self::AcceptsStaleReply, Message::Fetched { key, request, .. }) => {
                if let Some(fetch) = state.volatile.fetches.get(key) {
                    request.number = fetch.number;
                }
            }
            (Self::NoDeduplication, Message::Write { .. }) => {
                state.durable.executed = Durable::default().executed;
            }
            (Self::AckBeforeInvalidation, Message::Write { request, .. }) => {
                let written = Message::Written {
                    request: *request,
                    reach: Reach::Everywhere,
                };
                out.send(from, written);
            }
            _ => {}
        }
    }
}

/// Lets each waiting get accept the answer to the running fetch of its key.
fn join_running_fetches(volatile: &mut Volatile) {
    for (call_id, waiting) in &volatile.waiting.clone() {
        let mut waiting = waiting.clone();
        if let Waiting::Get { key, since, .. } = &mut waiting
            && let Some(fetch) = volatile.fetches.get(key)
        {
            *since = fetch.number;
            volatile.waiting.insert(*call_id, waiting);
        }
    }
}

fn is_fetch(output: &Output<Cache>) -> bool {
    matches!(
        output,
        Output::Send {
            message: Message::Fetch { .. },
            ..
        }
    )
}

fn is_invalidated(output: &Output<Cache>) -> bool {
    matches!(
        output,
        Output::Send {
            message: Message::Invalidated { .. },
            ..
        }
    )
}
