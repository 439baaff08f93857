//! Checks that all steps of one model agree on the refinement mapping (the *abstraction*).
//!
//! Each step is explained alone, by an abstraction that is made for that step. The explanations fit
//! together to a run of the specification only if all those abstractions agree:
//!
//! - a state means in the next step what it meant in the step that led to it;
//! - a message means to its receiver no more than it meant to its sender;
//! - an immutable symbol has one value, and these values satisfy the axioms.
//!
//! A disagreement fails no step, since the verdict on a step would then depend on the order of the
//! search, and its trace could not be replayed. It fails the whole check, when the search is over.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use foldhash::quality::FixedState;
use quorate_checker_core::error::{CheckError, Rule};
use quorate_checker_core::refinement::{Part, StateRef};
use quorate_checker_core::value::fingerprint;
use quorate_machine::{Machine, NodeId, NodeSet};

use super::diagnosis;
use super::evaluation::{Evaluator, Immutables};
use super::program::{Marks, Program};
use super::table::covers_row;
use super::values::{Quorum, Value, show};
use super::view::View;
use crate::logic::{Assigned, Formula, Kind, SortId, SymbolId, System};
use crate::source::Source;

/// A part of an abstraction that a check takes on trust, because steps cannot agree on it. The
/// verdict names each such part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trusted {
    /// A name of the specification, which is one of these:
    ///
    /// - an immutable symbol that a step knows only in part, or that differs from run to run, such
    ///   as the requests that clients make. Its axioms are tested only within each step;
    /// - a fact that the receiver of a message may use although the sender has not claimed it;
    /// - an axiom that cannot be tested.
    Name(&'static str),
    /// The meaning of a state, which may then differ from step to step.
    States,
    /// The messages of a step that has no instance, and so is not checked.
    UncheckedSteps,
}

impl Trusted {
    pub(super) fn describe(self) -> String {
        match self {
            Self::Name(name) => format!("`{name}`"),
            Self::States => "the meaning of states".to_owned(),
            Self::UncheckedSteps => "the steps that it passes over".to_owned(),
        }
    }
}

pub(super) fn is_trusted(trusted: &[Trusted], name: &str) -> bool {
    trusted
        .iter()
        .any(|part| matches!(part, Trusted::Name(listed) if *listed == name))
}

/// The facts that one step has read in a message.
type Reading = Vec<(SymbolId, Vec<Value>)>;

/// The different readings of one message between two nodes.
#[derive(Default)]
struct Readings {
    sent: Vec<Reading>,
    received: Vec<Reading>,
}

/// The end of a link at which a step reads a message.
#[derive(Clone, Copy)]
pub(super) enum End {
    Sender,
    Receiver,
}

/// The value of an immutable symbol for some arguments, as one node has given it.
struct Answer {
    name: String,
    arguments: Vec<Value>,
    meaning: Meaning,
    node: NodeId,
}

#[derive(Clone, PartialEq, Eq)]
enum Meaning {
    Quorum(Quorum),
    Truth(bool),
    Result(Value),
}

/// Answers, by the hash of the symbol and its arguments.
type Answers = BTreeMap<u64, Answer>;

/// The immutable symbols of one instance of the specification (such as that for one key), as far as
/// steps have used them.
#[derive(Default)]
struct Interpretation {
    answers: Answers,
    /// The values that steps have used, in the sorts of which axioms speak.
    values: BTreeSet<(SortId, Value)>,
    /// The nodes that have taken steps in this instance.
    actors: NodeSet,
    /// The abstraction of some step, with the nodes. It answers what no step has asked.
    first: Option<(Box<dyn Immutables + Send>, NodeSet)>,
}

