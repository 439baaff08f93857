//! The command `simulate`. The doc comments of its arguments are the text of `--help`.

use std::net::SocketAddr;
use std::ops::Range;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::RangedU64ValueParser;
use quorate_checker_core::tooling::Scaling;
use quorate_drawing::suggestions::nearest;
use quorate_drawing::terminal::{Column, INDENT, Table, fit};
use quorate_simulation::{Failure, Options, Simulated, Tally};
use quorate_text::outln;
use quorate_text::output::print;

use crate::check::{Check, RUNS_MIN, Sampling, Suite};
use crate::cli::explore::{self, Address, listen, serve};
use crate::cli::interrupt::{is_stopped, stop_on_signals};
use crate::cli::printing::{no_verdict, print_error, print_news, print_wrapped, thousands};
use crate::cli::results::{Method, Results};
use crate::cli::saved_traces::save;
use crate::cli::selection::{SelectError, UnknownName, find, names, select};
use crate::cli::totals::Status;
use crate::cli::verdict::{CAUGHT, ERROR, INCONCLUSIVE, NOT_CAUGHT, Shown, VIOLATION};
use crate::engine::Verdict;
use crate::presentation::explorer::{Catalogue, Session};

#[derive(Args, Debug)]
pub(super) struct Simulate {
    /// The name of a protocol. A program with one protocol needs none [default: the protocols that
    /// have a simulation of their own, or else all]
    protocol: Option<String>,
    /// A model to scale up, or a seeded bug [default: the protocol's own simulation, or else all
    /// its models]
    model: Option<String>,
    /// The number of members, at most 63; PBFT gets at least four [default: that of the model, or
    /// one that each seed draws]
    #[arg(long, value_parser = node_count())]
    nodes: Option<usize>,
    /// The number of Byzantine nodes in a model that has some [default: their share in the model,
    /// so that 1 of 4 become 2 of 7]
    #[arg(long)]
    byzantine: Option<usize>,
    /// The most times that a model's clients make their requests, and that its crashes happen
    /// [default: 8, if the requests can be repeated]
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
    /// Print also what each verdict assumes, and how often each kind of event happened.
    #[arg(long)]
    details: bool,
    /// Open the first failing run in stateright's Explorer, which listens on this address [default:
    /// 127.0.0.1:3000, or a free port if that is in use]
    #[arg(long, value_name = "ADDRESS", conflicts_with = "keep_going")]
    #[arg(require_equals = true)]
    #[expect(clippy::option_option, reason = "clap's form of an optional value")]
    explore: Option<Option<SocketAddr>>,
}

fn node_count() -> RangedU64ValueParser<usize> {
    (1..=Scaling::NODES_MAX as u64).into()
}

/// Adds to the help of `simulate` the names that only that command takes, which `list` lacks.
pub fn with_simulations(
    parser: clap::Command,
    registry: &[Suite],
    systems: &[&dyn Simulated],
) -> clap::Command {
    let names = unlisted_names(registry, systems).join(", ");
    parser.mut_subcommands(|command| {
        if command.get_name() != "simulate" || names.is_empty() {
            return command;
        }
        let example = command.get_after_help().cloned().unwrap_or_default();
        command.after_help(format!(
            "PROTOCOL may also be a simulation that `list` does not print: {names}\n\n{example}"
        ))
    })
}

/// The names of the systems that are no protocols of the registry.
fn unlisted_names(registry: &[Suite], systems: &[&dyn Simulated]) -> Vec<&'static str> {
    let names = systems.iter().map(|system| system.name());
    names.filter(|name| find(registry, name).is_err()).collect()
}

