//! The program of the test `distributed_search`: `cargo model`, with further models for that test.

use std::process::ExitCode;

use quorate_checker::check::{Check, Counts, Suite};
use quorate_models::published::two_phase;
use quorate_models::storage::quorum_register;
use quorate_papers_models::counts::Table;
use quorate_papers_models::raft_paper;

/// One check for each way in which states are found and told apart, and some seeded bugs.
fn small() -> Suite {
    let mut protocol = Table::stored().pin(quorum_register::protocol());
    protocol.name = "small";
    protocol.models.retain(|check| {
        ["clients-apart", "two-replicas", "read-one"].contains(&check.name().as_str())
    });
    // This model has both symmetry and subsumption. So has the register's `five`, but that takes
    // longer, and the tests search it many times.
    let mut raft = Table::stored().pin(raft_paper::protocol()).models;
    raft.retain(|check| check.name() == "four-servers");
    protocol.models.extend(raft);
    protocol.bugs.retain(|check| {
        ["no-retries", "no-write-back", "disjoint-quorums"].contains(&check.name().as_str())
    });
    protocol
}

/// A model whose memory is mostly visited states. The model has 6^9 + 4^9 + 2^9 states. A quarter
/// of its memory is what every process needs whatever it searches, so three processes can stay
/// below two thirds, but not below half.
fn medium() -> Suite {
    Suite {
        models: vec![Check::holds(|| two_phase(9)).pinned(Counts::States {
            states: 10_340_352,
            transitions: 77_616_642,
        })],
        ..Suite::named("medium", "two-phase commit with nine resource managers")
    }
}

/// A model whose memory is nearly all visited states. The model has 6^10 + 4^10 + 2^10 states.
fn large() -> Suite {
    Suite {
        models: vec![Check::holds(|| two_phase(10)).pinned(Counts::States {
            states: 61_515_776,
            transitions: 512_802_818,
        })],
        ..Suite::named("large", "two-phase commit with ten resource managers")
    }
}

fn main() -> ExitCode {
    quorate_checker::trace::set_program("cargo model");
    quorate_distributed_search::install();
    let mut registry = quorate_models::registry();
    registry.extend([small(), medium(), large()]);
    quorate_checker::main(&registry)
}
