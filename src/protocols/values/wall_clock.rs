//! # Comparing wall clocks
//!
//! Keys of a [keyspace](super::keyspace) expire by the times in the log. A time from the future
//! would remove them all, and a time from the past would give a new key a deadline that has already
//! passed. So the member that takes a batch from its clients gives it a *trusted* stamp only if the
//! clocks of enough other members agree with its own. A [`Comparison`] decides that. The stamp is
//! the median of the agreeing clocks, so a clock that is a little off does not shorten a lock. A
//! batch whose stamp is not trusted is still executed, except for what depends on time.
//!
//! Members read each other's clocks in *rounds* of probes. Earlier readings cannot show that a
//! member was frozen together with its clocks, as in a paused virtual machine:
//!
//! ```text
//! real time   100          120
//! n0's clock  100  frozen  100   takes SET lock NX EX 10. Its last reading says that n1 shows 100.
//! n1's clock  100          120   By this clock, the deadline 110 has passed.
//! ```
//!
//! So a batch that [counts from now](Batch::counts_from_now) waits for a round that begins after
//! the batch has arrived. The other clock is then read after the client sent its command, so a
//! stamp that agrees with the reading is at most the tolerance before that moment. This holds
//! whenever the member is frozen, and whatever its role is. Other batches do not wait, because a
//! time from the past can only make them see a key that is due to expire.
//!
//! Two clocks vouch for each other only if they have shown the same time *at the same moment*. In
//! this run, no two clocks are ever wrong together, and yet n0 agrees with its last reading of n1:
//!
//! ```text
//! real time   100  101  102
//! n0's clock  100  101  902   has read n1 at 100, and so takes n1 to show 902.
//! n1's clock  900  101  102
//! ```
//!
//! So after a step of its clock, a member counts only the rounds that begin later. And where it
//! needs several other clocks, they must all have agreed in one round.
//!
//! A replica of PBFT also ignores requests and orders whose time is too far ahead, because a
//! Byzantine member would skip its own check.
//!
//! - **Source.** Cristian, *Probabilistic Clock Synchronization*, Distributed Computing 3, 1989,
//!   for reading a remote clock. Castro and Liskov, *Practical Byzantine Fault Tolerance*, OSDI
//!   1999, §4.6, for replicas that each check a proposed value.
//! - **Guarantees.** *a minority of wrong clocks stamps nothing*, even if they go wrong in turn: a
//!   clock that passes [`Comparison::check`] is within the tolerance and one round trip of the
//!   clocks of [`Witnesses::needed`] other members, as they were read since its last step.
//!   *one clock does not move the time*: once a member has read all clocks, the others outvote one
//!   that errs by less than the tolerance.
//!   *members with right clocks serve, and no others*, once the members have heard from each other
//!   and most clocks are right. *no key expires early*: even at a member that is frozen with its
//!   clocks at any moment, a time to live counts from at most the tolerance before its command was
//!   sent. *only what depends on time is refused*. *every batch is stamped*, with or without trust,
//!   even if no answer arrives. *no time from the future is executed*: f replicas of PBFT cannot
//!   have a time executed that is more than three tolerances ahead of every correct clock.
//! - **Assumes.** At most [`Witnesses::needed`] clocks are wrong or frozen during one round trip. A
//!   clock that agrees in two consecutive readings has agreed between them. No monotonic clock
//!   jumps ahead, or gains as much as the tolerance within [`READING_MS_MAX`]. No answer arrives
//!   after the member that asked has restarted; the sessions of the transport ensure that.
//! - **Leaves out.** Setting clocks. If most clocks are wrong in the same way, their time counts.
//!   Until a member that was frozen has new readings, it may return a key whose deadline has
//!   passed, if no other member's batch has removed the key.
//! - **Limits of the check.** In the worlds `keyspace/clocks-*`, a clock is right, a little ahead
//!   or far off, and real time passes only while a member is frozen. Round trips, the aging of
//!   readings, and clocks that go wrong in turn among more than three members are covered only by
//!   the tests in `tests/protocols/wall_clock.rs`.
//!
//! All times are in milliseconds. A *clock* counts from 1970 and may jump. An *uptime* is
//! monotonic, and counts from the member's start.

