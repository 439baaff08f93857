use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt::{self, Debug};
use core::hash::{Hash, Hasher};
use core::marker::PhantomData;

use super::erased::{DynElement, Element};
use crate::derive_support::OldValue;
use crate::{Durable, Value};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A sequence, for logs, histories and buffers. It is cheap to clone, to extend and truncate at the
/// back, and to shrink at the front.
///
/// There is no indexing operator, because it could panic: use [`get`](Seq::get). Elements cannot be
/// replaced, so two versions of a sequence that share an element share all elements before it.
///
/// ```
/// use quorate_machine::Seq;
///
/// let mut log: Seq<&str> = ["one", "two"].into_iter().collect();
/// let before = log.clone();
/// log.truncate(1);
/// log.push("three");
/// assert_eq!(log.suffix(1).collect::<Vec<_>>(), [&"three"]);
/// assert_eq!(before.last(), Some(&"two"));
/// ```
pub struct Seq<T>(im::Vector<DynElement>, PhantomData<T>);

impl<T> Clone for Seq<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<T: Element> Seq<T> {
    /// The empty sequence. It allocates nothing.
    pub fn new() -> Self {
        Self(im::Vector::new(), PhantomData)
    }

    /// The number of elements.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// True if there are no elements.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The element at `index`, from 0.
    pub fn get(&self, index: usize) -> Option<&T> {
        self.0.get(index).map(DynElement::get)
    }

    /// The first element.
    pub fn first(&self) -> Option<&T> {
        self.0.front().map(DynElement::get)
    }

    /// The last element.
    pub fn last(&self) -> Option<&T> {
        self.0.back().map(DynElement::get)
    }

    /// The elements from first to last.
    pub fn iter(&self) -> SeqIter<'_, T> {
        SeqIter(self.0.iter(), PhantomData)
    }

    /// The elements from index `from` on; none if `from` is beyond the end.
    pub fn suffix(&self, from: usize) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator {
        (from.min(self.len())..self.len()).map(|index| self.0[index].get())
    }

    /// Adds an element at the back.
    pub fn push(&mut self, value: T) {
        self.0.push_back(DynElement::new(value));
    }

    /// Removes the first element.
    pub fn pop_front(&mut self) -> Option<T> {
        self.0.pop_front().map(DynElement::into_inner)
    }

    /// Removes the last element.
    pub fn pop_back(&mut self) -> Option<T> {
        self.0.pop_back().map(DynElement::into_inner)
    }

    /// Drops all but the first `len` elements.
    pub fn truncate(&mut self, len: usize) {
        if len == 0 {
            *self = Self::new(); // `im` would keep an empty tree, and its memory.
        } else if len < self.len() {
            self.0.truncate(len);
        }
    }

    /// Keeps only the elements that satisfy `keep`. If all do, the sequence keeps sharing its
    /// memory with other versions. Otherwise a journal stores all elements after the first removed
    /// one again, so a queue from whose middle elements leave is better kept in a `Map<u64, T>`.
    pub fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        let kept: Self = self.iter().filter(|value| keep(value)).cloned().collect();
        if kept.len() < self.len() {
            *self = kept;
        }
    }
}

/// One change of a [`Seq`], as a journal stores it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum SeqChange<T: Value> {
    /// This element is added at the back.
    Push(T),
    /// Only this many elements remain, counted from the front.
    Truncate(usize),
    /// This many elements are removed from the front.
    PopFront(usize),
    /// These are all elements. A journal has this change from the time when the field was a `Vec`.
    #[serde(rename = "(whole)")]
    Whole(OldValue<Seq<T>>),
}

impl<T: Value> Durable for Seq<T> {
    type Change = SeqChange<T>;

    fn changes_since(&self, older: &Self) -> Vec<Self::Change> {
        let mut changes = Vec::new();
        if self.0.ptr_eq(&older.0) {
            return changes;
        }
        // Erased elements are compared by address, so this finds the very element that is now the
        // first. The search passes only elements that have been removed.
        let first = self.0.front();
        let popped = first.and_then(|first| older.0.index_of(first));
        let mut rest = older.clone();
        if let Some(count @ 1..) = popped {
            changes.push(SeqChange::PopFront(count));
            rest.apply(SeqChange::PopFront(count));
        }
        let kept = self.shared_prefix(&rest);
        if kept < rest.len() {
            changes.push(SeqChange::Truncate(kept));
        }
        for element in self.suffix(kept) {
            changes.push(SeqChange::Push(element.clone()));
        }
        changes
    }

    fn apply(&mut self, change: Self::Change) {
        match change {
            SeqChange::Push(element) => self.push(element),
            SeqChange::Truncate(len) => self.truncate(len),
            SeqChange::Whole(OldValue(elements)) => *self = *elements,
            SeqChange::PopFront(count) => {
                for _ in 0..count.min(self.len()) {
                    self.0.pop_front();
                }
            }
        }
    }
}

