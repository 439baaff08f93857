//! The `check-history` command as a library: [`read`] a history, [`check`] it, and print
//! the [`Report`].
//!
//! A read returns a value that was overwritten before the read began:
//!
//! ```
//! use quorate_check_history::{Options, check, parse};
//! use quorate_linearizability::Verdict;
//!
//! let history = parse(
//!     b"{:process 0, :type :invoke, :f :write, :value 1}
//!       {:process 0, :type :ok,     :f :write, :value 1}
//!       {:process 0, :type :invoke, :f :write, :value 2}
//!       {:process 0, :type :ok,     :f :write, :value 2}
//!       {:process 1, :type :invoke, :f :read,  :value nil}
//!       {:process 1, :type :ok,     :f :read,  :value 1}",
//! )?;
//! assert_eq!(check(&history, &Options::default())?.verdict, Verdict::Invalid);
//! # Ok::<(), quorate_check_history::Error>(())
//! ```
//!
//! A history need not come from a file: [`specifications`] has the objects of the command's models,
//! whose linearizability [`quorate_linearizability::check`] decides.

mod check;
mod edn;
mod error;
mod events;
mod fields;
mod folder;
mod history;
mod json;
mod models;
mod place;
mod recording;
mod report;
pub mod specifications;
mod text;
mod value;
mod window;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

pub use check::{MODELS, Model, Options, check};
pub use error::{EdnError, Error, LineError, ModelError, RecordingError};
pub use folder::history_file;
pub use history::{History, Outcome, Record};
pub use place::Place;
pub use report::Report;
pub use text::{parse, parse_value};
pub use value::{List, UnexpectedValue, Value};

/// Reads one text file, the folder of a Jepsen run, or the recordings of one cluster. The format
/// and any gzip compression are detected from the content. The path `-` is the standard input. The
/// clocks of recordings may differ by `clock_error_us` microseconds.
///
/// # Errors
///
/// A file cannot be read or is malformed. The error names the file, and the line or frame if there
/// is one.
pub fn read(paths: &[PathBuf], clock_error_us: usize) -> Result<History, Error> {
    let mut history = History::default();
    for path in paths {
        let path = history_file(path)?;
        let mut read = || -> Result<(), Error> {
            let mut file = open(&path)?;
            let mut start = Vec::new();
            let length = recording::MAGIC.len() as u64;
            file.by_ref().take(length).read_to_end(&mut start)?;
            if start == recording::MAGIC {
                recording::read(&mut file, clock_error_us, &mut history)?;
            } else if paths.len() == 1 {
                history = text::read(&mut start.as_slice().chain(file))?;
            } else {
                return Err(Error::NotARecording);
            }
            Ok(())
        };
        read().map_err(|error| Error::InFile {
            path,
            error: Box::new(error),
        })?;
    }
    Ok(history)
}

/// Opens a file, and decompresses it if it is in gzip.
fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    let file: Box<dyn Read> = if path.as_os_str() == "-" {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(path)?)
    };
    let mut file = BufReader::new(file);
    // 0x1f is the first byte of gzip's magic number. A pipe may not have delivered more yet.
    Ok(if file.fill_buf()?.starts_with(&[0x1f]) {
        Box::new(BufReader::new(flate2::bufread::MultiGzDecoder::new(file)))
    } else {
        Box::new(file)
    })
}
