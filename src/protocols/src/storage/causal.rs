//! # The causal store
//!
//! A fully replicated store, which every node reads and writes locally, and in which no node shows
//! an effect before its cause. A put creates an *update*. The node that made the update, its
//! *origin*, applies it at once, and broadcasts it with a vector clock that counts the updates that
//! the origin had applied. A receiver *delivers* (applies) an update once it has delivered
//! everything that the clock counts, and holds the update back until then. Concurrent updates may
//! be delivered in any order. If they write the same key, all nodes keep the same winner.
//!
//! A client may move between nodes. It carries a session *token*, which is the vector of the
//! updates that it has seen, and a node that has delivered less makes the client wait.
//!
//! - **Source.** Birman, Schiper, Stephenson, *Lightweight Causal and Atomic Group Multicast*, ACM
//!   TOCS 9(3), 1991, §5.1 (the delay) and §5.3 (stability); Lloyd, Freedman, Kaminsky, Andersen,
//!   *Don't Settle for Eventual: Scalable Causal Consistency for Wide-Area Storage with COPS*, SOSP
//!   2011 (causal+); Terry, Demers, Petersen, Spreitzer, Theimer, Welch, *Session Guarantees for
//!   Weakly Consistent Replicated Data*, PDIS 1994; Bouajjani, Enea, Guerraoui, Hamza, *On
//!   Verifying Causal Consistency*, POPL 2017.
//! - **Guarantees.** No node delivers an update twice, or before its causes. Nodes that have
//!   delivered the same updates store the same values, and once faults end every update is
//!   delivered everywhere. A client that carries its token gets the four session guarantees of
//!   Terry et al.
//! - **Assumes.** Disks keep what they acknowledged. Members crash and restart, and are not
//!   Byzantine. Clients do not forge tokens. Nothing is assumed about the network or about time.
//! - **Leaves out.** Changing the members: one unreachable member keeps every log from shrinking.
//!   Deletes and transactions. A put that a client retries may be executed twice.
//!
//! The book's page `src/book/protocols/causal.md` has the properties, assumptions and limits,
//! and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! The table shows each node's clock, which counts the delivered updates of n0, n1 and n2.
//!
//! ```text
//!  at n0     at n1     at n2
//! [1 0 0]   [1 0 0]   [0 0 0]   n0 writes a question, with stamp [1 0 0]. n2 misses the update.
//! [1 1 0]   [1 1 0]   [0 0 0]   A client of n1 reads it, and writes a reply, with stamp [1 1 0].
//!                               n2 receives the reply, but lacks its cause, and holds it back.
//!                               The client calls n2 with the token [1 1 0], and has to wait.
//! [1 1 0]   [1 1 0]   [1 1 0]   n1 resends the question. n2 delivers both, and answers the call.
//! ```
//!
//! No client of n2 could see the reply without the question. n1 could resend an update of n0
//! because every node keeps a delivered update in a log until it is *stable*: until every member is
//! known to have it. So an update survives the death of its origin. n2 now sends its clock to the
//! others in an `Acknowledge`, and they drop both updates from their logs.
//!
//! # The names and the files
//!
//! | name | here |
//! |---|---|
//! | VT(p), the vector time of a process (Birman et al.) | [`Durable::clock`] |
//! | VT(m), the vector time of a message | [`Version::stamp`] |
//! | the condition for delivery (§5.1) | [`Version::is_next`] |
//! | the queue of delayed messages | [`Volatile::held`] |
//! | stable messages (§5.3) | [`Durable::stable`]; the others are in [`Durable::log`] |
//! | convergent conflict handling (COPS) | the version with the larger [`Version::rank`] wins |
//!
//! This file has the client requests and the delivery. Begin with [`Causal::answer`] and
//! [`Causal::on_update`].
//!
//! | file | subject |
//! |---|---|
//! | `update.rs` | updates, their order, and the condition for delivery |
//! | `durable.rs` | the disk |
//! | `resending.rs` | the repair of losses, and the catching up of a member that is far behind |
//! | `stability.rs` | acknowledgements, and *inquiries*, which ask third nodes for the acknowledgements that a broken link loses |

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::values::clock::{Dot, Stamp, Vector};
use crate::values::kv::{FromOperation, Operation};
use crate::values::timeouts::spread;
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Codec, Machine, Map, NodeId, NodeSet, Outbox, Seq, State};

