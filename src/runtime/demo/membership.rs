//! Membership: five workers monitor each other while one is stopped, one killed and two partitioned. A
//! service always runs on one of the reachable majority.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::{DemoCluster, Result, time, within, wrong};
use crate::served::Served as _;
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::membership::Membership;

/// The number of workers, which may run the service.
const WORKERS: u64 = 5;
const RESOURCE: NodeId = NodeId(6);
const STOPPED: NodeId = NodeId(3);
const KILLED: NodeId = NodeId(4);
/// The number of writes per worker during the partition.
const ATTEMPTS: usize = 50;

pub(super) fn show(cluster: &mut DemoCluster) -> Result {
    say!(
        "Seven processes: five workers that may run a service, the authority that grants its lease, and the \
         resource that the service writes to. The workers monitor each other, and their views decide which \
         of them runs the service."
    );
    cluster.start_all()?;
    let bound = bound(cluster);
    all_alive(cluster, bound)?;
    await_runner(cluster, NodeId(0), bound)?;
    cluster.expect(NodeId(0), "SET colour green", "OK")?;
    cluster.expect(NodeId(1), "SET colour red", "NOTLEADER n0")?;
    show_view(cluster, NodeId(1))?;

    say!(
        "\nn3 is stopped (SIGSTOP) until another member suspects it. After it continues (SIGCONT) it \
         refutes the suspicion with a new incarnation."
    );
    suspect_and_refute(cluster, bound)?;

    say!(
        "\nn4 is killed (SIGKILL). Each of the others must declare it dead within {}, the maximum that \
         their timers allow.",
        time(bound)
    );
    kill_and_detect(cluster, bound)?;

    say!("\nn4 restarts with a later incarnation.");
    cluster.start(KILLED, None)?;
    all_alive(cluster, bound)?;

    say!(
        "\nn0 and n1 are partitioned from n2, n3 and n4. Both sides reach the authority and the resource. \
         The lowest member of the majority runs the service; the minority steps aside."
    );
    cut(cluster, bound)?;

    say!(
        "\nThe partition is healed. The members declared dead are contacted, refute that, and the lowest \
         member runs the service again."
    );
    cluster.heal()?;
    all_alive(cluster, bound)?;
    await_runner(cluster, NodeId(0), bound)?;
    cluster.expect(NodeId(0), "SET colour violet", "OK")?;
    let started = Instant::now();
    let written = cluster.status_line(RESOURCE, "written")?;
    if written != "colour=violet" {
        return Err(wrong("INFO, written", "colour=violet", &written));
    }
    report!(
        started,
        "{RESOURCE}: {written}, written with token {}",
        cluster.status_line(RESOURCE, "token")?
    );
    cluster.terminate_all()
}

fn workers() -> NodeSet {
    NodeSet::first(usize::try_from(WORKERS).unwrap_or_default())
}

/// The maximum detection time of the machine.
fn bound(cluster: &DemoCluster) -> Duration {
    let machine = Membership::machine(&cluster.configuration, NodeId(0));
    Duration::from_millis(machine.swim.detection_ms_max(WORKERS - 1))
}

/// A node's view of the others: their status and incarnation.
type View = BTreeMap<NodeId, (String, u64)>;

fn view(cluster: &DemoCluster, node: NodeId) -> Result<View> {
    let status = cluster.status_line(node, "view")?;
    let pieces = status.split("; ").filter_map(|piece| {
        let mut words = piece.split(' ');
        let node = words.next()?.strip_prefix('n')?.parse().ok().map(NodeId)?;
        let status = words.next()?.into();
        Some((node, (status, words.next()?.parse().ok()?)))
    });
    Ok(pieces.collect())
}

/// Waits until each of `watchers` has `node` with this status, and returns its latest incarnation.
fn await_held(
    cluster: &DemoCluster,
    watchers: NodeSet,
    node: NodeId,
    status: &str,
    limit: Duration,
) -> Result<u64> {
    let request = format!("each of {watchers}: INFO");
    let expected = format!("{node} {status}");
    within(limit, &request, &expected, || {
        let mut latest = 0;
        for watcher in watchers {
            let held = view(cluster, watcher)?.remove(&node);
            let Some((held, incarnation)) = held else {
                return Ok(Err(format!("{watcher} does not know {node}")));
            };
            if held != status {
                return Ok(Err(format!("{watcher} regards {node} as {held}")));
            }
            latest = incarnation.max(latest);
        }
        Ok(Ok(latest))
    })
}

