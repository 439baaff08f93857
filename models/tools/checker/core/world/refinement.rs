//! Refinement: the property that each step of each node follows a specification.
//!
//! The checker knows no language of specifications. It hands each [`Step`] to an [`Oracle`], such
//! as the `Refinement` of the crate `quorate-prover`. A step is checked alone, without the run that
//! led to it. So refinement adds no states to a world, and all reductions still apply.
//!
//! A check of the world also asks the oracle before the search, for the proof of the specification,
//! and after the search, for a [`Conclusion`] from all steps together.
//!
//! The oracle sees a node as the world does, outside all of its wrappers and seeded bugs. The steps
//! of [quiet suffixes](crate::world::quiet_suffix) are checked too.

use std::marker::PhantomData;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use foldhash::fast::FixedState;
use hashbrown::HashSet;
pub use quorate_drawing::{BrokenRule, Refusal};
use quorate_machine::{Machine, NodeId, NodeSet};

use crate::error::CheckError;
use crate::rules::guard::quietly;
use crate::world::ghost::Ghost;
use crate::world::input::{NodeInput, Outcomes};
use crate::world::node::{AnyNode, Detail, Effect, Failure, FailureKind, NodeState};
use crate::world::timed::{Timed, TimedEvent, Timing};
use crate::world::value::{AnyValue, Shared};
use crate::world::variant::Variant;
use crate::world::{AnyWorld, World};

/// The name of the property that [`World::refines`] adds.
pub const REFINES: &str = "each step refines the specification";

/// The state of a node at one end of a [`Step`].
pub struct StateRef<'a, M: Machine> {
    /// The state on disk.
    pub durable: &'a M::Durable,
    /// The state in memory, or `None` if the node is down.
    pub volatile: Option<&'a M::Volatile>,
}

/// One step of one node. A node that was down before the step boots in it. Timers are left out,
/// since a specification of safety lets a node act at any time.
pub struct Step<'a, M: Machine> {
    /// The node's machine, which holds its configuration.
    pub machine: &'a M,
    /// The node that takes the step.
    pub node: NodeId,
    /// All nodes that exist, whether or not they are members of anything.
    pub nodes: NodeSet,
    /// The nodes that the adversary controls.
    pub byzantine: NodeSet,
    /// The state before the step.
    pub before: StateRef<'a, M>,
    /// The state after the step.
    pub after: StateRef<'a, M>,
    /// The call that caused the step, if a call did.
    pub call: Option<&'a M::Call>,
    /// The message that caused the step, with its sender, if a message did.
    pub received: Option<(NodeId, &'a M::Message)>,
    /// The messages that the step sent, with their receivers.
    pub sent: Vec<(NodeId, &'a M::Message)>,
    /// The events that the step emitted.
    pub events: Vec<&'a M::Event>,
    /// True if a crash right after the step is to be checked too. A crash runs no handler, so it is
    /// not a step of its own.
    pub may_crash: bool,
}

/// Decides whether the steps of the machine `M` follow a specification.
pub trait Oracle<M: Machine>: Send + Sync + 'static {
    /// The name of the specification.
    fn specification(&self) -> &str;

    /// Checks one step. The verdict must depend on the step alone.
    ///
    /// # Errors
    ///
    /// Sentences that say what the specification does not allow, for the end of a trace.
    fn check(&self, step: &Step<'_, M>) -> Result<(), String>;

    /// Checks one step, and returns the names of the specification's actions of which it consists.
    /// Only traces ask for those. By default there are none.
    ///
    /// # Errors
    ///
    /// The sentences of [`Oracle::check`], and the rule that the step breaks if one stands out.
    fn explain(&self, step: &Step<'_, M>) -> Result<Vec<String>, Refusal> {
        self.check(step)?;
        Ok(Vec::new())
    }

    /// Proves the specification, and returns an oracle for one check of one world. That oracle
    /// gives the same verdicts, and remembers what it needs to [conclude](Oracle::conclude). By
    /// default there is none, and the verdict says that nothing is proved.
    ///
    /// # Errors
    ///
    /// If the specification is not proved, or cannot be tested.
    fn for_check(&self) -> Result<Option<Arc<dyn Oracle<M>>>, CheckError> {
        Ok(None)
    }

    /// Judges together all steps that an oracle from [`Oracle::for_check`] has accepted. Returns a
    /// conclusion for each specification.
    ///
    /// # Errors
    ///
    /// If the steps contradict each other, although each alone is allowed.
    fn conclude(&self) -> Result<Vec<Conclusion>, CheckError> {
        Ok(Vec::new())
    }
}

/// The result of all steps of a check, for one proved specification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conclusion {
    /// The name of the specification.
    pub specification: String,
    /// The names of the proved promises that say something about these steps.
    pub promises: Vec<String>,
    /// The parts of the specification that no step has reached.
    pub unreached: Vec<Part>,
    /// True if other worlds are to reach those parts, so that they do not fail this one.
    pub is_among_other_worlds: bool,
    /// The parts of the abstraction that were taken on trust, each as a phrase.
    pub trusted: Vec<String>,
}

