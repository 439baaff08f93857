//! One QUIC connection with a peer. Each side sends all its messages in one stream.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quinn_proto::{Connection, Dir, ReadError, StreamId};
use quorate_machine::NodeId;
use quorate_udp::{Route, Socket};

use crate::outbox::{LENGTH_BYTES, Outbox};

pub(crate) const MESSAGE_BYTES_MAX: usize = 5 << 20;
/// A session is stalled if no acknowledgement arrives for this time plus four round trips.
const STALL: Duration = Duration::from_millis(250);
/// The interval at which short messages are repeated while a slow one arrives. This is a third of
/// Raft's election timeout.
const REPEAT_INTERVAL: Duration = Duration::from_millis(50);
/// The number of messages that are kept for repetition, and the length of each.
const RECENT_MAX: usize = 8;
const RECENT_BYTES_MAX: usize = 512;
/// The packets that are sent with one system call. Together they must fit the longest datagram.
const TRAIN_PACKETS: usize = 40;
/// An empty receive buffer keeps no more memory than this.
const IDLE_BUFFER_BYTES: usize = 256 << 10;

/// A connection with a peer, from the start of its handshake.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) peer: NodeId,
    pub(crate) connection: Connection,
    pub(crate) started_at: Instant,
    /// True once the other side has proved the peer's key. Nothing is sent or read before.
    pub(crate) is_established: bool,
    /// True if a packet or a timer may have given the connection something to send.
    pub(crate) is_touched: bool,
    /// The time since which this side has waited in vain for an acknowledgement.
    unanswered_since: Option<Instant>,
    /// QUIC's counts of frames, as last seen. They are its only sign of progress.
    acks_received: u64,
    data_received: u64,
    awaited_sent: u64,
    last_sent_at: Instant,

    outgoing: Option<StreamId>,
    /// The chunk that is being written, and the part of it that QUIC has not taken yet.
    pub(crate) under_way: Bytes,
    unwritten: Bytes,

    incoming: Option<StreamId>,
    /// The bytes that were read and are not yet a whole message.
    incomplete: Vec<u8>,
    /// The last short messages that were delivered, oldest first.
    recent: VecDeque<Vec<u8>>,
    /// The time since which data has been arriving without anything being delivered.
    slow_since: Option<Instant>,
}

impl Session {
    pub(crate) fn new(peer: NodeId, connection: Connection, now: Instant) -> Self {
        Self {
            peer,
            connection,
            started_at: now,
            is_established: false,
            is_touched: true,
            unanswered_since: None,
            acks_received: 0,
            data_received: 0,
            awaited_sent: 0,
            last_sent_at: now,
            outgoing: None,
            under_way: Bytes::new(),
            unwritten: Bytes::new(),
            incoming: None,
            incomplete: Vec::new(),
            recent: VecDeque::new(),
            slow_since: None,
        }
    }

    /// Opens the session for messages, after the peer's key was checked.
    pub(crate) fn establish(&mut self, now: Instant) {
        self.is_established = true;
        self.unanswered_since = None;
        // Packets of a handshake are mostly lost because the peer was down, not by congestion. Such
        // a loss would end slow start at a few packets, from which Cubic takes seconds to grow.
        if self.connection.stats().path.congestion_events > 0 {
            self.connection.path_changed(now);
        }
    }

    /// The time from which the session counts as stalled, unless an acknowledgement arrives.
    pub(crate) fn stalls_at(&self) -> Option<Instant> {
        if self.connection.is_closed() {
            return Some(self.started_at);
        }
        Some(self.unanswered_since? + STALL + 4 * self.connection.rtt())
    }

    pub(crate) fn is_stalled(&self, now: Instant) -> bool {
        self.stalls_at().is_some_and(|at| at <= now)
    }

    /// Notes whether the packets since the last call have acknowledged anything.
    pub(crate) fn note_acknowledgements(&mut self) {
        let acks = self.connection.stats().frame_rx.acks;
        if acks > self.acks_received {
            self.acks_received = acks;
            self.unanswered_since = None;
        }
    }

