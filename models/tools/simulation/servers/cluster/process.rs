//! A simulated member, and the way to start one, with the type of its machine erased. The rest of
//! the simulator is thus compiled once, and cannot depend on a protocol.

use std::any::Any;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::iter;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_machine::{Coins, NodeId, NodeSet};
use quorate_protocols::consensus::raft::{Elections, server::Server};
use quorate_runtime::journal::{Journal, JournalError, Recovered};
use quorate_runtime::net::{SecretKey, Transport};
use quorate_runtime::{Io, Stop};
use quorate_server::member::recording::Recorder;
use quorate_server::member::requests::Request;
use quorate_server::member::{Member, Seeds, TypeCounts, summary};
use quorate_server::ports::redis::simulated::{ClientEnd, SimulatedMember};
use quorate_server::served::{
    Answer, Command, Factory, Leadership, MachineStatus, Progress, Served, Stored,
};
use quorate_server::settings::Cluster;

use super::Tally;
use super::bug::Bug;
use super::chance::about;
use super::commands::Repertoire;
use super::disk::SimulatedDisk;
use super::flush::SimulatedFlush;
use super::network::SimulatedSocket;
use super::observer::Observer;
use super::port_bugs;
use super::schedule::Setup;

/// A protocol as a program serves it.
pub(super) trait Deployment: Send + Sync {
    /// The commands that members of this cluster accept.
    fn repertoire(&self, cluster: &Cluster) -> Repertoire;

    /// The names of the machine's timeouts, with their defaults in milliseconds.
    fn timeouts(&self, cluster: &Cluster) -> Vec<(&'static str, u32)>;

    /// True if a member would start with the timeouts of this cluster.
    fn allows_timeouts(&self, cluster: &Cluster) -> bool;

    /// Opens the journal on the node's disk, and boots the member.
    fn start(&self, boot: Boot<'_>) -> Result<Box<dyn Process>, StartError>;
}

/// The circumstances of one start of a member.
pub(super) struct Boot<'a> {
    pub(super) setup: &'a Setup,
    pub(super) cluster: &'a Cluster,
    pub(super) node: NodeId,
    pub(super) disk: SimulatedDisk,
    /// The seed of this boot's choices. No other boot of the run has the same.
    pub(super) seed: u64,
    pub(super) bug: Option<Bug>,
    /// True if the member runs alone, in order to drift apart from the others.
    pub(super) is_alone: bool,
    /// The function that begins a recording, if the run is recorded.
    pub(super) recorder: &'a mut dyn FnMut() -> Result<Option<Recorder>, Stop>,
    /// The counters of the machine's inputs, and of torn journals.
    pub(super) tally: &'a Arc<Mutex<Tally>>,
}

pub(super) enum StartError {
    Journal(JournalError),
    Stopped(Stop),
}

/// A running member.
pub(super) trait Process {
    /// Opens a connection to the member's Redis port.
    fn connect(&mut self) -> ClientEnd;

    /// Runs one batch at this uptime. `requests` are those that bypass the port.
    fn run_batch(&mut self, now: Duration, requests: &mut VecDeque<Request>) -> Result<(), Stop>;

    /// The members that this one believes to have applied other data.
    fn differing(&self) -> NodeSet;

    /// Begins the I/O that the last batch, at this uptime, asked for.
    fn begin_io(&mut self, now: Duration) -> Activity;

    /// Adds a datagram to the socket's queue. Returns false if the queue is full.
    fn deliver(&mut self, datagram: Vec<u8>, from: SocketAddr) -> bool;

    fn complete_flush(&mut self);

    fn write_snapshot(&mut self);

    fn status(&self) -> MachineStatus;

    /// The node's view of who leads and its position in the log, if a leader orders that log.
    fn log_status(&self) -> Option<(Leadership, Progress)>;

    /// The items that the machine keeps besides live data.
    fn stored(&self) -> Vec<Stored>;

    /// The counters of the transport, in one line.
    fn traffic(&self) -> String;

    fn events(&self) -> &TypeCounts;

