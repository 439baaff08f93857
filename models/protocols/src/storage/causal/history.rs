//! The happened-before relation of updates, their deliveries, and the sessions of clients.

use super::consistency::{Operation, convergent};
use quorate_checker::symmetry::Permutation;
use quorate_protocols::storage::causal::{Call, Event, Update};
use quorate_protocols::values::clock::{Dot, Relation};

use super::member::Member;
use super::{
    CAUSAL_DELIVERY, CONVERGENT, MONOTONIC_READS, MONOTONIC_WRITES, NO_CREATION, NO_DUPLICATION,
    READ_YOUR_WRITES, WRITES_FOLLOW_READS,
};
use crate::common::prelude::*;

type Dots = BTreeSet<Dot>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Sent {
    update: Update,
    /// The updates that happened before this update.
    past: Dots,
    /// The earlier puts of the session that made this update.
    puts: Dots,
    /// The puts that the same session had read.
    gets: Dots,
}

/// The session of one client.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Session {
    pending: Option<(NodeId, Call)>,
    operations: Vec<Operation<String, String>>,
    puts: Dots,
    gets: Dots,
}

impl Session {
    fn history(&self) -> Vec<Operation<String, String>> {
        let mut operations = self.operations.clone();
        operations.extend(self.pending_put());
        operations
    }

    fn pending_put(&self) -> Option<Operation<String, String>> {
        let Some((_, Call::Put { key, value, .. })) = &self.pending else {
            return None;
        };
        Some(Operation::Put {
            key: key.clone(),
            value: value.clone(),
            returned: false,
        })
    }
}

/// The history variable: the updates that were sent, their deliveries, and the sessions.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct History {
    sent: Map<Dot, Sent>,
    delivered: Map<NodeId, Dots>,
    sessions: Map<u64, Session>,
    pub(super) violations: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.sent.is_empty() {
            write!(f, "nothing was put")?;
        }
        for (place, (dot, sent)) in self.sent.iter().enumerate() {
            let separator = if place == 0 { "" } else { "; " };
            write!(f, "{separator}{dot:?} after {:?}", sent.past)?;
        }
        for (node, dots) in &self.delivered {
            write!(f, "; {node} has {dots:?}")?;
        }
        for (client, session) in &self.sessions {
            let operations = session.history();
            if operations.iter().any(is_get) {
                write!(f, "; client {client}:")?;
                operations
                    .iter()
                    .try_for_each(|one| write!(f, " {}", short(one)))?;
            }
        }
        write!(f, "{}", self.violations)
    }
}

/// A short notation for an operation: `x=A` is a put, `x=A?` is a put that did not return, and
/// `x:A` is a get that returned `A`.
fn short(operation: &Operation<String, String>) -> String {
    match operation {
        Operation::Put {
            key,
            value,
            returned,
        } => format!("{key}={value}{}", if *returned { "" } else { "?" }),
        Operation::Get { key, value } => format!("{key}:{}", value.as_deref().unwrap_or("-")),
    }
}

impl Ghost<Member> for History {
    fn on_call(&mut self, client: usize, node: NodeId, call: &Call) {
        let session = self
            .sessions
            .entry_or_insert_with(client as u64, Session::default);
        session.pending = Some((node, call.clone()));
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Sent(update) => self.on_sent(node, update),
            Event::Delivered(update) => self.on_delivered(node, update),
            Event::Done { call_id, .. } => self.on_answer(node, *call_id, None),
            Event::Got { call_id, value, .. } => self.on_answer(node, *call_id, value.as_ref()),
            Event::Refused { call_id, .. } => {
                self.take_pending(*call_id);
            }
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        for client in self.sessions.keys().copied().collect::<Vec<_>>() {
            if let Some(session) = self.sessions.get_mut(&client)
                && matches!(session.pending, Some((at, _)) if at == node)
            {
                session.operations.extend(session.pending_put());
                session.pending = None;
            }
        }
    }

    fn permuted(&self, permutation: &Permutation) -> Self {
        Self {
            sent: permutation.value(&self.sent),
            delivered: permutation.value(&self.delivered),
            sessions: permutation.value(&self.sessions),
            violations: self.violations.clone(),
        }
    }
}

impl History {
    fn require(&mut self, property: Property, holds: bool) {
        self.violations.note(!holds, property);
    }

    fn delivered(&self, node: NodeId) -> Dots {
        self.delivered.get(&node).cloned().unwrap_or_default()
    }

    /// Ends a pending client request. Returns it with its session.
    fn take_pending(&mut self, call_id: CallId) -> Option<(&mut Session, Call)> {
        let is_pending = |session: &Session| {
            session
                .pending
                .as_ref()
                .is_some_and(|(_, call)| call.call_id() == call_id)
        };
        let mut sessions = self.sessions.iter();
        let (client, _) = sessions.find(|(_, session)| is_pending(session))?;
        let client = *client;
        let session = self.sessions.get_mut(&client)?;
        let (_, call) = session.pending.take()?;
        Some((session, call))
    }

    fn on_sent(&mut self, node: NodeId, update: &Update) {
        let dot = update.version.dot();
        let delivered = self.delivered(node);
        self.require(NO_CREATION, !self.sent.contains_key(&dot));
        let known = delivered.iter().filter_map(|dot| self.sent.get(dot));
        let mut past: Dots = known.flat_map(|sent| sent.past.iter().copied()).collect();
        past.extend(&delivered);
        let is_writer = |session: &&Session| {
            matches!(&session.pending, Some((_, Call::Put { key, value, .. }))
                if *key == update.key && *value == update.version.value)
        };
        let writer = self.sessions.values().find(is_writer).cloned();
        let Session { puts, gets, .. } = writer.unwrap_or_default();
        let sent = Sent {
            update: update.clone(),
            past,
            puts,
            gets,
        };
        self.check_session_order(&sent, &delivered);
        self.sent.insert(dot, sent);
        self.delivered
            .entry_or_insert_with(node, Dots::new)
            .insert(dot);
    }

