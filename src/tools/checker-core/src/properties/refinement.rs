//! Refinement: the property that each step of each node follows a specification.
//!
//! The checker knows no language of specifications. It passes each [`Step`] to an [`Oracle`], which
//! decides whether the specification allows that step. One oracle is the `Refinement` of the crate
//! `quorate-prover`. A step is checked alone, without the run that led to it. So refinement adds no
//! states to a model, and all reductions still apply.
//!
//! A check of the model also asks the oracle before the search, for the proof of the specification,
//! and after the search, for a [`Conclusion`] from all steps together.
//!
//! The oracle sees a node as the model does, outside all of its wrappers and seeded bugs. The steps
//! of [fair suffixes](crate::fair_suffix) are checked too.

use std::sync::Arc;

pub use quorate_drawing::{BrokenRule, Refusal};
use quorate_machine::{Machine, NodeId, NodeSet};

use crate::error::CheckError;
#[cfg(doc)]
use crate::models::ClusterModel;
use crate::nodes::clocks::{Timed, TimedEvent, Timing};
use crate::nodes::node::NodeState;
use crate::nodes::variant::Variant;
use crate::properties::property::Property;

/// The property that [`ClusterModel::refines`] adds.
pub const REFINES: Property = Property {
    name: "each step refines the specification",
    meaning: "The code does only what its specification allows.",
};

/// The state of a node at one end of a [`Step`].
pub struct StateRef<'a, M: Machine> {
    /// The state on disk.
    pub durable: &'a M::Durable,
    /// The state in memory, or `None` if the node is down.
    pub volatile: Option<&'a M::Volatile>,
}

impl<'a, M: Machine> StateRef<'a, M> {
    /// Returns `None` for a Byzantine node.
    pub(crate) fn of(node: &'a NodeState<M>) -> Option<Self> {
        Some(Self {
            durable: node.durable()?,
            volatile: node.up().map(|state| &state.volatile),
        })
    }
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

    /// Proves the specification, and returns an oracle for one check of one model. That oracle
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
    /// The names of the proved properties that say something about these steps.
    pub properties: Vec<String>,
    /// The sizes for which the specification is proved, if its axioms allow only some.
    pub size_limits: Option<String>,
    /// The parts of the specification that no step has reached.
    pub unreached: Vec<Part>,
    /// True if other models are to reach those parts, so that they do not fail this one.
    pub allows_untaken_actions: bool,
    /// The parts of the abstraction that were taken on trust, each as a phrase.
    pub trusted: Vec<String>,
}

/// A part of a specification that a model has to reach, by its name.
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

/// A machine that is the machine `M`, or wraps it. One [`Oracle`] of `M` then serves the models of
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
