//! The random test of a protocol that has only a model.
//!
//! The simulation decides when each message arrives and each timer fires, and the model takes those
//! steps. So the model's properties, its specification and its random choices all apply, and a
//! failing run is a counterexample like those of a search. A fault that the model lacks does not
//! happen: a simulated node only seems to crash if its model has no crashes, and a lost message
//! stays in flight.
//!
//! If the seed draws the calls, most of these are *split runs*. A protocol is often weakest just
//! after some kind of call, such as a change of its members, and a fault at a random time seldom
//! meets that moment. A split run picks some kinds of calls. When a node has sent the messages of
//! such a call, the cluster is split before any answer can leave. Both sides then get many calls,
//! and no other fault.
//!
//! Some seeds draw a [`walk`] instead, which has no time.
//!
//! A *script*, the fixed list of requests of one of the model's clients, often stages what the
//! model is about, such as a retry or a change of the members, which the random calls may lack. So
//! every third seed follows the scripts, even if calls can be drawn.

mod walk;

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_checker_core::Network;
use quorate_checker_core::action::{Action as Move, Partition};
use quorate_checker_core::error::CheckError;
use quorate_checker_core::state::DynEnvelope;
use quorate_checker_core::tooling::{DynModel, Outputs, Run, Scaling};
use quorate_checker_core::value::{DynValue, Shared, fingerprint};
use quorate_machine::{Data, Machine, NodeId, NodeSet, Outbox, State};
use serde::{Deserialize, Serialize};

use crate::Rng;
use crate::ms;
use crate::nemesis::Nemesis;
use crate::network::FAST;
use crate::plan::{Failure, Path, Plan};
use crate::schedule::{self, Action, Step};
use crate::simulation::Simulation;
use crate::tally::{Tally, kind_of};

/// The number of inputs of each node after which a run ends. Only a protocol that never falls
/// silent, or whose timers were shortened, gets that far.
const INPUTS_PER_NODE_MAX: usize = 600;
/// The number of random forged messages that are tried, to find one that changes its receiver's
/// state.
const FORGERIES_TRIED: usize = 30;
/// In one run in this many, the Byzantine nodes run no machine.
const RUNS_PER_LISTED_ATTACK: u64 = 5;
/// In one run in this many, a model with random settings keeps the declared ones.
const RUNS_PER_DECLARED: u64 = 4;
/// A time that no run reaches.
const HOUR: Duration = Duration::from_secs(3_600);

/// The random test of a model with more nodes, calls and crashes, and without its bounds.
///
/// Safety and refinement are checked after each step. Liveness is checked by the model's own fair
/// suffixes, from a few states of each run whose timers were not shortened.
#[derive(Clone, Debug)]
pub struct SimulationModel {
    model: DynModel,
    /// The same model with its scripts, if drawn calls replace them in `model`.
    scripted: Option<DynModel>,
    /// The most nodes that are down at once: the crashes of one round.
    down_max: usize,
}

impl SimulationModel {
    /// The test of a model at this size. The model's specification is proved first.
    ///
    /// A test that finds nothing has shown nothing yet: `Check::simulate` gives the verdict.
    ///
    /// # Errors
    ///
    /// If the model is not valid, if its specification is not proved, or if it cannot have that
    /// size.
    pub fn new(model: &DynModel, size: Scaling) -> Result<Self, CheckError> {
        // The refinement check is made last, so that it never sees a step of the original, smaller
        // model.
        let scaled = model.simulation_model(size)?.for_check()?;
        let with_scripts = || model.simulation_model_with_scripts(size);
        let scripted = scaled.replaces_scripts().then(with_scripts).transpose()?;
        Ok(Self {
            // Both copies share one record of the specification's actions that were taken.
            scripted: scripted.map(|scripted| scripted.with_oracle_of(&scaled)),
            model: scaled,
            down_max: model.fault_budget().crashes as usize,
        })
    }

    /// The simulation model.
    pub fn model(&self) -> &DynModel {
        &self.model
    }

    /// Runs one seed, and passes the finished run to `look`.
    pub fn with_run<T>(&self, seed: u64, look: impl FnOnce(&Run) -> T) -> T {
        self.with_part_of_run(seed, &|_| true, look)
    }

