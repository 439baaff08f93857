//! Seeded bugs of a member as `quorate serve` runs it. Several are real mistakes that once passed
//! every property.
//!
//! Their names begin with `server-`, since they need a whole [`Server`] and not Raft alone.

use quorate_checker::check::Check;
use quorate_checker::property::Property;
use quorate_checker::variant::Mutation;
use quorate_machine::{Input, Map, NodeSet, Outbox, Output, State};
use quorate_protocols::consensus::raft::server::{Call, Event, Message, Server, Timer};
use quorate_protocols::consensus::raft::{self, Leadership, MemberChange, Reply, Role, unchecked};

use super::super::properties::A_LEADER_COMMITS;
use super::handover::HANDS_OVER;
use super::history::ANSWERS;
use super::invalid_messages::IGNORED;
use super::liveness::{CATCHES_UP, PROMPT, STAYS, STEPS_DOWN};
use super::models::{
    Builder, backing_off, by_size, by_window, dead_voter, growing, lagging, lagging_with_window,
    partition_while_writing, promoting, promoting_under_writes, quorum_checks,
    without_quorum_checks,
};
use super::partitions::{FREED, SERVES, STAYS_ALIVE};
use super::promotion::{FALLS_BEHIND, KEEPS_PACE};
use super::properties::{BOUNDED, MESSAGES, ONE_ENTRY, SNAPSHOTS};
use super::refused_requests::REFUSALS;
use super::slow_networks::{GROWS, WINDOW};
use crate::common::prelude::{name_of, with};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    AnswersChangeAtOnce,
    SnapshotWithoutMembers,
    IgnoresSnapshotBytes,
    NeverBoundsLog,
    IgnoresBatchBytes,
    RemovesLastVoter,
    TrustsStrangers,
    NeverStepsDown,
    EndlessGrace,
    HearsNobody,
    TransfersByHeartbeat,
    OneChunkPerHeartbeat,
    IgnoresTermOfPreVote,
    LearnerNeverCampaigns,
    ForgetsForwardedCalls,
    ChangesWithoutPoll,
    CountsEarlierAnswers,
    WaitsForDeadTransferee,
    HandsOverBlindly,
    DeafLeaderStays,
    KeepsUnansweredCalls,
    IgnoresWindow,
    RecordsNoBytes,
    IgnoresWindowOfChunks,
    NeverResendsChunks,
    FixedElectionTimeout,
    PromotesOnlyWhenLevel,
    CaughtUpForever,
}

/// A check that `bug` violates `property` in `model`.
#[track_caller]
fn seeded(bug: Bug, model: Builder, property: Property, description: &'static str) -> Check {
    Check::violates(property, move || {
        model(&format!("server-{}", name_of(bug)), &with(bug)).describe(description)
    })
}

