//! `quorate salvage`: an [export] from the disk of one stopped member, for a cluster
//! of `raft` or `pbft` that has lost its quorum permanently.
//!
//! The export goes into a new cluster, with another cluster id and other keys, as with `etcdutl
//! snapshot restore`. etcd's `--force-new-cluster` instead rewrites the membership in place, so a
//! lost member that returns belongs to a cluster with the same id and another history. Here the old
//! disk is only read, and no old member can talk to a new one.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::values::bytes::Bytes;

use crate::member::{Readiness, Status};
use crate::operations::export::{self, Stored};
use crate::operations::operator::OperatorError::{self, Invalid};
use crate::operations::operator::survey;
use crate::operations::{read_only, verdict};
use crate::served::{Factory, Salvaged, Served, imported};
use crate::settings::advice::ForOperators;
use crate::settings::profile::Replication;
use crate::settings::{Cluster, Settings};

/// Writes the keys on the disk of the member with these settings to a new file. Returns a summary.
///
/// # Errors
///
/// If a quorum that agrees with this member still serves, a running member cannot be asked, the
/// member runs, its journal is damaged, or the file exists or cannot be written. No file is then
/// created.
pub(crate) fn salvage<M: Served>(
    factory: &Factory<M>,
    settings: &Settings,
    cluster: &Cluster,
    path: &Path,
) -> Result<String, OperatorError> {
    let local = settings.local_member(cluster).map_err(invalid)?;
    let machine = factory.machine(cluster, local.node);
    let Some(copy) = machine.as_full_copy() else {
        return Err(Invalid(format!(
            "only raft and pbft are salvaged from one disk: for {}, see \"A lost majority\" in \
             quorate's book",
            cluster.protocol.name
        )));
    };
    export::check_is_new(path)?;
    // If the old cluster still has a quorum, two clusters would serve the same keys, and the new
    // one would lack acknowledged writes. But a member that differs from that quorum may hold
    // writes that exist nowhere else.
    let differs = verdict::read(&local.data).map_err(invalid)?.is_some();
    for (other, status) in survey(cluster, local.node)? {
        let serves =
            status.readiness == Readiness::Ready || reaches_quorum(cluster, &status, local.node);
        let is_accused = status.differing.is_some_and(|it| it.contains(local.node));
        if serves && !differs && !is_accused {
            return Err(Invalid(format!(
                "{other} reaches a quorum, so the cluster is not lost: once it is ready, use \
                 `quorate export` or `quorate replace`, which lose nothing"
            )));
        }
    }
    let durable = read_only::read(&local.data, &factory.identity(cluster, local.node));
    let salvaged = copy
        .salvage(durable.map_err(|error| invalid(ForOperators(&error)))?)
        .map_err(invalid)?;
    let entries = entries(&salvaged);
    export::write(path, &entries)?;
    Ok(format!(
        "{} of {}, up to {}, exported to {}\n\
         WARNING: the export lacks any acknowledged write that did not reach this disk: if other \
         disks survive, import the export that goes furthest",
        export::count(&entries),
        local.node,
        salvaged.position,
        path.display()
    ))
}

/// True if the member with this status reaches a quorum without `absent`. Such a member may still
/// not be ready, during an election or while another one catches up.
fn reaches_quorum(cluster: &Cluster, status: &Status, absent: NodeId) -> bool {
    let (voters, byzantine_max) = if cluster.protocol.replication == Replication::Byzantine {
        let replicas: NodeSet = cluster.group().ids().iter().copied().collect();
        (replicas, replicas.len().saturating_sub(1) / 3)
    } else {
        (status.machine.voters, 0)
    };
    let reached = status
        .reachable
        .unwrap_or_default()
        .difference(absent.into());
    // Any two quorums share more members than may be Byzantine.
    voters.len() + byzantine_max < 2 * voters.intersection(reached).len()
}

fn invalid(error: impl ToString) -> OperatorError {
    Invalid(error.to_string())
}

/// The entries of the export: the keys, and the replies to the remembered request ids.
fn entries(salvaged: &Salvaged) -> BTreeMap<Bytes, Stored> {
    let mut entries = BTreeMap::new();
    for (key, value) in salvaged.keyspace.entries(&Bytes::default()) {
        let deadline = salvaged.keyspace.deadline(&key);
        let deadline = deadline.map(|it| it.try_into().unwrap_or(i64::MAX));
        entries.insert(key, (value, deadline));
    }
    let requests = salvaged.requests.iter();
    for (key, value) in requests.filter_map(|it| imported::entry(it.client, &it.record)) {
        entries.insert(key.into(), (value.into(), None));
    }
    entries
}
