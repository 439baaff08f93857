//! A set, a FIFO queue and an append-only log. Each is empty at first. Elements may repeat, but the
//! search is far shorter where they do not.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::marker::PhantomData;

use quorate_linearizability::{Effect, OperationOf, Specification};

use super::treap::Treap;

/// The indices at which each element occurs.
pub(super) fn places<'a, V: Ord>(
    elements: impl Iterator<Item = Option<&'a V>>,
) -> BTreeMap<&'a V, Vec<usize>> {
    let mut places: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (at, element) in elements.enumerate() {
        if let Some(element) = element {
            places.entry(element).or_default().push(at);
        }
    }
    places
}

pub(super) fn places_of<'a, V: Ord>(
    places: &'a BTreeMap<&V, Vec<usize>>,
    element: &V,
) -> &'a [usize] {
    places.get(element).map_or(&[], Vec::as_slice)
}

/// The position after the last element of a sequence.
fn end<V: Clone + Ord + Hash>(sequence: &Treap<(usize, V)>) -> usize {
    sequence.last().map_or(0, |last| last.0 + 1)
}

/// A set. A read returns all elements, and the other calls return the empty set.
#[derive(Clone, Copy, Debug, Default)]
pub struct Set<V>(pub PhantomData<V>);

/// An operation on a [`Set`] with elements of type `V`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SetCall<V> {
    /// Adds an element, unless it is there.
    Add(V),
    /// Removes an element, if it is there.
    Remove(V),
    /// Reads all elements.
    Read,
}

impl<V> SetCall<V> {
    fn added(&self) -> Option<&V> {
        let Self::Add(element) = self else {
            return None;
        };
        Some(element)
    }

    fn removed(&self) -> Option<&V> {
        let Self::Remove(element) = self else {
            return None;
        };
        Some(element)
    }
}

/// The operations on one element of a set, by their indices.
struct Element<'a, V> {
    value: &'a V,
    adds: &'a [usize],
    removes: &'a [usize],
    /// The earliest return of a read that has the element, or `usize::MAX` if none was found yet.
    seen: usize,
}

impl<V: Clone + Ord + Hash> Specification for Set<V> {
    type Call = SetCall<V>;
    type Reply = BTreeSet<V>;
    type Key = ();
    type Part = Treap<V>;
    const UNHASHED_BYTES: usize = Self::Part::CHANGE_BYTES;

    fn key_of(_: &SetCall<V>) -> &() {
        &()
    }

    fn part(&self, (): &()) -> Treap<V> {
        Treap::EMPTY
    }

    fn apply(set: &Treap<V>, call: &SetCall<V>) -> (Treap<V>, BTreeSet<V>) {
        match call {
            SetCall::Add(element) => (set.with(element), BTreeSet::new()),
            SetCall::Remove(element) => (set.without(element), BTreeSet::new()),
            SetCall::Read => (set.clone(), set.descending().cloned().collect()),
        }
    }

    fn only_reads(call: &SetCall<V>) -> bool {
        *call == SetCall::Read
    }

    fn allows(set: &Treap<V>, call: &SetCall<V>, reply: Option<&BTreeSet<V>>) -> Option<Treap<V>> {
        match (call, reply) {
            (SetCall::Read, Some(read)) => {
                set.descending().eq(read.iter().rev()).then(|| set.clone())
            }
            (_, _) => reply
                .is_none_or(BTreeSet::is_empty)
                .then(|| Self::apply(set, call).0),
        }
    }

