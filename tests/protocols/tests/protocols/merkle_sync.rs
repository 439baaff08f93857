//! Data synchronization and the keyed tree that it rests on: the laws of both.

use std::collections::BTreeMap;

use proptest::collection::{btree_map, vec};
use quorate_machine::{Input, NodeId, NodeSet, Output, State, boot, step};
use quorate_models::storage::merkle_sync::{Encoding, SymbolicHash};
use quorate_protocols::storage::merkle_sync::{
    BUCKET_MAX, Call, Durable, Entry, Event, Message, Sync, Timeouts, Timer,
};
use quorate_protocols::values::clock::Stamp;
use quorate_protocols::values::merkle::keyed::{KeyHasher, KeyedTree, Place, Shape};
use quorate_protocols::values::merkle::{Hasher, Sha256};
use quorate_simulation::{Manual, encoded_bytes};

use crate::prelude::*;

/// A symbolic hash function with positions of four bits, so that many keys share one and trees are
/// deep.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Crowded;

impl Hasher for Crowded {
    type Digest = String;

    fn empty(&self) -> String {
        "-".into()
    }

    fn leaf(&self, bytes: &[u8]) -> String {
        format!("[{}]", bytes.escape_ascii())
    }

    fn node(&self, left: &String, right: &String) -> String {
        format!("({left} {right})")
    }
}

impl KeyHasher for Crowded {
    fn position(&self, key: &str) -> u64 {
        key.bytes().next().map_or(0, |letter| {
            u64::from(letter & 15) << 60 | u64::from(letter >> 7)
        })
    }
}

fn shapes() -> impl Strategy<Value = Shape> {
    any_of! { Shape { fan_bits: 1_u8..=4, bucket_max: 1_u32..4 } }
}

fn maps() -> impl Strategy<Value = BTreeMap<String, u8>> {
    btree_map("[a-p]{1,2}", 0_u8..3, 0..24)
}

fn leaf(key: &str, value: u8) -> String {
    Crowded.leaf(format!("{key}={value}").as_bytes())
}

fn tree(shape: Shape, map: &BTreeMap<String, u8>) -> KeyedTree<String> {
    let leaves = map
        .iter()
        .map(|(key, value)| (key.clone(), leaf(key, *value)));
    KeyedTree::of(&Crowded, shape, leaves)
}

proptest! {
    /// A tree is independent of the history of its map.
    #[test]
    fn equal_maps_have_equal_trees(
        shape in shapes(), changes in vec(("[a-p]{1,2}", option::of(0_u8..3)), 0..60),
    ) {
        let mut grown: KeyedTree<String> = KeyedTree::default();
        let mut map = BTreeMap::new();
        for (key, value) in changes {
            if let Some(value) = value {
                grown.insert(&Crowded, shape, &key, leaf(&key, value));
                map.insert(key, value);
            } else {
                grown.remove(&Crowded, shape, &key);
                map.remove(&key);
            }
            prop_assert_eq!(&grown, &tree(shape, &map));
            prop_assert_eq!(grown.len(), map.len());
        }
    }

    /// A root commits to one map if the hash function has no collisions.
    #[test]
    fn different_maps_have_different_roots(shape in shapes(), one in maps(), other in maps()) {
        let root = |map| tree(shape, map).digest(&Crowded, shape, Place::ROOT);
        prop_assert_eq!(root(&one) == root(&other), one == other);
    }

    #[test]
    fn a_difference_is_exactly_the_keys_that_differ(
        shape in shapes(),
        one in maps(),
        other in maps(),
    ) {
        let found = tree(shape, &one).difference(&Crowded, shape, &tree(shape, &other));
        let mut keys = found.keys;
        keys.sort();
        let mut differ: Vec<String> = one.keys().chain(other.keys()).cloned().collect();
        differ.retain(|key| one.get(key) != other.get(key));
        differ.sort();
        differ.dedup();
        prop_assert_eq!(keys, differ);
    }
}

/// All maps from these keys to two values.
fn all_maps(keys: &[&str]) -> Vec<BTreeMap<String, u8>> {
    let mut maps = vec![BTreeMap::new()];
    for key in keys {
        let with = |value: u8| {
            move |map: &BTreeMap<String, u8>| {
                let mut map = map.clone();
                map.insert((*key).to_owned(), value);
                map
            }
        };
        let more: Vec<_> = maps
            .iter()
            .map(with(0))
            .chain(maps.iter().map(with(1)))
            .collect();
        maps.extend(more);
    }
    maps
}

