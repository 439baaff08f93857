//! Models with the *deployed settings*, those of `quorate serve`: [`Pbft::new`], with smaller
//! sizes.
//!
//! Clients call replicas, as they do in `quorate serve`. Signatures and proofs name their signers,
//! so that all of the verification code runs.
//!
//! With several requests, a model in which everything may happen is too large. So these models
//! begin after a scripted run ([`prefix`]), and withhold some inputs until the *fair suffix*: the
//! fair run without further faults that the checker starts from every reachable state. A fair
//! suffix runs the whole protocol, and must keep the safety properties too.
//!
//! - [`feature_combinations`] generates most of the models from a table of features and faults.
//! - [`requests`] has a client that chooses every field of its requests.
//! - [`idle_cluster`] has a replica that lags in a cluster without clients.
//! - [`state_transfer`] has a replica that fetches a deep tree, and a source that lies.
//! - [`properties`] and [`partitions`] have the properties.
//!
//! The models with these settings that begin with empty disks are built by [`super::clients`].

use quorate_protocols::consensus::pbft::{
    Call, Operation, Pbft, Request, RequestId, Signed, Sizes, Timeouts, Watermarks,
};

use super::safety::Model;
use super::{Replica, Symbolic, signed};
use crate::common::kv::RETRY;
use crate::common::prelude::*;

mod feature_combinations;
mod idle_cluster;
mod partitions;
mod prefix;
mod properties;
mod requests;
mod state_transfer;

pub(super) use feature_combinations::has_every_pair;

/// The `nodes` of a row include those that are no replicas.
type DeployedBounds<L = ()> = Bounds<Replica, Call, L>;

const N0: NodeId = NodeId(0);
const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

/// A sequence number that no run reaches.
const FUTURE: u64 = 1_000;

/// A node of a deployment with the given number of replicas, scaled down.
fn scaled(me: NodeId, replicas: usize) -> Replica {
    let watermarks = Watermarks {
        interval: 2,
        window: 4,
    };
    Pbft {
        batch_requests_max: 2,
        // Room for two puts with one-letter keys and values, in a batch and on a page of a state.
        batch_bytes_max: 4,
        page_bytes_max: 132,
        // A state takes several messages.
        transfer_bytes: 132,
        // Pages are short, so each firing of the resend timer is a timeout of their source.
        timeouts: Timeouts {
            fetch_ms: Timeouts::DEFAULT.resend_ms,
            ..Timeouts::DEFAULT
        },
        ..Pbft::new(me, Sizes::of(replicas), watermarks, Symbolic::Of(me))
    }
}

fn call(client: u64, serial: u64, operation: Operation) -> Call {
    Call {
        call_id: client * 6 + serial,
        request_id: RequestId::new(client, serial),
        operation,
    }
}

/// Marks `call` as made by a client that has seen a replica execute up to `sequence`. The request
/// can take effect only at a later sequence number.
fn since(sequence: u64, mut call: Call) -> Call {
    call.request_id.since = sequence;
    call
}

fn retry(call: &Call) -> Call {
    Call {
        call_id: call.call_id + RETRY,
        ..call.clone()
    }
}

fn put(key: &str, value: &str) -> Operation {
    Operation::Put {
        key: key.into(),
        value: value.into(),
    }
}

fn get(key: &str) -> Operation {
    Operation::Get { key: key.into() }
}

fn increment(key: &str) -> Operation {
    Operation::Increment {
        key: key.into(),
        by: 1,
    }
}

/// The request that a node signs for a call.
fn request(by: NodeId, call: &Call) -> Signed<Request> {
    let request = Request {
        request_id: call.request_id,
        operation: call.operation.clone(),
    };
    signed(by, request)
}

pub(super) fn add(suite: &mut Suite) {
    feature_combinations::add(suite);
    requests::add(suite);
    idle_cluster::add(suite);
    state_transfer::add(suite);
}