    fn precedences(
        &self,
        all: &[OperationOf<'_, Self>],
        required: &[bool],
        before: &mut dyn FnMut(usize, usize),
    ) {
        let calls = || all.iter().map(|operation| operation.call);
        let adds = places(calls().map(SetCall::added));
        let removes = places(calls().map(SetCall::removed));
        let mut elements: Vec<_> = adds
            .iter()
            .map(|(element, adds)| Element {
                value: *element,
                adds,
                removes: places_of(&removes, element),
                seen: usize::MAX,
            })
            .collect();
        for (at, read) in all
            .iter()
            .enumerate()
            .filter(|(at, read)| required[*at] && Self::only_reads(read.call))
        {
            let Some((reply, returned)) = read.reply.zip(read.returned_at) else {
                continue;
            };
            let mut reply = reply.iter().peekable();
            for Element {
                value,
                adds,
                removes,
                seen,
            } in &mut elements
            {
                let is_added_before = |other: usize| {
                    *seen < all[other].called_at
                        || (required[adds[0]] && all[adds[0]].precedes(&all[other]))
                };
                if reply.next_if_eq(value).is_some() {
                    if let [add] = **adds {
                        before(add, at);
                        removes
                            .iter()
                            .filter(|&&remove| is_added_before(remove))
                            .for_each(|&remove| before(at, remove));
                    }
                    *seen = returned.min(*seen);
                } else if removes
                    .first()
                    .is_none_or(|&remove| read.precedes(&all[remove]))
                {
                    adds.iter().for_each(|&add| before(at, add));
                } else if let [remove] = **removes
                    && is_added_before(at)
                {
                    before(remove, at);
                }
            }
            // An element that is left over was never added, so the read is impossible.
            if reply.next().is_some() {
                before(at, at);
            }
        }
        // If no required read returned an element, its optional adds can be left out.
        let unseen = elements.iter().filter(|element| element.seen == usize::MAX);
        unseen
            .flat_map(|element| element.adds)
            .filter(|&&add| !required[add])
            .for_each(|&add| before(add, add));
    }
}

/// A FIFO queue. A dequeue returns the oldest element, or `None` if the queue is empty. An enqueue
/// returns `None`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Queue<V>(pub PhantomData<V>);

/// An operation on a [`Queue`] with elements of type `V`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum QueueCall<V> {
    /// Adds an element at the back.
    Enqueue(V),
    /// Removes the element at the front.
    Dequeue,
}

impl<V> QueueCall<V> {
    pub(super) fn enqueued(&self) -> Option<&V> {
        let Self::Enqueue(element) = self else {
            return None;
        };
        Some(element)
    }
}

/// An enqueue, with the earliest and the latest time at which its element leaves the queue. A
/// dequeue that finds nothing counts as an element that enters and leaves at once.
///
/// The order of the fields matters: in the derived ordering, the maximum is the element that is
/// certain to stay longest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Departure {
    earliest: usize,
    latest: usize,
    operation: usize,
}

impl<V: Clone + Ord + Hash> Specification for Queue<V> {
    type Call = QueueCall<V>;
    type Reply = Option<V>;
    type Key = ();
    /// The number of enqueues so far, and the queued elements, each with its sequence number.
    type Part = (usize, Treap<(usize, V)>);
    const UNHASHED_BYTES: usize = Treap::<(usize, V)>::CHANGE_BYTES;

    fn key_of(_: &QueueCall<V>) -> &() {
        &()
    }

    fn part(&self, (): &()) -> Self::Part {
        (0, Treap::EMPTY)
    }

    fn apply((count, queue): &Self::Part, call: &QueueCall<V>) -> (Self::Part, Option<V>) {
        match (call, queue.first()) {
            (QueueCall::Enqueue(element), _) => (
                (count + 1, queue.with_last(&(*count, element.clone()))),
                None,
            ),
            (QueueCall::Dequeue, Some(first)) => {
                ((*count, queue.without(first)), Some(first.1.clone()))
            }
            (QueueCall::Dequeue, None) => ((*count, Treap::EMPTY), None),
        }
    }

    fn only_reads(_: &QueueCall<V>) -> bool {
        false
    }

    fn allows(
        part: &Self::Part,
        call: &QueueCall<V>,
        reply: Option<&Option<V>>,
    ) -> Option<Self::Part> {
        let given = part
            .1
            .first()
            .filter(|_| *call == QueueCall::Dequeue)
            .map(|first| &first.1);
        reply
            .is_none_or(|reply| reply.as_ref() == given)
            .then(|| Self::apply(part, call).0)
    }

    fn effect(call: &QueueCall<V>, reply: Option<&Option<V>>) -> Effect<Self::Part> {
        if matches!((call, reply), (QueueCall::Dequeue, Some(None))) {
            Effect::Reads
        } else {
            Effect::ANY
        }
    }

