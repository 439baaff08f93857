//! Adapters that present each store as a single register.
#![allow(clippy::wildcard_enum_match_arm, reason = "most events answer no call")]

use quorate_checker::picture::Picture;
use quorate_machine::{CallId, NodeId};
use quorate_storage::replace::Rebuild;
use quorate_storage::{causal, database, gossip, rebalance, register, store};
use quorate_values::clock::Vector;
use quorate_values::kv::{self, Operation};
use quorate_values::ring::Rack;
use serde::{Deserialize, Serialize};

pub(super) const KEY: &str = "x";
/// An id that no call has.
const NO_CALL: CallId = 100;
/// A put of this value stands for a delete, in the stores that collect tombstones.
pub(super) const DELETED: &str = "-";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Reply {
    Done,
    Got(Option<String>),
    Unknown,
    /// The node leads this term. This event answers no call.
    Elected(u64),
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

impl Replica for register::Register {
    fn picture(&self, durable: &Self::Durable, volatile: Option<&Self::Volatile>) -> Picture {
        crate::register::picture::of_node(self, durable, volatile)
    }

    fn call(&self, call_id: CallId, value: Option<String>) -> Self::Call {
        match (KEY.into(), value) {
            (key, Some(value)) => register::Call::Put {
                call_id,
                key,
                value,
            },
            (key, None) => register::Call::Get { call_id, key },
        }
    }

    fn reply(event: Self::Event) -> Option<(CallId, Reply)> {
        Some(match event {
            register::Event::Done { call_id } => (call_id, Reply::Done),
            register::Event::Got { call_id, value } => (call_id, Reply::Got(value)),
            register::Event::Refused { call_id, .. } => (call_id, Reply::Unknown),
        })
    }
}

impl Replica for store::Store {
    fn picture(&self, durable: &Self::Durable, volatile: Option<&Self::Volatile>) -> Picture {
        crate::store::picture::of_node(durable, volatile)
    }

    fn forget(durable: &mut Self::Durable) {
        durable.term.0 = 0;
    }

    fn forget_vote(durable: &mut Self::Durable) {
        durable.vote = None;
    }

    fn call(&self, call_id: CallId, value: Option<String>) -> Self::Call {
        match (KEY.into(), value) {
            (key, Some(value)) => store::Call::Put {
                call_id,
                key,
                value,
            },
            (key, None) => store::Call::Get { call_id, key },
        }
    }

    fn reply(event: Self::Event) -> Option<(CallId, Reply)> {
        use store::Event::{Done, Elected, Got, Refused, Unknown};
        Some(match event {
            Elected { term } => (NO_CALL, Reply::Elected(term.0)),
            Done { call_id } => (call_id, Reply::Done),
            Got { call_id, value } => (call_id, Reply::Got(value)),
            Refused { call_id, .. } | Unknown { call_id } => (call_id, Reply::Unknown),
            _ => return None,
        })
    }
}

impl Replica for gossip::Gossip {
    fn picture(&self, durable: &Self::Durable, volatile: Option<&Self::Volatile>) -> Picture {
        crate::gossip::picture::of_node(durable, volatile)
    }

    fn call(&self, call_id: CallId, value: Option<String>) -> Self::Call {
        let key = KEY.into();
        let overwrites = gossip::Overwrites::Local;
        match value {
            Some(value) if value == DELETED => gossip::Call::Delete {
                call_id,
                key,
                overwrites,
            },
            Some(value) => gossip::Call::Put {
                call_id,
                key,
                value,
                overwrites,
            },
            None => gossip::Call::Get { call_id, key },
        }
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
        let key = KEY.into();
        let token = Vector::new();
        match value {
            Some(value) => causal::Call::Put {
                call_id,
                token,
                key,
                value,
            },
            None => causal::Call::Get {
                call_id,
                token,
                key,
            },
        }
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
        use database::Call::{Read, Transact, Write};
        let key = String::from(KEY);
        let now = 1;
        let level = database::Level::Quorum;
        let token = database::Token::default();
        match (value, self.conflicts == database::Conflicts::Agreement) {
            (None, false) => Read {
                call_id,
                key,
                level,
                token,
            },
            (value, false) => Write {
                call_id,
                now,
                writes: vec![(key, value.filter(|it| it != DELETED))],
                level,
                token,
            },
            (value, true) => Transact {
                call_id,
                now,
                request_id: None,
                operation: match value {
                    Some(value) => Operation::Put { key, value },
                    None => Operation::Get { key },
                },
            },
        }
    }

    fn reply(event: Self::Event) -> Option<(CallId, Reply)> {
        use database::Event::{Failed, Read, Refused, Replied, Wrote};
        Some(match event {
            Wrote { call_id, .. }
            | Replied {
                call_id,
                reply: kv::Reply::Done,
            } => (call_id, Reply::Done),
            Read {
                call_id, values, ..
            } => (call_id, Reply::Got(values.first().cloned())),
            Replied {
                call_id,
                reply: kv::Reply::Value(value),
            } => (call_id, Reply::Got(value)),
            Refused { call_id, .. } | Failed { call_id, .. } => (call_id, Reply::Unknown),
            Replied { .. } => return None,
        })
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
