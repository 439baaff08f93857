//! The ways in which requests reach a member: Redis's protocol for clients, HTTP for monitoring,
//! and the messages of Jepsen's Maelstrom.

pub mod admin;
pub(crate) mod connections;
#[cfg(feature = "built-in")]
pub mod maelstrom;
pub mod redis;
mod stream;
