//! Checks that each step of a real node is a sequence of actions of a specification.
//!
//! An [`Abstraction`] maps the node's state to local state and facts, and each message to facts. A
//! step refines the specification if some actions lead from the old local state to the new one, use
//! only the facts of the old state and of the input, and emit the facts of the new state and of the
//! outputs. By induction over a run, every fact that any state or message claims has then been
//! emitted, and so the run is one of the specification.
//!
//! The check reads one node and no history. That is sound because of the rules in
//! `language/rules.rs`. Nobody has to name the actions of a step: `search.rs` finds them.

mod diagnosis;
mod evaluation;
pub(crate) mod program;
mod query;
mod search;
mod table;
mod values;
mod view;

use std::collections::HashSet;
use std::hash::{BuildHasher, Hash};
use std::sync::{Mutex, PoisonError};

use foldhash::quality::FixedState;
use quorate_checker_core::refinement::{Oracle, StateRef, Step};
use quorate_machine::{Machine, NodeId, NodeSet};

use crate::logic::System;
use crate::specification::Specification;
use evaluation::{Evaluator, Immutables};
use program::Program;
use search::Search;
pub use values::{Argument, Arguments, Quorum, Value, hashed, pair};
pub use view::{Suggestions, View};

/// The most abstract steps that are remembered as explained. Each takes about 16 bytes.
const EXPLAINED_MAX: usize = 1 << 20;

/// The meaning of a machine's states, messages and events in the terms of a specification.
///
/// A value of this type holds the configuration on which that meaning depends, such as the members.
/// If a machine runs many instances of the specification, such as one for each key, each instance
/// has a value of its own.
///
/// An abstraction is trusted for the facts that a safety property speaks of, and for the immutable
/// symbols. Any other mistake in it can only make a step fail.
#[expect(unused_variables, reason = "the defaults ignore their arguments")]
pub trait Abstraction: Hash + 'static {
    /// The machine whose steps are checked.
    type Machine: Machine;

    /// True if the specification has actions for nodes that lie, and an immutable relation that
    /// tells which nodes those are. Otherwise every step in a world with a Byzantine node fails.
    const MODELS_LIES: bool = false;

    /// Adds the local state of a node, and the facts that the node holds to be true. A relation
    /// that is not added is false, and a function is 0.
    fn state(&self, state: &StateRef<'_, Self::Machine>, view: &mut View<'_>);

    /// Adds the facts that a message says. Its sender must justify them, and its receiver may use
    /// them.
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

/// The oracle for `World::refines` and for the simulation: a specification with an abstraction.
pub struct Refinement<A: Abstraction> {
    instances: Box<dyn Fn(&Step<'_, A::Machine>) -> Vec<A> + Send + Sync>,
    erased: Erased,
}

impl<A: Abstraction> Refinement<A> {
    /// Ties a machine to a specification. `instances` returns the abstraction for a step, usually
    /// as an array of one.
    ///
    /// If the machine runs many instances of the specification, `instances` returns one abstraction
    /// for each instance that the step could concern. It is trusted to leave none out, and to
    /// give an instance the same meaning at every step.
    pub fn new<I: IntoIterator<Item = A>>(
        specification: &'static Specification,
        instances: impl Fn(&Step<'_, A::Machine>) -> I + Send + Sync + 'static,
    ) -> Self {
        Self {
            instances: Box::new(move |step| instances(step).into_iter().collect()),
            erased: Erased {
                specification,
                explained: Mutex::default(),
            },
        }
    }

    /// An oracle that asks this one and then `other`, for a machine that follows two
    /// specifications.
    pub fn and<J: Oracle<A::Machine>>(self, other: J) -> impl Oracle<A::Machine> {
        Both {
            name: format!("{} and {}", self.specification(), other.specification()),
            oracles: (self, other),
        }
    }

    /// Checks a step in every instance. With `names`, also collects the names of its actions.
    fn check_step(&self, step: &Step<'_, A::Machine>, mut names: Names<'_>) -> Result<(), String> {
        if !step.byzantine.is_empty() && !A::MODELS_LIES {
            return Err(format!(
                "{}.spec assumes that no node lies, but {} may; if that is on purpose, say so with \
                 `outside_specification`",
                self.specification(),
                step.byzantine
            ));
        }
        let instances = (self.instances)(step);
        instances
            .iter()
            .try_for_each(|it| self.check_instance(it, step, names.as_deref_mut()))
    }

    fn check_instance(
        &self,
        abstraction: &A,
        step: &Step<'_, A::Machine>,
        names: Names<'_>,
    ) -> Result<(), String> {
        let instance = self.erased.instance(abstraction, step)?;
        let view_of = |state: &StateRef<'_, A::Machine>| {
            let mut view = View::new(instance.system);
            abstraction.state(state, &mut view);
            view.end_state();
            view
        };
        let (mut before, mut after) = (view_of(&step.before), view_of(&step.after));
        if step.before.volatile.is_none() && *step.before.durable == Default::default() {
            instance.check_initial(&mut before)?;
        }
        // The crash is checked without the step's outputs, since far fewer such crashes differ.
        let mut crash = Ok(());
        if step.may_crash {
            let (durable, volatile) = (step.after.durable, None);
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
        instance.check(
            &mut before,
            &mut after,
            &|it| abstraction.suggest(step, it),
            names,
        )?;
        crash.map_err(|reason| format!("if it crashes now, {reason}"))
    }
}

impl<A: Abstraction> Oracle<A::Machine> for Refinement<A> {
    fn specification(&self) -> &str {
        self.erased.specification.name()
    }

