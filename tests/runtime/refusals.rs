//! Operators' commands that are well formed, but would leave a cluster unable to serve.

use std::fs;

use tempfile::TempDir;

use crate::members::{Finished, Members, eventually, quorate, run};
use crate::operations::{acquainted, await_rejection, get, journal, operate, put, succeeds};

fn await_reachable(members: &Members, id: usize, nodes: &str) {
    eventually(nodes, || members.info(id, "reachable") == nodes);
}

#[test]
fn no_member_of_a_cluster_on_several_hosts_gets_a_loopback_address() {
    let directory = TempDir::new().unwrap();
    let command = |arguments| run(quorate(arguments).current_dir(&directory));
    assert_eq!(
        command("init far --protocol=raft --host=192.0.2.1 --host=192.0.2.2").status,
        0
    );
    let settings = || fs::read(directory.path().join("far/n0.toml")).unwrap();
    let before = settings();
    for arguments in [
        "init mixed --host=192.0.2.1 --host=localhost",
        "extend far",
        "rekey far 1 --host=127.0.0.1",
    ] {
        let Finished {
            status,
            errors: why,
            ..
        } = command(arguments);
        assert!(
            status == 2 && why.contains("give each member a --host"),
            "{why}"
        );
    }
    assert_eq!(settings(), before);
    assert!(!directory.path().join("mixed").exists());
}

#[test]
fn members_on_one_host_get_ports_of_their_own_and_keep_them_when_they_move() {
    let directory = TempDir::new().unwrap();
    let mut init = quorate("init six --protocol=raft --host=::1 --host=::1 --host=::1");
    assert_eq!(run(init.current_dir(&directory)).status, 0);
    let mut rekey = quorate("rekey six 1 --host=::1");
    assert_eq!(run(rekey.current_dir(&directory)).status, 0);
    let settings = fs::read_to_string(directory.path().join("six/n0.toml")).unwrap();
    for address in ["[::1]:7000", "[::1]:7001", "[::1]:7002", "[::1]:6380"] {
        assert!(settings.contains(address), "{settings}");
    }
}

#[test]
fn a_new_key_waits_while_the_quorum_needs_the_old_one() {
    let mut members = acquainted("raft", 3);
    eventually("a spare member", || members.info(0, "may_stop") == "yes");
    members.kill(2);
    await_reachable(&members, 0, "{n0, n1}");
    assert_eq!(members.info(0, "may_stop"), "no");
    let directory = members.settings[0].parent().unwrap();
    assert_eq!(run(quorate("rekey").arg(directory).arg("1")).status, 0);
    members.signal(0, "HUP");
    eventually("a notice", || {
        members.log(0).contains("event=reload_deferred")
    });
    put(&members, "colour green");
    // No second signal is needed.
    members.kill(1);
    members.serve(1, "");
    put(&members, "colour blue");
}

#[test]
fn no_member_is_fenced_that_the_quorum_needs() {
    let mut members = acquainted("register", 3);
    members.kill(2);
    await_reachable(&members, 0, "{n0, n1}");
    members.check_replies("n0: FENCE 1 12345 -> BUSY n1 still answers, and there is no quorum");
    put(&members, "colour green");
}

#[test]
fn no_member_is_restored_among_others_that_would_reject_it() {
    let mut members = acquainted("register", 3);
    members.kill(1);
    succeeds(&members, "backup copy");
    fs::remove_dir_all(journal(&members, 1)).unwrap();
    let (status, why) = operate(&members, "restore copy");
    assert!(status == 2 && why.contains("quorate replace 1"), "{why}");
    assert!(!journal(&members, 1).exists());
}

/// The lost disk is that of n2, and the operator names n1.
#[test]
fn no_voter_is_replaced_that_the_majority_needs() {
    let mut members = acquainted("raft", 3);
    members.kill(2);
    fs::remove_dir_all(journal(&members, 2)).unwrap();
    members.serve_anew(2);
    await_rejection(&members, 2);
    eventually("a refusal", || {
        let (status, why) = operate(&members, "replace 1 --timeout=0.5");
        assert_eq!(status, 3, "{why}");
        why.contains("first bring back or replace {n2}")
    });
    put(&members, "colour green");
    succeeds(&members, "replace 2");

    let alone = acquainted("raft", 1);
    let (status, why) = operate(&alone, "replace 0");
    assert!(status == 2 && why.contains("the only voter"), "{why}");
}

#[test]
fn pbft_takes_back_no_more_empty_disks_than_it_tolerates() {
    let mut members = acquainted("pbft", 4);
    for id in [2, 3] {
        members.kill(id);
        fs::remove_dir_all(journal(&members, id)).unwrap();
        members.serve_anew(id);
        await_rejection(&members, id);
    }
    let (status, why) = operate(&members, "replace 3");
    assert!(
        status == 2 && why.contains("{n2, n3} have lost their disks"),
        "{why}"
    );
    assert_eq!(members.info(0, "rejected"), "{n2, n3}");
}

#[test]
fn procedures_without_a_majority_change_nothing_and_name_the_way_back() {
    let mut members = acquainted("raft", 3);
    put(&members, "colour green");
    succeeds(&members, "export all");
    (0..3).for_each(|id| members.kill(id));
    members.serve(1, "");
    for procedure in ["join 1", "replace 1", "export again", "import all"] {
        let (status, why) = operate(&members, &format!("{procedure} --timeout=0.2"));
        assert!(
            status == 3 && why.contains("A lost majority"),
            "{procedure}: {why}"
        );
    }
    members.serve(0, "");
    assert_eq!(get(&members, "colour"), "green");
}

#[test]
fn a_member_may_not_stop_if_the_others_do_not_reach_each_other() {
    let members = acquainted("register --chaos", 3);
    eventually("a spare member", || members.info(0, "may_stop") == "yes");
    members.check_replies("n1: CHAOS CUT 2 -> OK");
    eventually("a needed member", || members.info(0, "may_stop") == "no");
    await_reachable(&members, 0, "{n0, n1, n2}");
}

/// n0 needs one of the two, and must accept the one that has restarted with its new key.
#[test]
fn two_new_keys_take_effect_one_after_the_other() {
    let mut members = acquainted("raft", 3);
    let directory = members.settings[0].parent().unwrap();
    for id in ["1", "2"] {
        assert_eq!(run(quorate("rekey").arg(directory).arg(id)).status, 0);
    }
    members.signal(0, "HUP");
    eventually("a notice", || {
        members.log(0).contains("event=reload_deferred")
    });
    for id in [1, 2] {
        members.kill(id);
        members.serve(id, "");
        eventually("its return", || members.info(id, "ready") == "yes");
    }
    await_reachable(&members, 0, "{n0, n1, n2}");
}
