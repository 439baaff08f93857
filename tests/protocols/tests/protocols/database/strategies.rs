//! Strategies for the inputs of a database, valid or not. The large ones are boxed, or tests
//! overflow their stacks.

use quorate_machine::{Map, NodeSet};
use quorate_protocols::storage::database::{
    Accepted, Call, Cell, Fence, Level, Lineage, Message, OperationId, Reply, Stamp, Timer, Version,
};
use quorate_protocols::storage::expired_records::Excerpt;
use quorate_protocols::values::clock::{HybridTime, Vector};
use quorate_protocols::values::merkle::keyed::Place;

use crate::kv::strategies as kv;
use crate::prelude::*;

fn operation() -> impl Strategy<Value = OperationId> {
    any_of! { OperationId { incarnation: 0..3_u64, number: 0..4_u64 } }
}

pub(crate) fn key() -> impl Strategy<Value = String> {
    prop_oneof![8 => "[xyz]", 1 => "k{129}"]
}

pub(crate) fn value() -> impl Strategy<Value = Option<String>> {
    option::of(prop_oneof![8 => "[AB]", 1 => "v{769}"])
}

pub(crate) fn stamp() -> impl Strategy<Value = Stamp> {
    let physical = prop_oneof![8 => 0..40_u64, 1 => Just(u64::MAX)];
    let counter = prop_oneof![8 => 0..4_u32, 1 => Just(u32::MAX)];
    any_of! {
        Stamp {
            time: any_of! { HybridTime { physical: physical, counter: counter } },
            writer: node(),
        },
    }
}

fn lineage() -> impl Strategy<Value = Lineage> {
    let made =
        vec(stamp().prop_map(|stamp| (stamp.writer, stamp.time)), 0..3).prop_map(Map::from_iter);
    any_of! { Lineage { made: made, swept: option::of(stamp()), completions: kv::records() } }
}

pub(crate) fn version() -> BoxedStrategy<Version> {
    let lineage = option::of(lineage().prop_map(Box::new));
    any_of! { Version { stamp: stamp(), value: value(), lineage: lineage } }.boxed()
}

pub(crate) fn cell() -> impl Strategy<Value = Cell> {
    any_of! { 1 => Cell::Empty, 4 => Cell::Last(version()) }
}

pub(crate) fn accepted() -> impl Strategy<Value = Accepted> {
    any_of! { Accepted { ballot: stamp(), version: option::of(version()) } }
}

fn excerpt() -> impl Strategy<Value = Excerpt> {
    (kv::records(), any::<u64>()).prop_map(|(records, upto)| Excerpt {
        after: records.forgotten(),
        upto,
        latest: records
            .range(..)
            .map(|(client, record)| (*client, record.clone()))
            .collect(),
    })
}

fn level() -> impl Strategy<Value = Level> {
    any_of! { Level::One, Level::Two, Level::Quorum, Level::All }
}

fn context() -> impl Strategy<Value = Vector> {
    vec((node(), 0..4_u64), 0..3).prop_map(Vector::from_iter)
}

fn place() -> impl Strategy<Value = Place> {
    any_of! {
        4 => Place::ROOT,
        1 => Place { depth: 0..70_u8, prefix: any::<u64>() },
        2 => Place { depth: Just(1), prefix: 0..2_u64 },
    }
}

fn group() -> impl Strategy<Value = NodeSet> {
    (0..4_usize).prop_map(NodeSet::first)
}

pub(crate) fn replica_message() -> BoxedStrategy<Message> {
    let cells = || vec((key(), cell()), 0..4);
    let fence = any_of! { Fence { upto: stamp(), swept: option::of(stamp()) } };
    let fences = vec((group(), stamp()), 0..2).prop_map(Map::from_iter);
    let reply = any_of! { Reply::Wanted, Reply::Unwanted };
    any_of! {
        Message::Write { operation, writes: cells(), as_of: option::of(stamp()) },
        Message::Written { operation },
        Message::TooOld { operation, fence: stamp() },
        Message::Read { operation, key },
        Message::Data { operation, cell, fence: option::of(fence) },
        Message::Compare { place, digest: any::<u64>() },
        Message::Children { place, digests: vec(any::<u64>(), 0..3) },
        Message::Entries { place, cells, as_of: fences, reply: reply },
        Message::Fence { group, upto: stamp(), cells },
        Message::Fenced { group, asked: stamp(), upto: stamp(), in_use: vec(key(), 0..2) },
        Message::Swept { group, upto: stamp(), keys: vec((key(), option::of(stamp())), 0..3) },
    }
}

pub(crate) fn ballot_message() -> BoxedStrategy<Message> {
    let accepted = option::of(accepted());
    any_of! {
        Message::Prepare { operation, key, ballot: stamp() },
        Message::Promised {
            operation,
            ballot: stamp(),
            accepted: accepted,
            version: option::of(version()),
            swept: option::of(stamp()),
        },
        Message::Propose { operation, key, ballot: stamp(), version: option::of(version()) },
        Message::Accepted { operation, ballot: stamp() },
        Message::Preempted { operation, ballot: stamp(), promised: stamp() },
        Message::Commit { operation, key, ballot: stamp(), version },
        Message::Committed { operation, ballot: stamp() },
        Message::Recall { operation, key, ballot: stamp(), clients: vec(0..3_u64, 0..3) },
        Message::Recalled { operation, ballot: stamp(), excerpt: excerpt() },
        Message::Reserve { operation, key, ballot: stamp() },
        Message::Release { key, ballot: stamp() },
    }
}

fn command_value() -> impl Strategy<Value = String> {
    prop_oneof![8 => "[AB0-9]", 1 => "v{769}"]
}

pub(crate) fn call() -> BoxedStrategy<Call> {
    let now = || prop_oneof![8 => 0..40_u64, 1 => Just(u64::MAX)];
    let writes = vec((key(), value()), 0..4);
    any_of! {
        4 => Call::Write { call_id, now, writes: writes, level, context },
        2 => Call::Read { call_id, key, level },
        4 => Call::Transact {
            call_id,
            now,
            request_id: option::of(kv::request_id()),
            operation: kv::operation(key, command_value),
        },
        1 => Call::Suspect { nodes: group() },
    }
}

pub(crate) fn timer() -> impl Strategy<Value = Timer> {
    any_of! {
        4 => Timer::Retry(0..4_u64),
        1 => Timer::Deliver,
        1 => Timer::Expire,
        1 => Timer::Compare(node()),
        1 => Timer::Collect,
        1 => Timer::Resume(group()),
        1 => Timer::Finish,
        1 => Timer::Turn(key()),
        1 => Timer::Pardon,
    }
}
