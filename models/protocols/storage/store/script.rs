//! The operations from which the scripts of clients are written.

/// The operations of one client, in order.
pub(super) type Script = &'static [Op];

/// One operation of a [`Script`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Op {
    /// Puts this value.
    Put(&'static str),
    /// Gets the value.
    Get,
    /// `Swap(expected, new)` is a compare-and-swap. `None` expects that the key has no value.
    Swap(Option<&'static str>, &'static str),
    /// Increments the value, under a new request id.
    Increment,
    /// Increments the value, without a request id.
    Add,
    /// Sends the previous command again, under the same request id.
    Retry,
    /// Deletes the value, under the request id of the previous command.
    DeleteWithSameId,
    /// Switches to a second key for the calls that follow. This makes no call.
    SwitchKey,
}
