//! The reasons to drop a datagram.

/// The reason why a datagram was dropped. A dropped datagram changes nothing but a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
pub enum Refusal {
    /// The datagram is shorter than a header, or shorter than a length in it says.
    #[error("too short")]
    TooShort,
    /// The datagram exceeds the maximum size, or its message would exceed the size limit.
    #[error("too long")]
    TooLong,
    /// The datagram is neither a plain one nor the beginning of a member's handshake.
    #[error("not from quorate")]
    WrongMagic,
    /// Sent by a version of quorate that has no wire version or no revision of the protocol's
    /// messages in common with this one.
    #[error("sent by another version of quorate or of the protocol, with no format in common")]
    WrongVersion,
    /// The checksum is wrong.
    #[error("damaged")]
    Damaged,
    /// The datagram carries another cluster id.
    #[error("another cluster")]
    WrongCluster,
    /// Sent by a node that differs in a setting on which all members must agree.
    #[error("another protocol, or other members, quorums, writes, replication factor or racks")]
    WrongParameters,
    /// Sent to another node, perhaps to one that had this address before.
    #[error("for another node")]
    NotForUs,
    /// The payload does not decode as a message of the protocol.
    #[error("undecodable")]
    Undecodable,
    /// Extra bytes follow the encoded message.
    #[error("trailing bytes")]
    Trailing,
    /// The payload decodes, but is not the canonical encoding of its message.
    #[error("not canonical")]
    NotCanonical,
    /// Sent by a node that is not a member, or whose public key is unknown.
    #[error("an unknown sender")]
    UnknownSender,
    /// Sent by a process that another one with the same key has replaced, while that one runs.
    #[error("two processes run with one member's key: stop one of them")]
    Duplicate,
    /// Sent by a node without keys to a node with keys.
    #[error("not protected: its sender runs without keys")]
    Unprotected,
    /// Sent by a node with keys to a node without keys.
    #[error("protected by keys, and this node runs without keys")]
    Protected,
    /// The packet belongs to no open session. Its sender will open a new session.
    #[error("an unknown session")]
    NoSession,
    /// The packet was forged, was modified in transit, or is a duplicate.
    #[error("not authentic, or repeated")]
    Forged,
    /// A handshake was begun or answered with a key that is not the member's, or the other side has
    /// a wrong public key for this node.
    #[error("a key that is not the member's")]
    WrongKey,
    /// The datagram starts a handshake, and its member has begun too many lately.
    #[error("too many new sessions")]
    TooMany,
    /// Sent by a member whose journal the [`Roster`](crate::net::Roster) has not admitted.
    #[error("a journal that is not admitted")]
    NotAdmitted,
}

impl Refusal {
    /// All reasons, in the order of their discriminants.
    pub const ALL: [Self; 20] = [
        Self::TooShort,
        Self::TooLong,
        Self::WrongMagic,
        Self::WrongVersion,
        Self::Damaged,
        Self::WrongCluster,
        Self::WrongParameters,
        Self::NotForUs,
        Self::Undecodable,
        Self::Trailing,
        Self::NotCanonical,
        Self::UnknownSender,
        Self::Duplicate,
        Self::Unprotected,
        Self::Protected,
        Self::NoSession,
        Self::Forged,
        Self::WrongKey,
        Self::TooMany,
        Self::NotAdmitted,
    ];
}
