//! Checks the logged steps of an external implementation against a specification. The command
//! `conform` reads logs for this module.
//!
//! A [`Judge`] keeps each node's local state and the facts that the node knows. A *fact* is
//! something that a message says, such as a vote: a node *says* facts by sending, and *hears* them
//! by receiving. The judge asks the same search as a [`Refinement`](crate::Refinement) whether
//! actions explain a step. Three things differ:
//!
//! - A program's log may have thousands of entries. So the search first tries only the values that
//!   the step itself mentions, and its cost depends on what the step changes.
//! - A search that fails does not yet show a violation. The step is *refused*, that is, reported as
//!   a violation, only if its new state breaks a proved invariant (`invariants.rs`), if
//!   `relaxation.rs` proves that no actions explain it, or if the search has tried all states.
//! - A step is also refused if it leaves out a fact that only the log can tell (`outputs.rs`).

mod coverage;
mod explanation;
mod immutables;
mod interpreter;
mod invariants;

use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_machine::{NodeId, NodeSet};

use super::diagnosis;
use super::evaluation::{Evaluator, FEW_ROWS, Immutables};
use super::program::Program;
use super::relaxation::{Prospect, prospect};
use super::search::{Point, Search};
use super::table::{Table, columns};
use super::values::{Quorum, Value};
use crate::logic::{Invariant, Kind, SortId, SymbolId, System};
use crate::source::SpecificationError;
use crate::specification::Specification;
use coverage::Coverage;
pub use explanation::{Comments, Explanation, Rule, comments};
use immutables::{Given, Named};
pub use interpreter::{FalseGuard, Interpreter};

/// A row of a relation or a fact, or the arguments and the result of a function. The row of a local
/// symbol leaves out the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Atom {
    /// An index into the symbols of [`Judge::system`].
    pub symbol: SymbolId,
    /// One value for each column. A node is its index, and a value of an enumeration its position.
    pub values: Vec<Value>,
}

/// A change of a node's local state.
#[derive(Clone, Debug)]
pub enum Edit {
    /// Removes all rows of a symbol. A relation is then false everywhere, and a function is 0.
    Clear(SymbolId),
    /// Makes a row of a relation true, or gives a function a result.
    Add(Atom),
    /// Makes a row false. It must be true.
    Remove(Atom),
}

/// All that one node does with one input.
#[derive(Clone, Debug)]
pub struct Step {
    /// The node that takes the step.
    pub node: NodeId,
    /// True if `edits` apply to the initial state, and not to the node's current one.
    pub is_restart: bool,
    /// The facts that the node receives.
    pub hears: Vec<Atom>,
    /// The changes of its state, in their order.
    pub edits: Vec<Edit>,
    /// The facts that it claims.
    pub says: Vec<Atom>,
}

/// The reason why a step is not accepted. The run cannot go on after it.
#[derive(Debug)]
pub enum Objection {
    /// The step cannot be judged, because the log has a mistake.
    Mistake(LogError),
    /// No actions of the specification explain the step.
    Refused(Box<Explanation>),
    /// The search has neither found such actions, nor shown that there are none.
    GaveUp(Box<Explanation>),
}

/// A mistake in a log, as opposed to one in the program that wrote it. Prints as a sentence that
/// says what to change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct LogError(String);

impl From<LogError> for Objection {
    fn from(mistake: LogError) -> Self {
        Self::Mistake(mistake)
    }
}

/// Prints a value of a sort as the log writes it, or returns `None` to print it as a number.
pub type Names<'a> = &'a dyn Fn(SortId, Value) -> Option<String>;

/// The judge of one log, which may have several runs.
pub struct Judge<'a> {
    specification: &'a Specification,
    system: &'a System,
    program: &'a Program,
    /// True if each fact reaches all nodes as soon as it is said.
    pub hears_everything: bool,
    given: Given,
    /// The local state and the known facts of each node that has taken a step in this run.
    nodes: BTreeMap<NodeId, Vec<Table>>,
    /// The facts that any node has said in this run.
    said: Vec<Table>,
    /// The actions and the facts of this run.
    run: Coverage<'a>,
    /// Those of all runs.
    log: Coverage<'a>,
}

