//! # A singleton service
//!
//! A service that runs on one of several *workers* at a time and writes to one resource. A failure
//! detector gives each worker a view of the others. Once that view is stable, a resolver decides
//! whether the worker's side of a partition stays active
//! ([`split_brain`](crate::membership::split_brain)). One worker of that side acquires a [`lease`]
//! from an *authority*, and keeps renewing it. Its writes carry the lease's fencing token, so that
//! the resource refuses writes of earlier holders.
//!
//! There are thus three defences: the resolver, the lease and the fencing token. Each makes it
//! rarer that the next one is needed. Safety at the resource depends only on the token, so the
//! detectors may be wrong in any way.
//!
//! - **Source.** Akka's cluster singleton with its lease (*Cluster Singleton*, *Split Brain
//!   Resolver*, Akka documentation), whose composition this module follows. Each part names its own
//!   sources.
//! - **Guarantees.** The resource accepts writes with a given token from only one node, and never
//!   goes back to a smaller token. A node that has decided not to run accepts no more writes. Once
//!   faults end the service runs again. With pings, it also moves away from a worker that is cut
//!   off from the authority or the resource.
//! - **Assumes.** Disks keep what they acknowledged. Nodes crash and restart, and are not
//!   Byzantine. Safety assumes nothing of time or of the detectors. Liveness needs detectors that
//!   are right eventually.
//! - **Leaves out.** The detector. Any detector will do if it calls [`Call::ViewChanged`] whenever
//!   its view changes: that of [`split_brain`](crate::membership::split_brain), or SWIM, as
//!   composed in [`membership`](super). Releasing the lease: a node that stops running the service
//!   lets the lease expire. Links that work only now and then: the service may move each time that
//!   one fails or returns.
//!
//! The book's page `src/book/protocols/singleton.md` has the properties and the limits of the
//! check, and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! The workers have an order of succession, the *line*: the cyclic order of their ids, at first
//! from the lowest. The one that should run is the first in line on its side that is not *passed
//! over*. Workers ping the authority and the resource ([`Singleton::ping_ms`]), and one that does
//! not reach both is passed over.
//!
//! Here three workers see each other throughout, so the detector reports nothing. The columns show
//! the authority's state, and `e1` is the token 1.
//!
//! ```text
//! line      passed over  lease
//! n0 n1 n2  -            n0, e1  n0 runs the service. Then its link to the resource breaks.
//! n0 n1 n2  -            n0, e1  Five pings go unanswered, so n0 no longer reports `is_able`.
//!                                After `Settle`, its role is `Aside`, and it stops renewing.
//! n0 n1 n2  n0           n0, e1  `Silence(n0)` fires at the authority, whose `Pong` tells n1.
//! n0 n1 n2  n0           n0, e1  After `Settle`, n1's role is `Runs`. Its request is denied.
//! n1 n2 n0  n0           -       The lease expires, which moves n0 to the back.
//! n1 n2 n0  n0           n1, e2  `KeepLease` fires at n1, which asks again and gets the lease.
//! n1 n2 n0  -            n1, e2  The link heals. n0 is able again, but n1 keeps the service.
//! ```
//!
//! A worker that is too slow to renew, or that keeps restarting, also loses its lease and moves to
//! the back. So does the first worker if it leaves the lease vacant for long. Without pings, nobody
//! is passed over and the line never moves.
//!
//! # The files
//!
//! In this file, [`Singleton::on_settle`] decides a worker's [`Role`], and
//! [`Singleton::keep_lease`] acquires and renews the lease by calls to an inner [`Lease`] machine.
//! `links.rs` has the pings and the line, whose state is [`Links`].

mod links;

use alloc::string::String;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::membership::lease::{self, Durable, Holder, Lease, Outcome, Part, RequestId};
use crate::membership::split_brain::{Roster, Strategy, Turn, Verdict, View, resolve};
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, Output, State};

pub use links::{Links, UNANSWERED_MAX};

