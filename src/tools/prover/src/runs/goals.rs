//! The goals of the search for runs: states whose reachability shows that a proof is not vacuous,
//! or that a property is false. A *side of a choice* is a disjunct, however the disjunction is
//! spelt: see `logic/decomposition.rs`.

use super::circuit::Bit;
use super::instance::{Instance, TooLarge};
use super::transitions::{Move, Transitions, differs};
use crate::logic::{
    Action, Assigned, Binder, Formula, Kind, Side, SymbolId, System, Update, VariableId,
};
use crate::source::Span;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// The action with this index is possible, and has some effect.
    Action(usize),
    /// The first `count` guards of an action hold.
    Guards { action: usize, count: usize },
    /// A premise of a safety property holds, so the property is not vacuously true.
    Premise(Premise),
    /// An action is possible, and the update with this index would change the state.
    Change { action: usize, update: usize },
    /// An action is possible, and would not be, or would do less, without one side of a choice.
    Alternative(Alternative),
    /// A relation holds for some row that lacks this value.
    OtherThan(Argument),
    /// The safety property or the other invariant with this index is false.
    Broken(usize),
    /// Another goal is reached in the [mode](super::modes) that the formula selects.
    InMode(Formula, Box<Goal>),
}

/// A condition under which a safety property says something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Premise {
    /// An index into [`System::invariants`].
    pub property: usize,
    /// The premise occurs if the formula holds for some values of these variables.
    pub variables: Vec<VariableId>,
    pub formula: Formula,
}

impl Premise {
    pub(crate) fn new(property: usize, formula: Formula) -> Self {
        Self {
            property,
            variables: formula.free_variables().into_iter().collect(),
            formula,
        }
    }
}

/// One side of a choice in a guard, in an `if`, or in the value of an assignment or an `emit`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Alternative {
    /// An index into [`System::actions`].
    pub action: usize,
    /// The guard or the statement.
    pub span: Span,
    pub side: Side,
    /// True where this side alone makes the whole formula true. Reads the action's parameters.
    pub is_decisive: Formula,
}

/// A value that the text can name, in one column of a relation. If no run has another value there,
/// a constant may stand in the place of a variable, as in `emit clock(n, 0)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Argument {
    pub symbol: SymbolId,
    pub column: usize,
    /// 0, or the position of a value in its enumeration.
    pub value: usize,
}

/// A relation of which a property says that no row is ever true, as `safety !conflict` does.
#[derive(Clone, Copy)]
pub(crate) struct Alarm {
    pub(crate) symbol: SymbolId,
    /// An index into [`System::invariants`].
    pub(crate) property: usize,
}

impl Alarm {
    /// The alarm that an update changes, if it changes one.
    fn of(update: &Update, alarms: &[Self]) -> Option<Self> {
        alarms
            .iter()
            .copied()
            .find(|alarm| alarm.symbol == update.symbol)
    }

    /// The alarm that an action raises whenever it is taken. Such an action must never happen.
    fn raised_by(action: &Action, alarms: &[Self]) -> Option<Self> {
        let mut certain = action
            .updates
            .iter()
            .filter(|update| update.is_always_true());
        certain.find_map(|update| Self::of(update, alarms))
    }
}

impl Goal {
    /// The goals without which a proof is vacuous: one for each action that may happen.
    pub(crate) fn required(system: &System, alarms: &[Alarm]) -> Vec<Self> {
        let mut goals = Vec::new();
        for (index, action) in system.actions.iter().enumerate() {
            if Alarm::raised_by(action, alarms).is_some() {
                continue;
            }
            let mut effects = system.effects(action);
            goals.push(
                if effects.any(|update| Alarm::of(update, alarms).is_none()) {
                    Self::Action(index)
                } else {
                    let count = action.guards.len();
                    Self::Guards {
                        action: index,
                        count,
                    }
                },
            );
        }
        goals
    }

    /// The premise of each part of each safety property, in all its readings. The proof is vacuous
    /// unless a run reaches one reading of each.
    pub(crate) fn premises(system: &System, alarms: &[Alarm]) -> Vec<Vec<Self>> {
        let mut premises = Vec::new();
        for (property, demand) in demands(system, alarms) {
            let readings: Vec<Self> = system
                .readings_of_premise(&demand)
                .into_iter()
                .map(|formula| Self::Premise(Premise::new(property, formula)))
                .collect();
            if !readings.is_empty() && !premises.contains(&readings) {
                premises.push(readings);
            }
        }
        premises
    }

