//! Failures of the disk, and values that cannot be stored.

use quorate_journal::{Problem, Start};
use quorate_machine::{Durable, state};
use serde::{Deserialize, Serialize};

use crate::disk::Disk;
use crate::snapshots::{begin_snapshot, two_segments};

#[test]
fn a_commit_is_one_write_and_one_flush() {
    let disk = Disk::default();
    let mut node = disk.bootstrap();
    disk.take_operations();
    node.add(1);
    node.journal.commit(&[], &node.notes).unwrap();
    assert_eq!(disk.take_operations(), ["write", "sync"]);
}

#[test]
fn a_failed_flush_is_never_retried() {
    let disk = Disk::default();
    let mut node = disk.bootstrap();
    disk.fail_after(1);
    let error = node.try_add(1).unwrap_err();
    assert!(error.to_string().contains("make room"), "{error}");
    disk.repair();
    disk.take_operations();
    assert!(matches!(
        node.try_add(1).unwrap_err().problem,
        Problem::Failed
    ));
    node.journal.close().unwrap_err();
    assert_eq!(disk.take_operations(), [""; 0]);
}

#[test]
fn a_failed_snapshot_is_tried_again_when_the_journal_has_grown() {
    let (disk, mut node) = two_segments();
    disk.fail_after(0);
    disk.run_jobs();
    disk.repair();
    assert_eq!(node.journal.statistics().failed_snapshots, 1);
    node.add(1);
    assert_eq!(disk.waiting_jobs(), 0);
    begin_snapshot(&disk, &mut node);
    disk.run_jobs();
    let statistics = node.journal.statistics();
    assert_eq!((statistics.snapshots, statistics.failed_snapshots), (2, 1));
    assert_eq!(disk.names().len(), 2);
    assert_eq!(disk.recover().notes, node.notes);
}

#[test]
fn a_job_that_cannot_be_started_is_a_failed_snapshot() {
    let disk = Disk::default();
    let mut node = disk.bootstrap();
    node.journal.set_growth(0);
    // The commit and the new segment take two operations each.
    disk.fail_after(4);
    node.add(1);
    assert_eq!(node.journal.statistics().failed_snapshots, 1);
    disk.repair();
    begin_snapshot(&disk, &mut node);
}

#[test]
fn an_unencodable_change_writes_nothing_and_stops_the_journal() {
    state! {
        #[derive(Default)] struct Cached { count: u8, entry: Option<Entry> }
        struct Entry { #[serde(skip)] hits: u8 }
    }
    let disk = Disk::default();
    let (mut journal, old) = disk.open::<Cached>(Start::Bootstrap).unwrap();
    disk.take_operations();
    let new = Cached {
        count: 1,
        entry: Some(Entry { hits: 1 }),
    };
    let error = journal.commit(&new.changes_since(&old), &new).unwrap_err();
    assert!(matches!(error.problem, Problem::Unencodable(_)), "{error}");
    assert!(matches!(
        journal.commit(&[], &new).unwrap_err().problem,
        Problem::Failed
    ));
    assert_eq!(disk.take_operations(), [""; 0]);
}

/// A sum whose changes can be stored, but not its snapshot: that panics if the sum is 1, and is
/// unencodable otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Faulty(pub(crate) u8);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum FaultyChange {
    Add(u8),
    Panic,
    #[serde(skip)]
    Unencodable,
}

impl Durable for Faulty {
    type Change = FaultyChange;

    fn changes_since(&self, _: &Self) -> Vec<FaultyChange> {
        assert_ne!(self.0, 1, "a seeded bug");
        vec![FaultyChange::Unencodable]
    }

    fn apply(&mut self, change: FaultyChange) {
        match change {
            FaultyChange::Add(amount) => self.0 += amount,
            FaultyChange::Panic | FaultyChange::Unencodable => panic!("a seeded bug"),
        }
    }
}

#[test]
fn a_snapshot_that_panics_or_is_unencodable_loses_nothing() {
    for sum in [1, 2] {
        let disk = Disk::default();
        let (mut journal, _) = disk.open(Start::Bootstrap).unwrap();
        journal.set_growth(0);
        journal
            .commit(&[FaultyChange::Add(sum)], &Faulty(sum))
            .unwrap();
        disk.run_jobs();
        assert_eq!(journal.statistics().failed_snapshots, 1);
        journal
            .commit(&[FaultyChange::Add(5)], &Faulty(sum + 5))
            .unwrap();
        assert_eq!(
            disk.open::<Faulty>(Start::Recover).unwrap().1,
            Faulty(sum + 5)
        );
    }
}

#[test]
fn a_panic_during_recovery_is_a_refusal() {
    let disk = Disk::default();
    let (mut journal, state) = disk.open::<Faulty>(Start::Bootstrap).unwrap();
    journal.commit(&[FaultyChange::Panic], &state).unwrap();
    let error = disk.refusal::<Faulty>();
    assert!(error.to_string().contains("a seeded bug"), "{error}");
}
