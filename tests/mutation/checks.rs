//! The checks that may catch a mutant. Each is one world, one test, or one run of the simulator, in
//! a process of its own.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

use crate::process::{self, Ended};
use crate::subjects::Subject;

/// The CPU time of a run that has no other limit, in seconds.
pub const SECONDS_MAX: f64 = 1_000.0;

/// A guess at the CPU time of one state of a world. Most worlds are within a factor of five.
const SECONDS_PER_STATE: f64 = 20e-6;

/// A guess at the CPU time of one run of the simulator.
const SECONDS_PER_SIMULATION: f64 = 0.2;

/// The number of simulated clusters of each served protocol.
const SEEDS: u64 = 40;

/// The beginnings of the names of the tests that are left out. They read the text of the sources,
/// or they compare the number of states or the length of a trace, and a changed count is no catch.
const LEFT_OUT: [&str; 7] = [
    "citations::",
    "matrix::",
    "causal::causal_broadcast_has_the_published_counts",
    "rebalance::every_rule_is_needed",
    "rebalance::two_replicas_need_no_rule",
    "transaction_commit::",
    "two_phase_commit::",
];

/// With these variables a test has the same random cases in each run, and a failure is neither
/// shrunk nor written into the repository.
const REPEATABLE: [(&str, &str); 4] = [
    ("PROPTEST_RNG_SEED", "1"),
    ("PROPTEST_MAX_SHRINK_ITERS", "0"),
    ("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1"),
    ("RUST_BACKTRACE", "0"),
];

/// The programs of a build with switches.
pub struct Programs {
    /// The build of `check_world.rs`.
    pub worlds: PathBuf,
    /// The tests in `tests/protocols`.
    pub tests: PathBuf,
    /// `cargo servers`.
    pub simulator: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The search of a correct default world, with its properties and its refinement.
    World,
    /// A test in `tests/protocols`.
    Test,
    /// A simulated cluster of members, or a scripted scenario.
    Simulation,
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::World, Self::Test, Self::Simulation];

    pub fn plural(self) -> &'static str {
        match self {
            Self::World => "worlds",
            Self::Test => "tests",
            Self::Simulation => "simulations",
        }
    }
}

pub struct Check {
    pub kind: Kind,
    /// A unique name, from which a reader can repeat the run, as in `world raft/crash`.
    pub name: String,
    /// The model or the served protocol that runs. A test may run any.
    protocol: String,
    pub program: PathBuf,
    arguments: Vec<String>,
    /// A guess at the CPU time, or 0 if nothing is known.
    pub estimated_seconds: f64,
}

/// The end of one run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    Passes,
    /// This property, assertion or promise is violated.
    Fails(String),
    /// The run was killed at its limit of CPU time.
    OutOfTime,
    /// The run ended without a verdict, for this reason.
    None(String),
}

/// The result of one run.
#[derive(Clone, Serialize, Deserialize)]
pub struct Run {
    pub verdict: Verdict,
    /// The CPU time.
    pub seconds: f64,
    /// The numbers of the switches whose position made a difference.
    pub switches: BTreeSet<usize>,
}

impl Check {
    /// True if this check is worth trying on the code of a subject.
    pub fn concerns(&self, subject: &Subject) -> bool {
        match self.kind {
            Kind::World => subject.is_in_worlds_of(&self.protocol),
            Kind::Test => true,
            Kind::Simulation => subject.is_in_simulations_of(&self.protocol),
        }
    }

    /// Runs the check with these environment variables, for so much CPU time at most.
    pub fn run(&self, variables: &[(&str, &OsStr)], seconds_max: f64) -> Result<Run> {
        let repeatable = REPEATABLE.map(|(name, value)| (name, OsStr::new(value)));
        let variables = [&repeatable, variables].concat();
        let ended = process::run(&self.program, &self.arguments, &variables, seconds_max)?;
        let number = |line: &str| line.strip_prefix("switch matters: ")?.parse().ok();
        Ok(Run {
            verdict: verdict(self.kind, &ended),
            seconds: ended.seconds,
            switches: ended.output.lines().filter_map(number).collect(),
        })
    }
}

/// Reads the end of a run. Only an explicit report counts as a failure, and a test that runs out of
/// memory. Any other process that dies or runs out of time has no verdict.
fn verdict(kind: Kind, ended: &Ended) -> Verdict {
    let lines = || {
        let lines = ended.output.lines();
        lines.filter(|line| !line.is_empty() && !line.starts_with("switch matters: "))
    };
    let after = |words: &str| lines().find_map(|line| line.strip_prefix(words));
    let panic = || lines().skip_while(|it| !it.contains("panicked at")).nth(1);
    let code = ended.status.code();
    let (has_passed, failure) = match kind {
        Kind::World => {
            // The checker's watchdog counts elapsed time, of which a stalled machine has plenty.
            let is_endless = after("A handler does not return")
                .is_some_and(|symptom| symptom.contains(" MB") || ended.seconds > 1.0);
            let endless = is_endless.then_some("every handler returns");
            (after("holds").is_some(), after("violates ").or(endless))
        }
        Kind::Test => {
            let failure = after("test result: FAILED").map(|_| panic().unwrap_or("it fails"));
            let death = after("memory allocation of").or(after("fatal runtime error: stack over"));
            let growth = death.map(|_| "it runs out of memory");
            (
                after("test result: ok. 1 passed").is_some(),
                failure.or(growth),
            )
        }
        Kind::Simulation => {
            let report = panic().or(lines().next());
            (true, report.filter(|_| code == Some(1)))
        }
    };
    let short = |text: &str| text.chars().take(160).collect();
    if let Some(failure) = failure {
        Verdict::Fails(short(failure))
    } else if has_passed && code == Some(0) {
        Verdict::Passes
    } else if ended.is_out_of_time {
        Verdict::OutOfTime
    } else {
        let why = after("no-verdict ").or_else(panic);
        Verdict::None(why.map_or_else(|| ended.status.to_string(), short))
    }
}

