//! Seeded bugs of elections, replication, commands and reads.
//!
//! Their models use no reductions (symmetry, dropping obsolete messages), because those are
//! designed for the correct machine and could hide a bug.

use quorate_papers_models::raft_paper::properties::{
    ELECTION_SAFETY, LEADER_COMPLETENESS, LOG_MATCHING, STATE_MACHINE_SAFETY,
};
use quorate_protocols::consensus::raft::{
    Call, Event, Index, Leader, Message, Position, Raft, Reply, Role, Term, Timer, unchecked,
};

use super::bounds::{no_ops, one_term, quorum_checks, read_index, terms, two_terms};
use super::clients::Op::{Get, Increment, Put, Retry};
use super::history::OWN_TERM;
use super::model::{model, serving};
use super::prefixes::{DIVERGED, FIGURE_8};
use super::properties::{
    A_LEADER_COMMITS, LEADER_APPEND_ONLY, LOGS_CONVERGE, MATCH_INDEX, SURVIVES, is_leader,
};
use super::{after_first_commit, followers_crash, on_fair_runs, two_reads};
use crate::common::prelude::*;
use crate::common::properties::LINEARIZABLE;

pub(super) fn add(suite: &mut Suite) {
    of_counting_votes(suite);
    of_voting(suite);
    of_committing(suite);
    of_replicating(suite);
    of_log_repair(suite);
    of_accepting_entries(suite);
    of_clients(suite);
}

fn of_counting_votes(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug("half-elects", "half of the members elect a leader")
        .changes("election::on_vote")
        .after_step(|node| {
            let (members, term) = (node.machine.members, node.state.durable.term);
            let mut out = Outbox::default();
            for other in members {
                if let Role::Candidate { votes } = node.state.volatile.role
                    && members.len() <= 2 * votes.len()
                {
                    let vote = Message::Vote { term };
                    node.machine.on_message(node.state, other, vote, &mut out);
                }
            }
            node.outputs.extend(out.drain());
        })
        .breaks(ELECTION_SAFETY, one_term(2));
    table
        .bug("vote-forgotten", "the vote is not on disk")
        .changes("boot")
        .before_boot(|disk| disk.vote = None)
        .breaks(ELECTION_SAFETY, one_term(3).crashes(1));
    table
        .bug("term-forgotten", "neither term nor vote is on disk")
        .changes("boot")
        .before_boot(|disk| (disk.term, disk.vote) = (Term(0), None))
        .breaks(ELECTION_SAFETY, one_term(3).crashes(1))
        .long();
    table
        .bug(
            "vote-counted-twice",
            "a vote that arrives twice counts twice",
        )
        .changes("election::on_vote")
        .on_input(|node, input| {
            if let Input::Message { from, message } = input
                && let Message::Vote { .. } = message
                && let Role::Candidate { votes } = node.state.volatile.role
                && votes.contains(*from)
            {
                let others = node.machine.members.difference(votes);
                *from = others.iter().next().unwrap_or(*from);
            }
        })
        .breaks(ELECTION_SAFETY, one_term(4));
    table
        .bug(
            "late-vote",
            "a vote of an earlier election counts in the present one",
        )
        .changes("election::on_vote")
        .on_message(|node, _, message| {
            if let Message::Vote { term } = message {
                *term = node.state.durable.term;
            }
        })
        .breaks(ELECTION_SAFETY, two_terms(3));
}

