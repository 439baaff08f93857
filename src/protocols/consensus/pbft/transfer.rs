//! State transfer (thesis §5.3.2), for a replica that lacks batches which the others have dropped.
//!
//! A state is sent in pages. The checkpoint's proof authenticates the digest, the digest
//! authenticates the first page, and each page authenticates the next. So a single replica, the
//! *source*, can send the state, and need not be trusted.
//!
//! **The target moves.** A large state takes longer to send than the others take to reach their
//! next checkpoint. So the source keeps the state that it has begun to send (a [`Loan`]), and the
//! transfer proceeds in *rounds*. After each round, the source sends its latest stable state as
//! [patches](Patch), which leave out the entries that the previous round has brought.
//!
//! ```text
//! round 1   the state at 32, whole      10 s    meanwhile the others reach 3200
//! round 2   patches from 32 to 3200      1 s    the others reach 3520
//! round 3   patches from 3200 to 3520  0.1 s    the others reach 3552
//! round 4   patches from 3520 to 3552           the replica has the batches after 3552
//! ```
//!
//! A round carries only what was written during the previous one, so the rounds shrink if the link
//! is faster than the writes. Each round raises the replica's watermarks. Once a round takes less
//! time than a checkpoint interval, the current batches fall between those watermarks. The replica
//! then takes part in ordering them, and executes them after one more round.
//!
//! **A Byzantine receiver** makes a source keep at most two states, whatever it asks for.
//!
//! **A Byzantine source** cannot send a false page, because a patched page is verified like any
//! other. It can be slow, so its turn is limited. After [`ROUNDS_MAX`] rounds, or two timeouts
//! without a page, the replica with the next id may take over, and one more replica may after each
//! further timeout. No other replica can interrupt a turn. So each correct replica that has a state
//! to offer gets its turn.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::durable::Durable;
use super::keys::{Digest, Keys, Signed};
use super::pages::Snapshot;
use super::service::Service;
use super::statements::{Checkpoint, Message, Page, Patch, Sequence, Stable};
use super::{Event, Pbft};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

/// The maximum number of rounds in the turn of one source. If the link is twice as fast as the
/// writes, the last round is 30,000 times shorter than the first.
pub const ROUNDS_MAX: u32 = 16;

/// A state that is received page by page.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fetching {
    /// The checkpoint, with its proof.
    pub stable: Stable,
    /// The content of the pages received.
    pub service: Service,
    /// The number of pages received.
    pub pages: u64,
    /// The digest of the next page.
    pub next: Digest,
}

/// The replica whose turn it is to send states to this one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Source {
    /// The replica's id.
    pub node: NodeId,
    /// The number of rounds that have begun in this turn.
    pub rounds: u32,
    /// The number of times that [`super::Timer::Resend`] has fired since the last page. The count
    /// stops once every replica may take over.
    pub silence: u32,
    /// The state that the last complete round has brought. Patches refer to this state.
    pub base: Option<Snapshot>,
}

/// A state that a source keeps for one receiver, even after a later checkpoint is stable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Loan {
    /// The checkpoint of the current round, with its proof.
    pub stable: Stable,
    /// The state at that checkpoint.
    pub snapshot: Snapshot,
    /// The state of the previous round, if the receiver has it.
    pub base: Option<Snapshot>,
    /// True if the receiver has all pages, and waits for the next round.
    pub is_delivered: bool,
}

