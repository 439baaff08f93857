//! Paxos Commit: the contract of every machine, and the values that it is made of.

use std::collections::HashSet;

use quorate_machine::{Input, Map, NodeId, NodeSet, Quorums, boot, step};
use quorate_protocols::commit::paxos_commit::{
    Acceptance, Ballot, Durable, Leading, Message, PaxosCommit, Phase, Timeouts, Timer, Values,
};
use quorate_protocols::commit::two_phase_commit::{Outcome, Transaction, Vote};

use crate::atomic_commit::{call, some_writes, transaction};
use crate::prelude::*;

fn led(round: u64, leader: u64, incarnation: u64) -> Ballot {
    Ballot::Led {
        round,
        leader: NodeId(leader),
        incarnation,
    }
}

/// Neither two leaders of one round nor two incarnations of a leader share a ballot.
#[test]
fn no_ballot_follows_the_last_round() {
    let me = NodeId(0);
    let members = NodeSet::first(3);
    let acceptors = Quorums::majority(members).expect("there are members");
    let machine = PaxosCommit {
        me,
        members,
        acceptors,
        timeouts: Timeouts::DEFAULT,
    };
    let transaction = Transaction {
        coordinator: me,
        incarnation: 1,
        number: 0,
    };
    for (round, next) in [(u64::MAX - 1, u64::MAX), (u64::MAX, 1)] {
        let mut state = boot(&machine, Durable::default()).state;
        let leading = Leading {
            phase: Phase::Overtaken { round },
            ..Leading::phase_1(members, led(1, 0, 1))
        };
        state.volatile.leading.insert(transaction, leading);
        let state = step(&machine, state, Input::Timer(Timer::Lead(transaction))).state;
        assert_eq!(
            state.volatile.leading.get(&transaction).map(|it| it.ballot),
            Some(led(next, 0, 1))
        );
    }
}

#[test]
fn ballots_are_ordered_by_round_and_distinct() {
    let ballots = [
        Ballot::Zero,
        led(1, 0, 2),
        led(1, 1, 1),
        led(1, 1, 2),
        led(2, 0, 1),
    ];
    assert!(ballots.is_sorted());
    assert!(ballots.iter().collect::<HashSet<_>>().len() == ballots.len());
}

#[test]
fn a_leader_proposes_what_was_accepted_last_and_aborts_where_nothing_was() {
    let quorums = Quorums::majority(NodeSet::first(3)).expect("there are members");
    let mut leading = Leading::phase_1(NodeSet::first(3), led(3, 0, 1));
    let prepared = Values::vote(NodeId(0), Vote::Yes);
    let aborted = Values::vote(NodeId(1), Vote::No);
    assert_eq!(
        leading.promised(&quorums, NodeId(2), Ballot::Zero, aborted),
        None,
        "one of three is no majority"
    );
    assert_eq!(
        leading.promised(&quorums, NodeId(2), Ballot::Zero, aborted),
        None,
        "nor is one that answers twice"
    );
    let proposed = leading.promised(&quorums, NodeId(1), led(1, 1, 1), prepared);
    let proposed = proposed.expect("two of three are a majority");
    assert_eq!(proposed.prepared, NodeSet::first(1));
    assert_eq!(proposed.instances(), NodeSet::first(3));
}

fn nodes() -> impl Strategy<Value = NodeSet> {
    vec(node(), 0..4).prop_map(NodeSet::from_iter)
}

fn ballot() -> impl Strategy<Value = Ballot> {
    let round = prop_oneof![8 => 1..4_u64, 1 => Just(u64::MAX)];
    let led = any_of! { Ballot::Led { round: round, leader: node(), incarnation: 0..3_u64 } };
    prop_oneof![2 => Just(Ballot::Zero), 5 => led]
}

fn values() -> impl Strategy<Value = Values> {
    any_of! { Values { prepared: nodes(), aborted: nodes() } }
}

fn message() -> impl Strategy<Value = Message> {
    let outcomes = any_of! { Outcome::Commit, Outcome::Abort };
    any_of! {
        Message::Prepare { transaction, participants: nodes(), writes: some_writes() },
        Message::Phase1a { transaction, ballot },
        Message::Phase1b { transaction, ballot, accepted: ballot(), values },
        Message::Phase2a { transaction, participants: nodes(), ballot, values },
        Message::Phase2b { transaction, ballot, values },
        Message::Overtaken { transaction, ballot, round: any::<u64>() },
        Message::Decision { transaction, participants: nodes(), outcome: outcomes },
    }
}

fn timer() -> impl Strategy<Value = Timer> {
    any_of! { Timer::Retry(transaction()), Timer::Lead(transaction()) }
}

fn one_move() -> impl Strategy<Value = Move<PaxosCommit>> {
    any_move([3, 12, 3], call(), node(), message(), timer())
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(
        me in 0..4_u64,
        members in 1..4_usize,
        acceptors in 1..4_usize,
        moves in vec(one_move(), 0..80),
    ) {
        let acceptors = NodeSet::first(acceptors);
        let machine = PaxosCommit {
            me: NodeId(me),
            members: NodeSet::first(members),
            acceptors: Quorums::majority(acceptors).expect("there are acceptors"),
            timeouts: Timeouts::DEFAULT,
        };
        contract::check(&machine, moves);
    }

    /// Promises only rise, and within one ballot values are only added.
    #[test]
    fn an_acceptor_takes_nothing_back(steps in vec((any::<bool>(), ballot(), values()), 0..20)) {
        let mut one = Acceptance::default();
        for (asks, ballot, values) in steps {
            let before = one;
            let agreed = if asks { one.promise(ballot) } else { one.accept(ballot, values) };
            prop_assert_eq!(agreed, before.promised <= ballot);
            prop_assert!(before.promised <= one.promised && before.accepted <= one.accepted);
            prop_assert!(one.accepted <= one.promised);
            if one.accepted == Ballot::Zero {
                prop_assert!(before.values.prepared.is_subset(one.values.prepared));
                prop_assert!(before.values.aborted.is_subset(one.values.aborted));
            }
            prop_assert!(agreed || one == before);
        }
    }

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
