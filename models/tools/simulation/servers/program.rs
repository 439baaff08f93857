//! One program for a protocol of your own: the commands of the checker, the runtime and the
//! simulator.
//!
//! A *world* is a finite model of the protocol: its nodes, clients, faults and properties.

use std::process::ExitCode;
use std::time::Duration;

use clap::{FromArgMatches as _, Subcommand};
use quorate_checker::calls::{AnsweringWorld, Answers, HistoryCheck, WorldOf};
use quorate_checker::check::{self, Check};
use quorate_checker::cli::Extras;
use quorate_checker::histories::{Limits, Operation};
use quorate_checker::value::AnyValue;
use quorate_machine::protocol::Protocol;
use quorate_server::command::{self, MemberCommand, Registry};
use quorate_server::served::{Factory, Served, own};

use crate::cli;
use crate::cluster::Subject;
use crate::recordings::Protocols;
use crate::signer::HashSigner;
use crate::workload::{HistoryError, Workload};

/// Runs the command line on this world and on `others`, and serves the world's protocol. With the
/// feature `deploy` of the crate `quorate`, this function is what `world.main()` calls.
pub fn main_of_protocol<P: Protocol>(
    world: WorldOf<P>,
    others: impl IntoIterator<Item = Check>,
) -> ExitCode {
    let protocol = world
        .machines()
        .next()
        .map(|it| it.machine().protocol.deployed());
    let members = world.len()..=64;
    main_of_world(world, others, |name| {
        let protocol = protocol.expect("a valid world has nodes");
        own::protocol(name, members, protocol, |member| {
            let signer = HashSigner(member.id);
            member.with_signer(signer)
        })
    })
}

