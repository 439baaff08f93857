//! Applies permutations of the node ids to states and actions. The result is called an *image*.

use std::collections::{HashMap, HashSet};

use quorate_machine::{NodeId, NodeSet};

use crate::models::DynModel;
use crate::nodes::node::{DynNode, Effect};
use crate::states::action::Action;
use crate::states::ghost::DynGhost;
use crate::states::state::{Client, DynEnvelope, Environment, Failure, ModelState};
use crate::states::symmetry_signature::{Permute, Signature};
use crate::values::permutation::Permutation;
use crate::values::value::{DynValue, Shared, fingerprint};

impl Permutation {
    /// Permutes the nodes of the partition with index `partition`, and returns the index of the
    /// result.
    fn partition(&self, model: &DynModel, partition: usize) -> usize {
        let partitions = &model.faults.partitions;
        let image = self.find_partition(partitions, &partitions[partition]);
        image.expect("a valid model lists every permutation of each partition")
    }

    /// Permutes the nodes in an environment. `ghost` holds the environment's history variables,
    /// which the caller has already permuted.
    pub(crate) fn environment(
        &self,
        model: &DynModel,
        environment: &Environment,
        ghost: DynGhost,
    ) -> Environment {
        let mut adversary = environment.adversary;
        adversary.partition = adversary
            .partition
            .map(|partition| self.partition(model, partition));
        let clients = environment.clients.iter().map(|client| Client {
            waiting: client.waiting.map(|node| self.node(node)),
            ..*client
        });
        Environment {
            clients: clients.collect(),
            ghost,
            adversary,
            failure: environment
                .failure
                .as_ref()
                .map(|failure| self.failure(failure)),
        }
    }

    fn failure(&self, failure: &Failure) -> Shared<Failure> {
        // The message of a panic is left as it is: node ids cannot be located in free text.
        Shared::new(Failure {
            node: self.node(failure.node),
            ..failure.clone()
        })
    }
}

impl DynModel {
    fn permuter(&self) -> &dyn Permute {
        let permute = self.reductions.permute.as_ref();
        &**permute.expect("some nodes were declared symmetric")
    }

    pub(crate) fn permuted_node(&self, permutation: &Permutation, node: &DynNode) -> DynNode {
        self.permuter().node(permutation, node)
    }

    pub(crate) fn permuted_envelope(
        &self,
        permutation: &Permutation,
        envelope: &DynEnvelope,
    ) -> Shared<DynEnvelope> {
        Shared::new(DynEnvelope {
            to: permutation.node(envelope.to),
            from: permutation.node(envelope.from),
            position: envelope.position,
            message: self.permuter().message(permutation, &envelope.message),
            notice: envelope.notice,
        })
    }

    pub(crate) fn permuted_timer(&self, permutation: &Permutation, timer: &DynValue) -> DynValue {
        self.permuter().timer(permutation, timer)
    }

    pub(crate) fn permuted_effect(&self, permutation: &Permutation, effect: &Effect) -> Effect {
        let envelope = |sent: &Shared<DynEnvelope>| self.permuted_envelope(permutation, sent);
        let timer = |timer| self.permuted_timer(permutation, timer);
        let event = |event| self.permuter().event(permutation, event);
        Effect {
            after: self.permuted_node(permutation, &effect.after),
            sent: effect.sent.iter().map(envelope).collect(),
            timers: effect.timers.iter().map(timer).collect(),
            events: effect.events.iter().map(event).collect(),
            failure: effect
                .failure
                .as_ref()
                .map(|failure| permutation.failure(failure)),
            choices: effect.choices.clone(),
        }
    }

    pub(crate) fn node_signature(
        &self,
        signature: &Signature<'_>,
        place: NodeId,
        node: &DynNode,
    ) -> u64 {
        self.permuter().node_signature(signature, place, node)
    }

    pub(crate) fn envelope_signature(
        &self,
        signature: &Signature<'_>,
        envelope: &DynEnvelope,
    ) -> u64 {
        let from = signature.of_id(envelope.from);
        let to = signature.of_id(envelope.to);
        let message = self
            .permuter()
            .message_signature(signature, &envelope.message);
        let queued = message.wrapping_add(envelope.position.into());
        fingerprint(&(3, from, to, queued))
    }
}

/// The images of states under one permutation. Each part that several states share is permuted
/// once.
pub(crate) struct Images<'a> {
    pub(crate) model: &'a DynModel,
    pub(crate) permutation: &'a Permutation,
    nodes: HashMap<DynNode, DynNode>,
    envelopes: HashMap<Shared<DynEnvelope>, Shared<DynEnvelope>>,
    ghosts: HashMap<DynGhost, DynGhost>,
}

