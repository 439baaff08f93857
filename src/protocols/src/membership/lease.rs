//! # Leases and fencing
//!
//! An *authority* grants a lease for a fixed duration, its *term*, and grants no lease to another
//! node until the term is over. A *holder* measures the term on its own clock, starting before it
//! sent the request. The holder also stops early by the maximum amount by which the two clocks may
//! drift apart. So no two nodes hold the lease at once, as long as the drift stays within that
//! bound.
//!
//! A lease alone does not protect the data: a write may still be in flight when its sender stops,
//! and a clock may be worse than assumed. So each lease has a *fencing token*, an epoch that rises
//! with every lease. Each write carries the token, and the *resource* refuses a write with a
//! smaller token than one it has accepted. Fencing depends on no clock.
//!
//! - **Source.** Gray and Cheriton, *Leases: An Efficient Fault-Tolerant Mechanism for Distributed
//!   File Cache Consistency*, SOSP 1989, §2 and §5; Lampson, *How to Build a Highly Available
//!   System Using Consensus*, WDAG 1996, §8; Burrows, *The Chubby Lock Service for Loosely-Coupled
//!   Distributed Systems*, OSDI 2006, §2.4 (sequencers); Kleppmann, *How to do distributed
//!   locking*, 2016 (fencing).
//! - **Guarantees.** No two nodes hold the lease at once, while clocks stay within the allowed
//!   drift. Whatever the clocks do, once a later holder has written, no write of an earlier one is
//!   accepted. Once faults end, every client request returns, and a node that alone asks for the
//!   lease gets it.
//! - **Assumes.** Disks keep what they acknowledged. Nodes crash and restart, and are not
//!   Byzantine. Only the first guarantee depends on clocks: while the authority's clock counts a
//!   term `T`, a holder's counts at least `T` less the allowed drift, and a timer that is due
//!   fires before the next request. The adapter ensures that, also after a pause or a suspend.
//! - **Leaves out.** Releasing a lease before its term is over; reads of the resource; a replicated
//!   authority, which would be a replicated log with the messages of this machine as its commands.
//!
//! The book's page `src/book/protocols/lease.md` has the properties and the limits of the check,
//! and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! The term is 1,000 ms and the allowed drift 100 ms. n0 and n1 both want the lease. The columns
//! show the node that believes that it holds the lease, the authority's grant, and the resource's
//! last write. `e1` is the token 1.
//!
//! ```text
//! holder  grant   resource
//! -       -       -         n0 sets its timer `Stop`, and then sends `Request`.
//! -       n0, e1  -         The authority sets its timer `Expire`, and answers `Granted`.
//! n0      n0, e1  -         n0 sends a `Write` of A with e1. All its copies are delayed.
//! n0      n0, e1  -         n1 sends `Request`, and is `Denied`.
//! -       n0, e1  -         `Stop` fires after at most 900 ms. The write's outcome is `Unknown`.
//! -       -       -         `Expire` fires after at least 1,000 ms.
//! n1      n1, e2  -         n1 asks again, and is granted the next token.
//! n1      n1, e2  B, e2     n1 writes B.
//! n1      n1, e2  B, e2     n0's write arrives. Its token is below e2, so it is `Fenced`.
//! ```
//!
//! The two timers kept n0 and n1 from holding the lease together, but only the token kept A from
//! overwriting B. To keep the lease, n0 would have called [`Call::Renew`] before its timer fired. A
//! renewal begins a new term with the same token.
//!
//! # The files
//!
//! This file has the types, and passes each input to the [`Part`] that the node plays. A token is
//! an [`Epoch`], which Chubby calls a sequencer.
//!
//! | file | state | subject |
//! |---|---|---|
//! | `authority.rs` | [`Authority`], on disk | granting, renewing and ending a lease |
//! | `resource.rs` | [`Resource`], on disk | fencing |
//! | `holder.rs` | [`Holder`], lost in a crash | timing a term, the three client requests, and their retries |

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, State};

pub use crate::values::operation_id::OperationId as RequestId;

mod authority;
pub mod client;
mod holder;
mod resource;

