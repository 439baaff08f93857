//! The nemesis, which injects faults into a cluster of real processes.

mod clients;
mod processes;
mod proxies;

use std::fmt::Debug;
use std::hash::Hash;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use fastrand::Rng;
use quorate_machine::{NodeId, NodeSet};
use quorate_server::config::Config;

use crate::history::History;
use crate::partition::Partition;
use crate::totals::{Count, Totals};
use crate::violation::Violation;
use crate::workload::{DynWorkload, Workload};
use clients::{Clients, Words};
use processes::Processes;

/// The time after which a new cluster begins, so that each history stays easy to check.
const ROUND_TIME: Duration = Duration::from_secs(20);
/// After each fault, every client must complete this many requests within this time.
const REQUESTS_AFTER_FAULT: usize = 5;
const RECOVERY_TIME: Duration = Duration::from_secs(120);
/// The number of partitions after which a round gives up, if none has dropped a datagram.
const IDLE_PARTITIONS_MAX: u64 = 10;

/// Runs a program's nodes as processes on this host, and makes requests at their client ports.
///
/// It kills one node or all with SIGKILL, pauses a node with SIGSTOP, slows the link to a node, and
/// partitions the network. A run passes if the replies fit the workload's model, the requests of a
/// pipeline take effect in their order and not after the first was refused, no node ends by itself,
/// and every client completes five requests after each fault. However short it is, it has each kind
/// of fault.
///
/// A killed process loses nothing that it has written, so only the
/// [`Simulation`](crate::Simulation) can find a missing flush.
pub struct Nemesis {
    program: PathBuf,
    init_arguments: Vec<String>,
    configure: fn(&mut Config),
    nodes: usize,
    workload: Arc<dyn DynWorkload>,
    words: Box<Words>,
    is_interrupted: Arc<AtomicBool>,
}

/// The reason why a run of the nemesis did not pass. No process of it is left.
#[derive(Debug, thiserror::Error)]
pub enum NemesisError {
    /// The cluster has failed.
    #[error("{excerpt}{violation}\nThe history, logs and journals are in {}", kept.display())]
    Failed {
        /// The check that failed.
        violation: Violation,
        /// The last events before the violation.
        excerpt: String,
        /// The cluster's directory, which was not removed.
        kept: PathBuf,
    },
    /// The workload has no clients, or the nodes send nothing that a partition could drop.
    #[error("{0}there was no reply, or no partition has dropped a datagram")]
    Uneventful(Totals),
    /// The flag of [`Nemesis::interrupted_by`] was set.
    #[error("interrupted")]
    Interrupted,
    /// The cluster cannot be set up or controlled.
    #[error("cannot run the cluster: {0}")]
    Io(#[from] io::Error),
}

/// The reason why a round ends early.
enum Abort {
    Violation(Violation),
    Other(NemesisError),
}

impl From<io::Error> for Abort {
    fn from(error: io::Error) -> Self {
        Self::Other(error.into())
    }
}

#[derive(Clone, Copy)]
enum Fault {
    Kill,
    KillAll,
    Pause,
    Partition,
    /// Delays the datagrams to one node. It lags but still serves, so a stale read can show.
    SlowLink,
}

const FAULTS: [Fault; 5] = [
    Fault::Kill,
    Fault::KillAll,
    Fault::Pause,
    Fault::Partition,
    Fault::SlowLink,
];

impl Nemesis {
    /// Tests `nodes` nodes of `program`, which has the server's commands. `words` turns a request
    /// into a command for the client port. The text of its reply is compared with the model's
    /// [`reply_text`](crate::reply_text), so a missing value counts as `null`, and `OK` as `"OK"`.
    pub fn new<C: Clone + Debug + Eq + Hash + Send + Sync + 'static>(
        program: impl Into<PathBuf>,
        nodes: usize,
        workload: Workload<C>,
        words: fn(&C) -> Vec<String>,
    ) -> Self {
        let requests = workload.clone();
        Self {
            program: program.into(),
            init_arguments: Vec::new(),
            configure: |_| {},
            nodes,
            workload: Arc::new(workload),
            words: Box::new(move |key| words(&requests.request(key))),
            is_interrupted: Arc::default(),
        }
    }

