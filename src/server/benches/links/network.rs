//! The namespaces in which the nodes run, and the links between them.
//!
//! Each site has one TUN device. A thread relays IP packets between the devices, and delays them.
//! The kernel's netem could do that too, but not every kernel has it.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tun_rs::{DeviceBuilder, SyncDevice};

use super::namespace::Namespace;

pub(crate) const NODES: usize = 3;
const ADDRESSES: [Ipv4Addr; NODES] = [
    Ipv4Addr::new(10, 0, 0, 1),
    Ipv4Addr::new(10, 0, 0, 2),
    Ipv4Addr::new(10, 0, 0, 3),
];
const MTU: usize = 1500;

pub(crate) enum Network {
    /// All nodes share one namespace.
    Loopback(Namespace),
    /// Each node has a namespace of its own. The relay runs until they are dropped.
    Sites(Arc<Vec<Namespace>>),
}

impl Network {
    pub(crate) fn loopback() -> io::Result<Self> {
        Namespace::new().map(Self::Loopback)
    }

    /// Creates a site for each node, with this round trip between any two.
    pub(crate) fn sites(round_trip: Duration) -> io::Result<Self> {
        let mut namespaces = Vec::new();
        let mut devices = Vec::new();
        for address in ADDRESSES {
            let namespace = Namespace::new()?;
            let device = namespace.enter(|| DeviceBuilder::new().name("site").build_sync())?;
            device.set_nonblocking(true)?;
            namespace.ip(&format!("address add {address}/24 dev site"))?;
            // A burst that overflowed the device's queue would be lost.
            namespace.ip(&format!("link set site mtu {MTU} txqueuelen 30000 up"))?;
            namespaces.push(namespace);
            devices.push(device);
        }
        let sites = Arc::new(namespaces);
        let mut relay = Relay {
            sites: Arc::downgrade(&sites),
            devices,
            delay: round_trip / 2,
            under_way: VecDeque::new(),
        };
        thread::spawn(move || relay.run().expect("the relay works"));
        Ok(Self::Sites(sites))
    }

    pub(crate) fn namespace(&self, id: usize) -> &Namespace {
        match self {
            Self::Loopback(namespace) => namespace,
            Self::Sites(namespaces) => &namespaces[id],
        }
    }

    /// The address at which the other nodes reach a node.
    pub(crate) fn address(&self, id: usize) -> Ipv4Addr {
        match self {
            Self::Loopback(_) => Ipv4Addr::LOCALHOST,
            Self::Sites(_) => ADDRESSES[id],
        }
    }
}

struct Packet {
    to: usize,
    arrival: Instant,
    bytes: Vec<u8>,
}

struct Relay {
    sites: Weak<Vec<Namespace>>,
    devices: Vec<SyncDevice>,
    delay: Duration,
    under_way: VecDeque<Packet>,
}

impl Relay {
    /// The most packets that are read from one device before the others get their turn.
    const BATCH: usize = 32;

    fn run(&mut self) -> io::Result<()> {
        // A real link does not wait for a processor. On Linux this affects only the calling thread.
        rustix::process::setpriority_process(None, -10)?;
        while self.sites.strong_count() > 0 {
            self.wait()?;
            (0..NODES).try_for_each(|from| self.read(from))?;
            let now = Instant::now();
            let due = self
                .under_way
                .partition_point(|packet| packet.arrival <= now);
            for packet in self.under_way.drain(..due) {
                self.devices[packet.to].send(&packet.bytes)?;
            }
        }
        Ok(())
    }

    /// Waits until a packet is due or can be read.
    fn wait(&self) -> io::Result<()> {
        let timeout = match self.under_way.front() {
            Some(packet) => packet.arrival.saturating_duration_since(Instant::now()),
            // An idle relay still has to notice that the sites are gone.
            None => Duration::from_millis(100),
        };
        let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
        let mut polled: Vec<_> = self
            .devices
            .iter()
            .map(|device| PollFd::new(device, PollFlags::IN))
            .collect();
        rustix::io::retry_on_intr(|| poll(&mut polled, Some(&timeout)))?;
        Ok(())
    }

    fn read(&mut self, from: usize) -> io::Result<()> {
        let mut buffer = [0; MTU];
        for _ in 0..Self::BATCH {
            let bytes = match self.devices[from].recv(&mut buffer) {
                Ok(length) => buffer[..length].to_vec(),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            };
            if let Some(to) = destination(&bytes) {
                let arrival = Instant::now() + self.delay;
                self.under_way.push_back(Packet { to, arrival, bytes });
            }
        }
        Ok(())
    }
}

/// The node to which an IPv4 packet (RFC 791) goes. The kernel also sends some IPv6 by itself.
fn destination(packet: &[u8]) -> Option<usize> {
    let address = packet.get(16..20).filter(|_| packet[0] >> 4 == 4)?;
    (0..NODES).find(|id| ADDRESSES[*id].octets() == address)
}
