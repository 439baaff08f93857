//! UDP proxies between the nodes, which make partitions and slow links without any privilege.
//!
//! Each node listens at a private address, and its peers know only that of its proxy. A datagram
//! for a node arrives at that node's proxy, and leaves from the sender's. So each node sees its
//! peers at the addresses in its config file.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorate_machine::NodeId;

use crate::partition::Partition;

/// The time within which a proxy notices that it is to stop.
const POLL: Duration = Duration::from_millis(100);
/// The time that each datagram takes on a slow link, while the later ones wait.
const SLOW_DATAGRAM: Duration = Duration::from_millis(4);

/// One proxy for each node. Dropping this value stops them.
pub(super) struct Proxies {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    sockets: Vec<UdpSocket>,
    private: Vec<SocketAddr>,
    partition: Mutex<Partition>,
    /// For each node, true if the link to it is slow.
    is_slow: Vec<AtomicBool>,
    dropped: AtomicU64,
    is_stopping: AtomicBool,
}

impl Proxies {
    pub(super) fn start(host: IpAddr, nodes: usize) -> io::Result<Self> {
        let bind = || -> io::Result<Vec<UdpSocket>> {
            (0..nodes).map(|_| UdpSocket::bind((host, 0))).collect()
        };
        let sockets = bind()?;
        let private = bind()?
            .iter()
            .map(UdpSocket::local_addr)
            .collect::<io::Result<_>>()?;
        let mut proxies = Self {
            shared: Arc::new(Shared {
                sockets,
                private,
                partition: Mutex::default(),
                is_slow: (0..nodes).map(|_| AtomicBool::new(false)).collect(),
                dropped: AtomicU64::new(0),
                is_stopping: AtomicBool::new(false),
            }),
            threads: Vec::new(),
        };
        for node in 0..nodes {
            let shared = Arc::clone(&proxies.shared);
            shared.sockets[node].set_read_timeout(Some(POLL))?;
            let thread = thread::Builder::new().spawn(move || shared.forward_to(node))?;
            proxies.threads.push(thread);
        }
        Ok(proxies)
    }

    /// The address at which the others reach a node.
    pub(super) fn public_address(&self, node: usize) -> io::Result<SocketAddr> {
        self.shared.sockets[node].local_addr()
    }

    /// The address at which a node listens.
    pub(super) fn private_address(&self, node: usize) -> SocketAddr {
        self.shared.private[node]
    }

    pub(super) fn set(&self, partition: Partition) {
        *self
            .shared
            .partition
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = partition;
    }

    /// Makes the link to one node slow, and all others fast.
    pub(super) fn slow_down(&self, victim: Option<usize>) {
        for (node, is_slow) in self.shared.is_slow.iter().enumerate() {
            is_slow.store(victim == Some(node), Ordering::Relaxed);
        }
    }

    /// The number of datagrams that partitions have dropped.
    pub(super) fn dropped(&self) -> u64 {
        self.shared.dropped.load(Ordering::Relaxed)
    }
}

impl Shared {
    fn forward_to(&self, to: usize) {
        let mut buffer = vec![0; 1 << 16];
        while !self.is_stopping.load(Ordering::Relaxed) {
            let Ok((length, source)) = self.sockets[to].recv_from(&mut buffer) else {
                continue;
            };
            let Some(from) = self.private.iter().position(|address| *address == source) else {
                continue;
            };
            let partition = *self
                .partition
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            if partition.drops(NodeId(from as u64), NodeId(to as u64)) {
                self.dropped.fetch_add(1, Ordering::Relaxed);
            } else {
                if self.is_slow[to].load(Ordering::Relaxed) {
                    thread::sleep(SLOW_DATAGRAM);
                }
                // A datagram that cannot be sent is lost, as on any network.
                let _ = self.sockets[from].send_to(&buffer[..length], self.private[to]);
            }
        }
    }
}

impl Drop for Proxies {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
