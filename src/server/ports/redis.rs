//! Redis's protocol: its encoding, the port at which a member serves it, and a client's connection.

pub(crate) mod listener;
pub mod remote;
pub mod resp;