impl<T: Element> Default for Seq<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Element + Debug> Debug for Seq<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}

impl<T: Element + Eq> Seq<T> {
    /// Returns the length of the longest common prefix. For two versions of the same sequence, this
    /// compares only the elements near the point where the versions diverge.
    pub fn shared_prefix(&self, other: &Self) -> usize {
        let both = self.len().min(other.len());
        let is_one = |place: usize| self.0.get(place) == other.0.get(place);
        if self.0.ptr_eq(&other.0) {
            return both;
        }
        // Search backwards, in doubling steps, for an element at the same address in both.
        let mut from = 0;
        let mut back = 1;
        while back <= both {
            if is_one(both - back) {
                // An element is pushed only once, and those before it can then only be removed from
                // the front. At equal indices, both versions have removed equally many, so their
                // prefixes are equal.
                from = both - back + 1;
                break;
            }
            back *= 2;
        }
        let rest = (from..both).take_while(|place| self.get(*place) == other.get(*place));
        from + rest.count()
    }
}

impl<T: Element + Eq> PartialEq for Seq<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0.ptr_eq(&other.0) || (self.len() == other.len() && self.iter().eq(other))
    }
}

impl<T: Element + Eq> Eq for Seq<T> {}

impl<T: Element + Ord> PartialOrd for Seq<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: Element + Ord> Ord for Seq<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other)
    }
}

impl<T: Element + Hash> Hash for Seq<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.len() as u64);
        for value in self {
            value.hash(state);
        }
    }
}

impl<T: Element> Extend<T> for Seq<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, values: I) {
        for value in values {
            self.push(value);
        }
    }
}

impl<T: Element> FromIterator<T> for Seq<T> {
    fn from_iter<I: IntoIterator<Item = T>>(values: I) -> Self {
        let mut seq = Self::new();
        seq.extend(values);
        seq
    }
}

impl<T: Element + Serialize> Serialize for Seq<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self)
    }
}

impl<'de, T: Element + Deserialize<'de>> Deserialize<'de> for Seq<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(SeqVisitor(PhantomData))
    }
}

struct SeqVisitor<T>(PhantomData<T>);

impl<'de, T: Element + Deserialize<'de>> Visitor<'de> for SeqVisitor<T> {
    type Value = Seq<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Seq<T>, A::Error> {
        let mut seq = Seq::new();
        while let Some(value) = access.next_element()? {
            seq.push(value);
        }
        Ok(seq)
    }
}

impl<'a, T: Element> IntoIterator for &'a Seq<T> {
    type Item = &'a T;
    type IntoIter = SeqIter<'a, T>;

    fn into_iter(self) -> SeqIter<'a, T> {
        self.iter()
    }
}

/// Iterates over a [`Seq`] from first to last.
pub struct SeqIter<'a, T>(im::vector::Iter<'a, DynElement>, PhantomData<T>);

impl<'a, T: Element> Iterator for SeqIter<'a, T> {
    type Item = &'a T;

    fn next(&mut self) -> Option<&'a T> {
        self.0.next().map(DynElement::get)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<T: Element> DoubleEndedIterator for SeqIter<'_, T> {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.0.next_back().map(DynElement::get)
    }
}

