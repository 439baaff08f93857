//! An older copy of a directory that is unpacked over a later one, as `tar -x` does it.

use quorate_journal::{FileName, Start};

use crate::disk::{Disk, Files};
use crate::{Node, Notes};

/// A record of this length begins a new segment.
const LONG: usize = 9 << 20;

#[derive(Clone, Copy)]
enum Step {
    Commit(usize),
    /// A commit that begins a snapshot.
    Compact,
    FinishSnapshot,
    Stop,
    Kill,
}

/// The files after each step, with the state that they hold.
fn moments(steps: &[Step]) -> Vec<(Files, Notes)> {
    let disk = Disk::default();
    let mut node = disk.bootstrap();
    let mut moments = vec![(disk.files(), Notes::default())];
    for step in steps {
        node.journal.set_growth(u64::MAX);
        match *step {
            Step::Commit(length) => node.add(length),
            Step::Compact => {
                node.journal.set_growth(0);
                while disk.waiting_jobs() == 0 {
                    node.add(2_000);
                }
            }
            Step::FinishSnapshot => disk.run_jobs(),
            Step::Stop => {
                node.journal.close().unwrap();
                node = disk.recover();
            }
            Step::Kill => node = disk.recover(),
        }
        moments.push((disk.files(), node.notes.clone()));
    }
    moments
}

/// Returns the numbers of overlays that were accepted and refused.
fn overlay_all(steps: &[Step]) -> [usize; 2] {
    let moments = moments(steps);
    let mut counts = [0, 0];
    for (at, (older, state)) in moments.iter().enumerate() {
        for (later, (newer, _)) in moments.iter().enumerate().skip(at + 1) {
            let mut files = newer.clone();
            files.extend(older.clone());
            let disk = Disk::with(files);
            let case = format!("step {at} over step {later}");
            if let Ok(opened) = disk.open(Start::Recover) {
                let mut node = Node::new(Ok(opened));
                assert!(node.notes == *state, "{case}");
                // Nothing of the later files may come back, or get in the way.
                node.add(1);
                assert!(disk.recover().notes == node.notes, "{case}");
                counts[0] += 1;
            } else {
                let error = disk.refusal::<Notes>().to_string();
                assert!(error.contains("remove the directory first"), "{error}");
                counts[1] += 1;
            }
        }
    }
    counts
}

#[test]
fn each_older_copy_over_each_later_one_gives_its_own_state_or_a_refusal() {
    use Step::{Commit, Compact, FinishSnapshot, Kill, Stop};
    let steps = [
        [Commit(1), Kill, Commit(1), Stop, Commit(70_000), Stop].as_slice(),
        &[Compact, Commit(1), FinishSnapshot, Commit(1), Stop],
        &[
            Compact,
            FinishSnapshot,
            Kill,
            Compact,
            Commit(1),
            Commit(1),
            Stop,
        ],
    ];
    assert!(!overlay_all(&steps.concat()).contains(&0));
}

#[test]
fn a_later_segment_that_fits_the_end_of_the_copy_is_not_taken_for_its_successor() {
    use Step::{Commit, Stop};
    assert!(!overlay_all(&[Commit(1), Commit(LONG), Stop, Commit(1)]).contains(&0));
}

#[test]
fn a_commit_that_crashes_before_it_has_trimmed_the_old_segment_is_dropped() {
    let disk = Disk::default();
    let mut node = disk.bootstrap();
    node.add(1);
    disk.fail_after(1);
    node.try_add(LONG).unwrap_err();
    let disk = disk.after_kill();
    assert!(disk.names().contains(&FileName::Segment(2)));
    let mut node = disk.recover();
    assert!(node.notes == Notes::of([1]));
    node.add(2);
    node.add(3);
    assert!(disk.recover().notes == Notes::of([1, 2, 3]));
}
