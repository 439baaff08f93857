//! The nodes of a simulated cluster: starts, batches, datagrams and faults.
//!
//! A *batch* is one iteration of a node's event loop. An *excluded* node is one that must stay
//! down, because it has failed or its journal is damaged.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_checker::value::fingerprint;
use quorate_machine::NodeSet;
use quorate_runtime::Stop;
use quorate_runtime::journal::{FileName, JournalError, Problem};
use quorate_runtime::net::is_plain;
use quorate_server::clock::with_clock_at;
use quorate_server::member::recording::{Recorder, header_settings};
use quorate_server::member::requests::Request;
use quorate_server::served::{Leadership, Limit, MachineStatus, Progress};
use quorate_server::settings::Settings;

use super::chance::{one_in, up_to, with_tail};
use super::disk::SimulatedDisk;
use super::network::{Links, correct_checksum, flip_bit, readdress};
use super::process::{Boot, Process, StartError};
use super::schedule::{Action, Crash, Damage, Link, address, id};
use super::{ALONE, Bug, Event, Phase, Simulation, Violation};
use crate::lasting_cuts::dispensable;

/// The longest time for which a member runs alone before the others start.
const ALONE_MAX: Duration = Duration::from_secs(20);
/// The time for which a node stays down after its disk has failed.
const DOWNTIME: Duration = Duration::from_millis(100);
/// The true time at the start of a run, in milliseconds since 1970.
const EPOCH_MS: u64 = 1_700_000_000_000;

/// The computer on which a node runs. Its disk and its clocks outlive the node's restarts.
pub(super) struct Host {
    pub(super) disk: SimulatedDisk,
    pub(super) running: Option<Running>,
    pub(super) boots: u64,
    /// A bit of the journal was flipped.
    bit_flipped: bool,
    /// The node stays down: it refused its damaged journal, or failed permanently.
    pub(super) excluded: bool,
    /// The amount by which the wall clock is ahead of the true time.
    clock_error_ms: i64,
    /// The time for which the monotonic clock has stood still, in all.
    stopped: Duration,
    /// The nodes that lose power during one of this node's next flushes, and for how long.
    power_cut_in_flush: Option<(NodeSet, Duration)>,
}

pub(super) struct Running {
    pub(super) process: Box<dyn Process>,
    /// The time at which the member's uptime was zero, had its clock never stopped.
    booted_at: Duration,
    pub(super) requests: VecDeque<Request>,
    /// The time of the earliest [`Event::Wake`] that is scheduled for a timer.
    pub(super) wakes_at: Option<Duration>,
    pause: Option<Pause>,
    /// At the last sample, the number of keys, and of each kind of item that gets freed.
    sampled: (usize, BTreeMap<&'static str, usize>),
}

#[derive(Clone, Copy)]
struct Pause {
    since: Duration,
    stops_clocks: bool,
}

impl Host {
    pub(super) fn new(bug: Option<Bug>) -> Self {
        Self {
            disk: SimulatedDisk::new(bug),
            running: None,
            boots: 0,
            bit_flipped: false,
            excluded: false,
            clock_error_ms: 0,
            stopped: Duration::ZERO,
            power_cut_in_flush: None,
        }
    }

