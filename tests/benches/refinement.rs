//! Measures what refinement adds to the safety search of each protocol's default models.
//!
//! ```sh
//! cargo bench --profile dev --bench refinement [PROTOCOL...]
//! ```
//!
//! Each model is searched twice in turn, with all its safety properties: once with refinement, and
//! once without. The figures are CPU seconds, summed over the models of a protocol. The benchmark
//! fails if the two searches count different states.

mod timing;

use quorate_checker::check::{Check, Depth, Expected, Size};
use quorate_checker::engine::{Options, Subsumption, Verdict, ignore_progress, search};
use quorate_checker::property::Kind;
use quorate_checker::refinement::REFINES;

use timing::{arguments, cpu_seconds};

/// Searches a model for violations of safety. Returns the number of states, and the seconds.
fn measure(check: &Check, refines: bool) -> (usize, f64) {
    let model = check.model();
    let safety = model
        .properties()
        .iter()
        .filter(|property| property.kind == Kind::Always);
    let names: Vec<&str> = safety
        .map(|property| property.name)
        .filter(|name| refines || *name != REFINES)
        .collect();
    let is_subsumed = matches!(check.expected, Expected::Holds(Size::Subsumed(_)));
    let options = Options {
        samples: 0,
        subsumption: if is_subsumed {
            Subsumption::Always
        } else {
            Subsumption::Never
        },
        ..Options::default()
    };
    let (outcome, seconds) =
        cpu_seconds(|| search(&model.only(&names), options, &mut ignore_progress));
    assert_eq!(outcome.verdict, Verdict::Pass, "{}", check.name());
    let states = outcome
        .subsumed
        .map_or(outcome.unique, |subsumed| subsumed.maximal);
    (states, seconds)
}

fn main() {
    let chosen = arguments();
    let mut total = [0.0; 2];
    for protocol in quorate_models::registry() {
        if !chosen.is_empty() && !chosen.iter().any(|name| name == protocol.name) {
            continue;
        }
        let mut checks: Vec<&Check> = protocol.models.iter().collect();
        checks.retain(|check| {
            check.depth == Depth::Default && check.model().refined_specification().is_some()
        });
        let mut sums = [0.0; 2];
        for check in &checks {
            let [without, with] = [false, true].map(|refines| measure(check, refines));
            assert_eq!(without.0, with.0, "the states of {}", check.name());
            sums = [sums[0] + without.1, sums[1] + with.1];
        }
        if !checks.is_empty() {
            print(&format!("{}, {} models", protocol.name, checks.len()), sums);
        }
        total = [total[0] + sums[0], total[1] + sums[1]];
    }
    print("all", total);
}

fn print(name: &str, [without, with]: [f64; 2]) {
    println!(
        "{name}: {:.2} times ({with:.1} s against {without:.1} s)",
        with / without
    );
}
