//! The strong store: the contract of every machine, refusals, elections and the order of records.

use std::cmp::Ordering;

use quorate_machine::{CallId, Input, Machine, NodeId, NodeSet, Step, boot, step};
use quorate_protocols::storage::store::{
    Call, Durable, Event, KEY_BYTES_MAX, KEYS_MAX, Message, Operation, REQUESTS_MAX, Record,
    Refusal, Reply, Role, Status, Store, Term, Timeouts, Timer, VALUE_BYTES_MAX, Write,
};
use quorate_protocols::values::kv::{self, Records};
use quorate_simulation::Manual;

use super::kv::strategies::{operation, records, request_id};
use crate::prelude::*;

mod leaders;
mod server;
mod slow;

fn machine(me: u64, members: usize) -> Store {
    Store {
        me: NodeId(me),
        members: NodeSet::first(members),
        clients_max: 2,
        timeouts: Timeouts::DEFAULT,
        election_doublings_max: 0,
    }
}

fn get(call_id: CallId, key: &str) -> Call {
    let key = key.into();
    Call::Get { call_id, key }
}

fn put(call_id: CallId, key: &str, value: &str) -> Call {
    let key = key.into();
    let value = value.into();
    Call::Put {
        call_id,
        key,
        value,
    }
}

fn swap(call_id: CallId, key: &str, expected: Option<&str>, new: &str) -> Call {
    Call::CompareAndSwap {
        call_id,
        key: key.into(),
        expected: expected.map(Into::into),
        new: new.into(),
    }
}

fn got(call_id: CallId, value: Option<&str>) -> Event {
    let value = value.map(Into::into);
    Event::Got { call_id, value }
}

fn refused(call_id: CallId, refusal: Refusal) -> Event {
    Event::Refused { call_id, refusal }
}

type Members = Manual<Store>;

fn start(count: usize) -> Members {
    Manual::new(count as u64, |me| machine(me, count))
}

/// A cluster that the first member leads.
fn led(count: usize) -> Members {
    let mut members = start(count);
    members.give(0, Input::Timer(Timer::Election));
    deliver(&mut members, &[]);
    members
}

/// Delivers all messages in the order of sending, and loses those to the members that are `down`.
fn deliver(members: &mut Members, down: &[u64]) {
    members.deliver(|_, to, _| !down.contains(&to));
    members.in_flight.clear();
}

/// The events that answer calls.
fn replies(members: &Members) -> Vec<Event> {
    let answers = members.events.iter().filter(|it| it.call_id().is_some());
    answers.cloned().collect()
}

#[test]
fn a_cluster_of_one_serves_alone() {
    let mut members = led(1);
    for call in [
        get(0, "x"),
        put(1, "x", "A"),
        swap(2, "x", Some("A"), "B"),
        swap(3, "x", None, "C"),
        get(4, "x"),
        get(5, "y"),
    ] {
        members.give(0, Input::Call(call));
    }
    assert!(members.in_flight.is_empty());
    let expected = [
        got(0, None),
        Event::Done { call_id: 1 },
        Event::Done { call_id: 2 },
        Event::Mismatched { call_id: 3 },
        got(4, Some("B")),
        got(5, None),
    ];
    assert_eq!(replies(&members), expected);
}

#[test]
fn requests_of_one_key_are_served_in_order_and_keys_concurrently() {
    let mut members = led(3);
    for call in [
        put(0, "x", "A"),
        put(1, "y", "B"),
        get(2, "x"),
        swap(3, "x", Some("A"), "C"),
        get(4, "x"),
        get(5, "y"),
    ] {
        members.give(0, Input::Call(call));
    }
    assert_eq!(replies(&members), [], "no member has answered yet");
    deliver(&mut members, &[]);
    let mut replies = replies(&members);
    replies.sort();
    let expected = [
        Event::Done { call_id: 0 },
        Event::Done { call_id: 1 },
        Event::Done { call_id: 3 },
        got(2, Some("A")),
        got(4, Some("C")),
        got(5, Some("B")),
    ];
    assert_eq!(replies, expected);
    // The second phase has reached every member.
    for state in members.states() {
        let mut records = state.durable.records.values();
        assert_eq!(state.durable.records.len(), 2);
        assert!(records.all(|record| record.status == Status::Committed));
    }
}

