//! The initial state and the transitions of an *instance*: a specification whose sorts have fixed
//! sizes. A *move* is an action with its arguments.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use super::circuit::{Bit, Circuit, Lanes};
use super::instance::{Instance, TooLarge, rows};
use crate::logic::{Action, Assigned, Extent, Formula, Kind, System, Update};

/// An action with a value for each parameter.
pub(crate) struct Move {
    pub action: usize,
    pub arguments: Vec<usize>,
    /// The guards hold.
    pub is_enabled: Bit,
    /// The guards hold, and some statement applies, though it may write what is there already.
    pub has_effect: Bit,
    /// The guards hold, and the move changes the state.
    pub is_useful: Bit,
    /// The atoms that the move may change, each with its new truth.
    pub changes: Vec<(usize, Bit)>,
}

impl Move {
    /// A move that is always possible, belongs to no action, and leads to this state.
    pub(crate) fn to_state(state: &[Bit]) -> Self {
        let changes = state.iter().copied().enumerate();
        Self {
            action: usize::MAX,
            arguments: Vec::new(),
            is_enabled: Bit::TRUE,
            has_effect: Bit::TRUE,
            is_useful: Bit::TRUE,
            changes: changes
                .filter(|&(atom, after)| after != Bit::input(atom))
                .collect(),
        }
    }

    /// Makes the move in some lanes, that is, in some of the 64 states that are evaluated at once.
    /// `wires` are those of the states before any lane has moved.
    pub(crate) fn apply(&self, lanes: Lanes, wires: &[Lanes], states: &mut [Lanes]) {
        for (atom, truth) in &self.changes {
            states[*atom] = states[*atom] & !lanes | truth.read(wires) & lanes;
        }
    }
}

/// A run of an instance.
#[derive(Clone)]
pub(crate) struct Trace {
    /// The initial state, which includes the immutable symbols and the quorums.
    pub start: Rc<[bool]>,
    /// Indices into [`Transitions::moves`].
    pub moves: Vec<usize>,
}

pub(crate) struct Transitions {
    /// The truth of each atom in the initial state. These bits read only what is immutable.
    pub initial: Vec<Bit>,
    /// The moves, except those whose guards are false whatever the state.
    pub moves: Vec<Move>,
    /// The moves of each action.
    pub of_action: Vec<Range<usize>>,
}

impl Transitions {
    pub(crate) fn new(instance: &mut Instance<'_>) -> Result<Self, TooLarge> {
        let mut transitions = Self {
            initial: initial_state(instance)?,
            moves: Vec::new(),
            of_action: Vec::new(),
        };
        for (index, action) in instance.system.actions.iter().enumerate() {
            let first = transitions.moves.len();
            let has_effect = has_effect(instance.system, action);
            for arguments in instance.rows(&action.parameters) {
                let found = Move::new(instance, (index, action), &has_effect, arguments)?;
                transitions.moves.extend(found);
            }
            transitions.of_action.push(first..transitions.moves.len());
        }
        Ok(transitions)
    }
}

impl Move {
    fn new(
        instance: &mut Instance<'_>,
        (index, action): (usize, &Action),
        has_effect: &Formula,
        arguments: Vec<usize>,
    ) -> Result<Option<Self>, TooLarge> {
        instance.spend(arguments.len())?;
        instance.bind(&action.parameters, &arguments);
        let guards = action.guards.iter().map(|guard| &guard.formula);
        let is_enabled = instance.have_truth(guards, true)?;
        if is_enabled == Bit::FALSE {
            return Ok(None);
        }
        let has_effect = instance.truth(has_effect)?;
        let mut changes = written(instance, &action.updates, Bit::input)?;
        changes.retain(|atom, truth| *truth != Bit::input(*atom));
        let changes: Vec<(usize, Bit)> = changes.into_iter().collect();
        let differs = differs(&mut instance.circuit, changes.iter().copied());
        Ok(Some(Self {
            action: index,
            arguments,
            is_enabled,
            has_effect: instance.circuit.and(is_enabled, has_effect),
            is_useful: instance.circuit.and(is_enabled, differs),
            changes,
        }))
    }
}