impl<T: Element> ExactSizeIterator for SeqIter<'_, T> {}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use alloc::vec::Vec;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::Seq;
    use crate::Value;
    use crate::collections::testing::{
        Move, assert_coherent, assert_encoded_as, cases, moves, versions,
    };

    #[derive(Clone, Debug)]
    enum SeqOp {
        Push(u16),
        PopFront(usize),
        PopBack(usize),
        Truncate(usize),
        Retain(u16),
        Extend(Vec<u16>),
    }

    /// Operations on sequences of up to about `size` elements.
    fn seq_ops(size: usize) -> impl Strategy<Value = Vec<Move<SeqOp>>> {
        let op = prop_oneof![
            6 => any::<u16>().prop_map(SeqOp::Push),
            2 => (0..=size / 4).prop_map(SeqOp::PopFront),
            1 => (0..=size / 4).prop_map(SeqOp::PopBack),
            1 => (0..=size).prop_map(SeqOp::Truncate),
            1 => (1_u16..9).prop_map(SeqOp::Retain),
            4 => vec(any::<u16>(), 0..=size).prop_map(SeqOp::Extend),
        ];
        moves(op)
    }

    /// Refuses every `count`-th element.
    fn all_but_one_in<T>(count: u16) -> impl FnMut(&T) -> bool {
        let mut index = 0;
        move |_| {
            index = (index + 1) % count;
            index != 0
        }
    }

    fn apply_to_seq<T: Value>(
        op: &SeqOp,
        make: fn(u16) -> T,
        seq: &mut Seq<T>,
        model: &mut Vec<T>,
    ) {
        match op {
            SeqOp::Push(value) => {
                seq.push(make(*value));
                model.push(make(*value));
            }
            SeqOp::PopFront(count) => {
                for _ in 0..*count {
                    let popped = (!model.is_empty()).then(|| model.remove(0));
                    assert_eq!(seq.pop_front(), popped);
                }
            }
            SeqOp::PopBack(count) => {
                for _ in 0..*count {
                    assert_eq!(seq.pop_back(), model.pop());
                }
            }
            SeqOp::Truncate(len) => {
                seq.truncate(*len);
                model.truncate(*len);
            }
            SeqOp::Retain(one_in) => {
                seq.retain(all_but_one_in(*one_in));
                model.retain(all_but_one_in(*one_in));
            }
            SeqOp::Extend(values) => {
                seq.extend(values.iter().map(|value| make(*value)));
                model.extend(values.iter().map(|value| make(*value)));
            }
        }
    }

    fn assert_seq_is<T: Value>(seq: &Seq<T>, model: &Vec<T>) {
        assert_eq!(seq.len(), model.len());
        assert_eq!(seq.iter().len(), model.len());
        assert_eq!(seq.is_empty(), model.is_empty());
        assert!(seq.iter().eq(model));
        assert!(seq.iter().rev().eq(model.iter().rev()));
        assert_eq!((seq.first(), seq.last()), (model.first(), model.last()));
        for index in 0..model.len() + 2 {
            assert_eq!(seq.get(index), model.get(index));
        }
        for from in [0, 1, 63, 64, 65, model.len() / 2, model.len(), usize::MAX] {
            let suffix = model.get(from..).unwrap_or_default();
            assert_eq!(seq.suffix(from).len(), suffix.len());
            assert!(seq.suffix(from).eq(suffix));
            assert!(seq.suffix(from).rev().eq(suffix.iter().rev()));
        }
        let mut ours = seq.iter();
        let mut theirs = model.iter();
        while let Some(front) = ours.next() {
            assert_eq!(
                (Some(front), ours.next_back()),
                (theirs.next(), theirs.next_back())
            );
        }
        assert_eq!(format!("{seq:?}"), format!("{model:?}"));
        assert_encoded_as(seq, model);
        let rebuilt: Seq<T> = model.iter().cloned().collect();
        assert_eq!(&rebuilt, seq);
        assert_coherent(&rebuilt, seq);
    }

    fn run_seq<T: Value>(moves: &[Move<SeqOp>], make: fn(u16) -> T) {
        let versions = versions(moves, |op, seq, model| apply_to_seq(op, make, seq, model));
        for (seq, model) in &versions {
            assert_seq_is(seq, model);
        }
        for pair in versions.windows(2) {
            assert_eq!(pair[0].0.cmp(&pair[1].0), pair[0].1.cmp(&pair[1].1));
            assert_coherent(&pair[0].0, &pair[1].0);
            let both = pair[0].1.iter().zip(&pair[1].1);
            let shared = both.take_while(|(one, other)| one == other).count();
            assert_eq!(pair[0].0.shared_prefix(&pair[1].0), shared);
            assert_eq!(pair[1].0.shared_prefix(&pair[0].0), shared);
        }
    }

    proptest! {
        #![proptest_config(cases(200))]

        #[test]
        fn a_seq_is_a_vec_of_small_elements(ops in seq_ops(20)) {
            run_seq(&ops, u64::from);
        }

        #[test]
        fn a_seq_is_a_vec_of_elements_on_the_heap(ops in seq_ops(20)) {
            run_seq(&ops, |value| value.to_string());
        }

        #[test]
        fn a_seq_is_a_vec_of_elements_too_large_to_be_inline(ops in seq_ops(20)) {
            run_seq(&ops, |value| (value.to_string(), u64::from(value), value.to_string()));
        }

        #[test]
        fn a_seq_is_a_vec_of_elements_of_wide_alignment(ops in seq_ops(20)) {
            run_seq(&ops, u128::from);
        }

        #[test]
        fn a_seq_is_a_vec_about_the_size_of_a_chunk(ops in seq_ops(140)) {
            run_seq(&ops, |value| value);
        }

        #[test]
        fn seqs_that_differ_hash_prefix_free(
            left in vec(vec(0_u8..2, 0..3), 0..4),
            right in vec(vec(0_u8..2, 0..3), 0..4),
        ) {
            let nested = |lists: &[Vec<u8>]| -> Seq<Seq<u8>> {
                lists.iter().map(|list| list.iter().copied().collect()).collect()
            };
            prop_assert_eq!(nested(&left).cmp(&nested(&right)), left.cmp(&right));
            assert_coherent(&nested(&left), &nested(&right));
        }
    }

    proptest! {
        #![proptest_config(cases(12))]

        #[test]
        fn a_seq_is_a_vec_when_its_tree_has_several_levels(ops in seq_ops(9_000)) {
            run_seq(&ops, u32::from);
        }
    }
}