    /// Runs the steps of a seed's schedule that `is_kept`, and passes the finished run to `look`.
    fn with_part_of_run<T>(
        &self,
        seed: u64,
        is_kept: &dyn Fn(usize) -> bool,
        look: impl FnOnce(&Run) -> T,
    ) -> T {
        if self.is_walk(seed) {
            look(&walk::walk(self.begin(seed), seed))
        } else {
            look(&self.drive(seed, is_kept).lock().run)
        }
    }

    /// The run of a seed, before its first step. In some runs the Byzantine nodes send only what
    /// the model lists for them, so that the others must get on without their help.
    fn begin(&self, seed: u64) -> Run {
        let declared = self.model_of(seed);
        let keeps_settings = fingerprint(&("declared", seed)).is_multiple_of(RUNS_PER_DECLARED);
        let drawn = (!keeps_settings).then(|| declared.with_drawn_settings(seed));
        let model = drawn.flatten().unwrap_or_else(|| declared.clone());
        let mut rng = Rng::of_run(fingerprint(&("attacker", seed)));
        if rng.one_in(RUNS_PER_LISTED_ATTACK) {
            Run::new(model)
        } else {
            Run::attacked(model, rng)
        }
    }

    /// The model in which this seed runs.
    fn model_of(&self, seed: u64) -> &DynModel {
        let scripted = self.scripted.as_ref().filter(|_| seed % 3 == 2);
        scripted.unwrap_or(&self.model)
    }

    /// With random calls there are fewer walks, since the split runs need their share of the seeds.
    fn is_walk(&self, seed: u64) -> bool {
        let one_in = if self.model_of(seed).draws_calls() {
            4
        } else {
            2
        };
        seed % one_in == 1
    }

    fn drive(&self, seed: u64, is_kept: &dyn Fn(usize) -> bool) -> SharedStage {
        let (steps, mut rng) = draw(seed);
        let mut driver = Driver::new(self, seed, &mut rng);
        for (place, step) in steps.iter().enumerate() {
            if is_kept(place) {
                driver.take(step);
            }
            // A step that is left out counts too, so that the others keep their calls.
            driver.next_call += u32::from(step.action == Action::Call) * driver.burst;
        }
        driver.simulation.run_for(ms(rng.any_of(&[0, 10, 300])));
        driver.stage.lock().check_liveness();
        driver.stage
    }
}

/// The schedule of a seed. Every run has `Meddle` steps, which here forge messages, reset links, or
/// deliver messages out of turn.
fn draw(seed: u64) -> (Vec<Step>, Rng) {
    let mut rng = Rng::of_run(seed);
    (schedule::draw(&mut rng.fork(), true), rng)
}

impl Plan for SimulationModel {
    fn steps(&self, seed: u64) -> usize {
        // A walk has no schedule, so only its path is shrunk.
        if self.is_walk(seed) {
            0
        } else {
            draw(seed).0.len()
        }
    }

    fn follow(
        &self,
        seed: u64,
        is_kept: &dyn Fn(usize) -> bool,
        is_explained: bool,
    ) -> Result<Tally, Failure> {
        self.with_part_of_run(seed, is_kept, |run| {
            if let Some(property) = run.violated {
                return Err(Failure {
                    seed,
                    violation: property.to_owned(),
                    log: Vec::new(),
                    path: is_explained.then(|| Path::shrunk(run)),
                });
            }
            let mut tally = Tally::default();
            tally.count_many("steps", run.path.len() as u64);
            Ok(tally)
        })
    }
}

/// A random forgery that changes its receiver, if one is soon found.
fn any_forgery(run: &Run, rng: &mut Rng) -> Option<Move> {
    let forgeries = run.forgeries();
    let mut tried = (0..FORGERIES_TRIED).filter_map(|_| rng.pick(&forgeries));
    tried.find(|forgery| run.has_effect(forgery))
}

fn is_ordered(run: &Run) -> bool {
    matches!(run.model().chosen_network(), Network::Ordered { .. })
}

/// An action that the driver has chosen.
#[derive(Clone)]
struct Chosen {
    action: Move,
    /// The number of the call that the seed draws for the action, if it draws one.
    drawn: Option<u32>,
}

