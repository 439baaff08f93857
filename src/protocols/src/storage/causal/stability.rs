//! Tracking of the updates that each member has, which decides what is resent and what leaves the
//! log.
//!
//! An update is *stable*, and leaves the log, once all members are known to have delivered it. A
//! node whose log stops shrinking sends an *inquiry*: it asks all members what they know of the
//! members whose acknowledgements it lacks.

use super::update::is_counted;
use super::{Causal, Durable, Message, Timer};
use crate::values::clock::Vector;
use quorate_machine::{NodeId, NodeSet, Outbox, State};

impl Causal {
    /// Receives the vector of what a member has delivered.
    pub(super) fn on_acknowledge(&self, state: &mut State<Self>, from: NodeId, clock: &Vector) {
        if is_counted(clock, self.members) {
            self.learn(&mut state.durable, from, clock);
        }
    }

    /// Records what a member has delivered, and truncates the log.
    pub(super) fn learn(&self, durable: &mut Durable, member: NodeId, clock: &Vector) {
        if durable.learn(member, clock) {
            self.truncate_log(durable);
        }
    }

    /// Drops the updates that have become stable (§5.3).
    pub(crate) fn truncate_log(&self, durable: &mut Durable) {
        let stable = self.stable(durable);
        if stable != durable.stable {
            durable.forget(stable);
        }
    }

    /// The updates that all members are known to have delivered.
    pub(super) fn stable(&self, durable: &Durable) -> Vector {
        let count = |origin| {
            let known = |member| {
                durable
                    .known
                    .get(&member)
                    .map_or(0, |clock| clock.get(origin))
            };
            let counts = self.others().iter().map(known);
            counts.fold(durable.clock.get(origin), u64::min)
        };
        let counts = self.members.iter().map(|origin| (origin, count(origin)));
        counts.filter(|(_, count)| *count > 0).collect()
    }

    /// Builds an acknowledgement of the other nodes' updates that this node has delivered. The
    /// node's own count is omitted, because its updates carry that count.
    pub(super) fn acknowledgement(&self, clock: &Vector) -> Message {
        let others = clock.iter().filter(|(node, _)| *node != self.me);
        Message::Acknowledge(others.collect())
    }

    /// Sends an inquiry to all members. The inquiry names each member that is not known to have the
    /// oldest logged update of some origin. A member that lacks only later updates is named once
    /// those updates are the oldest.
    pub(super) fn inquire(&self, durable: &Durable, out: &mut Outbox<Self>) {
        let lags = |member: &NodeId| {
            let known = durable.known.get(member);
            durable.clock.iter().any(|(origin, count)| {
                let stable = durable.stable.get(origin);
                stable < count && known.is_none_or(|known| known.get(origin) <= stable)
            })
        };
        let lagging = self.others().iter().filter(lags).collect();
        let stable = durable.stable.clone();
        out.broadcast(self.others(), &Message::Inquire { lagging, stable });
    }

    /// Answers an inquiry with what this node knows about each lagging member, if that goes beyond
    /// the inquirer's stable updates. Each member gets a separate message, so that each message
    /// fits in one datagram.
    pub(super) fn on_inquire(
        durable: &Durable,
        from: NodeId,
        lagging: NodeSet,
        stable: &Vector,
        out: &mut Outbox<Self>,
    ) {
        for (&member, known) in &durable.known {
            if lagging.contains(member) && !stable.dominates(known) {
                let delivered = known.clone();
                out.send(from, Message::Relay { member, delivered });
            }
        }
    }

    /// Keeps the push and inquiry timers set exactly while the log has updates. `before` is the
    /// result of [`Durable::log_start`] from before the step.
    pub(super) fn update_timers(
        &self,
        before: Option<&Vector>,
        durable: &Durable,
        out: &mut Outbox<Self>,
    ) {
        let is_idle = durable.log.is_empty();
        match (before, is_idle) {
            (None, false) => out.set_timer(Timer::Push),
            (Some(_), true) => out.cancel_timer(Timer::Push),
            (None, true) | (Some(_), false) => {}
        }
        if !self.has_inquiries {
            return;
        }
        if is_idle && before.is_some() {
            out.cancel_timer(Timer::Inquire);
        } else if !is_idle && before != Some(&durable.stable) {
            // The delay starts anew whenever the log shrinks.
            out.set_timer(Timer::Inquire);
        }
    }
}