#[test]
fn repeating_a_write_repairs_a_member_that_missed_it() {
    let key = || "x".to_owned();
    let rewrite = Operation::Put {
        key: key(),
        value: "B".into(),
    };
    for operation in [Operation::Delete { key: key() }, rewrite] {
        let mut members = led(3);
        members.give(0, Input::Call(put(0, "x", "A")));
        deliver(&mut members, &[]);
        for (call_id, down) in [(1, &[2][..]), (2, &[])] {
            let operation = operation.clone();
            members.give(0, Input::Call(Call::Apply { call_id, operation }));
            deliver(&mut members, down);
        }
        let records = |node: u64| &members.state(node).durable.records;
        assert_eq!(records(2), records(0), "{operation:?}");
    }
}

#[test]
fn a_follower_refuses_and_names_the_leader() {
    let mut members = led(3);
    let leader = Some(NodeId(0));
    members.give(1, Input::Call(get(7, "x")));
    let refusal = Refusal::NotLeader { leader };
    assert_eq!(replies(&members), [refused(7, refusal)]);
    // A candidate knows no leader.
    members.events.clear();
    members.give(2, Input::Timer(Timer::Election));
    members.give(2, Input::Call(get(8, "x")));
    let refusal = Refusal::NotLeader { leader: None };
    assert_eq!(replies(&members), [refused(8, refusal)]);
}

#[test]
fn a_minority_answers_nothing() {
    let mut members = led(3);
    members.give(0, Input::Call(put(0, "x", "A")));
    members.give(0, Input::Call(get(1, "y")));
    deliver(&mut members, &[1, 2]);
    for _ in 0..3 {
        members.give(0, Input::Timer(Timer::Heartbeat));
        deliver(&mut members, &[1, 2]);
    }
    assert_eq!(replies(&members), []);
    // One more member makes a majority.
    members.give(0, Input::Timer(Timer::Heartbeat));
    deliver(&mut members, &[1]);
    assert_eq!(
        replies(&members),
        [got(1, None), Event::Done { call_id: 0 }]
    );
}

#[test]
fn a_deposed_leader_reports_the_outcome_of_each_call() {
    let mut members = led(3);
    members.give(0, Input::Call(put(0, "x", "A")));
    deliver(&mut members, &[]);
    members.events.clear();
    // The leader knows this key already: the second put is in its first phase.
    members.give(0, Input::Call(put(1, "x", "B")));
    members.give(0, Input::Call(get(2, "x")));
    // For this key the leader still inquires.
    members.give(0, Input::Call(put(3, "y", "C")));
    members.in_flight.clear();
    members.give(1, Input::Timer(Timer::Election));
    deliver(&mut members, &[]);
    let refusal = Refusal::NotLeader { leader: None };
    assert_eq!(
        replies(&members),
        [
            Event::Unknown { call_id: 1 },
            refused(2, refusal),
            refused(3, refusal)
        ]
    );
    // The next leader finds the write, and finishes it.
    members.events.clear();
    members.give(1, Input::Call(get(4, "x")));
    members.give(1, Input::Call(get(5, "y")));
    deliver(&mut members, &[]);
    assert_eq!(replies(&members), [got(5, None), got(4, Some("B"))]);
}

#[test]
fn a_record_that_only_a_minority_prepared_is_aborted() {
    let mut members = led(3);
    members.give(0, Input::Call(put(0, "x", "A")));
    deliver(&mut members, &[]);
    members.give(0, Input::Call(put(1, "x", "B")));
    members.in_flight.clear();
    members.events.clear();
    members.give(1, Input::Timer(Timer::Election));
    deliver(&mut members, &[0]);
    members.give(1, Input::Call(get(2, "x")));
    deliver(&mut members, &[0]);
    members.give(1, Input::Call(put(3, "x", "C")));
    deliver(&mut members, &[0]);
    assert_eq!(
        replies(&members),
        [got(2, Some("A")), Event::Done { call_id: 3 }]
    );
    // The member that was down keeps the undecided record until it gets a newer one.
    let value = |members: &Members| members.state(0).durable.records.get("x")?.value.clone();
    assert_eq!(value(&members), Some("B".into()));
    members.give(1, Input::Timer(Timer::Heartbeat));
    members.give(1, Input::Call(put(4, "x", "D")));
    deliver(&mut members, &[]);
    assert_eq!(value(&members), Some("D".into()));
    let refusal = Refusal::NotLeader { leader: None };
    assert!(!replies(&members).contains(&refused(1, refusal)));
    assert!(replies(&members).contains(&Event::Unknown { call_id: 1 }));
}

