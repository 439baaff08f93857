//! The nodes of a simulated cluster: starts, batches, datagrams and faults.
//!
//! A *batch* is one iteration of a node's event loop. An *excluded* node is one that must stay
//! down, because it has failed or its journal is damaged.

use std::any::Any;
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, iter};

use quorate_checker::value::fingerprint;
use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::{Elections, server::Server};
use quorate_runtime::journal::{FileName, Journal, JournalError, Problem, Recovered};
use quorate_runtime::net::{SecretKey, Transport, is_plain};
use quorate_runtime::{Io, Stop};
use quorate_server::clock::with_clock_at;
use quorate_server::member::recording::{Recorder, header_settings};
use quorate_server::member::{Member, Seeds};
use quorate_server::served::{BuiltIn, Served};
use quorate_server::settings::Settings;

use super::disk::SimulatedDisk;
use super::faults::{Fault, chance, random_duration};
use super::flush::SimulatedFlush;
use super::network::{SimulatedSocket, correct_checksum, flip_bit, readdress};
use super::{ALONE, Bug, Event, Phase, Running, Simulation, Violation, address, id};
use crate::lasting_cuts::dispensable;

/// The longest time for which a member runs alone before the others start.
const ALONE_MAX: Duration = Duration::from_secs(20);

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

#[derive(Clone, Copy)]
enum Crash {
    /// Writes that were not flushed are torn.
    PowerCut,
    /// The operating system completes all writes.
    Kill,
}

impl<M: Served> Simulation<M> {
    /// Starts a node, unless it is running or excluded.
    pub(super) fn start(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        if state.running.is_some() || state.excluded {
            return;
        }
        state.boots += 1;
        let boots = state.boots;
        if boots > 1 && self.plan.bug == Some(Bug::NoJournal) {
            state.disk.erase();
        }
        match self.open_journal(node) {
            Ok((journal, durable)) => match self.boot(node, journal, durable) {
                Ok(running) => {
                    self.nodes[node].running = Some(running);
                    self.log(|| format!("n{node} starts, boot {boots}"));
                    self.perform_io(node);
                }
                Err(stop) => self.stop(node, stop),
            },
            Err(JournalError {
                problem: Problem::Damaged { offset, how },
                path,
            }) if self.nodes[node].bit_flipped => {
                let name = path.file_name().and_then(|name| name.to_str());
                if self.plan.bug == Some(Bug::DamageCut)
                    && let Some(name) = name.and_then(FileName::parse)
                {
                    self.nodes[node].disk.truncate(name, offset);
                    self.nodes[node].bit_flipped = false;
                    return self.start(node);
                }
                self.log(|| format!("n{node} refuses its journal: {how}"));
                self.tally.count("damaged journals refused");
                self.nodes[node].excluded = true;
            }
            Err(
                error @ JournalError {
                    problem: Problem::Unwritable(_),
                    ..
                },
            ) => {
                self.log(|| format!("n{node} does not start: {error}"));
                self.tally.count("disk failures");
                self.nodes[node].disk.lose_power(&mut self.rng);
                self.schedule_start(node);
            }
            Err(error) => self.violation = Some(Violation::Stopped(error.to_string())),
        }
    }

    fn open_journal(
        &mut self,
        node: usize,
    ) -> Result<(Journal<SimulatedDisk>, M::Durable), JournalError> {
        let disk = self.nodes[node].disk.clone();
        let identity = self.factory.identity(&self.cluster, id(node));
        let place = format!("n{node}").into();
        let (mut journal, durable) = if disk.is_empty() {
            let journal = Journal::create_on(disk, place, &identity)?;
            (journal, M::Durable::default())
        } else {
            let Recovered {
                journal,
                durable,
                torn_bytes,
            } = Journal::open_on::<M::Durable>(disk.clone(), place, &identity)?;
            disk.complete();
            let torn = u64::from(torn_bytes > 0);
            self.tally.count_many("torn journal ends", torn);
            (journal, durable)
        };
        journal.set_growth(self.rates.journal_growth);
        Ok((journal, durable))
    }

