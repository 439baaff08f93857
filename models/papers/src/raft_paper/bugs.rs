//! The classic mistakes in Raft, each with the property that it must break.
//!
//! `raft.rs` has no switch for any. A bug changes a message, or the state that receives it, so that
//! the correct code errs.

use quorate_checker::calls::SERVES_WHILE_PARTITION;
use quorate_checker::check::After;
use quorate_checker::prelude::*;
use quorate_machine::Output;
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_papers::raft::Command::{Get, Set};
use quorate_papers::raft::{Message, Raft, Role};

use super::figure_8::{after_two_leaders, two_writes, two_writes_and_a_read};
use super::properties::{ELECTION_SAFETY, LEADER_COMPLETENESS, LOG_MATCHING, STATE_MACHINE_SAFETY};
use super::{Limits, leaderless, serving_despite, terms};

pub(super) fn add(suite: &mut Suite) {
    of_elections(suite);
    of_figure_8(suite);
    of_logs(suite);
    of_requests(suite);
}

/// A write and a read, which a second leader may answer.
fn new_leader() -> BoundsOf<Raft, Limits> {
    nodes(3).limit(terms(2)).client([Set('x', 1), Get('x')])
}

fn of_elections(suite: &mut Suite) {
    let mut table = suite.table(leaderless);
    let elections = || nodes(3).limit(terms(2)).crashes(1);
    table
        .bug(
            "vote-forgotten",
            "`votedFor` is not on disk, so a server votes again after a restart",
        )
        .changes("on_request_vote")
        .before_boot(|disk| disk.voted_for = None)
        .reads_obsolete_messages()
        .breaks(ELECTION_SAFETY, elections())
        .long();
    table
        .bug(
            "counts-old-votes",
            "a candidate counts a vote that it got in an earlier term",
        )
        .changes("on_message")
        .on_message(|server, _, message| {
            if let Message::RequestVoteResult { term, .. } = message {
                *term = server.state.durable.current_term.max(*term);
            }
        })
        .reads_obsolete_messages()
        .breaks(ELECTION_SAFETY, elections())
        .long();
    table
        .bug(
            "no-up-to-date-check",
            "a server votes without comparing the logs",
        )
        .changes("on_request_vote")
        .on_message(|_, _, message| {
            if let Message::RequestVote { last_log_term, .. } = message {
                *last_log_term = u64::MAX;
            }
        })
        .breaks(LEADER_COMPLETENESS, new_leader());
}

/// These mistakes do harm only once two logs have different entries at one index.
fn of_figure_8(suite: &mut Suite) {
    let mut table = suite.table(after_two_leaders);
    table
        .bug(
            "longest-log-wins",
            "a voter compares the lengths of the logs, and not their last terms",
        )
        .changes("on_request_vote")
        .on_message(|server, _, message| {
            if let Message::RequestVote { last_log_term, .. } = message {
                (*last_log_term, _) = server.state.durable.last();
            }
        })
        .breaks(LEADER_COMPLETENESS, two_writes())
        .long();
    table
        .bug(
            "figure-8-counted",
            "Figure 8: a leader counts copies to commit an entry of an earlier term",
        )
        .changes("advance_commit_index#is_of_this_term")
        .after_step(commit_whatever_a_majority_holds)
        .breaks(STATE_MACHINE_SAFETY, two_writes());
    table
        .bug("no-consistency-check", "a follower ignores `prevLogTerm`")
        .changes("on_append_entries")
        .on_message(|server, _, message| {
            if let Message::AppendEntries {
                prev_log_index,
                prev_log_term,
                ..
            } = message
                && let Some(own_term) = server.state.durable.term_at(*prev_log_index)
            {
                *prev_log_term = own_term;
            }
        })
        .breaks(LOG_MATCHING, two_writes_and_a_read())
        .long();
    suite
        .table(leaderless)
        .again("figure-8-counted")
        .named(
            "figure-8-counted-from-boot",
            "Figure 8, with no given step: a leader counts copies of an entry of an earlier term",
        )
        // This breaks before State Machine Safety does, so a shortest trace is within reach.
        .breaks(LEADER_COMPLETENESS, two_writes())
        .long();
}

/// The leader's last rule in Figure 2, without its condition `log[N].term == currentTerm`. The
/// correct code has already committed the entries of the current term, and answered their clients.
fn commit_whatever_a_majority_holds(server: &mut After<'_, Member<Raft>>) {
    let State { durable, volatile } = server.state;
    let Role::Leader(leader) = &volatile.role else {
        return;
    };
    for (n, entry) in (1..).zip(&durable.log).skip(volatile.commit_index) {
        let followers = leader.followers.values();
        let copies = 1 + followers.filter(|one| one.match_index >= n).count();
        if copies >= server.machine.members.majority() {
            entry.command.apply(&mut volatile.variables);
            volatile.commit_index = n;
            volatile.last_applied = n;
        }
    }
}

fn of_logs(suite: &mut Suite) {
    let mut table = suite.table(leaderless);
    table
        .bug(
            "always-truncates",
            "a follower deletes all entries after `prevLogIndex`, conflict or not",
        )
        .changes("on_append_entries")
        .on_message(|server, _, message| {
            let disk = &mut server.state.durable;
            if let Message::AppendEntries {
                term,
                prev_log_index,
                prev_log_term,
                ..
            } = *message
                && term >= disk.current_term
                && disk.term_at(prev_log_index) == Some(prev_log_term)
            {
                disk.log.truncate(prev_log_index);
            }
        })
        .breaks(LEADER_COMPLETENESS, new_leader());
    table
        .bug(
            "log-forgotten",
            "the log is not on disk, so a restart loses acknowledged entries",
        )
        .changes("on_append_entries")
        .before_boot(|disk| disk.log.truncate(0))
        .breaks(LEADER_COMPLETENESS, new_leader().crashes(1))
        .long();
}

fn of_requests(suite: &mut Suite) {
    let mut table = suite.table(leaderless);
    table
        .bug(
            "reads-locally",
            "a leader answers a read from its own state, without the log",
        )
        .changes("on_call")
        .on_call(|server, &mut Numbered(id, command)| {
            let memory = &mut server.state.volatile;
            let (Get(_), Role::Leader(_)) = (command, &memory.role) else {
                return Handling::Pass;
            };
            let value = command.apply(&mut memory.variables);
            server.out.emit(Numbered(id, Answer::Reply(value)));
            Handling::Ignore
        })
        .breaks(LINEARIZABLE, new_leader())
        .long();
    table
        .bug(
            "keeps-clients-waiting",
            "a deposed leader does not tell its clients",
        )
        .changes("become_follower")
        .after_step(|server| {
            let gives_up = |one: &_| matches!(one, Output::Event(Numbered(_, Answer::Unknown)));
            server.outputs.retain(|output| !gives_up(output));
        })
        .breaks(RETURNS, new_leader())
        .long();
    table
        .bug(
            "never-steps-back",
            "a leader does not decrement `nextIndex` after a refusal",
        )
        .changes("update_progress")
        .on_message(|_, _, message| {
            if let Message::AppendEntriesResult { success, index, .. } = message
                && !*success
            {
                // A leader ignores a result with this index.
                *index = 0;
            }
        })
        .breaks(TOLERATES, new_leader())
        .long();
    let one_write = nodes(3).limit(terms(2)).client([Set('x', 1)]);
    table
        .bug(
            "deaf-server",
            "no bug: a server that hears nothing begins one election after another",
        )
        .breaks(SERVES_WHILE_PARTITION, one_write)
        // A `Deaf` server can send, but receives nothing.
        .with(|model| serving_despite(model, Partition::Deaf));
}
