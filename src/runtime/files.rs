//! Files and directories that only their owner can access.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::path::Path;

/// Returns options that open a file for writing. On Unix, a file that they create has mode 0600.
pub fn private() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// A builder of directories with mode 0700.
pub fn private_directory() -> DirBuilder {
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder
}

/// Creates the file `temporary`, fills it by calling `write`, flushes it, and renames it to `path`.
/// So `path` never holds an incomplete file. A failure leaves no temporary file behind.
///
/// # Errors
///
/// The first error of `write` or of the file system.
pub fn write_atomically<T>(
    path: &Path,
    temporary: &Path,
    write: impl FnOnce(&mut File) -> io::Result<T>,
) -> io::Result<T> {
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    let directory = File::open(parent.unwrap_or(Path::new(".")))?;
    // A crash may have left the temporary file behind. If it cannot be removed, `create_new` below
    // reports an error.
    let _ = fs::remove_file(temporary);
    let mut file = private().create_new(true).open(temporary)?;
    let written = write(&mut file).and_then(|written| {
        file.sync_all()?;
        fs::rename(temporary, path)?;
        // The rename is durable only once the directory is flushed.
        directory.sync_all()?;
        Ok(written)
    });
    written.inspect_err(|_| drop(fs::remove_file(temporary)))
}