/// A part of a specification that a world has to reach, by its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// An action, which some step must need.
    Action(String),
    /// A fact in the premise of a safety property, which some step must claim.
    Fact(String),
    /// An axiom, which must be tested on some values.
    Axiom(String),
    /// The events, such as replies. If there are any, some event must claim a fact.
    Events,
    /// The instances. If several nodes take steps, two of them must share one.
    Instances,
}

impl Part {
    /// The name in the specification, or else `events` or `instances`.
    pub fn name(&self) -> &str {
        match self {
            Self::Action(name) | Self::Fact(name) | Self::Axiom(name) => name,
            Self::Events => "events",
            Self::Instances => "instances",
        }
    }
}

impl<M: Machine> Oracle<M> for Arc<dyn Oracle<M>> {
    fn specification(&self) -> &str {
        (**self).specification()
    }

    fn check(&self, step: &Step<'_, M>) -> Result<(), String> {
        (**self).check(step)
    }

    fn explain(&self, step: &Step<'_, M>) -> Result<Vec<String>, Refusal> {
        (**self).explain(step)
    }

    fn for_check(&self) -> Result<Option<Self>, CheckError> {
        (**self).for_check()
    }

    fn conclude(&self) -> Result<Vec<Conclusion>, CheckError> {
        (**self).conclude()
    }
}

/// A machine that is the machine `M`, or wraps it. One [`Oracle`] of `M` then serves the worlds of
/// all its wrappers. Each method returns the part that belongs to `M`, if there is one.
#[expect(missing_docs, reason = "the trait's description covers its methods")]
pub trait Contains<M: Machine>: Machine {
    fn machine(&self) -> &M;
    fn state(state: StateRef<'_, Self>) -> StateRef<'_, M>;
    fn call(call: &Self::Call) -> Option<&M::Call>;
    fn message(message: &Self::Message) -> Option<&M::Message>;
    fn event(event: &Self::Event) -> Option<&M::Event>;
}

impl<M: Machine> Contains<M> for M {
    fn machine(&self) -> &M {
        self
    }

    fn state(state: StateRef<'_, Self>) -> StateRef<'_, M> {
        state
    }

    fn call(call: &M::Call) -> Option<&M::Call> {
        Some(call)
    }

    fn message(message: &M::Message) -> Option<&M::Message> {
        Some(message)
    }

    fn event(event: &M::Event) -> Option<&M::Event> {
        Some(event)
    }
}

impl<M: Machine> Contains<M> for Variant<M> {
    fn machine(&self) -> &M {
        Variant::machine(self)
    }

    fn state(StateRef { durable, volatile }: StateRef<'_, Self>) -> StateRef<'_, M> {
        StateRef { durable, volatile }
    }

    fn call(call: &M::Call) -> Option<&M::Call> {
        Some(call)
    }

    fn message(message: &M::Message) -> Option<&M::Message> {
        Some(message)
    }

    fn event(event: &M::Event) -> Option<&M::Event> {
        Some(event)
    }
}

impl<M: Machine, C: Timing<Variant<M>>> Contains<M> for Timed<Variant<M>, C> {
    fn machine(&self) -> &M {
        Variant::machine(&self.machine)
    }

