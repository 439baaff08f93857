//! The checks of linearizability and regularity, over all parts of an object.
//!
//! A *part* is an independent piece of the object, such as one key of a store. Each part is
//! searched separately. A unit of *work* is roughly one call of the specification.

mod pipelines;

use std::collections::{BTreeMap, VecDeque};

use crate::alternatives;
use crate::explanation::{Explanation, Refutation, Violation};
use crate::history::{History, OperationId};
use crate::limits::{Budget, Limit, Limits, Verdict};
use crate::object::{NEVER, Object, Typed};
use crate::portfolio::{Portfolio, returned_by};
use crate::specification::{OperationOf, Specification};

/// The minimum of work that is still spent on the other parts after one part is refuted.
const EXTRA_WORK: usize = 1 << 20;
/// The work allowed for explaining the first violation, even in a short history. This much takes a
/// few seconds.
const EXPLANATION_WORK: usize = 1 << 25;

/// The result of a check of linearizability.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// One valid order of all linearizable parts. The order includes only some of the operations of
    /// unknown outcome.
    pub order: Vec<OperationId>,
    /// The parts that are not linearizable.
    pub violations: Vec<Violation>,
    /// The limit that ended the search of the first part without a verdict, if there is one.
    pub undecided: Option<Limit>,
}

impl Report {
    /// The verdict on the whole history.
    pub fn verdict(&self) -> Verdict {
        match (self.violations.first(), self.undecided) {
            (Some(_), _) => Verdict::Invalid,
            (None, Some(limit)) => Verdict::Unknown(limit),
            (None, None) => Verdict::Valid,
        }
    }
}

/// Checks that operations, given in any order, are linearizable, and explains the verdict. The
/// order must keep that of each [pipeline](crate::Operation::pipeline).
pub fn check<S: Specification>(
    initial: &S,
    operations: &[OperationOf<'_, S>],
    limits: Limits,
) -> Report {
    let budget = Budget::start(limits);
    let report = if operations.iter().any(|one| one.pipeline.is_some()) {
        pipelines::check(initial, operations, budget)
    } else {
        check_intervals(initial, operations, budget)
    };
    alternatives::report(initial, operations, !report.violations.is_empty());
    report
}

/// Like [`check`], but only their times put the operations in order.
fn check_intervals<S: Specification>(
    initial: &S,
    operations: &[OperationOf<'_, S>],
    budget: Budget,
) -> Report {
    report(erase(initial, &by_key::<S>(operations)), budget)
}

/// Checks that a history is linearizable, without limits on time or memory. Returns a valid order,
/// which has all operations that returned and possibly some of unknown outcome.
///
/// # Errors
///
/// The history is not linearizable. The error names, for one of the refuted keys, the earliest
/// operation by time of return that no order explains.
pub fn linearizable<S: Specification>(
    initial: &S,
    history: &History<S::Call, S::Reply>,
) -> Result<Vec<OperationId>, Refutation> {
    let operations = history.operations();
    let order = order_or_refutation(erase(initial, &by_key::<S>(&operations)));
    alternatives::report(initial, &operations, order.is_err());
    order
}

/// Checks that each read that returned, together with all writes but no other read, is
/// linearizable.
///
/// This is MWR-Weak, the weakest regularity condition of Shao et al. With a single writer it equals
/// Lamport's regularity. Two reads may disagree about the order of concurrent writes, and a later
/// read may return the older value (new-old inversion). Calls that are not
/// [`Specification::only_reads`] count as writes, with their replies.
///
/// A read may not return just any value that was written before or concurrently: with several
/// writers, the *last* write before a read depends on one order of all writes, not on which of them
/// returned last.
///
/// # Errors
///
/// The read that no order of the writes explains, or a write, if the writes alone have no order.
pub fn regular<S: Specification>(
    initial: &S,
    history: &History<S::Call, S::Reply>,
) -> Result<(), Refutation> {
    for part in by_key::<S>(&history.operations()) {
        let reads = part
            .iter()
            .filter(|read| S::only_reads(read.call) && read.reply.is_some());
        for read in [None].into_iter().chain(reads.map(|read| Some(read.id))) {
            let mut kept = part.clone();
            kept.retain(|other| !S::only_reads(other.call) || Some(other.id) == read);
            order_or_refutation(erase(initial, &[kept]))?;
        }
    }
    Ok(())
}

/// The operations of each key, sorted by the time of their calls.
fn by_key<'a, S: Specification>(operations: &[OperationOf<'a, S>]) -> Vec<Vec<OperationOf<'a, S>>> {
    let mut calls: Vec<(usize, usize)> = operations
        .iter()
        .map(|one| one.called_at)
        .zip(0..)
        .collect();
    sort(&mut calls);
    let mut parts = BTreeMap::new();
    for (_, at) in calls {
        let part = parts.entry(S::key_of(operations[at].call));
        part.or_insert_with(|| Vec::with_capacity(8))
            .push(operations[at]);
    }
    parts.into_values().collect()
}

/// Sorts outside generic code, so that the sort is compiled once.
fn sort(pairs: &mut [(usize, usize)]) {
    pairs.sort_unstable();
}

