//! Nodes, clients and a network in one thread, ordered by simulated time.

use std::collections::BTreeMap;
use std::mem::take;
use std::ops::RangeInclusive;
use std::time::Duration;

use fastrand::Rng;
use quorate_journal::Start;
use quorate_machine::protocol::Answer;
use quorate_machine::{Machine, NodeId, NodeSet, State};

use super::host::{Harm, SharedHost, Trap};
use super::process::Process;
use crate::history::History;
use crate::partition::Partition;
use crate::totals::{Count, Totals};
use crate::violation::Violation;
use crate::workload::RequestKey;

/// The time that a turn takes, apart from its flush.
const TURN_TIME: Duration = Duration::from_micros(50);
/// The number of turns and events after which a run is given up.
const STEPS_MAX: u64 = 2_000_000;

/// The conditions under which a cluster runs. The default has no faults.
#[derive(Clone, Debug)]
pub(super) struct Conditions {
    pub(super) partition: Partition,
    pub(super) loss_percent: u8,
    pub(super) duplication_percent: u8,
    /// The share of the messages that take up to two seconds.
    pub(super) delay_percent: u8,
    pub(super) flush_micros: RangeInclusive<u64>,
    /// The argument of `Journal::set_growth`.
    pub(super) growth_bytes: u64,
    /// The longest time until a journal's snapshot runs.
    pub(super) snapshot_delay: Duration,
    /// The longest time until a node that has crashed is started. If none, it stays down.
    pub(super) downtime: Option<Duration>,
    /// The longest pause of a client between two bursts of requests.
    pub(super) client_pause: Duration,
    /// The time after which a client leaves its request open, and makes another one.
    pub(super) client_patience: Option<Duration>,
}

impl Default for Conditions {
    fn default() -> Self {
        Self {
            partition: Partition::default(),
            loss_percent: 0,
            duplication_percent: 0,
            delay_percent: 0,
            flush_micros: 100..=2000,
            growth_bytes: 1 << 20,
            snapshot_delay: Duration::from_millis(10),
            downtime: None,
            client_pause: Duration::from_millis(20),
            client_patience: None,
        }
    }
}

enum Event {
    Deliver {
        from: NodeId,
        to: NodeId,
        bytes: Vec<u8>,
    },
    /// The client makes a request, unless a later `Call` has replaced this one.
    Call {
        client: usize,
        generation: u64,
    },
    Answer(RequestKey, Answer<String>),
    Restart(NodeId),
}

pub(super) struct Node {
    pub(super) host: SharedHost,
    process: Box<dyn Process>,
    /// The end of the node's turn or pause. The effects of a turn are computed at its beginning.
    busy_until: Duration,
    snapshot_at: Option<Duration>,
    /// The end of a slow period of the disk, and the longest flush until then.
    pub(super) slow_disk: Option<(Duration, u64)>,
    /// The number of messages that the node has sent since the last fault.
    pub(super) sent: u64,
}

struct Client {
    contacts: Vec<NodeId>,
    /// The node of the last request, unless that has ended without a reply.
    preferred: Option<NodeId>,
    /// The number of requests that the client has completed.
    position: usize,
    /// The number of [`Event::Call`]s so far, of which only the last counts.
    generation: u64,
    /// The number of the request for which the client waits.
    awaited: Option<usize>,
}

/// A simulated cluster with busy clients, for a test that injects its own faults. See
/// [`Simulation::cluster`](super::Simulation::cluster).
pub struct Cluster {
    pub(super) rng: Rng,
    pub(super) now: Duration,
    pub(super) conditions: Conditions,
    pub(super) history: History,
    pub(super) totals: Totals,
    nodes: Vec<Node>,
    clients: Vec<Client>,
    /// The future events, by their time and then by the order in which they were scheduled.
    queue: BTreeMap<(Duration, u64), Event>,
    scheduled: u64,
    steps: u64,
}

