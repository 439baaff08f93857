//! The interface to a transport, and the counters and logs that all transports share.

pub(crate) mod guarded;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::task::Waker;
use std::time::Duration;

use quorate_machine::NodeId;
use tracing::{error, info, warn};

use crate::companion::PREFIX;
use guarded::Guarded;

/// A peer is silent once it has ignored this many messages, over at least this time. The time
/// alone would not do, because a protocol need not answer every message.
const SILENT_AFTER_MESSAGES: u64 = 10;
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// Carries encoded messages between nodes. It may lose, repeat or reorder them, as the model
/// checker assumes, but must not alter them or their sender.
pub trait Transport: Send {
    /// Sends a message, or queues it until the next [`Transport::flush`].
    ///
    /// # Errors
    ///
    /// If no such message can ever be delivered. Mere loss is no error.
    fn send(&mut self, to: NodeId, message: &[u8]) -> Result<(), Unsendable>;

    /// Sends what is queued. The loop calls this at least once in every *turn*, that is, in each of
    /// its iterations.
    fn flush(&mut self);

    /// Passes what has arrived to `deliver`, without blocking. It must return after a bounded
    /// amount of work, even during a flood.
    ///
    /// # Errors
    ///
    /// If the socket has failed for good.
    fn receive(&mut self, deliver: &mut dyn FnMut(Received<'_>)) -> io::Result<()>;

    /// Blocks until the transport has work for another turn, its waker is woken, or `timeout` has
    /// passed. It may return early.
    ///
    /// # Errors
    ///
    /// If the socket has failed for good.
    fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()>;

    /// A waker that ends the current [`Transport::wait`], or else the next one.
    fn waker(&self) -> Waker;

    /// The length of the longest message that [`Transport::send`] takes. The default is no limit.
    fn message_bytes_max(&self) -> usize {
        usize::MAX
    }
}

/// Something that a [`Transport`] has received.
#[derive(Clone, Copy, Debug)]
pub enum Received<'a> {
    /// An encoded message, after its sender.
    Message(NodeId, &'a [u8]),
    /// The source of a datagram that was dropped, and the reason. Each reason is logged once.
    Dropped(SocketAddr, &'static str),
    /// Datagrams that the operating system did not send. Each kind of error is logged once.
    Unsent {
        /// The receiver of the first of them.
        to: SocketAddr,
        /// The error that they share.
        error: &'a io::Error,
        /// Their number.
        count: u64,
    },
}

/// The reason why a [`Transport`] cannot carry a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Unsendable {
    /// The message exceeds the transport's limit. The text names that limit, and what to do.
    #[error("{0}")]
    TooLong(&'static str),
    /// The transport does not know the receiver.
    #[error("the receiver has no address: add it to the peers")]
    UnknownPeer,
}

/// The counters of a node since it started.
#[derive(Clone, Debug, Default)]
pub struct Statistics {
    /// Messages that the transport has accepted, whether or not they arrived.
    pub messages_sent: u64,
    /// Messages that were passed to the machine.
    pub messages_received: u64,
    /// Messages that were not sent, because they were too long or had an unknown receiver.
    pub messages_unsendable: u64,
    /// Received messages that do not fit the machine's type.
    pub messages_undecodable: u64,
    /// Received datagrams that were malformed, or did not come from this cluster.
    pub datagrams_dropped: u64,
    /// Datagrams that the operating system did not send, as when a firewall forbids it.
    pub datagrams_unsent: u64,
    /// The peers that have ignored at least ten messages, for at least three seconds.
    pub silent_peers: BTreeSet<NodeId>,
    /// The commits and snapshots of the journal.
    pub journal: quorate_journal::Statistics,
}

/// The messages that were sent to a peer since it was last heard.
struct Unanswered {
    since: Duration,
    count: u64,
}

/// A problem that is logged only the first time, so that a flood cannot fill the log.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    Unsendable(NodeId, Unsendable),
    Undecodable(NodeId),
    Dropped(&'static str),
    Unsent(Option<i32>),
}

/// The transport of a node, with its counters and logs.
pub(crate) struct Network {
    node: NodeId,
    transport: Box<dyn Transport>,
    pub(crate) guard: Guarded,
    /// The messages for the companion that have arrived in this turn.
    pub(crate) for_companion: Vec<(NodeId, Vec<u8>)>,
    statistics: Statistics,
    unanswered: BTreeMap<NodeId, Unanswered>,
    logged: BTreeSet<Problem>,
}

impl Network {
    pub(crate) fn new(node: NodeId, transport: Box<dyn Transport>, guard: Guarded) -> Self {
        Self {
            node,
            transport,
            guard,
            for_companion: Vec::new(),
            statistics: Statistics::default(),
            unanswered: BTreeMap::new(),
            logged: BTreeSet::new(),
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        self.node
    }

    pub(crate) fn statistics(&self) -> Statistics {
        self.statistics.clone()
    }

    pub(crate) fn send(&mut self, peer: NodeId, message: &[u8], now: Duration) {
        let node = self.node;
        let sent = self.guard.send(&mut *self.transport, peer, message, now);
        if let Err(reason) = sent {
            self.statistics.messages_unsendable += 1;
            if self.logged.insert(Problem::Unsendable(peer, reason)) {
                error!(%node, %peer, bytes = message.len(), "cannot send a message: {reason}");
            }
            return;
        }
        self.statistics.messages_sent += 1;
        let first = Unanswered {
            since: now,
            count: 0,
        };
        let unanswered = self.unanswered.entry(peer).or_insert(first);
        unanswered.count += 1;
        if unanswered.count >= SILENT_AFTER_MESSAGES
            && now >= unanswered.since + SILENT_AFTER
            && self.statistics.silent_peers.insert(peer)
        {
            warn!(%node, %peer, "the peer does not answer");
        }
    }

    pub(crate) fn send_to_companion(&mut self, peer: NodeId, message: &[u8]) {
        let message = [PREFIX, message].concat();
        self.guard.send_aside(&mut *self.transport, peer, &message);
    }

    /// Passes each message that has arrived to `decode`, whose error says why it does not fit.
    pub(crate) fn receive(
        &mut self,
        decode: &mut dyn FnMut(NodeId, &[u8]) -> Result<(), String>,
    ) -> io::Result<()> {
        let node = self.node;
        self.transport.receive(&mut |received| match received {
            Received::Message(peer, bytes) => {
                if !self.guard.receive(peer, bytes) {
                    return;
                }
                if let Some(message) = bytes.strip_prefix(PREFIX) {
                    return self.for_companion.push((peer, message.into()));
                }
                self.unanswered.remove(&peer);
                if self.statistics.silent_peers.remove(&peer) {
                    info!(%node, %peer, "the peer answers again");
                }
                let Err(reason) = decode(peer, bytes) else {
                    self.statistics.messages_received += 1;
                    return;
                };
                self.statistics.messages_undecodable += 1;
                if self.logged.insert(Problem::Undecodable(peer)) {
                    warn!(%node, %peer, "dropped a message, perhaps of another release: {reason}");
                }
            }
            Received::Dropped(source, reason) => {
                self.statistics.datagrams_dropped += 1;
                if self.logged.insert(Problem::Dropped(reason)) {
                    warn!(%node, %source, "dropped a datagram: {reason}");
                }
            }
            Received::Unsent { to, error, count } => {
                self.statistics.datagrams_unsent += count;
                if self.logged.insert(Problem::Unsent(error.raw_os_error())) {
                    warn!(%node, %to, "cannot send a datagram: {error}");
                }
            }
        })
    }

    /// Sends what the guard has held back until the last commit.
    pub(crate) fn release(&mut self, now: Duration) {
        self.guard.release(&mut *self.transport, now);
    }

    pub(crate) fn flush(&mut self) {
        self.transport.flush();
    }

    pub(crate) fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        self.transport.wait(timeout)
    }
}
