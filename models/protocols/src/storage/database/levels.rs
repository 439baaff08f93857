//! The model in which each client request chooses its own consistency level, as in Cassandra.
//!
//! With N replicas, a read that waits for R of them intersects a write that has waited for W if R +
//! W > N. Nothing is guaranteed for lower levels, and the playground lets a person see that.

use quorate_protocols::storage::database::{Call, Database, Event, Level, Stamp};

use super::cluster::{self, DatabaseBounds, levels, without_read_repair};
use super::history::in_words;
use super::reads_and_writes::new_write;
use super::{KEY, Model, answered_call, obsolete, with_idle_retries};
use crate::common::prelude::*;

const OVERLAP: Property = Property {
    name: "levels that overlap are fresh",
    meaning: "A read returns nothing older than a write that returned before it began, if the two \
        together have waited for more replicas than there are.",
};

const REPLICAS: usize = 3;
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

/// The history variable: the writes that have returned, by their levels and stamps, which a
/// history of requests and replies lacks.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct History {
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

    fn on_event(&mut self, node: NodeId, event: &Event) {
        let id = answered_call(event);
        let Some((replicas, before)) = self.open.remove(&id) else {
            return;
        };
        match event {
            Event::Wrote { stamp, .. } => {
                let newest = self.written.entry(replicas).or_default();
                *newest = (*newest).max(*stamp);
            }
            Event::Read { stamp, .. } => {
                for (waited_for, newest) in before.iter().filter(|(_, newest)| stamp < newest) {
                    self.has_stale_read = true;
                    let may_miss = require!(
                        replicas + waited_for <= REPLICAS,
                        "A read at {node} that must hear {replicas} of the {REPLICAS} replicas \
                         returns {}, but a write with {} had reached {waited_for} of them.",
                        in_words(*stamp),
                        in_words(*newest)
                    );
                    self.violations
                        .check(OVERLAP, may_miss.map_err(|why| why.with_calls([id])));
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

fn model(bounds: &DatabaseBounds<Call>) -> Model<History> {
    // Without repair a stale replica stays stale, so that a person can read it at several levels.
    let unrepaired = bounds.clone().set(without_read_repair);
    // Each client request names its own level. One at ALL may wait for a node that stays down.
    let bounds = unrepaired.limit(levels(Level::All, Level::All));
    cluster::model(
        &bounds,
        History::default(),
        |_, script| script.to_vec(),
        new_write(),
    )
    .random_calls(|draw| {
        let call = draw.rng.any_of(&[read, write]);
        call(draw.id, draw.rng.any_of(&LEVELS))
    })
    .always(observed(OVERLAP), |seen| !seen.ghost.violations.of(OVERLAP))
    .sometimes(observed("a read at ONE misses a write"), |seen| {
        seen.ghost.has_stale_read
    })
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model).about("no read repair");
    let script = [
        write(1, Level::Quorum),
        read(2, Level::One),
        read(3, Level::Quorum),
    ];
    table
        .holds("levels", nodes(REPLICAS).client(script.clone()))
        .about("the read at ONE may miss the write")
        .with(|model| with_idle_retries(obsolete::dropped(model)))
        .for_playground();
    table
        .bug(
            "first-answer-suffices",
            "a read at QUORUM returns the first answer, as one at ONE does",
        )
        .changes("read::has_enough_answers")
        .on_call(|_, call| {
            if let Call::Read { level, .. } = call {
                *level = Level::One;
            }
        })
        .breaks(OVERLAP, nodes(REPLICAS).client(script));
}
