//! Maps the numbers with which the engine works to the values that they stand for, and back.
//!
//! Each distinct step, observation and fact is computed here once. Nodes, messages, environments
//! and timers are numbered separately, from zero, in the order in which they were found.
//!
//! The *parts* of a state are its nodes, its messages and its *environment*: the clients, the
//! history variables (the *ghost*) and the adversary's faults. The *image* of a part is that part
//! with its node ids permuted. A *fair suffix* is the fair run, once faults end, that checks a
//! `recovers` property.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use quorate_machine::{NodeId, NodeSet};

use crate::engine::storage::ids_and_hashes::{ActionId, ENVELOPE, Input, NODE, NONE, RETRY};
use crate::engine::storage::interning::Interned;
use crate::error::Rule;
use crate::faults::network::Network;
use crate::models::DynModel;
pub(crate) use crate::models::builder::reductions::Steps;
use crate::nodes::bound_reports::{Filters, watching_filters};
use crate::nodes::input::NodeInput;
use crate::nodes::node::{Detail, DiskModel, DynNode, Effect, Status};
use crate::nodes::panics::raise;
use crate::properties::property::{Condition, DynProperty, Kind, Pairs, Scope};
use crate::states::action::{Action, Partition};
use crate::states::state::{
    Adversary, Client, DynEnvelope, Environment, Failure, ModelState, Parts,
};
use crate::states::symmetry_signature::Signature;
use crate::states::transition_kind::{TransitionKind, kind_of};
use crate::steps::choices::each_effect;
use crate::steps::fair_suffix;
use crate::steps::rule_inspector::Inspector;
use crate::values::permutation::Permutation;
use crate::values::value::{DynValue, Shared, fingerprint};

/// Combines a content hash with an index, so that equal content at different indices has different
/// fingerprints.
fn placed(fingerprint: u64, place: u64) -> u64 {
    let mut hash = fingerprint ^ (place + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash ^= hash >> 32;
    hash = hash.wrapping_mul(0xd6e8_feb8_6659_fd93);
    hash ^= hash >> 32;
    hash = hash.wrapping_mul(0xd6e8_feb8_6659_fd93);
    hash ^ hash >> 32
}

/// The indices that [`placed`] gets for messages and for environments. No node has either index.
const ENVELOPES: u64 = 1 << 8;
const ENVIRONMENTS: u64 = 1 << 9;

/// The state of a node, with the node's index. The engine calls that index the node's *place*.
struct Placed {
    place: usize,
    content: DynNode,
}

/// A message, with the indices of its sender and its receiver.
struct Sent {
    content: Shared<DynEnvelope>,
    from: usize,
    to: usize,
}

/// The observable part of a step: the events that it emits, and the failure of the machine, if any.
struct Observation {
    node: NodeId,
    events: Vec<DynValue>,
    failure: Option<Shared<Failure>>,
}

/// The values behind all numbers that one worker uses.
pub(crate) struct Interner<'w> {
    pub(crate) model: &'w DynModel,
    /// Tests that steps obey the checker's rules, such as determinism and symmetry. `None` if no
    /// verdict relies on those tests, as in a search that expects a violation.
    pub(crate) inspector: Option<Inspector<'w>>,
    nodes: Interned<Placed>,
    envelopes: Interned<Sent>,
    /// The receivers of messages that got no number, because the model has no such node.
    pub(crate) unknown_receivers: BTreeSet<u64>,
    /// The input filters (bounds that withhold timers or messages) that have run so far.
    pub(crate) filters: Filters,
    /// The messages, sorted by content. `ranks` maps each message to its index in this list.
    ranked: Vec<u32>,
    ranks: Vec<u32>,
    environments: Interned<Environment>,
    observations: Interned<Observation>,
    timers: Interned<DynValue>,
    /// The delay of each timer in a fair suffix, in nanoseconds, by its number and its node.
    delays: Vec<Box<[OnceCell<u64>]>>,
    /// The last path that was replayed: indices of its actions, and its final state.
    path: (Vec<usize>, ModelState),
}

fn place_of(id: NodeId) -> usize {
    usize::try_from(id.0).expect("a node of this model")
}

