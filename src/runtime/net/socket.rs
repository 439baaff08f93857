//! Datagram sockets: the `Socket` trait, and its implementations with UDP sockets of the operating
//! system.

use std::any::Any;
use std::fmt;
use std::io::{self, ErrorKind, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use mio::{Events, Interest, Poll, Token, Waker};
use quinn_udp::{RecvMeta, Transmit, UdpSocketState};
use socket2::SockRef;

/// The size of the receive buffer that a socket asks for, in bytes. Linux grants at most
/// `net.core.rmem_max`.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;
const DATAGRAM: Token = Token(usize::MAX - 1);
const WOKEN: Token = Token(usize::MAX - 2);

/// A non-blocking, unreliable datagram socket.
pub trait Socket: Any + Send {
    /// Reads the next datagram into `buffer`, and returns its length and its sender. A datagram
    /// longer than `buffer` is truncated.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::WouldBlock`] or a similar kind if no datagram is waiting. Any other kind means
    /// that the socket has failed.
    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)>;

    /// Sends a datagram.
    ///
    /// # Errors
    ///
    /// If the socket did not accept the datagram, which is then lost.
    fn send(&mut self, datagram: &[u8], to: SocketAddr) -> io::Result<()>;

    /// Splits `datagrams` into pieces of `length` bytes, and sends each piece as one datagram. The
    /// last piece may be shorter.
    ///
    /// # Errors
    ///
    /// If the socket did not accept one of the datagrams. The later ones may be lost as well.
    fn send_all(&mut self, datagrams: &[u8], length: usize, to: SocketAddr) -> io::Result<()> {
        datagrams
            .chunks(length)
            .try_for_each(|it| self.send(it, to))
    }
}

impl fmt::Debug for dyn Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Socket")
    }
}

/// A UDP socket of the operating system. Where the system can, it sends and receives many datagrams
/// in one call (segmentation offload).
#[derive(Debug)]
pub struct SystemSocket {
    socket: UdpSocket,
    state: UdpSocketState,
    /// The datagrams that the last system call received. `meta` describes them, and `unread` is the
    /// range of bytes that `receive` has not returned yet.
    received: Box<[u8]>,
    meta: [RecvMeta; 1],
    unread: Range<usize>,
}

impl SystemSocket {
    /// Makes the socket non-blocking, and asks for a large receive buffer.
    ///
    /// # Errors
    ///
    /// If the operating system refuses to set the socket's options.
    pub fn new(socket: UdpSocket) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        // A failure is ignored, because a smaller buffer only costs speed: more datagrams are lost
        // while the event loop is busy, and congestion control slows a large transfer down.
        let _ = SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER_BYTES);
        Ok(Self {
            socket,
            state,
            received: vec![0; usize::from(u16::MAX)].into(),
            meta: [RecvMeta::default()],
            unread: 0..0,
        })
    }
}

impl Socket for SystemSocket {
    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        if self.unread.is_empty() {
            let buffers = &mut [IoSliceMut::new(&mut self.received)];
            self.state
                .recv((&self.socket).into(), buffers, &mut self.meta)?;
            self.unread = 0..self.meta[0].len;
        }
        let start = self.unread.start;
        let length = self.unread.len().min(self.meta[0].stride);
        self.unread.start += length;
        let length = length.min(buffer.len());
        buffer[..length].copy_from_slice(&self.received[start..start + length]);
        Ok((length, self.meta[0].addr))
    }

    fn send(&mut self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        self.socket.send_to(datagram, to).map(drop)
    }

    fn send_all(&mut self, datagrams: &[u8], length: usize, to: SocketAddr) -> io::Result<()> {
        for contents in datagrams.chunks(length * self.state.max_gso_segments()) {
            let transmit = Transmit {
                destination: to,
                ecn: None,
                contents,
                segment_size: Some(length),
                src_ip: None,
            };
            self.state.try_send((&self.socket).into(), &transmit)?;
        }
        Ok(())
    }
}

/// A [`SystemSocket`] with a poller, so that a thread can sleep until a datagram arrives.
#[derive(Debug)]
pub struct Udp {
    socket: SystemSocket,
    /// A second descriptor of `socket`, used only to wait.
    _registered: mio::net::UdpSocket,
    poll: Poll,
    events: Events,
    waker: Arc<Waker>,
    /// True if the last read found no datagram. Polling is edge-triggered, so it reports the next
    /// datagram only after the socket has been drained.
    drained: bool,
}

impl Udp {
    /// Registers the socket for polling.
    ///
    /// # Errors
    ///
    /// If the operating system cannot configure the socket or register it for polling.
    pub fn new(socket: UdpSocket) -> io::Result<Self> {
        let mut registered = mio::net::UdpSocket::from_std(socket.try_clone()?);
        let socket = SystemSocket::new(socket)?;
        let poll = Poll::new()?;
        poll.registry()
            .register(&mut registered, DATAGRAM, Interest::READABLE)?;
        let waker = Arc::new(Waker::new(poll.registry(), WOKEN)?);
        Ok(Self {
            socket,
            _registered: registered,
            poll,
            events: Events::with_capacity(1024),
            waker,
            drained: false,
        })
    }

    /// True if the last read found no datagram. Only then is a wait sure to end when the next
    /// datagram arrives.
    pub(super) fn is_drained(&self) -> bool {
        self.drained
    }

    /// Blocks until a datagram arrives, the waker is woken or a signal interrupts the wait, but at
    /// most for the time `longest`.
    pub(super) fn wait(&mut self, longest: Duration) -> io::Result<()> {
        match self.poll.poll(&mut self.events, Some(longest)) {
            Err(error) if error.kind() != ErrorKind::Interrupted => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    pub(super) fn waker(&self) -> Arc<Waker> {
        Arc::clone(&self.waker)
    }
}

impl Socket for Udp {
    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let received = self.socket.receive(buffer);
        self.drained = matches!(&received, Err(error) if error.kind() == ErrorKind::WouldBlock);
        received
    }

    fn send(&mut self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        self.socket.send(datagram, to)
    }

    fn send_all(&mut self, datagrams: &[u8], length: usize, to: SocketAddr) -> io::Result<()> {
        self.socket.send_all(datagrams, length, to)
    }
}

/// True if a receive error means only that no datagram is waiting. This includes ICMP errors such
/// as "port unreachable", which merely report that an earlier datagram was lost.
pub(super) fn is_nothing(error: &io::Error) -> bool {
    let kind = error.kind();
    [
        ErrorKind::WouldBlock,
        ErrorKind::TimedOut,
        ErrorKind::Interrupted,
        ErrorKind::ConnectionRefused,
        ErrorKind::ConnectionReset,
        ErrorKind::HostUnreachable,
        ErrorKind::NetworkUnreachable,
    ]
    .contains(&kind)
}
