//! Strategies for operations, request ids and records.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use quorate_protocols::values::kv::{Operation, Presence, Record, Records, Reply, RequestId};

pub(crate) fn operation<K, V>(
    key: impl Fn() -> K,
    value: impl Fn() -> V,
) -> impl Strategy<Value = Operation>
where
    K: Strategy<Value = String>,
    V: Strategy<Value = String>,
{
    let presence = prop_oneof![
        Just(Presence::Any),
        Just(Presence::Absent),
        Just(Presence::Present),
    ];
    prop_oneof![
        key().prop_map(|key| Operation::Get { key }),
        key().prop_map(|key| Operation::Delete { key }),
        (key(), value()).prop_map(|(key, value)| Operation::Put { key, value }),
        (key(), -1..2_i64).prop_map(|(key, by)| Operation::Increment { key, by }),
        (key(), option::of(value()), value())
            .prop_map(|(key, expected, new)| Operation::CompareAndSwap { key, expected, new }),
        (key(), value(), presence).prop_map(|(key, new, presence)| Operation::Exchange {
            key,
            new,
            presence
        }),
    ]
}

fn number() -> impl Strategy<Value = u64> {
    prop_oneof![12 => 0..4_u64, 1 => Just(u64::MAX)]
}

pub(crate) fn request_id() -> impl Strategy<Value = RequestId> {
    (0..4_u64, number(), number()).prop_map(|(client, serial, since)| RequestId {
        client,
        serial,
        since,
    })
}

/// Records, mostly none.
pub(crate) fn records() -> impl Strategy<Value = Records<u64>> {
    let last = (request_id(), operation(|| "[xy]", || "[AB]"), number());
    let some = (vec(last, 0..4), number()).prop_map(|(all, forgotten)| {
        let mut records = Records::default();
        records.forget(forgotten);
        for (request_id, operation, moment) in all {
            let last = Record {
                serial: request_id.serial,
                digest: operation.digest(),
                reply: Reply::Done,
                moment,
            };
            records.insert(request_id.client, last);
        }
        records
    });
    prop_oneof![2 => Just(Records::default()), 1 => some]
}
