//! The kit against our Raft, its seeded bugs, and two other implementations.
#![allow(clippy::cast_possible_truncation, reason = "ids and indices are small")]

use std::path::Path;
use std::{env, fs};

use quorate_checker::variant::Variant;
use quorate_protocols::consensus::raft::{Elections, FirstEntry, Flow, Raft};
use quorate_raft_kit::{DriverError, Feature, Kind, Report, Verdict, play, play_all, scripts};

mod generate;
mod noraft;
mod ours;

/// Compares a text with a file of the kit; with `BLESS`, writes it.
fn assert_current(file: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../models/kit")
        .join(file);
    if fs::read_to_string(&path).ok().as_deref() != Some(text) {
        assert!(
            env::var_os("BLESS").is_some(),
            "{file} is out of date: run this with BLESS=1, and read the difference"
        );
        fs::write(path, text).expect("the file is written");
    }
}

/// The seeded bugs of Raft. One with a Byzantine member is no fault of an implementation.
fn bugs() -> Vec<quorate_checker::check::Check> {
    let mut bugs = quorate_models::raft::protocol().bugs;
    bugs.retain(|check| check.world().fault_budget().byzantine == 0);
    // The kit tests implementations of Raft alone, without forwarding and writing behind.
    bugs.retain(|check| !check.name().starts_with("server-"));
    bugs
}

#[test]
fn scripts_are_those_of_the_traces() {
    let mut lines = Vec::new();
    let mut unplayable = Vec::new();
    for script in bugs().iter().map(generate::script) {
        lines.push(serde_json::to_string(&script));
        lines.extend(script.steps.iter().map(serde_json::to_string));
        unplayable.extend(script.expect.is_none().then_some(script.bug));
    }
    assert_eq!(
        unplayable,
        ["compacts-during-transfer", "lease-drift-past-the-bound"],
        "a new bug needs a row in models/kit/situations.rs"
    );
    let text: String = lines
        .into_iter()
        .map(|it| it.expect("JSON") + "\n")
        .collect();
    assert_current("scripts.jsonl", &text);
}

/// Plays each script to our Raft with the settings of its trace, as `adjust` changes them.
fn ours(has_bug: bool, adjust: fn(&mut Raft)) -> Report {
    let playable = scripts()
        .into_iter()
        .zip(bugs())
        .filter(|(it, _)| it.expect.is_some());
    let outcomes = playable.map(|(script, check)| {
        let bug = quorate_models::raft::member(&check.world());
        let mut raft = bug.machine().clone();
        adjust(&mut raft);
        if !has_bug && script.config.has(Feature::PreVote) {
            raft.elections = Elections::PreVote;
        }
        let driver = ours::Ours {
            member: if has_bug {
                bug.seeded_in(raft)
            } else {
                Variant::correct(raft)
            },
            features: script.config.features.clone(),
            unflushed: match script.bug.as_str() {
                "vote-before-flush" if has_bug => Some(Kind::Vote),
                "ack-before-flush" if has_bug => Some(Kind::Reply),
                _ => None,
            },
        };
        play(&driver, &script).expect("the driver works")
    });
    shown(Report(outcomes.collect()))
}

/// Prints a report, and the run of the bug that `BUG` names.
fn shown(report: Report) -> Report {
    println!("{report}");
    let named = report
        .0
        .iter()
        .filter(|it| env::var("BUG").is_ok_and(|bug| bug == it.bug));
    named.for_each(|outcome| println!("{outcome:#}"));
    report
}

/// Settings with other messages and indices than those of most traces.
fn pipelined(raft: &mut Raft) {
    raft.first_entry = FirstEntry::NoOp;
    raft.flow = Flow::Pipelined { messages_max: 4 };
    raft.batch_entries_max = 1;
}

#[test]
fn each_bug_is_exposed_by_its_own_script() {
    for outcome in ours(true, |_| {}).0 {
        assert!(
            outcome.verdict == Verdict::Exposed && !outcome.varied,
            "{outcome:#}"
        );
    }
}

#[test]
fn no_bug_is_immune_with_other_settings() {
    assert_eq!(ours(true, pipelined).bugs(Verdict::Immune), [""; 0]);
}

#[test]
fn correct_raft_is_immune() {
    for outcome in ours(false, |_| {}).0 {
        assert!(outcome.verdict == Verdict::Immune, "{outcome:#}");
    }
}

#[test]
fn correct_raft_is_not_exposed_with_other_settings() {
    assert_eq!(ours(false, pipelined).bugs(Verdict::Exposed), [""; 0]);
}

fn assert_report(name: &str, report: Result<Report, DriverError>, least: usize) {
    let report = shown(report.expect("the driver works"));
    assert!(!report.to_string().contains("no panic"));
    assert_current(&format!("reports/{name}.txt"), &report.to_string());
    assert!(least <= report.0.len() - report.bugs(Verdict::CannotBePlayed).len());
}

#[test]
fn report_of_tikv() {
    assert_report("raft", play_all(&quorate_differential::Tikv), 56);
}

#[test]
fn report_of_noraft() {
    let kept = scripts()
        .into_iter()
        .filter(|it| !it.bug.starts_with("removed-"));
    let outcomes: Result<_, _> = kept.map(|it| play(&noraft::Noraft, &it)).collect();
    assert_report("noraft", outcomes.map(Report), 40);
}
