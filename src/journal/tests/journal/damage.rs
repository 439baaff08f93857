//! A torn record is cut off, and every other fault of the files is refused.

use quorate_journal::FileName::{Closed, Segment, Snapshot};
use quorate_journal::Problem;

use crate::Notes;
use crate::disk::Disk;
use crate::snapshots::two_segments;

/// A journal of one segment, with a commit for each of `lengths`. Also returns the offset at which
/// the first commit begins, and the end of each commit.
fn written(lengths: impl IntoIterator<Item = usize>) -> (Disk, Vec<usize>) {
    let disk = Disk::default();
    let mut node = disk.bootstrap();
    let mut ends = vec![node.bytes()];
    for length in lengths {
        node.add(length);
        ends.push(node.bytes());
    }
    (disk, ends)
}

fn edited(disk: &Disk, edit: impl FnOnce(&mut Vec<u8>)) -> Disk {
    disk.edited(Segment(1), edit)
}

#[test]
fn a_segment_that_was_cut_short_is_refused() {
    let (disk, ends) = written([1, 2, 700, 4]);
    for end in 0..ends[4] + 8 {
        assert!(edited(&disk, |file| file.truncate(end)).damage() <= end);
    }
}

#[test]
fn a_record_never_fills_its_segment() {
    let (disk, ends) = written(1..=4);
    // Only zeros are missing, and the fourth record would take all that are left.
    let disk = edited(&disk, |file| {
        file.truncate(ends[4]);
        file[ends[3]..].fill(0);
    });
    disk.recover().add(4);
    assert_eq!(disk.recover().notes, Notes::of(1..=4));
}

#[test]
fn a_last_record_without_any_of_its_sectors_is_removed() {
    let (disk, ends) = written([1, 2500]);
    let sectors = ends[1] / 512..ends[2].div_ceil(512);
    assert_eq!(sectors.len(), 6);
    for lost in 1..1_usize << sectors.len() {
        let torn = edited(&disk, |file| {
            for (bit, sector) in sectors.clone().enumerate() {
                if lost & (1 << bit) != 0 {
                    file[ends[1].max(sector * 512)..(sector + 1) * 512].fill(0);
                }
            }
        });
        let mut node = torn.recover();
        assert_eq!(node.notes, Notes::of([1]));
        // A shorter record replaces it, and nothing of the longer one is left behind it.
        node.add(2);
        assert_eq!(torn.files(), written([1, 2]).0.files());
    }
}

#[test]
fn a_record_of_many_blocks_is_torn_or_damaged_as_a_whole() {
    let (disk, ends) = written([1, 700_000]);
    edited(&disk, |file| file[600_000] ^= 1).damage();
    let torn = edited(&disk, |file| file[614_400..][..512].fill(0));
    assert_eq!(torn.recover().notes, Notes::of([1]));
    assert_eq!(torn.take_operations().last(), Some(&"sync"));
    let erased = &torn.files()[&Segment(1)][ends[1]..];
    assert!(erased.iter().all(|byte| *byte == 0));
}

#[test]
fn after_a_clean_stop_no_zeros_count_as_a_torn_record() {
    let (disk, ends) = written([30; 100]);
    disk.recover().journal.close().unwrap();
    let borders = ends[..100].iter().copied();
    for start in (0..ends[100]).step_by(512).chain(borders) {
        edited(&disk, |file| file[start..].fill(0)).damage();
    }
    assert_eq!(disk.recover().notes, Notes::of([30; 100]));

    let error = disk.without(Segment(1)).refusal::<Notes>();
    assert!(matches!(error.problem, Problem::MissingFile), "{error}");
    for offset in 0..disk.files()[&Closed(1)].len() {
        disk.edited(Closed(1), |file| file[offset] ^= 1)
            .refusal::<Notes>();
    }
}

