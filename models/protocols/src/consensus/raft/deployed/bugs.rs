//! Seeded bugs of a member as `quorate serve` runs it. Several are real mistakes that once passed
//! every property.
//!
//! Their names begin with `server-`, since they need a whole [`Server`] and not Raft alone.

use quorate_machine::handle;
use quorate_protocols::consensus::raft::server::{Call, Event, Message, Server, Timer};
use quorate_protocols::consensus::raft::{
    self, Flow, Leader, Leadership, MemberChange, Reply, Role, unchecked,
};

use super::super::bugs::{is_timeout_now, sends};
use super::super::properties::A_LEADER_COMMITS;
use super::handover::HANDS_OVER;
use super::history::ANSWERS;
use super::invalid_messages::IGNORED;
use super::liveness::{CATCHES_UP, PROMPT, STAYS, STEPS_DOWN};
use super::model;
use super::models::{
    backoff, by_size, by_window, dead_voter, deposed_leader, for_backoff, for_dead_voter,
    for_deposed_leader, for_forwarded_put, for_growing, for_lagging, for_lagging_with_window,
    for_promotion, for_quorum_checks, for_sizes, for_steady_writes, for_window, forwarded_put,
    growing, lagging, lagging_with_window, promotion, quorum_checks, steady_writes,
};
use super::partitions::{FREED, STAYS_ALIVE};
use super::promotion::{FALLS_BEHIND, KEEPS_PACE};
use super::properties::{BOUNDED, MESSAGES, ONE_ENTRY, SNAPSHOTS};
use super::refused_requests::REFUSALS;
use super::slow_networks::{GROWS, WINDOW};
use crate::common::prelude::*;
use crate::common::properties::SERVES_WHILE_PARTITION;

pub(super) fn add(suite: &mut Suite) {
    of_members_and_sizes(suite);
    of_voters(suite);
    of_quorum_checks(suite);
    of_progress(suite);
    of_lasting_faults(suite);
    of_slow_networks(suite);
    of_promotion(suite);
}

fn of_members_and_sizes(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "server-answers-change-at-once",
            "a leader answers a change of the members before the change is committed",
        )
        .changes("server::poll::on_change")
        .on_call(|node, call| {
            if let Call::Members { call_id, .. } = *call {
                let reply = Reply::Done;
                node.out.emit(Event::Replied { call_id, reply });
            }
        })
        .breaks(ANSWERS, growing())
        .with(for_growing)
        .long();
    table
        .bug(
            "server-snapshot-without-members",
            "a node installs a snapshot, and keeps the members that it had before",
        )
        .changes("snapshot::install")
        .after_step(|node| {
            let mut outputs = node.outputs.iter();
            if outputs.any(|output| matches!(output, Output::Event(Event::Installed { .. }))) {
                node.state.volatile.raft.members = node.before.volatile.raft.members;
            }
        })
        .breaks(SNAPSHOTS, growing())
        .with(for_growing)
        .long();
    table
        .bug(
            "server-ignores-snapshot-bytes",
            "snapshots are due by the number of entries only, however large the entries are",
        )
        .changes("server::run")
        .on_input(|node, input| {
            handle_with(node, input, |server| server.snapshot_bytes = usize::MAX)
        })
        .breaks(BOUNDED, by_size())
        .with(for_sizes)
        .long();
    table
        .bug(
            "server-never-bounds-log",
            "the entries that the log keeps from before its snapshot are limited by number only",
        )
        .changes("server::bound_log")
        .on_input(|node, input| {
            handle_with(node, input, |server| server.kept_bytes_max = usize::MAX)
        })
        .breaks(BOUNDED, by_size())
        .with(for_sizes)
        .long();
    table
        .bug(
            "server-ignores-batch-bytes",
            "a message is limited by its number of entries or pieces only",
        )
        .changes("replication::send_append")
        .on_input(|node, input| {
            handle_with(node, input, |server| server.raft.batch_bytes_max = u32::MAX)
        })
        .breaks(MESSAGES, by_size())
        .with(for_sizes)
        .long();
}