    /// The conditions under which a safety property is one side of a choice away from being broken.
    /// `A & B -> C` has three: `A & B`, `A & !C` and `B & !C`. If one never holds, that side could
    /// as well be false.
    pub(crate) fn near_misses(system: &System, alarms: &[Alarm]) -> Vec<Self> {
        let mut goals = Vec::new();
        for (property, demand) in demands(system, alarms) {
            let sides = demand.sides().into_iter();
            for Side { rest, .. } in sides.filter(|side| side.formula != Formula::FALSE) {
                let formula = rest.violation();
                let is_event = system.reads_state(&formula);
                let goal = Self::Premise(Premise::new(property, formula));
                if is_event && !goals.contains(&goal) {
                    goals.push(goal);
                }
            }
        }
        goals
    }

    /// One goal for each statement of the specification's actions, and for each side of a choice.
    pub(crate) fn details(system: &System, alarms: &[Alarm]) -> Vec<Self> {
        let mut goals = Vec::new();
        for (index, action) in system.actions.iter().enumerate() {
            if Alarm::raised_by(action, alarms).is_some() {
                continue;
            }
            for guard in &action.guards {
                goals.extend(alternatives(index, guard.span, &guard.formula, &[], &[]));
            }
            let mut seen = Vec::new();
            for (place, update) in action.updates.iter().enumerate() {
                if update.span.file.is_proof() || Alarm::of(update, alarms).is_some() {
                    continue;
                }
                goals.push(Self::Change {
                    action: index,
                    update: place,
                });
                let path = update.path();
                for (depth, condition) in path.iter().enumerate() {
                    // All statements of a branch have the same conditions.
                    if !seen.contains(&&path[..=depth]) {
                        seen.push(&path[..=depth]);
                        let outer = &path[..depth];
                        goals.extend(alternatives(index, update.span, condition, outer, &[]));
                    }
                }
                if let Assigned::Formula(value) = &update.value {
                    let patterns = &update.patterns;
                    goals.extend(alternatives(index, update.span, value, path, patterns));
                }
            }
        }
        goals
    }

    /// A goal for each [`Argument`] of the relations that the specification's actions may change.
    pub(crate) fn other_arguments(system: &System, alarms: &[Alarm]) -> Vec<Self> {
        let mut goals = Vec::new();
        let symbols = &system.vocabulary.symbols[..system.symbols_of_specification];
        for (symbol, declared) in symbols.iter().enumerate() {
            let is_alarm = alarms.iter().any(|alarm| alarm.symbol == symbol);
            if declared.is_function || declared.kind == Kind::Immutable || is_alarm {
                continue;
            }
            for (column, declaration) in declared.columns.iter().enumerate() {
                let sort = &system.vocabulary.sorts[declaration.sort];
                let named = sort.values.len().max(usize::from(sort.is_ordered));
                goals.extend((0..named).map(|value| {
                    Self::OtherThan(Argument {
                        symbol,
                        column,
                        value,
                    })
                }));
            }
        }
        goals
    }

    /// The same goal in the mode that a formula selects.
    pub(crate) fn in_mode(&self, mode: &Formula) -> Self {
        Self::InMode(mode.clone(), Box::new(self.clone()))
    }

    /// Easier goals on the way to this one: the first guard of its action or the first claim of its
    /// premise, then the first two, and so on.
    pub(crate) fn stages(&self, system: &System) -> Vec<Self> {
        match self {
            Self::InMode(mode, goal) => {
                let stages = goal.stages(system).into_iter();
                stages.map(|stage| stage.in_mode(mode)).collect()
            }
            Self::Premise(Premise {
                property,
                formula: Formula::And(claims),
                ..
            }) => (1..claims.len())
                .map(|count| Formula::And(claims[..count].to_vec()))
                .map(|formula| Self::Premise(Premise::new(*property, formula)))
                .collect(),
            Self::Action(_)
            | Self::Guards { .. }
            | Self::Premise(_)
            | Self::Change { .. }
            | Self::Alternative(_)
            | Self::OtherThan(_)
            | Self::Broken(_) => self.action().map_or_else(Vec::new, |action| {
                let counts = 1..=system.actions[action].guards.len();
                counts.map(|count| Self::Guards { action, count }).collect()
            }),
        }
    }

    /// The index of the action that is possible where the goal is reached, at least in part.
    pub(crate) fn action(&self) -> Option<usize> {
        match self {
            Self::Action(action)
            | Self::Guards { action, .. }
            | Self::Change { action, .. }
            | Self::Alternative(Alternative { action, .. }) => Some(*action),
            Self::InMode(_, goal) => goal.action(),
            Self::Premise(_) | Self::OtherThan(_) | Self::Broken(_) => None,
        }
    }

    /// True if an instance is of no use without the goal. A verdict also depends on some premises,
    /// but an instance that is too large for those is too large for the properties that follow.
    fn is_essential(&self, system: &System) -> bool {
        match self {
            Self::Action(_) | Self::Guards { .. } => true,
            Self::Broken(index) => system.invariants[*index].is_safety,
            Self::InMode(_, goal) => goal.is_essential(system),
            Self::Premise(_) | Self::Change { .. } | Self::Alternative(_) | Self::OtherThan(_) => {
                false
            }
        }
    }

