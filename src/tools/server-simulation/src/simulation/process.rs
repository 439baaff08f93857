//! The real event loop and journal of one node, and the check of what it recovers. This is the only
//! part of the simulation that is compiled for each machine.

use std::any::Any;
use std::fmt::Display;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quorate_journal::{Journal, JournalError, Start};
use quorate_machine::{Machine, NodeId};
use quorate_udp::{Deployment, EventLoop, Handle, Io, Keys, Options, SecretKey, StartError, Stop};

use super::host::{Request, SharedHost};
use crate::properties::SeenNode;
use crate::violation::Violation;
use crate::workload::RequestKey;

/// The program of a node, through all its restarts.
pub(super) trait Process {
    /// Recovers and boots the node. `growth` is the argument of [`Journal::set_growth`].
    fn start(&mut self, start: Start, seed: u64, growth: u64) -> Result<(), Violation>;
    fn turn(&mut self) -> Result<(), Violation>;
    fn stop(&mut self);
    fn is_running(&self) -> bool;
    fn next_turn(&self) -> Option<Duration>;
    /// Makes a request, if the node is running.
    fn call(&self, key: RequestKey) -> Option<Request>;
    fn state(&self) -> Option<&dyn Any>;
    /// A [`SeenNode`].
    fn seen(&self) -> Box<dyn Any>;
}

pub(super) type Call<M> = dyn Fn(Arc<Handle<M>>, RequestKey) -> Request + Send + Sync;

pub(super) struct ProcessOf<M: Machine> {
    deployment: Deployment<M>,
    call: Arc<Call<M>>,
    options: Options,
    host: SharedHost,
    running: Option<(Arc<Handle<M>>, EventLoop<M>)>,
    /// The durable states that the next recovery may yield. They are copies of the machine's state
    /// in memory, and owe nothing to the journal.
    recoverable: Vec<M::Durable>,
}

impl<M: Machine> ProcessOf<M> {
    pub(super) fn new(
        deployment: Deployment<M>,
        call: Arc<Call<M>>,
        options: Options,
        host: SharedHost,
    ) -> Self {
        Self {
            deployment,
            call,
            options,
            host,
            running: None,
            recoverable: vec![M::Durable::default()],
        }
    }

    fn open(
        &self,
        host: &SharedHost,
        start: Start,
    ) -> Result<(Journal<M::Durable>, M::Durable), JournalError> {
        let identity = self.deployment.identity(&self.options);
        Journal::open(Box::new(host.clone()), &identity, start)
    }

    fn boot(
        &self,
        host: &SharedHost,
        journal: Journal<M::Durable>,
        durable: M::Durable,
        seed: u64,
    ) -> Result<(Handle<M>, EventLoop<M>), StartError> {
        let io = Io {
            transport: Box::new(host.clone()),
            journal,
            durable,
            clock: Box::new(host.clone()),
            seed,
        };
        self.deployment.boot(&self.options, io)
    }

    /// The state that a boot was about to store when its disk failed. A failed boot returns no
    /// state, so it is repeated on another host.
    fn booted_state(&self, durable: M::Durable, seed: u64) -> Option<M::Durable> {
        let host = SharedHost::new(0);
        let (journal, _) = self.open(&host, Start::Bootstrap).ok()?;
        let (_, event_loop) = self.boot(&host, journal, durable, seed).ok()?;
        Some(event_loop.state().durable.clone())
    }

    /// Ends a turn that has led to `durable`. The node may fall back to the state before only if
    /// the turn was interrupted, and nothing of it has left.
    fn end_turn(&mut self, durable: Option<M::Durable>, has_failed: bool) {
        let mut host = self.host.lock();
        host.end_turn();
        let is_interrupted = has_failed || host.is_dead;
        if host.has_output || !is_interrupted {
            self.recoverable.clear();
        }
        self.recoverable.extend(durable);
        if is_interrupted {
            self.running = None;
        }
    }

    /// Accepts an error of the disk if the simulation has caused it.
    fn excuse(&self, is_of_disk: bool, error: &dyn Display) -> Result<(), Violation> {
        if is_of_disk && self.host.lock().sprung.is_some() {
            return Ok(());
        }
        Err(Violation::Stopped {
            node: self.options.node,
            reason: error.to_string(),
        })
    }
}

