//! The recovery of each protocol's durable state from the files of a journal.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_machine::{Durable, NodeId};
use quorate_runtime::Identity;
use quorate_runtime::journal::{FileName, Fill, Journal, ReadSeek, Storage};
use quorate_server::served::{BuiltIn, Factory, FromSettings, Served, Visitor};
use quorate_server::settings::Cluster;
use tempfile::TempDir;

use super::{Case, Outcome, settings};

/// The protocols that have a journal in the corpus.
pub(crate) const JOURNALS: [BuiltIn; 5] = [
    BuiltIn::Register,
    BuiltIn::Raft,
    BuiltIn::Gossip,
    BuiltIn::Causal,
    BuiltIn::Database,
];

/// Three cases for each protocol: segments, snapshots, and the changes in a record. Checksums stop
/// nearly all edits of the files, so the changes are decoded and applied without a checksum.
pub(crate) fn cases(corpus: &Path) -> Vec<Case> {
    let cases = JOURNALS.map(|protocol| {
        let directory = TempDir::new().unwrap();
        let cases = Cases {
            cluster: settings(&directory, protocol.name(), 1)[0]
                .cluster(&BuiltIn::profiles())
                .unwrap(),
            segment: fs::read(corpus.join(protocol.name()).join("journal.1")).unwrap(),
            directory,
        };
        protocol.visit(cases)
    });
    cases.into_iter().flatten().collect()
}

struct Cases {
    cluster: Cluster,
    /// The protocol's journal from the corpus.
    segment: Vec<u8>,
    directory: TempDir,
}

impl Visitor for Cases {
    type Output = [Case; 3];

    fn visit<M: FromSettings>(self, _: Factory<M>) -> [Case; 3] {
        let name = self.cluster.protocol.name;
        let identity = M::identity(&self.cluster, NodeId(0));
        let files = Files([(FileName::Segment(1), self.segment.clone())].into());
        let recovered = Journal::open_on::<M::Durable>(Box::new(files), PathBuf::new(), &identity);
        let state = recovered.unwrap().durable;
        let compacted = self.directory.path().join("compacted");
        let mut journal = Journal::create(&compacted, &identity).unwrap();
        journal.compact(&state).unwrap();
        [
            segments::<M>(name, identity.clone(), self.segment, state.clone()),
            snapshots::<M>(name, identity, &compacted),
            changes::<M>(name, state),
        ]
    }
}

/// An edited segment is refused or gives the whole `state`, unless zeros replaced its last records:
/// the segment then is an earlier journal.
fn segments<M: Served>(name: &str, identity: Identity, seed: Vec<u8>, state: M::Durable) -> Case {
    Case {
        name: format!("{name}-segments"),
        seeds: vec![seed.clone()],
        is_sealed: true,
        run: Box::new(move |input| {
            let files = Files([(FileName::Segment(1), input.to_vec())].into());
            let opened = Journal::open_on::<M::Durable>(Box::new(files), PathBuf::new(), &identity);
            let Ok(recovered) = opened else {
                return Outcome::Refused;
            };
            let end = usize::try_from(recovered.journal.bytes()).unwrap();
            let (records, rest) = input.split_at(end);
            let is_whole_or_earlier = recovered.durable == state || rest.starts_with(&[0; 5]);
            if seed.starts_with(records) && is_whole_or_earlier {
                Outcome::Accepted
            } else {
                Outcome::Forged
            }
        }),
    }
}

/// A snapshot is accepted only if it is unchanged. `compacted` holds a journal after a compaction.
fn snapshots<M: Served>(name: &str, identity: Identity, compacted: &Path) -> Case {
    let seed = fs::read(compacted.join("snapshot.2")).unwrap();
    let mut segment = fs::read(compacted.join("journal.2")).unwrap();
    // The segment is empty: only zeros follow its header.
    segment.truncate(128);
    Case {
        name: format!("{name}-snapshots"),
        seeds: vec![seed.clone()],
        is_sealed: true,
        run: Box::new(move |input| {
            let files = Files(BTreeMap::from([
                (FileName::Snapshot(2), input.to_vec()),
                (FileName::Segment(2), segment.clone()),
            ]));
            let opens =
                Journal::open_on::<M::Durable>(Box::new(files), PathBuf::new(), &identity).is_ok();
            if input == seed {
                assert!(opens, "the unchanged snapshot is refused");
                Outcome::Accepted
            } else if opens {
                Outcome::Forged
            } else {
                Outcome::Refused
            }
        }),
    }
}

/// Any changes that can be decoded can be applied to `state` without a panic.
fn changes<M: Served>(name: &str, state: M::Durable) -> Case {
    let seed = postcard::to_stdvec(&state.changes_since(&M::Durable::default())).unwrap();
    Case {
        name: format!("{name}-changes"),
        seeds: vec![seed],
        is_sealed: false,
        run: Box::new(move |input| {
            let Ok(changes) = postcard::from_bytes::<Vec<_>>(input) else {
                return Outcome::Refused;
            };
            let mut state = state.clone();
            for change in changes {
                state.apply(change);
            }
            Outcome::Accepted
        }),
    }
}

/// Files that ignore writes.
#[derive(Clone)]
struct Files(BTreeMap<FileName, Vec<u8>>);

impl Storage for Files {
    fn share(&self) -> Box<dyn Storage> {
        Box::new(self.clone())
    }
    fn names(&self) -> io::Result<Vec<FileName>> {
        Ok(self.0.keys().copied().collect())
    }
    fn read(&self, name: FileName) -> io::Result<Box<dyn ReadSeek + '_>> {
        Ok(Box::new(io::Cursor::new(&self.0[&name])))
    }
    fn write(&mut self, _: FileName, _: u64, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
    fn sync(&mut self, _: FileName) -> io::Result<()> {
        Ok(())
    }
    fn grow(&mut self, _: FileName, _: u64, _: u64) -> io::Result<()> {
        unreachable!("recovery grows nothing")
    }
    fn create(&mut self, _: FileName, _: Fill<'_>) -> io::Result<()> {
        unreachable!("recovery creates nothing")
    }
    fn remove(&mut self, _: FileName) -> io::Result<()> {
        unreachable!("the only segment stays")
    }
}
