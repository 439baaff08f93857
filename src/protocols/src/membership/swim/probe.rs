//! Probes. A *probe* of a member is a direct ping and, if that is not answered, indirect pings
//! through other members, the *helpers*.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::iter::{once, successors};

use serde::{Deserialize, Serialize};

use super::{MemberStates, Message, Swim, Timer, Volatile};
use crate::values::group::hash;
use quorate_machine::{NodeId, Outbox, State};

/// The default for [`Swim::relays_max`].
pub const RELAYS_MAX: usize = 64;

/// The probe in progress. A member has at most one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Probe {
    /// The pinged member.
    pub target: NodeId,
    /// The number of the probe, which its answer repeats.
    pub number: u64,
    /// The members that were asked to ping as well.
    pub asked: BTreeSet<NodeId>,
}

/// A helper's record of an indirect ping that it sent on behalf of another member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Relay {
    /// The number of the other member's probe.
    pub number: u64,
    /// The pinged member, or `None` once that member's answer has been forwarded.
    pub target: Option<NodeId>,
}

impl Relay {
    fn open(number: u64, target: NodeId) -> Self {
        let target = Some(target);
        Self { number, target }
    }
}

impl Swim {
    /// Returns the members that this one pings. With a full view, these are all other live members.
    ///
    /// With a partial view, the n live members are arranged on a circle in the order of their ids.
    /// Let r = `helpers` + 2. A *line* with stride s consists of the r − 1 members that are s, 2s,
    /// … places ahead of this member. The neighbours are the lines with the strides 1, n / r, n /
    /// r², … So an update spreads in O(log N) hops, and every member is pinged by its predecessor.
    /// The helpers of a probe are the other members on the target's line, which are linked to the
    /// target too.
    pub fn neighbours(&self, volatile: &Volatile) -> Vec<NodeId> {
        match self.neighbours_max {
            Some(count) => self
                .lines(volatile, count)
                .into_iter()
                .flatten()
                .take(count)
                .collect(),
            None => self.live(volatile).collect(),
        }
    }

    /// Returns as many lines (see [`Self::neighbours`]) as are needed to hold `count` members.
    fn lines(&self, volatile: &Volatile, count: usize) -> Vec<Vec<NodeId>> {
        let mut circle: Vec<NodeId> = self.live(volatile).collect();
        let lower = circle.partition_point(|node| *node < self.me);
        circle.rotate_left(lower);
        let radix = self.helpers as usize + 2;
        let strides = successors(Some((circle.len() + 1) / radix), |stride| {
            Some(stride / radix)
        });
        let line = |stride: usize| {
            circle
                .iter()
                .skip(stride - 1)
                .step_by(stride)
                .take(radix - 1)
        };
        once(1)
            .chain(strides.take_while(|stride| *stride > 1))
            .take(count.div_ceil(radix - 1))
            .map(|stride| line(stride).copied().collect())
            .collect()
    }

    /// Returns a pseudo-random id, no greater than the greatest known one, by hashing this member's
    /// id with `number`.
    pub(super) fn scatter(&self, volatile: &Volatile, number: u64) -> NodeId {
        let last = volatile.view.last_key_value().map_or(0, |(node, _)| node.0);
        NodeId(hash(self.me, number) % last.saturating_add(1))
    }

    /// Sets probe timers for up to two of the neighbours that this round has not pinged yet. The
    /// first timer to fire selects the next target. Each neighbour is pinged once per round (§4.3).
    pub(super) fn set_probe_timers(&self, volatile: &mut Volatile, out: &mut Outbox<Self>) {
        if volatile.probe.is_some() {
            return;
        }
        if volatile.round.is_empty() {
            volatile.round = self.neighbours(volatile).into_iter().collect();
        }
        let start = self.scatter(volatile, volatile.number);
        let health = volatile.health;
        for &peer in volatile.round.range(start..).chain(&volatile.round).take(2) {
            if volatile.race.len() < 2 && volatile.race.insert(peer) {
                out.set_timer(Timer::Probe { peer, health });
            }
        }
    }

    fn cancel_probe_timer(&self, peer: NodeId, out: &mut Outbox<Self>) {
        for health in 0..=self.health_max {
            out.cancel_timer(Timer::Probe { peer, health });
        }
    }

