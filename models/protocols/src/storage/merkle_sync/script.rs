//! The operations from which the scripts of clients are written.

/// The operations of one client, in order.
pub(super) type Script = &'static [Op];

/// One operation of a [`Script`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Op {
    /// `Put(key, value)` puts the value under the key.
    Put(&'static str, &'static str),
    /// Deletes this key.
    Delete(&'static str),
}
