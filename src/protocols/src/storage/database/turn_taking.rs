//! Coordinators take turns on a key, so that they do not preempt each other.
//!
//! In plain Paxos the latest ballot wins. Two busy coordinators then keep preempting each other
//! (dueling proposers), and one of them may starve. So a replica that has promised a ballot
//! *delays* every later [`Message::Prepare`] of that key until the ballot has ended, and then
//! answers the earliest one. This resembles conservative timestamp ordering (Bernstein and Goodman,
//! *Concurrency Control in Distributed Database Systems*, 1981), except that a latecomer is
//! rejected and not waited for.
//!
//! - A ballot waits only for earlier ones, so there is no deadlock.
//! - A ballot that arrives too late is rejected, as always. The replica keeps a place (a *ticket*)
//!   for its coordinator at the end of the queue, so a distant coordinator gets its turn too.
//! - A turn that takes too long is ended by a timer. For a while, the replica then does not wait
//!   for that coordinator. A node that is dead, cut off or slow thus cannot keep a key from the
//!   others.
//!
//! A replica only delays messages, which the network may do anyway. Safety therefore depends on
//! nothing in this file. Passing all transactions to one replica of the key would avoid contention
//! too, but it would leave their outcome unknown whenever that replica fails.
//!
//! A node runs one transaction of a key at a time, and *reserves* a place for the next one. Each
//! transaction got its ballot when its last command arrived, so clients are served roughly in the
//! order of their requests, however many of them share a node. Only if a ballot is rejected do the
//! transactions of its node go to the end of the queue.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::operation::Operation;
use super::queue::queued;
use super::{Bid, Database, Key, Message, Promise, Stamp, Timer, Transaction, Turns};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

/// The time for which a coordinator's turn may last, in multiples of the timeout `retry_ms`.
pub(super) const TURN_RETRIES: u32 = 5;
/// The time for which a replica does not wait for a slow coordinator, in the same unit. That
/// coordinator can thus hold up each replica for a quarter of the time, and their waits add up.
pub(super) const PARDON_RETRIES: u32 = 3 * TURN_RETRIES;

/// The place of one coordinator in a replica's queue for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ticket {
    /// The position in the queue. It is the ballot itself. If that was rejected, it is the ballot
    /// that the coordinator's next one will follow.
    pub rank: Stamp,
    /// The replica's answer so far.
    pub answer: Answer,
    /// The ballot, and its coordinator.
    pub bid: Bid,
}

impl Ticket {
    /// True if this is a ticket of `coordinator`, for `ballot` or an earlier one.
    fn is_of(&self, coordinator: NodeId, ballot: Stamp) -> bool {
        self.bid.coordinator == coordinator && self.bid.ballot <= ballot
    }
}

/// The answer of a replica to the ballot of a [`Ticket`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Answer {
    /// The ballot waits for its turn.
    Delayed,
    /// The ballot is promised, and later ones wait for its end.
    Promised,
    /// The ballot came too late, and the ticket keeps a place for its successor.
    Rejected,
    /// The coordinator will prepare the ballot when its current transaction has ended.
    Reserved,
}

/// The time at which a replica answers a [`Message::Prepare`].
pub(super) enum Timing {
    /// At once, as in plain Paxos.
    Now,
    /// When the earlier ballots of the key have ended.
    InTurn,
    /// Never, because the message is outdated, or repeats one that is waiting.
    Never,
}

/// The replica's part.
impl Database {
    /// Decides when to answer a ballot that has just arrived.
    pub(super) fn timing(&self, state: &State<Self>, key: &str, bid: Bid) -> Timing {
        let queue = queue_of(state, key);
        let mut tickets = queue
            .iter()
            .filter(|ticket| ticket.answer != Answer::Reserved);
        let own = tickets.find(|ticket| ticket.bid.coordinator == bid.coordinator);
        let accepted = state
            .durable
            .promises
            .get(key)
            .and_then(Promise::accepted_ballot);
        match own {
            // The coordinator has gone on to a later ballot.
            Some(own) if own.bid.ballot > bid.ballot => Timing::Never,
            Some(own) if own.bid.ballot == bid.ballot => match own.answer {
                Answer::Delayed => Timing::Never,
                // Nobody needs to wait for a repeated message.
                Answer::Promised | Answer::Rejected | Answer::Reserved => Timing::Now,
            },
            // Nor does anybody need to wait for a message that its proposal overtook.
            _ if self.turns == Turns::Off || accepted == Some(bid.ballot) => Timing::Now,
            _ => Timing::InTurn,
        }
    }