impl<'a> Images<'a> {
    /// Creates an empty cache of images for each of the `permutations`.
    pub(crate) fn all(model: &'a DynModel, permutations: &'a [Permutation]) -> Vec<Self> {
        let permutations = permutations.iter();
        let images = permutations.map(|permutation| Self {
            model,
            permutation,
            nodes: HashMap::new(),
            envelopes: HashMap::new(),
            ghosts: HashMap::new(),
        });
        images.collect()
    }

    pub(crate) fn state(&mut self, state: &ModelState) -> ModelState {
        let model = self.model;
        let permutation = self.permutation;
        let mut nodes = state.nodes.clone();
        for (id, node) in (0..).map(NodeId).zip(&state.nodes) {
            let place = usize::try_from(permutation.node(id).0).expect("a node of this model");
            let image = self
                .nodes
                .entry(node.clone())
                .or_insert_with(|| model.permuted_node(permutation, node));
            nodes[place] = image.clone();
        }
        let mut envelopes: Vec<_> = state
            .network
            .iter()
            .map(|envelope| self.envelope(envelope))
            .collect();
        envelopes.sort_unstable();
        let ghost = self
            .ghosts
            .entry(state.environment.ghost.clone())
            .or_insert_with(|| state.environment.ghost.permuted(permutation));
        let environment = permutation.environment(model, &state.environment, ghost.clone());
        ModelState::new(nodes, Shared::new(envelopes), environment)
    }

    fn envelope(&mut self, envelope: &Shared<DynEnvelope>) -> Shared<DynEnvelope> {
        let model = self.model;
        let permutation = self.permutation;
        self.envelopes
            .entry(envelope.clone())
            .or_insert_with(|| model.permuted_envelope(permutation, envelope))
            .clone()
    }

    /// The image of an action, without the outcomes of its choices.
    pub(crate) fn action(&mut self, action: &Action) -> Action {
        let permutation = self.permutation;
        match action {
            Action::Call { client, node } => Action::Call {
                client: *client,
                node: permutation.node(*node),
            },
            Action::LiftBounds => Action::LiftBounds,
            Action::NewCall { node, call } => Action::NewCall {
                node: permutation.node(*node),
                call: call.clone(),
            },
            Action::Retry { client, node } => Action::Retry {
                client: *client,
                node: permutation.node(*node),
            },
            Action::Deliver(envelope) => Action::Deliver(self.envelope(envelope)),
            Action::Fire { node, timer } => Action::Fire {
                node: permutation.node(*node),
                timer: self.model.permuted_timer(permutation, timer),
            },
            Action::Crash(node) => Action::Crash(permutation.node(*node)),
            Action::Restart { node, lost } => Action::Restart {
                node: permutation.node(*node),
                lost: *lost,
            },
            Action::Partition(partition) => {
                Action::Partition(permutation.partition(self.model, *partition))
            }
            Action::Heal => Action::Heal,
            Action::Reset { from, to, kept } => Action::Reset {
                from: permutation.node(*from),
                to: permutation.node(*to),
                kept: *kept,
            },
            Action::Forge(envelope) => Action::Forge(self.envelope(envelope)),
            Action::Disconnect(one, other) => {
                let [one, other] = [one, other].map(|node| permutation.node(*node));
                Action::Disconnect(one.min(other), one.max(other))
            }
            // An outcome may be an index into a list of nodes, so its image is unknown.
            Action::Choosing { action, .. } => self.action(action),
        }
    }
}

/// The swaps of adjacent nodes within each set of symmetric nodes. Together they generate all
/// permutations of those sets.
pub(crate) fn swaps(count: usize, kinds: &[NodeSet]) -> Vec<Permutation> {
    let mut swaps = Vec::new();
    for kind in kinds {
        let members: Vec<NodeId> = kind.iter().collect();
        let pairs = members.windows(2);
        swaps.extend(pairs.map(|pair| Permutation::swap(count, pair[0], pair[1])));
    }
    swaps
}

/// The symmetry class of `state`: the state itself and all its images.
pub(crate) fn class(images: &mut [Images<'_>], state: &ModelState) -> HashSet<ModelState> {
    let mut class = HashSet::from([state.clone()]);
    let mut waiting = vec![state.clone()];
    while let Some(last) = waiting.pop() {
        for image in &mut *images {
            let next = image.state(&last);
            if class.insert(next.clone()) {
                waiting.push(next);
            }
        }
    }
    class
}
