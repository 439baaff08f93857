//! A node whose files are replaced or damaged.

use std::fs;
use std::process::{Command, ExitStatus};

use crate::cluster::{Cluster, eventually};

fn exit_status(cluster: &mut Cluster) -> ExitStatus {
    let process = &mut cluster.nodes.get_mut(&0).unwrap().0;
    eventually("the node has exited", || process.try_wait().unwrap())
}

fn count_to(cluster: &Cluster, counts: impl IntoIterator<Item = u32>) {
    for count in counts {
        assert_eq!(cluster.request(0, "INCR n"), Ok(Some(count.to_string())));
    }
}

#[test]
fn a_node_whose_directory_is_replaced_stops_before_it_acknowledges() {
    let mut cluster = Cluster::start(1, "--protocol raft");
    count_to(&cluster, 1..=3);
    let [data, copy] = ["n0", "copy"].map(|name| cluster.path(name));
    let copied = Command::new("cp").arg("-R").args([&data, &copy]).status();
    assert!(copied.unwrap().success());
    fs::rename(&data, cluster.path("original")).unwrap();
    fs::rename(&copy, &data).unwrap();
    cluster.request(0, "INCR n").unwrap_err();
    assert!(!exit_status(&mut cluster).success());
    assert!(cluster.log(0).contains("was moved, removed or replaced"));
    cluster.serve(0);
    count_to(&cluster, [4]);
}

#[test]
fn zeros_in_place_of_the_last_commits_are_refused_after_a_clean_stop() {
    let mut cluster = Cluster::start(1, "--protocol raft");
    count_to(&cluster, 1..=100);
    cluster.signal(0, "TERM");
    assert!(exit_status(&mut cluster).success());
    let segment = cluster.path("n0/journal.1");
    let intact = fs::read(&segment).unwrap();
    let end = intact.iter().rposition(|byte| *byte != 0).unwrap();
    let mut damaged = intact.clone();
    damaged[(end - 1024) / 512 * 512..].fill(0);
    fs::write(&segment, damaged).unwrap();
    cluster.expect("serve --config c/n0.toml", 1, "is damaged");
    fs::write(&segment, intact).unwrap();
    cluster.serve(0);
    count_to(&cluster, [101]);
}
