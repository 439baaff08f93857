//! Faults that a node injects into its own datagrams, for tests.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use quorate_machine::NodeSet;

use crate::member::Chaos;

/// The injected faults that are currently in effect.
#[derive(Debug, Default)]
pub(super) struct InjectedFaults {
    cut: NodeSet,
    unheard: NodeSet,
    lost_percent: u8,
    delay_ms: u16,
    /// The delayed datagrams with their destinations. The key is the time at which a datagram is
    /// due, and then a counter that preserves the order of sending.
    held: BTreeMap<(Instant, u64), (Vec<u8>, SocketAddr)>,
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

    /// The members to which nothing is sent, and those from which nothing is received.
    pub(super) fn cuts(&self) -> (NodeSet, NodeSet) {
        (self.cut, self.cut.union(self.unheard))
    }

    /// True if datagrams have to be given to [`InjectedFaults::intercept`] instead of the socket.
    pub(super) fn intercepts(&self) -> bool {
        self.lost_percent != 0 || self.delay_ms != 0
    }

    /// Drops or delays a datagram.
    pub(super) fn intercept(&mut self, now: Instant, datagram: &[u8], to: SocketAddr) {
        self.count += 1;
        let drawn = getrandom::u64().unwrap_or(u64::MAX);
        if drawn % 100 < u64::from(self.lost_percent) {
            return;
        }
        let delay = Duration::from_millis((drawn >> 32) % (u64::from(self.delay_ms) + 1));
        let held = (datagram.to_vec(), to);
        self.held.insert((now + delay, self.count), held);
    }

    /// The time at which the next delayed datagram leaves.
    pub(super) fn wakes_at(&self) -> Option<Instant> {
        self.held.first_key_value().map(|((due, _), _)| *due)
    }

    /// Takes a datagram whose delay is over.
    pub(super) fn pop_due(&mut self, now: Instant) -> Option<(Vec<u8>, SocketAddr)> {
        let first = self.held.first_entry().filter(|it| it.key().0 <= now)?;
        Some(first.remove())
    }
}