/// Waits until all workers regard each other as alive.
fn all_alive(cluster: &DemoCluster, limit: Duration) -> Result {
    let started = Instant::now();
    for node in workers() {
        await_held(cluster, workers(), node, "alive", limit)?;
    }
    report!(started, "all five regard each other as alive");
    Ok(())
}

/// Waits until this node runs the service.
fn await_runner(cluster: &DemoCluster, node: NodeId, limit: Duration) -> Result {
    let started = Instant::now();
    let request = format!("{node}: INFO");
    let token = within(limit, &request, "runs, with a token", || {
        let (role, token) = (
            cluster.status_line(node, "role")?,
            cluster.status_line(node, "token")?,
        );
        let runs = role == "runs" && token != "none";
        Ok(if runs { Ok(token) } else { Err(role) })
    })?;
    report!(started, "{node} runs the service with token {token}");
    Ok(())
}

fn show_view(cluster: &DemoCluster, node: NodeId) -> Result {
    let started = Instant::now();
    report!(
        started,
        "{node} sees: {}",
        cluster.status_line(node, "view")?
    );
    Ok(())
}

fn suspect_and_refute(cluster: &DemoCluster, bound: Duration) -> Result {
    let mut others = workers();
    others.remove(STOPPED);
    let before = await_held(cluster, others, STOPPED, "alive", bound)?;
    cluster.signal(STOPPED, "STOP")?;
    let started = Instant::now();
    let request = format!("one of {others}: INFO");
    let who = within(bound, &request, "n3 suspect", || {
        for node in others {
            let held = view(cluster, node)?.remove(&STOPPED);
            if held.is_some_and(|(status, _)| status == "suspect") {
                return Ok(Ok(node));
            }
        }
        Ok(Err("no member suspects it".into()))
    })?;
    report!(started, "{who} suspects {STOPPED}");
    show_view(cluster, who)?;
    cluster.signal(STOPPED, "CONT")?;
    let started = Instant::now();
    let request = format!("each of {others}: INFO");
    let later = within(bound, &request, "n3 alive in a later incarnation", || {
        let mut latest = u64::MAX;
        for node in others {
            let Some((status, incarnation)) = view(cluster, node)?.remove(&STOPPED) else {
                return Ok(Err("it is not in the view".into()));
            };
            if status != "alive" || incarnation <= before {
                return Ok(Err(format!("{status} {incarnation}")));
            }
            latest = incarnation.min(latest);
        }
        Ok(Ok(latest))
    })?;
    report!(
        started,
        "all others regard {STOPPED} as alive, with incarnation {later} after {before}"
    );
    Ok(())
}

fn kill_and_detect(cluster: &mut DemoCluster, bound: Duration) -> Result {
    let mut others = workers();
    others.remove(KILLED);
    cluster.kill(KILLED)?;
    let started = Instant::now();
    let mut unaware: Vec<NodeId> = others.iter().collect();
    within(bound, "each of the others: INFO", "n4 dead", || {
        let mut aware = Vec::new();
        for node in &unaware {
            let held = view(cluster, *node)?.remove(&KILLED);
            if held.is_some_and(|(status, _)| status == "dead") {
                aware.push(*node);
                report!(started, "{node} declared {KILLED} dead");
            }
        }
        unaware.retain(|node| !aware.contains(node));
        Ok(match unaware.as_slice() {
            [] => Ok(()),
            [first, ..] => Err(format!("{first} has not declared it dead")),
        })
    })
}

fn cut(cluster: &DemoCluster, bound: Duration) -> Result {
    let minority = NodeSet::first(2);
    let majority = workers().difference(minority);
    let successor = NodeId(2);
    cluster.cut_between(minority, majority)?;
    let started = Instant::now();
    for node in minority {
        cluster.await_status(bound * 2, node, "role", "aside")?;
        report!(started, "{node} is aside");
    }
    await_runner(cluster, successor, bound * 2)?;
    let started = Instant::now();
    let mut done: BTreeMap<NodeId, usize> = BTreeMap::new();
    for attempt in 0..ATTEMPTS {
        for node in workers() {
            let value = format!("{node}-{attempt}");
            let reply = cluster.text(node, &format!("SET writer {value}"))?;
            *done.entry(node).or_default() += usize::from(reply == "OK");
        }
    }
    let accepted = done.remove(&successor).unwrap_or_default();
    let others: usize = done.values().sum();
    if accepted == 0 || others > 0 {
        return Err(format!(
            "{successor} accepted {accepted} writes, the others {others}"
        ));
    }
    report!(
        started,
        "{ATTEMPTS} writes at each of the five: {accepted} of {successor} are accepted, and none of the \
         others"
    );
    show_view(cluster, NodeId(0))?;
    show_view(cluster, successor)
}
