//! Checks that each step of a real node is a sequence of actions of a specification.
//!
//! An [`Abstraction`] is the refinement mapping. It maps the node's state to the specification's
//! local state and *facts*, and each message to facts. A fact is something that a message has said,
//! such as a vote, and never becomes false. A step refines the specification if some actions lead
//! from the old local state to the new one, use only the facts of the old state and of the input,
//! and emit the facts of the new state and of the outputs. By induction over a run, every fact that
//! any state or message claims has then been emitted, and so the run is one of the specification.
//!
//! The check reads one node and no history. That is sound because of the rules in
//! `language/read_rules.rs`. Nobody has to name the actions of a step: `search.rs` finds them.
//!
//! The induction also needs all steps to give the same meaning to a state, a message or an
//! immutable symbol. In a check of a model, `cross_step_checks.rs` compares them, in a record
//! called the *ledger*.
//!
//! [`conformance`] applies the same search to the logged steps of an external implementation.

pub mod conformance;
mod cross_step_checks;
mod diagnosis;
mod evaluation;
mod legend;
mod outputs;
pub(crate) mod program;
mod query;
mod relaxation;
mod search;
mod table;
mod values;
mod view;

use std::collections::HashSet;
use std::hash::{BuildHasher, Hash};
use std::sync::{Arc, Mutex};

use foldhash::quality::FixedState;
use quorate_checker_core::error::{CheckError, Rule};
use quorate_checker_core::refinement::{BrokenRule, Conclusion, Oracle, Refusal, StateRef, Step};
use quorate_machine::{Machine, NodeId, NodeSet};

use crate::logic::{SortId, System};
use crate::report::Verdict;
use crate::source::SpecificationError;
use crate::specification::Specification;
pub use cross_step_checks::Trusted;
use cross_step_checks::{End, Ledger, Recorder, is_trusted, lock};
use evaluation::{Evaluator, Immutables};
use program::Program;
use search::{Point, Search};
pub use values::{Argument, Arguments, Quorum, Value, auxiliary, encoded, hashed, pair};
pub use view::{Suggestions, View};

/// The most abstract steps that are remembered as explained. Each takes about 16 bytes.
const EXPLAINED_MAX: usize = 1 << 20;

/// The meaning of a machine's states, messages and events in the terms of a specification.
///
/// A value of this type holds the configuration on which that meaning depends, such as the members.
/// If a machine runs many instances of the specification, such as one for each key, each instance
/// has a value of its own.
///
/// An abstraction is trusted for what the facts of the safety properties mean to a client, for
/// which instances a step or a message concerns, and for what [`Abstraction::TRUSTED`] lists. Any
/// other mistake in it can only make the check of a model fail. For that, the check compares its
/// steps with each other: a state must keep its meaning, the receiver of a message may read only
/// facts that the sender has justified, and all nodes must agree on the immutable symbols. A
/// simulation checks each step alone.
#[expect(unused_variables, reason = "the defaults ignore their arguments")]
pub trait Abstraction: Hash + Send + 'static {
    /// The machine whose steps are checked.
    type Machine: Machine;

    /// The specification's actions for Byzantine nodes. An immutable relation must tell which nodes
    /// those are. Their steps are not checked, so no step has to take these actions. If there are
    /// none, every step in a model with a Byzantine node fails.
    const LIES: &'static [&'static str] = &[];

    /// The parts of the abstraction on which steps need not agree.
    const TRUSTED: &'static [Trusted] = &[];

    /// Tells this instance from the others, if the machine runs many. An example is
    /// `hashed(&self.key)`. The value must be the same at every node and in every step.
    fn instance(&self) -> Value {
        0
    }

    /// Adds the local state of a node, and the facts that the node holds to be true. A relation
    /// that is not added is false, and a function is 0.
    fn state(&self, state: &StateRef<'_, Self::Machine>, view: &mut View<'_>);

    /// Adds the facts that a message says. Its sender must justify them, and its receiver may use
    /// them. Each of the two asks its own abstraction, so name nodes by `from` and `to`.
    fn message(
        &self,
        from: NodeId,
        to: NodeId,
        message: &<Self::Machine as Machine>::Message,
        view: &mut View<'_>,
    );

    /// Adds the facts that an event says, such as a reply to a client. The step must justify them.
    /// `step` is there for an event whose meaning depends on the state or on the call.
    fn event(
        &self,
        event: &<Self::Machine as Machine>::Event,
        step: &Step<'_, Self::Machine>,
        view: &mut View<'_>,
    );

    /// The sets of nodes that form the quorum `name` for these arguments, or `None` if there is no
    /// such name. Give the thresholds that the real code uses: the axioms are tested on them.
    fn quorum(&self, name: &str, arguments: &[Value]) -> Option<Quorum> {
        None
    }

    /// The truth of an immutable relation, or `None` if there is no such name.
    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        None
    }

    /// The result of an immutable function or constant, or `None` if there is no such name.
    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        None
    }

    /// Suggests actions for a step that the search does not explain by itself. That can be a step
    /// which makes something and discards it at once, or which needs a value that occurs in neither
    /// state. A suggestion is taken only if its guards hold, so a wrong one hides nothing.
    fn suggest(&self, step: &Step<'_, Self::Machine>, suggestions: &mut Suggestions<'_>) {}
}

