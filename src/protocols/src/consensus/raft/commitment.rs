//! Committing entries (§5.3, §5.4.2), and applying them.

use alloc::vec::Vec;

use super::{Application, Command, Event, Index, Leading, Position, Raft, Role};
use quorate_machine::{NodeSet, Outbox, State};

impl<A: Application> Raft<A> {
    /// Figure 2, leaders: if there is an N above `commitIndex` such that a majority has a
    /// `matchIndex` of at least N, and the entry at N is of the *current term*, set `commitIndex`
    /// to N (§5.3, §5.4.2).
    ///
    /// §5.3 calls an entry committed once a majority stores it. For entries of earlier terms that
    /// is not safe, as Figure 8 (§5.4.2) shows, with five servers:
    ///
    /// 1. S1 leads term 2, and replicates its entry at index 2 to S2 only.
    /// 2. S1 crashes. S5 wins term 3 with the votes of S3 and S4, appends another entry at index 2,
    ///    and crashes.
    /// 3. S1 wins term 4, and replicates its old entry of term 2 to S3. Now a majority has it.
    /// 4. S1 crashes. S5 may win term 5 with the votes of S2, S3 and S4, because its last entry is
    ///    of term 3, and overwrite the entry that the majority had.
    ///
    /// Had S1 counted that majority as a commit in step 3, a committed entry would be lost. If S1
    /// replicates an entry of term 4 to a majority first, S5 can no longer win, and all earlier
    /// entries are safe along with it (Log Matching). So only entries of the leader's own term are
    /// counted, and the others are committed indirectly. The no-op at the start of a term
    /// ([`super::FirstEntry::NoOp`]) makes that prompt.
    ///
    /// Terms never decrease along a log: if the last entry that a majority has is of an earlier
    /// term, so are all before it.
    pub(super) fn advance_commit(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if let Some(leading) = self.leading(state)
            && let Some(position) = leading.last_stored_by_majority()
            && position.index > leading.commit
            && position.term == leading.term
        {
            let term = leading.term;
            out.emit(Event::Decided { term, position });
            self.commit(state, position.index, out);
        }
    }

    /// Raises `commitIndex` to `until`, if it is lower. The caller ensures that the entries up to
    /// `until` are committed.
    ///
    /// Figure 2, all servers: if `commitIndex` is above `lastApplied`, increment `lastApplied` and
    /// apply that entry to the state machine (§5.3). Here the two indices advance together.
    pub(super) fn commit(&self, state: &mut State<Self>, until: Index, out: &mut Outbox<Self>) {
        while state.volatile.commit < until {
            let index = state.volatile.commit.next();
            let Some(entry) = state.durable.log.get(index).cloned() else {
                return; // Forged: callers check that the entry exists.
            };
            state.volatile.commit = index;
            let reply = match &entry.command {
                Command::NoOp | Command::Apply { .. } => {
                    let store = &mut state.volatile.store;
                    store.apply(index, &entry, self.clients_max)
                }
                // The client request returns when the change is complete, not during joint
                // consensus.
                Command::Members(membership) if membership.is_joint() => None,
                Command::Members(_) => Some(A::DONE),
            };
            let term = state.durable.term;
            out.emit(Event::Committed { term, index, entry });

            // Figure 2, leaders: respond to the client after its entry is applied.
            if let Some(reply) = reply
                && let Role::Leader(leader) = &mut state.volatile.role
                && let Some(call_id) = leader.waiting.remove(&index)
            {
                out.emit(Event::Replied { call_id, reply });
            }
        }
        Self::drop_overtaken_snapshot(state, until);
        self.compact(state);
        self.complete_change(state, out);
    }
}

impl<A: Application> Leading<'_, A> {
    /// Returns the last entry that a majority has, or `None` if that entry is compacted.
    fn last_stored_by_majority(&self) -> Option<Position> {
        // That entry is at the match index of some follower, or at the end of the leader's log.
        let followers = self.leader.progress.values();
        let mut candidates: Vec<Index> = followers.map(|progress| progress.matching).collect();
        candidates.push(self.log.last().index);
        candidates.sort_unstable();
        let index = candidates
            .into_iter()
            .rfind(|index| self.is_stored_by_majority(*index))?;
        self.log.position(index)
    }

    /// True if the leader and the followers whose `matchIndex` is at least `index` are a majority.
    fn is_stored_by_majority(&self, index: Index) -> bool {
        let mut holders = NodeSet::from_iter([self.raft.me]);
        for (follower, progress) in &self.leader.progress {
            if progress.matching >= index {
                holders.insert(*follower);
            }
        }
        self.members.membership.is_quorum(holders)
    }
}
