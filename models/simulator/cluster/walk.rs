//! Random walks of the served machines, in which every step is checked against its specification.
//!
//! A walk has no runtime, no sockets and no disks. So it affords large clusters, and a network that
//! is worse than any real one: a message may arrive again many terms after it was sent, and a timer
//! may fire at any time. A walk checks nothing but refinement.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use quorate_checker::variant::{Modification, handle_modified};
use quorate_machine::{Coins, Input, Machine, NodeId, NodeSet, Output, State, handle};
use quorate_server::clock::with_clock_at;
use quorate_server::served::{BuiltIn, Factory, FromSettings, Served, Visitor};
use quorate_server::settings::Cluster;
use quorate_server::settings::profile::Writes;

use super::bug::Bug;
use super::commands::{Form, Operation, Repertoire};
use super::process::Deployment as _;
use super::schedule::{Setup, id};
use super::step_checker::{SharedVerdicts, StepChecker};

/// The number of old messages that are kept for each node.
const OLD_MESSAGES_MAX: usize = 200;
/// The time at which the clocks begin. Some protocols take the time 0 for "never".
const START: Duration = Duration::from_secs(1_000_000);

/// The parameters of a walk.
#[derive(Clone, Copy, Debug)]
pub struct Walk {
    /// The protocol that the members run.
    pub protocol: BuiltIn,
    /// The number of members.
    pub members: usize,
    /// The number of steps of all members together.
    pub steps: u64,
    /// The seed of every choice.
    pub seed: u64,
    /// A bug to seed into the protocol.
    pub bug: Option<Bug>,
}

/// The result of a walk.
#[derive(Clone, Debug, Default)]
pub struct Walked {
    /// The name of the specification.
    pub specification: String,
    /// The number of steps that were checked.
    pub steps: u64,
    /// The number of calls that got a reply or a refusal.
    pub answers: u64,
    /// The number of restarts.
    pub crashes: u64,
    /// The number of old messages that arrived again.
    pub old_messages: u64,
    /// The last step and the reason, if that step does not refine.
    pub refusal: Option<String>,
}

/// The reason why a walk cannot begin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WalkError {
    /// Nothing could check the steps.
    #[error("{0} has no specification: name another protocol")]
    NoSpecification(&'static str),
    /// The protocol does not run with this number of members.
    #[error("{0}")]
    Settings(String),
}

impl Walk {
    /// Takes the walk, up to the first step that does not refine.
    ///
    /// # Errors
    ///
    /// If the protocol has no specification, or cannot have this many members.
    pub fn run(self) -> Result<Walked, WalkError> {
        super::visit_simulated(self.protocol, self)
    }
}

impl Visitor for Walk {
    type Output = Result<Walked, WalkError>;

    fn visit<M: FromSettings>(self, factory: Factory<M>) -> Self::Output {
        let profile = self.protocol.profile();
        let settings = &mut Setup::plain(profile.name, self.members, 0).settings;
        settings.snapshot_entries = Some(4);
        // The database's specification is that of agreed writes.
        settings.writes = profile.writes.map(|_| Writes::Agreed);
        let cluster = settings.cluster(&[profile]);
        let cluster = cluster.map_err(|error| WalkError::Settings(error.to_string()))?;
        let mut walker = Walker::new(self, &factory, &cluster)?;
        (0..self.members).for_each(|node| walker.boot(node));
        while walker.is_going() {
            let ms = u64::try_from(walker.now.as_millis()).unwrap_or(u64::MAX);
            with_clock_at(ms, 0, || walker.take_turn());
        }
        let verdicts = walker.verdicts.lock();
        Ok(Walked {
            steps: verdicts.steps,
            refusal: verdicts.refusal.clone(),
            ..walker.walked
        })
    }
}

struct Node<M: Served> {
    machine: M,
    checker: StepChecker<M>,
    /// `None` only before the first boot.
    state: Option<State<M>>,
    /// The timers that are set, each with the time at which it is due.
    timers: BTreeMap<M::Timer, Duration>,
    /// A sample of all messages that were ever sent to this node, with their senders.
    old_messages: Vec<(NodeId, M::Message)>,
}

struct Walker<M: Served> {
    plan: Walk,
    rng: Rng,
    /// Decides the machines' random choices, so that these do not disturb `rng`.
    coins: Coins,
    bug: Option<Arc<dyn Modification<M>>>,
    repertoire: Repertoire,
    nodes: Vec<Node<M>>,
    /// The messages in flight, each with its sender and the index of its receiver.
    network: Vec<(NodeId, usize, M::Message)>,
    /// One side of a partition.
    isolated: NodeSet,
    /// The node that has taken the last step. A leader takes the most.
    busy: usize,
    now: Duration,
    calls: u32,
    verdicts: SharedVerdicts,
    walked: Walked,
}

impl<M: Served> Walker<M> {
    fn new(plan: Walk, factory: &Factory<M>, cluster: &Cluster) -> Result<Self, WalkError> {
        let verdicts = SharedVerdicts::default();
        verdicts.lock().is_open = true;
        let node = |me: NodeId| {
            Some(Node {
                machine: factory.machine(cluster, me),
                checker: StepChecker::new(me, NodeSet::first(plan.members), &verdicts)?,
                state: None,
                timers: BTreeMap::new(),
                old_messages: Vec::new(),
            })
        };
        let nodes: Option<Vec<Node<M>>> = (0..plan.members).map(id).map(node).collect();
        let nodes = nodes.ok_or(WalkError::NoSpecification(plan.protocol.name()))?;
        Ok(Self {
            plan,
            rng: Rng::with_seed(plan.seed),
            coins: Coins::seeded(plan.seed),
            bug: plan.bug.and_then(Bug::modification),
            repertoire: factory.repertoire(cluster),
            walked: Walked {
                specification: nodes[0].checker.specification().into(),
                ..Walked::default()
            },
            nodes,
            network: Vec::new(),
            isolated: NodeSet::EMPTY,
            busy: 0,
            now: START,
            calls: 0,
            verdicts,
        })
    }

