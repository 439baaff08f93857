//! The database's ring changes during writes: a member joins, and another leaves while a third is killed. No
//! acknowledged write is lost.

use std::sync::atomic::{AtomicBool, Ordering};

use super::database::{all_read, write};
use super::{DemoCluster, Result, TIMEOUT, wrong};
use crate::remote::{Remote, display};
use quorate_machine::NodeId;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

/// The number of keys written before the first change.
const KEYS: usize = 1_000;
/// The time that a change may take.
const CHANGE: Duration = Duration::from_secs(20);

pub(super) fn show(cluster: &mut DemoCluster) -> Result {
    say!("\nNow the ring changes while the database serves.");
    let nodes = cluster.nodes();
    let (ring, joins) = (&nodes[..5], nodes[5]);
    let mut written = write(cluster, ring, "key", KEYS)?;

    say!(
        "\n{joins} joins during writes. Every member goes through the same steps: the change is announced, \
         {joins} copies its keys from a quorum of their replicas, reads switch to the new ring, and the old \
         one is dropped."
    );
    let before = cluster.status_line(joins, "keys")?;
    let meanwhile = writing(cluster, ring, || {
        let id = joins.0.to_string();
        cluster.expect(ring[0], &format!("MEMBERS ADD {id}"), "OK")?;
        settled(cluster, &nodes, 1)
    })?;
    written.extend(meanwhile);
    report_keys(cluster, joins, before)?;
    all_read(cluster, &nodes, &written)?;

    let leaves = ring[1];
    say!(
        "\n{leaves} leaves, and {} is killed (SIGKILL) and restarts meanwhile. The change waits for the \
         members that receive keys; reads and writes do not.",
        ring[2]
    );
    cluster.kill(ring[2])?;
    let up: Vec<NodeId> = [ring[0], ring[3], ring[4], joins].to_vec();
    let id = leaves.0.to_string();
    cluster.expect(ring[0], &format!("MEMBERS REMOVE {id}"), "OK")?;
    let meanwhile = writing(cluster, &up, || {
        thread::sleep(Duration::from_secs(1));
        Ok(())
    })?;
    written.extend(meanwhile);
    cluster.start(ring[2], None)?;
    settled(cluster, &nodes, 2)?;
    let rest: Vec<NodeId> = nodes[..6]
        .iter()
        .copied()
        .filter(|node| *node != leaves)
        .collect();
    let started = Instant::now();
    cluster.await_status(CHANGE, leaves, "keys", "0")?;
    report!(
        started,
        "{leaves} has transferred its keys, and has none left"
    );
    all_read(cluster, &rest, &written)?;
    cluster.terminate_all()
}

/// Writes at these members while `action` runs, and returns the keys of all acknowledged writes.
fn writing(
    cluster: &DemoCluster,
    nodes: &[NodeId],
    action: impl FnOnce() -> Result,
) -> Result<Vec<String>> {
    let contacts: Vec<(NodeId, SocketAddr)> = nodes
        .iter()
        .filter_map(|node| Some((*node, *cluster.configuration.clients.get(node)?)))
        .collect();
    let (over, started) = (AtomicBool::new(false), Instant::now());
    let (done, acknowledged) = thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut acknowledged = Vec::new();
            for (number, (node, contact)) in (0..).zip(contacts.iter().cycle()) {
                if over.load(Ordering::Relaxed) {
                    break;
                }
                let key = format!("{node}-{number}-{}", started.elapsed().as_micros());
                let request = Remote::connect(*contact, TIMEOUT)
                    .and_then(|mut remote| remote.ask(&["SET", &key, &key]));
                if request.is_ok_and(|reply| display(&reply) == "OK") {
                    acknowledged.push(key);
                }
            }
            acknowledged
        });
        let done = action();
        over.store(true, Ordering::Relaxed);
        (done, writer.join().unwrap_or_default())
    });
    done?;
    report!(
        started,
        "{} writes acknowledged meanwhile",
        acknowledged.len()
    );
    Ok(acknowledged)
}

/// Waits until these nodes know that `changes` changes are finished.
fn settled(cluster: &DemoCluster, nodes: &[NodeId], changes: u64) -> Result {
    let started = Instant::now();
    // The first ring has epoch 1.
    let epoch = changes + 1;
    let expected = format!("e{epoch} settled");
    for node in nodes {
        cluster.await_status(CHANGE, *node, "ring", &expected)?;
    }
    let members = cluster.status_line(nodes[0], "members")?;
    report!(
        started,
        "all members use the ring of epoch {epoch}: {members}"
    );
    Ok(())
}

fn report_keys(cluster: &DemoCluster, node: NodeId, before: String) -> Result {
    let started = Instant::now();
    let now = cluster.status_line(node, "keys")?;
    if now == before {
        return Err(wrong(&format!("{node}: INFO, keys"), "more", &now));
    }
    report!(started, "{node} had {before} keys, and has {now}");
    Ok(())
}
