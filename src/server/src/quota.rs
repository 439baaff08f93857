//! The limit on a node's stored data.
//!
//! A thread measures a clone of the durable state, which shares its memory with the node's own.
//! While the size exceeds the limit, requests that add data are refused before the machine sees
//! them. So nothing that a node has accepted, receives from a peer or replays is ever refused.
//!
//! The node that takes a request need not be one that stores its data. So a full node keeps telling
//! the others, and they refuse too.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use quorate_journal::Statistics;
use quorate_machine::encoding::encode_unchecked;
use quorate_machine::{Machine, NodeId};
use quorate_udp::{CallError, Handle, Received, Transport};
use serde::Serialize;

/// The time between two looks at the journal's counters.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a measurement, as a multiple of the time that it took.
const PAUSE_FACTOR: u32 = 200;
/// The same, once the journal has grown so much that the data may exceed the limit.
const URGENT_PAUSE_FACTOR: u32 = 3;
/// The stack of the measuring thread. It runs a user's code, and so gets as much as the node's.
const STACK_BYTES: usize = 8 << 20;

/// The message of a full node. No message of a machine is encoded like this.
const NOTICE: &[u8] = b"\xff\xffquorate full\xff\xff";
const NOTICE_INTERVAL: Duration = Duration::from_millis(250);
/// The time after its last notice for which a peer counts as full.
const NOTICE_LIFETIME: Duration = Duration::from_secs(2);

/// A function that returns the size of the data in a durable state. It may take long.
pub(crate) type Measure<M> = fn(<M as Machine>::Durable) -> u64;

/// The length of a value in a compact encoding, which has no names.
pub(crate) fn bytes_of(value: &impl Serialize) -> u64 {
    // Counting needs no memory, but cannot handle all of serde's attributes.
    let counted = postcard::serialized_size(value);
    counted.unwrap_or_else(|_| encode_unchecked(value).len()) as u64
}

/// The limit of one node, and what it knows of its own size and of its peers'.
pub(crate) struct Quota {
    me: NodeId,
    peers: Vec<NodeId>,
    bytes_max: u64,
    bytes: AtomicU64,
    notices: Mutex<Notices>,
}

#[derive(Default)]
struct Notices {
    sent_at: Option<Instant>,
    received: Option<(NodeId, Instant)>,
}

impl Quota {
    /// `nodes` may include this one.
    pub(crate) fn new(
        me: NodeId,
        nodes: impl Iterator<Item = NodeId>,
        bytes_max: u64,
    ) -> Arc<Self> {
        Arc::new(Self {
            me,
            peers: nodes.filter(|node| *node != me).collect(),
            bytes_max,
            bytes: AtomicU64::new(0),
            notices: Mutex::default(),
        })
    }

    /// The result of the last measurement.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The reason why requests that add data are refused, if they are.
    pub(crate) fn refusal(&self, trusts_peers: bool) -> Option<String> {
        let Self { me, bytes_max, .. } = self;
        let bytes = self.bytes();
        let excess = if bytes > *bytes_max {
            format!("{me} stores {bytes} bytes, more than its `stored_bytes_max` of {bytes_max}")
        } else {
            let is_valid = |(_, at): &(_, Instant)| trusts_peers && at.elapsed() < NOTICE_LIFETIME;
            let (peer, _) = self.notices().received.filter(is_valid)?;
            format!("{peer} stores more than its `stored_bytes_max`")
        };
        Some(format!(
            "{excess}, so writes are refused: delete data, or raise that setting and restart the \
             node"
        ))
    }

    /// Tells the peers if this node is full. Each poll causes a turn, so this needs no timer.
    pub(crate) fn send_notices(&self, transport: &mut dyn Transport) {
        if self.bytes() <= self.bytes_max {
            return;
        }
        let sent_at = &mut self.notices().sent_at;
        if sent_at.is_none_or(|at| at.elapsed() >= NOTICE_INTERVAL) {
            *sent_at = Some(Instant::now());
            for peer in &self.peers {
                let _ = transport.send(*peer, NOTICE);
            }
        }
    }

    /// Takes note of a peer's notice, and passes anything else to `deliver`.
    pub(crate) fn filter(&self, received: Received<'_>, deliver: &mut dyn FnMut(Received<'_>)) {
        if let Received::Message(peer, NOTICE) = received {
            self.notices().received = Some((peer, Instant::now()));
        } else {
            deliver(received);
        }
    }

    fn notices(&self) -> MutexGuard<'_, Notices> {
        self.notices.lock().unwrap_or_else(PoisonError::into_inner)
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
            if schedule.is_due(quota.bytes_max.saturating_sub(quota.bytes())) {
                let durable = node.inspect(|state, _| state.durable.clone()).wait()?;
                let began = Instant::now();
                // The node itself reports a panic of the user's code.
                if let Ok(bytes) = catch_unwind(AssertUnwindSafe(|| measure(durable))) {
                    quota.bytes.store(bytes, Ordering::Relaxed);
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

/// Decides when to measure. Data seldom grows faster than its journal, so far below the limit a
/// rare measurement is enough.
#[derive(Default)]
struct Schedule {
    journal: Statistics,
    /// The growth of the journal since the last measurement, in bytes.
    written: u64,
    /// The end of the last measurement, and the time that it took.
    last: Option<(Instant, Duration)>,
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
        let factor = if self.written > room {
            URGENT_PAUSE_FACTOR
        } else {
            PAUSE_FACTOR
        };
        self.last
            .is_none_or(|(ended, took)| self.written > 0 && ended.elapsed() >= took * factor)
    }

    fn restart(&mut self, began: Instant) {
        self.written = 0;
        self.last = Some((Instant::now(), began.elapsed()));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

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
        assert!(schedule.is_due(999) && !schedule.is_due(1000));
    }

    #[test]
    fn a_value_that_cannot_be_counted_is_encoded() {
        #[derive(Serialize)]
        struct Flat {
            #[serde(flatten)]
            values: BTreeMap<&'static str, String>,
        }
        let values = [("key", "v".repeat(1000))].into();
        assert!((1003..1020).contains(&bytes_of(&Flat { values })));
    }
}
