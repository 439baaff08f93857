//! Messages for the author of an external implementation: what a specification expects of a log,
//! and why a step violates the specification.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::LogError;
use crate::logic::{Binder, Formula, Kind, NODE, SymbolId, Update, VariableId};
use crate::refinement::diagnosis::{NearMiss, bindings, near_misses};
use crate::refinement::evaluation::Tables;
use crate::refinement::query::Test;
use crate::refinement::search::{Point, Search};
use crate::refinement::table::{Table, columns};
use crate::refinement::values::{Argument, Value};
use crate::refinement::view::Call;
use crate::source::{Source, Span, SpecificationError};
use crate::specification::Specification;

/// The most results of a function with arguments that are listed.
const ROWS_MAX: usize = 4;

/// The reason why a step is not accepted.
#[derive(Clone, Debug)]
pub struct Explanation {
    /// Each change of the node's state, such as `term 1 → 2` or `loses voted(a, b)`.
    pub changes: Vec<String>,
    /// The effects for which the search has found no actions, such as `set commit(a) = 2`.
    pub unexplained: Vec<String>,
    /// The action that the step was most likely meant to be, and what keeps it from being that.
    pub rule: Rule,
    /// A proved invariant that the new state breaks.
    pub invariant: Option<Rule>,
    /// A fact that the node knows, and that differs in one argument from one that it claims.
    pub similar_fact: Option<String>,
    /// True if the step would be accepted, had the node heard all that the others have said.
    pub needs_unheard_facts: bool,
    /// The name of a fact, if actions do explain the step, but the step must then say that fact.
    pub unsaid_output: Option<String>,
}

/// A part of a specification that a step breaks.
#[derive(Clone, Debug)]
pub struct Rule {
    /// A clause without the step's values, which all steps with the same fault have in common.
    pub cause: String,
    /// Some lines, with an excerpt of the specification and with the step's values.
    pub text: String,
}

/// The comment at the end of each declaration, in the order of its list. A comment may be empty.
#[derive(Clone, Debug)]
pub struct Comments {
    /// Those of the sorts.
    pub sorts: Vec<String>,
    /// Those of the relations, the functions and the facts.
    pub symbols: Vec<String>,
    /// Those of the kinds of quorum.
    pub quorums: Vec<String>,
    /// The statements of `init` that a log can see, as they are written.
    pub init: Vec<String>,
}

/// The words with which a specification describes what a log must give.
///
/// # Errors
///
/// If the text has a mistake.
pub fn comments(specification: &Specification) -> Result<Comments, SpecificationError> {
    let (source, system) = (&specification.source, specification.system()?);
    let of = |spans: &[Span]| {
        spans
            .iter()
            .map(|span| source.comment(*span).into())
            .collect()
    };
    let init = system
        .init
        .iter()
        .filter(|update| system.vocabulary.symbols[update.symbol].kind != Kind::Ghost);
    Ok(Comments {
        sorts: of(&system.places.sorts),
        symbols: of(&system.places.symbols),
        quorums: of(&system.places.quorums),
        init: init.map(|update| source.quote(update.span)).collect(),
    })
}

/// Explains a step for which the first greedy search (see `search.rs`) has failed, after the states
/// in `trail`.
pub(super) fn of(
    source: &Source,
    search: &mut Search<'_, '_>,
    before: &[Table],
    trail: &[Point],
) -> Explanation {
    let nearest = &trail[trail.len() - 1];
    let rule = omitted_effect(source, search, before, nearest)
        .or_else(|| false_guards(source, search, trail, nearest))
        .unwrap_or_else(|| writers(source, search, nearest));
    Explanation {
        changes: changes(search, before),
        unexplained: search.differences(nearest),
        rule,
        invariant: None,
        similar_fact: search.most_similar_fact(nearest),
        needs_unheard_facts: false,
        unsaid_output: None,
    }
}

/// Explains a step that takes a call, but does not say a `row` of one of its outputs.
pub(super) fn of_unsaid_output(
    source: &Source,
    search: &Search<'_, '_>,
    before: &[Table],
    call: &Call,
    fact: SymbolId,
    row: &[Value],
) -> Explanation {
    let system = search.evaluator.system;
    let action = &system.actions[call.action];
    let name = &system.vocabulary.symbols[fact].name;
    let labels: Vec<_> = action
        .updates
        .iter()
        .filter(|update| update.symbol == fact)
        .map(|update| (update.span, "the step does not say this".to_owned()))
        .collect();
    let rule = Rule {
        cause: format!("a step that takes `{}` must say `{name}`", action.name),
        text: format!(
            "The step is like {}:\n{}\n",
            call_text(search, call),
            source.excerpt(system.places.actions[call.action], &labels)
        ),
    };
    let output = search.show(fact, row);
    Explanation {
        changes: changes(search, before),
        unexplained: vec![format!("change its state without saying {output}")],
        rule,
        invariant: None,
        similar_fact: None,
        needs_unheard_facts: false,
        unsaid_output: Some(name.clone()),
    }
}