use alloc::vec::Vec;

use quorate_machine::{Map, NodeId, NodeSet};
use serde::{Deserialize, Serialize};

use crate::transaction::Batch;

/// The longest round trip for which an answer is still used. The round trip is the uncertainty of a
/// reading, and so adds to the tolerance.
pub const ROUND_TRIP_MS_MAX: u64 = 2_000;
/// The age after which a reading no longer counts against this member's clock.
pub const OBJECTION_MS_MAX: u64 = 5_000;
/// The age after which a reading is not used at all. A reading is extrapolated by this member's
/// uptime, which drifts together with its clock. So an old reading would hide any drift of this
/// member's clock.
pub const READING_MS_MAX: u64 = 60_000;
/// The most by which two equal clocks can seem to differ, because clocks and uptimes are read in
/// whole milliseconds.
const ROUNDING_MS: u64 = 2;

/// A message of the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Asks for the receiver's clock.
    Probe {
        /// The number of the sender's round of probes, from 1.
        round: u64,
        /// The sender's uptime.
        asked_at: u64,
    },
    /// Answers a probe.
    Answer {
        /// The `round` of the probe, copied unchanged.
        round: u64,
        /// The `asked_at` of the probe, copied unchanged.
        asked_at: u64,
        /// The clock of the member that answers.
        clock: u64,
    },
}

/// The members against whose clocks this member checks its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Witnesses {
    /// The other members that vote.
    pub others: NodeSet,
    /// The number of other members that must agree with this member's clock; if there are fewer
    /// members, all of them must agree. This is the number of wrong clocks to tolerate: any
    /// minority with Raft, and f with PBFT.
    pub needed: usize,
}

impl Witnesses {
    /// The witnesses of a member of a cluster in which any minority of the clocks may be wrong. In
    /// a cluster of two, both clocks must agree.
    pub fn against_a_minority(others: NodeSet) -> Self {
        Self {
            others,
            needed: (others.len() / 2).max(1),
        }
    }

    fn are_enough(self, count: usize) -> bool {
        self.needed.min(self.others.len()) <= count
    }
}

/// The reason why a member's clock is not trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    /// Too few members have answered lately, and none of them objects.
    #[error("this member has not lately compared its clock with those of enough other members")]
    Uncompared,
    /// Too few members agree, or more object than agree.
    #[error(
        "this member's clock is {} ms {} those of {objecting}: set the wrong clock right, or use \
         another member",
        lead_ms.unsigned_abs(),
        if *lead_ms < 0 { "behind" } else { "ahead of" }
    )]
    FarOff {
        /// The members whose clocks differ by more than the tolerance.
        objecting: NodeSet,
        /// The amount by which this member's clock is ahead of the nearest objecting clock, in
        /// milliseconds. It is negative if this member's clock is behind.
        lead_ms: i64,
    },
}

/// A time that another member of PBFT proposes for the log.
///
/// Each stage allows one tolerance more than the one before it. Correct clocks differ by at most a
/// tolerance, so the primary accepts every request that a correct backup waits for, and the backups
/// accept every order of a correct primary. With one limit for all stages, a faulty member could
/// choose a time that a backup accepts and the primary rejects, and so depose a correct primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proposal {
    /// The time of a request that arrives at a backup.
    ToBackup(u64),
    /// The time of a request that arrives at the primary.
    ToPrimary(u64),
    /// The latest time in a batch that the primary has ordered.
    Ordered(u64),
}

/// A reading of another member's clock. The clock was read at some moment between the uptimes
/// `asked_at` and `received_at` of this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Reading {
    round: u64,
    /// The round since which all earlier readings of that clock have agreed with this member's
    /// clock. It equals `round` if the previous one did not.
    agrees_since: u64,
    asked_at: u64,
    received_at: u64,
    clock: u64,
}