pub mod client;
mod durable;
mod resending;
mod stability;
mod update;

use durable::dots;

pub use durable::Durable;
pub use resending::Backlog;
pub use update::{COUNT_MAX, KEY_BYTES_MAX, Update, VALUE_BYTES_MAX, Version};

/// The default for [`Causal::waiting_max`].
pub const WAITING_MAX: usize = 1024;
/// The default for [`Causal::pushed_max`].
pub const PUSHED_MAX: usize = 32;
/// The default for [`Causal::catch_up_max`].
pub const CATCH_UP_MAX: usize = 256;
/// The default for [`Causal::held_max`].
pub const HELD_MAX: usize = 1024;

/// One node of the store.
///
/// ```
/// use quorate::protocols::storage::causal::{Call, Causal, Event};
/// use quorate::protocols::values::clock::Vector;
/// use quorate::simulation::{NodeId, Simulation, ms};
///
/// let mut cluster = Simulation::of(3, Causal::new);
/// cluster.isolate(NodeId(2));
/// let (key, value, token) = ("x".into(), "blue".into(), Vector::new());
/// let put = cluster.call_with(NodeId(0), |call_id| Call::Put { call_id, token, key, value });
/// let Some(Event::Done { token, .. }) = put else { panic!("{put:?}") };
///
/// // The token says what the client has seen. A node that lacks some of that does not serve it.
/// let get = |call_id| Call::Get { call_id, token: token.clone(), key: "x".into() };
/// assert!(matches!(cluster.call_with(NodeId(2), get), Some(Event::Refused { .. })));
/// cluster.heal();
/// cluster.run_for(ms(2_000));
/// let fresh = cluster.call_with(NodeId(2), get);
/// assert!(matches!(fresh, Some(Event::Got { value: Some(value), .. }) if value == "blue"));
/// ```
#[doc(alias = "CausalConsistencyStore")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Causal {
    /// This node.
    pub me: NodeId,
    /// All nodes.
    pub members: NodeSet,
    /// The maximum number of updates that wait for their causes in the hold-back queue. Further
    /// updates are dropped, and their senders resend them later.
    pub held_max: usize,
    /// The maximum number of updates that are resent to one member each time the push timer fires.
    /// It must not be zero. A larger value wastes more traffic on updates that are still in flight,
    /// and on members that are down.
    pub pushed_max: usize,
    /// The maximum number of updates that an acknowledgement brings to a member that is behind.
    /// That member catches up only if clients write fewer updates in one round trip. A larger value
    /// sends longer bursts.
    pub catch_up_max: usize,
    /// The maximum number of client requests that wait at this node. It must not be zero. While
    /// that many wait, all further requests are refused with [`Refusal::Busy`].
    pub waiting_max: usize,
    /// True if a node asks other members for acknowledgements when its log stops shrinking. Without
    /// such inquiries, the logs at both ends of a broken link grow until the link heals.
    pub has_inquiries: bool,
    /// Delays of the timers.
    pub timeouts: Timeouts,
}

crate::timeouts! {
    /// The timeouts of a node. Safety depends on none of them.
    pub struct Timeouts {
        /// The interval at which a node resends the updates that some member may lack. Each
        /// interval is drawn at random between this value and twice this value. A value below one
        /// round trip plus one disk flush causes needless retransmissions. A larger value delays a
        /// lost update, and all updates that depend on it.
        push_ms = 100,
        /// The time for which the log may fail to shrink before a node asks all members about the
        /// members that lag, plus up to 20% at random. It should cover several resends, or a
        /// healthy cluster sends needless inquiries. A larger value lets the logs grow longer while
        /// a link is down.
        inquire_ms = 500,
        /// The time for which a client request waits until its node has everything that the
        /// client's session has seen, plus up to 20% at random. Too short a time refuses clients
        /// that have just moved from another member. A longer one keeps clients waiting during a
        /// partition.
        give_up_ms = 1_800,
    }
}

