//! # Exponential back-off with jitter
//!
//! A *server* collects the requests that arrive during a time *slot*. If there was exactly one, the
//! server executes it; if several overlapped, it executes none. This models optimistic
//! transactions, frames on a shared medium, and candidates that split a vote. A *client* whose
//! attempt failed waits and tries again. Its longest wait doubles with each attempt, up to a bound,
//! so that many clients spread out.
//!
//! Doubling alone is not enough. Two clients that collided and wait equally long collide again
//! forever, without any crash or lost message: they move in *lockstep*. So each client draws its
//! wait at random, from zero up to the current bound, which is called *full jitter*. No state holds
//! a random number. The wait is a timer: the checker tries every order in which timers can fire,
//! and on a real network the adapter picks a random delay from [`Machine::delay`].
//!
//! - **Source.** Metcalfe and Boggs, *Ethernet: Distributed Packet Switching for Local Computer
//!   Networks*, CACM 19(7), 1976 (binary exponential back-off, drawn at random); Brooker,
//!   *Exponential Backoff and Jitter*, AWS Architecture Blog, 2015 (full jitter).
//! - **Guarantees.** An executed request was the only one in its slot, and no request is executed
//!   twice. No client waits longer than the largest back-off. Once faults end, every client's
//!   request is executed.
//! - **Assumes.** Sooner or later, the random waits of two clients differ by more than a slot. To
//!   model this once faults have ended, the checker gives each node a different part of the range
//!   of delays. The server's disk keeps what it acknowledged.
//! - **Leaves out.** Giving up, deadlines and budgets, which [`crate::clients::retries`] has; more
//!   than one server.
//!
//! The book's page `src/book/protocols/backoff.md` has the properties and the limits of the
//! check, and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! A slot lasts 10 ms, and begins when a request arrives at the idle server. Messages take no time
//! here.
//!
//! ```text
//! ms
//! 0   n1's `Try` begins a slot. n2's arrives at 4.
//! 10  The slot ends, and both get `Overlapped`. Each draws a wait below 20 ms: n1 3, and n2 9.
//! 13  n1's second `Try` begins a slot. n2's arrives at 19.
//! 23  Both get `Overlapped` again. Each draws a wait below 40 ms: n1 25, and n2 6.
//! 29  n2 tries alone. Its request is executed at 39, and it gets `Done`.
//! 48  n1 tries alone. Its request is executed at 58.
//! ```
//!
//! Had both always waited for the whole bound, their requests would have collided at 30, at 80, and
//! so on. A client that gets no answer backs off in the same way, when [`Timer::Lost`] fires. If
//! its request had been executed, the server finds it in [`Durable::done`], and only answers again.
//!
//! # The code
//!
//! The server is [`Backoff::on_try`] and [`Backoff::on_slot`]. A client alternates between
//! [`Backoff::attempt`] and [`Backoff::back_off`], and its [`Stage`] counts the doublings. The
//! range of each wait is in `delay`, under [`Timer::Retry`].

use alloc::collections::BTreeSet;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, Map, NodeId, Outbox, State};

pub mod client;

/// One node: the server, or a client.
///
/// ```
/// use quorate::protocols::clients::backoff::{Backoff, Call, Event};
/// use quorate::simulation::{NodeId, Simulation, ms};
///
/// // n0 is the server. Five clients call it at the same moment, so their requests collide.
/// let mut cluster = Simulation::of(6, |me, _| Backoff::new(me));
/// for client in 1..=5 {
///     cluster.submit(NodeId(client), |call_id| Call { call_id });
/// }
/// let events = cluster.run_for(ms(5_000));
/// assert!(events.iter().any(|(_, it)| matches!(it, Event::Waits { .. })));
/// assert_eq!(events.iter().filter(|(_, it)| matches!(it, Event::Returned { .. })).count(), 5);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Backoff {
    /// This node.
    pub me: NodeId,
    /// The id of the server. Every other node is a client.
    pub server: NodeId,
    /// The length of a slot, in milliseconds. It must not be 0.
    pub slot_ms: u64,
    /// The maximum number of times that the longest wait is doubled, starting from two slots.
    /// Values above 32 count as 32. A higher limit spreads more clients out, at the cost of longer
    /// waits.
    pub doublings_max: u32,
}

/// A request from the local application at a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub struct Call {
    pub call_id: CallId,
}

/// Messages between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// From a client: a request.
    Try {
        /// The id of the request at the client.
        call_id: CallId,
    },
    /// From the server: the request was executed.
    Done {
        /// The id of the request at the client.
        call_id: CallId,
    },
    /// From the server: the request overlapped with another one, and neither was executed.
    Overlapped {
        /// The id of the request at the client.
        call_id: CallId,
    },
}

/// Timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// At the server: ends the slot.
    Slot,
    /// At a client: retries a request. The fields are the request's id and the number of doublings
    /// so far.
    Retry(u64, u32),
    /// At a client: treats the request with this call id, or its answer, as lost.
    Lost(u64),
}

/// Events for observers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// A slot ended. The server emits this event once for each request in the slot.
    Tried {
        /// The client that sent the request.
        from: NodeId,
        /// The id of the request at the client.
        call_id: CallId,
        /// The number of requests in the slot.
        together: u32,
        /// True if the request was executed.
        done: bool,
    },
    /// A client waits before it tries again.
    Waits {
        call_id: CallId,
        /// The number of doublings of the longest wait.
        doublings: u32,
    },
    /// The reply to a client request: it was executed.
    Returned { call_id: CallId },
    /// The reply to a client request that was not tried: this node is the server, or a client with
    /// another request in progress.
    Refused { call_id: CallId },
}

