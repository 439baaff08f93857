//! The meaning of a specification: a transition system in first-order logic with sorts.
//!
//! Names are resolved here, sorts are checked, and definitions are expanded. Every quantifier binds
//! variables of its own, so a substitution never captures a variable. Copies of a formula, as for
//! `<->` or `else`, share their bound variables, but no copy ever stands inside another.

mod decomposition;
mod substitution;
mod text;

use std::collections::BTreeSet;

use crate::source::Span;
pub(crate) use decomposition::Side;

/// An index into [`Vocabulary::sorts`].
pub type SortId = usize;
/// An index into [`Vocabulary::symbols`].
pub type SymbolId = usize;
/// An index into [`Vocabulary::variables`].
pub type VariableId = usize;

/// The sort `node`, which every specification declares first.
pub const NODE: SortId = 0;
/// The most arguments of a symbol, including the result of a function.
pub(crate) const COLUMNS_MAX: usize = 7;

/// A specification together with its proof.
#[derive(Clone, Debug, Default)]
pub struct System {
    /// The sorts, symbols and variables, to which all other parts refer by index.
    pub vocabulary: Vocabulary,
    /// The specification declares this many symbols, which come first. The proof adds the others.
    pub symbols_of_specification: usize,
    /// The kinds of quorum, in the order of their declarations.
    pub quorums: Vec<QuorumKind>,
    /// The assumptions about the immutable symbols and the quorums.
    pub axioms: Vec<NamedFormula>,
    /// The abbreviations. No other formula refers to them, since they have been expanded.
    pub definitions: Vec<Definition>,
    /// The updates that lead to the initial state from the state in which every relation is false
    /// and every function is 0.
    pub init: Vec<Update>,
    /// The steps that a node can take, in the order of the text.
    pub actions: Vec<Action>,
    /// The safety properties and the other invariants.
    pub invariants: Vec<Invariant>,
    /// The `run` lines of the proof.
    pub runs: Vec<WrittenRun>,
    /// The places of the declarations in the text.
    pub places: Places,
}

/// The places of some kinds of declaration, each in the order of its list in [`System`].
#[derive(Clone, Debug, Default)]
pub struct Places {
    pub sorts: Vec<Span>,
    pub symbols: Vec<Span>,
    pub quorums: Vec<Span>,
    pub actions: Vec<Span>,
}

/// A `definition`: a name for a formula with parameters.
#[derive(Clone, Debug)]
pub struct Definition {
    /// The name by which the text uses it.
    pub name: String,
    /// The free variables of the body, in the order of the text.
    pub parameters: Vec<VariableId>,
    /// The formula, in which other definitions are expanded.
    pub body: Formula,
}

/// A run of which a proof names the actions, because a random search would not find it.
#[derive(Clone, Debug)]
pub struct WrittenRun {
    pub name: String,
    /// Indices into [`System::actions`], each with its place in the text.
    pub steps: Vec<(usize, Span)>,
}

/// Everything that a formula can refer to.
#[derive(Clone, Debug, Default)]
pub struct Vocabulary {
    /// The first is [`NODE`].
    pub sorts: Vec<Sort>,
    /// The relations, functions and constants. A constant is a function without arguments.
    pub symbols: Vec<Symbol>,
    /// The variables of all formulas and actions. Two of them may have the same name.
    pub variables: Vec<Variable>,
}

impl Vocabulary {
    /// Adds a variable that no formula has yet.
    pub fn new_variable(&mut self, name: &str, sort: SortId) -> VariableId {
        let name = name.into();
        self.variables.push(Variable { name, sort });
        self.variables.len() - 1
    }

    /// The sort over which a variable ranges.
    pub fn sort_of(&self, variable: VariableId) -> SortId {
        self.variables[variable].sort
    }

    /// The sort of a term, or `None` for 0, which has the sort that its place demands.
    pub fn sort_of_term(&self, term: &Term) -> Option<SortId> {
        match term {
            Term::Variable(variable) => Some(self.sort_of(*variable)),
            Term::Zero => None,
            Term::Value(sort, _) => Some(*sort),
            Term::Apply(symbol, row) => Some(self.symbols[*symbol].columns[row.len()].sort),
        }
    }

    /// The name by which a counterexample or a run calls a member of a sort.
    pub fn member(&self, sort: SortId, number: usize) -> String {
        match &self.sorts[sort] {
            _ if sort == NODE => format!("n{number}"),
            sort if sort.is_enumeration() => sort.values[number].clone(),
            sort if sort.is_ordered => number.to_string(),
            sort => format!("{}{number}", sort.name),
        }
    }
}

