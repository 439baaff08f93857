//! The counters of a node.

use super::refusal::Refusal;

/// Counters of a node since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Datagrams received, valid or not.
    pub datagrams_in: u64,
    /// Messages passed to the machine.
    pub messages_in: u64,
    /// Messages passed to the kernel or to a session.
    pub messages_out: u64,
    /// Messages that were dropped because the kernel or a session had no room, or because they were
    /// copies of a long message that was in flight or had just been delivered.
    pub messages_lost: u64,
    /// Messages to nodes whose address is unknown.
    pub messages_unaddressed: u64,
    /// Messages that were too long to send. Any such message indicates a bug in the machine.
    pub messages_unsendable: u64,
    /// Messages that were not sent because their receiver speaks only an earlier revision.
    pub messages_withheld: u64,
    /// Datagrams passed to the kernel.
    pub datagrams_out: u64,
    /// The bytes of those datagrams, without the headers of UDP and IP.
    pub bytes_out: u64,
    /// Messages, sent or received, that were dropped because of an injected partition or because a
    /// member is excluded from the cluster.
    pub messages_cut: u64,
    /// Batches of the event loop in which the machine took at least one step.
    pub batches: u64,
    /// Batches that changed durable state.
    pub commits: u64,
    dropped: [u64; Refusal::ALL.len()],
}

impl Counters {
    /// Datagrams dropped for this reason.
    pub fn dropped(&self, refusal: Refusal) -> u64 {
        self.dropped[refusal as usize]
    }

    pub(super) fn count_drop(&mut self, refusal: Refusal) {
        self.dropped[refusal as usize] += 1;
    }
}
