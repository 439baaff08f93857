//! Checkpoints: the last complete level on disk, from which a search resumes.
//!
//! After each level, each worker writes `LEVEL-WORKER.keys`, the keys (fingerprints) of its new
//! states, and `LEVEL-WORKER.states`, the states themselves. When all are durable, `manifest` is
//! replaced by a rename, and the states of the level before are removed. A search that is killed at
//! any moment loses one level at most.
//!
//! A search by subsumption keeps its visited states in *antichains*, from which it also removes
//! states, so it cannot append to what it wrote before. Instead, each checkpoint has all waiting
//! states, and the first worker writes all antichains into its file of keys. Only the last such
//! checkpoint is kept.
//!
//! In a distributed search each process has its own folder, with the keys that it owns and the
//! states that wait there. The processes commit a level in two phases: each *prepares* the level by
//! writing `manifest.new`, and none renames that file before all have written theirs. So after a
//! crash, the last level that any process has committed is committed or prepared at every other.
//!
//! A search *by subsumption* skips a state if another one differs from it only by having more
//! messages in flight.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::engine::hosts::Hosts;
use crate::engine::outcome::Tally;
use crate::engine::search::Search;
use crate::engine::search::subsumption_worker::Subsumer;
use crate::engine::space::Space;
use crate::engine::space::interner::Interner;
use crate::engine::space::symmetry::Symmetry;
use crate::engine::storage::level::{Chunk, Level};
use crate::engine::storage::state_vectors::StateVectors;
use crate::engine::storage::table::{Key, fingerprints_of, key_of};
use crate::engine::workers::exchange::{Decoder, Encoder, Parcel};
use crate::engine::workers::frame;
use crate::error::SearchError;
use crate::models::DynModel;
use crate::values::value::fingerprint;

const COMMITTED: &str = "manifest";
const PREPARED: &str = "manifest.new";

#[derive(Serialize, Deserialize)]
struct Manifest {
    identity: u64,
    /// The addresses of the processes; none for a single process.
    hosts: Vec<String>,
    /// The index of the process that wrote this manifest. Each process owns different keys, so no
    /// other process can resume from these files.
    process: usize,
    stamp: Stamp,
    /// The number of workers of each level; zero for a level that is not kept.
    workers: Vec<usize>,
    /// The counts of all processes.
    tally: Tally,
    share: Share,
}

/// Identifies a saved level by its depth and by the run that saved it. Each run divides the waiting
/// states among the processes differently, so files from different runs must not be mixed.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    depth: usize,
    run: u64,
}

/// The levels from which one process could resume.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Kept {
    committed: Option<Stamp>,
    prepared: Option<Stamp>,
}

/// The numbers of entries in the files of one process. Loading checks them, to detect lost states.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Share {
    /// The number of keys, or with subsumption the number of maximal states.
    visited: usize,
    cores: usize,
    waiting: usize,
}

pub(crate) struct Checkpoint {
    folder: PathBuf,
    /// A hash of the executable and the model. The executable counts because properties are code,
    /// which may differ in another build.
    identity: u64,
    hosts: Option<Hosts>,
    subsumes: bool,
    _lock: File,
}

/// A hash of the running program.
pub(crate) fn build() -> Result<u64, SearchError> {
    // Read once: the file may be built again during a long run.
    static PROGRAM: LazyLock<io::Result<u64>> =
        LazyLock::new(|| hash_file(&std::env::current_exe()?));
    let program = PROGRAM.as_ref().copied();
    program.map_err(|error| SearchError::Executable {
        reason: error.to_string(),
    })
}

/// Hashes a file block by block. An executable can be larger than the memory that the search needs,
/// so reading it whole would raise the peak memory of the process.
fn hash_file(path: &Path) -> io::Result<u64> {
    const BLOCK_BYTES: u64 = 1 << 16;
    let file = File::open(path)?;
    let mut hash = 0;
    let mut block = Vec::new();
    // A single read may be short, and the hash must not depend on the file system.
    while (&file).take(BLOCK_BYTES).read_to_end(&mut block)? > 0 {
        hash = fingerprint(&(hash, &block));
        block.clear();
    }
    Ok(hash)
}

