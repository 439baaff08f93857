//! The steps of a ring change: proposing, taking and learning them.
//!
//! A change is *announced* (writes go to both rings), *switched* (reads go to the new ring), and
//! *settled* (the old ring is dropped). A *stage* is the state between two steps. *The log* means
//! the nodes that choose the steps (`log.rs`), and a *pending* replica is a node that gains keys.

use super::{
    Cleanup, Event, Log, Message, NodeId, NodeSet, Outbox, PendingChange, Proposal, Rebalance,
    Refusal, Stage, State, Step, Stream, Timer, View, Vote, cleanup,
};
use quorate_machine::CallId;

impl Rebalance {
    /// Proposes a change to the log, if it is valid for the ring that this node knows.
    pub(super) fn propose(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        proposal: Proposal,
        out: &mut Outbox<Self>,
    ) -> Result<(), Refusal> {
        let view = self.view(&state.durable);
        let Stage { epoch: at, step } = view.stage();
        let is_known = self.nodes.contains(proposal.node());
        let next = view.advanced(Some(proposal)).filter(|_| is_known);
        if state.volatile.call.is_some() || (next.is_none() && step != Step::Settled) {
            return Err(Refusal::Busy);
        }
        let Some(next) = next else {
            return Err(Refusal::NoSuchRing);
        };
        let unreachable = self.unreachable(state);
        let acceptors = view.old().members();
        let can_be_chosen = acceptors.difference(unreachable).len() >= acceptors.majority();
        // After an abort the ring is settled and no key moves, so an abort is always tolerated.
        if !can_be_chosen || !next.tolerates(unreachable) {
            let involved = acceptors.union(next.next().members());
            return Err(Refusal::Unreachable(unreachable.intersection(involved)));
        }
        out.emit(Event::Proposed { call_id });
        match self.log {
            Log::Node(log) => self.send(state, [log], Message::Propose { at, proposal }, out),
            Log::Members => {
                state.volatile.call = Some(PendingChange {
                    call_id,
                    proposal,
                    is_sent: false,
                });
                self.drive_ballot(state, out);
            }
        }
        Ok(())
    }

    /// The nodes from which no poll has arrived for too long.
    fn unreachable(&self, state: &State<Self>) -> NodeSet {
        let is_too_many = |missed: u32| self.missed_polls_max.is_some_and(|max| missed > max);
        let missed_polls = state.volatile.missed_polls.iter();
        missed_polls
            .filter(|(_, missed)| is_too_many(**missed))
            .map(|(node, _)| *node)
            .collect()
    }

    /// Counts one more poll against every other node. A poll of that node resets its count.
    fn count_missed_polls(&self, state: &mut State<Self>) {
        let Some(max) = self.missed_polls_max else {
            return;
        };
        for node in self.nodes.iter().filter(|node| *node != self.database.me) {
            let missed = state.volatile.missed_polls.entry_or_insert_with(node, || 0);
            *missed = (*missed).min(max).saturating_add(1);
        }
    }

    /// Records that a node has done its part of the stage, and moves on to the next step once
    /// enough nodes have.
    pub(super) fn on_ready(&self, state: &mut State<Self>, from: NodeId, out: &mut Outbox<Self>) {
        let view = self.view(&state.durable);
        if !state.volatile.ready.insert(from) || !view.may_advance(state.volatile.ready) {
            return;
        }
        // The switch competes with a possible abort, so it needs Paxos. The settlement that follows
        // has no alternative, so it does not.
        if self.log == Log::Members && view.stage().step == Step::Announced {
            self.drive_ballot(state, out);
        } else {
            self.take_step(state, None, out);
        }
    }

    /// Takes the next step, if it is valid, and sends it to all nodes.
    pub(super) fn take_step(
        &self,
        state: &mut State<Self>,
        proposal: Option<Proposal>,
        out: &mut Outbox<Self>,
    ) {
        if let Some(view) = self.view(&state.durable).advanced(proposal) {
            let stage = view.stage();
            self.send(state, self.nodes, Message::Learn { stage, proposal }, out);
        }
    }

