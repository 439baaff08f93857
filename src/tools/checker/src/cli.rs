//! The checker's command line. A program's `main` only has to call [`main`] with its *registry*:
//! the list of its protocols, each with its models and its seeded bugs.
//!
//! This file passes each command to the module of the same name. `arguments.rs` defines the
//! commands, and `selection.rs` finds the protocols and the checks that they name.
#![warn(clippy::print_stdout, clippy::print_stderr)] // They panic if the disk is full.

pub(crate) mod arguments;
mod audit;
pub(crate) mod check;
mod explore;
mod interrupt;
mod list;
pub(crate) mod printing;
pub(crate) mod progress;
mod reductions;
mod results;
pub(crate) mod saved_traces;
mod selection;
mod simulate;
mod totals;
mod trace;
mod verdict;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::{ArgMatches, Args as _, FromArgMatches as _, Parser as _};
use quorate_checker_core::tooling::{DynModel, guarded};
use quorate_drawing::terminal::fit;
use quorate_simulation::Simulated;
use quorate_text::output::{notify, print};
use signal_hook::consts::SIGPIPE;
use signal_hook::flag;

use crate::check::{Check, Suite};
use crate::cli::arguments::{
    Arguments, CheckArguments, Command, ReplayArguments, Target, parser_without_replay,
    refuse_naming_options,
};
use crate::cli::explore::Address;
use crate::cli::printing::print_error;
use crate::cli::saved_traces::{is_trace, replay_traces};
use crate::cli::selection::require_distinct_names;
pub use crate::cli::selection::{SelectError, UnknownName, find, find_check, select};
pub use crate::cli::simulate::with_simulations;
use crate::presentation::export::{ExportError, export, render, schema};
use crate::traces::origin::{quoted, set_program};

/// Runs the command line on these protocols.
///
/// The exit code is 0 if every result is as expected, and 1 if some result is not. It is 2 if the
/// arguments are bad, or if a mistake in a model or a protocol leaves a check without a verdict. It
/// is 3 if nothing has failed, but some search is inconclusive.
pub fn main(registry: &[Suite]) -> ExitCode {
    execute(registry, &parse(parser(registry)), Extras::default())
}

/// The shell command that started this program, as traces and help texts print it.
pub fn program() -> &'static str {
    let path = std::env::args_os().next().unwrap_or_default();
    set_program(&quoted(&path.to_string_lossy()))
}

/// Returns the argument parser that [`main`] uses, so that a program can add commands of its own.
pub fn parser(registry: &[Suite]) -> clap::Command {
    let example = format!("Example: {} replay FILE.txt", program());
    let replay = ReplayArguments::augment_args(clap::Command::new("replay"));
    parser_without_replay(registry).subcommand(replay.after_help(example).display_order(2))
}

/// Parses the arguments of this process as clap's `get_matches` does, but wraps an error that is
/// wider than the terminal.
pub fn parse(parser: clap::Command) -> ArgMatches {
    parser.try_get_matches().unwrap_or_else(|error| {
        let message = error.to_string();
        let wrapped = fit(&message);
        if !error.use_stderr() || wrapped == message {
            error.exit();
        }
        notify(wrapped.trim_end());
        std::process::exit(error.exit_code())
    })
}

/// A function that writes the gallery, a static site with the traces of these protocols, into a
/// folder.
pub type Gallery = fn(&[Suite], &Path) -> Result<(), ExportError>;

/// The parts that a program can add to the commands. The default has none.
#[derive(Clone, Copy, Default)]
pub struct Extras<'a> {
    /// The function of the command `gallery`. Without one, the command runs the program
    /// `quorate-gallery`, so that the caller need not compile the gallery.
    pub gallery: Option<Gallery>,
    /// The protocols that `simulate` runs with clusters and clients of their own, and not in a
    /// simulation model.
    pub subjects: &'a [&'a dyn Simulated],
    /// A folder with the counterexample of each seeded bug, as `PROTOCOL/BUG.txt`. The Explorer
    /// shows these, and searches only for one that is missing or no longer fits. `list` says how to
    /// open them.
    pub traces: Option<&'a Path>,
}

