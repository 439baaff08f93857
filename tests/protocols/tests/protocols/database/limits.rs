//! A deployed node refuses what exceeds its limits, and takes no harm from messages that no correct
//! node would send. No model has such client requests or messages.

use quorate_machine::{Input, Machine, Map, NodeId, NodeSet, Output, State, boot};
use quorate_protocols::storage::database::{
    Call, Cell, Conflicts, Database, Durable, Event, Hints, KEY_BYTES_MAX, Level, Message,
    OperationId, Refusal, Reply, Stamp, Timer, VALUE_BYTES_MAX, Version, WRITE_BYTES_MAX,
    WRITE_KEYS_MAX,
};
use quorate_protocols::storage::rebalance::Rebalance;
use quorate_protocols::values::clock::{HybridTime, Vector};
use quorate_protocols::values::kv::{Operation, Presence};
use quorate_protocols::values::merkle::keyed::Place;

use super::collection::quorum_read;
use crate::prelude::*;

const PEER: NodeId = NodeId(1);
const STRANGER: NodeId = NodeId(9);
const STAMP: Stamp = Stamp {
    time: HybridTime {
        physical: 9,
        counter: 0,
    },
    writer: PEER,
};

/// The first of some members, and its state after its first boot.
fn node(members: usize) -> (Database, State<Database>) {
    let deployed = Rebalance::new(NodeId(0), NodeSet::first(members), NodeSet::EMPTY);
    let machine = deployed.expect("there is a member").database;
    let state = boot(&machine, Durable::default()).state;
    (machine, state)
}

fn text(bytes: usize) -> String {
    "t".repeat(bytes)
}

/// A write of values with these lengths.
fn write(cells: &[(&str, usize)], level: Level) -> Call {
    let cell = |&(key, bytes): &(&str, usize)| (key.to_owned(), Some(text(bytes)));
    Call::Write {
        call_id: 0,
        now: 1,
        writes: cells.iter().map(cell).collect(),
        level,
        context: Vector::new(),
    }
}

fn set(key: &str, bytes: usize) -> Call {
    command(Operation::CompareAndSwap {
        key: key.into(),
        expected: None,
        new: text(bytes),
    })
}

fn command(operation: Operation) -> Call {
    super::collection::command(1, operation)
}

/// A node like `machine`, in a cluster that takes this kind of client request.
fn taking(call: &Call, machine: &Database) -> Database {
    let mut machine = machine.clone();
    if let Call::Transact { .. } = call {
        machine.conflicts = Conflicts::Agreement;
    }
    machine
}

/// Makes a client request, and returns its refusal, if any. A refused request must have no effect.
fn refusal(machine: &Database, state: &mut State<Database>, call: Call) -> Option<Refusal> {
    let before = state.clone();
    let outputs = give(&taking(&call, machine), state, Input::Call(call));
    let [Output::Event(Event::Refused { refusal, .. })] = &outputs[..] else {
        return None;
    };
    assert_eq!(state.durable, before.durable);
    assert_eq!(state.volatile, before.volatile);
    Some(*refusal)
}

#[test]
fn a_call_is_malformed_exactly_beyond_the_documented_sizes() {
    let names: Vec<String> = (0..=WRITE_KEYS_MAX)
        .map(|index| index.to_string())
        .collect();
    let cells: Vec<(&str, usize)> = names.iter().map(|key| (key.as_str(), 1)).collect();
    let half = WRITE_BYTES_MAX / 2;
    for excess in [0, 1] {
        let long_key = text(KEY_BYTES_MAX + excess);
        let long = VALUE_BYTES_MAX + excess;
        let calls = [
            write(&cells[..1 - excess], Level::One),
            write(&cells[..WRITE_KEYS_MAX + excess], Level::One),
            write(&[("a", 1), (["b", "a"][excess], 1)], Level::One),
            write(&[("a", half - 1), ("b", half - 1 + excess)], Level::One),
            write(&[(&long_key, 1)], Level::One),
            write(&[("a", long)], Level::One),
            quorum_read(&long_key),
            set(&long_key, 1),
            set("a", long),
            command(Operation::Put {
                key: "a".into(),
                value: text(long),
            }),
            command(Operation::Exchange {
                key: "a".into(),
                new: text(long),
                presence: Presence::Any,
            }),
        ];
        for call in calls {
            let (machine, mut state) = node(3);
            let expected = (excess > 0).then_some(Refusal::Malformed);
            assert_eq!(
                refusal(&machine, &mut state, call.clone()),
                expected,
                "{call:?}"
            );
        }
    }
}

#[test]
fn a_call_is_refused_if_its_level_needs_a_suspected_replica() {
    let (machine, mut state) = node(3);
    let mut suspecting = |count, call| {
        let nodes = NodeSet::first(count);
        give(&machine, &mut state, Input::Call(Call::Suspect { nodes }));
        refusal(&machine, &mut state, call)
    };
    let unavailable = Some(Refusal::Unavailable);
    assert_eq!(suspecting(1, write(&[("a", 1)], Level::All)), unavailable);
    for call in [
        write(&[("a", 1)], Level::Quorum),
        quorum_read("a"),
        set("a", 1),
    ] {
        assert_eq!(suspecting(2, call.clone()), unavailable);
        assert_eq!(suspecting(1, call), None);
    }
}

