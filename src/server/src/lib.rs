//! Serves quorate's protocols as processes, so that a real client can try each of them. The server
//! uses only the public interface of the adapter, [`quorate_udp`], with QUIC as its transport.
//! It needs Unix, and is tested only on Linux.
//!
//! ```text
//! quorate init cluster --protocol raft
//! quorate serve --config cluster/n0.toml     # and n1.toml and n2.toml
//! redis-cli -p 6379 set greeting hello
//! quorate call Get greeting --config cluster/n0.toml
//! quorate status --config cluster/n0.toml
//! ```
//!
//! A program describes each of its protocols as a [`Service`], and passes them to
//! [`command::main`]. [`config`] describes a node's files. A [`RaftNode`] is a node inside your own
//! program, without a client port.
//!
//! The book's page "The client port" (`src/book/operations/clients.md`) lists the commands that
//! clients can send, and the limits. The first word of an error tells whether the command took
//! effect: see [`Failure`].

#[cfg(feature = "built-in")]
pub mod built_in;
mod call_parser;
pub mod client;
pub mod command;
pub mod config;
mod failure;
mod members;
mod memory_estimate;
mod metrics;
mod node;
mod pipeline;
mod port;
mod quota;
pub mod raft;
mod raft_error;
mod raft_node;
pub mod resp;
mod roster_file;
mod sequenced;
pub mod service;
pub mod state_machine;

pub use call_parser::Words;
pub use failure::Failure;
pub use quorate_roster::MemberError;
pub use raft_error::RaftError;
pub use raft_node::{Commands, Followers, OpenError, Position, RaftNode, Replies, Role, Status};
pub use service::{Served, Service};
