//! Transports on simulated sockets, with a simulated clock, joined by links that delay and lose.
//!
//! A running transport is named by the number of its address, which is usually its member's id.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use fastrand::Rng;
use quorate_machine::NodeId;
use quorate_runtime::net::{DATAGRAM_BYTES_MAX, Received, Refusal, SecretKey, Socket, Transport};
use quorate_runtime::{Identity, Start, open_journal};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
const FIRST_PORT: u16 = 7000;
/// The longest wait in the queue of a link. Further datagrams are dropped.
const QUEUE_MAX: Duration = ms(50);

pub(crate) const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// The identity of `node` in cluster 7.
pub(crate) fn identity(node: u64) -> Identity {
    Identity {
        cluster: 7,
        protocol: "register/1".into(),
        parameters_digest: 0x0403_0201,
        revisions: 0..=0,
        node: NodeId(node),
    }
}

pub(crate) fn address(node: u64) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, 1], FIRST_PORT + u16::try_from(node).unwrap()))
}

pub(crate) fn secret(node: u64) -> SecretKey {
    let mut seed = [1; 32];
    seed[..8].copy_from_slice(&node.to_le_bytes());
    SecretKey::from_seed(&seed)
}

/// A message that does not compress, and that differs for each seed.
pub(crate) fn text(seed: u64, length: usize) -> String {
    let mut rng = Rng::with_seed(seed);
    // The block is longer than any message that is compressed.
    let block: String = (0..length.min(4999)).map(|_| rng.char('!'..='~')).collect();
    let mut text = block.repeat(length / block.len().max(1) + 1);
    text.truncate(length);
    text
}

#[derive(Debug, Default)]
pub(crate) struct SimulatedSocket {
    inbox: VecDeque<(SocketAddr, Vec<u8>)>,
    outbox: Vec<(SocketAddr, Vec<u8>)>,
}

impl Socket for SimulatedSocket {
    fn receive(&mut self, mut buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let (from, datagram) = self.inbox.pop_front().ok_or(io::ErrorKind::WouldBlock)?;
        Ok((buffer.write(&datagram)?, from))
    }

    fn send(&mut self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        assert!(datagram.len() <= DATAGRAM_BYTES_MAX);
        self.outbox.push((to, datagram.to_vec()));
        Ok(())
    }
}

/// Gives a transport the roster of the journal in `data`.
pub(crate) fn with_roster(node: Transport, id: u64, data: &Path, start: Start) -> Transport {
    let roster = open_journal::<u64>(data, &identity(id), start)
        .unwrap()
        .roster;
    node.with_roster(roster)
}

/// The properties of the link from each node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    pub(crate) delay: Duration,
    /// The longest further delay, which reorders datagrams.
    pub(crate) jitter: Duration,
    pub(crate) bytes_per_second: u32,
    pub(crate) lost_percent: u8,
    pub(crate) repeated_percent: u8,
}

impl Link {
    /// 100 Mbit/s with a round trip of 10 ms.
    pub(crate) const GOOD: Self = Self {
        delay: ms(5),
        jitter: Duration::ZERO,
        bytes_per_second: 12_500_000,
        lost_percent: 0,
        repeated_percent: 0,
    };
}

#[derive(Clone, Debug)]
pub(crate) struct Packet {
    pub(crate) sent_at: Duration,
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) bytes: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) at: Duration,
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) message: String,
}

struct Running {
    transport: Transport,
    started_at: Duration,
    /// The time at which the node's link has sent all queued packets.
    link_free_at: Duration,
}

pub(crate) struct Network {
    pub(crate) now: Duration,
    pub(crate) link: Link,
    /// Every datagram that was sent, even if it was lost.
    pub(crate) packets: Vec<Packet>,
    pub(crate) deliveries: Vec<Delivery>,
    pub(crate) rng: Rng,
    members: u64,
    running: BTreeMap<u64, Running>,
    /// The datagrams under way, by their times of arrival.
    in_flight: BTreeMap<Duration, Vec<Packet>>,
}