    /// Learns a step that the log has taken. Only the step that directly follows this node's stage
    /// is used; polling fetches missed steps in order.
    pub(super) fn on_learn(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        stage: Stage,
        proposal: Option<Proposal>,
        out: &mut Outbox<Self>,
    ) {
        let view = self.view(&state.durable);
        if !self.log_nodes().contains(from) || view.stage().after(proposal) != Some(stage) {
            return; // Known already, or too early.
        }
        let Some(next) = view.advanced(proposal) else {
            return; // The log takes valid steps only.
        };
        if let Some(proposal) = proposal.filter(|_| self.is_log()) {
            state.durable.changes.insert(view.stage(), proposal);
        }
        end_ballots(state, out);
        if let Some(call) = state.volatile.call.take() {
            out.emit(Event::Decided {
                call_id: call.call_id,
                is_chosen: call.is_sent && proposal == Some(call.proposal),
            });
        }
        self.adopt(state, next, out);
    }

    /// Tells a node of an earlier stage the step after it.
    pub(super) fn on_poll(
        &self,
        state: &State<Self>,
        from: NodeId,
        theirs: Stage,
        out: &mut Outbox<Self>,
    ) {
        if self.view(&state.durable).stage() <= theirs {
            return;
        }
        // A node of the log learns every step in order and records each proposal, and a rebuilt
        // disk copies those records. So a step without a record had no proposal.
        let proposal = state.durable.changes.get(&theirs).copied();
        if let Some(stage) = theirs.after(proposal) {
            out.send(from, Message::Learn { stage, proposal });
        }
    }

    /// Adopts a new view of the ring, and moves all operations in progress over to that view.
    fn adopt(&self, state: &mut State<Self>, view: View, out: &mut Outbox<Self>) {
        let before = self.placement(&self.view(&state.durable));
        let stage = view.stage();
        state.volatile.stream = Stream::opened(&view, self.database.me);
        state.volatile.cleanup = cleanup(&view);
        state.durable.view = Some(view.clone());
        out.emit(Event::Learned { stage });
        self.with_database(state, out, |database, state, out| {
            database.on_placement_change(&before, state, out);
        });
        self.pull(&view, &state.volatile.stream, out);
        self.report_ready(state, out);
    }

    /// Reports to the log that this node has done its part of the stage, if it has.
    pub(super) fn report_ready(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let view = self.view(&state.durable);
        if view.is_ready(self.database.me, &state.volatile.stream) {
            let stage = view.stage();
            let to = match (self.log, stage.step) {
                (Log::Node(_), _) => self.log_nodes(),
                // The switch needs all pending replicas anyway, and with fewer proposers there are
                // fewer competing ballots.
                (Log::Members, Step::Announced) => view.pending(),
                (Log::Members, Step::Switched | Step::Settled) => view.old().members(),
            };
            self.send(state, to, Message::Ready { stage }, out);
        }
    }

    /// Asks the log for the next step, repeats all requests of the stage, and hands over some
    /// cells.
    pub(super) fn poll(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        self.count_missed_polls(state);
        self.report_ready(state, out);
        let view = self.view(&state.durable);
        let stage = view.stage();
        self.send(state, self.log_nodes(), Message::Poll { stage }, out);
        self.pull(&view, &state.volatile.stream, out);
        if let Cleanup::After(after) = state.volatile.cleanup.clone() {
            let mut rest = Cleanup::Done;
            self.with_database(state, out, |database, state, out| {
                // The Merkle trees need no update: they hold no key that this node does not
                // replicate.
                rest = database.hand_over(state, after.as_ref(), out);
            });
            state.volatile.cleanup = rest;
        }
    }

    /// Asks the sources of the stream that have not sent everything for their next chunk.
    pub(super) fn pull(&self, view: &View, stream: &Stream, out: &mut Outbox<Self>) {
        let stage = view.stage();
        for (source, after) in stream.requests(view, self.database.me) {
            out.send(source, Message::Pull { stage, after });
        }
    }
}

/// Forgets the ballots and reports of a stage that has ended.
fn end_ballots(state: &mut State<Rebalance>, out: &mut Outbox<Rebalance>) {
    if core::mem::take(&mut state.durable.vote) != Vote::default() {
        out.cancel_timer(Timer::Ballot);
    }
    state.volatile.round = None;
    state.volatile.ready = NodeSet::EMPTY;
}
