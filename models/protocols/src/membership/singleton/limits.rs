//! The limits that keep a model finite in which every kind of timer fires.

use quorate_checker::bounds::Bound;
use quorate_checker::prefix::{N0, N1};
use quorate_protocols::membership::lease::{Durable, Epoch};
use quorate_protocols::membership::singleton::{Message, Singleton, Timer, Volatile};

use super::RESOURCE;
use crate::common::prelude::*;

/// The bounds of one of four nodes. The second worker pings once, and so may learn that the first
/// has been silent, has lost its lease, or has left it vacant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OnePing {
    pub(crate) me: NodeId,
}

impl OnePing {
    /// True if firing the timer would exceed the bounds.
    pub(crate) fn holds_back(self, durable: &Durable, volatile: &Volatile, timer: &Timer) -> bool {
        let authority = &durable.authority;
        let holder = authority.grant.as_ref().map(|grant| grant.to);
        match timer {
            Timer::KeepLease => self.me != N0 || 2 <= volatile.lease.requests,
            Timer::Ping => self.me != N1 || 1 <= volatile.links.pings,
            Timer::Silence(worker) => *worker != N0 || holder != Some(N0),
            Timer::Vacancy => volatile.links.front != N0 || authority.epoch != Epoch(0),
            Timer::Settle | Timer::Turn | Timer::Lease(_) => false,
        }
    }
}

impl Bound<Singleton> for OnePing {
    fn describe(&self) -> String {
        "only the timer of n0 asks for the lease again, up to request 2, n1 sends the only ping, \
         which does not reach the resource, and only n0 times out at the authority, while it has \
         the lease, or loses its place in the line, before the first lease"
            .to_owned()
    }

    fn is_beyond(&self, state: &State<Singleton>, timer: &Timer) -> bool {
        self.holds_back(&state.durable, &state.volatile, timer)
    }

    fn is_lost(&self, _: NodeId, message: &Message) -> bool {
        // A worker gives way only after several pings, so the resource's answer decides nothing.
        self.me == RESOURCE && matches!(message, Message::Ping { .. })
    }
}
