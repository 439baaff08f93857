//! Seeded bugs of elections, replication, commands and reads.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::check::Check;
use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Machine as _, NodeId, NodeSet, Outbox, Output, State};
use quorate_protocols::consensus::raft::{
    Call, Durable, Event, Index, Leader, Leadership, Message, Position, Progress, Raft, Reply,
    Role, Term, Timer, Volatile, unchecked,
};

use super::history::ClientHistory;
use super::properties::{
    A_LEADER_COMMITS, ELECTION_SAFETY, FAIR_RUNS, LEADER_APPEND_ONLY, LEADER_COMPLETENESS,
    LINEARIZABLE, LOG_MATCHING, MATCH_INDEX, OWN_TERM, STATE_MACHINE_SAFETY, SURVIVES, is_leader,
};
use super::script::Op::{Get, Increment, Put, Retry};
use super::script::Script;
use super::{
    Cluster, DIVERGED, FIGURE_8, FOUR_TERMS, Model, NO_OPS, ONE_TERM, PAIR, READS, THREE, TWO_READ,
    fair_runs, model, reading_twice, serving,
};
use crate::common::prelude::with;

/// A seeded bug. The checks that [`checks`] returns describe each bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    HalfElects,
    VoteForgotten,
    TermForgotten,
    VoteCountedTwice,
    LateVoteCounted,
    VotesWithoutTheTerm,
    StepDownClearsVote,
    FollowingClearsVote,
    NoUpToDateCheck,
    LastTermAlone,
    VoteOutlivesItsTerm,
    PreVotesForAnyone,
    HalfCommits,
    LogForgotten,
    CountsOlderTerms,
    LeaderOverwritesEntries,
    NeverStepsDown,
    NeverBacksOff,
    NoConsistencyCheck,
    TruncatesAlways,
    TruncatesNever,
    CommitsItsOwnTail,
    AcknowledgesItsOwnTail,
    AcceptsStaleLeader,
    ForgetsSessions,
    ReadsAnywhere,
    ReadsUnconfirmed,
    ReadsTooEarly,
    ReadReusesRound,
}

/// A model with a seeded bug. The model uses no reductions (symmetry, dropping obsolete messages),
/// because they are designed for the correct machine and could hide the bug.
pub(super) fn buggy(
    bug: impl Mutation<Raft> + Copy,
    name: &str,
    cluster: Cluster,
    clients: &[Script],
) -> Model {
    model(name, cluster, clients, &with(bug))
}

/// A model with a seeded bug, no reductions, and clients that wait for replies.
pub(super) fn buggy_serving(
    bug: impl Mutation<Raft> + Copy,
    name: &str,
    cluster: Cluster,
    clients: &[Script],
) -> Model<ClientHistory> {
    serving(name, cluster, clients, &with(bug))
}

pub(super) fn checks() -> Vec<Check> {
    let checks = [of_elections(), of_leaders(), of_followers(), of_clients()];
    checks.into_iter().flatten().collect()
}

