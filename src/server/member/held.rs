//! The commands that a member holds back for a moment, before its machine gets them.
//!
//! A command that needs a timestamp waits for readings of the other members' clocks. The wait ends
//! after a part of the client's time, so that the rest is left for the protocol.

use std::sync::mpsc::SyncSender;
use std::time::Duration;

use quorate_protocols::values::wall_clock::{Doubt, ROUND_TRIP_MS_MAX};
use quorate_runtime::Stop;

use super::clock_guard::ClockGuard;
use super::requests::{Order, Reply};
use super::{Hosted as _, Member, Value};
use crate::served::{Answer, Command, Served};

/// A command that waits.
pub(super) struct Held {
    pub(super) order: Order,
    /// The first round of probes whose readings count.
    first_round: u64,
    /// The time at which the command goes on without a confirmed time.
    until: Duration,
    /// False if the command is then refused, because nothing has ever confirmed the member's clock.
    may_guess: bool,
}

impl<M: Served> Member<M> {
    /// Takes a command from a client. Returns its call, unless it has to wait or is answered.
    pub(super) fn take_command(
        &mut self,
        now: Duration,
        order: Order,
    ) -> Result<Option<M::Call>, Stop> {
        let Some(guard) = &self.clock_guard else {
            return self.call(now, order);
        };
        let Some(first_round) = self.first_round_for(guard, &order.command) else {
            return self.call(now, order);
        };
        // The keyspace would refuse all of this batch, but it would record that refusal under
        // the request id, and so repeat it to a client that tries again at another member.
        if let Some(doubt @ Doubt::FarOff { .. }) = guard.doubt()
            && let (Command::Batch(batch), Some(keyspace)) = (&order.command, self.keyspace())
            && batch
                .transactions
                .iter()
                .all(|steps| keyspace.depends_on_time(steps))
        {
            refuse_for_clock(&order.reply_to, &doubt.to_string());
            return Ok(None);
        }
        // A wrong stamp spreads even if its write fails. So a command that needs other members
        // anyway is never stamped by a clock that none of them has seen.
        let timestamps = self.event_loop.machine().as_timestamps();
        let may_guess = timestamps
            .filter(|_| !guard.is_vouched_for())
            .is_none_or(|it| {
                it.succeeds_alone(self.requests.session(order.connection), &order.command)
            });
        let third = self.requests.timeout / 3;
        // A command that goes on without the others need not wait for a reading that is too
        // late to count.
        let longest = match timestamps {
            Some(_) => third.min(Duration::from_millis(ROUND_TRIP_MS_MAX)),
            None => third,
        };
        let shared_start = guard.start_of_wait(first_round, now);
        let held = Held {
            order,
            first_round,
            until: longest + if may_guess { shared_start } else { now },
            may_guess,
        };
        self.release(now, held)
    }

    /// The first round of probes that can confirm the timestamp of a command, if it needs one.
    fn first_round_for(&self, guard: &ClockGuard, command: &Command) -> Option<u64> {
        if let Command::Batch(batch) = command {
            return self.keyspace().map(|_| guard.first_round_for(batch));
        }
        let timestamps = self.event_loop.machine().as_timestamps()?;
        timestamps.is_stamped(command).then_some(0)
    }

    /// The time at which a command goes on, unless the readings arrive earlier.
    pub(super) fn due(&self, held: &Held) -> Duration {
        match &self.clock_guard {
            Some(guard) if guard.lacks_readings(held.first_round) => held.until,
            Some(_) | None => Duration::ZERO,
        }
    }

    /// The latest round of probes for which a command waits, if any does.
    pub(super) fn awaited_round(&self) -> Option<u64> {
        self.held.iter().map(|held| held.first_round).max()
    }

    /// Stamps a command and turns it into a call of the machine, unless it has to wait longer.
    pub(super) fn release(&mut self, now: Duration, held: Held) -> Result<Option<M::Call>, Stop> {
        if now < self.due(&held) {
            self.held.push(held);
            return Ok(None);
        }
        let mut order = held.order;
        let Some(guard) = &self.clock_guard else {
            return self.call(now, order);
        };
        if let Command::Batch(batch) = &mut order.command {
            // A protocol without a quorum would not refuse the batch in the time that is left, and
            // the client would be told that the outcome is unknown.
            if held.until <= now && (self.exclusion().is_some() || !self.can_serve()) {
                let _ = order.reply_to.try_send(Reply::Answer(Answer::Busy));
                return Ok(None);
            }
            guard.stamp(batch, held.first_round);
        } else {
            match guard.time(held.may_guess) {
                Ok(time) => order.time = Some(time),
                Err(doubt) => {
                    let links = self.missing_links().unwrap_or_default();
                    refuse_for_clock(&order.reply_to, &format!("{doubt}{links}"));
                    return Ok(None);
                }
            }
        }
        self.call(now, order)
    }
}

fn refuse_for_clock(reply_to: &SyncSender<Reply>, doubt: &str) {
    let refusal = format!("BUSY {doubt}; the command depends on time, and was not executed");
    let _ = reply_to.try_send(Reply::Value(Value::Error(refusal)));
}