    /// The machine's state, if any part of it violates the local invariant.
    fn invalid_state(&self) -> Option<String>;
}

/// The I/O that a batch has begun.
pub(super) struct Activity {
    pub(super) begins_flush: bool,
    pub(super) begins_snapshot: bool,
    /// True if a seeded bug lets outputs leave before the flush ends.
    pub(super) sends_early: bool,
    /// The uptime at which the next batch is due.
    pub(super) due: Duration,
    /// The datagrams, with their receivers.
    pub(super) sent: Vec<(Vec<u8>, SocketAddr)>,
}

impl<M: Served> Deployment for Factory<M> {
    fn repertoire(&self, cluster: &Cluster) -> Repertoire {
        let machine = self.machine(cluster, NodeId(0));
        // The commands that a machine accepts do not depend on its choices, so any coins will do.
        let state = Coins::seeded(0).boot(&machine, M::Durable::default()).state;
        let accepts = |command: Command| {
            let call = machine.call(1, &mut M::session(1), &state, command);
            !matches!(call, Err(Answer::Refused(_)))
        };
        let has_level = |level: &str| machine.set_consistency(&mut M::session(1), level).is_ok();
        Repertoire::ask(cluster.protocol, &accepts, &has_level)
    }

    fn timeouts(&self, cluster: &Cluster) -> Vec<(&'static str, u32)> {
        let mut machine = self.machine(cluster, NodeId(0));
        let timeouts = machine.timeouts();
        timeouts.iter().map(|it| (it.name, *it.ms)).collect()
    }

    fn allows_timeouts(&self, cluster: &Cluster) -> bool {
        let machine = self.machine(cluster, NodeId(0));
        machine.with_timeouts(cluster).is_ok()
    }

    fn start(&self, boot: Boot<'_>) -> Result<Box<dyn Process>, StartError> {
        let Boot { cluster, node, .. } = boot;
        let (journal, durable) = open_journal(self, &boot).map_err(StartError::Journal)?;
        // A disk without any boot counts as new, and gets a fresh incarnation from the clock.
        let is_new = durable == M::Durable::default();
        let bug = boot.bug.filter(|it| !is_new || *it != Bug::BootForgotten);
        let io = Io {
            transport: transport(&self.identity(cluster, node), &boot),
            flush: Box::new(SimulatedFlush::new(journal, boot.disk, bug)),
            recorder: (boot.recorder)().map_err(StartError::Stopped)?,
        };
        let mut rng = about(boot.seed, "boot");
        let seeds = Seeds {
            timer_delays: rng.u64(..),
            client_ids: match bug {
                Some(Bug::ClientIdsReused) => 1_000 * node.0,
                Some(_) | None => rng.u64(..),
            },
        };
        let machine = self.machine(cluster, node).with_timeouts(cluster);
        let mut machine = machine.expect("the simulator configures only valid timeouts");
        if boot.is_alone
            && let Some(Server { raft, .. }) =
                (&mut machine as &mut dyn Any).downcast_mut::<Server>()
        {
            // With PreVote, an isolated member would never raise its term.
            raft.elections = Elections::Direct;
        }
        let member = Member::with_machine(machine, node, durable, io, seeds);
        let mut member = member.map_err(StartError::Stopped)?;
        if boot.setup.has_keys {
            member = member.comparing_clocks(cluster.clock_tolerance_ms);
        }
        let observer = Observer::new(
            boot.seed,
            Arc::clone(boot.tally),
            bug.and_then(Bug::modification),
        );
        member.event_loop_mut().intercept(Box::new(observer));
        let ids = RefCell::new(about(seeds.client_ids, "connections"));
        let member = SimulatedMember::new(member, cluster, move || ids.borrow_mut().u64(..));
        let mut member = member.map_err(|error| StartError::Stopped(error.into()))?;
        if bug == Some(Bug::IdStaysOnConnection) {
            member.relay = port_bugs::id_stays_on_connection();
        } else if bug == Some(Bug::ExchangeTakesRounds) {
            member.relay = port_bugs::exchange_takes_rounds();
        }
        Ok(Box::new(member))
    }
}

fn open_journal<M: Served>(
    factory: &Factory<M>,
    boot: &Boot<'_>,
) -> Result<(Journal, M::Durable), JournalError> {
    let disk = Box::new(boot.disk.clone());
    let identity = factory.identity(boot.cluster, boot.node);
    let place = boot.node.to_string().into();
    let (mut journal, durable) = if disk.is_empty() {
        let journal = Journal::create_on(disk, place, &identity)?;
        (journal, M::Durable::default())
    } else {
        let Recovered {
            journal,
            durable,
            torn_bytes,
        } = Journal::open_on::<M::Durable>(disk, place, &identity)?;
        boot.disk.complete();
        if torn_bytes > 0
            && let Ok(mut tally) = boot.tally.lock()
        {
            tally.count("torn journal ends");
        }
        (journal, durable)
    };
    journal.set_growth(boot.setup.journal_growth);
    Ok((journal, durable))
}

fn transport(identity: &quorate_runtime::Identity, boot: &Boot<'_>) -> Transport {
    let members = &boot.cluster.members;
    let socket = Box::new(SimulatedSocket::default());
    let transport = Transport::with_socket(socket, identity, members.clone(), boot.seed);
    if !boot.setup.has_keys {
        return transport;
    }
    let key = |node: NodeId| SecretKey::from_seed(&[node.0.to_le_bytes()[0]; 32]);
    let public = members.keys().map(|it| (*it, key(*it).public()));
    transport.with_keys(key(boot.node), public.collect())
}

impl<M: Served> Process for SimulatedMember<M> {
    fn connect(&mut self) -> ClientEnd {
        SimulatedMember::connect(self)
    }

