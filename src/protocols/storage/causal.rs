//! # The causal store
//!
//! A causally consistent, fully replicated store, which every node reads and writes locally: no
//! effect is visible before its cause. A put creates an *update*. The node that made the update
//! (its *origin*) applies it at once, and broadcasts it with a vector clock that counts the updates
//! of each node that the origin had delivered. A receiver *delivers* (applies) an update once it
//! has delivered everything that the clock counts, and holds the update back until then. Concurrent
//! updates may be delivered in any order. If they write the same key, all nodes keep the same
//! winner, which is chosen by a total order that respects causality.
//!
//! A delivered update stays in a log until it is *stable*: until every member is known to have it.
//! Every node resends its log to the members that may lack it, so an update that any live node has
//! is stopped neither by message loss nor by the death of its origin. An acknowledgement is the
//! vector of everything that its sender has delivered; an update's clock gives the same information
//! about its origin. If a node's log stops shrinking, the node *inquires*: it asks all members what
//! they know about the members that lag, so that acknowledgements also travel around a broken link.
//! With the default timeouts this costs one message to each member twice a second, plus one answer
//! for each lagging member about which the receiver knows more than what is stable.
//!
//! A client may move between nodes. The client carries a session *token*, which is the vector of
//! the updates that it has seen. Each answer returns the token, the next call sends it, and a node
//! that has delivered less makes the call wait.
//!
//! - **Source.** Birman, Schiper, Stephenson, *Lightweight Causal and Atomic Group Multicast*, ACM
//!   TOCS 9(3), 1991, §5.1 (the delay) and §5.3 (stability); Lloyd, Freedman, Kaminsky, Andersen,
//!   *Don't Settle for Eventual: Scalable Causal Consistency for Wide-Area Storage with COPS*, SOSP
//!   2011 (causal+); Terry, Demers, Petersen, Spreitzer, Theimer, Welch, *Session Guarantees for
//!   Weakly Consistent Replicated Data*, PDIS 1994; Bouajjani, Enea, Guerraoui, Hamza, *On
//!   Verifying Causal Consistency*, POPL 2017.
//! - **Guarantees.** *no duplication*: no node delivers an update twice. *no creation*: a delivered
//!   update was sent, and no two updates share an id. *FIFO order*: each node delivers the updates
//!   of one origin in sequence. *causal delivery*: no update is delivered before its causes. *clock
//!   order iff happens-before*: two stamps are ordered if and only if their updates are. *bounded
//!   hold-back queue*: the queue never exceeds its limit, and contains no delivered update. *no
//!   needless delay*: no node holds back an update whose causes it has delivered. *only stable
//!   updates are truncated*: a log drops exactly what all members have delivered. *convergence*:
//!   nodes that have delivered the same updates store the same values. *everything is delivered
//!   everywhere*, and then dropped from the logs, once faults have ended. *survivors deliver the
//!   same updates*: nodes that stay up deliver whatever one of them has delivered. *read your
//!   writes*, *monotonic reads*, *monotonic writes* and *writes follow reads*, for a client that
//!   carries its token. *causal convergence*: the histories of such clients are causally
//!   consistent, with one order of concurrent puts. *calls return*, once faults have ended. *a
//!   healthy cluster needs no timer* to deliver an update everywhere. The store *serves while a cut
//!   lasts*: members that are joined by a path of links that work in both directions deliver each
//!   other's updates. If such paths join all members, *logs are freed*, too.
//! - **Assumes.** Disks keep what they acknowledged. Members crash and restart, and are not
//!   Byzantine; clients do not forge tokens. Nothing is assumed about the network or about time.
//! - **Leaves out.** Changing the members: a member that never returns, cannot send or cannot
//!   receive keeps every log from shrinking. Keeping both of two concurrent versions, as
//!   [`Siblings`](quorate_values::clock::Siblings) do; deletes, other than by an empty value;
//!   exactly-once puts under client retries; transactions.
//! - **Limits of the check.** No world has more than three nodes or three updates, so none resends
//!   more than [`PUSHED_MAX`]. The worlds `causal/served-*` run [`Causal::new`] with one crash; a
//!   full hold-back queue is checked with a limit of one. No world has oversized calls, a full node
//!   or invalid messages: `cargo test --test laws causal::` tests those. Progress is checked on one
//!   fair schedule from each state. The largest worlds with three updates, such as
//!   `causal/series-and-answers`, are checked only with `DEEP=1`. Inquiries race with updates and a
//!   crash only in `causal/served-inquiries`, which has one put. Under the lasting cuts of the
//!   worlds no path needs more than two hops.
//!
//! # What is stored, and what frees it
//!
//! | item | what frees or bounds it |
//! |---|---|
//! | the log, on disk | the acknowledgements of all members, by any path: *logs are freed* |
//! | held updates | at most [`HELD_MAX`]; their delivery: *everything is delivered everywhere* |
//! | waiting calls | at most [`WAITING_MAX`]; their answer or a timeout: *calls return* |
//! | acknowledgements, on disk | one vector for each member |
//! | keys with an empty value, on disk | nothing: the store has no delete, so each key keeps one version |

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, Seq, State};
use quorate_values::clock::{Dot, Stamp, Vector};
use quorate_values::timeouts::spread;

