//! One QUIC connection with another member, and the order of the messages in it.
//!
//! An *item* is a message of the machine, a note (a short value for the peer's process, not for its
//! machine), or a report on the sender's journal. It consists of one byte for its kind, then its
//! payload. An item is *long* if it does not fit in a QUIC datagram, which holds one item. A stream
//! holds either one long item, or the short items that had to queue behind a long one. In a stream,
//! each item is preceded by its length in four bytes.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use quinn_proto::{Connection, Dir, ReadError, StreamId, WriteError};
use quorate_machine::NodeId;

use super::gate::Process;
use super::quic::BACKLOG_BYTES_MAX;
use super::refusal::Refusal;
use super::roster::Admission;
use super::wire::MESSAGE_BYTES_MAX;

const LENGTH_BYTES: usize = 4;
/// The interval at which the last heartbeat is repeated while newer ones are stuck in the queue.
/// This is a third of Raft's election timeout.
const REPEAT: Duration = Duration::from_millis(50);
/// A session counts as stalled if no acknowledgement arrives for this time plus four round trips.
const STALL: Duration = Duration::from_secs(1);
/// The longest time after the delivery of a long message during which copies of it are not sent.
const QUIET_MAX: Duration = Duration::from_secs(4);
/// The number of delivered messages that are kept to recognize repetitions.
const DELIVERED_MAX: usize = 8;

/// The properties of a message that decide how it is sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Class {
    /// True if the transport may repeat the message while long messages occupy the link.
    pub is_heartbeat: bool,
    /// The first [revision](crate::Identity::revisions) that has this message. A member that speaks
    /// only earlier ones is not sent the message, which to the protocol is a loss like any other.
    pub revision: u32,
}

/// A message or a report on its way to a member.
#[derive(Clone, Debug)]
pub(super) struct Item {
    /// The kind, then the payload.
    pub(super) bytes: Bytes,
    pub(super) class: Class,
}

/// A stream that the other side has not acknowledged, or that follows such a stream.
#[derive(Debug, Default)]
struct Stream {
    /// None until flow control allows another stream.
    id: Option<StreamId>,
    /// The bytes that QUIC has not taken yet.
    unwritten: Vec<Bytes>,
    length: usize,
    /// The stream's long item, if it has one. Later items queue behind it.
    long: Option<Bytes>,
    /// The last heartbeat in the stream.
    heartbeat: Option<Bytes>,
    queued_at: Duration,
    is_acknowledged: bool,
}

/// A long item whose delivery was slow. Copies of it are not sent before `quiet_until`.
#[derive(Debug)]
struct Delivered {
    item: Bytes,
    quiet_until: Duration,
}

/// A connection with a member, from the start of its handshake.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) peer: NodeId,
    pub(super) connection: Connection,
    pub(super) admission: Admission,
    pub(super) started_at: Duration,
    /// True once the other side has proved that it is the member.
    pub(super) is_established: bool,
    /// The revision of the protocol's messages on which the handshake has agreed.
    pub(super) revision: u32,
    /// The process at the other end, once it has sent a report.
    pub(super) process: Option<Process>,
    /// The time at which the connection has timers to handle.
    pub(super) wakes_at: Option<Duration>,
    /// The time since which this side has been waiting in vain for an acknowledgement.
    unanswered_since: Option<Duration>,
    outgoing: VecDeque<Stream>,
    /// The number of streams at the front of `outgoing` that QUIC has taken completely.
    written: usize,
    backlog_bytes: usize,
    /// The number of streams in `outgoing` that have a long item.
    long_streams: usize,
    delivered: VecDeque<Delivered>,
    /// The latest heartbeat that is no longer behind any queued message. Only this heartbeat may be
    /// repeated, because a newer one would overtake the queue.
    heartbeat: Option<Bytes>,
    repeated_at: Duration,
    /// The stream that is being read. `incomplete` holds the bytes that are not yet a whole item.
    incoming: Option<StreamId>,
    incomplete: BytesMut,
}

impl Session {
    pub(super) fn new(
        peer: NodeId,
        connection: Connection,
        admission: Admission,
        now: Duration,
    ) -> Self {
        Self {
            peer,
            connection,
            admission,
            started_at: now,
            is_established: false,
            revision: 0,
            process: None,
            wakes_at: None,
            unanswered_since: None,
            outgoing: VecDeque::new(),
            written: 0,
            backlog_bytes: 0,
            long_streams: 0,
            delivered: VecDeque::new(),
            heartbeat: None,
            repeated_at: now,
            incoming: None,
            incomplete: BytesMut::new(),
        }
    }

