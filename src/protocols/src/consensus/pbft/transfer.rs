//! State transfer (thesis §5.3.2), for a replica that lacks batches which the others have dropped.
//!
//! A state is sent as the nodes of its tree of digests (`tree.rs`). The checkpoint's proof
//! authenticates the root, and each node authenticates its children. So a single replica, the
//! *source*, can send the state, and need not be trusted. The receiver asks, level by level, for
//! the nodes that differ from those of its own latest checkpoint (`fetching.rs`).
//!
//! **The target moves.** A large state takes longer to send than the others take to reach their
//! next checkpoint. So the source keeps the state that it has begun to send (a [`Loan`]), and the
//! transfer proceeds in *rounds*. After each round, the source sends its latest stable state. It
//! now knows what the receiver has, so it sends the changed nodes of all levels at once.
//!
//! ```text
//! round 1   the state at 32              10 s    meanwhile the others reach 3200
//! round 2   changes from 32 to 3200       1 s    the others reach 3520
//! round 3   changes from 3200 to 3520   0.1 s    the others reach 3552
//! round 4   changes from 3520 to 3552            the replica has the batches after 3552
//! ```
//!
//! A round carries only the nodes that changed during the previous one, so the rounds shrink if the
//! link carries nodes faster than writes change them. Each round raises the replica's watermarks.
//! Once a round takes less time than a checkpoint interval, the current batches fall between those
//! watermarks. The replica then takes part in ordering them, and executes them after another round.
//!
//! **A Byzantine receiver** makes a source keep at most two states, whatever it asks for.
//!
//! **A Byzantine source** cannot send a false node, because each is verified on arrival. It can be
//! slow, so its *turn*, the time for which it is the source, is limited. After
//! [`Pbft::rounds_max`] rounds, or two timeouts without an answer, the replica with the next id may
//! take over, and one more replica may after each further timeout. No other replica can interrupt a
//! turn. So each correct replica that has a state to offer gets its turn.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::fetching::Fetching;
use super::keys::{Keys, Signed};
use super::statements::{Checkpoint, Message, Node, Part, Path, Root, Sequence, Stable};
use super::tree::StateTree;
use super::{Event, Pbft};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

/// The replica whose turn it is to send states to this one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Source {
    /// The replica's id.
    pub node: NodeId,
    /// The number of rounds that have begun in this turn.
    pub rounds: u32,
    /// The number of times that [`super::Timer::Resend`] has fired since the last answer. The
    /// count stops once every replica may take over.
    pub silence: u32,
    /// The checkpoint of the latest round, once that round is complete.
    pub delivered: Option<Checkpoint>,
}

/// A state that a source keeps for one receiver, even after a later checkpoint is stable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Loan {
    /// The checkpoint of the current round, with its proof.
    pub stable: Stable,
    /// The state at that checkpoint.
    pub tree: StateTree,
    /// The state of the previous round, if the receiver has it.
    pub base: Option<StateTree>,
    /// True if the receiver has the whole state, and waits for the next round.
    pub is_delivered: bool,
}

impl Loan {
    /// A loan of the state at the last stable checkpoint, if the replica has that state.
    fn of_stable<K: Keys>(State { durable, volatile }: &State<Pbft<K>>) -> Option<Self> {
        Some(Self {
            stable: durable.stable.clone()?,
            tree: volatile.trees.get(&durable.low())?.clone(),
            base: None,
            is_delivered: false,
        })
    }

    fn base_checkpoint(&self) -> Option<Checkpoint> {
        self.base.as_ref().map(StateTree::checkpoint)
    }

    fn sequence(&self) -> Sequence {
        self.stable.checkpoint.sequence
    }
}

impl<K: Keys> Pbft<K> {
    /// Adapts the transfers to and from this replica to a new stable checkpoint.
    pub(super) fn update_transfers(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        Self::abandon_obsolete_transfer(state);
        self.dismiss_needless_source(state);
        self.begin_rounds(state, out);
    }
}

