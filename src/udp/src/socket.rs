//! A UDP socket that another thread can wake. The plain transport and QUIC both stand on it.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;

use mio::{Events, Interest, Poll, Token};

/// The size of the kernel's buffers that is asked for, in bytes. They hold what arrives during a
/// flush. Linux grants at most `net.core.rmem_max`.
const BUFFER_BYTES: usize = 4 << 20;

/// A non-blocking UDP socket.
#[derive(Debug)]
pub struct Socket {
    inner: mio::net::UdpSocket,
    poll: Poll,
    events: Events,
    waker: Waker,
    /// `poll` reports only new datagrams, so it must not be awaited while old ones may be unread.
    is_drained: bool,
}

struct PollWaker(mio::Waker);

impl Wake for PollWaker {
    fn wake(self: Arc<Self>) {
        // This fails only if the descriptor is closed, and then nobody waits.
        let _ = self.0.wake();
    }
}

impl Socket {
    /// Binds a socket to `address`.
    ///
    /// # Errors
    ///
    /// If the address is in use or is not one of this host, or if no descriptor is left.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = std::net::UdpSocket::bind(address)?;
        socket.set_nonblocking(true)?;
        // Smaller buffers only lose more datagrams.
        let _ = socket2::SockRef::from(&socket).set_recv_buffer_size(BUFFER_BYTES);
        let _ = socket2::SockRef::from(&socket).set_send_buffer_size(BUFFER_BYTES);
        let mut socket = mio::net::UdpSocket::from_std(socket);
        let poll = Poll::new()?;
        let registry = poll.registry();
        registry.register(&mut socket, Token(0), Interest::READABLE)?;
        let waker = Arc::new(PollWaker(mio::Waker::new(registry, Token(1))?));
        Ok(Self {
            inner: socket,
            poll,
            events: Events::with_capacity(2),
            waker: waker.into(),
            is_drained: false,
        })
    }

    /// Sends a datagram. An error, such as a full buffer or a missing route, is a lost datagram.
    pub fn send(&self, datagram: &[u8], to: SocketAddr) {
        if let Err(error) = self.inner.send_to(datagram, to) {
            tracing::debug!(%to, %error, "a datagram was not sent");
        }
    }

    /// Reads one datagram, and returns its length and its source. Returns `None` if there is none.
    ///
    /// # Errors
    ///
    /// If the socket has failed for good.
    pub fn receive(&mut self, buffer: &mut [u8]) -> io::Result<Option<(usize, SocketAddr)>> {
        // Some systems report here that an earlier datagram did not reach its receiver.
        let passing = [
            ErrorKind::WouldBlock,
            ErrorKind::Interrupted,
            ErrorKind::ConnectionRefused,
            ErrorKind::ConnectionReset,
        ];
        let received = self.inner.recv_from(buffer);
        self.is_drained = matches!(&received, Err(error) if error.kind() == ErrorKind::WouldBlock);
        match received {
            Err(error) if passing.contains(&error.kind()) => Ok(None),
            other => other.map(Some),
        }
    }

    /// See [`Transport::wait`](crate::Transport::wait).
    ///
    /// # Errors
    ///
    /// If the socket cannot be polled.
    pub fn wait(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        if !self.is_drained || timeout == Some(Duration::ZERO) {
            return Ok(());
        }
        match self.poll.poll(&mut self.events, timeout) {
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
            other => other,
        }
    }

    /// See [`Transport::waker`](crate::Transport::waker).
    pub fn waker(&self) -> Waker {
        self.waker.clone()
    }
}
