//! The database, on a ring that can change.
//!
//! A node stamps each request with its own wall clock, as Cassandra does. If that clock is set
//! back, the machine's hybrid clock still keeps the node's stamps in order.

use std::time::SystemTime;

use quorate_machine::{NodeId, NodeSet, State};
use quorate_protocols::storage::rebalance::client::{Rejection, Request, Timed};
use quorate_protocols::storage::rebalance::{Durable, FACTOR, Rebalance};
use quorate_protocols::values::kv::Reply;
use quorate_udp::{CallError, Deployment, Handle};
use serde::{Deserialize, Serialize};

use super::timeouts::Timeouts;
use super::{UNTIL_ALL_HAVE_THEM, failed, key_value, no_increment};
use crate::failure::Failure;
use crate::memory_estimate::{ENTRY_BYTES, bytes_of};
use crate::pipeline::{Command, parse};
use crate::quota::Usage;
use crate::service::{BadSettings, Fields, KeyCommand, KeyReply, Served, Service};

/// All nodes must agree on these for ever, apart from the timeouts.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Settings {
    writes: Writes,
    /// The number of replicas of a key. The default is 3, or all members if there are fewer.
    replication_factor: Option<u32>,
    /// The number of nodes, those with the highest ids, that begin outside the ring and may join
    /// it. Without spares the ring never changes, and only then are tombstones collected.
    spares: usize,
    /// The name of each node's rack, in the order of the ids. By default all share one rack.
    racks: Vec<String>,
    timeouts: Timeouts,
}

/// The way in which the replicas order the writes of a key.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Writes {
    /// By the clocks of the nodes that take them. A config file without `writes` means this.
    #[default]
    LastWriteWins,
    /// By Paxos, which makes every request linearizable whatever the clocks say. `init` chooses
    /// this.
    Agreed,
}

pub(super) fn service() -> Service {
    Service::with_settings("database", 1..=64, |name, settings: Settings, founders| {
        let members = NodeSet::first(founders.saturating_sub(settings.spares));
        let quorum = factor(&settings, members) as usize / 2 + 1;
        let mut served = Served::new(
            deployment(name, &settings, founders)?,
            async move |node, words| {
                let reply = call(node, words.parse()?).await?;
                key_value::json(&reply.map_err(|rejection| explain(rejection, settings.writes))?)
            },
        );
        let execute = async move |node: &_, command| execute(node, settings.writes, command).await;
        served.measure = measure;
        served.leaves_record = leaves_promise;
        let tombstones = match settings.spares {
            0 => UNTIL_ALL_HAVE_THEM,
            _ => "for ever, since the ring has spares",
        };
        let ring = move |state: &State<Rebalance>| {
            let view = state.durable.view.as_ref();
            view.map_or(members, |view| view.next().members())
        };
        Ok(served
            .keys(execute)
            .needing(move |state, _| (ring(state), quorum))
            .keeping_tombstones(tombstones)
            .adding_data_if(adds_data)
            .status(fields))
    })
    .with_initial_setting("writes", "agreed")
}

fn adds_data(request: &Request) -> bool {
    match request {
        Request::Put { .. } | Request::CompareAndSwap { .. } | Request::Increment { .. } => true,
        Request::Write { writes, .. } => writes.iter().any(|(_, value)| value.is_some()),
        Request::Get { .. }
        | Request::Read { .. }
        | Request::Delete { .. }
        | Request::Join { .. }
        | Request::Leave { .. } => false,
    }
}

/// Even a read of an absent key needs a ballot, whose promise only a collection removes.
fn measure(durable: Durable) -> Usage {
    let database = &durable.database;
    let promises = database.promises.iter();
    let bare = promises.filter(|(key, _)| !database.table.cells.contains_key(*key));
    let of_reads = bare.map(|entry| ENTRY_BYTES + bytes_of(&entry)).sum();
    Usage {
        of_data: bytes_of(&durable) - of_reads,
        of_reads,
    }
}

/// True if a command might leave the promise of a key that has no value.
fn leaves_promise(state: &State<Rebalance>, command: &Command) -> bool {
    let key = match command {
        Command::Key(KeyCommand::Get(key) | KeyCommand::Del(key)) => key.clone(),
        Command::Key(KeyCommand::Set(..) | KeyCommand::Incr(_)) => return false,
        Command::Call(words) => match parse(words) {
            Ok(
                Request::Get { key }
                | Request::Delete { key }
                | Request::CompareAndSwap {
                    key,
                    expected: Some(_),
                    ..
                },
            ) => key,
            Ok(_) | Err(_) => return false,
        },
    };
    let database = &state.durable.database;
    !database.table.cells.contains_key(&key) && !database.promises.contains_key(&key)
}

