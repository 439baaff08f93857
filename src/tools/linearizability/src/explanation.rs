//! Explains why a history is not linearizable.
//!
//! The search for a valid order is repeated with fewer and fewer operations *required* to be in the
//! order. What remains is a *conflict*: a small set of operations that no valid order contains
//! together. A *part* is an independent piece of the object, such as one key of a store.

use std::error::Error;
use std::fmt::{self, Display};

use crate::history::OperationId;
use crate::limits::Budget;
use crate::object::{NEVER, Object};
use crate::portfolio::{Answer, Portfolio};
use crate::problem::Problem;

/// The point of a history beyond which no valid order exists.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Refutation {
    /// The earliest operation, by time of return, that cannot be in one valid order with all the
    /// operations that returned before it.
    pub unexplained: OperationId,
    /// A valid order of the operations that returned before `unexplained`, on the same part of the
    /// object.
    pub explained: Vec<OperationId>,
}

impl Display for Refutation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no order explains {}", self.unexplained)?;
        for (at, id) in self.explained.iter().enumerate() {
            write!(f, "{}{id}", if at == 0 { "; without it: " } else { ", " })?;
        }
        Ok(())
    }
}

impl Error for Refutation {}

/// The proof that the history of one part is not linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The longest valid order, and the operation that cannot be added to it.
    pub refutation: Refutation,
    /// A set of operations that cannot all be in one valid order, whichever of the other operations
    /// are left out. Sorted by the time of return.
    pub conflict: Vec<OperationId>,
    /// True if no operation can be removed from the conflict. False if minimizing took too long.
    /// The refutation may then be imprecise too: its order may not be the longest, and its
    /// unexplained operation may not be the first.
    pub is_minimal: bool,
}

fn ids(object: &dyn Object, operations: &[usize]) -> Vec<OperationId> {
    operations.iter().map(|&at| object.span(at).id).collect()
}

/// The explanation of a refuted part.
pub(crate) struct Explanation<'a> {
    object: &'a mut dyn Object,
    budget: Budget,
    /// The units of search work that the explanation may still spend.
    work: usize,
    /// Operations that have no valid order, sorted by the time of return.
    conflict: Vec<usize>,
    is_minimal: bool,
}

impl<'a> Explanation<'a> {
    pub(crate) fn new(object: &'a mut dyn Object, budget: Budget, work: usize) -> Self {
        let mut returns: Vec<_> = (0..object.len())
            .map(|at| (object.span(at).returned, at))
            .collect();
        returns.sort_unstable();
        let conflict = returns
            .iter()
            .filter(|(time, _)| *time != NEVER)
            .map(|(_, at)| *at)
            .collect();
        Self {
            object,
            budget,
            work,
            conflict,
            is_minimal: true,
        }
    }

    /// Returns a flag for each operation, set for those in the conflict except
    /// `conflict[start..end]`. None if the work or the time is used up.
    fn required_without(&mut self, start: usize, end: usize) -> Option<Vec<bool>> {
        self.work = self.work.checked_sub(16 * self.object.len())?;
        self.budget.check_time().ok()?;
        let mut required = vec![false; self.object.len()];
        self.conflict[..start]
            .iter()
            .chain(&self.conflict[end..])
            .for_each(|&at| required[at] = true);
        Some(required)
    }

    /// True if deductions alone show that the conflict has no valid order even without
    /// `conflict[start..end]`.
    fn is_evident_without(&mut self, start: usize, end: usize) -> bool {
        self.required_without(start, end).is_some_and(|required| {
            Problem::deduced(self.object, &required, self.budget)
                .is_ok_and(|problem| problem.is_refuted)
        })
    }

    /// Searches for a valid order of the conflict without `conflict[start..end]`. None if that
    /// takes too long.
    fn order_without(&mut self, start: usize, end: usize) -> Option<Answer> {
        let answer = self.required_without(start, end).and_then(|required| {
            let mut portfolio = Portfolio::new(required);
            let mut answer = Ok(None);
            while answer == Ok(None) && portfolio.work <= self.work / 6 {
                answer = portfolio.turn(self.object, self.budget);
            }
            self.work = self.work.saturating_sub(portfolio.work);
            self.object.reset();
            answer.ok()?
        });
        self.is_minimal &= answer.is_some();
        answer
    }

    /// Finds the shortest prefix of the history that has no valid order, and truncates the conflict
    /// to it. `order` is the longest valid order that is known so far.
    pub(crate) fn locate(&mut self, mut order: Vec<usize>) -> Refutation {
        let mut is_ordered = vec![false; self.object.len()];
        order.iter().for_each(|&at| is_ordered[at] = true);
        let mut valid = self
            .conflict
            .iter()
            .take_while(|&&at| is_ordered[at])
            .count();
        let count = self.conflict.len();
        let mut length = valid + 1;
        let mut stride = 1_usize;
        if length < count && self.is_evident_without(0, 0) {
            let lengths: Vec<usize> = (length..count).collect();
            length =
                valid + lengths.partition_point(|&length| !self.is_evident_without(length, count));
            self.conflict.truncate(length + 1);
        }
        while valid + 1 < self.conflict.len() {
            match self.order_without(length, self.conflict.len()) {
                Some(None) => self.conflict.truncate(length),
                Some(Some(longer)) => {
                    valid = length;
                    order = longer;
                }
                None => valid = length,
            }
            stride = stride.saturating_mul(4);
            length = valid + stride.min((self.conflict.len() - valid) / 2);
        }
        let unexplained = self.object.span(self.conflict[valid]).id;
        Refutation {
            unexplained,
            explained: ids(self.object, &order),
        }
    }

    /// Shrinks the conflict by deductions, which are cheap, and then by searches.
    pub(crate) fn minimize(mut self, order: Vec<usize>) -> Violation {
        let refutation = self.locate(order);
        if self.is_evident_without(0, 0) {
            self.shrink(Self::is_evident_without);
        }
        self.shrink(|this, start, end| this.order_without(start, end) == Some(None));
        Violation {
            refutation,
            conflict: ids(self.object, &self.conflict),
            is_minimal: self.is_minimal,
        }
    }

    /// Removes ever smaller ranges from the conflict, the earliest first (Zeller & Hildebrandt,
    /// *Simplifying and isolating failure-inducing input*, TSE 28(2), 2002). The last operation is
    /// known to be needed.
    fn shrink(&mut self, stands_without: fn(&mut Self, usize, usize) -> bool) {
        let is_located = self.is_minimal;
        let count = self.conflict.len();
        // Most conflicts involve only the last few operations, so first try to drop all the others.
        if let Some(kept) = [16, 128]
            .into_iter()
            .find(|&kept| kept < count && stands_without(self, 0, count - kept))
        {
            self.conflict.drain(..count - kept);
        }
        let mut size = self.conflict.len();
        while size > 1 {
            size /= 2;
            // Minimality depends on the last pass, which tries to remove each single operation. So
            // searches that gave up in earlier passes do not count against it.
            self.is_minimal = is_located;
            let mut start = 0;
            while start + 1 < self.conflict.len() {
                let end = (start + size).min(self.conflict.len() - 1);
                if stands_without(self, start, end) {
                    self.conflict.drain(start..end);
                } else {
                    start = end;
                }
            }
        }
    }
}
