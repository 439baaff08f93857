//! A journal's storage in a directory of the file system, with its lock.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
#[cfg(unix)]
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime};

use crate::format::WORD_BYTES;
use crate::storage::write_zeros;
use crate::{FileName, Fill, JournalError, Problem, ReadSeek, Start, Storage};

/// The number of bytes after which a snapshot is flushed while it is written, so that a commit
/// need not wait for a flush of the whole file.
const UNFLUSHED_BYTES_MAX: usize = 1 << 22;

/// The number of a removed file's bytes that are freed at a time.
const FREED_BYTES_MAX: u64 = 1 << 22;
/// The length of a write from which a segment grows by a hole in place of zeros. To overwrite zeros
/// saves a flush of the file's metadata, which costs less than to write this many bytes twice.
const LONG_WRITE_BYTES: usize = 32 << 10;
/// The age from which a directory's time of change differs from that of any further change. Some
/// file systems count whole seconds.
const SETTLED: Duration = Duration::from_secs(2);

/// A locked directory, whose files only their owner can access.
///
/// Each flush, and each creation of a file, fails if the directory or one of its files was moved,
/// removed or replaced. Other files and subdirectories are ignored.
///
/// Dropping it waits for the snapshot that it is writing, if any, and then releases the lock.
#[derive(Debug)]
pub struct Directory {
    shared: Arc<Shared>,
    /// The file written last, kept open.
    file: Option<OpenFile>,
    /// The threads that this handle has spawned.
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// The part of a directory that all its handles share.
#[derive(Debug)]
struct Shared {
    /// The path as it was given.
    place: PathBuf,
    /// The absolute path, which stays right if the process changes its working directory.
    root: PathBuf,
    lock: Lock,
    /// The snapshots and segments that must exist.
    names: Mutex<BTreeSet<FileName>>,
}

#[derive(Debug)]
struct OpenFile {
    name: FileName,
    file: File,
    /// The last word that was written, with its offset.
    written: Option<(u64, [u8; WORD_BYTES])>,
    /// The last word before the latest flush. An older copy of the file lacks it.
    flushed: Option<(u64, [u8; WORD_BYTES])>,
    /// True if the last write had at least [`LONG_WRITE_BYTES`].
    has_long_writes: bool,
    /// The directory at an earlier flush, when all its files were in place.
    listing: Option<Listing>,
}

/// The identity of a directory, and the time at which a file last entered or left it.
#[derive(Debug, PartialEq, Eq)]
struct Listing(FileIdentity, SystemTime);

impl Listing {
    /// Returns `None` if a further change might not show.
    fn of(directory: &Path) -> Option<Self> {
        let metadata = fs::metadata(directory).ok()?;
        // Unlike the time of modification, this one cannot be set back by a tool that restores.
        #[cfg(unix)]
        let changed = SystemTime::UNIX_EPOCH
            + Duration::new(
                metadata.ctime().try_into().ok()?,
                metadata.ctime_nsec().try_into().ok()?,
            );
        #[cfg(not(unix))]
        let changed = metadata.modified().ok()?;
        (changed.elapsed().ok()? >= SETTLED).then(|| Self(identity(&metadata), changed))
    }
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
        let shared = Shared {
            place: path.into(),
            root: std::path::absolute(path).map_err(unusable)?,
            lock: lock(path).map_err(|problem| problem.at(path))?,
            names: Mutex::default(),
        };
        Ok(Self {
            shared: Arc::new(shared),
            file: None,
            threads: Mutex::default(),
        })
    }

    fn path(&self, name: FileName) -> PathBuf {
        self.shared.root.join(name.to_string())
    }

    fn open(&mut self, name: FileName) -> io::Result<&mut OpenFile> {
        if self.file.as_ref().is_none_or(|open| open.name != name) {
            self.check_in_place()?;
            let path = self.path(name);
            self.file = Some(OpenFile {
                name,
                file: OpenOptions::new().read(true).write(true).open(path)?,
                written: None,
                flushed: None,
                has_long_writes: false,
                listing: None,
            });
        }
        Ok(self.file.as_mut().ok_or(ErrorKind::NotFound)?)
    }

