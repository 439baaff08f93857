//! Deciding when a learner has caught up (thesis §4.2.1).
//!
//! A new voter that lacks many entries would make commits wait. But the leader cannot demand that a
//! learner has *all* committed entries: under steady writes, a learner that is a little slower than
//! the majority never has. So the leader measures the learner in *rounds*. The target of a round is
//! the commit index at its start, and a learner has caught up if it reaches a target before the
//! round is over.
//!
//! ```text
//! round           1     2     3     4
//! target          900   1200  1500  1800
//! learner at end  400   1100  1790  2090   It may be promoted from the moment that it has 1500.
//! ```
//!
//! The thesis runs a fixed number of rounds when it is asked for the change, and requires that the
//! last one is shorter than an election timeout. Here the rounds run for as long as a node is a
//! learner, so a client request is answered at once. Each lasts from one quorum check to the next,
//! which by default is the longest election timeout. A leader without [quorum checks](Leadership)
//! has no such timer, and demands all committed entries.

use serde::{Deserialize, Serialize};

use super::{Application, Index, Leader, Leadership, Progress, Raft};
use quorate_machine::NodeSet;

/// The current round of one learner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CatchUp {
    /// The last entry that the learner must get in this round.
    pub target: Index,
    /// True if the learner reached the target of the previous round in time.
    pub has_kept_pace: bool,
}

impl<A: Application> Leader<A> {
    /// Begins a first round for each new learner, and ends the rounds of all other nodes.
    pub(super) fn track_learners(&mut self, learners: NodeSet, target: Index) {
        let first = CatchUp {
            target,
            has_kept_pace: false,
        };
        for node in self.progress.keys().copied().collect::<NodeSet>() {
            if let Some(progress) = self.progress.get_mut(&node) {
                let round = progress.catch_up.unwrap_or(first);
                progress.catch_up = learners.contains(node).then_some(round);
            }
        }
    }

    /// Ends the current round of each learner, and begins the next.
    pub(super) fn next_catch_up_round(&mut self, learners: NodeSet, commit: Index) {
        for node in learners {
            if let Some(progress) = self.progress.get_mut(&node)
                && let Some(round) = &mut progress.catch_up
            {
                round.has_kept_pace = progress.matching >= round.target;
                round.target = commit;
            }
        }
    }
}

impl<A: Application> Raft<A> {
    /// True if a learner with this progress may be promoted.
    pub(super) fn has_caught_up(&self, progress: &Progress<A>, commit: Index) -> bool {
        match (self.leadership, progress.catch_up) {
            (Leadership::CheckQuorum, Some(round)) => {
                round.has_kept_pace || progress.matching >= round.target
            }
            (Leadership::UntilDeposed, _) | (_, None) => progress.matching >= commit,
        }
    }
}