#[derive(Clone, Debug)]
pub struct Sort {
    pub name: String,
    /// True if the sort is well-ordered, as the natural numbers are. Its least element is 0.
    pub is_ordered: bool,
    /// The names of all members of an enumeration, and empty for any other sort. An enumeration is
    /// ordered as it is written, so its first value is its 0.
    pub values: Vec<String>,
}

impl Sort {
    pub fn is_enumeration(&self) -> bool {
        !self.values.is_empty()
    }
}

#[derive(Clone, Debug)]
pub struct Variable {
    pub name: String,
    pub sort: SortId,
}

/// The part of the state to which a symbol belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The state of one node, which is the first argument.
    Local,
    /// Something that a message has said. A fact never becomes false.
    Fact,
    /// A record of the past that no action reads.
    Ghost,
    /// Something that never changes, such as which nodes are honest.
    Immutable,
}

/// A relation or a function.
#[derive(Clone, Debug)]
pub struct Symbol {
    /// No other symbol has this name.
    pub name: String,
    /// The part of the state to which it belongs.
    pub kind: Kind,
    /// The arguments and, for a function, the result as the last column.
    pub columns: Vec<Column>,
    /// False for a relation.
    pub is_function: bool,
}

/// An argument of a symbol, or the result of a function.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    /// The sort of its values.
    pub sort: SortId,
    /// Only a fact can have another extent than [`Extent::Exact`].
    pub extent: Extent,
}

/// The values of one argument for which a fact holds, once it was emitted with some value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// The value alone.
    Exact,
    /// The value and all smaller ones: `..index`.
    UpTo,
    /// The value and all larger ones: `index..`.
    From,
}

/// A family of sets of nodes, such as the majorities of some members.
#[derive(Clone, Debug)]
pub struct QuorumKind {
    pub name: String,
    pub parameters: Vec<SortId>,
}

/// An expression for a member of a sort.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Term {
    /// A variable, or a parameter of an action.
    Variable(VariableId),
    /// The least element of the sort that the context demands.
    Zero,
    /// The member of an enumeration at this index into [`Sort::values`].
    Value(SortId, usize),
    /// The result of a function for some arguments.
    Apply(SymbolId, Vec<Term>),
}

/// A kind of quorum with its arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// An index into [`System::quorums`].
    pub kind: usize,
    pub arguments: Vec<Term>,
}

/// A relation between two terms of one sort. `a < b` is the negation of `b <= a`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// `=`
    Equal,
    /// `<=`
    AtMost,
    /// The right side is the successor of the left side.
    Next,
}

/// The range of a quantifier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Binder {
    /// All members of the sorts.
    Forall,
    /// Some members of the sorts.
    Exists,
    /// All members of some quorum.
    Members(Quorum),
    /// Some common member of any quorums of these two or more kinds.
    Shared(Vec<Quorum>),
}

/// A claim about one state. `->` and `<->` are written with the other connectives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Formula {
    /// A relation holds for some arguments.
    Atom(SymbolId, Vec<Term>),
    /// A comparison holds between a left and a right side.
    Compare(Comparison, Term, Term),
    /// `!`
    Not(Box<Formula>),
    /// True if empty.
    And(Vec<Formula>),
    /// False if empty.
    Or(Vec<Formula>),
    /// The binders for quorums bind exactly one variable.
    Quantified(Binder, Vec<VariableId>, Box<Formula>),
}

/// A formula with a name: an axiom, an invariant or a lemma.
#[derive(Clone, Debug)]
pub struct NamedFormula {
    pub name: String,
    pub span: Span,
    /// The formula holds for all values of these variables.
    pub variables: Vec<VariableId>,
    pub body: Formula,
}

/// A `safety` or an `invariant` line. The induction treats both alike.
#[derive(Clone, Debug)]
pub struct Invariant {
    /// The claim that is to hold in every reachable state.
    pub formula: NamedFormula,
    /// True for a safety property, and false for an invariant that only serves the proof.
    pub is_safety: bool,
    /// True if the author says that the safety property holds even without the guards of the
    /// actions.
    pub is_by_construction: bool,
    /// True if other proofs may use the invariant only by naming it. This keeps an invariant that
    /// asks for many new elements out of the proofs that do not need it.
    pub is_hidden: bool,
    /// The invariants that its own proof may assume.
    pub uses: Uses,
}

