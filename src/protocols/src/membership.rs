//! # Membership
//!
//! A service that runs on one of several nodes at a time, and fails over when that node fails. This
//! module combines the other membership protocols into the machine that runs on real nodes. Each
//! *worker* runs [SWIM](swim) and, on top of it, the [singleton service](singleton). A
//! [resolver](split_brain) decides which side of a partition stays active, and the first worker on
//! that side acquires a [`lease`], whose fencing token each write carries. The workers' order of
//! succession is called the *line*. Two further nodes do not take part in SWIM: the *authority*,
//! which grants leases, and the *resource*, which the service writes to. A worker that cannot reach
//! both of them *gives way* to the next worker in line.
//!
//! SWIM supports up to 1,000 workers. Those with the ids 0 to 63 are *candidates*: only they may
//! run the service, and only they count when the resolver compares sides. The other workers only
//! take part in failure detection.
//!
//! - **Source.** Each part names its own sources. The composition is that of Akka's cluster
//!   singleton.
//! - **Guarantees.** Whatever SWIM believes, the resource accepts writes with a given token from
//!   only one worker, and never goes back to a smaller token. Once faults end, one worker runs the
//!   service. While one link or one worker is cut off, a worker of the majority runs the service
//!   and keeps it.
//! - **Assumes.** The assumptions of the parts. The guarantee about tokens assumes only that disks
//!   keep what they acknowledged.
//! - **Leaves out.** Workers that join later, and workers that leave permanently: a dead worker
//!   still counts towards the majority. Reachability between other workers: a node assumes that
//!   every worker it believes alive sees the same workers. Where this is wrong two sides may decide
//!   to run, and the lease then admits only one of them. Replicas of the authority and of the
//!   resource: the service runs nowhere while no worker of the majority reaches both.
//!
//! The book's page `src/book/protocols/membership.md` has the properties and the limits of the
//! check, and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! Of five nodes, [`Membership::new`] makes n0, n1 and n2 the workers, n3 the authority and n4 the
//! resource. The first two columns show the workers that SWIM believes alive, and `e1` is the
//! token 1.
//!
//! ```text
//! at n0     at n1     lease
//! n0 n1 n2  n0 n1 n2  n0, e1  n0 runs the service. It is then cut off from n1 and n2, but it
//!                             still reaches n3 and n4, and so it keeps renewing the lease.
//! n0 n1 n2  n0 n1 n2  n0, e1  Probes fail on both sides. A suspect still counts as alive.
//! n0        n1 n2     n0, e1  SWIM declares the suspects dead. The service gets `ViewChanged`.
//! n0        n1 n2     n0, e1  The views settle. n0 is one of three, and stops renewing.
//!                             n1 is first in line on the larger side. Its request is denied.
//! n0        n1 n2     -       The lease expires, which moves n0 to the back of the line.
//! n0        n1 n2     n1, e2  n1 asks again, gets the lease, and writes with e2.
//! n0 n1 n2  n0 n1 n2  n1, e2  The partition heals. Each refutes its death. n1 keeps the service.
//! ```
//!
//! Had SWIM or the resolver been wrong, the lease would still have kept n0 and n1 from running
//! together. Had a clock been wrong too, the resource would have refused e1 once it had accepted
//! e2.
//!
//! # The modules
//!
//! This file only connects the two machines. Each keeps its own messages, timers and durable state.
//! After each step of SWIM, [`Membership::update_service`] passes a changed view to the service.
//! Read the parts in this order:
//!
//! | module | question |
//! |---|---|
//! | [`swim`] | Which workers are alive? |
//! | [`split_brain`] | Which side stays active? Only its resolver is used here, not its machine. |
//! | [`lease`] | Which worker may write, and what stops a former holder? |
//! | [`singleton`] | Which worker asks for the lease, and when does it give way? |
//!
//! [`failure_detector`] is a simpler failure detector than SWIM, and is not part of this machine.

pub mod client;
pub mod failure_detector;
pub mod lease;
pub mod singleton;
pub mod split_brain;
pub mod swim;

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::values::group::Group;
use crate::values::timeouts::Timeout;
use lease::{Lease, Part};
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, Output, State};
use singleton::Singleton;
use split_brain::{Roster, Strategy};
use swim::Swim;