/// One step, as the tables between which the search must find a way.
struct Problem<'p> {
    node: NodeId,
    before: Vec<Table>,
    /// The new local state, and those of the step's claims that the node did not know yet.
    goal: Vec<Table>,
    /// All of its claims.
    says: &'p [Atom],
    /// The values that the step mentions.
    samples: Vec<(SortId, Value)>,
    immutables: &'p dyn Immutables,
}

impl<'a> Judge<'a> {
    /// A judge that has seen no run yet.
    ///
    /// # Errors
    ///
    /// If the specification has a mistake, or has an axiom that no log can show to be true.
    pub fn new(specification: &'a Specification) -> Result<Self, SpecificationError> {
        let (system, program) = (specification.system()?, specification.program()?);
        let source = &specification.source;
        let mut axioms = system.axioms.iter().zip(&program.axioms);
        if let Some((axiom, _)) = axioms.find(|(_, planned)| planned.refutation.is_err()) {
            let message = format!(
                "{}.spec cannot judge a log: its axiom `{}` says that some value exists among \
                 infinitely many, which no log can show. Name that value by an immutable function \
                 or constant.",
                source.name, axiom.name
            );
            return Err(source.error(axiom.span.mistake(message)));
        }
        Ok(Self {
            specification,
            system,
            program,
            hears_everything: false,
            given: Given::new(system, NodeSet::EMPTY),
            nodes: BTreeMap::new(),
            said: blank(system),
            run: Coverage::new(system, program),
            log: Coverage::new(system, program),
        })
    }

