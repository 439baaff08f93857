//! The operations from which the scripts of clients are written.

/// The operations of one client, in order.
pub(crate) type Script = &'static [Op];

/// One operation of a [`Script`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    /// Begins a transaction that writes this value at every participant.
    Transact(&'static str),
}