/// The symbols in which a state differs from the goal.
fn differing(search: &Search<'_, '_>, point: &Point) -> Vec<SymbolId> {
    let system = search.evaluator.system;
    let symbols = system.vocabulary.symbols.iter().enumerate();
    let differing = symbols.filter(|(id, symbol)| match symbol.kind {
        Kind::Local => *point.tables[*id] != search.goal[*id],
        Kind::Fact | Kind::Ghost | Kind::Immutable => point.missing.iter().any(|row| row.0 == *id),
    });
    differing.map(|(id, _)| id).collect()
}

/// The rule for a step that is a possible action, except that it leaves out some assignments.
fn omitted_effect(
    source: &Source,
    search: &Search<'_, '_>,
    before: &[Table],
    nearest: &Point,
) -> Option<Rule> {
    let system = search.evaluator.system;
    let symbols = differing(search, nearest);
    if !nearest.missing.is_empty() || symbols.iter().any(|id| before[*id] != search.goal[*id]) {
        return None;
    }
    let omitted = |call: &Call| {
        let updates = system.actions[call.action].updates.iter();
        updates.filter(|update| symbols.contains(&update.symbol))
    };
    let call = nearest
        .calls
        .iter()
        .rfind(|call| omitted(call).next().is_some())?;
    let name = |update: &Update| &system.vocabulary.symbols[update.symbol].name;
    let labels: Vec<_> = omitted(call)
        .map(|update| {
            (
                update.span,
                format!("the step leaves `{}` as it was", name(update)),
            )
        })
        .collect();
    let action = &system.actions[call.action].name;
    Some(Rule {
        cause: format!("`{action}` also changes `{}`", name(omitted(call).next()?)),
        text: format!(
            "The step is like {}, but it does not do all of that action:\n{}\n",
            call_text(search, call),
            source.excerpt(system.places.actions[call.action], &labels)
        ),
    })
}

/// The rule for a step that would be an action, if not for one or two of its guards.
fn false_guards(
    source: &Source,
    search: &mut Search<'_, '_>,
    trail: &[Point],
    nearest: &Point,
) -> Option<Rule> {
    let system = search.evaluator.system;
    let misses = near_misses(search, trail, nearest);
    // A commit by an old term is like `forget` too, but far more of the guards of `decide` hold.
    let miss = misses.iter().min_by_key(|miss| {
        let guard_count = system.actions[miss.call.action].guards.len();
        (miss.faults(), Reverse(guard_count))
    })?;
    let action = &system.actions[miss.call.action];
    let spans = miss.guards.iter().map(|guard| action.guards[*guard].span);
    let quotes: Vec<String> = spans.clone().map(|span| source.quote(span)).collect();
    let texts = miss.guards.iter().map(|guard| label(search, miss, *guard));
    let labels: Vec<_> = spans.zip(texts).collect();
    Some(Rule {
        cause: format!("`{}` requires `{}`", action.name, quotes.join("` and `")),
        text: format!(
            "The nearest action is {}:\n{}\n",
            call_text(search, &miss.call),
            source.excerpt(system.places.actions[miss.call.action], &labels)
        ),
    })
}

/// The rule for a step that is like no action: the actions that could have each of its effects.
fn writers(source: &Source, search: &Search<'_, '_>, nearest: &Point) -> Rule {
    let system = search.evaluator.system;
    let mut text = "No action comes near. Only these could have such effects:\n".to_owned();
    let mut symbols = Vec::new();
    for id in differing(search, nearest) {
        let actions = system.actions.iter();
        let writers =
            actions.filter(|action| action.updates.iter().any(|update| update.symbol == id));
        let writer_names: Vec<&str> = writers.map(|action| action.name.as_str()).collect();
        let names = if writer_names.is_empty() {
            "none".to_owned()
        } else {
            writer_names.join(", ")
        };
        let comment = match source.comment(system.places.symbols[id]) {
            "" => String::new(),
            comment => format!(" ({comment})"),
        };
        let name = system.vocabulary.symbols[id].name.as_str();
        text += &format!("  on `{name}`{comment}: {names}\n");
        symbols.push(name);
    }
    let cause = format!("no action has this effect on `{}`", symbols.join("` and `"));
    Rule { cause, text }
}

/// The error for a step that takes an action, but does not say the `fact` from which alone the
/// value of the action's `parameter` could be known.
pub(super) fn of_unsaid_value(
    search: &Search<'_, '_>,
    call: &Call,
    parameter: VariableId,
    fact: SymbolId,
) -> LogError {
    let system = search.evaluator.system;
    LogError(format!(
        "the step takes the action `{}`, but does not tell its `{}`: say `{}` in this very step, \
         once for each such action",
        system.actions[call.action].name,
        system.vocabulary.variables[parameter].name,
        system.vocabulary.symbols[fact].name
    ))
}