    fn boot(
        &mut self,
        node: usize,
        journal: Journal<SimulatedDisk>,
        durable: M::Durable,
    ) -> Result<Running<M>, Stop> {
        let identity = self.factory.identity(&self.cluster, id(node));
        let disk = self.nodes[node].disk.clone();
        let members = self.cluster.members.clone();
        let socket = SimulatedSocket::default();
        // A disk without any boot counts as new, and gets a fresh incarnation from the clock.
        let is_new = durable == M::Durable::default();
        let bug = (self.plan.bug).filter(|it| !is_new || *it != Bug::BootForgotten);
        let seed = fingerprint(&(self.plan.seed, self.nodes[node].boots));
        let mut transport = Transport::with_socket(socket, &identity, members, seed);
        // A quarter of the runs send everything in encrypted sessions, as members of
        // `quorate serve` do. The others send short messages as plain datagrams, whose checks some
        // seeded bugs switch off.
        if self.plan.bug.is_none() && self.plan.seed % 4 == 3 {
            let key = |node: NodeId| SecretKey::from_seed(&[node.0.to_le_bytes()[0]; 32]);
            let public = self
                .cluster
                .members
                .keys()
                .map(|it| (*it, key(*it).public()));
            transport = transport.with_keys(key(id(node)), public.collect());
        }
        let io = Io {
            transport,
            flush: SimulatedFlush::new(journal, disk, bug),
            recorder: self.recorder(node).map_err(Stop::Recording)?,
        };
        let seeds = Seeds {
            timer_delays: self.rng.u64(..),
            client_ids: match self.plan.bug {
                Some(Bug::ClientIdsReused) => 1_000 * node as u64,
                Some(_) | None => self.rng.u64(..),
            },
        };
        let machine = self
            .factory
            .machine(&self.cluster, id(node))
            .with_timeouts(&self.cluster);
        let mut machine = machine.expect("the simulator configures only valid timeouts");
        if self.phase == Phase::Apart
            && let Some(Server { raft, .. }) = (&mut machine as &mut dyn Any).downcast_mut()
        {
            // With PreVote, an isolated member would never raise its term.
            raft.elections = Elections::Direct;
        }
        Ok(Running {
            member: with_clock_at(self.micros(), self.nodes[node].clock_error, || {
                Member::with_machine(machine, id(node), durable, io, seeds)
            })?,
            booted_at: self.now,
            requests: VecDeque::new(),
            wakes_at: None,
            connections: 0,
        })
    }

    fn recorder(&mut self, node: usize) -> io::Result<Option<Recorder>> {
        if !self.plan.log || self.phase == Phase::Apart {
            return Ok(None);
        }
        let bytes = Arc::new(Mutex::new(Vec::new()));
        self.recordings.push(Arc::clone(&bytes));
        let settings = Settings {
            id: Some(node as u64),
            ..self.settings.clone()
        };
        Recorder::begin(
            SharedBuffer(bytes),
            header_settings(&settings)?,
            self.micros(),
        )
        .map(Some)
    }

    /// Runs a batch of a node, unless it is down or paused.
    pub(super) fn run_batch(&mut self, node: usize) {
        let clock = self.micros();
        let state = &mut self.nodes[node];
        let Some(running) = state.running.as_mut().filter(|_| !state.paused) else {
            return;
        };
        let now = self.now.saturating_sub(running.booted_at);
        let requests = &mut running.requests;
        let ran = with_clock_at(clock, state.clock_error, || {
            (running.member).run_batch(now, iter::from_fn(|| requests.pop_front()), || now)
        });
        match ran {
            Ok(_) => self.perform_io(node),
            Err(stop) => self.stop(node, stop),
        }
    }

