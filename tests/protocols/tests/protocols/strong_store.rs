//! The chapter's strong store: the contract of every machine, whatever arrives.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use quorate_checker::contract;
use quorate_machine::protocol::{Member, Numbered};
use quorate_machine::{Input, NodeId, NodeSet, boot};
use quorate_papers::strong_store::{Call, Disk, Message, Record, Store, Timer};

use crate::cap_store::{key, number, value};
use crate::harness::{any_move, any_of, call_id, give, node};

fn record() -> impl Strategy<Value = Record> {
    any_of!(Record {
        term: number(),
        version: number(),
        value: option::of(value()),
        is_committed: any::<bool>(),
    })
}

fn call() -> impl Strategy<Value = Call> {
    any_of!(
        Call::Get(key()),
        Call::Put(key(), value()),
        Call::Delete(key()),
        Call::CompareAndSwap {
            key,
            expected: option::of(value()),
            new: value(),
        },
    )
}

fn message() -> impl Strategy<Value = Message> {
    any_of!(
        Message::RequestVote { term: number() },
        Message::Vote { term: number() },
        Message::Heartbeat { term: number() },
        Message::Query {
            term: number(),
            round: number(),
            key,
        },
        Message::Answer {
            term: number(),
            round: number(),
            record,
        },
        Message::Prepare {
            round: number(),
            key,
            record,
        },
        Message::Prepared {
            term: number(),
            round: number(),
        },
        Message::Commit { key, record },
    )
}

fn timer() -> impl Strategy<Value = Timer> {
    any_of!(Timer::Election, Timer::Heartbeat, Timer::GiveUp(number()))
}

proptest! {
    #[test]
    fn the_strong_store_obeys_the_laws(
        id in 0..3_u64,
        count in 1..6_usize,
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
        contract::check(&Member::new(Store, NodeId(id), NodeSet::first(count)), moves);
    }
}

#[test]
fn terms_and_versions_do_not_wrap_around() {
    let alone = Member::new(Store, NodeId(0), NodeSet::first(1));
    let mut disk = Disk {
        term: u64::MAX - 1,
        ..Disk::default()
    };
    let last = Record {
        version: u64::MAX,
        ..Record::NONE
    };
    disk.records.insert("x".into(), last);
    let mut state = boot(&alone, disk).state;
    give(&alone, &mut state, Input::Timer(Timer::Election));
    let put = Call::Put("x".into(), "A".into());
    give(&alone, &mut state, Input::Call(put.into()));
    assert_eq!(state.durable.record("x").stamp(), (u64::MAX, u64::MAX));

    let restarted = boot(&alone, state.durable).state;
    let mut later = restarted.clone();
    give(&alone, &mut later, Input::Timer(Timer::Election));
    assert_eq!(later, restarted, "no leader follows the last term");
}
