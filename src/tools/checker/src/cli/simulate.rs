//! The command `simulate`. The doc comments of its arguments are the text of `--help`.

use std::net::SocketAddr;
use std::ops::Range;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::RangedU64ValueParser;
use quorate_checker_core::tooling::Scaling;
use quorate_drawing::text;
use quorate_simulation::{Failure, Options, Simulated, Tally};

use crate::check::{Check, Expected, RUNS_MIN, Sampling, Suite};
use crate::cli::explore::{self, listen, serve};
use crate::cli::printing::{no_verdict, print_wrapped};
use crate::cli::saved_traces::{print_next_commands, save};
use crate::cli::selection::{names, select};
use crate::cli::verdict::{Shown, count_runs, failed, not_caught, print_row, sampled};
use crate::presentation::explorer::Session;

/// The most members of a system under test. Some systems need one more node, which is no member.
const SYSTEM_MEMBERS_MAX: usize = 63;

#[derive(Args, Debug)]
pub(super) struct Simulate {
    /// The name of a protocol. A program with one protocol needs none [default: the protocols that
    /// have a simulation of their own, or else all]
    protocol: Option<String>,
    /// A model to enlarge, or a seeded bug [default: the protocol's own simulation, or else a few
    /// models with different promises and faults]
    model: Option<String>,
    /// The number of members; PBFT gets at least four [default: that of the model, or one that each
    /// seed draws]
    #[arg(long, value_parser = RangedU64ValueParser::<usize>::new().range(1..=64))]
    nodes: Option<usize>,
    /// The number of Byzantine nodes in a model that has some [default: their share in the model,
    /// so that 1 of 4 become 2 of 7]
    #[arg(long)]
    byzantine: Option<usize>,
    /// The most times that a model's clients make their calls, and that its crashes happen
    /// [default: 8, if the calls can be repeated]
    #[arg(long)]
    rounds: Option<usize>,
    /// Begin no further run of a protocol after this many seconds.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Stop after this many runs of a protocol, or of each model [default: no limit]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// The first seed.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(..u64::MAX))]
    from: u64,
    /// Go on after a violation, and list every failing seed.
    #[arg(long)]
    keep_going: bool,
    /// Open the first failing run in stateright's Explorer, which listens on this address.
    #[arg(long, value_name = "ADDRESS", conflicts_with = "keep_going")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "127.0.0.1:3000")]
    explore: Option<SocketAddr>,
}

