//! The singleton service: the contract of every machine, and the decisions of one node.

use quorate_machine::{Input, Machine, Map, NodeId, NodeSet, Output};
use quorate_protocols::membership::lease::{self, Epoch, Outcome, RequestId};
use quorate_protocols::membership::singleton::{Call, Event, Message, Role, Singleton, Timer};
use quorate_protocols::membership::split_brain::{Roster, Strategy as Rules};

use crate::prelude::*;

const AUTHORITY: NodeId = NodeId(2);

fn node(me: u64, strategy: Rules) -> Singleton {
    Singleton {
        lease: crate::lease::node(me),
        strategy,
        settle_ms: 5_000,
        turn_ms: 10_000,
        requests_max: 3,
        ping_ms: Some(200),
    }
}

fn sees(nodes: &[u64]) -> Call {
    let seen: NodeSet = nodes.iter().map(|node| NodeId(*node)).collect();
    let reports: Map<NodeId, NodeSet> = seen.iter().map(|node| (node, seen)).collect();
    let roster = Roster {
        up: NodeSet::first(2),
        ..Roster::default()
    };
    Call::ViewChanged { roster, reports }
}

/// The events of a node that gets these inputs, one after the other.
fn events_of(
    machine: &Singleton,
    inputs: impl IntoIterator<Item = Input<Singleton>>,
) -> Vec<Event> {
    events_in(outputs_of(machine, inputs))
}

/// The role that a node takes once its view is stable.
fn role(me: u64, seen: &[u64], strategy: Rules) -> Option<Role> {
    let inputs = [Input::Call(sees(seen)), Input::Timer(Timer::Settle)];
    let mut events = events_of(&node(me, strategy), inputs).into_iter();
    events.find_map(|event| match event {
        Event::Decided(role) => Some(role),
        Event::Lease(_) => None,
    })
}

#[test]
fn the_lowest_node_of_a_side_runs_and_the_smaller_side_waits() {
    let by_lease = |me, seen: &[u64]| role(me, seen, Rules::LeaseMajority);
    assert_eq!(by_lease(0, &[0, 1]), Some(Role::Runs));
    assert_eq!(by_lease(1, &[0, 1]), None, "it stays aside, as at boot");
    assert_eq!(by_lease(0, &[0]), Some(Role::Runs), "it has the tie-break");
    assert_eq!(by_lease(1, &[1]), Some(Role::Second));
    assert_eq!(by_lease(1, &[0]), None, "it does not see itself");
}

#[test]
fn by_a_majority_the_smaller_side_does_not_run_at_all() {
    assert_eq!(role(0, &[0], Rules::KeepMajority), Some(Role::Runs));
    assert_eq!(role(1, &[1], Rules::KeepMajority), None);
    assert_eq!(role(0, &[0], Rules::DownAll), None);
}

#[test]
fn a_worker_follows_the_line_that_the_authority_reports() {
    let runs = |me, front, unable| {
        let message = Message::Pong {
            number: 1,
            unable,
            front: NodeId(front),
            is_holder: false,
        };
        let from = AUTHORITY;
        let inputs = [
            Input::Call(sees(&[0, 1])),
            Input::Timer(Timer::Ping),
            Input::Message { from, message },
            Input::Timer(Timer::Settle),
        ];
        events_of(&node(me, Rules::KeepMajority), inputs).contains(&Event::Decided(Role::Runs))
    };
    assert!(runs(1, 1, NodeSet::EMPTY));
    assert!(!runs(0, 1, NodeSet::EMPTY));
    assert!(runs(0, 2, NodeSet::EMPTY), "the line is cyclic");
    assert!(runs(0, 1, NodeId(1).into()), "no other worker is able");
}

#[test]
fn a_node_that_is_no_worker_takes_no_role_whatever_it_sees() {
    for me in 2..5 {
        for seen in [&[me][..], &[0, 1, me]] {
            assert_eq!(role(me, seen, Rules::LeaseMajority), None, "{me}: {seen:?}");
        }
    }
}

