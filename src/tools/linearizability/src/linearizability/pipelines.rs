//! The order within a [pipeline](crate::Operation::pipeline), which intervals cannot express.
//!
//! The search itself keeps the order of operations that have returned. For one of unknown outcome,
//! the order becomes part of the specification: an operation that takes effect *closes* an earlier
//! one of its pipeline, which can then have no effect and no reply.
//!
//! That is costly. The search treats equal operations of unknown outcome as interchangeable, and
//! drops those that are overwritten, but not once the state remembers them. So no operation closes
//! another at first, and the search is repeated with the pairs that it has swapped. A history that
//! is refuted with some of the pairs is refuted with all of them.

use std::collections::{BTreeMap, BTreeSet};

use super::{Report, check_intervals};
use crate::history::OperationId;
use crate::limits::{Budget, Verdict};
use crate::specification::{OperationOf, Specification};

/// Checks that operations are linearizable in an order that keeps that of each pipeline.
pub(super) fn check<S: Specification>(
    initial: &S,
    operations: &[OperationOf<'_, S>],
    budget: Budget,
) -> Report {
    let pairs = pairs::<S>(operations);
    let mut enforced = BTreeSet::new();
    loop {
        let calls = calls::<S>(operations, &enforced);
        let wrapped: Vec<_> = operations
            .iter()
            .zip(&calls)
            .map(|(one, call)| one.with(call, one.reply))
            .collect();
        let report = check_intervals(&Pipelined(initial), &wrapped, budget);

        let places: BTreeMap<_, usize> = report.order.iter().copied().zip(0..).collect();
        let is_swapped = |pair: &&[usize; 2]| {
            let places = pair.map(|at| places.get(&operations[at].id));
            matches!(places, [Some(earlier), Some(later)] if earlier > later)
        };
        let before = enforced.len();
        enforced.extend(pairs.iter().filter(is_swapped));
        if report.verdict() == Verdict::Invalid || enforced.len() == before {
            return report;
        }
    }
}

/// The indices `[earlier, later]` of every two operations that share a pipeline and a key.
fn pairs<S: Specification>(operations: &[OperationOf<'_, S>]) -> Vec<[usize; 2]> {
    let mut pipelines = BTreeMap::<_, Vec<usize>>::new();
    for (at, one) in operations.iter().enumerate() {
        if let Some(pipeline) = one.pipeline {
            let key = S::key_of(one.call);
            pipelines.entry((pipeline, key)).or_default().push(at);
        }
    }
    let mut pairs = Vec::new();
    for members in pipelines.values() {
        for &later in members {
            let is_earlier = |at: &&usize| operations[**at].called_at < operations[later].called_at;
            pairs.extend(members.iter().filter(is_earlier).map(|&at| [at, later]));
        }
    }
    pairs
}

/// The call of each operation, constrained by the `enforced` pairs.
fn calls<'a, S: Specification>(
    operations: &[OperationOf<'a, S>],
    enforced: &BTreeSet<[usize; 2]>,
) -> Vec<Call<'a, S::Call>> {
    let unconstrained = |one: &OperationOf<'a, S>| Call {
        inner: one.call,
        id: one.reply.and(one.pipeline).map(|_| one.id),
        closes: Vec::new(),
    };
    let mut calls: Vec<_> = operations.iter().map(unconstrained).collect();
    for &[earlier, later] in enforced {
        let id = operations[earlier].id;
        calls[earlier].id = Some(id);
        calls[later].closes.push(id);
    }
    calls
}

/// A call with its constraints.
#[derive(PartialEq, Eq, Hash)]
struct Call<'a, C> {
    inner: &'a C,
    /// `None` if no order is required of this operation, so that an equal one may take its place.
    id: Option<OperationId>,
    closes: Vec<OperationId>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Part<P> {
    inner: P,
    closed: BTreeSet<OperationId>,
}

impl<P> Part<P> {
    /// The state after `call` has taken effect, and has left the object as `inner`.
    fn after<C>(&self, call: &Call<'_, C>, inner: P) -> Self {
        let mut closed = self.closed.clone();
        closed.extend(&call.closes);
        Self { inner, closed }
    }
}

/// The specification `S`, with the order of pipelines. It gives the search no hints.
struct Pipelined<'a, S>(&'a S);

impl<'a, S: Specification> Specification for Pipelined<'a, S> {
    type Call = Call<'a, S::Call>;
    type Reply = S::Reply;
    type Key = S::Key;
    type Part = Part<S::Part>;

    fn key_of(call: &Self::Call) -> &S::Key {
        S::key_of(call.inner)
    }

    fn part(&self, key: &S::Key) -> Self::Part {
        Part {
            inner: self.0.part(key),
            closed: BTreeSet::new(),
        }
    }

    fn apply(part: &Self::Part, call: &Self::Call) -> (Self::Part, S::Reply) {
        let (inner, reply) = S::apply(&part.inner, call.inner);
        (part.after(call, inner), reply)
    }

    fn only_reads(_: &Self::Call) -> bool {
        false
    }

    fn allows(
        part: &Self::Part,
        call: &Self::Call,
        reply: Option<&S::Reply>,
    ) -> Option<Self::Part> {
        if call.id.is_some_and(|id| part.closed.contains(&id)) {
            return reply.is_none().then(|| part.clone());
        }
        let inner = S::allows(&part.inner, call.inner, reply)?;
        // An operation with no reply and no effect need not have happened, so it closes nothing.
        if reply.is_none() && inner == part.inner {
            return Some(part.clone());
        }
        Some(part.after(call, inner))
    }
}
