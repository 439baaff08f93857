//! Checkpoints (§4.3) and state transfer (thesis §5.3.2).
//!
//! A replica must keep its log until enough other replicas no longer need it. At each sequence
//! number that is a multiple of the checkpoint interval, it therefore signs the digest of its
//! state. If a quorum signs the same digest, the checkpoint is *stable*: at least f + 1 correct
//! replicas have that state, and the signatures prove this to anyone. All pre-prepares, votes and
//! certificates up to the checkpoint are then dropped, and a view change starts from the
//! checkpoint.
//!
//! The stable checkpoint is also the low watermark h. Replicas accept pre-prepares only up to the
//! high watermark, which is h plus a fixed window. This bounds the log, and keeps a Byzantine
//! primary from exhausting the sequence numbers.
//!
//! A replica may learn of a stable checkpoint before it has executed that far. While the other
//! replicas still have the batches, it can catch up by executing them. So it keeps its own log
//! until it has reached the checkpoint itself, or until a new view starts after the checkpoint. If
//! the others have dropped the batches, it requests their state, which is sent in pages. The
//! checkpoint's proof authenticates the digest, the digest authenticates the first page, and each
//! page authenticates the next. So a single replica can send the state, and need not be trusted.

use alloc::vec::Vec;

use super::durable::{Durable, Service, Snapshot};
use super::keys::{Keys, Signed};
use super::statements::{Checkpoint, Message, Page, Sequence, Stable};
use super::{Event, Fetching, Pbft};
use quorate_machine::{Map, NodeId, Outbox, State};

impl<K: Keys> Pbft<K> {
    /// True if a checkpoint is taken at this sequence number.
    fn is_checkpoint(&self, sequence: Sequence) -> bool {
        sequence.0.checked_rem(self.watermarks.interval) == Some(0)
    }

    /// Takes a checkpoint and broadcasts its digest, if the batch that was just executed is at a
    /// checkpoint's sequence number.
    pub(super) fn take_checkpoint(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let service = &state.durable.service;
        if !self.is_checkpoint(service.executed) {
            return;
        }
        let snapshot = Snapshot::of(&self.keys, service.clone(), self.page_bytes_max);
        let checkpoint = self.keys.signed(self.me, snapshot.checkpoint());
        (state.durable.snapshots).insert(service.executed, snapshot);
        out.broadcast(self.others(), &Message::Checkpoint(checkpoint.clone()));
        self.count_checkpoint(state, checkpoint, out);
    }

    /// Handles the checkpoint message of another replica.
    pub(super) fn on_checkpoint(
        &self,
        state: &mut State<Self>,
        checkpoint: Signed<Checkpoint>,
        out: &mut Outbox<Self>,
    ) {
        let sequence = checkpoint.value.sequence;
        let low = state.durable.low();
        let is_theirs = self.is_replica(checkpoint.by) && checkpoint.by != self.me;
        if !is_theirs || !self.is_checkpoint(sequence) || sequence <= low {
            return;
        }
        if !self.keys.is_genuine(&checkpoint) {
            return;
        }
        if !self.is_within(low, sequence) {
            // The checkpoint is above the high watermark, so this replica may be lagging. One such
            // message per sender is enough to detect that. Dropping the sender's other votes above
            // the watermark keeps memory bounded.
            let votes = &mut state.volatile.checkpoints;
            let beyond: Vec<Sequence> = votes.keys().copied().collect();
            for sequence in beyond {
                if !self.is_within(low, sequence)
                    && let Some(votes) = votes.get_mut(&sequence)
                {
                    votes.remove(&checkpoint.by);
                }
            }
            votes.retain(|_, votes| !votes.is_empty());
        }
        self.count_checkpoint(state, checkpoint, out);
    }

