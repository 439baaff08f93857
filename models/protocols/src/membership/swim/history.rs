//! The history variable of SWIM's model. It records no calls, but the incarnation of each member,
//! and the state (such as alive or suspect) that each member reports for each other in its events.

use quorate_checker::symmetry::Permutation;
use quorate_protocols::membership::swim::{Event, MemberState, MemberStates, Status};

use super::Member;
use crate::common::prelude::*;

// The properties that the history checks as it observes events.

pub(super) const ANSWERS: Property = Property {
    name: "answers match the emitted view",
    meaning: "A read of the view returns the states that the member's events have reported.",
    // Every client request returns at once.
};
pub(super) const ASKED: Property = Property {
    name: "indirect probes precede suspicion",
    meaning: "No member suspects another before it has asked a third member to ping the target.",
    // This is required only if it knows a live third member.
};
pub(super) const FRESH: Property = Property {
    name: "no two runs share an incarnation",
    meaning: "Each boot and each refutation begins an incarnation that the member has never used \
        before.",
};
pub(super) const INDEPENDENT: Property = Property {
    name: "confirmations are independent",
    meaning: "No member counts twice towards the confirmation of a suspicion.",
    // A suspicion has fewer confirmations than there are members whose probes of the suspect
    // failed.
};
pub(super) const NO_REVIVAL: Property = Property {
    name: "no revival by a stale alive",
    meaning: "Until it crashes, a member that believes another dead believes it alive again only \
        in a later incarnation.",
};
pub(super) const REFUTES: Property = Property {
    name: "a refutation overrides its suspicion",
    meaning: "A member refutes a suspicion with a state that is newer than the suspected one.",
    // This holds even after a disk is lost, which is outside the specification.
};

/// The member states that events have reported, and the properties that were violated.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each says that something happened"
)]
pub(super) struct History {
    /// The latest incarnation of each member.
    incarnations: Map<NodeId, u64>,
    /// For each running member, the last state that its events reported for each other member.
    views: Map<NodeId, MemberStates>,
    /// A member has refuted a state that others hold of it.
    pub(super) refuted: bool,
    /// A client request to read the view was answered.
    pub(super) answered: bool,
    /// A member believed dead was believed alive again.
    pub(super) revived: bool,
    /// A member learned a suspicion from another one.
    pub(super) suspicion_spread: bool,
    /// A member and its suspect, between the event `Suspected` and the event `Changed` that follows
    /// it. This tells a member's own suspicion from one that it has learned.
    suspecting: Option<(NodeId, NodeId)>,
    /// The members that join later. At first, no member believes them alive, and they believe no
    /// other member alive.
    joining: NodeSet,
    /// For each suspect and incarnation, the members whose probes of it failed. `None` in models
    /// without confirmations.
    accusers: Option<Map<(NodeId, u64), NodeSet>>,
    pub(super) violations: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "incarnations {:?}", self.incarnations)?;
        write!(f, "; views {:?}{}", self.views, self.violations)
    }
}

impl Ghost<Member> for History {
    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Began { incarnation } => self.on_incarnation(node, *incarnation),
            Event::Refuted {
                accusation,
                incarnation,
            } => {
                self.refuted = true;
                let refutation = MemberState::alive(*incarnation);
                let overrides = require!(
                    *accusation < refutation,
                    "{node} refutes {accusation:?} with {refutation:?}, which does not override it."
                );
                self.violations.check(REFUTES, overrides);
                self.on_incarnation(node, *incarnation);
            }
            Event::Suspected {
                node: target,
                asked,
            } => self.on_suspicion(node, *target, asked.iter().copied().collect()),
            Event::Changed {
                node: other,
                member_state,
            } => self.on_change(node, *other, *member_state),
            Event::Members { call_id, states } => self.on_answer(node, *call_id, states),
            Event::Left { .. } => {}
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        self.views.remove(&node);
    }

    fn permuted(&self, permutation: &Permutation) -> Self {
        Self {
            incarnations: permutation.value(&self.incarnations),
            views: permutation.value(&self.views),
            joining: permutation.set(self.joining),
            accusers: permutation.value(&self.accusers),
            ..self.clone()
        }
    }
}