/// One node: a worker, which may run the service, the authority, or the resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Singleton {
    /// The configuration of leases. Their holders are the workers.
    pub lease: Lease,
    /// The rule that decides which side of a partition stays active.
    pub strategy: Strategy,
    /// The time for which the detector's view must stay unchanged before the node acts on it, in
    /// milliseconds. Too short a time moves the service because of views that are about to change.
    /// A longer time delays each takeover.
    pub settle_ms: u32,
    /// The time that a side without a majority ([`Turn::Second`]) waits before it asks for the
    /// lease, in milliseconds. Too short a time lets that side overtake the preferred one. A longer
    /// time delays the takeover when the preferred side is down.
    pub turn_ms: u32,
    /// The maximum number of requests to acquire or renew the lease after each decision, or
    /// [`REQUESTS_UNBOUNDED`]. A bound keeps models finite; once it is reached, the lease expires.
    pub requests_max: u32,
    /// The interval at which a worker pings the authority and the resource, in milliseconds. A
    /// worker leaves the service to the next one (*gives way*) if more than [`UNANSWERED_MAX`]
    /// pings in a row are not answered, so a round trip must take fewer intervals than that.
    ///
    /// With `None` no worker gives way and the line never moves. The service then runs nowhere
    /// while the lowest worker is too slow, or is cut off from the authority or from the resource.
    pub ping_ms: Option<u32>,
}

/// Inputs of the local detector, and requests of the local application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// From the detector: a changed view.
    ViewChanged {
        /// The members of the cluster, as the detector knows them.
        roster: Roster,
        /// The reachable nodes, this one included, each with the nodes that it reaches.
        reports: Map<NodeId, NodeSet>,
    },
    /// Writes to the resource, as the service.
    Write {
        call_id: CallId,
        /// The value, at most [`lease::VALUE_BYTES_MAX`] bytes long.
        value: String,
    },
}

/// Messages between nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// A message of the lease protocol.
    Lease(lease::Message),
    /// From a worker to the authority and to the resource: a test of the link.
    Ping {
        /// Counts the sender's pings since its last boot. The answer carries the same number.
        number: u64,
        /// True if the authority and the resource have both answered a recent ping.
        is_able: bool,
    },
    /// The answer to a ping.
    Pong {
        /// The number of the ping.
        number: u64,
        /// From the authority: the workers that are unable to run the service.
        unable: NodeSet,
        /// From the authority: the id at which the line of workers begins.
        front: NodeId,
        /// From the authority: true if the lease is granted to the receiver.
        is_holder: bool,
    },
}

/// Timers of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Decides the node's role, because the detector's view has been stable for long enough.
    Settle,
    /// Changes the role from [`Role::Second`] to [`Role::Runs`], because the node's delay is over.
    Turn,
    /// Acquires or renews the lease.
    KeepLease,
    /// A timer of the lease protocol.
    Lease(lease::Timer),
    /// At a worker: pings the authority and the resource.
    Ping,
    /// At the authority: marks this worker as unable to run the service, because the worker has not
    /// recently reported working links.
    Silence(NodeId),
    /// At the authority: moves the line on, because nobody has had the lease for twice as long as
    /// the first worker should need to ask for it.
    Vacancy,
}

/// Events for observers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Event {
    /// The role of the node changed.
    Decided(Role),
    /// An event of the lease protocol, replies to writes included.
    Lease(lease::Event),
}

/// The role of a node.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Role {
    /// The node does not run the service. Every node boots in this role.
    #[default]
    Aside,
    /// The node will run the service after a delay, during which the preferred side can acquire the
    /// lease first.
    Second,
    /// The node runs the service while it holds the lease.
    Runs,
}

/// State lost in a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// The detector's last view: the `roster` and `reports` of [`Call::ViewChanged`].
    pub view: Option<(Roster, Map<NodeId, NodeSet>)>,
    /// The node's role.
    pub role: Role,
    /// The number of requests for the lease that the node may still make: see
    /// [`Singleton::requests_max`].
    pub requests_left: u32,
    /// The state of the lease protocol.
    pub lease: Holder,
    /// The state of the links to the authority and to the resource.
    pub links: Links,
}

/// The value of [`Singleton::requests_max`] that means no limit.
pub const REQUESTS_UNBOUNDED: u32 = u32::MAX;

/// Identifies the calls that a node makes to its own lease machine.
pub const OWN_CALL_ID: u64 = u64::MAX;

