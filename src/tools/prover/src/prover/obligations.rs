//! The proof obligations: each invariant holds at first, and each action keeps it.
//!
//! An obligation is a set of formulas that must have no model: the invariants, the guards of an
//! action, and the negation of one invariant after that action. The last is written in terms of the
//! state before the action, as a weakest precondition, so there is only one copy of the state.

use std::rc::Rc;

use super::conjuncts;
use super::flat_formula::Flat;
use super::lowering::{FlatUpdate, Lowering, Theory, covers};
use crate::logic::{
    Action, Formula, Invariant, Kind, NamedFormula, SymbolId, System, Uses, VariableId,
};

pub(super) struct Obligation<'a> {
    /// `None` stands for the initial state.
    pub(super) action: Option<&'a Action>,
    pub(super) formula: &'a NamedFormula,
    /// The constants for which the formula is false, one for each of its variables.
    pub(super) witnesses: Vec<VariableId>,
    /// The step after which the formula must hold. A lemma has none.
    pub(super) step: Option<Rc<Step>>,
    pub(super) formulas: Vec<Rc<Flat>>,
    /// For each formula, the part of the text that it assumes, if there is one.
    pub(super) bases: Vec<Option<Basis>>,
    /// The lemma or the invariant, as other obligations assume it.
    pub(super) proves: Basis,
}

/// A part of the text that a proof may assume. `dependencies.rs` tries to do without them in this
/// order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Basis {
    Axiom(usize),
    Guard {
        action: usize,
        index: usize,
    },
    Lemma {
        action: usize,
        index: usize,
    },
    /// One of the parts that an invariant joins by `&`.
    Invariant {
        index: usize,
        part: usize,
    },
}

/// A formula of an obligation, with its basis.
type Premise = (Rc<Flat>, Option<Basis>);

/// A premise that needs nothing of the text: it is true by the meaning of the language, or is the
/// negation of what is to be shown.
fn given(formula: impl Into<Rc<Flat>>) -> Premise {
    (formula.into(), None)
}

impl Obligation<'_> {
    pub(super) fn step_name(&self) -> &str {
        self.action.map_or("init", |action| &action.name)
    }
}

/// The effect of an action, or of `init`.
pub(super) struct Step {
    updates: Vec<FlatUpdate>,
    /// True if the updates apply to the state in which relations are false and functions are 0.
    is_first: bool,
}

impl Step {
    /// Returns a formula that is true before the step if and only if `formula` is true after it.
    pub(super) fn precondition(&self, theory: &Theory, formula: &Flat) -> Flat {
        formula.map_leaves(&mut |leaf| {
            // A step changes neither the members of a sort nor their order. So quantifiers and
            // comparisons stay, and only atoms have to be rewritten.
            let Flat::Atom(symbol, row) = leaf else {
                return leaf.clone();
            };
            let is_mutable = theory.vocabulary.symbols[*symbol].kind != Kind::Immutable;
            // `init` starts from a blank state. Its updates read only immutable symbols (see
            // `language/read_rules.rs`), so they contain no atoms that would have to be blanked
            // too.
            let before = if self.is_first && is_mutable {
                blank(theory, *symbol, row)
            } else {
                leaf.clone()
            };
            // An atom whose symbol has no update stays as it is, so no frame condition is needed.
            // Several updates of one symbol are either `emit`s, which only add rows, or stand in
            // branches that exclude each other. The atoms inside an update are not rewritten,
            // because all updates read the state before the step.
            let updates = self
                .updates
                .iter()
                .filter(|update| update.symbol == *symbol);
            updates.fold(before, |before, update| {
                updated(theory, update, row, before)
            })
        })
    }
}

/// The truth of an atom in the state before `init`.
fn blank(theory: &Theory, symbol: SymbolId, row: &[VariableId]) -> Flat {
    let is_function = theory.vocabulary.symbols[symbol].is_function;
    let Some(&result) = row.last().filter(|_| is_function) else {
        return Flat::FALSE;
    };
    let zero = theory.zeros[theory.vocabulary.sort_of(result)];
    Flat::Equal(
        result,
        zero.expect("a function that changes has an ordered result"),
    )
}