    /// Performs the I/O that a batch started: the disk, the timer, datagrams and replies.
    fn perform_io(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        let boot = state.boots;
        let Some(running) = &mut state.running else {
            return;
        };
        let event_loop = running.member.event_loop_mut();
        let flush = &mut event_loop.io_mut().flush;
        let had_snapshot = flush.has_snapshot();
        let begins_flush = flush.begin();
        let begins_snapshot = !had_snapshot && flush.has_snapshot();
        let sends_early = begins_flush && flush.sends_early();
        let due = event_loop.wakes_at().filter(|_| event_loop.has_room());
        let sent = event_loop.io_mut().transport.socket_mut().take_sent();
        let due = due.map(|due| (running.booted_at + due).max(self.now + Duration::from_micros(1)));
        // A new wake-up event is needed only if no earlier one is scheduled.
        let wakes_at = due.filter(|at| running.wakes_at.is_none_or(|earlier| *at < earlier));
        running.wakes_at = wakes_at.or(running.wakes_at);
        if begins_flush {
            self.tally.count("flushes");
            let time = if self.has_faults() {
                self.rates.flush_time(&mut self.rng)
            } else {
                Duration::from_micros(100)
            };
            self.schedule(time, Event::Flushed { node, boot });
            if self.has_faults() && chance(&mut self.rng, self.rates.power_cut_in_flush) {
                let delay = random_duration(&mut self.rng, time);
                self.schedule(delay, Event::PowerCut { node, boot });
            }
        }
        if begins_snapshot {
            self.tally.count("snapshots");
            let time = self.rates.flush_time(&mut self.rng) * 4;
            self.schedule(time, Event::SnapshotWritten { node, boot });
        }
        if sends_early {
            // Early outputs leave with the next batch, which must not wait for another event.
            self.schedule(Duration::from_micros(1), Event::Wake { node, boot });
        }
        if let Some(at) = wakes_at {
            self.schedule(at.saturating_sub(self.now), Event::Wake { node, boot });
        }
        for (datagram, to) in sent {
            if let Some(to) = (0..self.nodes.len()).find(|other| address(*other) == to) {
                self.send(node, to, datagram);
            }
        }
        self.take_replies(node);
    }

    fn send(&mut self, from: usize, to: usize, datagram: Vec<u8>) {
        self.tally.count("datagrams");
        let at = u64::try_from(self.now.as_nanos()).unwrap_or(u64::MAX);
        // The secrets of a session are not drawn from the seed, so only a packet's length repeats.
        let content = is_plain(&datagram).then_some(&datagram);
        let sent = (at, from as u64, to as u64, datagram.len() as u64, content);
        self.digest = fingerprint(&(self.digest, sent));
        if self.cut.contains(&(from, to)) {
            self.tally.count("datagrams lost");
            return;
        }
        if !self.has_faults() {
            let delay = self.latency + random_duration(&mut self.rng, Duration::from_millis(1));
            return self.schedule(delay, Event::Arrival { from, to, datagram });
        }
        if chance(&mut self.rng, self.rates.loss) {
            self.tally.count("datagrams lost");
            return;
        }
        let copies = 1 + usize::from(chance(&mut self.rng, self.rates.duplication));
        for _ in 0..copies {
            let mut to = to;
            let mut datagram = datagram.clone();
            if chance(&mut self.rng, self.rates.corruption) {
                self.tally.count("datagrams corrupted");
                flip_bit(&mut datagram, self.rng.usize(..));
                if self.plan.bug == Some(Bug::ChecksumUnchecked) {
                    correct_checksum(&mut datagram);
                }
            }
            if chance(&mut self.rng, self.rates.misrouting) {
                self.tally.count("datagrams misrouted");
                to = self.rng.usize(..self.nodes.len());
                if self.plan.bug == Some(Bug::ReceiverUnchecked) {
                    readdress(&mut datagram, to as u64);
                }
            }
            let delay = self.rates.delay(&mut self.rng);
            self.schedule(delay, Event::Arrival { from, to, datagram });
        }
    }

