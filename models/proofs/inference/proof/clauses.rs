//! Turns a cube into the implication that a person would write.

use quorate_proofs::logic::{Comparison, Formula, Kind, SymbolId, Term, Vocabulary};

use crate::rewriting::{at_most, negation, substituted, variable_of};

/// The claim that all premises together imply one of the conclusions.
pub(crate) struct Clause {
    pub(crate) premises: Vec<Formula>,
    pub(crate) conclusions: Vec<Formula>,
}

/// Removes the variables of a cube that only name a term, or only stand between two terms.
pub(super) fn simplify(conjuncts: &mut Vec<Formula>) {
    while substitute_equation(conjuncts) || join_comparisons(conjuncts) {}
}

/// Rewrites `term(N) = T & vote(N, T)` as `vote(N, term(N))`.
fn substitute_equation(conjuncts: &mut Vec<Formula>) -> bool {
    let found = conjuncts.iter().enumerate().find_map(|(place, conjunct)| {
        let Formula::Compare(Comparison::Equal, left, right) = conjunct else {
            return None;
        };
        let mut sides = [(right, left), (left, right)].into_iter();
        let (variable, term) = sides.find(|(variable, term)| {
            variable_of(variable).is_some_and(|it| !term.variables().contains(&it))
        })?;
        // A variable that takes the place of 0 may be all that shows the sort of another.
        let is_compared = |it: &Formula| as_comparison(it).is_some_and(|it| it.contains(&variable));
        let is_safe =
            *term != Term::Zero || conjuncts.iter().filter(|it| is_compared(it)).count() == 1;
        is_safe.then(|| (place, variable.clone(), term.clone()))
    });
    let Some((place, variable, term)) = found else {
        return false;
    };
    conjuncts.remove(place);
    for conjunct in conjuncts {
        *conjunct = substituted(conjunct, &variable, &term);
    }
    true
}

/// Rewrites `promised(N) <= B & B < voted(N)` as `promised(N) < voted(N)`.
fn join_comparisons(conjuncts: &mut Vec<Formula>) -> bool {
    let places = || 0..conjuncts.len();
    let mut pairs = places().flat_map(|lower| places().map(move |upper| (lower, upper)));
    let found = pairs.find_map(|(lower, upper)| {
        let (low, middle, is_strict) = as_order(&conjuncts[lower])?;
        let (same, high, is_also_strict) = as_order(&conjuncts[upper])?;
        let variable = variable_of(middle)?;
        let uses = conjuncts
            .iter()
            .filter(|it| it.free_variables().contains(&variable));
        let is_between = middle == same && uses.count() == 2;
        let is_gone = [low, high]
            .iter()
            .all(|it| !it.variables().contains(&variable));
        // Two strict comparisons also say that there is room in between.
        (is_between && is_gone && !(is_strict && is_also_strict)).then(|| {
            let is_strict = is_strict || is_also_strict;
            let joined = if is_strict {
                at_most(high, low).negated()
            } else {
                at_most(low, high)
            };
            (lower, upper, joined)
        })
    });
    let Some((lower, upper, joined)) = found else {
        return false;
    };
    conjuncts[lower] = joined;
    conjuncts.remove(upper);
    true
}

/// The formula without a negation at its top, and false if it had one.
pub(super) fn unsigned(formula: &Formula) -> (&Formula, bool) {
    if let Formula::Not(body) = formula {
        (body, false)
    } else {
        (formula, true)
    }
}

/// The two sides of a comparison, or of its negation.
fn as_comparison(formula: &Formula) -> Option<[&Term; 2]> {
    let Formula::Compare(_, left, right) = unsigned(formula).0 else {
        return None;
    };
    Some([left, right])
}

/// The lower and the higher side of `<=` or `<`, and true for the latter.
pub(super) fn as_order(formula: &Formula) -> Option<(&Term, &Term, bool)> {
    match unsigned(formula) {
        (Formula::Compare(Comparison::AtMost, low, high), true) => Some((low, high, false)),
        (Formula::Compare(Comparison::AtMost, high, low), false) => Some((low, high, true)),
        _ => None,
    }
}

