//! The happened-before relation of updates, their deliveries, and the sessions of clients.
//!
//! A history of calls would not do: it has neither the deliveries nor the causes of an update.

use quorate_checker::symmetry::Permutation;
use quorate_protocols::storage::causal::{Call, Event, Update};
use quorate_protocols::values::clock::{Dot, Relation};

use super::consistency::{Operation, Pattern, Place, convergent};
use super::member::Member;
use crate::common::prelude::*;

pub(super) const NO_DUPLICATION: Property = Property {
    name: "no duplication",
    meaning: "No node delivers an update twice.",
};
pub(super) const NO_CREATION: Property = Property {
    name: "no creation",
    meaning: "Every delivered update was sent, and no two updates have the same dot (origin and \
        counter).",
};
pub(super) const CAUSAL_DELIVERY: Property = Property {
    name: "causal delivery",
    meaning: "No node delivers an update before its causes.",
};
pub(super) const READ_YOUR_WRITES: Property = Property {
    name: "read your writes",
    meaning: "A get sees all earlier puts of its session.",
};
pub(super) const MONOTONIC_READS: Property = Property {
    name: "monotonic reads",
    meaning: "A get sees all puts that earlier gets of its session saw.",
};
pub(super) const MONOTONIC_WRITES: Property = Property {
    name: "monotonic writes",
    meaning: "A node delivers a put after the earlier puts of its session.",
};
pub(super) const WRITES_FOLLOW_READS: Property = Property {
    name: "writes follow reads",
    meaning: "A node delivers a put after the puts that its session had read.",
};
pub(super) const CONVERGENT: Property = Property {
    name: "causal convergence",
    meaning: "The histories of clients are causally consistent, with one order of concurrent \
        puts.",
};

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
        let is_new = require!(
            !self.sent.contains_key(&dot),
            "{node} names the update {update:?} like the earlier update {}.",
            self.named(dot)
        );
        self.violations.check(NO_CREATION, is_new);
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
        self.check_session_order(node, &sent, &delivered);
        self.sent.insert(dot, sent);
        self.delivered
            .entry_or_insert_with(node, Dots::new)
            .insert(dot);
    }

    /// Checks the session guarantees of Terry et al.: a server delivers a write only after the
    /// writes that its session made or read before, and orders it after them.
    fn check_session_order(&mut self, node: NodeId, sent: &Sent, delivered: &Dots) {
        let update = &sent.update;
        let follows = |dots: &Dots, verb: &str| {
            dots.iter().try_for_each(|dot| {
                require!(
                    delivered.contains(dot),
                    "{node} delivers {update:?} before {}, which the same client had {verb}.",
                    self.named(*dot)
                )?;
                let earlier = self.sent.get(dot).map(|other| other.update.version.rank());
                require!(
                    earlier.is_some_and(|earlier| earlier < update.version.rank()),
                    "{update:?} does not rank above {}, which the same client had {verb}.",
                    self.named(*dot)
                )
            })
        };
        let (puts, gets) = (follows(&sent.puts, "put"), follows(&sent.gets, "read"));
        self.violations.check(MONOTONIC_WRITES, puts);
        self.violations.check(WRITES_FOLLOW_READS, gets);
    }

    fn on_delivered(&mut self, node: NodeId, update: &Update) {
        let dot = update.version.dot();
        let delivered = self.delivered(node);
        let is_new = require!(
            !delivered.contains(&dot),
            "{node} delivers {update:?} again."
        );
        self.violations.check(NO_DUPLICATION, is_new);
        let sent = self.sent.get(&dot).cloned();
        let was_sent = require!(
            sent.as_ref().is_some_and(|sent| sent.update == *update),
            "{node} delivers {update:?}, which no node has sent."
        );
        self.violations.check(NO_CREATION, was_sent);
        if let Some(sent) = sent {
            let has_causes = sent.past.iter().try_for_each(|cause| {
                require!(
                    delivered.contains(cause),
                    "{node} delivers {update:?} before its cause {}.",
                    self.named(*cause)
                )
            });
            self.violations.check(CAUSAL_DELIVERY, has_causes);
            self.check_session_order(node, &sent, &delivered);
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
                // A node may have lost what it once delivered, so the value is judged too.
                let is_missed = |dot: &Dot| {
                    !delivered.contains(dot) || is_older_than(*dot, (&key, got), &updates)
                };
                let missed_put = session.puts.iter().copied().find(is_missed);
                let missed_get = session.gets.iter().copied().find(is_missed);
                session
                    .gets
                    .extend(got.and_then(|value| put_of(&key, value)));
                let value = got.cloned();
                session.operations.push(Operation::Get { key, value });
                for (property, missed, verb) in [
                    (READ_YOUR_WRITES, missed_put, "put"),
                    (MONOTONIC_READS, missed_get, "read"),
                ] {
                    let Some(missed) = missed else { continue };
                    let evidence = Evidence::from(format!(
                        "{node} answers a get without {}, which the same client has {verb}.",
                        self.named(missed)
                    ));
                    self.violations
                        .check(property, Err(evidence.with_calls([call_id])));
                }
            }
        }
        let histories: Vec<_> = self.sessions.values().map(Session::history).collect();
        let result = convergent(&histories).map_err(|pattern| self.evidence(pattern, &histories));
        self.violations
            .check(CONVERGENT, result.map_err(|why| why.with_calls([call_id])));
    }

    /// An update as a trace prints it.
    fn named(&self, dot: Dot) -> String {
        let sent = self.sent.get(&dot);
        sent.map_or_else(|| format!("{dot:?}"), |sent| format!("{:?}", sent.update))
    }

    /// Describes a bad pattern in the `histories` of the sessions.
    fn evidence(&self, pattern: Pattern, histories: &[Vec<Operation<String, String>>]) -> Evidence {
        let clients: Vec<_> = self.sessions.keys().collect();
        let name = |Place { session, operation }| {
            let words = match &histories[session][operation] {
                Operation::Put { key, value, .. } => format!("put of {key} = {value:?}"),
                Operation::Get { key, value } => format!("get of {key} (which returns {value:?})"),
            };
            format!("client {}'s {words}", clients[session])
        };
        let (subject, fault) = match pattern {
            Pattern::Ambiguous(one, other) => (one, format!("cannot be told from {}", name(other))),
            Pattern::ThinAir(get) => (get, "reads a value that nobody has put".into()),
            Pattern::CyclicCauses(one) => (
                one,
                "is among its own causes, or follows an operation that is".into(),
            ),
            Pattern::PutBeforeNothing { put, get } => {
                (get, format!("misses its cause, {}", name(put)))
            }
            Pattern::Overwritten { newer, get, .. } => (
                get,
                format!(
                    "reads a value that its cause, {}, has overwritten",
                    name(newer)
                ),
            ),
            Pattern::CyclicConflicts(one) => (one, "fits no order of the concurrent puts".into()),
        };
        format!("In the history, {} {fault}.", name(subject)).into()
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

/// True if `dot` is a put of `key`, and a get of that key has `got` neither its value nor that of a
/// put with a higher rank.
fn is_older_than(dot: Dot, (key, got): (&str, Option<&String>), updates: &[(Dot, Update)]) -> bool {
    let of_key = || updates.iter().filter(|(_, put)| put.key == key);
    let returned = of_key().filter(|(_, put)| Some(&put.version.value) == got);
    let rank = returned.map(|(_, put)| put.version.rank()).max();
    of_key().any(|(other, put)| *other == dot && rank < Some(put.version.rank()))
}

pub(super) fn is_get(operation: &Operation<String, String>) -> bool {
    matches!(operation, Operation::Get { .. })
}
