//! Follows the commands that a node applies, by reading its log.

use std::collections::VecDeque;
use std::fmt;

use quorate_protocols::consensus::raft::{
    Effects, Encoded, Index, Log, StateMachine, UserApplication,
};
use serde::{Deserialize, Serialize};

use super::{RaftNode, Status};
use crate::raft_error::RaftError;
use crate::state_machine::Catching;

/// The position of a command in the log, which is the same at every node. Positions are ordered as
/// the commands are, and the default precedes all of them.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Position {
    /// The index of the entry.
    pub index: u64,
    /// The number of commands before this one in the entry.
    pub offset: u32,
}

impl Position {
    /// The position after all commands of the entry at `index`, and before the next entry.
    pub const fn end_of(index: u64) -> Self {
        let offset = u32::MAX;
        Self { index, offset }
    }
}

/// The commands that have taken effect at a node, in their order: see [`RaftNode::follow`]. Every
/// node gives the same commands at the same indices. A slow reader never holds the node up.
pub struct Commands<S: StateMachine> {
    node: RaftNode<S>,
    next: Index,
    seen: Option<Seen<S>>,
    /// The first entry that this reader can use.
    first: fn(&Effects) -> Option<Index>,
}

/// Like [`Commands`], one at a time and with their replies: see [`RaftNode::follow_replies`].
pub struct Replies<S: StateMachine> {
    entries: Commands<S>,
    after: Position,
    /// The rest of the current entry.
    ready: VecDeque<(Position, S::Command, S::Reply)>,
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
            first: Effects::first,
        }
    }

    /// Waits, without a timeout, for the next entry that has an effect. Returns its index with its
    /// commands, since calls that arrive together share an entry. If the future is dropped, no
    /// entry is lost.
    ///
    /// # Errors
    ///
    /// [`RaftError::Compacted`], [`RaftError::Undecodable`], [`RaftError::Removed`] or
    /// [`RaftError::Stopped`].
    pub async fn next(&mut self) -> Result<(u64, Vec<S::Command>), RaftError> {
        loop {
            let (index, commands, _) = self.peek().await?;
            self.next = index.next();
            if !commands.is_empty() {
                let commands = commands.into_iter().map(|(_, command)| command);
                return Ok((index.0, commands.collect()));
            }
        }
    }

    /// Waits for the next entry. Returns its index, and its commands with their offsets.
    async fn peek(&mut self) -> Result<(Index, Vec<(u32, S::Command)>, &Effects), RaftError> {
        let index = self.next;
        let seen = match self.seen.take().filter(|seen| index <= seen.applied) {
            Some(seen) => seen,
            None => self.look().await?,
        };
        let seen = self.seen.insert(seen);
        let entry = seen.log.get(index);
        let entry = entry.expect("the log has the applied entries after its base");
        let decode = |(offset, command): (_, Encoded<_>)| Some((offset, command.decoded::<S>()?));
        let commands = seen.effects.commands(index, entry).into_iter().map(decode);
        let commands: Option<_> = commands.collect();
        let commands = commands.ok_or(RaftError::Undecodable { index: index.0 })?;
        Ok((index, commands, &seen.effects))
    }

    /// Waits until the node has applied the next entry, and takes its log.
    async fn look(&self) -> Result<Seen<S>, RaftError> {
        let next = self.next;
        let node = &self.node;
        let has_next = |status: &Status| next.0 <= status.applied;
        let status = node.wait_for(|it| has_next(it) || node.require_membership().is_err());
        if !has_next(&status.await?) {
            return Err(RaftError::Removed);
        }
        let look = self.node.handle().inspect(|state, _| Seen {
            log: state.durable.log.clone(),
            effects: state.volatile.raft.store.values.effects().clone(),
            applied: state.volatile.raft.commit,
        });
        let seen = look.await.map_err(RaftError::of_inspection)?;
        let known = (self.first)(&seen.effects).unwrap_or(seen.applied.next());
        let first = known.max(seen.log.base().index.next());
        if next < first {
            return Err(RaftError::Compacted { first: first.0 });
        }
        Ok(seen)
    }
}

impl<S: StateMachine> Replies<S> {
    pub(super) fn new(node: RaftNode<S>, after: Position) -> Self {
        let is_whole = after == Position::end_of(after.index);
        let entries = Commands {
            first: Effects::first_with_replies,
            ..Commands::new(node, after.index.saturating_add(is_whole.into()))
        };
        Self {
            entries,
            after,
            ready: VecDeque::new(),
        }
    }

    /// Waits, without a timeout, for the next command that has taken effect. If the future is
    /// dropped, no command is lost.
    ///
    /// # Errors
    ///
    /// [`RaftError::Compacted`], [`RaftError::Undecodable`], [`RaftError::Removed`] or
    /// [`RaftError::Stopped`].
    pub async fn next(&mut self) -> Result<(Position, S::Command, S::Reply), RaftError> {
        loop {
            if let Some(next) = self.ready.pop_front() {
                return Ok(next);
            }
            let (Index(index), commands, effects) = self.entries.peek().await?;
            let replies = effects.replies::<S>(Index(index));
            let all = commands.into_iter().zip(replies);
            let later = all.filter_map(|((offset, command), reply)| {
                let position = Position { index, offset };
                (position > self.after).then(|| Some((position, command, reply?)))
            });
            let later: Option<_> = later.collect();
            self.ready = later.ok_or(RaftError::Undecodable { index })?;
            self.entries.next = Index(index).next();
        }
    }
}

impl<S: StateMachine> fmt::Debug for Replies<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Replies").field(&self.entries).finish()
    }
}

impl<S: StateMachine> fmt::Debug for Commands<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Commands")
            .field("next", &self.next)
            .finish_non_exhaustive()
    }
}
