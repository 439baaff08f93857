//! The CAP store: the laws of every machine, refusals, anti-entropy, and sequential consistency.

use quorate_checker::histories::{OperationId, RegisterCall, RegisterReply};
use quorate_machine::{CallId, Durable as _, Input, Map, NodeId, NodeSet, Output, State, boot};
use quorate_models::cap::{Calls, is_sequential};
use quorate_protocols::storage::cap::{
    Call, Cap, Durable, Effect, Epoch, Event, KEY_BYTES_MAX, Level, Message, Operation,
    PENDING_MAX, Refusal, Setting, Tag, Timeouts, Timer, VALUE_BYTES_MAX, Version,
};
use quorate_protocols::values::clock::Stamp;
use quorate_protocols::values::kv::{self, Records, Reply, RequestId};

use super::kv::strategies::{self, records, request_id};
use crate::prelude::*;

mod invalid;
pub(crate) mod ledger;
mod storm;

struct Simulated {
    machine: Cap,
    state: State<Cap>,
}

impl Simulated {
    fn new(me: u64, members: usize, setting: Setting) -> Self {
        let machine = Cap {
            me: NodeId(me),
            members: NodeSet::first(members),
            setting,
            timeouts: Timeouts::DEFAULT,
        };
        let state = boot(&machine, Durable::default()).state;
        Self { machine, state }
    }

    fn give(&mut self, input: Input<Cap>) -> Vec<Output<Cap>> {
        give(&self.machine, &mut self.state, input)
    }

    /// Gives an input, and returns the events alone.
    fn events(&mut self, input: Input<Cap>) -> Vec<Event> {
        events_in(self.give(input))
    }
}

fn put(call_id: CallId, key: &str, value: &str) -> Input<Cap> {
    let key = key.to_owned();
    let value = value.to_owned();
    Input::Call(Call::Put {
        call_id,
        key,
        value,
    })
}

fn get(call_id: CallId, key: &str) -> Input<Cap> {
    let key = key.to_owned();
    Input::Call(Call::Get { call_id, key })
}

#[test]
fn ap_answers_in_the_same_step_and_sends_nothing() {
    let mut node = Simulated::new(0, 3, Setting::AP);
    let call_id = 2;
    let key = "x".to_owned();
    let steps = [
        (put(0, "x", "A"), None),
        (get(1, "x"), Some(Some("A"))),
        (Input::Call(Call::Delete { call_id, key }), None),
        (get(3, "x"), Some(None)),
    ];
    for (call_id, (input, expected)) in (0..).zip(steps) {
        let outputs = node.give(input);
        let is_sent = |output: &Output<Cap>| matches!(output, Output::Send { .. });
        assert!(!outputs.iter().any(is_sent));
        let is_answer = |output: &Output<Cap>| match (output, expected) {
            (Output::Event(Event::Done { call_id: id, .. }), None) => *id == call_id,
            (
                Output::Event(Event::Got {
                    call_id: id, value, ..
                }),
                Some(expected),
            ) => *id == call_id && value.as_deref() == expected,
            _ => false,
        };
        assert!(outputs.iter().any(is_answer), "{outputs:?}");
    }
}

/// A put that no member was sent never takes effect; one that some member was sent may.
#[test]
fn a_refusal_says_whether_the_put_may_still_take_effect() {
    let mut node = Simulated::new(0, 3, Setting::CP);
    let effect = |events: &[Event]| match events {
        [
            Event::Refused {
                refusal: Refusal::Unavailable,
                effect,
                ..
            },
        ] => Some(*effect),
        _ => None,
    };
    node.give(put(0, "x", "A"));
    let events = node.events(Input::Timer(Timer::GiveUp(0)));
    assert_eq!(effect(&events), Some(Effect::None));
    node.give(put(1, "x", "B"));
    let operation = Operation {
        incarnation: 1,
        number: 1,
    };
    let from = NodeId(2);
    let version = Version::default();
    let message = Message::Answer { operation, version };
    let events = node.events(Input::Message { from, message });
    assert!(matches!(events[..], [Event::Elected { .. }]));
    let events = node.events(Input::Timer(Timer::GiveUp(1)));
    assert_eq!(effect(&events), Some(Effect::Unknown));
}

