//! Ghosts that stand for a function of a node, where an invariant applies it to a quorum's members.
//!
//! To refute "a quorum has `view(M) <= V`", the prover needs a member with a later view. That view
//! is a new element, for which the formula must be refuted again, and so on without end. A relation
//! `view_above(M, V)` says the same, and asks for no new element (Padon, Losa, Sagiv and Shoham,
//! *Paxos Made EPR*, OOPSLA 2017, §4).

use quorate_proofs::logic::{
    Assigned, Comparison, Formula, Kind, SymbolId, System, Term, Update, VariableId,
};

use super::words::{Letters, Names, comment, declaration, list};
use crate::rewriting::map_leaves;

/// The relation that a function is above a value.
pub(super) struct Ghost {
    pub(super) function: SymbolId,
    pub(super) relation: SymbolId,
}

impl Ghost {
    pub(super) fn new(system: &mut System, function: SymbolId, names: &mut Names) -> Self {
        let mut symbol = system.vocabulary.symbols[function].clone();
        symbol.name = names.fresh(&format!("{}_above", symbol.name));
        (symbol.kind, symbol.is_function) = (Kind::Ghost, false);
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
        let (name, function) = (self.name(system), &system.vocabulary.symbols[self.function]);
        let (sorts, mut letters) = (
            function.columns.iter().map(|it| it.sort),
            Letters::new(system),
        );
        let mut row: Vec<String> = sorts.clone().map(|it| letters.next(it)).collect();
        let sorts: Vec<&str> = sorts.map(|it| &*system.vocabulary.sorts[it].name).collect();
        let function = &function.name;
        let mut text = comment(&format!(
            "The prover copes badly with `{function}` of a quorum's members, so this stands for it."
        ));
        text += &format!("ghost relation {name}({})\n", sorts.join(", "));
        text.extend(self.block(system, "init", &system.init));
        for action in &system.actions {
            text.extend(self.block(system, &format!("before {}", action.name), &action.updates));
        }
        let (atom, bound) = (row.join(", "), row.pop().unwrap_or_default());
        let applied = row.join(", ");
        let meaning = format!("{name}({atom}) <-> {bound} < {function}({applied})");
        text + &declaration(&format!("invariant [{name}]"), &meaning)
            + &list("    using only", &[name])
    }

    /// A block that does to the ghost what some updates do to its function, if they do anything.
    fn block(&self, system: &System, head: &str, updates: &[Update]) -> Option<String> {
        let updates = updates.iter().filter(|it| it.symbol == self.function);
        let statements = updates.filter_map(|update| {
            let Assigned::Term(result) = &update.value else {
                return None;
            };
            let variables = &system.vocabulary.variables;
            let is_taken = |name: &String| {
                update
                    .patterns
                    .iter()
                    .any(|it| variables[*it].name == *name)
            };
            let mut bounds = (1..).map(|count| "X".repeat(count));
            let bound = bounds.find(|it| !is_taken(it))?;
            // No variable of the system has this number, so it can stand for the bound.
            let unused: VariableId = variables.len();
            let name = |it: VariableId| variables.get(it).map_or(&bound, |it| &it.name).clone();
            let (applied, bound) = (
                Term::Apply(self.function, update.arguments.clone()),
                Term::Variable(unused),
            );
            let target = system.text_with(&self.above(&applied, &bound), &name);
            let value = Formula::Compare(Comparison::AtMost, result.clone(), bound).negated();
            let assignment = format!("{target} := {}", system.text_with(&value, &name));
            Some(if update.condition == Formula::TRUE {
                assignment
            } else {
                format!("if {} {{ {assignment} }}", system.text(&update.condition))
            })
        });
        // Several updates of one function stand in branches that exclude each other.
        let statements = statements.collect::<Vec<_>>().join("\n    else ");
        (!statements.is_empty()).then(|| format!("{head} {{ {statements} }}\n"))
    }
}