/// The simulation of one protocol.
enum Chosen<'a> {
    /// The protocol has a simulation of its own, with clusters and clients that each seed draws.
    SystemUnderTest(&'a dyn Simulated),
    /// The model or the seeded bug that the user has named is enlarged.
    Named(&'a Suite, &'a Check),
    /// Some of the protocol's models are enlarged.
    Protocol(&'a Suite),
}

impl Simulate {
    /// Runs the command. As for `check`, the exit status is 1 if some result is not as expected.
    pub(super) fn run(
        &self,
        registry: &[Suite],
        systems: &[&dyn Simulated],
    ) -> Result<ExitCode, String> {
        let names = self.names(registry, systems).into_iter();
        let chosen: Vec<Chosen<'_>> = names
            .map(|name| self.choose(name, registry, systems))
            .collect::<Result<_, _>>()?;
        let mut is_all_well = true;
        for one in chosen {
            is_all_well &= match one {
                Chosen::SystemUnderTest(system) => self.run_system(system)?,
                Chosen::Named(protocol, check) => self.run_models(registry, protocol, &[check])?,
                Chosen::Protocol(protocol) => self.run_protocol(registry, protocol)?,
            };
        }
        Ok(ExitCode::from(u8::from(!is_all_well)))
    }

    /// The names of the protocols to simulate.
    fn names(&self, registry: &[Suite], systems: &[&dyn Simulated]) -> Vec<&str> {
        match &self.protocol {
            Some(name) => vec![name],
            None if systems.is_empty() => registry.iter().map(|it| it.name).collect(),
            None => systems.iter().map(|it| it.name()).collect(),
        }
    }

    /// True if the system has the seeded bug that is named, or if nothing is named.
    fn suits(&self, system: &dyn Simulated) -> bool {
        let has = |bug: &String| system.bug_names().iter().any(|(name, _)| name == bug);
        self.model.as_ref().is_none_or(has)
    }

    fn choose<'a>(
        &self,
        name: &str,
        registry: &'a [Suite],
        systems: &[&'a dyn Simulated],
    ) -> Result<Chosen<'a>, String> {
        let system = systems.iter().copied().find(|it| it.name() == name);
        if let Some(system) = system.filter(|it| self.suits(*it)) {
            if self.rounds.is_some() || self.byzantine.is_some() {
                return Err(format!(
                    "{name} draws its own calls and faults: leave out --rounds and --byzantine, or \
                     name a model"
                ));
            }
            if self.nodes.is_some_and(|nodes| nodes > SYSTEM_MEMBERS_MAX) {
                return Err(format!(
                    "{name} is simulated with at most {SYSTEM_MEMBERS_MAX} nodes: choose fewer"
                ));
            }
            return Ok(Chosen::SystemUnderTest(system));
        }
        let (protocol, check) = select(registry, name, self.model.clone()).map_err(|error| {
            // `list` does not print the seeded bugs that only a simulation has.
            let bugs = system.into_iter().flat_map(Simulated::bug_names);
            let lines = bugs.map(|(bug, about)| format!("\nIts simulation has {bug}: {about}"));
            format!("{error}{}", lines.collect::<String>())
        })?;
        let first = self.protocol.as_deref();
        let model = first.and_then(|first| names(registry, first, self.model.clone()).1);
        if model.is_some() || protocol.models.is_empty() {
            return Ok(Chosen::Named(protocol, check));
        }
        Ok(Chosen::Protocol(protocol))
    }

    fn size(&self) -> Scaling {
        Scaling {
            nodes: self.nodes,
            byzantine: self.byzantine,
            rounds: self.rounds,
        }
    }

    fn seeds(&self) -> Range<u64> {
        self.from..self.from.saturating_add(self.seeds.unwrap_or(u64::MAX))
    }

    /// Simulates the models that [stand for a protocol](Suite::models_to_simulate), and names the
    /// others. Returns true if each verdict is the expected one.
    fn run_protocol(&self, registry: &[Suite], protocol: &Suite) -> Result<bool, String> {
        let checks = protocol.models_to_simulate(self.size());
        let is_all_well = self.run_models(registry, protocol, &checks)?;
        let mut others: Vec<String> = protocol.models.iter().map(Check::name).collect();
        others.retain(|name| checks.iter().all(|check| check.name() != *name));
        if is_all_well && !others.is_empty() {
            print_wrapped("    not simulated, unless named: ", &others.join(", "));
        }
        Ok(is_all_well)
    }

    /// Simulates some models, which share the time, up to the first unexpected verdict. Returns
    /// true if there is none.
    fn run_models(
        &self,
        registry: &[Suite],
        protocol: &Suite,
        checks: &[&Check],
    ) -> Result<bool, String> {
        let count = u32::try_from(checks.len()).unwrap_or(u32::MAX);
        let time = Duration::from_secs(self.seconds) / count;
        println!("{}\n", protocol.title());
        for check in checks {
            if !self.run_model(registry, protocol, check, time)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Simulates a model, and prints its verdict. Returns true if that is the expected one.
    fn run_model(
        &self,
        registry: &[Suite],
        protocol: &Suite,
        check: &Check,
        time: Duration,
    ) -> Result<bool, String> {
        let sampling = Sampling {
            size: self.size(),
            time: Some(time),
            keeps_going: self.keep_going,
            announce: |run| eprintln!("    seed {} fails.", run.seed),
            ..Sampling::of(self.seeds())
        };
        let report = check
            .simulate(protocol.name, &sampling)
            .map_err(|error| no_verdict(protocol, check, &error))?;
        let shown = Shown {
            details: report.refuted.is_none(),
            coverage: report.refuted.is_none(),
        };
        print_row(check, &report, shown);
        // `check` has many seeded bugs and tells none of their counterexamples, but here one was asked for.
        if let (Expected::Violates { .. }, Some(run)) = (report.expected, &report.counterexample) {
            print!("\n{}", text::counterexample(run));
        }
        let trace = report.trace.as_ref();
        if let Some(file) = trace.and_then(|it| save(None, protocol.name, &report.model, it)) {
            print_next_commands(&file);
            if let Some(address) = self.explore {
                explore::of_file(registry, &file, None, address)?;
            }
        }
        Ok(report.mismatch.is_none())
    }

    /// Runs the seeds of a system under test, and prints its verdict. Returns true if that is the
    /// expected one.
    fn run_system(&self, system: &dyn Simulated) -> Result<bool, String> {
        let name = system.name();
        let proved = system
            .prove()
            .map_err(|error| format!("{name} has no verdict: {error}"))?;
        let plan = system.plan(Options {
            members: self.nodes,
            bug: self.model.as_deref(),
        });
        let is_bug = self.model.is_some();
        let started = Instant::now();
        let mut tally = Tally::default();
        let mut runs = 0;
        let mut failures = 0;
        for seed in self.seeds() {
            runs += 1;
            match plan.run(seed) {
                Ok(more) => tally.add(&more),
                Err(failure) if self.keep_going => {
                    failures += 1;
                    println!("{name}: seed {seed} violates {}", failure.property());
                }
                Err(failure) => {
                    let time = started.elapsed();
                    println!("{name}: seed {seed} fails, after {time:.1?}. Shrinking it.");
                    self.show(name, plan.shrink(&failure))?;
                    return Ok(is_bug);
                }
            }
            if started.elapsed() >= Duration::from_secs(self.seconds) {
                break;
            }
        }
        let seconds = started.elapsed().as_secs_f64();
        let size = format!("{}, in {seconds:.1} s", count_runs(runs));
        let print_verdict = |verdict: &str| print_wrapped(&format!("{name}: "), verdict);
        if failures > 0 {
            print_verdict(&format!("VIOLATION: {failures} of {size}"));
            return Ok(is_bug);
        } else if is_bug {
            print_verdict(&not_caught(&size));
            return Ok(false);
        }
        let missing = tally.missing();
        let gap = (!missing.is_empty()).then(|| format!("no run has met {}", missing.join(", ")));
        // A cluster of a given size may be unable to have some of a protocol's rare events.
        let is_excused = runs < RUNS_MIN || self.nodes.is_some();
        let failure = gap.as_deref().filter(|_| !is_excused);
        match failure {
            Some(why) => {
                print_verdict(&failed(why));
                println!("    no violation in {size}");
            }
            None => print_verdict(&sampled(&size)),
        }
        print_wrapped(
            "    within the bounds: ",
            "each seed draws a cluster with tiny limits, and about a hundred faults and calls",
        );
        if let Some(specification) = proved {
            // These runs keep no record of the actions and facts of their steps, without which
            // nobody can tell which promises say anything about them.
            let words = "in each step alone; `check` names the proved promises that apply";
            print_wrapped("    refines: ", &format!("{specification}, {words}"));
        }
        print_wrapped("    happened: ", &tally.to_string());
        if let Some(note) = gap.as_deref().filter(|_| is_excused) {
            print_wrapped("    note: ", note);
        }
        Ok(failure.is_none())
    }

    /// Prints the shrunk failure of a system under test, and opens it in the Explorer if that is
    /// asked for.
    fn show(&self, protocol: &str, failure: Failure) -> Result<(), String> {
        println!("{failure}");
        let Some(address) = self.explore else {
            let seed = failure.seed;
            println!("\nTo step through the run, add: --from {seed} --explore");
            return Ok(());
        };
        if let Some(path) = failure.path {
            let session = Session::new(protocol, path.model, &path.actions, path.violated);
            serve(listen(address)?, session, None)?;
        }
        Ok(())
    }
}
