//! The meaning of a replica's states, messages and events in the terms of `pbft.spec`.
//!
//! A statement that a replica receives is a fact only if its signatures verify. A statement that a
//! replica stores or sends is a claim, which the specification must justify whatever its signatures
//! are. So a replica that keeps a forged statement violates refinement in that step, and no
//! signature of a stored log is verified again.

mod requests;

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::pbft::{
    Assignment, Certificate, Checkpoint, Durable, Event, Keys, Message, NewView, Pbft, PrePrepare,
    Prepare, Sequence, Signed, Sizes, Stable, Stage, Statement, ViewChange, ViewStatus, Volatile,
};
use quorate_prover::{
    Abstraction, Argument as _, Quorum, Refinement, Suggestions, Trusted, Value, View, hashed,
};
pub use quorate_specs::PBFT as SPECIFICATION;
pub use requests::refinement;

/// Returns the check that each step of a replica refines [`SPECIFICATION`] alone. The replica's
/// keys may be wrong: `trusted` returns the right ones.
pub(super) fn refinement_with_keys<K: Keys>(
    trusted: fn(&K) -> K,
) -> Refinement<PbftAbstraction<K>> {
    Refinement::new(&SPECIFICATION, move |step: &Step<'_, Pbft<K>>| {
        [PbftAbstraction::new(step, trusted(&step.machine.keys))]
    })
    .allow_untaken_actions()
}

/// The configuration on which the meaning of one step depends.
#[derive(Debug, Hash)]
pub struct PbftAbstraction<K> {
    me: NodeId,
    sizes: Sizes,
    window: u64,
    keys: K,
    byzantine: NodeSet,
    /// Whether the stored new-view message is part of the state. The message is large, so it is
    /// left out of a step that neither changes nor sends it. Such a step claims nothing new by it.
    reads_new_view: bool,
}

impl<K: Keys> Abstraction for PbftAbstraction<K> {
    type Machine = Pbft<K>;

    const LIES: &'static [&'static str] = &["lie"];

    /// Most steps leave the stored new-view message out of the state.
    const TRUSTED: &'static [Trusted] = &[Trusted::States];

    fn state(&self, state: &StateRef<'_, Pbft<K>>, view: &mut View<'_>) {
        let durable = state.durable;
        view.local("view", durable.view.0);
        view.local("low", durable.low().0);
        view.local("last", durable.service.executed.0);
        for (sequence, slot) in &durable.slots {
            view.local("accepted", (sequence.0, hashed(&slot.digest)));
        }
        for (sequence, certificate) in &durable.certificates {
            view.local("prepared", (sequence.0, certificate.assignment.view.0));
        }
        let mut facts = self.facts(Standing::Claimed, view);
        facts.disk(durable);
        if let Some(volatile) = state.volatile {
            facts.memory(durable, volatile);
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        let standing = if to == self.me || from != self.me {
            Standing::Received
        } else {
            Standing::Claimed
        };
        self.facts(standing, view).message(message);
    }

    fn event(&self, event: &Event, _: &Step<'_, Pbft<K>>, view: &mut View<'_>) {
        match event {
            Event::Executed {
                sequence, batch, ..
            } => {
                let digest = hashed(&self.keys.digest(batch));
                view.fact("executed", (self.me, sequence.0, digest));
            }
            Event::Prepared { assignment } => {
                let mut facts = self.facts(Standing::Claimed, view);
                facts.vote("prepare", self.me, assignment);
                facts.certified(assignment);
                facts.vote("commit", self.me, assignment);
            }
            Event::Stabilised { checkpoint } | Event::Transferred { checkpoint } => {
                view.fact("stable", checkpoint.sequence.0);
            }
            Event::Entered { .. } | Event::Replied { .. } | Event::Refused { .. } => {}
        }
    }

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        let count = match name {
            // The code counts the prepares of backups, and the pre-prepare apart from them.
            "prepares" => self.sizes.prepares + 1,
            "commits" => self.sizes.commits,
            "view_changes" => self.sizes.view_changes,
            "checkpoints" => self.sizes.checkpoints,
            _ => return None,
        };
        Some(Quorum::at_least(count, self.sizes.replicas))
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        let mut byzantine = self.byzantine.iter();
        (name == "honest").then(|| byzantine.all(|node| arguments != [node.value()]))
    }

    /// A new view may assign the same batches as the old one, so the refinement check would not try
    /// the action that leaves the old view unless it is suggested. And after a state transfer, the
    /// same step may execute up to a later stable checkpoint, which the check would install.
    fn suggest(&self, step: &Step<'_, Pbft<K>>, suggestions: &mut Suggestions<'_>) {
        let mut installed = None;
        for event in &step.events {
            match (event, installed) {
                (Event::Transferred { checkpoint }, _) => {
                    installed = Some(checkpoint.sequence);
                    suggestions.action("install", checkpoint.sequence.0);
                }
                (
                    Event::Executed {
                        sequence, batch, ..
                    },
                    Some(_),
                ) => {
                    let digest = hashed(&self.keys.digest(batch));
                    suggestions.action("execute", (sequence.0, digest));
                }
                (Event::Stabilised { checkpoint }, Some(installed)) => {
                    if installed < checkpoint.sequence {
                        suggestions.action("stabilise", checkpoint.sequence.0);
                    }
                    if step.before.durable.low() < checkpoint.sequence {
                        suggestions.action("discard", checkpoint.sequence.0);
                    }
                }
                _ => {}
            }
        }
        if step.before.durable.view < step.after.durable.view {
            suggestions.action("advance", step.after.durable.view.0);
        }
    }
}

