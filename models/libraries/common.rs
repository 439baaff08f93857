//! Timers and building blocks that the worlds of several libraries share. A *world* is one finite
//! model for the checker: nodes, clients, faults and properties.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use quorate_hosting::checker::check::Suite;
pub use quorate_hosting::checker::prefix::{N0, N1, N2};
use quorate_hosting::log::{Call, Entry, LogWorld, View};
use quorate_hosting::prelude::*;

/// The longest election timeout of every replicated log here.
pub const TIMEOUT: Duration = Duration::from_secs(1);

/// The address by which each end of a channel knows the other. No socket is opened.
pub const PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 5_000);

/// The timers of a Raft node.
#[derive(Clone, Debug, PartialEq)]
pub enum Timer {
    Election,
    Heartbeat,
}

/// Restarts the one timer that a Raft node has in its present role.
pub fn set_timer_of_role<L: Library<Timer = Timer>>(leads: bool, io: &mut Io<L>) {
    if leads {
        io.cancel_timer(Timer::Election);
        io.set_timer(Timer::Heartbeat, TIMEOUT * 2 / 5);
    } else {
        io.cancel_timer(Timer::Heartbeat);
        io.set_random_timer(Timer::Election, TIMEOUT / 2..TIMEOUT);
    }
}

/// The checks of one library. They pin no counts: a test compares those with
/// `models/book/libraries/results.md`.
pub fn protocol(
    name: &'static str,
    summary: &'static str,
    worlds: Vec<Check>,
    bugs: Vec<Check>,
) -> Suite {
    Suite {
        name,
        summary,
        worlds,
        bugs,
        soundness_checks: Vec::new(),
    }
}

/// Three Raft nodes, whose election timers may fire `count` times in total.
pub fn elections<L: Library<Timer = Timer>>(glue: L, count: u32) -> Cluster<L> {
    Cluster::new(3, glue).timer_budget(pattern!(Timer::Election), count)
}

/// Three Raft nodes, of which n0 campaigns once and gets these calls.
pub fn led_by_n0<L: Library<Call = Call, Timer = Timer>>(glue: L, calls: &[Call]) -> Cluster<L> {
    elections(glue, 1)
        .timers_fire_if("only n0 times out", |id, _, _| id == N0)
        .client_at(N0, calls.iter().copied())
}

/// Adds settings to a world, and properties which show that the world reaches the situation that it
/// is meant to check.
pub trait Scenario: Sized {
    /// Delivers messages in order, as TCP does, and allows up to `resets` connection resets.
    fn ordered(self, resets: u8) -> Self;
    /// Lets any one node crash, and requires that in some run with a crash all three nodes commit
    /// the write.
    fn with_crash(self) -> Self;
    fn with_two_leaders(self) -> Self;
    /// Requires that in some run n2 commits `count` membership changes.
    fn with_changes(self, count: usize) -> Self;
}

impl<L: Library<Call = Call, View = View>> Scenario for LogWorld<L> {
    fn ordered(self, resets: u8) -> Self {
        self.network(Network::Ordered { resets }).link_capacity(16)
    }

    fn with_crash(self) -> Self {
        self.crashes(0..3, 1)
            .sometimes("all commit despite a crash", |state| {
                let informed =
                    views(state).filter(|(_, it)| it.committed.contains(&Entry::Write(1)));
                state.adversary.crashes == 0 && informed.count() == 3
            })
    }

    fn with_two_leaders(self) -> Self {
        self.sometimes("a deposed leader has not noticed", |state| {
            views(state)
                .filter(|(_, view)| view.leads.is_some())
                .count()
                == 2
        })
    }

    fn with_changes(self, count: usize) -> Self {
        self.sometimes("n2 commits every change", move |state| {
            views(state).any(|(id, view)| {
                let changes = view.committed.iter().filter(|it| **it == Entry::Membership);
                id == N2 && changes.count() == count
            })
        })
    }
}

/// Requires a run in which n2 has a snapshot. Only n0 compacts, so n2 must have received it.
pub fn with_snapshot_at_n2<L: Library<Call = Call, View = View>>(
    world: LogWorld<L>,
    has_snapshot: fn(&L::Durable) -> bool,
) -> LogWorld<L> {
    world.sometimes("n2 installs a snapshot", move |state| {
        state
            .durable_states()
            .any(|(id, durable)| id == N2 && durable.iter().any(|it| has_snapshot(it.get())))
    })
}
