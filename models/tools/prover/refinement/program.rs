//! A specification with a [plan](super::query) for each of its guards and updates.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use super::query::{Accuracy, Literal, Operation, Planner, Query, Test, Unbounded};
use crate::logic::{
    Action, Assigned, Formula, Kind, Mention, NODE, NamedFormula, SortId, SymbolId, System, Term,
    Update, VariableId,
};
use crate::source::{Mistake, Span};

#[derive(Debug)]
pub(crate) struct Program {
    pub(super) axioms: Vec<PlannedAxiom>,
    pub(super) init: Vec<PlannedUpdate>,
    pub(super) actions: Vec<PlannedAction>,
    /// The symbols that some guard reads.
    pub(super) guarded: BTreeSet<SymbolId>,
    /// The facts that some safety property has in a premise. Of code that never claims such a fact,
    /// the property promises nothing.
    pub(super) promised: BTreeSet<SymbolId>,
    /// The actions that some step of this process has needed.
    pub(crate) taken: Marks,
}

#[derive(Debug)]
pub(super) struct PlannedAxiom {
    /// The search for values that refute the axiom, or the variable that rules out such a search.
    pub(super) refutation: Result<Query, VariableId>,
    /// The sorts of its variables, other than `node`.
    pub(super) sorts: BTreeSet<SortId>,
    /// The names of its symbols and quorums.
    pub(super) names: BTreeSet<String>,
}

/// A set of small numbers that all threads add to.
#[derive(Debug)]
pub(crate) struct Marks(Vec<AtomicBool>);

#[derive(Debug)]
pub(super) struct PlannedAction {
    /// Finds the parameters for which all guards hold, given the node.
    pub(super) calls: Query,
    pub(super) guards: Vec<Test>,
    pub(super) updates: Vec<PlannedUpdate>,
    pub(super) reads: BTreeSet<SymbolId>,
    /// True if the action only emits facts. More facts never disable an action, so such an action
    /// can be taken whenever it is possible.
    pub(super) only_emits: bool,
}

#[derive(Debug)]
pub(super) struct PlannedUpdate {
    pub(super) symbol: SymbolId,
    /// The node, if the symbol is local.
    pub(super) node: Option<Term>,
    /// The other arguments.
    pub(super) arguments: Vec<Term>,
    pub(super) patterns: Vec<VariableId>,
    pub(super) condition: Test,
    pub(super) effect: Effect,
}

#[derive(Debug)]
pub(super) enum Effect {
    /// Adds the rows of a fact that the query finds.
    Emit(Query),
    /// Sets the result of a function, for the values of the patterns that the query finds.
    Set(Query, Term),
    /// Sets a function to 0 for all values of the patterns, which may be infinitely many.
    Reset,
    /// Assigns a relation: `keeps` tests an old row, and `finds` lists all new rows.
    Assign { keeps: Test, finds: Query },
}

impl Marks {
    /// An empty set of numbers below `count`.
    pub(super) fn new(count: usize) -> Self {
        Self((0..count).map(|_| AtomicBool::new(false)).collect())
    }

    pub(crate) fn has(&self, index: usize) -> bool {
        self.0[index].load(Ordering::Relaxed)
    }

    pub(super) fn mark(&self, index: usize) {
        self.0[index].store(true, Ordering::Relaxed);
    }
}

impl Program {
    /// Fails if a guard or an update speaks of infinitely many values.
    pub(crate) fn new(system: &System) -> Result<Self, Mistake> {
        let actions = system.actions.iter().map(|it| plan_action(system, it));
        let actions: Vec<PlannedAction> = actions.collect::<Result<_, _>>()?;
        let mut promised = BTreeSet::new();
        for safety in system.invariants.iter().filter(|it| it.is_safety) {
            safety.formula.body.mentions(&mut |mention| {
                promised.extend((!mention.is_positive).then_some(mention.symbol));
            });
        }
        promised.retain(|it| system.vocabulary.symbols[*it].kind == Kind::Fact);
        let axioms = system.axioms.iter().map(|it| plan_axiom(system, it));
        Ok(Self {
            axioms: axioms.collect(),
            init: plan_updates(system, &system.init, &[])?,
            guarded: actions.iter().flat_map(|it| it.reads.clone()).collect(),
            promised,
            taken: Marks::new(actions.len()),
            actions,
        })
    }

    /// The sorts of which axioms speak, other than `node`. A sort may occur more than once.
    pub(super) fn sorts_of_axioms(&self) -> impl Iterator<Item = SortId> {
        self.axioms.iter().flat_map(|it| &it.sorts).copied()
    }
}

fn plan_axiom(system: &System, axiom: &NamedFormula) -> PlannedAxiom {
    let vocabulary = &system.vocabulary;
    let mut variables = axiom.variables.clone();
    let mut names = BTreeSet::new();
    axiom.body.visit(true, &mut |part, _| {
        if let Formula::Quantified(binder, bound, _) = part {
            variables.extend(bound);
            let quorums = binder.quorums().iter();
            names.extend(quorums.map(|it| system.quorums[it.kind].name.clone()));
        }
    });
    axiom.body.mentions(&mut |mention| {
        names.insert(vocabulary.symbols[mention.symbol].name.clone());
    });
    let sorts = variables.iter().map(|it| vocabulary.sort_of(*it));
    // The test tries the values that steps use, and so may miss a refutation among the others.
    let planner = Planner::new(vocabulary, &[]);
    let refutation = planner.query(&[(false, &axiom.body)], &axiom.variables, Accuracy::MayMiss);
    PlannedAxiom {
        refutation: refutation.map_err(|Unbounded(variable)| variable),
        sorts: sorts.filter(|sort| *sort != NODE).collect(),
        names,
    }
}