/// Gives an input to one node, and delivers all messages that follow, except to nodes that are not
/// in `running`. Returns the events of all nodes.
fn settle(running: &mut [Simulated], at: u64, input: Input<Cap>) -> Vec<Event> {
    let mut events = Vec::new();
    let mut inputs = vec![(NodeId(at), input)];
    while let Some((me, input)) = inputs.pop() {
        let node = running.iter_mut().find(|node| node.machine.me == me);
        for output in node.map(|node| node.give(input)).unwrap_or_default() {
            match output {
                Output::Send { to, message } => {
                    inputs.push((to, Input::Message { from: me, message }));
                }
                Output::Event(event) => events.push(event),
                Output::SetTimer(_) | Output::CancelTimer(_) => {}
            }
        }
    }
    events
}

#[test]
fn a_majority_answers_every_kind_of_call_after_its_leader_has_died() {
    let operation = || kv::Operation::Delete { key: "x".into() };
    let command = Call::Command {
        call_id: 1,
        request_id: RequestId::new(0, 1),
        operation: operation(),
    };
    let without_id = Call::Apply {
        call_id: 1,
        operation: operation(),
    };
    let commands = [command, without_id].map(Input::Call);
    for call in commands.into_iter().chain([get(1, "x"), put(1, "x", "B")]) {
        let mut nodes = [0, 1, 2].map(|me| Simulated::new(me, 3, Setting::CP));
        settle(&mut nodes, 0, put(0, "x", "A"));
        let survivors = &mut nodes[1..];
        let mut events = settle(survivors, 1, call.clone());
        events.extend(settle(survivors, 1, Input::Timer(Timer::GiveUp(0))));
        let is_answered = matches!(
            events.last(),
            Some(Event::Done { .. } | Event::Got { .. } | Event::Replied { .. })
        );
        assert!(is_answered, "{call:?}: {events:?}");
    }
}

#[test]
fn a_cluster_of_one_leads_itself() {
    let mut node = Simulated::new(0, 1, Setting::CP);
    assert!(matches!(
        node.events(put(0, "x", "A"))[..],
        [Event::Elected { .. }, Event::Done { call_id: 0, .. }]
    ));
    assert!(matches!(
        node.events(get(1, "x"))[..],
        [Event::Got {
            call_id: 1,
            value: Some(_),
            ..
        }]
    ));
}

#[test]
fn calls_beyond_the_limits_are_refused_at_once() {
    let mut node = Simulated::new(0, 3, Setting::CP);
    let mut refusal = |input| match node.events(input)[..] {
        [
            Event::Refused {
                refusal,
                effect: Effect::None,
                ..
            },
        ] => Some(refusal),
        _ => None,
    };
    let key = "k".repeat(KEY_BYTES_MAX);
    let value = "v".repeat(VALUE_BYTES_MAX);
    let long_key = put(0, &format!("{key}k"), "A");
    assert_eq!(refusal(long_key), Some(Refusal::TooLong));
    let long_value = put(1, "x", &format!("{value}v"));
    assert_eq!(refusal(long_value), Some(Refusal::TooLong));
    for call_id in 0..PENDING_MAX as u64 {
        assert_eq!(refusal(put(call_id, &key, &value)), None);
    }
    assert_eq!(refusal(get(9, "x")), Some(Refusal::Busy));
}

#[test]
fn anti_entropy_sends_everything_in_batches_that_fit_a_datagram() {
    let mut one = Simulated::new(0, 3, Setting::AP);
    let mut other = Simulated::new(1, 3, Setting::AP);
    for call_id in 0..30 {
        one.give(put(call_id, &(call_id + 10).to_string(), &"v".repeat(200)));
    }
    let mut batches = 0;
    while one.state.durable.versions != other.state.durable.versions {
        batches += 1;
        for output in one.give(Input::Timer(Timer::Spread(NodeId(1)))) {
            if let Output::Send { message, .. } = output {
                assert_fits(&message);
                let from = NodeId(0);
                other.give(Input::Message { from, message });
            }
        }
    }
    assert_eq!(batches, 10, "three versions each");
    let times = [&one, &other].map(|node| node.state.durable.time);
    assert_eq!(times[0], times[1], "the receiver's next write is later");
}

