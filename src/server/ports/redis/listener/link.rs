//! The socket of a connection with its buffers. Every wait here also sends pending answers.

use std::collections::VecDeque;
use std::future::{poll_fn, ready};
use std::io::ErrorKind;
use std::mem::take;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use rustls::ServerConfig;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::yield_now;
use tokio::time::{timeout, timeout_at};

use super::buffers::{Buffers, Loan};
use super::channel::{Channel, Inflow, TURN_BYTES, unless_blocked};
use super::patience::Peer;
use crate::clock;
use crate::member::Value;
use crate::ports::connections::{Slot, WRITE_TIMEOUT};
use crate::ports::redis::resp::{Malformed, Parser, Version, Words};

/// The time that a client has for the handshake of TLS.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The size of the queued answers at which they are sent before the connection's next wait, in
/// bytes.
const SEND_BYTES: usize = 64 << 10;
/// The interval at which a connection that waits for room, or has borrowed some, checks the limits.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The longest wait for other connections to make room for an answer. Those that have stalled are
/// closed well before that.
const ROOM_TIMEOUT: Duration = WRITE_TIMEOUT.saturating_mul(3);

pub(super) struct Link {
    pub(super) slot: Slot,
    channel: Channel,
    pub(super) peer: Rc<Peer>,
    /// The time at which the bytes of the last read began to arrive.
    pub(super) arrived: Instant,
    /// The time since which unread bytes are known to wait in the socket.
    unread_since: Option<Instant>,
    /// The last time at which a command of this connection was executed.
    progressed: Instant,
    inflow: Inflow,
    /// The bytes read so far.
    pub(super) received: usize,
    pub(super) parser: Parser,
    /// The input buffer, which is empty between requests. The bytes from `parsed` to `filled` wait
    /// for the parser. The room after them is kept between reads, so that it is zeroed only once.
    input: Vec<u8>,
    parsed: usize,
    filled: usize,
    output: VecDeque<u8>,
    buffers: Rc<Buffers>,
    requests: Loan,
    replies: Loan,
    stalled_since: Option<Instant>,
    is_broken: bool,
    /// True once this side has hung up: further answers are discarded instead of queued.
    has_hung_up: bool,
}

impl Link {
    pub(super) fn new(slot: Slot, buffers: &Rc<Buffers>) -> Self {
        Self {
            channel: Channel::new(Arc::clone(&slot.stream)),
            peer: Rc::new(Peer::new(Arc::clone(&slot.stream))),
            arrived: clock::instant(),
            unread_since: None,
            progressed: clock::instant(),
            slot,
            inflow: Inflow::Drained,
            received: 0,
            parser: Parser::default(),
            input: Vec::new(),
            parsed: 0,
            filled: 0,
            output: VecDeque::new(),
            buffers: Rc::clone(buffers),
            requests: Loan::new(&buffers.requests),
            replies: Loan::new(&buffers.replies),
            stalled_since: None,
            is_broken: false,
            has_hung_up: false,
        }
    }

    /// Switches to TLS. Returns false if the handshake fails, or takes too long.
    pub(super) async fn accept_tls(
        &mut self,
        config: Arc<ServerConfig>,
        turns: &Semaphore,
    ) -> bool {
        let deadline = (Instant::now() + HANDSHAKE_TIMEOUT).into();
        let client = self.slot.stream.tcp().and_then(TcpStream::peer_addr);
        let outcome = timeout_at(deadline, self.channel.accept_tls(config, turns)).await;
        let Err(error) = outcome.unwrap_or(Err(ErrorKind::TimedOut.into())) else {
            self.inflow = Inflow::Flowing;
            return true;
        };
        // A probe that only connects and closes is not worth a warning.
        if let Ok(client) = client
            && !matches!(
                error.kind(),
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset
            )
        {
            let what = format!("had no TLS handshake with {client}: {error}");
            self.slot.connections.log("tls_failed", &what);
            // The connection ends whatever the outcome.
            let _ = timeout_at(deadline, self.channel.linger()).await;
        }
        false
    }

    /// The time from which the deadline of a command counts. The time that the command waited
    /// behind executed commands of the same connection does not count. Otherwise a long pipeline
    /// would time out merely because of its length.
    pub(super) fn start_of_wait(&self, arrived: Instant) -> Instant {
        arrived.max(self.progressed)
    }

