//! The history of leases: their holders, the elections during a lease, and the drift of the clocks.
//! A history of calls and replies has none of these.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_checker::clocks::{Timed, TimedEvent};
use quorate_checker::ghost::Ghost;
use quorate_checker::require;
use quorate_machine::{Machine, NodeId, NodeSet};
use quorate_protocols::consensus::raft::{Call, Event, Reply, Timer};

use super::super::history::{ClientHistory, History};
use super::{HasTimers, LEADER, LEASE_EXCLUSIVE, TIMEOUT, Timeouts};

/// The ticks of a follower's clock and of the leader's clock since the follower's election timer
/// was set. Ticks are counted only while a lease timer of the leader runs.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Ticks {
    follower: u64,
    leader: u64,
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each says that one thing has happened"
)]
pub(in crate::consensus::raft) struct LeaseHistory {
    pub(in crate::consensus::raft) clients: ClientHistory,
    /// The number of ticks by which the clock of the first leader, node 0, may fall behind during
    /// one election timeout.
    drift: u64,
    /// The lease timers that are running at the first leader.
    counting: BTreeSet<Timer>,
    /// The tick counts for each follower.
    ticks: BTreeMap<NodeId, Ticks>,
    /// The nodes that have a lease.
    holders: BTreeSet<NodeId>,
    /// True once the first leader has had a lease.
    was_leased: bool,
    /// True once the first leader's clock has lost more than the permitted drift.
    pub(super) has_drifted: bool,
    /// True once a node with a lease has answered a read.
    pub(in crate::consensus::raft) has_read: bool,
    /// True once another node has been elected after the end of a lease.
    pub(super) has_successor: bool,
}

impl AsRef<History> for LeaseHistory {
    fn as_ref(&self) -> &History {
        &self.clients.cluster
    }
}

impl fmt::Debug for LeaseHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.clients)?;
        for holder in &self.holders {
            write!(f, "; {holder} has a lease")?;
        }
        for (node, Ticks { follower, leader }) in &self.ticks {
            write!(
                f,
                "; since {node} set its election timer, its clock ticked {follower} times, that of \
                 {LEADER} {leader}"
            )?;
        }
        for (is, words) in [
            (self.has_drifted, "a clock drifted beyond the bound"),
            (self.has_read, "a read was answered by a lease"),
            (self.has_successor, "another was elected after a lease"),
        ] {
            if is {
                write!(f, "; {words}")?;
            }
        }
        Ok(())
    }
}

impl LeaseHistory {
    pub(in crate::consensus::raft) fn new(drift: u64) -> Self {
        Self {
            drift,
            ..Self::default()
        }
    }

    /// Records a tick of a node's clock. The clocks have drifted too far if a follower has counted
    /// a whole election timeout while the leader, whose lease timer still runs, has counted less
    /// than the timeout minus the permitted drift.
    fn on_tick(&mut self, node: NodeId) {
        let lease = TIMEOUT - self.drift;
        if node == LEADER {
            for ticks in self.ticks.values_mut() {
                ticks.leader += 1;
            }
            // Once the leader has counted a whole lease, its clock was fast enough for that
            // follower.
            self.ticks.retain(|_, ticks| ticks.leader < lease);
        } else if let Some(ticks) = self.ticks.get_mut(&node) {
            ticks.follower += 1;
            self.has_drifted |= ticks.follower == TIMEOUT;
        }
    }

    fn on_start(&mut self, node: NodeId, timer: Timer) {
        match timer {
            Timer::Lease(_) if node == LEADER => {
                self.counting.insert(timer);
            }
            Timer::Election if !self.counting.is_empty() => {
                self.ticks.insert(node, Ticks::default());
            }
            Timer::Lease(_)
            | Timer::Election
            | Timer::LongElection(_)
            | Timer::Heartbeat
            | Timer::Quorum
            | Timer::Transfer
            | Timer::Spooled { .. } => {}
        }
    }

    /// Records that a timer has stopped. Drift matters only while both the leader's lease timer and
    /// the follower's election timer run.
    fn on_stop(&mut self, node: NodeId, timer: Timer) {
        if node == LEADER && self.counting.remove(&timer) && self.counting.is_empty() {
            self.ticks.clear();
        }
        if timer == Timer::Election {
            self.ticks.remove(&node);
        }
    }

    fn on_raft_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Leased { .. } => {
                self.was_leased |= node == LEADER;
                self.holders.insert(node);
            }
            Event::LeaseEnded { .. } => {
                self.holders.remove(&node);
            }
            Event::Elected { term, .. } => {
                let others = self.holders.iter().copied().filter(|other| *other != node);
                let others: NodeSet = others.collect();
                let is_exclusive = require!(
                    others.is_empty(),
                    "{node} is elected for {term:?}, while a lease is still held by {others}."
                );
                let violated = &mut self.clients.cluster.violated;
                violated.check(LEASE_EXCLUSIVE, is_exclusive);
                self.has_successor |= self.was_leased && others.is_empty();
            }
            Event::Replied { reply, .. } => {
                self.has_read |= matches!(reply, Reply::Value(_)) && self.holders.contains(&node);
            }
            Event::Proposed { .. }
            | Event::Decided { .. }
            | Event::Committed { .. }
            | Event::Installed { .. }
            | Event::Transferred { .. }
            | Event::ReadIndex { .. }
            | Event::Abandoned { .. }
            | Event::Refused { .. } => {}
        }
    }
}

impl<M> Ghost<Timed<M, Timeouts>> for LeaseHistory
where
    M: HasTimers + Machine<Call = Call, Event = Event>,
{
    fn on_call(&mut self, client: usize, node: NodeId, call: &Call) {
        Ghost::<M>::on_call(&mut self.clients, client, node, call);
    }

    fn on_event(&mut self, node: NodeId, event: &TimedEvent<Event, M::Timer>) {
        match event {
            TimedEvent::Ticked => self.on_tick(node),
            TimedEvent::Started(timer) => {
                if let Some(timer) = M::raft_timer(timer) {
                    self.on_start(node, timer);
                }
            }
            TimedEvent::Stopped(timer) => {
                if let Some(timer) = M::raft_timer(timer) {
                    self.on_stop(node, timer);
                }
            }
            TimedEvent::Event(event) => {
                self.on_raft_event(node, event);
                Ghost::<M>::on_event(&mut self.clients, node, event);
            }
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        self.holders.remove(&node);
        self.ticks.remove(&node);
        // The lease timers end with the leader, and no clock is measured against them any more.
        if node == LEADER {
            self.counting.clear();
            self.ticks.clear();
        }
    }
}
