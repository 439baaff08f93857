//! Judges a Raft cluster by the messages that its nodes have logged.
//!
//! The logs have no state and no common order. So the modules here are a *converter*, which
//! supplies the steps between the messages, and `raft-messages.spec` then allows each step or
//! refuses it. The converter is trusted to pass every claim on, and to tell what a node had
//! received when it made the claim.
//!
//! 1. `reader.rs` reads the lines (`format.rs`, `damage.rs`) into a run (`run.rs`), unless they
//!    hold several (`reruns.rs`).
//! 2. `traffic.rs` matches the two ends of each message, to find gaps in the logs. `beginnings.rs`
//!    finds those at their heads.
//! 3. `leaders.rs` works out who has led each term, and with which log.
//! 4. `claims.rs` notes what each line claims, and what its node knew by then (`rejections.rs`,
//!    `state_machine.rs`).
//! 5. `replay.rs` takes the specification's actions (`steps.rs`, `logs.rs`) for those claims.
//! 6. A false guard becomes a `breach.rs`, which `wording.rs` and `summary.rs` put into words.
//!    `omissions.rs` lists what a pass does not cover.
//!
//! ```
//! use quorate_conform::{Log, Verdict, messages};
//!
//! let lines = r#"
//! {"node": 2, "type": "RequestVoteResult", "from": 2, "to": 1, "term": 1, "voteGranted": true}
//! {"node": 2, "type": "Start", "currentTerm": 1, "votedFor": null}
//! "#;
//! let summary = messages::judge(vec![Log::new("n2.log", lines.as_bytes())])?;
//! assert_eq!(summary.verdict(), Verdict::Violation);
//! assert!(summary.broken_rules().eq([messages::Rule::Persistence]));
//! # Ok::<(), quorate_conform::LogError>(())
//! ```

mod beginnings;
mod breach;
mod claims;
mod damage;
mod format;
mod leaders;
mod logs;
mod omissions;
mod reader;
mod rejections;
mod replay;
mod reruns;
mod run;
mod state_machine;
mod steps;
mod summary;
mod traffic;
mod wording;

pub use breach::Rule;
use claims::Claims;
use leaders::Leaders;
use reader::Reader;
use replay::{Doubt, Findings};
use run::{Place, Run};
pub use summary::Summary;
use traffic::{Excuse, Traffic};
use wording::Wording;

use crate::lines::{Log, LogError};

/// The JSON Schema of a line.
pub fn schema() -> String {
    format!("{:#}\n", schemars::schema_for!(format::Line).as_value())
}

/// Judges the logs of one cluster, which may be given in any order. A node's lines must be in their
/// order, so give its rotated files from the oldest on. A single log may hold many runs.
///
/// # Errors
///
/// If a log cannot be read, or has a line that is JSON but not of the right form. Lines that are no
/// JSON are named in the summary.
pub fn judge(mut logs: Vec<Log<'_>>) -> Result<Summary, LogError> {
    let files: Vec<String> = logs.iter().map(|log| log.name().to_owned()).collect();
    let mut summary = Summary::default();
    let mut reader = Reader::default();
    for (file, log) in logs.iter_mut().enumerate() {
        reader.read(file, log, |run| {
            if files.len() > 1 {
                let words = "`NewRun` needs the lines of all nodes in one file. Judge each run, or \
                             each such file, by a command of its own";
                return Err(words.to_owned());
            }
            judge_run(run, &files, &mut summary);
            Ok(())
        })?;
    }
    judge_run(reader.finish(), &files, &mut summary);
    summary.note_damage(&reader.damage, &files);
    Ok(summary)
}

fn judge_run(mut run: Run, files: &[String], summary: &mut Summary) {
    let Some(beginning) = run.events().next().map(|(first, _)| first.place) else {
        return;
    };
    let traffic = Traffic::of(&run);
    let mut findings = examine(&run, &traffic, beginning);
    if let Some(start) = reruns::second_run(&run, findings.objection.is_some()) {
        summary.add_several(Wording { run: &run, files }, start);
        return;
    }
    // A refusal must hold whether or not the names that may be mistakes are voters.
    if let Some(objection) = &findings.objection
        && let Some((strays, name)) = run.strays()
    {
        let doubt = Doubt {
            source: objection.source,
            rule: objection.breach.rule(),
            excuse: Excuse::Stray(name),
        };
        run.members = run.members.difference(strays);
        findings = examine(&run, &traffic, beginning);
        findings.doubts.insert(0, doubt);
    }
    summary.add(Wording { run: &run, files }, &traffic, &findings);
}

fn examine(run: &Run, traffic: &Traffic, beginning: Place) -> Findings {
    let leaders = Leaders::of(run, traffic, beginning);
    let claims = Claims::of(run, traffic, &leaders);
    replay::replay(run, traffic, &leaders, claims)
}
