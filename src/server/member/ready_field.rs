//! The field `ready` in the reply to `INFO`, which a member writes and an operator's tools read.

use std::fmt;

/// A member's statement about its ability to serve a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadyField<'a> {
    /// The member would serve a command.
    Yes,
    /// Nothing is known against the member, but the server cannot tell
    /// [which members its machine needs](crate::served::Health::KNOWS_ITS_QUORUMS).
    Unknown,
    /// The member is not ready, for this reason.
    No(&'a str),
}

impl<'a> ReadyField<'a> {
    /// Reads the value of the field. Any text but the two code words is a reason.
    pub(crate) fn parse(text: &'a str) -> Self {
        match text {
            "yes" => Self::Yes,
            "unknown" => Self::Unknown,
            reason => Self::No(reason),
        }
    }
}

impl fmt::Display for ReadyField<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Yes => "yes",
            Self::Unknown => "unknown",
            Self::No(reason) => reason,
        })
    }
}