/// The record of how the steps of one check have interpreted states, messages and immutable
/// symbols.
pub(super) struct Ledger {
    system: &'static System,
    program: &'static Program,
    trusted: &'static [Trusted],
    /// The hash of the view of each state of each node, in each instance.
    states: Mutex<HashMap<u64, u64, FixedState>>,
    messages: Mutex<HashMap<u64, Readings, FixedState>>,
    instances: Mutex<BTreeMap<Value, Interpretation>>,
    /// The actions that some step has needed.
    pub(super) taken: Marks,
    /// The symbols that some step has claimed, among the [`Program::safety_facts`].
    claimed: Marks,
    has_event: AtomicBool,
    has_event_with_fact: AtomicBool,
    disagreement: OnceLock<String>,
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Ledger {
    pub(super) fn new(
        system: &'static System,
        program: &'static Program,
        trusted: &'static [Trusted],
    ) -> Self {
        Self {
            system,
            program,
            trusted,
            states: Mutex::default(),
            messages: Mutex::default(),
            instances: Mutex::default(),
            taken: Marks::new(system.actions.len()),
            claimed: Marks::new(system.vocabulary.symbols.len()),
            has_event: AtomicBool::new(false),
            has_event_with_fact: AtomicBool::new(false),
            disagreement: OnceLock::new(),
        }
    }

    /// Notes the meaning that a step gives to a state.
    pub(super) fn add_state<M: Machine>(
        &self,
        instance: Value,
        node: NodeId,
        StateRef { durable, volatile }: &StateRef<'_, M>,
        view: &View<'_>,
    ) {
        if self.trusted.contains(&Trusted::States) {
            return;
        }
        let state = fingerprint(&(instance, node, durable, volatile));
        let meaning = fingerprint(view.tables());
        if *lock(&self.states).entry(state).or_insert(meaning) != meaning {
            self.disagreement.get_or_init(|| {
                format!(
                    "gives two meanings to one state of {node}, so a step may rely on what the \
                     step before has not justified. The state is {durable:?} on disk, and \
                     {volatile:?} in memory."
                )
            });
        }
    }

    /// Notes the facts that a step, in all of its instances together, reads in a message.
    pub(super) fn add_message(
        &self,
        end: End,
        (from, to): (NodeId, NodeId),
        message: &(impl Debug + Hash),
        view: &View<'_>,
    ) {
        let symbols = &self.system.vocabulary.symbols;
        let mut reading = Reading::new();
        for (id, table) in view.tables().iter().enumerate() {
            if table.len() > 0 && !is_trusted(self.trusted, &symbols[id].name) {
                reading.extend(table.rows().map(|row| (id, row.to_vec())));
            }
        }
        let key = fingerprint(&(from, to, message));
        if let Some(fact) = self.add_reading(end, key, reading) {
            self.disagreement.get_or_init(|| {
                format!(
                    "lets {to} read {fact} in the message {message:?} from {from}, but {from} can \
                     send that message without justifying this fact."
                )
            });
        }
    }

    /// Returns a fact that a receiver reads and a sender does not, if the new reading shows one.
    fn add_reading(&self, end: End, key: u64, reading: Reading) -> Option<String> {
        let mut messages = lock(&self.messages);
        let Readings { sent, received } = messages.entry(key).or_default();
        let own = match end {
            End::Sender => &mut *sent,
            End::Receiver => &mut *received,
        };
        if own.contains(&reading) {
            return None;
        }
        own.push(reading);
        // A message does not tell which step has sent it, so each of them must justify each fact.
        let symbols = &self.system.vocabulary.symbols;
        let (id, row) = received.iter().flatten().find(|(id, row)| {
            let columns = &symbols[*id].columns;
            let covers = |(fact, claimed): &(SymbolId, Vec<Value>)| {
                fact == id && covers_row(columns, claimed, row)
            };
            sent.iter().any(|claims| !claims.iter().any(covers))
        })?;
        let sorts = symbols[*id].columns.iter().map(|column| column.sort);
        Some(self.show_atom(&symbols[*id].name, sorts, row))
    }

    /// Notes which facts of the safety properties a step claims.
    pub(super) fn add_claims(&self, view: &View<'_>) {
        for &fact in &self.program.safety_facts {
            if view.tables()[fact].len() > 0 {
                self.claimed.mark(fact);
            }
        }
    }

    /// Notes whether an event says anything. A message or a state may claim the same facts, so
    /// [`Ledger::add_claims`] would not show that the replies are forgotten.
    pub(super) fn add_event(&self, view: &View<'_>) {
        self.has_event.store(true, Ordering::Relaxed);
        if view.tables().iter().any(|table| table.len() > 0) {
            self.has_event_with_fact.store(true, Ordering::Relaxed);
        }
    }

    /// Notes values that a step has used.
    pub(super) fn add_values(&self, instance: Value, values: Vec<(SortId, Value)>) {
        let mut instances = lock(&self.instances);
        instances.entry(instance).or_default().values.extend(values);
    }

    /// Notes the answers on which a step rests.
    pub(super) fn add_answers(&self, instance: Value, recorder: Recorder<'_>) {
        let mut instances = lock(&self.instances);
        let known = &mut instances.entry(instance).or_default().answers;
        for (question, answer) in recorder.answers.into_inner() {
            match known.get(&question) {
                Some(other) if other.meaning != answer.meaning => {
                    self.disagreement.get_or_init(|| {
                        let [one, other] = [other, &answer].map(|answer| self.describe(answer));
                        format!("says that {one}, but that {other}.")
                    });
                }
                Some(_) => {}
                None => _ = known.insert(question, answer),
            }
        }
    }

    /// Keeps the abstraction of a step, if it is the first of its instance.
    pub(super) fn adopt(
        &self,
        instance: Value,
        abstraction: impl Immutables + Send + 'static,
        (actor, nodes): (NodeId, NodeSet),
    ) {
        let mut instances = lock(&self.instances);
        let Interpretation { actors, first, .. } = instances.entry(instance).or_default();
        actors.insert(actor);
        first.get_or_insert_with(|| (Box::new(abstraction), nodes));
    }

    /// The sorts of a symbol's arguments and, for a function, of its result.
    fn sorts_of(&self, answer: &Answer) -> Vec<SortId> {
        let System {
            vocabulary,
            quorums,
            ..
        } = self.system;
        if let Meaning::Quorum(_) = answer.meaning {
            let kinds = quorums.iter().filter(|quorum| quorum.name == answer.name);
            return kinds.flat_map(|quorum| quorum.parameters.clone()).collect();
        }
        let columns = vocabulary
            .symbols
            .iter()
            .filter(|symbol| symbol.kind == Kind::Immutable && symbol.name == answer.name)
            .flat_map(|symbol| &symbol.columns);
        columns.map(|column| column.sort).collect()
    }

    fn show_atom(&self, name: &str, sorts: impl Iterator<Item = SortId>, row: &[Value]) -> String {
        if row.is_empty() {
            return format!("`{name}`");
        }
        let cells = sorts
            .zip(row)
            .map(|(sort, value)| show(&self.system.vocabulary, sort, *value));
        format!("`{name}({})`", cells.collect::<Vec<_>>().join(", "))
    }

    fn describe(&self, answer: &Answer) -> String {
        let sorts = self.sorts_of(answer);
        let meaning = match &answer.meaning {
            Meaning::Quorum(quorum) => quorum.describe(),
            Meaning::Truth(truth) => truth.to_string(),
            Meaning::Result(result) => show(
                &self.system.vocabulary,
                sorts[answer.arguments.len()],
                *result,
            ),
        };
        let atom = self.show_atom(&answer.name, sorts.into_iter(), &answer.arguments);
        format!("{atom} is {meaning} in a step of {}", answer.node)
    }

    /// Fails if two steps disagree, or if an axiom is false for the values of all steps together.
    /// Otherwise returns the parts of the specification that no step has reached.
    pub(super) fn conclude(&self, source: &Source) -> Result<Vec<Part>, CheckError> {
        if let Some(words) = self.disagreement.get() {
            let evidence = format!("the abstraction for {}.spec {words}", source.name);
            return Err(Rule::OneMeaning.broken(evidence));
        }
        let tested = Marks::new(self.system.axioms.len());
        for interpretation in lock(&self.instances).values() {
            if let Err(words) = self.test_axioms(source, interpretation, &tested) {
                let evidence = format!("with the values of all steps together, {words}");
                return Err(Rule::TrueAxioms.broken(evidence));
            }
        }
        let mut unreached = Vec::new();
        for (index, action) in self.system.actions.iter().enumerate() {
            if !self.taken.has(index) {
                unreached.push(Part::Action(action.name.clone()));
            }
        }
        for &fact in &self.program.safety_facts {
            if !self.claimed.has(fact) {
                let name = &self.system.vocabulary.symbols[fact].name;
                unreached.push(Part::Fact(name.clone()));
            }
        }
        for (index, axiom) in self.system.axioms.iter().enumerate() {
            if !tested.has(index) && !is_trusted(self.trusted, &axiom.name) {
                unreached.push(Part::Axiom(axiom.name.clone()));
            }
        }
        let is_set = |flag: &AtomicBool| flag.load(Ordering::Relaxed);
        if is_set(&self.has_event) && !is_set(&self.has_event_with_fact) {
            unreached.push(Part::Events);
        }
        // Nodes are compared only within an instance, so each could have a quorum of its own.
        let actors: Vec<NodeSet> = lock(&self.instances)
            .values()
            .map(|instance| instance.actors)
            .collect();
        let all: NodeSet = actors.iter().copied().flatten().collect();
        if all.len() > 1 && actors.iter().all(|nodes| nodes.len() < 2) {
            unreached.push(Part::Instances);
        }
        Ok(unreached)
    }

    /// The names of the `safety` lines that say something about the steps so far. A line does not
    /// if it is true merely because some relations have stayed empty, as a property about reads is
    /// in a model without reads.
    pub(super) fn applicable_properties(&self) -> Vec<String> {
        let is_empty = |relation| self.has_stayed_empty(relation);
        self.system
            .invariants
            .iter()
            .filter(|invariant| {
                invariant.is_safety
                    && forced_truth(&invariant.formula.body, &is_empty) != Some(true)
            })
            .map(|invariant| invariant.formula.name.clone())
            .collect()
    }

    /// True if no step can have made a row of this relation true. The actions tell that, and not
    /// the claims, since a fact may record what an action has done although no message says it.
    fn has_stayed_empty(&self, relation: SymbolId) -> bool {
        is_never_set(self.system, relation, |action| self.taken.has(action))
    }

    /// Tests the axioms in one instance, and marks those that have values to be tested on.
    fn test_axioms(
        &self,
        source: &Source,
        interpretation: &Interpretation,
        tested: &Marks,
    ) -> Result<(), String> {
        let Some((first, nodes)) = &interpretation.first else {
            return Ok(());
        };
        let mut values = interpretation.values.clone();
        for answer in interpretation.answers.values() {
            let mut row = answer.arguments.clone();
            if let Meaning::Result(result) = answer.meaning {
                row.push(result);
            }
            values.extend(self.sorts_of(answer).into_iter().zip(row));
        }
        let values = Vec::from_iter(values);
        let immutables = Recalled {
            answers: &interpretation.answers,
            otherwise: &**first,
        };
        let mut evaluator = Evaluator::new(self.system, &immutables, *nodes, Vec::new());
        evaluator.add_to_domains(&values);
        for (index, axiom) in self.program.axioms.iter().enumerate() {
            let has_values = |sort: &SortId| !evaluator.domain(*sort).is_empty();
            if axiom.sorts.iter().all(has_values) {
                tested.mark(index);
            }
            // One step's knowledge of a trusted symbol says nothing of the values of other steps.
            if !axiom
                .names
                .iter()
                .any(|name| is_trusted(self.trusted, name))
            {
                diagnosis::check_axiom(source, self.program, index, &mut evaluator)
                    .map_err(|failure| failure.diagnosis)?;
            }
        }
        Ok(())
    }
}

/// The truth that a formula has whenever some relations are empty, or `None` if that depends on
/// more. No sort and no quorum is empty, so a quantifier has the forced truth of its body.
pub(super) fn forced_truth(formula: &Formula, is_empty: &dyn Fn(SymbolId) -> bool) -> Option<bool> {
    // One true side decides an `|`, and one false side an `&`.
    let of_sides = |sides: &[Formula], decisive: bool| {
        let truths: Vec<_> = sides
            .iter()
            .map(|side| forced_truth(side, is_empty))
            .collect();
        if truths.contains(&Some(decisive)) {
            Some(decisive)
        } else {
            truths.iter().all(Option::is_some).then_some(!decisive)
        }
    };
    match formula {
        Formula::Atom(relation, _) => is_empty(*relation).then_some(false),
        Formula::Compare(..) => None,
        Formula::Not(inner) => forced_truth(inner, is_empty).map(|truth| !truth),
        Formula::And(sides) => of_sides(sides, false),
        Formula::Or(sides) => of_sides(sides, true),
        Formula::Quantified(_, _, body) => forced_truth(body, is_empty),
    }
}

/// Passes on the answers of an abstraction, and records those that steps must agree on.
pub(super) struct Recorder<'a> {
    abstraction: &'a dyn Immutables,
    node: NodeId,
    trusted: &'a [Trusted],
    answers: RefCell<Answers>,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(
        abstraction: &'a dyn Immutables,
        node: NodeId,
        trusted: &'a [Trusted],
    ) -> Self {
        Self {
            abstraction,
            node,
            trusted,
            answers: RefCell::default(),
        }
    }