    /// Passes further arguments to `init`, such as `--protocol=raft`.
    #[must_use]
    pub fn init_arguments(mut self, arguments: &[&str]) -> Self {
        self.init_arguments = arguments.iter().map(ToString::to_string).collect();
        self
    }

    /// Edits the config of each node before it starts.
    #[must_use]
    pub fn configure(mut self, configure: fn(&mut Config)) -> Self {
        self.configure = configure;
        self
    }

    /// Makes a run clean up and end once `flag` is set, for example by a signal handler.
    #[must_use]
    pub fn interrupted_by(mut self, flag: Arc<AtomicBool>) -> Self {
        self.is_interrupted = flag;
        self
    }

    /// Injects faults for at least `time`.
    ///
    /// # Errors
    ///
    /// See [`NemesisError`].
    pub fn run(&self, time: Duration) -> Result<Totals, NemesisError> {
        let began = Instant::now();
        let mut totals = Totals::default();
        loop {
            let round = self.round(time.saturating_sub(began.elapsed()).min(ROUND_TIME));
            // Ctrl-C reaches the nodes too, whose end must not be reported as a violation.
            if self.is_interrupted.load(Ordering::SeqCst) {
                if let Err(NemesisError::Failed { kept, .. }) = round {
                    fs::remove_dir_all(kept)?;
                }
                return Err(NemesisError::Interrupted);
            }
            totals += &round?;
            if began.elapsed() >= time {
                break;
            }
        }
        if totals[Count::Reply] == 0 || (self.nodes > 1 && totals[Count::DroppedMessage] == 0) {
            return Err(NemesisError::Uneventful(totals));
        }
        Ok(totals)
    }

    /// Tests one new cluster.
    fn round(&self, time: Duration) -> Result<Totals, NemesisError> {
        let directory = tempfile::Builder::new().prefix("nemesis-").tempdir()?;
        let contacts = self.workload.contacts();
        let clients = Clients::new(History::new(Arc::clone(&self.workload)), contacts.len());
        let outcome = self.run_cluster(directory.path(), &clients, &contacts, time);

        let history = &mut clients.lock().history;
        let violation = match outcome {
            Ok(mut totals) => {
                totals += &history.totals();
                let Err(violation) = history.check() else {
                    return Ok(totals);
                };
                violation
            }
            // A wrong reply explains more than the failures that may follow from it.
            Err(Abort::Violation(violation)) => history.check().err().unwrap_or(violation),
            Err(Abort::Other(error)) => return Err(error),
        };
        fs::write(directory.path().join("history.txt"), history.to_string())?;
        Err(NemesisError::Failed {
            violation,
            excerpt: format!("{history:#}"),
            kept: directory.keep(),
        })
    }

    fn run_cluster(
        &self,
        directory: &Path,
        clients: &Clients,
        contacts: &[NodeSet],
        time: Duration,
    ) -> Result<Totals, Abort> {
        let processes = Processes::init(
            &self.program,
            &self.init_arguments,
            self.configure,
            self.nodes,
            directory,
        )?;
        let config = &processes.config.clone();
        thread::scope(|scope| {
            // Dropping the round ends the clients, for which the scope waits.
            let mut round = Round {
                nemesis: self,
                clients,
                processes,
                rng: Rng::new(),
                totals: Totals::default(),
            };
            for (client, contacts) in contacts.iter().enumerate() {
                scope.spawn(move || clients.run(client, *contacts, config, &*self.words));
            }
            round.run(time)
        })
    }
}

struct Round<'a> {
    nemesis: &'a Nemesis,
    clients: &'a Clients,
    processes: Processes,
    rng: Rng,
    totals: Totals,
}

