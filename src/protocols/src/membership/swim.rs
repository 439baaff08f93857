//! # SWIM
//!
//! Group membership and failure detection, in which each member keeps its own *view* of the others.
//! Once per protocol period, a member *pings* one other member. If no answer arrives, it asks a few
//! *helpers* to ping the target on its behalf, because the fault may lie with the link. The direct
//! and indirect pings together are one *probe*. If the probe gets no answer, the member *suspects*
//! the target. A suspect that does not refute the suspicion in time is declared dead. Changes of a
//! view (*updates*) travel on the pings and answers. [`Swim::new`] chooses the parameters for each
//! group size.
//!
//! - **Source.** Das, Gupta, Motivala, *SWIM: Scalable Weakly-consistent Infection-style Process
//!   Group Membership Protocol*, DSN 2002: §3.1 pings, §4.1 piggybacked updates, §4.2 suspicion,
//!   §4.3 round-robin order; Dadgar, Phillips, Currey, *Lifeguard: Local Health Awareness for More
//!   Accurate Failure Detection*, 2017: local health, confirmations, and pings that carry the
//!   suspicion to the suspected member. Chandra, Toueg, *Unreliable Failure Detectors for Reliable
//!   Distributed Systems*, JACM 43(2), 1996: completeness. Suresh et al., *Stable and Consistent
//!   Membership at Scale with Rapid*, ATC 2018, §4.1: each member monitors a few others, in an
//!   overlay that is computed from the list of members.
//! - **Guarantees.** Once faults end, every member believes that a member which stays down is dead,
//!   and that every running member is alive. [`Swim::detection_ms_max`] bounds the time to detect a
//!   crash. Between its own crashes, a member never lets old news override newer news, so a late
//!   message cannot revive a member that it holds dead. A crash erases its view.
//! - **Assumes.** Members are numbered from 0 to 999, and are not Byzantine. A disk keeps what it
//!   acknowledged. Safety assumes nothing of the network or of time. Live members remain marked
//!   alive only if answers arrive before the timers fire.
//! - **Leaves out.** Accuracy: any member may be suspected and declared dead by mistake. The
//!   paper's final deaths (§4.2, where `Confirm` overrides every incarnation): here a later
//!   incarnation refutes a death, as in memberlist. Lifeguard's negative answers from helpers.
//!   Addresses, and forgetting dead members. Inquiries with partial views: a member that wrongly
//!   believes another one dead, and has no link to it, may keep that belief until the link heals.
//!
//! The book's page `src/book/protocols/swim.md` has the properties and the limits of the check,
//! and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! A member's state is a status and an *incarnation*, written `Alive#0`. States are ordered by
//! incarnation, and then as alive, suspect, dead, left. A greater state overrides a smaller one, in
//! whatever order they arrive. Only a member itself raises its incarnation, at each boot and to
//! refute a suspicion. The columns show the state that each of three members holds of n2.
//!
//! ```text
//! at n0      at n1      at n2
//! Alive#0    Alive#0    Alive#0  n0 sends n2 a `Ping`, which is lost.
//! Alive#0    Alive#0    Alive#0  The timer `Direct` fires, and n0 sends n1 a `PingRequest`.
//!                                n1 pings n2, but that ping is lost too.
//! Suspect#0  Alive#0    Alive#0  The timer `Indirect` fires, and n0 suspects n2.
//! Suspect#0  Suspect#0  Alive#0  n0's next ping to n1 carries the update.
//! Suspect#0  Suspect#0  Alive#1  n1 probes n2, which finds itself suspected and refutes that.
//! Suspect#0  Alive#1    Alive#1  n2's `Ack` carries its new state.
//! Alive#1    Alive#1    Alive#1  n1's next ping to n0 carries the update.
//! ```
//!
//! Had n2 answered the helper's ping, n1 would have passed the `Ack` on to n0, and nobody would
//! have been suspected. Had n2 crashed, [`Timer::Suspicion`] would have turned `Suspect#0` into
//! `Dead#0`.
//!
//! # The paper's names
//!
//! | in the paper | here |
//! |---|---|
//! | `ping`, `ping-req`, `ack` (§3.1) | [`Message::Ping`], [`Message::PingRequest`], [`Message::Ack`] |
//! | the protocol period, and k | [`Swim::period_ms`], [`Swim::helpers`] |
//! | the membership list | [`Volatile::view`] |
//! | the buffer of recent updates (§4.1) | [`Volatile::updates`] |
//! | `Alive`, `Suspect`, `Confirm` (§4.2) | a [`MemberState`] with [`Status::Alive`], [`Status::Suspect`], [`Status::Dead`] |
//!
//! Three additions are not in the paper, and you can skip them on a first reading:
//!
//! - Each further member whose probe fails *confirms* a suspicion, which halves the time to refute
//!   it. A member that may be slow itself waits longer for answers: [`Volatile::health`]. Both are
//!   from Lifeguard.
//! - A member periodically *announces* itself to those that it believes dead, or the two sides of a
//!   healed partition would believe each other dead forever. It also *inquires* about them at a
//!   live member, because the direct link may stay broken.
//! - In a large group, a member has a *partial view*: it pings only O(log N)
//!   [neighbours](Swim::neighbours). It still stores the states of all N members.
//!
//! # The files
//!
//! This file has the types and the settings, and passes each input to its handler. Read `probe.rs`
//! next, from [`Swim::ping`] on, for the first three steps of the example. `view.rs` has the
//! others: [`Swim::suspect`], and [`Swim::merge`], which handles the states that a message carries.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::values::group::{Group, MEMBERS_MAX};
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, State};

