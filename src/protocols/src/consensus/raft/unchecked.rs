//! Steps that skip Raft's rules. **Each of them voids Raft's guarantees.**
//!
//! They exist so that a model can seed a bug, such as a leader that commits without a majority. A
//! program that runs Raft never calls them.

use quorate_machine::{Outbox, State};

use super::{Application, Command, Index, Leader, Progress, Raft};

/// Commits and applies the entries up to `until`, whether or not a majority has them.
pub fn commit<A: Application>(
    raft: &Raft<A>,
    state: &mut State<Raft<A>>,
    until: Index,
    out: &mut Outbox<Raft<A>>,
) {
    raft.commit(state, until, out);
}

/// Lets a leader append and replicate a command, whether or not that command is permitted now.
pub fn propose<A: Application>(
    raft: &Raft<A>,
    state: &mut State<Raft<A>>,
    command: Command<A>,
    out: &mut Outbox<Raft<A>>,
) {
    raft.propose(state, command, out);
}

/// Changes what a leader believes of each follower, although no follower has said so.
pub fn change_progress<A: Application>(
    leader: &mut Leader<A>,
    change: impl FnMut(&mut Progress<A>),
) {
    leader.change_progress(change);
}
