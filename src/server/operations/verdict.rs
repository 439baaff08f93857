//! The file by which a member remembers that it differs from the others.
//!
//! Such a member may hold writes that exist nowhere else, and the evidence against the others is
//! only in its memory. If it took part again after a restart, a leader could overwrite them. So the
//! verdict is kept beside the journal, as text, until an operator deletes it.

use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;

use quorate_runtime::files;
use quorate_runtime::journal::{JournalError, Problem};

const FILE: &str = "differs";

/// The verdict that an earlier process has left in the directory `data`, with advice.
///
/// # Errors
///
/// If there is one that cannot be read.
pub(crate) fn read(data: &Path) -> Result<Option<String>, JournalError> {
    let path = data.join(FILE);
    match fs::read(&path) {
        Ok(text) => Ok(Some(format!(
            "{}. This was found before a restart: to overrule it, delete {} and restart again",
            String::from_utf8_lossy(&text).lines().next().unwrap_or("?"),
            path.display()
        ))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => {
            let problem = Problem::Unusable(error);
            Err(JournalError { path, problem })
        }
    }
}

/// Saves a verdict in the directory `data`, or removes it if there is none.
pub(crate) fn write(data: &Path, verdict: Option<&str>) -> io::Result<()> {
    let path = data.join(FILE);
    let Some(verdict) = verdict else {
        return fs::remove_file(path);
    };
    files::write_atomically(&path, &path.with_extension("new"), |file| {
        writeln!(file, "{verdict}")
    })
}

/// Removes the verdict that an earlier journal has left in the directory of a new one.
///
/// # Errors
///
/// If the file cannot be removed.
pub(crate) fn discard(data: &Path) -> Result<(), JournalError> {
    match write(data, None) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(JournalError {
            path: data.join(FILE),
            problem: Problem::Unwritable(error),
        }),
        Ok(()) | Err(_) => Ok(()),
    }
}
