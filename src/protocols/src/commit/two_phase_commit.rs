//! # Two-phase commit
//!
//! A transaction writes keys at several nodes, and takes effect at all of them or at none. The
//! transaction's *coordinator* asks every *participant* to prepare its *branch*: the writes at that
//! participant. A participant that can commit makes its vote and its locks durable and votes yes.
//! From then on the participant is *in doubt*, and may not end the transaction on its own. If all
//! participants vote yes, the coordinator makes a commit record durable, which decides the
//! transaction, and sends the decision. In every other case the coordinator aborts.
//!
//! - **Source.** Gray, *Notes on Data Base Operating Systems*, 1978; Mohan, Lindsay, Obermarck,
//!   *Transaction Management in the R\* Distributed Database Management System*, TODS 11(4), 1986
//!   (presumed abort); Bernstein, Hadzilacos, Goodman, *Concurrency Control and Recovery in
//!   Database Systems*, 1987, §7.4 (cooperative termination).
//! - **Guarantees.** No two nodes decide differently, and none changes its decision. A transaction
//!   commits only if every participant voted yes, and aborts only after a no, a timeout or a crash.
//!   Once every node is up and faults end, every participant decides and no key stays locked.
//! - **Assumes.** A disk keeps what it acknowledged. Nodes crash and restart, and are not
//!   Byzantine. Nothing is assumed of the network or of time.
//! - **Leaves out.** Deciding without the coordinator: while it is down or cut off, keys may stay
//!   locked. [Paxos Commit](crate::commit::paxos_commit) avoids that. Reads within a transaction,
//!   and waiting for locks: a participant votes no if a key is locked, or if its application has
//!   put a [veto](Call::Veto) on it. Forgetting outcomes: a participant keeps them all.
//!
//! The book's page `src/book/protocols/two_phase_commit.md` has the properties, assumptions and
//! limits, and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! n0 coordinates a transaction that writes x at n1, and y at n2.
//!
//! ```text
//! message       from     effect
//! Prepare       n0       n1 locks x and n2 locks y, on disk. Both are now in doubt.
//! Vote          n1, n2   Both say yes. n0 writes the commit record, and answers the call.
//! Decision      n0       n1 writes x and unlocks it. The message to n2 is lost, and n0 crashes.
//!
//! Inquire       n2       n2 has waited too long, and asks n0 and n1.
//! Decision      n1       n1 knows the outcome. n2 writes y and unlocks it.
//!
//! Decision      n0       n0 has restarted and found its commit record, so it tells both again.
//! Acknowledge   n1, n2   Nobody can be in doubt any more, so n0 deletes the record.
//! ```
//!
//! Had n0 crashed just before it wrote the record, n1 and n2 would both be in doubt, and neither
//! would answer the other. They cannot tell that case from one in which n0 has committed, so x and
//! y stay locked until n0 returns. n0 then has no record, and answers that the transaction aborted.
//!
//! That answer is the rule of *presumed abort*. Because of it, the coordinator records no aborts,
//! and participants do not acknowledge them. Asking the other participants is *cooperative
//! termination*. A participant that is asked before it has voted aborts durably, and answers so.
//!
//! # The steps
//!
//! | step | function |
//! |---|---|
//! | the coordinator begins a [`Transaction`] | [`Commit::on_call`] |
//! | phase 1: a participant votes | [`Commit::on_prepare`] |
//! | the coordinator counts the votes, and decides | [`Commit::on_vote`], [`Commit::end_voting`] |
//! | phase 2: a participant applies the [`Outcome`] | [`Commit::on_decision`] |
//! | the coordinator deletes its record from [`Durable::commits`] | [`Commit::on_acknowledge`] |
//! | any node answers a participant in doubt | [`Commit::on_inquire`] |
//! | a node restarts | [`Commit::boot`] |
//!
//! A participant's votes, locks and values are in `branches.rs`, which Paxos Commit uses too.
//! `src/book/proofs/two-phase-commit.md` explains the specification, of which it is proved for
//! any size that no participant commits while another aborts. Locks are only checked, and so is
//! that every participant decides.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::values::timeouts::spread;
use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Codec, Machine, Map, NodeId, NodeSet, Outbox, State};

mod branches;
pub mod client;

