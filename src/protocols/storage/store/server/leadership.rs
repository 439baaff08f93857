//! Keeps one working leader while some links are down.
//!
//! Three rules of Ongaro's thesis work together. A leader that no majority answers steps down
//! (§6.2), or its heartbeats would hold off elections forever. A member asks for pre-votes before
//! it raises its term (§9.6), or a member that cannot receive would depose every leader. And a
//! member that has a leader grants no pre-vote (§4.2.3), or the two ends of a broken link would
//! depose each other.
//!
//! Safety depends on none of these rules: they only delay campaigns, and end leaderships early.

use quorate_machine::{Machine, NodeId, NodeSet, Outbox, State};

use super::Server;
use crate::store::{Message, Store, Term, Timer};

impl Server {
    /// Handles the election timer. Asks for pre-votes at once, unless the timeout has grown, in
    /// which case an extension runs first.
    pub(super) fn on_election_timeout(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if self.leads(state) {
            return; // Leaders do not set this timer.
        }
        if !state.volatile.growth.extend(out) {
            self.seek_election(state, out);
        }
    }

    /// Handles the end of an extension, by doing what the election timer or the quorum check had
    /// postponed.
    pub(super) fn on_extension(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if !core::mem::take(&mut state.volatile.growth.is_extended) {
            return; // This timer is not set.
        }
        if self.leads(state) {
            self.end_quorum_check(state, out);
        } else {
            self.seek_election(state, out);
        }
    }

    /// Forgets the silent leader, or gives up a campaign, and asks for pre-votes.
    fn seek_election(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        // Unanswered pre-vote requests do not count as a failed election, because a late pre-vote
        // still counts in the next round. So a member that was isolated for a long time does not
        // return with a long timeout.
        let was_asking = !state.volatile.pre_votes.is_empty();
        if !was_asking && (self.leader(state).is_some() || state.durable.vote.is_some()) {
            let growth = &mut state.volatile.growth;
            growth.double(self.0.election_doublings_max, out);
        }
        self.run(state, out, Store::step_down);
        out.set_timer(Timer::Election);
        let term = state.durable.term;
        out.broadcast(self.0.others(), &Message::RequestPreVote { term });
        self.count_pre_votes(state, self.0.me.into(), out);
    }

    /// Grants a pre-vote unless this member has a leader. No state changes, so a member that asks
    /// repeatedly disturbs nobody.
    pub(super) fn on_request_pre_vote(
        &self,
        state: &State<Self>,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) {
        if self.leader(state).is_none() {
            let term = term.max(state.durable.term);
            out.send(from, Message::PreVote { term });
        }
    }

    pub(super) fn on_pre_vote(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) {
        let mut pre_votes = state.volatile.pre_votes;
        if pre_votes.is_empty() || term < state.durable.term {
            return; // This member is no longer asking, or asked in an earlier term.
        }
        // Catch up with the voter's term, because the voter would reject a campaign for an older
        // one.
        self.learn_term(state, term, out);
        pre_votes.insert(from);
        self.count_pre_votes(state, pre_votes, out);
    }

    /// Campaigns if these members are a majority, and otherwise waits for more.
    fn count_pre_votes(&self, state: &mut State<Self>, pre_votes: NodeSet, out: &mut Outbox<Self>) {
        if self.0.is_majority(pre_votes) {
            state.volatile.pre_votes = NodeSet::EMPTY;
            self.run(state, out, |state, out| {
                self.0.on_timer(state, Timer::Election, out);
            });
        } else {
            state.volatile.pre_votes = pre_votes;
        }
    }

    /// Follows the leader, and answers it.
    pub(super) fn on_heartbeat(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) {
        self.run(state, out, |state, out| {
            Store::on_heartbeat(state, from, term, out);
        });
        // Answer a leader of an earlier term too, so that it learns of the later term. Otherwise
        // this member, which can neither follow that leader nor get pre-votes from its followers,
        // would stay without a leader forever.
        if !self.leads(state) {
            let term = state.durable.term;
            out.send(from, Message::HeartbeatReply { term });
        }
    }

    pub(super) fn on_heartbeat_reply(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) {
        self.learn_term(state, term, out);
        if term == state.durable.term && self.leads(state) {
            state.volatile.heard.insert(from);
        }
    }

    /// Checks the quorum. A leader whose timeout has grown gives the majority more time to answer.
    pub(super) fn on_quorum_check(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if !self.leads(state) {
            return; // Only leaders set this timer.
        }
        if self.has_heard_majority(state) || !state.volatile.growth.extend(out) {
            self.end_quorum_check(state, out);
        }
    }

    /// Steps down unless a majority has answered a heartbeat since the last check.
    fn end_quorum_check(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if self.has_heard_majority(state) {
            state.volatile.heard = NodeSet::EMPTY;
            out.set_timer(Timer::QuorumCheck);
        } else {
            let growth = &mut state.volatile.growth;
            growth.double(self.0.election_doublings_max, out);
            self.run(state, out, Store::step_down);
        }
    }

    fn has_heard_majority(&self, state: &State<Self>) -> bool {
        let heard = state.volatile.heard;
        self.0.is_majority(heard.union(self.0.me.into()))
    }

    /// Resets the pre-votes and heartbeat replies after a change of term or leader, and keeps the
    /// quorum check's timer set exactly while this member leads.
    pub(super) fn on_leader_change(
        &self,
        state: &mut State<Self>,
        previous: Option<NodeId>,
        out: &mut Outbox<Self>,
    ) {
        state.volatile.pre_votes = NodeSet::EMPTY;
        state.volatile.heard = NodeSet::EMPTY;
        if self.leads(state) {
            out.set_timer(Timer::QuorumCheck);
        } else if previous == Some(self.0.me) {
            out.cancel_timer(Timer::QuorumCheck);
        }
    }

    /// Promises the term if it is later than this member's.
    fn learn_term(&self, state: &mut State<Self>, term: Term, out: &mut Outbox<Self>) {
        self.run(state, out, |state, out| {
            Store::admits(state, term, out);
        });
    }

    fn leads(&self, state: &State<Self>) -> bool {
        self.leader(state) == Some(self.0.me)
    }
}
