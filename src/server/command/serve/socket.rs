//! The UDP socket between members, in a form that a tokio task can wait for.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, UdpSocket};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use quorate_runtime::net::{Socket, SystemSocket};
use tokio::io::Interest;

use super::faults::InjectedFaults;

/// A UDP socket that is registered with the current tokio runtime.
///
/// Reads and writes go straight to the kernel, because tokio skips them until its driver has seen
/// the socket become ready. Going through tokio would lose the first datagrams that a member sends.
/// After a pause of the process, it would also let an election timer fire while heartbeats wait
/// unread.
pub(super) struct MemberSocket {
    socket: SystemSocket,
    /// A second descriptor of `socket`, used only to wait.
    registered: tokio::net::UdpSocket,
    pub(super) faults: InjectedFaults,
}

impl MemberSocket {
    pub(super) fn new(socket: UdpSocket) -> io::Result<Self> {
        let second = socket.try_clone()?;
        let socket = SystemSocket::new(socket)?;
        let registered = tokio::net::UdpSocket::from_std(second)?;
        Ok(Self {
            socket,
            registered,
            faults: InjectedFaults::default(),
        })
    }

    /// Sends the datagrams whose injected delay is over. Returns the time until the next is due.
    pub(super) fn send_delayed(&mut self) -> Option<Duration> {
        self.faults.wakes_at()?;
        let now = Instant::now();
        while let Some((datagram, to)) = self.faults.pop_due(now) {
            // An error is ignored, because any datagram may be lost.
            let _ = self.socket.send(&datagram, to);
        }
        Some(self.faults.wakes_at()?.saturating_duration_since(now))
    }

    /// Ready if a datagram may have arrived since a read last found none.
    pub(super) fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.registered.poll_recv_ready(context)
    }
}

impl Socket for MemberSocket {
    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let received = self.socket.receive(buffer);
        if matches!(&received, Err(error) if error.kind() == ErrorKind::WouldBlock) {
            // Clears tokio's readiness. Its driver runs on this thread, so it cannot have reported
            // a newer datagram since the read.
            let drained = || Err::<(), _>(ErrorKind::WouldBlock.into());
            let _ = self.registered.try_io(Interest::READABLE, drained);
        }
        received
    }

    fn send(&mut self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        if self.faults.intercepts() {
            self.faults.intercept(Instant::now(), datagram, to);
            return Ok(());
        }
        self.socket.send(datagram, to)
    }

    fn send_all(&mut self, datagrams: &[u8], length: usize, to: SocketAddr) -> io::Result<()> {
        if self.faults.intercepts() {
            return datagrams
                .chunks(length)
                .try_for_each(|it| self.send(it, to));
        }
        self.socket.send_all(datagrams, length, to)
    }
}
