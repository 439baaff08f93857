//! Judges a Raft cluster by the messages that its nodes have logged.
//!
//! The logs have no state and no common order. So the modules here are a *converter*, which
//! supplies the steps between the messages, and `raft-messages.spec` then allows each step or
//! refuses it. The converter is trusted to pass every claim on, and to tell what a node had
//! received when it made the claim.
//!
//! 1. `reader.rs` reads the lines (`format.rs`) into a run (`run.rs`).
//! 2. `traffic.rs` matches the two ends of each message, to find gaps in the logs.
//! 3. `leaders.rs` works out who has led each term, and with which log.
//! 4. `claims.rs` notes what each line claims, and what its node knew by then.
//! 5. `replay.rs` takes the specification's actions (`steps.rs`, `logs.rs`) for those claims.
//! 6. A false guard becomes a `breach.rs`, which `wording.rs` and `summary.rs` put into words.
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

mod breach;
mod claims;
mod format;
mod leaders;
mod logs;
mod reader;
mod replay;
mod run;
mod steps;
mod summary;
mod traffic;
mod wording;

pub use breach::Rule;
use claims::Claims;
use leaders::Leaders;
use reader::Reader;
use run::Run;
pub use summary::Summary;
use traffic::Traffic;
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
/// JSON are skipped, and the summary names them.
pub fn judge(mut logs: Vec<Log<'_>>) -> Result<Summary, LogError> {
    let files: Vec<String> = logs.iter().map(|log| log.name().to_owned()).collect();
    let mut summary = Summary::default();
    let mut reader = Reader::default();
    for (file, log) in logs.iter_mut().enumerate() {
        while let Some(run) = reader.read(file, log)? {
            if files.len() > 1 {
                return Err(log.mistake(
                    "`NewRun` needs the lines of all nodes in one file. Judge each run, or each \
                     such file, by a command of its own",
                ));
            }
            judge_run(&run, &files, &mut summary);
        }
    }
    judge_run(&reader.finish(), &files, &mut summary);
    let damaged = reader.damaged.iter();
    summary.note_damaged(damaged.map(|place| format!("{}:{}", files[place.file], place.line)));
    Ok(summary)
}

fn judge_run(run: &Run, files: &[String], summary: &mut Summary) {
    let Some((first, _)) = run.events().next() else {
        return;
    };
    let mut traffic = Traffic::of(run);
    let leaders = Leaders::of(run, &mut traffic, first.place);
    let claims = Claims::of(run, &traffic, &leaders);
    let findings = replay::replay(run, &traffic, &leaders, claims);
    summary.add(Wording { run, files }, &traffic, &findings);
}