impl<A: Abstraction> Immutables for A {
    fn quorum(&self, name: &str, arguments: &[Value]) -> Option<Quorum> {
        Abstraction::quorum(self, name, arguments)
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        Abstraction::relation(self, name, arguments)
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        Abstraction::function(self, name, arguments)
    }
}

/// The refinement check, as `ClusterModel::refines` and the simulation take it: a specification
/// with an abstraction.
pub struct Refinement<A: Abstraction> {
    instances: Arc<dyn Fn(&Step<'_, A::Machine>) -> Vec<A> + Send + Sync>,
    allows_untaken_actions: bool,
    erased: Erased,
}

impl<A: Abstraction> Refinement<A> {
    /// Ties a machine to a specification. `instances` returns the abstraction for a step, usually
    /// as an array of one.
    ///
    /// If the machine runs many instances of the specification, `instances` returns one abstraction
    /// for each instance that the step could concern. It is trusted to leave out none whose state
    /// the step changes. [`Abstraction::instance`] must tell them apart.
    pub fn new<I: IntoIterator<Item = A>>(
        specification: &'static Specification,
        instances: impl Fn(&Step<'_, A::Machine>) -> I + Send + Sync + 'static,
    ) -> Self {
        Self {
            instances: Arc::new(move |step| instances(step).into_iter().collect()),
            allows_untaken_actions: false,
            erased: Erased::new::<A>(specification, None),
        }
    }

    /// Lets each model leave out any actions, without [`ClusterModel::never_reaches`]. Its verdict
    /// still names them. This suits a protocol with very many small models, which then needs a test
    /// that searches them and ends with [`Specification::untaken_actions`].
    ///
    /// [`ClusterModel::never_reaches`]: quorate_checker_core::model::ClusterModel::never_reaches
    #[must_use]
    pub fn allow_untaken_actions(self) -> Self {
        Self {
            allows_untaken_actions: true,
            ..self
        }
    }

    /// A check that runs this one and then `other`, for a machine that follows two
    /// specifications.
    pub fn and<J: Oracle<A::Machine>>(self, other: J) -> impl Oracle<A::Machine> {
        Both {
            name: format!("{} and {}", self.specification(), other.specification()),
            oracles: [Arc::new(self), Arc::new(other)],
        }
    }

    /// Checks a step in every instance. With `names`, also collects the names of its actions.
    fn check_step(&self, step: &Step<'_, A::Machine>, mut names: Names<'_>) -> Result<(), Refusal> {
        if !step.byzantine.is_empty() && A::LIES.is_empty() {
            return Err(format!(
                "{}.spec assumes that no node lies, but {} may; if that is on purpose, say so with \
                 `outside_specification`",
                self.specification(),
                step.byzantine
            )
            .into());
        }
        let instances = (self.instances)(step);
        let Some(ledger) = self.erased.ledger.as_ref().filter(|_| names.is_none()) else {
            let mut instances = instances.iter();
            return instances.try_for_each(|instance| {
                self.check_instance(instance, instance, step, names.as_deref_mut())
            });
        };
        for abstraction in &instances {
            let recorder = Recorder::new(abstraction, step.node, A::TRUSTED);
            self.check_instance(abstraction, &recorder, step, None)?;
            ledger.add_answers(abstraction.instance(), recorder);
        }
        self.record_messages(ledger, &instances, step)?;
        for abstraction in instances {
            ledger.adopt(abstraction.instance(), abstraction, (step.node, step.nodes));
        }
        Ok(())
    }

    /// Tells the ledger what an accepted step has read in each of its messages.
    fn record_messages(
        &self,
        ledger: &Ledger,
        instances: &[A],
        step: &Step<'_, A::Machine>,
    ) -> Result<(), String> {
        // Otherwise a step without instances counts as one that has justified nothing.
        if instances.is_empty() && A::TRUSTED.contains(&Trusted::UncheckedSteps) {
            return Ok(());
        }
        let (system, _) = compiled(self.erased.specification)?;
        let record = |end, from, to, message| {
            // All instances share the view, since an answer often does not name its instance, and
            // so the same message belongs to another one in another run.
            let mut view = View::new(system);
            for abstraction in instances {
                abstraction.message(from, to, message, &mut view);
            }
            ledger.add_message(end, (from, to), message, &view);
        };
        if let Some((from, message)) = step.received {
            record(End::Receiver, from, step.node, message);
        }
        for &(to, message) in &step.sent {
            record(End::Sender, step.node, to, message);
        }
        Ok(())
    }

    fn check_instance(
        &self,
        abstraction: &A,
        immutables: &dyn Immutables,
        step: &Step<'_, A::Machine>,
        names: Names<'_>,
    ) -> Result<(), Refusal> {
        let instance = self.erased.instance(abstraction, immutables, step)?;
        let view_of = |state: &StateRef<'_, A::Machine>| {
            let mut view = View::new(instance.system);
            abstraction.state(state, &mut view);
            view.end_state();
            if let Some((ledger, id)) = instance.ledger {
                ledger.add_state(id, step.node, state, &view);
            }
            view
        };
        let mut before = view_of(&step.before);
        let mut after = view_of(&step.after);
        if step.before.volatile.is_none() && *step.before.durable == Default::default() {
            instance.check_initial(&mut before)?;
        }
        // The crash is checked without the step's outputs, since far fewer such crashes differ.
        let mut crash = Ok(());
        if step.may_crash {
            let durable = step.after.durable;
            let volatile = None;
            let mut crashed = view_of(&StateRef { durable, volatile });
            crash = instance.check(
                &mut after,
                &mut crashed,
                &|_| {},
                names.is_some().then_some(&mut Vec::new()),
            );
        }
        if let Some((from, message)) = step.received {
            abstraction.message(from, step.node, message, &mut before);
        }
        for (to, message) in &step.sent {
            abstraction.message(step.node, *to, message, &mut after);
        }
        for event in &step.events {
            abstraction.event(event, step, &mut after);
        }
        if let Some((ledger, _)) = instance.ledger {
            ledger.add_claims(&after);
            for event in &step.events {
                let mut view = View::new(instance.system);
                abstraction.event(event, step, &mut view);
                ledger.add_event(&view);
            }
        }
        instance.check(
            &mut before,
            &mut after,
            &|suggestions| abstraction.suggest(step, suggestions),
            names,
        )?;
        crash.map_err(|refusal| Refusal {
            diagnosis: format!("if it crashes now, {}", refusal.diagnosis),
            rule: match refusal.rule {
                Some(BrokenRule::Forgotten { facts, .. }) => Some(BrokenRule::Forgotten {
                    facts,
                    is_by_later_crash: true,
                }),
                // A crash is meant to be no action, so a guard would only mislead.
                Some(BrokenRule::Guard { .. } | BrokenRule::Axiom { .. }) | None => None,
            },
        })
    }
}

impl<A: Abstraction> Oracle<A::Machine> for Refinement<A> {
    fn specification(&self) -> &str {
        self.erased.specification.name()
    }

