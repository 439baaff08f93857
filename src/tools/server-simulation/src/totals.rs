//! The counts by which a test shows that it has tested something.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::ops::{AddAssign, Index};

/// An event that is counted in [`Totals`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Count {
    /// A simulated run met a fault, and had a reply before the faults ended.
    EventfulRun,
    /// A simulated run lacked a fault or such a reply, and so proves little.
    UneventfulRun,
    /// A request got a reply.
    Reply,
    /// A request was refused.
    Refusal,
    /// A request ended with an unknown outcome.
    UnknownOutcome,
    /// A client sent several requests without waiting for their replies.
    Pipeline,
    /// A process was killed, and the cache of its disk survived.
    Kill,
    /// A node lost its power, and with it what was not flushed.
    PowerLoss,
    /// A crash came during an operation of the disk.
    CrashAtDisk,
    /// A crash came between two messages of one turn.
    CrashAtSend,
    /// A crash came while the node recovered or booted.
    CrashAtStart,
    /// A power loss undid all unflushed sectors of a file.
    LostWrite,
    /// A power loss undid some unflushed sectors of a file, and kept others.
    TornWrite,
    /// An operation of the disk returned an error.
    DiskError,
    /// A disk became slow.
    SlowDisk,
    /// A process was paused.
    Pause,
    /// Some links began to drop all messages.
    Partition,
    /// The network dropped a message or a datagram.
    DroppedMessage,
    /// The network delivered a message twice.
    DuplicatedMessage,
    /// The network held a message back, so that later ones overtook it.
    DelayedMessage,
    /// A journal's snapshot ran in the background.
    Snapshot,
    /// A crash came before a journal's snapshot had run.
    AbandonedSnapshot,
}

impl Count {
    fn plural(self) -> &'static str {
        match self {
            Self::EventfulRun => "runs with faults and replies",
            Self::UneventfulRun => "uneventful runs",
            Self::Reply => "replies",
            Self::Refusal => "refusals",
            Self::UnknownOutcome => "unknown outcomes",
            Self::Pipeline => "pipelines",
            Self::Kill => "kills",
            Self::PowerLoss => "power losses",
            Self::CrashAtDisk => "crashes during a disk operation",
            Self::CrashAtSend => "crashes while sending",
            Self::CrashAtStart => "crashes while starting",
            Self::LostWrite => "lost writes",
            Self::TornWrite => "torn writes",
            Self::DiskError => "disk errors",
            Self::SlowDisk => "slow disks",
            Self::Pause => "pauses",
            Self::Partition => "partitions",
            Self::DroppedMessage => "dropped messages",
            Self::DuplicatedMessage => "duplicated messages",
            Self::DelayedMessage => "delayed messages",
            Self::Snapshot => "journal snapshots",
            Self::AbandonedSnapshot => "abandoned journal snapshots",
        }
    }
}

/// The number of times that each [`Count`] has happened. It prints one line for each that has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals(BTreeMap<Count, u64>);

impl Totals {
    pub(crate) fn add(&mut self, count: Count) {
        self.add_many(count, 1);
    }

    pub(crate) fn add_many(&mut self, count: Count, times: u64) {
        if times > 0 {
            *self.0.entry(count).or_default() += times;
        }
    }

    /// True if a node or the network has had a fault.
    pub(crate) fn has_fault(&self) -> bool {
        let faults = [
            Count::Kill,
            Count::PowerLoss,
            Count::DiskError,
            Count::SlowDisk,
            Count::Pause,
            Count::DroppedMessage,
            Count::DuplicatedMessage,
            Count::DelayedMessage,
        ];
        faults.iter().any(|fault| self[*fault] > 0)
    }
}

impl Index<Count> for Totals {
    type Output = u64;

    fn index(&self, count: Count) -> &u64 {
        self.0.get(&count).unwrap_or(&0)
    }
}

impl AddAssign<&Self> for Totals {
    fn add_assign(&mut self, other: &Self) {
        for (count, times) in &other.0 {
            self.add_many(*count, *times);
        }
    }
}

impl Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (count, times) in &self.0 {
            writeln!(f, "{times:>10} {}", count.plural())?;
        }
        Ok(())
    }
}
