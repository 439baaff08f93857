//! The deployed runtime: its formats, its clients, and clusters of real processes.
#![allow(
    clippy::wildcard_enum_match_arm,
    clippy::large_stack_arrays,
    reason = "a test panics at what it does not expect, and says so at length"
)]

mod blocking;
mod caller;
mod causal;
mod clocks;
mod coins;
mod commands;
mod connections;
mod counters;
mod database;
mod deadlines;
mod every_protocol;
mod formats;
mod fuzz;
mod growth;
mod hot_keys;
mod invariants;
mod journal;
mod keyspace;
mod levels;
mod limits;
mod logs;
mod members;
mod memory;
mod metrics;
mod moving;
mod nemesis;
mod node;
mod observed;
mod operations;
mod own_protocol;
mod own_state;
mod pbft;
mod placement;
#[path = "../udp-adapter/plain.rs"]
mod plain;
mod privacy;
mod raft;
mod readiness;
mod recording;
mod redis_listener;
mod refusals;
mod register;
mod request_ids;
mod requests;
mod resp;
mod salvage;
mod served;
mod starting;
mod status;
mod stopping;
mod timeouts;
mod tls;

use std::sync::atomic::{AtomicBool, Ordering};

use quorate_machine::NodeId;
use quorate_protocols::storage::register::{Message, Operation, Tag, Version};
use quorate_runtime::Identity;

/// The identity of `node` in cluster 7.
fn identity(node: u64) -> Identity {
    Identity {
        cluster: 7,
        protocol: "register/1".into(),
        parameters_digest: 0x0403_0201,
        revisions: 0..=0,
        node: NodeId(node),
    }
}

fn version(number: u64, writer: u64, value: &str) -> Version {
    let writer = Some(NodeId(writer));
    Version {
        tag: Tag { number, writer },
        value: Some(value.into()),
    }
}

fn store(number: u64, key: &str, value: &str) -> Message {
    Message::Store {
        operation: Operation {
            incarnation: 1,
            number,
        },
        key: key.into(),
        version: version(number + 1, 70_000, value),
    }
}

/// Sets a flag when it is dropped, so that a test's threads stop even if the test fails.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
