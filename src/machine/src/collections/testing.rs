//! Support for the tests that compare the collections with those of `alloc`, and that check their
//! canonical hashes, orders and encodings, on which the checker and the wire rely.

use alloc::vec::Vec;
use core::fmt::Debug;
use core::hash::{Hash, Hasher};

use proptest::collection::vec;
use proptest::prelude::*;
use serde::Serialize;

use crate::Value;

/// A hasher that records its input, so that tests compare that and not a digest.
#[derive(Default)]
struct Recorder(Vec<u8>);

impl Hasher for Recorder {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend(bytes);
    }

    fn write_usize(&mut self, _: usize) {
        panic!("a usize differs between platforms");
    }

    fn finish(&self) -> u64 {
        unreachable!("no test takes the digest")
    }
}

/// Failures are not persisted: a failing case becomes a test of its own.
pub(super) fn cases(count: u32) -> ProptestConfig {
    ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::with_cases(count)
    }
}

pub(super) fn fed(value: &impl Hash) -> Vec<u8> {
    let mut recorder = Recorder::default();
    value.hash(&mut recorder);
    recorder.0
}

/// Checks that equality, order, hash and encoding of two values agree, and that hashes are
/// prefix-free.
pub(super) fn assert_coherent<T: Value>(left: &T, right: &T) {
    let left_fed = fed(left);
    let right_fed = fed(right);
    let bytes = |value| postcard::to_allocvec(value).unwrap();
    assert_eq!(left == right, left.cmp(right).is_eq());
    assert_eq!(left.partial_cmp(right), Some(left.cmp(right)));
    assert_eq!(left == right, left_fed == right_fed);
    assert_eq!(left == right, bytes(left) == bytes(right));
    if left != right {
        assert!(!left_fed.starts_with(&right_fed), "{left:?} {right:?}");
        assert!(!right_fed.starts_with(&left_fed), "{left:?} {right:?}");
    }
}

/// Checks that a value survives both encodings, and that both are those of its model.
pub(super) fn assert_encoded_as<T: Value, M: Serialize>(value: &T, model: &M) {
    assert_bytes_as(value, model);
    assert_json_as(value, model);
}

pub(super) fn assert_bytes_as<T: Value, M: Serialize>(value: &T, model: &M) {
    let bytes = postcard::to_allocvec(value).unwrap();
    assert_eq!(bytes, postcard::to_allocvec(model).unwrap());
    assert_eq!(postcard::from_bytes::<T>(&bytes).as_ref(), Ok(value));
}

pub(super) fn assert_json_as<T: Value, M: Serialize>(value: &T, model: &M) {
    let text = serde_json::to_string(value).unwrap();
    assert_eq!(text, serde_json::to_string(model).unwrap());
    assert_eq!(&serde_json::from_str::<T>(&text).unwrap(), value);
}

/// Decodes a value or refuses it, without a panic. The encoding of the value has the same bytes, or
/// fewer where postcard accepts overlong numbers.
pub(super) fn decode<T: Value>(bytes: &[u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes::<T>(bytes).ok()?;
    let read = &bytes[..bytes.len() - rest.len()];
    let canonical = postcard::to_allocvec(&value).unwrap();
    assert!(canonical == read || canonical.len() < read.len());
    Some(value)
}

/// A step of a test: an operation on the current version of a collection, a copy of that version,
/// or a switch to another version.
#[derive(Clone, Debug)]
pub(super) enum Move<Op> {
    Change(Op),
    Fork,
    Switch(usize),
}

pub(super) fn moves<Op: Clone + Debug>(
    op: impl Strategy<Value = Op>,
) -> impl Strategy<Value = Vec<Move<Op>>> {
    let one = prop_oneof![
        5 => op.prop_map(Move::Change),
        1 => Just(Move::Fork),
        1 => any::<usize>().prop_map(Move::Switch),
    ];
    vec(one, 0..40)
}

/// Applies the moves to collections and to their models. Versions share structure, but a change of
/// one must not be visible in another.
pub(super) fn versions<C: Clone + Default, M: Clone + Default, Op>(
    moves: &[Move<Op>],
    change: impl Fn(&Op, &mut C, &mut M),
) -> Vec<(C, M)> {
    let mut versions = vec![(C::default(), M::default())];
    let mut current = 0;
    for one in moves {
        match one {
            Move::Fork => versions.push(versions[current].clone()),
            Move::Switch(to) => current = to % versions.len(),
            Move::Change(op) => {
                let (collection, model) = &mut versions[current];
                change(op, collection, model);
            }
        }
    }
    versions
}
