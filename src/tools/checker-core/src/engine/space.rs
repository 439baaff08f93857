//! The state space of a model, with each part of a state represented by a number.
//!
//! A state has three kinds of *parts*: nodes (each with its timers and unflushed writes), messages,
//! and one *environment* (the clients, the history variables or *ghost*, and the adversary's
//! faults). Parts are interned: there are few distinct ones, however many states there are. A state
//! is a [`StateVector`] of their numbers. In this file, `node` is the number of a node's state, and
//! `place` is the node's index in the model.
//!
//! A step depends only on the node and its input, so it is computed once for each such pair. The
//! fingerprint of a state is the sum of the fingerprints of its parts, so a successor's fingerprint
//! takes only a few additions, and is known before the successor is built. The *observation* of a
//! step is what the environment sees of it: the events that it emits, and the failure of the
//! machine, if any.
//!
//! Numbers may differ from run to run. Fingerprints depend on content alone and are the same in
//! every run, thread and process.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property. Fair
//! suffixes run in a `Space` of their own. A *notice* is the notification that a node gets when a
//! connection has broken.
//!
//! # Submodules
//!
//! Begin with [`Space`], in this file.
//!
//! - [`interner`] maps the numbers to the values that they stand for, and runs the protocol.
//! - [`obsolescence`] remembers which node states consider which messages obsolete.
//! - [`symmetry`] and [`orbits`] identify states that differ only in the names of their nodes.

pub(super) mod interner;
mod obsolescence;
pub(super) mod orbits;
pub(super) mod symmetry;

use std::cmp::Ordering;
use std::ops::Range;

use quorate_machine::NodeId;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::engine::space::interner::{
    Effects, EnvironmentFacts, Interner, NodeStatus, Rules, SetTimer, StateNumbers, Steps,
};
use crate::engine::space::obsolescence::Obsolescence;
use crate::engine::space::orbits::Orbits;
use crate::engine::storage::ids_and_hashes::{
    ActionId, ENVELOPE, ENVIRONMENT, Fingerprint, Input, NODE, NONE, RETRY, StateVector,
    VectorParts, hash_all, low, mix, short, widen,
};
use crate::engine::storage::interning::{Interned, Lists};
use crate::engine::storage::memo::{Memo, WordMap};
use crate::models::DynModel;
use crate::properties::property::NewCall;
use crate::states::state::{Adversary, Client, Notice, Parts, nobody_waits};
use crate::values::permutation::Permutation;
use crate::values::value::fingerprint;

/// A state vector and its fingerprint.
pub(crate) type Fingerprinted = (Vec<u32>, Fingerprint);

/// The parts of a state vector, each with its kind.
pub(crate) fn each_part(
    node_count: usize,
    vector: &StateVector,
) -> impl Iterator<Item = (usize, u32)> {
    vector.iter().enumerate().map(move |(at, part)| {
        let kind = match at.cmp(&node_count) {
            Ordering::Less => NODE,
            Ordering::Equal => ENVIRONMENT,
            Ordering::Greater => ENVELOPE,
        };
        (kind, *part)
    })
}

/// Marks a step that leaves its node unchanged, and sends and emits nothing.
const STUTTERS: u32 = 1 << 31;

/// Marks a stuttering step that sets no timer either.
const IDLE: u32 = 1 << 30;

/// Marks the first of the steps on an input that makes random choices. The steps for the other
/// outcomes have the following numbers.
const CHOOSES: u32 = 1 << 29;

/// Marks a message that is obsolete for its sender as soon as it is sent.
pub(crate) const DONE_WITH: u32 = 1 << 31;

/// The key of a connection reset for [`Space::after_action`]. The key of a crash is the node's
/// index, and no node has this index, so the two cannot be confused.
pub(crate) const RESET: u32 = 255;

/// The key for [`Space::after_action`] of a first boot that makes random choices.
pub(crate) const START: u32 = 254;

/// The cached facts about one state of a node.
pub(crate) struct NodeEntry {
    pub(crate) status: NodeStatus,
    /// The list of the node's steps that need no message and no call (timers and restarts), or
    /// [`NONE`] until that list is first needed.
    pub(crate) own_steps: u32,
}

/// The facts about a message that are read whenever a state is expanded.
#[derive(Clone, Copy)]
pub(crate) struct EnvelopeEntry {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) from: u8,
    pub(crate) to: u8,
    /// The kind of notice, if this is the notice of a broken connection.
    pub(crate) notice: Option<Notice>,
    /// The position in its queue, on a network with queues.
    pub(crate) position: u32,
    /// The value of `Space::clock` when a state with this message was last expanded. If it equals
    /// the clock, the message is in the state that is being expanded now.
    pub(crate) seen: u64,
}

/// The way in which a part was first found. Another worker can repeat that computation to obtain
/// the same part, so parts never have to be serialized.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Origin {
    /// The initial state.
    Initial,
    /// The step with this number produced the part.
    Step(u32),
    /// The part is in the set of forged messages with this number.
    Forged(u32),
    /// The part is this message, moved to another position in its queue.
    Moved(u32),
    /// The part is the notice of a broken connection, at the head of its queue.
    Notice,
    /// The part is the environment that follows this environment when it observes this step.
    AfterObservation(u32, u32),
    /// The part is the environment that follows this environment after the call, crash or reset
    /// with this key.
    AfterAction(u32, u32),
    /// The part is the environment that follows this environment when a partition begins or heals.
    AfterPartition(u32),
}