    fn state(StateRef { durable, volatile }: StateRef<'_, Self>) -> StateRef<'_, M> {
        let volatile = volatile.map(|timed| &timed.volatile);
        StateRef { durable, volatile }
    }

    fn call(call: &M::Call) -> Option<&M::Call> {
        Some(call)
    }

    fn message(message: &M::Message) -> Option<&M::Message> {
        Some(message)
    }

    fn event(event: &Self::Event) -> Option<&M::Event> {
        match event {
            TimedEvent::Event(event) => Some(event),
            TimedEvent::Ticked | TimedEvent::Started(_) | TimedEvent::Stopped(_) => None,
        }
    }
}

/// # Refinement
impl<W: Machine, G: Ghost<W>> World<W, G> {
    /// Adds the safety property [`REFINES`]: `oracle` accepts every step of every node that is not
    /// Byzantine, and a crash in every state. A step that is refused ends its run.
    ///
    /// The property is violated at the step that makes a mistake, whether or not the world is large
    /// enough for the mistake to do harm. A second call replaces the oracle.
    ///
    /// A check of the world proves the specification first. It fails if no step takes some action,
    /// unless [`World::never_reaches`] declares that.
    #[must_use]
    pub fn refines<M: Machine>(self, oracle: impl Oracle<M>) -> Self
    where
        W: Contains<M>,
    {
        let oracle = Typed::<W, M>::erased(Arc::new(oracle));
        self.except(REFINES).with(|world| {
            let unreached = Vec::new();
            world.tie = Some(Tie::Refines { oracle, unreached });
            world.forbid_failure(REFINES, |kind| matches!(kind, FailureKind::Refinement(_)));
        })
    }

    /// Declares that the world is too small for these [parts](Part) of its specification, which
    /// are usually actions. The verdict names them, and the check fails if one is reached after
    /// all. The call must follow [`World::refines`].
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.never_reaches(&["install_snapshot"])
    /// # }
    /// ```
    #[must_use]
    pub fn never_reaches(self, names: &[&str]) -> Self {
        self.with(|world| match &mut world.tie {
            Some(Tie::Refines { unreached, .. }) => {
                unreached.extend(names.iter().map(|&name| name.to_owned()));
            }
            Some(Tie::Outside(_)) | None => world.note_mistake(
                "`.never_reaches(..)` speaks of a specification: put it after `.refines(..)`"
                    .into(),
            ),
        })
    }

    /// Declares that the world breaks an assumption of the protocol's specification on purpose, and
    /// removes the property [`REFINES`]. `reason` is a clause such as "a disk is replaced", which
    /// the report prints.
    #[must_use]
    pub fn outside_specification(self, reason: &str) -> Self {
        self.except(REFINES)
            .with(|world| world.tie = Some(Tie::Outside(reason.into())))
    }
}

/// The relation of a world to a specification.
#[derive(Clone)]
pub(crate) enum Tie {
    Refines {
        oracle: Arc<dyn AnyOracle>,
        /// The names that [`World::never_reaches`] has declared.
        unreached: Vec<String>,
    },
    /// The world breaks an assumption of the specification, for this reason.
    Outside(String),
}

/// An [`Oracle`] with the type of its machine erased.
pub(crate) trait AnyOracle: Send + Sync {
    fn specification(&self) -> &str;

    fn for_check(&self) -> Result<Option<Arc<dyn AnyOracle>>, CheckError>;

    fn conclude(&self) -> Result<Vec<Conclusion>, CheckError>;

    /// Returns the names of the step's actions if `explains` is true, and otherwise none.
    fn check(
        &self,
        world: &AnyWorld,
        node: NodeId,
        before: &AnyNode,
        input: &NodeInput<'_>,
        effect: &Effect,
        explains: bool,
    ) -> Result<Vec<String>, Refusal>;
}

/// An oracle of `M` in a world of the wrapper `W`.
struct Typed<W, M: Machine> {
    oracle: Arc<dyn Oracle<M>>,
    /// The nodes, sizes of clusters and hashes of states for which a crash was accepted.
    crashes: Mutex<HashSet<(NodeId, usize, u64), FixedState>>,
    wrapper: PhantomData<fn(W)>,
}

impl<W: Contains<M>, M: Machine> Typed<W, M> {
    fn erased(oracle: Arc<dyn Oracle<M>>) -> Arc<dyn AnyOracle> {
        Arc::new(Self {
            oracle,
            crashes: Mutex::default(),
            wrapper: PhantomData,
        })
    }
}

fn state_of<W: Contains<M>, M: Machine>(node: &AnyNode) -> Option<StateRef<'_, M>> {
    let node: &NodeState<W> = node.typed();
    Some(W::state(StateRef {
        durable: node.durable()?,
        volatile: node.up().map(|state| &state.volatile),
    }))
}

impl<W: Contains<M>, M: Machine> AnyOracle for Typed<W, M> {
    fn specification(&self) -> &str {
        self.oracle.specification()
    }

