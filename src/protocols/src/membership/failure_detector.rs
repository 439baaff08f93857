//! # Failure detectors
//!
//! Each node sends heartbeats to all others, and suspects a node from which no heartbeat has
//! arrived within a timeout. No node knows the right timeout in advance. So after each *mistake*,
//! when a suspected node turns out to be alive, the timeout for that node grows. If the delay of
//! heartbeats has any bound, the number of mistakes is bounded too.
//!
//! [`phi`] gives a level of suspicion instead of a verdict, computed from the regularity of earlier
//! heartbeats.
//!
//! - **Source.** Chandra, Toueg, *Unreliable Failure Detectors for Reliable Distributed Systems*,
//!   JACM 43(2), 1996: §3 completeness and accuracy, figure 10 the timeout that grows with each
//!   mistake; Hayashibara, Défago, Yared, Katayama, *The φ Accrual Failure Detector*, SRDS 2004.
//!   The tail of the normal distribution as in Akka's `PhiAccrualFailureDetector`.
//! - **Guarantees.** A node that stays down comes to be suspected permanently by all others (strong
//!   completeness). A live node is suspected only until the timeout has grown above the longest gap
//!   between that node's heartbeats (eventual strong accuracy). Once faults end, all live nodes
//!   trust each other.
//! - **Assumes.** An unknown bound on the delay of messages, and no lost messages; without these
//!   two assumptions, mistakes are still revoked, but their number is not bounded. Clocks that run
//!   at the same rate. Nodes crash, restart in another incarnation, and are not Byzantine. A
//!   message is duplicated finitely often.
//! - **Leaves out.** Sharing suspicions, and probing through other nodes first: see
//!   [`swim`](crate::membership::swim). Clocks that run at different rates: only the ratio of
//!   timeout to heartbeat interval matters. Broken links: a node is suspected for as long as the
//!   link from it is down.
//!
//! The book's page `src/book/protocols/failure_detector.md` has the properties and the limits of
//! the check, and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! n1 sends a heartbeat every 100 ms. n0 begins with a timeout of 150 ms, and adds 100 ms after
//! each mistake. Each heartbeat that arrives restarts n0's timer `Silence` for n1.
//!
//! ```text
//! ms   verdict    timeout
//! 0    Trusted    150      A heartbeat arrives. The next one will be 80 ms late.
//! 150  Suspected  150      `Silence` fires.
//! 180  Trusted    250      The late heartbeat arrives. The suspicion was a mistake.
//! 200  Trusted    250      A heartbeat arrives on time.
//! 380  Trusted    250      Another one is 80 ms late, which is no longer enough. Then n1 crashes.
//! 630  Suspected  250      `Silence` fires, and this time n0 is right.
//! ```
//!
//! If n1 restarts, its heartbeats carry a higher *incarnation*, which is its number of earlier
//! boots. n0 then trusts it again, but leaves the timeout at 250 ms, because the suspicion may have
//! been right.
//!
//! # The paper's names
//!
//! | in figure 10 | here |
//! |---|---|
//! | task 1: send "p-is-alive" | [`Timer::Heartbeat`] sends [`Message::Heartbeat`] |
//! | task 2: time out, and suspect | [`Timer::Silence`] |
//! | task 3: repent, and raise the timeout | `on_message`, below |
//! | the output, a set of suspects | [`Volatile::suspects`] |
//! | the timeout Δ for a peer | [`Detector::timeout_ms`], plus [`Detector::step_ms`] for each of [`Peer::mistakes`] |
//!
//! Incarnations are not in the paper, whose nodes never restart. Nor is [`Message::Outdated`],
//! which tells a node that has lost its disk which incarnations it has already used.

use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, Map, NodeId, NodeSet, Outbox, State};

pub mod client;
pub mod phi;