fn plan_action(system: &System, action: &Action) -> Result<PlannedAction, Mistake> {
    let planner = Planner::new(&system.vocabulary, &action.parameters);
    let guards = action.guards.iter().map(|guard| {
        // A guard that is wrongly false rejects a correct step. One that was wrongly true would
        // accept a wrong step.
        let test = planner.test(&guard.formula, Accuracy::MayMiss);
        test.map_err(|it| unbounded(system, guard.span, &it))
    });
    let guards = guards.collect::<Result<_, _>>()?;
    let updates = plan_updates(system, &action.updates, &action.parameters)?;
    let mut reads = BTreeSet::new();
    let mut read = |mention: Mention<'_>| _ = reads.insert(mention.symbol);
    action
        .guards
        .iter()
        .for_each(|it| it.formula.mentions(&mut read));
    let own = action.updates.iter().filter(|it| !is_of_ghost(system, it));
    own.for_each(|it| it.mentions(&mut read));
    Ok(PlannedAction {
        calls: plan_calls(system, action, &[]),
        guards,
        reads,
        only_emits: updates
            .iter()
            .all(|it| matches!(it.effect, Effect::Emit(_))),
        updates,
    })
}

/// Plans the search for the parameters with which all guards hold, except the `waived` ones. Each
/// guard must have a plan of its own.
pub(super) fn plan_calls(system: &System, action: &Action, waived: &[usize]) -> Query {
    let guards = action.guards.iter().enumerate();
    let kept = guards.filter(|(place, _)| !waived.contains(place));
    let literals: Vec<Literal<'_>> = kept.map(|(_, it)| (true, &it.formula)).collect();
    let planner = Planner::new(&system.vocabulary, &action.parameters[..1]);
    let query = planner.query(&literals, &action.parameters, Accuracy::MayMiss);
    query
        .ok()
        .expect("a query that may miss can try values for any parameter")
}

fn is_of_ghost(system: &System, update: &Update) -> bool {
    system.vocabulary.symbols[update.symbol].kind == Kind::Ghost
}

fn plan_updates(
    system: &System,
    updates: &[Update],
    parameters: &[VariableId],
) -> Result<Vec<PlannedUpdate>, Mistake> {
    let own = updates.iter().filter(|it| !is_of_ghost(system, it));
    own.map(|it| plan_update(system, it, parameters)).collect()
}

fn plan_update(
    system: &System,
    update: &Update,
    parameters: &[VariableId],
) -> Result<PlannedUpdate, Mistake> {
    let kind = system.vocabulary.symbols[update.symbol].kind;
    let (node, arguments) = update.arguments.split_at(usize::from(kind == Kind::Local));
    // In `init`, the node is a pattern too. The evaluator gives that pattern its value.
    let mut given = parameters.to_vec();
    given.extend(node.iter().flat_map(Term::variables));
    let mut patterns = update.patterns.clone();
    patterns.retain(|it| !given.contains(it));

    let planner = Planner::new(&system.vocabulary, &given);
    let of_row = Planner::new(&system.vocabulary, &[given, patterns.clone()].concat());
    // An update has no safe direction of error: a row too many and a row too few both give a state
    // that the specification does not reach.
    let exactly = |planner: &Planner<'_>, formula: &Formula| planner.test(formula, Accuracy::Exact);
    let fail = |it: Unbounded| unbounded(system, update.span, &it);
    let effect = match &update.value {
        // An `emit` is the exception: with a row too few, the node only knows less than is true. So
        // it suffices to try the values that the step mentions.
        Assigned::Formula(value) if kind == Kind::Fact => {
            let rows = planner.query(&[(true, value)], &patterns, Accuracy::MayMiss);
            Effect::Emit(rows.map_err(fail)?)
        }
        // A table leaves out the rows whose result is 0, so these need not be listed.
        Assigned::Term(Term::Zero | Term::Value(_, 0)) if !patterns.is_empty() => Effect::Reset,
        Assigned::Term(term) => {
            let rows = planner.query(&[], &patterns, Accuracy::Exact);
            Effect::Set(rows.map_err(fail)?, term.clone())
        }
        Assigned::Formula(value) => Effect::Assign {
            keeps: exactly(&of_row, value).map_err(fail)?,
            finds: if *value == Formula::FALSE {
                vec![Operation::Either(Vec::new())]
            } else {
                planner
                    .query(&[(true, value)], &patterns, Accuracy::Exact)
                    .map_err(fail)?
            },
        },
    };
    Ok(PlannedUpdate {
        symbol: update.symbol,
        node: node.first().cloned(),
        arguments: arguments.to_vec(),
        patterns,
        condition: exactly(&planner, &update.condition).map_err(fail)?,
        effect,
    })
}

fn unbounded(system: &System, span: Span, Unbounded(variable): &Unbounded) -> Mistake {
    span.mistake(format!(
        "refinement would have to try infinitely many values of `{0}` here: limit `{0}` by a local \
         relation or by an equation",
        system.vocabulary.variables[*variable].name
    ))
}
