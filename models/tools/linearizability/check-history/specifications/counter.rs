//! A counter.

use std::collections::HashSet;

use foldhash::fast::FixedState;
use quorate_linearizability::{Effect, OperationOf, Specification};

/// The kind of an update that adds a positive number, or 0.
pub(super) const UP: u8 = 1;
/// The kind of an update that adds a negative number.
pub(super) const DOWN: u8 = 2;

pub(super) fn direction(amount: i64) -> u8 {
    if amount < 0 { DOWN } else { UP }
}

/// True if updates of these kinds may lead from one number to the other.
pub(super) fn may_reach(from: i128, kinds: u8, to: i128) -> bool {
    from == to || kinds & (if to < from { DOWN } else { UP }) != 0
}

/// A counter, with its initial value. It does not overflow. A reply is the value after the call, or
/// `None` for an addition that does not return the value.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counter(pub i64);

/// An addition to a [`Counter`], or a read of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CounterCall {
    /// Adds a number, which may be negative.
    Add(i64),
    /// Reads the value.
    Read,
}

impl CounterCall {
    fn amount(self) -> i128 {
        match self {
            Self::Add(amount) => amount.into(),
            Self::Read => 0,
        }
    }

    /// The value before the call, if the reply shows it.
    fn found(self, reply: Option<&Option<i64>>) -> Option<i128> {
        Some(i128::from((*reply?)?) - self.amount())
    }
}

impl Specification for Counter {
    type Call = CounterCall;
    type Reply = Option<i64>;
    type Key = ();
    type Part = i128;

    fn key_of(_: &CounterCall) -> &() {
        &()
    }

    fn part(&self, (): &()) -> i128 {
        self.0.into()
    }

    fn apply(value: &i128, call: &CounterCall) -> (i128, Option<i64>) {
        let next = value + call.amount();
        (next, next.try_into().ok())
    }

    fn only_reads(call: &CounterCall) -> bool {
        call.amount() == 0
    }

    fn allows(value: &i128, call: &CounterCall, reply: Option<&Option<i64>>) -> Option<i128> {
        let (next, given) = Self::apply(value, call);
        reply
            .is_none_or(|reply| *reply == given || (reply.is_none() && *call != CounterCall::Read))
            .then_some(next)
    }

    fn effect(call: &CounterCall, reply: Option<&Option<i64>>) -> Effect<i128> {
        match *call {
            CounterCall::Read | CounterCall::Add(0) => Effect::Reads,
            CounterCall::Add(amount) => Effect::Updates {
                kinds: direction(amount),
                is_blind: call.found(reply).is_none(),
            },
        }
    }

    fn may_lead_to(
        value: &i128,
        kinds: u8,
        call: &CounterCall,
        reply: Option<&Option<i64>>,
    ) -> bool {
        call.found(reply)
            .is_none_or(|found| may_reach(*value, kinds, found))
    }

    /// Excludes replies outside the bounds that the additions and the earlier replies set.
    fn precedences(
        &self,
        all: &[OperationOf<'_, Self>],
        required: &[bool],
        before: &mut dyn FnMut(usize, usize),
    ) {
        exclude_impossible_sums(vec![self.0.into()], all, before);
        let count = all.len();
        // Calls are numbered from 0 and returns from `count`, so at equal times calls sort first.
        let calls = all.iter().zip(0..).map(|(one, at)| (one.called_at, at));
        let returns = all
            .iter()
            .zip(count..)
            .filter_map(|(one, at)| Some((one.returned_at?, at)));
        let mut events: Vec<(usize, usize)> = calls.chain(returns).collect();
        events.sort_unstable();
        // The loop checks lower bounds. Its second pass negates all numbers, and so checks upper
        // bounds.
        for sign in [1, -1] {
            // The value is at least `floor + falls`, where `falls` sums the negative amounts called
            // so far. Of the amounts that have certainly taken effect, `fallen` sums the negative
            // ones, and `rises` sums the positive ones and the initial value.
            let initial = sign * i128::from(self.0);
            let mut floor = initial;
            let mut rises = initial;
            let mut falls = 0;
            let mut fallen = 0;
            let mut at_call = vec![(0, 0); count];
            for &(_, event) in &events {
                let at = event % count;
                let amount = sign * all[at].call.amount();
                if event < count {
                    at_call[at] = (floor, fallen);
                    falls += amount.min(0);
                    continue;
                }
                let found = all[at].call.found(all[at].reply).map(|found| sign * found);
                if found.is_some_and(|found| found < at_call[at].0 + falls) {
                    before(at, at);
                }
                if required[at] {
                    rises += amount.max(0);
                    fallen += amount.min(0);
                    floor = floor
                        .max(rises)
                        .max(found.map_or(floor, |found| found + amount.max(0) - at_call[at].1));
                }
            }
        }
    }
}

/// Excludes the replies that no subset of the additions can produce from any of the start values in
/// `sums`.
///
/// This is the subset-sum problem, so the function gives up if there are too many distinct sums. It
/// does nothing unless at least a quarter of the operations have an unknown outcome.
pub(super) fn exclude_impossible_sums(
    mut sums: Vec<i128>,
    all: &[OperationOf<'_, Counter>],
    before: &mut dyn FnMut(usize, usize),
) {
    if all.iter().filter(|one| one.reply.is_none()).count() * 4 < all.len() {
        return;
    }
    let mut known: HashSet<i128, FixedState> = sums.iter().copied().collect();
    let mut work = all.len().min(128).pow(3);
    for amount in all
        .iter()
        .map(|one| one.call.amount())
        .filter(|&amount| amount != 0)
    {
        let Some(left) = work
            .checked_sub(sums.len())
            .filter(|_| sums.len() < 1 << 14)
        else {
            return;
        };
        work = left;
        for at in 0..sums.len() {
            sums.extend(Some(sums[at] + amount).filter(|&sum| known.insert(sum)));
        }
    }
    for (at, one) in all.iter().enumerate() {
        if one
            .call
            .found(one.reply)
            .is_some_and(|found| !known.contains(&found))
        {
            before(at, at);
        }
    }
}
