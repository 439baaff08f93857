//! Turns a *cube*, the conjunction of literals that an invariant forbids, into the implication that
//! a person would write.
//!
//! The cube `term(N) = T & vote(N, T, C) & !voted(N, C)` is first simplified to
//! `vote(N, term(N), C) & !voted(N, C)`. It then becomes `vote(N, term(N), C) -> voted(N, C)`, with
//! the name `vote_implies_voted`.

use quorate_prover::toolkit::{Comparison, Formula, Kind, SymbolId, Term, Vocabulary};

use crate::rewriting::{at_most, substituted, symbols_of, variable_of};

/// The claim that all premises together imply one of the conclusions.
pub(super) struct Clause {
    pub(super) premises: Vec<Formula>,
    pub(super) conclusions: Vec<Formula>,
}

/// The formula `low <= high`, or `low < high` if it is strict.
pub(super) struct Order<'f> {
    pub(super) low: &'f Term,
    pub(super) high: &'f Term,
    pub(super) is_strict: bool,
}

impl<'f> Order<'f> {
    pub(super) fn of(formula: &'f Formula) -> Option<Self> {
        let Formula::Compare(Comparison::AtMost, left, right) = unsigned(formula) else {
            return None;
        };
        let is_strict = matches!(formula, Formula::Not(_));
        Some(Self {
            low: if is_strict { right } else { left },
            high: if is_strict { left } else { right },
            is_strict,
        })
    }
}

/// Removes the variables of a cube that only name a term, or only stand between two terms.
pub(super) fn simplify(conjuncts: &mut Vec<Formula>) {
    while substitute_equation(conjuncts) || join_comparisons(conjuncts) {}
}

/// Rewrites `term(N) = T & vote(N, T)` as `vote(N, term(N))`. Returns true if it has done so.
fn substitute_equation(conjuncts: &mut Vec<Formula>) -> bool {
    let names = |variable: &Term, term: &Term| {
        variable_of(variable).is_some_and(|id| !term.variables().contains(&id))
    };
    for place in 0..conjuncts.len() {
        let Formula::Compare(Comparison::Equal, mut term, mut variable) = conjuncts[place].clone()
        else {
            continue;
        };
        if !names(&variable, &term) {
            std::mem::swap(&mut variable, &mut term);
        }
        // A variable that takes the place of 0 may be all that shows the sort of another.
        let comparisons = conjuncts.iter().filter_map(sides);
        let compared = comparisons.filter(|sides| sides.contains(&&variable));
        if names(&variable, &term) && (term != Term::Zero || compared.count() == 1) {
            conjuncts.remove(place);
            for conjunct in conjuncts {
                *conjunct = substituted(conjunct, &variable, &term);
            }
            return true;
        }
    }
    false
}

/// Rewrites `promised(N) <= B & B < voted(N)` as `promised(N) < voted(N)`. Returns true if it has
/// done so.
fn join_comparisons(conjuncts: &mut Vec<Formula>) -> bool {
    for lower in 0..conjuncts.len() {
        for upper in 0..conjuncts.len() {
            if let Some(joined) = joined(&conjuncts[lower], &conjuncts[upper], conjuncts) {
                conjuncts[lower] = joined;
                conjuncts.remove(upper);
                return true;
            }
        }
    }
    false
}

/// The one comparison that says as much as two of the conjuncts, if there is one.
fn joined(lower: &Formula, upper: &Formula, conjuncts: &[Formula]) -> Option<Formula> {
    let lower = Order::of(lower)?;
    let upper = Order::of(upper)?;
    let middle = variable_of(lower.high)?;
    let has_middle = |conjunct: &&Formula| conjunct.free_variables().contains(&middle);
    let is_only_between = lower.high == upper.low
        && conjuncts.iter().filter(has_middle).count() == 2
        && !lower.low.variables().contains(&middle)
        && !upper.high.variables().contains(&middle);
    // Two strict comparisons also say that there is room in between.
    if !is_only_between || lower.is_strict && upper.is_strict {
        return None;
    }
    Some(if lower.is_strict || upper.is_strict {
        at_most(upper.high, lower.low).negated()
    } else {
        at_most(lower.low, upper.high)
    })
}

