//! Deploys a [`StateMachine`] of your own on Raft, in the server or inside your program.
//!
//! [`service`] gives it all commands of `raft`. To embed it, start a
//! [`RaftNode`](crate::RaftNode). For a transport of your own, start a [`deployment`] as the
//! adapter describes, and pass the handle to [`call`].
//!
//! # Upgrades
//!
//! Restart the nodes one by one with the program that has the next
//! [`VERSION`](StateMachine::VERSION). The state keeps its version meanwhile. Once `status` shows
//! the new `program_version` at every node, run `call @upgrade VERSION`, or use [`upgrade`]. A node
//! that still runs the old program then stops, and loses nothing.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_machine::State;
use quorate_protocols::consensus::raft::server::{Request, Server};
use quorate_protocols::consensus::raft::{
    Application as _, Applied, Encoded, Guard, Instruction, Panicked, Role, StateMachine,
    UserApplication,
};
use quorate_udp::{CallError, Deployment, Handle, Pending};
use serde_json::json;

use crate::failure::Failure;
use crate::memory_estimate::bytes_of;
use crate::pipeline::{Command, Replies, Session, parse};
use crate::quota::Usage;
use crate::raft::{self, COMMAND_BYTES_MAX, Settings};
use crate::raft_error::RaftError;
use crate::service::{BadSettings, Fields, Json, Served, Service};

/// One node of a cluster that replicates `S`.
pub type Replicated<S> = Server<UserApplication<S, Catching>>;

type Requested<S, G = Catching> = Request<UserApplication<S, G>>;

/// The guard that turns a panic of the state machine into an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Catching;

impl Guard for Catching {
    fn run<T>(code: impl FnOnce() -> T) -> Result<T, Panicked> {
        catch_unwind(AssertUnwindSafe(code)).map_err(|panic| {
            let formatted = panic.downcast_ref::<String>().map(String::as_str);
            let literal = panic.downcast_ref::<&str>().copied();
            let message = formatted.or(literal).unwrap_or("no message").into();
            Panicked { message }
        })
    }
}

/// Serves `S` under `name`. `CALL` takes its commands, and the words `@upgrade VERSION`.
pub fn service<S: StateMachine>(name: &str) -> Service {
    Service::with_settings(name, 1..=64, |name, settings: Settings, _| {
        let mut served = Served::batched(deployment::<S>(name, settings)?, execute_commands);
        served.adds_data = Box::new(|node, words| Box::pin(adds_data(node, words)));
        served.measure = |durable| {
            let application = raft::latest_values(durable);
            // A state of an earlier version can be reached only through its encoding.
            let state = application.get();
            Usage::of_data(state.map_or_else(|| bytes_of(&application), bytes_of))
        };
        Ok(raft::with_membership(served.status(status)))
    })
}

/// Deploys `S` under `name`. All versions of `S` can run side by side.
///
/// # Errors
///
/// If the settings are invalid.
pub fn deployment<S: StateMachine>(
    name: &str,
    settings: Settings,
) -> Result<Deployment<Replicated<S>>, BadSettings> {
    settings.deployment(name)
}

/// Executes a command, and blocks until it has the reply. The node retries the command by itself,
/// and it takes effect at most once, however often the leader changes meanwhile.
///
/// # Errors
///
/// After [`Failure::Unknown`] the command may have taken effect. After any other it has not.
pub fn call<S: StateMachine>(
    node: &Handle<Replicated<S>>,
    command: &S::Command,
) -> Result<S::Reply, Failure> {
    let prepared = prepare(node, encode::<S>(command)?, Vec::new());
    let (request, _) = prepared.wait().map_err(RaftError::of_inspection)??;
    Ok(reply(node.call(request).wait()?)?)
}

/// Like [`call`], on any async executor.
///
/// # Errors
///
/// See [`call`].
pub async fn call_async<S: StateMachine>(
    node: &Handle<Replicated<S>>,
    command: &S::Command,
) -> Result<S::Reply, Failure> {
    Ok(execute(node, command).await?)
}