fn of_elections() -> Vec<Check> {
    let one_crash = Cluster {
        crashes: 1,
        ..ONE_TERM
    };
    vec![
        Check::violates(ELECTION_SAFETY, || {
            buggy(Bug::HalfElects, "half-elects", PAIR, &[])
                .describe("half of the members elect a leader")
        }),
        Check::violates(ELECTION_SAFETY, move || {
            buggy(Bug::VoteForgotten, "vote-forgotten", one_crash, &[])
                .describe("the vote is not on disk")
        }),
        Check::violates(ELECTION_SAFETY, move || {
            buggy(Bug::TermForgotten, "term-forgotten", one_crash, &[])
                .describe("neither term nor vote is on disk")
        }),
        Check::violates(ELECTION_SAFETY, || {
            let cluster = Cluster {
                members: 4,
                ..ONE_TERM
            };
            buggy(Bug::VoteCountedTwice, "vote-counted-twice", cluster, &[])
                .describe("a vote that arrives twice counts twice")
        }),
        Check::violates(ELECTION_SAFETY, || {
            buggy(Bug::LateVoteCounted, "late-vote", THREE, &[])
                .describe("a vote of an earlier election counts in the present one")
        }),
        Check::violates(ELECTION_SAFETY, || {
            let bug = Bug::VotesWithoutTheTerm;
            buggy(bug, "votes-without-the-term", ONE_TERM, &[])
                .describe("a member votes, and does not adopt the term")
        }),
        Check::violates(ELECTION_SAFETY, || {
            let cluster = Cluster {
                leadership: Leadership::CheckQuorum,
                ..ONE_TERM
            };
            buggy(
                Bug::StepDownClearsVote,
                "step-down-clears-vote",
                cluster,
                &[],
            )
            .describe("a leader that steps down clears its vote")
        }),
        Check::violates(ELECTION_SAFETY, || {
            let bug = Bug::FollowingClearsVote;
            buggy(bug, "following-clears-vote", ONE_TERM, &[])
                .describe("a member that learns who leads its term clears its vote")
        }),
        Check::violates(LEADER_COMPLETENESS, || {
            buggy(
                Bug::NoUpToDateCheck,
                "no-up-to-date-check",
                THREE,
                &[&[Put("A")]],
            )
            .describe("a member votes for a candidate whose log lacks entries of its own")
        }),
        Check::violates(LEADER_COMPLETENESS, || {
            buggy(
                Bug::LastTermAlone,
                "last-term-alone",
                THREE,
                &[&[Put("A"), Put("B")]],
            )
            .describe("a voter compares logs by the term of their last entry alone")
        }),
        Check::violates(A_LEADER_COMMITS, || {
            buggy(
                Bug::VoteOutlivesItsTerm,
                "vote-outlives-its-term",
                NO_OPS,
                &[],
            )
            .describe("a vote is not cleared for the next term")
        }),
    ]
}

fn of_leaders() -> Vec<Check> {
    let mut all = of_committing();
    all.extend(of_replicating());
    all
}

fn of_committing() -> Vec<Check> {
    vec![
        Check::violates(SURVIVES, || {
            buggy(Bug::HalfCommits, "half-commits", PAIR, &[&[Put("A")]])
                .describe("a leader commits what half of the members have")
        }),
        Check::violates(MATCH_INDEX, || {
            let cluster = Cluster { crashes: 1, ..PAIR };
            buggy(Bug::LogForgotten, "log-forgotten", cluster, &[&[Put("A")]])
                .describe("the log is not on disk")
        }),
        Check::violates(OWN_TERM, || {
            buggy(
                Bug::CountsOlderTerms,
                "counts-older-terms",
                THREE,
                &[&[Put("A")]],
            )
            .describe("a leader commits whatever a majority has")
        }),
        Check::violates(LEADER_COMPLETENESS, || {
            buggy(
                Bug::CountsOlderTerms,
                "figure-8-counted",
                FOUR_TERMS,
                &[&[Put("A"), Put("B")]],
            )
            .begins_after(DIVERGED, &FIGURE_8)
            .describe("Figure 8 of the paper: an old entry is committed, but a new leader lacks it")
        }),
    ]
}

fn of_replicating() -> Vec<Check> {
    let two = Cluster {
        members: 2,
        ..NO_OPS
    };
    vec![
        Check::violates(LEADER_APPEND_ONLY, || {
            buggy(
                Bug::LeaderOverwritesEntries,
                "leader-overwrites-entries",
                PAIR,
                &[&[Put("A"), Put("B")]],
            )
            .describe("a leader overwrites entries that no follower has acknowledged")
        }),
        Check::violates(LOG_MATCHING, || {
            buggy(
                Bug::NeverStepsDown,
                "never-steps-down",
                THREE,
                &[&[Put("A"), Put("B")]],
            )
            .describe("a leader that learns of a later term continues to lead in it")
        }),
        Check::violates(A_LEADER_COMMITS, move || {
            buggy(Bug::NeverBacksOff, "never-backs-off", two, &[])
                .describe("a leader does not go back where logs conflict")
        }),
    ]
}

fn of_followers() -> Vec<Check> {
    let mut all = of_log_repair();
    all.extend(of_accepting_entries());
    all
}

