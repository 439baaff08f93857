//! Keeps the times of wrong clocks out of the replicated log of `raft` and `pbft`. Those times
//! decide when keys expire.
//!
//! Members probe each other's clocks, and [`Comparison`] judges from the answers whether this
//! member's clock can be trusted. This file sends the probes and answers as *notes*, which are
//! short datagrams that bypass the machine, and logs the verdicts. Only `quorate serve` has the
//! guard: the simulator and Maelstrom run members without it.

use std::time::Duration;

use quorate_machine::NodeId;
use quorate_protocols::values::wall_clock::{Comparison, Doubt, Message, Proposal, Witnesses};
use quorate_runtime::net::{Socket, Transport};

use crate::clock::{self, millis};

/// The time between two probes of each member.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The time between probes while the member refuses commands, so that it soon serves again.
const DOUBTING_PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// A member's comparison of its clock with the clocks of the other members.
#[derive(Debug)]
pub(crate) struct ClockGuard {
    node: NodeId,
    comparison: Comparison,
    probed_at: Option<Duration>,
    /// The reading of the clock on which the last verdict was based, in milliseconds.
    clock: u64,
    uptime: u64,
    witnesses: Witnesses,
    verdict: Result<(), Doubt>,
}

impl ClockGuard {
    pub(crate) fn new(node: NodeId, tolerance_ms: u32, witnesses: Witnesses) -> Self {
        Self {
            node,
            comparison: Comparison::new(tolerance_ms.into()),
            probed_at: None,
            clock: 0,
            uptime: 0,
            witnesses,
            verdict: Err(Doubt::Uncompared),
        }
    }

    /// Answers the probes of other members, sends its own, and then reads and judges the clock.
    pub(crate) fn advance<S: Socket>(
        &mut self,
        transport: &mut Transport<S>,
        witnesses: Witnesses,
        uptime: impl Fn() -> Duration,
    ) {
        self.witnesses = witnesses;
        self.clock = clock::now();
        let now = uptime();
        self.uptime = millis(now);
        for (from, message) in transport.take_notes() {
            let answer = (self.comparison).on_message(from, message, self.clock, self.uptime);
            if let Some(answer) = answer {
                transport.send_note(from, &answer);
            }
        }
        self.judge();
        if self.next_probe() <= now {
            self.probed_at = Some(now);
            let asked_at = self.uptime;
            for other in witnesses.others {
                transport.send_note(other, &Message::Probe { asked_at });
            }
        }
    }

    /// The uptime at which the next probes are due.
    pub(crate) fn next_probe(&self) -> Duration {
        let interval = match self.verdict {
            Ok(()) => PROBE_INTERVAL,
            Err(_) => DOUBTING_PROBE_INTERVAL,
        };
        self.probed_at.map_or(Duration::ZERO, |at| at + interval)
    }

    fn judge(&mut self) {
        let node = self.node;
        let verdict = (self.comparison).check(self.clock, self.uptime, self.witnesses);
        let was_far_off = matches!(self.verdict, Err(Doubt::FarOff { .. }));
        match verdict {
            Err(doubt @ Doubt::FarOff { .. }) if !was_far_off => {
                let event = "clock_far_off";
                tracing::error!(node = %node, event, "{node} refuses commands: {doubt}");
            }
            Ok(()) if was_far_off => {
                let event = "clock_agrees";
                tracing::info!(node = %node, event, "{node}'s clock agrees with the others again");
            }
            Ok(()) | Err(_) => {}
        }
        self.verdict = verdict;
    }

    /// The timestamp for the batches of transactions that the member accepts now, or the reason to
    /// doubt the clock. This is the same reading of the clock that was judged, so a step of the
    /// clock after the verdict cannot slip into the log.
    pub(crate) fn stamp(&self) -> Result<u64, Doubt> {
        self.verdict.map(|()| self.clock)
    }

    /// True if the member may accept a message that proposes this timestamp for the log.
    pub(crate) fn admits(&self, proposal: Proposal) -> bool {
        (self.comparison).admits(proposal, self.clock, self.uptime, self.witnesses)
    }
}
