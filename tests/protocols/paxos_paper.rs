//! Paxos as in its paper: the contract of every machine, whatever arrives.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use quorate_checker::contract;
use quorate_machine::protocol::{Member, Numbered};
use quorate_machine::{NodeId, NodeSet};
use quorate_papers::paxos::{Call, Message, Number, Paxos, Proposal, Timer, Value};

use crate::harness::{any_move, any_of, call_id, node};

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
