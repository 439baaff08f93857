//! The operators' view of each protocol: readiness, membership and stored keys.

use std::collections::BTreeMap;
use std::ops::Bound;

use quorate_machine::{Element, Machine, Map, NodeId, NodeSet, State};
use quorate_protocols::clients::{batch::Batch, cache::Cache};
use quorate_protocols::consensus::pbft::{Keys, Pbft, ViewStatus};
use quorate_protocols::consensus::raft::{self, server::Server};
use quorate_protocols::membership;
use quorate_protocols::storage::cap::{Cap, Setting};
use quorate_protocols::storage::rebalance::{Rebalance, View};
use quorate_protocols::storage::replace::{Copies, Rebuild as _, Refusal};
use quorate_protocols::storage::store;
use quorate_protocols::storage::{causal::Causal, gossip::Gossip, register::Register};
use quorate_protocols::values::keyspace::Keyspace;
use quorate_protocols::values::kv::{Record, Records};

use quorate_runtime::net::MEMBERS_MAX;
use quorate_runtime::net::Membership;
use serde::{Deserialize, Serialize};

/// The maximum number of keys in one page of an export.
const PAGE_KEYS: usize = 48;

/// One page of keys, in sorted order.
pub type Entries = Vec<String>;

/// The request ids that a member remembers.
pub type Requests = Vec<RememberedRequest>;

/// A client's last command, as one member remembers it. `quorate export` receives these values
/// from running members, so the order of the fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RememberedRequest {
    /// The client that sent the command, as the command's request id names it.
    pub client: u64,
    /// The record of the command, with its serial number and its reply.
    pub record: Record,
    /// The ballot under which the member stores the record: its number, and its leader if the
    /// protocol's ballots name one. A protocol that needs no ballot here gives `(0, None)`.
    pub ballot: (u64, Option<NodeId>),
}

/// A function that rebuilds a node's durable state from copies of the other members' states.
pub type Rebuilder<M> = fn(&M, &Copies<M>) -> Result<<M as Machine>::Durable, Refusal>;

/// A machine that operators monitor, back up and repair.
pub trait Operated: Machine {
    /// The function that rebuilds a lost disk, if the protocol has one.
    const REBUILD: Option<Rebuilder<Self>> = None;

    /// True if this member would serve a command, or redirect it to the member that does.
    /// `reachable` contains this member and the members to which its links work in both directions.
    fn is_ready(&self, state: &State<Self>, reachable: NodeSet) -> bool;

    /// True if this member would serve a command through others, though it reaches no quorum.
    /// `others` are the reachable members, each with the members that are reachable from there.
    fn is_ready_through(&self, _: &State<Self>, _others: &BTreeMap<NodeId, NodeSet>) -> bool {
        false
    }

    /// True if `members` could serve commands without any other member, perhaps after an election.
    fn is_quorum(&self, state: &State<Self>, members: NodeSet) -> bool {
        self.is_ready(state, members)
    }

    /// Returns one page of the stored keys from `start` on, which may include deleted keys. Returns
    /// `None` if the protocol is not a replicated key-value store, or has a keyspace instead.
    fn entries(_: &State<Self>, _start: Bound<String>) -> Option<Entries> {
        None
    }

    /// Returns the keyspace, if the protocol has one. An export then reads the keyspace instead of
    /// calling `entries`.
    fn keyspace(_: &State<Self>) -> Option<&Keyspace> {
        None
    }

    /// Returns the request ids that this member remembers. A command counts as executed if a quorum
    /// of members holds its record under the same ballot.
    fn requests(_: &State<Self>) -> Requests {
        Vec::new()
    }

    /// Returns the membership in use, if the protocol does not itself tell a removed member of its
    /// removal. The runtime then reports the membership to the other nodes, so that a removed
    /// member finds out.
    fn membership(_: &State<Self>) -> Option<Membership> {
        None
    }

    /// The number of Byzantine members that the protocol tolerates.
    fn byzantine_max(&self) -> usize {
        0
    }

    /// True if the protocol stays safe when `node` takes part with an empty disk from now on.
    fn tolerates_empty_disk(&self, state: &State<Self>, node: NodeId) -> bool {
        Self::membership(state).is_some_and(|it| it.is_committed && !it.nodes.contains(node))
    }
}

fn keys<V: Element>(map: &Map<String, V>, start: Bound<String>) -> Entries {
    let page = map.range((start, Bound::Unbounded)).take(PAGE_KEYS);
    page.map(|(key, _)| key.clone()).collect()
}

