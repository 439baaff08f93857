//! The rules for a single step of a server, in addition to [those of Raft](super::super::rules).

use quorate_consensus::raft::server::Server;
use quorate_consensus::raft::{Event, Index, Raft, Role, Snapshots};
use quorate_values::keyspace::Keyspace;

use super::super::NEW_CLIENT;
use super::super::rules::{DUE, Ruled, sends_what_is_due};
use super::calls;
use crate::raft::script::Op::{Get, Put};
use crate::trials::steps::{Rule, Step};

impl Ruled for Server {
    type Application = Keyspace;
    const RULES: &[Rule<Self>] = &[Rule {
        name: DUE,
        holds: |step| sends_what_is_due(step) && notes_forwarding(step) && waits_to_compact(step),
    }];

    fn settings(&self) -> &Raft<Keyspace> {
        &self.raft
    }

    fn calls() -> Vec<Self::Call> {
        calls(NEW_CLIENT, &[Put("Z"), Get])
    }
}

/// True if the server records, for each pending call, whether it was ever sent to a leader. When
/// the server gives up a command, this record decides whether it reports the command as refused
/// (never sent) or as abandoned.
fn notes_forwarding(step: &Step<'_, Server>) -> bool {
    let before = &step.before.volatile;
    let after = &step.after.volatile;
    let knows_leader = matches!(
        after.raft.role,
        Role::Leader(_) | Role::Follower { leader: Some(_) }
    );
    after.pending.iter().all(|(call_id, (_, is_sent))| {
        let was_sent = before.pending.get(call_id).is_some_and(|(_, it)| *it);
        *is_sent == (was_sent || knows_leader)
    })
}

/// True unless the server takes a snapshot before the number or the size of the new entries
/// requires one.
fn waits_to_compact(step: &Step<'_, Server>) -> bool {
    /// The maximum number of bytes by which a member may overestimate the encoding of an entry.
    const SLACK: usize = 20;
    let Snapshots::Every { entries, .. } = step.machine.raft.snapshots else {
        return true;
    };
    let log = &step.after.durable.log;
    let [old, new] = [&step.before, &step.after].map(|it| it.durable.snapshot.position.index.0);
    let is_installed = |event: &Event<_>| matches!(event, Event::Installed { .. });
    let size = |entry| postcard::to_allocvec(entry).map_or(0, |bytes| bytes.len()) + SLACK;
    let bytes = (old + 1..=new)
        .filter_map(|index| log.get(Index(index)))
        .map(size);
    old == new
        || step.events.iter().any(is_installed)
        || old + u64::from(entries) <= new
        || step.machine.snapshot_bytes <= bytes.sum()
}
