//! The files of a journal in memory, for tests of what a machine stores.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::{io, mem};

use quorate_journal::{FileName, Fill, ReadSeek, Storage};

/// A disk that never fails, and on which each write is durable at once. Clones share their files.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    files: Arc<Mutex<BTreeMap<FileName, Vec<u8>>>>,
    jobs: Arc<Mutex<Vec<Box<dyn FnOnce() + Send>>>>,
}

impl MemoryDisk {
    /// A copy of the files, without the background jobs that have yet to run.
    #[must_use]
    pub fn after_crash(&self) -> Self {
        Self {
            files: Arc::new(Mutex::new(self.files().clone())),
            jobs: Arc::default(),
        }
    }

    /// Runs the background jobs, which compact the journal. Returns false if there were none.
    pub fn run_jobs(&self) -> bool {
        let jobs = mem::take(&mut *self.jobs.lock().unwrap());
        let has_jobs = !jobs.is_empty();
        jobs.into_iter().for_each(|job| job());
        has_jobs
    }

    fn files(&self) -> MutexGuard<'_, BTreeMap<FileName, Vec<u8>>> {
        self.files.lock().unwrap()
    }
}

impl Storage for MemoryDisk {
    fn place(&self) -> PathBuf {
        PathBuf::new()
    }
    fn share(&self) -> Box<dyn Storage> {
        // A job owns this handle, so a shared queue would keep a job that never runs alive.
        let (files, jobs) = (Arc::clone(&self.files), Arc::default());
        Box::new(Self { files, jobs })
    }
    fn spawn(&self, job: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        self.jobs.lock().unwrap().push(job);
        Ok(())
    }
    fn names(&self) -> io::Result<Vec<FileName>> {
        Ok(self.files().keys().copied().collect())
    }
    fn read(&self, name: FileName) -> io::Result<Box<dyn ReadSeek + '_>> {
        Ok(Box::new(io::Cursor::new(self.files()[&name].clone())))
    }
    fn write(&mut self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let offset = usize::try_from(offset).unwrap();
        self.files().get_mut(&name).unwrap()[offset..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }
    fn sync(&mut self, _: FileName) -> io::Result<()> {
        Ok(())
    }
    fn grow(&mut self, name: FileName, _: u64, to: u64) -> io::Result<()> {
        self.trim(name, to)
    }
    fn create(&mut self, name: FileName, fill: Fill<'_>) -> io::Result<()> {
        let mut bytes = Vec::new();
        fill(&mut bytes)?;
        self.files().insert(name, bytes);
        Ok(())
    }
    fn trim(&mut self, name: FileName, length: u64) -> io::Result<()> {
        let length = usize::try_from(length).unwrap();
        self.files().get_mut(&name).unwrap().resize(length, 0);
        Ok(())
    }
    fn remove(&mut self, name: FileName) -> io::Result<()> {
        self.files().remove(&name);
        Ok(())
    }
}
