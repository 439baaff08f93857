//! The steps of a fair suffix that fails, for the end of a counterexample.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property. The *ghost*
//! is the model's history variable.

use quorate_machine::{NodeId, NodeSet};

use crate::models::DynModel;
use crate::nodes::input::NodeInput;
use crate::properties::property::{Condition, DynProperty};
use crate::states::action::{Action, Partition};
use crate::states::state::{DynEnvelope, ModelState};
use crate::steps::fair_suffix::{Schedule, breaks_link, ending, failing, violation};
use crate::steps::narration::failure;
use crate::values::value::{DynValue, Shared};

/// A fair suffix that fails, with all its steps.
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Log {
    /// True if the messages that were sent before the fair suffix arrive, false if they are lost.
    pub delivers: bool,
    /// True if some of those messages are lost all the same, because their ordered link breaks.
    pub loses_some: bool,
    /// The nodes that stay down.
    pub down: NodeSet,
    /// The partition that lasts throughout the fair suffix.
    pub partition: Option<Partition>,
    /// The steps, in order.
    pub steps: Vec<Taken>,
    /// The state after the last step.
    pub last: ModelState,
    /// False if the ghost was not updated, and so says nothing about `last`.
    pub has_history: bool,
    /// True if the fair suffix has come as far as the calls of a new client.
    pub has_new_client: bool,
    /// The goal, which under a partition is that partition's own.
    pub goal: Condition,
    /// The nodes that have refused a scripted call which is still not served.
    pub refusing: NodeSet,
    /// The reason why the fair suffix is given up.
    pub end: String,
    /// The panic, or the violation of safety, that ends the fair suffix, if one does.
    pub failure: Option<String>,
}

/// One step of a fair suffix.
pub struct Taken {
    /// The state in which the step is taken.
    pub before: ModelState,
    /// The action or the call.
    pub cause: Cause,
    /// A sentence about the goal after this step.
    pub remark: Option<String>,
}

/// The cause of a step of a fair suffix.
#[derive(Debug)]
pub enum Cause {
    /// An action of the model.
    Action(Action),
    /// A call that belongs to no script.
    NewCall(NodeId, DynValue),
}

impl Taken {
    /// The input that the step gives to a node, unless the step is a crash.
    pub fn input<'a>(&'a self, model: &'a DynModel) -> Option<(NodeId, NodeInput<'a>)> {
        match &self.cause {
            Cause::Action(action) => model.input(&self.before, action),
            Cause::NewCall(node, call) => Some((*node, NodeInput::Call(call))),
        }
    }
}

impl DynModel {
    /// Logs the fair suffix with which a counterexample to `property` ends, after its last
    /// `state`. Returns `None` if there is no such fair suffix.
    pub fn log_fair_suffix(&self, state: &ModelState, property: &DynProperty) -> Option<Log> {
        let (within, property) = ending(self, state, property)?;
        let start = failing(self, state, within, property)?;
        let mut schedule = Schedule::new(self, state, start, Some(Vec::new()));
        schedule.recovers(within);
        let failed = schedule.state.environment.failure.as_deref();
        let is_lost =
            |sent: &Shared<DynEnvelope>| breaks_link(&start.case.plan, start.failed, sent);
        let clients = &schedule.state.environment.clients;
        let refusals = schedule.refusals.iter();
        let unserved = refusals.filter(|attempt| clients[attempt.client].next == attempt.call);
        let refusing = unserved.map(|attempt| attempt.node).collect();
        Some(Log {
            delivers: start.delivers,
            loses_some: self.faults.network.is_ordered() && state.network.iter().any(is_lost),
            down: start.failed.union(self.stopped(state)),
            partition: start.case.plan.partition.clone(),
            has_history: schedule.has_history,
            has_new_client: schedule.new_call.is_some() || schedule.rerun.is_some(),
            goal: start.case.condition.clone(),
            refusing,
            failure: failed.map(failure).or(schedule.violated.map(violation)),
            end: schedule.end,
            steps: schedule.log?,
            last: schedule.state,
        })
    }
}