/// The truth of an atom after an update of its symbol, given its truth `before`.
fn updated(theory: &Theory, update: &FlatUpdate, row: &[VariableId], before: Flat) -> Flat {
    let columns = &theory.vocabulary.symbols[update.symbol].columns;
    let mut conditions = vec![update.condition.clone()];
    let mut matched = Vec::new();
    // A pattern hits every row, and takes its value from that row. Any other argument hits the row
    // only if it equals the row's argument or, with `..`, has that in its range.
    for ((given, asked), column) in update.arguments.iter().zip(row).zip(columns) {
        if update.patterns.contains(given) {
            matched.push((*given, *asked));
        } else {
            conditions.push(covers(column.extent, *given, *asked));
        }
    }
    let applies = Flat::And(conditions);
    // The atom is true afterwards if the update hits this row and writes true, or if it misses this
    // row and the atom was true. For an update that never writes false, "misses" can be left out.
    if update.value == Flat::TRUE {
        return applies.or(before);
    }
    let changed = applies.clone().and(update.value.renamed(&matched));
    if theory.vocabulary.symbols[update.symbol].kind == Kind::Fact {
        return changed.or(before);
    }
    changed.or(applies.negated().and(before))
}

/// A flat formula that holds for all values of some variables.
struct Universal {
    variables: Vec<VariableId>,
    body: Flat,
    /// The closed formula, in the form in which other proofs assume it.
    whole: Rc<Flat>,
}

impl Universal {
    /// Translates a formula by `lower`, which returns the variables and the body.
    fn new(formula: &Formula, mut lower: impl FnMut(&Formula) -> (Vec<VariableId>, Flat)) -> Self {
        let (variables, body) = lower(formula);
        let parts = conjuncts::to_assume(formula).into_iter().map(|part| {
            let (variables, body) = lower(&part);
            body.for_all(variables)
        });
        Self {
            whole: Rc::new(Flat::And(parts.collect())),
            variables,
            body,
        }
    }

    /// Translates an axiom or an invariant, which shares no constants with any action.
    fn of_formula(theory: &mut Theory, variables: &[VariableId], formula: &Formula) -> Self {
        Self::new(formula, |part| {
            let mut lowering = Lowering::new(theory);
            let (mut variables, body) = lowering.universal(variables, part);
            let (constants, results) = lowering.finish();
            // A result such as that of `f(0)` must not stay a constant, because an invariant is
            // read in two states, in which the result may differ. So the formula is stated for all
            // values that are the result. These variables come last: a counterexample shows only
            // the first ones.
            variables.extend(constants);
            (variables, results.implies(body))
        })
    }

    /// New constants for the variables, and the body for these constants.
    fn instance(&self, theory: &mut Theory) -> (Vec<VariableId>, Flat) {
        // A "for all" is false exactly if its body is false for some values, which these constants
        // name (Skolemisation). They must be new, so that no other formula says anything about
        // them, and because the original variables are still bound in `whole`.
        let variables = &mut theory.vocabulary.variables;
        let constants =
            (variables.len()..variables.len() + self.variables.len()).collect::<Vec<_>>();
        for variable in &self.variables {
            variables.push(variables[*variable].clone());
        }
        let pairs = self.variables.iter().copied().zip(constants.clone());
        (constants, self.body.renamed(&pairs.collect::<Vec<_>>()))
    }
}

/// The formulas that all obligations of a specification share.
struct Builder<'a, 't> {
    system: &'a System,
    theory: &'t mut Theory,
    axioms: Vec<Premise>,
    /// An invariant that joins several by `&` has an entry for each of them.
    invariants: Vec<(&'a Invariant, Basis, Universal)>,
}

pub(super) fn all<'a>(system: &'a System, theory: &mut Theory) -> Vec<Obligation<'a>> {
    let mut builder = Builder::new(system, theory);
    let mut obligations = builder.of_init();
    for action in 0..system.actions.len() {
        obligations.extend(builder.of_action(action, None));
    }
    obligations
}

