//! The modes of a specification. A *mode* is one value of a setting, which is an immutable relation
//! without arguments, or an immutable constant that the text compares with a member of its
//! enumeration.
//!
//! A run has one mode of each setting from start to end, so it is no evidence for the others. Each
//! mode needs a run for each action, except for those that the text plainly reserves for other
//! modes: by a guard on the setting, or by one on something that only such actions write.

use std::collections::{BTreeMap, BTreeSet};

use super::goals::Goal;
use crate::logic::{Assigned, Comparison, Extent, Formula, Kind, SymbolId, System, Term, Update};

/// A member of a sort, or `None` for any.
type Member = Option<usize>;

pub(crate) struct Mode {
    /// True in this mode, and in no other of its setting.
    pub condition: Formula,
    /// The values of each setting that the axioms allow in this mode. For a relation, 1 is true.
    settings: BTreeMap<SymbolId, BTreeSet<usize>>,
}

impl Mode {
    /// All modes that the axioms allow. `is_impossible` tells whether they contradict a formula.
    pub(crate) fn all(
        system: &System,
        mut is_impossible: impl FnMut(&Formula) -> bool,
    ) -> Vec<Self> {
        let cases = cases(system);
        let mut modes = Vec::new();
        for (_, _, condition) in &cases {
            let mut settings: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
            for (setting, value, other) in &cases {
                if !is_impossible(&Formula::And(vec![condition.clone(), other.clone()])) {
                    settings.entry(*setting).or_default().insert(*value);
                }
            }
            if !settings.is_empty() {
                modes.push(Self {
                    condition: condition.clone(),
                    settings,
                });
            }
        }
        modes
    }

    /// Those of the goals of some actions that the text does not reserve for other modes.
    pub(crate) fn own_actions<'g>(&self, system: &System, goals: &'g [Goal]) -> Vec<&'g Goal> {
        let bounds = Bounds::of_runs(system, self);
        goals.iter().filter(|goal| bounds.allow(goal)).collect()
    }

    /// Those of some premises that do not name another mode.
    pub(crate) fn own_premises<'g>(&self, system: &System, goals: &'g [Goal]) -> Vec<&'g Goal> {
        let bounds = Bounds::of_any_state(system, self);
        goals.iter().filter(|goal| bounds.allow(goal)).collect()
    }
}

/// Each value of each setting, with the formula that selects it.
fn cases(system: &System) -> Vec<(SymbolId, usize, Formula)> {
    let vocabulary = &system.vocabulary;
    let mut cases = BTreeMap::new();
    let is_fixed = |symbol: &SymbolId| vocabulary.symbols[*symbol].kind == Kind::Immutable;
    let mut note = |part: &Formula, _| match part {
        Formula::Atom(setting, arguments) if arguments.is_empty() && is_fixed(setting) => {
            cases.insert((*setting, 0), part.clone().negated());
            cases.insert((*setting, 1), part.clone());
        }
        Formula::Compare(
            _,
            constant @ Term::Apply(setting, arguments),
            Term::Value(..) | Term::Zero,
        )
        | Formula::Compare(
            _,
            Term::Value(..) | Term::Zero,
            constant @ Term::Apply(setting, arguments),
        ) if arguments.is_empty() && is_fixed(setting) => {
            // `0` is also the first member of an enumeration. Any other sort has no `values`.
            let sort = vocabulary.symbols[*setting].columns[0].sort;
            for value in 0..vocabulary.sorts[sort].values.len() {
                let member = Term::Value(sort, value);
                let condition = Formula::Compare(Comparison::Equal, constant.clone(), member);
                cases.insert((*setting, value), condition);
            }
        }
        Formula::Atom(..)
        | Formula::Compare(..)
        | Formula::Not(_)
        | Formula::And(_)
        | Formula::Or(_)
        | Formula::Quantified(..) => {}
    };
    for action in &system.actions {
        for guard in &action.guards {
            guard.formula.visit(true, &mut note);
        }
    }
    let effects = system
        .actions
        .iter()
        .flat_map(|action| system.effects(action));
    for update in effects.chain(&system.init) {
        update.condition.visit(true, &mut note);
        if let Assigned::Formula(value) = &update.value {
            value.visit(true, &mut note);
        }
    }
    for property in system.invariants.iter().filter(|line| line.is_safety) {
        property.formula.body.visit(true, &mut note);
    }
    cases
        .into_iter()
        .map(|((setting, value), condition)| (setting, value, condition))
        .collect()
}

/// An upper bound on the states of one mode, which looks at each symbol by itself.
///
/// The solver would rule out more. But it would also excuse an action whose guards contradict each
/// other in one mode, and that is the mistake to be found.
struct Bounds<'a> {
    system: &'a System,
    mode: &'a Mode,
    /// For each symbol, the rows that may be true. A row of a function ends with the result.
    rows: Vec<BTreeSet<Vec<Member>>>,
}

impl<'a> Bounds<'a> {
    fn of_any_state(system: &'a System, mode: &'a Mode) -> Self {
        let symbols = system.vocabulary.symbols.iter();
        let rows = symbols.map(|symbol| BTreeSet::from([vec![None; symbol.columns.len()]]));
        Self {
            system,
            mode,
            rows: rows.collect(),
        }
    }