/// One node of the heartbeat failure detector.
///
/// ```
/// use quorate::protocols::membership::failure_detector::{Detector, Event};
/// use quorate::simulation::{NodeId, Simulation, ms};
///
/// let mut cluster = Simulation::of(3, Detector::new);
/// assert_eq!(cluster.run_for(ms(1_000)), []); // Heartbeats flow, and nobody is suspected.
///
/// let peer = NodeId(2);
/// cluster.crash(peer);
/// assert!(cluster.run_for(ms(1_000)).contains(&(NodeId(0), Event::Suspected { peer })));
/// cluster.restart(peer);
/// assert!(cluster.run_for(ms(1_000)).contains(&(NodeId(0), Event::Trusted { peer })));
/// ```
#[doc(alias = "HeartbeatMonitor")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Detector {
    /// This node.
    pub me: NodeId,
    /// All nodes.
    pub members: NodeSet,
    /// The interval between two heartbeats, in milliseconds. A shorter interval costs more traffic,
    /// and a longer one needs a longer timeout.
    pub heartbeat_ms: u32,
    /// The initial time without a heartbeat after which a peer is suspected, in milliseconds. If it
    /// is less than the heartbeat interval plus the network's jitter, live nodes are suspected. A
    /// larger value detects crashes later.
    pub timeout_ms: u32,
    /// The increase of the timeout after each mistake, in milliseconds. Small steps take many
    /// mistakes to adapt to a slow network, and large ones overshoot.
    pub step_ms: u32,
    /// The maximum number of times that the timeout for a peer is increased. With 0, the timeout is
    /// fixed.
    pub steps_max: u32,
}

/// Requests of the local application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Reads the suspected nodes.
    Suspects { call_id: CallId },
}

/// Messages between nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// The sender is alive.
    Heartbeat {
        /// The sender's number of earlier boots.
        incarnation: u64,
    },
    /// Rejects a heartbeat, because the sender has already seen this later incarnation of the
    /// receiver.
    Outdated(u64),
}

/// Timers of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Sends the next heartbeats.
    Heartbeat,
    /// Suspects a node that has been silent for too long.
    Silence {
        /// The silent node.
        peer: NodeId,
        /// The number of times this peer was wrongly suspected, which determines the timeout.
        mistakes: u32,
    },
}

/// Events for observers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// This node suspects another one.
    Suspected {
        /// The suspected node.
        peer: NodeId,
    },
    /// This node no longer suspects another one.
    Trusted {
        /// The trusted node.
        peer: NodeId,
    },
    /// The reply to [`Call::Suspects`].
    Suspects { call_id: CallId, suspects: NodeSet },
}

quorate_machine::state! {
    /// State that survives a crash.
    #[derive(Default)]
    pub struct Durable {
        /// Number of boots.
        pub starts: u64,
    }
}

/// A verdict about another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Verdict {
    /// The node is believed alive.
    Trusted,
    /// The node may have crashed.
    Suspected,
}

/// A node's knowledge of another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Peer {
    /// The present verdict.
    pub verdict: Verdict,
    /// The latest incarnation of the peer that has sent a heartbeat, or `None` if no heartbeat has
    /// arrived.
    pub incarnation: Option<u64>,
    /// The number of times the peer was wrongly suspected, capped at [`Detector::steps_max`].
    pub mistakes: u32,
}

/// State lost in a crash. A restarted node uses the initial timeout for every peer again.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// The other nodes.
    pub peers: Map<NodeId, Peer>,
    /// This node's number of earlier boots.
    pub incarnation: u64,
}

impl Volatile {
    /// The suspected nodes.
    pub fn suspects(&self) -> NodeSet {
        let peers = self.peers.iter();
        let suspects = peers.filter(|(_, peer)| peer.verdict == Verdict::Suspected);
        suspects.map(|(node, _)| *node).collect()
    }
}