#[test]
fn a_member_ignores_messages_of_earlier_terms() {
    let mut members = led(3);
    members.give(1, Input::Timer(Timer::Election));
    deliver(&mut members, &[]);
    let before = members.state(2).clone();
    assert_eq!(before.durable.term, Term(2));
    let term = Term(1);
    let key = "x".to_owned();
    let number = 9;
    let write = Write::new(1, "A".into());
    let over = [
        Message::RequestVote { term },
        Message::Heartbeat { term },
        Message::Inquire {
            term,
            number,
            key: key.clone(),
        },
        Message::Prepare {
            term,
            number,
            key: key.clone(),
            write: write.clone(),
        },
        Message::Commit { term, key, write },
    ];
    for message in over {
        let from = NodeId(0);
        members.give(2, Input::Message { from, message });
    }
    assert_eq!(*members.state(2), before);
    assert!(members.in_flight.is_empty(), "no answer");
}

#[test]
fn a_restarted_member_follows_in_the_term_that_it_promised() {
    let mut members = led(3);
    members.give(0, Input::Call(put(0, "x", "A")));
    deliver(&mut members, &[]);
    let durable = members.state(0).durable.clone();
    let restarted = boot(members.machine(0), durable.clone()).state;
    assert_eq!(restarted.durable, durable);
    assert_eq!(durable.term, Term(1));
    assert_eq!(restarted.volatile.role, Role::Follower { leader: None });
}

#[test]
fn keys_and_values_that_fit_no_datagram_are_refused() {
    let mut members = led(3);
    let key = "k".repeat(KEY_BYTES_MAX + 1);
    let value = "v".repeat(VALUE_BYTES_MAX + 1);
    for call in [
        get(0, &key),
        put(1, &key, "A"),
        put(2, "x", &value),
        swap(3, "x", None, &value),
        swap(4, "x", Some(&value), "A"),
    ] {
        members.give(0, Input::Call(call));
    }
    let expected: Vec<Event> = (0..5)
        .map(|call_id| refused(call_id, Refusal::TooLong))
        .collect();
    assert_eq!(replies(&members), expected);
    members.give(0, Input::Call(get(5, &key[1..])));
    members.give(0, Input::Call(put(6, &key[1..], &value[1..])));
    assert_eq!(replies(&members).len(), 5);
}

/// A datagram has 1,200 bytes, of which a frame takes less than a tenth.
#[test]
fn the_longest_messages_fit_a_datagram() {
    let term = Term(u64::MAX);
    let number = u64::MAX;
    let key = "k".repeat(KEY_BYTES_MAX);
    let value = "v".repeat(VALUE_BYTES_MAX);
    let write = Write::new(u64::MAX, value);
    let record = Some(Record::prepared(term, write.clone()).committed());
    let report = Message::Report {
        term,
        number,
        key: key.clone(),
        record,
    };
    let prepare = Message::Prepare {
        term,
        number,
        key: key.clone(),
        write: write.clone(),
    };
    let commit = Message::Commit { term, key, write };
    for message in [report, prepare, commit] {
        assert_fits(&message);
    }
    // Each record of a client takes so much more.
    let mut records = Records::default();
    let record = |moment| kv::Record {
        serial: u64::MAX,
        digest: Operation::Delete { key: "x".into() }.digest(),
        reply: Reply::Value(Some(i64::MIN.to_string())),
        moment,
    };
    let length = |records: &Records<u64>| postcard::to_stdvec(records).unwrap().len();
    let before = length(&records);
    for client in 0..16 {
        records.insert(u64::MAX - client, record(u64::MAX - client));
    }
    assert!(length(&records) - before <= 16 * 64, "{}", length(&records));
}

#[test]
fn a_leader_that_is_busy_refuses_more() {
    let mut members = led(3);
    let count = REQUESTS_MAX as u64;
    for call_id in 0..=count {
        members.give(0, Input::Call(get(call_id, "x")));
    }
    assert_eq!(replies(&members), [refused(count, Refusal::Busy)]);
    for call_id in 1..KEYS_MAX as u64 {
        members.give(0, Input::Call(get(count + call_id, &call_id.to_string())));
    }
    assert_eq!(replies(&members).len(), 1);
    members.give(0, Input::Call(get(u64::MAX, "y")));
    assert_eq!(
        replies(&members).last(),
        Some(&refused(u64::MAX, Refusal::Busy))
    );
    assert!(members.machine(0).holds(members.state(0)));
}