impl Timeouts {
    /// Returns an explanation if the timeouts are inconsistent with each other, and otherwise
    /// `None`.
    pub fn conflict(&self) -> Option<&'static str> {
        if self.inquire_ms <= self.push_ms.saturating_mul(2) {
            return Some(
                "inquire_ms must be more than twice push_ms, or one lost update makes a healthy \
                 cluster inquire",
            );
        }
        if self.give_up_ms <= self.push_ms.saturating_mul(2) {
            return Some(
                "give_up_ms must be more than twice push_ms, or a call may be refused before \
                 the update that it waits for is sent again",
            );
        }
        None
    }
}

/// An operation that the local application requests. The event that answers it carries the
/// same `call_id`. Pass the token from the client's last answer, or an empty vector for its first
/// request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Writes a value.
    Put {
        call_id: CallId,
        /// The client's session token: the updates that the client has seen.
        token: Vector,
        /// The key, at most [`KEY_BYTES_MAX`] bytes long.
        key: String,
        /// The value, at most [`VALUE_BYTES_MAX`] bytes long.
        value: String,
    },
    /// Reads the value.
    Get {
        call_id: CallId,
        /// The client's session token: the updates that the client has seen.
        token: Vector,
        key: String,
    },
}

/// Messages between members.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// An update, from any node that has delivered it.
    Update(Update),
    /// Counts the updates of other nodes that the sender has delivered and persisted.
    Acknowledge(Vector),
    /// Asks which updates the receiver knows the `lagging` members to have delivered.
    Inquire {
        /// The members for whose acknowledgements the sender's log waits.
        lagging: NodeSet,
        /// The updates that the sender knows to be stable.
        stable: Vector,
    },
    /// Answers an inquiry about one member.
    Relay {
        /// The member that the answer is about.
        member: NodeId,
        /// The updates that this member is known to have delivered.
        delivered: Vector,
    },
}

/// Timers of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Resends updates that some member may lack.
    Push,
    /// Refuses a client request that has waited too long.
    GiveUp(u64),
    /// Sends an inquiry, because the log has updates and none has become stable for a while.
    Inquire,
}

/// Replies and deliveries.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// The node made an update, and thereby delivered it.
    Sent(Update),
    /// The node delivered an update of another node.
    Delivered(Update),
    /// The put is on this node's disk.
    Done {
        call_id: CallId,
        /// The client's new session token, to be sent with its next request.
        token: Vector,
    },
    /// The get returned.
    Got {
        call_id: CallId,
        /// The value; `None` if nobody has written the key.
        value: Option<String>,
        /// The client's new session token, to be sent with its next request.
        token: Vector,
    },
    /// The client request was refused. It has no effect, now or later.
    Refused { call_id: CallId, refusal: Refusal },
}

/// Reason to refuse a client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// The key or the value is too long.
    TooLong,
    /// The token counts updates of a node that is not a member.
    UnknownMember,
    /// [`Causal::waiting_max`] client requests wait at this node.
    Busy,
    /// The node did not catch up in time with the updates that the client has seen. Another node
    /// may be able to serve the client request.
    Behind,
    /// The node has made [`COUNT_MAX`] updates.
    Exhausted,
}

/// State lost in a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// The hold-back queue: updates with missing causes, sorted so that causes precede their
    /// effects.
    pub held: Map<Stamp, Update>,
    /// Requests whose clients have seen more than this node has delivered.
    pub waiting: Seq<Call>,
    /// The members that may lack more updates than the push timer resends at once.
    pub backlogs: Map<NodeId, Backlog>,
}

