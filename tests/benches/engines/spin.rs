//! Spin, if it is installed: it translates `two_phase.pml` to C, and the compiled program, `pan`,
//! does the search.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use super::Run;

/// The folder of the compiled model.
pub(crate) struct Pan(TempDir);

impl Pan {
    /// Compiles the model for the given number of resource managers: for safety alone and without
    /// partial-order reduction, the fastest search that visits every state.
    pub(crate) fn compile(resources: usize) -> Result<Self, String> {
        let folder = TempDir::with_prefix("quorate-spin-").map_err(|error| error.to_string())?;
        let model = folder.path().join("two_phase.pml");
        fs::write(model, include_str!("two_phase.pml")).map_err(|error| error.to_string())?;
        let options = "-O3 -w -DSAFETY -DNOREDUCE -DMEMLIM=8192";
        let script = format!("spin -a -DN={resources} two_phase.pml && cc {options} -o pan pan.c");
        shell(folder.path(), &script)?;
        Ok(Self(folder))
    }

    /// Searches with a table of 2^24 slots, enough for ten million states. Final states do not
    /// count as errors.
    pub(crate) fn run(&self) -> Result<Run, String> {
        let output = shell(self.0.path(), "./pan -E -w24 && times")?;
        parse(&output).ok_or(output)
    }
}

/// Reads the report of pan and, in the last line, its user and system time as `times` prints them:
/// `0m1.25s 0m0.03s`.
fn parse(output: &str) -> Option<Run> {
    let mut lines = output.lines();
    let unique = lines.find_map(|line| line.strip_suffix(" states, stored"))?;
    let mut seconds = 0.0;
    for time in lines.last()?.split_whitespace() {
        let (minutes, rest) = time.strip_suffix('s')?.split_once('m')?;
        seconds += 60.0 * minutes.parse::<f64>().ok()? + rest.parse::<f64>().ok()?;
    }
    Some(Run {
        unique: unique.trim().parse().ok()?,
        time: Duration::try_from_secs_f64(seconds).ok()?,
    })
}

fn shell(folder: &Path, script: &str) -> Result<String, String> {
    let mut command = Command::new("sh");
    command
        .args(["-c", script])
        .current_dir(folder)
        .env("LC_ALL", "C");
    let output = command.output().map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() {
        return Ok(text(&output.stdout));
    }
    Err(text(&output.stdout) + &text(&output.stderr))
}
