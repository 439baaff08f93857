//! The limits that keep the models of membership finite: probes, pings and requests for the lease.

use quorate_checker::bounds::Bound;
use quorate_protocols::membership::{Membership, Message, Timer, singleton, swim};

use crate::common::prelude::*;
use crate::membership::singleton::OnePing;

#[derive(Clone, Debug, Default)]
pub(super) struct Limits {
    /// The workers that probe once per boot. The others probe only in the runs that check liveness.
    pub(super) probing: NodeSet,
    /// For each worker in the order of ids, the maximum number of pings that it sends to the
    /// authority and the resource. All but the last of a worker's pings are lost. Workers beyond
    /// the end of the slice ping only in the runs that check liveness.
    pub(super) pings: &'static [u64],
    /// The number of requests for the lease, after the first, that the timer `KeepLease` may make.
    pub(super) further_requests: u64,
    /// True if [`OnePing`] bounds the service, in place of `pings` and `further_requests`. Workers
    /// then also inquire about dead ones.
    pub(super) has_one_ping: bool,
    /// True if the messages in flight may still arrive in the runs that check liveness.
    pub(super) keeps_messages: bool,
}

impl Limits {
    pub(super) fn of(&self, me: NodeId) -> NodeBounds {
        NodeBounds {
            me,
            probes: self.probing.contains(me).into(),
            pings: self.pings,
            requests: 1 + self.further_requests,
            service: self.has_one_ping.then_some(OnePing { me }),
        }
    }
}

/// The bounds of one node. They are enforced by holding back timers, which suffices because only
/// timers begin probes and repeat requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeBounds {
    me: NodeId,
    probes: u64,
    /// The maximum number of pings of each worker: see [`Limits::pings`].
    pings: &'static [u64],
    requests: u64,
    /// See [`Limits::has_one_ping`].
    service: Option<OnePing>,
}

impl NodeBounds {
    fn pings_of(&self, worker: NodeId) -> u64 {
        let place = usize::try_from(worker.0).ok();
        let pings = place.and_then(|place| self.pings.get(place));
        pings.copied().unwrap_or(0)
    }
}

impl Bound<Membership> for NodeBounds {
    fn describe(&self) -> String {
        let probes = match self.probes {
            0 => "no probe begins".to_owned(),
            count => format!("probes end at number {count} of each boot"),
        };
        if let Some(service) = self.service {
            return format!("{probes}, {}", service.describe());
        }
        let pings = match self.pings {
            [] => "no worker pings the authority or times out there".to_owned(),
            counts => format!(
                "the workers send {counts:?} pings of which only the last may arrive, only n0 \
                 times out at the authority or loses its place in the line for a vacant lease"
            ),
        };
        format!(
            "{probes}, a worker's timer asks for the lease only up to request {}, {pings}, and no \
             worker inquires about a dead one",
            self.requests
        )
    }

    fn is_beyond(&self, state: &State<Membership>, timer: &Timer) -> bool {
        /// The size of the range of probe numbers that each incarnation uses. So a probe number
        /// modulo this size counts the probes since boot.
        const NUMBERS: u64 = 1 << 32;
        match timer {
            Timer::Swim(swim::Timer::Probe { .. }) => {
                self.probes <= state.volatile.swim.number % NUMBERS
            }
            Timer::Singleton(timer) if let Some(service) = self.service => {
                service.holds_back(&state.durable.lease, &state.volatile.singleton, timer)
            }
            Timer::Singleton(singleton::Timer::KeepLease) => {
                self.requests <= state.volatile.singleton.lease.requests
            }
            Timer::Singleton(singleton::Timer::Ping) => {
                self.pings_of(self.me) <= state.volatile.singleton.links.pings
            }
            // The authority may time out only on the pings of the first worker, and only in a model
            // with pings.
            Timer::Singleton(singleton::Timer::Silence(worker)) => {
                self.pings.is_empty() || *worker != NodeId(0)
            }
            Timer::Singleton(singleton::Timer::Vacancy) => {
                self.pings.is_empty() || state.volatile.singleton.links.front != NodeId(0)
            }
            Timer::Swim(swim::Timer::Inquire { .. }) => self.service.is_none(),
            Timer::Swim(_) | Timer::Singleton(_) => false,
        }
    }

    fn is_lost(&self, from: NodeId, message: &Message) -> bool {
        match message {
            Message::Singleton(message) if let Some(service) = self.service => {
                service.is_lost(from, message)
            }
            Message::Singleton(singleton::Message::Ping { number, .. }) => {
                *number < self.pings_of(from)
            }
            Message::Singleton(_) | Message::Swim(_) => false,
        }
    }
}
