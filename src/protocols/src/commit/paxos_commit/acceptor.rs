//! The acceptor: its promises and accepted values. A transaction has one *instance* of Paxos for
//! each participant, which chooses that participant's vote.

use core::fmt;

use serde::{Deserialize, Serialize};

use super::{Message, PaxosCommit};
use crate::commit::two_phase_commit::{Transaction, Vote};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

/// A Paxos ballot, which covers all instances of one transaction. The ballot's owner proposes at
/// most one value for each instance in it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Ballot {
    /// Ballot 0. In each instance, this ballot belongs to that instance's participant. No ballot is
    /// lower, so it needs no phase 1.
    #[default]
    Zero,
    /// A ballot above 0, which a leader begins with phase 1.
    Led {
        /// The round, from 1. Ballots are ordered by round first.
        round: u64,
        /// The node that owns the ballot.
        leader: NodeId,
        /// The number of times the leader has booted. A restarted leader has forgotten its
        /// proposals, so it must not reuse a ballot.
        incarnation: u64,
    },
}

impl Ballot {
    /// The round; 0 for ballot 0.
    pub fn round(self) -> u64 {
        match self {
            Self::Zero => 0,
            Self::Led { round, .. } => round,
        }
    }

    /// True if `node` owns this ballot and it is not ballot 0.
    pub(crate) fn is_led_by(self, node: NodeId) -> bool {
        match self {
            Self::Zero => false,
            Self::Led { leader, .. } => leader == node,
        }
    }
}

/// Prints a compact form without spaces, which keeps traces readable.
impl fmt::Debug for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Zero => write!(f, "0"),
            Self::Led {
                round,
                leader,
                incarnation,
            } => write!(f, "{round}@{leader}:{incarnation}"),
        }
    }
}

/// The values of the Paxos instances of one transaction. Each participant has one instance, which
/// is identified by the participant's node id.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Values {
    /// The instances with the value *prepared*.
    pub prepared: NodeSet,
    /// The instances with the value *aborted*.
    pub aborted: NodeSet,
}

impl Values {
    /// Returns values in which only the instance of `participant` is set, according to `vote`.
    pub fn vote(participant: NodeId, vote: Vote) -> Self {
        let own = NodeSet::from_iter([participant]);
        match vote {
            Vote::Yes => Self {
                prepared: own,
                aborted: NodeSet::EMPTY,
            },
            Vote::No => Self {
                prepared: NodeSet::EMPTY,
                aborted: own,
            },
        }
    }

    /// The instances with a value.
    pub fn instances(self) -> NodeSet {
        self.prepared.union(self.aborted)
    }

    /// True if no instance is both *prepared* and *aborted*. Correct nodes send only such values.
    pub fn is_sound(self) -> bool {
        self.prepared.is_disjoint(self.aborted)
    }

    /// Returns `self`, with the values of `other` added for instances that have no value in `self`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        let known = self.instances();
        Self {
            prepared: self.prepared.union(other.prepared.difference(known)),
            aborted: self.aborted.union(other.aborted.difference(known)),
        }
    }

    /// Returns a value for each of `participants`: its value in `self`, or *aborted* if it has
    /// none.
    #[must_use]
    pub fn or_aborted(self, participants: NodeSet) -> Self {
        let prepared = self.prepared.intersection(participants);
        Self {
            prepared,
            aborted: participants.difference(prepared),
        }
    }
}

/// An acceptor's durable state of one transaction.
///
/// One promise covers all instances, because a leader begins a ballot for all at once. One ballot
/// covers all accepted values, because a proposal above ballot 0 has a value for every instance.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Acceptance {
    /// The highest ballot promised. The acceptor rejects requests of lower ballots.
    pub promised: Ballot,
    /// The ballot in which `values` were accepted.
    pub accepted: Ballot,
    /// The values accepted last.
    pub values: Values,
}

impl Acceptance {
    /// Phase 1: promises to accept nothing below `ballot`. Returns false if a higher ballot is
    /// promised.
    pub fn promise(&mut self, ballot: Ballot) -> bool {
        if ballot < self.promised {
            return false;
        }
        self.promised = ballot;
        true
    }

