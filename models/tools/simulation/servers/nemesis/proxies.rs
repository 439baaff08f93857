//! UDP proxies between the members.
//!
//! Each member listens at an address that the others do not know. They know the address of its
//! proxy, which forwards datagrams late, twice, or not at all.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use fastrand::Rng;
use quorate_runtime::net::DATAGRAM_BYTES_MAX;
use quorate_server::command::loopback::Host;

use super::faults::NetworkFaults;

/// The proxies of all members. Dropping this value stops them.
pub(super) struct Proxies {
    addresses: Vec<SocketAddr>,
    members: Vec<SocketAddr>,
    faults: Arc<Mutex<NetworkFaults>>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Proxies {
    pub(super) fn start(count: usize, seed: u64) -> io::Result<Self> {
        let sockets = sockets(count)?;
        let held = self::sockets(count)?;
        let addresses = |sockets: &[UdpSocket]| -> io::Result<Vec<SocketAddr>> {
            sockets.iter().map(UdpSocket::local_addr).collect()
        };
        let mut proxies = Self {
            addresses: addresses(&sockets)?,
            members: addresses(&held)?,
            faults: Arc::default(),
            stop: Arc::default(),
            threads: Vec::new(),
        };
        drop(held);
        let sockets = Arc::new(sockets);
        for to in 0..count {
            let mut proxy = Proxy {
                to,
                sockets: Arc::clone(&sockets),
                members: proxies.members.clone(),
                faults: Arc::clone(&proxies.faults),
                rng: Rng::with_seed(seed + to as u64),
                delayed: BinaryHeap::new(),
            };
            let stop = Arc::clone(&proxies.stop);
            proxies.threads.push(thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    proxy.forward();
                }
            }));
        }
        Ok(proxies)
    }

    /// The addresses at which the members know each other.
    pub(super) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The address at which a member listens.
    pub(super) fn member(&self, id: usize) -> SocketAddr {
        self.members[id]
    }

    pub(super) fn set(&self, faults: NetworkFaults) {
        *lock(&self.faults) = faults;
    }
}

impl Drop for Proxies {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A panic was printed already.
            let _ = thread.join();
        }
    }
}

/// A datagram that is held back. Datagrams are ordered by the time at which they are due.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Delayed {
    due: Instant,
    from: usize,
    datagram: Vec<u8>,
}

/// The proxy of one member.
struct Proxy {
    to: usize,
    sockets: Arc<Vec<UdpSocket>>,
    members: Vec<SocketAddr>,
    faults: Arc<Mutex<NetworkFaults>>,
    rng: Rng,
    delayed: BinaryHeap<Reverse<Delayed>>,
}

impl Proxy {
    /// Forwards the datagrams that are due, and the next one that arrives soon.
    fn forward(&mut self) {
        while let Some(Reverse(Delayed { due, .. })) = self.delayed.peek()
            && *due <= Instant::now()
            && let Some(Reverse(Delayed { from, datagram, .. })) = self.delayed.pop()
        {
            self.send(from, &datagram);
        }
        let wait = Duration::from_millis(if self.delayed.is_empty() { 100 } else { 1 });
        self.sockets[self.to]
            .set_read_timeout(Some(wait))
            .expect("the time is not zero");
        // One byte more than the longest datagram of a member.
        let mut datagram = [0; DATAGRAM_BYTES_MAX + 1];
        let Ok((length, source)) = self.sockets[self.to].recv_from(&mut datagram) else {
            return; // No datagram arrived, or an earlier one found no receiver.
        };
        let Some(from) = self.members.iter().position(|member| *member == source) else {
            return;
        };
        let faults = lock(&self.faults).clone();
        if self.rng.u32(..100) < faults.loss || faults.cut.contains(&(from, self.to)) {
            return;
        }
        let copies = 1 + usize::from(self.rng.u32(..100) < faults.duplication);
        for _ in 0..copies {
            if faults.delay_ms == 0 {
                self.send(from, &datagram[..length]);
                continue;
            }
            let delay = Duration::from_millis(self.rng.u64(..=faults.delay_ms));
            let delayed = Delayed {
                due: Instant::now() + delay,
                from,
                datagram: datagram[..length].to_vec(),
            };
            self.delayed.push(Reverse(delayed));
        }
    }

    /// Forwards a datagram from the socket of the sender's proxy, because the receiver knows the
    /// sender by that address. A failed send counts as a lost datagram.
    fn send(&self, from: usize, datagram: &[u8]) {
        let _ = self.sockets[from].send_to(datagram, self.members[self.to]);
    }
}

fn sockets(count: usize) -> io::Result<Vec<UdpSocket>> {
    let socket = |_| Host::draw()?.bind(UdpSocket::bind);
    (0..count).map(socket).collect()
}

/// Locks the mutex even if it is poisoned. This is safe because each write replaces the whole
/// value.
fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
