//! The quorum register (ABD).
//!
//! A register has no delete, so `DEL` writes the empty value, and `GET` takes that for none. A
//! write does not learn what it has overwritten, so `DEL` reads the key first.

use quorate_machine::{NodeSet, Quorums};
use quorate_protocols::storage::quorum_register::Register;
use quorate_protocols::storage::quorum_register::client::Request;
use quorate_udp::Handle;
use serde::Deserialize;

use super::timeouts::Timeouts;
use super::{FOR_EVER, fallible, no_increment};
use crate::failure::Failure;
use crate::service::{BadSettings, KeyCommand, KeyReply, Service};

/// All nodes must agree on the sizes of quorums, each of which is a majority by default.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Settings {
    read_quorum: Option<usize>,
    write_quorum: Option<usize>,
    timeouts: Timeouts,
}

pub(super) fn service() -> Service {
    Service::with_settings(
        "quorum_register",
        1..=64,
        |name, settings: Settings, founders| {
            let members = NodeSet::first(founders);
            let read = settings.read_quorum.unwrap_or(members.majority());
            let write = settings.write_quorum.unwrap_or(members.majority());
            let quorums = Quorums::new(members, read, write)
                .map_err(|error| BadSettings(error.to_string()))?;
            let register = move |me, _| Register::new(me, quorums);
            let deployment = settings.timeouts.deploy(name, founders, register)?;
            let deployment = deployment.parameters(&(read, write));
            let served = fallible(deployment.parameter_names(&["read", "write"])).keys(execute);
            let served = served.needing(move |_, all| (all, read.max(write)));
            Ok(served.keeping_tombstones(FOR_EVER).adding_data_if(
                |request| matches!(request, Request::Put { value, .. } if !value.is_empty()),
            ))
        },
    )
}

async fn execute(node: &Handle<Register>, command: KeyCommand) -> Result<KeyReply, Failure> {
    let call = async |request| node.call(request).await?.map_err(Failure::invalid);
    let put = async |key, value| call(Request::Put { key, value }).await;
    let get = async |key| {
        let value = call(Request::Get { key }).await.map_err(Failure::of_read);
        value.map(|value| value.filter(|value| !value.is_empty()))
    };
    match command {
        KeyCommand::Get(key) => get(key).await.map(KeyReply::Value),
        KeyCommand::Set(_, value) if value.is_empty() => Err(Failure::invalid(
            "the register cannot hold an empty value, which marks a deleted key",
        )),
        KeyCommand::Set(key, value) => put(key, value).await.map(|_| KeyReply::Ok),
        KeyCommand::Del(key) => {
            let had_value = get(key.clone()).await?.is_some();
            if had_value {
                put(key, String::new()).await?;
            }
            Ok(KeyReply::Integer(had_value.into()))
        }
        KeyCommand::Incr(_) => Err(no_increment("quorum_register")),
    }
}
