//! Checkpoints: the last complete level on disk, from which a search resumes.
//!
//! After each level, each worker writes `LEVEL-WORKER.keys`, the keys of its new states, and `LEVEL-WORKER.states`,
//! the states themselves. When all are durable, `manifest` is replaced by a rename, and the states of the level
//! before are removed. A search that is killed at any moment loses one level at most.
//!
//! A search by subsumption removes states from its antichains, so it cannot append to what it wrote before. It writes
//! all waiting states, and the first worker writes all antichains instead of keys. Only the last such level is kept.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::exchange::{Decoder, Encoder, Parcel};
use super::frame;
use super::interner::Interner;
use super::level::{Chunk, Level};
use super::numbers::Fingerprint;
use super::outcome::Tally;
use super::search::Search;
use super::space::Space;
use super::state_vectors::StateVectors;
use super::subsumer::Subsumer;
use super::symmetry::Symmetry;
use super::table::BITS;
use crate::value::fingerprint;
use crate::world::AnyWorld;

type Key = [u8; BITS as usize / 8];

#[derive(Serialize, Deserialize)]
struct Manifest {
    identity: u64,
    /// The number of workers of each level; zero for a level that is not kept.
    workers: Vec<usize>,
    tally: Tally,
}

pub(super) struct Checkpoint {
    folder: PathBuf,
    /// A hash of the program and the world: properties are code, and may have changed in another build.
    identity: u64,
    subsumes: bool,
    _lock: File,
}

impl Checkpoint {
    pub(super) fn open(folder: &Path, world: &AnyWorld, subsumes: bool) -> Result<Self, String> {
        // A world may be searched in both ways, one after the other.
        let folder = &if subsumes {
            folder.join("subsumption")
        } else {
            folder.to_owned()
        };
        let open = || -> io::Result<Self> {
            fs::create_dir_all(folder)?;
            let lock = File::create(folder.join("lock"))?;
            lock.try_lock()
                .map_err(|_| io::Error::other("another search uses it"))?;
            // Read once: the file may be built again during a long run.
            static PROGRAM: LazyLock<io::Result<u64>> =
                LazyLock::new(|| Ok(fingerprint(&fs::read(std::env::current_exe()?)?)));
            let program = PROGRAM.as_ref().map_err(io::Error::other)?;
            let rules = format!("{:?}", (Interner::new(world).rules(), &world.symmetric));
            let identity = fingerprint(&(
                program,
                world.name(),
                world.initial(),
                &world.scripts,
                rules,
            ));
            Ok(Self {
                folder: folder.into(),
                identity,
                subsumes,
                _lock: lock,
            })
        };
        open().map_err(|error| {
            format!(
                "cannot keep checkpoints in {}: {error}; choose another folder",
                folder.display()
            )
        })
    }

    fn path(&self, level: usize, worker: usize, kind: &str) -> PathBuf {
        self.folder.join(format!("{level}-{worker}.{kind}"))
    }

    fn manifest(&self) -> io::Result<Option<Manifest>> {
        match File::open(self.folder.join("manifest")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            file => frame::read(&mut file?).map(Some),
        }
    }

    /// Makes the last complete level the next one of a new search. False if there is none.
    pub(super) fn resume(&self, search: &mut Search<'_>) -> Result<bool, String> {
        let resumed = self.manifest().and_then(|manifest| {
            // The initial state is written again, so a kill may have damaged its files.
            manifest
                .filter(|manifest| manifest.tally.depth > 0)
                .map_or(Ok(false), |manifest| {
                    self.load(manifest, search).map(|()| true)
                })
        });
        resumed.map_err(|error| {
            format!(
                "cannot resume from {}: {error}; remove that folder to start again",
                self.folder.display()
            )
        })
    }

    fn load(&self, manifest: Manifest, search: &mut Search<'_>) -> io::Result<()> {
        if manifest.identity != self.identity {
            return Err(io::Error::other("it is of another world or another build"));
        }
        search.tally = manifest.tally;
        search.tally.is_halted = false;
        if search.tally.waiting == 0 {
            return Ok(());
        }
        let mut visited = 0;
        for (level, worker) in files(&manifest.workers) {
            visited += load_visited(&self.path(level, worker, "keys"), search)?;
            if level == search.tally.depth {
                let mut decoder = Decoder::default();
                read_all(&self.path(level, worker, "states"), |parcel: Parcel| {
                    decoder.unpack(&mut search.space, &parcel, &mut search.next)
                })?;
            }
        }
        let expected = (search.tally.subsumed).map_or(search.tally.unique, |it| it.maximal);
        if (visited, search.next.states()) != (expected, search.tally.waiting) {
            return Err(io::Error::other("states are missing"));
        }
        Ok(())
    }

