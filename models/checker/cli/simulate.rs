//! The command `simulate`. The doc comments of its arguments are the text of `--help`.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::RangedU64ValueParser;
use quorate_drawing::text;
use quorate_simulation::{Enlarged, Failure, Options, Plan, Simulated, Tally};

use super::explore::{listen, serve};
use super::printing::print_wrapped;
use super::saved::{print_next_commands, save};
use super::selection::select;
use crate::check::Suite;
use crate::report::explorer::Session;
use crate::report::trace;

/// The number of runs from which on a missing rare event is a failure.
const RUNS_MIN: u64 = 50;

#[derive(Args, Debug)]
pub(super) struct Simulate {
    /// The name of a protocol. A program with one protocol needs none [default: the protocols that
    /// have a simulation of their own, or else all]
    protocol: Option<String>,
    /// A world to enlarge, or a seeded bug [default: the protocol's own simulation, or else its
    /// first world]
    world: Option<String>,
    /// The number of members; PBFT gets at least four [default: that of the world, or one that each
    /// seed draws]
    #[arg(long, value_parser = RangedU64ValueParser::<usize>::new().range(1..=63))]
    nodes: Option<usize>,
    /// The most times that a world's clients make their calls, and that its crashes happen
    /// [default: 8, if the calls can be repeated]
    #[arg(long)]
    rounds: Option<usize>,
    /// Begin no further run of a protocol after this many seconds.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Stop after this many runs of a protocol [default: no limit]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// List every failing seed, and shrink none.
    #[arg(long)]
    keep_going: bool,
    /// Open the first failing run in stateright's Explorer, which listens on this address.
    #[arg(long, value_name = "ADDRESS", conflicts_with = "keep_going")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "127.0.0.1:3000")]
    explore: Option<SocketAddr>,
}

/// The simulation of one protocol.
struct Chosen<'a> {
    protocol: &'static str,
    /// The name of the enlarged world, unless the protocol has a simulation of its own.
    world: Option<String>,
    /// The world's promises that are not checked.
    unchecked: Vec<&'static str>,
    plan: Box<dyn Plan + 'a>,
}

impl Chosen<'_> {
    fn title(&self) -> &str {
        self.world.as_deref().unwrap_or(self.protocol)
    }
}

impl Simulate {
    /// Runs the command. The exit status is 1 if a check fails or a rare event is missing.
    pub(super) fn run(
        &self,
        registry: &[Suite],
        subjects: &[&dyn Simulated],
    ) -> Result<ExitCode, String> {
        let names = self.names(registry, subjects).into_iter();
        let chosen = names.map(|name| self.choose(name, registry, subjects));
        let chosen: Vec<Chosen<'_>> = chosen.collect::<Result<_, _>>()?;
        let mut is_all_well = true;
        for one in &chosen {
            is_all_well &= self.search(one)?;
        }
        Ok(ExitCode::from(u8::from(!is_all_well)))
    }

    /// The names of the protocols to simulate.
    fn names(&self, registry: &[Suite], subjects: &[&dyn Simulated]) -> Vec<&str> {
        match &self.protocol {
            Some(name) => vec![name],
            None if subjects.is_empty() => registry.iter().map(|it| it.name).collect(),
            None => subjects.iter().map(|it| it.name()).collect(),
        }
    }

    /// True if the subject has the seeded bug that is named, or if nothing is named.
    fn suits(&self, subject: &dyn Simulated) -> bool {
        let has = |bug: &String| subject.bug_names().iter().any(|(name, _)| name == bug);
        self.world.as_ref().is_none_or(has)
    }

    fn choose<'a>(
        &self,
        name: &str,
        registry: &[Suite],
        subjects: &[&'a dyn Simulated],
    ) -> Result<Chosen<'a>, String> {
        let subject = subjects.iter().copied().find(|it| it.name() == name);
        if let Some(subject) = subject.filter(|it| self.suits(*it)) {
            if self.rounds.is_some() {
                return Err(format!(
                    "{name} draws its own calls: leave out --rounds, or name a world"
                ));
            }
            let options = Options {
                members: self.nodes,
                bug: self.world.as_deref(),
            };
            return Ok(Chosen {
                protocol: subject.name(),
                world: None,
                unchecked: Vec::new(),
                plan: subject.plan(options),
            });
        }
        let (protocol, check) = select(registry, name, self.world.clone()).map_err(|error| {
            // `list` does not print the seeded bugs that only a simulation has.
            let bugs = subject.into_iter().flat_map(Simulated::bug_names);
            let lines = bugs.map(|(bug, about)| format!("\nIts simulation has {bug}: {about}"));
            format!("{error}{}", lines.collect::<String>())
        })?;
        let plan = Enlarged::new(&check.world(), self.nodes, self.rounds)?;
        Ok(Chosen {
            protocol: protocol.name,
            world: Some(plan.world().name().to_owned()),
            unchecked: plan.unchecked().to_vec(),
            plan: Box::new(plan),
        })
    }

    /// Runs the seeds of one protocol, and prints the result. Returns true if all is well.
    fn search(&self, chosen: &Chosen<'_>) -> Result<bool, String> {
        let title = chosen.title();
        let started = Instant::now();
        let mut tally = Tally::default();
        let mut runs = 0;
        let mut failures = 0;
        for seed in self.from..=u64::MAX {
            runs += 1;
            match chosen.plan.run(seed) {
                Ok(more) => tally.add(&more),
                Err(failure) if self.keep_going => {
                    failures += 1;
                    println!("{title}: seed {seed} violates {}", failure.promise());
                }
                Err(failure) => {
                    let time = started.elapsed();
                    println!("{title}: seed {seed} fails, after {time:.1?}. Shrinking it.");
                    self.show(chosen, chosen.plan.shrink(&failure))?;
                    return Ok(false);
                }
            }
            if Some(runs) == self.seeds || started.elapsed() >= Duration::from_secs(self.seconds) {
                break;
            }
        }
        let time = started.elapsed();
        println!("{title}: {runs} runs in {time:.1?}, {failures} with a violation");
        print_wrapped("    ", &tally.to_string());
        if !chosen.unchecked.is_empty() {
            print_wrapped(
                "    ",
                &format!("not checked: {}", chosen.unchecked.join("; ")),
            );
        }
        let missing = tally.missing();
        if !missing.is_empty() {
            print_wrapped("    ", &format!("never met: {}", missing.join(", ")));
        }
        // A cluster of a given size may be unable to have some of a protocol's rare events.
        let is_excused = runs < RUNS_MIN || self.nodes.is_some() && chosen.world.is_none();
        Ok(failures == 0 && (missing.is_empty() || is_excused))
    }

    /// Prints a failure that has been shrunk, and opens it in the Explorer if that is asked for.
    fn show(&self, chosen: &Chosen<'_>, failure: Failure) -> Result<(), String> {
        if let Some(world) = &chosen.world {
            let trace = trace::of_simulation(chosen.protocol, &failure);
            let (story, trace) = match trace {
                Some(trace) => (text::story(&trace.data), trace.text),
                None => (failure.to_string(), failure.to_string()),
            };
            println!("\n{}", story.trim_end());
            save(None, chosen.protocol, world, &trace).inspect(|file| print_next_commands(file));
        } else {
            println!("{failure}");
            if self.explore.is_none() {
                println!(
                    "\nTo step through the run, add: --from {} --explore",
                    failure.seed
                );
            }
        }
        if let Some((address, path)) = self.explore.zip(failure.path) {
            let session = Session::new(chosen.protocol, path.world, &path.actions, path.violated);
            serve(listen(address)?, session, None)?;
        }
        Ok(())
    }
}
