//! Child processes, and their use of resources as Linux reports it.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// A process that is killed when this value is dropped.
pub(crate) struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts a program, whose output is appended to `log`. The kernel kills the program when the
    /// calling thread ends, which cleans up even after SIGKILL, so call this on the main thread.
    pub(crate) fn start(words: &[String], log: PathBuf) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(&log)?;
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL"])
            .args(words)
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .spawn()
            .map_err(|error| io::Error::other(format!("setpriv, of util-linux: {error}")))?;
        Ok(Self { child, log })
    }

    /// Fails with the end of the log if the process has ended.
    pub(crate) fn check(&mut self) -> io::Result<()> {
        let Some(status) = self.child.try_wait()? else {
            return Ok(());
        };
        let log = fs::read_to_string(&self.log)?;
        let lines: Vec<&str> = log.lines().collect();
        let end = lines[lines.len().saturating_sub(5)..].join("\n");
        Err(io::Error::other(format!("a node ended, {status}:\n{end}")))
    }

    /// The CPU time of all threads so far, in seconds. Its resolution is 10 ms.
    pub(crate) fn cpu_seconds(&self) -> io::Result<f64> {
        // `utime` and `stime` follow the program's name, which may hold spaces.
        Ok((self.number("stat", ")", 11)? + self.number("stat", ")", 12)?) / 100.0)
    }

    /// The largest resident memory so far, in bytes.
    pub(crate) fn peak_bytes(&self) -> io::Result<f64> {
        Ok(1024.0 * self.number("status", "VmHWM:", 0)?)
    }

    /// The number that is the word with this index after `label`, in a file of `/proc/PID`.
    pub(crate) fn number(&self, file: &str, label: &str, index: usize) -> io::Result<f64> {
        fs::read_to_string(format!("/proc/{}/{file}", self.child.id()))?
            .rsplit_once(label)
            .and_then(|(_, rest)| rest.split_whitespace().nth(index)?.parse().ok())
            .ok_or_else(|| io::Error::other("a node has ended"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs a command to its end. If the command fails, the error holds its message.
pub(crate) fn run(command: &mut Command) -> io::Result<()> {
    let reason = match command.output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(io::Error::other(format!("{command:?}: {reason}")))
}
