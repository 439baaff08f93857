//! *Features*: the formulas from which invariants are built. All are read off the text of the
//! specification.
//!
//! The atoms and comparisons alone would give only invariants without `exists` and without quorums.
//! The other features supply those, so that the search itself needs only "for all". A consensus in
//! which `decide` requires `majority M. vote(M, v)` has these, among others:
//!
//! | kind | example |
//! |---|---|
//! | comparison | `V = W` |
//! | atom | `vote(N, V)` |
//! | quantified part of a guard | `majority M. vote(M, V)` |
//! | possibility, in `possibility.rs` | `majority M. vote(M, V) \| !voted(M)` |
//! | projection | `exists V. vote(N, V)` |
//! | wide projection, held in reserve | `exists N, V. vote(N, V)` |
//!
//! `causes.rs` adds what must have been true for an atom to become true. `difficulty.rs` judges how
//! much trouble each feature gives the prover.

mod causes;
mod difficulty;
mod possibility;

use std::collections::{BTreeSet, HashSet};
use std::ops::RangeBounds;

use quorate_prover::toolkit::{
    Action, Assigned, Binder, Comparison, Extent, Formula, Kind, NODE, Predicate, SortId, SymbolId,
    System, Term, Update, VariableId,
};

use crate::rewriting::{
    all, at_most, equal, substituted, symbols_of, variable_of, variables_in_order,
};
pub(crate) use difficulty::{Hazard, Traits, functions_of_members};

/// A feature with more parameters would have too many rows.
const PARAMETERS_MAX: usize = 5;

/// An index into the result of [`derive()`].
pub(crate) type FeatureId = usize;

/// The side of `->` on which an invariant may have a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Premise,
    Conclusion,
    Either,
}

/// The way in which a proof writes a feature.
#[derive(Debug)]
pub(crate) enum Spelling {
    InFull,
    /// By the name of a definition that the specification or its proof has.
    Defined(String),
    /// By a new definition, which says that a guard of the action with this name still can hold.
    Possibility(String),
}

#[derive(Debug)]
pub(crate) struct Feature {
    pub(crate) parameters: Vec<VariableId>,
    pub(crate) body: Formula,
    pub(crate) spelling: Spelling,
    /// True for a feature that the search uses only once it has been stuck without it.
    pub(crate) is_reserve: bool,
    side: Side,
    as_premise: Traits,
    as_conclusion: Traits,
}

impl Feature {
    /// True if an invariant may forbid that the feature has this truth. A premise is forbidden to
    /// be true, and a conclusion to be false.
    pub(crate) fn allows(&self, truth: bool) -> bool {
        match self.side {
            Side::Premise => truth,
            Side::Conclusion => !truth,
            Side::Either => true,
        }
    }

    /// The traits of an invariant that forbids the feature to have this truth.
    pub(crate) fn traits(&self, truth: bool) -> &Traits {
        if truth {
            &self.as_premise
        } else {
            &self.as_conclusion
        }
    }

    pub(crate) fn is_comparison(&self) -> bool {
        matches!(self.body, Formula::Compare(..))
    }
}

pub(crate) fn predicates(features: &[Feature]) -> Vec<Predicate<'_>> {
    let predicates = features.iter().map(|feature| Predicate {
        parameters: &feature.parameters,
        body: &feature.body,
    });
    predicates.collect()
}

/// Derives the features, and adds their variables to the vocabulary. Among invariants of one
/// length, the search prefers that with the earlier features. So they come in the order of their
/// generality.
pub(crate) fn derive(system: &mut System) -> Vec<Feature> {
    let variables = &system.vocabulary.variables;
    let mut builder = Builder {
        system,
        sorts: variables.iter().map(|variable| variable.sort).collect(),
        compared: compared_sorts(system),
        features: Vec::new(),
        known: HashSet::new(),
    };
    builder.add_comparisons();
    builder.add_atoms();
    builder.add_definitions();
    builder.add_quantified_parts();
    builder.add_projections(1..=1);
    builder.add_causes();
    builder.add_zeros();
    builder.add_wide_projections();
    builder.mark_functions();
    let features = builder.features;
    for sort in builder.sorts.split_off(variables.len()) {
        system.vocabulary.new_variable("X", sort);
    }
    features
}