fn of_voting(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "votes-without-the-term",
            "a member votes, and does not adopt the term",
        )
        .changes("election::on_request_vote")
        .on_message(|node, from, message| {
            if let Message::RequestVote { term, last } = *message
                && node.state.durable.term < term
                && node.state.durable.log.last() <= last
            {
                node.out.send(from, Message::Vote { term });
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(ELECTION_SAFETY, one_term(3));
    table
        .bug(
            "step-down-clears-vote",
            "a leader that steps down clears its vote",
        )
        .changes("quorum_check::on_quorum_check")
        .on_timer(|node, timer| {
            if *timer == Timer::Quorum {
                node.machine.on_timer(node.state, *timer, node.out);
                if !is_leader(&node.state.volatile) {
                    node.state.durable.vote = None;
                }
            }
            Handling::ignore_if(*timer == Timer::Quorum)
        })
        .breaks(ELECTION_SAFETY, one_term(3).set(quorum_checks));
    table
        .bug(
            "following-clears-vote",
            "a member that learns who leads its term clears its vote",
        )
        .changes("follow")
        .on_message(|node, _, message| {
            if let Message::AppendEntries { term, .. } = *message
                && term == node.state.durable.term
            {
                node.state.durable.vote = None;
            }
        })
        .breaks(ELECTION_SAFETY, one_term(3));
    table
        .bug(
            "no-up-to-date-check",
            "a member votes for a candidate whose log lacks entries of its own",
        )
        .changes("election::on_request_vote")
        .on_message(|node, _, message| {
            if let Message::RequestVote { last, .. } = message {
                *last = node.state.durable.log.last().max(*last);
            }
        })
        .breaks(LEADER_COMPLETENESS, two_terms(3).client([Put("A")]));
    table
        .bug(
            "last-term-alone",
            "a voter compares logs by the term of their last entry alone",
        )
        .changes("election::on_request_vote")
        .on_message(|node, _, message| {
            if let Message::RequestVote { last, .. } = message {
                let own = node.state.durable.log.last();
                *last = if own.term <= last.term {
                    own
                } else {
                    Position::default()
                };
            }
        })
        .breaks(
            LEADER_COMPLETENESS,
            two_terms(3).client([Put("A"), Put("B")]),
        )
        .long();
    table
        .bug(
            "vote-outlives-its-term",
            "a vote is not cleared for the next term",
        )
        .changes("adopt_term")
        .on_message(|node, from, message| {
            if let Message::RequestVote { term, .. } = *message
                && node.state.durable.term < term
            {
                let (vote, later) = (node.state.durable.vote, Message::Stale { term });
                node.machine.on_message(node.state, from, later, node.out);
                node.state.durable.vote = vote;
            }
        })
        .breaks(A_LEADER_COMMITS, two_terms(3).set(no_ops));
}

fn of_committing(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "half-commits",
            "a leader commits what half of the members have",
        )
        .changes("commitment::is_stored_by_majority")
        .after_step(|node| {
            let last = node.state.durable.log.last().index;
            if let Role::Leader(leader) = &node.state.volatile.role
                && node.machine.members.len() <= 2 * (followers_with(leader, last).len() + 1)
            {
                commit(node, last);
            }
        })
        .breaks(SURVIVES, one_term(2).client([Put("A")]));
    table
        .bug("log-forgotten", "the log is not on disk")
        .changes("boot")
        .before_boot(|disk| disk.log.truncate(Index(0)))
        .breaks(MATCH_INDEX, one_term(2).crashes(1).client([Put("A")]))
        .long();
    table
        .bug(
            "counts-older-terms",
            "a leader commits whatever a majority has",
        )
        .changes("commitment::advance_commit")
        .after_step(|node| {
            let (log, volatile) = (&node.state.durable.log, &node.state.volatile);
            let Role::Leader(leader) = &volatile.role else {
                return;
            };
            let has_quorum = |index: &Index| {
                let copies = followers_with(leader, *index).union(node.machine.me.into());
                volatile.members.membership.is_quorum(copies)
            };
            let uncommitted = (volatile.commit.0 + 1..=log.last().index.0).map(Index);
            if let Some(index) = uncommitted.rev().find(has_quorum)
                && let Some(position) = log.position(index)
            {
                let term = node.state.durable.term;
                let decided = Event::Decided { term, position };
                node.outputs.push(Output::Event(decided));
                commit(node, index);
            }
        })
        .breaks(OWN_TERM, two_terms(3).client([Put("A")]));
    let four_terms = nodes(3).limit(terms(4));
    table
        .again("counts-older-terms")
        .named(
            "figure-8-counted",
            "Figure 8 of the paper: an old entry is committed, but a new leader lacks it",
        )
        .breaks(LEADER_COMPLETENESS, four_terms.client([Put("A"), Put("B")]))
        .with(|model| model.begins_after(DIVERGED, &FIGURE_8));
}

fn of_replicating(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "leader-overwrites-entries",
            "a leader overwrites entries that no follower has acknowledged",
        )
        .changes("replication::append")
        .on_call(|node, call| {
            if let Call::Command { .. } = call
                && let Role::Leader(leader) = &node.state.volatile.role
            {
                let matching = leader.progress.values().map(|progress| progress.matching);
                let kept = matching.fold(node.state.volatile.commit, Index::max);
                node.state.durable.log.truncate(kept);
            }
        })
        .breaks(LEADER_APPEND_ONLY, one_term(2).client([Put("A"), Put("B")]))
        .long();
    table
        .bug(
            "never-steps-down",
            "a leader that learns of a later term continues to lead in it",
        )
        .changes("adopt_term")
        .after_step(|node| {
            let before = node.before;
            if before.durable.term < node.state.durable.term && is_leader(&before.volatile) {
                node.state.volatile.role = before.volatile.role.clone();
                node.outputs.push(Output::SetTimer(Timer::Heartbeat));
                node.outputs.push(Output::CancelTimer(Timer::Election));
            }
        })
        .breaks(LOG_MATCHING, two_terms(3).client([Put("A"), Put("B")]));
    table
        .bug(
            "never-backs-off",
            "a leader does not go back where logs conflict",
        )
        .changes("replication::on_conflict")
        .on_message(|_, _, message| {
            Handling::ignore_if(matches!(message, Message::Conflict { .. }))
        })
        .breaks(A_LEADER_COMMITS, two_terms(2).set(no_ops));
}

