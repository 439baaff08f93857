//! The meaning of a specification: a transition system in first-order logic with sorts.
//!
//! Names are resolved here, sorts are checked, and definitions are expanded. Every quantifier binds
//! variables of its own, so a substitution never captures a variable. Copies of a formula, as for
//! `<->` or `else`, share their bound variables, but no copy ever stands inside another.

mod text;
mod violations;

use std::collections::BTreeSet;

use crate::source::Span;
pub(crate) use violations::Violation;

/// An index into [`Vocabulary::sorts`].
pub(crate) type SortId = usize;
/// An index into [`Vocabulary::symbols`].
pub(crate) type SymbolId = usize;
/// An index into [`Vocabulary::variables`].
pub(crate) type VariableId = usize;

/// The sort `node`, which every specification declares first.
pub(crate) const NODE: SortId = 0;
/// The most arguments of a symbol, including the result of a function.
pub(crate) const COLUMNS_MAX: usize = 7;

/// A specification together with its proof.
#[derive(Debug, Default)]
pub(crate) struct System {
    pub(crate) vocabulary: Vocabulary,
    pub(crate) quorums: Vec<QuorumKind>,
    pub(crate) axioms: Vec<NamedFormula>,
    /// The updates that lead to the initial state from the state in which every relation is false
    /// and every function is 0.
    pub(crate) init: Vec<Update>,
    pub(crate) actions: Vec<Action>,
    /// The safety properties and the other invariants.
    pub(crate) invariants: Vec<Invariant>,
    pub(crate) runs: Vec<WrittenRun>,
}

/// A run of which a proof names the actions, because a random search would not find it.
#[derive(Debug)]
pub(crate) struct WrittenRun {
    pub(crate) name: String,
    /// Indices into [`System::actions`], each with its place in the text.
    pub(crate) steps: Vec<(usize, Span)>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Vocabulary {
    pub(crate) sorts: Vec<Sort>,
    pub(crate) symbols: Vec<Symbol>,
    pub(crate) variables: Vec<Variable>,
}

impl Vocabulary {
    pub(crate) fn new_variable(&mut self, name: &str, sort: SortId) -> VariableId {
        let name = name.into();
        self.variables.push(Variable { name, sort });
        self.variables.len() - 1
    }

    pub(crate) fn sort_of(&self, variable: VariableId) -> SortId {
        self.variables[variable].sort
    }

