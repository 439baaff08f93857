//! Three namespaces, and the links between them.
//!
//! Each namespace has one TUN device. A thread relays IP packets between the devices, and delays,
//! limits and counts them. The kernel's netem could do part of that, but not every kernel has it.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tun_rs::{DeviceBuilder, SyncDevice};

use crate::namespace::Namespace;

pub(crate) const MEMBERS: usize = 3;
pub(crate) const ADDRESSES: [Ipv4Addr; MEMBERS] = [
    Ipv4Addr::new(10, 0, 0, 1),
    Ipv4Addr::new(10, 0, 0, 2),
    Ipv4Addr::new(10, 0, 0, 3),
];
/// The addresses that the members have after [`Network::move_member`].
pub(crate) const NEW_ADDRESSES: [Ipv4Addr; MEMBERS] = [
    Ipv4Addr::new(10, 0, 0, 11),
    Ipv4Addr::new(10, 0, 0, 12),
    Ipv4Addr::new(10, 0, 0, 13),
];

/// The port to which a TCP connection must go to be counted apart from the members' traffic.
pub(crate) const COMPETITOR_PORT: u16 = 5201;

const MTU: usize = 1500;

/// The slow links of the network. By default there are none.
#[derive(Clone, Copy, Default)]
pub(crate) struct Links {
    /// The only member whose links are slow. With `None`, the links of all members are.
    pub(crate) far: Option<usize>,
    pub(crate) round_trip: Duration,
    pub(crate) bottleneck: Option<Bottleneck>,
}

/// A rate that all slow links into one member share, with a drop-tail queue before it.
#[derive(Clone, Copy)]
pub(crate) struct Bottleneck {
    pub(crate) bits_per_second: u32,
    /// The time that a full queue takes to drain. One round trip is one bandwidth-delay product.
    pub(crate) queue: Duration,
}

/// Bytes of IP packets.
#[derive(Clone, Copy, Default)]
pub(crate) struct Bytes {
    /// All bytes that reached the link, including those that it dropped.
    pub(crate) sent: u64,
    pub(crate) dropped: u64,
}

/// The traffic on the slow links into one member.
#[derive(Clone, Copy, Default)]
pub(crate) struct Traffic {
    pub(crate) members: Bytes,
    pub(crate) competitor: Bytes,
}

/// The state that the relay shares with the scenario.
#[derive(Default)]
struct Shared {
    links: Links,
    traffic: [Traffic; MEMBERS],
    has_moved: [bool; MEMBERS],
    is_stopped: bool,
}

pub(crate) struct Network {
    pub(crate) namespaces: Vec<Namespace>,
    shared: Arc<Mutex<Shared>>,
    relay: Option<JoinHandle<()>>,
}

impl Network {
    pub(crate) fn new() -> io::Result<Self> {
        let mut namespaces = Vec::new();
        let mut devices = Vec::new();
        for address in ADDRESSES {
            let namespace = Namespace::new()?;
            let device = namespace.enter(|| DeviceBuilder::new().name("site").build_sync())?;
            device.set_nonblocking(true)?;
            namespace.ip(&format!("address add {address}/24 dev site"))?;
            // A burst that overflowed the device's queue would be lost without being counted.
            namespace.ip(&format!("link set site mtu {MTU} txqueuelen 30000 up"))?;
            namespaces.push(namespace);
            devices.push(device);
        }
        let shared = Arc::<Mutex<Shared>>::default();
        let mut relay = Relay {
            devices,
            lanes: Default::default(),
            shared: shared.clone(),
        };
        let relay = thread::spawn(move || relay.run().expect("the relay works"));
        Ok(Self {
            namespaces,
            shared,
            relay: Some(relay),
        })
    }

    /// Chooses the algorithm of all TCP connections between the namespaces that are opened later.
    pub(crate) fn set_congestion_control(&self, name: &str) -> io::Result<()> {
        let route = format!("route replace 10.0.0.0/24 dev site congctl {name}");
        self.namespaces.iter().try_for_each(|it| it.ip(&route))
    }

    pub(crate) fn address(&self, id: usize) -> Ipv4Addr {
        if lock(&self.shared).has_moved[id] {
            NEW_ADDRESSES[id]
        } else {
            ADDRESSES[id]
        }
    }

    /// Gives a member its new address. Packets to the old one then vanish without an answer.
    pub(crate) fn move_member(&self, id: usize) -> io::Result<()> {
        let namespace = &self.namespaces[id];
        namespace.ip(&format!("address delete {}/24 dev site", ADDRESSES[id]))?;
        namespace.ip(&format!("address add {}/24 dev site", NEW_ADDRESSES[id]))?;
        // Some machines let new namespaces forward packets, which would send these back.
        namespace.ip(&format!("route add blackhole {}", ADDRESSES[id]))?;
        lock(&self.shared).has_moved[id] = true;
        Ok(())
    }

    pub(crate) fn set(&self, links: Links) {
        lock(&self.shared).links = links;
    }