/// Hashes the name, initial state, scripts and rules of a model. Settings inside its machines are
/// not visible here.
pub(crate) fn hash_of(model: &DynModel) -> u64 {
    let rules = format!(
        "{:?}",
        (Interner::new(model).rules(), &model.reductions.symmetric)
    );
    fingerprint(&(model.name(), model.initial(), &model.scripts, rules))
}

/// The level from which all processes resume, given the levels that each has saved. `None` if the
/// search must start from the beginning.
pub(crate) fn last_level(all: &[Kept]) -> Option<Stamp> {
    let committed = all.iter().filter_map(|kept| kept.committed);
    // Level 0 is never resumed: a new search overwrites its files, so a kill may have damaged them.
    committed
        .filter(|stamp| stamp.depth > 0)
        .max_by_key(|stamp| stamp.depth)
}

fn read_manifest(path: &Path) -> io::Result<Option<Manifest>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => frame::read(&mut file?).map(Some),
    }
}

/// Refuses a folder that holds a checkpoint written with a different list of hosts.
fn require_same_hosts(folder: &Path, hosts: &[String]) -> Result<(), SearchError> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let parts = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("process-"));
    for part in parts.map(|entry| entry.path()).chain([folder.to_owned()]) {
        // A damaged manifest is reported by the process that needs it.
        if let Ok(Some(manifest)) = read_manifest(&part.join(COMMITTED))
            && manifest.hosts != hosts
        {
            return Err(SearchError::CheckpointHosts {
                folder: folder.to_owned(),
                hosts: manifest.hosts,
            });
        }
    }
    Ok(())
}

impl Checkpoint {
    pub(crate) fn open(
        folder: &Path,
        model: &DynModel,
        subsumes: bool,
        hosts: Option<&Hosts>,
    ) -> Result<Self, SearchError> {
        let mut folder = folder.to_owned();
        // A model may be searched in both ways, one after the other.
        if subsumes {
            folder.push("subsumption");
        }
        require_same_hosts(&folder, hosts.map_or(&[], Hosts::addresses))?;
        // Processes may share a file system.
        if let Some(hosts) = hosts {
            folder.push(format!("process-{}", hosts.process()));
        }
        let lock = || -> io::Result<File> {
            fs::create_dir_all(&folder)?;
            let lock = File::create(folder.join("lock"))?;
            lock.try_lock()
                .map_err(|_| io::Error::other("another search uses it"))?;
            Ok(lock)
        };
        let lock = lock().map_err(|error| SearchError::CheckpointFolder {
            folder: folder.clone(),
            reason: error.to_string(),
        })?;
        Ok(Self {
            folder,
            identity: fingerprint(&(build()?, hash_of(model))),
            hosts: hosts.cloned(),
            subsumes,
            _lock: lock,
        })
    }

    fn process(&self) -> usize {
        self.hosts.as_ref().map_or(0, Hosts::process)
    }

    fn path(&self, level: usize, worker: usize, kind: &str) -> PathBuf {
        self.folder.join(format!("{level}-{worker}.{kind}"))
    }

    fn manifest(&self, name: &str) -> io::Result<Option<Manifest>> {
        read_manifest(&self.folder.join(name))
    }

    /// Returns the committed level and the prepared level in the folder, where they exist.
    pub(crate) fn kept(&self) -> Result<Kept, SearchError> {
        self.reading(|| {
            let committed = self.manifest(COMMITTED)?;
            if committed
                .as_ref()
                .is_some_and(|manifest| manifest.identity != self.identity)
            {
                return Err(io::Error::other("it is of another model or another build"));
            }
            // A kill may have left this file half written. In that case no process has committed
            // its level, so the file can be ignored.
            let prepared = self.manifest(PREPARED).unwrap_or_default();
            Ok(Kept {
                committed: committed.map(|manifest| manifest.stamp),
                prepared: prepared.map(|manifest| manifest.stamp),
            })
        })
    }

    /// Loads a saved level as the next level of a new search, without changing any file. Returns
    /// true if this process has only prepared the level, which must then still be
    /// [committed](Self::commit).
    pub(crate) fn resume(
        &self,
        stamp: Stamp,
        search: &mut Search<'_>,
    ) -> Result<bool, SearchError> {
        let kept = self.kept()?;
        self.reading(|| {
            let is_prepared = kept.committed != Some(stamp) && kept.prepared == Some(stamp);
            let manifest = self
                .manifest(if is_prepared { PREPARED } else { COMMITTED })?
                .filter(|manifest| manifest.stamp == stamp)
                .ok_or_else(|| {
                    io::Error::other(format!(
                        "it lacks its part of level {}, which another process has kept",
                        stamp.depth
                    ))
                })?;
            if manifest.process != self.process() {
                return Err(io::Error::other(format!(
                    "it holds the part of process {}",
                    manifest.process
                )));
            }
            self.load(manifest, search).map(|()| is_prepared)
        })
    }

