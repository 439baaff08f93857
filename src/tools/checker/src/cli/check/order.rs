//! The order in which `check` runs its checks: the cheapest first, so that the user sees most
//! verdicts early.
//!
//! The order depends only on what the checks declare, never on a measured time, because the
//! processes of a search with `--hosts` must agree on it.

use crate::check::{Check, Depth, Expected, Size, Suite};

/// A check, and the protocol that it belongs to.
pub(super) type Job<'a> = (&'a Suite, &'a Check);

/// An estimate of the transitions that a search by subsumption takes for each maximal state. Their
/// number varies from run to run, so no check records it. Most searches in `tests/deep/runs.json`
/// took between five and nine.
const TRANSITIONS_PER_MAXIMAL_STATE: usize = 7;

/// The place of a check among those of its protocol. Earlier variants run first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    /// A model of unknown size is the one that its author is working on.
    Unpinned,
    /// The cost of a search grows with its transitions, since each is computed and looked up.
    Pinned { transitions: usize },
    /// The length of a counterexample says little about the cost of finding it. Most seeded bugs
    /// are found quickly, so they occupy the threads that the last large models leave idle.
    SeededBug,
}

impl Turn {
    fn of(check: &Check) -> Self {
        match check.expected {
            Expected::Unpinned => Self::Unpinned,
            Expected::Holds(Size::States { generated, .. }) => Self::Pinned {
                transitions: generated,
            },
            Expected::Holds(Size::Subsumed(size)) => Self::Pinned {
                transitions: size.maximal.saturating_mul(TRANSITIONS_PER_MAXIMAL_STATE),
            },
            Expected::Violates { .. } => Self::SeededBug,
        }
    }
}

/// Puts the checks of each protocol in the order in which `check` runs them. Deep checks follow all
/// others. Apart from that, the protocols keep their order, and so do checks of equal or unknown
/// cost.
pub(super) fn cheapest_first<'a>(protocols: Vec<(&'a Suite, Vec<&'a Check>)>) -> Vec<Job<'a>> {
    let mut jobs = Vec::new();
    for (protocol, mut checks) in protocols {
        checks.sort_by_key(|check| Turn::of(check));
        jobs.extend(checks.into_iter().map(|check| (protocol, check)));
    }
    jobs.sort_by_key(|(_, check)| check.depth == Depth::Deep);
    jobs
}

#[cfg(test)]
mod tests {
    use quorate_machine::protocol::{Node, Protocol};
    use quorate_machine::{CallId, NodeId, state};

    use super::*;
    use crate::engine::Subsumed;
    use crate::model::ClusterModel;

    state! {
        /// A protocol that does nothing, since the order depends only on what the checks declare.
        struct Idle;
    }

    impl Protocol for Idle {
        type Call = ();
        type Reply = ();
        type Message = ();
        type Timer = ();
        type Durable = ();
        type Volatile = ();

        fn on_call(&self, _: &mut Node<Self>, _: CallId, (): ()) {}

        fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
    }

    fn check(name: &'static str, expected: Expected) -> Check {
        let mut check = Check::holds(move || ClusterModel::of(name, 1, Idle));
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

    /// A suite whose first model has the name of the suite, and is not pinned.
    fn suite(name: &'static str, others: impl IntoIterator<Item = Check>) -> Suite {
        Suite::new(ClusterModel::of(name, 1, Idle).into(), others)
    }

    fn order(suites: &[Suite]) -> Vec<String> {
        let all = suites.iter().map(|suite| (suite, suite.checks().collect()));
        let jobs = cheapest_first(all.collect());
        jobs.iter().map(|(_, check)| check.name()).collect()
    }

    #[test]
    fn pinned_models_run_in_the_order_of_their_transitions() {
        let subsumed = Size::Subsumed(Subsumed {
            cores: 10,
            maximal: 100,
        });
        let models = [
            check("dense", states(50, 5_000)),
            check("subsumed", Expected::Holds(subsumed)),
            check("sparse", states(200, 300)),
            check("as sparse", states(150, 300)),
        ];
        assert_eq!(
            order(&[suite("first", models)]),
            ["first", "sparse", "as sparse", "subsumed", "dense"]
        );
    }

    #[test]
    fn unpinned_models_come_first_and_seeded_bugs_last_as_they_are_declared() {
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
}
