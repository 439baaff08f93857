//! The bytes of one connection, with the bounds on the memory and the time that they take.
//!
//! Whatever a connection waits for, it sends replies and reads ahead meanwhile. So it notices at
//! once that its client has gone, and a client may send a long pipeline before it reads.

use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BufMut as _;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::select;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::output::Output;
use super::{Shared, count};
use crate::resp::{self, BadRequest, Request, Skipped};

/// The limit on a request, in bytes.
const REQUEST_BYTES_MAX: usize = 2 << 20;
/// The same, before the client has authenticated.
const GREETING_BYTES_MAX: usize = 4 << 10;
/// The input, and the output, that any connection may hold.
const SHORT_BYTES: usize = 32 << 10;
/// The number of connections that may hold more input. Further long requests wait in their sockets.
pub(super) const LONG_BUFFERS_MAX: usize = 32;
/// The size of one read into a long buffer.
const LONG_READ_BYTES: usize = 256 << 10;
/// The unsent replies of one connection at which it executes no more commands.
const UNREAD_BYTES_MAX: usize = 64 << 20;
/// The same for all connections together.
pub(super) const ALL_UNREAD_BYTES_MAX: usize = 128 << 20;
/// The *backlog* of one connection: the input that it reads ahead while its commands run.
const BACKLOG_BYTES_MAX: usize = 32 << 20;
/// The same for all connections together.
const ALL_BACKLOG_BYTES_MAX: usize = 64 << 20;
/// A client counts as blocked if its backlog is full, and less than this was read from it in this
/// time. Linux wakes a sender only when a third of its buffer of up to 4 MiB is free, and client
/// libraries send their whole pipeline again once a send has blocked for 5 s.
const UNBLOCKING_BYTES: usize = 2 << 20;
const BLOCKED_TIME: Duration = Duration::from_secs(2);
/// The time to take a reply, for a client that has reached the limit on its replies, and still
/// sends requests that cannot be refused. It probably reads nothing until it has sent all, and so
/// would wait for ever.
const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// The silence after which TCP asks whether a client is still there.
const KEEPALIVE: Duration = Duration::from_secs(60);

pub(super) struct Socket {
    shared: Rc<Shared>,
    /// The stream, with its place among the port's connections. An error closes it.
    open: Option<(TcpStream, OwnedSemaphorePermit)>,
    /// The requests begin at `used`.
    input: Vec<u8>,
    used: usize,
    long_buffer: Option<OwnedSemaphorePermit>,
    /// The bytes of the input, and of the commands that were made of it and have yet to run.
    backlog: usize,
    /// The time since which the backlog has been full, and the bytes that were read since.
    full_since: Option<Instant>,
    read_while_full: usize,
    /// The time for which the next request has waited for a long buffer.
    pub(super) waited: Duration,
    last_read: Instant,
    /// True once the client has ended its input. It may still read, as `nc` does.
    has_ended: bool,
    pub(super) output: Output,
    /// The time within which the client must do what the connection waits for.
    timeout: Duration,
    /// The time by which the client must authenticate, unless it has done so.
    auth_deadline: Option<Instant>,
}

/// The result of [`Socket::await_request`].
pub(super) enum Arrival {
    /// [`Socket::request`] has a request or an error.
    Request,
    /// A long request has begun, and other connections have all long buffers.
    NoRoom,
    /// The client sends no more.
    End,
}

/// The result of [`Socket::transfer`].
#[derive(PartialEq, Eq)]
enum Progress {
    Read(usize),
    SentChunk,
    SentPart,
}

