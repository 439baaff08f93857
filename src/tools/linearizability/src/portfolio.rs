//! Runs several strategies of the search for a linearization on one problem, taking turns. No
//! single strategy is enough: each takes exponential time on some history that another decides at
//! once.

use std::rc::Rc;

use crate::limits::{Budget, Limit};
use crate::object::{NEVER, Object};
use crate::problem::Problem;
use crate::search::{End, Search, Strategy};
use crate::specification::Effect;

/// A valid order of operations, or `None` if no valid order exists.
pub(crate) type Answer = Option<Vec<usize>>;

/// The extra work that a search is allowed for each operation by which its longest order grows, so
/// that an easy search ends in one turn.
const CREDIT: usize = 16;

/// True for each operation that returned by this time.
pub(crate) fn returned_by(object: &dyn Object, time: usize) -> Vec<bool> {
    (0..object.len())
        .map(|at| object.span(at).returned <= time.min(NEVER - 1))
        .collect()
}

#[derive(Default)]
pub(crate) struct Portfolio {
    required: Vec<bool>,
    searches: Vec<Search>,
    /// True if [`Strategy::Repeating`] reaches finitely many states.
    can_repeat: bool,
    /// The longest order of the searches that have ended.
    longest: Vec<usize>,
    /// The work of all searches so far.
    pub(crate) work: usize,
}

impl Portfolio {
    pub(crate) fn new(required: Vec<bool>) -> Self {
        Self {
            required,
            ..Self::default()
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.searches.iter().map(Search::bytes).sum()
    }

    /// Frees the searches, and returns the longest order that they found. A later turn starts from
    /// the beginning.
    pub(crate) fn stop(&mut self, object: &mut dyn Object) -> Vec<usize> {
        (0..self.searches.len()).for_each(|at| self.keep_longest(at));
        self.searches = Vec::new();
        self.work = 0;
        object.reset();
        self.longest.clone()
    }

    fn keep_longest(&mut self, at: usize) {
        let order = self.searches[at].longest();
        let count = |order: &[usize]| order.iter().filter(|&&at| self.required[at]).count();
        if count(&order) > count(&self.longest) {
            self.longest = order;
        }
    }

    /// Gives each search a turn, and returns the answer if one of them finds it. The more work has
    /// been done so far, the longer the turns.
    pub(crate) fn turn(
        &mut self,
        object: &mut dyn Object,
        budget: Budget,
    ) -> Result<Option<Answer>, Limit> {
        let count = object.len();
        if self.searches.is_empty() {
            // Try a short plain search first: on an easy history, it costs less than the
            // deductions.
            let plain = Rc::new(Problem::plain(object, &self.required));
            self.searches
                .push(Search::new(plain, Strategy::ByCall, count));
            self.work = 16 * count;
            if let Some(answer) = self.resume(0, object, 256, budget)? {
                return Ok(Some(answer));
            }
            let problem = Rc::new(Problem::deduced(object, &self.required, budget)?);
            self.can_repeat = can_repeat(&problem);
            let runs: &[usize] = match (problem.pending.is_empty(), self.can_repeat) {
                (true, _) => &[usize::MAX],
                (false, true) => &[usize::MAX, 1],
                (false, false) => &[1, usize::MAX],
            };
            let search = |&run| Search::new(Rc::clone(&problem), Strategy::Approximate(run), count);
            self.searches.splice(..0, runs.iter().map(search));
        }
        let work = (self.work / 2).min(1 << 22).max(32 * count);

        for at in 0..self.searches.len() {
            let Some(search) = self.searches.get(at) else {
                break;
            };
            // The first search gets a full turn, and the others a quarter. The plain search also
            // gets a full turn while it uses little memory, so that no history takes much longer
            // than the plain search alone would.
            let keeps_up =
                search.strategy == Strategy::ByCall && search.bytes() < budget.memory_bytes / 32;
            let work = if at == 0 || keeps_up { work } else { work / 4 };
            if let Some(answer) = self.resume(at, object, work, budget)? {
                return Ok(Some(answer));
            }
        }
        budget.check_time().map(|()| None)
    }

    fn resume(
        &mut self,
        at: usize,
        object: &mut dyn Object,
        work: usize,
        budget: Budget,
    ) -> Result<Option<Answer>, Limit> {
        let budget = budget.without(self.bytes() - self.searches[at].bytes());
        let search = &mut self.searches[at];
        let before = search.work;
        let end = search.resume(object, work, CREDIT, budget)?;
        self.work += search.work - before;
        let next = match (end, search.strategy) {
            (None, _) => return Ok(None),
            (Some(End::Found(order)), _) => return Ok(Some(Some(order))),
            (Some(End::Refuted), _) => return Ok(Some(None)),
            (_, Strategy::Approximate(_)) if std::mem::take(&mut self.can_repeat) => {
                Strategy::Repeating
            }
            (_, Strategy::Approximate(run)) if search.has_cut => Strategy::Approximate(2 * run),
            (_, _) => Strategy::Exact,
        };
        self.keep_longest(at);
        if self.searches.iter().any(|other| other.strategy == next) {
            self.searches.remove(at);
        } else {
            self.searches[at].restart(next);
        }
        Ok(None)
    }
}

fn can_repeat(problem: &Problem) -> bool {
    !problem
        .pending
        .iter()
        .any(|&at| problem.items[at].effect == Effect::Updates)
}

/// Compares each strategy, and the explanations, with brute force on small random histories. A
/// plain check would hide a wrong strategy, since the first one decides nearly all such histories.
#[cfg(test)]
mod tests {
    use fastrand::Rng;