#[test]
#[ignore = "slow"]
fn the_difference_of_every_pair_of_small_maps_is_exact() {
    let maps = all_maps(&["a", "b", "e", "i", "j"]);
    assert_eq!(maps.len(), 243);
    for fan_bits in [1, 2, 4] {
        for bucket_max in [1, 2] {
            let shape = Shape {
                fan_bits,
                bucket_max,
            };
            let trees: Vec<KeyedTree<String>> = maps.iter().map(|map| tree(shape, map)).collect();
            for (one, tree) in maps.iter().zip(&trees) {
                for (other, another) in maps.iter().zip(&trees) {
                    let found = tree.difference(&Crowded, shape, another).keys;
                    let mut keys: Vec<&String> = one.keys().chain(other.keys()).collect();
                    keys.retain(|key| one.get(*key) != other.get(*key));
                    keys.sort();
                    keys.dedup();
                    assert_eq!(found.iter().collect::<Vec<_>>(), keys, "{one:?} {other:?}");
                }
            }
        }
    }
}

const SHAPE: Shape = Shape {
    fan_bits: 4,
    bucket_max: BUCKET_MAX,
};

#[test]
fn comparisons_are_proportional_to_differences() {
    let entry = |number: u32| (format!("key-{number}"), Sha256.leaf(&number.to_le_bytes()));
    let one = KeyedTree::of(&Sha256, SHAPE, (0..20_000).map(entry));
    let mut compared = Vec::new();
    for differing in [0_u32, 1, 10, 100] {
        let mut other = one.clone();
        for number in 0..differing {
            let key = format!("key-{number}");
            let leaf = Sha256.leaf(b"other");
            other.insert(&Sha256, SHAPE, &key, leaf);
        }
        let found = one.difference(&Sha256, SHAPE, &other);
        assert_eq!(found.keys.len(), usize::try_from(differing).unwrap());
        compared.push(found.compared);
    }
    // About log16 20,000 levels of 16 places for each key.
    assert_eq!(compared[0], 1);
    assert!(compared[1] <= 16 * 5 + 1, "{compared:?}");
    assert!(compared[2] <= 10 * compared[1], "{compared:?}");
    assert!(compared[3] < 10 * compared[2], "{compared:?}");
}

#[test]
fn roots_by_sha_256_are_independent_of_history() {
    let entry = |number: u32| (number.to_string(), Sha256.leaf(&number.to_le_bytes()));
    let one = KeyedTree::of(&Sha256, SHAPE, (0..200).map(entry));
    let mut other: KeyedTree<_> = KeyedTree::default();
    for (key, leaf) in (0..200).rev().map(entry) {
        other.insert(&Sha256, SHAPE, &key, leaf);
    }
    assert_eq!(one, other);
    let root = one.digest(&Sha256, SHAPE, Place::ROOT);
    other.remove(&Sha256, SHAPE, "7");
    assert_ne!(other.digest(&Sha256, SHAPE, Place::ROOT), root);
}

fn replica(me: u64) -> Sync<Sha256> {
    Sync {
        me: NodeId(me),
        peers: NodeSet::first(2).difference([NodeId(me)].into_iter().collect()),
        shape: SHAPE,
        hasher: Sha256,
        timeouts: Timeouts::DEFAULT,
    }
}

/// Runs one comparison of two replicas to its end. Returns the number of messages.
fn synchronize(replicas: &mut Manual<Sync<Sha256>>) -> usize {
    replicas.give(0, Input::Timer(Timer::Compare(NodeId(1))));
    let mut messages = 0;
    replicas.deliver(|_, _, message| {
        messages += 1;
        let bytes = encoded_bytes(message);
        assert!(bytes <= 1_162, "{bytes} bytes in a datagram");
        true
    });
    messages
}

