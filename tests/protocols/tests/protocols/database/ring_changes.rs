//! A change of the ring loses nothing, even where one node holds all that is known of a key.

use std::time::Duration;

use quorate_machine::{Input, NodeId, NodeSet, Output, State, boot};
use quorate_protocols::storage::database::{
    self, Accepted, Cell, Hints, Level, OperationId, Promise,
};
use quorate_protocols::storage::rebalance::{
    Call, Durable, Event, Item, Message, Proposal, Rebalance, Refusal, Timer, VIRTUAL_NODES, View,
};
use quorate_protocols::values::clock::Vector;
use quorate_simulation::{FAST, Manual, Simulation};

use super::collection::{quorum_read, write};
use super::interruptions::swap;
use super::maintenance::{disk, stamp};
use crate::prelude::*;

const SPARE: NodeId = NodeId(4);

/// A node of a ring with four members and a spare.
fn node(me: NodeId) -> Rebalance {
    Rebalance::new(me, NodeSet::first(4), NodeSet::from_iter([SPARE])).unwrap()
}

/// The first key that `is_wanted`.
pub(super) fn key_with(is_wanted: impl Fn(&str) -> bool) -> String {
    let mut keys = (0..1000).map(|number| number.to_string());
    keys.find(|key| is_wanted(key)).unwrap()
}

/// Cuts a replica off, and writes a key there.
fn write_alone(cluster: &mut Simulation<Rebalance>, replica: NodeId, key: &str) {
    cluster.isolate(replica);
    cluster.submit(replica, |call_id| {
        Call::Database(database::Call::Write {
            call_id,
            now: 1,
            writes: vec![(key.into(), Some("A".into()))],
            level: Level::One,
            context: Vector::new(),
        })
    });
}

pub(super) fn copies(cluster: &Simulation<Rebalance>, key: &str) -> usize {
    let members = cluster.members.values();
    members
        .filter(|member| member.state.durable.database.table.has_value(key))
        .count()
}

#[test]
fn a_node_that_has_joined_takes_part_in_anti_entropy() {
    let machines = NodeSet::first(5).iter().map(|me| {
        let mut machine = node(me);
        machine.database.hints = Hints::Off;
        machine
    });
    let mut cluster = Simulation::new(machines, FAST, 1);
    let proposal = node(SPARE).join(SPARE);
    cluster.submit(NodeId(0), |call_id| Call::Change { call_id, proposal });
    cluster.run_for(Duration::from_secs(3));
    let (_, joined) = after_announcement(&node(SPARE));
    let key = key_with(|key| joined.writers(key).new.contains(SPARE));
    write_alone(&mut cluster, SPARE, &key);
    cluster.run_for(Duration::from_secs(1));
    cluster.heal();
    cluster.run_for(Duration::from_secs(3));
    assert_eq!(copies(&cluster, &key), 3);
}

#[test]
fn a_removed_member_keeps_the_only_copy_of_a_write_until_the_new_replicas_have_it() {
    let machines = NodeSet::first(5).iter().map(|me| {
        let mut machine = node(me);
        machine.database.hints = Hints::Off;
        machine.database.anti_entropy = None;
        machine.database.timeouts.expire_hints_ms = 2_000;
        machine
    });
    let mut cluster = Simulation::new(machines, FAST, 1);
    let removed = NodeId(3);
    let (_, joined) = after_announcement(&node(SPARE));
    let key = key_with(|key| {
        let writers = joined.writers(key);
        writers.old.contains(removed) && writers.new.contains(SPARE)
    });
    write_alone(&mut cluster, removed, &key);
    let proposal = Proposal::Leave { node: removed };
    cluster.submit(NodeId(0), |call_id| Call::Change { call_id, proposal });
    cluster.run_for(Duration::from_secs(3));

    // The member learns of its removal, but its writes are lost for longer than a hint would last,
    // and during another change.
    cluster.heal();
    cluster.interceptor = Some(Box::new(|_, _, message| {
        let is_lost = matches!(message, Message::Database { .. });
        if is_lost { Vec::new() } else { vec![message] }
    }));
    cluster.run_for(Duration::from_secs(3));
    cluster.restart(removed);
    let proposal = node(SPARE).join(SPARE);
    cluster.submit(NodeId(0), |call_id| Call::Change { call_id, proposal });
    cluster.run_for(Duration::from_secs(3));
    cluster.interceptor = None;
    cluster.run_for(Duration::from_millis(1_100));
    assert_eq!(copies(&cluster, &key), 3);
}

/// The state of a node that knows of the announcement that the spare joins, and its view.
fn after_announcement(machine: &Rebalance) -> (State<Rebalance>, View) {
    let settled = View::Settled(machine.first.clone());
    let view = settled.advanced(Some(machine.join(SPARE))).unwrap();
    let disk = Durable {
        view: Some(view.clone()),
        ..Durable::default()
    };
    (boot(machine, disk).state, view)
}