/// The invariants that the proof of an invariant or of a lemma may assume.
#[derive(Clone, Debug, Default)]
pub struct Uses {
    /// True if the proof assumes no other invariants than the named ones.
    pub is_exclusive: bool,
    pub names: Vec<String>,
}

/// A formula that is true whenever its action is possible. The proofs after it may assume it.
#[derive(Clone, Debug)]
pub struct Lemma {
    pub formula: NamedFormula,
    /// An instance of the axiom that every nonempty subset of an ordered sort has a least element.
    pub induction: Formula,
    pub uses: Uses,
}

/// A kind of step, which a node can take for any arguments that satisfy the guards.
#[derive(Clone, Debug)]
pub struct Action {
    /// No other action has this name.
    pub name: String,
    /// The first parameter is the node that acts.
    pub parameters: Vec<VariableId>,
    /// The conditions that must all hold before the step.
    pub guards: Vec<Guard>,
    /// All updates read the state before the action.
    pub updates: Vec<Update>,
    /// The lemmas of its `before` block, in the order in which they are proved.
    pub lemmas: Vec<Lemma>,
}

/// One conjunct of a `require`.
#[derive(Clone, Debug)]
pub struct Guard {
    pub span: Span,
    pub formula: Formula,
    /// The author's reason for keeping the guard, if the proof says that it does not need the
    /// guard.
    pub excuse: Option<String>,
}

/// Sets `symbol(arguments)` to `value` for all values of `patterns`, if `condition` holds. An
/// `emit` only adds the rows for which `value` is true, and leaves the others as they are.
#[derive(Clone, Debug)]
pub struct Update {
    /// The place of the statement in the text.
    pub span: Span,
    /// The relation or function that it changes.
    pub symbol: SymbolId,
    /// Each argument is either one of the patterns, or contains none. No pattern occurs twice.
    pub arguments: Vec<Term>,
    /// The variables in upper case among the arguments, each of which stands for all values.
    pub patterns: Vec<VariableId>,
    /// The right side, which may contain the patterns.
    pub value: Assigned,
    /// The conjunction of the [`Update::path`]. Contains no pattern.
    pub condition: Formula,
}

/// The right side of an [`Update`].
#[derive(Clone, Debug)]
pub enum Assigned {
    /// The new result of a function.
    Term(Term),
    /// The new truth of a relation or, for a fact, whether the row is emitted.
    Formula(Formula),
}

impl Term {
    /// Calls `visit` for this term and for all terms within it.
    pub fn visit(&self, visit: &mut dyn FnMut(&Self)) {
        visit(self);
        if let Self::Apply(_, arguments) = self {
            arguments.iter().for_each(|argument| argument.visit(visit));
        }
    }

    /// The variables in this term, at any depth.
    pub fn variables(&self) -> BTreeSet<VariableId> {
        let mut found = BTreeSet::new();
        self.visit(&mut |term| {
            if let Self::Variable(variable) = term {
                found.insert(*variable);
            }
        });
        found
    }
}

impl Binder {
    /// The quorums over whose members the quantifier ranges.
    pub fn quorums(&self) -> &[Quorum] {
        match self {
            Self::Forall | Self::Exists => &[],
            Self::Members(quorum) => std::slice::from_ref(quorum),
            Self::Shared(quorums) => quorums,
        }
    }
}

/// One occurrence of a symbol in a formula or in a term.
pub struct Mention<'a> {
    pub symbol: SymbolId,
    pub arguments: &'a [Term],
    /// False if the occurrence is under an odd number of negations.
    pub is_positive: bool,
}

impl Term {
    /// Calls `visit` for each application of a function in this term.
    pub fn mentions(&self, visit: &mut dyn FnMut(Mention<'_>)) {
        self.visit(&mut |term| {
            if let Self::Apply(symbol, arguments) = term {
                visit(Mention {
                    symbol: *symbol,
                    arguments,
                    is_positive: true,
                });
            }
        });
    }
}

impl Formula {
    /// The empty conjunction.
    pub const TRUE: Self = Self::And(Vec::new());
    /// The empty disjunction.
    pub const FALSE: Self = Self::Or(Vec::new());

    /// Puts `!` before this formula. A double negation stays, so that `!A -> B` is still known to
    /// be an implication.
    #[must_use]
    pub fn negated(self) -> Self {
        Self::Not(Box::new(self))
    }

    /// The negation of this formula, which takes away a leading `!` if there is one.
    #[must_use]
    pub fn opposite(self) -> Self {
        if let Self::Not(body) = self {
            return *body;
        }
        self.negated()
    }

