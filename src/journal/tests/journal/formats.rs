//! Stored journals of the present format and of those before it.
//!
//! A sample never changes, since users have such files. If the bytes that are written must change,
//! raise the version of the format, and record a sample for it with `BLESS=1`.

use std::path::{Path, PathBuf};
use std::{env, fs};

use quorate_journal::{FileName, Problem, Start};
use quorate_machine::{Durable, Map, NodeId, Seq, state};

use crate::disk::{Disk, Files};

const VERSION: u8 = 7;

state! {
    #[derive(Default)]
    struct Sample { vote: Option<NodeId>, log: Seq<Entry>, values: Map<String, i64> }
    enum Entry { Empty, Put { key: String, value: i64 } }
}

fn folder(version: u8) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/samples/format-{version}"))
}

fn stored(version: u8) -> Files {
    let read = |name: FileName| {
        (
            name,
            fs::read(folder(version).join(name.to_string())).unwrap(),
        )
    };
    [FileName::Snapshot(2), FileName::Segment(2)]
        .map(read)
        .into()
}

/// Writes a snapshot and a segment, and returns them with the state that they hold.
fn record() -> (Files, Sample) {
    let disk = Disk::default();
    let (mut journal, empty) = disk.open::<Sample>(Start::Bootstrap).unwrap();
    journal.set_growth(0);
    let first = Sample {
        vote: Some(NodeId(2)),
        log: Seq::from_iter([Entry::Empty, Entry::Empty]),
        values: Map::from_iter([("old".into(), 1)]),
    };
    journal.set_note(b"key", b"in the snapshot".into());
    journal
        .commit(&first.changes_since(&empty), &first)
        .unwrap();
    let put = Entry::Put {
        key: "new".into(),
        value: -300,
    };
    let second = Sample {
        vote: None,
        log: Seq::from_iter([Entry::Empty, put]),
        values: Map::from_iter([("new".into(), -300)]),
    };
    journal.set_note(b"other key", b"in the segment".into());
    journal
        .commit(&second.changes_since(&first), &second)
        .unwrap();
    disk.run_jobs();
    // One word of the zeros ahead is enough.
    let length = usize::try_from(journal.statistics().bytes).unwrap() + 8;
    let short = disk.edited(FileName::Segment(2), |file| file.truncate(length));
    (short.files(), second)
}

#[test]
fn the_present_format_is_read_and_written_as_in_its_sample() {
    let (files, state) = record();
    if env::var_os("BLESS").is_some() && !folder(VERSION).exists() {
        fs::create_dir(folder(VERSION)).unwrap();
        for (name, bytes) in &files {
            fs::write(folder(VERSION).join(name.to_string()), bytes).unwrap();
        }
    }
    let (journal, recovered) = Disk::with(stored(VERSION))
        .open::<Sample>(Start::Recover)
        .unwrap();
    assert_eq!(recovered, state);
    let notes = [&b"in the snapshot"[..], b"in the segment"];
    assert!(journal.notes().eq(notes));
    assert_eq!(files, stored(VERSION));
}

/// No record of the new format may stand in a file whose header names the old one.
#[test]
fn format_6_is_read_and_continued_in_a_new_segment() {
    let disk = Disk::with(stored(6));
    let (mut journal, old) = disk.open::<Sample>(Start::Recover).unwrap();
    assert_eq!(old, record().1);
    assert_eq!(disk.files(), stored(6));
    journal.set_note(b"key", b"new".into());
    journal.commit(&[], &old).unwrap();
    assert_eq!(disk.files()[&FileName::Segment(3)][8], VERSION);
    let (journal, new) = disk.open::<Sample>(Start::Recover).unwrap();
    assert!(new == old && journal.notes().eq([b"new"]));
}

#[test]
fn an_older_format_is_refused_with_advice() {
    let error = Disk::with(stored(5)).refusal::<Sample>();
    assert!(matches!(error.problem, Problem::OlderFormat(5)), "{error}");
    assert!(
        error.to_string().contains("run the older program"),
        "{error}"
    );
}

#[test]
fn a_newer_format_is_refused() {
    let disk = Disk::with(record().0).edited(FileName::Snapshot(2), |file| file[8] = VERSION + 1);
    let error = disk.refusal::<Sample>();
    assert!(matches!(error.problem, Problem::NewerFormat(_)), "{error}");
}