#[test]
fn the_longest_messages_fit_a_datagram() {
    let node = NodeId(63);
    let epoch = Epoch {
        number: u64::MAX,
        leader: Some(node),
    };
    let stamp = Some(Stamp {
        time: u64::MAX,
        node,
    });
    let version = Version {
        tag: Tag { epoch, stamp },
        value: Some("v".repeat(VALUE_BYTES_MAX)),
        sessions: Records::default(),
    };
    let key = "k".repeat(KEY_BYTES_MAX);
    assert_fits(&Message::Spread {
        versions: vec![(key.clone(), version.clone())],
    });
    let operation = Operation {
        incarnation: u64::MAX,
        number: u64::MAX,
    };
    assert_fits(&Message::Store {
        operation,
        key,
        version,
    });
}

#[test]
fn changes_cover_every_field_of_the_disk() {
    let older = Durable::default();
    let mut newer = Durable {
        incarnation: 1,
        epoch: Epoch {
            number: 2,
            leader: Some(NodeId(1)),
        },
        time: 3,
        ..Durable::default()
    };
    newer.versions.insert("x".to_owned(), Version::default());
    let mut journal = older.clone();
    for change in newer.changes_since(&older) {
        journal.apply(change);
    }
    assert_eq!(journal, newer);
    assert!(newer.changes_since(&newer).is_empty(), "no needless flush");
}

/// A rival answers every attempt with a later epoch of its own. The last attempt is not passed,
/// since that leader might be down.
#[test]
fn a_call_is_refused_as_deposed_after_claims_max_attempts_and_the_last_is_a_claim() {
    let from = NodeId(1);
    let rival_epoch = |number| Epoch {
        number,
        leader: Some(from),
    };
    for claims_max in [1, 2, 8] {
        let setting = Setting::Leader {
            claims_max,
            clients_max: 1,
        };
        let mut node = Simulated::new(0, 3, setting);
        node.state.durable.epoch = rival_epoch(1);
        let mut outputs = node.give(get(7, "x"));
        for attempt in 1..=claims_max {
            let request = pick!(outputs, Output::Send { message, .. } => message).pop();
            let operation = match request {
                Some(Message::Pass { operation, .. }) if attempt < claims_max => operation,
                Some(Message::Query { operation, .. }) => operation,
                other => panic!("attempt {attempt} of {claims_max}: {other:?}"),
            };
            let epoch = rival_epoch(node.state.durable.epoch.number + 1);
            let message = Message::Behind { operation, epoch };
            outputs = node.give(Input::Message { from, message });
        }
        let refusals = pick!(events_in(outputs), Event::Refused { refusal, .. } => refusal);
        assert_eq!(refusals, [Refusal::Deposed]);
    }
}

fn time() -> impl Strategy<Value = u64> {
    prop_oneof![8 => 0..4_u64, 1 => Just(u64::MAX), 1 => any::<u64>()]
}

fn epoch() -> impl Strategy<Value = Epoch> {
    let epoch = (time(), option::of(node()));
    let epoch = epoch.prop_map(|(number, leader)| Epoch { number, leader });
    prop_oneof![1 => Just(Epoch::default()), 3 => epoch]
}

fn version() -> impl Strategy<Value = Version> {
    let value = prop_oneof![8 => "[AB]", 1 => "v{769}"];
    let stamp = any_of! { Stamp { time, node } };
    let tag = any_of! { Tag { epoch, stamp: option::of(stamp) } };
    any_of! { Version { tag: tag, value: option::of(value), sessions: records() } }
}

fn operation() -> impl Strategy<Value = Operation> {
    any_of! { Operation { incarnation: 0..3_u64, number: 0..6_u64 } }
}

fn key() -> impl Strategy<Value = String> {
    prop_oneof![8 => "[xy]", 1 => "k{129}"]
}