    /// The sorts, the symbols and the actions of the specification.
    pub fn system(&self) -> &'a System {
        self.system
    }

    /// Begins a run of so many nodes, each in the initial state. There may be at most 64.
    pub fn begin(&mut self, node_count: usize) {
        self.given = Given::new(self.system, NodeSet::first(node_count));
        self.nodes.clear();
        self.said = blank(self.system);
        self.run = Coverage::new(self.system, self.program);
    }

    /// Makes a row of an immutable relation true, or gives an immutable function a result.
    ///
    /// # Errors
    ///
    /// If that contradicts what an earlier line has given or has relied on.
    pub fn give(&mut self, atom: &Atom) -> Result<(), LogError> {
        self.given.add(self.system, atom)
    }

    /// Tells which sets of nodes form a kind of quorum, for some arguments.
    ///
    /// # Errors
    ///
    /// As [`Self::give`].
    pub fn give_quorum(
        &mut self,
        kind: usize,
        arguments: &[Value],
        quorum: Quorum,
    ) -> Result<(), LogError> {
        self.given.add_quorum(self.system, kind, arguments, quorum)
    }

    /// Judges the next step of the run. Returns the indices of the actions that explain it.
    ///
    /// # Errors
    ///
    /// If the step is not accepted. The node's state is then the one that the step claims.
    pub fn step(&mut self, step: &Step, names: Names<'_>) -> Result<Vec<usize>, Objection> {
        let known = self.nodes.remove(&step.node);
        let immutables = self.given.named(self.system, names);
        let mut problem = self.problem(step, known, &immutables)?;
        let verdict = self.explain(&problem);
        let actions = verdict.map(|end| {
            problem.before = end.tables.into_iter().map(Rc::unwrap_or_clone).collect();
            let is_claimed = |action: &usize| {
                let mut updates = self.program.actions[*action].updates.iter();
                updates.any(|update| step.says.iter().any(|fact| fact.symbol == update.symbol))
            };
            for action in &end.emitters {
                self.run.is_taken[*action] = true;
                self.log.is_taken[*action] = true;
            }
            let calls = end.calls.iter().map(|call| call.action);
            calls
                .chain(end.emitters.into_iter().filter(is_claimed))
                .collect::<Vec<_>>()
        });
        let Problem {
            mut before, goal, ..
        } = problem;
        // The goal's tables are equal to those of the search, and their copies share more pages.
        for (id, table) in goal.into_iter().enumerate() {
            if self.system.vocabulary.symbols[id].kind == Kind::Local {
                before[id] = table;
            }
        }
        self.nodes.insert(step.node, before);
        for action in actions.iter().flatten() {
            self.run.is_taken[*action] = true;
            self.log.is_taken[*action] = true;
        }
        self.publish(&step.says);
        actions
    }

    /// Makes some facts available to be heard.
    fn publish(&mut self, facts: &[Atom]) {
        for fact in facts {
            self.run.is_said[fact.symbol] = true;
            self.log.is_said[fact.symbol] = true;
            if learn(self.system, &mut self.said, fact) && self.hears_everything {
                for tables in self.nodes.values_mut() {
                    learn(self.system, tables, fact);
                }
            }
        }
    }

    /// The state of a node before its first step.
    fn initial(&self, node: NodeId, immutables: &dyn Immutables) -> Result<Vec<Table>, Objection> {
        let goal = blank(self.system);
        let mut evaluator = Evaluator::new(self.system, immutables, self.given.nodes, Vec::new());
        let point = Search::new(self.program, &mut evaluator, node, &goal).initial();
        self.given.check_complete(&evaluator)?;
        let tables = point.tables.into_iter().map(Rc::unwrap_or_clone).collect();
        Ok(if self.hears_everything {
            self.with_all_facts(tables)
        } else {
            tables
        })
    }

    fn with_all_facts(&self, mut tables: Vec<Table>) -> Vec<Table> {
        for (table, said) in tables.iter_mut().zip(&self.said) {
            said.rows().for_each(|row| table.insert(row));
        }
        tables
    }

    /// Lets the node hear, and works out where the step claims to end. `known` is its state.
    fn problem<'p>(
        &self,
        step: &'p Step,
        known: Option<Vec<Table>>,
        immutables: &'p Named<'_>,
    ) -> Result<Problem<'p>, Objection> {
        let system = self.system;
        let symbols = &system.vocabulary.symbols;
        let mistake = |words: &str, atom: &Atom, rest: &str| {
            let evaluator = Evaluator::new(system, immutables, self.given.nodes, Vec::new());
            let atom = evaluator.show_row(step.node, atom.symbol, &atom.values);
            Objection::Mistake(LogError(format!("{words} {atom}, {rest}")))
        };
        let mut before = known.map_or_else(|| self.initial(step.node, immutables), Ok)?;
        for fact in &step.hears {
            let is_said =
                self.said[fact.symbol].implies(columns(&symbols[fact.symbol]), &fact.values);
            if learn(system, &mut before, fact) && !is_said {
                let rest = "which no earlier step has said: map a message to the same facts where \
                            it is sent and where it is received";
                return Err(mistake("the node hears", fact, rest));
            }
        }
        let initial = step
            .is_restart
            .then(|| self.initial(step.node, immutables))
            .transpose()?;
        let old = symbols.iter().zip(initial.as_ref().unwrap_or(&before));
        let mut goal: Vec<Table> = old
            .map(|(symbol, table)| match symbol.kind {
                Kind::Local => table.clone(),
                Kind::Fact | Kind::Ghost | Kind::Immutable => Table::new(symbol),
            })
            .collect();
        for edit in &step.edits {
            match edit {
                Edit::Clear(id) => goal[*id] = Table::new(&symbols[*id]),
                Edit::Add(Atom { symbol, values }) => match values.split_last() {
                    Some((result, arguments)) if symbols[*symbol].is_function => {
                        goal[*symbol].set(arguments, *result);
                    }
                    Some(_) | None => goal[*symbol].insert(values),
                },
                Edit::Remove(atom) if goal[atom.symbol].has(&atom.values) => {
                    goal[atom.symbol].remove(&atom.values);
                }
                Edit::Remove(atom) => {
                    return Err(mistake(
                        "the step removes",
                        atom,
                        "which the state does not have",
                    ));
                }
            }
        }
        for Atom { symbol, values } in &step.says {
            if !before[*symbol].implies(columns(&symbols[*symbol]), values) {
                goal[*symbol].insert(values);
            }
        }
        Ok(Problem {
            node: step.node,
            says: &step.says,
            samples: samples(system, &step.hears, &before, &goal),
            before,
            goal,
            immutables,
        })
    }

    /// An evaluator that tries only the values of the step.
    fn narrow<'e>(&'e self, problem: &'e Problem<'_>) -> Evaluator<'e> {
        let nodes = self.given.nodes;
        let mut evaluator = Evaluator::new(self.system, problem.immutables, nodes, Vec::new());
        evaluator.add_to_domains(&problem.samples);
        evaluator.is_narrow = true;
        evaluator
    }

    /// An evaluator that tries all values which the node knows, and these further `samples`.
    fn wide<'e>(
        &'e self,
        problem: &'e Problem<'_>,
        samples: &'e [(SortId, Value)],
    ) -> Evaluator<'e> {
        let tables = vec![&*problem.before, &*problem.goal, &*self.given.tables];
        let mut evaluator =
            Evaluator::new(self.system, problem.immutables, self.given.nodes, tables);
        evaluator.add_to_domains(samples);
        evaluator
    }

    /// Searches for the actions of a step, by ever slower means.
    fn explain(&self, problem: &Problem<'_>) -> Result<Point, Objection> {
        let Problem {
            node, before, goal, ..
        } = problem;
        let mut narrow = self.narrow(problem);
        self.check_axioms(&mut narrow)?;
        let mut search = Search::new(self.program, &mut narrow, *node, goal);
        let dead_end = match search.explain(before, &[]) {
            Ok(end) => return self.accept(problem, &mut search, end),
            Err(dead_end) => dead_end,
        };
        let completeness = self.given.check_complete(search.evaluator);

        let mut samples = self.given.arguments_of_quorums(self.system);
        samples.extend(&problem.samples);
        let mut wide = self.wide(problem, &samples);
        let mut wide_search = Search::new(self.program, &mut wide, *node, goal);
        if let Ok(end) = wide_search.explain_directly(before, &[]) {
            return self.accept(problem, &mut wide_search, end);
        }
        let invariant = invariants::broken(self.specification, &mut wide_search);
        let prospect = match invariant {
            Some(_) => Prospect::Impossible,
            None => prospect(&wide_search, before),
        };
        let mut is_refused = prospect == Prospect::Impossible;
        if !is_refused {
            completeness?;
            let mut all = Vec::new();
            for sort in 0..self.system.vocabulary.sorts.len() {
                all.extend(
                    wide.domain_with_gaps(sort)
                        .into_iter()
                        .map(|value| (sort, value)),
                );
            }
            let mut widest = self.wide(problem, &all);
            let mut last_search = Search::new(self.program, &mut widest, *node, goal);
            match last_search.explain(before, &[]) {
                // The log gives nothing for the values between those that it mentions, so the
                // search may have missed an explanation.
                _ if last_search.evaluator.finish().is_err() => {}
                Ok(end) => return self.accept(problem, &mut last_search, end),
                Err(dead_end) => {
                    is_refused = dead_end.is_exhausted && prospect == Prospect::WithoutGaps;
                }
            }
        }
        let source = &self.specification.source;
        let mut explanation = explanation::of(source, &mut search, before, &dead_end.trail);
        explanation.invariant = invariant;
        explanation.needs_unheard_facts = self.needs_unheard_facts(problem);
        Err(if is_refused {
            Objection::Refused(explanation.into())
        } else {
            Objection::GaveUp(explanation.into())
        })
    }

    /// Accepts the actions that a search has found, unless it has had to make a value up. The node
    /// would then go on with a fact that its later steps contradict.
    fn accept(
        &self,
        problem: &Problem<'_>,
        search: &mut Search<'_, '_>,
        end: Point,
    ) -> Result<Point, Objection> {
        self.given.check_complete(search.evaluator)?;
        let end = self.with_outputs_said(problem, search, end)?;
        for (index, action) in self.program.actions.iter().enumerate() {
            let mut calls = end.calls.iter().filter(|call| call.action == index);
            if let Some((parameter, fact)) = action.free_choice
                && let claims = problem
                    .says
                    .iter()
                    .filter(|said| said.symbol == fact)
                    .count()
                && let Some(call) = calls.nth(claims)
            {
                return Err(explanation::of_unsaid_value(search, call, parameter, fact).into());
            }
        }
        Ok(end)
    }

    /// Returns `end` if the step says all outputs of its calls. Otherwise searches for other calls:
    /// a node may have installed a snapshot, although it could have applied the same entries.
    fn with_outputs_said(
        &self,
        problem: &Problem<'_>,
        search: &mut Search<'_, '_>,
        end: Point,
    ) -> Result<Point, Objection> {
        let actions = &self.program.actions;
        if end
            .calls
            .iter()
            .all(|call| actions[call.action].outputs.is_empty())
        {
            return Ok(end);
        }
        let mut said = blank(self.system);
        for fact in problem.says {
            learn(self.system, &mut said, fact);
        }
        let said: Vec<Rc<Table>> = said.into_iter().map(Rc::new).collect();
        let Problem {
            node, before, goal, ..
        } = problem;
        let Some((call, fact, row)) = search.first_unsaid_output(before, &end, &said) else {
            return Ok(end);
        };
        let mut strict = Search::new(self.program, search.evaluator, *node, goal);
        strict.said = Some(said);
        if let Ok(other) = strict.explain(before, &[]) {
            self.given.check_complete(strict.evaluator)?;
            return Ok(other);
        }
        let source = &self.specification.source;
        let explanation = explanation::of_unsaid_output(source, &strict, before, call, fact, &row);
        Err(Objection::Refused(explanation.into()))
    }

    fn needs_unheard_facts(&self, problem: &Problem<'_>) -> bool {
        let before = self.with_all_facts(problem.before.clone());
        let mut evaluator = self.narrow(problem);
        let mut search = Search::new(self.program, &mut evaluator, problem.node, &problem.goal);
        search.explain_directly(&before, &[]).is_ok()
    }

    fn check_axioms(&self, evaluator: &mut Evaluator<'_>) -> Result<(), LogError> {
        let verdict = diagnosis::check_axioms(&self.specification.source, self.program, evaluator);
        self.given.check_complete(evaluator)?;
        verdict.map_err(|failure| LogError(format!("{}; change `given`", failure.diagnosis)))
    }

    /// Ends a run. Tests the axioms on all values that were given in it.
    ///
    /// # Errors
    ///
    /// If an axiom is false.
    pub fn end(&self, names: Names<'_>) -> Result<(), LogError> {
        let immutables = self.given.named(self.system, names);
        let (nodes, tables) = (self.given.nodes, vec![&*self.given.tables]);
        let samples = self.given.arguments_of_quorums(self.system);
        let mut evaluator = Evaluator::new(self.system, &immutables, nodes, tables);
        evaluator.add_to_domains(&samples);
        self.check_axioms(&mut evaluator)
    }

    /// The local state of a node. `None` before its first step.
    pub fn state(&self, node: NodeId) -> Option<State> {
        self.nodes.get(&node).cloned().map(State)
    }

    /// The names of the facts that no step has said.
    pub fn unsaid_facts(&self) -> Vec<&'a str> {
        let symbols = self.system.vocabulary.symbols.iter().zip(&self.log.is_said);
        let unsaid = symbols.filter(|(symbol, is_said)| symbol.kind == Kind::Fact && !**is_said);
        unsaid.map(|(symbol, _)| symbol.name.as_str()).collect()
    }

    /// The names of the actions that no step has taken. An action that only emits facts counts as
    /// taken once it was possible, and some step has said such a fact.
    pub fn untaken_actions(&self) -> Vec<&'a str> {
        let actions = self.system.actions.iter().enumerate();
        let untaken = actions.filter(|(index, _)| !self.log.has_taken(*index));
        untaken.map(|(_, action)| action.name.as_str()).collect()
    }

    fn properties(&self) -> impl Iterator<Item = &'a Invariant> + use<'a> {
        let invariants = &self.system.invariants;
        invariants.iter().filter(|invariant| invariant.is_safety)
    }

    /// The names of the `safety` lines that no step so far could have broken. A property about
    /// applied commands says nothing of a log in which no node says `applied`.
    pub fn untested_properties(&self) -> Vec<&'a str> {
        self.properties()
            .filter(|property| !self.log.tests(property))
            .map(|property| property.formula.name.as_str())
            .collect()
    }

    /// True if the steps of the current run could have broken some safety property. If there are
    /// properties about facts, only those count.
    pub fn run_tests_a_property(&self) -> bool {
        let safety_facts = &self.program.safety_facts;
        self.properties().any(|property| {
            let mut counts = safety_facts.is_empty();
            property
                .formula
                .body
                .mentions(&mut |mention| counts |= safety_facts.contains(&mention.symbol));
            counts && self.run.tests(property)
        })
    }
}

