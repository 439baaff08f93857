//! The meaning of the paper's state and messages in the terms of `paxos.spec`.

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_machine::{NodeId, NodeSet};
use quorate_papers::paxos::{Message, Number, Paxos, Phase, Proposal};
use quorate_prover::{Abstraction, Quorum, Refinement, Value, View, encoded, pair};
pub use quorate_specs::PAXOS as SPECIFICATION;

/// Returns the check that each step of a process refines the specification.
pub(super) fn refinement() -> Refinement<Roles> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Member<Paxos>>| {
        [Roles {
            members: step.machine.members,
        }]
    })
    .allow_untaken_actions()
}

/// The abstraction of one process.
#[derive(Debug, Hash)]
pub(super) struct Roles {
    members: NodeSet,
}

/// A proposal number as a member of the sort `number`. All numbers of round 0 are its 0.
fn rank(number: Number) -> Value {
    if number.round == 0 {
        0
    } else {
        encoded("number", pair(number.round, number.proposer.0), &number)
    }
}

fn value_of(value: char) -> Value {
    encoded("value", value.into(), &value)
}

/// Adds that a proposal was made, if there is one. Returns its number, or 0.
fn add_proposal(proposal: Option<Proposal>, view: &mut View<'_>) -> Value {
    proposal.map_or(0, |Proposal { number, value }| {
        view.fact("proposal", (rank(number), value_of(value)));
        rank(number)
    })
}

impl Abstraction for Roles {
    type Machine = Member<Paxos>;

    fn state(&self, state: &StateRef<'_, Member<Paxos>>, view: &mut View<'_>) {
        let accepted = add_proposal(state.durable.accepted, view);
        view.local("promised", rank(state.durable.promised));
        view.local("accepted", accepted);

        let Some(proposer) = state.volatile else {
            return;
        };
        for wish in proposer.waiting.values() {
            view.fact("wanted", value_of(*wish));
        }
        match proposer.phase {
            Phase::Idle => {}
            Phase::Preparing {
                number,
                promised_by,
                highest,
            } => {
                view.local("preparing", rank(number));
                let highest = add_proposal(highest, view);
                for acceptor in promised_by {
                    view.fact("promise", (acceptor, rank(number), highest));
                }
            }
            Phase::Proposing {
                proposal,
                accepted_by,
            } => {
                let number = add_proposal(Some(proposal), view);
                for acceptor in accepted_by {
                    view.fact("vote", (acceptor, number));
                }
            }
            Phase::Learned(value) => view.fact("chosen", value_of(value)),
        }
    }

    fn message(&self, from: NodeId, _: NodeId, message: &Message, view: &mut View<'_>) {
        match *message {
            // It is always safe to promise, even if nobody has asked.
            Message::Prepare(_) => {}
            Message::Promise(number, accepted) => {
                let accepted = add_proposal(accepted, view);
                view.fact("promise", (from, rank(number), accepted));
            }
            Message::Accept(proposal) => _ = add_proposal(Some(proposal), view),
            Message::Accepted(number) => view.fact("vote", (from, rank(number))),
        }
    }

    fn event(
        &self,
        event: &Numbered<Answer<char>>,
        _: &Step<'_, Member<Paxos>>,
        view: &mut View<'_>,
    ) {
        if let Answer::Reply(value) = event.1 {
            view.fact("chosen", value_of(value));
        }
    }

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        (name == "majority").then(|| Quorum::at_least(self.members.majority(), self.members))
    }

    /// Undoes [`rank`].
    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        (name == "proposer").then(|| arguments[0] & Value::from(u64::MAX))
    }
}
