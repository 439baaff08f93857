//! Evaluates a model's own safety properties on a run of its deployment, which the model did not
//! make: the caller reports the clients' calls and answers, and the states of the nodes.

use quorate_machine::protocol::{Answer, Numbered};
use quorate_machine::{CallId, NodeId};

use crate::models::builder::bounds::Assumption;
use crate::models::calls::{AnsweringModel, Answers, CallHistory, LINEARIZABLE};
use crate::nodes::node::{DynNode, NodeState};
use crate::nodes::panics::quietly;
use crate::nodes::variant::Variant;
use crate::properties::property::{Condition, DynProperty, Kind};
use crate::states::ghost::{DynGhost, Ghost};
use crate::states::state::{Adversary, Client, Environment, Parts};

/// The properties of a model, and the history of one run.
#[derive(Clone)]
pub struct DeployedRun<M: Answers> {
    properties: Vec<DynProperty>,
    left_out: Vec<&'static str>,
    assumption: Option<Assumption>,
    node_count: usize,
    history: CallHistory<M::Request, M::Reply>,
    /// A copy of `history`, until that changes.
    ghost: Option<DynGhost>,
    clients: Vec<Client>,
}

/// The value of a property in one state of a [`DeployedRun`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The property is true.
    Holds,
    /// The property is false, or panics with this message.
    Violated(Option<String>),
    /// The property reads the messages, or nodes that are not known.
    Unknown,
}

impl<M: Answers> DeployedRun<M> {
    /// A run without any call so far.
    pub fn new(model: &AnsweringModel<M>) -> Self {
        let is_own = |property: &&DynProperty| {
            property.kind == Kind::Always
                && !model.is_built_in(property.name)
                && property.name != LINEARIZABLE
        };
        let own = model.properties().iter().filter(is_own).cloned();
        let (left_out, properties): (Vec<_>, Vec<_>) = own.partition(|property| {
            model.property_names.about_failures.contains(&property.name)
                || model.only_within_bounds.contains(&property.name)
        });
        let history: &CallHistory<_, _> = model.ghost.typed::<Variant<M>, _>();
        Self {
            properties,
            left_out: left_out.iter().map(|property| property.name).collect(),
            assumption: model.assumption.clone(),
            node_count: model.len(),
            history: history.clone(),
            ghost: None,
            clients: vec![Client::IDLE; model.scripts.len()],
        }
    }

    /// The names of the model's own safety properties that no such run can show: those of steps,
    /// and those that hold only within the model's bounds.
    pub fn left_out(&self) -> &[&'static str] {
        &self.left_out
    }

    /// True if there is no property to evaluate.
    pub fn is_empty(&self) -> bool {
        self.properties.is_empty()
    }

    /// Records a call, with an id that no other has.
    pub fn on_call(&mut self, client: usize, node: NodeId, id: CallId, call: M::Request) {
        Ghost::<Variant<M>>::on_call(&mut self.history, client, node, &Numbered(id, call));
        self.clients[client].waiting = Some(node);
        self.ghost = None;
    }

    /// Records the answer to a call.
    pub fn on_answer(&mut self, client: usize, node: NodeId, id: CallId, answer: Answer<M::Reply>) {
        self.clients[client].waiting = None;
        self.clients[client].next += u32::from(matches!(answer, Answer::Reply(_)));
        Ghost::<Variant<M>>::on_event(&mut self.history, node, &Numbered(id, answer));
        self.ghost = None;
    }

    /// Evaluates each property. Once the history has broken the model's assumption, there are no
    /// more findings.
    pub fn evaluate(
        &mut self,
        nodes: Option<Vec<NodeState<Variant<M>>>>,
    ) -> Vec<(&'static str, Finding)> {
        let copy = || DynGhost::new::<Variant<M>, _>(self.history.clone());
        let ghost = self.ghost.get_or_insert_with(copy).clone();
        let assumption = self.assumption.as_ref();
        if assumption.is_some_and(|assumption| !(assumption.holds)(&ghost)) {
            self.properties.clear();
        }
        let environment = Environment {
            clients: self.clients.as_slice().into(),
            ghost,
            adversary: Adversary::RETIRED,
            failure: None,
        };
        let has_nodes = nodes.is_some();
        let nodes = nodes.unwrap_or_else(|| vec![NodeState::Byzantine; self.node_count]);
        let nodes: Vec<DynNode> = nodes.into_iter().map(DynNode::unhashed).collect();
        let evaluate = |property: &DynProperty| {
            let parts = Parts::new(&nodes, [], &environment);
            let holds = quietly(&mut || property.condition.holds(&parts));
            // Messages would only add pairs, so a conflict between disks is a real one.
            let needs_messages = !matches!(property.condition, Condition::OneValue(_));
            let is_unknown = needs_messages && parts.were_messages_read()
                || !has_nodes && parts.was_any_read.get();
            let finding = match holds {
                _ if is_unknown => Finding::Unknown,
                Ok(true) => Finding::Holds,
                Ok(false) => Finding::Violated(None),
                Err(panic) => Finding::Violated(Some(panic.to_string())),
            };
            (property.name, finding)
        };
        self.properties.iter().map(evaluate).collect()
    }
}