    fn file(&mut self, name: FileName) -> io::Result<&mut File> {
        Ok(&mut self.open(name)?.file)
    }

    fn required(&self) -> MutexGuard<'_, BTreeSet<FileName>> {
        let names = self.shared.names.lock();
        names.unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a file exists. Recovery does without that of a clean stop.
    fn require(&self, name: FileName) {
        if !matches!(name, FileName::Closed(_)) {
            self.required().insert(name);
        }
    }

    /// Fails unless the next start would find all that was written. The system goes on writing and
    /// flushing an open file that no path leads to.
    fn check_in_place(&self) -> io::Result<()> {
        check_same(&self.shared.lock.0, &self.shared.root.join("lock"))?;
        // The guard keeps a snapshot's thread from removing a file meanwhile.
        for name in self.required().iter() {
            let path = self.path(*name);
            match &self.file {
                Some(open) if open.name == *name => open.check(&path)?,
                Some(_) | None => _ = metadata(&path)?,
            }
        }
        Ok(())
    }
}

impl OpenFile {
    /// Fails if `path` is another file, or if an older copy was written over this one.
    fn check(&self, path: &Path) -> io::Result<()> {
        match self.written.filter(|_| self.written != self.flushed) {
            // No other file has this word yet. To ask for the file's metadata would cost the next
            // flush another write, because Linux then updates the time of modification each time.
            Some(word) => match File::open(path) {
                Ok(file) => check_word(&file, word, path)?,
                Err(_) => check_same(&self.file, path)?,
            },
            None => check_same(&self.file, path)?,
        }
        self.check_content(path)
    }

    /// Fails if an older copy was written over this file.
    fn check_content(&self, path: &Path) -> io::Result<()> {
        self.flushed
            .map_or(Ok(()), |word| check_word(&self.file, word, path))
    }
}

