//! One member of each kind gets the same state and the same message. Both must reach the same term,
//! vote, log, commit index and role, and give the same answer.
//!
//! The tests are exhaustive over small states and messages. Each intended difference is a [`Case`]
//! of its own, which pins the behaviour of both.

use std::collections::BTreeMap;

use crate::member::command;
use crate::translation::AnyMessage;
use crate::{Bug, Kind, Member, MemberState, Settings};
use quorate_machine::NodeId;
use quorate_protocols::consensus::raft::{Entry, Flow, Index, Message, Position, Term};

mod requests;
mod responses;

use requests::{candidates, leaders};
use responses::{acknowledgements, answers, conflicts, gaps, votes};

const TERMS: u64 = 3;
const ENTRIES: u64 = 3;
const ME: NodeId = NodeId(0);
const SENDER: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

const THREE: Settings = Settings {
    members: 3,
    flow: Flow::StopAndWait,
    batch: 2,
};

/// The result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Case {
    /// The message is of an earlier term: both ignore it.
    Stale,
    Votes,
    /// Neither votes. Theirs refuses; ours does not answer, as nobody acts on a refusal.
    Refuses,
    /// The member follows the leader of this term, and has not voted in it. Theirs refuses, as
    /// there is a leader; ours votes for an up-to-date log, which for the same reason elects
    /// nobody.
    Follows,
    /// The member leads this term, and another claims to: both ignore it.
    Leads,
    /// The previous entry is not in the log. Both reject, with `our_hint` and `their_hint`.
    Conflicts,
    /// Both have all the entries already.
    Has,
    Appends,
    /// Both drop what conflicts, and append.
    Truncates,
    /// The entries begin before the commit index. Theirs only reports its commit index; ours skips
    /// the committed entries and appends the rest.
    BeginsBefore,
    /// The entries also end at or before the commit index. Theirs reports its commit index; ours
    /// acknowledges them.
    EndsBefore,
    /// The entries contradict committed ones, which no leader sends. Theirs reports its commit
    /// index; ours does not answer, or reports a conflict.
    Contradicts,
    /// An entry has a later term than its message, which no leader sends. Ours ignores the message;
    /// theirs does not check.
    Malformed,
    /// A response of a future term, which nobody sends. Ours ignores it; theirs adopts the term.
    FromTheFuture,
    Commits,
    /// Both go back to the same index.
    GoesBack,
    /// A pipelined message is missing. Ours goes back to the hint; theirs further, to its match
    /// index.
    Gap,
    Elected,
    /// Both reach the same state, and no other case applies.
    Same,
}

type Cases = BTreeMap<Case, u32>;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Outcome {
    seen: MemberState,
    answers: Vec<(NodeId, Message)>,
}

impl Outcome {
    fn of(seen: &MemberState, answer: Option<Message>) -> Self {
        let seen = seen.clone();
        let answers = answer.into_iter().map(|answer| (SENDER, answer)).collect();
        Self { seen, answers }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Follower,
    /// A follower that knows the leader of its term.
    Following,
    Candidate,
    Leader,
}

struct Pair {
    members: [Box<dyn Member>; 2],
}

impl Pair {
    fn at(settings: Settings, seen: &MemberState, bug: Option<Bug>) -> Self {
        let members = [Kind::Ours, Kind::Theirs].map(|kind| kind.member(ME, settings, bug, seen));
        Self { members }
    }

    fn with_role(role: Role, seen: &MemberState, bug: Option<Bug>) -> Self {
        let mut pair = Self::at(THREE, seen, bug);
        match role {
            Role::Follower => {}
            Role::Following => {
                let nothing = (Position::default(), Vec::new());
                pair.receive(OTHER, &append(seen.term, nothing, 0));
            }
            Role::Candidate => pair.campaign(),
            Role::Leader => {
                pair.campaign();
                let term = Term(seen.term.0 + 1);
                pair.receive(OTHER, &Message::Vote { term });
            }
        }
        pair
    }

    fn campaign(&mut self) {
        for member in &mut self.members {
            member.campaign();
        }
    }

    fn propose(&mut self, serial: u64) {
        for member in &mut self.members {
            member.propose(&command(serial));
        }
    }

    fn receive(&mut self, from: NodeId, message: &Message) -> [Outcome; 2] {
        self.members.each_mut().map(|member| {
            let effects = member.receive(from, AnyMessage::Ours(message.clone()));
            let answers = effects.sent.into_iter();
            Outcome {
                answers: answers
                    .map(|(to, message)| (to, message.into_ours()))
                    .collect(),
                seen: member.seen(),
            }
        })
    }

