//! The operations from which the scripts of clients are written.

/// The operations of one client, in order.
pub(super) type Script = &'static [Op];

/// One operation of a [`Script`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Op {
    /// Puts this value, overwriting the node's current values.
    Put(&'static str),
    /// Puts this value, overwriting nothing.
    BlindPut(&'static str),
    /// Puts this value under a key of the same name.
    PutOwnKey(&'static str),
    /// Gets the values.
    Get,
    /// Deletes the node's current values.
    Delete,
}
