//! The protocols that serve the workloads of Jepsen's Maelstrom.

use std::sync::Arc;

use quorate_machine::State;
use quorate_protocols::consensus::{pbft::Pbft, raft::server::Server};
use quorate_protocols::storage::{gossip::Gossip, rebalance::Rebalance};

use super::pbft::{self, KeyRing};
use super::{Visitor, database, gossip, raft};
use crate::served::{Factory, FromSettings as _};
use crate::settings::profile::{Profile, Writes};

/// The name of the protocol that serves the linearizable workloads, unless another is chosen.
pub(crate) const LINEARIZABLE: &str = raft::PROFILE.name;

/// Runs an operation with the machine of `protocol`, if that serves the linearizable workloads.
pub(crate) fn visit_linearizable<V: Visitor>(protocol: Profile, visitor: V) -> Option<V::Output> {
    Some(match protocol {
        raft::PROFILE => visitor.visit::<Server>(Factory::new(protocol)),
        // Maelstrom's nodes have no files of keys, so each computes the keys of all.
        pbft::PROFILE => visitor.visit(Factory {
            machine: Arc::new(|cluster, node| Pbft {
                keys: KeyRing::predictable(cluster.id, node, cluster.quorums.members()),
                ..Pbft::machine(cluster, node)
            }),
            ..Factory::new(protocol)
        }),
        database::PROFILE => {
            visitor.visit::<Rebalance>(Factory::new(protocol.with_writes(Writes::Agreed)?))
        }
        _ => return None,
    })
}

/// The store behind the workloads of sets and counters, whose nodes answer from their own state.
pub(crate) type Convergent = Gossip;

/// The factory of [`Convergent`].
pub(crate) fn convergent() -> Factory<Convergent> {
    Factory::new(gossip::PROFILE)
}

/// All keys that a node of [`Convergent`] has.
pub(crate) fn keys(state: &State<Convergent>) -> impl Iterator<Item = &String> {
    state.durable.cells.keys()
}

/// The values that a node of [`Convergent`] has for a key: several, if writes conflict.
pub(crate) fn values(state: &State<Convergent>, key: &str) -> Vec<String> {
    state.durable.values(key)
}
