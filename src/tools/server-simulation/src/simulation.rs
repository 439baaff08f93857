//! The seeded simulation of whole nodes: the real event loop, handle and journal, on a simulated
//! network, disk and clock.

mod cluster;
mod disk;
mod faults;
mod host;
mod process;

use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

use fastrand::Rng;
use quorate_machine::Machine;
use quorate_machine::protocol::{Answer, Calls};
use quorate_udp::{CallError, Deployment, Handle, Options};
use serde::Serialize;

use crate::history::History;
use crate::totals::{Count, Totals};
use crate::violation::Violation;
use crate::workload::{DynWorkload, Workload, reply_text};
pub use cluster::Cluster;
use host::SharedHost;
use process::{Call, Process, ProcessOf};

/// A cluster and its clients, to be run under the faults that a seed determines.
///
/// A run has ten simulated seconds of faults: lost, duplicated and late messages; partitions;
/// pauses; slow and failing disks; and kills and power losses, which come between turns, during any
/// operation of the disk, or between two messages. It passes if all of this holds:
///
/// - The replies fit the workload's model, and no refused request has had an effect.
/// - The workload's [properties](crate::Properties) are true.
/// - Each restart accepts the journal, and recovers the state of the node's last turn. It may be
///   that of the turn before only if the last turn was interrupted, and nothing of it had left.
/// - No node stops, unless its disk has reported an error.
/// - Once the faults have ended, each client completes four requests within two minutes.
///
/// The transport, the directory of the journal and the server are not simulated, nor are lying
/// nodes, drifting clocks and damaged files.
pub struct Simulation {
    workload: Arc<dyn DynWorkload>,
    options: Vec<Options>,
    process: Box<dyn Fn(Options, SharedHost) -> Box<dyn Process> + Send + Sync>,
    sends_before_flush: bool,
}

/// The reason why some seeds did not pass.
#[derive(Debug, thiserror::Error)]
pub enum SimulationError {
    /// A run has failed.
    #[error("{history:#}seed {seed}: {violation}")]
    Failed {
        /// The seed, which repeats the run.
        seed: u64,
        /// The check that failed.
        violation: Violation,
        /// The events of the run.
        history: Box<History>,
    },
    /// No run has failed, but at least half had no fault, or no reply during the faults.
    #[error("{0}too few runs had both faults and replies")]
    Uneventful(Totals),
}

impl Simulation {
    /// Simulates `nodes` nodes, at which the workload's requests are made with [`Handle::call`].
    pub fn new<M, C>(deployment: Deployment<M>, nodes: usize, workload: Workload<C>) -> Self
    where
        M: Calls<Request = C, Reply: Serialize + Debug + Send>,
        C: Clone + Debug + Eq + Hash + Send + Sync + 'static,
    {
        Self::calling(deployment, nodes, workload, |node, request| {
            node.call(request).into_future()
        })
    }

    /// Like [`Simulation::new`], but `call` makes each request. Its future is polled after each
    /// turn of the node, and must wait for nothing else.
    pub fn calling<M, C, R, F>(
        deployment: Deployment<M>,
        nodes: usize,
        workload: Workload<C>,
        call: fn(Arc<Handle<M>>, C) -> F,
    ) -> Self
    where
        M: Machine,
        C: Clone + Debug + Eq + Hash + Send + Sync + 'static,
        R: Serialize + Debug,
        F: Future<Output = Result<R, CallError>> + Send + 'static,
    {
        let requests = workload.clone();
        let call: Arc<Call<M>> = Arc::new(move |node, key| {
            let outcome = call(node, requests.request(key));
            Box::pin(async {
                match outcome.await {
                    Ok(reply) => Answer::Reply(reply_text(&reply)),
                    Err(CallError::Unknown) => Answer::Unknown,
                    Err(CallError::Refused | CallError::Busy | CallError::Stopped) => {
                        Answer::Refused
                    }
                }
            })
        });
        Self {
            workload: Arc::new(workload),
            options: process::options(nodes),
            process: Box::new(move |options, host| {
                Box::new(ProcessOf::new(
                    deployment.clone(),
                    Arc::clone(&call),
                    options,
                    host,
                ))
            }),
            sends_before_flush: false,
        }
    }

    /// Seeds a bug: each flush takes effect only after its turn's messages have left. If the
    /// simulation still passes, the workload makes no node send what depends on its disk.
    #[must_use]
    pub fn sending_before_flush(mut self) -> Self {
        self.sends_before_flush = true;
        self
    }

    /// Makes one run for each seed, until one fails. In one build, a seed gives the same run.
    ///
    /// # Errors
    ///
    /// If a run fails, or too little has happened for the runs to count as a pass.
    pub fn run(&self, seeds: impl IntoIterator<Item = u64>) -> Result<Totals, SimulationError> {
        let mut totals = Totals::default();
        for seed in seeds {
            let mut cluster = self.build(seed);
            if let Err(violation) = faults::run(&mut cluster) {
                return Err(SimulationError::Failed {
                    seed,
                    violation,
                    history: Box::new(cluster.history),
                });
            }
            totals += &cluster.totals;
            totals += &cluster.history.totals();
        }
        if totals[Count::EventfulRun] <= totals[Count::UneventfulRun] {
            return Err(SimulationError::Uneventful(totals));
        }
        Ok(totals)
    }

    /// Starts the nodes and the clients without any faults, and leaves the rest to the caller.
    ///
    /// # Errors
    ///
    /// If a node does not start.
    pub fn cluster(&self, seed: u64) -> Result<Cluster, Violation> {
        let mut cluster = self.build(seed);
        cluster.begin()?;
        Ok(cluster)
    }

    fn build(&self, seed: u64) -> Cluster {
        let mut rng = Rng::with_seed(seed);
        let process = |options: &Options| {
            let host = SharedHost::new(rng.u64(..));
            host.lock().flushes_late = self.sends_before_flush;
            (host.clone(), (self.process)(options.clone(), host))
        };
        let processes = self.options.iter().map(process).collect();
        let history = History::new(Arc::clone(&self.workload));
        Cluster::new(rng, history, self.workload.contacts(), processes)
    }
}