quorate_machine::state! {
    /// State that survives a crash. Only the server has any.
    #[derive(Default)]
    pub struct Durable {
        /// The executed requests, each identified by its client and its call id.
        pub done: Map<(NodeId, u64), ()>,
    }
}

/// State lost in a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// At the server: the requests in the present slot.
    pub slot: BTreeSet<(NodeId, u64)>,
    /// At a client: the request in progress, and its stage.
    pub call: Option<(u64, Stage)>,
}

/// The stage of a client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// The request has been sent. The field is the number of doublings so far.
    Tries(u32),
    /// The client waits before it tries again. The field is the number of doublings so far.
    Waits(u32),
}

impl Machine for Backoff {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, _: &mut Durable, _: &mut Outbox<Self>) -> Volatile {
        Volatile::default()
    }

    fn on_call(&self, state: &mut State<Self>, Call { call_id }: Call, out: &mut Outbox<Self>) {
        if self.me == self.server || state.volatile.call.is_some() {
            return out.emit(Event::Refused { call_id });
        }
        Self::attempt(self.server, &mut state.volatile, (call_id, 0), out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let is_server = self.me == self.server;
        match message {
            Message::Try { call_id } if is_server => Self::on_try(state, from, call_id, out),
            Message::Done { call_id } if !is_server && from == self.server => {
                Self::on_done(&mut state.volatile, call_id, out);
            }
            Message::Overlapped { call_id } if !is_server && from == self.server => {
                Self::back_off(&mut state.volatile, call_id, out);
            }
            // Addressed to the other kind of node, or not from the server.
            Message::Try { .. } | Message::Done { .. } | Message::Overlapped { .. } => {}
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Slot => Self::on_slot(state, out),
            Timer::Retry(call_id, doublings) => {
                if state.volatile.call == Some((call_id, Stage::Waits(doublings))) {
                    let doublings = self.doublings_max.min(doublings.saturating_add(1));
                    Self::attempt(self.server, &mut state.volatile, (call_id, doublings), out);
                }
            }
            Timer::Lost(call_id) => Self::back_off(&mut state.volatile, call_id, out),
        }
    }

    /// Full jitter: a wait has any length from zero up to its bound.
    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let slot = Duration::from_millis(self.slot_ms);
        match timer {
            Timer::Slot => slot..slot + Duration::from_nanos(1),
            Timer::Retry(_, doublings) => {
                let bound_ms = self.slot_ms.saturating_mul(2 << doublings.min(&32));
                Duration::ZERO..Duration::from_millis(bound_ms)
            }
            Timer::Lost(_) => slot * 8..slot * 16,
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        state.volatile.call.is_none_or(|(_, stage)| {
            let (Stage::Tries(doublings) | Stage::Waits(doublings)) = stage;
            doublings <= self.doublings_max
        })
    }

    fn call_id(call: &Call) -> Option<CallId> {
        Some(call.call_id)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Returned { call_id } => Some((*call_id, Answer::Reply(()))),
            Event::Refused { call_id } => Some((*call_id, Answer::Refused)),
            Event::Tried { .. } | Event::Waits { .. } => None,
        }
    }
}

impl Backoff {
    /// A node with the default settings: n0 is the server, and a slot lasts 10 ms.
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            server: NodeId(0),
            slot_ms: 10,
            doublings_max: 6,
        }
    }

    fn attempt(
        server: NodeId,
        volatile: &mut Volatile,
        (call_id, doublings): (u64, u32),
        out: &mut Outbox<Self>,
    ) {
        volatile.call = Some((call_id, Stage::Tries(doublings)));
        out.send(server, Message::Try { call_id });
        out.set_timer(Timer::Lost(call_id));
    }

    fn on_try(state: &mut State<Self>, from: NodeId, call_id: CallId, out: &mut Outbox<Self>) {
        // The request has already been executed, and the answer may have been lost.
        if state.durable.done.contains_key(&(from, call_id)) {
            return out.send(from, Message::Done { call_id });
        }
        if state.volatile.slot.is_empty() {
            out.set_timer(Timer::Slot);
        }
        state.volatile.slot.insert((from, call_id));
    }

    fn on_slot(state: &mut State<Self>, out: &mut Outbox<Self>) {
        let tried = core::mem::take(&mut state.volatile.slot);
        let together = u32::try_from(tried.len()).unwrap_or(u32::MAX);
        let done = together == 1;
        for (from, call_id) in tried {
            out.emit(Event::Tried {
                from,
                call_id,
                together,
                done,
            });
            if done {
                state.durable.done.insert((from, call_id), ());
                out.send(from, Message::Done { call_id });
            } else {
                out.send(from, Message::Overlapped { call_id });
            }
        }
    }

    fn on_done(volatile: &mut Volatile, call_id: CallId, out: &mut Outbox<Self>) {
        let Some((_, stage)) = volatile
            .call
            .take_if(|(under_way, _)| *under_way == call_id)
        else {
            return;
        };
        match stage {
            Stage::Tries(_) => out.cancel_timer(Timer::Lost(call_id)),
            Stage::Waits(doublings) => out.cancel_timer(Timer::Retry(call_id, doublings)),
        }
        out.emit(Event::Returned { call_id });
    }

    /// Starts waiting after the client request's current attempt has failed or was lost. Does
    /// nothing if the request is not the one in progress, or is already waiting.
    fn back_off(volatile: &mut Volatile, call_id: CallId, out: &mut Outbox<Self>) {
        let Some((under_way, Stage::Tries(doublings))) = volatile.call else {
            return;
        };
        if under_way != call_id {
            return;
        }
        volatile.call = Some((call_id, Stage::Waits(doublings)));
        out.cancel_timer(Timer::Lost(call_id));
        out.emit(Event::Waits { call_id, doublings });
        out.set_timer(Timer::Retry(call_id, doublings));
    }
}
