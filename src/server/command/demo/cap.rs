//! The CAP demonstration: the CAP store of `quorate-papers` meets the same partition in its
//! consistent mode and in its available mode.

use std::time::Instant;

use quorate_machine::NodeId;

use super::{DemoCluster, Result, eventually};

/// The node that is partitioned from the others.
const ALONE: NodeId = NodeId(0);
const OTHER: NodeId = NodeId(1);
const GET: &str = "Get colour";

pub(super) fn show_consistent(cluster: &mut DemoCluster) -> Result {
    begin(cluster, "consistent")?;
    say!("\nThe majority serves, and the minority refuses reads and writes.");
    expect(cluster, OTHER, "Put colour blue", "blue")?;
    expect(cluster, OTHER, GET, "blue")?;
    expect(cluster, ALONE, GET, "REFUSED")?;
    expect(cluster, ALONE, "Put colour red", "REFUSED")?;
    end(cluster, "Every node returns the last acknowledged write.")
}

pub(super) fn show_available(cluster: &mut DemoCluster) -> Result {
    begin(cluster, "available")?;
    say!("\nBoth sides serve, and do not see each other's writes.");
    expect(cluster, OTHER, "Put colour blue", "blue")?;
    expect(cluster, ALONE, GET, "green")?;
    expect(cluster, ALONE, "Put colour red", "red")?;
    expect(cluster, OTHER, GET, "blue")?;
    expect(cluster, ALONE, GET, "red")?;
    // Red and blue have the same logical time, so the write of the greater node id wins.
    end(
        cluster,
        "The nodes converge, and the acknowledged write of red is lost.",
    )
}

fn begin(cluster: &mut DemoCluster, mode: &str) -> Result {
    say!("\nThree processes run the store in its {mode} mode. A write reaches all of them.");
    cluster.start_all()?;
    expect(cluster, OTHER, "Put colour green", "green")?;
    everywhere(cluster, "green")?;
    cluster.cut(ALONE)
}

fn end(cluster: &mut DemoCluster, outcome: &str) -> Result {
    say!("\nThe partition is healed. {outcome}");
    cluster.heal()?;
    everywhere(cluster, "blue")
}

fn everywhere(cluster: &DemoCluster, value: &str) -> Result {
    let mut nodes = cluster.nodes().into_iter();
    nodes.try_for_each(|node| expect(cluster, node, GET, value))
}

/// Repeats a call until its reply has this value, or is this error. On a busy machine, even a node
/// that reaches a majority may give up.
fn expect(cluster: &DemoCluster, node: NodeId, call: &str, expected: &str) -> Result {
    let started = Instant::now();
    eventually(&format!("{node}: {call}"), expected, || {
        let reply = cluster.text(node, &format!("CALL {call}"))?;
        Ok(reply.contains(expected).then_some(()).ok_or(reply))
    })?;
    report!(started, "{node}: {call} -> {expected}");
    Ok(())
}
