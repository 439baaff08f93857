//! The labels that keep the datagrams and journals of different clusters apart.

use std::ops::RangeInclusive;

use quorate_machine::NodeId;
use serde::Serialize;

/// The labels that a node puts on its datagrams and its journal. The node refuses datagrams and
/// journals whose labels do not match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster id from the settings.
    pub cluster: u64,
    /// The protocol and the version of its encoding, such as `register/1`.
    pub protocol: String,
    /// CRC-32 of the protocol and of the parameters on which all members must agree.
    pub parameters_digest: u32,
    /// The revisions of the protocol's messages that this node speaks. Two members use the latest
    /// that they have in common, and refuse each other if there is none. Journals do not record it.
    pub revisions: RangeInclusive<u32>,
    /// This node, as its datagrams name their sender and its journal names its owner.
    pub node: NodeId,
}

impl Identity {
    /// The identity of `node` in a cluster.
    ///
    /// `parameters` is everything besides the protocol on which all members must agree, such as the
    /// set of members and the quorum sizes. A node with other parameters would misinterpret
    /// replies, for example by counting them towards a different quorum. So its datagrams are
    /// dropped, and a journal that was written with other parameters is refused.
    pub fn new(cluster: u64, protocol: &str, parameters: &impl Serialize, node: NodeId) -> Self {
        let agreed = quorate_machine::encoding::for_hashing(&(protocol, parameters));
        Self {
            cluster,
            protocol: protocol.into(),
            parameters_digest: crc32fast::hash(&agreed),
            revisions: 0..=0,
            node,
        }
    }
}