/// The sorts whose order the specification or its proof uses.
fn compared_sorts(system: &System) -> BTreeSet<SortId> {
    let vocabulary = &system.vocabulary;
    let mut sorts = BTreeSet::new();
    for column in vocabulary.symbols.iter().flat_map(|symbol| &symbol.columns) {
        if column.extent != Extent::Exact {
            sorts.insert(column.sort);
        }
    }
    let mut formulas: Vec<&Formula> = system.axioms.iter().map(|axiom| &axiom.body).collect();
    formulas.extend(
        system
            .invariants
            .iter()
            .map(|invariant| &invariant.formula.body),
    );
    let mut updates: Vec<&Update> = system.init.iter().collect();
    for action in &system.actions {
        formulas.extend(action.guards.iter().map(|guard| &guard.formula));
        updates.extend(&action.updates);
    }
    for update in updates {
        formulas.push(&update.condition);
        if let Assigned::Formula(value) = &update.value {
            formulas.push(value);
        }
    }
    for formula in formulas {
        formula.visit(true, &mut |part, _| {
            if let Formula::Compare(Comparison::AtMost | Comparison::Next, left, right) = part {
                sorts.extend(vocabulary.sort_of_term(left));
                sorts.extend(vocabulary.sort_of_term(right));
            }
        });
    }
    sorts
}

/// An update, and the action that makes it.
#[derive(Clone, Copy)]
struct Write<'a> {
    action: &'a Action,
    update: &'a Update,
}

impl Write<'_> {
    /// True if the update writes nothing but this truth.
    fn always_writes(self, truth: bool) -> bool {
        let constant = if truth { Formula::TRUE } else { Formula::FALSE };
        matches!(&self.update.value, Assigned::Formula(value) if *value == constant)
    }
}

/// The result of a function, and the variable that takes its place.
struct Frozen {
    result: Term,
    variable: Term,
}

struct Builder<'a> {
    system: &'a System,
    /// The sort of each variable: those of the system, and then the new ones.
    sorts: Vec<SortId>,
    compared: BTreeSet<SortId>,
    features: Vec<Feature>,
    /// The [`Builder::shape`] of each feature so far.
    known: HashSet<String>,
}

impl<'a> Builder<'a> {
    fn fresh(&mut self, sort: SortId) -> Term {
        self.sorts.push(sort);
        Term::Variable(self.sorts.len() - 1)
    }

    fn kind(&self, symbol: SymbolId) -> Kind {
        self.system.vocabulary.symbols[symbol].kind
    }

    /// True if the order of a sort matters. A sort of values is often ordered only because the
    /// result of a local function has to be.
    fn is_ordered(&self, sort: SortId) -> bool {
        self.compared.contains(&sort)
    }

    /// Adds a formula as a feature of its free variables, unless it is known or useless.
    fn add(&mut self, body: Formula, side: Side) {
        self.add_spelt(body, side, Spelling::InFull);
    }

    fn add_spelt(&mut self, body: Formula, side: Side, spelling: Spelling) {
        let free = body.free_variables();
        let mut parameters = variables_in_order(&body);
        parameters.retain(|variable| free.contains(variable));
        self.push(parameters, body, side, spelling);
    }

    fn push(&mut self, parameters: Vec<VariableId>, body: Formula, side: Side, spelling: Spelling) {
        let feature = Feature {
            as_premise: self.traits_of_claim(&body, false),
            as_conclusion: self.traits_of_claim(&body, true),
            parameters,
            body,
            side,
            spelling,
            is_reserve: false,
        };
        let is_constant = [Formula::TRUE, Formula::FALSE].contains(&feature.body);
        let is_useful = !is_constant && !self.is_endless(&feature);
        let is_small = feature.parameters.len() <= PARAMETERS_MAX;
        if is_useful && is_small && self.known.insert(self.shape(&feature.body)) {
            self.features.push(feature);
        }
    }

