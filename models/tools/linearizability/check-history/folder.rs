//! The history in the folder of a Jepsen run.

use std::path::{Path, PathBuf};

use crate::error::Error;

/// The file names under which a run may store its history, in order of preference. EDN comes first,
/// because the lines of `history.txt` have no times.
const HISTORIES: [&str; 4] = [
    "history.edn",
    "history.edn.gz",
    "history.txt",
    "history.txt.gz",
];

/// The binary files in which Jepsen stores a whole test.
const BINARY_TESTS: [&str; 2] = ["test.jepsen", "test.fressian"];

/// The file that holds the history at `path`. If `path` is not a folder, this is `path` itself. A
/// folder must be the folder of a Jepsen run, or have a link `latest` to a run, as Jepsen's `store`
/// does.
///
/// # Errors
///
/// A folder without a history, or a test in one of Jepsen's binary formats.
pub fn history_file(path: &Path) -> Result<PathBuf, Error> {
    let binary = |file: &Path| Error::BinaryTest {
        path: file.to_owned(),
    };
    if !path.is_dir() {
        let is_binary = BINARY_TESTS.iter().any(|name| path.ends_with(name));
        return if is_binary {
            Err(binary(path))
        } else {
            Ok(path.to_owned())
        };
    }
    for run in [path.to_owned(), path.join("latest")] {
        let find = |names: &[&str]| {
            let mut files = names.iter().map(|name| run.join(name));
            files.find(|file| file.is_file())
        };
        if let Some(history) = find(&HISTORIES) {
            return Ok(history);
        }
        if let Some(test) = find(&BINARY_TESTS) {
            return Err(binary(&test));
        }
    }
    Err(Error::NoHistory {
        folder: path.to_owned(),
    })
}