    /// The state of both, which must be equal.
    fn seen(&self) -> Result<MemberState, String> {
        let [ours, theirs] = self.members.each_ref().map(|member| member.seen());
        same(&ours, &theirs)?;
        Ok(ours)
    }
}

fn same<T: PartialEq + std::fmt::Debug>(one: &T, other: &T) -> Result<(), String> {
    if one == other {
        return Ok(());
    }
    Err(format!("{one:?}, and not {other:?}"))
}

fn append(term: Term, (previous, entries): (Position, Vec<Entry>), commit: u64) -> Message {
    Message::AppendEntries {
        term,
        previous,
        entries,
        commit: Index(commit),
        round: 0,
    }
}

/// All logs of up to `ENTRIES` entries with terms up to `term`. Index and term determine the
/// command.
fn logs(term: u64) -> Vec<Vec<Entry>> {
    let mut all = vec![Vec::new()];
    let mut last: Vec<Vec<Entry>> = all.clone();
    for index in 1..=ENTRIES {
        let longer = last.iter().flat_map(|log| {
            let least = log.last().map_or(1, |entry| entry.term.0);
            (least..=term).map(move |term| {
                let command = command(10 * index + term);
                let term = Term(term);
                [log.clone(), vec![Entry { term, command }]].concat()
            })
        });
        last = longer.collect();
        all.extend(last.iter().cloned());
    }
    all
}

/// All states of a follower whose vote is one of `votes`.
fn followers(votes: &[Option<NodeId>]) -> Vec<MemberState> {
    let mut all = Vec::new();
    for term in 0..=TERMS {
        for log in logs(term) {
            for vote in votes.iter().filter(|vote| 0 < term || vote.is_none()) {
                let states = (0..=log.len() as u64).map(|commit| MemberState {
                    term: Term(term),
                    vote: *vote,
                    log: log.clone(),
                    commit,
                    leads: false,
                });
                all.extend(states);
            }
        }
    }
    all
}

fn position(log: &[Entry], index: u64) -> Option<Position> {
    let term = match index.checked_sub(1) {
        None => Term(0),
        Some(at) => log.get(usize::try_from(at).ok()?)?.term,
    };
    let index = Index(index);
    Some(Position { term, index })
}

fn end(log: &[Entry]) -> Position {
    position(log, log.len() as u64).expect("a log has an end")
}

/// The state after a message of this term.
fn adopted(mut before: MemberState, term: Term) -> MemberState {
    if before.term < term {
        before.term = term;
        before.vote = None;
        before.leads = false;
    }
    before
}

fn tally(cases: &mut Cases, case: Case) {
    *cases.entry(case).or_default() += 1;
}

fn found(cases: Result<Cases, String>) -> Cases {
    cases.unwrap_or_else(|mismatch| panic!("{mismatch}"))
}

#[test]
fn both_answer_a_candidate_alike() {
    let cases = [
        (Case::Stale, 34_000),
        (Case::Votes, 15_490),
        (Case::Refuses, 33_610),
        (Case::Follows, 1_050),
    ];
    assert_eq!(found(candidates(None)), Cases::from(cases));
}

#[test]
fn both_answer_a_leader_alike() {
    let cases = [
        (Case::Stale, 191_250),
        (Case::Leads, 22_525),
        (Case::Conflicts, 45_327),
        (Case::Has, 11_788),
        (Case::Appends, 9_800),
        (Case::Truncates, 22_114),
        (Case::BeginsBefore, 10_301),
        (Case::EndsBefore, 7_244),
        (Case::Contradicts, 44_354),
        (Case::Malformed, 15_997),
    ];
    assert_eq!(found(leaders(None)), Cases::from(cases));
}

#[test]
fn both_commit_what_a_majority_has() {
    let cases = [(Case::Commits, 2_256), (Case::Same, 12_690)];
    assert_eq!(found(acknowledgements(None)), Cases::from(cases));
}

#[test]
fn both_go_back_to_the_same_place() {
    let cases = [(Case::GoesBack, 310), (Case::Same, 400)];
    assert_eq!(found(conflicts(None)), Cases::from(cases));
}

#[test]
fn both_go_back_where_something_is_missing() {
    let cases = [(Case::GoesBack, 30), (Case::Gap, 15)];
    assert_eq!(found(gaps(None)), Cases::from(cases));
}

#[test]
fn both_lead_by_the_same_votes() {
    let cases = [(Case::Elected, 567), (Case::Same, 1_833)];
    assert_eq!(found(votes(None)), Cases::from(cases));
}

#[test]
fn both_know_which_answers_are_theirs() {
    let cases = [(Case::FromTheFuture, 954), (Case::Same, 2_806)];
    assert_eq!(found(answers(None)), Cases::from(cases));
}

#[test]
fn every_bug_differs() {
    type Compare = fn(Option<Bug>) -> Result<Cases, String>;
    let bug: [(Bug, Compare); 11] = [
        (Bug::VotesTwice, candidates),
        (Bug::VotesForAnyLog, candidates),
        (Bug::NoConsistencyCheck, leaders),
        (Bug::AcknowledgesWithoutAppending, leaders),
        (Bug::CommitsItsTail, leaders),
        (Bug::NeverAcknowledges, leaders),
        (Bug::MatchIndexOffByOne, acknowledgements),
        (Bug::GoesBackTooFar, conflicts),
        (Bug::GoesBackTooFar, gaps),
        (Bug::CountsLateVotes, votes),
        (Bug::IgnoresLaterTerm, answers),
    ];
    for (bug, compare) in bug {
        assert!(compare(Some(bug)).is_err(), "{bug:?}");
    }
}
