//! The operations from which the scripts of clients are written.

/// The operations of one client, in order.
pub(crate) type Script = &'static [Op];

/// One operation of a [`Script`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    /// Puts this value.
    Put(&'static str),
    /// Gets the value.
    Get,
    /// Deletes the value.
    Delete,
}

/// The operations of one client in the worlds of request ids, in order.
pub(crate) type CommandScript = &'static [CommandOp];

/// One operation of a [`CommandScript`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandOp {
    /// Puts this value.
    Put(&'static str),
    /// Puts this value under a second key.
    PutOtherKey(&'static str),
    /// Gets the value.
    Get,
    /// Increments the value, under a new request id.
    Increment,
    /// Increments the value, without a request id.
    Add,
    /// Sends the previous command again, under the same request id.
    Retry,
    /// Deletes the value, under the request id of the previous command.
    DeleteWithSameId,
}
