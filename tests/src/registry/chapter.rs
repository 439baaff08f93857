//! For each algorithm of the textbook chapter, a model that is large enough for it to go wrong.
//!
//! `cargo documents` prints these rows in `src/book/protocols/textbook-chapter.md`.

/// A model, and some seeded bugs that must break their properties in it.
pub struct Row {
    /// The algorithm, as the page calls it.
    pub algorithm: &'static str,
    /// What happens in the model.
    pub exercises: &'static str,
    /// The name of the suite.
    pub protocol: &'static str,
    /// The name of the model.
    pub model: &'static str,
    /// The names of the seeded bugs.
    pub bugs: &'static [&'static str],
}

const fn row(
    algorithm: &'static str,
    exercises: &'static str,
    protocol: &'static str,
    model: &'static str,
    bugs: &'static [&'static str],
) -> Row {
    Row {
        algorithm,
        exercises,
        protocol,
        model,
        bugs,
    }
}

/// All rows, in the order of the chapter.
pub const ROWS: &[Row] = &[
    row(
        "the consistent CAP store",
        "two clients each put and get",
        "cap_store",
        "cp-puts-and-gets",
        &["discarded-is-acknowledged"],
    ),
    row(
        "two-phase commit",
        "two transactions, and a crash",
        "two_phase_commit",
        "two-transactions-crash",
        &["abort-in-doubt", "locks-nothing"],
    ),
    row(
        "Paxos Commit",
        "a crash, after which another leader decides",
        "paxos_commit",
        "crash",
        &["acceptor-forgets", "accepts-lower-ballot"],
    ),
    row(
        "the strong store",
        "three nodes, and a change of leader",
        "strong_store",
        "new-leader",
        &["ignores-prepared", "unknown-reported-as-failed"],
    ),
    row(
        "epidemics",
        "a deletion that races with old copies",
        "epidemics_paper",
        "death-certificate",
        &["no-death-certificate", "last-arrival-wins"],
    ),
    row(
        "gossip",
        "two clients write one key",
        "gossip",
        "two-writers",
        &["no-tie-break", "arrival-wins"],
    ),
    row(
        "logical clocks",
        "vector clocks, with a crash",
        "clock",
        "vector-crash",
        &["vector-not-persisted"],
    ),
    row(
        "the causal store",
        "three nodes, and a put that depends on another",
        "causal",
        "dependent-puts",
        &["stamp-not-sent"],
    ),
    row(
        "Paxos",
        "three processes, and two values",
        "paxos_paper",
        "two-proposers",
        &["own-value", "breaks-promise"],
    ),
    row(
        "Raft as in its paper",
        "a second leader, whose log differs",
        "raft_paper",
        "two-terms",
        &["no-up-to-date-check", "always-truncates"],
    ),
    row(
        "Raft",
        "elections, with a crash",
        "raft",
        "crash",
        &["vote-forgotten"],
    ),
    row(
        "Raft",
        "elections, with a partition",
        "raft",
        "partition",
        &["no-up-to-date-check"],
    ),
    row(
        "Viewstamped Replication",
        "a view change after a commit",
        "vsr",
        "view-change",
        &["keeps-own-log"],
    ),
    row(
        "Viewstamped Replication",
        "a replica restarts without its log",
        "vsr",
        "restart-and-transfer",
        &["disk-lost"],
    ),
    row(
        "PBFT",
        "a view change whose new primary is Byzantine",
        "pbft_paper",
        "forged-new-view",
        &["new-view-unchecked"],
    ),
    row(
        "full PBFT",
        "a primary that equivocates, and a crash",
        "pbft",
        "crash-byzantine-primary",
        &["second-order-replaces", "orders-forgotten"],
    ),
    row(
        "full PBFT",
        "a primary that equivocates, and a partition",
        "pbft",
        "partition",
        &["second-order-replaces"],
    ),
    row(
        "full PBFT",
        "a view change whose new primary is Byzantine",
        "pbft",
        "deployed-n2-view-change-byzantine-n1",
        &["orders-left-out"],
    ),
    row(
        "the quorum register",
        "two gets that overlap a put",
        "quorum_register",
        "two-gets",
        &["no-write-back", "disjoint-quorums"],
    ),
    row(
        "the Merkle log",
        "a log that forks",
        "merkle",
        "fork",
        &["size-from-the-proof", "larger-is-newer"],
    ),
    row(
        "data synchronization",
        "a write that races with a deletion",
        "merkle_sync",
        "deletes",
        &["arrival-wins", "no-tombstones"],
    ),
    row(
        "failure detectors",
        "two nodes, and delayed heartbeats",
        "failure_detector",
        "two",
        &["send-counts-as-receipt"],
    ),
    row(
        "SWIM",
        "old news that arrives after newer news",
        "swim",
        "two-crash",
        &["stale-alive-revives"],
    ),
    row(
        "split-brain prevention",
        "three nodes, and the chapter's fixed quorum",
        "split_brain",
        "three-quorum",
        &["majority-of-the-reachable", "assumes-symmetric-links"],
    ),
    row(
        "leases",
        "two clients acquire and write",
        "lease",
        "two-writers",
        &["no-fence", "ignores-drift"],
    ),
    row(
        "the database",
        "two writers at QUORUM",
        "database",
        "two-replicas-write",
        &["no-tie-break", "stamp-per-replica"],
    ),
    row(
        "back-off",
        "two clients whose requests collide",
        "backoff",
        "two-clients",
        &["executes-collisions"],
    ),
    row(
        "at-most-once execution",
        "a request that arrives twice",
        "retries",
        "sessions",
        &["no-deduplication"],
    ),
    row(
        "batching",
        "a batch that arrives twice",
        "batch",
        "deployed-repeats",
        &["no-serials"],
    ),
    row(
        "the cache",
        "a write that races with a read",
        "cache",
        "current",
        &["stale-set"],
    ),
];