/// The condition that one of an action's assignments and `emit`s applies.
fn has_effect(system: &System, action: &Action) -> Formula {
    let effects = system.effects(action);
    let conditions: Vec<Formula> = effects.map(|update| update.condition.clone()).collect();
    if conditions.is_empty() || conditions.contains(&Formula::TRUE) {
        return Formula::TRUE;
    }
    Formula::Or(conditions)
}

/// True if the new truth of one of these atoms is not its present one.
pub(super) fn differs(circuit: &mut Circuit, changes: impl Iterator<Item = (usize, Bit)>) -> Bit {
    let mut differs = Bit::FALSE;
    for (atom, after) in changes {
        let flips = circuit.choose(Bit::input(atom), !after, after);
        differs = circuit.or(differs, flips);
    }
    differs
}

fn initial_state(instance: &mut Instance<'_>) -> Result<Vec<Bit>, TooLarge> {
    let system = instance.system;
    let mut state: Vec<Bit> = (0..instance.atoms).map(Bit::input).collect();
    for (symbol, table) in instance.tables() {
        for (row, atom) in table.rows().filter(|_| symbol.kind != Kind::Immutable) {
            state[atom] = Bit::constant(symbol.is_function && row.last() == Some(&0));
        }
    }
    for (atom, truth) in written(instance, &system.init, |atom| state[atom])? {
        state[atom] = truth;
    }
    Ok(state)
}

/// The new truth of each atom that some updates may write. `old` is the truth of an atom before.
fn written(
    instance: &mut Instance<'_>,
    updates: &[Update],
    old: impl Fn(usize) -> Bit,
) -> Result<BTreeMap<usize, Bit>, TooLarge> {
    let mut written = BTreeMap::new();
    for update in updates {
        let condition = instance.truth(&update.condition)?;
        let is_emit = instance.system.vocabulary.symbols[update.symbol].kind == Kind::Fact;
        for patterns in instance.rows(&update.patterns) {
            instance.bind(&update.patterns, &patterns);
            let values = new_values(instance, update)?;
            for (arguments, are_these) in instance.cases(&update.arguments)? {
                let applies = instance.circuit.and(condition, are_these);
                for first in covered_atoms(instance, update, &arguments) {
                    instance.spend(values.len())?;
                    for (atom, value) in (first..).zip(&values) {
                        let truth = written.entry(atom).or_insert_with(|| old(atom));
                        *truth = if is_emit {
                            let is_sent = instance.circuit.and(applies, *value);
                            instance.circuit.or(is_sent, *truth)
                        } else {
                            instance.circuit.choose(applies, *value, *truth)
                        };
                    }
                }
            }
        }
    }
    Ok(written)
}

/// The new truth of a relation's atom, or that of each result of a function.
fn new_values(instance: &mut Instance<'_>, update: &Update) -> Result<Vec<Bit>, TooLarge> {
    match &update.value {
        Assigned::Formula(formula) => Ok(vec![instance.truth(formula)?]),
        Assigned::Term(term) => {
            let results = instance.symbols[update.symbol].shape[update.arguments.len()];
            let mut values = vec![Bit::FALSE; results];
            for (row, is_result) in instance.cases([term])? {
                values[row[0]] = is_result;
            }
            Ok(values)
        }
    }
}

/// The atoms that an update writes for these arguments: a range of them for a fact with `..`, and
/// otherwise one. For a function, that is the atom of the result 0.
fn covered_atoms(instance: &Instance<'_>, update: &Update, arguments: &[usize]) -> Vec<usize> {
    let table = &instance.symbols[update.symbol];
    let columns = &instance.system.vocabulary.symbols[update.symbol].columns;
    let ranges: Vec<Range<usize>> = columns
        .iter()
        .enumerate()
        .map(|(place, column)| {
            let value = arguments.get(place).copied().unwrap_or(0);
            match column.extent {
                Extent::Exact => value..value + 1,
                Extent::UpTo => 0..value + 1,
                Extent::From => value..table.shape[place],
            }
        })
        .collect();
    let offsets = rows(ranges.iter().map(Range::len).collect());
    let atoms = offsets.map(|offsets| {
        let row = offsets
            .iter()
            .zip(&ranges)
            .map(|(offset, range)| range.start + offset);
        table.atom(&row.collect::<Vec<_>>())
    });
    atoms.collect()
}
