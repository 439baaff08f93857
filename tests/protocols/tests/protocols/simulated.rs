//! Every protocol that is a system under test satisfies its properties in random runs, and
//! catches its seeded bugs. `cargo model simulate` runs further seeds.

use std::ops::Range;

use quorate_checker::refinement::REFINES;
use quorate_checker::trace::replay;
use quorate_models::consensus::pbft::SimulatedPbft;
use quorate_models::consensus::raft::SimulatedRaft;
use quorate_models::storage::quorum_register::SimulatedRegister;
use quorate_models::storage::rebalance::{SimulatedDatabase, SimulatedLastWriteWins};
use quorate_simulation::{Cluster, Failure, Options, Plan, Rng, Simulated, SystemUnderTest};

/// The number of seeds, from the first on, among which one must catch a seeded bug.
const SEEDS_PER_BUG: u64 = 1_000;

/// Declares a test for each system under test, which runs so many seeds.
macro_rules! first_seeds {
    ($($name:ident: $system:path, $count:literal;)+) => {
        $(
            #[test]
            fn $name() {
                $system.assert_holds(0..$count);
            }
        )+

        /// The seeds that the test of the system with this name runs.
        pub(crate) fn first_seeds_of(system: &str) -> Range<u64> {
            let mut counts = [$(($system.name(), $count)),+].into_iter();
            let count = counts.find_map(|(name, count)| (name == system).then_some(count));
            0..count.expect("each system under test has a test")
        }
    };
}

first_seeds! {
    register: SimulatedRegister, 20;
    raft: SimulatedRaft, 100;
    pbft: SimulatedPbft, 40;
    database: SimulatedDatabase, 40;
    last_write_wins: SimulatedLastWriteWins, 40;
    gossip: quorate_models::storage::gossip::SimulatedGossip, 60;
    causal: quorate_models::storage::causal::SimulatedCausal, 40;
    swim: quorate_models::membership::swim::SimulatedSwim, 60;
    lease: quorate_models::membership::lease::SimulatedLease, 60;
    membership: quorate_models::membership::membership::SimulatedMembership, 20;
    cache: quorate_models::clients::cache::SimulatedCache, 40;
    batch: quorate_models::clients::batch::SimulatedLog, 40;
}

/// In this run, one step installs a state, executes two more batches, and makes each stable.
#[test]
fn a_pbft_replica_may_execute_up_to_a_stable_checkpoint_as_its_transfer_ends() {
    assert_passes(&SimulatedPbft, 70_155);
}

/// In this run, the others hold the member alive in a later incarnation than that of its leaving.
#[test]
fn a_swim_member_that_leaves_after_losing_its_disk_is_not_held_alive() {
    assert_passes(&quorate_models::membership::swim::SimulatedSwim, 70_253);
}

fn assert_passes(system: &dyn Simulated, seed: u64) {
    if let Err(failure) = system.plan(Options::default()).run(seed) {
        panic!("{failure}");
    }
}

/// The first run that catches a bug.
fn catch(plan: &dyn Plan) -> Option<Failure> {
    (0..SEEDS_PER_BUG).find_map(|seed| plan.run(seed).err())
}

fn with(bug: &str) -> Options<'_> {
    Options {
        bug: Some(bug),
        ..Options::default()
    }
}

#[test]
#[ignore = "slow"]
fn each_seeded_bug_is_caught_by_a_seed_that_passes_without_it() {
    for protocol in quorate_models::simulations() {
        for (bug, _) in protocol.bug_names() {
            let seed = catch(&*protocol.plan(with(bug))).expect(bug).seed;
            let without = protocol.plan(Options::default()).run(seed);
            assert!(without.is_ok(), "{bug}: {without:?}");
        }
    }
}

/// Only a large model has an answer that outlives a whole lease, so these runs must have some.
#[test]
fn the_first_runs_of_leases_have_answers_from_earlier_leases() {
    let plan =
        quorate_models::membership::lease::SimulatedLease.plan(with("accepts-earlier-lease"));
    let caught = first_seeds_of("lease").filter(|seed| plan.run(*seed).is_err());
    let count = caught.count();
    assert!(count >= 3, "{count} runs catch the bug");
}

#[test]
fn a_failing_run_is_shrunk_and_is_a_counterexample_of_a_model() {
    let plan = SimulatedRaft.plan(with("stale-acknowledgement"));
    let shrunk = plan.shrink(&catch(&*plan).unwrap());
    assert_eq!(shrunk.property(), REFINES);
    // A whole run has about a hundred steps, and most of them get an answer too.
    assert!((1..50).contains(&shrunk.log.len()), "{shrunk}");
    let path = shrunk.path.unwrap();
    assert_eq!(path.violated, Some(REFINES.name));
    assert_eq!(
        replay(&path.model, &path.actions).len(),
        path.actions.len() + 1
    );
}

#[test]
fn a_run_is_a_function_of_its_seed() {
    for protocol in quorate_models::simulations() {
        let run = |seed| protocol.plan(Options::default()).run(seed).unwrap();
        assert_eq!(run(1), run(1));
        assert_ne!(run(1), run(2));
    }
}

#[test]
#[should_panic(expected = "no run has a reply")]
fn a_search_in_which_nothing_happens_fails() {
    SimulatedRegister.assert_holds(0..0);
}

/// A system's timing guarantees must hold at sizes that no seed draws, too.
#[test]
#[ignore = "slow"]
fn each_system_satisfies_its_properties_with_few_and_with_many_members() {
    for protocol in quorate_models::simulations() {
        for (members, seeds) in [(1, 3), (2, 6), (9, 2)] {
            let options = Options {
                members: Some(members),
                ..Options::default()
            };
            if let Err(failure) = protocol.plan(options).search(0..seeds) {
                panic!("{} with {members} members: {failure}", protocol.name());
            }
        }
    }
}

/// The axioms of a specification are tested when a member boots.
#[test]
#[ignore = "slow"]
fn the_real_quorums_satisfy_the_axioms_at_every_size() {
    fn boot_each_size<S: SystemUnderTest>(system: &S, largest: usize) {
        for members in 1..=largest {
            let machines = system.machines(&mut Rng::new(0), Some(members));
            drop(Cluster::new(system, machines, 0));
        }
    }
    // PBFT is deployed with up to 24 members, and the others with up to 64, of which two systems
    // keep one as a spare.
    boot_each_size(&SimulatedPbft, 25);
    boot_each_size(&SimulatedRegister, 64);
    boot_each_size(&SimulatedRaft, 63);
    boot_each_size(&SimulatedDatabase, 63);
}
