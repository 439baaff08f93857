//! The formulas from which invariants are built. All are read off the text of the specification.
//!
//! The atoms and comparisons alone would give only invariants without `exists` and without quorums.
//! The other features supply those, so that the search itself needs only "for all".

mod causes;
mod possibility;

use std::collections::{BTreeSet, HashSet};

use quorate_proofs::logic::{
    Action, Assigned, Binder, Comparison, Definition, Extent, Formula, Kind, NODE, SortId,
    SymbolId, System, Term, Update, VariableId,
};

use crate::rewriting::{
    all, at_most, equal, map_terms, negation, substituted, variable_of, variables_in_order,
};

/// A feature with more parameters would have too many rows.
const PARAMETERS_MAX: usize = 5;

/// The side of `->` on which an invariant may have a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Premise,
    Conclusion,
    Either,
}

/// A trait of an invariant that makes the prover ask for many new elements. The worst come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hazard {
    /// Something exists for each member of its own sort, or for each node. The latter is a cycle
    /// too, since every formula about a quorum asks for nodes.
    Cycle,
    /// The result of a function is needed, and no ghost will take its place.
    Function,
    /// Something exists for each member of an ordered sort, of which an obligation tends to have
    /// many.
    Growth,
}

/// The properties that a feature gives to an invariant which forbids one of its truths.
#[derive(Clone, Debug, Default)]
pub(crate) struct Traits {
    /// True if the invariant says that something exists, apart from quorums and their members. That
    /// is more often true by accident.
    pub(crate) is_existential: bool,
    pub(crate) hazards: Vec<Hazard>,
}

impl Traits {
    pub(crate) fn has_any(&self, hazards: &[Hazard]) -> bool {
        self.hazards.iter().any(|it| hazards.contains(it))
    }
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
    side: Side,
    pub(crate) spelling: Spelling,
    /// For each truth, false first.
    traits: [Traits; 2],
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

    pub(crate) fn traits(&self, truth: bool) -> &Traits {
        &self.traits[usize::from(truth)]
    }

    pub(crate) fn is_comparison(&self) -> bool {
        matches!(self.body, Formula::Compare(..))
    }
}

/// Derives the features, and adds their variables to the vocabulary. Among invariants of one
/// length, the search prefers that with the earlier features. So they come in the order of their
/// generality.
pub(crate) fn derive(system: &mut System) -> Vec<Feature> {
    let mut builder = Builder {
        sorts: system
            .vocabulary
            .variables
            .iter()
            .map(|it| it.sort)
            .collect(),
        compared: compared_sorts(system),
        system,
        features: Vec::new(),
        known: HashSet::new(),
    };
    builder.add_comparisons();
    builder.add_atoms();
    builder.add_definitions();
    builder.add_quantified_parts();
    builder.add_projections();
    builder.add_causes();
    builder.add_zeros();
    builder.mark_functions();
    let Builder {
        sorts, features, ..
    } = builder;
    for sort in &sorts[system.vocabulary.variables.len()..] {
        system.vocabulary.new_variable("X", *sort);
    }
    features
}

/// The local functions that a formula bounds from above, for a variable that it binds.
pub(crate) fn functions_of_members(system: &System, formula: &Formula) -> BTreeSet<SymbolId> {
    let (free, mut functions) = (formula.free_variables(), BTreeSet::new());
    formula.visit(true, &mut |part, _| {
        if let Formula::Compare(Comparison::AtMost, Term::Apply(function, row), _) = part
            && system.vocabulary.symbols[*function].kind == Kind::Local
            && variable_of(&row[0]).is_some_and(|it| !free.contains(&it))
        {
            functions.insert(*function);
        }
    });
    functions
}