impl Call {
    /// Identifier of the client request.
    pub fn call_id(&self) -> u64 {
        let (Self::Put { call_id, .. } | Self::Get { call_id, .. }) = self;
        *call_id
    }

    /// The client's session token: the updates that the client has seen.
    pub fn token(&self) -> &Vector {
        let (Self::Put { token, .. } | Self::Get { token, .. }) = self;
        token
    }

    fn fits(&self) -> bool {
        match self {
            Self::Put { key, value, .. } => {
                key.len() <= KEY_BYTES_MAX && value.len() <= VALUE_BYTES_MAX
            }
            Self::Get { key, .. } => key.len() <= KEY_BYTES_MAX,
        }
    }
}

/// The store has no `Call` that deletes. A delete writes the empty value, which reads as absent.
impl FromOperation for Call {
    /// The client's session token.
    type Context = Vector;

    fn from_operation(call_id: CallId, operation: Operation, token: Vector) -> Option<Self> {
        let (key, value) = match operation {
            Operation::Get { key } => {
                return Some(Self::Get {
                    call_id,
                    token,
                    key,
                });
            }
            Operation::Put { key, value } => (key, value),
            Operation::Delete { key } => (key, String::new()),
            Operation::CompareAndSwap { .. }
            | Operation::Increment { .. }
            | Operation::Exchange { .. }
            | Operation::Batch(_)
            | Operation::Group(_) => return None,
        };
        Some(Self::Put {
            call_id,
            token,
            key,
            value,
        })
    }
}

impl Event {
    /// The token of a reply, which the client merges into that of its session.
    pub fn token(&self) -> Option<&Vector> {
        match self {
            Self::Done { token, .. } | Self::Got { token, .. } => Some(token),
            Self::Refused { .. } | Self::Sent(_) | Self::Delivered(_) => None,
        }
    }
}

impl Machine for Causal {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    const CODEC: Codec = Codec::Vouched;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        self.update_timers(None, durable, out);
        Volatile::default()
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        if let Some(refusal) = self.refusal(state, &call) {
            let call_id = call.call_id();
            out.emit(Event::Refused { call_id, refusal });
            return;
        }
        if !state.durable.clock.dominates(call.token()) {
            out.set_timer(Timer::GiveUp(call.call_id()));
            state.volatile.waiting.push(call);
            return;
        }
        let before = state.durable.log_start();
        self.answer(state, call, out);
        self.update_timers(before.as_ref(), &state.durable, out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        if from == self.me || !self.members.contains(from) {
            return; // Not another member.
        }
        let before = state.durable.log_start();
        match message {
            Message::Update(update) => self.on_update(state, from, update, out),
            Message::Acknowledge(clock) => self.on_acknowledge(state, from, &clock),
            Message::Inquire { lagging, stable } => {
                Self::on_inquire(&state.durable, from, lagging, &stable, out);
            }
            Message::Relay { member, delivered } => {
                if self.others().contains(member) {
                    self.on_acknowledge(state, member, &delivered);
                }
            }
        }
        self.continue_catch_up(state, out);
        self.update_timers(before.as_ref(), &state.durable, out);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Push => {
                if !state.durable.log.is_empty() {
                    out.set_timer(Timer::Push);
                    self.push(state, out);
                }
            }
            Timer::Inquire => {
                if !state.durable.log.is_empty() {
                    out.set_timer(Timer::Inquire);
                    self.inquire(&state.durable, out);
                }
            }
            Timer::GiveUp(call_id) => {
                let waiting = &mut state.volatile.waiting;
                let before = waiting.len();
                waiting.retain(|call| call.call_id() != call_id);
                if waiting.len() < before {
                    let refusal = Refusal::Behind;
                    out.emit(Event::Refused { call_id, refusal });
                }
            }
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let timeouts = &self.timeouts;
        match timer {
            Timer::Push => spread(timeouts.push_ms, 100),
            Timer::Inquire => spread(timeouts.inquire_ms, 20),
            Timer::GiveUp(_) => spread(timeouts.give_up_ms, 20),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        self.is_sound(state, state.durable.log.iter())
    }

    fn still_holds(&self, old: &Self::Durable, after: &State<Self>) -> bool {
        let new = &after.durable;
        let mut stored = new.store.changed_since(&old.store);
        new.clock.dominates(&old.clock)
            && stored.all(|(key, version)| {
                let earlier = old.store.get(key);
                earlier.is_none_or(|earlier| earlier.rank() <= version.rank())
            })
            && self.is_sound(after, new.log.changed_since(&old.log))
    }

    fn call_id(call: &Call) -> Option<CallId> {
        Some(call.call_id())
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Done { call_id, .. } | Event::Got { call_id, .. } => {
                Some((*call_id, Answer::Reply(())))
            }
            Event::Refused { call_id, .. } => Some((*call_id, Answer::Refused)),
            Event::Sent(_) | Event::Delivered(_) => None,
        }
    }
}