/// The facts about a step that searches and fair suffixes read often.
#[derive(Clone, Copy)]
pub(crate) struct StepEntry {
    /// The node after the step.
    pub(crate) after: u32,
    /// The number of its observation, or [`NONE`].
    pub(crate) observation: u32,
    /// The list of the messages that the step may add to a state, some marked with [`DONE_WITH`].
    pub(crate) outgoing: u32,
    /// The list behind [`Space::effects`]: the counts of sent messages and of set timers, followed
    /// by the sent messages, the set timers and the ended timers.
    effects: u32,
    pub(crate) place: u32,
    /// The number of its input in [`Space::inputs`].
    pub(crate) input: u32,
}

/// The cached facts about an environment.
pub(crate) struct EnvironmentEntry {
    /// The number under which the state of the clients is interned.
    clients: u32,
    pub(crate) adversary: Adversary,
    has_failed: bool,
    is_excluded: bool,
    /// The calls that are possible next: the client, plus [`RETRY`] for a retry, and the number
    /// of the call.
    pub(crate) calls: Box<[(u32, u32)]>,
    /// A hash of everything in this environment that decides which steps nodes can take: `calls`,
    /// whether crashes and partitions remain in the budget, and the current partition.
    pub(crate) offers: u64,
    /// The bit set of the properties that read only the environment, and for which this environment
    /// is a counterexample (or an example, for a `sometimes`).
    decides: u64,
    /// The environments after each partition, or after healing, once they are needed.
    pub(crate) partitions: Option<Box<[u32]>>,
}

/// The known parts of one kind, by number.
pub(crate) struct Entries<T> {
    pub(crate) values: Vec<T>,
    pub(crate) fingerprints: Vec<Fingerprint>,
    origin: Vec<Origin>,
}

impl<T> Default for Entries<T> {
    fn default() -> Self {
        Self {
            values: Vec::new(),
            fingerprints: Vec::new(),
            origin: Vec::new(),
        }
    }
}

impl<T> Entries<T> {
    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    fn push(&mut self, fingerprint: u64, value: T, origin: Origin) {
        self.values.push(value);
        self.fingerprints.push(widen(fingerprint));
        self.origin.push(origin);
    }

    #[inline]
    pub(crate) fn get(&self, number: u32) -> &T {
        &self.values[number as usize]
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, number: u32) -> &mut T {
        &mut self.values[number as usize]
    }

    /// The fingerprint of a part.
    #[inline]
    pub(crate) fn fingerprint(&self, number: u32) -> Fingerprint {
        self.fingerprints[number as usize]
    }
}

/// The parts and the steps of a model that one worker has found so far.
pub(crate) struct Space<'w> {
    pub(crate) interner: Interner<'w>,
    pub(crate) rules: Rules,
    /// The number of nodes. In a state vector the environment follows them, then the messages.
    pub(crate) node_count: usize,
    pub(crate) nodes: Entries<NodeEntry>,
    pub(crate) envelopes: Entries<EnvelopeEntry>,
    pub(crate) environments: Entries<EnvironmentEntry>,
    clients: Interned<Box<[Client]>>,
    /// Lists of messages, timers and steps.
    pub(crate) lists: Lists,
    /// The step that first made each observation.
    observations: Vec<u32>,
    /// The number of the first call of each script.
    script_starts: Vec<u32>,
    /// Maps a node and an input to their step, perhaps marked with [`STUTTERS`], or to [`NONE`] if
    /// the step is impossible. In a fair suffix an [idle](IDLE) delivery is recorded as
    /// impossible, which saves its entry in `stepped`.
    steps: Memo,
    /// Maps a step that is marked with [`CHOOSES`] to the end of the range of its alternatives.
    alternatives: Memo,
    /// Whether a node considers a message obsolete.
    pub(crate) obsolete: Obsolescence,
    pub(crate) stepped: Vec<StepEntry>,
    /// The node before each step, and its input.
    pub(crate) causes: Vec<(u32, Input)>,
    /// The distinct inputs. Here a timer is identified by its interned number, not by its index at
    /// a node.
    pub(crate) inputs: Interned<Input>,
    /// The number of times that each of the `inputs` changed a state.
    pub(crate) fired: Vec<u64>,
    /// Maps a message and a position in its queue to the number of the message at that position.
    moved: Memo,
    /// Maps a link and a kind of notice to the number of that notice of a broken connection.
    notices: Memo,
    after_action: Memo,
    after_new_call: Memo,
    after_observation: Memo,
    client_observations: Memo,
    /// Maps a node and a set of forged messages to the list of the node's steps on those messages.
    pub(crate) deceptions: Memo,
    /// Messages that Byzantine nodes can forge.
    pub(crate) forgeries: Interned<Forgeries>,
    forgeries_by_view: WordMap<u32>,
    /// True in an exact search, which never identifies a set of messages by its fingerprint.
    pub(crate) is_exact: bool,
    pub(crate) partitions_and_healings: [u64; 2],
    /// The number of transitions in which a link was reset.
    pub(crate) resets: u64,
    pub(crate) fusion: Fusion,
    /// The fingerprints of all parts under every permutation of the symmetric nodes. Present only
    /// if there are few such permutations.
    pub(crate) orbits: Option<Orbits>,
    /// Advances with each state that is expanded.
    pub(crate) clock: u64,
    /// The [rank](crate::engine::search::backlog) of each node state: the length of the longest
    /// known chain of steps that leads to it.
    ranks: Vec<u32>,
}

