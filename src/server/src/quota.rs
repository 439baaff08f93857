//! The limit on a node's stored data.
//!
//! A thread measures a clone of the durable state, which shares its memory with the node's own.
//! While the size exceeds the limit, requests that add data are refused before the machine sees
//! them. So nothing that a node has accepted, receives from a peer or replays is ever refused.
//!
//! The node that takes a request need not be one that stores its data. So it also refuses while it
//! [hears](quorate_roster) that a peer is full.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};

use quorate_journal::Statistics;
use quorate_machine::{Machine, NodeId};
use quorate_roster::Limits;
use quorate_udp::{CallError, Handle};

use crate::members::Members;

/// The time between two looks at the journal's counters.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a measurement, as a multiple of the time that it took.
const PAUSE_FACTOR: u32 = 50;
/// The same while the data grows.
const GROWING_PAUSE_FACTOR: u32 = 5;
/// The same, once the journal has grown so much that the data may exceed the limit.
const URGENT_PAUSE_FACTOR: u32 = 1;
/// The limit on the usual pause, unless that is less than the one while the data grows.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The most that a byte in the journal adds to the data. A short key takes far more in memory.
const GROWTH_PER_BYTE_MAX: u64 = 16;
/// The records that reads leave may take this part of the limit, besides the data.
const SHARE_OF_READS: u64 = 8;
/// The stack of the measuring thread. It runs a user's code, and so gets as much as the node's.
const STACK_BYTES: usize = 8 << 20;

/// A function that returns the size of a durable state. It may take long.
pub(crate) type Measure<M> = fn(<M as Machine>::Durable) -> Usage;

/// [Estimates](crate::memory_estimate) of memory, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) of_data: u64,
    /// The records that reads of absent keys have left.
    pub(crate) of_reads: u64,
}

impl Usage {
    pub(crate) const fn of_data(bytes: u64) -> Self {
        Self {
            of_data: bytes,
            of_reads: 0,
        }
    }
}

/// The limit of one node, and the result of its last measurement.
pub(crate) struct Quota {
    me: NodeId,
    bytes_max: u64,
    tombstones: Option<&'static str>,
    of_data: AtomicU64,
    of_reads: AtomicU64,
}

