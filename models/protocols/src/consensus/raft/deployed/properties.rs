//! The properties that a member has, as `quorate serve` runs it, besides those of Raft.

use std::collections::BTreeSet;

use quorate_checker::clocks::{Timed, TimedTimer};
use quorate_checker::ghost::Ghost;
use quorate_checker::property::Property;
use quorate_checker::state::{NodeState, Snapshot};
use quorate_machine::encoding::encode_unchecked;
use quorate_machine::{NodeSet, State};
use quorate_protocols::consensus::raft::server::{self, Message, Server, Timer};
use quorate_protocols::consensus::raft::{
    self, Command, CurrentMembership, Entry, Flow, Index, Membership, Role, Snapshots,
};
use serde::Serialize;

use super::super::leases::Timeouts;
use super::super::properties::{HasHistory, HasRaft, Running, a_leader_committed, running};
use super::Member;

pub(super) const SNAPSHOTS: Property = Property {
    name: "snapshots and members match the log",
    meaning: "A snapshot holds the store and the membership as of its last entry.",
    // A node uses the latest membership that its snapshot or its log contains.
};
pub(super) const BOUNDED: Property = Property {
    name: "memory stays within its limits",
    meaning: "A member keeps no more calls, entries, bytes, unanswered messages and chunks than \
        its settings allow.",
};
pub(super) const MESSAGES: Property = Property {
    name: "messages stay within their limits",
    meaning: "A message has no more entries, pieces and bytes than the settings allow.",
};
pub(super) const ONE_ENTRY: Property = Property {
    name: "a call has one entry",
    meaning: "A call that is forwarded again gets no second log entry.",
    // This holds at the same leader and at the next one.
};

/// A machine that contains a [`Server`].
pub(super) trait HasServer: HasRaft {
    /// The volatile state of the server.
    fn server(volatile: &Self::Volatile) -> &server::Volatile;

    /// Returns the server timer that `timer` stands for, if any.
    fn server_timer(timer: &Self::Timer) -> Option<Timer>;
}

impl HasServer for Member {
    fn server(volatile: &server::Volatile) -> &server::Volatile {
        volatile
    }

    fn server_timer(timer: &Timer) -> Option<Timer> {
        Some(*timer)
    }
}

impl HasServer for Timed<Member, Timeouts> {
    fn server(timed: &Self::Volatile) -> &server::Volatile {
        &timed.volatile
    }

    fn server_timer(timer: &TimedTimer<Timer>) -> Option<Timer> {
        match timer {
            TimedTimer::Timer(timer) => Some(*timer),
            TimedTimer::Tick => None,
        }
    }
}

/// The latest change of the members among these entries, which begin at index 1.
fn latest_change<'a>(entries: impl Iterator<Item = &'a Entry>) -> Option<CurrentMembership> {
    (1..)
        .map(Index)
        .zip(entries)
        .filter_map(|(index, entry)| match entry.command {
            Command::Members(membership) => Some(CurrentMembership { index, membership }),
            Command::NoOp | Command::Apply { .. } => None,
        })
        .last()
}

pub(super) fn snapshots_match_the_log<M: HasServer, G: HasHistory<M>>(
    snapshot: &Snapshot<'_, M, G>,
    first: NodeSet,
    clients_max: u32,
) -> bool {
    let history = snapshot.ghost.as_ref();
    let committed = |last: Index| {
        let entries = (1..=last.0).zip(&history.committed);
        entries.map(|(_, (entry, _))| entry)
    };
    let initial = CurrentMembership {
        index: Index(0),
        membership: Membership::of(first),
    };
    running(snapshot).all(|node| {
        let durable = node.durable;
        let last = durable.snapshot.position.index;
        let whole_log = committed(durable.log.base().index).chain(durable.log.entries());
        history.store(last, clients_max).as_ref() == Some(&durable.snapshot.store)
            && durable.snapshot.members == latest_change(committed(last))
            && node.volatile.members == latest_change(whole_log).unwrap_or(initial)
    })
}

/// The size of these values in a datagram or a journal, in bytes.
pub(super) fn encoded<T: Serialize>(values: impl IntoIterator<Item = T>) -> usize {
    let bytes = |value| encode_unchecked(&value).len();
    values.into_iter().map(bytes).sum()
}

