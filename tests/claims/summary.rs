//! The lines with which a successful run ends: what its tests have shown.

use std::collections::BTreeSet;

use quorate_checker::check::{Expected, Suite};
use quorate_checker::cli::thousands;
use quorate_models::specifications;

/// Summarises the tests with these names, all of which have passed. A kind of evidence that none of
/// them concerns is left out.
pub(super) fn of(registry: &[Suite], passed: &BTreeSet<String>) -> String {
    let specifications = specifications();
    let names = specifications.iter().map(|it| it.specification.name());
    let proved = names.filter(|name| passed.contains(&format!("proofs::{name} is proved")));
    let [mut worlds, mut states, mut refining, mut verified] = [0; 4];
    let [mut caught, mut confirmed] = [0; 2];
    for protocol in registry {
        for check in protocol.checks() {
            let name = format!("{}::{}", protocol.name, check.name());
            let by_engine = passed.contains(&name);
            let by_stateright = usize::from(passed.contains(&format!("stateright::{name}")));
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
                    caught += usize::from(by_engine);
                    confirmed += by_stateright;
                }
                Expected::Unpinned => {}
            }
        }
    }
    let lines = [
        (
            proved.count(),
            "specifications proved for any size".to_owned(),
        ),
        (
            worlds,
            format!(
                "worlds and scenarios exhausted, with {} states",
                thousands(states)
            ),
        ),
        (
            refining,
            "of those refine a specification at each step".to_owned(),
        ),
        (verified, "worlds verified again by stateright".to_owned()),
        (caught, "seeded bugs caught".to_owned()),
        (confirmed, "seeded bugs confirmed by stateright".to_owned()),
    ];
    let shown = lines.iter().filter(|(count, _)| *count > 0);
    let mut text: String = shown
        .map(|(count, words)| format!("{count:>6} {words}\n"))
        .collect();
    if worlds > 0 {
        text += "Code is checked only within the bounds of its worlds: see \
                 models/book/concepts/limits.md.\n";
    }
    text
}
