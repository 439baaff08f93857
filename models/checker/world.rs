//! Worlds: nodes of any machine, scripted clients, an adversary with a stated budget of faults, and
//! properties.
//!
//! | fault | the adversary may |
//! |---|---|
//! | interleaving | delay messages; fire any timer at any time; choose the node of every call |
//! | network | lose, repeat and reorder messages, unless the world has a kinder [`Network`] |
//! | crash | stop nodes and restart them from their disks; a budget over all nodes and time |
//! | amnesia | lose any number of the last acknowledged writes at a restart |
//! | partition | cut links and heal them: [`Cut`] |
//! | Byzantine | control some nodes, which send whatever their [`Byzantine`] can forge, to whomever |
//!
//! Two terms recur below. A *ghost* is a history variable: a record of past calls and events that
//! properties can read, and nodes cannot. A *recovery* is the run by which a progress property is
//! checked: from a reachable state, faults end, and the nodes run under one fair schedule until
//! they reach the property's goal.
//!
//! Protocol authors write a [`World`], which has the types of their machine. [`AnyWorld`] is the
//! same world with the types erased. The code that searches, walks, draws or replays takes an
//! `AnyWorld`, and so is compiled once for all protocols.
//!
//! Worlds are not built on stateright's `ActorModel`. That model has no partitions, no disks and no
//! Byzantine actors, lets properties see the memory of a crashed actor, and hashes its timers in a
//! way that makes distinct states collide. Instead, `Reference` wraps an [`AnyWorld`] as a
//! [`stateright::Model`], for stateright's checkers and its Explorer.

pub mod action;
pub mod bounded;
pub mod calls;
pub mod causality;
pub(crate) mod encoded;
pub(crate) mod encoding;
pub mod ghost;
pub(crate) mod input;
pub(crate) mod memo;
pub(crate) mod network;
pub(crate) mod node;
pub mod property;
pub mod recovery;
pub mod state;
pub mod timed;
pub(crate) mod transitions;
mod validation;
pub mod value;
pub mod variant;

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use quorate_machine::{CallId, Machine, NodeId, NodeSet, State, Value};

use crate::reductions::signature::{Permute, Typed};
use crate::rules::watchdog::{Code, Running};
use crate::world::action::Cut;
use crate::world::bounded::{TimerBound, Unbounded};
use crate::world::ghost::{AnyGhost, Ghost};
use crate::world::memo::Memo;
use crate::world::network::Network;
pub use crate::world::node::DiskModel;
use crate::world::node::{AnyMachine, AnyNode, NodeState};
use crate::world::property::{Condition, Kind, Pairs, Plan, Property, Recovery, Within};
use crate::world::state::{
    AnyEnvelope, Client, Envelope, FailureKind, Observed, Parts, Snapshot, WithoutMessages,
    WorldState,
};
use crate::world::value::{AnyValue, Shared};
use crate::world::variant::{Modification, Variant};

/// A function that builds the recovery for one cut, by applying the user's options. Its arguments
/// are the cut, the default options, and the world's `probes` so far.
type UnderCut<'a> = dyn Fn(Cut, Plan, Vec<AnyValue>) -> CutRecovery + 'a;

/// The recovery that [`World::tolerates_cuts`] requires under one cut.
struct CutRecovery {
    goal: Condition,
    plan: Plan,
    /// The new value of the world's `probes`, including any call that this recovery has added.
    probes: Vec<AnyValue>,
}

/// The messages that a Byzantine node can forge, given the protocol's message types and signatures.
///
/// A Byzantine node sends only in its own name, as in any authenticated network. It may repeat and
/// recombine what others have signed, but must not alter it. The implementation of this trait has
/// to respect that; the checker does not enforce it.
pub trait Byzantine<M: Machine>: Send + Sync {
    /// Lists every message that `me` could send next, with its receiver, after receiving `seen`.
    /// The list must depend on nothing else. Messages that change nothing may be left out.
    ///
    /// Fused steps and the audit of dropped messages assume that a node which has received more
    /// messages can still cause every effect that it could cause before.
    fn forge(
        &self,
        me: NodeId,
        seen: &mut dyn Iterator<Item = Envelope<'_, M::Message>>,
    ) -> Vec<(NodeId, M::Message)>;
}

/// The forger of [`World::byzantine_any_of`].
struct AnyOf<T> {
    receivers: NodeSet,
    messages: Vec<T>,
}

impl<M: Machine> Byzantine<M> for AnyOf<M::Message> {
    fn forge(
        &self,
        _: NodeId,
        _: &mut dyn Iterator<Item = Envelope<'_, M::Message>>,
    ) -> Vec<(NodeId, M::Message)> {
        let to_one = |to| {
            self.messages
                .iter()
                .map(move |message| (to, message.clone()))
        };
        self.receivers.iter().flat_map(to_one).collect()
    }
}

type Forge = Arc<dyn Fn(NodeId, &[&AnyEnvelope]) -> Vec<(NodeId, AnyValue)> + Send + Sync>;

/// The faults of a world.
#[derive(Clone)]
pub(crate) struct Faults {
    pub(crate) network: Network,
    pub(crate) link_capacity: Option<u32>,
    pub(crate) can_crash: NodeSet,
    pub(crate) crashes: u32,
    pub(crate) disk: DiskModel,
    pub(crate) cuts: Vec<Cut>,
    pub(crate) cut_budget: u32,
    pub(crate) byzantine: NodeSet,
    pub(crate) forge: Option<Forge>,
}

/// The numbers of faults in a world.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FaultBudget {
    /// The most crashes in one run.
    pub crashes: u32,
    /// The most partitions in one run.
    pub cuts: u32,
    /// The number of Byzantine nodes.
    pub byzantine: usize,
}

/// A function that tells whether a message is obsolete, given the state of its sender or its
/// receiver.
pub(crate) type IsObsolete = Arc<dyn Fn(&AnyEnvelope, &AnyNode) -> bool + Send + Sync>;

/// An assumption, as a description and as a condition on the ghost: see [`World::assuming`].
#[derive(Clone)]
pub(crate) struct Assumption {
    pub(crate) words: &'static str,
    pub(crate) holds: Arc<dyn Fn(&AnyGhost) -> bool + Send + Sync>,
}

/// The two conditions that together make a message obsolete: see [`World::drop_obsolete`].
#[derive(Clone)]
pub(crate) struct Obsolete {
    pub(crate) sender: IsObsolete,
    pub(crate) receiver: IsObsolete,
}

/// The size of one transition of the search. A step is *invisible* if it sends and emits nothing:
/// see [`World::fuse_invisible_steps`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Steps {
    /// One input of one node.
    Single,
    /// One input of one node, with the invisible steps that led to it.
    Fused,
    /// As `Fused`, but also while the network may still be cut, where fusion is unsound.
    FusedDespiteCuts,
}

