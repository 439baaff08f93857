//! The transactions that a step concerns. Each is one instance of a specification.

use quorate_checker::refinement::Step;
use quorate_machine::Element;
use quorate_protocols::commit::two_phase_commit::{Event, Transaction};

use crate::common::prelude::*;

/// The counters from which a node makes the ids of its transactions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ids {
    pub(crate) node: NodeId,
    pub(crate) incarnation: u64,
    /// The number of the next transaction, or `None` if the node is down.
    pub(crate) next: Option<u64>,
}

impl Ids {
    /// The lowest id that the node may still give to a new transaction. A crash skips the
    /// remaining ids of an incarnation.
    fn first_unused(self) -> Transaction {
        let (incarnation, number) = match self.next {
            Some(next) => (self.incarnation, next),
            None => (self.incarnation + 1, 0),
        };
        Transaction {
            coordinator: self.node,
            incarnation,
            number,
        }
    }

    /// True if the id belongs to this node, and the node will not give it to a new transaction.
    pub(crate) fn is_used(self, transaction: Transaction) -> bool {
        transaction.coordinator == self.node && transaction < self.first_unused()
    }
}

/// The transactions that a step's messages and events name, and those at the node's counter of ids
/// if that counter moves. `named` finds the transaction of a message.
///
/// A crash skips infinitely many unused ids. They are all alike, so the first stands for all.
pub(crate) fn mentioned<M: Machine<Event = Event>>(
    step: &Step<'_, M>,
    named: fn(&M::Message) -> Transaction,
    [before, after]: [Ids; 2],
) -> BTreeSet<Transaction> {
    let messages = step.received.iter().chain(&step.sent);
    let mut all: BTreeSet<Transaction> = messages.map(|(_, message)| named(message)).collect();
    all.extend(step.events.iter().copied().filter_map(subject));
    if before != after {
        all.extend([before.first_unused(), after.first_unused()]);
    }
    all
}

/// The transactions whose entries differ between two maps. `None` stands for an empty map.
pub(crate) fn changed<V: Element + PartialEq>(
    before: Option<&Map<Transaction, V>>,
    after: Option<&Map<Transaction, V>>,
) -> Vec<Transaction> {
    let empty = Map::default();
    let (before, after) = (before.unwrap_or(&empty), after.unwrap_or(&empty));
    let written = after.changed_since(before).map(|(id, _)| id);
    let removed = after.removed_since(before);
    written.chain(removed).copied().collect()
}

/// The transaction that an event is about. A refused request and a read have none.
pub(crate) fn subject(event: &Event) -> Option<Transaction> {
    match *event {
        Event::Begun { transaction, .. }
        | Event::Voted { transaction, .. }
        | Event::Decided { transaction, .. }
        | Event::TimedOut { transaction }
        | Event::Done { transaction, .. } => Some(transaction),
        Event::Value { .. } | Event::Refused { .. } => None,
    }
}