#[expect(clippy::too_many_lines, reason = "a list of checks")]
pub(super) fn bugs() -> Vec<Check> {
    vec![
        seeded(
            Bug::AnswersChangeAtOnce,
            growing,
            ANSWERS,
            "a leader answers a change of the members before the change is committed",
        ),
        seeded(
            Bug::SnapshotWithoutMembers,
            growing,
            SNAPSHOTS,
            "a node installs a snapshot, and keeps the members that it had before",
        ),
        seeded(
            Bug::IgnoresSnapshotBytes,
            by_size,
            BOUNDED,
            "snapshots are due by the number of entries only, however large the entries are",
        ),
        seeded(
            Bug::NeverBoundsLog,
            by_size,
            BOUNDED,
            "the entries that the log keeps from before its snapshot are limited by number only",
        ),
        seeded(
            Bug::IgnoresBatchBytes,
            by_size,
            MESSAGES,
            "a message is limited by its number of entries or pieces only",
        ),
        seeded(
            Bug::RemovesLastVoter,
            growing,
            REFUSALS,
            "the last voter can be removed, after which nobody can ever lead",
        ),
        seeded(
            Bug::TrustsStrangers,
            growing,
            IGNORED,
            "a member follows a leader that is neither a member nor a spare",
        ),
        seeded(
            Bug::NeverStepsDown,
            quorum_checks,
            STEPS_DOWN,
            "every quorum check passes",
        ),
        seeded(
            Bug::EndlessGrace,
            backing_off,
            STEPS_DOWN,
            "a leader that was elected with a longer timeout may fail any number of quorum checks",
        ),
        seeded(
            Bug::HearsNobody,
            quorum_checks,
            STAYS,
            "no answer counts for the quorum check, so a healthy leader steps down",
        ),
        seeded(
            Bug::TransfersByHeartbeat,
            growing,
            PROMPT,
            "a leader asks the transferee to campaign only with its next heartbeat",
        ),
        seeded(
            Bug::OneChunkPerHeartbeat,
            lagging,
            CATCHES_UP,
            "a leader sends the next chunk of a snapshot only with its next heartbeat",
        ),
        seeded(
            Bug::IgnoresTermOfPreVote,
            without_quorum_checks,
            A_LEADER_COMMITS,
            "without quorum checks, a deposed leader refuses the pre-votes of a member that it \
             has removed, and never learns its term",
        ),
        seeded(
            Bug::LearnerNeverCampaigns,
            promoting,
            A_LEADER_COMMITS,
            "a learner has a later entry than the voter that has appended its promotion, and \
             neither votes nor campaigns",
        ),
        seeded(
            Bug::ForgetsForwardedCalls,
            partition_while_writing,
            ONE_ENTRY,
            "a leader appends a forwarded command each time that it arrives",
        ),
        seeded(
            Bug::ChangesWithoutPoll,
            dead_voter,
            STAYS_ALIVE,
            "a leader removes a live voter while another is dead (etcd issue 6420)",
        ),
        seeded(
            Bug::CountsEarlierAnswers,
            dead_voter,
            STAYS_ALIVE,
            "a voter counts as alive for a change if it has answered since the last quorum check",
        ),
        seeded(
            Bug::WaitsForDeadTransferee,
            dead_voter,
            STAYS_ALIVE,
            "a leader never gives up a transfer, and takes no command meanwhile",
        ),
        seeded(
            Bug::HandsOverBlindly,
            dead_voter,
            HANDS_OVER,
            "a leader that stops chooses the longest log, even that of a voter that has died",
        ),
        seeded(
            Bug::DeafLeaderStays,
            partition_while_writing,
            SERVES,
            "a leader that receives nothing keeps sending heartbeats, so nobody else is elected",
        ),
        seeded(
            Bug::KeepsUnansweredCalls,
            partition_while_writing,
            FREED,
            "a member that reaches no leader keeps its calls forever",
        ),
        seeded(
            Bug::IgnoresWindow,
            by_window,
            WINDOW,
            "the entries in flight are limited by the number of their messages only",
        ),
        seeded(
            Bug::RecordsNoBytes,
            by_window,
            WINDOW,
            "a leader records each message in flight as empty, so its window never fills",
        ),
        seeded(
            Bug::IgnoresWindowOfChunks,
            lagging_with_window,
            WINDOW,
            "the chunks in flight are limited by their number only",
        ),
        seeded(
            Bug::NeverResendsChunks,
            lagging_with_window,
            A_LEADER_COMMITS,
            "a leader with a window takes a lost chunk to be under way forever",
        ),
        seeded(
            Bug::FixedElectionTimeout,
            backing_off,
            GROWS,
            "the election timeout stays the same, however many elections fail",
        ),
        seeded(
            Bug::PromotesOnlyWhenLevel,
            promoting_under_writes,
            KEEPS_PACE,
            "a learner is promoted only at a moment when it has every committed entry",
        ),
        seeded(
            Bug::CaughtUpForever,
            promoting_under_writes,
            FALLS_BEHIND,
            "a learner that has once caught up can be promoted at any later time",
        ),
    ]
}

impl Bug {
    /// Changes what a leader counts at its quorum checks: the checks that it may still fail, and
    /// the rounds by which it decides whether its learners have caught up.
    fn change_counts(self, state: &mut State<Server>, input: &Input<Server>) {
        let volatile = &mut state.volatile.raft;
        let Role::Leader(leader) = &mut volatile.role else {
            return;
        };
        let is_check = matches!(input, Input::Timer(Timer::Raft(raft::Timer::Quorum)));
        if self == Self::EndlessGrace && is_check && leader.grace_checks > 0 {
            leader.grace_checks += 1;
        }
        for learner in volatile.members.membership.learners {
            let Some(progress) = leader.progress.get_mut(&learner) else {
                continue;
            };
            match (self, input, &mut progress.catch_up) {
                (Self::PromotesOnlyWhenLevel, Input::Call(Call::Members { .. }), Some(round)) => {
                    round.target = volatile.commit;
                    round.has_kept_pace = false;
                }
                (Self::CaughtUpForever, Input::Timer(_), Some(round)) if round.has_kept_pace => {
                    round.target = progress.matching;
                }
                _ => {}
            }
        }
    }

    /// The settings with which the buggy member handles an input.
    fn settings(self, correct: &Server, input: &Input<Server>) -> Server {
        let mut server = correct.clone();
        match (self, input) {
            (Self::IgnoresSnapshotBytes, _) => server.snapshot_bytes = usize::MAX,
            (Self::NeverBoundsLog, _) => server.kept_bytes_max = usize::MAX,
            (Self::IgnoresBatchBytes, _) => server.raft.batch_bytes_max = u32::MAX,
            (Self::IgnoresWindow, _)
            | (
                Self::IgnoresWindowOfChunks,
                Input::Message {
                    message: Message::Received { .. },
                    ..
                },
            ) => server.raft.window_bytes_max = 1 << 20,
            (Self::NeverResendsChunks, _) => server.raft.timeouts.snapshot_resend_ms = u32::MAX,
            (Self::FixedElectionTimeout, _) => server.raft.election_doublings_max = 0,
            (Self::TrustsStrangers, _) => server.raft.spares = NodeSet::first(64),
            (Self::OneChunkPerHeartbeat, _) => {
                server.raft.flow = raft::Flow::StopAndWait;
            }
            (
                Self::IgnoresTermOfPreVote,
                Input::Message {
                    message: Message::RequestPreVote { .. },
                    ..
                },
            ) => server.raft.leadership = Leadership::CheckQuorum,
            _ => {}
        }
        server
    }
}

