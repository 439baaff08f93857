//! The meaning of the states, messages and events of [`PaxosCommit`] in `paxos-commit.spec`.
//!
//! The specification is about one transaction, so each transaction is an instance of its own.

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::Quorums;
use quorate_protocols::commit::paxos_commit::{
    Acceptance, Ballot, Leading, Message, PaxosCommit, Phase, Values,
};
use quorate_protocols::commit::two_phase_commit::{
    Branch, Call, Event, Outcome, Transaction, Vote,
};
use quorate_prover::{
    Abstraction, Argument, Quorum, Refinement, Value, View, auxiliary, encoded, hashed, pair,
};
pub use quorate_specs::PAXOS_COMMIT as SPECIFICATION;

use crate::commit::two_phase_commit::transactions::{Ids, changed, mentioned, subject};
use crate::common::prelude::*;

const YES: Value = 1;
const NO: Value = 0;

/// The number of incarnations that the value of a ballot has room for.
const INCARNATIONS: Value = 1_000_000;

/// Returns the refinement check, which tests each step of [`PaxosCommit`] against
/// [`SPECIFICATION`].
pub fn refinement() -> Refinement<OneTransaction> {
    Refinement::new(&SPECIFICATION, instances).allow_untaken_actions()
}

/// One transaction, as one node sees it.
#[derive(Debug, Hash)]
pub struct OneTransaction {
    node: NodeId,
    transaction: Transaction,
    members: NodeSet,
    acceptors: Quorums,
}

/// One instance for each transaction that the step mentions, or whose state it changes.
fn instances(step: &Step<'_, PaxosCommit>) -> Vec<OneTransaction> {
    let (node, before, after) = (step.node, &step.before, &step.after);
    let mut all = mentioned(step, named, [ids(node, before), ids(node, after)]);
    all.extend(changed(
        Some(&before.durable.branches.known),
        Some(&after.durable.branches.known),
    ));
    all.extend(changed(
        Some(&before.durable.acceptances),
        Some(&after.durable.acceptances),
    ));
    all.extend(changed(
        before.volatile.map(|volatile| &volatile.pending),
        after.volatile.map(|volatile| &volatile.pending),
    ));
    all.extend(changed(
        before.volatile.map(|volatile| &volatile.leading),
        after.volatile.map(|volatile| &volatile.leading),
    ));
    let instance = |transaction| OneTransaction {
        node,
        transaction,
        members: step.machine.members,
        acceptors: step.machine.acceptors,
    };
    all.into_iter().map(instance).collect()
}

fn ids(node: NodeId, state: &StateRef<'_, PaxosCommit>) -> Ids {
    Ids {
        node,
        incarnation: state.durable.incarnation,
        next: state.volatile.map(|volatile| volatile.next),
    }
}

fn named(message: &Message) -> Transaction {
    match *message {
        Message::Prepare { transaction, .. }
        | Message::Phase1a { transaction, .. }
        | Message::Phase1b { transaction, .. }
        | Message::Phase2a { transaction, .. }
        | Message::Phase2b { transaction, .. }
        | Message::Overtaken { transaction, .. }
        | Message::Decision { transaction, .. } => transaction,
    }
}

/// The value of a ballot. Values are ordered as ballots are: by round, leader and incarnation.
fn rank(ballot: Ballot) -> Value {
    match ballot {
        Ballot::Zero => 0,
        Ballot::Led {
            round,
            leader,
            incarnation,
        } => {
            let value = pair(round, owner(leader.value(), incarnation.into()));
            encoded("ballot", value, &ballot)
        }
    }
}

/// The part of a ballot's value that names its owner.
fn owner(leader: Value, incarnation: Value) -> u64 {
    assert!(incarnation < INCARNATIONS, "too many restarts");
    u64::try_from(leader * INCARNATIONS + incarnation).expect("a node's id is small")
}

/// The value of a set of nodes, with one bit for each node.
fn group(nodes: NodeSet) -> Value {
    let bits = nodes.iter().map(|node| 1_u128 << node.0).sum();
    encoded("group", bits, &nodes)
}

