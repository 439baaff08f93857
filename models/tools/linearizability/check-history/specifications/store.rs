//! A key-value store of strings.

use std::collections::HashMap;
use std::hash::Hash;
use std::marker::PhantomData;
use std::sync::Arc;

use foldhash::fast::FixedState;
use quorate_linearizability::{Effect, Operation, OperationOf, Specification};

use super::counter::{
    Counter, CounterCall, DOWN, UP, direction, exclude_impossible_sums, may_reach,
};

/// The kind of an update that appends.
const APPEND: u8 = 4;

/// The value of a key, or none while it is absent.
type Value = Option<Arc<str>>;

/// A store of strings by keys of type `K`, empty at first. A call is a key and a [`StoreCall`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Store<K>(pub PhantomData<K>);

/// A call on one key of a [`Store`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum StoreCall {
    /// Reads the value.
    Get,
    /// Writes a value. None deletes the key.
    Put(Value),
    /// Appends to the value. An absent value counts as empty.
    Append(Arc<str>),
    /// Adds to the value as a decimal `i64`. An absent value counts as 0.
    Increment(i64),
    /// Writes the second value if the key has the first.
    CompareAndSwap(Value, Value),
}

/// The result of a [`StoreCall`] on one key of a [`Store`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum StoreReply {
    /// The change took effect. An increment may give this reply instead of its result.
    Done,
    /// The value that a get read, or that an increment left.
    Value(Value),
    /// Nothing changed: the value is not the expected one, or is not a number, or the sum
    /// overflows.
    Refused,
}

fn is_numeric(byte: u8) -> bool {
    matches!(byte, b'0'..=b'9' | b'+' | b'-')
}

fn number(value: Option<&str>) -> Option<i64> {
    value.map_or(Some(0), |text| text.parse().ok())
}

impl<K: Ord + Hash> Specification for Store<K> {
    type Call = (K, StoreCall);
    type Reply = StoreReply;
    type Key = K;
    type Part = Value;

    fn key_of(call: &Self::Call) -> &K {
        &call.0
    }

    fn part(&self, _: &K) -> Value {
        None
    }

    fn apply(value: &Value, (_, call): &Self::Call) -> (Value, StoreReply) {
        match call {
            StoreCall::Get => (value.clone(), StoreReply::Value(value.clone())),
            StoreCall::CompareAndSwap(expected, _) if expected != value => {
                (value.clone(), StoreReply::Refused)
            }
            StoreCall::Put(new) | StoreCall::CompareAndSwap(_, new) => {
                (new.clone(), StoreReply::Done)
            }
            StoreCall::Append(suffix) => (
                Some([value.as_deref().unwrap_or(""), suffix].concat().into()),
                StoreReply::Done,
            ),
            StoreCall::Increment(amount) => {
                match number(value.as_deref()).and_then(|number| number.checked_add(*amount)) {
                    Some(sum) => {
                        let sum = Some(sum.to_string().into());
                        (sum.clone(), StoreReply::Value(sum))
                    }
                    None => (value.clone(), StoreReply::Refused),
                }
            }
        }
    }

    fn only_reads(call: &Self::Call) -> bool {
        call.1 == StoreCall::Get
    }

    fn allows(value: &Value, call: &Self::Call, reply: Option<&StoreReply>) -> Option<Value> {
        if Self::only_reads(call)
            && let Some(reply) = reply
        {
            return matches!(reply, StoreReply::Value(read) if read == value)
                .then(|| value.clone());
        }
        let (next, given) = Self::apply(value, call);
        let fits = |reply: &StoreReply| {
            *reply == given || (*reply == StoreReply::Done && given != StoreReply::Refused)
        };
        reply.is_none_or(fits).then_some(next)
    }

    fn effect((_, call): &Self::Call, reply: Option<&StoreReply>) -> Effect<Value> {
        match (call, reply.unwrap_or(&StoreReply::Done)) {
            (StoreCall::Put(new), StoreReply::Done) => Effect::Overwrites(new.clone()),
            (StoreCall::CompareAndSwap(_, new), StoreReply::Done)
            | (StoreCall::Increment(_), StoreReply::Value(new)) => Effect::Replaces(new.clone()),
            (StoreCall::Append(_), StoreReply::Done) => Effect::Updates {
                kinds: APPEND,
                is_blind: true,
            },
            (StoreCall::Increment(amount), StoreReply::Done) => Effect::Updates {
                kinds: direction(*amount),
                is_blind: false,
            },
            (_, _) => Effect::Reads,
        }
    }

