//! The names of the nodes, and the socket that carries datagrams in messages.

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddr};

use super::message::{Code, Failure, Message};
use crate::settings::profile::Profile;
use crate::settings::{Cluster, Member, Settings};
use quorate_machine::NodeId;
use quorate_protocols::values::group::MEMBERS_MAX;
use quorate_runtime::net::Socket;
use std::io::{self, ErrorKind};

/// The cluster id. Any constant will do, because Maelstrom's network has only one cluster.
const CLUSTER: u64 = 1;

/// The sorted names of all nodes, and the position of this node's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeNames {
    names: Vec<String>,
    me: usize,
}

impl NodeNames {
    /// Reads the names from an `init` message.
    ///
    /// # Errors
    ///
    /// If the names are missing, are not unique, are too many, or do not include this node's name.
    pub(super) fn read(init: &Message) -> Result<Self, Failure> {
        let me = init.text("node_id")?;
        let wrong = || Failure::malformed("`node_ids` is not a list of names");
        let names = init.field("node_ids")?.as_array().ok_or_else(wrong)?;
        let names = names.iter().map(|name| name.as_str().map(Into::into));
        let mut names: Vec<String> = names.collect::<Option<_>>().ok_or_else(wrong)?;
        names.sort_unstable();
        if !names.is_sorted_by(|one, next| one < next) {
            return Err(Failure::malformed("`node_ids` contains a name twice"));
        }
        if names.len() as u64 > MEMBERS_MAX {
            let text = std::format!("there are more than {MEMBERS_MAX} nodes");
            return Err(Failure::new(Code::NotSupported, &text));
        }
        match names.binary_search_by(|name| name.as_str().cmp(me)) {
            Ok(me) => Ok(Self { names, me }),
            Err(_) => Err(Failure::malformed("`node_id` is not among `node_ids`")),
        }
    }

    pub(super) fn me(&self) -> NodeId {
        NodeId(self.me as u64)
    }

    pub(super) fn name(&self) -> &str {
        &self.names[self.me]
    }

    /// The id of the node with this name.
    pub(super) fn node(&self, name: &str) -> Option<NodeId> {
        let place = self
            .names
            .binary_search_by(|other| other.as_str().cmp(name));
        place.ok().map(|place| NodeId(place as u64))
    }

    pub(super) fn name_of(&self, node: NodeId) -> Option<&str> {
        let place = usize::try_from(node.0).ok()?;
        self.names.get(place).map(String::as_str)
    }

    /// The configuration of the cluster, with this protocol.
    ///
    /// # Errors
    ///
    /// If the protocol does not support the number of nodes.
    pub(super) fn cluster(&self, protocol: Profile) -> Result<Cluster, Failure> {
        let member = |id| Member {
            id,
            address: address(NodeId(id)).to_string(),
            clients: None,
        };
        let settings = Settings {
            cluster: Some(CLUSTER),
            protocol: Some(protocol.name.into()),
            members: Some((0..self.names.len() as u64).map(member).collect()),
            ..Settings::default()
        };
        let cluster = settings.cluster(&[protocol]);
        cluster.map_err(|error| Failure::new(Code::NotSupported, &error.to_string()))
    }
}

/// A made-up address, by which the transport identifies a node.
fn address(node: NodeId) -> SocketAddr {
    let port = u16::try_from(node.0 + 1).unwrap_or(u16::MAX);
    (Ipv4Addr::LOCALHOST, port).into()
}

/// A simulated socket: received datagrams, and those to send.
#[derive(Debug)]
pub(super) struct MaelstromSocket {
    nodes: BTreeMap<SocketAddr, NodeId>,
    arrived: VecDeque<(SocketAddr, Vec<u8>)>,
    leaving: Vec<(NodeId, Vec<u8>)>,
}

impl MaelstromSocket {
    /// Creates a socket that reaches all nodes of the cluster.
    pub(super) fn of(cluster: &Cluster) -> Self {
        let nodes = cluster.members.iter();
        Self {
            nodes: nodes.map(|(node, address)| (*address, *node)).collect(),
            arrived: VecDeque::new(),
            leaving: Vec::new(),
        }
    }

    /// Queues a received datagram. A batch runs soon afterwards, so the queue stays short.
    pub(super) fn deliver(&mut self, from: NodeId, datagram: Vec<u8>) {
        self.arrived.push_back((address(from), datagram));
    }

    /// The datagrams to send, and their receivers.
    pub(super) fn take_output(&mut self) -> Vec<(NodeId, Vec<u8>)> {
        std::mem::take(&mut self.leaving)
    }
}

impl Socket for MaelstromSocket {
    fn receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let arrived = self.arrived.pop_front();
        let (address, datagram) = arrived.ok_or(ErrorKind::WouldBlock)?;
        let length = datagram.len().min(buffer.len());
        buffer[..length].copy_from_slice(&datagram[..length]);
        Ok((length, address))
    }

    fn send(&mut self, datagram: &[u8], to: SocketAddr) -> io::Result<()> {
        let node = self.nodes.get(&to).ok_or(ErrorKind::HostUnreachable)?;
        self.leaving.push((*node, datagram.to_vec()));
        Ok(())
    }
}
