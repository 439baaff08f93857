//! An election in which each node votes once: its specification, its code and its abstraction.

use quorate_checker::prelude::*;
use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_prover::{Abstraction, Quorum, Refinement, Specification, Value, View};

pub(crate) const TEXT: &str = "\
sort node
quorum majority
axiom [majorities_meet] any majority meets any majority

local relation voted(node, node)
fact asks(node)
fact vote(node, node)
fact elected(node)

safety [one_leader] elected(N) & elected(M) -> N = M

action campaign(n: node) { emit asks(n) }
action grant(n, c: node) {
    require asks(c) & (voted(n, M) -> M = c)
    voted(n, c) := true
    emit vote(n, c)
}
action win(n: node) {
    require majority M. vote(M, n)
    emit elected(n)
}
";

pub(crate) const PROOF: &str = "
    invariant [remembered] vote(N, C) -> voted(N, C)
    invariant [one_vote] voted(N, C) & voted(N, D) -> C = D
    invariant [counted] elected(N) -> majority M. vote(M, N)";

pub(crate) static SPECIFICATION: Specification = Specification::new("election", TEXT, PROOF);

state! {
    /// A call asks a node to stand for election, and its reply says that the node has won.
    #[derive(Copy)]
    pub(crate) enum Election {
        Correct,
        VotesTwice,
        WinsOneVoteEarly,
        /// Takes a request for a vote.
        CountsRequests,
        KeepsVoteInMemory,
        /// One vote wins, and the abstraction says so too.
        HasLowThreshold,
    }
    pub(crate) enum Message { Ask, Vote }
    #[derive(Default)]
    pub(crate) struct Volatile { call: Option<CallId>, voters: NodeSet, vote: Option<NodeId> }
}

impl Election {
    fn threshold(self, members: NodeSet) -> usize {
        if self == Self::HasLowThreshold {
            return 1;
        }
        members.len() / 2 + 1
    }

    /// Votes for a candidate, unless the node has voted for another. Returns whether it did.
    fn vote(self, node: &mut Node<Self>, candidate: NodeId) -> bool {
        let vote = if self == Self::KeepsVoteInMemory {
            &mut node.volatile.vote
        } else {
            &mut node.durable
        };
        if self == Self::VotesTwice {
            *vote = None;
        }
        *vote.get_or_insert(candidate) == candidate
    }

    fn count(self, node: &mut Node<Self>, voter: NodeId) {
        node.volatile.voters = node.volatile.voters.union(voter.into());
        let votes = node.volatile.voters.len() + usize::from(self == Self::WinsOneVoteEarly);
        let has_won = votes >= self.threshold(node.members);
        if let Some(call) = node.volatile.call.take_if(|_| has_won) {
            node.reply(call, ());
        }
    }
}

impl Protocol for Election {
    type Call = ();
    type Reply = ();
    type Message = Message;
    type Timer = ();
    type Durable = Option<NodeId>;
    type Volatile = Volatile;

    fn on_call(&self, node: &mut Node<Self>, id: CallId, (): ()) {
        if !self.vote(node, node.id) {
            return node.refuse(id);
        }
        node.volatile.call = Some(id);
        node.broadcast(Message::Ask);
        self.count(node, node.id);
    }

    fn on_message(&self, node: &mut Node<Self>, from: NodeId, message: Message) {
        match message {
            Message::Ask if self.vote(node, from) => node.send(from, Message::Vote),
            Message::Ask if *self == Self::CountsRequests => self.count(node, from),
            Message::Ask => {}
            Message::Vote => self.count(node, from),
        }
    }
}

/// A mistake in the abstraction.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum AbstractionBug {
    Panics,
    /// Says that a node which has not voted has voted for itself.
    StartsWrong,
    /// Leaves out the votes that a candidate has counted.
    ForgetsVoters,
}

#[derive(Hash)]
pub(crate) struct Meaning {
    member: Member<Election>,
    bug: Option<AbstractionBug>,
}

pub(crate) fn refinement(
    specification: &'static Specification,
    bug: Option<AbstractionBug>,
) -> Refinement<Meaning> {
    Refinement::new(specification, move |step: &Step<'_, Member<Election>>| {
        let member = step.machine.clone();
        [Meaning { member, bug }]
    })
}

impl Abstraction for Meaning {
    type Machine = Member<Election>;

    fn state(&self, state: &StateRef<'_, Self::Machine>, view: &mut View<'_>) {
        let me = self.member.id;
        let vote = state
            .durable
            .or(state.volatile.and_then(|volatile| volatile.vote));
        if let Some(candidate) =
            vote.or((self.bug == Some(AbstractionBug::StartsWrong)).then_some(me))
        {
            view.local("voted", candidate);
        }
        if let Some(volatile) = state.volatile
            && self.bug != Some(AbstractionBug::ForgetsVoters)
        {
            for voter in volatile.voters {
                view.fact("vote", (voter, me));
            }
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        assert!(
            self.bug != Some(AbstractionBug::Panics),
            "a message is unexpected"
        );
        match message {
            Message::Ask => view.fact("asks", from),
            Message::Vote => view.fact("vote", (from, to)),
        }
    }

    fn event(
        &self,
        Numbered(_, answer): &Numbered<Answer<()>>,
        step: &Step<'_, Self::Machine>,
        view: &mut View<'_>,
    ) {
        if *answer == Answer::Reply(()) {
            view.fact("elected", step.node);
        }
    }

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        let members = self.member.members;
        let threshold = self.member.protocol.threshold(members);
        (name == "majority").then(|| Quorum::at_least(threshold, members))
    }
}