pub mod client;
mod probe;
mod view;

pub use probe::{Probe, RELAYS_MAX, Relay};
pub use view::Suspicion;

/// The group size from which suspicions are confirmed, local health is tracked, and restarted
/// members ask others for their views.
const LARGE: usize = 10;

/// One member.
///
/// ```
/// use quorate::protocols::membership::swim::{Call, Event, Status, Swim};
/// use quorate::simulation::{NodeId, Simulation, ms};
///
/// let mut cluster = Simulation::of(10, |me, members| Swim::new(me, members.into()));
/// cluster.crash(NodeId(9));
/// cluster.run_for(ms(20_000));
///
/// let answer = cluster.call_with(NodeId(0), |call_id| Call::Members { call_id });
/// let Some(Event::Members { states, .. }) = answer else { panic!("{answer:?}") };
/// assert_eq!(states[&NodeId(1)].status, Status::Alive);
/// assert_eq!(states[&NodeId(9)].status, Status::Dead);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Swim {
    /// This member.
    pub me: NodeId,
    /// The members believed alive at boot. May be empty.
    pub members: Group,
    /// The members to contact in order to join the group. Each is contacted until its state is
    /// known. Their ids must be below 64.
    pub seeds: NodeSet,
    /// The number of neighbours that this member pings, at least 1. With `None`, the member has a
    /// full view and pings all others.
    pub neighbours_max: Option<usize>,
    /// The number of members that are asked to ping a target indirectly (k in the paper). More
    /// helpers make false suspicions rarer, and cost more messages for each unanswered ping.
    pub helpers: u32,
    /// The maximum number of members whose last ping request a helper remembers, at least 1. The
    /// request of a further member makes the helper forget them all. With too small a value, it
    /// drops answers that it should forward, and live members are suspected.
    pub relays_max: usize,
    /// The maximum number of updates piggybacked on a ping or an answer, not counting the states of
    /// the sender and the receiver.
    pub updates_max: u32,
    /// The number of this member's pings that carry each update. Until those pings have been sent,
    /// its answers carry the update too.
    pub update_pings: u32,
    /// The maximum of Lifeguard's local health score, which rises when this member may itself be
    /// slow. At the maximum, the probe interval and probe timeouts are `health_max + 1` times as
    /// long. With 0, local health is disabled.
    pub health_max: u8,
    /// The length of a period, in milliseconds; at least 5. All timeouts are multiples of it. If a
    /// round trip takes more than three fifths of a period, live members are suspected. A longer
    /// period detects crashes later.
    pub period_ms: u32,
    /// The number of periods after which a fully confirmed suspect is declared dead, from 1 to
    /// 1,000. Too few leave a live member no time to refute; more delay the detection of a crash.
    pub suspicion_periods: u32,
    /// The number of confirmations after which a suspicion is fully confirmed. Each missing
    /// confirmation doubles the time until the suspect is declared dead.
    pub confirmations_max: u8,
    /// The minimum number of periods between two announcements to a member that is believed dead.
    /// It determines how soon the sides of a healed partition find each other.
    pub announce_periods: u32,
}

/// The status of a member. Within one incarnation, a later variant overrides an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Status {
    /// The member is believed to be running.
    Alive,
    /// The member did not answer, and can still refute the suspicion.
    Suspect,
    /// The member was suspected for too long.
    Dead,
    /// The member left the group voluntarily.
    Left,
}

