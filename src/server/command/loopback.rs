//! Loopback addresses for the short-lived clusters of tests and benchmarks.

use std::ops::Range;

use crate::random;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

/// The ports to choose from. They are outside the ephemeral range, because the system could give an
/// ephemeral port to another socket before the member binds it.
const PORTS: Range<u64> = 10_000..32_000;
const ATTEMPTS: u32 = 100;

/// A loopback address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host(Ipv4Addr);

impl Host {
    /// Draws a random address from 127.0.0.0/8 on Linux, where that whole range is loopback. On
    /// other systems, returns 127.0.0.1.
    ///
    /// # Errors
    ///
    /// If the operating system gives no random numbers.
    pub fn draw() -> io::Result<Self> {
        if !cfg!(target_os = "linux") {
            return Ok(Self(Ipv4Addr::LOCALHOST));
        }
        let [a, b, c, ..] = random()?.to_be_bytes();
        // The last byte is never 0 or 255, which could be a network or broadcast address.
        Ok(Self(Ipv4Addr::new(127, a, b, c.clamp(1, 254))))
    }

    /// Binds a UDP or TCP socket to a random port, by calling `bind`. The port is outside the
    /// ephemeral range, so the system does not hand it out if the socket is closed and bound again
    /// later.
    ///
    /// # Errors
    ///
    /// The last error, if a hundred ports cannot be bound.
    pub fn bind<T>(self, bind: impl Fn(SocketAddr) -> io::Result<T>) -> io::Result<T> {
        let mut refused = ErrorKind::AddrInUse.into();
        for _ in 0..ATTEMPTS {
            let port = PORTS.start + random()? % (PORTS.end - PORTS.start);
            let port = u16::try_from(port).unwrap_or(u16::MAX);
            match bind((self.0, port).into()) {
                Ok(bound) => return Ok(bound),
                Err(error) => refused = error,
            }
        }
        Err(refused)
    }
}

/// Returns free addresses for `count` members. Each member gets a UDP address for the other members
/// and a TCP address for its clients.
///
/// # Errors
///
/// If too few ports can be bound.
pub fn free_addresses(count: usize) -> io::Result<Vec<(SocketAddr, SocketAddr)>> {
    let host = Host::draw()?;
    let bind = |_| Ok((host.bind(UdpSocket::bind)?, host.bind(TcpListener::bind)?));
    // All sockets are open at the same time, so that no address is drawn twice.
    let sockets: Vec<(UdpSocket, TcpListener)> = (0..count).map(bind).collect::<io::Result<_>>()?;
    let sockets = sockets.iter();
    sockets
        .map(|(udp, tcp)| Ok((udp.local_addr()?, tcp.local_addr()?)))
        .collect()
}
