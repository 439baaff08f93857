//! Snapshots, which are written in the background, and long records.

use quorate_journal::FileName::{Segment, Snapshot};
use quorate_journal::Start;
use quorate_machine::{Durable, state};

use crate::disk::Disk;
use crate::{Node, Notes};

/// Longer than any record that is appended to a segment.
const LONG: usize = 9 << 20;

/// Commits until a snapshot is waiting to be written.
pub(crate) fn begin_snapshot(disk: &Disk, node: &mut Node) {
    node.journal.set_growth(0);
    while disk.waiting_jobs() == 0 {
        node.add(10);
    }
}

/// A journal of a snapshot and two segments, whose second snapshot has yet to be written.
pub(crate) fn two_segments() -> (Disk, Node) {
    let disk = Disk::default();
    let mut node = disk.bootstrap();
    begin_snapshot(&disk, &mut node);
    disk.run_jobs();
    begin_snapshot(&disk, &mut node);
    node.add(6);
    assert_eq!(disk.names(), [Snapshot(2), Segment(2), Segment(3)]);
    (disk, node)
}

#[test]
fn commits_continue_while_a_snapshot_waits() {
    let (disk, mut node) = two_segments();
    (1..100).for_each(|length| node.add(length));
    assert_eq!(disk.waiting_jobs(), 1, "one at a time");
    let before = node.journal.statistics();
    disk.run_jobs();
    assert_eq!(disk.names(), [Snapshot(3), Segment(3)]);
    let after = node.journal.statistics();
    assert_eq!((before.snapshots, after.snapshots), (1, 2));
    assert_eq!(after.commits, node.notes.count);
    assert!(after.bytes < before.bytes);
    assert_eq!(disk.recover().bytes(), node.bytes());
    node.add(1);
    assert_eq!(disk.recover().notes, node.notes);
}

#[test]
fn a_journal_is_dropped_without_waiting_for_a_job_that_never_runs() {
    let (disk, Node { journal, notes }) = two_segments();
    drop(journal);
    assert_eq!(disk.recover().notes, notes);
}

#[test]
fn any_files_that_a_snapshot_replaces_may_reappear_after_a_crash() {
    let (disk, node) = two_segments();
    let before = disk.files();
    disk.run_jobs();
    for kept in 0..1 << before.len() {
        let mut files = disk.files();
        for (bit, (name, bytes)) in before.iter().enumerate() {
            if kept & (1 << bit) != 0 {
                files.insert(*name, bytes.clone());
            }
        }
        let crashed = Disk::with(files);
        assert_eq!(crashed.recover().notes, node.notes);
        assert_eq!(crashed.files(), disk.files(), "replaced files are removed");
        assert_eq!(
            crashed.take_operations()[0],
            "take_over",
            "before any is removed"
        );
    }
}

