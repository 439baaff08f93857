//! The simulated socket of a node, the links between nodes, and the corruption of datagrams.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use quorate_runtime::net::Socket;

use super::schedule::Link;

/// The capacity of a socket's receive queue. Further datagrams are dropped, as an operating system
/// does.
const WAITING_MAX: usize = 512;
/// The position of the receiver's id in a datagram.
const RECEIVER: Range<usize> = 26..34;
/// The position in a datagram at which the message begins.
const MESSAGE: usize = 34;

/// A socket that the simulation fills and empties.
#[derive(Debug, Default)]
pub(super) struct SimulatedSocket {
    inbox: VecDeque<(Vec<u8>, SocketAddr)>,
    outbox: Vec<(Vec<u8>, SocketAddr)>,
}

impl SimulatedSocket {
    /// Adds a datagram to the receive queue. Returns false if the queue is full.
    pub(super) fn deliver(&mut self, datagram: Vec<u8>, from: SocketAddr) -> bool {
        let has_room = self.inbox.len() < WAITING_MAX;
        if has_room {
            self.inbox.push_back((datagram, from));
        }
        has_room
    }

    /// Takes the datagrams that were sent, with their receivers.
    pub(super) fn take_sent(&mut self) -> Vec<(Vec<u8>, SocketAddr)> {
        std::mem::take(&mut self.outbox)
    }
}

impl Socket for SimulatedSocket {
    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let (datagram, from) = self.inbox.pop_front().ok_or(ErrorKind::WouldBlock)?;
        let length = datagram.len().min(buffer.len());
        buffer[..length].copy_from_slice(&datagram[..length]);
        Ok((length, from))
    }

    fn send(&mut self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        self.outbox.push((datagram.to_vec(), to));
        Ok(())
    }
}

/// The links between all nodes, each direction on its own.
pub(super) struct Links {
    nodes: usize,
    /// The fault of each link, and the time at which it ends.
    faults: Vec<Option<(Link, Duration)>>,
    /// The last result of [`Self::turn`] for each link.
    turns: Vec<(u128, u32)>,
    /// For each link, the arrival of the last datagram that was sent [in order](Self::in_order).
    arrivals: Vec<Duration>,
}

impl Links {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            nodes,
            faults: vec![None; nodes * nodes],
            turns: vec![(0, 0); nodes * nodes],
            arrivals: vec![Duration::ZERO; nodes * nodes],
        }
    }

    /// Gives a link a fault in place of its present one.
    pub(super) fn set(&mut self, from: usize, to: usize, state: Link, until: Duration) {
        self.faults[from * self.nodes + to] = Some((state, until));
    }

    /// Heals all links.
    pub(super) fn clear(&mut self) {
        self.faults.fill(None);
    }

    pub(super) fn state(&self, from: usize, to: usize, now: Duration) -> Option<Link> {
        let (state, until) = self.faults[from * self.nodes + to]?;
        (now < until).then_some(state)
    }

    /// Lengthens the delay of a datagram so that it overtakes no other, as on a healthy link.
    pub(super) fn in_order(
        &mut self,
        from: usize,
        to: usize,
        now: Duration,
        delay: Duration,
    ) -> Duration {
        let arrival = &mut self.arrivals[from * self.nodes + to];
        *arrival = (now + delay).max(*arrival);
        arrival.saturating_sub(now)
    }

    /// Identifies the next datagram on a link by its millisecond, and its position among the
    /// datagrams of that millisecond. This does not depend on the traffic before.
    pub(super) fn turn(&mut self, from: usize, to: usize, now: Duration) -> (u128, u32) {
        let turn = &mut self.turns[from * self.nodes + to];
        let ms = now.as_millis();
        *turn = (ms, if turn.0 == ms { turn.1 + 1 } else { 0 });
        *turn
    }
}

/// Flips one bit of the message, between the header and the four bytes of the checksum. `random`
/// chooses the bit.
pub(super) fn flip_bit(datagram: &mut [u8], random: usize) {
    let length = datagram.len().saturating_sub(MESSAGE + 4);
    if length > 0 {
        datagram[MESSAGE + random / 8 % length] ^= 1 << (random % 8);
    }
}

/// Recomputes the checksum of a damaged datagram. This simulates a receiver that does not verify
/// checksums.
pub(super) fn correct_checksum(datagram: &mut [u8]) {
    if let Some((content, checksum)) = datagram.split_last_chunk_mut::<4>() {
        *checksum = crc32fast::hash(content).to_le_bytes();
    }
}

/// Rewrites the receiver's id in a misrouted datagram. This simulates a node that does not check
/// whether a datagram is meant for it.
pub(super) fn readdress(datagram: &mut [u8], to: u64) {
    if let Some(receiver) = datagram.get_mut(RECEIVER) {
        receiver.copy_from_slice(&to.to_le_bytes());
    }
    correct_checksum(datagram);
}