/// The run of the model, which all simulated nodes share.
struct Stage {
    run: Run,
    seed: u64,
    /// Decides the protocol's own random choices.
    rng: Rng,
    /// The number of messages that were sent.
    tickets: usize,
    /// The timers that were set, by their numbers, each with the factor by which it is too slow.
    timers: Vec<(DynValue, u32)>,
    /// The factors from which each timer draws its own. Some runs let a few timers be far too late,
    /// or a timeout could always keep the protocol from doing something else.
    slowness: &'static [u32],
    timer_numbers: BTreeMap<DynValue, usize>,
    /// The actions that the driver has chosen, by their numbers.
    chosen: Vec<Chosen>,
    /// The longest delay of a timer. In a model, a timer may fire at any time. A run with a low
    /// limit lets timers overtake messages, and reaches those that are longer than a whole run.
    delay_max: Duration,
    /// The divisor of all delays. Unlike the limit, it keeps their proportions, so that each side
    /// of a split has the time to elect a leader, and can keep it.
    haste: u32,
    /// True if the timers that the model excludes never fire, so that its own liveness properties
    /// can be checked until the end of the run.
    keeps_exclusions: bool,
    inputs_left: usize,
}

impl Stage {
    /// Takes an action at a simulated node, and passes its messages and timers on.
    fn take(&mut self, action: Option<Move>, out: &mut Outbox<Actor>) {
        let Some(action) = action.filter(|_| self.inputs_left > 0) else {
            return;
        };
        self.inputs_left -= 1;
        let outputs = self.run.take_at_random(action, &mut self.rng);
        self.emit(outputs, out);
    }

    /// Like [`Stage::take`], for an action that may have become impossible.
    fn take_if_possible(&mut self, action: Move, out: &mut Outbox<Actor>) {
        let action = Some(action).filter(|action| self.run.is_possible(action));
        self.take(action, out);
    }

    /// Like [`Stage::take_if_possible`], for the call that the seed draws with this number.
    fn take_drawn(&mut self, action: Move, number: u32, out: &mut Outbox<Actor>) {
        if self.inputs_left > 0 {
            self.inputs_left -= 1;
            let outputs = self
                .run
                .take_drawn(action, self.seed, number, &mut self.rng);
            self.emit(outputs, out);
        }
    }

    fn emit(&mut self, outputs: Outputs, out: &mut Outbox<Actor>) {
        for sent in outputs.sent {
            out.send(sent.to, self.ticket(sent));
        }
        for timer in outputs.timers {
            if self.keeps_exclusions && self.run.model().excludes(&timer) {
                continue;
            }
            let next = self.timers.len();
            let number = *self.timer_numbers.entry(timer.clone()).or_insert(next);
            if number == next {
                self.timers.push((timer, self.rng.any_of(self.slowness)));
            }
            out.set_timer(number);
        }
    }

    fn ticket(&mut self, sent: Shared<DynEnvelope>) -> Ticket {
        self.tickets += 1;
        Ticket {
            number: self.tickets,
            sent: Some(sent),
        }
    }

    /// Checks liveness, unless timers were shortened. A timeout that doubles could then have grown
    /// far beyond what the length of the run permits, and beyond any guaranteed time.
    fn check_liveness(&mut self) {
        if self.has_real_delays() {
            self.run.check_liveness();
        }
    }

    fn has_real_delays(&self) -> bool {
        self.delay_max == HOUR && self.haste == 1
    }

    /// One of the possible actions that are wanted, if there is any.
    fn any(&mut self, is_wanted: impl Fn(&Move) -> bool) -> Option<Move> {
        let possible = self.run.possible(is_wanted);
        self.rng.pick(&possible)
    }
}

#[derive(Clone)]
struct SharedStage(Arc<Mutex<Stage>>);

impl SharedStage {
    fn lock(&self) -> MutexGuard<'_, Stage> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The stand-in for a message of the model on the simulated network.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Ticket {
    number: usize,
    /// The simulated network encodes a ticket only to count its bytes, and decodes none.
    #[serde(skip)]
    sent: Option<Shared<DynEnvelope>>,
}

impl Data for Ticket {}

