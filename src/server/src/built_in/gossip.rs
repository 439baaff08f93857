//! The gossip store, in which each node answers from its own copy.
//!
//! `SET` and `DEL` replace the values that the node has, and `DEL` counts by those.

use quorate_machine::NodeSet;
use quorate_protocols::storage::gossip::Gossip;
use quorate_protocols::storage::gossip::client::{Rejection, Request, Siblings};
use quorate_udp::{Handle, Pending};

use super::{UNTIL_ALL_HAVE_THEM, failed, no_increment, tunable};
use crate::failure::Failure;
use crate::pipeline::{Command, Replies, parse};
use crate::service::{Json, KeyCommand, KeyReply, Served, Service};

type Outcome = Pending<Result<Option<Siblings>, Rejection>>;

pub(super) fn service() -> Service {
    let gossip = |me, members: NodeSet| Gossip::new(me, members.into());
    tunable("gossip", 1..=64, gossip, |deployment| {
        Served::batched(deployment, execute)
            .without_quorum()
            .keeping_tombstones(UNTIL_ALL_HAVE_THEM)
            .adding_data_if(|request| matches!(request, Request::Put { .. }))
    })
}

/// A node takes requests in their order, and completes each in the step that takes it. So all can
/// be under way at once, and share a flush.
async fn execute(node: &Handle<Gossip>, commands: &[Command]) -> Replies {
    let begun: Vec<_> = commands
        .iter()
        .map(|command| begin(node, command))
        .collect();
    let mut replies = Vec::new();
    for (command, begun) in commands.iter().zip(begun) {
        replies.push(match begun {
            Ok((before, outcome)) => finish(command, before, outcome).await,
            Err(failure) => Err(failure),
        });
    }
    replies
}

/// Makes the request of a command. For `DEL`, a read of the key precedes it.
fn begin(node: &Handle<Gossip>, command: &Command) -> Result<(Option<Outcome>, Outcome), Failure> {
    let context = None;
    let mut before = None;
    let request = match command.clone() {
        Command::Call(words) => parse(&words)?,
        Command::Key(KeyCommand::Get(key)) => Request::Get { key },
        Command::Key(KeyCommand::Set(key, value)) => Request::Put {
            key,
            value,
            context,
        },
        Command::Key(KeyCommand::Del(key)) => {
            before = Some(node.call(Request::Get { key: key.clone() }));
            Request::Delete { key, context }
        }
        Command::Key(KeyCommand::Incr(_)) => return Err(no_increment("gossip")),
    };
    Ok((before, node.call(request)))
}

async fn finish(
    command: &Command,
    before: Option<Outcome>,
    outcome: Outcome,
) -> Result<KeyReply, Failure> {
    let reply = outcome.await?;
    if let Command::Call(_) = command {
        return Ok(Json::of(&reply.map_err(failed)?).into());
    }
    if let Some(siblings) = reply.map_err(Failure::invalid)? {
        return only_value(&siblings.values).map(KeyReply::Value);
    }
    let Some(before) = before else {
        return Ok(KeyReply::Ok);
    };
    match before.await {
        Ok(Ok(Some(found))) => Ok(KeyReply::Integer((!found.values.is_empty()).into())),
        _ => Err(Failure::Unknown(
            "the key is deleted, but could not be read first".into(),
        )),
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