/// Like [`call_async`], with a typed error, and for any [`Guard`].
///
/// # Errors
///
/// See [`RaftError`].
pub async fn execute<S: StateMachine, G: Guard>(
    node: &Handle<Server<UserApplication<S, G>>>,
    command: &S::Command,
) -> Result<S::Reply, RaftError> {
    let prepared = prepare(node, Encoded::command::<S>(command)?, Vec::new());
    let (request, _) = prepared.await.map_err(RaftError::of_inspection)??;
    let failed = match request {
        Request::Command(_) => RaftError::from,
        Request::Read(_) | Request::ReadIndex => RaftError::of_read,
    };
    reply(node.call(request).await.map_err(failed)?)
}

/// Converts the cluster's state to `version`, unless it has that or a later one. Blocks until the
/// upgrade is committed. Every node must run a program that has this version.
///
/// # Errors
///
/// If this program lacks the version, or as for [`call`]. An upgrade can safely be repeated.
pub fn upgrade<S: StateMachine>(node: &Handle<Replicated<S>>, version: u32) -> Result<(), Failure> {
    Ok(upgraded(node.call(upgrade_request(version)?).wait()?)?)
}

pub(crate) fn upgrade_request<S: StateMachine>(version: u32) -> Result<Requested<S>, RaftError> {
    let oldest = UserApplication::<S>::oldest_version();
    let latest = S::VERSION;
    if !(oldest..=latest).contains(&version) {
        return Err(RaftError::NoSuchVersion {
            version,
            oldest,
            latest,
        });
    }
    Ok(Request::Command(Instruction::Upgrade(version)))
}

pub(crate) fn upgraded<S: StateMachine>(applied: Applied<S>) -> Result<(), RaftError> {
    if applied == Applied::Done {
        return Ok(());
    }
    reply(applied).map(drop)
}

fn is_upgrade(words: &[String]) -> bool {
    words.len() > 1 && words[0] == "@upgrade"
}

/// True unless the words are an upgrade, a delete or a read.
async fn adds_data<S: StateMachine>(
    node: &Handle<Replicated<S>>,
    words: &[String],
) -> Result<bool, Failure> {
    if is_upgrade(words) {
        return Ok(false);
    }
    let command = parse(words)?;
    if !S::adds_data(&command) {
        return Ok(false);
    }
    let prepared = prepare(node, encode::<S>(&command)?, Vec::new());
    let (request, _) = prepared.await.map_err(RaftError::of_inspection)??;
    Ok(!matches!(request, Request::Read(_)))
}

/// Executes the first commands of a connection.
async fn execute_commands<S: StateMachine>(
    node: &Handle<Replicated<S>>,
    session: &mut Session,
    commands: &[Command],
) -> Replies {
    let outcome = match &commands[0] {
        Command::Call(words) if is_upgrade(words) => {
            execute_upgrade(node, session, &words[1..]).await
        }
        Command::Call(_) | Command::Key(_) => execute_batch(node, session, commands).await,
    };
    outcome.unwrap_or_else(|failure| vec![Err(failure)])
}

async fn execute_upgrade<S: StateMachine>(
    node: &Handle<Replicated<S>>,
    session: &mut Session,
    words: &[String],
) -> Result<Replies, Failure> {
    let request = upgrade_request(parse(words)?)?;
    upgraded(session.call(node, request).await?)?;
    Ok(vec![Ok(Json::of(&"Done").into())])
}