impl Quota {
    pub(crate) fn new(me: NodeId, bytes_max: u64, tombstones: Option<&'static str>) -> Arc<Self> {
        Arc::new(Self {
            me,
            bytes_max,
            tombstones,
            of_data: AtomicU64::new(0),
            of_reads: AtomicU64::new(0),
        })
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage {
            of_data: self.of_data.load(Ordering::Relaxed),
            of_reads: self.of_reads.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn limits(&self) -> Limits {
        let usage = self.usage();
        Limits {
            of_data: usage.of_data > self.bytes_max,
            of_reads: usage.of_reads > self.bytes_max / SHARE_OF_READS,
        }
    }

    /// The reasons why requests that add data, and reads of absent keys, are refused, if they are.
    pub(crate) fn refusals(&self, members: &Members) -> [Option<String>; 2] {
        let beyond = |limit: fn(Limits) -> bool| {
            let own = limit(self.limits()).then_some(self.me);
            own.or_else(|| members.peer_beyond(limit))
        };
        let of_reads = beyond(|limits| limits.of_reads).map(|node| {
            format!(
                "the promises that reads of absent keys have left at {node} take an eighth of its \
                 `stored_bytes_max`, so keys that this node lacks cannot be read. They stay {}",
                self.tombstones.unwrap_or_default()
            )
        });
        let of_data = beyond(|limits| limits.of_data).map(|node| self.refusal_of_data(node));
        [of_data, of_reads]
    }

    fn refusal_of_data(&self, node: NodeId) -> String {
        let Self { me, bytes_max, .. } = self;
        let excess = if node == *me {
            let bytes = self.usage().of_data;
            format!("{me} stores {bytes} bytes, more than its `stored_bytes_max` of {bytes_max}")
        } else {
            format!("{node} stores more than its `stored_bytes_max`")
        };
        let raise = "raise that setting and restart the node";
        let advice = self
            .tombstones
            .map_or(format!("delete data, or {raise}"), |how_long| {
                format!(
                    "the tombstones of deleted keys count too, and stay {how_long}. Delete what \
                 data is left, or {raise}"
                )
            });
        format!("{excess}, so writes are refused: {advice}")
    }

    /// Measures the node's data now, and then in the background for as long as the node runs.
    pub(crate) fn watch<M: Machine>(
        self: &Arc<Self>,
        node: &Arc<Handle<M>>,
        measure: Measure<M>,
    ) -> io::Result<()> {
        let node = Arc::downgrade(node);
        let quota = Arc::clone(self);
        let mut schedule = Schedule::default();
        let mut poll = move || {
            let node = node.upgrade().ok_or(CallError::Stopped)?;
            let journal = node.inspect(|_, statistics| statistics.journal).wait()?;
            schedule.note(journal);
            let before = quota.usage();
            let room = quota.bytes_max.saturating_sub(before.of_data);
            let room_of_reads = (quota.bytes_max / SHARE_OF_READS).saturating_sub(before.of_reads);
            let has_reads = before.of_reads > 0 && room_of_reads > 0;
            if schedule.is_due(if has_reads {
                room.min(room_of_reads)
            } else {
                room
            }) {
                let durable = node.inspect(|state, _| state.durable.clone()).wait()?;
                let began = Instant::now();
                // The node itself reports a panic of the user's code.
                if let Ok(usage) = catch_unwind(AssertUnwindSafe(|| measure(durable))) {
                    quota.of_data.store(usage.of_data, Ordering::Relaxed);
                    quota.of_reads.store(usage.of_reads, Ordering::Relaxed);
                    schedule.is_growing = usage.of_data > before.of_data + before.of_data / 16;
                }
                schedule.restart(began);
            }
            Ok(())
        };
        let (measured, first) = std::sync::mpsc::channel::<()>();
        let watch = move || {
            let mut outcome = poll();
            drop(measured);
            while outcome != Err(CallError::Stopped) {
                thread::sleep(POLL_INTERVAL);
                outcome = poll();
            }
        };
        let builder = thread::Builder::new().name("quota".into());
        builder.stack_size(STACK_BYTES).spawn(watch)?;
        let _ = first.recv();
        Ok(())
    }
}

/// Decides when to measure. Data that does not grow, far below the limit, is seldom measured.
#[derive(Default)]
struct Schedule {
    journal: Statistics,
    /// The growth of the journal since the last measurement, in bytes.
    written: u64,
    /// The end of the last measurement, and the time that it took.
    last: Option<(Instant, Duration)>,
    is_growing: bool,
}

impl Schedule {
    fn note(&mut self, journal: Statistics) {
        // A snapshot removes the earlier segments, so all that is left may be new.
        let is_compacted = journal.snapshots != self.journal.snapshots;
        let before = if is_compacted { 0 } else { self.journal.bytes };
        self.written += journal.bytes.saturating_sub(before);
        self.journal = journal;
    }

    /// True if a measurement is due, after one that left `room` bytes below the limit.
    fn is_due(&self, room: u64) -> bool {
        self.last.is_none_or(|(ended, took)| {
            let pause = if self.written * GROWTH_PER_BYTE_MAX > room {
                took * URGENT_PAUSE_FACTOR
            } else if self.is_growing {
                took * GROWING_PAUSE_FACTOR
            } else {
                (took * PAUSE_FACTOR).min(PAUSE_MAX.max(took * GROWING_PAUSE_FACTOR))
            };
            self.written > 0 && ended.elapsed() >= pause
        })
    }

    fn restart(&mut self, began: Instant) {
        self.written = 0;
        self.last = Some((Instant::now(), began.elapsed()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_measurement_comes_early_once_the_journal_has_used_up_the_room() {
        let took = Duration::from_secs(10);
        let ended = Instant::now().checked_sub(took * URGENT_PAUSE_FACTOR);
        let mut schedule = Schedule {
            last: Some((ended.unwrap(), took)),
            ..Schedule::default()
        };
        assert!(!schedule.is_due(0), "nothing has changed");
        for (bytes, snapshots) in [(600, 0), (400, 1)] {
            schedule.note(Statistics {
                bytes,
                snapshots,
                ..Statistics::default()
            });
        }
        let room = 1000 * GROWTH_PER_BYTE_MAX;
        assert!(schedule.is_due(room - 1) && !schedule.is_due(room));
    }
}