pub(crate) use branches::fits;
pub use branches::{
    BRANCH_BYTES_MAX, BRANCH_KEYS_MAX, Branch, Branches, Outcome, Transaction, Vote, Writes,
};

/// The default for [`Commit::voting_max`], and for the same setting of Paxos Commit.
pub const VOTING_MAX: usize = 1024;

/// One node of two-phase commit. The node coordinates the transactions that are begun at it, and
/// participates in every transaction that writes its keys.
///
/// ```
/// use quorate::protocols::commit::two_phase_commit::{Call, Commit, Event, Outcome, Writes};
/// use quorate::simulation::{NodeId, Simulation, ms};
///
/// let mut cluster = Simulation::of(3, Commit::new);
/// let set = |key: &str, value: &str| Writes::from_iter([(key.into(), value.into())]);
/// let writes = [(NodeId(1), set("alice", "90")), (NodeId(2), set("bob", "110"))];
/// let begin = |call_id| Call::Begin { call_id, branches: writes.iter().cloned().collect() };
///
/// cluster.isolate(NodeId(2)); // One participant cannot vote, so neither of them writes.
/// let answer = cluster.call_with(NodeId(0), begin);
/// assert!(matches!(answer, Some(Event::Done { outcome: Outcome::Abort, .. })));
/// cluster.heal();
/// cluster.run_for(ms(1_000));
/// let answer = cluster.call_with(NodeId(0), begin);
/// assert!(matches!(answer, Some(Event::Done { outcome: Outcome::Commit, .. })));
/// ```
#[doc(alias("TwoPhaseCommit", "2PC"))]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Commit {
    /// This node.
    pub me: NodeId,
    /// All nodes.
    pub members: NodeSet,
    /// The maximum number of undecided transactions that this node coordinates at once. It must not
    /// be 0. Further requests are refused with [`Refusal::Busy`].
    pub voting_max: usize,
    /// Delays of the timers.
    pub timeouts: Timeouts,
}

crate::timeouts! {
    /// The timeouts of a node. Safety depends on none of them.
    pub struct Timeouts {
        /// The time that a coordinator waits before it resends its prepare requests or its
        /// decision. Each wait is drawn at random between this value and twice this value. A value
        /// below one round trip plus one disk flush causes needless retransmissions. With a larger
        /// value, each lost message keeps keys locked for longer.
        retry_ms = 100,
        /// The time that a participant in doubt waits before it asks for the outcome, plus up to
        /// 50% at random. A value below the duration of a normal commit causes needless inquiries.
        /// With a larger value, keys stay locked for longer after the coordinator has restarted.
        inquire_ms = 400,
        /// The time after which a coordinator aborts because votes are missing, plus up to 20% at
        /// random. With a value below one round trip plus one disk flush, every transaction aborts.
        /// With a larger value, keys stay locked for longer while a participant is down.
        abort_ms = 1_000,
    }
}

/// Requests from the local application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Begins a transaction.
    Begin {
        call_id: CallId,
        /// The writes of each participant.
        branches: Map<NodeId, Writes>,
    },
    /// Reads the committed value of a key at this participant. The request is refused while
    /// the key is locked, because the transaction in doubt may have committed already.
    Get { call_id: CallId, key: String },
    /// Makes this participant vote no on each transaction that writes a key, until the veto is
    /// lifted. The request is refused while the key is locked, because a yes cannot be taken
    /// back.
    Veto { call_id: CallId, key: String },
    /// Lifts the veto on a key.
    Allow { call_id: CallId, key: String },
}

/// Messages between nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Message {
    /// From the coordinator: a request to prepare and to vote.
    Prepare {
        transaction: Transaction,
        /// All participants of the transaction.
        participants: NodeSet,
        /// The writes that the receiving participant is to prepare.
        writes: Writes,
    },
    /// From a participant: its vote.
    Vote {
        transaction: Transaction,
        /// Whether the participant can commit.
        vote: Vote,
    },
    /// The outcome, from the coordinator or from a participant that knows it.
    Decision {
        transaction: Transaction,
        outcome: Outcome,
    },
    /// From a participant to the coordinator: the participant has durably committed.
    Acknowledge { transaction: Transaction },
    /// From a participant in doubt: a request for the outcome.
    Inquire { transaction: Transaction },
}

