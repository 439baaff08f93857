//! The names that are known while a specification is read, and the inference of sorts.

use super::syntax::Name;
use super::syntax_hints;
use crate::logic::{SortId, SymbolId, System, Term, VariableId};
use crate::source::{File, Mistake, Source, Span};

/// The sort of a variable until its uses have shown it.
const UNKNOWN: SortId = SortId::MAX;

pub(super) struct Context<'a> {
    pub(super) source: &'a Source,
    pub(super) system: System,
    /// Every relation, function, quorum, definition and value.
    declared: Vec<Declared>,
    /// The parameters and the variables that are in scope, the innermost last.
    pub(super) scope: Vec<VariableId>,
    /// The variables of the current statement that no quantifier binds. `None` where the statement
    /// can have no further ones.
    pub(super) implicit: Option<Vec<VariableId>>,
    /// The variables of the current statement whose sorts were not written.
    untyped: Vec<(VariableId, Span)>,
    /// Comparisons of the current statement, whose sorts are checked at its end.
    compared: Vec<Compared>,
    /// The names after `using`. They may name invariants that are declared later.
    pub(super) used: Vec<(String, Span)>,
}

#[derive(Clone, Copy)]
pub(super) enum Meaning {
    Symbol(SymbolId),
    /// An index into [`System::quorums`].
    Quorum(usize),
    /// An index into [`System::definitions`].
    Definition(usize),
    /// The member of an enumeration at this position.
    Value(SortId, usize),
}

struct Declared {
    name: String,
    meaning: Meaning,
    /// The place of the name in its declaration.
    span: Span,
}

struct Compared {
    terms: [Term; 2],
    needs_order: bool,
    span: Span,
}

impl<'a> Context<'a> {
    pub(super) fn new(source: &'a Source) -> Self {
        Self {
            source,
            system: System::default(),
            declared: Vec::new(),
            scope: Vec::new(),
            implicit: None,
            untyped: Vec::new(),
            compared: Vec::new(),
            used: Vec::new(),
        }
    }

    fn find_declared(&self, name: &str) -> Option<&Declared> {
        self.declared.iter().find(|known| known.name == name)
    }

    pub(super) fn define(&mut self, name: &Name<'_>, meaning: Meaning) -> Result<(), Mistake> {
        if let Some(known) = self.find_declared(name.value) {
            let place = self.source.place(known.span);
            let message = format!("`{}` is declared at {place} too: rename one", name.value);
            return Err(name.span.mistake(message));
        }
        self.declared.push(Declared {
            name: name.value.into(),
            meaning,
            span: name.span,
        });
        Ok(())
    }

    pub(super) fn is_defined(&self, name: &str) -> bool {
        self.find_declared(name).is_some()
    }

    /// Looks up a declared name. The `remedy` for an unknown one depends on where it stands.
    pub(super) fn meaning(&self, name: &Name<'_>, remedy: &str) -> Result<Meaning, Mistake> {
        let found = self.find_declared(name.value);
        found.map(|known| known.meaning).ok_or_else(|| {
            if self.variable(name.value).is_some() {
                let message = format!(
                    "`{}` is a parameter or a variable: name something that is declared",
                    name.value
                );
                return name.span.mistake(message);
            }
            let variables = &self.system.vocabulary.variables;
            let parameters = self
                .scope
                .iter()
                .map(|variable| variables[*variable].name.as_str());
            let known = self.declared.iter().map(|known| known.name.as_str());
            unknown(name, known.chain(parameters), remedy)
        })
    }

    /// The file that declares a symbol.
    pub(super) fn file_of(&self, symbol: SymbolId) -> Option<File> {
        let name = &self.system.vocabulary.symbols[symbol].name;
        self.find_declared(name).map(|known| known.span.file)
    }

    pub(super) fn sort(&self, name: &Name<'_>) -> Result<SortId, Mistake> {
        let names = || self.system.vocabulary.sorts.iter().map(|sort| &*sort.name);
        let remedy = format!("declare it above this line, by `sort {}`", name.value);
        let found = names().position(|known| known == name.value);
        found.ok_or_else(|| unknown(name, names(), &remedy))
    }