    /// Gives the ballot a ticket, and answers it at once if no earlier ballot is under way.
    pub(super) fn await_turn(
        &self,
        state: &mut State<Self>,
        key: &str,
        bid: Bid,
        out: &mut Outbox<Self>,
    ) {
        let mut queue = queue_of(state, key);
        queue.retain(|ticket| !ticket.is_of(bid.coordinator, bid.ballot));
        queue.push(Ticket {
            rank: bid.ballot,
            answer: Answer::Delayed,
            bid,
        });
        self.serve_queue(state, key, queue, out);
    }

    /// Keeps a place for the ballot that the coordinator whose turn it is will prepare next.
    pub(super) fn on_reserve(
        &self,
        state: &mut State<Self>,
        key: &str,
        bid: Bid,
        out: &mut Outbox<Self>,
    ) {
        let mut queue = queue_of(state, key);
        let mut own = queue
            .iter()
            .filter(|ticket| ticket.bid.coordinator == bid.coordinator);
        // The coordinator must have exactly one ticket, of an earlier ballot that is under way.
        // Otherwise a delayed or repeated message would keep a place for a ballot that never comes.
        let is_under_way =
            |ticket: &Ticket| ticket.bid.ballot < bid.ballot && ticket.answer != Answer::Reserved;
        if own.next().is_some_and(is_under_way) && own.next().is_none() {
            queue.push(Ticket {
                rank: bid.ballot,
                answer: Answer::Reserved,
                bid,
            });
            self.serve_queue(state, key, queue, out);
        }
    }

    /// Ends the turn of a ballot that needs this replica no more.
    pub(super) fn end_turn(
        &self,
        state: &mut State<Self>,
        key: &str,
        coordinator: NodeId,
        ballot: Stamp,
        out: &mut Outbox<Self>,
    ) {
        let mut queue = queue_of(state, key);
        queue.retain(|ticket| !ticket.is_of(coordinator, ballot));
        self.serve_queue(state, key, queue, out);
    }

    /// Removes the ticket of a transaction that has failed. Unlike [`Self::end_turn`], this leaves
    /// the coordinator's earlier ballots alone: the failed transaction may have been waiting behind
    /// one that still runs.
    pub(super) fn on_release(
        &self,
        state: &mut State<Self>,
        key: &str,
        coordinator: NodeId,
        ballot: Stamp,
        out: &mut Outbox<Self>,
    ) {
        let mut queue = queue_of(state, key);
        queue.retain(|ticket| ticket.bid.coordinator != coordinator || ticket.bid.ballot != ballot);
        self.serve_queue(state, key, queue, out);
    }

    /// Ends the turn that has taken too long. If others had to wait for it, its coordinator is not
    /// waited for until [`Timer::Pardon`] fires.
    pub(super) fn expire_turn(&self, state: &mut State<Self>, key: &str, out: &mut Outbox<Self>) {
        let queue = queue_of(state, key);
        let Some((first, waiting)) = queue.split_first() else {
            return;
        };
        if !waiting.is_empty() {
            if state.volatile.slow.is_empty() {
                out.set_timer(Timer::Pardon);
            }
            state.volatile.slow.insert(first.bid.coordinator);
        }
        self.serve_queue(state, key, waiting.to_vec(), out);
    }