    fn check(&self, step: &Step<'_, A::Machine>) -> Result<(), String> {
        self.check_step(step, None).map_err(|failure| {
            // Only a step that has failed is worth a legend, for which it is checked again.
            let worded = legend::recording(|| self.check_step(step, None));
            worded.err().unwrap_or(failure).diagnosis
        })
    }

    fn explain(&self, step: &Step<'_, A::Machine>) -> Result<Vec<String>, Refusal> {
        let mut names = Vec::new();
        legend::recording(|| self.check_step(step, Some(&mut names)))?;
        names.dedup();
        Ok(names)
    }

    fn for_check(&self) -> Result<Option<Arc<dyn Oracle<A::Machine>>>, CheckError> {
        let ledger = self.erased.open_ledger()?;
        Ok(Some(Arc::new(Self {
            instances: Arc::clone(&self.instances),
            allows_untaken_actions: self.allows_untaken_actions,
            erased: Erased::new::<A>(self.erased.specification, Some(ledger)),
        })))
    }

    fn conclude(&self) -> Result<Vec<Conclusion>, CheckError> {
        let Some(ledger) = &self.erased.ledger else {
            return Ok(Vec::new());
        };
        // The ledger was opened only after the proof had succeeded.
        let proof = self.erased.specification.prove_once().ok();
        Ok(vec![Conclusion {
            size_limits: proof.and_then(crate::report::Report::size_limits),
            specification: self.specification().to_owned(),
            properties: ledger.applicable_properties(),
            unreached: ledger.conclude(&self.erased.specification.source)?,
            allows_untaken_actions: self.allows_untaken_actions,
            trusted: A::TRUSTED.iter().map(|part| part.describe()).collect(),
        }])
    }
}

/// The list that receives the names of a step's actions, if a trace wants them. Such a step is
/// explained anew, and does not count as evidence that its actions are ever taken.
type Names<'a> = Option<&'a mut Vec<String>>;

struct Both<M: Machine> {
    name: String,
    oracles: [Arc<dyn Oracle<M>>; 2],
}

impl<M: Machine> Oracle<M> for Both<M> {
    fn specification(&self) -> &str {
        &self.name
    }

