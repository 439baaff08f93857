//! The runtime's errors, reworded for users of the `quorate` command.
//!
//! The runtime's own messages advise the author of a program that embeds a node. An operator needs
//! the names of flags, settings and commands instead.

use std::fmt::{self, Display};
use std::path::Path;

use quorate_runtime::journal::{JournalError, Problem};

/// The advice for a journal that is missing, incomplete or damaged.
const REPLACE: &str = "put the original back, or replace the member (\"A lost disk\" in \
    quorate's book); with less than it acknowledged it must not take part";

/// The advice for a journal that is not this member's.
const OWN_DIRECTORY: &str = "set `data` to this node's own directory";

/// A path as one argument of a command that the operator will paste into a shell.
pub(crate) fn argument(path: &Path) -> String {
    let path = path.to_string_lossy();
    // Only a NUL cannot be quoted, and no file has one in its name.
    shlex::try_quote(&path).map_or_else(|_| path.to_string(), String::from)
}

/// A wrapper that displays an error of the runtime with advice for operators.
#[derive(Debug)]
pub(crate) struct ForOperators<'a, E>(pub(crate) &'a E);

impl std::error::Error for ForOperators<'_, JournalError> {}

impl Display for ForOperators<'_, JournalError> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.0.path.display();
        match &self.0.problem {
            Problem::Missing => write!(
                f,
                "there is no journal in {path}: if this member never ran, run `quorate bootstrap \
                 --data {}` with its settings; if it did, {REPLACE}",
                argument(&self.0.path)
            ),
            Problem::MissingFile => {
                write!(f, "the file {path} of the journal is missing: {REPLACE}")
            }
            Problem::Exists => write!(f, "there is a journal in {path} already"),
            Problem::NotAJournal => write!(f, "{path} is no journal of quorate: {OWN_DIRECTORY}"),
            Problem::OlderFormat => write!(
                f,
                "the journal {path} is of an earlier format, which this program does not read: \
                 serve it with the older quorate that wrote it, and move to a new cluster with \
                 `quorate export` and `import`"
            ),
            Problem::OtherCluster(cluster) => write!(
                f,
                "the journal {path} is of another node, whose `cluster` is {cluster}: set that, \
                 or {OWN_DIRECTORY}"
            ),
            Problem::OtherNode(node) => write!(
                f,
                "the journal {path} is of another node, whose `id` is {}: set that, or \
                 {OWN_DIRECTORY}",
                node.0
            ),
            Problem::OtherProtocol(protocol) => write!(
                f,
                "the journal {path} is of {protocol}, another protocol or encoding: correct \
                 `protocol` or `data`; or serve it with the quorate that wrote it, and move with \
                 `quorate export` and `import`"
            ),
            Problem::OtherParameters => write!(
                f,
                "the journal {path} was written under other settings of the cluster: \
                 set `members`, `spares`, `writes`, `replication_factor` and `racks` (or the \
                 settings of leases, or the fields of your protocol, or the fields and defaults of \
                 its durable state) back, for what was acknowledged under those may be missed \
                 under these"
            ),
            Problem::Damaged { offset, how } => write!(
                f,
                "the journal {path} is damaged at byte {offset} ({how}) and was left as it is: \
                 {REPLACE}"
            ),
            Problem::Locked
            | Problem::NewerFormat(_)
            | Problem::Unusable(_)
            | Problem::Unwritable(_)
            | Problem::Failed => self.0.fmt(f),
        }
    }
}
