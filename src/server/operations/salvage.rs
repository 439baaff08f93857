//! `quorate salvage`: an [export] from the disk of one stopped member, for a cluster
//! of `raft` or `pbft` that has lost its quorum permanently.
//!
//! The export goes into a new cluster, with another cluster id and other keys, as with `etcdutl
//! snapshot restore`. etcd's `--force-new-cluster` instead rewrites the membership in place, so a
//! lost member that returns belongs to a cluster with the same id and another history. Here the old
//! disk is only read, and no old member can talk to a new one.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_machine::Machine;
use quorate_protocols::consensus::pbft::Pbft;
use quorate_protocols::consensus::raft::server::Server;
use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::keyspace::Keyspace;

use crate::advice::ForOperators;
use crate::configuration::{Cluster, LocalMember, ServedProtocol, Settings};
use crate::keys::KeyRing;
use crate::operations::export::{self, Stored};
use crate::operations::imported;
use crate::operations::operator::OperatorError::{self, Invalid};
use crate::operations::operator::survey;
use crate::operations::read_only;
use crate::served::Served;

/// The content of one disk.
struct Salvaged {
    keyspace: Keyspace,
    /// The export's keys and values for the request ids that the member remembers.
    requests: Vec<(String, String)>,
    /// A description of how far the disk's log goes, by which the operator chooses among several
    /// disks.
    position: String,
}

/// Writes the keys on the disk of the member with these settings to a new file. Returns a summary.
///
/// # Errors
///
/// If the cluster still serves, the member runs, its journal is damaged, or the file exists or
/// cannot be written. No file is then created.
pub fn salvage(settings: &Settings, path: &Path) -> Result<String, OperatorError> {
    let cluster = settings.cluster().map_err(invalid)?;
    let local = settings.local_member(&cluster).map_err(invalid)?;
    let read = if cluster.protocol == ServedProtocol::Raft {
        of_raft
    } else if cluster.protocol == ServedProtocol::Pbft {
        of_pbft
    } else {
        return Err(Invalid(format!(
            "only raft and pbft are salvaged from one disk: for {}, see \"A lost majority\" in \
             quorate's book",
            cluster.protocol.name()
        )));
    };
    export::check_is_new(path)?;
    // If the old cluster still has a quorum, two clusters would serve the same keys, and the new
    // one would lack acknowledged writes.
    let mut running = survey(&cluster, local.node).into_iter();
    if let Some((other, _)) = running.find(|(_, info)| info.get("ready") == Some("yes")) {
        return Err(Invalid(format!(
            "{other} is ready, so the cluster still has a quorum: use `quorate export` or \
             `quorate replace`, which lose nothing"
        )));
    }
    let salvaged = read(&cluster, &local)?;
    let entries = salvaged.entries();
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

fn invalid(error: impl ToString) -> OperatorError {
    Invalid(error.to_string())
}

fn disk<M: Served>(
    cluster: &Cluster,
    local: &LocalMember,
) -> Result<<M as Machine>::Durable, OperatorError> {
    read_only::read(&local.data, &M::identity(cluster, local.node))
        .map_err(|error| invalid(ForOperators(&error)))
}

/// Reads a Raft member's disk, and applies its whole log, as the member would if it were elected.
/// Entries that are not known to be committed are included: the commit index is not on the disk,
/// and a leader acknowledges a write before its followers learn that it is committed.
fn of_raft(cluster: &Cluster, local: &LocalMember) -> Result<Salvaged, OperatorError> {
    let durable = disk::<Server>(cluster, local)?;
    let clients_max = Server::machine(cluster, local.node).raft.clients_max;
    let mut store = durable.snapshot.store;
    let mut last = durable.snapshot.position;
    while let Some(entry) = durable.log.get(last.index.next()) {
        last.index = last.index.next();
        last.term = entry.term;
        store.apply(last.index, &entry.command, clients_max);
    }
    let sessions = store.sessions.range(..);
    let requests = sessions.filter_map(|(client, record)| imported::entry(*client, record));
    Ok(Salvaged {
        requests: requests.collect(),
        keyspace: store.values,
        position: format!("term {} and index {}", last.term.0, last.index.0),
    })
}

/// Reads a PBFT replica's disk, and takes only the state that it has executed. A request that was
/// only prepared here is left out, because it may conflict with one that was committed elsewhere.
fn of_pbft(cluster: &Cluster, local: &LocalMember) -> Result<Salvaged, OperatorError> {
    let service = disk::<Pbft<KeyRing>>(cluster, local)?.service;
    let sessions = service.sessions.range(..);
    let requests = sessions.filter_map(|((_, client), record)| imported::entry(*client, record));
    Ok(Salvaged {
        requests: requests.collect(),
        keyspace: service.values,
        position: format!("sequence number {}", service.executed.0),
    })
}

impl Salvaged {
    fn entries(&self) -> BTreeMap<Bytes, Stored> {
        let mut entries = BTreeMap::new();
        for (key, value) in self.keyspace.entries(&Bytes::default()) {
            let deadline = self.keyspace.deadline(&key);
            let deadline = deadline.map(|it| it.try_into().unwrap_or(i64::MAX));
            entries.insert(key, (value, deadline));
        }
        for (key, value) in &self.requests {
            entries.insert(key.into(), (value.into(), None));
        }
        entries
    }
}
