//! The operations from which the scripts of clients are written.

/// The operations of one client, in order.
pub(crate) type Script = &'static [Op];

/// One operation of a [`Script`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    /// Writes this value.
    Write(&'static str),
    /// Writes this value under the keys `x` and `y`, in one batch.
    WriteBothKeys(&'static str),
    /// Reads the value.
    Read,
    /// Deletes the value.
    Delete,
    /// Makes the node suspect this many replicas, counted from n0.
    SuspectFirst(usize),
    /// Sets the client's clock back to 1. This makes no client request.
    SetClockBack,
}

/// The operations of one client in the models of request ids, in order.
pub(crate) type CommandScript = &'static [CommandOp];

/// One operation of a [`CommandScript`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommandOp {
    /// Increments the value, under a new request id.
    Increment,
    /// Increments the value, without a request id.
    BareIncrement,
    /// Sends the latest increment again, under the same request id.
    Retry,
    /// Deletes the value, under the request id of the previous command.
    DeleteWithSameId,
    /// Increments the value, under the request id of another client.
    IncrementAsOtherClient,
    /// Deletes the value, under the request id of another client.
    DeleteAsOtherClient,
    /// Gets the value, without a request id.
    Get,
    /// Sets the client's clock back to 1. This makes no client request.
    SetClockBack,
}

/// The operations of one client in the models of transactions, in order.
pub(crate) type TransactionScript = &'static [TransactionOp];

/// One operation of a [`TransactionScript`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionOp {
    /// Sets this value in a transaction, if the key has no value.
    SetIfAbsent(&'static str),
    /// Reads the value in a transaction.
    SerialRead,
}
