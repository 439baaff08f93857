//! Rollbacks, and the names of peers, on real sockets and disks.

use std::path::Path;
use std::process::Command;
use std::{fs, thread};

use quorate_machine::NodeId;
use quorate_udp::{Handle, Options, Stop, Udp};
use tempfile::TempDir;

use crate::scripted_machine::{Action, Event, ScriptedMachine, deployment, reply, send};
use crate::{PATIENCE, add_keys, cluster, ms};

type Node = Handle<ScriptedMachine>;

fn bootstrap(folder: &TempDir, has_keys: bool) -> Vec<Options> {
    let mut options = cluster(2, &folder.path().join("live"));
    if has_keys {
        add_keys(&mut options);
    }
    for options in &options {
        deployment().bootstrap(options).unwrap();
    }
    options
}

fn start(options: &Options) -> Node {
    deployment().start(options, Udp::bind).unwrap()
}

/// Copies the content of a directory over that of another.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    let mut command = Command::new("cp");
    let status = command.arg("-R").arg(from.join(".")).arg(to).status();
    assert!(status.unwrap().success());
}

fn restore(from: &Path, to: &Path) {
    fs::remove_dir_all(to).unwrap();
    copy(from, to);
}

fn assert_reaches(sender: &Node, receiver: &Node) {
    let events = receiver.events().unwrap();
    receiver.call(vec![reply()]).wait().unwrap();
    let has_arrived = |_| {
        let write = Action::Store(fastrand::u64(..));
        let actions = vec![write, send(receiver.id().0, "hi"), reply()];
        sender.call(actions).wait().unwrap();
        thread::sleep(ms(10));
        events
            .try_iter()
            .any(|event| matches!(event, Event::Received(..)))
    };
    assert!((0..PATIENCE.as_millis() / 10).any(has_arrived));
}

/// Starts both nodes, and lets them talk.
fn run_both(options: &[Options]) {
    let [n0, n1] = [0, 1].map(|id| start(&options[id]));
    assert_reaches(&n0, &n1);
    assert_reaches(&n1, &n0);
}

#[test]
fn a_node_that_has_lost_a_start_is_never_heard_and_stops() {
    // The starts before the copy, those after it, and those of the copy that no peer sees.
    for (before, after, alone) in [(0, 1, 0), (1, 1, 0), (2, 3, 0), (1, 1, 3)] {
        let folder = TempDir::new().unwrap();
        let options = bootstrap(&folder, before == 1);
        let [old, latest] = ["old", "latest"].map(|name| folder.path().join(name));
        (0..before).for_each(|_| run_both(&options));
        copy(&options[1].data, &old);
        (0..after).for_each(|_| run_both(&options));
        copy(&options[1].data, &latest);
        restore(&old, &options[1].data);
        (0..alone).for_each(|_| drop(start(&options[1])));

        let n1 = start(&options[1]);
        n1.call(vec![send(0, "forgetful"), reply()]).wait().unwrap();
        let n0 = start(&options[0]);
        assert!(matches!(n1.join(), Err(Stop::RolledBack(NodeId(0)))));
        let statistics = n0.inspect(|_, statistics| statistics).wait().unwrap();
        assert_eq!(statistics.messages_received, 0);

        restore(&latest, &options[1].data);
        assert_reaches(&start(&options[1]), &n0);
    }
}

#[test]
fn starts_that_a_peer_has_missed_and_a_backup_of_all_nodes_are_accepted() {
    let folder = TempDir::new().unwrap();
    let options = bootstrap(&folder, true);
    let [live, backup] = ["live", "backup"].map(|name| folder.path().join(name));
    run_both(&options);
    (0..3).for_each(|_| drop(start(&options[1])));
    copy(&live, &backup);
    for _ in 0..2 {
        run_both(&options);
        restore(&backup, &live);
    }
    run_both(&options);
}

/// Waits until `node` has committed something, which an idle node does only to store a token.
fn await_commit(node: &Node, after: u64) -> u64 {
    let commits = || {
        thread::sleep(ms(10));
        let statistics = node.inspect(|_, statistics| statistics).wait().unwrap();
        statistics.journal.commits
    };
    let counts = std::iter::repeat_with(commits);
    let mut counts = counts.take((PATIENCE.as_millis() / 10).try_into().unwrap());
    counts.find(|count| *count > after).unwrap()
}

/// Ends a node as a crash does, without a last offer.
fn crash(node: Node) {
    node.inspect(|_, _| panic!("a crash")).wait().unwrap_err();
    node.join().unwrap_err();
}

#[test]
fn a_copy_of_a_running_node_is_refused_once_the_node_has_answered_from_a_later_state() {
    for has_keys in [false, true] {
        let folder = TempDir::new().unwrap();
        let options = bootstrap(&folder, has_keys);
        let [old, latest] = ["old", "latest"].map(|name| folder.path().join(name));
        let [n0, n1] = [0, 1].map(|id| start(&options[id]));
        let write = |value| vec![Action::Store(value), send(0, "stored"), reply()];
        n1.call(write(1)).wait().unwrap();
        let commits = await_commit(&n0, 0);
        copy(&options[1].data, &old);
        // No message follows this one, so only a timer can offer its token.
        n1.call(write(2)).wait().unwrap();
        await_commit(&n0, commits);
        crash(n1);
        copy(&options[1].data, &latest);

        restore(&old, &options[1].data);
        let stop = start(&options[1]).join();
        assert!(matches!(stop, Err(Stop::RolledBack(NodeId(0)))));
        restore(&latest, &options[1].data);
        assert_reaches(&start(&options[1]), &n0);
    }
}

#[test]
fn a_copy_that_has_all_writes_is_accepted_whatever_has_run_since() {
    let folder = TempDir::new().unwrap();
    let options = bootstrap(&folder, true);
    let complete = folder.path().join("complete");
    run_both(&options);
    copy(&options[1].data, &complete);
    let n0 = start(&options[0]);
    for _ in 0..2 {
        let n1 = start(&options[1]);
        n1.call(vec![send(0, "no write"), reply()]).wait().unwrap();
        assert_reaches(&n0, &n1);
    }
    restore(&complete, &options[1].data);
    assert_reaches(&start(&options[1]), &n0);
}

#[test]
fn a_name_is_looked_up_and_one_without_an_address_hinders_nothing() {
    let folder = TempDir::new().unwrap();
    let mut options = bootstrap(&folder, false);
    let address = options[0].peers.remove(&NodeId(1)).unwrap();
    // No resolver is asked for a name with an empty label.
    options[0].names = [
        (NodeId(1), address.to_string()),
        (NodeId(2), "gone..invalid:1".into()),
    ]
    .into();
    run_both(&options);
}

#[test]
fn a_send_that_the_system_refuses_is_counted() {
    let folder = TempDir::new().unwrap();
    let mut options = bootstrap(&folder, false).remove(0);
    // A socket for IPv4 cannot send there.
    options.peers.insert(NodeId(1), "[::1]:1".parse().unwrap());
    let node = start(&options);
    let is_counted = |_| {
        thread::sleep(ms(10));
        let statistics = node.inspect(|_, statistics| statistics).wait().unwrap();
        statistics.datagrams_unsent >= 2
    };
    assert!((0..PATIENCE.as_millis() / 10).any(is_counted));
}