    fn load(&self, manifest: Manifest, search: &mut Search<'_>) -> io::Result<()> {
        let Manifest { tally, share, .. } = manifest;
        let is_finished = tally.waiting == 0;
        search.tally.depth = tally.depth;
        // The manifest has the totals of all processes. Tallies are summed at each barrier, so only
        // one process may restore those totals.
        if self.process() == 0 {
            search.tally = tally;
            search.tally.is_halted = false;
        }
        // `commit` deletes the keys and states of a finished search, so only its tally is left.
        if is_finished {
            return Ok(());
        }
        // The counts of the antichains are computed again from the loaded antichains.
        search.tally.subsumed = None;
        let mut visited = 0;
        for (level, worker) in files(&manifest.workers) {
            visited += load_visited(&self.path(level, worker, "keys"), search, share.cores)?;
            if level == search.tally.depth {
                let mut decoder = Decoder::default();
                read_all(&self.path(level, worker, "states"), |parcel: Parcel| {
                    decoder.unpack(&mut search.space, &parcel, &mut search.next)
                })?;
            }
        }
        if visited != share.visited || search.next.states() != share.waiting {
            return Err(io::Error::other("states are missing"));
        }
        Ok(())
    }

    fn reading<T>(&self, read: impl FnOnce() -> io::Result<T>) -> Result<T, SearchError> {
        read().map_err(|error| SearchError::CheckpointRead {
            folder: self.folder.clone(),
            reason: error.to_string(),
            is_distributed: self.hosts.is_some(),
        })
    }

    /// Writes the level that a worker is about to expand.
    pub(crate) fn save(&self, worker: usize, search: &mut Search<'_>) -> Result<(), SearchError> {
        let level = std::mem::take(&mut search.level);
        self.writing(|| {
            let create = |kind| {
                File::create(self.path(search.tally.depth, worker, kind))
                    .map(|file| BufWriter::with_capacity(1 << 20, file))
            };
            let mut keys = create("keys")?;
            let mut states = create("states")?;
            let mut encoder = Encoder::new(&mut search.space);
            let backlog = search.backlog.levels().flat_map(Level::chunks);
            for chunk in level.chunks().chain(backlog) {
                let chunk = chunk.map_err(io::Error::other)?;
                if !self.subsumes && search.shard.is_none() {
                    frame::write(
                        &mut keys,
                        &keys_of(&chunk, &search.space, &mut search.symmetry),
                    )?;
                }
                frame::write(&mut states, &encoder.pack(&search.space, chunk))?;
            }
            // In a distributed search a process saves the keys that it owns, which are not the keys
            // of the states that it has found.
            if let Some(added) = search.shard.as_mut().and_then(|shard| shard.added.as_mut()) {
                for piece in std::mem::take(added).chunks(1 << 12) {
                    frame::write(&mut keys, &piece)?;
                }
            }
            if let Some(subsumer) = &search.subsumer
                && worker == 0
            {
                subsumer
                    .antichains
                    .save(|record| frame::write(&mut keys, record))?;
            }
            [keys, states]
                .iter_mut()
                .try_for_each(|file| file.flush().and_then(|()| file.get_ref().sync_all()))
        })?;
        search.level = level;
        Ok(())
    }

