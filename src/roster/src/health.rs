//! Each node tells each peer four times a second whether it is full, and how far it has come.
//!
//! The messages of the protocol would not show which peers a node hears, since many protocols are
//! silent while no client calls. And the node that takes a write need not be one that stores it, so
//! it must know whether those are full.

use std::time::Duration;

use quorate_machine::{NodeId, NodeSet, state};

use crate::{Members, Message, Node, Timer, View, Volatile};

/// The time without progress after which a node that is behind its peers counts as stalled.
pub const STALL: Duration = Duration::from_secs(5);

state! {
    #[derive(Copy, Default)]
    pub struct Health {
        pub limits: Limits,
        pub applied: u64,
    }

    /// The limits on its stored bytes that a node has passed.
    #[derive(Copy, Default)]
    pub struct Limits {
        pub of_data: bool,
        /// The limit on the records that reads of absent keys leave.
        pub of_reads: bool,
    }

    /// All zeros in a protocol without a log.
    #[derive(Copy, Default)]
    pub struct Progress {
        /// The number of the entries that the node has applied.
        pub applied: u64,
        /// Grows while it receives a snapshot.
        pub fetched: u64,
    }

    #[derive(Copy, Default)]
    pub struct Lag {
        /// The most progress so far. A transfer that begins again and again makes none.
        pub best: Progress,
        /// True while [`Timer::Stall`] is set, and once it has fired.
        pub is_behind: bool,
        pub is_stalled: bool,
    }
}

impl Members {
    /// A peer that has passed a limit. One that may be Byzantine must not stop all writes by saying
    /// so.
    pub fn peer_beyond(&self, volatile: &Volatile, limit: fn(Limits) -> bool) -> Option<NodeId> {
        let mut heard = volatile.heard().filter(|_| self.liars_max == 0);
        Some(heard.find(|(_, health)| limit(health.limits))?.0)
    }

    /// The most entries that a correct peer is known to have applied.
    pub fn applied_by_peers(&self, volatile: &Volatile) -> u64 {
        let mut applied: Vec<u64> = volatile.heard().map(|(_, peer)| peer.applied).collect();
        applied.sort_unstable();
        applied.into_iter().nth_back(self.liars_max).unwrap_or(0)
    }

    pub fn unheard(&self, volatile: &Volatile) -> NodeSet {
        let silent = volatile
            .peers
            .iter()
            .filter(|(_, link)| link.health.is_none());
        silent
            .map(|(id, _)| *id)
            .filter(|id| *id != self.me)
            .collect()
    }
}

impl Volatile {
    fn heard(&self) -> impl Iterator<Item = (NodeId, Health)> {
        let links = self.peers.iter();
        links.filter_map(|(id, link)| Some((*id, link.health?)))
    }
}

impl Node<'_> {
    pub(crate) fn observe(&mut self, view: View) {
        let before = std::mem::replace(&mut self.volatile.view, view);
        if view.limits != before.limits {
            self.send_health();
        }
        if view.progress > self.volatile.lag.best {
            self.volatile.lag.best = view.progress;
            self.end_lag();
        }
        self.watch_lag();
    }

    pub(crate) fn send_health(&mut self) {
        let View {
            limits, progress, ..
        } = self.volatile.view;
        let applied = progress.applied;
        let message = Message::Health(Health { limits, applied });
        self.out.broadcast(self.others(), &message);
    }

    /// `None` stands for a silence.
    pub(crate) fn on_health(&mut self, peer: NodeId, health: Option<Health>) {
        if let Some(link) = self.volatile.peers.get_mut(&peer) {
            link.health = health;
        }
        if health.is_some() {
            self.out.set_timer(Timer::Silence(peer));
        }
        self.watch_lag();
    }

    fn watch_lag(&mut self) {
        let theirs = self.settings.applied_by_peers(self.volatile);
        if theirs <= self.volatile.view.progress.applied {
            self.end_lag();
        } else if !std::mem::replace(&mut self.volatile.lag.is_behind, true) {
            self.out.set_timer(Timer::Stall);
        }
    }

    fn end_lag(&mut self) {
        self.volatile.lag.is_stalled = false;
        if std::mem::take(&mut self.volatile.lag.is_behind) {
            self.out.cancel_timer(Timer::Stall);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_machine::{Coins, Input, Output, State, boot, handle};

    use super::*;
    use crate::{Call, Peer, Roster};

    fn members(liars_max: usize) -> Members {
        let peer = |id| Peer {
            id,
            address: String::new(),
            clients: String::new(),
            key: String::new(),
        };
        Members {
            me: NodeId(0),
            founders: 4,
            configured: (0..4).map(peer).collect(),
            has_log: false,
            liars_max,
            call_timeout: STALL,
        }
    }

    /// Returns true if the step begins the wait for [`Timer::Stall`].
    fn step(members: &Members, state: &mut State<Members>, input: Input<Members>) -> bool {
        let sealed = Coins::given(&[]).step_with(state, |state, out| {
            handle(members, state, input, out);
        });
        let mut timers = sealed.timers();
        timers.any(|output| matches!(output, Output::SetTimer(Timer::Stall)))
    }

    fn report(from: u64, applied: u64) -> Input<Members> {
        let limits = Limits::default();
        Input::Message {
            from: NodeId(from),
            message: Message::Health(Health { limits, applied }),
        }
    }

    fn progress(applied: u64, fetched: u64) -> Input<Members> {
        Input::Call(Call::Observe(View {
            progress: Progress { applied, fetched },
            ..View::default()
        }))
    }

    #[test]
    fn a_node_stalls_only_while_it_is_behind_and_gets_no_further_than_before() {
        let members = members(0);
        let state = &mut boot(&members, Roster::default()).state;
        assert!(!step(&members, state, report(1, 0)));
        assert!(step(&members, state, report(1, 9)));
        assert!(step(&members, state, progress(0, 5)));
        for again in [progress(0, 0), progress(0, 5), report(2, 10)] {
            assert!(!step(&members, state, again));
        }
        step(&members, state, Input::Timer(Timer::Stall));
        assert!(state.volatile.lag.is_stalled);
        assert!(!step(&members, state, progress(10, 0)));
        assert!(!state.volatile.lag.is_stalled);
    }

    #[test]
    fn a_byzantine_peer_alone_makes_no_node_lag() {
        let members = members(1);
        let state = &mut boot(&members, Roster::default()).state;
        assert!(!step(&members, state, report(1, 99)));
        assert!(step(&members, state, report(2, 1)));
    }
}