    /// Counts a checkpoint message. The checkpoint becomes stable once a quorum has signed the same
    /// digest, and this replica's own state had that digest too (§4.3).
    fn count_checkpoint(
        &self,
        state: &mut State<Self>,
        checkpoint: Signed<Checkpoint>,
        out: &mut Outbox<Self>,
    ) {
        let Checkpoint { sequence, digest } = checkpoint.value;
        let votes = (state.volatile.checkpoints).entry_or_insert_with(sequence, Map::default);
        votes.insert(checkpoint.by, checkpoint);
        let same = votes.iter().filter(|(_, vote)| vote.value.digest == digest);
        let mut same: Vec<_> = same
            .map(|(by, vote)| (*by, vote.signature.clone()))
            .collect();
        let mine = state.durable.snapshots.get(&sequence);
        let is_mine = mine.is_some_and(|snapshot| snapshot.checkpoint().digest == digest);
        if !is_mine || same.len() < self.sizes.checkpoints {
            return;
        }
        same.truncate(self.sizes.checkpoints);
        let stable = Stable {
            checkpoint: Checkpoint { sequence, digest },
            proof: self.keys.join(same),
        };
        self.stabilise(state, stable, out);
    }

    /// Adopts a stable checkpoint within a view. The high watermark rises, so a primary may be able
    /// to order more requests.
    fn stabilise(&self, state: &mut State<Self>, stable: Stable, out: &mut Outbox<Self>) {
        Self::adopt_checkpoint(state, stable, out);
        self.order(state, out);
    }

    /// Adopts a stable checkpoint as the low watermark. As in §4.3, the replica "discards all
    /// pre-prepare, prepare, and commit messages with sequence number less than or equal to n from
    /// its log … all earlier checkpoints".
    pub(super) fn adopt_checkpoint(
        state: &mut State<Self>,
        stable: Stable,
        out: &mut Outbox<Self>,
    ) {
        let checkpoint = stable.checkpoint;
        let low = checkpoint.sequence;
        let Durable {
            slots,
            certificates,
            batches,
            snapshots,
            ..
        } = &mut state.durable;
        slots.retain(|sequence, _| low < *sequence);
        certificates.retain(|sequence, _| low < *sequence);
        batches.retain(|_, (sequence, _)| low < *sequence);
        snapshots.retain(|sequence, _| low <= *sequence);
        state.durable.stable = Some(stable);
        state.volatile.votes.retain(|sequence, _| low < *sequence);
        state
            .volatile
            .checkpoints
            .retain(|sequence, _| low < *sequence);
        Self::abandon_obsolete_transfer(state);
        out.emit(Event::Stabilised { checkpoint });
    }

    /// True if a quorum signed this checkpoint.
    pub(super) fn is_stable(&self, stable: &Stable) -> bool {
        let Stable { checkpoint, proof } = stable;
        let nodes = self.sizes.replicas;
        let enough = self.sizes.checkpoints;
        self.is_checkpoint(checkpoint.sequence)
            && self.keys.proves(proof, checkpoint, nodes, enough)
    }

    /// Handles the first page of a state transfer (thesis §5.3.2).
    pub(super) fn on_state(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        stable: Stable,
        page: Page,
        out: &mut Outbox<Self>,
    ) {
        let checkpoint = stable.checkpoint;
        if checkpoint.sequence <= Self::reached(state) {
            return; // This replica has, or is receiving, a state at least as late.
        }
        if checkpoint.sequence < state.durable.low() {
            return; // The low watermark never falls: the log below it is gone.
        }
        let is_first = page.executed == checkpoint.sequence;
        if !is_first || self.keys.digest(&page) != checkpoint.digest || !self.is_stable(&stable) {
            return; // No quorum signed this.
        }
        state.volatile.fetching = Some(Fetching {
            stable,
            service: Service::default(),
            pages: 0,
            next: checkpoint.digest,
        });
        self.add_page(state, from, page, out);
    }

