//! A journal's storage in a directory of the file system, with its lock.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{FileName, Fill, Problem, ReadSeek, Storage};
use crate::files;

/// The number of bytes after which a snapshot is flushed while it is written, so that a commit
/// need not wait for a flush of the whole file.
const UNFLUSHED_BYTES_MAX: usize = 1 << 22;

/// The journal's files in a directory; none if the directory does not exist.
///
/// # Errors
///
/// If the directory cannot be read.
pub fn names(directory: &Path) -> io::Result<Vec<FileName>> {
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry?.file_name().to_str().and_then(FileName::parse));
    }
    Ok(names)
}

/// A locked directory. The lock is held until the last clone is dropped.
#[derive(Debug)]
pub(super) struct Directory {
    place: Arc<Place>,
    /// The file written last, kept open.
    file: Option<(FileName, File)>,
}

#[derive(Debug)]
struct Place {
    root: PathBuf,
    _lock: Lock,
}

impl Clone for Directory {
    fn clone(&self) -> Self {
        Self {
            place: Arc::clone(&self.place),
            file: None,
        }
    }
}

impl Directory {
    pub(super) fn lock(directory: &Path) -> Result<Self, Problem> {
        let place = Place {
            root: directory.into(),
            _lock: lock(directory)?,
        };
        Ok(Self {
            place: Arc::new(place),
            file: None,
        })
    }

    /// Takes the files over from the previous process: flushes them, removes unfinished files, and
    /// resets the permissions.
    ///
    /// If that process was killed, its last writes can be read but may not be durable. The
    /// permissions are reset because files that were copied here may be readable by other users.
    pub(super) fn take_over(&self) -> io::Result<()> {
        for name in self.names()? {
            let file = File::open(self.path(name))?;
            // An error is ignored, because only the owner of a file may change its mode.
            #[cfg(unix)]
            let _ = file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600));
            file.sync_all()?;
        }
        for unfinished in ["snapshot.new", "journal.new"] {
            let _ = fs::remove_file(self.place.root.join(unfinished));
        }
        File::open(&self.place.root)?.sync_all()
    }

    fn path(&self, name: FileName) -> PathBuf {
        self.place.root.join(name.to_string())
    }

    fn file(&mut self, name: FileName) -> io::Result<&mut File> {
        if self.file.as_ref().is_none_or(|(open, _)| *open != name) {
            let file = OpenOptions::new().write(true).open(self.path(name))?;
            self.file = Some((name, file));
        }
        let file = self.file.as_mut().map(|(_, file)| file);
        file.ok_or_else(|| ErrorKind::NotFound.into())
    }
}

impl Storage for Directory {
    fn share(&self) -> Box<dyn Storage> {
        Box::new(self.clone())
    }

    fn names(&self) -> io::Result<Vec<FileName>> {
        names(&self.place.root)
    }

    fn read(&self, name: FileName) -> io::Result<Box<dyn ReadSeek + '_>> {
        Ok(Box::new(File::open(self.path(name))?))
    }

    fn write(&mut self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let file = self.file(name)?;
        file.seek(SeekFrom::Start(offset))?;
        file.write_all(bytes)
    }

    fn sync(&mut self, name: FileName) -> io::Result<()> {
        self.file(name)?.sync_data()
    }

    fn grow(&mut self, name: FileName, from: u64, to: u64) -> io::Result<()> {
        let file = self.file(name)?;
        file.seek(SeekFrom::Start(from))?;
        write_zeros(file, to.saturating_sub(from))?;
        file.sync_all()
    }

    fn create(&mut self, name: FileName, fill: Fill<'_>) -> io::Result<()> {
        let path = self.path(name);
        files::write_atomically(&path, &path.with_extension("new"), |file| {
            match name {
                FileName::Snapshot(_) => fill(&mut Flushing { file, unflushed: 0 }),
                // The commit waits for the whole of a new segment, and one flush is the fastest.
                FileName::Segment(_) => fill(file),
            }
        })
    }

    fn trim(&mut self, name: FileName, length: u64) -> io::Result<()> {
        let file = self.file(name)?;
        file.set_len(length)?;
        file.sync_all()
    }

    fn remove(&mut self, name: FileName) -> io::Result<()> {
        match fs::remove_file(self.path(name)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

/// A file that is flushed after every [`UNFLUSHED_BYTES_MAX`].
struct Flushing<'a> {
    file: &'a mut File,
    unflushed: usize,
}

impl Write for Flushing<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if UNFLUSHED_BYTES_MAX < self.unflushed {
            self.flush()?;
        }
        let written = self.file.write(bytes)?;
        self.unflushed += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.unflushed = 0;
        self.file.sync_data()
    }
}

pub(super) fn write_zeros(file: &mut dyn Write, mut count: u64) -> io::Result<()> {
    let zeros = [0; 4096];
    while count > 0 {
        let some = usize::try_from(count).map_or(zeros.len(), |count| count.min(zeros.len()));
        file.write_all(&zeros[..some])?;
        count -= some as u64;
    }
    Ok(())
}

/// A lock that is held while the journal is open. It is taken on a separate file, `lock`, because
/// the journal's own files come and go.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process that is just being started holds it until
        // it has closed its inherited files.
        let _ = self.0.unlock();
    }
}

fn lock(directory: &Path) -> Result<Lock, Problem> {
    let file = files::private()
        .create(true)
        .truncate(false)
        .open(directory.join("lock"))
        .map_err(Problem::Unusable)?;
    match file.try_lock() {
        Ok(()) => Ok(Lock(file)),
        Err(TryLockError::WouldBlock) => Err(Problem::Locked),
        Err(TryLockError::Error(error)) => Err(Problem::Unusable(error)),
    }
}

pub(super) fn make_directory(directory: &Path) -> io::Result<()> {
    files::private_directory()
        .recursive(true)
        .create(directory)?;
    match directory.parent() {
        Some(parent) if parent != Path::new("") => File::open(parent)?.sync_all(),
        Some(_) | None => Ok(()),
    }
}
