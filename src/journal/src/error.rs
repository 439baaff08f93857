//! Why a journal cannot be used, and what to do about it.

use std::fmt;
use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use quorate_machine::NodeId;
use quorate_machine::encoding::Unencodable;

use crate::{FORMAT_VERSION, FORMAT_VERSION_MIN};

/// The advice for a journal that is missing, incomplete or damaged.
const RESTORE: &str = "put the original files back. If they are lost, do not run a node under \
    this id again, since it would have forgotten what it acknowledged";
/// The advice for a journal of somebody else.
const OWN_DIRECTORY: &str = "use this node's own directory";

/// The reason why a journal cannot be used.
#[derive(Debug)]
pub struct JournalError {
    /// The directory, or the file in it.
    pub path: PathBuf,
    /// The reason why `path` cannot be used.
    pub problem: Problem,
}

/// The problem with a journal. If the problem is found while the journal is read, the files are
/// left unchanged.
#[derive(Debug)]
pub enum Problem {
    /// There is no journal, and the node was not started as a new one.
    Missing,
    /// One of the journal's files is missing.
    MissingFile,
    /// A new journal was to be created, but one exists already.
    Exists,
    /// Another node has the journal open.
    Locked,
    /// The file has another format.
    NotAJournal,
    /// The format has this earlier version, which cannot be read.
    OlderFormat(u32),
    /// The format has this later version.
    NewerFormat(u32),
    /// The journal belongs to this other cluster.
    OtherCluster(u64),
    /// The journal belongs to this other node.
    OtherNode(NodeId),
    /// The journal belongs to this other protocol.
    OtherProtocol(String),
    /// The journal was written with other members or quorum sizes.
    OtherParameters,
    /// The file is damaged, or is of another moment than the rest of the directory.
    Damaged {
        /// The offset of the damage.
        offset: usize,
        /// A description of the damage.
        how: &'static str,
    },
    /// The file is intact, but a value in it does not fit the program's types. The text names the
    /// part that does not fit.
    Undecodable(String),
    /// A value cannot be stored, for this reason. Nothing of the commit was written.
    Unencodable(String),
    /// The journal cannot be read, created or locked.
    Unusable(io::Error),
    /// A write or flush failed. The journal holds all earlier commits, and perhaps this one.
    Unwritable(io::Error),
    /// An earlier commit failed, so this one was not tried.
    Failed,
}

impl Problem {
    pub(crate) fn at(self, path: &Path) -> JournalError {
        JournalError {
            path: path.into(),
            problem: self,
        }
    }

    /// Why a write failed, without the advice for a node that has stopped.
    pub(crate) fn cause(&self) -> String {
        if let Self::Unwritable(error) = self {
            error.to_string()
        } else if let Self::Unencodable(why) = self {
            why.clone()
        } else {
            format!("{self:?}")
        }
    }
}

impl From<Unencodable> for Problem {
    fn from(error: Unencodable) -> Self {
        Self::Unencodable(error.to_string())
    }
}

pub(crate) fn damaged(offset: usize, how: &'static str) -> Problem {
    Problem::Damaged { offset, how }
}

/// Runs `run`, and turns a panic into the text of an error.
pub(crate) fn catch_panic<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
        let message = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| panic.downcast_ref::<&str>().copied());
        format!("a panic: {}", message.unwrap_or("no message"))
    })
}

impl fmt::Display for JournalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.display();
        match &self.problem {
            Problem::Missing => write!(
                f,
                "there is no journal in {path}: if this node has never run, bootstrap it; if it \
                 has, {RESTORE}"
            ),
            Problem::MissingFile => write!(f, "the journal's file {path} is missing: {RESTORE}"),
            Problem::Exists => write!(
                f,
                "there is a journal in {path} already: a node is bootstrapped only once, so start \
                 it without bootstrapping"
            ),
            Problem::Locked => write!(
                f,
                "the journal {path} is in use by a running node: stop that one first"
            ),
            Problem::NotAJournal => write!(f, "{path} is not a quorate journal: {OWN_DIRECTORY}"),
            Problem::OlderFormat(version) => write!(
                f,
                "the journal {path} has the old format {version}, and this program reads none \
                 before format {FORMAT_VERSION_MIN}: run the older program that wrote it, or \
                 bootstrap a new cluster in empty directories"
            ),
            Problem::NewerFormat(version) => write!(
                f,
                "the journal {path} has format {version}, and this program reads none after format \
                 {FORMAT_VERSION}: run the newer program that wrote it"
            ),
            Problem::OtherCluster(cluster) => write!(
                f,
                "the journal {path} belongs to another cluster, {cluster}: {OWN_DIRECTORY}"
            ),
            Problem::OtherNode(NodeId(node)) => write!(
                f,
                "the journal {path} belongs to another node, {node}: {OWN_DIRECTORY}"
            ),
            Problem::OtherProtocol(protocol) => write!(
                f,
                "the journal {path} belongs to another protocol, {protocol}: {OWN_DIRECTORY}, or \
                 run the program that wrote it"
            ),
            Problem::OtherParameters => write!(
                f,
                "the journal {path} was written with other members or parameters of the protocol: \
                 set them back, since the new quorums could miss what the old ones acknowledged"
            ),
            Problem::Damaged { offset, how } => write!(
                f,
                "the journal {path} is damaged at byte {offset} ({how}) and was left as it is. If \
                 you have copied a backup over the directory, remove the directory first, and \
                 copy again. Otherwise {RESTORE}"
            ),
            Problem::Undecodable(why) => write!(
                f,
                "the journal {path} does not fit this program's types, and was left as it is: \
                 {why}. Run the program that wrote it, or make the types read the old values"
            ),
            Problem::Unencodable(why) => write!(
                f,
                "the state cannot be stored in the journal {path}: {why}. Nothing of this commit \
                 was written; fix the type and start again"
            ),
            Problem::Unusable(error) => write!(f, "the journal {path} cannot be used: {error}"),
            Problem::Unwritable(error) => write!(
                f,
                "the journal {path} could not be written ({error}): {} and start again; nothing \
                 of the failed write was acknowledged",
                remedy(error)
            ),
            Problem::Failed => write!(
                f,
                "an earlier commit to the journal {path} failed: start the node again"
            ),
        }
    }
}

fn remedy(error: &io::Error) -> &'static str {
    // ENFILE and EMFILE, which have no `ErrorKind`.
    if cfg!(unix) && matches!(error.raw_os_error(), Some(23 | 24)) {
        "raise `ulimit -n`"
    } else if error.kind() == ErrorKind::FileTooLarge {
        "raise `ulimit -f`"
    } else if [ErrorKind::StorageFull, ErrorKind::QuotaExceeded].contains(&error.kind()) {
        "make room on the disk"
    } else if error.kind() == ErrorKind::NotFound {
        "put the original files back"
    } else {
        "check the disk"
    }
}

impl std::error::Error for JournalError {}
