//! Runs several search strategies on one problem, taking turns. No single strategy is enough: each
//! takes exponential time on some history that another decides at once.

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
        .any(|&at| matches!(problem.items[at].effect, Effect::Updates { .. }))
}

/// The answer of each strategy that reaches an answer, beginning with the strategy that deduces
/// nothing.
pub(crate) fn answers(object: &mut dyn Object, required: &[bool]) -> Result<Vec<Answer>, Limit> {
    let deduced = Rc::new(Problem::deduced(object, required, Budget::UNLIMITED)?);
    let mut searches = vec![(Rc::new(Problem::plain(object, required)), Strategy::ByCall)];
    let strategies = [1, 2, usize::MAX]
        .map(Strategy::Approximate)
        .into_iter()
        .chain([Strategy::Exact]);
    let strategies = strategies.chain(can_repeat(&deduced).then_some(Strategy::Repeating));
    searches.extend(strategies.map(|strategy| (Rc::clone(&deduced), strategy)));
    let mut answers = Vec::new();
    for (problem, strategy) in searches {
        match Search::new(problem, strategy, required.len()).resume(
            object,
            usize::MAX,
            0,
            Budget::UNLIMITED,
        )? {
            Some(End::Found(order)) => answers.push(Some(order)),
            Some(End::Refuted) => answers.push(None),
            Some(End::Inconclusive) | None => {}
        }
    }
    Ok(answers)
}