    fn for_check(&self) -> Result<Option<Arc<dyn AnyOracle>>, CheckError> {
        Ok(self.oracle.for_check()?.map(Self::erased))
    }

    fn conclude(&self) -> Result<Vec<Conclusion>, CheckError> {
        self.oracle.conclude()
    }

    fn check(
        &self,
        world: &AnyWorld,
        node: NodeId,
        before: &AnyNode,
        input: &NodeInput<'_>,
        effect: &Effect,
        explains: bool,
    ) -> Result<Vec<String>, Refusal> {
        const TAKES_STEPS: &str = "a node that takes a step has a machine and is not Byzantine";
        let machine = world.machine(node).expect(TAKES_STEPS).as_any();
        let machine: &W = machine.downcast_ref().expect(TAKES_STEPS);
        let (call, received) = match input {
            NodeInput::Call(call) => (W::call(call.typed()), None),
            NodeInput::Message(envelope) => {
                let message = W::message(envelope.message.typed());
                (None, message.map(|message| (envelope.from, message)))
            }
            NodeInput::Boot { .. } | NodeInput::Timer(_) => (None, None),
        };
        let sent = effect.sent.iter().filter_map(|envelope| {
            W::message(envelope.message.typed()).map(|message| (envelope.to, message))
        });
        let events = effect.events.iter().map(AnyValue::typed);
        // Many steps lead to the same state, and a crash in that state needs only one verdict.
        let crashes = || self.crashes.lock().unwrap_or_else(PoisonError::into_inner);
        let state = (node, world.len(), effect.after.fingerprint());
        let may_crash = !crashes().contains(&state);
        let step = Step {
            machine: machine.machine(),
            node,
            nodes: NodeSet::first(world.len()),
            byzantine: world.faults.byzantine,
            before: state_of::<W, M>(before).expect(TAKES_STEPS),
            after: state_of::<W, M>(&effect.after).expect(TAKES_STEPS),
            call,
            received,
            sent: sent.collect(),
            events: events.filter_map(W::event).collect(),
            may_crash,
        };
        let actions = if explains {
            self.oracle.explain(&step)?
        } else {
            self.oracle.check(&step).map(|()| Vec::new())?
        };
        crashes().insert(state);
        Ok(actions)
    }
}

/// False for a step that has failed already, or that does nothing.
fn is_checked(before: &AnyNode, effect: &Effect) -> bool {
    let is_idle = effect.sent.is_empty() && effect.events.is_empty() && effect.after == *before;
    effect.failure.is_none() && !is_idle
}

impl AnyWorld {
    /// The name of the specification that this world's steps must refine, if there is one.
    pub fn refined_specification(&self) -> Option<&str> {
        self.oracle().map(AnyOracle::specification)
    }

    /// The reason that [`World::outside_specification`] gave, if it was called.
    pub fn broken_assumption(&self) -> Option<&str> {
        match self.tie.as_ref()? {
            Tie::Outside(reason) => Some(reason),
            Tie::Refines { .. } => None,
        }
    }

    /// A copy of the world for one check, with an oracle from [`Oracle::for_check`]. Copies of a
    /// world share their oracle, and one must not count the steps of another.
    ///
    /// # Errors
    ///
    /// As [`Oracle::for_check`].
    pub fn for_check(&self) -> Result<Self, CheckError> {
        let mut world = self.clone();
        // A seeded bug passes only with a counterexample, which rests on no proof.
        if let Some(shared) = self.oracle().filter(|_| !self.expects_violation)
            && let Some(own) = shared.for_check()?
            && let Some(Tie::Refines { oracle, .. }) = &mut world.tie
        {
            *oracle = own;
        }
        Ok(world)
    }