/// Each Paxos instance (there is one per participant) that has a value, with that value.
fn votes(values: Values) -> impl Iterator<Item = (NodeId, Value)> {
    let yes = encoded("vote", YES, &Vote::Yes);
    let no = encoded("vote", NO, &Vote::No);
    let prepared = values.prepared.iter().map(move |instance| (instance, yes));
    prepared.chain(values.aborted.iter().map(move |instance| (instance, no)))
}

fn proposed(view: &mut View<'_>, ballot: Ballot, values: Values) {
    for (instance, vote) in votes(values) {
        view.fact("proposal", (rank(ballot), instance, vote));
    }
}

fn accepted(view: &mut View<'_>, acceptor: NodeId, ballot: Ballot, values: Values) {
    for (instance, vote) in votes(values) {
        view.fact("accepted", (acceptor, rank(ballot), instance, vote));
    }
}

fn outcome_is(view: &mut View<'_>, outcome: Outcome) {
    match outcome {
        Outcome::Commit => view.fact("outcome_commit", ()),
        Outcome::Abort => view.fact("outcome_abort", ()),
    }
}

/// Adds what these acceptors have reported with their promises, in each of these instances.
/// `report` holds the promised ballot, and the latest values that any of the acceptors had.
fn reported(view: &mut View<'_>, acceptors: NodeSet, instances: NodeSet, report: Acceptance) {
    proposed(view, report.accepted, report.values);
    let promised = rank(report.promised);
    for acceptor in acceptors {
        for instance in instances {
            if report.values.instances().contains(instance) {
                let highest = rank(report.accepted);
                view.fact("reports", (acceptor, promised, instance, highest));
            } else {
                view.fact(
                    "reports",
                    (acceptor, promised, instance, rank(Ballot::Zero)),
                );
                view.fact("reports_none", (acceptor, promised, instance));
            }
        }
    }
}

fn leader(leading: &Leading, view: &mut View<'_>) {
    view.local("leading", rank(leading.ballot));
    view.fact("participants", group(leading.participants));
    match &leading.phase {
        Phase::One {
            answered,
            accepted,
            values,
        } => {
            for instance in leading.participants {
                view.local("open", instance);
            }
            let report = Acceptance {
                promised: leading.ballot,
                accepted: *accepted,
                values: *values,
            };
            reported(view, *answered, leading.participants, report);
        }
        Phase::Two {
            values,
            accepted: answers,
        } => {
            proposed(view, leading.ballot, *values);
            for (acceptor, values) in answers {
                accepted(view, *acceptor, leading.ballot, *values);
            }
        }
        Phase::Overtaken { .. } => {}
    }
}

impl OneTransaction {
    fn participant(&self, branch: &Branch, view: &mut View<'_>) {
        view.local("voted", ());
        match branch {
            Branch::Prepared { participants, .. } => {
                view.fact("participants", group(*participants));
                proposed(view, Ballot::Zero, Values::vote(self.node, Vote::Yes));
            }
            Branch::Committed => {
                view.fact("committed", self.node);
                outcome_is(view, Outcome::Commit);
            }
            Branch::Aborted => {
                view.fact("aborted", self.node);
                outcome_is(view, Outcome::Abort);
            }
        }
    }

    fn acceptor(&self, acceptance: Acceptance, view: &mut View<'_>) {
        view.local("promised", rank(acceptance.promised));
        for instance in acceptance.values.instances() {
            view.local("holds", instance);
            view.local("last", (instance, rank(acceptance.accepted)));
        }
        proposed(view, acceptance.accepted, acceptance.values);
        accepted(view, self.node, acceptance.accepted, acceptance.values);
    }

    /// The smallest sets of acceptors that the implementation accepts as a quorum. Only their size
    /// counts.
    fn threshold(&self, is_enough: fn(&Quorums, NodeSet) -> bool) -> Option<Quorum> {
        let all = self.acceptors.members();
        let suffices = |size: &usize| is_enough(&self.acceptors, all.iter().take(*size).collect());
        let size = (0..=all.len()).find(suffices)?;
        Some(Quorum::at_least(size, all))
    }
}