/// Fails unless the file at `path` has this word at its offset.
fn check_word(file: &File, (offset, word): (u64, [u8; WORD_BYTES]), path: &Path) -> io::Result<()> {
    let mut found = [0; WORD_BYTES];
    #[cfg(unix)]
    let read = file.read_exact_at(&mut found, offset);
    #[cfg(not(unix))]
    let read = { file }
        .seek(SeekFrom::Start(offset))
        .and_then(|_| io::Read::read_exact(&mut { file }, &mut found));
    match read {
        Ok(()) if found == word => Ok(()),
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => Err(error),
        Ok(()) | Err(_) => Err(replaced(path)),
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
        self.shared.place.clone()
    }

    fn share(&self) -> Box<dyn Storage> {
        Box::new(Self {
            shared: Arc::clone(&self.shared),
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
            self.require(name);
        }
        for unfinished in ["snapshot.new", "journal.new", "closed.new"] {
            let _ = fs::remove_file(self.shared.root.join(unfinished));
        }
        File::open(&self.shared.root)?.sync_all()
    }

    fn names(&self) -> io::Result<Vec<FileName>> {
        names(&self.shared.root)
    }

    fn read(&self, name: FileName) -> io::Result<Box<dyn ReadSeek + '_>> {
        Ok(Box::new(File::open(self.path(name))?))
    }

    fn write(&mut self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let open = self.open(name)?;
        let word_offset = offset + bytes.len().saturating_sub(WORD_BYTES) as u64;
        open.has_long_writes = bytes.len() >= LONG_WRITE_BYTES;
        open.written = bytes.last_chunk().map(|word| (word_offset, *word));
        open.flushed
            .take_if(|(start, _)| offset < *start + WORD_BYTES as u64);
        let file = &mut open.file;
        // One system call in place of two.
        #[cfg(unix)]
        return file.write_all_at(bytes, offset);
        #[cfg(not(unix))]
        return file
            .seek(SeekFrom::Start(offset))
            .and_then(|_| file.write_all(bytes));
    }

    fn sync(&mut self, name: FileName) -> io::Result<()> {
        self.file(name)?.sync_data()?;
        let listing = Listing::of(&self.shared.root);
        let path = self.path(name);
        let open = self.open(name)?;
        // This takes two system calls in place of seven.
        if listing.is_some() && listing == open.listing {
            open.check_content(&path)?;
        } else {
            self.check_in_place()?;
        }
        let open = self.open(name)?;
        open.listing = listing;
        open.flushed = open.written;
        Ok(())
    }

    fn grow(&mut self, name: FileName, from: u64, to: u64) -> io::Result<()> {
        let open = self.open(name)?;
        let file = &mut open.file;
        if open.has_long_writes {
            file.set_len(to)?;
        } else {
            file.seek(SeekFrom::Start(from))?;
            write_zeros(file, to.saturating_sub(from))?;
        }
        file.sync_all()
    }

    fn check(&self) -> io::Result<()> {
        self.check_in_place()
    }

    fn create(&mut self, name: FileName, fill: Fill<'_>) -> io::Result<()> {
        // A directory that has taken the place of this one must be left unchanged.
        self.check_in_place()?;
        let path = self.path(name);
        let directory = File::open(&self.shared.root)?;
        let temporary = path.with_extension("new");
        // A crash may have left the temporary file behind. If it cannot be removed, `create_new`
        // reports an error.
        let _ = fs::remove_file(&temporary);
        let file = &mut private().create_new(true).open(&temporary)?;
        let filled = match name {
            FileName::Snapshot(_) => fill(&mut Flushing { file, unflushed: 0 }),
            // The commit waits for the whole of a new segment, and one flush is the fastest.
            FileName::Segment(_) | FileName::Closed(_) => fill(file),
        };
        filled
            .and_then(|()| file.sync_all())
            .and_then(|()| fs::rename(&temporary, path))
            // The rename is durable only once the directory is flushed.
            .and_then(|()| directory.sync_all())
            .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        self.require(name);
        self.check_in_place()
    }

    fn trim(&mut self, name: FileName, length: u64) -> io::Result<()> {
        let file = self.file(name)?;
        file.set_len(length)?;
        file.sync_all()
    }

    fn remove(&mut self, name: FileName) -> io::Result<()> {
        self.required().remove(&name);
        let path = self.path(name);
        let file = OpenOptions::new().write(true).open(&path);
        match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        // After an error, closing the file frees the rest.
        let _ = file.and_then(|file| free_gradually(&file));
        Ok(())
    }
}

/// Frees the blocks of a removed file. If a file system discards all those of a large one at once,
/// every flush on that disk waits for it.
fn free_gradually(file: &File) -> io::Result<()> {
    #[cfg(unix)]
    // A backup may have a hard link to the file.
    if file.metadata()?.nlink() == 0 {
        let mut length = file.metadata()?.len();
        while length > FREED_BYTES_MAX {
            length -= FREED_BYTES_MAX;
            file.set_len(length)?;
        }
    }
    Ok(())
}

#[cfg(unix)]
type FileIdentity = (u64, u64);
#[cfg(not(unix))]
type FileIdentity = Option<SystemTime>;

fn identity(metadata: &Metadata) -> FileIdentity {
    #[cfg(unix)]
    return (metadata.dev(), metadata.ino());
    #[cfg(not(unix))]
    return metadata.created().ok();
}

/// Fails unless `path` leads to `file`, whose number no other file can get while it is open.
fn check_same(file: &File, path: &Path) -> io::Result<()> {
    if identity(&metadata(path)?) == identity(&file.metadata()?) {
        Ok(())
    } else {
        Err(replaced(path))
    }
}

fn metadata(path: &Path) -> io::Result<Metadata> {
    fs::metadata(path).map_err(|error| {
        if error.kind() == ErrorKind::NotFound {
            replaced(path)
        } else {
            error
        }
    })
}

fn replaced(path: &Path) -> io::Error {
    let path = path.display();
    let how = format!("{path} was moved, removed or replaced while the node was running");
    io::Error::new(ErrorKind::NotFound, how)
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
    options.mode(0o600);
    options
}