impl Machine for Detector {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        let incarnation = durable.starts;
        durable.starts = incarnation.saturating_add(1);
        out.set_timer(Timer::Heartbeat);
        // Each peer starts out trusted, and gets a full timeout to send its first heartbeat.
        let peer = Peer {
            verdict: Verdict::Trusted,
            incarnation: None,
            mistakes: 0,
        };
        for node in self.peers() {
            Self::set_silence_timer(node, peer, out);
        }
        out.broadcast(self.peers(), &Message::Heartbeat { incarnation });
        Volatile {
            peers: self.peers().iter().map(|node| (node, peer)).collect(),
            incarnation,
        }
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        match call {
            Call::Suspects { call_id } => {
                let suspects = state.volatile.suspects();
                out.emit(Event::Suspects { call_id, suspects });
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
        let Some(peer) = state.volatile.peers.get_mut(&from) else {
            return; // Not a member.
        };
        let incarnation = match message {
            Message::Heartbeat { incarnation } => incarnation,
            // A peer can know a later incarnation of this node only if this node has lost its disk.
            // Skip past that incarnation, so that heartbeats count again.
            Message::Outdated(known) if state.volatile.incarnation < known => {
                state.volatile.incarnation = known.saturating_add(1);
                state.durable.starts = known.saturating_add(2);
                return;
            }
            Message::Outdated(_) => return,
        };
        if let Some(known) = peer.incarnation.filter(|known| incarnation < *known) {
            return out.send(from, Message::Outdated(known));
        }
        let mistakes = peer.mistakes;
        out.cancel_timer(Timer::Silence {
            peer: from,
            mistakes,
        });
        if peer.verdict == Verdict::Suspected {
            // Chandra and Toueg, figure 10, task 3: the suspicion was a mistake, so the timeout
            // grows. If the peer has restarted, however, the suspicion may have been right.
            let same_run = peer.incarnation.is_none_or(|known| known == incarnation);
            if same_run && mistakes < self.steps_max {
                peer.mistakes = mistakes + 1;
            }
            peer.verdict = Verdict::Trusted;
            out.emit(Event::Trusted { peer: from });
        }
        peer.incarnation = Some(incarnation);
        Self::set_silence_timer(from, *peer, out);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Heartbeat => {
                out.set_timer(Timer::Heartbeat);
                let incarnation = state.volatile.incarnation;
                out.broadcast(self.peers(), &Message::Heartbeat { incarnation });
            }
            Timer::Silence { peer: node, .. } => {
                if let Some(peer) = state.volatile.peers.get_mut(&node)
                    && peer.verdict == Verdict::Trusted
                {
                    peer.verdict = Verdict::Suspected;
                    out.emit(Event::Suspected { peer: node });
                }
            }
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let start = match timer {
            Timer::Heartbeat => u64::from(self.heartbeat_ms.max(1)),
            Timer::Silence { mistakes, .. } => {
                u64::from(self.timeout_ms) + u64::from(self.step_ms) * u64::from(*mistakes)
            }
        };
        Duration::from_millis(start)..Duration::from_millis(start + 1)
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let peers = &state.volatile.peers;
        let known: NodeSet = peers.keys().copied().collect();
        known == self.peers() && peers.values().all(|peer| peer.mistakes <= self.steps_max)
    }

    fn call_id(call: &Call) -> Option<CallId> {
        let Call::Suspects { call_id } = call;
        Some(*call_id)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Suspects { call_id, .. } => Some((*call_id, Answer::Reply(()))),
            Event::Suspected { .. } | Event::Trusted { .. } => None,
        }
    }
}

impl Detector {
    /// A node with the default settings: it suspects a peer after half a second of silence,
    /// and after up to ten times as long if it was mistaken before.
    pub fn new(me: NodeId, members: NodeSet) -> Self {
        Self {
            me,
            members,
            heartbeat_ms: 100,
            timeout_ms: 500,
            step_ms: 250,
            steps_max: 18,
        }
    }

    /// All other nodes.
    pub fn peers(&self) -> NodeSet {
        let mut peers = self.members;
        peers.remove(self.me);
        peers
    }

    fn set_silence_timer(node: NodeId, Peer { mistakes, .. }: Peer, out: &mut Outbox<Self>) {
        out.set_timer(Timer::Silence {
            peer: node,
            mistakes,
        });
    }
}
