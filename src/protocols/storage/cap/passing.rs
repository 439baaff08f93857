//! A follower passes a command with a request id to the leader, instead of deposing it.
//!
//! A change of leader costs such commands dearly: the [expired records](crate::expired) are lost,
//! and with them every old request id. But these commands are also the only writes that may be
//! repeated at will. So the leader simply treats a passed command as one more attempt:
//!
//! ```text
//! follower  -- Pass -->    leader    Resent at each retry, to the leader of the present epoch.
//! follower  <-- Return --  leader    The reply, once a majority has stored the command.
//! ```
//!
//! If no reply comes within `give_up_ms`, the follower claims an epoch and executes the command
//! itself, as yet another attempt. That a command takes effect at most once thus rests on the
//! completion records alone. This file adds one rule: a command that has been passed is never
//! refused as without effect, because a copy of it may still reach a leader.

use serde::{Deserialize, Serialize};

use super::{Cap, Event, Goal, Message, Operation, Pending, Tag, Timer};
use quorate_machine::{Map, NodeId, Outbox, State};
use quorate_values::kv::{self, Reply, RequestId};

/// The way by which an operation has come to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Origin {
    /// A call at this node, of which no earlier attempt can take effect.
    Call,
    /// A call at this node, whose command has been passed on, or was stored in an earlier epoch.
    Repetition,
    /// A command that a follower has passed to this node.
    Follower {
        /// The follower.
        node: NodeId,
        /// The id of the operation at the follower.
        operation: Operation,
    },
}

/// The commands that a leader has taken from one follower. Without this memory, each copy of a
/// [`Message::Pass`] would cost two round trips. Safety does not depend on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Taken {
    /// The follower waits for no operation before this one.
    pub oldest: Operation,
    /// The operations from `oldest` on, each with its reply once that is known.
    pub replies: Map<Operation, Option<(Tag, Reply)>>,
}

impl Cap {
    /// Passes a call of this node to the leader if that is possible, and otherwise begins it here.
    /// The last attempt is never passed, because the leader may be down.
    pub(super) fn pass_or_begin(
        &self,
        state: &mut State<Self>,
        mut pending: Pending,
        out: &mut Outbox<Self>,
    ) {
        if !pending.is_repeatable() || self.other_leader(state).is_none() {
            return self.begin(state, pending, out);
        }
        let number = state.volatile.next;
        state.volatile.next += 1;
        pending.origin = Origin::Repetition;
        state.volatile.passed.insert(number, pending);
        out.set_timer(Timer::Retry(number));
        out.set_timer(Timer::GiveUp(number));
        self.pass(state, number, out);
    }

    /// The leader of the epoch that this node has joined, unless that is this node.
    fn other_leader(&self, state: &State<Self>) -> Option<NodeId> {
        let leader = state.durable.epoch.leader;
        leader.filter(|leader| self.peers().contains(*leader))
    }

    /// Sends a passed command to the present leader, which may be this node by now.
    pub(super) fn pass(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        let Some(leader) = self.other_leader(state) else {
            return self.take_back(state, number, out);
        };
        let passed = &mut state.volatile.passed;
        let oldest = passed.first().map_or(number, |(oldest, _)| *oldest);
        if let Some(pending) = passed.get_mut(&number)
            && let Goal::Once {
                request_id,
                operation: command,
            } = pending.goal.clone()
        {
            pending.epoch = state.durable.epoch;
            let operation = Operation {
                incarnation: state.durable.incarnation,
                number,
            };
            let message = Message::Pass {
                operation,
                oldest,
                request_id,
                command,
            };
            out.send(leader, message);
        }
    }

    /// Stops waiting for the leader, and begins a passed command at this node.
    pub(super) fn take_back(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        if let Some(mut pending) = state.volatile.passed.remove(&number) {
            Self::cancel_timers(number, out);
            pending.claims_left = pending.claims_left.saturating_sub(1);
            self.begin(state, pending, out);
        }
    }

    /// At the leader: begins a follower's command, unless it has done so before.
    pub(super) fn on_pass(
        &self,
        state: &mut State<Self>,
        (node, operation): (NodeId, Operation),
        oldest: u64,
        (request_id, command): (RequestId, kv::Operation),
        out: &mut Outbox<Self>,
    ) {
        let key = command.key().clone();
        let goal = Goal::Once {
            request_id,
            operation: command,
        };
        if self.refusal(&state.volatile, &key, &goal).is_some() {
            return; // The command is invalid, or this node is busy and the follower will resend it.
        }
        if self.other_leader(state).is_some() {
            let epoch = state.durable.epoch;
            return out.send(node, Message::Behind { operation, epoch });
        }
        let followers = &mut state.volatile.taken;
        let taken = followers.entry_or_insert_with(node, Taken::default);
        taken.forget_before(Operation {
            number: oldest,
            ..operation
        });
        match taken.replies.get(&operation) {
            Some(Some((tag, reply))) => {
                Self::return_reply(node, operation, *tag, reply.clone(), out);
            }
            None if operation >= taken.oldest => {
                taken.replies.insert(operation, None);
                let pending = Pending {
                    origin: Origin::Follower { node, operation },
                    ..Pending::new(0, key, goal, 0)
                };
                self.begin(state, pending, out);
            }
            // The command is under way, or the follower waits for it no more.
            Some(None) | None => {}
        }
    }

    /// At the leader: sends the reply to a follower's command, and keeps it for a resent copy.
    pub(super) fn end_taken(
        state: &mut State<Self>,
        (node, operation): (NodeId, Operation),
        tag: Tag,
        reply: Reply,
        out: &mut Outbox<Self>,
    ) {
        if let Some(taken) = state.volatile.taken.get_mut(&node)
            && let Some(kept) = taken.replies.get_mut(&operation)
        {
            *kept = Some((tag, reply.clone()));
        }
        Self::return_reply(node, operation, tag, reply, out);
    }

    fn return_reply(
        follower: NodeId,
        operation: Operation,
        tag: Tag,
        reply: Reply,
        out: &mut Outbox<Self>,
    ) {
        let message = Message::Return {
            operation,
            tag,
            reply,
        };
        out.send(follower, message);
    }

    /// At the follower: answers the call with the leader's reply.
    pub(super) fn on_return(
        state: &mut State<Self>,
        number: u64,
        tag: Tag,
        reply: Reply,
        out: &mut Outbox<Self>,
    ) {
        if let Some(Pending { call_id, .. }) = state.volatile.passed.remove(&number) {
            Self::cancel_timers(number, out);
            out.emit(Event::Replied {
                call_id,
                tag,
                reply,
            });
        }
    }
}

impl Taken {
    fn forget_before(&mut self, oldest: Operation) {
        self.oldest = self.oldest.max(oldest);
        while let Some((&first, _)) = self.replies.first()
            && first < self.oldest
        {
            self.replies.remove(&first);
        }
    }
}
