//! A served member of the strong store: its limits, invalid messages, the outcome of a forwarded
//! call, and the repair of a member whose request ids are too old.

use std::time::Duration;

use quorate_machine::{CallId, Input, Machine, NodeId, Output, State, boot};
use quorate_protocols::storage::store::server::{SLOTS, Server};
use quorate_protocols::storage::store::{
    COMMANDS_MAX, Call, Durable, Event, KEY_BYTES_MAX, Message, Operation, Record, Refusal, Reply,
    RequestId, Status, Store, Term, Timer, VALUE_BYTES_MAX, Write,
};
use quorate_protocols::values::transaction::Batch;
use quorate_simulation::{FAST, Simulation};

use super::{get, machine, put, refused, swap};
use crate::prelude::*;

/// One member, which keeps the completion records of two clients for each key.
struct Member {
    server: Server,
    state: State<Server>,
}

impl Member {
    fn new(store: Store, durable: Durable) -> Self {
        let server = Server(store);
        let state = boot(&server, durable).state;
        Self { server, state }
    }

    /// n0 of three, after it has booted from this disk and won the next term.
    fn leader(durable: Durable) -> Self {
        let term = durable.term;
        let mut leader = Self::new(machine(0, 3), durable);
        leader.give(Input::Timer(Timer::Election));
        leader.receive(2, Message::PreVote { term });
        let term = leader.state.durable.term;
        leader.receive(2, Message::Vote { term });
        leader
    }

    /// n1 of three, which follows n0 in the second term.
    fn follower() -> Self {
        let mut follower = Self::new(machine(1, 3), Durable::default());
        follower.receive(0, Message::Heartbeat { term: Term(2) });
        follower
    }

    fn give(&mut self, input: Input<Server>) -> Vec<Output<Server>> {
        give(&self.server, &mut self.state, input)
    }

    fn receive(&mut self, from: u64, message: Message) -> Vec<Output<Server>> {
        let from = NodeId(from);
        self.give(Input::Message { from, message })
    }

    /// The events that these calls cause at once.
    fn answers(&mut self, calls: impl IntoIterator<Item = Call>) -> Vec<Event> {
        let answer = |call| events_in(self.give(Input::Call(call)));
        calls.into_iter().flat_map(answer).collect()
    }

    /// Lets the election timeout expire, and returns the least time by which it was extended.
    fn time_out(&mut self) -> Duration {
        for output in self.give(Input::Timer(Timer::Election)) {
            if let Output::SetTimer(timer @ Timer::Extension { .. }) = output {
                self.give(Input::Timer(timer.clone()));
                return self.server.delay(&timer).start;
            }
        }
        Duration::ZERO
    }

    fn ignores(&self, from: u64, message: Message) -> bool {
        is_ignored(&self.server, &self.state, NodeId(from), message)
    }
}

/// The first command of a new client.
fn command(call_id: CallId, operation: Operation) -> Call {
    Call::Command {
        call_id,
        request_id: RequestId::new(call_id, 1),
        operation,
    }
}

fn delete(call_id: CallId) -> Call {
    command(call_id, Operation::Delete { key: "x".into() })
}

/// The disk of a member that has served `count` clients alone in the first term, and has room for
/// the records of `clients_max`.
fn after_commands(count: u64, clients_max: u32) -> Durable {
    let store = Store {
        clients_max,
        ..machine(0, 1)
    };
    let mut alone = Member::new(store, Durable::default());
    alone.give(Input::Timer(Timer::Election));
    alone.answers((0..count).map(delete));
    alone.state.durable
}

#[test]
fn only_commands_beyond_the_limits_are_refused() {
    let operations = |key_bytes, value_bytes| {
        let key = || "k".repeat(key_bytes);
        let value = || "v".repeat(value_bytes);
        let swap = |expected, new| Operation::CompareAndSwap {
            key: key(),
            expected,
            new,
        };
        [
            Operation::Put {
                key: key(),
                value: value(),
            },
            swap(None, value()),
            swap(Some(value()), String::new()),
            Operation::Delete { key: key() },
            Operation::Increment { key: key(), by: 1 },
        ]
    };
    let answers = |operation| Member::leader(Durable::default()).answers([command(0, operation)]);
    for longest in operations(KEY_BYTES_MAX, VALUE_BYTES_MAX) {
        assert_eq!(answers(longest), []);
    }
    let batch = Operation::Batch(Batch {
        now: 0,
        is_time_trusted: true,
        is_logged: true,
        transactions: Vec::new().into(),
    });
    let long_values = operations(1, VALUE_BYTES_MAX + 1).into_iter().take(3);
    let long_keys = operations(KEY_BYTES_MAX + 1, 1);
    for too_long in long_values.chain(long_keys).chain([batch]) {
        assert_eq!(answers(too_long), [refused(0, Refusal::TooLong)]);
    }
}

