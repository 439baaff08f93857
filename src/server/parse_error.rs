//! The errors in a text that a user or a client gave.

/// The reason why an argument of the command line, or of a client's command, was not understood.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ParseError {
    /// The text is not a duration.
    #[error("use a number of seconds, such as 5 or 0.5")]
    Seconds,
    /// No protocol has this name.
    #[error("unknown protocol `{name}`: choose one of {}", .known.join(", "))]
    Protocol {
        /// The name that was given.
        name: String,
        /// The protocols that this program serves.
        known: Vec<&'static str>,
    },
    /// The text is not a session token.
    #[error("that is no session of this cluster of {protocol}: give what SESSION printed")]
    Session {
        /// The name of the served machine.
        protocol: &'static str,
    },
    /// The protocol has no sessions that a client could take to another member.
    #[error(
        "this cluster has no sessions: only causal has them; to read your own writes from \
         database, read and write at QUORUM; to repeat a command safely, use REQUESTID and ONCE"
    )]
    NoSessions,
    /// The text is not a request id.
    #[error("that is no request id: give what REQUESTID printed")]
    RequestId,
    /// The text is not a call of a protocol of your own.
    #[error("that is no call ({reason}): give the name of a call and its fields, or JSON")]
    Call {
        /// The message of the JSON parser.
        reason: String,
    },
    /// The protocol offers no choice of consistency.
    #[error("{protocol} has only one consistency level")]
    FixedConsistency {
        /// The name of the served machine.
        protocol: &'static str,
    },
    /// The protocol has no such consistency level.
    #[error("{reason}")]
    Consistency {
        /// The protocol's explanation, which lists its levels.
        reason: String,
    },
}
