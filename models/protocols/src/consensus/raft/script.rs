//! The operations from which the scripts of clients are written.

/// The operations of one client, in order.
pub(super) type Script = &'static [Op];

/// One operation of a [`Script`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Op {
    /// Puts this value.
    Put(&'static str),
    /// Reads the value, without appending an entry to the log.
    Get,
    /// Increments the value, under a new request id.
    Increment,
    /// Sends the previous command again, under the same request id.
    Retry,
    /// Gives the next command the request id of the previous command. This makes no call.
    ReuseRequestId,
    /// Sets `RequestId::since` for the commands that follow. This makes no call.
    Since(u64),
}