/// The receiver's side.
impl<K: Keys> Pbft<K> {
    /// Handles the first message of a round.
    pub(super) fn on_state(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        (stable, root): (Stable, Root),
        (base, mut parts): (Option<Checkpoint>, Vec<Part>),
        out: &mut Outbox<Self>,
    ) {
        let checkpoint = stable.checkpoint;
        let Some(source) = self.source_of_round(state, from, checkpoint) else {
            return;
        };
        if root.executed != checkpoint.sequence
            || self.keys.digest(&root) != checkpoint.digest
            || !self.is_stable(&stable)
        {
            return; // No quorum signed this.
        }
        let source = self.is_large(&root).then_some(source);
        let own = state.volatile.latest_tree();
        if base.is_some() && base != own.map(StateTree::checkpoint) {
            // This replica has reached another checkpoint since the previous round.
            parts.clear();
        }
        let mut fetching = Fetching::new(stable, root, own.cloned());
        if fetching.add(&self.keys, parts).is_some() {
            self.continue_round(state, source, fetching, out);
        }
    }

    /// Handles the answer to a request for nodes.
    pub(super) fn on_parts(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        checkpoint: Checkpoint,
        parts: Vec<Part>,
        out: &mut Outbox<Self>,
    ) {
        let Some((source, before)) = self.continued(state, from, checkpoint) else {
            return;
        };
        let mut fetching = before.clone();
        let Some(bytes) = fetching.add(&self.keys, parts) else {
            return;
        };
        // An answer must be complete or full. Otherwise a Byzantine source could keep its turn for
        // days, by sending one small node just before each timeout.
        let is_complete = before
            .wanted(self.wanted_max)
            .all(|path| !fetching.missing.contains_key(path));
        if is_complete || bytes >= self.transfer_bytes {
            self.continue_round(state, Some(source), fetching, out);
        }
    }

    /// Returns the source after `from` has begun a round that leads to `checkpoint`. Returns `None`
    /// if this replica does not need that state, or does not take it from `from`.
    fn source_of_round(
        &self,
        state: &State<Self>,
        from: NodeId,
        checkpoint: Checkpoint,
    ) -> Option<Source> {
        // The low watermark never falls: the log below it is gone.
        if checkpoint.sequence <= Self::reached(state) || checkpoint.sequence < state.durable.low()
        {
            return None;
        }
        match &state.volatile.source {
            Some(source) if source.node == from && source.rounds < self.rounds_max => {
                Some(Source {
                    rounds: source.rounds + 1,
                    delivered: None,
                    ..source.clone()
                })
            }
            Some(_) | None => self.successor(state, from),
        }
    }

