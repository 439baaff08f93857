//! Redis's protocol: its encoding, the port at which a member serves it, and a client's connection.

// Public only so that the tests of this repository can read its limits.
#[doc(hidden)]
pub mod listener;
pub mod remote;
pub mod resp;