/// Timers of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// At the coordinator: resends the unanswered prepare requests, or the unacknowledged commit
    /// decision.
    Retry(Transaction),
    /// At the coordinator: aborts, because votes are missing.
    TimeOut(Transaction),
    /// At a participant in doubt: asks for the outcome.
    Inquire(Transaction),
}

/// Events for observers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// The coordinator began a transaction for a client request.
    Begun {
        call_id: CallId,
        transaction: Transaction,
    },
    /// A participant voted.
    Voted {
        transaction: Transaction,
        /// Whether the participant can commit.
        vote: Vote,
    },
    /// A participant learned or decided the outcome. If the outcome is a commit, the participant
    /// has applied its writes.
    Decided {
        transaction: Transaction,
        outcome: Outcome,
    },
    /// A node stopped waiting for votes.
    TimedOut { transaction: Transaction },
    /// The reply to a client request: the transaction's outcome.
    Done {
        call_id: CallId,
        transaction: Transaction,
        outcome: Outcome,
    },
    /// The reply to `Get`, `Veto` and `Allow`: the committed value of the key, if it has one.
    Value {
        call_id: CallId,
        value: Option<String>,
    },
    /// The reply to a client request that has no effect.
    Refused { call_id: CallId, refusal: Refusal },
}

/// The reason why a client request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// [`Commit::voting_max`] transactions are under way at this node.
    Busy,
    /// The client request has no branches.
    Empty,
    /// A branch is addressed to a node that is not a member.
    NotAMember,
    /// A branch has more than [`BRANCH_KEYS_MAX`] keys or [`BRANCH_BYTES_MAX`] bytes.
    TooLong,
    /// A transaction in doubt has locked the key.
    Locked,
}

quorate_machine::state! {
    /// State that survives a crash.
    #[derive(Default)]
    pub struct Durable {
        /// The number of times this node has booted. It keeps transaction ids unique across
        /// restarts.
        pub incarnation: u64,
        /// The coordinator's commit records, each with the transaction's participants other than
        /// this node. A record exists from the decision until all those participants have
        /// acknowledged it.
        pub commits: Map<Transaction, NodeSet>,
        /// The node's state as a participant: its votes, locks, outcomes and committed values.
        pub branches: Branches,
    }
}

/// State lost in a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// The number of the next transaction.
    pub next: u64,
    /// The transactions that this node coordinates and has not decided. A crash aborts them.
    pub voting: Map<Transaction, Voting>,
    /// For each commit record, the participants that have not acknowledged it yet.
    pub unacknowledged: Map<Transaction, NodeSet>,
}

/// A transaction that its coordinator has not decided.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Voting {
    /// The client request that began the transaction.
    pub call_id: CallId,
    /// The writes of each participant.
    pub branches: Map<NodeId, Writes>,
    /// The participants that have voted yes. A vote of no is not recorded, because it aborts the
    /// transaction at once.
    pub yes: NodeSet,
}

impl Voting {
    /// The nodes at which the transaction writes.
    pub fn participants(&self) -> NodeSet {
        self.branches.keys().copied().collect()
    }
}

impl Machine for Commit {
    type Call = Call;
    type Message = Message;
    type Timer = Timer;
    type Event = Event;
    type Durable = Durable;
    type Volatile = Volatile;

    const CODEC: Codec = Codec::Vouched;

