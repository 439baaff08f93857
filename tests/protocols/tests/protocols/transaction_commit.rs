//! The reference models of atomic commit: they have the states that TLC counts, and refine the
//! specification.

use quorate_checker::engine::{Options, ignore_progress, search};
use quorate_checker::tooling::DynModel;
use quorate_models::commit::two_phase_commit::specification::{Stage, refines};
use quorate_models::published::paxos_commit::paxos_commit;
use quorate_models::published::two_phase;

fn states(model: &DynModel) -> usize {
    let outcome = search(model, Options::default(), &mut ignore_progress);
    assert_eq!(outcome.verdict.to_string(), "PASS");
    outcome.unique
}

#[test]
fn two_phase_commit_has_the_states_that_tlc_counts() {
    assert_eq!(states(&two_phase(3)), 288);
    assert_eq!(states(&two_phase(5)), 8_832);
}

/// Two resource managers, three acceptors, and the ballots 0 and 1.
#[test]
#[ignore = "slow"]
fn paxos_commit_has_the_states_that_tlc_counts() {
    assert_eq!(states(&paxos_commit(2, 3, 1)), 1_321_761);
}

#[test]
fn two_phase_commit_refines_the_specification() {
    let model = two_phase(3);
    let stage = |stage: &quorate_models::published::Stage| match stage {
        quorate_models::published::Stage::Working => Some(Stage::Working),
        quorate_models::published::Stage::Prepared => Some(Stage::Prepared),
        quorate_models::published::Stage::Committed => Some(Stage::Committed),
        quorate_models::published::Stage::Aborted => Some(Stage::Aborted),
        quorate_models::published::Stage::Deciding(_)
        | quorate_models::published::Stage::Decided(..) => None,
    };
    let refined = refines(&model, |state| {
        model.view(state, |snapshot| {
            let nodes = snapshot.running();
            nodes
                .filter_map(|(_, node)| stage(&node.volatile))
                .collect()
        })
    });
    assert_eq!(refined, Ok(()));
}