    /// A text that two formulas share if they differ only in the names of their variables.
    fn shape(&self, formula: &Formula) -> String {
        let order = variables_in_order(formula);
        let number = |variable: &VariableId| order.iter().position(|known| known == variable);
        let mut shape = String::new();
        formula.visit(true, &mut |part, _| {
            let renumber = &mut |term: &Term| number(&variable_of(term)?).map(Term::Variable);
            shape += &match part {
                Formula::Atom(..) | Formula::Compare(..) => {
                    format!("{:?}", part.map_terms(renumber))
                }
                Formula::Not(_) => "!".into(),
                Formula::And(parts) => format!("&{}", parts.len()),
                Formula::Or(parts) => format!("|{}", parts.len()),
                Formula::Quantified(binder, bound, _) => {
                    let kinds: Vec<usize> =
                        binder.quorums().iter().map(|quorum| quorum.kind).collect();
                    let bound: Vec<_> = bound.iter().map(number).collect();
                    format!("{}{kinds:?}{bound:?}", *binder == Binder::Exists)
                }
            };
        });
        let sorts: Vec<SortId> = order.iter().map(|variable| self.sorts[*variable]).collect();
        format!("{shape}{sorts:?}")
    }

    /// True for a conclusion such as "for this ballot there is an earlier one with ..". That proves
    /// much in a finite instance, where the chain must end. But the prover would follow it forever.
    fn is_endless(&self, feature: &Feature) -> bool {
        let Formula::Quantified(Binder::Exists, bound, _) = &feature.body else {
            return false;
        };
        let is_parameter_sort = |sort| {
            feature
                .parameters
                .iter()
                .any(|parameter| self.sorts[*parameter] == sort)
        };
        let mut sought = bound.iter().map(|variable| self.sorts[*variable]);
        feature.side == Side::Conclusion
            && sought.any(|sort| self.is_ordered(sort) && is_parameter_sort(sort))
    }

    fn add_comparisons(&mut self) {
        for (id, sort) in self.system.vocabulary.sorts.iter().enumerate() {
            let one = self.fresh(id);
            let other = self.fresh(id);
            // As a premise, an equation is the same as using one variable twice.
            self.add(equal(&one, &other), Side::Conclusion);
            if self.is_ordered(id) {
                self.add(at_most(&one, &other), Side::Either);
            }
            for position in 0..sort.values.len() {
                self.add(equal(&one, &Term::Value(id, position)), Side::Either);
            }
        }
    }

    /// Adds that a value or the result of a function is 0. In a small instance this often stands
    /// for "is less than", which would say more.
    fn add_zeros(&mut self) {
        let vocabulary = &self.system.vocabulary;
        for sort in 0..vocabulary.sorts.len() {
            let value = self.fresh(sort);
            self.add_zero(&value, sort);
        }
        for (id, symbol) in vocabulary.symbols.iter().enumerate() {
            if symbol.is_function
                && let Some((result, arguments)) = symbol.columns.split_last()
            {
                let row = arguments
                    .iter()
                    .map(|column| self.fresh(column.sort))
                    .collect();
                self.add_zero(&Term::Apply(id, row), result.sort);
            }
        }
    }

    fn add_zero(&mut self, term: &Term, sort: SortId) {
        let sort = &self.system.vocabulary.sorts[sort];
        if sort.is_ordered && !sort.is_enumeration() {
            self.add(equal(term, &Term::Zero), Side::Either);
        }
    }

