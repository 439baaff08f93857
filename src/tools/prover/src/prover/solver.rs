//! Decides whether flat formulas (those without functions and quorums) have a model, by model-based
//! instantiation of quantifiers.
//!
//! The SAT solver proposes a finite structure over the elements that are known so far. Each "for
//! all" is evaluated in that structure, and its false instances are added as clauses. An "exists"
//! adds elements. The loop ends with a contradiction, or with a structure in which nothing is false
//! (Ge and de Moura, *Complete Instantiation for Quantified Formulas in SMT*, CAV 2009).

use std::collections::HashSet;
use std::rc::Rc;

use foldhash::fast::FixedState;

use super::flat_formula::{Flat, constants};
use super::grounding::{Clauses, Element, Grounding};
use super::instances::Candidate;
use super::lowering::Theory;
use super::normal_form::Problem;
use super::structure::Structure;
use super::work_limit::{UNIT, Work};
use crate::logic::{SortId, VariableId};

/// More instances in a round mean fewer rounds, and more clauses that no proof needs.
const INSTANCES_PER_ROUND: usize = 16;
/// In each of its turns, the search for a proof with total functions may use this many more
/// elements.
const ELEMENTS_PER_TURN: usize = 40;

// A search gives up at either of these sizes, whatever its limit of work. They protect the memory.
const ELEMENTS_MAX: usize = 200;
const CLAUSES_MAX: u64 = 500_000;

/// The limit of the prover's work, and who is told of a slow obligation.
///
/// ```
/// use quorate_prover::{Effort, Specification};
///
/// let idle = Specification::new("idle", "sort node  fact done  safety [never] !done", "");
/// let effort = Effort::default().limit(5).on_slow(|notice| eprintln!("{notice}"));
/// assert!(idle.prove_with(effort).is_ok());
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Effort {
    steps_max: u64,
    pub(super) on_slow: fn(&str),
    /// A search gives up once it has more elements than this.
    elements_max: usize,
    /// The largest size of a sort in the search for a small counterexample.
    small: usize,
}

impl Effort {
    /// The limit of work unless another is set.
    pub const DEFAULT_LIMIT: u32 = 30;

    pub(crate) const FULL: Self = Self {
        steps_max: Self::DEFAULT_LIMIT as u64 * UNIT,
        on_slow: |_| {},
        elements_max: ELEMENTS_MAX,
        small: 5,
    };
    pub(crate) const BRIEF: Self = Self {
        elements_max: 40,
        small: 3,
        ..Self::FULL
    };

    /// Gives up on an obligation within this many units of work. A unit takes about a second, but
    /// counts steps, so a verdict does not depend on the machine. With 0, nothing is decided.
    #[must_use]
    pub const fn limit(self, limit: u32) -> Self {
        let steps_max = limit as u64 * UNIT;
        Self { steps_max, ..self }
    }

    /// Lowers the limit to some hundredths of a unit, unless it is lower already.
    #[must_use]
    pub fn at_most_hundredths(self, hundredths: u64) -> Self {
        let steps_max = self.steps_max.min(hundredths * UNIT / 100);
        Self { steps_max, ..self }
    }

    pub(super) fn work(self, on_slow: Option<&dyn Fn()>) -> Work<'_> {
        Work::new(self.steps_max, on_slow)
    }

    pub(super) fn units(self) -> u64 {
        self.steps_max / UNIT
    }

    /// Calls `on_slow` with a line that names an obligation, as soon as that has taken one unit of
    /// work.
    #[must_use]
    pub const fn on_slow(self, on_slow: fn(&str)) -> Self {
        Self { on_slow, ..self }
    }
}

impl Default for Effort {
    fn default() -> Self {
        Self::FULL
    }
}

pub(super) enum Answer {
    /// The formulas have no model of any size, since these clauses contradict each other.
    Contradiction(Clauses),
    Model(Structure),
    /// The search reached a limit. The text, if there is one, says why it might never have ended.
    GaveUp(Option<String>),
}

/// Decides whether the formulas have a model in which every function is total.
pub(super) fn decide(theory: &Theory, formulas: &[Rc<Flat>], effort: Effort) -> Answer {
    decide_counting(theory, formulas, effort, &effort.work(None))
}

