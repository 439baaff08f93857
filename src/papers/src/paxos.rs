//! # Paxos, as in "Paxos Made Simple"
//!
//! Some processes choose one value among those that clients propose. A *proposer* issues numbered
//! proposals, and a value is *chosen* once a majority of the *acceptors* has accepted one proposal
//! with that value. Several proposals may be chosen, so all depends on one rule: once a value is
//! chosen, every proposal with a higher number has that value too (P2b).
//!
//! A proposer cannot know what will be accepted later. So it first asks a majority to *promise*
//! that they accept nothing with a lower number any more, and to say what they have accepted so
//! far:
//!
//! ```text
//!                                    n0           n1           n2
//! n0 proposes A with number 1        accepts A:1  accepts A:1               A is chosen
//! n2 wants B, and prepares number 2               promises 2,  promises 2,
//!                                                 reports A:1  reports none
//! n2 must propose A, not B                        accepts A:2  accepts A:2  A is chosen again
//! ```
//!
//! Any two majorities share an acceptor, so some promise reports the chosen value, or a later
//! proposal that has it too. Here every process plays all three roles, as in §2.5.
//!
//! **Source.** Lamport, *Paxos Made Simple*, 2001. Each § below is a section of it.
//!
//! **Guarantees.** Only a value that has been proposed is chosen, and *only a single value is
//! chosen* (§2.1). `paxos.spec` is proved to have these properties for any size, and this file is
//! checked to refine it. While a majority runs and all links work, *every call returns*. `cargo
//! model check paxos_paper` checks this in small clusters.
//!
//! **Assumes.** No process is Byzantine, and a disk keeps what it has acknowledged. Processes may
//! crash, and messages may be lost, repeated and reordered.
//!
//! **Leaves out.** The distinguished proposer of §2.4, for which random timeouts stand in, and the
//! state machine of §3. So a cluster chooses one value in its life. An acceptor does not tell a
//! proposer that it ignores a request, which §2.2 suggests as an optimisation. So a proposer that
//! has missed many rounds needs one timeout for each of them.

use alloc::collections::BTreeMap;
use core::ops::Range;
use core::time::Duration;
use core::{fmt, mem};

use quorate_machine::protocol::{Node, Protocol};
use quorate_machine::{CallId, NodeId, NodeSet, state};
use serde::{Deserialize, Serialize};

/// The kind of value that is chosen.
pub type Value = char;

type Process = Node<Paxos>;

/// The number of a proposal. Different proposers choose from disjoint sets of numbers (§2.5), since
/// each number names its proposer. The default is below all that are used. Prints as `2@n1`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Number {
    /// The more significant part, which begins at 1.
    pub round: u64,
    /// The process that issues the proposal.
    pub proposer: NodeId,
}

impl Default for Number {
    fn default() -> Self {
        Self {
            round: 0,
            proposer: NodeId(0),
        }
    }
}

impl fmt::Debug for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.round, self.proposer)
    }
}

/// A value with a number. Of two proposals, that with the higher number is the greater. Prints as
/// `A:2@n1`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Proposal {
    /// No other proposal has this number.
    pub number: Number,
    /// The value that is chosen if a majority accepts the proposal.
    pub value: Value,
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:?}", self.value, self.number)
    }
}