    /// The name by which a counterexample or a run calls a member of a sort.
    pub(crate) fn member(&self, sort: SortId, number: usize) -> String {
        match &self.sorts[sort] {
            _ if sort == NODE => format!("n{number}"),
            sort if sort.is_enumeration() => sort.values[number].clone(),
            sort if sort.is_ordered => number.to_string(),
            sort => format!("{}{number}", sort.name),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Sort {
    pub(crate) name: String,
    /// True if the sort is well-ordered, as the natural numbers are. Its least element is 0.
    pub(crate) is_ordered: bool,
    /// The names of all members of an enumeration, and empty for any other sort. An enumeration is
    /// ordered as it is written, so its first value is its 0.
    pub(crate) values: Vec<String>,
}

impl Sort {
    pub(crate) fn is_enumeration(&self) -> bool {
        !self.values.is_empty()
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Variable {
    pub(crate) name: String,
    pub(crate) sort: SortId,
}

/// The part of the state to which a symbol belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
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
pub(crate) struct Symbol {
    pub(crate) name: String,
    pub(crate) kind: Kind,
    /// The arguments and, for a function, the result as the last column.
    pub(crate) columns: Vec<Column>,
    pub(crate) is_function: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Column {
    pub(crate) sort: SortId,
    pub(crate) extent: Extent,
}

/// The values of one argument for which a fact holds, once it was emitted with some value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    /// The value alone.
    Exact,
    /// The value and all smaller ones: `..index`.
    UpTo,
    /// The value and all larger ones: `index..`.
    From,
}

/// A family of sets of nodes, such as the majorities of some members.
#[derive(Debug)]
pub(crate) struct QuorumKind {
    pub(crate) name: String,
    pub(crate) parameters: Vec<SortId>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Term {
    Variable(VariableId),
    /// The least element of the sort that the context demands.
    Zero,
    /// The member of an enumeration at this index into [`Sort::values`].
    Value(SortId, usize),
    Apply(SymbolId, Vec<Term>),
}

/// A kind of quorum with its arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Quorum {
    /// An index into [`System::quorums`].
    pub(crate) kind: usize,
    pub(crate) arguments: Vec<Term>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Equal,
    AtMost,
    /// The right side is the successor of the left side.
    Next,
}

/// The range of a quantifier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Binder {
    Forall,
    Exists,
    /// All members of some quorum.
    Members(Quorum),
    /// Some common member of any quorums of these two or more kinds.
    Shared(Vec<Quorum>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Formula {
    Atom(SymbolId, Vec<Term>),
    Compare(Comparison, Term, Term),
    Not(Box<Formula>),
    /// True if empty.
    And(Vec<Formula>),
    /// False if empty.
    Or(Vec<Formula>),
    /// The binders for quorums bind exactly one variable.
    Quantified(Binder, Vec<VariableId>, Box<Formula>),
}

/// A formula with a name: an axiom, an invariant or a lemma.
#[derive(Debug)]
pub(crate) struct NamedFormula {
    pub(crate) name: String,
    pub(crate) span: Span,
    /// The formula holds for all values of these variables.
    pub(crate) variables: Vec<VariableId>,
    pub(crate) body: Formula,
}

#[derive(Debug)]
pub(crate) struct Invariant {
    pub(crate) formula: NamedFormula,
    pub(crate) is_safety: bool,
    /// True if other proofs may use the invariant only by naming it. This keeps an invariant that
    /// asks for many new elements out of the proofs that do not need it.
    pub(crate) is_hidden: bool,
    pub(crate) uses: Uses,
}

/// The invariants that the proof of an invariant or of a lemma may assume.
#[derive(Debug, Default)]
pub(crate) struct Uses {
    /// True if the proof assumes no other invariants than the named ones.
    pub(crate) is_exclusive: bool,
    pub(crate) names: Vec<String>,
}

/// A formula that is true whenever its action is possible. The proofs after it may assume it.
#[derive(Debug)]
pub(crate) struct Lemma {
    pub(crate) formula: NamedFormula,
    /// An instance of the axiom that every nonempty subset of an ordered sort has a least element.
    pub(crate) induction: Formula,
    pub(crate) uses: Uses,
}

#[derive(Debug)]
pub(crate) struct Action {
    pub(crate) name: String,
    /// The first parameter is the node that acts.
    pub(crate) parameters: Vec<VariableId>,
    pub(crate) guards: Vec<Guard>,
    /// All updates read the state before the action.
    pub(crate) updates: Vec<Update>,
    pub(crate) lemmas: Vec<Lemma>,
}

/// One conjunct of a `require`.
#[derive(Debug)]
pub(crate) struct Guard {
    pub(crate) span: Span,
    pub(crate) formula: Formula,
    /// The reason why the guard stays, if the proof says that it does not need the guard.
    pub(crate) excuse: Option<String>,
}

/// Sets `symbol(arguments)` to `value` for all values of `patterns`, if `condition` holds.
#[derive(Debug)]
pub(crate) struct Update {
    pub(crate) span: Span,
    pub(crate) symbol: SymbolId,
    /// Each argument is either one of the patterns, or contains none. No pattern occurs twice.
    pub(crate) arguments: Vec<Term>,
    pub(crate) patterns: Vec<VariableId>,
    pub(crate) value: Assigned,
    /// Contains no pattern.
    pub(crate) condition: Formula,
}

#[derive(Debug)]
pub(crate) enum Assigned {
    /// The new result of a function.
    Term(Term),
    /// The new truth of a relation. For a fact, this is always [`Formula::TRUE`].
    Formula(Formula),
}

impl Term {
    /// Calls `visit` for this term and for all terms within it.
    pub(crate) fn visit(&self, visit: &mut dyn FnMut(&Self)) {
        visit(self);
        if let Self::Apply(_, arguments) = self {
            arguments.iter().for_each(|argument| argument.visit(visit));
        }
    }

    pub(crate) fn variables(&self) -> BTreeSet<VariableId> {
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
    pub(crate) fn quorums(&self) -> &[Quorum] {
        match self {
            Self::Forall | Self::Exists => &[],
            Self::Members(quorum) => std::slice::from_ref(quorum),
            Self::Shared(quorums) => quorums,
        }
    }
}

/// One occurrence of a symbol in a formula or in a term.
pub(crate) struct Mention<'a> {
    pub(crate) symbol: SymbolId,
    pub(crate) arguments: &'a [Term],
    /// False if the occurrence is under an odd number of negations.
    pub(crate) is_positive: bool,
}

impl Term {
    pub(crate) fn mentions(&self, visit: &mut dyn FnMut(Mention<'_>)) {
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
    pub(crate) const TRUE: Self = Self::And(Vec::new());
    pub(crate) const FALSE: Self = Self::Or(Vec::new());

    pub(crate) fn negated(self) -> Self {
        Self::Not(Box::new(self))
    }

    pub(crate) fn implies(self, conclusion: Self) -> Self {
        Self::Or(vec![self.negated(), conclusion])
    }

    /// The premise and the conclusion, if this is an implication.
    pub(crate) fn as_implication(&self) -> Option<(&Self, &Self)> {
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

    pub(crate) fn quantified(self, binder: Binder, variables: Vec<VariableId>) -> Self {
        if variables.is_empty() {
            return self;
        }
        Self::Quantified(binder, variables, Box::new(self))
    }

    /// Calls `visit` for this formula and for all formulas within it. The flag is false under an
    /// odd number of negations.
    pub(crate) fn visit(&self, is_positive: bool, visit: &mut dyn FnMut(&Self, bool)) {
        visit(self, is_positive);
        match self {
            Self::Atom(..) | Self::Compare(..) => {}
            Self::Not(body) => body.visit(!is_positive, visit),
            Self::And(parts) | Self::Or(parts) => {
                parts.iter().for_each(|it| it.visit(is_positive, visit));
            }
            // Every binder keeps the sign, those of quorums too: if the body is true for more
            // values, the whole can only become true.
            Self::Quantified(_, _, body) => body.visit(is_positive, visit),
        }
    }

    /// The terms that stand directly in this formula, and not in a formula within it.
    pub(crate) fn own_terms(&self) -> Vec<&Term> {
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

    pub(crate) fn free_variables(&self) -> BTreeSet<VariableId> {
        let (mut used, mut bound) = (BTreeSet::new(), BTreeSet::new());
        self.visit(true, &mut |formula, _| {
            used.extend(formula.own_terms().into_iter().flat_map(Term::variables));
            if let Self::Quantified(_, variables, _) = formula {
                bound.extend(variables);
            }
        });
        // Scopes can be ignored, since no variable is both bound and free in one formula.
        &used - &bound
    }

    pub(crate) fn mentions(&self, visit: &mut dyn FnMut(Mention<'_>)) {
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

impl Update {
    /// Calls `visit` for each symbol that the update reads.
    pub(crate) fn mentions(&self, visit: &mut dyn FnMut(Mention<'_>)) {
        self.arguments.iter().for_each(|term| term.mentions(visit));
        self.condition.mentions(visit);
        match &self.value {
            Assigned::Term(term) => term.mentions(visit),
            Assigned::Formula(formula) => formula.mentions(visit),
        }
    }
}