    /// Writes `manifest.new` for the level that the `count` workers of this process have saved.
    /// `waiting` is the number of unexpanded states in their files.
    pub(crate) fn prepare(
        &self,
        run: u64,
        count: usize,
        waiting: usize,
        tally: &Tally,
        search: &Search<'_>,
    ) -> Result<(), SearchError> {
        self.writing(|| {
            // A breadth-first search needs the keys of all earlier levels. With subsumption each
            // checkpoint is complete, so the earlier levels are listed with zero workers.
            let last = self.manifest(COMMITTED)?.filter(|_| !self.subsumes);
            let mut workers = last.map_or_default(|last| last.workers);
            let depth = tally.depth;
            workers.resize(depth, 0);
            workers.push(count);
            let antichains = search
                .subsumer
                .as_ref()
                .map(|subsumer| &subsumer.antichains);
            let hosts = self.hosts.as_ref().map(|hosts| hosts.addresses().to_vec());
            let manifest = Manifest {
                identity: self.identity,
                hosts: hosts.unwrap_or_default(),
                process: self.process(),
                stamp: Stamp { depth, run },
                workers,
                tally: tally.clone(),
                share: Share {
                    visited: antichains
                        .map_or(search.table.count(), |antichains| antichains.maximal()),
                    cores: antichains.map_or(0, |antichains| antichains.cores()),
                    waiting,
                },
            };
            let mut file = File::create(self.folder.join(PREPARED))?;
            frame::write(&mut file, &manifest)?;
            file.sync_all()?;
            self.flush_folder();
            Ok(())
        })
    }

    /// Syncs the folder's entries to disk. Not every system supports this, so errors are ignored.
    fn flush_folder(&self) {
        drop(File::open(&self.folder).and_then(|folder| folder.sync_all()));
    }

    /// Commits the prepared level and deletes the files that it supersedes. Once the search has
    /// finished, only its result is kept.
    pub(crate) fn commit(&self, tally: &Tally) -> Result<(), SearchError> {
        self.writing(|| {
            fs::rename(self.folder.join(PREPARED), self.folder.join(COMMITTED))?;
            self.flush_folder();
            // An interrupted run may have left more files than the manifest knows.
            for file in fs::read_dir(&self.folder)? {
                let path = file?.path();
                let level = path
                    .file_name()
                    .and_then(|name| name.to_str()?.split_once('-')?.0.parse::<usize>().ok());
                let is =
                    |kind| level.is_some() && path.extension().is_some_and(|other| other == kind);
                if tally.waiting == 0 && (is("keys") || is("states"))
                    || (is("states") || is("keys") && self.subsumes) && level < Some(tally.depth)
                {
                    fs::remove_file(path)?;
                }
            }
            Ok(())
        })
    }

    fn writing(&self, write: impl FnOnce() -> io::Result<()>) -> Result<(), SearchError> {
        write().map_err(|error| SearchError::CheckpointWrite {
            folder: self.folder.clone(),
            reason: error.to_string(),
        })
    }
}

/// The keys under which the states of `chunk` are stored in the set of visited states.
fn keys_of(chunk: &Chunk, space: &Space<'_>, symmetry: &mut Symmetry) -> Vec<Key> {
    let mut vectors = StateVectors::default();
    for vector in chunk.vectors() {
        vectors.push(vector, space.fingerprint(vector));
    }
    symmetry.identify(space, &mut vectors);
    let keys = vectors.fingerprints.iter();
    keys.copied().map(key_of).collect()
}

/// Reads a file of keys or of antichains into a search. Returns the number of states that it adds.
fn load_visited(path: &Path, search: &Search<'_>, cores: usize) -> io::Result<usize> {
    if let Some(Subsumer { antichains, .. }) = &search.subsumer {
        let before = antichains.maximal();
        read_all(path, |record| {
            antichains.load(record, cores);
            Ok(())
        })?;
        return Ok(antichains.maximal() - before);
    }
    let mut visited = 0;
    read_all(path, |keys: Vec<Key>| {
        visited += search.table.insert(&fingerprints_of(&keys)).len();
        Ok(())
    })?;
    Ok(visited)
}

/// Lists the level and the worker of each saved file, given the number of workers of each level.
fn files(workers: &[usize]) -> impl Iterator<Item = (usize, usize)> {
    workers
        .iter()
        .enumerate()
        .flat_map(|(level, count)| (0..*count).map(move |worker| (level, worker)))
}

fn read_all<T: DeserializeOwned>(
    path: &Path,
    mut take: impl FnMut(T) -> Result<(), SearchError>,
) -> io::Result<()> {
    let named = |error| io::Error::other(format!("{}: {error}", path.display()));
    let mut file = BufReader::with_capacity(1 << 20, File::open(path).map_err(named)?);
    while !file.fill_buf()?.is_empty() {
        take(frame::read(&mut file)?).map_err(io::Error::other)?;
    }
    Ok(())
}
