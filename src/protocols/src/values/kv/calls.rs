//! The translation of a client's operations into a store's own `Call`s.
//!
//! Each store has `Call`s that suit its protocol, while all clients speak of an [`Operation`]. A
//! store translates once, beside those types. Its replies come from
//! [`Calls::answer`](quorate_machine::protocol::Calls::answer).

use quorate_machine::CallId;

use super::Operation;

/// The `Call`s of a store that executes key-value operations, or some of them.
///
/// The shortest example is the `Call` of `crate::storage::quorum_register`.
pub trait FromOperation: Sized {
    /// Everything else that the client puts into a `Call`, such as a request id or a session token.
    type Context;

    /// The `Call` that executes an operation. Returns `None` if the store cannot execute it.
    fn from_operation(
        call_id: CallId,
        operation: Operation,
        context: Self::Context,
    ) -> Option<Self>;
}