fn of_log_repair() -> Vec<Check> {
    vec![
        Check::violates(LOG_MATCHING, || {
            buggy(
                Bug::NoConsistencyCheck,
                "no-consistency-check",
                PAIR,
                &[&[Put("A"), Put("B")]],
            )
            .describe("a follower appends entries wherever its log ends")
        }),
        Check::violates(SURVIVES, || {
            buggy(
                Bug::TruncatesAlways,
                "truncates-always",
                PAIR,
                &[&[Put("A"), Put("B")]],
            )
            .describe(
                "a follower drops all entries after those of a message, although none conflicts",
            )
        }),
        Check::violates(FAIR_RUNS, || {
            fair_runs("conflict-never-repaired", &with(Bug::TruncatesNever)).describe(
                "a follower keeps the entry of a deposed leader forever, though every message \
                 arrives",
            )
        }),
        Check::violates(STATE_MACHINE_SAFETY, || {
            buggy(
                Bug::TruncatesNever,
                "truncates-never",
                THREE,
                &[&[Put("A"), Put("B")]],
            )
            .describe("a follower keeps entries that conflict")
        }),
    ]
}

fn of_accepting_entries() -> Vec<Check> {
    vec![
        Check::violates(STATE_MACHINE_SAFETY, || {
            buggy(
                Bug::CommitsItsOwnTail,
                "commits-its-own-tail",
                THREE,
                &[&[Put("A"), Put("B"), Put("C")]],
            )
            .describe("a follower commits beyond the last new entry")
        }),
        Check::violates(MATCH_INDEX, || {
            let bug = Bug::AcknowledgesItsOwnTail;
            buggy(
                bug,
                "acknowledges-its-own-tail",
                THREE,
                &[&[Put("A"), Put("B")]],
            )
            .describe("a follower acknowledges its whole log")
        }),
        Check::violates(MATCH_INDEX, || {
            buggy(
                Bug::AcceptsStaleLeader,
                "accepts-stale-leader",
                THREE,
                &[&[Put("A"), Put("B")]],
            )
            .describe("a follower appends entries of the leader of an earlier term")
        }),
    ]
}

fn of_clients() -> Vec<Check> {
    vec![
        Check::violates(LINEARIZABLE, || {
            buggy_serving(
                Bug::ForgetsSessions,
                "forgets-sessions",
                PAIR,
                &[&[Increment, Retry]],
            )
            .describe("a command takes effect as often as it is sent")
        }),
        Check::violates(LINEARIZABLE, || {
            let cluster = Cluster {
                terms: 1,
                ..TWO_READ
            };
            buggy_serving(
                Bug::ReadsAnywhere,
                "reads-anywhere",
                cluster,
                &[&[Put("A"), Get]],
            )
            .describe("any member answers reads")
        }),
        Check::violates(LINEARIZABLE, || {
            buggy_serving(
                Bug::ReadsUnconfirmed,
                "reads-unconfirmed",
                READS,
                &[&[Put("A"), Get]],
            )
            .describe("a leader answers reads without a round that confirms its leadership")
        }),
        Check::violates(LINEARIZABLE, || {
            reading_twice("read-reuses-round", &with(Bug::ReadReusesRound)).describe(
                "a ReadIndex round has the id of an earlier one, whose answers confirm it (etcd, \
                 issue 20418)",
            )
        }),
        Check::violates(LINEARIZABLE, || {
            buggy_serving(
                Bug::ReadsTooEarly,
                "reads-too-early",
                READS,
                &[&[Put("A"), Get]],
            )
            .describe("a leader answers reads before it has committed an entry of its term")
        }),
    ]
}

pub(super) fn leader_mut(state: &mut State<Raft>) -> Option<&mut Leader> {
    match &mut state.volatile.role {
        Role::Leader(leader) => Some(leader),
        _ => None,
    }
}

/// Changes the progress of each follower, if the node is a leader.
pub(super) fn change_progress(state: &mut State<Raft>, change: impl Fn(&mut Progress)) {
    if let Some(leader) = leader_mut(state) {
        unchecked::change_progress(leader, change);
    }
}

