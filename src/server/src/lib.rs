//! Serves quorate's protocols as processes, so that a real client can try each of them. The server
//! uses only the public interface of the adapter, [`quorate_udp`], with QUIC as its transport.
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
//! [`command::main`]. [`config`] describes a node's files.
//!
//! # The client port
//!
//! Clients speak version 2 of Redis's protocol, without inline commands.
//!
//! | command | reply |
//! |---|---|
//! | `PING`, `AUTH password` | as in Redis |
//! | `CALL word ...` | the protocol's reply as JSON. [`Words`] describes the syntax |
//! | `GET key`, `SET key value`, `DEL key`, `INCR key` | as in Redis, if the protocol has the command |
//! | `NODE`, `STATUS`, `MEMBER ...` | these serve the commands of the program |
//!
//! `INCRBY key 1` counts as `INCR key`, because redis-py sends that. Any other command or option is
//! an error. The first word of an error tells whether the command took effect: see [`Failure`]. A
//! connection that breaks before the reply leaves the outcome unknown.
//!
//! The commands of one connection are executed one after another. Keys and values must be UTF-8,
//! and a request has at most 2 MiB. The port is **not encrypted**. It needs a password unless it
//! listens on loopback, and whoever may use it may also add and remove members.

#[cfg(feature = "built-in")]
pub mod built_in;
mod call_parser;
pub mod client;
pub mod command;
pub mod config;
mod failure;
pub mod key_value;
mod metrics;
mod node;
mod port;
pub mod raft;
pub mod resp;
mod roster;
pub mod service;
pub mod state_machine;

pub use call_parser::Words;
pub use failure::Failure;
pub use service::{Served, Service};