    /// Orders enqueues as their dequeues are ordered (Henzinger, Sezgin & Vafeiadis,
    /// *Aspect-oriented linearizability proofs*, CONCUR 2013).
    fn precedences(
        &self,
        all: &[OperationOf<'_, Self>],
        required: &[bool],
        before: &mut dyn FnMut(usize, usize),
    ) {
        let enqueues = places(all.iter().map(|one| one.call.enqueued()));
        let dequeues = places(all.iter().map(|one| one.reply?.as_ref()));
        let unknown = all
            .iter()
            .position(|one| *one.call == QueueCall::Dequeue && one.reply.is_none());
        let returned = |at: usize| all[at].returned_at.unwrap_or(usize::MAX);
        for (element, dequeues) in &dequeues {
            let required = dequeues.iter().filter(|&&at| required[at]);
            required
                .skip(places_of(&enqueues, element).len())
                .for_each(|&at| before(at, at));
        }
        // The operations that may still be under way.
        let mut open: Vec<Departure> = Vec::new();
        // Of the finished operations, the one whose element leaves last.
        let mut last = None;
        for (at, operation) in all.iter().enumerate() {
            let (earliest, latest) = match operation.call {
                QueueCall::Dequeue if required[at] && operation.reply == Some(&None) => {
                    (operation.called_at, returned(at))
                }
                QueueCall::Dequeue => continue,
                QueueCall::Enqueue(element) => {
                    match (places_of(&enqueues, element), places_of(&dequeues, element)) {
                        (_, dequeues)
                            if !required[at] && !dequeues.iter().any(|&at| required[at]) =>
                        {
                            before(at, at);
                            continue;
                        }
                        ([_], &[dequeue]) if required[dequeue] => {
                            before(at, dequeue);
                            (all[dequeue].called_at, returned(dequeue))
                        }
                        (_, dequeues) => {
                            let calls = dequeues
                                .first()
                                .into_iter()
                                .chain(&unknown)
                                .map(|&at| all[at].called_at);
                            (calls.min().unwrap_or(usize::MAX), usize::MAX)
                        }
                    }
                }
            };
            let finished = open.extract_if(.., |other| {
                returned(other.operation).min(other.latest) < operation.called_at
            });
            last = last.max(
                finished
                    .filter(|other| required[other.operation] || other.latest != usize::MAX)
                    .max(),
            );
            for other in open.iter().chain(&last) {
                if latest < other.earliest {
                    before(at, other.operation);
                } else if other.latest < earliest {
                    before(other.operation, at);
                }
            }
            open.push(Departure {
                earliest,
                latest,
                operation: at,
            });
        }
    }
}

/// An append-only log. Offsets count from 0, without gaps.
#[derive(Clone, Copy, Debug, Default)]
pub struct Log<V>(pub PhantomData<V>);

/// An operation on a [`Log`] with entries of type `V`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LogCall<V> {
    /// Adds an entry at the end.
    Append(V),
    /// Reads from this offset to the end.
    ReadFrom(usize),
}

/// The result of a [`LogCall`]: an offset for an append, and entries for a read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LogReply<V> {
    /// The entry was appended, at this offset if the log tells it.
    Appended(Option<usize>),
    /// The entries that were read.
    Entries(Vec<V>),
}

impl<V: Clone + Ord + Hash> Specification for Log<V> {
    type Call = LogCall<V>;
    type Reply = LogReply<V>;
    type Key = ();
    type Part = Treap<(usize, V)>;
    const UNHASHED_BYTES: usize = Self::Part::CHANGE_BYTES;

    fn key_of(_: &LogCall<V>) -> &() {
        &()
    }

    fn part(&self, (): &()) -> Self::Part {
        Treap::EMPTY
    }

    fn apply(log: &Self::Part, call: &LogCall<V>) -> (Self::Part, LogReply<V>) {
        let end = end(log);
        match call {
            LogCall::Append(entry) => (
                log.with_last(&(end, entry.clone())),
                LogReply::Appended(Some(end)),
            ),
            LogCall::ReadFrom(first) => {
                let mut entries: Vec<V> = log
                    .descending()
                    .take(end.saturating_sub(*first))
                    .map(|entry| entry.1.clone())
                    .collect();
                entries.reverse();
                (log.clone(), LogReply::Entries(entries))
            }
        }
    }

    fn only_reads(call: &LogCall<V>) -> bool {
        matches!(call, LogCall::ReadFrom(_))
    }

    fn allows(
        log: &Self::Part,
        call: &LogCall<V>,
        reply: Option<&LogReply<V>>,
    ) -> Option<Self::Part> {
        let is_allowed = match (call, reply) {
            (LogCall::ReadFrom(first), Some(LogReply::Entries(entries))) => {
                let is_equal = end(log).saturating_sub(*first) == entries.len()
                    && log
                        .descending()
                        .zip(entries.iter().rev())
                        .all(|(own, read)| own.1 == *read);
                return is_equal.then(|| log.clone());
            }
            (LogCall::Append(_), Some(LogReply::Appended(offset))) => {
                offset.is_none_or(|offset| offset == end(log))
            }
            (_, _) => reply.is_none(),
        };
        is_allowed.then(|| Self::apply(log, call).0)
    }