    fn add_atoms(&mut self) {
        for (id, symbol) in self.system.vocabulary.symbols.iter().enumerate() {
            let columns = symbol.columns.iter();
            let mut row: Vec<Term> = columns.map(|column| self.fresh(column.sort)).collect();
            match row.pop_if(|_| symbol.is_function) {
                Some(result) => {
                    let sort = symbol.columns[row.len()].sort;
                    self.add_results(&Term::Apply(id, row), &result, sort);
                }
                None => self.add_relation(id, row),
            }
        }
    }

    fn add_results(&mut self, applied: &Term, result: &Term, sort: SortId) {
        if self.is_ordered(sort) {
            self.add(at_most(applied, result), Side::Either);
            self.add(at_most(result, applied), Side::Either);
            // As a conclusion, an equation is two invariants with `<=`.
            self.add(equal(applied, result), Side::Premise);
            return;
        }
        for position in 0..self.system.vocabulary.sorts[sort].values.len() {
            self.add(equal(applied, &Term::Value(sort, position)), Side::Either);
        }
        self.add(equal(applied, result), Side::Either);
    }

    fn add_relation(&mut self, symbol: SymbolId, row: Vec<Term>) {
        let Some(is_correct) = self.correctness_of_speaker(symbol, &row) else {
            return self.add(Formula::Atom(symbol, row), Side::Either);
        };
        // Nothing follows from the words of a Byzantine node. And with "an honest node has said
        // this" as one feature, an invariant is no longer than it would be without faults.
        let atom = Formula::Atom(symbol, row);
        self.add(all([is_correct, atom.clone()]), Side::Premise);
        self.add(atom, Side::Conclusion);
    }

    /// If nodes of some kind can emit any row of a fact, while others emit it for a reason, returns
    /// the formula that the speaker of `row` is one of the others.
    fn correctness_of_speaker(&self, symbol: SymbolId, row: &[Term]) -> Option<Formula> {
        let writes = self.writes(symbol);
        if writes.len() < 2 {
            return None;
        }
        let Write { action, update } = writes.into_iter().find(|write| self.is_forgery(*write))?;
        let actor = Term::Variable(action.parameters[0]);
        let speaker = &row[update
            .arguments
            .iter()
            .position(|argument| *argument == actor)?];
        let is_byzantine = substituted(&action.guards[0].formula, &actor, speaker);
        Some(is_byzantine.opposite())
    }

    /// True if an update emits any arguments, in an action that changes no state, and whose only
    /// guard is that its node is of some kind, as in `!honest(n)`.
    fn is_forgery(&self, Write { action, update }: Write<'_>) -> bool {
        let [guard] = action.guards.as_slice() else {
            return false;
        };
        let is_immutable = |symbol: &SymbolId| self.kind(*symbol) == Kind::Immutable;
        let is_about_kind = guard.formula.free_variables() == [action.parameters[0]].into()
            && symbols_of(&guard.formula).iter().all(is_immutable);
        let is_emit = |update: &Update| self.kind(update.symbol) == Kind::Fact;
        let chosen: BTreeSet<_> = update.arguments.iter().filter_map(variable_of).collect();
        is_about_kind
            && action.updates.iter().all(is_emit)
            && chosen.len() == update.arguments.len()
    }

    fn add_definitions(&mut self) {
        for definition in &self.system.definitions {
            let parameters = definition.parameters.clone();
            let spelling = Spelling::Defined(definition.name.clone());
            self.push(parameters, definition.body.clone(), Side::Either, spelling);
        }
    }

    fn add_quantified_parts(&mut self) {
        for action in &self.system.actions {
            for guard in &action.guards {
                self.add_quantified_parts_of(&guard.formula, Some(action));
            }
        }
        for invariant in &self.system.invariants {
            self.add_quantified_parts_of(&invariant.formula.body, None);
        }
    }

