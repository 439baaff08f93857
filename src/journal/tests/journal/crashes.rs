//! A crash or a failure at every operation of the disk, with a recovery after each.

use quorate_journal::{JournalError, Start};

use crate::disk::{Disk, Failure};
use crate::{Node, Notes};

/// The arguments of [`Disk::after_power_loss`]: all is lost, or every second sector.
const LOSSES: [u8; 3] = [0xff, 0x55, 0xaa];
const FAILURES: [Failure; 3] = [Failure::Lasting, Failure::Once, Failure::OnceWithEffect];

#[derive(Clone, Copy)]
enum Step {
    Commit(usize),
    /// The argument of `set_growth`.
    Growth(u64),
    RunJobs,
    Close,
    Restart,
}

/// Takes steps until one fails. `states` become those that a recovery may give: the last that was
/// acknowledged, and that of a failed commit.
fn run(disk: &Disk, steps: &[Step], states: &mut Vec<Notes>) -> Result<(), JournalError> {
    let recover = || disk.open(Start::Recover).map(|open| Node::new(Ok(open)));
    let mut node = recover()?;
    for step in steps {
        match *step {
            Step::Commit(length) => {
                let result = node.try_add(length);
                states.push(node.notes.clone());
                result?;
                states.remove(0);
            }
            Step::Growth(bytes) => node.journal.set_growth(bytes),
            Step::RunJobs => disk.run_jobs(),
            Step::Close => node.journal.close()?,
            Step::Restart => {
                disk.run_jobs();
                node = recover()?;
            }
        }
    }
    Ok(())
}

/// Requires that recovery gives one of `states`, and that no power loss then undoes that state or a
/// commit which builds on it.
fn assert_recovers(disk: &Disk, states: &[Notes], case: &str) {
    let recover = |disk: &Disk| match disk.open(Start::Recover) {
        Ok(open) => Node::new(Ok(open)),
        Err(error) => panic!("{case}: {error}"),
    };
    let mut node = recover(disk);
    assert!(states.contains(&node.notes), "{case}");
    for _ in 0..2 {
        let recovered = recover(&disk.after_power_loss(0xff));
        assert!(recovered.notes == node.notes, "{case}");
        node.add(1);
    }
}

fn assert_survives(disk: &Disk, states: &[Notes], case: &str) {
    assert_recovers(&disk.after_kill(), states, case);
    for lost in LOSSES {
        assert_recovers(&disk.after_power_loss(lost), states, case);
    }
}

fn fail_at_every_point(steps: &[Step]) {
    for failure in FAILURES {
        for point in 0.. {
            let disk = Disk::default();
            disk.bootstrap();
            disk.fail(point, failure);
            let mut states = vec![Notes::default()];
            let result = run(&disk, steps, &mut states);
            let case = format!("{failure:?} at operation {point}");
            assert_survives(&disk, &states, &case);
            if !disk.has_failed() {
                result.unwrap();
                assert!(point > steps.len());
                break;
            }
        }
    }
}

#[test]
fn no_acknowledged_commit_is_lost() {
    use Step::{Close, Commit, Growth, Restart, RunJobs};
    // One commit is longer than the zeros ahead, and two begin a snapshot.
    let steps = [
        [Commit(1), Commit(1_500), Close, Restart].as_slice(),
        &[Growth(0), Commit(1), Commit(600), Close, RunJobs],
        &[Growth(u64::MAX), Commit(70_000), Commit(1), Restart],
        &[Growth(0), Commit(1), RunJobs, Commit(1), Close],
    ];
    fail_at_every_point(&steps.concat());
}

#[test]
fn a_failure_during_the_recovery_from_another_loses_nothing() {
    // The flush of the second commit fails, and perhaps the power as well.
    let first = Disk::default();
    let mut node = first.bootstrap();
    node.add(1);
    first.fail(1, Failure::Once);
    node.try_add(2_500).unwrap_err();
    let states = [Notes::of([1]), node.notes];
    for failed in LOSSES
        .map(|lost| first.after_power_loss(lost))
        .iter()
        .chain([&first])
    {
        for failure in FAILURES {
            for point in 0.. {
                let disk = failed.after_kill();
                disk.fail(point, failure);
                if disk.open::<Notes>(Start::Recover).is_ok() {
                    break;
                }
                let case = format!("{failure:?} at operation {point}");
                assert_survives(&disk, &states, &case);
            }
        }
    }
}