    /// Handles a later page of the state transfer in progress.
    pub(super) fn on_page(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        checkpoint: Checkpoint,
        index: u64,
        page: Page,
        out: &mut Outbox<Self>,
    ) {
        let Some(fetching) = &state.volatile.fetching else {
            return;
        };
        let is_next = fetching.stable.checkpoint == checkpoint && fetching.pages == index;
        if is_next && self.keys.digest(&page) == fetching.next {
            self.add_page(state, from, page, out);
        }
    }

    /// Adds an authenticated page to the state that is being received. Requests the next page, or
    /// installs the state if this page was the last.
    fn add_page(&self, state: &mut State<Self>, from: NodeId, page: Page, out: &mut Outbox<Self>) {
        let Some(fetching) = &mut state.volatile.fetching else {
            return;
        };
        let rest = page.rest;
        fetching.service.add(page);
        fetching.pages += 1;
        state.volatile.held_rounds = 0;
        if let Some(next) = rest {
            fetching.next = next;
            let checkpoint = fetching.stable.checkpoint;
            let index = fetching.pages;
            return out.send(from, Message::Fetch { checkpoint, index });
        }
        let Some(Fetching {
            stable, service, ..
        }) = state.volatile.fetching.take()
        else {
            return;
        };
        let checkpoint = stable.checkpoint;
        let snapshot = Snapshot::of(&self.keys, service.clone(), self.page_bytes_max);
        state.durable.service = service;
        (state.durable.snapshots).insert(checkpoint.sequence, snapshot);
        state.volatile.failed_views = 0;
        let service = &state.durable.service;
        state
            .volatile
            .retain_pending(|request| !service.is_done(request));
        out.emit(Event::Transferred { checkpoint });
        self.stabilise(state, stable, out);
        self.execute(state, out);
    }

    /// Abandons a state transfer that execution or the low watermark has overtaken. Installing that
    /// state would undo requests. The other replicas may also have discarded the state, in which
    /// case this replica would ask for the next page forever.
    pub(super) fn abandon_obsolete_transfer(state: &mut State<Self>) {
        let durable = &state.durable;
        state.volatile.fetching.take_if(|fetching| {
            let sequence = fetching.stable.checkpoint.sequence;
            sequence <= durable.service.executed || sequence < durable.low()
        });
    }

    /// Returns the last sequence number that this replica has executed. During a state transfer,
    /// returns the sequence number of the state that is being received.
    pub(super) fn reached(state: &State<Self>) -> Sequence {
        match &state.volatile.fetching {
            Some(fetching) => fetching.stable.checkpoint.sequence,
            None => state.durable.service.executed,
        }
    }

    /// Sends the first page of the state at the last stable checkpoint, if this replica has it.
    pub(super) fn send_state(&self, durable: &Durable, to: NodeId, out: &mut Outbox<Self>) {
        if let Some(stable) = &durable.stable
            && let Some(snapshot) = durable.snapshots.get(&stable.checkpoint.sequence)
            && let Some(page) = snapshot.page(0, self.page_bytes_max)
        {
            let stable = stable.clone();
            out.send(to, Message::State { stable, page });
        }
    }

    /// Answers another replica's request for one page of the state at `checkpoint`.
    pub(super) fn on_fetch(
        &self,
        state: &State<Self>,
        from: NodeId,
        checkpoint: Checkpoint,
        index: u64,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_replica(from) || from == self.me {
            return;
        }
        let durable = &state.durable;
        let snapshot = durable.snapshots.get(&checkpoint.sequence);
        let page = snapshot
            .filter(|snapshot| snapshot.checkpoint() == checkpoint)
            .and_then(|snapshot| snapshot.page(index, self.page_bytes_max));
        if let Some(page) = page {
            let message = Message::Page {
                checkpoint,
                index,
                page,
            };
            out.send(from, message);
        } else if checkpoint.sequence < durable.low() {
            // The requested state is gone, but a later one is available.
            self.send_state(durable, from, out);
        }
    }
}