impl<'w> Interner<'w> {
    pub(crate) fn new(model: &'w DynModel) -> Self {
        Self {
            model,
            inspector: None,
            nodes: Interned::default(),
            envelopes: Interned::default(),
            unknown_receivers: BTreeSet::new(),
            filters: Filters::new(),
            ranked: Vec::new(),
            ranks: Vec::new(),
            environments: Interned::default(),
            observations: Interned::default(),
            timers: Interned::default(),
            delays: Vec::new(),
            path: (Vec::new(), model.initial()),
        }
    }

    // Numbers of content.

    fn numbers(&mut self, state: &ModelState) -> StateNumbers {
        let nodes = state
            .nodes
            .iter()
            .enumerate()
            .map(|(place, node)| self.number_node(place, node))
            .collect();
        let environment = self.number_environment(state.environment.clone());
        let envelopes = state
            .network
            .iter()
            .filter_map(|envelope| self.number_envelope(envelope.clone()));
        StateNumbers {
            nodes,
            environment,
            envelopes: envelopes.collect(),
        }
    }

    fn number_node(&mut self, place: usize, content: &DynNode) -> u32 {
        let fingerprint = placed(content.fingerprint(), place as u64);
        let is = |other: &Placed| other.place == place && other.content == *content;
        if let Some(found) = self.nodes.find(fingerprint, is) {
            return found;
        }
        let content = content.clone();
        self.nodes.add(fingerprint, Placed { place, content })
    }

    /// The number of a message, if its receiver is a node of this model.
    pub(crate) fn number_envelope(&mut self, content: Shared<DynEnvelope>) -> Option<u32> {
        let fingerprint = placed(content.fingerprint(), ENVELOPES);
        let is = |other: &Sent| other.content == content;
        if let Some(found) = self.envelopes.find(fingerprint, is) {
            return Some(found);
        }
        let node_count = self.model.len();
        let place = |id: NodeId| usize::try_from(id.0).ok().filter(|at| *at < node_count);
        let from = place(content.from)?;
        let Some(to) = place(content.to) else {
            self.unknown_receivers.insert(content.to.0);
            return None;
        };
        let sent = Sent { content, from, to };
        let envelope = self.envelopes.add(fingerprint, sent);
        self.ranks.push(NONE);
        // A fair suffix has many messages, and sorts only those that it starts with.
        if !self.model.liveness.is_fair_suffix {
            self.rank(envelope);
        }
        Some(envelope)
    }

    fn rank(&mut self, envelope: u32) {
        if self.ranks[envelope as usize] != NONE {
            return;
        }
        let content = |envelope: &u32| &self.envelopes.get(*envelope).content;
        let at = self
            .ranked
            .partition_point(|other| content(other) < content(&envelope));
        // Later ranks shift, but keep their order, so lists that were sorted before stay sorted.
        self.ranked.insert(at, envelope);
        for (rank, envelope) in (0..).zip(&self.ranked).skip(at) {
            self.ranks[*envelope as usize] = rank;
        }
    }

    fn number_environment(&mut self, environment: Environment) -> u32 {
        if let Some(inspector) = &mut self.inspector {
            inspector.inspect_ghost(&environment.ghost);
        }
        let fingerprint = placed(fingerprint_of(&environment), ENVIRONMENTS);
        self.environments.put(fingerprint, environment)
    }

    fn number_timer(&mut self, timer: DynValue) -> u32 {
        let number = self.timers.put(fingerprint(&timer), timer);
        let unknown = || vec![OnceCell::new(); self.model.len()].into();
        self.delays.resize_with(self.timers.len(), unknown);
        number
    }

    fn number_observation(
        &mut self,
        node: NodeId,
        events: Vec<DynValue>,
        failure: Option<Shared<Failure>>,
    ) -> u32 {
        if events.is_empty() && failure.is_none() {
            return NONE;
        }
        let fingerprint = fingerprint(&(node, &events, &failure));
        let is = |other: &Observation| {
            other.node == node && other.events == events && other.failure == failure
        };
        if let Some(found) = self.observations.find(fingerprint, is) {
            return found;
        }
        let observation = Observation {
            node,
            events,
            failure,
        };
        self.observations.add(fingerprint, observation)
    }

