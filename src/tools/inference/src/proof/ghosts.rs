//! Ghosts (history variables) that stand for a function of a node, where an invariant applies it to
//! a quorum's members.
//!
//! To refute "a quorum has `view(M) <= V`", the prover needs a member with a later view. That view
//! is a new element, for which the formula must be refuted again, and so on without end. A relation
//! `view_above(M, V)` says the same, and asks for no new element (Padon, Losa, Sagiv and Shoham,
//! *Paxos Made EPR*, OOPSLA 2017, §4).

use quorate_prover::toolkit::{
    Assigned, Comparison, Formula, Kind, SymbolId, System, Term, Update, VariableId,
};

use super::formatting::{Letters, Names, comment, declaration, list};
use crate::rewriting::{at_most, map_leaves};

/// The relation that a function is above a value.
pub(super) struct Ghost {
    pub(super) function: SymbolId,
    relation: SymbolId,
}

impl Ghost {
    pub(super) fn new(system: &mut System, function: SymbolId, names: &mut Names) -> Self {
        let mut symbol = system.vocabulary.symbols[function].clone();
        symbol.name = names.fresh(&format!("{}_above", symbol.name));
        symbol.kind = Kind::Ghost;
        symbol.is_function = false;
        system.vocabulary.symbols.push(symbol);
        Self {
            function,
            relation: system.vocabulary.symbols.len() - 1,
        }
    }

    /// True if the ghost should take the place of `applied` where that is compared with `other`.
    /// Two functions of one node are compared as they are.
    pub(super) fn stands_for(&self, applied: &Term, other: &Term) -> bool {
        let is_of_same_node =
            matches!(other, Term::Apply(..)) && other.variables().is_subset(&applied.variables());
        matches!(applied, Term::Apply(function, _) if *function == self.function)
            && !is_of_same_node
    }

    /// The formula `bound < applied` by the ghost, where `applied` is a result of its function.
    pub(super) fn above(&self, applied: &Term, bound: &Term) -> Formula {
        let row = if let Term::Apply(_, row) = applied {
            row.as_slice()
        } else {
            &[]
        };
        Formula::Atom(self.relation, row.iter().chain([bound]).cloned().collect())
    }

    /// Says each `function(..) <= X` of a formula by the ghost.
    pub(super) fn rewrite(&self, formula: &Formula) -> Formula {
        map_leaves(formula, &|leaf| {
            let Formula::Compare(Comparison::AtMost, applied, bound) = leaf else {
                return None;
            };
            self.stands_for(applied, bound)
                .then(|| self.above(applied, bound).negated())
        })
    }

    pub(super) fn name<'s>(&self, system: &'s System) -> &'s str {
        &system.vocabulary.symbols[self.relation].name
    }

    /// The declaration, the updates, and the invariant that says what the ghost means.
    pub(super) fn text(&self, system: &System) -> String {
        let name = self.name(system);
        let function = &system.vocabulary.symbols[self.function];
        let mut letters = Letters::new(system);
        let mut sorts = Vec::new();
        let mut row = Vec::new();
        for column in &function.columns {
            sorts.push(system.vocabulary.sorts[column.sort].name.as_str());
            row.push(letters.next(column.sort));
        }
        let function = &function.name;
        let mut text = comment(&format!(
            "The prover copes badly with `{function}` of a quorum's members, so this stands for it."
        ));
        text += &format!("ghost relation {name}({})\n", sorts.join(", "));
        text.extend(self.block(system, "init", &system.init));
        for action in &system.actions {
            text.extend(self.block(system, &format!("before {}", action.name), &action.updates));
        }
        let atom = format!("{name}({})", row.join(", "));
        let bound = row.pop().unwrap_or_default();
        let meaning = format!("{atom} <-> {bound} < {function}({})", row.join(", "));
        text += &declaration(&format!("invariant [{name}]"), &meaning);
        text + &list("    using only", &[name])
    }

    /// A block that does to the ghost what some updates do to its function, if they do anything.
    fn block(&self, system: &System, head: &str, updates: &[Update]) -> Option<String> {
        let own = updates
            .iter()
            .filter(|update| update.symbol == self.function);
        let statements: Vec<String> = own
            .filter_map(|update| self.statement(system, update))
            .collect();
        // Several updates of one function stand in branches that exclude each other.
        let body = statements.join("\n    else ");
        (!body.is_empty()).then(|| format!("{head} {{ {body} }}\n"))
    }

    /// For the update `view(n) := v`, the statement `view_above(n, X) := X < v`.
    fn statement(&self, system: &System, update: &Update) -> Option<String> {
        let Assigned::Term(result) = &update.value else {
            return None;
        };
        let variables = &system.vocabulary.variables;
        let is_taken = |name: &str| {
            update
                .patterns
                .iter()
                .any(|pattern| variables[*pattern].name == name)
        };
        let mut names = (1..).map(|count| "X".repeat(count));
        let name_of_bound = names.find(|name| !is_taken(name))?;
        // No variable of the system has this number, so it can stand for the bound.
        let bound = Term::Variable(variables.len());
        let name = |id: VariableId| match variables.get(id) {
            Some(variable) => variable.name.clone(),
            None => name_of_bound.clone(),
        };
        let applied = Term::Apply(self.function, update.arguments.clone());
        let target = system.text_with(&self.above(&applied, &bound), &name);
        let value = system.text_with(&at_most(result, &bound).negated(), &name);
        Some(if update.condition == Formula::TRUE {
            format!("{target} := {value}")
        } else {
            let condition = system.text(&update.condition);
            format!("if {condition} {{ {target} := {value} }}")
        })
    }
}