    fn may_lead_to(
        value: &Value,
        kinds: u8,
        (_, call): &Self::Call,
        reply: Option<&StoreReply>,
    ) -> bool {
        let text = value.as_deref().unwrap_or("");
        let appends = kinds & APPEND != 0;
        let increments = kinds & (UP | DOWN) != 0;
        let may_become_number = || text.bytes().all(is_numeric);
        let counts_to = |target: &str, short_by: i64| {
            let numbers = number(value.as_deref()).zip(number(Some(target)));
            numbers.is_some_and(|(from, to)| {
                may_reach(from.into(), kinds, i128::from(to) - i128::from(short_by))
            })
        };
        match (call, reply.unwrap_or(&StoreReply::Done)) {
            (StoreCall::Get, StoreReply::Value(target))
            | (StoreCall::CompareAndSwap(target, _), StoreReply::Done) => match target.as_deref() {
                None => value.is_none(),
                Some(target) if appends => {
                    target.starts_with(text)
                        || (increments
                            && may_become_number()
                            && target.bytes().next().is_some_and(is_numeric))
                }
                Some(target) => target == text || counts_to(target, 0),
            },
            (StoreCall::Increment(amount), StoreReply::Value(Some(sum))) if !appends => {
                counts_to(sum, *amount)
            }
            (StoreCall::Increment(_), StoreReply::Done | StoreReply::Value(_)) => {
                may_become_number()
            }
            (_, _) => true,
        }
    }

    fn precedences(
        &self,
        all: &[OperationOf<'_, Self>],
        required: &[bool],
        before: &mut dyn FnMut(usize, usize),
    ) {
        let all: Vec<_> = all
            .iter()
            .map(|one| one.with(&one.call.1, one.reply))
            .collect();
        let appends = all
            .iter()
            .any(|one| matches!(one.call, StoreCall::Append(_)));
        match (
            appends,
            all.iter()
                .any(|one| matches!(one.call, StoreCall::Increment(_))),
        ) {
            (true, increments) => order_appends(&all, required, increments, before),
            (false, true) => bound_increments(&all, required, before),
            (false, false) => {}
        }
    }
}

type KeyOperation<'a> = Operation<'a, StoreCall, StoreReply>;

/// Excludes impossible replies on a key that has increments but no appends, by treating the key as
/// a [`Counter`].
fn bound_increments(
    all: &[KeyOperation<'_>],
    required: &[bool],
    before: &mut dyn FnMut(usize, usize),
) {
    let mut written = Vec::new();
    let mut counted = Vec::new();
    for one in all {
        if let StoreCall::Put(new) | StoreCall::CompareAndSwap(_, new) = one.call {
            written.push(number(new.as_deref()));
        }
        let call = match (one.call, one.reply == Some(&StoreReply::Refused)) {
            (StoreCall::Increment(amount), false) => CounterCall::Add(*amount),
            (_, _) => CounterCall::Read,
        };
        counted.push((
            call,
            if let Some(StoreReply::Value(value)) = one.reply {
                number(value.as_deref())
            } else {
                None
            },
        ));
    }
    let counted: Vec<_> = all
        .iter()
        .zip(&counted)
        .map(|(one, (call, reply))| one.with(call, one.reply.and(Some(reply))))
        .collect();
    if written.is_empty() {
        Counter(0).precedences(&counted, required, before);
    } else {
        exclude_impossible_sums(
            written
                .into_iter()
                .flatten()
                .chain([0])
                .map(i128::from)
                .collect(),
            &counted,
            before,
        );
    }
}

/// The strings that operations put or appended. The value of a get is a concatenation of such
/// *pieces*.
#[derive(Default)]
struct Pieces<'a> {
    /// For each string: the operation that writes it, if exactly one does, and whether a get may
    /// have returned it.
    known: HashMap<&'a [u8], (Option<usize>, bool), FixedState>,
    lengths: Vec<usize>,
}

impl<'a> Pieces<'a> {
    fn add(&mut self, piece: &'a str, operation: Option<usize>) {
        self.known
            .entry(piece.as_bytes())
            .and_modify(|known| known.0 = None)
            .or_insert((operation, false));
        if !self.lengths.contains(&piece.len()) {
            self.lengths.push(piece.len());
        }
    }

