//! Files in memory that can fail and lose power, and whose background jobs run when the test says
//! so.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor, ErrorKind, Read, Seek, SeekFrom};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use quorate_journal::{FileName, Fill, Journal, JournalError, Problem, ReadSeek, Start, Storage};
use quorate_machine::Durable;

use crate::{Node, Notes, identity};

pub(crate) type Files = BTreeMap<FileName, Vec<u8>>;

const SECTOR_BYTES: usize = 512;

/// The way in which an operation fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// Has no effect, and neither has any later operation, as if the process had ended.
    Lasting,
    /// Fails alone, without effect. A flush then marks its sectors as clean, as Linux does.
    Once,
    /// Fails alone, but has its effect.
    OnceWithEffect,
}

#[derive(Clone, Default)]
pub(crate) struct Disk(Arc<Mutex<Shared>>);

#[derive(Default)]
struct Shared {
    /// The files as a process reads them, through the cache of the operating system.
    files: Files,
    /// The durable content of each sector that differs from the cache, by its offset.
    before: BTreeMap<(FileName, usize), Vec<u8>>,
    /// Those of these sectors that the next flush will write.
    dirty: BTreeSet<(FileName, usize)>,
    /// The durable state of each file that was created or removed since the directory was flushed.
    unlisted: BTreeMap<FileName, Option<Vec<u8>>>,
    jobs: Vec<Box<dyn FnOnce() + Send>>,
    /// The operations that have changed the disk or started a job.
    operations: Vec<&'static str>,
    /// The number of such operations that will succeed before one fails.
    failure: Option<(usize, Failure)>,
    has_failed: bool,
    longest_read: usize,
}

impl Shared {
    fn flush(&mut self, is_flushed: impl Fn(FileName) -> bool) {
        self.before
            .retain(|sector, _| !(is_flushed(sector.0) && self.dirty.contains(sector)));
        self.dirty.retain(|(name, _)| !is_flushed(*name));
    }
}

impl Disk {
    pub(crate) fn with(files: Files) -> Self {
        let disk = Self::default();
        disk.shared().files = files;
        disk
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap()
    }

    pub(crate) fn open<D: Durable>(&self, start: Start) -> Result<(Journal<D>, D), JournalError> {
        Journal::open(self.share(), &identity(), start)
    }

    pub(crate) fn bootstrap(&self) -> Node {
        Node::new(self.open(Start::Bootstrap))
    }

    pub(crate) fn recover(&self) -> Node {
        Node::new(self.open(Start::Recover))
    }

    /// Requires that the journal is refused, in one line, and left as it is.
    pub(crate) fn refusal<D: Durable>(&self) -> JournalError {
        self.take_operations();
        let error = self.open::<D>(Start::Recover).map(drop).unwrap_err();
        assert_eq!(self.take_operations(), [""; 0]);
        assert!(error.to_string().contains("memory"), "{error}");
        assert_eq!(error.to_string().lines().count(), 1);
        error
    }

    /// Requires that the journal is refused as damaged, and returns the offset of the damage.
    pub(crate) fn damage(&self) -> usize {
        let error = self.refusal::<Notes>();
        let Problem::Damaged { offset, .. } = error.problem else {
            panic!("{error}");
        };
        offset
    }

    pub(crate) fn files(&self) -> Files {
        self.shared().files.clone()
    }

    pub(crate) fn names(&self) -> Vec<FileName> {
        self.shared().files.keys().copied().collect()
    }

    /// A copy of the disk in which one file is edited.
    pub(crate) fn edited(&self, name: FileName, edit: impl FnOnce(&mut Vec<u8>)) -> Self {
        let mut files = self.files();
        edit(files.get_mut(&name).unwrap());
        Self::with(files)
    }

    /// A copy of the disk that lacks one file.
    pub(crate) fn without(&self, name: FileName) -> Self {
        let mut files = self.files();
        files.remove(&name).unwrap();
        Self::with(files)
    }

    pub(crate) fn waiting_jobs(&self) -> usize {
        self.shared().jobs.len()
    }

    pub(crate) fn run_jobs(&self) {
        let jobs = std::mem::take(&mut self.shared().jobs);
        jobs.into_iter().for_each(|job| job());
    }

    pub(crate) fn fail_after(&self, operations: usize) {
        self.fail(operations, Failure::Lasting);
    }

    pub(crate) fn fail(&self, after_operations: usize, failure: Failure) {
        self.shared().failure = Some((after_operations, failure));
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.shared().has_failed
    }

    pub(crate) fn repair(&self) {
        self.shared().failure = None;
    }

    /// A copy of the disk as the next process finds it, with its cache.
    pub(crate) fn after_kill(&self) -> Self {
        let shared = self.shared();
        Self(Arc::new(Mutex::new(Shared {
            files: shared.files.clone(),
            before: shared.before.clone(),
            dirty: shared.dirty.clone(),
            unlisted: shared.unlisted.clone(),
            ..Shared::default()
        })))
    }

