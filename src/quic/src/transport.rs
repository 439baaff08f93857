//! The public types, and the thread that stands in for a busy event loop.

use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_machine::NodeId;
use quorate_udp::{Options, PublicKey, Received, Transport, Unsendable};

use crate::session::MESSAGE_BYTES_MAX;
use crate::sessions::Sessions;

/// The time without the event loop after which the stand-in takes over.
const ABSENCE: Duration = Duration::from_millis(10);
/// The interval at which the stand-in works while packets arrive. QUIC paces bursts of about 2 ms.
const BUSY_INTERVAL: Duration = Duration::from_millis(1);
/// After this many packets, acknowledgements leave at once, since their sender probably waits for
/// them. Otherwise they leave at the end of the turn, and share packets with the answers.
const BULK_PACKETS: usize = 16;

/// The QUIC transport of one node. See the [crate's documentation](crate).
#[derive(Debug)]
pub struct Quic {
    shared: Arc<Mutex<Shared>>,
    peers: Peers,
    /// The thread ends when the sender is dropped.
    stand_in: Option<(Sender<()>, JoinHandle<()>)>,
}

#[derive(Debug)]
struct Shared {
    sessions: Sessions,
    changes: Receiver<(NodeId, Change)>,
    /// The last time at which the event loop attended to the sessions.
    attended_at: Instant,
}

impl Shared {
    fn apply_changes(&mut self) {
        for (node, change) in self.changes.try_iter() {
            match change {
                Change::Address(address, key) => {
                    self.sessions.insert_peer(node, Some(address), key);
                }
                Change::Name(name, key) => {
                    self.sessions.insert_peer(node, None, key);
                    self.sessions.names.insert(node, &name);
                }
                Change::Removal => self.sessions.remove_peer(node),
            }
        }
    }

    /// Handles the packets that have arrived, and returns their number.
    fn receive(&mut self) -> io::Result<usize> {
        let packets = self.sessions.receive()?;
        // A member may have been revoked since the lock was taken, and have sent these packets
        // after that.
        self.apply_changes();
        Ok(packets)
    }
}

/// Changes the members that a running [`Quic`] knows, from any thread. A change holds for every
/// message that is sent after the call has returned, by either side. It is not stored, so after a
/// restart the [`Options`] must have it.
#[derive(Clone, Debug)]
pub struct Peers {
    changes: Sender<(NodeId, Change)>,
    waker: Waker,
}

#[derive(Debug)]
enum Change {
    Address(SocketAddr, PublicKey),
    Name(String, PublicKey),
    Removal,
}

impl Peers {
    /// Adds a member, or changes its address or key. Only a new key ends its sessions.
    pub fn insert(&self, node: NodeId, address: SocketAddr, key: PublicKey) {
        self.change(node, Change::Address(address, key));
    }

    /// Like [`Peers::insert`], with a `HOST:PORT` that is treated as in [`Options::names`].
    pub fn insert_name(&self, node: NodeId, name: &str, key: PublicKey) {
        self.change(node, Change::Name(name.into(), key));
    }

    /// Revokes a member: its sessions end, and its key is no longer accepted.
    pub fn remove(&self, node: NodeId) {
        self.change(node, Change::Removal);
    }

    fn change(&self, node: NodeId, change: Change) {
        // This fails only if the node has stopped.
        let _ = self.changes.send((node, change));
        self.waker.wake_by_ref();
    }
}

impl Quic {
    /// The longest encoded message, in bytes.
    pub const MESSAGE_BYTES_MAX: usize = MESSAGE_BYTES_MAX;

    /// Binds the node's address. Pass this function to [`start`](quorate_udp::Deployment::start),
    /// which supplies the fingerprint.
    ///
    /// # Errors
    ///
    /// If the options have no keys, the address cannot be bound, or no thread can be started.
    pub fn bind(options: &Options, fingerprint: u32) -> io::Result<Self> {
        let sessions = Sessions::bind(options, fingerprint)?;
        let (sender, changes) = mpsc::channel();
        let peers = Peers {
            changes: sender,
            waker: sessions.waker(),
        };
        let shared = Arc::new(Mutex::new(Shared {
            sessions,
            changes,
            attended_at: Instant::now(),
        }));
        let (stop, stopped) = mpsc::channel();
        let thread = thread::Builder::new()
            .name(format!("quic {}", options.node))
            .spawn({
                let shared = Arc::clone(&shared);
                move || stand_in(&shared, &stopped)
            })?;
        Ok(Self {
            shared,
            peers,
            stand_in: Some((stop, thread)),
        })
    }

    /// A handle that adds and revokes members while the node runs.
    pub fn peers(&self) -> Peers {
        self.peers.clone()
    }

    /// Locks the sessions, and applies the changes of members.
    fn lock(&self) -> io::Result<MutexGuard<'_, Shared>> {
        let panicked = |_| io::Error::other("the QUIC transport has panicked");
        let mut shared = self.shared.lock().map_err(panicked)?;
        shared.apply_changes();
        Ok(shared)
    }
}

/// Moves packets while the event loop waits for its disk. Without this, a flush would look like a
/// partition to the peers, and a transfer would advance by one paced burst in each turn. The loop
/// does the work itself when it can, because a handover between threads costs CPU time.
fn stand_in(shared: &Mutex<Shared>, stopped: &Receiver<()>) {
    let mut pause = ABSENCE;
    // The loop holds the lock while it waits, so this thread sleeps in an idle node.
    while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)
        && let Ok(mut shared) = shared.lock()
    {
        pause = ABSENCE;
        if shared.attended_at.elapsed() < ABSENCE {
            continue;
        }
        // If the socket has failed, the loop finds that out when it returns.
        let packets = shared.receive().unwrap_or(0);
        shared.sessions.transmit();
        pause = match shared.sessions.time_to_next_timer() {
            _ if packets > 0 => BUSY_INTERVAL,
            timer => timer.unwrap_or(ABSENCE).clamp(BUSY_INTERVAL, ABSENCE),
        };
    }
}

// `send` and `flush` cannot report a poisoned lock. The next `wait` or `receive` does.
impl Transport for Quic {
    fn send(&mut self, to: NodeId, message: &[u8]) -> Result<(), Unsendable> {
        if message.len() > MESSAGE_BYTES_MAX {
            return Err(Unsendable::TooLong(
                "QUIC carries 5 MiB in a message; use smaller values, or split the message",
            ));
        }
        self.lock()
            .map_or(Ok(()), |mut shared| shared.sessions.send(to, message))
    }

    fn flush(&mut self) {
        if let Ok(mut shared) = self.lock() {
            shared.sessions.transmit();
        }
    }

    fn receive(&mut self, deliver: &mut dyn FnMut(Received<'_>)) -> io::Result<()> {
        let mut shared = self.lock()?;
        if shared.receive()? >= BULK_PACKETS {
            shared.sessions.transmit();
        }
        shared.sessions.deliver(deliver);
        shared.attended_at = Instant::now();
        Ok(())
    }

    fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let mut shared = self.lock()?;
        shared.sessions.wait(timeout)?;
        shared.attended_at = Instant::now();
        Ok(())
    }

    fn waker(&self) -> Waker {
        self.peers.waker.clone()
    }

    fn message_bytes_max(&self) -> usize {
        MESSAGE_BYTES_MAX
    }
}

impl Drop for Quic {
    /// Waits for the stand-in, so that the address is free when this returns.
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.stand_in.take() {
            drop(stop);
            // Its panic has been printed already.
            let _ = thread.join();
        }
        if let Ok(mut shared) = self.shared.lock() {
            shared.sessions.close_where(|_| true);
        }
    }
}