/// The state of a member, as far as another one knows. The greater state overrides the smaller.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberState {
    /// The member's incarnation. Only the member itself begins one.
    pub incarnation: u64,
    /// The status in that incarnation.
    pub status: Status,
    /// For a suspect, the number of further members whose probes of it have failed. Concurrent
    /// confirmations count as one.
    pub confirmations: u8,
}

impl MemberState {
    /// The state of a member at the start of an incarnation.
    pub const fn alive(incarnation: u64) -> Self {
        Self::new(Status::Alive, incarnation)
    }

    /// A state without confirmations.
    pub const fn new(status: Status, incarnation: u64) -> Self {
        Self {
            incarnation,
            status,
            confirmations: 0,
        }
    }

    /// True if the member is alive or only suspected.
    pub fn is_live(self) -> bool {
        match self.status {
            Status::Alive | Status::Suspect => true,
            Status::Dead | Status::Left => false,
        }
    }
}

/// Prints a compact form for traces, with a `+` for each confirmation.
impl fmt::Debug for MemberState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}#{}", self.status, self.incarnation)?;
        (0..self.confirmations).try_for_each(|_| f.write_str("+"))
    }
}

/// States of members, by member.
pub type MemberStates = BTreeMap<NodeId, MemberState>;

/// Requests of the local application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Reads this member's view.
    Members { call_id: CallId },
    /// Leaves the group. The member joins again when it restarts.
    Leave { call_id: CallId },
}

/// Messages between members. Each carries the state of its sender, the state of its receiver if the
/// receiver may have to refute it, and updates.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Asks the receiver to answer with a [`Message::Ack`].
    Ping {
        /// The member that started the probe: the sender, or the member on whose behalf the sender
        /// pings.
        origin: NodeId,
        /// The number of the origin's probe.
        number: u64,
        /// The member states that the sender piggybacks on this message.
        states: MemberStates,
    },
    /// A request to ping another member.
    PingRequest {
        /// The member to ping.
        target: NodeId,
        /// The number of the sender's probe.
        number: u64,
        /// The member states that the sender piggybacks on this message.
        states: MemberStates,
    },
    /// The answer to a ping.
    Ack {
        /// The pinged member.
        target: NodeId,
        /// The member that started the probe, to which a helper forwards this answer.
        origin: NodeId,
        /// The number of the origin's probe.
        number: u64,
        /// The member states that the sender piggybacks on this message.
        states: MemberStates,
    },
    /// Announces the sender, and asks for the receiver's whole view. It is sent to seeds, to
    /// members believed dead, and to live members in an inquiry, in an exchange or after a restart.
    Announce {
        /// The receiver's state in the sender's view, or `None` if the sender does not know the
        /// receiver.
        held: Option<MemberState>,
        /// The member states that the sender piggybacks on this message.
        states: MemberStates,
    },
    /// The whole view of the sender: the answer to an announcement.
    View {
        /// The `held` field of the announcement, by which the receiver recognizes an outdated
        /// answer.
        held: Option<MemberState>,
        /// The states of all members that the sender knows.
        states: MemberStates,
    },
    /// The sender leaves.
    Leave {
        /// The member states that the sender piggybacks on this message.
        states: MemberStates,
    },
    /// Rejects a ping request, because the helper has already seen a higher probe number from the
    /// requester.
    Outdated {
        /// The greatest number of the receiver's probes that the sender knows.
        latest: u64,
    },
}

/// Timers of a member. To choose the next ping's target at random, a member sets up to two `Probe`
/// timers, and pings the peer whose timer fires first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Starts a probe of `peer`.
    Probe {
        /// The member that this timer concerns.
        peer: NodeId,
        /// The local health score when the timer was set, which lengthens the delay. 0 is healthy.
        health: u8,
    },
    /// Asks others to ping, because the answer to a ping is late.
    Direct {
        /// Local health when the ping was sent.
        health: u8,
    },
    /// Suspects the probe's target, because no answer has arrived through the helpers either.
    Indirect {
        /// Local health when the others were asked.
        health: u8,
    },
    /// Declares a suspect dead, or waits another interval if the suspicion is not fully confirmed
    /// and its longer deadline has not passed.
    Suspicion {
        /// The member that this timer concerns.
        peer: NodeId,
    },
    /// Announces this member again.
    Announce {
        /// The receiver.
        peer: NodeId,
    },
    /// With a partial view: announces this member to its first neighbour, and to the next dead
    /// member.
    Exchange {
        /// The dead member that was contacted last time, or this member at first.
        after: NodeId,
    },
    /// Without a partial view: asks a live member about one that is believed dead.
    Inquire {
        /// The member that is believed dead.
        peer: NodeId,
    },
}

