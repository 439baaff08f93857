//! Failover on broken links: a *worker* (a node that may run the service) leaves the service to the
//! next worker unless it reaches both the *authority*, which grants the lease, and the *resource*,
//! which the service writes to.
//!
//! The failure detector cannot notice such a fault, because it watches only the links between
//! workers. So each worker pings the authority and the resource, and tells the authority whether
//! both answer. The authority's answer lists the workers that are *unable* to run the service. The
//! list is spread by the authority because every worker that could take over can reach the
//! authority, whichever links between workers are down.
//!
//! Pings do not show that a worker is too slow to renew a lease, or that it keeps restarting. Such
//! a worker loses its leases, however. So the workers have an order of succession, the *line*,
//! which is the cyclic order of their ids, and the authority's answer also says where the line
//! begins. A worker that takes over the lease moves to the front, and a worker that loses a lease
//! moves to the back. Nobody leaves the line, so a worker that has lost a lease is still chosen if
//! no other worker is able.
//!
//! A worker may also crash again and again, each time after its pings and before it asks for the
//! lease. It then loses no lease. So the line also moves on whenever the lease stays *vacant*:
//! nobody holds it for a long time.

use serde::{Deserialize, Serialize};

use super::{Message, Singleton, Timer, Volatile};
use crate::membership::lease::{Authority, Epoch, Part};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

/// The number of pings in a row that may go unanswered. After one more, a link counts as down.
pub const UNANSWERED_MAX: u64 = 4;

/// A node's knowledge of the links from the workers to the authority and to the resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Links {
    /// The number of this worker's last ping, counted from 1 after each boot.
    pub pings: u64,
    /// The number of the last ping that the authority has answered.
    pub answered_by_authority: u64,
    /// The number of the last ping that the resource has answered.
    pub answered_by_resource: u64,
    /// The workers that are unable to run the service. At the authority, these are the workers that
    /// have not recently reported working links. A worker copies the set from the authority's last
    /// answer, and adds itself while one of its own links is down.
    pub passed_over: NodeSet,
    /// The id at which the line of workers begins. It need not be the id of a worker. The authority
    /// decides it, and a worker copies it from the authority's last answer.
    pub front: NodeId,
    /// True if the authority's last answer named this worker as the holder of the lease.
    pub is_holder: bool,
}

impl Default for Links {
    fn default() -> Self {
        Self {
            pings: 0,
            answered_by_authority: 0,
            answered_by_resource: 0,
            passed_over: NodeSet::EMPTY,
            front: NodeId(0),
            is_holder: false,
        }
    }
}

impl Links {
    /// The first worker of `side` in the line that is not passed over.
    pub fn chosen(&self, side: NodeSet) -> Option<NodeId> {
        let able = side.difference(self.passed_over);
        able.iter()
            .min_by_key(|worker| (*worker < self.front, *worker))
    }

    /// The lower of the last ping numbers that the authority and the resource have answered.
    fn answered(&self) -> u64 {
        self.answered_by_authority.min(self.answered_by_resource)
    }

    /// True if the authority or the resource does not answer this worker in time.
    fn is_down(&self) -> bool {
        self.pings.saturating_sub(self.answered()) > UNANSWERED_MAX
    }
}

/// The holder and the token of the lease whose term is not over.
pub(super) fn current_lease(authority: &Authority) -> Option<(NodeId, Epoch)> {
    let grant = authority.grant.as_ref()?;
    Some((grant.to, authority.epoch))
}

/// The beginning of a line in which this worker is the last.
fn behind(worker: NodeId) -> NodeId {
    NodeId(worker.0.saturating_add(1))
}

impl Singleton {
    /// Starts the timers that watch the links. Until a worker's silence timer fires, the authority
    /// counts that worker as able, so that a restart of the authority does not move the service
    /// away from the holder. For the same reason, the line begins at the holder.
    pub(super) fn watch_links(&self, authority: &Authority, out: &mut Outbox<Self>) -> Links {
        if self.ping_ms.is_none() {
            return Links::default();
        }
        match self.lease.part() {
            Part::Holder => out.set_timer(Timer::Ping),
            Part::Authority => {
                for worker in self.lease.holders {
                    out.set_timer(Timer::Silence(worker));
                }
                if authority.grant.is_none() {
                    out.set_timer(Timer::Vacancy);
                }
            }
            Part::Resource | Part::Other => {}
        }
        Links {
            front: current_lease(authority).map_or(NodeId(0), |(holder, _)| holder),
            ..Links::default()
        }
    }

