//! `check-history` reads recordings without the runtime's types: both must number the variants
//! alike.

use std::time::{Duration, Instant};

use quorate_machine::{Machine, NodeId};
use quorate_protocols::consensus::raft::MemberChange;
use quorate_protocols::storage::register::Register;
use quorate_runtime::{Observed, Observer as _};
use quorate_server::member::recording;
use quorate_server::served::{Answer, Command};
use quorate_server::settings::Settings;

/// The bytes of a recording of one call.
fn record(command: Command, answer: Answer) -> Vec<u8> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("n2");
    let settings = Settings {
        id: Some(2),
        ..Settings::default()
    };
    let mut recorder = recording::create(&path, &settings, Instant::now()).unwrap();
    recorder
        .request::<Register>(Duration::ZERO, 300, command)
        .unwrap();
    let outputs: Observed<'_, Register> = Observed::Outputs {
        at: Duration::ZERO,
        outputs: &[],
    };
    recorder.observe(outputs).unwrap();
    // The readers of histories skip a boot, and the outcomes of its choices.
    let empty = <Register as Machine>::Durable::default();
    let boot: Observed<'_, Register> = Observed::Boot {
        durable: empty,
        outcomes: &[1],
    };
    recorder.observe(boot).unwrap();
    recorder
        .reply::<Register>(Duration::from_micros(500), 300, answer)
        .unwrap();
    std::fs::read(path).unwrap()
}

/// All that `check-history` makes of a recording.
fn read(bytes: &[u8]) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    quorate_check_history::read(&[file.path().into()], 10).map_or_else(
        |why| why.to_string(),
        |history| {
            let calls = history.records.iter().map(|call| {
                format!(
                    "{} {} {} {call};",
                    call.client,
                    call.key,
                    call.returned - call.called
                )
            });
            calls
                .chain(history.notes.keys().map(ToString::to_string))
                .collect()
        },
    )
}

#[test]
fn check_history_reads_every_command_and_answer() {
    let k = || "k".to_owned();
    let v = || "v".to_owned();
    let get = || Command::Get { key: k() };
    let mut cases = vec![
        (get(), Answer::Value(None), r#"n2 "k" 520 get -> nil;"#),
        (
            get(),
            Answer::Aged {
                value: Some(v()),
                age_ms: 1,
            },
            r#"get -> "v";"#,
        ),
        (get(), Answer::Siblings(Vec::new()), "found siblings"),
        (
            Command::Set {
                key: k(),
                value: v(),
            },
            Answer::Done,
            r#"put "v";"#,
        ),
        (Command::Delete { key: k() }, Answer::Stored, "delete;"),
        (
            Command::Add { key: k(), by: -3 },
            Answer::Number(-4),
            "increment -3 -> -4;",
        ),
        (
            Command::CompareAndSwap {
                key: k(),
                expected: None,
                new: v(),
            },
            Answer::Swapped(false),
            r#"cas [nil "v"] -> false;"#,
        ),
    ];
    cases.extend(
        [
            Answer::NotLeader(None),
            Answer::Busy,
            Answer::Refused(v()),
            Answer::Unanswered,
        ]
        .map(|answer| (get(), answer, "-> failed;")),
    );
    cases.extend([Answer::Unknown, Answer::Forgotten].map(|answer| (get(), answer, "-> ?;")));
    let others = [
        Command::Members(MemberChange::Remove(NodeId(1))),
        Command::TransferLeadership(NodeId(1)),
        Command::Append {
            key: k(),
            value: v(),
        },
        Command::Page {
            key: k(),
            first: 0,
            count: 1,
        },
    ];
    cases.extend(others.map(|command| (command, Answer::Items(Vec::new()), "left out")));
    for (command, answer, expected) in cases {
        let text = read(&record(command, answer));
        assert!(text.contains(expected), "{expected} is not in {text}");
    }
}

#[test]
fn check_history_notes_a_cut_recording_and_refuses_a_damaged_one() {
    let mut bytes = record(Command::Delete { key: "k".into() }, Answer::Done);
    let last = bytes.pop().unwrap();
    assert!(read(&bytes).contains("delete -> ?;a recording ends within a frame"));
    bytes.push(!last);
    assert!(read(&bytes).contains("frame 5 is damaged"));
}
