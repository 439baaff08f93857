//! Follows the commands that a node applies, by reading its log.

use std::fmt;

use quorate_protocols::consensus::raft::{
    Effects, Encoded, Index, Log, StateMachine, UserApplication,
};

use super::RaftNode;
use crate::raft_error::RaftError;
use crate::state_machine::Catching;

/// The commands that have taken effect at a node, in their order: see [`RaftNode::follow`]. Every
/// node gives the same commands at the same indices. A slow reader never holds the node up.
pub struct Commands<S: StateMachine> {
    node: RaftNode<S>,
    next: Index,
    seen: Option<Seen<S>>,
}

/// The node's log at the last look. It shares its memory with the node's own.
struct Seen<S: StateMachine> {
    log: Log<UserApplication<S, Catching>>,
    effects: Effects,
    applied: Index,
}

impl<S: StateMachine> Commands<S> {
    pub(super) fn new(node: RaftNode<S>, index: u64) -> Self {
        Self {
            node,
            next: Index(index.max(1)),
            seen: None,
        }
    }

    /// Waits, without a timeout, for the next entry that has an effect. Returns its index with its
    /// commands. There is one, unless a client's pipeline at a server has shared the entry. If the
    /// future is dropped, no entry is lost.
    ///
    /// # Errors
    ///
    /// [`RaftError::Compacted`], [`RaftError::Undecodable`] or [`RaftError::Stopped`].
    pub async fn next(&mut self) -> Result<(u64, Vec<S::Command>), RaftError> {
        loop {
            let index = self.next;
            let Some(seen) = self.seen.as_ref().filter(|seen| index <= seen.applied) else {
                self.seen = None;
                self.seen = Some(self.look().await?);
                continue;
            };
            let entry = seen
                .log
                .get(index)
                .expect("the log has the applied entries after its base");
            let commands = seen.effects.commands(index, entry).into_iter();
            let commands: Option<Vec<_>> = commands.map(Encoded::decoded::<S>).collect();
            let commands = commands.ok_or(RaftError::Undecodable { index: index.0 })?;
            self.next = index.next();
            if !commands.is_empty() {
                return Ok((index.0, commands));
            }
        }
    }

    /// Waits until the node has applied the next entry, and takes its log.
    async fn look(&self) -> Result<Seen<S>, RaftError> {
        let next = self.next;
        self.node
            .wait_for(|status| next.0 <= status.applied)
            .await?;
        let look = self.node.handle().inspect(|state, _| Seen {
            log: state.durable.log.clone(),
            effects: state.volatile.raft.store.values.effects().clone(),
            applied: state.volatile.raft.commit,
        });
        let seen = look.await.map_err(RaftError::of_inspection)?;
        let known = seen.effects.first().unwrap_or(seen.applied.next());
        let first = known.max(seen.log.base().index.next());
        if next < first {
            return Err(RaftError::Compacted { first: first.0 });
        }
        Ok(seen)
    }
}

impl<S: StateMachine> fmt::Debug for Commands<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Commands")
            .field("next", &self.next)
            .finish_non_exhaustive()
    }
}