    /// Returns the source and the round that `from` continues. Returns `None` if this replica does
    /// not fetch the state at `checkpoint`, or does not take it from `from`.
    fn continued<'a>(
        &self,
        state: &'a State<Self>,
        from: NodeId,
        checkpoint: Checkpoint,
    ) -> Option<(Source, &'a Fetching)> {
        let fetching = state.volatile.fetching.as_ref()?;
        if fetching.stable.checkpoint != checkpoint {
            return None;
        }
        let current = state.volatile.source.clone();
        let source = current
            .filter(|source| source.node == from)
            .or_else(|| self.successor(state, from))?;
        Some((source, fetching))
    }

    /// Returns a new turn for `node`, if that node may take over.
    fn successor(&self, state: &State<Self>, node: NodeId) -> Option<Source> {
        (self.is_peer(node) && !self.declined(state).contains(node)).then_some(Source {
            node,
            rounds: 1,
            silence: 0,
            delivered: None,
        })
    }

    /// The replicas that may not begin a turn now.
    pub(super) fn declined(&self, state: &State<Self>) -> NodeSet {
        let Some(source) = &state.volatile.source else {
            return NodeSet::EMPTY;
        };
        // The first timeout only repeats the request, because one message may have been lost.
        let timeouts = source.silence / self.patience(state, source);
        let later = self.others().filter(|node| *node > source.node);
        let earlier = self.others().filter(|node| *node <= source.node);
        let admitted = timeouts.saturating_sub(1) as usize;
        later.chain(earlier).skip(admitted).collect()
    }

    /// The number of firings of the resend timer that make one timeout of the source.
    fn patience(&self, state: &State<Self>, source: &Source) -> u32 {
        let is_small = state
            .volatile
            .latest_tree()
            .is_some_and(|tree| self.is_offered_whole(tree));
        let wait_ms = if is_small && source.delivered.is_some() {
            self.timeouts.resend_long_ms
        } else {
            self.timeouts.fetch_ms
        };
        wait_ms.div_ceil(self.timeouts.resend_ms.max(1)).max(1)
    }

    /// Counts a firing of the resend timer against the source. Between two rounds, repeats the
    /// request for the next round at each timeout.
    pub(super) fn wait_for_source(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Some(mut source) = state.volatile.source.clone() else {
            return;
        };
        if self.declined(state).is_empty() {
            return;
        }
        source.silence += 1;
        let is_timeout = source.silence.is_multiple_of(self.patience(state, &source));
        if is_timeout && state.volatile.fetching.is_none() {
            self.request_round(&source, out);
        }
        state.volatile.source = Some(source);
    }

    /// Repeats the request for nodes, to the source and to the replicas that may take over.
    pub(super) fn request_parts_again(&self, state: &State<Self>, out: &mut Outbox<Self>) {
        if let Some(fetching) = &state.volatile.fetching
            && let Some(source) = &state.volatile.source
        {
            let declined = self.declined(state).difference(source.node.into());
            let asked = self.others().filter(|node| !declined.contains(*node));
            out.broadcast(asked, &fetching.request(self.wanted_max));
        }
    }

    /// Asks for the next round, unless the source has had all its rounds.
    fn request_round(&self, source: &Source, out: &mut Outbox<Self>) {
        if let Some(checkpoint) = source.delivered
            && source.rounds < self.rounds_max
        {
            let request = Message::Fetch {
                checkpoint,
                base: None,
                wanted: Vec::new(),
            };
            out.send(source.node, request);
        }
    }

    /// Requests the next nodes, or installs the state if none is missing. A state that is one short
    /// page has no source.
    fn continue_round(
        &self,
        state: &mut State<Self>,
        mut source: Option<Source>,
        fetching: Fetching,
        out: &mut Outbox<Self>,
    ) {
        state.volatile.held_rounds = 0;
        let checkpoint = fetching.stable.checkpoint;
        if let Some(source) = &mut source {
            source.silence = 0;
            if !fetching.missing.is_empty() {
                out.send(source.node, fetching.request(self.wanted_max));
                state.volatile.fetching = Some(fetching);
                state.volatile.source = Some(source.clone());
                return;
            }
        }
        let Fetching {
            stable,
            root,
            base,
            service,
            ..
        } = fetching;
        let tree = StateTree::of(
            &self.keys,
            service.clone(),
            base.as_ref(),
            self.page_bytes_max,
        );
        state.volatile.fetching = None;
        if tree.checkpoint() != checkpoint {
            // Every node was verified, so the base has diverged from the other replicas. Without a
            // base, only another `page_bytes_max` can be the cause, and no transfer would help.
            if base.is_some() {
                self.continue_round(state, source, Fetching::new(stable, root, None), out);
            }
            return;
        }
        if let Some(source) = &mut source {
            source.delivered = Some(checkpoint);
            self.request_round(source, out);
        }
        state.volatile.failed_views = 0;
        state.volatile.drop_done_requests(&service);
        state.durable.service = service;
        Self::keep_snapshot(state, tree);
        out.emit(Event::Transferred { checkpoint });
        self.stabilise(state, stable, out);
        state.volatile.source = source;
        self.execute(state, out);
    }

    /// Abandons a state transfer that execution or the low watermark has overtaken. Installing that
    /// state would undo requests.
    pub(super) fn abandon_obsolete_transfer(state: &mut State<Self>) {
        let durable = &state.durable;
        state.volatile.fetching.take_if(|fetching| {
            let sequence = fetching.stable.checkpoint.sequence;
            sequence <= durable.service.executed || sequence < durable.low()
        });
    }

    /// Ends the turn of the source at a new stable checkpoint, if this replica has caught up, or if
    /// a new view has started after the states that the source has sent.
    fn dismiss_needless_source(&self, state: &mut State<Self>) {
        let has_caught_up = Self::replicas_ahead(state) < self.sizes.honest;
        let is_overtaken = state.durable.service.executed < state.durable.low();
        if state.volatile.fetching.is_none() && (has_caught_up || is_overtaken) {
            state.volatile.source = None;
        }
    }

    /// True if this replica waits for a state of a checkpoint that a quorum has passed. The primary
    /// is not to blame for that wait, and a replica that left the view alone could not return.
    pub(super) fn awaits_state(&self, state: &State<Self>) -> bool {
        state.volatile.fetching.is_some()
            || state.volatile.source.is_some()
                && Self::replicas_ahead(state) >= self.sizes.checkpoints
    }

    /// The number of replicas that have voted for a checkpoint which this one has not reached.
    pub(super) fn replicas_ahead(state: &State<Self>) -> usize {
        let next = state.durable.service.executed.next();
        let votes = state.volatile.checkpoints.range(next..);
        let voters: NodeSet = votes.flat_map(|(_, votes)| votes.keys().copied()).collect();
        voters.len()
    }

    /// Returns the last sequence number that this replica has executed. During a state transfer,
    /// returns the sequence number of the state that is being received.
    pub(super) fn reached(state: &State<Self>) -> Sequence {
        match &state.volatile.fetching {
            Some(fetching) => fetching.stable.checkpoint.sequence,
            None => state.durable.service.executed,
        }
    }

    /// True if the state with this root is more than one leaf of the tree, or has a long one.
    fn is_large(&self, root: &Root) -> bool {
        matches!(root.node, Node::Digests(_)) || root.node.bytes() > self.short_bytes_max
    }

    /// True if the entries fit into one message. Finding out which of them differ would then take
    /// several round trips, and save little.
    fn is_offered_whole(&self, tree: &StateTree) -> bool {
        tree.bytes() <= self.transfer_bytes
    }
}

