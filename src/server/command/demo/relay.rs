//! A link between two members that can be cut.
//!
//! An embedded node has no command that makes it lose messages. So two members are not told each
//! other's addresses, but those of a relay, which forwards their datagrams or drops them.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// Starts a relay between the members at two addresses, which drops all datagrams while `is_cut` is
/// set. Returns the addresses that stand for `one` and for `other`, in that order.
///
/// The relay's two threads run until the process ends.
pub(super) fn start(
    one: SocketAddr,
    other: SocketAddr,
    is_cut: &Arc<AtomicBool>,
) -> io::Result<(SocketAddr, SocketAddr)> {
    let as_one = UdpSocket::bind((one.ip(), 0))?;
    let as_other = UdpSocket::bind((other.ip(), 0))?;
    // A datagram leaves through the socket that stands for its sender, so that a reply to its
    // source address passes through the relay too.
    for (inbound, outbound, to) in [(&as_other, &as_one, other), (&as_one, &as_other, one)] {
        let inbound = inbound.try_clone()?;
        let outbound = outbound.try_clone()?;
        let is_cut = Arc::clone(is_cut);
        thread::Builder::new().spawn(move || forward(&inbound, &outbound, to, &is_cut))?;
    }
    Ok((as_one.local_addr()?, as_other.local_addr()?))
}

fn forward(inbound: &UdpSocket, outbound: &UdpSocket, to: SocketAddr, is_cut: &AtomicBool) {
    let mut datagram = vec![0; usize::from(u16::MAX)];
    loop {
        // An error of either socket only loses a datagram, as any network may.
        if let Ok(length) = inbound.recv(&mut datagram)
            && !is_cut.load(Ordering::SeqCst)
        {
            let _ = outbound.send_to(&datagram[..length], to);
        }
    }
}