impl Round<'_> {
    fn run(&mut self, time: Duration) -> Result<Totals, Abort> {
        self.recover()?;
        let began = Instant::now();
        let mut owed = FAULTS.to_vec();
        self.rng.shuffle(&mut owed);
        while let Some(fault) = owed
            .pop()
            .or_else(|| self.further_fault(began.elapsed() < time))
        {
            self.clients.lock().has_fault = true;
            self.inject(fault)?;
            if self.rng.u8(..3) == 0 {
                let second = self.any_fault();
                self.inject(second)?;
            }
            self.recover()?;
        }
        self.totals
            .add_many(Count::DroppedMessage, self.processes.proxies.dropped());
        Ok(self.totals.clone())
    }

    fn further_fault(&mut self, has_time: bool) -> Option<Fault> {
        if has_time {
            return Some(self.any_fault());
        }
        let has_hit = self.nemesis.nodes == 1 || self.processes.proxies.dropped() > 0;
        let may_retry = self.totals[Count::Partition] < IDLE_PARTITIONS_MAX;
        (!has_hit && may_retry).then_some(Fault::Partition)
    }

    fn any_fault(&mut self) -> Fault {
        FAULTS[self.rng.usize(..FAULTS.len())]
    }

    /// Injects a fault, and lets the clients meet it for a while.
    fn inject(&mut self, fault: Fault) -> Result<(), Abort> {
        let nodes = self.nemesis.nodes;
        let victim = self.rng.usize(..nodes);
        match fault {
            Fault::Kill => self.kill(victim)?,
            Fault::KillAll => (0..nodes).try_for_each(|node| self.kill(node))?,
            Fault::Pause => {
                if self.processes.pause(victim)? {
                    self.totals.add(Count::Pause);
                    self.clients.note(format!("n{victim} is paused"));
                }
            }
            Fault::Partition => {
                let victim = NodeId(victim as u64);
                let partition = Partition::draw(NodeSet::first(nodes), victim, &mut self.rng);
                self.processes.proxies.set(partition);
                self.totals.add(Count::Partition);
                self.clients.note(partition.to_string());
            }
            Fault::SlowLink => {
                self.processes.proxies.slow_down(Some(victim));
                self.clients.note(format!("the link to n{victim} is slow"));
            }
        }
        let end = Instant::now() + Duration::from_millis(self.rng.u64(500..2000));
        while Instant::now() < end {
            self.watch()?;
        }
        Ok(())
    }

    fn kill(&mut self, node: usize) -> io::Result<()> {
        if self.processes.kill(node)? {
            self.totals.add(Count::Kill);
            self.clients.note(format!("n{node} is killed"));
        }
        Ok(())
    }

    /// Ends all faults, and waits until every client is served.
    fn recover(&mut self) -> Result<(), Abort> {
        self.processes.heal()?;
        self.clients
            .note("all nodes run, and all links work".into());
        self.clients.lock().has_fault = false;
        let before = self.clients.lock().completed.clone();
        let began = Instant::now();
        for (client, before) in before.into_iter().enumerate() {
            while self.clients.lock().completed[client] < before + REQUESTS_AFTER_FAULT {
                if began.elapsed() > RECOVERY_TIME {
                    let within = RECOVERY_TIME;
                    return Err(Abort::Violation(Violation::NoReplies { client, within }));
                }
                self.watch()?;
            }
        }
        Ok(())
    }

    /// Waits a moment, and fails if a node has ended or the run is interrupted.
    fn watch(&mut self) -> Result<(), Abort> {
        thread::sleep(Duration::from_millis(20));
        if self.nemesis.is_interrupted.load(Ordering::SeqCst) {
            return Err(Abort::Other(NemesisError::Interrupted));
        }
        self.processes.check().map_err(Abort::Violation)
    }
}

impl Drop for Round<'_> {
    fn drop(&mut self) {
        self.clients.lock().is_over = true;
    }
}