/// The source's side.
impl<K: Keys> Pbft<K> {
    /// Sends the beginning of a state that is later than `reached`, if this replica has one.
    ///
    /// A state that is already lent is offered again, although a later one may be stable. The first
    /// offer may still be on its way, and the receiver will then ask for the rest of that state.
    pub(super) fn offer_state(
        &self,
        state: &mut State<Self>,
        to: NodeId,
        reached: Sequence,
        out: &mut Outbox<Self>,
    ) {
        let is_useful = |loan: &Loan| loan.sequence() > reached;
        let lent = state.volatile.loans.remove(&to).filter(is_useful);
        let loan = lent.or_else(|| Loan::of_stable(state).filter(is_useful));
        if let Some(mut loan) = loan {
            loan.base = None;
            loan.is_delivered = false;
            out.send(to, self.first_message(&loan));
            if self.is_large(&loan.tree.root()) {
                state.volatile.loans.insert(to, loan);
            }
        }
    }

    /// Answers another replica's request for nodes of the state at `checkpoint`, or for the round
    /// after that state.
    pub(super) fn on_fetch(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        checkpoint: Checkpoint,
        (base, wanted): (Option<Checkpoint>, Vec<Path>),
        out: &mut Outbox<Self>,
    ) {
        // Overlapping subtrees would make this replica build the same nodes many times.
        let are_disjoint =
            wanted.is_sorted_by(|path, next| path < next && !next.0.starts_with(&path.0));
        if !self.is_peer(from) || wanted.len() > self.wanted_max || !are_disjoint {
            return;
        }
        let lent = state.volatile.loans.get(&from);
        if let Some(loan) = lent.filter(|loan| loan.sequence() > checkpoint.sequence) {
            // The request is for the previous round, or older. If it asks for the current round,
            // the first message of this round was lost.
            if wanted.is_empty() && loan.base_checkpoint() == Some(checkpoint) {
                out.send(from, self.first_message(loan));
            }
            return;
        }
        let is_asked = |loan: &Loan| loan.stable.checkpoint == checkpoint;
        let loan = lent.cloned().filter(is_asked);
        let Some(mut loan) = loan.or_else(|| Loan::of_stable(state).filter(is_asked)) else {
            // The requested state is gone, but a later one may be available.
            return self.offer_state(state, from, checkpoint.sequence, out);
        };
        if wanted.is_empty() {
            loan.base = None;
            loan.is_delivered = true;
        }
        let parts = self.requested_parts(&loan, base, wanted);
        if !parts.is_empty() {
            out.send(from, Message::Parts { checkpoint, parts });
        }
        state.volatile.loans.insert(from, loan);
        self.begin_rounds(state, out);
    }