    /// Creates a variable. Without a sort, its uses in the current statement must show one.
    pub(super) fn new_variable(&mut self, name: &Name<'_>, sort: Option<SortId>) -> VariableId {
        let vocabulary = &mut self.system.vocabulary;
        let variable = vocabulary.new_variable(name.value, sort.unwrap_or(UNKNOWN));
        if sort.is_none() {
            self.untyped.push((variable, name.span));
        }
        variable
    }

    /// The parameter or variable of this name that is in scope.
    pub(super) fn variable(&self, name: &str) -> Option<VariableId> {
        let variables = &self.system.vocabulary.variables;
        let known = self.scope.iter().chain(self.implicit.iter().flatten());
        known
            .copied()
            .find(|variable| variables[*variable].name == name)
    }

    fn sort_of(&self, term: &Term) -> Option<SortId> {
        let sort = self.system.vocabulary.sort_of_term(term);
        sort.filter(|sort| *sort != UNKNOWN)
    }

    /// Requires a term to have a sort. A variable whose sort is still unknown takes it.
    pub(super) fn expect(&mut self, term: &Term, sort: SortId, span: Span) -> Result<(), Mistake> {
        let sorts = &self.system.vocabulary.sorts;
        match (self.sort_of(term), term) {
            (Some(found), _) if found != sort => Err(span.mistake(format!(
                "this has the sort `{}`, but `{}` is needed here: check the order of the \
                 arguments, or use another variable",
                sorts[found].name, sorts[sort].name
            ))),
            (None, Term::Zero) => self.expect_order(sort, span),
            (None, Term::Variable(variable)) => {
                self.system.vocabulary.variables[*variable].sort = sort;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn expect_order(&self, sort: SortId, span: Span) -> Result<(), Mistake> {
        let sort = &self.system.vocabulary.sorts[sort];
        if sort.is_ordered {
            return Ok(());
        }
        Err(span.mistake(format!(
            "the sort `{0}` has no order and no 0: declare it as `ordered sort {0}`",
            sort.name
        )))
    }

    /// Requires two terms to have the same sort, once the current statement has shown it.
    pub(super) fn expect_same(&mut self, terms: [Term; 2], needs_order: bool, span: Span) {
        self.compared.push(Compared {
            terms,
            needs_order,
            span,
        });
    }

    /// Ends a statement. Fails unless each of its variables now has a sort.
    pub(super) fn settle_sorts(&mut self) -> Result<(), Mistake> {
        let known_sort = |context: &Self, compared: &Compared| {
            compared.terms.iter().find_map(|term| context.sort_of(term))
        };
        while let Some((place, sort)) = self
            .compared
            .iter()
            .enumerate()
            .find_map(|(place, compared)| Some((place, known_sort(self, compared)?)))
        {
            let compared = self.compared.swap_remove(place);
            for term in &compared.terms {
                self.expect(term, sort, compared.span)?;
            }
            if compared.needs_order {
                self.expect_order(sort, compared.span)?;
            }
        }
        for (variable, span) in std::mem::take(&mut self.untyped) {
            let variable = &self.system.vocabulary.variables[variable];
            if variable.sort == UNKNOWN {
                return Err(span.mistake(format!(
                    "nothing shows the sort of `{0}`: bind it with one, as in `forall {0}: node.`",
                    variable.name
                )));
            }
        }
        self.compared.pop().map_or(Ok(()), |compared| {
            Err(compared
                .span
                .mistake("this compares 0 with 0: write `true` or `false`"))
        })
    }
}

/// The mistake of a name that is not among the `known` ones.
pub(super) fn unknown<'a>(
    name: &Name<'_>,
    known: impl Iterator<Item = &'a str>,
    remedy: &str,
) -> Mistake {
    let distances = known.map(|known| (strsim::damerau_levenshtein(name.value, known), known));
    let nearest = distances
        .min()
        .filter(|(edits, _)| 3 * edits <= name.value.len());
    let word = name.value;
    name.span
        .mistake(match (syntax_hints::remedy(word), nearest) {
            (Some(instead), _) => {
                format!("`{word}` is unknown: {instead}. If the name is your own, {remedy}")
            }
            (None, Some((_, nearest))) => format!("`{word}` is unknown: did you mean `{nearest}`?"),
            (None, None) => format!("`{word}` is unknown: {remedy}"),
        })
}
