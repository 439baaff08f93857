//! Starts a node together with [the machine that knows its members](quorate_roster), and gives
//! other threads access to that machine.

mod driver;

use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use quorate_machine::{CallId, Machine, NodeId, NodeSet, State};
use quorate_quic::Quic;
use quorate_roster::{
    self as roster, Call, Change, Failure, Limits, Logged, MemberError, Patience, Progress,
    RaftCall, Roster, STALL, Step, View,
};
use quorate_udp::{Deployment, Handle, Options, PublicKey, StartError, Turn};
use tokio::sync::oneshot;

use crate::config::{ConfigError, Peer, resolve};
use crate::raft_error::RaftError;
use crate::roster_file;
use driver::{Driver, Taken};

/// The parts of a protocol's state that the members need to know.
pub(crate) struct Probes<M: Machine> {
    pub(crate) progress: fn(&State<M>) -> Progress,
    /// There is none if the members are fixed.
    pub(crate) raft: Option<Raft<M>>,
    /// True if up to a third of the peers may be Byzantine.
    pub(crate) has_liars: bool,
}

/// Translates between the members and a machine that is Raft.
pub(crate) struct Raft<M: Machine> {
    pub(crate) logged: fn(NodeId, &State<M>) -> Logged,
    pub(crate) call: fn(CallId, RaftCall) -> M::Call,
    pub(crate) outcome: fn(RaftCall, &M::Event) -> Result<(), Failure>,
}

/// The members of a running node.
pub(crate) struct Members {
    shared: Arc<Shared>,
    requests: Sender<Taken>,
    waker: Waker,
}

/// Only the [`Driver`] changes the state.
struct Shared {
    machine: roster::Members,
    state: Mutex<State<roster::Members>>,
}

/// The reason why a node does not take its place among the members.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinError {
    #[error("{0} was removed from the cluster")]
    Removed(NodeId),
    #[error(transparent)]
    Roster(#[from] ConfigError),
    #[error(transparent)]
    Start(#[from] StartError),
}

impl<M: Machine> Default for Probes<M> {
    fn default() -> Self {
        Self {
            progress: |_| Progress::default(),
            raft: None,
            has_liars: false,
        }
    }
}

/// Starts a node over QUIC. `limits` tells whether it is full.
pub(crate) fn start<M: Machine>(
    deployment: &Deployment<M>,
    mut options: Options,
    configured: Vec<Peer>,
    probes: &Probes<M>,
    limits: impl Fn() -> Limits + Send + 'static,
) -> Result<(Handle<M>, Members), JoinError> {
    let me = options.node;
    let machine = roster::Members {
        me,
        founders: options.founders as u64,
        configured,
        has_log: probes.raft.is_some(),
        liars_max: usize::from(probes.has_liars) * ((options.founders - 1) / 3).max(1),
        call_timeout: options.call_timeout,
    };
    let stored = roster_file::load(&options.data)?;
    leave_out_retired(&mut options, &stored);
    let mut transport = None;
    let handle = deployment.start(&options, |options, fingerprint| {
        let quic = Quic::bind(options, fingerprint)?;
        let (requests, taken) = channel();
        let driver = Driver::boot(machine, stored, &options.data, quic.peers(), taken);
        transport = Some((driver, requests, quorate_udp::Transport::waker(&quic)));
        Ok(quic)
    })?;
    let (mut driver, requests, waker) = transport.expect("a running node has a transport");
    let shared = Arc::clone(&driver.shared);

    let progress = probes.progress;
    let raft = probes
        .raft
        .as_ref()
        .map(|raft| (raft.logged, raft.call, raft.outcome));
    if let Some((logged, ..)) = raft {
        // If this fails, the node has stopped, and reports why.
        let logged = handle.inspect(move |state, _| logged(me, state)).wait();
        let mut stored = shared.state().durable.clone();
        logged
            .into_iter()
            .for_each(|logged| stored.follow(shared.machine.founders, logged));
        roster_file::store(&stored, &options.data)?;
        if stored.retired.contains(&me.0) {
            return Err(JoinError::Removed(me));
        }
    }
    let _ = handle.accompany(move |turn: Turn<'_, M>| {
        let view = View {
            limits: limits(),
            progress: progress(turn.state),
            log: raft.map(|(logged, ..)| logged(me, turn.state)),
        };
        let mut outcomes = Vec::new();
        for event in turn.events {
            if let Some((.., outcome)) = raft
                && let Some((id, _)) = M::answered(event)
                && let Some((purpose, call)) = driver.raft_calls.remove(&id)
            {
                outcomes.push(Call::Done(purpose, outcome(call, event)));
            }
        }
        let mut call_raft = |id, call| {
            raft.into_iter()
                .for_each(|(_, make, _)| (turn.call)(make(id, call)));
        };
        let inputs = (view, turn.received, outcomes);
        let due_at = driver.turn(turn.now, inputs, turn.send, &mut call_raft);
        due_at.map_err(|error| format!("cannot store the members: {error}"))
    });
    let members = Members {
        shared,
        requests,
        waker,
    };
    Ok((handle, members))
}