    fn boot(&self, durable: &mut Durable, out: &mut Outbox<Self>) -> Volatile {
        durable.incarnation = durable.incarnation.saturating_add(1);
        // Presumed abort also applies to the coordinator's own branches. The step that decides to
        // commit also commits the coordinator's branch, so a branch that is still in doubt belongs
        // to a transaction that was never committed.
        let in_doubt: Vec<Transaction> = durable.branches.in_doubt().collect();
        for transaction in in_doubt {
            if transaction.coordinator == self.me {
                decide(durable, transaction, Outcome::Abort, out);
            } else {
                out.set_timer(Timer::Inquire(transaction));
            }
        }
        // Acknowledgements are not durable, so every participant is told of each commit again.
        for (transaction, others) in &durable.commits {
            out.set_timer(Timer::Retry(*transaction));
            send_decision(out, *others, *transaction, Outcome::Commit);
        }
        Volatile {
            unacknowledged: durable.commits.clone(),
            ..Volatile::default()
        }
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
            Message::Vote { transaction, vote } => {
                self.on_vote(state, from, transaction, vote, out);
            }
            Message::Decision {
                transaction,
                outcome,
            } => self.on_decision(state, from, transaction, outcome, out),
            Message::Acknowledge { transaction } => {
                Self::on_acknowledge(state, from, transaction, out);
            }
            Message::Inquire { transaction } => self.on_inquire(state, from, transaction, out),
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        match timer {
            Timer::Retry(transaction) => {
                if let Some(others) = state.volatile.unacknowledged.get(&transaction) {
                    out.set_timer(Timer::Retry(transaction));
                    send_decision(out, *others, transaction, Outcome::Commit);
                } else if state.volatile.voting.contains_key(&transaction) {
                    out.set_timer(Timer::Retry(transaction));
                    Self::send_prepares(state, transaction, out);
                }
            }
            Timer::TimeOut(transaction) => {
                if state.volatile.voting.contains_key(&transaction) {
                    out.emit(Event::TimedOut { transaction });
                    self.end_voting(state, transaction, Outcome::Abort, out);
                }
            }
            Timer::Inquire(transaction) => {
                if let Some(participants) = state.durable.branches.prepared(transaction) {
                    out.set_timer(Timer::Inquire(transaction));
                    let mut asked = participants;
                    asked.insert(transaction.coordinator);
                    asked.remove(self.me);
                    out.broadcast(asked, &Message::Inquire { transaction });
                }
            }
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let timeouts = &self.timeouts;
        match timer {
            Timer::Retry(_) => spread(timeouts.retry_ms, 100),
            Timer::Inquire(_) => spread(timeouts.inquire_ms, 50),
            Timer::TimeOut(_) => spread(timeouts.abort_ms, 20),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let Durable {
            incarnation,
            commits,
            branches,
        } = &state.durable;
        let Volatile {
            next,
            voting,
            unacknowledged,
        } = &state.volatile;
        voting.len() <= self.voting_max
            && branches.is_sound()
            && voting.iter().all(|(name, voting)| {
                name.coordinator == self.me
                    && name.incarnation == *incarnation
                    && name.number < *next
                    // A transaction is decided as soon as all its votes are in.
                    && voting.yes != voting.participants()
                    && voting.yes.is_subset(voting.participants())
                    && branches.outcome(*name).is_none()
            })
            // A commit record that every participant has acknowledged is gone.
            && commits.len() == unacknowledged.len()
            && unacknowledged.iter().all(|(name, missing)| {
                let others = commits.get(name).copied().unwrap_or_default();
                !missing.is_empty() && missing.is_subset(others)
            })
    }

    fn call_id(call: &Call) -> Option<CallId> {
        let (Call::Begin { call_id, .. }
        | Call::Get { call_id, .. }
        | Call::Veto { call_id, .. }
        | Call::Allow { call_id, .. }) = call;
        Some(*call_id)
    }

    fn answered(event: &Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Done { call_id, .. } | Event::Value { call_id, .. } => {
                Some((*call_id, Answer::Reply(())))
            }
            Event::Refused { call_id, .. } => Some((*call_id, Answer::Refused)),
            Event::Begun { .. }
            | Event::Voted { .. }
            | Event::Decided { .. }
            | Event::TimedOut { .. } => None,
        }
    }
}

impl Commit {
    /// A node with the default settings.
    pub fn new(me: NodeId, members: NodeSet) -> Self {
        Self {
            me,
            members,
            voting_max: VOTING_MAX,
            timeouts: Timeouts::DEFAULT,
        }
    }

    /// Begins a transaction, with this node as its coordinator.
    fn on_begin(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        branches: Map<NodeId, Writes>,
        out: &mut Outbox<Self>,
    ) {
        let is_busy = state.volatile.voting.len() >= self.voting_max;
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
        let own = branches.get(&self.me).cloned();
        let yes = NodeSet::EMPTY;
        let voting = Voting {
            call_id,
            branches,
            yes,
        };
        let participants = voting.participants();
        state.volatile.voting.insert(transaction, voting);
        out.emit(Event::Begun {
            call_id,
            transaction,
        });
        out.set_timer(Timer::Retry(transaction));
        out.set_timer(Timer::TimeOut(transaction));
        // The coordinator's own vote needs no message.
        if let Some(writes) = own {
            let vote = vote(&mut state.durable, transaction, participants, &writes, out);
            self.on_vote(state, self.me, transaction, vote, out);
        }
        Self::send_prepares(state, transaction, out);
    }

