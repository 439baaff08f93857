//! Runs the fuzz target `journals` without feedback from coverage: on its seeds, and on random
//! edits of them. `FUZZ_INPUTS` sets the number of edited inputs for each case.

use std::cell::Cell;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use quorate_machine::encoding::encode;
use quorate_workspace_tests::fuzz::{Case, Outcome, journals};

/// A strategy for inputs close to the seeds: a seed in which up to three ranges are replaced.
fn near(seeds: &[Vec<u8>]) -> impl Strategy<Value = Vec<u8>> + use<> {
    let seed = select(seeds.to_vec());
    let tail = (seed.clone(), any::<Index>())
        .prop_map(|(seed, start)| seed[start.index(seed.len())..].to_vec());
    let inserted = prop_oneof![
        2 => Just(Vec::new()),
        2 => vec(any::<u8>(), 1),
        // Tags of variants and lengths are small numbers.
        1 => vec(0..16_u8, 1),
        // Runs make numbers zero or huge, in binary and in decimal.
        1 => (select(&[0, 0xff, b'9']), 1..16_usize).prop_map(|(byte, count)| vec![byte; count]),
        1 => tail,
    ];
    // `None` removes as many bytes as are inserted, which keeps all later fields in position.
    let removed = prop_oneof![
        3 => Just(None),
        1 => Just(Some(0)),
        1 => (1..16_usize).prop_map(Some),
        1 => Just(Some(usize::MAX)),
    ];
    let edit = (any::<Index>(), removed, inserted)
        .prop_filter("an edit has an effect", |(_, removed, inserted)| {
            removed.unwrap_or(0) > 0 || !inserted.is_empty()
        });
    (seed, vec(edit, 1..=3)).prop_map(|(mut input, edits)| {
        for (start, removed, inserted) in edits {
            let start = start.index(input.len() + 1);
            let removed = removed.unwrap_or(inserted.len()).min(input.len() - start);
            input.splice(start..start + removed, inserted);
        }
        input
    })
}

/// A strategy for seeds in which up to three small numbers are replaced. Most bytes of a change
/// belong to names, so few edits at random places can be decoded.
fn with_other_numbers(seeds: &[Vec<u8>]) -> impl Strategy<Value = Vec<u8>> + use<> {
    let number = prop_oneof![0..8_u64, Just(u32::MAX.into()), Just(u64::MAX)];
    let edits = vec((any::<Index>(), number), 1..=3);
    (select(seeds.to_vec()), edits).prop_map(|(mut input, edits)| {
        for (place, number) in edits {
            let places: Vec<_> = (0..input.len())
                .filter(|offset| input[*offset] < 16)
                .collect();
            if !places.is_empty() {
                let offset = *place.get(&places);
                input.splice(offset..=offset, encode(&number).unwrap());
            }
        }
        input
    })
}

#[test]
fn no_edit_of_a_journal_is_accepted_and_no_change_causes_a_panic() {
    let count = std::env::var("FUZZ_INPUTS").map_or(1_500, |count| count.parse().unwrap());
    for Case {
        name,
        seeds,
        is_sealed,
        run,
    } in journals::cases()
    {
        for seed in &seeds {
            assert_eq!(run(seed), Outcome::Accepted, "{name}");
        }
        let config = ProptestConfig {
            cases: count,
            max_local_rejects: u32::MAX,
            failure_persistence: None,
            ..ProptestConfig::default()
        };
        let rng = TestRng::deterministic_rng(RngAlgorithm::XorShift);
        let inputs = prop_oneof![near(&seeds), with_other_numbers(&seeds)];
        let accepted = Cell::new(0);
        let result = TestRunner::new_with_rng(config, rng).run(&inputs, |input| {
            let outcome = run(&input);
            prop_assert_ne!(outcome, Outcome::Forged);
            accepted.set(accepted.get() + u32::from(outcome == Outcome::Accepted));
            Ok(())
        });
        result.unwrap_or_else(|failure| panic!("{name}: {failure}"));
        let accepted = accepted.get();
        assert!(
            is_sealed || accepted > count / 10,
            "{name}: only {accepted} of {count} inputs were valid"
        );
    }
}
