//! Refusals and locks, which two-phase commit and Paxos Commit share, and random client requests
//! for both.

use quorate_machine::{CallId, Input, Map, NodeId, NodeSet, Quorums};
use quorate_protocols::commit::paxos_commit::{self, PaxosCommit};
use quorate_protocols::commit::two_phase_commit::{
    BRANCH_BYTES_MAX, BRANCH_KEYS_MAX, Call, Commit, Event, Outcome, Refusal, Transaction,
    VOTING_MAX, Writes,
};

use crate::prelude::*;

fn writes(key: &str, value: &str) -> Writes {
    Writes::from_iter([(key.to_owned(), value.to_owned())])
}

fn begin(call_id: CallId, branches: impl IntoIterator<Item = (u64, Writes)>) -> Call {
    let branches = branches
        .into_iter()
        .map(|(node, writes)| (NodeId(node), writes))
        .collect();
    Call::Begin { call_id, branches }
}

/// Runs a test on one node of three of each protocol. The test gets the function from client
/// requests to events.
fn for_both(test: impl Fn(&dyn Fn(Vec<Call>) -> Vec<Event>)) {
    let me = NodeId(0);
    let members = NodeSet::first(3);
    let acceptors = Quorums::majority(NodeSet::first(1)).expect("there is an acceptor");
    let two_phase = Commit::new(me, members);
    let paxos = PaxosCommit {
        me,
        members,
        acceptors,
        voting_max: VOTING_MAX,
        timeouts: paxos_commit::Timeouts::DEFAULT,
    };
    test(&|calls| events_in(outputs_of(&two_phase, calls.into_iter().map(Input::Call))));
    test(&|calls| events_in(outputs_of(&paxos, calls.into_iter().map(Input::Call))));
}

#[test]
fn a_call_that_cannot_become_a_transaction_is_refused() {
    for_both(|events| {
        let refused = |input| match events(vec![input]).as_slice() {
            [
                Event::Refused {
                    call_id: 7,
                    refusal,
                },
            ] => Some(*refusal),
            _ => None,
        };
        assert_eq!(refused(begin(7, [])), Some(Refusal::Empty));
        assert_eq!(
            refused(begin(7, [(3, writes("x", "A"))])),
            Some(Refusal::NotAMember)
        );
        assert_eq!(
            refused(begin(7, [(64, writes("x", "A"))])),
            Some(Refusal::NotAMember)
        );
        let value = "v".repeat(BRANCH_BYTES_MAX);
        assert_eq!(
            refused(begin(7, [(1, writes("x", &value))])),
            Some(Refusal::TooLong)
        );
        assert_eq!(refused(begin(7, [(1, writes("", &value))])), None);
        let keys = |count: usize| {
            (0..count)
                .map(|key| (key.to_string(), String::new()))
                .collect()
        };
        assert_eq!(
            refused(begin(7, [(1, keys(BRANCH_KEYS_MAX + 1))])),
            Some(Refusal::TooLong)
        );
        assert_eq!(refused(begin(7, [(1, keys(BRANCH_KEYS_MAX))])), None);
    });
}

#[test]
fn a_busy_node_refuses_calls() {
    for_both(|events| {
        let count = VOTING_MAX as u64;
        let calls = (0..=count).map(|call_id| begin(call_id, [(1, writes("x", "A"))]));
        let refusal = Refusal::Busy;
        let last = Event::Refused {
            call_id: count,
            refusal,
        };
        assert_eq!(events(calls.collect()).last(), Some(&last));
    });
}

/// A transaction waits for no other that has other keys, and aborts if its own are locked.
#[test]
fn locks_are_per_key() {
    for_both(|events| {
        let outcomes: Vec<_> = events(vec![
            begin(0, [(0, writes("x", "A")), (1, writes("x", "A"))]),
            begin(1, [(0, writes("y", "B"))]),
            begin(2, [(0, writes("x", "C"))]),
        ])
        .into_iter()
        .filter_map(|event| match event {
            Event::Done {
                call_id, outcome, ..
            } => Some((call_id, outcome)),
            Event::Begun { .. }
            | Event::Voted { .. }
            | Event::Decided { .. }
            | Event::TimedOut { .. }
            | Event::Value { .. }
            | Event::Refused { .. } => None,
        })
        .collect();
        assert_eq!(outcomes, [(1, Outcome::Commit), (2, Outcome::Abort)]);
    });
}

pub(crate) fn transaction() -> impl Strategy<Value = Transaction> {
    any_of! { Transaction { coordinator: node(), incarnation: 0..3_u64, number: 0..3_u64 } }
}

pub(crate) fn some_writes() -> impl Strategy<Value = Writes> {
    let value = prop_oneof![8 => "[AB]", 1 => "v{897}"];
    vec(("[xy]", value), 0..3).prop_map(Writes::from_iter)
}

pub(crate) fn call() -> impl Strategy<Value = Call> {
    let branches = vec((node(), some_writes()), 0..4).prop_map(Map::from_iter);
    any_of! {
        Call::Begin { call_id, branches: branches },
        Call::Get { call_id, key: "[xy]" },
        Call::Veto { call_id, key: "[xy]" },
        Call::Allow { call_id, key: "[xy]" },
    }
}
