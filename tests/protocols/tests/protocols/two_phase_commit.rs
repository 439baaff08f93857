//! Two-phase commit: the contract of every machine, and the number of states of the specification.

use quorate_machine::{NodeId, NodeSet};
use quorate_models::commit::two_phase_commit::specification::TransactionCommit;
use quorate_protocols::commit::two_phase_commit::{Commit, Message, Outcome, Timer, Vote};
use stateright::{Checker as _, Model as _};

use crate::atomic_commit::{call, some_writes, transaction};
use crate::prelude::*;

/// TLC finds 34 states for three participants.
#[test]
fn the_specification_has_the_states_that_tlc_counts() {
    assert_eq!(TransactionCommit(3).states(), 34);
    for participants in 1..=6 {
        let specification = TransactionCommit(participants);
        let checker = specification.checker().spawn_bfs().join();
        checker.assert_properties();
        assert_eq!(checker.unique_state_count(), specification.states());
    }
}

fn outcome() -> impl Strategy<Value = Outcome> {
    any_of! { Outcome::Commit, Outcome::Abort }
}

fn message() -> impl Strategy<Value = Message> {
    let votes = any_of! { Vote::Yes, Vote::No };
    let participants = vec(node(), 0..4).prop_map(NodeSet::from_iter);
    any_of! {
        Message::Prepare { transaction, participants: participants, writes: some_writes() },
        Message::Vote { transaction, vote: votes },
        Message::Decision { transaction, outcome },
        Message::Acknowledge { transaction },
        Message::Inquire { transaction },
    }
}

fn timer() -> impl Strategy<Value = Timer> {
    any_of! {
        Timer::Retry(transaction()),
        Timer::TimeOut(transaction()),
        Timer::Inquire(transaction()),
    }
}

fn one_move() -> impl Strategy<Value = Move<Commit>> {
    any_move([3, 12, 2], call(), node(), message(), timer())
}

proptest! {
    #[test]
    fn the_contract_of_every_machine_holds(
        me in 0..4_u64,
        members in 1..4_usize,
        moves in vec(one_move(), 0..80),
    ) {
        let members = NodeSet::first(members);
        let machine = Commit { voting_max: 4, ..Commit::new(NodeId(me), members) };
        contract::check(&machine, moves);
    }
}
