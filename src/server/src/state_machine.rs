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

mod batches;

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_machine::State;
use quorate_protocols::consensus::raft::server::{Request, Server};
use quorate_protocols::consensus::raft::{
    Applied, Encoded, GROUP_BYTES, Guard, Instruction, Panicked, Role, StateMachine,
    UserApplication,
};
use quorate_udp::{Deployment, Handle, Pending};
use serde_json::json;

use crate::failure::Failure;
use crate::memory_estimate::bytes_of;
use crate::pipeline::parse;
use crate::quota::Usage;
use crate::raft::{self, COMMAND_BYTES_MAX, Settings};
use crate::raft_error::RaftError;
use crate::service::{BadSettings, Fields, Served, Service};
pub(crate) use batches::{Order, call_until};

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
        let mut served = Served::sequenced(deployment::<S>(name, settings)?, batches::execute);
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
    let prepared = prepare(node, encode::<S>(command)?);
    let request = prepared.wait().map_err(RaftError::of_inspection)??;
    Ok(reply(node.call(request).wait()?)?)
}

/// Like [`call`], on any async executor, with a typed error, and for any [`Guard`]. Each call takes
/// a log entry of its own, whereas those of a [`RaftNode`](crate::RaftNode) share entries.
///
/// # Errors
///
/// See [`RaftError`].
pub async fn execute<S: StateMachine, G: Guard>(
    node: &Handle<Server<UserApplication<S, G>>>,
    command: &S::Command,
) -> Result<S::Reply, RaftError> {
    let prepared = prepare(node, Encoded::command::<S>(command)?);
    let request = prepared.await.map_err(RaftError::of_inspection)??;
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
    require_version::<S>(version)?;
    let request = Request::Command(Instruction::Upgrade(version));
    Ok(upgraded(node.call(request).wait()?)?)
}

pub(crate) fn require_version<S: StateMachine>(version: u32) -> Result<(), RaftError> {
    let oldest = UserApplication::<S>::oldest_version();
    let latest = S::VERSION;
    if !(oldest..=latest).contains(&version) {
        return Err(RaftError::NoSuchVersion {
            version,
            oldest,
            latest,
        });
    }
    Ok(())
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
    let prepared = prepare(node, encode::<S>(&command)?);
    let request = prepared.await.map_err(RaftError::of_inspection)??;
    Ok(!matches!(request, Request::Read(_)))
}

fn encode<S: StateMachine>(command: &S::Command) -> Result<Encoded<S::Command>, Failure> {
    Encoded::command::<S>(command).map_err(Failure::invalid)
}

/// Makes the request for a single command.
fn prepare<S: StateMachine, G: Guard>(
    node: &Handle<Server<UserApplication<S, G>>>,
    mut command: Encoded<S::Command>,
) -> Pending<Result<Requested<S, G>, RaftError>> {
    node.inspect(move |state, _| {
        let is_read = admit(&state.volatile.raft.store.values, &mut command)?;
        let instruction = Instruction::Command(command);
        Ok(if is_read {
            Request::Read(instruction)
        } else {
            Request::Command(instruction)
        })
    })
}

/// Prepares a command for the log, and returns true if it is a read. Only the state can tell that.
fn admit<S: StateMachine, G: Guard>(
    application: &UserApplication<S, G>,
    command: &mut Encoded<S::Command>,
) -> Result<bool, RaftError> {
    if !application.admits(command) {
        let version = application.current_version();
        return Err(RaftError::OtherVersion { version });
    }
    match application.try_read(command) {
        // In the log it would reach `apply`, where the same panic would stop every node.
        Some(Applied::ReadFailed(reason)) => Err(RaftError::ReadFailed(reason)),
        Some(_) => Ok(true),
        None if command.bytes() + GROUP_BYTES > COMMAND_BYTES_MAX as usize => {
            Err(RaftError::TooLong {
                bytes_max: COMMAND_BYTES_MAX,
            })
        }
        None => Ok(false),
    }
}

pub(crate) fn reply<S: StateMachine>(applied: Applied<S>) -> Result<S::Reply, RaftError> {
    match applied {
        Applied::Reply(encoded) => encoded.reply::<S>().ok_or(RaftError::ReplyLost),
        Applied::Kept(_, kept) => reply(*kept),
        Applied::OtherVersion(version) => Err(RaftError::OtherVersion { version }),
        Applied::NotARead => Err(RaftError::NotARead),
        Applied::ReadFailed(reason) => Err(RaftError::ReadFailed(reason)),
        Applied::ReplyLost => Err(RaftError::ReplyLost),
        Applied::OtherTerm(term) => Err(RaftError::OtherTerm { term: term.0 }),
        Applied::Done
        | Applied::Conflict
        | Applied::Forgotten
        | Applied::Batch(_)
        | Applied::Group(..) => Err(RaftError::Unknown),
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
