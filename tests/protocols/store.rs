//! The strong store: the contract of every machine, refusals, elections and the order of records.

use std::cmp::Ordering;
use std::collections::VecDeque;

use quorate_machine::{CallId, Input, Machine, NodeId, NodeSet, Output, State, Step, boot, step};
use quorate_protocols::storage::store::{
    Call, Durable, Event, KEY_BYTES_MAX, KEYS_MAX, Message, Operation, REQUESTS_MAX, Record,
    Refusal, Reply, Role, Status, Store, Term, Timeouts, Timer, VALUE_BYTES_MAX, Write,
};
use quorate_protocols::values::kv::{self, Records};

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

/// A message in flight.
#[derive(Clone)]
struct Sent {
    from: NodeId,
    to: NodeId,
    message: Message,
}

/// A cluster in which every message arrives, in the order of sending, unless the sender or the
/// receiver is down.
struct Members {
    machines: Vec<Store>,
    states: Vec<State<Store>>,
    sent: VecDeque<Sent>,
    events: Vec<(NodeId, Event)>,
    down: NodeSet,
}

impl Members {
    fn new(count: usize) -> Self {
        let members = NodeSet::first(count).iter();
        let machines: Vec<Store> = members.map(|me| machine(me.0, count)).collect();
        let booted = machines
            .iter()
            .map(|machine| boot(machine, Durable::default()).state);
        Self {
            states: booted.collect(),
            machines,
            sent: VecDeque::new(),
            events: Vec::new(),
            down: NodeSet::EMPTY,
        }
    }

    /// A cluster that the first member leads.
    fn led(count: usize) -> Self {
        let mut members = Self::new(count);
        members.give(0, Input::Timer(Timer::Election));
        members.deliver();
        members.events.clear();
        members
    }

    fn give(&mut self, node: usize, input: Input<Store>) {
        let state = self.states[node].clone();
        let Step { state, sealed } = step(&self.machines[node], state, input);
        self.states[node] = state;
        let from = NodeId(node as u64);
        for output in released(sealed) {
            match output {
                Output::Send { to, message } => self.sent.push_back(Sent { from, to, message }),
                Output::Event(event) => self.events.push((from, event)),
                Output::SetTimer(_) | Output::CancelTimer(_) => {}
            }
        }
    }

    fn call(&mut self, node: usize, call: Call) {
        self.give(node, Input::Call(call));
    }

    fn deliver(&mut self) {
        while let Some(Sent { from, to, message }) = self.sent.pop_front() {
            if !self.down.contains(from) && !self.down.contains(to) {
                let to = usize::try_from(to.0).expect("a member");
                self.give(to, Input::Message { from, message });
            }
        }
    }

    /// The events of a member that answer calls.
    fn replies(&self, node: usize) -> Vec<Event> {
        let own = |(from, event): &(NodeId, Event)| match event {
            Event::Promised { .. } | Event::Elected { .. } | Event::Decided { .. } => None,
            Event::Done { .. }
            | Event::Got { .. }
            | Event::Mismatched { .. }
            | Event::Replied { .. }
            | Event::Refused { .. }
            | Event::Unknown { .. } => (from.0 == node as u64).then(|| event.clone()),
        };
        self.events.iter().filter_map(own).collect()
    }
}

#[test]
fn a_cluster_of_one_serves_alone() {
    let mut members = Members::led(1);
    for call in [
        get(0, "x"),
        put(1, "x", "A"),
        swap(2, "x", Some("A"), "B"),
        swap(3, "x", None, "C"),
        get(4, "x"),
        get(5, "y"),
    ] {
        members.call(0, call);
    }
    assert!(members.sent.is_empty());
    let expected = [
        got(0, None),
        Event::Done { call_id: 1 },
        Event::Done { call_id: 2 },
        Event::Mismatched { call_id: 3 },
        got(4, Some("B")),
        got(5, None),
    ];
    assert_eq!(members.replies(0), expected);
}

