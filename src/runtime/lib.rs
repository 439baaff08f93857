//! Runs any [`Machine`] as a process: UDP between members, a journal on disk, Redis's protocol for clients.
//!
//! A machine decides what a node sends and when. This crate decodes, steps, persists and sends, and
//! adds nothing to the protocol: the machine is the same code that the models check, though with
//! other settings. `README.md` beside this file has the reading order and the guarantees.

#![cfg_attr(
    not(feature = "built-in"),
    allow(unused, reason = "of the built-in protocols")
)]

pub mod admin;
pub mod backup;
pub mod blocking;
pub mod bulk;
#[cfg(feature = "built-in")]
pub mod caller;
pub mod channel;
pub mod cli;
pub mod clock;
pub mod compress;
pub mod configuration;
pub mod connections;
mod datagram;
#[cfg(feature = "built-in")]
pub mod demo;
pub mod event_loop;
#[cfg(feature = "built-in")]
pub mod export;
mod files;
pub mod flush;
mod imported;
pub mod init;
pub mod journal;
pub mod keys;
pub mod local_cluster;
pub mod log;
pub mod loopback;
#[cfg(feature = "built-in")]
pub mod maelstrom;
pub mod member;
pub mod metrics;
pub mod node;
pub mod operator;
pub mod parts;
mod projection;
pub mod recording;
pub mod redis_listener;
pub mod registry;
mod reload;
pub mod remote;
pub mod replace;
pub mod requests;
pub mod resp;
pub mod roster;
#[cfg(feature = "built-in")]
pub mod salvage;
pub mod serve;
pub mod served;
pub mod transport;
pub mod wire;

use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::Serialize;

#[cfg(doc)]
use quorate_machine::Machine;
use quorate_machine::NodeId;

/// The labels of a process's datagrams and journal. Whatever carries other labels is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster id from the settings.
    pub cluster: u64,
    /// The protocol and the version of its encoding, such as `register/1`.
    pub protocol: String,
    /// CRC-32 of the protocol and of the parameters on which all members must agree.
    pub parameters_digest: u32,
    /// The revision of the messages alone: see [`served::Served::REVISION`].
    pub revision: u32,
    /// The node's id.
    pub node: NodeId,
}

impl Identity {
    /// The digest that datagrams carry.
    fn wire_digest(&self) -> u32 {
        self.parameters_digest ^ self.revision
    }

    /// The identity of `node` in a cluster.
    ///
    /// `parameters` is everything on which all members must agree beside the protocol: the members, the
    /// quorum sizes. A node with others would count replies that mean something else. So its datagrams are
    /// dropped, and a journal written under others is refused.
    pub fn new(cluster: u64, protocol: &str, parameters: &impl Serialize, node: NodeId) -> Self {
        let agreed = postcard::to_stdvec(&(protocol, parameters))
            .expect("plain data in memory always has an encoding");
        Self {
            cluster,
            protocol: protocol.into(),
            parameters_digest: crc32fast::hash(&agreed),
            revision: 0,
            node,
        }
    }
}

/// A random number from the operating system.
fn random() -> std::io::Result<u64> {
    getrandom::u64().map_err(|error| std::io::Error::other(format!("no random numbers: {error}")))
}

/// Locks a mutex even if a thread panicked while it held the lock: for data without invariants.
fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