fn of_log_repair(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "no-consistency-check",
            "a follower appends entries wherever its log ends",
        )
        .changes("replication::on_append_entries")
        .on_message(|node, _, message| {
            if let Message::AppendEntries {
                previous, entries, ..
            } = message
                && !entries.is_empty()
            {
                *previous = node.state.durable.log.last();
            }
        })
        .breaks(LOG_MATCHING, one_term(2).client([Put("A"), Put("B")]));
    table
        .bug(
            "truncates-always",
            "a follower drops all entries after those of a message, although none conflicts",
        )
        .changes("replication::on_append_entries")
        .on_message(|node, _, message| {
            let State { durable, volatile } = &mut *node.state;
            if let Message::AppendEntries { term, previous, .. } = *message
                && durable.term <= term
                && durable.log.contains(previous)
            {
                durable.log.truncate(previous.index);
                volatile.commit = volatile.commit.min(previous.index);
            }
        })
        .breaks(SURVIVES, one_term(2).client([Put("A"), Put("B")]))
        .long();
    suite
        .table(on_fair_runs)
        .bug(
            "conflict-never-repaired",
            "a follower keeps the entry of a deposed leader forever, though every message arrives",
        )
        .changes("replication::on_append_entries")
        .on_message(|node, _, message| {
            if let Message::AppendEntries {
                previous, entries, ..
            } = message
            {
                let places = (previous.index.0 + 1..).map(Index);
                for (entry, index) in entries.iter_mut().zip(places) {
                    if let Some(present) = node.state.durable.log.get(index) {
                        *entry = present.clone();
                    }
                }
            }
        })
        .breaks(LOGS_CONVERGE, followers_crash());
    suite
        .table(model)
        .again("conflict-never-repaired")
        .named("truncates-never", "a follower keeps entries that conflict")
        .breaks(
            STATE_MACHINE_SAFETY,
            two_terms(3).client([Put("A"), Put("B")]),
        )
        .long();
}

fn of_accepting_entries(suite: &mut Suite) {
    let mut table = suite.table(model);
    let two_puts = || two_terms(3).client([Put("A"), Put("B")]);
    let three_puts = two_terms(3).client([Put("A"), Put("B"), Put("C")]);
    table
        .bug(
            "commits-its-own-tail",
            "a follower commits beyond the last new entry",
        )
        .changes("replication::on_append_entries")
        .on_message(|node, from, message| {
            let Message::AppendEntries {
                term,
                previous,
                commit,
                ..
            } = *message
            else {
                return Handling::Pass;
            };
            let entries = message.clone();
            node.machine.on_message(node.state, from, entries, node.out);
            let log = &node.state.durable.log;
            if term == node.state.durable.term && log.contains(previous) {
                let until = commit.min(log.last().index);
                unchecked::commit(node.machine, node.state, until, node.out);
            }
            Handling::Ignore
        })
        .breaks(STATE_MACHINE_SAFETY, three_puts);
    table
        .bug(
            "acknowledges-its-own-tail",
            "a follower acknowledges its whole log",
        )
        .changes("replication::on_append_entries")
        .after_step(|node| {
            for output in node.outputs.iter_mut() {
                if let Output::Send { message, .. } = output
                    && let Message::Appended { matching, .. } = message
                {
                    *matching = node.state.durable.log.last().index;
                }
            }
        })
        .breaks(MATCH_INDEX, two_puts());
    table
        .bug(
            "accepts-stale-leader",
            "a follower appends entries of the leader of an earlier term",
        )
        .changes("replication::on_append_entries")
        .on_message(|node, _, message| {
            if let Message::AppendEntries { term, .. } = message {
                *term = node.state.durable.term.max(*term);
            }
        })
        .breaks(MATCH_INDEX, two_puts())
        .long();
}

