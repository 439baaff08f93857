//! The search by subsumption against the search of every state.
//!
//! - In each small model both must reach the same cores and decide the same properties, and the
//!   maximal states must be those of the definition. stateright's search is compared in this way,
//!   and quorate's own must count as many cores and maximal states. In the models that
//!   `obstacles.txt` lists, the engine must refuse to use subsumption instead.
//! - quorate's own search by subsumption must find each seeded bug of the default checks within a
//!   budget, that is, refute some property. A depth-first search, such as stateright's, may come to
//!   a shallow bug last. The bugs that `costly_bugs.txt` lists are searched only with `DEEP=1`,
//!   which raises the budget. If the model of a bug has an obstacle, every state is searched.
//!
//! Pinned counts and those two lists decide which tests run. The engine has no say in that, so a
//! defect that makes a search larger fails a test, and does not turn it off.

use std::collections::BTreeSet;
use std::sync::Arc;

use libtest_mimic::{Failed, Trial};
use quorate_checker::check::{Check, Depth, Expected, Size, Suite};
use quorate_checker::engine::{
    Choice, Options, Reason, Stop, Subsumption, Verdict, Workers, ignore_progress, search_with,
};
use quorate_checker::subsumption::compare;

const COSTLY_BUGS: &str = include_str!("costly_bugs.txt");
const OBSTACLES: &str = include_str!("obstacles.txt");

/// The most transitions, without symmetry, of a model in which the searches are compared.
const TRANSITIONS_MAX: usize = 200_000;
const DEEP_TRANSITIONS_MAX: usize = 3_000_000;

/// The number of states within which a search must find a seeded bug.
const STATES_MAX: usize = 30_000;
const DEEP_STATES_MAX: usize = 20_000_000;

fn is_deep() -> bool {
    std::env::var_os("DEEP").is_some()
}

/// The names in a list, such as `raft/crash`.
fn names(list: &str) -> BTreeSet<&str> {
    list.lines().filter(|line| !line.starts_with('#')).collect()
}

/// An upper bound on the transitions of a model without its symmetry, if its pinned counts tell.
fn unreduced_transitions_max(check: &Check) -> Option<usize> {
    let Expected::Holds(Size::States { generated, .. }) = check.expected else {
        return None;
    };
    let model = check.model();
    (!model.is_fused()).then(|| generated.saturating_mul(model.permutations()))
}

pub(super) fn tests(registry: &Arc<Vec<Suite>>) -> Vec<Trial> {
    let transitions_max = if is_deep() {
        DEEP_TRANSITIONS_MAX
    } else {
        TRANSITIONS_MAX
    };
    // Each name is removed when its check is met, so that only the stale names remain.
    let mut costly_bugs = names(COSTLY_BUGS);
    let mut obstacles = names(OBSTACLES);
    let mut tests = Vec::new();
    for (at, protocol) in registry.iter().enumerate() {
        for (place, check) in protocol.checks().enumerate() {
            let listed = format!("{}/{}", protocol.name, check.name());
            let is_costly = costly_bugs.remove(listed.as_str());
            let has_obstacle = obstacles.remove(listed.as_str());
            let transitions = unreduced_transitions_max(check);
            let is_small = transitions.is_some_and(|count| count <= transitions_max);
            let is_bug = matches!(check.expected, Expected::Violates { .. });
            let is_wanted = check.depth == Depth::Default && (is_deep() || !is_costly);
            let (kind, test): (_, fn(&Check) -> _) = if is_bug && is_wanted {
                ("finds", finds_bug)
            } else if is_small && has_obstacle {
                ("refuses", refuses)
            } else if is_small {
                ("agrees", agrees)
            } else {
                continue;
            };
            let name = format!("subsumption::{kind}::{}::{}", protocol.name, check.name());
            let shared = Arc::clone(registry);
            tests.push(Trial::test(name, move || {
                test(shared[at].checks().nth(place).ok_or("a check")?)
            }));
        }
    }
    let stale: Vec<&str> = costly_bugs.into_iter().chain(obstacles).collect();
    tests.push(Trial::test("subsumption::listed checks exist", move || {
        assert!(stale.is_empty(), "remove {stale:?} from the lists");
        Ok(())
    }));
    tests
}

/// The options of quorate's own search by subsumption.
fn own_search() -> Options {
    Options {
        engine: Choice::Quorate(Reason::Requested),
        subsumption: Subsumption::Always,
        without_trace: true,
        ..Options::default()
    }
}

fn agrees(check: &Check) -> Result<(), Failed> {
    let counts = compare(&check.model(), Subsumption::Always, 1)?;
    counts.ok_or("subsumption does not apply; if that is right, add the model to obstacles.txt")?;
    let workers = Workers::default();
    let own = search_with(&check.model(), own_search(), &workers, &mut ignore_progress)?;
    assert_eq!(own.subsumed, counts, "quorate's own search");
    Ok(())
}

fn refuses(check: &Check) -> Result<(), Failed> {
    match compare(&check.model(), Subsumption::Always, 1)? {
        Some(_) => Err("subsumption applies: remove the model from obstacles.txt".into()),
        None => Ok(()),
    }
}

fn finds_bug(check: &Check) -> Result<(), Failed> {
    let states_max = if is_deep() {
        DEEP_STATES_MAX
    } else {
        STATES_MAX
    };
    let options = Options {
        stop: Stop::AtViolation,
        states_max: Some(states_max),
        ..own_search()
    };
    let workers = Workers::default();
    let outcome = search_with(&check.model(), options, &workers, &mut ignore_progress)?;
    match outcome.verdict {
        Verdict::Violation { .. } => Ok(()),
        Verdict::Inconclusive { waiting: 1.., .. } => Err(format!(
            "the bug is not found within {states_max} states; if the bug or its model is new or \
             has changed, add it to costly_bugs.txt"
        )
        .into()),
        Verdict::Pass | Verdict::Inconclusive { .. } | Verdict::PassRandomRuns { .. } => {
            Err("the bug is not found".into())
        }
    }
}
