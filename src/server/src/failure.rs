//! The ways in which a command fails, on the client port and on the command line.

use std::fmt::Display;

use quorate_udp::CallError;

/// The reason why a command has no reply, or why its reply is no success.
///
/// On the client port it is an error that begins with the word which is given here. On the command
/// line it decides the exit status.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// `ERR`, status 2: the command is malformed or not supported. It has no effect.
    #[error("ERR {0}")]
    Invalid(String),
    /// `TRYAGAIN`, status 1: the command has no effect, and may succeed later or at another node.
    #[error("TRYAGAIN {0}")]
    Refused(String),
    /// `FAILED`, status 1: the command was executed, and its result is a failure.
    #[error("FAILED {0}")]
    Failed(String),
    /// `UNKNOWN`, status 3: the command may have taken effect, may do so later, or never.
    #[error("UNKNOWN {0}")]
    Unknown(String),
}

impl Failure {
    /// A [`Failure::Invalid`] with this text.
    pub fn invalid(reason: impl Display) -> Self {
        Self::Invalid(reason.to_string())
    }

    /// This failure of a command that only reads, and so has no effect, whatever became of it.
    pub(crate) fn of_read(self) -> Self {
        if let Self::Unknown(_) = self {
            return Self::Refused("the read has got no reply in time".into());
        }
        self
    }

    /// The text without its first word.
    pub fn reason(&self) -> &str {
        let (Self::Invalid(reason)
        | Self::Refused(reason)
        | Self::Failed(reason)
        | Self::Unknown(reason)) = self;
        reason
    }

    /// The exit status of a program that ends with this failure.
    pub fn status(&self) -> u8 {
        match self {
            Self::Refused(_) | Self::Failed(_) => 1,
            Self::Invalid(_) => 2,
            Self::Unknown(_) => 3,
        }
    }

    /// Reads an error of the client port. An unfamiliar one says nothing about the outcome.
    pub(crate) fn from_reply(error: &str) -> Self {
        match error.split_once(' ') {
            Some(("ERR" | "NOAUTH" | "WRONGPASS", reason)) => Self::Invalid(reason.into()),
            Some(("TRYAGAIN", reason)) => Self::Refused(reason.into()),
            Some(("FAILED", reason)) => Self::Failed(reason.into()),
            Some(("UNKNOWN", reason)) => Self::Unknown(reason.into()),
            _ => Self::Unknown(error.into()),
        }
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Refused | CallError::Busy | CallError::Stopped => {
                Self::Refused(error.to_string())
            }
            CallError::Unknown => Self::Unknown(error.to_string()),
        }
    }
}