    /// Phase 1, at a participant: votes, or repeats its vote.
    fn on_prepare(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        transaction: Transaction,
        participants: NodeSet,
        writes: &Writes,
        out: &mut Outbox<Self>,
    ) {
        if from != transaction.coordinator || from == self.me {
            return; // Only the coordinator asks.
        }
        if !participants.contains(self.me) || !participants.is_subset(self.members) {
            return; // Not addressed to this node, or malformed.
        }
        if !fits(writes) {
            return; // No correct coordinator sends this.
        }
        let vote = vote(&mut state.durable, transaction, participants, writes, out);
        if state.durable.branches.prepared(transaction).is_some() {
            out.set_timer(Timer::Inquire(transaction));
        }
        // The vote leaves the node only once it is durable, like every output of a step.
        out.send(from, Message::Vote { transaction, vote });
    }

    /// Phase 1, at the coordinator: counts a vote.
    fn on_vote(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        transaction: Transaction,
        vote: Vote,
        out: &mut Outbox<Self>,
    ) {
        let Some(voting) = state.volatile.voting.get_mut(&transaction) else {
            return; // Already decided. If the voter is in doubt, it will ask for the outcome.
        };
        let participants = voting.participants();
        if !participants.contains(from) {
            return; // Not a participant.
        }
        match vote {
            Vote::No => self.end_voting(state, transaction, Outcome::Abort, out),
            Vote::Yes => {
                voting.yes.insert(from);
                if voting.yes == participants {
                    self.end_voting(state, transaction, Outcome::Commit, out);
                }
            }
        }
    }

    /// Decides at the coordinator, and sends the decision.
    fn end_voting(
        &self,
        state: &mut State<Self>,
        transaction: Transaction,
        outcome: Outcome,
        out: &mut Outbox<Self>,
    ) {
        let Some(voting) = state.volatile.voting.remove(&transaction) else {
            return;
        };
        let mut others = voting.participants();
        let takes_part = others.remove(self.me);
        out.cancel_timer(Timer::TimeOut(transaction));
        if outcome == Outcome::Commit && !others.is_empty() {
            // The commit record. The decision leaves the node only once the record is durable.
            state.durable.commits.insert(transaction, others);
            state.volatile.unacknowledged.insert(transaction, others);
        } else {
            // No record is needed: an abort is presumed, and a commit without other participants
            // leaves nobody in doubt.
            out.cancel_timer(Timer::Retry(transaction));
        }
        if takes_part {
            decide(&mut state.durable, transaction, outcome, out);
        }
        send_decision(out, others, transaction, outcome);
        out.emit(Event::Done {
            call_id: voting.call_id,
            transaction,
            outcome,
        });
    }

    /// Phase 2, at a participant: applies an outcome from the coordinator or from another
    /// participant.
    fn on_decision(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        transaction: Transaction,
        outcome: Outcome,
        out: &mut Outbox<Self>,
    ) {
        if transaction.coordinator == self.me || !self.members.contains(from) {
            return; // A coordinator decides for itself.
        }
        decide(&mut state.durable, transaction, outcome, out);
        let committed = state.durable.branches.outcome(transaction) == Some(Outcome::Commit);
        // Every copy is acknowledged, because an acknowledgement may be lost. An abort needs none.
        if outcome == Outcome::Commit && committed && from == transaction.coordinator {
            out.send(from, Message::Acknowledge { transaction });
        }
    }

    /// Phase 2, at the coordinator: counts an acknowledgement, and deletes the commit record once
    /// every participant has acknowledged it.
    fn on_acknowledge(
        state: &mut State<Self>,
        from: NodeId,
        transaction: Transaction,
        out: &mut Outbox<Self>,
    ) {
        let Some(missing) = state.volatile.unacknowledged.get_mut(&transaction) else {
            return; // The commit record has already been deleted.
        };
        missing.remove(from);
        if missing.is_empty() {
            // No participant is in doubt any more, so none will need the record.
            state.volatile.unacknowledged.remove(&transaction);
            state.durable.commits.remove(&transaction);
            out.cancel_timer(Timer::Retry(transaction));
        }
    }