    /// Lets this world use the oracle of `other`, so that the steps of both are judged together.
    /// Both must have the same nodes, or their steps would disagree on what a quorum is.
    #[must_use]
    pub fn with_oracle_of(mut self, other: &Self) -> Self {
        assert_eq!(self.len(), other.len(), "an oracle serves one size");
        self.changing().tie.clone_from(&other.tie);
        self
    }

    /// The conclusions from all steps that a world from [`AnyWorld::for_check`] has computed.
    ///
    /// # Errors
    ///
    /// As [`Oracle::conclude`].
    pub fn conclude(&self) -> Result<Vec<Conclusion>, CheckError> {
        self.oracle().map_or(Ok(Vec::new()), AnyOracle::conclude)
    }

    /// The names that [`World::never_reaches`] has declared, if the world still refines.
    pub fn declared_unreached(&self) -> &[String] {
        match &self.tie {
            Some(Tie::Refines { unreached, .. }) if self.oracle().is_some() => unreached,
            Some(_) | None => &[],
        }
    }

    /// The oracle, unless the world has dropped the property. The world of a seeded bug usually
    /// has, so that its run goes on until the bug does harm.
    fn oracle(&self) -> Option<&dyn AnyOracle> {
        let Some(Tie::Refines { oracle, .. }) = &self.tie else {
            return None;
        };
        let is_kept = self.properties.iter().any(|it| it.name == REFINES);
        is_kept.then_some(&**oracle)
    }

    /// The oracle that explains the steps of a trace. The world of a seeded bug has one too.
    fn explaining_oracle(&self) -> Option<&dyn AnyOracle> {
        let Some(Tie::Refines { oracle, .. }) = &self.tie else {
            return None;
        };
        let mut properties = self.properties.iter().chain(&self.set_aside);
        properties.any(|it| it.name == REFINES).then_some(&**oracle)
    }

    /// The name of the specification whose actions a trace names.
    pub fn explained_specification(&self) -> Option<&str> {
        self.explaining_oracle().map(AnyOracle::specification)
    }

    /// The names of the specification's actions of which a step consists. A step that has failed,
    /// or does nothing, has no actions.
    ///
    /// # Errors
    ///
    /// With the reason, if the specification forbids the step.
    pub fn explain(
        &self,
        node: NodeId,
        before: &AnyNode,
        input: &NodeInput<'_>,
        effect: &Effect,
    ) -> Result<Vec<String>, Refusal> {
        let oracle = self.explaining_oracle();
        let Some(oracle) = oracle.filter(|_| is_checked(before, effect)) else {
            return Ok(Vec::new());
        };
        quietly(&mut || oracle.check(self, node, before, input, effect, true))
            .unwrap_or_else(|panic| Err(format!("its abstraction panics: {panic}").into()))
    }

    /// Computes and checks the step of a node. Returns `None` if the node cannot take the input.
    /// Every search, simulation and replay gets its steps from here. The step's first random
    /// choices have the given `outcomes`.
    pub(crate) fn step(
        &self,
        node: NodeId,
        before: &AnyNode,
        input: &NodeInput<'_>,
        outcomes: &[usize],
        detail: Detail,
    ) -> Option<Effect> {
        let machine = self.machine(node)?;
        let outcomes = if self.is_quiet_suffix {
            Outcomes::Fair
        } else {
            Outcomes::Given(outcomes)
        };
        let mut effect = machine.step(self.faults.disk, node, before, input, outcomes, detail)?;
        if !effect.choices.is_empty() {
            self.has_chosen.store(true, Ordering::Relaxed);
            if self.is_quiet_suffix {
                // A quiet suffix is a single run, so its steps have no alternatives.
                effect.choices.clear();
            }
        }
        let oracle = self.oracle();
        if let Some(oracle) = oracle.filter(|_| is_checked(before, &effect)) {
            let verdict = quietly(&mut || oracle.check(self, node, before, input, &effect, false))
                .unwrap_or_else(|panic| Err(format!("its abstraction panics: {panic}").into()));
            effect.failure = verdict.err().map(|refusal| {
                Shared::new(Failure {
                    node,
                    kind: FailureKind::Refinement(refusal.diagnosis),
                    location: None,
                })
            });
        }
        Some(effect)
    }
}
