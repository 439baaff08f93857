//! Builds worlds (finite models for the checker) whose nodes run a third-party library.
//!
//! An *instance* is one node of the library. The *glue* is the user's implementation of `Library`.
//! A *view* is the part of an instance that properties can read, and a *digest* is a text that
//! identifies the state of an instance.

use std::fmt::{self, Debug};
use std::hash::Hash;
use std::sync::{Arc, Mutex};

use quorate_checker::error::CheckError;
use quorate_checker::ghost::{Ghost, NoGhost};
use quorate_checker::prefix::{Pattern, PrefixStep};
use quorate_checker::property::Promise;
use quorate_checker::scope::observed;
use quorate_checker::state::{Envelope, Snapshot};
use quorate_checker::symmetry::Permutation;
use quorate_checker::tooling::{SampledMachines, simulated_by, with_built_in};
use quorate_checker::world::{Draw, Rng, World};
use quorate_machine::{CallId, NodeId, NodeSet};

use crate::instances::machine::{Event, Instances, Timer, Timing};
use crate::instances::replay::{Cause, ConnectionBroke, Outcome, Replay, Seeded, Step};
use crate::instances::simulation::Live;
use crate::instances::states::States;
use crate::worlds::bounds::{Bounds, Budget, Condition};
use crate::worlds::byzantine::{Forge, Forger};
use crate::{Hosted, Input, Library, Opaque};

/// The number of calls that are drawn to learn which kinds of calls a simulation makes.
const TRIAL_DRAWS: u64 = 256;

/// A world whose nodes run the library `L`, with the history variable `H`.
pub type LibraryWorld<L, H = NoGhost> = World<Hosted<L>, Observer<H>>;

/// A history variable: a record of past calls and views, which properties read as
/// `state.ghost.history`. Each distinct value multiplies the states of the world, so keep as little
/// as possible.
pub trait History<L: Library>: Clone + Debug + Eq + Hash + Send + Sync + 'static {
    /// Records that a client makes a call.
    fn on_call(&mut self, _node: NodeId, _call: &L::Call) {}

    /// Records that a node has started with this view, or that its view has changed.
    fn on_view(&mut self, _node: NodeId, _view: &L::View) {}
}

impl<L: Library> History<L> for NoGhost {}

/// The complete history variable (ghost) of a library's world: the user's [`History`], the
/// remaining budgets of timers, and, if clients wait for answers, their [`Calls`](crate::Calls).
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Observer<H, C = NoGhost> {
    /// The history variable that was given to [`Cluster::world_with`].
    pub history: H,
    pub(crate) calls: C,
    budgets: Vec<u32>,
    /// True after a step that exceeded a timer's budget. The world assumes that this is false, so
    /// the search discards such steps.
    is_excluded: bool,
}

impl<H: Debug, C: Debug> Debug for Observer<H, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = vec![format!("{:?}", self.history), format!("{:?}", self.calls)];
        parts.retain(|part| !part.is_empty());
        f.write_str(&parts.join("; "))
    }
}

impl<L: Library, H: History<L>, C: Ghost<Hosted<L>>> Ghost<Hosted<L>> for Observer<H, C> {
    const HAS_REPLY: Option<fn(&Self, CallId) -> bool> = match C::HAS_REPLY {
        Some(_) => Some(|observer, id| C::HAS_REPLY.is_some_and(|it| it(&observer.calls, id))),
        None => None,
    };

    fn assign_id(call: &mut Opaque, id: CallId) {
        C::assign_id(call, id);
    }

    fn call_id(call: &Opaque) -> Option<CallId> {
        C::call_id(call)
    }

    fn finished(event: &Event) -> Option<CallId> {
        C::finished(event)
    }

    fn is_refusal(event: &Event) -> bool {
        C::is_refusal(event)
    }

    fn on_call(&mut self, client: usize, node: NodeId, call: &Opaque) {
        self.history.on_call(node, call.as_call().1);
        self.calls.on_call(client, node, call);
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::View(view) => self.history.on_view(node, view.get()),
            Event::Spent(index) if self.budgets[*index] > 0 => self.budgets[*index] -= 1,
            Event::Spent(_) => self.is_excluded = true,
            Event::Answer(_) => self.calls.on_event(node, event),
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        self.calls.on_crash(node);
    }

    fn permuted(&self, _: &Permutation) -> Self {
        CheckError::InvalidWorld(
            "the ids inside a library's instance cannot be renamed: remove `.symmetric(..)`".into(),
        )
        .raise()
    }
}

