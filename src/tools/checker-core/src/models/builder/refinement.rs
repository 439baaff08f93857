//! Declares that a model refines a specification, and passes the steps of its nodes to the
//! *oracle*, which decides whether the specification allows a step.

use std::marker::PhantomData;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use foldhash::fast::FixedState;
use hashbrown::HashSet;
use quorate_drawing::Refusal;
use quorate_machine::{Machine, NodeId, NodeSet};

use crate::error::CheckError;
use crate::models::{ClusterModel, DynModel};
use crate::nodes::input::{NodeInput, Outcomes};
use crate::nodes::node::{Detail, DynNode, Effect, Failure, FailureKind};
use crate::nodes::panics::quietly;
#[cfg(doc)]
use crate::properties::refinement::Part;
use crate::properties::refinement::{Conclusion, Contains, Oracle, REFINES, StateRef, Step};
use crate::states::ghost::Ghost;
use crate::values::value::{DynValue, Shared};

/// # Refinement
impl<W: Machine, G: Ghost<W>> ClusterModel<W, G> {
    /// Adds the safety property [`REFINES`]: `oracle` accepts every step of every node that is not
    /// Byzantine, and a crash in every state. A step that the oracle rejects is a refinement
    /// violation, and ends its run.
    ///
    /// The property is violated at the step that makes a mistake, whether or not the model is large
    /// enough for the mistake to do harm. A second call replaces the oracle.
    ///
    /// A check of the model proves the specification first. It fails if no step takes some action,
    /// unless [`ClusterModel::never_reaches`] declares that.
    #[must_use]
    pub fn refines<M: Machine>(self, oracle: impl Oracle<M>) -> Self
    where
        W: Contains<M>,
    {
        let oracle = Typed::<W, M>::erased(Arc::new(oracle));
        self.except(REFINES).with(|model| {
            let unreached = Vec::new();
            model.conformance = Some(Conformance::Refines { oracle, unreached });
            model.forbid_failure(REFINES, |kind| matches!(kind, FailureKind::Refinement(_)));
        })
    }

    /// Declares that the model is too small for these [parts](Part) of its specification, which
    /// are usually actions. The verdict names them, and the check fails if one is reached after
    /// all. The call must follow [`ClusterModel::refines`].
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(model: ModelOf<P>) -> ModelOf<P> {
    /// model.never_reaches(&["install_snapshot"])
    /// # }
    /// ```
    #[must_use]
    pub fn never_reaches(self, names: &[&str]) -> Self {
        self.with(|model| match &mut model.conformance {
            Some(Conformance::Refines { unreached, .. }) => {
                unreached.extend(names.iter().map(|&name| name.to_owned()));
            }
            Some(Conformance::Outside(_)) | None => model.note_mistake(
                "`.never_reaches(..)` speaks of a specification: put it after `.refines(..)`"
                    .into(),
            ),
        })
    }

    /// Declares that the model breaks an assumption of the protocol's specification on purpose, and
    /// removes the property [`REFINES`]. `reason` is a clause such as "a disk is replaced", which
    /// the report prints.
    #[must_use]
    pub fn outside_specification(self, reason: &str) -> Self {
        self.except(REFINES)
            .with(|model| model.conformance = Some(Conformance::Outside(reason.into())))
    }
}

/// The relation of a model to a specification.
#[derive(Clone)]
pub(crate) enum Conformance {
    Refines {
        oracle: Arc<dyn DynOracle>,
        /// The names that [`ClusterModel::never_reaches`] has declared.
        unreached: Vec<String>,
    },
    /// The model breaks an assumption of the specification, for this reason.
    Outside(String),
}

/// An [`Oracle`] with the type of its machine erased.
pub(crate) trait DynOracle: Send + Sync {
    fn specification(&self) -> &str;

    fn for_check(&self) -> Result<Option<Arc<dyn DynOracle>>, CheckError>;

    fn conclude(&self) -> Result<Vec<Conclusion>, CheckError>;

    /// Returns the names of the step's actions if `explains` is true, and otherwise none.
    fn check(
        &self,
        model: &DynModel,
        node: NodeId,
        before: &DynNode,
        input: &NodeInput<'_>,
        effect: &Effect,
        explains: bool,
    ) -> Result<Vec<String>, Refusal>;
}

/// An oracle of `M` in a model of the wrapper `W`.
struct Typed<W, M: Machine> {
    oracle: Arc<dyn Oracle<M>>,
    /// The nodes, sizes of clusters and hashes of states for which the oracle has accepted a crash.
    crashes: Mutex<HashSet<(NodeId, usize, u64), FixedState>>,
    wrapper: PhantomData<fn(W)>,
}

impl<W: Contains<M>, M: Machine> Typed<W, M> {
    fn erased(oracle: Arc<dyn Oracle<M>>) -> Arc<dyn DynOracle> {
        Arc::new(Self {
            oracle,
            crashes: Mutex::default(),
            wrapper: PhantomData,
        })
    }
}

fn state_of<W: Contains<M>, M: Machine>(node: &DynNode) -> Option<StateRef<'_, M>> {
    StateRef::of(node.typed::<W>()).map(W::state)
}

impl<W: Contains<M>, M: Machine> DynOracle for Typed<W, M> {
    fn specification(&self) -> &str {
        self.oracle.specification()
    }

    fn for_check(&self) -> Result<Option<Arc<dyn DynOracle>>, CheckError> {
        Ok(self.oracle.for_check()?.map(Self::erased))
    }

