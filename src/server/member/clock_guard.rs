//! Stamps the batches of `raft` and `pbft` with the times by which keys expire, and the commands of
//! `database` with the times that order them.
//!
//! Members probe each other's clocks, and [`Comparison`] decides from the answers whether a stamp
//! can be trusted. This file sends the probes and answers as *notes*, which are short datagrams
//! that bypass the machine, and logs the verdicts. Notes need sessions, so members run without the
//! guard in those runs of the simulator in which they have no keys.

use std::time::Duration;

use quorate_machine::NodeId;
use quorate_protocols::values::transaction::Batch;
use quorate_protocols::values::wall_clock::{Comparison, Doubt, Message, Proposal, Witnesses};
use quorate_runtime::net::Transport;

use super::notes::Note;
use crate::clock::{self, millis};

/// The time between two probes of each member.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The time between probes while the clock is in doubt, or a batch waits for an answer.
const DOUBTING_PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// A member's comparison of its clock with the clocks of the other members.
#[derive(Debug)]
pub(crate) struct ClockGuard {
    node: NodeId,
    tolerance_ms: u32,
    comparison: Comparison,
    probed_at: Option<Duration>,
    /// The reading of the clock on which the last verdict was based, in milliseconds.
    clock: u64,
    uptime: u64,
    witnesses: Witnesses,
    verdict: Result<(), Doubt>,
    /// The uptime since which all verdicts have been doubts, if the last one is.
    doubted_since: Option<Duration>,
    /// The clock minus the uptime, in milliseconds, when the other clocks last agreed.
    agreed_start: Option<u64>,
    /// Set when the clock is judged to be far off, and cleared only when it is judged to agree.
    /// Unlike `verdict`, it stays set after the readings that objected have expired.
    is_discredited: bool,
}

impl ClockGuard {
    pub(crate) fn new(node: NodeId, tolerance_ms: u32, witnesses: Witnesses) -> Self {
        Self {
            node,
            tolerance_ms,
            comparison: Comparison::new(tolerance_ms.into()),
            probed_at: None,
            clock: 0,
            uptime: 0,
            witnesses,
            verdict: Err(Doubt::Uncompared),
            doubted_since: None,
            agreed_start: None,
            is_discredited: false,
        }
    }

    /// Answers the probes of other members, sends its own, and then reads and checks the clock.
    /// `awaited` is the latest round of probes for which a batch waits, if any does.
    pub(crate) fn advance(
        &mut self,
        transport: &mut Transport,
        received: Vec<(NodeId, Message)>,
        witnesses: Witnesses,
        awaited: Option<u64>,
        uptime: &dyn Fn() -> Duration,
    ) {
        self.witnesses = witnesses;
        self.clock = clock::now();
        let now = uptime();
        self.uptime = millis(now);
        for (from, message) in received {
            let answer = self
                .comparison
                .on_message(from, message, self.clock, self.uptime);
            if let Some(answer) = answer {
                transport.send_note(from, &Note::Clock(answer));
            }
        }
        self.check_clock();
        self.doubted_since = self.doubt().and(self.doubted_since.or(Some(now)));
        if self.next_probe(awaited) <= now {
            self.probed_at = Some(now);
            let probe = self.comparison.probe(self.clock, self.uptime);
            for other in witnesses.others {
                transport.send_note(other, &Note::Clock(probe));
            }
        }
    }

    /// The uptime at which the next probes are due.
    pub(crate) fn next_probe(&self, awaited: Option<u64>) -> Duration {
        let interval = match (awaited, self.verdict) {
            (Some(round), _) if self.comparison.round() < round => Duration::ZERO,
            (None, Ok(())) => PROBE_INTERVAL,
            (Some(_), _) | (_, Err(_)) => DOUBTING_PROBE_INTERVAL,
        };
        self.probed_at.map_or(Duration::ZERO, |at| at + interval)
    }

