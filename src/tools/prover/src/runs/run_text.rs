//! Prints a run: the cluster, the steps with their effects, and what holds at the end.

use std::collections::BTreeMap;

use quorate_drawing::text::lines_of;

use super::circuit::{Bit, of_lane};
use super::goals::{Alternative, Goal};
use super::instance::{Table, implied_atoms, members};
use super::search::Model;
use super::transitions::{Move, Trace};
use crate::logic::{Formula, Kind, NODE, SortId, SymbolId, VariableId};
use crate::report::Run;
use crate::source::Source;

/// The width at which a list is wrapped.
const WIDTH: usize = 97;

/// Prints a run that ends in a goal. A run for an action ends with a step of that action.
pub(crate) fn tell(source: &Source, model: &mut Model<'_>, mut trace: Trace, goal: &Goal) -> Run {
    let system = model.instance.system;
    let state = model.replay(&trace, &mut |_, _| {});
    let (about, ending) = match goal {
        // The cluster shows the mode.
        Goal::InMode(_, goal) => return tell(source, model, trace, goal),
        Goal::Action(action)
        | Goal::Guards { action, .. }
        | Goal::Change { action, .. }
        | Goal::Alternative(Alternative { action, .. }) => {
            let wires = model.wires(&state);
            let mut moves = model.transitions.of_action[*action].clone();
            let bits = |index: &usize| &model.transitions.moves[*index];
            let useful = moves
                .clone()
                .find(|index| bits(index).is_useful.read(&wires) != 0);
            let enabled = moves.find(|index| bits(index).has_effect.read(&wires) != 0);
            trace.moves.extend(useful.or(enabled));
            (&system.actions[*action].name, String::new())
        }
        Goal::Premise(premise) => {
            let name = &system.invariants[premise.property].formula.name;
            let values = model.witnesses(&premise.variables, &premise.formula, &state);
            let text = system.text(&premise.formula);
            let ending = format!("\n\nThen a premise of `{name}` holds{values}:\n    {text}");
            (name, ending)
        }
        Goal::OtherThan(argument) => (
            &system.vocabulary.symbols[argument.symbol].name,
            String::new(),
        ),
        Goal::Broken(index) => {
            let formula = &system.invariants[*index].formula;
            let values =
                model.witnesses(&formula.variables, &formula.body.clone().negated(), &state);
            let name = &formula.name;
            let place = source.place(formula.span);
            let text = source.quote(formula.span);
            let ending = format!("\n\nThen `{name}` ({place}) is false{values}:\n    {text}");
            (name, ending)
        }
    };
    let mut states = Vec::new();
    model.replay(&trace, &mut |_, wires| {
        states.push(of_lane(&wires[1..=model.instance.atoms], 0));
    });
    let moves = trace
        .moves
        .iter()
        .map(|index| &model.transitions.moves[*index]);
    let mut text = model.cluster(&trace.start);
    for ((number, step), states) in (1..).zip(moves.clone()).zip(states.windows(2)) {
        let gap = if number == 1 { "\n\n" } else { "\n" };
        let head = format!("{number:>3}. {}", model.call(step));
        let effects = model.effects(&states[0], &states[1], goal);
        text += &format!("{gap}{}", list(&head, &effects));
    }
    let sorts = system.vocabulary.sorts.iter().map(|sort| sort.name.clone());
    let steps = moves.map(|transition| {
        (
            system.actions[transition.action].name.clone(),
            transition.arguments.clone(),
        )
    });
    Run {
        about: about.clone(),
        sizes: sorts.zip(model.instance.sizes.iter().copied()).collect(),
        steps: steps.collect(),
        text: text + &ending,
    }
}

