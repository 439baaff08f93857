//! The order in which the command `check` runs its checks.

use quorate_checker::check::{Check, Expected, Size, Suite};
use quorate_checker::engine::Subsumed;
use quorate_checker::tooling::cheapest_first;
use quorate_models::published::two_phase;

fn check(name: &'static str, expected: Expected) -> Check {
    let mut check = Check::holds(move || two_phase(1).named(name));
    check.expected = expected;
    check
}

fn states(unique: usize, generated: usize) -> Expected {
    Expected::Holds(Size::States { unique, generated })
}

fn bug(steps: usize) -> Expected {
    Expected::Violates {
        property: "any",
        steps: Some(steps),
    }
}

/// A suite whose first world has the name of the suite, and is not pinned.
fn suite(name: &'static str, others: impl IntoIterator<Item = Check>) -> Suite {
    Suite::new(two_phase(1).named(name).into(), others)
}

fn order(suites: &[Suite]) -> Vec<String> {
    let all = suites.iter().map(|it| (it, it.checks().collect()));
    let jobs = cheapest_first(all.collect());
    jobs.iter().map(|(_, check)| check.name()).collect()
}

#[test]
fn pinned_worlds_run_in_the_order_of_their_transitions() {
    let subsumed = Size::Subsumed(Subsumed {
        cores: 10,
        maximal: 100,
    });
    let worlds = [
        check("dense", states(50, 5_000)),
        check("subsumed", Expected::Holds(subsumed)),
        check("sparse", states(200, 300)),
        check("as sparse", states(150, 300)),
    ];
    assert_eq!(
        order(&[suite("first", worlds)]),
        ["first", "sparse", "as sparse", "subsumed", "dense"]
    );
}

#[test]
fn unpinned_worlds_come_first_and_seeded_bugs_last_as_they_are_declared() {
    let checks = [
        check("long bug", bug(9)),
        check("pinned", states(1, 1)),
        check("short bug", bug(1)),
        check("draft", Expected::Unpinned),
    ];
    assert_eq!(
        order(&[suite("first", checks)]),
        ["first", "draft", "pinned", "long bug", "short bug"]
    );
}

#[test]
fn protocols_keep_their_order_and_deep_checks_follow_all_others() {
    let costly = [
        check("deep", states(1, 1)).deep(),
        check("large", states(90, 900)),
    ];
    let cheap = [check("small", states(2, 2)), check("bug", bug(1))];
    assert_eq!(
        order(&[suite("costly", costly), suite("cheap", cheap)]),
        ["costly", "large", "cheap", "small", "bug", "deep"]
    );
}
