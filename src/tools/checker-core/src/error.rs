//! The reasons why a check can end without a verdict.

use std::path::PathBuf;
use std::time::Duration;

use thiserror::Error;

/// The reason why a check has no verdict. Each message says what to change.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CheckError {
    /// The model contradicts itself, for example by naming a node that it does not have.
    #[error("{0}")]
    InvalidModel(String),
    /// The protocol, or a declaration of its model, breaks a rule that every verdict depends on.
    #[error("{}\n{}", .evidence, .rule.advice())]
    Broken {
        /// The rule that is broken.
        rule: Rule,
        /// The node, the input and the values that show the mistake.
        evidence: String,
    },
    /// Code other than a handler panicked. (A panic of a handler is a counterexample instead.)
    #[error(
        "a panic at {location}: {message}\n\
         Properties, ghosts, adversaries, encodings and `delay` must not panic in any reachable \
         state. If that place is in quorate itself, please report it."
    )]
    Panicked {
        /// The file, line and column of the panic.
        location: String,
        /// The message of the panic.
        message: String,
    },
    /// The search could not use its disk, its checkpoint or the other processes.
    #[error(transparent)]
    Search(#[from] SearchError),
}

/// A failure of the disk, the threads or the other processes of a search.
///
/// Errors of the operating system are kept as text, so that every worker can get a copy.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum SearchError {
    /// An exact search (`--exact`), which keeps whole states in one thread, was given a checkpoint
    /// folder or other processes.
    #[error("an exact search has neither several processes nor checkpoints")]
    ExactUnsupported,
    /// States that were spilled to a temporary file cannot be read back.
    #[error("states that waited on disk cannot be read, so there is no verdict: {reason}")]
    SpilledStates {
        /// The error of the file system.
        reason: String,
    },
    /// The running executable cannot be read. Its hash identifies the build in checkpoints and to
    /// other processes.
    #[error("cannot read this program's own file: {reason}")]
    Executable {
        /// The error of the file system.
        reason: String,
    },
    /// The checkpoint folder cannot be created, or another search has locked it.
    #[error("cannot keep checkpoints in {}: {reason}; choose another folder", folder.display())]
    CheckpointFolder {
        /// The folder that could not be used. This is a subfolder of the given folder if the search
        /// is distributed or uses subsumption.
        folder: PathBuf,
        /// The error of the file system.
        reason: String,
    },
    /// The checkpoint was written with a different list of hosts.
    #[error(
        "cannot resume from {}: it is of {}; run the command as before, or remove that folder to \
         start again",
        folder.display(),
        describe_writers(hosts)
    )]
    CheckpointHosts {
        /// The folder that holds the checkpoint.
        folder: PathBuf,
        /// The addresses in the checkpoint. Empty if a single process wrote it.
        hosts: Vec<String>,
    },
    /// The checkpoint is damaged, or belongs to another model, build or process.
    #[error(
        "cannot resume from {}: {reason}; remove that folder{} to start again",
        folder.display(),
        if *is_distributed { ", and those of the other processes," } else { "" }
    )]
    CheckpointRead {
        /// The folder from which the search was to resume.
        folder: PathBuf,
        /// The defect of the checkpoint, or the error of the file system.
        reason: String,
        /// True if other processes hold further parts of the checkpoint.
        is_distributed: bool,
    },
    /// A checkpoint cannot be written.
    #[error(
        "cannot write to {}: {reason}; make room, and the same command resumes from the last level",
        folder.display()
    )]
    CheckpointWrite {
        /// The folder into which the search was saving its progress.
        folder: PathBuf,
        /// The error of the file system.
        reason: String,
    },
    /// Two workers computed different results for the same step.
    #[error(
        "a step had different results at two workers: it is not deterministic, or the processes \
         are not of one build.\n{}",
        Rule::Deterministic.advice()
    )]
    WorkersDisagree,
    /// The operating system refused to start a worker thread.
    #[error("cannot start a thread: {reason}; use fewer workers")]
    Thread {
        /// The error of the operating system.
        reason: String,
    },
    /// Another worker of this process panicked, or found a rule broken.
    #[error("another worker has stopped with an error")]
    WorkerStopped,
    /// Another process is about to run a different search.
    #[error(
        "{other} has another {setting} than {own}: start one program everywhere, with the same \
         arguments except --process"
    )]
    ProcessDiffers {
        /// The index and the address of the other process.
        other: String,
        /// The index and the address of this process.
        own: String,
        /// The first setting that differs, such as "model" or "number of workers".
        setting: &'static str,
    },
    /// A message from another process cannot be decoded, or names no worker as its sender.
    #[error("another process has sent a damaged message")]
    DamagedMessage,
    /// A message from another process does not fit the state of the search.
    #[error("another process answers what was not asked")]
    UnexpectedMessage,
    /// The connection to another process has failed.
    #[error(transparent)]
    Network(#[from] NetworkError),
}

fn describe_writers(hosts: &[String]) -> String {
    if hosts.is_empty() {
        "a single process, without a list of hosts".to_owned()
    } else {
        format!("another list of hosts ({})", hosts.join(", "))
    }
}

/// Lets a function that returns `Result<_, String>` use `?` on this error.
impl From<CheckError> for String {
    fn from(error: CheckError) -> Self {
        error.to_string()
    }
}

