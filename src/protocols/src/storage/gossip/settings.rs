//! The default settings, the timeouts, and the choice of how conflicts are resolved.

use serde::{Deserialize, Serialize};

use super::{Exchange, Gossip, SIBLINGS_MAX, Value, stamp};
use crate::values::clock::Version;
use crate::values::group::Group;
use quorate_machine::NodeId;

impl Gossip {
    /// Creates a node with the default parameters. Among N members, the costs are:
    ///
    /// - A write takes N − 1 pushes and at most N / 6 acknowledgements, and arrives within ⌈log₆ N⌉
    ///   hops. A node pushes to at most 5 · ⌈log₆ N⌉ members, 19 of 1,000, and to the children of
    ///   those that it bypasses. Beyond 64 members it bypasses at most four, so it pushes to at
    ///   most 79 of 1,000.
    /// - An exchange between nodes that have the same writes is one datagram. Otherwise it costs a
    ///   block of the digest for each origin that differs, and the missing keys.
    /// - Anti-entropy with random peers takes O(log N) rounds, log₂ N + ln N + O(1) by push alone;
    ///   with pull, each round squares the fraction of nodes that lack a write (Demers et al.,
    ///   §1.3). Here peers follow a [tour](Group::next_peer), so that any two members also exchange
    ///   digests within N − 1 rounds (or, with partial views, N − 1 visits).
    /// - A sweep, which gathers acknowledgements to remove tombstones, talks only to neighbours in
    ///   one tree. While it is overdue, each exchange takes one more message of some 20 bytes. If
    ///   the two nodes know of different acknowledgements, the answer carries up to three
    ///   timestamps for each member. Among 1,000 members that is roughly 15 KB, a little more than
    ///   twice a second.
    pub fn new(me: NodeId, members: Group) -> Self {
        let is_partial = members.is_large();
        Self {
            me,
            members,
            conflicts: Conflicts::Siblings,
            siblings_max: SIBLINGS_MAX,
            exchange: Some(Exchange::PushPull),
            batch_max: 1_024,
            block_size: 32,
            radix: 6,
            is_eager: true,
            retries_max: 12,
            is_partial,
            bypassed_max: if is_partial { 4 } else { usize::MAX },
            has_polls: true,
            timeouts: Timeouts::DEFAULT,
        }
    }
}

crate::timeouts! {
    /// The timeouts of a node. Safety depends on none of them. In particular, tombstones have no
    /// grace period: they are removed once all members have acknowledged them, and never by a
    /// timer.
    pub struct Timeouts {
        /// The time that a node waits for a child's acknowledgement before it pushes the write
        /// directly to that child's children, plus up to 20% at random. A value below one round
        /// trip plus one disk flush causes duplicate pushes. A larger value delays writes for the
        /// subtree of a dead member.
        bypass_ms = 250,
        /// The time that a node waits before it asks, or asks again, for writes that it has missed,
        /// plus up to 20% at random. A value below one round trip causes duplicate fetches. A
        /// larger value leaves a gap open for longer.
        repair_ms = 250,
        /// The interval between two exchanges of digests, each with one peer, plus up to 12% at
        /// random. A shorter interval costs more traffic, even in an idle cluster. A longer one
        /// slows convergence after a lost message or a partition.
        gossip_ms = 500,
        /// With partial views, the interval between two exchanges with members chosen from the
        /// whole group, plus up to two thirds at random. A shorter interval costs more traffic. A
        /// longer one slows convergence while the neighbours of a member are down.
        visit_ms = 3_000,
        /// The interval at which a node that has a tombstone to remove asks its neighbours for
        /// reports. Each interval is drawn at random between this value and twice this value. A
        /// shorter interval costs more traffic. A longer one keeps tombstones for longer.
        sweep_ms = 500,
        /// With full views, the time for which a sweep may make no progress before a node polls its
        /// peers, plus up to 10% at random. A value below the duration of a whole sweep causes
        /// needless polls in a healthy cluster. A larger value keeps tombstones for longer while a
        /// link is down.
        overdue_ms = 2_000,
        /// The equivalent of `overdue_ms` for partial views. It is longer because a sweep crosses
        /// the tree twice, which is 16 hops among 1,000 members, and because the answers to
        /// needless polls are large in such a group.
        overdue_partial_ms = 20_000,
    }
}

impl Timeouts {
    /// Returns an explanation if the timeouts are inconsistent with each other, and otherwise
    /// `None`.
    pub fn conflict(&self) -> Option<&'static str> {
        if self.overdue_ms.min(self.overdue_partial_ms) <= self.sweep_ms.saturating_mul(2) {
            return Some(
                "overdue_ms and overdue_partial_ms must be more than twice sweep_ms, or a sweep \
                 may be overdue before it has begun",
            );
        }
        None
    }
}

/// Resolution of conflicting writes of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Conflicts {
    /// The write with the larger [`stamp`] wins.
    LastWriterWins,
    /// Both writes stay as siblings, unless the client of one had read the other.
    Siblings,
}

impl Conflicts {
    /// True if `new` supersedes `old`, a version of the same key.
    pub fn is_superseded(self, old: &Version<Value>, new: &Version<Value>) -> bool {
        match self {
            Self::LastWriterWins => stamp(old.dot) < stamp(new.dot),
            Self::Siblings => new.overwrites(old),
        }
    }
}