    use super::*;
    use crate::object::Typed;
    use crate::{CasCall, CasRegister, CasReply, Limits, Operation, OperationId, Specification};
    use crate::{Violation, check};

    type Call = CasCall<u8>;
    type Reply = CasReply<u8>;
    type Operations<'a> = [Operation<'a, Call, Reply>];
    /// A call and perhaps a reply, each after its time.
    type Record = ((usize, Call), Option<(usize, Reply)>);

    /// A [`CasRegister`] that gives no hints.
    struct Unhinted;

    impl Specification for Unhinted {
        type Call = Call;
        type Reply = Reply;
        type Key = ();
        type Part = u8;

        fn key_of(_: &Call) -> &() {
            &()
        }

        fn part(&self, (): &()) -> u8 {
            0
        }

        fn apply(value: &u8, call: &Call) -> (u8, Reply) {
            CasRegister::apply(value, call)
        }

        fn only_reads(_: &Call) -> bool {
            false
        }
    }

    fn apply(value: &mut u8, call: Call) -> Reply {
        match call {
            Call::Get => Reply::Value(*value),
            Call::Put(new) => {
                *value = new;
                Reply::Done
            }
            Call::CompareAndSwap { expected, new } if expected == *value => {
                *value = new;
                Reply::Swapped
            }
            Call::CompareAndSwap { .. } => Reply::Mismatched,
        }
    }

    fn allows(value: &mut u8, operation: &Operation<'_, Call, Reply>) -> bool {
        let given = apply(value, *operation.call);
        operation.reply.is_none_or(|reply| *reply == given)
    }

    /// Tries every order of every subset of `left` that includes its required operations.
    fn has_order(value: u8, left: &Operations<'_>, required: &[usize]) -> bool {
        let waiting = || left.iter().filter(|one| required.contains(&index(one.id)));
        let mut candidates = left
            .iter()
            .filter(|next| !waiting().any(|one| one.precedes(next)));
        waiting().next().is_none()
            || candidates.any(|next| {
                let mut value = value;
                let mut rest = left.to_vec();
                rest.retain(|one| one.id != next.id && !one.precedes(next));
                allows(&mut value, next) && has_order(value, &rest, required)
            })
    }

    fn is_valid_order(all: &Operations<'_>, order: &[usize], required: &[usize]) -> bool {
        let mut value = 0;
        required.iter().all(|at| order.contains(at))
            && order.iter().enumerate().all(|(place, &at)| {
                let may_follow = |&later: &usize| later != at && !all[later].precedes(&all[at]);
                order[place + 1..].iter().all(may_follow) && allows(&mut value, &all[at])
            })
    }

    fn is_minimal_conflict(all: &Operations<'_>, violation: &Violation) -> bool {
        let conflict = indices(&violation.conflict);
        let without = |at: usize| [&conflict[..at], &conflict[at + 1..]].concat();
        violation.is_minimal
            && violation.conflict.last() == Some(&violation.refutation.unexplained)
            && !has_order(0, all, &conflict)
            && (0..conflict.len()).all(|at| has_order(0, all, &without(at)))
    }

    fn index(id: OperationId) -> usize {
        id.0 as usize
    }

    fn indices(ids: &[OperationId]) -> Vec<usize> {
        ids.iter().copied().map(index).collect()
    }

