//! Faults that a node injects into its own datagrams, for demonstrations and tests.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};

/// Faults to inject into a node's datagrams, for demonstrations and tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chaos {
    /// Drops all traffic between the node and the given nodes, in both directions.
    Cut(NodeSet),
    /// Drops the traffic from the given nodes. The node can still send to them.
    Deaf(NodeSet),
    /// Drops this percentage of the datagrams that the node sends, at random.
    Lose(u8),
    /// Delays each datagram that the node sends by up to this many milliseconds.
    Delay(u16),
    /// Ends all injected faults.
    Heal,
}

impl fmt::Display for Chaos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cut(others) => write!(f, "cut {others}"),
            Self::Deaf(others) => write!(f, "drop what arrives from {others}"),
            Self::Lose(percent) => write!(f, "lose {percent} % of what is sent"),
            Self::Delay(ms) => write!(f, "hold back what is sent for up to {ms} ms"),
            Self::Heal => f.write_str("heal what was broken"),
        }
    }
}

/// The injected faults that are currently in effect.
#[derive(Debug, Default)]
pub(super) struct InjectedFaults {
    cut: NodeSet,
    unheard: NodeSet,
    lost_percent: u8,
    delay_ms: u16,
    /// The delayed datagrams with their destinations. The key is the time at which a datagram is
    /// due, and then a counter that preserves the order of sending.
    held: BTreeMap<(Duration, u64), (Vec<u8>, SocketAddr)>,
    count: u64,
}

impl InjectedFaults {
    pub(super) fn inject(&mut self, chaos: Chaos) {
        match chaos {
            Chaos::Cut(others) => self.cut = others,
            Chaos::Deaf(others) => self.unheard = others,
            Chaos::Lose(percent) => self.lost_percent = percent,
            Chaos::Delay(ms) => self.delay_ms = ms,
            Chaos::Heal => {
                self.cut = NodeSet::EMPTY;
                self.unheard = NodeSet::EMPTY;
                self.lost_percent = 0;
                self.delay_ms = 0;
            }
        }
    }

    pub(super) fn drops_to(&self, to: NodeId) -> bool {
        self.cut.contains(to)
    }

    pub(super) fn drops_from(&self, from: NodeId) -> bool {
        self.cut.contains(from) || self.unheard.contains(from)
    }

    /// True if datagrams have to be given to [`InjectedFaults::intercept`] instead of the socket.
    pub(super) fn intercepts(&self) -> bool {
        self.lost_percent != 0 || self.delay_ms != 0
    }

    /// Drops or delays a datagram.
    pub(super) fn intercept(&mut self, now: Duration, datagram: &[u8], to: SocketAddr) {
        self.count += 1;
        let drawn = crate::random().unwrap_or(u64::MAX);
        if drawn % 100 < u64::from(self.lost_percent) {
            return;
        }
        let delay = Duration::from_millis((drawn >> 32) % (u64::from(self.delay_ms) + 1));
        let held = (datagram.to_vec(), to);
        self.held.insert((now + delay, self.count), held);
    }

    /// The time at which the next delayed datagram leaves.
    pub(super) fn wakes_at(&self) -> Option<Duration> {
        self.held.first_key_value().map(|((due, _), _)| *due)
    }

    /// Takes a datagram whose delay is over.
    pub(super) fn pop_due(&mut self, now: Duration) -> Option<(Vec<u8>, SocketAddr)> {
        let first = self.held.first_entry().filter(|it| it.key().0 <= now)?;
        Some(first.remove())
    }
}