fn words(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

pub fn all(programs: &Programs) -> Result<Vec<Check>> {
    let mut checks = worlds(&programs.worlds)?;
    checks.extend(tests(&programs.tests)?);
    checks.extend(simulations(&programs.simulator)?);
    Ok(checks)
}

/// The correct default worlds.
pub fn worlds(program: &Path) -> Result<Vec<Check>> {
    // Listing builds every world, also those that are not searched. That must cover no line.
    let list = process::output(Command::new(program).env("LLVM_PROFILE_FILE", "/dev/null"))?;
    let mut worlds = Vec::new();
    for line in list.lines() {
        let [protocol, number, name, states] = line.split(' ').collect::<Vec<_>>()[..] else {
            continue;
        };
        let states: u32 = states.parse()?;
        worlds.push(Check {
            kind: Kind::World,
            name: format!("world {protocol}/{name}"),
            protocol: protocol.to_owned(),
            program: program.to_owned(),
            arguments: vec![protocol.to_owned(), number.to_owned()],
            estimated_seconds: f64::from(states) * SECONDS_PER_STATE,
        });
    }
    Ok(worlds)
}

/// The tests of the protocols, with the long ones.
fn tests(program: &Path) -> Result<Vec<Check>> {
    let all = process::output(Command::new(program).args(["--list", "--format=terse"]))?;
    let names = all
        .lines()
        .filter_map(|line| line.strip_suffix(": test"))
        .filter(|name| !LEFT_OUT.iter().any(|it| name.starts_with(it)));
    let check = |name| Check {
        kind: Kind::Test,
        name: format!("test {name}"),
        protocol: String::new(),
        program: program.to_owned(),
        arguments: words(&format!(
            "--exact {name} --include-ignored --test-threads=1"
        )),
        estimated_seconds: 0.0,
    };
    let checks: Vec<Check> = names.map(check).collect();
    ensure!(!checks.is_empty(), "the protocols have no tests");
    Ok(checks)
}

/// The runs of the simulator, in the order in which they are tried: seed by seed, with the
/// scenarios spread among the first seeds.
fn simulations(program: &Path) -> Result<Vec<Check>> {
    let ask = |arguments: &str| process::output(Command::new(program).args(words(arguments)));
    // Each of these commands prints a line that begins with the name of a protocol or a scenario.
    let served = ask("simulate-cluster --seeds 0")?;
    let served = served.lines().filter_map(|it| it.split_once(": 0 runs"));
    let served: Vec<&str> = served.map(|(protocol, _)| protocol).collect();
    let help = ask("scenario --help")?;
    let scenarios = help.lines().filter_map(|line| {
        let mut parts = line.trim().strip_prefix("- ")?.split(':');
        Some((parts.next()?, parts.next()?.trim()))
    });
    let mut scenarios: Vec<(&str, &str)> = scenarios.collect();
    ensure!(
        !served.is_empty() && !scenarios.is_empty(),
        "the simulator's output has changed: mend `simulations` in tests/mutation/checks.rs"
    );

    let mut checks = Vec::new();
    let mut add = |protocol: &str, arguments: String| {
        checks.push(Check {
            kind: Kind::Simulation,
            name: format!("servers {arguments}"),
            protocol: protocol.to_owned(),
            program: program.to_owned(),
            arguments: words(&arguments),
            estimated_seconds: SECONDS_PER_SIMULATION,
        });
    };
    for seed in 0..SEEDS {
        for protocol in &served {
            // `--keep-going` saves the time of shrinking a failure.
            let options = format!("--from {seed} --seeds 1 --keep-going");
            add(protocol, format!("simulate-cluster {protocol} {options}"));
            let scenario = scenarios.iter().position(|(_, of)| of == protocol);
            if let Some(place) = scenario.filter(|_| seed % 2 == 1) {
                add(protocol, format!("scenario {}", scenarios.remove(place).0));
            }
        }
    }
    Ok(checks)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::ExitStatus;

    use super::*;

    fn read(kind: Kind, code: i32, output: &str) -> Verdict {
        let ended = Ended {
            status: ExitStatus::from_raw(code << 8),
            output: output.to_owned(),
            seconds: 0.1,
            is_out_of_time: false,
        };
        verdict(kind, &ended)
    }

    #[test]
    fn a_reported_violation_is_a_failure() {
        for (kind, code, output) in [
            (Kind::World, 0, "violates a promise"),
            (
                Kind::Test,
                101,
                "panicked at\na promise\ntest result: FAILED",
            ),
            (Kind::Simulation, 1, "\nswitch matters: 3\na promise"),
        ] {
            assert_eq!(read(kind, code, output), Verdict::Fails("a promise".into()));
        }
    }

    #[test]
    fn any_other_trouble_is_no_verdict() {
        for (kind, code, output) in [
            (Kind::World, 0, "no-verdict BOUNDED"),
            (Kind::World, 2, "A handler does not return. It ran for 10s"),
            (Kind::Test, 0, "test result: ok. 0 passed"),
            (Kind::Test, 127, "sh: not found"),
            (Kind::Simulation, 2, "no such protocol"),
            (Kind::Simulation, 101, "panicked at main.rs\nno world"),
        ] {
            let verdict = read(kind, code, output);
            assert!(matches!(verdict, Verdict::None(_)), "{output}");
        }
    }
}
