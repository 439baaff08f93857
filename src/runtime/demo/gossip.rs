//! Gossip: both sides of a partition accept writes, and afterwards all members have all writes.

use std::time::{Duration, Instant};

use super::{DemoCluster, Result, within, wrong};
use quorate_machine::NodeId;

const ALONE: NodeId = NodeId(0);
const OTHER: NodeId = NodeId(1);
const THIRD: NodeId = NodeId(2);
/// The time for convergence: each pair exchanges digests every few seconds, and it takes several exchanges
/// until all members know what all have seen.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(20);
/// The number of keys that each side writes during the partition.
const EACH: usize = 20;

pub(super) fn show(cluster: &mut DemoCluster) -> Result {
    say!(
        "Three processes, each with its own journal in {}. Each answers at once from its own state, and \
         sends its writes to the others later.",
        cluster.directory.display()
    );
    cluster.start_all()?;
    cluster.expect(OTHER, "SET colour green", "OK")?;
    cluster.expect(OTHER, "SET shape round", "OK")?;
    agree(cluster)?;

    say!("\nn0 is partitioned from the others. Both sides accept writes without waiting.");
    cluster.cut(ALONE)?;
    cluster.expect(ALONE, "SET colour red", "OK")?;
    cluster.expect(OTHER, "SET colour blue", "OK")?;
    cluster.expect(OTHER, "DEL shape", "1")?;
    for (node, side) in [(ALONE, "here"), (OTHER, "there")] {
        write(cluster, node, side)?;
    }
    cluster.expect(ALONE, "GET shape", "round")?;
    let (line, is_one) = digests(cluster)?;
    report!(Instant::now(), "{}", line);
    if is_one {
        return Err(wrong("every node: INFO", "different digests", &line));
    }

    say!(
        "\nThe partition is healed. The members exchange missing writes until their digests are equal."
    );
    cluster.heal()?;
    agree(cluster)?;
    for node in cluster.nodes() {
        let started = Instant::now();
        for side in ["here", "there"] {
            count(cluster, node, side)?;
        }
        report!(started, "{node} has all {} keys of both sides", 2 * EACH);
    }

    say!(
        "\nThe deleted key stays deleted. The two colours were written concurrently, so both remain. A \
         write at a member that has both replaces them."
    );
    for node in cluster.nodes() {
        cluster.expect(node, "GET shape", "(nothing)")?;
        both_colours(cluster, node)?;
    }
    cluster.expect(THIRD, "SET colour violet", "OK")?;
    agree(cluster)?;

    say!("\nn1 is killed (SIGKILL), misses a write, and restarts.");
    cluster.kill(OTHER)?;
    cluster.expect(THIRD, "SET size large", "OK")?;
    cluster.start(OTHER, None)?;
    agree(cluster)?;
    for node in cluster.nodes() {
        cluster.expect(node, "GET colour", "violet")?;
        cluster.expect(node, "GET size", "large")?;
        count(cluster, node, "here")?;
    }
    cluster.terminate_all()
}

fn write(cluster: &DemoCluster, node: NodeId, side: &str) -> Result {
    let started = Instant::now();
    for number in 0..EACH {
        cluster.require(node, &format!("SET {side}-{number} {side}"), "OK")?;
    }
    report!(
        started,
        "{node}: SET {side}-0 to {side}-{} -> OK, each",
        EACH - 1
    );
    Ok(())
}

/// Checks that a node has every key that one side wrote.
fn count(cluster: &DemoCluster, node: NodeId, side: &str) -> Result {
    let keys: String = (0..EACH).map(|at| format!(" {side}-{at}")).collect();
    cluster.require(node, &format!("MGET{keys}"), &[side; EACH].join("\n"))
}

/// Expects the values red and blue, in any order.
fn both_colours(cluster: &DemoCluster, node: NodeId) -> Result {
    let started = Instant::now();
    let reply = cluster.text(node, "GET colour")?;
    let mut colours: Vec<&str> = reply.lines().collect();
    colours.sort_unstable();
    if colours != ["blue", "red"] {
        return Err(wrong(
            &format!("{node}: GET colour"),
            "blue and red",
            &reply,
        ));
    }
    report!(started, "{node}: GET colour -> blue and red");
    Ok(())
}

/// The digest of each node, as text, and whether all are equal. A digest has, for each node, the time up to
/// which its writes were seen.
fn digests(cluster: &DemoCluster) -> Result<(String, bool)> {
    let status = (cluster.nodes().into_iter()).map(|node| cluster.status_line(node, "digest"));
    let status: Vec<String> = status.collect::<Result<_>>()?;
    let nodes = cluster.nodes();
    let line = (nodes.iter().zip(&status)).map(|(node, digest)| format!("{node} ({digest})"));
    let line: Vec<String> = line.collect();
    let is_one = status.iter().all(|digest| *digest == status[0]);
    Ok((format!("seen up to: {}", line.join(", ")), is_one))
}

/// Waits until all digests are equal, and prints each change.
fn agree(cluster: &DemoCluster) -> Result {
    let started = Instant::now();
    let mut last = String::new();
    within(
        CONVERGENCE_TIMEOUT,
        "every node: INFO",
        "equal digests",
        || {
            let (line, is_one) = digests(cluster)?;
            if line != last {
                report!(started, "{}", line);
                last.clone_from(&line);
            }
            Ok(if is_one { Ok(()) } else { Err(line) })
        },
    )?;
    report!(started, "all digests are equal");
    Ok(())
}
