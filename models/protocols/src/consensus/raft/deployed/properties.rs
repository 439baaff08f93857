//! The properties that a member has, as `quorate serve` runs it, besides those of Raft.

use quorate_checker::clocks::{Timed, TimedTimer};
use quorate_machine::encoding::encode_unchecked;
use quorate_protocols::consensus::raft::server::{self, Message, Server, Timer};
use quorate_protocols::consensus::raft::{
    self, Command, CurrentMembership, Entry, Flow, Index, Membership, Role, Snapshots,
};

use super::super::leases::Timeouts;
use super::super::properties::{
    HasHistory, HasRaft, Running, a_leader_committed, committed_store, running,
};
use super::Member;
use crate::common::prelude::*;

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
) -> Result<(), Evidence> {
    let history = snapshot.ghost.as_ref();
    let committed = |last: Index| {
        let entries = (1..=last.0).zip(&history.committed);
        entries.map(|(_, (entry, _))| entry)
    };
    let initial = CurrentMembership {
        index: Index(0),
        membership: Membership::of(first),
    };
    running(snapshot).try_for_each(|node| {
        let (id, durable, volatile) = (node.id, node.durable, node.volatile);
        let (last, store) = (durable.snapshot.position.index, &durable.snapshot.store);
        let due = committed_store(history, id, last, clients_max)?;
        require!(
            *store == due,
            "The snapshot of {id} has {store:?}, but the entries up to index {last:?} \
             result in {due:?}."
        )?;
        let (members, due) = (durable.snapshot.members, latest_change(committed(last)));
        require!(
            members == due,
            "The snapshot of {id} has the {}, but the entries up to index {last:?} \
             result in the {}.",
            in_words(members.unwrap_or(initial)),
            in_words(due.unwrap_or(initial))
        )?;
        let whole_log = committed(durable.log.base().index).chain(durable.log.entries());
        let due = latest_change(whole_log).unwrap_or(initial);
        require!(
            volatile.members == due,
            "{id} uses the {}, but its snapshot and its log result in the {}.",
            in_words(volatile.members),
            in_words(due)
        )
    })
}

fn in_words(CurrentMembership { index, membership }: CurrentMembership) -> String {
    format!("{membership:?} of index {index:?}")
}

/// The size of these values in a datagram or a journal, in bytes.
pub(super) fn encoded<T: Serialize>(values: impl IntoIterator<Item = T>) -> usize {
    let bytes = |value| encode_unchecked(&value).len();
    values.into_iter().map(bytes).sum()
}

pub(super) fn is_bounded<M: HasServer>(
    server: &Server,
    id: NodeId,
    state: &State<M>,
) -> Result<(), Evidence> {
    let (
        Snapshots::Every {
            entries, kept_max, ..
        },
        Flow::Pipelined { messages_max },
    ) = (server.raft.snapshots, server.raft.flow)
    else {
        unreachable!("a deployed server has snapshots and pipelining");
    };
    let at_most = |what: &str, count: usize, most: usize| {
        require!(
            count <= most,
            "{id} has {count} {what}, and its settings allow {most}."
        )
    };
    let durable = &state.durable;
    let volatile = M::server(&state.volatile);
    let snapshot = durable.snapshot.position.index.0;
    let commit = volatile.raft.commit.0;
    let applied = (snapshot + 1..=commit).filter_map(|index| durable.log.get(Index(index)));
    at_most(
        "applied entries after its snapshot",
        (snapshot..commit).count(),
        entries as usize - 1,
    )?;
    at_most(
        "bytes of applied entries after its snapshot",
        encoded(applied),
        server.snapshot_bytes - 1,
    )?;
    // A log may exceed `kept_bytes_max` by the entries between two snapshots, or by half the store
    // for a follower that catches up. In every model, the setting is larger than either.
    let kept = (1..=snapshot).filter_map(|index| durable.log.get(Index(index)));
    at_most(
        "entries from before its snapshot",
        (durable.log.base().index.0..snapshot).count(),
        kept_max as usize,
    )?;
    at_most(
        "bytes of entries from before its snapshot",
        encoded(kept),
        server.kept_bytes_max,
    )?;

    let messages_max = messages_max as usize;
    if let Role::Leader(leader) = &volatile.raft.role {
        for progress in leader.progress.values() {
            let chunks = progress
                .sending
                .as_ref()
                .map_or(0, |sending| sending.ahead.len() + 1);
            let messages = progress.in_flight.len().max(chunks);
            at_most("messages in flight to one follower", messages, messages_max)?;
        }
    } else {
        require!(
            volatile.origins.is_empty() && volatile.poll.is_none(),
            "{id} does not lead, but keeps the forwarded calls {:?} and the poll {:?}.",
            volatile.origins,
            volatile.poll
        )?;
    }
    if let Some(receiving) = &volatile.raft.receiving {
        let position = receiving.snapshot.position;
        require!(
            commit < position.index.0,
            "{id} keeps a part of the snapshot up to {position:?}, although it has committed \
             index {commit}."
        )?;
        at_most(
            "chunks that came early",
            receiving.early.len(),
            messages_max - 1,
        )?;
    }
    at_most(
        "pending calls",
        volatile.pending.len(),
        server.raft.pending_max,
    )
}

