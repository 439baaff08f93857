//! The meaning of the states, messages and events of [`Commit`] in `two-phase-commit.spec`.
//!
//! The specification is about one transaction, so each transaction is an instance of its own.

use quorate_checker::refinement::{StateRef, Step};
use quorate_protocols::commit::two_phase_commit::{
    Branch, Call, Commit, Event, Message, Outcome, Transaction, Vote,
};
use quorate_prover::{Abstraction, Argument, Refinement, Value, View, hashed};
pub use quorate_specs::TWO_PHASE_COMMIT as SPECIFICATION;

use super::transactions::{Ids, changed, mentioned, subject};
use crate::common::prelude::*;

/// Returns the refinement check, which tests each step of [`Commit`] against [`SPECIFICATION`].
pub fn refinement() -> Refinement<OneTransaction> {
    Refinement::new(&SPECIFICATION, instances).allow_untaken_actions()
}

/// One transaction, as one node sees it.
#[derive(Debug, Hash)]
pub struct OneTransaction {
    node: NodeId,
    transaction: Transaction,
}

/// One instance for each transaction that the step mentions, or whose state it changes.
fn instances(step: &Step<'_, Commit>) -> Vec<OneTransaction> {
    let (node, before, after) = (step.node, &step.before, &step.after);
    let mut all = mentioned(step, named, [ids(node, before), ids(node, after)]);
    all.extend(changed(
        Some(&before.durable.branches.known),
        Some(&after.durable.branches.known),
    ));
    all.extend(changed(
        Some(&before.durable.commits),
        Some(&after.durable.commits),
    ));
    all.extend(changed(
        before.volatile.map(|volatile| &volatile.voting),
        after.volatile.map(|volatile| &volatile.voting),
    ));
    all.extend(changed(
        before.volatile.map(|volatile| &volatile.unacknowledged),
        after.volatile.map(|volatile| &volatile.unacknowledged),
    ));
    let instance = |transaction| OneTransaction { node, transaction };
    all.into_iter().map(instance).collect()
}

fn ids(node: NodeId, state: &StateRef<'_, Commit>) -> Ids {
    Ids {
        node,
        incarnation: state.durable.incarnation,
        next: state.volatile.map(|volatile| volatile.next),
    }
}

fn named(message: &Message) -> Transaction {
    match *message {
        Message::Prepare { transaction, .. }
        | Message::Vote { transaction, .. }
        | Message::Decision { transaction, .. }
        | Message::Acknowledge { transaction }
        | Message::Inquire { transaction } => transaction,
    }
}

/// Adds a fact for each of some nodes.
fn facts(view: &mut View<'_>, name: &str, nodes: NodeSet) {
    for node in nodes {
        view.fact(name, node);
    }
}

/// Adds the participants that the coordinator remembers.
fn asked(view: &mut View<'_>, participants: NodeSet) {
    for participant in participants {
        view.local("asked", participant);
        view.fact("participant", participant);
    }
}

impl OneTransaction {
    fn coordinator(&self, state: &StateRef<'_, Commit>, view: &mut View<'_>) {
        let id = &self.transaction;
        if ids(self.node, state).is_used(*id) {
            view.local("begun", ());
        }
        if let Some(voting) = state.volatile.and_then(|volatile| volatile.voting.get(id)) {
            view.local("counting", ());
            asked(view, voting.participants());
            facts(view, "voted_yes", voting.yes);
        }
        if let Some(others) = state.durable.commits.get(id) {
            view.local("has_record", ());
            view.fact("outcome_commit", ());
            asked(view, *others);
            // The record leaves out the coordinator, which is a participant if it has a branch (its
            // own part of the transaction).
            if state.durable.branches.known.contains_key(id) {
                asked(view, self.node.into());
            }
            if let Some(missing) = state
                .volatile
                .and_then(|volatile| volatile.unacknowledged.get(id))
            {
                facts(view, "committed", others.difference(*missing));
            }
        }
    }

    fn participant(&self, branch: &Branch, view: &mut View<'_>) {
        view.fact("participant", self.node);
        match branch {
            Branch::Prepared { participants, .. } => {
                view.local("in_doubt", ());
                view.fact("voted_yes", self.node);
                facts(view, "participant", *participants);
            }
            Branch::Committed => {
                view.local("finished", ());
                view.fact("voted_yes", self.node);
                view.fact("outcome_commit", ());
                view.fact("committed", self.node);
            }
            Branch::Aborted => {
                view.local("finished", ());
                view.fact("aborted", self.node);
            }
        }
    }
}

impl Abstraction for OneTransaction {
    type Machine = Commit;

    fn instance(&self) -> Value {
        hashed(&self.transaction)
    }

    fn state(&self, state: &StateRef<'_, Commit>, view: &mut View<'_>) {
        self.coordinator(state, view);
        if let Some(branch) = state.durable.branches.known.get(&self.transaction) {
            self.participant(branch, view);
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        if named(message) != self.transaction {
            return;
        }
        let coordinator = self.transaction.coordinator;
        // Every message to a node other than the coordinator says that its receiver takes part.
        if to != coordinator {
            view.fact("participant", to);
        }
        match message {
            Message::Prepare { participants, .. } => facts(view, "participant", *participants),
            Message::Vote { vote, .. } => match vote {
                Vote::Yes => view.fact("voted_yes", from),
                Vote::No => view.fact("aborted", from),
            },
            Message::Decision { outcome, .. } => match outcome {
                Outcome::Commit => view.fact("outcome_commit", ()),
                // The coordinator also says this of a commit that it has forgotten.
                Outcome::Abort if from == coordinator => view.fact("no_record", ()),
                Outcome::Abort => view.fact("aborted", from),
            },
            Message::Acknowledge { .. } => view.fact("committed", from),
            Message::Inquire { .. } => view.fact("participant", from),
        }
    }

    fn event(&self, event: &Event, step: &Step<'_, Commit>, view: &mut View<'_>) {
        if subject(event) != Some(self.transaction) {
            return;
        }
        match event {
            // The participants are the nodes that the client has named.
            Event::Begun { .. } => {
                if let Some(Call::Begin { branches, .. }) = step.call {
                    facts(view, "participant", branches.keys().copied().collect());
                }
            }
            Event::Voted { vote, .. } => match vote {
                Vote::Yes => view.fact("voted_yes", self.node),
                Vote::No => view.fact("aborted", self.node),
            },
            Event::Decided { outcome, .. } => match outcome {
                Outcome::Commit => view.fact("committed", self.node),
                Outcome::Abort => view.fact("aborted", self.node),
            },
            Event::Done { outcome, .. } => match outcome {
                Outcome::Commit => view.fact("outcome_commit", ()),
                Outcome::Abort => view.fact("outcome_abort", ()),
            },
            Event::TimedOut { .. } | Event::Value { .. } | Event::Refused { .. } => {}
        }
    }

    fn function(&self, name: &str, _: &[Value]) -> Option<Value> {
        (name == "coordinator").then(|| self.transaction.coordinator.value())
    }
}