#[test]
fn only_a_full_member_is_busy() {
    let last = COMMANDS_MAX as u64;
    let calls = (0..=last).map(delete).chain([get(last + 1, "x")]);
    let answers = Member::leader(Durable::default()).answers(calls);
    assert_eq!(answers, [refused(last, Refusal::Busy)]);

    let last = u64::from(SLOTS);
    let answers = Member::follower().answers((0..=last).map(|call_id| get(call_id, "x")));
    assert_eq!(answers, [refused(last, Refusal::Busy)]);
}

#[test]
fn a_follower_ignores_invalid_messages() {
    let follower = Member::follower();
    let ignores_write = |key_bytes, write: Write| {
        let key = "k".repeat(key_bytes);
        let commit = |term| Message::Commit {
            term,
            key: key.clone(),
            write: write.clone(),
        };
        let prepare = Message::Prepare {
            term: Term(2),
            number: 0,
            key: key.clone(),
            write: write.clone(),
        };
        [prepare, commit(Term(2)), commit(Term(1))].map(|message| follower.ignores(0, message))
    };
    let sized = |value_bytes| Write::new(1, "v".repeat(value_bytes));
    let with_records = |clients| {
        let disk = after_commands(3, clients);
        disk.records.get("x").expect("it was written").write()
    };
    assert_eq!(
        ignores_write(KEY_BYTES_MAX, sized(VALUE_BYTES_MAX)),
        [false; 3]
    );
    assert_eq!(ignores_write(KEY_BYTES_MAX + 1, sized(1)), [true; 3]);
    assert_eq!(ignores_write(1, sized(VALUE_BYTES_MAX + 1)), [true; 3]);
    assert_eq!(ignores_write(1, with_records(2)), [false; 3]);
    assert_eq!(ignores_write(1, with_records(3)), [true; 3]);

    let long_inquiry = Message::Inquire {
        term: Term(2),
        number: 0,
        key: "k".repeat(KEY_BYTES_MAX + 1),
    };
    assert!(follower.ignores(0, long_inquiry));
    let heartbeat = || Message::Heartbeat { term: Term(3) };
    assert!(follower.ignores(9, heartbeat()), "n9 is no member");
    assert!(
        follower.ignores(1, heartbeat()),
        "n1 is the follower itself"
    );
    let unasked = Message::PreVote { term: Term(2) };
    assert!(follower.ignores(2, unasked));
}

/// Most worlds drop late replies as obsolete, and so would not notice if they counted.
#[test]
fn a_leader_ignores_invalid_and_late_messages() {
    let mut leader = Member::leader(Durable::default());
    leader.answers([put(0, "x", "A")]);
    let report = |term, number, record| Message::Report {
        term: Term(term),
        number,
        key: "x".into(),
        record,
    };
    let prepared = |term, number| Message::Prepared {
        term: Term(term),
        number,
        key: "x".into(),
    };
    let forward = |term, slot| Message::Forward {
        term: Term(term),
        slot,
        serial: 1,
        call: get(1, "y"),
    };
    let record = |term, value_bytes| {
        let write = Write::new(1, "v".repeat(value_bytes));
        Some(Record::prepared(Term(term), write))
    };
    assert!(!leader.ignores(1, forward(1, SLOTS - 1)));
    for invalid in [
        forward(1, SLOTS),
        forward(0, 0),
        forward(2, 0),
        Message::HeartbeatReply { term: Term(0) },
        report(0, 0, None),
        report(1, 1, None),
        report(1, 0, record(2, 1)),
        report(1, 0, record(1, VALUE_BYTES_MAX + 1)),
        prepared(1, 0),
    ] {
        assert!(leader.ignores(1, invalid.clone()), "{invalid:?}");
    }
    leader.receive(1, report(1, 0, None));
    for late in [prepared(0, 1), prepared(1, 0), report(1, 1, None)] {
        assert!(leader.ignores(1, late.clone()), "{late:?}");
    }
    assert!(!leader.ignores(1, prepared(1, 1)));
}

#[test]
fn only_a_write_that_was_sent_has_an_unknown_outcome() {
    let given_up = |mut member: Member, call| {
        member.answers([call]);
        events_in(member.give(Input::Timer(Timer::GiveUp(0))))
    };
    let no_leader = [refused(0, Refusal::NotLeader { leader: None })];
    let without_leader = Member::new(machine(1, 3), Durable::default());
    assert_eq!(given_up(without_leader, put(0, "x", "A")), no_leader);
    assert_eq!(given_up(Member::follower(), get(0, "x")), no_leader);
    let unknown = [Event::Unknown { call_id: 0 }];
    assert_eq!(given_up(Member::follower(), put(0, "x", "A")), unknown);
}

#[test]
fn a_forwarded_get_outlives_a_change_of_leader() {
    let mut follower = Member::follower();
    follower.answers([get(0, "x")]);
    let outputs = follower.receive(2, Message::Heartbeat { term: Term(3) });
    let forwarded = pick!(outputs, Output::Send {
        to,
        message: Message::Forward { call, .. },
    } => (to, call));
    assert_eq!(forwarded, [(NodeId(2), get(0, "x"))]);
}