/// A copy of the local state of a node. It shares most of its memory with the other copies.
#[derive(Clone, Debug)]
pub struct State(Vec<Table>);

impl State {
    /// The rows of a local symbol, in ascending order. A function has none whose result is 0.
    pub fn rows(&self, symbol: SymbolId) -> Vec<&[Value]> {
        self.0[symbol].rows().collect()
    }
}

/// Steps that skip the judge, for its tests. They void its verdicts.
pub mod unchecked {
    use super::{Atom, Judge, NodeId, blank};

    /// Gives a node this local state and these facts, whether or not it could have reached them.
    pub fn assume(judge: &mut Judge<'_>, node: NodeId, atoms: &[Atom]) {
        let mut tables = blank(judge.system);
        atoms
            .iter()
            .for_each(|atom| tables[atom.symbol].insert(&atom.values));
        judge.nodes.insert(node, tables);
    }
}

fn blank(system: &System) -> Vec<Table> {
    system.vocabulary.symbols.iter().map(Table::new).collect()
}

/// Adds a fact to some tables. Returns whether it is new to them.
fn learn(system: &System, tables: &mut [Table], Atom { symbol, values }: &Atom) -> bool {
    let is_new = !tables[*symbol].implies(columns(&system.vocabulary.symbols[*symbol]), values);
    if is_new {
        tables[*symbol].insert(values);
    }
    is_new
}

