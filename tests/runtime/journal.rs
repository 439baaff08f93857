//! The journal: recovery after every kind of crash, and refusal of every kind of damage.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_machine::derived::NewValue;
use quorate_machine::{Durable as _, MapChange, NodeId};
use quorate_protocols::storage::register::Durable;
use quorate_runtime::Identity;
use quorate_runtime::journal::{Journal, JournalError, Problem, Recovered};
use quorate_server::member::inline_disk::Disk;
use tempfile::TempDir;

use crate::{identity, version};

type Change = <Durable as quorate_machine::Durable>::Change;

fn create(directory: &Path) -> Journal {
    Journal::create(directory, &identity(1)).unwrap()
}

fn open(directory: &Path) -> Result<Recovered<Durable>, JournalError> {
    Journal::open(directory, &identity(1))
}

fn state_in(directory: &Path) -> Durable {
    open(directory).unwrap().durable
}

fn commit(journal: &mut Journal, changes: &[Change]) {
    Disk::<Durable>::commit(journal, changes).unwrap();
}

/// The changes of commit `number`.
fn changes(number: u64) -> Vec<Change> {
    let key = format!("key-{}", number % 3);
    let value = "v".repeat(usize::try_from(number).unwrap());
    let version = version(number, 2, &value);
    vec![
        Change::incarnation(NewValue { value: number }),
        Change::versions(MapChange::Insert(key, version)),
    ]
}

/// The state after the first `count` commits.
fn sum(count: u64) -> Durable {
    let mut durable = Durable::default();
    let changes = (1..=count).flat_map(changes);
    changes.for_each(|change| durable.apply(change));
    durable
}

fn length(journal: &Journal) -> usize {
    usize::try_from(journal.bytes()).unwrap()
}

/// A closed journal with these commits.
struct Closed {
    directory: TempDir,
    path: PathBuf,
    /// The bytes of the file, which zeros follow.
    bytes: Vec<u8>,
    /// The ends of the header and of each record.
    ends: Vec<usize>,
}

fn written(commits: impl IntoIterator<Item = u64>) -> Closed {
    let directory = TempDir::new().unwrap();
    let mut journal = create(directory.path());
    let mut ends = vec![length(&journal)];
    for number in commits {
        commit(&mut journal, &changes(number));
        ends.push(length(&journal));
    }
    let path = journal.path();
    drop(journal);
    Closed {
        bytes: fs::read(&path).unwrap(),
        directory,
        path,
        ends,
    }
}

impl Closed {
    /// Replaces the file, and opens the journal.
    fn open(&self, bytes: &[u8]) -> Recovered<Durable> {
        fs::write(&self.path, bytes).unwrap();
        open(self.directory.path()).unwrap()
    }

    /// Replaces the file by one that has to be refused.
    fn refused(&self, bytes: &[u8]) -> Problem {
        fs::write(&self.path, bytes).unwrap();
        refused(self.directory.path())
    }

    fn assert_damaged(&self, bytes: &[u8]) -> usize {
        damaged_at(&self.refused(bytes))
    }
}

fn damaged_at(problem: &Problem) -> usize {
    let Problem::Damaged { offset, .. } = problem else {
        panic!("{problem:?}");
    };
    *offset
}

/// The files of a directory, except the lock.
fn files(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = fs::read_dir(directory).into_iter().flatten();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let read = |name: String| (name.clone(), fs::read(directory.join(name)).unwrap());
    names.filter(|name| name != "lock").map(read).collect()
}

fn names(directory: &Path) -> Vec<String> {
    files(directory).into_keys().collect()
}

fn refused(directory: &Path) -> Problem {
    let before = files(directory);
    let error = open(directory).unwrap_err();
    assert_eq!(files(directory), before, "nothing is overwritten");
    assert!(error.to_string().contains(directory.to_str().unwrap()));
    assert_eq!(error.to_string().lines().count(), 1);
    error.problem
}

/// Removes the zeros at the end.
fn trimmed(bytes: &[u8]) -> &[u8] {
    let last = bytes.iter().rposition(|byte| *byte != 0);
    &bytes[..last.map_or(0, |last| last + 1)]
}

#[test]
fn commits_are_recovered() {
    let closed = written(1..=5);
    let recovered = open(closed.directory.path()).unwrap();
    assert_eq!(recovered.durable, sum(5));
    assert_eq!((recovered.journal.commits(), recovered.torn_bytes), (5, 0));
}

