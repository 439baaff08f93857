//! A specification with a [query plan](super::query) for each of its guards and updates.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use super::outputs::{self, variables_of};
use super::query::{Accuracy, Cell, Limits, Literal, Operation, Planner, Query, Test, Unbounded};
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
    /// the property guarantees nothing.
    pub(super) safety_facts: BTreeSet<SymbolId>,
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
    /// The parameters on which the updates depend. The others are only witnesses for the guards.
    pub(super) effective: Vec<VariableId>,
    /// Finds those witnesses, given the node and the effective parameters.
    pub(super) witnesses: Query,
    /// Finds each value of the only effective parameter once, if the others are witnesses.
    pub(super) effects: Option<Query>,
    /// A parameter that may have any value, which only one fact then tells, and that fact. An
    /// example is the command of a proposal.
    pub(super) free_choice: Option<(VariableId, SymbolId)>,
    /// The facts that a logged step must say if it takes this action: see `outputs.rs`.
    pub(super) outputs: BTreeSet<SymbolId>,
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
    /// Assigns a relation. Of the infinitely many rows that this may concern, only two finite sets
    /// can change: `removes` finds the true rows that become false, and `adds` those that become
    /// true if they are false.
    Assign { removes: Query, adds: Query },
}

impl PlannedUpdate {
    /// True if an operation scans the very rows that the update concerns.
    pub(super) fn is_scanned_by(&self, operation: &Operation) -> bool {
        let is_same = |(cell, argument): (&Cell, &Term)| match cell {
            Cell::Binds(variable) => *argument == Term::Variable(*variable),
            Cell::Fits(term) => argument == term,
        };
        matches!(operation, Operation::Scan { symbol, cells, .. }
            if *symbol == self.symbol && cells.iter().zip(&self.arguments).all(is_same))
    }

    pub(super) fn is_emit(&self) -> bool {
        matches!(self.effect, Effect::Emit(_))
    }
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
        let mut safety_facts = BTreeSet::new();
        for safety in system
            .invariants
            .iter()
            .filter(|invariant| invariant.is_safety)
        {
            safety.formula.body.mentions(&mut |mention| {
                safety_facts.extend((!mention.is_positive).then_some(mention.symbol));
            });
        }
        safety_facts.retain(|symbol| system.vocabulary.symbols[*symbol].kind == Kind::Fact);
        let actions: Vec<PlannedAction> = system
            .actions
            .iter()
            .map(|action| plan_action(system, action, &safety_facts))
            .collect::<Result<_, _>>()?;
        let axioms = system.axioms.iter().map(|axiom| plan_axiom(system, axiom));
        Ok(Self {
            axioms: axioms.collect(),
            init: plan_updates(system, &system.init, &[])?,
            guarded: actions
                .iter()
                .flat_map(|action| action.reads.clone())
                .collect(),
            safety_facts,
            taken: Marks::new(actions.len()),
            actions,
        })
    }

    /// The sorts of which axioms speak, other than `node`. A sort may occur more than once.
    pub(super) fn sorts_of_axioms(&self) -> impl Iterator<Item = SortId> {
        self.axioms.iter().flat_map(|axiom| &axiom.sorts).copied()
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
            names.extend(quorums.map(|quorum| system.quorums[quorum.kind].name.clone()));
        }
    });
    axiom.body.mentions(&mut |mention| {
        names.insert(vocabulary.symbols[mention.symbol].name.clone());
    });
    let sorts = variables
        .iter()
        .map(|variable| vocabulary.sort_of(*variable));
    // The test tries the values that steps use, and so may miss a refutation among the others.
    let planner = Planner::new(vocabulary, &[]);
    let refutation = planner.query(&[(false, &axiom.body)], &axiom.variables, Accuracy::MayMiss);
    PlannedAxiom {
        refutation: refutation.map_err(|Unbounded(variable)| variable),
        sorts: sorts.filter(|sort| *sort != NODE).collect(),
        names,
    }
}

fn plan_action(
    system: &System,
    action: &Action,
    safety_facts: &BTreeSet<SymbolId>,
) -> Result<PlannedAction, Mistake> {
    let planner = Planner::new(&system.vocabulary, &action.parameters);
    let guards = action
        .guards
        .iter()
        .map(|guard| {
            // A guard that is wrongly false rejects a correct step. One that was wrongly true would
            // accept a wrong step.
            let test = planner.test(&guard.formula, Accuracy::MayMiss);
            test.map_err(|error| unbounded(system, guard.span, &error))
        })
        .collect::<Result<_, _>>()?;
    let updates = plan_updates(system, &action.updates, &action.parameters)?;
    let mut reads = BTreeSet::new();
    let mut read = |mention: Mention<'_>| _ = reads.insert(mention.symbol);
    action
        .guards
        .iter()
        .for_each(|guard| guard.formula.mentions(&mut read));
    let own = action
        .updates
        .iter()
        .filter(|update| !is_of_ghost(system, update));
    own.for_each(|update| update.mentions(&mut read));
    let effective = effective_parameters(system, action);
    Ok(PlannedAction {
        calls: plan_calls(system, action, &[]),
        guards,
        reads,
        only_emits: updates.iter().all(PlannedUpdate::is_emit),
        witnesses: plan_parameters(system, action, &[], &effective),
        effects: plan_effects(system, action, &effective),
        free_choice: free_choice(system, action),
        outputs: outputs::of(system, action, safety_facts),
        effective,
        updates,
    })
}

