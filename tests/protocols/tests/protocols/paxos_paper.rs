//! Paxos as in its paper: the contract of every machine, and the cost of missed rounds.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use quorate_checker::contract;
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_machine::{Input, NodeId, NodeSet};
use quorate_papers::paxos::{Call, Message, Number, Paxos, Proposal, Timer, Value};
use quorate_simulation::Manual;

use crate::harness::{any_move, any_of, call_id, node};

/// No acceptor says that it ignores a request, so the proposer tries one round after the other.
#[test]
fn a_proposer_needs_one_timeout_for_each_round_that_it_has_missed() {
    const ROUNDS: u64 = 5;
    let mut cluster = Manual::new(3, |id| Member::new(Paxos, NodeId(id), NodeSet::first(3)));
    // n2 has A chosen in the last of these rounds, and n0 hears nothing of them.
    cluster.give(2, Input::Call(Numbered(1, Call::Propose('A'))));
    for _ in 1..ROUNDS {
        cluster.give(2, Input::Timer(Timer::Retry));
    }
    cluster.deliver(|_, to, _| to != 0);
    cluster.in_flight.clear();
    assert_eq!(cluster.events.pop(), Some(Numbered(1, Answer::Reply('A'))));

    cluster.give(0, Input::Call(Numbered(2, Call::Propose('B'))));
    for _ in 0..ROUNDS {
        cluster.deliver(|_, _, _| true);
        assert_eq!(cluster.events, []);
        cluster.give(0, Input::Timer(Timer::Retry));
    }
    cluster.deliver(|_, _, _| true);
    assert_eq!(cluster.events, [Numbered(2, Answer::Reply('A'))]);
}

fn number() -> impl Strategy<Value = Number> {
    let round = prop_oneof![60 => 0..4_u64, 1 => Just(u64::MAX)];
    (round, node()).prop_map(|(round, proposer)| Number { round, proposer })
}

fn value() -> impl Strategy<Value = Value> {
    prop_oneof![Just('A'), Just('B')]
}

fn proposal() -> impl Strategy<Value = Proposal> {
    any_of!(Proposal { number, value })
}

fn message() -> impl Strategy<Value = Message> {
    any_of!(
        Message::Prepare(number()),
        Message::Promise(number(), option::of(proposal())),
        Message::Accept(proposal()),
        Message::Accepted(number()),
    )
}

proptest! {
    #[test]
    fn the_paxos_of_the_paper_obeys_the_contract(
        id in 0..3_u64,
        count in 1..6_usize,
        moves in vec(
            any_move(
                [8, 40, 4],
                any_of!(Numbered(call_id(), value().prop_map(Call::Propose))),
                node(),
                message(),
                Just(Timer::Retry),
            ),
            0..80,
        ),
    ) {
        contract::check(&Member::new(Paxos, NodeId(id), NodeSet::first(count)), moves);
    }
}
