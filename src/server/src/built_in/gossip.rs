//! The gossip store, in which each node answers from its own copy.
//!
//! `SET` and `DEL` replace the values that the node has. `DEL` replies `OK` in place of a count,
//! because the node cannot know whether the key has a value elsewhere.

use quorate_machine::NodeSet;
use quorate_protocols::storage::gossip::Gossip;
use quorate_protocols::storage::gossip::client::Request;
use quorate_udp::Handle;

use super::{fallible, no_increment, tunable};
use crate::failure::Failure;
use crate::service::{KeyCommand, KeyReply, Service};

pub(super) fn service() -> Service {
    let gossip = |me, members: NodeSet| Gossip::new(me, members.into());
    tunable("gossip", 1..=64, gossip, |deployment| {
        fallible(deployment).keys(execute)
    })
}

fn execute(node: &Handle<Gossip>, command: KeyCommand) -> Result<KeyReply, Failure> {
    let context = None;
    let request = match command {
        KeyCommand::Get(key) => Request::Get { key },
        KeyCommand::Set(key, value) => Request::Put {
            key,
            value,
            context,
        },
        KeyCommand::Del(key) => Request::Delete { key, context },
        KeyCommand::Incr(_) => return Err(no_increment("gossip")),
    };
    match node.call(request).wait()?.map_err(Failure::invalid)? {
        Some(siblings) => only_value(&siblings.values).map(KeyReply::Value),
        None => Ok(KeyReply::Ok),
    }
}

/// `GET` has room for one value, and to pick one of several would hide an acknowledged write.
fn only_value(values: &[String]) -> Result<Option<String>, Failure> {
    let first = values.first();
    if values.iter().any(|value| Some(value) != first) {
        return Err(Failure::Failed(format!(
            "concurrent writes have left {} values: `CALL Get` shows them, and SET replaces them",
            values.len()
        )));
    }
    Ok(first.cloned())
}