impl Machine for Singleton {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        let mut inner_out = out.nested();
        let lease = self.lease.boot(durable, &mut inner_out);
        forward(&mut inner_out, out);
        let links = self.watch_links(&durable.authority, out);
        Volatile {
            lease,
            links,
            ..Volatile::default()
        }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        match call {
            Call::ViewChanged { roster, reports } => {
                if self.lease.part() == Part::Holder {
                    state.volatile.view = Some((roster, reports));
                    Self::begin_settling(out);
                }
            }
            Call::Write { call_id, .. } if state.volatile.role != Role::Runs => {
                let outcome = Outcome::NotHolding;
                out.emit(Event::Lease(lease::Event::Done { call_id, outcome }));
            }
            Call::Write { call_id, value } => {
                let write = lease::Call::Write { call_id, value };
                self.step(state, out, |lease, state, out| {
                    lease.on_call(state, write, out);
                });
            }
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        match message {
            Message::Lease(message) => self.step(state, out, |lease, state, out| {
                lease.on_message(state, from, message, out);
            }),
            Message::Ping { number, is_able } => self.on_ping(state, from, number, is_able, out),
            Message::Pong {
                number,
                unable,
                front,
                is_holder,
            } => self.on_pong(state, from, number, (unable, front, is_holder), out),
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Settle => self.on_settle(state, out),
            Timer::Turn => {
                if state.volatile.role == Role::Second {
                    self.become_role(state, Role::Runs, out);
                }
            }
            Timer::KeepLease => self.keep_lease(state, out),
            Timer::Lease(timer) => self.step(state, out, |lease, state, out| {
                lease.on_timer(state, timer, out);
            }),
            Timer::Ping => self.ping(state, out),
            Timer::Silence(worker) => {
                state.volatile.links.passed_over.insert(worker);
            }
            Timer::Vacancy => self.on_vacancy(state, out),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let term_ms = u64::from(self.lease.term_ms.max(4));
        let ping_ms = u64::from(self.ping_ms.unwrap_or(0).max(1));
        let exactly = |ms: u32| (u64::from(ms), u64::from(ms) + 1);
        let with_slack = |from: u64| (from, from.saturating_add(ping_ms.div_ceil(10)));
        let silence_ms = ping_ms.saturating_mul(UNANSWERED_MAX + 1);
        let takeover_ms = silence_ms + u64::from(self.settle_ms) + u64::from(self.turn_ms);
        let (from, to) = match timer {
            Timer::Settle => exactly(self.settle_ms),
            Timer::Turn => exactly(self.turn_ms),
            // Renew well before the term is over, to leave time for retransmissions.
            Timer::KeepLease => (term_ms / 4, term_ms / 2),
            Timer::Lease(timer) => return self.lease.delay(timer),
            Timer::Ping => with_slack(ping_ms),
            Timer::Silence(_) => with_slack(silence_ms),
            Timer::Vacancy => with_slack(2 * takeover_ms),
        };
        Duration::from_millis(from)..Duration::from_millis(to)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let Volatile {
            view, role, lease, ..
        } = &state.volatile;
        let inner = State {
            durable: state.durable.clone(),
            volatile: lease.clone(),
        };
        self.lease.holds(&inner) && (*role == Role::Aside || view.is_some())
    }

    fn call_id(call: &Call) -> Option<CallId> {
        match call {
            Call::ViewChanged { .. } => None,
            Call::Write { call_id, .. } => Some(*call_id),
        }
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Lease(event) => Lease::answered(event),
            Event::Decided(_) => None,
        }
    }
}

impl Singleton {
    /// Cancels a delayed request for the lease (`Role::Second`), and waits for the new view to
    /// become stable.
    fn begin_settling(out: &mut Outbox<Self>) {
        out.cancel_timer(Timer::Turn);
        out.set_timer(Timer::Settle);
    }

    /// The detector's last view, as the resolver takes it.
    fn view(&self, volatile: &Volatile) -> Option<View> {
        let (roster, reports) = volatile.view.clone()?;
        Some(View {
            me: self.lease.me,
            roster,
            reports,
        })
    }

    /// True if this node is the first in line on its side, ignoring the nodes that are passed over.
    /// Those nodes still count towards the size of the side.
    fn is_chosen(view: &View, links: &Links) -> bool {
        links.chosen(view.side().unwrap_or_default()) == Some(view.me)
    }