    /// Cancels the timers that would select the next probe's target.
    pub(super) fn cancel_race(&self, volatile: &mut Volatile, out: &mut Outbox<Self>) {
        while let Some(peer) = volatile.race.pop_first() {
            self.cancel_probe_timer(peer, out);
        }
    }

    /// Cancels the timers of the probe in progress.
    pub(super) fn cancel_timeouts(&self, out: &mut Outbox<Self>) {
        for health in 0..=self.health_max {
            out.cancel_timer(Timer::Direct { health });
            out.cancel_timer(Timer::Indirect { health });
        }
    }

    /// Ends the probe, and begins the next period.
    fn end_probe(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        self.cancel_timeouts(out);
        state.volatile.probe = None;
        self.set_probe_timers(&mut state.volatile, out);
    }

    /// Stops probing a member that is dead or has left.
    pub(super) fn stop_probing(
        &self,
        state: &mut State<Self>,
        peer: NodeId,
        out: &mut Outbox<Self>,
    ) {
        state.volatile.round.remove(&peer);
        state.volatile.race.remove(&peer);
        self.cancel_probe_timer(peer, out);
        if state
            .volatile
            .probe
            .as_ref()
            .is_none_or(|probe| probe.target == peer)
        {
            self.end_probe(state, out);
        }
    }

    /// Starts a probe of the member whose probe timer fired first.
    pub(super) fn ping(&self, state: &mut State<Self>, target: NodeId, out: &mut Outbox<Self>) {
        let volatile = &mut state.volatile;
        if volatile.probe.is_some() || !volatile.round.remove(&target) {
            return; // One probe at a time, and each member once a round.
        }
        self.cancel_race(volatile, out);
        volatile.number = volatile.number.wrapping_add(1);
        let number = volatile.number;
        let asked = BTreeSet::new();
        volatile.probe = Some(Probe {
            target,
            number,
            asked,
        });
        let states = self.with_updates(volatile, target);
        self.count_ping(volatile, target);
        let health = volatile.health;
        let origin = self.me;
        out.send(
            target,
            Message::Ping {
                origin,
                number,
                states,
            },
        );
        out.set_timer(Timer::Direct { health });
    }

    /// Answers a ping.
    pub(super) fn on_ping(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        origin: NodeId,
        number: u64,
        states: &MemberStates,
        out: &mut Outbox<Self>,
    ) {
        self.merge(state, states, out);
        let target = self.me;
        // A member that has lost its disk may leave in an incarnation that the others have passed.
        // Its answers would then keep it alive in their views for ever.
        let is_overridden = states.get(&target) > state.volatile.view.get(&target);
        if is_overridden && self.has_left(&state.volatile) {
            return;
        }
        let states = self.with_updates(&state.volatile, from);
        out.send(
            from,
            Message::Ack {
                target,
                origin,
                number,
                states,
            },
        );
    }

    /// Asks helpers to ping the probe's target, because its direct answer is late.
    pub(super) fn on_direct_timeout(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Some(Probe { target, number, .. }) = state.volatile.probe else {
            return; // Answered.
        };
        let helpers = self.pick_helpers(&state.volatile, target, number);
        if helpers.is_empty() {
            return self.on_indirect_timeout(state, out); // No other member to ask.
        }
        let states = self.about(&state.volatile, target);
        let request = Message::PingRequest {
            target,
            number,
            states,
        };
        out.broadcast(helpers.iter().copied(), &request);
        if let Some(probe) = &mut state.volatile.probe {
            probe.asked = helpers;
        }
        let health = state.volatile.health;
        out.set_timer(Timer::Indirect { health });
    }

    /// Selects the helpers for an indirect ping of `target`. With a full view, the selection varies
    /// from probe to probe.
    pub(super) fn pick_helpers(
        &self,
        volatile: &Volatile,
        target: NodeId,
        number: u64,
    ) -> BTreeSet<NodeId> {
        if let Some(count) = self.neighbours_max {
            let lines = self.lines(volatile, count);
            let line = lines
                .iter()
                .find(|line| line.contains(&target))
                .or(lines.first());
            let others = line.into_iter().flatten().filter(|node| **node != target);
            return others.copied().take(self.helpers as usize).collect();
        }
        let view = &volatile.view;
        let start = self.scatter(volatile, !number);
        view.range(start..)
            .chain(view.range(..start))
            .filter(|(node, member)| member.is_live() && ![self.me, target].contains(node))
            .map(|(node, _)| *node)
            .take(self.helpers as usize)
            .collect()
    }

