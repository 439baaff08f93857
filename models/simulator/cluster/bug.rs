//! Seeded bugs of the runtime. They show that the simulator is able to find bugs.

use clap::ValueEnum;

/// A bug of the runtime, or of its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, ValueEnum)]
pub enum Bug {
    /// The journal is never flushed
    NoFlush,
    /// Messages and replies leave when their batch is written, before it is flushed
    SendBeforeFlush,
    /// Replies to clients leave before their batch is flushed
    ReplyBeforeFlush,
    /// A restarted member begins with an empty journal
    NoJournal,
    /// The changes of a restart are not written, so an incarnation is used twice
    BootForgotten,
    /// Damage in the journal is taken for a torn end, and truncated
    DamageCut,
    /// A failed write is taken for a successful one
    FailureIgnored,
    /// Snapshots hold the state before the last batch
    StaleSnapshot,
    /// A new journal file is renamed into place before it is flushed
    RenameBeforeFlush,
    /// After a restart clients get the ids of earlier ones, so new commands are taken for retries
    ClientIdsReused,
    /// An unknown outcome is reported as a failure
    UnknownReportedAsFailed,
    /// A command of unknown outcome is retried as a new command
    BlindRetry,
    /// The receiver of a datagram is not checked
    ReceiverUnchecked,
    /// The checksum of a datagram is not checked
    ChecksumUnchecked,
}

impl Bug {
    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value()
            .map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// The bug in a sentence.
    pub fn summary(self) -> String {
        let value = self.to_possible_value();
        let help = value.and_then(|value| value.get_help().map(ToString::to_string));
        help.unwrap_or_default()
    }
}