    /// Decides this node's role from the detector's view, which has become stable.
    fn on_settle(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Some(view) = self.view(&state.volatile) else {
            return;
        };
        let is_chosen = Self::is_chosen(&view, &state.volatile.links);
        let role = match resolve(&self.strategy, &view) {
            Verdict::Stay | Verdict::Contend(Turn::First) if is_chosen => Role::Runs,
            Verdict::Contend(Turn::Second) if is_chosen => Role::Second,
            Verdict::Stay | Verdict::Leave | Verdict::Contend(_) => Role::Aside,
        };
        state.volatile.requests_left = self.requests_max;
        self.become_role(state, role, out);
    }

    fn become_role(&self, state: &mut State<Self>, role: Role, out: &mut Outbox<Self>) {
        if state.volatile.role != role {
            state.volatile.role = role;
            out.emit(Event::Decided(role));
        }
        match role {
            Role::Aside => stop_acquiring(state, out),
            Role::Second => {
                stop_acquiring(state, out);
                out.set_timer(Timer::Turn);
            }
            Role::Runs => self.keep_lease(state, out),
        }
    }

    /// Acquires or renews the lease, if this node runs the service and may make another request.
    fn keep_lease(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if state.volatile.role != Role::Runs {
            return;
        }
        let requests_left = match state.volatile.requests_left {
            0 => return,
            REQUESTS_UNBOUNDED => REQUESTS_UNBOUNDED,
            left => left - 1,
        };
        out.set_timer(Timer::KeepLease);
        let call_id = OWN_CALL_ID;
        let call = match (
            &state.volatile.lease.holding,
            &state.volatile.lease.acquiring,
        ) {
            (Some(holding), _) if holding.renewing.is_none() => lease::Call::Renew { call_id },
            (None, None) if self.awaits_turn(&state.volatile) => return,
            (None, None) => lease::Call::Acquire { call_id },
            (Some(_), _) | (None, Some(_)) => return, // A request is in progress.
        };
        state.volatile.requests_left = requests_left;
        self.step(state, out, |lease, state, out| {
            lease.on_call(state, call, out);
        });
    }

    /// Runs a step of the lease machine.
    fn step(
        &self,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
        step: impl FnOnce(&Lease, &mut State<Lease>, &mut Outbox<Lease>),
    ) {
        let before = links::current_lease(&state.durable.authority);
        let mut inner = State {
            durable: core::mem::take(&mut state.durable),
            volatile: core::mem::take(&mut state.volatile.lease),
        };
        let mut inner_out = out.nested();
        step(&self.lease, &mut inner, &mut inner_out);
        state.durable = inner.durable;
        state.volatile.lease = inner.volatile;
        self.move_line(state, before, out);
        forward(&mut inner_out, out);
    }
}

/// Abandons an attempt to acquire the lease. If the attempt went on, it could take the lease away
/// from the node that should run.
fn stop_acquiring(state: &mut State<Singleton>, out: &mut Outbox<Singleton>) {
    out.cancel_timer(Timer::KeepLease);
    if let Some(acquiring) = state.volatile.lease.acquiring.take() {
        out.cancel_timer(Timer::Lease(lease::Timer::Reacquire));
        out.cancel_timer(Timer::Lease(lease::Timer::Retry));
        if let Some(number) = acquiring.number {
            out.cancel_timer(Timer::Lease(lease::Timer::Stop(number)));
            let incarnation = state.durable.incarnation;
            let request = RequestId {
                incarnation,
                number,
            };
            out.emit(Event::Lease(lease::Event::Stopped { request }));
        }
    }
}

/// Forwards the outputs of the lease machine, except for replies to this node's own calls.
fn forward(inner_out: &mut Outbox<Lease>, out: &mut Outbox<Singleton>) {
    for output in inner_out.drain() {
        match output {
            Output::Send { to, message } => out.send(to, Message::Lease(message)),
            Output::SetTimer(timer) => out.set_timer(Timer::Lease(timer)),
            Output::CancelTimer(timer) => out.cancel_timer(Timer::Lease(timer)),
            Output::Event(lease::Event::Done {
                call_id: OWN_CALL_ID,
                ..
            }) => {}
            Output::Event(event) => out.emit(Event::Lease(event)),
        }
    }
}