    fn conclude(&self) -> Result<Vec<Conclusion>, CheckError> {
        self.oracle.conclude()
    }

    fn check(
        &self,
        model: &DynModel,
        node: NodeId,
        before: &DynNode,
        input: &NodeInput<'_>,
        effect: &Effect,
        explains: bool,
    ) -> Result<Vec<String>, Refusal> {
        const TAKES_STEPS: &str = "a node that takes a step has a machine and is not Byzantine";
        let machine: &W = model
            .machine(node)
            .expect(TAKES_STEPS)
            .as_any()
            .downcast_ref()
            .expect(TAKES_STEPS);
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
        let events = effect.events.iter().map(DynValue::typed);
        // Many steps lead to the same state, and a crash in that state needs only one verdict.
        let crashes = || self.crashes.lock().unwrap_or_else(PoisonError::into_inner);
        let state = (node, model.len(), effect.after.fingerprint());
        let may_crash = !crashes().contains(&state);
        let step = Step {
            machine: machine.machine(),
            node,
            nodes: NodeSet::first(model.len()),
            byzantine: model.faults.byzantine,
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
fn is_checked(before: &DynNode, effect: &Effect) -> bool {
    let is_idle = effect.sent.is_empty() && effect.events.is_empty() && effect.after == *before;
    effect.failure.is_none() && !is_idle
}

impl DynModel {
    /// The name of the specification that this model's steps must refine, if there is one.
    pub fn refined_specification(&self) -> Option<&str> {
        self.oracle().map(DynOracle::specification)
    }

    /// The reason that [`ClusterModel::outside_specification`] gave, if it was called.
    pub fn broken_assumption(&self) -> Option<&str> {
        match self.conformance.as_ref()? {
            Conformance::Outside(reason) => Some(reason),
            Conformance::Refines { .. } => None,
        }
    }

    /// A copy of the model for one check, with an oracle from [`Oracle::for_check`]. Copies of a
    /// model share their oracle, and one must not count the steps of another.
    ///
    /// # Errors
    ///
    /// As [`Oracle::for_check`].
    pub fn for_check(&self) -> Result<Self, CheckError> {
        let mut model = self.clone();
        // A seeded bug passes only with a counterexample, which rests on no proof.
        if let Some(shared) = self.oracle().filter(|_| !self.expects_violation)
            && let Some(own) = shared.for_check()?
            && let Some(Conformance::Refines { oracle, .. }) = &mut model.conformance
        {
            *oracle = own;
        }
        Ok(model)
    }

    /// Lets this model use the oracle of `other`, so that the steps of both are judged together.
    /// Both must have the same nodes, or their steps would disagree on what a quorum is.
    #[must_use]
    pub fn with_oracle_of(mut self, other: &Self) -> Self {
        assert_eq!(self.len(), other.len(), "an oracle serves one size");
        self.changing().conformance.clone_from(&other.conformance);
        self
    }

    /// The conclusions from all steps that a model from [`DynModel::for_check`] has computed.
    ///
    /// # Errors
    ///
    /// As [`Oracle::conclude`].
    pub fn conclude(&self) -> Result<Vec<Conclusion>, CheckError> {
        self.oracle().map_or(Ok(Vec::new()), DynOracle::conclude)
    }

    /// The names that [`ClusterModel::never_reaches`] has declared, if the model still refines.
    pub fn declared_unreached(&self) -> &[String] {
        match &self.conformance {
            Some(Conformance::Refines { unreached, .. }) if self.oracle().is_some() => unreached,
            Some(_) | None => &[],
        }
    }

    /// The oracle, unless the model has dropped the property. The model of a seeded bug usually
    /// has, so that its run goes on until the bug does harm.
    fn oracle(&self) -> Option<&dyn DynOracle> {
        let Some(Conformance::Refines { oracle, .. }) = &self.conformance else {
            return None;
        };
        let is_kept = self
            .properties
            .iter()
            .any(|property| property.name == REFINES);
        is_kept.then_some(&**oracle)
    }

    /// The oracle that explains the steps of a trace. The model of a seeded bug has one too.
    fn explaining_oracle(&self) -> Option<&dyn DynOracle> {
        let Some(Conformance::Refines { oracle, .. }) = &self.conformance else {
            return None;
        };
        let mut properties = self.properties.iter().chain(&self.set_aside);
        properties
            .any(|property| property.name == REFINES)
            .then_some(&**oracle)
    }

    /// The name of the specification whose actions a trace names.
    pub fn explained_specification(&self) -> Option<&str> {
        self.explaining_oracle().map(DynOracle::specification)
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
        before: &DynNode,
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
        before: &DynNode,
        input: &NodeInput<'_>,
        outcomes: &[usize],
        detail: Detail,
    ) -> Option<Effect> {
        let machine = self.machine(node)?;
        let outcomes = if self.liveness.is_fair_suffix {
            Outcomes::Fair
        } else {
            Outcomes::Given(outcomes)
        };
        let mut effect = machine.step(self.faults.disk, node, before, input, outcomes, detail)?;
        if !effect.choices.is_empty() {
            self.has_chosen.store(true, Ordering::Relaxed);
            if self.liveness.is_fair_suffix {
                // A fair suffix is a single run, so its steps have no alternatives.
                effect.choices.clear();
            }
        }
        if effect.failure.is_none() {
            effect.failure = self.failure_of_step(node, before, &effect.after);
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
