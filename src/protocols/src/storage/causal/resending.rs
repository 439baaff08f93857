//! The resending of updates that a member has not acknowledged.
//!
//! At each *tick* of the push timer, a node sends each member a small batch of the oldest updates
//! that the member may lack. That repairs a lost message. But a member that is far behind would
//! never catch up if clients wrote more than one batch in each interval. So the acknowledgement of
//! a batch brings such a member the next one.
//!
//! Under load, a healthy member also seems to lack many updates, because they are still in flight.
//! To resend those would multiply the traffic. A member therefore counts as behind only if it
//! still lacks an update that this node already had at the previous tick.

use serde::{Deserialize, Serialize};

use super::{Causal, Durable, Message, Update};
use crate::values::clock::{Dot, Vector};
use quorate_machine::{NodeId, Outbox, State};

/// The record of a member that lacked more than one batch at the last tick.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Backlog {
    /// This node's clock at that tick. The member is behind if it has less at the next tick.
    pub due: Vector,
    /// If the member is behind, the clock that it will have after the batch in flight.
    pub batch_end: Option<Vector>,
}

impl Causal {
    /// Handles a tick: sends each member a batch, and notes the members that lack more.
    pub(super) fn push(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let State { durable, volatile } = state;
        for member in self.others() {
            let earlier = volatile.backlogs.remove(&member);
            let is_behind =
                earlier.is_some_and(|backlog| !has_delivered(durable, member, &backlog.due));
            let end = self.send_batch(durable, member, self.pushed_max, out);
            if self.next_update(durable, &end).is_some() {
                let backlog = Backlog {
                    due: durable.clock.clone(),
                    batch_end: is_behind.then_some(end),
                };
                volatile.backlogs.insert(member, backlog);
            }
        }
    }

    /// Sends the next batch to each member that is behind and has acknowledged its last one.
    pub(super) fn continue_catch_up(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let State { durable, volatile } = state;
        for (&member, Backlog { due, batch_end }) in &volatile.backlogs.clone() {
            // A member acknowledges each update, also a duplicate. Only the first acknowledgement
            // of the whole batch may bring another, or the batches would multiply.
            if !has_delivered(durable, member, batch_end.as_ref().unwrap_or(due)) {
                continue;
            }
            volatile.backlogs.remove(&member);
            if batch_end.is_none() {
                continue; // The member was not behind: its updates were only in flight.
            }
            let end = self.send_batch(durable, member, self.catch_up_max, out);
            if self.next_update(durable, &end).is_some() {
                let backlog = Backlog {
                    due: due.clone(),
                    batch_end: Some(end),
                };
                volatile.backlogs.insert(member, backlog);
            }
        }
    }

    /// Sends a member the first updates that it may lack, causes first, so that it can deliver each
    /// at once. Returns the clock that the member will then have.
    fn send_batch(
        &self,
        durable: &Durable,
        member: NodeId,
        count_max: usize,
        out: &mut Outbox<Self>,
    ) -> Vector {
        let mut clock = durable.known.get(&member).cloned().unwrap_or_default();
        for _ in 0..count_max {
            let Some(update) = self.next_update(durable, &clock) else {
                break;
            };
            clock.merge(&update.version.stamp);
            out.send(member, Message::Update(update.clone()));
        }
        clock
    }

    /// An update in the log that a member with this clock can deliver next.
    fn next_update<'a>(&self, durable: &'a Durable, clock: &Vector) -> Option<&'a Update> {
        self.members.iter().find_map(|node| {
            let counter = clock.get(node).checked_add(1)?;
            let update = durable.log.get(&Dot { node, counter })?;
            update.version.is_next(clock).then_some(update)
        })
    }
}

/// True if the member is known to have delivered all updates that `clock` counts.
fn has_delivered(durable: &Durable, member: NodeId, clock: &Vector) -> bool {
    let known = durable.known.get(&member);
    known.is_some_and(|known| known.dominates(clock))
}
