//! History variables: the executions of correct replicas, and the calls of correct clients.

use std::fmt;

use quorate_checker::ghost::Ghost;
use quorate_checker::property::Property;
use quorate_checker::property::Violations;
use quorate_checker::symmetry::Permutation;
use quorate_checker::variant::Variant;
use quorate_machine::{Map, NodeId};
use quorate_protocols::consensus::pbft::{
    Assignment, Batch, Call, Client, Digest, Event, Sequence, View,
};

use super::symbolic::signature;
use super::{AGREEMENT, IN_ORDER, Replica, UNIQUE, VALIDITY};
use crate::common::kv::{ClientHistory, operation_id};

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
    violations: Violations,
    /// The first violation: the replica, and a description of its action. The description names no
    /// replica, so that symmetry can permute the replicas.
    cause: Option<(NodeId, String)>,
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
        if let Some((node, action)) = &self.cause {
            write!(f, "; but {node} {action}")?;
        }
        if !self.clients.0.is_empty() {
            write!(f, "; {:?}", self.clients)?;
        }
        write!(f, "{}", self.violations)
    }
}

impl History {
    /// True if the property was violated.
    pub(super) fn violates(&self, property: Property) -> bool {
        self.violations.of(property)
    }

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

    fn note(
        &mut self,
        is_violated: bool,
        property: Property,
        node: NodeId,
        action: impl FnOnce() -> String,
    ) {
        if is_violated && !self.violations.of(property) {
            self.cause.get_or_insert_with(|| (node, action()));
            self.violations.note(true, property);
        }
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
        let is_other = *first != digest;
        self.note(is_other, UNIQUE, node, || {
            format!("prepared {digest:?} at {sequence:?} in {view:?}")
        });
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
        let is_other = first != batch;
        self.note(is_other, AGREEMENT, node, || {
            format!("executed {batch:?} at {sequence:?}")
        });
        let last = self.last.insert(node, sequence).unwrap_or_default();
        self.note(last.next() != sequence, IN_ORDER, node, || {
            format!("skipped {:?}", last.next())
        });
        for request in effective {
            let first = *self.effects.entry_or_insert_with(*request, || sequence);
            self.note(first != sequence, IN_ORDER, node, || {
                format!("executed at {sequence:?} a request that took effect at {first:?}")
            });
        }
        let is_signed = batch.0.iter().all(|one| {
            one.signature.0.is_empty() || one.signature == signature(one.by, &one.value)
        });
        self.note(!is_signed, VALIDITY, node, || {
            format!("executed {batch:?}, which its client did not sign")
        });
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
        let cause = self.cause.clone();
        Self {
            last: last
                .map(|(node, sequence)| (permutation.node(*node), *sequence))
                .collect(),
            cause: cause.map(|(node, action)| (permutation.node(node), action)),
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
