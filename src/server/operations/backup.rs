//! `quorate backup` and `quorate restore`: checks and copies the journal of a stopped member.
//!
//! A member that restarts from an old copy of its journal has forgotten the votes and
//! acknowledgements that it gave after the copy was made, and may contradict them. So stop all
//! members, back up all of them, and restore all of them together. A restored journal gets a new
//! random journal number, so the [`Roster`]s of the other members reject a member that was restored
//! alone. To back up a running cluster, use `quorate export`.

use crate::operations::bootstrap::has_journal;
use crate::operations::operator::{OperatorError, survey};
use crate::served::{Factory, Served};
use crate::settings::advice::ForOperators;
use crate::settings::{Cluster, ConfigurationError, Settings};
use quorate_machine::{Coins, NodeId};
use quorate_runtime::journal::{Journal, JournalError, Problem, Recovered};
use quorate_runtime::net::Roster;
use std::path::{Path, PathBuf};

/// The reason why a journal was not copied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupError {
    /// The settings are invalid.
    #[error("{0}")]
    Configuration(ConfigurationError),
    /// The journal cannot be used, and was left unchanged; or the copy cannot be written.
    #[error("{}", ForOperators(.0))]
    Journal(JournalError),
    /// The target has a journal already, which was left unchanged.
    #[error(
        "there is something in {path}, and it was left as it is: name a new directory, or move \
         that away",
        path = .0.display()
    )]
    Exists(PathBuf),
    /// This program cannot read the state, so its copy would be incomplete.
    #[error("{0}")]
    Unreadable(String),
    /// A running member cannot be asked. Nothing was restored.
    #[error("{0}")]
    Survey(OperatorError),
    /// A running member would reject the restored journal. Nothing was restored.
    #[error(
        "{other} runs and has met another journal of {node}, so it would reject this one, and \
         nothing was restored: use `quorate replace {id}`, or stop all members and restore all",
        id = .node.0
    )]
    Alone {
        /// The member to restore.
        node: NodeId,
        /// The running member that knows another journal of `node`.
        other: NodeId,
    },
}

/// The direction of the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction<'a> {
    /// From the member's data directory to the given directory.
    Backup(&'a Path),
    /// From the given directory to the member's data directory.
    Restore(&'a Path),
}

/// Reads and checks the journal of the member with these settings, and copies it. Returns a
/// summary.
///
/// # Errors
///
/// If the journal is damaged, is in use or belongs to another member, if the copy cannot be
/// written, or if a running member would reject the restored journal or cannot be asked.
pub(crate) fn copy<M: Served>(
    factory: &Factory<M>,
    settings: &Settings,
    cluster: &Cluster,
    direction: Direction<'_>,
) -> Result<String, BackupError> {
    let (node, data) = settings
        .id_and_data(cluster)
        .map_err(BackupError::Configuration)?;
    if let Direction::Restore(_) = direction {
        // A running member that knows a journal of `node` would reject the restored one. Members
        // that were restored before this one have new rosters, which know no journal of `node`. So
        // they do not prevent its restore.
        let running = survey(cluster, node).map_err(BackupError::Survey)?;
        let mut running = running.into_iter();
        if let Some((other, _)) = running.find(|(_, status)| status.known.contains(&node)) {
            return Err(BackupError::Alone { node, other });
        }
    }
    let (from, to) = match direction {
        Direction::Backup(to) => (data.as_path(), to),
        Direction::Restore(from) => (from, data.as_path()),
    };
    let identity = factory.identity(cluster, node);
    // This keeps the journal locked until the copy is complete.
    let Recovered {
        journal, durable, ..
    } = Journal::open::<M::Durable>(from, &identity).map_err(BackupError::Journal)?;
    let machine = factory.machine(cluster, node);
    if let Some(advice) = machine.remedy(&Coins::seeded(0).boot(&machine, durable.clone()).state) {
        return Err(BackupError::Unreadable(advice));
    }
    // The old roster goes first, because the member may be waiting to open the copy.
    if !has_journal(to).map_err(BackupError::Journal)? {
        Roster::discard(to).map_err(BackupError::Journal)?;
        super::verdict::discard(to).map_err(BackupError::Journal)?;
    }
    let copied = journal.copy_to(to, &durable);
    copied.map_err(|error| {
        if let Problem::Exists = error.problem {
            BackupError::Exists(to.into())
        } else {
            BackupError::Journal(error)
        }
    })?;
    Ok(format!(
        "{node}: {} commits, whole, copied to {}",
        journal.commits(),
        to.display()
    ))
}