#[test]
fn the_size_of_a_journal_is_bounded() {
    state! { #[derive(Default)] struct Latest { text: String } }
    let disk = Disk::default();
    let (mut journal, mut state) = disk.open::<Latest>(Start::Bootstrap).unwrap();
    for length in 20_000..20_200 {
        let new = Latest {
            text: "v".repeat(length),
        };
        journal.commit(&new.changes_since(&state), &new).unwrap();
        state = new;
        disk.run_jobs();
        assert!(disk.files().values().map(Vec::len).sum::<usize>() < 3 << 20);
    }
    assert_eq!(journal.statistics().snapshots, 3);
    assert_eq!(disk.open::<Latest>(Start::Recover).unwrap().1, state);
}

#[test]
fn a_snapshot_of_many_records_is_read_in_blocks() {
    let disk = Disk::default();
    let mut node = disk.bootstrap();
    while disk.waiting_jobs() == 0 {
        node.add(50_000);
    }
    assert!(disk.recover().notes == node.notes);
    disk.run_jobs();
    assert!(disk.recover().notes == node.notes);
    assert!(disk.longest_read() <= 1 << 18);
}

#[test]
fn records_of_every_length_around_a_block_are_recovered() {
    for length in ((1 << 18) - 240..(1 << 18)).step_by(7) {
        let disk = Disk::default();
        let mut node = disk.bootstrap();
        node.add(length);
        node.add(3);
        assert!(disk.recover().notes == Notes::of([length, 3]));
    }
}

#[test]
fn a_received_state_is_not_written_again_until_the_journal_has_outgrown_it() {
    let disk = Disk::default();
    let mut node = disk.bootstrap();
    node.add(LONG);
    assert_eq!(disk.waiting_jobs(), 0);
    (0..4).for_each(|_| node.add(LONG));
    assert_eq!(disk.waiting_jobs(), 1);
}

#[test]
fn a_long_commit_during_a_snapshot_is_kept_and_its_loss_is_refused() {
    let (disk, mut node) = two_segments();
    node.add(LONG);
    node.add(3);
    disk.run_jobs();
    let recovered = disk.recover();
    assert!(recovered.notes == node.notes);
    assert_eq!(recovered.bytes(), node.bytes());
    disk.edited(Segment(4), |file| file[5_000_000] ^= 1)
        .damage();
    disk.without(Segment(4)).damage();
}

/// A list of texts, whose only change is a whole new list.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    serde::Serialize,
    serde::Deserialize,
)]
struct Replaced(Vec<String>);

impl Durable for Replaced {
    type Change = (bool, Vec<String>);

    fn changes_since(&self, _: &Self) -> Vec<Self::Change> {
        vec![(true, self.0.clone())]
    }

    fn into_changes(self, visit: &mut dyn FnMut(Self::Change)) {
        self.0
            .into_iter()
            .for_each(|text| visit((false, vec![text])));
    }

    fn is_bulky((_, texts): &Self::Change) -> bool {
        texts.len() > 1
    }

    fn needs_journal(&self) -> bool {
        self.0.last().is_some_and(|text| text == "unfinished")
    }

    fn apply(&mut self, (replaces, texts): Self::Change) {
        if replaces {
            self.0.clear();
        }
        self.0.extend(texts);
    }
}

#[test]
fn a_bulky_change_becomes_a_snapshot_and_is_atomic() {
    let old = Replaced(vec!["old".into()]);
    let new = Replaced(vec!["new".repeat(50_000); 4]);
    for is_snapshot_running in [false, true] {
        for operations in 0.. {
            let disk = Disk::default();
            let (mut journal, _) = disk.open::<Replaced>(Start::Bootstrap).unwrap();
            journal.set_growth(if is_snapshot_running { 0 } else { u64::MAX });
            journal.commit(&old.changes_since(&old), &old).unwrap();
            disk.fail_after(operations);
            let outcome = journal.commit(&new.changes_since(&old), &new);
            let after = disk.after_power_loss(u8::MAX);
            let (_, found) = after.open::<Replaced>(Start::Recover).unwrap();
            assert!(found == new || outcome.is_err() && found == old);
            if !disk.has_failed() {
                assert_eq!(disk.names().contains(&Snapshot(2)), !is_snapshot_running);
                break;
            }
        }
    }
}

#[test]
fn no_snapshot_replaces_the_segments_that_a_state_needs() {
    let disk = Disk::default();
    let (mut journal, old) = disk.open::<Replaced>(Start::Bootstrap).unwrap();
    journal.set_growth(0);
    let bulky = Replaced(vec!["one".into(), "unfinished".into()]);
    journal.commit(&bulky.changes_since(&old), &bulky).unwrap();
    assert_eq!((disk.waiting_jobs(), disk.names()), (0, vec![Segment(1)]));
    let finished = Replaced(vec!["two".into()]);
    journal
        .commit(&finished.changes_since(&bulky), &finished)
        .unwrap();
    assert_eq!(disk.waiting_jobs(), 1);
}