/// Otherwise a majority that includes the new replica could undo what an old majority has chosen.
#[test]
fn a_new_replica_honours_the_promises_and_proposals_of_all_its_sources() {
    let machine = node(SPARE);
    let promise = |promised, accepted| Promise {
        promised: stamp(promised, 0, 0),
        accepted: Some(Accepted {
            ballot: stamp(accepted, 0, 0),
            version: None,
        }),
    };
    for sources in [
        [promise(2, 2), promise(6, 4)],
        [promise(6, 4), promise(2, 2)],
    ] {
        let (mut state, view) = after_announcement(&machine);
        let stage = view.stage();
        let key = key_with(|key| view.writers(key).new.contains(SPARE));
        for (from, promise) in view.readers(&key).iter().zip(sources) {
            let items = vec![Item {
                key: key.clone(),
                cell: Cell::Empty,
                promise: Some(promise),
            }];
            let message = Message::Chunk {
                stage,
                after: None,
                items,
                next: None,
            };
            give(&machine, &mut state, Input::Message { from, message });
        }
        for (ballot, expected) in [(5, Vec::new()), (7, vec![promise(6, 4).accepted])] {
            let message = database::Message::Prepare {
                operation: OperationId {
                    incarnation: 1,
                    number: ballot,
                },
                key: key.clone(),
                ballot: stamp(ballot, 0, 0),
            };
            let from = NodeId(0);
            let message = Message::Database { stage, message };
            let outputs = give(&machine, &mut state, Input::Message { from, message });
            let messages = pick!(outputs, Output::Send { message, .. } => message);
            let sent = pick!(messages, Message::Database { message, .. } => message);
            assert_eq!(
                pick!(sent, database::Message::Promised { accepted, .. } => accepted),
                expected
            );
        }
    }
}

/// Replicas that have not heard of the switch could still answer a read, and would miss new writes.
#[test]
fn a_change_settles_only_once_no_moving_key_has_an_old_majority_that_is_unaware_of_the_switch() {
    let machine = node(NodeId(0));
    let (mut switched, announced) = after_announcement(&machine);
    let view = announced.advanced(None).unwrap();
    switched.durable.view = Some(view.clone());
    for bits in 0..16_u64 {
        let aware: NodeSet = (0..4)
            .filter(|id| bits & (1 << id) != 0)
            .map(NodeId)
            .collect();
        let mut state = switched.clone();
        for from in aware {
            let message = Message::Ready {
                stage: view.stage(),
            };
            give(&machine, &mut state, Input::Message { from, message });
        }
        let is_settled = matches!(machine.view(&state.durable), View::Settled(_));
        let is_safe = view
            .moves()
            .iter()
            .all(|range| range.old.difference(aware).len() < 2);
        assert_eq!(is_settled, is_safe, "{aware}");
    }
}

/// Replicas drop requests from before the step, and answers from before it must not count.
#[test]
fn a_call_that_a_step_of_the_ring_overtakes_begins_again_and_waits_for_no_timer() {
    let proposal = Some(node(SPARE).join(SPARE));
    let stage = after_announcement(&node(SPARE)).1.stage();
    for call in [write(1, "k", None), quorum_read("k"), swap(1, None, "A")] {
        let mut network = Manual::new(5, |me| {
            if let database::Call::Transact { .. } = call {
                return node(NodeId(me)).with_agreement();
            }
            node(NodeId(me))
        });
        network.give(0, Input::Call(Call::Database(call.clone())));
        for to in 0..5 {
            let from = NodeId(1);
            let message = Message::Learn { stage, proposal };
            network.give(to, Input::Message { from, message });
        }
        network.deliver(|_, _, message| matches!(message, Message::Database { .. }));
        let answers = pick!(network.events, Event::Database(answer) => answer);
        let has_succeeded = matches!(
            answers[..],
            [database::Event::Wrote { .. }
                | database::Event::Read { .. }
                | database::Event::Replied { .. }]
        );
        assert!(has_succeeded, "{call:?}: {answers:?}");
    }
}

#[test]
fn a_node_that_joins_gets_as_many_tokens_as_each_member() {
    let (_, view) = after_announcement(&node(SPARE));
    assert_eq!(view.next().tokens().count(), 5 * VIRTUAL_NODES as usize);
}

/// Otherwise all its data would become hints, and leave no room for those of new writes.
#[test]
fn a_node_pauses_handing_over_cells_while_their_replicas_are_silent() {
    let mut machine = node(SPARE);
    machine.database.limits.pending_max = 4;
    machine.database.limits.handover_keys_max = 1;
    let durable = Durable {
        database: disk(0..10, 1, stamp(1, 0, 0), Some("A")),
        ..Durable::default()
    };
    let mut state = boot(&machine, durable).state;
    for _ in 0..10 {
        give(&machine, &mut state, Input::Timer(Timer::Poll));
    }
    assert_eq!(state.durable.database.hints.len(), 2);
}

/// With two replicas, a majority is both of them, so the keys of a dead member cannot be streamed.
#[test]
fn a_change_is_refused_if_moving_keys_lack_a_majority_of_their_old_replicas() {
    let members = NodeSet::first(4);
    let spares = NodeSet::from_iter([SPARE]);
    let machine = |me| Rebalance::in_racks(me, members, spares, 2, Vec::new()).unwrap();
    let mut cluster = Simulation::new(NodeSet::first(5).iter().map(machine), FAST, 1);
    cluster.crash(NodeId(3));
    cluster.run_for(Duration::from_secs(4));
    let proposal = Proposal::Leave { node: NodeId(3) };
    cluster.submit(NodeId(0), |call_id| Call::Change { call_id, proposal });
    let events = cluster.run_for(Duration::from_secs(1));
    let refusals = pick!(events, (_, Event::Refused { refusal, .. }) => refusal);
    assert!(matches!(refusals[..], [Refusal::Unreachable(_)]));
}