/// The obligations of the action at one index, if it lacks the guard at the other.
pub(super) fn without<'a>(
    system: &'a System,
    theory: &mut Theory,
    action: usize,
    guard: usize,
) -> Vec<Obligation<'a>> {
    Builder::new(system, theory).of_action(action, Some(guard))
}

/// The axioms, and that there is a quorum of each kind. These formulas must have a model.
pub(super) fn assumptions(system: &System, theory: &mut Theory) -> Vec<Rc<Flat>> {
    let axioms = Builder::new(system, theory).axioms.into_iter();
    let mut formulas: Vec<Rc<Flat>> = axioms.map(|(formula, _)| formula).collect();
    for quorum in theory.quorums.clone() {
        // An axiom such as "any two quorums intersect" is true if there are no quorums, but then no
        // action that needs one could be taken. The row consists of new constants, so this asks for
        // one quorum, for some arguments.
        formulas.push(Rc::new(Flat::Atom(quorum.of, theory.new_row(quorum.of))));
    }
    formulas
}

/// Gives a result to each constant and to each function of the node that acts. Without one, an
/// invariant that mentions the function would say nothing.
fn add_results(lowering: &mut Lowering<'_>, system: &System, actor: Option<VariableId>) {
    // Each of these is an instance of totality, and so is true in every real state. They add one
    // constant each, whereas totality itself could add elements without end.
    let symbols = system.vocabulary.symbols.iter().enumerate();
    for (id, symbol) in symbols.filter(|(_, symbol)| symbol.is_function) {
        match (symbol.columns.len() - 1, symbol.kind, actor) {
            (0, ..) => _ = lowering.result(id, Vec::new()),
            (1, Kind::Local, Some(actor)) => _ = lowering.result(id, vec![actor]),
            _ => {}
        }
    }
}

impl<'a, 't> Builder<'a, 't> {
    fn new(system: &'a System, theory: &'t mut Theory) -> Self {
        let mut axioms: Vec<Premise> = theory.axioms.iter().cloned().map(given).collect();
        for (index, axiom) in system.axioms.iter().enumerate() {
            let formula = Universal::of_formula(theory, &axiom.variables, &axiom.body);
            axioms.push((formula.whole, Some(Basis::Axiom(index))));
        }
        let mut invariants = Vec::new();
        for (index, invariant) in system.invariants.iter().enumerate() {
            let NamedFormula {
                variables, body, ..
            } = &invariant.formula;
            for (part, formula) in conjuncts::joined(body).iter().enumerate() {
                let universal = Universal::of_formula(theory, variables, formula);
                invariants.push((invariant, Basis::Invariant { index, part }, universal));
            }
        }
        Self {
            system,
            theory,
            axioms,
            invariants,
        }
    }