    /// Begins the next round for each receiver that waits for it, if a later state is stable.
    fn begin_rounds(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        for to in self.others() {
            if let Some(done) = state.volatile.loans.get(&to)
                && done.is_delivered
                && done.sequence() < state.durable.low()
                && let Some(mut next) = Loan::of_stable(state)
            {
                next.base = Some(done.tree.clone());
                out.send(to, self.first_message(&next));
                state.volatile.loans.insert(to, next);
            }
        }
    }

    /// Returns the message that begins a round.
    fn first_message(&self, loan: &Loan) -> Message {
        let parts = if loan.base.is_some() || self.is_offered_whole(&loan.tree) {
            self.fill_message(loan.tree.parts(loan.base.as_ref()))
        } else {
            Vec::new()
        };
        Message::State {
            stable: loan.stable.clone(),
            root: loan.tree.root(),
            base: loan.base_checkpoint(),
            parts,
        }
    }

    /// Returns the wanted nodes. If the receiver has no earlier state, or that of the previous
    /// round, this replica can tell which nodes below them it lacks too, and adds those.
    fn requested_parts(
        &self,
        loan: &Loan,
        base: Option<Checkpoint>,
        wanted: Vec<Path>,
    ) -> Vec<Part> {
        let known = loan
            .base
            .as_ref()
            .filter(|tree| Some(tree.checkpoint()) == base);
        let subtrees = wanted
            .into_iter()
            .map(|path| loan.tree.parts_from(path, known));
        if base.is_none() || known.is_some() {
            self.fill_message(subtrees.flatten())
        } else {
            self.fill_message(subtrees.filter_map(|mut parts| parts.next()))
        }
    }

    /// Takes parts until a message is full.
    fn fill_message(&self, parts: impl Iterator<Item = Part>) -> Vec<Part> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        for part in parts {
            bytes += part.bytes();
            taken.push(part);
            if bytes >= self.transfer_bytes {
                break;
            }
        }
        taken
    }

    /// Frees the states that are lent to a replica, if it has voted for a later checkpoint.
    pub(super) fn end_loan(&self, state: &mut State<Self>, vote: &Signed<Checkpoint>) {
        let loan = state.volatile.loans.get(&vote.by);
        if loan.is_some_and(|loan| loan.sequence() < vote.value.sequence)
            && self.keys.is_genuine(vote)
        {
            state.volatile.loans.remove(&vote.by);
        }
    }
}
