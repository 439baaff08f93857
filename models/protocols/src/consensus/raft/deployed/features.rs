//! The features and faults that act only if a model triggers them, and the `sometimes` properties
//! which show that a model does.

use quorate_checker::model::ClusterModel;
use quorate_checker::scope::observed;
use quorate_checker::state::Snapshot;
use quorate_protocols::consensus::raft::server::Server;
use quorate_protocols::consensus::raft::{Flow, Index, Pace, Progress, Role};

use super::super::leases::LeaseHistory;
use super::super::members::CHANGED;
use super::super::properties::{HasHistory, is_transferring, running};
use super::super::transfer::TRANSFERRED;
use super::history::ServerHistory;
use super::properties::HasServer;

/// A feature of `quorate serve`, or a fault. The comments say when it counts as triggered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    /// A read has returned.
    Reads,
    /// A leader that holds a lease has answered a read.
    Leases,
    /// A member has installed a snapshot that it received.
    Snapshots,
    /// A change of the members is in a log, or committed.
    Membership,
    /// A leader is handing over its leadership, or has done so.
    Transfer,
    /// The limit on the bytes in flight holds back entries or chunks of a snapshot.
    Window,
    /// A member has crashed and restarted.
    Crash,
}

impl Feature {
    pub const ALL: [Self; 7] = [
        Self::Reads,
        Self::Leases,
        Self::Snapshots,
        Self::Membership,
        Self::Transfer,
        Self::Window,
        Self::Crash,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Reads => "a read",
            Self::Leases => "a lease",
            Self::Snapshots => "a snapshot",
            Self::Membership => "a change of the members",
            Self::Transfer => "a transfer",
            Self::Window => "a full window",
            Self::Crash => "a crash",
        }
    }

    /// The name of the `sometimes` property that one run triggers both features.
    pub fn together_with(self, other: Self) -> String {
        let [first, second] = [self.min(other), self.max(other)].map(Self::name);
        format!("one run has {first} and {second}")
    }

    /// `server` has the settings of the members, and `crashes` is the model's budget of crashes.
    fn is_triggered<M: HasServer, G: HasHistory<M> + HasReads>(
        self,
        state: &Snapshot<'_, M, G>,
        server: &Server,
        crashes: u32,
    ) -> bool {
        let history = state.ghost.as_ref();
        match self {
            Self::Reads => state.ghost.has_read(),
            Self::Leases => state.ghost.has_read_by_lease(),
            Self::Snapshots => history.has_installed,
            Self::Membership => running(state).any(|node| node.volatile.members.index > Index(0)),
            Self::Transfer => {
                history.has_transferred || running(state).any(|node| is_transferring(node.volatile))
            }
            Self::Window => running(state).any(|node| {
                let last = node.durable.log.last().index;
                let Role::Leader(leader) = &node.volatile.role else {
                    return false;
                };
                let mut followers = leader.progress.values();
                followers.any(|progress| waits_for_window(server, progress, last))
            }),
            // The model's state counts the crashes that may still happen.
            Self::Crash => {
                state.adversary.crashes < crashes
                    && state.running().count() == state.nodes().count()
            }
        }
    }
}

/// A history variable that records which reads have returned.
pub(super) trait HasReads {
    fn has_read(&self) -> bool;
    fn has_read_by_lease(&self) -> bool;
}

impl HasReads for ServerHistory {
    fn has_read(&self) -> bool {
        self.clients.calls.has_read()
    }

    fn has_read_by_lease(&self) -> bool {
        false
    }
}

impl HasReads for LeaseHistory {
    fn has_read(&self) -> bool {
        self.clients.calls.has_read()
    }

    fn has_read_by_lease(&self) -> bool {
        self.has_read
    }
}

/// True if a leader whose log ends at `last` has more to send to a follower, and the limit on the
/// number of messages would allow another. Only the window can be in the way then.
fn waits_for_window(server: &Server, progress: &Progress, last: Index) -> bool {
    let (messages, has_more) = match &progress.sending {
        None => (progress.in_flight.len(), progress.next <= last),
        Some(sending) => {
            let store = &sending.snapshot.store;
            let pieces = (store.values.len() + store.sessions.len()) as u64;
            let has_more = sending
                .ahead
                .last()
                .is_some_and(|chunk| chunk.start.offset + 1 < pieces);
            (sending.ahead.len() + 1, has_more)
        }
    };
    let has_room = matches!(server.raft.flow, Flow::Pipelined { messages_max }
        if messages < messages_max as usize);
    progress.pace == Pace::Streaming && messages > 0 && has_room && has_more
}

/// Adds a `sometimes` property for each of the `features`, and one for each pair of them. A
/// change of the members and a transfer must also be seen to complete.
pub(super) fn triggering<M: HasServer, G: HasHistory<M> + HasReads>(
    mut model: ClusterModel<M, G>,
    server: &Server,
    features: &[Feature],
) -> ClusterModel<M, G> {
    if features.contains(&Feature::Membership) {
        model = model.sometimes(observed(CHANGED), |seen| {
            seen.ghost.as_ref().memberships().next().is_some()
        });
    }
    if features.contains(&Feature::Transfer) {
        model = model.sometimes(observed(TRANSFERRED), |seen| {
            seen.ghost.as_ref().has_transferred
        });
    }
    let crashes = model.fault_budget().crashes;
    for (place, &one) in features.iter().enumerate() {
        for &other in &features[place..] {
            let name: &str = if one == other {
                format!("one run has {}", one.name()).leak()
            } else {
                one.together_with(other).leak()
            };
            let server = server.clone();
            model = model.sometimes(name, move |state| {
                one.is_triggered(state, &server, crashes)
                    && other.is_triggered(state, &server, crashes)
            });
        }
    }
    model
}
