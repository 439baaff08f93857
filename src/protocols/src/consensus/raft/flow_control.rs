//! Pipelining and flow control (thesis §10.2.2).
//!
//! In the paper, a leader advances `nextIndex` when a follower has acknowledged a message. A
//! pipelining leader advances it as soon as it sends, and so has several messages in flight. The
//! `previous` entry of a heartbeat is then the last entry that was sent. A follower that has missed
//! a message lacks that entry and reports a conflict, which makes the leader retransmit.
//!
//! A *round* is a number that the leader puts into its messages and that followers repeat in their
//! replies (see `reading.rs`). The *window* is the limit on the bytes in flight to one follower.

use serde::{Deserialize, Serialize};

use super::{Application, Entry, Index, Leading, Progress, Raft};
use quorate_machine::{NodeId, Outbox};

/// The value of [`Raft::window_bytes_max`] that turns off the limit on bytes in flight. Only the
/// number of messages is limited then.
pub const NO_WINDOW: u32 = u32::MAX;

/// The number of unacknowledged messages from which the leader collects entries into batches. Below
/// this number, it sends each entry at once.
const PROMPT_MESSAGES: usize = 8;

/// The number of entries by which the minimum batch size grows with each further unacknowledged
/// message, once batching has begun.
const ENTRIES_PER_MESSAGE: usize = 4;

/// Flow control state of a pipelined follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Pace {
    /// One message at a time, while it is unknown where the follower's log diverges.
    Probing,
    /// Several messages at a time.
    Streaming,
}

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
    /// Forgets the in-flight messages that the follower has acknowledged, after its match index has
    /// risen.
    pub(super) fn advance_pipeline(&mut self) {
        let matching = self.matching;
        self.next = self.next.max(matching.next());
        self.pace = Pace::Streaming;
        self.in_flight.retain(|message| message.last > matching);
    }

    /// Gives up the messages in flight after a conflict, and returns to one message at a time.
    pub(super) fn reset_pipeline(&mut self) {
        self.pace = Pace::Probing;
        self.in_flight.clear();
    }

    /// True if a conflict at index `at` in `round` concerns the messages that are now in flight.
    /// The follower may reject any of them, and then rejects all later ones too.
    pub(super) fn is_conflict_in_pipeline(&self, at: Index, round: u64) -> bool {
        at > self.matching && at < self.next && !self.is_conflict_outdated(at, round)
    }

    /// True if a conflict at index `at` in `round` rejects a message that was sent before the
    /// current probe. The probe is the single message that the leader sends after a conflict.
    ///
    /// A follower that misses one message rejects all later messages. The first of these conflicts
    /// makes the leader retransmit the entries, and the others must not do so again. Two conflicts
    /// do concern the probe. If the follower rejects the probe, `at` is the index before the
    /// probe's first entry. If the probe is lost, the follower rejects the next heartbeat, and `at`
    /// is the index of the probe's last entry.
    fn is_conflict_outdated(&self, at: Index, round: u64) -> bool {
        let precedes = |probe: &InFlight| {
            let previous = Index(probe.last.0.saturating_sub(probe.entries));
            round < probe.round || at > previous && at < probe.last
        };
        self.pace == Pace::Probing && self.in_flight.first().is_some_and(precedes)
    }
}

impl<A: Application> Raft<A> {
    /// True if the bytes in flight to a follower are limited.
    pub(super) fn has_window(&self) -> bool {
        self.window_bytes_max != NO_WINDOW
    }
}

impl<A: Application> Leading<'_, A> {
    /// Sends a follower messages with entries, for as long as flow control permits.
    pub(super) fn fill_pipeline(
        &mut self,
        to: NodeId,
        messages_max: u32,
        out: &mut Outbox<Raft<A>>,
    ) {
        while let Some(progress) = self.leader.progress.get(&to)
            && self.may_send(progress, messages_max)
            && let Some(sent) = self.send_append(to, self.raft.batch_entries_max, out)
            && let Some(progress) = self.leader.progress.get_mut(&to)
        {
            progress.next = sent.last.next();
            progress.in_flight.push(sent);
        }
    }

    /// Returns the flow-control record of a message whose `entries` follow the index `previous`.
    pub(super) fn in_flight(&self, previous: Index, entries: &[Entry<A>]) -> InFlight {
        let last = Index(previous.0 + entries.len() as u64);
        if !self.raft.has_window() {
            return InFlight {
                last,
                ..InFlight::default()
            };
        }
        InFlight {
            last,
            entries: entries.len() as u64,
            bytes: entries.iter().map(Entry::bytes).sum(),
            round: self.leader.round,
        }
    }

    /// True if there are entries to send to a follower and flow control permits another message.
    fn may_send(&self, progress: &Progress<A>, messages_max: u32) -> bool {
        let most = match progress.pace {
            Pace::Probing => 1,
            Pace::Streaming => messages_max as usize,
        };
        let bytes = progress.in_flight.iter().map(|message| message.bytes);
        progress.sending.is_none()
            && progress.next <= self.log.last().index
            && progress.in_flight.len() < most
            && bytes.sum::<usize>() < self.raft.window_bytes_max as usize
            && self.is_worth_a_message(progress)
    }

    /// True if enough entries are waiting for a follower to justify another message. The more
    /// messages are unacknowledged, the more entries it takes.
    ///
    /// Each message costs both nodes a step, so a busy leader must not send each entry alone. As in
    /// Nagle's algorithm, entries are held back only while acknowledgements are outstanding, and
    /// the arrival of those releases the entries.
    fn is_worth_a_message(&self, progress: &Progress<A>) -> bool {
        let excess = (progress.in_flight.len() + 1).saturating_sub(PROMPT_MESSAGES);
        let least = (excess * ENTRIES_PER_MESSAGE).min(self.raft.batch_entries_max as usize);
        let waiting = progress.next.0..self.log.last().index.next().0;
        if waiting.end - waiting.start >= least as u64 {
            return true;
        }
        let entries = waiting.filter_map(|index| self.log.get(Index(index)));
        entries.map(Entry::bytes).sum::<usize>() >= self.raft.batch_bytes_max as usize
    }
}