/// The nodes of a library, their clients, and the limits on their timers.
///
/// [`Cluster::world`] turns these into an ordinary [`World`], to which you add the network, faults
/// and properties. The [crate's documentation](crate) has an example.
#[must_use]
pub struct Cluster<L: Library> {
    seeded: Seeded<L>,
    bounds: Bounds<L>,
    clients: Vec<(NodeSet, Vec<Opaque>)>,
    /// The function of [`Cluster::random_calls`].
    random_calls: Option<Box<dyn Fn(&mut Draw) -> L::Call + Send + Sync>>,
    prefix: Vec<PrefixStep<L::Message, L::Timer>>,
    /// The description of the prefix.
    beginning: String,
    forgers: Vec<(NodeSet, Forge<L::Message>)>,
    notices_broken_connections: bool,
    /// False if the properties make sense only for this number of nodes.
    pub(crate) can_grow: bool,
}

impl<L: Library> Cluster<L> {
    /// Creates a cluster of `count` nodes without clients, whose timers fire without limit.
    pub fn new(count: usize, library: L) -> Self {
        Self {
            seeded: Seeded {
                library: Arc::new(library),
                nodes: NodeSet::first(count),
                at_restart: |_| {},
                before_step: |_, _| {},
            },
            bounds: Bounds {
                budgets: Vec::new(),
                conditions: Vec::new(),
            },
            clients: Vec::new(),
            random_calls: None,
            prefix: Vec::new(),
            beginning: String::new(),
            forgers: Vec::new(),
            notices_broken_connections: false,
            can_grow: true,
        }
    }

    /// Adds a client that makes these calls in order, each at any node and at any time. Only in
    /// an [answering world](Cluster::answering_world) does the client wait for the answer to each
    /// call. In other worlds its calls may overlap.
    pub fn client(self, calls: impl IntoIterator<Item = L::Call>) -> Self {
        let nodes = self.seeded.nodes;
        self.client_at(nodes, calls)
    }

    /// As [`Cluster::client`], but the client calls only `contacts`, such as `0..2`.
    pub fn client_at(
        mut self,
        contacts: impl Into<NodeSet>,
        calls: impl IntoIterator<Item = L::Call>,
    ) -> Self {
        let calls = calls.into_iter().map(Opaque::new).collect();
        self.clients.push((contacts.into(), calls));
        self
    }

    /// As [`World::random_calls`], with the library's own calls: the seeds of a simulation draw
    /// them. The ready worlds do so without this method.
    ///
    /// ```
    /// # use quorate_hosting::prelude::*;
    /// # fn calls<L: Library<Call = u64>>(cluster: Cluster<L>) -> Cluster<L> {
    /// cluster.random_calls(|draw| draw.rng.below(10))
    /// # }
    /// ```
    pub fn random_calls(
        mut self,
        draw: impl Fn(&mut Draw) -> L::Call + Send + Sync + 'static,
    ) -> Self {
        self.random_calls = Some(Box::new(draw));
        self
    }

    /// As [`Cluster::random_calls`], unless that has been called.
    pub(crate) fn random_calls_by_default(
        self,
        draw: impl Fn(&mut Draw) -> L::Call + Send + Sync + 'static,
    ) -> Self {
        if self.random_calls.is_some() {
            return self;
        }
        self.random_calls(draw)
    }

    /// True if [`Cluster::random_calls`] has been called.
    pub(crate) fn has_random_calls(&self) -> bool {
        self.random_calls.is_some()
    }

    /// The scripted calls, and some that a seed might draw. A ready world requires that each kind
    /// among them succeeds in a simulation. A kind that is hardly ever drawn may be missing.
    pub(crate) fn typical_calls(&self) -> Vec<L::Call> {
        let mut calls = self.scripts().concat();
        if let Some(draw) = &self.random_calls {
            let clients = (0..self.clients.len().max(1)).cycle();
            calls.extend((0..TRIAL_DRAWS).zip(clients).map(|(seed, client)| {
                draw(&mut Draw {
                    rng: Rng::of_run(seed),
                    shape: Rng::of_run(!seed),
                    // No run draws more than 128 calls.
                    id: 1 + seed % 128,
                    client,
                    nodes: self.seeded.nodes,
                })
            }));
        }
        calls
    }

    /// The script of each client.
    pub(crate) fn scripts(&self) -> Vec<Vec<L::Call>> {
        let typed = |calls: &[Opaque]| calls.iter().map(|it| it.get::<L::Call>().clone()).collect();
        self.clients.iter().map(|(_, calls)| typed(calls)).collect()
    }