#[test]
fn a_segment_that_was_cut_short_is_refused() {
    let closed = written([1, 2, 700, 4]);
    for end in closed.ends[0]..closed.ends[4] + 8 {
        assert!(closed.assert_damaged(&closed.bytes[..end]) <= end);
    }
}

#[test]
fn a_record_never_fills_its_segment() {
    let closed = written(1..=4);
    // Only zeros are missing, and the fourth record would take all that are left.
    let mut bytes = closed.bytes[..closed.ends[4]].to_vec();
    bytes[closed.ends[3]..].fill(0);
    commit(&mut closed.open(&bytes).journal, &changes(4));
    assert_eq!(state_in(closed.directory.path()), sum(4));
}

#[test]
fn a_last_record_without_any_of_its_sectors_is_removed() {
    let closed = written([1, 2500]);
    let start = closed.ends[1];
    let end = closed.ends[2];
    let sectors: Vec<usize> = (start / 512..end.div_ceil(512)).collect();
    assert_eq!(sectors.len(), 6);
    let mut before = closed.bytes.clone();
    before[start..].fill(0);
    for kept in 0..1_usize << sectors.len() {
        let mut torn = before.clone();
        for (number, sector) in sectors.iter().enumerate() {
            if kept & (1 << number) != 0 {
                let range = sector * 512..(sector + 1) * 512;
                torn[range.clone()].copy_from_slice(&closed.bytes[range]);
            }
        }
        let mut recovered = closed.open(&torn);
        let is_whole = kept + 1 == 1 << sectors.len();
        assert_eq!(recovered.journal.commits(), if is_whole { 2 } else { 1 });
        assert_eq!(recovered.torn_bytes == 0, is_whole || kept == 0);
        if !is_whole {
            assert_eq!(recovered.durable, sum(1));
            // A shorter record replaces it, and nothing of the longer one is left behind it.
            commit(&mut recovered.journal, &changes(2));
            drop(recovered);
            assert_eq!(state_in(closed.directory.path()), sum(2));
        }
    }
}

#[test]
fn a_journal_without_its_last_segment_is_refused() {
    let directory = segmented();
    fs::remove_file(directory.path().join("journal.3")).unwrap();
    damaged_at(&refused(directory.path()));
}

#[test]
fn zeros_are_damage_unless_they_begin_at_a_sector_of_the_last_record() {
    let closed = written([1, 700]);
    let start = closed.ends[1];
    let end = closed.ends[2];
    let sector = start.next_multiple_of(512);
    assert!(sector + 100 < end && end < sector + 512);
    let mut damaged = closed.bytes.clone();
    damaged[sector + 5..].fill(0);
    assert_eq!(closed.assert_damaged(&damaged), start);

    let closed = written(1..=4);
    let ends = &closed.ends;
    let mut damaged = closed.bytes.clone();
    damaged[ends[1]..ends[2]].fill(0);
    assert_eq!(closed.assert_damaged(&damaged), ends[1]);

    // A missing sector, with a whole record after it.
    let closed = written([1, 1500, 3]);
    for sector in [1, 2] {
        let mut damaged = closed.bytes.clone();
        damaged[sector * 512..(sector + 1) * 512].fill(0);
        closed.assert_damaged(&damaged);
    }
}

#[test]
fn a_flipped_bit_after_the_last_record_costs_no_commit() {
    let closed = written(1..=4);
    let end = closed.ends[4];
    for at in (end..closed.bytes.len()).step_by(509) {
        let mut damaged = closed.bytes.clone();
        damaged[at] ^= 1;
        if at / 512 == end / 512 {
            // It could be the rest of a record.
            closed.assert_damaged(&damaged);
        } else {
            assert_eq!(closed.open(&damaged).durable, sum(4));
        }
    }
}

#[test]
fn every_flipped_byte_of_any_record_is_refused() {
    let closed = written(1..=4);
    for at in 0..closed.ends[4] {
        for flip in [1 << (at % 8), 0xff] {
            let mut damaged = closed.bytes.clone();
            damaged[at] ^= flip;
            let problem = closed.refused(&damaged);
            let is_expected = match &problem {
                Problem::NotAJournal => at < 8,
                Problem::NewerFormat(_) | Problem::OlderFormat => (8..12).contains(&at),
                problem => damaged_at(problem) <= at,
            };
            assert!(is_expected, "byte {at}: {problem:?}");
        }
    }
}