    /// Pings a member on behalf of another one.
    pub(super) fn on_ping_request(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        target: NodeId,
        number: u64,
        states: &MemberStates,
        out: &mut Outbox<Self>,
    ) {
        if target == self.me {
            return self.on_ping(state, from, from, number, states, out);
        }
        self.merge(state, states, out);
        let relays = &mut state.volatile.relays;
        if let Some(&Relay { number: latest, .. }) = relays.get(&from)
            && number <= latest
        {
            if number < latest {
                out.send(from, Message::Outdated { latest });
            }
            return; // A duplicate, or a request for a probe that has already ended.
        }
        if relays.len() >= self.relays_max && !relays.contains_key(&from) {
            relays.clear(); // This is as safe as a restart, and most entries are stale by now.
        }
        relays.insert(from, Relay::open(number, target));
        let origin = from;
        let states = self.about(&state.volatile, target);
        out.send(
            target,
            Message::Ping {
                origin,
                number,
                states,
            },
        );
    }

    /// Handles a helper's report that it has seen a higher probe number from this member, which
    /// happens after this member has lost its disk. Skips past that number, and asks the helpers
    /// again.
    ///
    /// A refutation does not always reveal the loss, because the member's incarnation may be the
    /// same as before the loss.
    pub(super) fn on_outdated(&self, state: &mut State<Self>, latest: u64, out: &mut Outbox<Self>) {
        let volatile = &mut state.volatile;
        if latest <= volatile.number {
            return; // The request was merely late.
        }
        volatile.number = latest.wrapping_add(1);
        if let Some(probe) = volatile
            .probe
            .as_mut()
            .filter(|probe| !probe.asked.is_empty())
        {
            probe.number = volatile.number;
            self.cancel_timeouts(out);
            self.on_direct_timeout(state, out);
        }
    }

    /// Ends the probe that is answered, or forwards the answer to its origin.
    #[expect(clippy::too_many_arguments, reason = "they are the message's fields")]
    pub(super) fn on_ack(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        target: NodeId,
        origin: NodeId,
        number: u64,
        states: &MemberStates,
        out: &mut Outbox<Self>,
    ) {
        if origin != self.me {
            let open = Relay::open(number, from);
            let relay = state
                .volatile
                .relays
                .get_mut(&origin)
                .filter(|relay| from == target && **relay == open);
            if let Some(relay) = relay {
                relay.target = None;
                self.merge(state, states, out);
                let states = self.about(&state.volatile, from);
                out.send(
                    origin,
                    Message::Ack {
                        target: from,
                        origin,
                        number,
                        states,
                    },
                );
            }
            return;
        }
        let probe = &state.volatile.probe;
        let is_awaited = probe
            .as_ref()
            .is_some_and(|probe| (probe.target, probe.number) == (target, number));
        if !is_awaited {
            // The answer is late or a duplicate. Its states are old, and the next ping will fetch
            // current ones. Ignoring them bounds the time during which an answer can have any
            // effect.
            return;
        }
        self.merge(state, states, out);
        state.volatile.health = state.volatile.health.saturating_sub(1);
        self.end_probe(state, out);
    }

    /// Suspects the member that answered neither directly nor through others.
    pub(super) fn on_indirect_timeout(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Some(Probe { target, asked, .. }) = state.volatile.probe.take() else {
            return; // Answered.
        };
        self.lower_health(&mut state.volatile);
        self.end_probe(state, out);
        self.suspect(state, target, asked, out);
    }

    /// Worsens local health by one (raises the score), after a failure that this member's own
    /// slowness may have caused.
    pub(super) fn lower_health(&self, volatile: &mut Volatile) {
        volatile.health = volatile.health.saturating_add(1).min(self.health_max);
    }
}
