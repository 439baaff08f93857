//! The lines with which a successful run ends: what its tests have shown, and what
//! `cargo test-long` adds.

use std::collections::BTreeSet;

use quorate_checker::check::{Expected, Suite};
use quorate_checker::cli::thousands;
use quorate_models::specifications;

use super::SEARCHED_AGAIN;

/// Summarises a run. `passed` has the names of its tests, and `left_out` those of the tests that it
/// has left to `cargo test-long`.
pub(super) fn of(
    registry: &[Suite],
    passed: &BTreeSet<String>,
    left_out: &BTreeSet<String>,
) -> String {
    let mut text = lines(registry, passed);
    if text.contains(EXHAUSTED) {
        text += "Code is checked only within the bounds of its worlds: see \
                 models/book/concepts/limits.md.\n";
    }
    if !left_out.is_empty() {
        text += "\n`cargo test-long` adds:\n";
        text += &lines(registry, left_out);
    }
    text
}

const EXHAUSTED: &str = "worlds and scenarios exhausted";

/// Counts the tests with these names, in a line for each kind of evidence that is among them.
fn lines(registry: &[Suite], tests: &BTreeSet<String>) -> String {
    let specifications = specifications();
    let names = specifications.iter().map(|it| it.specification.name());
    let proved = names.filter(|name| tests.contains(&format!("proofs::{name} is proved")));
    let [mut worlds, mut states, mut refining, mut verified] = [0; 4];
    let [mut found, mut confirmed] = [0; 2];
    for protocol in registry {
        for check in protocol.checks() {
            let name = format!("{}::{}", protocol.name, check.name());
            let again = format!("{name}{SEARCHED_AGAIN}");
            let by_engine = tests.contains(&name) || tests.contains(&again);
            let by_stateright = usize::from(tests.contains(&format!("stateright::{name}")));
            match check.expected {
                Expected::Holds(size) => {
                    verified += by_stateright;
                    if by_engine {
                        worlds += 1;
                        states += size.states();
                        refining += usize::from(check.world().refined_specification().is_some());
                    }
                }
                Expected::Violates { .. } => {
                    found += usize::from(by_engine);
                    confirmed += by_stateright;
                }
                Expected::Unpinned => {}
            }
        }
    }
    let count = |is_it: fn(&str) -> bool| tests.iter().filter(|name| is_it(name)).count();
    let replayed = count(|name| name.ends_with(" replayed"));
    let audits = count(|name| name.ends_with(" audited") || name.contains("::soundness check: "));
    let exhausted = format!("{EXHAUSTED}, with {} states", thousands(states));
    let lines = [
        (proved.count(), "specifications proved for any size"),
        (worlds, &exhausted),
        (refining, "of those refine a specification at each step"),
        (verified, "worlds verified again by stateright"),
        (found, "seeded bugs found by a search"),
        (confirmed, "seeded bugs confirmed by stateright"),
        (replayed, "more seeded bugs shown by their stored traces"),
        (audits, "audits and soundness checks"),
    ];
    let shown = lines.iter().filter(|(count, _)| *count > 0);
    shown
        .map(|(count, words)| format!("{count:>6} {words}\n"))
        .collect()
}