    // Content of numbers.

    fn node_content(&self, node: u32) -> &DynNode {
        &self.nodes.get(node).content
    }

    pub(crate) fn environment_content(&self, environment: u32) -> &Environment {
        self.environments.get(environment)
    }

    pub(crate) fn envelope_content(&self, envelope: u32) -> &Shared<DynEnvelope> {
        &self.envelopes.get(envelope).content
    }

    pub(crate) fn node_contents(&self, nodes: &[u32]) -> Vec<&DynNode> {
        nodes.iter().map(|node| self.node_content(*node)).collect()
    }

    /// Returns the call with this number. The calls of the clients' scripts are numbered first,
    /// script by script. The new calls follow: the calls that fair suffixes make after reaching
    /// their goals. Last come the copies of the scripted calls for a [rerun](crate::steps::rerun).
    fn call(&self, call: u32) -> &'w DynValue {
        let mut calls = self
            .model
            .scripts
            .iter()
            .flatten()
            .chain(&self.model.liveness.new_calls)
            .chain(&self.model.liveness.reruns);
        calls.nth(call as usize).expect("a call of this model")
    }

    /// The bit set of the properties that read only the environment, and for which `environment` is
    /// a counterexample (or an example, for a `sometimes`).
    fn decides(&self, environment: &Environment) -> u64 {
        let parts = Parts::new(Vec::new(), Vec::new(), environment);
        let mut decided = 0;
        if environment.is_starting() {
            return decided;
        }
        for (place, property) in self.model.properties.iter().enumerate() {
            let condition @ Condition::Of(Scope::Observed, _) = &property.condition else {
                continue;
            };
            let decides = match property.kind {
                Kind::Always => !condition.holds(&parts),
                Kind::Sometimes => condition.holds(&parts),
                Kind::Recovers { .. } | Kind::Eventually => continue,
            };
            decided |= u64::from(decides) << place;
        }
        decided
    }

    fn action_id(&mut self, action: Action) -> ActionId {
        let short = |number| u32::try_from(number).expect("a small number");
        let place = |node: NodeId| short(place_of(node));
        match action {
            Action::Call { client, .. } => ActionId::Call(short(client)),
            Action::Deliver(envelope) => {
                let envelope = self.number_envelope(envelope);
                ActionId::Deliver(envelope.expect("a message to a node of this model"))
            }
            Action::Fire { node, timer } => ActionId::Fire(place(node), self.number_timer(timer)),
            Action::Restart { node, lost } => ActionId::Restart(place(node), short(lost)),
            Action::Heal => ActionId::Heal,
            // A client need not retry, so fairness does not apply to a retry.
            Action::Retry { .. }
            | Action::NewCall { .. }
            | Action::LiftBounds
            | Action::Crash(_)
            | Action::Partition(_)
            | Action::Forge(_)
            | Action::Reset { .. }
            | Action::Disconnect(..) => ActionId::Fault,
            Action::Choosing { action, .. } => self.action_id(*action),
        }
    }

    /// Collects the settings of the model that the search reads.
    pub(crate) fn rules(&self) -> Rules {
        if let Err(error) = self.model.validate_reductions() {
            raise(error);
        }
        let DynModel { faults, .. } = self.model;
        let node_count = self.model.len();
        let scripts = self.model.scripts.iter();
        let length = |script: &Vec<DynValue>| u32::try_from(script.len()).expect("a short script");
        Rules {
            node_count,
            contacts: (0..self.model.scripts.len())
                .map(|client| self.model.contacts_of(client))
                .collect(),
            scripts: scripts.map(length).collect(),
            network: faults.network,
            link_capacity: faults.link_capacity,
            notice: faults.notice.clone(),
            can_crash: faults.can_crash,
            crashes: faults.crashes,
            lying_disk: faults.disk == DiskModel::Lying,
            partitions: faults
                .partitions
                .iter()
                .map(|partition| Barrier::new(partition, node_count))
                .collect(),
            partition_budget: faults.partition_budget,
            byzantine: faults.byzantine,

            properties: self.model.properties.clone(),
            drops_obsolete: self.model.reductions.obsolete.is_some()
                && !self.model.liveness.is_fair_suffix,
            steps: self.model.reductions.steps,
            has_boundary: self.model.bounds.boundary.is_some()
                || self.model.queue_boundary().is_some(),
        }
    }

    pub(crate) fn initial(&mut self) -> StateNumbers {
        self.numbers(&self.model.initial())
    }

    /// The number of known parts of a kind.
    pub(crate) fn count(&self, kind: usize) -> usize {
        match kind {
            NODE => self.nodes.len(),
            ENVELOPE => self.envelopes.len(),
            _ => self.environments.len(),
        }
    }

    /// The content hash of a part.
    pub(crate) fn fingerprint(&self, kind: usize, part: u32) -> u64 {
        match kind {
            NODE => self.nodes.fingerprint(part),
            ENVELOPE => self.envelopes.fingerprint(part),
            _ => self.environments.fingerprint(part),
        }
    }

    pub(crate) fn status(&mut self, node: u32) -> NodeStatus {
        let content = self.nodes.get(node).content.clone();
        match content.status() {
            Status::Up => {
                let timers = content.timers().into_iter().map(|timer| SetTimer {
                    may_fire: self.model.may_fire(&timer),
                    number: self.number_timer(timer),
                });
                NodeStatus::Up(timers.collect())
            }
            Status::Down { unflushed } => {
                NodeStatus::Down(u32::try_from(unflushed).expect("few writes since a boot"))
            }
            Status::Byzantine => NodeStatus::Byzantine,
        }
    }

    /// The node indices of the sender and the receiver of a message.
    pub(crate) fn ends(&self, envelope: u32) -> [usize; 2] {
        let Sent { from, to, .. } = self.envelopes.get(envelope);
        [*from, *to]
    }

    pub(crate) fn environment_facts(&self, number: u32) -> EnvironmentFacts {
        let environment = self.environment_content(number);
        EnvironmentFacts {
            clients: environment.clients.clone(),
            adversary: environment.adversary,
            has_failed: environment.failure.is_some(),
            is_excluded: !self.model.is_assumed(&environment.ghost),
            decides: self.decides(environment),
        }
    }

    /// Sorts messages by content: first by receiver, then by sender, by position in the queue, and
    /// by payload.
    pub(crate) fn sort(&self, envelopes: &mut [u32]) {
        envelopes.sort_unstable_by_key(|envelope| self.ranks[*envelope as usize]);
    }

    /// Computes the effect of an input on a node, for each list of outcomes of its random choices.
    /// The result is empty if the input is not enabled.
    pub(crate) fn step(&mut self, node: u32, input: Input) -> Vec<Effect> {
        let Placed { place, content } = self.nodes.get(node);
        let me = NodeId(*place as u64);
        let timer;
        let input = match input {
            Input::Message(envelope) => NodeInput::Message(&self.envelopes.get(envelope).content),
            Input::Call(call) => NodeInput::Call(self.call(call)),
            Input::Timer(at) => {
                timer = content.timers().into_iter().nth(at as usize);
                let Some(timer) = &timer else {
                    return Vec::new();
                };
                NodeInput::Timer(timer)
            }
            Input::Boot(lost) => NodeInput::Boot {
                lost: lost as usize,
            },
            Input::Crash => return content.crashed().iter().map(Effect::none).collect(),
        };
        let step = |outcomes: &[usize]| match &mut self.inspector {
            Some(inspector) => inspector.step(me, content, &input, outcomes),
            None => self
                .model
                .step(me, content, &input, outcomes, Detail::Quick),
        };
        watching_filters(&mut self.filters, || each_effect(me, &input, step))
    }

    /// Numbers the parts of an effect of a step from the node state `before`.
    pub(crate) fn number_effect(&mut self, before: u32, effect: Effect) -> Effects {
        let place = self.place(before);
        let me = NodeId(place as u64);
        let after = self.number_node(place, &effect.after);
        let sent = effect
            .sent
            .into_iter()
            .filter_map(|envelope| self.number_envelope(envelope))
            .collect();
        let timers = effect
            .timers
            .into_iter()
            .map(|timer| self.number_timer(timer))
            .collect();
        let observation = self.number_observation(me, effect.events, effect.failure);
        Effects {
            after,
            sent,
            timers,
            observation,
        }
    }

    pub(crate) fn place(&self, node: u32) -> usize {
        self.nodes.get(node).place
    }

    pub(crate) fn is_failure(&self, observation: u32) -> bool {
        self.observations.get(observation).failure.is_some()
    }

    pub(crate) fn after_observation(&mut self, environment: u32, observation: u32) -> u32 {
        let mut next = self.environment_content(environment).clone();
        let observation = self.observations.get(observation);
        let failure = observation.failure.as_ref();
        self.model
            .observe(&mut next, observation.node, &observation.events, failure);
        self.number_environment(next)
    }

    /// The environment after a client called a node. `caller` is the index of the client, plus
    /// [`RETRY`] if the client makes its refused call again.
    pub(crate) fn after_call(&mut self, environment: u32, caller: usize, place: usize) -> u32 {
        let mut next = self.environment_content(environment).clone();
        let client = caller % RETRY as usize;
        if caller != client {
            next.clients[client] = next.clients[client].retrying().expect("a refused client");
        }
        self.model.on_call(&mut next, client, NodeId(place as u64));
        self.number_environment(next)
    }

    /// The environment after the new client of a fair suffix has made the call with this number.
    pub(crate) fn after_new_call(&mut self, environment: u32, call: u32, place: usize) -> u32 {
        let mut next = self.environment_content(environment).clone();
        self.model
            .on_new_call(&mut next, NodeId(place as u64), self.call(call));
        self.number_environment(next)
    }

    /// The environment after a crash that the budget allows.
    pub(crate) fn after_crash(&mut self, environment: u32, place: usize) -> u32 {
        let mut next = self.environment_content(environment).clone();
        self.model.on_crash(&mut next, NodeId(place as u64));
        self.number_environment(next)
    }

    /// The environment after a connection reset that the budget allows.
    pub(crate) fn after_reset(&mut self, environment: u32) -> u32 {
        let mut next = self.environment_content(environment).clone();
        next.adversary.resets -= 1;
        self.number_environment(next)
    }

    /// The environment after the first boot of a node, if that boot makes random choices.
    pub(crate) fn after_start(&mut self, environment: u32) -> u32 {
        let mut next = self.environment_content(environment).clone();
        next.adversary.unstarted -= 1;
        self.number_environment(next)
    }

    /// The environments after each possible partition, or after the partition heals.
    pub(crate) fn partitions(&mut self, environment: u32) -> Box<[u32]> {
        let environment = self.environment_content(environment).clone();
        let mut next = Vec::new();
        match environment.adversary.partition {
            Some(_) => {
                let mut healed = environment;
                healed.adversary.partition = None;
                next.push(self.number_environment(healed));
            }
            None if environment.adversary.partitions > 0 => {
                for partition in 0..self.model.faults.partitions.len() {
                    let mut severed = environment.clone();
                    severed.adversary.partitions -= 1;
                    severed.adversary.partition = Some(partition);
                    next.push(self.number_environment(severed));
                }
            }
            None => {}
        }
        next.into_boxed_slice()
    }

    /// The environment after a crash in a fair suffix, which is not charged to the budget of
    /// crashes.
    pub(crate) fn after_failure(&mut self, environment: u32, place: usize) -> u32 {
        let mut next = self.environment_content(environment).clone();
        self.model.observe_crash(&mut next, NodeId(place as u64));
        self.number_environment(next)
    }

    /// Interns the image of a part of `other` under `permutation`, and returns its number here. For
    /// a node, `hash` is the content hash of the image. An imported environment loses its remaining
    /// fault budget.
    pub(crate) fn import(
        &mut self,
        other: &Interner<'_>,
        kind: usize,
        part: u32,
        permutation: Option<&Permutation>,
        hash: u64,
    ) -> u32 {
        let model = other.model;
        match kind {
            NODE => {
                let Placed { place, content } = other.nodes.get(part);
                let Some(permutation) = permutation else {
                    return self.number_node(*place, content);
                };
                // Trusting the 64-bit hash saves permuting a node whose image is already known.
                self.nodes.find(hash, |_| true).unwrap_or_else(|| {
                    self.number_node(
                        place_of(permutation.node(NodeId(*place as u64))),
                        &model.permuted_node(permutation, content),
                    )
                })
            }
            ENVELOPE => {
                let content = &other.envelopes.get(part).content;
                let image = permutation.map_or(content.clone(), |permutation| {
                    model.permuted_envelope(permutation, content)
                });
                let envelope = self
                    .number_envelope(image)
                    .expect("a message to a node of this model");
                self.rank(envelope);
                envelope
            }
            _ => {
                let mut environment = permutation.map_or_else(
                    || other.environment_content(part).clone(),
                    |permutation| other.permuted_environment(part, permutation),
                );
                environment.adversary.retire();
                self.number_environment(environment)
            }
        }
    }

    /// The messages that a Byzantine node can forge from the `received` messages.
    pub(crate) fn forgeries(&mut self, byzantine: usize, received: &[u32]) -> Vec<u32> {
        let received = received.iter();
        let seen: Vec<&DynEnvelope> = received
            .map(|envelope| &*self.envelopes.get(*envelope).content)
            .collect();
        let id = NodeId(byzantine as u64);
        let forged = match &mut self.inspector {
            Some(inspector) => inspector.forge(id, &seen),
            None => self.model.forge(id, &seen),
        };
        forged
            .into_iter()
            .filter_map(|envelope| self.number_envelope(envelope))
            .collect()
    }

    /// True if a node considers a message obsolete, as its sender, its receiver, or both.
    pub(crate) fn is_obsolete_for(&self, node: u32, envelope: u32) -> bool {
        let Placed { place, content } = self.nodes.get(node);
        let sent = self.envelopes.get(envelope);
        self.model
            .reductions
            .obsolete
            .as_ref()
            .is_some_and(|obsolete| {
                (sent.from != *place || (obsolete.sender)(&sent.content, content))
                    && (sent.to != *place || (obsolete.receiver)(&sent.content, content))
            })
    }

    // Clients and timers, for fair suffixes.

    pub(crate) fn wait(&self, clients: &mut [Client], client: usize, place: usize) {
        self.model.wait(clients, client, NodeId(place as u64));
    }

    pub(crate) fn finish(&self, clients: &mut [Client], observation: u32) {
        let observation = self.observations.get(observation);
        for event in &observation.events {
            self.model.finish(clients, observation.node, event);
        }
    }

    pub(crate) fn delay(&self, place: usize, timer: u32) -> u64 {
        let delay = || fair_suffix::delay(self.model, NodeId(place as u64), self.timers.get(timer));
        *self.delays[timer as usize][place]
            .get_or_init(|| u64::try_from(delay().as_nanos()).unwrap_or(u64::MAX))
    }

    pub(crate) fn events(&self, observation: u32) -> &[DynValue] {
        &self.observations.get(observation).events
    }

    // Properties.

    pub(crate) fn pairs(&self, pairs: &Pairs, kind: usize, part: u32) -> Vec<[DynValue; 2]> {
        match kind {
            NODE => (pairs.of_node)(self.node_content(part)),
            _ => (pairs.of_message)(&self.envelopes.get(part).content),
        }
    }

    /// An environment with these clients and the initial ghost, for conditions that read only the
    /// clients.
    pub(crate) fn without_history(&self, clients: &[Client]) -> Environment {
        Environment {
            clients: clients.into(),
            ghost: self.model.ghost.clone(),
            adversary: Adversary::RETIRED,
            failure: None,
        }
    }

    // Symmetry.

    pub(crate) fn signature(&self, kind: usize, part: u32, signature: &Signature<'_>) -> u64 {
        match kind {
            NODE => {
                let Placed { place, content } = self.nodes.get(part);
                self.model
                    .node_signature(signature, NodeId(*place as u64), content)
            }
            ENVELOPE => {
                let envelope = &self.envelopes.get(part).content;
                self.model.envelope_signature(signature, envelope)
            }
            _ => signature.of_environment(self.environment_content(part)),
        }
    }

    /// The fingerprint of the image of a part.
    pub(crate) fn image_fingerprint(
        &self,
        kind: usize,
        part: u32,
        permutation: &Permutation,
    ) -> u64 {
        match kind {
            NODE => {
                let Placed { place, content } = self.nodes.get(part);
                let to = permutation.node(NodeId(*place as u64));
                let image = self.model.permuted_node(permutation, content);
                placed(image.fingerprint(), to.0)
            }
            ENVELOPE => {
                let envelope = &self.envelopes.get(part).content;
                let image = self.model.permuted_envelope(permutation, envelope);
                placed(image.fingerprint(), ENVELOPES)
            }
            _ => placed(
                fingerprint_of(&self.permuted_environment(part, permutation)),
                ENVIRONMENTS,
            ),
        }
    }

    /// The number of the image of a part.
    pub(crate) fn image(&mut self, kind: usize, part: u32, permutation: &Permutation) -> u32 {
        match kind {
            NODE => {
                let Placed { place, content } = self.nodes.get(part);
                let to = permutation.node(NodeId(*place as u64));
                let content = self.model.permuted_node(permutation, content);
                self.number_node(place_of(to), &content)
            }
            ENVELOPE => {
                let envelope = &self.envelopes.get(part).content;
                let image = self.model.permuted_envelope(permutation, envelope);
                let envelope = self.number_envelope(image);
                envelope.expect("a message to a node of this model")
            }
            _ => self.number_environment(self.permuted_environment(part, permutation)),
        }
    }

    fn permuted_environment(&self, environment: u32, permutation: &Permutation) -> Environment {
        let environment = self.environment_content(environment);
        let ghost = environment.ghost.permuted(permutation);
        permutation.environment(self.model, environment, ghost)
    }

    // Traces.

    /// Replays `path`, in which each index selects one of the actions enabled at that point.
    /// Returns the actions enabled at its end, each with its successor state, or with `None` if the
    /// action changes nothing.
    pub(crate) fn offers(&mut self, path: &[usize]) -> Vec<(ActionId, Option<StateNumbers>)> {
        let (taken, _) = &self.path;
        if !path.starts_with(taken) {
            self.path = (Vec::new(), self.model.initial());
        }
        while self.path.0.len() < path.len() {
            let at = path[self.path.0.len()];
            let action = self.model.actions(&self.path.1).swap_remove(at);
            let next = self.model.apply(&self.path.1, &action);
            self.path.1 = next.unwrap_or_else(|| not_replayable(self.model));
            self.path.0.push(at);
        }
        let mut offers = Vec::new();
        for action in self.model.actions(&self.path.1) {
            let next = self
                .model
                .apply(&self.path.1, &action)
                .map(|state| self.numbers(&state));
            offers.push((self.action_id(action), next));
        }
        offers
    }

    /// The name of an input in the coverage report. Here `Input::Timer` holds the timer's interned
    /// number, not its index at a node.
    pub(crate) fn name(&self, input: Input) -> String {
        let named = |kind: &str, value: &DynValue| kind_of(kind, value);
        match input {
            Input::Message(envelope) => {
                named("deliver", &self.envelopes.get(envelope).content.message)
            }
            Input::Call(call) => named("call", self.call(call)),
            Input::Timer(timer) => named("fire", self.timers.get(timer)),
            Input::Boot(0) => TransitionKind::RESTART.name().to_owned(),
            Input::Boot(_) => TransitionKind::RESTART_WRITES_LOST.name().to_owned(),
            Input::Crash => TransitionKind::CRASH.name().to_owned(),
        }
    }

    /// The names of all scripted calls in the coverage report.
    pub(crate) fn calls(&self) -> Vec<String> {
        let calls = self.model.scripts.iter().flatten();
        calls.map(|call| kind_of("call", call)).collect()
    }
}

