//! Logs which of the other members have stopped answering, and which answer again.

use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};

use crate::net::Transport;

/// The time after a node's start during which no other member is logged as unreachable.
const START_GRACE: Duration = Duration::from_secs(3);
/// The time between two looks at the members.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// The members that were last logged as unreachable.
#[derive(Debug, Default)]
pub(crate) struct PeerLog {
    unreachable: NodeSet,
    next_sample: Duration,
}

impl PeerLog {
    /// Logs the changes since the last look, if the next one is due. `now` counts from the boot.
    pub(crate) fn sample(&mut self, now: Duration, node: NodeId, transport: &Transport) {
        if now <= START_GRACE || now < self.next_sample {
            return;
        }
        self.next_sample = now + SAMPLE_INTERVAL;
        // Without a session to every member, a node does not know who is reachable.
        let Some(roster) = transport.roster().filter(|_| !transport.is_on_demand()) else {
            return;
        };
        let reachable = roster.reachable();
        let others: NodeSet = transport.others().collect();
        let unreachable = others.difference(reachable);
        for peer in unreachable.difference(self.unreachable) {
            tracing::warn!(%node, event = "peer_unreachable", %peer, "{peer} does not answer");
        }
        for peer in self.unreachable.intersection(reachable) {
            tracing::info!(%node, event = "peer_reachable", %peer, "{peer} answers again");
        }
        self.unreachable = unreachable;
    }
}