pub use authority::{Authority, Grant};
pub use holder::{Acquiring, Holder, Holding, Renewing, Writing};
pub use resource::Resource;

/// The maximum length of a value, in bytes, which lets a write fit in one datagram.
pub const VALUE_BYTES_MAX: usize = 768;

/// A fencing token: the number of a lease. Each lease has a larger one than all before it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Epoch(pub u64);

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}", self.0)
    }
}

/// One node: the authority, the resource, or a holder.
///
/// ```
/// use quorate::protocols::membership::lease::{Call, Event, Lease, Outcome};
/// use quorate::simulation::{NodeId, Simulation, ms};
///
/// // n0 and n1 compete for the lease. n2 grants it, and n3 is the resource that it guards.
/// let mut cluster = Simulation::of(4, Lease::new);
/// let acquire = |call_id| Call::Acquire { call_id };
/// let first = cluster.call_with(NodeId(0), acquire);
/// assert!(matches!(first, Some(Event::Done { outcome: Outcome::Acquired(_), .. })));
///
/// cluster.isolate(NodeId(0));
/// cluster.run_for(ms(15_000)); // The lease expires.
/// let second = cluster.call_with(NodeId(1), acquire);
/// assert!(matches!(second, Some(Event::Done { outcome: Outcome::Acquired(_), .. })));
/// let late = cluster.call_with(NodeId(0), |call_id| Call::Write { call_id, value: "x".into() });
/// assert!(matches!(late, Some(Event::Done { outcome: Outcome::NotHolding, .. })));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    /// This node.
    pub me: NodeId,
    /// The node that grants leases.
    pub authority: NodeId,
    /// The node that is written to.
    pub resource: NodeId,
    /// The nodes that may hold the lease. Neither the authority nor the resource is one of them.
    pub holders: NodeSet,
    /// The duration `T` of a lease on the authority's clock, in milliseconds. With too short a
    /// term, a lease ends before it can be renewed. A long term delays the successor of a crashed
    /// holder. All nodes must use the same term, or two of them may hold the lease at once.
    pub term_ms: u32,
    /// The allowed drift `ρT`, in milliseconds: how far a holder's clock may fall behind the
    /// authority's during one term. It must be less than the term. Too small a value lets two nodes
    /// hold the lease at once, and a larger one shortens each lease for its holder.
    pub drift_ms: u32,
    /// The maximum number of requests that one [`Call::Acquire`] makes before it gives up. It
    /// always makes at least one.
    pub attempts: u32,
}

/// The role that a node plays in the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Grants leases.
    Authority,
    /// Accepts writes.
    Resource,
    /// May hold the lease.
    Holder,
    /// Plays no role. The node ignores messages and refuses client requests.
    Other,
}

/// Requests from the local application at a holder.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Acquires the lease.
    Acquire { call_id: CallId },
    /// Renews the lease for another term.
    Renew { call_id: CallId },
    /// Writes to the resource, under the lease.
    Write {
        call_id: CallId,
        /// The value, at most [`VALUE_BYTES_MAX`] bytes long.
        value: String,
    },
}

/// Messages between nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Message {
    /// To the authority: a request for a lease.
    Request {
        request: RequestId,
        /// The token of the lease to renew; `None` for a new lease.
        renews: Option<Epoch>,
    },
    /// From the authority: a lease. Its term began when the authority first handled the request.
    Granted {
        request: RequestId,
        /// The fencing token of the lease.
        epoch: Epoch,
    },
    /// From the authority: a refusal, because another node holds the lease, or because the lease to
    /// renew has ended.
    Denied { request: RequestId },
    /// To the resource: a write.
    Write {
        /// The token of the writer's lease.
        epoch: Epoch,
        /// The number of the write under that lease, from 1.
        number: u64,
        value: String,
    },
    /// From the resource: the write is accepted.
    Written {
        /// The fencing token of the lease.
        epoch: Epoch,
        /// The number of the write.
        number: u64,
    },
    /// From the resource: a refusal, because the resource has already accepted a larger token.
    Fenced {
        /// The token of the refused write.
        epoch: Epoch,
    },
}