impl<M: Machine> Process for ProcessOf<M> {
    fn start(&mut self, start: Start, seed: u64, growth: u64) -> Result<(), Violation> {
        let (mut journal, recovered) = match self.open(&self.host, start) {
            Ok(opened) => opened,
            Err(error) => return self.excuse(true, &error),
        };
        if !self.recoverable.contains(&recovered) {
            let had = self.recoverable.last().map(|had| format!("{had:?}"));
            let recovered = format!("{recovered:?}");
            return Err(lost_state(
                self.options.node,
                &had.unwrap_or_default(),
                &recovered,
            ));
        }
        self.recoverable = vec![recovered.clone()];
        journal.set_growth(growth);
        match self.boot(&self.host, journal, recovered.clone(), seed) {
            Ok((handle, event_loop)) => {
                let durable = event_loop.state().durable.clone();
                self.running = Some((Arc::new(handle), event_loop));
                self.end_turn(Some(durable), false);
                Ok(())
            }
            Err(error) => {
                self.end_turn(self.booted_state(recovered, seed), true);
                self.excuse(matches!(error, StartError::Stopped(Stop::Disk(_))), &error)
            }
        }
    }

    fn turn(&mut self) -> Result<(), Violation> {
        let Some((_, event_loop)) = &mut self.running else {
            return Ok(());
        };
        let result = event_loop.turn();
        let durable = event_loop.state().durable.clone();
        self.end_turn(Some(durable), result.is_err());
        result.or_else(|stop| self.excuse(matches!(stop, Stop::Disk(_)), &stop))
    }

    fn stop(&mut self) {
        self.running = None;
    }

    fn is_running(&self) -> bool {
        self.running.is_some()
    }

    fn next_turn(&self) -> Option<Duration> {
        self.running.as_ref()?.1.next_turn()
    }

    fn call(&self, key: RequestKey) -> Option<Request> {
        Some((self.call)(Arc::clone(&self.running.as_ref()?.0), key))
    }

    fn state(&self) -> Option<&dyn Any> {
        Some(self.running.as_ref()?.1.state())
    }

    fn seen(&self) -> Box<dyn Any> {
        let running = self.running.as_ref().map(|(_, event_loop)| {
            let timers = event_loop.timers().cloned().collect();
            (event_loop.state().volatile.clone(), timers)
        });
        // A turn that may be undone has had no effect on anyone yet.
        let durable = self.recoverable.first().cloned().unwrap_or_default();
        Box::new(SeenNode::<M> { durable, running })
    }
}

/// Quotes both states around their first difference, since a whole state may fill many screens.
fn lost_state(node: NodeId, had: &str, recovered: &str) -> Violation {
    const CONTEXT: usize = 80;
    let pairs = had.chars().zip(recovered.chars());
    let start = pairs
        .take_while(|(old, new)| old == new)
        .count()
        .saturating_sub(CONTEXT);
    let excerpt = |state: &str| {
        let mut rest = state.chars().skip(start);
        let shown: String = rest.by_ref().take(3 * CONTEXT).collect();
        let [before, after] =
            [start > 0, rest.next().is_some()].map(|more| if more { "..." } else { "" });
        format!("{before}{shown}{after}")
    };
    Violation::LostState {
        node,
        had: excerpt(had),
        recovered: excerpt(recovered),
    }
}

/// The options of each of `count` nodes. Their keys are fixed, so that signatures repeat too.
pub(super) fn options(count: usize) -> Vec<Options> {
    let ids = || (0..).map(NodeId).take(count);
    let secrets: Vec<SecretKey> = ids()
        .map(|id| {
            format!("{:064x}", id.0)
                .parse()
                .expect("any 64 digits are a key")
        })
        .collect();
    let options_of = |(id, secret): (NodeId, &SecretKey)| {
        let addresses = (1..).map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let mut options = Options::new(id, addresses.take(count), "simulated");
        options.keys = Some(Keys {
            secret: secret.clone(),
            public: ids().zip(secrets.iter().map(SecretKey::public)).collect(),
        });
        options
    };
    ids().zip(&secrets).map(options_of).collect()
}
