//! Shows a counterexample to induction as small tables: one for each node, and three for the rest.

use std::collections::BTreeSet;

use quorate_drawing::text::lines_of;

use super::flat_formula::Flat;
use super::lowering::Theory;
use super::obligations::Obligation;
use super::structure::Structure;
use crate::logic::{Kind, NODE, SortId, SymbolId, VariableId};
use crate::report::Counterexample;
use crate::source::Source;

/// The width at which a cell of a table is wrapped.
const CELL_WIDTH: usize = 38;

type Rows = BTreeSet<Vec<usize>>;

/// One line of a table: a name, and the words of the cells before and after the step.
type Line = (String, [Vec<String>; 2]);

impl Counterexample {
    pub(super) fn new(
        source: &Source,
        theory: &Theory,
        obligation: &Obligation<'_>,
        model: &Structure,
    ) -> Self {
        let after = rows_after(&mut theory.clone(), obligation, model);
        let page = Page {
            theory,
            model,
            // The state before `init` is only a device of the prover.
            before: obligation.action.map_or(&after, |_| &model.rows),
            after: &after,
        };
        let sorts = theory.vocabulary.sorts.iter().map(|sort| sort.name.clone());
        Self {
            sizes: sorts.zip(model.sizes.iter().copied()).collect(),
            text: [
                page.heading(source, obligation),
                page.legend(),
                page.tables(),
                advice(obligation).into(),
            ]
            .join("\n\n"),
        }
    }
}

fn rows_after(theory: &mut Theory, obligation: &Obligation<'_>, model: &Structure) -> Vec<Rows> {
    let Some(step) = &obligation.step else {
        return model.rows.clone();
    };
    let of_symbol = |symbol: SymbolId| {
        // The model is only the state before the step. An atom is true afterwards if its
        // precondition is true in the model, so the tables show the step just as the proof has
        // understood it.
        let row = theory.new_row(symbol);
        let is_true = step.precondition(theory, &Flat::Atom(symbol, row.clone()));
        let vocabulary = &theory.vocabulary;
        let choices = model.extensions(vocabulary, &model.constants, &row);
        let found = choices.filter(|values| model.holds(vocabulary, &is_true, values));
        found
            .map(|values| row.iter().map(|variable| values[variable]).collect())
            .collect()
    };
    (0..model.rows.len()).map(of_symbol).collect()
}

fn advice(obligation: &Obligation<'_>) -> &'static str {
    match obligation.action {
        None => "Correct `init`, or weaken the invariant.",
        Some(_) => {
            "The state before the step satisfies all invariants that this proof may use. If the\n\
             protocol can reach it, the action or the formula is wrong. Otherwise, add an\n\
             invariant that rules it out."
        }
    }
}

struct Page<'a> {
    theory: &'a Theory,
    model: &'a Structure,
    before: &'a [Rows],
    after: &'a [Rows],
}

