//! The protocols that store data, and how a client writes to each.

use std::io;

use crate::common::redis::Redis;
use crate::common::{key, value};

/// The name of a user's protocol.
pub(crate) const OWN: &str = "own";
/// The name of a user's state machine on Raft.
pub(crate) const OWN_STATE: &str = "own_state";

/// A protocol, as the benchmark runs it.
#[derive(Clone, Copy)]
pub(crate) struct Store {
    pub(crate) name: &'static str,
    /// The words after `quorate init --protocol`.
    pub(crate) protocol: &'static str,
    pub(crate) node_count: u16,
    /// The command that writes, with the placeholders `KEY` and `VALUE`.
    write: &'static str,
    /// The default sizes, in keys or past client requests.
    pub(crate) sizes: [u32; 2],
    /// The most clients that the protocol can serve at once.
    pub(crate) clients_max: usize,
    /// The length of the values.
    pub(crate) value_bytes: usize,
}

const SET: &str = "SET KEY VALUE";
const PUT: &str = "CALL Put KEY VALUE";
const BEGIN: &str = r#"CALL Begin {"1":{"KEY":"VALUE"},"2":{"KEY":"VALUE"}}"#;

pub(crate) const STORES: &[Store] = &[
    Store::new("raft", SET),
    Store {
        node_count: 4,
        ..Store::new("pbft", SET)
    },
    Store::new("quorum_register", SET),
    Store::new("gossip", SET),
    Store::new("causal", PUT),
    Store {
        protocol: "database --set writes=last-write-wins",
        ..Store::new("database", SET)
    },
    Store {
        protocol: "database --set writes=agreed",
        ..Store::new("agreed", SET)
    },
    Store::new("cache", PUT),
    Store::new("batch", "CALL Append VALUE"),
    Store::new("strong_store", PUT),
    Store::new("vsr", PUT),
    Store::new("merkle_sync", PUT),
    Store::new("two_phase_commit", BEGIN),
    Store::new("paxos_commit", BEGIN),
    Store::new("cap_store", PUT),
    Store::new("raft_paper", "CALL Set x 1"),
    Store::new(OWN, PUT),
    Store::new(OWN_STATE, PUT),
    // The algorithms below send all that they hold, so they reach only small sizes.
    Store {
        sizes: [100, 1_000],
        ..Store::new("cap_available", PUT)
    },
    Store {
        sizes: [100, 1_000],
        ..Store::new("epidemics_paper", "CALL Update KEY VALUE")
    },
    Store {
        node_count: 4,
        sizes: [10, 40],
        clients_max: 1,
        ..Store::new("pbft_paper", "CALL Add 1")
    },
];

impl Store {
    const fn new(name: &'static str, write: &'static str) -> Self {
        Self {
            name,
            protocol: name,
            node_count: 3,
            write,
            sizes: [1_000, 100_000],
            clients_max: usize::MAX,
            value_bytes: 100,
        }
    }

    /// True if the benchmark's own executable serves the protocol, and `quorate` does not.
    pub(crate) fn is_own(&self) -> bool {
        [OWN, OWN_STATE].contains(&self.name)
    }

    /// Writes a value to the key with this number.
    pub(crate) fn write(&self, redis: &mut Redis, number: u32) -> io::Result<()> {
        let with_key = self.write.replace("KEY", &key(number));
        let command = with_key.replace("VALUE", &value(self.value_bytes));
        redis.ask(&command.split(' ').collect::<Vec<_>>()).map(drop)
    }
}