mod durable;
mod stability;
mod update;

use durable::dots;

pub use durable::{Change, Durable};
pub use update::{COUNT_MAX, KEY_BYTES_MAX, Update, VALUE_BYTES_MAX, Version};

/// The maximum number of calls that wait at one node. While that many wait, further calls are
/// refused with [`Refusal::Busy`].
pub const WAITING_MAX: usize = 1024;
/// The maximum number of updates that are resent to one member each time the push timer fires.
pub const PUSHED_MAX: usize = 32;
/// The default for [`Causal::held_max`].
pub const HELD_MAX: usize = 1024;

/// One node of the store.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Causal {
    /// This node.
    pub me: NodeId,
    /// All nodes.
    pub members: NodeSet,
    /// The maximum number of updates that wait for their causes in the hold-back queue. Further
    /// updates are dropped, and their senders resend them later.
    pub held_max: usize,
    /// True if a node asks other members for acknowledgements when its log stops shrinking. Without
    /// such inquiries, the logs at both ends of a broken link grow until the link heals.
    pub has_inquiries: bool,
    /// Delays of the timers.
    pub timeouts: Timeouts,
}

quorate_values::timeouts! {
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
        /// The time for which a call waits until its node has everything that the client's session
        /// has seen, plus up to 20% at random. Too short a time refuses clients that have just
        /// moved from another member. A longer one keeps clients waiting during a partition.
        give_up_ms = 2_000,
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

/// An operation that the local application requests. The event that answers the call carries the
/// same `call_id`. Pass the token from the client's last answer, or an empty vector for its first
/// call.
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
    /// Refuses a call that has waited too long.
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
        /// The client's new session token, to be sent with its next call.
        token: Vector,
    },
    /// The get returned.
    Got {
        call_id: CallId,
        /// The value; `None` if nobody has written the key.
        value: Option<String>,
        /// The client's new session token, to be sent with its next call.
        token: Vector,
    },
    /// The call was refused. It has no effect, now or later.
    Refused { call_id: CallId, refusal: Refusal },
}

/// Reason to refuse a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// The key or the value is too long.
    TooLong,
    /// The token counts updates of a node that is not a member.
    UnknownMember,
    /// [`WAITING_MAX`] calls wait at this node.
    Busy,
    /// The node did not catch up in time with the updates that the client has seen. Another node
    /// may be able to serve the call.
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
    /// Calls whose clients have seen more than this node has delivered.
    pub waiting: Seq<Call>,
}

impl Call {
    /// Identifier of the call.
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

impl Machine for Causal {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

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
        self.update_timers(before.as_ref(), &state.durable, out);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Push => {
                if !state.durable.log.is_empty() {
                    out.set_timer(Timer::Push);
                    self.push(&state.durable, out);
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

    fn still_holds(&self, before: &State<Self>, after: &State<Self>) -> bool {
        let old = &before.durable;
        let new = &after.durable;
        let mut stored = new.store.changed_since(&old.store);
        new.clock.dominates(&old.clock)
            && stored.all(|(key, version)| {
                let earlier = old.store.get(key);
                earlier.is_none_or(|earlier| earlier.rank() <= version.rank())
            })
            && self.is_sound(after, new.log.changed_since(&old.log))
    }
}

impl Causal {
    /// A node with the settings of a deployment.
    pub fn new(me: NodeId, members: NodeSet) -> Self {
        Self {
            me,
            members,
            held_max: HELD_MAX,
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
        let Volatile { held, waiting } = &state.volatile;
        held.len() <= self.held_max
            && waiting.len() <= WAITING_MAX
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
        // Broadcast, so that no other member resends the update to this node. `Sealed` releases the
        // acknowledgement once the updates are on disk.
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

    /// Answers the waiting calls that are ready, in order of arrival.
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

    /// Executes a call. This node must have delivered every update that the call's token counts.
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
        (state.volatile.waiting.len() >= WAITING_MAX).then_some(Refusal::Busy)
    }
}