/// Prints the message, by whose beginning the nemesis tells its kind.
impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sent.iter().try_for_each(|sent| sent.message.fmt(f))
    }
}

/// The stand-in for a node of the model. Unlike a real machine it has no state of its own, and is
/// not pure: each of its inputs is a step of the shared [`Stage`].
#[derive(Clone)]
struct Actor {
    me: NodeId,
    stage: SharedStage,
}

impl fmt::Debug for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.me)
    }
}

impl PartialEq for Actor {
    fn eq(&self, other: &Self) -> bool {
        self.me == other.me
    }
}

impl Eq for Actor {}

impl Hash for Actor {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.me.hash(state);
    }
}

impl Machine for Actor {
    /// The number of an action that the driver has chosen.
    type Call = usize;
    type Message = Ticket;
    /// The number of a timer.
    type Timer = usize;
    type Event = ();
    /// True once the node has booted.
    type Durable = bool;
    type Volatile = ();

    fn boot(&self, has_booted: &mut bool, out: &mut Outbox<Self>) {
        let mut stage = self.stage.lock();
        let is_first = !std::mem::replace(has_booted, true);
        // The node may be up in the model: in the initial state, or if it could not crash there.
        let mut sent = if is_first {
            stage.run.first_messages()
        } else {
            Vec::new()
        };
        sent.retain(|envelope| envelope.from == self.me);
        let outputs = Outputs {
            sent,
            timers: stage.run.timers(self.me),
        };
        stage.emit(outputs, out);
        let restart =
            stage.any(|action| matches!(action, Move::Restart { node, .. } if *node == self.me));
        stage.take(restart, out);
    }

    fn on_call(&self, _: &mut State<Self>, number: usize, out: &mut Outbox<Self>) {
        let mut stage = self.stage.lock();
        let Chosen { action, drawn } = stage.chosen[number].clone();
        match drawn {
            Some(drawn) => stage.take_drawn(action, drawn, out),
            None => stage.take_if_possible(action, out),
        }
    }

    fn on_message(&self, _: &mut State<Self>, _: NodeId, ticket: Ticket, out: &mut Outbox<Self>) {
        let mut stage = self.stage.lock();
        let sent = ticket.sent.expect("no ticket is decoded");
        // A Byzantine node keeps no order.
        let byzantine = stage.run.model().faults.byzantine;
        if !is_ordered(&stage.run) || byzantine.contains(sent.from) || byzantine.contains(sent.to) {
            return stage.take_if_possible(Move::Deliver(sent), out);
        }
        // On an ordered link, only the oldest message can arrive.
        let link = (sent.from, sent.to);
        let delivery = stage
            .any(|action| matches!(action, Move::Deliver(head) if (head.from, head.to) == link));
        stage.take(delivery, out);
    }

    fn on_timer(&self, _: &mut State<Self>, number: usize, out: &mut Outbox<Self>) {
        let mut stage = self.stage.lock();
        let node = self.me;
        let timer = stage.timers[number].0.clone();
        // The timer may have been cancelled.
        stage.take_if_possible(Move::Fire { node, timer }, out);
        // The model may have held the timer back, for an assumption or a full link.
        if stage.inputs_left > 0 && stage.run.timers(node).contains(&stage.timers[number].0) {
            out.set_timer(number);
        }
    }

    fn delay(&self, number: &usize) -> Range<Duration> {
        let stage = self.stage.lock();
        let (timer, slowness) = &stage.timers[*number];
        let real = stage.run.delay(self.me, timer);
        let mut delay = real.start / stage.haste..real.end / stage.haste;
        if delay.end > stage.delay_max {
            delay = stage.delay_max / 4..stage.delay_max;
        }
        // Without any delay, time could stand still.
        delay.start.max(ms(1)) * *slowness..delay.end * *slowness
    }
}

/// Follows a schedule in a model.
struct Driver {
    stage: SharedStage,
    simulation: Simulation<Actor>,
    nemesis: Nemesis,
    /// Only one call in this many is made. A short script would otherwise end before the faults.
    calls_one_in: u64,
    /// The number of the next call that the seed draws, if the model has random calls.
    next_call: u32,
    /// The number of such calls that one step of the schedule makes.
    burst: u32,
    is_split_run: bool,
    /// The present split lasts until the call with this number.
    split_until: u32,
    /// Only one crash in this many happens in the model, whose budget is soon used up.
    crashes_one_in: u64,
    down_max: usize,
}