impl Loan {
    /// A loan of the state at the last stable checkpoint, if the replica has that state.
    fn of_stable(durable: &Durable) -> Option<Self> {
        Some(Self {
            stable: durable.stable.clone()?,
            snapshot: durable.snapshots.get(&durable.low())?.clone(),
            base: None,
            is_delivered: false,
        })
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
    /// Handles the first page of a whole state.
    pub(super) fn on_state(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        stable: Stable,
        page: Page,
        out: &mut Outbox<Self>,
    ) {
        let checkpoint = stable.checkpoint;
        let Some(mut source) = self.source_of_round(state, from, checkpoint) else {
            return;
        };
        let is_first = page.executed == checkpoint.sequence;
        if !is_first || self.keys.digest(&page) != checkpoint.digest || !self.is_stable(&stable) {
            return; // No quorum signed this.
        }
        source.base = None;
        let source = self.is_large(&page).then_some(source);
        self.add_pages(state, source, Self::begin(stable), [page], out);
    }

    /// Handles a later page of a whole state.
    pub(super) fn on_page(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        (checkpoint, index): (Checkpoint, u64),
        page: Page,
        out: &mut Outbox<Self>,
    ) {
        if let Some((source, fetching)) = self.continued(state, from, checkpoint, index)
            && self.keys.digest(&page) == fetching.next
        {
            self.add_pages(state, Some(source), fetching, [page], out);
        }
    }

    /// Handles successive pages that are sent as patches. The page with index 0 begins a round.
    pub(super) fn on_patches(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        (stable, index): (Stable, u64),
        patches: Vec<Patch>,
        out: &mut Outbox<Self>,
    ) {
        let checkpoint = stable.checkpoint;
        let round = if index == 0 {
            let source = self.source_of_round(state, from, checkpoint);
            let source = source.filter(|_| self.is_stable(&stable));
            source.map(|source| (source, Self::begin(stable)))
        } else {
            self.continued(state, from, checkpoint, index)
        };
        let Some((source, fetching)) = round else {
            return;
        };
        let Some(base) = &source.base else {
            return;
        };
        let mut next = Some(fetching.next);
        let mut pages = Vec::new();
        for patch in patches {
            let page = base.apply(patch, checkpoint.sequence, self.page_bytes_max);
            let Some(page) = page.filter(|page| Some(self.keys.digest(page)) == next) else {
                return;
            };
            next = page.rest;
            pages.push(page);
        }
        if !pages.is_empty() {
            self.add_pages(state, Some(source), fetching, pages, out);
        }
    }

    fn begin(stable: Stable) -> Fetching {
        Fetching {
            next: stable.checkpoint.digest,
            stable,
            service: Service::default(),
            pages: 0,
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
            Some(source) if source.node == from && source.rounds < ROUNDS_MAX => Some(Source {
                rounds: source.rounds + 1,
                ..source.clone()
            }),
            Some(_) | None => self.successor(state, from),
        }
    }

    /// Returns the source and the round that `from` continues with the page at `index`. Returns
    /// `None` if that page is not the next, or if this replica does not take it from `from`.
    fn continued(
        &self,
        state: &State<Self>,
        from: NodeId,
        checkpoint: Checkpoint,
        index: u64,
    ) -> Option<(Source, Fetching)> {
        let fetching = state.volatile.fetching.as_ref()?;
        if fetching.stable.checkpoint != checkpoint || fetching.pages != index {
            return None;
        }
        let current = state.volatile.source.clone();
        let source = current.filter(|source| source.node == from);
        let source = source.or_else(|| self.successor(state, from))?;
        Some((source, fetching.clone()))
    }

    /// Returns a new turn for `node`, if that node may take over.
    fn successor(&self, state: &State<Self>, node: NodeId) -> Option<Source> {
        (self.is_peer(node) && !self.declined(state).contains(node)).then_some(Source {
            node,
            rounds: 1,
            silence: 0,
            base: None,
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
        let is_one_page = source.base.as_ref().is_some_and(|it| it.pages.len() == 1);
        let wait_ms = if is_one_page && state.volatile.fetching.is_none() {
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
            Self::request_round(&source, out);
        }
        state.volatile.source = Some(source);
    }

    /// Repeats the request for the next page, to the source and to the replicas that may take over.
    pub(super) fn request_page_again(&self, state: &State<Self>, out: &mut Outbox<Self>) {
        if let Some(fetching) = &state.volatile.fetching
            && let Some(source) = &state.volatile.source
        {
            let declined = self.declined(state).difference(source.node.into());
            let asked = self.others().filter(|node| !declined.contains(*node));
            let checkpoint = fetching.stable.checkpoint;
            let index = fetching.pages;
            out.broadcast(asked, &Message::Fetch { checkpoint, index });
        }
    }

    /// Asks for the next round, unless the source has had all its rounds.
    fn request_round(source: &Source, out: &mut Outbox<Self>) {
        if let Some(base) = &source.base
            && source.rounds < ROUNDS_MAX
        {
            let checkpoint = base.checkpoint();
            let index = base.pages.len() as u64;
            out.send(source.node, Message::Fetch { checkpoint, index });
        }
    }

    /// Adds authenticated pages to the state that is being received. Requests the next page, or
    /// installs the state after its last page. A state that is one short message has no source.
    fn add_pages(
        &self,
        state: &mut State<Self>,
        mut source: Option<Source>,
        mut fetching: Fetching,
        pages: impl IntoIterator<Item = Page>,
        out: &mut Outbox<Self>,
    ) {
        let mut rest = None;
        for page in pages {
            rest = page.rest;
            fetching.service.add(page);
            fetching.pages += 1;
        }
        state.volatile.held_rounds = 0;
        let checkpoint = fetching.stable.checkpoint;
        if let Some(source) = &mut source {
            source.silence = 0;
            if let Some(next) = rest {
                let index = fetching.pages;
                out.send(source.node, Message::Fetch { checkpoint, index });
                state.volatile.fetching = Some(Fetching { next, ..fetching });
                state.volatile.source = Some(source.clone());
                return;
            }
        }
        let Fetching {
            stable, service, ..
        } = fetching;
        let snapshot = Snapshot::of(&self.keys, service.clone(), self.page_bytes_max);
        if let Some(source) = &mut source {
            source.base = Some(snapshot.clone());
            Self::request_round(source, out);
        }
        state.volatile.fetching = None;
        state.volatile.failed_views = 0;
        state.volatile.drop_done_requests(&service);
        state.durable.service = service;
        let snapshots = &mut state.durable.snapshots;
        snapshots.insert(checkpoint.sequence, snapshot);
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

    /// True if the state that begins with this page is more than one short message.
    fn is_large(&self, first: &Page) -> bool {
        first.rest.is_some() || first.bytes() > self.short_bytes_max
    }
}

/// The source's side.
impl<K: Keys> Pbft<K> {
    /// Sends the first page of a whole state that is later than `reached`, if this replica has one.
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
        let loan = lent.or_else(|| Loan::of_stable(&state.durable).filter(is_useful));
        if let Some(mut loan) = loan
            && let Some(page) = loan.snapshot.page(0, self.page_bytes_max)
        {
            let stable = loan.stable.clone();
            if self.is_large(&page) {
                loan.base = None;
                loan.is_delivered = false;
                state.volatile.loans.insert(to, loan);
            }
            out.send(to, Message::State { stable, page });
        }
    }

    /// Answers another replica's request for a page of the state at `checkpoint`, or for the round
    /// after that state.
    pub(super) fn on_fetch(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        (checkpoint, index): (Checkpoint, u64),
        out: &mut Outbox<Self>,
    ) {
        if !self.is_peer(from) {
            return;
        }
        let lent = state.volatile.loans.get(&from);
        if let Some(loan) = lent.filter(|loan| loan.sequence() > checkpoint.sequence) {
            // The request is for the previous round, or older. If it asks for the current round,
            // the first message of this round was lost.
            let is_end = |base: &Snapshot| {
                base.checkpoint() == checkpoint && base.pages.len() as u64 == index
            };
            if loan.base.as_ref().is_some_and(is_end) {
                self.send_pages(loan, from, 0, out);
            }
            return;
        }
        let is_asked = |loan: &Loan| loan.stable.checkpoint == checkpoint;
        let loan = lent.cloned().filter(is_asked);
        let Some(mut loan) = loan.or_else(|| Loan::of_stable(&state.durable).filter(is_asked))
        else {
            // The requested state is gone, but a later one may be available.
            return self.offer_state(state, from, checkpoint.sequence, out);
        };
        if index == loan.snapshot.pages.len() as u64 {
            loan.base = None;
            loan.is_delivered = true;
        }
        self.send_pages(&loan, from, index, out);
        state.volatile.loans.insert(from, loan);
        self.begin_rounds(state, out);
    }

    /// Begins the next round for each receiver that waits for it, if a later state is stable.
    fn begin_rounds(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        for to in self.others() {
            if let Some(done) = state.volatile.loans.get(&to)
                && done.is_delivered
                && done.sequence() < state.durable.low()
                && let Some(mut next) = Loan::of_stable(&state.durable)
            {
                next.base = Some(done.snapshot.clone());
                self.send_pages(&next, to, 0, out);
                state.volatile.loans.insert(to, next);
            }
        }
    }

    /// Sends the page at `index`, if it exists. If the receiver has an earlier state, sends as many
    /// patches from that page on as fit into the size of one page.
    fn send_pages(&self, loan: &Loan, to: NodeId, index: u64, out: &mut Outbox<Self>) {
        let Some(page) = loan.snapshot.page(index, self.page_bytes_max) else {
            return;
        };
        let Some(base) = &loan.base else {
            let checkpoint = loan.stable.checkpoint;
            let message = Message::Page {
                checkpoint,
                index,
                page,
            };
            return out.send(to, message);
        };
        let first = base.patch(page);
        let mut bytes = first.bytes();
        let later = (index + 1..u64::MAX)
            .map_while(|index| loan.snapshot.page(index, self.page_bytes_max))
            .map(|page| base.patch(page))
            .take_while(|patch| {
                bytes += patch.bytes();
                bytes <= self.page_bytes_max
            });
        let message = Message::Patches {
            stable: loan.stable.clone(),
            index,
            patches: core::iter::once(first).chain(later).collect(),
        };
        out.send(to, message);
    }

    /// Frees the states that are lent to a replica, if it has voted for a later checkpoint.
    pub(super) fn end_loan(&self, state: &mut State<Self>, vote: &Signed<Checkpoint>) {
        let loan = state.volatile.loans.get(&vote.by);
        if loan.is_some_and(|it| it.sequence() < vote.value.sequence) && self.keys.is_genuine(vote)
        {
            state.volatile.loans.remove(&vote.by);
        }
    }
}