    fn is_going(&self) -> bool {
        let verdicts = self.verdicts.lock();
        verdicts.refusal.is_none() && verdicts.steps < self.plan.steps
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.rng.usize(..count) == 0
    }

    fn take_turn(&mut self) {
        let size = self.nodes.len();
        // Faults, calls and timeouts become rarer with more members and with more messages in
        // flight. Otherwise a protocol that needs many messages for a call would never finish one.
        let pace = size + self.network.len();
        let any = self.rng.usize(..size);
        if self.one_in(200 * pace) {
            let all = NodeSet::first(size).iter();
            self.isolated = all.filter(|_| self.rng.usize(..3) == 0).collect();
        } else if self.one_in(100 * pace) {
            self.walked.crashes += 1;
            let node = if self.rng.bool() { any } else { self.busy };
            self.boot(node);
        } else if self.one_in(80 * pace) {
            let timer = self.rng.choice(self.nodes[any].timers.keys()).cloned();
            timer.into_iter().for_each(|timer| self.fire(any, timer));
        } else if self.one_in(10 * pace) {
            self.call(any);
        } else if self.one_in(10) {
            self.deliver_old_message();
        } else if self.network.is_empty() || self.one_in(10 * pace + 1) {
            self.fire_next_timer();
        } else {
            let place = self.rng.usize(..self.network.len());
            let (from, to, message) = self.network.swap_remove(place);
            let is_cut = self.isolated.contains(from) != self.isolated.contains(id(to));
            if !is_cut && !self.one_in(10) {
                self.step(to, Input::Message { from, message });
            }
        }
    }

    fn boot(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let disk = node.state.take().map(|it| it.durable).unwrap_or_default();
        let (state, outputs) = node.checker.boot(&node.machine, &disk, &self.coins);
        node.state = Some(state);
        node.timers.clear();
        self.perform(at, outputs);
    }

    fn call(&mut self, at: usize) {
        // A walk has no port, and no client that could retry.
        let is_plain = |form: &&Form| !form.has_id;
        let forms: Vec<&Form> = self.repertoire.0[0].1.iter().filter(is_plain).collect();
        let (Some(form), Some(state)) = (self.rng.choice(forms), &self.nodes[at].state) else {
            return;
        };
        self.calls += 1;
        let key = self.repertoire.key(self.rng.u64(..3));
        let command = Operation::new(*form, key, self.calls).command();
        // Each call is a new client's, so that it depends on no earlier reply.
        let (number, machine) = (self.calls.into(), &self.nodes[at].machine);
        if let Ok(call) = machine.call(number, &mut M::session(number), state, command) {
            self.step(at, Input::Call(call));
        }
    }

    fn deliver_old_message(&mut self) {
        let old = self.rng.choice(&self.nodes[self.busy].old_messages);
        if let Some((from, message)) = old.cloned() {
            self.walked.old_messages += 1;
            self.step(self.busy, Input::Message { from, message });
        }
    }

    fn fire_next_timer(&mut self) {
        let nodes = self.nodes.iter().enumerate();
        let all = nodes.flat_map(|(at, it)| it.timers.iter().map(move |it| (*it.1, at, it.0)));
        if let Some((due, at, timer)) = all.min() {
            self.now = self.now.max(due);
            self.fire(at, timer.clone());
        }
    }

    fn fire(&mut self, at: usize, timer: M::Timer) {
        self.nodes[at].timers.remove(&timer);
        self.step(at, Input::Timer(timer));
    }

    fn step(&mut self, at: usize, input: Input<M>) {
        let Node {
            machine,
            checker,
            state: Some(state),
            ..
        } = &mut self.nodes[at]
        else {
            return;
        };
        let mut out = self.coins.outbox();
        checker.step(
            machine,
            state,
            input,
            &mut out,
            |state, input, out| match &self.bug {
                Some(bug) => handle_modified(machine, &**bug, state, input, out),
                None => handle(machine, state, input, out),
            },
        );
        self.busy = at;
        self.perform(at, out.drain().collect());
    }

    fn perform(&mut self, at: usize, outputs: Vec<Output<M>>) {
        for output in outputs {
            let node = &mut self.nodes[at];
            match output {
                Output::Send { to, message } => self.send(id(at), to, message),
                Output::SetTimer(timer) => {
                    let range = Machine::delay(&node.machine, &timer);
                    let width = range.end.saturating_sub(range.start);
                    let delay = range.start + width / 1024 * self.rng.u32(..1024);
                    node.timers.insert(timer, self.now + delay);
                }
                Output::CancelTimer(timer) => _ = node.timers.remove(&timer),
                Output::Event(event) => {
                    self.walked.answers += u64::from(M::call_id(&event).is_some());
                }
            }
        }
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: M::Message) {
        let Some(to) = usize::try_from(to.0)
            .ok()
            .filter(|it| *it < self.nodes.len())
        else {
            return;
        };
        // Few messages replace an old one, so that some outlive many terms.
        let is_full = self.nodes[to].old_messages.len() == OLD_MESSAGES_MAX;
        if !is_full || self.one_in(10) {
            let old = &mut self.nodes[to].old_messages;
            old.push((from, message.clone()));
            if is_full {
                old.swap_remove(self.rng.usize(..OLD_MESSAGES_MAX));
            }
        }
        self.network.push((from, to, message));
    }
}