    /// For each piece that `text` begins with, its length and the operation that wrote it. Marks
    /// these pieces as possibly returned by a get.
    fn prefixes(&mut self, text: &'a [u8]) -> impl Iterator<Item = (usize, Option<usize>)> {
        self.lengths.iter().filter_map(|&length| {
            let known = self.known.get_mut(text.get(..length)?)?;
            known.1 = true;
            Some((length, known.0))
        })
    }
}

/// The ways to compose a prefix of a value from pieces.
#[derive(Clone, Copy, Default)]
struct Ways {
    /// The number of ways, where 2 stands for several.
    count: u8,
    /// The position at which the last piece begins.
    start: usize,
    /// The operation that wrote the last piece, if there is exactly one candidate.
    piece: Option<usize>,
}

impl Ways {
    /// The one way to make a prefix of a single piece.
    fn single(piece: Option<usize>) -> Self {
        Self {
            count: 1,
            start: 0,
            piece,
        }
    }
}

/// Splits the value of each get into the string of one put and the strings of later appends. If
/// only one split is possible, it determines the order of those operations.
fn order_appends(
    all: &[KeyOperation<'_>],
    required: &[bool],
    has_increments: bool,
    before: &mut dyn FnMut(usize, usize),
) {
    let mut starts = Pieces::default();
    let mut suffixes = Pieces::default();
    starts.add("", None);
    for (at, one) in all.iter().enumerate() {
        match one.call {
            StoreCall::Put(new) | StoreCall::CompareAndSwap(_, new) => {
                starts.add(new.as_deref().unwrap_or(""), Some(at));
            }
            StoreCall::Append(suffix) if !suffix.is_empty() => suffixes.add(suffix, Some(at)),
            StoreCall::Append(_) | StoreCall::Get | StoreCall::Increment(_) => {}
        }
    }
    // Indexed by the length of the prefix.
    let mut ways = Vec::new();
    let mut last_reader = vec![None; all.len()];
    for (get, one) in all.iter().enumerate().filter(|(at, _)| required[*at]) {
        let Some(StoreReply::Value(Some(value))) = one.reply else {
            continue;
        };
        ways.clear();
        ways.resize(value.len() + 1, Ways::default());
        starts
            .prefixes(value.as_bytes())
            .for_each(|(end, put)| ways[end] = Ways::single(put));
        // If the key has increments, any numeric prefix of the value may be the result of one.
        let digits = value
            .bytes()
            .take_while(|&byte| has_increments && is_numeric(byte))
            .count();
        ways[..=digits].fill(Ways::single(None));
        for start in 0..value.len() {
            if ways[start].count > 0 {
                for (length, append) in suffixes.prefixes(&value.as_bytes()[start..]) {
                    ways[start + length] = Ways {
                        count: 2.min(ways[start + length].count + ways[start].count),
                        start,
                        piece: append,
                    };
                }
            }
        }
        let mut end = value.len();
        let mut later = get;
        let mut is_possible = ways[value.len()].count > 0;
        while let Ways {
            count: 1,
            start,
            piece,
        } = ways[end]
            && end > 0
        {
            if let Some(earlier) = piece {
                // An operation takes effect once, so its piece cannot occur twice in one value.
                is_possible &= last_reader[earlier].replace(get) != Some(get);
                before(earlier, std::mem::replace(&mut later, earlier));
            }
            end = start;
        }
        if !is_possible {
            before(get, get);
        }
    }
    // Leaves out the appends that no get shows, unless other calls may depend on them.
    if !all.iter().any(|one| may_see_appends(one, has_increments)) {
        let unseen = suffixes
            .known
            .values()
            .filter(|known| !known.1)
            .filter_map(|known| known.0);
        unseen
            .filter(|&append| !required[append])
            .for_each(|append| before(append, append));
    }
}

/// True if this operation may depend on an append whose string no get returned. Such appends then
/// cannot be left out of the search.
fn may_see_appends(one: &KeyOperation<'_>, has_increments: bool) -> bool {
    match one.call {
        StoreCall::CompareAndSwap(..) => true,
        StoreCall::Increment(_) => one.reply == Some(&StoreReply::Refused),
        StoreCall::Append(suffix) => has_increments && suffix.bytes().all(is_numeric),
        StoreCall::Get | StoreCall::Put(_) => false,
    }
}