    /// Phase 2: accepts a proposal. Returns false if a higher ballot is promised.
    pub fn accept(&mut self, ballot: Ballot, values: Values) -> bool {
        if !self.promise(ballot) {
            return false;
        }
        // In ballot 0 each participant proposes for its own instance, and a vote is final.
        self.values = match ballot {
            Ballot::Zero => self.values.or(values),
            Ballot::Led { .. } => values,
        };
        self.accepted = ballot;
        true
    }
}

impl PaxosCommit {
    /// Phase 1, at an acceptor.
    pub(super) fn on_phase_1a(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        transaction: Transaction,
        ballot: Ballot,
        out: &mut Outbox<Self>,
    ) {
        if !self.acceptors.contains(self.me) || !self.members.contains(from) {
            return; // Not an acceptor, or not from a member.
        }
        if !ballot.is_led_by(from) {
            return; // Only the owner begins a ballot.
        }
        let acceptances = &mut state.durable.acceptances;
        let acceptance = acceptances.entry_or_insert_with(transaction, Acceptance::default);
        let answer = if acceptance.promise(ballot) {
            Message::Phase1b {
                transaction,
                ballot,
                accepted: acceptance.accepted,
                values: acceptance.values,
            }
        } else {
            Message::Overtaken {
                transaction,
                ballot,
                round: acceptance.promised.round(),
            }
        };
        self.send(state, from, answer, out);
    }

    /// Phase 2, at an acceptor.
    pub(super) fn on_phase_2a(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        transaction: Transaction,
        participants: NodeSet,
        (ballot, values): (Ballot, Values),
        out: &mut Outbox<Self>,
    ) {
        if !self.acceptors.contains(self.me) || !self.members.contains(from) {
            return; // Not an acceptor, or not from a member.
        }
        let (leader, is_owner) = match ballot {
            // A participant proposes in its own instance, and the coordinator gets the answer.
            Ballot::Zero => {
                let own = values.instances() == NodeSet::from_iter([from]);
                (transaction.coordinator, own && participants.contains(from))
            }
            Ballot::Led { leader, .. } => {
                (leader, leader == from && values.instances() == participants)
            }
        };
        if !is_owner || !values.is_sound() {
            return; // No correct node proposes this.
        }
        let acceptances = &mut state.durable.acceptances;
        let acceptance = acceptances.entry_or_insert_with(transaction, Acceptance::default);
        let is_accepted = acceptance.accept(ballot, values);
        let Acceptance {
            promised, values, ..
        } = *acceptance;
        if is_accepted {
            // §4.2: one message answers for all instances. In ballot 0, the acceptor withholds that
            // message until it has every vote, or one no.
            let waits = values.instances() != participants && values.aborted.is_empty();
            if ballot != Ballot::Zero || !waits {
                let accepted = Message::Phase2b {
                    transaction,
                    ballot,
                    values,
                };
                self.send(state, leader, accepted, out);
            }
        } else if ballot != Ballot::Zero {
            let overtaken = Message::Overtaken {
                transaction,
                ballot,
                round: promised.round(),
            };
            self.send(state, leader, overtaken, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::collection::vec;
    use proptest::prelude::*;
    use quorate_machine::Map;

    use super::*;

    proptest! {
        #[test]
        fn the_order_of_votes_does_not_matter(votes in vec((0..6_u64, any::<bool>()), 0..8)) {
            let votes: Map<NodeId, bool> =
                votes.into_iter().map(|(id, yes)| (NodeId(id), yes)).collect();
            let vote = |(id, yes): (&NodeId, &bool)| {
                Values::vote(*id, if *yes { Vote::Yes } else { Vote::No })
            };
            let votes: Vec<Values> = votes.iter().map(vote).collect();
            let forwards = votes.iter().fold(Values::default(), |sum, one| sum.or(*one));
            let backwards = votes.iter().rev().fold(Values::default(), |sum, one| sum.or(*one));
            prop_assert_eq!(forwards, backwards);
            prop_assert!(forwards.is_sound());
            prop_assert_eq!(forwards.instances().len(), votes.len());
        }
    }
}
