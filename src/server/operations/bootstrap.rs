//! `quorate bootstrap`: permits the first start of a member.
//!
//! An empty disk looks the same whether its member never ran or has lost it. The other members
//! cannot always tell either: those that knew the member may be down, may have lost their disks
//! too, or may not exist. Only the operator knows. So a member creates its journal only if its data
//! directory holds a *permit*, the file `first-start`, and it removes that file before it sends its
//! first message. No setting or flag takes the place of the permit, because settings and flags
//! outlive a disk.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use quorate_machine::{Durable, NodeId};
use quorate_runtime::journal::{self, JournalError, Problem};
use quorate_runtime::{Identity, OpenedJournal, Start, files};

use crate::operations::operator::OperatorError::{self, Invalid};
use crate::operations::operator::survey;
use crate::operations::{replace, verdict};
use crate::served::Recovery;
use crate::settings::advice::ForOperators;
use crate::settings::{Cluster, Settings};

const PERMIT: &str = "first-start";
const PERMIT_TEXT: &str = "The next `quorate serve` creates a journal here, and removes this file. \
    Never keep a copy of it.\n";

/// The reason why a member is to get an empty journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// The member has never run.
    New,
    /// The member has lost its disk. The others reject it until `quorate replace` has run.
    Replacing,
}

/// Permits the first start of the member with these settings, and returns a summary.
///
/// # Errors
///
/// If the settings are not valid, the member has a journal, or its directory cannot be written.
/// For a new member, also if a running member has met it before, or cannot be asked. For one that
/// has lost its disk, also unless `recovery` says that it can be readmitted.
pub(crate) fn bootstrap(
    settings: &Settings,
    cluster: &Cluster,
    occasion: Occasion,
    recovery: &dyn Fn(NodeId) -> Recovery,
) -> Result<String, OperatorError> {
    let invalid = |error: &dyn std::error::Error| Invalid(error.to_string());
    let (node, data) = settings.id_and_data(cluster).map_err(|it| invalid(&it))?;
    let place = data.display();
    if has_journal(&data).map_err(|it| invalid(&ForOperators(&it)))? {
        return Err(Invalid(format!(
            "{node} has a journal in {place}, and nothing was changed: `quorate serve` uses it"
        )));
    }
    let mut warning = String::new();
    if occasion == Occasion::Replacing {
        check_readmission(cluster, node, recovery(node))?;
    } else {
        let mut running = survey(cluster, node)?.into_iter();
        if running.len() == 0 && 1 < cluster.members.len() {
            warning = format!(
                "\nWarning: no other member answered, so none has confirmed that {node} is new. If \
                 it has run before, delete {PERMIT} from there, and see \"A lost disk\" in \
                 quorate's book"
            );
        }
        if let Some((other, _)) = running.find(|(_, status)| status.known.contains(&node)) {
            return Err(Invalid(format!(
                "{node} is not new, because {other} has met it, and nothing was changed: see \"A \
                 lost disk\" in quorate's book"
            )));
        }
    }
    permit(&data).map_err(|error| Invalid(format!("cannot write to {place}: {error}")))?;
    Ok(format!(
        "{node} may create its journal in {place}: `quorate serve` does so now if it is waiting, \
         and otherwise when it starts{warning}"
    ))
}

/// Checks that a member which has lost its disk may start with an empty journal. The others reject
/// that journal, but a member that is cut off from them does not learn of it, and answers clients
/// as far as its protocol lets it do so alone.
fn check_readmission(
    cluster: &Cluster,
    node: NodeId,
    recovery: Recovery,
) -> Result<(), OperatorError> {
    match recovery {
        Recovery::Readmit if cluster.quorums.members() == node.into() => Err(Invalid(format!(
            "{node} was the only first member, so with an empty disk it would serve as a cluster \
             of its own, and nothing was changed: restore a backup or, if others have joined, \
             remove {node} and add a member with a new id"
        ))),
        Recovery::Readmit => Ok(()),
        Recovery::Rebuild => Err(Invalid(format!(
            "a member of {} never starts with an empty disk, and nothing was changed: run \
             `quorate replace {}`, which rebuilds its journal from those of the others",
            cluster.protocol.name, node.0
        ))),
        Recovery::RestoreAll => Err(replace::irreplaceable(cluster, node)),
    }
}

/// Writes the permit for a first start into the directory `data`, which is created if need be.
pub(crate) fn permit(data: &Path) -> io::Result<()> {
    files::private_directory().recursive(true).create(data)?;
    fs::write(data.join(PERMIT), PERMIT_TEXT)
}

/// True if the directory `data` holds a journal, or a part of one.
pub(crate) fn has_journal(data: &Path) -> Result<bool, JournalError> {
    let names = journal::names(data).map_err(|error| JournalError {
        path: data.into(),
        problem: Problem::Unusable(error),
    })?;
    Ok(!names.is_empty())
}

/// Opens a member's journal, or creates it if there is a permit. Uses up the permit.
pub(crate) fn open_journal<D: Durable>(
    data: &Path,
    identity: &Identity,
) -> Result<OpenedJournal<D>, JournalError> {
    let permit = data.join(PERMIT);
    let opened = match quorate_runtime::open_journal(data, identity, Start::Recover) {
        Err(error) if matches!(error.problem, Problem::Missing) && permit.exists() => {
            verdict::discard(data)?;
            quorate_runtime::open_journal(data, identity, Start::Bootstrap)
        }
        outcome => outcome,
    }?;
    // A crash just here leaves both a journal and the permit, so every start removes the permit.
    let removed = match fs::remove_file(&permit) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(data)?.sync_all()),
    };
    removed.map_err(|error| JournalError {
        path: permit,
        problem: Problem::Unwritable(error),
    })?;
    Ok(opened)
}
