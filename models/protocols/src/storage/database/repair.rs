//! Repair without reads: hints, anti-entropy, siblings, batches, and the garbage collection of
//! tombstones.

use quorate_protocols::storage::database::{
    Cell, Conflicts, Database, Durable, Level, Message, Stamp, Timer,
};
use quorate_protocols::values::ring::{Member, Rack, Ring, Token};

mod bugs;

use super::cluster::{
    DatabaseBounds, collecting, levels, one_collection, replicas_of, sloppy, three_replicas_and,
    with_anti_entropy, with_hints, without_read_repair,
};
use super::history::in_words;
use super::properties::{
    CONCURRENT_STAY, CONVERGE, DELETED_STAYS, HINTED, MONOTONIC, PLACEMENT, SWEPT_STAYS, WHOLE,
};
use super::reads_and_writes::Op::{self, Delete, Read, Write, WriteBothKeys};
use super::reads_and_writes::{FINDS, FINDS_EARLY, clients, model, placed, with_one_stamp};
use super::{KEY, Model, ROUNDS, View, obsolete, reduced, with_idle_retries};
use crate::common::prelude::*;
use crate::common::properties::RETURN_ONCE;

pub(super) fn add(suite: &mut Suite) {
    of_missed_writes(suite);
    of_cells(suite);
    bugs::add(suite);
}

/// Level ONE, and no read repair.
fn at_level_one(bounds: DatabaseBounds<Op>) -> DatabaseBounds<Op> {
    bounds
        .set(without_read_repair)
        .limit(levels(Level::One, Level::One))
}

/// Replicas that collect tombstones, without read repair.
fn collectors(count: usize) -> DatabaseBounds<Op> {
    nodes(count).set(without_read_repair).set(collecting)
}

fn one_batch() -> DatabaseBounds<Op> {
    at_level_one(nodes(3))
        .crashes(1)
        .client([WriteBothKeys("a")])
}

fn concurrent_writers() -> DatabaseBounds<Op> {
    at_level_one(nodes(3))
        .set(with_anti_entropy)
        .client([Write("A")])
        .client([Write("B")])
}

fn of_missed_writes(suite: &mut Suite) {
    let writers = || {
        three_replicas_and(2)
            .client([Write("A")])
            .client([Write("B")])
    };
    let crashing = || at_level_one(writers()).crashes(1);
    suite
        .table(repairing)
        .holds("anti-entropy", crashing().set(with_anti_entropy))
        .with(|model| compared_late(obsolete::dropped(model)));
    suite
        .table(hinted)
        .holds("hints", crashing().set(with_hints))
        .with(|model| with_idle_deliveries(obsolete::dropped(model)));
    let healed = writers()
        .set(without_read_repair)
        .set(with_hints)
        .set(with_anti_entropy);
    suite
        .table(repairing)
        .holds("sloppy-healed", healed.set(sloppy))
        .with(|model| {
            let is_late = |timer: &Timer| !matches!(timer, Timer::Retry(_));
            obsolete::dropped(model).fires_only_in_fair_suffix("all but retries", is_late)
        });
}

fn of_cells(suite: &mut Suite) {
    let mut table = suite
        .table(|bounds| called_at_first(deleting(bounds)))
        .about("calls at n0");
    let reader = |count| collectors(count).client([Write("A"), Delete, Read]);
    table
        .holds("tombstones", reader(2).set(with_anti_entropy))
        .with(reduced)
        .by_subsumption()
        .long();
    table
        .holds("tombstones-of-three-read", reader(3).limit(one_collection))
        .with(reduced)
        .by_subsumption();
    let (name, deleter) = ("obsolete with collected tombstones", [Write("A"), Delete]);
    table
        .sound(
            SoundnessCheck::obsolete,
            name,
            collectors(2).client(deleter),
        )
        .with(obsolete::dropped);

    suite
        .table(batches)
        .about("no read repair, and one replica for each key")
        .holds("batches", one_batch());
    let batch = at_level_one(nodes(4)).client_at(0..1, [WriteBothKeys("a")]);
    suite
        .table(unhinted_batches)
        .about("anti-entropy alone, and three replicas for each key")
        .holds(
            "batches-without-room",
            batch.set(with_anti_entropy).crashes_of(0..1, 1),
        )
        .about("the coordinator has no room for hints");
    let keeps_siblings = |database: &mut Database| database.conflicts = Conflicts::Siblings;
    suite
        .table(concurrent)
        .holds("siblings", concurrent_writers().set(keeps_siblings))
        // At level ONE the coordinator's own copy is enough, and there are no hints, so nobody
        // waits for an acknowledgement.
        .with(|model| compared_late(model).never(kind!(deliver Message::Written)));
}