impl Reading {
    fn age(self, uptime: u64) -> u64 {
        uptime.saturating_sub(self.received_at)
    }

    /// The earliest time that the other clock can show at this uptime, unless it has jumped.
    fn earliest(self, uptime: u64) -> u64 {
        self.clock.saturating_add(self.age(uptime))
    }

    /// The latest time that the other clock can show at this uptime, unless it has jumped.
    fn latest(self, uptime: u64) -> u64 {
        let round_trip = self.received_at.saturating_sub(self.asked_at);
        self.earliest(uptime).saturating_add(round_trip)
    }

    /// Returns how far `clock` is ahead of the range of times that the other clock can show. The
    /// result is 0 within the range, and negative if `clock` is behind.
    fn lead_of(self, clock: u64, uptime: u64) -> i64 {
        let earliest = self.earliest(uptime);
        let latest = self.latest(uptime);
        let distance = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        distance(clock.saturating_sub(latest)) - distance(earliest.saturating_sub(clock))
    }
}

/// One member's readings of the other members' clocks.
///
/// A reading is extrapolated by this member's uptime, not by its clock. So a jump of the member's
/// own clock is noticed at once, without any message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Comparison {
    tolerance_ms: u64,
    round: u64,
    /// The time of this member's start according to its clock, as of `steady_since`. A step of the
    /// clock changes that time.
    started_at: u64,
    /// The first round that began after the last step of this member's clock.
    steady_since: u64,
    readings: Map<NodeId, Reading>,
}

impl Comparison {
    /// A comparison without readings. Two clocks agree if they differ by at most `tolerance_ms`.
    pub fn new(tolerance_ms: u64) -> Self {
        Self {
            tolerance_ms,
            round: 0,
            started_at: 0,
            steady_since: 1,
            readings: Map::default(),
        }
    }

    /// Begins a round, and returns the probe to send to all witnesses.
    pub fn probe(&mut self, clock: u64, uptime: u64) -> Message {
        self.round = self.round.saturating_add(1);
        if self.has_stepped(clock, uptime) {
            self.started_at = clock.saturating_sub(uptime);
            self.steady_since = self.round;
        }
        Message::Probe {
            round: self.round,
            asked_at: uptime,
        }
    }

    /// The number of the latest round, or 0 before the first one.
    pub fn round(&self) -> u64 {
        self.round
    }

    /// The first round whose readings can confirm the [stamp](Self::stamp) of a batch that
    /// arrives now.
    pub fn first_round_for(&self, batch: &Batch) -> u64 {
        if batch.counts_from_now() {
            self.round.saturating_add(1)
        } else {
            0
        }
    }

    /// Handles a message from another member, and returns the answer to send back, if any.
    pub fn on_message(
        &mut self,
        from: NodeId,
        message: Message,
        clock: u64,
        uptime: u64,
    ) -> Option<Message> {
        match message {
            Message::Probe { round, asked_at } => Some(Message::Answer {
                round,
                asked_at,
                clock,
            }),
            Message::Answer {
                round,
                asked_at,
                clock: theirs,
            } => {
                let round_trip = uptime.checked_sub(asked_at)?;
                let previous = self.readings.get(&from).copied();
                let is_newer = previous.is_none_or(|it| it.round < round);
                if is_newer && round <= self.round && round_trip <= ROUND_TRIP_MS_MAX {
                    let agreeing = previous.filter(|it| self.agrees(*it, clock, uptime));
                    let reading = Reading {
                        round,
                        agrees_since: agreeing.map_or(round, |it| it.agrees_since),
                        asked_at,
                        received_at: uptime,
                        clock: theirs,
                    };
                    self.readings.insert(from, reading);
                }
                None
            }
        }
    }