/// Timers of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// At the authority: ends the term.
    Expire,
    /// At a holder: ends the term of the request with this number. Set when the request is first
    /// sent.
    Stop(u64),
    /// At a holder: sends unanswered messages again.
    Retry,
    /// At a holder: asks for the lease again after a refusal.
    Reacquire,
}

/// Events for observers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// A holder started the timer for a term, and asked the authority for that term.
    Requested { request: RequestId },
    /// A holder got the lease, or a new term of it.
    Held {
        request: RequestId,
        /// The fencing token of the lease.
        epoch: Epoch,
    },
    /// A holder stopped relying on the term of this request, because the term expired or was
    /// refused, abandoned or replaced by a renewal.
    Stopped { request: RequestId },
    /// The authority granted a lease.
    Leased {
        /// The node that holds the lease.
        to: NodeId,
        request: RequestId,
        /// The fencing token of the lease.
        epoch: Epoch,
    },
    /// The authority renewed a lease.
    Extended {
        /// The node that holds the lease.
        to: NodeId,
        request: RequestId,
    },
    /// The term ended at the authority.
    Expired {
        /// The fencing token of the lease.
        epoch: Epoch,
    },
    /// The resource accepted a write.
    Accepted {
        /// The writer.
        from: NodeId,
        /// The token of its lease.
        epoch: Epoch,
    },
    /// The resource refused a write.
    Refused {
        /// The token of the writer's lease.
        epoch: Epoch,
    },
    /// The reply to a client request.
    Done { call_id: CallId, outcome: Outcome },
}

/// The outcome of a client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// The node holds the lease with this token.
    Acquired(Epoch),
    /// The lease is renewed.
    Renewed,
    /// The node did not get the lease or the renewal, and no longer asks for it.
    GaveUp,
    /// The resource accepted the write.
    Written,
    /// The resource refused the write, because a later holder has written. An earlier copy of the
    /// same write may have been accepted.
    Fenced,
    /// The lease ended before the resource answered. The write may have been accepted.
    Unknown,
    /// Nothing was done: the node does not hold the lease.
    NotHolding,
    /// Nothing was done: a client request of this kind is in progress, or the node holds the lease
    /// already.
    Busy,
    /// Nothing was done: the value is longer than [`VALUE_BYTES_MAX`].
    TooLong,
    /// Nothing was done: this node is not one of the configured [`Lease::holders`].
    NoHolder,
}

quorate_machine::state! {
    /// State that survives a crash. Each role uses only its own field.
    #[derive(Default)]
    pub struct Durable {
        /// The number of times a holder has booted. It keeps request ids unique across restarts.
        pub incarnation: u64,
        /// The authority's state.
        pub authority: Authority,
        /// The resource's state.
        pub resource: Resource,
    }
}

/// State lost in a crash. Only holders have such state; the authority and the resource keep
/// everything on disk.
pub type Volatile = Holder;

