//! The models of the full protocols, with their properties and seeded bugs.
//!
//! The modules follow those of `quorate-protocols`, and each protocol has a folder of its own.
//! [`storage::quorum_register`] is the simplest. [`registry`] lists these protocols together with
//! the one-file protocols of `quorate-papers-models`. The function `protocol()` of a folder returns
//! its checks without their [counts](quorate_papers_models::counts), which the registry adds.
//!
//! List the seeded bugs of one protocol:
//!
//! ```
//! for check in quorate_models::storage::quorum_register::protocol().bugs {
//!     println!("{}: {}", check.name(), check.summary());
//! }
//! ```
#![allow(missing_docs, reason = "the items of a model are no API")]

pub mod clients;
pub mod commit;
pub mod common;
pub mod consensus;
pub mod membership;
pub mod published;
pub mod storage;
pub mod values;

use std::path::Path;
use std::process::Command;

use quorate_checker::check::Suite;
use quorate_checker::tooling::export::{self, ExportError};
pub use quorate_papers_models::ROOT;
use quorate_papers_models::counts::Table;
use quorate_papers_models::{
    cap_store, epidemics_paper, matrix, paxos_paper, pbft_paper, raft_paper, strong_store,
};
use quorate_prover::cli::BuiltIn;
use quorate_simulation::Simulated;
use quorate_specs as specs;

use clients::{backoff, batch, cache, retries};
use commit::{paxos_commit, two_phase_commit};
use consensus::{pbft, raft, vsr};
use membership::{failure_detector, lease, singleton, split_brain, swim};
use storage::{causal, database, gossip, merkle_sync, quorum_register, rebalance};
use values::{clock, merkle};

/// The allocator of every program that links this crate. A search spends a tenth of its time
/// allocating and freeing small values. It is declared here because this crate is optimised: in an
/// unoptimised program, the calls that lead to the allocator would be slow too.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of states in which a test audits the reductions of a model, unless `DEEP` is set.
pub const AUDITED_STATES: usize = 20_000;

/// Writes the gallery into `out`: a site that shows the protocols in `registry`, their stored
/// counterexamples, and the comparison of split-brain resolvers.
///
/// # Errors
///
/// Fails if the checkout in which this crate was built no longer exists, if a file cannot be
/// written, or if the [`renderer`] fails.
pub fn gallery(registry: &[Suite], out: &Path) -> Result<(), ExportError> {
    let traces = Path::new(ROOT).join("tests/traces");
    // Without this check, every counterexample would be searched again, and the renderer would then
    // fail for lack of the sources.
    if !traces.is_dir() {
        return Err(ExportError::NoCheckout(traces));
    }
    export::export(registry, Some(&traces), out)?;
    let resolvers = export::json(&split_brain::comparison::rows());
    let file = out.join("resolvers.json");
    std::fs::write(&file, resolvers).map_err(|error| ExportError::Write { file, error })?;
    export::render(renderer().arg(out).arg(ROOT))
}

/// The command that builds and runs `quorate-gallery`. It is a separate program, so that no other
/// command waits for a template library to compile.
pub fn renderer() -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["run", "--features", "gallery", "--manifest-path"]);
    cargo.args([&format!("{ROOT}/src/tools/drawing/Cargo.toml"), "--"]);
    cargo
}

/// Every protocol with its models, seeded bugs and pinned counts, in the order in which the
/// protocols are best read.
pub fn registry() -> Vec<Suite> {
    let suites = unpinned_registry().into_iter();
    suites.map(|suite| Table::stored().pin(suite)).collect()
}

/// The [`registry`] without its counts. To pin a check builds its model, so a program that needs
/// only one model starts sooner with this list.
pub fn unpinned_registry() -> Vec<Suite> {
    vec![
        quorum_register::protocol(),
        paxos_paper::protocol(),
        raft_paper::protocol(),
        raft::protocol(),
        vsr::protocol(),
        pbft_paper::protocol(),
        pbft::protocol(),
        two_phase_commit::protocol(),
        database::protocol(),
        rebalance::protocol(),
        paxos_commit::protocol(),
        cap_store::protocol(),
        strong_store::protocol(),
        clock::protocol(),
        causal::protocol(),
        epidemics_paper::protocol(),
        gossip::protocol(),
        merkle::protocol(),
        merkle_sync::protocol(),
        failure_detector::protocol(),
        swim::protocol(),
        split_brain::protocol(),
        lease::protocol(),
        singleton::protocol(),
        membership::membership::protocol(),
        retries::protocol(),
        batch::protocol(),
        cache::protocol(),
        backoff::protocol(),
    ]
}

/// Every specification, with the protocols whose models refine it, in the order in which the
/// specifications are best read.
pub fn specifications() -> Vec<BuiltIn> {
    let of = |specification, protocols| BuiltIn {
        specification,
        protocols,
    };
    vec![
        of(&specs::QUORUM_REGISTER, &["quorum_register", "cap_store"]),
        of(&specs::TWO_PHASE_COMMIT, &["two_phase_commit"]),
        of(&specs::PAXOS, &["paxos_paper"]),
        of(&specs::PAXOS_COMMIT, &["paxos_commit"]),
        of(&specs::QUORUMS, &["database", "rebalance"]),
        of(&specs::DATABASE, &["database", "rebalance"]),
        of(&specs::RING_CHANGE, &["database", "rebalance"]),
        of(&specs::RAFT, &["raft_paper", "raft"]),
        of(&specs::RAFT_MEMBERS, &["raft"]),
        of(&specs::RAFT_LINEARIZABLE, &["raft"]),
        of(&specs::RAFT_READS, &["raft"]),
        // `conform` judges the logs of other programs by it.
        of(&specs::RAFT_MESSAGES, &[]),
        of(&specs::VSR, &["vsr"]),
        of(&specs::STRONG_STORE, &["strong_store"]),
        of(&specs::LAMPORT, &["clock"]),
        of(&specs::VECTOR_CLOCK, &["clock"]),
        of(&specs::CAUSAL, &["causal"]),
        of(&specs::EPIDEMICS, &["epidemics_paper", "merkle_sync"]),
        of(&specs::GOSSIP, &["gossip"]),
        of(&specs::MERKLE, &["merkle"]),
        of(&specs::PBFT, &["pbft_paper", "pbft"]),
        of(&specs::PBFT_READS, &["pbft"]),
        of(&specs::PBFT_LINEARIZABLE, &["pbft"]),
        of(&specs::RETRIES, &["retries"]),
        of(&specs::BATCH, &["batch"]),
        of(&specs::CACHE, &["cache"]),
        of(&specs::SWIM, &["swim"]),
        of(&specs::LEASE, &["lease"]),
        of(&specs::SPLIT_BRAIN, &["split_brain"]),
    ]
}

/// Every protocol that can be [simulated](quorate_simulation).
pub fn simulations() -> [&'static dyn Simulated; 12] {
    [
        &quorum_register::SimulatedRegister,
        &raft::SimulatedRaft,
        &pbft::SimulatedPbft,
        &rebalance::SimulatedDatabase,
        &rebalance::SimulatedLastWriteWins,
        &gossip::SimulatedGossip,
        &causal::SimulatedCausal,
        &swim::SimulatedSwim,
        &lease::SimulatedLease,
        &membership::membership::SimulatedMembership,
        &cache::SimulatedCache,
        &batch::SimulatedLog,
    ]
}

/// The violations in the [CAP matrix](matrix), with their pinned counts. They are listed like
/// the seeded bugs of a protocol, so that each has a trace.
pub fn cap_matrix() -> Suite {
    Table::stored().pin(matrix::protocol())
}
