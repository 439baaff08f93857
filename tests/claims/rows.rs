//! The words of the README's table of protocols, each with the evidence that it rests on.

use quorate_checker::check::{Check, Expected, Suite};
use quorate_checker::tooling::AnyWorld;

/// The handwritten part of a protocol's row.
pub(super) struct Row {
    /// The section of the textbook chapter.
    pub(super) section: &'static str,
    pub(super) protocol: &'static str,
    /// The main promise, in a few words.
    pub(super) promise: &'static str,
    /// The properties that state the promise.
    properties: &'static [&'static str],
    /// A case that is special to the checks of this protocol.
    pub(super) special: &'static str,
    /// A world that has that case.
    world: &'static str,
}

/// The words by which a verdict names the network that the README promises above its table.
const NETWORK: &str = "any message may be lost, repeated or late";

/// The protocols whose worlds have a common clock, and with it their own network and crashes.
const TIMED: [&str; 2] = ["detector", "split_brain"];

impl Row {
    pub(super) fn is_timed(&self) -> bool {
        TIMED.contains(&self.protocol)
    }

    /// Requires that `worlds` bear out this row, and the paragraph above the table.
    pub(super) fn confirm(&self, protocol: &Suite, worlds: &[AnyWorld]) -> Result<(), String> {
        let lacks = |what: &str| {
            Err(format!(
                "the README's row of {} needs {what}",
                self.protocol
            ))
        };
        for name in self.properties {
            let mut checked = worlds.iter().flat_map(|world| world.properties().iter());
            if !checked.any(|property| property.name == *name) {
                return lacks(&format!("a world that checks {name:?}"));
            }
            if !protocol.bugs.iter().any(|bug| violates(bug, name)) {
                return lacks(&format!("a seeded bug that violates {name:?}"));
            }
        }
        if !worlds.iter().any(|world| world.name() == self.world) {
            return lacks(&format!("the world {}", self.world));
        }
        if self.is_timed() {
            return Ok(());
        }
        if worlds.iter().all(|world| world.fault_budget().crashes == 0) {
            return lacks("a world with a crash");
        }
        for world in worlds {
            if !world.bounds().iter().any(|bound| bound.contains(NETWORK)) {
                return lacks(&format!("that in {}, {NETWORK}", world.name()));
            }
        }
        Ok(())
    }
}

/// True if a seeded bug violates the property with this name.
fn violates(bug: &Check, name: &str) -> bool {
    matches!(bug.expected, Expected::Violates { property, .. } if property == name)
}