fn requests(records: &Records<u64>, ballot: (u64, Option<NodeId>)) -> Requests {
    records
        .range(..)
        .map(|(client, last)| RememberedRequest {
            client: *client,
            record: last.clone(),
            ballot,
        })
        .collect()
}

fn has_majority(members: NodeSet, reachable: NodeSet) -> bool {
    members.majority() <= members.intersection(reachable).len()
}

impl Operated for Register {
    const REBUILD: Option<Rebuilder<Self>> = Some(Self::rebuild);

    fn is_ready(&self, _: &State<Self>, reachable: NodeSet) -> bool {
        self.quorums.can_read(reachable) && self.quorums.can_write(reachable)
    }

    fn entries(state: &State<Self>, start: Bound<String>) -> Option<Entries> {
        Some(keys(&state.durable.versions, start))
    }
}

impl Operated for Server {
    fn requests(state: &State<Self>) -> Requests {
        requests(&state.volatile.raft.store.sessions, (0, None))
    }

    /// A leader is always ready, because a leader without a quorum steps down, and its followers
    /// then time out. A follower is ready only if its link to the leader works in both directions:
    /// it remains a follower for as long as it hears the leader, even if its forwarded commands do
    /// not arrive.
    fn is_ready(&self, state: &State<Self>, reachable: NodeSet) -> bool {
        match state.volatile.raft.role {
            raft::Role::Leader(_) => true,
            raft::Role::Follower { leader } => leader.is_some_and(|it| reachable.contains(it)),
            raft::Role::PreCandidate { .. } | raft::Role::Candidate { .. } => false,
        }
    }

    fn is_quorum(&self, state: &State<Self>, members: NodeSet) -> bool {
        has_majority(state.volatile.raft.members.membership.voters, members)
    }

    fn keyspace(state: &State<Self>) -> Option<&Keyspace> {
        Some(&state.volatile.raft.store.values)
    }

    fn membership(state: &State<Self>) -> Option<Membership> {
        let members = state.volatile.raft.members;
        Some(Membership {
            index: members.index.0,
            nodes: members.membership.everyone(),
            is_committed: members.index <= state.volatile.raft.commit,
        })
    }
}

impl<K: Keys> Operated for Pbft<K> {
    fn requests(state: &State<Self>) -> Requests {
        let sessions = state.durable.service.sessions.range(..);
        sessions
            .map(|((_, client), last)| RememberedRequest {
                client: *client,
                record: last.clone(),
                ballot: (0, None),
            })
            .collect()
    }

    fn is_ready(&self, state: &State<Self>, reachable: NodeSet) -> bool {
        let mut replicas = self.sizes.replicas.intersection(reachable);
        // A replica that waits for a new view takes no part in ordering, so it does not count
        // towards the quorum. It still acts as a proxy for its clients.
        if state.durable.status == ViewStatus::Changing {
            replicas.remove(self.me);
        }
        self.sizes.commits <= replicas.len()
    }

    /// A replica without a quorum can still act as its clients' proxy. For that it needs f + 1
    /// replies, and backups pass its request on to the primary. So it is ready if it reaches f + 1
    /// replicas that each reach a quorum.
    fn is_ready_through(&self, _: &State<Self>, others: &BTreeMap<NodeId, NodeSet>) -> bool {
        let has_quorum = |reachable: &&NodeSet| {
            self.sizes.commits <= self.sizes.replicas.intersection(**reachable).len()
        };
        self.sizes.honest <= others.values().filter(has_quorum).count()
    }

    fn keyspace(state: &State<Self>) -> Option<&Keyspace> {
        Some(&state.durable.service.values)
    }

    fn byzantine_max(&self) -> usize {
        self.sizes.honest - 1
    }

    /// Always true. A replica that has lost its disk may contradict its earlier statements, so it
    /// counts as one of the f faulty replicas until a checkpoint covers those statements.
    fn tolerates_empty_disk(&self, _: &State<Self>, _: NodeId) -> bool {
        true
    }
}

fn store_leader(
    server: &store::server::Server,
    state: &State<store::server::Server>,
) -> Option<NodeId> {
    if let store::Role::Follower { leader } = state.volatile.role {
        return leader;
    }
    matches!(state.volatile.role, store::Role::Leader(_)).then_some(server.0.me)
}

impl Operated for store::server::Server {
    const REBUILD: Option<Rebuilder<Self>> = Some(|server, copies| server.0.rebuild(copies));

    fn requests(state: &State<Self>) -> Requests {
        let records = state.durable.records.values();
        records
            .flat_map(|it| requests(&it.sessions, (it.term.0, None)))
            .collect()
    }

