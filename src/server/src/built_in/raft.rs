//! The linearizable key-value store on Raft.
//!
//! The commands of a pipeline share a log entry, from its first write on. Reads that precede any
//! write are answered from this node's own store, after a read index.

use std::ops::Deref;
use std::slice;

use bytes::Bytes;
use quorate_machine::State;
use quorate_protocols::consensus::raft::KeyValues;
use quorate_protocols::consensus::raft::server::{Request, Server};
use quorate_protocols::values::kv::{Operation, Reply};
use quorate_sequencer::Limits;

use super::key_value;
use crate::failure::Failure;
use crate::memory_estimate::bytes_of;
use crate::pipeline::{BATCH_COMMANDS_MAX, Command, Replies};
use crate::quota::Usage;
use crate::raft::{self, Settings};
use crate::sequenced::{Batched, Done, Plan, RAFT_LIMITS, Sequenced, Task};
use crate::service::{KeyCommand, KeyReply, Served, Service};

/// The length from which a reply shares a value with the store. A shorter one is quicker to copy.
const SHARED_BYTES_MIN: usize = 4 << 10;

pub(super) fn service() -> Service {
    Service::with_settings("raft", 1..=64, |name, settings: Settings, _| {
        let served = Served::sequenced(settings.deployment(name)?, execute);
        let mut served = served.adding_data_if(key_value::adds_data);
        served.measure = |durable| Usage::of_data(bytes_of(&raft::latest_values(durable)));
        Ok(raft::with_membership(served.status(raft::status)))
    })
}

impl Batched for Server {
    type Command = Operation;
    type Result = Reply;
    type Error = Failure;

    const LIMITS: Limits = RAFT_LIMITS;
    const READ_INDEX: Option<Request> = Some(Request::ReadIndex);

    fn bytes(operation: &Operation) -> usize {
        Operation::batch_bytes(slice::from_ref(operation))
    }

    fn plan(_: &State<Self>, _: &mut Vec<Operation>) -> Result<Plan, Failure> {
        Ok(Plan::Write)
    }

    fn request(jobs: Vec<&mut Vec<Operation>>) -> Request {
        Request::Command(key_value::joined(jobs, Operation::Group))
    }

    fn results(reply: Reply) -> Option<(u64, Vec<Reply>)> {
        key_value::results(reply)
    }
}

async fn execute(node: &Sequenced<Server>, commands: &[Command]) -> Replies {
    let get = |command: &Command| match command {
        Command::Key(KeyCommand::Set(..)) => None,
        Command::Key(_) | Command::Call(_) => key_value::operation(command).ok(),
    };
    let gets = commands.iter().take(BATCH_COMMANDS_MAX).map_while(get);
    let gets: Vec<_> = gets.take_while(Operation::is_read).collect();
    if gets.is_empty() {
        return key_value::execute(node, commands).await;
    }
    // The clone shares its memory with the store, so the lookups are left to the port's thread.
    let values = node.run(Task::Read, |done| match done {
        Done::Ready(state, _) => state.volatile.raft.store.values.clone(),
        Done::Executed { .. } => unreachable!("a read is not logged"),
    });
    match values.await {
        Ok(values) => read(&values, commands, &gets),
        Err(failure) => vec![Err(failure.of_read())],
    }
}

/// Answers the first commands, whose operations are `gets`, up to one that copies a long value.
fn read(values: &KeyValues, commands: &[Command], gets: &[Operation]) -> Replies {
    let mut replies = Vec::new();
    for (command, get) in commands.iter().zip(gets) {
        let value = values.get_shared(get.key());
        let is_long = value
            .as_ref()
            .is_some_and(|value| value.len() >= SHARED_BYTES_MIN);
        match (command, value) {
            (Command::Key(_), Some(value)) if is_long => {
                replies.push(Ok(KeyReply::Shared(Bytes::from_owner(Text(value)))));
            }
            (_, value) => {
                replies.push(key_value::answer(
                    command,
                    Reply::Value(value.as_deref().cloned()),
                ));
                if is_long {
                    break;
                }
            }
        }
    }
    replies
}

/// A value of the store, as bytes.
struct Text<T>(T);

impl<T: Deref<Target = String>> AsRef<[u8]> for Text<T> {
    fn as_ref(&self) -> &[u8] {
        self.0.as_bytes()
    }
}
