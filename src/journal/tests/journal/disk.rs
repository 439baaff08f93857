//! Files in memory, whose background jobs run when the test says so.

use std::collections::BTreeMap;
use std::io::{self, Cursor, ErrorKind, Read, Seek, SeekFrom};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use quorate_journal::{FileName, Fill, Journal, JournalError, Problem, ReadSeek, Start, Storage};
use quorate_machine::Durable;

use crate::{Node, Notes, identity};

pub(crate) type Files = BTreeMap<FileName, Vec<u8>>;

#[derive(Clone, Default)]
pub(crate) struct Disk(Arc<Mutex<Shared>>);

#[derive(Default)]
struct Shared {
    files: Files,
    jobs: Vec<Box<dyn FnOnce() + Send>>,
    /// The operations that have changed the disk or started a job.
    operations: Vec<&'static str>,
    /// The number of such operations that will still succeed, if it is limited.
    operations_left: Option<usize>,
    longest_read: usize,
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
        self.shared().operations_left = Some(operations);
    }

    pub(crate) fn repair(&self) {
        self.shared().operations_left = None;
    }

    pub(crate) fn take_operations(&self) -> Vec<&'static str> {
        std::mem::take(&mut self.shared().operations)
    }

    pub(crate) fn longest_read(&self) -> usize {
        self.shared().longest_read
    }

    fn begin(&self, operation: &'static str) -> io::Result<MutexGuard<'_, Shared>> {
        let mut shared = self.shared();
        if let Some(left) = &mut shared.operations_left {
            *left = left.checked_sub(1).ok_or(ErrorKind::StorageFull)?;
        }
        shared.operations.push(operation);
        Ok(shared)
    }

    fn resize(&self, operation: &'static str, name: FileName, length: u64) -> io::Result<()> {
        let mut shared = self.begin(operation)?;
        let file = shared.files.get_mut(&name).unwrap();
        file.resize(length.try_into().unwrap(), 0);
        Ok(())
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
        self.begin("spawn")?.jobs.push(job);
        Ok(())
    }

    fn take_over(&mut self) -> io::Result<()> {
        self.begin("take_over").map(drop)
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
        let mut shared = self.begin("write")?;
        let file = shared.files.get_mut(&name).unwrap();
        file[offset.try_into().unwrap()..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn sync(&mut self, _: FileName) -> io::Result<()> {
        self.begin("sync").map(drop)
    }

    fn grow(&mut self, name: FileName, _: u64, to: u64) -> io::Result<()> {
        self.resize("grow", name, to)
    }

    fn create(&mut self, name: FileName, fill: Fill<'_>) -> io::Result<()> {
        let mut file = Vec::new();
        fill(&mut file)?;
        self.begin("create")?.files.insert(name, file);
        Ok(())
    }

    fn trim(&mut self, name: FileName, length: u64) -> io::Result<()> {
        self.resize("trim", name, length)
    }

    fn remove(&mut self, name: FileName) -> io::Result<()> {
        self.begin("remove")?.files.remove(&name);
        Ok(())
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
