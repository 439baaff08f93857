//! # Paxos Commit
//!
//! An atomic commit protocol that no single crash can block. As in
//! [two-phase commit](crate::commit::two_phase_commit), the *coordinator* asks every *participant*
//! to prepare, and a participant that can commit makes its vote and its locks durable and is bound
//! by them. But no single node decides. Instead, 2F + 1 *acceptors* agree on each participant's
//! vote, in a separate *instance* of Paxos, and F of them may fail. The transaction commits if
//! *prepared* is chosen in every instance, and aborts if *aborted* is chosen in any instance.
//!
//! *Ballot 0* of an instance belongs to its participant, which proposes its vote without phase 1. A
//! fault-free run needs no other ballot. A coordinator or a participant in doubt that waits too
//! long becomes a *leader*, and begins a higher ballot of all instances at once. Any number of
//! nodes may lead at once. They may preempt each other, but they cannot disagree.
//!
//! - **Source.** Gray and Lamport, *Consensus on Transaction Commit*, ACM TODS 31(1), 2006, §4.
//!   Each message between a leader and an acceptor covers all instances of a transaction, as §4.2
//!   allows. Quorums need not be majorities: Howard, Malkhi, Spiegelman, *Flexible Paxos*, OPODIS
//!   2016.
//! - **Guarantees.** The safety of two-phase commit. In addition, every participant that stays up
//!   decides, if at most F acceptors stay down.
//! - **Assumes.** A disk keeps what it acknowledged. Nodes crash and restart, and are not
//!   Byzantine. Safety assumes nothing of the network or of time. Liveness requires that leaders do
//!   not preempt each other forever, which their randomized delays make unlikely.
//! - **Leaves out.** Forgetting outcomes: acceptors and participants keep a record of every
//!   transaction. *Faster Paxos Commit* (§4.3), which saves one message delay at the cost of more
//!   messages. Reads, and waiting for locks.
//!
//! The book's page `src/book/protocols/paxos_commit.md` has the properties, assumptions and
//! limits, and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! n0 coordinates a transaction with the participants n1 and n2. All three are acceptors, so F = 1.
//! n0 crashes permanently after its first messages, which would block two-phase commit.
//!
//! ```text
//! message    from     effect
//! Prepare    n0       n1 and n2 lock their keys and vote yes. n0 crashes.
//! Phase2a    n1, n2   Each proposes "prepared" in ballot 0 of its own instance. Both accept both.
//! Phase2b    n1, n2   Each reports both votes in one message to n0, which is down.
//!
//! Phase1a    n1       n1 has waited too long, and begins a ballot of round 1.
//! Phase1b    n1, n2   Both promise, and report "prepared" in both instances.
//! Phase2a    n1       n1 proposes the values that it has found.
//! Phase2b    n1, n2   Two acceptors have accepted "prepared" in both instances, so n1 commits.
//! Decision   n1       n2 commits too.
//! ```
//!
//! The transaction was already committed when two acceptors had accepted both votes, although no
//! node knew it. There is no commit record: the acceptors' disks hold the decision, and a node
//! finds it by leading a ballot. Had the request to prepare never reached n2, n1 would have found
//! no value in the instance of n2. It would have proposed *aborted* there, and the transaction
//! would have aborted.
//!
//! # The paper's names
//!
//! | Gray and Lamport | here |
//! |---|---|
//! | resource manager | participant, whose state is [`Durable::branches`] |
//! | the initial leader | the coordinator |
//! | the values of all instances of a transaction | [`Values`] |
//! | an acceptor's state | an [`Acceptance`] for each transaction |
//! | F + 1 acceptors | a quorum of [`PaxosCommit::acceptors`] |
//! | the Commit and Abort messages | [`Message::Decision`] |
//!
//! This file has the coordinator and the participant, `acceptor.rs` has the acceptor, and
//! `leader.rs` has the leader. There, [`Leading::promised`] chooses what to propose, and
//! [`Leading::outcome`] decides. `src/book/proofs/paxos-commit.md` explains the specification,
//! of which it is proved for any size that no participant commits while another aborts. That every
//! participant decides is only checked.

use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::commit::two_phase_commit::{
    Branches, Call, Event, Outcome, Transaction, Vote, Writes, fits, refusal,
};
use crate::values::timeouts::spread;
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Codec, Machine, Map, NodeId, NodeSet, Outbox, Quorums, State};

mod acceptor;
mod client;
mod leader;
pub mod unchecked;

