//! The limits of datagrams and of their senders, and the reasons to drop one.

/// Members have ids below this. Only gossip and membership have members beyond it.
pub const MEMBERS_MAX: u64 = 64;

/// The longest datagram, in bytes.
pub const DATAGRAM_BYTES_MAX: usize = 1200;
/// Bytes of a frame around its payload.
pub const FRAME_BYTES: usize = HEADER_BYTES + CHECKSUM_BYTES;
const HEADER_BYTES: usize = 34;
pub(super) const CHECKSUM_BYTES: usize = 4;

/// The reason why a datagram was dropped. It changed nothing but a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
pub enum Refusal {
    /// Shorter than an empty frame.
    #[error("too short")]
    TooShort,
    /// Longer than any frame, or expanding to more than any message.
    #[error("too long")]
    TooLong,
    /// Not a datagram of quorate.
    #[error("no frame of ours")]
    WrongMagic,
    /// Another version of the frame.
    #[error("another version")]
    WrongVersion,
    /// Wrong checksum.
    #[error("damaged")]
    Damaged,
    /// Sent to another cluster.
    #[error("another cluster")]
    WrongCluster,
    /// Sent by a node with another protocol, other members or other quorum sizes.
    #[error("another protocol, other members or other quorum sizes")]
    WrongParameters,
    /// Sent to another node.
    #[error("for another node")]
    NotForUs,
    /// Not a message of the protocol.
    #[error("undecodable")]
    Undecodable,
    /// Bytes after the message.
    #[error("trailing bytes")]
    Trailing,
    /// Not the canonical encoding of its message.
    #[error("not canonical")]
    NotCanonical,
    /// Sent by a node that is not a member.
    #[error("an unknown sender")]
    UnknownSender,
    /// Sent in a member's name, from an address that is not that member's.
    #[error("a member's number from another address")]
    WrongAddress,
    /// Not a part of a message, or in conflict with another part.
    #[error("an invalid part")]
    WrongPart,
    /// Not protected, while this node takes protected datagrams alone.
    #[error("not protected, as of a member that is --insecure")]
    Unprotected,
    /// Protected by keys, while this node has none.
    #[error("protected by keys, and this node has no sessions")]
    Protected,
    /// Of a session that is over or never began. Its sender will open another.
    #[error("an unknown session")]
    NoSession,
    /// Not authentic: sent by someone else, or changed on the way.
    #[error("not authentic")]
    Forged,
    /// Received before.
    #[error("repeated")]
    Repeated,
    /// One of too many new sessions.
    #[error("too many new sessions")]
    TooMany,
    /// Of a member whose journal the [`super::roster`] has not admitted.
    #[error("a journal that is not admitted")]
    NotAdmitted,
}

impl Refusal {
    /// All reasons, in the order of their discriminants.
    pub const ALL: [Self; 21] = [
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
        Self::WrongAddress,
        Self::WrongPart,
        Self::Unprotected,
        Self::Protected,
        Self::NoSession,
        Self::Forged,
        Self::Repeated,
        Self::TooMany,
        Self::NotAdmitted,
    ];
}

pub(super) fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], Refusal> {
    let (chunk, rest) = bytes.split_first_chunk().ok_or(Refusal::TooShort)?;
    *bytes = rest;
    Ok(*chunk)
}