    /// True if this is an unfinished handshake that this side has begun.
    pub(super) fn is_dial(&self) -> bool {
        !self.is_established && self.connection.side().is_client()
    }

    /// True if the session is established, and the other side acknowledges what it is sent.
    pub(super) fn is_live(&self, now: Duration) -> bool {
        let patience = STALL + 4 * self.connection.rtt();
        self.is_established
            && self
                .unanswered_since
                .is_none_or(|since| now < since + patience)
    }

    /// True if this session's process is admitted, and may well still run although a process of the
    /// same member has appeared at `address`. Two processes cannot have one address.
    pub(super) fn holds_against(&self, address: SocketAddr, now: Duration) -> bool {
        let is_elsewhere = self.connection.remote_address() != address;
        is_elsewhere && self.admission.verdict == Some(true) && self.is_live(now)
    }

    /// Sends an item after those that were sent before. Returns false if the item is dropped.
    pub(super) fn send(&mut self, now: Duration, item: Item) -> bool {
        if self.revision < item.class.revision {
            return false;
        }
        let room = self.connection.datagrams().max_size().unwrap_or(0);
        if room < item.bytes.len() {
            return !self.is_repetition(&item.bytes) && self.send_first(now, item.bytes);
        }
        if self.long_streams == 0 && self.written == self.outgoing.len() {
            if item.class.is_heartbeat {
                self.heartbeat = Some(item.bytes.clone());
            }
            return self.send_datagram(now, item.bytes);
        }
        if item.class.is_heartbeat {
            self.repeat_heartbeat(now);
        }
        let heartbeat = item.class.is_heartbeat.then(|| item.bytes.clone());
        let is_open = |last: &Stream| last.id.is_none() && last.long.is_none();
        let begins_stream = !self.outgoing.back().is_some_and(is_open);
        let Some(stream) = self.enqueue(now, item.bytes, begins_stream) else {
            return false;
        };
        stream.heartbeat = heartbeat.or(stream.heartbeat.take());
        true
    }

    /// Sends an item on a stream of its own, so that it arrives before all later items.
    pub(super) fn send_first(&mut self, now: Duration, item: Bytes) -> bool {
        let Some(stream) = self.enqueue(now, item.clone(), true) else {
            return false;
        };
        stream.long = Some(item);
        self.long_streams += 1;
        true
    }

    /// Sends a short item at once. It may be lost, and may overtake others.
    pub(super) fn send_datagram(&mut self, now: Duration, item: Bytes) -> bool {
        self.unanswered_since.get_or_insert(now);
        self.connection.datagrams().send(item, true).is_ok()
    }

    fn enqueue(&mut self, now: Duration, item: Bytes, begins_stream: bool) -> Option<&mut Stream> {
        let prefix = u32::try_from(item.len()).ok()?.to_le_bytes();
        let length = LENGTH_BYTES + item.len();
        if BACKLOG_BYTES_MAX < self.backlog_bytes + length {
            return None;
        }
        self.unanswered_since.get_or_insert(now);
        self.backlog_bytes += length;
        if begins_stream {
            self.outgoing.push_back(Stream {
                queued_at: now,
                ..Stream::default()
            });
        }
        let stream = self.outgoing.back_mut()?;
        stream.length += length;
        stream.unwritten.push(Bytes::copy_from_slice(&prefix));
        stream.unwritten.push(item);
        Some(stream)
    }

    /// True if an equal long item is in flight, or was delivered a moment ago. Machines repeat an
    /// unanswered message after a fixed time, and would otherwise fill a slow link with copies.
    fn is_repetition(&self, item: &Bytes) -> bool {
        let under_way = self.outgoing.iter().filter_map(|it| it.long.as_ref());
        let mut recent = under_way.chain(self.delivered.iter().map(|it| &it.item));
        recent.any(|other| other == item)
    }

    /// Repeats an earlier heartbeat as a datagram if the queue is slow. The newest heartbeat cannot
    /// be sent that way, because it would overtake the messages that it refers to. Repeating an old
    /// one is harmless, because any network may duplicate a message.
    fn repeat_heartbeat(&mut self, now: Duration) {
        let overdue = REPEAT + self.connection.min_rtt();
        let is_slow = self
            .outgoing
            .front()
            .is_some_and(|it| it.queued_at + overdue <= now);
        if is_slow
            && self.repeated_at + REPEAT <= now
            && let Some(heartbeat) = self.heartbeat.clone()
        {
            self.repeated_at = now;
            self.send_datagram(now, heartbeat);
        }
    }

