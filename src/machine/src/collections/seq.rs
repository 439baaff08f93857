use alloc::vec::Vec;
use core::cmp::Ordering;
use core::fmt::{self, Debug};
use core::hash::{Hash, Hasher};
use core::marker::PhantomData;

use super::erased::{DynElement, Element};
use crate::derive_support::OldValue;
use crate::encoding::{is_identical, is_shallow};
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

    /// Drops the first `count` elements. Unlike [`pop_front`](Self::pop_front), this copies none
    /// that an earlier version still has.
    pub fn drop_front(&mut self, count: usize) {
        for _ in 0..count.min(self.len()) {
            self.0.pop_front();
        }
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
        let kept = self.prefix_by(&rest, is_identical);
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
            SeqChange::PopFront(count) => self.drop_front(count),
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
        self.prefix_by(other, T::eq)
    }

    fn prefix_by(&self, other: &Self, is_same: impl Fn(&T, &T) -> bool) -> usize {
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
        let rest =
            (from..both).take_while(|place| is_same(self.0[*place].get(), other.0[*place].get()));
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
        if is_shallow::<S>() {
            // Two versions that share an element at the same index share all before it.
            return (self.len(), self.0.back().map(DynElement::address)).serialize(serializer);
        }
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
    use alloc::vec::Vec;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::{Seq, SeqChange};
    use crate::Durable;
    use crate::collections::testing::{
        Place, Subject, Version, assert_coherent, assert_encoded_as, assert_same_items, batch_len,
        cases, compare_with_standard,
    };

    /// Values repeat often, because a sequence must tell an element from an equal one.
    #[derive(Clone, Debug)]
    pub(crate) enum SeqOp {
        Push(usize),
        Extend { len: usize, period: usize },
        PopFront(Place),
        PopBack(Place),
        Truncate(Place),
        RetainAllBut { index: Place, period: usize },
        ApplyPopFront(Place),
        Suffix { from: Place, turns: u8 },
    }

    /// Refuses the element at `index`, and every `period`-th one after it.
    fn all_but(index: usize, period: usize) -> impl FnMut(&u64) -> bool {
        let mut visited = 0;
        move |_| {
            visited += 1;
            visited <= index || !(visited - index - 1).is_multiple_of(period)
        }
    }

    impl Subject for Seq<u64> {
        type Standard = Vec<u64>;
        type Op = SeqOp;

        fn any_op(size: usize) -> BoxedStrategy<SeqOp> {
            let period = || prop_oneof![1..4_usize, Just(usize::MAX)];
            // Most removals leave most elements, so that a step can remove at both ends.
            let count = || prop_oneof![(1..3_usize).prop_map(Place::FromStart), Place::any()];
            prop_oneof![
                3 => (0..3_usize).prop_map(SeqOp::Push),
                4 => (batch_len(size), period())
                    .prop_map(|(len, period)| SeqOp::Extend { len, period }),
                3 => count().prop_map(SeqOp::PopFront),
                2 => count().prop_map(SeqOp::PopBack),
                2 => Place::any().prop_map(SeqOp::Truncate),
                1 => (Place::any(), period())
                    .prop_map(|(index, period)| SeqOp::RetainAllBut { index, period }),
                1 => Place::any().prop_map(SeqOp::ApplyPopFront),
                1 => (Place::any(), any::<u8>())
                    .prop_map(|(from, turns)| SeqOp::Suffix { from, turns }),
            ]
            .boxed()
        }

        fn fill(len: usize) -> Vec<SeqOp> {
            let period = usize::MAX;
            vec![SeqOp::Extend { len, period }]
        }

        fn run(&mut self, standard: &mut Vec<u64>, op: &SeqOp) -> usize {
            let old_len = standard.len();
            match *op {
                SeqOp::Push(value) => {
                    self.push(value as u64);
                    standard.push(value as u64);
                }
                SeqOp::Extend { len, period } => {
                    let values = (0..len).map(|index| (index % period) as u64);
                    self.extend(values.clone());
                    standard.extend(values);
                }
                SeqOp::PopFront(count) => {
                    let count = count.within(old_len).min(old_len + 1);
                    let mut popped = standard.drain(..count.min(old_len));
                    for _ in 0..count {
                        assert_eq!(self.pop_front(), popped.next());
                    }
                }
                SeqOp::PopBack(count) => {
                    for _ in 0..count.within(old_len).min(old_len + 1) {
                        assert_eq!(self.pop_back(), standard.pop());
                    }
                }
                SeqOp::Truncate(len) => {
                    self.truncate(len.within(old_len));
                    standard.truncate(len.within(old_len));
                }
                SeqOp::RetainAllBut { index, period } => {
                    self.retain(all_but(index.within(old_len), period));
                    standard.retain(all_but(index.within(old_len), period));
                    if standard.len() < old_len {
                        return 1 + standard.len();
                    }
                }
                // A damaged disk may supply any count.
                SeqOp::ApplyPopFront(count) => {
                    self.apply(SeqChange::PopFront(count.within(old_len)));
                    standard.drain(..count.within(old_len).min(old_len));
                }
                SeqOp::Suffix { from, turns } => {
                    let from = from.within(old_len);
                    let suffix = standard.get(from..).unwrap_or_default();
                    assert_eq!(self.suffix(from).len(), suffix.len());
                    assert_same_items(self.suffix(from), suffix.iter(), turns);
                    assert_same_items(self.iter(), standard.iter(), turns);
                }
            }
            // One change for each new element, or one for a removal of any number.
            standard.len().checked_sub(old_len).unwrap_or(1)
        }

        fn assert_reads(&self, standard: &Vec<u64>) {
            assert_eq!(self.len(), standard.len());
            assert_eq!(self.is_empty(), standard.is_empty());
            assert_eq!(self.first(), standard.first());
            assert_eq!(self.last(), standard.last());
            for index in (0..standard.len() + 2).chain([usize::MAX]) {
                assert_eq!(self.get(index), standard.get(index));
            }
            assert_same_items(self.iter(), standard.iter(), u8::MAX);
            let mut rest = self.iter();
            assert_eq!(rest.len(), standard.len());
            let _ = (rest.next(), rest.next_back());
            assert_eq!(rest.len(), standard.len().saturating_sub(2));
            assert_eq!(format!("{self:?}"), format!("{standard:?}"));
            assert_encoded_as(self, standard);
        }

        fn assert_pair(one: &Version<Self>, other: &Version<Self>) {
            let pairs = one.standard.iter().zip(&other.standard);
            let shared = pairs.take_while(|(left, right)| left == right).count();
            assert_eq!(one.ours.shared_prefix(&other.ours), shared);
            assert_eq!(other.ours.shared_prefix(&one.ours), shared);
        }
    }

    /// `im` keeps a few elements inline, and up to 64 in one chunk. A longer vector has two chunks
    /// at each end and a tree between them, which gains a level at 64 chunks.
    #[test]
    fn a_seq_and_its_journal_agree_with_a_vec() {
        compare_with_standard::<Seq<u64>>(&[
            (0..8, 800),
            (60..70, 150),
            (120..330, 80),
            (4_200..4_800, 6),
        ]);
    }

    proptest! {
        #![proptest_config(cases(200))]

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
}