#[test]
fn a_node_whose_peers_are_silent_keeps_a_bounded_number_of_calls_and_hints() {
    let (mut machine, mut state) = node(3);
    machine.limits.pending_max = 4;
    machine.limits.delivered_max = 2;
    machine.hints = Hints::Kept { max: 3 };
    for _ in 0..10 {
        assert_eq!(
            refusal(&machine, &mut state, write(&[("a", 1)], Level::One)),
            None
        );
    }
    assert_eq!(state.durable.hints.len(), 3);

    // Without anti-entropy, a batch cannot do without its hint.
    let batch = write(&[("a", 1), ("b", 1)], Level::One);
    let mut without = machine.clone();
    without.anti_entropy = None;
    for _ in 0..4 {
        assert_eq!(refusal(&without, &mut state, batch.clone()), None);
    }
    let no_room = Some(Refusal::NoRoomForHint);
    assert_eq!(refusal(&without, &mut state, batch.clone()), no_room);
    assert_eq!(refusal(&machine, &mut state, batch), None);

    let outputs = give(&machine, &mut state, Input::Timer(Timer::Deliver));
    assert_eq!(pick!(outputs, Output::Send { to: PEER, .. } => ()).len(), 2);
    give(&machine, &mut state, Input::Timer(Timer::Expire));
    let left: Vec<usize> = state
        .durable
        .hints
        .values()
        .map(|hint| hint.writes.len())
        .collect();
    assert_eq!(left, [2; 4], "only the batches stay");

    for _ in 0..4 {
        assert_eq!(refusal(&machine, &mut state, quorum_read("a")), None);
    }
    for call in [
        write(&[("a", 1)], Level::One),
        quorum_read("a"),
        set("a", 1),
    ] {
        assert_eq!(refusal(&machine, &mut state, call), Some(Refusal::Busy));
    }
    assert!(machine.holds(&state), "a busy node would be stopped");
}

#[test]
fn the_commands_that_wait_for_one_key_leave_room_for_other_keys() {
    let (mut machine, mut state) = node(3);
    machine.limits.pending_max = 8;
    machine.limits.commands_max = 3;
    let refusals = (0..100).map(|_| refusal(&machine, &mut state, set("busy", 1)));
    // One command runs, and half of the room holds full transactions that wait.
    assert_eq!(refusals.filter(Option::is_none).count(), 1 + 8 / 2 * 3);
    assert_eq!(refusal(&machine, &mut state, set("other", 1)), None);
}

fn assert_ignored(machine: &Database, state: &State<Database>, from: NodeId, message: &Message) {
    let mut after = state.clone();
    let input = Input::Message {
        from,
        message: message.clone(),
    };
    assert!(give(machine, &mut after, input).is_empty(), "{message:?}");
    assert_eq!(after.durable, state.durable, "{message:?}");
    assert_eq!(after.volatile, state.volatile, "{message:?}");
}

/// Each request that would make a replica store a value of this length under the key.
fn requests_to_store(key: &str, bytes: usize) -> [Message; 4] {
    let operation = OperationId {
        incarnation: 1,
        number: 0,
    };
    let version = Version {
        stamp: STAMP,
        value: Some(text(bytes)),
        lineage: None,
    };
    let cells = vec![(key.to_owned(), Cell::Last(version.clone()))];
    [
        Message::Write {
            operation,
            writes: cells.clone(),
            as_of: None,
        },
        Message::Propose {
            operation,
            key: key.into(),
            ballot: STAMP,
            version: Some(version.clone()),
        },
        Message::Commit {
            operation,
            key: key.into(),
            ballot: STAMP,
            version,
        },
        Message::Entries {
            place: Place::ROOT,
            cells,
            as_of: Map::new(),
            reply: Reply::Unwanted,
        },
    ]
}

#[test]
fn a_replica_stores_nothing_for_a_node_with_another_ring_or_other_limits() {
    let (machine, state) = node(4);
    let is_mine = |key: &String| machine.placement.replicas(key).contains(machine.me);
    let mut keys = (0..100).map(|number| number.to_string());
    let mine = keys.find(is_mine).expect("a key of this node");
    let foreign = keys.find(|key| !is_mine(key)).expect("a key of the others");
    let too_large = requests_to_store(&mine, WRITE_BYTES_MAX + KEY_BYTES_MAX);
    let too_long = requests_to_store(&text(KEY_BYTES_MAX + 1), 1);
    let misplaced = requests_to_store(&foreign, 1);
    for message in too_large[..3].iter().chain(&too_long).chain(&misplaced) {
        assert_ignored(&machine, &state, PEER, message);
    }
}

#[test]
fn a_node_that_is_no_replica_can_neither_answer_a_call_nor_raise_a_fence() {
    let (machine, mut state) = node(3);
    give(&machine, &mut state, Input::Call(quorum_read("a")));
    let data = |incarnation| Message::Data {
        operation: OperationId {
            incarnation,
            number: 0,
        },
        cell: Cell::Empty,
        fence: None,
    };
    assert_ignored(&machine, &state, STRANGER, &data(1));
    // Nor does an answer count that is for an operation of an earlier boot.
    assert_ignored(&machine, &state, PEER, &data(0));
    let fence = |group| Message::Fence {
        group,
        upto: STAMP,
        cells: Vec::new(),
    };
    assert_ignored(&machine, &state, STRANGER, &fence(NodeSet::first(3)));
    assert_ignored(&machine, &state, PEER, &fence(NodeSet::first(4)));
}
