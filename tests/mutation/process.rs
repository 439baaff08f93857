//! Runs a program under limits of CPU time and memory. The elapsed time is never measured, so a
//! busy machine changes no result.

use std::ffi::OsStr;
use std::io::{self, Read as _};
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

use anyhow::{Result, ensure};
use wait4::Wait4 as _;

/// The address space of one process, in KiB. A mutant may allocate in an endless loop.
const MEMORY_MAX: u64 = 8 << 20;

/// A process that has ended.
pub struct Ended {
    pub status: ExitStatus,
    /// The standard output and the standard error together.
    pub output: String,
    /// The CPU time.
    pub seconds: f64,
    /// True if the system killed the process at its limit of CPU time.
    pub is_out_of_time: bool,
}

/// Runs a program for at most `seconds_max` of CPU time, rounded up to a whole second.
pub fn run(
    program: &Path,
    arguments: &[String],
    variables: &[(&str, &OsStr)],
    seconds_max: f64,
) -> Result<Ended> {
    let limit = seconds_max.ceil().max(1.0);
    let script = format!(
        "ulimit -c 0; ulimit -t {limit}; ulimit -v {MEMORY_MAX} 2>/dev/null; exec \"$0\" \"$@\""
    );
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(script).arg(program).args(arguments);
    shell.env_remove("MUTANT").env_remove("DEEP");
    shell.envs(variables.iter().copied());
    let (mut pipe, writer) = io::pipe()?;
    shell.stdin(Stdio::null());
    shell.stdout(writer.try_clone()?).stderr(writer);
    let mut child = shell.spawn()?;
    // The command has the writing end, too, and would keep the pipe from ending.
    drop(shell);
    let mut output = Vec::new();
    pipe.read_to_end(&mut output)?;
    let ended = child.wait4()?;
    let seconds = (ended.rusage.utime + ended.rusage.stime).as_secs_f64();
    Ok(Ended {
        status: ended.status,
        output: String::from_utf8_lossy(&output).into_owned(),
        seconds,
        // The system enforces the limit by the ticks of a clock, which only estimate the time.
        is_out_of_time: ended.status.code().is_none() && seconds > 0.8 * limit,
    })
}

/// The output of a command that must succeed.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let complaint = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed: {complaint}");
    Ok(String::from_utf8(output.stdout)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Ended {
        run(Path::new("sh"), &["-c".into(), script.into()], &[], 1.0).unwrap()
    }

    #[test]
    fn the_limit_counts_computing_and_not_waiting() {
        let waiting = shell("sleep 1.5; echo done >&2");
        assert!(waiting.status.success() && !waiting.is_out_of_time);
        assert_eq!(waiting.output, "done\n");
        assert!(shell("while :; do :; done").is_out_of_time);
    }
}