/// As [`decide`], for a caller that wants to know about the work.
pub(super) fn decide_counting(
    theory: &Theory,
    formulas: &[Rc<Flat>],
    effort: Effort,
    work: &Work<'_>,
) -> Answer {
    // The first search lets functions lack results. A contradiction then rules out the models with
    // total functions too. But a model may owe its existence to a missing result, so it is not
    // reported as a counterexample.
    let partial = search(theory, formulas, effort.elements_max, work);
    if matches!(partial, Answer::Contradiction(_)) {
        return partial;
    }
    // The model may lack results. Functions are total in every real state, so a contradiction with
    // these axioms is a proof as well.
    let is_model = matches!(partial, Answer::Model(_));
    let total = [formulas, &theory.totality].concat();
    // With total functions, a search may ask for new elements forever. A search among small
    // structures always ends, and most counterexamples are small. But to rule out the larger of
    // those takes far longer than a proof that lacks only a few results. So the two take turns.
    let sorts = theory.vocabulary.sorts.len();
    for size in 2..=effort.small {
        if let Some(model) = within(theory, formulas, &vec![size; sorts], effort, work) {
            return Answer::Model(model);
        }
        let elements_max = ELEMENTS_PER_TURN * (size - 1);
        if is_model
            && size < effort.small
            && let proof @ Answer::Contradiction(_) = search(theory, &total, elements_max, work)
        {
            return proof;
        }
    }
    if is_model {
        search(theory, &total, effort.elements_max, work)
    } else {
        partial
    }
}

fn is_contradictory(
    theory: &Theory,
    formulas: &[Rc<Flat>],
    elements_max: usize,
    work: &Work<'_>,
) -> bool {
    let answer = search(theory, formulas, elements_max, work);
    matches!(answer, Answer::Contradiction(_))
}

/// True if a short search finds a contradiction, in which every function may be taken as total.
pub(super) fn is_plainly_contradictory(theory: &Theory, formulas: &[Rc<Flat>]) -> bool {
    let total = [formulas, &theory.totality].concat();
    let work = Work::new(UNIT, None);
    is_contradictory(theory, formulas, ELEMENTS_PER_TURN, &work)
        || !theory.totality.is_empty()
            && is_contradictory(theory, &total, ELEMENTS_PER_TURN / 2, &work)
}

pub(super) fn is_contradictory_without_totality(theory: &Theory, formulas: &[Rc<Flat>]) -> bool {
    let work = Work::new(Effort::FULL.steps_max, None);
    is_contradictory(theory, formulas, ELEMENTS_MAX, &work)
}

/// Makes each sort of a model as small as it can be, one sort after the other.
pub(super) fn shrink(
    theory: &Theory,
    formulas: &[Rc<Flat>],
    mut model: Structure,
    effort: Effort,
    work: &Work<'_>,
) -> Structure {
    for sort in 0..model.sizes.len() {
        if theory.vocabulary.sorts[sort].is_enumeration() {
            continue;
        }
        let smaller = (1..model.sizes[sort]).find_map(|size| {
            // The other sorts may not grow, so a sort that was made small stays small.
            let mut sizes = model.sizes.clone();
            sizes[sort] = size;
            within(theory, formulas, &sizes, effort, work)
        });
        model = smaller.unwrap_or(model);
    }
    model
}

/// Looks for a model with total functions whose sorts have at most these sizes.
fn within(
    theory: &Theory,
    formulas: &[Rc<Flat>],
    sizes: &[usize],
    effort: Effort,
    work: &Work<'_>,
) -> Option<Structure> {
    let mut theory = theory.clone();
    let mut formulas = [formulas, &theory.totality].concat();
    for (sort, size) in sizes.iter().enumerate() {
        // An enumeration has its own size, which may well be larger.
        if !theory.vocabulary.sorts[sort].is_enumeration() {
            formulas.push(Rc::new(at_most(&mut theory, sort, *size)));
        }
    }
    match search(&theory, &formulas, effort.elements_max, work) {
        Answer::Model(model) => Some(model),
        // This contradiction is no proof: it rests on the sizes, and a larger model may exist.
        Answer::Contradiction(_) | Answer::GaveUp(_) => None,
    }
}

/// The formula that each member of a sort is one of `size` new constants.
fn at_most(theory: &mut Theory, sort: SortId, size: usize) -> Flat {
    // The constants may be equal, so the sort may also be smaller.
    let any = theory.vocabulary.new_variable("any", sort);
    let choices = (0..size).map(|_| Flat::Equal(any, theory.vocabulary.new_variable("one", sort)));
    Flat::Or(choices.collect()).for_all(vec![any])
}