pub use acceptor::{Acceptance, Ballot, Values};
pub use leader::{Leading, Phase};

/// One node: a coordinator, a participant, a leader of ballots, and possibly an acceptor.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PaxosCommit {
    /// This node.
    pub me: NodeId,
    /// All nodes.
    pub members: NodeSet,
    /// The acceptors and their quorum sizes. Phase 1 needs promises from a read quorum, and a value
    /// is chosen once a write quorum has accepted it. Participants may be acceptors too.
    pub acceptors: Quorums,
    /// The maximum number of undecided transactions that this node coordinates at once, such as
    /// [`VOTING_MAX`](crate::commit::two_phase_commit::VOTING_MAX). It must not be 0. Further
    /// requests are refused as [busy](crate::commit::two_phase_commit::Refusal::Busy).
    pub voting_max: usize,
    /// Delays of the timers.
    pub timeouts: Timeouts,
}

crate::timeouts! {
    /// The timeouts of a node. Safety depends on none of them.
    pub struct Timeouts {
        /// The time that a coordinator waits before it resends its prepare requests. Each wait is
        /// drawn at random between this value and twice this value. A value below one round trip
        /// plus one disk flush causes needless retransmissions. With a larger value, each lost
        /// message keeps keys locked for longer.
        retry_ms = 100,
        /// The time that a node waits for the outcome before it leads a ballot, or resends the
        /// requests of its ballot. Each wait is drawn at random between this value and twice this
        /// value. A value below the duration of a normal commit aborts transactions that would have
        /// committed, and makes leaders preempt each other. With a larger value, keys stay locked
        /// for longer after the coordinator has failed.
        lead_ms = 1_000,
    }
}

/// Messages between nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Message {
    /// From the coordinator to a participant: a request to prepare and to vote.
    Prepare {
        transaction: Transaction,
        /// All participants of the transaction.
        participants: NodeSet,
        /// The writes that the receiving participant is to prepare.
        writes: Writes,
    },
    /// From a leader to the acceptors: a request to accept nothing in a lower ballot.
    Phase1a {
        transaction: Transaction,
        /// The leader's ballot.
        ballot: Ballot,
    },
    /// From an acceptor to a leader: a promise to accept nothing in a lower ballot, with the values
    /// that the acceptor accepted last.
    Phase1b {
        transaction: Transaction,
        /// The leader's ballot.
        ballot: Ballot,
        /// The highest ballot in which the acceptor has accepted values.
        accepted: Ballot,
        /// The values accepted in that ballot.
        values: Values,
    },
    /// A request that the acceptors accept these values. In ballot 0 a participant sends it; in
    /// higher ballots the leader does.
    Phase2a {
        transaction: Transaction,
        /// All participants of the transaction.
        participants: NodeSet,
        /// The sender's ballot.
        ballot: Ballot,
        /// The proposed value for each instance. In ballot 0, only the sender's own instance has a
        /// value.
        values: Values,
    },
    /// From an acceptor to the leader, or in ballot 0 to the coordinator: the values are accepted.
    Phase2b {
        transaction: Transaction,
        /// The leader's ballot.
        ballot: Ballot,
        /// The values accepted in that ballot.
        values: Values,
    },
    /// From an acceptor to a leader: the request is rejected, because the acceptor has promised a
    /// higher ballot.
    Overtaken {
        transaction: Transaction,
        /// The leader's ballot.
        ballot: Ballot,
        /// The round of the promised ballot.
        round: u64,
    },
    /// The outcome, from a node that knows it.
    Decision {
        transaction: Transaction,
        /// All participants of the transaction.
        participants: NodeSet,
        outcome: Outcome,
    },
}

/// Timers of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// At the coordinator: sends the requests to prepare again.
    Retry(Transaction),
    /// At a coordinator, or at a participant in doubt: begins a new ballot, or resends the
    /// unanswered requests of the current one.
    Lead(Transaction),
}

quorate_machine::state! {
    /// State that survives a crash.
    #[derive(Default)]
    pub struct Durable {
        /// The number of times this node has booted. It keeps transaction ids and ballots unique
        /// across restarts.
        pub incarnation: u64,
        /// The node's state as an acceptor: its promise and accepted values for each transaction.
        pub acceptances: Map<Transaction, Acceptance>,
        /// The node's state as a participant: its votes, locks, outcomes and committed values.
        pub branches: Branches,
    }
}

