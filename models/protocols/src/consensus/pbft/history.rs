//! History variables: the executions of correct replicas, and the calls of correct clients.
//!
//! `HistoryOf` cannot replace them. One records what replicas execute, and the other takes all
//! attempts with one request id as one operation.

use quorate_checker::symmetry::Permutation;
use quorate_protocols::consensus::pbft::{
    Assignment, Batch, Call, Client, Digest, Event, Sequence, View,
};

use super::Replica;
use super::properties::{AGREEMENT, IN_ORDER, UNIQUE, VALIDITY};
use super::symbolic::signature;
use crate::common::kv::{ClientHistory, operation_id};
use crate::common::prelude::*;

/// The batches that correct replicas executed and prepared.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct History {
    /// The first batch that a replica executed at each sequence number.
    executed: Map<Sequence, Batch>,
    /// The sequence number at which each request took effect.
    effects: Map<(Client, u64), Sequence>,
    /// The last sequence number that each replica executed.
    last: Map<NodeId, Sequence>,
    /// The first batch that a replica prepared at each sequence number of each view.
    prepared: Map<(View, Sequence), Digest>,
    pub(super) violations: Violations,
    /// The calls of correct clients, in the models that have any.
    pub(super) clients: Clients,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.prepared.is_empty() {
            write!(f, "nothing is prepared")?;
        }
        for (count, ((view, sequence), digest)) in self.prepared.iter().enumerate() {
            let separator = if count == 0 { "" } else { ", " };
            write!(
                f,
                "{separator}{digest:?} was prepared at {sequence:?} in {view:?}"
            )?;
        }
        for (sequence, batch) in &self.executed {
            write!(f, "; {batch:?} was executed at {sequence:?}")?;
        }
        if !self.clients.0.is_empty() {
            write!(f, "; {:?}", self.clients)?;
        }
        write!(f, "{}", self.violations)
    }
}

impl History {
    /// True if a batch was executed.
    pub(super) fn has_executed(&self) -> bool {
        !self.executed.is_empty()
    }

    /// True if a sequence number was prepared in two views, with digests that satisfy the
    /// condition.
    pub(super) fn is_prepared_again(&self, condition: fn(&Digest, &Digest) -> bool) -> bool {
        self.prepared.iter().any(|((view, sequence), digest)| {
            let mut prepared = self.prepared.iter();
            prepared.any(|((later, same), other)| {
                view < later && sequence == same && condition(digest, other)
            })
        })
    }

    /// True if one view prepared the same batch at two sequence numbers.
    pub(super) fn is_prepared_twice(&self) -> bool {
        self.prepared.iter().any(|((view, sequence), digest)| {
            let mut prepared = self.prepared.iter();
            prepared
                .any(|((same, later), other)| view == same && sequence < later && digest == other)
        })
    }

    /// True if a batch was prepared in a view that satisfies the condition, and at the same
    /// sequence number in one that does not.
    pub(super) fn is_prepared_in_both(&self, condition: impl Fn(View) -> bool) -> bool {
        self.prepared.iter().any(|((view, sequence), digest)| {
            let mut prepared = self.prepared.iter();
            prepared.any(|((other_view, same), other)| {
                condition(*view) && !condition(*other_view) && sequence == same && digest == other
            })
        })
    }

    fn on_prepared(&mut self, node: NodeId, assignment: Assignment) {
        let Assignment {
            view,
            sequence,
            digest,
        } = assignment;
        let first = self
            .prepared
            .entry_or_insert_with((view, sequence), || digest);
        let is_same = require!(
            *first == digest,
            "{node} prepares {digest:?} at {sequence:?} in {view:?}, where a correct replica has \
             prepared {first:?}."
        );
        self.violations.check(UNIQUE, is_same);
    }

    fn on_executed(
        &mut self,
        node: NodeId,
        sequence: Sequence,
        batch: &Batch,
        effective: &[(Client, u64)],
    ) {
        let first = self
            .executed
            .entry_or_insert_with(sequence, || batch.clone());
        let is_same = require!(
            first == batch,
            "{node} executes {batch:?} at {sequence:?}, where a correct replica has executed \
             {first:?}."
        );
        self.violations.check(AGREEMENT, is_same);
        let next = self.last.insert(node, sequence).unwrap_or_default().next();
        let is_next = require!(
            sequence == next,
            "{node} executes {sequence:?}, but its next sequence number is {next:?}."
        );
        self.violations.check(IN_ORDER, is_next);
        for request @ ((by, client), serial) in effective {
            let first = *self.effects.entry_or_insert_with(*request, || sequence);
            let is_once = require!(
                first == sequence,
                "{node} lets the request c{client}#{serial} by {by} take effect at {sequence:?}, \
                 although it has taken effect at {first:?}."
            );
            self.violations.check(IN_ORDER, is_once);
        }
        for request in &batch.0 {
            let by = request.by;
            let is_signed = require!(
                request.signature.0.is_empty()
                    || request.signature == signature(by, &request.value),
                "{node} executes {:?} in the name of {by}, which has not signed it.",
                request.value
            );
            self.violations.check(VALIDITY, is_signed);
        }
    }
}

impl Ghost<Variant<Replica>> for History {
    fn on_call(&mut self, client: usize, node: NodeId, call: &Call) {
        self.clients.on_call(client, node, call);
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Prepared { assignment } => self.on_prepared(node, *assignment),
            Event::Executed {
                sequence,
                batch,
                effective,
            } => self.on_executed(node, *sequence, batch, effective),
            Event::Transferred { checkpoint } => {
                self.last.insert(node, checkpoint.sequence);
            }
            Event::Replied { .. } => self.clients.on_event(node, event),
            Event::Refused { call_id, .. } => self.clients.0.refused(operation_id(*call_id)),
            Event::Stabilised { .. } | Event::Entered { .. } => {}
        }
    }

    fn permuted(&self, permutation: &Permutation) -> Self {
        let last = self.last.iter();
        Self {
            last: last
                .map(|(node, sequence)| (permutation.node(*node), *sequence))
                .collect(),
            ..self.clone()
        }
    }
}

/// The calls of correct clients, and their replies.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Clients(pub(super) ClientHistory);

impl fmt::Debug for Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return write!(f, "no client has called");
        }
        write!(f, "{:?}", self.0)
    }
}

impl Ghost<Variant<Replica>> for Clients {
    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        let id = operation_id(call.call_id);
        self.0.asked(id, call.operation.clone());
    }

    fn on_event(&mut self, _: NodeId, event: &Event) {
        if let Event::Replied { call_id, reply } = event {
            self.0.replied(operation_id(*call_id), reply);
        }
    }
}
