//! A UDP socket that another thread can wake. The plain transport and QUIC both stand on it.

#[cfg(target_os = "linux")]
mod linux;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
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

/// Datagrams that were read with one system call. All but the last have the same length.
#[derive(Debug)]
struct Train {
    /// The part of the socket's buffer that holds those which were not returned yet.
    unread: Range<usize>,
    datagram_bytes: usize,
    route: Route,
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
    #[cfg(target_os = "linux")]
    sends_trains: bool,
    buffer: Box<[u8]>,
    train: Option<Train>,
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
        #[cfg(target_os = "linux")]
        if address.ip().is_unspecified() {
            linux::report_local_addresses(&socket)?;
        }
        let poll = Poll::new()?;
        let registry = poll.registry();
        registry.register(&mut socket, Token(0), Interest::READABLE)?;
        let waker = Arc::new(PollWaker(mio::Waker::new(registry, Token(1))?));
        Ok(Self {
            #[cfg(target_os = "linux")]
            sends_trains: linux::enable_trains(&socket),
            inner: socket,
            poll,
            events: Events::with_capacity(2),
            waker: waker.into(),
            is_drained: false,
            buffer: vec![0; 1 << 16].into(),
            train: None,
            unsent: BTreeMap::new(),
        })
    }

    /// Sends a datagram. An error, such as a full buffer or a missing route, is a lost datagram,
    /// which the next [`Socket::report`] names.
    pub fn send(&mut self, datagram: &[u8], route: Route) {
        let to = route.remote;
        #[cfg(target_os = "linux")]
        let sent = linux::send(&self.inner, datagram, None, route);
        #[cfg(not(target_os = "linux"))]
        let sent = self.inner.send_to(datagram, to);
        if let Err(error) = sent {
            let entry = self.unsent.entry(error.raw_os_error());
            let count = 0;
            entry.or_insert(Unsent { to, error, count }).count += 1;
        }
    }

    /// Sends `bytes` as at most 64 datagrams of `datagram_bytes`, of which the last may be shorter.
    /// On Linux, this costs little more than one datagram.
    pub fn send_many(&mut self, bytes: &[u8], datagram_bytes: usize, route: Route) {
        #[cfg(target_os = "linux")]
        if self.sends_trains
            && datagram_bytes < bytes.len()
            && let Ok(length) = u16::try_from(datagram_bytes)
        {
            match linux::send(&self.inner, bytes, Some(length), route) {
                Ok(_) => return,
                // Some devices and tunnels cannot divide a train.
                Err(error) => self.sends_trains = error.raw_os_error() != Some(nix::libc::EIO),
            }
        }
        for datagram in bytes.chunks(datagram_bytes.max(1)) {
            self.send(datagram, route);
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
    /// The end of a datagram that exceeds `buffer` is lost.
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
        let received = self.train.take().map_or_else(|| self.read(), Ok);
        self.is_drained = matches!(&received, Err(error) if error.kind() == ErrorKind::WouldBlock);
        let mut train = match received {
            Err(error) if passing.contains(&error.kind()) => return Ok(None),
            other => other?,
        };
        let unread = &self.buffer[train.unread.clone()];
        let length = unread.len().min(train.datagram_bytes).min(buffer.len());
        buffer[..length].copy_from_slice(&unread[..length]);
        let route = train.route;
        train.unread.start += train.datagram_bytes;
        self.train = Some(train).filter(|train| !train.unread.is_empty());
        Ok(Some((length, route)))
    }

    #[cfg(target_os = "linux")]
    fn read(&mut self) -> io::Result<Train> {
        linux::receive(&self.inner, &mut self.buffer)
    }

    #[cfg(not(target_os = "linux"))]
    fn read(&mut self) -> io::Result<Train> {
        let (length, remote) = self.inner.recv_from(&mut self.buffer)?;
        let local = None;
        Ok(Train {
            unread: 0..length,
            datagram_bytes: length,
            route: Route { remote, local },
        })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datagrams_that_are_sent_together_arrive_one_by_one() {
        let bind = || Socket::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (mut sender, mut receiver) = (bind(), bind());
        let route = Route {
            remote: receiver.inner.local_addr().unwrap(),
            local: None,
        };
        sender.send_many(b"aaabbbcc", 3, route);
        sender.send(b"", route);
        sender.send_many(b"dd", 3, route);
        let mut arrived = Vec::new();
        while arrived.len() < 5 {
            receiver.wait(None).unwrap();
            let buffer = &mut [0; 9];
            let received = receiver.receive(buffer).unwrap();
            arrived.extend(received.map(|(length, _)| buffer[..length].to_vec()));
        }
        assert_eq!(arrived, ["aaa", "bbb", "cc", "", "dd"].map(str::as_bytes));
    }
}
