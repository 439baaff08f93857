//! Adapters that present each store as a single register.
#![allow(clippy::wildcard_enum_match_arm, reason = "most events answer no call")]

use quorate_checker::picture::Picture;
use quorate_machine::{CallId, Machine, NodeId};
use quorate_storage::replace::Rebuild;
use quorate_storage::{causal, database, gossip, rebalance, register};
use quorate_values::clock::Vector;
use quorate_values::kv::{self, IntoReply, Operation};
use quorate_values::ring::Rack;
use serde::{Deserialize, Serialize};

use crate::workload;

pub(super) const KEY: &str = "x";
/// A put of this value stands for a delete, in the stores that collect tombstones.
pub(super) const DELETED: &str = "-";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Reply {
    Done,
    Got(Option<String>),
    Unknown,
}

/// A store that can be used as a single register.
pub(super) trait Replica: Rebuild {
    /// The store's call for a put of `value`, or for a get if `value` is `None`.
    fn call(&self, call_id: CallId, value: Option<String>) -> Self::Call;
    /// Translates an event of the store. Returns `None` for an event that no property needs.
    fn reply(event: Self::Event) -> Option<(CallId, Reply)>;
    /// The store's own picture of a node. `volatile` is `None` while the store does not run.
    fn picture(&self, durable: &Self::Durable, volatile: Option<&Self::Volatile>) -> Picture;
    /// Seeds a bug: drops some metadata from a rebuilt disk.
    fn forget(_: &mut Self::Durable) {}
    /// Seeds a bug: drops the votes and promises of a rebuilt disk.
    fn forget_vote(_: &mut Self::Durable) {}
    /// A proposal that n3 joins the ring. No two nodes make the same proposal.
    fn join(&self) -> Self::Call {
        unreachable!("this store has no ring")
    }
}

/// A store whose replicas converge.
pub(super) trait Convergent: Replica {
    /// The values on a disk, or `None` while the disk has updates to pass on or tombstones to
    /// remove.
    fn values(durable: &Self::Durable) -> Option<Vec<String>>;
}

/// A put of `value`, or a get if there is none.
fn put_or_get(value: Option<String>) -> Operation {
    let key = KEY.into();
    match value {
        Some(value) => Operation::Put { key, value },
        None => Operation::Get { key },
    }
}

/// Like [`put_or_get`], for a store in which [`DELETED`] stands for a delete.
fn write_or_get(value: Option<String>) -> Operation {
    if value.as_deref() == Some(DELETED) {
        Operation::Delete { key: KEY.into() }
    } else {
        put_or_get(value)
    }
}

/// The answer to a put or a get. A refusal counts as an unknown outcome.
fn answer<M: Machine<Event: IntoReply>>(event: M::Event) -> Option<(CallId, Reply)> {
    let (call_id, _) = M::answered(&event)?;
    let reply = match event.into_reply() {
        Some(kv::Reply::Done) => Reply::Done,
        Some(kv::Reply::Value(value)) => Reply::Got(value),
        Some(_) => return None,
        None => Reply::Unknown,
    };
    Some((call_id, reply))
}

impl Replica for register::Register {
    fn picture(&self, durable: &Self::Durable, volatile: Option<&Self::Volatile>) -> Picture {
        crate::register::picture::of_node(self, durable, volatile)
    }

    fn call(&self, call_id: CallId, value: Option<String>) -> Self::Call {
        workload::call(call_id, put_or_get(value), ())
    }

    fn reply(event: Self::Event) -> Option<(CallId, Reply)> {
        answer::<Self>(event)
    }
}

impl Replica for gossip::Gossip {
    fn picture(&self, durable: &Self::Durable, volatile: Option<&Self::Volatile>) -> Picture {
        crate::gossip::picture::of_node(durable, volatile)
    }

    fn call(&self, call_id: CallId, value: Option<String>) -> Self::Call {
        workload::call(call_id, write_or_get(value), gossip::Overwrites::Local)
    }

    fn reply(event: Self::Event) -> Option<(CallId, Reply)> {
        match event {
            gossip::Event::Done { call_id, .. } => Some((call_id, Reply::Done)),
            _ => None,
        }
    }
}

impl Convergent for gossip::Gossip {
    fn values(durable: &Self::Durable) -> Option<Vec<String>> {
        durable.cell(KEY).values().cloned().collect()
    }
}

impl Replica for causal::Causal {
    fn picture(&self, durable: &Self::Durable, volatile: Option<&Self::Volatile>) -> Picture {
        crate::causal::picture::of_node(self, durable, volatile)
    }

    fn call(&self, call_id: CallId, value: Option<String>) -> Self::Call {
        workload::call(call_id, put_or_get(value), Vector::new())
    }

    fn reply(event: Self::Event) -> Option<(CallId, Reply)> {
        match event {
            causal::Event::Done { call_id, .. } => Some((call_id, Reply::Done)),
            _ => None,
        }
    }

    fn forget(durable: &mut Self::Durable) {
        durable.known.retain(|_, _| !durable.stable.is_empty());
    }
}

impl Convergent for causal::Causal {
    fn values(durable: &Self::Durable) -> Option<Vec<String>> {
        let values = durable.store.values().map(|version| version.value.clone());
        durable.log.is_empty().then(|| values.collect())
    }
}

impl Replica for database::Database {
    fn picture(&self, durable: &Self::Durable, volatile: Option<&Self::Volatile>) -> Picture {
        crate::database::picture::of_node(self, durable, volatile)
    }

    fn call(&self, call_id: CallId, value: Option<String>) -> Self::Call {
        let now = 1;
        if self.conflicts == database::Conflicts::Agreement {
            let request_id = None;
            let context = database::CallContext::Agreed { now, request_id };
            return workload::call(call_id, put_or_get(value), context);
        }
        let context = database::CallContext::LastWriteWins {
            now,
            level: database::Level::Quorum,
        };
        workload::call(call_id, write_or_get(value), context)
    }

    fn reply(event: Self::Event) -> Option<(CallId, Reply)> {
        answer::<Self>(event)
    }
}

impl Convergent for database::Database {
    fn values(durable: &Self::Durable) -> Option<Vec<String>> {
        let cell = durable.table.cell(KEY);
        (!cell.is_tombstone()).then(|| cell.values())
    }
}

impl Replica for rebalance::Rebalance {
    fn picture(&self, durable: &Self::Durable, volatile: Option<&Self::Volatile>) -> Picture {
        crate::rebalance::picture::of_node(self, durable, volatile, &[KEY.into()].into())
    }

    fn call(&self, call_id: CallId, value: Option<String>) -> Self::Call {
        rebalance::Call::Database(self.database.call(call_id, value))
    }

    fn reply(event: Self::Event) -> Option<(CallId, Reply)> {
        match event {
            rebalance::Event::Database(event) => database::Database::reply(event),
            _ => None,
        }
    }

    fn forget_vote(durable: &mut Self::Durable) {
        durable.vote = rebalance::Vote::default();
    }

    fn join(&self) -> Self::Call {
        let proposal = rebalance::Proposal::Join {
            node: NodeId(3),
            rack: Rack(self.database.me.0 + 1),
            virtual_nodes: 1,
        };
        rebalance::Call::Change {
            call_id: 0,
            proposal,
        }
    }
}

impl Convergent for rebalance::Rebalance {
    fn values(durable: &Self::Durable) -> Option<Vec<String>> {
        database::Database::values(&durable.database).filter(|_| durable.database.hints.is_empty())
    }
}