/// The messages that a Byzantine node can forge from the messages that it has received.
pub(crate) struct Forgeries {
    pub(crate) byzantine: usize,
    pub(crate) received: Box<[u32]>,
    pub(crate) forged: Box<[u32]>,
    /// For each node, the fingerprint of the forged messages addressed to it.
    pub(crate) inboxes: Box<[u64]>,
}

/// Numbers of distinct parts of the states of a model, and of distinct steps.
///
/// Each worker computes only the parts that it needs. With several workers, each count is the
/// largest among the workers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sizes {
    /// Nodes, with their timers and disks.
    pub nodes: usize,
    /// Messages in flight, each with its sender, its receiver and its position on the link.
    pub messages: usize,
    /// Environments: the clients, history variables and fault budget of a state.
    pub environments: usize,
    /// Steps of nodes.
    pub steps: usize,
    /// The sets of messages that all workers of a search by subsumption have stored.
    pub message_sets: usize,
}

impl Sizes {
    /// The number of things that are told apart by 64-bit hashes.
    pub fn hashed(self) -> usize {
        self.nodes + self.messages + self.environments + self.message_sets
    }

    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            nodes: self.nodes.max(other.nodes),
            messages: self.messages.max(other.messages),
            environments: self.environments.max(other.environments),
            steps: self.steps.max(other.steps),
            message_sets: self.message_sets.max(other.message_sets),
        }
    }
}

impl<'w> Space<'w> {
    pub(crate) fn new(model: &'w DynModel) -> Self {
        let interner = Interner::new(model);
        let rules = interner.rules();
        let mut script_starts = Vec::new();
        let mut calls = 0;
        for length in &rules.scripts {
            script_starts.push(calls);
            calls += length;
        }
        Self {
            interner,
            node_count: rules.node_count,
            rules,
            nodes: Entries::default(),
            envelopes: Entries::default(),
            environments: Entries::default(),
            clients: Interned::default(),
            lists: Lists::default(),
            observations: Vec::new(),
            script_starts,
            steps: Memo::default(),
            alternatives: Memo::default(),
            stepped: Vec::new(),
            causes: Vec::new(),
            inputs: Interned::default(),
            fired: Vec::new(),
            obsolete: Obsolescence::default(),
            moved: Memo::default(),
            notices: Memo::default(),
            after_action: Memo::default(),
            after_new_call: Memo::default(),
            after_observation: Memo::default(),
            client_observations: Memo::default(),
            deceptions: Memo::default(),
            forgeries: Interned::default(),
            forgeries_by_view: WordMap::default(),
            is_exact: false,
            partitions_and_healings: [0; 2],
            resets: 0,
            fusion: Fusion::default(),
            orbits: None,
            clock: 0,
            ranks: Vec::new(),
        }
    }

    pub(crate) fn sizes(&self) -> Sizes {
        Sizes {
            nodes: self.nodes.len(),
            messages: self.envelopes.len(),
            environments: self.environments.len(),
            steps: self.stepped.len(),
            message_sets: 0,
        }
    }

    // Parts.

    /// Adds an entry for each part that the interner has numbered since the last call, and records
    /// `origin` as the origin of those parts.
    pub(crate) fn register(&mut self, origin: Origin) {
        if let Some(orbits) = &mut self.orbits {
            orbits.learn(&self.interner);
        }
        for node in short(self.nodes.len())..short(self.interner.count(NODE)) {
            let entry = NodeEntry {
                status: self.interner.status(node),
                own_steps: NONE,
            };
            self.nodes
                .push(self.interner.fingerprint(NODE, node), entry, origin);
            self.ranks.push(0);
        }
        for envelope in short(self.envelopes.len())..short(self.interner.count(ENVELOPE)) {
            let [from, to] = self.interner.ends(envelope).map(|end| end.to_le_bytes()[0]);
            let fingerprint = self.interner.fingerprint(ENVELOPE, envelope);
            let content = self.interner.envelope_content(envelope);
            let entry = EnvelopeEntry {
                fingerprint: widen(fingerprint),
                from,
                to,
                notice: content.notice,
                position: content.position,
                seen: 0,
            };
            self.envelopes.push(fingerprint, entry, origin);
        }
        for environment in short(self.environments.len())..short(self.interner.count(ENVIRONMENT)) {
            let entry = self.environment_entry(self.interner.environment_facts(environment));
            let fingerprint = self.interner.fingerprint(ENVIRONMENT, environment);
            self.environments.push(fingerprint, entry, origin);
        }
    }

