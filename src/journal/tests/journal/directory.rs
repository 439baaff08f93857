//! A journal in a real directory: starting, locking and restarting.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use quorate_journal::{Directory, Identity, Journal, JournalError, Problem, Start, Storage};
use quorate_machine::{Durable, NodeId};
use tempfile::TempDir;

use crate::disk::Disk;
use crate::failures::{Faulty, FaultyChange};
use crate::{Node, Notes, identity};

pub(crate) fn open<D: Durable>(path: &Path, start: Start) -> Result<(Journal<D>, D), JournalError> {
    Journal::open(Box::new(Directory::lock(path, start)?), &identity(), start)
}

fn problem(path: &Path, start: Start) -> Problem {
    open::<Notes>(path, start).unwrap_err().problem
}

fn names(path: &Path) -> Vec<String> {
    let mut names: Vec<_> = fs::read_dir(path)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

#[test]
fn commits_are_recovered_and_never_replaced_by_a_new_journal() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("cluster/node");
    let lengths = [1, 100_000, 3];
    let mut node = Node::new(open(&path, Start::Bootstrap));
    lengths.into_iter().for_each(|length| node.add(length));
    drop(node);
    assert!(matches!(problem(&path, Start::Bootstrap), Problem::Exists));
    assert!(Node::new(open(&path, Start::Recover)).notes == Notes::of(lengths));
}

#[test]
fn a_missing_journal_is_refused_and_its_directory_unchanged() {
    let directory = TempDir::new().unwrap();
    for path in [directory.path(), &directory.path().join("nowhere")] {
        assert!(matches!(problem(path, Start::Recover), Problem::Missing));
    }
    assert_eq!(names(directory.path()), [""; 0]);
    assert!(matches!(
        Disk::default().refusal::<Notes>().problem,
        Problem::Missing
    ));
}

#[test]
fn a_journal_is_locked_until_it_is_dropped_with_its_snapshot_complete() {
    let directory = TempDir::new().unwrap();
    let path = directory.path();
    let mut node = Node::new(open(path, Start::Bootstrap));
    node.journal.set_growth(0);
    node.add(100_000);
    for start in [Start::Recover, Start::Bootstrap] {
        assert!(matches!(problem(path, start), Problem::Locked));
    }
    node.add(1);
    drop(node);
    assert_eq!(names(path), ["journal.2", "lock", "snapshot.2"]);
    assert!(Node::new(open(path, Start::Recover)).notes == Notes::of([100_000, 1]));
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for name in names(from) {
        fs::copy(from.join(&name), to.join(&name)).unwrap();
    }
}

/// The directory of a stopped node, with the files `snapshot.2` and `journal.2`.
fn compacted(directory: &TempDir) -> PathBuf {
    let path = directory.path().join("node");
    let mut node = Node::new(open(&path, Start::Bootstrap));
    node.journal.set_growth(0);
    node.add(1);
    node.journal.close().unwrap();
    path
}

#[cfg(unix)]
#[test]
fn nothing_is_committed_once_the_files_are_no_longer_in_place() {
    // Each gets the directory, and a copy of it from before the last commit.
    let mishaps: [fn(&Path, &Path); 8] = [
        |path, _| fs::remove_dir_all(path).unwrap(),
        |path, _| fs::rename(path, path.with_extension("moved")).unwrap(),
        |path, _| {
            fs::rename(path, path.with_extension("moved")).unwrap();
            copy(&path.with_extension("moved"), path);
        },
        |path, older| {
            fs::remove_dir_all(path).unwrap();
            copy(older, path);
        },
        |path, older| copy(older, path),
        |path, older| fs::rename(older.join("journal.2"), path.join("journal.2")).unwrap(),
        |path, _| fs::remove_file(path.join("journal.2")).unwrap(),
        |path, _| fs::remove_file(path.join("snapshot.2")).unwrap(),
    ];
    let mut cases = Vec::new();
    for (index, mishap) in mishaps.iter().enumerate() {
        // The commit fits into the segment, grows it, or begins a new one.
        for length in [1, 100_000, 9 << 20] {
            for is_settled in [false, true] {
                let directory = TempDir::new().unwrap();
                let path = compacted(&directory);
                let node = Node::new(open(&path, Start::Recover));
                copy(&path, &path.with_extension("older"));
                cases.push((directory, path, node, index, mishap, length, is_settled));
            }
        }
    }
    // A flush checks less if the directory has long been unchanged.
    thread::sleep(Duration::from_millis(2100));
    for (_directory, path, mut node, index, mishap, length, is_settled) in cases {
        if !is_settled {
            fs::write(path.join("notes.txt"), "other").unwrap();
        }
        node.add(2);
        mishap(&path, &path.with_extension("older"));
        let Err(error) = node.try_add(length) else {
            panic!("{length} bytes were committed after mishap {index}");
        };
        assert!(error.to_string().contains("or replaced"), "{error}");
    }
}

#[test]
fn long_and_short_commits_in_turns_are_recovered() {
    let directory = TempDir::new().unwrap();
    let path = directory.path();
    let mut node = Node::new(open(path, Start::Bootstrap));
    for length in [70_000, 70_000, 5, 900_000, 900_000, 5, 5, 40_000] {
        node.add(length);
        let Node { journal, notes } = node;
        drop(journal);
        node = Node::new(open(path, Start::Recover));
        assert!(node.notes == notes);
        node.add(length);
    }
}