/// The symbols of a formula, those that can change first.
fn symbols(vocabulary: &Vocabulary, formula: &Formula) -> Vec<SymbolId> {
    let mut symbols = Vec::new();
    formula.mentions(&mut |it| symbols.push(it.symbol));
    symbols.sort_by_key(|it| vocabulary.symbols[*it].kind == Kind::Immutable);
    symbols
}

/// The name that says most about a formula, with the kind of its symbol. For `role(N) = leader`
/// that is `leader`.
fn word<'v>(vocabulary: &'v Vocabulary, formula: &Formula) -> Option<(&'v str, Kind)> {
    let symbol = &vocabulary.symbols[*symbols(vocabulary, formula).first()?];
    let name = match as_comparison(formula) {
        Some([_, Term::Value(sort, position)]) => &vocabulary.sorts[*sort].values[*position],
        _ => &symbol.name,
    };
    Some((name, symbol.kind))
}

impl Clause {
    /// The clause that some conjuncts are never true together.
    pub(super) fn forbidding(vocabulary: &Vocabulary, conjuncts: Vec<Formula>) -> Self {
        let is_conclusion = |conjunct: &Formula| {
            let (body, is_positive) = unsigned(conjunct);
            // `0 < X` and `A < B` are negations too, but they read as conditions.
            let is_bound = as_order(conjunct).is_some()
                || body.own_terms().contains(&&Term::Zero) && as_comparison(body).is_some();
            !is_positive && !is_bound
        };
        let (mut forbidden, mut premises): (Vec<_>, Vec<_>) =
            conjuncts.into_iter().partition(is_conclusion);
        premises.sort_by_key(|it| match as_comparison(it) {
            Some(_) => 2 + symbols(vocabulary, it).len(),
            None => usize::from(!matches!(it, Formula::Atom(..))),
        });
        if forbidden.is_empty() {
            forbidden.extend(premises.pop());
        }
        // An equation of two variables reads best at the end.
        forbidden.sort_by_key(|it| symbols(vocabulary, it).is_empty());
        let conclusions = forbidden.into_iter().map(negation).collect();
        Self {
            premises,
            conclusions,
        }
    }

    /// A name made of the symbols that the clause mentions, such as `vote_implies_proposal`.
    pub(super) fn name(&self, vocabulary: &Vocabulary) -> String {
        let words = |formulas: &[Formula]| {
            let mut words: Vec<_> = formulas
                .iter()
                .filter_map(|it| word(vocabulary, it))
                .collect();
            words.sort_by_key(|it| it.1 == Kind::Immutable);
            words.into_iter().map(|it| it.0).collect::<Vec<_>>()
        };
        let (subjects, objects) = (words(&self.premises), words(&self.conclusions));
        if let ([], [only]) = (self.premises.as_slice(), self.conclusions.as_slice())
            && let Some((Term::Apply(low, _), Term::Apply(high, _), _)) = as_order(only)
        {
            return format!(
                "{}_bounds_{}",
                vocabulary.symbols[*low].name, vocabulary.symbols[*high].name
            );
        }
        let verb = match self.conclusions.first() {
            Some(first) if as_order(first).is_some() => "bounds",
            Some(Formula::Not(_)) => "excludes",
            Some(_) | None => "implies",
        };
        match (subjects.as_slice(), objects.as_slice()) {
            ([one, other, ..], []) if one == other => format!("one_{one}"),
            ([one, other, ..], []) | ([], [one, other, ..]) => format!("{one}_and_{other}"),
            ([subject, ..], [object, ..]) => format!("{subject}_{verb}_{object}"),
            ([only], []) | ([], [only]) => format!("about_{only}"),
            ([], []) => "about_sorts".into(),
        }
    }
}