    /// At the authority: moves the line after a step that began with the lease `before`.
    pub(super) fn move_line(
        &self,
        state: &mut State<Self>,
        before: Option<(NodeId, Epoch)>,
        out: &mut Outbox<Self>,
    ) {
        let after = current_lease(&state.durable.authority);
        if self.ping_ms.is_none() || before == after {
            return;
        }
        match after {
            Some(_) => out.cancel_timer(Timer::Vacancy),
            None => out.set_timer(Timer::Vacancy),
        }
        let front = &mut state.volatile.links.front;
        match (before, after) {
            // The lease has expired, or its holder has lost it and has asked for a new one.
            (Some((loser, _)), _) => *front = behind(loser),
            // The last loser stays at the back, even if it gets a lease before it hears of that.
            (None, Some((holder, _))) if *front != behind(holder) => *front = holder,
            (None, _) => {}
        }
    }

    /// At the authority: moves the first worker to the back, since it has not taken the lease.
    ///
    /// That worker may be passed over at this moment, and yet be able for most of the time. So the
    /// line moves by one worker, able or not, and thus gives each worker its turn at the front.
    pub(super) fn on_vacancy(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let front = &mut state.volatile.links.front;
        let workers = self.lease.holders.iter();
        if let Some(first) = workers.min_by_key(|worker| (*worker < *front, *worker)) {
            *front = behind(first);
        }
        out.set_timer(Timer::Vacancy);
    }

    /// True if this worker must not ask for a new lease, because it has lost one that has yet to
    /// end at the authority, or because it is no longer the first in line. A new lease would keep
    /// its successor waiting for another term.
    pub(super) fn awaits_turn(&self, volatile: &Volatile) -> bool {
        let links = &volatile.links;
        let is_chosen = |view| Self::is_chosen(&view, links);
        self.ping_ms.is_some() && (links.is_holder || !self.view(volatile).is_some_and(is_chosen))
    }

    /// Pings the authority and the resource.
    pub(super) fn ping(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if self.lease.part() != Part::Holder {
            return;
        }
        self.change_links(state, out, |links| {
            links.pings = links.pings.saturating_add(1);
        });
        let links = &state.volatile.links;
        let ping = Message::Ping {
            number: links.pings,
            // Require an actual answer. Otherwise a worker that restarts while it is cut off from
            // the resource would claim to be able, and depose its successor.
            is_able: links.answered() > 0 && !links.is_down(),
        };
        out.set_timer(Timer::Ping);
        out.broadcast([self.lease.authority, self.lease.resource], &ping);
    }

    /// Answers the ping of a worker.
    pub(super) fn on_ping(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        number: u64,
        is_able: bool,
        out: &mut Outbox<Self>,
    ) {
        let part = self.lease.part();
        if !self.lease.holders.contains(from) || !matches!(part, Part::Authority | Part::Resource) {
            return;
        }
        let holder = current_lease(&state.durable.authority).map(|(holder, _)| holder);
        let links = &mut state.volatile.links;
        if part == Part::Authority && is_able {
            links.passed_over.remove(from);
            out.set_timer(Timer::Silence(from));
        }
        let pong = Message::Pong {
            number,
            unable: links.passed_over,
            front: links.front,
            is_holder: holder == Some(from),
        };
        out.send(from, pong);
    }

    /// Records the answer to a ping, unless the answer to a later ping has already arrived.
    pub(super) fn on_pong(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        number: u64,
        (unable, front, is_holder): (NodeSet, NodeId, bool),
        out: &mut Outbox<Self>,
    ) {
        if state.volatile.links.pings < number {
            return; // The answer to a ping from before a restart.
        }
        self.change_links(state, out, |links| {
            if from == self.lease.authority && links.answered_by_authority < number {
                links.answered_by_authority = number;
                links.passed_over = unable;
                links.front = front;
                links.is_holder = is_holder;
            } else if from == self.lease.resource && links.answered_by_resource < number {
                links.answered_by_resource = number;
            }
        });
    }

    /// Applies `change` to a worker's knowledge of the links. If that changes whether this worker
    /// is the chosen one, the worker decides again once its view has been stable for `settle_ms`,
    /// the settling time.
    ///
    /// Other changes must not restart the settling time. Otherwise the flapping links of workers
    /// that are not chosen anyway could postpone a decision without end.
    fn change_links(
        &self,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
        change: impl FnOnce(&mut Links),
    ) {
        let links = &mut state.volatile.links;
        let before = links.clone();
        change(links);
        // A worker that does not hear the authority must exclude itself. Its requests may still
        // arrive there, and would keep the lease from every other worker.
        if links.is_down() {
            links.passed_over.insert(self.lease.me);
        }
        let after = &state.volatile.links;
        if (before.passed_over, before.front) != (after.passed_over, after.front)
            && let Some(view) = self.view(&state.volatile)
            && Self::is_chosen(&view, &before) != Self::is_chosen(&view, after)
        {
            Self::begin_settling(out);
        }
    }
}
