//! Adapts the async library `openraft` to the checker. Its own election and heartbeat timers are
//! off, and the checker's timers trigger the same actions.

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::VoteOf;
use openraft::{Config, EntryPayload, Raft, ReadPolicy};
use quorate_hosting::asynchronous::{Packet, Runtime};
use quorate_hosting::log::{Call, Entry, View};
use quorate_hosting::prelude::*;

use super::application::{Connector, Disk, Reply, Request, Store, Types};
use crate::common::{TIMEOUT, Timer, set_timer_of_role};

pub struct Glue {
    /// A seeded bug: a leader grants a read without asking a quorum.
    pub reads_locally: bool,
}

pub struct Instance {
    raft: Raft<Types, Store>,
    store: Store,
    runtime: Runtime<Request, Reply>,
}

impl Library for Glue {
    type Instance = Instance;
    type Call = Call;
    type Message = Packet<Request, Reply>;
    type Timer = Timer;
    type Durable = Disk;
    type View = View;

    fn start(&self, disk: Option<Disk>, io: &mut Io<Self>) -> Fallible<Instance> {
        let config = Config {
            enable_tick: false,
            enable_elect: false,
            enable_heartbeat: false,
            heartbeat_interval: 400,
            // The library draws from this range with `thread_rng`, so it has only one value.
            election_timeout_min: 1000,
            election_timeout_max: 1001,
            ..Config::default()
        };
        let (id, config) = (io.id().0, Arc::new(config.validate()?));
        let store = Store::new(disk.unwrap_or_else(|| Disk::new(io.nodes())));
        let (log, machine) = (store.clone(), store.clone());
        let (runtime, raft) = Runtime::start(io, async move |peers| {
            Ok(Raft::new(id, config, Connector(peers), log, machine).await?)
        })?;
        let mut instance = Instance {
            raft,
            store,
            runtime,
        };
        finish_step(&mut instance, io)?;
        Ok(instance)
    }

    fn step(&self, instance: &mut Instance, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
        let (raft, store, runtime) = (
            instance.raft.clone(),
            instance.store.clone(),
            &mut instance.runtime,
        );
        match input {
            Input::Call(call) => {
                runtime.spawn(io, call_on(raft, store, call, self.reads_locally))?
            }
            Input::Timer(Timer::Election) => {
                runtime.advance(io, TIMEOUT)?;
                runtime.spawn(io, async move { Ok(raft.trigger().elect(false).await?) })?;
            }
            Input::Timer(Timer::Heartbeat) => {
                runtime.advance(io, TIMEOUT * 2 / 5)?;
                runtime.spawn(io, async move { Ok(raft.trigger().heartbeat().await?) })?;
            }
            Input::Message(from, packet) => {
                // A node that knows a leader refuses to vote until the leader's lease has run out.
                let knows_leader = store.lock().disk.vote.is_some_and(|it| it.committed);
                if knows_leader && matches!(packet, Packet::Request(Request::Vote(_), _)) {
                    runtime.advance(io, TIMEOUT * 2)?;
                }
                runtime.receive(io, from, packet, async |request| serve(raft, request).await)?;
            }
        }
        finish_step(instance, io)
    }

    fn durable(&self, instance: &Instance) -> Option<Disk> {
        Some(instance.store.lock().disk.clone())
    }

    fn view(&self, instance: &Instance) -> View {
        let stored = instance.store.lock();
        let committed = stored.applied.iter().map(|entry| {
            let leader = entry.log_id.committed_leader_id();
            match entry.payload {
                EntryPayload::Normal(value) => Entry::Write(value),
                _ => Entry::Internal(ballot(leader.term, leader.node_id)),
            }
        });
        let own_ballot = |vote: VoteOf<Types>| ballot(vote.leader_id.term, vote.leader_id.node_id);
        View {
            leads: stored
                .disk
                .vote
                .filter(|_| instance.raft.is_leader())
                .map(own_ballot),
            committed: committed.collect(),
            // The library grants a read only after it has applied all that the read must see.
            reads: stored.reads.iter().map(|id| (*id, 0)).collect(),
        }
    }

    fn describe(&self, packet: &Self::Message) -> String {
        match packet {
            Packet::Request(request, _) | Packet::OneWay(request) => match request {
                Request::Vote(request) => format!("Vote({request})"),
                Request::Append(append) => format!("Append({})", append.clone().into_request()),
            },
            Packet::Reply(_, _, Reply::Voted(response)) => format!("Voted({response})"),
            Packet::Reply(_, _, Reply::Appended(Ok(last))) => {
                format!("Appended({:?})", last.map(|it| it.index()))
            }
            Packet::Reply(_, _, Reply::Appended(Err(error))) => format!("Refused({error})"),
        }
    }
}

fn finish_step(instance: &mut Instance, io: &mut Io<Glue>) -> Fallible {
    // The library sleeps for a microsecond before it acts on a finished write, and tokio rounds
    // that up to a millisecond. One write may lead to another.
    instance.runtime.advance(io, Duration::from_millis(5))?;
    set_timer_of_role(instance.raft.is_leader(), io);
    // After a fatal error, the library stops its tasks without a panic.
    Ok(instance
        .raft
        .metrics()
        .borrow_watched()
        .running_state
        .clone()?)
}

/// By default the library allows several leaders in a term, and orders them by their ids.
fn ballot(term: u64, leader: u64) -> u64 {
    term * 10 + leader
}

/// Makes a client's call. A node that does not lead refuses it, which is no error.
async fn call_on(raft: Raft<Types, Store>, store: Store, call: Call, locally: bool) -> Fallible {
    match call {
        Call::Write(value) => drop(raft.client_write(value).await),
        Call::Read(id) => {
            let is_granted = (locally && raft.is_leader())
                || raft
                    .ensure_linearizable(ReadPolicy::ReadIndex)
                    .await
                    .is_ok();
            if is_granted {
                store.lock().reads.push(id);
            }
        }
        Call::Add(_) | Call::Remove(_) | Call::Compact => {
            return Err("this glue has neither changes of membership nor snapshots".into());
        }
    }
    Ok(())
}

async fn serve(raft: Raft<Types, Store>, request: Request) -> Fallible<Reply> {
    Ok(match request {
        Request::Vote(request) => Reply::Voted(raft.vote(request).await?),
        Request::Append(append) => {
            Reply::Appended(raft.append_entries(append.into_request()).await?)
        }
    })
}
