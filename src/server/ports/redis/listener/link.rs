//! The socket of a connection with its buffers. Every wait here also sends pending answers.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, ErrorKind, Read as _};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use socket2::SockRef;
use tokio::io::{Interest, ReadBuf};
use tokio::task::yield_now;
use tokio::time::{timeout, timeout_at};

use super::patience::Peer;
use crate::member::Value;
use crate::ports::connections::{Slot, WRITE_TIMEOUT};
use crate::ports::redis::resp::{Malformed, Parser, Version, Words};

/// The number of bytes that a connection may read before the others get their turn.
const TURN_BYTES: usize = 16 << 10;
/// The size of the unsent answers that each connection may always have, in bytes.
const OWN_BYTES_MAX: usize = 64 << 10;
/// The limit on the unsent answers of all connections together, in bytes. Beyond it, a connection
/// with more than [`OWN_BYTES_MAX`] waits until its client has read some.
const SHARED_BYTES_MAX: usize = 256 << 20;
/// The interval at which a connection that waits for its client to read checks the limits again.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Link {
    pub(super) slot: Slot,
    pub(super) peer: Rc<Peer>,
    /// The time at which the bytes of the last read began to arrive.
    pub(super) arrived: Instant,
    /// The time since which unread bytes are known to wait in the socket.
    unread_since: Option<Instant>,
    /// The last time at which a command of this connection was executed.
    progressed: Instant,
    /// True if the last read took all the bytes that the client had sent.
    pub(super) is_drained: bool,
    /// The bytes read so far.
    pub(super) received: usize,
    pub(super) parser: Parser,
    /// The input buffer. The bytes from `parsed` to `filled` wait for the parser. The room after
    /// them is kept between reads, so that it is zeroed only once.
    input: Vec<u8>,
    parsed: usize,
    filled: usize,
    output: VecDeque<u8>,
    all_output: Rc<Cell<usize>>,
    stalled_since: Option<Instant>,
    is_broken: bool,
    /// True once this side has hung up: further answers are discarded instead of queued.
    has_hung_up: bool,
}

impl Link {
    /// Creates a link. `all_output` is the shared count of the bytes that all connections have yet
    /// to send.
    pub(super) fn new(slot: Slot, all_output: Rc<Cell<usize>>) -> Self {
        Self {
            peer: Rc::new(Peer::new(Arc::clone(&slot.stream))),
            arrived: Instant::now(),
            unread_since: None,
            progressed: Instant::now(),
            slot,
            is_drained: true,
            received: 0,
            parser: Parser::default(),
            input: Vec::new(),
            parsed: 0,
            filled: 0,
            output: VecDeque::new(),
            all_output,
            stalled_since: None,
            is_broken: false,
            has_hung_up: false,
        }
    }

    /// The time from which the deadline of a command counts. The time that the command waited
    /// behind executed commands of the same connection does not count. Otherwise a long pipeline
    /// would time out merely because of its length.
    pub(super) fn start_of_wait(&self, arrived: Instant) -> Instant {
        arrived.max(self.progressed)
    }

    /// Notes that a command has been executed: see [`Link::start_of_wait`].
    pub(super) fn note_progress(&mut self) {
        self.progressed = Instant::now();
    }

    /// The next request among the bytes read so far.
    pub(super) fn request(&mut self) -> Result<Option<Words>, Malformed> {
        let mut rest = &self.input[self.parsed..self.filled];
        let request = self.parser.request(&mut rest);
        self.parsed = self.filled - rest.len();
        request
    }