impl Driver {
    fn new(plan: &SimulationModel, seed: u64, rng: &mut Rng) -> Self {
        let model = plan.model_of(seed);
        let nodes = NodeSet::first(model.len());
        let is_split_run = model.draws_calls() && rng.below(5) < 3;
        let mut stage = Stage {
            run: plan.begin(seed),
            seed,
            rng: rng.fork(),
            tickets: 0,
            timers: Vec::new(),
            slowness: if rng.one_in(3) { &[1, 1, 30] } else { &[1] },
            timer_numbers: BTreeMap::new(),
            chosen: Vec::new(),
            delay_max: rng.any_of(&[ms(40), ms(300), HOUR, HOUR]),
            haste: 1,
            keeps_exclusions: false,
            inputs_left: INPUTS_PER_NODE_MAX * nodes.len(),
        };
        if is_split_run {
            stage.slowness = &[1];
            stage.delay_max = HOUR;
            stage.haste = rng.any_of(&[1, 2, 4, 4, 8]);
        }
        stage.keeps_exclusions = stage.has_real_delays() && fingerprint(&seed).is_multiple_of(2);
        let stage = SharedStage(Arc::new(Mutex::new(stage)));
        let mut simulation = Simulation::new([], FAST, seed);
        simulation.jitter = ms(rng.any_of(&[1, 5, 50, 200]));
        let nemesis = Nemesis::new(&mut simulation, nodes, NodeSet::EMPTY, None, rng.fork());
        simulation.start_all(nodes.iter().map(|me| Actor {
            me,
            stage: stage.clone(),
        }));
        Self {
            stage,
            simulation,
            nemesis,
            calls_one_in: rng.any_of(&[1, 1, 2, 6]),
            next_call: 0,
            burst: if is_split_run { 3 } else { 1 },
            is_split_run,
            split_until: 0,
            down_max: plan.down_max,
            crashes_one_in: rng.any_of(&[1, 1, 3]),
        }
    }

    /// Runs until the time of the step, and takes it.
    fn take(&mut self, step: &Step) {
        if self.stage.lock().run.violated.is_some() {
            return;
        }
        self.simulation.run_until(step.at, |_, _, ()| ());
        let is_fault = !matches!(step.action, Action::Call | Action::Retry | Action::Meddle);
        if is_fault && self.next_call < self.split_until {
            return;
        }
        let rng = &mut step.rng.clone();
        let victim = self.nemesis.victim(rng);
        // A model has no operator, so those steps restart nodes in the midst of calls.
        let is_restart = matches!(step.action, Action::Operate | Action::LoseDisk);
        let action = if is_restart {
            Action::Restart
        } else {
            step.action
        };
        if action == Action::Call && self.stage.lock().run.model().draws_calls() {
            let numbers = self.next_call..self.next_call + self.burst;
            return numbers.for_each(|number| self.make_drawn_call(number, rng));
        } else if matches!(action, Action::Call | Action::Retry) {
            return self.choose(self.any_call(rng), None);
        } else if action == Action::Meddle {
            return self.choose(self.meddling(rng), None);
        } else if matches!(action, Action::Crash | Action::Restart) {
            self.crash_in_model(victim, rng);
        } else if action == Action::Heal {
            if rng.one_in(4) {
                self.stage.lock().check_liveness();
            }
            self.drain_ordered_links();
        }
        self.nemesis
            .inject(&mut self.simulation, action, victim, rng);
    }

    /// The next call of a random client, unless this step is one of those that make none. The
    /// client is drawn before its node, or one that may call any node would make most calls.
    fn any_call(&self, rng: &mut Rng) -> Option<Move> {
        let client_of = |action: &Move| {
            if let Move::Call { client, .. } | Move::Retry { client, .. } = action {
                Some(*client)
            } else {
                None
            }
        };
        let calls = self
            .stage
            .lock()
            .run
            .possible(|action| client_of(action).is_some());
        let by_client = calls.chunk_by(|one, next| client_of(one) == client_of(next));
        let of_client = rng.pick(&by_client.collect::<Vec<_>>())?;
        rng.pick(of_client)
            .filter(|_| rng.one_in(self.calls_one_in))
    }