fn compared_sorts(system: &System) -> BTreeSet<SortId> {
    let vocabulary = &system.vocabulary;
    let columns = vocabulary.symbols.iter().flat_map(|it| &it.columns);
    let mut sorts: BTreeSet<SortId> = columns
        .filter(|it| it.extent != Extent::Exact)
        .map(|it| it.sort)
        .collect();
    let mut formulas: Vec<&Formula> = system.axioms.iter().map(|it| &it.body).collect();
    formulas.extend(system.invariants.iter().map(|it| &it.formula.body));
    formulas.extend(
        system
            .actions
            .iter()
            .flat_map(|it| &it.guards)
            .map(|it| &it.formula),
    );
    for update in system
        .actions
        .iter()
        .flat_map(|it| &it.updates)
        .chain(&system.init)
    {
        formulas.push(&update.condition);
        if let Assigned::Formula(value) = &update.value {
            formulas.push(value);
        }
    }
    for formula in formulas {
        formula.visit(true, &mut |part, _| {
            if let Formula::Compare(Comparison::AtMost | Comparison::Next, left, right) = part {
                sorts.extend(
                    [left, right]
                        .into_iter()
                        .filter_map(|it| vocabulary.sort_of_term(it)),
                );
            }
        });
    }
    sorts
}

struct Builder<'a> {
    system: &'a System,
    /// The sort of each variable: those of the system, and then the new ones.
    sorts: Vec<SortId>,
    /// The sorts whose order the specification or its proof uses.
    compared: BTreeSet<SortId>,
    features: Vec<Feature>,
    /// The features so far, with their variables numbered in the order of their occurrence.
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

    fn has_zero(&self, sort: SortId) -> bool {
        let sort = &self.system.vocabulary.sorts[sort];
        sort.is_ordered && !sort.is_enumeration()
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
        let (order, free) = (variables_in_order(&body), body.free_variables());
        let parameters = order.into_iter().filter(|it| free.contains(it)).collect();
        self.push(parameters, body, side, spelling);
    }

    fn push(&mut self, parameters: Vec<VariableId>, body: Formula, side: Side, spelling: Spelling) {
        let feature = Feature {
            traits: [false, true].map(|truth| self.existence(&body, !truth)),
            parameters,
            body,
            side,
            spelling,
        };
        let is_constant = [Formula::TRUE, Formula::FALSE].contains(&feature.body);
        let is_useful = !is_constant && !self.is_endless(&feature);
        let is_small = feature.parameters.len() <= PARAMETERS_MAX;
        if is_useful && is_small && self.known.insert(self.shape(&feature.body)) {
            self.features.push(feature);
        }
    }

    /// The traits that the quantifiers give to the claim that a formula has this truth.
    fn existence(&self, formula: &Formula, truth: bool) -> Traits {
        let mut traits = Traits::default();
        formula.visit(truth, &mut |part, is_positive| {
            let Formula::Quantified(binder, bound, _) = part else {
                return;
            };
            let sought: BTreeSet<SortId> = bound.iter().map(|it| self.sorts[*it]).collect();
            let is_existential = match binder {
                Binder::Exists => is_positive,
                // "All nodes of this set" is how a quorum is written where quorums are a sort.
                Binder::Forall => !is_positive && sought != BTreeSet::from([NODE]),
                Binder::Members(_) | Binder::Shared(_) => false,
            };
            if !is_existential {
                return;
            }
            traits.is_existential = true;
            for given in part.free_variables().into_iter().map(|it| self.sorts[it]) {
                traits
                    .hazards
                    .extend((given == NODE || sought.contains(&given)).then_some(Hazard::Cycle));
                traits
                    .hazards
                    .extend(self.is_ordered(given).then_some(Hazard::Growth));
            }
        });
        traits
    }

    /// Marks the features that need the result of a function. Which functions can have a ghost is
    /// known only once all features are.
    fn mark_functions(&mut self) {
        let bodies = self.features.iter().map(|it| &it.body);
        let ghosted: BTreeSet<SymbolId> = bodies
            .flat_map(|it| functions_of_members(self.system, it))
            .collect();
        for feature in &mut self.features {
            let mut needs_result = false;
            feature.body.visit(true, &mut |part, _| {
                let is_bound = matches!(part, Formula::Compare(Comparison::AtMost, ..));
                needs_result |= part.own_terms().into_iter().any(|term| {
                    matches!(term, Term::Apply(function, row)
                        if !(row.is_empty() || is_bound && ghosted.contains(function)))
                });
            });
            for traits in &mut feature.traits {
                traits
                    .hazards
                    .extend(needs_result.then_some(Hazard::Function));
            }
        }
    }

    /// A text that two formulas share if they differ only in the names of their variables.
    fn shape(&self, formula: &Formula) -> String {
        let order = variables_in_order(formula);
        let number = |variable: &VariableId| order.iter().position(|it| it == variable);
        let mut shape = String::new();
        formula.visit(true, &mut |part, _| {
            let renumber = &mut |term: &Term| number(&variable_of(term)?).map(Term::Variable);
            shape += &match part {
                Formula::Atom(..) | Formula::Compare(..) => {
                    format!("{:?}", map_terms(part, renumber))
                }
                Formula::Not(_) => "!".into(),
                Formula::And(parts) => format!("&{}", parts.len()),
                Formula::Or(parts) => format!("|{}", parts.len()),
                Formula::Quantified(binder, bound, _) => {
                    let kinds: Vec<usize> = binder.quorums().iter().map(|it| it.kind).collect();
                    let bound: Vec<_> = bound.iter().map(number).collect();
                    format!("{}{kinds:?}{bound:?}", *binder == Binder::Exists)
                }
            };
        });
        let sorts: Vec<SortId> = order.iter().map(|it| self.sorts[*it]).collect();
        format!("{shape}{sorts:?}")
    }

    /// True for a conclusion such as "for this ballot there is an earlier one with ..". That proves
    /// much in a finite instance, where the chain must end. But the prover would follow it forever.
    fn is_endless(&self, feature: &Feature) -> bool {
        let Formula::Quantified(Binder::Exists, bound, _) = &feature.body else {
            return false;
        };
        let is_parameter_sort = |sort| feature.parameters.iter().any(|it| self.sorts[*it] == sort);
        let mut sorts = bound.iter().map(|it| self.sorts[*it]);
        feature.side == Side::Conclusion
            && sorts.any(|it| self.is_ordered(it) && is_parameter_sort(it))
    }

    fn add_comparisons(&mut self) {
        for (id, sort) in self.system.vocabulary.sorts.iter().enumerate() {
            let (one, other) = (self.fresh(id), self.fresh(id));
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
        let mut terms: Vec<(Term, SortId)> = (0..vocabulary.sorts.len())
            .map(|it| (self.fresh(it), it))
            .collect();
        for (id, symbol) in vocabulary.symbols.iter().enumerate() {
            if let Some((result, columns)) =
                symbol.columns.split_last().filter(|_| symbol.is_function)
            {
                let row = columns.iter().map(|it| self.fresh(it.sort)).collect();
                terms.push((Term::Apply(id, row), result.sort));
            }
        }
        for (term, sort) in terms {
            if self.has_zero(sort) {
                self.add(equal(&term, &Term::Zero), Side::Either);
            }
        }
    }

    fn add_atoms(&mut self) {
        for (id, symbol) in self.system.vocabulary.symbols.iter().enumerate() {
            let columns = symbol.columns.iter();
            let mut row: Vec<Term> = columns.map(|it| self.fresh(it.sort)).collect();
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
        let values = self.system.vocabulary.sorts[sort].values.len();
        if self.is_ordered(sort) {
            self.add(at_most(applied, result), Side::Either);
            self.add(at_most(result, applied), Side::Either);
            // As a conclusion, an equation is two invariants with `<=`.
            self.add(equal(applied, result), Side::Premise);
            return;
        }
        for position in 0..values {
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
        let updates = self.updates(symbol);
        let (action, update) = updates
            .iter()
            .find(|it| updates.len() > 1 && self.is_lie(it.0, it.1))?;
        let actor = Term::Variable(action.parameters[0]);
        let place = update.arguments.iter().position(|it| *it == actor)?;
        Some(negation(substituted(
            &action.guards[0].formula,
            &actor,
            &row[place],
        )))
    }

    /// True if an update emits any arguments, in an action that changes no state, and whose only
    /// guard is that its node is of some kind, as in `!honest(n)`.
    fn is_lie(&self, action: &Action, update: &Update) -> bool {
        let [only] = action.guards.as_slice() else {
            return false;
        };
        let mut is_about_kind =
            only.formula.free_variables() == BTreeSet::from([action.parameters[0]]);
        only.formula
            .mentions(&mut |it| is_about_kind &= self.kind(it.symbol) == Kind::Immutable);
        let chosen: BTreeSet<VariableId> =
            update.arguments.iter().filter_map(variable_of).collect();
        let only_emits = action
            .updates
            .iter()
            .all(|it| self.kind(it.symbol) == Kind::Fact);
        is_about_kind && only_emits && chosen.len() == update.arguments.len()
    }

    fn add_definitions(&mut self) {
        for Definition {
            name,
            parameters,
            body,
        } in &self.system.definitions
        {
            let spelling = Spelling::Defined(name.clone());
            self.push(parameters.clone(), body.clone(), Side::Either, spelling);
        }
    }

    /// The parts of guards and invariants that begin with a quantifier, such as "a quorum has
    /// voted", and for each "for all" among them, that it may yet become true.
    fn add_quantified_parts(&mut self) {
        let mut formulas = Vec::new();
        for action in &self.system.actions {
            formulas.extend(action.guards.iter().map(|it| (&it.formula, Some(action))));
        }
        formulas.extend(
            self.system
                .invariants
                .iter()
                .map(|it| (&it.formula.body, None)),
        );
        for (formula, action) in formulas {
            let mut parts = Vec::new();
            formula.visit(true, &mut |part, _| {
                parts.extend(matches!(part, Formula::Quantified(..)).then(|| part.clone()));
            });
            for part in parts {
                let part = self.frozen(&part, &part.free_variables(), &mut Vec::new());
                if !matches!(part, Formula::Quantified(Binder::Exists, ..)) {
                    self.add_possibilities(&part, action);
                    self.add_evidence(&part);
                }
                self.add(part, Side::Either);
            }
        }
    }

    /// "For some value of one parameter", of each relation and of each "for all".
    fn add_projections(&mut self) {
        let mut projections = Vec::new();
        for feature in self.features.iter().filter(|it| it.allows(false)) {
            let is_wanted = match &feature.body {
                Formula::Atom(_, row) => row.len() > 1,
                Formula::Quantified(Binder::Forall, bound, _) => {
                    bound.iter().all(|it| self.sorts[*it] == NODE)
                }
                Formula::Quantified(binder, ..) => *binder != Binder::Exists,
                Formula::Compare(..) | Formula::Not(_) | Formula::And(_) | Formula::Or(_) => false,
            };
            for parameter in feature.parameters.iter().filter(|_| is_wanted) {
                projections.push(
                    feature
                        .body
                        .clone()
                        .quantified(Binder::Exists, vec![*parameter]),
                );
            }
        }
        for projection in projections {
            self.add(projection, Side::Conclusion);
        }
    }

    /// Replaces each result of a changing function of `free` variables by a variable, since an
    /// invariant speaks of the value that it had when the action was taken. `known` holds the
    /// replacements so far.
    fn frozen(
        &mut self,
        formula: &Formula,
        free: &BTreeSet<VariableId>,
        known: &mut Vec<(Term, Term)>,
    ) -> Formula {
        map_terms(formula, &mut |term| {
            let Term::Apply(symbol, arguments) = term else {
                return None;
            };
            if self.kind(*symbol) == Kind::Immutable || !term.variables().is_subset(free) {
                return None;
            }
            if !known.iter().any(|it| it.0 == *term) {
                let sort = self.system.vocabulary.symbols[*symbol].columns[arguments.len()].sort;
                known.push((term.clone(), self.fresh(sort)));
            }
            known.iter().find(|it| it.0 == *term).map(|it| it.1.clone())
        })
    }

    /// The updates of a symbol, each with its action.
    fn updates(&self, symbol: SymbolId) -> Vec<(&'a Action, &'a Update)> {
        let actions = self.system.actions.iter();
        let updates = actions.flat_map(|action| action.updates.iter().map(move |it| (action, it)));
        updates.filter(|it| it.1.symbol == symbol).collect()
    }

    /// True if an atom or a comparison keeps this truth once it has it.
    fn lasts(&self, leaf: &Formula, truth: bool) -> bool {
        let kept = if truth { Formula::TRUE } else { Formula::FALSE };
        let keeps = |update: &Update| matches!(&update.value, Assigned::Formula(it) if *it == kept);
        let mut lasts = true;
        leaf.mentions(&mut |it| lasts &= self.updates(it.symbol).iter().all(|it| keeps(it.1)));
        lasts
    }
}
