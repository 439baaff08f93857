//! The register: the contract of every machine, partitions, quorums, refusals and invalid messages.

use std::collections::HashSet;

use quorate_checker::value::fingerprint;
use quorate_machine::{CallId, Input, NodeId, NodeSet, Quorums, boot};
use quorate_models::storage::quorum_register::with_partitions;
use quorate_protocols::storage::quorum_register::{
    Call, Durable, Event, KEY_BYTES_MAX, Message, Operation, PENDING_MAX, Reads, Refusal, Register,
    Tag, Timeouts, Timer, VALUE_BYTES_MAX, Version,
};

use crate::prelude::*;

/// The reachable states of nodes and clients, whatever the network.
fn node_states(partitions: u32) -> HashSet<u64> {
    let model = with_partitions(partitions);
    let mut seen = HashSet::from([model.initial()]);
    let mut waiting = Vec::from([model.initial()]);
    while let Some(last) = waiting.pop() {
        for action in model.actions(&last) {
            if let Some(next) = model.apply(&last, &action)
                && seen.insert(next.clone())
            {
                waiting.push(next);
            }
        }
    }
    let content = seen
        .iter()
        .map(|state| fingerprint(&(&state.nodes, &state.environment.ghost)));
    content.collect()
}

/// A partition only delays messages, as the network does anyhow.
#[test]
#[ignore = "slow"]
fn partitions_reach_no_node_state_that_loss_alone_does_not() {
    assert_eq!(node_states(0), node_states(2));
}

/// A node of a cluster whose replicas are n0, n1 and n2.
fn machine(me: u64) -> Register {
    Register {
        me: NodeId(me),
        quorums: Quorums::majority(NodeSet::first(3)).expect("there are members"),
        reads: Reads::Atomic,
        pending_max: PENDING_MAX,
        timeouts: Timeouts::DEFAULT,
    }
}

/// A put whose key and value have these numbers of bytes.
fn put(call_id: CallId, key_bytes: usize, value_bytes: usize) -> Input<Register> {
    Input::Call(Call::Put {
        call_id,
        key: "k".repeat(key_bytes),
        value: "v".repeat(value_bytes),
    })
}

#[test]
fn only_calls_beyond_the_limits_are_refused() {
    let get = |call_id, key_bytes| {
        let key = "k".repeat(key_bytes);
        Input::Call(Call::Get { call_id, key })
    };
    let too_long = [
        put(0, KEY_BYTES_MAX + 1, 1),
        put(1, 1, VALUE_BYTES_MAX + 1),
        get(2, KEY_BYTES_MAX + 1),
    ];
    let longest = (10..)
        .take(PENDING_MAX - 1)
        .map(|call_id| put(call_id, KEY_BYTES_MAX, VALUE_BYTES_MAX));
    let calls = too_long
        .into_iter()
        .chain(longest)
        .chain([get(3, KEY_BYTES_MAX), get(4, 1)]);
    let refused = |call_id, refusal| Event::Refused { call_id, refusal };
    let expected = [
        refused(0, Refusal::TooLong),
        refused(1, Refusal::TooLong),
        refused(2, Refusal::TooLong),
        refused(4, Refusal::Busy),
    ];
    assert_eq!(events_in(outputs_of(&machine(0), calls)), expected);
}

#[test]
fn only_a_replica_stores_and_only_within_the_limits() {
    let is_stored = |me, key_bytes, value_bytes| {
        let writer = NodeId(9);
        let tag = Tag {
            number: 1,
            writer: Some(writer),
        };
        let value = Some("v".repeat(value_bytes));
        let store = Message::Store {
            operation: Operation::default(),
            key: "k".repeat(key_bytes),
            version: Version { tag, value },
        };
        let state = boot(&machine(me), Durable::default()).state;
        !is_ignored(&machine(me), &state, writer, store)
    };
    assert!(is_stored(0, KEY_BYTES_MAX, VALUE_BYTES_MAX));
    assert!(!is_stored(0, KEY_BYTES_MAX + 1, 1));
    assert!(!is_stored(0, 1, VALUE_BYTES_MAX + 1));
    assert!(!is_stored(3, 1, 1));
}

/// Most models drop such replies as obsolete, and so would not notice if they counted.
#[test]
fn a_reply_counts_only_from_a_replica_and_for_the_present_boot_and_phase() {
    let machine = machine(0);
    let mut state = boot(&machine, Durable::default()).state;
    give(&machine, &mut state, put(0, 1, 1));
    let replies = |incarnation| {
        let operation = Operation {
            incarnation,
            number: 0,
        };
        let version = Version::default();
        [
            Message::Answer { operation, version },
            Message::Stored { operation },
        ]
    };
    let from = NodeId(1);
    for (phase, other_phase) in [(0, 1), (1, 0)] {
        let message = replies(1)[phase].clone();
        assert!(is_ignored(&machine, &state, NodeId(9), message.clone()));
        assert!(is_ignored(
            &machine,
            &state,
            from,
            replies(0)[phase].clone()
        ));
        assert!(is_ignored(
            &machine,
            &state,
            from,
            replies(1)[other_phase].clone()
        ));
        give(&machine, &mut state, Input::Message { from, message });
    }
    assert!(state.volatile.pending.is_empty(), "the put has returned");
}

fn operation() -> impl Strategy<Value = Operation> {
    any_of! { Operation { incarnation: 0..3_u64, number: 0..3_u64 } }
}

fn key() -> impl Strategy<Value = String> {
    prop_oneof![8 => "[xy]", 1 => "z{129}"]
}

fn version() -> impl Strategy<Value = Version> {
    let number = prop_oneof![8 => 0..4_u64, 1 => Just(u64::MAX)];
    let tag = (number, option::of(node()));
    (tag, option::of("[AB]")).prop_map(|((number, writer), value)| Version {
        tag: Tag { number, writer },
        value,
    })
}

fn message() -> impl Strategy<Value = Message> {
    any_of! {
        Message::Query { operation, key },
        Message::Answer { operation, version },
        Message::Store { operation, key, version },
        Message::Stored { operation },
    }
}

fn call() -> impl Strategy<Value = Call> {
    any_of! {
        Call::Get { call_id, key },
        Call::Put { call_id, key, value: prop_oneof![8 => "[AB]", 1 => "v{769}"] },
    }
}

fn one_move() -> impl Strategy<Value = Move<Register>> {
    let timer = (0..4_u64).prop_map(Timer::Retry);
    any_move([3, 12, 2], call(), node(), message(), timer)
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(
        me in 0..4_u64,
        members in 1..4_usize,
        reads in prop_oneof![Just(Reads::Atomic), Just(Reads::Regular)],
        moves in vec(one_move(), 0..60),
    ) {
        let quorums = Quorums::majority(NodeSet::first(members)).expect("there are members");
        let machine = Register { reads, ..Register::new(NodeId(me), quorums) };
        contract::check(&machine, moves);
    }
}