#[test]
fn only_the_commits_after_a_clean_stop_can_be_torn() {
    let (disk, ends) = written([1, 700]);
    disk.recover().journal.close().unwrap();
    disk.recover().add(700);
    let zeros_from = |end: usize| edited(&disk, |file| file[end.next_multiple_of(512)..].fill(0));
    assert_eq!(zeros_from(ends[2]).recover().notes, Notes::of([1, 700]));
    zeros_from(ends[1]).damage();
}

#[test]
fn zeros_are_damage_unless_they_begin_at_a_sector_of_the_last_record() {
    let (disk, ends) = written([1, 700]);
    let sector = ends[1].next_multiple_of(512);
    assert!(sector + 100 < ends[2] && ends[2] < sector + 512);
    assert_eq!(
        edited(&disk, |file| file[sector + 5..].fill(0)).damage(),
        ends[1]
    );

    let (disk, ends) = written(1..=4);
    assert_eq!(
        edited(&disk, |file| file[ends[1]..ends[2]].fill(0)).damage(),
        ends[1]
    );

    // A missing sector, with a whole record after it.
    let (disk, _) = written([1, 1500, 3]);
    for sector in [1, 2] {
        edited(&disk, |file| file[sector * 512..][..512].fill(0)).damage();
    }
}

#[test]
fn the_record_of_the_default_value_is_never_taken_for_torn() {
    const HEADER_BYTES: usize = 56;
    let (disk, _) = written([]);
    let damaged = edited(&disk, |file| file[HEADER_BYTES..].fill(0));
    assert_eq!(damaged.damage(), HEADER_BYTES);
}

#[test]
fn a_flipped_bit_after_the_last_record_costs_no_commit() {
    let (disk, ends) = written(1..=4);
    for offset in (ends[4]..disk.files()[&Segment(1)].len()).step_by(509) {
        let damaged = edited(&disk, |file| file[offset] ^= 1);
        if offset / 512 == ends[4] / 512 {
            // It could be the rest of a record.
            damaged.damage();
        } else {
            assert_eq!(damaged.recover().notes, Notes::of(1..=4));
        }
    }
}

#[test]
fn every_flipped_byte_of_any_record_is_refused() {
    let (disk, ends) = written(1..=4);
    for offset in 0..ends[4] {
        for flip in [1 << (offset % 8), 0xff] {
            let damaged = edited(&disk, |file| file[offset] ^= flip);
            let problem = damaged.refusal::<Notes>().problem;
            let is_expected = match offset {
                0..8 => matches!(problem, Problem::NotAJournal),
                // Version 6 is read too, so for it the checksum decides.
                8 if flip == 1 => damaged.damage() == 0,
                8..12 => matches!(problem, Problem::NewerFormat(_) | Problem::OlderFormat(_)),
                _ => damaged.damage() <= offset,
            };
            assert!(is_expected, "byte {offset}: {problem:?}");
        }
    }
}

#[test]
fn missing_and_repeated_records_are_refused() {
    let (disk, ends) = written(1..=4);
    edited(&disk, |file| drop(file.drain(ends[1]..ends[2]))).damage();
    edited(&disk, |file| {
        *file = [&file[..ends[2]], &file[ends[1]..]].concat();
    })
    .damage();
}

#[test]
fn damage_of_older_segments_and_snapshots_is_refused() {
    let (disk, _) = two_segments();
    for name in [Snapshot(2), Segment(2)] {
        for offset in 0..disk.files()[&name].len() {
            disk.edited(name, |file| file[offset] ^= 1 << (offset % 8))
                .refusal::<Notes>();
            disk.edited(name, |file| file.truncate(offset)).damage();
        }
    }
    disk.edited(Snapshot(2), |file| file.push(0)).damage();
}

#[test]
fn a_missing_file_is_refused() {
    let (disk, _) = two_segments();
    for name in [Snapshot(2), Segment(2)] {
        let error = disk.without(name).refusal::<Notes>();
        assert!(matches!(error.problem, Problem::MissingFile), "{error}");
        assert!(error.path.ends_with(name.to_string()), "{error}");
    }
    // The segment before it has lost its zeros, and so looks cut short.
    disk.without(Segment(3)).damage();
}