    /// The witnesses whose clocks agree with `clock` if they have not changed since they were last
    /// read. That alone is no reason to trust the clock: see [`Self::check`].
    pub fn agreeing(&self, clock: u64, uptime: u64, witnesses: Witnesses) -> NodeSet {
        self.readings_of(witnesses, uptime)
            .filter(|(_, reading)| self.agrees(*reading, clock, uptime))
            .map(|(node, _)| node)
            .collect()
    }

    /// Decides whether `clock` agrees with the other clocks, as they were read since its last step.
    ///
    /// # Errors
    ///
    /// Fails if fewer than [`Witnesses::needed`] members have agreed in one round, or if more
    /// members object than agree.
    pub fn check(&self, clock: u64, uptime: u64, witnesses: Witnesses) -> Result<(), Doubt> {
        self.vouching(clock, uptime, witnesses).map(drop)
    }

    /// Returns the trusted stamp of a batch, for which [`Self::first_round_for`] returned
    /// `first_round` when the batch arrived. The stamp is within the tolerance of `clock`, and
    /// equals it if most of the agreeing clocks may show the same time.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::check`]. Also fails with [`Doubt::Uncompared`] while too few of the
    /// agreeing readings are from `first_round` or later.
    pub fn stamp(
        &self,
        first_round: u64,
        clock: u64,
        uptime: u64,
        witnesses: Witnesses,
    ) -> Result<u64, Doubt> {
        let vouching = self.vouching(clock, uptime, witnesses)?;
        let is_confirmed = |time| self.confirms(&vouching, first_round, time, uptime, witnesses);
        if !is_confirmed(clock) {
            return Err(Doubt::Uncompared);
        }
        // Each reading is a range of times, so the median is a range too. The clock is moved only
        // as far as into that range, and so a slow link does not move a right clock.
        let median_of = |bound: fn(Reading, u64) -> u64| {
            median(vouching.iter().map(|it| bound(*it, uptime)).chain([clock]))
        };
        let earliest = median_of(Reading::earliest).saturating_sub(ROUNDING_MS);
        let latest = median_of(Reading::latest).saturating_add(ROUNDING_MS);
        let time = clock.max(earliest).min(latest);
        // The median also counts readings from before the batch, which a freeze may have outdated.
        Ok(if is_confirmed(time) { time } else { clock })
    }

    /// True if [`Self::stamp`] would fail with [`Doubt::Uncompared`], so that a batch has a reason
    /// to wait. This computes no stamp.
    pub fn lacks_readings(
        &self,
        first_round: u64,
        clock: u64,
        uptime: u64,
        witnesses: Witnesses,
    ) -> bool {
        match self.vouching(clock, uptime, witnesses) {
            Ok(vouching) => !self.confirms(&vouching, first_round, clock, uptime, witnesses),
            Err(doubt) => doubt == Doubt::Uncompared,
        }
    }

    /// True if enough of these readings are from `first_round` or later, and agree with `time`.
    fn confirms(
        &self,
        vouching: &[Reading],
        first_round: u64,
        time: u64,
        uptime: u64,
        witnesses: Witnesses,
    ) -> bool {
        let fresh = vouching.iter().filter(|it| first_round <= it.round);
        witnesses.are_enough(fresh.filter(|it| self.agrees(**it, time, uptime)).count())
    }

