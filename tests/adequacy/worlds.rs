//! Builds `check_world.rs`, and runs it once for each world.

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use wait_timeout::ChildExt as _;

use crate::subjects::Subject;

/// The address space of one search, in KiB. A mutant may allocate in an endless loop.
const MEMORY_MAX: u64 = 8 << 20;

/// The time that a world without a mutation gets.
const TIME_MAX: Duration = Duration::from_secs(1_000);

/// The command that builds the program from this workspace into this target folder.
pub fn build(workspace: &Path, target: &Path) -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(workspace).env("CARGO_TARGET_DIR", target);
    cargo.args(["build", "-p", "quorate-models", "--bin", "check-world"]);
    cargo
}

/// A build of `check_world.rs`.
pub struct Program {
    pub path: PathBuf,
    /// The file name pattern for the counters of a build with coverage.
    pub profile: Option<PathBuf>,
}

/// A correct default world.
pub struct World {
    pub protocol: String,
    number: String,
    /// As in `raft/crash`.
    pub name: String,
}

/// The end of one search.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Holds,
    /// This property is violated, or this `sometimes` property never happens.
    Violates(String),
    /// The search failed, ran out of time or died, for this reason.
    None(String),
}

/// The result of one search.
pub struct Run {
    pub verdict: Verdict,
    pub time: Duration,
    /// The numbers of the switches that the search read.
    pub reached: BTreeSet<usize>,
}

impl Program {
    pub fn in_target(target: &Path) -> Self {
        Self {
            path: target.join("debug/check-world"),
            profile: None,
        }
    }

    fn command(&self) -> Command {
        let mut shell = Command::new("sh");
        let script = format!("ulimit -v {MEMORY_MAX} 2>/dev/null; exec \"$0\" \"$@\"");
        shell.arg("-c").arg(script).arg(&self.path);
        shell.env_remove("MUTANT");
        if let Some(profile) = &self.profile {
            shell.env("LLVM_PROFILE_FILE", profile);
        }
        shell
    }

    /// The worlds of these subjects that have at most so many states.
    pub fn worlds(&self, subjects: &[Subject], states_max: Option<usize>) -> Result<Vec<World>> {
        let mut command = self.command();
        // Listing builds every world, also those that are not searched. That must cover no line.
        let output = command.env("LLVM_PROFILE_FILE", "/dev/null").output()?;
        ensure!(output.status.success(), "cannot list the worlds");
        let mut worlds = Vec::new();
        for line in String::from_utf8(output.stdout)?.lines() {
            let [protocol, number, name, states] = line.split(' ').collect::<Vec<_>>()[..] else {
                continue;
            };
            let is_wanted = |subject: &Subject| subject.models.iter().any(|it| it == protocol);
            let states: usize = states.parse()?;
            if subjects.iter().any(is_wanted) && states_max.is_none_or(|max| states <= max) {
                worlds.push(World {
                    protocol: protocol.to_owned(),
                    number: number.to_owned(),
                    name: format!("{protocol}/{name}"),
                });
            }
        }
        Ok(worlds)
    }

    /// Searches a world without a mutation, in which every property must hold.
    pub fn check_correct(&self, world: &World) -> Result<Run> {
        let run = self.check(world, None, TIME_MAX)?;
        if run.verdict != Verdict::Holds {
            let name = &world.name;
            let verdict = &run.verdict;
            bail!("{name} does not hold ({verdict:?}): mend what `cargo model check` reports");
        }
        Ok(run)
    }

    /// Searches a world, with the switch of one mutant on.
    pub fn check(&self, world: &World, mutant: Option<usize>, time_max: Duration) -> Result<Run> {
        let mut command = self.command();
        command.args([&world.protocol, &world.number]);
        command.envs(mutant.map(|number| ("MUTANT", number.to_string())));
        // One pipe for both, since the checker's watchdog reports on the standard error.
        let (mut pipe, writer) = io::pipe()?;
        command.stdout(writer.try_clone()?).stderr(writer);
        let start = Instant::now();
        let mut child = command.spawn()?;
        // The command has the writing end, too, and would keep the pipe from ending.
        drop(command);
        // The pipe is read meanwhile, or the search would stop when the pipe is full.
        let reader = thread::spawn(move || {
            let mut text = String::new();
            pipe.read_to_string(&mut text).map(|_| text)
        });
        let status = child.wait_timeout(time_max)?;
        if status.is_none() {
            child.kill()?;
            child.wait()?;
        }
        let text = reader.join().ok().context("cannot read the output")??;
        let after = |word: &str| text.lines().find_map(|line| line.strip_prefix(word));
        let verdict = if let Some(property) = after("violates ") {
            Verdict::Violates(property.to_owned())
        } else if after("A handler does not return").is_some() {
            Verdict::Violates("every handler returns".to_owned())
        } else if let Some(why) = after("no-verdict ") {
            Verdict::None(why.to_owned())
        } else {
            match status {
                None => Verdict::None("the search does not end".to_owned()),
                Some(status) if status.success() && after("holds") == Some("") => Verdict::Holds,
                Some(status) => Verdict::None(format!("the search dies with {status}")),
            }
        };
        let number = |line: &str| line.strip_prefix("reached ")?.parse().ok();
        Ok(Run {
            verdict,
            time: start.elapsed(),
            reached: text.lines().filter_map(number).collect(),
        })
    }
}