impl<K: Keys> PbftAbstraction<K> {
    fn new(step: &Step<'_, Pbft<K>>, keys: K) -> Self {
        let mut sent = step.sent.iter();
        let sends_new_view = sent.any(|(_, message)| matches!(message, Message::NewView(_)));
        let stores_new_view = step.before.durable.new_view != step.after.durable.new_view;
        Self {
            me: step.node,
            sizes: step.machine.sizes,
            window: step.machine.watermarks.window,
            keys,
            byzantine: step.byzantine,
            reads_new_view: sends_new_view || stores_new_view,
        }
    }

    fn facts<'a, 'v>(&'a self, standing: Standing, view: &'a mut View<'v>) -> Facts<'a, 'v, K> {
        Facts {
            node: self,
            standing,
            view,
        }
    }
}

/// Whether the checked node vouches for some signed statements, or only receives them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// The node stores or sends the statements, and so must justify all of them.
    Claimed,
    /// The node receives the statements, and may rely on those whose signatures verify.
    Received,
}

/// Adds the facts of signed statements to a view.
struct Facts<'a, 'v, K> {
    node: &'a PbftAbstraction<K>,
    standing: Standing,
    view: &'a mut View<'v>,
}

impl<K: Keys> Facts<'_, '_, K> {
    fn disk(&mut self, durable: &Durable) {
        let PbftAbstraction { me, sizes, .. } = *self.node;
        for (sequence, slot) in &durable.slots {
            let assignment = Assignment {
                view: durable.view,
                sequence: *sequence,
                digest: slot.digest,
            };
            self.vote("prepare", sizes.primary(durable.view), &assignment);
            self.vote("prepare", me, &assignment);
            if slot.stage >= Stage::Prepared {
                self.vote("commit", me, &assignment);
            }
            if slot.stage == Stage::Committed {
                let digest = hashed(&slot.digest);
                self.view.fact("committed", (sequence.0, digest));
            }
        }
        if durable.status == ViewStatus::Active {
            // A view begins with slots without a gap, and may assign all later numbers freely.
            let mut unassigned = durable.low().next();
            while durable.slots.contains_key(&unassigned) {
                unassigned = unassigned.next();
            }
            self.view.fact("free", (durable.view.0, unassigned.0));
        }
        for certificate in durable.certificates.values() {
            self.certificate(certificate);
        }
        for sequence in durable.snapshots.keys() {
            self.view.fact("checkpoint", (me, sequence.0));
        }
        if let Some(stable) = &durable.stable {
            self.stable(stable);
        }
        if let Some(new_view) = &durable.new_view
            && self.node.reads_new_view
        {
            self.new_view(new_view);
        }
    }

    fn memory(&mut self, durable: &Durable, volatile: &Volatile) {
        for (sequence, votes) in &volatile.votes {
            // Votes are for the batch in their slot. Without a slot, they say nothing.
            let Some(slot) = durable.slots.get(sequence) else {
                continue;
            };
            let assignment = Assignment {
                view: durable.view,
                sequence: *sequence,
                digest: slot.digest,
            };
            for by in votes.prepares.keys() {
                self.vote("prepare", *by, &assignment);
            }
            for by in votes.commits {
                self.vote("commit", by, &assignment);
            }
        }
        for vote in volatile
            .checkpoints
            .values()
            .flat_map(quorate_machine::Map::values)
        {
            self.checkpoint(vote);
        }
        for change in volatile.view_changes.values() {
            self.view_change(change);
        }
        for loan in volatile.loans.values() {
            self.stable(&loan.stable);
        }
        if let Some(fetching) = &volatile.fetching {
            self.stable(&fetching.stable);
        }
    }

