//! The ways in which requests reach a member: Redis's protocol for clients, and HTTP for
//! monitoring.

pub mod admin;
pub(crate) mod connections;
pub mod redis;
mod stream;