    /// Sends the packets that congestion control allows. Only the peer's current session gets its
    /// `outbox`.
    pub(crate) fn transmit(
        &mut self,
        outbox: Option<&mut Outbox>,
        socket: &mut Socket,
        now: Instant,
    ) {
        self.is_touched = false;
        if self.is_established && !self.connection.is_closed() {
            self.write(outbox);
        }
        // Under flow control nothing may be in flight, and then the peer's death would not show.
        let is_blocked = !self.unwritten.is_empty() && self.unanswered_since.is_none();
        if is_blocked && now >= self.last_sent_at + STALL {
            self.connection.ping();
        }
        let mut packet = Vec::new();
        while let Some(transmit) = self
            .connection
            .poll_transmit(now, TRAIN_PACKETS, &mut packet)
        {
            let route = Route {
                remote: transmit.destination,
                local: transmit.src_ip,
            };
            let each = transmit.segment_size.unwrap_or(transmit.size);
            socket.send_many(&packet[..transmit.size], each, route);
            packet.clear();
        }
        let sent = self.connection.stats().frame_tx;
        let awaited = sent.stream + sent.ping + sent.immediate_ack;
        if awaited > self.awaited_sent {
            self.awaited_sent = awaited;
            self.last_sent_at = now;
            self.unanswered_since.get_or_insert(now);
        }
    }

    fn write(&mut self, mut outbox: Option<&mut Outbox>) {
        // QUIC gets little more than it can send. The rest stays in the outbox, where copies are
        // recognised, and where it survives this session.
        let window = self.connection.congestion_state().window();
        self.connection.set_send_window(window.saturating_mul(2));
        if self.outgoing.is_none() {
            self.outgoing = self.connection.streams().open(Dir::Uni);
        }
        let Some(id) = self.outgoing else { return };
        loop {
            if self.unwritten.is_empty() {
                let next = outbox.as_deref_mut().and_then(Outbox::pop);
                self.under_way = next.unwrap_or_default();
                self.unwritten = self.under_way.clone();
            }
            // A peer that blocks or stops the stream for good only keeps messages from itself.
            let chunks = std::slice::from_mut(&mut self.unwritten);
            let mut stream = self.connection.send_stream(id);
            if self.under_way.is_empty() || stream.write_chunks(chunks).is_err() {
                return;
            }
        }
    }

    /// Delivers the messages that have arrived. After an error, the session must be closed.
    pub(crate) fn deliver(
        &mut self,
        now: Instant,
        deliver: &mut dyn FnMut(&[u8]),
    ) -> Result<(), &'static str> {
        let data = self.connection.stats().frame_rx.stream;
        if data == self.data_received {
            return Ok(());
        }
        self.data_received = data;
        self.slow_since.get_or_insert(now);
        self.read_stream()?;

        let mut rest = self.incomplete.as_slice();
        while let Some((prefix, after)) = rest.split_first_chunk::<LENGTH_BYTES>() {
            let length = u32::from_le_bytes(*prefix) as usize;
            if length > MESSAGE_BYTES_MAX {
                return Err("a member has sent a message of over 5 MiB");
            }
            let Some((message, after)) = after.split_at_checked(length) else {
                break;
            };
            deliver(message);
            if length <= RECENT_BYTES_MAX {
                remember(&mut self.recent, message);
            }
            self.slow_since = None;
            rest = after;
        }
        self.incomplete.drain(..self.incomplete.len() - rest.len());
        if self.incomplete.is_empty() {
            self.incomplete.shrink_to(IDLE_BUFFER_BYTES);
        }

        // The peer is alive, but its heartbeats are stuck behind a long message. They must not
        // overtake it, or Raft would take it for lost and send it again. A duplicate of an earlier
        // heartbeat does no harm. We cannot tell which messages are heartbeats, so we repeat a few.
        if self
            .slow_since
            .is_some_and(|at| now >= at + REPEAT_INTERVAL)
        {
            self.slow_since = Some(now);
            self.recent.iter().for_each(|message| deliver(message));
        }
        Ok(())
    }

    /// Moves the stream's bytes, of which there is at most one receive window, to `incomplete`.
    fn read_stream(&mut self) -> Result<(), &'static str> {
        const ENDED: &str = "a member has ended its stream, which quorate never does";
        if self.incoming.is_none() {
            self.incoming = self.connection.streams().accept(Dir::Uni);
        }
        let Some(id) = self.incoming else {
            return Ok(());
        };
        // Reading grants the peer more credit, which it must be told.
        self.is_touched = true;
        let mut stream = self.connection.recv_stream(id);
        let mut chunks = stream.read(true).map_err(|_| ENDED)?;
        loop {
            match chunks.next(usize::MAX) {
                Ok(Some(chunk)) => self.incomplete.extend_from_slice(&chunk.bytes),
                Err(ReadError::Blocked) => return Ok(()),
                Ok(None) | Err(ReadError::Reset(_)) => return Err(ENDED),
            }
        }
    }
}

/// Appends a message to `recent`. If that is full, the oldest message gives up its memory.
fn remember(recent: &mut VecDeque<Vec<u8>>, message: &[u8]) {
    let mut copy = Vec::new();
    if recent.len() == RECENT_MAX {
        copy = recent.pop_front().unwrap_or_default();
    }
    message.clone_into(&mut copy);
    recent.push_back(copy);
}
