//! The parts of `std::fs` that a directory uses, for the unit tests. The calls reach real files,
//! and each thread notes which files and directories it has changed and not flushed.
//!
//! A call panics if it relies on something that a power loss could undo:
//!
//! - A write at an offset relies on the length of its file.
//! - A rename relies on the content of its file.
//! - The truncation or removal of a journal's file relies on all the files that take its place.

use std::cell::RefCell;
use std::collections::BTreeSet;
pub(crate) use std::fs::{metadata, read_dir};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Deref;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

thread_local! {
    static UNFLUSHED: RefCell<BTreeSet<PathBuf>> = RefCell::default();
    /// The files among those whose length has changed.
    static RESIZED: RefCell<BTreeSet<PathBuf>> = RefCell::default();
}

pub(crate) fn mark_unflushed(path: &Path) {
    UNFLUSHED.with_borrow_mut(|paths| paths.insert(path.into()));
}

/// Requires that this thread has flushed all that it has changed.
#[track_caller]
pub(crate) fn assert_durable() {
    let paths = UNFLUSHED.with_borrow(Clone::clone);
    assert!(paths.is_empty(), "not flushed: {paths:?}");
}

pub(crate) fn rename(from: &Path, to: PathBuf) -> io::Result<()> {
    assert_durable();
    mark_unflushed(to.parent().unwrap());
    std::fs::rename(from, to)
}

pub(crate) fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    if path.as_ref().extension() != Some("new".as_ref()) {
        assert_durable();
    }
    std::fs::remove_file(path)
}

#[derive(Debug)]
pub(crate) struct File {
    real: std::fs::File,
    path: PathBuf,
}

impl File {
    pub(crate) fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        OpenOptions::new().read(true).open(path)
    }

    pub(crate) fn set_len(&self, length: u64) -> io::Result<()> {
        assert_durable();
        self.change(|real| real.set_len(length))
    }

    pub(crate) fn sync_all(&self) -> io::Result<()> {
        self.real.sync_all().map(|()| self.mark_flushed())
    }

    /// Also makes the length durable, since reading the data needs it.
    pub(crate) fn sync_data(&self) -> io::Result<()> {
        self.real.sync_data().map(|()| self.mark_flushed())
    }

    fn mark_flushed(&self) {
        for paths in [&UNFLUSHED, &RESIZED] {
            paths.with_borrow_mut(|paths| paths.remove(&self.path));
        }
    }

    fn change<T>(&self, call: impl FnOnce(&std::fs::File) -> io::Result<T>) -> io::Result<T> {
        let length = self.real.metadata()?.len();
        let result = call(&self.real)?;
        mark_unflushed(&self.path);
        if self.real.metadata()?.len() != length {
            RESIZED.with_borrow_mut(|paths| paths.insert(self.path.clone()));
        }
        Ok(result)
    }
}

/// For the calls that change no content, such as `metadata` and `try_lock`.
impl Deref for File {
    type Target = std::fs::File;

    fn deref(&self) -> &Self::Target {
        &self.real
    }
}

impl FileExt for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.real.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize> {
        let count = self.change(|real| real.write_at(bytes, offset))?;
        let is_resized = RESIZED.with_borrow(|paths| paths.contains(&self.path));
        assert!(
            !is_resized,
            "a write relies on a length that is not durable"
        );
        Ok(count)
    }
}

impl Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.change(|mut real| real.write(bytes))
    }

    /// Makes nothing durable.
    fn flush(&mut self) -> io::Result<()> {
        self.real.flush()
    }
}

impl Read for File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.real.read(buffer)
    }
}

impl Seek for File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.real.seek(to)
    }
}

pub(crate) struct OpenOptions(std::fs::OpenOptions);

macro_rules! flags {
    ($($flag:ident)*) => {
        $(pub(crate) fn $flag(&mut self, is_set: bool) -> &mut Self {
            self.0.$flag(is_set);
            self
        })*
    };
}

impl OpenOptions {
    flags! { read write create create_new truncate }

    pub(crate) fn new() -> Self {
        Self(std::fs::OpenOptions::new())
    }

    pub(crate) fn mode(&mut self, mode: u32) {
        self.0.mode(mode);
    }

    pub(crate) fn open(&self, path: impl AsRef<Path>) -> io::Result<File> {
        Ok(File {
            real: self.0.open(&path)?,
            path: path.as_ref().into(),
        })
    }
}