/// The reason why the soundness check of a reduction failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SoundnessError {
    /// The reduction is unsound in this model. The text describes the state or the counts that show
    /// the mistake.
    #[error("{0}")]
    Refuted(String),
    /// Nothing was checked: the reduction never applied, or two ways to check it disagree.
    #[error("{0}")]
    Vacuous(String),
}

/// Lets a function that returns `Result<_, String>` use `?` on this error.
impl From<SoundnessError> for String {
    fn from(error: SoundnessError) -> Self {
        error.to_string()
    }
}

/// A rule that a verdict rests on, and that the checker tests while it searches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Rule {
    /// A step depends only on the state of its node and on its input.
    Deterministic,
    /// Every value is unchanged after it is encoded and decoded, as for a datagram or the journal.
    Encodable,
    /// Applying the changes of a step to the old durable state gives the new one.
    Journaled,
    /// `Eq`, `Ord` and `Hash` tell apart any two values that differ.
    Distinguishable,
    /// `Machine::still_holds` is true after every step that keeps `Machine::holds` true.
    IncrementalInvariant,
    /// Nodes that the model declares symmetric behave alike.
    Symmetric,
    /// Symmetric nodes keep no list whose order depends on node ids, such as a `Vec` of their
    /// peers. A model without pinned counts that breaks this rule is searched without symmetry.
    UnorderedIds,
    /// Messages that the model drops as obsolete never have an effect again.
    Obsolete,
    /// The specification that a model refines is proved.
    ProvedSpecification,
    /// The abstractions of all steps give one meaning to each state, message and immutable symbol.
    OneMeaning,
    /// The axioms of a specification are true of the values that the steps use.
    TrueAxioms,
}

impl Rule {
    /// Advice on how to fix a protocol or a model that breaks this rule.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Deterministic => {
                "A result may depend only on the state and the input. Replace `HashMap` and \
                 `HashSet` by `BTreeMap` and `BTreeSet`, clocks and random numbers by timers, \
                 and move global variables into the state."
            }
            Self::Encodable => {
                "Datagrams and journals lose a field that has serde's `skip`, so remove that. They \
                 also store `Some(None)` and `Some(())` as `None`, so use an enum instead. The \
                 checker itself uses postcard, which cannot read `skip_serializing_if`, \
                 `flatten`, `tag` and `untagged`. Remove those too, or put their type into a \
                 field with `#[serde(with = \"quorate::machine::encoding::any_shape\")]`."
            }
            Self::Journaled => {
                "A deployed node restarts from its journal. Correct `Durable::changes_since` or \
                 `Durable::apply`, so that the changes, applied to the old durable state, give \
                 the new one."
            }
            Self::Distinguishable => {
                "The search would take two different states for one. Derive `PartialEq`, `Eq`, \
                 `PartialOrd`, `Ord` and `Hash` for this type, or make them read every field."
            }
            Self::IncrementalInvariant => {
                "A deployed node would stop here. Make `Machine::still_holds` agree with \
                 `Machine::holds`."
            }
            Self::Symmetric => {
                "Remove the nodes that differ from `.symmetric(..)`, or treat them alike: compare \
                 node ids only for equality, and keep them as `NodeId` or `NodeSet`."
            }
            Self::UnorderedIds => {
                "A list of node ids is in another order once the nodes are renamed. Keep the ids \
                 in a `NodeSet`, and make the list in the step that needs it."
            }
            Self::Obsolete => {
                "Narrow the conditions of `.drop_obsolete(..)`, so that this message is kept."
            }
            Self::ProvedSpecification => {
                "Refinement shows nothing unless the specification is safe. Fix the \
                 specification or its proof, until the command `prove` accepts them."
            }
            Self::OneMeaning => {
                "Let `state` and `message` depend only on their arguments and on the \
                 configuration, name a message's nodes by `from` and `to`, and give all nodes the \
                 same immutable symbols. If there are several instances, tell them apart by \
                 `Abstraction::instance`. List in `Abstraction::TRUSTED` what has to differ."
            }
            Self::TrueAxioms => {
                "The proof assumes each axiom, so it covers only code for which the axiom is true."
            }
        }
    }

    /// Creates the error that reports this rule as broken.
    pub fn broken(self, evidence: String) -> CheckError {
        CheckError::Broken {
            rule: self,
            evidence,
        }
    }
}

const AGAIN: &str = "Start all processes again: with --checkpoint DIR, the same commands resume.";

/// The reason why processes cannot search together. The `process` field of a variant holds the
/// number and the address of the process concerned.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum NetworkError {
    #[error("{process} cannot connect: {reason}. Check the list of hosts and --process.")]
    Setup { process: String, reason: String },
    #[error(
        "after {} s there is still no connection to {missing}. Start every process of the list.",
        .waited.as_secs()
    )]
    Absent { missing: String, waited: Duration },
    #[error("{process} has been silent for {} s. {AGAIN}", .waited.as_secs())]
    Silent { process: String, waited: Duration },
    #[error("{process} is lost: {reason}. {AGAIN}")]
    Closed { process: String, reason: String },
    #[error("{process} has ended: it was interrupted, or was given other checks. {AGAIN}")]
    Ended { process: String },
    #[error("{process} reports: {reason}")]
    Reported { process: String, reason: String },
}