impl Machine for Lease {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        match self.part() {
            // The authority does not know how much of the term had passed before the crash, so it
            // waits for a whole term.
            Part::Authority if durable.authority.grant.is_some() => out.set_timer(Timer::Expire),
            Part::Holder => durable.incarnation = durable.incarnation.saturating_add(1),
            Part::Authority | Part::Resource | Part::Other => {}
        }
        Holder::default()
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let (Call::Acquire { call_id } | Call::Renew { call_id } | Call::Write { call_id, .. }) =
            call;
        if self.part() != Part::Holder {
            out.emit(done(call_id, Outcome::NoHolder));
            return;
        }
        let refusal = match call {
            Call::Acquire { .. } => self.acquire(state, call_id, out),
            Call::Renew { .. } => self.renew(state, call_id, out),
            Call::Write { value, .. } => self.write(state, call_id, value, out),
        };
        if let Err(refusal) = refusal {
            out.emit(done(call_id, refusal));
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        let is_from_holder = self.holders.contains(from);
        match (self.part(), message) {
            (Part::Authority, Message::Request { request, renews }) if is_from_holder => {
                Self::on_request(state, from, request, renews, out);
            }
            (
                Part::Resource,
                Message::Write {
                    epoch,
                    number,
                    value,
                },
            ) if is_from_holder => Self::on_write(state, from, epoch, number, value, out),
            (Part::Holder, Message::Granted { request, epoch }) if from == self.authority => {
                Self::on_granted(state, request, epoch, out);
            }
            (Part::Holder, Message::Denied { request }) if from == self.authority => {
                Self::on_denied(state, request, out);
            }
            (Part::Holder, Message::Written { epoch, number }) if from == self.resource => {
                Self::on_written(state, epoch, number, out);
            }
            (Part::Holder, Message::Fenced { epoch }) if from == self.resource => {
                Self::on_fenced(state, epoch, out);
            }
            // The message is meant for another role, or its sender does not have the role that
            // sends it.
            (
                Part::Authority | Part::Resource | Part::Holder | Part::Other,
                Message::Request { .. }
                | Message::Granted { .. }
                | Message::Denied { .. }
                | Message::Write { .. }
                | Message::Written { .. }
                | Message::Fenced { .. },
            ) => {}
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Expire => Self::on_expire(state, out),
            Timer::Stop(number) => Self::on_stop(state, number, out),
            Timer::Retry => self.on_retry(state, out),
            Timer::Reacquire => self.on_reacquire(state, out),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let term = u64::from(self.term_ms.max(1));
        let moment = (term / 10).max(1);
        let (from, to) = match timer {
            // The authority waits for at least T, and the holder for at most T minus the drift. The
            // holder's range therefore ends at that bound instead of starting there.
            Timer::Expire => (term, term.saturating_add(moment)),
            Timer::Stop(_) => {
                let end = term.saturating_sub(self.drift_ms.into()).max(1);
                (end.saturating_sub(moment), end)
            }
            Timer::Retry => (moment, moment.saturating_mul(2)),
            Timer::Reacquire => (term, term.saturating_mul(2)),
        };
        Duration::from_millis(from)..Duration::from_millis(to)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let State { durable, volatile } = state;
        let is_part = |part| self.part() == part;
        durable.authority.holds()
            && volatile.holds()
            && (is_part(Part::Authority) || durable.authority == Authority::default())
            && (is_part(Part::Resource) || durable.resource == Resource::default())
            && (is_part(Part::Holder) || (durable.incarnation, volatile) == (0, &Holder::default()))
    }

    fn call_id(call: &Call) -> Option<CallId> {
        let (Call::Acquire { call_id } | Call::Renew { call_id } | Call::Write { call_id, .. }) =
            call;
        Some(*call_id)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        let Event::Done { call_id, outcome } = event else {
            return None;
        };
        let answer = match outcome {
            Outcome::Acquired(_) | Outcome::Renewed | Outcome::Written => Answer::Reply(()),
            Outcome::NotHolding | Outcome::Busy | Outcome::TooLong | Outcome::NoHolder => {
                Answer::Refused
            }
            // The authority or the resource may have accepted an earlier copy of the request.
            Outcome::GaveUp | Outcome::Fenced | Outcome::Unknown => Answer::Unknown,
        };
        Some((*call_id, answer))
    }
}

impl Lease {
    /// A node with the default settings, in which a lease lasts ten seconds. The last
    /// member is the resource, the one before it the authority, and all others may hold the lease.
    /// So there must be at least three members.
    pub fn new(me: NodeId, members: NodeSet) -> Self {
        let mut holders: Vec<NodeId> = members.iter().collect();
        Self {
            me,
            resource: holders.pop().unwrap_or(me),
            authority: holders.pop().unwrap_or(me),
            holders: holders.into_iter().collect(),
            term_ms: 10_000,
            drift_ms: 1_000,
            attempts: 1,
        }
    }

    /// The role of this node, as its settings determine it.
    pub fn part(&self) -> Part {
        if self.me == self.authority {
            Part::Authority
        } else if self.me == self.resource {
            Part::Resource
        } else if self.holders.contains(self.me) {
            Part::Holder
        } else {
            Part::Other
        }
    }
}

fn done(call_id: CallId, outcome: Outcome) -> Event {
    Event::Done { call_id, outcome }
}