    fn check(&self, step: &Step<'_, M>) -> Result<(), String> {
        self.oracles
            .iter()
            .try_for_each(|oracle| oracle.check(step))
    }

    fn explain(&self, step: &Step<'_, M>) -> Result<Vec<String>, Refusal> {
        let [one, other] = &self.oracles;
        Ok([one.explain(step)?, other.explain(step)?].concat())
    }

    fn for_check(&self) -> Result<Option<Arc<dyn Oracle<M>>>, CheckError> {
        let mut oracles = self.oracles.clone();
        for oracle in &mut oracles {
            if let Some(own) = oracle.for_check()? {
                *oracle = own;
            }
        }
        let name = self.name.clone();
        Ok(Some(Arc::new(Self { name, oracles })))
    }

    fn conclude(&self) -> Result<Vec<Conclusion>, CheckError> {
        let [one, other] = &self.oracles;
        Ok([one.conclude()?, other.conclude()?].concat())
    }
}

/// The reason why [`Specification::check_axioms`] fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AxiomError {
    /// The text of the specification has a mistake.
    #[error(transparent)]
    Specification(#[from] SpecificationError),
    /// An axiom says that some value exists among infinitely many, so no test could refute it, and
    /// [`Abstraction::TRUSTED`] does not list it. The text names the axiom and the variable.
    #[error("{0}")]
    Untestable(String),
    /// The abstraction makes an axiom false, or gives a symbol no valid value. The text names the
    /// axiom or the symbol, and the values.
    #[error("{0}")]
    Unsatisfied(String),
}

impl Specification {
    /// Tests the axioms on the immutable symbols of an abstraction, in a cluster of these `nodes`.
    /// For example, this shows that the quorums of the real code intersect.
    ///
    /// A variable of another sort than `node` takes the values in `samples`, and 0 if the sort is
    /// ordered. Every checked step runs the same test with the values that it uses, and a check of
    /// a model ends with it, on the values of all steps.
    ///
    /// # Errors
    ///
    /// If an axiom is false or cannot be tested, or the specification has a mistake.
    pub fn check_axioms<A: Abstraction>(
        &self,
        abstraction: &A,
        nodes: NodeSet,
        samples: &[Value],
    ) -> Result<(), AxiomError> {
        let (system, program) = (self.system()?, self.program()?);
        let is_exempt = |axiom: &str| is_trusted(A::TRUSTED, axiom);
        diagnosis::check_testable(&self.source, system, program, is_exempt)
            .map_err(AxiomError::Untestable)?;
        let in_sort = |sort| samples.iter().map(move |value| (sort, *value));
        let samples: Vec<_> = program.sorts_of_axioms().flat_map(in_sort).collect();
        let mut evaluator = Evaluator::new(system, abstraction, nodes, Vec::new());
        evaluator.add_to_domains(&samples);
        diagnosis::check_axioms(&self.source, program, &mut evaluator)
            .map_err(|failure| AxiomError::Unsatisfied(failure.diagnosis))
    }
}

fn compiled(specification: &Specification) -> Result<(&System, &Program), String> {
    let program = specification
        .program()
        .map_err(|error| format!("\n{error}"))?;
    let system = specification
        .system()
        .map_err(|error| format!("\n{error}"))?;
    Ok((system, program))
}

/// The part of a [`Refinement`] that does not depend on the machine, and so is compiled once.
struct Erased {
    specification: &'static Specification,
    lies: &'static [&'static str],
    trusted: &'static [Trusted],
    /// The hashes of the abstract steps that have been explained. Many real steps share one.
    explained: Mutex<HashSet<u64, FixedState>>,
    /// The evidence of all steps so far, if this oracle serves one check of one model.
    ledger: Option<Ledger>,
}