/// The values in what a step hears, changes and claims, and in the short tables of its state.
fn samples(
    system: &System,
    hears: &[Atom],
    before: &[Table],
    goal: &[Table],
) -> Vec<(SortId, Value)> {
    let vocabulary = &system.vocabulary;
    let mut samples = Vec::new();
    let mut add = |id: SymbolId, row: &[Value]| {
        let sorts = columns(&vocabulary.symbols[id])
            .iter()
            .map(|column| column.sort);
        samples.extend(sorts.zip(row.iter().copied()));
    };
    hears.iter().for_each(|fact| add(fact.symbol, &fact.values));
    for (id, symbol) in vocabulary.symbols.iter().enumerate() {
        if symbol.kind == Kind::Local {
            let mut last_lost = None;
            for (row, is_lost) in before[id].differences(&goal[id]) {
                add(id, row);
                last_lost = is_lost.then_some(row).or(last_lost);
            }
            // A log is compacted up to the first entry that stays.
            let first_kept = last_lost.and_then(|row| goal[id].between(row, &[]).next());
            first_kept.into_iter().for_each(|row| add(id, row));
        }
        if symbol.kind == Kind::Fact || goal[id].len() <= FEW_ROWS {
            goal[id].rows().for_each(|row| add(id, row));
        }
    }
    samples
}
