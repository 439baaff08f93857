//! A journal's storage in a directory of the file system, with its lock.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use crate::storage::write_zeros;
use crate::{FileName, Fill, JournalError, Problem, ReadSeek, Start, Storage};

/// The number of bytes after which a snapshot is flushed while it is written, so that a commit
/// need not wait for a flush of the whole file.
const UNFLUSHED_BYTES_MAX: usize = 1 << 22;

/// A locked directory, whose files only their owner can access.
///
/// Dropping it waits for the snapshot that it is writing, if any, and then releases the lock.
#[derive(Debug)]
pub struct Directory {
    root: PathBuf,
    lock: Arc<Lock>,
    /// The file written last, kept open.
    file: Option<(FileName, File)>,
    /// The threads that this handle has spawned.
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Directory {
    /// Locks the directory `path`. [`Start::Bootstrap`] creates it if needed.
    ///
    /// # Errors
    ///
    /// If a running node has locked the directory, or if it holds no journal to recover.
    pub fn lock(path: &Path, start: Start) -> Result<Self, JournalError> {
        let unusable = |error| Problem::Unusable(error).at(path);
        match start {
            Start::Bootstrap => make_directory(path).map_err(unusable)?,
            // This check comes before the lock, because locking creates a file, and a directory
            // that was named by mistake must be left unchanged.
            Start::Recover => {
                if names(path).map_err(unusable)?.is_empty() {
                    return Err(Problem::Missing.at(path));
                }
            }
        }
        Ok(Self {
            root: path.into(),
            lock: Arc::new(lock(path).map_err(|problem| problem.at(path))?),
            file: None,
            threads: Mutex::default(),
        })
    }

    fn path(&self, name: FileName) -> PathBuf {
        self.root.join(name.to_string())
    }

    fn file(&mut self, name: FileName) -> io::Result<&mut File> {
        if self.file.as_ref().is_none_or(|(open, _)| *open != name) {
            let file = OpenOptions::new().write(true).open(self.path(name))?;
            self.file = Some((name, file));
        }
        let (_, file) = self.file.as_mut().ok_or(ErrorKind::NotFound)?;
        Ok(file)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let threads = self.threads.get_mut();
        for thread in threads.unwrap_or_else(PoisonError::into_inner).drain(..) {
            // A job reports its own panic.
            let _ = thread.join();
        }
    }
}

impl Storage for Directory {
    fn place(&self) -> PathBuf {
        self.root.clone()
    }

    fn share(&self) -> Box<dyn Storage> {
        Box::new(Self {
            root: self.root.clone(),
            lock: Arc::clone(&self.lock),
            file: None,
            threads: Mutex::default(),
        })
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        threads.retain(|thread| !thread.is_finished());
        threads.push(thread::Builder::new().name("snapshot".into()).spawn(job)?);
        Ok(())
    }

    /// Also removes unfinished files, and resets the permissions, because files that were copied
    /// here may be readable by other users.
    fn take_over(&mut self) -> io::Result<()> {
        for name in self.names()? {
            let file = File::open(self.path(name))?;
            // An error is ignored, because only the owner of a file may change its mode.
            #[cfg(unix)]
            let _ = file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600));
            file.sync_all()?;
        }
        for unfinished in ["snapshot.new", "journal.new"] {
            let _ = fs::remove_file(self.root.join(unfinished));
        }
        File::open(&self.root)?.sync_all()
    }

    fn names(&self) -> io::Result<Vec<FileName>> {
        names(&self.root)
    }

    fn read(&self, name: FileName) -> io::Result<Box<dyn ReadSeek + '_>> {
        Ok(Box::new(File::open(self.path(name))?))
    }

    fn write(&mut self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let file = self.file(name)?;
        // One system call in place of two.
        #[cfg(unix)]
        return std::os::unix::fs::FileExt::write_all_at(file, bytes, offset);
        #[cfg(not(unix))]
        return file
            .seek(SeekFrom::Start(offset))
            .and_then(|_| file.write_all(bytes));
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
        let directory = File::open(&self.root)?;
        let temporary = path.with_extension("new");
        // A crash may have left the temporary file behind. If it cannot be removed, `create_new`
        // reports an error.
        let _ = fs::remove_file(&temporary);
        let file = &mut private().create_new(true).open(&temporary)?;
        let filled = match name {
            FileName::Snapshot(_) => fill(&mut Flushing { file, unflushed: 0 }),
            // The commit waits for the whole of a new segment, and one flush is the fastest.
            FileName::Segment(_) => fill(file),
        };
        filled
            .and_then(|()| file.sync_all())
            .and_then(|()| fs::rename(&temporary, path))
            // The rename is durable only once the directory is flushed.
            .and_then(|()| directory.sync_all())
            .inspect_err(|_| drop(fs::remove_file(&temporary)))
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
        if self.unflushed == UNFLUSHED_BYTES_MAX {
            self.flush()?;
        }
        let count = bytes.len().min(UNFLUSHED_BYTES_MAX - self.unflushed);
        let written = self.file.write(&bytes[..count])?;
        self.unflushed += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.unflushed = 0;
        self.file.sync_data()
    }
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
    let file = private()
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

/// The journal's files in a directory; none if the directory does not exist.
fn names(directory: &Path) -> io::Result<Vec<FileName>> {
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

/// Creates a directory and its missing ancestors, durably. On Unix, they have mode 0700.
fn make_directory(directory: &Path) -> io::Result<()> {
    let directory = std::path::absolute(directory)?;
    let missing = directory
        .ancestors()
        .take_while(|path| !path.exists())
        .count();
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(&directory)?;
    for parent in directory.ancestors().skip(1).take(missing.max(1)) {
        File::open(parent)?.sync_all()?;
    }
    Ok(())
}

/// Returns options that open a file for writing. On Unix, a file that they create has mode 0600.
fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}