#[test]
fn missing_and_repeated_records_and_incomplete_headers_are_refused() {
    let closed = written(1..=4);
    let bytes = &closed.bytes;
    let ends = &closed.ends;
    closed.assert_damaged(&[&bytes[..ends[1]], &bytes[ends[2]..]].concat());
    closed.assert_damaged(&[&bytes[..ends[2]], &bytes[ends[1]..]].concat());
    for end in 0..ends[0] {
        closed.assert_damaged(&bytes[..end]);
    }
}

#[test]
fn the_journal_of_another_node_is_refused() {
    let closed = written(1..=2);
    let open_as = |change: fn(&mut Identity)| {
        let mut other = identity(1);
        change(&mut other);
        let opened = Journal::open::<Durable>(closed.directory.path(), &other);
        opened.unwrap_err().problem
    };
    let cluster = open_as(|it| it.cluster = 8);
    assert!(matches!(cluster, Problem::OtherCluster(7)), "{cluster:?}");
    let node = open_as(|it| it.node = NodeId(2));
    assert!(matches!(node, Problem::OtherNode(NodeId(1))), "{node:?}");
    let protocol = open_as(|it| it.protocol = "raft/1".into());
    let is_expected = matches!(&protocol, Problem::OtherProtocol(name) if name == "register/1");
    assert!(is_expected, "{protocol:?}");
    let parameters = open_as(|it| it.parameters_digest = 5);
    assert!(matches!(parameters, Problem::OtherParameters));
    assert!(open(closed.directory.path()).is_ok());
}

#[test]
fn newer_and_older_formats_are_refused() {
    let closed = written([1]);
    let mut newer = closed.bytes.clone();
    newer[8] = 6;
    assert!(matches!(closed.refused(&newer), Problem::NewerFormat(6)));
    for version in 1..=4 {
        let mut older = closed.bytes.clone();
        older[8] = version;
        assert!(matches!(closed.refused(&older), Problem::OlderFormat));
    }
}

#[test]
fn a_missing_journal_is_refused_and_its_directory_unchanged() {
    let directory = TempDir::new().unwrap();
    assert!(matches!(refused(directory.path()), Problem::Missing));
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    let nowhere = directory.path().join("nowhere");
    assert!(matches!(refused(&nowhere), Problem::Missing));
}

#[test]
fn a_new_journal_never_replaces_an_old_one() {
    let closed = written(1..=3);
    let error = Journal::create(closed.directory.path(), &identity(1)).unwrap_err();
    assert!(matches!(error.problem, Problem::Exists));
    assert_eq!(state_in(closed.directory.path()), sum(3));
}

#[test]
fn an_open_journal_is_locked() {
    let directory = TempDir::new().unwrap();
    let journal = create(directory.path());
    assert!(matches!(refused(directory.path()), Problem::Locked));
    drop(journal);
    assert!(open(directory.path()).is_ok());
}

#[test]
fn compaction_keeps_the_state_the_count_and_the_lock() {
    let closed = written(1..=50);
    let directory = closed.directory.path();
    let mut journal = open(directory).unwrap().journal;
    let before = journal.bytes();
    journal.compact(&sum(50)).unwrap();
    assert!(journal.bytes() < before / 4);
    assert!(journal.bytes() < fs::metadata(journal.path()).unwrap().len());
    commit(&mut journal, &changes(51));
    assert!(matches!(refused(directory), Problem::Locked));
    drop(journal);
    let recovered = open(directory).unwrap();
    assert_eq!(recovered.durable, sum(51));
    assert_eq!(recovered.journal.commits(), 51);
}

#[test]
fn commits_continue_while_a_snapshot_is_written() {
    let directory = TempDir::new().unwrap();
    let mut journal = create(directory.path());
    journal.set_growth(100);
    (1..=3).for_each(|number| commit(&mut journal, &changes(number)));
    assert!(journal.needs_snapshot());
    let snapshot = journal.begin_snapshot(sum(3)).unwrap();
    (4..=9).for_each(|number| commit(&mut journal, &changes(number)));
    assert!(!journal.needs_snapshot(), "one at a time");
    let written = snapshot.write().unwrap();
    assert_eq!(names(directory.path()), ["journal.2", "snapshot.2"]);
    journal.snapshot_written(written);
    commit(&mut journal, &changes(10));
    drop(journal);
    let recovered = open(directory.path()).unwrap();
    assert_eq!(recovered.durable, sum(10));
    assert_eq!(recovered.journal.commits(), 10);
}