fn call_text(search: &Search<'_, '_>, call: &Call) -> String {
    let action = &search.evaluator.system.actions[call.action];
    let values = call.arguments.iter().copied();
    let arguments = bindings(search.evaluator, &action.parameters, values);
    format!("{}({})", action.name, arguments.join(", "))
}

fn changes(search: &Search<'_, '_>, before: &[Table]) -> Vec<String> {
    let mut changes = Vec::new();
    let system = search.evaluator.system;
    let symbols = system.vocabulary.symbols.iter().enumerate();
    for (id, symbol) in symbols.filter(|(_, symbol)| symbol.kind == Kind::Local) {
        let (old, new) = (&before[id], &search.goal[id]);
        for (row, is_old) in old.differences(new) {
            let Some((_, arguments)) = row.split_last().filter(|_| symbol.is_function) else {
                let verb = if is_old { "loses" } else { "gains" };
                changes.push(format!("{verb} {}", search.show(id, row)));
                continue;
            };
            // A function that has a row in both states differs in two rows.
            if is_old || !old.has(arguments) {
                let was = search.show(id, &[arguments, &[old.result(arguments)]].concat());
                let sort = columns(symbol)[arguments.len()].sort;
                changes.push(format!(
                    "{was} → {}",
                    search.evaluator.show(sort, new.result(arguments))
                ));
            }
        }
    }
    changes
}

/// Says why a guard is false: the guard with its values, and the parts of the state that it reads.
fn label(search: &mut Search<'_, '_>, miss: &NearMiss, guard: usize) -> String {
    let system = search.evaluator.system;
    let action = &system.actions[miss.call.action];
    let formula = &action.guards[guard].formula;
    let tables = &miss.point.tables;
    search.bind(&miss.call);
    let written = system.names_in(formula);
    let with_values = |variable| match action
        .parameters
        .iter()
        .position(|parameter| *parameter == variable)
    {
        Some(place) => {
            let sort = system.vocabulary.sort_of(variable);
            search.evaluator.show(sort, miss.call.arguments[place])
        }
        None => written[&variable].clone(),
    };
    // The text does not write the "for all" of a variable in upper case.
    let text = match formula {
        Formula::Quantified(Binder::Forall, _, body) => system.text_with(body, &with_values),
        whole @ (Formula::Atom(..)
        | Formula::Compare(..)
        | Formula::Not(_)
        | Formula::And(_)
        | Formula::Or(_)
        | Formula::Quantified(..)) => system.text_with(whole, &with_values),
    };

    let test = &search.program.actions[miss.call.action].guards[guard];
    let mut values = String::new();
    let mut reasons = results_in(search, formula, tables);
    let evaluator = &mut *search.evaluator;
    if let (Formula::Quantified(Binder::Forall, variables, _), Test::Not(counterexample)) =
        (formula, test)
    {
        // The search for a counterexample leaves its values in the variables.
        evaluator.holds(counterexample, tables);
        let found = variables.iter().map(|variable| evaluator.values[*variable]);
        values = format!(" for {}", bindings(evaluator, variables, found).join(", "));
    } else if let Test::Members(quorum, node, body) = test
        && let Some(quorum) = evaluator.quorum(quorum, tables)
    {
        let nodes = evaluator.satisfying(quorum.voters(), *node, body, tables);
        let names: Vec<String> = nodes
            .iter()
            .map(|node| evaluator.show(NODE, node.value()))
            .collect();
        reasons.push(format!(
            "the node knows that only of {{{}}}",
            names.join(", ")
        ));
    } else if let Formula::Atom(id, _) = formula
        && system.vocabulary.symbols[*id].kind == Kind::Fact
    {
        reasons.push("the node has not heard that".to_owned());
    }
    let joint = if reasons.is_empty() { "" } else { "; " };
    format!("{text} is false{values}{joint}{}", reasons.join(", "))
}

/// The results of the local functions that a formula reads.
pub(super) fn results_in(
    search: &Search<'_, '_>,
    formula: &Formula,
    tables: &Tables,
) -> Vec<String> {
    let mut read = BTreeSet::new();
    formula.mentions(&mut |mention| _ = read.insert(mention.symbol));
    let mut rows = Vec::new();
    for id in read {
        let (symbol, table) = (&search.evaluator.system.vocabulary.symbols[id], &tables[id]);
        if symbol.kind != Kind::Local || !symbol.is_function {
            continue;
        }
        if columns(symbol).len() == 1 {
            rows.push(search.show(id, &[table.result(&[])]));
        } else if table.len() <= ROWS_MAX {
            rows.extend(table.rows().map(|row| search.show(id, row)));
        }
    }
    rows
}