impl Erased {
    fn new<A: Abstraction>(specification: &'static Specification, ledger: Option<Ledger>) -> Self {
        Self {
            specification,
            lies: A::LIES,
            trusted: A::TRUSTED,
            explained: Mutex::default(),
            ledger,
        }
    }

    /// Proves the specification, and makes sure that a check can test all that the proof assumes.
    fn open_ledger(&self) -> Result<Ledger, CheckError> {
        let source = &self.specification.source;
        let name = &source.name;
        let unreadable = |words: String| {
            CheckError::InvalidModel(format!("{name}.spec or its proof has a mistake:{words}"))
        };
        let (system, program) = compiled(self.specification).map_err(unreadable)?;
        let report = self
            .specification
            .prove_once()
            .map_err(|error| unreadable(format!("\n{error}")))?;
        if report.verdict() != Verdict::Proved {
            return Err(Rule::ProvedSpecification.broken(format!("{name}.spec: {report}")));
        }
        self.check_names(system)?;
        diagnosis::check_testable(source, system, program, |name| {
            is_trusted(self.trusted, name)
        })
        .map_err(|words| Rule::TrueAxioms.broken(words))?;
        Ok(Ledger::new(system, program, self.trusted))
    }

    /// Fails if a constant of the abstraction names something that the specification lacks.
    fn check_names(&self, system: &System) -> Result<(), CheckError> {
        let unknown = |constant: &str, name: &str, kinds: &str| {
            Err(CheckError::InvalidModel(format!(
                "`Abstraction::{constant}` lists `{name}`, but {}.spec has no such {kinds}",
                self.specification.name()
            )))
        };
        for lie in self.lies {
            if system.actions.iter().all(|action| action.name != *lie) {
                return unknown("LIES", lie, "action");
            }
        }
        let symbols = system.vocabulary.symbols.iter().map(|symbol| &symbol.name);
        let quorums = system.quorums.iter().map(|quorum| &quorum.name);
        let axioms = system.axioms.iter().map(|axiom| &axiom.name);
        let known: Vec<&String> = symbols.chain(quorums).chain(axioms).collect();
        for part in self.trusted {
            if let Trusted::Name(name) = part
                && known.iter().all(|known_name| known_name != name)
            {
                return unknown("TRUSTED", name, "symbol, quorum or axiom");
            }
        }
        Ok(())
    }

