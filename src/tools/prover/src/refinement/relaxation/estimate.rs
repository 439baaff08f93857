//! An over-approximation of a set of states of one node, in which each row of a relation and each
//! result of a function varies independently.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::rc::Rc;

use super::Mode;
use crate::logic::{Kind, SymbolId, System};
use crate::refinement::evaluation::Change;
use crate::refinement::table::{Table, columns};
use crate::refinement::values::Value;

#[derive(Clone)]
pub(super) struct Estimate {
    /// For each fact and each local relation, the rows that are true in some state.
    pub(super) possible: Vec<Table>,
    /// The rows that are true in every state.
    pub(super) certain: Vec<Table>,
    /// For each local function, its results in ascending order. Other arguments have only 0.
    pub(super) results: Vec<BTreeMap<Vec<Value>, Rc<Vec<Value>>>>,
}

impl Estimate {
    /// The set of one state.
    pub(super) fn of(system: &System, tables: &[Table]) -> Self {
        let symbols = system.vocabulary.symbols.iter().zip(tables);
        let results = symbols.map(|(symbol, table)| {
            let rows = table.rows().take_while(|_| symbol.is_function);
            rows.filter_map(<[Value]>::split_last)
                .map(|(result, arguments)| (arguments.to_vec(), Rc::new(vec![*result])))
                .collect()
        });
        Self {
            possible: tables.to_vec(),
            certain: tables.to_vec(),
            results: results.collect(),
        }
    }

    /// Adds the states in which a change has been made.
    pub(super) fn allow(&mut self, system: &System, id: SymbolId, change: Change<'_>) {
        match change {
            Change::Add(row) => {
                if !self.possible[id].implies(columns(&system.vocabulary.symbols[id]), row) {
                    self.possible[id].insert(row);
                }
            }
            Change::Remove(row) => self.certain[id].remove(row),
            Change::Set { arguments, new, .. } => _ = self.allow_results(id, arguments, &[new]),
        }
    }

    /// Returns whether any of the results is new.
    fn allow_results(&mut self, id: SymbolId, arguments: &[Value], new: &[Value]) -> bool {
        let results = self.results[id]
            .entry(arguments.to_vec())
            .or_insert_with(|| Rc::new(vec![0]));
        let count = results.len();
        for result in new {
            if let Err(place) = results.binary_search(result) {
                Rc::make_mut(results).insert(place, *result);
            }
        }
        count < results.len()
    }

    /// Adds the states of another estimate. Returns the symbols in which any of them are new.
    pub(super) fn merge(&mut self, other: &Self) -> BTreeSet<SymbolId> {
        let mut changed = BTreeSet::new();
        for id in 0..self.possible.len() {
            let (possible, certain) = (self.possible[id].clone(), self.certain[id].clone());
            let gained = possible.differences(&other.possible[id]);
            for (row, _) in gained.filter(|(_, is_ours)| !is_ours) {
                self.possible[id].insert(row);
                changed.insert(id);
            }
            let lost = certain.differences(&other.certain[id]);
            for (row, _) in lost.filter(|(_, is_ours)| *is_ours) {
                self.certain[id].remove(row);
                changed.insert(id);
            }
            let keys = self.results[id].keys().chain(other.results[id].keys());
            for arguments in keys.cloned().collect::<BTreeSet<_>>() {
                if self.allow_results(id, &arguments, &other.results(id, &arguments)) {
                    changed.insert(id);
                }
            }
        }
        changed
    }

    pub(super) fn results(&self, id: SymbolId, arguments: &[Value]) -> Values {
        let results = self.results[id].get(arguments);
        results.map_or(Values::One(0), |results| Values::Many(Rc::clone(results)))
    }

    /// The values of a symbol without arguments. Those of a relation are 0 and 1.
    fn values(&self, system: &System, id: SymbolId) -> Vec<Value> {
        if system.vocabulary.symbols[id].is_function {
            self.results(id, &[]).to_vec()
        } else {
            (self.certain[id].len() as Value..=self.possible[id].len() as Value).collect()
        }
    }

    /// Lets a symbol without arguments have just these values, in ascending order.
    pub(super) fn replace(&mut self, system: &System, id: SymbolId, values: Vec<Value>) {
        if system.vocabulary.symbols[id].is_function {
            self.results[id].insert(Vec::new(), Rc::new(values));
            return;
        }
        let truths = [values.contains(&1), !values.contains(&0)];
        for (table, is_true) in [&mut self.possible[id], &mut self.certain[id]]
            .into_iter()
            .zip(truths)
        {
            if is_true {
                table.insert(&[]);
            } else {
                table.remove(&[]);
            }
        }
    }

    /// Sorts the states by the values of some symbols without arguments.
    pub(super) fn split(self, system: &System, symbols: &[SymbolId]) -> BTreeMap<Mode, Self> {
        let mut parts = BTreeMap::from([(Mode::new(), self)]);
        for &id in symbols {
            for (mode, whole) in std::mem::take(&mut parts) {
                let values = whole.values(system, id);
                for (mut part, value) in std::iter::repeat_n(whole, values.len()).zip(values) {
                    part.replace(system, id, vec![value]);
                    parts.insert([&mode[..], &[value]].concat(), part);
                }
            }
        }
        parts
    }

    /// False if no state has the local state of `goal` and all its facts.
    pub(super) fn may_have(&self, system: &System, goal: &[Table]) -> bool {
        let mut symbols = system.vocabulary.symbols.iter().zip(goal).enumerate();
        symbols.all(|(id, (symbol, goal))| {
            let is_possible = |row| self.possible[id].implies(columns(symbol), row);
            match symbol.kind {
                Kind::Local if symbol.is_function => {
                    let of_goal = goal.rows().map(|row| &row[..row.len() - 1]);
                    of_goal
                        .chain(self.results[id].keys().map(Vec::as_slice))
                        .all(|arguments| {
                            self.results(id, arguments)
                                .contains(&goal.result(arguments))
                        })
                }
                Kind::Local => {
                    goal.rows().all(is_possible) && self.certain[id].rows().all(|row| goal.has(row))
                }
                Kind::Fact => goal.rows().all(is_possible),
                Kind::Ghost | Kind::Immutable => true,
            }
        })
    }
}

/// The values that a term may have, in ascending order. There is at least one.
pub(super) enum Values {
    One(Value),
    Many(Rc<Vec<Value>>),
}

impl Deref for Values {
    type Target = [Value];

    fn deref(&self) -> &[Value] {
        match self {
            Self::One(value) => std::slice::from_ref(value),
            Self::Many(values) => values,
        }
    }
}

impl Values {
    pub(super) fn least(&self) -> Value {
        self[0]
    }

    pub(super) fn greatest(&self) -> Value {
        self[self.len() - 1]
    }

    pub(super) fn has(&self, value: Value) -> bool {
        self.binary_search(&value).is_ok()
    }
}
