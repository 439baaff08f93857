//! Every protocol that is a subject of the simulation keeps its promises in random runs, and
//! catches its seeded bugs. `cargo model simulate` runs further seeds.

use quorate_models::pbft::SimulatedPbft;
use quorate_models::raft::SimulatedRaft;
use quorate_models::rebalance::SimulatedDatabase;
use quorate_models::register::SimulatedRegister;
use quorate_models::store::SimulatedStore;
use quorate_simulation::{Failure, Options, Simulated};

/// The number of seeds, from the first on, among which one must catch a seeded bug.
const SEEDS_PER_BUG: u64 = 1_000;
/// The seeded bugs that the simulation does not catch yet.
const SURVIVORS: [&str; 1] = ["ranked-by-stamp"];

#[test]
fn register() {
    SimulatedRegister.assert_holds(0..20);
}

#[test]
fn raft() {
    SimulatedRaft.assert_holds(0..100);
}

#[test]
fn pbft() {
    SimulatedPbft.assert_holds(0..40);
}

#[test]
fn database() {
    SimulatedDatabase.assert_holds(0..40);
}

#[test]
fn store() {
    SimulatedStore.assert_holds(0..60);
}

/// The first run that catches a bug.
fn catch(protocol: &dyn Simulated, options: Options<'_>) -> Failure {
    let mut runs = (0..SEEDS_PER_BUG).map(|seed| protocol.run(options, seed));
    let failure = runs.find_map(Result::err);
    failure.unwrap_or_else(|| panic!("no seed catches {:?}", options.bug))
}

fn with(bug: &str) -> Options<'_> {
    Options {
        bug: Some(bug),
        ..Options::default()
    }
}

#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn each_seeded_bug_is_caught_by_a_seed_that_passes_without_it() {
    for protocol in quorate_models::simulations() {
        let bugs = protocol.bug_names().into_iter();
        for (bug, _) in bugs.filter(|(name, _)| !SURVIVORS.contains(name)) {
            let seed = catch(protocol, with(bug)).seed;
            assert_eq!(protocol.run(Options::default(), seed).err(), None, "{bug}");
        }
    }
}

#[test]
fn a_failing_run_is_shrunk_and_breaks_the_same_promise() {
    let options = with("stale-acknowledgement");
    let failure = catch(&SimulatedRaft, options);
    let shrunk = SimulatedRaft.shrink(options, &failure);
    assert_eq!(shrunk.promise(), "each step refines the specification");
    // A whole run has about a hundred steps, and most of them get an answer too.
    assert!((1..50).contains(&shrunk.log.len()), "{shrunk}");
}

#[test]
fn a_run_is_a_function_of_its_seed() {
    for protocol in quorate_models::simulations() {
        let run = |seed| protocol.run(Options::default(), seed);
        assert_eq!(run(1), run(1));
        assert_ne!(run(1), run(2));
    }
}

#[test]
#[should_panic(expected = "no run has [\"replies\", ")]
fn a_search_in_which_nothing_happens_fails() {
    SimulatedStore.assert_holds(0..0);
}