fn search(theory: &Theory, formulas: &[Rc<Flat>], elements_max: usize, work: &Work<'_>) -> Answer {
    let problem = Problem::new(&theory.vocabulary, formulas);
    // The zeros must come first, even those that no formula mentions: `Grounding` takes the first
    // element of an ordered sort for its least. Any other constant in that place would be assumed
    // to be 0, which could prove something false.
    let mut all: Vec<VariableId> = theory.zeros.iter().flatten().copied().collect();
    let others = constants(formulas).into_iter();
    all.extend(others.filter(|constant| !theory.zeros.contains(&Some(*constant))));
    // The limits are tested only between steps, and a single step, such as asserting the formulas,
    // could otherwise add enough elements to fill the memory with their clauses.
    let witnesses = problem
        .quantifiers
        .iter()
        .filter(|quantifier| !quantifier.is_universal);
    if all.len() + witnesses.map(|witness| witness.bound.len()).sum::<usize>() > 2 * ELEMENTS_MAX {
        return Answer::GaveUp(None);
    }
    work.begin_search();
    let mut search = Search {
        grounding: Grounding::new(&problem, &all, work),
        added: HashSet::default(),
        elements_max,
    };
    while !work.is_spent() {
        match search.grounding.solve() {
            // Every proof ends here. The clauses are only some of the consequences of the formulas,
            // but if these contradict each other, more would not help.
            Some(false) => return Answer::Contradiction(search.grounding.into_clauses()),
            Some(true) if !search.is_too_large() => {}
            Some(true) | None => break,
        }
        let candidate = Candidate::new(&search.grounding);
        let is_refuted = search.refute(&candidate);
        // An evaluation that was cut short may have overlooked a false instance.
        if work.is_spent() {
            break;
        }
        if !is_refuted {
            return Answer::Model(candidate.structure(&search.grounding, &all));
        }
    }
    Answer::GaveUp(problem.cycle())
}

struct Search<'a> {
    grounding: Grounding<'a>,
    /// The instances that are clauses already: the index of a "for all", and values for it.
    added: HashSet<(usize, Vec<Element>), FixedState>,
    elements_max: usize,
}

impl Search<'_> {
    fn is_too_large(&self) -> bool {
        self.grounding.sorts.len() > self.elements_max
            || self.grounding.clause_count() > CLAUSES_MAX
    }

    /// Adds clauses that rule out the candidate. Returns false if it is a model.
    fn refute(&mut self, candidate: &Candidate<'_>) -> bool {
        // The SAT solver does not know that equal arguments give equal atoms. Until it respects
        // that, its assignment describes no structure in which instances could be evaluated.
        let incongruent = candidate.incongruent(&self.grounding);
        for (truth, falsehood) in &incongruent {
            self.grounding.add_congruence(*truth, *falsehood);
        }
        // New elements are expensive, so they wait until nothing else is false. Those that are
        // closest to the constants come first, or an endless chain could keep the others waiting.
        let deepest = self.grounding.depths.iter().copied().max().unwrap_or(0);
        !incongruent.is_empty()
            || self.add_instances(candidate, None)
            || (0..=deepest).any(|depth| self.add_instances(candidate, Some(depth)))
    }

    /// Adds false instances of the formulas without an "exists" or, given a `depth`, of the other
    /// formulas for elements up to that depth. Returns true if there was any.
    fn add_instances(&mut self, candidate: &Candidate<'_>, depth: Option<usize>) -> bool {
        let grounding = &self.grounding;
        let is_due = |element: &Element| {
            depth.is_none_or(|max| grounding.depths[usize::from(*element)] <= max)
        };
        let mut values = grounding.values.clone();
        let mut found = Vec::new();
        for (index, universal) in grounding.universals.iter().enumerate() {
            let has_exists = grounding.problem.quantifiers[universal.quantifier].has_exists;
            // A "for all" whose literal is false may be false: the assignment satisfies the
            // formulas around it in another way.
            if has_exists != depth.is_some() || !grounding.is_true(universal.literal) {
                continue;
            }
            let limit = found.len() + if has_exists { 1 } else { INSTANCES_PER_ROUND };
            candidate.false_instances(universal, &mut values, &mut |inner| {
                // An instance that is a clause already can still be false, if a "for all" inside it
                // lacks instances. That one is in `universals` too, and gets them in its own turn.
                if inner.iter().all(is_due) && self.added.insert((index, inner.clone())) {
                    found.push((index, inner));
                }
                found.len() == limit
            });
        }
        for (index, inner) in &found {
            self.grounding.instantiate(*index, inner);
            // Where each element adds many clauses, one round alone could fill the memory.
            if self.is_too_large() {
                break;
            }
        }
        !found.is_empty()
    }
}