/// State lost in a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// The number of the next transaction.
    pub next: u64,
    /// The transactions that this node coordinates and whose outcome it does not know.
    pub pending: Map<Transaction, Pending>,
    /// The ballot that this node leads for each transaction that it coordinates or is in doubt
    /// about. A coordinator also has an entry during ballot 0, in which it only counts acceptances.
    pub leading: Map<Transaction, Leading>,
}

impl Volatile {
    /// True if this node coordinates the transaction and ballot 0 is not over.
    fn observes_ballot_0(&self, transaction: Transaction) -> bool {
        let leading = self.leading.get(&transaction);
        leading.is_some_and(|leading| leading.ballot == Ballot::Zero)
    }
}

/// A transaction whose coordinator does not know the outcome.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Pending {
    /// The client request that began the transaction.
    pub call_id: CallId,
    /// The writes of each participant.
    pub branches: Map<NodeId, Writes>,
}

impl Pending {
    /// The nodes at which the transaction writes.
    pub fn participants(&self) -> NodeSet {
        self.branches.keys().copied().collect()
    }
}

impl Machine for PaxosCommit {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    const CODEC: Codec = Codec::Vouched;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        durable.incarnation = durable.incarnation.saturating_add(1);
        // The coordinator may never return, so a participant in doubt prepares to lead a ballot.
        for transaction in durable.branches.in_doubt() {
            out.set_timer(Timer::Lead(transaction));
        }
        Volatile::default()
    }

    fn on_call(&self, state: &mut State<Self>, call: Call, out: &mut Outbox<Self>) {
        let local = &mut state.durable.branches;
        match call {
            Call::Begin { call_id, branches } => self.on_begin(state, call_id, branches, out),
            Call::Get { call_id, key } => out.emit(local.on_get(call_id, &key)),
            Call::Veto { call_id, key } => out.emit(local.on_veto(call_id, &key)),
            Call::Allow { call_id, key } => out.emit(local.on_allow(call_id, &key)),
        }
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Message,
        out: &mut Outbox<Self>,
    ) {
        match message {
            Message::Prepare {
                transaction,
                participants,
                writes,
            } => self.on_prepare(state, from, transaction, participants, &writes, out),
            Message::Phase1a {
                transaction,
                ballot,
            } => self.on_phase_1a(state, from, transaction, ballot, out),
            Message::Phase1b {
                transaction,
                ballot,
                accepted,
                values,
            } => self.on_phase_1b(state, from, transaction, ballot, (accepted, values), out),
            Message::Phase2a {
                transaction,
                participants,
                ballot,
                values,
            } => self.on_phase_2a(
                state,
                from,
                transaction,
                participants,
                (ballot, values),
                out,
            ),
            Message::Phase2b {
                transaction,
                ballot,
                values,
            } => self.on_phase_2b(state, from, transaction, ballot, values, out),
            Message::Overtaken {
                transaction,
                ballot,
                round,
            } => self.on_overtaken(state, from, transaction, ballot, round),
            Message::Decision {
                transaction,
                participants,
                outcome,
            } => self.on_decision(state, from, transaction, participants, outcome, out),
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Retry(transaction) => {
                // A node that leads a higher ballot ignores votes of ballot 0.
                if state.volatile.observes_ballot_0(transaction) {
                    out.set_timer(Timer::Retry(transaction));
                    self.send_prepares(state, transaction, out);
                }
            }
            Timer::Lead(transaction) => self.lead(state, transaction, out),
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let timeouts = &self.timeouts;
        match timer {
            Timer::Retry(_) => spread(timeouts.retry_ms, 100),
            // The range is wide so that, of several nodes in doubt, one is likely to finish its
            // ballot before the next one begins.
            Timer::Lead(_) => spread(timeouts.lead_ms, 100),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let Durable {
            incarnation,
            acceptances,
            branches,
        } = &state.durable;
        let Volatile {
            next,
            pending,
            leading,
        } = &state.volatile;
        let is_mine = |ballot: Ballot| match ballot {
            Ballot::Zero => false,
            Ballot::Led {
                leader,
                incarnation: own,
                ..
            } => leader == self.me && own == *incarnation,
        };
        pending.len() <= self.voting_max
            && branches.is_sound()
            && acceptances
                .values()
                .all(|one| one.accepted <= one.promised && one.values.is_sound())
            && pending.iter().all(|(name, pending)| {
                name.coordinator == self.me
                    && name.incarnation == *incarnation
                    && name.number < *next
                    && leading
                        .get(name)
                        .is_some_and(|leading| leading.participants == pending.participants())
            })
            // A node leads only transactions that it coordinates or is in doubt about, and stops
            // once it knows the outcome.
            && leading.iter().all(|(name, leading)| {
                (pending.contains_key(name) || branches.prepared(*name).is_some())
                    && (is_mine(leading.ballot) || pending.contains_key(name))
                    && leading.outcome(&self.acceptors).is_none()
            })
    }

    fn call_id(call: &Call) -> Option<CallId> {
        crate::commit::two_phase_commit::Commit::call_id(call)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        crate::commit::two_phase_commit::Commit::answered(event)
    }
}

impl PaxosCommit {
    /// Begins a transaction, with this node as its coordinator.
    fn on_begin(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        branches: Map<NodeId, Writes>,
        out: &mut Outbox<Self>,
    ) {
        let is_busy = state.volatile.pending.len() >= self.voting_max;
        if let Some(refusal) = refusal(self.members, is_busy, &branches) {
            out.emit(Event::Refused { call_id, refusal });
            return;
        }
        let transaction = Transaction {
            coordinator: self.me,
            incarnation: state.durable.incarnation,
            number: state.volatile.next,
        };
        state.volatile.next += 1;
        let pending = Pending { call_id, branches };
        let ballot_0 = Leading::ballot_0(pending.participants());
        state.volatile.leading.insert(transaction, ballot_0);
        state.volatile.pending.insert(transaction, pending);
        out.emit(Event::Begun {
            call_id,
            transaction,
        });
        out.set_timer(Timer::Retry(transaction));
        out.set_timer(Timer::Lead(transaction));
        self.send_prepares(state, transaction, out);
    }

    /// Sends the request to prepare to every participant.
    fn send_prepares(
        &self,
        state: &mut State<Self>,
        transaction: Transaction,
        out: &mut Outbox<Self>,
    ) {
        let Some(pending) = state.volatile.pending.get(&transaction).cloned() else {
            return;
        };
        let participants = pending.participants();
        for (to, writes) in &pending.branches {
            if !state.volatile.observes_ballot_0(transaction) {
                return; // The coordinator's own vote or acceptance has decided the transaction.
            }
            let prepare = Message::Prepare {
                transaction,
                participants,
                writes: writes.clone(),
            };
            self.send(state, *to, prepare, out);
        }
    }

    /// Casts or repeats this participant's vote, by proposing it in ballot 0 of the participant's
    /// own instance.
    fn on_prepare(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        transaction: Transaction,
        participants: NodeSet,
        writes: &Writes,
        out: &mut Outbox<Self>,
    ) {
        if from != transaction.coordinator {
            return; // Only the coordinator asks.
        }
        if !participants.contains(self.me) || !participants.is_subset(self.members) {
            return; // Not addressed to this node, or malformed.
        }
        if !fits(writes) {
            return; // No correct coordinator sends this.
        }
        if let Some(outcome) = state.durable.branches.outcome(transaction) {
            // The outcome is already known, so send it instead of a vote.
            let decision = Message::Decision {
                transaction,
                participants,
                outcome,
            };
            return self.send(state, from, decision, out);
        }
        let branches = &mut state.durable.branches;
        let (vote, is_new) = branches.vote(transaction, participants, writes);
        if is_new {
            out.emit(Event::Voted { transaction, vote });
            match vote {
                // Set the timer only for a new vote. If each repeated request restarted it, a stuck
                // coordinator would keep every participant from leading.
                Vote::Yes => out.set_timer(Timer::Lead(transaction)),
                // A no is a decision to abort, because no other node proposes *prepared* in this
                // instance.
                Vote::No => out.emit(Event::Decided {
                    transaction,
                    outcome: Outcome::Abort,
                }),
            }
        }
        // §4.2: the participant sends the phase 2a messages of ballot 0. They leave only once the
        // vote is durable.
        let proposal = Message::Phase2a {
            transaction,
            participants,
            ballot: Ballot::Zero,
            values: Values::vote(self.me, vote),
        };
        self.broadcast(state, self.acceptors.members(), &proposal, out);
    }

    /// Learns the outcome from another node.
    fn on_decision(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        transaction: Transaction,
        participants: NodeSet,
        outcome: Outcome,
        out: &mut Outbox<Self>,
    ) {
        if !self.members.contains(from) {
            return; // The sender is not a member.
        }
        self.learn(state, transaction, participants, outcome, out);
    }

    /// Applies the outcome, answers the client request if this node is the coordinator, and stops
    /// leading.
    fn learn(
        &self,
        state: &mut State<Self>,
        transaction: Transaction,
        participants: NodeSet,
        outcome: Outcome,
        out: &mut Outbox<Self>,
    ) {
        let branches = &mut state.durable.branches;
        let takes_part = participants.contains(self.me) || branches.prepared(transaction).is_some();
        if takes_part && branches.decide(transaction, outcome) {
            out.emit(Event::Decided {
                transaction,
                outcome,
            });
        }
        if let Some(pending) = state.volatile.pending.remove(&transaction) {
            out.emit(Event::Done {
                call_id: pending.call_id,
                transaction,
                outcome,
            });
        }
        state.volatile.leading.remove(&transaction);
        out.cancel_timer(Timer::Retry(transaction));
        out.cancel_timer(Timer::Lead(transaction));
    }

    /// Sends a message. A message to this node itself is handled at once.
    #[track_caller]
    fn send(&self, state: &mut State<Self>, to: NodeId, message: Message, out: &mut Outbox<Self>) {
        if to == self.me {
            self.on_message(state, to, message, out);
        } else {
            out.send(to, message);
        }
    }

    /// Sends a message to each of `nodes`. If this node is among them, it handles its own copy
    /// last.
    #[track_caller]
    fn broadcast(
        &self,
        state: &mut State<Self>,
        mut nodes: NodeSet,
        message: &Message,
        out: &mut Outbox<Self>,
    ) {
        let includes_me = nodes.remove(self.me);
        out.broadcast(nodes, message);
        if includes_me {
            self.send(state, self.me, message.clone(), out);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use quorate_machine::{Input, boot, step};

    use super::*;

    fn led(round: u64, leader: u64, incarnation: u64) -> Ballot {
        Ballot::Led {
            round,
            leader: NodeId(leader),
            incarnation,
        }
    }

    /// Neither two leaders of one round nor two incarnations of a leader share a ballot.
    #[test]
    fn no_ballot_follows_the_last_round() {
        let me = NodeId(0);
        let members = NodeSet::first(3);
        let acceptors = Quorums::majority(members).expect("there are members");
        let machine = PaxosCommit {
            me,
            members,
            acceptors,
            voting_max: 1,
            timeouts: Timeouts::DEFAULT,
        };
        let transaction = Transaction {
            coordinator: me,
            incarnation: 1,
            number: 0,
        };
        for (round, next) in [(u64::MAX - 1, u64::MAX), (u64::MAX, 1)] {
            let mut state = boot(&machine, Durable::default()).state;
            let leading = Leading {
                phase: Phase::Overtaken { round },
                ..Leading::phase_1(members, led(1, 0, 1))
            };
            state.volatile.leading.insert(transaction, leading);
            let state = step(&machine, state, Input::Timer(Timer::Lead(transaction))).state;
            assert_eq!(
                state
                    .volatile
                    .leading
                    .get(&transaction)
                    .map(|leading| leading.ballot),
                Some(led(next, 0, 1))
            );
        }
    }

    #[test]
    fn ballots_are_ordered_by_round_and_distinct() {
        let ballots = [
            Ballot::Zero,
            led(1, 0, 2),
            led(1, 1, 1),
            led(1, 1, 2),
            led(2, 0, 1),
        ];
        assert!(ballots.is_sorted());
        assert!(ballots.iter().collect::<HashSet<_>>().len() == ballots.len());
    }

    #[test]
    fn a_leader_proposes_what_was_accepted_last_and_aborts_where_nothing_was() {
        let quorums = Quorums::majority(NodeSet::first(3)).expect("there are members");
        let mut leading = Leading::phase_1(NodeSet::first(3), led(3, 0, 1));
        let prepared = Values::vote(NodeId(0), Vote::Yes);
        let aborted = Values::vote(NodeId(1), Vote::No);
        assert_eq!(
            leading.promised(&quorums, NodeId(2), Ballot::Zero, aborted),
            None,
            "one of three is no majority"
        );
        assert_eq!(
            leading.promised(&quorums, NodeId(2), Ballot::Zero, aborted),
            None,
            "nor is one that answers twice"
        );
        let proposed = leading
            .promised(&quorums, NodeId(1), led(1, 1, 1), prepared)
            .expect("two of three are a majority");
        assert_eq!(proposed.prepared, NodeSet::first(1));
        assert_eq!(proposed.instances(), NodeSet::first(3));
    }
}
