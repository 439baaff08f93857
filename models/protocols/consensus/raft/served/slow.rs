//! Properties of the settings for slow networks: the flow-control window, and growing election
//! timeouts.

use quorate_checker::scope::of_nodes;
use quorate_checker::state::NodeState;
use quorate_consensus::raft::{Index, Log, Progress, Role, Sending};
use quorate_values::keyspace::Keyspace;

use super::properties::encoded;
use super::{Member, Model};

/// A leader sends another message only while the bytes in flight are below the window size.
pub(super) const WINDOW: &str = "the window bounds the bytes in flight";
/// The election timeout of a candidate doubles for each failed election since the term of its last
/// entry, up to a maximum. A node that has an entry of the current term has the shortest timeout.
pub(super) const GROWS: &str = "election timeouts grow with failed elections";
const ELECTED_LATE: &str = "a leader is elected with a longer timeout";

/// The encoded size of the entries in flight, without those of the latest message.
fn entries_before_latest(log: &Log<Keyspace>, progress: &Progress<Keyspace>) -> usize {
    let earlier = progress.in_flight.iter().rev().skip(1);
    let indices = earlier.flat_map(|it| it.last.0 + 1 - it.entries..=it.last.0);
    encoded(indices.filter_map(|index| log.get(Index(index))))
}

/// The size of the snapshot chunks in flight, without the first and the latest.
fn chunks_before_latest(sending: &Sending<Keyspace>) -> usize {
    let earlier = sending.ahead.iter().rev().skip(1);
    earlier.map(|chunk| chunk.bytes).sum()
}

/// Adds [`WINDOW`].
pub(super) fn with_window(world: Model, bytes_max: u32) -> Model {
    let is_within = move |node: &NodeState<Member>| {
        let Some(state) = node.up() else {
            return true;
        };
        let Role::Leader(leader) = &state.volatile.raft.role else {
            return true;
        };
        let unwritten = state.volatile.unwritten.as_ref();
        let log = unwritten.unwrap_or(&state.durable.log);
        leader.progress.values().all(|progress| {
            let chunks = progress.sending.as_deref().map_or(0, chunks_before_latest);
            entries_before_latest(log, progress).max(chunks) < bytes_max as usize
        })
    };
    world.always(of_nodes(WINDOW), move |nodes| {
        nodes.iter().all(|it| is_within(it))
    })
}

/// Adds [`GROWS`].
pub(super) fn with_growing_timeouts(world: Model, doublings_max: u8) -> Model {
    let fits = move |node: &NodeState<Member>| {
        let Some(state) = node.up() else {
            return true;
        };
        let doublings = u64::from(state.volatile.raft.doublings);
        let terms = state.durable.term.0 - state.durable.log.last().term.0;
        let due = |failed: u64| failed.min(doublings_max.into());
        match state.volatile.raft.role {
            Role::Candidate { .. } => doublings == due(terms - 1),
            Role::Follower { .. } | Role::PreCandidate { .. } | Role::Leader(_) => {
                doublings <= due(terms)
            }
        }
    };
    world
        .always(of_nodes(GROWS), move |nodes| {
            nodes.iter().all(|it| fits(it))
        })
        .sometimes(ELECTED_LATE, |state| {
            state.running().any(|(_, node)| {
                matches!(&node.volatile.raft.role, Role::Leader(it) if 0 < it.grace_checks)
            })
        })
}
