//! Redis's protocol: its encoding, the port at which a member serves it, that port in a simulation,
//! and a client's connection.

pub(crate) mod listener;
pub mod remote;
pub mod resp;
pub mod simulated;
