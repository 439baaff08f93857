//! The model in which each client request chooses its own consistency level, as in Cassandra.
//!
//! With N replicas, a read that waits for R of them intersects a write that has waited for W if R +
//! W > N. Nothing is guaranteed for lower levels, and the playground lets a person see that.

use quorate_protocols::storage::database::{Call, Database, Event, Level, Stamp};

use super::obsolete::{obsolete_at_receiver, obsolete_at_sender};
use super::{Bug, Cluster, KEY, Model, NO_READ_REPAIR, answered_call, clients};
use crate::common::prelude::*;

const OVERLAP: Property = Property {
    name: "levels that overlap are fresh",
    meaning: "A read returns nothing older than a write that returned before it began, if the two \
        together have waited for more replicas than there are.",
};

/// Three replicas, any of which coordinates. Without repair, a stale replica stays stale, so that a
/// person can read it at several levels.
const CLUSTER: Cluster = Cluster {
    coordinators: 0,
    // Each client request names its own level. One at ALL may wait for a node that stays down.
    read: Level::All,
    ..NO_READ_REPAIR
};
const LEVELS: [Level; 3] = [Level::One, Level::Quorum, Level::All];

/// The number of the three replicas for which a client request waits.
fn awaited(level: Level) -> usize {
    match level {
        Level::One => 1,
        Level::Two | Level::Quorum => 2,
        Level::All => 3,
    }
}

/// For each number of replicas, the newest stamp of the returned writes that waited for so many.
type Written = BTreeMap<usize, Option<Stamp>>;

/// The history variable: the writes that have returned, by their levels.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    written: Written,
    /// The client requests in progress, each with the replicas that it waits for and the writes
    /// before it.
    open: BTreeMap<CallId, (usize, Written)>,
    /// True once a read has missed a write that had returned, as it may at a low level.
    has_stale_read: bool,
    violations: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the newest writes by the replicas that they waited for are {:?}{}",
            self.written, self.violations
        )
    }
}

impl Ghost<Variant<Database>> for History {
    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        if let Call::Read { call_id, level, .. } | Call::Write { call_id, level, .. } = call {
            self.open
                .insert(*call_id, (awaited(*level), self.written.clone()));
        }
    }

    fn on_event(&mut self, _: NodeId, event: &Event) {
        let Some((replicas, before)) = self.open.remove(&answered_call(event)) else {
            return;
        };
        match event {
            Event::Wrote { stamp, .. } => {
                let newest = self.written.entry(replicas).or_default();
                *newest = (*newest).max(*stamp);
            }
            Event::Read { stamp, .. } => {
                for (waited_for, _) in before.iter().filter(|(_, newest)| stamp < newest) {
                    self.has_stale_read = true;
                    self.violations
                        .note(replicas + waited_for > CLUSTER.replicas, OVERLAP);
                }
            }
            Event::Replied { .. } | Event::Refused { .. } | Event::Failed { .. } => {}
        }
    }
}

fn read(call_id: CallId, level: Level) -> Call {
    Call::get(call_id, KEY, level)
}

/// A write whose id is also its value and its time.
fn write(call_id: CallId, level: Level) -> Call {
    Call::put(call_id, call_id, KEY, &call_id.to_string(), level)
}

fn model(name: &str, make: Make<'_, Database>) -> Model<History> {
    clients(name, CLUSTER, &[], History::default(), make)
        .client([
            write(1, Level::Quorum),
            read(2, Level::One),
            read(3, Level::Quorum),
        ])
        .random_calls(|draw| {
            let call = draw.rng.any_of(&[read, write]);
            call(draw.id, draw.rng.any_of(&LEVELS))
        })
        .always(observed(OVERLAP), |seen| !seen.ghost.violations.of(OVERLAP))
        .sometimes(observed("a read at ONE misses a write"), |seen| {
            seen.ghost.has_stale_read
        })
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            model("levels", &Variant::correct)
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
                // A retry only repeats messages that are already in the network.
                .never(kind!(fire quorate_protocols::storage::database::Timer::Retry))
                .describe(
                    "a write at QUORUM, then a read at ONE that may miss it, and one at QUORUM",
                )
        })
        .for_playground(),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![Check::violates(OVERLAP, || {
        model(
            &name_of(Bug::FirstAnswerSuffices),
            &with(Bug::FirstAnswerSuffices),
        )
        .describe("a read at QUORUM returns the first answer, as one at ONE does")
    })]
}