    fn effect(call: &LogCall<V>, reply: Option<&LogReply<V>>) -> Effect<Self::Part> {
        let is_blind = reply == Some(&LogReply::Appended(None));
        if Self::only_reads(call) {
            Effect::Reads
        } else {
            Effect::Updates { kinds: 1, is_blind }
        }
    }

    fn may_lead_to(
        log: &Self::Part,
        _: u8,
        call: &LogCall<V>,
        reply: Option<&LogReply<V>>,
    ) -> bool {
        match (log.last(), call, reply) {
            (Some((last, _)), _, Some(LogReply::Appended(Some(offset)))) => last < offset,
            (Some((last, entry)), LogCall::ReadFrom(first), Some(LogReply::Entries(entries))) => {
                last < first || entries.get(last - first) == Some(entry)
            }
            (_, _, _) => true,
        }
    }

    /// Orders operations by the offsets that replies show.
    fn precedences(
        &self,
        all: &[OperationOf<'_, Self>],
        required: &[bool],
        before: &mut dyn FnMut(usize, usize),
    ) {
        let appends = places(all.iter().map(|one| match one.call {
            LogCall::Append(entry) => Some(entry),
            LogCall::ReadFrom(_) => None,
        }));
        // `shown` has the entry at each offset, with an operation whose reply shows that entry.
        // `reads` has the log length that each read saw, with the index of the read.
        let mut shown = vec![None; all.len()];
        let mut reads = Vec::new();
        for (at, operation) in all.iter().enumerate().filter(|(at, _)| required[*at]) {
            let (first, entries) = match (operation.call, operation.reply) {
                (LogCall::Append(entry), Some(LogReply::Appended(Some(offset)))) => {
                    (*offset, std::slice::from_ref(entry))
                }
                (LogCall::ReadFrom(first), Some(LogReply::Entries(entries))) => {
                    reads.push((first.saturating_add(entries.len()), at));
                    (*first, &entries[..])
                }
                (_, _) => continue,
            };
            let mut slots = shown.iter_mut().skip(first);
            if !entries.iter().all(|entry| {
                slots
                    .next()
                    .is_some_and(|slot| slot.get_or_insert((entry, at)).0 == entry)
            }) {
                return before(at, at);
            }
        }
        let mut known = Vec::new();
        let mut is_known = vec![false; all.len()];
        for (offset, (entry, at)) in shown
            .iter()
            .enumerate()
            .filter_map(|(offset, shown)| Some((offset, (*shown)?)))
        {
            match *places_of(&appends, entry) {
                [append] if !std::mem::replace(&mut is_known[append], true) => {
                    known.push((offset, append));
                    if append != at {
                        before(append, at);
                    }
                }
                [] | [_] => return before(at, at),
                _ => {}
            }
        }
        order_by_offset(&known, &reads, before);
        // The appends at the first `dense` offsets are all known. So any other append comes after
        // them, and after the reads that saw at most `dense` entries.
        let dense = known
            .iter()
            .zip(0..)
            .take_while(|(known, offset)| known.0 == *offset)
            .count();
        let read = reads.iter().rfind(|read| read.0 <= dense);
        for &append in appends
            .values()
            .flatten()
            .filter(|&&append| !is_known[append])
        {
            known[..dense]
                .last()
                .into_iter()
                .chain(read)
                .for_each(|earlier| before(earlier.1, append));
        }
    }
}

/// Reports that appends happen in the order of their offsets, and that each read precedes the first
/// append that it did not see. `known` has the offset and index of each append, sorted by offset.
/// `reads` has the log length that each read saw, and the index of the read.
fn order_by_offset(
    known: &[(usize, usize)],
    reads: &[(usize, usize)],
    before: &mut dyn FnMut(usize, usize),
) {
    // The pairs are reported forwards and then backwards, because each report passes the time of a
    // call one step forwards along the chain, and a deadline one step backwards.
    known
        .windows(2)
        .chain(known.windows(2).rev())
        .for_each(|pair| before(pair[0].1, pair[1].1));
    for &(length, read) in reads {
        let next = known.get(known.partition_point(|known| known.0 < length));
        next.into_iter().for_each(|next| before(read, next.1));
    }
}