/// The error is that of the first command.
async fn execute_batch<S: StateMachine>(
    node: &Handle<Replicated<S>>,
    session: &mut Session,
    commands: &[Command],
) -> Result<Replies, Failure> {
    let (first, later) = session.parse_batch(commands, |command| match command {
        Command::Call(words) => encode::<S>(&parse(words)?),
        Command::Key(_) => Err(Command::no_keys()),
    })?;
    let (request, count) = prepare(node, first, later)
        .await
        .map_err(RaftError::of_inspection)??;
    if let Request::Read(_) = request {
        raft::settle(node, session, Instruction::Batch(Vec::new())).await?;
    }
    let applied = match session.call(node, request).await {
        Ok(Applied::Batch(applied)) => applied,
        Ok(applied) if count == 1 => vec![applied],
        Ok(_) => return Ok(vec![Err(CallError::Unknown.into()); count]),
        Err(error) => return Ok(vec![Err(error.into()); count]),
    };
    session.note_batch(count, applied.len());
    let json = |applied| Ok(Json::of(&reply(applied)?).into());
    Ok(applied.into_iter().map(json).collect())
}

fn encode<S: StateMachine>(command: &S::Command) -> Result<Encoded<S::Command>, Failure> {
    Encoded::command::<S>(command).map_err(Failure::invalid)
}

/// Makes the request for `first` and, unless that is a read, for the `later` commands up to the
/// next read. Returns it with the number of its commands. Only the node's state can tell what is a
/// read.
fn prepare<S: StateMachine, G: Guard>(
    node: &Handle<Server<UserApplication<S, G>>>,
    mut first: Encoded<S::Command>,
    later: Vec<Encoded<S::Command>>,
) -> Pending<Result<(Requested<S, G>, usize), RaftError>> {
    node.inspect(move |state, _| {
        let application = &state.volatile.raft.store.values;
        if !application.admits(&mut first) {
            let version = application.current_version();
            return Err(RaftError::OtherVersion { version });
        }
        match application.try_read(&first) {
            // In the log it would reach `apply`, where the same panic would stop every node.
            Some(Applied::ReadFailed(reason)) => return Err(RaftError::ReadFailed(reason)),
            Some(_) => return Ok((Request::Read(Instruction::Command(first)), 1)),
            None => {}
        }
        let version = application.current_version();
        let mut batch = vec![first];
        batch.extend(later.into_iter().take_while(|command| {
            command.has_form(version) && application.try_read(command).is_none()
        }));
        let count = batch.len();
        let instruction = match count {
            1 => Instruction::Command(batch.remove(0)),
            _ => Instruction::Batch(batch),
        };
        if UserApplication::<S, G>::operation_bytes(&instruction) > COMMAND_BYTES_MAX as usize {
            return Err(RaftError::TooLong {
                bytes_max: COMMAND_BYTES_MAX,
            });
        }
        Ok((Request::Command(instruction), count))
    })
}

fn reply<S: StateMachine>(applied: Applied<S>) -> Result<S::Reply, RaftError> {
    match applied {
        Applied::Reply(encoded) => encoded.reply::<S>().ok_or(RaftError::ReplyLost),
        Applied::Kept(_, kept) => reply(*kept),
        Applied::OtherVersion(version) => Err(RaftError::OtherVersion { version }),
        Applied::NotARead => Err(RaftError::NotARead),
        Applied::ReadFailed(reason) => Err(RaftError::ReadFailed(reason)),
        Applied::ReplyLost => Err(RaftError::ReplyLost),
        Applied::Done | Applied::Conflict | Applied::Forgotten | Applied::Batch(_) => {
            Err(RaftError::Unknown)
        }
    }
}

fn status<S: StateMachine>(state: &State<Replicated<S>>) -> Fields {
    let application = &state.volatile.raft.store.values;
    let mut fields = raft::status(state);
    fields.push(("state_version", json!(application.current_version())));
    fields.push(("program_version", json!(S::VERSION)));
    let mut fault = application.snapshot_fault().map(str::to_owned);
    if let Role::Leader(leader) = &state.volatile.raft.role {
        for (follower, progress) in &leader.progress {
            let stuck = progress.sending.as_ref().and_then(|sending| {
                UserApplication::transfer_fault(&sending.snapshot.store, &sending.cursor.place)
            });
            fault =
                fault.or(stuck.map(|why| format!("{follower} cannot be sent the state: {why}")));
        }
    }
    fields.extend(fault.map(|reason| ("snapshot_fault", json!(reason))));
    fields
}
