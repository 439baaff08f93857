//! The side of a cluster that clients and operators see: its members' TCP ports.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use crate::client::{Redis, Status, Writer, is_http_ok};
use crate::grpc::Grpc;
use crate::namespace::Namespace;
use crate::network::{MEMBERS, Network};
use crate::tls::Tls;

/// The longest wait for a member's answer about its own state.
const INQUIRY: Duration = Duration::from_secs(2);

/// The software that a cluster runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Etcd,
    Quorate,
}

impl Kind {
    pub(crate) const ALL: [Self; 2] = [Self::Etcd, Self::Quorate];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Quorate => "quorate",
        }
    }
}

/// The place where the members run.
#[derive(Clone, Copy)]
pub(crate) enum Hosts<'a> {
    /// Each member runs in a network namespace of its own.
    Sites(&'a Network),
    Loopback(&'a Namespace),
}

impl<'a> Hosts<'a> {
    pub(crate) fn namespace(self, id: usize) -> &'a Namespace {
        match self {
            Self::Sites(network) => &network.namespaces[id],
            Self::Loopback(namespace) => namespace,
        }
    }

    /// The present address of a member.
    pub(crate) fn address(self, id: usize) -> Ipv4Addr {
        match self {
            Self::Sites(network) => network.address(id),
            Self::Loopback(_) => Ipv4Addr::LOCALHOST,
        }
    }
}

/// A port of a member that differs from the same port of the other members.
pub(crate) fn own_port(id: usize, first_port: u16) -> u16 {
    first_port + u16::try_from(10 * id).expect("three members")
}

/// The address at which a member of quorate answers `/readyz`.
pub(crate) fn admin_address(id: usize) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, own_port(id, 9100)).into()
}

/// Everything that a client needs. Clients use a copy of it while the members are restarted.
#[derive(Clone)]
pub(crate) struct Ports<'a> {
    pub(crate) kind: Kind,
    pub(crate) hosts: Hosts<'a>,
    /// The port of each member for clients.
    pub(crate) numbers: [u16; MEMBERS],
    pub(crate) password: Option<String>,
    pub(crate) tls: Option<Tls>,
}

impl Ports<'_> {
    /// Connects to a member's port for clients. The timeout also applies to each read and write.
    pub(crate) fn connect(&self, id: usize, timeout: Duration) -> io::Result<TcpStream> {
        self.connect_to(
            id,
            (self.hosts.address(id), self.numbers[id]).into(),
            timeout,
        )
    }

    fn connect_to(&self, id: usize, to: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
        let connect = || TcpStream::connect_timeout(&to, timeout);
        let socket = self.hosts.namespace(id).enter(connect)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        Ok(socket)
    }

    fn redis_on(&self, socket: TcpStream) -> io::Result<Redis> {
        let password = self.password.as_deref();
        match &self.tls {
            Some(tls) => Redis::new(tls.secure(socket)?, password),
            None => Redis::new(socket, password),
        }
    }

    pub(crate) fn writer_on(&self, socket: TcpStream) -> io::Result<Writer> {
        Ok(match self.kind {
            Kind::Etcd => Writer::Etcd(Grpc::new(socket, "KV/Put")),
            Kind::Quorate => Writer::Quorate(self.redis_on(socket)?),
        })
    }

    pub(crate) fn status(&self, id: usize) -> io::Result<Status> {
        let socket = self.connect(id, INQUIRY)?;
        match self.kind {
            Kind::Etcd => Status::of_etcd(socket),
            Kind::Quorate => Status::of_quorate(self.redis_on(socket)?),
        }
    }

    /// Asks `/readyz` of quorate, and `/health` of etcd, which makes a read through the log.
    pub(crate) fn is_ready(&self, id: usize) -> bool {
        let (socket, path) = match self.kind {
            Kind::Etcd => (self.connect(id, INQUIRY), "/health"),
            Kind::Quorate => (self.connect_to(id, admin_address(id), INQUIRY), "/readyz"),
        };
        socket.and_then(|it| is_http_ok(it, path)).unwrap_or(false)
    }

    /// Asks quorate for `may_stop`. etcd has no such field: its operator checks all members.
    pub(crate) fn may_stop(&self, id: usize) -> bool {
        match self.kind {
            Kind::Etcd => (0..MEMBERS).all(|id| self.is_ready(id)),
            Kind::Quorate => {
                let redis = self.connect(id, INQUIRY).and_then(|it| self.redis_on(it));
                redis.and_then(Redis::may_stop).unwrap_or(false)
            }
        }
    }
}