    pub(super) fn receive(&mut self, from: usize, to: usize, datagram: Vec<u8>) {
        let Some(running) = &mut self.nodes[to].running else {
            self.tally.count("datagrams lost");
            return;
        };
        let io = running.member.event_loop_mut().io_mut();
        if !(io.transport.socket_mut()).deliver(datagram, address(from)) {
            self.tally.count("datagrams lost");
        }
        self.run_batch(to);
    }

    /// Handles a node that has stopped itself. This is a violation, unless the node's disk failed.
    fn stop(&mut self, node: usize, stop: Stop) {
        match stop {
            Stop::Disk(error) => {
                self.log(|| format!("n{node} stops: {error}"));
                self.tally.count("disk failures");
                self.crash(node, Crash::PowerCut);
            }
            Stop::Invariant(_) | Stop::Socket(_) | Stop::Recording(_) => {
                self.violation = Some(Violation::Stopped(format!("n{node}: {stop}")));
            }
        }
    }

    /// Cuts the power while `node` is flushing: at random, either of that node alone or of all
    /// nodes.
    pub(super) fn cut_power_in_flush(&mut self, node: usize) {
        if self.rng.bool() {
            (0..self.nodes.len()).for_each(|node| self.cut_power(node));
        } else {
            self.cut_power(node);
        }
    }

    fn cut_power(&mut self, node: usize) {
        self.log(|| format!("n{node} loses power"));
        self.tally.count("power cuts");
        self.crash(node, Crash::PowerCut);
    }

    /// Stops a node at once, if it runs, and schedules its restart.
    fn crash(&mut self, node: usize, crash: Crash) {
        let state = &mut self.nodes[node];
        if state.running.take().is_none() {
            return;
        }
        state.paused = false;
        match crash {
            Crash::PowerCut => state.disk.lose_power(&mut self.rng),
            Crash::Kill => state.disk.write_back(),
        }
        self.take_replies(node);
        self.schedule_start(node);
    }

    fn schedule_start(&mut self, node: usize) {
        let delay = random_duration(&mut self.rng, self.rates.downtime);
        self.schedule(delay, Event::Start { node });
    }

    pub(super) fn schedule_fault(&mut self) {
        let delay = random_duration(&mut self.rng, self.rates.interval * 2);
        self.schedule(delay, Event::Fault);
    }

    pub(super) fn inject_fault(&mut self) {
        let fault = self.rates.fault(&mut self.rng);
        let node = self.rng.usize(..self.nodes.len());
        match fault {
            Fault::PowerCut => self.cut_power(node),
            Fault::PowerCutOfAll => (0..self.nodes.len()).for_each(|node| self.cut_power(node)),
            Fault::Kill => {
                self.log(|| format!("n{node} is killed"));
                self.tally.count("kills");
                self.crash(node, Crash::Kill);
            }
            Fault::Pause => {
                self.log(|| format!("n{node} is paused"));
                self.tally.count("pauses");
                self.nodes[node].paused = true;
                let time = random_duration(&mut self.rng, Duration::from_millis(600));
                self.schedule(time, Event::Resume { node });
            }
            Fault::Partition => self.cut_links(node),
            Fault::Heal => {
                self.log(|| "all links work again".into());
                self.cut.clear();
            }
            Fault::DiskFailure => self.nodes[node].disk.fail_next_write(),
            Fault::BitFlip => {
                let is_first = !(self.nodes.iter()).any(|node| node.bit_flipped || node.excluded);
                if is_first && self.nodes[node].disk.flip_bit(&mut self.rng) {
                    self.log(|| format!("a bit flips in the journal of n{node}"));
                    self.nodes[node].bit_flipped = true;
                }
            }
        }
    }

