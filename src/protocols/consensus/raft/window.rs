//! Flow control of a pipelining leader: the rules for when it may send a follower another message
//! with entries.

use serde::{Deserialize, Serialize};

use super::{Application, Entry, Index, Log, Pace, Progress, Raft, Role};
use quorate_machine::{NodeId, State};

/// The value of [`Raft::window_bytes_max`] that turns off the limit on bytes in flight. Only the
/// number of messages is limited then.
pub const NO_WINDOW: u32 = u32::MAX;

/// The number of unacknowledged messages from which the leader collects entries into batches. Below
/// this number, it sends each entry at once.
const PROMPT_MESSAGES: usize = 8;

/// The number of entries by which the minimum batch size grows with each further unacknowledged
/// message, once batching has begun.
const ENTRIES_PER_MESSAGE: usize = 4;

/// The record of an unacknowledged message with entries. With [`NO_WINDOW`], all fields but `last`
/// are 0.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct InFlight {
    /// The index of its last entry.
    pub last: Index,
    /// The number of its entries.
    pub entries: u64,
    /// An upper bound of the encoded size of its entries, in bytes.
    pub bytes: usize,
    /// The leader's round of heartbeats when the message was sent.
    pub round: u64,
}

impl<A: Application> Progress<A> {
    /// True if a conflict at index `at` in `round` rejects a message that was sent before the
    /// current probe. The probe is the single message that the leader sends after a conflict.
    ///
    /// A follower that misses one message rejects all later messages. The first of these conflicts
    /// makes the leader retransmit the entries, and the others must not do so again. Two conflicts
    /// do concern the probe. If the follower rejects the probe, `at` is the index before the
    /// probe's first entry. If the probe is lost, the follower rejects the next heartbeat, and `at`
    /// is the index of the probe's last entry.
    pub fn is_conflict_outdated(&self, at: Index, round: u64) -> bool {
        let precedes = |probe: &InFlight| {
            let previous = Index(probe.last.0.saturating_sub(probe.entries));
            round < probe.round || previous < at && at < probe.last
        };
        self.pace == Pace::Probing && self.in_flight.first().is_some_and(precedes)
    }
}

impl<A: Application> Raft<A> {
    /// True if the bytes in flight to a follower are limited.
    pub(super) fn has_window(&self) -> bool {
        self.window_bytes_max != NO_WINDOW
    }

    /// Returns the flow-control record of a message whose `entries` follow the index `previous`.
    pub(super) fn in_flight(&self, previous: Index, entries: &[Entry<A>], round: u64) -> InFlight {
        let last = Index(previous.0 + entries.len() as u64);
        if !self.has_window() {
            return InFlight {
                last,
                ..InFlight::default()
            };
        }
        InFlight {
            last,
            entries: entries.len() as u64,
            bytes: entries.iter().map(Entry::bytes).sum(),
            round,
        }
    }

    /// True if there are entries to send to a follower and flow control permits another message.
    pub(super) fn may_send(&self, state: &State<Self>, to: NodeId, messages_max: u32) -> bool {
        let Role::Leader(leader) = &state.volatile.role else {
            return false;
        };
        let log = &state.durable.log;
        leader.progress.get(&to).is_some_and(|progress| {
            let most = match progress.pace {
                Pace::Probing => 1,
                Pace::Streaming => messages_max as usize,
            };
            let bytes = progress.in_flight.iter().map(|message| message.bytes);
            progress.sending.is_none()
                && progress.next <= log.last().index
                && progress.in_flight.len() < most
                && bytes.sum::<usize>() < self.window_bytes_max as usize
                && self.is_worth_a_message(log, progress)
        })
    }

    /// True if enough entries are waiting for a follower to justify another message. The more
    /// messages are unacknowledged, the more entries it takes.
    ///
    /// Each message costs both nodes a step, so a busy leader must not send each entry alone. As in
    /// Nagle's algorithm, entries are held back only while acknowledgements are outstanding, and
    /// the arrival of those releases the entries.
    fn is_worth_a_message(&self, log: &Log<A>, progress: &Progress<A>) -> bool {
        let excess = (progress.in_flight.len() + 1).saturating_sub(PROMPT_MESSAGES);
        let least = (excess * ENTRIES_PER_MESSAGE).min(self.batch_entries_max as usize);
        let waiting = progress.next.0..log.last().index.next().0;
        if least as u64 <= waiting.end - waiting.start {
            return true;
        }
        let entries = waiting.filter_map(|index| log.get(Index(index)));
        self.batch_bytes_max as usize <= entries.map(Entry::bytes).sum()
    }
}