fn of_voters(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "server-removes-last-voter",
            "the last voter can be removed, after which nobody can ever lead",
        )
        .changes("membership::after")
        .on_call(|node, call| {
            let raft = &mut node.state.volatile.raft;
            if let Call::Members { change, .. } = *call
                && let Role::Leader(_) = raft.role
                && change == MemberChange::Remove(node.machine.raft.me)
                && raft.members.membership.voters.len() == 1
            {
                raft.members.membership.voters = NodeSet::EMPTY;
                return Handling::Ignore;
            }
            Handling::Pass
        })
        .breaks(REFUSALS, growing())
        .with(for_growing)
        .long();
    table
        .bug(
            "server-trusts-strangers",
            "a member follows a leader that is neither a member nor a spare",
        )
        .changes("membership::is_peer")
        .on_input(|node, input| {
            handle_with(node, input, |server| {
                server.raft.spares = NodeSet::first(64);
            })
        })
        .breaks(IGNORED, growing())
        .with(for_growing)
        .long();
}

fn of_quorum_checks(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug("server-never-steps-down", "every quorum check passes")
        .changes("quorum_check::on_quorum_check")
        .on_input(|node, _| {
            let voters = node.state.volatile.raft.members.membership.voters;
            if let Some(leader) = leader(node.state) {
                leader.heard = voters;
            }
        })
        .breaks(STEPS_DOWN, quorum_checks())
        .with(for_quorum_checks)
        .long();
    table
        .bug(
            "server-endless-grace",
            "a leader that was elected with a longer timeout may fail any number of quorum checks",
        )
        .changes("quorum_check::on_quorum_check")
        .on_timer(|node, timer| {
            if *timer == Timer::Raft(raft::Timer::Quorum)
                && let Some(leader) = leader(node.state)
                && leader.grace_checks > 0
            {
                leader.grace_checks += 1;
            }
        })
        .breaks(STEPS_DOWN, backoff())
        .with(for_backoff)
        .long();
    table
        .bug(
            "server-hears-nobody",
            "no answer counts for the quorum check, so a healthy leader steps down",
        )
        .changes("quorum_check::note_contact")
        .on_input(|node, _| {
            if let Some(leader) = leader(node.state) {
                leader.heard = NodeSet::EMPTY;
            }
        })
        .breaks(STAYS, quorum_checks())
        .with(for_quorum_checks)
        .long();
}

fn of_progress(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "server-transfers-by-heartbeat",
            "a leader asks the transferee to campaign only with its next heartbeat",
        )
        .changes("transfer::continue_transfer")
        .after_step(|node| {
            let heartbeat = Output::SetTimer(Timer::Raft(raft::Timer::Heartbeat));
            if !node.outputs.contains(&heartbeat) {
                node.outputs.retain(|output| !sends(output, is_timeout_now));
            }
        })
        .breaks(PROMPT, growing())
        .with(for_growing)
        .long();
    table
        .bug(
            "server-one-chunk-per-heartbeat",
            "a leader sends the next chunk of a snapshot only with its next heartbeat",
        )
        .changes("snapshot::on_received")
        .on_input(|node, input| {
            let mut server = node.machine.clone();
            server.raft.flow = Flow::StopAndWait;
            let is_delayed = matches!(
                input,
                Input::Message {
                    message: Message::Received { .. },
                    ..
                }
            );
            let mut lost = Outbox::default();
            let out = if is_delayed {
                &mut lost
            } else {
                &mut *node.out
            };
            handle(&server, node.state, input.clone(), out);
            Handling::Ignore
        })
        .breaks(CATCHES_UP, lagging())
        .with(for_lagging)
        .long();
    table
        .bug(
            "server-ignores-term-of-pre-vote",
            "without quorum checks, a deposed leader refuses the pre-votes of a member that it \
             has removed, and never learns its term",
        )
        .changes("pre_vote::on_request_pre_vote")
        .on_input(|node, input| {
            if let Input::Message { message, .. } = input
                && let Message::RequestPreVote { .. } = message
            {
                return handle_with(node, input, |server| {
                    server.raft.leadership = Leadership::CheckQuorum;
                });
            }
            Handling::Pass
        })
        .breaks(A_LEADER_COMMITS, deposed_leader())
        .with(for_deposed_leader)
        .long();
    table
        .bug(
            "server-learner-never-campaigns",
            "a learner has a later entry than the voter that has appended its promotion, and \
             neither votes nor campaigns",
        )
        .changes("pre_vote::on_request_pre_vote")
        .on_message(|node, _, message| {
            let own = node.state.durable.log.last();
            let is_behind = matches!(message, Message::RequestPreVote { last, .. } if *last < own);
            let learners = node.state.volatile.raft.members.membership.learners;
            Handling::ignore_if(is_behind && learners.contains(node.machine.raft.me))
        })
        .breaks(A_LEADER_COMMITS, promotion())
        .with(for_promotion)
        .long();
    table
        .bug(
            "server-forgets-forwarded-calls",
            "a leader appends a forwarded command each time that it arrives",
        )
        .changes("server::execute")
        .on_input(|node, _| node.state.volatile.origins = Map::new())
        .breaks(ONE_ENTRY, forwarded_put())
        .with(for_forwarded_put)
        .long();
}

