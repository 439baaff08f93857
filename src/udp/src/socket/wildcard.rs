//! Reads and sets the local address of a datagram, on a socket that listens on all addresses.
//!
//! Linux otherwise sends from the first address of the route, and a peer that has called another
//! one does not recognise the answer.

use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd as _;

use mio::net::UdpSocket;
use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};

use super::Route;

/// Makes the socket report the address to which each datagram was sent.
pub(super) fn prepare(socket: &UdpSocket) -> io::Result<()> {
    if socket.local_addr()?.is_ipv4() {
        Ok(setsockopt(socket, sockopt::Ipv4PacketInfo, &true)?)
    } else {
        Ok(setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)?)
    }
}

pub(super) fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, Route)> {
    let mut control = nix::cmsg_space!(in6_pktinfo);
    let buffers = &mut [IoSliceMut::new(buffer)];
    let flags = MsgFlags::empty();
    let received =
        recvmsg::<SockaddrStorage>(socket.as_raw_fd(), buffers, Some(&mut control), flags)?;
    let local = match received.cmsgs()?.next() {
        Some(ControlMessageOwned::Ipv4PacketInfo(info)) => {
            Some(info.ipi_spec_dst.s_addr.to_ne_bytes().into())
        }
        Some(ControlMessageOwned::Ipv6PacketInfo(info)) => Some(info.ipi6_addr.s6_addr.into()),
        _ => None,
    };
    let remote = received.address.and_then(|address| {
        let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::from(*v4));
        v4.or(address.as_sockaddr_in6().map(|v6| SocketAddr::from(*v6)))
    });
    let remote = remote.ok_or(ErrorKind::InvalidData)?;
    Ok((received.bytes, Route { remote, local }))
}

pub(super) fn send(
    socket: &UdpSocket,
    datagram: &[u8],
    local: IpAddr,
    remote: SocketAddr,
) -> io::Result<usize> {
    let send_with = |control| {
        sendmsg(
            socket.as_raw_fd(),
            &[IoSlice::new(datagram)],
            &[control],
            MsgFlags::empty(),
            Some(&SockaddrStorage::from(remote)),
        )
    };
    let (v4, v6);
    Ok(send_with(match local {
        IpAddr::V4(address) => {
            let s_addr = u32::from_ne_bytes(address.octets());
            v4 = in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: in_addr { s_addr },
                ipi_addr: in_addr { s_addr: 0 },
            };
            ControlMessage::Ipv4PacketInfo(&v4)
        }
        IpAddr::V6(address) => {
            let s6_addr = address.octets();
            v6 = in6_pktinfo {
                ipi6_ifindex: 0,
                ipi6_addr: in6_addr { s6_addr },
            };
            ControlMessage::Ipv6PacketInfo(&v6)
        }
    })?)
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
        prepare(&receiver).unwrap();
        let called = receiver.local_addr().unwrap();
        let second = IpAddr::from([127, 0, 0, 2]);
        send(&sender, b"hi", second, called).unwrap();
        let route = Route {
            remote: (second, sender.local_addr().unwrap().port()).into(),
            local: Some(called.ip()),
        };
        assert_eq!(receive(&receiver, &mut [0; 9]).unwrap(), (2, route));
    }
}