impl Causal {
    /// A node with the default settings.
    pub fn new(me: NodeId, members: NodeSet) -> Self {
        Self {
            me,
            members,
            held_max: HELD_MAX,
            pushed_max: PUSHED_MAX,
            catch_up_max: CATCH_UP_MAX,
            waiting_max: WAITING_MAX,
            has_inquiries: true,
            timeouts: Timeouts::DEFAULT,
        }
    }

    /// Checks the invariant. Of the updates in the log, only those in `looked_at` are examined.
    fn is_sound<'a>(
        &self,
        state: &State<Self>,
        mut looked_at: impl Iterator<Item = (&'a Dot, &'a Update)>,
    ) -> bool {
        let Durable {
            clock,
            stable,
            log,
            store,
            ..
        } = &state.durable;
        let Volatile { held, waiting, .. } = &state.volatile;
        held.len() <= self.held_max
            && waiting.len() <= self.waiting_max
            // Nothing waits that could be delivered or answered.
            && held.iter().all(|(rank, update)| {
                let version = &update.version;
                *rank == version.rank() && !clock.covers(version.dot()) && !version.is_next(clock)
            })
            && waiting.iter().all(|call| !clock.dominates(call.token()))
            && *stable == self.stable(&state.durable)
            // The log has no stable update.
            && stable.iter().all(|(node, count)| log.range(dots(node, count)).next().is_none())
            && looked_at.all(|(dot, update)| {
                let version = &update.version;
                *dot == version.dot()
                    && clock.dominates(&version.stamp)
                    // The key has this version or a later one.
                    && store
                        .get(update.key.as_str())
                        .is_some_and(|last| version.rank() <= last.rank())
            })
    }

    /// Receives an update from its origin or from another node that has delivered it.
    fn on_update(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        update: Update,
        out: &mut Outbox<Self>,
    ) {
        if !update.is_sound(self.members) {
            return; // Invalid: no node makes this.
        }
        let Durable { clock, .. } = &state.durable;
        if clock.covers(update.version.dot()) {
            // A duplicate, so the last acknowledgement may have been lost: send another. The
            // message also shows that its sender has the update.
            out.send(from, self.acknowledgement(clock));
            self.learn(&mut state.durable, from, &update.version.stamp);
            return;
        }
        if clock.get(self.me) < update.version.stamp.get(self.me) {
            return; // Invalid: the stamp counts updates of this node that it never made.
        }
        if !update.version.is_next(clock) {
            // Birman et al., §5.1: hold the update back. It is not acknowledged, because the queue
            // does not survive a crash.
            let held = &mut state.volatile.held;
            if held.len() < self.held_max {
                held.insert(update.version.rank(), update);
            }
            return;
        }
        self.learn(&mut state.durable, from, &update.version.stamp);
        self.deliver(state, update, out);
        self.deliver_held(state, out);
        // Broadcast, so that no other member resends the update to this node. Like every output,
        // the acknowledgement leaves only once the updates are on disk.
        let acknowledgement = self.acknowledgement(&state.durable.clock);
        out.broadcast(self.others(), &acknowledgement);
        self.answer_waiting(state, out);
    }

    /// Delivers an update of another node.
    fn deliver(&self, state: &mut State<Self>, update: Update, out: &mut Outbox<Self>) {
        state.volatile.held.remove(&update.version.rank());
        out.emit(Event::Delivered(update.clone()));
        let Version { origin, stamp, .. } = update.version.clone();
        let durable = &mut state.durable;
        durable.take(update);
        durable.learn(origin, &stamp); // The origin had delivered everything in the stamp.
        self.truncate_log(durable);
    }

    /// Delivers held updates whose causes have arrived. Causes precede their effects in the queue,
    /// so one pass is enough, except for forged stamps.
    fn deliver_held(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let mut delivered = true;
        while delivered {
            delivered = false;
            let held = state.volatile.held.clone();
            for (rank, update) in &held {
                // The clock includes the updates delivered earlier in this pass.
                if state.durable.clock.covers(update.version.dot()) {
                    state.volatile.held.remove(rank);
                } else if update.version.is_next(&state.durable.clock) {
                    self.deliver(state, update.clone(), out);
                    delivered = true;
                }
            }
        }
    }

    /// Answers the waiting client requests that are ready, in order of arrival.
    fn answer_waiting(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let clock = state.durable.clock.clone();
        let is_ready = |call: &&Call| clock.dominates(call.token());
        let waiting = &mut state.volatile.waiting;
        let ready: Vec<Call> = waiting.iter().filter(is_ready).cloned().collect();
        waiting.retain(|call| !is_ready(&call));
        for call in ready {
            out.cancel_timer(Timer::GiveUp(call.call_id()));
            self.answer(state, call, out);
        }
    }

    /// Executes a client request. This node must have delivered every update that the request's
    /// token counts.
    fn answer(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let durable = &mut state.durable;
        match call {
            Call::Get {
                call_id,
                mut token,
                key,
            } => {
                let version = durable.store.get(key.as_str());
                if let Some(version) = version {
                    token.merge(&version.stamp);
                }
                let value = version.map(|version| version.value.clone());
                out.emit(Event::Got {
                    call_id,
                    value,
                    token,
                });
            }
            Call::Put {
                call_id,
                key,
                value,
                ..
            } => {
                let mut stamp = durable.clock.clone();
                // Birman et al., §5.1: tick before sending, so that the stamp counts the update
                // itself.
                if !matches!(stamp.tick(self.me), Ok(count) if count <= COUNT_MAX) {
                    let refusal = Refusal::Exhausted;
                    out.emit(Event::Refused { call_id, refusal });
                    return;
                }
                let version = Version {
                    origin: self.me,
                    stamp: stamp.clone(),
                    value,
                };
                let update = Update { key, version };
                out.emit(Event::Sent(update.clone()));
                out.broadcast(self.others(), &Message::Update(update.clone()));
                durable.take(update);
                self.truncate_log(durable);
                let token = stamp;
                out.emit(Event::Done { call_id, token });
            }
        }
    }

    fn others(&self) -> NodeSet {
        let mut others = self.members;
        others.remove(self.me);
        others
    }

    fn refusal(&self, state: &State<Self>, call: &Call) -> Option<Refusal> {
        if !call.fits() {
            return Some(Refusal::TooLong);
        }
        let token = call.token();
        if !token.iter().all(|(node, _)| self.members.contains(node)) {
            return Some(Refusal::UnknownMember);
        }
        if call.token().get(self.me) > state.durable.clock.get(self.me) {
            return Some(Refusal::Behind); // The disk has lost an update that the client has seen.
        }
        (state.volatile.waiting.len() >= self.waiting_max).then_some(Refusal::Busy)
    }
}
