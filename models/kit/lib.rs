//! Tests your implementation of Raft, in any language, by replaying the scenarios that expose known
//! Raft bugs.
//!
//! The kit acts as the network, the clock and the clients of your nodes. The file `guide.md` in
//! this package, a chapter of quorate's book, has the interface and the results. The crate
//! `quorate-foreign` can also search a library in Rust exhaustively.
//!
//! Play every script to a program that answers in JSON lines. An implementation in Rust provides
//! its own [`Driver`] in place of [`Process`].
//!
//! ```no_run
//! use std::process::Command;
//! use std::time::Duration;
//!
//! use quorate_raft_kit::{Process, Verdict, play_all};
//!
//! let driver = Process::start(Command::new("python3").arg("raft.py"), Duration::from_secs(30))?;
//! let report = play_all(&driver)?;
//! assert!(report.bugs(Verdict::Exposed).is_empty(), "{report}");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod cluster;
mod error;
mod history;
mod interface;
mod process;
mod properties;
mod report;
mod schedule;
mod script;
mod situations;

use cluster::{Cluster, Stop};
pub use error::{DriverError, DriverFault};
pub use interface::*;
pub use process::{LineError, Process, StartError, StepError};
pub use report::{Outcome, Report, Verdict};
pub use script::{Script, Step, scripts};
// Only the test that generates `scripts.jsonl` needs this function.
#[doc(hidden)]
pub use situations::situation;

/// The largest number of random variations that are tried if a script, played as written, does not
/// reach its critical situation: the moment at which an implementation that has the bug would go
/// wrong.
const VARIATIONS: u64 = 1000;
/// The number of random continuations of the run that reached the critical situation.
const SEQUELS: u64 = 20;

/// Plays all scripts.
///
/// # Errors
///
/// As [`play`].
pub fn play_all(driver: &impl Driver) -> Result<Report, DriverError> {
    let outcomes = scripts().into_iter().map(|script| play(driver, &script));
    outcomes.collect::<Result<_, _>>().map(Report)
}

/// Plays one of the [`scripts`]. A deterministic driver always gets the same outcome.
///
/// # Errors
///
/// If the driver fails, or its output is malformed.
pub fn play(driver: &impl Driver, script: &Script) -> Result<Outcome, DriverError> {
    let unplayed = |reason| Outcome {
        bug: script.bug.clone(),
        verdict: Verdict::CannotBePlayed,
        reason,
        varied: false,
        critical: None,
        run: Vec::new(),
    };
    let Some(situation) = &script.expect else {
        return Ok(unplayed(
            "the trace shows correct code that is badly configured".into(),
        ));
    };
    let features = driver.features();
    if let Some(missing) = script.needs.iter().find(|it| !features.contains(it)) {
        return Ok(unplayed(format!("needs {}", serde_json::json!(missing))));
    }
    let mut config = script.config.clone();
    config.features.retain(|it| features.contains(it));
    let run = |variation, sequel| {
        let mut cluster = Cluster::new(driver, &config, situation);
        let (verdict, reason) = match cluster.run(&script.steps, variation, sequel) {
            Err(Stop::Driver(fault)) => {
                return Err(DriverError {
                    bug: script.bug.clone(),
                    step: cluster.events.len() + 1,
                    fault,
                });
            }
            Err(Stop::Violation(violation)) => (Verdict::Exposed, violation),
            Ok(()) if cluster.critical.is_some() => (Verdict::Immune, situation.clone()),
            Ok(()) => (Verdict::CannotBePlayed, format!("in no run {situation}")),
        };
        Ok(Outcome {
            verdict,
            varied: 0 < variation + sequel,
            critical: cluster.critical,
            run: cluster.events.iter().map(ToString::to_string).collect(),
            ..unplayed(reason)
        })
    };
    let plain = run(0, 0)?;
    // Random steps take no account of leases or sessions, so scripts that use these features are
    // played only as written.
    if config.has(Feature::Leases) || config.has(Feature::Sessions) {
        return Ok(plain);
    }
    let mut variation = 0;
    let mut outcome = plain.clone();
    while outcome.verdict == Verdict::CannotBePlayed {
        if variation == VARIATIONS {
            return Ok(plain);
        }
        variation += 1;
        outcome = run(variation, 0)?;
    }
    // A script that ends in `Step::Recover` ignores `sequel`, so continuing it would repeat the
    // same run.
    let recovers = matches!(script.steps.last(), Some(Step::Recover { .. }));
    if outcome.verdict == Verdict::Immune && !recovers {
        for sequel in 1..=SEQUELS {
            let continued = run(variation, sequel)?;
            if continued.verdict == Verdict::Exposed {
                return Ok(continued);
            }
        }
    }
    Ok(outcome)
}

/// Tests the examples of the guide. The file is a symbolic link into the book, so that `cargo
/// package` copies the page into the crate.
#[cfg(doctest)]
#[doc = include_str!("guide.md")]
struct Guide;
