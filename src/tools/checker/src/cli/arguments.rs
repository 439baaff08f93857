//! The commands and their arguments. The doc comments in this file are the text of `--help`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::builder::RangedU64ValueParser;
use clap::{Arg, ArgMatches, Args, CommandFactory as _, Parser, Subcommand, ValueEnum};
use quorate_drawing::terminal::WIDTH_MAX;

use crate::check::{Check, Engine, Suite};
use crate::cli::program;
use crate::cli::selection::Selection;
use crate::cli::simulate::Simulate;
use crate::traces::origin::quoted;

/// Checks distributed protocols in every reachable state of finite models, and shows how seeded
/// bugs violate them.
#[derive(Parser)]
#[command(version, max_term_width = WIDTH_MAX)]
pub(super) struct Arguments {
    #[command(subcommand)]
    pub(super) command: Option<Command>,
}

#[derive(Subcommand)]
pub(super) enum Command {
    /// List the protocols, or the properties of one protocol, its models with their bounds, and its
    /// seeded bugs. Of a large protocol, print only their names. Searches nothing.
    List {
        /// The protocol to describe, or PROTOCOL/NAME for one model or seeded bug. A program with
        /// one protocol needs none [default: list the protocols]
        protocol: Option<String>,
        /// Print a paragraph in place of each row, with the meaning of each property, and the
        /// description and the full bounds of each model.
        #[arg(long)]
        details: bool,
        /// The output format.
        #[arg(long, value_enum, default_value_t = Format::Text)]
        format: Format,
    },
    /// Search each model exhaustively, the smallest first, and compare the result with the expected
    /// one. The exit status is 1 if a check fails, and otherwise 3 if one is INCONCLUSIVE.
    Check(CheckArguments),
    /// Print a counterexample, which is a shortest one unless the output says otherwise. For a
    /// model whose properties hold, print a run in which all client requests return.
    Trace {
        /// The name of a protocol, as `list` prints it; or a saved counterexample, FILE.txt.
        protocol: String,
        /// The model or the seeded bug [default: the first model]
        model: Option<String>,
        /// Print a trace that violates this property or, for a `sometimes` property, that reaches
        /// it.
        #[arg(long, value_name = "NAME")]
        property: Option<String>,
        /// Search nothing, and print a run in which every message arrives at once and no node
        /// fails.
        #[arg(long, conflicts_with = "property")]
        fault_free: bool,
        /// The output format.
        #[arg(long, value_enum, default_value_t = TraceFormat::Diagram)]
        format: TraceFormat,
    },
    /// Write a static site on which you can step through each trace.
    Gallery {
        /// The output folder. Must be new, be empty, or hold an earlier gallery.
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Print the JSON Schema of the output of --format json.
    Schema,
    /// Open the counterexample of a model or seeded bug in stateright's Explorer. At any step you
    /// can take over, with client requests, crashes and partitions at will. A model that holds, or
    /// a protocol alone, opens at its start.
    Explore {
        #[command(flatten)]
        target: Target,
        /// The address to listen on [default: 127.0.0.1:3000, or a free port if that is in use]
        #[arg(long)]
        address: Option<SocketAddr>,
    },
    /// Run clusters that are too large to search, under random faults. Each step must keep the
    /// properties and refine the specification, and the cluster must recover. A failing run is
    /// shrunk and printed. Finds bugs, and proves nothing.
    Simulate(Simulate),
    /// Count the states of each model with and without its reductions. A model marked * is checked
    /// by subsumption, which keeps only the states with the largest sets of messages. For such a
    /// model, the gains of symmetry and of dropping obsolete messages are measured in those states.
    Reductions {
        #[command(flatten)]
        selection: Selection,
        /// Stop each count at this many states.
        #[arg(long, default_value_t = 2_000_000)]
        states: usize,
    },
    /// Test that steps are deterministic and that reductions are sound, more thoroughly than
    /// `check` does.
    Audit {
        #[command(flatten)]
        selection: Selection,
        /// Switch from breadth-first search to random walks after this many states. Each state
        /// takes about 700 bytes.
        #[arg(long, default_value_t = 200_000)]
        #[arg(value_parser = RangedU64ValueParser::<usize>::from(100..))]
        states: usize,
    },
}

/// Take the steps of saved counterexamples on the present code, without a search. The exit status
/// is 1 if one still violates a property, 3 if a step has become impossible, and otherwise 0.
#[derive(Args)]
pub(super) struct ReplayArguments {
    /// Files that `check`, `simulate` or the Explorer has saved.
    #[arg(required = true)]
    pub(super) files: Vec<PathBuf>,
}

/// One model or seeded bug, or a saved counterexample.
#[derive(Args)]
pub(super) struct Target {
    /// The name of a protocol, as `list` prints it; or a saved counterexample, FILE.txt.
    pub(super) protocol: String,
    /// The model or the seeded bug [default: the first model]
    pub(super) model: Option<String>,
}

#[derive(Parser)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(super) struct CheckArguments {
    #[command(flatten)]
    pub(super) selection: Selection,
    /// Check the deep models too, which take minutes each.
    #[arg(long)]
    pub(super) deep: bool,
    /// Continue the search after a violation, and name every property that is violated.
    #[arg(long)]
    pub(super) keep_going: bool,
    /// Visit every state of a large model. By default a state is skipped if its messages are a
    /// subset of those of an otherwise equal state.
    #[arg(long)]
    pub(super) no_subsumption: bool,
    /// Keep whole states instead of their fingerprints, which rules out hash collisions. One thread
    /// searches each model.
    #[arg(long)]
    pub(super) exact: bool,
    /// The number of threads. stateright searches a model on each. A model that would leave threads
    /// idle is shared among them, by quorate's own search [default: one for each core, and only
    /// deep or very large models are shared]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(super) workers: Option<u16>,
    /// Save the progress in this folder. After Ctrl-C or a crash, the same command resumes from
    /// there.
    #[arg(long, value_name = "DIR", conflicts_with = "exact")]
    pub(super) checkpoint: Option<PathBuf>,
    /// A file that lists the processes that search together, one host:port per line. Start all
    /// processes with the same arguments, except --process. Needs --workers, and the cargo feature
    /// `distributed-search`. Nothing is authenticated: use it on a trusted network.
    #[arg(long, requires_all = ["process", "workers"], conflicts_with = "exact")]
    pub(super) hosts: Option<PathBuf>,
    /// The index of this process in the --hosts file, counted from 0.
    #[arg(long, requires = "hosts")]
    pub(super) process: Option<usize>,
    /// Stop after finding about this many states, including those that subsumption skips. The
    /// verdict is then INCONCLUSIVE.
    #[arg(long)]
    pub(super) states: Option<usize>,
    /// Megabytes of memory for states that wait to be expanded, in quorate's own search. Further
    /// states spill to files in TMPDIR. Visited states stay in memory [default: 256]
    #[arg(long)]
    pub(super) memory: Option<usize>,
    /// Use this search for every model [default: stateright; but quorate's own for a model that is
    /// deep or turns out to be very large, and with --checkpoint, --hosts, --exact or --memory]
    #[arg(long, value_enum)]
    pub(super) engine: Option<Engine>,
    /// Record the Git commit, date, counts and time of each successful search in this JSON file.
    /// Needs a Git checkout without uncommitted changes, apart from that file.
    #[arg(long, value_name = "FILE")]
    pub(super) record: Option<PathBuf>,
    /// Save each counterexample in this folder, as PROTOCOL/MODEL.txt [default:
    /// target/counterexamples]
    #[arg(long, value_name = "DIR")]
    pub(super) save: Option<PathBuf>,
    /// Print all bounds of each verdict, the limits of its refinement, what it assumes, and the
    /// figures of its search. JSON always has them.
    #[arg(long)]
    pub(super) details: bool,
    /// Print how often each kind of action changed something.
    #[arg(long)]
    pub(super) coverage: bool,
    /// The output format.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    pub(super) format: Format,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    /// Text for people to read.
    Text,
    /// One JSON value, as the command `schema` describes it.
    Json,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum TraceFormat {
    /// The steps that matter, on one screen.
    Diagram,
    /// Every step with all its effects. Saved as FILE.txt, this text can be replayed.
    Steps,
    /// The same diagram as an image.
    Svg,
    /// One JSON value, as the command `schema` describes it.
    Json,
}

/// Adds an example to the help of each command, with names from the registry.
fn with_examples(parser: clap::Command, program: &str, registry: &[Suite]) -> clap::Command {
    let Some(first) = registry.first() else {
        return parser;
    };
    let check = first.bugs.first().or(first.models.first());
    let check = quoted(&check.map_or_default(Check::name));
    parser.mut_subcommands(|command| {
        let name = command.get_name().to_owned();
        let protocol = quoted(first.name);
        let rest = match name.as_str() {
            "gallery" | "schema" => return command,
            "trace" | "explore" => format!(" {check}"),
            "simulate" => " --nodes 9".to_owned(),
            _ => String::new(),
        };
        command.after_help(format!("Example: {program} {name} {protocol}{rest}"))
    })
}

/// The id of the hidden options `--model` and `--bug`.
const NAMING_OPTION: &str = "naming-option";

/// Lets each command that takes a model parse `--model` and `--bug`, so that
/// [`refuse_naming_options`] can show the right form. clap would only call them unexpected.
fn with_naming_options(parser: clap::Command) -> clap::Command {
    parser.mut_subcommands(|command| {
        if command
            .get_positionals()
            .all(|argument| argument.get_id() != "model")
        {
            return command;
        }
        command.arg(
            Arg::new(NAMING_OPTION)
                .long("model")
                .alias("bug")
                .hide(true),
        )
    })
}

/// Fails if the command line names a model with `--model` or `--bug`.
pub(super) fn refuse_naming_options(
    matches: &ArgMatches,
    program: &str,
    registry: &[Suite],
) -> Result<(), String> {
    let Some((command, matches)) = matches.subcommand() else {
        return Ok(());
    };
    let value = |id| matches.try_get_one::<String>(id).ok().flatten();
    let Some(model) = value(NAMING_OPTION) else {
        return Ok(());
    };
    let mut words = vec![program.to_owned(), command.to_owned()];
    if registry.len() > 1 {
        words.push(value("protocol").map_or("PROTOCOL".to_owned(), |protocol| quoted(protocol)));
    }
    words.push(quoted(model));
    Err(format!(
        "a model or a seeded bug is named without --model or --bug:\n\n    {}",
        words.join(" ")
    ))
}

/// The [`parser`](crate::cli::parser) without `replay`, whose arguments name files and no protocol.
pub(crate) fn parser_without_replay(registry: &[Suite]) -> clap::Command {
    let parser = Arguments::command().name(program()).bin_name(program());
    let parser = with_naming_options(with_examples(parser, program(), registry));
    let [only] = registry else {
        return parser;
    };
    // With only one protocol, the user may omit its name: see `select`.
    parser.mut_subcommands(|command| {
        command.mut_args(|argument| {
            if argument.is_required_set() && argument.is_positional() {
                argument.required(false).default_value(only.name)
            } else {
                argument
            }
        })
    })
}