    /// Checks the session guarantees of Terry et al.: a server delivers a write only after the
    /// writes that its session made or read before, and orders it after them.
    fn check_session_order(&mut self, sent: &Sent, delivered: &Dots) {
        let is_earlier = |dot: &Dot| {
            let earlier = self.sent.get(dot);
            earlier.is_some_and(|other| other.update.version.rank() < sent.update.version.rank())
        };
        let holds = |dots: &Dots| dots.is_subset(delivered) && dots.iter().all(is_earlier);
        let puts = holds(&sent.puts);
        let gets = holds(&sent.gets);
        self.require(MONOTONIC_WRITES, puts);
        self.require(WRITES_FOLLOW_READS, gets);
    }

    fn on_delivered(&mut self, node: NodeId, update: &Update) {
        let dot = update.version.dot();
        let delivered = self.delivered(node);
        self.require(NO_DUPLICATION, !delivered.contains(&dot));
        let sent = self.sent.get(&dot).cloned();
        let was_sent = sent.as_ref().is_some_and(|sent| sent.update == *update);
        self.require(NO_CREATION, was_sent);
        if let Some(sent) = sent {
            self.require(CAUSAL_DELIVERY, sent.past.is_subset(&delivered));
            self.check_session_order(&sent, &delivered);
        }
        self.delivered
            .entry_or_insert_with(node, Dots::new)
            .insert(dot);
    }

    fn on_answer(&mut self, node: NodeId, call_id: CallId, got: Option<&String>) {
        let delivered = self.delivered(node);
        let updates: Vec<(Dot, Update)> = self
            .sent
            .iter()
            .map(|(dot, sent)| (*dot, sent.update.clone()))
            .collect();
        let put_of = |key: &str, value: &str| {
            let mut updates = updates.iter();
            let found = updates.find(|(_, put)| put.key == key && put.version.value == value);
            found.map(|(dot, _)| *dot)
        };
        let Some((session, call)) = self.take_pending(call_id) else {
            return;
        };
        match call {
            Call::Put { key, value, .. } => {
                session.puts.extend(put_of(&key, &value));
                session.operations.push(Operation::Put {
                    key,
                    value,
                    returned: true,
                });
            }
            Call::Get { key, .. } => {
                let has_puts = session.puts.is_subset(&delivered);
                let has_gets = session.gets.is_subset(&delivered);
                session
                    .gets
                    .extend(got.and_then(|value| put_of(&key, value)));
                let value = got.cloned();
                session.operations.push(Operation::Get { key, value });
                self.require(READ_YOUR_WRITES, has_puts);
                self.require(MONOTONIC_READS, has_gets);
            }
        }
        let histories: Vec<_> = self.sessions.values().map(Session::history).collect();
        self.require(CONVERGENT, convergent(&histories).is_ok());
    }

    /// True if the node could deliver this update: it has delivered all causes, but not the update
    /// itself.
    pub(super) fn is_deliverable(&self, node: NodeId, dot: Dot) -> bool {
        let delivered = self.delivered(node);
        let sent = self.sent.get(&dot);
        !delivered.contains(&dot) && sent.is_some_and(|sent| sent.past.is_subset(&delivered))
    }

    /// True if the node has delivered every update.
    pub(super) fn has_delivered_all(&self, node: NodeId) -> bool {
        let delivered = self.delivered(node);
        self.sent.keys().all(|dot| delivered.contains(dot))
    }

    /// True if a node delivered an update from a second node that depends on an update from a
    /// third.
    pub(super) fn has_delivered_answer(&self) -> bool {
        self.delivered.iter().any(|(node, dots)| {
            dots.iter().any(|dot| {
                let mut past = self
                    .sent
                    .get(dot)
                    .map(|sent| &sent.past)
                    .into_iter()
                    .flatten();
                dot.node != *node && past.any(|cause| cause.node != *node && cause.node != dot.node)
            })
        })
    }

    /// True if a node delivered two updates from the same other node.
    pub(super) fn has_delivered_series(&self) -> bool {
        self.delivered.iter().any(|(node, dots)| {
            let others: Vec<NodeId> = dots
                .iter()
                .filter(|dot| dot.node != *node)
                .map(|dot| dot.node)
                .collect();
            others.windows(2).any(|pair| pair[0] == pair[1])
        })
    }

    /// True if a node has two concurrent updates of one key.
    pub(super) fn has_conflict(&self) -> bool {
        self.delivered.values().any(|dots| {
            let updates = || {
                let sent = dots.iter().filter_map(|dot| self.sent.get(dot));
                sent.map(|sent| &sent.update)
            };
            updates().any(|one| {
                updates().any(|other| {
                    let relation = one.version.stamp.compare(&other.version.stamp);
                    one.key == other.key && relation == Relation::Concurrent
                })
            })
        })
    }

    /// True if the predicate holds for the operations of some session.
    pub(super) fn some_session(&self, is: impl Fn(&[Operation<String, String>]) -> bool) -> bool {
        let mut sessions = self.sessions.values();
        sessions.any(|session| is(&session.operations))
    }
}

pub(super) fn is_get(operation: &Operation<String, String>) -> bool {
    matches!(operation, Operation::Get { .. })
}