impl History {
    pub(super) fn new(joining: NodeSet, has_confirmations: bool) -> Self {
        Self {
            joining,
            accusers: has_confirmations.then(Map::new),
            ..Self::default()
        }
    }

    fn on_incarnation(&mut self, node: NodeId, incarnation: u64) {
        if let Some(before) = self.incarnations.insert(node, incarnation) {
            let is_fresh = require!(
                before < incarnation,
                "{node} begins incarnation {incarnation}, although it has already been in \
                 incarnation {before}."
            );
            self.violations.check(FRESH, is_fresh);
        }
    }

    fn on_suspicion(&mut self, node: NodeId, target: NodeId, asked: NodeSet) {
        self.suspecting = Some((node, target));
        let is_live = |other: NodeId| {
            let emitted = self.views.get(&node).and_then(|view| view.get(&other));
            let at_first = !self.joining.contains(node) && !self.joining.contains(other);
            emitted.map_or(at_first, |member_state| member_state.is_live())
        };
        let mut others = self
            .incarnations
            .keys()
            .filter(|other| ![node, target].contains(other));
        if let Some(helper) = others.find(|other| is_live(**other)) {
            let has_asked = require!(
                !asked.is_empty(),
                "{node} suspects {target} without having asked {helper}, which it believes alive, \
                 to ping it."
            );
            self.violations.check(ASKED, has_asked);
        }
    }

    fn on_change(&mut self, node: NodeId, other: NodeId, member_state: MemberState) {
        let is_its_own = self.suspecting.take() == Some((node, other));
        let suspect = (other, member_state.incarnation);
        if is_its_own && let Some(accusers) = &mut self.accusers {
            accusers
                .entry_or_insert_with(suspect, NodeSet::default)
                .insert(node);
        }
        let accusers = self
            .accusers
            .as_ref()
            .and_then(|accusers| accusers.get(&suspect));
        let accusers = accusers.copied().unwrap_or_default();
        let is_independent = require!(
            usize::from(member_state.confirmations) < accusers.len().max(1),
            "{node} holds {other} as {member_state:?}, where each + is a confirmation by a further \
             member, but only the probes of {accusers} have failed."
        );
        self.violations.check(INDEPENDENT, is_independent);
        self.suspicion_spread |= member_state.status == Status::Suspect && !is_its_own;
        let view = self.views.entry_or_insert_with(node, MemberStates::new);
        let Some(before) = view.insert(other, member_state) else {
            return;
        };
        self.revived |= before.status == Status::Dead && member_state.status == Status::Alive;
        // A stale suspicion counts too: it would overwrite the death, and an alive could follow.
        let stays_dead = before.incarnation == member_state.incarnation && !member_state.is_live();
        let is_news = require!(
            before.is_live() || stays_dead || before.incarnation < member_state.incarnation,
            "{node} held {other} as {before:?}, and now holds it as {member_state:?}, which is no \
             later incarnation."
        );
        self.violations.check(NO_REVIVAL, is_news);
    }

    /// Checks the answer to a client request that reads the view. For each other member, the answer
    /// must have the last state that the node's events reported, or the initial state if they
    /// reported none.
    fn on_answer(&mut self, node: NodeId, call_id: CallId, states: &MemberStates) {
        self.answered = true;
        let view = self.views.get(&node).cloned().unwrap_or_default();
        let has_all = view
            .iter()
            .all(|(other, state)| states.get(other) == Some(state));
        let mut others = states.iter().filter(|(other, _)| **other != node);
        let has_more = others
            .any(|(other, state)| *state != MemberState::alive(0) && !view.contains_key(other));
        let agrees = require!(
            has_all && !has_more,
            "{node} answers with the view {states:?}, but its events have reported {view:?}."
        );
        let agrees = agrees.map_err(|evidence| evidence.with_calls([call_id]));
        self.violations.check(ANSWERS, agrees);
    }

    /// True if some member's last emitted state of another member satisfies `is_such`.
    pub(super) fn any(&self, is_such: impl Fn(NodeId, MemberState) -> bool) -> bool {
        let mut states = self.views.values().flat_map(|view| view.iter());
        states.any(|(other, member_state)| is_such(*other, *member_state))
    }
}
