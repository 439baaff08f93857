//! The specifications of quorate's protocols, each with its proof.
//!
//! The files are in the folder above this one. `NAME.spec` says what a protocol may do, and which
//! properties it keeps, so a reader has to trust that file. `NAME.proof` has the invariants that
//! show why the properties hold, and the prover checks all of it. `linearizable.spec` is only a
//! part of others, which include it.
//!
//! ```
//! let report = quorate_specs::TWO_PHASE_COMMIT.prove_once().unwrap();
//! assert_eq!(report.verdict(), quorate_prover::Verdict::Proved);
//! ```

use quorate_prover::{Included, Specification};

macro_rules! embed {
    ($name:literal) => {
        Specification::new(
            $name,
            include_str!(concat!("../", $name, ".spec")),
            include_str!(concat!("../", $name, ".proof")),
        )
    };
    ($name:literal, including $($part:literal),+) => {
        Specification::including(
            $name,
            include_str!(concat!("../", $name, ".spec")),
            include_str!(concat!("../", $name, ".proof")),
            const {
                &[$(Included::new(
                    $part,
                    include_str!(concat!("../", $part, ".spec")),
                    include_str!(concat!("../", $part, ".proof")),
                )),+]
            },
        )
    };
}

/// Batched appends, with the proof that no item is appended twice, or out of its batcher's order.
pub static BATCH: Specification = embed!("batch");

/// Caches in front of a store, with the proof that no reply understates the age of its value.
pub static CACHE: Specification = embed!("cache");

/// The causal delivery of updates, and the choice among them.
pub static CAUSAL: Specification = embed!("causal");

/// Paxos for one key, with the collection of its tombstones.
pub static DATABASE: Specification = embed!("database");

/// Replicas that keep the entry with the larger timestamp.
pub static EPIDEMICS: Specification = embed!("epidemics");

/// Gossip about one key, with the proof that no node takes back what it has seen overwritten.
pub static GOSSIP: Specification = embed!("gossip");

/// Clocks that are one ordered value, with the clock condition.
pub static LAMPORT: Specification = embed!("lamport");

/// Leases and fencing, with the proof of their safety.
pub static LEASE: Specification = embed!("lease");

/// Inclusion and consistency proofs, and the clients that rely on them.
pub static MERKLE: Specification = embed!("merkle");

/// Paxos, which chooses one value.
pub static PAXOS: Specification = embed!("paxos");

/// Paxos Commit.
pub static PAXOS_COMMIT: Specification = embed!("paxos-commit");

/// PBFT with view changes and checkpoints, and the proof of its safety.
pub static PBFT: Specification = embed!("pbft");

/// PBFT with its sessions and clients, and the proof that ordered requests are linearizable.
pub static PBFT_LINEARIZABLE: Specification =
    embed!("pbft-linearizable", including "pbft", "linearizable");

/// PBFT's reads without an order, and the proof that they are fresh.
pub static PBFT_READS: Specification = embed!("pbft-reads");

/// Reads and writes at consistency levels, with the proof that R + W > N makes a read fresh by
/// stamp.
pub static QUORUMS: Specification = embed!("quorums");

/// Raft with a fixed set of voters.
pub static RAFT: Specification = embed!("raft");

/// Raft with changes of the members, sessions and snapshots, and the proof that its commands are
/// linearizable.
pub static RAFT_LINEARIZABLE: Specification =
    embed!("raft-linearizable", including "raft-members", "linearizable");

/// Raft with changes of the members.
pub static RAFT_MEMBERS: Specification = embed!("raft-members");

/// Raft as its messages show it, by which `conform` judges a running cluster.
pub static RAFT_MESSAGES: Specification = embed!("raft-messages");

/// Raft with a fixed set of voters, and the proof that its commands and its reads by `ReadIndex`
/// are linearizable.
pub static RAFT_READS: Specification = embed!("raft-reads", including "linearizable");

/// A register on quorums, with the proof of conditions that imply linearizability.
pub static QUORUM_REGISTER: Specification = embed!("quorum-register");

/// A change of the ring, and the proof that later quorums find no lower stamp.
pub static RING_CHANGE: Specification = embed!("ring-change");

/// Sessions, with the proof that they execute each request at most once.
pub static RETRIES: Specification = embed!("retries");

/// Split-brain prevention among fixed members, with the proof that at most one side is active.
pub static SPLIT_BRAIN: Specification = embed!("split-brain");

/// Paxos for one key, under a leader.
pub static STRONG_STORE: Specification = embed!("strong-store");

/// The beliefs of SWIM's members, with the proof that none goes back between its crashes.
pub static SWIM: Specification = embed!("swim");

/// Two-phase commit.
pub static TWO_PHASE_COMMIT: Specification = embed!("two-phase-commit");

/// Vector clocks, with the strong clock condition.
pub static VECTOR_CLOCK: Specification = embed!("vector-clock");

/// Viewstamped Replication with view changes, state transfer and recovery, and the proof that its
/// requests are linearizable.
pub static VSR: Specification = embed!("vsr", including "linearizable");
