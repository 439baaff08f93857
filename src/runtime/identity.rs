//! The labels that keep the datagrams and journals of different clusters apart.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use quorate_machine::encoding::encode_unchecked;
use quorate_machine::protocol::Protocol;
use quorate_machine::{NodeId, NodeSet};
use serde::Serialize;

use crate::net::PublicKey;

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
        let agreed = (protocol, parameters);
        // postcard cannot write a struct that has a flattened field.
        let agreed = postcard::to_stdvec(&agreed).unwrap_or_else(|_| encode_unchecked(&agreed));
        Self {
            cluster,
            protocol: protocol.into(),
            parameters_digest: crc32fast::hash(&agreed),
            revisions: 0..=0,
            node,
        }
    }

    /// The identity of a node that runs a user's machine, on the bare adapter or in a server.
    ///
    /// The version is the only revision that the node speaks. So it keeps members of different
    /// versions apart, and does not concern the journal.
    pub fn of_machine(
        cluster: u64,
        name: &str,
        version: u32,
        parameters: &impl Serialize,
        node: NodeId,
    ) -> Self {
        Self {
            revisions: version..=version,
            ..Self::new(cluster, &format!("own/{name}"), parameters, node)
        }
    }

    /// Like [`Identity::of_machine`], for a [`Protocol`]. Its parameters are its settings and its
    /// members. If it signs, the members' keys are among them, since its journals hold signatures.
    pub fn of_protocol<P: Protocol>(
        cluster: u64,
        name: &str,
        protocol: &P,
        members: NodeSet,
        public_keys: &BTreeMap<NodeId, PublicKey>,
        node: NodeId,
    ) -> Self {
        if P::SIGNS {
            let keys: Vec<_> = members.iter().map(|id| public_keys.get(&id)).collect();
            Self::of_machine(cluster, name, P::VERSION, &(protocol, members, keys), node)
        } else {
            Self::of_machine(cluster, name, P::VERSION, &(protocol, members), node)
        }
    }
}