impl Cluster {
    pub(super) fn new(
        rng: Rng,
        history: History,
        contacts: Vec<NodeSet>,
        processes: Vec<(SharedHost, Box<dyn Process>)>,
    ) -> Self {
        let members = NodeSet::first(processes.len());
        let node = |(host, process)| Node {
            host,
            process,
            busy_until: Duration::ZERO,
            snapshot_at: None,
            slow_disk: None,
            sent: 0,
        };
        let client = |contacts: NodeSet| Client {
            contacts: contacts.iter().filter(|id| members.contains(*id)).collect(),
            preferred: None,
            position: 0,
            generation: 0,
            awaited: None,
        };
        Self {
            rng,
            now: Duration::ZERO,
            conditions: Conditions::default(),
            history,
            totals: Totals::default(),
            nodes: processes.into_iter().map(node).collect(),
            clients: contacts.into_iter().map(client).collect(),
            queue: BTreeMap::new(),
            scheduled: 0,
            steps: 0,
        }
    }

    /// Bootstraps the nodes, and starts the clients.
    pub(super) fn begin(&mut self) -> Result<(), Violation> {
        for id in self.ids() {
            self.start(id, Start::Bootstrap)?;
        }
        for client in 0..self.clients.len() {
            self.schedule_call(client, Duration::ZERO);
        }
        Ok(())
    }

    /// Lets simulated time pass.
    ///
    /// # Errors
    ///
    /// If a node stops by itself or recovers a wrong state, or if a property is violated.
    pub fn run_for(&mut self, time: Duration) -> Result<(), Violation> {
        let end = self.now + time;
        loop {
            let turn = (0..)
                .map(NodeId)
                .zip(&self.nodes)
                .filter_map(|(id, node)| Some((node.next_work()?.max(self.now), id)))
                .min()
                .filter(|(at, _)| *at <= end);
            let until = turn.map_or(end, |(at, _)| at);
            if let Some(next) = self
                .queue
                .first_entry()
                .filter(|next| next.key().0 <= until)
            {
                self.now = next.key().0;
                let event = next.remove();
                let is_visible = !matches!(event, Event::Deliver { .. });
                self.handle(event)?;
                if is_visible && self.history.is_watch_due() {
                    self.watch()?;
                }
            } else if let Some((at, id)) = turn {
                self.now = at;
                self.work(id)?;
                if self.history.is_watch_due() {
                    self.watch()?;
                }
            } else {
                self.now = end;
                return Ok(());
            }
            self.steps += 1;
            if self.steps >= STEPS_MAX {
                return Err(Violation::Restless(self.steps));
            }
        }
    }

    /// Makes every flush of every node take this long.
    pub fn set_flush_time(&mut self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.conditions.flush_micros = micros..=micros;
    }

    /// Kills a node after its current turn.
    pub fn kill(&mut self, id: NodeId) {
        self.crash(id, Harm::Kill);
    }

    /// The state of a node after its current turn, if it is running and its machine is an `M`.
    pub fn state<M: Machine>(&self, id: NodeId) -> Option<&State<M>> {
        let node = self.nodes.get(usize::try_from(id.0).ok()?)?;
        node.process.state()?.downcast_ref()
    }

    /// The number of requests that each client has completed.
    pub fn completed(&self) -> Vec<usize> {
        self.clients.iter().map(|client| client.position).collect()
    }

    /// Checks the replies so far against the workload's model.
    ///
    /// # Errors
    ///
    /// If the history is not linearizable or too hard to decide, or violates a property.
    pub fn check_history(&mut self) -> Result<(), Violation> {
        self.watch()?;
        self.history.check()
    }

    /// Evaluates the workload's properties.
    fn watch(&mut self) -> Result<(), Violation> {
        let nodes = self.nodes.iter().map(|node| node.process.seen());
        self.history.watch(nodes.collect())
    }

    pub(super) fn ids(&self) -> NodeSet {
        NodeSet::first(self.nodes.len())
    }

    pub(super) fn node(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[usize::try_from(id.0).expect("there are at most 64 nodes")]
    }

    pub(super) fn note(&mut self, text: String) {
        self.history.note(self.now, text);
    }