    /// Lets the timers that match the pattern fire at most `times` times in a run, over all nodes
    /// together. The limit does not apply while a `recovers` property is checked, but does apply to
    /// `eventually` properties. A budget that no run uses up fails the check, since it probably
    /// names the wrong timers. A simulation has no budgets.
    ///
    /// ```
    /// # use quorate_hosting::prelude::*;
    /// # #[derive(Clone, Debug, PartialEq)]
    /// # enum Timer { Election, Ping(NodeId) }
    /// # fn bound<L: Library<Timer = Timer>>(cluster: Cluster<L>) -> Cluster<L> {
    /// cluster
    ///     .timer_budget(pattern!(Timer::Election), 2)
    ///     .timer_budget(pattern!(Timer::Ping(_)), 0)
    /// # }
    /// ```
    pub fn timer_budget(mut self, timers: Pattern<L::Timer>, times: u32) -> Self {
        self.bounds.budgets.push(Budget { timers, times });
        self
    }

    /// As [`World::begins_after`], with patterns of the library's own messages and timers.
    pub fn begins_after(mut self, words: &str, steps: &[PrefixStep<L::Message, L::Timer>]) -> Self {
        words.clone_into(&mut self.beginning);
        self.prefix = steps.to_vec();
        self
    }

    /// Lets a timer fire only if `may_fire` is true of its node, that node's view and the timer.
    /// The limit does not apply while a `recovers` property is checked, but does apply to
    /// `eventually` properties. `words` states the limit as a clause, for the verdict. A simulation
    /// has no such limit.
    ///
    /// ```
    /// # use quorate_hosting::prelude::*;
    /// # fn bound<L: Library>(cluster: Cluster<L>) -> Cluster<L> {
    /// cluster.timers_fire_if("only n0 and n1 time out", |node, _view, _timer| node < NodeId(2))
    /// # }
    /// ```
    pub fn timers_fire_if(
        mut self,
        words: &str,
        may_fire: impl Fn(NodeId, &L::View, &L::Timer) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.bounds.conditions.push(Condition {
            words: words.to_owned(),
            may_fire: Box::new(may_fire),
        });
        self
    }

    /// Calls [`Library::on_disconnect`] at both ends of a connection that breaks, at any later
    /// time. The world needs `Network::Ordered`. [`World::notices_broken_connections`] says when a
    /// connection breaks, and what it loses.
    pub fn notices_broken_connections(mut self) -> Self {
        self.notices_broken_connections = true;
        self
    }

    /// Makes `nodes` Byzantine. They run no instance, and may send any of `messages` to any correct
    /// node at any time, in their own names.
    ///
    /// ```
    /// # use quorate_hosting::prelude::*;
    /// # fn lie<L: Library<Message = bool>>(cluster: Cluster<L>) -> Cluster<L> {
    /// // n3 may tell each node either value, or both.
    /// cluster.byzantine_any_of(NodeId(3), [false, true])
    /// # }
    /// ```
    pub fn byzantine_any_of(
        self,
        nodes: impl Into<NodeSet>,
        messages: impl IntoIterator<Item = L::Message>,
    ) -> Self {
        let nodes = nodes.into();
        let messages: Vec<_> = messages.into_iter().collect();
        let receivers = self.seeded.nodes.difference(nodes).iter();
        let to_one = |to| messages.iter().map(move |message| (to, message.clone()));
        let forged: Vec<_> = receivers.flat_map(to_one).collect();
        self.byzantine(nodes, move |_, _| forged.clone())
    }