    /// Cooperative termination: answers a participant in doubt, if this node knows the outcome or
    /// can decide it.
    fn on_inquire(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        transaction: Transaction,
        out: &mut Outbox<Self>,
    ) {
        if !self.members.contains(from) {
            return; // The sender is not a member.
        }
        let is_coordinator = transaction.coordinator == self.me;
        let outcome = if let Some(outcome) = state.durable.branches.outcome(transaction) {
            outcome
        } else if state.volatile.voting.contains_key(&transaction) {
            return; // Not decided.
        } else if state.durable.commits.contains_key(&transaction) {
            Outcome::Commit
        } else if is_coordinator {
            Outcome::Abort // Presumed abort.
        } else if state.durable.branches.prepared(transaction).is_some() {
            return; // This participant is in doubt too, so it cannot help.
        } else {
            // This participant has not voted yet, so it is free to vote no. The vote must be
            // durable before the answer leaves; otherwise a delayed prepare request could still get
            // a yes.
            let vote = Vote::No;
            out.emit(Event::Voted { transaction, vote });
            decide(&mut state.durable, transaction, Outcome::Abort, out);
            Outcome::Abort
        };
        out.send(
            from,
            Message::Decision {
                transaction,
                outcome,
            },
        );
    }

    /// Sends the request to prepare to every participant whose vote is missing.
    fn send_prepares(state: &State<Self>, transaction: Transaction, out: &mut Outbox<Self>) {
        let Some(voting) = state.volatile.voting.get(&transaction) else {
            return;
        };
        let participants = voting.participants();
        for (to, writes) in &voting.branches {
            if !voting.yes.contains(*to) {
                let prepare = Message::Prepare {
                    transaction,
                    participants,
                    writes: writes.clone(),
                };
                out.send(*to, prepare);
            }
        }
    }
}

/// Casts this participant's vote, or returns its earlier one. Emits an event only for a new vote.
fn vote(
    durable: &mut Durable,
    transaction: Transaction,
    participants: NodeSet,
    writes: &Writes,
    out: &mut Outbox<Commit>,
) -> Vote {
    let (vote, is_new) = durable.branches.vote(transaction, participants, writes);
    if is_new {
        out.emit(Event::Voted { transaction, vote });
        if vote == Vote::No {
            // A no is a decision to abort.
            let outcome = Outcome::Abort;
            out.emit(Event::Decided {
                transaction,
                outcome,
            });
        }
    }
    vote
}

/// Applies an outcome at this participant, and emits an event unless the outcome was already known.
fn decide(
    durable: &mut Durable,
    transaction: Transaction,
    outcome: Outcome,
    out: &mut Outbox<Commit>,
) {
    if durable.branches.decide(transaction, outcome) {
        out.cancel_timer(Timer::Inquire(transaction));
        out.emit(Event::Decided {
            transaction,
            outcome,
        });
    }
}

#[track_caller]
fn send_decision(
    out: &mut Outbox<Commit>,
    to: NodeSet,
    transaction: Transaction,
    outcome: Outcome,
) {
    let decision = Message::Decision {
        transaction,
        outcome,
    };
    out.broadcast(to, &decision);
}

/// Returns the reason to refuse a transaction with these `branches`, or `None` if it may begin.
/// `is_busy` is true if this node already coordinates as many transactions as it may.
pub(crate) fn refusal(
    members: NodeSet,
    is_busy: bool,
    branches: &Map<NodeId, Writes>,
) -> Option<Refusal> {
    if branches.is_empty() {
        return Some(Refusal::Empty);
    }
    if !branches.keys().all(|node| members.contains(*node)) {
        return Some(Refusal::NotAMember);
    }
    if !branches.values().all(fits) {
        return Some(Refusal::TooLong);
    }
    is_busy.then_some(Refusal::Busy)
}

#[cfg(test)]
mod tests {
    use quorate_machine::Durable as _;

    use super::*;

    #[test]
    fn the_end_of_a_commit_record_is_a_change_of_the_disk() {
        let transaction = Transaction {
            coordinator: NodeId(0),
            incarnation: 1,
            number: 0,
        };
        let older = Durable {
            commits: [(transaction, NodeSet::first(2))].into_iter().collect(),
            ..Default::default()
        };
        let newer = Durable::default();
        let mut journal = older.clone();
        for change in newer.changes_since(&older) {
            journal.apply(change);
        }
        assert_eq!(journal, newer);
    }
}