    /// A random time up to `longest`.
    pub(super) fn up_to(&mut self, longest: Duration) -> Duration {
        longest.mul_f64(self.rng.f64())
    }

    pub(super) fn crash(&mut self, id: NodeId, harm: Harm) {
        self.note(format!("{id} {}", describe(harm)));
        let now = self.now;
        let node = self.node(id);
        let mut host = node.host.lock();
        host.now = host.now.max(now);
        host.crash(harm);
        drop(host);
        self.settle(id);
    }

    pub(super) fn pause(&mut self, id: NodeId, time: Duration) {
        let end = self.now + time;
        let node = self.node(id);
        if node.process.is_running() {
            node.busy_until = node.busy_until.max(end);
            self.totals.add(Count::Pause);
            self.note(format!("{id} is paused for {time:.1?}"));
        }
    }

    /// Starts a node, unless it is running.
    pub(super) fn restart(&mut self, id: NodeId) -> Result<(), Violation> {
        if self.node(id).process.is_running() {
            return Ok(());
        }
        self.note(format!("{id} restarts"));
        self.start(id, Start::Recover)
    }

    fn start(&mut self, id: NodeId, start: Start) -> Result<(), Violation> {
        let seed = self.rng.u64(..);
        let growth = self.conditions.growth_bytes;
        self.prepare(id);
        let node = self.node(id);
        node.host.lock().is_dead = false;
        node.process.start(start, seed, growth)?;
        if node.host.lock().is_dead {
            self.totals.add(Count::CrashAtStart);
        }
        self.settle(id);
        Ok(())
    }

    /// Runs a node's turn, or its journal's snapshot if that is due.
    fn work(&mut self, id: NodeId) -> Result<(), Violation> {
        self.prepare(id);
        let now = self.now;
        let node = self.node(id);
        if node.snapshot_at.take_if(|at| *at <= now).is_some() {
            // The job locks the host, so the lock must be released first.
            let job = node.host.lock().job.take();
            job.into_iter().for_each(|job| job());
            self.totals.add(Count::Snapshot);
        } else {
            node.process.turn()?;
        }
        self.settle(id);
        Ok(())
    }

    /// Sets a host's clock and the speed of its disk, before its node runs.
    fn prepare(&mut self, id: NodeId) {
        let now = self.now;
        let usual = self.conditions.flush_micros.clone();
        let node = self.node(id);
        let mut host = node.host.lock();
        host.now = host.now.max(now) + TURN_TIME;
        host.has_output = false;
        host.flush_micros = match node.slow_disk {
            Some((until, longest)) if now < until => longest / 2..=longest,
            Some(_) | None => usual,
        };
    }

    /// Schedules the consequences of what has just happened on a host.
    fn settle(&mut self, id: NodeId) {
        let shared = self.node(id).host.clone();
        let mut host = shared.lock();
        if let Some(Trap { point, harm, .. }) = host.sprung.take() {
            self.note(format!("{id} {} at a {point:?}", describe(harm)));
        }
        self.node(id).busy_until = host.now;
        if host.is_dead || !self.node(id).process.is_running() {
            // A node that stops for an error of its disk ends its own process.
            host.crash(Harm::DiskError);
            self.node(id).process.stop();
            self.node(id).snapshot_at = None;
            if let Some(longest) = self.conditions.downtime {
                let at = host.now + self.up_to(longest);
                self.schedule(at, Event::Restart(id));
            }
        } else if host.job.is_some() && self.node(id).snapshot_at.is_none() {
            let at = host.now + self.up_to(self.conditions.snapshot_delay);
            self.node(id).snapshot_at = Some(at);
        }
        for (at, to, bytes) in take(&mut host.outbox) {
            self.node(id).sent += 1;
            self.transmit(at, id, to, &bytes);
        }
        for (key, answer) in take(&mut host.answers) {
            self.schedule(host.now, Event::Answer(key, answer));
        }
        self.totals += &take(&mut host.totals);
    }

