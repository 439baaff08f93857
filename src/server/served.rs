//! The server's view of a protocol, and the glue for each built-in one. No other part of the server
//! names a protocol.
//!
//! A machine is [`Served`] once it has [`Calls`] and [`Health`]. Each further trait is a
//! capability, which a protocol implements only if it has it:
//!
//! | trait | gives the server | implemented by |
//! |---|---|---|
//! | [`Calls`] | the translation of commands into calls, and of events into answers | all |
//! | [`Health`] | readiness, and the status | all |
//! | [`RequestIds`] | retries that take effect once | `raft`, `pbft`; `database` with agreed writes |
//! | [`Sessions`] | causal guarantees for a client that changes members | `causal` |
//! | [`Members`] | changing members, and the return of one with an empty disk | `raft`, `pbft`, `database`, `membership`, `cache`, `log` |
//! | [`Export`] | the list of keys | `register`, `gossip`, `causal`, `database` |
//! | [`FullCopy`] | all data from one member, running or not | `raft`, `pbft` |
//! | [`Transactions`] | a keyspace with transactions and expiring keys | `raft`, `pbft` |
//! | [`Timestamps`] | writes that the wall clock orders | `database` |
//! | [`Audit`] | the order of commands or writes, for checks of recordings | `raft`, `pbft`, `database` |
//!
//! [`own`] serves any machine without such glue, and [`state`] a state machine on `raft`.
//!
//! Generic code cannot ask whether a type implements a trait. So a machine announces each
//! capability by one method of [`Served`], such as [`Served::as_export`], which returns
//! `Some(self)`. A protocol that can rebuild a lost disk from the others sets [`Served::REBUILD`].
//!
//! Clients and operators run no machine, but need some facts about the protocol too. Those are its
//! [`Profile`](crate::settings::profile::Profile). A [`Factory`] joins a profile with the way to
//! make machines, and is what a program registers.

use quorate_protocols::timeouts::Timeout;

use crate::settings::timeouts::{self, TimeoutError};
use crate::settings::{Cluster, ConfigurationError};

mod built_in;
mod calls;
mod commands;
mod export;
mod factory;
mod health;
pub(crate) mod imported;
mod key_value;
mod members;
pub mod own;
mod request_ids;
pub mod state;
mod status;
mod timestamps;

#[cfg(feature = "built-in")]
pub(crate) use built_in::without_glue;
pub use built_in::{BuiltIn, Visitor, pbft};
pub use calls::{Audit, Calls, Sessions};
pub use commands::{Answer, Command, MemberChange};
pub use export::{Export, FullCopy, SalvageError, Salvaged, Transactions};
pub use factory::{Factory, FromSettings};
pub use health::{Applied, Health, Leadership, Limit, Progress, StateChecksum, Stored};
pub(crate) use members::{Mark, Recovery};
pub use members::{Members, RebuildRefusal, Rebuilder};
pub use request_ids::{IssuedId, RememberedRequest, RequestIds, Serials};
pub use status::{Figure, Line, MachineStatus, RingStatus};
pub use timestamps::Timestamps;

/// A machine that a cluster runs for clients outside the cluster. Every item has a default.
pub trait Served: Calls + Health {
    /// The function that rebuilds a lost disk, if the protocol has one.
    const REBUILD: Option<Rebuilder<Self>> = None;

    /// The machine's timeouts, which the settings may change by name.
    fn timeouts(&mut self) -> Vec<Timeout<'_>> {
        Vec::new()
    }

    /// The reason why the machine's timeouts do not fit each other, if they do not.
    fn timeouts_conflict(&self) -> Option<&'static str> {
        None
    }

    /// A weakness of the settings from which this machine was made, if they have one. Such settings
    /// are valid, and `init` and `--check-config` print the warning.
    fn warning(&self) -> Option<String> {
        None
    }

    /// This machine with the timeouts that the cluster's settings give.
    ///
    /// # Errors
    ///
    /// If a name is unknown, a value is out of range, or the timeouts conflict.
    fn with_timeouts(mut self, cluster: &Cluster) -> Result<Self, ConfigurationError> {
        timeouts::apply(&cluster.timeouts, &mut self.timeouts())?;
        match self.timeouts_conflict() {
            Some(conflict) => Err(TimeoutError::Conflict(conflict).into()),
            None => Ok(self),
        }
    }

    /// The first [revision](FromSettings::REVISION) that has this message, or 0 if all have it. The
    /// message is not sent to a member that speaks only earlier revisions.
    fn revision_of(_: &Self::Message) -> u32 {
        0
    }

    /// This machine, if it recognises retries.
    fn as_request_ids(&self) -> Option<&dyn RequestIds<Self>> {
        None
    }

    /// This machine, if its clients can take their sessions to other members.
    fn as_sessions(&self) -> Option<&dyn Sessions<Self>> {
        None
    }

    /// This machine, if its members can change or return with an empty disk.
    fn as_members(&self) -> Option<&dyn Members<Self>> {
        None
    }

    /// This machine, if it lists its keys.
    fn as_export(&self) -> Option<&dyn Export<Self>> {
        None
    }

    /// This machine, if each member has all data.
    fn as_full_copy(&self) -> Option<&dyn FullCopy<Self>> {
        None
    }

    /// This machine, if it has a keyspace.
    fn as_transactions(&self) -> Option<&dyn Transactions<Self>> {
        None
    }

    /// This machine, if it orders writes by the wall clock.
    fn as_timestamps(&self) -> Option<&dyn Timestamps<Self>> {
        None
    }

    /// This machine, if its events show the order of commands or writes.
    fn as_audit(&self) -> Option<&dyn Audit<Self>> {
        None
    }
}