/// Runs the command that [`parser`] has parsed into `matches`. The default command is `check`.
pub fn execute(registry: &[Suite], matches: &ArgMatches, extras: Extras<'_>) -> ExitCode {
    // Rust ignores SIGPIPE, so `cargo model check | head` would search on after its reader has
    // gone.
    let _ = flag::register_conditional_default(SIGPIPE, Arc::new(AtomicBool::new(true)));
    let check_all = || Command::Check(CheckArguments::parse_from([program()]));
    let done = guarded(|| {
        if let Some(("replay", matches)) = matches.subcommand() {
            let arguments = ReplayArguments::from_arg_matches(matches);
            let files = arguments.unwrap_or_else(|error| error.exit()).files;
            return Ok(replay_traces(registry, &files)?);
        }
        refuse_naming_options(matches, program(), registry)?;
        let arguments = Arguments::from_arg_matches(matches).unwrap_or_else(|error| error.exit());
        run(
            registry,
            arguments.command.unwrap_or_else(check_all),
            extras,
        )
    });
    done.unwrap_or_else(|error| Err(error.into()))
        .unwrap_or_else(|problem| {
            print_error(&problem);
            ExitCode::from(2)
        })
}

fn gallery_by_program(registry: &[Suite], out: &Path) -> Result<(), ExportError> {
    export(registry, None, out)?;
    render(std::process::Command::new("quorate-gallery").arg(out))
}

/// Gives a model a command line, so that a program's `main` can be `model.main()`.
pub trait Main: Into<DynModel> {
    /// Runs the command line on this model.
    fn main(self) -> ExitCode {
        self.main_with([])
    }

    /// Runs the command line on this model and on further models and seeded bugs.
    fn main_with(self, others: impl IntoIterator<Item = Check>) -> ExitCode {
        main(&[Suite::new(self.into(), others)])
    }
}

impl<W: Into<DynModel>> Main for W {}

fn run(registry: &[Suite], command: Command, extras: Extras<'_>) -> Result<ExitCode, String> {
    registry.iter().try_for_each(require_distinct_names)?;
    let selected = |target: Target| select(registry, &target.protocol, target.model);
    let listening = |named| Address {
        named,
        flag: "--address",
    };
    match command {
        Command::Gallery { out } => extras.gallery.unwrap_or(gallery_by_program)(registry, &out)
            .map(|()| ExitCode::SUCCESS)
            .map_err(|error| error.to_string()),
        Command::Schema => {
            print(schema());
            Ok(ExitCode::SUCCESS)
        }
        Command::List {
            protocol,
            details,
            format,
        } => list::list(
            registry,
            protocol.as_deref(),
            format,
            details,
            extras.traces,
        ),
        Command::Check(arguments) => check::check(registry, &arguments),
        Command::Trace {
            protocol, format, ..
        } if is_trace(protocol.as_ref()) => trace::of_file(registry, protocol.as_ref(), format),
        Command::Trace {
            protocol,
            model,
            fault_free: true,
            format,
            ..
        } => Ok(trace::fault_free(
            select(registry, &protocol, model)?,
            format,
        )),
        Command::Trace {
            protocol,
            model,
            property,
            format,
            ..
        } => trace::trace(select(registry, &protocol, model)?, property, format),
        Command::Explore { target, address } if is_trace(target.protocol.as_ref()) => {
            explore::of_file(
                registry,
                target.protocol.as_ref(),
                extras.traces,
                listening(address),
            )
        }
        Command::Explore { target, address } => {
            // The name of the only protocol is also the default, and so asks for no special model.
            let is_named = target.model.is_some() || find(registry, &target.protocol).is_err();
            let is_only = registry.len() == 1;
            explore::explore(
                selected(target)?,
                is_named,
                is_only,
                extras.traces,
                listening(address),
            )
        }
        Command::Simulate(simulate) => simulate.run(registry, extras.subjects),
        Command::Reductions { selection, states } => {
            reductions::reductions(registry, &selection, states)
        }
        Command::Audit { selection, states } => audit::audit(registry, &selection, states),
    }
}
