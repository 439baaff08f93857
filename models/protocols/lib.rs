//! The claims of quorate: worlds, properties and seeded bugs of each protocol, checked
//! exhaustively.
//!
//! [`registry`] lists all protocols. Each has a folder of its own; [`register`] is the simplest.
//! The folders are grouped into one crate for each family of protocols, so that a change to one
//! family compiles no other. The function `protocol()` of a folder returns its checks without their
//! [counts], which the registry adds.
//!
//! List the seeded bugs of one protocol:
//!
//! ```
//! for check in quorate_models::register::protocol().bugs {
//!     println!("{}: {}", check.name(), check.summary());
//! }
//! ```

pub mod counts;

use std::path::Path;

use quorate_checker::check::Suite;
use quorate_checker::tooling::export::{self, ExportError};
pub use quorate_clients_models::{backoff, batch, cache, service};
pub use quorate_commit_models::{paxos_commit, two_phase_commit};
pub use quorate_consensus_models::{pbft, raft, vsr};
pub use quorate_membership_models::{detector, lease, membership, singleton, split_brain, swim};
pub use quorate_papers_models::{cap, epidemics_paper, matrix, paxos_paper, pbft_paper, store};
use quorate_prover::cli::BuiltIn;
use quorate_simulation::Simulated;
pub use quorate_storage_models::{causal, database, gossip, rebalance, register, sync};
pub use quorate_tour::raft_paper;
pub use quorate_values_models::{clock, merkle};

use crate::counts::Table;

/// The root of the checkout in which this crate was built. In a build from a package, the path
/// leads to an unrelated folder.
pub const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Writes the JSON files from which the atlas (the HTML view of the models) is rendered: the
/// protocols in `registry`, their stored counterexamples, and the comparison of split-brain
/// resolvers.
///
/// # Errors
///
/// Fails if this crate was not built in a checkout that still exists, if [`export::export`] fails,
/// or if `resolvers.json` cannot be written.
pub fn export(registry: &[Suite], out: &Path) -> Result<(), ExportError> {
    let traces = Path::new(ROOT).join("tests/traces");
    // Without this check, every counterexample would be searched again, and the renderer would then
    // fail for lack of the sources.
    if !traces.is_dir() {
        return Err(ExportError::NoCheckout(traces));
    }
    export::export(registry, Some(&traces), out)?;
    let resolvers = export::json(&split_brain::comparison::rows());
    let file = out.join("resolvers.json");
    std::fs::write(&file, resolvers).map_err(|error| ExportError::Write { file, error })
}

/// Every protocol with its worlds, seeded bugs and pinned [counts], in the order in which the
/// protocols are best read.
pub fn registry() -> Vec<Suite> {
    let suites = unpinned_registry().into_iter();
    suites.map(|suite| Table::built_in().pin(suite)).collect()
}

/// The [`registry`] without its counts. To pin a check builds its world, so a program that needs
/// only one world starts sooner with this list.
pub fn unpinned_registry() -> Vec<Suite> {
    vec![
        register::protocol(),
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
        cap::protocol(),
        store::protocol(),
        clock::protocol(),
        causal::protocol(),
        epidemics_paper::protocol(),
        gossip::protocol(),
        merkle::protocol(),
        sync::protocol(),
        detector::protocol(),
        swim::protocol(),
        split_brain::protocol(),
        lease::protocol(),
        singleton::protocol(),
        membership::protocol(),
        service::protocol(),
        batch::protocol(),
        cache::protocol(),
        backoff::protocol(),
    ]
}

/// Every specification, with the protocols whose worlds refine it, in the order in which the
/// specifications are best read.
pub fn specifications() -> Vec<BuiltIn> {
    let of = |specification, protocols| BuiltIn {
        specification,
        protocols,
    };
    vec![
        of(&register::SPECIFICATION, &["register", "cap"]),
        of(&two_phase_commit::SPECIFICATION, &["commit"]),
        of(&paxos_paper::SPECIFICATION, &["paxos_paper"]),
        of(&paxos_commit::SPECIFICATION, &["paxos_commit"]),
        of(&database::QUORUMS, &["database", "rebalance"]),
        of(&database::SPECIFICATION, &["database", "rebalance"]),
        of(&rebalance::RING_CHANGE, &["database", "rebalance"]),
        of(&raft::abstraction::FIXED_VOTERS, &["raft_paper", "raft"]),
        of(&raft::abstraction::CHANGING_VOTERS, &["raft"]),
        of(&raft::abstraction::READ_INDEX, &["raft"]),
        of(&vsr::SPECIFICATION, &["vsr"]),
        of(&store::SPECIFICATION, &["store"]),
        of(&clock::LAMPORT, &["clock"]),
        of(&clock::VECTOR_CLOCK, &["clock"]),
        of(&causal::SPECIFICATION, &["causal"]),
        of(
            &epidemics_paper::SPECIFICATION,
            &["epidemics_paper", "sync"],
        ),
        of(&gossip::SPECIFICATION, &["gossip"]),
        of(&merkle::SPECIFICATION, &["merkle"]),
        of(&pbft::SPECIFICATION, &["pbft_paper", "pbft"]),
        of(&pbft::READS, &["pbft"]),
        of(&pbft::REPLIES, &["pbft"]),
        of(&service::SPECIFICATION, &["service"]),
        of(&batch::SPECIFICATION, &["batch"]),
        of(&cache::SPECIFICATION, &["cache"]),
        of(&swim::SPECIFICATION, &["swim"]),
        of(&lease::SPECIFICATION, &["lease"]),
        of(&split_brain::SPECIFICATION, &["split_brain"]),
    ]
}

/// Every protocol that can be [simulated](quorate_simulation).
pub fn simulations() -> [&'static dyn Simulated; 12] {
    [
        &register::SimulatedRegister,
        &raft::SimulatedRaft,
        &pbft::SimulatedPbft,
        &rebalance::SimulatedDatabase,
        &rebalance::SimulatedLastWriteWins,
        &gossip::SimulatedGossip,
        &causal::SimulatedCausal,
        &swim::SimulatedSwim,
        &lease::SimulatedLease,
        &membership::SimulatedMembership,
        &cache::SimulatedCache,
        &batch::SimulatedLog,
    ]
}

/// The refuted cells of the [CAP matrix](matrix), with their pinned [counts]. They are listed like
/// the seeded bugs of a protocol, so that each has a trace.
pub fn cap_matrix() -> Suite {
    Table::built_in().pin(matrix::protocol())
}