fn message() -> impl Strategy<Value = Message> {
    any_of! {
        2 => Message::Query { operation, epoch, key },
        4 => Message::Answer { operation, version },
        2 => Message::Store { operation, key, version },
        3 => Message::Stored { operation },
        1 => Message::Behind { operation, epoch },
        1 => Message::Spread { versions: vec((key(), version()), 0..3) },
        2 => Message::Pass {
            operation,
            oldest: 0..6_u64,
            epoch,
            request_id: option::of(request_id()),
            command: strategies::operation(key, || "[AB]"),
        },
        1 => Message::Return { operation, tag: Just(Tag::default()), reply: Just(Reply::Done) },
    }
}

fn call() -> impl Strategy<Value = Call> {
    any_of! {
        1 => Call::Get { call_id, key },
        1 => Call::Delete { call_id, key },
        1 => Call::Put { call_id, key, value: "A" },
        2 => Call::Command {
            call_id,
            request_id,
            operation: strategies::operation(key, || "[AB]"),
        },
    }
}

fn timer() -> impl Strategy<Value = Timer> {
    any_of! { Timer::Retry(0..6_u64), Timer::GiveUp(0..6_u64), Timer::Spread(node()) }
}

fn one_move() -> impl Strategy<Value = Move<Cap>> {
    any_move([4, 12, 2], call(), node(), message(), timer())
}

fn setting() -> impl Strategy<Value = Setting> {
    let level = || any_of! { Level::Local, Level::Quorum, Level::All };
    any_of! {
        Setting::Leader { claims_max: 0..3_u32, clients_max: 0..3_u32 },
        Setting::Leaderless { reads: level(), writes: level() },
    }
}

proptest! {
    #[test]
    fn the_laws_of_every_machine_hold(
        me in 0..4_u64,
        members in 1..4_usize,
        setting in setting(),
        moves in vec(one_move(), 0..60),
    ) {
        let members = NodeSet::first(members);
        laws::check(&Cap { me: NodeId(me), members, setting, timeouts: Timeouts::DEFAULT }, moves);
    }
}

/// A client, its call, and the reply.
struct Turn {
    client: u64,
    call: RegisterCall<Option<String>>,
    reply: Option<RegisterReply<Option<String>>>,
}

fn put_of(client: u64, value: &str) -> Turn {
    let call = RegisterCall::Put(Some(value.to_owned()));
    Turn {
        client,
        call,
        reply: Some(RegisterReply::Done),
    }
}

fn get_of(client: u64, value: Option<&str>) -> Turn {
    let value = value.map(str::to_owned);
    Turn {
        client,
        call: RegisterCall::Get,
        reply: Some(RegisterReply::Value(value)),
    }
}

/// Checks calls that were made one after the other.
fn is_sequential_in_a_row(turns: &[Turn]) -> bool {
    let mut calls = Calls::default();
    let mut client_of = Map::new();
    for (
        call_id,
        Turn {
            client,
            call,
            reply,
        },
    ) in (0..).zip(turns)
    {
        client_of.insert(call_id, *client);
        calls.called(OperationId(call_id), call.clone()).unwrap();
        if let Some(reply) = reply {
            calls.returned(OperationId(call_id), reply.clone()).unwrap();
        }
    }
    is_sequential(&calls, &client_of)
}

#[test]
fn only_the_writer_must_read_its_write() {
    assert!(is_sequential_in_a_row(&[put_of(0, "A"), get_of(1, None)]));
    assert!(!is_sequential_in_a_row(&[put_of(0, "A"), get_of(0, None)]));
}

#[test]
fn all_clients_must_see_puts_in_one_order() {
    let order_of_client_3 = |first, second| {
        is_sequential_in_a_row(&[
            put_of(0, "A"),
            put_of(1, "B"),
            get_of(2, Some("B")),
            get_of(2, Some("A")),
            get_of(3, Some(first)),
            get_of(3, Some(second)),
        ])
    };
    assert!(order_of_client_3("B", "A"));
    assert!(!order_of_client_3("A", "B"));
}

#[test]
fn a_put_of_unknown_outcome_may_take_effect_late_or_never() {
    let pending = Turn {
        reply: None,
        ..put_of(0, "A")
    };
    let turns = [pending, get_of(0, None), get_of(0, Some("A"))];
    assert!(is_sequential_in_a_row(&turns[..2]));
    assert!(is_sequential_in_a_row(&turns));
}