fn factor(settings: &Settings, members: NodeSet) -> u32 {
    let default = u32::try_from(members.len()).map_or(FACTOR, |count| count.min(FACTOR));
    settings.replication_factor.unwrap_or(default)
}

/// The machine knows no config file, so its own text names no setting.
fn explain(rejection: Rejection, writes: Writes) -> Failure {
    match (rejection, writes) {
        (Rejection::OtherMode, Writes::Agreed) => failed(
            "this cluster has `writes = \"agreed\"`, and so no batches or consistency levels: use \
             Get, Put and Delete, or create a cluster with `init --set writes=last-write-wins`",
        ),
        (Rejection::OtherMode, Writes::LastWriteWins) => failed(
            "CompareAndSwap and Increment need a cluster with `writes = \"agreed\"`, and in this \
             one the last write wins",
        ),
        _ => failed(rejection),
    }
}

fn deployment(
    name: &str,
    settings: &Settings,
    founders: usize,
) -> Result<Deployment<Rebalance>, BadSettings> {
    if settings.spares >= founders {
        return Err(BadSettings(format!(
            "`spares` must be less than the {founders} nodes, so that the ring has a member"
        )));
    }
    let members = NodeSet::first(founders - settings.spares);
    let spares = NodeSet::first(founders).difference(members);
    let factor = factor(settings, members);
    let racks = racks(&settings.racks, founders)?;
    let writes = settings.writes;
    let parameters = (writes, factor, spares, racks.clone());

    let build = move |me| Rebalance::in_racks(me, members, spares, factor, racks.clone());
    if build(NodeId(0)).is_err() {
        return Err(BadSettings(format!(
            "`replication_factor` must be from 1 to {}, the number of nodes that are not spares",
            members.len()
        )));
    }
    let deployment = settings
        .timeouts
        .clone()
        .deploy(name, founders, move |me, _| {
            let machine = build(me).expect("the ring is the same for all nodes, and was checked");
            match writes {
                Writes::LastWriteWins => machine,
                Writes::Agreed => machine.with_agreement(),
            }
        })?;
    Ok(deployment.parameters(&parameters).parameter_names(&[
        "writes",
        "replication_factor",
        "spares",
        "racks",
    ]))
}

/// The nodes of each rack, with the racks in the order of their first nodes.
fn racks(names: &[String], founders: usize) -> Result<Vec<NodeSet>, BadSettings> {
    let all = NodeSet::first(founders);
    if names.is_empty() {
        return Ok(vec![all]);
    }
    if names.len() != founders {
        return Err(BadSettings(format!(
            "`racks` must name the rack of each of the {founders} nodes, spares included"
        )));
    }
    let mut racks = Vec::new();
    for name in names {
        let mates = all.iter().zip(names).filter(|(_, other)| *other == name);
        let rack = mates.map(|(node, _)| node).collect();
        if !racks.contains(&rack) {
            racks.push(rack);
        }
    }
    Ok(racks)
}

async fn call(
    node: &Handle<Rebalance>,
    request: Request,
) -> Result<Result<Reply, Rejection>, CallError> {
    let since_1970 = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let now = u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX);
    node.call(Timed { now, request }).await
}

async fn execute(
    node: &Handle<Rebalance>,
    writes: Writes,
    command: KeyCommand,
) -> Result<KeyReply, Failure> {
    let call = async |request| call(node, request).await?.map_err(Failure::invalid);
    let request = match command.clone() {
        KeyCommand::Get(key) => Request::Get { key },
        KeyCommand::Set(key, value) => Request::Put { key, value },
        // Where the last write wins, a delete does not learn what it has replaced.
        KeyCommand::Del(key) if writes == Writes::LastWriteWins => {
            let before = call(Request::Get { key: key.clone() }).await;
            let had_value = before.map_err(Failure::of_read)? != Reply::Value(None);
            call(Request::Delete { key }).await?;
            return Ok(KeyReply::Integer(had_value.into()));
        }
        KeyCommand::Del(key) => Request::Delete { key },
        KeyCommand::Incr(_) => return Err(no_increment("database")),
    };
    key_value::key_reply(&command, call(request).await?)
}

/// The ring is shown once it has changed. A change is complete when its step is `Settled`.
fn fields(state: &State<Rebalance>) -> Fields {
    let durable = &state.durable;
    let mut fields = vec![("stored_keys", durable.database.table.cells.len().into())];
    if let Some(view) = &durable.view {
        let members = view.next().members();
        fields.push(("ring", members.iter().map(|node| node.0).collect()));
        fields.push(("ring_step", format!("{:?}", view.stage().step).into()));
    }
    fields
}