impl Socket {
    pub(super) fn new(
        shared: Rc<Shared>,
        stream: TcpStream,
        place: OwnedSemaphorePermit,
    ) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
        let port = &shared.port;
        count(&port.counters.connections);
        let timeout = Duration::from_millis(port.node.config.client_timeout_ms.into());
        let now = Instant::now();
        Ok(Self {
            open: Some((stream, place)),
            input: Vec::new(),
            used: 0,
            long_buffer: None,
            backlog: 0,
            full_since: None,
            read_while_full: 0,
            waited: Duration::ZERO,
            last_read: now,
            has_ended: false,
            output: Output::new(Rc::clone(&shared)),
            timeout,
            auth_deadline: port.password.is_some().then(|| now + timeout),
            shared,
        })
    }

    /// Applies the limits of a client that has authenticated, or those of one that has not.
    pub(super) fn set_authenticated(&mut self, is_authenticated: bool) {
        let deadline = self.auth_deadline;
        self.auth_deadline =
            (!is_authenticated).then(|| deadline.unwrap_or(Instant::now() + self.timeout));
    }

    /// The next request, if all of it has arrived. It stays until it is [consumed](Self::consume).
    pub(super) fn request(&self) -> Result<Option<Request<'_>>, BadRequest> {
        let bytes_max = match self.auth_deadline {
            Some(_) => GREETING_BYTES_MAX,
            None => REQUEST_BYTES_MAX,
        };
        resp::parse_request(&self.input[self.used..], bytes_max)
    }

    pub(super) fn consume(&mut self, length: usize) {
        self.used += length;
    }

    fn has_long_buffer(&self) -> bool {
        self.long_buffer.is_some()
    }

    /// The limit on the bytes of the commands that the connection takes from its input at once.
    pub(super) fn batch_bytes_max(&self) -> usize {
        if self.has_long_buffer() || self.shared.backlog_bytes.get() < ALL_BACKLOG_BYTES_MAX {
            LONG_READ_BYTES
        } else {
            SHORT_BYTES
        }
    }

    /// Counts the backlog again, of which the connection's commands now take `command_bytes`.
    pub(super) fn recount(&mut self, command_bytes: usize) {
        self.set_backlog(self.input_bytes() + command_bytes);
    }

    fn set_backlog(&mut self, bytes: usize) {
        let [old, new] = [self.backlog, bytes].map(|bytes| bytes.saturating_sub(SHORT_BYTES));
        self.shared.backlog_bytes.update(|all| all - old + new);
        self.backlog = bytes;
    }

    /// Frees the memory of a long input that is gone. Lets another connection have the long buffer,
    /// unless this one needs it for input that does not fit the limit on all backlogs.
    pub(super) fn release_long_buffer(&mut self) {
        let is_short = self.input_bytes() < SHORT_BYTES;
        if is_short || self.shared.backlog_bytes.get() < ALL_BACKLOG_BYTES_MAX {
            self.long_buffer = None;
        }
        if self.input.capacity() > 4 * (self.input_bytes() + SHORT_BYTES)
            && (is_short || self.used > LONG_READ_BYTES)
        {
            self.input = self.input[self.used..].to_vec();
            self.used = 0;
        }
    }

    /// The time from which the client counts as blocked, unless more is read from it by then.
    fn blocked_at(&mut self) -> Option<Instant> {
        let is_full = self.room_ahead() == 0 && !self.has_ended;
        if !is_full || self.read_while_full >= UNBLOCKING_BYTES {
            self.full_since = None;
            self.read_while_full = 0;
        }
        is_full.then(|| *self.full_since.get_or_insert_with(Instant::now) + BLOCKED_TIME)
    }

    /// True if the client has been unable to send for so long that it may soon start over.
    pub(super) fn is_client_blocked(&mut self) -> bool {
        self.blocked_at().is_some_and(|at| at <= Instant::now())
    }

    /// Waits for the next request, and for at most `patience` for the memory to hold it. An idle
    /// client has no deadline, but one that has begun a request does.
    pub(super) async fn await_request(&mut self, patience: Duration) -> io::Result<Arrival> {
        let mut to_finish = None;
        let mut to_take = None;
        while self.request() == Ok(None) {
            if self.has_ended {
                return Ok(Arrival::End);
            }
            if self.input_bytes() >= SHORT_BYTES && !self.has_long_buffer() {
                let began = Instant::now();
                let buffer = timeout(
                    patience,
                    Arc::clone(&self.shared.long_buffers).acquire_owned(),
                );
                let Ok(Ok(buffer)) = self.during(pin!(buffer)).await? else {
                    return Ok(Arrival::NoRoom);
                };
                self.long_buffer = Some(buffer);
                self.waited = began.elapsed();
                to_finish = None;
            }
            let from_now = || Instant::now() + self.timeout;
            to_finish = to_finish.or_else(|| (self.input_bytes() > 0).then(from_now));
            to_take = to_take.or_else(|| (!self.output.is_empty()).then(from_now));
            let deadline = [to_finish, to_take].into_iter().flatten().min();
            if self.transfer_by(deadline, self.room_for_request()).await? == Progress::SentChunk {
                to_take = None;
            }
        }
        Ok(Arrival::Request)
    }

    /// Drops the next request as it arrives. Returns false if it has no proper end.
    pub(super) async fn skip_request(&mut self) -> io::Result<bool> {
        let deadline = Instant::now() + self.timeout;
        let mut skipped = Skipped::default();
        while let Ok(length) = skipped.take(&self.input[self.used..]) {
            self.consume(length);
            self.recount(0);
            self.release_long_buffer();
            if skipped.is_complete() || self.has_ended || deadline <= Instant::now() {
                break;
            }
            self.transfer_by(Some(deadline), self.room_ahead()).await?;
        }
        Ok(skipped.is_complete())
    }

    /// Reads more input, or sends replies. Returns false if the client has sent only whole
    /// requests, and then nothing for the time of `pause`.
    pub(super) async fn read_unless_paused(&mut self, pause: Duration) -> io::Result<bool> {
        self.recount(0);
        self.release_long_buffer();
        if self.has_ended {
            return Ok(false);
        }
        if self.input_bytes() >= SHORT_BYTES && !self.has_long_buffer() {
            self.long_buffer = Arc::clone(&self.shared.long_buffers)
                .acquire_owned()
                .await
                .ok();
        }
        let is_between_requests = self.input_bytes() == 0;
        let paused_at = self.last_read + pause;
        let room = self.room_for_request();
        select! {
            biased;
            progress = self.transfer(room) => progress.map(|_| true),
            () = sleep_until(paused_at), if is_between_requests => Ok(false),
        }
    }

    /// True if the client must take replies before more of its commands are executed.
    pub(super) fn is_output_full(&self) -> bool {
        let is_scarce =
            self.auth_deadline.is_some() || self.shared.unsent_bytes.get() >= ALL_UNREAD_BYTES_MAX;
        self.output.len()
            >= if is_scarce {
                SHORT_BYTES
            } else {
                UNREAD_BYTES_MAX
            }
    }

    /// Sends replies until the output is not [full](Self::is_output_full). If the caller
    /// `may_refuse` requests, it returns false once [the client is
    /// blocked](Self::is_client_blocked).
    pub(super) async fn make_room(&mut self, may_refuse: bool) -> io::Result<bool> {
        // The deadline is for each chunk, sent or read. One for each write would let a client take
        // a byte at a time.
        let mut since = None;
        let mut read_bytes = 0;
        while self.is_output_full() {
            if may_refuse && self.is_client_blocked() {
                return Ok(false);
            }
            let room = self.room_ahead();
            let mut deadline = *since.get_or_insert_with(Instant::now) + self.timeout;
            if !may_refuse && room == 0 && self.output.len() >= UNREAD_BYTES_MAX {
                deadline = deadline.min(Instant::now() + DEADLOCK_TIMEOUT);
            }
            let blocked_at = self.blocked_at().filter(|_| may_refuse);
            let blocked = sleep_until(blocked_at.unwrap_or(deadline));
            let progress = select! {
                progress = self.transfer_by(Some(deadline), room) => progress?,
                () = blocked, if blocked_at.is_some() => continue,
            };
            if let Progress::Read(bytes) = progress {
                read_bytes += bytes;
            }
            if progress == Progress::SentChunk || read_bytes >= SHORT_BYTES {
                since = None;
                read_bytes = 0;
            }
        }
        Ok(true)
    }

    /// Moves bytes until `work` is done. An error frees the connection's place at once, and `work`
    /// can still be awaited.
    pub(super) async fn during<T>(
        &mut self,
        mut work: Pin<&mut impl Future<Output = T>>,
    ) -> io::Result<T> {
        loop {
            let room = self.room_ahead();
            let progress = select! {
                biased;
                outcome = &mut work => return Ok(outcome),
                progress = self.transfer(room) => progress,
            };
            if let Err(error) = progress {
                self.open = None;
                self.end_input();
                return Err(error);
            }
        }
    }

    /// Ends the connection so that the last replies arrive. Closing a socket that has unread input
    /// would reset it, and the client might lose them.
    pub(super) async fn close(mut self) -> io::Result<()> {
        let mut deadline = Instant::now() + self.timeout;
        let mut is_shut = false;
        while !(self.has_ended && self.output.is_empty()) {
            self.used = self.input.len();
            self.recount(0);
            self.release_long_buffer();
            if self.output.is_empty()
                && !is_shut
                && let Some((stream, _)) = &mut self.open
            {
                stream.shutdown().await?;
                is_shut = true;
            }
            if self.transfer_by(Some(deadline), SHORT_BYTES).await? == Progress::SentChunk {
                deadline = Instant::now() + self.timeout;
            }
        }
        Ok(())
    }

    fn input_bytes(&self) -> usize {
        self.input.len() - self.used
    }

    /// The number of bytes to read while there is still work to do.
    fn room_ahead(&self) -> usize {
        let has_room = self.auth_deadline.is_none()
            && self.backlog < BACKLOG_BYTES_MAX
            && self.shared.backlog_bytes.get() < ALL_BACKLOG_BYTES_MAX;
        match SHORT_BYTES.saturating_sub(self.input_bytes()) {
            0 if has_room => self.input_bytes().min(LONG_READ_BYTES),
            room => room,
        }
    }

    /// The number of bytes to read while the next request is incomplete. If other connections wait
    /// for a long buffer, this one reads so little beyond that request that it can release its own.
    fn room_for_request(&self) -> usize {
        match (
            &self.long_buffer,
            self.shared.long_buffers.available_permits(),
        ) {
            (None, _) => self.room_ahead(),
            (Some(_), 0) => SHORT_BYTES,
            (Some(_), _) => LONG_READ_BYTES,
        }
    }

    async fn transfer_by(
        &mut self,
        deadline: Option<Instant>,
        room: usize,
    ) -> io::Result<Progress> {
        let Some(deadline) = deadline.into_iter().chain(self.auth_deadline).min() else {
            return self.transfer(room).await;
        };
        // `timeout_at` alone never ends a client whose next bytes are always there.
        if self.auth_deadline.is_some_and(|at| at <= Instant::now()) {
            return Err(ErrorKind::TimedOut.into());
        }
        timeout_at(deadline, self.transfer(room)).await?
    }

    /// Sends some replies, or reads at most `room` bytes. If the future is dropped, it has done
    /// neither.
    async fn transfer(&mut self, room: usize) -> io::Result<Progress> {
        let may_read = room > 0 && !self.has_ended;
        if may_read {
            // A long backlog is moved only now and then.
            if self.used >= self.input.len() / 8 {
                self.input.drain(..self.used);
                self.used = 0;
            }
            self.input.reserve(room);
        }
        let (stream, _) = self.open.as_mut().ok_or(ErrorKind::NotConnected)?;
        let (mut reader, mut writer) = stream.split();
        let mut input = (&mut self.input).limit(room);
        let output = self.output.front();
        select! {
            biased;
            sent = writer.write(output), if !output.is_empty() => {
                let is_whole = self.output.advance(sent?);
                Ok(if is_whole { Progress::SentChunk } else { Progress::SentPart })
            }
            read = reader.read_buf(&mut input), if may_read => {
                let bytes = read?;
                if bytes == 0 {
                    self.end_input();
                }
                self.set_backlog(self.backlog + bytes);
                self.read_while_full = self.read_while_full.saturating_add(bytes);
                self.last_read = Instant::now();
                Ok(Progress::Read(bytes))
            }
            // Only a reply would show whether such a client still reads, and that may take seconds.
            () = self.shared.eviction.notified(), if self.has_ended => {
                Err(ErrorKind::ConnectionAborted.into())
            }
            else => std::future::pending().await,
        }
    }

    fn end_input(&mut self) {
        if !self.has_ended {
            self.has_ended = true;
            let connections = &self.shared.port.counters.connections;
            connections.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.set_backlog(0);
        self.end_input();
    }
}