    /// Reads more bytes, or finds the socket drained. Returns false at the end of the input, after
    /// an error, or at the deadline.
    pub(super) async fn read(&mut self, deadline: Option<Instant>) -> bool {
        if 0 < self.parsed {
            self.input.copy_within(self.parsed..self.filled, 0);
            self.filled -= std::mem::take(&mut self.parsed);
            self.input.truncate(self.filled + TURN_BYTES);
            self.input.shrink_to(2 * TURN_BYTES);
        }
        self.input.resize(self.filled + TURN_BYTES, 0);
        if !self.is_drained {
            // The last read used up this connection's turn.
            self.wait(yield_now()).await;
        }
        let Some(deadline) = deadline else {
            return poll_fn(|context| self.poll_read(context)).await;
        };
        let read = poll_fn(|context| self.poll_read(context));
        // A timeout alone would never end a client whose input is always ready.
        Instant::now() <= deadline && timeout_at(deadline.into(), read).await.unwrap_or(false)
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        self.send(context);
        if self.is_broken {
            return Poll::Ready(false);
        }
        let stream = &*self.slot.stream;
        // A read that filled the buffer may have been the client's last, and its commands are not
        // answered until the socket is found drained. So in that case this must not wait.
        if self.is_drained && stream.poll_read_ready(context).is_pending() {
            return Poll::Pending;
        }
        let mut outcome = Err(ErrorKind::WouldBlock.into());
        let _ = stream.try_io(Interest::READABLE, || {
            outcome = (&*SockRef::from(stream)).read(&mut self.input[self.filled..]);
            // A short read has drained the socket. Telling tokio so saves a system call for each
            // command; tokio still remembers if the client has closed its side.
            match outcome {
                Ok(TURN_BYTES) => Ok(()),
                Ok(_) | Err(_) => Err(io::Error::from(ErrorKind::WouldBlock)),
            }
        });
        self.is_drained = !matches!(outcome, Ok(TURN_BYTES));
        self.arrived = self.unread_since.take().unwrap_or_else(Instant::now);
        Poll::Ready(match outcome {
            Ok(count) => {
                self.filled += count;
                self.received = self.received.saturating_add(count);
                0 < count
            }
            Err(error) => error.kind() == ErrorKind::WouldBlock,
        })
    }

    /// Starts no further command, and sends only the answers that are already queued.
    pub(super) fn hang_up(&mut self) {
        self.has_hung_up = true;
        self.peer.has_left.set(true);
    }

    /// Queues an answer, and waits while too many are unread.
    pub(super) async fn write(&mut self, value: Value, version: Version) {
        if self.has_hung_up {
            return;
        }
        let mut bytes = Vec::with_capacity(64);
        value.write(version, &mut bytes);
        self.all_output.update(|all| all + bytes.len());
        self.output.extend(bytes);
        if OWN_BYTES_MAX < self.output.len() {
            self.flush(|link| {
                link.output.len() <= OWN_BYTES_MAX || link.all_output.get() <= SHARED_BYTES_MAX
            })
            .await;
            // The time that a client takes to read is not held against its later commands.
            self.note_progress();
        }
    }

    /// Sends answers until `is_enough` returns true or no answer is left. Marks the connection as
    /// broken if the client has stopped reading.
    pub(super) async fn flush(&mut self, is_enough: fn(&Self) -> bool) {
        loop {
            let sent = poll_fn(|context| {
                self.send(context);
                if self.output.is_empty() || is_enough(self) {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            });
            // Other connections change `all_output` without waking this one.
            if timeout(STALL_CHECK_INTERVAL, sent).await.is_ok() {
                return;
            }
            self.is_broken |= self
                .stalled_since
                .is_some_and(|it| WRITE_TIMEOUT < it.elapsed());
        }
    }

    /// Sends answers until `future` is ready, and notes when further commands arrive meanwhile.
    pub(super) async fn wait<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|context| {
            self.send(context);
            let outcome = future.as_mut().poll(context);
            if outcome.is_pending() && self.unread_since.is_none() {
                let mut byte = [0];
                let unread = self
                    .slot
                    .stream
                    .poll_peek(context, &mut ReadBuf::new(&mut byte));
                self.unread_since = unread.is_ready().then(Instant::now);
            }
            outcome
        })
        .await
    }

    /// Sends as many bytes as the socket accepts. If answers remain, the task is woken when the
    /// socket is writable again.
    fn send(&mut self, context: &mut Context<'_>) {
        let before = self.output.len();
        let stream = &self.slot.stream;
        while !(self.output.is_empty() || self.is_broken) {
            let Poll::Ready(ready) = stream.poll_write_ready(context) else {
                self.stalled_since.get_or_insert_with(Instant::now);
                break;
            };
            match ready.and_then(|()| stream.try_write(self.output.as_slices().0)) {
                Ok(count) => {
                    self.output.drain(..count);
                    self.stalled_since = None;
                }
                Err(error) => self.is_broken = error.kind() != ErrorKind::WouldBlock,
            }
        }
        if self.is_broken || self.output.is_empty() {
            self.output.clear();
            self.output.shrink_to(OWN_BYTES_MAX);
        }
        self.all_output
            .update(|all| all + self.output.len() - before);
    }
}