/// One node: a worker, the authority, or the resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Membership {
    /// Configuration of SWIM, whose members are the workers.
    pub swim: Swim,
    /// Configuration of the service.
    pub singleton: Singleton,
}

/// Requests from the local application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Reads this worker's view of the members.
    Members { call_id: CallId },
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
    /// A message of SWIM.
    Swim(swim::Message),
    /// A message of the service.
    Singleton(singleton::Message),
}

/// Timers of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// A timer of SWIM.
    Swim(swim::Timer),
    /// A timer of the service.
    Singleton(singleton::Timer),
}

/// Events for observers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Event {
    /// An event of SWIM: the view of the members.
    Swim(swim::Event),
    /// An event of the service: roles, leases and writes.
    Singleton(singleton::Event),
}

quorate_machine::state! {
    /// State that survives a crash.
    #[derive(Default)]
    pub struct Durable {
        /// The state of the SWIM failure detector.
        pub swim: swim::Durable,
        /// The durable state of the singleton service, which is that of its lease protocol.
        pub lease: lease::Durable,
    }
}

/// State lost in a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// The state of the SWIM failure detector.
    pub swim: swim::Volatile,
    /// The state of the singleton service.
    pub singleton: singleton::Volatile,
}

impl Machine for Membership {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        let mut inner_out = out.nested();
        let swim = if self.is_worker(self.swim.me) {
            self.swim.boot(&mut durable.swim, &mut inner_out)
        } else {
            swim::Volatile::default()
        };
        forward(&mut inner_out, out, Message::Swim, Timer::Swim, Event::Swim);
        let mut inner_out = out.nested();
        let singleton = self.singleton.boot(&mut durable.lease, &mut inner_out);
        forward_service(&mut inner_out, out);
        let mut state = State {
            durable: durable.clone(),
            volatile: Volatile { swim, singleton },
        };
        // Give the service its first view, in which every worker counts as alive.
        self.update_service(&mut state, out);
        *durable = state.durable;
        state.volatile
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        match call {
            Call::Members { call_id } => {
                let call = swim::Call::Members { call_id };
                self.step_swim(state, out, |swim, state, out| {
                    swim.on_call(state, call, out);
                });
            }
            Call::Write { call_id, value } => {
                let call = singleton::Call::Write { call_id, value };
                self.step_service(state, out, |service, state, out| {
                    service.on_call(state, call, out);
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
            Message::Swim(message) => {
                if self.is_worker(self.swim.me) && self.is_worker(from) {
                    self.step_swim(state, out, |swim, state, out| {
                        swim.on_message(state, from, message, out);
                    });
                }
            }
            Message::Singleton(message) => self.step_service(state, out, |service, state, out| {
                service.on_message(state, from, message, out);
            }),
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Swim(timer) => self.step_swim(state, out, |swim, state, out| {
                swim.on_timer(state, timer, out);
            }),
            Timer::Singleton(timer) => self.step_service(state, out, |service, state, out| {
                service.on_timer(state, timer, out);
            }),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        match timer {
            Timer::Swim(timer) => self.swim.delay(timer),
            Timer::Singleton(timer) => self.singleton.delay(timer),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let durable = state.durable.clone();
        let volatile = state.volatile.clone();
        let swim = State {
            durable: durable.swim,
            volatile: volatile.swim,
        };
        let service = State {
            durable: durable.lease,
            volatile: volatile.singleton,
        };
        (!self.is_worker(self.swim.me) || self.swim.holds(&swim)) && self.singleton.holds(&service)
    }

    fn call_id(call: &Call) -> Option<CallId> {
        let (Call::Members { call_id } | Call::Write { call_id, .. }) = call;
        Some(*call_id)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Swim(event) => Swim::answered(event),
            Event::Singleton(event) => Singleton::answered(event),
        }
    }
}

impl Membership {
    /// Creates a node with the default settings. Of the `members`, the one with the highest
    /// id is the resource, the one with the next highest id is the authority, and the others are
    /// workers. A cluster needs at least three members.
    ///
    /// The side with the majority of the candidates runs the service. A lease lasts a second, and a
    /// holder's clock may run slow by up to 100 ms in that time. SWIM has the settings of
    /// [`Swim::new`].
    ///
    /// If the running worker loses its link to the authority or to the resource, the next worker
    /// takes over within 3.1 s plus a few round trips. That time consists of 1.1 s for five
    /// unanswered pings, 0.4 s for the view to become stable, at most 1.1 s for the last lease to
    /// expire, and at most 0.5 s until the next worker asks for the lease again.
    pub fn new(me: NodeId, members: &Group) -> Self {
        let mut workers = members.ids().to_vec();
        let resource = workers.pop().unwrap_or(me);
        let authority = workers.pop().unwrap_or(me);
        Self {
            swim: Swim::new(me, workers.iter().copied().collect()),
            singleton: Singleton {
                lease: Lease {
                    me,
                    authority,
                    resource,
                    holders: workers.into_iter().collect(),
                    term_ms: 1_000,
                    drift_ms: 100,
                    // One attempt per client request suffices, because the service retries on its
                    // own timer.
                    attempts: 1,
                },
                strategy: Strategy::KeepMajority,
                settle_ms: 400,
                turn_ms: 1_000,
                requests_max: singleton::REQUESTS_UNBOUNDED,
                ping_ms: Some(200),
            },
        }
    }

    /// Returns every timeout with its name, so that a caller can list or change the timeouts.
    ///
    /// [`Singleton::turn_ms`] is omitted, because the strategy that `new` chooses never lets two
    /// sides compete for the lease.
    pub fn timeouts_by_name(&mut self) -> Vec<Timeout<'_>> {
        let lease = &mut self.singleton.lease;
        let mut all = alloc::vec![
            Timeout {
                name: "period_ms",
                about: "The interval between two probes of SWIM, of which its other timeouts \
                        are multiples. If a round trip takes more than three fifths of it, live \
                        workers are suspected. More detects a crash later.",
                ms: &mut self.swim.period_ms,
            },
            Timeout {
                name: "term_ms",
                about: "The term of a lease. If a round trip and a flush take more than a \
                        quarter of it, the lease may lapse between renewals. More delays a \
                        takeover. Give all members the same term: a worker with a longer one \
                        than the authority may still run beside its successor, and only the \
                        fencing token then protects the resource.",
                ms: &mut lease.term_ms,
            },
            Timeout {
                name: "drift_ms",
                about: "The time by which a worker ends its lease early, to allow for a slow \
                        clock or a pause. Too little lets two workers run at once, and only the \
                        fencing token then protects the resource. More leaves less time to \
                        renew the lease.",
                ms: &mut lease.drift_ms,
            },
            Timeout {
                name: "settle_ms",
                about: "The time for which the view of the workers must stay the same before a \
                        worker decides whether it runs the service. Too little moves the \
                        service on views that are about to change. More delays a takeover.",
                ms: &mut self.singleton.settle_ms,
            },
        ];
        all.extend(self.singleton.ping_ms.as_mut().map(|ms| Timeout {
            name: "ping_ms",
            about: "The interval at which a worker pings the authority and the resource. If a \
                    round trip takes more than four intervals, all workers give way and the \
                    service runs nowhere. More delays the takeover from a worker that has lost \
                    one of these links.",
            ms,
        }));
        all
    }

    /// Returns an explanation if the timeouts are inconsistent with each other, and otherwise
    /// `None`.
    pub fn conflict(&self) -> Option<&'static str> {
        let term_ms = self.singleton.lease.term_ms;
        let drift_ms = self.singleton.lease.drift_ms;
        // A holder's timer may end the lease up to a tenth of the term earlier than the drift
        // requires. The holder asks for a renewal after half of the term at the latest, and must
        // still hold the lease then.
        let early_ms = drift_ms.saturating_add((term_ms / 10).max(1));
        let held_ms = term_ms.saturating_sub(early_ms);
        if self.swim.period_ms < 5 {
            return Some("period_ms must be at least 5, because a probe waits for a fifth of it");
        }
        if held_ms <= term_ms / 2 {
            return Some(
                "drift_ms must be less than two fifths of term_ms, or a lease may end before \
                 its holder asks to renew it",
            );
        }
        None
    }

    /// The nodes that may run the service.
    pub fn candidates(&self) -> NodeSet {
        self.singleton.lease.holders
    }

    /// The candidates that SWIM believes alive, this node included.
    pub fn seen(&self, volatile: &swim::Volatile) -> NodeSet {
        let live = self
            .swim
            .live(volatile)
            .take_while(|node| !NodeSet::from(*node).is_empty());
        let mut seen = self.candidates().intersection(live.collect());
        seen.insert(self.swim.me);
        seen
    }

    /// True if the node runs SWIM.
    pub fn is_worker(&self, node: NodeId) -> bool {
        self.candidates().contains(node) || self.swim.members.contains(node)
    }

    /// Passes SWIM's view to the service, if it has changed.
    fn update_service(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if self.singleton.lease.part() != Part::Holder {
            return; // Not a candidate.
        }
        let seen = self.seen(&state.volatile.swim);
        // SWIM does not say whom the other workers can reach, so assume that each live worker sees
        // the same workers as this one.
        let reports: Map<NodeId, NodeSet> = seen.iter().map(|node| (node, seen)).collect();
        let last = state.volatile.singleton.view.as_ref();
        if last.is_some_and(|(_, last)| *last == reports) {
            return; // Unchanged.
        }
        let roster = Roster {
            up: self.candidates(),
            ..Roster::default()
        };
        let call = singleton::Call::ViewChanged { roster, reports };
        self.step_service(state, out, |service, state, out| {
            service.on_call(state, call, out);
        });
    }

    /// Runs a step of SWIM, and passes a changed view to the service.
    fn step_swim(
        &self,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
        step: impl FnOnce(&Swim, &mut State<Swim>, &mut Outbox<Swim>),
    ) {
        let mut inner = State {
            durable: core::mem::take(&mut state.durable.swim),
            volatile: core::mem::take(&mut state.volatile.swim),
        };
        let mut inner_out = out.nested();
        step(&self.swim, &mut inner, &mut inner_out);
        state.durable.swim = inner.durable;
        state.volatile.swim = inner.volatile;
        forward(&mut inner_out, out, Message::Swim, Timer::Swim, Event::Swim);
        self.update_service(state, out);
    }

    /// Runs a step of the service.
    fn step_service(
        &self,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
        step: impl FnOnce(&Singleton, &mut State<Singleton>, &mut Outbox<Singleton>),
    ) {
        let mut inner = State {
            durable: core::mem::take(&mut state.durable.lease),
            volatile: core::mem::take(&mut state.volatile.singleton),
        };
        let mut inner_out = out.nested();
        step(&self.singleton, &mut inner, &mut inner_out);
        state.durable.lease = inner.durable;
        state.volatile.singleton = inner.volatile;
        forward_service(&mut inner_out, out);
    }
}

fn forward_service(inner_out: &mut Outbox<Singleton>, out: &mut Outbox<Membership>) {
    forward(
        inner_out,
        out,
        Message::Singleton,
        Timer::Singleton,
        Event::Singleton,
    );
}

/// Forwards the outputs of an inner machine, wrapped.
fn forward<M: Machine>(
    inner_out: &mut Outbox<M>,
    out: &mut Outbox<Membership>,
    message_of: fn(M::Message) -> Message,
    timer_of: fn(M::Timer) -> Timer,
    event_of: fn(M::Event) -> Event,
) {
    for output in inner_out.drain() {
        out.push(match output {
            Output::Send { to, message } => Output::Send {
                to,
                message: message_of(message),
            },
            Output::SetTimer(timer) => Output::SetTimer(timer_of(timer)),
            Output::CancelTimer(timer) => Output::CancelTimer(timer_of(timer)),
            Output::Event(event) => Output::Event(event_of(event)),
        });
    }
}