    fn environment_entry(&mut self, facts: EnvironmentFacts) -> EnvironmentEntry {
        let clients = &facts.clients;
        let idle = clients
            .iter()
            .enumerate()
            .filter(|(client, at)| at.waiting.is_none() && at.next < self.rules.scripts[*client]);
        let numbered = idle.filter_map(|(client, at)| {
            let call = self.call_number(client, *at);
            Some((u32::try_from(client).ok()?, call))
        });
        let retries = clients.iter().enumerate().filter_map(|(client, at)| {
            let call = self.call_number(client, at.retrying()?);
            Some((short(client) + RETRY, call))
        });
        let calls: Box<[_]> = numbered.chain(retries).collect();
        let Adversary {
            crashes,
            partitions,
            partition,
            unstarted,
            ..
        } = facts.adversary;
        EnvironmentEntry {
            // Cached moves are keyed by this hash, so it must cover all that `find_steps` reads
            // from the environment. `partitions > 0` decides whether steps are fused.
            offers: fingerprint(&(
                &calls,
                crashes > 0,
                partitions > 0,
                partition,
                unstarted > 0,
            )),
            calls,
            clients: self.clients.put(fingerprint(&facts.clients), facts.clients),
            adversary: facts.adversary,
            has_failed: facts.has_failed,
            is_excluded: facts.is_excluded,
            decides: facts.decides,
            partitions: None,
        }
    }

    /// True if each transition is a single step, so that no invisible steps are fused with later
    /// ones.
    pub(crate) fn takes_single_steps(&self) -> bool {
        self.rules.steps == Steps::Single
    }

    /// Turns off fused steps.
    pub(crate) fn take_single_steps(&mut self) {
        self.rules.steps = Steps::Single;
    }

    /// The initial state and its fingerprint.
    pub(crate) fn initial(&mut self) -> Fingerprinted {
        let parts = self.interner.initial();
        self.register(Origin::Initial);
        self.vector(parts)
    }

    fn vector(&self, parts: StateNumbers) -> Fingerprinted {
        let StateNumbers {
            nodes: mut vector,
            environment,
            envelopes,
        } = parts;
        vector.push(environment);
        vector.extend(envelopes);

        let fingerprint = self.fingerprint(&vector);
        (vector, fingerprint)
    }

    /// Replays `path`, in which each index selects one of the actions enabled at that point.
    /// Returns the actions enabled at its end, each with its successor state, or with `None` if the
    /// action changes nothing.
    pub(crate) fn offers(&mut self, path: &[usize]) -> Vec<(ActionId, Option<Fingerprinted>)> {
        let offers = self.interner.offers(path).into_iter();
        self.register(Origin::Initial);
        offers
            .map(|(action, parts)| (action, parts.map(|parts| self.vector(parts))))
            .collect()
    }

    #[inline]
    pub(crate) fn fingerprint(&self, vector: &StateVector) -> Fingerprint {
        let VectorParts {
            nodes,
            environment,
            envelopes,
        } = self.parts(vector);
        let nodes = nodes.iter().map(|node| self.nodes.fingerprint(*node));
        let envelopes = envelopes
            .iter()
            .map(|envelope| self.envelopes.fingerprint(*envelope));
        nodes.chain(envelopes).fold(
            self.environments.fingerprint(environment),
            Fingerprint::wrapping_add,
        )
    }