    fn is_ready(&self, state: &State<Self>, reachable: NodeSet) -> bool {
        let leader = store_leader(self, state);
        has_majority(self.0.members, reachable) && leader.is_some_and(|it| reachable.contains(it))
    }

    /// A follower forwards its commands, so it needs only its link to the leader, provided that the
    /// leader reaches a majority.
    fn is_ready_through(&self, state: &State<Self>, others: &BTreeMap<NodeId, NodeSet>) -> bool {
        let from_leader = store_leader(self, state).and_then(|it| others.get(&it));
        from_leader.is_some_and(|reachable| has_majority(self.0.members, *reachable))
    }

    fn is_quorum(&self, _: &State<Self>, members: NodeSet) -> bool {
        has_majority(self.0.members, members)
    }

    fn entries(state: &State<Self>, start: Bound<String>) -> Option<Entries> {
        Some(keys(&state.durable.records, start))
    }
}

impl Operated for Cap {
    const REBUILD: Option<Rebuilder<Self>> = Some(Self::rebuild);

    fn requests(state: &State<Self>) -> Requests {
        let versions = state.durable.versions.values();
        versions
            .flat_map(|it| requests(&it.sessions, (it.tag.epoch.number, it.tag.epoch.leader)))
            .collect()
    }

    fn is_ready(&self, _: &State<Self>, reachable: NodeSet) -> bool {
        self.setting == Setting::AP || has_majority(self.members, reachable)
    }

    fn entries(state: &State<Self>, start: Bound<String>) -> Option<Entries> {
        Some(keys(&state.durable.versions, start))
    }
}

impl Operated for Rebalance {
    const REBUILD: Option<Rebuilder<Self>> = Some(Self::rebuild);

    fn requests(state: &State<Self>) -> Requests {
        let cells = state.durable.database.table.cells.values();
        let records = cells.filter_map(|cell| cell.version()?.completions.as_deref());
        records.flat_map(|it| requests(it, (0, None))).collect()
    }

    /// Any two members may be replicas of the same key, and a key has at most three replicas. So
    /// every key keeps a quorum only if at most one member is unreachable.
    fn is_ready(&self, state: &State<Self>, reachable: NodeSet) -> bool {
        let view = state.durable.view.as_ref();
        let members = view.map_or_else(|| self.first.members(), View::members);
        has_majority(members, reachable) && members.difference(reachable).len() <= 1
    }

    fn entries(state: &State<Self>, start: Bound<String>) -> Option<Entries> {
        Some(keys(&state.durable.database.table.cells, start))
    }
}

impl Operated for Gossip {
    const REBUILD: Option<Rebuilder<Self>> = Some(Self::rebuild);

    fn is_ready(&self, _: &State<Self>, _: NodeSet) -> bool {
        true
    }

    fn entries(state: &State<Self>, start: Bound<String>) -> Option<Entries> {
        Some(keys(&state.durable.cells, start))
    }
}

impl Operated for Causal {
    const REBUILD: Option<Rebuilder<Self>> = Some(Self::rebuild);

    fn is_ready(&self, _: &State<Self>, _: NodeSet) -> bool {
        true
    }

    fn entries(state: &State<Self>, start: Bound<String>) -> Option<Entries> {
        Some(keys(&state.durable.store, start))
    }
}

impl Operated for membership::Membership {
    fn is_ready(&self, state: &State<Self>, reachable: NodeSet) -> bool {
        let lease = &self.singleton.lease;
        if MEMBERS_MAX <= lease.resource.0 {
            // In a large cluster, only SWIM's failure detector knows which members are reachable.
            return !self.is_worker(lease.me)
                || has_majority(lease.holders, self.seen(&state.volatile.swim));
        }
        reachable.contains(lease.authority)
            && reachable.contains(lease.resource)
            && has_majority(lease.holders, reachable)
    }

    /// Only a worker may lose its disk. Workers keep no data, and the resource uses the authority's
    /// fencing tokens to reject their stale writes.
    fn tolerates_empty_disk(&self, _: &State<Self>, node: NodeId) -> bool {
        self.is_worker(node)
    }
}

impl Operated for Cache {
    fn tolerates_empty_disk(&self, _: &State<Self>, node: NodeId) -> bool {
        node != self.store
    }

    fn is_ready(&self, _: &State<Self>, reachable: NodeSet) -> bool {
        reachable.contains(self.store) && !self.caches.is_disjoint(reachable)
    }
}

impl Operated for Batch {
    fn tolerates_empty_disk(&self, _: &State<Self>, node: NodeId) -> bool {
        node != self.server
    }

    fn is_ready(&self, _: &State<Self>, reachable: NodeSet) -> bool {
        reachable.contains(self.server)
    }
}