#[test]
fn requests_of_one_key_are_served_in_order_and_keys_concurrently() {
    let mut members = Members::led(3);
    for call in [
        put(0, "x", "A"),
        put(1, "y", "B"),
        get(2, "x"),
        swap(3, "x", Some("A"), "C"),
        get(4, "x"),
        get(5, "y"),
    ] {
        members.call(0, call);
    }
    assert_eq!(members.replies(0), [], "no member has answered yet");
    members.deliver();
    let mut replies = members.replies(0);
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
    for state in &members.states {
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
        let mut members = Members::led(3);
        members.call(0, put(0, "x", "A"));
        members.deliver();
        for (call_id, down) in [(1, NodeId(2).into()), (2, NodeSet::EMPTY)] {
            members.down = down;
            let operation = operation.clone();
            members.call(0, Call::Apply { call_id, operation });
            members.deliver();
        }
        let records = |node: usize| &members.states[node].durable.records;
        assert_eq!(records(2), records(0), "{operation:?}");
    }
}

#[test]
fn a_follower_refuses_and_names_the_leader() {
    let mut members = Members::led(3);
    let leader = Some(NodeId(0));
    members.call(1, get(7, "x"));
    let refusal = Refusal::NotLeader { leader };
    assert_eq!(members.replies(1), [refused(7, refusal)]);
    // A candidate knows no leader.
    members.give(2, Input::Timer(Timer::Election));
    members.call(2, get(8, "x"));
    let refusal = Refusal::NotLeader { leader: None };
    assert_eq!(members.replies(2), [refused(8, refusal)]);
}

#[test]
fn a_minority_answers_nothing() {
    let mut members = Members::led(3);
    members.down = [NodeId(1), NodeId(2)].into_iter().collect();
    members.call(0, put(0, "x", "A"));
    members.call(0, get(1, "y"));
    members.deliver();
    for _ in 0..3 {
        members.give(0, Input::Timer(Timer::Heartbeat));
        members.deliver();
    }
    assert_eq!(members.replies(0), []);
    // One more member makes a majority.
    members.down.remove(NodeId(2));
    members.give(0, Input::Timer(Timer::Heartbeat));
    members.deliver();
    assert_eq!(
        members.replies(0),
        [got(1, None), Event::Done { call_id: 0 }]
    );
}

#[test]
fn a_deposed_leader_reports_the_outcome_of_each_call() {
    let mut members = Members::led(3);
    members.call(0, put(0, "x", "A"));
    members.deliver();
    members.events.clear();
    // The leader knows this key already: the second put is in its first phase.
    members.call(0, put(1, "x", "B"));
    members.call(0, get(2, "x"));
    // For this key the leader still inquires.
    members.call(0, put(3, "y", "C"));
    members.sent.clear();
    members.give(1, Input::Timer(Timer::Election));
    members.deliver();
    let refusal = Refusal::NotLeader { leader: None };
    assert_eq!(
        members.replies(0),
        [
            Event::Unknown { call_id: 1 },
            refused(2, refusal),
            refused(3, refusal)
        ]
    );
    // The next leader finds the write, and finishes it.
    members.call(1, get(4, "x"));
    members.call(1, get(5, "y"));
    members.deliver();
    assert_eq!(members.replies(1), [got(5, None), got(4, Some("B"))]);
}