/// Handles a client request to change the members, as if the nodes in `presumed_alive` had already
/// answered the poll by which the leader checks that the new voters are alive.
fn change_presuming(
    server: &Server,
    state: &mut State<Server>,
    call: Input<Server>,
    presumed_alive: NodeSet,
    out: &mut Outbox<Server>,
) {
    quorate_machine::handle(server, state, call, out);
    if let Some(poll) = &mut state.volatile.poll {
        poll.answered = poll.answered.union(presumed_alive);
        // The write timer has nothing to write here, but handling it ends a poll that is complete.
        quorate_machine::handle(server, state, Input::Timer(Timer::Write), out);
    }
}

impl Mutation<Server> for Bug {
    fn modify_input(
        &self,
        correct: &Server,
        state: &mut State<Server>,
        input: Input<Server>,
        out: &mut Outbox<Server>,
    ) -> Option<Input<Server>> {
        let server = self.settings(correct, &input);
        if server != *correct {
            let is_delayed = *self == Self::OneChunkPerHeartbeat
                && matches!(
                    &input,
                    Input::Message {
                        message: Message::Received { .. },
                        ..
                    }
                );
            let mut lost = Outbox::default();
            let out = if is_delayed { &mut lost } else { out };
            quorate_machine::handle(&server, state, input, out);
            return None;
        }
        if *self == Self::ForgetsForwardedCalls {
            state.volatile.origins = Map::new();
        }
        self.change_counts(state, &input);
        let volatile = &mut state.volatile.raft;
        let members = volatile.members.membership;
        match (self, &input, &mut volatile.role) {
            (Self::HandsOverBlindly, Input::Timer(Timer::Stop), _) => {
                if let Some(handover) = &mut state.volatile.handover {
                    handover.answered = members.voters;
                }
            }
            (Self::NeverStepsDown, _, Role::Leader(leader)) => leader.heard = members.voters,
            (Self::DeafLeaderStays, Input::Timer(timer @ Timer::Raft(raft::Timer::Quorum)), _)
            | (
                Self::WaitsForDeadTransferee,
                Input::Timer(timer @ Timer::Raft(raft::Timer::Transfer)),
                _,
            )
            | (Self::KeepsUnansweredCalls, Input::Timer(timer @ Timer::GiveUp(_)), _) => {
                out.set_timer(*timer);
                return None;
            }
            (
                Self::ChangesWithoutPoll | Self::CountsEarlierAnswers,
                Input::Call(Call::Members { .. }),
                Role::Leader(leader),
            ) => {
                let presumed_alive = if *self == Self::ChangesWithoutPoll {
                    members.everyone()
                } else {
                    leader.heard
                };
                change_presuming(correct, state, input, presumed_alive, out);
                return None;
            }
            (Self::HearsNobody, _, Role::Leader(leader)) => leader.heard = NodeSet::EMPTY,
            (Self::LearnerNeverCampaigns, Input::Message { message, .. }, _) => {
                let is_behind = matches!(message, Message::RequestPreVote { last, .. }
                    if *last < state.durable.log.last());
                if is_behind && members.learners.contains(correct.raft.me) {
                    return None;
                }
            }
            (
                Self::RemovesLastVoter,
                Input::Call(Call::Members { change, .. }),
                Role::Leader(_),
            ) if *change == MemberChange::Remove(correct.raft.me) && members.voters.len() == 1 => {
                volatile.members.membership.voters = NodeSet::EMPTY;
                return None;
            }
            (Self::AnswersChangeAtOnce, Input::Call(Call::Members { call_id, .. }), _) => {
                let call_id = *call_id;
                let reply = Reply::Done;
                out.emit(Event::Replied { call_id, reply });
            }
            _ => {}
        }
        Some(input)
    }

    fn modify_output(
        &self,
        _: &Server,
        before: &State<Server>,
        state: &mut State<Server>,
        mut outputs: Vec<Output<Server>>,
    ) -> Vec<Output<Server>> {
        let is_installed =
            |output: &Output<Server>| matches!(output, Output::Event(Event::Installed { .. }));
        if *self == Self::SnapshotWithoutMembers && outputs.iter().any(is_installed) {
            state.volatile.raft.members = before.volatile.raft.members;
        }
        if *self == Self::RecordsNoBytes
            && let Role::Leader(leader) = &mut state.volatile.raft.role
        {
            unchecked::change_progress(leader, |progress| {
                for message in &mut progress.in_flight {
                    message.bytes = 0;
                }
            });
        }
        let heartbeat = Output::SetTimer(Timer::Raft(raft::Timer::Heartbeat));
        if *self == Self::TransfersByHeartbeat && !outputs.contains(&heartbeat) {
            outputs.retain(|output| {
                !matches!(
                    output,
                    Output::Send {
                        message: Message::TimeoutNow { .. },
                        ..
                    }
                )
            });
        }
        outputs
    }
}
