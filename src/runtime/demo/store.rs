//! The strong store: the leader is killed and partitioned. No acknowledged write is lost.

use quorate_machine::NodeId;

use super::raft::{expect, leader, leader_but};
use super::{DemoCluster, Result};

pub(super) fn show(cluster: &mut DemoCluster) -> Result {
    say!(
        "Three processes, each with its own journal in {}. Any two of them can elect a leader and commit.",
        cluster.directory.display()
    );
    cluster.start_all()?;

    say!(
        "\nThe members elect a leader, which writes in two phases. The others forward commands to it."
    );
    let mut first = leader(cluster)?;
    expect(cluster, &mut first, "SET colour green", "OK")?;
    expect(cluster, &mut first, "CAS colour green blue", "1")?;
    expect(cluster, &mut first, "CAS colour green red", "0")?;
    expect(cluster, &mut first, "INCR visits", "1")?;
    let mut follower = NodeId((first.0 + 1) % 3);
    expect(cluster, &mut follower, "GET colour", "blue")?;

    say!(
        "\nThe leader is killed (SIGKILL). The other two elect a new one, which reads the state of both."
    );
    cluster.kill(first)?;
    let mut second = leader(cluster)?;
    expect(cluster, &mut second, "GET colour", "blue")?;
    expect(cluster, &mut second, "SET colour yellow", "OK")?;
    expect(cluster, &mut second, "INCR visits", "2")?;

    say!(
        "\nThe first leader restarts. The second one is partitioned: without a majority it serves nothing."
    );
    cluster.start(first, None)?;
    cluster.cut(second)?;
    let mut third = leader_but(cluster, Some(second))?;
    expect(cluster, &mut third, "GET colour", "yellow")?;
    expect(cluster, &mut third, "CAS colour yellow violet", "1")?;

    say!("\nThe partition is healed. The second leader's term is over.");
    cluster.heal()?;
    let mut fourth = leader(cluster)?;
    expect(cluster, &mut fourth, "GET colour", "violet")?;
    expect(cluster, &mut fourth, "INCR visits", "3")?;
    expect(cluster, &mut fourth, "DEL colour", "1")?;
    expect(cluster, &mut fourth, "GET colour", "(nothing)")?;
    cluster.terminate_all()
}