    /// Notes that a command has been executed: see [`Link::start_of_wait`].
    pub(super) fn note_progress(&mut self) {
        self.progressed = clock::instant();
    }

    /// True if the last read took all the bytes that the client had sent.
    pub(super) fn is_drained(&self) -> bool {
        self.inflow != Inflow::Flowing
    }

    /// The next request among the bytes read so far.
    pub(super) fn request(&mut self) -> Result<Option<Words>, Malformed> {
        let mut rest = &self.input[self.parsed..self.filled];
        let request = self.parser.request(&mut rest);
        self.parsed = self.filled - rest.len();
        if self.parsed == self.filled {
            self.parsed = 0;
            self.filled = 0;
            let input = take(&mut self.input);
            if (1..=4 * TURN_BYTES).contains(&input.capacity()) {
                self.buffers.spare_input.set(input);
            }
        }
        request
    }

    /// The size of the request that has arrived only in part, in bytes.
    pub(super) fn incomplete_bytes(&self) -> usize {
        self.parser.held_bytes() + self.filled - self.parsed
    }

    /// Counts the incomplete request, and `parsed_bytes` of complete ones, as held by this
    /// connection. Returns false if there is no room for that much.
    pub(super) fn hold_requests(&mut self, parsed_bytes: usize) -> bool {
        let held = self.incomplete_bytes() + parsed_bytes;
        self.requests.hold(held);
        self.requests.allows(held)
    }

    /// Reads more bytes, or finds the socket drained. Returns false at the end of the input, after
    /// an error, or at the deadline.
    pub(super) async fn read(&mut self, deadline: Option<Instant>) -> bool {
        if 0 < self.parsed {
            self.input.copy_within(self.parsed..self.filled, 0);
            self.filled -= take(&mut self.parsed);
            self.input.truncate(self.filled + TURN_BYTES);
            self.input.shrink_to(2 * TURN_BYTES);
        }
        if !self.is_drained() {
            // The last read used up this connection's turn.
            self.wait(yield_now()).await;
        }
        if let Some(deadline) = deadline {
            let read = poll_fn(|context| self.poll_read(context));
            // A timeout alone would never end a client whose input is always ready.
            return Instant::now() <= deadline
                && timeout_at(deadline.into(), read).await.unwrap_or(false);
        }
        // Only a connection that has borrowed has a timer, so the other idle ones cost no time.
        while !(self.requests.is_empty() && self.replies.is_empty()) {
            let read = poll_fn(|context| self.poll_read(context));
            if let Ok(has_read) = timeout(STALL_CHECK_INTERVAL, read).await {
                return has_read;
            } else if self.is_in_the_way() {
                let what = "has no room in its buffers, and closes stalled connections";
                self.slot.connections.log("buffers_reclaimed", what);
                self.is_broken = true;
            }
        }
        poll_fn(|context| self.poll_read(context)).await
    }

    /// True if the connection has stalled with room that others need.
    fn is_in_the_way(&self) -> bool {
        let is_wanted = self.requests.is_wanted_back() || self.replies.is_wanted_back();
        let is_silent = WRITE_TIMEOUT < clock::instant() - self.start_of_wait(self.arrived);
        is_wanted && (self.has_stopped_reading() || is_silent && !self.has_unsent())
    }

    fn has_stopped_reading(&self) -> bool {
        self.stalled_since
            .is_some_and(|it| WRITE_TIMEOUT < it.elapsed())
    }

    fn has_unsent(&self) -> bool {
        !self.output.is_empty() || self.channel.has_unsent()
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        self.send(context);
        if self.is_broken || self.inflow == Inflow::Ended {
            return Poll::Ready(false);
        }
        // A read that filled the buffer may have been the client's last, and its commands are not
        // answered until the socket is found drained. So in that case this must not wait.
        if self.is_drained() && self.slot.stream.poll_read_ready(context).is_pending() {
            return Poll::Pending;
        }
        if self.input.is_empty() {
            self.input = self.buffers.spare_input.take();
        }
        let before = self.filled;
        self.inflow = self.channel.receive(&mut self.input, &mut self.filled);
        self.received = self.received.saturating_add(self.filled - before);
        self.arrived = self.unread_since.take().unwrap_or_else(clock::instant);
        // With TLS, one read can bring both the last commands and the end.
        Poll::Ready(before < self.filled || self.inflow != Inflow::Ended)
    }

