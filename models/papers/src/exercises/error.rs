//! The reasons why a command cannot be carried out.

use std::io;
use std::path::PathBuf;

/// A failure of `cargo exercise` itself. A violated property is a result, and no error.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No exercise has this number.
    #[error("there is no exercise {0}: `cargo exercise` lists them")]
    Unknown(usize),
    /// The student has no copy for the exercise with this number.
    #[error("you have no copy for this exercise: `cargo exercise {0}` writes one")]
    NotBegun(usize),
    /// The file in `src/papers` has changed where the patch applies.
    #[error(
        "the paper's file in src/papers has changed: these lines must occur once in it, and \
         occur {count} times:\n{excerpt}"
    )]
    Outdated {
        /// The lines that the patch replaces.
        excerpt: String,
        /// The number of places at which the file has them.
        count: usize,
    },
    /// The libraries that an attempt needs could not be compiled.
    #[error("the build of `cargo tour` lacks the library {0}")]
    NoLibrary(&'static str),
    /// The compiler has rejected the student's copy, and has printed why.
    #[error(
        "{} does not compile: see the errors above. The models read its public types, so leave \
         those as they were",
        .0.display()
    )]
    Rejected(PathBuf),
    /// A file could not be read or written, or a program could not be started.
    #[error("{}: {error}", path.display())]
    Io {
        /// The file or the program.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
}

impl Error {
    /// Returns a function for `map_err` that adds the path to an error.
    pub fn at(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        |error| Self::Io { path, error }
    }
}
