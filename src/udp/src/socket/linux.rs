//! The local address of a datagram, and trains of datagrams, on Linux.
//!
//! A socket that listens on all addresses otherwise sends from the first address of the route, and
//! a peer that has called another one does not recognise the answer.
//!
//! A *train* is a series of datagrams with one route, all but the last of one length. It passes the
//! kernel's network stack as one, at a fraction of the cost.

use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd as _;

use mio::net::UdpSocket;
use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};

use super::{Route, Train};

/// Lets trains arrive whole. Returns false if the kernel knows none.
pub(super) fn enable_trains(socket: &UdpSocket) -> bool {
    setsockopt(socket, sockopt::UdpGroSegment, &true).is_ok()
}

/// Makes the socket report the address to which each datagram was sent.
pub(super) fn report_local_addresses(socket: &UdpSocket) -> io::Result<()> {
    if socket.local_addr()?.is_ipv4() {
        Ok(setsockopt(socket, sockopt::Ipv4PacketInfo, &true)?)
    } else {
        Ok(setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)?)
    }
}

pub(super) fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<Train> {
    let mut control = nix::cmsg_space!(in6_pktinfo, i32);
    let buffers = &mut [IoSliceMut::new(buffer)];
    let flags = MsgFlags::empty();
    let received =
        recvmsg::<SockaddrStorage>(socket.as_raw_fd(), buffers, Some(&mut control), flags)?;
    let mut local = None;
    let mut datagram_bytes = received.bytes;
    for message in received.cmsgs()? {
        if let ControlMessageOwned::Ipv4PacketInfo(info) = message {
            local = Some(info.ipi_spec_dst.s_addr.to_ne_bytes().into());
        } else if let ControlMessageOwned::Ipv6PacketInfo(info) = message {
            local = Some(info.ipi6_addr.s6_addr.into());
        } else if let ControlMessageOwned::UdpGroSegments(bytes @ 1..) = message {
            datagram_bytes = bytes.unsigned_abs() as usize;
        }
    }
    let remote = received.address.and_then(|address| {
        let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from(*v4));
        v4.or(address.as_sockaddr_in6().map(|v6| SocketAddr::from(*v6)))
    });
    let remote = remote.ok_or(ErrorKind::InvalidData)?;
    Ok(Train {
        unread: 0..received.bytes,
        datagram_bytes,
        route: Route { remote, local },
    })
}

/// Sends one datagram, or a train of those with `datagram_bytes`.
pub(super) fn send(
    socket: &UdpSocket,
    bytes: &[u8],
    datagram_bytes: Option<u16>,
    route: Route,
) -> io::Result<usize> {
    let (v4, v6);
    let source = match route.local {
        None => None,
        Some(IpAddr::V4(address)) => {
            let s_addr = u32::from_ne_bytes(address.octets());
            v4 = in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: in_addr { s_addr },
                ipi_addr: in_addr { s_addr: 0 },
            };
            Some(ControlMessage::Ipv4PacketInfo(&v4))
        }
        Some(IpAddr::V6(address)) => {
            let s6_addr = address.octets();
            v6 = in6_pktinfo {
                ipi6_ifindex: 0,
                ipi6_addr: in6_addr { s6_addr },
            };
            Some(ControlMessage::Ipv6PacketInfo(&v6))
        }
    };
    let train = datagram_bytes.as_ref().map(ControlMessage::UdpGsoSegments);
    Ok(sendmsg(
        socket.as_raw_fd(),
        &[IoSlice::new(bytes)],
        &source.into_iter().chain(train).collect::<Vec<_>>(),
        MsgFlags::empty(),
        Some(&SockaddrStorage::from(route.remote)),
    )?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_datagram_has_the_local_addresses_that_were_chosen() {
        let [sender, receiver] = ["127.0.0.1:0", "127.0.0.3:0"].map(|address| {
            // This socket blocks.
            UdpSocket::from_std(std::net::UdpSocket::bind(address).unwrap())
        });
        report_local_addresses(&receiver).unwrap();
        let called = receiver.local_addr().unwrap();
        let second = IpAddr::from([127, 0, 0, 2]);
        let from_second = Route {
            remote: called,
            local: Some(second),
        };
        send(&sender, b"hi", None, from_second).unwrap();
        let route = Route {
            remote: (second, sender.local_addr().unwrap().port()).into(),
            local: Some(called.ip()),
        };
        assert_eq!(receive(&receiver, &mut [0; 9]).unwrap().route, route);
    }
}
