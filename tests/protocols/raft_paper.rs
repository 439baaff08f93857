//! Raft as in its paper: the contract of every machine, whatever arrives.

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_checker::contract;
use quorate_machine::protocol::{Member, Numbered};
use quorate_machine::{NodeId, NodeSet};
use quorate_papers::raft::{Command, Entry, Index, Message, Raft, Term, Timer};

use crate::harness::{any_move, any_of, call_id, node};

fn term() -> impl Strategy<Value = Term> {
    prop_oneof![60 => 0..4_u64, 1 => Just(Term::MAX)]
}

fn index() -> impl Strategy<Value = Index> {
    prop_oneof![9 => 0..4_usize, 1 => Just(Index::MAX)]
}

fn command() -> impl Strategy<Value = Command> {
    any_of!(Command::Set(Just('x'), 0..3_u64), Command::Get(Just('x')))
}

fn message() -> impl Strategy<Value = Message> {
    any_of!(
        Message::RequestVote {
            term,
            last_log_index: index(),
            last_log_term: term(),
        },
        Message::RequestVoteResult {
            term,
            vote_granted: any::<bool>(),
        },
        Message::AppendEntries {
            term,
            prev_log_index: index(),
            prev_log_term: term(),
            entries: vec(any_of!(Entry { term, command }), 0..3),
            leader_commit: index(),
        },
        Message::AppendEntriesResult {
            term,
            success: any::<bool>(),
            index,
        },
    )
}

proptest! {
    #[test]
    fn the_raft_of_the_paper_obeys_the_laws(
        id in 0..3_u64,
        count in 1..6_usize,
        moves in vec(
            any_move(
                [8, 40, 4],
                any_of!(Numbered(call_id(), command())),
                node(),
                message(),
                any_of!(Timer::Election, Timer::Heartbeat),
            ),
            0..80,
        ),
    ) {
        contract::check(&Member::new(Raft, NodeId(id), NodeSet::first(count)), moves);
    }
}