/// Events for observers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// The member booted.
    Began {
        /// The new incarnation.
        incarnation: u64,
    },
    /// The member learned that others suspect it or believe it dead, and refuted that by beginning
    /// a new incarnation.
    Refuted {
        /// The refuted state.
        accusation: MemberState,
        /// The new incarnation.
        incarnation: u64,
    },
    /// The member got no answer from another one, and suspects it.
    Suspected {
        /// The suspected member.
        node: NodeId,
        /// The members that were asked to ping it.
        asked: BTreeSet<NodeId>,
    },
    /// The state that this member holds of another one changed.
    Changed {
        /// The other member.
        node: NodeId,
        /// The new state.
        member_state: MemberState,
    },
    /// The reply to [`Call::Members`].
    Members {
        call_id: CallId,
        /// The member's view, which includes the member itself and dead members.
        states: MemberStates,
    },
    /// The reply to [`Call::Leave`].
    Left { call_id: CallId },
}

quorate_machine::state! {
    /// State that survives a crash.
    #[derive(Default)]
    pub struct Durable {
        /// The lowest incarnation that the member has not begun.
        pub next: u64,
    }
}

/// State lost in a crash. A restarted member learns the view again from the other members.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// The known states of all members, this one included.
    pub view: MemberStates,
    /// The members whose states are still being spread as updates, each with the number of pings
    /// that must still carry the update.
    pub updates: BTreeMap<NodeId, u32>,
    /// The probe in progress.
    pub probe: Option<Probe>,
    /// The neighbours that the present round has yet to ping.
    #[serde(with = "unordered")]
    pub round: BTreeSet<NodeId>,
    /// The neighbours in `round`, at most two, that have a [`Timer::Probe`] set.
    #[serde(with = "unordered")]
    pub race: BTreeSet<NodeId>,
    /// This member's own record of each current suspicion.
    pub suspicions: Map<NodeId, Suspicion>,
    /// The number of the last probe. Its high 32 bits start as the incarnation at boot, which keeps
    /// it unique across restarts.
    pub number: u64,
    /// Lifeguard's local health score, from 0 (healthy) to [`Swim::health_max`].
    pub health: u8,
    /// The last ping request from each other member, for at most [`Swim::relays_max`] members.
    pub relays: BTreeMap<NodeId, Relay>,
}

/// Serializes a set as a map, so that the checker's symmetry reduction treats its elements as
/// unordered.
mod unordered {
    use super::{BTreeSet, Map, NodeId};
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(
        set: &BTreeSet<NodeId>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.collect_map(set.iter().map(|node| (node, ())))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<BTreeSet<NodeId>, D::Error> {
        Ok(Map::<NodeId, ()>::deserialize(from)?
            .keys()
            .copied()
            .collect())
    }
}

impl Machine for Swim {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        let incarnation = durable.next;
        durable.next = incarnation.saturating_add(1);
        let mut volatile = Volatile {
            number: incarnation << 32,
            ..Volatile::default()
        };

