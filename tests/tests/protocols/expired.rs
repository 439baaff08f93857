//! The completion records that a node keeps after their keys have expired them.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_protocols::storage::expired::Expired;
use quorate_protocols::values::kv::{Digest, Operation, Record, Records, Reply, RequestId, Seen};

const KEYS: [&str; 2] = ["x", "y"];

proptest! {
    /// Each step names a request id by its key, client and serial number. The first such step only
    /// takes the id, and the later ones send its command. So ids grow old, and are used in any
    /// order. No command takes effect twice, and the memory is bounded. A command is forgotten only
    /// if its client has sent a later one, or if a whole generation of records has expired since,
    /// or if the node has missed a write since. An excerpt tells another node the same.
    #[test]
    fn a_node_tells_new_commands_from_retries_in_bounded_memory(
        clients_max in 0..3_usize,
        generation_max in 1..8_usize,
        steps in vec((0..2_usize, 0..5_u64, 0..3_u64), 0..200),
        missed in vec(1..30_u64, 0..3),
    ) {
        let mut expired = Expired::default();
        let mut kept = KEYS.map(|_| Records::<u64>::default());
        let mut taken = BTreeMap::new();
        let mut executed = BTreeMap::new();
        for step @ (key, client, serial) in steps {
            let last = executed.len() as u64;
            let Some(&since) = taken.get(&step) else {
                taken.insert(step, last);
                continue;
            };
            let id = RequestId { client, serial, since };
            let operation = Operation::Delete { key: KEYS[key].into() };
            let moment = last + 1;
            let excerpt = expired.excerpt(KEYS[key], &[client], &kept[key], last);
            let recalled = Expired::from_excerpt(KEYS[key], excerpt);
            let seen = expired.look(&kept[key], id, &operation, moment);
            let seen_by_another = recalled.look(&kept[key], id, &operation, moment);
            let mut later = executed.range(step..=(key, client, u64::MAX));
            let is_superseded = later.any(|(other, _)| *other != step);
            if !is_superseded || seen_by_another != Seen::Forgotten {
                prop_assert_eq!(&seen_by_another, &seen);
            }
            match seen {
                Seen::Fresh => {
                    let reply = Reply::Value(Some(moment.to_string()));
                    prop_assert!(executed.insert(step, reply.clone()).is_none(), "only once");
                    let before = kept[key].clone();
                    let record = Record { serial, digest: operation.digest(), reply, moment };
                    kept[key].record(client, record, clients_max);
                    if !missed.contains(&moment) {
                        expired.note(KEYS[key], &before, &kept[key], generation_max);
                    }
                }
                Seen::Done(reply) => prop_assert_eq!(executed.get(&step), Some(reply)),
                Seen::Conflict => prop_assert!(false, "each id has one command"),
                Seen::Forgotten => {
                    let is_old = last - since > generation_max as u64;
                    let has_gap = missed.iter().any(|it| (since..=last).contains(it));
                    prop_assert!(is_superseded || is_old || has_gap || clients_max == 0);
                }
            }
            prop_assert!(expired.len() <= 2 * generation_max);
        }
    }
}

/// Nothing tells a node that a key has been deleted, so only the limit on records can free memory.
#[test]
fn memory_does_not_grow_with_the_number_of_keys() {
    for clients in 1..=2 {
        let mut expired = Expired::default();
        for key in 0..500 {
            let mut kept = Records::default();
            for client in 1..=clients {
                let before = kept.clone();
                let record = Record {
                    serial: 1,
                    digest: Digest(0),
                    reply: Reply::Done,
                    moment: client,
                };
                kept.record(client, record, 1);
                expired.note(&key.to_string(), &before, &kept, 4);
            }
        }
        assert!(postcard::to_stdvec(&expired).unwrap().len() < 500);
    }
}
