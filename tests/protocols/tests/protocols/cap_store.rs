//! The chapter's CAP store: the contract of every machine, whatever arrives.

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_checker::contract;
use quorate_machine::protocol::{Member, Numbered};
use quorate_machine::{NodeId, NodeSet};
use quorate_papers::cap_store::{Call, Cap, Key, Level, Message, Record, Timer};

use crate::harness::{any_move, any_of, call_id, node};

pub(crate) fn number() -> impl Strategy<Value = u64> {
    prop_oneof![60 => 0..4_u64, 1 => Just(u64::MAX)]
}

fn level() -> impl Strategy<Value = Level> {
    any_of!(Level::Local, Level::Quorum, Level::All)
}

pub(crate) fn key() -> impl Strategy<Value = Key> {
    prop_oneof![Just("x".into()), Just("y".into())]
}

pub(crate) fn value() -> impl Strategy<Value = String> {
    prop_oneof![Just("A".into()), Just("B".into())]
}

fn record() -> impl Strategy<Value = Record> {
    any_of!(Record {
        time: number(),
        writer: node(),
        value: proptest::option::of(value()),
    })
}

fn call() -> impl Strategy<Value = Call> {
    any_of!(
        Call::Get(key()),
        Call::Put(key(), value()),
        Call::Delete(key()),
    )
}

fn message() -> impl Strategy<Value = Message> {
    any_of!(
        Message::Query {
            operation: number(),
            key,
        },
        Message::Answer {
            operation: number(),
            record,
        },
        Message::Store {
            operation: number(),
            key,
            record,
        },
        Message::Stored {
            operation: number(),
        },
        Message::Spread { key, record },
    )
}

fn timer() -> impl Strategy<Value = Timer> {
    any_of!(
        Timer::Retry(number()),
        Timer::GiveUp(number()),
        Timer::AntiEntropy,
    )
}

proptest! {
    #[test]
    fn the_cap_store_obeys_the_laws(
        id in 0..3_u64,
        count in 1..6_usize,
        reads in level(),
        writes in level(),
        moves in vec(
            any_move(
                [8, 40, 4],
                any_of!(Numbered(call_id(), call())),
                node(),
                message(),
                timer(),
            ),
            0..80,
        ),
    ) {
        let mode = Cap::new(reads, writes);
        contract::check(&Member::new(mode, NodeId(id), NodeSet::first(count)), moves);
    }
}