fn of_lasting_faults(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "server-changes-without-poll",
            "a leader removes a live voter while another is dead (etcd issue 6420)",
        )
        .changes("server::poll::on_change")
        .on_call(|node, call| {
            let everyone = node.state.volatile.raft.members.membership.everyone();
            change_presuming(node, call, |_| everyone)
        })
        .breaks(STAYS_ALIVE, dead_voter())
        .with(for_dead_voter)
        .long();
    table
        .bug(
            "server-counts-earlier-answers",
            "a voter counts as alive for a change if it has answered since the last quorum check",
        )
        .changes("server::poll::on_change")
        .on_call(|node, call| change_presuming(node, call, |leader| leader.heard))
        .breaks(STAYS_ALIVE, dead_voter())
        .with(for_dead_voter)
        .long();
    table
        .bug(
            "server-waits-for-dead-transferee",
            "a leader never gives up a transfer, and takes no command meanwhile",
        )
        .changes("transfer::on_transfer_timeout")
        .on_timer(|node, timer| {
            postpone_if(
                matches!(timer, Timer::Raft(raft::Timer::Transfer)),
                node,
                *timer,
            )
        })
        .breaks(STAYS_ALIVE, dead_voter())
        .with(for_dead_voter)
        .long();
    table
        .bug(
            "server-hands-over-blindly",
            "a leader that stops chooses the longest log, even that of a voter that has died",
        )
        .changes("server::handover::hand_over")
        .on_timer(|node, timer| {
            let volatile = &mut node.state.volatile;
            if *timer == Timer::Stop
                && let Some(handover) = &mut volatile.handover
            {
                handover.answered = volatile.raft.members.membership.voters;
            }
        })
        .breaks(HANDS_OVER, dead_voter())
        .with(for_dead_voter)
        .long();
    table
        .bug(
            "server-deaf-leader-stays",
            "a leader that receives nothing keeps sending heartbeats, so nobody else is elected",
        )
        .changes("quorum_check::on_quorum_check")
        .on_timer(|node, timer| {
            postpone_if(
                matches!(timer, Timer::Raft(raft::Timer::Quorum)),
                node,
                *timer,
            )
        })
        .breaks(SERVES_WHILE_PARTITION, forwarded_put())
        .with(for_forwarded_put)
        .long();
    table
        .bug(
            "server-keeps-unanswered-calls",
            "a member that reaches no leader keeps its calls forever",
        )
        .changes("server::on_timer")
        .on_timer(|node, timer| postpone_if(matches!(timer, Timer::GiveUp(_)), node, *timer))
        .breaks(FREED, forwarded_put())
        .with(for_forwarded_put)
        .long();
}

