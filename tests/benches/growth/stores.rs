//! The protocols that store data, and how a client writes to each.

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
    pub(crate) member_count: usize,
    /// The command that writes, with the placeholders `KEY` and `VALUE`.
    write: &'static str,
    /// The default sizes, in keys or past calls.
    pub(crate) sizes: [u32; 2],
    /// The most clients that the protocol can serve at once.
    pub(crate) clients_max: u32,
}

const SET: &str = "SET KEY VALUE";
const PUT: &str = "CALL Put KEY VALUE";
const BEGIN: &str = r#"CALL Begin {"1":{"KEY":"VALUE"},"2":{"KEY":"VALUE"}}"#;

pub(crate) const STORES: &[Store] = &[
    Store::new("raft", SET),
    Store {
        member_count: 4,
        ..Store::new("pbft", SET)
    },
    Store::new("register", SET),
    Store::new("gossip", SET),
    Store::new("causal", SET),
    Store::new("database", SET),
    Store {
        protocol: "database --writes agreed",
        ..Store::new("agreed", SET)
    },
    Store::new("cache", SET),
    Store::new("log", "RPUSH log VALUE"),
    Store::new("store", PUT),
    Store::new("vsr", r#"CALL {"Put":{"key":"KEY","value":"VALUE"}}"#),
    Store::new("sync", PUT),
    Store::new("commit", BEGIN),
    Store::new("paxos_commit", BEGIN),
    Store::new("cap", PUT),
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
        member_count: 4,
        sizes: [30, 300],
        clients_max: 1,
        ..Store::new("pbft_paper", "CALL Add 1")
    },
];

impl Store {
    const fn new(name: &'static str, write: &'static str) -> Self {
        Self {
            name,
            protocol: name,
            member_count: 3,
            write,
            sizes: [1_000, 100_000],
            clients_max: u32::MAX,
        }
    }

    /// True if the benchmark's own executable serves the protocol, and `quorate` does not.
    pub(crate) fn is_own(&self) -> bool {
        [OWN, OWN_STATE].contains(&self.name)
    }

    /// The words of a write. Its value has 100 bytes, and is random, because a write that changes
    /// nothing need not reach the journal.
    pub(crate) fn write(&self, key_id: u32) -> Vec<String> {
        let key = format!("key:{key_id:012}");
        let value = format!("{:v>100}", fastrand::u64(..));
        let command = self.write.replace("KEY", &key).replace("VALUE", &value);
        command.split(' ').map(String::from).collect()
    }

    /// The length of the pipelines that fill the store. A `CALL` may be so slow that a pipeline of
    /// them would run into a timeout.
    pub(crate) fn filling_pipeline(&self) -> u32 {
        if self.write == SET { 16 } else { 1 }
    }
}
