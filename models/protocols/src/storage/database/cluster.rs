//! The machines of a row, their settings and limits, and the part that all models have in common.

use quorate_checker::bounds::Bound;
use quorate_protocols::storage::database::{
    Call, Conflicts, Database, Durable, Event, Hints, Level, Placement, Promises, QuorumMode,
    ReadRepair, Timer, Tombstones, Turns, Volatile,
};
use quorate_protocols::values::clock::HybridTime;
use quorate_protocols::values::kv::Reply;
use quorate_protocols::values::merkle::keyed::Shape;

use super::abstraction::{quorums, refinement};
use super::properties::SERVED;
use super::{Model, ROUNDS, View, answered_call, state_view};
use crate::common::prelude::*;

/// The id and the clock reading of the client request that is made once faults end, to check that
/// the cluster serves again. The value is larger than any that a script uses.
pub(super) const NEW_CALL: u64 = 2_000;

pub(super) type DatabaseBounds<R> = Bounds<Database, R, Limits>;

#[derive(Clone, Debug)]
pub(super) struct Limits {
    /// The consistency level of all reads.
    pub(super) read: Level,
    /// The consistency level of all writes.
    pub(super) write: Level,
    /// The maximum number of attempts that a replica begins to collect one tombstone.
    collections_max: u32,
    /// Each clock begins at [`ALMOST_FULL`].
    is_counter_full: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            read: Level::Quorum,
            write: Level::Quorum,
            collections_max: 2,
            is_counter_full: false,
        }
    }
}

pub(super) fn levels(read: Level, write: Level) -> impl FnOnce(&mut Limits) {
    move |limits| (limits.read, limits.write) = (read, write)
}

pub(super) fn one_collection(limits: &mut Limits) {
    limits.collections_max = 1;
}

pub(super) fn full_counter(limits: &mut Limits) {
    limits.is_counter_full = true;
}

/// A node with strict quorums and read repair. A row switches on whatever else it needs.
pub(crate) fn machine(me: NodeId, placement: Placement) -> Database {
    Database {
        hints: Hints::Off,
        anti_entropy: None,
        tombstones: Tombstones::Kept,
        promises: Promises::Kept,
        // Turn-taking among coordinators only delays messages, so models without it include every
        // order of events that it allows.
        turns: Turns::Off,
        retries_max: None,
        clients_max: 0,
        ..Database::new(me, placement)
    }
}

/// The first `count` nodes replicate all keys. The others only coordinate.
pub(super) fn replicas(count: usize) -> impl Fn(&mut Database) {
    move |database| database.placement = Placement::Full(NodeSet::first(count))
}

pub(super) fn three_replicas_and<R>(coordinators: usize) -> DatabaseBounds<R> {
    nodes(3 + coordinators).set(replicas(3))
}

pub(crate) fn retries(count: u32) -> impl Fn(&mut Database) {
    move |database| database.retries_max = Some(count)
}

pub(super) fn without_read_repair(database: &mut Database) {
    database.read_repair = ReadRepair::Off;
}

pub(crate) fn with_hints(database: &mut Database) {
    database.hints = Hints::Kept { max: 2 };
}

pub(crate) fn with_anti_entropy(database: &mut Database) {
    database.anti_entropy = Some(Shape {
        fan_bits: 1,
        bucket_max: 1,
    });
}

pub(super) fn sloppy(database: &mut Database) {
    database.quorum_mode = QuorumMode::Sloppy;
}

pub(super) fn collecting(database: &mut Database) {
    database.tombstones = Tombstones::Collected;
}

pub(crate) fn agreed(database: &mut Database) {
    database.conflicts = Conflicts::Agreement;
}

fn machine_of<R>(bounds: &DatabaseBounds<R>, me: NodeId) -> Database {
    machine(me, Placement::Full(bounds.all()))
}

/// The nodes that replicate some key.
pub(super) fn replicas_of<R>(bounds: &DatabaseBounds<R>) -> NodeSet {
    let first = bounds.configured(machine_of(bounds, NodeId(0)));
    first.placement.members()
}