    fn record(&self, name: &str, arguments: &[Value], meaning: impl FnOnce() -> Meaning) {
        if is_trusted(self.trusted, name) {
            return;
        }
        let mut answers = self.answers.borrow_mut();
        let question = fingerprint(&(name, arguments));
        answers.entry(question).or_insert_with(|| Answer {
            name: name.to_owned(),
            arguments: arguments.to_vec(),
            meaning: meaning(),
            node: self.node,
        });
    }
}

impl Immutables for Recorder<'_> {
    fn quorum(&self, name: &str, arguments: &[Value]) -> Option<Quorum> {
        let quorum = self.abstraction.quorum(name, arguments)?;
        self.record(name, arguments, || Meaning::Quorum(quorum.clone()));
        Some(quorum)
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        let truth = self.abstraction.relation(name, arguments)?;
        self.record(name, arguments, || Meaning::Truth(truth));
        Some(truth)
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        let result = self.abstraction.function(name, arguments)?;
        self.record(name, arguments, || Meaning::Result(result));
        Some(result)
    }
}

/// Gives the answers that steps have used, whichever node gave them.
struct Recalled<'a> {
    answers: &'a Answers,
    otherwise: &'a dyn Immutables,
}

impl Recalled<'_> {
    fn recall(&self, name: &str, arguments: &[Value]) -> Option<&Meaning> {
        let answer = self.answers.get(&fingerprint(&(name, arguments)))?;
        Some(&answer.meaning)
    }
}

