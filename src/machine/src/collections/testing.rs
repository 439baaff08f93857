//! The property test that compares each collection, and its journal, with the collection of
//! `alloc`: see [`compare_with_standard`]. Also checks that hashes, orders and encodings are
//! canonical, on which the checker and the wire rely.

use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt::Debug;
use core::hash::{Hash, Hasher};
use core::ops::Range;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use serde::Serialize;

use crate::{Durable, Value, encoding};

/// A hasher that records its input, so that tests compare that and not a digest.
#[derive(Default)]
struct Recorder(Vec<u8>);

impl Hasher for Recorder {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend(bytes);
    }

    /// Marked, so that a test tells it from a `u64`: a `usize` differs between platforms.
    fn write_usize(&mut self, number: usize) {
        self.write(b"usize");
        self.write(&number.to_ne_bytes());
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
    let bytes = |value| postcard::to_vec(value).unwrap();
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
    let bytes = postcard::to_vec(value).unwrap();
    assert_eq!(bytes, postcard::to_vec(model).unwrap());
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
    let canonical = postcard::to_vec(&value).unwrap();
    assert!(canonical == read || canonical.len() < read.len());
    Some(value)
}

/// Checks that two iterators yield the same items and then stay empty. The bits of `turns`, in a
/// cycle, say from which end each item is taken: 0 is the front.
pub(super) fn assert_same_items<T: PartialEq + Debug>(
    mut ours: impl DoubleEndedIterator<Item = T>,
    mut standard: impl DoubleEndedIterator<Item = T>,
    mut turns: u8,
) {
    loop {
        let (item, expected) = if turns & 1 == 0 {
            (ours.next(), standard.next())
        } else {
            (ours.next_back(), standard.next_back())
        };
        assert_eq!(item, expected);
        if item.is_none() {
            break;
        }
        turns = turns.rotate_right(1);
    }
    let after_the_end = [ours.next(), ours.next_back(), ours.next()];
    assert_eq!(after_the_end, [None, None, None]);
}

/// An index or a count, relative to the length that a collection has when an operation runs. An
/// absolute number would seldom be near the end, where most mistakes are.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Place {
    FromStart(usize),
    Anywhere(Index),
    BeforeEnd(usize),
    AfterEnd(usize),
}

impl Place {
    pub(super) fn any() -> impl Strategy<Value = Self> {
        prop_oneof![
            6 => (0..4_usize).prop_map(Self::FromStart),
            6 => any::<Index>().prop_map(Self::Anywhere),
            6 => (0..4_usize).prop_map(Self::BeforeEnd),
            1 => (1..3_usize).prop_map(Self::AfterEnd),
            1 => Just(Self::AfterEnd(usize::MAX)),
        ]
    }

    pub(super) fn within(self, len: usize) -> usize {
        match self {
            Self::FromStart(distance) => distance,
            Self::Anywhere(index) => index.index(len + 1),
            Self::BeforeEnd(distance) => len.saturating_sub(distance),
            Self::AfterEnd(distance) => len.saturating_add(distance),
        }
    }
}

/// The number of elements that one operation adds: mostly a few, but up to `size`.
pub(super) fn batch_len(size: usize) -> impl Strategy<Value = usize> {
    prop_oneof![2 => 0..4_usize, 1 => 0..=size]
}

/// A collection, or a state that holds some, which must behave as its standard counterpart does.
pub(crate) trait Subject: Durable {
    /// The same data in the collections of `alloc`.
    type Standard: Durable;
    /// A call of a public method. Each method is an `Op`, or is checked by an assertion below.
    type Op: Clone + Debug + 'static;

    /// Any operation, for a collection of about `size` elements.
    fn any_op(size: usize) -> BoxedStrategy<Self::Op>;

    /// The operations that put `len` elements into the empty collection.
    fn fill(len: usize) -> Vec<Self::Op>;

    /// Runs `op` on both collections, and compares the results. Returns the number of changes that
    /// it may add to a journal.
    fn run(&mut self, standard: &mut Self::Standard, op: &Self::Op) -> usize;

    /// Checks the methods that read one version.
    fn assert_reads(&self, _standard: &Self::Standard) {}

    /// Checks the methods that read two versions.
    fn assert_pair(_one: &Version<Self>, _other: &Version<Self>) {}

    /// The order that two versions must have.
    fn order(one: &Self::Standard, other: &Self::Standard) -> Ordering {
        one.cmp(other)
    }
}

/// The state after a step, in three forms that must agree.
#[derive(Clone, Default)]
pub(crate) struct Version<S: Subject> {
    pub(super) ours: S,
    pub(super) standard: S::Standard,
    /// The result of replaying the journal of all steps, which never sees an operation.
    recovered: S,
}

