//! The log entries of a user's state machine, and the replies to them.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::{self, Debug};

use serde::{Deserialize, Serialize};

use super::Packed;
use crate::consensus::raft::{Encoded, Index, StateMachine, Term};
use crate::values::bytes::Bytes;

/// An upper bound on the encoded size of an [`Instruction::Group`], besides its commands.
pub const GROUP_BYTES: usize = 50;

/// The content of a log entry, or a read.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Instruction<S: StateMachine> {
    /// A client's command.
    Command(Encoded<S::Command>),
    /// Converts the state to this version, unless it has that or a later one.
    Upgrade(u32),
    /// Executes these commands in order, until their replies exceed
    /// [`BATCH_REPLY_BYTES_MAX`](crate::values::kv::BATCH_REPLY_BYTES_MAX).
    Batch(Vec<Encoded<S::Command>>),
    /// A larger batch, whose reply tells its place in the log.
    Group {
        /// The commands, which are executed in order until their replies exceed
        /// [`GROUP_REPLY_BYTES`](crate::values::kv::GROUP_REPLY_BYTES).
        commands: Packed<Encoded<S::Command>>,
        /// If there is one, nothing is executed unless a leader of this term has logged the group.
        term: Option<Term>,
    },
}

/// The reply to an [`Instruction`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Applied<S: StateMachine> {
    /// The reply of the state machine.
    Reply(Encoded<S::Reply>),
    /// An upgrade or a membership change is complete.
    Done,
    /// The request id was already used for another command. See
    /// [`CONFLICT`](super::Application::CONFLICT).
    Conflict,
    /// See [`FORGOTTEN`](super::Application::FORGOTTEN).
    Forgotten,
    /// The command has no form for this version, which the state has. Nothing changed.
    OtherVersion(u32),
    /// The command was sent as a read, because it changes nothing in the state of the member that
    /// took it. In the leader's state it is not a read. Nothing changed, and the client may try
    /// again.
    NotARead,
    /// The command was a read, and has failed for this reason. Nothing changed.
    ReadFailed(String),
    /// The command was executed, but its reply cannot be encoded. The reason is left out, because
    /// sessions keep replies, and its text differs between builds.
    ReplyLost,
    /// A reply as a session keeps it, with the command that got it. No client gets this.
    Kept(Encoded<S::Command>, Box<Self>),
    /// The replies to the first commands of a batch. The other commands were not executed.
    Batch(Vec<Self>),
    /// The index of a group's entry, and the replies to its first commands.
    Group(Index, Packed<Self>),
    /// The caller required a certain term, but the command was logged in the term given here.
    /// Nothing changed.
    OtherTerm(Term),
}

impl<T> Encoded<T> {
    /// An upper bound on the size of this command in an [`Instruction`], in bytes.
    pub fn bytes(&self) -> usize {
        forms_bytes(&self.forms) + forms_bytes(&self.initial_states) + 40
    }
}

impl<S: StateMachine> Instruction<S> {
    pub(super) fn commands(&self) -> Vec<Encoded<S::Command>> {
        match self {
            Self::Command(command) => [command.clone()].into(),
            Self::Batch(commands) => commands.clone(),
            Self::Group { commands, .. } => commands.items().collect(),
            Self::Upgrade(_) => Vec::new(),
        }
    }
}

impl<S: StateMachine> Applied<S> {
    /// True if this is the reply to a command that has taken effect.
    pub(super) fn is_executed(&self) -> bool {
        matches!(self, Self::Reply(_) | Self::ReplyLost)
    }
}

impl<S: StateMachine> Debug for Instruction<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(command) => command.fmt(f),
            Self::Upgrade(version) => write!(f, "upgrade to version {version}"),
            Self::Batch(_) | Self::Group { term: None, .. } => self.commands().fmt(f),
            Self::Group {
                commands,
                term: Some(term),
            } => write!(f, "{commands:?} in term {}", term.0),
        }
    }
}

/// An upper bound on the encoded size of these versions with their bytes.
pub(super) fn forms_bytes(forms: &[(u32, Bytes)]) -> usize {
    forms.iter().map(|(_, bytes)| bytes.len() + 11).sum()
}
