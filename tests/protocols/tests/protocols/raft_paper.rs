//! Raft as in its paper: the contract of every machine, whatever arrives, and logs that are longer
//! than those of the models.

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_checker::contract;
use quorate_machine::protocol::{Member, Numbered};
use quorate_machine::{Input, NodeId, NodeSet, Output, boot, step};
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
        entries_max in 1..4_usize,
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
        let server = Member::new(Raft { entries_max }, NodeId(id), NodeSet::first(count));
        contract::check(&server, moves);
    }
}

#[test]
fn a_long_log_travels_in_bounded_requests_and_an_old_one_lowers_no_commit_index() {
    let raft = Raft::default();
    let [leader, follower] = [0, 1].map(|id| Member::new(raft, NodeId(id), NodeSet::first(2)));
    let mut states = [&leader, &follower].map(|machine| boot(machine, <_>::default()).state);
    // Takes a step of one server, and returns the message that it sends to the other.
    let mut run = |at: usize, input| {
        let stepped = step([&leader, &follower][at], states[at].clone(), input);
        states[at] = stepped.state;
        let outputs = stepped.sealed.persist(|_| Ok::<(), ()>(())).unwrap();
        let sent = outputs.into_iter().find_map(|output| match output {
            Output::Send { message, .. } => Some(message),
            Output::SetTimer(_) | Output::CancelTimer(_) | Output::Event(_) => None,
        });
        (sent, states[at].volatile.commit_index)
    };
    let from = |id, message: Option<Message>| Input::Message {
        from: NodeId(id),
        message: message.unwrap(),
    };
    let (request_vote, _) = run(0, Input::Timer(Timer::Election));
    let (vote, _) = run(1, from(0, request_vote));
    run(0, from(1, vote));
    let length = 3 * raft.entries_max;
    for id in 0..length as u64 {
        run(0, Input::Call(Numbered(id, Command::Set('x', id))));
    }
    let mut requests = Vec::new();
    let mut commit_index = 0;
    for _ in 0..4 {
        let (request, _) = run(0, Input::Timer(Timer::Heartbeat));
        let result;
        (result, commit_index) = run(1, from(0, request.clone()));
        run(0, from(1, result));
        requests.extend(request);
    }
    assert_eq!(commit_index, length);

    // A leader that has stepped back sends the first entries again, with a later commit index.
    let mut first = requests.remove(0);
    if let Message::AppendEntries {
        entries,
        leader_commit,
        ..
    } = &mut first
    {
        assert_eq!(entries.len(), raft.entries_max);
        *leader_commit = length + 1;
    }
    assert_eq!(run(1, from(0, Some(first))).1, length);
}