/// The simulation of one protocol.
enum Chosen<'a> {
    /// The protocol has a simulation of its own, with clusters and clients that each seed draws.
    SystemUnderTest(&'a dyn Simulated),
    /// The model or the seeded bug that the user has named is scaled up.
    Named(&'a Suite, &'a Check),
    /// All of the protocol's models are scaled up.
    Protocol(&'a Suite),
}

/// The table of the protocols that have simulations of their own.
struct SystemTable {
    table: Table,
    /// True before the first row, and after other output has interrupted the table.
    needs_header: bool,
    /// True if some row holds only within the bounds.
    has_bounds: bool,
    /// True if some row names a specification.
    has_specification: bool,
}

impl SystemTable {
    fn new(names: &[&str]) -> Self {
        let table = Table::new([
            Column::left("protocol").fitting(names),
            Column::left("result").fitting([Verdict::PassRandomRuns { runs: 0 }.to_string()]),
            Column::right("runs").fitting(["99,999"]),
            Column::right("seconds"),
            Column::left("refines"),
        ]);
        Self {
            table,
            needs_header: true,
            has_bounds: false,
            has_specification: false,
        }
    }

    fn print_row(
        &mut self,
        name: &str,
        result: &str,
        runs: u64,
        time: Duration,
        specification: Option<String>,
    ) {
        if std::mem::take(&mut self.needs_header) {
            print(self.table.header());
        }
        self.has_specification |= specification.is_some();
        let runs = thousands(usize::try_from(runs).unwrap_or(usize::MAX));
        let seconds = format!("{:.1}", time.as_secs_f64());
        let cells = [
            name,
            result,
            &runs,
            &seconds,
            &specification.unwrap_or_default(),
        ];
        print(self.table.row(&cells));
    }

    /// Prints the notes below the table. `nodes` is the number of members that the user has chosen.
    fn finish(self, nodes: Option<usize>) {
        if self.has_bounds || nodes.is_some() {
            outln!();
        }
        if let Some(nodes) = nodes {
            let size = format!("{nodes}, unless the protocol needs more");
            print_wrapped("nodes: ", &size);
        }
        if self.has_bounds {
            print_wrapped(
                "bounds: ",
                "each seed draws a cluster with tiny limits, and about a hundred faults and \
                 requests",
            );
        }
        if self.has_specification {
            // These runs keep no record of the actions and facts of their steps, without which
            // nobody can tell which properties say anything about them.
            print_wrapped(
                "refines: ",
                "each step is checked against this specification, but steps are not compared with \
                 each other; `check` names the proved properties that apply",
            );
        }
    }
}

impl Simulate {
    /// Runs the command. Its exit status is as for `check`.
    pub(super) fn run(
        mut self,
        registry: &[Suite],
        systems: &[&dyn Simulated],
    ) -> Result<ExitCode, String> {
        self.split_citation(systems);
        let names = self.names(registry, systems);
        let chosen: Vec<Chosen<'_>> = names
            .iter()
            .map(|name| self.choose(name, registry, systems))
            .collect::<Result<_, _>>()?;
        let is_system = |one: &Chosen<'_>| matches!(one, Chosen::SystemUnderTest(_));
        let has_systems = chosen.iter().any(is_system);
        let mut table = SystemTable::new(&names);
        let mut status = Status::AsExpected;
        // The Explorer serves until Ctrl-C, which must then end the process.
        if self.explore.is_none() {
            stop_on_signals()?;
        }
        for (index, one) in chosen.into_iter().enumerate() {
            if index > 0 && !is_system(&one) {
                outln!();
            }
            status = status.max(match one {
                Chosen::SystemUnderTest(system) => self.run_system(system, &mut table)?,
                Chosen::Named(protocol, check) => self.run_models(registry, protocol, &[check])?,
                Chosen::Protocol(protocol) => self.run_protocol(registry, protocol)?,
            });
            if is_stopped() {
                break;
            }
        }
        table.finish(self.nodes.filter(|_| has_systems));
        if is_stopped() {
            outln!("Stopped by a signal, before all runs were taken.");
            status = status.max(Status::Inconclusive);
        }
        Ok(status.into())
    }

    /// Reads `SYSTEM/BUG` as two names. [`select`] does the same for the protocols of the registry.
    fn split_citation(&mut self, systems: &[&dyn Simulated]) {
        if self.model.is_none()
            && let Some((name, bug)) = self.protocol.as_ref().and_then(|name| name.split_once('/'))
            && systems.iter().any(|system| system.name() == name)
        {
            self.model = Some(bug.to_owned());
            self.protocol = Some(name.to_owned());
        }
    }

    /// The names of the protocols to simulate.
    fn names(&self, registry: &[Suite], systems: &[&dyn Simulated]) -> Vec<&str> {
        match &self.protocol {
            Some(name) => vec![name],
            None if systems.is_empty() => registry.iter().map(|protocol| protocol.name).collect(),
            None => systems.iter().map(|system| system.name()).collect(),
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
        let system = systems.iter().copied().find(|system| system.name() == name);
        if let Some(system) = system.filter(|system| self.suits(*system)) {
            if self.rounds.is_some() || self.byzantine.is_some() {
                return Err(format!(
                    "{name} draws its own requests and faults: leave out --rounds and \
                     --byzantine, or name a model"
                ));
            }
            return Ok(Chosen::SystemUnderTest(system));
        }
        let (protocol, check) =
            select(registry, name, self.model.clone()).map_err(|mut error| {
                // `list` prints neither the names nor the seeded bugs that only a simulation has.
                let bugs = system.into_iter().flat_map(Simulated::bug_names);
                let lines: String = bugs
                    .map(|(bug, about)| format!("\nIts simulation has {bug}: {about}"))
                    .collect();
                if let SelectError::Unknown(UnknownName::Protocol {
                    nearest: similar, ..
                }) = &mut error
                {
                    if let Some(bug) = system.and(self.model.as_ref()) {
                        return format!("{name} has no seeded bug called {bug:?}{lines}");
                    }
                    similar.extend(nearest(name, unlisted_names(registry, systems)));
                }
                format!("{error}{lines}")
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

    /// Simulates the models of a protocol that can have the size that is asked for, and names the
    /// others.
    fn run_protocol(&self, registry: &[Suite], protocol: &Suite) -> Result<Status, String> {
        let mut checks = Vec::new();
        let mut skipped = Vec::new();
        let mut first_refusal = None;
        for check in &protocol.models {
            match check.model().simulation_model(self.size()) {
                Ok(_) => checks.push(check),
                Err(error) if protocol.models.len() == 1 => {
                    return Err(no_verdict(protocol, check, &error));
                }
                Err(error) => {
                    skipped.push(check.name());
                    first_refusal.get_or_insert(error);
                }
            }
        }
        if let Some(error) = first_refusal.as_ref().filter(|_| checks.is_empty()) {
            return Err(format!(
                "no model of {} can be simulated with these options. For example, {error}",
                protocol.name
            ));
        }
        let status = self.run_models(registry, protocol, &checks)?;
        if let Some(error) = first_refusal.filter(|_| status == Status::AsExpected) {
            print_wrapped("not simulated: ", &skipped.join(", "));
            print_wrapped("first reason: ", &error.to_string());
        }
        Ok(status)
    }

    /// Simulates some models, which share the time, up to the first unexpected verdict.
    fn run_models(
        &self,
        registry: &[Suite],
        protocol: &Suite,
        checks: &[&Check],
    ) -> Result<Status, String> {
        let count = u32::try_from(checks.len()).unwrap_or(u32::MAX);
        let time = Duration::from_secs(self.seconds) / count;
        if checks.len() > 1 {
            print_wrapped("", &protocol.title());
            outln!();
        }
        let sampling = Sampling {
            size: self.size(),
            time: Some(time),
            keeps_going: self.keep_going,
            announce: |run| print_news(&format!("seed {} fails.", run.seed)),
            is_stopped,
            ..Sampling::of(self.seeds())
        };
        let shown = Shown {
            details: self.details,
            coverage: self.details,
        };
        let mut results = Results::new(checks.to_vec(), Method::Simulation(self.size()), shown);
        let mut outcome = Ok(Status::AsExpected);
        let mut saved = None;
        for check in checks {
            outcome = check
                .simulate(protocol.name, &sampling)
                .map_err(|error| no_verdict(protocol, check, &error))
                .map(|report| {
                    let trace = report.trace.as_ref();
                    let file = trace.map(|trace| save(None, protocol.name, &report.model, trace));
                    saved = file.and_then(|file| file.inspect_err(|why| print_error(why)).ok());
                    results.print(&report, saved.as_deref());
                    Status::of(&report)
                });
            if outcome != Ok(Status::AsExpected) || is_stopped() {
                break;
            }
        }
        results.finish();
        if let Some((file, address)) = saved.zip(self.address()) {
            let _ = explore::of_file(registry, &file, None, address)?;
        }
        outcome
    }

    /// The address of the Explorer, if the user has asked for it.
    fn address(&self) -> Option<Address> {
        let flag = "--explore";
        self.explore.map(|named| Address { named, flag })
    }

    /// Runs the seeds of a system under test, and prints its verdict.
    fn run_system(
        &self,
        system: &dyn Simulated,
        table: &mut SystemTable,
    ) -> Result<Status, String> {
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
        let mut first_failure = None;
        for seed in self.seeds() {
            runs += 1;
            match plan.run(seed) {
                Ok(more) => tally.add(&more),
                Err(failure) if self.keep_going => {
                    failures += 1;
                    print_wrapped(
                        "",
                        &format!("{name}: seed {seed} violates {}", failure.property()),
                    );
                    table.needs_header = true;
                }
                Err(failure) => {
                    failures += 1;
                    first_failure = Some(failure);
                    break;
                }
            }
            if started.elapsed() >= Duration::from_secs(self.seconds) || is_stopped() {
                break;
            }
        }
        let missing = tally.missing();
        let gap = (!missing.is_empty()).then(|| format!("never happened: {}", missing.join(", ")));
        // A cluster of a given size may be unable to have some of a protocol's rare events.
        let is_excused = runs < RUNS_MIN || self.nodes.is_some();
        let is_too_tame = gap.is_some() && !is_excused;
        let (result, status) = match (is_bug, failures) {
            (_, 0) if is_stopped() => (INCONCLUSIVE.to_owned(), Status::Inconclusive),
            (true, 0) => (NOT_CAUGHT.to_owned(), Status::Failed),
            (true, _) => (CAUGHT.to_owned(), Status::AsExpected),
            (false, 0) if is_too_tame => (ERROR.to_owned(), Status::Failed),
            (false, 0) => (
                Verdict::PassRandomRuns { runs }.to_string(),
                Status::AsExpected,
            ),
            (false, _) => (VIOLATION.to_owned(), Status::Failed),
        };
        let has_passed = !is_bug && failures == 0;
        let refined = proved.filter(|_| has_passed);
        table.print_row(name, &result, runs, started.elapsed(), refined);
        if let Some(failure) = first_failure {
            print_wrapped(
                INDENT,
                &format!("seed {} fails. Shrinking it.", failure.seed),
            );
            table.needs_header = true;
            self.show(name, plan.shrink(&failure))?;
        } else if failures > 0 {
            print_wrapped(INDENT, &format!("failing runs: {failures}"));
        }
        if !has_passed {
            return Ok(status);
        }
        table.has_bounds = true;
        if let Some(gap) = gap {
            print_wrapped(if is_excused { "    note: " } else { INDENT }, &gap);
        }
        if self.details {
            print_wrapped("    happened: ", &tally.to_string());
        }
        Ok(status)
    }

    /// Prints the shrunk failure of a system under test, and opens it in the Explorer if that is
    /// asked for.
    fn show(&self, protocol: &str, failure: Failure) -> Result<(), String> {
        outln!("\n{}", fit(&failure.to_string()));
        let Some(address) = self.address() else {
            let seed = failure.seed;
            outln!("\nTo step through the run, add: --from {seed} --explore");
            return Ok(());
        };
        if let Some(path) = failure.path {
            let session = Session::new(protocol, path.model, &path.actions, path.violated);
            let _ = serve(listen(address)?, &Catalogue::of_run(session))?;
        }
        Ok(())
    }
}