    fn of_init(&mut self) -> Vec<Obligation<'a>> {
        let mut lowering = Lowering::new(self.theory);
        add_results(&mut lowering, self.system, None);
        let updates = self
            .system
            .init
            .iter()
            .map(|update| lowering.update(update));
        let step = Step {
            updates: updates.collect(),
            is_first: true,
        };
        let premises = [vec![given(lowering.finish().1)], self.axioms.clone()].concat();
        self.of_step(None, step, &premises)
    }

    fn of_action(&mut self, id: usize, removed: Option<usize>) -> Vec<Obligation<'a>> {
        let action = &self.system.actions[id];
        let mut lowering = Lowering::new(self.theory);
        add_results(&mut lowering, self.system, Some(action.parameters[0]));
        let mut premises = Vec::new();
        for (index, guard) in action.guards.iter().enumerate() {
            if Some(index) != removed {
                let basis = Basis::Guard { action: id, index };
                premises.push((Rc::new(lowering.formula(&guard.formula)), Some(basis)));
            }
        }
        let step = Step {
            updates: action
                .updates
                .iter()
                .map(|update| lowering.update(update))
                .collect(),
            is_first: false,
        };
        // The lemmas share the action's translation, so that they speak of the same results. That
        // translation can be finished only after them, since they may add results of their own.
        let mut lemmas = Vec::new();
        for lemma in &action.lemmas {
            let NamedFormula {
                variables, body, ..
            } = &lemma.formula;
            let formula = Universal::new(body, |part| lowering.universal(variables, part));
            lemmas.push((lemma, formula, lowering.formula(&lemma.induction)));
        }
        premises.push(given(lowering.finish().1));
        premises.extend(self.axioms.iter().cloned());

        let mut obligations = Vec::new();
        for (index, (lemma, formula, induction)) in lemmas.into_iter().enumerate() {
            let proves = Basis::Lemma { action: id, index };
            let (witnesses, goal) = formula.instance(self.theory);
            let mut formulas = [premises.clone(), self.assumed(&lemma.uses, None)].concat();
            // `induction` needs no proof: every ordered sort is well-ordered by definition. The
            // solver knows only that the order is total and begins at 0, so it has to be told.
            formulas.extend([induction, goal.negated()].map(given));
            let (formulas, bases) = formulas.into_iter().unzip();
            obligations.push(Obligation {
                action: Some(action),
                formula: &lemma.formula,
                witnesses,
                step: None,
                formulas,
                bases,
                proves,
            });
            // Only now does the lemma become a premise, so neither its own proof nor that of an
            // earlier lemma can use it. It may rest on the guards, so it serves only this action.
            premises.push((formula.whole, Some(proves)));
        }
        obligations.extend(self.of_step(Some(action), step, &premises));
        obligations
    }

    /// One obligation for each invariant whose truth the step could change.
    fn of_step(
        &mut self,
        action: Option<&'a Action>,
        step: Step,
        premises: &[Premise],
    ) -> Vec<Obligation<'a>> {
        let step = Rc::new(step);
        let mut obligations = Vec::new();
        for &(invariant, proves, ref universal) in &self.invariants {
            let (witnesses, before) = universal.instance(self.theory);
            let after = step.precondition(self.theory, &before);
            let mut formulas = premises.to_vec();
            // `init` is the base of the induction: it may assume no invariant, and has to establish
            // even those whose symbols it leaves blank.
            if !step.is_first {
                // The formulas are the same only if the action updates no symbol of the invariant.
                // Then the invariant stays true, since it was true before.
                if after == before {
                    continue;
                }
                formulas.extend(self.assumed(&invariant.uses, Some(&invariant.formula.name)));
            }
            formulas.push(given(after.negated()));
            let (formulas, bases) = formulas.into_iter().unzip();
            obligations.push(Obligation {
                action,
                formula: &invariant.formula,
                witnesses,
                step: Some(Rc::clone(&step)),
                formulas,
                bases,
                proves,
            });
        }
        obligations
    }

    /// The invariants that a proof may assume. An invariant's proof always assumes its `own`.
    fn assumed(&self, uses: &Uses, own: Option<&String>) -> Vec<Premise> {
        // Any choice is sound, even a circular one: these formulas speak of the state before the
        // step, where the induction gives all invariants. Assuming fewer keeps the search finite or
        // small, at the risk of a counterexample that the others would rule out.
        let assumed = self.invariants.iter().filter(|(invariant, ..)| {
            let name = &invariant.formula.name;
            let is_named = uses.names.contains(name) || own == Some(name);
            is_named || !(uses.is_exclusive || invariant.is_hidden)
        });
        assumed
            .map(|(_, basis, formula)| (Rc::clone(&formula.whole), Some(*basis)))
            .collect()
    }
}
