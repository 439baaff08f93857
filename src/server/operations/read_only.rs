//! Reads the journal of a member that does not run, without changing its directory.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, Write};
use std::path::Path;

use quorate_machine::Durable;
use quorate_runtime::Identity;
use quorate_runtime::journal::{FileName, Journal, JournalError, ReadLock, Storage};

/// Reads the state in a journal, whose directory may be read-only.
///
/// # Errors
///
/// If there is no journal, or if it is in use, damaged or another node's.
pub(super) fn read<D: Durable>(directory: &Path, identity: &Identity) -> Result<D, JournalError> {
    let (_lock, names) = ReadLock::take(directory).map_err(|problem| JournalError {
        path: directory.into(),
        problem,
    })?;
    let storage = Untouched { directory, names };
    Ok(Journal::open_on(storage, directory.into(), identity)?.durable)
}

/// A directory that is only read. Opening a journal erases a torn record and removes the files that
/// a snapshot covers; here those repairs are skipped.
#[derive(Clone, Debug)]
struct Untouched<'a> {
    directory: &'a Path,
    names: Vec<FileName>,
}

impl Storage for Untouched<'_> {
    fn names(&self) -> io::Result<Vec<FileName>> {
        Ok(self.names.clone())
    }

    fn read(&self, name: FileName) -> io::Result<impl Read + Seek> {
        File::open(self.directory.join(name.to_string()))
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

    fn create(
        &mut self,
        _: FileName,
        _: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        Err(ErrorKind::ReadOnlyFilesystem.into())
    }

    fn remove(&mut self, _: FileName) -> io::Result<()> {
        Ok(())
    }
}