    /// Makes the call that the seed draws with this number, and may split the cluster after it. The
    /// call goes to the nemesis's victim, which is often the leader: others may only refuse.
    fn make_drawn_call(&mut self, number: u32, rng: &mut Rng) {
        let calls = self.stage.lock().run.drawn_calls(number);
        let victim = self.nemesis.victim(rng);
        let at_victim = calls
            .iter()
            .find(|call| call.node() == Some(victim))
            .cloned();
        let Some(call @ Move::Call { client, node }) = at_victim.or_else(|| rng.pick(&calls))
        else {
            return;
        };
        let messages_before = self.simulation.traffic.messages;
        self.choose(Some(call), Some(number));
        self.simulation.run_for(Duration::from_nanos(1));
        let has_sent = self.simulation.traffic.messages > messages_before;
        if self.is_split_run && has_sent && number >= self.split_until && self.splits_after(client)
        {
            self.split(node, rng);
            self.split_until = number + rng.any_of(&[24, 48, 128]);
        }
    }

    /// True if the latest call of the client is of a kind after which this run splits the cluster.
    /// The seed picks one kind in three.
    fn splits_after(&self, client: usize) -> bool {
        let stage = self.stage.lock();
        let call = stage.run.model().scripts[client].last();
        call.is_some_and(|call| fingerprint(&(stage.seed, kind_of("call", call))).is_multiple_of(3))
    }

    /// Ends all faults, and splits the cluster in two. `node` loses at least one peer.
    fn split(&mut self, node: NodeId, rng: &mut Rng) {
        let all = NodeSet::first(self.stage.lock().run.model().len());
        if let Some(lost) = rng.any_node(all.difference(node.into())) {
            self.nemesis
                .inject(&mut self.simulation, Action::Heal, node, rng);
            let side = rng.any_subset(all).union(node.into());
            self.simulation
                .partition(&Partition::Split(side.difference(lost.into())));
        }
    }

    /// May let the node crash in the model too, if the model permits that.
    fn crash_in_model(&self, node: NodeId, rng: &mut Rng) {
        let run = &mut self.stage.lock().run;
        let correct = run.model().len() - run.model().fault_budget().byzantine;
        let down = correct - run.state().running().count();
        let crash = Move::Crash(node);
        if down < self.down_max && rng.one_in(self.crashes_one_in) && run.is_possible(&crash) {
            run.take(crash, &mut |_| 0);
        }
    }

    /// Lets all that is queued on ordered links arrive. A lost message would otherwise hold up its
    /// link for ever, and nobody has sent a disconnect notification.
    fn drain_ordered_links(&mut self) {
        let mut stage = self.stage.lock();
        if is_ordered(&stage.run) {
            let queued = stage.run.state().network.clone();
            for sent in queued.iter() {
                let ticket = stage.ticket(sent.clone());
                self.simulation.inject(sent.from, sent.to, ticket);
            }
        }
    }

    /// A forged message that changes its receiver, the reset of a link, or the arrival of any
    /// message.
    fn meddling(&self, rng: &mut Rng) -> Option<Move> {
        let run = &self.stage.lock().run;
        if let Some(forgery) = any_forgery(run, rng) {
            return Some(forgery);
        }
        let breaks =
            run.possible(|action| matches!(action, Move::Reset { .. } | Move::Disconnect(..)));
        let broken = rng.pick(&breaks).filter(|_| rng.one_in(4));
        broken.or_else(|| rng.pick(&run.possible(|action| matches!(action, Move::Deliver(_)))))
    }

    /// Has an action taken at once, by its own node if it has one.
    fn choose(&mut self, action: Option<Move>, drawn: Option<u32>) {
        let Some(action) = action else {
            return;
        };
        let node = action.node().unwrap_or(NodeId(0));
        let chosen = &mut self.stage.lock().chosen;
        chosen.push(Chosen { action, drawn });
        self.simulation.submit(node, |_| chosen.len() - 1);
    }
}
