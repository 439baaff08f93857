//! Finds the parts of a specification that provably say nothing.
//!
//! Each finding here rests on a contradiction, so it holds for any size. What is possible in some
//! state, but perhaps in no reachable one, is left to the [runs](crate::runs).

use std::rc::Rc;

use super::flat::Flat;
use super::lowering::Lowering;
use super::{Cause, Failure, Prover, obligations, solver};
use crate::logic::{Action, Comparison, Formula, Invariant, Kind, NODE, SortId, Term};

/// A limit that the axioms set on the size of a sort is noticed if it is less than this.
const MEMBERS_TRIED: usize = 7;

/// The axioms, and the means to ask what they rule out.
pub(super) struct Vacuity<'a, 'p> {
    prover: &'p mut Prover<'a>,
    assumptions: Vec<Rc<Flat>>,
}

impl<'a, 'p> Vacuity<'a, 'p> {
    pub(super) fn new(prover: &'p mut Prover<'a>) -> Self {
        let assumptions = obligations::assumptions(prover.system, &mut prover.theory);
        Self {
            prover,
            assumptions,
        }
    }

    /// The sorts whose size the axioms limit, each with that limit. Enumerations are left out.
    pub(super) fn limited_sorts(&mut self) -> Vec<(SortId, usize)> {
        let sorts = self.prover.system.vocabulary.sorts.iter().enumerate();
        let open = sorts.filter(|(_, sort)| !sort.is_enumeration());
        let limits = open.filter_map(|(sort, _)| {
            let limit = (1..MEMBERS_TRIED).rev();
            let limit = limit
                .take_while(|size| self.has_at_most(sort, *size))
                .last();
            Some((sort, limit?))
        });
        limits.collect()
    }

    /// The failures, with the likeliest cause of the others first.
    pub(super) fn failures(&mut self, limited_sorts: &[(SortId, usize)]) -> Vec<Failure> {
        let system = self.prover.system;
        let single = limited_sorts.iter().filter(|(_, limit)| *limit == 1);
        let mut failures: Vec<Failure> = single.map(|it| self.single_member(it.0)).collect();
        for symbol in 0..system.vocabulary.symbols.len() {
            failures.extend(self.constant_relation(symbol));
        }
        for action in &system.actions {
            failures.extend(self.impossible_action(action));
        }
        for promise in system.invariants.iter().filter(|it| it.is_safety) {
            failures.extend(self.empty_promise(promise));
        }
        failures
    }

    /// True if no state satisfies the axioms and a formula, whatever its free variables stand for.
    fn is_impossible(&mut self, formula: &Formula) -> bool {
        let mut lowering = Lowering::new(&mut self.prover.theory);
        let mut formulas = vec![Rc::new(lowering.formula(formula))];
        formulas.push(Rc::new(lowering.finish().1));
        formulas.extend(self.assumptions.iter().cloned());
        solver::is_plainly_contradictory(&self.prover.theory, &formulas)
    }

    fn new_variable(&mut self, sort: SortId) -> Term {
        Term::Variable(self.prover.theory.vocabulary.new_variable("x", sort))
    }

    fn has_at_most(&mut self, sort: SortId, size: usize) -> bool {
        let members: Vec<Term> = (0..=size).map(|_| self.new_variable(sort)).collect();
        let mut differences = Vec::new();
        for (place, one) in members.iter().enumerate() {
            for other in &members[..place] {
                let same = Formula::Compare(Comparison::Equal, one.clone(), other.clone());
                differences.push(same.negated());
            }
        }
        self.is_impossible(&Formula::And(differences))
    }

    fn single_member(&self, sort: SortId) -> Failure {
        let name = &self.prover.system.vocabulary.sorts[sort].name;
        let what = if sort == NODE { "cluster" } else { "sort" };
        let cause = Cause::Vacuous {
            headline: format!("the axioms allow only one `{name}`"),
            advice: format!(
                "A {what} of two or more breaks some axiom, so the proof is only about a {what} \
                 of one.\nAn axiom holds for all values of its variables, also for equal ones: look \
                 for a missing\ncase, such as `A = B`."
            ),
        };
        Failure::new("axioms", name, cause)
    }

    fn constant_relation(&mut self, id: usize) -> Option<Failure> {
        let symbol = &self.prover.system.vocabulary.symbols[id];
        if symbol.kind != Kind::Immutable || symbol.is_function {
            return None;
        }
        let row = symbol.columns.iter().map(|it| self.new_variable(it.sort));
        let atom = Formula::Atom(id, row.collect());
        let cases = [(atom.clone(), "false"), (atom.negated(), "true")];
        let (_, truth) = cases.iter().find(|it| self.is_impossible(&it.0))?;
        let name = &symbol.name;
        let cause = Cause::Vacuous {
            headline: format!("the axioms make `{name}` {truth} everywhere"),
            advice: format!(
                "The proof is only about clusters in which `{name}` is always {truth}. A variable \
                 in\nupper case means \"for all\": write `exists` for \"some\". If this is meant, \
                 remove `{name}`."
            ),
        };
        Some(Failure::new("axioms", name, cause))
    }

    fn impossible_action(&mut self, action: &Action) -> Option<Failure> {
        let mut rule_out = |count: &usize| {
            let guards = action.guards[..*count].iter();
            self.is_impossible(&Formula::And(guards.map(|it| it.formula.clone()).collect()))
        };
        let counts = (1..=action.guards.len()).rev();
        let count = counts.take_while(&mut rule_out).last()?;
        let (source, span) = (self.prover.source, action.guards[count - 1].span);
        let company = if count > 1 {
            ", and the guards before it"
        } else {
            ""
        };
        let cause = Cause::Vacuous {
            headline: format!("`{}` is never possible", action.name),
            advice: format!(
                "No state of any size satisfies the axioms and this guard ({}){company}:\n    {}\n\
                 An action that never happens keeps every promise. Note that a variable in upper \
                 case\nmeans \"for all\", and a parameter is in lower case.",
                source.place(span),
                source.quote(span)
            ),
        };
        Some(Failure::new(&action.name, "possible", cause))
    }

    fn empty_promise(&mut self, promise: &Invariant) -> Option<Failure> {
        let (system, formula) = (self.prover.system, &promise.formula);
        let mut unchanged = None;
        formula.body.mentions(&mut |mention| {
            let symbol = &system.vocabulary.symbols[mention.symbol];
            let mut updates = system.actions.iter().flat_map(|it| &it.updates);
            if symbol.kind != Kind::Immutable && !updates.any(|it| it.symbol == mention.symbol) {
                unchanged.get_or_insert(&symbol.name);
            }
        });
        let (name, source) = (&formula.name, self.prover.source);
        let (headline, remedy) = if let Some(symbol) = unchanged {
            (
                format!("`{name}` speaks of `{symbol}`, which no action changes"),
                format!(
                    "Assign or emit `{symbol}` in the action in which it happens. If it is never to \
                     change,\ndeclare it `immutable`."
                ),
            )
        } else if self.is_impossible(&formula.body.clone().negated()) {
            (
                format!("`{name}` cannot be false"),
                "It is true in every state that the axioms allow, whatever the actions do. Look \
                 for a\nvariable that stands in the place of another, or for an axiom that says \
                 too much."
                    .into(),
            )
        } else {
            return None;
        };
        let (place, text) = (source.place(formula.span), source.quote(formula.span));
        let advice = format!("The promise is `{name}` ({place}):\n    {text}\n{remedy}");
        Some(Failure::new(
            "promises",
            name,
            Cause::Vacuous { headline, advice },
        ))
    }
}
