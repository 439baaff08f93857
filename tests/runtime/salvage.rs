//! The way back from a majority that is lost permanently.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorate_server::operations::init;
use quorate_server::served::BuiltIn;
use quorate_server::settings::Settings;
use tempfile::TempDir;

use crate::members::{Finished, Members, ask, eventually, quorate, request_id, run};
use crate::operations::{await_acquaintance, get, journal, operate, put, succeeds};

/// The content of each file in a directory, and the time of its last change.
fn files(directory: &Path) -> BTreeMap<PathBuf, (Vec<u8>, SystemTime)> {
    let file = |path: PathBuf| {
        let changed = fs::metadata(&path).unwrap().modified().unwrap();
        let content = fs::read(&path).unwrap();
        (path, (content, changed))
    };
    let entries = fs::read_dir(directory).unwrap();
    entries.map(|entry| file(entry.unwrap().path())).collect()
}

/// Prepares a new cluster at the addresses of an old one.
fn successor(old: &Members) -> Members {
    let old = Settings::read(&old.settings[0]).unwrap();
    let settings = Settings {
        cluster: old.cluster.map(|id| id + 1),
        protocol: old.protocol,
        members: old.members,
        ..Settings::default()
    };
    let directory = TempDir::new().unwrap();
    let files = init::write(
        &directory.path().join("cluster"),
        settings,
        &BuiltIn::profiles(),
    )
    .unwrap();
    Members::configured(directory, files, "")
}

fn assert_refused(members: &Members, arguments: &str, advice: &str) {
    let (status, why) = operate(members, arguments);
    assert!(status == 2 && why.contains(advice), "{arguments}: {why}");
}

/// n1 is the only survivor. With Raft, a snapshot holds the first writes, and the log the last.
fn survives(prepared: Members) {
    let count = prepared.settings.len();
    let mut old = await_acquaintance(prepared.bootstrapped());
    for key in 0..6 {
        put(&old, &format!("{key} green"));
    }
    let mut client = old.connect(1);
    for command in ["SET lock held PXAT 99999999999999", "DEL 0"] {
        eventually(command, || {
            ["OK", "0", "1"].contains(&ask(&mut client, command).as_str())
        });
    }
    let increment = format!("ONCE {} INCR visits", request_id(&mut client, "visits"));
    eventually("an increment", || ask(&mut client, &increment) == "1");
    eventually("a copy at n1", || old.info(1, "keys") == "7");
    old.kill(1);
    eventually("a leader", || old.info(0, "ready") == "yes");
    assert_refused(&old, "salvage rescued", "use `quorate export`");
    old.running().into_iter().for_each(|id| old.kill(id));
    old.serve(1, "");
    let (status, why) = operate(&old, "export rescued --timeout=0");
    assert!(status == 3 && why.contains("A lost majority"), "{why}");
    assert_refused(&old, "salvage rescued", "stop that one first");
    old.kill(1);

    // A member that opens its journal removes an unfinished snapshot.
    fs::write(journal(&old, 1).join("snapshot.new"), "unfinished").unwrap();
    let before = files(&journal(&old, 1));
    let summary = succeeds(&old, "salvage rescued");
    assert!(
        summary.starts_with("7 keys") && summary.contains("WARNING"),
        "{summary}"
    );
    assert!(
        files(&journal(&old, 1)) == before,
        "the old disk is only read"
    );
    assert_refused(&old, "salvage rescued", "name a new file");

    let mut new = successor(&old);
    (1..count).for_each(|id| drop(new.serve(id, "")));
    // A lost member returns, at an address that the new cluster lists.
    old.serve(0, "");
    let rescued = old.directory.path().join("rescued");
    eventually("its refusal", || new.log(1).contains("event=dropped"));
    assert_eq!(old.info(0, "reachable"), "{n0}");
    assert!(!new.info(1, "reachable").contains("n0"));
    old.kill(0);
    let mut with_old_disk = quorate("serve --config");
    with_old_disk
        .arg(&new.settings[0])
        .arg("--data")
        .arg(journal(&old, 0));
    let Finished { status, errors, .. } = run(&mut with_old_disk);
    let is_refused = status == 2 && errors.contains("whose `cluster` is 7");
    assert!(is_refused, "{errors}");
    new.serve(0, "");

    succeeds(&new, &format!("import {}", rescued.display()));
    assert_eq!(get(&new, "5"), "green");
    assert_eq!(new.client("--timeout=60 get 0").status, 1, "it was deleted");
    eventually("the deadline", || {
        new.ask(1, "PEXPIRETIME lock") == "99999999999999"
    });
    eventually("the reply to a retry", || new.ask(1, &increment) == "1");
    assert_eq!(get(&new, "visits"), "1");
    put(&new, "colour blue");
}

#[test]
fn one_disk_of_raft_becomes_a_new_cluster_that_keeps_old_members_out() {
    survives(Members::prepare("raft", 3, "").with_settings("snapshot_entries = 6"));
}

#[test]
fn one_disk_of_pbft_becomes_a_new_cluster_that_keeps_old_members_out() {
    survives(Members::prepare("pbft", 4, ""));
}

/// The election is so far off that nobody becomes ready.
#[test]
fn no_disk_is_salvaged_while_a_quorum_runs_that_is_not_ready() {
    let options = "--timeout=election_ms=600000 --timeout=quorum_check_ms=1200000";
    let mut members = Members::start("raft", 3, options);
    members.kill(1);
    eventually("a link", || members.info(0, "reachable") == "{n0, n2}");
    assert_ne!(members.info(0, "ready"), "yes");
    eventually("a refusal", || {
        let (status, why) = operate(&members, "salvage rescued");
        // On a busy machine the others may answer too late to object.
        let _ = fs::remove_file(members.directory.path().join("rescued"));
        status == 2 && why.contains("reaches a quorum")
    });
    members.kill(2);
    eventually("its loss", || members.info(0, "reachable") == "{n0}");
    succeeds(&members, "salvage rescued");
}

#[test]
fn other_protocols_are_sent_to_the_guide() {
    let members = Members::prepare("register", 3, "");
    assert_refused(&members, "salvage rescued", "A lost majority");
    assert_refused(&members, "export few --minority", "A lost majority");
}
