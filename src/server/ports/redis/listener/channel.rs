//! The bytes of a connection, in plain or in TLS.
//!
//! rustls does no I/O of its own, so TLS runs in the connection's task, and a short command costs
//! one read and one write either way.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::Shutdown;
use std::sync::Arc;

use rustls::{ServerConfig, ServerConnection};
use socket2::SockRef;
use tokio::sync::Semaphore;
use tokio::task::yield_now;

use crate::ports::redis::resp::TLS_HANDSHAKE;
use crate::ports::stream::Stream;
use crate::settings::connections::OWN_BYTES;

/// The number of bytes that a connection may read before the others get their turn.
pub(super) const TURN_BYTES: usize = OWN_BYTES;
/// The number of handshakes that may compute between two turns of the event loop. A signature takes
/// up to some milliseconds, so thousands in a row would make the member miss its heartbeats.
pub(super) const HANDSHAKES_MAX: usize = 4;
/// The reply to a client that does not begin with a handshake.
const TLS_REQUIRED: &[u8] = b"-ERR this port requires TLS: use redis-cli --tls, a rediss:// URL, \
    or the table [tls] in quorate's settings\r\n";

pub(super) struct Channel {
    stream: Arc<Stream>,
    tls: Option<Box<ServerConnection>>,
}

/// The state of the socket after a turn of reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Inflow {
    /// The turn is used up, and more bytes may wait.
    Flowing,
    /// All bytes that the client had sent are read.
    Drained,
    /// The client has closed its side, or the connection has failed.
    Ended,
}

impl Channel {
    /// Creates a channel without TLS.
    pub(super) fn new(stream: Arc<Stream>) -> Self {
        Self { stream, tls: None }
    }

    /// Performs the server's side of a handshake. If that fails, the client is told why. `turns`
    /// has [`HANDSHAKES_MAX`] permits, and none is held while the network is waited for.
    pub(super) async fn accept_tls(
        &mut self,
        config: Arc<ServerConfig>,
        turns: &Semaphore,
    ) -> io::Result<()> {
        let stream = self.stream.tcp()?;
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        } else if first[0] != TLS_HANDSHAKE[0] {
            stream.writable().await?;
            stream.try_write(TLS_REQUIRED)?;
            return Err(io::Error::other("the client does not use TLS"));
        }
        let mut tls = Box::new(ServerConnection::new(config).map_err(io::Error::other)?);
        while tls.is_handshaking() {
            stream.readable().await?;
            match unless_blocked(tls.read_tls(&mut Socket::new(&self.stream)))? {
                None => continue,
                Some(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Some(_) => {}
            }
            let turn = turns.acquire().await;
            let processed = tls.process_new_packets();
            yield_now().await;
            drop(turn);
            // After an error, this sends the alert.
            while tls.wants_write() {
                stream.writable().await?;
                unless_blocked(tls.write_tls(&mut Socket::new(&self.stream)))?;
            }
            processed.map_err(io::Error::other)?;
        }
        // Replies wait unencrypted, where they are counted, until the socket has taken the last
        // record.
        tls.set_buffer_limit(Some(OWN_BYTES));
        self.tls = Some(tls);
        Ok(())
    }

    /// Ends the output, and discards input until the client closes too. Closing a socket with
    /// unread input resets the connection, and the client might never see why it was refused.
    pub(super) async fn linger(&self) -> io::Result<()> {
        let stream = self.stream.tcp()?;
        SockRef::from(stream).shutdown(Shutdown::Write)?;
        let mut discarded = 0;
        while discarded < TURN_BYTES {
            stream.readable().await?;
            match unless_blocked(stream.try_read(&mut [0; 1024]))? {
                Some(0) => break,
                count => discarded += count.unwrap_or(0),
            }
        }
        Ok(())
    }

    /// Reads for one turn without waiting. The bytes go into `input` after its first `filled`
    /// bytes, and `filled` grows by their number.
    pub(super) fn receive(&mut self, input: &mut Vec<u8>, filled: &mut usize) -> Inflow {
        let mut socket = Socket::new(&self.stream);
        let is_open = match &mut self.tls {
            Some(tls) => decrypt(tls, &mut socket, input, filled),
            None => unless_blocked(socket.read(room(input, *filled, TURN_BYTES))).map(|count| {
                *filled += count.unwrap_or(0);
                count != Some(0)
            }),
        };
        match is_open {
            Ok(true) if socket.is_drained => Inflow::Drained,
            Ok(true) => Inflow::Flowing,
            Ok(false) | Err(_) => Inflow::Ended,
        }
    }

    /// Writes to the socket once without waiting, and removes from `output` what was taken.
    pub(super) fn send(&mut self, output: &mut VecDeque<u8>) -> io::Result<()> {
        let Some(tls) = &mut self.tls else {
            let count = self.stream.try_write(output.as_slices().0)?;
            output.drain(..count);
            return Ok(());
        };
        if !tls.wants_write() {
            let count = tls.writer().write(output.as_slices().0)?;
            output.drain(..count);
        }
        tls.write_tls(&mut Socket::new(&self.stream)).map(drop)
    }

    /// True if encrypted bytes wait for the socket.
    pub(super) fn has_unsent(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wants_write())
    }

    /// Queues the record by which a client can tell the end of the replies from a cut connection.
    pub(super) fn end_output(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify();
        }
    }
}

/// Reads and decrypts for one turn. Returns false if the client has closed its side.
fn decrypt(
    tls: &mut ServerConnection,
    socket: &mut Socket<'_>,
    input: &mut Vec<u8>,
    filled: &mut usize,
) -> io::Result<bool> {
    let mut read = 0;
    loop {
        // This comes first, because the last read of the handshake may have held commands too.
        let state = tls.process_new_packets().map_err(io::Error::other)?;
        let count = state.plaintext_bytes_to_read();
        tls.reader().read_exact(room(input, *filled, count))?;
        *filled += count;
        if state.peer_has_closed() || socket.is_drained || read >= TURN_BYTES {
            return Ok(!state.peer_has_closed());
        }
        match unless_blocked(tls.read_tls(socket))? {
            Some(0) => return Ok(false),
            count => read += count.unwrap_or(0),
        }
    }
}

/// The `count` bytes of `input` after the first `filled`. The buffer grows if necessary.
fn room(input: &mut Vec<u8>, filled: usize, count: usize) -> &mut [u8] {
    if input.len() < filled + count {
        input.resize(filled + count, 0);
    }
    &mut input[filled..filled + count]
}

/// Turns the error of an operation that would have had to wait into `None`.
pub(super) fn unless_blocked<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// A socket whose reads and writes never wait.
struct Socket<'a> {
    stream: &'a Stream,
    /// True if the last read did not fill its buffer.
    is_drained: bool,
}

impl<'a> Socket<'a> {
    fn new(stream: &'a Stream) -> Self {
        let is_drained = false;
        Self { stream, is_drained }
    }
}

impl Read for Socket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let outcome = self.stream.try_read(buffer);
        self.is_drained = !matches!(outcome, Ok(count) if count == buffer.len());
        outcome
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.try_write(bytes)
    }

    fn write_vectored(&mut self, records: &[IoSlice<'_>]) -> io::Result<usize> {
        self.stream.tcp()?.try_write_vectored(records)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