/// Later members may have the addresses of the peers that were removed.
fn leave_out_retired(options: &mut Options, roster: &Roster) {
    let me = options.node;
    for id in roster
        .retired
        .iter()
        .map(|id| NodeId(*id))
        .filter(|id| *id != me)
    {
        options.peers.remove(&id);
        options.names.remove(&id);
        if let Some(keys) = &mut options.keys {
            keys.public.remove(&id);
        }
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State<roster::Members>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Members {
    pub(crate) fn can_change(&self) -> bool {
        self.shared.machine.has_log
    }

    pub(crate) fn roster(&self) -> Roster {
        self.shared.state().durable.clone()
    }

    /// The present nodes, this one included.
    pub(crate) fn peers(&self) -> Vec<Peer> {
        let state = self.shared.state();
        let links = state.volatile.peers.values();
        links.map(|link| link.listing.clone()).collect()
    }

    pub(crate) fn unheard(&self) -> NodeSet {
        self.shared.machine.unheard(&self.shared.state().volatile)
    }

    pub(crate) fn peer_beyond(&self, limit: fn(Limits) -> bool) -> Option<NodeId> {
        let state = self.shared.state();
        self.shared.machine.peer_beyond(&state.volatile, limit)
    }

    /// Describes this node's lag, if it is behind its peers and makes no progress.
    pub(crate) fn stall(&self) -> Option<String> {
        let volatile = &self.shared.state().volatile;
        volatile.lag.is_stalled.then(|| {
            format!(
                "it has applied {} entries of its peers' {}, and has made no progress for {} \
                 seconds. See the logs of the others. If its directory is an older copy, it has \
                 forgotten what it acknowledged: restart the leader, or treat it as a lost disk",
                volatile.view.progress.applied,
                self.shared.machine.applied_by_peers(volatile),
                STALL.as_secs()
            )
        })
    }

    /// Refuses a new node that no other could reach. This looks up names, and so may block.
    pub(crate) fn prepare(&self, step: Step) -> Result<Change, MemberError> {
        let mut at_same_address = NodeSet::EMPTY;
        if let Step::Add(new) = &step {
            let unreachable = |reason: &dyn ToString| MemberError::Unreachable(reason.to_string());
            let address = resolve(&new.address).map_err(|error| unreachable(&error))?;
            let key = new.key.parse::<PublicKey>();
            key.map_err(|error| unreachable(&error))?;
            if address.port() == 0 || address.ip().is_unspecified() {
                return Err(unreachable(&format!("no node can be reached at {address}")));
            }
            let mut peers = self.peers();
            peers.retain(|peer| resolve(&peer.address).ok() == Some(address));
            at_same_address = peers.iter().map(|peer| NodeId(peer.id)).collect();
        }
        Ok(Change {
            step,
            at_same_address,
        })
    }

    /// Has the leader make a change, and gives up once the receiver is dropped. The outcome is true
    /// if the change had been made before.
    pub(crate) fn take(
        &self,
        change: Change,
        patience: Patience,
    ) -> oneshot::Receiver<Result<bool, RaftError>> {
        let (caller, outcome) = oneshot::channel();
        if let Err(unsent) = self.requests.send((change, patience, caller)) {
            let _ = unsent.0.2.send(Err(RaftError::Stopped));
        }
        self.waker.wake_by_ref();
        outcome
    }
}
