//! Seeded bugs of the runtime and of the protocols. They show how well the simulator finds
//! bugs. A bug of a protocol is the same [`Modification`] that its worlds catch.

use std::any::Any;
use std::sync::Arc;

use clap::ValueEnum;
use quorate_checker::variant::Modification;
use quorate_machine::Machine;
#[cfg(feature = "built-in")]
use quorate_models::{keyspace::TrustsEveryStamp, rebalance::Regression};
#[cfg(feature = "built-in")]
use quorate_protocols::{consensus::raft::server::Server, storage::rebalance::Rebalance};
use quorate_server::served::BuiltIn;

/// A bug of the runtime, of its clients, or of one protocol.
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
    /// A request id stays on its connection, and later commands get the ids that follow it
    IdStaysOnConnection,
    /// The port imitates GETSET and SET XX by a read and a compare-and-swap
    ExchangeTakesRounds,
    /// The receiver of a datagram is not checked
    ReceiverUnchecked,
    /// The checksum of a datagram is not checked
    ChecksumUnchecked,
    /// database: a read takes a missing key for a collected one
    #[cfg(feature = "built-in")]
    AbsentTakenForDeleted,
    /// raft: keys expire by a time that no other clock has confirmed
    #[cfg(feature = "built-in")]
    TrustsEveryStamp,
}

impl Bug {
    /// The protocol that has the bug, unless the bug is in the runtime.
    pub fn protocol(self) -> Option<BuiltIn> {
        self.in_protocol().map(|(protocol, _)| protocol)
    }

    /// The bug as a modification of the machine `M`, if it is one.
    pub(super) fn modification<M: Machine>(self) -> Option<Arc<dyn Modification<M>>> {
        let (_, modification) = self.in_protocol()?;
        modification.downcast().ok().map(|it| *it)
    }

    /// The protocol, and an `Arc<dyn Modification<M>>` for its served machine.
    fn in_protocol(self) -> Option<(BuiltIn, Box<dyn Any>)> {
        fn erased<M: Machine>(bug: impl Modification<M>) -> Box<dyn Any> {
            Box::new(Arc::new(bug) as Arc<dyn Modification<M>>)
        }
        #[cfg(feature = "built-in")]
        let in_database = |bug: Regression| Some((BuiltIn::Database, erased::<Rebalance>(bug)));
        match self {
            #[cfg(feature = "built-in")]
            Self::AbsentTakenForDeleted => in_database(Regression::AbsentTakenForDeleted),
            #[cfg(feature = "built-in")]
            Self::TrustsEveryStamp => Some((BuiltIn::Raft, erased::<Server>(TrustsEveryStamp))),
            Self::NoFlush
            | Self::SendBeforeFlush
            | Self::ReplyBeforeFlush
            | Self::NoJournal
            | Self::BootForgotten
            | Self::DamageCut
            | Self::FailureIgnored
            | Self::StaleSnapshot
            | Self::RenameBeforeFlush
            | Self::ClientIdsReused
            | Self::UnknownReportedAsFailed
            | Self::BlindRetry
            | Self::IdStaysOnConnection
            | Self::ExchangeTakesRounds
            | Self::ReceiverUnchecked
            | Self::ChecksumUnchecked => None,
        }
    }

    /// True if the bug is in the checks of plain datagrams, which members with keys do not send.
    pub(super) fn needs_plain_datagrams(self) -> bool {
        matches!(self, Self::ReceiverUnchecked | Self::ChecksumUnchecked)
    }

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