impl Mutation<Raft> for Bug {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Raft>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Raft>,
    ) -> Volatile {
        match self {
            Self::VoteForgotten => durable.vote = None,
            Self::TermForgotten => {
                durable.term = Term(0);
                durable.vote = None;
            }
            Self::LogForgotten => durable.log.truncate(Index(0)),
            _ => {}
        }
        correct(durable, out)
    }

    fn modify_input(
        &self,
        correct: &Raft,
        state: &mut State<Raft>,
        input: Input<Raft>,
        out: &mut Outbox<Raft>,
    ) -> Option<Input<Raft>> {
        match input {
            Input::Call(call) => self.modify_call(correct, state, call, out),
            Input::Message { from, message } => match message {
                Message::AppendEntries { .. } => {
                    self.modify_entries(correct, state, (from, message), out)
                }
                Message::Conflict { .. } if *self == Self::NeverBacksOff => None,
                _ => self.modify_election(correct, state, (from, message), out),
            },
            Input::Timer(Timer::Quorum) if *self == Self::StepDownClearsVote => {
                correct.on_timer(state, Timer::Quorum, out);
                if !is_leader(&state.volatile) {
                    state.durable.vote = None;
                }
                None
            }
            Input::Timer(_) => Some(input),
        }
    }

    fn modify_output(
        &self,
        correct: &Raft,
        before: &State<Raft>,
        state: &mut State<Raft>,
        mut outputs: Vec<Output<Raft>>,
    ) -> Vec<Output<Raft>> {
        let mut out = Outbox::default();
        match self {
            Self::HalfElects | Self::HalfCommits => self.count_half(correct, state, &mut out),
            Self::CountsOlderTerms => count_all_terms(correct, state, &mut out),
            Self::NeverStepsDown if before.durable.term < state.durable.term => {
                if is_leader(&before.volatile) {
                    state.volatile.role = before.volatile.role.clone();
                    out.set_timer(Timer::Heartbeat);
                    out.cancel_timer(Timer::Election);
                }
            }
            Self::AcknowledgesItsOwnTail => {
                for output in &mut outputs {
                    if let Output::Send { message, .. } = output
                        && let Message::Appended { matching, .. } = message
                    {
                        *matching = state.durable.log.last().index;
                    }
                }
            }
            _ => {}
        }
        outputs.extend(out.drain());
        outputs
    }
}

impl Bug {
    fn modify_call(
        self,
        correct: &Raft,
        state: &mut State<Raft>,
        mut call: Call,
        out: &mut Outbox<Raft>,
    ) -> Option<Input<Raft>> {
        match (self, &mut call) {
            (
                Self::ForgetsSessions,
                Call::Command {
                    call_id,
                    request_id,
                    ..
                },
            ) => request_id.serial = *call_id,
            (Self::LeaderOverwritesEntries, Call::Command { .. }) => {
                let commit = state.volatile.commit;
                if let Some(leader) = leader_mut(state) {
                    let matching = leader.progress.values().map(|progress| progress.matching);
                    let kept = matching.fold(commit, Index::max);
                    state.durable.log.truncate(kept);
                }
            }
            (Self::ReadsAnywhere, Call::Read { call_id, key }) => {
                let reply = Reply::Value(state.volatile.store.values.get(key).cloned());
                let call_id = *call_id;
                out.emit(Event::Replied { call_id, reply });
                return None;
            }
            (Self::ReadsTooEarly, Call::Read { .. }) => {
                correct.on_call(state, call, out);
                let commit = state.volatile.commit;
                if let Some(leader) = leader_mut(state) {
                    for read in &mut leader.reads {
                        read.index = commit;
                    }
                }
                return None;
            }
            (Self::ReadReusesRound, Call::Read { .. }) => {
                if let Some(leader) = leader_mut(state) {
                    leader.round = leader.round.saturating_sub(1);
                }
            }
            (Self::ReadsUnconfirmed, Call::Read { .. }) => {
                correct.on_call(state, call, out);
                let term = state.durable.term;
                let round = leader_mut(state)?.round;
                for other in correct.members {
                    let matching = Index(0);
                    let answer = Message::Appended {
                        term,
                        matching,
                        round,
                    };
                    correct.on_message(state, other, answer, out);
                }
                return None;
            }
            _ => {}
        }
        Some(Input::Call(call))
    }

