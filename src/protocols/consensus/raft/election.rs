//! Elections (§5.2, §5.4.1), pre-votes (thesis §9.6) and quorum checks (thesis §6.2).

use super::backoff::factor;
use super::{
    Application, Command, Elections, Event, FirstEntry, Index, Leader, Leadership, Message,
    Position, Progress, Raft, Role, Term, Timer,
};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

/// The reason why a node campaigns.
#[derive(Clone, Copy)]
pub(super) enum Campaign {
    /// The node's election timer fired.
    Timeout,
    /// The leader is transferring its leadership to the node.
    Transfer,
}

impl<A: Application> Raft<A> {
    /// Handles the election timer, which fires when no message from a leader has arrived in time.
    /// Starts an election or a pre-vote, if this node may campaign.
    pub(super) fn on_election_timeout(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if let Role::Leader(_) = state.volatile.role {
            return; // A leader has no election timer.
        }
        let may_campaign = self.may_campaign(state);
        // Pre-votes that arrive late also count for the next attempt, which asks for the same term.
        // So repeated attempts can use the shortest timeout, and the node soon notices when a
        // partition heals.
        let is_repeated = matches!(state.volatile.role, Role::PreCandidate { .. });
        let doublings = if may_campaign && !is_repeated {
            self.doublings(next(state.durable.term), state.durable.log.last())
        } else {
            0
        };
        Self::set_election_timer(state, doublings, out);
        state.volatile.promised = false;
        if !may_campaign {
            // A learner that adopted the term of a failed election ignores the leader of the
            // previous term. If stale messages are not answered, that leader would not learn of the
            // higher term from this node, so this node announces the term.
            let term = state.durable.term;
            if !self.answers_stale() && Term(1) < term {
                let nodes = self.members.union(self.spares).iter();
                out.broadcast(
                    nodes.filter(|node| *node != self.me),
                    &Message::Stale { term },
                );
            }

            return self.become_follower(state, None, out);
        }
        match self.elections {
            Elections::Direct => self.become_candidate(state, Campaign::Timeout, out),
            Elections::PreVote => self.become_pre_candidate(state, out),
        }
    }

    /// True if this node is a voter, or was a voter before a membership change that it does not yet
    /// know to be committed.
    ///
    /// A removed node may still be needed (thesis §4.2.2). Suppose that the leader of a two-node
    /// cluster appends its own removal, and loses its leadership before the other node has that
    /// entry. The other node needs the removed node's vote, and cannot get it with the shorter log.
    /// So the removed node campaigns, without counting its own vote, commits the change and steps
    /// down. A restart loses the commit index, so a removed node may campaign again. Pre-votes keep
    /// it from disturbing the leader.
    pub(crate) fn may_campaign(&self, state: &State<Self>) -> bool {
        let members = state.volatile.members;
        // The closure runs only if `commit < members.index`, so the subtraction cannot underflow.
        let previous = || self.members_at(&state.durable, Index(members.index.0 - 1));
        members.membership.has_voter(self.me)
            || state.volatile.commit < members.index && previous().membership.has_voter(self.me)
    }

    /// Asks the voters for pre-votes for the next term, without starting that term (thesis §9.6).
    fn become_pre_candidate(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let votes = NodeSet::from_iter([self.me]);
        if state.volatile.members.membership.is_quorum(votes) {
            return self.become_candidate(state, Campaign::Timeout, out);
        }
        state.volatile.role = Role::PreCandidate { votes };
        let term = next(state.durable.term);
        let last = state.durable.log.last();
        // Only voters are asked, so a learner that is asked knows that its promotion was appended.
        let members = state.volatile.members.membership;
        let voters = self.others(state).difference(members.learners);
        out.broadcast(voters, &Message::RequestPreVote { term, last });
    }

    /// Grants a pre-vote if this node would vote for the sender in `term` and knows of no current
    /// leader (thesis §9.6). A pre-vote does not bind this node, so it is not recorded.
    pub(super) fn on_request_pre_vote(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        last: Position,
        out: &mut Outbox<Self>,
    ) {
        // The sender is still in the term before `term`. If this node's term is higher than the
        // sender's, the sender has to learn of it. Otherwise a member with the longer log would
        // never ask for a term that a member with the higher term can grant, and neither could ever
        // become leader.
        if self.is_stale(state, from, before(term), out) {
            return;
        }
        // A deposed leader that has appended the sender's removal no longer sends to the sender, so
        // it never gets a `Stale` reply with the sender's term. Without quorum checks it would
        // remain leader forever, and both it and its followers would refuse every pre-vote. So this
        // node adopts the sender's term.
        if self.leadership == Leadership::UntilDeposed {
            self.adopt_term(state, before(term), out);
        }
        let has_leader = match &state.volatile.role {
            Role::Follower { leader } => leader.is_some(),
            Role::PreCandidate { .. } | Role::Candidate { .. } => false,
            Role::Leader(_) => true,
        };
        if has_leader || state.volatile.promised || term <= state.durable.term {
            return;
        }
        if self.has_precedence(state, from, last) {
            return;
        }
        if state.durable.log.last() <= last {
            out.send(from, Message::PreVote { term });
        } else if state.volatile.members.membership.learners.contains(self.me) {
            // The sender has appended this learner's promotion and may need its vote, but the
            // learner has entries from a later leader that the sender lacks. If that leader is
            // down, it is possible that no voter can win. So the learner campaigns without counting
            // its own vote, as a removed node does. As leader, it overwrites the promotion with its
            // own entries, commits them and steps down.
            self.become_pre_candidate(state, out);
        }
    }