    fn check_clock(&mut self) {
        let node = self.node;
        let verdict = self
            .comparison
            .check(self.clock, self.uptime, self.witnesses);
        match verdict {
            Err(doubt @ Doubt::FarOff { .. }) if !self.is_discredited => {
                self.is_discredited = true;
                let event = "clock_far_off";
                tracing::error!(
                    node = %node,
                    event,
                    "{node} refuses what depends on time: {doubt}"
                );
            }
            Ok(()) if self.is_discredited => {
                self.is_discredited = false;
                let event = "clock_agrees";
                tracing::info!(node = %node, event, "{node}'s clock agrees with the others again");
            }
            Ok(()) | Err(_) => {}
        }
        if verdict.is_ok() {
            self.agreed_start = Some(self.clock.saturating_sub(self.uptime));
        }
        self.verdict = verdict;
    }

    /// The reason to doubt the clock, if there is one.
    pub(crate) fn doubt(&self) -> Option<Doubt> {
        self.verdict.err()
    }

    /// The first round of probes that can confirm the stamp of a batch that arrives now.
    pub(crate) fn first_round_for(&self, batch: &Batch) -> u64 {
        self.comparison.first_round_for(batch)
    }

    /// The uptime from which the wait of a batch counts, if it arrives `now`. A batch that needs no
    /// new round shares one wait with all others, so that a member that lastingly reaches too few
    /// clocks does not delay the commands that do not depend on time.
    pub(crate) fn start_of_wait(&self, first_round: u64, now: Duration) -> Duration {
        let shared = self.doubted_since.filter(|_| first_round == 0);
        shared.unwrap_or(now)
    }

    /// True if the readings from `first_round` on are still too few for a verdict on the clock.
    pub(crate) fn lacks_readings(&self, first_round: u64) -> bool {
        !clock::is_error_forced()
            && self
                .comparison
                .lacks_readings(first_round, self.clock, self.uptime, self.witnesses)
    }

    /// The time that the readings from `first_round` on confirm, if they confirm one.
    fn confirm(&self, first_round: u64) -> Result<u64, Doubt> {
        if clock::is_error_forced() {
            return Ok(self.clock);
        }
        self.comparison
            .stamp(first_round, self.clock, self.uptime, self.witnesses)
    }

    /// Gives a batch its time. This rests on the same reading of the clock that is checked, so a
    /// step of the clock after the verdict cannot slip into the log.
    pub(crate) fn stamp(&self, batch: &mut Batch, first_round: u64) {
        let confirmed = self.confirm(first_round);
        batch.now = confirmed.unwrap_or(self.clock);
        batch.is_time_trusted = confirmed.is_ok();
    }

    /// True if enough clocks have agreed with this one since the member's start, or any does now.
    pub(crate) fn is_vouched_for(&self) -> bool {
        let agreeing = self
            .comparison
            .agreeing(self.clock, self.uptime, self.witnesses);
        self.agreed_start.is_some() || !agreeing.is_empty()
    }

    /// The time for a protocol that serves even without a majority of right clocks.
    ///
    /// Unless a majority objects, the member counts on from when the clocks last agreed, so that a
    /// step of its clock changes nothing. If they have not agreed since its start, it has only its
    /// own clock. That is used if the member `may_guess`, and the clock was never found far off.
    ///
    /// # Errors
    ///
    /// If none of these times can be used.
    pub(crate) fn time(&self, may_guess: bool) -> Result<u64, Doubt> {
        let counted = self.agreed_start.map(|start| start + self.uptime);
        self.confirm(0).or_else(|doubt| match doubt {
            Doubt::Uncompared => {
                let guessed = (may_guess && !self.is_discredited).then_some(self.clock);
                counted.or(guessed).ok_or(doubt)
            }
            Doubt::FarOff { objecting, .. } => {
                let is_minority = objecting.len() <= self.witnesses.needed;
                counted.filter(|_| is_minority).ok_or(doubt)
            }
        })
    }

    /// The reason why the clock itself is not the [time](Self::time) to use, if it is not.
    pub(crate) fn fault(&self) -> Option<Doubt> {
        let is_near = |time: u64| time.abs_diff(self.clock) <= self.tolerance_ms.into();
        self.doubt().filter(|_| !self.time(true).is_ok_and(is_near))
    }

    /// True if the member may accept a message that proposes this timestamp for the log.
    pub(crate) fn admits(&self, proposal: Proposal) -> bool {
        self.comparison
            .admits(proposal, self.clock, self.uptime, self.witnesses)
    }
}