fn called_at_first(model: Model) -> Model {
    model.contacts(NodeSet::first(1))
}

/// Holds all timers back until faults end, so that the search has no message of anti-entropy.
fn compared_late(model: Model) -> Model {
    model
        .fires_only_in_fair_suffix("all", |_| true)
        .never(kind!(deliver Message::Compare))
        .never(kind!(deliver Message::Entries))
}

/// Like a retry, the delivery of a hint only repeats messages that are in the network.
pub(super) fn with_idle_deliveries(model: Model) -> Model {
    with_idle_retries(model).never(kind!(fire Timer::Deliver))
}

/// Requires that the replicas converge.
pub(super) fn converging(model: Model, replicas: NodeSet) -> Model {
    let have_converged = move |state: &View<'_>| {
        let mut tables = disks(state, replicas).map(|durable| &durable.table);
        let first = tables.next();
        tables.all(|table| Some(table) == first)
    };
    model
        .recovers(CONVERGE, ROUNDS, move |state| {
            nobody_waits(state.clients) && have_converged(state)
        })
        .sometimes("replicas differ", move |state| !have_converged(state))
}

/// A model in which replicas must converge, although a write may return at one of them.
fn repairing(bounds: &DatabaseBounds<Op>) -> Model {
    converging(with_one_stamp(clients(bounds)), replicas_of(bounds)).sometimes(
        "a write is at one replica alone, and returned",
        |state| {
            let holders = state
                .durable_states()
                .filter(|(_, disk)| !disk.table.cells.is_empty());
            state.ghost.acknowledged().is_some() && holders.count() == 1
        },
    )
}

fn disks<'a>(state: &View<'a>, nodes: NodeSet) -> impl Iterator<Item = &'a Durable> {
    let all = state.durable_states();
    all.filter_map(move |(node, durable)| nodes.contains(node).then_some(durable))
}

/// A model in which hints alone must bring every write to all replicas. No hint expires until
/// faults end.
fn hinted(bounds: &DatabaseBounds<Op>) -> Model {
    let replicas = replicas_of(bounds);
    clients(bounds)
        .always(observed(RETURN_ONCE), |seen| {
            !seen.ghost.violations.of(RETURN_ONCE)
        })
        .recovers(HINTED, ROUNDS, move |state| {
            nobody_waits(state.clients) && have_newest(state, replicas)
        })
        .fires_only_in_fair_suffix("the expiry of hints", |timer| *timer == Timer::Expire)
        .sometimes("a hint is all that is left of a call", |snapshot| {
            snapshot.running().any(|(_, state)| {
                state.volatile.pending.is_empty() && !state.durable.hints.is_empty()
            })
        })
}

/// True if all replicas have the newest write that was ever given a stamp.
fn have_newest(snapshot: &View<'_>, replicas: NodeSet) -> bool {
    let newest = snapshot
        .durable_states()
        .map(|(_, durable)| durable.time)
        .max();
    disks(snapshot, replicas).all(|durable| {
        let stamp = durable.table.cell(KEY).stamp();
        Some(stamp.map_or_default(|stamp| stamp.time)) == newest
    })
}

/// As [`clients`], on a ring in which the first nodes have these tokens.
fn on_ring(bounds: &DatabaseBounds<Op>, factor: u32, tokens: &[Token]) -> Model {
    let members = (0..).zip(tokens).map(|(node, token)| {
        let (rack, tokens) = (Rack(0), vec![*token]);
        (NodeId(node), Member { rack, tokens })
    });
    let ring = Ring::new(factor, members).expect("each key has its replicas");
    let place = move |database: &mut Database| database.placement = ring.clone().into();
    with_idle_deliveries(clients(&bounds.clone().set(place)))
}

/// A model of one batch. The key `x` is at n0 and `y` is at n1.
fn batches(bounds: &DatabaseBounds<Op>) -> Model {
    const KEYS: [(NodeId, &str); 2] = [(NodeId(0), KEY), (NodeId(1), "y")];
    let is_half = |state: &View<'_>| {
        let [x, y] = KEYS.map(|(node, key)| {
            let durable = state.node(node).and_then(NodeState::durable);
            durable.is_some_and(|durable| durable.table.cells.contains_key(key))
        });
        x != y
    };
    on_ring(bounds, 1, &KEYS.map(|(_, key)| Token::of(key.as_bytes())))
        .always(of_nodes(PLACEMENT), |nodes| {
            placed(nodes, |node, key| KEYS.contains(&(node, key)))
        })
        .recovers(WHOLE, ROUNDS, move |state| {
            nobody_waits(state.clients) && !is_half(state)
        })
        .sometimes(
            "half of a batch is there, and its call is forgotten",
            move |state| is_half(state) && nobody_waits(state.clients),
        )
}

