//! The state of a model, and the parts of it that properties look at.
//!
//! The search holds a [`ModelState`], whose types are erased. Properties are written over
//! [`Snapshot`] and [`Observed`], which are typed views of it. The smaller the [part of a
//! state](crate::scope) that a property reads, the less often the property is evaluated.

pub(crate) mod parts;

use std::fmt;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::ops::Deref;

use quorate_machine::{CallId, Machine, NodeId, State};

pub use crate::nodes::input::{DynEnvelope, Envelope, Notice, Turn};
pub(crate) use crate::nodes::node::DynNode;
pub use crate::nodes::node::{Failure, FailureKind, NodeState};
use crate::states::ghost::{DynGhost, Ghost};
use crate::states::memory::Memory;
pub(crate) use crate::states::state::parts::Parts;
use crate::values::value::Shared;

/// The messages in flight. On the default [network](crate::Network) these are all messages that
/// were ever sent and are not obsolete. Any of them may be delivered any number of times, which
/// models loss, duplication and reordering. On the other networks, a message is removed when it
/// arrives.
pub type Messages = Shared<Vec<Shared<DynEnvelope>>>;

/// The progress of a scripted client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Client {
    /// The index, in the client's script, of the call that it makes next or is waiting for.
    pub next: u32,
    /// The node whose answer the client is waiting for, if any.
    pub waiting: Option<NodeId>,
    pub(crate) attempt: Attempt,
}

/// Whether a client has been refused. In the search, a client may retry a refused call once, or go
/// on to its next call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Attempt {
    First,
    /// The call before `next` was refused, and may be retried.
    Refused,
    /// The call `next` is being retried.
    Second,
}

impl Client {
    /// A client that has made no call yet.
    pub const IDLE: Self = Self {
        next: 0,
        waiting: None,
        attempt: Attempt::First,
    };

    /// The client after it has decided to retry its refused call. `None` if it has no such call.
    pub(crate) fn retrying(self) -> Option<Self> {
        (self.attempt == Attempt::Refused).then(|| Self {
            next: self.next - 1,
            waiting: None,
            attempt: Attempt::Second,
        })
    }

    /// If the client is waiting for `node`, moves on to its next call: no answer will come, and the
    /// outcome of the call is unknown.
    pub(crate) fn on_crash(&mut self, node: NodeId) {
        if self.waiting.take_if(|waiting| *waiting == node).is_some() {
            self.next += 1;
            self.attempt = Attempt::First;
        }
    }
}

/// True if no client waits for an answer.
pub fn nobody_waits(clients: &[Client]) -> bool {
    clients.iter().all(|client| client.waiting.is_none())
}

/// The remaining budget of faults, and the current partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Adversary {
    /// Crashes that may still happen.
    pub crashes: u32,
    /// Partitions that may still happen.
    pub partitions: u32,
    /// The partition in force, as an index into the model's list of partitions.
    pub partition: Option<usize>,
    /// Connection resets of working links that may still happen, if the links are ordered.
    pub resets: u8,
    /// The number of nodes that have yet to boot for the first time, because the adversary decides
    /// the random choices of that boot. Until it is 0, no property is evaluated.
    pub unstarted: u8,
    /// The number of calls that new clients have made in a playground.
    pub(crate) new_calls: u8,
    /// True once the bounds have been lifted in the course of a playground's run.
    pub(crate) has_lifted_bounds: bool,
}

impl Hash for Adversary {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.crashes, self.partitions, self.partition).hash(state);
        // The search breaks ties between equally short traces by hashes. The other fields are
        // hashed only if they are nonzero, so that the stored traces of most models do not depend
        // on them.
        if self.resets != 0 {
            self.resets.hash(state);
        }
        if self.unstarted != 0 {
            (self.resets, self.unstarted).hash(state);
        }
        if self.new_calls != 0 || self.has_lifted_bounds {
            (self.resets, self.unstarted).hash(state);
            (self.new_calls, self.has_lifted_bounds).hash(state);
        }
    }
}

impl Adversary {
    /// An adversary that has no faults left.
    pub(crate) const RETIRED: Self = Self {
        crashes: 0,
        partitions: 0,
        partition: None,
        resets: 0,
        unstarted: 0,
        new_calls: 0,
        has_lifted_bounds: false,
    };

    /// Ends all faults.
    pub(crate) fn retire(&mut self) {
        self.crashes = 0;
        self.partitions = 0;
        self.partition = None;
        self.resets = 0;
    }
}