state! {
    /// The protocol. It has no settings.
    ///
    /// ```
    /// use quorate::papers::paxos::{Call, Paxos};
    /// use quorate::simulation::{Answer, NodeId, Simulation};
    ///
    /// let mut cluster = Simulation::of_protocol(3, Paxos);
    /// cluster.isolate(NodeId(2));
    /// assert_eq!(cluster.call(NodeId(0), Call::Propose('a')), Answer::Reply('a'));
    ///
    /// // n2 has missed all of that. It proposes another value, and learns the chosen one.
    /// cluster.heal();
    /// assert_eq!(cluster.call(NodeId(2), Call::Propose('b')), Answer::Reply('a'));
    /// ```
    pub struct Paxos;

    /// A client's request. Its reply is the chosen value, which may be that of another client.
    #[derive(Copy)]
    pub enum Call {
        /// Asks for this value to be chosen.
        Propose(Value),
    }

    /// The state of an acceptor, in stable storage (§2.5). A change is on disk before the step's
    /// messages leave.
    #[derive(Default)]
    pub struct Acceptor {
        /// No proposal with a lower number than this is accepted any more.
        pub promised: Number,
        /// The highest-numbered proposal that it has accepted.
        pub accepted: Option<Proposal>,
    }

    /// The state of a proposer, which a crash resets.
    #[derive(Default)]
    pub struct Proposer {
        /// The client requests that wait for a value to be chosen, each with the value that it
        /// proposes.
        pub waiting: BTreeMap<CallId, Value>,
        /// The progress of its latest proposal.
        pub phase: Phase,
    }

    /// The progress of a proposal.
    #[derive(Default)]
    #[expect(missing_docs, reason = "each variant explains its fields")]
    pub enum Phase {
        /// There is none.
        #[default]
        Idle,
        /// Phase 1: these acceptors have promised, and this is the highest proposal that they
        /// report.
        Preparing { number: Number, promised_by: NodeSet, highest: Option<Proposal> },
        /// Phase 2: these acceptors have accepted the proposal.
        Proposing { proposal: Proposal, accepted_by: NodeSet },
        /// The process has learned that this value is chosen.
        Learned(Value),
    }

    /// The requests of a proposer, and the responses of an acceptor.
    #[derive(Copy)]
    pub enum Message {
        /// Phase 1a: asks for a promise for this number.
        Prepare(Number),
        /// Phase 1b: the promise, with the proposal that the acceptor has accepted last.
        Promise(Number, Option<Proposal>),
        /// Phase 2a: asks that this proposal be accepted.
        Accept(Proposal),
        /// Phase 2b: the proposal with this number is accepted.
        Accepted(Number),
    }

    /// The one timer of a proposer.
    pub enum Timer {
        /// The proposal has taken too long.
        Retry,
    }
}

impl Protocol for Paxos {
    type Call = Call;
    type Reply = Value;
    type Message = Message;
    type Timer = Timer;
    type Durable = Acceptor;
    type Volatile = Proposer;

    fn on_call(&self, process: &mut Process, id: CallId, Call::Propose(value): Call) {
        if let Phase::Learned(chosen) = process.volatile.phase {
            return process.reply(id, chosen);
        }
        process.volatile.waiting.insert(id, value);
        if process.volatile.phase == Phase::Idle {
            prepare(process);
        }
    }

    fn on_message(&self, process: &mut Process, from: NodeId, message: Message) {
        receive(process, from, message);
    }

    /// A proposer can abandon a proposal at any time (§2.2).
    fn on_timer(&self, process: &mut Process, Timer::Retry: Timer) {
        prepare(process);
    }

    /// Two proposers could preempt each other forever (§2.4). Random timeouts make that unlikely.
    fn delay(&self, Timer::Retry: &Timer) -> Range<Duration> {
        Duration::from_millis(150)..Duration::from_millis(300)
    }
}

fn receive(process: &mut Process, from: NodeId, message: Message) {
    match message {
        Message::Prepare(number) => on_prepare(process, from, number),
        Message::Promise(number, accepted) => on_promise(process, from, number, accepted),
        Message::Accept(proposal) => on_accept(process, from, proposal),
        Message::Accepted(number) => on_accepted(process, from, number),
    }
}

/// The roles of one process need no network between them.
#[track_caller]
fn send(process: &mut Process, to: NodeId, message: Message) {
    if to == process.id {
        receive(process, to, message);
    } else {
        process.send(to, message);
    }
}

