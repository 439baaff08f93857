//! The TLA+ specification that goes with the paper on hybrid clocks (Kulkarni et al.), ported so
//! that state counts can be compared with TLC. The counts are equal once the specification uses the
//! paper's receive rule. Its own rule is the seeded bug `greater-for-at-least`.
//!
//! The specification keeps all processes in one state, so they are one machine here. Physical
//! clocks stay within ε of each other. Each process has an inbox for one message, which the next
//! message overwrites. Each step advances the physical clock of one process. That process then
//! either sends a message, or receives the message in its inbox, even if it has received that
//! message before.

use quorate_protocols::values::clock::{Hybrid, HybridTime};

use super::CLOCK_CONDITION;
use crate::common::prelude::*;

/// A machine that simulates all processes. The fields' comments give the specification's names for
/// them in parentheses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Abstraction {
    /// The number of processes (N).
    pub(super) processes: u64,
    /// The last physical time (STOP).
    pub(super) stop: u64,
    /// The largest difference between physical clocks (EPS).
    pub(super) skew: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Process {
    /// The physical clock.
    pub(super) now: u64,
    /// The time of the last event.
    pub(super) time: HybridTime,
    /// The last message sent to this process.
    pub(super) message: HybridTime,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Step {
    Receive(NodeId),
    Send(NodeId, NodeId),
}

/// An event of a process, with the times of its causes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Event {
    process: NodeId,
    last: HybridTime,
    received: Option<HybridTime>,
    time: HybridTime,
}

impl Machine for Abstraction {
    type Call = ();
    type Message = ();
    type Timer = Step;
    type Event = Event;
    type Durable = ();
    type Volatile = Vec<Process>;

    fn boot(&self, (): &mut (), out: &mut Outbox<Self>) -> Vec<Process> {
        let time = HybridTime::default();
        let message = HybridTime::default();
        let now = 0;
        let process = Process { now, time, message };
        let processes = vec![process; usize::try_from(self.processes).unwrap_or_default()];
        self.set_timers(&processes, out);
        processes
    }

    fn on_call(&self, _: &mut State<Self>, (): (), _: &mut Outbox<Self>) {}

    fn on_message(&self, _: &mut State<Self>, _: NodeId, (): (), _: &mut Outbox<Self>) {}

    fn on_timer(&self, state: &mut State<Self>, step: Step, out: &mut Outbox<Self>) {
        let processes = &mut state.volatile;
        let (Step::Receive(id) | Step::Send(id, _)) = step;
        let Some(process) = at(processes, id) else {
            return;
        };
        process.now += 1;
        let last = process.time;
        let now = process.now;
        let (received, time) = match step {
            Step::Receive(_) => {
                let message = process.message;
                let time = Hybrid::from(last)
                    .receive(now, message, u64::MAX)
                    .expect("the counter has room, and any drift is allowed");
                (Some(message), time)
            }
            Step::Send(..) => {
                let sent = Hybrid::from(last).tick(now);
                (None, sent.expect("the counter has room"))
            }
        };
        process.time = time;
        if let Step::Send(_, other) = step
            && let Some(other) = at(processes, other)
        {
            other.message = time;
        }
        out.emit(Event {
            process: id,
            last,
            received,
            time,
        });
        self.set_timers(processes, out);
    }

    fn delay(&self, _: &Step) -> Range<Duration> {
        Duration::from_millis(1)..Duration::from_millis(2)
    }
}

fn at(processes: &mut [Process], id: NodeId) -> Option<&mut Process> {
    processes.get_mut(usize::try_from(id.0).ok()?)
}

impl Abstraction {
    /// Sets the timers of the processes whose physical clocks may advance.
    fn set_timers(&self, processes: &[Process], out: &mut Outbox<Self>) {
        let slowest = processes.iter().map(|process| process.now).min();
        let end = self.stop.min(slowest.unwrap_or_default() + self.skew);
        for (id, process) in (0..).map(NodeId).zip(processes) {
            let others = (0..self.processes).map(NodeId).filter(|other| *other != id);
            let sends = others.map(|other| Step::Send(id, other));
            for step in sends.chain([Step::Receive(id)]) {
                if process.now < end {
                    out.set_timer(step);
                } else {
                    out.cancel_timer(step);
                }
            }
        }
    }
}

/// The history variable (ghost). Each event names its causes, so this keeps only the verdict, and
/// adds no states to those that TLC counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Verdict(pub(super) Violations);

impl Ghost<Abstraction> for Verdict {
    fn on_event(&mut self, _: NodeId, event: &Event) {
        let Event { process, time, .. } = *event;
        for cause in [Some(event.last), event.received].into_iter().flatten() {
            let is_later = require!(
                cause < time,
                "An event of {process} has the timestamp {time:?}, but one of its causes has \
                 {cause:?}."
            );
            self.0.check(CLOCK_CONDITION, is_later);
        }
    }
}