impl Immutables for Recalled<'_> {
    fn quorum(&self, name: &str, arguments: &[Value]) -> Option<Quorum> {
        if let Some(Meaning::Quorum(quorum)) = self.recall(name, arguments) {
            return Some(quorum.clone());
        }
        self.otherwise.quorum(name, arguments)
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        if let Some(Meaning::Truth(truth)) = self.recall(name, arguments) {
            return Some(*truth);
        }
        self.otherwise.relation(name, arguments)
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        if let Some(Meaning::Result(result)) = self.recall(name, arguments) {
            return Some(*result);
        }
        self.otherwise.function(name, arguments)
    }
}

/// True if neither `init` nor an action that `is_taken` can make a row of a relation true.
pub(super) fn is_never_set(
    system: &System,
    relation: SymbolId,
    is_taken: impl Fn(usize) -> bool,
) -> bool {
    let actions = system.actions.iter().enumerate();
    let is_false =
        |value: &Assigned| matches!(value, Assigned::Formula(new) if *new == Formula::FALSE);
    let may_be_set = actions
        .filter(|(index, _)| is_taken(*index))
        .flat_map(|(_, action)| &action.updates)
        .chain(&system.init)
        .filter(|update| update.symbol == relation)
        .any(|update| !is_false(&update.value));
    !may_be_set && system.vocabulary.symbols[relation].kind != Kind::Immutable
}