    fn cut_links(&mut self, node: usize) {
        self.tally.count("partitions");
        let others = (0..self.nodes.len()).filter(|other| *other != node);
        match self.rng.u32(..3) {
            0 => self.isolate(node),
            1 => {
                self.log(|| format!("datagrams from n{node} are lost"));
                self.cut.extend(others.map(|other| (node, other)));
            }
            _ => {
                let other = (node + 1) % self.nodes.len();
                self.log(|| format!("n{node} and n{other} are cut off from each other"));
                self.cut.extend([(node, other), (other, node)]);
            }
        }
    }

    pub(super) fn isolate(&mut self, node: usize) {
        self.log(|| format!("n{node} is cut off"));
        let others = (0..self.nodes.len()).filter(|other| *other != node);
        self.cut
            .extend(others.flat_map(|other| [(node, other), (other, node)]));
    }

    /// Starts every node that is not excluded.
    pub(super) fn start_all(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.start(node));
    }

    /// Kills a node, which stays down until [`Self::restart`].
    pub(super) fn fail(&mut self, node: usize) {
        self.log(|| format!("n{node} fails"));
        self.nodes[node].excluded = true;
        self.crash(node, Crash::Kill);
    }

    pub(super) fn restart(&mut self, node: usize) {
        self.nodes[node].excluded = false;
        self.start(node);
    }

    /// The value of a line of a node's `INFO`. The value is empty if the node is down, or has no
    /// such line.
    pub(super) fn status(&self, node: usize, what: &str) -> String {
        let running = self.nodes[node].running.iter();
        let lines = running.flat_map(|running| M::status(running.member.state()));
        lines
            .filter(|line| line.0 == what)
            .map(|line| line.1)
            .collect()
    }

    /// Makes the terms or views of the members diverge before the run begins. Each member is
    /// started alone in turn, and about half of them get a write that they try in vain to commit.
    /// Only the contents of their disks carry over into the rest of the run.
    pub(super) fn drift_apart(&mut self) -> Result<(), Violation> {
        // A member of `store` that is alone gets no pre-votes, and keeps its term.
        if !matches!(
            self.plan.protocol.built_in(),
            Some(BuiltIn::Raft | BuiltIn::Pbft)
        ) {
            return Ok(());
        }
        self.phase = Phase::Apart;
        let mut numbers = BTreeSet::new();
        for node in 0..self.nodes.len() {
            self.start(node);
            if self.rng.bool() {
                let write = self.set(ALONE);
                self.submit(node, write);
                self.run_batch(node);
                let time = random_duration(&mut self.rng, ALONE_MAX);
                self.wait(time)?;
            }
            numbers.insert(self.status(node, "term") + &self.status(node, "view"));
            self.crash(node, Crash::Kill);
            self.events.clear();
            self.now = Duration::ZERO;
        }
        self.tally
            .count_many("starts apart", u64::from(numbers.len() > 1));
        Ok(())
    }

    /// Permanently fails a member that the protocol can do without. Returns false if no member can
    /// be spared, for example because one is already missing.
    pub(super) fn fail_one_more(&mut self) -> bool {
        if self.nodes.iter().any(|node| node.excluded) {
            return false;
        }
        let dispensable = dispensable(self.plan.protocol.built_in(), self.nodes.len());
        // A member with a damaged journal is lost at its next start anyway, and two lost members
        // would be too many.
        let damaged = self.nodes.iter().position(|node| node.bit_flipped);
        let node = damaged.unwrap_or_else(|| self.rng.usize(dispensable));
        if self
            .workload
            .as_ref()
            .is_some_and(|it| !it.dispensable.contains(id(node)))
        {
            return false;
        }
        self.phase = Phase::Scripted;
        self.tally.count("second failures");
        self.fail(node);
        true
    }

    /// Ends all faults: restores the links, resumes and restarts the nodes, and gives each client a
    /// list of commands that must now succeed.
    pub(super) fn recover(&mut self) {
        self.log(|| "the recovery begins".into());
        self.phase = Phase::Recovery;
        self.cut.clear();
        for node in 0..self.nodes.len() {
            self.nodes[node].paused = false;
            self.start(node);
            self.run_batch(node);
        }
        self.write_scripts();
    }
}