/// A worker that wrongly claims to be able keeps the service from one that could run it.
#[test]
fn a_worker_is_able_exactly_if_both_links_work_although_answers_come_twice_or_late() {
    let machine = node(0, Rules::KeepMajority);
    let resource = machine.lease.resource;
    let pong = |from, number| Input::Message {
        from,
        message: Message::Pong {
            number,
            unable: NodeSet::EMPTY,
            front: NodeId(0),
            is_holder: false,
        },
    };
    for answering in [&[AUTHORITY, resource][..], &[AUTHORITY], &[resource]] {
        for delay in [0, 10] {
            let mut inputs = vec![Input::Timer(Timer::Ping)];
            for number in 1..20_u64 {
                for &from in answering {
                    inputs.extend([pong(from, number), pong(from, number.saturating_sub(delay))]);
                }
                inputs.push(Input::Timer(Timer::Ping));
            }
            let claims = pick!(
                outputs_of(&machine, inputs),
                Output::Send { message: Message::Ping { is_able, .. }, .. } => is_able
            );
            let expected = answering.len() == 2;
            assert_eq!(claims.last(), Some(&expected), "{answering:?}, {delay}");
        }
    }
}

#[test]
fn requests_of_the_node_itself_return_no_reply() {
    let granted = lease::Message::Granted {
        request: RequestId {
            incarnation: 1,
            number: 1,
        },
        epoch: Epoch(1),
    };
    let inputs = [
        Input::Call(sees(&[0, 1])),
        Input::Timer(Timer::Settle),
        Input::Message {
            from: AUTHORITY,
            message: Message::Lease(granted),
        },
    ];
    let events = events_of(&node(0, Rules::LeaseMajority), inputs);
    assert_eq!(events.len(), 3, "decided, requested, held: {events:?}");
}

#[test]
fn a_node_that_has_stepped_aside_refuses_to_write() {
    let call_id = 7;
    let value = String::new();
    let events = events_of(
        &node(1, Rules::LeaseMajority),
        [Input::Call(Call::Write { call_id, value })],
    );
    let outcome = Outcome::NotHolding;
    assert_eq!(
        events,
        [Event::Lease(lease::Event::Done { call_id, outcome })]
    );
}

#[test]
fn a_lease_is_renewed_before_it_ends() {
    let machine = node(0, Rules::LeaseMajority);
    let stop = machine.delay(&Timer::Lease(lease::Timer::Stop(1)));
    assert!(machine.delay(&Timer::KeepLease).end < stop.start);
}

fn one_move() -> impl Strategy<Value = Move<Singleton>> {
    let views = prop::sample::select(vec![vec![0], vec![1], vec![0, 1], vec![]]);
    let calls = prop_oneof![
        2 => views.prop_map(|seen: Vec<u64>| sees(&seen)),
        1 => any_of! { Call::Write { call_id, value: Just(String::new()) } },
    ];
    let timers = any_of! {
        3 => Timer::Settle,
        1 => Timer::Turn,
        2 => Timer::KeepLease,
        3 => Timer::Ping,
        1 => Timer::Vacancy,
        1 => from(Just(Timer::Silence(NodeId(0)))),
        1 => from(Just(Timer::Lease(lease::Timer::Expire))),
        1 => Timer::Lease(any_of! { lease::Timer::Stop(0..4_u64) }),
        1 => from(Just(Timer::Lease(lease::Timer::Retry))),
        1 => from(Just(Timer::Lease(lease::Timer::Reacquire))),
    };
    let ping =
        (0..8_u64, any::<bool>()).prop_map(|(number, is_able)| Message::Ping { number, is_able });
    let pong = (0..8_u64, 0..3_usize, 0..4_u64).prop_map(|(number, count, front)| Message::Pong {
        number,
        unable: NodeSet::first(count),
        front: NodeId(front),
        is_holder: front == 0,
    });
    let message = prop_oneof![
        4 => crate::lease::some_message().prop_map(Message::Lease),
        1 => ping,
        1 => pong,
    ];
    any_move([3, 8, 5], calls, node_below(5), message, timers)
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(me in 0..5_u64, moves in vec(one_move(), 0..80)) {
        contract::check(&node(me, Rules::LeaseMajority), moves);
    }
}
