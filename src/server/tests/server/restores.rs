//! Directories that go back in time, and new volumes.

use std::fs;
use std::process::Command;

use crate::cluster::{Cluster, eventually, free_address};
use crate::peers::copy;
use crate::stops::{await_obstacle, stop};

fn tar(cluster: &Cluster, words: &str) {
    let mut tar = Command::new("tar");
    tar.current_dir(cluster.path("")).args(words.split(' '));
    assert!(tar.status().unwrap().success());
}

fn set(cluster: &Cluster, id: u64, value: &str) {
    let command = format!("SET a {value}");
    eventually("a write succeeds", || cluster.request(id, &command).ok());
}

#[test]
fn a_backup_that_is_unpacked_over_a_compacted_directory_is_refused_until_that_is_removed() {
    for end in [stop, Cluster::kill] {
        let mut cluster = Cluster::start(1, "");
        set(&cluster, 0, "old");
        end(&mut cluster, 0);
        tar(&cluster, "-cf backup.tar n0");
        cluster.serve(0);
        while cluster.path("n0/journal.1").exists() {
            set(&cluster, 0, &"new".repeat(100_000));
        }
        end(&mut cluster, 0);

        tar(&cluster, "-xf backup.tar");
        cluster.expect("serve --config c/n0.toml", 1, "remove the directory first");
        fs::remove_dir_all(cluster.path("n0")).unwrap();
        tar(&cluster, "-xf backup.tar");
        cluster.serve(0);
        cluster.call("Get a", 0, r#""old""#);
    }
}

#[test]
fn a_copy_that_was_taken_while_the_node_ran_is_refused() {
    let mut cluster = Cluster::init(3, "--protocol quorum_register");
    (0..2).for_each(|id| cluster.serve(id));
    set(&cluster, 0, "old");
    cluster.signal(1, "STOP");
    copy(&cluster, "n1", "snapshot");
    cluster.signal(1, "CONT");
    set(&cluster, 0, "new");
    // A node offers its token at most once a second.
    for _ in 0..3 {
        std::thread::sleep(std::time::Duration::from_secs(1));
        set(&cluster, 0, "new");
    }
    cluster.kill(1);

    copy(&cluster, "n1", "latest");
    copy(&cluster, "snapshot", "n1");
    cluster.expect("serve --config c/n1.toml", 1, "is an older copy");
    copy(&cluster, "latest", "n1");
    cluster.serve(1);
    cluster.call("Get a", 0, r#""new""#);
}

#[test]
fn vsr_keeps_the_writes_that_an_old_copy_and_an_absent_peer_have_outvoted() {
    let mut cluster = Cluster::start(3, "--protocol vsr");
    cluster.call("Put a old", 0, "Done");
    (1..3).for_each(|id| stop(&mut cluster, id));
    copy(&cluster, "n1", "snapshot");
    cluster.serve(1);
    eventually("a write succeeds", || {
        cluster.request(0, "CALL Put a new").ok()
    });
    (0..2).for_each(|id| stop(&mut cluster, id));

    copy(&cluster, "n1", "latest");
    copy(&cluster, "snapshot", "n1");
    (1..3).for_each(|id| cluster.serve(id));
    eventually("those two serve", || cluster.request(2, "CALL Get a").ok());
    cluster.serve(0);
    await_obstacle(
        &cluster,
        "n0: it has committed requests that a later view lacks",
    );

    (0..3).for_each(|id| cluster.kill(id));
    copy(&cluster, "latest", "n1");
    (0..2).for_each(|id| cluster.serve(id));
    let value = eventually("n0 serves", || cluster.request(0, "CALL Get a").ok());
    assert!(value.unwrap().contains("new"));
}

#[test]
fn init_accepts_a_new_volume() {
    let cluster = Cluster::empty();
    fs::create_dir_all(cluster.path("lost+found")).unwrap();
    let line = format!("init c --host {0} --clients {0}", free_address());
    cluster.expect(&line, 0, "serve --config c/n0.toml");
    assert!(cluster.path("lost+found").exists());
    cluster.expect(&line, 2, "is not empty");
}