/// The part of a state outside the nodes and the messages: the clients, the ghost (history
/// variable), and the remaining budget of faults.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Environment {
    /// The clients, in the order of their scripts.
    pub clients: Box<[Client]>,
    /// The history variable.
    pub ghost: DynGhost,
    /// The remaining faults.
    pub adversary: Adversary,
    /// The panic or the violated local invariant that ended the run, if any.
    pub failure: Option<Shared<Failure>>,
}

impl Environment {
    /// True while some node has yet to boot for the first time, and no boot has failed.
    pub(crate) fn is_starting(&self) -> bool {
        self.adversary.unstarted > 0 && self.failure.is_none()
    }

    /// True once all nodes have booted, and until one fails.
    pub(crate) fn is_running(&self) -> bool {
        self.adversary.unstarted == 0 && self.failure.is_none()
    }
}

/// The state of a whole model.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct ModelState {
    /// The nodes; node *i* is `NodeId(i)`.
    pub nodes: Box<[DynNode]>,
    /// The messages, sorted.
    pub network: Messages,
    /// The clients, the ghost and the remaining faults.
    pub environment: Environment,
    pub(crate) memory: Memory,
}

impl ModelState {
    /// A state that remembers no earlier one.
    pub fn new(nodes: Box<[DynNode]>, network: Messages, environment: Environment) -> Self {
        Self {
            nodes,
            network,
            environment,
            memory: Memory::default(),
        }
    }

    /// The node of this id, if there is one.
    pub fn node(&self, id: NodeId) -> Option<&DynNode> {
        usize::try_from(id.0).ok().and_then(|i| self.nodes.get(i))
    }

    /// The ids of the nodes that run.
    pub fn running(&self) -> impl Iterator<Item = NodeId> {
        let nodes = (0..).map(NodeId).zip(&self.nodes);
        nodes.filter(|(_, node)| node.is_up()).map(|(id, _)| id)
    }

    /// The same state with an empty network.
    #[must_use]
    pub fn without_messages(mut self) -> Self {
        self.network = Shared::new(Vec::new());
        self
    }

    pub(crate) fn lose_messages(&mut self, is_lost: impl Fn(&DynEnvelope) -> bool) {
        let kept = self.network.iter().filter(|sent| !is_lost(sent));
        self.network = Shared::new(kept.cloned().collect());
    }

    /// Adds the messages that were [set aside](crate::tooling::DynModel::set_aside_messages) again.
    pub(crate) fn put_back_messages(&mut self, mut aside: Vec<Shared<DynEnvelope>>) {
        if aside.is_empty() {
            return;
        }
        for message in self.network.iter() {
            aside.insert(
                aside.partition_point(|other| other < message),
                message.clone(),
            );
        }
        self.network = Shared::new(aside);
    }

    pub(crate) fn parts(&self) -> Parts<'_> {
        let mut parts = Parts::new(&self.nodes, &*self.network, &self.environment);
        parts.memory = Some(&self.memory);
        parts
    }
}

impl fmt::Debug for ModelState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (id, node) in (0..).map(NodeId).zip(&self.nodes) {
            node.write(id, f)?;
        }
        let Environment {
            clients,
            ghost,
            adversary:
                Adversary {
                    crashes,
                    partitions,
                    partition,
                    resets,
                    unstarted: _,
                    new_calls: _,
                    has_lifted_bounds: _,
                },
            failure,
        } = &self.environment;
        for (index, client) in clients.iter().enumerate() {
            match client.waiting {
                Some(node) => {
                    writeln!(
                        f,
                        "client {index} waits at {node}; calls finished: {}",
                        client.next
                    )?;
                }
                None => writeln!(f, "client {index} is idle; calls finished: {}", client.next)?,
            }
        }
        write!(f, "faults left: {crashes} crashes, {partitions} partitions")?;
        if *resets > 0 {
            write!(f, ", {resets} resets")?;
        }
        match partition {
            Some(partition) => writeln!(f, "; partition {partition} in force")?,
            None => writeln!(f)?,
        }
        if let Some(failure) = failure {
            writeln!(f, "failure: {} {:?}", failure.node, failure.kind)?;
        }
        writeln!(f, "ghost: {ghost:?}")?;
        writeln!(f, "sent:")?;
        for sent in self.network.iter() {
            writeln!(f, "  {} > {}  {:?}", sent.from, sent.to, sent.message)?;
        }
        Ok(())
    }
}