/// Nothing ever frees the record of a key, so failed swaps of absent keys would fill the disk.
#[test]
fn a_call_without_effect_writes_nothing() {
    let mut alone = Member::new(machine(0, 1), after_commands(3, 2));
    alone.give(Input::Timer(Timer::Election));
    let before = alone.state.durable.clone();
    let mismatched = swap(9, "absent", Some("A"), "B");
    let forgotten = delete(0);
    let retry = delete(1);
    let key = "x".into();
    let conflicting = command(2, Operation::Increment { key, by: 1 });
    for call in [mismatched, forgotten, retry, conflicting] {
        let events = alone.answers([call]);
        assert!(!events.is_empty());
        assert_eq!(alone.state.durable, before, "{events:?}");
    }
}

/// A member chooses request ids from its own record of the key. If it stayed stale, the leader
/// would refuse all its commands until the next write of the key.
#[test]
fn a_member_with_expired_request_ids_catches_up() {
    let disk = after_commands(3, 2);
    let mut leader = Member::leader(disk.clone());
    let mut follower = Member::follower();
    let outputs = follower.give(Input::Call(delete(7)));
    for forward in pick!(outputs, Output::Send { message, .. } => message) {
        let outputs = leader.receive(1, forward);
        for message in pick!(outputs, Output::Send { to: NodeId(1), message } => message) {
            follower.receive(0, message);
        }
    }
    assert_eq!(follower.state.durable.records, disk.records);
}

#[test]
fn a_member_catches_up_only_with_decided_writes() {
    let mut disk = after_commands(3, 2);
    disk.records.get_mut(&"x".into()).unwrap().status = Status::Prepared;
    let forward = Message::Forward {
        term: Term(2),
        slot: 0,
        serial: 1,
        call: delete(7),
    };
    let outputs = Member::leader(disk).receive(1, forward);
    let mut sent = pick!(outputs, Output::Send { message, .. } => message).into_iter();
    assert!(!sent.any(|message| matches!(message, Message::Commit { .. })));
}

/// Of three commands, the new leader has seen only the first. It finishes the third, which has
/// displaced the record of the second. A retry of the second must not look like a new command.
#[test]
fn a_leader_that_has_missed_a_command_does_not_execute_its_retry() {
    let store = |me| Store {
        clients_max: 1,
        ..machine(me, 2)
    };
    let mut current = after_commands(3, 1);
    current.records.get_mut(&"x".into()).unwrap().status = Status::Prepared;
    let mut simulation = Simulation::new([], FAST, 0);
    simulation.start(NodeId(0), Server(store(0)), after_commands(1, 1));
    let mut patient = store(1);
    patient.timeouts.election_ms = 10_000;
    simulation.start(NodeId(1), Server(patient), current);
    simulation.run_for(Duration::from_secs(1));

    simulation.call(NodeId(0), |_| delete(1));
    let events = simulation.run_for(Duration::from_secs(1));
    let replies = pick!(events, (_, Event::Replied { reply, .. }) => reply);
    assert_eq!(replies, [Reply::Forgotten]);
}

/// A member may miss an election, even one that its own leader wins again.
#[test]
fn a_member_that_has_served_a_later_leader_ignores_earlier_ones() {
    let requests = |term| {
        let (number, key, write) = (0, || "x".to_owned(), || Write::new(1, "A".to_owned()));
        let inquire = Message::Inquire {
            term,
            number,
            key: key(),
        };
        let prepare = Message::Prepare {
            term,
            number,
            key: key(),
            write: write(),
        };
        let commit = Message::Commit {
            term,
            key: key(),
            write: write(),
        };
        [inquire, prepare, commit]
    };
    for leader in [0, 2] {
        for later in requests(Term(4)) {
            let mut follower = Member::follower();
            follower.receive(leader, later.clone());
            let [inquire, prepare, _] = requests(Term(3));
            assert!(follower.ignores(2, inquire), "{later:?}");
            assert!(follower.ignores(2, prepare), "{later:?}");
        }
    }
}

/// Without growth a slow cluster elects nobody. With growth during a partition, the member would be
/// slow to campaign afterwards.
#[test]
fn the_timeout_grows_with_each_failed_election_but_not_with_isolation() {
    let store = Store {
        election_doublings_max: 8,
        ..machine(0, 3)
    };
    let mut member = Member::new(store, Durable::default());
    let mut extension = member.time_out();
    for _ in 0..3 {
        let term = member.state.durable.term;
        member.receive(2, Message::PreVote { term });
        member.time_out();
        let grown = member.time_out();
        assert!(extension < grown);
        extension = grown;
        for _ in 0..5 {
            assert_eq!(member.time_out(), extension);
        }
    }
}
