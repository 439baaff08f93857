//! The file that `check --record` writes: the last successful run of each model.
//!
//! For a model that is too large to be searched in every test run, this record is the only
//! evidence. So each run names a commit, which must hold the code that was searched.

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
    /// The name of the model or of the seeded bug.
    pub model: String,
    /// PASS for a model, VIOLATION for a seeded bug.
    pub verdict: String,
    /// The Git commit of the current folder when the command began, as an abbreviated hash.
    pub commit: String,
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
    match quorate_text::read(file) {
        Ok(text) => Ok(serde_json::from_str(&text)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// The reason why runs cannot be recorded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    #[error(
        "cannot record runs in {}: {error}; name a new file or an earlier record",
        file.display()
    )]
    File { file: PathBuf, error: io::Error },
    #[error("--record names the commit of each run, but cannot run `git`: {0}")]
    NoGit(io::Error),
    #[error(
        "--record names the commit of each run, but the current folder is in no Git checkout with \
         a commit ({0}): run it in the checkout that this program was built from"
    )]
    NoCommit(String),
    #[error(
        "--record names the commit of each run, but these files differ from that commit: {}. \
         Commit or stash them, or leave out --record",
        first_few(.0)
    )]
    Uncommitted(Vec<String>),
}

fn first_few(files: &[String]) -> String {
    match files.split_at_checked(5) {
        Some((first, rest)) if !rest.is_empty() => {
            format!("{} and {} more", first.join(", "), rest.len())
        }
        Some(_) | None => files.join(", "),
    }
}

/// Lets a function that returns `Result<_, String>` use `?` on this error.
impl From<RecordError> for String {
    fn from(error: RecordError) -> Self {
        error.to_string()
    }
}

/// Adds runs to a file.
pub(crate) struct Recorder {
    file: PathBuf,
    commit: String,
    workers: usize,
}

impl Recorder {
    /// Opens the record, and rewrites the file unchanged, so that uncommitted changes and an
    /// invalid or unwritable file are reported before a search of several hours.
    pub(crate) fn open(file: &Path, workers: usize) -> Result<Self, RecordError> {
        let recorder = Self {
            file: file.to_owned(),
            commit: clean_commit(file)?,
            workers,
        };
        recorder.update(|_| {})?;
        Ok(recorder)
    }

    /// Records the `result` of checking a model. A run with the expected result replaces the
    /// model's earlier run. If the model has an unexpected violation, or an error that prevents a
    /// verdict, the earlier run is removed. A search that was merely stopped changes nothing.
    pub(crate) fn add(
        &self,
        protocol: &str,
        model: &str,
        result: &Result<Report, CheckError>,
    ) -> Result<(), RecordError> {
        let run = match result {
            Ok(report) if report.mismatch.is_none() => Some(self.run(model, report)),
            Ok(Report { refuted: None, .. }) | Err(CheckError::Search(_)) => return Ok(()),
            Ok(_) | Err(_) => None,
        };
        self.update(|runs| {
            runs.retain(|other| other.protocol != protocol || other.model != model);
            runs.extend(run);
            runs.sort_by_key(|run| (run.protocol.clone(), run.model.clone()));
        })
    }

    fn run(&self, model: &str, report: &Report) -> Run {
        let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        Run {
            protocol: report.protocol.clone(),
            model: model.to_owned(),
            verdict: report.verdict.to_string(),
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
    fn update(&self, change: impl FnOnce(&mut Vec<Run>)) -> Result<(), RecordError> {
        let update = || {
            let mut runs = read(&self.file)?;
            change(&mut runs);
            let next = self.file.with_extension("next");
            let mut file = std::fs::File::create(&next)?;
            writeln!(file, "{}", serde_json::to_string_pretty(&runs)?)?;
            file.sync_all()?;
            std::fs::rename(next, &self.file)
        };
        update().map_err(|error| RecordError::File {
            file: self.file.clone(),
            error,
        })
    }
}

/// The commit of the current folder, provided that no tracked file differs from it and no Rust file
/// is untracked. The `record` itself may differ, so that one command can follow another. Other
/// untracked files, such as logs and checkpoints, do not count.
fn clean_commit(record: &Path) -> Result<String, RecordError> {
    let commit = git(&["rev-parse", "--short", "HEAD"])?;
    let root = PathBuf::from(git(&["rev-parse", "--show-toplevel"])?);
    let record = record.canonicalize().ok();
    let is_record = |path: &str| record.is_some() && root.join(path).canonicalize().ok() == record;
    let status = git(&[
        "status",
        "--porcelain",
        "-z",
        "--no-renames",
        "--untracked-files=all",
    ])?;
    let mut uncommitted = Vec::new();
    // An entry is two letters, a space, and a path from the root of the checkout.
    for (state, path) in status
        .split('\0')
        .filter_map(|entry| entry.split_at_checked(3))
    {
        let is_rust = Path::new(path)
            .extension()
            .is_some_and(|extension| extension == "rs");
        if (state != "?? " || is_rust) && !is_record(path) {
            uncommitted.push(path.to_owned());
        }
    }
    if uncommitted.is_empty() {
        Ok(commit)
    } else {
        Err(RecordError::Uncommitted(uncommitted))
    }
}

/// Runs Git in the current folder, and returns its output without the final line break.
fn git(arguments: &[&str]) -> Result<String, RecordError> {
    let output = Command::new("git")
        .args(arguments)
        .output()
        .map_err(RecordError::NoGit)?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(RecordError::NoCommit(text(&output.stderr)))
    }
}
