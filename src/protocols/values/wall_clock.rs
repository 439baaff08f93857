//! # Comparing wall clocks
//!
//! Keys of a [keyspace](super::keyspace) expire by the times in the log. A time from the future
//! would remove them all, and a time from the past would give a new key a deadline that has already
//! passed. So the member that takes a batch from its clients stamps it with its own clock, and the
//! stamp is *trusted* only if the clocks of enough other members agree. A [`Comparison`] decides
//! that. A batch whose stamp is not trusted is still executed, except for what depends on time.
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
//! A replica of PBFT also ignores requests and orders whose time is too far ahead, because a
//! Byzantine member would skip its own check.
//!
//! - **Source.** Cristian, *Probabilistic Clock Synchronization*, Distributed Computing 3, 1989,
//!   for reading a remote clock. Castro and Liskov, *Practical Byzantine Fault Tolerance*, OSDI
//!   1999, §4.6, for replicas that each check a proposed value.
//! - **Guarantees.** *one wrong clock stamps nothing*: a time that passes [`Comparison::check`] is
//!   within the tolerance and one round trip of the clocks of [`Witnesses::needed`] other members,
//!   as they were last read. *members with right clocks serve, and no others*, once the members
//!   have heard from each other and most clocks are right. *no key expires early*: even at a member
//!   that is frozen with its clocks at any moment, a time to live counts from at most the tolerance
//!   before its command was sent. *only what depends on time is refused*. *every batch is stamped*,
//!   with or without trust, even if no answer arrives. *no time from the future is executed*:
//!   f replicas of PBFT cannot have a time executed that is more than three tolerances ahead of
//!   every correct clock.
//! - **Assumes.** At most [`Witnesses::needed`] clocks are wrong or frozen. No monotonic clock
//!   jumps ahead, or gains as much as the tolerance within [`READING_MS_MAX`]. No answer arrives
//!   after the member that asked has restarted; the sessions of the transport ensure that.
//! - **Leaves out.** Setting clocks. If most clocks are wrong in the same way, their time counts.
//!   Until a member that was frozen has new readings, it may return a key whose deadline has
//!   passed, if no other member's batch has removed the key.
//! - **Limits of the check.** In the worlds `keyspace/clocks-*`, a clock is either right or far
//!   off, and real time passes only while a member is frozen. Round trips and the aging of readings
//!   are covered only by the tests in `tests/laws/wall_clock.rs`.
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
    /// members, all of them must agree. This is the number of wrong clocks to tolerate: one with
    /// Raft, and f with PBFT.
    pub needed: usize,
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

    /// Returns how far `clock` is ahead of the range of times that the other clock can show. The
    /// result is 0 within the range, and negative if `clock` is behind.
    fn lead_of(self, clock: u64, uptime: u64) -> i64 {
        let earliest = self.earliest(uptime);
        let latest = earliest.saturating_add(self.received_at.saturating_sub(self.asked_at));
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
    readings: Map<NodeId, Reading>,
}

impl Comparison {
    /// A comparison without readings. Two clocks agree if they differ by at most `tolerance_ms`.
    pub fn new(tolerance_ms: u64) -> Self {
        Self {
            tolerance_ms,
            round: 0,
            readings: Map::default(),
        }
    }

    /// Begins a round, and returns the probe to send to all witnesses.
    pub fn probe(&mut self, uptime: u64) -> Message {
        self.round = self.round.saturating_add(1);
        Message::Probe {
            round: self.round,
            asked_at: uptime,
        }
    }

    /// The number of the latest round, or 0 before the first one.
    pub fn round(&self) -> u64 {
        self.round
    }

    /// The first round whose readings can [confirm](Self::confirm) the stamp of a batch that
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
                clock,
            } => {
                let round_trip = uptime.checked_sub(asked_at)?;
                let is_newer = self.readings.get(&from).is_none_or(|it| it.round < round);
                if is_newer && round <= self.round && round_trip <= ROUND_TRIP_MS_MAX {
                    let reading = Reading {
                        round,
                        asked_at,
                        received_at: uptime,
                        clock,
                    };
                    self.readings.insert(from, reading);
                }
                None
            }
        }
    }

    /// Decides whether `clock` agrees with the other clocks, as they were last read.
    ///
    /// # Errors
    ///
    /// Fails if fewer than [`Witnesses::needed`] members agree, or if more members object than
    /// agree.
    pub fn check(&self, clock: u64, uptime: u64, witnesses: Witnesses) -> Result<(), Doubt> {
        let mut agreeing = 0;
        let mut silent_agreeing = 0;
        let mut objecting = NodeSet::EMPTY;
        let mut nearest: Option<i64> = None;
        for (node, reading) in self.readings_of(witnesses, uptime) {
            let lead = reading.lead_of(clock, uptime);
            let agrees = lead.unsigned_abs() <= self.tolerance_ms;
            if reading.age(uptime) > OBJECTION_MS_MAX {
                // An old reading never counts as an objection, because a silent member could not
                // withdraw it.
                silent_agreeing += usize::from(agrees);
            } else if agrees {
                agreeing += 1;
            } else {
                objecting.insert(node);
                nearest = nearest.into_iter().chain([lead]).min_by_key(|it| it.abs());
            }
        }
        // Old readings that agree keep this member serving while a link is congested, but they
        // never outvote a member that answers.
        if objecting.is_empty() {
            agreeing += silent_agreeing;
        }
        let needed = witnesses.needed.min(witnesses.others.len());
        // `agreeing` does not count this member, so this test demands a strict majority of the
        // compared clocks. If the clocks are split in half, neither half serves.
        if needed <= agreeing && objecting.len() <= agreeing {
            return Ok(());
        }
        Err(nearest.map_or(Doubt::Uncompared, |lead_ms| Doubt::FarOff {
            objecting,
            lead_ms,
        }))
    }

    /// Decides whether `clock` can be trusted as the stamp of a batch, for which
    /// [`Self::first_round_for`] returned `first_round` when the batch arrived.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::check`]. Also fails with [`Doubt::Uncompared`] while too few of the
    /// agreeing readings are from `first_round` or later.
    pub fn confirm(
        &self,
        first_round: u64,
        clock: u64,
        uptime: u64,
        witnesses: Witnesses,
    ) -> Result<(), Doubt> {
        self.check(clock, uptime, witnesses)?;
        let confirming = self.readings_of(witnesses, uptime).filter(|(_, reading)| {
            first_round <= reading.round
                && reading.lead_of(clock, uptime).unsigned_abs() <= self.tolerance_ms
        });
        if confirming.count() < witnesses.needed.min(witnesses.others.len()) {
            return Err(Doubt::Uncompared);
        }
        Ok(())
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
        let mut clocks: Vec<u64> = others.map(|(_, it)| it.earliest(uptime)).collect();
        clocks.push(clock);
        clocks.sort_unstable();
        // Of 2f + 1 or more clocks, the median lies between two correct ones.
        if 2 * witnesses.needed < clocks.len() {
            clocks[(clocks.len() - 1) / 2]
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
