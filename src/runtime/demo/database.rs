//! The database: five members with three replicas of each key, one of them killed during writes. No
//! acknowledged write is lost.

use super::{DemoCluster, Result};
use crate::served::Served as _;
use quorate_machine::NodeId;
use quorate_protocols::storage::rebalance::Rebalance;
use std::time::Instant;

/// The number of keys in each group of writes.
const KEYS: usize = 100;

pub(super) fn show(cluster: &mut DemoCluster) -> Result {
    say!(
        "Six processes, each with its own journal in {}. Five form the ring, with three replicas of each \
         key. The sixth has no data yet.",
        cluster.directory.display()
    );
    cluster.start_all()?;
    let mut nodes = cluster.nodes();
    nodes.pop();
    let (first, last) = (nodes[0], nodes[nodes.len() - 1]);

    say!(
        "\nAny member accepts commands. A write at ALL waits for all three replicas; a read at ONE contacts \
         one."
    );
    cluster.expect(first, "SET colour@ALL green", "OK")?;
    cluster.expect(last, "GET colour@ONE", "green")?;
    cluster.expect(last, "CAS colour green blue", "1")?;
    cluster.expect(first, "INCR visits", "1")?;
    cluster.expect(first, "GET colour@QUORUM", "blue")?;
    cluster.expect(
        first,
        "GET colour@QOURUM",
        "REFUSED there is no consistency level",
    )?;
    let mut written = write(cluster, &nodes, "before", KEYS)?;

    say!(
        "\n{last} is killed (SIGKILL). Two of three replicas are a quorum, so that every write at QUORUM is \
         acknowledged; a write at ALL is not, if {last} is a replica."
    );
    cluster.kill(last)?;
    cluster.expect(nodes[1], "INCR visits", "2")?;
    written.extend(write(cluster, &nodes[..nodes.len() - 1], "after", KEYS)?);
    let of_last = written
        .iter()
        .rev()
        .find(|key| replicas(cluster, key).contains(&last));
    let of_last = of_last.cloned().unwrap_or_default();
    let at_all = format!("{of_last}@ALL");
    cluster.expect(first, &format!("SET {at_all} {of_last}"), "UNKNOWN")?;

    say!(
        "\n{last} restarts. The other members kept the writes that it missed as hints, and send them."
    );
    cluster.start(last, None)?;
    caught_up(cluster, last, &written)?;

    say!("\nEvery acknowledged write is read at QUORUM, at each member in turn.");
    all_read(cluster, &nodes, &written)
}

pub(super) fn all_read(cluster: &DemoCluster, nodes: &[NodeId], written: &[String]) -> Result {
    let (started, count) = (Instant::now(), written.len());
    for (key, node) in written.iter().zip(nodes.iter().cycle()) {
        cluster.require(*node, &format!("GET {key}"), key)?;
    }
    report!(started, "{count} writes acknowledged, {count} read, 0 lost");
    Ok(())
}

fn replicas(cluster: &DemoCluster, key: &str) -> Vec<NodeId> {
    let machine = Rebalance::machine(&cluster.configuration, NodeId(0));
    machine.database.placement.replicas(key).iter().collect()
}

/// Writes keys at QUORUM at these members in turn. Each key's value is its name.
pub(super) fn write(
    cluster: &DemoCluster,
    nodes: &[NodeId],
    name: &str,
    count: usize,
) -> Result<Vec<String>> {
    let started = Instant::now();
    let keys: Vec<_> = (0..count).map(|at| format!("{name}-{at}")).collect();
    for (key, node) in keys.iter().zip(nodes.iter().cycle()) {
        cluster.require(*node, &format!("SET {key} {key}"), "OK")?;
    }
    report!(started, "{count} writes at QUORUM, all acknowledged");
    Ok(keys)
}

/// Waits until a member has all keys that it replicates. It answers reads of those at ONE from its own state.
fn caught_up(cluster: &DemoCluster, node: NodeId, written: &[String]) -> Result {
    let started = Instant::now();
    let its = written
        .iter()
        .filter(|key| replicas(cluster, key).contains(&node));
    let mut count = 0;
    for key in its {
        cluster.poll(node, &format!("GET {key}@ONE"), key)?;
        count += 1;
    }
    report!(started, "{node} has all {count} keys that it replicates");
    Ok(())
}