    /// The formula `self -> conclusion`.
    #[must_use]
    pub fn implies(self, conclusion: Self) -> Self {
        Self::Or(vec![self.negated(), conclusion])
    }

    /// The premise and the conclusion, if this is an implication.
    pub fn as_implication(&self) -> Option<(&Self, &Self)> {
        let Self::Or(parts) = self else {
            return None;
        };
        match parts.as_slice() {
            // `<` and `!=` are negations too, but nobody reads `a < b | F` as an implication.
            [Self::Not(premise), _] if matches!(**premise, Self::Compare(..)) => None,
            [Self::Not(premise), conclusion] => Some((premise, conclusion)),
            _ => None,
        }
    }

    /// This formula under a quantifier or, without any variables, as it is.
    #[must_use]
    pub fn quantified(self, binder: Binder, variables: Vec<VariableId>) -> Self {
        if variables.is_empty() {
            return self;
        }
        Self::Quantified(binder, variables, Box::new(self))
    }

    /// Calls `visit` for this formula and for all formulas within it. The flag is false under an
    /// odd number of negations.
    pub fn visit(&self, is_positive: bool, visit: &mut dyn FnMut(&Self, bool)) {
        visit(self, is_positive);
        match self {
            Self::Atom(..) | Self::Compare(..) => {}
            Self::Not(body) => body.visit(!is_positive, visit),
            Self::And(parts) | Self::Or(parts) => {
                parts.iter().for_each(|part| part.visit(is_positive, visit));
            }
            // Every binder keeps the sign, those of quorums too: if the body is true for more
            // values, the whole can only become true.
            Self::Quantified(_, _, body) => body.visit(is_positive, visit),
        }
    }

    /// The terms that stand directly in this formula, and not in a formula within it.
    pub fn own_terms(&self) -> Vec<&Term> {
        match self {
            Self::Atom(_, terms) => terms.iter().collect(),
            Self::Compare(_, left, right) => vec![left, right],
            Self::Not(_) | Self::And(_) | Self::Or(_) => Vec::new(),
            Self::Quantified(binder, ..) => {
                let quorums = binder.quorums().iter();
                quorums.flat_map(|quorum| &quorum.arguments).collect()
            }
        }
    }

    /// The variables that no quantifier within this formula binds.
    pub fn free_variables(&self) -> BTreeSet<VariableId> {
        let mut used = BTreeSet::new();
        let mut bound = BTreeSet::new();
        self.visit(true, &mut |formula, _| {
            used.extend(formula.own_terms().into_iter().flat_map(Term::variables));
            if let Self::Quantified(_, variables, _) = formula {
                bound.extend(variables);
            }
        });
        // Scopes can be ignored, since no variable is both bound and free in one formula.
        &used - &bound
    }

    /// Calls `visit` for each atom and each application of a function in this formula.
    pub fn mentions(&self, visit: &mut dyn FnMut(Mention<'_>)) {
        self.visit(true, &mut |formula, is_positive| {
            if let Self::Atom(symbol, arguments) = formula {
                visit(Mention {
                    symbol: *symbol,
                    arguments,
                    is_positive,
                });
            }
            let terms = formula.own_terms();
            terms.iter().for_each(|term| term.mentions(visit));
        });
    }
}

impl System {
    /// The updates of an action, without those of ghosts.
    pub fn effects<'a>(&'a self, action: &'a Action) -> impl Iterator<Item = &'a Update> {
        let updates = action.updates.iter();
        updates.filter(|update| self.vocabulary.symbols[update.symbol].kind != Kind::Ghost)
    }
}

impl Update {
    /// The conditions of the enclosing `if`s, from the outermost.
    pub fn path(&self) -> &[Formula] {
        if let Formula::And(conditions) = &self.condition {
            return conditions;
        }
        std::slice::from_ref(&self.condition)
    }

    /// True if the update makes some row true, whatever the state.
    pub fn is_always_true(&self) -> bool {
        self.path().is_empty()
            && matches!(&self.value, Assigned::Formula(formula) if *formula == Formula::TRUE)
    }

    /// Calls `visit` for each symbol that the update reads.
    pub fn mentions(&self, visit: &mut dyn FnMut(Mention<'_>)) {
        self.arguments.iter().for_each(|term| term.mentions(visit));
        self.condition.mentions(visit);
        match &self.value {
            Assigned::Term(term) => term.mentions(visit),
            Assigned::Formula(formula) => formula.mentions(visit),
        }
    }
}