    /// True in the states that reach the goal.
    pub(crate) fn bit(
        &self,
        instance: &mut Instance<'_>,
        transitions: &Transitions,
    ) -> Result<Bit, TooLarge> {
        match self.cases(instance, transitions) {
            // A formula with many variables must not stop the search for the goals of the verdict.
            Err(TooLarge) if !self.is_essential(instance.system) => Ok(Bit::FALSE),
            cases => Ok(instance.circuit.any(cases?)),
        }
    }

    /// Bits of which one is true in the states that reach the goal.
    fn cases(
        &self,
        instance: &mut Instance<'_>,
        transitions: &Transitions,
    ) -> Result<Vec<Bit>, TooLarge> {
        let system = instance.system;
        let moves =
            |action: &usize| transitions.moves[transitions.of_action[*action].clone()].iter();
        match self {
            Self::Action(action) => Ok(moves(action)
                .map(|transition| transition.has_effect)
                .collect()),
            Self::Guards { action, count } => {
                let action = &system.actions[*action];
                let guards = action.guards[..*count]
                    .iter()
                    .map(|guard| guard.formula.clone());
                instance.truths(&action.parameters, &Formula::And(guards.collect()))
            }
            Self::Premise(premise) => instance.truths(&premise.variables, &premise.formula),
            Self::Change { action, update } => {
                let update = &system.actions[*action].updates[*update];
                moves(action)
                    .map(|transition| changes(instance, transition, update))
                    .collect()
            }
            Self::Alternative(alternative) => {
                let parameters = &system.actions[alternative.action].parameters;
                let needs_side = |step: &Move| {
                    instance.bind(parameters, &step.arguments);
                    let is_decisive = instance.truth(&alternative.is_decisive)?;
                    Ok(instance.circuit.and(step.is_enabled, is_decisive))
                };
                moves(&alternative.action).map(needs_side).collect()
            }
            Self::OtherThan(argument) => {
                let rows = instance.symbols[argument.symbol].rows();
                let others = rows.filter(|(row, _)| row[argument.column] != argument.value);
                Ok(others.map(|(_, atom)| Bit::input(atom)).collect())
            }
            Self::Broken(index) => Ok(vec![!instance.holds(&system.invariants[*index].formula)?]),
            Self::InMode(mode, goal) => {
                let is_in_mode = instance.truth(mode)?;
                let is_reached = goal.bit(instance, transitions)?;
                Ok(vec![instance.circuit.and(is_in_mode, is_reached)])
            }
        }
    }
}

/// The parts of all safety properties, each with the index of its property. The guards of an action
/// that raises an alarm are a part of the property too.
fn demands(system: &System, alarms: &[Alarm]) -> Vec<(usize, Formula)> {
    let mut all = Vec::new();
    let invariants = system.invariants.iter().enumerate();
    for (property, invariant) in invariants.filter(|(_, invariant)| invariant.is_safety) {
        let mut demands = invariant.formula.body.demands();
        for action in &system.actions {
            if Alarm::raised_by(action, alarms).is_some_and(|alarm| alarm.property == property) {
                let guards = action.guards.iter().map(|guard| guard.formula.clone());
                demands.extend(Formula::And(guards.collect()).negated().demands());
            }
        }
        all.extend(demands.into_iter().map(|demand| (property, demand)));
    }
    all
}

/// A goal for each side in a formula of an action. The action reads the formula if the conditions
/// of a `path` hold, for all values of some `patterns`.
fn alternatives(
    action: usize,
    span: Span,
    formula: &Formula,
    path: &[Formula],
    patterns: &[VariableId],
) -> Vec<Goal> {
    let goal = |side: Side| {
        let mut conditions = path.to_vec();
        conditions.extend([formula.clone(), side.rest.clone().negated()]);
        Goal::Alternative(Alternative {
            action,
            span,
            side,
            is_decisive: Formula::And(conditions).quantified(Binder::Exists, patterns.to_vec()),
        })
    };
    formula.sides().into_iter().map(goal).collect()
}

/// True if a move is possible, applies an update, and changes the symbol of that update.
fn changes(instance: &mut Instance<'_>, of: &Move, update: &Update) -> Result<Bit, TooLarge> {
    let parameters = &instance.system.actions[of.action].parameters;
    instance.bind(parameters, &of.arguments);
    let applies = instance.truth(&update.condition)?;
    let atoms = instance.symbols[update.symbol].atoms();
    let written = of.changes.iter().filter(|(atom, _)| atoms.contains(atom));
    let differs = differs(&mut instance.circuit, written.copied());
    Ok(instance.circuit.all([applies, differs, of.is_enabled]))
}