impl Model<'_> {
    /// Words such as " for N = n0", with values for which a formula holds in a state.
    fn witnesses(&mut self, variables: &[VariableId], formula: &Formula, state: &[bool]) -> String {
        self.instance.renew_budget();
        let truths: Vec<Bit> = self.instance.truths(variables, formula).unwrap_or_default();
        let wires = self.wires(state);
        let mut rows = self.instance.rows(variables).zip(truths);
        match rows.find(|(_, truth)| truth.read(&wires) != 0) {
            Some((row, _)) if !row.is_empty() => {
                let names = self.instance.system.names_in(formula);
                format!(" for {}", self.bindings(variables, &row, &names))
            }
            Some(_) | None => String::new(),
        }
    }

    fn member(&self, sort: SortId, number: usize) -> String {
        self.instance.system.vocabulary.member(sort, number)
    }

    /// Words such as `N = n0, T = 1`. A variable that is not among the `names` keeps its own.
    fn bindings(
        &self,
        variables: &[VariableId],
        row: &[usize],
        names: &BTreeMap<VariableId, String>,
    ) -> String {
        let bindings = variables.iter().zip(row).map(|(id, value)| {
            let variable = &self.instance.system.vocabulary.variables[*id];
            let name = names.get(id).unwrap_or(&variable.name);
            format!("{name} = {}", self.member(variable.sort, *value))
        });
        bindings.collect::<Vec<_>>().join(", ")
    }

    fn call(&self, step: &Move) -> String {
        let action = &self.instance.system.actions[step.action];
        let arguments = self.bindings(&action.parameters, &step.arguments, &BTreeMap::new());
        format!("{}({arguments})", action.name)
    }

    /// The sorts, the immutable symbols and the quorums.
    fn cluster(&self, state: &[bool]) -> String {
        let instance = &self.instance;
        let system = self.instance.system;
        let sorts = system
            .vocabulary
            .sorts
            .iter()
            .zip(&instance.sizes)
            .enumerate()
            .map(|(id, (sort, size))| {
                let members: Vec<String> = (0..*size).map(|index| self.member(id, index)).collect();
                format!("{} = {{{}}}", sort.name, members.join(","))
            });
        let mut lines = vec![list("sorts", &sorts.collect::<Vec<_>>())];
        for (id, symbol) in system.vocabulary.symbols.iter().enumerate() {
            let rows = instance.symbols[id].rows().filter(|(_, atom)| state[*atom]);
            let atoms: Vec<String> = rows.map(|(row, _)| self.atom(id, &row, "=")).collect();
            if symbol.kind == Kind::Immutable && !atoms.is_empty() {
                lines.push(list("immutable", &atoms));
            }
        }
        for (kind, table) in system.quorums.iter().zip(&instance.quorums) {
            let sets = self.least_quorums(&kind.parameters, table, state);
            lines.push(list(&format!("quorum {}", kind.name), &sets));
        }
        lines.join("\n")
    }

    /// The quorums that include no other, since only those matter.
    fn least_quorums(&self, parameters: &[SortId], table: &Table, state: &[bool]) -> Vec<String> {
        let least = table.rows().filter_map(|(row, atom)| {
            let (set, arguments) = row.split_last()?;
            let includes = |other: usize| other & set == other && state[atom - set + other];
            if !state[atom] || (0..*set).any(includes) {
                return None;
            }
            let nodes: Vec<String> = members(*set).map(|node| self.member(NODE, node)).collect();
            let arguments = parameters
                .iter()
                .zip(arguments)
                .map(|(sort, argument)| self.member(*sort, *argument) + ":");
            Some(format!(
                "{}{{{}}}",
                arguments.collect::<String>(),
                nodes.join(",")
            ))
        });
        least.collect()
    }

    /// The changes of a step. Ghosts are left out, except those that the goal speaks of.
    fn effects(&self, before: &[bool], after: &[bool], goal: &Goal) -> Vec<String> {
        let system = self.instance.system;
        let mut mentioned = Vec::new();
        if let Goal::Broken(index) = goal {
            let formula = &system.invariants[*index].formula.body;
            formula.mentions(&mut |mention| mentioned.push(mention.symbol));
        }
        let mut effects = Vec::new();
        for (id, symbol) in system.vocabulary.symbols.iter().enumerate() {
            if symbol.kind == Kind::Ghost && !mentioned.contains(&id) {
                continue;
            }
            let table = &self.instance.symbols[id];
            let changed = || {
                table
                    .rows()
                    .filter(|(_, atom)| before[*atom] != after[*atom])
            };
            // Of a fact with `..`, only the row that was emitted is shown, and not its whole range.
            let implied: Vec<usize> = changed()
                .flat_map(|(row, _)| implied_atoms(symbol, table, &row))
                .collect();
            for (row, atom) in changed().filter(|(_, atom)| !implied.contains(atom)) {
                let text = self.atom(id, &row, ":=");
                match (symbol.kind, symbol.is_function) {
                    (Kind::Fact, _) => effects.push(format!("emit {text}")),
                    (_, true) => effects.extend(after[atom].then_some(text)),
                    (_, false) => effects.push(format!("{text} := {}", after[atom])),
                }
            }
        }
        effects
    }

    /// A row of a symbol. For a function, `sign` stands before the result.
    fn atom(&self, symbol: SymbolId, row: &[usize], sign: &str) -> String {
        let symbol = &self.instance.system.vocabulary.symbols[symbol];
        let mut values: Vec<String> = symbol
            .columns
            .iter()
            .zip(row)
            .map(|(column, n)| self.member(column.sort, *n))
            .collect();
        let result = values.pop_if(|_| symbol.is_function);
        let mut text = symbol.name.clone();
        if !values.is_empty() {
            text += &format!("({})", values.join(", "));
        }
        result.map_or(text.clone(), |result| format!("{text} {sign} {result}"))
    }
}

/// A heading, with a list after it that goes on in further lines if need be.
fn list(heading: &str, items: &[String]) -> String {
    let mut pieces = vec![format!("{heading}:")];
    pieces.extend(items.iter().map(|item| format!("{item};")));
    let mut text = lines_of(pieces, "         ", WIDTH).join("\n");
    // No punctuation follows the last piece.
    text.pop();
    text
}
