//! Properties of the settings for slow networks: the flow-control window, and growing election
//! timeouts.

use std::collections::VecDeque;

use quorate_checker::prefix::{N0, N1, N2};
use quorate_checker::property::Property;
use quorate_checker::require;
use quorate_checker::scope::of_nodes;
use quorate_machine::{Machine as _, NodeId};
use quorate_protocols::consensus::raft::server::{Call, Message, Server, Timer};
use quorate_protocols::consensus::raft::{self, Index, Role};

use super::super::clients::{NEW_CLIENT, first_put};
use super::Model;
use super::properties::encoded;
use crate::common::probes::{self, Probe, Reaction};

pub(super) const WINDOW: Property = Property {
    name: "the window bounds the bytes in flight",
    meaning: "The unacknowledged bytes sent to a follower exceed the window by at most the \
        latest message.",
    // This holds for entries and for the chunks of a snapshot. For a snapshot, the chunk that the
    // follower needs next does not count either.
};
pub(super) const GROWS: Property = Property {
    name: "election timeouts grow with failed elections",
    meaning: "After a failed election, a candidate waits at least twice as long for its votes.",
};
const ELECTED_LATE: &str = "a leader is elected with a longer timeout";

/// Adds [`WINDOW`] to a model that n0 leads.
///
/// The network of a model keeps every message, so it cannot tell which are still in flight. A
/// [probe](crate::common::probes) plays a slow follower instead, and measures the messages that it
/// gets.
pub(super) fn with_window(model: Model) -> Model {
    probes::always(model, WINDOW, |leader| {
        let fits = |follower| entries_fit(leader, follower) && chunks_fit(leader, follower);
        leader.machine().raft.me != N0 || [N1, N2].into_iter().all(fits)
    })
}

fn sent_to(follower: NodeId, reaction: Reaction<Server>) -> impl Iterator<Item = Message> {
    let sent = reaction.sent.into_iter();
    sent.filter_map(move |(to, message)| (to == follower).then_some(message))
}

/// True if messages of these sizes fit the window, not counting the last.
fn fit(leader: &Probe<Server>, mut sizes: Vec<usize>) -> bool {
    sizes.pop();
    sizes.iter().sum::<usize>() < leader.machine().raft.window_bytes_max as usize
}

/// Clients write, and the follower acknowledges one message for every three writes.
fn entries_fit(leader: &Probe<Server>, follower: NodeId) -> bool {
    let mut leader = leader.clone();
    let term = leader.state.durable.term;
    // The last index and the size of each message with entries that is not acknowledged.
    let mut in_flight: VecDeque<(Index, usize)> = VecDeque::new();
    (1..=8).all(|step| {
        let reaction = if step % 4 == 0
            && let Some((matching, _)) = in_flight.pop_front()
        {
            let round = u64::MAX;
            leader.receive(
                follower,
                Message::Appended {
                    term,
                    matching,
                    round,
                },
            )
        } else {
            let mut call = first_put(NEW_CLIENT + step);
            if let Call::Command { request_id, .. } = &mut call {
                // An older request id would be refused, once sessions have expired.
                request_id.since = leader.state.volatile.raft.commit.0;
            }
            leader.call(call)
        };
        for message in sent_to(follower, reaction) {
            if let Message::AppendEntries {
                previous, entries, ..
            } = message
                && !entries.is_empty()
            {
                let last = Index(previous.index.0 + entries.len() as u64);
                in_flight.push_back((last, encoded(&entries)));
            }
        }
        fit(&leader, in_flight.iter().map(|(_, bytes)| *bytes).collect())
    })
}

/// The follower acknowledges the first piece (a value or a session) of the leader's snapshot, which
/// travels in chunks of several pieces. After the next heartbeat it has no piece, as if it had
/// restarted.
fn chunks_fit(leader: &Probe<Server>, follower: NodeId) -> bool {
    let mut leader = leader.clone();
    [1, 0].into_iter().all(|offset| {
        let received = Message::Received {
            term: leader.state.durable.term,
            position: leader.state.durable.snapshot.position,
            offset,
            round: u64::MAX,
        };
        let mut sizes = Vec::new();
        for message in sent_to(follower, leader.receive(follower, received)) {
            if let Message::InstallSnapshot { chunk, .. } = message
                && chunk.offset > offset
            {
                sizes.push(encoded(&chunk.pieces));
            }
        }
        leader.fire(Timer::Raft(raft::Timer::Heartbeat));
        fit(&leader, sizes)
    })
}

/// Adds [`GROWS`].
pub(super) fn with_growing_timeouts(model: Model) -> Model {
    let member = model.machines().next().expect("a model has a node").clone();
    let usual = member.delay(&Timer::Raft(raft::Timer::Election)).start;
    model
        .always(of_nodes(GROWS), move |nodes| {
            for (id, node) in (0..).map(NodeId).zip(nodes) {
                let follows_failure = node.up().is_some_and(|state| {
                    matches!(state.volatile.raft.role, Role::Candidate { .. })
                        && state.durable.term.0 > state.durable.log.last().term.0 + 1
                });
                for timer in node.timers().iter().filter(|_| follows_failure) {
                    let delay = member.delay(timer).start;
                    require!(
                        delay >= 2 * usual,
                        "{id} campaigns after a failed election, and its timer {timer:?} may fire \
                         after {delay:?}. That is less than twice the usual {usual:?}."
                    )?;
                }
            }
            Ok(())
        })
        .sometimes(ELECTED_LATE, |state| {
            let mut roles = state.running().map(|(_, node)| &node.volatile.raft.role);
            roles.any(|role| matches!(role, Role::Leader(leader) if leader.grace_checks > 0))
        })
}