    /// Hands the queued streams to QUIC in order, as far as flow control allows.
    pub(super) fn write(&mut self) {
        while let Some(stream) = self.outgoing.get_mut(self.written) {
            stream.id = stream
                .id
                .or_else(|| self.connection.streams().open(Dir::Uni));
            let Some(id) = stream.id else {
                return;
            };
            let mut writer = self.connection.send_stream(id);
            match writer.write_chunks(&mut stream.unwritten) {
                Ok(written) => drop(stream.unwritten.drain(..written.chunks)),
                Err(WriteError::Blocked) => return,
                // No correct member stops a stream. A member that does so loses the messages in
                // that stream.
                Err(WriteError::Stopped(_) | WriteError::ClosedStream) => stream.unwritten.clear(),
            }
            if !stream.unwritten.is_empty() {
                return;
            }
            stream.is_acknowledged = writer.finish().is_err();
            self.written += 1;
        }
    }

    /// Notes that an acknowledgement has arrived. While streams are under way, another is awaited.
    pub(super) fn on_answer(&mut self, now: Duration) {
        self.unanswered_since = (!self.outgoing.is_empty()).then_some(now);
    }

    /// Notes that the other side has acknowledged a whole stream.
    pub(super) fn on_acknowledged(&mut self, now: Duration, id: StreamId) {
        if let Some(stream) = self.outgoing.iter_mut().find(|it| it.id == Some(id)) {
            stream.is_acknowledged = true;
        }
        while self.written > 0
            && self.outgoing.front().is_some_and(|it| it.is_acknowledged)
            && let Some(stream) = self.outgoing.pop_front()
        {
            self.written -= 1;
            self.backlog_bytes -= stream.length;
            self.heartbeat = stream.heartbeat.or(self.heartbeat.take());
            let Some(item) = stream.long else {
                continue;
            };
            self.long_streams -= 1;
            // The answer to a message that was slow to deliver is likely to be slow as well.
            let took = now.saturating_sub(stream.queued_at);
            if REPEAT < took {
                let quiet_until = now + (2 * took).min(QUIET_MAX);
                self.delivered.push_front(Delivered { item, quiet_until });
                self.delivered.truncate(DELIVERED_MAX);
            }
        }
    }

    /// Forgets the delivered items whose `quiet_until` has passed, so that they may be sent again.
    pub(super) fn forget_delivered(&mut self, now: Duration) {
        self.delivered.retain(|it| now < it.quiet_until);
    }

    /// The next item that has arrived, if any. After an error the session must be closed.
    pub(super) fn receive(&mut self) -> Result<Option<Bytes>, Refusal> {
        // Datagrams are read first, because the streams in the same packet carry later messages.
        if let Some(item) = self.connection.datagrams().recv() {
            return Ok(Some(item));
        }
        loop {
            if let Some(prefix) = self.incomplete.first_chunk() {
                let length = usize::try_from(u32::from_le_bytes(*prefix)).unwrap_or(usize::MAX);
                if 1 + MESSAGE_BYTES_MAX < length {
                    return Err(Refusal::TooLong);
                }
                if LENGTH_BYTES + length <= self.incomplete.len() {
                    self.incomplete.advance(LENGTH_BYTES);
                    let item = self.incomplete.split_to(length).freeze();
                    if self.incomplete.is_empty() {
                        // The buffer would otherwise keep the memory of the longest item.
                        self.incomplete = BytesMut::new();
                    }
                    return Ok(Some(item));
                }
            }
            if !self.read_stream()? {
                return Ok(None);
            }
        }
    }

    /// Reads the next chunk of the earliest unfinished stream. Returns false if nothing has arrived
    /// for it.
    fn read_stream(&mut self) -> Result<bool, Refusal> {
        self.incoming = self
            .incoming
            .or_else(|| self.connection.streams().accept(Dir::Uni));
        let Some(id) = self.incoming else {
            return Ok(false);
        };
        let mut stream = self.connection.recv_stream(id);
        let mut chunks = stream.read(true).map_err(|_| Refusal::Undecodable)?;
        match chunks.next(usize::MAX) {
            Ok(Some(chunk)) => self.incomplete.extend_from_slice(&chunk.bytes),
            Ok(None) => self.incoming = None,
            Err(ReadError::Blocked) => return Ok(false),
            // No correct member resets a stream.
            Err(ReadError::Reset(_)) => return Err(Refusal::Undecodable),
        }
        Ok(true)
    }
}