/// Checks [`ONE_ENTRY`]. The check is valid only in a model in which no client retries.
pub(super) fn has_no_repeated_command<M: HasServer, G: HasHistory<M>>(
    snapshot: &Snapshot<'_, M, G>,
) -> Result<(), Evidence> {
    for (id, disk) in snapshot.durable_states() {
        // The history has the entries that the log has compacted.
        let compacted = (0..disk.log.base().index.0).zip(&snapshot.ghost.as_ref().committed);
        let entries = compacted
            .map(|(_, (entry, _))| entry)
            .chain(disk.log.entries());
        let mut seen = BTreeSet::new();
        for Entry { command, .. } in entries {
            require!(
                *command == Command::NoOp || seen.insert(command),
                "The log of {id} has {command:?} twice."
            )?;
        }
    }
    Ok(())
}

/// Checks [`MESSAGES`].
pub(super) fn messages_fit<'a>(
    server: &Server,
    mut messages: impl Iterator<Item = Envelope<'a, Message>>,
) -> Result<(), Evidence> {
    messages.try_for_each(
        |Envelope {
             from, to, message, ..
         }| {
            let Some((count, count_max, bytes)) = oversize(server, message) else {
                return Ok(());
            };
            let bytes_max = server.raft.batch_bytes_max;
            Err(format!(
            "{from} sends {to} {count} entries or pieces with {bytes} bytes in one message. The \
             limits are {count_max} of them, and {bytes_max} bytes."
        ).into())
        },
    )
}

/// True if a message is within the limits.
pub(in crate::consensus::raft) fn message_fits(server: &Server, message: &Message) -> bool {
    oversize(server, message).is_none()
}

/// For a message beyond the limits, the number of its entries or pieces, the limit on that number,
/// and their bytes. A single entry, or a single piece of a snapshot, is allowed whatever its size.
fn oversize(server: &Server, message: &Message) -> Option<(usize, u32, usize)> {
    let raft = &server.raft;
    let (count, count_max, bytes) = if let Message::AppendEntries { entries, .. } = message {
        (entries.len(), raft.batch_entries_max, encoded(entries))
    } else if let Message::InstallSnapshot { chunk, .. } = message
        && let Snapshots::Every { pieces_max, .. } = raft.snapshots
    {
        (chunk.pieces.len(), pieces_max, encoded(&chunk.pieces))
    } else {
        return None;
    };
    let fits = count <= 1 || count <= count_max as usize && bytes <= raft.batch_bytes_max as usize;
    (!fits).then_some((count, count_max, bytes))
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
