//! Paxos Commit: the contract of every machine, and the rules of an acceptor.

use quorate_machine::{NodeId, NodeSet, Quorums};
use quorate_protocols::commit::paxos_commit::{
    Acceptance, Ballot, Message, PaxosCommit, Timeouts, Timer, Values,
};
use quorate_protocols::commit::two_phase_commit::Outcome;

use crate::atomic_commit::{call, some_writes, transaction};
use crate::prelude::*;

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
            voting_max: 4,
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
}