    fn of_runs(system: &'a System, mode: &'a Mode) -> Self {
        let mut bounds = Self::of_any_state(system, mode);
        for (symbol, rows) in system.vocabulary.symbols.iter().zip(&mut bounds.rows) {
            if symbol.kind != Kind::Immutable {
                rows.clear();
                if symbol.is_function {
                    rows.insert([vec![None; symbol.columns.len() - 1], vec![Some(0)]].concat());
                }
            }
        }
        loop {
            let before = bounds.rows.clone();
            system.init.iter().for_each(|update| bounds.apply(update));
            for action in &system.actions {
                let mut guards = action.guards.iter();
                if guards.all(|guard| bounds.can_be(&guard.formula, true)) {
                    action
                        .updates
                        .iter()
                        .for_each(|update| bounds.apply(update));
                }
            }
            if bounds.rows == before {
                return bounds;
            }
        }
    }

    fn apply(&mut self, update: &Update) {
        if !self.can_be(&update.condition, true) {
            return;
        }
        let columns = &self.system.vocabulary.symbols[update.symbol].columns;
        let arguments = update.arguments.iter().zip(columns);
        let row: Vec<Member> = arguments
            .map(|(term, column)| self.member(term).filter(|_| column.extent == Extent::Exact))
            .collect();
        match &update.value {
            Assigned::Term(term) => {
                for result in self.members(term) {
                    self.rows[update.symbol].insert([row.as_slice(), &[result]].concat());
                }
            }
            Assigned::Formula(value) => {
                if self.can_be(value, true) {
                    self.rows[update.symbol].insert(row);
                }
            }
        }
    }

    /// False if no state within the bounds reaches the goal.
    fn allow(&self, goal: &Goal) -> bool {
        if let Goal::Premise(premise) = goal {
            return self.can_be(&premise.formula, true);
        }
        goal.action().is_none_or(|index| {
            let action = &self.system.actions[index];
            let mut guards = action.guards.iter();
            let mut effects = self.system.effects(action);
            guards.all(|guard| self.can_be(&guard.formula, true))
                && (!matches!(goal, Goal::Action(_))
                    || effects.any(|update| self.can_be(&update.condition, true)))
        })
    }

    fn can_be(&self, formula: &Formula, truth: bool) -> bool {
        match (formula, truth) {
            (Formula::Atom(symbol, arguments), _) => match self.mode.settings.get(symbol) {
                Some(values) => values.contains(&usize::from(truth)),
                None => !truth || self.rows_for(*symbol, arguments).next().is_some(),
            },
            (Formula::Compare(comparison, left, right), _) => {
                let rights = self.members(right);
                self.members(left).iter().any(|left| {
                    rights.iter().any(|right| {
                        compare(*comparison, *left, *right).is_none_or(|holds| holds == truth)
                    })
                })
            }
            (Formula::Not(body), _) => self.can_be(body, !truth),
            (Formula::And(parts), true) | (Formula::Or(parts), false) => {
                parts.iter().all(|part| self.can_be(part, truth))
            }
            (Formula::And(parts), false) | (Formula::Or(parts), true) => {
                parts.iter().any(|part| self.can_be(part, truth))
            }
            (Formula::Quantified(_, _, body), _) => self.can_be(body, truth),
        }
    }

    /// The rows of a symbol that may have these arguments.
    fn rows_for(&self, symbol: SymbolId, arguments: &[Term]) -> impl Iterator<Item = &Vec<Member>> {
        let wanted: Vec<Member> = arguments.iter().map(|term| self.member(term)).collect();
        self.rows[symbol].iter().filter(move |row| {
            let mut pairs = row.iter().zip(&wanted);
            pairs.all(|(one, other)| compare(Comparison::Equal, *one, *other) != Some(false))
        })
    }

    /// The members that a term may stand for.
    fn members(&self, term: &Term) -> BTreeSet<Member> {
        match term {
            Term::Variable(_) => [None].into(),
            Term::Zero => [Some(0)].into(),
            Term::Value(_, value) => [Some(*value)].into(),
            Term::Apply(symbol, arguments) => match self.mode.settings.get(symbol) {
                Some(values) => values.iter().copied().map(Some).collect(),
                None => self
                    .rows_for(*symbol, arguments)
                    .map(|row| row[arguments.len()])
                    .collect(),
            },
        }
    }

    /// The only member that a term may stand for, if there is just one.
    fn member(&self, term: &Term) -> Member {
        let members = self.members(term);
        *members.first().filter(|_| members.len() == 1)?
    }
}

/// The truth of a comparison, unless it depends on a member that is not known.
fn compare(comparison: Comparison, left: Member, right: Member) -> Option<bool> {
    match (comparison, left, right) {
        (Comparison::AtMost, Some(0), _) => Some(true),
        (Comparison::AtMost, ..) => Some(left? <= right?),
        (Comparison::Equal, ..) => Some(left? == right?),
        (Comparison::Next, ..) => Some(left? + 1 == right?),
    }
}
