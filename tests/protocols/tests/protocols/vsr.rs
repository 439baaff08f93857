//! Viewstamped Replication: the contract of every machine, whatever arrives.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use quorate_checker::contract;
use quorate_machine::encoding::{decode, encode};
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_machine::{Input, NodeId, NodeSet};
use quorate_protocols::consensus::vsr::{Log, Message, Request, Timer, Vsr};
use quorate_protocols::values::kv::{Operation, Reply};

use crate::harness::{any_move, events_in, node, outputs_of};

fn get() -> Operation {
    Operation::Get { key: "x".into() }
}

fn member(id: u64, count: usize) -> Member<Vsr> {
    Member::new(Vsr::default(), NodeId(id), NodeSet::first(count))
}

#[rustfmt::skip]
fn message() -> impl Strategy<Value = Message> {
    let number = || prop_oneof![9 => 0..3_u64, 1 => Just(u64::MAX)];
    let index = || prop_oneof![9 => 0..3_usize, 1 => Just(usize::MAX)];
    let parts = (number(), number(), index(), index(), node(), btree_map(node(), number(), 0..2));
    parts.prop_flat_map(|(view, nonce, op, commit, client, crashes)| {
        let request = Request { client, number: (nonce, view), operation: get() };
        let log = Log { requests: std::iter::repeat_n(request.clone(), op % 4).collect(), commit };
        proptest::sample::select(vec![
            Message::Request(request.clone()),
            Message::Reply { number: request.number, reply: Reply::Done },
            Message::Prepare { view, op, commit, request },
            Message::PrepareOk { view, op },
            Message::Commit { view, commit },
            Message::GetState { view, after: op },
            Message::NewState { view, after: op, commit, requests: log.requests.clone() },
            Message::StartViewChange { view, crashes: crashes.clone() },
            Message::DoViewChange { view, last_normal: nonce, log: log.clone() },
            Message::StartView { view, log: log.clone() },
            Message::Recovery { nonce },
            Message::Suspect { view },
            Message::Following { view },
            Message::RecoveryResponse { view, nonce, crashes, log: Some(log) },
        ])
    })
}

#[test]
fn a_single_replica_answers_at_once() {
    let outputs = outputs_of(&member(0, 1), [Input::Call(Numbered(7, get()))]);
    assert_eq!(
        events_in(outputs),
        [Numbered(7, Answer::Reply(Reply::Value(None)))]
    );
}

proptest! {
    /// A deployed node stops if it cannot read back a message that it sends.
    #[test]
    fn every_message_survives_its_encoding(message in message()) {
        prop_assert_eq!(decode(&encode(&message).unwrap()), Ok(message));
    }

    #[test]
    fn vsr_obeys_the_laws(
        id in 0..3_u64,
        count in 1..6_usize,
        moves in vec(
            any_move(
                [4, 40, 4],
                Just(get().into()),
                node(),
                message(),
                prop_oneof![Just(Timer::Resend), Just(Timer::Timeout)],
            ),
            0..80,
        ),
    ) {
        contract::check(&member(id, count), moves);
    }
}