/// The formula without a negation at its top.
fn unsigned(formula: &Formula) -> &Formula {
    if let Formula::Not(body) = formula {
        body
    } else {
        formula
    }
}

/// The two sides of a comparison, or of its negation.
fn sides(formula: &Formula) -> Option<[&Term; 2]> {
    let Formula::Compare(_, left, right) = unsigned(formula) else {
        return None;
    };
    Some([left, right])
}

/// The names that say most about some formulas, first those of what can change. A formula about
/// variables alone has none, and that of `role(N) = leader` is `leader`.
fn words<'v>(vocabulary: &'v Vocabulary, formulas: &[Formula]) -> Vec<&'v str> {
    let is_immutable = |symbol: &SymbolId| vocabulary.symbols[*symbol].kind == Kind::Immutable;
    let mut changing = Vec::new();
    let mut immutable = Vec::new();
    for formula in formulas {
        let Some(symbol) = symbols_of(formula).into_iter().min_by_key(is_immutable) else {
            continue;
        };
        let word = match sides(formula) {
            Some([_, Term::Value(sort, position)]) => &vocabulary.sorts[*sort].values[*position],
            _ => &vocabulary.symbols[symbol].name,
        };
        if is_immutable(&symbol) {
            immutable.push(word.as_str());
        } else {
            changing.push(word.as_str());
        }
    }
    [changing, immutable].concat()
}

impl Clause {
    /// The clause that some conjuncts are never true together.
    pub(super) fn forbidding(conjuncts: Vec<Formula>) -> Self {
        let is_conclusion = |conjunct: &Formula| {
            // `0 != X` and `A < B` are negations too, but they read as conditions.
            let is_bound = Order::of(conjunct).is_some()
                || sides(conjunct).is_some_and(|sides| sides.contains(&&Term::Zero));
            matches!(conjunct, Formula::Not(_)) && !is_bound
        };
        let (mut forbidden, mut premises): (Vec<_>, Vec<_>) =
            conjuncts.into_iter().partition(is_conclusion);
        // Atoms come first, and comparisons last.
        premises.sort_by_key(|premise| match sides(premise) {
            Some(_) => 2 + symbols_of(premise).len(),
            None => usize::from(!matches!(premise, Formula::Atom(..))),
        });
        if forbidden.is_empty() {
            forbidden.extend(premises.pop());
        }
        // An equation of two variables reads best at the end.
        forbidden.sort_by_key(|conjunct| symbols_of(conjunct).is_empty());
        Self {
            premises,
            conclusions: forbidden.into_iter().map(Formula::opposite).collect(),
        }
    }

    /// A name made of the symbols that the clause mentions, such as `vote_implies_proposal`.
    pub(super) fn name(&self, vocabulary: &Vocabulary) -> String {
        if self.premises.is_empty()
            && let [only] = self.conclusions.as_slice()
            && let Some(order) = Order::of(only)
            && let (Term::Apply(low, _), Term::Apply(high, _)) = (order.low, order.high)
        {
            let symbols = &vocabulary.symbols;
            return format!("{}_bounds_{}", symbols[*low].name, symbols[*high].name);
        }
        let verb = match self.conclusions.first() {
            Some(first) if Order::of(first).is_some() => "bounds",
            Some(Formula::Not(_)) => "excludes",
            Some(_) | None => "implies",
        };
        let subjects = words(vocabulary, &self.premises);
        let objects = words(vocabulary, &self.conclusions);
        match (subjects.as_slice(), objects.as_slice()) {
            ([one, other, ..], []) if one == other => format!("one_{one}"),
            ([one, other, ..], []) | ([], [one, other, ..]) => format!("{one}_and_{other}"),
            ([subject, ..], [object, ..]) => format!("{subject}_{verb}_{object}"),
            ([only], []) | ([], [only]) => format!("about_{only}"),
            ([], []) => "about_sorts".into(),
        }
    }
}
