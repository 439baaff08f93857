//! Reads the journal of a member that does not run, without changing its directory.

use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use quorate_machine::Durable;
use quorate_runtime::Identity;
use quorate_runtime::journal::{
    self, FileName, Fill, Journal, JournalError, Problem, ReadSeek, Storage,
};

/// Reads the state in a journal, whose directory may be read-only.
///
/// # Errors
///
/// If there is no journal, or if it is in use, damaged or another node's.
pub(super) fn read<D: Durable>(directory: &Path, identity: &Identity) -> Result<D, JournalError> {
    let fails = |problem| JournalError {
        path: directory.into(),
        problem,
    };
    let _lock = lock(directory).map_err(fails)?;
    let names = journal::names(directory).map_err(|error| fails(Problem::Unusable(error)))?;
    let storage = Box::new(Untouched {
        directory: directory.into(),
        names,
    });
    Ok(Journal::open_on(storage, directory.into(), identity)?.durable)
}

/// Keeps a member from opening the journal while the returned file is open. A copy that no member
/// has opened has no lock file, and none is created.
fn lock(directory: &Path) -> Result<Option<File>, Problem> {
    let file = match File::open(directory.join("lock")) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Problem::Unusable(error)),
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(Problem::Locked),
        Err(TryLockError::Error(error)) => Err(Problem::Unusable(error)),
    }
}

/// A directory that is only read. Opening a journal erases a torn record and removes the files that
/// a snapshot covers; here those repairs are skipped.
#[derive(Clone, Debug)]
struct Untouched {
    directory: PathBuf,
    names: Vec<FileName>,
}

impl Storage for Untouched {
    fn share(&self) -> Box<dyn Storage> {
        Box::new(self.clone())
    }

    fn names(&self) -> io::Result<Vec<FileName>> {
        Ok(self.names.clone())
    }

    fn read(&self, name: FileName) -> io::Result<Box<dyn ReadSeek + '_>> {
        Ok(Box::new(File::open(self.directory.join(name.to_string()))?))
    }

    fn write(&mut self, _: FileName, _: u64, _: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn sync(&mut self, _: FileName) -> io::Result<()> {
        Ok(())
    }

    fn grow(&mut self, _: FileName, _: u64, _: u64) -> io::Result<()> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }

    fn create(&mut self, _: FileName, _: Fill<'_>) -> io::Result<()> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&mut self, _: FileName) -> io::Result<()> {
        Ok(())
    }
}