    /// Returns the traffic towards a member since the last call.
    pub(crate) fn take_traffic(&self, to: usize) -> Traffic {
        std::mem::take(&mut lock(&self.shared).traffic[to])
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        lock(&self.shared).is_stopped = true;
        if let Some(relay) = self.relay.take() {
            // A panic of the relay has been printed already.
            let _ = relay.join();
        }
    }
}

fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().expect("nothing panics under this lock")
}

struct Packet {
    arrival: Instant,
    bytes: Vec<u8>,
}

/// The slow links into one member.
#[derive(Default)]
struct Lane {
    under_way: VecDeque<Packet>,
    /// The time at which the last queued packet will have been transmitted.
    busy_until: Option<Instant>,
}

impl Lane {
    /// Sends a packet on its way. Returns false if the queue has no room for it.
    fn admit(&mut self, bytes: &[u8], links: Links) -> bool {
        let now = Instant::now();
        let mut departure = now;
        if let Some(bottleneck) = links.bottleneck {
            let transmission =
                Duration::from_secs(8 * bytes.len() as u64) / bottleneck.bits_per_second;
            departure = self.busy_until.unwrap_or(now).max(now) + transmission;
            if departure - now > bottleneck.queue {
                return false;
            }
            self.busy_until = Some(departure);
        }
        let arrival = departure + links.round_trip / 2;
        self.under_way.push_back(Packet {
            arrival,
            bytes: bytes.to_vec(),
        });
        true
    }
}

struct Relay {
    devices: Vec<SyncDevice>,
    lanes: [Lane; MEMBERS],
    shared: Arc<Mutex<Shared>>,
}

impl Relay {
    /// The most packets that are read from one device, or written to one, before the others get
    /// their turn.
    const BATCH: usize = 32;

    fn run(&mut self) -> io::Result<()> {
        // A real link does not wait for a processor. On Linux this affects only the calling thread.
        rustix::process::setpriority_process(None, -10)?;
        while !lock(&self.shared).is_stopped {
            for from in self.wait()? {
                self.read(from)?;
            }
            self.deliver()?;
        }
        Ok(())
    }

    /// Waits until a packet is due or can be read. Returns the members whose devices have one.
    fn wait(&self) -> io::Result<Vec<usize>> {
        let next = self.lanes.iter().filter_map(|it| it.under_way.front());
        let timeout = next
            .map(|it| it.arrival.saturating_duration_since(Instant::now()))
            .min();
        // An idle relay still has to notice that it is stopped.
        let timeout = timeout.unwrap_or(Duration::from_millis(100));
        let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
        let devices = self.devices.iter();
        let mut polled: Vec<_> = devices.map(|it| PollFd::new(it, PollFlags::IN)).collect();
        rustix::io::retry_on_intr(|| poll(&mut polled, Some(&timeout)))?;
        Ok((0..MEMBERS)
            .filter(|id| !polled[*id].revents().is_empty())
            .collect())
    }

    fn read(&mut self, from: usize) -> io::Result<()> {
        let mut buffer = [0; MTU];
        for _ in 0..Self::BATCH {
            match self.devices[from].recv(&mut buffer) {
                Ok(length) => self.route(from, &buffer[..length])?,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn route(&mut self, from: usize, packet: &[u8]) -> io::Result<()> {
        let Some(to) = destination(packet) else {
            return Ok(());
        };
        let mut shared = lock(&self.shared);
        let links = shared.links;
        let is_near = links.far.is_some_and(|far| far != from && far != to);
        if is_near || links.round_trip.is_zero() {
            drop(shared);
            return self.devices[to].send(packet).map(drop);
        }
        let traffic = &mut shared.traffic[to];
        let bytes = if is_competitor(packet) {
            &mut traffic.competitor
        } else {
            &mut traffic.members
        };
        bytes.sent += packet.len() as u64;
        if !self.lanes[to].admit(packet, links) {
            bytes.dropped += packet.len() as u64;
        }
        Ok(())
    }

    fn deliver(&mut self) -> io::Result<()> {
        let now = Instant::now();
        for (lane, device) in self.lanes.iter_mut().zip(&self.devices) {
            let batch = lane.under_way.iter().take(Self::BATCH);
            let due = batch.take_while(|it| it.arrival <= now).count();
            for packet in lane.under_way.drain(..due) {
                device.send(&packet.bytes)?;
            }
        }
        Ok(())
    }
}

/// The member to which an IPv4 packet (RFC 791) goes. The kernel also sends some IPv6 by itself.
fn destination(packet: &[u8]) -> Option<usize> {
    let address = packet.get(16..20).filter(|_| packet[0] >> 4 == 4)?;
    (0..MEMBERS)
        .find(|id| ADDRESSES[*id].octets() == address || NEW_ADDRESSES[*id].octets() == address)
}

fn is_competitor(packet: &[u8]) -> bool {
    const TCP: u8 = 6;
    let header = 4 * usize::from(packet[0] & 0xf);
    packet[9] == TCP && packet.get(header + 2..header + 4) == Some(&COMPETITOR_PORT.to_be_bytes())
}