    fn check(&self, step: &Step<'_, A::Machine>) -> Result<(), String> {
        self.check_step(step, None)
    }

    fn explain(&self, step: &Step<'_, A::Machine>) -> Result<Vec<String>, String> {
        let mut names = Vec::new();
        self.check_step(step, Some(&mut names))?;
        names.dedup();
        Ok(names)
    }
}

/// The list that receives the names of a step's actions, if a trace wants them. Such a step is
/// explained anew, and does not count as evidence that its actions are ever taken.
type Names<'a> = Option<&'a mut Vec<String>>;

struct Both<J, K> {
    name: String,
    oracles: (J, K),
}

impl<M: Machine, J: Oracle<M>, K: Oracle<M>> Oracle<M> for Both<J, K> {
    fn specification(&self) -> &str {
        &self.name
    }

    fn check(&self, step: &Step<'_, M>) -> Result<(), String> {
        self.oracles.0.check(step)?;
        self.oracles.1.check(step)
    }

    fn explain(&self, step: &Step<'_, M>) -> Result<Vec<String>, String> {
        Ok([self.oracles.0.explain(step)?, self.oracles.1.explain(step)?].concat())
    }
}

impl Specification {
    /// Tests the axioms on the immutable symbols of an abstraction, in a cluster of these `nodes`.
    /// For example, this shows that the quorums of the real code meet.
    ///
    /// A variable of another sort than `node` takes the values in `samples`, and 0 if the sort is
    /// ordered. An axiom that needs an `exists` over such a sort is not tested. Every checked step
    /// runs the same test, with the values that the step mentions.
    ///
    /// # Errors
    ///
    /// The axiom that is false, with the values for which it is; or a mistake in the text.
    pub fn check_axioms(
        &self,
        abstraction: &impl Abstraction,
        nodes: NodeSet,
        samples: &[Value],
    ) -> Result<(), String> {
        let (system, program) = compiled(self)?;
        let mut evaluator = Evaluator::new(system, abstraction, nodes, Vec::new());
        evaluator.add_to_all_domains(samples);
        diagnosis::check_axioms(&self.source, program, &mut evaluator)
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
    /// The hashes of the abstract steps that have been explained. Many real steps share one.
    explained: Mutex<HashSet<u64, FixedState>>,
}

impl Erased {
    fn instance<'a, A: Abstraction>(
        &'a self,
        abstraction: &'a A,
        step: &Step<'_, A::Machine>,
    ) -> Result<Instance<'a>, String> {
        let (system, program) = compiled(self.specification)?;
        Ok(Instance {
            erased: self,
            system,
            program,
            immutables: abstraction,
            identity: FixedState::default().hash_one((abstraction, step.node, step.nodes)),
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
    fn check_initial(&self, view: &mut View<'_>) -> Result<(), String> {
        view.finish()?;
        let source = &self.erased.specification.source;
        let mut evaluator = self.evaluator(&[view]);
        diagnosis::check_axioms(source, self.program, &mut evaluator)?;
        let search = Search::new(self.program, &mut evaluator, self.node, view.tables());
        let verdict = search.check_initial();
        evaluator.finish()?;
        verdict.map_err(|rest| diagnosis::wrong_start(source, &rest))
    }

    /// Checks that actions lead from one view to the other.
    fn check(
        &self,
        before: &mut View<'_>,
        after: &mut View<'_>,
        suggest: &dyn Fn(&mut Suggestions<'_>),
        names: Names<'_>,
    ) -> Result<(), String> {
        before.finish()?;
        after.finish()?;
        if before.includes(after) {
            return Ok(());
        }
        let key = FixedState::default().hash_one((self.identity, before.tables(), after.tables()));
        let shared = &self.erased.explained;
        let explained = || shared.lock().unwrap_or_else(PoisonError::into_inner);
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
    ) -> Result<(), String> {
        let source = &self.erased.specification.source;
        let mut evaluator = self.evaluator(&[before, after]);
        diagnosis::check_axioms(source, self.program, &mut evaluator)?;
        let mut search = Search::new(self.program, &mut evaluator, self.node, after.tables());
        let verdict = search.explain(before.tables(), suggested);
        let verdict = match (verdict, names) {
            (Ok(end), Some(names)) => {
                let actions = search.needed_actions(before.tables(), &end, |_| true);
                names.extend(
                    actions
                        .iter()
                        .map(|it| self.system.actions[*it].name.clone()),
                );
                Ok(())
            }
            (Ok(end), None) => {
                let actions = &self.program.actions;
                let is_new = |action: usize| !actions[action].is_taken();
                for action in search.needed_actions(before.tables(), &end, is_new) {
                    actions[action].mark_taken();
                }
                Ok(())
            }
            (Err(dead_end), _) => Err(diagnosis::describe(source, &mut search, &dead_end)),
        };
        // A name that the abstraction does not know is the cause of any other failure.
        evaluator.finish().and(verdict)
    }
}