    /// The readings of the clocks at the true time `now`, as [`with_clock_at`] takes them.
    fn clocks(&self, now: Duration) -> (u64, i64) {
        let monotonic_ms = EPOCH_MS + millis(now) - millis(self.stopped);
        let error_ms = self.clock_error_ms + millis(self.stopped).cast_signed();
        (monotonic_ms, error_ms)
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// A file in memory that the simulation reads at the end.
struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl io::Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let buffer = self.0.lock();
        buffer
            .map_err(|_| io::Error::other("poisoned"))?
            .extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Simulation {
    /// Starts a node, unless it is running or excluded.
    pub(super) fn start(&mut self, node: usize) {
        let host = &mut self.nodes[node];
        if host.running.is_some() || host.excluded {
            return;
        }
        host.boots += 1;
        let boots = host.boots;
        if boots > 1 && self.plan.bug == Some(Bug::NoJournal) {
            host.disk.erase();
        }
        match self.boot(node) {
            Ok(process) => {
                self.nodes[node].running = Some(Running {
                    process,
                    booted_at: self.now,
                    requests: VecDeque::new(),
                    wakes_at: None,
                    pause: None,
                    sampled: (0, BTreeMap::new()),
                });
                self.log(|| format!("n{node} starts, boot {boots}"));
                self.perform_io(node);
            }
            Err(StartError::Stopped(stop)) => self.stop(node, stop),
            Err(StartError::Journal(error)) => self.refuse_journal(node, error),
        }
    }

    fn boot(&mut self, node: usize) -> Result<Box<dyn Process>, StartError> {
        let host = &self.nodes[node];
        let is_alone = self.phase == Phase::Apart;
        let mut recorder = || {
            if !self.plan.log || is_alone {
                return Ok(None);
            }
            let bytes = Arc::new(Mutex::new(Vec::new()));
            self.recordings.push(Arc::clone(&bytes));
            let settings = Settings {
                id: Some(node as u64),
                ..self.setup.settings.clone()
            };
            let began = u64::try_from(self.now.as_micros()).unwrap_or(u64::MAX);
            let recorder = header_settings(&settings)
                .and_then(|header| Recorder::begin(SharedBuffer(bytes), header, began));
            recorder.map(Some).map_err(Stop::Recording)
        };
        let boot = Boot {
            setup: &self.setup,
            cluster: &self.cluster,
            node: id(node),
            disk: host.disk.clone(),
            seed: fingerprint(&(self.plan.seed, node, host.boots)),
            bug: self.plan.bug,
            is_alone,
            recorder: &mut recorder,
            tally: &self.observed,
        };
        let (ms, error_ms) = host.clocks(self.now);
        with_clock_at(ms, error_ms, || self.deployment.start(boot))
    }

    /// Handles a journal that does not open. This is a violation, unless a fault explains it.
    fn refuse_journal(&mut self, node: usize, error: JournalError) {
        if let Problem::Damaged { offset, how } = &error.problem
            && self.nodes[node].bit_flipped
        {
            let name = error.path.file_name().and_then(|name| name.to_str());
            if self.plan.bug == Some(Bug::DamageCut)
                && let Some(name) = name.and_then(FileName::parse)
            {
                self.nodes[node].disk.truncate(name, *offset);
                self.nodes[node].bit_flipped = false;
                return self.start(node);
            }
            self.log(|| format!("n{node} refuses its journal: {how}"));
            self.tally.count("damaged journals refused");
            self.nodes[node].excluded = true;
        } else if let Problem::Unwritable(_) = error.problem {
            self.stop(node, Stop::Disk(error));
        } else {
            self.violation = Some(Violation::Stopped(error.to_string()));
        }
    }

    /// Runs a batch of a node, unless it is down or paused.
    pub(super) fn run_batch(&mut self, node: usize) {
        let host = &mut self.nodes[node];
        let (ms, error_ms) = host.clocks(self.now);
        let Some(running) = host.running.as_mut().filter(|it| it.pause.is_none()) else {
            return;
        };
        let now = self.now.saturating_sub(running.booted_at);
        let ran = with_clock_at(ms, error_ms, || {
            running.process.run_batch(now, &mut running.requests)
        });
        let others = running.process.differing();
        match ran {
            // Unless a bug is seeded, this is a false alarm, which would stop a member.
            Ok(()) if !others.is_empty() => {
                let alarm = format!("n{node} finds that it has applied other data than {others}");
                self.violation = Some(Violation::Stopped(alarm));
            }
            Ok(()) => self.perform_io(node),
            Err(stop) => self.stop(node, stop),
        }
    }

    /// Performs the I/O that a batch started: the disk, the timer, datagrams and replies.
    fn perform_io(&mut self, node: usize) {
        let boot = self.nodes[node].boots;
        let Some(running) = &mut self.nodes[node].running else {
            return;
        };
        let activity = running
            .process
            .begin_io(self.now.saturating_sub(running.booted_at));
        let soon = self.now + Duration::from_micros(1);
        let due = (running.booted_at + activity.due).max(soon);
        // A new wake-up event is needed only if no earlier one is scheduled.
        let wakes_at = Some(due).filter(|at| running.wakes_at.is_none_or(|earlier| *at < earlier));
        running.wakes_at = wakes_at.or(running.wakes_at);
        if activity.begins_flush {
            let time = self.flush_time(node);
            self.schedule(time, Event::Flushed { node, boot });
            self.cut_power_in_flush(node, time);
        }
        if activity.begins_snapshot {
            self.tally.count("snapshots of journals");
            let time = self.flush_time(node) * 4;
            self.schedule(time, Event::SnapshotWritten { node, boot });
        }
        if activity.sends_early {
            // Early outputs leave with the next batch, which must not wait for another event.
            self.schedule(Duration::from_micros(1), Event::Wake { node, boot });
        }
        if let Some(at) = wakes_at {
            self.schedule(at.saturating_sub(self.now), Event::Wake { node, boot });
        }
        for (datagram, to) in activity.sent {
            if let Some(to) = (0..self.nodes.len()).find(|other| address(*other) == to) {
                self.send(node, to, datagram);
            }
        }
        self.take_replies(node);
    }

    /// Cuts the power during a flush that has just begun and takes `time`, if a step has asked for
    /// that. The cut prefers a flush that it can tear, because few flushes are so long.
    fn cut_power_in_flush(&mut self, node: usize, time: Duration) {
        let Some((nodes, lasts)) = self.nodes[node].power_cut_in_flush else {
            return;
        };
        let mut rng = self.rng(("power", node, millis(self.now)));
        if self.phase == Phase::Faults && (self.nodes[node].disk.can_tear() || one_in(&mut rng, 16))
        {
            self.nodes[node].power_cut_in_flush = None;
            self.tally.count("power cuts in a flush");
            let how = Crash::PowerCut;
            let crash = Event::Step(Action::Crash { nodes, how, lasts });
            self.schedule(up_to(&mut rng, time), crash);
        }
    }

    fn flush_time(&self, node: usize) -> Duration {
        if self.phase != Phase::Faults {
            return Duration::from_micros(100);
        }
        let mut rng = self.rng(("flush", node, millis(self.now)));
        with_tail(&mut rng, self.setup.flush_time, 16, 20)
    }

    fn send(&mut self, from: usize, to: usize, datagram: Vec<u8>) {
        self.tally.count("datagrams");
        // The secrets of a session are not drawn from the seed, so only a packet's length repeats.
        let content = is_plain(&datagram).then_some(&datagram);
        let sent = (self.now, from, to, datagram.len(), content);
        self.digest = fingerprint(&(self.digest, sent));
        let delay = match self.links.state(from, to, self.now) {
            Some(Link::Cut) => return self.tally.count("datagrams cut off"),
            Some(Link::Slow(delay)) => {
                self.tally.count("datagrams on slow links");
                delay
            }
            None => Duration::ZERO,
        };
        let turn = self.links.turn(from, to, self.now);
        let mut rng = self.rng((from, to, turn));
        if self.phase != Phase::Faults {
            let delay = delay + self.latency + up_to(&mut rng, Duration::from_millis(1));
            let delay = self.links.in_order(from, to, self.now, delay);
            return self.schedule(delay, Event::Arrival { from, to, datagram });
        }
        let [
            is_lost,
            is_delayed,
            is_duplicated,
            is_corrupted,
            is_misrouted,
        ] = Damage::ALL.map(|fault| {
            let happens = rng.u32(..1_000) < self.damage_per_thousand[fault as usize];
            if happens {
                self.tally.count(fault.name());
            }
            happens
        });
        if is_lost {
            return;
        }
        let mut delay = delay + self.setup.latency;
        if is_delayed {
            delay += up_to(&mut rng, Duration::from_secs(1));
        }
        let mut datagram = datagram;
        if is_duplicated {
            let delay = delay + with_tail(&mut rng, self.setup.jitter, 2, 50);
            let datagram = datagram.clone();
            self.schedule(delay, Event::Arrival { from, to, datagram });
        }
        if is_corrupted {
            flip_bit(&mut datagram, rng.usize(..));
            if self.plan.bug == Some(Bug::ChecksumUnchecked) {
                correct_checksum(&mut datagram);
            }
        }
        let mut to = to;
        if is_misrouted {
            to = rng.usize(..self.nodes.len());
            if self.plan.bug == Some(Bug::ReceiverUnchecked) {
                readdress(&mut datagram, to as u64);
            }
        }
        let delay = delay + with_tail(&mut rng, self.setup.jitter, 16, 10);
        self.schedule(delay, Event::Arrival { from, to, datagram });
    }

    pub(super) fn receive(&mut self, from: usize, to: usize, datagram: Vec<u8>) {
        if let Some(running) = &mut self.nodes[to].running
            && running.process.deliver(datagram, address(from))
        {
            self.run_batch(to);
        }
    }

    /// Handles a node that has stopped itself. This is a violation, unless the node's disk failed.
    fn stop(&mut self, node: usize, stop: Stop) {
        match stop {
            Stop::Disk(error) => {
                self.log(|| format!("n{node} stops: {error}"));
                self.tally.count("disk failures");
                self.crash(node, Crash::PowerCut);
                self.schedule(DOWNTIME, Event::Start { node });
            }
            Stop::Invariant(_) | Stop::Socket(_) | Stop::Recording(_) | Stop::Panic(_) => {
                self.violation = Some(Violation::Stopped(format!("n{node}: {stop}")));
            }
        }
    }

    /// Stops a node at once.
    pub(super) fn crash(&mut self, node: usize, crash: Crash) {
        let mut rng = self.rng(("crash", node, self.nodes[node].boots));
        let host = &mut self.nodes[node];
        if let Some(running) = host.running.take() {
            for (name, count) in running.process.events().iter() {
                self.tally.count_many(&format!("event {name}"), count);
            }
        }
        match crash {
            Crash::PowerCut => host.disk.lose_power(&mut rng),
            Crash::Kill => host.disk.write_back(),
        }
        self.take_replies(node);
    }

    /// Carries out a step.
    pub(super) fn act(&mut self, action: Action) {
        if !matches!(action, Action::Call(_)) {
            self.log(|| action.to_string());
        }
        match action {
            Action::Call(call) => self.call_as_scheduled(call),
            Action::Operator { node, command } => {
                let reply = self.submit(node, command);
                self.operator_replies.push(reply);
                self.run_batch(node);
            }
            Action::Links {
                from,
                to,
                state,
                lasts,
            } => {
                for from in self.among(from) {
                    for to in self.among(to) {
                        self.links.set(from, to, state, self.now + lasts);
                    }
                }
            }
            Action::Datagrams {
                fault,
                per_thousand,
            } => self.damage_per_thousand[fault as usize] = per_thousand,
            Action::Crash { nodes, how, lasts } => {
                for node in self.among(nodes) {
                    if self.nodes[node].running.is_some() {
                        self.tally.count(match how {
                            Crash::PowerCut => "power cuts",
                            Crash::Kill => "kills",
                        });
                        self.crash(node, how);
                        self.schedule(lasts, Event::Start { node });
                    }
                }
            }
            Action::PowerCutInFlush { node, nodes, lasts } => {
                self.nodes[node].power_cut_in_flush = Some((nodes, lasts));
            }
            Action::Pause {
                node,
                stops_clocks,
                lasts,
            } => self.pause(node, stops_clocks, lasts),
            Action::Clock { node, error_ms } => {
                self.tally.count("clocks set");
                self.set_clock(node, error_ms);
            }
            Action::DiskFailure { node } => self.nodes[node].disk.fail_next_write(),
            Action::BitFlip { node } => {
                let is_first = !self
                    .nodes
                    .iter()
                    .any(|host| host.bit_flipped || host.excluded);
                let mut rng = self.rng(("flip", node));
                self.nodes[node].bit_flipped |=
                    is_first && self.nodes[node].disk.flip_bit(&mut rng);
            }
        }
    }

    fn among(&self, nodes: NodeSet) -> Vec<usize> {
        let all = 0..self.nodes.len();
        all.filter(|node| nodes.contains(id(*node))).collect()
    }

    pub(super) fn set_clock(&mut self, node: usize, error_ms: i64) {
        self.nodes[node].clock_error_ms = error_ms;
        let (least, most) = self.clock_errors_ms;
        self.clock_errors_ms = (least.min(error_ms), most.max(error_ms));
    }

    fn pause(&mut self, node: usize, stops_clocks: bool, lasts: Duration) {
        let boot = self.nodes[node].boots;
        let running = self.nodes[node].running.as_mut();
        let Some(running) = running.filter(|it| it.pause.is_none()) else {
            return;
        };
        running.pause = Some(Pause {
            since: self.now,
            stops_clocks,
        });
        if stops_clocks {
            self.tally.count("pauses with clocks");
        } else {
            self.tally.count("pauses");
            self.longest_delay = self.longest_delay.max(lasts);
        }
        self.schedule(lasts, Event::Resume { node, boot });
    }

    /// Lets a node continue, if it is paused.
    pub(super) fn resume(&mut self, node: usize) {
        let host = &mut self.nodes[node];
        let Some(running) = &mut host.running else {
            return;
        };
        let Some(pause) = running.pause.take() else {
            return;
        };
        if pause.stops_clocks {
            let missed_ms = millis(self.now.saturating_sub(pause.since));
            running.booted_at += Duration::from_millis(missed_ms);
            host.stopped += Duration::from_millis(missed_ms);
            let error_ms = host.clock_error_ms - missed_ms.cast_signed();
            self.set_clock(node, error_ms);
        }
        self.log(|| format!("n{node} continues"));
        self.run_batch(node);
    }

    /// Counts the kinds of items that members have freed since the sample at the time `last`, if
    /// some client has waited all the while.
    pub(super) fn sample_freed_items(&mut self, last: Duration) {
        let is_inside_call = self.has_call_since(last);
        for node in 0..self.nodes.len() {
            let keys = self.status(node).keys.unwrap_or(0);
            let Some(running) = &mut self.nodes[node].running else {
                continue;
            };
            // A tombstone also vanishes when its key is written again.
            let new_keys = keys.saturating_sub(std::mem::replace(&mut running.sampled.0, keys));
            let stored = running.process.stored().into_iter();
            for stored in stored.filter(|it| it.limit == Limit::Freed) {
                let before = running.sampled.1.insert(stored.name, stored.count);
                if is_inside_call && before > Some(stored.count + new_keys) {
                    let name = stored.name.replace('_', " ");
                    self.tally.count(&format!("{name} freed inside a call"));
                }
            }
        }
    }

    /// Cuts the link from one node to another until it is healed.
    pub(super) fn cut(&mut self, from: usize, to: usize) {
        self.links.set(from, to, Link::Cut, Duration::MAX);
    }

    /// Starts every node that is not excluded.
    pub(super) fn start_all(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.start(node));
    }

    /// Kills a node, which stays down for as long as it is excluded.
    pub(super) fn fail(&mut self, node: usize) {
        self.log(|| format!("n{node} fails"));
        self.nodes[node].excluded = true;
        self.crash(node, Crash::Kill);
    }

    /// The status of a node's machine, which is empty if the node is down.
    pub(super) fn status(&self, node: usize) -> MachineStatus {
        let running = self.nodes[node].running.as_ref();
        running.map(|it| it.process.status()).unwrap_or_default()
    }

    /// See [`Process::log_status`]. This is also `None` if the node is down.
    pub(super) fn log_status(&self, node: usize) -> Option<(Leadership, Progress)> {
        self.nodes[node].running.as_ref()?.process.log_status()
    }

    /// The term or the view of a node, if it runs and its protocol has such a number.
    pub(super) fn epoch(&self, node: usize) -> Option<u64> {
        self.log_status(node).map(|(leadership, _)| leadership.term)
    }

    /// Makes the terms or views of the members diverge before the run begins. Each member is
    /// started alone in turn, and about half of them get a write that they try in vain to commit.
    /// Only the contents of their disks carry over into the rest of the run.
    pub(super) fn drift_apart(&mut self) -> Result<(), Violation> {
        self.phase = Phase::Apart;
        let mut rng = self.rng("apart");
        let mut epochs = BTreeSet::new();
        for node in 0..self.nodes.len() {
            self.start(node);
            if self.epoch(node).is_some() && rng.bool() {
                let write = self.new_operation(self.repertoire.write(), self.repertoire.key(ALONE));
                self.submit(node, write.command());
                self.run_batch(node);
                self.wait(up_to(&mut rng, ALONE_MAX))?;
            }
            epochs.insert(self.epoch(node));
            self.crash(node, Crash::Kill);
            self.events.clear();
            self.now = Duration::ZERO;
        }
        self.links = Links::new(self.nodes.len());
        if epochs.len() > 1 {
            self.tally.count("starts apart");
        }
        Ok(())
    }

    /// Permanently fails a member that the protocol can do without. Returns false if no member can
    /// be spared.
    pub(super) fn fail_one_more(&mut self) -> bool {
        let dispensable = dispensable(self.plan.protocol.built_in(), self.nodes.len());
        // A member with a damaged journal is lost at its next start anyway, and two lost members
        // would be too many.
        let node = self.damaged_node();
        let node = node.unwrap_or_else(|| self.rng("failover").usize(dispensable));
        let workload = self.plan.protocol.workload();
        if workload.is_some_and(|it| !it.dispensable.contains(id(node))) {
            return false;
        }
        self.tally.count("failovers");
        self.fail(node);
        true
    }

    /// The node whose journal has a flipped bit, if there is one.
    pub(super) fn damaged_node(&self) -> Option<usize> {
        self.nodes.iter().position(|host| host.bit_flipped)
    }
}