#[test]
fn the_shortest_consistent_timeouts_are_accepted_and_usable() {
    let shortest = Timeouts {
        election_ms: 2,
        election_reset_ms: 1,
        heartbeat_ms: 1,
        quorum_check_ms: 2,
        resend_ms: 1,
        give_up_ms: 2,
    };
    assert_eq!(shortest.conflict(), None);
    for name in ["election_ms", "quorum_check_ms", "give_up_ms"] {
        let mut timeouts = shortest;
        let timeout = timeouts.by_name().into_iter().find(|it| it.name == name);
        *timeout.unwrap().ms -= 1;
        assert!(timeouts.conflict().is_some_and(|it| it.contains(name)));
    }
    let store = Store {
        timeouts: shortest,
        ..machine(0, 3)
    };
    for timer in [Timer::GiveUp(0), Timer::Extension { doublings: 1 }] {
        assert!(!store.delay(&timer).is_empty());
    }
}

#[test]
fn nodes_that_are_no_members_neither_vote_nor_stand() {
    let outsider = machine(7, 3);
    let Step { state, sealed } = boot(&outsider, Durable::default());
    let outputs = released(sealed);
    assert_eq!(outputs, [], "it is no candidate");
    let from = NodeId(0);
    let term = Term(1);
    let message = Message::RequestVote { term };
    let asked = step(&outsider, state.clone(), Input::Message { from, message });
    assert_eq!(asked.state, state);

    let mut members = start(3);
    members.give(0, Input::Timer(Timer::Election));
    let before = members.state(0).clone();
    let from = NodeId(7);
    let message = Message::Vote { term };
    members.give(0, Input::Message { from, message });
    assert_eq!(*members.state(0), before);
}

fn number() -> impl Strategy<Value = u64> {
    prop_oneof![12 => 0..4_u64, 1 => Just(u64::MAX - 1), 1 => Just(u64::MAX)]
}

fn term() -> impl Strategy<Value = Term> {
    number().prop_map(Term)
}

fn key() -> impl Strategy<Value = String> {
    prop_oneof![8 => "[xy]", 1 => "k{129}"]
}

fn value() -> impl Strategy<Value = String> {
    prop_oneof![8 => "[AB]", 1 => "v{769}"]
}

fn write() -> impl Strategy<Value = Write> {
    any_of! { Write { version: number(), value: option::of(value()), sessions: records() } }
}

fn record() -> impl Strategy<Value = Record> {
    let statuses = any_of! { Status::Prepared, Status::Committed };
    (term(), statuses, write()).prop_map(|(term, status, write)| Record {
        status,
        ..Record::prepared(term, write)
    })
}

fn election() -> impl Strategy<Value = Message> {
    any_of! {
        1 => Message::RequestVote { term },
        3 => Message::Vote { term },
        1 => Message::Heartbeat { term },
    }
}

fn message() -> impl Strategy<Value = Message> {
    any_of! {
        2 => from(election()),
        1 => Message::Inquire { term, number, key },
        2 => Message::Report { term, number, key, record: option::of(record()) },
        1 => Message::Prepare { term, number, key, write },
        2 => Message::Prepared { term, number, key },
        1 => Message::Commit { term, key, write },
    }
}

fn call() -> impl Strategy<Value = Call> {
    any_of! {
        Call::Get { call_id, key },
        Call::Put { call_id, key, value },
        Call::CompareAndSwap { call_id, key, expected: option::of(value()), new: value() },
        Call::Command { call_id, request_id, operation: operation(key, value) },
    }
}

fn one_move() -> impl Strategy<Value = Move<Store>> {
    let timers = any_of! { Timer::Election, Timer::Heartbeat };
    any_move([4, 12, 2], call(), node(), message(), timers)
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(
        me in 0..4_u64,
        members in 1..4_usize,
        moves in vec(one_move(), 0..80),
    ) {
        contract::check(&machine(me, members), moves);
    }

    #[test]
    fn records_are_ordered_by_term_then_version_then_status(
        one in record(),
        other in record(),
    ) {
        let rank = |record: &Record| (record.term, record.version, record.status);
        let order = rank(&one).cmp(&rank(&other));
        if order != Ordering::Equal {
            prop_assert_eq!(one.cmp(&other), order);
        }
        prop_assert!(one <= one.clone().committed());
    }

    #[test]
    fn a_member_keeps_the_newest_record_in_any_order_of_arrival(versions in vec(1..9_u64, 1..12)) {
        let mut members = start(3);
        for version in &versions {
            let message = Message::Prepare {
                term: Term(1),
                number: *version,
                key: "x".into(),
                write: Write::new(*version, version.to_string()),
            };
            members.give(1, Input::Message { from: NodeId(0), message });
        }
        let kept = members.state(1).durable.records.get("x").map(|record| record.version);
        prop_assert_eq!(kept, versions.iter().copied().max());
        prop_assert_eq!(members.in_flight.len(), versions.len(), "each is answered");
    }
}