        let view = &mut volatile.view;
        *view = self
            .members
            .ids()
            .iter()
            .map(|node| (*node, MemberState::alive(0)))
            .collect();
        view.insert(self.me, MemberState::alive(incarnation));
        out.emit(Event::Began { incarnation });
        self.set_probe_timers(&mut volatile, out);
        if self.neighbours_max.is_some() {
            out.set_timer(Timer::Exchange { after: self.me });
        }
        if incarnation > 0 && self.members.ids().len() >= LARGE {
            // Deaths from before the restart are no longer being spread, and this member would take
            // long to find them by its own probes. So it asks a few members for their views.
            for peer in self.pick_helpers(&volatile, self.me, volatile.number) {
                self.announce(&volatile, peer, out);
            }
        }
        for peer in self
            .seeds
            .iter()
            .filter(|seed| !volatile.view.contains_key(seed))
        {
            self.announce(&volatile, peer, out);
        }
        volatile
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        match call {
            Call::Members { call_id } => {
                let states = state.volatile.view.clone();
                out.emit(Event::Members { call_id, states });
            }
            Call::Leave { call_id } => self.on_leave(state, call_id, out),
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        if from == self.me || from.0 >= MEMBERS_MAX {
            return; // Not another member.
        }
        match message {
            Message::Ping {
                origin,
                number,
                states,
            } => self.on_ping(state, from, origin, number, &states, out),
            Message::PingRequest {
                target,
                number,
                states,
            } => self.on_ping_request(state, from, target, number, &states, out),
            Message::Ack {
                target,
                origin,
                number,
                states,
            } => self.on_ack(state, from, target, origin, number, &states, out),
            Message::Announce { held, states } => {
                self.merge(state, &states, out);
                let states = state.volatile.view.clone();
                out.send(from, Message::View { held, states });
            }
            Message::View { held, states } => {
                // If the sender's state has changed since the announcement, this view is outdated.
                if held == state.volatile.view.get(&from).copied() {
                    self.merge(state, &states, out);
                }
            }
            Message::Leave { states } => self.merge(state, &states, out),
            Message::Outdated { latest } => self.on_outdated(state, latest, out),
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Probe { peer, .. } => self.ping(state, peer, out),
            Timer::Direct { .. } => self.on_direct_timeout(state, out),
            Timer::Indirect { .. } => self.on_indirect_timeout(state, out),
            Timer::Suspicion { peer } => self.on_suspicion(state, peer, out),
            Timer::Announce { peer } => {
                if self.is_announced_to(&state.volatile, peer) {
                    self.announce(&state.volatile, peer, out);
                }
            }
            Timer::Exchange { after } => self.exchange(&state.volatile, after, out),
            Timer::Inquire { peer } => self.inquire(&state.volatile, peer, out),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let period = Duration::from_millis(u64::from(self.period_ms.max(5)));
        // Lifeguard §III.A: a member that may be slow itself waits longer before it suspects
        // others.
        let stretched = |health: &u8| period * (u32::from(*health) + 1);
        let (start, width) = match timer {
            Timer::Probe { health, .. } => (stretched(health), stretched(health) / 5),
            Timer::Direct { health } => (stretched(health) / 5, period / 5),
            Timer::Indirect { health } => (stretched(health) * 2 / 5, period / 5),
            Timer::Suspicion { .. } => (period * self.suspicion_periods.clamp(1, 1_000), period),
            Timer::Announce { .. } | Timer::Exchange { .. } | Timer::Inquire { .. } => {
                // The delays are spread out so that a dead member gets only a few announcements per
                // period from the whole group.
                let spread = u32::try_from(self.members.ids().len() / 2)
                    .unwrap_or(1)
                    .max(1);
                (
                    period * self.announce_periods.clamp(1, 1_000),
                    period * spread,
                )
            }
        };
        start..start + width
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let Volatile {
            view,
            updates,
            probe,
            round,
            race,
            health,
            ..
        } = &state.volatile;
        let is_live =
            |node| node != self.me && view.get(&node).is_some_and(|member| member.is_live());
        let mine = view.get(&self.me);
        let targets = probe.iter().map(|probe| probe.target);
        mine.is_some_and(|mine| {
            mine.incarnation < state.durable.next || mine.incarnation == u64::MAX
        }) && *health <= self.health_max
            && targets.chain(round.iter().copied()).all(is_live)
            && race.is_subset(round)
            && updates.iter().all(|(node, left)| {
                *node != self.me
                    && view.contains_key(node)
                    && (1..=self.update_pings).contains(left)
            })
    }

    fn call_id(call: &Call) -> Option<CallId> {
        let (Call::Members { call_id } | Call::Leave { call_id }) = call;
        Some(*call_id)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Members { call_id, .. } | Event::Left { call_id } => {
                Some((*call_id, Answer::Reply(())))
            }
            Event::Began { .. }
            | Event::Refuted { .. }
            | Event::Suspected { .. }
            | Event::Changed { .. } => None,
        }
    }
}

impl Swim {
    /// Creates a member with the default parameters, for a network with round trips below
    /// 40 ms.
    ///
    /// The parameters grow with L = ⌈log₂ N⌉ (but at least 3) for N members, and are fixed from
    /// then on. For a group that will grow, pass the expected members, and then set
    /// [`Self::members`] and [`Self::seeds`].
    ///
    /// The formulas follow memberlist (`retransmitLimit` and `suspicionTimeout` in `util.go`, and
    /// `suspicion.go`). The factors are larger, because updates here travel only on probes. The
    /// reasoning is from Das et al.:
    ///
    /// - Some member probes a crashed one within e / (e − 1) periods on average, whatever N (§3.1).
    /// - An update reaches all members in O(log N) periods, with high probability (§4.1). It
    ///   travels on 2 L pings. A suspicion must last long enough for both itself and its refutation
    ///   to spread. It lasts 3 L periods, or 12 L if it needs confirmations and gets none.
    /// - If messages arrive with probability q, a probe with k helpers fails with probability (1 −
    ///   q²)(1 − q⁴)ᵏ. At q = 0.95, adding one helper whenever the group quadruples therefore keeps
    ///   the whole group's rate of false suspicions from growing.
    ///
    /// In a group of more than 64, a member has at most (k + 1) · ⌈log N / log (k + 2)⌉ neighbours,
    /// which is 27 for 1,000 members. Each member is also the neighbour of that many others.
    pub fn new(me: NodeId, members: Group) -> Self {
        let count = members.ids().len();
        let log = count.next_power_of_two().ilog2().max(3);
        let helpers = 3 + log / 2;
        let lines = count
            .saturating_sub(1)
            .checked_ilog(helpers as usize + 2)
            .unwrap_or(0)
            + 1;
        Self {
            me,
            neighbours_max: members
                .is_large()
                .then_some(((helpers + 1) * lines) as usize),
            members,
            seeds: NodeSet::EMPTY,
            helpers,
            relays_max: RELAYS_MAX,
            updates_max: 6 * log,
            update_pings: 2 * log,
            // Poor health slows probes, but not suspicions. In a small group, too few messages
            // would then be left to carry a refutation in time.
            health_max: if count < LARGE { 0 } else { 2 },
            period_ms: 200,
            suspicion_periods: 3 * log,
            // In a small group, most members suspect concurrently, and too few remain to confirm.
            confirmations_max: if count < LARGE { 0 } else { 2 },
            announce_periods: 5,
        }
    }