    /// A history, sorted by the times of the calls, whose replies are those of a real register
    /// apart from a few wrong reads.
    fn random_history(rng: &mut Rng) -> Vec<Record> {
        let values = rng.u8(2..12);
        let overlap = rng.usize(1..12);
        let unknown_percent = rng.usize(..50);
        let mut value = 0;
        let mut history = Vec::new();
        for now in (overlap..).step_by(2).take(rng.usize(2..10)) {
            let new = rng.u8(..values);
            let expected = if rng.bool() { value } else { rng.u8(..values) };
            let swap = Call::CompareAndSwap { expected, new };
            let call = [Call::Get, Call::Get, Call::Put(new), swap][rng.usize(..4)];
            let is_unknown = rng.usize(..100) < unknown_percent;
            let reply = match call {
                _ if is_unknown && rng.bool() => Reply::Done,
                Call::Get if rng.u8(..3) == 0 => Reply::Value(new),
                Call::Get | Call::Put(_) | Call::CompareAndSwap { .. } => apply(&mut value, call),
            };
            let returned = (!is_unknown).then(|| (now + rng.usize(..overlap), reply));
            history.push(((now - rng.usize(..overlap), call), returned));
        }
        history.sort_unstable();
        history
    }

    /// The answer of each strategy that reaches one.
    fn answers(object: &mut dyn Object, required: &[bool]) -> Vec<Answer> {
        let plain = Rc::new(Problem::plain(object, required));
        let deduced = Rc::new(Problem::deduced(object, required, Budget::UNLIMITED).unwrap());
        let searches = [1, 2, usize::MAX]
            .map(Strategy::Approximate)
            .into_iter()
            .chain([Strategy::Exact])
            .chain(can_repeat(&deduced).then_some(Strategy::Repeating))
            .map(|strategy| (Rc::clone(&deduced), strategy))
            .chain([(plain, Strategy::ByCall)]);
        let answer = |(problem, strategy)| {
            let mut search = Search::new(problem, strategy, required.len());
            match search.resume(object, usize::MAX, 0, Budget::UNLIMITED) {
                Ok(Some(End::Found(order))) => Some(Some(order)),
                Ok(Some(End::Refuted)) => Some(None),
                Ok(Some(End::Inconclusive) | None) | Err(_) => None,
            }
        };
        searches.filter_map(answer).collect()
    }

    fn compare(specification: &impl Specification<Call = Call, Reply = Reply>) {
        const SEEDS: u64 = 5000;
        let mut refuted = 0;
        for seed in 0..SEEDS {
            let mut rng = Rng::with_seed(seed);
            let history = random_history(&mut rng);
            let all: Vec<_> = (0..)
                .zip(&history)
                .map(|(id, ((called, call), reply))| {
                    let reply = reply.as_ref().map(|(at, reply)| (*at, reply));
                    Operation::new(OperationId(id), (*called, call), reply)
                })
                .collect();
            let mut required: Vec<_> = (0..all.len()).collect();
            required.retain(|&at| all[at].reply.is_some());

            let report = check(specification, &all, Limits::default());
            let is_right = match report.violations.first() {
                None => is_valid_order(&all, &indices(&report.order), &required),
                Some(violation) => is_minimal_conflict(&all, violation),
            };
            assert!(is_right, "seed {seed}: {report:?} of {history:?}");
            refuted += report.violations.len() as u64;

            // An explanation searches again with fewer required operations.
            for _ in 0..2 {
                let is_valid = has_order(0, &all, &required);
                let flags: Vec<_> = (0..all.len()).map(|at| required.contains(&at)).collect();
                let answers = answers(&mut Typed::new(specification, &all), &flags);
                let is_right = |answer: &Answer| match answer {
                    Some(order) => is_valid && is_valid_order(&all, order, &required),
                    None => !is_valid,
                };
                assert!(
                    answers.len() > 1 && answers.iter().all(is_right),
                    "seed {seed}: {answers:?} for {required:?} of {history:?}"
                );
                required.retain(|_| rng.u8(..3) > 0);
            }
        }
        assert!((SEEDS / 10..SEEDS * 9 / 10).contains(&refuted), "{refuted}");
    }

    #[test]
    fn every_strategy_agrees_with_brute_force() {
        compare(&CasRegister(0));
    }

    #[test]
    fn every_strategy_agrees_with_brute_force_without_hints() {
        compare(&Unhinted);
    }
}