fn of_clients(suite: &mut Suite) {
    let mut table = suite.table(serving);
    let reading = |count, last| {
        let cluster = nodes(count).limit(terms(last)).set(no_ops).set(read_index);
        cluster.client([Put("A"), Get])
    };
    table
        .bug(
            "forgets-sessions",
            "a command takes effect as often as it is sent",
        )
        .changes("store::apply_once")
        .on_call(|_, call| {
            if let Call::Command {
                call_id,
                request_id,
                ..
            } = call
            {
                request_id.serial = *call_id;
            }
        })
        .breaks(LINEARIZABLE, one_term(2).client([Increment, Retry]));
    table
        .bug("reads-anywhere", "any member answers reads")
        .changes("reading::on_read")
        .on_call(|node, call| {
            let Call::Read { call_id, ref key } = *call else {
                return Handling::Pass;
            };
            let reply = Reply::Value(node.state.volatile.store.values.get(key).cloned());
            node.out.emit(Event::Replied { call_id, reply });
            Handling::Ignore
        })
        .breaks(LINEARIZABLE, reading(2, 1));
    table
        .bug(
            "reads-unconfirmed",
            "a leader answers reads without a round that confirms its leadership",
        )
        .changes("reading::on_read")
        .on_call(|node, call| {
            let Call::Read { .. } = call else {
                return Handling::Pass;
            };
            node.machine.on_call(node.state, call.clone(), node.out);
            confirm_round(node);
            Handling::Ignore
        })
        .breaks(LINEARIZABLE, reading(3, 2));
    table
        .bug(
            "read-reuses-round",
            "a ReadIndex round has the id of an earlier one, whose answers confirm it (etcd, \
             issue 20418)",
        )
        .changes("reading::begin_round")
        .on_call(|node, call| {
            if let Call::Read { .. } = call
                && let Role::Leader(leader) = &mut node.state.volatile.role
            {
                leader.round = leader.round.saturating_sub(1);
            }
        })
        .breaks(LINEARIZABLE, two_reads())
        .with(after_first_commit);
    table
        .bug(
            "reads-too-early",
            "a leader answers reads before it has committed an entry of its term",
        )
        .changes("reading::on_read")
        .on_call(|node, call| {
            let Call::Read { .. } = call else {
                return Handling::Pass;
            };
            node.machine.on_call(node.state, call.clone(), node.out);
            if let Role::Leader(leader) = &mut node.state.volatile.role {
                for read in &mut leader.reads {
                    read.index = node.state.volatile.commit;
                }
            }
            Handling::Ignore
        })
        .breaks(LINEARIZABLE, reading(3, 2));
}

/// Lets a leader act as if all members had answered its present round.
fn confirm_round(node: &mut Before<'_, Raft>) {
    let Role::Leader(leader) = &node.state.volatile.role else {
        return;
    };
    let answer = Message::Appended {
        term: node.state.durable.term,
        matching: Index(0),
        round: leader.round,
    };
    for other in node.machine.members {
        node.machine
            .on_message(node.state, other, answer.clone(), node.out);
    }
}

/// The followers that have acknowledged the entry at `index`.
pub(super) fn followers_with(leader: &Leader, index: Index) -> NodeSet {
    let followers = leader.progress.iter();
    let holders = followers.filter(|(_, progress)| index <= progress.matching);
    holders.map(|(follower, _)| *follower).collect()
}

/// Commits and applies the log up to `index`, whoever has it.
pub(super) fn commit(node: &mut After<'_, Raft>, index: Index) {
    let mut out = Outbox::default();
    unchecked::commit(node.machine, node.state, index, &mut out);
    node.outputs.extend(out.drain());
}

/// True if the output sends a message that `is_wanted`.
pub(super) fn sends<M: Machine>(output: &Output<M>, is_wanted: fn(&M::Message) -> bool) -> bool {
    matches!(output, Output::Send { message, .. } if is_wanted(message))
}

/// True for the message by which a leader asks the transferee to campaign.
pub(super) fn is_timeout_now(message: &Message) -> bool {
    matches!(message, Message::TimeoutNow { .. })
}