fn effective_parameters(system: &System, action: &Action) -> Vec<VariableId> {
    let own = action
        .updates
        .iter()
        .filter(|update| !is_of_ghost(system, update));
    let read: BTreeSet<VariableId> = own.flat_map(variables_of).collect();
    let parameters = action.parameters.iter().copied();
    parameters
        .filter(|parameter| read.contains(parameter))
        .collect()
}

fn plan_effects(system: &System, action: &Action, effective: &[VariableId]) -> Option<Query> {
    let mut chosen = effective
        .iter()
        .filter(|parameter| **parameter != action.parameters[0]);
    let only = *chosen
        .next()
        .filter(|_| chosen.next().is_none() && action.parameters.len() > 2)?;
    Some(vec![
        Operation::Try(only, Limits::default()),
        Operation::Filter(Test::HasSolution(plan_parameters(
            system,
            action,
            &[],
            effective,
        ))),
    ])
}

fn free_choice(system: &System, action: &Action) -> Option<(VariableId, SymbolId)> {
    let vocabulary = &system.vocabulary;
    action.parameters.iter().find_map(|parameter| {
        let sort = vocabulary.sort_of(*parameter);
        let mut guards = action.guards.iter();
        let is_free = !guards.any(|guard| guard.formula.free_variables().contains(parameter));
        let mut readers = action.updates.iter().filter(|update| {
            !is_of_ghost(system, update) && variables_of(update).contains(parameter)
        });
        let only = readers.next().filter(|_| readers.next().is_none())?;
        let is_always_emitted = vocabulary.symbols[only.symbol].kind == Kind::Fact
            && only.path().is_empty()
            && only.is_always_true();
        let is_unordered = sort != NODE && !vocabulary.sorts[sort].is_ordered;
        (is_free && is_always_emitted && is_unordered).then_some((*parameter, only.symbol))
    })
}

/// Plans the search for the parameters with which all guards hold, except the `waived` ones. Each
/// guard must have a plan of its own.
pub(super) fn plan_calls(system: &System, action: &Action, waived: &[usize]) -> Query {
    plan_parameters(system, action, waived, &[])
}

/// As [`plan_calls`], if some parameters are `given` besides the node.
fn plan_parameters(
    system: &System,
    action: &Action,
    waived: &[usize],
    given: &[VariableId],
) -> Query {
    let guards = action.guards.iter().enumerate();
    let kept = guards.filter(|(place, _)| !waived.contains(place));
    let literals: Vec<Literal<'_>> = kept.map(|(_, guard)| (true, &guard.formula)).collect();
    let planner = Planner::new(
        &system.vocabulary,
        &[&action.parameters[..1], given].concat(),
    );
    let mut query = planner
        .query(&literals, &action.parameters, Accuracy::MayMiss)
        .ok()
        .expect("a query that may miss can try values for any parameter");
    for operation in &mut query {
        if let Operation::Scan { is_choice, .. } = operation {
            *is_choice = true;
        }
    }
    query
}

fn is_of_ghost(system: &System, update: &Update) -> bool {
    system.vocabulary.symbols[update.symbol].kind == Kind::Ghost
}

fn plan_updates(
    system: &System,
    updates: &[Update],
    parameters: &[VariableId],
) -> Result<Vec<PlannedUpdate>, Mistake> {
    let own = updates.iter().filter(|update| !is_of_ghost(system, update));
    own.map(|update| plan_update(system, update, parameters))
        .collect()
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
    patterns.retain(|pattern| !given.contains(pattern));

    let planner = Planner::new(&system.vocabulary, &given);
    // An update has no safe direction of error: a row too many and a row too few both give a state
    // that the specification does not reach.
    let exactly = |literals: &[Literal<'_>]| planner.query(literals, &patterns, Accuracy::Exact);
    let fail = |error: Unbounded| unbounded(system, update.span, &error);
    let effect = match &update.value {
        // An `emit` is the exception: with a row too few, the node only knows less than is true. So
        // it suffices to try the values that the step mentions.
        Assigned::Formula(value) if kind == Kind::Fact => {
            let rows = planner.query(&[(true, value)], &patterns, Accuracy::MayMiss);
            Effect::Emit(rows.map_err(fail)?)
        }
        // A table leaves out the rows whose result is 0, so these need not be listed.
        Assigned::Term(Term::Zero | Term::Value(_, 0)) if !patterns.is_empty() => Effect::Reset,
        Assigned::Term(term) => Effect::Set(exactly(&[]).map_err(fail)?, term.clone()),
        Assigned::Formula(value) => {
            // `log(n, K) := log(n, K) & K < i | K = i` then removes the rows from `i` on, and adds
            // one. Neither query looks at the rest of the log.
            let row = Formula::Atom(update.symbol, update.arguments.clone());
            let [if_true, if_false] = [true, false].map(|truth| value.assuming(&row, truth));
            Effect::Assign {
                removes: exactly(&[(true, &row), (false, &if_true)]).map_err(fail)?,
                adds: if if_false == Formula::FALSE {
                    vec![Operation::Either(Vec::new())]
                } else {
                    exactly(&[(true, &if_false)]).map_err(fail)?
                },
            }
        }
    };
    let condition = planner.test(&update.condition, Accuracy::Exact);
    Ok(PlannedUpdate {
        symbol: update.symbol,
        node: node.first().cloned(),
        arguments: arguments.to_vec(),
        patterns,
        condition: condition.map_err(fail)?,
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