/// As [`main_of_protocol`], but serves the machines of the factory that `factory` makes for the
/// world's name. They must take the world's calls, in JSON.
pub fn main_of_world<W: Answers, M: Served>(
    world: AnsweringWorld<W>,
    others: impl IntoIterator<Item = Check>,
    factory: impl FnOnce(&'static str) -> Factory<M>,
) -> ExitCode {
    command::begin(quorate_checker::cli::program());
    let workload = match world
        .validate()
        .map_err(String::from)
        .and_then(|()| workload(&world))
    {
        Ok(workload) => workload,
        Err(mistake) => return command::fail(command::INVALID, &mistake),
    };
    let suite = check::Suite::new(world.into(), others);
    Program::default()
        .register(factory(suite.name), workload)
        .main(&[suite])
}

/// A program with protocols of your own, which it serves and tests under faults.
///
/// Use it for a machine that is no [`Protocol`], with [`own::machine`]. The default has only the
/// built-in protocols, if the server has them.
pub struct Program {
    served: Registry,
    tested: Protocols,
}

impl Default for Program {
    fn default() -> Self {
        Self {
            served: Registry::built_in(),
            tested: Protocols::built_in(),
        }
    }
}

impl Program {
    /// Adds the protocol whose machines `factory` makes, and whose clients `workload` describes.
    /// The protocol that is added last is the default of all commands.
    #[must_use]
    pub fn register<M: Served>(self, factory: Factory<M>, workload: Workload) -> Self {
        Self {
            served: self.served.with(factory.clone()),
            tested: self.tested.with(factory, workload),
        }
    }

    /// Runs the command line on these checks, and on the program's protocols.
    pub fn main(&self, checks: &[check::Suite]) -> ExitCode {
        main(checks, &self.served, &self.tested)
    }
}

/// Derives the clients of simulated and real clusters from the clients of a world.
fn workload<W: Answers>(world: &AnsweringWorld<W>) -> Result<Workload, String> {
    let mut scripts = Vec::new();
    for (contacts, calls) in world.clients().filter(|(_, calls)| !calls.is_empty()) {
        let calls: Result<_, _> = calls
            .iter()
            .map(|call| serde_json::to_string(&call.1))
            .collect();
        let calls = calls.map_err(|why| {
            format!(
                "a call cannot be encoded as JSON ({why}): use a list of pairs in place of a map"
            )
        })?;
        scripts.push((contacts, calls));
    }
    let failures = world
        .properties()
        .iter()
        .flat_map(|it| it.failures().iter().copied());
    let specification = world.specification();
    Ok(Workload {
        scripts,
        dispensable: failures.flatten().collect(),
        check: Box::new(move |history| match &specification {
            Some(specification) => check_history::<W>(specification, history),
            None => Ok("the replies are not checked: the world has no `linearizable`".into()),
        }),
    })
}

fn check_history<W: Answers>(
    specification: &HistoryCheck<W::Request, W::Reply>,
    history: &[Operation<'_, String, String>],
) -> Result<String, HistoryError> {
    let mut values: Vec<(W::Request, _)> = Vec::new();
    for one in history {
        values.push((own::parse(one.call)?, one.reply.cloned().map(AnyValue::new)));
    }
    let typed = history
        .iter()
        .zip(&values)
        .map(|(one, (call, reply))| one.with(call, reply.as_ref()));
    // Compare replies in the JSON form that clients received, because distinct values may have the
    // same JSON.
    let form = |reply| AnyValue::new(own::to_json(&reply));
    let limits = Limits {
        time: Some(Duration::from_secs(60)),
        ..Limits::default()
    };
    let report = specification(&typed.collect::<Vec<_>>(), form, limits);
    match (report.violations.first(), report.undecided.first()) {
        (None, None) => Ok(format!("{} calls are linearizable", history.len())),
        (None, Some(open)) => Err(HistoryError::Undecided { limit: open.limit }),
        (Some(violation), _) => {
            let conflict = history
                .iter()
                .filter(|one| violation.conflict.contains(&one.id));
            let lines = conflict.map(|one| match one.returned_at.zip(one.reply) {
                Some((at, reply)) => {
                    format!("{}..{at}: {} -> {reply}", one.called_at, one.call)
                }
                None => format!("{}..: {}", one.called_at, one.call),
            });
            Err(HistoryError::NotLinearizable {
                conflict: lines.collect(),
            })
        }
    }
}

/// Checks a protocol in every state of a finite world, tests it under faults, and runs it. The
/// default command is `check`.
#[derive(Subcommand)]
enum Command {
    #[command(flatten)]
    Member(MemberCommand),
    #[command(flatten)]
    Simulator(cli::Command),
}

/// The arguments that `--help` hides, because only built-in protocols need them.
const HIDDEN: &str =
    "protocol protocols lease_drift_ms quota_bytes writes replication_factor racks";

fn main(checks: &[check::Suite], served: &Registry, tested: &Protocols) -> ExitCode {
    let program = quorate_checker::cli::program();
    command::begin(program);
    let workload = tested.subjects().next().and_then(Subject::workload);
    let has_no_calls = workload.is_some_and(|it| it.scripts.is_empty());
    let workload = workload.filter(|_| !has_no_calls);
    let call = format!(
        "'{}' --config try/n0.toml",
        workload.map_or("null", |it| it.call(0, 0))
    );
    let parser =
        Command::augment_subcommands(quorate_checker::tooling::parser_without_replay(checks));
    let parser = cli::Command::offer(MemberCommand::offer(parser, served), tested);
    let parser = parser.mut_subcommands(|command| {
        let name = command.get_name().to_owned();
        let example = match name.as_str() {
            "init" => "try",
            "serve" | "bootstrap" | "status" | "timeouts" => "--config try/n0.toml",
            "call" => &call,
            "rekey" => "try 1",
            "keygen" => "n0.key",
            "backup" | "restore" => "--config try/n0.toml backup/n0",
            "simulate-cluster" => "--seeds 100",
            "nemesis" => "--minutes 10",
            "replay" | "check-history" => "n0.recording n1.recording",
            _ => return command,
        };
        command
            .after_help(format!("Example: {program} {name} {example}"))
            .mut_args(|argument| {
                let is_hidden = HIDDEN.split(' ').any(|id| argument.get_id() == id);
                argument.hide(is_hidden)
            })
    });
    let matches = parser.get_matches();
    if !matches
        .subcommand_name()
        .is_some_and(Command::has_subcommand)
    {
        return quorate_checker::cli::execute(checks, &matches, Extras::default());
    }
    if let (true, Some(name @ ("simulate-cluster" | "nemesis"))) =
        (has_no_calls, matches.subcommand_name())
    {
        let mistake =
            format!("`{name}` checks the replies to calls: add some with `.client([..])`");
        return command::fail(command::INVALID, &mistake);
    }
    // The nemesis starts members with `serve`, and would only report that they have ended.
    if matches!(matches.subcommand_name(), Some("serve" | "nemesis"))
        && let Err(refusal) = checks
            .iter()
            .try_for_each(check::Suite::require_runtime_network)
    {
        return command::fail(command::INVALID, &refusal.to_string());
    }
    match Command::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()) {
        Command::Member(command) => command.run(served),
        Command::Simulator(command) => command.run(checks, tested),
    }
}
