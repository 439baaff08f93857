//! Coordinators take turns on a key, so that they do not preempt each other.
//!
//! In plain Paxos the latest ballot wins. Two busy coordinators then spoil each other's ballots,
//! one of them may starve, and a compare-and-set that is preempted after its proposal often cannot
//! learn its outcome. So a replica that has promised a ballot *delays* every later
//! [`Message::Prepare`] of that key until the ballot has ended, and then answers the earliest one.
//! This resembles conservative timestamp ordering (Bernstein and Goodman, *Concurrency Control in
//! Distributed Database Systems*, 1981), except that a latecomer is rejected and not waited for.
//!
//! - A ballot waits only for earlier ones, so there is no deadlock.
//! - A ballot that arrives too late is rejected, as always. The replica keeps a place for its
//!   coordinator at the end of the queue, so a distant coordinator gets its turn too.
//! - A turn that takes too long is ended by a timer. For a while, the replica then does not wait
//!   for that coordinator. A node that is dead, cut off or slow thus cannot keep a key from the
//!   others.
//!
//! A replica only delays messages, which the network may do anyway. Safety therefore depends on
//! nothing in this file. Passing all transactions to one replica of the key would avoid contention
//! too, but it would leave their outcome unknown whenever that replica fails.
//!
//! A node runs one transaction of a key at a time, and *reserves* a place for the next one. Each
//! transaction got its ballot when its call began, so clients are served in the order of their
//! calls, however many of them share a node. Only if a ballot is rejected do the transactions of
//! its node go to the end of the queue.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Bid, Database, Key, Message, Promise, Stamp, Timer, Turns};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

/// The place of one coordinator in a replica's queue for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ticket {
    /// The position in the queue. It is the ballot, or if that was rejected, the ballot behind
    /// which the coordinator's next one will be.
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

impl Database {
    /// Phase 1, at a replica: answers the ballot when it is its turn.
    pub(super) fn on_prepare(
        &self,
        state: &mut State<Self>,
        key: &str,
        bid: Bid,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_acceptor(key, None) {
            return;
        }
        let mut queue = queue_of(state, key);
        let mut tickets = queue.iter().filter(|it| it.answer != Answer::Reserved);
        let own = tickets.find(|it| it.bid.coordinator == bid.coordinator);
        let accepted = state.durable.promises.get(key);
        let accepted = accepted.and_then(Promise::accepted_ballot);
        let needs_ticket = match own {
            // The coordinator has gone on to a later ballot, or this one is in the queue.
            Some(own) if own.bid.ballot > bid.ballot => return,
            Some(own) if own.bid.ballot == bid.ballot && own.answer == Answer::Delayed => return,
            // Nobody needs to wait for a repeated message, or for one that its proposal overtook.
            Some(own) if own.bid.ballot == bid.ballot => false,
            Some(_) | None => self.turns == Turns::Taken && accepted != Some(bid.ballot),
        };
        if !needs_ticket {
            let answer = self.promise(state, key, bid);
            return self.send(state, [bid.coordinator], answer, out);
        }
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
            .filter(|it| it.bid.coordinator == bid.coordinator);
        // The coordinator must have exactly one ticket, of an earlier ballot that is under way.
        // Otherwise a delayed or repeated message would keep a place for a ballot that never comes.
        let is_under_way =
            |it: &Ticket| it.bid.ballot < bid.ballot && it.answer != Answer::Reserved;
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
        queue.retain(|it| it.bid.coordinator != coordinator || it.bid.ballot != ballot);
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