/// Aborts the search because replaying a path did not lead to the same state again.
pub(crate) fn not_replayable(model: &DynModel) -> ! {
    let evidence = "a path that the search found leads elsewhere when it is taken again";
    if model.is_symmetric() {
        raise(Rule::Symmetric.broken(format!(
            "{evidence}: some nodes are not symmetric, or a step is not deterministic. \
             The command `audit` tests more steps."
        )));
    }
    raise(Rule::Deterministic.broken(format!(
        "{evidence}: a step or a property is not deterministic. \
         The command `audit` tests more steps."
    )))
}

/// The content hash of an environment: the hash of a state that has this environment, no nodes and
/// no messages.
fn fingerprint_of(environment: &Environment) -> u64 {
    let nodes: &[DynNode] = &[];
    let no_messages: Vec<Shared<DynEnvelope>> = Vec::new();
    fingerprint(&(nodes, fingerprint(&no_messages), environment))
}

/// A state, as the numbers of its parts. Messages are sorted by content.
#[derive(Clone, Debug)]
pub(crate) struct StateNumbers {
    pub(crate) nodes: Vec<u32>,
    pub(crate) environment: u32,
    pub(crate) envelopes: Vec<u32>,
}

pub(crate) enum NodeStatus {
    /// Up, with these timers set, in the order of their content.
    Up(Box<[SetTimer]>),
    /// Down. The disk may have lost up to this number of the last writes.
    Down(u32),
    Byzantine,
}