    /// Adds the parts that begin with a quantifier, such as "a quorum has voted", of a guard of
    /// `action` or else of an invariant. Of a "for all", also adds that it may yet become true.
    fn add_quantified_parts_of(&mut self, formula: &Formula, action: Option<&Action>) {
        formula.visit(true, &mut |part, _| {
            let Formula::Quantified(binder, ..) = part else {
                return;
            };
            let part = self.frozen(part, &part.free_variables(), &mut Vec::new());
            if *binder != Binder::Exists {
                self.add_possibilities(&part, action);
                self.add_evidence(&part);
            }
            self.add(part, Side::Either);
        });
    }

    /// Adds "for some values of so many parameters", of each relation and of each "for all".
    fn add_projections(&mut self, counts: impl RangeBounds<usize>) {
        let mut projections = Vec::new();
        for feature in self
            .features
            .iter()
            .filter(|feature| self.has_projections(feature))
        {
            for subset in 0..1_u32 << feature.parameters.len() {
                let places = (0..feature.parameters.len()).filter(|place| subset >> place & 1 == 1);
                let bound: Vec<VariableId> =
                    places.map(|place| feature.parameters[place]).collect();
                if counts.contains(&bound.len()) {
                    projections.push(feature.body.clone().quantified(Binder::Exists, bound));
                }
            }
        }
        for projection in projections {
            self.add(projection, Side::Conclusion);
        }
    }

    /// Adds "for some values of several parameters", as in `exists H, V. parcel(N, H, K, V)`. Few
    /// proofs need these, and they are often true by accident, so they are held in reserve.
    fn add_wide_projections(&mut self) {
        let first = self.features.len();
        self.add_projections(2..);
        for feature in &mut self.features[first..] {
            feature.is_reserve = true;
        }
    }

    fn has_projections(&self, feature: &Feature) -> bool {
        let suits = match &feature.body {
            Formula::Atom(_, row) => row.len() > 1,
            Formula::Quantified(Binder::Forall, bound, _) => {
                bound.iter().all(|variable| self.sorts[*variable] == NODE)
            }
            Formula::Quantified(binder, ..) => *binder != Binder::Exists,
            Formula::Compare(..) | Formula::Not(_) | Formula::And(_) | Formula::Or(_) => false,
        };
        suits && feature.side != Side::Premise
    }

    /// Replaces each result of a changing function of `free` variables by a variable, since an
    /// invariant speaks of the value that it had when the action was taken. So the guard
    /// `majority M. vote(M, term(n))` becomes `majority M. vote(M, T)`. `known` holds the
    /// replacements so far.
    fn frozen(
        &mut self,
        formula: &Formula,
        free: &BTreeSet<VariableId>,
        known: &mut Vec<Frozen>,
    ) -> Formula {
        formula.map_terms(&mut |term| {
            if !self.can_change(term) || !term.variables().is_subset(free) {
                return None;
            }
            if let Some(frozen) = known.iter().find(|frozen| frozen.result == *term) {
                return Some(frozen.variable.clone());
            }
            let variable = self.fresh(self.system.vocabulary.sort_of_term(term)?);
            known.push(Frozen {
                result: term.clone(),
                variable: variable.clone(),
            });
            Some(variable)
        })
    }

    /// True for the result of a function that is not immutable.
    fn can_change(&self, term: &Term) -> bool {
        matches!(term, Term::Apply(symbol, _) if self.kind(*symbol) != Kind::Immutable)
    }

    /// The updates of a symbol.
    fn writes(&self, symbol: SymbolId) -> Vec<Write<'a>> {
        let mut writes = Vec::new();
        for action in &self.system.actions {
            let updates = action
                .updates
                .iter()
                .filter(|update| update.symbol == symbol);
            writes.extend(updates.map(|update| Write { action, update }));
        }
        writes
    }

    /// True if an atom or a comparison keeps this truth once it has it.
    fn lasts(&self, leaf: &Formula, truth: bool) -> bool {
        let symbols = symbols_of(leaf).into_iter();
        let mut writes = symbols.flat_map(|symbol| self.writes(symbol));
        writes.all(|write| write.always_writes(truth))
    }
}