    /// Counts a pre-vote, and starts the election once a majority has granted one.
    pub(super) fn on_pre_vote(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) {
        if term != next(state.durable.term) {
            return; // From an earlier attempt.
        }
        let Role::PreCandidate { votes } = &mut state.volatile.role else {
            return;
        };
        votes.insert(from);
        if state.volatile.members.membership.is_quorum(*votes) {
            self.become_candidate(state, Campaign::Timeout, out);
        }
    }

    /// Starts a new term, in which this node votes for itself and requests the votes of all other
    /// members (§5.2).
    pub(super) fn become_candidate(
        &self,
        state: &mut State<Self>,
        campaign: Campaign,
        out: &mut Outbox<Self>,
    ) {
        let term = next(state.durable.term);
        if term == state.durable.term {
            return; // The last possible term, reached only by forged messages.
        }
        state.durable.term = term;
        state.durable.vote = Some(self.me);
        state.volatile.promised = false;
        let votes = NodeSet::from_iter([self.me]);
        state.volatile.role = Role::Candidate { votes };
        if state.volatile.members.membership.is_quorum(votes) {
            return self.become_leader(state, out);
        }
        let last = state.durable.log.last();
        let doublings = self.doublings(term, last);
        if 0 < doublings {
            // The pre-votes may have used up most of the timeout.
            Self::set_election_timer(state, doublings, out);
        }
        let request = match campaign {
            Campaign::Transfer if self.reads.by_lease() => {
                Message::RequestVoteAsTransferee { term, last }
            }
            Campaign::Transfer | Campaign::Timeout => Message::RequestVote { term, last },
        };
        out.broadcast(self.others(state), &request);
    }

    /// Handles a vote request. A node grants at most one vote per term, first come, first served
    /// (§5.2), and only to a candidate whose log is at least as up to date as its own (§5.4.1).
    pub(super) fn on_request_vote(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        (term, last): (Term, Position),
        campaign: Campaign,
        out: &mut Outbox<Self>,
    ) {
        // A lease relies on the followers' promise not to vote (thesis §6.4.1). The promise does
        // not apply to a transfer: the leader gave up its lease before it asked the transferee to
        // campaign, and the leases of earlier leaders have expired.
        let promised = match campaign {
            Campaign::Timeout => state.volatile.promised,
            Campaign::Transfer => false,
        };
        if self.is_stale(state, from, term, out) || promised {
            return;
        }
        self.adopt_term(state, term, out);
        // The same candidate may ask again, if its request was duplicated.
        let free = state.durable.vote.is_none_or(|vote| vote == from);
        // Positions compare by term and then by index, which is the order of §5.4.1.
        if !free || last < state.durable.log.last() {
            return;
        }
        state.durable.vote = Some(from);
        Self::set_election_timer(state, self.doublings(term, last), out);
        // The vote is sent only once it is durable: see `Sealed`.
        out.send(from, Message::Vote { term });
    }

    /// Counts a vote, and becomes leader once a majority has voted for this node (§5.2).
    pub(super) fn on_vote(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) {
        if term != state.durable.term {
            return; // From another election.
        }
        let Role::Candidate { votes } = &mut state.volatile.role else {
            return;
        };
        votes.insert(from);
        if state.volatile.members.membership.is_quorum(*votes) {
            self.become_leader(state, out);
        }
    }

    /// Makes this node the leader of its term. A new leader assumes that each follower has the same
    /// log as itself, until the follower reports a conflict (§5.3).
    fn become_leader(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let term = state.durable.term;
        let last = state.durable.log.last();
        let progress = Progress::new(last.index.next(), 0);
        let others = self.others(state).iter();
        let mut leader = Leader {
            progress: others.map(|node| (node, progress.clone())).collect(),
            grace_checks: factor(self.doublings(term, last)) - 1,
            ..Leader::default()
        };
        leader.track_learners(state.volatile.members.membership.learners, progress.next);
        state.volatile.role = Role::Leader(leader);
        out.emit(Event::Elected { term, last });
        out.cancel_timer(Timer::election(state.volatile.doublings));
        state.volatile.doublings = 0;
        out.set_timer(Timer::Heartbeat);
        match self.leadership {
            Leadership::UntilDeposed => {}
            Leadership::CheckQuorum => out.set_timer(Timer::Quorum),
        }
        match self.first_entry {
            FirstEntry::NoOp => {
                self.propose(state, Command::NoOp, out);
            }
            // §5.2: announces the new leader at once.
            FirstEntry::Client => self.heartbeat(state, out),
        }
    }

    /// Steps down if no majority has answered the leader since the previous check (thesis §6.2). A
    /// leader that was elected with a lengthened timeout may fail its first `grace_checks` checks.
    pub(super) fn on_quorum_check(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        let learners = state.volatile.members.membership.learners;
        leader.next_catch_up_round(learners, state.volatile.commit);
        let mut heard = leader.heard;
        heard.insert(self.me);
        if state.volatile.members.membership.is_quorum(heard) {
            leader.heard = NodeSet::EMPTY;
            leader.grace_checks = 0;
            out.set_timer(Timer::Quorum);
        } else if 0 < leader.grace_checks {
            leader.grace_checks -= 1;
            out.set_timer(Timer::Quorum);
        } else {
            // The term and the vote are kept: the node must not vote again in the term that it led.
            self.become_follower(state, None, out);
        }
    }
}

fn before(term: Term) -> Term {
    Term(term.0.saturating_sub(1))
}

fn next(term: Term) -> Term {
    Term(term.0.saturating_add(1))
}