#[test]
#[ignore = "slow"]
fn one_comparison_makes_two_large_replicas_equal_by_messages_that_fit_datagrams() {
    let mut replicas = Manual::new(2, replica);
    // A check of each step would hash the whole replica each time.
    replicas.skip_checks();
    let long = "k".repeat(100);
    for number in 0_u64..3_000 {
        // Some keys are at one replica only, and of some the values differ.
        for me in [0, 1] {
            if number % 10 != 3 + me {
                let value = (number + me * u64::from(number.is_multiple_of(7))).to_string();
                let key = format!("{long}{number}");
                let put = Call::Put {
                    call_id: 1,
                    key,
                    value: Some(value),
                };
                replicas.give(me, Input::Call(put));
            }
        }
    }
    assert_ne!(
        replicas.state(0).durable.entries,
        replicas.state(1).durable.entries
    );
    synchronize(&mut replicas);
    assert_eq!(
        replicas.state(0).durable.entries,
        replicas.state(1).durable.entries
    );
    assert_eq!(
        replicas.state(0).volatile.tree,
        replicas.state(1).volatile.tree
    );
    assert_eq!(replicas.state(0).durable.entries.len(), 3_000);
    // Equal replicas exchange one digest.
    assert_eq!(synchronize(&mut replicas), 1);
}

#[test]
fn writes_that_are_too_long_or_follow_the_last_time_are_refused() {
    let machine = replica(0);
    let mut state = boot(&machine, Durable::default()).state;
    let refused = |state: &State<Sync<Sha256>>, key: &str, value: &str| {
        let key = key.into();
        let value = Some(value.into());
        let call = Call::Put {
            call_id: 7,
            key,
            value,
        };
        let after = step(&machine, state.clone(), Input::Call(call));
        assert_eq!(after.state, *state);
        let outputs = released(after.sealed);
        assert_eq!(outputs, [Output::Event(Event::Refused { call_id: 7 })]);
    };
    refused(&state, &"k".repeat(129), "value");
    refused(&state, "key", &"v".repeat(769));
    let time = u64::MAX;
    let node = NodeId(9);
    let version = Stamp { time, node };
    let value = None;
    let message = Message::Push {
        key: "key".into(),
        entry: Entry { version, value },
    };
    let from = NodeId(1);
    state = step(&machine, state, Input::Message { from, message }).state;
    refused(&state, "key", "value");
}

fn entry() -> impl Strategy<Value = Entry> {
    let time = prop_oneof![8 => 0_u64..4, 1 => any::<u64>()];
    let value = option::of(prop_oneof![8 => "[xy]", 1 => "v{769}"]);
    any_of! {
        Entry { version: any_of! { Stamp { time: time, node: node_below(3) } }, value: value },
    }
}

fn key() -> impl Strategy<Value = String> {
    prop_oneof![8 => "[a-d]{1,2}", 1 => "k{129}"]
}

fn message() -> impl Strategy<Value = Message<String>> {
    let place = || {
        let wild = (any::<u8>(), any::<u64>());
        let place = prop_oneof![8 => (0_u8..4, 0_u64..8), 1 => wild];
        place.prop_map(|(depth, prefix)| Place { depth, prefix })
    };
    let offered = (key(), entry().prop_map(|entry| entry.version));
    any_of! {
        Message::Compare { place, digest: "[a-c]{0,2}" },
        Message::Children { place, digests: vec("[a-c]{0,2}", 0..4) },
        Message::Offer { place, versions: vec(offered, 0..4).prop_map(FromIterator::from_iter) },
        Message::Pull { keys: vec(key(), 0..4) },
        Message::Push { key, entry },
    }
}

fn one_move() -> impl Strategy<Value = Move<Sync<SymbolicHash>>> {
    let call = prop_oneof![
        any_of! { Call::Get { call_id: Just(1), key } },
        (key(), entry()).prop_map(|(key, entry)| Call::Put {
            call_id: 2,
            key,
            value: entry.value,
        }),
    ];
    let timer = node_below(3).prop_map(Timer::Compare);
    any_move([4, 8, 1], call, node_below(3), message(), timer)
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(shape in shapes(), moves in vec(one_move(), 0..60)) {
        let machine = Sync {
            me: NodeId(0),
            peers: NodeSet::first(3),
            shape,
            hasher: SymbolicHash(Encoding::Fields),
            timeouts: Timeouts::DEFAULT,
        };
        contract::check(&machine, moves);
    }
}