/// A model with one batch whose hint is dropped as soon as anti-entropy can finish it. The key `x`
/// is at the coordinator n0 and at n1 and n2, and `y` is at all nodes but n0.
fn unhinted_batches(bounds: &DatabaseBounds<Op>) -> Model {
    let [x, y] = [KEY, "y"].map(|key| Token::of(key.as_bytes()).0);
    let is_partial = |snapshot: &View<'_>| {
        let disks = snapshot.durable_states();
        let copies: usize = disks.map(|(_, disk)| disk.table.cells.len()).sum();
        (1..6).contains(&copies)
    };
    on_ring(bounds, 3, &[x, y, y + 1, y + 2].map(Token))
        .recovers(WHOLE, ROUNDS, move |snapshot| {
            nobody_waits(snapshot.clients) && !is_partial(snapshot)
        })
        .sometimes("part of a batch is there, and no hint", move |snapshot| {
            let mut disks = snapshot.durable_states();
            is_partial(snapshot) && disks.all(|(_, disk)| disk.hints.is_empty())
        })
        .fires_only_in_fair_suffix("anti-entropy", |timer| matches!(timer, Timer::Compare(_)))
}

/// A model of two concurrent writes.
fn concurrent(bounds: &DatabaseBounds<Op>) -> Model {
    let shows_both = |(_, durable): (NodeId, &Durable)| {
        let mut values = durable.table.cell(KEY).values();
        values.sort_unstable();
        values == ["A", "B"]
    };
    clients(bounds)
        .recovers(CONCURRENT_STAY, ROUNDS, move |state| {
            nobody_waits(state.clients) && state.durable_states().all(shows_both)
        })
        .fires_only_in_fair_suffix("all", |_| true)
        .sometimes("a replica has one of two writes that returned", |state| {
            let mut disks = state.durable_states();
            state.clients.iter().all(|client| client.next == 1)
                && disks.any(|(_, durable)| durable.table.cell(KEY).values().len() == 1)
        })
}

/// A model with deletes, which checks that a deleted value never comes back.
fn deleting(bounds: &DatabaseBounds<Op>) -> Model {
    model(bounds)
        .except(MONOTONIC)
        .except(FINDS)
        .except(FINDS_EARLY)
        .always(observed(DELETED_STAYS), |seen| {
            !seen.ghost.violations.of(DELETED_STAYS)
        })
        .always_between(
            SWEPT_STAYS,
            |node| node.durable().map(Kept::on),
            nothing_comes_back,
        )
        .sometimes("a tombstone is gone", has_collected)
}

/// The latest stamp up to which this disk has collected tombstones.
pub(super) fn swept(durable: &Durable) -> Option<Stamp> {
    durable
        .fences
        .values()
        .filter_map(|fence| fence.swept)
        .max()
}

/// The part of a disk that shows a resurrection. The model has only one key.
#[derive(PartialEq)]
struct Kept {
    /// The cell of the key, if it has a value.
    value: Option<Cell>,
    swept: Option<Stamp>,
}

impl Kept {
    fn on(durable: &Durable) -> Self {
        Self {
            value: durable
                .table
                .has_value(KEY)
                .then(|| durable.table.cell(KEY)),
            swept: swept(durable),
        }
    }
}

/// No replica has a value that is older than the tombstones that it has collected, even if it no
/// longer knows of that collection.
fn nothing_comes_back(
    (earlier_id, earlier): (NodeId, &Kept),
    (id, now): (NodeId, &Kept),
) -> Result<(), Evidence> {
    let Some(cell) = &now.value else {
        return Ok(());
    };
    let swept = now.swept.max(earlier.swept.filter(|_| earlier_id == id));
    require!(
        swept < cell.stamp(),
        "{id} stores {cell:?}, although it has collected the tombstones up to {}.",
        in_words(swept)
    )
}

/// True if some replica has collected tombstones.
pub(super) fn has_collected<G: Ghost<Variant<Database>>>(snapshot: &View<'_, G>) -> bool {
    let mut fences = snapshot
        .durable_states()
        .flat_map(|(_, durable)| durable.fences.values());
    fences.any(|fence| fence.swept.is_some())
}