    /// Makes `nodes` Byzantine. They run no instance. `forge` gets the id of such a node and the
    /// messages that were sent to it, and lists every message that the node could send next, with
    /// its receiver. The list must depend on nothing else, and must respect the library's
    /// signatures: see [`Byzantine`](quorate_checker::world::Byzantine).
    ///
    /// Name all Byzantine nodes in one call. A second call is reported when the world is checked.
    ///
    /// ```
    /// # use quorate_hosting::prelude::*;
    /// # fn lie<L: Library>(cluster: Cluster<L>) -> Cluster<L> {
    /// // n3 may pass any message that it has seen on to n0, in its own name.
    /// cluster.byzantine(NodeId(3), |_me, seen| {
    ///     seen.iter().map(|sent| (NodeId(0), sent.message.clone())).collect()
    /// })
    /// # }
    /// ```
    pub fn byzantine(
        mut self,
        nodes: impl Into<NodeSet>,
        forge: impl Fn(NodeId, &[Envelope<'_, L::Message>]) -> Vec<(NodeId, L::Message)>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        self.forgers.push((nodes.into(), Box::new(forge)));
        self
    }

    /// Seeds a bug that changes the disk from which a node restarts, such as a forgotten vote.
    /// A second call replaces the bug of the first.
    pub fn bug_at_restart(mut self, bug: fn(&mut L::Durable)) -> Self {
        self.seeded.at_restart = bug;
        self
    }

    /// Seeds a bug that changes the instance or its input before each step. A second call replaces
    /// the bug of the first.
    pub fn bug_before_step(mut self, bug: fn(&mut L::Instance, &mut Input<L>)) -> Self {
        self.seeded.before_step = bug;
        self
    }

    /// Builds a world whose properties read only the present [`views`].
    pub fn world(self, name: &str) -> LibraryWorld<L> {
        self.world_with(name, NoGhost)
    }

    /// Builds a world whose properties may also read a history variable.
    ///
    /// A world has only one assumption, and timer budgets need it. If the cluster has any, do not
    /// call `assuming` on the result.
    pub fn world_with<H: History<L>>(self, name: &str, history: H) -> LibraryWorld<L, H> {
        self.build(name, history, NoGhost)
    }

    /// Builds a world in which the ghost `calls` decides whether clients wait for answers.
    pub(crate) fn build<H: History<L>, C: Ghost<Hosted<L>>>(
        self,
        name: &str,
        history: H,
        calls: C,
    ) -> World<Hosted<L>, Observer<H, C>> {
        let nodes = self.seeded.nodes;
        let seeded = Arc::new(self.seeded);
        let library: Arc<dyn Replay> = seeded.clone();
        let bounds = Arc::new(self.bounds);
        let has_digest = L::DIGESTS_INPUTS || has_digest(&*library);
        let searched = |id| {
            let states = States::new(Arc::clone(&library), id, has_digest);
            Hosted {
                id,
                instances: Instances::Searched(Arc::new(Mutex::new(states))),
                timing: Timing::Bounded(Arc::clone(&bounds)),
            }
        };
        let machines: Vec<_> = nodes.iter().map(searched).collect();
        let unbounded = in_quiet_suffixes(&machines);
        let budgets = bounds.budgets.iter().map(|it| it.times).collect();
        let observer = Observer {
            history,
            calls,
            budgets,
            is_excluded: false,
        };
        let mut world = World::new(name, machines, observer)
            .describe(&format!(
                "{} nodes of {}",
                nodes.len(),
                std::any::type_name::<L>()
            ))
            .begins_after_wrapped(
                &self.beginning,
                &self.prefix,
                Opaque::downcast,
                Timer::of_library,
            );
        if self.notices_broken_connections {
            world = world.notices_broken_connections(Opaque::new(ConnectionBroke));
        }
        for (nodes, forge) in self.forgers {
            let library = Arc::clone(&seeded);
            world = world.byzantine(nodes, Forger { library, forge });
        }
        for (contacts, calls) in self.clients {
            world = world.client_at(contacts, calls);
        }
        if let Some(draw) = self.random_calls {
            world = world.random_calls(move |it| Opaque::new(draw(it)));
        }
        if !bounds.budgets.is_empty() || !bounds.conditions.is_empty() {
            world = world.quiet_suffix_machines(unbounded);
        }
        // The words of all that concerns only a search.
        let mut lifted = Vec::new();
        for Condition { words, .. } in &bounds.conditions {
            world = world.bounded_by(words);
            lifted.push(words.clone());
        }
        world = with_budgets(world, &bounds, &mut lifted);
        world = with_premises(world, has_digest, &mut lifted);
        let machines = move |count| live(&seeded, count);
        simulated_by(world, machines, self.can_grow, lifted)
    }
}

/// The machines of a simulation with `count` nodes, which step living instances.
fn live<L: Library>(seeded: &Seeded<L>, count: usize) -> SampledMachines<Hosted<L>> {
    let seeded = Arc::new(Seeded {
        library: Arc::clone(&seeded.library),
        nodes: NodeSet::first(count),
        ..*seeded
    });
    let machine = |id| Hosted {
        id,
        instances: Instances::Live(Arc::new(Live::new(Arc::clone(&seeded), id))),
        timing: Timing::Simulated,
    };
    let in_runs: Vec<_> = seeded.nodes.iter().map(machine).collect();
    SampledMachines {
        in_quiet_suffixes: in_quiet_suffixes(&in_runs),
        in_runs,
    }
}

/// The machines that continue from the states of these in a quiet suffix.
fn in_quiet_suffixes<L: Library>(machines: &[Hosted<L>]) -> Vec<Hosted<L>> {
    let mut quiet = machines.to_vec();
    quiet.iter_mut().for_each(|it| it.timing = Timing::Quiet);
    quiet
}

/// Names the premises of the verdict. Adds the text of the premise about the digest to `lifted`.
fn with_premises<L: Library, G: Ghost<Hosted<L>>>(
    mut world: World<Hosted<L>, G>,
    has_digest: bool,
    lifted: &mut Vec<String>,
) -> World<Hosted<L>, G> {
    let types = std::any::type_name::<(L::Call, L::Message, L::Timer, L::Durable, L::View)>();
    if types.contains("::ByDebug<") {
        world = world.rests_on("complete `Debug` output inside `ByDebug` (not audited)");
    }
    if types.contains("::asynchronous::Packet<") {
        world = world
            .rests_on("one order of tasks, whose messages leave sorted by the task's age")
            .rests_on("clocks that only the glue advances");
    }
    if has_digest {
        let premise = if L::DIGESTS_INPUTS {
            "the digest of the inputs that were not ignored (audited)"
        } else {
            "the glue's digest (audited from second lists of inputs)"
        };
        world = world.rests_on(premise);
        lifted.push(premise.to_owned());
    }
    world
}

/// Enforces the budgets of timers, and names them in the verdict. A simulation has no budgets, so
/// their assumption, bounds and `sometimes` properties are also entered in `lifted`.
fn with_budgets<L: Library, H: History<L>, C: Ghost<Hosted<L>>>(
    mut world: World<Hosted<L>, Observer<H, C>>,
    bounds: &Bounds<L>,
    lifted: &mut Vec<String>,
) -> World<Hosted<L>, Observer<H, C>> {
    if !bounds.budgets.is_empty() {
        const ASSUMED: &str = "timers keep to their budgets";
        const NOT_REPLACED: Promise = Promise {
            name: "`assuming` is not called again",
            meaning: "The assumption that bounds the timers is still in place.",
        };
        world = with_built_in(world, &[ASSUMED, NOT_REPLACED.name])
            .assuming(ASSUMED, |observer| !observer.is_excluded)
            .always(observed(NOT_REPLACED), |it| !it.ghost.is_excluded);
        lifted.push(ASSUMED.to_owned());
    }
    for (index, Budget { timers, times }) in bounds.budgets.iter().enumerate() {
        let timers = timers.text();
        let name = format!("the budget of `{timers}` timers is used up");
        let bound = format!("`{timers}` timers have a budget of {times}");
        lifted.extend([name.clone(), bound.clone()]);
        world = world
            .bounded_by(&bound)
            .sometimes(observed(&*name.leak()), move |state| {
                state.ghost.budgets[index] == 0
            });
    }
    world
}

/// Starts an instance to see whether the glue has a digest. If the start fails or needs too many
/// random draws, the answer is unknown, and the function returns true.
fn has_digest(library: &dyn Replay) -> bool {
    let start = Step {
        cause: Cause::Start(None),
        draws: vec![0; 16],
    };
    match library.replay(NodeId(0), &[&start]).0 {
        Outcome::Finished(effect) => effect.digest.is_some(),
        Outcome::Draws(_) | Outcome::Failed(_) | Outcome::Mistake(_) => true,
    }
}

/// The views of the nodes that run in a state, in the order of their ids.
pub fn views<'a, L: Library, G: Ghost<Hosted<L>>>(
    state: &Snapshot<'a, Hosted<L>, G>,
) -> impl Iterator<Item = (NodeId, &'a L::View)> + use<'a, L, G> {
    state
        .running()
        .filter_map(|(id, node)| Some((id, node.volatile.view.as_ref()?.get())))
}

/// A message that has yet to arrive, or the pending notice of a broken connection.
#[derive(Debug)]
pub struct InFlight<'a, M> {
    /// The receiver.
    pub to: NodeId,
    /// The sender. For a notice, the other end of the connection.
    pub from: NodeId,
    /// The message in the library's type, or `None` for a notice.
    pub message: Option<&'a M>,
}

/// The messages in flight in a state, and the pending notices of broken connections. On the default
/// network, which can repeat any message, these are all that were ever sent. Forged messages are
/// left out, since they arrive at once. A property that reads messages is evaluated in every state,
/// which makes the search slower.
pub fn messages<'a, L: Library, G: Ghost<Hosted<L>>>(
    state: &Snapshot<'a, Hosted<L>, G>,
) -> impl Iterator<Item = InFlight<'a, L::Message>> + use<'a, L, G> {
    state.messages().map(|sent| InFlight {
        to: sent.to,
        from: sent.from,
        message: sent.message.downcast(),
    })
}
