//! The comparison of what the members have applied.
//!
//! No protocol keeps its members equal if disks lose what they have acknowledged, or if `apply` is
//! not deterministic. But that can be seen. Each member reports its position and the running digest
//! of all that it has applied, and the others compare that with their own digest at that position.
//!
//! A member that differs from another goes on only if a quorum shares its digest. So one damaged
//! member does not stop the cluster, and without such a quorum nobody serves.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};

use crate::served::Applied;

/// The number of its own digests that a member keeps, one from each batch that has applied entries.
const KEPT: usize = 16_384;
/// The time that a member which has found a difference waits for a quorum to confirm its digest.
const GRACE: Duration = Duration::from_secs(1);

/// A member's own recent digests, and the results of comparing them.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    own: VecDeque<Applied>,
    /// For each member that is ahead, a report whose position this one has yet to reach.
    awaited: BTreeMap<NodeId, Applied>,
    /// For each member, the latest position at which the digests were equal.
    equal: BTreeMap<NodeId, u64>,
    /// For each member that differs, the position and the time at which that was first seen.
    differing: BTreeMap<NodeId, (u64, Duration)>,
}

impl Comparison {
    /// Notes this member's digest after a batch.
    pub(super) fn record(&mut self, now: Duration, me: NodeId, applied: Applied) {
        if self
            .own
            .back()
            .is_some_and(|it| applied.position <= it.position)
        {
            return;
        } else if self.own.len() == KEPT {
            self.own.pop_front();
        }
        self.own.push_back(applied);
        for (node, theirs) in std::mem::take(&mut self.awaited) {
            self.on_report(now, (me, node), theirs);
        }
    }

    /// Compares the report of another member, now or once this one has come as far. A position at
    /// which none of this member's batches has ended is skipped: the next report follows soon.
    pub(super) fn on_report(
        &mut self,
        now: Duration,
        (me, from): (NodeId, NodeId),
        theirs: Applied,
    ) {
        let position = theirs.position;
        let agrees = match self.own.binary_search_by_key(&position, |it| it.position) {
            Ok(at) => self.own[at].agrees_with(&theirs),
            Err(at) => {
                if at == self.own.len() {
                    self.awaited.entry(from).or_insert(theirs);
                }
                None
            }
        };
        match agrees {
            Some(true) => {
                self.equal.insert(from, position);
                // The member was replaced, or has installed a snapshot.
                self.differing
                    .retain(|node, (at, _)| *node != from || position < *at);
            }
            Some(false) if !self.differing.contains_key(&from) => {
                self.differing.insert(from, (position, now));
                tracing::error!(
                    node = %me, event = "differs", other = %from,
                    "{me} and {from} have applied different data by position {position}: see \
                     \"Members that differ\" in quorate's book"
                );
            }
            Some(false) | None => {}
        }
    }

    /// The members whose digests differ from this one's.
    pub(super) fn differing(&self) -> NodeSet {
        self.differing.keys().copied().collect()
    }

    /// True if this member differs from some other, and no quorum has confirmed its digest in time.
    pub(super) fn must_stop(
        &self,
        now: Duration,
        me: NodeId,
        is_quorum: impl Fn(NodeSet) -> bool,
    ) -> bool {
        self.differing.values().any(|(position, since)| {
            let confirming = self.equal.iter().filter(|(_, equal)| position <= *equal);
            let confirming = confirming.map(|(node, _)| *node).chain([me]).collect();
            *since + GRACE <= now && !is_quorum(confirming)
        })
    }
}