    /// Returns an upper bound on the time, in milliseconds, until every running member believes
    /// that a crashed member is dead. `others` is the number of members that each member pings. The
    /// bound assumes that timers fire within their ranges. It does not rely on updates, since each
    /// member detects the crash by itself. With partial views, the bound holds only for the members
    /// that have the crashed one as a neighbour.
    ///
    /// A round pings each member once, so the crashed one may have been first in one round and last
    /// in the next. A probe takes longest at the worst local health and without an answer: see
    /// [`Machine::delay`]. Then the suspicion has to run out.
    pub fn detection_ms_max(&self, others: u64) -> u64 {
        let period = u64::from(self.period_ms.max(5));
        let stretched = period.saturating_mul(u64::from(self.health_max) + 1);
        // The longest waits for the period, the direct answer and the indirect answer, in fifths of
        // a stretched period.
        let waits = stretched.saturating_mul(6 + 1 + 2) / 5;
        let turn = waits.saturating_add(period.saturating_mul(2) / 5);
        let turns = others.saturating_mul(2).saturating_sub(1);
        let suspicion =
            (u64::from(self.suspicion_periods.clamp(1, 1_000)) + 1) * u64::from(self.timeouts(0));
        turn.saturating_mul(turns)
            .saturating_add(period.saturating_mul(suspicion))
    }

    /// Leaves the group: notifies the neighbours, and stops probing.
    fn on_leave(&self, state: &mut State<Self>, call_id: CallId, out: &mut Outbox<Self>) {
        let known: Vec<NodeId> = state.volatile.view.keys().copied().collect();
        for peer in known {
            out.cancel_timer(Timer::Suspicion { peer });
            out.cancel_timer(Timer::Announce { peer });
            out.cancel_timer(Timer::Inquire { peer });
        }
        for peer in self.seeds {
            out.cancel_timer(Timer::Announce { peer });
        }
        let volatile = &mut state.volatile;
        self.cancel_race(volatile, out);
        self.cancel_timeouts(out);
        volatile.probe = None;
        volatile.round.clear();
        volatile.updates.clear();
        if let Some(mine) = volatile.view.get_mut(&self.me) {
            mine.status = Status::Left;
        }
        let states = self.about(&state.volatile, self.me);
        out.broadcast(self.neighbours(&state.volatile), &Message::Leave { states });
        out.emit(Event::Left { call_id });
    }

    /// True if this member has left the group. It then starts no probes, and answers a ping only
    /// if that holds no newer state of it.
    fn has_left(&self, volatile: &Volatile) -> bool {
        let mine = volatile.view.get(&self.me);
        mine.is_some_and(|mine| mine.status == Status::Left)
    }
}