/// A model in which each step refines the specification, if there is one for the settings, and in
/// which `new_call` succeeds once faults end. `calls` is as for [`Bounds::model`].
pub(super) fn model<R, G: Ghost<Variant<Database>>>(
    bounds: &DatabaseBounds<R>,
    history: G,
    calls: impl FnMut(usize, &[R]) -> Vec<Call>,
    new_call: Call,
) -> Model<G> {
    let first = bounds.configured(machine_of(bounds, NodeId(0)));
    let (all, replicas) = (bounds.all(), first.placement.members());
    // Clients call the nodes that are no replicas, if there are any.
    let others = all.difference(replicas);
    let mut model = bounds
        .model(history, |me| variant(bounds, me), calls)
        .contacts(if others.is_empty() { all } else { others })
        .state_view(state_view::draw);
    model = match (first.conflicts, first.quorum_mode) {
        (Conflicts::Agreement, _) => model.refines(refinement::<Database>()),
        (Conflicts::LastWriterWins, QuorumMode::Strict) => {
            model.refines(quorums::refinement::<Database>())
        }
        (Conflicts::LastWriterWins, QuorumMode::Sloppy) => {
            model.outside_specification("a hint counts towards the quorum of a write")
        }
        (Conflicts::Siblings, _) => {
            model.outside_specification("concurrent writes stay as siblings, and have no stamps")
        }
    };
    if let Some(retries) = first.retries_max {
        model = model.bounded_by(&retries_bound(retries));
    }
    // A client request at ALL may wait for a node that stays down.
    let may_wait = [bounds.limits.read, bounds.limits.write].contains(&Level::All);
    let is_idle = move |state: &View<'_, G>| {
        state
            .running()
            .all(|(_, node)| node.volatile.pending.is_empty())
            || (may_wait && state.nodes().any(|node| node.up().is_none()))
    };
    model.recovers_with(SERVED, ROUNDS, is_idle, |suffix| {
        suffix
            .without_history()
            .without_calls()
            .without_messages()
            .despite_if_any((replicas.len() - 1) / 2, all)
            .then_serves(all, new_call, is_served)
    })
}

/// The machine of a node, within the limits.
fn variant<R>(bounds: &DatabaseBounds<R>, me: NodeId) -> Variant<Database> {
    let mut variant = bounds.variant(machine_of(bounds, me));
    if bounds.limits.is_counter_full {
        let words = "at the start, the counter of each clock is almost full";
        variant = variant.bounded(words, FullCounter);
    }
    match variant.machine().tombstones {
        Tombstones::Collected => variant.within(Attempts(bounds.limits.collections_max)),
        Tombstones::Kept => variant,
    }
}

/// True if the event is a successful answer to the client request that is made once faults end
/// (`NEW_CALL`).
pub(crate) fn is_served(event: &Event) -> bool {
    answered_call(event) == NEW_CALL
        && matches!(
            event,
            Event::Wrote { .. }
                | Event::Replied {
                    reply: Reply::Done | Reply::Value(_),
                    ..
                }
        )
}

/// Describes, for the verdict, a limit on retries that is below the server's default.
pub(crate) fn retries_bound(retries: u32) -> String {
    match retries {
        0 => "a call fails instead of being retried".to_owned(),
        1 => "a call fails after one retry".to_owned(),
        _ => format!("a call fails after {retries} retries"),
    }
}

/// The number of successive collections of its latest garbage in which a replica has taken part.
/// Each attempt takes a new stamp, whose counter is one higher, so a search must limit them.
fn collections(durable: &Durable) -> u32 {
    let counters = durable.fences.values().map(|fence| fence.upto.time.counter);
    counters.max().unwrap_or(0)
}

/// A limit on the [`collections`] of a replica.
#[derive(Debug)]
struct Attempts(u32);

impl Bound<Database> for Attempts {
    fn describe(&self) -> String {
        format!(
            "a replica begins no collection once it has taken part in {}",
            self.0
        )
    }

    fn is_beyond(&self, state: &State<Database>, timer: &Timer) -> bool {
        *timer == Timer::Collect && collections(&state.durable) >= self.0
    }
}

/// A hybrid logical clock time whose counter is almost full. Such a time results from one write
/// with a clock that was an hour ahead, followed by 65,534 more writes.
const ALMOST_FULL: HybridTime = HybridTime {
    physical: 3_600_000,
    counter: 65_534,
};

/// Sets the hybrid clock of a node to [`ALMOST_FULL`] before its first boot.
#[derive(Debug)]
struct FullCounter;

impl Mutation<Database> for FullCounter {
    fn boot(
        &self,
        correct: &dyn Fn(&mut Durable, &mut Outbox<Database>) -> Volatile,
        durable: &mut Durable,
        out: &mut Outbox<Database>,
    ) -> Volatile {
        durable.time = durable.time.max(ALMOST_FULL);
        correct(durable, out)
    }
}
