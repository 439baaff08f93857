//! The stream of bytes under a client's connection: a TCP socket, or a pipe of the simulator.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read as _};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use socket2::SockRef;
use tokio::io::{Interest, ReadBuf};
use tokio::net::TcpStream;

use crate::locked;

/// The member's end of a connection. None of its reads and writes waits.
#[derive(Debug)]
pub(crate) enum Stream {
    Tcp(TcpStream),
    Pipe(Arc<Mutex<Pipe>>),
}

/// A connection in memory. It loses nothing, and its buffers have no limit.
#[derive(Debug, Default)]
pub(crate) struct Pipe {
    requests: VecDeque<u8>,
    replies: Vec<u8>,
    /// True once the client has closed its end.
    is_closed: bool,
    /// The task that waits for requests.
    reader: Option<Waker>,
}

/// The client's end of a connection in memory. Dropping it closes the connection.
#[derive(Debug)]
pub struct ClientEnd(Arc<Mutex<Pipe>>);

impl Stream {
    /// Creates a connection in memory, and returns both of its ends.
    pub(crate) fn pipe() -> (Self, ClientEnd) {
        let pipe = Arc::default();
        (Self::Pipe(Arc::clone(&pipe)), ClientEnd(pipe))
    }

    /// The socket, for what only a socket can do, such as TLS.
    pub(crate) fn tcp(&self) -> io::Result<&TcpStream> {
        match self {
            Self::Tcp(stream) => Ok(stream),
            Self::Pipe(_) => Err(ErrorKind::Unsupported.into()),
        }
    }

    /// Ready if a read may find bytes, or the end of the input.
    pub(crate) fn poll_read_ready(&self, context: &mut Context<'_>) -> Poll<()> {
        match self {
            Self::Tcp(stream) => stream.poll_read_ready(context).map(drop),
            Self::Pipe(pipe) => locked(pipe).poll_input(context),
        }
    }

    /// Like [`Self::poll_read_ready`], but ready only if a read will find something.
    pub(crate) fn poll_unread(&self, context: &mut Context<'_>) -> Poll<()> {
        match self {
            Self::Tcp(stream) => stream
                .poll_peek(context, &mut ReadBuf::new(&mut [0]))
                .map(drop),
            Self::Pipe(pipe) => locked(pipe).poll_input(context),
        }
    }

    pub(crate) fn poll_write_ready(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(stream) => stream.poll_write_ready(context),
            Self::Pipe(_) => Poll::Ready(Ok(())),
        }
    }

    /// Reads once. If that does not fill the buffer, the stream is drained. Returns 0 at the end of
    /// the input.
    pub(crate) fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let stream = match self {
            Self::Tcp(stream) => stream,
            Self::Pipe(pipe) => return locked(pipe).read(buffer),
        };
        let mut outcome = Err(ErrorKind::WouldBlock.into());
        // The result of `try_io` only repeats whether the buffer was filled.
        let _ = stream.try_io(Interest::READABLE, || {
            outcome = (&*SockRef::from(stream)).read(buffer);
            // A short read has drained the socket. Telling tokio so saves a system call for each
            // command; tokio still remembers if the client has closed its side.
            match outcome {
                Ok(count) if count == buffer.len() => Ok(()),
                Ok(_) | Err(_) => Err(io::Error::from(ErrorKind::WouldBlock)),
            }
        });
        outcome
    }

    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.try_write(bytes),
            Self::Pipe(pipe) => {
                locked(pipe).replies.extend(bytes);
                Ok(bytes.len())
            }
        }
    }

    /// True if the client has closed or reset its side, even if unread bytes precede that. This
    /// asks only what tokio has already seen, and costs no system call.
    pub(crate) fn is_closed(&self) -> bool {
        let stream = match self {
            Self::Tcp(stream) => stream,
            Self::Pipe(pipe) => return locked(pipe).is_closed,
        };
        let readiness = pin!(stream.ready(Interest::READABLE));
        match readiness.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(ready)) => ready.is_read_closed(),
            Poll::Ready(Err(_)) => true,
            Poll::Pending => false,
        }
    }
}

impl Pipe {
    fn poll_input(&mut self, context: &Context<'_>) -> Poll<()> {
        if self.is_closed || !self.requests.is_empty() {
            return Poll::Ready(());
        }
        self.reader = Some(context.waker().clone());
        Poll::Pending
    }

    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.requests.is_empty() && !self.is_closed {
            return Err(ErrorKind::WouldBlock.into());
        }
        // A queue that has wrapped around would give only its first part, and so seem drained.
        self.requests.make_contiguous();
        self.requests.read(buffer)
    }

    fn wake_reader(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

impl ClientEnd {
    /// Sends bytes to the member, which reads them in its next batch.
    pub fn send(&self, bytes: &[u8]) {
        let mut pipe = locked(&self.0);
        pipe.requests.extend(bytes);
        pipe.wake_reader();
    }

    /// Appends the bytes that the member has sent since the last call. Returns false if no more
    /// will follow, because the member has closed the connection or has stopped.
    pub fn receive(&self, bytes: &mut Vec<u8>) -> bool {
        bytes.append(&mut locked(&self.0).replies);
        1 < Arc::strong_count(&self.0)
    }
}

impl Drop for ClientEnd {
    fn drop(&mut self) {
        let mut pipe = locked(&self.0);
        pipe.is_closed = true;
        pipe.wake_reader();
    }
}