#[test]
fn a_record_that_only_a_minority_prepared_is_aborted() {
    let mut members = Members::led(3);
    members.call(0, put(0, "x", "A"));
    members.deliver();
    members.call(0, put(1, "x", "B"));
    members.sent.clear();
    members.down.insert(NodeId(0));
    members.give(1, Input::Timer(Timer::Election));
    members.deliver();
    members.call(1, get(2, "x"));
    members.deliver();
    members.call(1, put(3, "x", "C"));
    members.deliver();
    assert_eq!(
        members.replies(1),
        [got(2, Some("A")), Event::Done { call_id: 3 }]
    );
    // The member that was down keeps the undecided record until it gets a newer one.
    let value = |members: &Members| members.states[0].durable.records.get("x")?.value.clone();
    assert_eq!(value(&members), Some("B".into()));
    members.down.remove(NodeId(0));
    members.give(1, Input::Timer(Timer::Heartbeat));
    members.call(1, put(4, "x", "D"));
    members.deliver();
    assert_eq!(value(&members), Some("D".into()));
    let refusal = Refusal::NotLeader { leader: None };
    assert!(!members.replies(0).contains(&refused(1, refusal)));
    assert!(members.replies(0).contains(&Event::Unknown { call_id: 1 }));
}

#[test]
fn a_member_ignores_messages_of_earlier_terms() {
    let mut members = Members::led(3);
    members.give(1, Input::Timer(Timer::Election));
    members.deliver();
    let before = members.states[2].clone();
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
    assert_eq!(members.states[2], before);
    assert!(members.sent.is_empty(), "no answer");
}

#[test]
fn a_restarted_member_follows_in_the_term_that_it_promised() {
    let mut members = Members::led(3);
    members.call(0, put(0, "x", "A"));
    members.deliver();
    let durable = members.states[0].durable.clone();
    let restarted = boot(&members.machines[0], durable.clone()).state;
    assert_eq!(restarted.durable, durable);
    assert_eq!(durable.term, Term(1));
    assert_eq!(restarted.volatile.role, Role::Follower { leader: None });
}

#[test]
fn keys_and_values_that_fit_no_datagram_are_refused() {
    let mut members = Members::led(3);
    let key = "k".repeat(KEY_BYTES_MAX + 1);
    let value = "v".repeat(VALUE_BYTES_MAX + 1);
    for call in [
        get(0, &key),
        put(1, &key, "A"),
        put(2, "x", &value),
        swap(3, "x", None, &value),
        swap(4, "x", Some(&value), "A"),
    ] {
        members.call(0, call);
    }
    let expected: Vec<Event> = (0..5)
        .map(|call_id| refused(call_id, Refusal::TooLong))
        .collect();
    assert_eq!(members.replies(0), expected);
    members.call(0, get(5, &key[1..]));
    members.call(0, put(6, &key[1..], &value[1..]));
    assert_eq!(members.replies(0).len(), 5);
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
    let mut members = Members::led(3);
    let count = REQUESTS_MAX as u64;
    for call_id in 0..=count {
        members.call(0, get(call_id, "x"));
    }
    assert_eq!(members.replies(0), [refused(count, Refusal::Busy)]);
    for call_id in 1..KEYS_MAX as u64 {
        members.call(0, get(count + call_id, &call_id.to_string()));
    }
    assert_eq!(members.replies(0).len(), 1);
    members.call(0, get(u64::MAX, "y"));
    assert_eq!(
        members.replies(0).last(),
        Some(&refused(u64::MAX, Refusal::Busy))
    );
    assert!(members.machines[0].holds(&members.states[0]));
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

    let mut members = Members::new(3);
    members.give(0, Input::Timer(Timer::Election));
    let before = members.states[0].clone();
    let from = NodeId(7);
    let message = Message::Vote { term };
    members.give(0, Input::Message { from, message });
    assert_eq!(members.states[0], before);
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
        let mut members = Members::new(3);
        for version in &versions {
            let message = Message::Prepare {
                term: Term(1),
                number: *version,
                key: "x".into(),
                write: Write::new(*version, version.to_string()),
            };
            members.give(1, Input::Message { from: NodeId(0), message });
        }
        let kept = members.states[1].durable.records.get("x").map(|record| record.version);
        prop_assert_eq!(kept, versions.iter().copied().max());
        prop_assert_eq!(members.sent.len(), versions.len(), "each is answered");
    }
}
