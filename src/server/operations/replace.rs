//! `quorate replace`: readmits a member that lost its disk.
//!
//! For the protocols that can rebuild a disk, the command builds a new journal from the other
//! members' disks, by the steps of [`quorate_protocols::storage::replace`]. Members recognise each
//! other's journals by a random *journal number*. The command draws a new number and *fences* the
//! member: the others then admit only the journal with that number. The new journal receives the
//! number as the last step. So an interrupted attempt leaves no journal that the others would
//! admit, and the lost disk is rejected if it turns up again.

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::values::group::Group;

use crate::operations::operator::OperatorError::{self, Invalid, Unavailable};
use crate::operations::operator::{Operator, check_reach};
use crate::random;
use crate::served::{Factory, Mark, RebuildRefusal, Recovery, Served};
use crate::settings::advice::ForOperators;
use crate::settings::{Cluster, Settings};
use quorate_runtime::journal::{Journal, JournalError};
use quorate_runtime::net::Roster;

/// Replaces `node`, and returns a summary. If the protocol rebuilds disks, `settings` must be the
/// settings of `node`, which must not be running. The nodes in `gone` are not contacted: they must
/// be outside the hash ring, and must never run again.
///
/// # Errors
///
/// If no other member has a copy of the node's data, if another node does not answer, or if the
/// journal cannot be written.
pub(crate) fn replace<M: Served>(
    factory: &Factory<M>,
    operator: &mut Operator<'_>,
    node: NodeId,
    settings: &Settings,
    gone: NodeSet,
) -> Result<String, OperatorError> {
    let cluster = operator.cluster;
    if factory.recovery(cluster, node) == Recovery::RestoreAll {
        return Err(irreplaceable(cluster, node));
    }
    let Some(rebuild) = M::REBUILD else {
        return operator.readmit(node);
    };
    let data = directory(operator, node, settings)?;
    if operator.ask(node, &["PING"]).is_ok() {
        return Err(Invalid(format!(
            "{node} runs, and nothing was changed: stop it first"
        )));
    }
    let others = &cluster
        .group()
        .without(&gone.iter().chain([node]).collect());
    // A fence excludes the old disk permanently. So every check that can refuse the replacement
    // runs before the fence.
    let machine = factory.machine(cluster, node);
    match await_others(operator, others)? {
        Some(ring) if ring.is_disjoint(gone) => {}
        Some(ring) => return Err(refused(RebuildRefusal::Missing(ring.intersection(gone)))),
        None => {
            let empty: Vec<_> = others
                .ids()
                .iter()
                .map(|it| (*it, M::Durable::default()))
                .collect();
            rebuild(&machine, &empty).map_err(refused)?;
        }
    }
    let number = random().map_err(invalid)?;
    let mut marks = Vec::new();
    let mut copies = Vec::new();
    for (other, bytes) in fence_and_copy(operator, node, number, others)? {
        let (mark, durable): (Mark, M::Durable) = postcard::from_bytes(&bytes).map_err(|_| {
            Invalid(format!(
                "{other} runs another version of quorate: use that one"
            ))
        })?;
        marks.push((other, mark));
        copies.push((other, durable));
    }
    let durable = rebuild(&machine, &copies).map_err(refused)?;
    let write = || -> Result<(), JournalError> {
        // The journal stays locked until it has its roster, because the member may be waiting to
        // open it.
        let mut journal = Journal::create(&data, &factory.identity(cluster, node))?;
        journal.compact(&durable)?;
        Roster::create(&data, number, marks)
    };
    write().map_err(|error| invalid(ForOperators(&error)))?;
    Ok(format!(
        "{node} has a new journal in {}, made from those of {others}: start it, unless it is \
         waiting for that journal",
        data.display()
    ))
}

/// The refusal for a member that can be neither readmitted nor rebuilt.
pub(super) fn irreplaceable(cluster: &Cluster, node: NodeId) -> OperatorError {
    Invalid(format!(
        "{} cannot take {node} back with an empty disk, with which it would deny what it has \
         acknowledged, and nothing was changed: keep {node} off, restore all members from \
         backups, or begin a new cluster (see \"A lost disk\" in quorate's book)",
        cluster.protocol.name
    ))
}

fn invalid(error: impl ToString) -> OperatorError {
    Invalid(error.to_string())
}

/// The directory for the new journal.
fn directory(
    operator: &Operator<'_>,
    node: NodeId,
    settings: &Settings,
) -> Result<std::path::PathBuf, OperatorError> {
    if settings.id != Some(node.0) {
        return Err(Invalid(format!(
            "this writes the journal of {node}: run it on that host, with the settings of {node}"
        )));
    }
    let (_, data) = settings.id_and_data(operator.cluster).map_err(invalid)?;
    let mut files = std::fs::read_dir(&data).into_iter().flatten().flatten();
    if files.any(|file| file.file_name() != "lost+found") {
        return Err(Invalid(format!(
            "{} is not empty, and nothing was changed: stop {node}, and move its files away",
            data.display()
        )));
    }
    Ok(data)
}

/// Waits until `others` reach and admit each other, and know the same hash ring with no change in
/// progress. Returns the members of that ring, or `None` if the protocol has no ring or the ring
/// has never changed.
fn await_others(
    operator: &mut Operator<'_>,
    others: &Group,
) -> Result<Option<NodeSet>, OperatorError> {
    for &other in others.ids() {
        let step = format!("reaching {other}, which has to run with its disk,");
        operator.retry(&step, |it| check_reach(&it.status(other)?, others))?;
    }
    operator.retry("nothing was changed: waiting for the ring", |it| {
        let mut rings = Vec::new();
        for &other in others.ids() {
            rings.push(it.status(other)?.machine.ring);
        }
        rings.dedup();
        match &rings[..] {
            [] | [None] => Ok(None),
            [Some(ring)] if ring.is_settled() => Ok(Some(ring.members)),
            _ => Err(refused(RebuildRefusal::RingChanges)),
        }
    })
}

/// Makes all of `others` fence `node`, so that they admit only the journal with this `number`. Then
/// fetches, from each of them, its `Mark` (journal number and commit count) and its durable state,
/// still encoded.
fn fence_and_copy(
    operator: &mut Operator<'_>,
    node: NodeId,
    number: u64,
    others: &Group,
) -> Result<Vec<(NodeId, Vec<u8>)>, OperatorError> {
    let id = node.0.to_string();
    let number = number.to_string();

    for &other in others.ids() {
        operator.retry(&format!("fencing {node}"), |it| {
            it.ask(other, &["FENCE", &id, &number])
        })?;
    }
    let copy = |other| {
        operator.retry("copying a disk", |it| {
            Ok((other, it.fetch(other, &["FETCH", "DISK", &id, &number])?))
        })
    };
    others.ids().iter().copied().map(copy).collect()
}

fn refused(refusal: RebuildRefusal) -> OperatorError {
    match refusal {
        RebuildRefusal::OnlyReplica => invalid("no other member has its keys: restore a backup"),
        RebuildRefusal::Missing(nodes) => {
            Invalid(format!("{nodes} are replicas, and cannot be --gone"))
        }
        RebuildRefusal::RingChanges => Unavailable(
            "the ring is changing: let the change end or take it back, and try again".into(),
        ),
    }
}