    fn instance<'a, A: Abstraction>(
        &'a self,
        abstraction: &A,
        immutables: &'a dyn Immutables,
        step: &Step<'_, A::Machine>,
    ) -> Result<Instance<'a>, String> {
        let (system, program) = compiled(self.specification)?;
        let ledger = self
            .ledger
            .as_ref()
            .map(|ledger| (ledger, abstraction.instance()));
        // Instances may share a verdict. But each must show the ledger the values that it uses.
        let id = ledger.map(|(_, id)| id);
        Ok(Instance {
            erased: self,
            system,
            program,
            immutables,
            ledger,
            identity: FixedState::default().hash_one((abstraction, id, step.node, step.nodes)),
            node: step.node,
            nodes: step.nodes,
        })
    }
}

/// One instance of the specification, at one node.
struct Instance<'a> {
    erased: &'a Erased,
    system: &'a System,
    program: &'a Program,
    immutables: &'a dyn Immutables,
    /// The ledger, if there is one, with the value that stands for this instance in it.
    ledger: Option<(&'a Ledger, Value)>,
    /// A hash of everything besides the two views on which a verdict depends.
    identity: u64,
    node: NodeId,
    nodes: NodeSet,
}

impl Instance<'_> {
    fn evaluator<'a>(&'a self, views: &[&'a View<'_>]) -> Evaluator<'a> {
        let mentioned = views.iter().map(|view| view.tables()).collect();
        Evaluator::new(self.system, self.immutables, self.nodes, mentioned)
    }

    /// Checks that the view of an empty disk is the initial state, and tests the axioms.
    fn check_initial(&self, view: &mut View<'_>) -> Result<(), Refusal> {
        view.finish()?;
        let source = &self.erased.specification.source;
        let mut evaluator = self.evaluator(&[view]);
        diagnosis::check_axioms(source, self.program, &mut evaluator)?;
        self.record_values(&evaluator, Vec::new());
        let search = Search::new(self.program, &mut evaluator, self.node, view.tables());
        let verdict = search.check_initial();
        evaluator.finish()?;
        verdict.map_err(|rest| diagnosis::wrong_start(source, &rest).into())
    }

    /// Checks that actions lead from one view to the other.
    fn check(
        &self,
        before: &mut View<'_>,
        after: &mut View<'_>,
        suggest: &dyn Fn(&mut Suggestions<'_>),
        names: Names<'_>,
    ) -> Result<(), Refusal> {
        before.finish()?;
        after.finish()?;
        if before.includes(after) {
            return Ok(());
        }
        let key = FixedState::default().hash_one((self.identity, before.tables(), after.tables()));
        let explained = || lock(&self.erased.explained);
        if names.is_none() && explained().contains(&key) {
            return Ok(());
        }
        let mut suggestions = Suggestions::new(self.system, self.node);
        suggest(&mut suggestions);
        let suggested = suggestions.finish()?;
        if names.is_some() {
            return self.explain(before, after, &suggested, names);
        }
        self.explain(before, after, &suggested, None)?;
        let mut explained = explained();
        if explained.len() == EXPLAINED_MAX {
            explained.clear();
        }
        explained.insert(key);
        Ok(())
    }

    fn explain(
        &self,
        before: &View<'_>,
        after: &View<'_>,
        suggested: &[view::Call],
        names: Names<'_>,
    ) -> Result<(), Refusal> {
        let source = &self.erased.specification.source;
        let mut evaluator = self.evaluator(&[before, after]);
        diagnosis::check_axioms(source, self.program, &mut evaluator)?;
        let mut search = Search::new(self.program, &mut evaluator, self.node, after.tables());
        let verdict = search
            .explain(before.tables(), suggested)
            .map_err(|dead_end| diagnosis::describe(source, &mut search, &dead_end));
        if let Ok(end) = &verdict {
            match names {
                Some(names) => {
                    let actions = search.needed_actions(before.tables(), end, |_| true);
                    let name = |action: usize| self.system.actions[action].name.clone();
                    names.extend(actions.into_iter().map(name));
                }
                None => self.record_actions(&mut search, before, end),
            }
        }
        // A name that the abstraction does not know is the cause of any other failure.
        evaluator.finish()?;
        let end = verdict?;
        let further = self.unmentioned_arguments(&evaluator, &end);
        if !further.is_empty() {
            let mut wider = self.evaluator(&[before, after]);
            wider.add_to_domains(&further);
            diagnosis::check_axioms(source, self.program, &mut wider)?;
        }
        self.record_values(&evaluator, further);
        Ok(())
    }

    /// The arguments of a step's actions on which the axioms have not been tested, because neither
    /// view mentions them. Most come from suggestions.
    fn unmentioned_arguments(
        &self,
        evaluator: &Evaluator<'_>,
        end: &Point,
    ) -> Vec<(SortId, Value)> {
        let mut arguments = Vec::new();
        for call in &end.calls {
            let parameters = self.system.actions[call.action].parameters.iter();
            let sorts = parameters.map(|parameter| self.system.vocabulary.sort_of(*parameter));
            arguments.extend(sorts.zip(call.arguments.iter().copied()));
        }
        arguments.retain(|(sort, value)| {
            self.program
                .sorts_of_axioms()
                .any(|axiom_sort| axiom_sort == *sort)
                && !evaluator.domain(*sort).contains(value)
        });
        arguments
    }

    /// Tells the ledger the values that a step mentions, and these further `values`.
    fn record_values(&self, evaluator: &Evaluator<'_>, mut values: Vec<(SortId, Value)>) {
        if let Some((ledger, id)) = self.ledger {
            for sort in self.program.sorts_of_axioms() {
                values.extend(evaluator.domain(sort).iter().map(|value| (sort, *value)));
            }
            ledger.add_values(id, values);
        }
    }

    /// Marks the actions that a step needs as taken, for this check and for the whole process.
    fn record_actions(&self, search: &mut Search<'_, '_>, before: &View<'_>, end: &Point) {
        let of_process = &self.program.taken;
        let of_check = self.ledger.map_or(of_process, |(ledger, _)| &ledger.taken);
        let needed = search.needed_actions(before.tables(), end, |action| !of_check.has(action));
        // The steps of a Byzantine node are not checked, so none could ever need these actions.
        let actions = self.system.actions.iter().enumerate();
        let lies = actions.filter(|(_, action)| self.erased.lies.contains(&&*action.name));
        for action in needed.into_iter().chain(lies.map(|(index, _)| index)) {
            of_check.mark(action);
            of_process.mark(action);
        }
    }
}
