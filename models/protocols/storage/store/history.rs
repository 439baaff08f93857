//! The checker's record of a run of the strong store: leaders, promises, decisions, and the calls
//! of clients.
//!
//! A member *promises* a term when it adopts that term, and then refuses the leaders of earlier
//! terms. A member is *fenced* once a majority has promised a later term than its own.

use quorate_storage::store::{Call, Event, Term};
use quorate_values::kv::{IntoReply as _, Operation};

use super::Member;
use super::properties::{FENCED, ONE_LEADER, ONE_VALUE};
use crate::kv::{ClientHistory, operation_id};
use crate::prelude::*;
use quorate_checker::symmetry::Permutation;

/// The history of a cluster, and the violations that follow from it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// All leaders, by term.
    leaders: Vec<(Term, NodeId)>,
    /// The latest term that each member has promised.
    promised: Vec<Term>,
    /// The value of each decided version of a key, and the first term in which it was decided.
    pub(super) decided: BTreeMap<(String, u64), (Term, Option<String>)>,
    /// The pending calls that a former leader received when it was already fenced. It must not
    /// answer them successfully.
    fenced: BTreeSet<CallId>,
    pub(super) clients: ClientHistory,
    /// True once a get has returned a value.
    pub(super) has_read_a_value: bool,
    /// True once a swap has found a different value than it expected.
    pub(super) has_mismatch: bool,
    violations: Violations,
}

impl History {
    pub(super) fn new(members: usize) -> Self {
        Self {
            leaders: Vec::new(),
            promised: vec![Term(0); members],
            decided: BTreeMap::new(),
            fenced: BTreeSet::new(),
            clients: ClientHistory::default(),
            has_read_a_value: false,
            has_mismatch: false,
            violations: Violations::default(),
        }
    }

    /// True if the events so far violate the property.
    pub(super) fn violates(&self, property: &'static str) -> bool {
        self.violations.of(property)
    }

    pub(super) fn is_linearizable(&self) -> bool {
        self.clients.linearizable
    }

    pub(super) fn has_called_a_fenced_leader(&self) -> bool {
        !self.fenced.is_empty()
    }

    /// True if a majority has promised a later term than this member.
    fn is_fenced(&self, node: NodeId) -> bool {
        let own = self.promised[place(node)];
        let later = self.promised.iter().filter(|term| own < **term).count();
        NodeSet::first(self.promised.len()).majority() <= later
    }

    fn returns(&mut self, call_id: CallId, event: &Event) {
        self.has_read_a_value |= matches!(event, Event::Got { value: Some(_), .. });
        self.has_mismatch |= matches!(event, Event::Mismatched { .. });
        self.violations.note(self.fenced.remove(&call_id), FENCED);
        let reply = event.clone().into_reply().expect("the event is a reply");
        self.clients.replied(operation_id(call_id), &reply);
    }
}

fn place(node: NodeId) -> usize {
    usize::try_from(node.0).expect("a member of this world")
}

/// The operation that a call asks for.
pub(super) fn operation_of(call: &Call) -> Operation {
    match call.clone() {
        Call::Get { key, .. } => Operation::Get { key },
        Call::Put { key, value, .. } => Operation::Put { key, value },
        Call::CompareAndSwap {
            key, expected, new, ..
        } => Operation::CompareAndSwap { key, expected, new },
        Call::Command { operation, .. } | Call::Apply { operation, .. } => operation,
    }
}

impl<M: Member> Ghost<M> for History {
    fn on_call(&mut self, _: usize, node: NodeId, call: &Call) {
        let call_id = call.id();
        if self.leaders.iter().any(|(_, leader)| *leader == node) && self.is_fenced(node) {
            self.fenced.insert(call_id);
        }
        self.clients
            .asked(operation_id(call_id), operation_of(call));
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Promised { term } => {
                if M::FORWARDS && self.is_fenced(node) {
                    // The member may now forward its calls to a later leader. Among three members
                    // only one is fenced at a time, so all fenced calls belong to this member.
                    self.fenced.clear();
                }
                let promised = &mut self.promised[place(node)];
                *promised = (*promised).max(*term);
            }
            Event::Elected { term } => {
                let is_second = self.leaders.iter().any(|(other, _)| other == term);
                self.violations.note(is_second, ONE_LEADER);
                self.leaders.push((*term, node));
                self.leaders.sort_unstable();
            }
            Event::Decided {
                term,
                key,
                version,
                value,
            } => {
                let first = || (*term, value.clone());
                let known = self.decided.entry((key.clone(), *version));
                let differs = known.or_insert_with(first).1 != *value;
                self.violations.note(differs, ONE_VALUE);
            }
            Event::Done { call_id }
            | Event::Got { call_id, .. }
            | Event::Mismatched { call_id }
            | Event::Replied { call_id, .. } => self.returns(*call_id, event),
            Event::Refused { call_id, .. } => {
                self.fenced.remove(call_id);
                self.clients.refused(operation_id(*call_id));
            }
            // The call stays pending in the history forever, because it may or may not take effect.
            Event::Unknown { call_id } => {
                self.fenced.remove(call_id);
            }
        }
    }

    fn permuted(&self, permutation: &Permutation) -> Self {
        let mut permuted = self.clone();
        for (_, leader) in &mut permuted.leaders {
            *leader = permutation.node(*leader);
        }
        permuted.leaders.sort_unstable();
        for (node, term) in (0..).map(NodeId).zip(&self.promised) {
            permuted.promised[place(permutation.node(node))] = *term;
        }
        permuted
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (term, leader) in &self.leaders {
            write!(f, "{leader} led {term:?}; ")?;
        }
        write!(f, "promised:")?;
        for term in &self.promised {
            write!(f, " {term:?}")?;
        }
        write!(f, "; decided:")?;
        for ((key, version), (term, value)) in &self.decided {
            match value {
                Some(value) => write!(f, " {key} v{version} = {value:?} in {term:?}")?,
                None => write!(f, " {key} v{version} = nothing in {term:?}")?,
            }
        }
        write!(f, "; {:?}{}", self.clients, self.violations)
    }
}