/// A part of the object, and the result of its search.
struct Part<'a> {
    object: Box<dyn Object + 'a>,
    verdict: Verdict,
    /// The longest valid order.
    order: Vec<usize>,
    work: usize,
}

fn erase<'a, S: Specification>(
    initial: &'a S,
    parts: &'a [Vec<OperationOf<'a, S>>],
) -> Vec<Part<'a>> {
    let part = |operations: &'a Vec<_>| Part {
        object: Box::new(Typed::new(initial, operations)),
        verdict: Verdict::Unknown(Limit::Violation),
        order: Vec::new(),
        work: 0,
    };
    parts
        .iter()
        .filter(|part| !part.is_empty())
        .map(part)
        .collect()
}

/// The search of a part, between two of its turns.
struct Paused {
    /// The index of the part.
    at: usize,
    portfolio: Portfolio,
    /// The memory that the search holds while it is paused.
    bytes: usize,
}

/// Searches the parts in turns. After the first violation, the remaining parts share `extra` units
/// of work.
fn search(parts: &mut [Part<'_>], budget: Budget, mut extra: usize) {
    let mut is_refuted = false;
    let mut unstarted = 0..parts.len();
    let mut held = 0;
    // A part that runs out of memory while paused searches hold some of it is deferred. Its search
    // starts again when the others have ended, with the whole memory budget.
    let mut waiting = VecDeque::new();
    let mut deferred = Vec::new();
    loop {
        let start = |at: usize| Paused {
            at,
            portfolio: Portfolio::new(returned_by(&*parts[at].object, NEVER)),
            bytes: 0,
        };
        let next = unstarted.next().map(start).or_else(|| waiting.pop_front());
        let Some(Paused {
            at,
            mut portfolio,
            bytes,
        }) = next.or_else(|| deferred.pop())
        else {
            return;
        };
        let part = &mut parts[at];
        let before = portfolio.work;
        held -= bytes;
        let answer = if is_refuted && extra == 0 {
            Err(Limit::Violation)
        } else {
            budget
                .check_time()
                .and_then(|()| portfolio.turn(&mut *part.object, budget.without(held)))
        };
        part.work = portfolio.work;
        if is_refuted {
            extra = extra.saturating_sub(part.work - before);
        }
        match answer {
            Ok(None) => {
                let bytes = portfolio.bytes() + part.object.bytes();
                held += bytes;
                waiting.push_back(Paused {
                    at,
                    portfolio,
                    bytes,
                });
            }
            Ok(Some(Some(order))) => {
                part.verdict = Verdict::Valid;
                part.order = order;
                part.object.reset();
            }
            Err(Limit::Memory) if held > 0 => {
                portfolio.stop(&mut *part.object);
                deferred.push(Paused {
                    at,
                    portfolio,
                    bytes: 0,
                });
            }
            Ok(Some(None)) | Err(_) => {
                part.order = portfolio.stop(&mut *part.object);
                part.verdict = answer.map_or_else(Verdict::Unknown, |_| Verdict::Invalid);
                is_refuted |= part.verdict == Verdict::Invalid;
            }
        }
    }
}

/// Merges the orders of the valid parts into one order, which exists by theorem 1 of Herlihy &
/// Wing.
///
/// Each operation is placed at the time of its call, or right after its predecessor in its part if
/// that is later. The operation cannot have returned by then, because in a valid order all its
/// predecessors were called before it returned.
fn merged(parts: &[Part<'_>]) -> Vec<OperationId> {
    let mut instants = Vec::new();
    let mut ids = Vec::new();
    for part in parts.iter().filter(|part| part.verdict == Verdict::Valid) {
        let mut instant = 0;
        for span in part.order.iter().map(|&at| part.object.span(at)) {
            instant = span.called.max(instant);
            instants.push((instant, ids.len()));
            ids.push(span.id);
        }
    }
    sort(&mut instants);
    instants.into_iter().map(|(_, at)| ids[at]).collect()
}

fn order_or_refutation(mut parts: Vec<Part<'_>>) -> Result<Vec<OperationId>, Refutation> {
    search(&mut parts, Budget::UNLIMITED, 0);
    match parts
        .iter_mut()
        .find(|part| part.verdict == Verdict::Invalid)
    {
        Some(part) => Err(
            Explanation::new(&mut *part.object, Budget::UNLIMITED, usize::MAX)
                .locate(part.order.clone()),
        ),
        None => Ok(merged(&parts)),
    }
}

fn report(mut parts: Vec<Part<'_>>, budget: Budget) -> Report {
    let operations: usize = parts.iter().map(|part| part.object.len()).sum();
    search(&mut parts, budget, EXTRA_WORK + 256 * operations);
    let mut report = Report {
        order: merged(&parts),
        ..Report::default()
    };
    for Part {
        mut object,
        verdict,
        order,
        work,
    } in parts
    {
        match verdict {
            Verdict::Valid => {}
            Verdict::Invalid => {
                let work = 8 * work
                    + (EXPLANATION_WORK + 2048 * object.len()) / (report.violations.len() + 1);
                report
                    .violations
                    .push(Explanation::new(&mut *object, budget, work).minimize(order));
            }
            Verdict::Unknown(limit) => {
                report.undecided.get_or_insert(limit);
            }
        }
    }
    report
}
