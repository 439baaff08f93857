//! A follower passes its calls to the leader, instead of deposing it.
//!
//! A change of leader is costly. The [expired records](crate::expired) are lost, and with them
//! every old request id, and the writes under way may be left in doubt. So the leader changes only
//! if it fails to answer.
//!
//! ```text
//! follower  -- Pass -->    leader    Names the leader's epoch, and is resent at each retry.
//! follower  <-- Return --  leader    The reply, once a majority has stored the command.
//! ```
//!
//! If no reply comes within `give_up_ms`, the follower *takes the call back*: it claims an epoch
//! and executes the call itself. That is safe for a get, and for a command with a request id.
//!
//! A write without a request id cannot be taken back, since the leader may have executed it. Two
//! rules keep such a write available, and keep it from taking effect twice.
//!
//! 1. The follower first passes a get of the key. Only when that has shown that the leader serves
//!    does it *entrust* the write to that leader. So only a fault that begins during the call can
//!    leave the write in doubt, and a leader that is long dead or cut off cannot.
//! 2. A leader takes only the commands that name its present epoch, and remembers them for as long
//!    as it leads that epoch. It never leads the same epoch again, not even after a restart.

use serde::{Deserialize, Serialize};

use super::{
    Cap, Effect, Epoch, Event, Goal, Message, Operation, Pending, Refusal, Role, Tag, Timer,
};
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

/// The commands that a leader has taken from one follower in its epoch. This memory keeps a second
/// copy of a [`Message::Pass`] from being executed.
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
        let leader = state.durable.epoch.leader;
        let follows = leader.is_some_and(|leader| self.peers().contains(leader));
        if !follows || pending.claims_left == 0 || self.clients_max() == 0 {
            return self.begin(state, pending, out);
        }
        if matches!(pending.goal, Goal::Once { .. }) {
            pending.origin = Origin::Repetition;
        }
        Self::pass(state, pending, out);
    }

    /// Begins an attempt at the leader of the present epoch.
    fn pass(state: &mut State<Self>, mut pending: Pending, out: &mut Outbox<Self>) {
        let number = state.volatile.next;
        state.volatile.next += 1;
        pending.epoch = state.durable.epoch;
        state.volatile.passed.insert(number, pending.clone());
        out.set_timer(Timer::GiveUp(number));
        Self::send_pass(state, number, &pending, out);
    }

    /// Sends a passed call to the leader of its epoch, and waits for the next retry.
    fn send_pass(state: &State<Self>, number: u64, pending: &Pending, out: &mut Outbox<Self>) {
        let oldest = state.volatile.passed.first();
        let (request_id, command) = pending.passed_command();
        let message = Message::Pass {
            operation: Operation {
                incarnation: state.durable.incarnation,
                number,
            },
            oldest: oldest.map_or(number, |(oldest, _)| *oldest),
            epoch: pending.epoch,
            request_id,
            command,
        };
        out.broadcast(pending.epoch.leader, &message);
        out.set_timer(Timer::Retry(number));
    }

    /// Resends a passed call, or takes it back if its leader has been deposed. An entrusted write
    /// stays with that leader, which may still complete it.
    pub(super) fn retry_passed(
        &self,
        state: &mut State<Self>,
        number: u64,
        out: &mut Outbox<Self>,
    ) {
        match state.volatile.passed.get(&number) {
            Some(pending) if pending.epoch == state.durable.epoch || pending.is_entrusted() => {
                Self::send_pass(state, number, pending, out);
            }
            Some(_) | None => self.take_back(state, number, out),
        }
    }

    /// Stops waiting for the leader to which a call was passed. If that leader has a successor, the
    /// call goes there. Otherwise this node takes over.
    pub(super) fn take_back(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        let Some(mut pending) = state.volatile.passed.remove(&number) else {
            return;
        };
        Self::cancel_timers(number, out);
        pending.claims_left = pending.claims_left.saturating_sub(1);
        if pending.is_entrusted() {
            out.emit(Event::Refused {
                call_id: pending.call_id,
                refusal: Refusal::Unavailable,
                effect: Effect::Unknown,
            });
        } else if pending.epoch == state.durable.epoch {
            self.begin(state, pending, out);
        } else {
            self.pass_or_begin(state, pending, out);
        }
    }

    /// At the leader: begins a follower's command, unless it has done so before.
    pub(super) fn on_pass(
        &self,
        state: &mut State<Self>,
        (node, operation): (NodeId, Operation),
        (oldest, epoch): (u64, Epoch),
        (request_id, command): (Option<RequestId>, kv::Operation),
        out: &mut Outbox<Self>,
    ) {
        let key = command.key().clone();
        let goal = Goal::of_command(request_id, command);
        if self.refusal(&state.volatile, &key, &goal).is_some() {
            return; // The command is invalid, or this node is busy and the follower will resend it.
        }
        if epoch != state.durable.epoch || state.volatile.role == Role::Follower {
            // This node has been deposed or has restarted, and may have taken the command before.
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

    /// At the follower: answers the call with the leader's reply. If that is the reply to the get
    /// before a write, entrusts the write to the leader.
    pub(super) fn on_return(
        &self,
        state: &mut State<Self>,
        number: u64,
        tag: Tag,
        reply: Reply,
        out: &mut Outbox<Self>,
    ) {
        let Some(mut pending) = state.volatile.passed.get(&number).cloned() else {
            return; // The call has ended, or has been taken back.
        };
        if pending.is_withheld() && pending.epoch != state.durable.epoch {
            return self.take_back(state, number, out); // The leader has been deposed since.
        }
        state.volatile.passed.remove(&number);
        Self::cancel_timers(number, out);
        if pending.is_withheld() {
            pending.origin = Origin::Repetition;
            Self::pass(state, pending, out);
        } else {
            out.emit(pending.answer(tag, reply));
        }
    }
}

impl Pending {
    /// True for a write without a request id that no leader has been given yet.
    fn is_withheld(&self) -> bool {
        matches!(self.goal, Goal::Put(_) | Goal::Apply(_)) && self.origin == Origin::Call
    }

    /// True for a write without a request id that has been passed, and so cannot be taken back.
    pub fn is_entrusted(&self) -> bool {
        matches!(self.goal, Goal::Put(_) | Goal::Apply(_)) && self.origin == Origin::Repetition
    }

    /// The command that the leader is to execute for this call, and its request id.
    fn passed_command(&self) -> (Option<RequestId>, kv::Operation) {
        let key = self.key.clone();
        if self.is_withheld() {
            return (None, kv::Operation::Get { key });
        }
        match self.goal.clone() {
            Goal::Get => (None, kv::Operation::Get { key }),
            Goal::Put(Some(value)) => (None, kv::Operation::Put { key, value }),
            Goal::Put(None) => (None, kv::Operation::Delete { key }),
            Goal::Apply(operation) => (None, operation),
            Goal::Once {
                request_id,
                operation,
            } => (Some(request_id), operation),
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