pub(super) fn is_bounded<M: HasServer>(server: &Server, state: &State<M>) -> bool {
    let (
        Snapshots::Every {
            entries, kept_max, ..
        },
        Flow::Pipelined { messages_max },
    ) = (server.raft.snapshots, server.raft.flow)
    else {
        return false;
    };
    let durable = &state.durable;
    let volatile = M::server(&state.volatile);
    let snapshot = durable.snapshot.position.index.0;
    let commit = volatile.raft.commit.0;
    let applied = (snapshot + 1..=commit).filter_map(|index| durable.log.get(Index(index)));
    // A log may exceed `kept_bytes_max` by the entries between two snapshots, or by half the store
    // for a follower that catches up. In every model, the setting is larger than either.
    let kept = (1..=snapshot).filter_map(|index| durable.log.get(Index(index)));
    let is_compacted = commit - snapshot < entries.into()
        && encoded(applied) < server.snapshot_bytes
        && encoded(kept) <= server.kept_bytes_max
        && snapshot - durable.log.base().index.0 <= kept_max.into();

    let messages_max = messages_max as usize;
    let is_paced = match &volatile.raft.role {
        Role::Leader(leader) => leader.progress.values().all(|progress| {
            let chunks = progress
                .sending
                .iter()
                .map(|sending| sending.ahead.len() + 1)
                .sum();
            progress.in_flight.len().max(chunks) <= messages_max
        }),
        Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } => {
            volatile.origins.is_empty() && volatile.poll.is_none()
        }
    };
    let is_needed = |receiving: &raft::Receiving| {
        commit < receiving.snapshot.position.index.0 && receiving.early.len() < messages_max
    };
    is_compacted
        && is_paced
        && volatile.raft.receiving.as_deref().is_none_or(is_needed)
        && volatile.pending.len() <= server.raft.pending_max
}

/// Checks [`ONE_ENTRY`]. The check is valid only in a model in which no client retries.
pub(super) fn has_no_repeated_command<M: HasServer>(nodes: &[&NodeState<M>]) -> bool {
    let mut disks = nodes.iter().filter_map(|node| node.durable());
    disks.all(|durable| {
        let mut seen = BTreeSet::new();
        let mut commands = durable.log.entries().map(|entry| &entry.command);
        commands.all(|command| *command == Command::NoOp || seen.insert(command))
    })
}

/// True if a message is within the limits. A single entry, or a single piece of a snapshot, is
/// always allowed, whatever its size.
pub(in crate::consensus::raft) fn message_fits(server: &Server, message: &Message) -> bool {
    let raft = &server.raft;
    let fits = |count: usize, count_max: u32, bytes: usize| {
        count <= 1 || count <= count_max as usize && bytes <= raft.batch_bytes_max as usize
    };
    if let Message::AppendEntries { entries, .. } = message {
        fits(entries.len(), raft.batch_entries_max, encoded(entries))
    } else if let Message::InstallSnapshot { chunk, .. } = message
        && let Snapshots::Every { pieces_max, .. } = raft.snapshots
    {
        fits(chunk.pieces.len(), pieces_max, encoded(&chunk.pieces))
    } else {
        true
    }
}

/// True if a leader has committed its log, and no client request, message or snapshot transfer is
/// still in progress. A node that is not a member may still wait for a leader.
pub(super) fn is_at_rest<M: HasServer, G: Ghost<M>>(snapshot: &Snapshot<'_, M, G>) -> bool {
    let is_idle = |node: Running<'_>| {
        let Role::Leader(leader) = &node.volatile.role else {
            return false;
        };
        let members = node.volatile.members.membership;
        let mut nodes = snapshot
            .running()
            .filter(|(id, _)| members.everyone().contains(*id));
        leader.waiting.is_empty()
            && nodes.all(|(id, state)| {
                let volatile = M::server(&state.volatile);
                let is_known = |progress: &raft::Progress| {
                    progress.matching == node.durable.log.last().index
                        && progress.in_flight.is_empty()
                        && progress.sending.is_none()
                };
                volatile.pending.is_empty()
                    && volatile.origins.is_empty()
                    && volatile.unwritten.is_none()
                    && volatile.poll.is_none()
                    && leader.progress.get(&id).is_none_or(is_known)
                    && snapshot
                        .clients
                        .iter()
                        .all(|client| client.waiting != Some(id))
            })
    };
    a_leader_committed(snapshot) && running(snapshot).any(is_idle)
}
