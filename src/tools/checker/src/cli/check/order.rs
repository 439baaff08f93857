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
    /// A world of unknown size is the one that its author is working on.
    Unpinned,
    /// The cost of a search grows with its transitions, since each is computed and looked up.
    Pinned { transitions: usize },
    /// The length of a counterexample says little about the cost of finding it. Most seeded bugs
    /// are found quickly, so they occupy the threads that the last large worlds leave idle.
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
/// cost. Public for the tests of this repository.
pub fn cheapest_first<'a>(protocols: Vec<(&'a Suite, Vec<&'a Check>)>) -> Vec<Job<'a>> {
    let mut jobs = Vec::new();
    for (protocol, mut checks) in protocols {
        checks.sort_by_key(|check| Turn::of(check));
        jobs.extend(checks.into_iter().map(|check| (protocol, check)));
    }
    jobs.sort_by_key(|(_, check)| check.depth == Depth::Deep);
    jobs
}
