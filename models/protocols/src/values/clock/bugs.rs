//! Seeded bugs of the rules of clocks.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_machine::NodeId;
use quorate_protocols::values::clock::{
    Dot, Hybrid, HybridTime, Lamport, Relation, Stamp, Vector, Version,
};

use super::siblings::{Versioning, Write};
use super::timestamping::{HybridRules, LamportRules, Rules, VectorRules};

/// The rules of a clock, with one seeded bug. The checks in `mod.rs` describe each bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Buggy<R> {
    pub(super) correct: R,
    pub(super) bug: Bug,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Bug {
    // Bugs of Lamport's clocks.
    NoReceiveRule,
    NoTieBreak,
    // Bugs of vector clocks.
    EqualIsConcurrent,
    LaterMembersDropped,
    // Bugs of hybrid clocks.
    GreaterForAtLeast,
    Naive,
    PhysicalTime,
    CounterNotReset,
}

impl Rules for Buggy<LamportRules> {
    type Clock = Lamport;
    type Stamp = Stamp;

    fn tick(&self, clock: &mut Lamport, me: NodeId, now: u64) -> Option<Stamp> {
        self.correct.tick(clock, self.writer(me), now)
    }

    fn receive(&self, clock: &mut Lamport, me: NodeId, now: u64, sent: &Stamp) -> Option<Stamp> {
        if self.bug == Bug::NoReceiveRule {
            return self.tick(clock, me, now);
        }
        self.correct.receive(clock, self.writer(me), now, sent)
    }
}

impl Buggy<LamportRules> {
    /// The node id that `me` puts into its timestamps.
    fn writer(self, me: NodeId) -> NodeId {
        match self.bug {
            Bug::NoTieBreak => NodeId(0),
            _ => me,
        }
    }
}

impl Rules for Buggy<VectorRules> {
    type Clock = Vector;
    type Stamp = Vector;

    fn tick(&self, clock: &mut Vector, me: NodeId, now: u64) -> Option<Vector> {
        self.correct.tick(clock, me, now)
    }

    fn receive(&self, clock: &mut Vector, me: NodeId, now: u64, sent: &Vector) -> Option<Vector> {
        match self.bug {
            Bug::LaterMembersDropped => {
                let is_known = |node: NodeId| node.0 < 2 || node == me;
                let known: Vector = sent.iter().filter(|(node, _)| is_known(*node)).collect();
                self.correct.receive(clock, me, now, &known)
            }
            _ => self.correct.receive(clock, me, now, sent),
        }
    }

    fn compare(&self, one: &Vector, other: &Vector) -> Relation {
        match (self.bug, self.correct.compare(one, other)) {
            (Bug::EqualIsConcurrent, Relation::Equal) => Relation::Concurrent,
            (_, relation) => relation,
        }
    }
}

impl Rules for Buggy<HybridRules> {
    type Clock = Hybrid;
    type Stamp = HybridTime;

    fn tick(&self, clock: &mut Hybrid, me: NodeId, now: u64) -> Option<HybridTime> {
        let last = clock.latest();
        let (physical, counter) = match self.bug {
            Bug::Naive => (now.max(last.physical + 1), 0),
            Bug::PhysicalTime => (now, 0),
            Bug::CounterNotReset => (
                self.correct.tick(clock, me, now)?.physical,
                last.counter + 1,
            ),
            _ => return self.correct.tick(clock, me, now),
        };
        let time = HybridTime { physical, counter };
        *clock = Hybrid::from(time);
        Some(time)
    }

    fn receive(
        &self,
        clock: &mut Hybrid,
        me: NodeId,
        now: u64,
        sent: &HybridTime,
    ) -> Option<HybridTime> {
        if self.bug == Bug::GreaterForAtLeast {
            let time = receive_as_specified(clock.latest(), now, *sent);
            *clock = Hybrid::from(time);
            return Some(time);
        }
        if self.bug != Bug::PhysicalTime {
            *clock = Hybrid::from(clock.latest().max(*sent));
        }
        self.tick(clock, me, now)
    }

    fn is_counted(stamp: &HybridTime, causes: &mut dyn Iterator<Item = &HybridTime>) -> bool {
        HybridRules::is_counted(stamp, causes)
    }
}

/// The receive rule of the TLA+ specification that goes with the paper on hybrid clocks. It
/// compares with `>` where the paper has "equal to the maximum", that is `>=`.
fn receive_as_specified(last: HybridTime, now: u64, sent: HybridTime) -> HybridTime {
    let is_ahead = last.physical > now;
    let counter = if is_ahead && last.physical == sent.physical {
        last.counter.max(sent.counter) + 1
    } else if is_ahead {
        last.counter + 1
    } else if last.physical < sent.physical {
        sent.counter + 1
    } else {
        0
    };
    HybridTime {
        physical: now.max(last.physical).max(sent.physical),
        counter,
    }
}

/// Seeded bugs of the rules for siblings (concurrent versions of a key). These rules keep the
/// versions in a plain list, because a bug may keep versions that are not concurrent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum SiblingsBug {
    NoDots,
    ContextWithoutDots,
    ArrivalWins,
}

/// The version vector of a version: the writes that it overwrites, plus its own write.
fn vector(version: &Version<Write>) -> Vector {
    let Dot { node, counter } = version.dot;
    let mut vector = version.past.clone();
    vector.merge(&[(node, counter)].into_iter().collect());
    vector
}

impl SiblingsBug {
    fn overwrites(self, new: &Version<Write>, old: &Version<Write>) -> bool {
        match self {
            Self::NoDots => vector(old).compare(&vector(new)) == Relation::Before,
            _ => new.overwrites(old),
        }
    }
}

impl Versioning for SiblingsBug {
    type Versions = Vec<Version<Write>>;

    fn write(&self, versions: &mut Self::Versions, me: NodeId, context: &Vector, write: Write) {
        let own = versions.iter().map(|version| vector(version).get(me)).max();
        let count = context.get(me).max(own.unwrap_or(0));
        let version = Version {
            dot: Dot {
                node: me,
                counter: count + 1,
            },
            past: context.clone(),
            value: write,
        };
        versions.retain(|old| !self.overwrites(&version, old));
        versions.push(version);
        versions.sort_unstable();
    }

    fn merge(&self, versions: &mut Self::Versions, other: &Self::Versions) {
        if *self == Self::ArrivalWins {
            versions.clone_from(other);
            return;
        }
        let mut all: Vec<Version<Write>> = versions.iter().chain(other).cloned().collect();
        all.sort_unstable();
        all.dedup_by(|one, other| one.dot == other.dot);
        let stays = |old: &&Version<Write>| !all.iter().any(|new| self.overwrites(new, old));
        *versions = all.iter().filter(stays).cloned().collect();
    }

    fn context(&self, versions: &Self::Versions) -> Vector {
        let mut context = Vector::new();
        for version in versions {
            context.merge(&match self {
                Self::ContextWithoutDots => version.past.clone(),
                _ => vector(version),
            });
        }
        context
    }

    fn values(versions: &Self::Versions) -> Vec<Write> {
        versions.iter().map(|version| version.value).collect()
    }
}