    fn modify_election(
        self,
        correct: &Raft,
        state: &mut State<Raft>,
        (mut from, mut message): (NodeId, Message),
        out: &mut Outbox<Raft>,
    ) -> Option<Input<Raft>> {
        let own_last = state.durable.log.last();
        let own_term = state.durable.term;
        match (self, &mut message, &mut state.volatile.role) {
            (Self::NoUpToDateCheck, Message::RequestVote { last, .. }, _) => {
                *last = own_last.max(*last);
            }
            (Self::LastTermAlone, Message::RequestVote { last, .. }, _) => {
                *last = if own_last.term <= last.term {
                    own_last
                } else {
                    Position::default()
                };
            }
            (Self::VoteOutlivesItsTerm, Message::RequestVote { term, .. }, _)
                if own_term < *term =>
            {
                let vote = state.durable.vote;
                correct.on_message(state, from, Message::Stale { term: *term }, out);
                state.durable.vote = vote;
            }
            (Self::VotesWithoutTheTerm, Message::RequestVote { term, last }, _)
                if own_term < *term && own_last <= *last =>
            {
                out.send(from, Message::Vote { term: *term });
                return None;
            }
            (Self::LateVoteCounted, Message::Vote { term }, _) => *term = own_term,
            (Self::VoteCountedTwice, Message::Vote { .. }, Role::Candidate { votes })
                if votes.contains(from) =>
            {
                let others = correct.members.difference(*votes);
                from = others.iter().next().unwrap_or(from);
            }
            (
                Self::PreVotesForAnyone,
                Message::RequestPreVote { .. },
                Role::Follower { leader },
            ) => *leader = None,
            _ => {}
        }
        Some(Input::Message { from, message })
    }

    fn modify_entries(
        self,
        correct: &Raft,
        state: &mut State<Raft>,
        (from, mut message): (NodeId, Message),
        out: &mut Outbox<Raft>,
    ) -> Option<Input<Raft>> {
        let Message::AppendEntries {
            term,
            previous,
            entries,
            commit,
            ..
        } = &mut message
        else {
            return Some(Input::Message { from, message });
        };
        let log = &mut state.durable.log;
        match self {
            Self::FollowingClearsVote if state.durable.term == *term => state.durable.vote = None,
            Self::AcceptsStaleLeader => *term = state.durable.term.max(*term),
            Self::NoConsistencyCheck if !entries.is_empty() => *previous = log.last(),
            Self::TruncatesAlways if state.durable.term <= *term && log.contains(*previous) => {
                log.truncate(previous.index);
                state.volatile.commit = state.volatile.commit.min(previous.index);
            }
            Self::TruncatesNever => {
                let places = (previous.index.0 + 1..).map(Index);
                for (entry, index) in entries.iter_mut().zip(places) {
                    if let Some(present) = log.get(index) {
                        *entry = present.clone();
                    }
                }
            }
            Self::CommitsItsOwnTail => {
                let term = *term;
                let previous = *previous;
                let commit = *commit;
                correct.on_message(state, from, message, out);
                let log = &state.durable.log;
                if term == state.durable.term && log.contains(previous) {
                    unchecked::commit(correct, state, commit.min(log.last().index), out);
                }
                return None;
            }
            _ => {}
        }
        Some(Input::Message { from, message })
    }

    /// Pretends that all other members agree as soon as half of the members do.
    fn count_half(self, correct: &Raft, state: &mut State<Raft>, out: &mut Outbox<Raft>) {
        let is_half = |count: usize| correct.members.len() <= 2 * count;
        let term = state.durable.term;
        let last = state.durable.log.last().index;
        for other in correct.members {
            match (&state.volatile.role, self) {
                (Role::Candidate { votes }, Self::HalfElects) if is_half(votes.len()) => {
                    correct.on_message(state, other, Message::Vote { term }, out);
                }
                (Role::Leader(leader), Self::HalfCommits) => {
                    let copies = leader
                        .progress
                        .values()
                        .filter(|progress| last <= progress.matching)
                        .count()
                        + 1;
                    if is_half(copies) {
                        unchecked::commit(correct, state, last, out);
                    }
                }
                _ => {}
            }
        }
    }
}

/// Commits all entries that a majority has, whatever their term.
fn count_all_terms(correct: &Raft, state: &mut State<Raft>, out: &mut Outbox<Raft>) {
    let Role::Leader(leader) = &state.volatile.role else {
        return;
    };
    let has_quorum = |index: &Index| {
        let mut copies: NodeSet = leader
            .progress
            .iter()
            .filter(|(_, progress)| *index <= progress.matching)
            .map(|(node, _)| *node)
            .collect();
        copies.insert(correct.me);
        state.volatile.members.membership.is_quorum(copies)
    };
    let log = &state.durable.log;
    let uncommitted = (state.volatile.commit.0 + 1..=log.last().index.0).map(Index);
    let Some(index) = uncommitted.rev().find(has_quorum) else {
        return;
    };
    if let Some(position) = log.position(index) {
        let term = state.durable.term;
        out.emit(Event::Decided { term, position });
        unchecked::commit(correct, state, index, out);
    }
}
