//! The settings of one node.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_machine::NodeId;

use crate::keys::Keys;

/// The settings of one node. [`Options::new`] takes those that have no default.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// This node.
    pub node: NodeId,
    /// The address of this node, and of every other that has no name.
    pub peers: BTreeMap<NodeId, SocketAddr>,
    /// The `HOST:PORT` of other nodes. It is looked up every two seconds, and need not resolve.
    pub names: BTreeMap<NodeId, String>,
    /// The number of nodes that founded the cluster, from 1 to 64. They have the ids 0, 1, 2 and so
    /// on. The number never changes, even if the protocol lets members join and leave.
    pub founders: usize,
    /// The directory of this node's journal.
    pub data: PathBuf,
    /// Give each of your clusters another id, so that a node refuses the datagrams and journals of
    /// the others. The default is 0.
    pub cluster: u64,
    /// The address to bind, if it is not this node's address in `peers`.
    pub listen: Option<SocketAddr>,
    /// The keys, which a protocol that signs its messages needs, and so does QUIC.
    pub keys: Option<Keys>,
    /// The time after which an unanswered client request ends with an unknown outcome. The default
    /// is 5 s.
    pub call_timeout: Duration,
}

impl Options {
    /// The default settings of `node`, in a cluster whose founders have these addresses.
    pub fn new(
        node: NodeId,
        addresses: impl IntoIterator<Item = SocketAddr>,
        data: impl Into<PathBuf>,
    ) -> Self {
        let peers: BTreeMap<_, _> = (0..).map(NodeId).zip(addresses).collect();
        Self {
            node,
            founders: peers.len(),
            peers,
            names: BTreeMap::new(),
            data: data.into(),
            cluster: 0,
            listen: None,
            keys: None,
            call_timeout: Duration::from_secs(5),
        }
    }

    /// The address that a transport binds.
    ///
    /// # Errors
    ///
    /// If this node has no address.
    pub fn listen_address(&self) -> io::Result<SocketAddr> {
        let own = self.peers.get(&self.node).copied();
        self.listen
            .or(own)
            .ok_or(io::ErrorKind::AddrNotAvailable.into())
    }

    /// The nodes that have an address or a name, including this one.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.peers.keys().chain(self.names.keys()).copied()
    }

    /// Returns the first mistake in these settings, with what to do about it.
    pub(crate) fn mistake(&self) -> Option<String> {
        let Self { node, founders, .. } = self;
        if !(1..=64).contains(founders) {
            return Some(format!("a cluster has 1 to 64 founders, not {founders}"));
        }
        if !self.peers.contains_key(node) {
            return Some(format!("{node} is not among the peers: list its address"));
        }
        for (peer, address) in &self.peers {
            let is_shared = self.peers.range(..peer).any(|(_, other)| other == address);
            if is_shared || address.port() == 0 || address.ip().is_unspecified() {
                return Some(format!(
                    "{peer} needs a host and port of its own, not {address}"
                ));
            }
        }
        let keys = self.keys.as_ref()?;
        if let Some(peer) = self.nodes().find(|id| !keys.public.contains_key(id)) {
            return Some(format!("{peer} has no public key: list those of all peers"));
        }
        (keys.public[node] != keys.secret.public())
            .then(|| format!("the secret key does not match the public key of {node}"))
    }
}