#[test]
fn copies_and_other_files_do_not_disturb_a_journal() {
    let directory = TempDir::new().unwrap();
    let path = compacted(&directory);
    let mut node = Node::new(open(&path, Start::Recover));
    copy(&path, &path.with_extension("copy"));
    fs::write(path.join("notes.txt"), "other").unwrap();
    let mut inner = Node::new(open(&path.join("inner"), Start::Bootstrap));
    node.journal.set_growth(0);
    for length in 0..50 {
        node.add(length);
        inner.add(length);
    }
    let Node { journal, notes } = node;
    drop(journal);
    assert_eq!(Node::new(open(&path, Start::Recover)).notes, notes);
}

#[test]
fn a_backup_of_a_closed_journal_is_restored() {
    let directory = TempDir::new().unwrap();
    let path = compacted(&directory);
    let backup = path.with_extension("backup");
    copy(&path, &backup);
    for is_emptied in [false, true] {
        let mut node = Node::new(open(&path, Start::Recover));
        node.add(2);
        node.journal.close().unwrap();
        drop(node);
        for name in names(&path).iter().filter(|_| is_emptied) {
            fs::remove_file(path.join(name)).unwrap();
        }
        copy(&backup, &path);
        assert_eq!(Node::new(open(&path, Start::Recover)).notes, Notes::of([1]));
    }
}

#[test]
fn dropping_a_directory_waits_for_its_job() {
    let directory = TempDir::new().unwrap();
    let storage = Directory::lock(directory.path(), Start::Bootstrap).unwrap();
    let (done, outcome) = mpsc::channel();
    let job = move || {
        thread::sleep(Duration::from_millis(50));
        done.send(()).unwrap();
    };
    storage.spawn(Box::new(job)).unwrap();
    drop(storage);
    assert_eq!(outcome.try_recv(), Ok(()));
}

#[test]
fn no_unfinished_snapshot_is_left_behind() {
    let directory = TempDir::new().unwrap();
    let path = directory.path();
    let (mut journal, _) = open(path, Start::Bootstrap).unwrap();
    journal.set_growth(0);
    journal.commit(&[FaultyChange::Add(1)], &Faulty(1)).unwrap();
    drop(journal);
    let expected = ["journal.1", "journal.2", "lock"];
    assert_eq!(names(path), expected, "after a panic");

    fs::write(path.join("snapshot.new"), "half of it").unwrap();
    assert_eq!(open::<Faulty>(path, Start::Recover).unwrap().1, Faulty(1));
    assert_eq!(names(path), expected, "after a crash");
}

#[cfg(unix)]
#[test]
fn only_the_owner_can_read_the_files_even_if_they_were_copied() {
    use std::os::unix::fs::PermissionsExt;

    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("node");
    let segment = path.join("journal.1");
    open::<()>(&path, Start::Bootstrap).unwrap();
    assert_eq!((mode(&path), mode(&segment)), (0o700, 0o600));
    fs::set_permissions(&segment, PermissionsExt::from_mode(0o644)).unwrap();
    open::<()>(&path, Start::Recover).unwrap();
    assert_eq!(mode(&segment), 0o600);
}

#[test]
fn the_journal_of_another_node_is_refused() {
    let disk = Disk::default();
    disk.bootstrap();
    let open_as = |edit: fn(&mut Identity)| {
        let mut other = identity();
        edit(&mut other);
        Journal::<Notes>::open(disk.share(), &other, Start::Recover)
            .unwrap_err()
            .problem
    };
    let cluster = open_as(|other| other.cluster = 8);
    assert!(matches!(cluster, Problem::OtherCluster(7)));
    let node = open_as(|other| other.node = NodeId(2));
    assert!(matches!(node, Problem::OtherNode(NodeId(1))));
    let protocol = open_as(|other| other.protocol = "raft".into());
    assert!(matches!(protocol, Problem::OtherProtocol(name) if name == "notes"));
    let parameters = open_as(|other| other.parameters_digest = 5);
    assert!(matches!(parameters, Problem::OtherParameters));
}

#[test]
fn a_protocol_may_have_a_name_longer_than_the_header_holds() {
    let disk = Disk::default();
    let identity = Identity {
        protocol: "é".repeat(200),
        ..identity()
    };
    for start in [Start::Bootstrap, Start::Recover] {
        Journal::<Notes>::open(disk.share(), &identity, start).unwrap();
    }
}

#[cfg(unix)]
#[test]
fn a_hard_link_keeps_a_file_that_a_snapshot_replaces() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("node");
    let link = directory.path().join("link");
    let mut node = Node::new(open(&path, Start::Bootstrap));
    node.journal.set_growth(u64::MAX);
    node.add(6 << 20);
    fs::hard_link(path.join("journal.1"), &link).unwrap();
    node.journal.set_growth(0);
    node.add(1);
    drop(node);
    assert_eq!(names(&path), ["journal.2", "lock", "snapshot.2"]);
    assert!(fs::metadata(link).unwrap().len() > 6 << 20);
}