    /// Splits a state into its nodes, its environment and its messages.
    pub(crate) fn parts<'r>(&self, vector: &'r StateVector) -> VectorParts<'r> {
        let (nodes, rest) = vector.split_at(self.node_count);
        VectorParts {
            nodes,
            environment: rest[0],
            envelopes: &rest[1..],
        }
    }

    /// The [rank](crate::engine::search::backlog) of a state, as far as it is known: it may still
    /// rise.
    #[inline]
    pub(crate) fn rank(&self, vector: &StateVector) -> u32 {
        let nodes = vector[..self.node_count].iter();
        nodes.fold(0, |sum, node| {
            sum.saturating_add(self.ranks[*node as usize])
        })
    }

    /// The timers that a node has set, sorted by their values.
    pub(crate) fn timers(&self, node: u32) -> &[SetTimer] {
        match &self.nodes.get(node).status {
            NodeStatus::Up(timers) => timers,
            NodeStatus::Down(_) | NodeStatus::Byzantine => &[],
        }
    }

    pub(crate) fn origin(&self, kind: usize, part: u32) -> Origin {
        let part = part as usize;
        match kind {
            NODE => self.nodes.origin[part],
            ENVELOPE => self.envelopes.origin[part],
            _ => self.environments.origin[part],
        }
    }

    // Symmetry.

    /// The number of known parts of a kind.
    pub(crate) fn count(&self, kind: usize) -> usize {
        match kind {
            NODE => self.nodes.len(),
            ENVELOPE => self.envelopes.len(),
            _ => self.environments.len(),
        }
    }

    /// Renames the nodes in a part by `permutation`, and returns the number of the result.
    pub(crate) fn image(&mut self, kind: usize, part: u32, permutation: &Permutation) -> u32 {
        let image = self.interner.image(kind, part, permutation);
        self.register(Origin::Initial);
        image
    }

    // Properties.

    /// True if the boundary of the model contains this state.
    pub(crate) fn is_within_boundary(&self, vector: &StateVector) -> bool {
        let boundary = self
            .interner
            .model
            .bounds
            .boundary
            .as_ref()
            .filter(|_| !self.is_starting(vector));
        !self.overflows(vector)
            && boundary.is_none_or(|boundary| boundary.holds(&self.view(vector)))
    }

    /// True while some node has yet to boot for the first time, and no boot has failed. Properties
    /// are not evaluated in such a state.
    #[inline]
    pub(crate) fn is_starting(&self, vector: &StateVector) -> bool {
        let environment = self.environments.get(vector[self.node_count]);
        environment.adversary.unstarted > 0 && !environment.has_failed
    }

    /// A state as the properties see it.
    pub(crate) fn view(&self, vector: &StateVector) -> Parts<'_> {
        let VectorParts {
            nodes,
            environment,
            envelopes,
        } = self.parts(vector);
        let interner = &self.interner;
        let mut envelopes = SmallVec::<u32, 32>::from(envelopes);
        // The order in a vector depends on the path to the state, which a property must not see.
        interner.sort(&mut envelopes);
        Parts::new(
            interner.node_contents(nodes),
            envelopes
                .iter()
                .map(|envelope| interner.envelope_content(*envelope)),
            interner.environment_content(environment),
        )
    }

    /// The node indices of the sender and the receiver of a message.
    #[inline]
    pub(crate) fn ends(&self, envelope: u32) -> (usize, usize) {
        let EnvelopeEntry { from, to, .. } = *self.envelopes.get(envelope);
        (from.into(), to.into())
    }

    pub(crate) fn receiver(&self, envelope: u32) -> usize {
        self.ends(envelope).1
    }

    /// The number of the same message at a position in its queue.
    #[inline]
    pub(crate) fn at_position(&mut self, envelope: u32, position: u32) -> u32 {
        if self.envelopes.get(envelope).position == position {
            return envelope;
        }
        self.moved.get(envelope, position).unwrap_or_else(|| {
            let content = self.interner.envelope_content(envelope);
            let moved = self
                .interner
                .number_envelope(content.at_position(position))
                .expect("a message to a node of this model");
            self.register(Origin::Moved(envelope));
            self.moved.insert(envelope, position, moved)
        })
    }

    /// The number of the notice for the node at `to` that its connection to `from` has broken.
    pub(crate) fn notice(&mut self, from: usize, to: usize, kind: Notice) -> u32 {
        let link = short(from * self.node_count + to);
        self.notices.get(link, kind as u32).unwrap_or_else(|| {
            let notice = self
                .interner
                .model
                .notice(NodeId(from as u64), NodeId(to as u64), kind)
                .and_then(|notice| self.interner.number_envelope(notice));
            self.register(Origin::Notice);
            self.notices
                .insert(link, kind as u32, notice.expect("the model has notices"))
        })
    }

    /// True if the receiver of a message is a Byzantine node.
    #[inline]
    pub(crate) fn is_to_byzantine(&self, envelope: u32) -> bool {
        self.rules
            .byzantine
            .contains(NodeId(self.receiver(envelope) as u64))
    }

    /// True if the model assumes that this environment is unreachable.
    pub(crate) fn is_excluded(&self, environment: u32) -> bool {
        self.environments.get(environment).is_excluded
    }

    /// True if a machine has failed, for example by a panic. Such a state has no successors.
    pub(crate) fn has_failed(&self, environment: u32) -> bool {
        self.environments.get(environment).has_failed
    }

    /// The bit set of the properties that read only the environment, and for which `environment` is
    /// a counterexample (or an example, for a `sometimes`).
    pub(crate) fn decides(&self, environment: u32) -> u64 {
        self.environments.get(environment).decides
    }

    pub(crate) fn is_up(&self, node: u32) -> bool {
        matches!(self.nodes.get(node).status, NodeStatus::Up(_))
    }

    // Steps.

    /// The step of a node on an input, unless it is impossible. If the step makes random choices,
    /// this is the one with their first outcomes. Crashes and the steps of fair suffixes have only
    /// one.
    #[inline]
    pub(crate) fn step(&mut self, node: u32, input: Input) -> Option<u32> {
        match self.marked_step(node, input) {
            NONE => None,
            step => Some(step & !(STUTTERS | IDLE | CHOOSES)),
        }
    }

    /// The steps of a node on an input: one for each list of outcomes of its random choices, or
    /// none if the input is impossible.
    #[inline]
    pub(crate) fn steps(&mut self, node: u32, input: Input) -> Range<u32> {
        match self.marked_step(node, input) {
            NONE => 0..0,
            step => self.with_alternatives(step & !(STUTTERS | IDLE)),
        }
    }

    /// As [`Self::steps`], but empty if the input changes nothing.
    #[inline]
    pub(crate) fn effective_steps(&mut self, node: u32, input: Input) -> Range<u32> {
        match self.marked_step(node, input) {
            // NONE has all bits set, so this test also rejects an impossible step.
            step if step & STUTTERS != 0 => 0..0,
            step => self.with_alternatives(step),
        }
    }

    #[inline]
    fn with_alternatives(&self, marked: u32) -> Range<u32> {
        let first = marked & !CHOOSES;
        if marked == first {
            return first..first + 1;
        }
        first
            ..self
                .alternatives
                .get(first, 0)
                .expect("the mark is set with the entry")
    }

    /// The step of a node on a message, if it changes anything or sets a timer again.
    #[inline]
    pub(crate) fn busy_delivery(&mut self, node: u32, envelope: u32) -> Option<u32> {
        let step = self.marked_step(node, Input::Message(envelope));
        // Setting a timer again changes no state, but restarts the timer's delay in a fair suffix.
        // NONE has the IDLE bit set, so an impossible step is rejected too.
        (step & IDLE == 0).then_some(step & !STUTTERS)
    }

    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the innermost loop")]
    fn marked_step(&mut self, node: u32, input: Input) -> u32 {
        self.steps
            .get(node, input.key())
            .unwrap_or_else(|| self.first_step(node, input))
    }

    #[cold]
    #[inline(never)]
    fn first_step(&mut self, node: u32, input: Input) -> u32 {
        let first = short(self.stepped.len());
        let mut effects = self.interner.step(node, input);
        let step = if effects.len() > 1 {
            for effect in effects {
                let effects = self.interner.number_effect(node, effect);
                self.add_step(node, input, effects);
            }
            self.alternatives
                .insert(first, 0, short(self.stepped.len()));
            first | CHOOSES
        } else {
            effects.pop().map_or(NONE, |effect| {
                let effects = self.interner.number_effect(node, effect);
                self.add_only_step(node, input, effects)
            })
        };
        self.steps.insert(node, input.key(), step)
    }

    /// Adds a step that has no alternatives, and returns its number with its marks.
    fn add_only_step(&mut self, node: u32, input: Input, effects: Effects) -> u32 {
        let stutters =
            effects.after == node && effects.sent.is_empty() && effects.observation == NONE;
        let marks = match (stutters, effects.timers.is_empty(), input) {
            (true, true, Input::Message(_)) if self.interner.model.liveness.is_fair_suffix => {
                return NONE;
            }
            (true, true, _) => STUTTERS | IDLE,
            (true, false, _) => STUTTERS,
            (false, ..) => 0,
        };
        self.add_step(node, input, effects) | marks
    }

    fn add_step(&mut self, before: u32, input: Input, effects: Effects) -> u32 {
        let step = short(self.stepped.len());
        // The upper three bits of a step's number are reserved for its marks.
        assert!(step < CHOOSES, "fewer than 2^29 steps");
        self.register(Origin::Step(step));
        let Effects {
            after,
            sent,
            mut timers,
            observation,
        } = effects;
        if after != before {
            // Each step is added once, so ranks stay finite even if a node's steps form a cycle.
            let rank = self.ranks[before as usize] + 1;
            self.ranks[after as usize] = rank.max(self.ranks[after as usize]);
        }
        timers.sort_unstable();
        timers.dedup();
        // `try_moves` compares a sent message only with those of the source state. A duplicate in
        // this list would be added to the successor, and to its fingerprint, twice.
        let mut unique = sent.clone();
        unique.sort_unstable();
        unique.dedup();
        if self.rules.drops_obsolete {
            unique.retain_mut(|envelope| self.may_be_added(after, envelope));
        }
        // Observations are numbered consecutively, so this is true only for a new one.
        if observation as usize == self.observations.len() {
            self.observations.push(step);
        }
        let mut effects = vec![short(sent.len()), short(timers.len())];
        let running = self.timers(before).iter().map(|timer| timer.number);
        let ended = running.filter(|number| {
            let mut remaining = self.timers(after).iter();
            remaining.all(|timer| timer.number != *number)
        });
        effects.extend(sent.into_iter().chain(timers).chain(ended));
        let by_number = match input {
            Input::Timer(at) => Input::Timer(self.timers(before)[at as usize].number),
            Input::Message(_) | Input::Call(_) | Input::Boot(_) | Input::Crash => input,
        };
        let numbered = self.inputs.put(mix(0, by_number.key().into()), by_number);
        self.fired.resize(self.inputs.len(), 0);
        self.stepped.push(StepEntry {
            after,
            observation,
            place: short(self.interner.place(before)),
            outgoing: self.lists.put(&unique),
            effects: self.lists.put(&effects),
            input: numbered,
        });
        self.causes.push((before, input));
        step
    }

    /// Returns false if the message `marked` never has to be added to a state, because it is
    /// obsolete for both its sender and its receiver as soon as it is sent. `sender` is the sending
    /// node after the step. Also sets the `DONE_WITH` bit in `marked` if the message is obsolete
    /// for the sender.
    fn may_be_added(&mut self, sender: u32, marked: &mut u32) -> bool {
        let envelope = *marked;
        let (from, to) = self.ends(*marked);
        if !self.is_obsolete_for(sender, envelope) {
            return true;
        }
        *marked |= DONE_WITH;
        // A Byzantine node never changes, and the initial nodes are interned first, so its index is
        // also its interned number.
        let is_byzantine = self.rules.byzantine.contains(NodeId(to as u64));
        from != to && !(is_byzantine && self.is_obsolete_for(short(to), envelope))
    }

    /// The node before a step, and its input.
    pub(crate) fn cause(&self, step: u32) -> (u32, Input) {
        self.causes[step as usize]
    }

    pub(crate) fn stepped(&self, step: u32) -> &StepEntry {
        &self.stepped[step as usize]
    }

    /// The messages of a step in the order of sending, the timers that it sets, and those that it
    /// ends.
    #[inline]
    pub(crate) fn effects(&self, step: u32) -> [&[u32]; 3] {
        let (lengths, all) = self
            .lists
            .get(self.stepped[step as usize].effects)
            .split_at(2);
        let (sent, timers) = all.split_at(lengths[0] as usize);
        let (set, ended) = timers.split_at(lengths[1] as usize);
        [sent, set, ended]
    }

    pub(crate) fn sent(&self, step: u32) -> &[u32] {
        self.effects(step)[0]
    }

    // Clients, for fair suffixes.

    /// The number under which the state of an environment's clients is interned.
    pub(crate) fn clients_of(&self, environment: u32) -> u32 {
        self.environments.get(environment).clients
    }

    pub(crate) fn clients(&self, clients: u32) -> &[Client] {
        self.clients.get(clients)
    }

    /// The number of a client's next call.
    pub(crate) fn call_number(&self, client: usize, at: Client) -> u32 {
        self.script_starts[client] + at.next
    }

    /// The clients after one of them called a node.
    pub(crate) fn clients_after_call(&mut self, clients: u32, client: usize, place: usize) -> u32 {
        let mut next = self.clients.get(clients).clone();
        self.interner.wait(&mut next, client, place);
        self.clients.put(fingerprint(&next), next)
    }

    /// The number of `new_call` at the node at `place`. A fair suffix makes that call after it has
    /// reached its goal.
    pub(crate) fn new_call_number(&self, new_call: &NewCall, place: usize) -> u32 {
        self.rules.scripts.iter().sum::<u32>() + short(new_call.at(NodeId(place as u64)))
    }

    /// The number of the call with this index in a [rerun](crate::steps::rerun).
    pub(crate) fn rerun_number(&self, call: usize) -> u32 {
        self.rules.scripts.iter().sum::<u32>()
            + short(self.interner.model.liveness.new_calls.len() + call)
    }

    /// The clients after a node crashed.
    pub(crate) fn clients_after_crash(&mut self, clients: u32, place: usize) -> u32 {
        if nobody_waits(self.clients(clients)) {
            return clients;
        }
        let mut next = self.clients.get(clients).clone();
        next.iter_mut()
            .for_each(|client| client.on_crash(NodeId(place as u64)));
        self.clients.put(fingerprint(&next), next)
    }

    pub(crate) fn clients_after_observation(&mut self, clients: u32, observation: u32) -> u32 {
        if let Some(known) = self.client_observations.get(clients, observation) {
            return known;
        }
        let mut next = self.clients.get(clients).clone();
        self.interner.finish(&mut next, observation);
        let after = self.clients.put(fingerprint(&next), next);
        self.client_observations.insert(clients, observation, after);
        after
    }

    // Environments.

    #[inline]
    pub(crate) fn after_observation(&mut self, environment: u32, observation: u32) -> u32 {
        if observation == NONE {
            return environment;
        }
        self.after_observation
            .get(environment, observation)
            .unwrap_or_else(|| self.observe(environment, observation))
    }

    #[cold]
    #[inline(never)]
    fn observe(&mut self, environment: u32, observation: u32) -> u32 {
        let after = self.interner.after_observation(environment, observation);
        self.register(Origin::AfterObservation(
            environment,
            self.observations[observation as usize],
        ));
        self.after_observation
            .insert(environment, observation, after)
    }

    /// The key of a call by `client` to the node at `place`, or of that node's crash if `client` is
    /// `None`.
    pub(crate) fn action(client: Option<u32>, place: usize) -> u32 {
        // The lowest byte is the node. The bits above it hold the client plus one, or 0 for a
        // crash.
        client.map_or(0, |client| client + 1) << 8 | short(place)
    }

    /// The environment after the call, crash or reset with the key `action`. The fault budget must
    /// allow the action.
    #[inline]
    pub(crate) fn after_action(&mut self, environment: u32, action: u32) -> u32 {
        self.after_action
            .get(environment, action)
            .unwrap_or_else(|| self.act(environment, action))
    }

    #[cold]
    #[inline(never)]
    fn act(&mut self, environment: u32, action: u32) -> u32 {
        let place = action as usize % 256;
        let after = match (action as usize >> 8).checked_sub(1) {
            Some(client) => self.interner.after_call(environment, client, place),
            None if action == START => self.interner.after_start(environment),
            None if action == RESET => self.interner.after_reset(environment),
            None => self.interner.after_crash(environment, place),
        };
        self.register(Origin::AfterAction(environment, action));
        self.after_action.insert(environment, action, after)
    }

    /// The environment after the new client of a fair suffix has made the call with this number at
    /// the node at `place`.
    pub(crate) fn after_new_call(&mut self, environment: u32, call: u32, place: usize) -> u32 {
        let key = Self::action(Some(call), place);
        self.after_new_call
            .get(environment, key)
            .unwrap_or_else(|| {
                let after = self.interner.after_new_call(environment, call, place);
                self.register(Origin::Initial);
                self.after_new_call.insert(environment, key, after)
            })
    }

    /// The environment after a crash in a fair suffix, which is not charged to the budget of
    /// crashes.
    pub(crate) fn after_failure(&mut self, environment: u32, place: usize) -> u32 {
        let after = self.interner.after_failure(environment, place);
        self.register(Origin::Initial);
        after
    }

    /// Copies a part of the `searched` space into this space, in which fair suffixes run, and
    /// returns its number here. The nodes in the part are renamed by `permutation`. For a node,
    /// `hash` is the content hash after renaming.
    pub(crate) fn import(
        &mut self,
        searched: &Space<'_>,
        kind: usize,
        part: u32,
        permutation: Option<&Permutation>,
        hash: u64,
    ) -> u32 {
        let number = self
            .interner
            .import(&searched.interner, kind, part, permutation, hash);
        self.register(Origin::Initial);
        number
    }

    /// The environments after each possible partition, or after the partition heals.
    pub(crate) fn partitions(&mut self, environment: u32) -> Box<[u32]> {
        if let Some(known) = &self.environments.get(environment).partitions {
            return known.clone();
        }
        let next = self.interner.partitions(environment);
        self.register(Origin::AfterPartition(environment));
        self.environments.get_mut(environment).partitions = Some(next.clone());
        next
    }

    // Obsolete messages and forged ones.

    /// True if a node considers a message obsolete, as its sender, its receiver, or both.
    #[inline]
    pub(crate) fn is_obsolete_for(&mut self, node: u32, envelope: u32) -> bool {
        self.obsolete.get(&self.interner, node, envelope)
    }

    /// True if this is a message from a Byzantine node.
    pub(crate) fn is_forged(&self, input: Input) -> bool {
        let sender = |envelope| NodeId(self.ends(envelope).0 as u64);
        matches!(input, Input::Message(envelope) if self.rules.byzantine.contains(sender(envelope)))
    }

    /// The number that identifies the set of messages that a Byzantine node can forge in a state.
    /// `view` is a hash of that node and the messages to it, under which the result is cached.
    #[inline]
    pub(crate) fn forgeries_in(
        &mut self,
        vector: &StateVector,
        byzantine: usize,
        view: u64,
    ) -> u32 {
        let known = self.forgeries_by_view.get(&view).copied();
        known.filter(|_| !self.is_exact).unwrap_or_else(|| {
            let mut received = self.parts(vector).envelopes.to_vec();
            received.retain(|envelope| self.receiver(*envelope) == byzantine);
            self.interner.sort(&mut received);
            let forgeries = self.forgeries(byzantine, &received);
            self.forgeries_by_view.insert(view, forgeries);
            forgeries
        })
    }

    /// The number that identifies the set of messages that a Byzantine node can forge from the
    /// `received` messages, which must be sorted by content.
    pub(crate) fn forgeries(&mut self, byzantine: usize, received: &[u32]) -> u32 {
        let fingerprint = hash_all(byzantine as u64, received);
        let is =
            |other: &Forgeries| other.byzantine == byzantine && other.received.iter().eq(received);
        if let Some(found) = self.forgeries.find(fingerprint, is) {
            return found;
        }
        let forged = self.interner.forgeries(byzantine, received);
        let number =
            u32::try_from(self.forgeries.len()).expect("fewer than 2^32 sets of forged messages");
        self.register(Origin::Forged(number));
        let mut inboxes = vec![0; self.node_count];
        for envelope in &forged {
            let sum: &mut u64 = &mut inboxes[self.receiver(*envelope)];
            *sum = sum.wrapping_add(low(self.envelopes.fingerprint(*envelope)));
        }
        let forgeries = Forgeries {
            byzantine,
            received: received.into(),
            forged: forged.into(),
            inboxes: inboxes.into(),
        };
        self.forgeries.add(fingerprint, forgeries)
    }
}

/// The caches for fusing *invisible* steps, which send and emit nothing, with the later step that
/// depends on them (see `successors/fusion.rs`).
#[derive(Default)]
pub(crate) struct Fusion {
    /// Maps a node and the list of the messages that it can receive to an index in `reaches`.
    pub(crate) known: Memo,
    pub(crate) reaches: Vec<Reach>,
    /// Maps an index in `reaches` and a call or a crash to the list of the fused steps on that
    /// input.
    pub(crate) outcomes: Memo,
}

/// The states that a node reaches by invisible steps, given its inbox.
pub(crate) struct Reach {
    /// The node's current state, followed by the states that it can reach, nearest first.
    pub(crate) nodes: Box<[u32]>,
    /// The list of the fused steps on messages, timers and restarts.
    pub(crate) steps: u32,
    /// The invisible steps that lead further from the first node, sorted by `to`.
    pub(crate) edges: Box<[InvisibleStep]>,
}

/// An invisible step between two states of a [`Reach`].
pub(crate) struct InvisibleStep {
    /// The index in [`Reach::nodes`] of the node after the step.
    pub(crate) to: u32,
    pub(crate) step: u32,
}