    /// Writes the level that a worker is about to expand.
    pub(super) fn save(&self, worker: usize, search: &mut Search<'_>) -> Result<(), String> {
        let level = std::mem::take(&mut search.level);
        self.writing(|| {
            let create = |kind| {
                File::create(self.path(search.tally.depth, worker, kind))
                    .map(|file| BufWriter::with_capacity(1 << 20, file))
            };
            let (mut keys, mut states) = (create("keys")?, create("states")?);
            let mut encoder = Encoder::new(&mut search.space);
            let backlog = search.backlog.levels().flat_map(Level::chunks);
            for chunk in level.chunks().chain(backlog) {
                let chunk = chunk.map_err(io::Error::other)?;
                if !self.subsumes {
                    frame::write(
                        &mut keys,
                        &keys_of(&chunk, &search.space, &mut search.symmetry),
                    )?;
                }
                frame::write(&mut states, &encoder.pack(&search.space, chunk))?;
            }
            if let Some(subsumer) = &search.subsumer
                && worker == 0
            {
                (subsumer.antichains).save(|record| frame::write(&mut keys, record))?;
            }
            [keys, states]
                .iter_mut()
                .try_for_each(|file| file.flush().and_then(|()| file.get_ref().sync_all()))
        })?;
        search.level = level;
        Ok(())
    }

    /// Declares the level complete that so many workers have saved. Of a finished search only the result stays.
    pub(super) fn commit(&self, count: usize, tally: &Tally) -> Result<(), String> {
        self.writing(|| {
            let mut workers = self
                .manifest()?
                .map(|last| last.workers)
                .unwrap_or_default();
            if self.subsumes {
                workers.clear();
            }
            workers.resize(tally.depth, 0);
            workers.push(count);
            let manifest = Manifest {
                identity: self.identity,
                workers,
                tally: tally.clone(),
            };
            // Not every system can flush a folder.
            let flush_folder =
                || drop(File::open(&self.folder).and_then(|folder| folder.sync_all()));
            let mut file = File::create(self.folder.join("manifest.new"))?;
            frame::write(&mut file, &manifest)?;
            file.sync_all()?;
            flush_folder();
            fs::rename(
                self.folder.join("manifest.new"),
                self.folder.join("manifest"),
            )?;
            flush_folder();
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

    fn writing(&self, write: impl FnOnce() -> io::Result<()>) -> Result<(), String> {
        write().map_err(|error| format!("cannot write to {}: {error}; make room, and the same command resumes from the last level", self.folder.display()))
    }
}

/// The keys by which the set of visited states knows these states.
fn keys_of(chunk: &Chunk, space: &Space<'_>, symmetry: &mut Symmetry) -> Vec<Key> {
    let mut vectors = StateVectors::default();
    for vector in chunk.vectors() {
        vectors.push(vector, space.fingerprint(vector));
    }
    symmetry.identify(space, &mut vectors);
    let keys = vectors.fingerprints.iter();
    keys.filter_map(|key| key.to_le_bytes().first_chunk().copied())
        .collect()
}

/// Reads a file of keys or of antichains into a search. Returns the number of states that it adds.
fn load_visited(path: &Path, search: &Search<'_>) -> io::Result<usize> {
    if let Some(Subsumer { antichains, .. }) = &search.subsumer {
        let before = antichains.maximal();
        let cores = search.tally.subsumed.unwrap_or_default().cores;
        read_all(path, |record| {
            antichains.load(record, cores);
            Ok(())
        })?;
        return Ok(antichains.maximal() - before);
    }
    let number = |key: &Key| {
        key.iter()
            .rfold(0, |upper, byte| upper << 8 | Fingerprint::from(*byte))
    };
    let mut visited = 0;
    read_all(path, |keys: Vec<Key>| {
        visited += (search
            .table
            .insert(&keys.iter().map(number).collect::<Vec<_>>()))
        .len();
        Ok(())
    })?;
    Ok(visited)
}

/// The level and the worker of each file.
fn files(workers: &[usize]) -> impl Iterator<Item = (usize, usize)> {
    workers
        .iter()
        .enumerate()
        .flat_map(|(level, count)| (0..*count).map(move |worker| (level, worker)))
}

fn read_all<T: DeserializeOwned>(
    path: &Path,
    mut take: impl FnMut(T) -> Result<(), String>,
) -> io::Result<()> {
    let mut file = BufReader::with_capacity(1 << 20, File::open(path)?);
    while !file.fill_buf()?.is_empty() {
        take(frame::read(&mut file)?).map_err(io::Error::other)?;
    }
    Ok(())
}
