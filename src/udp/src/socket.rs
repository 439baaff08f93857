//! A UDP socket that another thread can wake. The plain transport and QUIC both stand on it.

#[cfg(target_os = "linux")]
mod wildcard;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;

use mio::{Events, Interest, Poll, Token};

use crate::network::Received;

/// The size of the kernel's buffers that is asked for, in bytes. They hold what arrives during a
/// flush. Linux grants at most `net.core.rmem_max`.
const BUFFER_BYTES: usize = 4 << 20;

/// The two ends of a datagram. An answer takes the same route as what it answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The address of the other side.
    pub remote: SocketAddr,
    /// The address of this host, if the socket listens on all of them. With `None`, the operating
    /// system chooses.
    pub local: Option<IpAddr>,
}

/// The sends that have failed with one error since the last report.
#[derive(Debug)]
struct Unsent {
    to: SocketAddr,
    error: io::Error,
    count: u64,
}

/// A non-blocking UDP socket.
#[derive(Debug)]
pub struct Socket {
    inner: mio::net::UdpSocket,
    poll: Poll,
    events: Events,
    waker: Waker,
    /// `poll` reports only new datagrams, so it must not be awaited while old ones may be unread.
    is_drained: bool,
    is_wildcard: bool,
    /// By the operating system's code of the error.
    unsent: BTreeMap<Option<i32>, Unsent>,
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
        let is_wildcard = address.ip().is_unspecified();
        #[cfg(target_os = "linux")]
        if is_wildcard {
            wildcard::prepare(&socket)?;
        }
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
            is_wildcard,
            unsent: BTreeMap::new(),
        })
    }

    /// Sends a datagram. An error, such as a full buffer or a missing route, is a lost datagram,
    /// which the next [`Socket::report`] names.
    pub fn send(&mut self, datagram: &[u8], route: Route) {
        let to = route.remote;
        let sent = match route.local {
            #[cfg(target_os = "linux")]
            Some(local) => wildcard::send(&self.inner, datagram, local, to),
            _ => self.inner.send_to(datagram, to),
        };
        if let Err(error) = sent {
            let entry = self.unsent.entry(error.raw_os_error());
            let count = 0;
            entry.or_insert(Unsent { to, error, count }).count += 1;
        }
    }

    /// Passes on the sends that have failed since the last call.
    pub fn report(&mut self, deliver: &mut dyn FnMut(Received<'_>)) {
        while let Some((_, Unsent { to, error, count })) = self.unsent.pop_first() {
            let error = &error;
            deliver(Received::Unsent { to, error, count });
        }
    }

    /// Reads one datagram, and returns its length and its route. Returns `None` if there is none.
    ///
    /// # Errors
    ///
    /// If the socket has failed for good.
    pub fn receive(&mut self, buffer: &mut [u8]) -> io::Result<Option<(usize, Route)>> {
        // Some systems report here that an earlier datagram did not reach its receiver.
        let passing = [
            ErrorKind::WouldBlock,
            ErrorKind::Interrupted,
            ErrorKind::ConnectionRefused,
            ErrorKind::ConnectionReset,
        ];
        let received = self.read(buffer);
        self.is_drained = matches!(&received, Err(error) if error.kind() == ErrorKind::WouldBlock);
        match received {
            Err(error) if passing.contains(&error.kind()) => Ok(None),
            other => other.map(Some),
        }
    }

    fn read(&self, buffer: &mut [u8]) -> io::Result<(usize, Route)> {
        #[cfg(target_os = "linux")]
        if self.is_wildcard {
            return wildcard::receive(&self.inner, buffer);
        }
        let (length, remote) = self.inner.recv_from(buffer)?;
        let local = None;
        Ok((length, Route { remote, local }))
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