    fn message(&mut self, message: &Message) {
        match message {
            Message::PrePrepare { order, .. } => self.signed_vote("prepare", order, &order.value.0),
            Message::Prepare(vote) => self.signed_vote("prepare", vote, &vote.value.0),
            Message::Commit(vote) => self.signed_vote("commit", vote, &vote.value.0),
            Message::Checkpoint(vote) => self.checkpoint(vote),
            Message::ViewChange(change) => self.view_change(change),
            Message::NewView(new_view) => self.new_view(new_view),
            Message::State { stable, .. } => self.stable(stable),
            Message::Request(_)
            | Message::Read(_)
            | Message::Answer(_)
            | Message::Reading(_)
            | Message::Status { .. }
            | Message::Fetch { .. }
            | Message::Parts { .. } => {}
        }
    }

    /// True if a statement is claimed, or is received and `verifies`.
    fn counts(&self, verifies: impl FnOnce(&K) -> bool) -> bool {
        self.standing == Standing::Claimed || verifies(&self.node.keys)
    }

    fn vote(&mut self, name: &str, by: NodeId, vote: &Assignment) {
        let arguments = (by, vote.view.0, vote.sequence.0, hashed(&vote.digest));
        self.view.fact(name, arguments);
    }

    fn signed_vote(&mut self, name: &str, signed: &Signed<impl Statement>, vote: &Assignment) {
        if self.counts(|keys| keys.is_genuine(signed)) {
            self.vote(name, signed.by, vote);
        }
    }

    fn certified(&mut self, batch: &Assignment) {
        let arguments = (batch.view.0, batch.sequence.0, hashed(&batch.digest));
        self.view.fact("certificate", arguments);
    }

    fn certificate(&mut self, certificate: &Certificate) {
        let assignment = certificate.assignment;
        let sizes = self.node.sizes;
        let primary = sizes.primary(assignment.view);
        let backups = sizes.replicas.difference(primary.into());
        let verifies = |keys: &K| {
            let proof = &certificate.prepares;
            keys.verify(primary, &PrePrepare(assignment), &certificate.pre_prepare)
                && keys.proves(proof, &Prepare(assignment), backups, sizes.prepares)
        };
        if self.counts(verifies) {
            self.certified(&assignment);
        }
    }

    fn checkpoint(&mut self, vote: &Signed<Checkpoint>) {
        if self.counts(|keys| keys.is_genuine(vote)) {
            let sequence = vote.value.sequence;
            self.view.fact("checkpoint", (vote.by, sequence.0));
        }
    }

    fn stable(&mut self, Stable { checkpoint, proof }: &Stable) {
        let sizes = self.node.sizes;
        if self.counts(|keys| keys.proves(proof, checkpoint, sizes.replicas, sizes.checkpoints)) {
            self.view.fact("stable", checkpoint.sequence.0);
        }
    }

    /// A view change shows its certificates, and says that its sender has no others above its
    /// checkpoint.
    fn view_change(&mut self, change: &Signed<ViewChange>) {
        let ViewChange {
            view,
            stable,
            prepared,
        } = &change.value;
        let mut low = Sequence::default();
        if let Some(stable) = stable {
            self.stable(stable);
            low = stable.checkpoint.sequence;
        }
        for certificate in prepared {
            self.certificate(certificate);
        }
        if !self.counts(|keys| keys.is_genuine(change)) {
            return;
        }
        let assignments = || prepared.iter().map(|certificate| certificate.assignment);
        let top = assignments()
            .map(|assignment| assignment.sequence)
            .fold(low, Sequence::max);
        self.view.fact("ends", (change.by, view.0, top.next().0));
        // A Byzantine sender may name any sequence number, so the window limits this loop.
        for sequence in low.next().0..=top.0.min(low.0.saturating_add(self.node.window)) {
            let here = assignments().filter(|assignment| assignment.sequence.0 == sequence);
            let since = here
                .map(|assignment| assignment.view.next())
                .max()
                .unwrap_or_default();
            let arguments = (change.by, view.0, sequence, since.0);
            self.view.fact("lacks", arguments);
        }
    }

    fn new_view(&mut self, new_view: &Signed<NewView>) {
        for change in new_view.value.changes.values() {
            self.view_change(change);
        }
        for (order, signature) in &new_view.value.pre_prepares {
            if self.counts(|keys| keys.verify(new_view.by, &PrePrepare(*order), signature)) {
                self.vote("prepare", new_view.by, order);
            }
        }
    }
}