/// The rows, in the order of the textbook chapter.
pub(super) const ROWS: &[Row] = &[
    Row {
        section: "The CAP theorem",
        protocol: "cap",
        promise: "by mode: linearizable, or available and convergent",
        properties: &["linearizable", "answers locally", "all copies converge"],
        special: "a crash and a partition together",
        world: "cp-crash-and-cut",
    },
    Row {
        section: "Strong consistency",
        protocol: "commit",
        promise: "all commit, or none does",
        properties: &["AC1 agreement"],
        special: "two transactions",
        world: "two-transactions-crash",
    },
    Row {
        section: "Strong consistency",
        protocol: "paxos_commit",
        promise: "all or none, and no single crash blocks it",
        properties: &["AC1 agreement", "AC5 non-blocking"],
        special: "a node that stays down",
        world: "crash-stop",
    },
    Row {
        section: "Strong consistency",
        protocol: "store",
        promise: "linearizable",
        properties: &["linearizable"],
        special: "a new leader that has missed a write",
        world: "new-leader",
    },
    Row {
        section: "Eventual consistency",
        protocol: "epidemics_paper",
        promise: "all sites converge",
        properties: &["all sites converge"],
        special: "old copies of a deleted key",
        world: "deletion",
    },
    Row {
        section: "Eventual consistency",
        protocol: "gossip",
        promise: "all converge, and deleted keys stay deleted",
        properties: &["convergence", "no resurrection"],
        special: "broadcast trees",
        world: "tree",
    },
    Row {
        section: "Causal consistency",
        protocol: "clock",
        promise: "a cause has a lower stamp than its effect",
        properties: &["clock condition"],
        special: "clocks that are set back",
        world: "hybrid-set-back",
    },
    Row {
        section: "Causal consistency",
        protocol: "causal",
        promise: "no effect is seen before its cause",
        properties: &["causal delivery"],
        special: "conflicting writes",
        world: "served-conflicts",
    },
    Row {
        section: "Consensus",
        protocol: "paxos_paper",
        promise: "only one value is chosen",
        properties: &["only a single value is chosen"],
        special: "three proposers",
        world: "three-proposers",
    },
    Row {
        section: "Consensus",
        protocol: "raft_paper",
        promise: "all apply the same log",
        properties: &["State Machine Safety"],
        special: "the paper's Figure 8",
        world: "figure-8",
    },
    Row {
        section: "Consensus",
        protocol: "raft",
        promise: "linearizable, and no commit is lost",
        properties: &["linearizable", "committed entries survive"],
        special: "snapshots and changes of members",
        world: "served-reads-snapshots-membership",
    },
    Row {
        section: "Consensus",
        protocol: "vsr",
        promise: "linearizable, without a log on disk",
        properties: &["linearizable"],
        special: "two recoveries at once",
        world: "overlapping-recoveries",
    },
    Row {
        section: "Byzantine faults",
        protocol: "pbft_paper",
        promise: "correct replicas agree, if fewer than a third lie",
        properties: &["Agreement"],
        special: "a forged new view",
        world: "forged-new-view",
    },
    Row {
        section: "Byzantine faults",
        protocol: "pbft",
        promise: "linearizable, if fewer than a third lie",
        properties: &["Agreement", "linearizable"],
        special: "checkpoints under a Byzantine primary",
        world: "checkpoint-byzantine-primary",
    },
    Row {
        section: "Quorums",
        protocol: "register",
        promise: "linearizable, without a leader",
        properties: &["linearizable"],
        special: "two crashes",
        world: "two-crashes",
    },
    Row {
        section: "Merkle trees",
        protocol: "merkle",
        promise: "a client's view of the log only grows",
        properties: &["accepted heads are append-only"],
        special: "a log that forks",
        world: "fork-crash",
    },
    Row {
        section: "Merkle trees",
        protocol: "sync",
        promise: "replicas converge",
        properties: &["converged"],
        special: "a write that races with a deletion",
        world: "deletes",
    },
    Row {
        section: "Heartbeats",
        protocol: "detector",
        promise: "every crash is detected",
        properties: &["strong completeness"],
        special: "delayed heartbeats",
        world: "two",
    },
    Row {
        section: "Heartbeats",
        protocol: "swim",
        promise: "crashes are detected, and views converge",
        properties: &["strong completeness", "views converge"],
        special: "a lost disk",
        world: "lost-disk",
    },
    Row {
        section: "Split brain",
        protocol: "split_brain",
        promise: "after a takeover only one side serves, given bounded delays and equal clocks",
        properties: &["one side"],
        special: "links that fail in one direction",
        world: "one-way",
    },
    Row {
        section: "Split brain",
        protocol: "lease",
        promise: "one holder at a time, if drift is bounded",
        properties: &["one holder at a time"],
        special: "two competing writers",
        world: "two-writers",
    },
    Row {
        section: "A database",
        protocol: "database",
        promise: "replicas converge; with agreed writes, each key is linearizable",
        properties: &["replicas converge", "linearizable"],
        special: "sloppy quorums and hints",
        world: "sloppy-healed",
    },
    Row {
        section: "Clients",
        protocol: "backoff",
        promise: "everyone is served",
        properties: &["everyone is served"],
        special: "two competing clients",
        world: "two-clients",
    },
    Row {
        section: "Clients",
        protocol: "service",
        promise: "no request is executed twice",
        properties: &["executed at most once"],
        special: "a circuit breaker",
        world: "breaker",
    },
    Row {
        section: "Clients",
        protocol: "batch",
        promise: "items are appended in order, and none twice",
        properties: &["order is kept", "executed at most once"],
        special: "an item that is too long",
        world: "too-long",
    },
    Row {
        section: "Clients",
        protocol: "cache",
        promise: "no value is staler than its answer says",
        properties: &["reported age is an upper bound"],
        special: "puts that overtake each other",
        world: "overtaking",
    },
];