    /// A copy of the disk without its cache. The bits of `lost`, in a cycle, say which of the
    /// sectors and names that were not durable are lost.
    pub(crate) fn after_power_loss(&self, mut lost: u8) -> Self {
        let mut is_lost = || {
            lost = lost.rotate_left(1);
            lost & 1 == 1
        };
        let shared = self.shared();
        let mut files = shared.files.clone();
        for ((name, start), old) in shared.before.iter().filter(|_| is_lost()) {
            let file = files.get_mut(name);
            for (byte, old) in file.into_iter().flatten().skip(*start).zip(old) {
                *byte = *old;
            }
        }
        for (name, old) in shared.unlisted.iter().filter(|_| is_lost()) {
            files.remove(name);
            files.extend(old.clone().map(|bytes| (*name, bytes)));
        }
        Self::with(files)
    }

    pub(crate) fn take_operations(&self) -> Vec<&'static str> {
        std::mem::take(&mut self.shared().operations)
    }

    pub(crate) fn longest_read(&self) -> usize {
        self.shared().longest_read
    }

    /// Makes a change, and reports success, unless a failure is due.
    fn operate(&self, operation: &'static str, change: impl FnOnce(&mut Shared)) -> io::Result<()> {
        let shared = &mut *self.shared();
        let Some((0, failure)) = shared.failure else {
            shared.failure = shared.failure.map(|(left, failure)| (left - 1, failure));
            shared.operations.push(operation);
            change(shared);
            return Ok(());
        };
        shared.has_failed = true;
        shared.failure.take_if(|_| failure != Failure::Lasting);
        match failure {
            Failure::Once if ["sync", "take_over"].contains(&operation) => shared.dirty.clear(),
            Failure::Lasting | Failure::Once => {}
            Failure::OnceWithEffect => change(shared),
        }
        Err(ErrorKind::StorageFull.into())
    }

    fn resize(&self, operation: &'static str, name: FileName, length: u64) -> io::Result<()> {
        self.operate(operation, |shared| {
            let file = shared.files.get_mut(&name).unwrap();
            file.resize(length.try_into().unwrap(), 0);
        })
    }
}

impl Storage for Disk {
    fn place(&self) -> PathBuf {
        "memory".into()
    }

    fn share(&self) -> Box<dyn Storage> {
        Box::new(self.clone())
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        self.operate("spawn", |_| {})?;
        self.shared().jobs.push(job);
        Ok(())
    }

    fn take_over(&mut self) -> io::Result<()> {
        self.operate("take_over", |shared| {
            shared.flush(|_| true);
            shared.unlisted.clear();
        })
    }

    fn names(&self) -> io::Result<Vec<FileName>> {
        Ok(self.names())
    }

    fn read(&self, name: FileName) -> io::Result<Box<dyn ReadSeek + '_>> {
        let bytes = self.shared().files.get(&name).cloned();
        let file = Cursor::new(bytes.ok_or(ErrorKind::NotFound)?);
        Ok(Box::new(Reader { disk: self, file }))
    }

    fn write(&mut self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let offset = usize::try_from(offset).unwrap();
        let end = offset + bytes.len();
        self.operate("write", |shared| {
            let file = shared.files.get_mut(&name).unwrap();
            for start in (offset / SECTOR_BYTES * SECTOR_BYTES..end).step_by(SECTOR_BYTES) {
                let old = || file[start..file.len().min(start + SECTOR_BYTES)].to_vec();
                shared.before.entry((name, start)).or_insert_with(old);
                shared.dirty.insert((name, start));
            }
            file[offset..end].copy_from_slice(bytes);
        })
    }

    fn sync(&mut self, name: FileName) -> io::Result<()> {
        self.operate("sync", |shared| shared.flush(|file| file == name))
    }

    fn grow(&mut self, name: FileName, _: u64, to: u64) -> io::Result<()> {
        self.resize("grow", name, to)
    }

    fn create(&mut self, name: FileName, fill: Fill<'_>) -> io::Result<()> {
        let mut file = Vec::new();
        fill(&mut file)?;
        self.operate("create", |shared| {
            let old = shared.files.insert(name, file);
            shared.unlisted.entry(name).or_insert(old);
        })?;
        self.shared().unlisted.remove(&name);
        Ok(())
    }

    fn trim(&mut self, name: FileName, length: u64) -> io::Result<()> {
        self.resize("trim", name, length)
    }

    fn remove(&mut self, name: FileName) -> io::Result<()> {
        self.operate("remove", |shared| {
            let old = shared.files.remove(&name);
            shared.unlisted.entry(name).or_insert(old);
        })
    }
}

struct Reader<'a> {
    disk: &'a Disk,
    file: Cursor<Vec<u8>>,
}

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut shared = self.disk.shared();
        shared.longest_read = shared.longest_read.max(buffer.len());
        self.file.read(buffer)
    }
}

impl Seek for Reader<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}