#[track_caller]
fn send_to_acceptors(proposer: &mut Process, request: Message) {
    proposer.broadcast(request);
    send(proposer, proposer.id, request);
}

// ---- The proposer ----

/// Phase 1a: select a new proposal number, and send a *prepare* request with that number.
fn prepare(proposer: &mut Process) {
    // A proposer must never use a number twice, even after a crash (§2.5). Its own acceptor
    // promises each number at once, so the next one only has to be above that promise.
    let Some(round) = proposer.durable.promised.round.checked_add(1) else {
        return; // Only a forged message can bring the rounds to their end.
    };
    let number = Number {
        round,
        proposer: proposer.id,
    };
    proposer.volatile.phase = Phase::Preparing {
        number,
        promised_by: NodeSet::EMPTY,
        highest: None,
    };
    proposer.set_timer(Timer::Retry);
    send_to_acceptors(proposer, Message::Prepare(number));
}

/// Phase 2a: with promises from a majority, send an *accept* request. Its value is that of the
/// highest-numbered proposal among the responses, or any value if they report no proposal.
fn on_promise(
    proposer: &mut Process,
    acceptor: NodeId,
    promised: Number,
    accepted: Option<Proposal>,
) {
    let Phase::Preparing {
        number,
        promised_by,
        highest,
    } = &mut proposer.volatile.phase
    else {
        return;
    };
    // A promise for an earlier number says nothing about what the acceptor has accepted since.
    if promised != *number {
        return;
    }
    promised_by.insert(acceptor);
    *highest = accepted.max(*highest);
    let own_wish = proposer.volatile.waiting.values().next().copied();
    if promised_by.len() >= proposer.members.majority()
        && let Some(value) = highest.map(|proposal| proposal.value).or(own_wish)
    {
        let proposal = Proposal {
            number: promised,
            value,
        };
        let accepted_by = NodeSet::EMPTY;
        proposer.volatile.phase = Phase::Proposing {
            proposal,
            accepted_by,
        };
        send_to_acceptors(proposer, Message::Accept(proposal));
    }
}

// ---- The acceptor ----

/// Phase 1b: if the number is greater than any that was promised, promise to accept no lower one,
/// and report the highest-numbered proposal that has been accepted.
fn on_prepare(acceptor: &mut Process, proposer: NodeId, number: Number) {
    if number > acceptor.durable.promised {
        acceptor.durable.promised = number;
        send(
            acceptor,
            proposer,
            Message::Promise(number, acceptor.durable.accepted),
        );
    }
}

/// Phase 2b: accept the proposal, unless a greater number was promised.
fn on_accept(acceptor: &mut Process, proposer: NodeId, proposal: Proposal) {
    if proposal.number >= acceptor.durable.promised {
        // The paper does not say this, but to accept is to promise too. The acceptor may never have
        // seen the *prepare* request, and a late proposal with a lower number would replace this
        // one.
        acceptor.durable.promised = proposal.number;
        acceptor.durable.accepted = Some(proposal);
        send(acceptor, proposer, Message::Accepted(proposal.number));
    }
}

// ---- The learner ----

/// A value is chosen once a majority has accepted one proposal (§2.3). Each proposer learns only of
/// its own proposals, so a process that wants to know the value issues one.
fn on_accepted(learner: &mut Process, acceptor: NodeId, number: Number) {
    let Phase::Proposing {
        proposal,
        accepted_by,
    } = &mut learner.volatile.phase
    else {
        return;
    };
    // It is not enough that a majority has accepted the same value under different numbers.
    if number != proposal.number {
        return;
    }
    accepted_by.insert(acceptor);
    if accepted_by.len() >= learner.members.majority() {
        let chosen = proposal.value;
        learner.volatile.phase = Phase::Learned(chosen);
        learner.cancel_timer(Timer::Retry);
        for id in mem::take(&mut learner.volatile.waiting).into_keys() {
            learner.reply(id, chosen);
        }
    }
}