fn of_slow_networks(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "server-ignores-window",
            "the entries in flight are limited by the number of their messages only",
        )
        .changes("flow_control::may_send")
        .on_input(|node, input| {
            handle_with(node, input, |server| server.raft.window_bytes_max = 1 << 20)
        })
        .breaks(WINDOW, by_window())
        .with(for_window)
        .long();
    table
        .bug(
            "server-records-no-bytes",
            "a leader records each message in flight as empty, so its window never fills",
        )
        .changes("flow_control::in_flight")
        .after_step(|node| {
            if let Some(leader) = leader(node.state) {
                unchecked::change_progress(leader, |progress| {
                    for message in &mut progress.in_flight {
                        message.bytes = 0;
                    }
                });
            }
        })
        .breaks(WINDOW, by_window())
        .with(for_window)
        .long();
    table
        .bug(
            "server-ignores-window-of-chunks",
            "the chunks in flight are limited by their number only",
        )
        .changes("snapshot::send_ahead")
        .on_input(|node, input| {
            if let Input::Message { message, .. } = input
                && let Message::Received { .. } = message
            {
                return handle_with(node, input, |server| server.raft.window_bytes_max = 1 << 20);
            }
            Handling::Pass
        })
        .breaks(WINDOW, lagging_with_window())
        .with(for_lagging_with_window)
        .long();
    table
        .bug(
            "server-never-resends-chunks",
            "a leader with a window takes a lost chunk to be under way forever",
        )
        .changes("snapshot::on_received")
        .on_input(|node, input| {
            handle_with(node, input, |server| {
                server.raft.timeouts.snapshot_resend_ms = u32::MAX;
            })
        })
        .breaks(A_LEADER_COMMITS, lagging_with_window())
        .with(for_lagging_with_window)
        .long();
    table
        .bug(
            "server-fixed-election-timeout",
            "the election timeout stays the same, however many elections fail",
        )
        .changes("backoff::doublings")
        .on_input(|node, input| {
            handle_with(node, input, |server| server.raft.election_doublings_max = 0)
        })
        .breaks(GROWS, backoff())
        .with(for_backoff)
        .long();
}

fn of_promotion(suite: &mut Suite) {
    let mut table = suite.table(model);
    table
        .bug(
            "server-promotes-only-when-level",
            "a learner is promoted only at a moment when it has every committed entry",
        )
        .changes("catch_up::has_caught_up")
        .on_call(|node, call| {
            let commit = node.state.volatile.raft.commit;
            if let Call::Members { .. } = call
                && let Some(leader) = leader(node.state)
            {
                unchecked::change_progress(leader, |progress| {
                    if let Some(round) = &mut progress.catch_up {
                        (round.target, round.has_kept_pace) = (commit, false);
                    }
                });
            }
        })
        .breaks(KEEPS_PACE, steady_writes())
        .with(for_steady_writes)
        .long();
    table
        .bug(
            "server-caught-up-forever",
            "a learner that has once caught up can be promoted at any later time",
        )
        .changes("catch_up::next_catch_up_round")
        .on_timer(|node, _| {
            if let Some(leader) = leader(node.state) {
                unchecked::change_progress(leader, |progress| {
                    if let Some(round) = &mut progress.catch_up
                        && round.has_kept_pace
                    {
                        round.target = progress.matching;
                    }
                });
            }
        })
        .breaks(FALLS_BEHIND, steady_writes())
        .with(for_steady_writes)
        .long();
}

fn leader(state: &mut State<Server>) -> Option<&mut Leader> {
    match &mut state.volatile.raft.role {
        Role::Leader(leader) => Some(leader),
        Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } => None,
    }
}

/// Handles the input as if a setting were different. Unlike with [`Bug::set`], the properties still
/// judge the member by its real setting.
fn handle_with(
    node: &mut Before<'_, Server>,
    input: &Input<Server>,
    change: fn(&mut Server),
) -> Handling {
    let mut server = node.machine.clone();
    change(&mut server);
    handle(&server, node.state, input.clone(), node.out);
    Handling::Ignore
}

/// Sets the timer again in place of handling it, if `condition` is true.
fn postpone_if(condition: bool, node: &mut Before<'_, Server>, timer: Timer) -> Handling {
    if condition {
        node.out.set_timer(timer);
    }
    Handling::ignore_if(condition)
}

/// A leader handles a change of the members as if the nodes `presumed_alive` had already answered
/// the poll by which it checks that the new voters are alive.
fn change_presuming(
    node: &mut Before<'_, Server>,
    call: &Call,
    presumed_alive: impl Fn(&Leader) -> NodeSet,
) -> Handling {
    let (Call::Members { .. }, Some(leader)) = (call, leader(node.state)) else {
        return Handling::Pass;
    };
    let alive = presumed_alive(leader);
    node.machine.on_call(node.state, call.clone(), node.out);
    if let Some(poll) = &mut node.state.volatile.poll {
        poll.answered = poll.answered.union(alive);
        // The write timer has nothing to write here, but handling it ends a poll that is complete.
        node.machine.on_timer(node.state, Timer::Write, node.out);
    }
    Handling::Ignore
}