impl Network {
    /// Creates a cluster of the given size, in which no member runs yet.
    pub(crate) fn new(members: u64, seed: u64) -> Self {
        Self {
            now: Duration::ZERO,
            link: Link::GOOD,
            packets: Vec::new(),
            deliveries: Vec::new(),
            rng: Rng::with_seed(seed),
            members,
            running: BTreeMap::new(),
            in_flight: BTreeMap::new(),
        }
    }

    /// Two members with keys, and with a session that n0 has opened.
    pub(crate) fn pair(seed: u64) -> Self {
        let mut network = Self::new(2, seed);
        network.start_with_keys(0);
        network.start_with_keys(1);
        network.assert_carries(0, 1);
        network.assert_carries(1, 0);
        network.run(ms(100));
        network
    }

    /// A transport without keys.
    pub(crate) fn transport(&mut self, identity: &Identity) -> Transport {
        let members = (0..self.members).map(|id| (NodeId(id), address(id)));
        let socket = SimulatedSocket::default();
        Transport::with_socket(
            Box::new(socket),
            identity,
            members.collect(),
            self.rng.u64(..),
        )
    }

    /// A transport that knows the public keys of all members.
    pub(crate) fn transport_with_key(&mut self, identity: &Identity, own: SecretKey) -> Transport {
        let public = (0..self.members).map(|id| (NodeId(id), secret(id).public()));
        self.transport(identity).with_keys(own, public.collect())
    }

    /// Runs a transport at the address of `id`, in place of any that ran there.
    pub(crate) fn start(&mut self, id: u64, transport: Transport) {
        let running = Running {
            transport,
            started_at: self.now,
            link_free_at: self.now,
        };
        self.running.insert(id, running);
    }

    pub(crate) fn start_with_keys(&mut self, id: u64) {
        let transport = self.transport_with_key(&identity(id), secret(id));
        self.start(id, transport);
    }

    pub(crate) fn start_without_keys(&mut self, id: u64) {
        let transport = self.transport(&identity(id));
        self.start(id, transport);
    }

    pub(crate) fn stop(&mut self, id: u64) {
        self.running.remove(&id);
    }

    pub(crate) fn node(&mut self, id: u64) -> &mut Transport {
        let running = self.running.get_mut(&id).unwrap();
        running
            .transport
            .advance(self.now.saturating_sub(running.started_at));
        &mut running.transport
    }

    pub(crate) fn send(&mut self, from: u64, to: u64, message: &str) {
        self.node(from).send(NodeId(to), &message);
    }

    /// Takes the messages that were delivered.
    pub(crate) fn messages(&mut self) -> Vec<String> {
        self.deliveries.drain(..).map(|it| it.message).collect()
    }

    /// The reasons for which a node has dropped datagrams.
    pub(crate) fn refusals(&mut self, id: u64) -> Vec<Refusal> {
        let counters = &self.node(id).counters;
        let all = Refusal::ALL.into_iter();
        all.filter(|it| counters.dropped(*it) > 0).collect()
    }

    /// Asserts that one message arrives, once and with its sender, and that nothing else does.
    #[track_caller]
    pub(crate) fn assert_carries(&mut self, from: u64, to: u64) {
        self.send(from, to, "probe");
        self.run(ms(60));
        let ends = self.deliveries.iter().map(|it| (it.from, it.to));
        assert_eq!(ends.collect::<Vec<_>>(), [(from, to)]);
        assert_eq!(self.messages(), ["probe"]);
    }

    /// Repeats a message every 50 ms, as a machine would. Returns the time until it arrives.
    #[track_caller]
    pub(crate) fn time_to_deliver(&mut self, from: u64, to: u64, message: &str) -> Duration {
        let start = self.now;
        self.deliveries.clear();
        for _ in 0..1200 {
            self.send(from, to, message);
            self.run(ms(50));
            let mut arrived = self.deliveries.drain(..);
            if let Some(it) = arrived.find(|it| it.to == to && it.message == message) {
                return it.at.saturating_sub(start);
            }
        }
        panic!("nothing arrived in a minute");
    }

