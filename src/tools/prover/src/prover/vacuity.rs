//! Finds axioms that provably allow too little, and actions that are never possible.
//!
//! Each finding here rests on a contradiction, so it holds for any size. What is possible in some
//! state, but perhaps in no reachable one, is left to the [runs](crate::runs).

use std::collections::BTreeSet;
use std::rc::Rc;

use super::flat_formula::Flat;
use super::lowering::Lowering;
use super::{Prover, obligations, solver};
use crate::logic::{
    Action, Binder, Comparison, Formula, Kind, NODE, NamedFormula, Quorum, SortId, SymbolId, Term,
};
use crate::report::{Cause, Failure};
use crate::runs::goals::Alarm;
use crate::runs::modes::Mode;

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
            let limit = (1..MEMBERS_TRIED)
                .rev()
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
        let mut failures: Vec<Failure> =
            single.map(|(sort, _)| self.single_member(*sort)).collect();
        for symbol in 0..system.vocabulary.symbols.len() {
            failures.extend(self.constant_symbol(symbol));
        }
        for kind in 0..system.quorums.len() {
            failures.extend(self.only_whole_cluster(kind));
        }
        for action in &system.actions {
            failures.extend(self.impossible_action(action));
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
        let cause = Cause::Vacuous {
            headline: format!("the axioms allow only one `{name}`"),
            advice: "A second member breaks some axiom, so the proof says nothing about two.\n\
                     An axiom holds for all values of its variables, also for equal ones: look\n\
                     for a missing case, such as `A = B`."
                .into(),
        };
        Failure::new("axioms", name, cause)
    }

    fn constant_symbol(&mut self, id: SymbolId) -> Option<Failure> {
        let symbol = &self.prover.system.vocabulary.symbols[id];
        if symbol.kind != Kind::Immutable {
            return None;
        }
        let mut cases = self.expected_cases(id).into_iter();
        let (_, finding) = cases.find(|(case, _)| self.is_impossible(case))?;
        let name = &symbol.name;
        let cause = Cause::Vacuous {
            headline: format!("the axioms make `{name}` {finding} everywhere"),
            advice: format!(
                "The proof is only about clusters in which `{name}` is always {finding}.\n\
                 A variable in upper case means \"for all\": write `exists` for \"some\".\n\
                 If this is meant, remove `{name}`."
            ),
        };
        Some(Failure::new("axioms", name, cause))
    }

    /// The cases of an immutable symbol that the axioms should allow, each with words for its
    /// absence.
    fn expected_cases(&mut self, id: SymbolId) -> Vec<(Formula, String)> {
        let vocabulary = &self.prover.system.vocabulary;
        let symbol = &vocabulary.symbols[id];
        let arguments = &symbol.columns[..symbol.columns.len() - usize::from(symbol.is_function)];
        let mut row = || {
            arguments
                .iter()
                .map(|column| self.new_variable(column.sort))
                .collect()
        };
        if !symbol.is_function {
            let atom = Formula::Atom(id, row());
            return vec![
                (atom.clone(), "false".into()),
                (atom.negated(), "true".into()),
            ];
        }
        if arguments.is_empty() {
            return Vec::new();
        }
        let one = Term::Apply(id, row());
        let other = Term::Apply(id, row());
        let gives = |result| Formula::Compare(Comparison::Equal, one.clone(), result);
        let mut cases = vec![(gives(other).negated(), "the same".into())];
        let sort = symbol.columns[arguments.len()].sort;
        for (position, value) in vocabulary.sorts[sort].values.iter().enumerate() {
            cases.push((
                gives(Term::Value(sort, position)),
                format!("other than `{value}`"),
            ));
        }
        cases
    }

    fn only_whole_cluster(&mut self, kind: usize) -> Option<Failure> {
        let quorum = &self.prover.system.quorums[kind];
        let arguments = quorum
            .parameters
            .iter()
            .map(|sort| self.new_variable(*sort))
            .collect();
        let member = self.prover.theory.vocabulary.new_variable("M", NODE);
        let is_absentee = Formula::Compare(
            Comparison::Equal,
            Term::Variable(member),
            self.new_variable(NODE),
        );
        let binder = Binder::Members(Quorum { kind, arguments });
        let name = &quorum.name;
        self.is_impossible(&is_absentee.negated().quantified(binder, vec![member]))
            .then(|| {
                let headline = format!("the axioms make each `{name}` the set of all nodes");
                let advice = format!(
                    "The proof is only about clusters in which a `{name}` cannot spare a node.\n\
                 If this is meant, write `forall M.` for `{name} M.`, and remove the quorum."
                );
                Failure::new("axioms", name, Cause::Vacuous { headline, advice })
            })
    }

    fn impossible_action(&mut self, action: &Action) -> Option<Failure> {
        let mut rule_out = |count: &usize| {
            let guards = action.guards[..*count].iter();
            self.is_impossible(&Formula::And(
                guards.map(|guard| guard.formula.clone()).collect(),
            ))
        };
        let counts = (1..=action.guards.len()).rev();
        let count = counts.take_while(&mut rule_out).last()?;
        let source = self.prover.source;
        let span = action.guards[count - 1].span;
        let company = if count > 1 {
            ", and the guards before it"
        } else {
            ""
        };
        let cause = Cause::Vacuous {
            headline: format!("`{}` is never possible", action.name),
            advice: format!(
                "No state of any size satisfies the axioms and this guard ({}){company}:\n    {}\n\
                 An action that never happens keeps every property. Note that a variable in upper \
                 case\nmeans \"for all\", and a parameter is in lower case.",
                source.place(span),
                source.quote(span)
            ),
        };
        Some(Failure::new(&action.name, "possible", cause))
    }

    pub(super) fn modes(&mut self) -> Vec<Mode> {
        Mode::all(self.prover.system, |formula| self.is_impossible(formula))
    }

    /// The relations of which some safety property says that no row is ever true, however it says
    /// that.
    pub(super) fn alarms(&mut self) -> Vec<Alarm> {
        let system = self.prover.system;
        let mut alarms = Vec::new();
        let invariants = system.invariants.iter().enumerate();
        for (property, invariant) in invariants.filter(|(_, invariant)| invariant.is_safety) {
            let NamedFormula {
                variables, body, ..
            } = &invariant.formula;
            let holds = body.clone().quantified(Binder::Forall, variables.clone());
            let mut negated = BTreeSet::new();
            body.mentions(&mut |mention| {
                negated.extend((!mention.is_positive).then_some(mention.symbol));
            });
            negated.retain(|symbol| system.vocabulary.symbols[*symbol].kind != Kind::Immutable);
            for symbol in negated {
                let row = self.prover.theory.new_row(symbol).into_iter();
                let is_raised = Formula::Atom(symbol, row.map(Term::Variable).collect());
                if self.is_impossible(&Formula::And(vec![holds.clone(), is_raised])) {
                    alarms.push(Alarm { symbol, property });
                }
            }
        }
        alarms
    }
}