/// A typed view of the environment alone. This is the cheapest view: a property over it is
/// evaluated only once for each distinct environment.
#[derive(Debug)]
pub struct Observed<'a, G> {
    /// The history variable.
    pub ghost: &'a G,
    /// The clients, in the order of their scripts.
    pub clients: &'a [Client],
    /// The remaining faults.
    pub adversary: Adversary,
    /// The panic or the violated local invariant that ended the run, if any.
    pub failure: Option<&'a Failure>,
}

impl<'a, G> Observed<'a, G> {
    pub(crate) fn new<M: Machine>(environment: &'a Environment) -> Self
    where
        G: Ghost<M>,
    {
        Self {
            ghost: environment.ghost.typed(),
            clients: &environment.clients,
            adversary: environment.adversary,
            failure: environment.failure.as_deref(),
        }
    }
}

/// A typed view of a whole state. A property over this view is evaluated once for each distinct
/// combination of nodes and environment, until it first reads the [messages](Snapshot::messages).
/// From then on it is evaluated in every state.
pub struct Snapshot<'a, M, G> {
    parts: &'a Parts<'a>,
    observed: Observed<'a, G>,
    machine: PhantomData<fn(M)>,
}

impl<'a, M, G> Deref for Snapshot<'a, M, G> {
    type Target = Observed<'a, G>;

    fn deref(&self) -> &Observed<'a, G> {
        &self.observed
    }
}

impl<'a, M: Machine, G: Ghost<M>> Snapshot<'a, M, G> {
    pub(crate) fn new(parts: &'a Parts<'a>) -> Self {
        Self {
            parts,
            observed: Observed::new(parts.environment),
            machine: PhantomData,
        }
    }

    /// The nodes; node *i* is `NodeId(i)`.
    pub fn nodes(
        &self,
    ) -> impl DoubleEndedIterator<Item = &'a NodeState<M>> + ExactSizeIterator + use<'a, M, G> {
        self.parts.nodes().iter().map(|node| node.typed())
    }

    /// The node of this id, if there is one.
    pub fn node(&self, id: NodeId) -> Option<&'a NodeState<M>> {
        let place = usize::try_from(id.0).ok()?;
        self.parts.nodes().get(place).map(|node| node.typed())
    }

    /// The states of the nodes that run.
    pub fn running(&self) -> impl Iterator<Item = (NodeId, &'a State<M>)> + use<'a, M, G> {
        let nodes = (0..).map(NodeId).zip(self.parts.nodes_for_running());
        nodes.filter_map(|(id, node)| Some((id, node.typed().up()?)))
    }

    /// The durable state of each node, whether the node is running or has crashed. Byzantine nodes
    /// have none.
    pub fn durable_states(&self) -> impl Iterator<Item = (NodeId, &'a M::Durable)> + use<'a, M, G> {
        let nodes = (0..).map(NodeId).zip(self.nodes());
        nodes.filter_map(|(id, node)| Some((id, node.durable()?)))
    }

    /// The messages that were sent, sorted by receiver and then by sender. On a
    /// [network](crate::Network) that never delivers a message twice, messages that have already
    /// arrived are left out. The pending disconnect notifications are among the messages.
    pub fn messages(&self) -> impl Iterator<Item = Envelope<'a, M::Message>> + use<'a, M, G> {
        self.parts.messages().iter().map(|sent| sent.typed())
    }

    /// Copies the state, for example to continue from it in another model.
    pub fn to_state(&self) -> ModelState {
        self.parts.to_state()
    }
}

/// The methods of [`Snapshot`] for the nodes that [`of_nodes`](crate::scope::of_nodes) passes.
pub trait NodeStates<M: Machine> {
    /// The states of the nodes that run.
    fn running(&self) -> impl Iterator<Item = (NodeId, &State<M>)>;

    /// The durable state of each node, whether the node is running or has crashed. Byzantine nodes
    /// have none.
    fn durable_states(&self) -> impl Iterator<Item = (NodeId, &M::Durable)>;
}

impl<M: Machine> NodeStates<M> for [&NodeState<M>] {
    fn running(&self) -> impl Iterator<Item = (NodeId, &State<M>)> {
        let nodes = (0..).map(NodeId).zip(self);
        nodes.filter_map(|(id, node)| Some((id, node.up()?)))
    }

    fn durable_states(&self) -> impl Iterator<Item = (NodeId, &M::Durable)> {
        let nodes = (0..).map(NodeId).zip(self);
        nodes.filter_map(|(id, node)| Some((id, node.durable()?)))
    }
}

/// The first id of the calls that fair suffixes add. It is far above the ids of scripted calls,
/// which count from 1.
pub(crate) const NEW_CALL: CallId = 1_000_000;
