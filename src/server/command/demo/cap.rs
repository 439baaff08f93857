//! The CAP demonstration: two clusters run the same machine, one configured for consistency and one
//! for availability, and both are partitioned. The minority of the consistent cluster refuses
//! commands. The available cluster accepts writes on both sides, and the sides return different
//! values until the partition heals.

use super::{DemoCluster, Result, eventually, wrong};
use quorate_machine::NodeId;
use std::time::Instant;

const ALONE: NodeId = NodeId(0);
const OTHER: NodeId = NodeId(1);

pub(super) fn show(cp: &mut DemoCluster, ap: &mut DemoCluster) -> Result {
    say!(
        "Six processes in two clusters of three: the same machine, configured for consistency and \
         for availability."
    );
    say!("\nconsistent");
    cp.start_all()?;
    say!("available");
    ap.start_all()?;

    say!("\nWithout faults both clusters behave alike.");
    for (name, cluster) in [("consistent", &*cp), ("available", &*ap)] {
        say!("{}", name);
        cluster.expect(OTHER, "SET colour green", "OK")?;
        cluster.await_reply(OTHER, "GET colour", "green")?;
    }
    say!(
        "The consistent cluster supports increments, and executes a retried one once. The \
         available one supports none."
    );
    cp.expect(OTHER, "INCR visits", "1")?;
    ap.expect(OTHER, "INCR visits", "REFUSED")?;

    say!("\nn0 is partitioned from the others in both clusters. Each side gets writes.");
    for cluster in [&*cp, &*ap] {
        cluster.cut(ALONE)?;
    }
    say!("consistent: the majority serves, and the minority refuses reads and writes");
    cp.expect(OTHER, "SET colour blue", "OK")?;
    cp.expect(OTHER, "GET colour", "blue")?;
    refuses(cp, "SET colour red")?;
    refuses(cp, "GET colour")?;
    cp.expect(OTHER, "INCR visits", "2")?;
    refuses(cp, "INCR visits")?;
    say!("available: both sides serve, and do not see each other's writes");
    ap.expect(OTHER, "SET colour blue", "OK")?;
    ap.expect(ALONE, "SET colour red", "OK")?;
    ap.expect(OTHER, "GET colour", "blue")?;
    ap.expect(ALONE, "GET colour", "red")?;

    say!(
        "\nThe partitions are healed. Each cluster converges to one value. The available one lost \
         an acknowledged write: it only guarantees that the later one in its total order remains."
    );
    for (name, cluster) in [("consistent", &*cp), ("available", &*ap)] {
        say!("{}", name);
        cluster.heal()?;
        converges(cluster)?;
    }
    cp.expect(OTHER, "GET colour", "blue")?;
    cp.expect(OTHER, "INCR visits", "3")?;
    cp.terminate_all()?;
    ap.terminate_all()
}

/// Expects the node in the minority to refuse a command.
fn refuses(cluster: &DemoCluster, command: &str) -> Result {
    let started = Instant::now();
    let reply = cluster.text(ALONE, command)?;
    let request = format!("{ALONE}: {command}");
    let refused = ["UNANSWERED", "UNKNOWN", "REFUSED"];
    if !refused.iter().any(|word| reply.starts_with(word)) {
        return Err(wrong(&request, "a refusal", &reply));
    }
    report!(started, "{request} -> {reply}");
    Ok(())
}

/// Waits until all nodes return the same value.
fn converges(cluster: &DemoCluster) -> Result {
    let started = Instant::now();
    let request = "every node: GET colour";
    let value = eventually(request, "one value", || {
        let values = cluster.nodes().into_iter();
        let values = values.map(|node| cluster.text(node, "GET colour"));
        let mut values: Vec<String> = values.collect::<Result<_>>()?;
        values.dedup();
        Ok(match values.as_slice() {
            [one] if ["blue", "red"].contains(&one.as_str()) => Ok(one.clone()),
            _ => Err(values.join(", ")),
        })
    })?;
    report!(started, "{request} -> {value}");
    Ok(())
}