impl Page<'_> {
    fn heading(&self, source: &Source, obligation: &Obligation<'_>) -> String {
        let formula = obligation.formula;
        // The further witnesses are results of functions, which the user's text does not name.
        let witnesses = self.bindings(&obligation.witnesses[..formula.variables.len()]);
        let place = source.place(formula.span);
        let when = match (obligation.action, &obligation.step) {
            (None, _) => "In the initial state".to_owned(),
            (Some(action), step) => {
                let word = if step.is_some() { "After" } else { "Before" };
                format!(
                    "{word} {}({})",
                    action.name,
                    self.bindings(&action.parameters)
                )
            }
        };
        let values = if witnesses.is_empty() { "" } else { " for " };
        format!(
            "{when},\n`{}` ({place}) is false{values}{witnesses}:\n    {}",
            formula.name,
            source.quote(formula.span)
        )
    }

    /// Lists the members of the sorts, which the tables need not all mention.
    fn legend(&self) -> String {
        // The sorts of the quorums follow the specification's own, and are left out.
        let own = self.theory.quorums.first().map(|first| first.sort);
        let sorts = self
            .theory
            .vocabulary
            .sorts
            .iter()
            .enumerate()
            .take(own.unwrap_or(usize::MAX))
            .map(|(id, sort)| {
                let members = (0..self.model.sizes[id])
                    .map(|number| self.member(id, number))
                    .collect::<Vec<_>>()
                    .join(",");
                format!("{} = {{{members}}}", sort.name)
            })
            .collect::<Vec<_>>()
            .join(", ");
        let quorums = own.map_or(
            "",
            |_| "\nA quorum is any set of nodes that the axioms allow.",
        );
        format!(
            "The sorts are {sorts}.\nA relation is false except where a table lists it.{quorums}"
        )
    }

    fn bindings(&self, constants: &[VariableId]) -> String {
        let bindings = constants.iter().map(|constant| {
            let variable = &self.theory.vocabulary.variables[*constant];
            // The model lacks a constant that no formula mentions, and any value will do for it.
            let value = self.model.constants.get(constant).copied().unwrap_or(0);
            format!("{} = {}", variable.name, self.member(variable.sort, value))
        });
        bindings.collect::<Vec<_>>().join(", ")
    }

    fn member(&self, sort: SortId, number: usize) -> String {
        self.theory.vocabulary.member(sort, number)
    }

    fn tables(&self) -> String {
        let nodes = 0..self.model.sizes[NODE];
        let of_node = |node| (self.member(NODE, node), self.lines(Kind::Local, &[node]));
        let mut tables: Vec<(String, Vec<Line>)> = nodes.map(of_node).collect();
        tables.push(("facts".into(), self.lines(Kind::Fact, &[])));
        tables.push(("ghosts".into(), self.lines(Kind::Ghost, &[])));
        let immutable = [self.lines(Kind::Immutable, &[]), self.quorums()].concat();
        tables.push(("immutable".into(), immutable));
        tables.retain(|(_, lines)| !lines.is_empty());
        let names = tables
            .iter()
            .flat_map(|(_, lines)| lines)
            .map(|(name, _)| name.len() + 2);
        let width = names.max().unwrap_or(0).max("immutable".len());
        let tables = tables
            .iter()
            .map(|(title, lines)| table(title, lines, width));
        tables.collect::<Vec<_>>().join("\n\n")
    }

    /// A line for each symbol of a kind, with its rows that begin with `prefix`. A relation that is
    /// false everywhere is left out.
    fn lines(&self, kind: Kind, prefix: &[usize]) -> Vec<Line> {
        let own = self.theory.quorums.first().map(|first| first.member);
        let lines = self
            .theory
            .vocabulary
            .symbols
            .iter()
            .enumerate()
            .take(own.unwrap_or(usize::MAX))
            .filter(|(_, symbol)| symbol.kind == kind)
            .filter_map(|(id, symbol)| {
                let [before, after] = [self.before, self.after].map(|rows| {
                    let rows = rows[id].iter().filter(|row| row.starts_with(prefix));
                    rows.map(|row| self.row(id, row, prefix.len()))
                        .collect::<Vec<_>>()
                });
                let or_false = |words: Vec<String>| {
                    if words.is_empty() {
                        vec!["false".into()]
                    } else {
                        words
                    }
                };
                let cells = if before == after {
                    (!before.is_empty()).then_some([before, Vec::new()])?
                } else if kind == Kind::Fact && !before.is_empty() {
                    // A fact stays true, so only the new ones are worth showing again.
                    let added = after.into_iter().filter(|row| !before.contains(row));
                    let new = ["also".to_owned()].into_iter().chain(added).collect();
                    [before, new]
                } else {
                    [before, after].map(or_false)
                };
                Some((symbol.name.clone(), cells))
            });
        lines.collect()
    }

    /// A true atom, without its first `skipped` arguments.
    fn row(&self, symbol: SymbolId, row: &[usize], skipped: usize) -> String {
        let symbol = &self.theory.vocabulary.symbols[symbol];
        let mut members: Vec<String> = symbol
            .columns
            .iter()
            .zip(row)
            .skip(skipped)
            .map(|(column, n)| self.member(column.sort, *n))
            .collect();
        let result = if symbol.is_function {
            members.pop()
        } else {
            None
        };
        match (members.join(","), result) {
            (arguments, None) if arguments.is_empty() => "true".into(),
            (arguments, None) => format!("({arguments})"),
            (arguments, Some(result)) if arguments.is_empty() => result,
            (arguments, Some(result)) => format!("({arguments})={result}"),
        }
    }

    fn quorums(&self) -> Vec<Line> {
        let vocabulary = &self.theory.vocabulary;
        let lines = self.theory.quorums.iter().map(|quorum| {
            let sets = self.model.rows[quorum.of].iter().map(|row| {
                let members = self.model.rows[quorum.member]
                    .iter()
                    .filter(|membership| membership[1] == row[0])
                    .map(|membership| self.member(NODE, membership[0]))
                    .collect::<Vec<_>>()
                    .join(",");
                match row.len() {
                    1 => format!("{{{members}}}"),
                    _ => format!("{}:{{{members}}}", self.row(quorum.of, row, 1)),
                }
            });
            let sets = Vec::from_iter(sets.collect::<BTreeSet<_>>());
            (
                vocabulary.sorts[quorum.sort].name.clone(),
                [sets, Vec::new()],
            )
        });
        lines.filter(|(_, cells)| !cells[0].is_empty()).collect()
    }
}

fn table(title: &str, lines: &[Line], width: usize) -> String {
    let line = |name: &str, before: &str, after: &str| {
        let text = format!("{name:width$}  {before:CELL_WIDTH$}  {after}");
        text.trim_end().to_owned()
    };
    let has_changed = lines.iter().any(|(_, [_, after])| !after.is_empty());
    let mut text = vec![if has_changed {
        line(title, "before", "after, if changed")
    } else {
        title.into()
    }];
    for (name, cells) in lines {
        let [before, after] = cells
            .each_ref()
            .map(|words| lines_of(words, "", CELL_WIDTH));
        for place in 0..before.len().max(after.len()) {
            let name = if place == 0 {
                format!("  {name}")
            } else {
                String::new()
            };
            let [before, after] =
                [&before, &after].map(|cell| cell.get(place).map_or("", |text| text));
            text.push(line(&name, before, after));
        }
    }
    text.join("\n")
}