/// The state from which a step starts.
#[derive(Clone, Debug)]
enum Start {
    Latest,
    /// The latest state as a restart recovers it, which shares no memory with the one before.
    Recovered,
    /// A clone of any earlier state, as when the checker takes another branch.
    Earlier(Index),
}

/// A journal sees only the states before and after a step, so operations in one step can hide or
/// shift each other's effects.
#[derive(Clone, Debug)]
struct Step<Op> {
    start: Start,
    ops: Vec<Op>,
    /// The earlier version with which the result is compared.
    compared_with: Index,
}

fn any_step<S: Subject>(size: usize) -> impl Strategy<Value = Step<S::Op>> {
    let start = prop_oneof![
        3 => Just(Start::Latest),
        1 => Just(Start::Recovered),
        2 => any::<Index>().prop_map(Start::Earlier),
    ];
    let parts = (start, vec(S::any_op(size), 0..6), any::<Index>());
    parts.prop_map(|(start, ops, compared_with)| Step {
        start,
        ops,
        compared_with,
    })
}

/// Runs random steps on `S` and on its standard counterpart. `sizes` has ranges of initial lengths,
/// each with its own number of cases, so that no seed leaves a range out.
pub(crate) fn compare_with_standard<S: Subject>(sizes: &[(Range<usize>, u32)]) {
    for (lens, count) in sizes {
        let any_steps = vec(any_step::<S>(lens.end), 1..10);
        proptest!(cases(*count), |(len in lens.clone(), steps in any_steps)| {
            run_steps::<S>(len, &steps);
        });
    }
}

fn run_steps<S: Subject>(len: usize, steps: &[Step<S::Op>]) {
    let empty = Version::<S>::default();
    let mut versions = vec![empty.after(&S::fill(len))];
    for step in steps {
        let mut before = versions[versions.len() - 1].clone();
        match step.start {
            Start::Latest => {}
            Start::Recovered => before.ours = before.recovered.clone(),
            Start::Earlier(index) => before = index.get(&versions).clone(),
        }
        let after = before.after(&step.ops);
        after.assert_against(&before);
        step.compared_with.get(&versions).assert_against(&after);
        versions.push(after);
    }
    // Versions share memory, but no step may have changed an earlier one.
    for version in &versions {
        assert_content(&version.ours, &version.standard);
    }
    let [.., before, last] = &versions[..] else {
        unreachable!("a case has a step");
    };
    // Compaction writes the changes since the default.
    last.assert_against(&empty);
    // A release with the standard collections wrote them whole, and its journal must still be read.
    let mut upgraded = before.recovered.clone();
    replay(&last.standard, &before.standard, &mut upgraded);
    assert_content(&upgraded, &last.standard);
    // A snapshot has the same content as the state, but another history.
    let snapshot: S = encoding::decode(&encoding::encode(&last.ours).unwrap()).unwrap();
    assert_eq!(snapshot, last.ours);
    assert_coherent(&snapshot, &last.ours);
    assert_eq!(last.ours.changes_since(&snapshot), []);
}

impl<S: Subject> Version<S> {
    /// Takes one step, and checks its result and its journal.
    fn after(&self, ops: &[S::Op]) -> Self {
        let mut next = self.clone();
        let mut changes_max = 0;
        for op in ops {
            changes_max += next.ours.run(&mut next.standard, op);
        }
        assert_content(&next.ours, &next.standard);
        next.ours.assert_reads(&next.standard);
        let records = replay(&next.ours, &self.ours, &mut next.recovered);
        assert_content(&next.recovered, &next.standard);
        assert_eq!(next.recovered, next.ours);
        assert!(records.len() <= changes_max, "{} changes", records.len());
        next
    }

    /// Checks everything that takes two versions. Neither needs to descend from the other.
    fn assert_against(&self, other: &Self) {
        let order = S::order(&self.standard, &other.standard);
        assert_eq!(self.ours.cmp(&other.ours), order);
        assert_coherent(&self.ours, &other.ours);
        S::assert_pair(self, other);
        let mut restored = other.ours.clone();
        for change in self.ours.changes_since(&other.ours) {
            restored.apply(change);
        }
        assert_content(&restored, &self.standard);
    }
}

/// Compares by the encoding of journals, which both types must share.
fn assert_content<S: Subject>(ours: &S, standard: &S::Standard) {
    let is_same = encoding::encode_unchecked(ours) == encoding::encode_unchecked(standard);
    assert!(is_same, "{ours:?} is not {standard:?}");
}

/// Encodes the changes from `old` to `new` as a journal does, and applies them to `recovered` as a
/// restart does. Returns the encoded changes.
pub(crate) fn replay<D: Durable>(new: &D, old: &D, recovered: &mut impl Durable) -> Vec<Vec<u8>> {
    let mut records = Vec::new();
    for change in new.changes_since(old) {
        let record = encoding::encode(&change).unwrap();
        recovered.apply(encoding::decode(&record).unwrap());
        records.push(record);
    }
    records
}