    fn transmit(&mut self, at: Duration, from: NodeId, to: NodeId, bytes: &[u8]) {
        if !self.ids().contains(to) {
            return;
        }
        if self.conditions.partition.drops(from, to) || self.chance(self.conditions.loss_percent) {
            return self.totals.add(Count::DroppedMessage);
        }
        let is_duplicated = self.chance(self.conditions.duplication_percent);
        self.totals
            .add_many(Count::DuplicatedMessage, is_duplicated.into());
        for _ in 0..=u8::from(is_duplicated) {
            let is_delayed = self.chance(self.conditions.delay_percent);
            self.totals
                .add_many(Count::DelayedMessage, is_delayed.into());
            let latency = self.up_to(Duration::from_millis(if is_delayed { 2000 } else { 2 }));
            let bytes = bytes.to_vec();
            self.schedule(at + latency, Event::Deliver { from, to, bytes });
        }
    }

    fn handle(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Deliver { from, to, bytes } => self.node(to).host.deliver(from, bytes),
            Event::Call { client, generation } if generation == self.clients[client].generation => {
                self.call(client);
            }
            Event::Call { .. } => {}
            Event::Answer(key, answer) => self.answer(key, answer),
            Event::Restart(id) => self.restart(id)?,
        }
        Ok(())
    }

    fn call(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let has_given_up = client.awaited.take().is_some();
        let preferred = client
            .preferred
            .take()
            .filter(|_| !has_given_up && self.rng.u8(..4) > 0);
        let contact = preferred.or_else(|| self.rng.choice(&client.contacts).copied());
        let position = client.position;
        let Some(id) = contact.filter(|id| self.node(*id).process.is_running()) else {
            return self.schedule_call(index, Duration::from_millis(20));
        };
        let key = self.history.call(self.now, index, position, id);
        let node = self.node(id);
        let request = node.process.call(key);
        let mut host = node.host.lock();
        host.waiting.extend(request.map(|request| (key, request)));
        host.collect_answers();
        let answers = take(&mut host.answers);
        drop(host);
        for (key, answer) in answers {
            self.schedule(self.now, Event::Answer(key, answer));
        }
        self.clients[index].awaited = Some(key.number);
        self.clients[index].preferred = Some(id);
        if let Some(patience) = self.conditions.client_patience {
            self.schedule_call(index, patience);
        }
    }

    fn answer(&mut self, key: RequestKey, answer: Answer<String>) {
        let is_reply = matches!(answer, Answer::Reply(_));
        self.history.end(self.now, key, answer);
        let client = &mut self.clients[key.client];
        if client
            .awaited
            .take_if(|number| *number == key.number)
            .is_none()
        {
            return;
        }
        let longest_pause = if is_reply {
            client.position += 1;
            self.conditions.client_pause * u32::from(self.rng.u8(..3) == 0)
        } else {
            client.preferred = None;
            Duration::from_millis(100)
        };
        let pause = self.up_to(longest_pause);
        self.schedule_call(key.client, pause);
    }

    /// Schedules a client's next request, in place of any that was scheduled before.
    fn schedule_call(&mut self, client: usize, delay: Duration) {
        self.clients[client].generation += 1;
        let generation = self.clients[client].generation;
        self.schedule(self.now + delay, Event::Call { client, generation });
    }

    fn schedule(&mut self, at: Duration, event: Event) {
        self.scheduled += 1;
        self.queue.insert((at, self.scheduled), event);
    }

    fn chance(&mut self, percent: u8) -> bool {
        self.rng.u8(..100) < percent
    }
}

impl Node {
    /// The time of the next turn or snapshot, which may be in the past.
    fn next_work(&self) -> Option<Duration> {
        let input =
            (self.host.has_input.is_set() && self.process.is_running()).then_some(Duration::ZERO);
        let due = [input, self.process.next_turn(), self.snapshot_at];
        Some(due.into_iter().flatten().min()?.max(self.busy_until))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The job refers to its host, so neither would be freed.
        self.host.lock().job = None;
    }
}

fn describe(harm: Harm) -> &'static str {
    match harm {
        Harm::Kill => "is killed",
        Harm::PowerLoss => "loses power",
        Harm::DiskError => "has a disk error",
    }
}
