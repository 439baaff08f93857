//! PBFT: the first primary is Byzantine. Clients get correct replies, the primary is replaced, and the other
//! replicas agree.

use super::byzantine::ByzantineReplica;
use super::{DemoCluster, Result, cannot, eventually};
use crate::keys::SecretKey;
use quorate_machine::NodeId;
use std::time::Instant;

const BYZANTINE: NodeId = NodeId(0);
const INCREMENTS: i64 = 60;

pub(super) fn show(cluster: &mut DemoCluster) -> Result {
    say!(
        "Three processes, each with its own journal and secret key in {}. The fourth member is Byzantine.",
        cluster.directory.display()
    );
    let started = Instant::now();
    let secret = SecretKey::read(&cluster.key(BYZANTINE)).map_err(cannot("read a key"))?;
    let byzantine = ByzantineReplica::start(&cluster.configuration, BYZANTINE, secret)
        .map_err(cannot("start the Byzantine member"))?;
    report!(started, "{BYZANTINE} is Byzantine, and the first primary");
    let honest = [1, 2, 3].map(NodeId);
    for node in &honest {
        cluster.start(*node, Some("--bootstrap"))?;
    }

    say!(
        "\nThe primary orders different batches for different members. Each member accepts a reply that two \
         members signed, and a read that three signed."
    );
    let first = honest[0];
    cluster.expect(first, "SET colour green", "OK")?;
    cluster.expect(first, "CAS colour green blue", "1")?;
    count(cluster, &honest, 0)?;
    for node in &honest {
        cluster.expect(*node, "GET colour", "blue")?;
    }

    let view = replaced(cluster, &honest, &byzantine)?;

    say!(
        "\nThe new primary is killed (SIGKILL). Progress needs three correct members, so that nothing is \
         answered until it restarts. It recovers its promises from its journal."
    );
    let primary = honest.iter().find(|node| node.0 == view % 4);
    let primary = primary.copied().unwrap_or(first);
    cluster.kill(primary)?;
    cluster.start(primary, None)?;
    count(cluster, &honest, INCREMENTS)?;

    say!(
        "\nThe three correct members executed the same batches in the same order, despite the Byzantine one."
    );
    agree(cluster, &honest)?;
    report!(
        Instant::now(),
        "{BYZANTINE}: {}",
        byzantine.counters().summary()
    );
    drop(byzantine);
    cluster.terminate_all()
}

/// Prints the current view and the faults that the members detected.
fn replaced(cluster: &DemoCluster, honest: &[NodeId], byzantine: &ByzantineReplica) -> Result<u64> {
    say!(
        "\nThe primary is replaced: members whose requests were not executed in time started a view change."
    );
    let first = honest[0];
    let view = number(cluster, first, "view")?;
    report!(
        Instant::now(),
        "{first} is in view {view}, whose primary is n{}",
        view % 4
    );
    report!(
        Instant::now(),
        "{BYZANTINE}: {}",
        byzantine.counters().summary()
    );
    for node in honest {
        let refused = number(cluster, *node, "signatures_refused")?;
        report!(Instant::now(), "{node} rejected {refused} signatures");
    }
    Ok(view)
}

/// Continues counting, at the correct members in turn: each increment takes effect once, and after all
/// acknowledged ones.
fn count(cluster: &DemoCluster, honest: &[NodeId], from: i64) -> Result {
    let started = Instant::now();
    for (number, node) in (from + 1..=from + INCREMENTS).zip(honest.iter().cycle()) {
        cluster.require(*node, "INCR n", &number.to_string())?;
    }
    report!(
        started,
        "at each in turn: INCR n, {INCREMENTS} times -> {}",
        from + INCREMENTS
    );
    Ok(())
}

/// Waits until all members have executed the same batches and vouch for the same state.
fn agree(cluster: &DemoCluster, honest: &[NodeId]) -> Result {
    let started = Instant::now();
    let what = "every correct member: INFO";
    let agreed = eventually(what, "the same state", || {
        let mut status = Vec::new();
        for node in honest {
            let of = |name| setting(cluster, *node, name);
            status.push((of("executed")?, of("stable")?, of("stable_digest")?));
        }
        let first = status.first().cloned().unwrap_or_default();
        Ok(if status.iter().all(|one| *one == first) {
            Ok(first)
        } else {
            Err(format!("{status:?}"))
        })
    })?;
    let (executed, stable, digest) = agreed;
    let digest: String = digest.chars().take(16).collect();
    report!(
        started,
        "all executed {executed} batches; the state after {stable} has the digest {digest}…"
    );
    for node in honest {
        cluster.expect(*node, "GET n", &(2 * INCREMENTS).to_string())?;
    }
    Ok(())
}

/// A line of a member's INFO.
fn setting(cluster: &DemoCluster, node: NodeId, name: &str) -> Result<String> {
    let found = Some(cluster.status_line(node, name)?).filter(|text| !text.is_empty());
    found.ok_or_else(|| format!("the INFO of {node} has no {name}"))
}

fn number(cluster: &DemoCluster, node: NodeId, name: &str) -> Result<u64> {
    let text = setting(cluster, node, name)?;
    text.parse().map_err(cannot(&format!("read {name}")))
}
