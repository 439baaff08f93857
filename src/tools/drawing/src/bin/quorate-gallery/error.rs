//! The errors of rendering the gallery, the static site that shows the checker's counterexamples. A
//! *note* is a hand-written remark on a trace, from `notes.toml`. A *real bug* is a bug of another
//! project, which `real_bugs.toml` links to one of the traces.

use std::error::Error;
use std::io;
use std::path::PathBuf;

pub(crate) type Result<T> = std::result::Result<T, RenderError>;

/// The reason why the gallery could not be rendered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RenderError {
    /// A file or a folder cannot be read.
    #[error("cannot read {path}: {error}")]
    Read {
        /// The file or the folder.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// A file is not valid JSON or TOML.
    #[error("cannot parse {path}: {error}")]
    Parse {
        /// The file whose content the parser rejected.
        path: PathBuf,
        /// The error of the parser.
        error: Box<dyn Error + Send + Sync>,
    },
    /// A file of the site cannot be written.
    #[error("cannot write {path}: {error}")]
    Write {
        /// The file that was to be written.
        path: PathBuf,
        /// The error of the operating system.
        error: io::Error,
    },
    /// A template failed, for example on JSON that another version of the checker exported.
    #[error(transparent)]
    Template(#[from] minijinja::Error),
    /// A protocol or a model has an empty name, or the name `index`, which the site itself uses.
    #[error("no page can be called {name}: rename it")]
    PageName {
        /// The name, as JSON.
        name: String,
    },
    /// A note or a real bug cites a trace that was not exported.
    #[error("notes.toml or real_bugs.toml names the trace {id:?}, which does not exist")]
    UnknownTrace {
        /// The path of the trace in the site, without the extension.
        id: String,
    },
}

impl RenderError {
    pub(crate) fn read(path: impl Into<PathBuf>, error: io::Error) -> Self {
        let path = path.into();
        Self::Read { path, error }
    }

    pub(crate) fn parse(
        path: impl Into<PathBuf>,
        error: impl Error + Send + Sync + 'static,
    ) -> Self {
        Self::Parse {
            path: path.into(),
            error: Box::new(error),
        }
    }
}