    /// Starts no further command, and sends only the answers that are already queued.
    pub(super) fn hang_up(&mut self) {
        self.has_hung_up = true;
        self.peer.has_left.set(true);
    }

    /// Queues an answer. If there is no room for it, this waits until clients have read some.
    pub(super) async fn write(&mut self, value: Value, version: Version) {
        if self.has_hung_up {
            return;
        }
        if self.buffers.replies.is_exhausted() {
            let size = size(&value);
            let has_room = |link: &Self| link.replies.allows(link.output.len() + size);
            if !has_room(self) {
                self.flush(has_room).await;
                // The time that clients take to read is not held against later commands.
                self.note_progress();
            }
        }
        if self.is_broken {
            return;
        }
        let mut bytes = Vec::with_capacity(64);
        value.write(version, &mut bytes);
        if self.output.is_empty() {
            self.output = bytes.into();
        } else {
            self.output.extend(bytes);
        }
        self.replies.hold(self.output.len());
        if SEND_BYTES < self.output.len() {
            self.wait(ready(())).await;
            self.note_progress();
        }
    }

    /// Sends the remaining answers, unless the client has stopped reading.
    pub(super) async fn finish(&mut self) {
        self.flush(|link| link.output.is_empty()).await;
        self.channel.end_output();
        self.flush(|link| !link.has_unsent()).await;
    }

    /// Sends answers until `is_enough` returns true. Marks the connection as broken if the client
    /// has stopped reading, or if other connections make no room.
    async fn flush(&mut self, is_enough: impl Fn(&Self) -> bool) {
        let started = Instant::now();
        loop {
            let sent = poll_fn(|context| {
                self.send(context);
                if self.is_broken || is_enough(self) {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            });
            // Other connections make room without waking this one.
            if timeout(STALL_CHECK_INTERVAL, sent).await.is_ok() {
                return;
            }
            let has_waited_in_vain = !self.has_unsent() && ROOM_TIMEOUT < started.elapsed();
            self.is_broken |= self.has_stopped_reading() || has_waited_in_vain;
        }
    }

    /// Sends answers until `future` is ready, and notes when further commands arrive meanwhile.
    pub(super) async fn wait<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|context| {
            self.send(context);
            let outcome = future.as_mut().poll(context);
            if outcome.is_pending() && self.unread_since.is_none() {
                let unread = self.slot.stream.poll_unread(context);
                self.unread_since = unread.is_ready().then(clock::instant);
            }
            outcome
        })
        .await
    }

    /// Sends as many bytes as the socket accepts. If answers remain, the task is woken when the
    /// socket is writable again.
    fn send(&mut self, context: &mut Context<'_>) {
        while self.has_unsent() && !self.is_broken {
            let Poll::Ready(ready) = self.slot.stream.poll_write_ready(context) else {
                self.stalled_since.get_or_insert_with(Instant::now);
                break;
            };
            match unless_blocked(ready.and_then(|()| self.channel.send(&mut self.output))) {
                Ok(Some(())) => self.stalled_since = None,
                Ok(None) => {}
                Err(_) => self.is_broken = true,
            }
        }
        if self.is_broken {
            self.output.clear();
        }
        // Only the length is counted, so the capacity must follow it.
        if self.output.len() <= self.output.capacity() / 4 {
            self.output.shrink_to_fit();
        }
        self.replies.hold(self.output.len());
    }
}

/// The length of a value in RESP, or slightly more, in bytes.
fn size(value: &Value) -> usize {
    /// The longest type character, number and line ends.
    const FRAME_BYTES: usize = 24;
    FRAME_BYTES
        + match value {
            Value::Simple(text) | Value::Error(text) | Value::Bulk(text) => text.len(),
            Value::Bytes(bytes) => bytes.len(),
            Value::Number(_) | Value::Nil | Value::NilArray => 0,
            Value::Array(values) => values.iter().map(size).sum(),
            Value::Map(pairs) => pairs.iter().map(|(key, it)| size(key) + size(it)).sum(),
        }
}