    fn run_batch(&mut self, now: Duration, requests: &mut VecDeque<Request>) -> Result<(), Stop> {
        let requests = iter::from_fn(|| requests.pop_front());
        SimulatedMember::run_batch(self, now, requests)
    }

    fn differing(&self) -> NodeSet {
        self.member.differing()
    }

    fn begin_io(&mut self, now: Duration) -> Activity {
        let io = self.member.event_loop_mut().io_mut();
        let flush: &mut SimulatedFlush<M> = io.flush_mut();
        let had_snapshot = flush.has_snapshot();
        let begins_flush = flush.begin();
        Activity {
            begins_flush,
            begins_snapshot: !had_snapshot && flush.has_snapshot(),
            sends_early: begins_flush && flush.sends_early(),
            sent: io.transport.socket_mut::<SimulatedSocket>().take_sent(),
            due: self.wakes_at(now),
        }
    }

    fn deliver(&mut self, datagram: Vec<u8>, from: SocketAddr) -> bool {
        let transport = &mut self.member.event_loop_mut().io_mut().transport;
        transport
            .socket_mut::<SimulatedSocket>()
            .deliver(datagram, from)
    }

    fn complete_flush(&mut self) {
        let io = self.member.event_loop_mut().io_mut();
        io.flush_mut::<SimulatedFlush<M>>().complete();
    }

    fn write_snapshot(&mut self) {
        let io = self.member.event_loop_mut().io_mut();
        io.flush_mut::<SimulatedFlush<M>>().write_snapshot();
    }

    fn status(&self) -> MachineStatus {
        M::status(self.member.state())
    }

    fn log_status(&self) -> Option<(Leadership, Progress)> {
        let machine = self.member.event_loop().machine();
        let state = self.member.state();
        machine.leadership(state).zip(machine.progress(state))
    }

    fn stored(&self) -> Vec<Stored> {
        self.member
            .event_loop()
            .machine()
            .stored(self.member.state())
    }

    fn traffic(&self) -> String {
        summary(&self.member.event_loop().io().transport.counters)
    }

    fn events(&self) -> &TypeCounts {
        &self.member.event_loop().io().recorder.events
    }

    fn invalid_state(&self) -> Option<String> {
        let state = self.member.state();
        (!self.member.event_loop().machine().holds(state)).then(|| format!("{state:?}"))
    }
}
