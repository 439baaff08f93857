//! The plain transport. Numbers in a datagram are little-endian.
//!
//! | bytes | content |
//! |---|---|
//! | 4 | CRC-32 of the rest |
//! | 4 | the cluster's fingerprint |
//! | 8, 8 | the sender and the receiver |
//! | 2, any | the length of a message, and the message; repeated |

use std::collections::BTreeMap;
use std::io;
use std::task::Waker;
use std::time::Duration;

use quorate_machine::NodeId;

use crate::names::Names;
use crate::network::{Received, Transport, Unsendable};
use crate::options::Options;
use crate::socket::{Route, Socket};

const HEADER_BYTES: usize = 24;
/// Messages share a datagram up to this length, which IP need not fragment on an Ethernet.
const SHARED_BYTES_MAX: usize = 1400;
/// Further datagrams wait for the next *turn* (iteration of the event loop), so that a flood cannot
/// starve timers and client requests.
const DATAGRAMS_PER_TURN_MAX: usize = 256;

/// Plain UDP datagrams, without encryption, authentication or congestion control. Anyone who can
/// reach the socket can act as any node, so use it only on a network that you trust.
#[derive(Debug)]
pub struct Udp {
    socket: Socket,
    node: NodeId,
    fingerprint: u32,
    /// A datagram leaves from the address at which its receiver last called this node.
    peers: BTreeMap<NodeId, Route>,
    names: Names,
    /// For each receiver, the messages of its next datagram with their lengths.
    queued: BTreeMap<NodeId, Vec<u8>>,
    buffer: Vec<u8>,
}

impl Udp {
    /// The longest encoded message. IP splits one of over 1,400 bytes into fragments, and the loss
    /// of any fragment loses the message.
    pub const MESSAGE_BYTES_MAX: u16 = 65_000;

    /// Binds the node's address. Pass this function to [`start`](crate::Deployment::start), which
    /// supplies the fingerprint.
    ///
    /// # Errors
    ///
    /// If the address cannot be bound.
    pub fn bind(options: &Options, fingerprint: u32) -> io::Result<Self> {
        let local = None;
        let route = |(&peer, &remote)| (peer, Route { remote, local });
        let socket = Socket::bind(options.listen_address()?)?;
        let mut names = Names::new(socket.waker());
        for (&peer, name) in &options.names {
            names.insert(peer, name);
        }
        Ok(Self {
            socket,
            names,
            node: options.node,
            fingerprint,
            peers: options.peers.iter().map(route).collect(),
            queued: BTreeMap::new(),
            buffer: vec![0; 1 << 16],
        })
    }

    fn send_datagram(&mut self, to: NodeId, messages: &[u8]) {
        let mut datagram = Vec::with_capacity(HEADER_BYTES + messages.len());
        datagram.extend([0; 4]);
        datagram.extend(self.fingerprint.to_le_bytes());
        datagram.extend(self.node.0.to_le_bytes());
        datagram.extend(to.0.to_le_bytes());
        datagram.extend(messages);
        let checksum = crc32fast::hash(&datagram[4..]);
        datagram[..4].copy_from_slice(&checksum.to_le_bytes());
        self.socket.send(&datagram, self.peers[&to]);
    }

    /// Returns the sender and the messages of a datagram, or the reason to drop it.
    fn parse<'a>(&self, mut rest: &'a [u8]) -> Result<(NodeId, Vec<&'a [u8]>), &'static str> {
        if u32::from_le_bytes(take(&mut rest)?) != crc32fast::hash(rest) {
            return Err(MALFORMED);
        }
        if u32::from_le_bytes(take(&mut rest)?) != self.fingerprint {
            return Err("it is of another cluster, protocol or version, or has other settings");
        }
        let from = NodeId(u64::from_le_bytes(take(&mut rest)?));
        if from == self.node || !self.peers.contains_key(&from) {
            return Err("its sender is not among the peers");
        }
        if NodeId(u64::from_le_bytes(take(&mut rest)?)) != self.node {
            return Err("it is meant for another node, so its sender has a wrong address");
        }
        let mut messages = Vec::new();
        while !rest.is_empty() {
            let length = usize::from(u16::from_le_bytes(take(&mut rest)?));
            messages.push(rest.split_off(..length).ok_or(MALFORMED)?);
        }
        Ok((from, messages))
    }
}

const MALFORMED: &str = "it is damaged, or is not a plain datagram of quorate";

fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], &'static str> {
    let (first, after) = rest.split_first_chunk().ok_or(MALFORMED)?;
    *rest = after;
    Ok(*first)
}

impl Transport for Udp {
    fn send(&mut self, to: NodeId, message: &[u8]) -> Result<(), Unsendable> {
        let length = u16::try_from(message.len())
            .ok()
            .filter(|length| *length <= Self::MESSAGE_BYTES_MAX)
            .ok_or(Unsendable::TooLong(
                "a datagram holds 65,000 bytes; for longer messages, use the QUIC transport",
            ))?;
        if !self.peers.contains_key(&to) {
            // Until its name resolves, a peer is like one that is down.
            return self
                .names
                .contains(to)
                .then_some(())
                .ok_or(Unsendable::UnknownPeer);
        }
        let mut queued = self.queued.remove(&to).unwrap_or_default();
        if !queued.is_empty() && HEADER_BYTES + queued.len() + 2 + message.len() > SHARED_BYTES_MAX
        {
            self.send_datagram(to, &queued);
            queued.clear();
        }
        queued.extend(length.to_le_bytes());
        queued.extend(message);
        self.queued.insert(to, queued);
        Ok(())
    }

    fn flush(&mut self) {
        while let Some((to, messages)) = self.queued.pop_first() {
            self.send_datagram(to, &messages);
        }
    }

    fn receive(&mut self, deliver: &mut dyn FnMut(Received<'_>)) -> io::Result<()> {
        self.socket.report(deliver);
        for (peer, remote) in self.names.changes() {
            let local = None;
            self.peers.insert(peer, Route { remote, local });
        }
        for _ in 0..DATAGRAMS_PER_TURN_MAX {
            let Some((length, route)) = self.socket.receive(&mut self.buffer)? else {
                break;
            };
            match self.parse(&self.buffer[..length]) {
                Ok((from, messages)) => {
                    let entry = self.peers.entry(from);
                    entry.and_modify(|peer| peer.local = route.local);
                    for message in messages {
                        deliver(Received::Message(from, message));
                    }
                }
                Err(reason) => deliver(Received::Dropped(route.remote, reason)),
            }
        }
        Ok(())
    }

    fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        self.socket.wait(timeout)
    }

    fn waker(&self) -> Waker {
        self.socket.waker()
    }

    fn message_bytes_max(&self) -> usize {
        Self::MESSAGE_BYTES_MAX.into()
    }
}