/// A [`World`] with the types of its machine and its ghost erased.
pub struct AnyWorld {
    pub(crate) name: String,
    pub(crate) summary: String,
    pub(crate) machines: Vec<Arc<dyn AnyMachine>>,
    /// The nodes that a client calls, unless it has its own entry in `own_contacts`.
    contacts: NodeSet,
    own_contacts: Vec<Option<NodeSet>>,
    pub(crate) scripts: Vec<Vec<AnyValue>>,
    pub(crate) faults: Faults,
    pub(crate) ghost: AnyGhost,
    pub(crate) properties: Vec<Property>,
    pub(crate) boundary: Option<Condition>,
    pub(crate) obsolete: Option<Obsolete>,
    pub(crate) steps: Steps,
    late: Option<Arc<dyn Fn(&AnyValue) -> bool + Send + Sync>>,
    /// The sets of interchangeable nodes: see [`World::symmetric`].
    pub(crate) symmetric: Vec<NodeSet>,
    pub(crate) permute: Option<Arc<dyn Permute>>,
    pub(crate) never: Vec<&'static str>,
    /// The descriptions of the actions that precede the initial state: see [`World::begins_after`].
    pub(crate) prefix: Vec<&'static str>,
    pub(crate) assumption: Option<Assumption>,
    pub(crate) memo: Memo,
    /// The extra calls that recoveries make after reaching their goals, to test that the cluster
    /// still answers: see [`Recovery::then_serves`].
    pub(crate) probes: Vec<AnyValue>,
    recovery_machines: Option<Vec<Arc<dyn AnyMachine>>>,
    /// The copy of this world in which recoveries run, built on first use.
    recovering: OnceLock<Box<Self>>,
    /// True if this world is the copy in which recoveries run.
    pub(crate) is_recovering: bool,
    /// The [`Specification`](crate::world::calls::Specification), if there is one.
    pub(crate) specification: Option<Arc<dyn Any + Send + Sync>>,
    /// True for the world of a seeded bug, whose steps and reductions are not tested against the
    /// [rules](crate::error::Rule). A bug may break those rules on purpose, say by erasing the
    /// disk. Skipping the tests is safe, because such a world passes only with a counterexample,
    /// which is verified by replaying it.
    pub(crate) expects_violation: bool,
    /// True if [`World::timers_fire_if`] has been called.
    pub(crate) bounds_timers: bool,
    /// The premises that [`World::rests_on`] has added.
    pub(crate) premises: Vec<String>,
    /// The misuses of builder methods so far. [`AnyWorld::validate`] reports the first.
    mistakes: Vec<String>,
}

/// Copies the world. The copy starts with empty caches.
impl Clone for AnyWorld {
    fn clone(&self) -> Self {
        Self {
            name: self.name.clone(),
            summary: self.summary.clone(),
            machines: self.machines.clone(),
            contacts: self.contacts,
            own_contacts: self.own_contacts.clone(),
            scripts: self.scripts.clone(),
            faults: self.faults.clone(),
            ghost: self.ghost.clone(),
            properties: self.properties.clone(),
            boundary: self.boundary.clone(),
            obsolete: self.obsolete.clone(),
            steps: self.steps,
            late: self.late.clone(),
            symmetric: self.symmetric.clone(),
            permute: self.permute.clone(),
            never: self.never.clone(),
            prefix: self.prefix.clone(),
            assumption: self.assumption.clone(),
            probes: self.probes.clone(),
            recovery_machines: self.recovery_machines.clone(),
            is_recovering: self.is_recovering,
            specification: self.specification.clone(),
            expects_violation: self.expects_violation,
            bounds_timers: self.bounds_timers,
            premises: self.premises.clone(),
            mistakes: self.mistakes.clone(),
            recovering: OnceLock::new(),
            memo: Memo::default(),
        }
    }
}

/// A finite model: nodes, scripted clients, a budget of faults, a ghost (history variable), and the
/// properties to check.
///
/// No method of the builder panics. A mistake, such as two properties with one name, is reported
/// when the world is checked: see [`AnyWorld::validate`].
pub struct World<M: Machine, G: Ghost<M>> {
    /// Boxed, because every builder method moves the world, and the models have thousands of such
    /// calls.
    any: Box<AnyWorld>,
    types: PhantomData<fn(M, G)>,
}

/// The name of a property that every world has: no handler panics, whatever its input.
pub const NO_PANIC: &str = "no machine panics";
/// The name of a property that every world has: [`Machine::holds`] is true of every state of every
/// node.
pub const INVARIANTS: &str = "local invariants hold";

impl<M: Machine, G: Ghost<M>> Deref for World<M, G> {
    type Target = AnyWorld;

    fn deref(&self) -> &AnyWorld {
        &self.any
    }
}

impl<M: Machine, G: Ghost<M>> From<World<M, G>> for AnyWorld {
    fn from(world: World<M, G>) -> Self {
        *world.any
    }
}

impl<M: Machine, G: Ghost<M>> World<M, G> {
    /// Creates a world without clients, whose only faults are lost, repeated and reordered
    /// messages. `machines[i]` runs as `NodeId(i)`.
    pub fn new(name: &str, machines: Vec<M>, ghost: G) -> Self {
        Self {
            any: Box::new(AnyWorld::new(
                name,
                erase(machines),
                AnyGhost::new::<M, G>(ghost),
            )),
            types: PhantomData,
        }
    }

    pub(crate) fn with(mut self, change: impl FnOnce(&mut AnyWorld)) -> Self {
        change(self.any.changing());
        self
    }

    /// Describes the world in a sentence.
    #[must_use]
    pub fn describe(self, summary: &str) -> Self {
        self.with(|world| world.summary = summary.into())
    }

    /// Renames the world.
    #[must_use]
    pub fn named(self, name: &str) -> Self {
        self.with(|world| world.name = name.into())
    }

    /// Declares a premise of the verdict that the checker cannot see, such as an abstraction inside
    /// the machine. The report lists the premise beside the world's reductions and assumptions.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.rests_on("signatures cannot be forged")
    /// # }
    /// ```
    #[must_use]
    pub fn rests_on(self, premise: &str) -> Self {
        self.with(|world| world.premises.push(premise.into()))
    }

    /// Changes the initial [`Ghost`], for example to configure a world that a shared function
    /// built.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    /// struct History {
    ///     allows_stale_reads: bool,
    /// }
    ///
    /// # fn example<M: Machine>(world: World<M, History>) -> World<M, History>
    /// # where History: Ghost<M> {
    /// world.with_ghost(|history| history.allows_stale_reads = true)
    /// # }
    /// ```
    #[must_use]
    pub fn with_ghost(self, change: impl FnOnce(&mut G)) -> Self {
        self.with(|world| {
            let mut ghost: G = world.ghost.typed::<M, G>().clone();
            change(&mut ghost);
            world.ghost = AnyGhost::new::<M, G>(ghost);
        })
    }

    // Clients.

    /// Adds a client that makes these calls in order, each after the previous call has returned or
    /// was lost in a crash. The adversary chooses the node to which each call goes.
    #[must_use]
    pub fn client(self, calls: impl IntoIterator<Item: Into<M::Call>>) -> Self {
        self.script(None, calls.into_iter().map(Into::into).collect())
    }

