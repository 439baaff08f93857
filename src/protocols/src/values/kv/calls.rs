//! The translation between a client's operations and a store's own `Call`s and events.
//!
//! Each store has `Call`s and events that suit its protocol, while all clients speak of an
//! [`Operation`] and its [`Reply`]. A store translates between the two once, beside those types.
//! The server and the simulation use that translation, and so do some models, so the checks can
//! find a bug in it.
//!
//! Gossip and the cache have no [`IntoReply`]. Their simulations check the siblings or the age of a
//! value, which a `Reply` cannot hold.

use quorate_machine::CallId;

use super::{Operation, Reply};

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

/// The events of a store, some of which reply to operations.
///
/// [`Machine::answered`](quorate_machine::Machine::answered) tells which client request an event
/// ends, and whether it has a reply. This trait takes that reply out. The reason for a refusal
/// stays in the event, because each store has reasons of its own.
pub trait IntoReply<R = Reply> {
    /// The reply to an operation. Returns `None` for a refusal, for an unknown outcome, and for an
    /// event that answers no operation.
    fn into_reply(self) -> Option<R>;
}
