//! Peers that were rolled back, are named wrongly, or cannot be reached.

use std::fs;
use std::process::Command;

use crate::cluster::{Cluster, eventually, free_address};

const STATUS: &str = "status --config c/n0.toml";

/// Replaces one directory of the cluster with a copy of another.
pub(crate) fn copy(cluster: &Cluster, from: &str, to: &str) {
    let _ = fs::remove_dir_all(cluster.path(to));
    let mut command = Command::new("cp");
    command
        .arg("-R")
        .args([from, to].map(|name| cluster.path(name)));
    assert!(command.status().unwrap().success());
}

pub(crate) fn await_health(cluster: &Cluster) {
    eventually("`status` passes", || {
        let output = cluster.command(STATUS).output().unwrap();
        output.status.success().then_some(())
    });
}

#[test]
fn a_node_that_starts_again_from_what_init_wrote_is_refused_and_loses_nothing() {
    let mut cluster = Cluster::init(3, "");
    copy(&cluster, "n1", "image");
    (0..2).for_each(|id| cluster.serve(id));
    cluster.call("Put a b", 0, "Done");
    (0..2).for_each(|id| cluster.kill(id));
    copy(&cluster, "image", "n1");

    cluster.serve(0);
    cluster.expect(
        "serve --config c/n1.toml",
        1,
        "n0 has heard from it in a later start",
    );
    cluster.serve(2);
    cluster.call("Get a", 0, r#""b""#);
}

#[test]
fn all_nodes_go_back_to_a_backup() {
    let mut cluster = Cluster::init(3, "");
    for (value, from, to) in [("old", "n", "backup"), ("new", "backup", "n")] {
        (0..3).for_each(|id| cluster.serve(id));
        cluster.call(&format!("Put a {value}"), 0, "Done");
        (0..3).for_each(|id| cluster.kill(id));
        (0..3).for_each(|id| copy(&cluster, &format!("{from}{id}"), &format!("{to}{id}")));
    }
    (0..3).for_each(|id| cluster.serve(id));
    cluster.call("Get a", 0, r#""old""#);
    await_health(&cluster);
}

#[test]
fn a_node_starts_although_the_name_of_a_peer_does_not_resolve() {
    let mut cluster = Cluster::init(3, "");
    for id in 0..2 {
        // No resolver is asked for a name with an empty label.
        cluster.edit(id, |config| {
            config.peers[2].address = "gone..invalid:1".into();
        });
        cluster.serve(id);
    }
    cluster.call("Put a b", 0, "Done");
    eventually("the name is logged", || {
        let warning = "cannot resolve `gone..invalid:1`";
        cluster.log(0).contains(warning).then_some(())
    });
}

/// The nodes of this protocol send nothing while no client calls.
#[test]
fn status_fails_while_nodes_that_run_do_not_hear_each_other() {
    let mut cluster = Cluster::init(2, "--protocol quorum_register");
    let right = cluster.config(1).peers;
    for (id, other) in [(0, 1), (1, 0)] {
        cluster.edit(id, |config| config.peers[other].address = free_address());
        cluster.serve(id);
    }
    cluster.expect(STATUS, 1, "n0: does not hear n1");

    cluster.kill(1);
    cluster.edit(1, |config| config.peers = right);
    cluster.serve(1);
    await_health(&cluster);
}
