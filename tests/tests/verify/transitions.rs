//! The file `transitions.json`: the number of transitions that stateright takes in each model.
//!
//! stateright searches without symmetry, fused steps and subsumption, so the pinned counts of a
//! model do not tell how long it would take. `BLESS=1` measures that, and nobody edits the file by
//! hand. stateright's own count must equal each number in it. For a model that is too large the
//! file has `null`, which the stage `seeded-bugs` measures again.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::sync::{Arc, Mutex};

use libtest_mimic::{Failed, Trial};
use quorate_checker::check::{Check, Depth, Expected, Size, Suite};
use quorate_checker::engine::{Options, Subsumption, ignore_progress, search};
use quorate_papers_models::counts::name;

use super::progress::trial;
use super::{SEARCHED_AGAIN, compare, root};

const FILE: &str = "tests/tests/verify/transitions.json";

/// stateright verifies every model in which it takes at most so many transitions.
const TRANSITIONS_MAX: usize = 600_000;

/// The transitions of each model that is not deep, by its full name.
#[derive(Clone)]
pub(super) struct Transitions(BTreeMap<String, Option<usize>>);

impl Transitions {
    pub(super) fn read() -> Result<Self, Box<dyn Error>> {
        let text = fs::read_to_string(root().join(FILE))?;
        Ok(Self(serde_json::from_str(&text)?))
    }

    /// The number of transitions in a model, if stateright verifies that model.
    pub(super) fn of(&self, protocol: &Suite, check: &Check) -> Option<usize> {
        *self.0.get(&name(protocol.name, check))?
    }

    /// True for a model that stateright verifies.
    pub(super) fn is_verified(&self, protocol: &Suite, check: &Check) -> bool {
        self.of(protocol, check).is_some()
    }
}

/// Compares the file with what `change` makes of it.
fn compare_after(change: impl FnOnce(&mut Transitions)) -> Result<(), Failed> {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _guard = ONE_AT_A_TIME.lock()?;
    let mut transitions = Transitions::read()?;
    change(&mut transitions);
    let text = serde_json::to_string_pretty(&transitions.0)? + "\n";
    compare(&root().join(FILE), &text)
}

fn models(protocol: &Suite) -> impl Iterator<Item = &Check> {
    let models = protocol.models.iter();
    models.filter(|check| check.depth == Depth::Default)
}

/// For each protocol, a test that counts the transitions of its models anew.
pub(super) fn measurements(registry: &Arc<Vec<Suite>>) -> Vec<Trial> {
    let test = |(at, protocol): (usize, &Suite)| {
        let name = format!(
            "{}::transitions for stateright{SEARCHED_AGAIN}",
            protocol.name
        );
        let shared = Arc::clone(registry);
        trial(name, move || measure(&shared[at]))
    };
    registry.iter().enumerate().map(test).collect()
}

fn measure(protocol: &Suite) -> Result<(), Failed> {
    let found: Vec<_> = models(protocol)
        .map(|check| (name(protocol.name, check), count(check)))
        .collect();
    compare_after(|transitions| transitions.0.extend(found))
}

/// The transitions of a model without the reductions that stateright lacks, unless they are too
/// many. The engine counts them, since that is much faster.
fn count(check: &Check) -> Option<usize> {
    if let Expected::Holds(Size::States { generated, .. }) = check.expected
        && generated > TRANSITIONS_MAX
    {
        return None;
    }
    // Properties cost time and change no count.
    let model = check.model().only(&[]).without_symmetry().without_fusion();
    // The engine has a limit only on states. Most large models have too many transitions long
    // before they have as many states, so the first search stops early.
    for states_max in [TRANSITIONS_MAX / 5, TRANSITIONS_MAX] {
        let options = Options {
            subsumption: Subsumption::Never,
            states_max: Some(states_max),
            ..Options::default()
        };
        let outcome = search(&model, options, &mut ignore_progress);
        if outcome.generated > TRANSITIONS_MAX {
            return None;
        } else if outcome.waiting == 0 {
            return Some(outcome.generated);
        }
    }
    None
}

/// Requires a line for each model, and no other line.
pub(super) fn match_the_models(registry: &[Suite]) -> Result<(), Failed> {
    let transitions = Transitions::read()?;
    let mut names = Vec::new();
    for protocol in registry {
        for check in models(protocol) {
            let name = name(protocol.name, check);
            if !transitions.0.contains_key(&name) {
                return Err(format!(
                    "{FILE} lacks {name}: run `BLESS=1 cargo test --test verify {}::transitions`",
                    protocol.name
                )
                .into());
            }
            names.push(name);
        }
    }
    compare_after(|transitions| transitions.0.retain(|name, _| names.contains(name)))
}