/// A closed journal of a snapshot and two segments: the node stopped before it wrote its second
/// snapshot.
fn segmented() -> TempDir {
    let directory = TempDir::new().unwrap();
    let mut journal = create(directory.path());
    (1..=3).for_each(|number| commit(&mut journal, &changes(number)));
    journal.compact(&sum(3)).unwrap();
    (4..=5).for_each(|number| commit(&mut journal, &changes(number)));
    drop(journal.begin_snapshot(sum(5)).unwrap());
    commit(&mut journal, &changes(6));
    drop(journal);
    let expected = ["journal.2", "journal.3", "snapshot.2"];
    assert_eq!(names(directory.path()), expected);
    directory
}

#[test]
fn damage_of_older_segments_and_snapshots_is_refused() {
    let directory = segmented();
    for name in ["snapshot.2", "journal.2"] {
        let path = directory.path().join(name);
        let whole = fs::read(&path).unwrap();
        for at in 0..trimmed(&whole).len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 1 << (at % 8);
            fs::write(&path, &damaged).unwrap();
            refused(directory.path());
            // Cut, also at the end of a record.
            fs::write(&path, &whole[..at]).unwrap();
            refused(directory.path());
        }
        fs::remove_file(&path).unwrap();
        assert!(matches!(refused(directory.path()), Problem::MissingFile));
        assert_eq!(open(directory.path()).unwrap_err().path, path);
        fs::write(&path, &whole).unwrap();
    }
    assert_eq!(state_in(directory.path()), sum(6));
}

#[test]
fn a_crash_at_any_moment_of_a_snapshot_loses_nothing() {
    let directory = segmented();
    let before = files(directory.path());
    let Recovered {
        mut journal,
        durable,
        ..
    } = open(directory.path()).unwrap();
    journal.compact(&durable).unwrap();
    drop(journal);
    let after = files(directory.path());
    assert!(after.keys().eq(["journal.4", "snapshot.4"]));
    let restore = |files: &BTreeMap<String, Vec<u8>>, name: &str| {
        fs::write(directory.path().join(name), &files[name]).unwrap();
    };
    // The new segment exists, and half of the snapshot under its temporary name.
    fs::remove_file(directory.path().join("snapshot.4")).unwrap();
    before.keys().for_each(|name| restore(&before, name));
    let half = directory.path().join("snapshot.new");
    fs::write(&half, "half of it").unwrap();
    assert_eq!(state_in(directory.path()), sum(6));
    assert!(!half.exists());
    // The snapshot exists, and any of the files that it replaces.
    for kept in 0..1 << before.len() {
        restore(&after, "snapshot.4");
        for (number, name) in before.keys().enumerate() {
            if kept & (1 << number) != 0 {
                restore(&before, name);
            }
        }
        let recovered = open(directory.path()).unwrap();
        assert_eq!(recovered.durable, sum(6));
        assert_eq!(recovered.journal.commits(), 6);
        assert_eq!(files(directory.path()), after, "replaced files are removed");
    }
}

#[test]
fn the_size_of_a_journal_is_bounded() {
    let directory = TempDir::new().unwrap();
    let mut journal = create(directory.path());
    let mut durable = Durable::default();
    for number in 1..=100 {
        // 40 kB each, of which one version is current.
        let version = version(number, 2, &"v".repeat(768));
        let batch = vec![Change::versions(MapChange::Insert("key".into(), version)); 50];
        commit(&mut journal, &batch);
        batch.into_iter().for_each(|change| durable.apply(change));
        journal.tidy(&durable).unwrap();
        assert!(journal.bytes() < 1_200_000);
    }
    drop(journal);
    let recovered = open(directory.path()).unwrap();
    assert_eq!(recovered.durable, durable);
    assert_eq!(recovered.journal.commits(), 100);
}

#[test]
fn a_machine_without_durable_state_has_a_journal_too() {
    let directory = TempDir::new().unwrap();
    let mut journal = create(directory.path());
    Disk::<()>::commit(&mut journal, &[]).unwrap();
    drop(journal);
    Journal::open::<()>(directory.path(), &identity(1)).unwrap();
}
