//! Two liveness properties: a cluster serves under a permanent partition, and timeouts
//! shrink after a view change.

use quorate_protocols::consensus::pbft::{Call, Reply, Sizes, ViewStatus};

use super::Model;
use crate::common::prelude::*;
use crate::common::properties::SERVES_WHILE_PARTITION;
use crate::consensus::pbft::properties::Nodes;

pub(super) const TIMEOUTS_SHRINK: Property = Property {
    name: "timeouts shrink again",
    meaning: "Under a working primary, each replica returns to the shortest timeout, even if no \
        client calls.",
};

/// The time within which a cluster must serve again. This is enough for two view changes.
const FAIR_SUFFIX_MAX: Duration = Duration::from_secs(5);

/// The time for which views must then remain unchanged: several timeouts of a replica that has left
/// a view.
const REST: Duration = Duration::from_secs(8);

/// True if the call has returned at each of the `proxies`, the replicas at which it was made, and
/// has taken effect for each of them.
fn is_served_at(nodes: &Nodes<'_>, proxies: NodeSet, call: &Call) -> bool {
    let states = || nodes.iter().filter_map(|node| node.up());
    let mut proxies = (0..).zip(states()).filter_map(|(index, state)| {
        let node = NodeId(index);
        proxies.contains(node).then_some((node, state))
    });
    proxies.all(|(proxy, state)| {
        let client = (proxy, call.request_id.client);
        let mut records = states().filter_map(|state| state.durable.service.sessions.get(&client));
        state.volatile.waiting.is_empty() && records.any(|record| record.reply == Reply::Done)
    })
}

/// Adds both properties. Under each partition, every replica that is connected to a quorum must
/// serve the new call `probe`. That includes a backup that cannot reach the primary.
pub(super) fn with_permanent_partitions(model: Model, sizes: Sizes, probe: &Call) -> Model {
    let with_quorum = move |partition: &Partition| -> NodeSet {
        let peers = |node| {
            sizes
                .replicas
                .iter()
                .filter(move |replica| partition.connects(node, *replica))
        };
        let replicas = sizes.replicas.iter();
        replicas
            .filter(|node| sizes.commits <= peers(*node).count())
            .collect()
    };
    model
        .tolerates_partitions(
            SERVES_WHILE_PARTITION.means(
                "While some links stay down, replicas that still reach a quorum serve, and their \
                 views stop changing.",
            ),
            FAIR_SUFFIX_MAX,
            Partition::partial(sizes.replicas),
            move |now, partition| {
                let able = with_quorum(partition);
                now.running()
                    .all(|(node, state)| !able.contains(node) || state.volatile.waiting.is_empty())
            },
            |suffix, partition| {
                let able = with_quorum(partition);
                let probe = probe.clone();
                suffix
                    .without_history()
                    .then_keeps(REST, move |now| {
                        let disks = now
                            .durable_states()
                            .filter(|(node, _)| able.contains(*node));
                        disks.map(|(_, durable)| durable.view).collect::<Vec<_>>()
                    })
                    .then_reaches(able, probe.clone(), move |nodes| {
                        is_served_at(nodes, able, &probe)
                    })
            },
        )
        .recovers_with(
            TIMEOUTS_SHRINK,
            FAIR_SUFFIX_MAX,
            |now| {
                now.running().all(|(_, state)| {
                    state.durable.status == ViewStatus::Changing || state.volatile.failed_views == 0
                })
            },
            |suffix| {
                // Make no calls, because executing a new request would shrink the timeouts anyway.
                let suffix = suffix.without_calls().without_messages();
                suffix.without_history().then_keeps(REST, |_| ())
            },
        )
}
