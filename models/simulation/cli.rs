//! The command `simulate`. The doc comments of its arguments are the text of `--help`.

use std::io::{Write as _, stdout};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::RangedU64ValueParser;

use crate::plan::{Options, Simulated};
use crate::tally::Tally;

/// Like `println!`, but does not panic if the reader has closed the pipe.
macro_rules! say {
    ($($text:tt)*) => {
        drop(writeln!(stdout(), $($text)*))
    };
}

/// The number of runs from which on a missing rare event is a failure.
const RUNS_MIN: u64 = 50;

/// Run clusters with tiny limits under random faults, and check each step against the
/// specification, the replies for linearizability, and progress. A failing run is shrunk and
/// printed. Finds bugs, and proves nothing.
#[derive(Args, Debug)]
pub struct Simulate {
    /// The protocols [default: all that can be simulated]
    protocols: Vec<String>,
    /// Begin no further run of a protocol after this many seconds.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Stop after this many runs of a protocol [default: no limit]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// The number of members, without spares; a protocol that needs more gets its minimum [default:
    /// each seed draws it]
    #[arg(long, value_parser = RangedU64ValueParser::<usize>::new().range(1..=32))]
    nodes: Option<usize>,
    /// Seed this bug into the protocol that has it.
    #[arg(long)]
    bug: Option<String>,
    /// List every failing seed, and shrink none.
    #[arg(long)]
    keep_going: bool,
}

impl Simulate {
    /// Runs the command. The exit status is 1 if a check fails or a rare event is missing, and 2 if
    /// a name is unknown.
    pub fn run(&self, all: &[&dyn Simulated]) -> ExitCode {
        match self.chosen(all) {
            Ok(chosen) => {
                let failures = chosen.into_iter().filter(|it| !self.search(*it));
                ExitCode::from(u8::from(failures.count() > 0))
            }
            Err(problem) => {
                eprintln!("simulate: {problem}");
                ExitCode::from(2)
            }
        }
    }

    fn chosen<'a>(&self, all: &[&'a dyn Simulated]) -> Result<Vec<&'a dyn Simulated>, String> {
        let names: Vec<&str> = all.iter().map(|it| it.name()).collect();
        if let Some(other) = self.protocols.iter().find(|it| !names.contains(&&***it)) {
            return Err(format!(
                "{other} has no simulation: use {}",
                names.join(", ")
            ));
        }
        let mut chosen = all.to_vec();
        let is_named = |name| self.protocols.iter().any(|it| it == name);
        chosen.retain(|it| self.protocols.is_empty() || is_named(it.name()));
        let Some(bug) = &self.bug else {
            return Ok(chosen);
        };
        let bugs = chosen.iter().flat_map(|it| it.bug_names());
        let list: String = bugs
            .map(|(name, about)| format!("\n  {name}: {about}"))
            .collect();
        chosen.retain(|it| it.bug_names().iter().any(|(name, _)| name == bug));
        if chosen.is_empty() {
            return Err(format!(
                "there is no such bug: leave out --bug, or name one of these{list}"
            ));
        }
        Ok(chosen)
    }

    /// Runs the seeds of one protocol, and prints the result. Returns true if all is well.
    fn search(&self, protocol: &dyn Simulated) -> bool {
        let name = protocol.name();
        let options = Options {
            members: self.nodes,
            bug: self.bug.as_deref(),
        };
        let started = Instant::now();
        let mut tally = Tally::default();
        let mut runs = 0;
        let mut failures = 0;
        for seed in self.from..=u64::MAX {
            runs += 1;
            match protocol.run(options, seed) {
                Ok(more) => tally.add(&more),
                Err(failure) if self.keep_going => {
                    failures += 1;
                    say!("{name}: seed {seed} violates {}", failure.promise());
                }
                Err(failure) => {
                    say!(
                        "{name}: seed {seed} fails, after {:.1?}. Shrinking it.",
                        started.elapsed()
                    );
                    say!("{}", protocol.shrink(options, &failure));
                    return false;
                }
            }
            if Some(runs) == self.seeds || started.elapsed() >= Duration::from_secs(self.seconds) {
                break;
            }
        }
        say!(
            "{name}: {runs} runs in {:.1?}, {failures} with a violation",
            started.elapsed()
        );
        say!("  {tally}");
        let missing = protocol.missing(&tally);
        if !missing.is_empty() {
            say!("  never met: {}", missing.join(", "));
        }
        // A cluster of a given size may be unable to have some events.
        failures == 0 && (missing.is_empty() || runs < RUNS_MIN || self.nodes.is_some())
    }
}
