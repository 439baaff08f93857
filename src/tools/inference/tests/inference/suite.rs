//! The specifications on which the search for invariants is tested and measured.

/// A specification without a proof.
pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) text: &'static str,
}

macro_rules! cases {
    ($($folder:literal $name:literal),* $(,)?) => {
        &[$(Case { name: $name, text: include_str!(concat!($folder, $name, ".spec")) }),*]
    };
    ($($name:literal),* $(,)?) => { cases![$("../specifications/" $name),*] };
}

/// Specifications that quorate ships, here without their proofs.
pub(crate) const SHIPPED: &[Case] = cases![
    "../../../../../models/specs/" "two-phase-commit",
    "../../../../../models/specs/" "quorum-register",
    "../../../../../models/specs/" "pbft",
    "../../../../../models/specs/" "paxos-commit",
];

/// Twelve protocols that were written down before there was a search. From `hotstuff`, only a
/// `using` was removed, which named an invariant of its hand-written proof.
pub(crate) const CLASSIC: &[Case] = cases![
    "toy-consensus",
    "bracha",
    "lock-service",
    "sharded-kv",
    "ring-election",
    "bosco",
    "paxos",
    "multi-paxos",
    "tendermint",
    "fast-paxos",
    "unique-numbers",
    "hotstuff",
];

/// Sixteen more, whose author did not know how the search works. At first it proved twelve of them.
/// `raft-election` and `flexible-paxos` then each led to a change of its features.
pub(crate) const FURTHER: &[Case] = cases![
    "abd-register",
    "at-most-once",
    "ben-or",
    "chain-replication",
    "echo-broadcast",
    "epoch-lock",
    "fencing",
    "flexible-paxos",
    "maekawa",
    "msi-directory",
    "raft-election",
    "ricart-agrawala",
    "sliding-window",
    "three-phase-commit",
    "ticket-lock",
    "viewstamped",
];

/// Two that the search at first missed. The first needs `exists` over two arguments. The second has
/// a simpler proof that holds only in finite rings.
pub(crate) const ONCE_MISSED: &[Case] = cases!["shards-nothing-lost", "ring-ids"];

pub(crate) fn all() -> impl Iterator<Item = &'static Case> {
    [SHIPPED, CLASSIC, FURTHER, ONCE_MISSED]
        .into_iter()
        .flatten()
}
