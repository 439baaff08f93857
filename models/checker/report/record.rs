//! The file that `check --record` writes: the last successful run of each world.
//!
//! For a world that is too large to be searched in every test run, this record is the only
//! evidence.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};

use crate::check::Report;
use crate::error::CheckError;

/// A search that ended with the expected result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Run {
    /// The name of the protocol.
    pub protocol: String,
    /// The name of the world or of the seeded bug.
    pub world: String,
    /// EXHAUSTED for a world, REFUTED for a seeded bug.
    pub verdict: String,
    /// The Git commit of the current folder when the command began, with the suffix `-dirty` if
    /// files were changed. `None` outside a repository.
    pub commit: Option<String>,
    /// The day in UTC on which the search ended, such as `2026-12-26`.
    pub date: String,
    /// For a search by subsumption, the number of distinct cores: states without their messages
    /// (not CPU cores). See [`crate::subsumption`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cores: Option<usize>,
    /// The number of distinct states. A search by subsumption counts only the states with the
    /// largest sets of messages.
    pub states: usize,
    /// The number of transitions, plus one for the initial state.
    pub transitions: usize,
    /// The number of properties that were checked.
    pub properties: usize,
    /// The wall-clock duration of the search, in seconds. For a search that resumed from a
    /// checkpoint, only the time since it resumed.
    pub seconds: f64,
    /// The value of `--workers`.
    pub workers: usize,
}

/// Reads the runs in a file. A file that does not exist has none.
///
/// # Errors
///
/// If the file cannot be read, or is not a list of runs.
pub fn read(file: &Path) -> io::Result<Vec<Run>> {
    match std::fs::read_to_string(file) {
        Ok(text) => Ok(serde_json::from_str(&text)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Adds runs to a file.
pub(crate) struct Recorder {
    file: PathBuf,
    commit: Option<String>,
    workers: usize,
}

impl Recorder {
    /// Opens the record, and rewrites the file unchanged, so that an invalid or unwritable file is
    /// reported before a search of several hours.
    pub(crate) fn open(file: &Path, workers: usize) -> Result<Self, String> {
        let recorder = Self {
            file: file.to_owned(),
            commit: commit(),
            workers,
        };
        recorder.update(|_| {})?;
        Ok(recorder)
    }

    /// Records the `result` of checking a world. A run with the expected result replaces the
    /// world's earlier run. If the world is unexpectedly refuted, or has a mistake that prevents a
    /// verdict, the earlier run is removed. A search that was merely stopped changes nothing.
    pub(crate) fn add(
        &self,
        protocol: &str,
        world: &str,
        result: &Result<Report, CheckError>,
    ) -> Result<(), String> {
        let run = match result {
            Ok(report) if report.mismatch.is_none() => Some(self.run(report)),
            Ok(Report { refuted: None, .. }) | Err(CheckError::Search(_)) => return Ok(()),
            Ok(_) | Err(_) => None,
        };
        self.update(|runs| {
            runs.retain(|other| other.protocol != protocol || other.world != world);
            runs.extend(run);
            runs.sort_by_key(|run| (run.protocol.clone(), run.world.clone()));
        })
    }

    fn run(&self, report: &Report) -> Run {
        let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        Run {
            protocol: report.protocol.clone(),
            world: report.world.clone(),
            verdict: report.verdict.clone(),
            commit: self.commit.clone(),
            date: now.chars().take_while(|letter| *letter != 'T').collect(),
            cores: report.cores,
            states: report.unique,
            transitions: report.generated,
            properties: report.properties,
            seconds: (report.seconds * 10.0).round() / 10.0,
            workers: self.workers,
        }
    }

    /// Applies `change` to the runs in the file. The file is replaced by a rename, so that an
    /// interruption loses nothing.
    fn update(&self, change: impl FnOnce(&mut Vec<Run>)) -> Result<(), String> {
        let update = || {
            let mut runs = read(&self.file)?;
            change(&mut runs);
            let next = self.file.with_extension("next");
            let mut file = std::fs::File::create(&next)?;
            writeln!(file, "{}", serde_json::to_string_pretty(&runs)?)?;
            file.sync_all()?;
            std::fs::rename(next, &self.file)
        };
        update().map_err(|error: io::Error| {
            let file = self.file.display();
            format!("cannot record runs in {file}: {error}; name a new file or an earlier record")
        })
    }
}

fn commit() -> Option<String> {
    let mut git = Command::new("git");
    let output = git
        .args(["describe", "--always", "--dirty"])
        .output()
        .ok()?;
    let name = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| name.trim().to_owned())
}
