//! The linearizable key-value store on Raft.
//!
//! The commands of a pipeline share a log entry, from its first write on. Reads that precede any
//! write are answered from this node's own store, after a read index.

use std::ops::Deref;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_protocols::consensus::raft::KeyValues;
use quorate_protocols::consensus::raft::server::{Request, Server};
use quorate_protocols::values::kv::{Operation, Reply};
use quorate_udp::Handle;
use tokio::sync::OnceCell;

use super::groups::{self, Groups};
use super::key_value;
use crate::failure::Failure;
use crate::memory_estimate::bytes_of;
use crate::pipeline::{Command, Replies, Session};
use crate::quota::Usage;
use crate::raft::{self, Settings};
use crate::service::{KeyCommand, KeyReply, Served, Service};

/// The limit on a batch of several commands, in bytes.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// The length from which a reply shares a value with the store. A shorter one is quicker to copy.
const SHARED_BYTES_MIN: usize = 4 << 10;

pub(super) fn service() -> Service {
    Service::with_settings("raft", 1..=64, |name, settings: Settings, _| {
        let reads = Reads::default();
        let groups = Groups::new(BATCH_BYTES_MAX);
        let mut served = Served::batched(
            settings.deployment(name)?,
            async move |node, session, commands| {
                execute(node, &reads, &groups, session, commands).await
            },
        )
        .adding_data_if(key_value::adds_data);
        served.measure = |durable| Usage::of_data(bytes_of(&raft::latest_values(durable)));
        Ok(raft::with_membership(served.status(raft::status)))
    })
}

async fn execute(
    node: &Handle<Server>,
    reads: &Reads,
    groups: &Groups,
    session: &mut Session,
    commands: &[Command],
) -> Replies {
    let get = |command: &Command| match command {
        Command::Key(KeyCommand::Set(..)) => None,
        Command::Key(_) | Command::Call(_) => key_value::operation(command).ok(),
    };
    let gets: Vec<_> = commands
        .iter()
        .map_while(get)
        .take_while(Operation::is_read)
        .collect();
    let call = async |session: &mut Session, operation| {
        Ok(session.call(node, Request::Command(operation)).await?)
    };
    if gets.is_empty() {
        return groups.execute(session, commands, call).await;
    }
    let settle = async {
        groups::settle(session, call).await?;
        raft::settle(node, session, Operation::Batch([].into())).await
    };
    let values = match settle.await {
        Ok(()) => reads.current_values(node).await,
        Err(failure) => Err(failure),
    };
    match values {
        Ok(values) => read(&values, commands, &gets),
        Err(failure) => vec![Err(failure); gets.len()],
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

/// Lets the reads of all connections share requests for a read index. One is under way at a time,
/// and the reads that arrive meanwhile share the next.
#[derive(Default)]
struct Reads {
    /// The outcome of the request that has not begun yet.
    next: Mutex<Arc<OnceCell<Result<KeyValues, Failure>>>>,
    under_way: tokio::sync::Mutex<()>,
}

impl Reads {
    /// The store, with every write that was complete when this function was called.
    async fn current_values(&self, node: &Handle<Server>) -> Result<KeyValues, Failure> {
        let next = || self.next.lock().expect("nothing panics under this lock");
        let outcome = Arc::clone(&next());
        let request = async || {
            let _turn = self.under_way.lock().await;
            // A read that arrives from now on may follow a write that this request does not see.
            *next() = Arc::default();
            node.call(Request::ReadIndex).await?;
            let values = node.inspect(|state, _| state.volatile.raft.store.values.clone());
            Ok(values.await?)
        };
        outcome
            .get_or_init(request)
            .await
            .clone()
            .map_err(Failure::of_read)
    }
}
