//! The log of steps: one instance of Paxos for the step after each stage (Lamport, *Paxos Made
//! Simple*, §2.2).
//!
//! A ring change takes three *steps* (announce, switch reads, settle), and a *stage* is the state
//! between two steps. A *pending* replica is a node that gains keys in the change.
//!
//! The acceptors are the members of the last settled ring, that is, the ring before the change, so
//! earlier steps determine them (§3). Three kinds of node propose: the node that an operator calls;
//! a pending replica, once all pending replicas have their keys; and an acceptor that has accepted
//! a step but has not learned what was chosen.

use super::{
    CallId, Deserialize, Message, NodeId, NodeSet, Outbox, Proposal, Rebalance, Serialize, State,
    Timer,
};

/// Nodes that order the steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Log {
    /// The members of the last settled ring choose each step by Paxos, which needs a majority of
    /// them.
    Members,
    /// A single node of [`Rebalance::nodes`] chooses each step, and the ring cannot change while
    /// that node is down. Models use this in place of the replicated log, because it has far fewer
    /// states.
    Node(NodeId),
}

/// Paxos ballot: a number that begins at 1 in each stage, and the proposer.
pub type Ballot = (u64, NodeId);

/// Paxos state of a node, for the step after its stage.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Vote {
    /// The latest ballot that the node has begun or seen. The node takes part in no earlier ballot.
    pub promised: Option<Ballot>,
    /// The last step that the node accepted, with its ballot. A step without a proposal is the
    /// switch of reads to the new ring.
    pub accepted: Option<(Ballot, Option<Proposal>)>,
}

/// Phase of a node's own ballot, with the acceptors that have agreed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Round {
    /// Phase 1. The second field is the step with the latest ballot that any of these acceptors has
    /// accepted.
    Prepare(NodeSet, Option<(Ballot, Option<Proposal>)>),
    /// Phase 2, with the proposed step.
    Accept(NodeSet, Option<Proposal>),
}

/// A client request whose proposed change is waiting for the next step to be chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub struct PendingChange {
    /// The client request to answer once the next step is chosen.
    pub call_id: CallId,
    pub proposal: Proposal,
    /// True once this node has proposed the change in phase 2. Until then, a chosen step that
    /// equals the change may be an old one that this node has only just learned.
    pub is_sent: bool,
}

impl Rebalance {
    /// Sends the requests of this node's current ballot. If the node has no ballot but has a step
    /// to propose, it begins a new ballot first.
    pub(super) fn drive_ballot(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let view = self.view(&state.durable);
        let State { durable, volatile } = state;
        if volatile.round.is_none() {
            let has_step = volatile.call.is_some()
                || durable.vote.accepted.is_some()
                || view.may_advance(volatile.ready);
            let last = durable.vote.promised.map_or(0, |(number, _)| number);
            let Some(number) = last.checked_add(1).filter(|_| has_step) else {
                return;
            };
            durable.vote.promised = Some((number, self.database.me));
            volatile.round = Some(Round::Prepare(NodeSet::EMPTY, None));
        }
        let Some((round, ballot)) = volatile.round.zip(durable.vote.promised) else {
            return;
        };
        let stage = view.stage();
        let (agreed, request) = match round {
            Round::Prepare(agreed, _) => (agreed, Message::Prepare { stage, ballot }),
            Round::Accept(agreed, proposal) => (
                agreed,
                Message::Accept {
                    stage,
                    ballot,
                    proposal,
                },
            ),
        };
        out.set_timer(Timer::Ballot);
        self.send(state, view.old().members().difference(agreed), request, out);
    }

    /// Promises a ballot unless a later one is known, and answers with this acceptor's state.
    pub(super) fn on_prepare(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        ballot: Ballot,
        out: &mut Outbox<Self>,
    ) {
        promise(state, Some(ballot));
        let stage = self.view(&state.durable).stage();
        let vote = state.durable.vote;
        self.send(state, [from], Message::Voted { stage, vote }, out);
    }

    /// Accepts a proposed step unless a later ballot is promised, and answers with this acceptor's
    /// state.
    pub(super) fn on_accept(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        ballot: Ballot,
        proposal: Option<Proposal>,
        out: &mut Outbox<Self>,
    ) {
        if state.durable.vote.promised <= Some(ballot) {
            state.durable.vote.accepted = Some((ballot, proposal));
            // The proposer may fail before it tells anyone what was chosen, so this acceptor
            // prepares to finish the step itself.
            out.set_timer(Timer::Ballot);
        }
        self.on_prepare(state, from, ballot, out);
    }

    /// Counts an acceptor's answer. At a majority, moves from phase 1 to phase 2, or takes the
    /// chosen step.
    pub(super) fn on_voted(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        vote: Vote,
        out: &mut Outbox<Self>,
    ) {
        promise(state, vote.promised);
        let view = self.view(&state.durable);
        let acceptors = view.old().members();
        if vote.promised != state.durable.vote.promised || !acceptors.contains(from) {
            return; // An answer to an earlier ballot.
        }
        let volatile = &mut state.volatile;
        let completes =
            |agreed: &mut NodeSet| agreed.insert(from) && agreed.len() == acceptors.majority();
        match &mut volatile.round {
            Some(Round::Prepare(agreed, latest)) => {
                *latest = vote.accepted.max(*latest);
                if !completes(agreed) {
                    return;
                }
                let proposal = match (*latest, volatile.call) {
                    // An accepted step may already have been chosen, so it must be proposed again.
                    (Some((_, accepted)), _) => accepted,
                    (None, Some(call)) => Some(call.proposal),
                    // The only other reason for a ballot is that all pending replicas are ready, so
                    // propose the switch.
                    (None, None) => None,
                };
                if let Some(call) = &mut volatile.call {
                    call.is_sent |= proposal == Some(call.proposal);
                }
                volatile.round = Some(Round::Accept(NodeSet::EMPTY, proposal));
                self.drive_ballot(state, out);
            }
            Some(Round::Accept(agreed, proposal)) => {
                let proposal = *proposal;
                if vote.accepted.map(|(ballot, _)| ballot) == vote.promised && completes(agreed) {
                    self.take_step(state, proposal, out);
                }
            }
            None => {}
        }
    }
}

/// Promises `ballot` if it is later than the current promise. That ends this node's own ballot; the
/// ballot timer begins the next one.
fn promise(state: &mut State<Rebalance>, ballot: Option<Ballot>) {
    if state.durable.vote.promised < ballot {
        state.durable.vote.promised = ballot;
        state.volatile.round = None;
    }
}
