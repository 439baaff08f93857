//! The CAP store refuses commands that it cannot execute, and ignores invalid and late messages.

use quorate_machine::{Input, NodeId};
use quorate_protocols::storage::cap::{
    Call, Effect, Epoch, Event, KEY_BYTES_MAX, Message, Operation, Refusal, Setting, Tag,
    VALUE_BYTES_MAX, Version,
};
use quorate_protocols::values::clock::Stamp;
use quorate_protocols::values::kv::{self, Digest, Record, Records, Reply, RequestId};

use super::{Simulated, put};
use crate::prelude::*;

fn ignores(node: &Simulated, from: u64, message: Message) -> bool {
    is_ignored(&node.machine, &node.state, NodeId(from), message)
}

fn epoch(number: u64, leader: u64) -> Epoch {
    let leader = Some(NodeId(leader));
    Epoch { number, leader }
}

/// A version with a value of this many bytes, and with the completion records of this many clients.
fn version(epoch: Epoch, value_bytes: usize, clients: u32) -> Version {
    let mut sessions = Records::default();
    for client in 0..u64::from(clients) {
        let record = Record {
            serial: 1,
            digest: Digest(0),
            reply: Reply::Done,
            moment: client + 1,
        };
        sessions.insert(client, record);
    }
    let stamp = Some(Stamp {
        time: 100,
        node: NodeId(1),
    });
    Version {
        tag: Tag { epoch, stamp },
        value: Some("v".repeat(value_bytes)),
        sessions,
    }
}

#[test]
fn only_commands_that_cannot_be_executed_are_refused() {
    let refusal = |setting, operation| {
        let command = Call::Command {
            call_id: 0,
            request_id: RequestId::new(0, 1),
            operation,
        };
        let events = Simulated::new(0, 3, setting).events(Input::Call(command));
        pick!(events, Event::Refused { refusal, effect: Effect::None, .. } => refusal).pop()
    };
    // One command for each place that can hold a value.
    let commands = |key_bytes, value_bytes| {
        let (key, value) = ("k".repeat(key_bytes), "v".repeat(value_bytes));
        let swap = |expected: &str, new: &str| kv::Operation::CompareAndSwap {
            key: key.clone(),
            expected: Some(expected.into()),
            new: new.into(),
        };
        [
            swap(&value, "A"),
            swap("A", &value),
            kv::Operation::Put { key, value },
        ]
    };
    let too_long = Some(Refusal::TooLong);
    for (setting, key_bytes, value_bytes, expected) in [
        (Setting::CP, KEY_BYTES_MAX, VALUE_BYTES_MAX, None),
        (Setting::CP, KEY_BYTES_MAX + 1, 1, too_long),
        (Setting::CP, 1, VALUE_BYTES_MAX + 1, too_long),
        (Setting::AP, 1, 1, Some(Refusal::CommandsUnsupported)),
    ] {
        for command in commands(key_bytes, value_bytes) {
            assert_eq!(refusal(setting, command.clone()), expected, "{command:?}");
        }
    }
}

#[test]
fn invalid_requests_are_ignored() {
    let Setting::Leader { clients_max, .. } = Setting::CP else {
        unreachable!("CP has a leader");
    };
    let cp = Simulated::new(0, 3, Setting::CP);
    let operation = Operation::default();
    let query = |leader| Message::Query {
        operation,
        epoch: epoch(1, leader),
        key: "x".into(),
    };
    assert!(!ignores(&cp, 1, query(1)));
    assert!(ignores(&cp, 9, query(9)), "the sender is no member");
    assert!(ignores(&cp, 1, query(9)), "the leader is no member");
    assert!(ignores(&cp, 0, query(0)), "the sender is the node itself");

    let ignores_store = |key_bytes, version| {
        let key = "k".repeat(key_bytes);
        ignores(
            &cp,
            1,
            Message::Store {
                operation,
                key,
                version,
            },
        )
    };
    let valid = epoch(1, 1);
    assert!(!ignores_store(
        KEY_BYTES_MAX,
        version(valid, VALUE_BYTES_MAX, clients_max)
    ));
    assert!(ignores_store(KEY_BYTES_MAX + 1, version(valid, 1, 0)));
    assert!(ignores_store(1, version(valid, VALUE_BYTES_MAX + 1, 0)));
    assert!(ignores_store(1, version(valid, 1, clients_max + 1)));
    assert!(ignores_store(1, version(epoch(1, 9), 1, 0)));

    let ap = Simulated::new(0, 3, Setting::AP);
    let spread = |epoch, key_bytes, value_bytes| Message::Spread {
        versions: vec![("k".repeat(key_bytes), version(epoch, value_bytes, 0))],
    };
    let none = Epoch::default();
    assert!(!ignores(
        &ap,
        1,
        spread(none, KEY_BYTES_MAX, VALUE_BYTES_MAX)
    ));
    assert!(ignores(&ap, 1, spread(none, KEY_BYTES_MAX + 1, 1)));
    assert!(ignores(&ap, 1, spread(none, 1, VALUE_BYTES_MAX + 1)));
    assert!(ignores(&ap, 1, spread(valid, 1, 1)), "AP has no epochs");
    assert!(
        ignores(&cp, 1, spread(none, 1, 1)),
        "CP has no anti-entropy"
    );
}

/// Most worlds drop such replies as obsolete, and so would not notice if they counted.
#[test]
fn a_reply_counts_only_from_a_member_and_for_the_present_boot_and_phase() {
    let mut node = Simulated::new(0, 3, Setting::CP);
    node.give(put(0, "x", "A"));
    let of_boot = |incarnation| Operation {
        incarnation,
        number: 0,
    };
    let answer = |incarnation, version| Message::Answer {
        operation: of_boot(incarnation),
        version,
    };
    let replies = |incarnation| {
        let operation = of_boot(incarnation);
        [
            answer(incarnation, Version::default()),
            Message::Stored { operation },
        ]
    };
    let later = epoch(2, 1);
    let behind = Message::Behind {
        operation: of_boot(0),
        epoch: later,
    };
    assert!(ignores(&node, 1, behind));
    assert!(ignores(&node, 1, answer(1, version(later, 1, 0))));
    for (phase, other_phase) in [(0, 1), (1, 0)] {
        let message = replies(1)[phase].clone();
        assert!(ignores(&node, 9, message.clone()));
        assert!(ignores(&node, 1, replies(0)[phase].clone()));
        assert!(ignores(&node, 1, replies(1)[other_phase].clone()));
        let from = NodeId(1);
        node.give(Input::Message { from, message });
    }
    assert!(
        node.state.volatile.pending.is_empty(),
        "the put has returned"
    );
}