    /// As [`World::client`], but the client calls only the nodes in `contacts`, regardless of
    /// [`World::contacts`].
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Call { Put(u8), Get } }
    /// # fn example<P: Protocol<Call = Call>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // One client writes at n0, while another reads at n1 or n2.
    /// world
    ///     .client_at(NodeId(0), [Call::Put(1)])
    ///     .client_at(1..3, [Call::Get, Call::Get])
    /// # }
    /// ```
    #[must_use]
    pub fn client_at(
        self,
        contacts: impl Into<NodeSet>,
        calls: impl IntoIterator<Item: Into<M::Call>>,
    ) -> Self {
        self.script(
            Some(contacts.into()),
            calls.into_iter().map(Into::into).collect(),
        )
    }

    fn script(mut self, contacts: Option<NodeSet>, mut calls: Vec<M::Call>) -> Self {
        let before = self.scripts.iter().flatten().count() as CallId;
        for (id, call) in (before + 1..).zip(&mut calls) {
            G::assign_id(call, id);
            // A world has at most 64 properties, so only the first 32 calls get the property that
            // they are sometimes answered.
            if let Some(has_reply) = G::HAS_REPLY.filter(|_| id <= 32) {
                let name = format!("{call:?} gets a reply").leak();
                self = self.sometimes_observed(name, move |world| has_reply(world.ghost, id));
            }
        }
        self.with(|world| {
            world.add_client(contacts, calls.into_iter().map(AnyValue::new).collect());
        })
    }

    /// For each client, the nodes that it may call and its scripted calls.
    pub fn clients(&self) -> impl Iterator<Item = (NodeSet, Vec<&M::Call>)> {
        let scripts = self.scripts.iter().enumerate();
        scripts.map(|(client, calls)| {
            (
                self.contacts_of(client),
                calls.iter().map(AnyValue::typed).collect(),
            )
        })
    }

    /// The machine of each node.
    pub fn machines(&self) -> impl Iterator<Item = &M> {
        downcast(&self.machines)
    }

    /// Sets the nodes that clients may call, also for the clients that were added before. Default:
    /// all nodes. To give each client its own nodes, use [`World::client_at`].
    #[must_use]
    pub fn contacts(self, contacts: NodeSet) -> Self {
        self.with(|world| world.contacts = contacts)
    }

    // Faults.

    /// Chooses what the network may do to messages. Default: [`Network::Repeating`], the only
    /// network whose verdicts carry over to quorate's runtime.
    ///
    /// On the other networks messages can pile up without end: see [`World::link_capacity`]. Those
    /// networks also rule out [`World::drop_obsolete`], [`World::fuse_invisible_steps`] and
    /// [`World::fires_only_in_recovery`], which rely on the repetition of messages.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// fn over_tcp<P: Protocol>(protocol: P) -> WorldOf<P> {
    ///     World::of("over-tcp", 3, protocol)
    ///         .network(Network::Ordered { resets: 1 })
    ///         .link_capacity(2)
    /// }
    /// ```
    #[must_use]
    pub fn network(self, network: Network) -> Self {
        self.with(|world| world.faults.network = network)
    }

    /// Lets the nodes in `can_crash`, such as `0..3`, crash and restart. A run has at most
    /// `crashes` crashes in total.
    ///
    /// A world has one budget for each kind of fault. A second call of this method replaces the
    /// budget, and must allow all crashes that the first call allowed.
    #[must_use]
    pub fn crashes(self, can_crash: impl Into<NodeSet>, crashes: u32) -> Self {
        let can_crash = can_crash.into();
        self.with(|world| {
            let earlier = &world.faults;
            let is_kept = earlier.crashes == 0
                || earlier.crashes <= crashes && earlier.can_crash.is_subset(can_crash);
            world.require_kept(is_kept, "crashes");
            world.faults.can_crash = can_crash;
            world.faults.crashes = crashes;
        })
    }

    /// Removes the budget of crashes, so that [`World::crashes`] can set a smaller budget.
    #[must_use]
    pub fn without_crashes(self) -> Self {
        self.with(|world| world.faults.crashes = 0)
    }

    /// Sets whether disks may lose acknowledged writes in a crash. Default: [`DiskModel::Honest`].
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # use quorate_checker::world::DiskModel;
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// // A disk loses writes only in a crash, so the world needs a budget of crashes too.
    /// world.crashes(0..3, 1).disk(DiskModel::Lying)
    /// # }
    /// ```
    #[must_use]
    pub fn disk(self, disk: DiskModel) -> Self {
        self.with(|world| world.faults.disk = disk)
    }

    /// Lets the adversary partition the network by any of `cuts`, and heal it again. One cut is in
    /// force at a time, and a run has at most `budget` cuts.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// // Three nodes are partitioned once, in any shape.
    /// world.cuts(Cut::all(3), 1)
    /// # }
    /// ```
    #[must_use]
    pub fn cuts(self, cuts: Vec<Cut>, budget: u32) -> Self {
        self.with(|world| {
            let earlier = &world.faults;
            let is_kept = earlier.cut_budget == 0
                || earlier.cut_budget <= budget && earlier.cuts.iter().all(|it| cuts.contains(it));
            world.require_kept(is_kept, "cuts");
            world.faults.cuts = cuts;
            world.faults.cut_budget = budget;
        })
    }

    /// Makes `nodes` Byzantine. They run no machine, and may send whatever `forger` offers.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// use quorate_checker::state::Envelope;
    /// use quorate_checker::world::Byzantine;
    ///
    /// // This forger may pass any message that it has received on to n0, in its own name.
    /// struct Replayer;
    ///
    /// impl<M: Machine> Byzantine<M> for Replayer {
    ///     fn forge(
    ///         &self,
    ///         _me: NodeId,
    ///         seen: &mut dyn Iterator<Item = Envelope<'_, M::Message>>,
    ///     ) -> Vec<(NodeId, M::Message)> {
    ///         seen.map(|sent| (NodeId(0), sent.message.clone())).collect()
    ///     }
    /// }
    ///
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.byzantine(NodeId(3).into(), Replayer)
    /// # }
    /// ```
    #[must_use]
    pub fn byzantine(self, nodes: NodeSet, forger: impl Byzantine<M> + 'static) -> Self {
        let forge = move |me, seen: &[&AnyEnvelope]| {
            let forged = forger.forge(me, &mut seen.iter().map(|envelope| envelope.typed()));
            let forged = forged.into_iter();
            forged
                .map(|(to, message)| (to, AnyValue::new(message)))
                .collect()
        };
        self.with(|world| {
            world.require_kept(world.faults.byzantine.is_empty(), "byzantine");
            world.faults.byzantine = nodes;
            world.faults.forge = Some(Arc::new(forge));
        })
    }

    /// Makes `nodes` Byzantine. They may send any of `messages` to any correct node at any time.
    ///
    /// In a protocol without signatures, this covers every behaviour of a Byzantine node, provided
    /// that `messages` lists every possible message. If the forged messages depend on what the node
    /// has received, use [`World::byzantine`].
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Message = bool>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // n3 may tell each node either value, or both.
    /// world.byzantine_any_of(NodeId(3), [false, true])
    /// # }
    /// ```
    #[must_use]
    pub fn byzantine_any_of(
        self,
        nodes: impl Into<NodeSet>,
        messages: impl IntoIterator<Item = M::Message>,
    ) -> Self {
        let nodes = nodes.into();
        let forger = AnyOf {
            receivers: NodeSet::first(self.len()).difference(nodes),
            messages: messages.into_iter().collect(),
        };
        self.byzantine(nodes, forger)
    }

    // Bounds.

    /// Limits the number of messages in flight on each link. A protocol whose timers resend
    /// messages again and again needs this limit to have finitely many states. The verdict can
    /// still be EXHAUSTED, and the report names the capacity. A bug that needs more messages in
    /// flight is missed.
    ///
    /// - [`Network::Ordered`]: a step waits while a link on which it sends holds `capacity`
    ///   messages or more. No message is lost.
    /// - [`Network::AtMostOnce`]: a link holds up to `capacity` copies of each distinct message,
    ///   and loses further copies. With 1, a resent message is never in flight beside its original.
    /// - [`Network::Repeating`] needs no capacity, and ignores it.
    ///
    /// Without a capacity, the search follows up to 4 messages on an ordered link, or up to 2
    /// copies of a message, and the verdict is BOUNDED if the protocol can exceed that.
    #[must_use]
    pub fn link_capacity(self, capacity: u8) -> Self {
        self.with(|world| world.faults.link_capacity = Some(capacity.into()))
    }

    /// Limits the search to states in which `boundary` is true. Transitions to other states are
    /// counted, and make the verdict BOUNDED.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.within(|state| state.messages().count() <= 10)
    /// # }
    /// ```
    #[must_use]
    pub fn within(
        self,
        boundary: impl Fn(&Snapshot<'_, M, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.with(|world| world.boundary = Some(Condition::whole(boundary)))
    }

    /// Declares that a kind of transition never changes the state in this world. `kind` is its name
    /// in the [coverage](crate::engine::TransitionCount). The check fails if this kind does change
    /// a state. Without such a declaration, a check with recorded counts fails if some kind never
    /// changes a state, since the world may then test less than intended.
    ///
    /// A [search by subsumption](crate::subsumption) may overlook a step of this kind if the step
    /// only sends messages that other steps also send.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// // One client alone causes no conflict.
    /// world.never("deliver Conflict")
    /// # }
    /// ```
    #[must_use]
    pub fn never(self, kind: &'static str) -> Self {
        self.with(|world| world.never.push(kind))
    }

    /// Starts the search after a fixed sequence of actions, the *prefix*. Each entry of `sentences`
    /// selects one action by the first words of its
    /// [sentence](crate::world::action::Action::sentence). Use this for properties that hold only
    /// once something has happened. Other orders of these actions are not checked. Traces print the
    /// prefix. A second call replaces the prefix of the first.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.begins_after(&["client 0 calls n0", "n1 receives"])
    /// # }
    /// ```
    #[must_use]
    pub fn begins_after(self, sentences: &[&'static str]) -> Self {
        self.with(|world| world.prefix = sentences.to_vec())
    }

    /// Assumes a condition that the properties need but no machine can enforce, such as a bound on
    /// clock drift. `words` describes the assumption, and `holds` evaluates it on the ghost.
    ///
    /// Steps that would violate the assumption are not taken, except in a recovery. The verdict can
    /// still be EXHAUSTED, so the assumption is part of the result, and traces print it. Assume
    /// only what is needed: without the assumption, some property should be violated.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    /// # struct Clocks { drift: u8 }
    /// # fn example<M: Machine>(world: World<M, Clocks>) -> World<M, Clocks>
    /// # where Clocks: Ghost<M> {
    /// // The ghost counts by how many ticks the fastest clock is ahead of the slowest.
    /// world.assuming("clocks drift apart by at most one tick", |ghost| ghost.drift <= 1)
    /// # }
    /// ```
    #[must_use]
    pub fn assuming(
        self,
        words: &'static str,
        holds: impl Fn(&G) -> bool + Send + Sync + 'static,
    ) -> Self {
        let holds = Arc::new(move |ghost: &AnyGhost| holds(ghost.typed::<M, G>()));
        self.with(|world| world.assumption = Some(Assumption { words, holds }))
    }

    /// Keeps the timers for which `late` is true from firing in the search. They fire only in
    /// recoveries, the runs that check progress once faults end.
    ///
    /// This removes schedules from the search. Use it only for timers at which a node resends a
    /// message, or asks for one to be resent. The network can repeat any message anyway, so no
    /// state of the nodes is lost.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Timer { Election, Resend } }
    /// # fn example<P: Protocol<Timer = Timer>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // Elections start at any time, but nodes resend their messages only in recoveries.
    /// world.fires_only_in_recovery(|timer| *timer == Timer::Resend)
    /// # }
    /// ```
    #[must_use]
    pub fn fires_only_in_recovery(
        self,
        late: impl Fn(&M::Timer) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.with(|world| world.late = Some(Arc::new(move |timer| late(timer.typed()))))
    }

    // Reductions.

    /// Drops obsolete messages from the network. A message is obsolete if delivering it changes
    /// nothing, now or in any later state, except that it may send other obsolete messages.
    ///
    /// A message is dropped when both functions return true. `sender` gets the message and the
    /// state of the node that sent it. `receiver` gets the message and the state of the node to
    /// which it is addressed.
    ///
    /// This reduction is sound only if the two conditions are right. The command `audit` checks
    /// them in this world. For a small world, [`crate::obsolete::obligations`] checks them in every
    /// state of the world without the reduction. Properties and boundaries see only the messages
    /// that are kept.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Message = u64, Durable = u64>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // A node stores its term, which only rises, and ignores messages with an older term.
    /// world.drop_obsolete(
    ///     |_, _sender| true,
    ///     |sent, receiver| receiver.durable().is_some_and(|term| sent.message < term),
    /// )
    /// # }
    /// ```
    #[must_use]
    pub fn drop_obsolete(
        self,
        sender: impl Fn(&Envelope<'_, M::Message>, &NodeState<M>) -> bool + Send + Sync + 'static,
        receiver: impl Fn(&Envelope<'_, M::Message>, &NodeState<M>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.with(|world| {
            world.obsolete = Some(Obsolete {
                sender: Arc::new(move |sent, node| sender(&sent.typed(), node.typed())),
                receiver: Arc::new(move |sent, node| receiver(&sent.typed(), node.typed())),
            });
        })
    }

    /// Reduces the number of states by merging *invisible* steps, which send and emit nothing, into
    /// the visible step that they lead to. For example, receiving the votes of a quorum becomes one
    /// step.
    ///
    /// The same messages and events occur as without fusion, but intermediate states of nodes are
    /// skipped. A world with a progress property, or with a property that reads the nodes, is
    /// therefore refused: see [`World::only_observed`].
    ///
    /// This reduction assumes that the network and the Byzantine nodes forget nothing;
    /// [`crate::fusion::obligations`] checks it. stateright's checkers ignore the reduction, and
    /// traces show every step.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// // `only_observed` keeps linearizability, and removes "every call returns", which is a
    /// // progress property. Check progress in a smaller world without fusion.
    /// world.only_observed().fuse_invisible_steps()
    /// # }
    /// ```
    #[must_use]
    pub fn fuse_invisible_steps(self) -> Self {
        self.with(|world| world.steps = Steps::Fused)
    }

    /// Fuses invisible steps even while the network may still be cut. This is unsound: a deferred
    /// message may be blocked by a cut, although it could have arrived earlier. The method exists
    /// so that a test can show that the proof obligations detect this.
    #[doc(hidden)]
    #[must_use]
    pub fn fuse_invisible_steps_despite_cuts(self) -> Self {
        self.with(|world| world.steps = Steps::FusedDespiteCuts)
    }

    /// Declares `nodes` interchangeable. Among states that differ only by a renaming of these
    /// nodes, the engine then visits one. Call this once for each set of interchangeable nodes.
    ///
    /// [`crate::symmetry::obligations`] checks that this reduction is sound, in every state of the
    /// unreduced world. stateright's checkers ignore the reduction.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// // n0 coordinates, and the other two nodes have the same role.
    /// world.symmetric(NodeSet::from(1..3))
    /// # }
    /// ```
    #[must_use]
    pub fn symmetric(self, nodes: NodeSet) -> Self {
        self.with(|world| world.declare_symmetric(nodes, Arc::new(Typed::<M>::default())))
    }

    // Properties.

    /// Adds a safety property: `condition` must be true in every reachable state.
    ///
    /// A condition that reads the messages rules out a [search by subsumption](crate::subsumption).
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.always("agreement", |state| {
    ///     let decisions: BTreeSet<u8> =
    ///         state.durable_states().filter_map(|(_, durable)| *durable).collect();
    ///     decisions.len() <= 1
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn always(
        self,
        name: &'static str,
        condition: impl Fn(&Snapshot<'_, M, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.property(name, Kind::Always, Condition::whole(condition))
    }

    /// As [`World::always`], for a condition that reads only the ghost, the clients and the
    /// remaining faults. This is cheaper to check.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Reply = u64>>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.always_observed("no id is issued twice", |observed| {
    ///     let operations = observed.ghost.operations();
    ///     let mut issued = BTreeSet::new();
    ///     operations.iter().filter_map(|one| one.reply).all(|id| issued.insert(*id))
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn always_observed(
        self,
        name: &'static str,
        condition: impl Fn(&Observed<'_, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.property(name, Kind::Always, Condition::observed::<M, G>(condition))
    }

    /// As [`World::always`], for a condition that reads only the nodes. This is cheaper to check.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Volatile = bool>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // The volatile state says whether the node holds the lock.
    /// world.always_of_nodes("mutual exclusion", |nodes| {
    ///     let running = nodes.iter().filter_map(|node| node.up());
    ///     running.filter(|state| state.volatile).count() <= 1
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn always_of_nodes(
        self,
        name: &'static str,
        condition: impl Fn(&[&NodeState<M>]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.property(name, Kind::Always, Condition::nodes(condition))
    }

    /// Adds the safety property that no key has two different values across all disks and messages,
    /// such as "a version names one value". `on_disk` and `in_message` extract the key-value pairs.
    /// The property is evaluated once for each distinct set of pairs, whereas [`World::always`]
    /// would be evaluated for each state.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # state! { enum Message { Store { version: u64, value: u8 }, Stored } }
    /// # fn example<P>(world: WorldOf<P>) -> WorldOf<P>
    /// # where P: Protocol<Durable = BTreeMap<u64, u8>, Message = Message> {
    /// // The durable state maps each version to its value.
    /// world.always_one_value(
    ///     "a version names one value",
    ///     |durable| durable.iter().map(|(version, value)| (*version, *value)).collect(),
    ///     |message| match message {
    ///         Message::Store { version, value } => vec![(*version, *value)],
    ///         Message::Stored => Vec::new(),
    ///     },
    /// )
    /// # }
    /// ```
    #[must_use]
    pub fn always_one_value<K: Value, V: Value>(
        self,
        name: &'static str,
        on_disk: fn(&M::Durable) -> Vec<(K, V)>,
        in_message: fn(&M::Message) -> Vec<(K, V)>,
    ) -> Self {
        let erased = |pairs: Vec<(K, V)>| {
            pairs
                .into_iter()
                .map(|(key, value)| [AnyValue::new(key), AnyValue::new(value)])
                .collect()
        };
        let pairs = Pairs {
            of_node: Box::new(move |node| {
                erased(node.typed::<M>().durable().map(on_disk).unwrap_or_default())
            }),
            of_message: Box::new(move |sent| erased(in_message(sent.message.typed()))),
        };
        self.property(name, Kind::Always, Condition::OneValue(Arc::new(pairs)))
    }

    /// As [`World::always`], for a condition that does not read the messages. This is cheaper to
    /// check.
    #[must_use]
    pub fn always_without_messages(
        self,
        name: &'static str,
        condition: impl Fn(&WithoutMessages<'_, M, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.property(name, Kind::Always, Condition::without_messages(condition))
    }

    /// Adds a reachability property: `condition` must be true in some reachable state. Use it to
    /// show that the other properties do not hold vacuously.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.sometimes("a node decides", |state| {
    ///     state.durable_states().any(|(_, durable)| durable.is_some())
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn sometimes(
        self,
        name: &'static str,
        condition: impl Fn(&Snapshot<'_, M, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.property(name, Kind::Sometimes, Condition::whole(condition))
    }

    /// As [`World::sometimes`], for a condition that reads only the ghost, the clients and the
    /// remaining faults.
    #[must_use]
    pub fn sometimes_observed(
        self,
        name: &'static str,
        condition: impl Fn(&Observed<'_, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.property(
            name,
            Kind::Sometimes,
            Condition::observed::<M, G>(condition),
        )
    }

    /// As [`World::sometimes`], for a condition that does not read the messages.
    #[must_use]
    pub fn sometimes_without_messages(
        self,
        name: &'static str,
        condition: impl Fn(&WithoutMessages<'_, M, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.property(
            name,
            Kind::Sometimes,
            Condition::without_messages(condition),
        )
    }

    /// Adds a progress property: from every reachable state, once all faults end, a fair schedule
    /// must reach `goal`. The bound `within` is a time, or a number of timers that fire. See
    /// [`crate::world::recovery`].
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.recovers("all nodes decide", Duration::from_secs(5), |state| {
    ///     state.durable_states().all(|(_, durable)| durable.is_some())
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn recovers(
        self,
        name: &'static str,
        within: impl Into<Within>,
        goal: impl Fn(&Snapshot<'_, M, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.property(
            name,
            Kind::Recovers {
                within: within.into(),
            },
            Condition::whole(goal),
        )
    }

    /// As [`World::recovers`], with options. For example, they can keep some nodes down, or require
    /// that a new call is answered once the goal is reached.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // The running nodes decide even if any one of the three nodes stays down.
    /// world.recovers_with(
    ///     "the others decide",
    ///     Duration::from_secs(5),
    ///     |state| state.running().all(|(_, node)| node.durable.is_some()),
    ///     |recovery| recovery.despite(1, NodeSet::first(3)),
    /// )
    /// # }
    /// ```
    #[must_use]
    pub fn recovers_with(
        self,
        name: &'static str,
        within: impl Into<Within>,
        goal: impl Fn(&Snapshot<'_, M, G>) -> bool + Send + Sync + 'static,
        options: impl FnOnce(Recovery<M, G>) -> Recovery<M, G>,
    ) -> Self {
        let recovery = options(Recovery {
            plan: Plan::default(),
            probes: self.probes.clone(),
            types: PhantomData,
        });
        self.recovers(name, within, goal)
            .with(|world| world.set_plan(recovery.plan, recovery.probes))
    }

    /// Adds a progress property: from every reachable state, a fair schedule must reach `goal`
    /// within the bound, although one of `cuts` begins in that state and never heals. Each cut is
    /// tried, whatever the budget of faults. During that schedule all nodes run, the messages that
    /// were in flight are lost, and the clients make no further scripted calls. [Ordered
    /// links](Network::Ordered) lose only the messages that the cut blocks.
    ///
    /// The functions `goal` and `options` receive the cut, so that they can require progress only
    /// where it is possible, such as at the nodes that are [well connected](Cut::well_connected).
    /// Use [`Recovery::then_serves`] to ask that a call is served there, and
    /// [`Recovery::then_keeps`] to ask that leaders do not change without end.
    ///
    /// For each cut, the schedule is run from every distinct combination of node states, so use
    /// this only in small worlds. [`World::serves_despite`] is a shorthand for protocols of calls
    /// and replies.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(world: WorldOf<P>) -> WorldOf<P> {
    /// let members = NodeSet::first(3);
    /// world.tolerates_cuts(
    ///     "the well-connected nodes decide",
    ///     Duration::from_secs(5),
    ///     Cut::partial(members),
    ///     move |state, cut| {
    ///         let connected = cut.well_connected(members);
    ///         state.running().all(|(id, node)| !connected.contains(id) || node.durable.is_some())
    ///     },
    ///     |recovery, _cut| recovery.without_history(),
    /// )
    /// # }
    /// ```
    #[must_use]
    pub fn tolerates_cuts(
        self,
        name: &'static str,
        within: impl Into<Within>,
        cuts: Vec<Cut>,
        goal: impl Fn(&Snapshot<'_, M, G>, &Cut) -> bool + Send + Sync + 'static,
        options: impl Fn(Recovery<M, G>, &Cut) -> Recovery<M, G>,
    ) -> Self {
        let goal = Arc::new(goal);
        let case = |cut: Cut, plan, probes| {
            let recovery = Recovery {
                plan,
                probes,
                types: PhantomData,
            };
            let Recovery { plan, probes, .. } = options(recovery, &cut);
            let goal = Arc::clone(&goal);
            let goal = Condition::whole(move |state| goal(state, &cut));
            CutRecovery { goal, plan, probes }
        };
        let within = within.into();
        self.with(|world| world.add_lasting_cuts(name, within, cuts, &case))
    }

    /// Runs recoveries with these machines, one for each node, instead of the world's own. Progress
    /// must be checked without the bounds that make a world finite, such as a highest term. Use
    /// this method if such a bound is a setting of the machines, which the checker cannot lift by
    /// itself. Call it before [`World::with_bug`], or else these machines will not have the bug.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<M: Machine, G: Ghost<M>>(machine: fn(NodeId, u64) -> M, ghost: G)
    /// # -> World<M, G> {
    /// // The search stops at term 2, but a recovery may need further elections.
    /// let members = NodeSet::first(3);
    /// let machines = |term_max| members.iter().map(|id| machine(id, term_max)).collect();
    /// World::new("two-terms", machines(2), ghost).recovery_machines(machines(u64::MAX))
    /// # }
    /// ```
    #[must_use]
    pub fn recovery_machines(self, machines: Vec<M>) -> Self {
        self.with(|world| world.recovery_machines = Some(erase(machines)))
    }

    /// As [`World::recovers`], for a goal that reads only the clients. This is much cheaper to
    /// check, since the recovery depends neither on the ghost nor on the remaining faults.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.recovers_for_clients("client 0 is answered", Duration::from_secs(1), |clients| {
    ///     clients[0].waiting.is_none()
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn recovers_for_clients(
        self,
        name: &'static str,
        within: impl Into<Within>,
        goal: impl Fn(&[Client]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.property(
            name,
            Kind::Recovers {
                within: within.into(),
            },
            Condition::clients(goal),
        )
    }

    /// Adds a liveness property: on every weakly fair run, `goal` is reached, and is reached again
    /// whenever it stops being true. See [`Kind::Eventually`]. Timers that [fire only in
    /// recoveries](World::fires_only_in_recovery) never fire in such a run.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = Option<u8>>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // Unlike `recovers`, this covers every fair schedule, and sets no bound on the time.
    /// world.eventually("all nodes decide", |state| {
    ///     state.durable_states().all(|(_, durable)| durable.is_some())
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn eventually(
        self,
        name: &'static str,
        goal: impl Fn(&Snapshot<'_, M, G>) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.property(name, Kind::Eventually, Condition::whole(goal))
    }

    /// As [`World::eventually`], for a goal that reads only the clients. This is cheaper to check.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol>(world: WorldOf<P>) -> WorldOf<P> {
    /// world.eventually_for_clients("no client waits forever", |clients| {
    ///     clients.iter().all(|client| client.waiting.is_none())
    /// })
    /// # }
    /// ```
    #[must_use]
    pub fn eventually_for_clients(
        self,
        name: &'static str,
        goal: impl Fn(&[Client]) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.property(name, Kind::Eventually, Condition::clients(goal))
    }

    fn property(self, name: &'static str, kind: Kind, condition: Condition) -> Self {
        self.with(|world| world.add_property(name, kind, condition))
    }

    /// Keeps only the properties with these names. An unknown name is reported when the world is
    /// checked.
    #[must_use]
    pub fn only(mut self, names: &[&str]) -> Self {
        // A kept property would hold vacuously without the test that its `when` is ever true.
        let guards: Vec<String> = names.iter().map(|name| precondition_of(name)).collect();
        let known = self.properties.iter().map(|property| property.name);
        let mut kept = names.to_vec();
        for name in known {
            if guards.iter().any(|guard| guard == name) {
                kept.push(name);
            }
        }
        *self.any = self.any.only(&kept);
        self
    }

    /// Keeps only the `always` and `sometimes` properties that read neither nodes nor messages,
    /// such as those of [`World::always_observed`]. A world with fused steps may have no other
    /// properties.
    #[must_use]
    pub fn only_observed(mut self) -> Self {
        *self.any = self.any.only_observed();
        self
    }

    /// Removes the property with this name, if the world has one.
    #[must_use]
    pub fn except(self, name: &str) -> Self {
        let names = [name, &precondition_of(name)];
        self.with(|world| world.properties.retain(|it| !names.contains(&it.name)))
    }

    /// Calls `view` with a typed view of `state`, which must be a state of this world.
    pub fn view<T>(&self, state: &WorldState, view: impl FnOnce(&Snapshot<'_, M, G>) -> T) -> T {
        view(&Snapshot::new(&state.parts()))
    }
}

impl<M: Machine, G: Ghost<Variant<M>>> World<Variant<M>, G> {
    /// Makes the world finite by letting a timer fire only if `may_fire` is true, for example while
    /// the term is below 3. Unlike [`World::within`], this bound leaves the verdict EXHAUSTED. The
    /// bound is lifted in recoveries.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = u64>>(world: WorldOf<P>) -> WorldOf<P> {
    /// // The durable state is the term, which each election timeout raises.
    /// world.timers_fire_if(|state, _timer| state.durable < 3)
    /// # }
    /// ```
    #[must_use]
    pub fn timers_fire_if(
        self,
        may_fire: impl Fn(&State<M>, &M::Timer) -> bool + Clone + Send + Sync + 'static,
    ) -> Self {
        self.vary(|machine| machine.within(TimerBound(may_fire.clone())))
            .with(|world| world.bounds_timers = true)
    }

    /// Seeds a bug into every node. Traces mark the first step at which a node deviates from the
    /// correct machine.
    ///
    /// [`World::drop_obsolete`] hides a bug that reacts to obsolete messages. Use
    /// [`AnyWorld::with_obsolete`] to keep those messages.
    ///
    /// ```
    /// # use quorate_checker::engine::{Options, Verdict, ignore_progress, search};
    /// # use quorate_checker::prelude::*;
    /// use quorate_checker::variant::Modification;
    /// use quorate_machine::Output;
    /// # state! {
    /// #     struct Counter;
    /// #     struct Increment;
    /// # }
    /// # impl Protocol for Counter {
    /// #     type Call = Increment;
    /// #     type Reply = u8;
    /// #     type Message = ();
    /// #     type Timer = ();
    /// #     type Durable = ();
    /// #     type Volatile = u8;
    /// #     fn on_call(&self, node: &mut Node<Self>, id: CallId, _: Increment) {
    /// #         node.volatile += 1;
    /// #         node.reply(id, node.volatile);
    /// #     }
    /// #     fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
    /// # }
    /// # let counter = || {
    /// #     World::of("counter", 1, Counter)
    /// #         .client([Increment, Increment])
    /// #         .linearizable(|count: &mut u8, _| {
    /// #             *count += 1;
    /// #             *count
    /// #         })
    /// # };
    /// # let verdict = |world: WorldOf<Counter>| {
    /// #     search(&world, Options::default(), &mut ignore_progress).verdict
    /// # };
    ///
    /// #[derive(Clone, Debug)]
    /// struct ForgetsUpdates;
    ///
    /// impl<M: Machine> Modification<M> for ForgetsUpdates {
    ///     fn modify_output(
    ///         &self,
    ///         _correct: &M,
    ///         before: &State<M>,
    ///         state: &mut State<M>,
    ///         outputs: Vec<Output<M>>,
    ///     ) -> Vec<Output<M>> {
    ///         state.volatile = before.volatile.clone();
    ///         outputs
    ///     }
    /// }
    ///
    /// // A client increments a counter twice. With the bug, both calls return 1.
    /// assert_eq!(verdict(counter()), Verdict::Exhausted);
    /// let buggy = counter().with_bug(ForgetsUpdates);
    /// assert_eq!(verdict(buggy), Verdict::Refuted { property: LINEARIZABLE });
    /// ```
    #[must_use]
    pub fn with_bug(self, bug: impl Modification<M> + Clone) -> Self {
        let seed = |machine: Variant<M>| machine.with_bug(bug.clone());
        // Recoveries that ran the correct code would hide a bug that only prevents progress.
        let recovering = self
            .recovery_machines
            .as_deref()
            .map(|machines| erase(downcast(machines).cloned().map(seed).collect()));
        self.vary(seed)
            .with(|world| world.recovery_machines = recovering)
    }

    fn vary(self, change: impl Fn(Variant<M>) -> Variant<M>) -> Self {
        let machines = erase(self.machines().cloned().map(change).collect());
        self.with(|world| world.machines = machines)
    }
}

/// Given the name of a progress property, returns the name of the `sometimes` property which checks
/// that its [condition](Recovery::when) is true in some state.
fn precondition_of(recovery: &str) -> String {
    format!("some state asks that {recovery}")
}

fn downcast<M: Machine>(machines: &[Arc<dyn AnyMachine>]) -> impl Iterator<Item = &M> {
    (machines.iter()).filter_map(|machine| (&**machine as &dyn Any).downcast_ref())
}

fn erase<M: Machine>(machines: Vec<M>) -> Vec<Arc<dyn AnyMachine>> {
    let machines = machines.into_iter();
    machines.map(|machine| Arc::new(machine) as _).collect()
}

impl AnyWorld {
    fn new(name: &str, machines: Vec<Arc<dyn AnyMachine>>, ghost: AnyGhost) -> Self {
        let mut world = Self {
            name: name.into(),
            summary: String::new(),
            contacts: NodeSet::first(machines.len()),
            own_contacts: Vec::new(),
            machines,
            scripts: Vec::new(),
            faults: Faults {
                network: Network::Repeating,
                link_capacity: None,
                can_crash: NodeSet::EMPTY,
                crashes: 0,
                disk: DiskModel::Honest,
                cuts: Vec::new(),
                cut_budget: 0,
                byzantine: NodeSet::EMPTY,
                forge: None,
            },
            ghost,
            properties: Vec::new(),
            boundary: None,
            obsolete: None,
            steps: Steps::Single,
            late: None,
            symmetric: Vec::new(),
            permute: None,
            never: Vec::new(),
            prefix: Vec::new(),
            assumption: None,
            probes: Vec::new(),
            recovery_machines: None,
            is_recovering: false,
            specification: None,
            expects_violation: false,
            bounds_timers: false,
            premises: Vec::new(),
            mistakes: Vec::new(),
            recovering: OnceLock::new(),
            memo: Memo::default(),
        };
        let without = |is_it: fn(&FailureKind) -> bool| {
            let condition = move |parts: &Parts<'_>| {
                let failure = parts.environment.failure.as_ref();
                failure.is_none_or(|failure| !is_it(&failure.kind))
            };
            Condition::Of(property::Scope::Observed, Arc::new(condition))
        };
        let panics = without(|kind| matches!(kind, FailureKind::Panic(_)));
        world.add_property(NO_PANIC, Kind::Always, panics);
        let breaks = without(|kind| *kind == FailureKind::Invariant);
        world.add_property(INVARIANTS, Kind::Always, breaks);
        world
    }

    /// Clears the caches that were derived from this world, before the world is changed.
    fn changing(&mut self) -> &mut Self {
        self.recovering.take();
        self.memo = Memo::default();
        self
    }

    /// Records a mistake unless `is_kept`, which says that this call of the builder method `method`
    /// still allows all faults that an earlier call allowed.
    fn require_kept(&mut self, is_kept: bool, method: &str) {
        if !is_kept {
            self.mistakes.push(format!(
                "a second `.{method}(..)` would replace the faults of the first: give all in one \
                 call"
            ));
        }
    }

    /// Records a mistake for [`AnyWorld::validate`] to report.
    pub(crate) fn note_mistake(&mut self, mistake: String) {
        self.mistakes.push(mistake);
    }

    fn add_client(&mut self, contacts: Option<NodeSet>, calls: Vec<AnyValue>) {
        self.scripts.push(calls);
        self.own_contacts.push(contacts);
    }

    pub(crate) fn add_property(&mut self, name: &'static str, kind: Kind, condition: Condition) {
        self.properties.push(Property {
            name,
            kind,
            plan: Plan {
                has_history: !matches!(condition, Condition::Clients(_)),
                ..Plan::default()
            },
            condition,
            cases: Vec::new(),
        });
    }

    /// Adds the property of [`World::tolerates_cuts`].
    fn add_lasting_cuts(
        &mut self,
        name: &'static str,
        within: Within,
        cuts: Vec<Cut>,
        case: &UnderCut<'_>,
    ) {
        let kind = Kind::Recovers { within };
        let common = Plan {
            has_calls: false,
            delivers: false,
            ..Plan::default()
        };
        if cuts.is_empty() {
            self.mistakes.push(format!(
                "{name:?} lists no cut to tolerate: give it some, such as `Cut::partial(nodes)`"
            ));
        }
        let mut cases = Vec::new();
        for cut in cuts {
            let plan = Plan {
                cut: Some(cut.clone()),
                ..common.clone()
            };
            let CutRecovery { goal, plan, probes } =
                case(cut, plan, std::mem::take(&mut self.probes));
            self.probes = probes;
            let under_cut = Property {
                name,
                kind,
                condition: goal,
                plan,
                cases: Vec::new(),
            };
            cases.extend(under_cut.into_cases());
        }
        let goals = cases.iter().map(|case| case.condition.clone());
        let conditions = cases.iter().filter_map(|case| case.plan.when.clone());
        let conditions: Vec<Condition> = conditions.collect();
        let condition = Condition::any_of(goals.collect());
        self.properties.push(Property {
            name,
            kind,
            condition,
            plan: common,
            cases,
        });
        if !conditions.is_empty() {
            let name = precondition_of(name).leak();
            self.add_property(name, Kind::Sometimes, Condition::any_of(conditions));
        }
    }

    /// Sets the options of the `recovers` property that was added last.
    fn set_plan(&mut self, plan: Plan, probes: Vec<AnyValue>) {
        self.probes = probes;
        let when = plan.when.clone();
        let property = self.properties.last_mut().expect("a recovery");
        property.plan = plan;
        property.cases = property.clone().into_cases();
        // If the `when` condition were never true, the property would hold vacuously.
        if let Some(when) = when {
            let name = precondition_of(property.name).leak();
            self.add_property(name, Kind::Sometimes, when);
        }
    }

    /// The world in which recoveries run: a copy of this world with its bounds lifted.
    pub(crate) fn recovering(&self) -> &Self {
        self.recovering.get_or_init(|| {
            let machines = self.recovery_machines.as_ref().unwrap_or(&self.machines);
            let unbounded = |machine| Arc::new(Unbounded(Arc::clone(machine))) as _;
            Box::new(Self {
                machines: machines.iter().map(unbounded).collect(),
                properties: Vec::new(),
                prefix: Vec::new(),
                obsolete: None,
                assumption: None,
                is_recovering: true,
                ..self.clone()
            })
        })
    }

    fn declare_symmetric(&mut self, nodes: NodeSet, permute: Arc<dyn Permute>) {
        self.symmetric.push(nodes);
        self.permute = Some(permute);
    }

    /// True if the ghost satisfies the world's assumption, or if the world has none.
    pub(crate) fn is_assumed(&self, ghost: &AnyGhost) -> bool {
        let assumption = self.assumption.as_ref();
        assumption.is_none_or(|assumption| (assumption.holds)(ghost))
    }

    /// The nodes that a client may call. Byzantine nodes are excluded.
    pub(crate) fn contacts_of(&self, client: usize) -> NodeSet {
        let own = self.own_contacts.get(client).copied().flatten();
        own.unwrap_or(self.contacts)
            .difference(self.faults.byzantine)
    }

    /// True if some timers [fire only in recoveries](World::fires_only_in_recovery).
    pub(crate) fn defers_timers(&self) -> bool {
        self.late.is_some()
    }

    /// True if the timer may fire in the search itself, and not only in recoveries.
    pub(crate) fn may_fire(&self, timer: &AnyValue) -> bool {
        self.late.as_ref().is_none_or(|late| !late(timer))
    }

    /// Switches off the fusion of invisible steps.
    #[must_use]
    pub(crate) fn without_fusion(mut self) -> Self {
        self.steps = Steps::Single;
        self
    }

    /// Switches off the symmetry reduction.
    #[must_use]
    pub fn without_symmetry(mut self) -> Self {
        self.symmetric.clear();
        self
    }

    /// Switches off the dropping of obsolete messages.
    #[must_use]
    pub fn with_obsolete(mut self) -> Self {
        self.obsolete = None;
        self
    }

    /// Switches on the [fusion of invisible steps](World::fuse_invisible_steps), and keeps [only
    /// the properties](World::only_observed) that allow fusion.
    #[must_use]
    pub fn fused(mut self) -> Self {
        self.steps = Steps::Fused;
        self.only_observed()
    }

    /// Computes every step anew, instead of caching steps by their hashes, so that a hash collision
    /// cannot affect the result. This is slow, and meant for brute-force checks.
    #[must_use]
    pub(crate) fn without_memo(mut self) -> Self {
        self.memo = Memo::disabled();
        self
    }

    /// Keeps only the properties with these names. Unlike [`World::only`], this method also drops
    /// the test that the `when` of a kept property is ever true, unless that test is named too.
    #[must_use]
    pub fn only(mut self, names: &[&str]) -> Self {
        let known: Vec<&str> = self.properties.iter().map(|it| it.name).collect();
        for name in names.iter().filter(|name| !known.contains(name)) {
            let mistake = format!("no property is called {name:?}: choose from {known:?}");
            self.mistakes.push(mistake);
        }
        self.properties
            .retain(|property| names.contains(&property.name));
        self
    }

    /// Keeps only the properties that read neither nodes nor messages: see
    /// [`World::only_observed`].
    #[must_use]
    pub fn only_observed(mut self) -> Self {
        self.properties.retain(Property::is_of_environment);
        self
    }

    /// Keeps only the `always` and `sometimes` properties.
    #[must_use]
    pub fn without_progress(mut self) -> Self {
        (self.properties)
            .retain(|property| matches!(property.kind, Kind::Always | Kind::Sometimes));
        self
    }

    /// The faults that the adversary may cause, besides those of the network.
    pub fn fault_budget(&self) -> FaultBudget {
        FaultBudget {
            crashes: self.faults.crashes,
            cuts: self.faults.cut_budget,
            byzantine: self.faults.byzantine.len(),
        }
    }

    /// True if invisible steps are fused.
    pub(crate) fn is_fused(&self) -> bool {
        self.steps != Steps::Single
    }

    /// True if some nodes are declared symmetric.
    pub(crate) fn is_symmetric(&self) -> bool {
        !self.symmetric.is_empty()
    }

    /// The number of permutations of the symmetric nodes; one if there are none.
    pub(crate) fn permutations(&self) -> usize {
        let factors = self.symmetric.iter().flat_map(|kind| 1..=kind.len());
        factors.fold(1, usize::saturating_mul)
    }

    /// True if obsolete messages are dropped.
    pub fn drops_obsolete(&self) -> bool {
        self.obsolete.is_some()
    }

    /// True if the world has a boundary: see [`World::within`].
    pub fn is_bounded(&self) -> bool {
        self.boundary.is_some()
    }

    /// The name, unique within a protocol.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// A description in a sentence.
    pub fn summary(&self) -> &str {
        &self.summary
    }

    /// The number of nodes.
    pub fn len(&self) -> usize {
        self.machines.len()
    }

    /// True if there are no nodes.
    pub fn is_empty(&self) -> bool {
        self.machines.is_empty()
    }

    /// The cuts that the adversary may choose from.
    pub fn listed_cuts(&self) -> &[Cut] {
        &self.faults.cuts
    }

    pub(crate) fn machine(&self, node: NodeId) -> Option<&dyn AnyMachine> {
        let place = usize::try_from(node.0).ok()?;
        self.machines.get(place).map(|machine| &**machine)
    }

    /// The machine of the first node, if it is of this type.
    pub fn first_machine<M: Machine>(&self) -> Option<&M> {
        (&**self.machines.first()? as &dyn Any).downcast_ref()
    }

    /// The machine of a node, for a process of `quorate-simulator` that replays a trace.
    #[doc(hidden)]
    pub fn encoded_machine(&self, node: usize) -> Option<Arc<dyn encoded::EncodedMachine>> {
        self.machines
            .get(node)
            .map(|machine| machine.encoded_machine())
    }

    /// The properties to check, in the order in which a search reports its findings.
    pub fn properties(&self) -> &[Property] {
        &self.properties
    }

    /// The current call of the client with index `client`, whose progress is `at`. Returns `None`
    /// if its script has ended.
    pub fn call(&self, client: usize, at: Client) -> Option<&AnyValue> {
        self.scripts.get(client)?.get(at.next as usize)
    }

    /// True if every call of every script was made, and has returned or was lost in a crash.
    pub fn is_finished(&self, state: &WorldState) -> bool {
        let mut clients = state.environment.clients.iter().zip(&self.scripts);
        clients.all(|(client, script)| {
            client.waiting.is_none() && client.next as usize == script.len()
        })
    }

    /// True if the state is within the world's boundary.
    pub(crate) fn is_within_boundary(&self, state: &WorldState) -> bool {
        let overflows = |longest| state.network.iter().any(|sent| longest <= sent.position);
        if self.queue_boundary().is_some_and(overflows) {
            return false;
        }
        let boundary = self.boundary.as_ref();
        boundary.is_none_or(|boundary| boundary.holds(&state.parts()))
    }

    /// Every message that the Byzantine node `from` could send next, after it has received `seen`.
    pub(crate) fn forge(&self, from: NodeId, seen: &[&AnyEnvelope]) -> Vec<Shared<AnyEnvelope>> {
        let Some(forge) = &self.faults.forge else {
            return Vec::new();
        };
        let _running = Running::new(Code::Forger);
        let forged = forge(from, seen).into_iter();
        forged
            .map(|(to, message)| AnyEnvelope::sent(from, to, message))
            .collect()
    }
}

impl fmt::Debug for AnyWorld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "world {}: {}", self.name, self.summary)
    }
}
