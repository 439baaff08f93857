//! A world that takes the commands of Redis through Raft and its snapshots.

use quorate_consensus::pbft;
use quorate_consensus::raft::Timer::Election;
use quorate_consensus::raft::server::{Server, Timer};
use quorate_values::kv::{Operation, RequestId};
use quorate_values::transaction::{Action, Batch, Condition, Expiry, Step};

use super::commands::{on, set};
use super::{Model, PREFIX, raft, raft_call, world};
use crate::prelude::*;
use crate::raft::picture::of_server;

/// A batch of one transaction at the time `now`. The batch goes through the log if it writes.
fn at(now: u64, steps: &[Step]) -> Operation {
    Operation::Batch(Batch::new(now, [steps.into()].into()))
}

/// Adds a client that calls this node.
fn with_client(world: Model<Server>, node: u64, script: Vec<Operation>) -> Model<Server> {
    let client = world.clients().count() as u64;
    let calls = (1..).zip(script).map(|(serial, operation)| {
        raft_call(pbft::Call {
            call_id: client * 10 + serial,
            request_id: RequestId::new(client, serial),
            operation,
        })
    });
    world.client_at(NodeId(node), calls)
}

/// One member takes a snapshot after every second entry, and may crash once.
pub(super) fn snapshots() -> Model<Server> {
    let all = NodeSet::first(1);
    let member = Variant::correct(<Server>::deployed(NodeId(0), all, 2, None));
    let binary = b"\xff\x01x";
    let script = vec![
        at(
            0,
            &[on("x", set("1", Expiry::In(5))), on(binary, Action::Watch)],
        ),
        at(
            1,
            &[
                on("x", Action::Append("0".into())),
                on("x", Action::TimeToLive),
            ],
        ),
        at(
            2,
            &[
                on(binary, Action::Unchanged(1)),
                on(binary, set(binary, Expiry::Never)),
            ],
        ),
        at(
            3,
            &[on("x", Action::Expire(Condition::Later, Expiry::At(8)))],
        ),
        at(
            7,
            &[
                on("", Action::Scan(9, "*x".into())),
                on("x", Action::Deadline),
            ],
        ),
        at(9, &[on("x", Action::Increment(1)), on("", Action::Count)]),
    ];
    let world = world(vec![member], &[], raft_call, 0, Duration::from_secs(2))
        .picture(|node| of_server(node.durable, node.volatile));
    let world = with_client(world, 0, script);
    let delete = at(4, &[on("x", Action::Delete(Condition::Expiring))]);
    with_client(world, 0, vec![delete])
        .timers_fire_if("only the election timer fires", |_, timer| {
            *timer == Timer::Raft(Election)
        })
        .never(kind!(fire Timer::GiveUp))
        .never(kind!(fire Timer::Raft, raft::Timer::Heartbeat))
        .never(kind!(fire Timer::Raft, raft::Timer::Quorum))
        .crashes(all, 1)
        .begins_after("n0 elects itself", &PREFIX[..1])
        .sometimes("a snapshot holds a deadline", |it| {
            let mut keyspaces = it
                .durable_states()
                .map(|(_, durable)| &durable.snapshot.store.values);
            keyspaces.any(|keyspace| keyspace.deadline(&"x".into()).is_some())
        })
}
