//! The operations from which the scripts of clients are written.

/// The operations of one client, in order.
pub(super) type Script = &'static [Op];

/// One operation of a [`Script`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Op {
    /// Transfers 1 from `x` to `y`.
    Transfer,
    /// Watches `x`.
    Watch,
    /// Transfers 1 from `x` to `y`, if the watched key is unchanged.
    TransferIfUnchanged,
    /// Sets `x` with a time to live.
    SetWithDeadline,
    /// Sets `lock` with a time to live at this real time, if that key is absent.
    LockAt(u64),
    /// Reads `x` and `y`, without a log entry.
    GetBoth,
    /// Reads `x` at this real time, without a log entry.
    GetAt(u64),
    /// Reads `x` at this real time, through the log.
    LoggedGetAt(u64),
}