    /// Gives a datagram to a node at once, as if it came from the address of `from`.
    pub(crate) fn inject(&mut self, from: u64, to: u64, bytes: &[u8]) {
        self.inject_from(address(from), to, bytes);
    }

    pub(crate) fn inject_from(&mut self, from: SocketAddr, to: u64, bytes: &[u8]) {
        let datagram = (from, bytes.to_vec());
        self.node(to)
            .socket_mut::<SimulatedSocket>()
            .inbox
            .push_back(datagram);
        self.turn(to);
    }

    /// Sends a message, and returns the datagrams with it instead of delivering them.
    pub(crate) fn intercept(&mut self, from: u64, to: u64, message: &str) -> Vec<Vec<u8>> {
        self.send(from, to, message);
        self.node(from).flush();
        let outbox = self
            .node(from)
            .socket_mut::<SimulatedSocket>()
            .outbox
            .drain(..);
        outbox.map(|(_, bytes)| bytes).collect()
    }

    /// Lets time pass. After the start, a node runs only for a datagram or when it asks to, so a
    /// missing timer stalls it.
    pub(crate) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        let mut due: Vec<u64> = self.running.keys().copied().collect();
        loop {
            for id in due.drain(..) {
                self.turn(id);
                // QUIC may set a timer that is overdue already, but only a few times in a row.
                let mut turns = 1;
                while self.wakes_at(id).is_some_and(|at| at <= self.now) {
                    assert!(turns < 10, "n{id} loops without waiting");
                    turns += 1;
                    self.turn(id);
                }
            }
            let timers = self.running.keys().filter_map(|id| self.wakes_at(*id));
            let next = timers.chain(self.in_flight.keys().next().copied()).min();
            let Some(next) = next.filter(|next| *next <= end) else {
                self.now = end;
                return;
            };
            self.now = next;
            let ids = self.running.keys().copied();
            due.extend(ids.filter(|id| self.wakes_at(*id) == Some(next)));
            for packet in self.in_flight.remove(&next).unwrap_or_default() {
                if let Some(running) = self.running.get_mut(&packet.to) {
                    let datagram = (address(packet.from), packet.bytes);
                    running
                        .transport
                        .socket_mut::<SimulatedSocket>()
                        .inbox
                        .push_back(datagram);
                    due.push(packet.to);
                }
            }
        }
    }

    fn wakes_at(&self, id: u64) -> Option<Duration> {
        let running = &self.running[&id];
        Some(running.started_at + running.transport.wakes_at()?)
    }

    fn turn(&mut self, id: u64) {
        loop {
            match self.node(id).receive().unwrap() {
                Received::Nothing => break,
                Received::Dropped | Received::Part => {}
                Received::Message { from, message } => self.deliveries.push(Delivery {
                    at: self.now,
                    from: from.0,
                    to: id,
                    message,
                }),
            }
        }
        self.node(id).flush();
        for (to, bytes) in std::mem::take(&mut self.node(id).socket_mut::<SimulatedSocket>().outbox)
        {
            self.transmit(id, u64::from(to.port() - FIRST_PORT), bytes);
        }
    }

    fn transmit(&mut self, from: u64, to: u64, bytes: Vec<u8>) {
        let link = self.link;
        let length = u32::try_from(bytes.len()).unwrap();
        let packet = Packet {
            sent_at: self.now,
            from,
            to,
            bytes,
        };
        let free_at = &mut self.running.get_mut(&from).unwrap().link_free_at;
        if *free_at < self.now + QUEUE_MAX && link.lost_percent <= self.rng.u8(..100) {
            let sending = SECOND * length / link.bytes_per_second;
            *free_at = self.now.max(*free_at) + sending;
            for _ in 0..=u8::from(self.rng.u8(..100) < link.repeated_percent) {
                let arrival = *free_at + link.delay + link.jitter.mul_f64(self.rng.f64());
                let together = self.in_flight.entry(arrival).or_default();
                together.push(packet.clone());
            }
        }
        self.packets.push(packet);
    }
}
