//! The claims of quorate: worlds, properties and seeded bugs of each protocol, checked
//! exhaustively.
//!
//! [`registry`] lists all protocols. Each has a folder of its own; [`register`] is the simplest.
//!
//! List the seeded bugs of one protocol:
//!
//! ```
//! for check in quorate_models::register::protocol().bugs {
//!     println!("{}: {}", check.name(), check.summary());
//! }
//! ```
#![allow(
    missing_docs,
    reason = "published because the simulator depends on it; the items of a model are no API"
)]

pub mod backoff;
pub mod batch;
pub mod cache;
pub mod cap;
pub mod causal;
pub mod clock;
pub mod database;
pub mod detector;
pub mod gossip;
pub mod keyspace;
pub mod kv;
pub mod lease;
pub mod matrix;
pub mod membership;
pub mod merkle;
pub mod paxos_commit;
pub mod pbft;
mod prelude;
pub mod raft;
pub mod rebalance;
pub mod reference_models;
pub mod register;
pub mod replace;
pub mod service;
pub mod singleton;
pub mod split_brain;
pub mod store;
pub mod swim;
pub mod sync;
mod trials;
pub mod two_phase_commit;
pub mod vsr;

use std::path::Path;

use quorate_checker::check::Suite;
use quorate_checker::export::{self, ExportError};

/// The root of the checkout in which this crate was built. In a build from a package, the path
/// leads to an unrelated folder.
#[doc(hidden)]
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

/// Every protocol with its worlds, seeded bugs and expected results, in the order in which the
/// protocols are best read.
pub fn registry() -> Vec<Suite> {
    vec![
        register::protocol(),
        raft::protocol(),
        vsr::protocol(),
        pbft::protocol(),
        keyspace::protocol(),
        two_phase_commit::protocol(),
        database::protocol(),
        rebalance::protocol(),
        paxos_commit::protocol(),
        cap::protocol(),
        store::protocol(),
        clock::protocol(),
        causal::protocol(),
        gossip::protocol(),
        replace::protocol(),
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