#[derive(Clone, Copy)]
pub(crate) struct SetTimer {
    pub(crate) number: u32,
    /// True if the timer may fire during the search. Otherwise it fires only in fair suffixes.
    pub(crate) may_fire: bool,
}

/// The facts about an environment: clients, adversary and history.
pub(crate) struct EnvironmentFacts {
    pub(crate) clients: Box<[Client]>,
    pub(crate) adversary: Adversary,
    /// True if a machine has failed. Such a state has no successors.
    pub(crate) has_failed: bool,
    /// True if the model assumes that this environment is unreachable.
    pub(crate) is_excluded: bool,
    /// The bit set of the properties that read only the environment, and for which this environment
    /// is a counterexample (or an example, for a `sometimes`).
    pub(crate) decides: u64,
}

/// The effects of a step.
pub(crate) struct Effects {
    pub(crate) after: u32,
    /// Messages in the order of sending.
    pub(crate) sent: Vec<u32>,
    /// The timers that the step sets.
    pub(crate) timers: Vec<u32>,
    /// The number of its observation, or [`crate::engine::storage::ids_and_hashes::NONE`].
    pub(crate) observation: u32,
}

/// The settings of a model that the search reads. They are the same in every state.
#[derive(Debug)]
pub(crate) struct Rules {
    /// The number of nodes. In a state vector the environment follows them, then the messages.
    pub(crate) node_count: usize,
    /// The nodes that each client calls.
    pub(crate) contacts: Vec<NodeSet>,
    /// The number of calls of each client.
    pub(crate) scripts: Vec<u32>,
    pub(crate) network: Network,
    pub(crate) link_capacity: Option<u32>,
    /// The message by which nodes are told of broken connections, if they are.
    pub(crate) notice: Option<DynValue>,
    pub(crate) can_crash: NodeSet,
    pub(crate) crashes: u32,
    pub(crate) lying_disk: bool,
    pub(crate) partitions: Vec<Barrier>,
    pub(crate) partition_budget: u32,
    pub(crate) byzantine: NodeSet,

    pub(crate) properties: Vec<DynProperty>,
    /// True if obsolete messages are dropped.
    pub(crate) drops_obsolete: bool,
    pub(crate) steps: Steps,
    pub(crate) has_boundary: bool,
}

/// A network partition, stored as the set of nodes that each node cannot reach.
#[derive(Debug)]
pub(crate) struct Barrier(Box<[NodeSet]>);

impl Barrier {
    pub(crate) fn new(partition: &Partition, node_count: usize) -> Self {
        let all = NodeSet::first(node_count);
        let blocked = |from| {
            all.iter()
                .filter(move |to| partition.blocks(from, *to))
                .collect()
        };
        Self(all.iter().map(blocked).collect())
    }

    /// True if nothing gets from `from` to `to`.
    #[inline]
    pub(crate) fn blocks(&self, from: usize, to: usize) -> bool {
        self.0[from].contains(NodeId(to as u64))
    }
}