    /// Makes `queue` the queue of the key, and answers the ballots that need not wait any more.
    fn serve_queue(
        &self,
        state: &mut State<Self>,
        key: &str,
        mut queue: Vec<Ticket>,
        out: &mut Outbox<Self>,
    ) {
        let key = Key::from(key);
        let turn_before = queue_of(state, &key).first().map(|ticket| ticket.bid);
        let mut answers = Vec::new();
        queue.sort_unstable();
        while let Some(&first) = queue.first() {
            if first.answer == Answer::Delayed {
                // A rejection names the last ballot in the queue.
                state.volatile.queues.insert(key.clone(), queue.clone());
                let answer = self.promise(state, &key, first.bid);
                queue[0] = answered(first, &answer);
                queue.sort_unstable();
                answers.push((first.bid.coordinator, answer));
            } else if state.volatile.slow.contains(first.bid.coordinator)
                || Some(first.rank) < self.promised(state, &key)
            {
                // The coordinator is not waited for, or the other replicas have gone on without it.
                queue.remove(0);
            } else {
                break;
            }
        }
        let turn = queue.first().map(|ticket| ticket.bid);
        if turn.is_some() {
            state.volatile.queues.insert(key.clone(), queue);
        } else {
            state.volatile.queues.remove(&key);
        }
        match turn {
            _ if turn == turn_before => {}
            Some(_) => out.set_timer(Timer::Turn(key)),
            None => out.cancel_timer(Timer::Turn(key)),
        }
        // An answer to this node is handled at once and may change the queue, so answers come last.
        for (coordinator, answer) in answers {
            self.send(state, [coordinator], answer, out);
        }
    }

    /// The latest ballot that this replica has promised or delayed. A new ballot should be later.
    pub(super) fn latest_ballot(&self, state: &State<Self>, key: &str) -> Option<Stamp> {
        let last = state
            .volatile
            .queues
            .get(key)
            .and_then(|queue| queue.last());
        self.promised(state, key)
            .max(last.map(|ticket| ticket.rank))
    }

    /// Forgets all queues. After a change of the placement every coordinator takes a new ballot.
    pub(super) fn clear_queues(state: &mut State<Self>, out: &mut Outbox<Self>) {
        for key in core::mem::take(&mut state.volatile.queues).keys() {
            out.cancel_timer(Timer::Turn(key.clone()));
        }
    }

    /// Waits for every coordinator again.
    pub(super) fn pardon(state: &mut State<Self>) {
        state.volatile.slow = NodeSet::EMPTY;
    }
}

/// The coordinator's part.
impl Database {
    /// Asks the replicas to keep a place for the next transaction that is queued at this node.
    pub(super) fn reserve_turn(&self, state: &mut State<Self>, key: &str, out: &mut Outbox<Self>) {
        if self.turns == Turns::Off {
            return;
        }
        let Some((operation, next)) = queued(state, key).next() else {
            return;
        };
        let request = Message::Reserve {
            operation: operation.id,
            key: key.into(),
            ballot: next.ballot,
        };
        self.send(state, self.placement.replicas(key), request, out);
    }

    /// True if a ballot that is rejected in phase 1 is followed by the next without a wait. The
    /// replica keeps a place for that ballot, which preempts nobody from there.
    pub(super) fn retries_at_once(&self) -> bool {
        self.turns == Turns::Taken
    }

    /// Leaves a transaction half of its retries or more, when it first proposes its change.
    ///
    /// However long the transaction has waited for its turn, it needs time to finish. If it timed
    /// out after its proposal, its client would be left in doubt.
    pub(super) fn refund_retries(&self, operation: &mut Operation, transaction: &Transaction) {
        if let [first] = &transaction.proposed[..]
            && first.stamp == transaction.ballot
            && let Some(max) = self.retries_max
        {
            operation.retries = operation.retries.min(max.div_ceil(2));
        }
    }

    /// Tells the replicas that a transaction has failed, so that they do not wait for its ballot.
    pub(super) fn give_up_turn(
        &self,
        state: &mut State<Self>,
        failed: &Transaction,
        out: &mut Outbox<Self>,
    ) {
        if self.turns == Turns::Taken {
            let request = Message::Release {
                key: failed.key.clone(),
                ballot: failed.ballot,
            };
            self.send(state, self.placement.replicas(&failed.key), request, out);
        }
    }
}

fn queue_of(state: &State<Database>, key: &str) -> Vec<Ticket> {
    state.volatile.queues.get(key).cloned().unwrap_or_default()
}

/// The ticket after its ballot has got this answer.
fn answered(ticket: Ticket, answer: &Message) -> Ticket {
    if let Message::Preempted { promised, .. } = answer {
        Ticket {
            rank: *promised,
            answer: Answer::Rejected,
            ..ticket
        }
    } else {
        Ticket {
            answer: Answer::Promised,
            ..ticket
        }
    }
}