    /// Like [`Self::check`], but returns the readings that vouch for the clock.
    fn vouching(
        &self,
        clock: u64,
        uptime: u64,
        witnesses: Witnesses,
    ) -> Result<Vec<Reading>, Doubt> {
        let is_recent = |reading: &Reading| reading.age(uptime) <= OBJECTION_MS_MAX;
        let is_steady = !self.has_stepped(clock, uptime);
        let mut vouching = Vec::new();
        let mut objecting = NodeSet::EMPTY;
        let mut nearest: Option<i64> = None;
        for (node, reading) in self.readings_of(witnesses, uptime) {
            if self.agrees(reading, clock, uptime) {
                // A reading from before this clock's step may show a mistake that the other member
                // has corrected since.
                if is_steady && self.steady_since <= reading.round {
                    vouching.push(reading);
                }
            } else if is_recent(&reading) {
                // An old reading never counts as an objection, because a silent member could not
                // withdraw it.
                objecting.insert(node);
                let lead = reading.lead_of(clock, uptime);
                nearest = nearest.into_iter().chain([lead]).min_by_key(|it| it.abs());
            }
        }
        // Old readings that agree keep this member serving while a link is congested, but they
        // never outvote a member that answers.
        if !objecting.is_empty() {
            vouching.retain(is_recent);
        }
        // If several runs of agreeing readings share a round, they share the last round of one of
        // them. So no other rounds need to be tried.
        let agreeing_in = |round: u64| {
            let runs = vouching.iter().map(|it| it.agrees_since..=it.round);
            runs.filter(|run| run.contains(&round)).count()
        };
        let agreeing = vouching.iter().map(|it| agreeing_in(it.round)).max();
        let agreeing = agreeing.unwrap_or(0);
        // `agreeing` does not count this member, so this test demands a strict majority of the
        // compared clocks. If the clocks are split in half, neither half serves.
        if witnesses.are_enough(agreeing) && objecting.len() <= agreeing {
            return Ok(vouching);
        }
        Err(nearest.map_or(Doubt::Uncompared, |lead_ms| Doubt::FarOff {
            objecting,
            lead_ms,
        }))
    }

    fn agrees(&self, reading: Reading, time: u64, uptime: u64) -> bool {
        reading.lead_of(time, uptime).unsigned_abs() <= self.tolerance_ms
    }

    /// True if this member's clock has moved against its uptime by more than the tolerance since
    /// the round `steady_since` began.
    fn has_stepped(&self, clock: u64, uptime: u64) -> bool {
        self.tolerance_ms < clock.saturating_sub(uptime).abs_diff(self.started_at)
    }

    /// True if a replica of PBFT may handle a message that proposes this time. A message that is
    /// not admitted counts as lost. A retransmission is admitted once the clocks have caught up
    /// with its time.
    pub fn admits(
        &self,
        proposal: Proposal,
        clock: u64,
        uptime: u64,
        witnesses: Witnesses,
    ) -> bool {
        let (time, tolerances) = match proposal {
            Proposal::ToBackup(time) => (time, 1),
            Proposal::ToPrimary(time) => (time, 2),
            Proposal::Ordered(time) => (time, 3),
        };
        let margin = self.tolerance_ms.saturating_mul(tolerances);
        time <= self.agreed(clock, uptime, witnesses).saturating_add(margin)
    }

    /// Returns the time against which proposals are checked. A replica whose own clock is wrong
    /// uses the median of all clocks instead, if it has enough readings, and so remains a correct
    /// replica.
    fn agreed(&self, clock: u64, uptime: u64, witnesses: Witnesses) -> u64 {
        if self.check(clock, uptime, witnesses).is_ok() {
            return clock;
        }
        let others = self.readings_of(witnesses, uptime);
        let clocks: Vec<u64> = others.map(|(_, it)| it.earliest(uptime)).collect();
        // Of 2f + 1 or more clocks, the median lies between two correct ones.
        if 2 * witnesses.needed <= clocks.len() {
            median(clocks.into_iter().chain([clock]))
        } else {
            clock
        }
    }

    fn readings_of(
        &self,
        witnesses: Witnesses,
        uptime: u64,
    ) -> impl Iterator<Item = (NodeId, Reading)> {
        let all = self.readings.iter().map(|(node, it)| (*node, *it));
        all.filter(move |(node, reading)| {
            witnesses.others.contains(*node) && reading.age(uptime) <= READING_MS_MAX
        })
    }
}

/// The median of at least one time. Of two middle ones it is the earlier, so that two members whose
/// clocks differ choose the same.
fn median(times: impl Iterator<Item = u64>) -> u64 {
    let mut times: Vec<u64> = times.collect();
    times.sort_unstable();
    times[(times.len() - 1) / 2]
}