impl Abstraction for OneTransaction {
    type Machine = PaxosCommit;

    fn instance(&self) -> Value {
        hashed(&self.transaction)
    }

    fn state(&self, state: &StateRef<'_, PaxosCommit>, view: &mut View<'_>) {
        let id = &self.transaction;
        // Each incarnation has ended in a crash, except the one that runs.
        let running = u64::from(state.volatile.is_some());
        let crashes = state.durable.incarnation - running;
        view.local("crashes", auxiliary("count", crashes.into()));
        let is_used = ids(self.node, state).is_used(*id);
        if is_used {
            view.local("id_used", ());
        }
        if let Some(pending) = state.volatile.and_then(|volatile| volatile.pending.get(id)) {
            view.fact("participants", group(pending.participants()));
        }
        if let Some(acceptance) = state.durable.acceptances.get(id) {
            self.acceptor(*acceptance, view);
        }
        let branch = state.durable.branches.known.get(id);
        if let Some(branch) = branch {
            self.participant(branch, view);
        }
        // Two kinds of node have no reason to begin leading again: a participant that knows the
        // outcome, and a coordinator that takes no part.
        let is_done = match branch {
            Some(Branch::Prepared { .. }) => false,
            Some(Branch::Committed | Branch::Aborted) => true,
            None => is_used,
        };
        match state.volatile.and_then(|volatile| volatile.leading.get(id)) {
            Some(leading) => leader(leading, view),
            None if is_done => view.local("retired", ()),
            None => {}
        }
    }

    fn message(&self, from: NodeId, _: NodeId, message: &Message, view: &mut View<'_>) {
        if named(message) != self.transaction {
            return;
        }
        match *message {
            Message::Prepare { participants, .. } => view.fact("participants", group(participants)),
            // An acceptor may promise any ballot, and a leader may give up at any time.
            Message::Phase1a { .. } | Message::Overtaken { .. } => {}
            Message::Phase1b {
                ballot,
                accepted,
                values,
                ..
            } => {
                let report = Acceptance {
                    promised: ballot,
                    accepted,
                    values,
                };
                reported(view, from.into(), self.members, report);
            }
            Message::Phase2a { ballot, values, .. } => proposed(view, ballot, values),
            Message::Phase2b { ballot, values, .. } => accepted(view, from, ballot, values),
            Message::Decision { outcome, .. } => outcome_is(view, outcome),
        }
    }

    fn event(&self, event: &Event, step: &Step<'_, PaxosCommit>, view: &mut View<'_>) {
        if subject(event) != Some(self.transaction) {
            return;
        }
        match *event {
            // The participants are the nodes that the client has named.
            Event::Begun { .. } => {
                if let Some(Call::Begin { branches, .. }) = step.call {
                    view.fact("participants", group(branches.keys().copied().collect()));
                }
            }
            Event::Voted { vote, .. } => {
                proposed(view, Ballot::Zero, Values::vote(self.node, vote));
            }
            Event::Decided { outcome, .. } => match outcome {
                Outcome::Commit => view.fact("committed", self.node),
                Outcome::Abort => view.fact("aborted", self.node),
            },
            Event::Done { outcome, .. } => outcome_is(view, outcome),
            Event::TimedOut { .. } | Event::Value { .. } | Event::Refused { .. } => {}
        }
    }

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        match name {
            "phase_one" => self.threshold(Quorums::can_read),
            "phase_two" => self.threshold(Quorums::can_write),
            _ => None,
        }
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        match (name, arguments) {
            ("member", &[node, group]) => Some((group >> node) & 1 == 1),
            ("owns", &[node, crashes, ballot]) => {
                Some(ballot & Value::from(u64::MAX) == owner(node, crashes + 1).into())
            }
            _ => None,
        }
    }

    fn function(&self, name: &str, _: &[Value]) -> Option<Value> {
        match name {
            "coordinator" => Some(self.transaction.coordinator.value()),
            "yes" => Some(YES),
            "no" => Some(NO),
            _ => None,
        }
    }
}
